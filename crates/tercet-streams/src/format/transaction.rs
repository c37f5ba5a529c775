//! The fields by which a batch belongs to a transaction, and the marker of an abort.
//!
//! An abort appends a *marker* to the streams that the transaction has written to. By it, a reader
//! knows which records to skip. The index lists the markers of a stream once more, as if they were
//! a stream of their own, so that the next one is found without reading the records.
//!
//! A *span* is the range of sequence numbers that a batch or a marker covers in its stream.

use bytes::BufMut as _;

use super::{Span, get_number};

/// The bit in the id under which the index lists the markers of a stream. No stream has it.
const OF_MARKERS: u64 = 1 << 63;

/// The transaction of a batch or a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TransactionPart {
    /// The transaction's first number in this stream. No other one has that.
    pub(crate) first_seq: u64,
    /// All transactions that begin before this number have ended with this batch, or earlier.
    pub(crate) stable_seq: u64,
}

/// The end of an aborted transaction in one stream. It takes a number, and is no record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Marker {
    pub(crate) part: TransactionPart,
    /// The number after the stream's previous marker, or 1. It proves to a reader that it has missed none.
    pub(crate) after_previous: u64,
}

impl TransactionPart {
    pub(super) const BYTES: usize = 16;

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.first_seq);
        out.put_u64_le(self.stable_seq);
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self { first_seq: get_number(rest)?, stable_seq: get_number(rest)? })
    }

    /// Returns whether a batch with this span can have these fields.
    pub(super) fn fits(self, span: &Span) -> bool {
        span.stream != crate::DEFAULT_ID
            && (1..=span.first_seq).contains(&self.first_seq)
            && (1..=span.next_seq()).contains(&self.stable_seq)
    }
}

impl Marker {
    /// Returns the id under which the index lists the markers of a stream.
    pub(crate) const fn id_of(stream: u64) -> u64 {
        stream | OF_MARKERS
    }

    /// Returns the span of the second row in the index for a marker with the span `own`. It covers
    /// the numbers since the previous marker, as far as a span can: after a marker at 4, one at 9
    /// covers 5 to 9. So a search for any number finds the next marker.
    pub(crate) fn row_for(self, own: Span) -> Span {
        let count = own.next_seq().saturating_sub(self.after_previous);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let first_seq = own.next_seq() - u64::from(count);
        Span { stream: Self::id_of(own.stream), first_seq, count, ..own }
    }
}
