//! Packs the survivors of a pass into batches that cover all numbers of the base, without a gap.
//!
//! A trim by age or size removes whole batches. So a batch holds only records of about the same age, and a small
//! part of what its stream may keep.

use std::collections::VecDeque;

use crate::Retention;
use crate::format::kafka::BatchWriter;
use crate::format::{RecordRef, Survivors, millis};

/// An entry has at least so many batches. A read that begins among holes decodes one.
const ENTRY_BATCHES: u64 = 4;
/// A batch has at most this part of a limit of size, and spans at most this part of a limit of age.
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
    bytes_max: usize,
    age_limit_ms: Option<u64>,
    now_ms: u64,
}

#[derive(Debug)]
struct Open {
    writer: BatchWriter,
    bytes: Vec<u8>,
    next_seq: u64,
    /// Whether a record of it came compressed, so that all are.
    compresses: bool,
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
        }
    }

    /// Sets the first number of the base.
    pub(super) fn begin_at(&mut self, first_seq: u64) {
        assert!(self.open.is_none() && self.records == 0, "nothing is written yet");
        self.next_seq = first_seq;
    }

    /// Adds a record whose batch has this log time.
    pub(super) fn push(&mut self, record: RecordRef<'_>, log_ms: u64, was_compressed: bool) {
        let RecordRef { seq, time_ms, value, key, headers } = record;
        let size = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let is_full = |open: &Open| {
            open.bytes.len() + size > self.bytes_max || seq - self.next_seq >= BatchWriter::SEQS_MAX
        };
        if self.open.as_ref().is_some_and(|open| is_full(open) || self.is_much_later(log_ms)) {
            self.close(None);
        }
        self.cover_up_to(seq + 1, BatchWriter::SEQS_MAX);
        self.log_ms = self.log_ms.max(log_ms);
        let open = self.open.get_or_insert_with(|| Open::new(self.next_seq));
        open.writer.push(&mut open.bytes, (seq, time_ms.cast_signed()), [key, value], headers);
        (open.next_seq, open.compresses) = (seq + 1, open.compresses || was_compressed);
    }

    /// Returns whether a log time is in another window than the last one. The windows are aligned powers of
    /// two, so that no number of passes moves a record out of its own.
    fn is_much_later(&self, log_ms: u64) -> bool {
        let own_age_ms = || self.now_ms.saturating_sub(log_ms).max(AGE_MIN_MS);
        let bits = (self.age_limit_ms.unwrap_or_else(own_age_ms) / PART).max(1).ilog2();
        log_ms >> bits > self.log_ms >> bits
    }

    /// Ends the base before this number.
    pub(super) fn finish(&mut self, horizon: u64) {
        self.close((horizon - self.next_seq <= BatchWriter::SEQS_MAX).then_some(horizon));
        self.cover_up_to(horizon, 0);
    }

    /// Adds empty batches until at most `left` numbers before `next_seq` are not covered.
    fn cover_up_to(&mut self, next_seq: u64, left: u64) {
        while next_seq - self.next_seq > left {
            self.open = Some(Open::new(self.next_seq));
            self.close(Some(next_seq.min(self.next_seq + BatchWriter::SEQS_MAX)));
        }
    }

    /// Ends the open batch before `next_seq`, or else after its last record.
    fn close(&mut self, next_seq: Option<u64>) {
        let Some(Open { writer, mut bytes, next_seq: own, compresses }) = self.open.take() else {
            return;
        };
        let seqs = self.next_seq..next_seq.unwrap_or(own);
        let (count, greatest_ms, records_before) =
            (writer.count(), writer.greatest_ms(), self.records);
        let plain_bytes = writer.end(&mut bytes, seqs.end, 0, compresses);
        (self.next_seq, self.records) = (seqs.end, self.records + u64::from(count));
        let log_ms = self.log_ms;
        self.outbox.push_back(Survivors {
            seqs,
            log_ms,
            greatest_ms,
            records_before,
            plain_bytes,
            bytes,
        });
    }
}

impl Open {
    fn new(first_seq: u64) -> Self {
        let mut bytes = Vec::new();
        let writer = BatchWriter::begin(&mut bytes, first_seq);
        Self { writer, bytes, next_seq: first_seq, compresses: false }
    }
}
