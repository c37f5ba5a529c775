//! One node of the model: the production core with a disk that loses unsynced writes in a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tercet_raft::abstraction::{Encoding, Names};
use tercet_raft::{
    Config, EntryKind, EntryMeta, Envelope, Event, HardState, Incarnation, Index, Input, Invariant,
    LogPos, Message, NodeId, Output, Profile, Raft, Recovered, RoleKind, Rules, SlotState, Table,
    Term, Time, Violation, Write, WriteId, invariants,
};

/// The setup that all nodes of a search share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setup {
    /// The number of nodes.
    pub nodes: u8,
    /// How many of them, the last ones, are no members at the beginning. Their disks are empty.
    pub spares: u8,
    /// The variant of Raft.
    pub profile: Profile,
    /// The rules that are switched off.
    pub rules: Rules,
    /// Whether nodes use pre-vote. Pre-vote decides when a node campaigns, but in a search a node
    /// may campaign at any time. Without it, a search covers the same elections in fewer steps.
    pub pre_vote: bool,
    /// Whether every write is synced in the step that requests it. This is only sound in a search
    /// without crashes.
    pub eager_sync: bool,
}

impl Setup {
    /// Returns the nodes' slots.
    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.nodes).map(|slot| NodeId::new(slot).expect("few"))
    }

    /// Returns the number of nodes that are members at the beginning.
    pub(crate) const fn founders(&self) -> u8 {
        self.nodes - self.spares
    }
}

/// The content of a disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) hard_state: HardState,
    /// The entries from index 1 on. A trimmed one is a no-op of term 0.
    pub(crate) log: Vec<EntryMeta>,
    /// The last entry that was trimmed.
    base: LogPos,
    /// The members after that entry.
    table: Table,
}

impl Stored {
    /// Creates the content for a node of this term, with payload entries of these terms.
    pub(crate) fn given(term: u64, log: &[u64]) -> Self {
        let entry = |term: &u64| EntryMeta { term: Term(*term), kind: EntryKind::Payload };
        let hard_state = HardState { term: Term(term), vote: None };
        Self { hard_state, log: log.iter().map(entry).collect(), ..Self::default() }
    }

    /// Adds an entry that removes a member. Its term is that of the entry before it.
    pub(crate) fn remove(&mut self, node: NodeId) {
        let kind = EntryKind::Member { node, state: SlotState::Gone, fresh: false };
        let term = self.log.last().expect("an entry").term;
        self.log.push(EntryMeta { term, kind });
    }

    /// Forgets the entries up to the base of the core's log.
    fn trim(&mut self, raft: &Raft) {
        self.base = raft.base();
        self.table = raft.table_at(self.base.index);
        let count = place(self.base.index.next());
        let gone = std::iter::repeat_n(EntryMeta::new(Term(0), EntryKind::Noop), count);
        self.log.splice(..count.min(self.log.len()), gone);
    }

    fn write(&mut self, write: &Write, raft: &Raft) {
        if write.new_base.is_some() {
            self.log.clear();
            self.trim(raft);
        }
        if let Some(state) = write.hard_state {
            self.hard_state = state;
        }
        if let Some(from) = write.truncate_from {
            self.log.truncate(place(from));
        }
        assert_eq!(place(write.first), self.log.len(), "entries continue the log");
        self.log.extend(write.entries.iter().copied());
    }

    pub(crate) fn terms(&self) -> Vec<u8> {
        self.log.iter().map(|entry| u8::try_from(entry.term.0).expect("few terms")).collect()
    }

    fn encode(&self, names: &dyn Names, out: &mut Encoding) {
        out.hard_state(names, self.hard_state);
        out.head(names, self.base, &self.table);
        out.number(self.log.len() as u64);
        for entry in &self.log {
            out.entry(names, entry);
        }
    }
}

fn place(index: Index) -> usize {
    usize::try_from(index.0 - 1).expect("a short log")
}

/// A node's data directory.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    incarnation: Incarnation,
    pub(crate) quarantined: bool,
    /// The synced content, which survives a crash.
    pub(crate) synced: Stored,
    /// The content with all writes, synced or not.
    cache: Stored,
    /// The last unsynced write.
    staged: Option<WriteId>,
}

/// A node of the model. The head of this module describes it.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) raft: Raft,
    pub(crate) disk: Disk,
    /// The votes that this incarnation has sent, by term.
    promises: BTreeMap<Term, NodeId>,
    /// The terms of the synced entries of each disk that was wiped.
    pub(crate) lost: Vec<Vec<u8>>,
}

/// An event that can happen to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NodeInput {
    /// A timer fires. The node campaigns, sends heartbeats or asks to be readmitted.
    Timeout,
    /// A leader notices that it has no contact with a majority.
    QuorumLost,
    /// A client submits one entry.
    Propose,
    /// The disk syncs all writes.
    Sync,
    /// The node crashes and restarts with the synced content.
    Crash,
    /// The node loses its directory and restarts. A peer has told it of the cluster.
    Wipe,
    /// A message arrives.
    Receive(Envelope),
    /// An operator asks the leader to transfer its leadership.
    Transfer(NodeId),
    /// The connection to a peer closes.
    LinkLost(NodeId),
    /// An operator asks the leader to add this node as a voter, or to remove it.
    Change(NodeId, SlotState),
    /// The node trims all that it has applied.
    Trim,
}

/// The result of a step.
#[derive(Debug)]
pub(crate) struct StepResult {
    pub(crate) node: Node,
    pub(crate) sent: Vec<Envelope>,
    pub(crate) events: Vec<Event>,
    pub(crate) violation: Option<Violation>,
}

/// Returns the incarnation of a slot after this number of wipes.
pub(crate) fn incarnation(node: NodeId, wipes: u64) -> Incarnation {
    Incarnation(u128::from(node.slot()) << 8 | u128::from(wipes))
}

fn config(setup: &Setup, node: NodeId, disk: &Disk) -> Config {
    let mut rules = setup.rules;
    rules.no_pre_vote |= !setup.pre_vote;
    Config {
        node,
        incarnation: disk.incarnation,
        genesis: setup
            .node_ids()
            .take(setup.founders().into())
            .map(|id| (id, incarnation(id, 0)))
            .collect(),
        floor: LogPos::ORIGIN,
        quarantined: disk.quarantined,
        profile: setup.profile,
        rules,
        heartbeat_interval: Duration::from_micros(1),
        election_timeout_min: Duration::from_micros(1),
        election_timeout_max: Duration::from_micros(1),
        election_timer_frozen: false,
        seed: 0,
        message_bytes_max: 1 << 20,
        inflight_bytes_max: 1 << 20,
        inflight_messages_max: 8,
        uncommitted_bytes_max: 1 << 20,
    }
}

impl Node {
    /// Creates a node of a formed cluster, with this content on its disk.
    pub(crate) fn new(setup: &Setup, node: NodeId, stored: Stored) -> Self {
        let disk = Disk {
            incarnation: incarnation(node, 0),
            quarantined: node.slot() > setup.founders(),
            synced: stored.clone(),
            cache: stored,
            staged: None,
        };
        let raft = start(setup, node, &disk);
        Self { raft, disk, promises: BTreeMap::new(), lost: Vec::new() }
    }

    /// Returns whether the node has unsynced writes.
    pub(crate) const fn is_staged(&self) -> bool {
        self.disk.staged.is_some()
    }

    /// Adds everything that influences the node's further behaviour or the checks.
    pub(crate) fn encode(&self, names: &dyn Names, out: &mut Encoding) {
        let Self { raft, disk, promises, lost } = self;
        let Disk { incarnation, quarantined, synced, cache, staged } = disk;
        out.node(names, Some(raft.node()));
        raft.encode(names, out);
        out.number(names.incarnation(*incarnation));
        out.number(u64::from(*quarantined) << 1 | u64::from(staged.is_some()));
        synced.encode(names, out);
        cache.encode(names, out);
        out.number(promises.len() as u64);
        for (term, to) in promises {
            out.number(term.0);
            out.node(names, Some(*to));
        }
        out.number(lost.len() as u64);
        for terms in lost {
            out.number(terms.len() as u64);
            for term in terms {
                out.number(u64::from(*term));
            }
        }
    }

    /// Returns the node after an event. If the core panics, the result is a violation.
    pub(crate) fn step(&self, setup: &Setup, happening: &NodeInput) -> StepResult {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut turn = Turn { setup, sent: Vec::new(), events: Vec::new(), violation: None };
            let node = turn.step(self.clone(), happening);
            StepResult { node, sent: turn.sent, events: turn.events, violation: turn.violation }
        }));
        result.unwrap_or_else(|panic| {
            let violation = Some(Violation::of_panic(&*panic));
            StepResult { node: self.clone(), sent: Vec::new(), events: Vec::new(), violation }
        })
    }
}

fn start(setup: &Setup, node: NodeId, disk: &Disk) -> Raft {
    let log = &disk.synced.log;
    let mut runs: Vec<LogPos> = Vec::new();
    let mut changes = BTreeMap::new();
    for (entry, index) in log.iter().zip(1..).skip(place(disk.synced.base.index.next())) {
        if runs.last().is_none_or(|run| run.term < entry.term) {
            runs.push(LogPos { term: entry.term, index: Index(index) });
        }
        if let EntryKind::Readmit { .. } | EntryKind::Member { .. } = entry.kind {
            changes.insert(Index(index), entry.kind);
        }
    }
    let recovered = Recovered {
        hard_state: disk.synced.hard_state,
        base: disk.synced.base,
        runs,
        last: Index(log.len() as u64),
        table: disk.synced.table.clone(),
        changes,
        faulty: BTreeSet::new(),
        unread_changes: BTreeSet::new(),
        commit: Index::ZERO,
        first_question: 0,
    };
    let mut raft = Raft::new(config(setup, node, disk), recovered, Time(0));
    raft.forget_time();
    raft
}

/// A step in progress.
struct Turn<'a> {
    setup: &'a Setup,
    sent: Vec<Envelope>,
    events: Vec<Event>,
    violation: Option<Violation>,
}

impl Turn<'_> {
    fn step(&mut self, mut node: Node, happening: &NodeInput) -> Node {
        let id = node.raft.node();
        let before = node.raft.clone();
        match happening {
            NodeInput::Timeout => self.input(&mut node, Time(0), Input::Timeout),
            NodeInput::QuorumLost => self.input(&mut node, Raft::LATER, Input::Timeout),
            NodeInput::Propose => {
                self.input(&mut node, Time(0), Input::Propose { sizes: vec![1] });
            }
            NodeInput::Sync => self.sync(&mut node),
            NodeInput::Receive(envelope) => {
                self.input(&mut node, Time(0), Input::Receive(envelope.clone()));
            }
            NodeInput::Transfer(to) => {
                self.input(&mut node, Time(0), Input::TransferLeadership { to: Some(*to) });
            }
            NodeInput::LinkLost(peer) => {
                self.input(&mut node, Time(0), Input::LinkLost { peer: *peer });
            }
            NodeInput::Change(slot, state) => {
                node.raft.hear_everyone();
                let input = Input::ChangeMember {
                    node: *slot,
                    state: *state,
                    fresh: false,
                    confirm: false,
                };
                self.input(&mut node, Time(0), input);
            }
            NodeInput::Trim => {
                let to = node.raft.applied();
                let table = node.raft.table_at(to);
                self.input(&mut node, Time(0), Input::Trimmed { to, table });
                node.disk.synced.trim(&node.raft);
                node.disk.cache.trim(&node.raft);
            }
            NodeInput::Crash => {
                node.disk.cache = node.disk.synced.clone();
                let was_synced = node.disk.staged.take().is_none();
                node.raft = start(self.setup, id, &node.disk);
                if was_synced && node.raft.table() != before.table() {
                    self.violate(
                        Invariant::Durability,
                        format!("{id} restarts with other members"),
                    );
                }
                return node;
            }
            NodeInput::Wipe => {
                let wipes = node.lost.len() as u64 + 1;
                node.lost.push(node.disk.synced.terms());
                node.promises.clear();
                node.disk = Disk {
                    incarnation: incarnation(id, wipes),
                    quarantined: true,
                    synced: Stored::default(),
                    cache: Stored::default(),
                    staged: None,
                };
                node.raft = start(self.setup, id, &node.disk);
                return node;
            }
        }
        while self.setup.eager_sync && node.is_staged() {
            self.sync(&mut node);
        }
        invariants::check_step(&before, &node.raft);
        node.raft.forget_time();
        node
    }

    fn sync(&mut self, node: &mut Node) {
        if let Some(write) = node.disk.staged.take() {
            node.disk.synced = node.disk.cache.clone();
            self.input(node, Time(0), Input::Durable { write });
        }
    }

    /// Steps the core and carries out its outputs, as the replica does.
    fn input(&mut self, node: &mut Node, now: Time, input: Input) {
        node.raft.step(now, input);
        while let Some(output) = node.raft.poll_output() {
            match output {
                Output::Write(write) => {
                    node.disk.cache.write(&write, &node.raft);
                    node.disk.staged = Some(write.id);
                }
                Output::Send(envelope) => self.send(node, envelope),
                Output::SendEntries { mut envelope, last, .. } => {
                    let to = envelope.to;
                    let Message::Append { prev, entries, .. } = &mut envelope.message else {
                        unreachable!("entries travel in an Append");
                    };
                    let from = place(prev.index.next());
                    entries.extend(&node.disk.cache.log[from..=place(last)]);
                    let bytes = entries.len() as u64;
                    self.send(node, envelope);
                    node.raft.step(now, Input::Sent { to, last, bytes });
                }
                Output::Admit { .. } => {
                    node.disk.quarantined = false;
                    node.raft.step(now, Input::Admitted);
                }
                Output::Event(event) => {
                    if let Event::Violation { index } = &event {
                        let what = format!("{} was told to cut entry {index}", node.raft.node());
                        self.violate(Invariant::StateMachineSafety, what);
                    }
                    self.events.push(event);
                }
                Output::Forgotten { acknowledged, has } => {
                    let me = node.raft.node();
                    let what = format!("{me} had acknowledged {acknowledged} and holds {has}");
                    self.violate(Invariant::Durability, what);
                }
                Output::SendFetched { .. } | Output::Repair { .. } => {
                    unreachable!("no damage is searched")
                }
                Output::Commit { .. }
                | Output::Accepted { .. }
                | Output::Refused { .. }
                | Output::BarrierReady { .. }
                | Output::BarrierFailed { .. }
                | Output::TransferEnded { .. } => {}
            }
        }
    }

    fn violate(&mut self, invariant: Invariant, what: String) {
        self.violation.get_or_insert(Violation::new(invariant, what));
    }

    fn send(&mut self, node: &mut Node, envelope: Envelope) {
        let me = node.raft.node();
        let counts = !matches!(envelope.message, Message::LearnerReply { .. } | Message::Rejoin);
        if node.raft.role() == RoleKind::Quarantined && counts {
            let what = format!("{me} is quarantined and says {:?}", envelope.message);
            self.violate(Invariant::Quarantine, what);
        }
        if let Message::VoteReply { denied: None } = envelope.message {
            let to = *node.promises.entry(envelope.term).or_insert(envelope.to);
            if to != envelope.to {
                let (term, second) = (envelope.term, envelope.to);
                let what = format!("{me} votes for {to} and for {second} in term {term}");
                self.violate(Invariant::OneVotePerTerm, what);
            }
        }
        self.sent.push(envelope);
    }
}
