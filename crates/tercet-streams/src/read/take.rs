//! Moves the wanted records from entries into a page.
//!
//! The thread that owns the streams does that for entries in memory, so [`Reading::take`] never decompresses.
//! A compressed batch waits in a queue instead, for [`Reading::take_queued`] on another thread.

use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, KIND_RECORDS};

use super::reading::Goal;
use super::{ReadError, Reading, StoredBatch, Undecoded};
use crate::format::plain::Plain;
use crate::format::{Batch, Body, RecordRef, check_kind};
use crate::{DEFAULT_ID, RecordsError, StreamRecord};

/// The queue takes no further batch when those in it have this size without compression.
const QUEUED_BYTES_MAX: u64 = 4 << 20;

/// Copies the bytes of a record out of its entry.
fn detach(StreamRecord { value, key, headers, .. }: &mut StreamRecord) {
    let of_headers = headers.iter_mut().map(|header| &mut header.value);
    for bytes in [value, key].into_iter().chain(of_headers).flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

impl Reading {
    /// Adds the wanted records of these entries. The first entry must have the batch that is needed next.
    pub(super) fn take(&mut self, entries: &[Entry]) -> Result<(), ReadError> {
        let progress = |it: &Self| (it.wanted(), it.goal, it.candidates.clone(), it.queue.len());
        let before = progress(self);
        let shared = entries.iter().map(|entry| entry.frame.len()).sum();
        self.sharing(shared, |own| entries.iter().try_for_each(|entry| own.take_entry(entry)))?;
        // The same entries would come again and again.
        let is_stuck = before == progress(self) && !entries.is_empty();
        if is_stuck { Err(ReadError::Repairing) } else { Ok(()) }
    }

    /// Decompresses the batches in the queue, and adds their wanted records.
    pub(super) fn take_queued(&mut self) -> Result<(), ReadError> {
        self.queued_bytes = 0;
        for (stored, error) in std::mem::take(&mut self.queue) {
            let batch = stored.batch();
            if self.needs(&batch) {
                let shared = batch.decompressed_bytes().unwrap_or(usize::MAX);
                self.sharing(shared, |own| own.take_batch(&stored).ok_or(error.into()))?;
            }
        }
        Ok(())
    }

    /// Lets `take` add slices of a buffer with `shared` bytes. Only the records count in the budget of memory,
    /// so a few of them must not keep a large buffer.
    fn sharing(
        &mut self,
        shared: usize,
        take: impl FnOnce(&mut Self) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (records, batches, held) = (self.records.len(), self.batches.len(), self.memory());
        let result = take(self);
        if shared > 3 * (self.memory() - held) {
            self.records[records..].iter_mut().for_each(detach);
            self.batches[batches..]
                .iter_mut()
                .for_each(|it| it.bytes = Bytes::copy_from_slice(&it.bytes));
        }
        result
    }

    fn take_entry(&mut self, entry: &Entry) -> Result<(), ReadError> {
        check_kind(entry)?;
        let Some(body) = Body::of(entry) else { return self.take_plain(entry) };
        for batch in body.batches() {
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
            let is_aborted = self.aborts.hides(&batch);
            if is_aborted && self.queue.is_empty() && !self.leaves_all() {
                self.skip(&batch);
                continue;
            }
            if self.count(&batch.span.seqs()) {
                continue;
            }
            // A few records must not keep a large entry in memory.
            let is_dense = batch.bytes.len() * 2 + 1024 >= entry.frame.len();
            let bytes = match is_dense {
                true => entry.frame.slice_ref(batch.bytes),
                false => Bytes::copy_from_slice(batch.bytes),
            };
            let stored = StoredBatch { bytes, is_aborted };
            let plain_bytes = batch.decompressed_bytes().filter(|_| !self.leaves(&batch));
            if plain_bytes.is_none() && self.queue.is_empty() {
                self.take_batch(&stored).ok_or(RecordsError::of(entry))?;
            } else {
                self.queued_bytes += plain_bytes.unwrap_or(batch.bytes.len());
                self.queue.push((stored, RecordsError::of(entry)));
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
        self.take_records(seqs.end, (wanted..).zip(values).map(record), &entry.frame);
        Ok(())
    }

    /// Returns whether a batch is the next one, and there is room for it.
    fn needs(&self, batch: &Batch<'_>) -> bool {
        let (wanted, count) = self.wanted();
        let next = self.queue.last().map_or(wanted, |(last, _)| last.seqs().end);
        let has_room = self.queue.is_empty()
            || next - wanted < count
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

    /// Moves past an aborted batch or a marker.
    fn skip(&mut self, batch: &Batch<'_>) {
        self.next_seq = Some(batch.span.next_seq());
        self.skipped_bytes += if self.goal.is_none() { batch.bytes.len() } else { 0 };
    }

    fn leaves_all(&self) -> bool {
        self.undecoded == Undecoded::All
    }

    /// Returns whether a batch goes into the page as it is.
    fn leaves(&self, batch: &Batch<'_>) -> bool {
        if matches!(self.undecoded, Undecoded::Nothing | Undecoded::All) {
            return self.leaves_all();
        }
        // The wanted part of a batch is decoded, so that no trimmed record leaves the node.
        let is_whole = self.goal.is_none()
            && batch.span.first_seq >= self.wanted().0
            && batch.span.next_seq() <= self.end_seq;
        let sent = batch.embedded().filter(|it| is_whole && it.records_before.is_none());
        sent.is_some_and(|it| self.undecoded == Undecoded::Sent || !it.head.is_compressed())
    }

    /// Takes the batch that is needed next. Returns `None` if its records are malformed.
    fn take_batch(&mut self, stored: &StoredBatch) -> Option<()> {
        let (batch, wanted) = (stored.batch(), self.wanted().0);
        if stored.is_aborted && !self.leaves_all() {
            self.skip(&batch);
            return Some(());
        }
        if self.leaves(&batch) {
            // Compaction has to decompress what it gets.
            let work = batch.decompressed_bytes().filter(|_| self.leaves_all());
            self.bytes += work.unwrap_or(stored.bytes.len());
            self.batches.push(stored.clone());
            self.next_seq = Some(batch.span.next_seq());
            return Some(());
        }
        let unpacked = batch.unpack(&stored.bytes)?;
        let (mut records, mut skipped) = (batch.records(&unpacked), 0);
        let first = records.find(|record| {
            skipped += u64::from(record.seq < wanted);
            record.seq >= wanted
        });
        self.rank = batch.embedded().and_then(|it| Some(it.records_before? + skipped));
        let is_through = self.take_records(
            batch.span.next_seq(),
            first.into_iter().chain(&mut records),
            &unpacked,
        );
        (!is_through || records.is_complete()).then_some(())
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
        for record in records {
            if record.seq >= self.end_seq {
                return false;
            }
            self.goal.take_if(|goal| match *goal {
                Goal::Time(time_ms) => record.time_ms >= time_ms,
                Goal::Rank(rank) => self.rank.is_none_or(|own| own >= rank),
                Goal::Count(_) => unreachable!("a count decodes no records"),
                Goal::Skip(count) => {
                    *goal = Goal::Skip(count.saturating_sub(1));
                    count == 0
                }
            });
            if self.is_full() {
                return false;
            }
            (self.next_seq, self.rank) = (Some(record.seq + 1), self.rank.map(|rank| rank + 1));
            if self.goal.is_some() {
                latest_ms = latest_ms.max(record.time_ms);
                continue;
            }
            let record = record.into_record(owner);
            self.bytes += record.bytes();
            self.headers += record.headers.len();
            self.records.push(record);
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
