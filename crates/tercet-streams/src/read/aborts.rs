//! The aborted transactions among the next records of a read.
//!
//! A batch does not say how its transaction ended. But each abort has a marker later in the stream,
//! and the index lists the markers apart from the records. So a read of committed records goes
//! through the markers first:
//!
//! ```text
//!  seq      1    2    3     4    5     6
//!           A    B    ✗B    A    ✗A    C       ✗B says "2 is aborted; all before 1 have ended"
//!                                              ✗A says "1 is aborted; all before 6 have ended"
//! ```
//! A and B are batches of two transactions, and ✗ is a marker. A read at 1 *searches*: it takes the
//! markers in order. After ✗B it does not know yet how A ends. ✗A *proves* that no later marker
//! concerns a record before 6, so the read skips 1 to 5. After a stream's last marker, all is
//! proven.
//!
//! The invariant: each aborted batch from the read's position up to [`Aborts::known_seq`] has its
//! transaction in `markers`. The read takes no batch beyond that number.
//!
//! If too many aborts lie ahead, the read drops the furthest, and searches for them again when it
//! gets there. That second search needs no proof: it looks only as far ahead as the longest of the
//! dropped transactions reaches.

use std::collections::BTreeMap;
use std::ops::Range;

use super::reading::NeededRecords;
use crate::format::{EncodedBatch, Marker};

/// A search for markers covers at least so many numbers, and then as many as the read has seen.
const SEARCH_MIN: u64 = 256;
/// About the memory of one pair in `Aborts::markers`.
const MARKER_BYTES: usize = 32;
/// The most aborts that are kept ahead of the read. One long transaction can have millions within
/// it.
const AHEAD_MAX: usize = 4096;

/// What one read knows of aborts. All numbers are sequence numbers of its stream.
#[derive(Debug)]
pub(super) struct Aborts {
    /// The number of each marker, by the first number of its transaction.
    markers: BTreeMap<u64, u64>,
    /// How many of these were open at the read's position. They are never dropped, and the catalog
    /// limits them.
    open_count: usize,
    /// The numbers whose markers this search has seen or does not need. The start is 0 before it
    /// begins.
    seen: Range<u64>,
    /// The number after the last marker that any search has seen.
    furthest_seq: u64,
    /// Some search has seen the marker of each aborted batch before this number.
    proven_seq: u64,
    /// This search may have dropped the aborts from this number on.
    dropped_seq: u64,
    /// The greatest distance from the first number of a dropped transaction to its marker.
    dropped_length: u64,
    /// Whether the read needs markers before it can go on.
    pub(super) is_searching: bool,
}

impl Aborts {
    pub(super) const fn new() -> Self {
        Self {
            markers: BTreeMap::new(),
            open_count: 0,
            seen: 0..0,
            furthest_seq: 0,
            proven_seq: 0,
            dropped_seq: u64::MAX,
            dropped_length: 0,
            is_searching: false,
        }
    }

    /// Decides whether the read must search for markers before it takes the record `seq`.
    ///
    /// The stream has no aborted records before `clean_seq`, and its markers end before
    /// `aborted_seq`. No transaction before `stable_seq` is still open.
    pub(super) fn follow(&mut self, seq: u64, clean_seq: u64, aborted_seq: u64, stable_seq: u64) {
        // The read has reached the aborts that were dropped, so a new search begins.
        if seq >= self.dropped_seq {
            self.seen = 0..0;
            self.dropped_seq = u64::MAX;
        }
        let from = seq.max(clean_seq);
        if self.seen.start == 0 {
            self.seen.start = from;
        }
        self.seen.end = self.seen.end.max(from);
        let has_seen_last_marker = self.seen.end >= aborted_seq;
        let proven_seq = if has_seen_last_marker { stable_seq } else { clean_seq };
        self.proven_seq = self.proven_seq.max(proven_seq);
        self.is_searching = seq >= self.known_seq() && seq < stable_seq;
        if self.is_searching {
            // The transactions that have ended before `seq` hide nothing more.
            self.markers.retain(|_, marker_seq| *marker_seq > seq);
            self.open_count = self.markers.range(..=seq).count();
        }
    }

    /// Returns about how many bytes it takes.
    pub(super) fn memory(&self) -> usize {
        MARKER_BYTES * self.markers.len()
    }

    /// Returns the number before which the read may take batches.
    pub(super) fn known_seq(&self) -> u64 {
        let known_seq = self.proven_seq.min(self.dropped_seq);
        let is_repeated_search = self.seen.end < self.furthest_seq;
        if is_repeated_search {
            // The proof is that of an earlier search. But a dropped transaction that began at least
            // `dropped_length` before `seen.end` has its marker among those that are seen again.
            return known_seq.min(self.seen.end.saturating_sub(self.dropped_length));
        }
        known_seq
    }

    /// Returns the number from which the next marker is needed, and how many numbers to search.
    pub(super) fn wanted(&self) -> NeededRecords {
        NeededRecords { seq: self.seen.end, count: SEARCH_MIN.max(self.seen.end - self.seen.start) }
    }

    /// Takes a batch of the read's stream if it is the next marker. The read is at the record
    /// `seq`.
    pub(super) fn take(&mut self, batch: &EncodedBatch<'_>, seq: u64) {
        // A marker names the number after the one before it, so none can be missed.
        let is_next = |marker: &Marker| {
            (marker.after_previous..=batch.span.first_seq).contains(&self.seen.end)
        };
        let Some(Marker { part, .. }) = batch.marker().filter(is_next) else { return };
        self.add(part.first_seq, batch.span.seqs(), part.stable_seq, seq);
    }

    /// Notes the abort of the transaction that began at `first_seq`. Its marker has these numbers,
    /// and says that all transactions before `stable_seq` have ended. If too many aborts are ahead
    /// of the read, which is at `seq`, the one that begins last is dropped.
    fn add(&mut self, first_seq: u64, marker: Range<u64>, stable_seq: u64, seq: u64) {
        let is_new = self.markers.insert(first_seq, marker.start).is_none();
        self.open_count += usize::from(is_new && first_seq <= seq);
        self.seen.end = marker.end;
        self.furthest_seq = self.furthest_seq.max(marker.end);
        self.proven_seq = self.proven_seq.max(stable_seq);
        if self.markers.len() > self.open_count + AHEAD_MAX
            && let Some(last) = self.markers.last_entry().filter(|last| *last.key() > seq)
        {
            let (first_seq, marker_seq) = last.remove_entry();
            self.dropped_seq = self.dropped_seq.min(first_seq);
            self.dropped_length = self.dropped_length.max(marker_seq.saturating_sub(first_seq));
        }
    }

    /// Returns whether a batch before [`Self::known_seq`] is aborted, or is a marker.
    pub(super) fn hides(&self, batch: &EncodedBatch<'_>) -> bool {
        batch.transaction().is_some_and(|part| {
            self.markers.contains_key(&part.first_seq) || batch.marker().is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Reads a stream of aborted transactions, each from its first number to its marker. Checks
    /// that each abort is known at the first and the last number before its marker, and that no
    /// marker is read often.
    fn read(transactions: impl Iterator<Item = Range<u64>>) {
        let firsts = BTreeMap::from_iter(transactions.map(|seqs| (seqs.end, seqs.start)));
        let begins = BTreeSet::from_iter(firsts.values().copied());
        let mut open = begins.clone();
        let end = firsts.last_key_value().unwrap().0 + 1;
        let markers = BTreeMap::from_iter(firsts.iter().map(|(&at, &first)| {
            open.remove(&first);
            (at, (first, open.first().map_or(end, |seq| *seq).min(at + 1)))
        }));
        let mut aborts = Aborts::new();
        let mut seq = 1;
        let mut taken = 0;
        while seq < end {
            aborts.follow(seq, 0, end, end);
            if aborts.is_searching {
                let NeededRecords { seq: from, count } = aborts.wanted();
                let next = *markers.range(from..).next().unwrap().0;
                for (&at, &(first, stable)) in markers.range(next..next + count) {
                    aborts.add(first, at..at + 1, stable, seq);
                    taken += 1;
                }
                assert!(taken <= 4 * markers.len(), "{taken} markers up to {seq}");
                assert!(aborts.markers.len() <= aborts.open_count + AHEAD_MAX);
                continue;
            }
            for first in begins.get(&seq).into_iter().chain(firsts.get(&(seq + 1))) {
                assert!(aborts.markers.contains_key(first), "{first} is visible at {seq}");
            }
            seq += 1;
        }
    }

    #[test]
    fn transactions_that_are_aborted_together_cost_a_few_searches() {
        read((1..=6000).map(|seq| seq..6000 + seq));
        read((1..=6000).map(|seq| seq..12_001 - seq));
    }

    #[test]
    fn aborts_within_a_long_transaction_cost_a_few_searches() {
        for length_max in [1, 300] {
            let short = (1..50_000).map(|at| 2 * at..2 * (at + at * at % length_max) + 1);
            read(short.chain(std::iter::once(1..101_000)));
        }
    }
}
