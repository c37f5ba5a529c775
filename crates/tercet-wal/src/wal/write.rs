//! Plans the next write, and takes its result. `pending.rs` carries it out.
//!
//! The changes that wait for a write are *staged*. They become one *frame* in the newest segment
//! file. Its *descriptors*, which are second copies of its headers, go to the end of that file:
//!
//! ```text
//!  │ header │ frames →        room        ← descriptors │
//!                    ▲ end                ▲ ids
//! ```
//! If the frame does not fit, the write makes a new segment instead. The old one is then *sealed*:
//! it is marked as complete, and gets a *summary* with the locations of some entries (*points*).

use std::sync::Arc;

use super::pending::{
    CompletedWrite, Follows, FrameWrite, NextFile, PlannedWrite, SegmentWrite, WriteJob,
    WriteOutcome,
};
use super::{Segment, Wal, WalError, segment_name, to_usize};
use crate::disk::{BLOCK, Disk, DiskFile as _};
use crate::entry::Entry;
use crate::format::{
    Descriptor, EntryDescriptor, FRAME_HEADER_BYTES, FrameDescriptor, FrameHeader, ID_BYTES,
    SEAL_OFFSET, SEGMENT_HEADER_BYTES, Seal, SegmentHeader, frame_space,
};
use crate::segment_index::{
    EntryLocation, POINTS_MAX, SUMMARY_BYTES_MAX, SUMMARY_OFFSET, SegmentContents, SegmentIndex,
    SparseIndex,
};

/// The bytes of a segment that records may not use. On a disk without space for another segment, they
/// hold the entries without records and, in their last quarter, the votes.
pub(super) const VOTES_RESERVE: u64 = 64 << 10;
/// The bytes that stay free in a segment between the frames and the descriptors. No block of the
/// disk then holds parts of both, even after the next write.
const GAP: u64 = 2 * BLOCK;
/// The size of a segment that is taken from the reserve of the disk.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;
/// From this mean size of frames on, writing zeros ahead of them costs more than it saves their syncs.
const LARGE_FRAME_BYTES: u64 = 64 << 10;

/// The result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteResult {
    /// Everything is durable that was staged when the write began.
    Frame,
    /// A file was made or deleted, or only a part of what is staged was written.
    Files,
    /// The trim that was requested is done.
    Trim,
    /// The disk has no space for what is staged. It stays staged: try again later.
    NoSpace,
    /// The disk has no space for the head of the requested trim. The request is dropped.
    NoSpaceToTrim,
}

/// A frame that could be made of the first staged entries.
#[derive(Clone, Copy)]
struct FrameSize {
    /// The number of its entries.
    count: usize,
    /// The [`space`] that it takes.
    space: u64,
}

/// Returns the space that a frame takes with its descriptors.
pub(super) fn space(count: usize, bytes: usize) -> u64 {
    frame_space(bytes as u64) + ((1 + count) * ID_BYTES) as u64
}

impl<D: Disk> Wal<D> {
    /// Writes and syncs everything that is pending, on the calling thread. The staged data becomes one
    /// frame.
    ///
    /// # Errors
    /// After [`WalError::Full`] everything stays staged. Any other error poisons the log: it refuses
    /// all later writes.
    pub fn commit(&mut self, disk: &mut D) -> Result<(), WalError> {
        while let Some(pending) = self.begin_write()? {
            match self.end_write(pending.write(disk).sync())? {
                WriteResult::Frame | WriteResult::Files | WriteResult::Trim => {}
                // The reserve of the newest segment may still do.
                WriteResult::NoSpace if self.refused.is_none() && self.fits_staged() => {}
                WriteResult::NoSpace | WriteResult::NoSpaceToTrim => return Err(WalError::Full),
            }
        }
        Ok(())
    }

    /// Returns whether [`Self::begin_write`] has changes of the log to write.
    pub const fn is_staged(&self) -> bool {
        self.staged || self.refused.is_some()
    }

    /// Returns how many frames in a row have left entries staged.
    pub const fn partial_writes(&self) -> u64 {
        self.partial_writes
    }

    /// Returns whether a trim is requested and not done, or has files left to delete.
    pub const fn is_trimming(&self) -> bool {
        self.requested_trim.is_some() || !self.deleted.is_empty() || self.is_deleting
    }

    /// Plans the next write, or returns `None` if nothing is pending. Until [`Self::end_write`] the log
    /// can be read, and changes can be staged.
    ///
    /// # Errors
    /// Returns [`WalError::Poisoned`] if an earlier write failed.
    ///
    /// # Panics
    /// Panics if the previous write has not ended.
    pub fn begin_write(&mut self) -> Result<Option<PlannedWrite<D::File>>, WalError> {
        assert!(!self.is_writing, "one write at a time is on its way to the disk");
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        let job = if !self.deleted.is_empty() {
            WriteJob::Delete(std::mem::take(&mut self.deleted))
        } else if let Some(job) = self.plan_trim() {
            job
        } else if let Some(frame) = self.refused.take() {
            WriteJob::Frame(frame)
        } else if !self.staged {
            return Ok(None);
        } else if self.fits_staged() {
            WriteJob::Frame(self.plan_frame(self.staged_count))
        } else if let Some(count) = self.segment_made_for.or_else(|| self.count_that_fills()) {
            // Not all fits. Write the entries that the segment was made for, or that fill it.
            WriteJob::Frame(self.plan_frame(count))
        } else {
            self.segment_made_for = Some(self.first_frame().count).filter(|count| *count > 0);
            WriteJob::Segment(self.plan_segment())
        };
        self.is_writing = true;
        self.is_deleting = matches!(job, WriteJob::Delete(_));
        Ok(Some(PlannedWrite(job)))
    }

    /// Takes the result of the write that [`Self::begin_write`] planned.
    ///
    /// # Errors
    /// Returns the file system's error. The log is then poisoned: a second sync could succeed without
    /// writing the lost data.
    pub fn end_write(
        &mut self,
        completed: CompletedWrite<D::File>,
    ) -> Result<WriteResult, WalError> {
        self.is_writing = false;
        self.is_deleting = false;
        self.poisoned |= completed.0.is_err();
        Ok(match completed.0? {
            WriteOutcome::Frame { has_all } => {
                self.unwritten_from = None;
                self.shrink_tail();
                if has_all { WriteResult::Frame } else { WriteResult::Files }
            }
            WriteOutcome::FrameRefused(frame) => {
                self.refused = Some(frame);
                WriteResult::NoSpace
            }
            WriteOutcome::Segment(file, segment) => {
                self.end_segment(file, segment)?;
                WriteResult::Files
            }
            WriteOutcome::SegmentRefused => {
                self.is_last_segment = true;
                self.segment_made_for = None;
                WriteResult::NoSpace
            }
            WriteOutcome::Head(head, first) => {
                self.requested_trim = None;
                self.end_trim(head, first.number);
                WriteResult::Trim
            }
            WriteOutcome::HeadRefused => {
                self.requested_trim = None;
                WriteResult::NoSpaceToTrim
            }
            WriteOutcome::Deleted => WriteResult::Files,
        })
    }

    fn newest(&self) -> &Segment<D::File> {
        self.segments.last().expect("a log has a segment")
    }

    fn staged_entries(&self) -> impl Iterator<Item = &Entry> {
        self.tail.range(self.tail.len() - self.staged_count..)
    }

    /// Returns whether the newest segment must end early, so that it can be deleted.
    fn must_seal(&self) -> bool {
        self.segments.last().is_some_and(|last| {
            (last.last_before + 1..=self.last_on_disk).contains(&self.seal_after)
        })
    }

    /// Returns whether the newest segment has room for what is staged.
    fn fits_staged(&self) -> bool {
        let mut staged = self.staged_entries();
        // Only a frame without entries may use the last of the reserve, so that the node can vote.
        let reserve = if self.staged_count == 0 {
            GAP
        } else if self.is_last_segment && staged.all(|entry| entry.header.record_count == 0) {
            VOTES_RESERVE / 4
        } else {
            VOTES_RESERVE
        };
        let need = space(self.staged_count, self.staged_bytes) + reserve;
        self.staged_head.is_none()
            && self.segments.last().is_some_and(|last| last.room() >= need)
            && (self.is_last_segment || !self.must_seal())
    }

    /// Lets a write divide the staged entries between segments. A crash can then keep only the first entries of a
    /// batch. In return, the size of the files hardly depends on the batches.
    pub const fn fill_segments(&mut self) {
        self.fills_segments = true;
    }

    /// Returns the frames that may take the first staged entries, the smallest first.
    fn partial_frames(&self) -> impl Iterator<Item = FrameSize> {
        let has_only_entries = self.staged_hard_state.is_none()
            && self.staged_head.is_none()
            && self.staged_truncate.is_none();
        let count = if self.fills_segments && has_only_entries { self.staged_count } else { 0 };
        self.staged_entries().take(count).zip(1..).scan(0, |bytes, (entry, count)| {
            *bytes += entry.frame.len();
            Some(FrameSize { count, space: space(count, *bytes) })
        })
    }

    /// Returns how many staged entries fit in the newest segment, if they are worth a sync of their own.
    fn count_that_fills(&self) -> Option<usize> {
        let newest = self.segments.last().filter(|_| !self.must_seal())?;
        let fits = |frame: &FrameSize| frame.space + VOTES_RESERVE <= newest.room();
        let largest = self.partial_frames().take_while(fits).last()?;
        let is_worth_a_sync = largest.space > newest.bytes / 64;
        is_worth_a_sync.then_some(largest.count)
    }

    /// Returns the frame that a new segment is made for.
    fn first_frame(&self) -> FrameSize {
        let usual = self.options.segment_bytes.max(SMALL_SEGMENT_BYTES);
        let fits = |frame: &FrameSize| frame.count == 1 || segment_for(frame.space) <= usual;
        let whole = FrameSize {
            count: self.staged_count,
            space: space(self.staged_count, self.staged_bytes),
        };
        self.partial_frames().take_while(fits).last().unwrap_or(whole)
    }

    /// Takes what is staged out as a frame, up to `count` entries, and records where they will be.
    fn plan_frame(&mut self, count: usize) -> FrameWrite<D::File> {
        let entries: Vec<_> = self.staged_entries().take(count).cloned().collect();
        let bytes: usize = entries.iter().map(|entry| entry.frame.len()).sum();
        let first_index = self.kept() + 1;
        self.hard_state = self.staged_hard_state.take().unwrap_or(self.hard_state);
        let header = FrameHeader {
            seq: self.next_frame,
            segment: self.newest().number,
            log_id: self.options.log_id,
            hard_state: self.hard_state,
            truncate_from: self.staged_truncate.take(),
            first_index,
            entry_count: u32::try_from(entries.len()).expect("far below 4 billion"),
            body_bytes: u32::try_from(bytes).expect("a batch is far below 4 GiB"),
        };
        if let Some(from) = header.truncate_from {
            self.cut(from);
        }
        let offset = self.newest().end;
        let ids = self.place_frame(&header, &entries);
        self.last_on_disk = self.contents.next_index() - 1;
        self.unwritten_from = Some(first_index);
        self.next_frame += 1;
        self.unstage(count, bytes);
        let prepare = self.plan_next_file();
        self.is_next_prepared |= prepare.is_some();
        let segment = self.newest();
        FrameWrite {
            file: Arc::clone(&segment.file),
            name: segment.name.clone(),
            offset,
            header: header.encode(),
            entries,
            ids_offset: segment.ids,
            ids,
            prepare,
            has_all: !self.staged,
        }
    }

    /// Gives a frame the next space of the newest segment, and records the locations of its
    /// entries. Returns the bytes of its descriptors.
    fn place_frame(&mut self, header: &FrameHeader, entries: &[Entry]) -> Vec<u8> {
        let segment = self.segments.last_mut().expect("a log has a segment");
        let narrow = |at: u64| u32::try_from(at).expect("a segment is below 4 GiB");
        let offset = segment.end;
        // Descriptors are written downwards: first that of the frame, then those of its entries.
        let mut ids = vec![0; (1 + entries.len()) * ID_BYTES];
        let mut id_slots = ids.as_chunks_mut::<ID_BYTES>().0.iter_mut().rev();
        let mut add_id = |id: Descriptor| {
            id_slots.next().expect("one for each").copy_from_slice(&id.encode());
            segment.ids -= ID_BYTES as u64;
            segment.ids
        };
        add_id(Descriptor::Frame(FrameDescriptor::of(header, narrow(offset))));
        let mut at = offset + FRAME_HEADER_BYTES as u64;
        for entry in entries {
            let id = add_id(Descriptor::Entry(EntryDescriptor::of(&entry.header, narrow(at))));
            self.contents.push(&entry.header, EntryLocation::new(&entry.header, at, id));
            at += entry.frame.len() as u64;
        }
        segment.end += header.space();
        ids
    }

    /// Records that a frame has taken the first `count` staged entries, of together `bytes`.
    const fn unstage(&mut self, count: usize, bytes: usize) {
        self.staged_count -= count;
        self.staged_bytes -= bytes;
        self.staged = self.staged_count > 0;
        self.segment_made_for = None;
        self.partial_writes = if self.staged { self.partial_writes + 1 } else { 0 };
    }

    /// Returns the file of the next segment, when it is time to make it: the newest one is half
    /// full of small frames, and the reserve of the disk would stay free.
    fn plan_next_file(&self) -> Option<NextFile> {
        let segment = self.newest();
        let bytes = self.options.segment_bytes.max(segment_for(0));
        let is_due = !self.is_next_prepared
            && segment.room() < segment.bytes / 2
            && bytes <= self.spare_bytes()
            && !self.has_large_frames();
        is_due.then(|| NextFile { number: self.next_segment(), bytes })
    }

    /// Returns whether the frames of the newest segment exceed `LARGE_FRAME_BYTES` on average.
    fn has_large_frames(&self) -> bool {
        self.segments.last().is_some_and(|newest| {
            let frames = self.next_frame - newest.first_frame;
            newest.end - SEGMENT_HEADER_BYTES > frames.saturating_mul(LARGE_FRAME_BYTES)
        })
    }

    /// Returns the size of a segment on a nearly full disk, if its first frame takes `need` bytes.
    pub(super) fn smallest_segment(&self, need: u64) -> u64 {
        self.options.segment_bytes.min(SMALL_SEGMENT_BYTES).max(segment_for(need))
    }

    /// Plans the next segment, with room for its first frame.
    pub(super) fn plan_segment(&self) -> SegmentWrite<D::File> {
        let need = if self.staged { self.first_frame().space } else { 0 };
        // A new head deletes all other segments, so it must work with very little space.
        let bytes_min = if self.staged_head.is_some() {
            segment_for(need)
        } else {
            self.smallest_segment(need)
        };
        let mut header = SegmentHeader {
            log_id: self.options.log_id,
            number: self.next_segment(),
            bytes: self.affordable_segment_bytes().max(bytes_min),
            first_frame: self.next_frame,
            last_index: self.last_on_disk,
            hard_state: self.hard_state,
        };
        let follows = match (&self.staged_head, self.segments.last()) {
            (Some(head), _) => {
                // The last trimmed entry may be of the new term. The header has that term, so that it
                // is durable together with the head.
                header.hard_state = self.staged_hard_state.unwrap_or(self.hard_state);
                header.last_index = head.index;
                Follows::Head(head.clone())
            }
            (None, Some(newest)) => self.plan_seal(newest),
            (None, None) => Follows::Nothing,
        };
        SegmentWrite { header, bytes_min, is_allocated: self.has_large_frames(), follows }
    }

    /// Returns the size of the next segment, unless its first frame needs more.
    fn affordable_segment_bytes(&self) -> u64 {
        let mut whole = self.options.segment_bytes;
        if self.is_next_prepared {
            return whole;
        }
        if self.must_seal() {
            // Writes wait while the file is filled with zeros.
            whole = whole.min(4 * SMALL_SEGMENT_BYTES);
        }
        // A whole segment could take the reserve, without which a full disk cannot be trimmed.
        // The segment then gets half of the space beyond the reserve, in whole blocks.
        let spare = self.spare_bytes();
        if whole <= spare { whole } else { spare / 2 / BLOCK * BLOCK }
    }

    /// Plans the seal of the newest segment. The summary is optional, so it can be written together
    /// with the seal.
    fn plan_seal(&self, newest: &Segment<D::File>) -> Follows<D::File> {
        let (points, summary) = self.summarise();
        let mut block = self.seal(newest.number).encode().to_vec();
        block.resize(to_usize(SUMMARY_OFFSET - SEAL_OFFSET), 0);
        block.extend(summary_block(summary.as_ref()));
        Follows::Segment {
            file: Arc::clone(&newest.file),
            name: newest.name.clone(),
            block,
            points,
            has_summary: summary.is_some(),
        }
    }

    /// Records that a new segment is durable, and with it the seal or the head that precedes it.
    fn end_segment(&mut self, file: D::File, made: SegmentWrite<D::File>) -> Result<(), WalError> {
        self.is_next_prepared = false;
        self.is_last_segment = false;
        let before = self.segments.len();
        match made.follows {
            Follows::Nothing => self.begin_segment(file, &made.header),
            Follows::Segment { points, has_summary, .. } => {
                let sealed = &mut self.segments[before - 1];
                sealed.points = points;
                sealed.has_summary = has_summary;
                // A read may have found a corrupt entry while the summary was written.
                if self.faulty.range(self.contents.first..).next().is_some() {
                    self.forget_summary(before - 1)?;
                }
                self.begin_segment(file, &made.header);
            }
            Follows::Head(head) => {
                self.hard_state = made.header.hard_state;
                self.last_on_disk = head.index;
                // A later head may have been staged meanwhile.
                self.staged_head.take_if(|staged| staged.index == head.index);
                self.head = Some(head);
                self.begin_segment(file, &made.header);
                self.delete_segments(before);
            }
        }
        Ok(())
    }

    /// Frees the memory of old entries. An entry stays until it is on disk.
    fn shrink_tail(&mut self) {
        while self.tail_bytes > self.options.tail_bytes && self.tail.len() > self.staged_count + 1 {
            let entry = self.tail.pop_front().expect("it has more than one");
            self.tail_bytes -= entry.frame.len();
        }
    }

    /// Returns the number of the segment after the newest one.
    pub(crate) fn next_segment(&self) -> u32 {
        self.segments.last().map_or(self.first_segment, |segment| segment.number + 1)
    }

    /// Adds a segment with this header, which becomes the newest one.
    pub(crate) fn begin_segment(&mut self, file: D::File, header: &SegmentHeader) {
        self.contents = SegmentContents::new(self.last_on_disk + 1);
        if let Some(sealed) = self.segments.last() {
            sealed.file.allow_close();
        }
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

    /// Returns the sparse index of the newest segment, and its summary if it can have one.
    fn summarise(&self) -> (SparseIndex, Option<SegmentIndex>) {
        let Segment { number, end, ids, .. } = *self.newest();
        let contents = &self.contents;
        let log_id = self.options.log_id;
        let summary =
            SegmentIndex::of(number, log_id, self.hard_state, self.next_frame, end, ids, contents);
        let points = match &summary {
            Some(summary) => summary.points.clone(),
            None => SparseIndex::new(contents, POINTS_MAX),
        };
        // A segment with a summary is not read when the log is opened. Entries that are known to be
        // corrupt would then be forgotten. A staged truncation has already removed its entries from
        // `faulty`, so they may be corrupt, too.
        let is_whole =
            self.faulty.range(contents.first..).next().is_none() && self.staged_truncate.is_none();
        (points, summary.filter(|_| is_whole))
    }

    /// Replaces the entry locations of the newest segment by a sparse index, because the segment is
    /// sealed. Returns the bytes of its summary.
    pub(crate) fn close_newest(&mut self) -> Vec<u8> {
        let (points, summary) = self.summarise();
        self.contents = SegmentContents::new(self.last_on_disk + 1);
        let newest = self.segments.last_mut().expect("a log has a segment");
        newest.points = points;
        newest.has_summary = summary.is_some();
        summary_block(summary.as_ref())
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
}

/// Returns the least size of a segment whose first frame and its descriptors take `need` bytes.
pub(super) const fn segment_for(need: u64) -> u64 {
    SEGMENT_HEADER_BYTES + need + 2 * VOTES_RESERVE
}

/// Returns the bytes of a summary, or zeros for a segment without one.
fn summary_block(summary: Option<&SegmentIndex>) -> Vec<u8> {
    let mut bytes = summary.map_or_else(Vec::new, SegmentIndex::encode);
    bytes.resize(SUMMARY_BYTES_MAX, 0);
    bytes
}
