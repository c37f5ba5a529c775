//! Moves the wanted records from entries into a page.
//!
//! The thread that owns the streams does that for entries in memory, so [`Reading::take`] never
//! decompresses. A compressed batch waits in a queue instead, for [`Reading::take_queued`] on
//! another thread.
//!
//! [`Reading::use_batch`] decides what becomes of the batch that the read needs next:
//!
//! | if | the batch is |
//! | --- | --- |
//! | the read bisects or counts, to find its start (its *goal*) | only looked at |
//! | it is aborted, or has no records | skipped |
//! | it must be decompressed, or follows a queued one | queued |
//! | the reader takes stored bytes, as Kafka's consumers do | *left* undecoded, and added whole |
//! | none of these | decoded, and added record by record |
//!
//! Records are not copied: they point into the buffer that they were read from, and so keep all of
//! it in memory. If they use under a third of it, the buffer is *sparse*, and [`Reading::release`]
//! copies them out.
//!
//! A *base* is the compacted part of a stream. The *rank* of a record is the number of those before
//! it there.

use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, KIND_RECORDS};

use super::page::AppendTime;
use super::reading::{Goal, NeededRecords, PassedBatch};
use super::{ReadError, Reading, StoredBatch, Undecoded};
use crate::format::kafka::BatchHead;
use crate::format::plain::Plain;
use crate::format::{BatchRecords, EncodedBatch, EntryBody, OwnedRecords, RecordRef, check_kind};
use crate::{DEFAULT_ID, RecordsError, StreamRecord};

/// The queue takes no further batch when those in it have this size without compression.
const QUEUED_BYTES_MAX: u64 = 4 << 20;

/// A batch of this size is kept for the next page, if one ends within it.
const LARGE_BATCH_BYTES: usize = 64 << 10;
/// Fewer bytes are not worth a call of the encoder.
const ENCODED_BYTES_MIN: usize = 8 << 10;
/// Kafka's encoding seldom adds more to a record.
const FRAMING_BYTES: usize = 16;

/// A batch in the queue of a read.
#[derive(Debug)]
pub(super) struct QueuedBatch {
    stored: StoredBatch,
    /// The error of the read if its records turn out to be malformed.
    error: RecordsError,
}

/// The end of a batch, without compression. It may begin before the next record of its read.
#[derive(Debug)]
pub(super) struct Remainder {
    records: OwnedRecords,
    /// The number of records before these, if they belong to a base.
    rank: Option<u64>,
    appended: AppendTime,
    /// The error of the read if the records turn out to be malformed.
    error: RecordsError,
    /// The size of the buffer that holds the records.
    pub(super) bytes: usize,
}

/// Returns whether so little of a buffer is used that it must not be kept. Only that part counts in
/// the budget of memory.
pub(super) const fn is_sparse(buffer_bytes: usize, used_bytes: usize) -> bool {
    buffer_bytes > 3 * used_bytes
}

impl StreamRecord {
    /// Copies its bytes out of the entry that it was read from, so that it does not keep that in
    /// memory.
    pub fn detach(&mut self) {
        let of_headers = self.headers.iter_mut().map(|header| &mut header.value);
        for bytes in [&mut self.value, &mut self.key].into_iter().chain(of_headers).flatten() {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
}

impl Reading {
    /// Adds the wanted records of these entries. The first entry must have the batch that is needed
    /// next.
    pub(super) fn take<'a>(
        &mut self,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), ReadError> {
        let memory_before = self.memory();
        let mut buffer_bytes = 0;
        let mut result = Ok(());
        for (at, entry) in entries.into_iter().enumerate() {
            buffer_bytes += entry.frame.len();
            result = if at == 0 { self.take_first(entry) } else { self.take_entry(entry) };
            if result.is_err() {
                break;
            }
        }
        self.release(is_sparse(buffer_bytes, self.memory() - memory_before));
        result
    }

    /// Takes an entry that must have the next batch. If the read makes no progress with it, that is
    /// an error, because the read would ask for the same entry for ever.
    pub(super) fn take_first(&mut self, entry: &Entry) -> Result<(), ReadError> {
        let progress =
            |read: &Self| (read.wanted(), read.goal, read.candidates.clone(), read.queue.len());
        let before = progress(self);
        self.take_entry(entry)?;
        if before == progress(self) && !self.is_full() { Err(ReadError::Repairing) } else { Ok(()) }
    }

    /// Decompresses the batches in the queue, and adds their wanted records.
    pub(super) fn take_queued(&mut self) -> Result<(), ReadError> {
        if self.queue.is_empty() {
            return Ok(());
        }
        self.queued_bytes = 0;
        for QueuedBatch { stored, error } in std::mem::take(&mut self.queue) {
            let batch = stored.batch();
            if self.needs(&batch) {
                // Earlier records may still point into another buffer, whose size is unknown here.
                let copies_earlier_records = true;
                self.release(copies_earlier_records);
                let memory_before = self.memory();
                let buffer_bytes = batch.decompressed_bytes().unwrap_or(usize::MAX);
                self.take_batch(&batch, stored.bytes.clone(), stored.is_aborted, error)?;
                self.release(is_sparse(buffer_bytes, self.memory() - memory_before));
            }
        }
        Ok(())
    }

    /// Goes on within the batch in which the page before has ended.
    pub(super) fn take_remainder(&mut self) -> Result<(), ReadError> {
        let Some(mut rest) = self.remainder.take() else { return Ok(()) };
        let memory_before = self.memory();
        let mut records = rest.records.records();
        self.note_time(rest.appended);
        let is_through =
            self.take_from(&mut records, &mut rest.rank, &rest.records.bytes).ok_or(rest.error)?;
        self.release(is_sparse(rest.bytes, self.memory() - memory_before));
        rest.records = records.into_owned(&rest.records.bytes);
        if !is_through && self.is_full() {
            self.remainder = Some(rest);
        }
        Ok(())
    }

    /// Passes the records so far to the encoder, if there is one. Returns the memory that they had.
    pub(super) fn encode(&mut self) -> usize {
        let memory_before = self.memory();
        let bytes = self.bytes - self.encoded_bytes;
        let Some(encode) = self.encoder else { return 0 };
        if bytes < ENCODED_BYTES_MIN {
            return 0;
        }
        let Some(piece) = encode(&self.records, &self.batches, self.has_append_time) else {
            return 0;
        };
        let last_of_records = self.records.last().map(|record| record.seq);
        let last_of_batches = self.batches.last().map(|batch| batch.seqs().end - 1);
        self.encoded.last_seq = last_of_records.max(last_of_batches).expect("they have bytes");
        self.encoded.count += self.records.len() + self.batches.len();
        self.records.clear();
        self.batches.clear();
        let freed = memory_before - self.memory() + bytes;
        // The encoding may be shorter than its estimate, but a page that was full must stay so.
        self.is_closed |= self.is_full();
        self.bytes = self.encoded_bytes + piece.len();
        self.encoded_bytes = self.bytes;
        self.released_records = 0;
        self.released_batches = 0;
        self.encoded.pieces.push(piece.into());
        freed
    }

    /// Ends the use of a buffer. If it [is sparse](is_sparse), copies the records that were taken
    /// since the last call.
    pub(super) fn release(&mut self, is_sparse: bool) {
        if is_sparse {
            for record in &mut self.records[self.released_records..] {
                record.detach();
            }
            for batch in &mut self.batches[self.released_batches..] {
                batch.bytes = Bytes::copy_from_slice(&batch.bytes);
            }
        }
        self.released_records = self.records.len();
        self.released_batches = self.batches.len();
    }

    /// Adds the wanted records of an entry. They share its buffer until [`Self::release`].
    pub(super) fn take_entry(&mut self, entry: &Entry) -> Result<(), ReadError> {
        check_kind(entry)?;
        let Some(body) = EntryBody::of(entry) else { return self.take_plain(entry) };
        let ids = [self.stream_id, self.base.map(|base| base.id)];
        for batch in body.batches().filter(|batch| ids.contains(&Some(batch.span.stream))) {
            if self.wants_markers() && Some(batch.span.stream) == self.stream_id {
                // The read must learn which transactions were aborted before it takes records.
                self.aborts.take(&batch, self.next_seq.unwrap_or(1));
            }
            if self.needs(&batch) {
                self.use_batch(entry, &batch)?;
            }
        }
        Ok(())
    }

    /// Uses the next batch for what the read is doing: to bisect, to count, or to fill its page.
    fn use_batch(&mut self, entry: &Entry, batch: &EncodedBatch<'_>) -> Result<(), RecordsError> {
        if !self.candidates.is_empty() {
            // The read still bisects. A batch of a base also says how many records end with it.
            let records = batch.embedded().and_then(|embedded| {
                Some(embedded.records_before? + u64::from(embedded.head.count.cast_unsigned()))
            });
            self.bisect(batch.span.seqs(), batch.greatest_ms, records);
            return Ok(());
        }
        // An import stores numbers that have no records as an empty batch.
        let is_gap = || batch.imported().is_some_and(|head| head.count == 0);
        let is_aborted = self.aborts.hides(batch) || is_gap();
        if is_aborted && self.queue.is_empty() && !self.leaves_all() {
            self.skip(batch);
            return Ok(());
        }
        // A search for the last so many records may only have to count those of this batch.
        if self.count(batch) {
            return Ok(());
        }

        let bytes = entry.frame.slice_ref(batch.bytes);
        let error = RecordsError::of(entry);
        // It is `None` unless the batch is compressed.
        let decompressed_bytes = batch.decompressed_bytes();
        let must_decompress = decompressed_bytes.is_some() && !self.leaves(batch);
        if !must_decompress && self.queue.is_empty() {
            return self.take_batch(batch, bytes, is_aborted, error);
        }
        // All batches after a queued one wait, too, so that the page stays in order.
        self.queued_bytes += match decompressed_bytes {
            Some(length) if must_decompress => length,
            Some(_) | None => batch.bytes.len(),
        };
        let is_sparse = is_sparse(entry.frame.len(), bytes.len());
        let bytes = if is_sparse { Bytes::copy_from_slice(&bytes) } else { bytes };
        self.queue.push(QueuedBatch { stored: StoredBatch::new(batch, bytes, is_aborted), error });
        Ok(())
    }

    /// Adds the wanted values of a plain entry, which has only values of `default`, and no batches.
    fn take_plain(&mut self, entry: &Entry) -> Result<(), ReadError> {
        let wanted = self.wanted().seq;
        let seqs = entry.header.first_seq..entry.header.next_seq();
        let is_wanted = self.id_at(wanted) == DEFAULT_ID && seqs.contains(&wanted);
        if !is_wanted || entry.header.kind != KIND_RECORDS {
            return Ok(());
        }
        let plain = Plain::of(entry)?;
        if !self.candidates.is_empty() {
            self.bisect(seqs, plain.time_of_day_ms, None);
            return Ok(());
        }
        let values = plain.values(usize::try_from(wanted - seqs.start).expect("it is in memory"));
        let record = |(seq, value)| RecordRef::plain(seq, plain.time_of_day_ms, value);
        self.note_time(AppendTime {
            log_ms: entry.header.time_ms,
            time_of_day_ms: plain.time_of_day_ms,
        });
        self.take_records(seqs.end, (wanted..).zip(values).map(record), &entry.frame);
        Ok(())
    }

    /// Returns whether a batch is the next one, and there is room for it.
    fn needs(&self, batch: &EncodedBatch<'_>) -> bool {
        let NeededRecords { seq: wanted, count } = self.wanted();
        let next = self.queue.last().map_or(wanted, |last| last.stored.seqs().end);
        // The number of queued records. Among the gaps of an import, sequence numbers do not show
        // it, so each batch counts as one.
        let queued = if wanted < self.gap_seq { self.queue.len() as u64 } else { next - wanted };
        let has_room = self.queue.is_empty()
            || queued < count
                && (self.queued_bytes as u64) < self.bytes_left().min(QUEUED_BYTES_MAX);
        batch.span.stream == self.id_at(next)
            && batch.span.seqs().contains(&next)
            && next < self.known_seq()
            && has_room
            && !self.is_full()
    }

    /// Halves the candidates by a batch in their middle. `records` are those of its base up to its
    /// end.
    ///
    /// No batch before the candidates reaches the goal, and the batch after them does, if there is
    /// one.
    fn bisect(&mut self, seqs: Range<u64>, greatest_ms: u64, records: Option<u64>) {
        let is_before = match self.goal {
            Some(Goal::Time(time_ms)) => greatest_ms < time_ms,
            Some(Goal::Rank(rank)) => records.is_some_and(|records| records <= rank),
            Some(Goal::Count(_) | Goal::Skip(_)) | None => {
                unreachable!("only a bisection has candidates")
            }
        };
        if is_before {
            self.candidates.start = seqs.end;
            self.next_seq = Some(seqs.end);
        } else {
            self.candidates.end = seqs.start;
        }
    }

    /// Moves past an aborted batch, a marker or a gap.
    fn skip(&mut self, batch: &EncodedBatch<'_>) {
        self.next_seq = Some(batch.span.next_seq());
        if self.goal.is_none() {
            self.skipped_bytes += batch.bytes.len();
        }
    }

    /// Returns whether every batch goes into the page as it is, even an aborted one.
    fn leaves_all(&self) -> bool {
        self.undecoded == Undecoded::All
    }

    /// Returns whether a batch goes into the page as it is.
    fn leaves(&self, batch: &EncodedBatch<'_>) -> bool {
        if !self.undecoded.is_for_kafka() {
            return self.leaves_all();
        }
        // A batch that is wanted only in part is decoded, so that no trimmed record leaves the
        // node. So is a batch with holes.
        let is_whole = |head: &BatchHead| {
            self.goal.is_none()
                && head.is_dense()
                && head.first_seq() >= self.wanted().seq
                && batch.span.next_seq() <= self.end_seq
        };
        // Only a batch in Kafka's encoding can be passed on, and not one that belongs to a base.
        let Some(sent) = batch.embedded() else { return false };
        sent.records_before.is_none()
            && is_whole(&sent.head)
            && (self.undecoded == Undecoded::Sent || !sent.head.is_compressed())
    }

    /// Counts a record or a batch, and returns whether it fits. Only the first may exceed the limit
    /// of a consumer of Kafka: any other would be cut off, and read again.
    const fn admit(&mut self, bytes: usize) -> bool {
        self.is_closed |=
            self.undecoded.is_for_kafka() && self.found() > 0 && bytes as u64 > self.bytes_left();
        if !self.is_closed {
            self.bytes += bytes;
        }
        !self.is_closed
    }

    /// Takes the batch that is needed next, which has these bytes. Returns `error` if its records
    /// are malformed.
    fn take_batch(
        &mut self,
        batch: &EncodedBatch<'_>,
        bytes: Bytes,
        is_aborted: bool,
        error: RecordsError,
    ) -> Result<(), RecordsError> {
        if is_aborted && !self.leaves_all() {
            self.skip(batch);
            return Ok(());
        }
        if self.leaves(batch) {
            let stored = StoredBatch::new(batch, bytes, is_aborted);
            // Compaction has to decompress what it gets.
            let counted_bytes = if self.leaves_all() {
                batch.decompressed_bytes().unwrap_or(batch.bytes.len())
            } else {
                stored.sent().len()
            };
            if self.admit(counted_bytes) {
                self.batches.push(stored);
                self.next_seq = Some(batch.span.next_seq());
            }
            return Ok(());
        }
        self.decode_batch(batch, &bytes, error)
    }

    /// Takes the wanted records of a batch. If the page ends within a large one, keeps the rest.
    fn decode_batch(
        &mut self,
        batch: &EncodedBatch<'_>,
        bytes: &Bytes,
        error: RecordsError,
    ) -> Result<(), RecordsError> {
        let unpacked = batch.unpack(bytes).ok_or(error)?;
        let mut records = batch.records(&unpacked);
        let mut rank = batch.embedded().and_then(|embedded| embedded.records_before);
        let appended =
            AppendTime { log_ms: batch.span.log_ms, time_of_day_ms: batch.time_of_day_ms };
        self.note_time(appended);
        let is_through = self.take_from(&mut records, &mut rank, &unpacked).ok_or(error)?;
        // Otherwise the next page would have to skip or to decompress the same records again.
        let is_begun =
            self.next_seq > Some(batch.span.first_seq) || batch.decompressed_bytes().is_some();
        if !is_through && is_begun && self.is_full() && unpacked.len() >= LARGE_BATCH_BYTES {
            let mut records = records.into_owned(&unpacked);
            // These bytes still point into their entry, which the rest must not keep in memory.
            if batch.decompressed_bytes().is_none() {
                records.bytes = Bytes::copy_from_slice(&records.bytes);
            }
            self.remainder =
                Some(Box::new(Remainder { records, rank, appended, error, bytes: unpacked.len() }));
        }
        Ok(())
    }

    /// Notes the time of the batch that is taken next.
    const fn note_time(&mut self, appended: AppendTime) {
        if self.records.is_empty() {
            self.first_appended = appended;
        }
    }

    /// Moves `records` and their `rank` to the wanted record, and takes them from there. Returns
    /// whether it has seen them all, or `None` if they are malformed. They point into `owner`.
    fn take_from(
        &mut self,
        records: &mut BatchRecords<'_>,
        rank: &mut Option<u64>,
        owner: &Bytes,
    ) -> Option<bool> {
        let skipped = records.skip_to(self.wanted().seq);
        *rank = rank.map(|rank| rank + skipped);
        self.rank = *rank;
        let mut records = records.clone();
        let is_through = self.take_records(records.seqs.end, &mut records, owner);
        (!is_through || records.is_complete()).then_some(is_through)
    }

    /// Takes the records of a batch that ends before `next_seq`, from the wanted one on. Returns
    /// whether it has seen them all.
    fn take_records<'a>(
        &mut self,
        next_seq: u64,
        records: impl Iterator<Item = RecordRef<'a>>,
        owner: &Bytes,
    ) -> bool {
        let wanted = self.wanted().seq;
        let mut latest_ms = 0;
        let framing = if self.undecoded.is_for_kafka() { FRAMING_BYTES } else { 0 };
        for record in records {
            if record.seq >= self.end_seq {
                return false;
            }
            self.approach_goal(&record);
            if self.is_full() {
                return false;
            }
            let seq = record.seq;
            if self.goal.is_some() {
                latest_ms = latest_ms.max(record.time_ms);
            } else {
                let record = record.into_record(owner);
                if !self.admit(record.bytes() + framing) {
                    return false;
                }
                self.headers += record.headers.len();
                self.records.push(record);
            }
            self.next_seq = Some(seq + 1);
            self.rank = self.rank.map(|rank| rank + 1);
        }
        if !self.is_full() {
            self.next_seq = Some(next_seq.min(self.end_seq).max(wanted));
        }
        if matches!(self.goal, Some(Goal::Time(_))) {
            let seqs = wanted..next_seq.min(self.end_seq);
            self.passed.push(PassedBatch { seqs, latest_ms, bytes: owner.len() });
        }
        true
    }

    /// Shows the next record to the search for the start, which ends if this is the first wanted
    /// one.
    #[inline]
    fn approach_goal(&mut self, record: &RecordRef<'_>) {
        let is_reached = match &mut self.goal {
            None => return,
            Some(Goal::Time(time_ms)) => record.time_ms >= *time_ms,
            Some(Goal::Rank(rank)) => self.rank.is_none_or(|own| own >= *rank),
            Some(Goal::Count(window)) => {
                window.count(record.seq);
                false
            }
            Some(Goal::Skip(0)) => true,
            Some(Goal::Skip(count)) => {
                *count -= 1;
                false
            }
        };
        if is_reached {
            self.goal = None;
        }
    }
}
