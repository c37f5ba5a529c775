//! The aborted transactions among the next records of a read.
//!
//! A batch does not say how its transaction ended. But each abort has a marker later in the stream, and the
//! index lists the markers apart from the records. So a read of committed records goes through the markers first:
//!
//! ```text
//!  seq      1    2    3     4    5     6
//!           A    B    ✗B    A    ✗A    C       ✗B says "2 is aborted; all before 1 have ended"
//!                                              ✗A says "1 is aborted; all before 6 have ended"
//! ```
//! It needs them until one proves that all transactions have ended that began up to its position. After a
//! stream's last marker it needs none.

use std::collections::BTreeMap;

use crate::format::{Batch, Marker};

/// A search for markers covers at least so many numbers, and then as many as the read has seen.
const SEARCH_MIN: u64 = 256;
/// The most aborts that are kept ahead of the read. One long transaction can have millions within it.
const AHEAD_MAX: usize = 4096;

#[derive(Debug)]
pub(super) struct Aborts {
    /// The number of each marker, by the first number of its transaction.
    markers: BTreeMap<u64, u64>,
    /// The numbers whose markers were seen or are not needed. The start is 0 before the first search.
    seen: std::ops::Range<u64>,
    /// The outcome of each batch before this number is known.
    known_seq: u64,
    /// The aborts from this number on may have been dropped.
    dropped_seq: u64,
    /// Whether the read needs markers before it can go on.
    pub(super) is_searching: bool,
}

impl Aborts {
    pub(super) const fn new() -> Self {
        let markers = BTreeMap::new();
        Self { markers, seen: 0..0, known_seq: 0, dropped_seq: u64::MAX, is_searching: false }
    }

    /// Prepares for the record `seq`. The stream has no aborted records before `clean_seq`, its markers end
    /// before `aborted_seq`, and its stable end is `stable_seq`.
    pub(super) fn follow(&mut self, seq: u64, [clean_seq, aborted_seq, stable_seq]: [u64; 3]) {
        if seq >= self.dropped_seq {
            *self = Self::new();
        }
        let from = seq.max(clean_seq);
        self.seen =
            if self.seen.start == 0 { from } else { self.seen.start }..self.seen.end.max(from);
        let known_seq = if self.seen.end >= aborted_seq { stable_seq } else { clean_seq };
        self.known_seq = self.known_seq.max(known_seq);
        self.is_searching = seq >= self.known_seq && seq < stable_seq;
        if self.is_searching {
            self.markers.retain(|_, marker_seq| *marker_seq > seq);
        }
    }

    /// Returns the number before which the read may take batches.
    pub(super) fn known_seq(&self) -> u64 {
        self.known_seq.min(self.dropped_seq)
    }

    /// Returns the number from which the next marker is needed, and how many numbers to search.
    pub(super) fn wanted(&self) -> (u64, u64) {
        (self.seen.end, SEARCH_MIN.max(self.seen.end - self.seen.start))
    }

    /// Takes a batch of the read's stream if it is the next marker. The read is at the record `seq`.
    pub(super) fn take(&mut self, batch: &Batch<'_>, seq: u64) {
        let is_next =
            |it: &Marker| (it.after_previous..=batch.span.first_seq).contains(&self.seen.end);
        let Some(Marker { part, .. }) = batch.marker().filter(is_next) else { return };
        self.markers.insert(part.first_seq, batch.span.first_seq);
        (self.seen.end, self.known_seq) =
            (batch.span.next_seq(), self.known_seq.max(part.stable_seq));
        if self.markers.len() > AHEAD_MAX
            && let Some(last) = self.markers.last_entry().filter(|last| *last.key() > seq)
        {
            self.dropped_seq = self.dropped_seq.min(last.remove_entry().0);
        }
    }

    /// Returns whether a batch before [`Self::known_seq`] has no records for the read.
    pub(super) fn hides(&self, batch: &Batch<'_>) -> bool {
        batch.transaction().is_some_and(|part| {
            self.markers.contains_key(&part.first_seq) || batch.marker().is_some()
        })
    }
}
