//! The meaning of streams: a map from names to lists. It knows no entry, no index and no cleaning, and
//! shares no logic with the catalog.
//!
//! A list remembers which batches of idempotent producers it has got, so the model needs no windows.
//!
//! A leader chooses when retention acts. So the first record of a stream is known only within bounds.

pub(super) mod compaction;
mod groups;
mod imports;
mod needs;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tercet_replica::{Command, Request, RequestName};
use tercet_streams::{
    Action, ConsumerName, ImportInfo, Name, NewRecord, Operation, Position, ProducerEpoch,
    Retention, Sequence, StreamError, StreamRecord, StreamRefusal, TrimTo,
};

use self::compaction::{OpenPass, Passes};
use self::groups::Group;
pub(super) use self::needs::{OpenJobs, STILL_NEEDED};
use self::transactions::{Parts, Transactor};

/// An offset that only Kafka's clients see.
pub(super) const NEGATIVE_OFFSET: u64 = tercet_streams::seq_of_offset(-2);
/// The settings of a topic that have an effect, and the value that gives records the leader's time.
pub(super) const BATCH_BYTES: &str = "max.message.bytes";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(super) const APPEND_TIME: &str = "LogAppendTime";
/// The bounds of what a request adds to the size of a stream apart from its records, in bytes.
const OVERHEAD: (u64, u64) = (256, 400);
/// The most that a record adds apart from its parts, in bytes.
const RECORD_OVERHEAD: u64 = 24;
/// The number at which the sequences of a producer wrap.
pub(super) const SEQUENCES: u32 = 1 << 31;
/// The number of a producer's latest batches in a stream whose repetition is recognised.
const REPEATABLE: usize = 5;

/// The records that one operation has appended.
#[derive(Clone, Copy, Debug)]
struct Batch {
    first: u64,
    next: u64,
    log_ms: u64,
    /// The bounds of the size. That of a record from before the catalog is only estimated.
    bytes: (u64, u64),
    /// The name, if an idempotent producer has sent it.
    sequence: Option<Sequence>,
}

/// All that a stream has ever held. A stream that is created again has a new list.
#[derive(Default, Debug)]
pub(super) struct List {
    pub(super) records: Vec<StreamRecord>,
    batches: Vec<Batch>,
}

impl List {
    /// Adds the records of one operation. `times` are the log time and the leader's time of day, and `bytes` the
    /// bounds of the size.
    pub(super) fn push(
        &mut self,
        (action, name): (&Action, &RequestName),
        times: (u64, u64),
        (bytes, is_stamped): ((u64, u64), bool),
    ) {
        let (first, records) = (self.records.len() as u64 + 1, records_of(action));
        self.records.extend((first..).zip(&records).map(|(seq, new)| StreamRecord {
            seq,
            time_ms: new.time_ms.filter(|_| !is_stamped).unwrap_or(times.1),
            value: new.value.clone(),
            key: new.key.clone(),
            headers: new.headers.to_vec(),
        }));
        let next = first + records.len() as u64;
        let sequence = if let RequestName::Producer(it) = name { Some(*it) } else { None };
        self.batches.push(Batch { first, next, log_ms: times.0, bytes, sequence });
    }

    /// Adds the marker of an abort at a log time. It takes a number, and no reader gets its record.
    pub(super) fn push_marker(&mut self, log_ms: u64) {
        let marker = Action::Append { records: vec![NewRecord::default()], expect_next: None };
        self.push((&marker, &RequestName::None), (log_ms, 0), (OVERHEAD, false));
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

    /// Returns the batches of a producer before the record `next`, trimmed or not, the newest first.
    fn batches_of(&self, producer: u64, next: u64) -> impl Iterator<Item = (Sequence, &Batch)> {
        let named = self.batches(1, next).iter().rev().filter_map(|it| Some((it.sequence?, it)));
        named.filter(move |(sequence, _)| sequence.producer == producer)
    }

    /// Returns the bounds of the size of these records.
    pub(super) fn bytes(&self, first: u64, next: u64) -> (u64, u64) {
        let sizes = self.batches(first, next).iter().map(|batch| batch.bytes);
        sizes.fold((0, 0), |sum, bytes| (sum.0 + bytes.0, sum.1 + bytes.1))
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "no other action has records")]
fn records_of(action: &Action) -> Vec<NewRecord> {
    match action {
        Action::Append { records, .. } => records.clone(),
        Action::Produce { batch, .. } => batch.to_records(),
        _ => Vec::new(),
    }
}

/// Returns the bounds of what an operation adds to the size of its stream.
pub(super) fn size_of_batch(operation: &Operation) -> (u64, u64) {
    if let Action::Produce { batch, .. } = &operation.action
        && batch.has_times()
        && !operation.stream.is_default()
    {
        return (batch.bytes() as u64 + OVERHEAD.0, batch.bytes() as u64 + OVERHEAD.1);
    }
    let records = records_of(&operation.action);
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
    /// The settings of its topic.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) consumers: BTreeMap<ConsumerName, Position>,
    /// The consumers whose offsets here expire with their groups.
    pub(super) of_groups: BTreeSet<ConsumerName>,
    pub(super) passes: Rc<Passes>,
    pub(super) open_pass: Option<OpenPass>,
    /// The number up to which a client has asked for passes.
    pub(super) wanted_seq: u64,
    pub(super) parts: Parts,
    pub(super) import: Option<ImportInfo>,
    /// The jobs that its queue has not finished, if it has one.
    pub(super) jobs: Option<Rc<OpenJobs>>,
}

impl Stream {
    fn new(list: usize, limits: Retention) -> Self {
        let (settings, consumers, passes, open_pass, wanted_seq, parts) = Default::default();
        Self {
            list,
            first: (1, 1),
            next: 1,
            limits,
            settings,
            consumers,
            of_groups: BTreeSet::new(),
            passes,
            open_pass,
            wanted_seq,
            parts,
            import: None,
            jobs: None,
        }
    }

    /// Appends records of at least this size unless they exceed a limit, and returns the number of the first.
    fn append(
        &mut self,
        (records, size): (&[NewRecord], u64),
        limit: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        if self.is_importing() {
            return Err(StreamRefusal::Importing);
        }
        if self.is_compacted() && records.iter().any(|record| record.key.is_none()) {
            return Err(StreamRefusal::KeyMissing);
        }
        // No client sends a size between the two bounds.
        if let Some(limit) = limit.filter(|limit| size > *limit) {
            return Err(StreamRefusal::TooLarge { bytes: 0, limit });
        }
        self.next += records.len() as u64;
        Ok(self.next - records.len() as u64)
    }

    fn produce(
        &mut self,
        records: (&[NewRecord], u64),
        bytes: usize,
    ) -> Result<Outcome, StreamRefusal> {
        let limit = self.settings.get(BATCH_BYTES).map(|it| it.parse().expect("it is a number"));
        if let Some(limit) = limit.filter(|limit| bytes > *limit) {
            return Err(StreamRefusal::BatchTooLarge { bytes, limit });
        }
        let limit = self.limits.bytes.filter(|_| !self.settings.contains_key(RETENTION_BYTES));
        let first = self.append(records, limit)?;
        Ok(match self.settings.get(TIMESTAMP_TYPE).is_some_and(|it| it == APPEND_TIME) {
            true => Outcome::Stamped(self.list, first),
            false => Outcome::Appended(self.list, first),
        })
    }

    fn set_offset(
        &mut self,
        consumer: &ConsumerName,
        next_seq: Option<u64>,
        note: &str,
        is_of_group: bool,
    ) {
        self.of_groups.remove(consumer);
        self.of_groups.extend(next_seq.filter(|_| is_of_group).map(|_| consumer.clone()));
        self.consumers.remove(consumer);
        let new =
            next_seq.map(|next_seq| Position { next_seq, note: note.to_owned(), purged_seq: None });
        self.consumers.extend(new.map(|new| (consumer.clone(), new)));
    }

    /// Lets a new offset remember the removed tombstones ahead of it that its consumer knew of.
    fn note_purged_seq(&mut self, consumer: &ConsumerName, seen: Option<u64>) {
        let known = seen.unwrap_or(u64::MAX).min(self.passes.purged_seq);
        if let Some(position) = self.consumers.get_mut(consumer) {
            position.purged_seq = Some(known).filter(|known| *known > position.next_seq);
        }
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
        let by_age = limits
            .age
            .map(TrimTo::OlderThan)
            .map(|to| self.cut_among_holes(to, self.cut(list, to, log_ms)));
        // A limit of records keeps all survivors or none.
        let cut_before =
            |seq| Some(self.cut_before(list, seq)).filter(|cut| *cut >= self.horizon());
        // The cut may be anywhere in the hole between the last record that goes and the first that stays.
        let least_by_count = limits
            .records
            .and_then(|count| cut_before(self.first_of_last(count.saturating_add(1)) + 1));
        let most_by_count = limits.records.and_then(|count| cut_before(self.first_of_last(count)));
        let by_size = |size: fn(&Batch) -> u64| {
            let mut left = limits.bytes?;
            let is_too_much = |batch: &&Batch| {
                let is_too_much = size(batch) > left;
                left = left.saturating_sub(size(batch));
                is_too_much
            };
            let batches = list.batches(self.first.0.max(self.horizon()), self.next);
            batches.iter().rev().find(is_too_much).map(|batch| batch.next)
        };
        let first =
            |by_age: Option<u64>, by_count, by_size| by_age.max(by_count).max(by_size).unwrap_or(1);
        let is_large = limits.bytes.is_some_and(|limit| self.bytes(list, self.first.0).1 > limit);
        let most = by_size(|batch| batch.bytes.1).max(is_large.then_some(self.horizon()));
        // With this setting the newest batch stays, unless the search for the cut began before it was made.
        let newest = list
            .batches(1, self.next)
            .last()
            .filter(|_| self.settings.contains_key(RETENTION_BYTES));
        let least =
            by_size(|batch| batch.bytes.0).min(Some(newest.map_or(u64::MAX, |it| it.first)));
        (
            first(by_age.map(|bounds| bounds.0), least_by_count, least),
            first(by_age.map(|bounds| bounds.1), most_by_count, most),
        )
    }
}

/// The result of an operation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// The records of the operation go to this list, from this number on.
    Appended(usize, u64),
    /// Like `Appended`, and the records get the leader's time.
    Stamped(usize, u64),
    /// The batch is in its stream already, from this number on.
    Repeated(u64),
    /// The part of an import goes to this list, which then ends at this number.
    Imported(usize, u64),
    /// The first record is within these bounds.
    Trimmed(u64, u64),
    /// The id of the stream with this list.
    Id(usize),
    /// This list gets the marker of an abort. The answer does not say so.
    Marker(usize),
    /// This instance holds its transactional id.
    Holds(ProducerEpoch),
}

/// All streams after some entry of the log.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) streams: BTreeMap<Name, Stream>,
    pub(super) groups: BTreeMap<ConsumerName, Group>,
    pub(super) transactors: BTreeMap<Arc<str>, Transactor>,
    /// Whether an entry has raised the catalog to version 5.
    pub(super) is_extended: bool,
    /// The same for version 6.
    pub(super) has_purged_offsets: bool,
    /// The number of streams that have ever been created.
    pub(super) list_count: usize,
    /// The known producers, and whether each must begin with 0 in a stream that has no batch of it. That
    /// holds from its registration until a stream with one of its batches is deleted.
    producers: BTreeMap<u64, bool>,
}

impl State {
    pub(super) fn new() -> Self {
        let default = Stream::new(0, Retention::default());
        Self {
            streams: [(Name::default_stream(), default)].into(),
            groups: BTreeMap::new(),
            transactors: BTreeMap::new(),
            is_extended: false,
            has_purged_offsets: false,
            list_count: 1,
            producers: BTreeMap::new(),
        }
    }

    pub(super) fn default_stream(&self) -> &Stream {
        &self.streams[tercet_streams::DEFAULT_STREAM]
    }

    /// Carries out a request. After an error the state is useless. `ids` has the known ids of the lists.
    pub(super) fn execute(
        &mut self,
        request: &Request,
        (lists, ids): (&[List], &BTreeMap<usize, u64>),
        log_ms: u64,
    ) -> Result<Vec<Outcome>, StreamError> {
        let operations = request.operations();
        if let Command::Register { producer } = request.command {
            self.producers.entry(producer).or_insert(true);
        }
        if let Command::Group(change) = &request.command {
            self.change_group(change, log_ms).map_err(StreamError::without_stream)?;
        }
        if let Command::Transaction(request) = &request.command {
            return self.transact(request, log_ms);
        }
        if let (RequestName::Producer(sequence), [append]) = (&request.name, operations) {
            let refuse = |why| StreamError { stream: append.stream.clone(), why };
            let mut transaction = None;
            if let Action::Produce { batch, .. } = &append.action
                && let Some((id, instance)) = &batch.transaction
                && self.streams.contains_key(&append.stream)
            {
                self.held_by(id, *instance).map_err(|why| refuse(why.into()))?;
                transaction = Some(id);
            }
            if let Some(first) = self.find_batch(*sequence, append, lists).map_err(refuse)? {
                if transaction.is_some_and(|id| self.streams[&append.stream].parts.lacks(id, first))
                {
                    return Err(refuse(StreamRefusal::SequenceReused));
                }
                return Ok(vec![Outcome::Repeated(first)]);
            }
            // In a transaction each batch has a producer of its own, and the map is copied for each entry.
            if transaction.is_none() {
                self.producers.entry(sequence.producer).or_insert(false);
            }
        }
        let tables = self.tables_configured_by(operations);
        let execute = |(at, operation): (usize, &Operation)| {
            let refuse = |why| StreamError { stream: operation.stream.clone(), why };
            if is_invalid(operation, &operations[..at]) {
                return Err(refuse(StreamRefusal::Invalid("")));
            }
            self.find_or_create(operation, ids).map_err(refuse)?;
            if let Action::GroupSettings(group, changes) = &operation.action {
                self.configure_group(group, changes, log_ms)
                    .map_err(StreamError::without_stream)?;
            }
            if let Action::RequireIdle { group, idle, deletes, prefixes } = &operation.action {
                self.require_idle(group, *idle, *deletes, prefixes)
                    .map_err(StreamError::without_stream)?;
            }
            self.act(operation, lists, log_ms).map_err(refuse)
        };
        let outcomes = operations.iter().enumerate().map(execute).collect::<Result<_, _>>()?;
        let has_both = |operation: &&Operation| {
            let stream = self.streams.get(&operation.stream);
            matches!(
                operation.action,
                Action::Configure(_) | Action::Settings(_) | Action::CreateWith(..)
            ) && stream.is_some_and(|it| it.is_compacted() && it.limits.records.is_some())
        };
        match operations.iter().find(has_both) {
            Some(it) => {
                Err(StreamError { stream: it.stream.clone(), why: StreamRefusal::Invalid("") })
            }
            None => self.check_keys_stay(&tables).map(|()| outcomes),
        }
    }

    /// Returns the number that a producer's batch has got before, or `None` if it is the next one.
    fn find_batch(
        &self,
        sequence: Sequence,
        append: &Operation,
        lists: &[List],
    ) -> Result<Option<u64>, StreamRefusal> {
        let stream = self.streams.get(&append.stream).ok_or(StreamRefusal::NotFound)?;
        let earlier = lists[stream.list].batches_of(sequence.producer, stream.next);
        let latest: Vec<_> = earlier.take(REPEATABLE).collect();
        let count = |batch: &Batch| u32::try_from(batch.next - batch.first).expect("few");
        let expected = match latest.first() {
            None if self.producers.get(&sequence.producer) == Some(&true) => 0,
            None => sequence.first,
            Some((last, _)) if sequence.epoch < last.epoch => {
                return Err(StreamRefusal::StaleEpoch);
            }
            Some((last, _)) if sequence.epoch > last.epoch => 0,
            Some((last, batch)) => (last.first + count(batch)) % SEQUENCES,
        };
        match latest.iter().find(|(other, _)| *other == sequence) {
            Some((_, batch)) => Ok(Some(batch.first)),
            None if sequence.first == expected => Ok(None),
            None => Err(StreamRefusal::OutOfOrder { expected }),
        }
    }

    /// Returns the names of all partitions of a stream.
    fn partitions(&self, topic: &Name) -> Vec<Name> {
        self.streams.keys().filter(|name| name.split().0 == topic.as_str()).cloned().collect()
    }

    fn create(&mut self, name: Name, limits: Retention) {
        let topic = self.streams.get(name.split().0);
        let settings = topic.map(|topic| topic.settings.clone()).unwrap_or_default();
        self.streams.insert(name, Stream { settings, ..Stream::new(self.list_count, limits) });
        self.list_count += 1;
    }

    fn delete(&mut self, name: &Name, lists: &[List]) {
        let stream = self.streams.remove(name).expect("it was found");
        // A stream that this request has created has no list yet.
        let Some(list) = lists.get(stream.list) else { return };
        for (producer, begins_with_zero) in &mut self.producers {
            *begins_with_zero &= list.batches_of(*producer, stream.next).next().is_none();
        }
    }

    fn find_or_create(
        &mut self,
        Operation { stream: name, stream_id, action, .. }: &Operation,
        ids: &BTreeMap<usize, u64>,
    ) -> Result<(), StreamRefusal> {
        let limits = match (self.streams.get(name), stream_id, action) {
            (Some(stream), Some(id), _) if ids.get(&stream.list) != Some(id) => {
                return Err(StreamRefusal::Recreated);
            }
            (Some(_), _, Action::Partition { create: Some(_), .. }) => {
                return Err(StreamRefusal::Exists);
            }
            (Some(_), ..) => return Ok(()),
            (None, ..) if name.split().1 > 0 => return Err(StreamRefusal::NotFound),
            (None, None, Action::Append { .. }) => Retention::default(),
            (
                None,
                None,
                Action::Create(limits)
                | Action::CreateWith(limits, _)
                | Action::Partition { create: Some(limits), .. },
            ) => changed(Retention::default(), limits),
            (None, ..) => return Err(StreamRefusal::NotFound),
        };
        self.create(name.clone(), limits);
        if let Action::CreateWith(_, changes) = action {
            self.change_settings(name, changes)?;
        }
        Ok(())
    }

    fn change_settings(
        &mut self,
        name: &Name,
        changes: &[(String, Option<String>)],
    ) -> Result<(), StreamRefusal> {
        let old = &self.streams[name].settings;
        let mut new = old.clone();
        for (name, value) in changes {
            match value {
                Some(value) => new.insert(name.clone(), value.clone()),
                None => new.remove(name),
            };
        }
        for partition in self.partitions(name) {
            self.streams.entry(partition).and_modify(|it| it.settings.clone_from(&new));
        }
        Ok(())
    }

    fn act(
        &mut self,
        operation @ Operation { stream: name, action, .. }: &Operation,
        lists: &[List],
        log_ms: u64,
    ) -> Result<Outcome, StreamRefusal> {
        let (size, empty) = (size_of_batch(operation).0, List::default());
        if let Action::Commit { group, generation, .. } = action
            && !self.admits_commit(group, *generation)
        {
            return Err(StreamRefusal::OtherGeneration);
        }
        let stream = self.streams.get_mut(name).expect("it was found or created");
        let (list, next_seq) = (stream.list, stream.next);
        match action {
            Action::Append { records, expect_next } => {
                if expect_next.is_some_and(|expected| expected != next_seq) {
                    return Err(StreamRefusal::Conflict { next_seq });
                }
                return Ok(Outcome::Appended(
                    list,
                    stream.append((records, size), stream.limits.bytes)?,
                ));
            }
            Action::Produce { batch, sent_bytes } => {
                let outcome = stream.produce((&batch.to_records(), size), *sent_bytes)?;
                if let Some((id, _)) = &batch.transaction {
                    if batch.opens_transaction {
                        self.open(id, [name], log_ms);
                    }
                    self.enlist(name, id, batch.count())?;
                }
                return Ok(outcome);
            }
            Action::Position { consumer, next_seq: wanted, expect_seq, note, purged_seq } => {
                let has_members =
                    self.groups.get(consumer).is_some_and(|group| group.members.is_some());
                if has_members && stream.of_groups.contains(consumer) && !operation.accepts_loss {
                    return Err(StreamRefusal::HasMembers);
                }
                let old = stream.consumers.get(consumer).map(|old| old.next_seq);
                let position = old.filter(|seq| *seq != NEGATIVE_OFFSET).unwrap_or(0);
                if expect_seq.is_some_and(|expected| expected != position) {
                    return Err(StreamRefusal::Moved { consumer: consumer.clone(), position });
                }
                if wanted.is_some_and(|wanted| wanted > next_seq) {
                    return Err(StreamRefusal::Future { next_seq });
                }
                let is_reset =
                    self.groups.contains_key(consumer) && stream.of_groups.contains(consumer);
                stream.set_offset(consumer, *wanted, note, is_reset);
                if self.has_purged_offsets {
                    stream.note_purged_seq(consumer, *purged_seq);
                }
                stream.parts.supersede(consumer, wanted.is_none());
                if wanted.is_some() {
                    self.note_offset(consumer, false, log_ms);
                }
            }
            Action::Commit { group, next_seq: wanted, note, .. } => {
                stream.set_offset(group, *wanted, note, true);
                stream.parts.supersede(group, wanted.is_none());
                if wanted.is_some() {
                    self.note_offset(group, true, log_ms);
                }
            }
            Action::Trim(TrimTo::Before(seq)) if *seq > next_seq => {
                return Err(StreamRefusal::Future { next_seq });
            }
            Action::Trim(TrimTo::Keep(count)) if stream.may_keep_fewer(*count) => {
                return Err(StreamRefusal::Invalid(""));
            }
            Action::Trim(to) => {
                let list = lists.get(list).unwrap_or(&empty);
                let cut = stream.cut_among_holes(*to, stream.cut(list, *to, log_ms));
                if !operation.accepts_loss {
                    stream.check_unneeded(cut.0)?;
                }
                stream.first = (stream.first.0.max(cut.0), stream.first.1.max(cut.1));
                return Ok(Outcome::Trimmed(stream.first.0, stream.first.1));
            }
            Action::Create(limits) | Action::CreateWith(limits, _) => {
                let changes =
                    if let Action::CreateWith(_, changes) = action { &changes[..] } else { &[] };
                if changed(Retention::default(), limits) != stream.limits
                    || !stream.has_compaction(changes)
                {
                    return Err(StreamRefusal::Exists);
                }
            }
            Action::RequireIdle { .. } | Action::GroupSettings(..) | Action::Queue(..) => {}
            Action::Import(step) => return stream.step_import(step),
            Action::Settings(changes) => self.change_settings(name, changes)?,
            Action::Compact if !stream.is_compacted() => return Err(StreamRefusal::Invalid("")),
            Action::Compact => stream.want_pass(lists.get(list).unwrap_or(&empty), log_ms),
            Action::Configure(limits) => {
                let limits = changed(stream.limits, limits);
                for partition in self.partitions(name) {
                    self.streams.entry(partition).and_modify(|stream| stream.limits = limits);
                }
            }
            Action::Delete => self.partitions(name).iter().for_each(|it| self.delete(it, lists)),
            Action::Partition { count, create } => {
                let limits = stream.limits;
                let all = (0..*count).filter_map(|number| name.partition(number));
                let new: Vec<_> = all.filter(|it| !self.streams.contains_key(it)).collect();
                if new.is_empty() && create.is_none() {
                    return Err(StreamRefusal::Invalid(""));
                }
                new.into_iter().for_each(|partition| self.create(partition, limits));
            }
        }
        Ok(Outcome::Id(list))
    }
}

fn is_invalid(operation: &Operation, earlier: &[Operation]) -> bool {
    match operation.action {
        Action::Append { .. } | Action::Produce { .. } => operation.record_count() == 0,
        Action::Position { next_seq, .. } | Action::Commit { next_seq, .. } => next_seq == Some(0),
        Action::Trim(_) => {
            earlier.iter().any(|other| other.stream == operation.stream && other.record_count() > 0)
        }
        Action::Create(_)
        | Action::CreateWith(..)
        | Action::Configure(_)
        | Action::Compact
        | Action::Delete => operation.stream.is_default(),
        Action::Settings(ref changes) => {
            operation.stream.is_default() && changes.iter().any(|it| it.0 == compaction::POLICY)
        }
        Action::Partition { .. }
        | Action::RequireIdle { .. }
        | Action::GroupSettings(..)
        | Action::Import(_)
        | Action::Queue(..) => false,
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
