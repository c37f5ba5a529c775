//! A batch: the records of one request for one stream, or some that have survived a compaction.
//!
//! ```text
//!  ┌────────┬──────────────────────────────────────────────────┬───────────┬────────┬─────────┐
//!  │ length │ span: stream 4, records 17 to 19, log time, size │ two times │ client │ records │
//!  └────────┴──────────────────────────────────────────────────┴───────────┴────────┴─────────┘
//! ```
//! A batch names its own place in its stream. So cleaning can copy its bytes to any later entry, where they
//! mean the same. Its records are a list (`list.rs`), or one record batch of Kafka (`kafka/`). The
//! fields of a transaction may come before them, or a marker in their place (`transaction.rs`).
//!
//! The *span* is that place. *Survivors* are the records that a compaction keeps, and all of them
//! together are the stream's *base*. A *marker* says that a transaction was aborted.

use std::borrow::Cow;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::kafka::{self, BatchHead, ImportedBatch, RecordBatch};
use super::list::{get_bytes, length, put_record};
use super::records::{BatchRecords, RecordEncoding};
use super::{Marker, TransactionPart, get_number};
use crate::{ClientName, DEFAULT_ID, NewRecord};

/// The bytes that each batch adds to a stream's size for the entry, the request, the frame
/// and their descriptors.
pub(crate) const OVERHEAD_BYTES: u64 = 256;
/// No batch is shorter: it has its length, its span, two times and a record.
pub(crate) const BATCH_BYTES_MIN: u64 = 4 + Span::BYTES as u64 + 2 * 8 + 1;

/// The first byte of records in Kafka's encoding: those of a producer, survivors, and those of an import. No list
/// begins so.
const SENT: u8 = 0x40;
const SURVIVORS: u8 = 0x41;
const IMPORTED: u8 = 0x44;
/// The first byte of records that belong to a transaction, and of a marker.
const TRANSACTIONAL: u8 = 0x42;
const MARKER: u8 = 0x43;
/// No leader stores records that take more without their compression.
const PLAIN_BYTES_MAX: usize = 32 << 20;

/// The place of a batch in its stream. No field but `count` falls from one batch to the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(crate) stream: u64,
    pub(crate) first_seq: u64,
    /// How many sequence numbers it covers. Only survivors and imported batches may be fewer records.
    pub(crate) count: u32,
    /// The log time of the request.
    pub(crate) log_ms: u64,
    /// The size of all earlier batches of the stream, trimmed or not.
    pub(crate) bytes_before: u64,
}

impl Span {
    pub(crate) const BYTES: usize = 36;

    /// Returns the place in `default` of the records of a plain entry, each of which has this size.
    pub(crate) const fn plain(header: &tercet_wal::EntryHeader, record_bytes: u64) -> Self {
        Self {
            stream: DEFAULT_ID,
            first_seq: header.first_seq,
            count: header.record_count,
            log_ms: header.time_ms,
            bytes_before: header.first_seq.saturating_mul(record_bytes),
        }
    }

    pub(crate) const fn next_seq(&self) -> u64 {
        self.first_seq.saturating_add(self.count as u64)
    }

    pub(crate) const fn seqs(&self) -> Range<u64> {
        self.first_seq..self.next_seq()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.stream);
        out.put_u64_le(self.first_seq);
        out.put_u32_le(self.count);
        out.put_u64_le(self.log_ms);
        out.put_u64_le(self.bytes_before);
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            stream: rest.try_get_u64_le().ok()?,
            first_seq: rest.try_get_u64_le().ok()?,
            count: rest.try_get_u32_le().ok()?,
            log_ms: rest.try_get_u64_le().ok()?,
            bytes_before: rest.try_get_u64_le().ok()?,
        })
    }
}

/// The records of a new batch.
#[derive(Debug)]
pub(crate) enum BatchContent<'a> {
    List(Cow<'a, [NewRecord]>),
    /// The batch of a producer, and whether its records get the leader's time.
    Sent(&'a RecordBatch, bool),
    Survivors(Survivors),
    /// An imported batch, and the first number of the gap before it.
    Imported(Cow<'a, ImportedBatch>, u64),
    Transactional(TransactionPart, Box<Self>),
    Marker(Marker),
}

/// Records that a compaction keeps, as a record batch of Kafka.
#[derive(Clone, Debug)]
pub(crate) struct Survivors {
    /// The numbers that they cover.
    pub(crate) seqs: Range<u64>,
    /// The log time of the newest one, and their greatest time.
    pub(crate) log_ms: u64,
    pub(crate) greatest_ms: u64,
    /// The number of records in the earlier batches of their base.
    pub(crate) records_before: u64,
    pub(crate) plain_bytes: usize,
    pub(crate) bytes: Vec<u8>,
}

impl Survivors {
    /// Returns the size that they add to their base.
    pub(crate) fn size(&self) -> u64 {
        // A batch without their bytes has the length of all other fields.
        let empty = Self { seqs: self.seqs.clone(), bytes: Vec::new(), ..*self };
        let framing =
            EncodedBatch::length_of(&ClientName::ANONYMOUS, &BatchContent::Survivors(empty));
        (framing + self.bytes.len()) as u64 + OVERHEAD_BYTES
    }
}

impl BatchContent<'_> {
    /// Returns how many sequence numbers the records cover.
    pub(crate) fn count(&self) -> u32 {
        let count = match self {
            Self::List(records) => records.len() as u64,
            Self::Sent(batch, _) => batch.count() as u64,
            Self::Survivors(survivors) => survivors.seqs.end - survivors.seqs.start,
            Self::Imported(batch, first_seq) => batch.seqs().end - first_seq,
            Self::Transactional(_, records) => records.count().into(),
            Self::Marker(_) => 1,
        };
        u32::try_from(count).expect("far below 4 billion")
    }

    /// Returns the greatest time of a record.
    pub(crate) fn greatest_ms(&self, time_of_day_ms: u64) -> u64 {
        match self {
            Self::List(records) => records
                .iter()
                .map(|record| record.time_ms.unwrap_or(time_of_day_ms))
                .fold(0, u64::max),
            Self::Sent(_, true) => time_of_day_ms,
            Self::Sent(batch, false) => batch.times_ms.1.cast_unsigned(),
            Self::Survivors(survivors) => survivors.greatest_ms,
            Self::Imported(batch, _) => batch.head.greatest_ms.cast_unsigned(),
            Self::Transactional(_, records) => records.greatest_ms(time_of_day_ms),
            Self::Marker(_) => 0,
        }
    }

    /// Returns the number of bytes that `encode` writes: a tag, its fields, and the records.
    fn length(&self) -> usize {
        match self {
            Self::List(records) => {
                let mut bytes = 0;
                for record in records.iter() {
                    put_record(&mut |piece| bytes += piece.len(), record);
                }
                bytes
            }
            Self::Sent(batch, _) => 1 + 4 + batch.bytes(),
            Self::Survivors(survivors) => 1 + 4 + 8 + survivors.bytes.len(),
            Self::Imported(batch, _) => 1 + 4 + batch.bytes(),
            Self::Transactional(_, records) => 1 + TransactionPart::BYTES + records.length(),
            Self::Marker(_) => 1 + TransactionPart::BYTES + 8,
        }
    }

    fn encode(&self, out: &mut Vec<u8>, first_seq: u64, time_of_day_ms: u64) {
        match self {
            Self::List(records) => {
                for record in records.iter() {
                    put_record(&mut |piece| out.put_slice(piece), record);
                }
            }
            Self::Sent(batch, is_stamped) => {
                out.put_u8(SENT);
                out.put_slice(&length(batch.plain_bytes));
                batch.put(out, first_seq, is_stamped.then_some(time_of_day_ms));
            }
            Self::Survivors(Survivors { plain_bytes, records_before, bytes, .. }) => {
                out.put_u8(SURVIVORS);
                out.put_slice(&length(*plain_bytes));
                out.put_u64_le(*records_before);
                out.put_slice(bytes);
            }
            Self::Imported(batch, _) => {
                out.put_u8(IMPORTED);
                out.put_slice(&length(batch.plain_bytes));
                batch.put(out);
            }
            Self::Transactional(part, records) => {
                out.put_u8(TRANSACTIONAL);
                part.encode(out);
                records.encode(out, first_seq, time_of_day_ms);
            }
            Self::Marker(Marker { part, after_previous }) => {
                out.put_u8(MARKER);
                part.encode(out);
                out.put_u64_le(*after_previous);
            }
        }
    }
}

/// An encoded batch. Its records are decoded when they are needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EncodedBatch<'a> {
    pub(crate) span: Span,
    /// The latest time of a record in this batch or an earlier one. A search by time relies on it.
    pub(crate) greatest_ms: u64,
    /// The leader's time of day, for records without their own.
    pub(crate) time_of_day_ms: u64,
    /// The whole batch.
    pub(crate) bytes: &'a [u8],
    client_and_records: &'a [u8],
}

/// The record batch of Kafka in a [`EncodedBatch`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Embedded<'a> {
    pub(crate) head: BatchHead,
    pub(crate) bytes: &'a [u8],
    /// The length of its records without compression.
    pub(crate) plain_bytes: usize,
    /// If it has survivors: the number of records in the earlier batches of their base.
    pub(crate) records_before: Option<u64>,
    /// Whether it was imported. It may then begin later than its span.
    pub(crate) is_imported: bool,
}

impl<'a> EncodedBatch<'a> {
    /// Returns the length of the batch that [`Self::encode`] makes.
    pub(crate) fn length_of(client: &ClientName, content: &BatchContent<'_>) -> usize {
        4 + Span::BYTES + 2 * 8 + client.encoded_bytes() + content.length()
    }

    /// Appends a batch to `out`. `times` are its `greatest_ms` and the leader's time of day.
    pub(crate) fn encode(
        out: &mut Vec<u8>,
        span: &Span,
        times: (u64, u64),
        client: &ClientName,
        content: &BatchContent<'_>,
    ) {
        let (greatest_ms, time_of_day_ms) = times;
        let start = out.len();
        out.put_u32_le(0);
        span.encode(out);
        out.put_u64_le(greatest_ms);
        out.put_u64_le(time_of_day_ms);
        client.encode(out);
        content.encode(out, span.first_seq, time_of_day_ms);
        let rest = length(out.len() - start - 4);
        out[start..start + 4].copy_from_slice(&rest);
    }

    /// Takes a batch from the beginning of `rest`, and does not look at its records.
    pub(crate) fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let all = *rest;
        let mut own = get_bytes(rest)?;
        let bytes = &all[..4 + own.len()];
        let span = Span::decode(&mut own)?;
        let greatest_ms = own.try_get_u64_le().ok()?;
        let time_of_day_ms = own.try_get_u64_le().ok()?;
        Some(Self { span, greatest_ms, time_of_day_ms, bytes, client_and_records: own })
    }

    /// Returns the size that the batch adds to its stream.
    pub(crate) const fn size(&self) -> u64 {
        self.bytes.len() as u64 + OVERHEAD_BYTES
    }

    fn after_client(&self) -> Option<&'a [u8]> {
        let mut rest = self.client_and_records;
        ClientName::skip(&mut rest).map(|()| rest)
    }

    /// Returns the encoded records, which follow the client and the fields of a transaction.
    fn record_bytes(&self) -> Option<&'a [u8]> {
        match self.after_client()? {
            [TRANSACTIONAL, rest @ ..] => rest.get(TransactionPart::BYTES..),
            [MARKER, rest @ ..] => rest.get(TransactionPart::BYTES + 8..),
            all => Some(all),
        }
    }

    /// Returns the transaction of its records, or of its marker.
    pub(crate) fn transaction(&self) -> Option<TransactionPart> {
        let [TRANSACTIONAL | MARKER, rest @ ..] = self.after_client()? else { return None };
        TransactionPart::decode(&mut { rest })
    }

    /// Returns the marker, if it has one in the place of records.
    pub(crate) fn marker(&self) -> Option<Marker> {
        let [MARKER, rest @ ..] = self.after_client()? else { return None };
        let rest = &mut { rest };
        let part = TransactionPart::decode(rest)?;
        Some(Marker { part, after_previous: get_number(rest)? })
    }

    /// Returns the record batch of Kafka, unless the records are a list.
    #[inline]
    pub(crate) fn embedded(&self) -> Option<Embedded<'a>> {
        let mut rest = self.record_bytes()?;
        let tag =
            rest.try_get_u8().ok().filter(|tag| matches!(*tag, SENT | SURVIVORS | IMPORTED))?;
        let plain_bytes = rest.try_get_u32_le().ok()? as usize;
        let records_before = if tag == SURVIVORS { Some(get_number(&mut rest)?) } else { None };
        let head = BatchHead::of(rest)?;
        let is_imported = tag == IMPORTED;
        Some(Embedded { head, bytes: rest, plain_bytes, records_before, is_imported })
    }

    /// Returns the head of its record batch, if that was imported.
    pub(crate) fn imported(&self) -> Option<BatchHead> {
        self.embedded().filter(|embedded| embedded.is_imported).map(|embedded| embedded.head)
    }

    /// Returns how many records it counts for in the answer to its request.
    pub(crate) fn new_records(&self) -> u32 {
        let others = || if self.marker().is_some() { 0 } else { self.span.count };
        self.imported().map_or_else(others, |head| head.count.cast_unsigned())
    }

    /// Returns the length of the records without compression, if they have one.
    pub(crate) fn decompressed_bytes(&self) -> Option<usize> {
        self.embedded()
            .filter(|embedded| embedded.head.is_compressed())
            .map(|embedded| embedded.plain_bytes)
    }

    /// Returns the bytes that [`Self::records`] reads: a slice of `owner`, which holds the batch, or a buffer
    /// into which they were decompressed. That takes too long for the thread that owns the streams.
    pub(crate) fn unpack(&self, owner: &Bytes) -> Option<Bytes> {
        let Some(Embedded { head, bytes, plain_bytes, .. }) = self.embedded() else {
            return self.record_bytes().map(|bytes| owner.slice_ref(bytes));
        };
        head.stored_records(&owner.slice_ref(bytes), plain_bytes)
    }

    /// Returns the records in what [`Self::unpack`] has returned.
    pub(crate) fn records<'b>(&self, unpacked: &'b [u8]) -> BatchRecords<'b> {
        let (count, encoding) = match self.embedded() {
            Some(Embedded { head, .. }) => {
                (head.count.cast_unsigned(), RecordEncoding::Kafka(head))
            }
            None => {
                let count = if self.marker().is_some() { 0 } else { self.span.count };
                (count, RecordEncoding::List { time_of_day_ms: self.time_of_day_ms })
            }
        };
        BatchRecords { rest: unpacked, count, seqs: self.span.seqs(), encoding }
    }

    /// Returns the records of a list. All batches of `default` are lists.
    pub(crate) fn listed(&self) -> BatchRecords<'a> {
        self.records(self.record_bytes().filter(|_| self.embedded().is_none()).unwrap_or_default())
    }

    /// Returns the greatest time of its own records.
    pub(crate) fn latest_ms(&self) -> u64 {
        let of_list = || self.listed().map(|record| record.time_ms).fold(0, u64::max);
        self.embedded().map_or_else(of_list, |embedded| embedded.head.greatest_ms.cast_unsigned())
    }

    /// Returns whether a leader can have made the batch. Of Kafka's encoding it checks only the head, because
    /// every node calls this for every batch, and must not decompress it.
    pub(crate) fn is_valid(&self) -> bool {
        let Span { stream, first_seq, count, log_ms, bytes_before } = self.span;
        let is_list = || {
            let mut records = self.listed();
            records.by_ref().all(|record| record.headers.is_valid()) && records.is_complete()
        };
        count > 0
            && first_seq > 0
            && stream.max(first_seq).max(log_ms).max(bytes_before) < u64::MAX / 2
            && ClientName::decode(&mut { self.client_and_records }).is_some()
            && self.embedded().map_or_else(is_list, |embedded| embedded.fits(&self.span))
            && self.fits_transaction()
    }

    /// Returns whether the fields of a transaction or a marker, if it has any, agree with its span.
    fn fits_transaction(&self) -> bool {
        let Some([tag @ (TRANSACTIONAL | MARKER), ..]) = self.after_client() else { return true };
        let fits = |marker: Marker| {
            self.span.count == 1
                && marker.part.first_seq < self.span.first_seq
                && (1..=self.span.first_seq).contains(&marker.after_previous)
                && self.record_bytes().is_some_and(<[u8]>::is_empty)
        };
        self.transaction().is_some_and(|part| part.fits(&self.span))
            && self.imported().is_none()
            && (*tag == TRANSACTIONAL || self.marker().is_some_and(fits))
    }

    /// Returns whether all records of a valid batch can be decoded. `owner` holds it.
    pub(crate) fn is_readable(&self, owner: &Bytes) -> bool {
        let Some(embedded) = self.embedded() else { return true };
        let Some(unpacked) = self.unpack(owner) else { return false };
        let mut records = self.records(&unpacked);
        kafka::has_checksum(embedded.bytes)
            && records.by_ref().all(|record| record.headers.is_valid())
            && records.is_complete()
    }
}

impl Embedded<'_> {
    /// Returns whether its head agrees with its length, and with the span of the batch around it.
    fn fits(&self, span: &Span) -> bool {
        let Self { head, bytes, plain_bytes, records_before, is_imported } = *self;
        // Only survivors and imported batches may have fewer records than numbers.
        let count_min = if records_before.is_some() || is_imported { 0 } else { span.count };
        let follows_gap = is_imported && head.has_offsets() && head.first_seq() > span.first_seq;
        span.stream != DEFAULT_ID
            && head.bytes == bytes.len()
            && (head.first_seq() == span.first_seq || follows_gap)
            && head.next_seq() == span.next_seq()
            && u32::try_from(head.count)
                .is_ok_and(|count| (count_min..=span.count).contains(&count))
            && plain_bytes <= PLAIN_BYTES_MAX
            && (head.is_compressed() || plain_bytes == bytes.len() - kafka::HEAD_BYTES)
    }
}
