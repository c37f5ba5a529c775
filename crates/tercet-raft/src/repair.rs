//! Repair of entries whose bytes are corrupt on this node's disk. The node either gets a copy from
//! a peer, or learns that the entry was never committed (Alagappan et al., "Protocol-Aware Recovery
//! for Consensus-Based Storage", FAST 2018).
//!
//! ```text
//!   node with (term, index) corrupt                    peer
//!     ── Fetch (term, index) ─────────────────────────►  its copy is intact    → Whole
//!                                                        its copy is corrupt   → Damaged
//!     ◄───────────────────────────── FetchReply ───────  it has no such entry  → Absent
//!                                                        it has trimmed it     → Trimmed
//! ```
//! A corrupt entry keeps its place in the log. It counts when logs are compared in an election, so
//! that an entry that may be committed is never voted away. It does not count as a copy: while it
//! may be uncommitted, the node acknowledges neither this entry nor later ones.
//!
//! One intact copy is enough, from any node, because a term and an index identify an entry (Log
//! Matching).
//!
//! Only a leader can find out that *no* node needs the entry. A majority must reply, in the
//! leader's term or a later one, that they do not have it. A committed entry is never missing on a
//! majority, and these nodes can no longer acknowledge the entry to a leader of an earlier term.
//! The leader then steps down, so that it proposes nothing more in this term, and truncates its log
//! at this entry. A quarantined node never replies Absent, because it may have had the entry before
//! it lost its state.
//!
//! An entry that a peer has trimmed was committed. This node trims it, too, when it learns that the
//! others have done so.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::event::Event;
use crate::io::{FaultyEntry, Output, RoleKind};
use crate::message::{FetchOutcome, Message};
use crate::raft::{Raft, Role};
use crate::types::{
    EntryKind, EntryMeta, Incarnation, Index, LogPos, NodeId, NodeSet, Term, Time, WriteId,
};

/// The maximum number of entries that are requested at the same time.
const WINDOW: usize = 16;
/// The number of election timeouts for which a leader waits for its corrupt entries before it steps
/// down. It doubles each time, up to `PATIENCE_DOUBLINGS_MAX` times.
const PATIENCE: u32 = 4;
const PATIENCE_DOUBLINGS_MAX: u32 = 8;

/// The corrupt entries of this node's log.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Repairs {
    wanted: BTreeMap<Index, Wanted>,
    /// The time since which a leader has waited without a successful repair.
    waiting_since: Option<Time>,
    /// The number of times that this node stepped down since the last successful repair.
    given_up: u32,
}

/// The search for a copy of one entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Wanted {
    /// The peer that was asked last.
    asked: Option<NodeId>,
    /// The time at which the next peer is asked.
    ask_at: Time,
    /// The peers that do not have the entry, according to replies sent in `term` or later.
    absent: NodeSet,
    term: Term,
    /// The peers whose copies are corrupt, too.
    damaged: NodeSet,
}

impl Wanted {
    const fn new(ask_at: Time) -> Self {
        Self { asked: None, ask_at, absent: NodeSet::EMPTY, term: Term(0), damaged: NodeSet::EMPTY }
    }
}

impl Repairs {
    pub(crate) fn new(faulty: impl IntoIterator<Item = Index>, now: Time) -> Self {
        let wanted = faulty.into_iter().map(|index| (index, Wanted::new(now))).collect();
        Self { wanted, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Forgets which peers do not have an entry.
    pub(crate) fn forget_answers(&mut self) {
        for wanted in self.wanted.values_mut() {
            wanted.absent = NodeSet::EMPTY;
        }
    }

    pub(crate) fn truncate(&mut self, from: Index) {
        self.wanted.split_off(&from);
    }

    /// Forgets the entries up to `to`, which were trimmed.
    pub(crate) fn trim(&mut self, to: Index) {
        self.wanted = self.wanted.split_off(&to.next());
    }

    pub(crate) fn last(&self) -> Option<Index> {
        self.wanted.last_key_value().map(|(index, _)| *index)
    }

    /// Returns the lowest corrupt entry after `after` and up to `last`.
    fn first_behind(&self, after: Index, last: Index) -> Option<Index> {
        self.wanted.range(after.next()..).next().map(|(index, _)| *index).filter(|at| *at <= last)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        self.wanted.values().take(WINDOW).map(|wanted| wanted.ask_at).min()
    }
}

impl Raft {
    /// Returns the corrupt entries, each with the replies of the peers that were asked for it.
    pub(crate) fn faulty_status(&self) -> Vec<FaultyEntry> {
        let status = |(index, wanted): (&Index, &Wanted)| FaultyEntry {
            pos: self.pos_at(*index),
            absent_on: wanted.absent,
            damaged_on: wanted.damaged,
        };
        self.repairs.wanted.iter().map(status).collect()
    }

    /// Returns the number of entries that are known to be corrupt on this node.
    pub fn faulty_count(&self) -> usize {
        self.repairs.wanted.len()
    }

    /// Returns whether this entry is known to be corrupt on this node.
    pub fn is_faulty(&self, index: Index) -> bool {
        self.repairs.wanted.contains_key(&index)
    }

    /// Returns the first corrupt entry that no member has intact, and that may be committed. Only an
    /// operator can end the wait for it.
    pub fn unrepairable(&self) -> Option<Index> {
        // A quarantined peer does not reply unless it has the entry.
        let is_without = |peer, index| {
            let Role::Leader(leader) = &self.role else { return false };
            leader.peers.get(&peer).is_some_and(|peer| peer.quarantined && peer.stored() < index)
        };
        let is_hopeless = |(index, Wanted { absent, damaged, .. }): &(&Index, &Wanted)| {
            let lacks =
                |peer| absent.contains(peer) || damaged.contains(peer) || is_without(peer, **index);
            self.peers().iter().all(lacks) && !self.table().is_majority(*absent)
        };
        self.repairs.wanted.iter().take(WINDOW).find(is_hopeless).map(|(index, _)| *index)
    }

    /// Returns whether a corrupt entry keeps this node from acknowledging the entries after it.
    pub fn is_blocked_by_damage(&self) -> bool {
        self.counted(self.log.last().index) < self.log.last().index
    }

    /// Returns whether this leader's first corrupt entry has no intact copy on a majority, nor on any
    /// other voter that answers. Unlike [`Self::unrepairable`], it waits for no member that is down.
    pub fn finds_no_copy(&self) -> bool {
        self.repairs.wanted.values().next().is_some_and(|wanted| {
            let peers = wanted.damaged.iter().chain(wanted.absent.iter());
            let without: NodeSet = peers.chain([self.config.node]).collect();
            self.table().is_majority(without)
                && self.responsive_voters().iter().all(|voter| without.contains(voter))
        })
    }

    fn pos_at(&self, index: Index) -> LogPos {
        LogPos { term: self.log.term_at(index).expect("a damaged entry is in the log"), index }
    }

    /// Returns the index up to which this node's log counts as a copy, if it agrees with the
    /// leader's up to `last`. The copy ends before the first corrupt entry that may be uncommitted.
    pub(crate) fn counted(&self, last: Index) -> Index {
        self.repairs.first_behind(self.commit, last).map_or(last, Index::prev)
    }

    /// Returns whether an entry up to `last` is corrupt.
    pub(crate) fn is_faulty_up_to(&self, last: Index) -> bool {
        self.repairs.first_behind(Index::ZERO, last).is_some()
    }

    /// Records that a read found this entry corrupt, and asks for a copy.
    pub(crate) fn on_faulty(&mut self, index: Index) {
        let is_known = self.repairs.wanted.contains_key(&index);
        if is_known || index <= self.log.base().index || index > self.log.last().index {
            return;
        }
        self.repairs.wanted.insert(index, Wanted::new(self.now));
        self.event(Event::EntryDamaged { pos: self.pos_at(index) });
        self.ask_for_repairs();
    }

    /// Records that this entry is intact and durable again.
    pub(crate) fn on_repaired(&mut self, index: Index, kind: EntryKind) {
        if self.repairs.wanted.remove(&index).is_none() {
            return;
        }
        self.repairs.waiting_since = None;
        self.repairs.given_up = 0;
        self.event(Event::EntryRepaired { pos: self.pos_at(index) });
        if self.note_change(index, kind) {
            self.lead_members();
        }
        self.count_again();
        self.maybe_leave();
        self.ask_for_repairs();
    }

    /// Raises the commit index, if a corrupt entry keeps this node from counting up to `pos`.
    pub(crate) fn on_known_committed(&mut self, pos: LogPos) {
        let is_blocked = self.log.contains(pos) && self.counted(pos.index) < pos.index;
        if is_blocked && self.role() != RoleKind::Quarantined {
            self.advance_commit(pos.index);
            self.count_again();
        }
    }

    /// Lets the entries count as copies that a corrupt one has held back.
    fn count_again(&mut self) {
        let (term, agreed) = self.agreed;
        match (&self.role, self.leader) {
            (Role::Leader(_), _) => self.lead_repaired(),
            (_, Some(leader)) if term == self.hard_state.term => {
                self.answer_agreed(leader, agreed);
            }
            _ => {}
        }
    }

    pub(crate) fn repair_timeout(&mut self) {
        self.ask_for_repairs();
        self.maybe_give_up();
    }

    /// Asks for copies of the first corrupt entries. For each of them it asks one peer at a time,
    /// beginning with the leader.
    fn ask_for_repairs(&mut self) {
        if self.repairs.is_empty() {
            return;
        }
        // The corrupt entry may be the one that made the leader a member.
        let leader = self.leader.filter(|leader| *leader != self.config.node);
        let peers: NodeSet = self.peers().iter().chain(leader).collect();
        let mut order: Vec<NodeId> = peers.iter().collect();
        order.sort_by_key(|peer| Some(*peer) != self.leader);
        let (now, again) = (self.now, self.now.after(self.config.heartbeat_interval));
        let due: Vec<Index> = self
            .repairs
            .wanted
            .iter()
            .take(WINDOW)
            .filter(|(_, wanted)| wanted.ask_at <= now)
            .map(|(index, _)| *index)
            .collect();
        for index in due {
            let wanted = self.repairs.wanted.get_mut(&index).expect("looked up above");
            let after = order.iter().position(|peer| Some(*peer) == wanted.asked);
            wanted.ask_at = again;
            let Some(peer) = order.iter().cycle().nth(after.map_or(0, |at| at + 1)).copied() else {
                // The only member of a cluster has no peers.
                continue;
            };
            wanted.asked = Some(peer);
            let pos = self.pos_at(index);
            self.send(peer, Message::Fetch { pos });
        }
    }

    /// Replies to a peer that asks for a copy of an entry.
    pub(crate) fn on_fetch(&mut self, from: NodeId, pos: LogPos) {
        let is_quarantined = self.role() == RoleKind::Quarantined;
        let is_trimmed = pos.index > Index::ZERO && pos.index <= self.log.base().index;
        let outcome = if is_trimmed {
            FetchOutcome::Trimmed
        } else if pos.index == Index::ZERO || !self.log.contains(pos) {
            FetchOutcome::Absent
        } else if self.repairs.wanted.contains_key(&pos.index) {
            FetchOutcome::Damaged
        } else {
            let entry = EntryMeta { term: pos.term, kind: EntryKind::Payload };
            let outcome = FetchOutcome::Whole(entry);
            let message = Message::FetchReply { pos, outcome };
            let envelope = self.envelope(from, self.hard_state.term, message);
            self.outputs.push_back(Output::SendFetched { envelope, pos });
            return;
        };
        if !is_quarantined {
            self.send(from, Message::FetchReply { pos, outcome });
        }
    }

    /// Processes a reply to a request for a copy. `term` is the sender's term. A copy is right whoever
    /// sends it, but that an entry is missing counts only from a disk in the table.
    pub(crate) fn on_fetch_reply(
        &mut self,
        (from, disk): (NodeId, Incarnation),
        term: Term,
        pos: LogPos,
        outcome: FetchOutcome,
    ) {
        let (own_term, peers) = (self.hard_state.term, self.peers());
        let is_counted = self.is_counted(from, disk);
        let later = self.now.after(self.config.election_timeout_max);
        if !self.log.contains(pos) {
            return;
        }
        let Some(wanted) = self.repairs.wanted.get_mut(&pos.index) else {
            return;
        };
        if wanted.term < own_term {
            // A peer that did not have the entry may have received it since from the leader of this
            // term.
            wanted.term = own_term;
            wanted.absent = NodeSet::EMPTY;
        }
        match outcome {
            FetchOutcome::Whole(_) => {
                self.outputs.push_back(Output::Repair { pos });
                return;
            }
            FetchOutcome::Absent if term < own_term || !is_counted => {
                // This reply does not count: the peer may still acknowledge the entry to the leader
                // of its older term. It is asked again later.
                return;
            }
            FetchOutcome::Absent => {
                wanted.absent.insert(from);
                wanted.damaged.remove(from);
            }
            FetchOutcome::Damaged => {
                wanted.damaged.insert(from);
                wanted.absent.remove(from);
            }
            FetchOutcome::Trimmed => {
                // A leader's log has every entry that was committed before its term, so this is the
                // entry that the peer had. It no longer keeps later ones from being counted.
                if term <= own_term && self.role() == RoleKind::Leader {
                    self.advance_commit(pos.index);
                    // This node trims the entry only when it knows that the trim is committed. That
                    // needs an entry of its own term, and it may refuse clients until then.
                    if self.log.last().term < own_term {
                        self.append_own(EntryKind::Noop);
                    }
                    self.lead_durable();
                }
                return;
            }
        }
        let has_said = |peer| wanted.absent.contains(peer) || wanted.damaged.contains(peer);
        let has_asked_all = peers.iter().all(has_said);
        let absent = wanted.absent;
        if wanted.asked == Some(from) {
            wanted.ask_at = if has_asked_all { later } else { self.now };
        }
        if self.table().is_majority(absent) && self.role() == RoleKind::Leader {
            self.drop_never_committed(pos);
        } else {
            self.ask_for_repairs();
        }
    }

    /// Steps down and removes an entry that is missing on a majority, so it was never committed.
    /// The head of this file gives the reason.
    fn drop_never_committed(&mut self, pos: LogPos) {
        if pos.index <= self.commit {
            // A committed entry is never removed. It can only be missing on a majority if a rule is
            // broken.
            return;
        }
        self.event(Event::NeverCommitted { pos });
        self.become_follower(self.hard_state.term, None);
        self.append(Some(pos.index), Vec::new());
    }

    /// Steps down if this leader has waited too long for its corrupt entries. Another leader may
    /// reach a copy that this one cannot reach.
    fn maybe_give_up(&mut self) {
        if self.role() != RoleKind::Leader || self.repairs.is_empty() || self.peers().is_empty() {
            self.repairs.waiting_since = None;
            return;
        }
        let since = *self.repairs.waiting_since.get_or_insert(self.now);
        let doublings = self.repairs.given_up.min(PATIENCE_DOUBLINGS_MAX);
        let patience: Duration = self.config.election_timeout_max * PATIENCE * 2_u32.pow(doublings);
        if self.now.since(since) < patience {
            return;
        }
        self.repairs.waiting_since = None;
        self.repairs.given_up += 1;
        self.event(Event::RepairGivenUp { term: self.hard_state.term });
        self.become_follower(self.hard_state.term, None);
        self.election_at = self.now.after(self.config.election_timeout_max * PATIENCE);
    }

    /// Acknowledges to the leader again how far this log agrees with its own.
    fn answer_agreed(&mut self, leader: NodeId, agreed: Index) {
        let last = self.counted(agreed);
        let write: WriteId = self.write_of(last);
        self.answer_accepted(leader, write, last);
    }
}
