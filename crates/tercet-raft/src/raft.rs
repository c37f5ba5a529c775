//! The state of a core, and what all roles share: processing inputs, the term rule, writes to disk,
//! the commit index and timers. The roles are in `follower.rs`, `candidate.rs` and `leader/`.
//!
//! [`Raft::step`] takes one input, changes the state, and queues outputs for the driver. A message
//! that depends on a write is held back until the driver reports that write as durable. These words
//! recur:
//! - A *slot* is a member's number. A *disk* (`Incarnation`) is the data directory that fills it,
//!   and the *table* lists both.
//! - The *hard state* is the term and the vote.
//! - A *quarantined* node has lost its state, and has no vote until a leader readmits it.
//! - The *floor* is the end of the log from which an operator has recovered the cluster. Without a
//!   recovery, it is the origin.
//! - `is_modern` is false in the profile that runs Raft as in Figure 2 of the paper.

use std::collections::VecDeque;
use std::time::Duration;

use crate::event::{DropReason, Event};
use crate::io::{
    BarrierId, Config, Input, Output, Profile, ProposalRefusal, Recovered, RoleKind, Status,
    TransferError, Write,
};
use crate::leader::Leader;
use crate::members::{Members, Table};
use crate::message::{Envelope, Message};

use crate::repair::Repairs;
use crate::term_map::TermMap;
use crate::timeouts::Delays;
use crate::types::{
    EntryKind, EntryMeta, HardState, Incarnation, Index, LogPos, NodeId, NodeSet, Term, Time,
    WriteId,
};
use crate::violation::{Invariant, require};

/// The maximum number of terms by which one message raises this node's term. A message from further
/// ahead raises the term by this step and is dropped.
///
/// A distant term is either made up, or genuine and new to a node that was away for long. The node
/// cannot tell the two apart, so no fixed limit could refuse one and accept the other. With steps,
/// a node that missed a million elections catches up within 16 heartbeats, while a faulty peer
/// needs 2^44 messages to use up all terms. It is always safe to raise a term: an election without
/// a winner does the same.
const TERM_STEP_MAX: u64 = 1 << 16;

/// The Raft core of one node. The crate's documentation explains how to drive it.
///
/// Its positions in the log are ordered: `applied ≤ min(commit, durable)`, `commit ≤ last` and
/// `durable ≤ last`. `invariants.rs` checks this after every step.
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) config: Config,
    /// The time of the latest input. It never decreases.
    pub(crate) now: Time,
    pub(crate) hard_state: HardState,
    pub(crate) log: TermMap,
    /// The members. Entries up to the floor do not change them: they are of an earlier generation
    /// of the cluster.
    pub(crate) members: Members,
    /// The disk that got this node's vote. After a restart the node knows only the slot.
    pub(crate) voted_for: Option<Incarnation>,
    /// The entries whose bytes are corrupt.
    pub(crate) repairs: Repairs,
    /// A term, and the index up to which this log agrees with that of the term's leader. The
    /// leader's messages have shown this.
    pub(crate) agreed: (Term, Index),
    /// The last index that is known to be committed by a quorum.
    pub(crate) commit: Index,
    /// The last index that was reported by [`Output::Commit`].
    pub(crate) applied: Index,
    /// The last index that is durable on this node.
    pub(crate) durable: Index,
    pub(crate) role: Role,
    pub(crate) leader: Option<NodeId>,
    /// The time of the last message from the leader of this term.
    pub(crate) heard_at: Option<Time>,
    /// The time at which the election timeout ends.
    pub(crate) election_at: Time,
    /// What follows from a closed connection to the leader.
    pub(crate) hint: Hint,
    /// The number of election timeouts drawn so far.
    pub(crate) attempt: u64,
    /// The observed delays, which stretch the timeouts.
    pub(crate) delays: Delays,
    /// The last write that was requested.
    pub(crate) last_write: WriteId,
    /// The last write that was reported durable.
    pub(crate) durable_write: WriteId,
    /// The last write that contains a hard state. Messages are held back until it is durable.
    pub(crate) hard_state_write: WriteId,
    /// The writes in flight, the oldest first.
    pub(crate) writes: VecDeque<PendingWrite>,
    /// Messages that wait until a write is durable. Their writes are in ascending order.
    pub(crate) held: VecDeque<(WriteId, Envelope)>,
    pub(crate) forwarded: Forwarded,
    /// The target of a leadership transfer, after this node stopped leading and until it knows the
    /// new leader. The time is the deadline.
    pub(crate) handed_over: Option<(NodeId, Time)>,
    /// The outputs that the driver has not polled yet.
    pub(crate) outputs: VecDeque<Output>,
    /// The heartbeat interval that the lab set permanently.
    pub(crate) heartbeat_override: Option<Duration>,
}

/// A write that was requested, and is not durable yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) id: WriteId,
    /// The last index of the log that the write makes durable.
    pub(crate) last: Index,
    /// When it was requested.
    pub(crate) since: Time,
    /// When the followers had committed `last` without this leader's copy.
    pub(crate) committed_at: Option<Time>,
}

/// The role of a node, with the data that only this role needs.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Follower,
    PreCandidate {
        granted: NodeSet,
    },
    /// `granted` includes this node's own vote only when that vote is durable.
    Candidate {
        granted: NodeSet,
    },
    Leader(Box<Leader>),
    Quarantined(Quarantine),
}

/// The state that only a quarantined node has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Quarantine {
    /// The time of the next `Rejoin` message.
    pub(crate) ask_at: Time,
    /// The commit index that a leader reported, and the term of that leader. It covers only entries
    /// that this log shares with the leader's.
    pub(crate) told: (Term, Index),
    /// The last step, once it has begun: the write of the hard state that must be durable first,
    /// and the position of the Readmit entry.
    pub(crate) leaving: Option<(WriteId, LogPos)>,
}

/// The consequences of a closed connection to the leader. Most likely the leader's process died,
/// because the kernel then closes its connections at once. This is only a hint: the node starts a
/// pre-vote earlier, and voters that still hear from the leader refuse it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Hint {
    /// Whether the connection closed after the last message from the leader.
    pub(crate) leader_lost: bool,
    /// The time at which this node starts a pre-vote, unless it hears from the leader before.
    pub(crate) ask_at: Option<Time>,
    /// The time of the last pre-vote that this node started for this reason.
    pub(crate) asked_at: Option<Time>,
}

/// Read barriers that a follower forwards to its leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Forwarded {
    /// The number of the last request.
    pub(crate) next_id: u64,
    /// The request in flight: its number, the barriers that it serves and when it was sent.
    pub(crate) asked: Option<(u64, Vec<BarrierId>, Time)>,
    /// The time that a reply may take, if that is more than an election timeout.
    pub(crate) timeout: Duration,
    /// Barriers that arrived after that request was sent. The next request serves them.
    pub(crate) waiting: Vec<BarrierId>,
}

impl Raft {
    /// Creates the core of a node that starts with the state that was recovered from its disk.
    ///
    /// # Panics
    /// If `recovered` contradicts itself.
    pub fn new(config: Config, mut recovered: Recovered, now: Time) -> Self {
        let log = TermMap::new(recovered.base, recovered.runs, recovered.last);
        let commit = recovered.commit.max(recovered.base.index);
        let floor = config.floor.index;
        recovered.changes.retain(|index, _| *index > floor);
        recovered.unread_changes.retain(|index| *index > floor);
        let table = if recovered.base.index > floor {
            recovered.table
        } else {
            Table::of_voters(&config.genesis)
        };
        let role = if config.quarantined && !config.rules.trust_wiped {
            Role::Quarantined(Quarantine {
                ask_at: now,
                told: (Term(0), Index::ZERO),
                leaving: None,
            })
        } else {
            Role::Follower
        };
        let mut raft = Self {
            hard_state: recovered.hard_state,
            durable: log.last().index,
            log,
            members: Members::new(table, recovered.changes, recovered.unread_changes),
            voted_for: None,
            repairs: Repairs::new(recovered.faulty, now),
            agreed: (Term(0), Index::ZERO),
            commit,
            applied: commit,
            role,
            leader: None,
            heard_at: None,
            election_at: now,
            hint: Hint::default(),
            attempt: 0,
            delays: Delays::default(),
            last_write: WriteId(0),
            durable_write: WriteId(0),
            hard_state_write: WriteId(0),
            writes: VecDeque::new(),
            held: VecDeque::new(),
            forwarded: Forwarded { next_id: recovered.first_question, ..Forwarded::default() },
            handed_over: None,
            outputs: VecDeque::new(),
            heartbeat_override: None,
            config,
            now,
        };
        raft.reset_election_timer();
        crate::invariants::check_state(&raft);
        raft
    }

    /// Processes one input. All changes of the state happen here. The call cannot fail: a message
    /// that is invalid or outdated is dropped, and an event reports the reason. Call
    /// [`Self::poll_output`] afterwards until it returns `None`.
    ///
    /// `now` is the current time. If it is before the time of an earlier call, that time is used
    /// instead.
    ///
    /// # Panics
    /// If an invariant is broken. The node must stop then.
    pub fn step(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::Timeout => self.on_timeout(),
            Input::Receive(envelope) => self.on_receive(envelope),
            Input::Durable { write } => self.on_durable(write),
            Input::Propose { sizes } => {
                if let Role::Leader(_) = self.role {
                    self.lead_propose(&sizes);
                } else {
                    let reason = ProposalRefusal::NotLeader { leader: self.leader };
                    self.outputs.extend(sizes.iter().map(|_| Output::Refused { reason }));
                }
            }
            Input::Sent { to, last, bytes } => self.lead_sent(to, last, bytes),
            Input::ReadBarrier { id } => self.on_read_barrier(id),
            Input::TransferLeadership { to } => self.on_transfer(to),
            Input::StepDown => self.step_down(),
            Input::AppendNoop => {
                if matches!(&self.role, Role::Leader(leader) if leader.transfer.is_none()) {
                    self.append_own(EntryKind::Noop);
                }
            }
            Input::KnownCommitted { pos } => self.on_known_committed(pos),
            Input::Campaign => self.campaign(),
            Input::FreezeElectionTimer { frozen } => {
                self.config.election_timer_frozen = frozen;
                self.reset_election_timer();
            }
            Input::SetHeartbeatInterval { interval, until_stepdown } => {
                self.set_heartbeat_interval(interval, until_stepdown);
            }
            Input::SetRules { rules } => self.config.rules = rules,
            Input::LinkLost { peer } => self.on_link_lost(peer),
            Input::Faulty { index } => self.on_faulty(index),
            Input::Repaired { index, kind } => self.on_repaired(index, kind),
            Input::Admitted => self.on_admitted(),
            Input::Trimmed { to, table } => self.on_trimmed(to, table),
            Input::ChangeMember { node, state, fresh, confirm } => {
                self.on_change_member(EntryKind::Member { node, state, fresh }, confirm);
            }
            Input::OfferHead { to } => self.offer_head(to),
        }
        crate::invariants::check_state(self);
    }

    /// Returns the next action for the driver, or `None` if there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns the time at which the driver must step [`Input::Timeout`], or `None` if no timer is
    /// running. The time can change with each step.
    pub fn poll_timeout(&self) -> Option<Time> {
        let own = match &self.role {
            Role::Leader(leader) => Some(leader.poll_timeout()),
            Role::Quarantined(quarantine) => Some(quarantine.ask_at),
            Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                self.running_election_timer()
            }
        };
        let asked = self.forwarded_until();
        let handed = self.handed_over.map(|(_, until)| until);
        own.into_iter().chain(asked).chain(handed).chain(self.repairs.poll_timeout()).min()
    }

    // --- the visible state ---

    /// Returns this node's slot.
    pub const fn node(&self) -> NodeId {
        self.config.node
    }

    /// Returns this node's role.
    pub const fn role(&self) -> RoleKind {
        match self.role {
            Role::Follower => RoleKind::Follower,
            Role::PreCandidate { .. } => RoleKind::PreCandidate,
            Role::Candidate { .. } => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
            Role::Quarantined(_) => RoleKind::Quarantined,
        }
    }

    /// Returns whether this node leads, or heard from a leader within the longest election timeout.
    /// Messages to an earlier incarnation of this node do not count.
    pub fn is_in_touch(&self) -> bool {
        self.role() == RoleKind::Leader || self.is_active(self.heard_at)
    }

    /// Returns the leader of the current term, if known.
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the leader to report to people and clients. A voter forgets a silent leader when it
    /// campaigns. A node without a vote never does that, so here it must have heard the leader
    /// lately.
    pub fn live_leader(&self) -> Option<NodeId> {
        let campaigns = || self.role() != RoleKind::Quarantined && self.may_lead();
        let is_scripted = self.config.election_timer_frozen;
        self.leader.filter(|_| is_scripted || self.is_in_touch() || campaigns())
    }

    /// Returns the current term.
    pub const fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Returns the term and the vote. They may not be durable yet.
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the last position of the log.
    pub fn last(&self) -> LogPos {
        self.log.last()
    }

    /// Returns the number of entries in this log that come after `pos` in the order of §5.4.1.
    pub fn count_after(&self, pos: LogPos) -> u64 {
        self.log.count_after(pos)
    }

    /// Returns the last index that this node knows to be committed by a quorum.
    pub const fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the last index that is durable on this node.
    pub const fn durable(&self) -> Index {
        self.durable
    }

    /// Returns the last index that [`Output::Commit`] reported.
    pub const fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the position of the last entry that was trimmed, or [`LogPos::ORIGIN`]. The log
    /// begins after it.
    pub fn base(&self) -> LogPos {
        self.log.base()
    }

    /// Returns the term of an entry or of the base, or `None` if the index is outside of the log.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Returns the members, according to this node's log.
    pub const fn table(&self) -> &Table {
        self.members.now()
    }

    /// Returns whether this node can read all entries of its log that change the members.
    pub fn knows_members(&self) -> bool {
        self.members.is_known()
    }

    /// Returns the members after the entry at `index`, which may be the last one that was trimmed.
    pub fn table_at(&self, index: Index) -> Table {
        self.members.at(index)
    }

    /// Returns the changes of the members by the entries after `from` and up to `to`.
    pub fn changes(&self, from: Index, to: Index) -> impl Iterator<Item = EntryKind> {
        self.members
            .changes()
            .range(from.next()..)
            .take_while(move |(at, _)| **at <= to)
            .map(|(_, kind)| *kind)
    }

    /// Returns the index of the last entry that changed the members, or 0.
    pub fn last_change(&self) -> Index {
        self.members.last_change()
    }

    /// Returns the size of all entries in flight to peers, in bytes.
    pub fn inflight_bytes(&self) -> u64 {
        match &self.role {
            Role::Leader(leader) => leader.peers.values().map(|peer| peer.inflight_bytes).sum(),
            Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => 0,
        }
    }

    /// Returns the number of members of the cluster.
    pub fn member_count(&self) -> usize {
        self.table().slots.len()
    }

    /// Returns the members that are known to have the log durably up to `index`. A node that does
    /// not lead only knows about itself. Quarantined peers are not included.
    pub fn durable_on(&self, index: Index) -> NodeSet {
        let mut nodes = NodeSet::EMPTY;
        if self.durable >= index {
            nodes.insert(self.config.node);
        }
        if let Role::Leader(leader) = &self.role {
            let has = |(_, peer): &(&NodeId, &crate::progress::Progress)| peer.matched >= index;
            for (node, _) in leader.peers.iter().filter(has) {
                nodes.insert(*node);
            }
        }
        nodes
    }

    /// Returns a snapshot of the state, for people and tools.
    pub fn status(&self) -> Status {
        let leading = match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => None,
        };
        Status {
            node: self.config.node,
            role: self.role(),
            hard_state: self.hard_state,
            leader: self.leader,
            last: self.log.last(),
            durable: self.durable,
            commit: self.commit,
            applied: self.applied,
            committed_own_term: self.committed_own_term(),
            peers: leading.map_or(Vec::new(), |leader| {
                let status = |(node, progress): (&NodeId, &crate::progress::Progress)| {
                    progress.status(*node, self.is_active(progress.active_at))
                };
                leader.peers.iter().map(status).collect()
            }),
            table: self.table().clone(),
            transferring_to: leading.and_then(|leader| leader.transfer.map(|transfer| transfer.to)),
            heartbeat_override: self.heartbeat_override(),
            faulty: self.faulty_status(),
            election_at: match self.role {
                Role::Leader(_) | Role::Quarantined(_) => None,
                Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                    self.running_election_timer()
                }
            },
        }
    }

    /// Returns whether `at` is within the longest election timeout before now.
    pub(crate) fn is_active(&self, at: Option<Time>) -> bool {
        at.is_some_and(|at| self.now.since(at) <= self.timeout())
    }

    /// Returns whether the last committed entry is of the current term. A leader knows the commit
    /// index of the whole cluster only then (§8).
    pub fn committed_own_term(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.hard_state.term)
    }

    pub(crate) fn is_modern(&self) -> bool {
        self.config.profile == Profile::Modern
    }

    /// Returns the slots of all other members.
    pub(crate) fn peers(&self) -> NodeSet {
        self.table().slots.keys().copied().filter(|node| *node != self.config.node).collect()
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    // --- members ---

    /// Returns whether a reply of this disk counts for its slot. With the lab's `trust_wiped`, the
    /// disk of a wiped node takes the place of the earlier one.
    pub(crate) fn is_counted(&self, node: NodeId, disk: Incarnation) -> bool {
        self.table().is_filled_by(node, disk)
            || self.config.rules.trust_wiped && self.table().slots.contains_key(&node)
    }

    /// Returns whether this disk filled a slot, and an entry of this log took it out.
    pub(crate) fn was_admitted_before(&self, disk: Incarnation) -> bool {
        self.table().out.contains(&disk)
    }

    /// Returns whether this disk is out for good. The entry that took it out must be committed, and
    /// this node must lead or hear a leader. The node with that disk then gives up its log.
    pub fn is_surely_out(&self, disk: Incarnation) -> bool {
        self.table().out.contains(&disk)
            && self.is_in_touch()
            && self.committed_own_term()
            && self.members.is_known()
            && self.members.at(self.commit).out.contains(&disk)
    }

    // --- receiving ---

    /// Drops messages that must not be processed, applies the term rule (Figure 2, "Rules for
    /// Servers") and passes the message on to the role.
    fn on_receive(&mut self, envelope: Envelope) {
        let from = envelope.from;
        if let Some(why) = self.unheard(&envelope) {
            self.event(Event::Dropped { from, why });
            let is_quarantined = matches!(self.role, Role::Quarantined(_));
            if is_quarantined && why == DropReason::NotForMe && !self.peers().contains(from) {
                // A leader that this node has never heard of takes it for its earlier disk.
                self.send(from, Message::Rejoin);
            }
            return;
        }
        let term = envelope.term;
        if term > self.hard_state.term && self.adopts_term(&envelope) {
            let within_reach = Term(self.hard_state.term.0 + TERM_STEP_MAX).min(term);
            self.become_follower(within_reach, None);
            if within_reach < term {
                self.event(Event::Dropped { from, why: DropReason::TermTooFar });
                return;
            }
        }
        if term < self.hard_state.term {
            self.answer_old_term(&envelope);
            return;
        }
        match envelope.message {
            Message::PreVote { last } => {
                self.on_pre_vote((from, envelope.from_incarnation), term, last);
            }
            Message::PreVoteReply { denied } => self.on_pre_vote_reply(from, term, denied),
            Message::Vote { last, transfer } => {
                self.on_vote((from, envelope.from_incarnation), term, last, transfer);
            }
            Message::VoteReply { denied } => self.on_vote_reply(from, denied),
            Message::Append { prev, entries, commit, round } => {
                self.on_append(from, prev, entries, commit, round);
            }
            Message::Head { to, table } => self.on_head(from, to, table),
            Message::Heartbeat { commit, round } => self.on_heartbeat(from, commit, round),
            Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::LearnerReply { .. }
            | Message::Rejoin => {
                self.lead_receive(from, envelope.from_incarnation, &envelope.message);
            }
            Message::Fetch { pos } => self.on_fetch(from, pos),
            Message::FetchReply { pos, outcome } => {
                self.on_fetch_reply((from, envelope.from_incarnation), term, pos, outcome);
            }
            Message::TimeoutNow => self.on_timeout_now(),
            Message::ReadIndex { id } => self.on_read_index(from, id),
            Message::ReadIndexReply { id, index } => self.on_read_index_reply(id, index),
        }
    }

    /// Returns the reason to drop a message before its term is considered, if there is one.
    fn unheard(&self, envelope: &Envelope) -> Option<DropReason> {
        if envelope.from == self.config.node {
            return Some(DropReason::NotAMember);
        }
        if !envelope.is_plausible() {
            return Some(DropReason::Malformed);
        }
        // With the lab's `trust_wiped`, a wiped node takes the place of its earlier incarnation.
        let other_disk = envelope.to_incarnation.is_some_and(|to| to != self.config.incarnation)
            && !self.config.rules.trust_wiped;
        if envelope.to != self.config.node || other_disk {
            return Some(DropReason::NotForMe);
        }
        // A node that is behind does not know the leader and the voters. So a request is heard from
        // everyone. A reply only counts from a disk in the table, and no other one can raise this
        // node's term by it. (`lead_receive` looks at the replies of quarantined nodes.)
        let only_counts = matches!(
            envelope.message,
            Message::PreVoteReply { .. }
                | Message::VoteReply { .. }
                | Message::AppendReply { .. }
                | Message::HeartbeatReply { .. }
                | Message::ReadIndex { .. }
        );
        if only_counts && !self.is_counted(envelope.from, envelope.from_incarnation) {
            let is_slot = self.table().slots.contains_key(&envelope.from);
            return Some(if is_slot { DropReason::OldSender } else { DropReason::NotAMember });
        }
        // A request to be readmitted may arrive long after its disk was readmitted and replaced.
        let is_of_quarantined =
            matches!(envelope.message, Message::Rejoin | Message::LearnerReply { .. });
        if is_of_quarantined && self.was_admitted_before(envelope.from_incarnation) {
            return Some(DropReason::OldSender);
        }
        // A quarantined node stores and repairs entries, and forwards reads. It needs no other
        // messages.
        let speaks = matches!(
            envelope.message,
            Message::Append { .. }
                | Message::Head { .. }
                | Message::Heartbeat { .. }
                | Message::ReadIndexReply { .. }
                | Message::Fetch { .. }
                | Message::FetchReply { .. }
        );
        (matches!(self.role, Role::Quarantined(_)) && !speaks).then_some(DropReason::Quarantined)
    }

    /// Returns whether this node adopts the higher term of this message.
    fn adopts_term(&self, envelope: &Envelope) -> bool {
        match &envelope.message {
            // A pre-vote changes no terms, and neither does granting one.
            Message::PreVote { .. } | Message::PreVoteReply { denied: None } => false,
            // Leader stickiness: a node that hears from a leader does not help to replace it.
            Message::Vote { transfer, .. } => *transfer || self.alive_leader().is_none(),
            // A quarantined node has no vote, and so no influence on terms.
            Message::LearnerReply { .. } | Message::Rejoin => false,
            // A copy of an entry is valid in every term.
            Message::Fetch { .. } | Message::FetchReply { .. } => false,
            Message::PreVoteReply { denied: Some(_) }
            | Message::VoteReply { .. }
            | Message::Append { .. }
            | Message::Head { .. }
            | Message::AppendReply { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::TimeoutNow
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. } => true,
        }
    }

    /// Returns the leader if this node leads or has heard from it recently. A leader whose
    /// connection closed does not count until its next message. `None` if leader stickiness is
    /// switched off.
    pub(crate) fn alive_leader(&self) -> Option<NodeId> {
        if !self.is_modern() || self.config.rules.no_check_quorum {
            return None;
        }
        if let Role::Leader(_) = self.role {
            return Some(self.config.node);
        }
        let heard = self.heard_at.filter(|_| !self.hint.leader_lost)?;
        if self.now.since(heard) < self.election_timeouts().0 { self.leader } else { None }
    }

    // --- sending ---

    /// Sends a message as soon as the hard state and the write `after` are durable.
    pub(crate) fn send_after(&mut self, after: WriteId, to: NodeId, term: Term, message: Message) {
        let envelope = self.envelope(to, term, message);
        let after = after.max(self.hard_state_write);
        if after <= self.durable_write || self.config.rules.speak_before_durable {
            self.outputs.push_back(Output::Send(envelope));
        } else {
            let after = self.held.back().map_or(after, |(last, _)| after.max(*last));
            self.held.push_back((after, envelope));
        }
    }

    /// Sends a message as soon as the hard state is durable.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.send_after(WriteId(0), to, self.hard_state.term, message);
    }

    /// Addresses a message to a peer.
    pub(crate) fn envelope(&self, to: NodeId, term: Term, message: Message) -> Envelope {
        let to_incarnation = match &self.role {
            Role::Leader(leader) => leader.peers.get(&to).and_then(|peer| peer.incarnation),
            // The log of a node that does not lead may lack the latest Readmit entries. It does not
            // name the receiver's incarnation.
            Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => None,
        };
        Envelope {
            from: self.config.node,
            from_incarnation: self.config.incarnation,
            to,
            to_incarnation,
            term,
            message,
        }
    }

    // --- the disk ---

    /// Requests a write and returns its number.
    pub(crate) fn write(
        &mut self,
        hard_state: Option<HardState>,
        truncate_from: Option<Index>,
        first: Index,
        entries: Vec<EntryMeta>,
    ) -> WriteId {
        self.last_write.0 += 1;
        let id = self.last_write;
        if hard_state.is_some() {
            self.hard_state_write = id;
        }
        let (last, since) = (self.log.last().index, self.now);
        self.writes.push_back(PendingWrite { id, last, since, committed_at: None });
        self.outputs.push_back(Output::Write(Write {
            id,
            hard_state,
            truncate_from,
            new_base: None,
            first,
            entries,
        }));
        id
    }

    /// Replaces the whole log by an empty one that begins after `to`, a committed entry. `table`
    /// has the members there.
    pub(crate) fn begin_after(&mut self, to: LogPos, table: Table) {
        self.log = TermMap::new(to, Vec::new(), to.index);
        self.members.truncate(Index::ZERO);
        self.trim_members(to.index, table);
        self.repairs = Repairs::default();
        // Of the earlier log, only what was applied still counts. The new one covers it.
        let kept = self.applied;
        self.durable = kept;
        for write in &mut self.writes {
            write.last = write.last.min(kept);
        }
        self.held.retain(|(_, envelope)| envelope.message.accepted() <= Some(kept));
        self.write(None, None, to.index.next(), Vec::new());
        if let Some(Output::Write(write)) = self.outputs.back_mut() {
            write.new_base = Some(to);
        }
    }

    /// Forgets the entries up to `to`, because the driver has trimmed the log.
    fn on_trimmed(&mut self, to: Index, table: Table) {
        assert!(to <= self.applied, "what is trimmed is applied: {to}");
        if to <= self.log.base().index {
            return;
        }
        self.log.trim(to);
        self.repairs.trim(to);
        self.trim_members(to, table);
        self.lead_members();
        self.maybe_leave();
    }

    /// Forgets the changes of the members up to `to`, where the table was this one. If that is
    /// below the floor, the table is of an earlier generation.
    fn trim_members(&mut self, to: Index, table: Table) {
        if to > self.config.floor.index {
            self.members.trim(to, table);
        }
    }

    /// Changes the term and the vote. Later messages are held back until the change is durable.
    pub(crate) fn set_hard_state(&mut self, term: Term, vote: Option<NodeId>) -> WriteId {
        let before = self.hard_state;
        let me = self.config.node;
        require(term >= before.term, Invariant::Monotonicity, || {
            format!("{me} goes from term {} to term {term}", before.term)
        });
        let next = HardState { term, vote };
        if next == before {
            return self.hard_state_write;
        }
        let may_vote = term > before.term || before.vote.is_none() || before.vote == vote;
        require(may_vote, Invariant::OneVotePerTerm, || {
            format!("{me} votes for {:?} and for {vote:?} in term {term}", before.vote)
        });
        if term > before.term {
            self.event(Event::TermChanged { from: before.term, to: term });
        }
        self.hard_state = next;
        self.voted_for = None;
        self.write(Some(next), None, self.log.last().index.next(), Vec::new())
    }

    /// Appends entries, after truncating the log from `truncate_from` on.
    pub(crate) fn append(
        &mut self,
        truncate_from: Option<Index>,
        entries: Vec<EntryMeta>,
    ) -> WriteId {
        if let Some(from) = truncate_from {
            let to = self.log.last().index;
            self.log.truncate(from);
            self.members.truncate(from);
            self.repairs.truncate(from);
            // Writes in flight do not make the new entries at these indexes durable.
            self.durable = self.durable.min(from.prev());
            for write in &mut self.writes {
                write.last = write.last.min(from.prev());
            }
            // Acknowledgements of removed entries must not be sent.
            self.held.retain(|(_, envelope)| envelope.message.accepted() < Some(from));
            self.event(Event::Truncated { from, to });
        }
        let first = self.log.last().index.next();
        let mut changes_members = false;
        for meta in &entries {
            self.log.push(meta.term);
            changes_members |= self.note_change(self.log.last().index, meta.kind);
        }
        if changes_members {
            self.lead_members();
        }
        if let Some(last) = entries.last() {
            let is_noop = entries.len() == 1 && last.kind == EntryKind::Noop;
            let leads = self.role() == RoleKind::Leader;
            let last = self.log.last();
            self.event(Event::Appended {
                first,
                last: last.index,
                term: last.term,
                leads,
                is_noop,
            });
        }
        self.write(None, truncate_from, first, entries)
    }

    /// Records that the log contains an entry of this kind. Returns whether it changes the members.
    pub(crate) fn note_change(&mut self, index: Index, kind: EntryKind) -> bool {
        if index <= self.config.floor.index || !self.members.note(index, kind) {
            return false;
        }
        // Another disk may fill a slot now, and the answers were those of the earlier one.
        self.repairs.forget_answers();
        true
    }

    /// Returns the write that makes everything up to `index` durable, or `WriteId(0)` if it is
    /// durable already.
    pub(crate) fn write_of(&self, index: Index) -> WriteId {
        if index <= self.durable {
            return WriteId(0);
        }
        let covering = self.writes.iter().find(|write| write.last >= index);
        covering.map_or(self.last_write, |write| write.id)
    }

    /// Records that a write is durable, and releases everything that waited for it.
    fn on_durable(&mut self, write: WriteId) {
        assert!(write <= self.last_write, "{write:?} was asked for");
        let was_voting = !self.is_hard_state_durable();
        self.durable_write = self.durable_write.max(write);
        let before = self.durable;
        if let Some(oldest) = self.writes.front().copied().filter(|oldest| oldest.id <= write) {
            self.delays.write = self.now.since(oldest.since);
            self.compare_write(&oldest);
        }
        while let Some(done) = self.writes.pop_front_if(|done| done.id <= write) {
            self.durable = self.durable.max(done.last);
        }
        if was_voting && self.is_hard_state_durable() {
            self.note_vote_durable();
        }
        if self.durable > before {
            self.event(Event::Durable { last: self.durable });
        }
        while let Some((after, _)) = self.held.front()
            && *after <= self.durable_write
        {
            let (_, envelope) = self.held.pop_front().expect("looked at above");
            self.outputs.push_back(Output::Send(envelope));
        }
        match self.role {
            Role::Candidate { .. } => self.count_own_vote(),
            Role::Leader(_) => self.lead_durable(),
            Role::Quarantined(_) => self.maybe_leave(),
            Role::Follower | Role::PreCandidate { .. } => {}
        }
        self.hand_out_commit();
    }

    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.hard_state_write <= self.durable_write
    }

    /// Returns whether this write was reported durable.
    pub(crate) fn is_durable(&self, write: WriteId) -> bool {
        write <= self.durable_write
    }

    /// Returns whether the oldest write in flight takes much longer than the one before it.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.writes
            .front()
            .is_some_and(|write| self.now.since(write.since) >= self.write_timeouts().1)
    }

    // --- commit ---

    /// Raises the commit index to `to`, unless it is already that high.
    pub(crate) fn advance_commit(&mut self, to: Index) {
        assert!(to <= self.log.last().index, "what is committed is in the log");
        if to > self.commit {
            let leads = self.role() == RoleKind::Leader;
            self.event(Event::Committed { from: self.commit, to, leads });
            self.commit = to;
        }
        self.hand_out_commit();
    }

    /// Reports entries that are both committed by a quorum and durable on this node.
    pub(crate) fn hand_out_commit(&mut self) {
        let last = self.commit.min(self.durable);
        if last > self.applied {
            self.applied = last;
            self.outputs.push_back(Output::Commit { last });
        }
    }

    // --- roles ---

    /// Becomes a follower of `leader` in `term`. Without a leader, the node waits for one. A
    /// quarantined node stays quarantined.
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        let was = self.role();
        let by_term = term > self.hard_state.term;
        if by_term {
            self.set_hard_state(term, None);
            self.heard_at = None;
        }
        if let Role::Quarantined(quarantine) = &mut self.role {
            // The last step of the quarantine is a vote for the known leader. A new leader cancels
            // it.
            quarantine.leaving = quarantine.leaving.filter(|_| self.leader == leader);
        } else {
            if let Role::Leader(_) = self.role {
                self.stop_leading();
            }
            self.role = Role::Follower;
        }
        if self.leader != leader {
            self.leader = leader;
            self.fail_forwarded();
            if let Some(leader) = leader {
                self.event(Event::LeaderKnown { leader, term });
            }
        }
        if was != self.role() {
            self.event(Event::Role { was, role: self.role(), term, by_term });
            self.reset_election_timer();
        }
        self.note_handed_over();
    }

    pub(crate) fn set_role(&mut self, role: Role) {
        let was = self.role();
        self.role = role;
        let term = self.hard_state.term;
        self.event(Event::Role { was, role: self.role(), term, by_term: false });
    }

    /// Returns the time at which the election timer fires, or `None` if it is paused. It fires
    /// early if the connection to the leader closed.
    pub(crate) const fn running_election_timer(&self) -> Option<Time> {
        match (self.config.election_timer_frozen, self.hint.ask_at) {
            (true, _) => None,
            (false, Some(ask_at)) if ask_at.0 < self.election_at.0 => Some(ask_at),
            (false, _) => Some(self.election_at),
        }
    }

    fn on_timeout(&mut self) {
        self.expire_forwarded();
        if let Some((to, _)) = self.handed_over.filter(|(_, until)| *until <= self.now) {
            self.handed_over = None;
            self.event(Event::TransferGivenUp { to });
            self.outputs.push_back(Output::TransferEnded { result: Err(TransferError::TimedOut) });
        }
        self.repair_timeout();
        match &self.role {
            Role::Leader(_) => self.lead_timeout(),
            Role::Quarantined(quarantine) => {
                if quarantine.ask_at <= self.now {
                    self.ask_to_rejoin();
                }
            }
            Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                if self.running_election_timer().is_none_or(|at| at > self.now) {
                    return;
                }
                if self.is_modern() && !self.is_hard_state_durable() {
                    // The election has not even begun: this node's vote is not durable yet.
                    self.reset_election_timer();
                } else {
                    if self.election_at <= self.now {
                        self.note_election_timeout();
                        let asks_first = self.asks_first();
                        self.event(Event::ElectionTimeout {
                            term: self.hard_state.term,
                            asks_first,
                        });
                    } else {
                        // The timer has fired early, because the connection to the leader closed.
                        self.hint.asked_at = Some(self.now);
                    }
                    self.campaign();
                }
            }
        }
    }

    fn on_link_lost(&mut self, peer: NodeId) {
        if self.leader == Some(peer) {
            self.fail_forwarded();
            self.lose_leader(peer);
        }
        self.lead_link_lost(peer);
    }

    /// Prepares an early pre-vote, because the connection to the leader closed. A connection that
    /// opens and closes repeatedly must not cause a stream of pre-votes. So there is at most one
    /// for each time that the leader was heard, and one per minimum election timeout.
    fn lose_leader(&mut self, leader: NodeId) {
        let is_first = !std::mem::replace(&mut self.hint.leader_lost, true);
        if !is_first || !self.is_modern() || self.role() != RoleKind::Follower {
            return;
        }
        self.event(Event::LeaderLost { leader, term: self.hard_state.term });
        let min = self.config.election_timeout_min;
        let is_too_soon = self.hint.asked_at.is_some_and(|at| self.now.since(at) < min);
        let may_ask = self.asks_first() && self.may_lead();
        if self.config.election_timer_frozen || is_too_soon || !may_ask {
            return;
        }
        // Followers ask one after the other, in the order of their slots, so that they do not split
        // the votes. All of them wait for a moment first, in which the others notice the closed
        // connection, too.
        let before =
            self.peers().iter().filter(|peer| *peer < self.config.node && *peer != leader).count();
        let turns = u32::try_from(before).expect("few nodes");
        // The moment is a 64th of the shortest election timeout, and each turn is a 16th.
        self.hint.ask_at = Some(self.now.after(min / 64 + min / 16 * turns));
    }

    /// Fails all read barriers that wait for a reply from the leader.
    pub(crate) fn fail_forwarded(&mut self) {
        let asked = self.forwarded.asked.take().map_or(Vec::new(), |(_, ids, _)| ids);
        let waiting = std::mem::take(&mut self.forwarded.waiting);
        for id in asked.into_iter().chain(waiting) {
            self.outputs.push_back(Output::BarrierFailed { id });
        }
    }

    /// Ends a leadership transfer that this node began, as soon as another leader is known.
    pub(crate) fn note_handed_over(&mut self) {
        if self.handed_over.is_some()
            && let Some(leader) = self.leader.filter(|leader| *leader != self.config.node)
        {
            self.handed_over = None;
            self.outputs.push_back(Output::TransferEnded { result: Ok(leader) });
        }
    }
}
