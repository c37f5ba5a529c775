//! The clients of a run with streams. Writers repeat a request under its name until it is decided.
//! Readers go to any node, and their reads take time, as those of a server do. The oracle sees all.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Random, Time, Violation};
use tercet_replica::{
    Command, Numbered, Replica, Request, RequestId, SubmitError, VERSION_MAX, session_id,
};
use tercet_streams::{Needs, ReadPlan, Reading, Start, StreamRefusal};
use tercet_wal::{Disk as _, MemFile};

use super::StreamOptions;
use super::extended::Extension;
use super::groups::Groups;
use super::imports::Imports;
use super::oracle::{Label, Moment, Oracle, Query, Seen};
use super::producers::Producers;
use super::queues::Queues;
use super::requests::Requests;
use super::transactions::Transactions;
use crate::swarm::faults::leader;
use crate::swarm::load::Load;
use crate::swarm::options::Options;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_millis(400);
/// The offset of the level in a file of the index (docs/internals/data-format.md).
const LEVEL_OFFSET: usize = 40;

#[derive(Debug)]
struct Writer {
    next_at: Time,
    /// The id of the session, and the number of its next request.
    session: Option<(u128, u64)>,
    /// The requests that are not decided yet. They travel together.
    open: Vec<RequestId>,
    /// The node that the writer takes for the leader.
    leader: Option<NodeId>,
}

/// A read in progress.
#[derive(Debug)]
struct Read {
    /// They share a plan.
    queries: Vec<Query>,
    /// The node, and how often it had been started.
    at: (NodeId, u64),
    /// The index that a linearizable read must see.
    floor: Option<u64>,
    timeout_at: Time,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Barrier(OpId),
    /// The read waits until the catalog has seen this index.
    Catalog(u64),
    Disk(Moment, Box<ReadPlan<MemFile>>),
}

#[derive(Debug)]
pub(in crate::swarm) struct Clients {
    pub(super) clean: super::clean::Clean,
    pub(super) oracle: Oracle,
    pub(super) requests: Requests,
    writers: Vec<Writer>,
    producers: Producers,
    transactions: Transactions,
    pub(super) groups: Option<Groups>,
    pub(super) queues: Option<Queues>,
    imports: Option<Imports>,
    readers: Vec<(Time, Option<Read>)>,
    /// The page after the last one that each node has served. It may find a bookmark.
    next_pages: BTreeMap<NodeId, Query>,
    /// The attempts without an answer, each with its writer and the index that was committed before it.
    attempts: BTreeMap<OpId, (usize, RequestId, u64)>,
    /// The acknowledged requests that have keys.
    pub(super) keyed: Vec<RequestId>,
    /// The highest index that an answer or a linearizable read has shown.
    floor: u64,
    /// The last moment of each node whose streams were checked.
    moments: BTreeMap<NodeId, Moment>,
    /// When the first request for streams is sent, and when an operator begins to upgrade.
    streams_at: Time,
    upgrade_at: Option<Time>,
    rest_ms: u64,
    names: u64,
    is_closed: bool,
}

impl Clients {
    pub(in crate::swarm) fn new(options: &Options, own: StreamOptions, now: Time) -> Self {
        let mut random = Random::new(options.seed ^ 0x636c_6965);
        let writer = |_| Writer { next_at: now, session: None, open: Vec::new(), leader: None };
        let queues = Queues::new(options.seed, now.after(own.plain_for));
        Self {
            oracle: Oracle::new(options, own.first_version, queues.is_some()),
            queues,
            writers: (0..options.clients).map(writer).collect(),
            producers: Producers::new(options.seed, now.after(own.plain_for)),
            transactions: Transactions::new(options.seed, now.after(own.plain_for)),
            groups: Groups::new(options.seed, now.after(own.plain_for)),
            imports: Imports::new(options.seed, now.after(own.plain_for)),
            readers: (0..options.clients.min(2)).map(|_| (now, None)).collect(),
            next_pages: BTreeMap::new(),
            attempts: BTreeMap::new(),
            keyed: Vec::new(),
            floor: 0,
            clean: Default::default(),
            moments: BTreeMap::new(),
            streams_at: now.after(own.plain_for),
            upgrade_at: own.upgrade_after.map(|after| now.after(after)),
            rest_ms: (15 + random.below(40)) * options.clients as u64,
            names: 0,
            is_closed: false,
            requests: Requests::new(random),
        }
    }

    /// Stops the clients from beginning anything new.
    pub(in crate::swarm) fn close(&mut self, now: Time) {
        self.is_closed = true;
        self.transactions.close();
        self.imports = None;
        self.groups.iter_mut().for_each(|groups| groups.close(now));
    }

    /// Returns whether all requests are decided.
    pub(in crate::swarm) fn is_done(&self) -> bool {
        self.writers.iter().all(|writer| writer.open.is_empty()) && self.producers.is_done()
    }

    /// Returns when the next client acts.
    pub(in crate::swarm) fn next_at(&self) -> Option<Time> {
        let writers = self.writers.iter().filter(|it| !self.is_closed || !it.open.is_empty());
        let readers = self.readers.iter().filter(|(_, read)| !self.is_closed || read.is_some());
        let times = writers.map(|writer| writer.next_at).chain(readers.map(|(at, _)| *at));
        let times = times
            .chain(self.groups.as_ref().map(Groups::next_at))
            .chain(self.queues.as_ref().map(Queues::next_at))
            .chain(self.imports.as_ref().map(|it| it.next_at))
            .chain(self.transactions.next_at());
        times.chain(self.producers.next_at(!self.is_closed)).min()
    }

    fn within(&mut self, now: Time, ms: u64) -> Time {
        now.after(Duration::from_micros(1 + self.requests.random.below(ms * 1_000)))
    }

    fn any_node(&mut self, world: &World) -> NodeId {
        let ids = world.node_ids();
        ids[usize::try_from(self.requests.random.below(ids.len() as u64)).expect("few nodes")]
    }

    /// Returns a key that no request has.
    pub(super) fn new_key(&mut self) -> RequestId {
        self.names += 1;
        RequestId::Key(format!("s{}", self.names).into())
    }

    /// Lets all clients act that are due.
    pub(in crate::swarm) fn act(&mut self, world: &mut World, watch: &mut Watch) -> Found {
        let now = world.now();
        for at in 0..self.readers.len() {
            if self.readers[at].0 <= now {
                let read = self.readers[at].1.take();
                let read = read.or_else(|| (!self.is_closed).then(|| self.begin_read(world)));
                let read = read.map_or(Ok(None), |read| self.go_on_reading(read, world, watch))?;
                let pause_ms = if read.is_some() { 15 } else { 80 };
                self.readers[at] = (self.within(now, pause_ms), read);
            }
        }
        for at in 0..self.writers.len() {
            if self.writers[at].next_at > now {
                continue;
            }
            if self.writers[at].open.is_empty() && !self.is_closed {
                self.writers[at].open = self.new_requests(at, now);
                if self.upgrade_at.is_some_and(|at| at <= now) {
                    self.upgrade(world, watch);
                }
            }
            self.send(at, world, watch)?;
        }
        if let Some(groups) = &mut self.groups {
            groups.act(world, &mut self.oracle, watch)?;
        }
        if let Some(queues) = &mut self.queues {
            queues.act(world, &mut self.oracle, watch)?;
        }
        if let Some(imports) = &mut self.imports {
            imports.act(world, &mut self.oracle, watch)?;
        }
        self.transactions.act(world, &mut self.oracle, watch);
        self.transactions.listen(world, &mut self.oracle, watch)?;
        self.producers.act(!self.is_closed, world, &mut self.oracle);
        self.producers.listen(world, &mut self.oracle, watch)
    }

    /// Asks the leader for the newest version, if it has an older one.
    pub(super) fn upgrade(&mut self, world: &mut World, watch: &mut Watch) {
        let is_old = |id: &NodeId| version(world, *id) < VERSION_MAX && !watch.is_failing(*id);
        let Some(id) = leader(world).filter(is_old) else { return };
        if world.upgrade(id).is_ok() {
            self.oracle.version = VERSION_MAX;
            watch.count("an upgrade");
        }
    }

    fn new_requests(&mut self, writer: usize, now: Time) -> Vec<RequestId> {
        let random = &mut self.requests.random;
        let Some((session, lowest)) = self.writers[writer].session else {
            self.names += 1;
            return vec![RequestId::OpenSession { nonce: self.names }];
        };
        if !self.keyed.is_empty() && random.chance(3) {
            // Cleaning may have removed its entry since.
            let at = usize::try_from(random.below(self.keyed.len() as u64)).expect("few");
            return vec![self.keyed[at].clone()];
        }
        let count = if random.chance(80) { 1 } else { 2 + random.below(3) };
        self.writers[writer].session = Some((session, lowest + count));
        let new = |number| {
            // A head holds each key for minutes, so many of them would make cleaning rare.
            let name = match self.requests.random.chance(3) {
                true => self.new_key(),
                false => RequestId::Numbered(Numbered { session, number, answered_below: lowest }),
            };
            let when = (now.0 / 1_000, now >= self.streams_at);
            let request = self.requests.request(name.clone(), &self.oracle, when);
            self.oracle.expect(request);
            name
        };
        (lowest..lowest + count).map(new).collect()
    }

    /// Sends the open requests of a writer to one node, in one batch.
    #[allow(clippy::wildcard_enum_match_arm, reason = "all other requests are alike")]
    fn send(&mut self, writer: usize, world: &mut World, watch: &mut Watch) -> Found {
        let known = self.writers[writer].leader.take();
        let to = known.unwrap_or_else(|| self.any_node(world));
        let names = self.writers[writer].open.clone();
        let request = |name: &RequestId| match *name {
            RequestId::OpenSession { nonce } => Request::new(Command::OpenSession { nonce }),
            _ => self.oracle.request(name).clone(),
        };
        let requests: Vec<Request> = names.iter().map(request).collect();
        if requests.is_empty() {
            return Ok(());
        }
        self.writers[writer].next_at = world.now().after(TIMEOUT);
        let before = self.committed(world);
        let ops = world.submit_all(to, requests);
        let is_of_core = |op: &OpId| {
            use SubmitError::{Overloaded, Transferring};
            matches!(
                world.answer(*op),
                Some(Answer::Refused { why: Overloaded | Transferring, .. })
            )
        };
        if ops.iter().any(is_of_core) && world.replica(to).is_some_and(Replica::uses_streams) {
            watch.count("a draft taken back");
        }
        self.attempts
            .extend(ops.into_iter().zip(names.into_iter().map(|name| (writer, name, before))));
        self.listen(world, watch)
    }

    /// Returns the highest index that is known to be committed.
    fn committed(&self, world: &World) -> u64 {
        self.oracle.committed(world).max(self.floor)
    }

    /// Takes the answers of the writers.
    fn listen(&mut self, world: &mut World, watch: &mut Watch) -> Found {
        let answered: Vec<_> =
            self.attempts.extract_if(.., |op, _| world.answer(*op).is_some()).collect();
        for (op, (at, name, before)) in answered {
            let answer = world.answer(op).cloned().expect("it was answered");
            world.forget(op);
            if let Answer::Refused { why, .. } = &answer
                && matches!(why, SubmitError::Stream(_) | SubmitError::Conflict { .. })
            {
                watch.count("a refusal by a stream");
                rare_refusal(why).into_iter().for_each(|state| watch.count(state));
                let after = self.committed(world).max(before);
                self.oracle.check(Seen::Refusal(
                    Label::anonymous(&name),
                    why.clone(),
                    before,
                    after,
                ))?;
            }
            if let Answer::Refused { why: SubmitError::Deleted(_), .. } = &answer {
                let after = self.committed(world).max(before);
                self.oracle.check(Seen::Deleted(Label::anonymous(&name), after))?;
            }
            if matches!(&answer, Answer::Submitted(done) if done.duplicate) {
                self.oracle.check(Seen::Remembered(Label::anonymous(&name), before))?;
            }
            let is_decided = self.take_answer(at, &name, answer, world, watch)?;
            let pause_ms = if is_decided { self.rest_ms } else { 30 };
            let next_at = self.within(world.now(), pause_ms);
            let writer = &mut self.writers[at];
            if writer.open.contains(&name) {
                writer.open.retain(|open| !is_decided || *open != name);
                if !is_decided || writer.open.is_empty() {
                    writer.next_at = next_at;
                }
            }
        }
        Ok(())
    }

    /// Checks an answer, and returns whether it decides its request.
    fn take_answer(
        &mut self,
        writer: usize,
        name: &RequestId,
        answer: Answer,
        world: &mut World,
        watch: &mut Watch,
    ) -> Result<bool, Violation> {
        let done = match answer {
            Answer::Submitted(done) => done,
            Answer::Refused { why: SubmitError::KeyReused, .. } | Answer::Read(_) => {
                let text = format!("{name:?} was answered with {answer:?}");
                return Err(Violation::new(Invariant::ExactlyOnce, text));
            }
            Answer::Refused { why, leader: known } => {
                let is_final = matches!(
                    why,
                    SubmitError::Stream(_) | SubmitError::Conflict { .. } | SubmitError::Deleted(_)
                );
                self.writers[writer].leader = if is_final { leader(world) } else { known };
                return Ok(is_final);
            }
            Answer::Unknown => return Ok(false),
        };
        self.writers[writer].leader = leader(world);
        if let RequestId::OpenSession { nonce } = name {
            self.writers[writer].session.get_or_insert((session_id(*nonce, done.index), 1));
            return Ok(true);
        }
        watch.count("acknowledged");
        if done.duplicate {
            let base = leader(world).and_then(|id| world.replica(id)?.raft()).map(|it| it.base());
            let is_gone = base.is_some_and(|base| done.index <= base.index.0);
            watch.count(if is_gone {
                "a retry of a trimmed entry"
            } else {
                "a retry answered as such"
            });
        } else if matches!(name, RequestId::Key(_)) {
            self.keyed.push(name.clone());
        }
        self.floor = self.floor.max(done.index);
        self.oracle.check(Seen::Answer(Label::anonymous(name), done)).map(|()| true)
    }

    fn begin_read(&mut self, world: &mut World) -> Read {
        let (at, now) = (self.any_node(world), world.now());
        let is_linearizable = self.requests.random.chance(50);
        let new = (0..=self.requests.random.below(2))
            .map(|_| self.requests.query(&self.oracle, now.0 / 1_000));
        Read {
            queries: new.chain(self.next_pages.remove(&at)).collect(),
            at: (at, world.life(at)),
            floor: is_linearizable.then_some(self.floor),
            timeout_at: now.after(TIMEOUT),
            stage: match is_linearizable {
                true => Stage::Barrier(world.read_from(at, u64::MAX, 1, false)),
                false => Stage::Catalog(0),
            },
        }
    }

    /// Takes the next step of a read. Returns the read unless it has ended.
    fn go_on_reading(
        &mut self,
        mut read: Read,
        world: &mut World,
        watch: &mut Watch,
    ) -> Result<Option<Read>, Violation> {
        let (id, life) = read.at;
        let is_late = world.now() > read.timeout_at;
        let is_lost = !world.is_up(id) || world.life(id) != life;
        if let Stage::Barrier(op) = read.stage {
            let is_confirmed = world.answer(op).map(|answer| matches!(answer, Answer::Read(_)));
            if is_confirmed.is_none() && !is_late {
                return Ok(Some(read));
            }
            world.forget(op);
            if is_confirmed != Some(true) {
                return Ok(None);
            }
            read.stage = Stage::Catalog(world.replica(id).map_or(0, Replica::applied_index));
        }
        let Some(replica) = world.replica(id).filter(|_| !is_lost) else { return Ok(None) };
        let now = Moment::of(replica);
        let (begun, mut plan) = match read.stage {
            Stage::Disk(begun, mut plan) => {
                while plan.step() && self.requests.random.chance(90) {}
                (begun, plan)
            }
            Stage::Catalog(index) if now.catalog >= index => {
                if read.floor.is_some_and(|floor| now.catalog < floor) {
                    let text = format!("{id} confirms a stale read at {now:?}: {read:?}");
                    return Err(Violation::new(Invariant::Linearizability, text));
                }
                (
                    now,
                    ReadPlan::new(read.queries.iter().map(reading_of).collect(), usize::MAX).into(),
                )
            }
            Stage::Catalog(_) | Stage::Barrier(_) => return Ok((!is_late).then_some(read)),
        };
        let needs = plan.advance(|reading| replica.find(reading));
        for (at, result) in plan.take_pages() {
            let query = read.queries[at].clone();
            if result.as_ref().is_ok_and(|page| !page.records.is_empty()) {
                watch.count("a read of a stream");
                if read.floor.is_some() {
                    watch.count("a linearizable read");
                    self.floor = self.floor.max(now.catalog);
                }
            }
            if let Ok(page) = &result {
                self.oracle.rare_reads(&query, [begun, now], page).for_each(|it| watch.count(it));
                if page.resume_seq < page.next_seq && query.limit > 0 {
                    self.next_pages
                        .insert(id, Query { start: Start::Seq(page.resume_seq), ..query.clone() });
                }
            }
            self.oracle.check(Seen::Read(id, query, [begun, now], result))?;
        }
        Ok((needs != Needs::Nothing).then_some(Read { stage: Stage::Disk(begun, plan), ..read }))
    }

    /// Checks the new entries, the streams of each node that has moved, and the new answers.
    pub(in crate::swarm) fn look(
        &mut self,
        world: &mut World,
        load: &Load,
        watch: &mut Watch,
    ) -> Found {
        self.oracle.follow(world, load, watch)?;
        for id in world.node_ids() {
            let Some(replica) = world.replica(id) else { continue };
            if replica.alarms().damaged_entries > 0 {
                watch.note_damage(id);
            }
            let moment = Moment::of(replica);
            if self.moments.insert(id, moment) == Some(moment) {
                continue;
            }
            match replica
                .streams("")
                .and_then(|infos| Ok((infos.collect(), Extension::of(replica)?)))
            {
                Ok((infos, more)) => self.oracle.check(Seen::Catalog(id, moment, infos, more))?,
                Err(_) => watch.count("an incomplete node"),
            }
            if replica.streams_problem().is_some_and(|problem| problem.contains("is indexing")) {
                watch.count("a gap in an index");
            }
        }
        self.transactions.listen(world, &mut self.oracle, watch)?;
        self.producers.listen(world, &mut self.oracle, watch)?;
        self.listen(world, watch)
    }
}

/// Returns the state of `sometimes.rs` that a refusal shows.
#[allow(clippy::wildcard_enum_match_arm, reason = "other refusals show no rare state")]
const fn rare_refusal(why: &SubmitError) -> Option<&'static str> {
    let SubmitError::Stream(error) = why else { return None };
    match error.why {
        StreamRefusal::OtherGeneration => Some("a commit of another generation refused"),
        StreamRefusal::HasMembers => Some("a reset of a group with members refused"),
        StreamRefusal::BatchTooLarge { .. } => Some("a batch refused for its size"),
        StreamRefusal::KeyMissing => Some("a record without a key refused"),
        StreamRefusal::StillNeeded { .. } => Some("a trim or a limit refused for what is needed"),
        StreamRefusal::Importing => Some("an append refused during an import"),
        _ => None,
    }
}

/// Counts the files of the indexes that a merge has made.
pub(in crate::swarm) fn count_merges(world: &mut World, watch: &mut Watch) {
    let disk = world.disk(world.node_ids()[0]);
    for name in disk.list("streams").unwrap_or_default() {
        let bytes = disk.contents(&format!("streams/{name}")).filter(|_| name.ends_with(".index"));
        if bytes.is_some_and(|bytes| bytes.get(LEVEL_OFFSET) == Some(&1)) {
            return watch.count("a merged file of an index");
        }
    }
}

pub(super) fn reading_of(query: &Query) -> Reading {
    let Query { stream_id, start, limit, bytes_max, isolation, .. } = *query;
    let reading = Reading::of(query.stream.clone(), stream_id, start, limit, bytes_max)
        .with_isolation(isolation);
    // The oracle expects all records of a read that has no limit of bytes.
    if bytes_max == usize::MAX { reading } else { reading.up_to_damage() }
}

fn version(world: &World, id: NodeId) -> u32 {
    world.replica(id).map_or(0, |replica| replica.versions().cluster)
}
