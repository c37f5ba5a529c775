//! The core as the model check sees it (crates/tercet-model): without time, and with nodes that can
//! be renamed.
//!
//! [`Raft::forget_time`] removes time from a state. All timers are due afterwards, and no node has
//! recent contact with a leader. The model check then chooses freely where the core would look at
//! the clock:
//!
//! | in the core | in the model check |
//! | --- | --- |
//! | an election timer fires | [`Input::Timeout`](crate::Input::Timeout) at [`Time(0)`](Time), at any moment |
//! | a follower loses the connection to its leader, and starts an early pre-vote | the same |
//! | heartbeats are due | the same, on a leader |
//! | a quarantined node repeats its request | the same, on a quarantined node |
//! | a leader has no contact with a majority, or its disk is stuck | the same at [`Raft::LATER`], at any moment |
//! | a leader whose disk stalls transfers leadership | a transfer, at any moment |
//! | a leadership transfer times out | the same at [`Raft::LATER`] |
//! | a follower hears from its leader, and refuses a vote | the request for the vote is not delivered |
//! | one of two simultaneous pre-candidates goes first | a reply between them is not delivered, and a request is delivered later |
//! | a leader may append another Readmit entry for a slot | always |
//! | a leader hears enough voters to change the members | after [`Raft::hear_everyone`] |
//!
//! Each choice on the right allows at least the behaviour on the left. There is one exception: a
//! voter that refuses a vote because its leader is alive tells the candidate its term. All other
//! messages of that term do the same, so nothing is missed.
//!
//! Rounds and read barriers are left out. They decide when a read is answered, but no log, vote or
//! commit depends on them. Corrupt entries are left out, too.
//!
//! [`Raft::encode`] then turns the state into bytes, by which the search knows the states that it
//! has seen. It takes the nodes' numbers from [`Names`], so that states which differ only in those
//! can get the same bytes.

use crate::io::ProgressKind;
use crate::leader::{Leader, Transfer};
use crate::members::Table;
use crate::message::{AppendOutcome, ConflictHint, DenyReason, Envelope, Message};
use crate::progress::Progress;
use crate::raft::{Forwarded, Hint, Quarantine, Raft, Role};
use crate::repair::Repairs;
use crate::term_map::TermMap;
use crate::timeouts::{Delays, RoundTrip};
use crate::types::{
    EntryKind, EntryMeta, HardState, Incarnation, Index, LogPos, NodeId, NodeSet, Time, WriteId,
};

/// A renaming of nodes and incarnations. Different nodes must get different numbers, counted from
/// 1.
pub trait Names {
    /// Returns the new number of a node.
    fn node(&self, node: NodeId) -> u8;
    /// Returns the new number of an incarnation.
    fn incarnation(&self, incarnation: Incarnation) -> u64;
}

/// The encoding of a state. Two states have the same encoding if they differ only in what the model
/// check ignores, such as time.
#[derive(Clone, Debug, Default)]
pub struct Encoding(Vec<u8>);

impl Encoding {
    /// Returns the bytes that were added so far.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Removes all bytes, so that the buffer can be used again.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds a number, with seven bits per byte.
    pub fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push((number & 0x7f) as u8 | 0x80);
            number >>= 7;
        }
        self.0.push((number & 0x7f) as u8);
    }

    /// Adds a node, or 0 for `None`.
    pub fn node(&mut self, names: &dyn Names, node: Option<NodeId>) {
        self.number(node.map_or(0, |node| u64::from(names.node(node))));
    }

    /// Adds a set of nodes, as one bit per new number.
    pub fn nodes(&mut self, names: &dyn Names, nodes: NodeSet) {
        let set = nodes.iter().fold(0, |set, node| set | 1_u64 << names.node(node));
        self.number(set);
    }

    /// Adds two numbers, for example those of a log position.
    pub fn pair(&mut self, one: u64, other: u64) {
        self.number(one);
        self.number(other);
    }

    /// Adds the term and the vote.
    pub fn hard_state(&mut self, names: &dyn Names, state: HardState) {
        self.number(state.term.0);
        self.node(names, state.vote);
    }

    /// Adds an entry.
    pub fn entry(&mut self, names: &dyn Names, entry: &EntryMeta) {
        self.number(entry.term.0);
        self.kind(names, entry.kind);
    }

    fn kind(&mut self, names: &dyn Names, kind: EntryKind) {
        match kind {
            EntryKind::Noop => self.number(0),
            EntryKind::Payload => self.number(1),
            EntryKind::Readmit { node, incarnation } => {
                self.number(2);
                self.node(names, Some(node));
                self.number(names.incarnation(incarnation));
            }
            EntryKind::Member { node, state, fresh } => {
                self.number(3 + 2 * state as u64 + u64::from(fresh));
                self.node(names, Some(node));
            }
        }
    }

    /// Adds the last trimmed entry of a log and the members there, if the log was trimmed.
    pub fn head(&mut self, names: &dyn Names, to: LogPos, table: &Table) {
        self.pair(to.term.0, to.index.0);
        if to.index == Index::ZERO {
            return;
        }
        self.by_node(names, table.slots.iter().map(|(node, slot)| (*node, slot)), |out, slot| {
            out.pair(slot.state as u64, slot.disk.map_or(0, |disk| 1 + names.incarnation(disk)));
        });
        let mut out: Vec<u64> = table.out.iter().map(|disk| names.incarnation(*disk)).collect();
        out.sort_unstable();
        self.number(out.len() as u64);
        for disk in out {
            self.number(disk);
        }
    }

    /// Adds one value per node, in the order of the nodes' new numbers.
    pub fn by_node<'a, T: 'a>(
        &mut self,
        names: &dyn Names,
        things: impl Iterator<Item = (NodeId, &'a T)>,
        mut add: impl FnMut(&mut Self, &T),
    ) {
        let mut things: Vec<(u8, &T)> =
            things.map(|(node, thing)| (names.node(node), thing)).collect();
        things.sort_unstable_by_key(|(name, _)| *name);
        self.number(things.len() as u64);
        for (name, thing) in things {
            self.number(u64::from(name));
            add(self, thing);
        }
    }
}

impl Raft {
    /// The time at which a leader finds that it has no contact with a majority, after
    /// [`Self::forget_time`].
    pub const LATER: Time = Time(1);

    /// Lets a leader believe that it has just heard from all nodes.
    pub fn hear_everyone(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.peers.values_mut().for_each(|peer| peer.active_at = Some(self.now));
        }
    }

    /// Removes everything that depends on time from the state. The head of this module gives the
    /// details.
    pub fn forget_time(&mut self) {
        self.now = Time(0);
        self.heard_at = None;
        self.election_at = Time(0);
        self.hint = Hint::default();
        self.handed_over = None;
        self.delays = Delays::default();
        for write in &mut self.writes {
            (write.since, write.committed_at) = (Time(0), None);
        }
        match &mut self.role {
            Role::Leader(leader) => {
                leader.heartbeat_at = Time(0);
                leader.quorum_check_at = Self::LATER;
                leader.readmit_after.clear();
                (leader.since, leader.hand_over_at) = (Time(0), Time(0));
                (leader.round_trip, leader.outrun_since) = (RoundTrip::default(), None);
                leader.level = (Time(0), Index::ZERO);
                if let Some(transfer) = &mut leader.transfer {
                    transfer.until = Self::LATER;
                }
                for peer in leader.peers.values_mut() {
                    peer.active_at = None;
                }
            }
            Role::Quarantined(quarantine) => quarantine.ask_at = Time(0),
            Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. } => {}
        }
    }

    /// Adds everything that influences the core's further behaviour, except for time, heartbeat
    /// rounds and the configuration. Writes are numbered relative to the last durable one.
    pub fn encode(&self, names: &dyn Names, out: &mut Encoding) {
        let Self {
            config: _,
            now: _,
            hard_state,
            log,
            members,
            voted_for,
            repairs,
            agreed: (agreed_term, agreed),
            commit,
            applied,
            durable,
            role,
            leader,
            heard_at: _,
            election_at: _,
            hint: _,
            attempt: _,
            delays: _,
            last_write,
            durable_write,
            hard_state_write,
            writes,
            held,
            forwarded,
            handed_over: _,
            outputs,
            heartbeat_override: _,
        } = self;
        assert!(outputs.is_empty(), "outputs were drained");
        assert_eq!(*forwarded, Forwarded::default(), "no reads are searched");
        assert_eq!(*repairs, Repairs::default(), "no damage is searched");
        out.hard_state(names, *hard_state);
        out.head(names, log.base(), &members.at(log.base().index));
        encode_log(log, out);
        out.pair(agreed_term.0, agreed.0);
        out.number(voted_for.map_or(0, |disk| 1 + names.incarnation(disk)));
        out.number(members.changes().len() as u64);
        for (index, kind) in members.changes() {
            out.number(index.0);
            out.kind(names, *kind);
        }
        for index in [commit, applied, durable] {
            out.number(index.0);
        }
        let since = |write: WriteId| write.0.saturating_sub(durable_write.0);
        encode_role(role, names, &since, out);
        out.node(names, *leader);
        out.pair(since(*last_write), since(*hard_state_write));
        out.number(writes.len() as u64);
        for write in writes {
            out.pair(since(write.id), write.last.0);
        }
        // Messages that wait for the same write are sent together. Their order does not matter, so
        // they are sorted.
        let mut waiting: Vec<(u64, Encoding)> = Vec::with_capacity(held.len());
        for (write, envelope) in held {
            let mut bytes = Encoding::default();
            envelope.encode(names, &mut bytes);
            waiting.push((since(*write), bytes));
        }
        waiting.sort_unstable_by(|one, other| (one.0, &one.1.0).cmp(&(other.0, &other.1.0)));
        out.number(waiting.len() as u64);
        for (write, envelope) in waiting {
            out.number(write);
            out.0.extend(envelope.0);
        }
    }
}

fn encode_log(log: &TermMap, out: &mut Encoding) {
    let (base, last) = (log.base(), log.last().index);
    out.number(last.0);
    for index in base.index.0 + 1..=last.0 {
        out.number(log.term_at(Index(index)).expect("up to the last").0);
    }
}

fn encode_role(
    role: &Role,
    names: &dyn Names,
    since: &impl Fn(WriteId) -> u64,
    out: &mut Encoding,
) {
    match role {
        Role::Follower => out.number(0),
        Role::PreCandidate { granted } => {
            out.number(1);
            out.nodes(names, *granted);
        }
        Role::Candidate { granted } => {
            out.number(2);
            out.nodes(names, *granted);
        }
        Role::Leader(leader) => {
            out.number(3);
            encode_leader(leader, names, out);
        }
        Role::Quarantined(Quarantine { ask_at: _, told: (term, index), leaving }) => {
            out.number(4);
            out.pair(term.0, index.0);
            out.number(u64::from(leaving.is_some()));
            if let Some((write, pos)) = leaving {
                out.number(since(*write));
                out.pair(pos.term.0, pos.index.0);
            }
        }
    }
}

fn encode_leader(leader: &Leader, names: &dyn Names, out: &mut Encoding) {
    let Leader {
        peers,
        round: _,
        heartbeat_at: _,
        quorum_check_at: _,
        since: _,
        round_trip: _,
        outrun_since: _,
        hand_over_at: _,
        confirming: _,
        transfer,
        uncommitted,
        uncommitted_bytes: _,
        barriers,
        level: _,
        readmit_after: _,
        heartbeat_override: _,
    } = leader;
    assert!(barriers.is_empty(), "no reads are searched");
    match transfer {
        None => out.number(0),
        Some(Transfer { to, until: _, asked }) => {
            out.number(1 + u64::from(*asked));
            out.node(names, Some(*to));
        }
    }
    out.number(uncommitted.len() as u64);
    for (index, bytes) in uncommitted {
        out.pair(index.0, *bytes);
    }
    let peers = peers.iter().map(|(node, progress)| (*node, progress));
    out.by_node(names, peers, |out, progress| encode_progress(progress, names, out));
}

fn encode_progress(progress: &Progress, names: &dyn Names, out: &mut Encoding) {
    let Progress {
        incarnation,
        quarantined,
        kind,
        matched,
        learned,
        next,
        waiting,
        probed,
        sending,
        inflight,
        inflight_bytes: _,
        active_at: _,
        round: _,
        stored_at_heartbeat,
        misses: _,
    } = progress;
    out.number(incarnation.map_or(0, |disk| 1 + names.incarnation(disk)));
    let streams = *kind == ProgressKind::Replicate;
    let flags = [*quarantined, streams, *waiting, *sending];
    out.number(flags.iter().fold(0, |bits, flag| bits << 1 | u64::from(*flag)));
    for index in [matched, learned, next, stored_at_heartbeat] {
        out.number(index.0);
    }
    out.number(probed.map_or(0, |(last, _)| 1 + last.0));
    out.number(inflight.len() as u64);
    for (last, bytes) in inflight {
        out.pair(last.0, *bytes);
    }
}

impl Envelope {
    /// Adds everything that influences the receiver, except for the heartbeat round.
    pub fn encode(&self, names: &dyn Names, out: &mut Encoding) {
        let Self { from, from_incarnation, to, to_incarnation, term, message } = self;
        out.node(names, Some(*from));
        out.number(names.incarnation(*from_incarnation));
        out.node(names, Some(*to));
        out.number(to_incarnation.map_or(0, |to| 1 + names.incarnation(to)));
        out.number(term.0);
        match message {
            Message::PreVote { last } => {
                out.number(0);
                out.pair(last.term.0, last.index.0);
            }
            Message::PreVoteReply { denied } => {
                out.number(1);
                encode_denial(*denied, out);
            }
            Message::Vote { last, transfer } => {
                out.number(2 + u64::from(*transfer));
                out.pair(last.term.0, last.index.0);
            }
            Message::VoteReply { denied } => {
                out.number(4);
                encode_denial(*denied, out);
            }
            Message::Append { prev, entries, commit, round: _ } => {
                out.number(5);
                out.pair(prev.term.0, prev.index.0);
                out.pair(commit.0, entries.len() as u64);
                for entry in entries {
                    out.entry(names, entry);
                }
            }
            Message::AppendReply { round: _, outcome } => {
                out.number(6);
                encode_outcome(*outcome, out);
            }
            Message::Heartbeat { commit, round: _ } => out.pair(7, commit.0),
            Message::HeartbeatReply { round: _ } => out.number(8),
            Message::LearnerReply { outcome: None } => out.number(9),
            Message::LearnerReply { outcome: Some(outcome) } => {
                out.number(10);
                encode_outcome(*outcome, out);
            }
            Message::Rejoin => out.number(11),
            Message::TimeoutNow => out.number(12),
            Message::Head { to, table } => {
                out.number(13);
                out.head(names, *to, table);
            }
            Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::Fetch { .. }
            | Message::FetchReply { .. } => {
                unreachable!("neither reads nor damage are searched")
            }
        }
    }
}

/// Adds whether a vote was refused. The reason is only for people, and does not influence the
/// candidate.
fn encode_denial(denied: Option<DenyReason>, out: &mut Encoding) {
    out.number(u64::from(denied.is_some()));
}

fn encode_outcome(outcome: AppendOutcome, out: &mut Encoding) {
    match outcome {
        AppendOutcome::Accepted { last } => out.pair(0, last.0),
        AppendOutcome::Rejected { prev, hint } => {
            match hint {
                ConflictHint::TooShort { last } => out.pair(1, last.0),
                ConflictHint::Term { term, first } => {
                    out.number(2);
                    out.pair(term.0, first.0);
                }
            }
            out.pair(prev.term.0, prev.index.0);
        }
    }
}
