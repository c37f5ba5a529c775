//! A batch that was fetched from another cluster. Its records keep their offsets, which may have gaps:
//!
//! ```text
//!  offsets   7  8 │ 9  10  11  12 │       the stream has ended at 7
//!            ·  · │ ·  a   b   ·  │       the batch covers 9 to 12, and compaction has left two records
//!            ├───── one span ─────┤
//! ```
//! A *span* is the range of sequence numbers that a batch takes in the log. A sequence number is an
//! offset plus one. The span includes the gap before the batch. So the spans of a stream stay
//! contiguous, and the index, cleaning and repair need not know of gaps.

use std::ops::Range;

use bytes::Bytes;

use super::{
    APPEND_TIME, BatchError, BatchHead, BatchWriter, BorrowedRecord, CODEC, CONTROL, VERSION,
    VERSION_AT, has_checksum,
};
use crate::StreamRecord;
use crate::format::records::{BatchRecords, HeaderBytes, RecordEncoding};

/// No imported offset reaches this. Each 2³¹ missing offsets take one empty batch.
pub const IMPORTED_OFFSET_MAX: u64 = 1 << 48;
/// The most numbers of a span that has records. A compaction needs a bit for each.
pub(crate) const IMPORTED_SEQS_MAX: u64 = 1 << 26;

const LARGE_REMEDY: &str = "raise limits.request on all nodes, and limits.value if that is set. Above 15MiB, only \
                            giving up records helps";
const DELETION: &str = "kafka-delete-records removes it with all earlier records, on both clusters";

/// The limits on the records of an [`ImportedBatch`].
#[derive(Clone, Copy, Debug)]
pub struct ImportLimits {
    /// The size of a record, as [`NewRecord::bytes`](crate::NewRecord::bytes) counts it.
    pub record_bytes_max: usize,
    /// The length of all records without compression.
    pub plain_bytes_max: usize,
    /// Whether a record without a time gets the time 0. Otherwise it is refused.
    pub zeroes_missing_times: bool,
}

/// The reason why a batch cannot be imported.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImportError {
    /// Its version is not [`VERSION`].
    #[error(
        "the batch has a format from before Kafka 0.11: let it expire on the source, or copy this topic with \
         MirrorMaker, which changes the offsets; or else {DELETION}"
    )]
    OldFormat,
    /// It is cut short, does not match its checksum, or has offsets out of order.
    #[error(
        "the batch is corrupt: elect another leader for the partition on the source; or else {DELETION}"
    )]
    Corrupt,
    /// The batch that ends before this offset exceeds a limit of so many bytes, with or without its compression.
    #[error(
        "the records of the batch, which ends before offset {0}, take more than {1} bytes: {LARGE_REMEDY}: {DELETION}"
    )]
    BatchTooLarge(u64, usize),
    /// The record at an offset has this size.
    #[error("the record has {1} bytes: {LARGE_REMEDY}: {DELETION}")]
    RecordTooLarge(u64, usize),
    /// The record at an offset has no time, or one before 1970.
    #[error(
        "the record has no time, or one before 1970: give such records the time 0 (--accept missing-times)"
    )]
    NoTime(u64),
    /// The record at an offset has a header whose name is not UTF-8.
    #[error(
        "the name of a header is not UTF-8: replace such bytes by U+FFFD, as Java's consumers do (--accept \
         header-names)"
    )]
    HeaderName(u64),
}

impl ImportError {
    /// Returns the offset of the record, unless the whole batch is at fault.
    pub const fn offset(self) -> Option<u64> {
        match self {
            Self::RecordTooLarge(offset, _) | Self::NoTime(offset) | Self::HeaderName(offset) => {
                Some(offset)
            }
            Self::OldFormat | Self::Corrupt | Self::BatchTooLarge(..) => None,
        }
    }
}

/// A record batch whose records are all well-formed, and have rising offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportedBatch {
    bytes: Bytes,
    /// The head as it is stored: without a producer, and with only the attributes that describe the records.
    pub(crate) head: BatchHead,
    /// The length of the records without compression.
    pub plain_bytes: usize,
}

impl ImportedBatch {
    /// Checks a batch, and keeps the records from the offset `from` on. Returns `None` if no record is left. The
    /// result has only the beginning of a very wide batch.
    ///
    /// # Errors
    /// Returns the reason why a record cannot be kept.
    pub fn check(
        bytes: Bytes,
        from: u64,
        limits: &ImportLimits,
    ) -> Result<Option<Self>, ImportError> {
        let head = head_of(&bytes)?;
        let (plain, may_stay) = head.unpack_imported(&bytes, limits.plain_bytes_max)?;
        let mut earliest_ms = i64::MAX;
        let mut greatest_ms = 0;
        head.check_each(&plain, |record| {
            let offset = head.offset_of(record);
            let time_ms = head.time_of(record);
            earliest_ms = earliest_ms.min(time_ms);
            greatest_ms = greatest_ms.max(time_ms);
            if offset < from {
                return Ok(());
            }
            let size = record.content_bytes().ok_or(ImportError::HeaderName(offset))?;
            if size > limits.record_bytes_max {
                return Err(ImportError::RecordTooLarge(offset, size));
            }
            if time_ms < 0 && !limits.zeroes_missing_times {
                return Err(ImportError::NoTime(offset));
            }
            Ok(())
        })?;
        let attributes = head.attributes & (CODEC | APPEND_TIME);
        // The stored batch names no producer, for which Kafka has -1.
        let head = BatchHead { attributes, greatest_ms, producer: (-1, -1, -1), ..head };
        // The bytes are kept only if no record has to be left out, and none needs a time.
        let is_whole =
            head.first_seq() > from && head.next_seq() - head.first_seq() <= IMPORTED_SEQS_MAX;
        Ok(match is_whole && may_stay && earliest_ms >= 0 {
            true => (head.count > 0).then_some(Self { bytes, head, plain_bytes: plain.len() }),
            false => Self::encode(head, &plain, from),
        })
    }

    /// Encodes the checked records of a batch again, from an offset on.
    fn encode(head: BatchHead, mut plain: &[u8], from: u64) -> Option<Self> {
        let all = std::iter::from_fn(|| BorrowedRecord::decode(&mut plain));
        let mut records = all.skip_while(|record| head.offset_of(record) < from).peekable();
        let first_seq = head.offset_of(records.peek()?) + 1;
        let mut bytes = Vec::new();
        let next_seq = head.next_seq().min(first_seq + IMPORTED_SEQS_MAX);
        let mut writer = BatchWriter::begin(&mut bytes, first_seq);
        for record in records.take_while(|record| head.offset_of(record) + 1 < next_seq) {
            let place = (head.offset_of(&record) + 1, head.time_of(&record).max(0));
            let headers = HeaderBytes::Kafka(record.headers);
            writer.push(&mut bytes, place, [record.key, record.value], headers);
        }
        let plain_bytes = writer.end(&mut bytes, next_seq, head.attributes);
        Some(Self::of_encoded(bytes, plain_bytes))
    }

    /// Returns a batch without records that covers these numbers.
    pub(crate) fn gap(seqs: &Range<u64>) -> Self {
        let mut bytes = Vec::new();
        BatchWriter::begin(&mut bytes, seqs.start).end(&mut bytes, seqs.end, 0);
        Self::of_encoded(bytes, 0)
    }

    fn of_encoded(bytes: Vec<u8>, plain_bytes: usize) -> Self {
        let head = BatchHead::of(&bytes).expect("it was just encoded");
        Self { bytes: bytes.into_boxed_slice().into(), head, plain_bytes }
    }

    /// Returns the sequence numbers that it covers.
    pub const fn seqs(&self) -> Range<u64> {
        self.head.first_seq()..self.head.next_seq()
    }

    /// Returns the number of records.
    pub const fn count(&self) -> usize {
        self.head.count.cast_unsigned() as usize
    }

    /// Returns the length of the batch.
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Decodes the records, and gives each to `take`.
    pub fn for_each(&self, take: &mut dyn FnMut(StreamRecord)) {
        let plain = self.head.stored_records(&self.bytes, self.plain_bytes);
        let plain = plain.expect("the batch was checked");
        let count = self.head.count.cast_unsigned();
        let encoding = RecordEncoding::Kafka(self.head);
        let records = BatchRecords { rest: &plain, count, seqs: self.seqs(), encoding };
        records.for_each(|record| take(record.into_record(&plain)));
    }

    /// Appends the batch to `out`, as it is stored.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        self.head.seal(&mut out[start..]);
    }
}

/// Checks all of a batch but its records.
pub(super) fn head_of(batch: &[u8]) -> Result<BatchHead, ImportError> {
    if batch.get(VERSION_AT).is_some_and(|version| *version < VERSION) {
        return Err(ImportError::OldFormat);
    }
    let is_sound = |head: &BatchHead| {
        head.bytes == batch.len()
            && head.has_offsets()
            && head.attributes & CONTROL == 0
            && has_checksum(batch)
    };
    BatchHead::of(batch).filter(is_sound).ok_or(ImportError::Corrupt)
}

impl BatchHead {
    /// Returns whether it covers offsets that can be imported, and has room for its records in them.
    pub fn has_offsets(&self) -> bool {
        (0..i32::MAX).contains(&self.last_delta)
            && (0..=self.last_delta + 1).contains(&self.count)
            && self.first_offset.cast_unsigned() < IMPORTED_OFFSET_MAX
    }

    /// Returns whether it has a record for each offset that it covers.
    pub(crate) const fn is_dense(&self) -> bool {
        self.count.wrapping_sub(1) == self.last_delta
    }

    /// Returns a number after the last gap in its span, which begins at `first_seq`, if there is a gap.
    pub(crate) fn gap_seq(&self, first_seq: u64) -> Option<u64> {
        let seq = if self.is_dense() { self.first_seq() } else { self.next_seq() };
        (seq > first_seq).then_some(seq)
    }

    /// Returns the records without their compression, and whether the batch may be stored as it is.
    pub(super) fn unpack_imported(
        &self,
        batch: &Bytes,
        bytes_max: usize,
    ) -> Result<(Bytes, bool), ImportError> {
        self.unpack(batch, bytes_max).map_err(|why| {
            if why == BatchError::TooLarge {
                ImportError::BatchTooLarge(self.next_seq() - 1, bytes_max)
            } else {
                ImportError::Corrupt
            }
        })
    }

    /// Checks that the records are well-formed and have rising offsets, and gives each to `check`.
    pub(super) fn check_each(
        &self,
        mut plain: &[u8],
        mut check: impl FnMut(&BorrowedRecord<'_>) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let mut next_delta = 0;
        for _ in 0..self.count {
            let record = BorrowedRecord::decode(&mut plain).ok_or(ImportError::Corrupt)?;
            let is_next = (next_delta..=self.last_delta).contains(&record.offset_delta);
            if !is_next || !record.has_whole_headers() {
                return Err(ImportError::Corrupt);
            }
            check(&record)?;
            next_delta = record.offset_delta + 1;
        }
        if plain.is_empty() { Ok(()) } else { Err(ImportError::Corrupt) }
    }

    pub(super) const fn offset_of(&self, record: &BorrowedRecord<'_>) -> u64 {
        (self.first_offset + record.offset_delta as i64).cast_unsigned()
    }
}
