//! The *trim*: the removal of the oldest entries of the log.
//!
//! A trim first stores a *head*: a small file with the index of the last removed entry, and what
//! must still be known of the removed ones. The next write then deletes the segment files that hold
//! no later entry. If a crash comes between the two, the next opening deletes them.
//!
//! The `last_before` of a segment is the last index of the log when that segment was begun. So it
//! tells where the segment before it ends.

use std::cell::RefCell;

use super::pending::WriteJob;
use super::{Segment, SegmentEnd, Wal, WalError, to_usize};
use crate::disk::Disk;
use crate::format::SegmentHeader;
use crate::head::Head;

impl<D: Disk> Wal<D> {
    /// Returns the ends of all segments but the newest, the oldest first. Each is an entry of the log, so a
    /// segment that is empty or wholly trimmed counts as a part of the next one.
    pub fn segment_ends(&self) -> Vec<SegmentEnd> {
        let mut ends = Vec::new();
        let mut index = 0;
        let mut bytes_after = self.bytes();
        for [segment, next] in self.segments.array_windows() {
            // A log that was truncated since may have ended earlier when a later segment was full.
            index = next.last_before.max(index);
            bytes_after -= segment.bytes;
            if index >= self.first_index() {
                ends.push(SegmentEnd { index, bytes_after });
            }
        }
        ends
    }

    /// Returns the number of segments.
    pub const fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns about how many bytes follow an entry. It reads nothing.
    pub fn bytes_after(&self, index: u64) -> u64 {
        let next = (index + 1).max(self.segments[0].first);
        if next > self.last_on_disk {
            return if index < self.last_index() { self.staged_bytes as u64 } else { 0 };
        }
        let segments = &self.segments[self.position_of(next)..];
        let points = &segments[0].points;
        // Of an older segment only some locations are in memory. The one before is near enough.
        let offset = match segments {
            [_newest] => self.contents.places[to_usize(next - self.contents.first)].offset,
            _ => points.at[points.before(next)].offset,
        };
        let written: u64 = segments.iter().map(|segment| segment.end).sum();
        written - u64::from(offset) + self.staged_bytes as u64
    }

    /// Prepares the deletion of all files with entries up to this one. Returns their length, and the entry up to
    /// which a trim deletes them. That is `None` until the next write has ended the last of them.
    pub fn prepare_deletion(&mut self, index: u64) -> (u64, Option<u64>) {
        // The last attempt to make a segment may have found no space. The disk may have some by
        // now.
        self.is_last_segment &= self.spare_bytes() == 0;
        // The segment with this entry takes no further write, so that it can be deleted.
        self.seal_after = index;
        let last = self.segments.iter().rposition(|segment| segment.last_before < index);
        let count = last.map_or(0, |last| last + 1);
        let bytes = self.segments[..count].iter().map(|segment| segment.bytes).sum();
        // Only the header of the next segment tells where the last of these files ends.
        let with_next = self.segments.get(..=count).unwrap_or_default();
        let end = with_next.iter().map(|segment| segment.last_before).max();
        (bytes, end)
    }

    /// Does the work of [`Self::request_trim`] and [`Self::commit`].
    ///
    /// # Errors
    /// After [`WalError::Full`] the log is not trimmed. Any other error poisons the log.
    pub fn trim(&mut self, disk: &mut D, head: Head) -> Result<(), WalError> {
        self.request_trim(head);
        self.commit(disk)
    }

    /// Replaces the caller's own data in the head durably. The log must have been trimmed.
    ///
    /// # Errors
    /// Returns an error if the head cannot be read or stored.
    pub fn replace_head(&mut self, disk: &mut D, content: bytes::Bytes) -> Result<(), WalError> {
        let missing = || WalError::Missing { what: "the head of the log is missing".to_owned() };
        let (head, first) = Head::load(disk)?.ok_or_else(missing)?;
        let head = self.head.insert(Head { content, ..head });
        head.store(disk, &first).map_err(super::io_error("store the head of", super::FOLDER))
    }

    /// Lets the next writes remove the entries up to `head.index` from the log, and delete the segments
    /// that hold no others. These entries must be durable.
    ///
    /// # Panics
    /// Panics if the last entry to remove is not in the log, or if another trim is requested.
    pub fn request_trim(&mut self, head: Head) {
        assert!(self.requested_trim.is_none(), "one trim at a time");
        let Head { index, .. } = head;
        assert!((self.first_index()..=self.kept()).contains(&index), "what is trimmed exists");
        self.requested_trim = Some(head);
    }

    /// Plans the write of the requested head, unless a later one has replaced the log since.
    pub(super) fn plan_trim(&mut self) -> Option<WriteJob<D::File>> {
        let first_index = self.first_index();
        self.requested_trim.take_if(|head| head.index < first_index);
        let head = self.requested_trim.clone()?;
        // A segment can go if the next one was begun at or before the last trimmed entry.
        let follows_trimmed = |next: &&Segment<D::File>| next.last_before <= head.index;
        let first =
            &self.segments[self.segments.iter().skip(1).take_while(follows_trimmed).count()];
        let header = SegmentHeader {
            log_id: self.options.log_id,
            number: first.number,
            bytes: first.bytes,
            first_frame: first.first_frame,
            last_index: first.last_before,
            hard_state: first.hard_state,
        };
        Some(WriteJob::Head(head, header))
    }

    /// Records that a head is stored. The log begins in the segment with the number `first`.
    pub(super) fn end_trim(&mut self, head: Head, first: u32) {
        self.faulty = self.faulty.split_off(&(head.index + 1));
        self.head = Some(head);
        self.delete_segments(self.segments.partition_point(|segment| segment.number < first));
    }

    /// Takes the first `count` segments out of the log. The next write deletes their files.
    pub(super) fn delete_segments(&mut self, count: usize) {
        // The cache has positions of segments, which change now.
        self.blocks = RefCell::default();
        self.deleted
            .extend(self.segments.drain(..count).map(|segment| (segment.name, segment.file)));
    }
}
