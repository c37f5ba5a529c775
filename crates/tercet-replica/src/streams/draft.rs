//! A leader's decision on a request: each operation is checked against the catalog as of the end of the
//! log, and applied to it. If one fails, all are taken back.

use bytes::BufMut as _;

use super::batch::{Batch, NewRecords, OVERHEAD_BYTES, Span};
use super::catalog::{
    Catalog, Cut, DEFAULT_ID, Edit, Extent, POSITION_BYTES_MAX, STREAM_BYTES_MAX, position_bytes,
    stream_bytes,
};
use super::entry::{Change, Receipt, millis};
use super::operation::{
    Action, NOTE_BYTES_MAX, Name, OPERATIONS_MAX, Operation, PARTITIONS_MAX, Position, StreamError,
    StreamRefusal, TrimTo,
};
use super::producers::{Key, ProducerChange, Sequence, Written};
use crate::config::Retention;
use crate::io::SubmitError;

/// The most producers that one entry forgets.
const FORGOTTEN_MAX: usize = 64;

/// The catalog as of the end of a leader's log, with the requests that it is about to append.
#[derive(Debug)]
pub(crate) struct Tip {
    pub(crate) catalog: Catalog,
    /// The inverses of the edits whose entries are not in the log yet, the oldest first.
    undo: Vec<Edit>,
}

impl Tip {
    pub(crate) const fn new(catalog: Catalog) -> Self {
        Self { catalog, undo: Vec::new() }
    }

    /// Returns the argument for [`Self::roll_back`] that leads back to this moment.
    pub(crate) const fn savepoint(&self) -> usize {
        self.undo.len()
    }

    pub(crate) fn roll_back(&mut self, savepoint: usize) {
        for edit in self.undo.drain(savepoint.min(self.undo.len())..).rev() {
            self.catalog.edit(edit);
        }
    }

    /// Records that all edits so far are in the log.
    pub(crate) fn release(&mut self) {
        self.undo.clear();
    }
}

/// Finds where a trim cuts the stream with an id. That needs the index.
pub(crate) type FindCut<'a> = dyn Fn(u64, &Extent, TrimTo) -> Result<Cut, SubmitError> + 'a;

/// An entry of the kind Append that is being made.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    tip: &'a mut Tip,
    receipt: Receipt,
    results: Vec<u64>,
    log_ms: u64,
    changes: Vec<u8>,
    batches: Vec<u8>,
    /// The number of new records of `default`.
    record_count: u32,
}

/// The body of an entry, ready to be proposed.
#[derive(Debug, Default)]
pub(crate) struct Drafted {
    pub(crate) pieces: [Vec<u8>; 3],
    /// The number for the entry's header.
    pub(crate) record_count: u32,
    pub(crate) results: Vec<u64>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(tip: &'a mut Tip, receipt: Receipt, log_ms: u64) -> Self {
        let (results, changes, batches) = (Vec::new(), Vec::new(), Vec::new());
        Self { tip, receipt, results, log_ms, changes, batches, record_count: 0 }
    }

    pub(crate) fn finish(self) -> Drafted {
        let head = self.receipt.encode(&self.results, self.changes.len());
        let pieces = [head, self.changes, self.batches];
        Drafted { pieces, record_count: self.record_count, results: self.results }
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.tip.catalog
    }

    /// Adds the operations of a request. After an error the caller must roll the tip back.
    pub(crate) fn add_all(
        &mut self,
        operations: &[Operation],
        find_cut: &FindCut<'_>,
    ) -> Result<(), SubmitError> {
        for (at, operation) in operations.iter().enumerate() {
            let Operation { stream, stream_id, action } = operation;
            let refuse = |why| SubmitError::Stream(StreamError { stream: stream.clone(), why });
            let found = self.catalog().find(stream.as_str()).map(|(id, found)| (id, found.extent));
            check(operation, &operations[..at])
                .map_err(|why| refuse(StreamRefusal::Invalid(why)))?;
            let result = match (found, action) {
                (Some((id, _)), _) if stream_id.is_some_and(|named| named != id) => {
                    Err(StreamRefusal::Recreated)
                }
                (None, Action::Create(_)) if stream.split().1 > 0 => Err(StreamRefusal::Invalid(
                    "this names a partition, which only Kafka's clients add: choose a name without a colon",
                )),
                (None, _) if stream.split().1 > 0 => Err(StreamRefusal::NotFound),
                (None, Action::Append { records, expect_next }) if stream_id.is_none() => self
                    .create(stream, Retention::default())
                    .and_then(|id| self.append(id, NewRecords::Whole(records), *expect_next)),
                (None, Action::Create(limits)) if stream_id.is_none() => {
                    self.create(stream, merged(Retention::default(), limits))
                }
                (None, Action::Partition { count, create: Some(limits) })
                    if stream_id.is_none() =>
                {
                    let created = self.create(stream, merged(Retention::default(), limits));
                    created.and_then(|id| self.partition(stream, id, *count))
                }
                (None, _) => Err(StreamRefusal::NotFound),
                (Some((id, _)), Action::Append { records, expect_next }) => {
                    self.append(id, NewRecords::Whole(records), *expect_next)
                }
                (Some((id, _)), Action::Position { consumer, next_seq, expect_seq, note }) => {
                    let position =
                        next_seq.map(|next_seq| Position { next_seq, note: note.clone() });
                    self.position(id, consumer, position, *expect_seq)
                }
                (Some((_, Extent { next_seq, .. })), Action::Trim(TrimTo::Before(before)))
                    if *before > next_seq =>
                {
                    Err(StreamRefusal::Future { next_seq })
                }
                (Some((id, extent)), Action::Trim(to)) => {
                    Ok(self.trim(id, find_cut(id, &extent, *to)?))
                }
                (Some((id, extent)), Action::Create(limits)) => {
                    let is_same = merged(Retention::default(), limits) == extent.retention;
                    if is_same { Ok(id) } else { Err(StreamRefusal::Exists) }
                }
                (Some((id, extent)), Action::Configure(limits)) => {
                    self.change_all(stream, &Change::Configure(merged(extent.retention, limits)));
                    Ok(id)
                }
                (Some((id, _)), Action::Delete) => {
                    self.change_all(stream, &Change::Delete);
                    Ok(id)
                }
                (Some(_), Action::Partition { create: Some(_), .. }) => Err(StreamRefusal::Exists),
                (Some((_, _)), Action::Partition { count, .. })
                    if *count as usize <= self.catalog().partitions(stream).len() =>
                {
                    Err(StreamRefusal::Invalid(
                        "it has as many partitions or more, and none can be removed",
                    ))
                }
                (Some((id, _)), Action::Partition { count, .. }) => {
                    self.partition(stream, id, *count)
                }
            };
            self.results.push(result.map_err(refuse)?);
        }
        Ok(())
    }

    /// Makes a producer known, unless it is.
    pub(crate) fn register(&mut self, producer: u64) -> Result<(), SubmitError> {
        let key = (self.receipt.client.clone(), producer);
        self.admit(&key, None)
            .map_err(|why| SubmitError::Stream(StreamError { stream: Name::default_stream(), why }))
    }

    /// Adds the append of a producer. A repetition adds only the earlier result: when this entry is
    /// committed, the earlier one is, too.
    pub(crate) fn add_batch(
        &mut self,
        sequence: Sequence,
        append: &Operation,
        find_cut: &FindCut<'_>,
    ) -> Result<(), SubmitError> {
        let stream = &append.stream;
        let refuse = |why| SubmitError::Stream(StreamError { stream: stream.clone(), why });
        let key = (self.receipt.client.clone(), sequence.producer);
        let count = u32::try_from(append.records().len()).expect("far below 4 billion");
        let known = self.catalog().producers.check(&key, stream, sequence, count);
        if let Some(first_seq) = known.map_err(refuse)? {
            self.results.push(first_seq);
            return Ok(());
        }
        self.admit(&key, Some(stream)).map_err(refuse)?;
        self.add_all(std::slice::from_ref(append), find_cut)?;
        let batch = Written { first: sequence.first, count, first_seq: self.results[0] };
        let (log_ms, stream, epoch) = (self.log_ms, stream.clone(), sequence.epoch);
        let write = ProducerChange::Write { log_ms, stream, epoch, batch };
        self.change(DEFAULT_ID, Change::Producer(key, write));
        Ok(())
    }

    /// Makes room for a producer that registers or writes to a stream, and adds it if it is unknown.
    fn admit(&mut self, key: &Key, stream: Option<&Name>) -> Result<(), StreamRefusal> {
        let bytes = self.catalog().producers.growth(key, stream);
        if bytes == 0 {
            return Ok(());
        }
        for _ in 0..FORGOTTEN_MAX {
            let Some(old) = self.catalog().producers.next_to_forget(key, bytes, self.log_ms) else {
                break;
            };
            self.change(DEFAULT_ID, Change::Producer(old, ProducerChange::Forget));
        }
        if !self.catalog().producers.has_room(&key.0, bytes) {
            return Err(StreamRefusal::TooManyProducers);
        }
        if !self.catalog().producers.knows(key) {
            let add = ProducerChange::Add { log_ms: self.log_ms, is_registered: stream.is_none() };
            self.change(DEFAULT_ID, Change::Producer(key.clone(), add));
        }
        Ok(())
    }

    /// Adds the values of a plain submit.
    pub(crate) fn add_values(
        &mut self,
        values: &[bytes::Bytes],
        expect_next: Option<u64>,
    ) -> Result<(), SubmitError> {
        let next_seq = self.extent(DEFAULT_ID).next_seq;
        let appended = self.append(DEFAULT_ID, NewRecords::Values(values), expect_next);
        self.results.push(appended.map_err(|_| SubmitError::Conflict { next_seq })?);
        Ok(())
    }

    /// Trims a stream, unless it begins later already. Returns its first record.
    pub(crate) fn trim(&mut self, id: u64, cut: Cut) -> u64 {
        let own = self.extent(id).cut;
        if (cut.first_seq, cut.oldest_ms) > (own.first_seq, own.oldest_ms) {
            self.change(id, Change::Trim(cut));
        }
        cut.first_seq.max(own.first_seq)
    }

    fn extent(&self, id: u64) -> Extent {
        self.catalog().get(id).expect("the stream was looked up").extent
    }

    fn change(&mut self, id: u64, change: Change) -> u64 {
        change.encode(id, &mut self.changes);
        self.tip.undo.extend(self.tip.catalog.change(id, change));
        id
    }

    /// Makes a change of all partitions of a stream.
    fn change_all(&mut self, stream: &Name, change: &Change) {
        for id in self.catalog().partitions(stream) {
            self.change(id, change.clone());
        }
    }

    fn partition(&mut self, stream: &Name, id: u64, count: u32) -> Result<u64, StreamRefusal> {
        let (present, retention) =
            (self.catalog().partitions(stream).len(), self.extent(id).retention);
        for name in (0..count).skip(present).filter_map(|number| stream.partition(number)) {
            self.create(&name, retention)?;
        }
        Ok(id)
    }

    fn create(&mut self, name: &Name, retention: Retention) -> Result<u64, StreamRefusal> {
        if self.catalog().bytes().0 + stream_bytes(name) > STREAM_BYTES_MAX {
            return Err(StreamRefusal::TooManyStreams);
        }
        Ok(self.change(self.catalog().next_id, Change::Create(name.clone(), retention)))
    }

    fn append(
        &mut self,
        stream: u64,
        records: NewRecords<'_>,
        expect_next: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        let Extent { next_seq, total_bytes, greatest_ms, retention, .. } = self.extent(stream);
        if expect_next.is_some_and(|expected| expected != next_seq) {
            return Err(StreamRefusal::Conflict { next_seq });
        }
        let count = u32::try_from(records.len()).expect("far below 4 billion");
        let span = Span {
            stream,
            first_seq: next_seq,
            count,
            log_ms: self.log_ms,
            bytes_before: total_bytes,
        };
        let Receipt { time_of_day_ms, ref client, .. } = self.receipt;
        let times = (greatest_ms.max(records.greatest_ms(time_of_day_ms)), time_of_day_ms);
        let start = self.batches.len();
        Batch::encode(&mut self.batches, &span, times, client, records);
        let batch = Batch::decode(&mut &self.batches[start..]).expect("it was just encoded");
        let bytes = batch.bytes.len() as u64 + OVERHEAD_BYTES;
        if let Some(limit) = retention.bytes.filter(|limit| bytes > *limit) {
            return Err(StreamRefusal::TooLarge { bytes, limit });
        }
        self.tip.undo.extend(self.tip.catalog.append(&batch));
        self.record_count += if stream == DEFAULT_ID { count } else { 0 };
        Ok(next_seq)
    }

    fn position(
        &mut self,
        id: u64,
        consumer: &Name,
        new: Option<Position>,
        expect_seq: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        let stream = self.catalog().get(id).expect("the stream was looked up");
        let old = stream.consumers.get(consumer);
        let position = old.map_or(0, |old| old.next_seq);
        if expect_seq.is_some_and(|expected| expected != position) {
            return Err(StreamRefusal::Moved { consumer: consumer.clone(), position });
        }
        let next_seq = stream.extent.next_seq;
        if new.as_ref().is_some_and(|new| new.next_seq > next_seq) {
            return Err(StreamRefusal::Future { next_seq });
        }
        let bytes =
            |position: Option<&Position>| position.map_or(0, |at| position_bytes(consumer, at));
        if self.catalog().bytes().1 - bytes(old) + bytes(new.as_ref()) > POSITION_BYTES_MAX {
            return Err(StreamRefusal::TooManyPositions);
        }
        Ok(self.change(id, Change::Position(consumer.clone(), new)))
    }
}

/// Checks what does not depend on the catalog. `earlier` are the operations before this one.
fn check(operation: &Operation, earlier: &[Operation]) -> Result<(), &'static str> {
    let appends =
        |other: &Operation| other.stream == operation.stream && !other.records().is_empty();
    Err(match &operation.action {
        _ if earlier.len() >= OPERATIONS_MAX => "the request has too many parts: split it",
        Action::Append { records, .. } if records.is_empty() => "an append has one record at least",
        Action::Position { next_seq: Some(0), .. } => "a position is 1 at least",
        Action::Position { note, .. } if note.len() > NOTE_BYTES_MAX => {
            "a note has at most 255 bytes"
        }
        Action::Trim(_) if earlier.iter().any(appends) => "a trim must come before the appends",
        Action::Create(_) | Action::Configure(_) if operation.stream.is_default() => {
            "it always exists, and its limits are in [retention] of the nodes' configuration"
        }
        Action::Delete if operation.stream.is_default() => "it cannot be deleted: trim it instead",
        Action::Partition { create: None, .. } if operation.stream.is_default() => {
            "it has one partition"
        }
        Action::Partition { count, .. } if !(1..=PARTITIONS_MAX).contains(count) => {
            "a stream has 1 to 100 partitions"
        }
        Action::Configure(_) | Action::Delete | Action::Partition { .. }
            if operation.stream.split().1 > 0 =>
        {
            "it is a partition: name the stream without its number, which changes all partitions"
        }
        Action::Partition { .. }
        | Action::Append { .. }
        | Action::Position { .. }
        | Action::Trim(_)
        | Action::Create(_)
        | Action::Configure(_)
        | Action::Delete => return Ok(()),
    })
}

/// Returns limits with those replaced that `new` sets, and those removed that are 0 in it.
fn merged(old: Retention, new: &Retention) -> Retention {
    let limit = |old: Option<u64>, new: Option<u64>| new.or(old).filter(|limit| *limit > 0);
    Retention {
        age: limit(old.age.map(millis), new.age.map(millis)).map(std::time::Duration::from_millis),
        bytes: limit(old.bytes, new.bytes),
        records: limit(old.records, new.records),
    }
}

/// Returns the checksum of what operations change. As with a plain submit, conditions do not count.
pub(crate) fn digest_of(operations: &[Operation]) -> u32 {
    let mut digest = 0;
    let mut small = Vec::with_capacity(64);
    for Operation { stream, action, .. } in operations {
        small.clear();
        crate::text::put_text(&mut small, stream.as_str());
        let limits = |limits: &Retention| [limits.age.map(millis), limits.bytes, limits.records];
        let (tag, numbers) = match action {
            Action::Append { records, .. } => (0, [Some(records.len() as u64), None, None]),
            Action::Position { consumer, next_seq, note, .. } => {
                crate::text::put_text(&mut small, consumer.as_str());
                small.put_slice(note.as_bytes());
                (1, [*next_seq, None, None])
            }
            Action::Trim(TrimTo::Before(seq)) => (2, [Some(*seq), None, None]),
            Action::Trim(TrimTo::Keep(count)) => (3, [Some(*count), None, None]),
            Action::Trim(TrimTo::OlderThan(age)) => (4, [Some(millis(*age)), None, None]),
            Action::Create(retention) => (5, limits(retention)),
            Action::Configure(retention) => (6, limits(retention)),
            Action::Delete => (7, [None; 3]),
            Action::Partition { count, create } => {
                small.put_u32_le(*count);
                create.as_ref().map_or((8, [None; 3]), |retention| (9, limits(retention)))
            }
        };
        small.put_u8(tag);
        for number in numbers {
            small.put_u8(u8::from(number.is_some()));
            number.into_iter().for_each(|number| small.put_u64_le(number));
        }
        digest = crc32c::crc32c_append(digest, &small);
        if let Action::Append { records, .. } = action {
            NewRecords::Whole(records)
                .encode(&mut |piece| digest = crc32c::crc32c_append(digest, piece));
        }
    }
    digest
}
