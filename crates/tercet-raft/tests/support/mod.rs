//! A test cluster of real cores. The network and the disks are in memory, and time is virtual.
//! Disks can be slow, lose unsynced writes in a crash, and be wiped. The invariants are checked
//! after every step.
#![allow(clippy::wildcard_enum_match_arm, reason = "a test looks at one event out of many")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tercet_raft::invariants::check_step;
use tercet_raft::observer::{Observer, check_log_matching};
use tercet_raft::{
    AppendOutcome, BarrierId, Config, EntryKind, EntryMeta, Envelope, Event, FetchOutcome,
    HardState, Incarnation, Index, Input, LogPos, Message, NodeId, Output, PeerStatus, Profile,
    ProposalRefusal, Raft, Recovered, RoleKind, Rules, SlotState, Table, Term, Time, Violation,
    Write, WriteId,
};

/// The number of messages or timeouts after which a test is assumed to be in an endless loop.
const SETTLE_MAX: u32 = 5_000;

pub(crate) fn node(slot: u8) -> NodeId {
    NodeId::new(slot).unwrap()
}

/// An entry of the test: its metadata, and the number of the proposal for a payload entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) meta: EntryMeta,
    pub(crate) payload: u64,
}

/// A node's disk: its durable content, and the writes in flight.
#[derive(Clone, Debug, Default)]
pub(crate) struct TestDisk {
    pub(crate) hard_state: HardState,
    pub(crate) log: Vec<Entry>,
    pending: VecDeque<(Write, Vec<Entry>)>,
    pub(crate) quarantined: bool,
    /// The indexes of the entries whose bytes are corrupt.
    pub(crate) damaged: BTreeSet<u64>,
    /// The index up to which the log is trimmed. `log` keeps the trimmed entries, in place of what
    /// a driver stores of them.
    pub(crate) trimmed: u64,
}

impl TestDisk {
    fn apply(&mut self, write: &Write, entries: &[Entry]) {
        if let Some(state) = write.hard_state {
            self.hard_state = state;
        }
        if let Some(from) = write.truncate_from {
            self.log.truncate(usize::try_from(from.0 - 1).unwrap());
            self.damaged.split_off(&from.0);
        }
        if let Some(to) = write.new_base {
            self.log.clear();
            self.damaged.clear();
            self.trimmed = to.index.0;
        } else if !entries.is_empty() {
            assert_eq!(write.first.0, self.log.len() as u64 + 1, "entries continue the log");
        }
        self.log.extend_from_slice(entries);
    }

    fn recovered(&self, genesis: &BTreeMap<NodeId, Incarnation>) -> Recovered {
        let mut recovered = Recovered {
            hard_state: self.hard_state,
            table: Table::of_voters(genesis),
            ..Recovered::default()
        };
        for (entry, index) in self.log.iter().zip(1..) {
            if index <= self.trimmed {
                recovered.base = LogPos { term: entry.meta.term, index: Index(index) };
            } else if recovered.runs.last().is_none_or(|run| run.term < entry.meta.term) {
                recovered.runs.push(LogPos { term: entry.meta.term, index: Index(index) });
            }
            // A corrupt entry cannot be read. Only its term, index and kind are known.
            let kind = entry.meta.kind;
            if matches!(kind, EntryKind::Readmit { .. } | EntryKind::Member { .. }) {
                if index <= self.trimmed {
                    recovered.table.apply(kind);
                } else if self.damaged.contains(&index) {
                    recovered.unread_changes.insert(Index(index));
                } else {
                    recovered.changes.insert(Index(index), kind);
                }
            }
            recovered.last = Index(index);
        }
        recovered.faulty = self.damaged.iter().copied().map(Index).collect();
        recovered
    }
}

pub(crate) struct TestNode {
    pub(crate) raft: Option<Raft>,
    pub(crate) incarnation: Incarnation,
    /// The whole log of the core, durable or not.
    pub(crate) log: Vec<Entry>,
    pub(crate) disk: TestDisk,
    /// Whether writes become durable only when the test calls [`Net::sync`].
    pub(crate) slow_disk: bool,
    /// Whether the node ignores [`Output::Admit`], as if it crashed before it stored its identity.
    pub(crate) hold_admit: bool,
    /// Whether the core reported that this node has lost entries that it acknowledged.
    pub(crate) forgot: bool,
    pub(crate) applied: Vec<Entry>,
    pub(crate) events: Vec<Event>,
    pub(crate) barriers: Vec<(u64, Option<Index>)>,
    pub(crate) refused: Vec<(u64, ProposalRefusal)>,
    pub(crate) transfers: Vec<Result<NodeId, tercet_raft::TransferError>>,
    /// The payloads that came with the current input, by index.
    incoming: BTreeMap<u64, u64>,
    /// The payloads that were proposed and not yet answered.
    proposed: VecDeque<u64>,
    /// The index up to which the log is to be trimmed, according to the applied entries.
    trims_to: u64,
}

/// A message with the payloads of its entries.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) envelope: Envelope,
    pub(crate) payloads: Vec<u64>,
}

pub(crate) struct Net {
    pub(crate) nodes: BTreeMap<NodeId, TestNode>,
    pub(crate) wire: VecDeque<Packet>,
    /// All messages that were delivered or lost, in order.
    pub(crate) wire_log: Vec<Message>,
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    pub(crate) now: Time,
    pub(crate) profile: Profile,
    pub(crate) rules: Rules,
    genesis: BTreeMap<NodeId, Incarnation>,
    next_incarnation: u128,
    next_payload: u64,
    pub(crate) message_bytes_max: u64,
    pub(crate) uncommitted_bytes_max: u64,
    /// The floor of nodes that are started from now on: see [`Config::floor`].
    pub(crate) floor: LogPos,
    pub(crate) inflight_bytes_max: u64,
    /// The entries that any node has applied, by index, to check State Machine Safety.
    pub(crate) chosen: BTreeMap<u64, Entry>,
    /// The payloads that trim the log of each node that applies them, with the last index that
    /// goes.
    trims: BTreeMap<u64, u64>,
    /// Whether violations are recorded in `violated` instead of failing the test.
    pub(crate) violations_allowed: bool,
    pub(crate) violated: bool,
    pub(crate) seed: u64,
    /// Checks the properties of Figure 3 over the whole run.
    observer: Observer,
}

impl Net {
    pub(crate) fn new(count: u8, profile: Profile) -> Self {
        Self::with_rules(count, profile, Rules::default())
    }

    pub(crate) fn with_rules(count: u8, profile: Profile, rules: Rules) -> Self {
        let genesis: BTreeMap<NodeId, Incarnation> =
            (1..=count).map(|slot| (node(slot), Incarnation(u128::from(slot)))).collect();
        let mut net = Self {
            nodes: BTreeMap::new(),
            wire: VecDeque::new(),
            wire_log: Vec::new(),
            cut: BTreeSet::new(),
            now: Time(1),
            profile,
            rules,
            genesis: genesis.clone(),
            next_incarnation: 1000,
            next_payload: 1,
            message_bytes_max: 1 << 20,
            uncommitted_bytes_max: 1 << 30,
            floor: LogPos::ORIGIN,
            inflight_bytes_max: 1 << 20,
            chosen: BTreeMap::new(),
            trims: BTreeMap::new(),
            violations_allowed: false,
            violated: false,
            seed: 7,
            observer: Observer::default(),
        };
        for (id, incarnation) in genesis {
            net.start(id, incarnation, TestDisk::default());
        }
        net
    }

    /// Starts a new machine with this disk.
    fn start(&mut self, id: NodeId, incarnation: Incarnation, disk: TestDisk) {
        self.nodes.insert(
            id,
            TestNode {
                raft: None,
                incarnation,
                log: Vec::new(),
                disk,
                slow_disk: false,
                hold_admit: false,
                forgot: false,
                applied: Vec::new(),
                events: Vec::new(),
                barriers: Vec::new(),
                refused: Vec::new(),
                transfers: Vec::new(),
                incoming: BTreeMap::new(),
                proposed: VecDeque::new(),
                trims_to: 0,
            },
        );
        self.restart(id.slot());
    }

    /// Starts a machine with an empty disk for a slot that the cluster did not begin with.
    pub(crate) fn join(&mut self, slot: u8) {
        self.next_incarnation += 1;
        let disk = TestDisk { quarantined: true, ..TestDisk::default() };
        self.start(node(slot), Incarnation(self.next_incarnation), disk);
    }

    /// Asks a node to change a member, without delivering messages. Returns the reason if it refuses.
    pub(crate) fn change(
        &mut self,
        at: u8,
        slot: u8,
        state: SlotState,
        fresh: bool,
    ) -> Result<(), ProposalRefusal> {
        let asked = self.node_mut(at);
        asked.incoming.clear();
        // The entry has no payload.
        asked.proposed.push_back(0);
        let refused = asked.refused.len();
        self.step(at, Input::ChangeMember { node: node(slot), state, fresh, confirm: false });
        self.node_mut(at).refused.get(refused).map_or(Ok(()), |(_, reason)| Err(*reason))
    }

    fn config(&self, id: NodeId) -> Config {
        let node = &self.nodes[&id];
        Config {
            node: id,
            incarnation: node.incarnation,
            genesis: self.genesis.clone(),
            quarantined: node.disk.quarantined,
            profile: self.profile,
            rules: self.rules,
            floor: self.floor,
            election_timer_frozen: false,
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            seed: self.seed,
            message_bytes_max: self.message_bytes_max,
            inflight_bytes_max: self.inflight_bytes_max,
            inflight_messages_max: 64,
            uncommitted_bytes_max: self.uncommitted_bytes_max,
        }
    }

    pub(crate) fn node_mut(&mut self, slot: u8) -> &mut TestNode {
        self.nodes.get_mut(&node(slot)).unwrap()
    }

    pub(crate) fn raft(&self, slot: u8) -> &Raft {
        self.nodes[&node(slot)].raft.as_ref().expect("the node is up")
    }

    pub(crate) fn is_up(&self, slot: u8) -> bool {
        self.nodes[&node(slot)].raft.is_some()
    }

    /// Restarts a node with this term and log, and without a vote.
    pub(crate) fn given(&mut self, slot: u8, term: u64, terms: &[u64]) {
        self.crash(slot);
        let target = self.nodes.get_mut(&node(slot)).unwrap();
        target.disk.hard_state = HardState { term: Term(term), vote: None };
        target.disk.log = terms
            .iter()
            .map(|term| {
                let meta = EntryMeta { term: Term(*term), kind: EntryKind::Payload };
                Entry { meta, payload: 0 }
            })
            .collect();
        self.restart(slot);
    }

    pub(crate) fn restart(&mut self, slot: u8) {
        let id = node(slot);
        let config = self.config(id);
        let now = self.now;
        let target = self.nodes.get_mut(&id).unwrap();
        assert!(target.raft.is_none(), "{id} is down");
        target.log = target.disk.log.clone();
        target.applied = target.log[..usize::try_from(target.disk.trimmed).unwrap()].to_vec();
        target.trims_to = 0;
        // Each start uses another range of request numbers.
        let recovered =
            Recovered { first_question: now.0 << 20, ..target.disk.recovered(&self.genesis) };
        target.raft = Some(Raft::new(config, recovered, now));
    }

    /// Stops a node. Writes that are not durable are lost.
    pub(crate) fn crash(&mut self, slot: u8) {
        let target = self.nodes.get_mut(&node(slot)).unwrap();
        target.raft = None;
        target.disk.pending.clear();
        target.log = target.disk.log.clone();
    }

    /// Corrupts an entry on a node's disk. A running node notices it at once.
    pub(crate) fn damage(&mut self, slot: u8, index: u64) {
        let target = self.nodes.get_mut(&node(slot)).unwrap();
        assert!(index >= 1 && index <= target.disk.log.len() as u64, "it is on the disk");
        target.disk.damaged.insert(index);
        if target.raft.is_some() {
            self.step(slot, Input::Faulty { index: Index(index) });
        }
    }

    pub(crate) fn damaged(&self, slot: u8) -> Vec<u64> {
        self.nodes[&node(slot)].disk.damaged.iter().copied().collect()
    }

    /// Replaces a node's disk by an empty one, and restarts the node with a new incarnation.
    pub(crate) fn wipe(&mut self, slot: u8) {
        self.crash(slot);
        self.next_incarnation += 1;
        let target = self.nodes.get_mut(&node(slot)).unwrap();
        target.disk = TestDisk { quarantined: true, ..TestDisk::default() };
        target.incarnation = Incarnation(self.next_incarnation);
        self.restart(slot);
    }

    pub(crate) fn step(&mut self, slot: u8, input: Input) {
        let id = node(slot);
        let before = self.nodes[&id].raft.clone();
        let Some(before) = before else { return };
        let now = self.now;
        self.nodes.get_mut(&id).unwrap().raft.as_mut().unwrap().step(now, input);
        self.drain(id);
        let after = self.nodes[&id].raft.as_ref().unwrap();
        check_step(&before, after);
        let observed = self.observe(&before, id);
        assert!(self.violations_allowed || observed.is_ok(), "{observed:?}");
        self.violated |= observed.is_err();
    }

    /// Checks the whole cluster after a step of one node.
    fn observe(&mut self, before: &Raft, id: NodeId) -> Result<(), Violation> {
        let rafts = || self.nodes.values().filter_map(|node| node.raft.as_ref());
        let after = self.nodes[&id].raft.as_ref().unwrap();
        let log = |index| after.term_at(index);
        if after.role() == RoleKind::Leader {
            self.observer.observe_leader(id, after.term(), &log)?;
        }
        let commit = (before.commit(), after.commit());
        self.observer.observe_commit(id, after.term(), commit, &log)?;
        for other in rafts() {
            let other_log = |index| other.term_at(index);
            let from = after.base().index.max(other.base().index);
            check_log_matching((id, &log), (other.node(), &other_log), from)?;
            if other.role() == RoleKind::Leader {
                self.observer.check_leader(other.node(), other.term(), &other_log)?;
            }
        }
        Ok(())
    }

    fn drain(&mut self, id: NodeId) {
        loop {
            let now = self.now;
            let target = self.nodes.get_mut(&id).unwrap();
            let Some(output) = target.raft.as_mut().unwrap().poll_output() else { break };
            match output {
                Output::Write(write) if write.new_base.is_some() => {
                    // The head of a real log has what must be known of these entries.
                    let trimmed = self.chosen.range(..write.first.0).map(|(_, entry)| *entry);
                    target.log = trimmed.collect();
                    target.disk.pending.push_back((write, target.log.clone()));
                }
                Output::Write(write) => {
                    let entries: Vec<Entry> = write
                        .entries
                        .iter()
                        .zip(write.first.0..)
                        .map(|(meta, index)| {
                            let payload = target.incoming.get(&index).copied().unwrap_or(0);
                            Entry { meta: *meta, payload }
                        })
                        .collect();
                    if let Some(from) = write.truncate_from {
                        target.log.truncate(usize::try_from(from.0 - 1).unwrap());
                    }
                    target.log.extend_from_slice(&entries);
                    target.disk.pending.push_back((write, entries));
                }
                Output::Send(envelope) => {
                    self.wire.push_back(Packet { envelope, payloads: Vec::new() });
                }
                Output::SendEntries { mut envelope, last, bytes_max } => {
                    let to = envelope.to;
                    let Message::Append { prev, entries, .. } = &mut envelope.message else {
                        panic!("entries travel in an Append");
                    };
                    let first = usize::try_from(prev.index.0).unwrap();
                    // A corrupt entry cannot be sent, and neither can later ones.
                    let readable = target.disk.damaged.range(first as u64 + 1..).next();
                    let until = readable.map_or(last.0, |damaged| last.0.min(damaged - 1));
                    let until = usize::try_from(until).unwrap().max(first);
                    // Each entry counts as 100 bytes.
                    let fits = usize::try_from((bytes_max / 100).max(1)).unwrap();
                    let slice: Vec<Entry> =
                        target.log[first..until].iter().take(fits).copied().collect();
                    entries.extend(slice.iter().map(|entry| entry.meta));
                    let payloads = slice.iter().map(|entry| entry.payload).collect();
                    let sent = Index((first + slice.len()) as u64);
                    let bytes = 100 * slice.len() as u64;
                    if !slice.is_empty() {
                        self.wire.push_back(Packet { envelope, payloads });
                    }
                    target.raft.as_mut().unwrap().step(now, Input::Sent { to, last: sent, bytes });
                }
                Output::SendFetched { mut envelope, pos } => {
                    if target.disk.damaged.contains(&pos.index.0) {
                        let input = Input::Faulty { index: pos.index };
                        target.raft.as_mut().unwrap().step(now, input);
                        continue;
                    }
                    let entry = target.log[usize::try_from(pos.index.0 - 1).unwrap()];
                    let outcome = FetchOutcome::Whole(entry.meta);
                    envelope.message = Message::FetchReply { pos, outcome };
                    self.wire.push_back(Packet { envelope, payloads: vec![entry.payload] });
                }
                Output::Repair { pos } => {
                    let entry = target.log[usize::try_from(pos.index.0 - 1).unwrap()];
                    let payload = target.incoming.get(&pos.index.0);
                    assert_eq!(payload, Some(&entry.payload), "{id}: {pos} is one entry");
                    target.disk.damaged.remove(&pos.index.0);
                    let input = Input::Repaired { index: pos.index, kind: entry.meta.kind };
                    target.raft.as_mut().unwrap().step(now, input);
                }
                Output::Commit { last } => {
                    let applied = target.applied.len() as u64;
                    assert!(last.0 > applied, "{id}: {last} is handed out once, after {applied}");
                    self.apply(id, last);
                }
                Output::Accepted { pos } => {
                    let payload = target.proposed.pop_front().expect("an answer to a proposal");
                    target.incoming.insert(pos.index.0, payload);
                }
                Output::Refused { reason } => {
                    let payload = target.proposed.pop_front().expect("an answer to a proposal");
                    target.refused.push((payload, reason));
                }
                Output::BarrierReady { id: barrier, index } => {
                    target.barriers.push((barrier.0, Some(index)));
                }
                Output::BarrierFailed { id: barrier } => target.barriers.push((barrier.0, None)),
                Output::TransferEnded { result } => target.transfers.push(result),
                Output::Forgotten { .. } => {
                    target.forgot = true;
                }
                Output::Admit { .. } if target.hold_admit => {}
                Output::Admit { .. } => {
                    target.disk.quarantined = false;
                    target.raft.as_mut().unwrap().step(now, Input::Admitted);
                }
                Output::Event(event) => {
                    if event.kind() == "violation" {
                        assert!(self.violations_allowed, "{id}: {event}");
                        self.violated = true;
                    }
                    target.events.push(event);
                }
            }
        }
        if !self.nodes[&id].slow_disk {
            self.sync(id.slot());
        }
        let target = self.nodes.get_mut(&id).unwrap();
        if target.trims_to > target.raft.as_ref().unwrap().base().index.0 {
            let to = target.trims_to;
            target.disk.trimmed = to;
            target.disk.damaged = target.disk.damaged.split_off(&(to + 1));
            let mut table = Table::of_voters(&self.genesis);
            target.log.iter().zip(1..=to).for_each(|(entry, _)| table.apply(entry.meta.kind));
            let input = Input::Trimmed { to: Index(to), table };
            self.step(id.slot(), input);
        }
    }

    /// Lets a leader propose an entry that trims all logs up to `to`, without delivering messages.
    pub(crate) fn trim(&mut self, slot: u8, to: u64) {
        assert!(self.raft(slot).applied().0 >= to && self.damaged(slot).is_empty());
        self.trims.insert(self.next_payload, to);
        self.propose(slot);
    }

    pub(crate) fn slow(&mut self, slot: u8, slow: bool) {
        self.node_mut(slot).slow_disk = slow;
    }

    /// Makes all writes of a node durable.
    pub(crate) fn sync(&mut self, slot: u8) {
        let target = self.nodes.get_mut(&node(slot)).unwrap();
        let mut last = None;
        while let Some((write, entries)) = target.disk.pending.pop_front() {
            target.disk.apply(&write, &entries);
            last = Some(write.id);
        }
        if let Some(write) = last {
            self.step(slot, Input::Durable { write });
        }
    }

    pub(crate) fn pending_writes(&self, slot: u8) -> Vec<WriteId> {
        self.nodes[&node(slot)].disk.pending.iter().map(|(write, _)| write.id).collect()
    }

    fn apply(&mut self, id: NodeId, last: Index) {
        let target = self.nodes.get_mut(&id).unwrap();
        let durable = target.disk.log.len() as u64;
        assert!(last.0 <= durable, "{id}: applied {last} is durable here, up to {durable}");
        while (target.applied.len() as u64) < last.0 {
            let index = target.applied.len() as u64 + 1;
            let entry = target.log[target.applied.len()];
            target.applied.push(entry);
            let trims_to = self.trims.get(&entry.payload).copied().unwrap_or(0);
            target.trims_to = target.trims_to.max(trims_to);
            let chosen = *self.chosen.entry(index).or_insert(entry);
            if chosen != entry {
                assert!(
                    self.violations_allowed,
                    "State Machine Safety: {id} applied {entry:?} at {index}, another {chosen:?}"
                );
                self.violated = true;
            }
        }
    }

    // --- the network ---

    pub(crate) fn connected(&self, a: NodeId, b: NodeId) -> bool {
        !self.cut.contains(&(a, b))
    }

    pub(crate) fn cut_off(&mut self, slots: &[u8]) {
        let inside = |id: &NodeId| slots.contains(&id.slot());
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for a in &ids {
            for b in &ids {
                if inside(a) != inside(b) {
                    self.cut.insert((*a, *b));
                }
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(crate) fn deliver(&mut self, packet: Packet) {
        let Packet { envelope, payloads } = packet;
        let (from, to) = (envelope.from, envelope.to);
        self.wire_log.push(envelope.message.clone());
        if !self.connected(from, to) || !self.nodes.contains_key(&to) || !self.is_up(to.slot()) {
            return;
        }
        let target = self.nodes.get_mut(&to).unwrap();
        target.incoming.clear();
        if let Message::Append { prev, .. } = &envelope.message {
            target.incoming = (prev.index.0 + 1..).zip(payloads).collect();
        } else if let Message::FetchReply { pos, .. } = &envelope.message {
            target.incoming = std::iter::once(pos.index.0).zip(payloads).collect();
        }
        self.step(to.slot(), Input::Receive(envelope));
    }

    /// Delivers all messages, and those that are sent in reply.
    pub(crate) fn settle(&mut self) {
        let mut budget = SETTLE_MAX;
        while let Some(packet) = self.wire.pop_front() {
            self.deliver(packet);
            budget -= 1;
            assert!(budget > 0, "the network comes to rest");
        }
    }

    /// Delivers the messages that `keep` selects, in order. The others stay in flight.
    pub(crate) fn settle_only(&mut self, keep: impl Fn(&Envelope) -> bool) {
        let mut budget = SETTLE_MAX;
        while let Some(at) = self.wire.iter().position(|packet| keep(&packet.envelope)) {
            let packet = self.wire.remove(at).unwrap();
            self.deliver(packet);
            budget -= 1;
            assert!(budget > 0, "the network comes to rest");
        }
    }

    pub(crate) fn take_wire(&mut self, which: impl Fn(&Envelope) -> bool) -> Vec<Packet> {
        let (taken, left) = self.wire.drain(..).partition(|packet| which(&packet.envelope));
        self.wire = left;
        taken.into()
    }

    // --- time ---

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.nodes.values().filter_map(|n| n.raft.as_ref()?.poll_timeout()).min()
    }

    /// Lets time pass. Messages are delivered without delay.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        self.settle();
        let mut budget = SETTLE_MAX;
        while let Some(due) = self.next_timeout().filter(|due| *due <= end) {
            budget -= 1;
            assert!(budget > 0, "a timer that fired is set anew");
            self.now = self.now.max(due);
            let slots: Vec<u8> = self.nodes.keys().map(|id| id.slot()).collect();
            for slot in slots {
                if self.is_up(slot)
                    && self.raft(slot).poll_timeout().is_some_and(|at| at <= self.now)
                {
                    self.step(slot, Input::Timeout);
                }
            }
            self.settle();
        }
        self.now = end;
    }

    pub(crate) fn run_ms(&mut self, ms: u64) {
        self.run(Duration::from_millis(ms));
    }

    /// Lets a leader send a heartbeat, without running other nodes' timers.
    pub(crate) fn beat(&mut self, slot: u8) {
        self.now = self.now.after(Duration::from_millis(50));
        self.step(slot, Input::Timeout);
        self.settle();
    }

    // --- actions of a user ---

    /// Starts an election at a node, and delivers all messages.
    pub(crate) fn elect(&mut self, slot: u8) {
        // Enough time passes for leader stickiness to end, so only the votes decide.
        self.now = self.now.after(Duration::from_millis(160));
        self.step(slot, Input::Campaign);
        self.settle();
    }

    /// Proposes a payload at a node without delivering messages. Returns the payload's number.
    pub(crate) fn propose(&mut self, slot: u8) -> u64 {
        self.propose_batch(slot, 1);
        self.next_payload - 1
    }

    /// Proposes several payloads of 100 bytes in one input, without delivering messages.
    pub(crate) fn propose_batch(&mut self, slot: u8, count: u64) {
        self.propose_sizes(slot, (0..count).map(|_| 100).collect());
    }

    pub(crate) fn propose_sizes(&mut self, slot: u8, sizes: Vec<u64>) {
        let payloads = self.next_payload..self.next_payload + sizes.len() as u64;
        self.next_payload = payloads.end;
        let proposer = self.nodes.get_mut(&node(slot)).unwrap();
        proposer.incoming.clear();
        proposer.proposed.extend(payloads);
        self.step(slot, Input::Propose { sizes });
    }

    pub(crate) fn submit(&mut self, slot: u8) -> u64 {
        let payload = self.propose(slot);
        self.settle();
        payload
    }

    pub(crate) fn barrier(&mut self, slot: u8, id: u64) {
        self.step(slot, Input::ReadBarrier { id: BarrierId(id) });
    }

    // --- the visible state ---

    pub(crate) fn terms(&self, slot: u8) -> Vec<u64> {
        self.nodes[&node(slot)].log.iter().map(|entry| entry.meta.term.0).collect()
    }

    pub(crate) fn payloads(&self, slot: u8) -> Vec<u64> {
        self.nodes[&node(slot)].log.iter().map(|entry| entry.payload).collect()
    }

    pub(crate) fn applied(&self, slot: u8) -> Vec<u64> {
        let payload = |entry: &Entry| (entry.payload != 0).then_some(entry.payload);
        self.nodes[&node(slot)].applied.iter().filter_map(payload).collect()
    }

    pub(crate) fn leader(&self) -> Option<u8> {
        let leads = |(id, n): (&NodeId, &TestNode)| {
            n.raft
                .as_ref()
                .filter(|raft| raft.role() == RoleKind::Leader)
                .map(|raft| (raft.term(), id.slot()))
        };
        self.nodes.iter().filter_map(leads).max().map(|(_, slot)| slot)
    }

    pub(crate) fn count(&self, slot: u8, which: impl Fn(&Event) -> bool) -> usize {
        self.nodes[&node(slot)].events.iter().filter(|event| which(event)).count()
    }

    /// Returns the number of rejections of a follower. Repeated rejections of the same position
    /// count once.
    pub(crate) fn refusals(&self, slot: u8) -> usize {
        let prevs: BTreeSet<LogPos> = self.nodes[&node(slot)]
            .events
            .iter()
            .filter_map(|event| match event {
                Event::AppendRejected { prev, .. } => Some(*prev),
                _ => None,
            })
            .collect();
        prevs.len()
    }

    /// Returns the state of a peer, as the leader `slot` sees it.
    pub(crate) fn peer(&self, slot: u8, peer: u8) -> PeerStatus {
        let peers = self.raft(slot).status().peers;
        *peers.iter().find(|status| status.node == node(peer)).expect("a leader knows its peers")
    }

    pub(crate) fn clear_events(&mut self) {
        for target in self.nodes.values_mut() {
            target.events.clear();
        }
    }
}

pub(crate) fn accepted(last: u64) -> AppendOutcome {
    AppendOutcome::Accepted { last: Index(last) }
}
