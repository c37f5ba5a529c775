//! The simulated world: the nodes, the messages in flight between them, and the loop that runs the
//! next due event.

mod addresses;
mod clients;
mod config;
mod links;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Event, Incarnation, LogPos, NodeId, NodeSet, Random, Status, Time};
use tercet_replica::gate::Gate;
use tercet_replica::{
    Effect, Fatal, Identity, LabInput, LoggedContent, LoggedEntry, Notice, PeerMessage, PendingJob,
    PendingRead, Replica, ReplicaConfig, Request, RequestId, Routes, Upgrade, UpgradeError,
    VERSION_MAX, escape_value, lines_from,
};
use tercet_wal::{CrashSurvival, MemDisk, MemFile, PendingSync};

use self::clients::Op;
pub use self::clients::{Answer, OpId};
pub use self::config::WorldConfig;
use crate::clock::Clock;
use crate::flight::{FlightId, Flights, LossReason};
use crate::network::{MessageFaults, Network};

/// The delay after which a node notices that a connection closed or opened.
const LINK_NOTICE: Duration = Duration::from_millis(1);
/// The delay until two nodes are connected again after one of them received a damaged frame.
const LINK_AGAIN: Duration = Duration::from_millis(20);

/// How long an empty node listens before it forms a cluster. It is longer than both delays above.
const LISTENS: Duration = Duration::from_millis(50);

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

#[derive(Debug)]
struct Node {
    /// The peer address of the machine.
    home: String,
    /// The address at which each incarnation of the slot ran last.
    homes: BTreeMap<Incarnation, String>,
    /// The addresses in the machine's configuration file, if they were set.
    file: Option<BTreeMap<NodeId, String>>,
    /// The id of the cluster in that file.
    cluster_id: Option<u128>,
    /// The addresses at which the running node looks for its peers.
    routes: Routes,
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
    /// The newest version of a cluster that its program speaks.
    version_max: u32,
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
    /// The node dials a peer again, because it has a new address or their link is back.
    Dial {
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
    /// Requests that the node takes in one batch, with their tags.
    Submit(Vec<(u64, Request)>),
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
    /// The trims, revocations and changes of members that were not refused, by request.
    changes: BTreeMap<OpId, RequestId>,
    /// Copies of all entries that [`Self::trim`] removes, so that the whole history can be checked.
    archive: Vec<LoggedEntry>,
    happened: Vec<WorldEvent>,
    /// The messages that repair corrupt entries: their number, and the bytes of entries in them.
    fetched: (u64, u64),
    mishaps: MessageFaults,
    /// How many machines were replaced.
    machines: u32,
    /// The world's time, plus what fast clocks have gained on it. No node can tell that its own is fast.
    true_clock: Clock,
    /// Each end that a leader's log has had, with the true time at which it got there.
    log_ends: BTreeMap<LogPos, Time>,
    /// The nodes whose entries arrive in a form that no node can decode.
    undecodable: NodeSet,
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
            cluster_id: None,
            routes: Routes::new(),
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
            version_max: VERSION_MAX,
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
            changes: BTreeMap::new(),
            archive: Vec::new(),
            happened: Vec::new(),
            fetched: (0, 0),
            mishaps: MessageFaults::default(),
            machines: 0,
            true_clock: Clock::default(),
            log_ends: BTreeMap::new(),
            undecodable: NodeSet::EMPTY,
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
            | LoggedContent::Streams(_)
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

    /// Returns whether a write of a node's log is in flight.
    pub fn is_syncing(&self, id: NodeId) -> bool {
        self.node(id).unsynced.is_some()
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
        config.cluster_id = self.node(id).cluster_id;
        config.listens = LISTENS;
        config.forms_unasked = self.config.forms_unasked;
        config.version_max = self.node(id).version_max;
        config.profile = self.config.profile;
        config.rules = self.config.rules;
        config.election_timer_frozen = self.config.timers_frozen;
        config.heartbeat_interval = self.config.heartbeat_interval;
        config.election_timeout_min = self.config.election_timeout_min;
        config.election_timeout_max = self.config.election_timeout_max;
        config.seed = Some(self.config.seed);
        config.retention = self.config.retention;
        config.group_retention = self.config.group_retention;
        config.compaction_keys_max = self.config.compaction_keys_max;
        config.message_bytes_max = self.config.message_bytes_max;
        config.uncommitted_bytes_max = self.config.uncommitted_bytes_max;
        config.wal = self.config.wal();
        config
    }

    /// Gives a node a program that speaks the versions up to this one, from its next start on.
    pub fn set_program(&mut self, id: NodeId, version_max: u32) {
        self.node_mut(id).version_max = version_max;
    }

    /// Asks a running node to raise the version of the cluster.
    ///
    /// # Errors
    /// Returns the node's refusal.
    ///
    /// # Panics
    /// If the node is not running, or its disk fails.
    pub fn upgrade(&mut self, id: NodeId) -> Result<Upgrade, UpgradeError> {
        let now = self.local(id);
        let replica = self.node_mut(id).replica.as_mut().expect("the node runs");
        let answer = replica.upgrade(now).expect("the disk is well");
        self.settle_node(id);
        answer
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

    /// Returns how long the node's disk takes for a sync or a read.
    pub fn sync(&self, id: NodeId) -> Duration {
        self.node(id).sync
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
        self.true_clock.keep_up_with(now, self.nodes.iter().map(|node| node.clock));
    }

    /// Returns the true time at which a leader made an entry.
    pub(crate) fn made_at(&self, pos: LogPos) -> Option<Time> {
        self.log_ends.range(pos..).next().filter(|(end, _)| end.term == pos.term).map(|(_, at)| *at)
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

    /// Makes a step of `tercet form` on a node, if it runs.
    pub fn order_forming(&mut self, id: NodeId) -> Option<tercet_replica::Formation> {
        let now = self.local(id);
        let mut answer = None;
        if !self.is_paused(id) {
            self.with_replica(id, |replica| {
                answer = Some(replica.order_forming(NodeSet::EMPTY, now)?);
                Ok(())
            });
        }
        answer
    }

    /// Makes a step of `tercet clean` on a node, if it runs.
    pub fn clean(
        &mut self,
        id: NodeId,
        index: u64,
        trim_index: u64,
        needs_entry: bool,
    ) -> Option<tercet_replica::Cleaned> {
        let (now, mut answer) = (self.local(id), None);
        if !self.is_paused(id) {
            self.with_replica(id, |it| {
                it.clean(now, index, trim_index, needs_entry).map(|it| answer = it)
            });
        }
        answer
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
            Due::Submit(requests) => {
                let clock = i64::try_from(now.0 / 1000).unwrap_or(i64::MAX);
                let wall_ms = clock.saturating_add(node.clock_ms).max(0);
                let wall_ms = u64::try_from(wall_ms).expect("not negative");
                self.with_replica(to, |replica| replica.request(now, wall_ms, requests));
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
                    self.call(peer, to);
                }
            }
            Due::Dial { peer } => self.call(to, peer),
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
        // A connection between two clusters is refused, and so begins again and again.
        let origin = |id| self.replica(id).map(Replica::origin);
        if origin(from) != origin(to) {
            self.call(from, to);
        }
        let (now, home) = (self.local(to), self.home_of_sender(from, &message));
        let free_space = self.replica(from).and_then(Replica::free_space);
        self.with_replica(to, |replica| {
            replica.note_peer_space(from, free_space);
            replica.receive(now, from, &home, message)
        });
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
        match fatal {
            Fatal::StateLost(why) => self.node_mut(id).lost = Some(why.clone()),
            Fatal::Fenced(_) => {}
            Fatal::Disk(_) | Fatal::Removed(_) | Fatal::Unsupported(_) | Fatal::Inconsistent(_) => {
                return;
            }
        }
        if let Err(error) = self.start(id) {
            self.note(id, What::Stopped(Fatal::Disk(error)));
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
        let last = self.replica(id).and_then(Replica::raft).map(|raft| raft.last());
        if let Some(last) = last.filter(|last| self.made_at(*last).is_none()) {
            self.log_ends.insert(last, self.true_clock.local(self.now));
        }
        let mut passed = Vec::new();
        let node = self.node_mut(id);
        if let Some(routes) = node.replica.as_mut().and_then(Replica::poll_routes) {
            self.follow_routes(id, routes);
        }
        loop {
            let node = self.node_mut(id);
            let Some(replica) = node.replica.as_mut() else { break };
            let Some(effect) = replica.poll_effect() else { break };
            match effect {
                Effect::SendOut { to, home, .. } if self.node(to).home != home => {}
                Effect::Send { to, message } if self.is_up(to) && !self.finds(id, to) => {
                    self.network.overhear(&message);
                    let flight = self.flights.send(self.now, id, to, &message);
                    self.flights.lose(flight, self.now, LossReason::Down);
                }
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

    /// Returns the identities that the nodes have once they have formed a cluster.
    pub fn identities(&self) -> Vec<Identity> {
        tercet_replica::prepare::identities("lab", &self.config.founders(), self.config.seed)
    }
}
