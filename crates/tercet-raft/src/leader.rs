//! The leader: replication, commits by counting copies, read barriers, leadership transfer and
//! readmission.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::event::{DropReason, Event};
use crate::io::{BarrierId, Output, ProgressKind, Refusal, TransferError};
use crate::members::{SlotState, Table};
use crate::message::{AppendOutcome, ConflictHint, Message};
use crate::progress::Progress;
use crate::raft::{Raft, Role};
use crate::types::{EntryKind, EntryMeta, Incarnation, Index, LogPos, NodeId, NodeSet, Time};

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
    /// The index and the size in bytes of each payload entry that is not committed.
    pub(crate) uncommitted: VecDeque<(Index, u64)>,
    /// The sum of the sizes in `uncommitted`.
    pub(crate) uncommitted_bytes: u64,
    /// The pending read barriers, in the order in which they arrived.
    pub(crate) barriers: VecDeque<Barrier>,
    /// The last index of the log at a recent heartbeat round, and the time of that round. A node that
    /// joins and has acknowledged as much is level.
    pub(crate) level: (Time, Index),
    /// The earliest time at which another Readmit entry may be appended for a slot.
    pub(crate) readmit_after: BTreeMap<NodeId, Time>,
    /// The heartbeat interval that the lab set until this node stops leading.
    pub(crate) heartbeat_override: Option<Duration>,
}

/// A leadership transfer in progress. `asked` means that the target was asked to campaign.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: NodeId,
    pub(crate) until: Time,
    pub(crate) asked: bool,
}

/// A read barrier: a read that waits until a heartbeat round proves that this node still leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Barrier {
    /// The follower that forwarded the barrier, or `None` if it comes from this node's driver.
    origin: Option<NodeId>,
    id: u64,
    /// The round that confirms the barrier. `None` until a round is sent after the barrier arrived.
    round: Option<u64>,
    until: Time,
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

    /// Becomes the leader of the current term, after a majority voted for this node (§5.2).
    pub(crate) fn become_leader(&mut self) {
        let next = self.log.last().index.next();
        let peers = self.peers();
        let peers = peers.iter().map(|peer| (peer, Progress::new(self.table().disk(peer), next)));
        let leader = Leader {
            peers: peers.collect(),
            round: 0,
            heartbeat_at: self.now,
            quorum_check_at: self.now.after(self.config.election_timeout_max),
            transfer: None,
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            barriers: VecDeque::new(),
            level: (self.now, self.log.last().index),
            readmit_after: BTreeMap::new(),
            heartbeat_override: None,
        };
        self.leader = Some(self.config.node);
        self.set_role(Role::Leader(Box::new(leader)));
        self.event(Event::LeaderKnown { leader: self.config.node, term: self.hard_state.term });
        self.handed_over = None;
        // Committing the no-op entry also commits the entries of earlier terms (§8).
        if self.is_modern() {
            self.append_own(EntryKind::Noop);
        }
        self.beat();
    }

    pub(crate) fn append_own(&mut self, kind: EntryKind) -> LogPos {
        self.append(None, vec![EntryMeta { term: self.hard_state.term, kind }]);
        self.send_to_all();
        self.log.last()
    }

    /// Fails everything that depends on this node's leadership, and forgets that it leads.
    pub(crate) fn stop_leading(&mut self) {
        let election_timeout_max = self.config.election_timeout_max;
        let until = self.now.after(election_timeout_max);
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

    /// Returns the last index that each peer is known to have on its disk, also while it is
    /// quarantined. The list is empty if this node does not lead.
    pub fn stored_on_peers(&self) -> Vec<(NodeId, Index)> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        leader.peers.iter().map(|(peer, progress)| (*peer, progress.stored())).collect()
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
        let Some(leader) = self.leading() else { return };
        if let Some(transfer) = leader.transfer.filter(|transfer| transfer.until <= now) {
            leader.transfer = None;
            self.event(Event::TransferGivenUp { to: transfer.to });
            self.outputs.push_back(Output::TransferEnded { result: Err(TransferError::TimedOut) });
        }
        self.expire_barriers();
        if self.is_modern() && self.is_disk_stalled() {
            self.event(Event::DiskStalled { term });
            self.become_follower(term, None);
            return;
        }
        let check = self.is_modern() && !self.config.rules.no_check_quorum;
        let until = now.after(self.config.election_timeout_max);
        let Some(leader) = self.leading() else { return };
        if leader.quorum_check_at <= now {
            leader.quorum_check_at = until;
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
        let (commit, is_modern) = (self.commit, self.is_modern());
        let Some(leader) = self.leading() else { return };
        leader.heartbeat_at = next_beat;
        leader.round += 1;
        let round = leader.round;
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
        self.confirm_barriers();
        self.promote();
    }

    // --- replication ---

    fn send_to_all(&mut self) {
        for peer in self.peers().iter() {
            self.send_entries(peer);
        }
    }

    /// Sends entries to a peer if its state allows it: one message if the leader is probing, or the
    /// next part of the stream.
    fn send_entries(&mut self, to: NodeId) {
        let last = self.log.last().index;
        let is_modern = self.is_modern();
        let (message_max, inflight_max, messages_max) = (
            self.config.message_bytes_max,
            self.config.inflight_bytes_max,
            self.config.inflight_messages_max,
        );
        let (commit, base) = (self.commit, self.log.base());
        let next_of = |leader: &Leader| leader.peers.get(&to).map(|peer| peer.next);
        let is_damaged =
            self.leading().and_then(|leader| next_of(leader)).is_some_and(|at| self.is_faulty(at));
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        if peer.sending {
            return;
        }
        // A corrupt entry cannot be sent. A probe is sent without entries then.
        let has_entries = peer.next <= last && !is_damaged;
        let bytes_max = match peer.kind {
            ProgressKind::Probe if peer.waiting => return,
            ProgressKind::Probe => {
                peer.waiting = true;
                if is_modern { message_max } else { inflight_max }
            }
            ProgressKind::Replicate => {
                let is_full =
                    peer.inflight_bytes >= inflight_max || peer.inflight.len() >= messages_max;
                if !has_entries || is_full {
                    return;
                }
                message_max.min(inflight_max - peer.inflight_bytes)
            }
        };
        let next = peer.next;
        if next.prev() < base.index {
            // The peer lacks entries that this log no longer has.
            peer.become_probe(next);
            peer.waiting = true;
            let table = self.table_at(base.index);
            self.send(to, Message::Head { to: base, table });
            return;
        }
        peer.sending = has_entries;
        let index = next.prev();
        let prev =
            LogPos { term: self.log.term_at(index).expect("next is at most one behind"), index };
        let message = Message::Append { prev, entries: Vec::new(), commit, round };
        if has_entries {
            let envelope = self.envelope(to, self.hard_state.term, message);
            self.outputs.push_back(Output::SendEntries { envelope, last, bytes_max });
        } else {
            self.send(to, message);
        }
    }

    /// Records which entries the driver has sent to a peer, and continues the stream.
    pub(crate) fn lead_sent(&mut self, to: NodeId, last: Index, bytes: u64) {
        let log_last = self.log.last().index;
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&to)) else {
            return;
        };
        if !std::mem::take(&mut peer.sending) {
            return;
        }
        let sent = last >= peer.next && last <= log_last;
        if peer.kind == ProgressKind::Replicate && sent {
            peer.note_sent(last, bytes);
            self.send_entries(to);
        }
    }

    /// Returns to probing a peer, because messages in flight to it may be lost.
    pub(crate) fn lead_link_lost(&mut self, peer: NodeId) {
        let Some(progress) = self.leading().and_then(|leader| leader.peers.get_mut(&peer)) else {
            return;
        };
        let next = if progress.kind == ProgressKind::Probe {
            progress.next
        } else {
            progress.stored().next()
        };
        progress.become_probe(next);
        progress.sending = false;
        // The next heartbeat round sends the next probe.
        progress.waiting = true;
    }

    /// Begins to replicate to new members, and stops for those that are gone. If another disk fills a
    /// slot now, the entries that the earlier one acknowledged no longer count.
    pub(crate) fn lead_members(&mut self) {
        let (peers, table) = (self.peers(), self.table().clone());
        let next = self.log.last().index.next();
        let Some(leader) = self.leading() else { return };
        leader.peers.retain(|node, _| peers.contains(*node));
        let mut lost = Vec::new();
        for node in peers.iter() {
            let disk = table.disk(node);
            let peer = leader.peers.entry(node).or_insert_with(|| Progress::new(disk, next));
            // A quarantined peer has contacted this leader itself, with a disk that is newer still.
            if peer.incarnation != disk && !peer.quarantined {
                let had = peer.matched;
                peer.become_empty(disk, false, next);
                lost.extend(disk.map(|incarnation| (node, had, incarnation)));
            }
        }
        for (peer, had, incarnation) in lost {
            self.event(Event::StateLost { peer, had, incarnation });
        }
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
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&from)) else {
            return;
        };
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
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&from)) else {
            return;
        };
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

    /// Processes a reply to a heartbeat. If messages are in flight and the peer has stored nothing
    /// since its last reply, it checks whether some of them are lost.
    fn note_heard(&mut self, from: NodeId) {
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&from)) else {
            return;
        };
        let stored = peer.stored();
        let stalled = stored == peer.stored_at_heartbeat && !peer.inflight.is_empty();
        peer.stored_at_heartbeat = stored;
        let prev = peer.next.prev();
        if stalled {
            self.probe_gap(from, prev);
        }
    }

    /// Sends an empty message with the position of the last entry that was sent. If the peer lacks
    /// entries before it, its rejection reveals the gap.
    fn probe_gap(&mut self, to: NodeId, index: Index) {
        let commit = self.commit;
        // Without a term, the entry was trimmed. The next heartbeat round sends the head then.
        let Some(term) = self.log.term_at(index) else { return };
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let prev = LogPos { term, index };
        self.send(to, Message::Append { prev, entries: Vec::new(), commit, round });
    }

    fn on_outcome(&mut self, from: NodeId, outcome: AppendOutcome) {
        match outcome {
            AppendOutcome::Accepted { last } => self.on_accepted(from, last),
            AppendOutcome::Rejected { prev, hint } => self.on_rejected(from, prev, hint),
        }
    }

    /// Records that a peer has the log durably up to `last`.
    fn on_accepted(&mut self, from: NodeId, last: Index) {
        if last > self.log.last().index {
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        let is_modern = self.is_modern();
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&from)) else {
            return;
        };
        let before = peer.stored();
        // A probe begins at the next index: the peer had the entries before it already.
        let had = match peer.kind {
            ProgressKind::Probe => before.max(peer.next.prev()),
            ProgressKind::Replicate => before,
        };
        let is_news = peer.note_stored(last);
        if peer.kind == ProgressKind::Probe {
            // A reply to an earlier message does not confirm the position that is being probed.
            if last >= peer.next.prev() {
                if is_modern {
                    peer.become_replicate();
                } else {
                    peer.waiting = false;
                }
            }
        }
        let quarantined = peer.quarantined;
        let next = peer.next;
        if is_news && !quarantined {
            let sent = last.0.saturating_sub(had.0);
            self.event(Event::MatchIndex { peer: from, from: before, to: last, sent });
            self.maybe_commit();
            self.maybe_hand_over();
        }
        // If the next entry is corrupt, the next heartbeat round is soon enough.
        if next <= self.log.last().index && !self.is_faulty(next) {
            self.send_entries(from);
        }
        // A quarantined node can only become a voter when it knows that its Readmit entry is
        // committed.
        if quarantined && is_news {
            self.event(Event::LearnerIndex { peer: from, from: before, to: last });
            let commit = last.min(self.commit);
            let Some(leader) = self.leading() else { return };
            let round = leader.round;
            self.send(from, Message::Heartbeat { commit, round });
        }
    }

    /// Moves the next index of a peer back, because the peer's log does not contain `prev` (§5.3).
    fn on_rejected(&mut self, from: NodeId, prev: LogPos, hint: ConflictHint) {
        if prev.index >= self.log.base().index && !self.log.contains(prev) {
            // This leader cannot have sent `prev`: its log has only grown since it began to lead.
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        let next = match (self.is_modern(), hint) {
            (false, _) => prev.index,
            (true, ConflictHint::TooShort { last }) => last.next(),
            (true, ConflictHint::Term { term, first }) => {
                self.log.last_of(term).map_or(first, Index::next)
            }
        };
        let commit = self.commit;
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let Some(peer) = leader.peers.get_mut(&from) else { return };
        let acknowledged = peer.matched;
        let is_short = matches!(hint, ConflictHint::TooShort { last } if last < acknowledged);
        if prev.index <= acknowledged || is_short {
            // Either the reply is outdated, or the peer has lost entries that it acknowledged and
            // does not know it. This heartbeat names an acknowledged index, by which the peer
            // notices the loss.
            let commit = acknowledged.min(commit);
            self.send(from, Message::Heartbeat { commit, round });
        }
        let Some(peer) = self.leading().and_then(|leader| leader.peers.get_mut(&from)) else {
            return;
        };
        let is_stale = match peer.kind {
            ProgressKind::Probe => prev.index != peer.next.prev(),
            ProgressKind::Replicate => prev.index <= peer.stored(),
        };
        if is_stale || prev.index == Index::ZERO {
            return;
        }
        let before = peer.next;
        // The next index moves back by at least one, but not below the peer's acknowledged entries.
        peer.become_probe(next.min(prev.index).max(Index(1)));
        peer.sending = false;
        let after = peer.next;
        self.event(Event::NextIndex { peer: from, from: before, to: after });
        self.send_entries(from);
    }

    // --- commit ---

    /// Counts and sends an entry whose copy on this node was repaired.
    pub(crate) fn lead_repaired(&mut self) {
        self.lead_durable();
        self.send_to_all();
    }

    /// Updates commits and read barriers when more of this node's log is durable.
    pub(crate) fn lead_durable(&mut self) {
        self.maybe_commit();
        self.confirm_barriers();
    }

    /// Commits the entries that a majority holds durably, if the last of them is of this term
    /// (§5.3, §5.4.2).
    fn maybe_commit(&mut self) {
        let own = if self.votes() { self.counted(self.durable) } else { Index::ZERO };
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let counted = |node| match leader.peers.get(&node) {
            Some(peer) if peer.quarantined => Index::ZERO,
            Some(peer) => peer.matched,
            None => own,
        };
        let to = self.table().reached_by_majority(counted);
        // Copies of an entry of an earlier term prove nothing: a later leader may still replace it
        // (Figure 8). It is committed together with the first entry of this term.
        let is_of_this_term = self.log.term_at(to) == Some(self.hard_state.term);
        let may_commit = is_of_this_term || self.config.rules.commit_old_terms;
        if to <= self.commit || !may_commit {
            return;
        }
        self.advance_commit(to);
        // The next heartbeat reports the new commit index to the followers. It is sent soon, but a
        // round for each commit would be too many.
        let soon = self.now.after(self.heartbeat_interval() / 16);
        let Some(leader) = self.leading() else { return };
        leader.heartbeat_at = leader.heartbeat_at.min(soon);
        while let Some((index, bytes)) = leader.uncommitted.front().copied()
            && index <= to
        {
            leader.uncommitted.pop_front();
            leader.uncommitted_bytes -= bytes;
        }
        let waits = leader.barriers.iter().any(|barrier| barrier.round.is_none());
        if waits {
            self.begin_round();
        }
    }

    // --- proposals ---

    /// Appends the proposals that the limits allow, and refuses the others.
    pub(crate) fn lead_propose(&mut self, sizes: &[u64]) {
        let term = self.hard_state.term;
        let limit = self.config.uncommitted_bytes_max;
        let mut index = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        for bytes in sizes.iter().copied() {
            let too_much = leader.uncommitted_bytes > 0 && leader.uncommitted_bytes + bytes > limit;
            if leader.transfer.is_some() {
                self.outputs.push_back(Output::Refused { reason: Refusal::Transferring });
            } else if too_much {
                self.outputs.push_back(Output::Refused { reason: Refusal::Overloaded });
            } else {
                index = index.next();
                leader.uncommitted.push_back((index, bytes));
                leader.uncommitted_bytes += bytes;
                self.outputs.push_back(Output::Accepted { pos: LogPos { term, index } });
            }
        }
        let count =
            usize::try_from(index.0 - self.log.last().index.0).expect("at most all proposals");
        if count > 0 {
            self.append(None, vec![EntryMeta { term, kind: EntryKind::Payload }; count]);
            self.send_to_all();
        }
    }

    // --- reads (thesis §6.4) ---

    pub(crate) fn on_read_index(&mut self, from: NodeId, id: u64) {
        if let Role::Leader(_) = self.role {
            self.lead_barrier(Some(from), id);
        } else {
            self.send(from, Message::ReadIndexReply { id, index: None });
        }
    }

    /// Adds a read barrier, and starts a heartbeat round for it if none is in flight.
    pub(crate) fn lead_barrier(&mut self, origin: Option<NodeId>, id: u64) {
        let until = self.now.after(self.config.election_timeout_max);
        let can_serve = self.can_serve();
        let Some(leader) = self.leading() else { return };
        leader.barriers.push_back(Barrier { origin, id, round: None, until });
        // Only one round is in flight at a time. The next one then serves all barriers that arrive
        // meanwhile.
        let on_its_way = leader.barriers.iter().any(|barrier| barrier.round.is_some());
        if can_serve && !on_its_way {
            self.begin_round();
        }
    }

    /// Returns whether this leader can confirm reads. It must have committed an entry of its own
    /// term: before that, its commit index may be lower than that of an earlier leader.
    fn can_serve(&self) -> bool {
        self.committed_own_term()
    }

    fn begin_round(&mut self) {
        if self.can_serve() {
            self.beat();
        }
    }

    /// Confirms the barriers whose round a majority has replied to. The round began after the read
    /// arrived, so this node still led at that time. Its commit index therefore covers every entry
    /// that was acknowledged before the read.
    fn confirm_barriers(&mut self) {
        if !self.can_serve() {
            return;
        }
        let votes = self.votes();
        let Role::Leader(leader) = &self.role else { return };
        if leader.barriers.is_empty() {
            return;
        }
        let counted = |node| match leader.peers.get(&node) {
            Some(peer) if peer.quarantined => 0,
            Some(peer) => peer.round,
            None if votes => leader.round,
            None => 0,
        };
        let confirmed = self.table().reached_by_majority(counted);
        let Some(leader) = self.leading() else { return };
        let ready = |barrier: &Barrier| barrier.round.is_some_and(|round| round <= confirmed);
        let mut done = Vec::new();
        while leader.barriers.front().is_some_and(ready) {
            done.extend(leader.barriers.pop_front());
        }
        let is_next_due = !done.is_empty() && !leader.barriers.is_empty();
        let commit = self.commit;
        for barrier in done {
            self.end_barrier(barrier, Some(commit));
        }
        if is_next_due {
            self.begin_round();
        }
    }

    /// Fails the read barriers that no round confirmed in time.
    fn expire_barriers(&mut self) {
        let now = self.now;
        let Some(leader) = self.leading() else { return };
        let mut late = Vec::new();
        while leader.barriers.front().is_some_and(|barrier| barrier.until <= now) {
            late.extend(leader.barriers.pop_front());
        }
        for barrier in late {
            self.end_barrier(barrier, None);
        }
    }

    /// Reports the result of a read barrier to its origin. `None` means that it failed.
    fn end_barrier(&mut self, barrier: Barrier, index: Option<Index>) {
        let id = BarrierId(barrier.id);
        match (barrier.origin, index) {
            (Some(peer), index) => {
                self.send(peer, Message::ReadIndexReply { id: barrier.id, index });
            }
            (None, Some(index)) => self.outputs.push_back(Output::BarrierReady { id, index }),
            (None, None) => self.outputs.push_back(Output::BarrierFailed { id }),
        }
    }

    // --- leadership transfer (thesis §3.10) ---

    /// Begins to transfer leadership to `to`, or else to the active peer that has most of the log.
    pub(crate) fn lead_transfer(&mut self, to: Option<NodeId>) {
        let (now, me) = (self.now, self.config.node);
        let until = now.after(self.config.election_timeout_max);
        let active_since = self.config.election_timeout_max;
        if to == Some(me) {
            self.outputs.push_back(Output::TransferEnded { result: Ok(me) });
            return;
        }
        let voters = self.table().voters();
        let Some(leader) = self.leading() else { return };
        let best = || {
            let fit = |(node, peer): &(&NodeId, &Progress)| {
                let active = peer.active_at.is_some_and(|at| now.since(at) <= active_since);
                !peer.quarantined && active && voters.contains(**node)
            };
            let peers = leader.peers.iter().filter(fit);
            peers.max_by_key(|(_, peer)| peer.matched).map(|(node, _)| *node)
        };
        let target = to.or_else(best);
        let result = match target {
            _ if leader.transfer.is_some() => Err(TransferError::Busy),
            Some(to)
                if voters.contains(to)
                    && leader.peers.get(&to).is_some_and(|peer| !peer.quarantined) =>
            {
                Ok(to)
            }
            Some(_) | None => Err(TransferError::BadTarget),
        };
        match result {
            Ok(to) => {
                leader.transfer = Some(Transfer { to, until, asked: false });
                self.event(Event::TransferBegun { to });
                self.send_entries(to);
                self.maybe_hand_over();
            }
            Err(error) => self.outputs.push_back(Output::TransferEnded { result: Err(error) }),
        }
    }

    /// Asks the target of a transfer to campaign, once it has the whole log.
    fn maybe_hand_over(&mut self) {
        let last = self.log.last().index;
        let Some(leader) = self.leading() else { return };
        let Some(transfer) = &mut leader.transfer else {
            return;
        };
        let is_level = leader.peers.get(&transfer.to).is_some_and(|peer| peer.matched == last);
        if is_level && !transfer.asked {
            transfer.asked = true;
            let to = transfer.to;
            self.send(to, Message::TimeoutNow);
        }
    }

    // --- changes of the members (members.rs) ---

    /// Returns whether this leader may append an entry that changes the members. It must have
    /// committed an entry of its own term, and all earlier changes. The majorities before and after a
    /// change then have a node in common.
    fn may_change(&self) -> bool {
        let rules = self.config.rules;
        self.members.is_known()
            && (self.last_change() <= self.commit || rules.changes_at_once)
            && (self.committed_own_term() || rules.change_before_own_commit)
    }

    /// Returns the voters that would be missing after a change, if those that this leader hears are no
    /// majority then. The newcomer does not count, because it may fail at once. But a node that is
    /// alone cannot take in a second one otherwise.
    fn lacking_after(&self, after: &Table, newcomer: NodeId) -> NodeSet {
        let heard = self.heard(after);
        let is_alone = self.table().voters().len() == 1;
        let without = |node: &NodeId| is_alone || *node != newcomer || *node == self.config.node;
        if after.is_majority(heard.iter().filter(without).collect()) {
            return NodeSet::EMPTY;
        }
        after.voters().iter().filter(|node| !heard.contains(*node)).collect()
    }

    /// Handles an operator's request to change a slot.
    pub(crate) fn on_change_member(&mut self, node: NodeId, state: SlotState, fresh: bool) {
        match self.check_change(node, state, fresh) {
            Ok(kind) => {
                let (term, index) = (self.hard_state.term, self.log.last().index.next());
                self.outputs.push_back(Output::Accepted { pos: LogPos { term, index } });
                self.append_own(kind);
            }
            Err(reason) => self.outputs.push_back(Output::Refused { reason }),
        }
    }

    /// Returns the entry that changes a slot, or the reason why this node must not append it. A leader
    /// does not take itself out: it transfers its leadership, and the next leader can do it.
    fn check_change(
        &mut self,
        node: NodeId,
        state: SlotState,
        fresh: bool,
    ) -> Result<EntryKind, Refusal> {
        let Role::Leader(leader) = &self.role else {
            return Err(Refusal::NotLeader { leader: self.leader });
        };
        if leader.transfer.is_some() {
            return Err(Refusal::Transferring);
        }
        if !self.may_change() {
            return Err(Refusal::ChangePending);
        }
        let kind = EntryKind::Member { node, state, fresh };
        let mut after = self.table().clone();
        after.apply(kind);
        let missing = self.lacking_after(&after, node);
        if !missing.is_empty() {
            return Err(Refusal::NoQuorumAfter { missing });
        }
        if node == self.config.node && !after.has_voter(node, self.config.incarnation) {
            self.lead_transfer(None);
            return Err(Refusal::Transferring);
        }
        Ok(kind)
    }

    /// Makes a joining node a voter when it is level with this leader. If a committed entry has taken
    /// this leader out, it transfers its leadership.
    fn promote(&mut self) {
        let (now, last, interval) =
            (self.now, self.log.last().index, self.config.heartbeat_interval);
        let Role::Leader(leader) = &mut self.role else { return };
        let (at, was) = leader.level;
        if now.since(at) < interval {
            return;
        }
        leader.level = (now, last);
        let is_busy = leader.transfer.is_some();
        if is_busy || !self.may_change() {
            return;
        }
        if !self.votes() {
            self.lead_transfer(None);
            return;
        }
        let Role::Leader(leader) = &self.role else { return };
        let is_level = |node: &NodeId| {
            let peer = leader.peers.get(node);
            peer.is_some_and(|peer| !peer.quarantined && peer.matched >= was && was > Index::ZERO)
        };
        let joining =
            self.table().slots.iter().filter(|(_, slot)| slot.state == SlotState::Joining);
        if let Some(node) = joining.map(|(node, _)| *node).find(is_level) {
            // If too few of the others are heard, a later round tries again.
            if let Ok(kind) = self.check_change(node, SlotState::Voter, false) {
                self.append_own(kind);
            }
        }
    }

    /// Appends a Readmit entry (protocol RJ, step 3, docs/rejoin.md), unless the disk fills its slot
    /// already. A disk that is out is never readmitted: its earlier promises count for nothing, and it
    /// would not be quarantined.
    fn maybe_readmit(&mut self, node: NodeId, incarnation: Incarnation) {
        let is_known =
            self.table().is_filled_by(node, incarnation) || self.was_admitted_before(incarnation);
        if is_known || !self.may_change() {
            return;
        }
        let now = self.now;
        let again = now.after(self.config.election_timeout_max);
        let Some(leader) = self.leading() else { return };
        if leader.readmit_after.get(&node).is_some_and(|after| now < *after) {
            return;
        }
        leader.readmit_after.insert(node, again);
        let pos = self.append_own(EntryKind::Readmit { node, incarnation });
        self.event(Event::ReadmitAppended { node, pos });
    }
}
