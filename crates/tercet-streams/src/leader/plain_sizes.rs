//! Corrects the size of the plain records while a leader copies them. Those are the values that
//! `default` got before the log had a catalog.
//!
//! The catalog counts each with the average size. Take 999 records of 10 bytes and one of 1 MB:
//! each counts for 1 kB. If a trim leaves only the large one, 99.9 % of its bytes look dead, and a
//! leader would copy it again and again. So the cleaner measures what it copies.

use crate::DEFAULT_ID;
use crate::catalog::Catalog;
use crate::format::{OVERHEAD_BYTES, Span};

/// By how much consecutive plain records are larger than the catalog counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeExcess {
    first_seq: u64,
    next_seq: u64,
    /// Their measured size, in bytes.
    size: u64,
    /// Their size according to the catalog.
    counted: u64,
}

impl SizeExcess {
    const fn empty(seq: u64) -> Self {
        Self { first_seq: seq, next_seq: seq, size: 0, counted: 0 }
    }

    /// Returns the excess of the records from `seq` on, as if all had an equal share of it.
    pub(crate) fn bytes_from(self, seq: u64) -> u64 {
        let left = self.next_seq.saturating_sub(seq.max(self.first_seq));
        let each =
            self.size.saturating_sub(self.counted).checked_div(self.next_seq - self.first_seq);
        each.unwrap_or(0) * left
    }
}

/// The measurements of a leader.
#[derive(Debug)]
pub(crate) struct PlainSizes {
    /// The consecutive batches that are being copied.
    current: SizeExcess,
    /// The consecutive batches whose live records have the largest excess so far.
    largest: SizeExcess,
}

impl PlainSizes {
    pub(crate) const NONE: Self =
        Self { current: SizeExcess::empty(0), largest: SizeExcess::empty(0) };

    /// Records the copy of a batch that has this many bytes.
    pub(crate) fn note(&mut self, catalog: &Catalog, span: &Span, bytes: usize) {
        // Only plain records come before a copy of plain records, so its sizes give it away.
        let is_plain = span.bytes_before == span.first_seq.saturating_mul(catalog.plain_bytes);
        if span.stream != DEFAULT_ID || !is_plain {
            return;
        }
        let Some(default) = catalog.get(DEFAULT_ID) else { return };
        if span.first_seq != self.current.next_seq {
            self.current = SizeExcess::empty(span.first_seq);
        }
        self.current.next_seq = span.next_seq();
        self.current.size += bytes as u64 + OVERHEAD_BYTES;
        self.current.counted += u64::from(span.count).saturating_mul(catalog.plain_bytes);
        let first_seq = default.extent.cut.first_seq;
        if self.current.bytes_from(first_seq) >= self.largest.bytes_from(first_seq) {
            self.largest = self.current;
        }
    }

    pub(crate) const fn excess(&self) -> SizeExcess {
        self.largest
    }
}
