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
//! This file has the loop. The files beside it have what the loop calls: each adds methods to
//! [`Driver`] for one subject.

mod busy_poll;
mod catalog;
mod diagnosis;
mod disk;
mod errors;
mod files;
mod notes;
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
mod worker;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tercet_client::ApiError;
use tercet_kafka::Failure;
use tercet_raft::{NodeId, NodeSet, RoleKind, Time};
use tercet_replica::{
    CompletedJob, CompletedRead, Effect, Fatal, Identity, Migration, Notice, OpenError, PendingJob,
    PendingRead, Replica, ReplicaConfig, Request, Submitted,
};
use tercet_streams::Isolation;
use tercet_wal::{FileDisk, RealFile, WalOptions};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use self::busy_poll::BusyPoll;
use self::catalog::CatalogWaiters;
use self::peers::{ForwardedSubmit, PeerLink};
use self::reads::{BarrierWaiter, DECODERS, READERS, ReadJob};
use self::stopwatch::Stopwatch;
use self::syncer::Syncer;
use self::transfers::TransferWaiter;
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
/// After this time, a turn takes no further command of a client. Then come heartbeats, commits and writes.
const TURN_TIME: Duration = Duration::from_millis(2);
/// How long a leader that is asked to stop waits for another node to take over.
const HANDOVER: Duration = Duration::from_millis(1500);

/// How long an empty node listens for a running cluster before it forms one: on loopback, and on a
/// network. A peer dials again after 250 ms, and there an attempt may first take 1,250 ms to fail.
const LISTENS: (Duration, Duration) = (Duration::from_millis(400), Duration::from_secs(2));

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
    /// The node was fenced. The caller must open it again.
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

struct Driver<'a> {
    config: &'a ServerConfig,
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
    /// Decompresses records in memory, so that a live reader does not wait behind reads of the disk.
    decoders: Worker<Vec<ReadJob>, Vec<ReadJob>>,
    replica: Replica<FileDisk>,
    links: Links,
    local: Rc<Local>,
    peers: BTreeMap<NodeId, PeerLink>,
    /// When the next diagnosis is due; `None` if something has changed.
    diagnosis_due: Option<Instant>,
    /// Whether the cluster fails to begin, although all nodes have met.
    standstill: diagnosis::Standstill,
    stalls: stalls::Stalls,
    /// The receivers of the answers to submits, by tag, each with the number of its records.
    replies: BTreeMap<u64, (ReplyTo, usize)>,
    /// The receivers of the answers to read barriers, by tag.
    barriers: BTreeMap<u64, BarrierWaiter>,
    catalog: CatalogWaiters,
    /// The cleaning of the replica when the metrics were last updated.
    cleaning: tercet_streams::CleaningStatus,
    /// The callers that wait for a transfer of leadership to end.
    transfers: Vec<TransferWaiter>,
    /// The transfers that were forwarded and are not answered yet, by id, each with the leader.
    forwarded_transfers: BTreeMap<u64, (NodeId, oneshot::Sender<Result<u8, ApiError>>)>,
    /// The submits that were forwarded to peers and are not answered yet, by id.
    forwarded: BTreeMap<u64, ForwardedSubmit>,
    /// The submits that have arrived. They are appended together at the end of a turn.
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

/// Runs a node until it is stopped or loses its state. Must run inside a `LocalSet`.
///
/// If the node lost its state before, `lost` says why. The node then starts quarantined, with a new
/// incarnation. `on_open` is called when the data directory is open and known to be this node's.
pub(crate) async fn run(
    config: &ServerConfig,
    desk: &mut DriverChannels,
    listener: Rc<TcpListener>,
    lost: Option<String>,
    random: &mut dyn FnMut() -> u128,
    on_open: impl FnOnce(),
) -> Result<DriverEnd, DriverError> {
    let data = || config.data.display().to_string();
    let mut disk = FileDisk::open(config.data.clone())
        .map_err(|source| DriverError::Disk { data: data(), source })?;
    if disk.is_writable_by_others().unwrap_or(false) {
        tracing::warn!(
            "{0}: other users may write to this directory, and so change what this node holds: \
             chmod go-w {0}",
            data()
        );
    }
    if Identity::load_from(&config.data).is_ok_and(|found| found.migration != Migration::Done) {
        tracing::info!(
            "{}: migrating this directory of release 0.1.0: its log is written anew",
            data()
        );
    }
    let had_values = config.data.join("values.log").exists();
    let now = clock(desk.started);
    let mut of_replica = replica_config(config);
    of_replica.cluster_id = desk.options.cluster_id;
    of_replica.forms_unasked = desk.options.forms_unasked(config);
    of_replica.group_retention = desk.options.kafka.offsets_retention;
    let replica = Replica::open(disk.clone(), of_replica, lost, random, now)
        .map_err(|source| DriverError::Open { data: data(), source })?;
    if let Some(revoked) = replica.revoked() {
        desk.guard.note_revoked(revoked);
    }
    on_open();
    let node = NodeId::new(config.node).expect("the config was checked");
    let local = Rc::new(Local {
        node,
        cluster_name: config.cluster_name.clone(),
        members: config
            .members
            .iter()
            .map(|(slot, address)| (NodeId::new(*slot).expect("checked"), address.clone()))
            .collect(),
        incarnation: replica.identity().incarnation,
        introduction: RefCell::new(replica.introduction()),
        has_cluster_id: desk.options.cluster_id.is_some(),
        version: Cell::new(replica.versions().cluster),
        client_address: config.client_address(),
        kafka: desk.options.kafka_addresses(config),
        profile: replica.config().profile,
        guard: desk.guard.clone(),
    });
    let (links, mailbox) = Links::start(&local, listener);
    let failed = |error: io::Error| DriverError::Failed { data: data(), what: error.to_string() };
    let mut driver = Driver {
        config,
        desk,
        syncer: Syncer::start(disk.clone()).map_err(failed)?,
        jobs: Worker::start("tercet-files", move |job: PendingJob<RealFile>| job.run(&mut disk))
            .map_err(failed)?,
        reader: Worker::start("tercet-read", PendingRead::read).map_err(failed)?,
        record_readers: Worker::start_all("tercet-records", [ReadJob::run_all; READERS])
            .map_err(failed)?,
        small_reads: RefCell::default(),
        decoders: Worker::start_all("tercet-decode", [ReadJob::run_all; DECODERS])
            .map_err(failed)?,
        replica,
        links,
        peers: BTreeMap::new(),
        diagnosis_due: None,
        standstill: diagnosis::Standstill::No,
        stalls: stalls::Stalls::default(),
        forwarded_transfers: BTreeMap::new(),
        local,
        replies: BTreeMap::new(),
        barriers: BTreeMap::new(),
        catalog: CatalogWaiters::default(),
        cleaning: Default::default(),
        transfers: Vec::new(),
        forwarded: BTreeMap::new(),
        submits: Vec::new(),
        stopwatch: Stopwatch::new(),
        values_due: None,
        job_began: None,
        next_tag: 1,
        refusals: BTreeMap::new(),
        room_refusals: rooms::RoomRefusals::default(),
        role: None,
    };
    driver.desk.lab.on_open(config, &driver.replica);
    if !had_values && driver.replica.raft().is_some_and(|raft| raft.last().index.0 > 0) {
        driver.explain_loss(tercet_replica::NoticeKind::ValuesRepaired);
    }
    driver.desk.reporter.opened();
    // The driver before may have ended in a write.
    driver.desk.metrics.end_flush();
    match driver.serve(mailbox).await {
        Ok(()) => {
            driver.desk.lab.on_stop(driver.term());
            Ok(DriverEnd::Stopped)
        }
        Err(Fatal::StateLost(why)) => Ok(DriverEnd::StateLost(why)),
        Err(Fatal::Removed(why)) => Ok(DriverEnd::Removed(why)),
        Err(Fatal::Fenced(_)) => Ok(DriverEnd::Fenced),
        Err(Fatal::Unsupported(what)) => {
            Err(DriverError::Open { data: data(), source: what.into() })
        }
        Err(Fatal::Inconsistent(entry)) => {
            Err(DriverError::Inconsistent { data: data(), what: Fatal::Inconsistent(entry) })
        }
        Err(Fatal::Disk(what)) => Err(DriverError::Failed { data: data(), what }),
    }
}

fn replica_config(config: &ServerConfig) -> ReplicaConfig {
    let node = |slot: &u8| NodeId::new(*slot).expect("the config was checked");
    let members = config.members.keys().map(node).collect();
    let mut replica = ReplicaConfig::new(node(&config.node), members, config.cluster_name.clone());
    let address = |(slot, address): (&u8, &String)| (node(slot), address.clone());
    replica.addresses = config.members.iter().map(address).collect();
    replica.heartbeat_interval = config.timing.heartbeat;
    replica.election_timeout_min = config.timing.election_min;
    replica.election_timeout_max = config.timing.election_max;
    replica.seed = config.seed;
    replica.listens = if config.has_local_peers() { LISTENS.0 } else { LISTENS.1 };
    replica.request_bytes_max = config.limits.key_memory_bytes;
    #[cfg(feature = "lab")]
    if let Some(lab) = &config.lab {
        // The lab may show why a cluster should not have an even number of nodes.
        replica.forms_any_size = true;
        replica.profile = lab.profile;
        replica.rules = lab.rules;
        replica.election_timer_frozen = lab.timers_frozen;
    }
    replica.retention = config.retention;
    replica.wal = WalOptions {
        segment_bytes: config.segment_bytes,
        reserve_bytes: config.disk_reserve_bytes,
        ..WalOptions::default()
    };
    replica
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
    async fn serve(&mut self, mut mailbox: Mailbox) -> Result<(), Fatal> {
        let mut stop = self.desk.stop.clone();
        let mut stop_at: Option<Instant> = None;
        let mut hands_over = false;
        self.settle()?;
        // The timer is only reset to an earlier time. A reset costs more than waking up once for
        // nothing, and most deadlines are postponed again and again.
        let timer = tokio::time::sleep_until(Instant::now().into());
        tokio::pin!(timer);
        let (sync_ended, job_ended) = (self.syncer.ended(), self.jobs.ended());
        let (read_ended, records_ended) = (self.reader.ended(), self.record_readers.ended());
        let decoding_ended = self.decoders.ended();
        let mut busy_poll = BusyPoll::new(self.config.busy_poll);
        loop {
            // Let the links read what has arrived, so that it joins this turn's batch.
            tokio::task::yield_now().await;
            let mut first = None;
            if (self.syncer.is_busy() || !self.replica.needs_flush())
                && !self.has_submits()
                && !self.catalog.partitions.has_ready()
            {
                let due = self.due(stop_at).into();
                if due < timer.deadline() || timer.is_elapsed() {
                    timer.as_mut().reset(due);
                }
                let looks_again = busy_poll.looks_again(Instant::now(), self.syncer.expected_end());
                // A timer does not mean that more inputs will follow, so it starts no busy polling.
                let mut is_arrival = true;
                tokio::select! {
                    biased;
                    Some(arrived) = mailbox.control.recv() => first = Some(DriverInput::Peer(arrived)),
                    Some(event) = mailbox.events.recv() => first = Some(DriverInput::Link(event)),
                    Some(arrived) = mailbox.bulk.recv() => first = Some(DriverInput::Peer(arrived)),
                    Some(command) = self.desk.commands.recv() => first = Some(DriverInput::Client(command)),
                    () = sync_ended.notified() => {}
                    () = job_ended.notified() => is_arrival = false,
                    () = read_ended.notified() => {}
                    () = records_ended.notified() => is_arrival = false,
                    () = decoding_ended.notified() => is_arrival = false,
                    () = &mut timer => is_arrival = false,
                    changed = stop.changed(), if stop_at.is_none() => {
                        if changed.is_err() || *stop.borrow() {
                            hands_over = self.can_hand_over();
                            stop_at = Some(Instant::now() + self.begin_stop()?);
                        }
                    }
                    () = std::future::ready(()), if looks_again => {
                        // Other threads that are ready to run go first.
                        let begun = Instant::now();
                        std::thread::yield_now();
                        busy_poll.note_yield(begun, Instant::now());
                        continue;
                    }
                }
                if is_arrival {
                    busy_poll.note_arrival();
                }
            }
            self.turn(first, &mut mailbox)?;
            // Stop when the time is up, or as soon as another node has taken over.
            if stop_at
                .is_some_and(|at| Instant::now() >= at || (hands_over && !self.can_hand_over()))
            {
                return self.finish_disk_work();
            }
        }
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
    fn due(&self, stop_at: Option<Instant>) -> Instant {
        let due = self.desk.started + Duration::from_micros(self.replica.poll_timeout().0);
        let lab = self.desk.lab.due(&self.replica);

        let unreported = self.desk.reporter.due();
        lab.into_iter()
            .chain(unreported)
            .chain(self.catalog.due())
            .chain(stop_at)
            .chain(self.batch_due())
            .chain(self.values_due.filter(|_| self.job_began.is_none()))
            .fold(due, Instant::min)
    }

    fn now(&self) -> Time {
        clock(self.desk.started)
    }

    fn term(&self) -> u64 {
        self.replica.raft().map_or(0, |raft| raft.term().0)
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

    fn tag(&mut self) -> u64 {
        self.next_tag += 1;
        self.next_tag
    }

    fn enqueue(&mut self, request: Request, reply: ReplyTo) {
        let tag = self.tag();
        self.replies.insert(tag, (reply, request.record_count()));
        self.submits.push((tag, request));
    }

    fn on_command(&mut self, command: DriverCommand) -> Result<(), Fatal> {
        match command {
            DriverCommand::Submit { request, handed_over, reply } => {
                self.stopwatch.queued.get_or_insert((self.next_tag + 1, handed_over));
                self.enqueue(request, ReplyTo::Api(reply));
            }
            DriverCommand::SubmitHere { request, memory, handed_over, reply } => {
                self.stopwatch.queued.get_or_insert((self.next_tag + 1, handed_over));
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
                let _ = reply.send(
                    streams
                        .into_iter()
                        .map(|name| self.bounds(name, Isolation::Committed, None))
                        .collect(),
                );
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
                let (status, members) = (self.status(), self.members().members);
                let _ = reply.send(self.desk.lab.look(events_from, &self.replica, status, members));
            }
            #[cfg(feature = "lab")]
            DriverCommand::Interfere { action, reply } => {
                let (now, lab) = (self.now(), &mut self.desk.lab);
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
        // Publish before the answers. A client that reads after its answer must find its records, if
        // this node has them on disk.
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
                    let error = || self.needs_a_record().unwrap_or_else(|| self.no_leader());
                    let done = if confirmed { Ok(()) } else { Err(error()) };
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
