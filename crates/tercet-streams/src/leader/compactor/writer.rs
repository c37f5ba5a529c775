//! Packs the survivors of a pass into batches that cover all numbers of the base, without a gap.
//!
//! A *pass* of compaction keeps some records, the *survivors*, and writes them to an internal
//! stream, the *base*. They keep their numbers, so a batch also *covers* the holes next to its
//! records: with the survivors 3, 4 and 9, the batches may cover 1..5 and 5..10. A *source* is a
//! batch that the pass has read, and the *horizon* is the number at which the base ends.
//!
//! A batch that loses no record is copied. The others are encoded again with their own codec, and
//! in one piece, because similar records compress well only together.
//!
//! Small neighbours with the same codec are merged. A trim by age or size removes whole batches, so
//! a merged one holds only records of about the same age, and a small part of what its stream may
//! keep.

use std::collections::VecDeque;

use super::growth::GrowthMeter;
use crate::Retention;
use crate::format::kafka::{APPEND_TIME, BatchHead, BatchWriter, CODEC};
use crate::format::{EncodedBatch, RecordRef, Survivors, millis};

/// A merged batch has at most this part of an entry. A read that begins among holes decodes one.
pub(super) const ENTRY_BATCHES: u64 = 4;
/// An unchanged batch is *small*, and is merged, if it has at most this part of a merged one:
/// usually 1 KiB. Its framing is then a large part of its size.
const SMALL_PART: usize = 64;
/// Without compression, a small batch has at most this part: usually 16 KiB.
const SMALL_PLAIN_PART: usize = 4;
/// A larger batch is split, so that it fits into an entry however badly it compresses.
const SPLIT_BYTES: usize = 15 << 20;
/// A merged batch has at most this part of a limit of size, and spans at most this part of a limit
/// of age.
const PART: u64 = 8;
/// Without a limit of age, it spans that part of its own age, or of this time in milliseconds.
const AGE_MIN_MS: u64 = 60_000;

#[derive(Debug)]
pub(super) struct BaseWriter {
    /// The batches that are complete, and in no entry yet.
    pub(super) outbox: VecDeque<Survivors>,
    open: Option<Open>,
    /// The number after those that the complete batches cover, and the records in these.
    next_seq: u64,
    pub(super) records: u64,
    /// The log time of the latest source, which that of no batch falls below.
    log_ms: u64,
    /// The size up to which batches are merged.
    bytes_max: usize,
    /// The stream's limit of age.
    age_limit_ms: Option<u64>,
    /// The log time at which the pass began.
    now_ms: u64,
    /// Finds by how much the base is larger than its sources.
    pub(super) meter: GrowthMeter,
    /// The size from the latest source up to the horizon, without the growth of earlier passes.
    source_bytes: u64,
}

/// The last batch. It may still have to cover the hole after it.
#[derive(Debug)]
struct Open {
    kind: SurvivorsKind,
    bytes: Vec<u8>,
    /// The number after its last record.
    next_seq: u64,
    /// [`BaseWriter::source_bytes`] as of its first source.
    source_bytes: u64,
}

#[derive(Debug)]
enum SurvivorsKind {
    Encoded { writer: BatchWriter, codec: i16 },
    Copied { head: BatchHead, plain_bytes: usize },
}

impl BaseWriter {
    /// Returns a writer for a stream with these limits, at the log time `now_ms`.
    pub(super) fn new(limits: &Retention, now_ms: u64, entry_bytes: usize) -> Self {
        let bytes_max = entry_bytes as u64 / ENTRY_BATCHES;
        let bytes_max = limits.bytes.map_or(bytes_max, |limit| bytes_max.min(limit / PART));
        Self {
            outbox: VecDeque::new(),
            open: None,
            next_seq: 0,
            records: 0,
            log_ms: 0,
            bytes_max: usize::try_from(bytes_max).expect("it is small"),
            age_limit_ms: limits.age.map(millis),
            now_ms,
            meter: GrowthMeter::default(),
            source_bytes: 0,
        }
    }

    /// Begins an empty base at this number.
    pub(super) fn begin_at(&mut self, first_seq: u64) {
        assert!(self.open.is_none() && self.outbox.is_empty(), "no batch is left");
        self.next_seq = first_seq;
        self.records = 0;
        self.log_ms = 0;
        self.meter = GrowthMeter::default();
    }

    /// Adds the records that stay of a batch. `source_bytes` is the size from it up to the horizon.
    pub(super) fn add<'a>(
        &mut self,
        source: &EncodedBatch<'_>,
        source_bytes: u64,
        kept: impl Iterator<Item = RecordRef<'a>> + Clone,
    ) {
        let mut count = 0;
        let mut bytes = 0;
        let mut next_seq = 0;
        for record in kept.clone() {
            count += 1;
            bytes += content_bytes(&record);
            next_seq = record.seq + 1;
        }
        self.source_bytes = source_bytes;
        if count == 0 {
            return;
        }
        let embedded = source.embedded();
        let span = source.span;
        let first_seq = embedded.map_or(span.first_seq, |batch| batch.head.first_seq());
        let unchanged = embedded.filter(|batch| {
            let is_small = batch.bytes.len() <= self.bytes_max / SMALL_PART
                && batch.plain_bytes <= self.bytes_max / SMALL_PLAIN_PART;
            let is_whole = batch.head.count == count && first_seq >= self.next_seq;
            is_whole && !is_small && batch.bytes.len() <= SPLIT_BYTES
        });
        if let Some(copy) = unchanged {
            // The offsets of its records count from its first number, so another batch covers the
            // hole before it.
            self.close(Some(first_seq));
            self.log_ms = self.log_ms.max(span.log_ms);
            self.cover_up_to(first_seq, 0);
            let kind = SurvivorsKind::Copied { head: copy.head, plain_bytes: copy.plain_bytes };
            self.open = Some(Open { kind, bytes: copy.bytes.to_vec(), next_seq, source_bytes });
            return;
        }
        let codec = embedded.map_or(0, |batch| batch.head.attributes & CODEC);
        let merges = self.open.as_ref().is_some_and(|open| {
            matches!(open.kind, SurvivorsKind::Encoded { codec: own, .. } if own == codec)
                && open.bytes.len() + bytes <= self.bytes_max
        });
        if !merges || self.is_much_later(span.log_ms) {
            self.close(None);
        }
        self.log_ms = self.log_ms.max(span.log_ms);
        for record in kept {
            self.push(record, codec);
        }
    }

    fn push(&mut self, record: RecordRef<'_>, codec: i16) {
        let is_full = |open: &Open| {
            open.bytes.len() + content_bytes(&record) > SPLIT_BYTES
                || record.seq - self.next_seq >= BatchWriter::SEQS_MAX
        };
        if self.open.as_ref().is_some_and(is_full) {
            self.close(None);
        }
        let RecordRef { seq, time_ms, value, key, headers } = record;
        // One batch covers at most `SEQS_MAX` numbers, so empty ones cover the rest of a wide hole.
        self.cover_up_to(seq + 1, BatchWriter::SEQS_MAX);
        let open =
            self.open.get_or_insert_with(|| Open::new(self.next_seq, codec, self.source_bytes));
        let SurvivorsKind::Encoded { writer, .. } = &mut open.kind else {
            unreachable!("a copy is not merged")
        };
        writer.push(&mut open.bytes, (seq, time_ms.cast_signed()), [key, value], headers);
        open.next_seq = seq + 1;
    }

    /// Returns whether a source with this log time is too young to be merged with the last one.
    ///
    /// Time is divided into windows of at most an eighth of the age, and only sources within one
    /// are merged. The windows are aligned powers of two, so that repeated passes cannot move a
    /// record out of its own.
    fn is_much_later(&self, log_ms: u64) -> bool {
        let own_age_ms = || self.now_ms.saturating_sub(log_ms).max(AGE_MIN_MS);
        let bits = (self.age_limit_ms.unwrap_or_else(own_age_ms) / PART).max(1).ilog2();
        log_ms >> bits > self.log_ms >> bits
    }

    /// Ends the base before this number.
    pub(super) fn finish(&mut self, horizon: u64) {
        self.close(Some(horizon));
        self.cover_up_to(horizon, 0);
    }

    /// Adds empty batches until at most `left` numbers before `next_seq` are not covered.
    fn cover_up_to(&mut self, next_seq: u64, left: u64) {
        while next_seq - self.next_seq > left {
            self.open = Some(Open::new(self.next_seq, 0, self.source_bytes));
            self.close(Some(next_seq));
        }
    }

    /// Ends the open batch as near to `next_seq` as it reaches, or else after its last record.
    fn close(&mut self, next_seq: Option<u64>) {
        let Some(Open { kind, mut bytes, next_seq: own, source_bytes }) = self.open.take() else {
            return;
        };
        let seqs =
            self.next_seq..next_seq.unwrap_or(own).min(self.next_seq + BatchWriter::SEQS_MAX);
        let plain_bytes = match kind {
            SurvivorsKind::Encoded { writer, codec } => writer.end(&mut bytes, seqs.end, codec),
            SurvivorsKind::Copied { head, plain_bytes } => {
                let last_delta = i32::try_from(seqs.end - seqs.start - 1).expect("below SEQS_MAX");
                let attributes = head.attributes & (CODEC | APPEND_TIME);
                // In Kafka's encoding, -1 says that a batch has no producer.
                BatchHead { attributes, last_delta, producer: (-1, -1, -1), ..head }
                    .seal(&mut bytes);
                plain_bytes
            }
        };
        // The outbox is limited by the compressed sizes.
        bytes.shrink_to_fit();
        let head = BatchHead::of(&bytes).expect("it was just sealed");
        let records_before = self.records;
        self.next_seq = seqs.end;
        self.records += u64::from(head.count.cast_unsigned());
        let batch = Survivors {
            seqs,
            log_ms: self.log_ms,
            greatest_ms: head.greatest_ms.cast_unsigned(),
            records_before,
            plain_bytes,
            bytes,
        };
        self.meter.add(batch.seqs.end, batch.size(), source_bytes);
        self.outbox.push_back(batch);
    }
}

impl Open {
    fn new(first_seq: u64, codec: i16, source_bytes: u64) -> Self {
        let mut bytes = Vec::new();
        let writer = BatchWriter::begin(&mut bytes, first_seq);
        Self {
            kind: SurvivorsKind::Encoded { writer, codec },
            bytes,
            next_seq: first_seq,
            source_bytes,
        }
    }
}

/// Returns the size of a record's key, value and headers.
fn content_bytes(RecordRef { key, value, headers, .. }: &RecordRef<'_>) -> usize {
    key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len) + headers.bytes()
}
