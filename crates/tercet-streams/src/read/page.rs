//! A page of records while it is being filled. A [`Reading`] knows which record it needs next, and takes the
//! entries that are found for it, on any thread.
//!
//! A read that begins at a time first has to find its start. Each batch states the greatest time in its stream
//! so far, so the read bisects: with the records 1..1000, it asks for the batch with record 500, then for 250
//! or 750, and so on.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, EntryPlace, KIND_RECORDS};

use super::ReadError;
use crate::format::plain::Plain;
use crate::format::{Batch, Body, RecordRef, check_kind};
use crate::index::Row;
use crate::model::DEFAULT_NAME;
use crate::{DEFAULT_ID, Header, Name, StreamRecord};

/// A page ends at about so many headers. Each takes ten times as much memory as an empty one counts for.
const HEADERS_MAX: usize = 1 << 16;

/// The place at which a read begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// The first record that is kept.
    First,
    /// The record with this sequence number.
    Seq(u64),
    /// The first record whose time is this or later, in milliseconds since 1970.
    Since(u64),
    /// The last so many records.
    Last(u64),
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordPage {
    /// The id of the stream.
    pub stream_id: u64,
    /// The first record that the stream keeps.
    pub first_seq: u64,
    /// The sequence number after the stream's last record on this node.
    pub next_seq: u64,
    /// The sequence number at which the next read goes on. It is beyond `next_seq` if the start was.
    pub resume_seq: u64,
    /// Consecutive records.
    pub records: Vec<StreamRecord>,
}

/// A read of committed records that is in progress: the records found so far, and the limits.
#[derive(Debug)]
pub struct Reading {
    /// `None` stands for `default`, whose name a `const fn` cannot make.
    stream: Option<Name>,
    pub(super) stream_id: Option<u64>,
    start: Start,
    /// The next record to find; `None` until the start is resolved.
    next_seq: Option<u64>,
    /// The end of the applied records. After a start, the index may name later ones.
    end_seq: u64,
    /// While a time is searched: the records among which the first batch that reaches it begins.
    candidates: Range<u64>,
    /// That time, until a record has reached it.
    since_ms: Option<u64>,
    /// The batches that the search has read in vain: their records, latest time and size.
    pub(super) passed: Vec<(Range<u64>, u64, usize)>,
    limit: usize,
    bytes_max: usize,
    records: Vec<StreamRecord>,
    /// The size of `records`, in bytes.
    bytes: usize,
    /// The number of their headers.
    headers: usize,
    /// Whether the read may return trimmed records that the log still holds.
    pub(super) reads_trimmed: bool,
    /// Whether the records before an unreadable entry are a result.
    may_end_early: bool,
    /// The next batches, as the index has named them.
    pub(super) rows: VecDeque<Row>,
    /// The record for which the index was searched last, until the result is used.
    pub(super) looked_up: Option<u64>,
    /// An entry that was not at the place that the index names.
    pub(super) misplaced: Option<u64>,
    pub(super) failed: Option<ReadError>,
}

const fn memory(bytes: usize, records: usize, headers: usize) -> usize {
    // The name of a header is an allocation of its own.
    bytes + records * size_of::<StreamRecord>() + headers * (size_of::<Header>() + 24)
}

/// Copies the bytes of a record out of its entry.
fn detach(StreamRecord { value, key, headers, .. }: &mut StreamRecord) {
    let of_headers = headers.iter_mut().map(|header| &mut header.value);
    for bytes in [value, key].into_iter().chain(of_headers).flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

impl Reading {
    /// Starts a read of the records of `default` from `from_seq` on. It ends after `limit` records or about
    /// `bytes_max` bytes. As far as there are records, it finds at least one, and at least half of
    /// `bytes_max` unless they have very many headers.
    #[must_use]
    pub const fn new(from_seq: u64, limit: usize, bytes_max: usize) -> Self {
        Self::begin(None, None, Start::Seq(from_seq), limit, bytes_max)
    }

    /// Starts a read of any stream, as [`Self::new`] does. It fails if the stream has another id than
    /// `stream_id`. With a limit of 0 it only finds its start.
    #[must_use]
    pub const fn of(
        stream: Name,
        stream_id: Option<u64>,
        start: Start,
        limit: usize,
        bytes_max: usize,
    ) -> Self {
        Self::begin(Some(stream), stream_id, start, limit, bytes_max)
    }

    const fn begin(
        stream: Option<Name>,
        stream_id: Option<u64>,
        start: Start,
        limit: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            stream,
            stream_id,
            start,
            next_seq: None,
            end_seq: 0,
            candidates: 0..0,
            since_ms: None,
            passed: Vec::new(),
            limit,
            bytes_max,
            records: Vec::new(),
            bytes: 0,
            headers: 0,
            reads_trimmed: false,
            may_end_early: false,
            rows: VecDeque::new(),
            looked_up: None,
            misplaced: None,
            failed: None,
        }
    }

    /// Lets the read end before a corrupt or missing entry, if it has found records. This is for a reader that
    /// goes on to the end of its stream: it gets the error with its next page.
    #[must_use]
    pub fn up_to_damage(self) -> Self {
        Self { may_end_early: true, ..self }
    }

    /// Returns the name of the stream.
    pub fn stream(&self) -> &Name {
        self.stream.as_ref().unwrap_or_else(|| &DEFAULT_NAME)
    }

    /// Returns the memory of a record that was read, in bytes.
    pub fn memory_of(record: &StreamRecord) -> usize {
        memory(record.bytes(), 1, record.headers.len())
    }

    /// Returns the memory of the records that were found so far, in bytes.
    pub const fn memory(&self) -> usize {
        memory(self.bytes, self.records.len(), self.headers)
    }

    /// Returns the size of records at which the read needs no further entries.
    pub const fn bytes_min(&self) -> usize {
        self.bytes_max.div_ceil(2)
    }

    /// Starts a read of the beginning of these records for `values.log`, which keeps trimmed records until
    /// cleaning removes them.
    pub fn for_values(seqs: &Range<u64>) -> Self {
        let limit = usize::try_from(seqs.end - seqs.start).unwrap_or(usize::MAX).min(1 << 15);
        Self { reads_trimmed: true, ..Self::new(seqs.start, limit, 2 << 20) }
    }

    /// Returns whether this read finds the beginning of these records, and no others.
    pub fn is_for_values(&self, seqs: &Range<u64>) -> bool {
        self.start == Start::Seq(seqs.start) && self.limit as u64 <= seqs.end - seqs.start
    }

    /// Resolves the start in a stream that holds these records, and returns the next record to find.
    pub(super) fn resolve(&mut self, held: &Range<u64>) -> u64 {
        self.end_seq = held.end;
        let next_seq = *self.next_seq.get_or_insert_with(|| match self.start {
            Start::Seq(seq) => seq,
            Start::First => held.start,
            Start::Last(count) => held.end.saturating_sub(count),
            Start::Since(time_ms) => {
                (self.since_ms, self.candidates) = (Some(time_ms), held.clone());
                held.start
            }
        });
        // A reader that named no number does not mind a trim before its first record.
        let is_free = self.records.is_empty() && !matches!(self.start, Start::Seq(_));
        self.candidates.start = self.candidates.start.max(held.start);
        *self.next_seq.insert(if is_free { next_seq.max(held.start) } else { next_seq })
    }

    /// Lets a scan for a time go on at the record that `skip` returns for its next record and that time.
    pub(super) fn skip_older(&mut self, skip: impl FnOnce(u64, u64) -> u64) {
        if let (Some(seq), Some(since_ms)) = (self.next_seq, self.since_ms)
            && self.candidates.is_empty()
        {
            self.next_seq = Some(skip(seq, since_ms).min(self.end_seq).max(seq));
        }
    }

    /// Ends the read in a stream that holds these records.
    pub fn into_page(mut self, held: &Range<u64>) -> RecordPage {
        RecordPage {
            stream_id: self.stream_id.unwrap_or(DEFAULT_ID),
            first_seq: held.start.min(held.end),
            next_seq: held.end,
            resume_seq: self.resolve(held),
            records: self.records,
        }
    }

    /// Returns the record whose batch is needed next, and the number of records that are wanted from there.
    pub(super) fn wanted(&self) -> (u64, u64) {
        match &self.candidates {
            candidates if candidates.is_empty() => {
                let left =
                    if self.since_ms.is_some() { 1024 } else { self.limit - self.records.len() };
                (self.next_seq.unwrap_or(1), left as u64)
            }
            Range { start, end } => (start + (end - start) / 2, 1),
        }
    }

    pub(super) const fn bytes_left(&self) -> u64 {
        self.bytes_max.saturating_sub(self.bytes) as u64
    }

    /// Returns whether there are enough records, so that the log need not be searched again.
    pub(super) fn is_enough(&self) -> bool {
        self.since_ms.is_none()
            && (self.is_full() || (!self.records.is_empty() && self.bytes >= self.bytes_min()))
    }

    /// Returns whether the records so far are the result despite this error.
    pub(super) const fn ends_before(&self, error: &ReadError) -> bool {
        self.may_end_early
            && !self.records.is_empty()
            && matches!(error, ReadError::Damaged { .. } | ReadError::Repairing)
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.limit
            || self.headers >= HEADERS_MAX
            || self.bytes >= self.bytes_max && !self.records.is_empty()
    }

    /// Returns the places of the next entries, with at most `bytes_max` bytes after the first.
    pub(super) fn places(&self, bytes_max: u64) -> Vec<EntryPlace> {
        let (mut places, mut bytes): (Vec<EntryPlace>, _) = (Vec::new(), 0);
        for Row { place, .. } in &self.rows {
            if places.last() != Some(place) {
                bytes += u64::from(place.bytes);
                if bytes > bytes_max && !places.is_empty() {
                    break;
                }
                places.push(*place);
            }
        }
        places
    }

    /// Adds the wanted records of these entries. The first entry must have the batch that is needed next.
    pub(super) fn take(&mut self, entries: &[Entry]) -> Result<(), ReadError> {
        let (id, before) = (self.stream_id.unwrap_or(DEFAULT_ID), (self.wanted(), self.since_ms));
        let before = (before, self.candidates.clone());
        let (count, held) = (self.records.len(), self.memory());
        for entry in entries {
            check_kind(entry)?;
            if let Some(body) = Body::of(entry) {
                let is_dense =
                    |batch: &Batch<'_>| batch.bytes.len() * 2 + 1024 >= entry.frame.len();
                for batch in body.batches().filter(|batch| batch.span.stream == id) {
                    let seqs = batch.span.seqs();
                    if !seqs.contains(&self.wanted().0) {
                        continue;
                    }
                    // A few records must not keep a large entry in memory.
                    let owner = if is_dense(&batch) {
                        entry.frame.slice_ref(batch.bytes)
                    } else {
                        Bytes::copy_from_slice(batch.bytes)
                    };
                    let batch = Batch::decode(&mut &owner[..]).expect("it was decoded before");
                    let records = batch.records().skip(self.unwanted(&seqs));
                    self.take_batch(seqs, batch.greatest_ms, records, &owner);
                }
            } else if id == DEFAULT_ID && entry.header.kind == KIND_RECORDS {
                let (plain, seqs) =
                    (Plain::of(entry)?, entry.header.first_seq..entry.header.next_seq());
                let (time_ms, values) = (plain.time_of_day_ms, plain.values(self.unwanted(&seqs)));
                let records = values.map(|value| RecordRef::plain(time_ms, value));
                self.take_batch(seqs, time_ms, records, &entry.frame);
            }
        }
        // Entries that were read together share a buffer, and only the records count in the budget.
        let shared: usize = entries.iter().map(|entry| entry.frame.len()).sum();
        if shared > 3 * (self.memory() - held) {
            self.records[count..].iter_mut().for_each(detach);
        }
        // The same entries would come again and again.
        let is_stuck = before == ((self.wanted(), self.since_ms), self.candidates.clone());
        if is_stuck && !entries.is_empty() { Err(ReadError::Repairing) } else { Ok(()) }
    }

    /// Returns how many of these records are before the wanted one.
    fn unwanted(&self, seqs: &Range<u64>) -> usize {
        let before = self.wanted().0.clamp(seqs.start, seqs.end) - seqs.start;
        usize::try_from(before).expect("a batch is in memory")
    }

    /// Takes the records of a batch. `records` begins with the wanted one.
    fn take_batch<'a>(
        &mut self,
        seqs: Range<u64>,
        greatest_ms: u64,
        records: impl Iterator<Item = RecordRef<'a>>,
        owner: &Bytes,
    ) {
        let (wanted, _) = self.wanted();
        if !seqs.contains(&wanted) {
            return;
        }
        if !self.candidates.is_empty() {
            if Some(greatest_ms) < self.since_ms {
                (self.candidates.start, self.next_seq) = (seqs.end, Some(seqs.end));
            } else {
                self.candidates.end = seqs.start;
            }
            return;
        }
        let (seqs, mut latest_ms) = (wanted..seqs.end.min(self.end_seq), 0);
        for (seq, record) in seqs.clone().zip(records) {
            latest_ms = latest_ms.max(record.time_ms);
            self.since_ms.take_if(|since_ms| record.time_ms >= *since_ms);
            if self.since_ms.is_none() {
                if self.is_full() {
                    return;
                }
                let record = record.to_record(seq, owner);
                self.bytes += record.bytes();
                self.headers += record.headers.len();
                self.records.push(record);
            }
            self.next_seq = Some(seq + 1);
        }
        if self.since_ms.is_some() {
            self.passed.push((seqs, latest_ms, owner.len()));
        }
    }
}
