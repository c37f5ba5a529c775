//! The scrubber, which finds corrupt entries before they are needed. Any thread loads a part of the
//! log from the disk into the page cache. The log then verifies that part without waiting.
//!
//! Each header of a frame or an entry has a second copy in its segment: its *descriptor*. In a full
//! (*sealed*) segment, these are checked and repaired, too. That goes from one *point* to the next:
//! the points are the few entries of such a segment whose locations are in memory.

use std::ops::Range;
use std::sync::Arc;

use super::{Segment, SparseSpan, Wal, WalError, to_usize};
use crate::disk::{Disk, DiskFile};
use crate::entry_range::{EntryRange, STRETCH_BYTES_MAX, fill, read_full};
use crate::format::{FRAME_HEADER_BYTES, FrameDescriptor, FrameHeader};
use crate::recover;
use crate::segment_index::ScannedDescriptors;

/// A part of the log that is to be scrubbed.
#[derive(Debug)]
pub struct PendingScrub<F> {
    file: Arc<F>,
    /// The bytes of the frames, and those of their descriptors.
    ranges: [Range<u64>; 2],
    part: LoadedScrub,
}

/// A part of the log whose bytes in the page cache are those of the disk.
#[derive(Clone, Copy, Debug)]
pub struct LoadedScrub {
    /// The indexes of its first and its last entry.
    first: u64,
    last: u64,
    /// The size of the part, in bytes.
    pub bytes: u64,
}

impl<F: DiskFile> PendingScrub<F> {
    /// Brings the part into the page cache as the disk has it.
    pub fn load(self) -> LoadedScrub {
        for range in self.ranges.into_iter().filter(|range| !range.is_empty()) {
            self.file.validate_cache(range.clone());
            let mut buffer = vec![0; to_usize((range.end - range.start).min(STRETCH_BYTES_MAX))];
            for at in range.step_by(buffer.len()) {
                // The verification meets the same error, and knows what it means.
                let _ = read_full(&*self.file, &mut buffer, at);
            }
        }
        self.part
    }
}

impl<D: Disk> Wal<D> {
    /// Scrubs about `bytes_max` bytes of entries from `first` on, on the calling thread. Returns what
    /// [`Self::end_scrub`] does.
    ///
    /// # Errors
    /// Fails as [`Self::end_scrub`] does.
    pub fn scrub(&mut self, first: u64, bytes_max: u64) -> Result<(u64, Vec<u64>), WalError> {
        let mut next = first;
        let mut left = bytes_max;
        let mut damaged = Vec::new();
        while let Some(pending) = self.begin_scrub(next, left) {
            let part = pending.load();
            let (then, found) = self.end_scrub(part)?;
            damaged.extend(found);
            next = then;
            left = left.saturating_sub(part.bytes);
            // The index 1 says that the scrubber has reached the end, and begins again.
            if next == 1 || left == 0 {
                return Ok((next, damaged));
            }
        }
        Ok((1, damaged))
    }

    /// Returns the last index whose bytes are on the disk.
    fn last_written(&self) -> u64 {
        self.kept().min(self.unwritten_from.map_or(u64::MAX, |first| first - 1))
    }

    /// Reads an entry from the disk, and returns whether that has worked.
    pub fn is_intact_on_disk(&self, index: u64) -> bool {
        (self.first_index()..=self.last_written()).contains(&index)
            && self.find_on_disk(index, index, 0).and_then(EntryRange::read).is_ok()
    }

    /// Returns the next part to scrub: about `bytes_max` bytes of one segment, from the entry `first`
    /// on. Trimmed entries are skipped. Returns `None` after the last entry.
    pub fn begin_scrub(&self, first: u64, bytes_max: u64) -> Option<PendingScrub<D::File>> {
        let first = first.max(self.first_index());
        if first > self.last_written() {
            return None;
        }
        let position = self.position_of(first);
        let mut pending = if position + 1 < self.segments.len() {
            self.plan_sealed_scrub(position, first, bytes_max)
        } else {
            self.plan_newest_scrub(position, first, bytes_max)
        };
        pending.part.last = pending.part.last.min(self.last_written());
        Some(pending)
    }

    /// Plans a part from one point of a sealed segment to a later one, with its descriptors.
    fn plan_sealed_scrub(
        &self,
        position: usize,
        first: u64,
        bytes_max: u64,
    ) -> PendingScrub<D::File> {
        let segment = &self.segments[position];
        let points = &segment.points;
        let from = points.before(first);
        let size = |to| {
            let frames = segment.span(from, to).frames;
            frames.end - frames.start
        };
        let to = (from + 1..points.at.len())
            .find(|to| size(*to) >= bytes_max)
            .unwrap_or(points.at.len());
        let SparseSpan { frames, ids } = segment.span(from, to);
        let last = points.index_of(to).min(self.segments[position + 1].first) - 1;
        let part = LoadedScrub { first, last, bytes: size(to) };
        PendingScrub { file: Arc::clone(&segment.file), ranges: [frames, ids], part }
    }

    /// Plans a part of the newest segment. Its locations are in memory, so no descriptor is read.
    fn plan_newest_scrub(
        &self,
        position: usize,
        first: u64,
        bytes_max: u64,
    ) -> PendingScrub<D::File> {
        let places = &self.contents.places[to_usize(first - self.contents.first)..];
        let mut count = 0;
        let mut bytes = 0;
        while count < places.len() && (count == 0 || bytes < bytes_max) {
            bytes += u64::from(places[count].bytes);
            count += 1;
        }
        let frames = u64::from(places[0].offset)..places[count - 1].end();
        let part = LoadedScrub { first, last: first + count as u64 - 1, bytes };
        let file = Arc::clone(&self.segments[position].file);
        PendingScrub { file, ranges: [frames, 0..0], part }
    }

    /// Verifies a part of the log. Returns the index at which to continue, which is 1 after the last
    /// entry, and the corrupt entries that were not known: report them with [`Self::note_faulty`].
    ///
    /// # Errors
    /// Fails if the disk fails. Returns [`WalError::Corrupt`] if both copies of some data are
    /// corrupt.
    pub fn end_scrub(&mut self, part: LoadedScrub) -> Result<(u64, Vec<u64>), WalError> {
        let mut damaged = Vec::new();
        // The log may have been trimmed or truncated while the part was loaded.
        let mut index = part.first.max(self.first_index());
        let last = part.last.min(self.last_written());
        while index <= last {
            let end = self.scrub_descriptors(index)?.min(last);
            if self.faulty.contains_key(&index) {
                index += 1;
                continue;
            }
            match self.find_on_disk(index, end, STRETCH_BYTES_MAX).and_then(EntryRange::read) {
                Ok(entries) => index += entries.len() as u64,
                Err(WalError::Faulty { index: bad, .. }) => {
                    damaged.push(bad);
                    index = bad + 1;
                }
                Err(error) => return Err(error),
            }
        }
        Ok((if index > self.last_written() { 1 } else { index }, damaged))
    }

    /// In a sealed segment, checks the frame headers and the descriptors from the entry `index` to
    /// the next point, and repairs them if some are corrupt. Returns the last index that may be read
    /// after this.
    fn scrub_descriptors(&mut self, index: u64) -> Result<u64, WalError> {
        let position = self.position_of(index);
        let segment = &self.segments[position];
        if position + 1 == self.segments.len() {
            return Ok(u64::MAX);
        }
        let points = &segment.points;
        let from = points.before(index);
        let to = from + 1;
        let end = points.index_of(to) - 1;
        // The check is made once for all entries up to the next point, at the first of them.
        if index != points.index_of(from) {
            return Ok(end);
        }
        let is_whole = match self.walk(position, from, to)? {
            Some(ScannedDescriptors { frames, .. }) => self.has_headers(segment, &frames)?,
            None => false,
        };
        if !is_whole {
            let result = recover::repair_sealed(segment, self.options.log_id);
            self.poisoned |= matches!(&result, Err(WalError::Io { .. }));
            result?;
            self.blocks.get_mut().forget_scan();
        }
        Ok(end)
    }

    /// Returns whether the headers of these frames are intact and match their descriptors.
    fn has_headers(
        &self,
        segment: &Segment<D::File>,
        frames: &[FrameDescriptor],
    ) -> Result<bool, WalError> {
        let (Some(first), Some(last)) = (frames.first(), frames.last()) else {
            return Ok(true);
        };
        let length = (last.offset - first.offset) as usize + FRAME_HEADER_BYTES;
        let mut buffer = vec![0; length];
        match fill(&*segment.file, &segment.name, &mut buffer, u64::from(first.offset), 0) {
            Ok(()) => {}
            Err(WalError::Faulty { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(frames.iter().all(|id| {
            let header = FrameHeader::decode(&buffer[(id.offset - first.offset) as usize..]);
            header.is_some_and(|found| {
                found == id.header(segment.number, self.options.log_id, found.entry_count)
            })
        }))
    }
}
