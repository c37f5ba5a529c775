//! The leader: its state, its timers, and the replies of its peers, which it passes on to its jobs.
//!
//! | file | job |
//! | --- | --- |
//! | `replication.rs` | appends entries, sends them, and commits them by counting copies |
//! | `reads.rs` | confirms linearizable reads |
//! | `transfer.rs` | transfers leadership |
//! | `disk.rs` | hands leadership over if this node's disk is stalled |
//! | `rejected.rs` | notices that no majority takes its entries, and steps down |
//! | `members.rs` | changes the members, and readmits nodes that lost their state |
//!
//! A *round* is one numbered heartbeat to all peers. A read *barrier* waits until a majority has
//! replied to one. An *incarnation*, or *disk*, names the data directory of a member. A
//! *quarantined* node has lost its state, and has no vote until a leader readmits it. `is_modern`
//! is false in the profile that runs Raft as in Figure 2 of the paper.

mod disk;
mod members;
mod reads;
mod rejected;
mod replication;
mod transfer;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use self::reads::Barrier;
pub(crate) use self::transfer::Transfer;
use crate::event::Event;
use crate::members::Table;
use crate::message::Message;
use crate::progress::Progress;
use crate::raft::{Raft, Role};
use crate::timeouts::RoundTrip;
use crate::types::{EntryKind, Incarnation, Index, NodeId, NodeSet, Time};

/// The state that only a leader has. All of it is lost when the node stops leading.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    pub(crate) peers: BTreeMap<NodeId, Progress>,
    /// The number of the latest heartbeat round. A reply to a round proves that this node still led
    /// when the round was sent.
    pub(crate) round: u64,
    /// The time of the next heartbeat round.
    pub(crate) heartbeat_at: Time,
    /// The time of the next check that a majority is in contact (check-quorum, thesis §6.2).
    pub(crate) quorum_check_at: Time,
    pub(crate) transfer: Option<Transfer>,
    /// When this node began to lead.
    pub(crate) since: Time,
    /// The time that a majority takes to reply to a round.
    pub(crate) round_trip: RoundTrip,
    /// Since when the followers have committed every write clearly before it was durable here.
    pub(crate) outrun_since: Option<Time>,
    /// The earliest time for a transfer because of a stalled disk.
    pub(crate) hand_over_at: Time,
    /// The heartbeat round that an operator's change of the members waits for, and when it began.
    pub(crate) confirming: Option<(u64, Time)>,
    /// The index and the size in bytes of each payload entry that is not committed.
    pub(crate) uncommitted: VecDeque<(Index, u64)>,
    /// The sum of the sizes in `uncommitted`.
    pub(crate) uncommitted_bytes: u64,
    /// The pending read barriers, in the order in which they arrived.
    pub(crate) barriers: VecDeque<Barrier>,
    /// The time of a recent heartbeat round, and the last index of the log then. A joining node
    /// that has acknowledged as much is *level* with this leader, and gets its vote.
    pub(crate) level: (Time, Index),
    /// The earliest time at which another Readmit entry may be appended for a slot.
    pub(crate) readmit_after: BTreeMap<NodeId, Time>,
    /// The heartbeat interval that the lab set until this node stops leading.
    pub(crate) heartbeat_override: Option<Duration>,
}

impl Leader {
    pub(crate) fn poll_timeout(&self) -> Time {
        let transfer = self.transfer.map_or(self.heartbeat_at, |transfer| transfer.until);
        self.heartbeat_at.min(self.quorum_check_at).min(transfer)
    }
}

impl Raft {
    fn leading(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => None,
        }
    }

    /// Returns what this node knows of a peer's log, if it leads and the peer is a member.
    fn progress(&mut self, peer: NodeId) -> Option<&mut Progress> {
        self.leading()?.peers.get_mut(&peer)
    }

    /// Becomes the leader of the current term, after a majority voted for this node (§5.2).
    pub(crate) fn become_leader(&mut self) {
        let next = self.log.last().index.next();
        let peers = self.peers();
        let peers = peers.iter().map(|peer| (peer, Progress::new(self.table().disk(peer), next)));
        let leader = Leader {
            peers: peers.collect(),
            round: 0,
            heartbeat_at: self.now,
            quorum_check_at: self.now,
            transfer: None,
            since: self.now,
            round_trip: RoundTrip::new(self.now.since(self.delays.voted_at)),
            outrun_since: None,
            hand_over_at: self.now,
            confirming: None,
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            barriers: VecDeque::new(),
            level: (self.now, self.log.last().index),
            readmit_after: BTreeMap::new(),
            heartbeat_override: None,
        };
        self.leader = Some(self.config.node);
        self.set_role(Role::Leader(Box::new(leader)));
        self.schedule_quorum_check();
        self.event(Event::LeaderKnown { leader: self.config.node, term: self.hard_state.term });
        self.handed_over = None;
        // Committing the no-op entry also commits the entries of earlier terms (§8).
        if self.is_modern() {
            self.append_own(EntryKind::Noop);
        }
        self.beat();
    }

    /// Fails everything that depends on this node's leadership, and forgets that it leads.
    pub(crate) fn stop_leading(&mut self) {
        let until = self.now.after(self.write_timeouts().1);
        let Some(leader) = self.leading() else { return };
        let barriers = std::mem::take(&mut leader.barriers);
        let was_set = leader.heartbeat_override.is_some();
        let transfer = leader.transfer.take();
        self.leader = None;
        if was_set {
            self.event(Event::HeartbeatInterval { ms: None });
        }
        for barrier in barriers {
            self.end_barrier(barrier, None);
        }
        // The target of a transfer most likely leads now. Its first message confirms that.
        self.handed_over = transfer.map(|transfer| (transfer.to, until));
    }

    /// Processes a peer's reply to this leader, or its request to be readmitted.
    pub(crate) fn lead_receive(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        message: &Message,
    ) {
        let now = self.now;
        let next = self.log.last().index.next();
        let Some(peer) = self.progress(from) else { return };
        let is_of_quarantined = matches!(message, Message::Rejoin | Message::LearnerReply { .. });
        if is_of_quarantined {
            if peer.incarnation != Some(incarnation) || !peer.quarantined {
                // The peer no longer has the entries that it acknowledged, so its next index may
                // move back below its old match index.
                let had = peer.matched;
                peer.become_empty(Some(incarnation), true, next);
                self.event(Event::StateLost { peer: from, had, incarnation });
            }
        } else if peer.incarnation != Some(incarnation) || peer.quarantined {
            let had = peer.matched;
            let was_quarantined = peer.quarantined;
            peer.become_empty(Some(incarnation), false, next);
            self.event(if was_quarantined {
                Event::PeerReadmitted { peer: from }
            } else {
                Event::StateLost { peer: from, had, incarnation }
            });
            self.send_entries(from);
        }
        let Some(peer) = self.progress(from) else { return };
        match message {
            Message::AppendReply { round, outcome } => {
                peer.active_at = Some(now);
                peer.round = peer.round.max(*round);
                self.on_outcome(from, *outcome);
                self.confirm_barriers();
            }
            Message::HeartbeatReply { round } => {
                peer.active_at = Some(now);
                peer.round = peer.round.max(*round);
                self.note_heard(from);
                self.time_round();
                self.confirm_barriers();
            }
            Message::LearnerReply { outcome: Some(outcome) } => self.on_outcome(from, *outcome),
            Message::LearnerReply { outcome: None } => self.note_heard(from),
            Message::Rejoin => self.maybe_readmit(from, incarnation),
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::VoteReply { .. }
            | Message::Append { .. }
            | Message::Head { .. }
            | Message::Heartbeat { .. }
            | Message::Fetch { .. }
            | Message::FetchReply { .. }
            | Message::TimeoutNow
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. } => unreachable!("not an answer to a leader"),
        }
    }

    // --- time ---

    /// Returns the heartbeat interval that the lab set, or `None` if the configured one applies.
    pub const fn heartbeat_override(&self) -> Option<Duration> {
        match &self.role {
            Role::Leader(leader) if leader.heartbeat_override.is_some() => {
                leader.heartbeat_override
            }
            Role::Leader(_)
            | Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => self.heartbeat_override,
        }
    }

    fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_override().unwrap_or(self.config.heartbeat_interval)
    }

    pub(crate) fn set_heartbeat_interval(
        &mut self,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) {
        match self.leading() {
            Some(leader) => {
                leader.heartbeat_override = interval.filter(|_| until_stepdown);
            }
            None if until_stepdown => return,
            None => {}
        }
        if !until_stepdown {
            self.heartbeat_override = interval;
        }
        let ms = interval.map(|interval| u64::try_from(interval.as_millis()).unwrap_or(u64::MAX));
        self.event(Event::HeartbeatInterval { ms });
        let next_beat = self.now.after(self.heartbeat_interval());
        if let Some(leader) = self.leading() {
            leader.heartbeat_at = next_beat;
        }
    }

    /// Handles the timers of a leader: transfer, read barriers, disk, check-quorum and heartbeats.
    pub(crate) fn lead_timeout(&mut self) {
        let (now, term) = (self.now, self.hard_state.term);
        self.expire_transfer();
        self.expire_barriers();
        if !self.check_disk() {
            return;
        }
        let check = self.is_modern() && !self.config.rules.no_check_quorum;
        if self.leading().is_some_and(|leader| leader.quorum_check_at <= now) {
            self.schedule_quorum_check();
            if check && !self.hears_quorum() {
                self.event(Event::QuorumLost { term });
                self.become_follower(term, None);
                return;
            }
        }
        if self.leading().is_some_and(|leader| leader.heartbeat_at <= now) {
            self.beat();
        }
    }

    fn schedule_quorum_check(&mut self) {
        let at = self.now.after(self.timeout());
        if let Some(leader) = self.leading() {
            leader.quorum_check_at = at;
        }
    }

    /// Ends the measurement of the round trip, if a majority has replied to the measured round.
    fn time_round(&mut self) {
        let (round, now) = (self.answered_round(), self.now);
        if let Some(leader) = self.leading() {
            leader.round_trip.end(round, now);
        }
    }

    /// Returns the voters on which this leader can count: itself, and those that replied within an
    /// election timeout. A new leader counts on all of them for that long. The set is empty if this
    /// node does not lead.
    pub fn responsive_voters(&self) -> NodeSet {
        let Role::Leader(leader) = &self.role else { return NodeSet::EMPTY };
        let voters = self.table().voters();
        if self.is_active(Some(leader.since)) {
            voters
        } else {
            self.heard(self.table()).and(voters)
        }
    }

    /// Returns whether this node and the peers that replied recently are a majority.
    fn hears_quorum(&self) -> bool {
        self.table().is_majority(self.heard(self.table()))
    }

    /// Returns the slots of `table` whose disks replied to this leader recently. It includes this
    /// node.
    fn heard(&self, table: &Table) -> NodeSet {
        let Role::Leader(leader) = &self.role else { return NodeSet::EMPTY };
        let trusts = self.config.rules.trust_wiped;
        let fills = |node, disk: Option<Incarnation>| {
            disk.is_some_and(|disk| table.is_filled_by(node, disk) || trusts)
        };
        let is_heard = |(node, peer): &(&NodeId, &Progress)| {
            !peer.quarantined && self.is_active(peer.active_at) && fills(**node, peer.incarnation)
        };
        let peers = leader.peers.iter().filter(is_heard).map(|(node, _)| *node);
        let own =
            fills(self.config.node, Some(self.config.incarnation)).then_some(self.config.node);
        peers.chain(own).collect()
    }

    /// Starts a heartbeat round. It shows all peers that this node leads, and repeats probes that
    /// may be lost.
    fn beat(&mut self) {
        let next_beat = self.now.after(self.heartbeat_interval());
        let (commit, is_modern, now) = (self.commit, self.is_modern(), self.now);
        let Some(leader) = self.leading() else { return };
        leader.heartbeat_at = next_beat;
        leader.round += 1;
        let round = leader.round;
        leader.round_trip.begin(round, now);
        for barrier in &mut leader.barriers {
            barrier.round.get_or_insert(round);
        }
        let mut heartbeats = Vec::new();
        for (peer, progress) in &mut leader.peers {
            progress.waiting = false;
            heartbeats.push((*peer, progress.stored().min(commit)));
        }
        for (peer, commit) in heartbeats {
            if is_modern {
                self.send(peer, Message::Heartbeat { commit, round });
            }
            self.send_entries(peer);
        }
        // A leader that is the only voter needs no reply.
        self.time_round();
        self.confirm_barriers();
        // A joining node that has caught up becomes a voter.
        self.promote();
    }
}
