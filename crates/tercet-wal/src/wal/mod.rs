//! The log itself. [`Wal::stage`] collects changes, [`Wal::begin_write`] plans their frame
//! (`write.rs`), and [`Wal::read`] returns entries (`read.rs`). This file has the state and the staging.
//!
//! A change is *staged* while it waits in memory for a write. A *frame* is what one write puts into
//! a *segment*, which is one file of the log. The *head* stands for the trimmed entries.
//!
//! ```text
//!  ── trimmed ──┼────────── on disk ──────────┼──── staged ────┤
//!               first_index                kept       last_index
//!                                  ├──── tail, in memory ──────┤
//! ```
//! Each frame and each entry has a *descriptor*: a second copy of its header at the end of the
//! segment. The names `id` and `ids` mean descriptors.

mod files;
mod free_space;
mod pending;
mod places;
mod read;
mod repair;
mod scrub;
mod trim;
mod write;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub use self::files::SegmentFiles;
pub use self::free_space::FreeSpace;
pub use self::pending::{CompletedWrite, PendingSync, PlannedWrite};
use self::pending::{FrameWrite, WriteJob};
pub use self::places::{EntryPlace, EntrySpan, LoadedExtent};
use self::read::LocationCache;
pub use self::scrub::{LoadedScrub, PendingScrub};
pub use self::write::WriteResult;
use crate::disk::{BLOCK, Disk, DiskFile, is_unreadable};
use crate::entry::{Entry, EntryHeader};
use crate::entry_range::read_full;
use crate::format::{ID_BYTES, SEGMENT_HEADER_BYTES, StoredHardState};
use crate::head::Head;
use crate::recover;
use crate::segment_index::{Point, SegmentContents, SparseIndex};

/// The folder of the segment files.
pub(crate) const FOLDER: &str = "wal";

/// The size limits of a log, and its id.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The size of a segment file in bytes. A segment is larger if its first frame needs more, and
    /// smaller if the disk is nearly full.
    pub segment_bytes: u64,
    /// The id of the log, which every segment and frame carries.
    pub log_id: u16,
    /// The bytes of the disk that should stay free. [`Wal::room`] returns [`DiskRoom::Full`] if fewer
    /// are free.
    pub reserve_bytes: u64,
    /// The bytes of the latest entries that stay in memory for readers.
    pub tail_bytes: usize,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, log_id: 0, reserve_bytes: 64 << 20, tail_bytes: 8 << 20 }
    }
}

/// Changes that are written atomically and take effect in the order of the fields.
#[derive(Clone, Debug, Default)]
pub struct WalBatch {
    /// The new hard state; `None` if it did not change.
    pub hard_state: Option<StoredHardState>,
    /// If set, all entries are removed, and the log begins after this head.
    pub new_head: Option<Head>,
    /// The index from which the end of the log is truncated; `None` if nothing is truncated.
    pub truncate_from: Option<u64>,
    /// Entries to append. The first one has the index after the last entry of the log.
    pub entries: Vec<Entry>,
}

/// A write that a crash interrupted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail {
    /// The path of the segment file.
    pub segment: String,
    /// The offset in the segment at which the write began.
    pub offset: u64,
    /// The number of bytes that were discarded.
    pub bytes: u64,
}

/// Entries of the last frame that lack a sector. A crash during the write leaves that, and so can a disk
/// that fails later. They stay in the log as faulty entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TornEntries {
    /// The index of the first one.
    pub first: u64,
    /// Whether a descriptor of the frame was never written, too. One fault cannot hit both places, so
    /// the frame was not synced.
    pub is_unsynced: bool,
}

/// The state of a log when it was opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveredLog {
    /// The term and the vote.
    pub hard_state: StoredHardState,
    /// The terms of the log as (term, index of its first entry), ascending.
    pub runs: Vec<(u64, u64)>,
    /// The entries that are [marks](EntryHeader::is_mark) as (index, kind), ascending.
    pub marks: Vec<(u64, u8)>,
    /// The index of the last entry. If the log is empty, that of the last trimmed entry, or 0.
    pub last_index: u64,
    /// The interrupted write that was discarded, if there was one. It was never acknowledged.
    pub torn_tail: Option<TornTail>,
    /// The entries of the last frame that look as if a crash had interrupted their write.
    pub torn_entries: Option<TornEntries>,
}

/// The end of a segment that is not the newest one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentEnd {
    /// The index of an entry. A trim up to this entry deletes the segment and all earlier ones.
    pub index: u64,
    /// The total length of the later segments in bytes.
    pub bytes_after: u64,
}

/// The answer to whether the disk has room for more entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskRoom {
    /// Entries can be appended.
    Enough,
    /// Only the reserve of the disk is left, so no records should be appended.
    Full,
}

/// The reason why an operation on the log failed.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The file system failed.
    #[error("{path}: {op}: {source}")]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The file that it failed on.
        path: String,
        /// The file system's error.
        source: io::Error,
    },
    /// Durable data is corrupt and cannot be repaired. The node has lost its state.
    #[error("{segment} at byte {offset}: {what}")]
    Corrupt {
        /// The path of the segment file.
        segment: String,
        /// The offset of the corrupt data in the segment.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// A segment file is missing. The node has lost its state.
    #[error("{what}")]
    Missing {
        /// A description of what is missing.
        what: String,
    },
    /// A newer program wrote the segment.
    #[error("{segment}: format {found} is newer than this program's: use a newer program")]
    Newer {
        /// The path of the segment file.
        segment: String,
        /// The format version of the segment.
        found: u8,
    },
    /// An earlier write or sync failed, so the content of the disk is unknown. Open the log again.
    #[error("an earlier write to the log failed: the node must be started again")]
    Poisoned,
    /// The bytes of an entry are corrupt. Report the entry with [`Wal::note_faulty`], fetch it from
    /// a peer and write it back with [`Wal::repair`].
    #[error("entry {index} of term {term} is damaged")]
    Faulty {
        /// The index of the entry.
        index: u64,
        /// The term of the entry; 0 if it was not looked up.
        term: u64,
    },
    /// The disk cannot write the bytes of a corrupt entry back at their place. The node has lost
    /// its state.
    #[error("{path}: damaged entry {index} cannot be written again: {source}")]
    Unrepairable {
        /// The path of the segment file.
        path: String,
        /// The index of the entry.
        index: u64,
        /// The error of the write.
        source: io::Error,
    },
    /// The disk has no space for a new segment. Nothing was written, and the log can still be used.
    #[error("the disk is full")]
    Full,
    /// A segment file was deleted, replaced or shortened while it was open. The node has lost its
    /// state.
    #[error("{path} was deleted, replaced or shortened while the node ran")]
    Lost {
        /// The path of the segment file.
        path: String,
    },
}

pub(crate) fn io_error(op: &'static str, path: &str) -> impl FnOnce(io::Error) -> WalError {
    move |source| WalError::Io { op, path: path.to_owned(), source }
}

/// A segment that contains frames or is ready for them.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) number: u32,
    /// The path of the file in the node's directory.
    pub(crate) name: String,
    /// The file, shared with the threads that sync it or read from it.
    pub(crate) file: Arc<F>,
    /// The length of the file.
    pub(crate) bytes: u64,
    /// The offset of the next frame.
    pub(crate) end: u64,
    /// The offset of the lowest descriptor. The next descriptors are written below it.
    pub(crate) ids: u64,
    /// The sequence number of the segment's first frame.
    pub(crate) first_frame: u64,
    /// The last index of the log when the segment was begun.
    pub(crate) last_before: u64,
    /// The hard state when the segment was begun.
    pub(crate) hard_state: StoredHardState,
    /// The index from which the log is stored in this segment and the later ones. It is never
    /// greater than `first` of the next segment.
    pub(crate) first: u64,
    /// The locations of some entries, if the segment is sealed.
    pub(crate) points: SparseIndex,
    /// Whether the segment is sealed and may have a summary on disk.
    pub(crate) has_summary: bool,
}

pub(crate) fn segment_name(number: u32) -> String {
    format!("{FOLDER}/{number:08}.seg")
}

/// The bytes between two points of a sealed segment's [`SparseIndex`].
struct SparseSpan {
    /// The entries and the frame headers between the points. The first span begins at the first
    /// frame.
    frames: Range<u64>,
    /// The descriptors of these entries and frames.
    ids: Range<u64>,
}

impl<F> Segment<F> {
    /// Returns the bytes between the points at the positions `from` and `to`.
    fn span(&self, from: usize, to: usize) -> SparseSpan {
        let id_end = |point: &Point| u64::from(point.id) + ID_BYTES as u64;
        let offset = |point: &Point| u64::from(point.offset);
        let end = self.points.at.get(to);
        // The first span begins before the first point: frames without entries and truncated
        // entries may precede it.
        let start = self.points.at.get(from).filter(|_| from > 0);
        SparseSpan {
            frames: start.map_or(SEGMENT_HEADER_BYTES, offset)..end.map_or(self.end, offset),
            ids: end.map_or(self.ids, id_end)..start.map_or(self.bytes, id_end),
        }
    }

    /// Returns the free bytes between the frames and the descriptors.
    const fn room(&self) -> u64 {
        self.ids.saturating_sub(self.end)
    }
}

/// A write-ahead log. The documentation of the crate describes its format.
#[derive(Debug)]
pub struct Wal<D: Disk> {
    options: WalOptions,
    /// The head of the trimmed log; `None` if the log was never trimmed.
    pub(crate) head: Option<Head>,
    /// The number of the first segment, which is 1 unless the log was trimmed.
    pub(crate) first_segment: u32,
    /// The oldest first. Frames go into the last one.
    pub(crate) segments: Vec<Segment<D::File>>,
    /// The content of the newest segment, without staged changes.
    pub(crate) contents: SegmentContents,
    /// The locations that were last looked up in older segments.
    blocks: RefCell<LocationCache>,
    /// The last result of [`Self::files`].
    files: RefCell<Option<Arc<SegmentFiles<D::File>>>>,
    /// The headers of the entries whose bytes on disk are known to be corrupt, as their descriptors
    /// have them. Entries that a staged truncation removes are not included.
    pub(crate) faulty: BTreeMap<u64, EntryHeader>,
    /// The last index of the log on disk, without staged changes.
    pub(crate) last_on_disk: u64,
    /// The term and the vote, without staged changes.
    pub(crate) hard_state: StoredHardState,
    /// The sequence number of the next frame.
    pub(crate) next_frame: u64,
    /// The latest entries, including the staged ones.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    staged_hard_state: Option<StoredHardState>,
    /// A staged head, with which the log begins anew.
    staged_head: Option<Head>,
    /// The index from which the next frame truncates the entries on disk.
    staged_truncate: Option<u64>,
    /// The number of staged entries, which are the last ones of `tail`.
    staged_count: usize,
    staged_bytes: usize,
    /// Whether any change is staged.
    staged: bool,
    /// The number of staged entries for which the newest segment was made, while only entries were
    /// staged since. If the later ones do not fit, these are written alone, or it would stay empty.
    segment_made_for: Option<usize>,
    /// Whether the staged entries may be divided between segments.
    fills_segments: bool,
    /// How many frames in a row have left entries staged.
    partial_writes: u64,
    /// Whether a write has begun and not ended.
    is_writing: bool,
    /// Whether that write deletes segments.
    is_deleting: bool,
    /// The first index of the frame that is being written.
    unwritten_from: Option<u64>,
    /// A frame for which the disk had no space. It is written again before the next one.
    refused: Option<FrameWrite<D::File>>,
    /// The head of a trim, until it is stored.
    requested_trim: Option<Head>,
    /// The segments that a trim has taken out, and whose files are not deleted yet.
    deleted: Vec<(String, Arc<D::File>)>,
    /// Whether a write or a sync has failed. The log then refuses all writes.
    poisoned: bool,
    /// The position of the segment that [`Self::check_files`] checked last, besides the newest one.
    check_next: usize,
    /// The free space of the disk at the last [`Self::room`].
    free_bytes: u64,
    /// Whether the file of the next segment is being made in the background, or is ready.
    is_next_prepared: bool,
    /// Whether the disk had no space for the next segment at the last attempt.
    is_last_segment: bool,
    /// The segment with this entry takes no further frame.
    seal_after: u64,
}

impl<D: Disk> Wal<D> {
    /// Creates an empty log.
    ///
    /// # Errors
    /// Returns the file system's error. Fails if the directory contains a log.
    pub fn create(disk: &mut D, options: WalOptions) -> Result<Self, WalError> {
        let names = disk.list(FOLDER).map_err(io_error("list", FOLDER))?;
        if let Some(name) = names.first() {
            let source = io::ErrorKind::AlreadyExists.into();
            return Err(WalError::Io { op: "create a log", path: name.clone(), source });
        }
        let mut wal = Self::empty(options);
        let first = PlannedWrite(WriteJob::Segment(wal.plan_segment()));
        if wal.end_write(first.write(disk).sync())? == WriteResult::NoSpace {
            return Err(WalError::Full);
        }
        Ok(wal)
    }

    /// Opens an existing log, discards an interrupted write at its end and repairs what it can.
    ///
    /// # Errors
    /// After [`WalError::Missing`] or [`WalError::Corrupt`] the node has lost its state. Other
    /// errors do not show that anything is lost.
    pub fn open(disk: &mut D, options: WalOptions) -> Result<(Self, RecoveredLog), WalError> {
        recover::open(disk, Self::empty(options))
    }

    fn empty(options: WalOptions) -> Self {
        Self {
            options,
            head: None,
            first_segment: 1,
            segments: Vec::new(),
            contents: SegmentContents::new(1),
            blocks: RefCell::default(),
            files: RefCell::default(),
            faulty: BTreeMap::new(),
            last_on_disk: 0,
            hard_state: StoredHardState::default(),
            next_frame: 1,
            tail: VecDeque::new(),
            tail_bytes: 0,
            staged_hard_state: None,
            staged_head: None,
            staged_truncate: None,
            staged_count: 0,
            staged_bytes: 0,
            staged: false,
            segment_made_for: None,
            fills_segments: false,
            partial_writes: 0,
            is_writing: false,
            is_deleting: false,
            unwritten_from: None,
            refused: None,
            requested_trim: None,
            deleted: Vec::new(),
            poisoned: false,
            check_next: 0,
            free_bytes: u64::MAX,
            is_next_prepared: false,
            is_last_segment: false,
            seal_after: 0,
        }
    }

    /// Returns how many bytes of entries are in memory: about [`WalOptions::tail_bytes`] and the
    /// staged entries.
    pub const fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    pub(crate) const fn options(&self) -> &WalOptions {
        &self.options
    }

    /// Returns what is known of the trimmed entries, or `None` if the log was never trimmed. A
    /// staged head counts.
    pub fn head(&self) -> Option<&Head> {
        self.staged_head.as_ref().or(self.head.as_ref())
    }

    /// Returns the first index of the log: 1, or the index after the last trimmed entry.
    pub fn first_index(&self) -> u64 {
        self.head().map_or(1, |head| head.index + 1)
    }

    /// Returns the last index, including staged entries. If the log is empty, it is one less than
    /// [`Self::first_index`].
    pub fn last_index(&self) -> u64 {
        self.kept() + self.staged_count as u64
    }

    /// Returns the first index that is in memory.
    fn tail_first(&self) -> u64 {
        self.last_index() + 1 - self.tail.len() as u64
    }

    /// Returns the last index on disk that no staged truncation removes.
    pub(crate) fn kept(&self) -> u64 {
        let last = self.staged_head.as_ref().map_or(self.last_on_disk, |head| head.index);
        self.staged_truncate.map_or(last, |from| from - 1)
    }

    /// Returns the number of staged entries.
    pub const fn staged_count(&self) -> usize {
        self.staged_count
    }

    /// Returns the size of the staged entries in bytes.
    pub const fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Adds changes to the next frame. Readers see them at once.
    ///
    /// # Panics
    /// Panics if the entries do not continue the log, or if the truncated index is not in it.
    pub fn stage(&mut self, batch: WalBatch) {
        self.staged = true;
        if batch.hard_state.is_some() || batch.new_head.is_some() || batch.truncate_from.is_some() {
            self.segment_made_for = None;
        }
        if let Some(state) = batch.hard_state {
            self.staged_hard_state = Some(state);
        }
        if let Some(head) = batch.new_head {
            self.tail.clear();
            self.faulty.clear();
            self.tail_bytes = 0;
            self.staged_count = 0;
            self.staged_bytes = 0;
            self.staged_truncate = None;
            self.staged_head = Some(head);
        }
        if let Some(from) = batch.truncate_from {
            self.truncate(from);
        }
        for entry in batch.entries {
            let expected = self.last_index() + 1;
            assert_eq!(entry.header.index, expected, "entries continue the log");
            self.tail_bytes += entry.frame.len();
            self.staged_bytes += entry.frame.len();
            self.tail.push_back(entry);
            self.staged_count += 1;
        }
    }

    fn truncate(&mut self, from: u64) {
        let log = self.first_index()..=self.last_index();
        assert!(log.contains(&from), "what is cut exists: {from}");
        while self.tail.back().is_some_and(|entry| entry.header.index >= from) {
            let entry = self.tail.pop_back().expect("looked at above");
            self.tail_bytes -= entry.frame.len();
            if self.staged_count > 0 {
                self.staged_count -= 1;
                self.staged_bytes -= entry.frame.len();
            }
        }
        if from <= self.kept() {
            self.faulty.split_off(&from);
            self.staged_truncate = Some(from);
        }
    }

    /// Updates the entry locations after a frame has truncated the log from the index `from`.
    pub(crate) fn cut(&mut self, from: u64) {
        self.contents.cut(from);
        for segment in self.segments.iter_mut().rev().take_while(|segment| segment.first > from) {
            segment.first = from;
        }
    }

    /// Returns the total length of the segment files in bytes.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Returns how many bytes of the segment files are written.
    pub fn used_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes - segment.room()).sum()
    }

    /// Returns [`Self::used_bytes`] with the unused ends of the segments, up to the configured size of each.
    pub fn occupied_bytes(&self) -> u64 {
        let occupied = |segment: &Segment<D::File>| {
            self.options.segment_bytes.clamp(segment.bytes - segment.room(), segment.bytes)
        };
        self.segments.iter().map(occupied).sum()
    }

    /// Returns about how many of [`Self::used_bytes`] belong to trimmed entries.
    pub fn trimmed_bytes(&self) -> u64 {
        let first = self.first_index();
        if first > self.kept() {
            return 0;
        }
        match self.place(first) {
            // The trimmed entries precede the first one, and their descriptors follow its descriptor.
            Ok((0, place)) => {
                u64::from(place.offset) + (self.segments[0].bytes - u64::from(place.id))
            }
            Ok(_) | Err(_) => 0,
        }
    }

    /// Returns [`WalOptions::segment_bytes`].
    pub const fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes
    }

    /// Returns [`WalOptions::reserve_bytes`].
    pub const fn reserve_bytes(&self) -> u64 {
        self.options.reserve_bytes
    }

    /// Returns the free space of the disk at the last [`Self::room`] in bytes, if it is known.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.free_bytes).filter(|bytes| *bytes != u64::MAX)
    }

    /// Checks whether a segment file was deleted, replaced or shortened while it was open. Each
    /// call checks the newest segment and one other, in turn.
    ///
    /// # Errors
    /// Returns [`WalError::Lost`] if that happened: the node has lost its state.
    pub fn check_files(&mut self, disk: &D) -> Result<(), WalError> {
        let newest = self.segments.len() - 1;
        self.check_next = (self.check_next + 1) % self.segments.len();
        for position in [newest, self.check_next] {
            let segment = &self.segments[position];
            let Segment { name, file, .. } = segment;
            let is_same = disk.same_file(file, name).map_err(io_error("look at", name))?;
            let length = file.len().map_err(io_error("look at", name))?;
            if !is_same || length < segment.bytes {
                return Err(WalError::Lost { path: name.clone() });
            }
        }
        Ok(())
    }

    /// Sets [`WalOptions::reserve_bytes`].
    pub const fn set_reserve_bytes(&mut self, bytes: u64) {
        self.options.reserve_bytes = bytes;
    }

    /// Returns whether the disk has room for more entries.
    pub fn room(&mut self, disk: &D) -> DiskRoom {
        // If the free space is unknown, assume that there is enough. A write to a full disk fails
        // safely.
        self.free_bytes = disk.free_bytes().unwrap_or(u64::MAX);
        if self.free_bytes < self.options.reserve_bytes { DiskRoom::Full } else { DiskRoom::Enough }
    }
}

/// Converts an offset or a length within a segment.
pub(crate) fn to_usize(n: u64) -> usize {
    usize::try_from(n).expect("a part of a segment")
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Writes at a place where blocks may be unreadable. The operating system reads a block before it
/// overwrites a part of it, which fails for an unreadable block. Such a block is first overwritten
/// with zeros. This loses nothing more, because its other content was unreadable and has a second
/// copy.
pub(crate) fn write_over<F: DiskFile>(file: &F, bytes: &[u8], offset: u64) -> io::Result<()> {
    let end = offset + bytes.len() as u64;
    let length = file.len()?;
    let blocks = [offset - offset % BLOCK, (end - 1) - (end - 1) % BLOCK];
    for start in blocks.into_iter().filter(|start| *start < length) {
        let size = BLOCK.min(length - start);
        let mut block = vec![0; usize::try_from(size).expect("4096")];
        match read_full(file, &mut block, start) {
            Ok(_) => {}
            Err(error) if is_unreadable(&error) => {
                block.fill(0);
                file.write_at(&block, start)?;
            }
            Err(error) => return Err(error),
        }
    }
    file.write_at(bytes, offset)
}
