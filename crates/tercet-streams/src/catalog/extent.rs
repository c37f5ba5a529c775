//! The numbers of one stream. Appends move its end, and trims move its *cut*:
//!
//! ```text
//!  records   1  2  3 │ 4  5  6  7 │ 8  9 │         three batches
//!            ├── dead ────┤▲              ▲
//!                  cut.first_seq = 6      next_seq = 10
//!  bytes     ├ dead_bytes ┤
//!            ├───────── total_bytes ─────┤
//! ```
//! Sizes are sums from the stream's first batch on. So a trim needs only the batch at which it cuts, and none
//! of those that it removes.

use std::ops::Range;

use bytes::BufMut as _;

use crate::Retention;
use crate::format::get_number;

/// The beginning of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cut {
    /// The first record that is kept.
    pub(crate) first_seq: u64,
    /// The size of the batches before the one with that record.
    pub(crate) dead_bytes: u64,
    /// A log time that is not after that of the record.
    pub(crate) oldest_ms: u64,
}

impl Cut {
    /// Returns whether this cut removes more than another, or knows better how old the rest is.
    pub(crate) fn is_after(self, other: Self) -> bool {
        (self.first_seq, self.oldest_ms) > (other.first_seq, other.oldest_ms)
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        [self.first_seq, self.dead_bytes, self.oldest_ms].iter().for_each(|n| out.put_u64_le(*n));
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let first_seq = get_number(rest).filter(|seq| *seq > 0)?;
        Some(Self { first_seq, dead_bytes: get_number(rest)?, oldest_ms: get_number(rest)? })
    }
}

/// The numbers of a stream. It holds the records `cut.first_seq..next_seq`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    pub(crate) cut: Cut,
    pub(crate) next_seq: u64,
    /// The size of all batches that the stream has ever had.
    pub(crate) total_bytes: u64,
    /// The latest time of any record that it has had.
    pub(crate) greatest_ms: u64,
    pub(crate) retention: Retention,
}

impl Extent {
    pub(super) const fn empty(retention: Retention) -> Self {
        let cut = Cut { first_seq: 1, dead_bytes: 0, oldest_ms: 0 };
        Self { cut, next_seq: 1, total_bytes: 0, greatest_ms: 0, retention }
    }

    /// Returns whether the numbers agree with each other.
    pub(super) const fn is_sound(&self) -> bool {
        let Cut { first_seq, dead_bytes, .. } = self.cut;
        0 < first_seq && first_seq <= self.next_seq && dead_bytes <= self.total_bytes
    }

    /// Returns the records that the stream holds.
    pub(crate) const fn seqs(&self) -> Range<u64> {
        self.cut.first_seq..self.next_seq
    }

    pub(crate) const fn live_bytes(&self) -> u64 {
        self.total_bytes - self.cut.dead_bytes
    }

    /// Returns the cut that removes all records.
    pub(crate) const fn end(&self) -> Cut {
        Cut {
            first_seq: self.next_seq,
            dead_bytes: self.total_bytes,
            oldest_ms: self.cut.oldest_ms,
        }
    }
}
