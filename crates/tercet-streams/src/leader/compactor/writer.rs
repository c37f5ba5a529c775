//! Packs the survivors of a pass into batches that cover all numbers of the base, without a gap.
//!
//! A *pass* of compaction keeps some records, the *survivors*, and writes them to an internal
//! stream, the *base*. A *source* is a batch that the pass has read, and the *horizon* is the
//! number at which the base ends.
//!
//! A source that loses no record is copied. The others are encoded again with their own codec, and
//! in one piece, because similar records compress well only together.
//!
//! Survivors keep their numbers, so a batch also *covers* holes. A hole belongs to the batch after
//! it, unless that is a copy, which must begin at its own first number:
//!
//! ```text
//!  survivors    .  .  3  4  .  .  7  .  .  10 11 12 .  .    the horizon is 15
//!  batches     [encoded   ][encoded      ][copied       ]
//! ```
//!
//! Small neighbours with the same codec are merged. A trim by age or size removes whole batches, so
//! a merged one holds only records of about the same age, and a small part of what its stream may
//! keep.

use std::collections::VecDeque;

use super::growth::GrowthMeter;
use crate::Retention;
use crate::format::kafka::{APPEND_TIME, BatchHead, BatchWriter, CODEC};
use crate::format::{EncodedBatch, RecordRef, Survivors, millis};

/// The number of merged batches that fit into an entry. A read among holes decodes a whole one.
pub(super) const BATCHES_PER_ENTRY: u64 = 4;
/// A *small* source fits this many times into a merged batch, so it usually has at most 1 KiB. It
/// is merged even if it loses no record, because its framing is a large part of its size.
const SMALL_PER_MERGED: usize = 64;
/// Without compression, a small source fits this many times, so it usually has at most 16 KiB.
const SMALL_PLAIN_PER_MERGED: usize = 4;
/// A larger batch is split, so that it fits into an entry however badly it compresses.
const SPLIT_BYTES: usize = 15 << 20;
/// It takes at least so many merged batches to reach a stream's limit of size or of age.
const BATCHES_PER_LIMIT: u64 = 8;
/// Without a limit of age, a source's own age stands for it, or this many milliseconds if more.
const AGE_MIN_MS: u64 = 60_000;

#[derive(Debug)]
pub(super) struct BaseWriter {
    /// The batches that are complete, and in no entry yet.
    pub(super) outbox: VecDeque<Survivors>,
    open: Option<Open>,
    /// The complete batches cover all numbers before this one, and the open batch begins at it.
    covered_end: u64,
    /// The count of records in the complete batches.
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
    /// For the meter: the original size of the latest source and of all after it.
    source_bytes: u64,
}

/// The last batch. It may still have to cover the hole after it.
#[derive(Debug)]
struct Open {
    kind: SurvivorsKind,
    bytes: Vec<u8>,
    /// The number after its last record.
    records_end: u64,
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
        let bytes_max = entry_bytes as u64 / BATCHES_PER_ENTRY;
        let bytes_max =
            limits.bytes.map_or(bytes_max, |limit| bytes_max.min(limit / BATCHES_PER_LIMIT));
        Self {
            outbox: VecDeque::new(),
            open: None,
            covered_end: 0,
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
        self.covered_end = first_seq;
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
        let mut records_end = 0;
        for record in kept.clone() {
            count += 1;
            bytes += content_bytes(&record);
            records_end = record.seq + 1;
        }
        self.source_bytes = source_bytes;
        if count == 0 {
            return;
        }
        let embedded = source.embedded();
        let span = source.span;
        let first_seq = embedded.map_or(span.first_seq, |batch| batch.head.first_seq());
        let unchanged = embedded.filter(|batch| {
            let is_small = batch.bytes.len() <= self.bytes_max / SMALL_PER_MERGED
                && batch.plain_bytes <= self.bytes_max / SMALL_PLAIN_PER_MERGED;
            let is_whole = batch.head.count == count && first_seq >= self.covered_end;
            is_whole && !is_small && batch.bytes.len() <= SPLIT_BYTES
        });
        if let Some(copy) = unchanged {
            // The offsets of its records count from its first number, so another batch covers the
            // hole before it.
            self.close_at(first_seq);
            self.log_ms = self.log_ms.max(span.log_ms);
            self.cover_up_to(first_seq);
            let kind = SurvivorsKind::Copied { head: copy.head, plain_bytes: copy.plain_bytes };
            self.open = Some(Open { kind, bytes: copy.bytes.to_vec(), records_end, source_bytes });
            return;
        }
        let codec = embedded.map_or(0, |batch| batch.head.attributes & CODEC);
        let merges = self.open.as_ref().is_some_and(|open| {
            matches!(open.kind, SurvivorsKind::Encoded { codec: own, .. } if own == codec)
                && open.bytes.len() + bytes <= self.bytes_max
        });
        if !merges || self.is_much_later(span.log_ms) {
            self.close_after_records();
        }
        self.log_ms = self.log_ms.max(span.log_ms);
        for record in kept {
            self.push(record, codec);
        }
    }

    fn push(&mut self, record: RecordRef<'_>, codec: i16) {
        let is_full = |open: &Open| {
            open.bytes.len() + content_bytes(&record) > SPLIT_BYTES
                || record.seq - self.covered_end >= BatchWriter::SEQS_MAX
        };
        if self.open.as_ref().is_some_and(is_full) {
            self.close_after_records();
        }
        let RecordRef { seq, time_ms, value, key, headers } = record;
        // One batch covers at most `SEQS_MAX` numbers, so empty ones cover the rest of a wide hole.
        while seq - self.covered_end >= BatchWriter::SEQS_MAX {
            self.add_empty_up_to(seq);
        }
        let open =
            self.open.get_or_insert_with(|| Open::new(self.covered_end, codec, self.source_bytes));
        let SurvivorsKind::Encoded { writer, .. } = &mut open.kind else {
            unreachable!("a copy is not merged")
        };
        writer.push(&mut open.bytes, (seq, time_ms.cast_signed()), [key, value], headers);
        open.records_end = seq + 1;
    }

    /// Returns whether a source with this log time is too young to be merged with the last one.
    ///
    /// Time is divided into windows of at most an eighth of the age, and only sources within one
    /// are merged. The windows are aligned powers of two, so that repeated passes cannot move a
    /// record out of its own.
    fn is_much_later(&self, log_ms: u64) -> bool {
        let own_age_ms = || self.now_ms.saturating_sub(log_ms).max(AGE_MIN_MS);
        let window_ms = self.age_limit_ms.unwrap_or_else(own_age_ms) / BATCHES_PER_LIMIT;
        let bits = window_ms.max(1).ilog2();
        log_ms >> bits > self.log_ms >> bits
    }

    /// Ends the base before this number.
    pub(super) fn finish(&mut self, horizon: u64) {
        self.close_at(horizon);
        self.cover_up_to(horizon);
    }

    /// Covers what is left before `end` with empty batches.
    fn cover_up_to(&mut self, end: u64) {
        assert!(self.covered_end <= end, "the batches cover no number twice");
        while self.covered_end < end {
            self.add_empty_up_to(end);
        }
    }

    /// Adds one empty batch, which ends at `end` or as near to it as a batch reaches.
    fn add_empty_up_to(&mut self, end: u64) {
        self.open = Some(Open::new(self.covered_end, 0, self.source_bytes));
        self.close_at(end);
    }

    /// Ends the open batch with its last record, and leaves the hole after it to the next batch.
    fn close_after_records(&mut self) {
        if let Some(open) = &self.open {
            self.close_at(open.records_end);
        }
    }

    /// Ends the open batch, if there is one, at `end` or as near to it as a batch reaches.
    fn close_at(&mut self, end: u64) {
        let Some(Open { kind, mut bytes, source_bytes, .. }) = self.open.take() else {
            return;
        };
        let reach = self.covered_end + BatchWriter::SEQS_MAX;
        let seqs = self.covered_end..end.min(reach);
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
        self.covered_end = seqs.end;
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
            records_end: first_seq,
            source_bytes,
        }
    }
}

/// Returns the size of a record's key, value and headers.
fn content_bytes(RecordRef { key, value, headers, .. }: &RecordRef<'_>) -> usize {
    key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len) + headers.bytes()
}
