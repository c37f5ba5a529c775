//! Decides whether entries fit in a log. A leader asks the same of its followers' logs.
//!
//! Entries fit if the newest segment file has room for them, or if the disk has room for a new one.
//! Records may not use the last of either. The end of a segment (`VOTES_RESERVE`) stays for votes
//! and for entries without records, and a quarter of the disk's *reserve* stays for a trim.

use super::write::{VOTES_RESERVE, segment_for, space};
use super::{Segment, Wal};
use crate::disk::Disk;

/// The free space of a log, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct FreeSpace {
    /// The free space of the disk; `u64::MAX` if it is unknown.
    pub disk: u64,
    /// The [reserve](super::WalOptions::reserve_bytes) of the disk.
    pub reserve: u64,
    /// The unused part of the newest segment.
    pub newest: u64,
    /// The size of the next segment, if its file is made already.
    pub prepared: u64,
}

impl FreeSpace {
    /// Returns the free space of the disk beyond its reserve.
    pub const fn spare(&self) -> u64 {
        self.disk.saturating_sub(self.reserve)
    }

    /// Returns the free space of the disk and of the segments together.
    pub const fn total(&self) -> u64 {
        self.disk.saturating_add(self.newest).saturating_add(self.prepared)
    }
}

impl<D: Disk> Wal<D> {
    /// Returns the free space. That of the disk is as of the last [`Self::room`].
    pub fn free_space(&self) -> FreeSpace {
        FreeSpace {
            disk: self.free_bytes,
            reserve: self.options.reserve_bytes,
            newest: self.segments.last().map_or(0, Segment::room),
            prepared: if self.is_next_prepared { self.options.segment_bytes } else { 0 },
        }
    }

    /// Returns the free space of the disk beyond its reserve.
    pub const fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.options.reserve_bytes)
    }

    /// Returns how many bytes of the newest segment are still unused, with the next one if that is prepared.
    pub fn unused_bytes(&self) -> u64 {
        let free = self.free_space();
        free.newest + free.prepared
    }

    /// Returns the length of the largest segment before the newest. One with a large entry exceeds the configured size.
    pub fn largest_segment_bytes(&self) -> u64 {
        self.segments.iter().rev().skip(1).map(|segment| segment.bytes).max().unwrap_or(0)
    }

    /// Returns whether `count` more entries of together `bytes` can be written although the disk is
    /// [full](super::DiskRoom::Full). Records leave a quarter of the disk's reserve for the trim that
    /// frees it.
    pub fn has_space_for(&self, count: usize, bytes: usize, has_records: bool) -> bool {
        let need = space(self.staged_count + count, self.staged_bytes + bytes);
        // Entries without records must leave space, too. The node may have to replace its log by
        // the leader's head (what is known of trimmed entries), which may be larger than its own.
        let head = self.head.as_ref().map_or(0, |head| head.content.len() as u64);
        let for_new_head = if has_records {
            0
        } else {
            segment_for(VOTES_RESERVE + 2 * head).min(self.options.reserve_bytes / 4)
        };
        has_space(self.free_space(), need, self.smallest_segment(need) + for_new_head, has_records)
    }

    /// Returns whether another node can store an entry with so many `bytes` of records, after the `backlog` of bytes
    /// that it lacks.
    pub fn has_space_on(&self, free: FreeSpace, backlog: u64, bytes: usize) -> bool {
        let need = space(1, bytes);
        // The backlog may arrive in pieces that each leave half of a segment unused.
        let for_backlog = if backlog > 0 { self.smallest_segment(0) + 2 * backlog } else { 0 };
        has_space(free, need + 2 * backlog, self.smallest_segment(need) + for_backlog, true)
    }
}

/// Returns whether the newest segment has `in_segment` bytes for entries, or else the disk has `on_disk`.
const fn has_space(free: FreeSpace, in_segment: u64, on_disk: u64, has_records: bool) -> bool {
    let for_votes = if has_records { VOTES_RESERVE } else { VOTES_RESERVE / 4 };
    let for_trim = if has_records { free.reserve / 4 } else { 0 };
    free.newest >= in_segment + for_votes || free.disk.saturating_sub(for_trim) >= on_disk
}
