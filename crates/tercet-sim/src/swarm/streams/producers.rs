//! Clients that behave as Kafka's producers do. Each has up to five batches in flight on one connection. After
//! a refusal or a timeout it opens another one, and sends all unacknowledged batches again, in order:
//!
//! ```text
//!  connection 1, to n1     A  B  C  D     A is acknowledged, B is committed, and n1 crashes
//!  connection 2, to n3        B  C  D     B is a repetition, and gets its first number again
//! ```
//! Beside that they send single requests that nobody repeats: stray copies of batches, commits of offsets, and
//! changes of the topics. The oracle checks every answer. Each connection has the server's [`Pipeline`].
//!
//! The oracle learns only the client and the label of a request from its entry, and these name no stream. So
//! no two partitions of a producer share an epoch, and each unnamed attempt has a client name of its own.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tercet_kafka::Code;
use tercet_kafka::pipeline::{Gaps, Pipeline, PlacedBatch};
use tercet_raft::{NodeId, Random, Time};
use tercet_replica::{Command, Order, Request, RequestName, SubmitError};
use tercet_streams::{
    Action, ClientName, Name, NewRecord, Operation, RecordBatch, Sequence, StreamError,
    StreamRefusal,
};

use super::model::{APPEND_TIME, SEQUENCES, TIMESTAMP_TYPE};
use super::oracle::{Label, Oracle};
use super::requests::{Requests, limits, name};
use crate::swarm::faults::leader;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// The percentage of the runs with streams that have producers.
const RUNS_PERCENT: u64 = 60;
const IN_FLIGHT_MAX: usize = 5;
/// The first and the longest time that a producer waits for an answer. It doubles with each timeout.
const TIMEOUT: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(5));
/// The topic that is never deleted, so that no batch for it may be doubled or lost.
const LASTING: &str = "orders";
/// The topic that is deleted and created again.
pub(super) const TRANSIENT: &str = "clicks";
const PARTITIONS: u32 = 3;
/// The number of batches of which a stray copy may come. It is more than the catalog remembers.
const STRAYS_KEPT: usize = 16;

/// The producers of a run. There may be none.
#[derive(Debug)]
pub(super) struct Producers {
    producers: Vec<Producer>,
    shared: Shared,
}

/// What all producers use.
#[derive(Debug)]
struct Shared {
    requests: Requests,
    /// The attempts without an answer, each with its producer and the index that was committed before it.
    attempts: BTreeMap<OpId, (u64, Request, u64)>,
    /// The last number that a connection or an unnamed attempt has got.
    serial: u64,
    gaps: Gaps,
    pause_ms: u64,
}

#[derive(Debug)]
struct Producer {
    id: u64,
    is_idempotent: bool,
    must_register: bool,
    /// The highest epoch of its partitions.
    epoch: u16,
    partitions: Vec<Partition>,
    /// The unacknowledged batches, in order, each with the position of its partition.
    open: VecDeque<(usize, Request)>,
    strays: VecDeque<Request>,
    connection: Option<Connection>,
    /// The node that it takes for the leader.
    leader: Option<NodeId>,
    /// The term in which its group was last known to the coordinator.
    group_term: Option<u64>,
    /// A topic that was not found.
    missing: Option<Name>,
    timeout: Duration,
    next_at: Time,
}

/// A producer's view of one partition.
#[derive(Debug)]
struct Partition {
    stream: Name,
    /// The sequence of the next batch.
    next: Sequence,
    last_made: Option<Label>,
    /// The number in the stream after the last acknowledged record.
    acknowledged_end: Option<u64>,
}

#[derive(Debug)]
struct Connection {
    to: NodeId,
    pipeline: Pipeline,
    /// The attempts that the node has not answered yet, each with its outcome if that has come early.
    in_flight: VecDeque<(OpId, PlacedBatch, Option<Answer>)>,
    /// The responses that the producer has missed, from a refusal on. It goes on sending until its timeout.
    missed: usize,
    /// The last attempt for the topic that is never deleted.
    last_sent: Option<Label>,
    timeout_at: Time,
}

impl Producers {
    pub(super) fn new(seed: u64, begins_at: Time) -> Self {
        let mut random = Random::new(seed ^ 0x7072_6f64);
        let count = if random.chance(RUNS_PERCENT) { 1 + random.below(3) } else { 0 };
        let producers = (0..count).map(|id| Producer::new(id, &mut random, begins_at)).collect();
        let pause_ms = (40 + random.below(120)) * count;
        let requests = Requests::new(random);
        Self {
            producers,
            shared: Shared {
                requests,
                attempts: BTreeMap::new(),
                serial: 0,
                gaps: Gaps::default(),
                pause_ms,
            },
        }
    }

    /// Returns whether all batches are acknowledged.
    pub(super) fn is_done(&self) -> bool {
        self.producers.iter().all(|producer| producer.open.is_empty())
    }

    /// Returns when the next producer acts. Unless `makes_more`, they only finish their open batches.
    pub(super) fn next_at(&self, makes_more: bool) -> Option<Time> {
        let busy = self.producers.iter().filter(|it| makes_more || !it.open.is_empty());
        busy.map(|producer| producer.next_at).min()
    }

    /// Lets all producers act that are due.
    pub(super) fn act(&mut self, makes_more: bool, world: &mut World, oracle: &mut Oracle) {
        let (shared, now) = (&mut self.shared, world.now());
        for producer in self.producers.iter_mut().filter(|it| it.next_at <= now) {
            let pause_us = 1 + shared.requests.random.below(shared.pause_ms * 1_000);
            producer.next_at = now.after(Duration::from_micros(pause_us));
            if makes_more || !producer.open.is_empty() {
                producer.act(makes_more, shared, world, oracle);
            }
        }
    }

    /// Checks the new answers, and gives them to their producers.
    pub(super) fn listen(
        &mut self,
        world: &mut World,
        oracle: &mut Oracle,
        watch: &mut Watch,
    ) -> Found {
        let answered: Vec<_> =
            self.shared.attempts.extract_if(.., |op, _| world.answer(*op).is_some()).collect();
        for (op, (id, request, before)) in answered {
            let answer = world.answer(op).cloned().expect("it was answered");
            world.forget(op);
            oracle.check_attempt((op, &request, before), &answer, world)?;
            rare_state(&request, &answer).into_iter().for_each(|state| watch.count(state));
            let producer = self.producers.iter_mut().find(|it| it.id == id).expect("it stays");
            producer.take_answer(op, &request, answer, world.now(), &mut self.shared);
        }
        Ok(())
    }
}

impl Shared {
    fn chance(&mut self, percent: u64) -> bool {
        self.requests.random.chance(percent)
    }

    fn any_of(&mut self, count: usize) -> usize {
        usize::try_from(self.requests.random.below(count as u64)).expect("few")
    }

    const fn new_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns a request as one attempt, which the oracle can recognise in the log.
    fn attempt(&mut self, mut request: Request) -> Request {
        if request.name == RequestName::None && !request.operations().is_empty() {
            let client = format!("attempt{}", self.new_serial());
            request.client = ClientName::new(&client).expect("it is a name");
        }
        request
    }

    fn send(
        &mut self,
        (producer, to): (u64, NodeId),
        attempts: Vec<Request>,
        world: &mut World,
        oracle: &mut Oracle,
    ) -> Vec<OpId> {
        if attempts.is_empty() {
            return Vec::new();
        }
        attempts.iter().for_each(|request| oracle.expect(request.clone()));
        let before = oracle.committed(world);
        let ops = world.submit_all(to, attempts.clone());
        let attempts = attempts.into_iter().map(|request| (producer, request, before));
        self.attempts.extend(ops.iter().copied().zip(attempts));
        ops
    }
}

impl Producer {
    fn new(id: u64, random: &mut Random, next_at: Time) -> Self {
        let is_idempotent = random.chance(75);
        let must_register = is_idempotent && random.chance(70);
        let streams = [(LASTING, 0), (LASTING, 2), (TRANSIENT, 0), (TRANSIENT, 1)];
        let partition = |(epoch, (topic, number))| {
            // A producer that the catalog has forgotten goes on with any sequence, so it can wrap soon.
            let left = u32::try_from(1 + random.below(40)).expect("small");
            let first = if must_register { 0 } else { SEQUENCES - left };
            Partition {
                stream: name(topic).partition(number).expect("the number is low"),
                next: Sequence { producer: id, epoch, first },
                last_made: None,
                acknowledged_end: None,
            }
        };
        let partitions: Vec<_> = (0..).zip(streams).map(partition).collect();
        Self {
            id,
            is_idempotent,
            must_register,
            epoch: partitions.last().map_or(0, |last| last.next.epoch),
            partitions,
            open: VecDeque::new(),
            strays: VecDeque::new(),
            connection: None,
            leader: None,
            group_term: None,
            missing: None,
            timeout: TIMEOUT.0,
            next_at,
        }
    }

    fn act(
        &mut self,
        makes_more: bool,
        shared: &mut Shared,
        world: &mut World,
        oracle: &mut Oracle,
    ) {
        let now = world.now();
        let is_late = |open: &mut Connection| open.unanswered() > 0 && open.timeout_at <= now;
        if self.connection.take_if(is_late).is_some() {
            self.timeout = (self.timeout * 2).min(TIMEOUT.1);
        } else if makes_more && shared.chance(4) {
            self.connection = None;
        }
        let mut connection = self.connection.take().unwrap_or_else(|| self.connect(shared, world));
        let route = (self.id, connection.to);
        let term = world.status(connection.to).map(|raft| raft.hard_state.term.0);
        let mut singles = self.prerequisites(shared);
        if makes_more && !self.must_register {
            for _ in 0..shared.any_of(IN_FLIGHT_MAX - self.open.len() + 1) {
                self.make_batch(shared, oracle);
            }
            singles.extend(self.draw_single(term, shared, oracle));
        }
        let singles = singles.into_iter().map(|request| shared.attempt(request)).collect();
        shared.send(route, singles, world, oracle);
        if connection.unanswered() == 0 {
            connection.timeout_at = now.after(self.timeout);
        }
        let (mut attempts, mut places) = (Vec::new(), Vec::new());
        for (at, batch) in self.open.iter().skip(connection.unanswered()) {
            let mut attempt = shared.attempt(batch.clone());
            places.push(connection.pipeline.place(&mut attempt, term.unwrap_or(0)));
            if !self.is_idempotent {
                oracle.delivery.expect_after(connection.last_sent.clone(), &attempt);
                // A batch for a deleted topic is refused, and holds up no other.
                if self.partitions[*at].is_lasting() {
                    connection.last_sent = Some(Label::of(&attempt));
                }
            }
            attempts.push(attempt);
        }
        let ops = shared.send(route, attempts, world, oracle);
        connection
            .in_flight
            .extend(ops.into_iter().zip(places).map(|(op, placed)| (op, placed, None)));
        self.connection = Some(connection);
    }

    fn connect(&mut self, shared: &mut Shared, world: &World) -> Connection {
        let known = self.leader.take().or_else(|| leader(world).filter(|_| shared.chance(60)));
        let ids = world.node_ids();
        Connection {
            pipeline: Pipeline::new(shared.new_serial()),
            to: known.unwrap_or_else(|| ids[shared.any_of(ids.len())]),
            missed: 0,
            in_flight: VecDeque::new(),
            last_sent: None,
            timeout_at: world.now(),
        }
    }

    /// Returns the requests without which its batches cannot succeed.
    fn prerequisites(&mut self, shared: &mut Shared) -> Vec<Request> {
        if self.must_register {
            return vec![Request::new(Command::Register { producer: self.id })];
        }
        let Some(topic) = self.missing.take() else { return Vec::new() };
        let create = Some(limits(&mut shared.requests.random));
        let steps = [(1, create), (PARTITIONS, None)];
        steps.map(|(count, create)| on(&topic, Action::Partition { count, create })).into()
    }

    fn make_batch(&mut self, shared: &mut Shared, oracle: &mut Oracle) {
        let at = shared.any_of(self.partitions.len());
        // A producer asks for the metadata first. Those of the other topic may be outdated.
        let partition = &self.partitions[at];
        if partition.is_lasting() && !oracle.latest().streams.contains_key(&partition.stream) {
            self.missing = partition.stream.partition(0);
            return;
        }
        if shared.chance(5) && self.open.iter().all(|(other, _)| *other != at) {
            self.raise_epoch(at);
        }
        let count = 1 + shared.any_of(3);
        let record = |_| {
            let bytes = shared.requests.random.below(200);
            NewRecord { time_ms: Some(bytes), ..shared.requests.value(bytes).into() }
        };
        let records: Vec<_> = (0..count).map(record).collect();
        // No topic of a producer has a limit for its batches, because it would retry for ever.
        let append = Action::Produce {
            batch: Box::new(RecordBatch::of(&records, count > 2)),
            sent_bytes: 0,
        };
        let partition = &mut self.partitions[at];
        let mut batch = on(&partition.stream, append);
        if self.is_idempotent {
            partition.number(&mut batch);
        }
        if self.is_idempotent && partition.is_lasting() {
            oracle.delivery.expect_after(partition.last_made.replace(Label::of(&batch)), &batch);
            // Until the catalog has a batch of a producer that has not registered, it admits any.
            if partition.acknowledged_end.is_some() {
                self.strays.truncate(STRAYS_KEPT - 1);
                self.strays.push_front(batch.clone());
            }
        }
        self.open.push_back((at, batch));
    }

    /// Numbers the open and all later batches of a partition from 0, in a new epoch.
    fn raise_epoch(&mut self, at: usize) {
        self.epoch += 1;
        let partition = &mut self.partitions[at];
        partition.next = Sequence { producer: self.id, epoch: self.epoch, first: 0 };
        let open = self.open.iter_mut().filter(|(other, _)| *other == at);
        open.for_each(|(_, batch)| partition.number(batch));
    }

    /// Draws a request beside the batches. `term` is that of the node that gets it.
    fn draw_single(
        &mut self,
        term: Option<u64>,
        shared: &mut Shared,
        oracle: &Oracle,
    ) -> Option<Request> {
        let random = &mut shared.requests.random;
        Some(match random.below(100) {
            0..2 => on(&name(TRANSIENT), Action::Delete),
            2 => on(&name(TRANSIENT), Action::Configure(limits(random))),
            3 => {
                let changes = vec![(
                    TIMESTAMP_TYPE.to_owned(),
                    random.chance(70).then(|| APPEND_TIME.to_owned()),
                )];
                let topic = if random.chance(50) { LASTING } else { TRANSIENT };
                on(&name(topic), Action::Settings(changes))
            }
            4..15 if !self.strays.is_empty() => {
                self.strays[shared.any_of(self.strays.len())].clone()
            }
            15..27 => {
                let partition = &self.partitions[shared.any_of(self.partitions.len())];
                let action = Action::Commit {
                    group: "group".parse().expect("it is a name"),
                    generation: None,
                    leader_epoch: None,
                    next_seq: Some(partition.acknowledged_end?),
                    note: String::new(),
                };
                let stream = partition.stream.clone();
                let stream_id =
                    oracle.latest().streams.get(&stream).and_then(|it| oracle.id_of(it));
                self.group_term = Some(self.group_term.or(term)?);
                let order = Order { term: self.group_term, place: None };
                Request {
                    order,
                    ..Request::of([Operation { stream_id, ..Operation::new(stream, action) }])
                }
            }
            _ => return None,
        })
    }

    fn take_answer(
        &mut self,
        op: OpId,
        request: &Request,
        answer: Answer,
        now: Time,
        shared: &mut Shared,
    ) {
        match (&request.command, &answer) {
            (Command::Register { .. }, Answer::Submitted(_)) => self.must_register = false,
            (Command::Register { .. }, _) => self.connection = None,
            (_, Answer::Refused { .. }) if request.order.term.is_some() => self.group_term = None,
            _ => {}
        }
        let Some(connection) = &mut self.connection else { return };
        let Some(slot) = connection.in_flight.iter_mut().find(|(own, ..)| *own == op) else {
            return;
        };
        slot.2 = Some(answer);
        // A connection delivers its answers in the order of the requests.
        while let Some((_, placed, Some(answer))) =
            connection.in_flight.pop_front_if(|(.., answer)| answer.is_some())
        {
            if let Answer::Refused { leader, .. } = answer {
                self.leader = leader;
            }
            let produced =
                match (placed.answer(answer.into_outcome(), &shared.gaps), connection.missed) {
                    (Ok(produced), 0) => produced,
                    (Err(refused), 0) if !refused.ends_connection || shared.chance(80) => {
                        return self.disconnect(refused.refusal.code);
                    }
                    _ => {
                        connection.missed += 1;
                        continue;
                    }
                };
            let (at, batch) = self.open.pop_front().expect("an attempt is for an open batch");
            self.partitions[at].acknowledged_end =
                Some(produced.offset + 1 + batch.record_count() as u64);
            (self.timeout, connection.timeout_at) = (TIMEOUT.0, now.after(TIMEOUT.0));
        }
    }

    /// Ends the connection, whose first open batch has got this code.
    fn disconnect(&mut self, code: Code) {
        self.connection = None;
        let at = self.open[0].0;
        if code == Code::UnknownTopicOrPartition {
            self.missing = self.partitions[at].stream.partition(0);
        } else if code == Code::OutOfOrderSequenceNumber && !self.partitions[at].is_lasting() {
            // The topic was deleted between two batches, and the new one begins with the later of them.
            self.raise_epoch(at);
        }
    }
}

impl Connection {
    /// Returns how many of the first open batches were sent on it.
    fn unanswered(&self) -> usize {
        self.missed + self.in_flight.len()
    }
}

impl Partition {
    fn is_lasting(&self) -> bool {
        self.stream.split().0 == LASTING
    }

    /// Gives a batch the next sequence.
    fn number(&mut self, batch: &mut Request) {
        batch.name = RequestName::Producer(self.next);
        let count = u32::try_from(batch.record_count()).expect("few");
        self.next.first = (self.next.first + count) % SEQUENCES;
    }
}

/// Returns an unnamed request with one operation.
fn on(stream: &Name, action: Action) -> Request {
    Request::of([Operation::new(stream.clone(), action)])
}

/// Returns the state of `sometimes.rs` that an answer shows.
#[allow(clippy::wildcard_enum_match_arm, reason = "other answers show no rare state")]
fn rare_state(request: &Request, answer: &Answer) -> Option<&'static str> {
    let action = request.operations().first().map(|operation| &operation.action);
    Some(match (answer, &request.name) {
        (Answer::Submitted(_), RequestName::Producer(Sequence { first, .. })) => {
            let wraps = u64::from(*first) + request.record_count() as u64 > u64::from(SEQUENCES);
            if wraps { "a sequence wrapped" } else { "a batch of an idempotent producer" }
        }
        (Answer::Submitted(_), _) => match action {
            None => "a producer registered",
            Some(Action::Produce { .. }) => "a batch without idempotence",
            Some(Action::Commit { .. }) => "an offset committed",
            Some(Action::Partition { create: None, .. }) => "partitions added",
            Some(Action::Delete) => "a topic deleted",
            Some(_) => return None,
        },
        (Answer::Refused { why: SubmitError::Fenced, .. }, _) if request.order.term.is_some() => {
            "a commit of another term refused"
        }
        (Answer::Refused { why: SubmitError::Fenced, .. }, _) => {
            "a batch refused for its connection"
        }
        (Answer::Refused { why: SubmitError::Stream(StreamError { why, .. }), .. }, _) => match why
        {
            StreamRefusal::StaleEpoch => "a stale epoch refused",
            StreamRefusal::OutOfOrder { .. } => "a batch out of order refused",
            _ => return None,
        },
        _ => return None,
    })
}
