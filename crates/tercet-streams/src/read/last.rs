//! Finds the start of a read of the last so many records, where aborts or an import have left
//! holes.
//!
//! Nothing counts the committed records of a tail. So the read counts them itself, in windows that
//! go back from the end and double in size. In the window that has enough, it skips those that are
//! too many:
//!
//! ```text
//!  seq    1  2  3  4  5  6  7  8  9       the last 3, and x is aborted
//!         a  b  c  d  x  x  x  e  x       7..10 has 1, and 1..7 has 4: skip 2 from 1 on
//! ```
//! The *goal* of a read is its search for its start. A compacted stream keeps its records before
//! the *horizon* in a *base*, and the later ones in its *tail*. A base knows how many records it
//! has, so the read counts only in the tail.

use std::ops::Range;

use super::Reading;
use super::aborts::Aborts;
use super::reading::Goal;
use crate::Isolation;
use crate::catalog::Base;
use crate::format::EncodedBatch;

/// A window: the numbers in which a read counts records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CountedRange {
    first_seq: u64,
    next_seq: u64,
    /// The records that are needed from this window and those before it.
    needed: u64,
    /// The records that it has so far.
    counted: u64,
}

impl Reading {
    /// Begins to search for the last `count` records before `end`, in a window of `size` numbers.
    /// The stream holds the numbers `held`. Returns the first number to read.
    pub(super) fn begin_last(&mut self, count: u64, end: u64, size: u64, held: &Range<u64>) -> u64 {
        let tail_seq = self.base.map_or(held.start, |base| base.horizon);
        let first_seq = end.saturating_sub(size).max(tail_seq);
        self.goal = None;
        self.aborts = Aborts::new();
        // Aborts leave holes only before `aborted_seq`, and an import only before `gap_seq`.
        let has_holes = self.isolation == Isolation::Committed && first_seq < self.aborted_seq
            || first_seq < self.gap_seq;
        if has_holes && first_seq < end {
            let window = CountedRange { first_seq, next_seq: end, needed: count, counted: 0 };
            self.goal = Some(Goal::Count(window));
            return first_seq;
        }
        // Each number that is left of the tail is a record. If those are too few, the base has the
        // others: the read bisects it for the record with the right number of records before it.
        match (self.base, count.checked_sub(end.saturating_sub(tail_seq))) {
            (Some(Base { horizon, records, .. }), Some(of_base @ 1..)) => {
                self.goal = Some(Goal::Rank(records.saturating_sub(of_base)));
                self.candidates = held.start..horizon;
                held.start
            }
            _ => end.saturating_sub(count),
        }
    }

    /// Goes on with the search, if the read has reached `seq` and that ends its window. Returns the
    /// next number.
    pub(super) fn follow_window(&mut self, mut seq: u64, held: &Range<u64>) -> u64 {
        // The records after the window are too few by `needed`, and the windows only move back.
        while let Some(Goal::Count(window)) = self.goal
            && seq.max(held.start) >= window.next_seq
        {
            let CountedRange { first_seq, next_seq, needed, counted } = window;
            let Some(extra) = counted.checked_sub(needed) else {
                let size = (next_seq - first_seq).saturating_mul(2).max(needed - counted);
                seq = self.begin_last(needed - counted, first_seq, size, held);
                continue;
            };
            self.goal = (extra > 0).then_some(Goal::Skip(extra));
            self.aborts = Aborts::new();
            return first_seq;
        }
        seq
    }

    /// Counts the records of a committed batch without decoding them, if the read counts. Returns
    /// whether it has.
    pub(super) fn count(&mut self, batch: &EncodedBatch<'_>) -> bool {
        let Some(Goal::Count(window)) = &mut self.goal else { return false };
        let Some(seq) = self.next_seq else { return false };
        if !self.queue.is_empty() {
            return false;
        }
        let imported = batch.imported();
        let seqs = batch.span.seqs();
        let from = imported.map_or(seq, |head| seq.max(head.first_seq()));
        let to = seqs.end.min(window.next_seq);
        window.counted += match imported.filter(|head| !head.is_dense()) {
            None => to.saturating_sub(from),
            Some(head) if from == head.first_seq() && to == seqs.end => batch.new_records().into(),
            // Only its records show how many are in a part of a batch with holes.
            Some(_) => return false,
        };
        self.next_seq = Some(seqs.end);
        true
    }
}

impl CountedRange {
    /// Counts a record that was decoded.
    pub(super) fn count(&mut self, seq: u64) {
        self.counted += u64::from(seq < self.next_seq);
    }
}
