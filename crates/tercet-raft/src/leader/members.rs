//! Changes of the members by a leader, one at a time (thesis §4.1): an operator's request, the vote
//! for a node that has caught up, and the readmission of a node that lost its state.
//! `../members.rs` has the table, and lists the rules.
//!
//! A *slot* is a member's number, and a *disk* (`Incarnation`) is the data directory that fills it.
//! A disk that no longer does is *out*, and a change with `fresh` takes it out. A *quarantined*
//! node has lost its state, and has no vote until a leader readmits it. A *round* is the number of
//! a heartbeat, which the replies repeat.

use crate::event::Event;
use crate::io::{Output, ProposalRefusal};
use crate::members::{SlotState, Table};
use crate::progress::Progress;
use crate::raft::{Raft, Role};
use crate::types::{EntryKind, Incarnation, Index, LogPos, NodeId, NodeSet};

impl Raft {
    /// Returns whether this leader may append an entry that changes the members. It must have
    /// committed an entry of its own term, and all earlier changes. The majorities before and after
    /// a change then have a node in common.
    fn may_change(&self) -> bool {
        let rules = self.config.rules;
        self.members.is_known()
            && (self.last_change() <= self.commit || rules.changes_at_once)
            && (self.committed_own_term() || rules.change_before_own_commit)
    }

    /// Checks that the voters which this leader hears are a majority of the table `after` a change.
    /// Returns the empty set if they are, and otherwise the voters that it does not hear. Only
    /// replies to `round` and later ones count, so with 0 all do.
    ///
    /// The newcomer does not count, because it may fail at once. The exception is a cluster with
    /// one voter, which could never take in a second one otherwise.
    fn lacking_after(&self, after: &Table, newcomer: NodeId, round: u64) -> NodeSet {
        let Role::Leader(leader) = &self.role else { return NodeSet::EMPTY };
        let is_recent =
            |node: &NodeId| leader.peers.get(node).is_none_or(|peer| peer.round >= round);
        let heard: NodeSet = self.heard(after).iter().filter(is_recent).collect();
        let is_alone = self.table().voters().len() == 1;
        let without = |node: &NodeId| is_alone || *node != newcomer || *node == self.config.node;
        if after.is_majority(heard.iter().filter(without).collect()) {
            return NodeSet::EMPTY;
        }
        after.voters().iter().filter(|node| !heard.contains(*node)).collect()
    }

    /// Handles an operator's request to change a slot.
    pub(crate) fn on_change_member(&mut self, kind: EntryKind, confirm: bool) {
        match self.check_change(kind, confirm) {
            Ok(()) => {
                let (term, index) = (self.hard_state.term, self.log.last().index.next());
                self.outputs.push_back(Output::Accepted { pos: LogPos { term, index } });
                self.append_own(kind);
            }
            Err(reason) => self.outputs.push_back(Output::Refused { reason }),
        }
    }

    /// Requires that a majority of the members `after` a change replies to a new heartbeat round.
    /// An earlier reply may be from a node that has died since. The first call starts the round and
    /// returns `Unconfirmed`, and the caller repeats its request. The replies may take one timeout.
    /// After three, the round is too old, and a new one starts.
    fn confirm(&mut self, after: &Table, node: NodeId) -> Result<(), ProposalRefusal> {
        let (now, timeout) = (self.now, self.timeout());
        let leader = self.leading().expect("a leader changes members");
        let Some((round, since)) =
            leader.confirming.filter(|(_, since)| now.since(*since) < timeout * 3)
        else {
            leader.confirming = Some((leader.round + 1, now));
            leader.heartbeat_at = now;
            return Err(ProposalRefusal::Unconfirmed);
        };
        let missing = self.lacking_after(after, node, round);
        if !missing.is_empty() && now.since(since) < timeout {
            return Err(ProposalRefusal::Unconfirmed);
        }
        self.leading().expect("it still leads").confirming = None;
        if missing.is_empty() { Ok(()) } else { Err(ProposalRefusal::NoQuorumAfter { missing }) }
    }

    /// Returns the reason why this node must not append a Member entry, if there is one. A leader
    /// does not take itself out: it transfers its leadership, and the next leader can do it.
    fn check_change(&mut self, kind: EntryKind, confirm: bool) -> Result<(), ProposalRefusal> {
        let EntryKind::Member { node, fresh, .. } = kind else { unreachable!("it changes a slot") };
        let Role::Leader(leader) = &self.role else {
            return Err(ProposalRefusal::NotLeader { leader: self.leader });
        };
        if leader.transfer.is_some() {
            return Err(ProposalRefusal::Transferring);
        }
        if !self.may_change() {
            return Err(ProposalRefusal::ChangePending);
        }

        let mut after = self.table().clone();
        after.apply(kind);
        let missing = self.lacking_after(&after, node, 0);
        if !missing.is_empty() {
            return Err(ProposalRefusal::NoQuorumAfter { missing });
        }
        if node == self.config.node && !after.has_voter(node, self.config.incarnation) {
            self.lead_transfer(None);
            return Err(ProposalRefusal::Transferring);
        }
        if confirm && (fresh || after.voters() != self.table().voters()) && after.voters().len() > 1
        {
            self.confirm(&after, node)?;
        }
        Ok(())
    }

    /// Makes a joining node a voter when it is level with this leader. If a committed entry has
    /// taken this leader out, it transfers its leadership.
    pub(super) fn promote(&mut self) {
        let (now, last, interval) =
            (self.now, self.log.last().index, self.config.heartbeat_interval);
        let Role::Leader(leader) = &mut self.role else { return };
        // The log ended at `was` at the time `at`. A node is level if it has that much one
        // heartbeat interval later.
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
            let kind = EntryKind::Member { node, state: SlotState::Voter, fresh: false };
            if self.check_change(kind, false).is_ok() {
                self.append_own(kind);
            }
        }
    }

    /// Appends a Readmit entry (protocol RJ, step 3, docs/internals/rejoin.md), unless the disk
    /// fills its slot already. A disk that is out is never readmitted: its earlier promises count
    /// for nothing, and it would not be quarantined.
    pub(super) fn maybe_readmit(&mut self, node: NodeId, incarnation: Incarnation) {
        // In the paper's profile, a new leader has no entry of its term yet. Without one it can
        // neither append a Readmit entry nor commit an earlier one. With frozen timers, a script of
        // the lab decides what is written.
        if self.log.last().term < self.hard_state.term && !self.config.election_timer_frozen {
            self.append_own(EntryKind::Noop);
        }
        let is_known =
            self.table().is_filled_by(node, incarnation) || self.was_admitted_before(incarnation);
        if is_known || !self.may_change() {
            return;
        }
        let now = self.now;
        let again = now.after(self.timeout());
        let Some(leader) = self.leading() else { return };
        if leader.readmit_after.get(&node).is_some_and(|after| now < *after) {
            return;
        }
        leader.readmit_after.insert(node, again);
        let pos = self.append_own(EntryKind::Readmit { node, incarnation });
        self.event(Event::ReadmitAppended { node, pos });
    }

    /// Begins to replicate to new members, and stops for those that are gone. If another disk fills
    /// a slot now, the entries that the earlier one acknowledged no longer count.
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
}
