//! Programs that use transactions as Kafka's producers do. Each instance has one request in flight, and repeats
//! it on a new connection until it is decided. Some attempts are held back, and arrive when it has gone on:
//!
//! ```text
//!  connection 1    Add   batch   End ·············································► arrives
//!  connection 2                      End   Add   batch   Offsets   batch   End
//! ```
//! An instance may pause while another one starts with its transactional id. It then goes on as a zombie.

pub(super) mod intents;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tercet_raft::{NodeId, Random, Time};
use tercet_replica::{Command, Request, RequestName, SubmitError};
use tercet_streams::{
    Action, ClientName, Name, NewRecord, Operation, PendingOffset, PendingOffsets,
    ProducerConnection, ProducerEpoch, RecordBatch, Sequence, StreamError, StreamRefusal,
    TransactionPhase, TransactionRefusal, TransactionRequest, TransactionStep,
};

use self::intents::Intent;
use super::groups::GROUPS;
use super::oracle::{Label, Oracle};
use super::producers::TRANSIENT;
use super::requests::{BUSY, KEPT, Requests, TABLE, name};
use crate::swarm::faults::leader;
use crate::swarm::run::Found;
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// The percentage of the runs with streams that have transactions.
const RUNS_PERCENT: u64 = 60;
/// How long an instance waits for an answer.
const TIMEOUT: Duration = Duration::from_millis(300);
/// The numbers of this module begin here, so that no other producer has one of them as its id.
const FIRST_SERIAL: u64 = 1 << 32;
const INSTANCES_MAX: usize = 6;

/// A request that an instance has yet to get through.
#[derive(Clone, Debug)]
enum Step {
    Init,
    Add(Vec<Name>),
    /// Each batch has a producer id of its own, because the label of its entry names no stream.
    Batch(Name, Vec<NewRecord>, u64),
    Offsets(PendingOffsets),
    End(bool),
}

#[derive(Debug)]
struct Instance {
    serial: u64,
    id: Arc<str>,
    holds: Option<ProducerEpoch>,
    /// Whether it speaks version 2. Half of them do.
    raises_epochs: bool,
    steps: VecDeque<Step>,
    /// The number of its transaction, and the steps with content that are done.
    progress: (u64, u64),
    connection: Option<(NodeId, ProducerConnection)>,
    /// The attempt that it waits for, if that was sent, and until when.
    waiting: Option<(Option<OpId>, Time)>,
    next_at: Time,
}

/// The transactional producers of a run. There may be none.
#[derive(Debug)]
pub(super) struct Transactions {
    requests: Requests,
    instances: Vec<Instance>,
    /// The attempts without an answer, each with the index that was committed before it.
    attempts: BTreeMap<OpId, (Request, u64)>,
    /// The attempts that the network holds back, each with its time and its node.
    held: Vec<(Time, NodeId, Request)>,
    /// The percentages of the attempts that are held back, and of the transactions that are aborted.
    held_percent: u64,
    abort_percent: u64,
    pause_ms: u64,
    serial: u64,
}

impl Transactions {
    pub(super) fn new(seed: u64, begins_at: Time) -> Self {
        let mut random = Random::new(seed ^ 0x7472_616e);
        let count = if random.chance(RUNS_PERCENT) { 1 + random.below(3) } else { 0 };
        let mut own = Self {
            instances: Vec::new(),
            attempts: BTreeMap::new(),
            held: Vec::new(),
            held_percent: random.below(3) * random.below(8),
            abort_percent: 10 + random.below(50),
            pause_ms: (10 + random.below(50)) * count,
            serial: FIRST_SERIAL,
            requests: Requests::new(random),
        };
        (0..count).for_each(|number| own.start(format!("app-{number}").into(), begins_at));
        own
    }

    const fn new_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.requests.random.below(bound)
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.requests.random.chance(percent)
    }

    fn start(&mut self, id: Arc<str>, next_at: Time) {
        let (serial, steps) = (self.new_serial(), [Step::Init].into());
        let (holds, progress, connection, waiting) = Default::default();
        self.instances.push(Instance {
            serial,
            id,
            holds,
            raises_epochs: false,
            steps,
            progress,
            connection,
            waiting,
            next_at,
        });
    }

    /// Returns when the next instance acts.
    pub(super) fn next_at(&self) -> Option<Time> {
        self.instances.iter().map(|it| it.next_at).min()
    }

    /// Lets all instances vanish. The leader must abort what they leave open.
    pub(super) fn close(&mut self) {
        self.instances.clear();
    }

    /// Delivers the attempts that were held back long enough, and lets all instances act that are due.
    pub(super) fn act(&mut self, world: &mut World, oracle: &mut Oracle, watch: &mut Watch) {
        let now = world.now();
        for (_, to, request) in Vec::from_iter(self.held.extract_if(.., |it| it.0 <= now)) {
            self.send(to, request, world, oracle);
        }
        for mut instance in Vec::from_iter(self.instances.extract_if(.., |it| it.next_at <= now)) {
            instance.next_at =
                now.after(Duration::from_micros(1 + self.below(self.pause_ms * 1_000)));
            if instance.waiting.take_if(|(_, until)| *until <= now).is_some() {
                instance.connection = None;
            }
            match self.below(200) {
                _ if instance.waiting.is_some() => {}
                0..3 => instance.next_at = now.after(Duration::from_millis(self.below(3_000))),
                3..6 if self.instances.len() + 1 < INSTANCES_MAX => {
                    watch.count("an instance started beside another");
                    self.start(Arc::clone(&instance.id), now);
                    instance.next_at = now.after(Duration::from_millis(self.below(500)));
                }
                6 => self.cancel(&instance, world, oracle),
                _ => self.attempt(&mut instance, world, oracle),
            }
            self.instances.push(instance);
        }
    }

    fn send(
        &mut self,
        to: NodeId,
        request: Request,
        world: &mut World,
        oracle: &mut Oracle,
    ) -> OpId {
        oracle.expect(request.clone());
        let before = oracle.committed(world);
        let op = world.submit_all(to, vec![request.clone()])[0];
        self.attempts.insert(op, (request, before));
        op
    }

    /// The oracle knows an entry by its label, so each attempt gets the name of a batch that does not exist.
    fn request_for(&mut self, id: &Arc<str>, step: TransactionStep) -> Request {
        let name =
            RequestName::Producer(Sequence { producer: self.new_serial(), epoch: 0, first: 0 });
        Request {
            name,
            ..Request::new(Command::Transaction(TransactionRequest { id: Arc::clone(id), step }))
        }
    }

    /// Lets an operator abort the transaction of an instance.
    fn cancel(&mut self, instance: &Instance, world: &mut World, oracle: &mut Oracle) {
        let Some((of, to)) = instance.holds.zip(leader(world)) else { return };
        let request =
            self.request_for(&instance.id, TransactionStep::Cancel(ClientName::ANONYMOUS, of));
        self.send(to, request, world, oracle);
    }

    fn connect(&mut self, world: &World) -> (NodeId, ProducerConnection) {
        let ids = world.node_ids();
        let any = ids[usize::try_from(self.below(ids.len() as u64)).expect("few nodes")];
        let to = leader(world).filter(|_| self.chance(80)).unwrap_or(any);
        let opened_at = world.replica(to).map_or(0, tercet_replica::Replica::catalog_index);
        (to, ProducerConnection { id: self.new_serial(), opened_at })
    }

    /// Sends the next step of an instance.
    fn attempt(&mut self, instance: &mut Instance, world: &mut World, oracle: &mut Oracle) {
        if instance.steps.is_empty() {
            (instance.steps, instance.progress) = (self.plan(oracle), (self.new_serial(), 0));
            instance.raises_epochs = !instance.serial.is_multiple_of(2);
            if instance.raises_epochs && self.chance(90) {
                instance.steps.retain(|step| !matches!(step, Step::Add(_)));
            }
        }
        let (to, over) = *instance.connection.get_or_insert_with(|| self.connect(world));
        let (id, step, by) =
            (&instance.id, instance.steps[0].clone(), || instance.holds.expect("it has begun"));
        let has_content = matches!(step, Step::Batch(..) | Step::Offsets(_));
        let request = match step {
            Step::Init => {
                let timeout = Duration::from_millis(400 + instance.serial % 8 * 300);
                let (new_producer, holds) = (self.new_serial(), instance.holds);
                self.request_for(id, TransactionStep::Init { timeout, new_producer, holds })
            }
            Step::Add(streams) => self.request_for(id, TransactionStep::Add(by(), over, streams)),
            Step::End(commits) if instance.raises_epochs => self
                .request_for(id, TransactionStep::EndEpoch { by: by(), commits, new_producer: 0 }),
            Step::Offsets(offsets) => {
                let offsets = PendingOffsets { opens: instance.raises_epochs, ..offsets };
                self.request_for(id, TransactionStep::Offsets(by(), over, offsets))
            }
            Step::End(commits) => self.request_for(id, TransactionStep::End(by(), over, commits)),
            Step::Batch(stream, records, producer) => {
                let mut batch = Box::new(RecordBatch::of(&records, records.len() > 2));
                batch.transaction = Some((Arc::clone(id), by()));
                batch.opens_transaction = instance.raises_epochs;
                let name = RequestName::Producer(Sequence { producer, epoch: 0, first: 0 });
                let append = Operation::new(stream, Action::Produce { batch, sent_bytes: 0 });
                Request { name, ..Request::of([append]) }
            }
        };
        let (transaction, step) = instance.progress;
        let intent = Intent { id: Arc::clone(id), transaction, step, has_content };
        oracle.intents.expect(Label::of(&request), intent);
        // A copy of a batch that comes after its stream was created again is no repetition there.
        let is_held = self.chance(self.held_percent)
            && request.operations().iter().all(|it| it.stream.as_str() == KEPT);
        let op = if is_held {
            let due = world.now().after(TIMEOUT + Duration::from_millis(self.below(600)));
            self.held.push((due, to, request));
            None
        } else {
            Some(self.send(to, request, world, oracle))
        };
        instance.waiting = Some((op, world.now().after(TIMEOUT)));
    }

    /// Draws a stream, which mostly exists.
    fn stream(&mut self, oracle: &Oracle) -> Name {
        let names = [KEPT, TABLE, TABLE, BUSY[0], BUSY[1], TRANSIENT].map(name);
        let exists = |name: &&Name| oracle.latest().streams.contains_key(*name);
        let known = Vec::from_iter(names.iter().filter(exists));
        match self.below(100) {
            0 => Name::default_stream(),
            draw if draw == 1 || known.is_empty() => name(BUSY[2]),
            draw => known[usize::try_from(draw).expect("small") % known.len()].clone(),
        }
    }

    /// Draws the steps of a transaction.
    fn plan(&mut self, oracle: &Oracle) -> VecDeque<Step> {
        let (mut steps, mut added) = (VecDeque::from([Step::Add(Vec::new())]), Vec::new());
        for _ in 0..self.below(5) {
            let stream = self.stream(oracle);
            if self.chance(25) {
                let next_seq = self.new_serial() - FIRST_SERIAL;
                let offsets = vec![PendingOffset {
                    stream,
                    stream_id: None,
                    next_seq,
                    note: String::new(),
                    leader_epoch: None,
                }];
                let group =
                    if self.chance(70) { "app" } else { GROUPS[0] }.parse().expect("it is a name");
                let stored = oracle.latest().groups.get(&group).filter(|it| it.members.is_some());
                let generation = stored.map(|it| it.generation);
                steps.push_back(Step::Offsets(PendingOffsets {
                    group,
                    generation,
                    offsets,
                    opens: false,
                }));
                continue;
            }
            // Now and then a producer forgets to add its partition.
            if !added.contains(&stream) && self.chance(98) {
                added.push(stream.clone());
                steps.push_back(Step::Add(vec![stream.clone()]));
            }
            let records = (0..=self.below(3)).map(|_| self.requests.small_record()).collect();
            steps.push_back(Step::Batch(stream, records, self.new_serial()));
        }
        if matches!(steps.get(1), Some(Step::Add(_))) {
            steps.pop_front();
        }
        steps.push_back(Step::End(!self.chance(self.abort_percent)));
        steps
    }

    /// Checks the new answers, and gives them to their instances.
    pub(super) fn listen(
        &mut self,
        world: &mut World,
        oracle: &mut Oracle,
        watch: &mut Watch,
    ) -> Found {
        let answered: Vec<_> =
            self.attempts.extract_if(.., |op, _| world.answer(*op).is_some()).collect();
        for (op, (request, before)) in answered {
            let answer = world.answer(op).cloned().expect("it was answered");
            world.forget(op);
            oracle.check_attempt((op, &request, before), &answer, world)?;
            rare_state(&request, &answer).into_iter().for_each(|state| watch.count(state));
            let waits = |it: &Instance| it.waiting.is_some_and(|(own, _)| own == Some(op));
            let Some(at) = self.instances.iter().position(waits) else { continue };
            if !self.instances[at].take_answer(answer) {
                let Instance { id, .. } = self.instances.remove(at);
                if self.instances.iter().all(|other| other.id != id) {
                    self.start(id, world.now());
                }
            }
        }
        Ok(())
    }
}

impl Instance {
    /// Returns whether the instance goes on.
    fn take_answer(&mut self, answer: Answer) -> bool {
        self.waiting = None;
        let why = match answer {
            Answer::Submitted(done) => {
                match self.steps.pop_front().expect("an attempt is for a step") {
                    Step::Init => {
                        self.holds = Some(done.instance());
                    }
                    Step::End(_) if self.raises_epochs => self.holds = Some(done.instance()),
                    Step::Batch(..) | Step::Offsets(_) => self.progress.1 += 1,
                    Step::Add(_) | Step::End(_) => {}
                }
                return true;
            }
            Answer::Refused { why: SubmitError::Stream(StreamError { why, .. }), .. } => Some(why),
            Answer::Refused { .. } | Answer::Unknown | Answer::Read(_) => None,
        };
        match why {
            Some(StreamRefusal::Transaction(TransactionRefusal::Fenced(
                TransactionPhase::TimedOut,
            ))) if !matches!(self.steps[0], Step::Init | Step::End(false)) => {
                self.steps =
                    [if self.raises_epochs { Step::End(false) } else { Step::Init }].into();
            }
            Some(StreamRefusal::Transaction(TransactionRefusal::Fenced(_))) => return false,
            None | Some(StreamRefusal::Transaction(TransactionRefusal::OldConnection)) => {
                self.connection = None;
            }
            // An earlier attempt may still arrive. A new epoch makes it void, and aborts the transaction.
            Some(_) => self.steps = [Step::Init].into(),
        }
        true
    }
}

/// Returns the state of `sometimes.rs` that an answer shows.
#[allow(clippy::wildcard_enum_match_arm, reason = "other answers show no rare state")]
fn rare_state(request: &Request, answer: &Answer) -> Option<&'static str> {
    let step = if let Command::Transaction(it) = &request.command { Some(&it.step) } else { None };
    let why = match answer {
        Answer::Refused { why: SubmitError::Stream(StreamError { why, .. }), .. } => Some(why),
        Answer::Submitted(_) => None,
        _ => return None,
    };
    Some(match (step, why) {
        (Some(TransactionStep::End(_, _, true)), None) => "a transaction committed",
        (Some(TransactionStep::End(_, _, false)), None) => "a transaction aborted",
        (Some(TransactionStep::EndEpoch { .. }), None) => "an epoch ended with its transaction",
        (Some(TransactionStep::Offsets(..)), None) => "offsets in a transaction",
        (Some(TransactionStep::Cancel(..)), None) => "a transaction aborted by an operator",
        (_, Some(StreamRefusal::Transaction(why))) => match (step, why) {
            (None, TransactionRefusal::Fenced(_)) => "a batch of a zombie refused",
            (None, TransactionRefusal::NotOpen) => "a batch outside its transaction refused",
            (Some(TransactionStep::End(..)), TransactionRefusal::Fenced(_)) => {
                "a commit of a zombie refused"
            }
            (Some(TransactionStep::End(..)), TransactionRefusal::OldConnection) => {
                "a delayed commit refused"
            }
            _ => return None,
        },
        _ => return None,
    })
}
