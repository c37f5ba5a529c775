//! The simulated world: the nodes, the messages in flight between them, and the loop that runs the
//! next due event.

mod addresses;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{
    Event, Incarnation, Message, NodeId, NodeSet, Profile, Random, Rules, Status, Time,
};
use tercet_replica::gate::{Gate, GateChange, ReleasedMessage};
use tercet_replica::{
    ClientName, Effect, Fatal, Identity, LabInput, LoggedContent, LoggedEntry, MemberError,
    MemberRequest, Notice, PeerMessage, PendingJob, PendingRead, ReadError, Replica, ReplicaConfig,
    RequestId, Retention, Submit, SubmitError, Submitted, escape_value, lines_from,
};
use tercet_wal::{CrashSurvival, Entry, MemDisk, MemFile, PendingSync, WalOptions};

use crate::clock::Clock;
use crate::flight::{Flight, FlightFate, FlightId, Flights, LossReason};
use crate::network::{Fate, Link, MessageFaults, Network, Said};

/// The free space, in bytes, below which a disk counts as full.
const RESERVE_BYTES: u64 = 1 << 20;
/// The delay after which a node notices that a connection closed or opened.
const LINK_NOTICE: Duration = Duration::from_millis(1);
/// The delay until two nodes are connected again after one of them received a damaged frame.
const LINK_AGAIN: Duration = Duration::from_millis(20);

/// The pause before a change of the members is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(2);
/// The age from which a replayed message counts as late.
const LATE: Duration = Duration::from_secs(60);

/// The configuration of a world.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    /// The number of nodes. They are n1 to nN.
    pub nodes: u8,
    /// How many of them, the last ones, are no members of the cluster at its beginning.
    pub spares: u8,
    /// The variant of Raft that the nodes run.
    pub profile: Profile,
    /// The rules of Raft that are broken on purpose.
    pub rules: Rules,
    /// Whether election timers are frozen from the start.
    pub timers_frozen: bool,
    /// The seed of all randomness.
    pub seed: u64,
    /// The interval between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The shortest election timeout.
    pub election_timeout_min: Duration,
    /// The longest election timeout.
    pub election_timeout_max: Duration,
    /// The shortest time that a message takes.
    pub latency: Duration,
    /// The most that is added to `latency`, at random for each message.
    pub jitter: Duration,
    /// The time that a disk takes for a sync or a read.
    pub sync: Duration,
    /// The time that a background job takes, such as a write of `values.log`.
    pub job: Duration,
    /// How much of its log a leader keeps.
    pub retention: Retention,
}

impl WorldConfig {
    /// Returns the configuration of a usual cluster with this number of nodes.
    pub const fn new(nodes: u8, seed: u64) -> Self {
        Self {
            nodes,
            spares: 0,
            profile: Profile::Modern,
            rules: Rules {
                commit_old_terms: false,
                truncate_always: false,
                ignore_log_in_votes: false,
                speak_before_durable: false,
                trust_wiped: false,
                no_pre_vote: false,
                no_check_quorum: false,
                changes_at_once: false,
                change_before_own_commit: false,
            },
            timers_frozen: false,
            seed,
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            latency: Duration::from_micros(200),
            jitter: Duration::from_micros(100),
            sync: Duration::from_micros(150),
            job: Duration::ZERO,
            retention: Retention { age: None, bytes: None, records: None },
        }
    }

    /// Returns the ids of the nodes, n1 first.
    pub fn node_ids(&self) -> Vec<NodeId> {
        (1..=self.nodes).map(|slot| NodeId::new(slot).expect("1 to 7")).collect()
    }

    /// Returns the ids of the nodes with which the cluster begins.
    pub fn founders(&self) -> Vec<NodeId> {
        let mut founders = self.node_ids();
        founders.truncate(usize::from(self.nodes - self.spares));
        founders
    }

    /// Returns the log options of every node. Segments are as small as possible, so that even a
    /// short run fills several.
    pub const fn wal(&self) -> WalOptions {
        WalOptions {
            segment_bytes: 0,
            log_id: 0,
            reserve_bytes: RESERVE_BYTES,
            tail_bytes: 64 << 10,
        }
    }
}

/// An event on a node.
#[derive(Clone, Debug)]
pub struct WorldEvent {
    /// The world's time of the event.
    pub at: Time,
    /// The node.
    pub node: NodeId,
    /// The node's term after the event, or 0 if it is not running Raft.
    pub term: u64,
    /// The event.
    pub what: What,
}

/// The kinds of events on a node.
#[derive(Clone, Debug)]
pub enum What {
    /// An event of the Raft core.
    Core(Event),
    /// A notice for the operator.
    Notice(Notice),
    /// The node stopped by itself, for this reason.
    Stopped(Fatal),
}

impl What {
    /// Returns the text of a notice, or the reason of a stop.
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Core(_) => None,
            Self::Notice(notice) => Some(notice.text.clone()),
            Self::Stopped(why) => Some(why.to_string()),
        }
    }

    /// Returns whether the text of a notice or of a stop contains `words`.
    pub fn says(&self, words: &str) -> bool {
        self.text().is_some_and(|text| text.contains(words))
    }
}

/// The number of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OpId(pub u64);

/// The answer to a client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The records are committed.
    Submitted(Submitted),
    /// The values that were read.
    Read(Vec<Bytes>),
    /// This attempt appended nothing. The client can retry at `leader`.
    Refused {
        /// The reason.
        why: SubmitError,
        /// The leader that the node knows, unless it is the node itself.
        leader: Option<NodeId>,
    },
    /// The records may or may not have been appended, or a read was not confirmed.
    Unknown,
}

/// A client's request.
#[derive(Debug)]
struct Op {
    /// The node that the request was sent to.
    at: NodeId,
    /// For a read: the first sequence number, and the most records to return.
    read: Option<(u64, usize)>,
    /// For a change of the members: the request, to repeat it.
    repeated: Option<Submit>,
    answer: Option<Answer>,
}

#[derive(Debug)]
struct Node {
    /// The peer address of the machine.
    home: String,
    /// The address at which each incarnation of the slot ran last.
    homes: BTreeMap<Incarnation, String>,
    /// The addresses in the machine's configuration file, if they were set.
    file: Option<BTreeMap<NodeId, String>>,
    disk: MemDisk,
    replica: Option<Replica<MemDisk>>,
    gate: Gate,
    /// How many times the node was started. A connection does not outlive a process.
    life: u64,
    paused: bool,
    /// The events that arrived while the node was paused, in order.
    inbox: Vec<Due>,
    /// The write whose sync is in flight, and whether it is a frame.
    unsynced: Option<(PendingSync<MemFile>, bool)>,
    /// The background job that is running, and when it ends.
    job: Option<(Time, PendingJob<MemFile>)>,
    /// When that sync ends. If no sync is in flight: when the staged data is written.
    flush_at: Option<Time>,
    /// The reads of log entries for followers that are in flight, each with the time when it ends.
    reads: VecDeque<(Time, PendingRead<MemFile>)>,
    /// When the replica's timer is due, in the world's time. `None` if the node is down or its
    /// clock is stopped.
    timer_at: Option<Time>,
    /// The time that the disk takes for a sync or a read.
    sync: Duration,
    clock: Clock,
    /// The error of the node's wall clock, in milliseconds.
    clock_ms: i64,
    /// The peers that the node is connected to.
    connected: NodeSet,
    /// Why the node's state is lost. The next start then opens the replica without its state.
    lost: Option<String>,
    /// The part of the unsynced data that survives when a disk fault stops the node.
    dies_with: CrashSurvival,
}

impl Node {
    /// Returns when the first read in flight ends.
    fn read_at(&self) -> Option<Time> {
        self.reads.front().map(|(at, _)| *at)
    }

    /// Returns when the background job ends.
    fn job_at(&self) -> Option<Time> {
        self.job.as_ref().map(|(at, _)| *at)
    }

    /// Schedules the replica's timer. Every input can change when it is due.
    fn set_timer(&mut self) {
        let due = self.replica.as_ref().map(Replica::poll_timeout);
        self.timer_at = due.and_then(|due| self.clock.global(due));
    }
}

/// An event that is scheduled for a node.
#[derive(Clone, Debug)]
enum Due {
    /// A message arrives. It is dropped if the receiver was restarted since: a connection ends with
    /// its process.
    Arrive {
        from: NodeId,
        /// How many times the receiver had been started when the message was sent.
        to_run: u64,
        /// The connection that the message was sent on. If it broke, the message is lost.
        connection: u32,
        flight: Option<FlightId>,
        message: PeerMessage,
    },
    /// A frame with a damaged byte arrives in place of the message.
    Damaged {
        from: NodeId,
        to_run: u64,
        connection: u32,
        in_entry: bool,
    },
    /// A recorded message arrives again.
    Replay {
        from: NodeId,
        message: PeerMessage,
    },
    /// A connection with a running peer opens.
    LinkUp {
        peer: NodeId,
    },
    /// The connection closes because the peer's process has ended.
    LinkLost {
        peer: NodeId,
    },
    /// The connection breaks, though both processes are running.
    LinkBroken {
        peer: NodeId,
    },
    Submit(Submit),
    Read {
        op: OpId,
        stale: bool,
    },
}

/// A simulated cluster; see the documentation of the crate.
#[derive(Debug)]
pub struct World {
    config: WorldConfig,
    random: Random,
    now: Time,
    /// The nodes, by slot.
    nodes: Vec<Node>,
    /// The scheduled events: time, number in the order of creation, and position in `dues`.
    queue: BinaryHeap<Reverse<(Time, u64, usize)>>,
    /// The contents of the scheduled events. The positions in `free_dues` are unused.
    dues: Vec<Option<(NodeId, Due)>>,
    free_dues: Vec<usize>,
    /// How many events were scheduled so far.
    made: u64,
    network: Network,
    flights: Flights,
    ops: BTreeMap<OpId, Op>,
    /// The requests without an answer.
    waiting: BTreeSet<OpId>,
    /// The requests that were answered since the last [`Self::take_answered`].
    answered: Vec<OpId>,
    next_op: u64,
    /// Copies of all entries that [`Self::trim`] removes, so that the whole history can be checked.
    archive: Vec<LoggedEntry>,
    happened: Vec<WorldEvent>,
    /// The messages that repair corrupt entries: their number, and the bytes of entries in them.
    fetched: (u64, u64),
    mishaps: MessageFaults,
    /// How many machines were replaced.
    machines: u32,
}

impl World {
    /// Creates a world whose nodes have empty disks and are not running.
    ///
    /// Nodes that start with empty disks form a cluster. To start with a formed cluster, first call
    /// [`tercet_replica::prepare::prepare`] on each [`Self::disk`].
    pub fn new(config: WorldConfig) -> Self {
        let node = |id: &NodeId| Node {
            home: id.to_string(),
            homes: BTreeMap::new(),
            file: None,
            disk: MemDisk::new(),
            replica: None,
            gate: Gate::default(),
            life: 0,
            paused: false,
            inbox: Vec::new(),
            unsynced: None,
            job: None,
            flush_at: None,
            reads: VecDeque::new(),
            timer_at: None,
            sync: config.sync,
            clock: Clock::default(),
            clock_ms: 0,
            connected: NodeSet::EMPTY,
            lost: None,
            dies_with: CrashSurvival::All,
        };
        let nodes = config.node_ids().iter().map(node).collect();
        Self {
            random: Random::new(config.seed),
            now: Time(1_000_000),
            nodes,
            queue: BinaryHeap::new(),
            dues: Vec::new(),
            free_dues: Vec::new(),
            made: 0,
            network: Network::new(config.nodes, config.seed),
            flights: Flights::default(),
            ops: BTreeMap::new(),
            waiting: BTreeSet::new(),
            answered: Vec::new(),
            next_op: 1,
            archive: Vec::new(),
            happened: Vec::new(),
            fetched: (0, 0),
            mishaps: MessageFaults::default(),
            machines: 0,
            config,
        }
    }

    /// Returns the configuration.
    pub const fn config(&self) -> &WorldConfig {
        &self.config
    }

    /// Returns the present time of the world.
    pub const fn now(&self) -> Time {
        self.now
    }

    /// Returns the ids of the nodes, n1 first.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.config.node_ids()
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[usize::from(id.slot()) - 1]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[usize::from(id.slot()) - 1]
    }

    /// Returns a node's disk, to prepare or damage it.
    pub fn disk(&mut self, id: NodeId) -> &mut MemDisk {
        &mut self.node_mut(id).disk
    }

    /// Returns a node's gate.
    pub fn gate(&self, id: NodeId) -> &Gate {
        &self.node(id).gate
    }

    /// Returns a node's replica, if the node is running.
    pub fn replica(&self, id: NodeId) -> Option<&Replica<MemDisk>> {
        self.node(id).replica.as_ref()
    }

    /// Returns the status of a node's Raft core, if the node is running and the cluster is formed.
    pub fn status(&self, id: NodeId) -> Option<Status> {
        self.replica(id)?.status().raft
    }

    /// Returns a node's log; empty if the node is not running. It includes the trimmed entries.
    pub fn log(&self, id: NodeId) -> Vec<LoggedEntry> {
        let Some(replica) = self.replica(id) else { return Vec::new() };
        let mut log = replica.logged(1, usize::MAX).unwrap_or_default();
        let base = replica.raft().map_or(0, |raft| raft.base().index.0);
        log.splice(..0, self.archive.iter().take_while(|entry| entry.index <= base).cloned());
        log
    }

    /// Returns the values of the archived records from `from_seq` to before `end`.
    fn archived(&self, from_seq: u64, end: u64) -> Vec<Bytes> {
        let values = self.archive.iter().filter_map(|entry| match &entry.content {
            LoggedContent::Records { values, .. } => Some(values),
            LoggedContent::Noop
            | LoggedContent::Session
            | LoggedContent::Readmit(_)
            | LoggedContent::Member(_)
            | LoggedContent::Revoke
            | LoggedContent::Trim { .. }
            | LoggedContent::Damaged => None,
        });
        let wanted = |(seq, _): &(u64, &Bytes)| (from_seq..end).contains(seq);
        (1..).zip(values.flatten()).filter(wanted).map(|(_, value)| value.clone()).collect()
    }

    /// Returns the lines of a node's `values.log`, from the log's first record on, after the right
    /// lines of all trimmed records. No node can repair the lines of trimmed records in the file.
    pub fn values_file(&mut self, id: NodeId) -> Vec<u8> {
        let file = self.disk(id).contents("values.log").unwrap_or_default();
        let first_seq = self.replica(id).map_or(1, Replica::first_seq);
        let Some(rest) = lines_from(&file, first_seq) else { return file };
        let mut lines = Vec::new();
        for value in self.archived(1, first_seq) {
            lines.extend_from_slice(b"write ");
            escape_value(&value, &mut lines);
            lines.push(b'\n');
        }
        lines.extend_from_slice(rest);
        lines
    }

    /// Returns how many reads of log entries for followers are in flight on a node's disk.
    pub fn reads_under_way(&self, id: NodeId) -> usize {
        self.node(id).reads.len()
    }

    /// Returns whether a node's process is running. A paused process counts as running.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.node(id).replica.is_some()
    }

    /// Returns how many times a node was started.
    pub fn life(&self, id: NodeId) -> u64 {
        self.node(id).life
    }

    /// Returns whether a node is paused.
    pub fn is_paused(&self, id: NodeId) -> bool {
        self.node(id).paused
    }

    /// Returns whether there are events, answers or recorded messages that were not taken yet.
    pub fn has_news(&self) -> bool {
        !self.happened.is_empty() || !self.answered.is_empty() || self.network.has_said()
    }

    /// Returns the events since the last call, in order.
    pub fn take_happened(&mut self) -> Vec<WorldEvent> {
        std::mem::take(&mut self.happened)
    }

    fn note(&mut self, node: NodeId, what: What) {
        let term = self.replica(node).and_then(Replica::raft).map_or(0, |raft| raft.term().0);
        self.happened.push(WorldEvent { at: self.now, node, term, what });
    }

    // --- processes ---

    /// Starts a node with the present content of its disk.
    ///
    /// # Errors
    /// Returns why the node cannot start. Call [`Self::crash`] before the next attempt if the disk
    /// failed.
    ///
    /// # Panics
    /// If the node is running.
    pub fn start(&mut self, id: NodeId) -> Result<(), String> {
        let config = self.replica_config(id);
        let now = self.now;
        let node = &mut self.nodes[usize::from(id.slot()) - 1];
        assert!(node.replica.is_none(), "{id} runs already");
        let lost = node.lost.take();
        let random = &mut self.random;
        let local = node.clock.local(now);
        let replica = Replica::open(node.disk.clone(), config, lost, &mut || random.wide(), local);
        node.replica = Some(replica.map_err(|error| error.to_string())?);
        node.life += 1;
        node.paused = false;
        self.note_home(id);
        for peer in self.node_ids() {
            if peer != id && self.is_up(peer) {
                self.after(LINK_NOTICE, id, Due::LinkUp { peer });
                self.after(LINK_NOTICE, peer, Due::LinkUp { peer: id });
            }
        }
        self.settle_node(id);
        Ok(())
    }

    fn replica_config(&self, id: NodeId) -> ReplicaConfig {
        let addresses = self.file(id);
        let members = addresses.keys().copied().collect();
        let mut config = ReplicaConfig::new(id, members, "lab".to_owned());
        config.addresses = addresses;
        config.profile = self.config.profile;
        config.rules = self.config.rules;
        config.election_timer_frozen = self.config.timers_frozen;
        config.heartbeat_interval = self.config.heartbeat_interval;
        config.election_timeout_min = self.config.election_timeout_min;
        config.election_timeout_max = self.config.election_timeout_max;
        config.seed = Some(self.config.seed);
        config.retention = self.config.retention;
        config.wal = self.config.wal();
        config
    }

    /// Changes the configuration of all nodes that start after this call.
    pub fn reconfigure(&mut self, change: impl FnOnce(&mut WorldConfig)) {
        change(&mut self.config);
    }

    /// Kills a node's process. `survive` is the part of the unsynced data that stays on the disk.
    ///
    /// Requests that wait for an answer of this node get [`Answer::Unknown`].
    pub fn crash(&mut self, id: NodeId, survive: CrashSurvival) {
        let node = self.node_mut(id);
        node.replica = None;
        node.disk = node.disk.after_crash(survive);
        node.inbox.clear();
        node.unsynced = None;
        node.job = None;
        node.flush_at = None;
        node.reads.clear();
        node.timer_at = None;
        node.paused = false;
        node.connected = NodeSet::EMPTY;
        // The messages that the gate holds were in the process. Its rules belong to the lab, and
        // stay.
        let held: BTreeSet<u64> = node.gate.held().map(|held| held.number).collect();
        node.gate.discard(&held);
        node.dies_with = CrashSurvival::All;
        self.flights.lose_held(self.now, id, &BTreeSet::new(), |_| LossReason::Down);
        for op in self.waiting.clone() {
            if self.ops[&op].at == id {
                self.answer_op(op, Answer::Unknown);
            }
        }
        for peer in self.node_ids() {
            if peer != id && self.is_up(peer) {
                self.after(LINK_NOTICE, peer, Due::LinkLost { peer: id });
            }
        }
    }

    /// Makes the node's machine die during a write: after `steps` more writes, syncs and changes of
    /// directories. `survive` is the part of the unsynced data that stays on the disk.
    ///
    /// If this happens while the node starts, [`Self::start`] fails: call [`Self::crash`] then.
    pub fn crash_in_write(&mut self, id: NodeId, steps: u64, survive: CrashSurvival) {
        let node = self.node_mut(id);
        node.dies_with = survive;
        node.disk.crash_after(Some(steps));
    }

    /// Makes the `n`th sync from this call on fail (1 is the next one), which stops the node.
    /// `survive` is the part of the unsynced data that stays on the disk.
    pub fn fail_sync(&mut self, id: NodeId, n: u64, survive: CrashSurvival) {
        let node = self.node_mut(id);
        node.dies_with = survive;
        node.disk.fail_sync(n);
    }

    /// Pauses a node's process. Events for it wait until it resumes.
    pub fn pause(&mut self, id: NodeId) {
        self.node_mut(id).paused = true;
    }

    /// Resumes a node's process. The events that waited happen at once.
    pub fn resume(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        node.paused = false;
        for due in std::mem::take(&mut node.inbox) {
            self.after(Duration::ZERO, id, due);
        }
    }

    /// Sets how long the node's disk takes for a sync or a read.
    pub fn set_sync(&mut self, id: NodeId, sync: Duration) {
        let soon = self.now.after(sync);
        let node = self.node_mut(id);
        node.sync = sync;
        // An operation in flight ends no later than one that would start at this moment.
        node.flush_at = node.flush_at.map(|at| at.min(soon));
        node.reads.iter_mut().for_each(|(at, _)| *at = soon.min(*at));
    }

    /// Moves the node's wall clock by `by_ms` milliseconds. Timers do not use this clock.
    pub fn jump_clock(&mut self, id: NodeId, by_ms: i64) {
        self.node_mut(id).clock_ms += by_ms;
    }

    /// Sets the rate of the node's monotonic clock, in thousandths: 1000 is correct, 0 stops it.
    pub fn set_clock_rate(&mut self, id: NodeId, permille: u64) {
        let now = self.now;
        let node = self.node_mut(id);
        node.clock.set_rate(now, permille);
        node.set_timer();
    }

    /// Passes an input of the lab to a node, if it is running.
    pub fn interfere(&mut self, id: NodeId, input: LabInput) {
        let now = self.local(id);
        self.with_replica(id, |replica| replica.interfere(now, input));
    }

    /// Asks a leader to transfer its leadership to `to`, or to a follower of its choice.
    pub fn transfer(&mut self, id: NodeId, to: Option<NodeId>) {
        let now = self.local(id);
        self.with_replica(id, |replica| replica.transfer(now, to));
    }

    // --- clients ---

    /// Submits records to a node as a client.
    ///
    /// The answer is [`Answer::Unknown`] if the node is down, or is killed before it answers.
    pub fn submit(
        &mut self,
        at: NodeId,
        request: impl Into<RequestId>,
        records: Vec<Bytes>,
    ) -> OpId {
        self.submit_as(ClientName::ANONYMOUS, at, request, records, None)
    }

    /// Does the same as [`Self::submit`] for this client, on condition that the first record gets
    /// the sequence number `expect_next`.
    pub fn submit_as(
        &mut self,
        client: ClientName,
        at: NodeId,
        request: impl Into<RequestId>,
        records: Vec<Bytes>,
        expect_next: Option<u64>,
    ) -> OpId {
        let (id, tag) = self.new_op(at, None);
        let request = request.into();
        let submit = Submit { tag, records, client, request, expect_next, wait_all: false };
        self.happen(at, Due::Submit(submit));
        id
    }

    /// Asks a node, as a client, to trim the log before the entry with this record, which the node
    /// has applied.
    pub fn trim(&mut self, at: NodeId, before: u64) -> OpId {
        let applied = self.replica(at).and_then(Replica::raft).map_or(0, |raft| raft.applied().0);
        let known = self.archive.len();
        let log = self.log(at).into_iter().take_while(|entry| entry.index <= applied);
        let more: Vec<LoggedEntry> = log.skip(known).collect();
        self.archive.extend(more);
        self.submit(at, RequestId::Trim { before }, Vec::new())
    }

    /// Asks a node, as an operator, to change a member. The request is repeated while the leader asks the
    /// voters whether they are there, as the server does.
    pub fn change_member(&mut self, at: NodeId, request: MemberRequest) -> OpId {
        let (id, tag) = self.new_op(at, None);
        let (records, client, request) =
            (Vec::new(), ClientName::ANONYMOUS, RequestId::Member(request));
        let submit = Submit { tag, records, client, request, expect_next: None, wait_all: false };
        self.ops.get_mut(&id).expect("it is new").repeated = Some(submit.clone());
        self.happen(at, Due::Submit(submit));
        id
    }

    /// Puts a new machine with an empty disk in the place of a node's machine, and returns its address.
    /// The node must be down.
    pub fn new_machine(&mut self, id: NodeId) -> String {
        self.machines += 1;
        let home = format!("{id}.{}", self.machines);
        let node = self.node_mut(id);
        assert!(node.replica.is_none(), "{id} runs");
        node.disk = MemDisk::new();
        node.lost = None;
        node.home.clone_from(&home);
        home
    }

    /// Returns the peer address of a node's machine.
    pub fn home(&self, id: NodeId) -> &str {
        &self.node(id).home
    }

    /// Reads all records at a node as a client. A `stale` read returns what the node has applied,
    /// without asking the other nodes whether there is more. The client knows the trimmed records.
    pub fn read(&mut self, at: NodeId, stale: bool) -> OpId {
        self.read_from(at, 1, usize::MAX, stale)
    }

    /// Does the same as [`Self::read`], from the sequence number `from_seq` on and for at most
    /// `limit` records.
    pub fn read_from(&mut self, at: NodeId, from_seq: u64, limit: usize, stale: bool) -> OpId {
        let (op, _) = self.new_op(at, Some((from_seq, limit)));
        self.happen(at, Due::Read { op, stale });
        op
    }

    fn new_op(&mut self, at: NodeId, read: Option<(u64, usize)>) -> (OpId, u64) {
        let id = OpId(self.next_op);
        self.next_op += 1;
        self.ops.insert(id, Op { at, read, repeated: None, answer: None });
        self.waiting.insert(id);
        if !self.is_up(at) {
            self.answer_op(id, Answer::Unknown);
        }
        (id, id.0)
    }

    fn answer_op(&mut self, id: OpId, answer: Answer) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        op.answer = Some(answer);
        if self.waiting.remove(&id) {
            self.answered.push(id);
        }
    }

    /// Returns the requests that were answered since the last call, in order.
    pub fn take_answered(&mut self) -> Vec<OpId> {
        std::mem::take(&mut self.answered)
    }

    /// Drops a request and its answer.
    pub fn forget(&mut self, id: OpId) {
        self.waiting.remove(&id);
        self.ops.remove(&id);
    }

    /// Returns the answer to a request, or `None` while it is pending.
    pub fn answer(&self, id: OpId) -> Option<&Answer> {
        self.ops.get(&id)?.answer.as_ref()
    }

    fn finish_read(&mut self, id: OpId, confirmed: bool) {
        let Some(Op { at, read: Some((from_seq, limit)), .. }) = self.ops.get(&id) else { return };
        let values = self.replica(*at).filter(|_| confirmed).and_then(|replica| {
            let mut values = Vec::new();
            let records = match replica.read(*from_seq, *limit, usize::MAX) {
                Err(ReadError::Trimmed { first_seq }) => {
                    values = self.archived(*from_seq, first_seq);
                    values.truncate(*limit);
                    replica.read(first_seq, *limit - values.len(), usize::MAX)
                }
                read => read,
            };
            values.extend(records.ok()?.into_iter().map(|record| record.value));
            Some(values)
        });
        self.answer_op(id, values.map_or(Answer::Unknown, Answer::Read));
    }

    // --- time ---

    fn after(&mut self, later: Duration, to: NodeId, due: Due) {
        self.at(self.now.after(later), to, due);
    }

    fn at(&mut self, at: Time, to: NodeId, due: Due) {
        self.made += 1;
        let place = self.free_dues.pop().unwrap_or_else(|| {
            self.dues.push(None);
            self.dues.len() - 1
        });
        self.dues[place] = Some((to, due));
        self.queue.push(Reverse((at, self.made, place)));
    }

    /// Returns what a node's monotonic clock reads.
    pub fn local(&self, id: NodeId) -> Time {
        self.node(id).clock.local(self.now)
    }

    /// Returns when the next event is due, or `None` if nothing is scheduled.
    pub fn next_due(&self) -> Option<Time> {
        let never = Time(u64::MAX);
        let mut next = self.queue.peek().map_or(never, |Reverse((at, ..))| *at);
        for node in self.nodes.iter().filter(|node| !node.paused) {
            next = next.min(node.timer_at.unwrap_or(never)).min(node.flush_at.unwrap_or(never));
            next = next.min(node.read_at().unwrap_or(never)).min(node.job_at().unwrap_or(never));
        }
        (next < never).then(|| next.max(self.now))
    }

    /// Runs the next event if it is due by `end`, and returns whether it did. Otherwise time
    /// advances to `end`.
    pub fn step(&mut self, end: Time) -> bool {
        let Some(at) = self.next_due().filter(|at| *at <= end) else {
            self.now = self.now.max(end);
            return false;
        };
        self.now = at;
        if let Some(Reverse((due_at, _, place))) = self.queue.peek().copied()
            && due_at <= at
        {
            self.queue.pop();
            self.free_dues.push(place);
            let (to, due) = self.dues[place].take().expect("what is queued is there");
            self.happen(to, due);
            return true;
        }
        let is_due = |due: Option<Time>| due.is_some_and(|due| due <= at);
        let found = self.nodes.iter().position(|node| {
            let dues = [node.flush_at, node.read_at(), node.job_at(), node.timer_at];
            !node.paused && dues.into_iter().any(is_due)
        });
        let slot = u8::try_from(found.expect("something was due") + 1).expect("few nodes");
        let id = NodeId::new(slot).expect("slots begin at 1");
        let local = self.local(id);
        if is_due(self.node(id).flush_at) {
            self.flush(id);
        } else if is_due(self.node(id).read_at()) {
            let (_, unread) = self.node_mut(id).reads.pop_front().expect("looked at above");
            self.with_replica(id, |replica| replica.end_read(local, unread.read()));
        } else if is_due(self.node(id).job_at()) {
            let (_, job) = self.node_mut(id).job.take().expect("looked at above");
            let completed = job.run(self.disk(id));
            self.with_replica(id, |replica| replica.end_job(local, completed));
        } else {
            self.with_replica(id, |replica| replica.tick(local));
        }
        true
    }

    fn happen(&mut self, to: NodeId, due: Due) {
        let now = self.local(to);
        let node = &mut self.nodes[usize::from(to.slot()) - 1];
        if node.replica.is_none() {
            if let Due::Arrive { flight, .. } = due {
                self.flights.lose(flight, self.now, LossReason::Down);
            }
            return;
        }
        if node.paused {
            node.inbox.push(due);
            return;
        }
        match due {
            Due::Arrive { from, to_run, connection, flight, message } => {
                if node.life != to_run {
                    self.flights.lose(flight, self.now, LossReason::Down);
                } else if self.network.connection(from, to) == connection {
                    self.receive(to, from, message);
                } else {
                    self.flights.lose(flight, self.now, LossReason::Reset);
                    self.mishaps.cut_off += 1;
                }
            }
            Due::Damaged { from, to_run, connection, in_entry } => {
                if node.life == to_run && self.network.connection(from, to) == connection {
                    self.mishaps.damaged += 1;
                    self.mishaps.damaged_entries += u64::from(in_entry);
                    self.reset_link(from, to, LINK_AGAIN);
                }
            }
            Due::Replay { from, message } => {
                self.receive(to, from, message);
            }
            Due::LinkBroken { peer } => {
                if self.node_mut(to).connected.contains(peer) {
                    self.node_mut(to).connected.remove(peer);
                    self.with_replica(to, |replica| replica.link_lost(now, peer));
                }
            }
            Due::Submit(submit) => {
                let clock = i64::try_from(now.0 / 1000).unwrap_or(i64::MAX);
                let wall_ms = clock.saturating_add(node.clock_ms).max(0);
                let wall_ms = u64::try_from(wall_ms).expect("not negative");
                self.with_replica(to, |replica| replica.submit(now, wall_ms, vec![submit]));
            }
            Due::Read { op, stale: true } => self.finish_read(op, true),
            Due::Read { op, stale: false } => {
                self.with_replica(to, |replica| replica.read_barrier(now, op.0));
            }
            Due::LinkUp { peer } => {
                if self.is_up(peer) {
                    self.node_mut(to).connected.insert(peer);
                    self.with_replica(to, |replica| {
                        replica.link_up(peer);
                        Ok(())
                    });
                }
            }
            Due::LinkLost { peer } => {
                // A peer that has restarted has a new connection already.
                if !self.is_up(peer) {
                    self.node_mut(to).connected.remove(peer);
                    self.with_replica(to, |replica| replica.link_lost(now, peer));
                }
            }
        }
    }

    // --- inputs and effects of a node ---

    fn receive(&mut self, to: NodeId, from: NodeId, message: PeerMessage) {
        let (now, home) = (self.local(to), self.home_of_sender(from, &message));
        self.with_replica(to, |replica| replica.receive(now, from, &home, message));
    }

    /// Passes an input to a running node's replica, and carries out the effects.
    fn with_replica(
        &mut self,
        id: NodeId,
        input: impl FnOnce(&mut Replica<MemDisk>) -> Result<(), Fatal>,
    ) {
        let Some(replica) = self.node_mut(id).replica.as_mut() else { return };
        match input(replica) {
            Ok(()) => self.settle_node(id),
            Err(fatal) => self.stop(id, &fatal),
        }
    }

    /// Crashes a node after a fatal error. A node that lost its state restarts at once,
    /// quarantined.
    fn stop(&mut self, id: NodeId, fatal: &Fatal) {
        self.drain(id);
        self.note(id, What::Stopped(fatal.clone()));
        let survive = self.node(id).dies_with;
        self.crash(id, survive);
        if let Fatal::StateLost(why) = fatal {
            self.node_mut(id).lost = Some(why.clone());
            if let Err(error) = self.start(id) {
                self.note(id, What::Stopped(Fatal::Disk(error)));
            }
        }
    }

    /// Carries out the effects of the last input, and schedules the timer, reads and flushes.
    fn settle_node(&mut self, id: NodeId) {
        self.drain(id);
        let (now, local, takes) = (self.now, self.local(id), self.config.job);
        let node = self.node_mut(id);
        let Some(replica) = node.replica.as_mut() else { return };
        if takes.is_zero() {
            if let Err(fatal) = replica.run_jobs(local) {
                return self.stop(id, &fatal);
            }
            self.drain(id);
        } else if let Some(job) = replica.begin_job(local, true) {
            node.job = Some((now.after(takes), job));
        }
        let node = self.node_mut(id);
        node.set_timer();
        // A disk takes as long for a read as for a sync.
        while let Some(unread) = node.replica.as_mut().and_then(Replica::poll_unread) {
            node.reads.push_back((now.after(node.sync), unread));
        }
        let needs_flush = node.replica.as_ref().is_some_and(Replica::needs_flush);
        if needs_flush && node.flush_at.is_none() {
            node.flush_at = Some(now);
        }
    }

    /// Ends the sync in flight. Without one, writes the staged data and begins its sync.
    fn flush(&mut self, id: NodeId) {
        let (now, local) = (self.now, self.local(id));
        let node = self.node_mut(id);
        let (unsynced, took) = (node.unsynced.take(), node.sync);
        node.flush_at = None;
        if let Some((unsynced, is_frame)) = unsynced {
            return self.with_replica(id, |replica| {
                replica.end_flush(local, unsynced.sync())?;
                if is_frame { replica.note_sync(local, took) } else { Ok(()) }
            });
        }
        let Some(replica) = node.replica.as_mut() else { return };
        match replica.begin_flush(local) {
            Ok(pending) => {
                if let Some(pending) = pending {
                    let is_frame = pending.is_frame();
                    node.unsynced = Some((pending.write(&mut node.disk), is_frame));
                    node.flush_at = Some(now.after(took));
                }
                self.settle_node(id);
            }
            Err(fatal) => self.stop(id, &fatal),
        }
    }

    /// Carries out the effects that the replica has ready.
    fn drain(&mut self, id: NodeId) {
        let mut passed = Vec::new();
        loop {
            let node = self.node_mut(id);
            let Some(replica) = node.replica.as_mut() else { break };
            let Some(effect) = replica.poll_effect() else { break };
            match effect {
                Effect::SendOut { to, home, .. } if self.node(to).home != home => {}
                Effect::Send { to, message } | Effect::SendOut { to, message, .. } => {
                    self.send(id, to, message, &mut passed);
                }
                Effect::Submitted { tag, result } => self.answer_submit(id, tag, result),
                Effect::BarrierDone { tag, confirmed } => self.finish_read(OpId(tag), confirmed),
                Effect::TransferEnded { .. } => {}
                Effect::Event(event) => self.note(id, What::Core(event)),
                Effect::Notice(notice) => self.note(id, What::Notice(notice)),
            }
        }
    }

    /// Sends a message through a node's gate. `passed` is an empty buffer.
    fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: PeerMessage,
        passed: &mut Vec<ReleasedMessage>,
    ) {
        self.network.overhear(&message);
        let flight = self.flights.send(self.now, from, to, &message);
        let gate = &mut self.node_mut(from).gate;
        let is_cut = gate.cut.contains(&to);
        if let Some(number) = gate.send(to, message, passed) {
            self.flights.hold(flight, number);
        } else if passed.is_empty() {
            let why = if is_cut { LossReason::Cut } else { LossReason::Dropped };
            self.flights.lose(flight, self.now, why);
        }
        self.transmit(from, flight, passed);
    }

    fn answer_submit(&mut self, at: NodeId, tag: u64, result: Result<Submitted, SubmitError>) {
        let leader = self.replica(at).and_then(Replica::raft).and_then(|raft| raft.leader());
        if self.ops.get(&OpId(tag)).is_none_or(|op| op.read.is_some()) {
            return;
        }
        if result == Err(SubmitError::Member(MemberError::Unconfirmed))
            && let Some(submit) = self.ops[&OpId(tag)].repeated.clone()
        {
            return self.after(REPEAT_AFTER, at, Due::Submit(submit));
        }
        let answer = match result {
            Ok(submitted) => Answer::Submitted(submitted),
            Err(SubmitError::LeadershipLost | SubmitError::KeyExpired) => Answer::Unknown,
            Err(why) => Answer::Refused { why, leader: leader.filter(|leader| *leader != at) },
        };
        self.answer_op(OpId(tag), answer);
    }

    /// Changes the rules of a node's gate, and sends the messages that the gate releases.
    pub fn change_gate(&mut self, from: NodeId, change: GateChange) {
        let mut passed = Vec::new();
        self.node_mut(from).gate.apply(change, &mut passed);
        self.transmit(from, None, &mut passed);
        let gate = &self.nodes[usize::from(from.slot()) - 1].gate;
        let kept = gate.held().map(|held| held.number).collect();
        self.flights.lose_held(self.now, from, &kept, |to| {
            if gate.cut.contains(&to) { LossReason::Cut } else { LossReason::Dropped }
        });
    }

    /// Sends the messages that passed a node's gate. `flight` is the record of those that the gate
    /// had not held.
    fn transmit(
        &mut self,
        from: NodeId,
        flight: Option<FlightId>,
        passed: &mut Vec<ReleasedMessage>,
    ) {
        for ReleasedMessage { to, later, held, message } in passed.drain(..) {
            let flight = match held {
                Some(number) => self.flights.release(self.now, from, number),
                None => flight,
            };
            if !self.node(from).connected.contains(to) || !self.is_up(to) {
                let why = if self.is_up(to) { LossReason::Reset } else { LossReason::Down };
                self.flights.end(flight, FlightFate::Lost(self.now, why));
                continue;
            }
            if let PeerMessage::Raft { envelope, entries, .. } = &message
                && matches!(envelope.message, Message::Fetch { .. } | Message::FetchReply { .. })
            {
                self.fetched.0 += 1;
                self.fetched.1 += entries.iter().map(|entry| entry.frame.len() as u64).sum::<u64>();
            }
            let jitter = u64::try_from(self.config.jitter.as_micros()).unwrap_or(0);
            let jitter = Duration::from_micros(self.random.below(jitter + 1));
            let earliest = self.now.after(self.config.latency + jitter + later);
            let (from_run, to_run) = (self.node(from).life, self.node(to).life);
            self.network.record(self.now, from, from_run, to, to_run, &message);
            let connection = self.network.connection(from, to);
            let Fate { at, again, is_damaged } = self.network.fate(from, to, &message, earliest);
            if at.is_none() || is_damaged {
                self.flights.end(flight, FlightFate::Lost(self.now, LossReason::Dropped));
            }
            if let Some(at) = at
                && is_damaged
            {
                let in_entry = self.is_damage_in_an_entry(&message);
                self.at(at, to, Due::Damaged { from, to_run, connection, in_entry });
                continue;
            }
            if let Some(at) = again {
                let message = message.clone();
                let flight = self.flights.end(flight, FlightFate::Arrives(at));
                self.at(at, to, Due::Arrive { from, to_run, connection, flight, message });
            }
            if let Some(at) = at {
                let flight = self.flights.end(flight, FlightFate::Arrives(at));
                self.at(at, to, Due::Arrive { from, to_run, connection, flight, message });
            }
        }
    }

    /// Decides at random whether the damaged byte of a message is in an entry or in the frame
    /// around it.
    ///
    /// If it is in an entry, this asserts that the check of the receiver finds the damage. The
    /// checksum of the frame is part of the server, whose tests flip every bit of it.
    fn is_damage_in_an_entry(&mut self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft { entries, .. } = message else { return false };
        let Some(entry) = entries.first().filter(|_| self.random.chance(70)) else { return false };
        let mut bytes = entry.frame.to_vec();
        let at = self.random.below(bytes.len() as u64);
        bytes[usize::try_from(at).expect("it is in memory")] ^= 1 << self.random.below(8);
        let found = Entry::split_first(&mut Bytes::from(bytes));
        assert!(found.is_err(), "byte {at} of {entry:?} is damaged, and it is taken for whole");
        true
    }

    /// Returns how many messages were lost, damaged or replayed so far.
    pub const fn mishaps(&self) -> MessageFaults {
        self.mishaps
    }

    /// Returns how many messages for the repair of corrupt entries were sent so far, and how many
    /// bytes of entries were in them.
    pub const fn fetched(&self) -> (u64, u64) {
        self.fetched
    }

    // --- the network ---

    /// Sets the faults of the messages from one node to another, from this call on.
    pub fn set_link(&mut self, from: NodeId, to: NodeId, link: Link) {
        self.network.set_link(from, to, link);
    }

    /// Returns the size of all entries that one node has sent to another, in bytes.
    pub fn entry_bytes_sent(&self, from: NodeId, to: NodeId) -> u64 {
        self.network.entry_bytes(from, to)
    }

    /// Returns whether a message between two nodes would arrive more than 200 ms from now, because
    /// it must not overtake earlier ones.
    pub fn is_clogged(&self, from: NodeId, to: NodeId) -> bool {
        self.network.last_arrival(from, to) > self.now.after(Duration::from_millis(200))
    }

    /// Breaks the connections between two nodes. Messages in flight on them are lost, and the nodes
    /// are connected again after `later`.
    ///
    /// A frame with a damaged byte ([`Link::damage_percent`]) has the same effect: its checksum is
    /// wrong, and the receiver closes the connection.
    pub fn reset_link(&mut self, one: NodeId, other: NodeId, later: Duration) {
        self.network.reset(one, other);
        for (id, peer) in [(one, other), (other, one)] {
            self.after(Duration::ZERO, id, Due::LinkBroken { peer });
            self.after(later.max(LINK_NOTICE), id, Due::LinkUp { peer });
        }
    }

    /// Starts to record some of the messages, so that [`Self::replay`] can deliver them again.
    pub fn record_messages(&mut self) {
        self.network.record_messages();
    }

    /// Delivers a recorded message again, however old it is, and returns whether there was one.
    ///
    /// The message is one between processes that are still running, or one from or to an
    /// incarnation that is gone. No network can deliver any other old message: a connection ends
    /// with its process, and the handshake of the next one names the sender.
    pub fn replay(&mut self) -> bool {
        let nodes = &self.nodes;
        let state = |id: NodeId| {
            let node = &nodes[usize::from(id.slot()) - 1];
            let incarnation = node.replica.as_ref().map(|replica| replica.identity().incarnation);
            (node.life, incarnation)
        };
        let Some((sent, from, to, message)) = self.network.recall(state) else { return false };
        self.mishaps.replayed_late += u64::from(self.now.since(sent) >= LATE);
        self.after(Duration::ZERO, to, Due::Replay { from, message });
        true
    }

    /// Starts to record a summary of each message that a node sends, for [`Self::take_said`].
    pub fn overhear(&mut self) {
        self.network.listen();
    }

    /// Moves the summaries of all messages that were sent since the last call to `into`, in order.
    /// Lost messages are among them.
    pub fn take_said(&mut self, into: &mut Vec<Said>) {
        self.network.take_said(into);
    }

    /// Starts to record every message, for [`Self::flights`].
    pub fn record_flights(&mut self) {
        self.flights.start();
    }

    /// Returns all recorded messages with their present fates, in the order in which they were
    /// sent. A copy of a message comes after the messages that were sent before the copy.
    pub fn flights(&self) -> &[Flight] {
        self.flights.all()
    }

    /// Returns the identities that the nodes have once they have formed a cluster.
    pub fn identities(&self) -> Vec<Identity> {
        tercet_replica::prepare::identities("lab", &self.config.founders(), self.config.seed)
    }
}
