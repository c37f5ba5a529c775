//! The state of the whole cluster, the actions that are possible in it, and the invariants.

use tercet_raft::observer::{CommittedEntry, Observer, check_log_matching};
use tercet_raft::{
    Envelope, Index, Invariant, Message, NodeId, NodeSet, Profile, RoleKind, Term, Violation,
};

use crate::names::{Permutation, fingerprint};
use crate::node::Node;
use crate::tables::{Code, Lookup, NodeEntry};

/// The bounds of a search. States beyond them are not searched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// The highest term.
    pub terms: u8,
    /// The maximum length of a log.
    pub entries: u8,
    /// The number of entries that clients submit.
    pub proposals: u8,
    /// The number of times that a leader's heartbeat timer fires.
    pub heartbeats: u8,
    /// The number of crashes. Each of them loses all unsynced writes.
    pub crashes: u8,
    /// The number of wiped disks.
    pub wipes: u8,
    /// The number of messages that arrive twice.
    pub duplicates: u8,
    /// The number of leaders that step down because they have no contact with a majority.
    pub step_downs: u8,
    /// The number of leadership transfers.
    pub transfers: u8,
    /// The number of times that a leader loses its connection to a follower.
    pub links_lost: u8,
    /// The number of members that an operator adds or removes.
    pub changes: u8,
    /// The number of times that a node trims its log.
    pub trims: u8,
    /// The maximum number of messages in flight, including lost ones.
    pub messages: u8,
    /// Whether messages are removed that can have no effect any more. This assumes that the core
    /// drops replies of older terms.
    pub forgets: bool,
}

/// The positions of the limited actions in `budgets` and `used`.
const PROPOSALS: usize = 0;
const HEARTBEATS: usize = 1;
const CRASHES: usize = 2;
const WIPES: usize = 3;
const DUPLICATES: usize = 4;
const STEP_DOWNS: usize = 5;
const TRANSFERS: usize = 6;
const LINKS_LOST: usize = 7;
const CHANGES: usize = 8;
const TRIMS: usize = 9;
const BUDGETS: usize = 10;
/// The number of words that a packed state has for the budgets.
const BUDGET_WORDS: usize = BUDGETS.div_ceil(4);

impl Bounds {
    const fn budgets(&self) -> [u8; BUDGETS] {
        [
            self.proposals,
            self.heartbeats,
            self.crashes,
            self.wipes,
            self.duplicates,
            self.step_downs,
            self.transfers,
            self.links_lost,
            self.changes,
            self.trims,
        ]
    }
}

/// The memory of the observer, and the used part of each bound.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ObserverState {
    observer: Observer,
    used: [u8; BUDGETS],
}

/// A state of the cluster. Nodes and messages are numbers in the tables of `tables.rs`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct State {
    pub(crate) nodes: Vec<u32>,
    /// The messages in flight, in ascending order. A lost message stays here and never arrives.
    pub(crate) messages: Vec<u32>,
    pub(crate) seen: ObserverState,
}

/// An action that leads from one state to the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// A timer of the node fires.
    Timeout(NodeId),
    /// A leader notices that it has no contact with a majority.
    QuorumLost(NodeId),
    /// A client submits an entry to a leader.
    Propose(NodeId),
    /// The node's disk syncs.
    Sync(NodeId),
    /// The node crashes and restarts.
    Crash(NodeId),
    /// The first node loses its directory, and learns of the cluster from the second one.
    Wipe(NodeId, NodeId),
    /// A message arrives.
    Deliver {
        /// The number of the message.
        message: u32,
        /// Whether the message stays in flight, so that it can arrive again.
        twice: bool,
    },
    /// The first node is asked to transfer its leadership to the second one.
    Transfer(NodeId, NodeId),
    /// A leader loses its connection to a follower. The opposite case needs no action of its own:
    /// the follower starts an early pre-vote, as if a timer fired.
    LinkLost(NodeId, NodeId),
    /// The first node leads, and adds the second one to the members.
    Add(NodeId, NodeId),
    /// The first node leads, and removes the second one from the members.
    Remove(NodeId, NodeId),
    /// The node trims all that it has applied. A replica waits for an entry that says so, which
    /// allows less.
    Trim(NodeId),
}

impl Action {
    pub(crate) fn pack(self) -> u32 {
        let of = |kind: u32, node: NodeId, other: Option<NodeId>| {
            kind << 28 | u32::from(node.slot()) << 8 | other.map_or(0, |id| u32::from(id.slot()))
        };
        match self {
            Self::Timeout(node) => of(0, node, None),
            Self::QuorumLost(node) => of(1, node, None),
            Self::Propose(node) => of(2, node, None),
            Self::Sync(node) => of(3, node, None),
            Self::Crash(node) => of(4, node, None),
            Self::Wipe(node, from) => of(5, node, Some(from)),
            Self::Deliver { message, twice } => {
                assert!(message < 1 << 28, "fewer than 2^28 messages are met");
                (6 + u32::from(twice)) << 28 | message
            }
            Self::Transfer(node, to) => of(8, node, Some(to)),
            Self::LinkLost(node, peer) => of(9, node, Some(peer)),
            Self::Add(node, new) => of(10, node, Some(new)),
            Self::Remove(node, member) => of(11, node, Some(member)),
            Self::Trim(node) => of(12, node, None),
        }
    }

    pub(crate) fn unpack(packed: u32) -> Self {
        let [other, slot, ..] = packed.to_le_bytes();
        let (message, node) = (packed & 0x0fff_ffff, NodeId::new(slot));
        let node = || node.expect("a member");
        let other = || NodeId::new(other).expect("a member");
        match packed >> 28 {
            0 => Self::Timeout(node()),
            1 => Self::QuorumLost(node()),
            2 => Self::Propose(node()),
            3 => Self::Sync(node()),
            4 => Self::Crash(node()),
            5 => Self::Wipe(node(), other()),
            6 => Self::Deliver { message, twice: false },
            7 => Self::Deliver { message, twice: true },
            8 => Self::Transfer(node(), other()),
            9 => Self::LinkLost(node(), other()),
            10 => Self::Add(node(), other()),
            11 => Self::Remove(node(), other()),
            12 => Self::Trim(node()),
            kind => unreachable!("{kind} is no kind of action"),
        }
    }
}

/// Returns a term as a byte. A search only has a few terms.
fn small(term: Term) -> u8 {
    u8::try_from(term.0).expect("a small search")
}

fn at(node: NodeId) -> usize {
    usize::from(node.slot() - 1)
}

impl State {
    pub(crate) fn new(nodes: Vec<Node>, lookup: &mut Lookup<'_>) -> Self {
        let nodes = nodes.into_iter().map(|node| lookup.node_number(node)).collect();
        Self { nodes, messages: Vec::new(), seen: ObserverState::default() }
    }

    /// Adds the state as numbers: the number of messages, the nodes, the messages and the
    /// observer's state.
    pub(crate) fn pack(&self, out: &mut Vec<u32>) {
        let short = |count: usize| u32::try_from(count).expect("few");
        out.push(short(self.messages.len()));
        out.extend(&self.nodes);
        out.extend(&self.messages);
        let ObserverState { observer: Observer { leaders, committed }, used } = &self.seen;
        out.push(short(leaders.len()) << 8 | short(committed.len()));
        let pair = |one: u8, other: u8| u32::from(one) << 8 | u32::from(other);
        out.extend(leaders.iter().map(|(term, node)| pair(small(*term), node.slot())));
        out.extend(committed.values().map(|entry| pair(small(entry.term), small(entry.known_in))));
        out.extend(
            used.chunks(4)
                .map(|four| four.iter().rev().fold(0, |word, spent| word << 8 | u32::from(*spent))),
        );
    }

    pub(crate) fn unpack(nodes: usize, words: &mut impl Iterator<Item = u32>) -> Option<Self> {
        let messages = words.next()? as usize;
        let nodes = words.by_ref().take(nodes).collect();
        let messages = words.by_ref().take(messages).collect();
        let mut word = || words.next().expect("a whole state was packed");
        let [committed, leaders, ..] = word().to_le_bytes();
        let mut pair = || {
            let [other, one, ..] = word().to_le_bytes();
            (Term(u64::from(one)), other)
        };
        let leaders = (0..leaders).map(|_| {
            let (term, slot) = pair();
            (term, NodeId::new(slot).expect("a member"))
        });
        let leaders = leaders.collect();
        let committed = (1..=u64::from(committed)).map(|index| {
            let (term, known_in) = pair();
            (Index(index), CommittedEntry { term, known_in: Term(u64::from(known_in)) })
        });
        let committed = committed.collect();
        let spent: Vec<u8> = (0..BUDGET_WORDS).flat_map(|_| word().to_le_bytes()).collect();
        let observer = Observer { leaders, committed };
        let used = std::array::from_fn(|budget| spent[budget]);
        let seen = ObserverState { observer, used };
        Some(Self { nodes, messages, seen })
    }

    /// Returns a fingerprint. It is the same for all states that differ only in the numbers of the
    /// nodes.
    pub(crate) fn fingerprint(&self, lookup: &mut Lookup<'_>) -> u128 {
        let permutations = &lookup.tables.permutations;
        let mut sums: Vec<u128> =
            permutations.iter().map(|names| self.seen.fingerprint(names)).collect();
        let mut add = |prints: &[u128]| {
            for (sum, print) in sums.iter_mut().zip(prints) {
                *sum = sum.wrapping_add(*print);
            }
        };
        for node in &self.nodes {
            add(&lookup.node(*node).prints);
        }
        for message in &self.messages {
            add(&lookup.message(*message).prints);
        }
        sums.into_iter().min().expect("one permutation at least")
    }

    /// Returns the actions that are possible in this state.
    pub(crate) fn actions(&self, bounds: &Bounds, lookup: &mut Lookup<'_>) -> Vec<Action> {
        let mut actions = Vec::new();
        let left = |what: usize| self.seen.used[what] < bounds.budgets()[what];
        let is_modern = lookup.tables.setup.profile == Profile::Modern;
        let ids: Vec<NodeId> = lookup.tables.setup.node_ids().collect();
        for id in ids.iter().copied() {
            let node = lookup.node(self.nodes[at(id)]);
            match node.role {
                RoleKind::Leader => {
                    if left(HEARTBEATS) {
                        actions.push(Action::Timeout(id));
                    }
                    if left(STEP_DOWNS) && is_modern {
                        actions.push(Action::QuorumLost(id));
                    }
                    if left(PROPOSALS) && node.log.len() < usize::from(bounds.entries) {
                        actions.push(Action::Propose(id));
                    }
                    if left(TRANSFERS) {
                        let others = ids.iter().copied().filter(|to| *to != id);
                        actions.extend(others.map(|to| Action::Transfer(id, to)));
                    }
                    if left(CHANGES) && node.log.len() < usize::from(bounds.entries) {
                        let members = &node.node.raft.table().slots;
                        actions.extend(ids.iter().map(|other| match members.contains_key(other) {
                            true => Action::Remove(id, *other),
                            false => Action::Add(id, *other),
                        }));
                    }
                    if left(LINKS_LOST) {
                        let others = ids.iter().copied().filter(|peer| *peer != id);
                        actions.extend(others.map(|peer| Action::LinkLost(id, peer)));
                    }
                }
                RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                    if node.term < bounds.terms {
                        actions.push(Action::Timeout(id));
                    }
                }
                RoleKind::Quarantined => actions.push(Action::Timeout(id)),
            }
            if node.is_staged {
                actions.push(Action::Sync(id));
            }
            if left(TRIMS) && node.node.raft.applied() > node.node.raft.base().index {
                actions.push(Action::Trim(id));
            }
            if left(CRASHES) {
                actions.push(Action::Crash(id));
            }
            if left(WIPES) && !node.node.disk.quarantined {
                // All others would tell it the same.
                let other = ids.iter().copied().find(|from| *from != id);
                actions.extend(other.map(|from| Action::Wipe(id, from)));
            }
        }
        for message in self.messages.iter().copied() {
            actions.push(Action::Deliver { message, twice: false });
            if left(DUPLICATES) {
                actions.push(Action::Deliver { message, twice: true });
            }
        }
        actions
    }

    /// Resets the used part of the bounds. The steps that lead to the first state do not count.
    pub(crate) fn forget_spending(&mut self) {
        self.seen.used = [0; BUDGETS];
    }

    /// Returns the node that an action affects, and the code of the event for that node.
    pub(crate) fn aim(&self, action: Action, lookup: &mut Lookup<'_>) -> (NodeId, Code) {
        match action {
            Action::Timeout(id) => (id, Code::TIMEOUT),
            Action::QuorumLost(id) => (id, Code::QUORUM_LOST),
            Action::Propose(id) => (id, Code::PROPOSE),
            Action::Sync(id) => (id, Code::SYNC),
            Action::Crash(id) => (id, Code::CRASH),
            Action::Wipe(id, _) => (id, Code::WIPE),
            Action::Trim(id) => (id, Code::TRIM),
            Action::Deliver { message, .. } => {
                (lookup.message(message).envelope.to, Code::receive(message))
            }
            Action::Transfer(id, to) => (id, Code::transfer(to.slot())),
            Action::LinkLost(id, peer) => (id, Code::link_lost(peer.slot())),
            Action::Add(id, new) => (id, Code::add(new.slot())),
            Action::Remove(id, member) => (id, Code::remove(member.slot())),
        }
    }

    /// Returns the state after an action. The result is `None` if that state is out of bounds or
    /// cannot lead to new behaviour.
    pub(crate) fn after(
        &self,
        action: Action,
        bounds: &Bounds,
        lookup: &mut Lookup<'_>,
    ) -> Result<Option<Self>, Violation> {
        let (id, code) = self.aim(action, lookup);
        let transition = lookup.transition(self.nodes[at(id)], code);
        if let Some(violation) = &transition.violation {
            return Err(violation.clone());
        }
        let is_delivery = matches!(action, Action::Deliver { .. });
        let changes = transition.node != self.nodes[at(id)] || !transition.sent.is_empty();
        if is_delivery && !changes {
            // The message had no effect. Everything that can happen after its delivery can also
            // happen before it.
            return Ok(None);
        }
        let mut next = self.clone();
        next.nodes[at(id)] = transition.node;
        if let Action::Deliver { message, twice: false } = action {
            next.messages.retain(|other| *other != message);
        }
        for message in &transition.sent {
            if let Err(place) = next.messages.binary_search(message) {
                next.messages.insert(place, *message);
            }
        }
        let before = std::sync::Arc::clone(lookup.node(self.nodes[at(id)]));
        let node = std::sync::Arc::clone(lookup.node(transition.node));
        if node.term > bounds.terms || node.log.len() > usize::from(bounds.entries) {
            return Ok(None);
        }
        let spent = match action {
            Action::Timeout(_) => (before.role == RoleKind::Leader).then_some(HEARTBEATS),
            Action::QuorumLost(_) => Some(STEP_DOWNS),
            Action::Propose(_) => Some(PROPOSALS),
            Action::Sync(_) | Action::Deliver { twice: false, .. } => None,
            Action::Crash(_) => Some(CRASHES),
            Action::Wipe(..) => Some(WIPES),
            Action::Deliver { twice: true, .. } => Some(DUPLICATES),
            Action::Transfer(..) => Some(TRANSFERS),
            Action::LinkLost(..) => Some(LINKS_LOST),
            Action::Add(..) | Action::Remove(..) => Some(CHANGES),
            Action::Trim(_) => Some(TRIMS),
        };
        if let Some(what) = spent {
            next.seen.used[what] += 1;
        }
        next.observe(id, &before, &node, lookup)?;
        if bounds.forgets && next.seen.used[WIPES] >= bounds.wipes {
            next.forget_dead_messages(lookup);
        }
        if next.messages.len() > usize::from(bounds.messages) {
            return Ok(None);
        }
        Ok(Some(next))
    }

    // --- invariants ---

    /// Shows the changes of a step to the observer, and checks the invariants.
    fn observe(
        &mut self,
        id: NodeId,
        before: &NodeEntry,
        node: &NodeEntry,
        lookup: &mut Lookup<'_>,
    ) -> Result<(), Violation> {
        let log = |index| node.term_at(index);
        let (term, observer) = (Term(u64::from(node.term)), &mut self.seen.observer);
        if node.role == RoleKind::Leader
            && (before.role != RoleKind::Leader || before.term != node.term)
        {
            observer.observe_leader(id, term, &log)?;
        }
        let known = observer.committed.len();
        let commit = Index(u64::from(node.commit));
        observer.observe_commit(id, term, (Index::ZERO, commit), &log)?;
        for (index, entry) in observer.committed.iter().skip(known) {
            let term = small(entry.term);
            let ids = lookup.tables.setup.node_ids().zip(&self.nodes);
            let holders: NodeSet = ids
                .filter(|(_, number)| lookup.node(**number).had_synced(*index, term))
                .map(|(id, _)| id)
                .collect();
            if !node.node.raft.table().is_majority(holders) {
                let facts = format!("{id} commits {index}@{term}, and only {holders:?} synced it");
                return Err(Violation::new(Invariant::Durability, facts));
            }
        }
        for number in &self.nodes {
            let other = lookup.node(*number);
            let (other_id, other_log) = (other.node.raft.node(), |index| other.term_at(index));
            let base = node.node.raft.base().index.max(other.node.raft.base().index);
            check_log_matching((id, &log), (other_id, &other_log), base.max(Index(1)))?;
            if other.role == RoleKind::Leader {
                observer.check_leader(other_id, Term(u64::from(other.term)), &other_log)?;
            }
        }
        Ok(())
    }

    /// Removes messages that can have no effect any more, to reduce the number of states. The term
    /// on a disk never decreases, and the core drops replies of older terms. The suite `old-reply`
    /// checks that it does; there, no messages are removed.
    fn forget_dead_messages(&mut self, lookup: &mut Lookup<'_>) {
        let nodes = &self.nodes;
        self.messages.retain(|message| {
            let (to, term, kind) = {
                let Envelope { to, term, message, .. } = &lookup.message(*message).envelope;
                let kind = match message {
                    Message::VoteReply { denied: None } => Reply::Vote,
                    Message::VoteReply { denied: Some(_) } => Reply::Denial,
                    Message::AppendReply { .. } | Message::HeartbeatReply { .. } => Reply::Other,
                    Message::PreVote { .. }
                    | Message::PreVoteReply { .. }
                    | Message::Vote { .. }
                    | Message::Append { .. }
                    | Message::Head { .. }
                    | Message::Heartbeat { .. }
                    | Message::LearnerReply { .. }
                    | Message::Rejoin
                    | Message::TimeoutNow
                    | Message::ReadIndex { .. }
                    | Message::ReadIndexReply { .. }
                    | Message::Fetch { .. }
                    | Message::FetchReply { .. } => return true,
                };
                (*to, term.0, kind)
            };
            let receiver = lookup.node(nodes[at(to)]);
            let synced = u64::from(receiver.synced_term);
            let is_dead = match kind {
                Reply::Other => term < synced,
                Reply::Denial => term <= synced,
                // A node that is not a candidate any more cannot become one again in the same term.
                Reply::Vote => {
                    term < synced || (term == synced && receiver.role != RoleKind::Candidate)
                }
            };
            !is_dead
        });
    }
}

#[derive(Clone, Copy)]
enum Reply {
    Vote,
    Denial,
    Other,
}

impl ObserverState {
    fn fingerprint(&self, names: &Permutation) -> u128 {
        let Self { observer: Observer { leaders, committed }, used } = self;
        let mut bytes = Vec::with_capacity(32);
        let short = |count: usize| u8::try_from(count).expect("few");
        bytes.push(short(leaders.len()));
        bytes.extend(leaders.iter().flat_map(|(term, id)| [small(*term), names.slot(id.slot())]));
        bytes.push(short(committed.len()));
        bytes.extend(committed.values().flat_map(|c| [small(c.term), small(c.known_in)]));
        bytes.extend(used);
        // The fingerprint of a state is a sum. This byte separates the observer's part from those
        // of nodes and messages, which begin with a node's number.
        bytes.push(u8::MAX);
        fingerprint(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_packed_without_loss() {
        let id = |slot| NodeId::new(slot).expect("a slot");
        let mut all = vec![
            Action::Deliver { message: 0x0fed_cba9, twice: true },
            Action::Deliver { message: 7, twice: false },
            Action::Wipe(id(3), id(1)),
            Action::Transfer(id(1), id(5)),
            Action::LinkLost(id(1), id(5)),
            Action::Add(id(1), id(5)),
            Action::Remove(id(1), id(5)),
            Action::Trim(id(2)),
        ];
        let single =
            [Action::Timeout, Action::QuorumLost, Action::Propose, Action::Sync, Action::Crash];
        all.extend(single.map(|action| action(id(2))));
        for action in all {
            assert_eq!(Action::unpack(action.pack()), action);
        }
    }
}
