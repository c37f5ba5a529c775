//! The driver: one thread that owns all state of a node, so that nothing has to be locked.
//!
//! Its loop waits for an input and hands everything that has arrived to the replica. Then it sends
//! what the replica wants to send, and hands the next write to a worker thread.
//!
//! ```text
//!   wait ─► drain ─► step ─► send and answer ─► begin a flush (one write, one sync) ─► wait …
//! ```
//! One round of this loop is a turn. A batch is what arrived while the previous one was written.
//! No write is delayed to make a batch bigger. The end of a flush is an input like any other.
//!
//! This file has the loop, and `open.rs` starts it. The other files beside it have what the loop
//! calls: most add methods to [`Driver`] for one subject.

mod busy_poll;
mod catalog;
mod diagnosis;
mod disk;
mod errors;
mod files;
mod notes;
mod open;
mod partitions;
mod peers;
mod reads;
mod rooms;
mod space;
mod stalls;
mod stopwatch;
mod submits;
mod syncer;
mod transfers;
mod version;
mod view;
mod wait;
mod worker;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tercet_kafka::Failure;
use tercet_raft::{NodeId, NodeSet, RoleKind, Time};
use tercet_replica::{
    CompletedJob, CompletedRead, Effect, Fatal, Notice, OpenError, PendingJob, PendingRead,
    Replica, Request, Submitted,
};
use tercet_streams::Isolation;
use tercet_wal::{FileDisk, RealFile};
use tokio::sync::{mpsc, oneshot, watch};

use self::busy_poll::BusyPoll;
use self::catalog::CatalogWaiters;
pub(crate) use self::open::run;
use self::peers::{ForwardedSubmit, PeerLink};
use self::reads::{BarrierWaiter, ReadJob};
use self::stopwatch::Stopwatch;
use self::syncer::Syncer;
use self::transfers::{ForwardedTransfer, TransferWaiter};
use self::wait::{Wakeup, WakeupSources};
use self::worker::Worker;
use crate::budget::{Budget, Reservation};
use crate::command::{Answered, Condition, DriverCommand, NodeProgress, SubmitMemory, read_error};
use crate::config::{ServerConfig, ServerOptions};
use crate::history::Reporter;
use crate::lab;
use crate::metrics::Metrics;
use crate::peer::hello::Local;
use crate::peer::link::{LinkEvent, Links, Mailbox, ReceivedMessage};
use crate::security::Guard;

/// The most inputs that are handled before the disk is written.
const DRAIN_MAX: usize = 1024;
/// No further inputs are taken once this many bytes are staged for the disk. This bounds the size
/// of a write, and so the time that every submit in it waits.
const DRAIN_BYTES: usize = 1 << 20;
/// After this time, a turn takes no further command of a client, so that heartbeats, commits and
/// writes are not late.
const TURN_TIME: Duration = Duration::from_millis(2);
/// How long a leader that is asked to stop waits for another node to take over.
const HANDOVER: Duration = Duration::from_millis(1500);

/// The driver's channels to the rest of the process, and what must survive when the driver is
/// restarted.
#[derive(Debug)]
pub(crate) struct DriverChannels {
    pub(crate) commands: mpsc::UnboundedReceiver<DriverCommand>,
    pub(crate) progress: watch::Sender<NodeProgress>,
    /// It is separate from `progress`, which changes with every commit.
    pub(crate) condition: watch::Sender<Condition>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) budget: Budget,
    pub(crate) guard: Guard,
    /// Becomes true when the node must stop.
    pub(crate) stop: watch::Receiver<bool>,
    /// When the node was started. The replica's clock counts from here.
    pub(crate) started: Instant,
    /// Writes down what happens, for those who watch the node.
    pub(crate) reporter: Reporter,
    pub(crate) lab: lab::Hooks,
    pub(crate) options: ServerOptions,
    /// The index up to which the catalog has seen the log.
    pub(crate) catalog_index: Arc<AtomicU64>,
    /// Notified while this node leads and a queue has jobs that were given up.
    pub(crate) dead_jobs: Arc<tokio::sync::Notify>,
}

/// The reason for which the driver ended without an error.
#[derive(Debug)]
pub(crate) enum DriverEnd {
    /// The node was asked to stop.
    Stopped,
    /// The node lost its state while it was running, for this reason. The caller must open it again
    /// and pass the reason on to [`run`].
    StateLost(String),
    /// The node is no member any more.
    Removed(String),
    /// The node was fenced: its log is not that of the real cluster. The caller must open it again.
    Fenced,
}

/// An error that keeps a node from running.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DriverError {
    #[error("{data}: {source}")]
    Open { data: String, source: OpenError },
    #[error("{data}: {source}")]
    Disk { data: String, source: tercet_wal::OpenDirError },
    #[error(
        "{data}: {what}: nothing was acknowledged after it. Correct the cause, then start the node again"
    )]
    Failed { data: String, what: String },
    #[error("{data}: {what}")]
    Inconsistent { data: String, what: Fatal },
}

enum DriverInput {
    Peer(ReceivedMessage),
    Link(LinkEvent),
    Client(DriverCommand),
}

/// The receiver of the answer to a submit.
#[derive(Debug)]
enum ReplyTo {
    /// A client of this node.
    Api(oneshot::Sender<Answered>),
    /// A client of its Kafka port.
    Kafka { reply: oneshot::Sender<Result<Submitted, Failure>>, _memory: Option<Arc<SubmitMemory>> },
    /// A peer that forwarded the submit. `id` is the peer's number for it.
    Peer { node: NodeId, id: u64, _taken: Reservation },
}

/// A submit that the replica has not answered yet.
struct AwaitedSubmit {
    reply: ReplyTo,
    /// The number of its records, for the metrics.
    records: usize,
}

/// A stop that was asked for, and is under way.
#[derive(Clone, Copy)]
struct PlannedStop {
    /// When the node stops at the latest.
    at: Instant,
    /// Whether it led, and stops as soon as another node has taken over.
    hands_over: bool,
}

/// All state of a running node. A *tag* is a number by which the replica's answer names its
/// request.
struct Driver<'a> {
    config: &'a ServerConfig,
    /// The channels to the rest of the process, and all else that outlives this driver.
    desk: &'a mut DriverChannels,
    /// The worker threads are declared before `replica`, so that they end first. The replica's lock
    /// on the directory must not be released while one of them uses its files.
    syncer: Syncer,
    /// Runs the background jobs of the replica.
    jobs: Worker<PendingJob<RealFile>, CompletedJob<RealFile>>,
    /// Reads entries from the disk for followers that lag far behind.
    reader: Worker<PendingRead<RealFile>, CompletedRead>,
    /// Reads records from the disk for clients.
    record_readers: Worker<Vec<ReadJob>, Vec<ReadJob>>,
    /// The reads that go to `record_readers` together, at the end of the turn at the latest.
    small_reads: RefCell<Vec<ReadJob>>,
    /// Decompresses records in memory, so that a live reader does not wait behind reads of the
    /// disk.
    decoders: Worker<Vec<ReadJob>, Vec<ReadJob>>,
    replica: Replica<FileDisk>,
    links: Links,
    /// What this node says of itself in handshakes.
    local: Rc<Local>,
    peers: BTreeMap<NodeId, PeerLink>,
    /// When the next diagnosis is due; `None` if something has changed.
    diagnosis_due: Option<Instant>,
    /// Whether the cluster fails to begin, although all nodes have met.
    standstill: diagnosis::Standstill,
    stalls: stalls::Stalls,
    /// The receivers of the answers to submits, by tag.
    replies: BTreeMap<u64, AwaitedSubmit>,
    /// The receivers of the answers to read barriers, by tag.
    barriers: BTreeMap<u64, BarrierWaiter>,
    catalog: CatalogWaiters,
    /// The cleaning of the replica when the metrics were last updated.
    cleaning: tercet_streams::CleaningStatus,
    /// The callers that wait for a transfer of leadership to end.
    transfers: Vec<TransferWaiter>,
    /// The transfers that were forwarded and are not answered yet, by id.
    forwarded_transfers: BTreeMap<u64, ForwardedTransfer>,
    /// The submits that were forwarded to peers and are not answered yet, by id.
    forwarded: BTreeMap<u64, ForwardedSubmit>,
    /// The submits that have arrived, each with its tag. The end of a turn appends them together.
    submits: Vec<(u64, Request)>,
    stopwatch: Stopwatch,
    /// When `values.log` is written next; `None` if there is nothing to write.
    values_due: Option<Instant>,
    /// When the running background job was begun.
    job_began: Option<Instant>,
    /// The latest tag or id that was given out.
    next_tag: u64,
    /// The reasons for which connections were refused lately, and when each was logged.
    refusals: BTreeMap<String, Instant>,
    room_refusals: rooms::RoomRefusals,
    /// The role that was logged last.
    role: Option<RoleKind>,
}

/// Returns the time since the node was started, as the replica counts it.
fn clock(started: Instant) -> Time {
    Time(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX))
}

/// Returns the wall-clock time in milliseconds since 1970.
fn wall_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

impl Driver<'_> {
    /// Runs turns until the node has stopped, or cannot go on.
    async fn serve(&mut self, mut mailbox: Mailbox) -> Result<(), Fatal> {
        self.settle()?;
        let mut sources = WakeupSources::of(self);
        let mut busy_poll = BusyPoll::new(self.config.busy_poll);
        let mut stop: Option<PlannedStop> = None;
        loop {
            // Let the links read what has arrived, so that it joins this turn's batch.
            tokio::task::yield_now().await;
            let mut first = None;
            if !self.has_work() {
                sources.wake_by(self.due(stop));
                let is_polling = busy_poll.looks_again(Instant::now(), self.syncer.expected_end());
                let commands = &mut self.desk.commands;
                match sources.wait(&mut mailbox, commands, stop.is_some(), is_polling).await {
                    Wakeup::Arrival(input) => {
                        first = input;
                        busy_poll.note_arrival();
                    }
                    Wakeup::Background => {}
                    Wakeup::Stop => {
                        stop = Some(self.plan_stop()?);
                        busy_poll.note_arrival();
                    }
                    Wakeup::Nothing => {
                        busy_poll.let_others_run();
                        continue;
                    }
                }
            }
            self.turn(first, &mut mailbox)?;
            if stop.is_some_and(|stop| self.may_stop(stop)) {
                return self.finish_disk_work();
            }
        }
    }

    /// Returns whether a turn would do something even without a new input.
    fn has_work(&self) -> bool {
        let can_flush = !self.syncer.is_busy() && self.replica.needs_flush();
        can_flush || self.has_submits() || self.catalog.partitions.has_ready()
    }

    /// Handles the input that has ended the wait, and those that have arrived with it.
    fn turn(&mut self, first: Option<DriverInput>, mailbox: &mut Mailbox) -> Result<(), Fatal> {
        let begun = self.stopwatch.begin_turn();
        match first {
            Some(DriverInput::Peer(arrived)) => self.on_arrived(arrived)?,
            Some(DriverInput::Link(event)) => self.on_link(event)?,
            Some(DriverInput::Client(command)) => self.on_command(command)?,
            None => {}
        }
        for _ in 0..DRAIN_MAX {
            if self.replica.staged_bytes() >= DRAIN_BYTES {
                break;
            }
            // Votes and heartbeats go first, then entries, and clients last.
            if let Ok(arrived) = mailbox.control.try_recv() {
                self.on_arrived(arrived)?;
            } else if let Ok(event) = mailbox.events.try_recv() {
                self.on_link(event)?;
            } else if let Ok(arrived) = mailbox.bulk.try_recv() {
                self.on_arrived(arrived)?;
            } else if let Ok(command) = self.desk.commands.try_recv() {
                self.on_command(command)?;
                if begun.elapsed() >= TURN_TIME {
                    break;
                }
            } else {
                break;
            }
        }
        self.settle()?;
        self.desk.metrics.observe_turn(begun.elapsed());
        Ok(())
    }

    fn leads(&self) -> bool {
        self.replica.raft().is_some_and(|raft| raft.role() == RoleKind::Leader)
    }

    /// Returns whether this node leads and the other connected nodes are enough to elect another
    /// leader.
    fn can_hand_over(&self) -> bool {
        let others = self.peers.iter().filter(|(_, link)| link.up > 0).map(|(peer, _)| *peer);
        let others: NodeSet = others.collect();
        self.leads() && self.replica.raft().is_some_and(|raft| raft.table().is_majority(others))
    }

    /// Returns when the loop must run again even if nothing arrives.
    fn due(&self, stop: Option<PlannedStop>) -> Instant {
        let of_replica = self.desk.started + Duration::from_micros(self.replica.poll_timeout().0);
        // The end of a running job wakes the loop anyway.
        let of_values = if self.job_began.is_none() { self.values_due } else { None };
        let others = [
            self.desk.lab.due(&self.replica),
            self.desk.reporter.due(),
            self.catalog.due(),
            stop.map(|stop| stop.at),
            self.batch_due(),
            of_values,
        ];
        others.into_iter().flatten().fold(of_replica, Instant::min)
    }

    fn now(&self) -> Time {
        clock(self.desk.started)
    }

    fn term(&self) -> u64 {
        self.replica.raft().map_or(0, |raft| raft.term().0)
    }

    fn plan_stop(&mut self) -> Result<PlannedStop, Fatal> {
        let hands_over = self.can_hand_over();
        let at = Instant::now() + self.begin_stop()?;
        Ok(PlannedStop { at, hands_over })
    }

    /// Returns whether the time is up, or another node has taken over.
    fn may_stop(&self, stop: PlannedStop) -> bool {
        Instant::now() >= stop.at || (stop.hands_over && !self.can_hand_over())
    }

    /// Begins a planned stop and returns how long it may take.
    ///
    /// A leader transfers leadership first, so that clients do not have to wait for an election
    /// timeout. Any other node that is connected runs for two more heartbeat intervals, so that the
    /// last commit index reaches all nodes. Every `values.log` then has all records that were
    /// acknowledged.
    fn begin_stop(&mut self) -> Result<Duration, Fatal> {
        self.desk.progress.send_modify(|progress| progress.stopping = true);
        self.diagnosis_due = None;
        if self.can_hand_over() {
            let now = self.now();
            self.replica.transfer(now, None)?;
            return Ok(HANDOVER);
        }
        let is_alone = self.leader().is_none() || self.peers.values().all(|link| link.up == 0);
        Ok(if is_alone { Duration::ZERO } else { self.config.timing.heartbeat * 2 })
    }

    /// Returns the wall-clock time in milliseconds since 1970, as the lab may have shifted it.
    fn wall_ms(&self) -> u64 {
        wall_ms().saturating_add_signed(self.desk.lab.clock_shift_ms())
    }

    /// Ends a turn: collects finished disk work, appends the new submits, runs due timers, sends
    /// messages and answers, starts the next write, and finds consumers' partitions.
    fn settle(&mut self) -> Result<(), Fatal> {
        self.collect_disk_work()?;
        while let Some(was_read) = self.reader.take() {
            let now = self.now();
            self.replica.end_read(now, was_read)?;
        }
        self.collect_reads();
        self.append_submits()?;
        let now = self.now();
        if now >= self.replica.poll_timeout() {
            self.replica.tick(now)?;
        }
        self.desk.lab.send_delayed(&self.links);
        self.act();
        self.stopwatch.sent(&self.desk.metrics);
        self.flush()?;
        self.begin_job();
        self.serve_partitions();
        self.begin_small_reads();
        Ok(())
    }

    /// Returns a new tag.
    fn tag(&mut self) -> u64 {
        self.next_tag += 1;
        self.next_tag
    }

    /// Keeps a submit until [`Self::append_submits`] hands it to the replica, with the others.
    fn enqueue(&mut self, request: Request, reply: ReplyTo) {
        let tag = self.tag();
        self.replies.insert(tag, AwaitedSubmit { reply, records: request.record_count() });
        self.submits.push((tag, request));
    }

    /// Answers a command of the service, or begins the work that leads to its answer.
    fn on_command(&mut self, command: DriverCommand) -> Result<(), Fatal> {
        match command {
            DriverCommand::Submit { request, handed_over, reply } => {
                self.stopwatch.queued(self.next_tag + 1, handed_over);
                self.enqueue(request, ReplyTo::Api(reply));
            }
            DriverCommand::SubmitHere { request, memory, handed_over, reply } => {
                self.stopwatch.queued(self.next_tag + 1, handed_over);
                self.enqueue(request, ReplyTo::Kafka { reply, _memory: memory });
            }
            DriverCommand::Forward { to, request, deadline, reply } => {
                self.forward(to, &request, deadline, reply);
            }
            DriverCommand::Audit { client, text } => {
                self.desk.reporter.audit(self.term(), &client, text);
            }
            DriverCommand::Barrier { reply } => self.read_barrier(BarrierWaiter::Barrier(reply))?,
            DriverCommand::Read { range, linearizable: true, reply } => {
                self.read_barrier(BarrierWaiter::Read(range, reply))?;
            }
            DriverCommand::Read { range, linearizable: false, reply } => {
                self.read(range, reply);
            }
            DriverCommand::ReadMany { ranges, bytes_max, reply } => {
                self.read_many(ranges, Some(bytes_max), reply);
            }
            DriverCommand::View { linearizable: true, reply } => {
                self.read_barrier(BarrierWaiter::View(reply))?;
            }
            DriverCommand::View { linearizable: false, reply } => drop(reply.send(self.view())),
            DriverCommand::Bounds { streams, reply } => {
                let bounds = |name| self.bounds(name, Isolation::Committed, None);
                let _ = reply.send(streams.into_iter().map(bounds).collect());
            }
            DriverCommand::Watch { streams, wake } => self.catalog.watch(streams, &wake),
            DriverCommand::Partitions { query, reply } => self.find_partitions(query, reply)?,
            DriverCommand::Topology { reply } => drop(reply.send(self.topology())),
            DriverCommand::FirstSince { age, reply } => {
                let _ = reply.send(self.replica.first_since(self.now(), age).map_err(read_error));
            }
            DriverCommand::Entries { from, reply } => drop(reply.send(self.entries(from))),
            DriverCommand::Suspect { index } => self.replica.suspect(index),
            DriverCommand::Clean { request, reply } => drop(reply.send(self.clean(request)?)),
            DriverCommand::Form { members, reply } => {
                drop(reply.send(self.replica.order_forming(members, self.now())?));
            }
            DriverCommand::Upgrade { reply } => drop(reply.send(self.upgrade()?)),
            DriverCommand::Status { reply } => drop(reply.send(self.status())),
            DriverCommand::Members { reply } => drop(reply.send(self.members())),
            #[cfg(feature = "lab")]
            DriverCommand::Look { events_from, reply } => {
                let status = self.status();
                let members = self.members().members;
                let _ = reply.send(self.desk.lab.look(events_from, &self.replica, status, members));
            }
            #[cfg(feature = "lab")]
            DriverCommand::Interfere { action, reply } => {
                let now = self.now();
                let lab = &mut self.desk.lab;
                let done = lab.interfere(action, now, self.config, &mut self.replica, &self.links);
                self.diagnosis_due = None;
                let _ = reply.send(done?);
            }
            DriverCommand::Transfer { client, to, reply } => self.transfer(&client, to, reply)?,
        }
        Ok(())
    }

    /// Carries out what the replica wants done: disk reads, messages, answers and events.
    fn act(&mut self) {
        self.follow_routes();
        self.follow_version();
        self.links.free_space = self.replica.free_space();
        // Publish before the answers. A client that reads after its answer must find its records,
        // if this node has them on disk.
        self.publish();
        self.follow_catalog();
        while let Some(unread) = self.replica.poll_unread() {
            self.reader.begin(unread);
        }
        while let Some(effect) = self.replica.poll_effect() {
            match effect {
                Effect::Send { to, message } => self.desk.lab.send(&self.links, to, message),
                Effect::SendOut { to, home, message } => self.links.send_to(to, home, &message),
                Effect::Submitted { tag, result } => self.answer_submit(tag, result),
                Effect::BarrierDone { tag, confirmed } => {
                    let done = if confirmed {
                        Ok(())
                    } else {
                        Err(self.needs_a_record().unwrap_or_else(|| self.no_leader()))
                    };
                    if let Some(waiter) = self.barriers.remove(&tag) {
                        self.end_barrier(waiter, done);
                    }
                }
                Effect::TransferEnded { result } => self.end_transfer(result),
                Effect::Event(event) => {
                    self.desk.metrics.note_event(&event);
                    self.desk.lab.on_event(&self.replica, &event);
                    self.desk.reporter.event(self.term(), &event);
                }
                Effect::Notice(Notice { level, kind, text }) => {
                    self.notice(level, text);
                    self.explain_loss(kind);
                }
            }
        }
        self.links.pump();
        self.desk.lab.on_applied(&self.replica);
    }

    fn leader(&self) -> Option<NodeId> {
        self.replica.raft().and_then(|raft| raft.live_leader())
    }

    /// Returns the address at which the leader serves clients, if it is known.
    fn leader_address(&self) -> Option<String> {
        let leader = self.leader()?;
        if leader == self.local.node {
            return Some(self.local.client_address.clone());
        }
        let address = &self.peers.get(&leader)?.client_address;
        (!address.is_empty()).then(|| address.clone())
    }
}
