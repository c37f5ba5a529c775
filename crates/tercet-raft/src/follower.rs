//! A node that does not lead: it stores the leader's entries, votes, and forwards read barriers.
//! Each reply waits until the write that it depends on is durable. `WriteId(0)` stands for no
//! write.
//!
//! - A *read barrier* asks the leader up to which index this node must have applied before it
//!   answers a linearizable read.
//! - A *round* is the number of a leader's heartbeat. A reply repeats it, which proves that the
//!   leader still led then. Round 0 proves nothing.
//! - A *slot* is a member's number, and a *disk* (`Incarnation`) is the data directory that fills
//!   it.
//! - A *quarantined* node has lost its state, and has no vote until a leader readmits it.
//! - The *base* is the last trimmed entry. The *floor* is the end of the log from which an operator
//!   has recovered the cluster.
//! - `config.rules` has the lab's switches, each of which breaks a rule of Raft. All are off
//!   otherwise.

use std::time::Duration;

use crate::event::{DropReason, Event};
use crate::io::{BarrierId, Output, TransferError};
use crate::members::Table;
use crate::message::{AppendOutcome, ConflictHint, DenyReason, Envelope, Message};
use crate::raft::{Quarantine, Raft, Role};
use crate::rules::Rules;
use crate::types::{EntryMeta, Incarnation, Index, LogPos, NodeId, Term, Time, WriteId};
use crate::violation::{Invariant, require};

/// The most election timeouts that a forwarded read barrier waits for the leader.
const FORWARDED_TIMEOUTS_MAX: u32 = 16;

impl Raft {
    /// Records contact with a leader of the current term, and follows it. Returns `false` if the
    /// sender cannot be the leader.
    fn hear_leader(&mut self, from: NodeId) -> bool {
        let other_leads = self.leader.is_some_and(|leader| leader != from);
        if matches!(self.role, Role::Leader(_)) || other_leads {
            // A term has at most one leader, and this node knows another one.
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return false;
        }
        self.become_follower(self.hard_state.term, Some(from));
        if let Some(heard) = self.heard_at.replace(self.now) {
            self.note_silence(self.now.since(heard));
        }
        self.hint.leader_lost = false;
        self.reset_election_timer();
        true
    }

    /// Processes an AppendEntries message (Figure 2). The acknowledgement names what is `counted`
    /// as a copy: it ends before a corrupt entry that may be uncommitted.
    pub(crate) fn on_append(
        &mut self,
        from: NodeId,
        mut prev: LogPos,
        mut entries: Vec<EntryMeta>,
        commit: Index,
        round: u64,
    ) {
        // In a genuine message the terms never fall, and only index 0 has term 0.
        let terms = || std::iter::once(prev.term).chain(entries.iter().map(|meta| meta.term));
        let ascending = terms().zip(terms().skip(1)).all(|(a, b)| a <= b && b > Term(0));
        let origin = (prev.index == Index::ZERO) == (prev.term == Term(0));
        if !ascending || !origin || terms().any(|term| term > self.hard_state.term) {
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        if !self.hear_leader(from) {
            return;
        }
        let base = self.log.base();
        if prev.index < base.index {
            // Every leader has what is committed, so the entries up to the base need no comparison.
            let trimmed = usize::try_from(base.index.0 - prev.index.0).unwrap_or(usize::MAX);
            entries.drain(..trimmed.min(entries.len()));
            prev = base;
        }
        if !self.log.contains(prev) {
            let hint = match self.log.term_at(prev.index) {
                None => ConflictHint::TooShort { last: self.log.last().index },
                Some(term) => ConflictHint::Term { term, first: self.log.run_start(prev.index) },
            };
            self.event(Event::AppendRejected { leader: from, prev, hint });
            self.answer_append(from, WriteId(0), round, AppendOutcome::Rejected { prev, hint });
            return;
        }
        // Entries that the log has already are left alone. A delayed message, which covers fewer
        // entries, must not truncate the log.
        let held = entries
            .iter()
            .zip(prev.index.0 + 1..)
            .take_while(|(meta, index)| self.log.term_at(Index(*index)) == Some(meta.term))
            .count();
        let covered = Index(prev.index.0 + entries.len() as u64);
        let first_new = Index(prev.index.0 + held as u64 + 1);
        let conflict = held < entries.len() && first_new <= self.log.last().index;
        let cuts_more = self.config.rules.truncate_always && covered < self.log.last().index;
        let truncate_from = match (conflict, cuts_more) {
            (true, _) => Some(first_new),
            (false, true) => Some(covered.next()),
            (false, false) => None,
        };
        if let Some(from_index) = truncate_from.filter(|from| *from <= self.commit) {
            // This can only happen while the lab has switched a rule off.
            let is_lab = self.config.rules != Rules::default();
            require(is_lab, Invariant::StateMachineSafety, || {
                format!(
                    "{} would truncate its log from entry {from_index} on, and entry {} is committed \
                     (leader {from}, term {})",
                    self.config.node, self.commit, self.hard_state.term
                )
            });
            self.event(Event::Violation { index: from_index });
            return;
        }
        if held < entries.len() || truncate_from.is_some() {
            entries.drain(..held);
            self.append(truncate_from, entries);
        }
        self.event(Event::AppendAccepted { leader: from, prev: prev.index, last: covered });
        self.learn_commit(commit.min(covered));
        let known = if self.agreed.0 == self.hard_state.term { self.agreed.1 } else { Index::ZERO };
        self.agreed = (self.hard_state.term, covered.max(known));
        let last = self.counted(covered);
        self.answer_append(from, self.write_of(last), round, AppendOutcome::Accepted { last });
        self.maybe_leave();
    }

    /// Processes the position `to` after which the leader's trimmed log begins, with the members
    /// there. If this node's log does not have that entry, all that is committed in it is among the
    /// trimmed entries (Log Matching). The log is then replaced as a whole.
    pub(crate) fn on_head(&mut self, from: NodeId, to: LogPos, table: Table) {
        if to.term > self.hard_state.term || to.index == Index::ZERO || to.term == Term(0) {
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        if !self.hear_leader(from) {
            return;
        }
        if to.index > self.log.base().index && !self.log.contains(to) {
            if to.index <= self.commit {
                let is_lab = self.config.rules != Rules::default();
                require(is_lab, Invariant::StateMachineSafety, || {
                    format!(
                        "{} has committed another entry than {to}, which leader {from} has trimmed",
                        self.config.node
                    )
                });
                self.event(Event::Violation { index: to.index });
                return;
            }
            self.begin_after(to, table);
        }
        self.learn_commit(to.index);
        self.answer_accepted(from, self.write_of(to.index), to.index);
        self.maybe_leave();
    }

    /// Acknowledges the log up to `last` without a message to reply to.
    pub(crate) fn answer_accepted(&mut self, to: NodeId, after: WriteId, last: Index) {
        self.answer_append(to, after, 0, AppendOutcome::Accepted { last });
    }

    fn answer_append(&mut self, to: NodeId, after: WriteId, round: u64, outcome: AppendOutcome) {
        let message = if let Role::Quarantined(_) = self.role {
            Message::LearnerReply { outcome: Some(outcome) }
        } else {
            Message::AppendReply { round, outcome }
        };
        self.send_after(after, to, self.hard_state.term, message);
    }

    /// Processes a heartbeat of the leader.
    pub(crate) fn on_heartbeat(&mut self, from: NodeId, commit: Index, round: u64) {
        if !self.hear_leader(from) {
            return;
        }
        let has = self.log.last().index;
        if commit > has && self.keeps_what_it_says() {
            // A leader's heartbeat names only entries that this incarnation has acknowledged to it,
            // and a node never truncates such entries in the same term. So this node has lost them.
            self.outputs.push_back(Output::Forgotten { acknowledged: commit, has });
            return;
        }
        self.learn_commit(commit.min(has));
        let message = if let Role::Quarantined(_) = self.role {
            Message::LearnerReply { outcome: None }
        } else {
            Message::HeartbeatReply { round }
        };
        self.send(from, message);
        self.maybe_leave();
    }

    /// Returns whether all rules are on that keep a node from losing acknowledged entries.
    const fn keeps_what_it_says(&self) -> bool {
        let rules = &self.config.rules;
        !rules.trust_wiped && !rules.truncate_always && !rules.speak_before_durable
    }

    /// Advances the commit index to the one that the leader reported, as far as this log is known
    /// to agree with the leader's.
    fn learn_commit(&mut self, commit: Index) {
        let term = self.hard_state.term;
        if let Role::Quarantined(quarantine) = &mut self.role {
            quarantine.told = quarantine.told.max((term, commit));
        }
        self.advance_commit(commit);
    }

    // --- votes ---

    /// Returns the reason to refuse a vote to a candidate of `term` whose log ends at `last`, if
    /// there is one.
    ///
    /// A vote is for a disk. If the disk of a slot was replaced while its node lives, both may have
    /// the whole log, and ask in the same term. After a restart, this node knows only the slot that
    /// it voted for, and refuses everyone who asks again in that term.
    fn reason_to_deny(
        &self,
        (from, disk): (NodeId, Incarnation),
        term: Term,
        last: LogPos,
    ) -> Option<DenyReason> {
        // All entries up to the floor count as committed. A voter whose log ends before it must
        // still refuse candidates that lack some of them.
        let own_last = self.log.last().max(self.config.floor);
        if term < self.hard_state.term {
            return Some(DenyReason::OldTerm);
        }
        let voted = self.hard_state.vote.filter(|_| term == self.hard_state.term);
        let is_for = |to: NodeId| to == from && self.voted_for == Some(disk);
        if let Some(to) = voted.filter(|to| !is_for(*to)) {
            return Some(DenyReason::AlreadyVoted { to });
        }
        // The term of the last entry decides, and then its index (§5.4.1).
        let is_behind = last < own_last;
        if is_behind && !self.config.rules.ignore_log_in_votes {
            return Some(DenyReason::OldLog { voter_last: own_last });
        }
        None
    }

    /// Refuses a pre-vote if this node is a pre-candidate with the same log and a lower slot.
    ///
    /// Without this rule, two nodes that start a pre-vote at the same time could grant it to each
    /// other, split the votes and lose an election timeout. The rule does not apply when this
    /// node's own pre-vote has timed out. Nor does it apply to a node that has already granted it:
    /// this node may be unable to get the other votes, and would then block all elections.
    fn goes_before(&self, from: NodeId, term: Term, last: LogPos) -> Option<DenyReason> {
        let is_due = self.running_election_timer().is_some_and(|at| at <= self.now);
        let asks = matches!(self.role, Role::PreCandidate { granted } if !granted.contains(from));
        let is_tie = term == self.hard_state.term.next() && last == self.log.last();
        (asks && !is_due && is_tie && self.config.node < from).then_some(DenyReason::Rival)
    }

    /// Processes a request for a pre-vote (thesis §9.6).
    pub(crate) fn on_pre_vote(
        &mut self,
        (from, disk): (NodeId, Incarnation),
        term: Term,
        last: LogPos,
    ) {
        let alive = self.alive_leader().map(|leader| DenyReason::LeaderAlive { leader });
        let denied = alive
            .or_else(|| self.reason_to_deny((from, disk), term, last))
            .or_else(|| self.goes_before(from, term, last));
        match denied {
            None => {
                // The other node goes first, so an early pre-vote of this node is cancelled. Its
                // election timer keeps running.
                self.hint.ask_at = None;
                self.event(Event::PreVoteGranted { to: from, term });
                if let Role::PreCandidate { .. } = self.role {
                    self.set_role(Role::Follower);
                }
            }
            Some(reason) => self.event(Event::PreVoteDenied { to: from, term, reason }),
        }
        if denied == Some(DenyReason::Rival) {
            // The other node now waits for this one's election. This node's own request to it may
            // be lost, so it is repeated.
            self.ask_for_pre_vote(from);
        }
        // A granted pre-vote names the term that was asked for. A refusal names this node's own
        // term, which may be higher than the pre-candidate's.
        let term = if denied.is_none() { term } else { self.hard_state.term };
        self.send_after(WriteId(0), from, term, Message::PreVoteReply { denied });
    }

    /// Processes a RequestVote message (Figure 2).
    pub(crate) fn on_vote(
        &mut self,
        (from, disk): (NodeId, Incarnation),
        term: Term,
        last: LogPos,
        transfer: bool,
    ) {
        self.event(Event::VoteRequested { from, term, last });
        let sticky = if transfer { None } else { self.alive_leader() };
        let alive = sticky
            .filter(|_| term > self.hard_state.term)
            .map(|leader| DenyReason::LeaderAlive { leader });
        let denied = alive.or_else(|| self.reason_to_deny((from, disk), term, last));
        match denied {
            None => {
                self.event(Event::VoteGranted { to: from, term });
                self.set_hard_state(term, Some(from));
                self.voted_for = Some(disk);
                self.reset_election_timer();
            }
            Some(reason) => self.event(Event::VoteDenied { to: from, term, reason }),
        }
        self.send(from, Message::VoteReply { denied });
    }

    /// Replies to a message of an older term, if its sender benefits from learning the newer one.
    ///
    /// The reply has the newer term, in which the sender may lead again. Each leader counts its
    /// rounds from the beginning, so the reply must not repeat a round of the older term.
    pub(crate) fn answer_old_term(&mut self, envelope: &Envelope) {
        let to = envelope.from;
        let denied = Some(DenyReason::OldTerm);
        match &envelope.message {
            Message::PreVote { last } => {
                self.on_pre_vote((to, envelope.from_incarnation), envelope.term, *last);
            }
            Message::Vote { last, .. } => {
                self.event(Event::VoteRequested { from: to, term: envelope.term, last: *last });
                let reason = DenyReason::OldTerm;
                self.event(Event::VoteDenied { to, term: envelope.term, reason });
                self.send(to, Message::VoteReply { denied });
            }
            Message::Append { prev, .. } | Message::Head { to: prev, .. } => {
                let hint = ConflictHint::TooShort { last: self.log.last().index };
                let outcome = AppendOutcome::Rejected { prev: *prev, hint };
                self.answer_append(to, WriteId(0), 0, outcome);
            }
            Message::Heartbeat { .. } => {
                if !matches!(self.role, Role::Quarantined(_)) {
                    self.send(to, Message::HeartbeatReply { round: 0 });
                }
            }
            // A node that has just left quarantine may have an older term.
            Message::Rejoin | Message::LearnerReply { .. } => {
                self.lead_receive(to, envelope.from_incarnation, &envelope.message);
            }
            Message::ReadIndex { id } => {
                self.send(to, Message::ReadIndexReply { id: *id, index: None });
            }
            Message::Fetch { pos } => self.on_fetch(to, *pos),
            Message::FetchReply { pos, outcome } => {
                let from = (to, envelope.from_incarnation);
                self.on_fetch_reply(from, envelope.term, *pos, *outcome);
            }
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::AppendReply { .. }
            | Message::HeartbeatReply { .. }
            | Message::TimeoutNow
            | Message::ReadIndexReply { .. } => {}
        }
    }

    /// Campaigns at once, because the leader is transferring its leadership (thesis §3.10).
    pub(crate) fn on_timeout_now(&mut self) {
        if matches!(self.role, Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. })
            && self.may_lead()
        {
            self.become_candidate(true);
        }
    }

    pub(crate) fn on_transfer(&mut self, to: Option<NodeId>) {
        if let Role::Leader(_) = self.role {
            self.lead_transfer(to);
        } else {
            let result = Err(TransferError::NotLeader);
            self.outputs.push_back(Output::TransferEnded { result });
        }
    }

    // --- reads ---

    /// Handles a read barrier of this node's driver. A follower forwards it to the leader.
    pub(crate) fn on_read_barrier(&mut self, id: BarrierId) {
        if let Role::Leader(_) = self.role {
            self.lead_barrier(None, id.0);
        } else if self.leader.is_none() {
            self.outputs.push_back(Output::BarrierFailed { id });
        } else {
            self.forwarded.waiting.push(id);
            self.ask_leader();
        }
    }

    /// Sends one request to the leader for all read barriers that are waiting. Only one request is
    /// in flight at a time.
    fn ask_leader(&mut self) {
        let Some(leader) = self.leader else { return };
        if self.forwarded.asked.is_some() || self.forwarded.waiting.is_empty() {
            return;
        }
        self.forwarded.next_id += 1;
        let id = self.forwarded.next_id;
        let ids = std::mem::take(&mut self.forwarded.waiting);
        self.forwarded.asked = Some((id, ids, self.now));
        self.send(leader, Message::ReadIndex { id });
    }

    /// Returns the deadline of the request in flight to the leader.
    pub(crate) fn forwarded_until(&self) -> Option<Time> {
        let (.., since) = self.forwarded.asked.as_ref()?;
        Some(since.after(self.config.election_timeout_max.max(self.forwarded.timeout)))
    }

    /// Fails the barriers whose request has timed out. The next one gets twice the time, because
    /// the leader may be far away.
    pub(crate) fn expire_forwarded(&mut self) {
        if self.forwarded_until().is_some_and(|until| until <= self.now) {
            let configured = self.config.election_timeout_max;
            self.set_forwarded_timeout(configured.max(self.forwarded.timeout));
            self.fail_forwarded();
        }
    }

    fn set_forwarded_timeout(&mut self, took: Duration) {
        if self.is_modern() {
            self.forwarded.timeout =
                (took * 2).min(self.config.election_timeout_max * FORWARDED_TIMEOUTS_MAX);
        }
    }

    pub(crate) fn on_read_index_reply(&mut self, id: u64, index: Option<Index>) {
        if self.forwarded.asked.as_ref().is_none_or(|(asked, ..)| *asked != id) {
            return;
        }
        let (_, ids, since) = self.forwarded.asked.take().expect("looked at above");
        self.set_forwarded_timeout(self.now.since(since));
        for id in ids {
            self.outputs.push_back(match index {
                Some(index) => Output::BarrierReady { id, index },
                None => Output::BarrierFailed { id },
            });
        }
        self.ask_leader();
    }

    // --- quarantine (protocol RJ, docs/internals/rejoin.md) ---

    /// Asks all peers to readmit this quarantined node (step 3). Only the leader acts on it.
    pub(crate) fn ask_to_rejoin(&mut self) {
        let Role::Quarantined(quarantine) = &mut self.role else {
            return;
        };
        quarantine.ask_at = self.now.after(self.config.election_timeout_min);
        self.event(Event::RejoinAsked { incarnation: self.config.incarnation });
        // The log of this node may be too old to name the leader.
        let mut to = self.peers();
        self.leader.map(|leader| to.insert(leader));
        for peer in to.iter() {
            self.send(peer, Message::Rejoin);
        }
    }

    /// Takes the last step out of quarantine when its conditions hold (step 5). This node's log
    /// must be durable, and agree with the leader's, up to a Readmit entry with exactly this
    /// incarnation. The leader of the current term must have reported that entry as committed.
    pub(crate) fn maybe_leave(&mut self) {
        let Role::Quarantined(quarantine) = self.role else {
            return;
        };
        let (me, term) = (self.config.node, self.hard_state.term);
        let base = self.log.base().index;
        let by = self.members.readmitted_at(me, self.config.incarnation, base);
        let (Some(index), Some(leader)) = (by, self.leader) else {
            return;
        };
        let pos = LogPos { term: self.log.term_at(index).expect("it is in the log"), index };
        match quarantine.leaving {
            Some((write, pos)) => {
                if self.is_durable(write) {
                    self.outputs.push_back(Output::Admit { pos });
                }
            }
            None => {
                let (told_term, told) = quarantine.told;
                let is_committed = told >= index;
                let holds_all = self.durable >= index && !self.is_faulty_up_to(index);
                if told_term == term && is_committed && holds_all {
                    // The node votes for the current leader, so it cannot help another candidate to
                    // win this term. This holds whatever vote the lost disk contained.
                    let write = self.set_hard_state(term, Some(leader));
                    self.role =
                        Role::Quarantined(Quarantine { leaving: Some((write, pos)), ..quarantine });
                }
            }
        }
    }

    /// Ends the quarantine, because the node's identity durably says that it is a voter.
    pub(crate) fn on_admitted(&mut self) {
        let Role::Quarantined(Quarantine { leaving: Some((_, pos)), .. }) = self.role else {
            return;
        };
        self.set_role(Role::Follower);
        self.reset_election_timer();
        self.event(Event::Readmitted { pos });
        // This is the first reply that counts. It shows the leader that this node is a voter again.
        if let Some(leader) = self.leader {
            self.send(leader, Message::HeartbeatReply { round: 0 });
        }
    }
}
