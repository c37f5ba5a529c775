//! Moves the wanted records from entries into a page.
//!
//! The thread that owns the streams does that for entries in memory, so [`Reading::take`] never decompresses.
//! A compressed batch waits in a queue instead, for [`Reading::take_queued`] on another thread.

use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, KIND_RECORDS};

use super::page::AppendTime;
use super::reading::Goal;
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

/// The end of a batch, without compression. It may begin before the next record of its read.
#[derive(Debug)]
pub(super) struct Remainder {
    records: OwnedRecords,
    /// The number of records before these, if they belong to a base.
    rank: Option<u64>,
    appended: AppendTime,
    error: RecordsError,
    /// The size of the buffer that holds the records.
    pub(super) bytes: usize,
}

/// Returns whether so little of a buffer is used that it must not be kept. Only that part counts in the budget of memory.
pub(super) const fn is_sparse(buffer_bytes: usize, used_bytes: usize) -> bool {
    buffer_bytes > 3 * used_bytes
}

impl StreamRecord {
    /// Copies its bytes out of the entry that it was read from, so that it does not keep that in memory.
    pub fn detach(&mut self) {
        let of_headers = self.headers.iter_mut().map(|header| &mut header.value);
        for bytes in [&mut self.value, &mut self.key].into_iter().chain(of_headers).flatten() {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
}

impl Reading {
    /// Adds the wanted records of these entries. The first entry must have the batch that is needed next.
    pub(super) fn take<'a>(
        &mut self,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), ReadError> {
        let (held, mut shared) = (self.memory(), 0);
        let result = entries.into_iter().enumerate().try_for_each(|(at, entry)| {
            shared += entry.frame.len();
            if at == 0 { self.take_first(entry) } else { self.take_entry(entry) }
        });
        self.release(is_sparse(shared, self.memory() - held));
        result
    }

    /// Takes an entry that must have the next batch. If it has not, it would come again and again.
    pub(super) fn take_first(&mut self, entry: &Entry) -> Result<(), ReadError> {
        let progress = |it: &Self| (it.wanted(), it.goal, it.candidates.clone(), it.queue.len());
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
        for (stored, error) in std::mem::take(&mut self.queue) {
            let batch = stored.batch();
            if self.needs(&batch) {
                self.release(true);
                let (held, shared) =
                    (self.memory(), batch.decompressed_bytes().unwrap_or(usize::MAX));
                self.take_batch(&batch, stored.bytes.clone(), stored.is_aborted, error)?;
                self.release(is_sparse(shared, self.memory() - held));
            }
        }
        Ok(())
    }

    /// Goes on within the batch in which the page before has ended.
    pub(super) fn take_remainder(&mut self) -> Result<(), ReadError> {
        let Some(mut rest) = self.remainder.take() else { return Ok(()) };
        let (held, mut records) = (self.memory(), rest.records.records());
        self.note_time(rest.appended);
        let is_through =
            self.take_from(&mut records, &mut rest.rank, &rest.records.bytes).ok_or(rest.error)?;
        self.release(is_sparse(rest.bytes, self.memory() - held));
        rest.records = records.into_owned(&rest.records.bytes);
        self.remainder = (!is_through && self.is_full()).then_some(rest);
        Ok(())
    }

    /// Passes the records so far to the encoder, if there is one. Returns the memory that they had.
    pub(super) fn encode(&mut self) -> usize {
        let (held, bytes) = (self.memory(), self.bytes - self.encoded_bytes);
        let encoder = self.encoder.filter(|_| bytes >= ENCODED_BYTES_MIN);
        let Some(piece) =
            encoder.and_then(|encode| encode(&self.records, &self.batches, self.has_append_time))
        else {
            return 0;
        };
        let last_seq = self
            .records
            .last()
            .map(|it| it.seq)
            .max(self.batches.last().map(|it| it.seqs().end - 1));
        self.encoded.last_seq = last_seq.expect("they have bytes");
        self.encoded.count += self.records.drain(..).len() + self.batches.drain(..).len();
        let freed = held - self.memory() + bytes;
        // The encoding may be shorter than its estimate, but a page that was full must stay so.
        self.is_closed |= self.is_full();
        self.bytes = self.encoded_bytes + piece.len();
        (self.encoded_bytes, self.released) = (self.bytes, (0, 0));
        self.encoded.pieces.push(piece.into());
        freed
    }

    /// Ends the use of a buffer. If it [is sparse](is_sparse), copies the records that were taken since the last call.
    pub(super) fn release(&mut self, is_sparse: bool) {
        let (records, batches) =
            std::mem::replace(&mut self.released, (self.records.len(), self.batches.len()));
        if is_sparse {
            self.records[records..].iter_mut().for_each(StreamRecord::detach);
            self.batches[batches..]
                .iter_mut()
                .for_each(|it| it.bytes = Bytes::copy_from_slice(&it.bytes));
        }
    }

    /// Adds the wanted records of an entry. They share its buffer until [`Self::release`].
    pub(super) fn take_entry(&mut self, entry: &Entry) -> Result<(), ReadError> {
        check_kind(entry)?;
        let Some(body) = EntryBody::of(entry) else { return self.take_plain(entry) };
        let ids = [self.stream_id, self.base.map(|base| base.id)];
        for batch in body.batches().filter(|batch| ids.contains(&Some(batch.span.stream))) {
            if self.wants_markers() && Some(batch.span.stream) == self.stream_id {
                self.aborts.take(&batch, self.next_seq.unwrap_or(1));
            }
            if !self.needs(&batch) {
                continue;
            }
            if !self.candidates.is_empty() {
                let records = batch.embedded().and_then(|it| {
                    Some(it.records_before? + u64::from(it.head.count.cast_unsigned()))
                });
                self.bisect(batch.span.seqs(), batch.greatest_ms, records);
                continue;
            }
            let is_aborted =
                self.aborts.hides(&batch) || batch.imported().is_some_and(|it| it.count == 0);
            if is_aborted && self.queue.is_empty() && !self.leaves_all() {
                self.skip(&batch);
                continue;
            }
            if self.count(&batch) {
                continue;
            }
            let (bytes, error) = (entry.frame.slice_ref(batch.bytes), RecordsError::of(entry));
            let plain_bytes = batch.decompressed_bytes().filter(|_| !self.leaves(&batch));
            if plain_bytes.is_none() && self.queue.is_empty() {
                self.take_batch(&batch, bytes, is_aborted, error)?;
            } else {
                self.queued_bytes += plain_bytes.unwrap_or(batch.bytes.len());
                let is_sparse = is_sparse(entry.frame.len(), bytes.len());
                let bytes = if is_sparse { Bytes::copy_from_slice(&bytes) } else { bytes };
                self.queue.push((StoredBatch::new(&batch, bytes, is_aborted), error));
            }
        }
        Ok(())
    }

    fn take_plain(&mut self, entry: &Entry) -> Result<(), ReadError> {
        let (wanted, seqs) = (self.wanted().0, entry.header.first_seq..entry.header.next_seq());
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
        let (wanted, count) = self.wanted();
        let next = self.queue.last().map_or(wanted, |(last, _)| last.seqs().end);
        // Among the gaps of an import, numbers do not count the records. But a batch has one at least.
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

    /// Halves the candidates by a batch in their middle. `records` are those of its base up to its end.
    fn bisect(&mut self, seqs: Range<u64>, greatest_ms: u64, records: Option<u64>) {
        let is_before = match self.goal {
            Some(Goal::Time(time_ms)) => greatest_ms < time_ms,
            Some(Goal::Rank(rank)) => records.is_some_and(|records| records <= rank),
            Some(Goal::Count(_) | Goal::Skip(_)) | None => {
                unreachable!("only a bisection has candidates")
            }
        };
        if is_before {
            (self.candidates.start, self.next_seq) = (seqs.end, Some(seqs.end));
        } else {
            self.candidates.end = seqs.start;
        }
    }

    /// Moves past an aborted batch, a marker or a gap.
    fn skip(&mut self, batch: &EncodedBatch<'_>) {
        self.next_seq = Some(batch.span.next_seq());
        self.skipped_bytes += if self.goal.is_none() { batch.bytes.len() } else { 0 };
    }

    fn leaves_all(&self) -> bool {
        self.undecoded == Undecoded::All
    }

    /// Returns whether a batch goes into the page as it is.
    fn leaves(&self, batch: &EncodedBatch<'_>) -> bool {
        if !self.undecoded.is_for_kafka() {
            return self.leaves_all();
        }
        // The wanted part of a batch is decoded, so that no trimmed record leaves the node. So is one with holes.
        let is_whole = |head: &BatchHead| {
            self.goal.is_none()
                && head.is_dense()
                && head.first_seq() >= self.wanted().0
                && batch.span.next_seq() <= self.end_seq
        };
        let sent = batch.embedded().filter(|it| it.records_before.is_none() && is_whole(&it.head));
        sent.is_some_and(|it| self.undecoded == Undecoded::Sent || !it.head.is_compressed())
    }

    /// Counts a record or a batch, and returns whether it fits. Only the first may exceed the limit of a consumer of
    /// Kafka: any other would be cut off, and read again.
    const fn admit(&mut self, bytes: usize) -> bool {
        self.is_closed |=
            self.undecoded.is_for_kafka() && self.found() > 0 && bytes as u64 > self.bytes_left();
        self.bytes += if self.is_closed { 0 } else { bytes };
        !self.is_closed
    }

    /// Takes the batch that is needed next, which has these bytes. Returns `error` if its records are malformed.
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
            let work = || batch.decompressed_bytes().unwrap_or(batch.bytes.len());
            if self.admit(if self.leaves_all() { work() } else { stored.sent().len() }) {
                self.batches.push(stored);
                self.next_seq = Some(batch.span.next_seq());
            }
            return Ok(());
        }
        let unpacked = batch.unpack(&bytes).ok_or(error)?;
        let (mut records, mut rank) =
            (batch.records(&unpacked), batch.embedded().and_then(|it| it.records_before));
        let appended =
            AppendTime { log_ms: batch.span.log_ms, time_of_day_ms: batch.time_of_day_ms };
        self.note_time(appended);
        let is_through = self.take_from(&mut records, &mut rank, &unpacked).ok_or(error)?;
        let is_begun =
            self.next_seq > Some(batch.span.first_seq) || batch.decompressed_bytes().is_some();
        if !is_through && is_begun && self.is_full() && unpacked.len() >= LARGE_BATCH_BYTES {
            let mut records = records.into_owned(&unpacked);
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

    /// Moves `records` and their `rank` to the wanted record, and takes them from there. Returns whether it has seen
    /// them all, or `None` if they are malformed.
    fn take_from(
        &mut self,
        records: &mut BatchRecords<'_>,
        rank: &mut Option<u64>,
        owner: &Bytes,
    ) -> Option<bool> {
        let skipped = records.skip_to(self.wanted().0);
        *rank = rank.map(|rank| rank + skipped);
        self.rank = *rank;
        let mut records = records.clone();
        let is_through = self.take_records(records.seqs.end, &mut records, owner);
        (!is_through || records.is_complete()).then_some(is_through)
    }

    /// Takes the records of a batch that ends before `next_seq`, from the wanted one on. Returns whether it has
    /// seen them all.
    fn take_records<'a>(
        &mut self,
        next_seq: u64,
        records: impl Iterator<Item = RecordRef<'a>>,
        owner: &Bytes,
    ) -> bool {
        let (wanted, mut latest_ms) = (self.wanted().0, 0);
        let framing = if self.undecoded.is_for_kafka() { FRAMING_BYTES } else { 0 };
        for record in records {
            if record.seq >= self.end_seq {
                return false;
            }
            self.goal.take_if(|goal| match *goal {
                Goal::Time(time_ms) => record.time_ms >= time_ms,
                Goal::Rank(rank) => self.rank.is_none_or(|own| own >= rank),
                Goal::Count(ref mut window) => {
                    window.count(record.seq);
                    false
                }
                Goal::Skip(count) => {
                    *goal = Goal::Skip(count.saturating_sub(1));
                    count == 0
                }
            });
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
            (self.next_seq, self.rank) = (Some(seq + 1), self.rank.map(|rank| rank + 1));
        }
        if !self.is_full() {
            self.next_seq = Some(next_seq.min(self.end_seq).max(wanted));
        }
        if matches!(self.goal, Some(Goal::Time(_))) {
            self.passed.push((wanted..next_seq.min(self.end_seq), latest_ms, owner.len()));
        }
        true
    }
}
