//! The log itself. [`Wal::stage`] collects changes, [`Wal::write`] writes them as one frame, and
//! [`Wal::read`] returns entries. This file has the writes.

mod read;
mod repair;
mod trim;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use self::read::LocationCache;
use crate::disk::{BLOCK, Disk, DiskFile, is_unreadable};
use crate::entry::{Entry, EntryHeader};
use crate::entry_range::read_full;
use crate::format::{
    Descriptor, EntryDescriptor, FRAME_HEADER_BYTES, FrameDescriptor, FrameHeader, HardState,
    ID_BYTES, SEAL_OFFSET, SEGMENT_HEADER_BYTES, Seal, SegmentHeader, frame_space,
};
use crate::head::Head;
use crate::recover;
use crate::segment_index::{
    EntryLocation, POINTS_MAX, SUMMARY_BYTES_MAX, SUMMARY_OFFSET, SegmentContents, SegmentIndex,
    SparseIndex,
};

/// The folder of the segment files.
pub(crate) const FOLDER: &str = "wal";
/// The bytes of a segment that only frames without entries may use, so that a node with a full disk
/// can still record its vote.
const VOTES_RESERVE: u64 = 64 << 10;
/// The bytes that stay free in a segment between the frames and the descriptors. No block of the
/// disk then holds parts of both, even after the next write.
const GAP: u64 = 2 * BLOCK;

/// The size limits of a log, and its id.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The size of a segment file in bytes. A segment is larger if its first frame needs more.
    pub segment_bytes: u64,
    /// The id of the log, which every segment and frame carries.
    pub log_id: u16,
    /// The bytes of the disk that should stay free. [`Wal::room`] returns [`Room::Full`] if fewer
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
pub struct Batch {
    /// The new hard state; `None` if it did not change.
    pub hard_state: Option<HardState>,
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

/// The state of a log when it was opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The terms of the log as (term, index of its first entry), ascending.
    pub runs: Vec<(u64, u64)>,
    /// The entries without records as (index, kind), ascending.
    pub marks: Vec<(u64, u8)>,
    /// The index of the last entry. If the log is empty, that of the last trimmed entry, or 0.
    pub last_index: u64,
    /// The interrupted write that was discarded, if there was one. It was never acknowledged.
    pub torn_tail: Option<TornTail>,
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
pub enum Room {
    /// Entries can be appended.
    Enough,
    /// The disk is nearly full, so no entries should be appended.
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

/// An open segment that contains frames or is ready for them.
#[derive(Debug)]
pub(crate) struct Segment<F> {
    pub(crate) number: u32,
    /// The path of the file in the node's directory.
    pub(crate) name: String,
    /// The open file, shared with the threads that sync it or read from it.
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
    pub(crate) hard_state: HardState,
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
    fn span(&self, from: usize, to: usize) -> SparseSpan {
        let id_end = |(_, id): &(u32, u32)| u64::from(*id) + ID_BYTES as u64;
        let end = self.points.at.get(to);
        // The first span begins before the first point: frames without entries and truncated
        // entries may precede it.
        let start = self.points.at.get(from).filter(|_| from > 0);
        SparseSpan {
            frames: start.map_or(SEGMENT_HEADER_BYTES, |(offset, _)| u64::from(*offset))
                ..end.map_or(self.end, |(offset, _)| u64::from(*offset)),
            ids: end.map_or(self.ids, id_end)..start.map_or(self.bytes, id_end),
        }
    }

    const fn room(&self) -> u64 {
        self.ids.saturating_sub(self.end)
    }
}

/// A write that is not durable yet. Call [`Self::sync`] on any thread and pass the result to
/// [`Wal::note_synced`].
#[derive(Debug)]
#[must_use = "nothing of it counts until it is synced"]
pub struct PendingSync<F> {
    file: Arc<F>,
}

impl<F: DiskFile> PendingSync<F> {
    /// Makes the write durable.
    ///
    /// # Errors
    /// Returns the file system's error. Do not sync again: a second sync can succeed without
    /// writing the lost data.
    pub fn sync(self) -> io::Result<()> {
        self.file.sync()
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
    pub(crate) segments: Vec<Segment<D::File>>,
    /// The content of the newest segment, without staged changes.
    pub(crate) contents: SegmentContents,
    blocks: RefCell<LocationCache>,
    /// The headers of the entries whose bytes on disk are known to be corrupt, as their descriptors
    /// have them. Entries that a staged truncation removes are not included.
    pub(crate) faulty: BTreeMap<u64, EntryHeader>,
    /// The last index of the log on disk, without staged changes.
    pub(crate) last_on_disk: u64,
    pub(crate) hard_state: HardState,
    pub(crate) next_frame: u64,
    /// The latest entries, including the staged ones.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    staged_hard_state: Option<HardState>,
    /// A staged head, with which the log begins anew.
    staged_head: Option<Head>,
    staged_truncate: Option<u64>,
    /// The number of staged entries, which are the last ones of `tail`.
    staged_count: usize,
    staged_bytes: usize,
    staged: bool,
    /// Whether the last frame was written and not synced yet.
    unsynced: bool,
    poisoned: bool,
    /// The position of the segment that [`Self::check_files`] checked last, besides the newest one.
    check_next: usize,
    no_room: bool,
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
        wal.roll(disk, 0)?;
        Ok(wal)
    }

    /// Opens an existing log, discards an interrupted write at its end and repairs what it can.
    ///
    /// # Errors
    /// After [`WalError::Missing`] or [`WalError::Corrupt`] the node has lost its state. Other
    /// errors do not show that anything is lost.
    pub fn open(disk: &mut D, options: WalOptions) -> Result<(Self, Recovered), WalError> {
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
            faulty: BTreeMap::new(),
            last_on_disk: 0,
            hard_state: HardState::default(),
            next_frame: 1,
            tail: VecDeque::new(),
            tail_bytes: 0,
            staged_hard_state: None,
            staged_head: None,
            staged_truncate: None,
            staged_count: 0,
            staged_bytes: 0,
            staged: false,
            unsynced: false,
            poisoned: false,
            check_next: 0,
            no_room: false,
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

    /// Returns whether [`Self::write`] has something to write.
    pub const fn is_staged(&self) -> bool {
        self.staged
    }

    /// Returns the number of staged entries.
    pub const fn staged_count(&self) -> usize {
        self.staged_count
    }

    /// Returns the size of the staged entries in bytes.
    pub const fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Adds changes to the next [`Self::write`]. Readers see them at once.
    ///
    /// # Panics
    /// Panics if the entries do not continue the log, or if the truncated index is not in it.
    pub fn stage(&mut self, batch: Batch) {
        self.staged = true;
        if let Some(state) = batch.hard_state {
            self.staged_hard_state = Some(state);
        }
        if let Some(head) = batch.new_head {
            self.tail.clear();
            self.faulty.clear();
            (self.tail_bytes, self.staged_count, self.staged_bytes) = (0, 0, 0);
            (self.staged_truncate, self.staged_head) = (None, Some(head));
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

    /// Writes everything that is staged as one frame and syncs it.
    ///
    /// # Errors
    /// After [`WalError::Full`] nothing was written, and everything stays staged. Any other error
    /// poisons the log: it refuses all later writes.
    pub fn commit(&mut self, disk: &mut D) -> Result<(), WalError> {
        match self.write(disk)? {
            Some(unsynced) => {
                let synced = unsynced.sync();
                self.note_synced(synced)
            }
            None => Ok(()),
        }
    }

    /// Writes everything that is staged as one frame. Returns `None` if nothing is staged. The
    /// frame is not durable until it is synced. Pass the result of the sync to
    /// [`Self::note_synced`] before the next write.
    ///
    /// # Errors
    /// After [`WalError::Full`] nothing was written, and everything stays staged. Any other error
    /// poisons the log: it refuses all later writes.
    ///
    /// # Panics
    /// Panics if the previous write was not synced.
    pub fn write(&mut self, disk: &mut D) -> Result<Option<PendingSync<D::File>>, WalError> {
        assert!(!self.unsynced, "one frame at a time is on its way to the disk");
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        if !self.staged {
            return Ok(None);
        }
        let result = self.write_frame(disk);
        self.poisoned = matches!(&result, Err(error) if !matches!(error, WalError::Full));
        self.unsynced = result.is_ok();
        result.map(Some)
    }

    /// Records the result of [`PendingSync::sync`].
    ///
    /// # Errors
    /// Returns the file system's error, if the sync failed. The log is then poisoned.
    pub fn note_synced(&mut self, synced: io::Result<()>) -> Result<(), WalError> {
        self.unsynced = false;
        self.poisoned |= synced.is_err();
        synced.map_err(io_error("sync", &self.newest().name))
    }

    fn newest(&self) -> &Segment<D::File> {
        self.segments.last().expect("a log has a segment")
    }

    fn write_frame(&mut self, disk: &mut D) -> Result<PendingSync<D::File>, WalError> {
        let first = self.tail.len() - self.staged_count;
        let body_bytes = self.staged_bytes as u64;
        let ids_bytes = ((1 + self.staged_count) * ID_BYTES) as u64;
        let need = frame_space(body_bytes) + ids_bytes;
        if let Some(head) = self.staged_head.clone() {
            self.begin_after(disk, head, need)?;
        }
        let reserve = if self.staged_count == 0 { GAP } else { VOTES_RESERVE };
        if self.newest().room() < need + reserve {
            self.roll(disk, need)?;
        }
        let first_index = self.kept() + 1;
        let segment = self.segments.last_mut().expect("looked at above");
        let hard_state = self.staged_hard_state.unwrap_or(self.hard_state);
        let header = FrameHeader {
            seq: self.next_frame,
            segment: segment.number,
            log_id: self.options.log_id,
            hard_state,
            truncate_from: self.staged_truncate,
            first_index,
            entry_count: u32::try_from(self.staged_count).expect("far below 4 billion"),
            body_bytes: u32::try_from(body_bytes).expect("a batch is far below 4 GiB"),
        };
        let offset = |at: u64| u32::try_from(at).expect("a segment is below 4 GiB");
        let mut at = segment.end + FRAME_HEADER_BYTES as u64;
        // Descriptors are written downwards: first that of the frame, then those of its entries.
        let (end, ids_start) = (segment.end + header.space(), segment.ids - ids_bytes);
        let mut ids = vec![0; (1 + self.staged_count) * ID_BYTES];
        let mut id_slots = ids.chunks_exact_mut(ID_BYTES).rev();
        let mut add_id = |id: Descriptor| {
            id_slots.next().expect("one for each").copy_from_slice(&id.encode());
        };
        add_id(Descriptor::Frame(FrameDescriptor::of(&header, offset(segment.end))));
        let encoded = header.encode();
        let mut pieces: Vec<&[u8]> = Vec::with_capacity(1 + self.staged_count);
        pieces.push(&encoded);
        for entry in self.tail.range(first..) {
            add_id(Descriptor::Entry(EntryDescriptor::of(&entry.header, offset(at))));
            pieces.push(&entry.frame);
            at += entry.frame.len() as u64;
        }
        let (name, file) = (&segment.name, &segment.file);
        file.write_pieces_at(&pieces, segment.end).map_err(io_error("write", name))?;
        file.write_at(&ids, ids_start).map_err(io_error("write", name))?;
        let unsynced = PendingSync { file: Arc::clone(file) };
        let (mut at, mut id) = (segment.end + FRAME_HEADER_BYTES as u64, segment.ids);
        segment.end = end;
        segment.ids = ids_start;
        let is_half_full = segment.end + (segment.bytes - segment.ids) > segment.bytes / 2;
        let next_number = segment.number + 1;
        if let Some(from) = self.staged_truncate {
            self.cut(from);
        }
        id -= ID_BYTES as u64;
        for entry in self.tail.range(first..) {
            id -= ID_BYTES as u64;
            self.contents.push(&entry.header, EntryLocation::new(&entry.header, at, id));
            at += entry.frame.len() as u64;
        }
        self.last_on_disk = self.contents.next_index() - 1;
        self.hard_state = hard_state;
        self.next_frame += 1;
        self.staged_hard_state = None;
        self.staged_truncate = None;
        self.staged_count = 0;
        self.staged_bytes = 0;
        self.staged = false;
        self.shrink_tail();
        if is_half_full && !self.no_room {
            disk.prepare(&segment_name(next_number), self.segment_bytes(0));
        }
        Ok(unsynced)
    }

    fn shrink_tail(&mut self) {
        while self.tail_bytes > self.options.tail_bytes && self.tail.len() > 1 {
            let entry = self.tail.pop_front().expect("it has more than one");
            self.tail_bytes -= entry.frame.len();
        }
    }

    /// Returns the size of a new segment whose first frame and its descriptors take `need` bytes.
    fn segment_bytes(&self, need: u64) -> u64 {
        self.options.segment_bytes.max(SEGMENT_HEADER_BYTES + need + 2 * VOTES_RESERVE)
    }

    /// Begins the next segment, for a frame that takes `need` bytes with its descriptors, and seals
    /// the previous segment. Each step is durable before the next one: the header of a segment
    /// before its frames, and the new header before the seal of the previous segment.
    fn roll(&mut self, disk: &mut D, need: u64) -> Result<(), WalError> {
        let (file, header) = self.make_segment(disk, need, self.last_on_disk)?;
        if let Some(before) = self.segments.last() {
            let seal = self.seal(before.number).encode();
            // The summary is optional, so it can be written together with the seal.
            let mut block = vec![0; to_usize(SUMMARY_OFFSET - SEAL_OFFSET)];
            block[..seal.len()].copy_from_slice(&seal);
            block.extend(self.close_newest());
            let before = self.segments.last().expect("looked at above");
            let name = &before.name;
            before.file.write_at(&block, SEAL_OFFSET).map_err(io_error("write", name))?;
            before.file.sync().map_err(io_error("sync", name))?;
        }
        self.begin_segment(file, &header);
        Ok(())
    }

    /// Returns the number of the segment after the newest one.
    pub(crate) fn next_segment(&self) -> u32 {
        self.segments.last().map_or(self.first_segment, |segment| segment.number + 1)
    }

    /// Creates the file of the next segment with a durable header.
    fn make_segment(
        &self,
        disk: &mut D,
        need: u64,
        last_index: u64,
    ) -> Result<(D::File, SegmentHeader), WalError> {
        let bytes = self.segment_bytes(need);
        let number = self.next_segment();
        let name = segment_name(number);
        let file = match disk.create_zeroed(&name, bytes) {
            Ok(file) => file,
            Err(error) if is_full(&error) => return Err(WalError::Full),
            Err(error) => return Err(io_error("make a segment", &name)(error)),
        };
        let header = SegmentHeader {
            log_id: self.options.log_id,
            number,
            bytes,
            first_frame: self.next_frame,
            last_index,
            hard_state: self.hard_state,
        };
        file.write_at(&header.encode(), 0).map_err(io_error("write", &name))?;
        file.sync().map_err(io_error("sync", &name))?;
        Ok((file, header))
    }

    /// Adds a segment with this header, which becomes the newest one.
    pub(crate) fn begin_segment(&mut self, file: D::File, header: &SegmentHeader) {
        self.contents = SegmentContents::new(self.last_on_disk + 1);
        self.segments.push(Segment {
            number: header.number,
            name: segment_name(header.number),
            file: Arc::new(file),
            bytes: header.bytes,
            end: SEGMENT_HEADER_BYTES,
            ids: header.bytes,
            first_frame: header.first_frame,
            last_before: self.last_on_disk,
            hard_state: header.hard_state,
            first: self.last_on_disk + 1,
            points: SparseIndex::default(),
            has_summary: false,
        });
    }

    /// Replaces the entry locations of the newest segment by a sparse index, before the segment is
    /// sealed. Returns the bytes of its summary, which are all zeros if the segment gets none.
    pub(crate) fn close_newest(&mut self) -> Vec<u8> {
        let contents =
            std::mem::replace(&mut self.contents, SegmentContents::new(self.last_on_disk + 1));
        let newest = self.segments.last_mut().expect("a log has a segment");
        let (segment, log_id, place) =
            (newest.number, self.options.log_id, (newest.end, newest.ids));
        let summary =
            SegmentIndex::of(segment, log_id, self.hard_state, self.next_frame, place, &contents);
        newest.points = match &summary {
            Some(summary) => summary.points.clone(),
            None => SparseIndex::new(&contents, POINTS_MAX),
        };
        // A segment with a summary is not read when the log is opened. Entries that are known to be
        // corrupt would then be forgotten. A staged truncation has already removed its entries from
        // `faulty`, so they may be corrupt, too.
        let is_whole =
            self.faulty.range(contents.first..).next().is_none() && self.staged_truncate.is_none();
        let summary = summary.filter(|_| is_whole);
        newest.has_summary = summary.is_some();
        let mut bytes = summary.map_or_else(Vec::new, |summary| summary.encode());
        bytes.resize(SUMMARY_BYTES_MAX, 0);
        bytes
    }

    /// Returns the seal for a segment that ends with the last frame of the log.
    pub(crate) const fn seal(&self, segment: u32) -> Seal {
        Seal {
            segment,
            log_id: self.options.log_id,
            next_frame: self.next_frame,
            last_index: self.last_on_disk,
        }
    }

    /// Returns the total length of the segment files in bytes.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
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
    pub fn room(&mut self, disk: &D) -> Room {
        // If the free space is unknown, assume that there is enough. A write to a full disk fails
        // safely.
        let free = disk.free_bytes().unwrap_or(u64::MAX);
        self.no_room = free < self.options.reserve_bytes;
        if self.no_room { Room::Full } else { Room::Enough }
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
