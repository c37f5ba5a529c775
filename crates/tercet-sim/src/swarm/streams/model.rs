//! The meaning of streams: a map from names to lists. It knows no entry, no index and no cleaning, and
//! shares no logic with the catalog.
//!
//! A leader chooses when retention acts. So the first record of a stream is known only within bounds.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_replica::{
    Action, Name, NewRecord, Operation, Position, Retention, StreamError, StreamRecord,
    StreamRefusal, TrimTo,
};

/// The bounds of what a request adds to the size of a stream apart from its records, in bytes.
const OVERHEAD: (u64, u64) = (256, 400);
/// The most that a record adds apart from its parts, in bytes.
const RECORD_OVERHEAD: u64 = 24;

/// The records that one operation has appended.
#[derive(Clone, Copy, Debug)]
struct Batch {
    first: u64,
    next: u64,
    log_ms: u64,
    /// The bounds of the size. That of a record from before the catalog is only estimated.
    bytes: (u64, u64),
}

/// All that a stream has ever held. A stream that is created again has a new list.
#[derive(Default, Debug)]
pub(super) struct List {
    pub(super) records: Vec<StreamRecord>,
    batches: Vec<Batch>,
}

impl List {
    /// Adds the records of one operation. `times` are the log time and the leader's time of day.
    pub(super) fn push(&mut self, records: &[NewRecord], times: (u64, u64), is_estimated: bool) {
        let first = self.records.len() as u64 + 1;
        self.records.extend((first..).zip(records).map(|(seq, new)| StreamRecord {
            seq,
            time_ms: new.time_ms.unwrap_or(times.1),
            value: new.value.clone(),
            key: new.key.clone(),
            headers: new.headers.to_vec(),
        }));
        let bytes = if is_estimated { (0, u64::from(u32::MAX)) } else { size_of_batch(records) };
        let next = first + records.len() as u64;
        self.batches.push(Batch { first, next, log_ms: times.0, bytes });
    }

    /// Returns the records from `first` to before `next`, as far as there are any.
    pub(super) fn between(&self, first: u64, next: u64) -> &[StreamRecord] {
        let at = |seq| self.records.partition_point(|record| record.seq < seq);
        &self.records[at(first.min(next))..at(next)]
    }

    /// Returns the batches with the records from `first` to before `next`.
    fn batches(&self, first: u64, next: u64) -> &[Batch] {
        let end = self.batches.partition_point(|batch| batch.next <= next);
        &self.batches[self.batches.partition_point(|batch| batch.next <= first).min(end)..end]
    }

    /// Returns the bounds of the size of these records.
    pub(super) fn bytes(&self, first: u64, next: u64) -> (u64, u64) {
        let sizes = self.batches(first, next).iter().map(|batch| batch.bytes);
        sizes.fold((0, 0), |sum, bytes| (sum.0 + bytes.0, sum.1 + bytes.1))
    }
}

fn size_of_batch(records: &[NewRecord]) -> (u64, u64) {
    let bytes: u64 = records.iter().map(|record| record.bytes() as u64).sum();
    (bytes + OVERHEAD.0, bytes + OVERHEAD.1 + RECORD_OVERHEAD * records.len() as u64)
}

/// A stream after some entry of the log.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    /// The position of its [`List`]. That of `default` is 0.
    pub(super) list: usize,
    /// The lowest and the highest number that its first record may have.
    pub(super) first: (u64, u64),
    pub(super) next: u64,
    pub(super) limits: Retention,
    pub(super) consumers: BTreeMap<Name, Position>,
}

impl Stream {
    fn new(list: usize, limits: Retention) -> Self {
        Self { list, first: (1, 1), next: 1, limits, consumers: BTreeMap::new() }
    }

    /// Returns where a trim before this record cuts. `default` keeps whole requests.
    fn cut_before(&self, list: &List, seq: u64) -> u64 {
        let batch = list.batches(seq, self.next).first().filter(|_| self.list == 0);
        batch.map_or(seq, |batch| batch.first)
    }

    fn cut(&self, list: &List, to: TrimTo, log_ms: u64) -> u64 {
        match to {
            TrimTo::Before(seq) => self.cut_before(list, seq),
            TrimTo::Keep(count) => self.cut_before(list, self.next.saturating_sub(count)),
            TrimTo::OlderThan(age) => {
                let is_young = |batch: &&Batch| {
                    Duration::from_millis(log_ms.saturating_sub(batch.log_ms)) <= age
                };
                let batches = list.batches(self.first.0, self.next);
                batches.iter().find(is_young).map_or(self.next, |batch| batch.first)
            }
        }
    }

    /// Returns the bounds of the first record that these limits keep at a log time.
    pub(super) fn kept_by(&self, list: &List, limits: &Retention, log_ms: u64) -> (u64, u64) {
        let trims = [limits.age.map(TrimTo::OlderThan), limits.records.map(TrimTo::Keep)];
        let cut = trims.into_iter().flatten().map(|to| self.cut(list, to, log_ms)).max();
        let by_size = |size: fn(&Batch) -> u64| {
            let mut left = limits.bytes?;
            let is_too_much = |batch: &&Batch| {
                let is_too_much = size(batch) > left;
                left = left.saturating_sub(size(batch));
                is_too_much
            };
            let batches = list.batches(self.first.0, self.next);
            batches.iter().rev().find(is_too_much).map(|batch| batch.next)
        };
        let first = |by_size: Option<u64>| cut.max(by_size).unwrap_or(1);
        (first(by_size(|batch| batch.bytes.0)), first(by_size(|batch| batch.bytes.1)))
    }
}

/// The result of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// The records of the operation go to this list, from this number on.
    Appended(usize, u64),
    /// The first record is within these bounds.
    Trimmed(u64, u64),
    /// The id of the stream with this list.
    Id(usize),
}

/// All streams after some entry of the log.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) streams: BTreeMap<Name, Stream>,
    /// The number of streams that have ever been created.
    pub(super) list_count: usize,
}

impl State {
    pub(super) fn new() -> Self {
        let default = Stream::new(0, Retention::default());
        Self { streams: [(Name::default_stream(), default)].into(), list_count: 1 }
    }

    pub(super) fn default_stream(&self) -> &Stream {
        &self.streams[tercet_replica::DEFAULT_STREAM]
    }

    /// Carries out a request. After an error the state is useless. `ids` has the known ids of the lists.
    pub(super) fn execute(
        &mut self,
        operations: &[Operation],
        (lists, ids): (&[List], &BTreeMap<usize, u64>),
        log_ms: u64,
    ) -> Result<Vec<Outcome>, StreamError> {
        let execute = |(at, operation): (usize, &Operation)| {
            let refuse = |why| StreamError { stream: operation.stream.clone(), why };
            if is_invalid(operation, &operations[..at]) {
                return Err(refuse(StreamRefusal::Invalid("")));
            }
            self.find_or_create(operation, ids).map_err(refuse)?;
            self.act(operation, lists, log_ms).map_err(refuse)
        };
        operations.iter().enumerate().map(execute).collect()
    }

    fn find_or_create(
        &mut self,
        Operation { stream: name, stream_id, action }: &Operation,
        ids: &BTreeMap<usize, u64>,
    ) -> Result<(), StreamRefusal> {
        let limits = match (self.streams.get(name), stream_id, action) {
            (Some(stream), Some(id), _) if ids.get(&stream.list) != Some(id) => {
                return Err(StreamRefusal::Recreated);
            }
            (Some(_), ..) => return Ok(()),
            (None, None, Action::Append { .. }) => Retention::default(),
            (None, None, Action::Create(limits)) => changed(Retention::default(), limits),
            (None, ..) => return Err(StreamRefusal::NotFound),
        };
        self.streams.insert(name.clone(), Stream::new(self.list_count, limits));
        self.list_count += 1;
        Ok(())
    }

    fn act(
        &mut self,
        Operation { stream: name, action, .. }: &Operation,
        lists: &[List],
        log_ms: u64,
    ) -> Result<Outcome, StreamRefusal> {
        let stream = self.streams.get_mut(name).expect("it was found or created");
        let (list, next_seq) = (stream.list, stream.next);
        match action {
            Action::Append { records, expect_next } => {
                if expect_next.is_some_and(|expected| expected != next_seq) {
                    return Err(StreamRefusal::Conflict { next_seq });
                }
                // No client sends a size between the two bounds.
                let bytes = size_of_batch(records).0;
                if let Some(limit) = stream.limits.bytes.filter(|limit| bytes > *limit) {
                    return Err(StreamRefusal::TooLarge { bytes: 0, limit });
                }
                stream.next += records.len() as u64;
                return Ok(Outcome::Appended(list, next_seq));
            }
            Action::Position { consumer, next_seq: wanted, expect_seq, note } => {
                let position = stream.consumers.remove(consumer).map_or(0, |old| old.next_seq);
                if expect_seq.is_some_and(|expected| expected != position) {
                    return Err(StreamRefusal::Moved { consumer: consumer.clone(), position });
                }
                if wanted.is_some_and(|wanted| wanted > next_seq) {
                    return Err(StreamRefusal::Future { next_seq });
                }
                let new = wanted.map(|next_seq| Position { next_seq, note: note.clone() });
                stream.consumers.extend(new.map(|new| (consumer.clone(), new)));
            }
            Action::Trim(TrimTo::Before(seq)) if *seq > next_seq => {
                return Err(StreamRefusal::Future { next_seq });
            }
            Action::Trim(to) => {
                let cut = stream.cut(lists.get(list).unwrap_or(&List::default()), *to, log_ms);
                stream.first = (stream.first.0.max(cut), stream.first.1.max(cut));
                return Ok(Outcome::Trimmed(stream.first.0, stream.first.1));
            }
            Action::Create(limits) if changed(Retention::default(), limits) != stream.limits => {
                return Err(StreamRefusal::Exists);
            }
            Action::Create(_) => {}
            Action::Configure(limits) => stream.limits = changed(stream.limits, limits),
            Action::Delete => drop(self.streams.remove(name)),
            Action::Partition { .. } => unreachable!("no client of the swarm asks for partitions"),
        }
        Ok(Outcome::Id(list))
    }
}

fn is_invalid(operation: &Operation, earlier: &[Operation]) -> bool {
    match operation.action {
        Action::Append { .. } => operation.records().is_empty(),
        Action::Position { next_seq, .. } => next_seq == Some(0),
        Action::Trim(_) => earlier
            .iter()
            .any(|other| other.stream == operation.stream && !other.records().is_empty()),
        Action::Create(_) | Action::Configure(_) | Action::Delete => operation.stream.is_default(),
        Action::Partition { .. } => false,
    }
}

/// Returns the limits after a change, in which 0 removes one.
fn changed(old: Retention, new: &Retention) -> Retention {
    fn one<T: Default + PartialEq>(old: Option<T>, new: Option<T>) -> Option<T> {
        new.map_or(old, |new| (new != T::default()).then_some(new))
    }
    Retention {
        age: one(old.age, new.age),
        bytes: one(old.bytes, new.bytes),
        records: one(old.records, new.records),
    }
}
