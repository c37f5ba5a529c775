//! The one iterator over the records of a batch, in either encoding. Every reader uses it.
//!
//! A batch has its records as Tercet's own *list*, in which their sequence numbers are consecutive,
//! or in Kafka's encoding, in which each states its offset and some may be missing.

use std::ops::Range;

use bytes::Bytes;

use super::{kafka, list};
use crate::{Header, StreamRecord};

/// A record whose parts are borrowed.
#[derive(Clone, Debug)]
pub(crate) struct RecordRef<'a> {
    pub(crate) seq: u64,
    pub(crate) time_ms: u64,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: HeaderBytes<'a>,
}

impl<'a> RecordRef<'a> {
    pub(crate) const fn plain(seq: u64, time_ms: u64, value: &'a [u8]) -> Self {
        Self { seq, time_ms, value: Some(value), key: None, headers: HeaderBytes::List(&[]) }
    }

    /// Returns the record with slices of `owner`, which holds its bytes.
    #[inline]
    pub(crate) fn into_record(self, owner: &Bytes) -> StreamRecord {
        let Self { seq, time_ms, value, key, headers } = self;
        let slice = |bytes: Option<&[u8]>| bytes.map(|bytes| owner.slice_ref(bytes));
        // Most records have no headers, and a read makes millions of them.
        let headers = if headers.is_empty() { Vec::new() } else { headers.to_vec(owner) };
        StreamRecord { seq, time_ms, value: slice(value), key: slice(key), headers }
    }
}

/// The encoded headers of a record. It yields their names and values.
#[derive(Clone, Debug)]
pub(crate) enum HeaderBytes<'a> {
    List(&'a [u8]),
    Kafka(&'a [u8]),
}

impl HeaderBytes<'_> {
    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self::List([]) | Self::Kafka([]))
    }

    pub(crate) const fn bytes(&self) -> usize {
        let (Self::List(bytes) | Self::Kafka(bytes)) = self;
        bytes.len()
    }

    /// Returns headers whose values are slices of `owner`.
    pub(super) fn to_vec(&self, owner: &Bytes) -> Vec<Header> {
        let header = |(name, value): (&str, Option<&[u8]>)| Header {
            name: name.to_owned(),
            value: value.map(|value| owner.slice_ref(value)),
        };
        self.clone().map(header).collect()
    }

    /// Returns whether all bytes belong to headers.
    pub(super) fn is_valid(&self) -> bool {
        let mut rest = self.clone();
        while !rest.is_empty() {
            if rest.next().is_none() {
                return false;
            }
        }
        true
    }
}

impl<'a> Iterator for HeaderBytes<'a> {
    type Item = (&'a str, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::List(rest) => list::get_header(rest),
            Self::Kafka(rest) => kafka::get_header(rest),
        }
    }
}

/// How the records of a batch are encoded, and what they need from it.
#[derive(Clone, Copy, Debug)]
pub(super) enum RecordEncoding {
    List { time_of_day_ms: u64 },
    Kafka(kafka::BatchHead),
}

/// The records of a batch, in order. It ends early at one that is malformed.
#[derive(Clone, Debug)]
pub(crate) struct BatchRecords<'a> {
    /// The records that are left, without compression, and their number.
    pub(super) rest: &'a [u8],
    pub(super) count: u32,
    /// The numbers that these may have.
    pub(crate) seqs: Range<u64>,
    pub(super) encoding: RecordEncoding,
}

/// [`BatchRecords`] that own their bytes.
#[derive(Debug)]
pub(crate) struct OwnedRecords {
    pub(crate) bytes: Bytes,
    count: u32,
    seqs: Range<u64>,
    encoding: RecordEncoding,
}

impl OwnedRecords {
    pub(crate) fn records(&self) -> BatchRecords<'_> {
        BatchRecords {
            rest: &self.bytes,
            count: self.count,
            seqs: self.seqs.clone(),
            encoding: self.encoding,
        }
    }
}

impl BatchRecords<'_> {
    /// Returns the records that are left, as a slice of `owner`.
    pub(crate) fn into_owned(self, owner: &Bytes) -> OwnedRecords {
        let Self { rest, count, seqs, encoding } = self;
        OwnedRecords { bytes: owner.slice_ref(rest), count, seqs, encoding }
    }

    /// Moves past the records before a number, and returns how many there were.
    pub(crate) fn skip_to(&mut self, seq: u64) -> u64 {
        let count = self.count;
        while self.seqs.start < seq {
            let before = (self.rest, self.count);
            if self.next().is_none_or(|record| record.seq >= seq) {
                // This record is not to be skipped, or there is none. Put it back, and end the
                // loop.
                (self.rest, self.count) = before;
                self.seqs.start = seq;
            }
        }
        (count - self.count).into()
    }

    /// Returns whether all records have come, and all bytes were theirs.
    pub(crate) const fn is_complete(&self) -> bool {
        self.count == 0 && self.rest.is_empty()
    }
}

impl<'a> Iterator for BatchRecords<'a> {
    type Item = RecordRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let left = self.count.checked_sub(1)?;
        let record = match &self.encoding {
            RecordEncoding::List { time_of_day_ms } => {
                list::get_record(&mut self.rest, self.seqs.start, *time_of_day_ms)?
            }
            RecordEncoding::Kafka(head) => {
                let record = kafka::BorrowedRecord::decode(&mut self.rest)?;
                // Kafka's offsets count from 0, and sequence numbers from 1.
                let offset = head.first_offset.wrapping_add(record.offset_delta.into());
                RecordRef {
                    seq: Some(offset.cast_unsigned().wrapping_add(1))
                        .filter(|seq| self.seqs.contains(seq))?,
                    time_ms: head.time_of(&record).cast_unsigned(),
                    value: record.value,
                    key: record.key,
                    headers: HeaderBytes::Kafka(record.headers),
                }
            }
        };
        self.count = left;
        self.seqs.start = record.seq + 1;
        Some(record)
    }
}
