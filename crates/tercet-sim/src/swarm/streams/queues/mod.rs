//! Queues among all faults, on the streams that other clients trim, compact, delete and abort records in. The
//! dispatchers are those of the server, and each node has its own.
//!
//! ```text
//!  worker.rs ── waits at any node ──► Dispatcher ── acquisitions ──► leader ──► history.rs
//!      └─────── acknowledges, late or never, with its results ───────┘          ledger.rs
//! ```
//! After the faults the workers go on failing until leases have run out. Then they must finish every job.

pub(super) mod history;
mod ledger;
mod operator;
mod share;
mod tenants;
mod worker;

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Profile, Random, Time};
use tercet_replica::{Order, Request, SubmitError};
use tercet_streams::{
    Catalog, ConsumerName, Delivery, Dispatcher, LEASE_GRACE, Operation, QueueAction, QueueRefusal,
    QueueSettings, QueueTask, StreamRefusal, WaitTicket, Window, WindowRead,
};

use self::history::partitions_in;
use self::share::Sessions;
use self::tenants::Tenants;
use self::worker::{Turn, Worker};
use super::PATIENCE;
use super::oracle::{Oracle, ensure};
use super::requests::{BUSY, TABLE, name};
use crate::swarm::faults::leader;
use crate::swarm::run::{Found, SimulationRun};
use crate::swarm::watch::Watch;
use crate::world::{Answer, OpId, World};

/// The percentage of the runs with streams that have queues.
const RUNS_PERCENT: u64 = 40;
const TICK: Duration = Duration::from_millis(15);
/// How long a request may take.
const TIMEOUT: Duration = Duration::from_millis(400);

/// A request without an answer. An acquisition has the process that has sent it.
#[derive(Debug)]
struct Attempt {
    request: Request,
    timeout_at: Time,
    of_dispatcher: Option<(Process, WaitTicket)>,
}

/// A node, how often it had been started, and a queue.
type Process = (NodeId, u64, ConsumerName);
/// A worker, its wait, and the term for which its requests are.
type Waiter = (usize, WaitTicket, Option<u64>);

/// The queues of a run, with their workers.
#[derive(Debug)]
pub(super) struct Queues {
    random: Random,
    /// The request that creates each queue.
    created: BTreeMap<ConsumerName, QueueAction>,
    workers: Vec<Worker>,
    tenants: Option<Tenants>,
    dispatchers: BTreeMap<Process, Dispatcher<Waiter, ()>>,
    sessions: Sessions,
    attempts: BTreeMap<OpId, Attempt>,
    /// Whether workers and operators make mistakes.
    has_mishaps: bool,
    serial: u64,
    next_at: Time,
}

fn read(world: &World, id: NodeId, read: WindowRead) -> Option<Window<()>> {
    let page = world.replica(id)?.read_page(read.reading()).ok()?;
    Some(read.into_window(page.records, page.resume_seq, ()))
}

fn catalog_of(world: &World, id: NodeId) -> Option<Catalog> {
    world.replica(id).filter(|_| !world.is_paused(id))?.inspect(Catalog::clone).ok()
}

impl Queues {
    /// Returns the queues of a run, if it has any.
    pub(super) fn new(seed: u64, begins_at: Time) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x7175_6575);
        random.chance(RUNS_PERCENT).then_some(())?;
        let (mut created, mut workers) = (BTreeMap::new(), Vec::new());
        for topic in [BUSY[0], BUSY[2], TABLE] {
            let letters =
                if random.chance(50) { "dead".to_owned() } else { format!("{topic}.dead") };
            let settings = [
                (QueueSettings::TOPIC, Some(topic.to_owned())),
                (QueueSettings::LEASE, Some((200 + random.below(1_500)).to_string())),
                (QueueSettings::DELIVERIES, Some((1 + random.below(5)).to_string())),
                (
                    QueueSettings::RETRY_DELAY,
                    Some((random.below(2) * random.below(300)).to_string()),
                ),
                (QueueSettings::PENDING, Some((4 << random.below(6)).to_string())),
                (QueueSettings::ISOLATION, random.chance(80).then(|| "read_committed".to_owned())),
                (QueueSettings::DEAD_LETTERS, random.chance(80).then_some(letters)),
                (QueueSettings::COPIES, Some(random.chance(75).to_string())),
            ];
            let settings = settings.map(|(name, value)| (name.to_owned(), value));
            let queue: ConsumerName = format!("jobs of {topic}").parse().expect("it is a name");
            for _ in 0..=random.below(3) {
                workers.push(Worker::new(queue.clone(), name(topic), &mut random));
            }
            created.insert(queue, QueueAction::Create(settings.into(), Vec::new()));
        }
        let tenants = Tenants::new(seed);
        if let Some(tenants) = &tenants {
            workers.push(Worker::new(tenants.group.clone(), name(tenants::TOPIC), &mut random));
        }
        let (dispatchers, attempts) = Default::default();
        let (has_mishaps, serial, next_at) = (true, 0, begins_at);
        Some(Self {
            random,
            created,
            workers,
            tenants,
            dispatchers,
            sessions: Sessions::default(),
            attempts,
            has_mishaps,
            serial,
            next_at,
        })
    }

    pub(super) const fn next_at(&self) -> Time {
        self.next_at
    }

    /// Sends a request to the leader, as a node that forwards it would. Returns whether there is one.
    fn submit(
        &mut self,
        (world, oracle): (&mut World, &mut Oracle),
        (operations, term): (Vec<Operation>, Option<u64>),
        of_dispatcher: Option<(Process, WaitTicket)>,
    ) -> bool {
        let Some(to) = leader(world) else { return false };
        // Each attempt has a client name of its own, by which the oracle recognises it in the log.
        self.serial += 1;
        let client = format!("worker{}", self.serial).parse().expect("it is a name");
        let request =
            Request { client, order: Order { term, place: None }, ..Request::of(operations) };
        oracle.expect(request.clone());
        let (op, timeout_at) =
            (world.submit_all(to, vec![request.clone()])[0], world.now().after(TIMEOUT));
        self.attempts.insert(op, Attempt { request, timeout_at, of_dispatcher });
        true
    }

    /// Lets the operators, the workers and the dispatchers act.
    pub(super) fn act(
        &mut self,
        world: &mut World,
        oracle: &mut Oracle,
        watch: &mut Watch,
    ) -> Found {
        if world.now() < self.next_at {
            return Ok(());
        }
        self.next_at = world.now().after(TICK);
        self.listen(world, oracle, watch)?;
        self.dispatchers.retain(|(id, life, _), _| world.is_up(*id) && world.life(*id) == *life);
        if let Some(id) = leader(world).filter(|_| self.random.chance(15)) {
            for operations in self.operate(world, id) {
                self.submit((world, oracle), (operations, None), None);
            }
        }
        for at in 0..self.workers.len() {
            self.serial += 1;
            let mut turn = Turn {
                world,
                random: &mut self.random,
                sessions: &mut self.sessions,
                watch,
                has_mishaps: self.has_mishaps,
                ticket: WaitTicket(self.serial),
                wait: None,
                requests: Vec::new(),
            };
            let worker = &mut self.workers[at];
            worker.act(&mut turn);
            let Turn { wait, requests, .. } = turn;
            // A dispatcher on a node that is down would get the answers for the one that has crashed.
            if let Some((id, ticket, want, term)) = wait.filter(|(id, ..)| world.is_up(*id)) {
                let queue = worker.queue.clone();
                let dispatcher = self.dispatchers.entry((id, world.life(id), queue.clone()));
                dispatcher.or_insert_with(|| Dispatcher::new(queue)).wait(
                    ticket,
                    want,
                    (at, ticket, term),
                );
            }
            for (operations, term) in requests {
                self.submit((world, oracle), (operations, term), None);
            }
        }
        for process in Vec::from_iter(self.dispatchers.keys().cloned()) {
            self.dispatch(&process, world, oracle)?;
        }
        Ok(())
    }

    fn dispatch(&mut self, process: &Process, world: &mut World, oracle: &mut Oracle) -> Found {
        let id = process.0;
        let Some(catalog) = catalog_of(world, id) else { return Ok(()) };
        if catalog.index() == oracle.index() {
            let (own, right) = (partitions_in(&catalog), &oracle.queues().partitions);
            ensure(own == *right, Invariant::SameContent, || {
                format!("{id} has {own:?}, and not {right:?}")
            })?;
        }
        let log_ms = world.replica(id).map_or(0, |replica| replica.log_ms(world.local(id)));
        let mut dispatcher = self.dispatchers.remove(process).expect("it was listed");
        dispatcher.clean(log_ms, |(at, ticket, _)| !self.workers[*at].waits_with(*ticket));
        while let Some(task) = dispatcher.poll(&catalog, log_ms) {
            match task {
                QueueTask::Read(page, _) => {
                    dispatcher.note_read(read(world, id, page), log_ms);
                }
                QueueTask::Acquire(ticket, operation, &(.., term)) => {
                    let sender = Some((process.clone(), ticket));
                    if !self.submit((world, oracle), (vec![operation], term), sender) {
                        dispatcher.note_answer(ticket, None);
                    }
                }
                QueueTask::Dismiss(_) => {}
            }
        }
        self.dispatchers.insert(process.clone(), dispatcher);
        Ok(())
    }

    /// Takes the answers.
    fn listen(&mut self, world: &mut World, oracle: &mut Oracle, watch: &mut Watch) -> Found {
        let has_ended = |op: &OpId, it: &mut Attempt| {
            world.answer(*op).is_some() || it.timeout_at <= world.now()
        };
        for (op, attempt) in Vec::from_iter(self.attempts.extract_if(.., has_ended)) {
            let answer = world.answer(op).cloned();
            world.forget(op);
            if let Some(Answer::Refused { why, .. }) = &answer {
                oracle.delivery.check_answer(op, &attempt.request, true)?;
                if let SubmitError::Stream(error) = why
                    && let StreamRefusal::Queue(QueueRefusal::NotHeld(_)) = error.why
                {
                    watch.count("a late acknowledgement refused");
                }
            }
            let Some((process, ticket)) = attempt.of_dispatcher else { continue };
            let Some(dispatcher) = self.dispatchers.get_mut(&process) else { continue };
            let done = if let Some(Answer::Submitted(done)) = &answer { Some(done) } else { None };
            let answer = done.map(|done| (done.index, &done.results[..]));
            if let Some(((at, ticket, _), delivery)) = dispatcher.note_answer(ticket, answer) {
                check_records(oracle, &delivery)?;
                let is_lost = self.has_mishaps && self.random.chance(5);
                if self.workers[at].waits_with(ticket) && !is_lost {
                    self.workers[at].take(delivery, world.now(), &mut self.random)?;
                }
            }
        }
        Ok(())
    }
}

/// Checks that jobs are the records with their numbers, unless their stream is gone by now.
fn check_records(oracle: &Oracle, Delivery { stream, stream_id, jobs, .. }: &Delivery) -> Found {
    let known =
        oracle.latest().streams.get(stream).filter(|it| oracle.id_of(it) == Some(*stream_id));
    let Some(list) = known.map(|stream| oracle.list(stream)) else { return Ok(()) };
    let is_wrong = |(job, _): &&(tercet_streams::StreamRecord, u16)| {
        list.between(job.seq, job.seq + 1).first().is_some_and(|right| right != job)
    };
    let wrong = jobs.iter().find(is_wrong);
    ensure(wrong.is_none(), Invariant::SameContent, || {
        format!("{wrong:?} is no record of {stream}")
    })
}

impl SimulationRun<'_> {
    fn pass_with_queues(&mut self, time: Duration) -> Found {
        if self.options.world.profile == Profile::Paper {
            // Its leader confirms no refusal before it has committed a request.
            self.load.come(self.world.now());
        }
        self.pass(self.world.now().after(time))
    }

    /// Checks that the workers finish all jobs. Then they stop, and the queues stay in the log.
    pub(super) fn finish_queues(&mut self) -> Found {
        if self.clients().queues.is_none() {
            return Ok(());
        }
        if !self.clients().oracle.queues().partitions.is_empty() {
            self.step("workers go on failing, until leases run out");
            self.pass_with_queues(LEASE_GRACE + Duration::from_secs(2))?;
        }
        self.clients().queues.as_mut().expect("the run has queues").has_mishaps = false;
        let end = self.world.now().after(2 * PATIENCE);
        while let Some(open) = self.clients().oracle.unfinished_jobs() {
            if self.world.now() >= end {
                return Err(self.stuck(&format!("the workers do not finish {open}")));
            }
            self.pass_with_queues(Duration::from_millis(200))?;
        }
        let queues = self.clients().queues.take().expect("the run has queues");
        queues.attempts.into_keys().for_each(|op| self.world.forget(op));
        self.agree()
    }
}

impl Oracle {
    fn queues(&self) -> &history::History {
        self.queue_history.as_ref().expect("the run has queues")
    }

    /// Describes a partition in which a queue has pending or new jobs.
    fn unfinished_jobs(&self) -> Option<String> {
        let is_open = |(_, partition): &(_, &history::Partition)| {
            let stream = &self.latest().streams[&partition.stream];
            !partition.pending.is_empty() || partition.cursor < stream.stable(stream.first.0)
        };
        self.queues().partitions.iter().find(is_open).map(|open| format!("{open:?}"))
    }
}
