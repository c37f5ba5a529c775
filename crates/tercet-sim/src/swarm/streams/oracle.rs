//! Compares all that nodes and clients see with the model (`model.rs`).
//!
//! The log gives the oracle only the order of the requests, and their times, which `time.rs` checks. It carries
//! them out itself, and keeps the state after each entry. An answer names its entry, so it has one right value.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Invariant, Message, NodeId, Violation};
use tercet_replica::{
    Command, Replica, Request, RequestId, SubmitError, Submitted, Unlisted, VERSION_MIN,
    head_message, records_of,
};
use tercet_streams::{
    Action, ClientName, ConsumerName, GroupChange, ImportAction, Isolation, Name, Need, Operation,
    Position, ReadError, RecordPage, Retention, Start, StreamError, StreamInfo, StreamRefusal,
    TransactionRefusal, TrimTo, swept_groups,
};
use tercet_wal::{Entry, KIND_APPEND, KIND_RECORDS, KIND_RELOCATE, MemDisk};

use super::delivery::Delivery;
use super::extended::{Extension, Initiative};
use super::model::{List, Outcome, STILL_NEEDED, State, Stream, size_of_batch};
use super::queues::history::History;
use super::time::TrueTime;
use super::transactions::intents::Intents;
use crate::swarm::faults::Fault;
use crate::swarm::load::Load;
use crate::swarm::options::Options;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// The kind of the entry that begins the catalog (docs/internals/data-format.md).
const KIND_CATALOG: u8 = 7;

pub(super) fn ensure(holds: bool, invariant: Invariant, facts: impl FnOnce() -> String) -> Found {
    if holds { Ok(()) } else { Err(Violation::new(invariant, facts())) }
}

/// All that an entry tells the oracle about its request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Label(ClientName, RequestId);

impl Label {
    pub(super) fn of(request: &Request) -> Self {
        Self(request.client.clone(), request.label())
    }

    pub(super) fn anonymous(name: &RequestId) -> Self {
        Self(ClientName::ANONYMOUS, name.clone())
    }

    /// Returns whether each repetition gets an entry, though it changes nothing.
    const fn may_repeat(&self) -> bool {
        matches!(self.1, RequestId::Unlisted(Unlisted::Register(_) | Unlisted::Batch(_)))
    }
}

/// How far a node is at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Moment {
    pub(super) catalog: u64,
    pub(super) applied: u64,
    pub(super) is_complete: bool,
    /// Whether the node reports a problem with its index.
    pub(super) has_problem: bool,
}

impl Moment {
    pub(super) fn of(replica: &Replica<MemDisk>) -> Self {
        let (catalog, applied) = (replica.catalog_index(), replica.applied_index());
        let has_problem = replica.streams_problem().is_some();
        Self { catalog, applied, is_complete: replica.streams("").is_ok(), has_problem }
    }
}

/// The arguments of a read.
#[derive(Clone, Debug)]
pub(super) struct Query {
    pub(super) stream: Name,
    pub(super) stream_id: Option<u64>,
    pub(super) start: Start,
    pub(super) limit: usize,
    pub(super) bytes_max: usize,
    pub(super) isolation: Isolation,
}

/// An observation.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most observations are reads")]
pub(super) enum Seen {
    Catalog(NodeId, Moment, Vec<StreamInfo>, Extension),
    /// The record of a group's members, as a node has read it at a catalog index.
    Members(NodeId, u64, ConsumerName, Option<Bytes>),
    Answer(Label, Submitted),
    /// A refusal, with the indexes that were committed when the request was sent and when it was answered.
    Refusal(Label, SubmitError, u64, u64),
    /// A retry was refused for a deleted stream, with the index that was committed when it was answered.
    Deleted(Label, u64),
    /// A retry got its first answer, with the index that was committed when it was sent.
    Remembered(Label, u64),
    /// A read with the moments of its beginning and its end.
    Read(NodeId, Query, [Moment; 2], Result<RecordPage, ReadError>),
}

impl Seen {
    /// Returns the index up to which the oracle must know the log.
    const fn index(&self) -> u64 {
        match self {
            Self::Catalog(_, moment, ..) | Self::Read(_, _, [_, moment], _) => moment.applied,
            Self::Answer(_, done) => done.index,
            Self::Refusal(.., index)
            | Self::Deleted(_, index)
            | Self::Remembered(_, index)
            | Self::Members(_, index, ..) => *index,
        }
    }
}

#[derive(Debug)]
pub(super) struct Oracle {
    /// The term, the log time and the state of each committed entry, by its index.
    entries: Vec<(u64, u64, Rc<State>)>,
    true_time: TrueTime,
    lists: Vec<List>,
    /// The id that was seen for each list.
    ids: BTreeMap<usize, u64>,
    /// The first record that was seen for a list at an index.
    firsts: BTreeMap<(usize, u64), u64>,
    /// The index of the entry that begins the catalog, and the first record of `default` after it.
    pub(super) since: Option<(u64, u64)>,
    requests: BTreeMap<Label, Request>,
    /// The results of each committed request, by the indexes of its entries.
    done: BTreeMap<Label, BTreeMap<u64, Vec<Outcome>>>,
    pub(super) delivery: Delivery,
    pub(super) intents: Intents,
    /// It is `None` in a run without queues.
    pub(super) queue_history: Option<History>,
    /// The observations of entries that the oracle does not know yet.
    early: Vec<Seen>,
    default_limits: Retention,
    group_retention: Option<Duration>,
    /// Whether the times of day never fall. A search among records from before the catalog needs that.
    pub(super) has_true_clocks: bool,
    /// Whether no fault corrupts an index. A read may be the first to notice that.
    pub(super) has_sound_indexes: bool,
    /// The version with which the cluster has begun, or to which an operator has raised it.
    pub(super) version: u32,
    /// Whether each stream was created in version 6 or later.
    knows_creations: bool,
}

impl Oracle {
    pub(super) fn new(options: &Options, version: u32, has_queues: bool) -> Self {
        let lacks = |fault| options.plan.iter().all(|planned| planned.fault != fault);
        let config = &options.world;
        let bytes = config.retention.bytes.map(|bytes| bytes.max(config.segment_bytes));
        Self {
            entries: vec![(0, 0, Rc::new(State::new()))],
            true_time: TrueTime::default(),
            lists: vec![List::default()],
            ids: [(0, 0)].into(),
            firsts: BTreeMap::new(),
            since: None,
            requests: BTreeMap::new(),
            done: BTreeMap::new(),
            delivery: Delivery::default(),
            intents: Intents::default(),
            queue_history: has_queues.then(History::default),
            early: Vec::new(),
            default_limits: Retention { bytes, ..config.retention },
            has_true_clocks: [Fault::Jump, Fault::Freeze, Fault::Rate].into_iter().all(lacks),
            has_sound_indexes: lacks(Fault::CorruptIndex),
            group_retention: config.group_retention,
            version,
            knows_creations: version > VERSION_MIN,
        }
    }

    /// Returns the last index that the oracle knows.
    pub(super) const fn index(&self) -> u64 {
        self.entries.len() as u64 - 1
    }

    /// Returns the highest index that the oracle or a node knows to be committed.
    pub(super) fn committed(&self, world: &World) -> u64 {
        let commit = |id| Some(world.replica(id)?.raft()?.commit().0);
        world.node_ids().into_iter().filter_map(commit).fold(self.index(), u64::max)
    }

    fn entry(&self, index: u64) -> &(u64, u64, Rc<State>) {
        &self.entries[usize::try_from(index).expect("the entries are in memory")]
    }

    /// Returns the last entry up to `index` whose term is not after this one.
    pub(super) fn last_of_term(&self, term: u64, index: u64) -> u64 {
        index.min(self.entries.partition_point(|entry| entry.0 <= term) as u64 - 1)
    }

    pub(super) fn state_at(&self, index: u64) -> &State {
        &self.entry(index).2
    }

    pub(super) fn latest(&self) -> &State {
        self.state_at(self.index())
    }

    pub(super) fn list(&self, stream: &Stream) -> &List {
        &self.lists[stream.list]
    }

    /// Returns the id of a stream, if a node has shown it.
    pub(super) fn id_of(&self, stream: &Stream) -> Option<u64> {
        self.ids.get(&stream.list).copied()
    }

    pub(super) fn request(&self, name: &RequestId) -> &Request {
        &self.requests[&Label::anonymous(name)]
    }

    /// Records a request that is about to be sent.
    pub(super) fn expect(&mut self, request: Request) {
        self.requests.insert(Label::of(&request), request);
    }

    // --- the log ---

    /// Carries out the entries that any node has applied since the last call.
    pub(super) fn follow(&mut self, world: &World, load: &Load, watch: &mut Watch) -> Found {
        let before = self.index();
        for replica in world.node_ids().into_iter().filter_map(|id| world.replica(id)) {
            while replica.applied_index() > self.index() {
                // If the entry is corrupt here, another node will show it.
                let found = replica.committed_entries(self.index() + 1).ok().flatten();
                let found = found.filter(|found| found.head.is_none());
                let Some(entries) = found.and_then(|found| found.entries.read().ok()) else {
                    break;
                };
                for entry in &entries {
                    self.true_time.check(&entry.header, world)?;
                    self.apply(entry, load, watch)?;
                }
            }
        }
        if self.index() > before {
            std::mem::take(&mut self.early).into_iter().try_for_each(|seen| self.check(seen))?;
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry, load: &Load, watch: &mut Watch) -> Found {
        let (header, mut state) = (entry.header, Rc::clone(&self.entry(self.index()).2));
        let default = Name::default_stream();
        let initiative = Initiative::of(entry);
        let is_due = header.kind == KIND_APPEND && !state.is_extended;
        ensure(
            initiative.extends == is_due && initiative.upgrades == is_due,
            Invariant::NodeState,
            || {
                format!(
                    "entry {} must raise the catalog to version 5 if it is its first",
                    header.index
                )
            },
        )?;
        if is_due {
            Rc::make_mut(&mut state).is_extended = true;
        }
        if initiative.upgrades_to_6 {
            ensure(self.version > VERSION_MIN, Invariant::NodeState, || {
                format!("entry {} upgrades the catalog to version 6 too early", header.index)
            })?;
            Rc::make_mut(&mut state).has_purged_offsets = true;
        }
        if header.kind == KIND_CATALOG {
            ensure(self.since.is_none(), Invariant::NodeState, || {
                format!("entry {} begins the catalog again", header.index)
            })?;
            let stream = Rc::make_mut(&mut state).streams.get_mut(&default).expect("it stays");
            stream.first.0 = stream.first.1;
            self.since = Some((header.index, stream.next));
            watch.count("a catalog begun");
        } else if header.kind == KIND_RELOCATE {
            watch.count("a relocation");
        } else if let Some(Message::Head { to, .. }) = head_message(entry) {
            let gone = self.state_at(to.index.0).default_stream().next;
            let stream = Rc::make_mut(&mut state).streams.get_mut(&default).expect("it stays");
            match self.since {
                // Each node acts on such a trim in its own time.
                None => stream.first.1 = stream.first.1.max(gone),
                Some((_, plain_end)) if stream.first.1 < plain_end.min(gone) => {
                    watch.count("records from before the catalog relocated");
                }
                Some(_) => watch.count("a log cleaned"),
            }
        } else if header.kind == KIND_APPEND || header.kind == KIND_RECORDS {
            self.apply_request(entry, Rc::make_mut(&mut state), load, watch)?;
        }
        ensure(state.default_stream().next == header.next_seq(), Invariant::SameContent, || {
            format!("{header:?} does not count the records of default")
        })?;
        if let Some(history) = &mut self.queue_history {
            let label = records_of(entry).ok().map(|logged| Label(logged.client, logged.request));
            let request = label.and_then(|label| self.requests.get(&label));
            history.take(entry, request.map_or(&[], Request::operations), &mut state, watch)?;
        }
        self.entries.push((header.term, header.time_ms, state));
        Ok(())
    }

    fn apply_request(
        &mut self,
        entry: &Entry,
        state: &mut State,
        load: &Load,
        watch: &mut Watch,
    ) -> Found {
        let index = entry.header.index;
        let log_ms = entry.header.time_ms;
        let wrong =
            |facts| Violation::new(Invariant::ExactlyOnce, format!("entry {index} {facts}"));
        let logged = records_of(entry).map_err(|error| wrong(error.to_string()))?;
        let label = Label(logged.client, logged.request);
        let request = match &label.1 {
            RequestId::OpenSession { .. } => return Ok(()),
            RequestId::Trim { before: 0 } => return self.apply_own(entry, state, watch),
            RequestId::Trim { before } => {
                let trim = Action::Trim(TrimTo::Before(*before));
                Request::of([Operation::new(Name::default_stream(), trim)])
            }
            _ if self.done.contains_key(&label) && !label.may_repeat() => {
                return Err(wrong(format!("repeats {label:?}")));
            }
            RequestId::Key(_)
            | RequestId::Numbered(_)
            | RequestId::Member(_)
            | RequestId::Unlisted(_)
            | RequestId::Revoke(_) => {
                let probe = || {
                    let mut probes = load.requests.iter().rev();
                    let probe = probes.find(|probe| probe.name.as_ref() == Some(&label.1))?;
                    Some(Request::of_values(probe.values.clone(), None))
                };
                let known = self.requests.get(&label).cloned().or_else(probe);
                known.ok_or_else(|| wrong(format!("has {label:?}, and nobody submitted it")))?
            }
        };
        let outcomes = state
            .execute(&request, (&self.lists, &self.ids), log_ms)
            .map_err(|error| wrong(format!("has {label:?}, which must fail: {error:?}")))?;
        if matches!(label.1, RequestId::Unlisted(_)) {
            self.delivery.check_entry(&request, entry.header.term, &outcomes)?;
        }
        if let Command::Group(GroupChange::Delete(..)) = request.command {
            watch.count("a group deleted");
        }
        self.intents.check_entry(&label, &outcomes, state)?;
        self.lists.resize_with(state.list_count, List::default);
        self.push_markers(&outcomes, log_ms);
        for (operation, outcome) in request.operations().iter().zip(&outcomes) {
            match outcome {
                Outcome::Appended(list, _) | Outcome::Stamped(list, _) => {
                    let batch = (&operation.action, &request.name);
                    let bytes = size_of_batch(operation);
                    let bytes = if self.since.is_some() { bytes } else { (0, u32::MAX.into()) };
                    let times = (log_ms, logged.time_of_day_ms);
                    let is_stamped = matches!(outcome, Outcome::Stamped(..));
                    self.lists[*list].push(batch, times, (bytes, is_stamped));
                    if matches!(batch.0, Action::Produce { batch, .. } if batch.is_compressed()) {
                        watch.count("a batch stored with its compression");
                    }
                    if state.streams.get(&operation.stream).is_some_and(|it| it.import.is_some()) {
                        watch.count("an append after an import");
                    }
                    if is_stamped {
                        watch.count("a batch with the leader's time");
                    }
                }
                Outcome::Imported(list, _) => {
                    let Some(ImportAction::Append(part)) = operation.import() else {
                        unreachable!("only a part is imported")
                    };
                    self.lists[*list].push_imported(part, log_ms);
                    watch.count("a part imported");
                }
                Outcome::Repeated(_) => watch.count("a repeated batch recognised"),
                Outcome::Trimmed(..) | Outcome::Id(_) | Outcome::Marker(_) | Outcome::Holds(_) => {}
            }
        }
        self.done.entry(label).or_default().insert(index, outcomes);
        Ok(())
    }

    fn push_markers(&mut self, outcomes: &[Outcome], log_ms: u64) {
        for outcome in outcomes {
            if let Outcome::Marker(list) = outcome {
                self.lists[*list].push_marker(log_ms);
            }
        }
    }

    /// Carries out an entry without a request.
    fn apply_own(&mut self, entry: &Entry, state: &mut State, watch: &mut Watch) -> Found {
        let (own, log_ms) = (Initiative::of(entry), entry.header.time_ms);
        super::passes::apply((&entry.header, &own), (state, &self.lists), watch)?;
        if own.aborts {
            watch.count("a transaction aborted at its timeout");
            self.push_markers(&state.time_out(log_ms), log_ms);
            self.intents.forget_ended(state);
        }
        if own.removes_consumer {
            watch.count("an idle group swept");
            self.sweep_groups(entry, state, watch)?;
        } else if own.trims {
            watch.count("a trim by retention");
            for stream in state.streams.values_mut() {
                let (least, most) = self.kept(stream, log_ms);
                if !stream.is_importing() {
                    stream.first.1 = stream.first.1.max(most);
                } else if least > stream.first.1 {
                    watch.count("an importing stream kept beyond its limits");
                }
            }
        }
        Ok(())
    }

    /// Removes the groups that an entry names. Each must be idle, and may have no offset whose records remain.
    fn sweep_groups(&self, entry: &Entry, state: &mut State, watch: &mut Watch) -> Found {
        let (index, log_ms) = (entry.header.index, entry.header.time_ms);
        let idle = state.idle_groups(self.group_retention, log_ms);
        let swept = swept_groups(entry);
        for group in &swept {
            let is_needed =
                state.streams.values().any(|stream| stream.has_records_for(group, stream.first.1));
            ensure(idle.contains(group) && !is_needed, Invariant::Durability, || {
                format!("entry {index} removes {group}, which is in use or whose records remain")
            })?;
            state.expire_group(group);
        }
        if swept.len() < idle.len() {
            watch.count("an idle group kept for its records");
        }
        Ok(())
    }

    /// Returns the bounds of the first record that the limits of a stream keep at a log time.
    fn kept(&self, stream: &Stream, log_ms: u64) -> (u64, u64) {
        let limits = if stream.list == 0 { &self.default_limits } else { &stream.limits };
        stream.kept_by(self.list(stream), limits, log_ms)
    }

    // --- observations ---

    /// Checks an observation, as soon as its entry is known.
    pub(super) fn check(&mut self, seen: Seen) -> Found {
        if seen.index() > self.index() {
            self.early.push(seen);
            return Ok(());
        }
        match seen {
            Seen::Catalog(id, moment, infos, extension) => {
                let found = self.check_catalog(moment, &infos);
                found.and_then(|()| self.check_extension(moment, &extension)).map_err(|error| {
                    let facts = format!("the streams of {id} at {moment:?}: {}", error.facts);
                    Violation::new(error.invariant, facts)
                })
            }
            Seen::Members(id, index, name, record) => {
                let group = self.state_at(index).groups.get(&name);
                let right = group.map(|group| group.members.as_ref().map(|(_, record)| record));
                ensure(right == Some(record.as_ref()), Invariant::SameContent, || {
                    format!("{id} reads {record:?} for {name} at {index}, and not {right:?}")
                })
            }
            Seen::Answer(name, done) => self.check_answer(&name, &done),
            Seen::Refusal(name, why, from, last) => self.check_refusal(&name, why, from, last),
            Seen::Deleted(name, index) => {
                let is_true = !self.deleted_streams(&name, index).is_empty();
                ensure(is_true, Invariant::ExactlyOnce, || {
                    format!(
                        "{name:?} was refused for a deleted stream, and entry {index} has all of its own"
                    )
                })
            }
            // A stream that is older than version 6 passes for the one that had its name before. The leader may
            // know of such a stream that is never committed.
            Seen::Remembered(..) if !self.knows_creations => Ok(()),
            Seen::Remembered(name, index) => {
                let deleted = self.deleted_streams(&name, index).pop();
                ensure(deleted.is_none(), Invariant::Durability, || {
                    format!(
                        "{name:?} was acknowledged again, and {deleted:?} was deleted by entry {index}"
                    )
                })
            }
            Seen::Read(id, query, moments, result) => {
                self.check_read(&query, moments, result).map_err(|error| {
                    let facts = format!("{query:?} at {id}, {moments:?}: {}", error.facts);
                    Violation::new(error.invariant, facts)
                })
            }
        }
    }

    /// Checks the answer to an attempt that nobody repeats. `before` was committed when it was sent.
    pub(super) fn check_attempt(
        &mut self,
        (op, request, before): (OpId, &Request, u64),
        answer: &Answer,
        world: &World,
    ) -> Found {
        match answer {
            Answer::Submitted(done) => {
                self.delivery.check_answer(op, request, false)?;
                self.check(Seen::Answer(Label::of(request), done.clone()))
            }
            Answer::Refused { why: why @ SubmitError::Stream(_), .. } => {
                self.delivery.check_answer(op, request, true)?;
                let after = self.committed(world).max(before);
                self.check(Seen::Refusal(Label::of(request), why.clone(), before, after))
            }
            Answer::Refused { .. } => self.delivery.check_answer(op, request, true),
            Answer::Unknown | Answer::Read(_) => Ok(()),
        }
    }

    /// Checks that the log has every request that was acknowledged.
    pub(super) fn check_nothing_waits(&self) -> Found {
        let lost = self.early.first();
        ensure(lost.is_none(), Invariant::Durability, || {
            format!("the log ends at {}, and a node has shown {lost:?}", self.index())
        })
    }

    /// Checks that retention and the sweep have deleted all that they must, `idle_ms` after the last entry.
    pub(super) fn check_expired(&self, infos: &[StreamInfo], idle_ms: u64) -> Found {
        let log_ms = self.entry(self.index()).1 + idle_ms;
        let mut idle = self.latest().idle_groups(self.group_retention, log_ms);
        let is_needed = |group: &ConsumerName| {
            let streams = &self.latest().streams;
            infos.iter().any(|info| streams[&info.name].has_records_for(group, info.first_seq))
        };
        idle.retain(|group| !is_needed(group));
        ensure(idle.is_empty(), Invariant::Liveness, || format!("a sweep must remove {idle:?}"))?;
        let late = self.latest().late_transactions(log_ms);
        ensure(late.is_empty(), Invariant::Liveness, || format!("a sweep must abort {late:?}"))?;
        infos.iter().filter(|_| self.since.is_some()).try_for_each(|info| {
            let stream = &self.latest().streams[&info.name];
            let done_before = stream.done_before(info.first_seq);
            let least = self.kept(stream, log_ms).0.min(done_before);
            // A base may exceed the limit by its growth and by a merged batch.
            let is_too_large = info.first_seq
                < stream.horizon().min(stream.next - 1).min(done_before)
                && stream.limits.bytes.is_some_and(|limit| info.bytes > 2 * limit)
                && !stream.settings.contains_key(super::model::RETENTION_BYTES);
            let is_pending = info.compaction.is_some_and(|compaction| compaction.is_pending);
            ensure(
                !is_pending || stream.request_waits_for_job(info.first_seq),
                Invariant::Liveness,
                || format!("a pass must run: {info:?}"),
            )?;
            let is_expired = info.first_seq >= least && !is_too_large;
            ensure(is_expired || stream.is_importing(), Invariant::Liveness, || {
                format!("retention must delete all before {least}: {info:?}")
            })
        })
    }

    /// Checks that a list has one id, and that no other list has had it.
    pub(super) fn check_id(&mut self, list: usize, id: u64) -> Found {
        let own = *self.ids.entry(list).or_insert(id);
        let is_shared = self.ids.iter().any(|(other, its)| *other != list && *its == id);
        ensure(own == id && !is_shared, Invariant::SameContent, || {
            format!("stream number {list} has the id {id}, and the ids are {:?}", self.ids)
        })
    }

    /// Checks that the first record is one that trims and limits allow, is the same on all nodes, and
    /// never falls.
    pub(super) fn check_first(&mut self, stream: &Stream, index: u64, first: u64) -> Found {
        let list = stream.list;
        ensure((stream.first.0..=stream.first.1).contains(&first), Invariant::Durability, || {
            format!("a stream begins with {first}, and must be {stream:?}")
        })?;
        let before = self.firsts.range((list, 0)..=(list, index)).next_back();
        let after = self.firsts.range((list, index)..(list + 1, 0)).next();
        let rises = before.is_none_or(|(_, seen)| *seen <= first)
            && after.is_none_or(|(_, seen)| *seen >= first);
        ensure(rises, Invariant::Monotonicity, || {
            format!("a stream begins with {first} at {index}, between {before:?} and {after:?}")
        })?;
        self.firsts.insert((list, index), first);
        Ok(())
    }

    /// Returns the greatest number that a stream is known to have begun with, up to an entry.
    pub(super) fn first_seen(&self, stream: &Stream, index: u64) -> u64 {
        let seen = self.firsts.range((stream.list, 0)..=(stream.list, index)).next_back();
        seen.map_or(0, |(_, first)| *first).max(stream.first.0)
    }

    pub(super) fn has_catalog_at(&self, index: u64) -> bool {
        self.since.is_some_and(|(since, _)| since <= index)
    }

    fn check_catalog(&mut self, moment: Moment, infos: &[StreamInfo]) -> Found {
        let state = Rc::clone(&self.entry(moment.catalog).2);
        let names = infos.iter().map(|info| &info.name);
        ensure(names.eq(state.streams.keys()), Invariant::SameContent, || {
            format!("{infos:?} must be {:?}", state.streams.keys())
        })?;
        if !self.has_catalog_at(moment.catalog) {
            return Ok(());
        }
        for (info, stream) in infos.iter().zip(state.streams.values()) {
            // A description may leave out a `purged_seq` that concerns only trimmed records, or say 0.
            let comparable = |name: &ConsumerName, position: &Position| {
                let purged_seq = position.purged_seq.filter(|seq| *seq > info.first_seq);
                (name.clone(), Position { purged_seq, ..position.clone() })
            };
            let described =
                info.consumers.iter().map(|(name, position)| comparable(name, position));
            let stored = (stream.consumers.iter())
                .filter(|(_, position)| position.next_seq != super::model::NEGATIVE_OFFSET)
                .map(|(name, position)| comparable(name, position));
            let is_same = (info.next_seq, info.retention) == (stream.next, stream.limits)
                && info.import.as_deref() == stream.import.as_ref()
                && info.stable_seq == stream.stable(info.first_seq)
                && described.eq(stored);
            ensure(is_same, Invariant::SameContent, || format!("{info:?} must be {stream:?}"))?;
            self.check_id(stream.list, info.id)?;
            self.check_first(stream, moment.catalog, info.first_seq)?;
            let count = stream.counted(info.first_seq).count() as u64;
            let is_bound = info.needs_read(info.first_seq) && info.records() > count;
            ensure(info.records() == count || is_bound, Invariant::SameContent, || {
                format!("{info:?} must have {count} records")
            })?;
            let (least, most) = stream.bytes(self.list(stream), info.first_seq);
            ensure((least..=most).contains(&info.bytes), Invariant::SameContent, || {
                format!("{info:?} must have {least} to {most} bytes")
            })?;
        }
        Ok(())
    }

    fn check_extension(&mut self, moment: Moment, found: &Extension) -> Found {
        let state = Rc::clone(&self.entry(moment.catalog).2);
        let topics =
            state.streams.iter().filter(|it| it.0.split().1 == 0 && !it.1.settings.is_empty());
        let settings = topics.map(|(name, stream)| (name, &stream.settings));
        let transactors = state.transactors.iter().map(|(id, it)| (id, it.holder, it.phase));
        let is_same = found.is_extended == state.is_extended
            && found.transactions.iter().map(|it| (&it.id, it.holder, it.phase)).eq(transactors)
            && found.settings.iter().map(|(name, settings)| (name, settings)).eq(settings)
            && found.groups.iter().map(|(name, ..)| name).eq(state.groups.keys());
        ensure(is_same, Invariant::SameContent, || format!("{found:?} must be {state:?}"))?;
        for ((name, info, stream), group) in found.groups.iter().zip(state.groups.values()) {
            let records = stream.as_ref().map(|(_, seqs)| seqs.end - seqs.start);
            let is_same = (info.generation, &info.protocol_type, records)
                == (group.generation, &group.protocol_type, group.members.as_ref().map(|_| 1))
                && (info.kind, &info.settings) == (group.kind, &group.settings);
            ensure(is_same, Invariant::SameContent, || {
                format!("{name} is {info:?} with the stream {stream:?}, and must be {group:?}")
            })?;
            if let Some(((list, _), (id, _))) = group.members.as_ref().zip(stream.as_ref()) {
                self.check_id(*list, *id)?;
            }
        }
        Ok(())
    }

    fn check_answer(&mut self, name: &Label, done: &Submitted) -> Found {
        let (index, entries) = (done.index, self.done.get(name));
        let Some(outcomes) = entries.and_then(|entries| entries.get(&index)).cloned() else {
            let facts =
                format!("{name:?} was acknowledged as {done:?}, and the log has {entries:?}");
            return Err(Violation::new(Invariant::Durability, facts));
        };
        let (mut is_right, mut results) = (true, done.results.iter());
        // The service `Log` answers with these two numbers.
        if let [Outcome::Appended(0, first)] = outcomes[..] {
            let count = self.requests[name].record_count() as u64;
            is_right &= (done.first_seq, done.last_seq + 1) == (first, first + count);
        }
        for outcome in outcomes.iter().filter(|it| !matches!(it, Outcome::Marker(_))) {
            let Some(result) = results.next() else {
                is_right = false;
                break;
            };
            match *outcome {
                Outcome::Stamped(list, first) => {
                    let time_ms = &self.lists[list].between(first, first + 1)[0].time_ms;
                    is_right &= (*result, results.next()) == (first, Some(time_ms));
                }
                Outcome::Appended(_, first) | Outcome::Repeated(first) => {
                    is_right &= *result == first;
                }
                Outcome::Imported(_, next) => is_right &= *result == next,
                Outcome::Trimmed(least, most) => is_right &= (least..=most).contains(result),
                Outcome::Id(list) => self.check_id(list, *result)?,
                Outcome::Holds(it) => {
                    is_right &=
                        (*result, results.next()) == (it.producer(), Some(&it.epoch().into()));
                }
                Outcome::Marker(_) => {}
            }
        }
        ensure(is_right && results.next().is_none(), Invariant::ExactlyOnce, || {
            format!("{name:?} is entry {index} with {outcomes:?}, and the answer is {done:?}")
        })
    }

    /// Returns the streams to which a request has appended, and which others have deleted up to an entry.
    fn deleted_streams(&self, name: &Label, index: u64) -> Vec<&Name> {
        let first = self.done.get(name).and_then(|entries| entries.keys().next());
        let Some(first) = first.filter(|first| **first <= index) else { return Vec::new() };
        let operations = self.requests[name].operations();
        if operations.iter().any(|operation| operation.action == Action::Delete) {
            return Vec::new();
        }
        let list_at =
            |index, stream| self.entry(index).2.streams.get(stream).map(|found| found.list);
        let appended = operations
            .iter()
            .filter(|append| append.record_count() > 0)
            .map(|append| &append.stream);
        appended.filter(|stream| list_at(*first, *stream) != list_at(index, *stream)).collect()
    }

    /// Returns whether a stream's retention may have waited for jobs after an entry.
    fn may_wait_at(&self, index: u64, name: &Name) -> bool {
        self.state_at(index).streams.get(name).is_some_and(|stream| {
            let shrinks = stream.limits != Retention::default() || stream.is_compacted();
            shrinks && stream.done_before(stream.first.0) < stream.next
        })
    }

    /// Returns whether a request has a trim that may be refused for this need after one of these entries. Where
    /// it would cut is known only within bounds.
    fn may_be_needed(
        &self,
        request: &Request,
        name: &Name,
        (need, seq): (&Need, u64),
        mut indexes: RangeInclusive<u64>,
    ) -> bool {
        let may_pass = |operation: &Operation| {
            let Action::Trim(to) = operation.action else { return false };
            let is_safe = matches!(to, TrimTo::Before(before) if before <= seq);
            operation.stream == *name && !operation.accepts_loss && !is_safe
        };
        // An earlier step of the request may have changed the stream.
        let is_alone =
            request.operations().iter().filter(|operation| operation.stream == *name).count() == 1;
        let is_needed_at = |index| {
            let Some(stream) = self.state_at(index).streams.get(name) else { return false };
            let mut firsts = stream.first.0..=stream.first.1;
            match need {
                Need::Keys => stream.keeps_keys() && firsts.contains(&seq),
                Need::Jobs(_) => firsts.any(|first| stream.done_before(first) == seq),
            }
        };
        request.operations().iter().any(may_pass) && (!is_alone || indexes.any(is_needed_at))
    }

    #[allow(clippy::wildcard_enum_match_arm, reason = "only some refusals have details to drop")]
    fn check_refusal(&self, name: &Label, why: SubmitError, from: u64, last: u64) -> Found {
        let refused = match why {
            SubmitError::Stream(error) => error,
            SubmitError::Conflict { next_seq } => StreamError {
                stream: Name::default_stream(),
                why: StreamRefusal::Conflict { next_seq },
            },
            _ => unreachable!("no other refusal depends on the streams"),
        };
        // The model has neither the texts nor the exact sizes.
        let why = match refused.why {
            StreamRefusal::Invalid(_) => StreamRefusal::Invalid(""),
            StreamRefusal::TooLarge { limit, .. } => StreamRefusal::TooLarge { bytes: 0, limit },
            // The model has no connections. The client repeats such a request, so it can only cost time.
            StreamRefusal::Transaction(TransactionRefusal::OldConnection) => return Ok(()),
            StreamRefusal::StillNeeded { need, first_seq } => {
                let request = &self.requests[name];
                if self.may_be_needed(request, &refused.stream, (&need, first_seq), from..=last) {
                    return Ok(());
                }
                STILL_NEEDED
            }
            // The model has no disks. Only a stream with open jobs, and a limit or compaction, can have a backlog.
            StreamRefusal::Backlog(_)
                if (0..=last).any(|index| self.may_wait_at(index, &refused.stream)) =>
            {
                return Ok(());
            }
            why => why,
        };
        let (refused, request) = (StreamError { why, ..refused }, &self.requests[name]);
        let try_at = |index| {
            let (_, log_ms, state) = self.entry(index);
            let mut state = State::clone(state);
            state.execute(request, (&self.lists, &self.ids), *log_ms).err()
        };
        let entries = self.done.get(name).filter(|_| !name.may_repeat());
        let is_repeated = entries.is_some_and(|entries| entries.keys().any(|it| *it <= from));
        let is_true = (from..=last).any(|index| try_at(index).as_ref() == Some(&refused));
        ensure(is_true && !is_repeated, Invariant::Linearizability, || {
            let right = if is_repeated { None } else { try_at(from) };
            format!("{name:?} was refused after entry {from} with {refused:?}, and not {right:?}")
        })
    }
}
