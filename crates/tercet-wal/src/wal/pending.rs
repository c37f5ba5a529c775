//! The part of a write that waits for the disk. The log plans a write without touching a file, any
//! thread carries it out, and the log then takes the result. So the owner of a log never blocks.
//!
//! ```text
//!  Wal::begin_write ─► PlannedWrite::write ─► PendingSync::sync ─► Wal::end_write
//!                      └────────── on any thread ────────────┘
//! ```
//! The usual write is a *frame*: all entries that share one sync. It comes with *descriptors*,
//! which are second copies of its headers at the end of the segment file. Other writes make a new
//! segment, store the *head* that stands for trimmed entries, or delete old segments.

use std::io;
use std::sync::Arc;

use super::{FOLDER, WalError, io_error, is_full, segment_name};
use crate::disk::{Disk, DiskFile};
use crate::entry::Entry;
use crate::format::{FRAME_HEADER_BYTES, SEAL_OFFSET, SegmentHeader};
use crate::head::Head;
use crate::segment_index::SparseIndex;

/// A frame with its descriptors.
#[derive(Debug)]
pub(super) struct FrameWrite<F> {
    pub(super) file: Arc<F>,
    pub(super) name: String,
    /// The offset of the frame in the file.
    pub(super) offset: u64,
    pub(super) header: [u8; FRAME_HEADER_BYTES],
    pub(super) entries: Vec<Entry>,
    /// The offset of `ids` in the file.
    pub(super) ids_offset: u64,
    /// The encoded descriptors.
    pub(super) ids: Vec<u8>,
    /// If set, the disk begins to make this file after the write.
    pub(super) prepare: Option<NextFile>,
    /// Whether the frame has everything that was staged, which means: collected for a write.
    pub(super) has_all: bool,
}

/// The file of the next segment, which is to be made in the background.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextFile {
    pub(super) number: u32,
    pub(super) bytes: u64,
}

/// A new segment.
#[derive(Debug)]
pub(super) struct SegmentWrite<F> {
    pub(super) header: SegmentHeader,
    /// The size to try if the disk has no space for that in the header.
    pub(super) bytes_min: u64,
    /// Whether its space is only allocated, and not filled with zeros.
    pub(super) is_allocated: bool,
    pub(super) follows: Follows<F>,
}

/// The state of the log before a new segment.
#[derive(Debug)]
pub(super) enum Follows<F> {
    /// The log is new.
    Nothing,
    /// The newest segment so far. It gets the bytes in `block`: its seal, which marks it as
    /// complete, and the summary of its entries.
    Segment { file: Arc<F>, name: String, block: Vec<u8>, points: SparseIndex, has_summary: bool },
    /// A head, which replaces the whole log.
    Head(Head),
}

/// What one write does.
#[derive(Debug)]
pub(super) enum WriteJob<F> {
    Frame(FrameWrite<F>),
    Segment(SegmentWrite<F>),
    /// The head of a trim, and the header of the first segment that is left.
    Head(Head, SegmentHeader),
    /// Segments that the log no longer has.
    Delete(Vec<(String, Arc<F>)>),
}

/// The result of a `WriteJob`. "Refused" means that the disk had no space.
#[derive(Debug)]
pub(super) enum WriteOutcome<F> {
    Frame {
        has_all: bool,
    },
    /// A file system that copies on write had no space for the frame. It can be written again.
    FrameRefused(FrameWrite<F>),
    Segment(F, SegmentWrite<F>),
    SegmentRefused,
    Head(Head, SegmentHeader),
    HeadRefused,
    Deleted,
}

/// A write that [`Wal::begin_write`](super::Wal::begin_write) has planned.
#[derive(Debug)]
#[must_use = "the log waits for its result"]
pub struct PlannedWrite<F>(pub(super) WriteJob<F>);

/// A write that may not be durable yet.
#[derive(Debug)]
#[must_use = "nothing of it counts until it is synced"]
pub struct PendingSync<F> {
    /// The file to sync, and its name.
    unsynced: Option<(Arc<F>, String)>,
    result: Result<WriteOutcome<F>, WalError>,
}

/// The result of a write, for [`Wal::end_write`](super::Wal::end_write).
#[derive(Debug)]
#[must_use = "the log waits for it"]
pub struct CompletedWrite<F>(pub(super) Result<WriteOutcome<F>, WalError>);

impl<F: DiskFile> PlannedWrite<F> {
    /// Returns whether this write has everything that was staged.
    pub const fn is_frame(&self) -> bool {
        matches!(self.0, WriteJob::Frame(FrameWrite { has_all: true, .. }))
    }

    /// Writes to the log's directory.
    pub fn write<D: Disk<File = F>>(self, disk: &mut D) -> PendingSync<F> {
        let result = match self.0 {
            WriteJob::Frame(frame) => return frame.write(disk),
            WriteJob::Segment(segment) => segment.write(disk),
            WriteJob::Head(head, first) => match head.store(disk, &first) {
                Ok(()) => Ok(WriteOutcome::Head(head, first)),
                Err(error) if is_full(&error) => Ok(WriteOutcome::HeadRefused),
                Err(error) => Err(io_error("store the head of", FOLDER)(error)),
            },
            WriteJob::Delete(segments) => {
                for (name, file) in segments {
                    // If this fails, the next opening of the log deletes the file.
                    let _ = disk.discard(&name, &file);
                }
                Ok(WriteOutcome::Deleted)
            }
        };
        PendingSync { unsynced: None, result }
    }
}

impl<F: DiskFile> PendingSync<F> {
    /// Makes the write durable.
    pub fn sync(self) -> CompletedWrite<F> {
        let sync = |(file, name): (Arc<F>, String)| file.sync().map_err(io_error("sync", &name));
        CompletedWrite(self.unsynced.map_or(Ok(()), sync).and(self.result))
    }
}

impl<F: DiskFile> FrameWrite<F> {
    fn write<D: Disk<File = F>>(self, disk: &mut D) -> PendingSync<F> {
        let entries = self.entries.iter().map(|entry| &entry.frame[..]);
        let pieces: Vec<&[u8]> = std::iter::once(&self.header[..]).chain(entries).collect();
        let written = self.file.write_pieces_at(&pieces, self.offset);
        let result = match written.and_then(|()| self.file.write_at(&self.ids, self.ids_offset)) {
            Ok(()) => {
                if let Some(NextFile { number, bytes }) = self.prepare {
                    disk.prepare(&segment_name(number), bytes);
                }
                let unsynced = Some((self.file, self.name));
                return PendingSync {
                    unsynced,
                    result: Ok(WriteOutcome::Frame { has_all: self.has_all }),
                };
            }
            Err(error) if is_full(&error) => Ok(WriteOutcome::FrameRefused(self)),
            Err(error) => Err(io_error("write", &self.name)(error)),
        };
        PendingSync { unsynced: None, result }
    }
}

impl<F: DiskFile> SegmentWrite<F> {
    /// Each step is durable before the next one: the header of a segment before its frames, and before
    /// the seal or the head that refers to it. Until a head is stored, the log is the old one, and an
    /// opening removes the new segment.
    fn write<D: Disk<File = F>>(mut self, disk: &mut D) -> Result<WriteOutcome<F>, WalError> {
        let name = segment_name(self.header.number);
        let mut made = self.create(disk, &name);
        if made.as_ref().is_err_and(is_full) && self.bytes_min < self.header.bytes {
            self.header.bytes = self.bytes_min;
            made = self.create(disk, &name);
        }
        let file = match made {
            Ok(file) => file,
            Err(error) if is_full(&error) => return Ok(WriteOutcome::SegmentRefused),
            Err(error) => return Err(io_error("make a segment", &name)(error)),
        };
        file.sync().map_err(io_error("sync", &name))?;
        match &self.follows {
            Follows::Nothing => {}
            Follows::Segment { file, name, block, .. } => {
                file.write_at(block, SEAL_OFFSET).map_err(io_error("write", name))?;
                file.sync().map_err(io_error("sync", name))?;
            }
            Follows::Head(head) => {
                head.store(disk, &self.header).map_err(io_error("store the head of", FOLDER))?;
            }
        }
        Ok(WriteOutcome::Segment(file, self))
    }

    fn create<D: Disk<File = F>>(&self, disk: &mut D, name: &str) -> io::Result<F> {
        let create = if self.is_allocated { D::create_allocated } else { D::create_zeroed };
        let file = create(disk, name, self.header.bytes)?;
        file.write_at(&self.header.encode(), 0)?;
        Ok(file)
    }
}
