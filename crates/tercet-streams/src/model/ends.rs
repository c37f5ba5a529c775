//! The three ends of a stream, as one node has applied it:
//!
//! ```text
//!  seq      1  2 │ 3  4  5 │ 6  7  8 │ 9
//!        trimmed │ decided │ unstable│
//!                  ▲         ▲         ▲
//!         1  ≤  first   ≤  stable  ≤  next
//!  Kafka:   log start    last stable   high watermark      (each minus 1)
//! ```
//! Record 6 is the first of the oldest open transaction. Without one, `stable` equals `next`. No end ever falls.

use std::ops::Range;

use super::Isolation;

/// Where a stream begins, where its readers of committed records stop, and where it goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ends {
    first_seq: u64,
    stable_seq: u64,
    next_seq: u64,
}

impl Ends {
    /// Returns the ends of a stream that holds these numbers, and perhaps an open transaction from `open_seq` on.
    ///
    /// # Panics
    /// Panics if the ends are out of order.
    pub fn new(seqs: Range<u64>, open_seq: Option<u64>) -> Self {
        let ends = Self {
            first_seq: seqs.start,
            stable_seq: open_seq.unwrap_or(seqs.end),
            next_seq: seqs.end,
        };
        assert!(
            [1, ends.first_seq, ends.stable_seq, ends.next_seq].is_sorted(),
            "{ends:?} are in order"
        );
        ends
    }

    /// Returns the first number that is kept. Compaction may have removed its record.
    pub const fn first_seq(self) -> u64 {
        self.first_seq
    }

    /// Returns the number before which no record belongs to an open transaction.
    pub const fn stable_seq(self) -> u64 {
        self.stable_seq
    }

    /// Returns the number that the next record gets.
    pub const fn next_seq(self) -> u64 {
        self.next_seq
    }

    /// Returns the numbers that a reader may see.
    pub const fn visible(self, isolation: Isolation) -> Range<u64> {
        match isolation {
            Isolation::Committed => self.first_seq..self.stable_seq,
            Isolation::Uncommitted => self.first_seq..self.next_seq,
        }
    }

    /// Returns the later of two views of one stream.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        let seqs = self.first_seq.max(other.first_seq)..self.next_seq.max(other.next_seq);
        Self::new(seqs, Some(self.stable_seq.max(other.stable_seq)))
    }
}
