//! The observer of a run: checks the invariants after every event. It looks at the nodes' events,
//! at their messages, and at the durable state of their disks.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::observer::{Observer, check_log_matching};
use tercet_raft::{
    DenyReason, DropReason, Event, Incarnation, Index, Invariant, LogPos, NodeId, NodeSet, Raft,
    RoleKind, Table, Term, Violation, invariants, quorum,
};
use tercet_replica::gate::MessageKind;
use tercet_replica::{
    Fatal, Identity, IdentityState, LoggedContent, Notice, NoticeKind, Submitted,
};
use tercet_wal::{CrashSurvival, Entry, MemDisk, StoredHardState, Wal};

use super::roster::Roster;
use super::run::Found;
use super::sometimes::Met;
use crate::network::Said;
use crate::world::{What, World, WorldEvent};

/// One in this many answers to AppendEntries is compared with the sender's disk.
const ANSWERS: u64 = 40;
/// One in this many acknowledgements is compared with the disks of all nodes.
const ACKNOWLEDGEMENTS: u64 = 12;

/// An entry that a leader has committed.
#[derive(Debug)]
struct Committed {
    by: NodeId,
    index: Index,
    term: Term,
}

/// An observer that checks a world after every event.
#[derive(Debug, Default)]
pub struct Watch {
    pub(crate) met: Met,
    observer: Observer,
    /// The tables of the members, if operators change them.
    roster: Option<Roster>,
    /// The incarnation with which each node had its last event.
    disks: BTreeMap<NodeId, Incarnation>,
    /// The last entry that each node has trimmed.
    bases: BTreeMap<NodeId, Index>,
    /// The nodes that have trimmed their logs, and whose heads are still to be checked.
    trimmed: Vec<NodeId>,
    /// The nodes that asked for votes in each term.
    candidates: BTreeMap<u64, BTreeSet<NodeId>>,
    /// The highest index that each node has applied, with its incarnation at that time.
    applied: BTreeMap<NodeId, (Incarnation, Index)>,
    /// The candidate that got the vote of each node in each term.
    votes: BTreeMap<(NodeId, Incarnation, Term), NodeId>,
    /// The highest term in which each node has sent a message, with its incarnation and the
    /// message's kind.
    terms: BTreeMap<NodeId, (Incarnation, Term, MessageKind)>,
    /// The nodes whose state was removed and that are not readmitted yet, with the incarnation that
    /// lost it.
    quarantined: BTreeMap<NodeId, Option<Incarnation>>,
    /// The nodes whose disk is going to fail. They may stop by themselves.
    failing: BTreeSet<NodeId>,
    /// The nodes whose log may be corrupt, with their incarnation. After a crash during a write, a
    /// node cannot always know which entries it had acknowledged (docs/internals/wal-format.md, "What a crash
    /// leaves").
    suspects: BTreeMap<NodeId, Option<Incarnation>>,
    /// The nodes that restarted with corrupt entries. Until these are repaired or dropped, the
    /// nodes count as if they had lost their state.
    damaged: BTreeSet<NodeId>,
    /// The nodes whose `values.log` was edited. It may have lines that the log lacks.
    edited: BTreeSet<NodeId>,
    /// The nodes whose log was once replaced by an older copy. Their `values.log` may have such
    /// lines, too.
    rolled_back: BTreeSet<NodeId>,
    /// The nodes whose `values.log` proves that their log is an older copy, and that have not
    /// reported it yet.
    silent: BTreeSet<NodeId>,
    /// The leader that is transferring its leadership, and the target.
    transfer: Option<(NodeId, NodeId)>,
    /// The last leader that was elected with corrupt entries, and its term.
    elected_damaged: Option<(NodeId, Term)>,
    /// The number of answers to AppendEntries so far.
    answers: u64,
    /// The number of acknowledgements so far.
    acknowledgements: u64,
    /// One in this many commits of a leader is compared with the disks; 0 compares none.
    lookups: u64,
    /// The number of commits by leaders so far.
    commits: u64,
    /// The commits that are still to be compared with the disks.
    to_look_up: Vec<Committed>,
}

/// The durable state of a node: what a power cut at this moment would leave.
struct DurableState {
    wal: Wal<MemDisk>,
    hard_state: StoredHardState,
}

impl DurableState {
    fn of(world: &mut World, id: NodeId) -> Option<Self> {
        let options = world.config().wal();
        let mut disk: MemDisk = world.disk(id).after_crash(CrashSurvival::None);
        let (wal, recovered) = Wal::open(&mut disk, options).ok()?;
        Some(Self { wal, hard_state: recovered.hard_state })
    }

    /// Returns the number of records in the log.
    fn records(&self) -> u64 {
        let last = self.wal.last_index();
        match last {
            0 => 0,
            // Only the trimmed entries are known, and they were committed.
            _ if last < self.wal.first_index() => u64::MAX,
            _ => self.wal.header(last).map_or(0, |h| h.next_seq() - 1),
        }
    }

    /// Returns whether the log has the entry with this index and term. Trimmed entries count.
    fn holds(&self, index: u64, term: u64) -> bool {
        index < self.wal.first_index()
            || index <= self.wal.last_index()
                && self.wal.header(index).is_ok_and(|header| header.term == term)
    }
}

/// Checks that a node that becomes a voter again is the incarnation that a committed Readmit entry
/// names.
fn look_at_readmission(world: &World, id: NodeId, pos: LogPos) -> Found {
    let replica = world.replica(id);
    let own = replica.map(|replica| replica.identity().incarnation);
    let raft = replica.and_then(|replica| replica.raft());
    let admitted = raft.and_then(|raft| raft.table_at(pos.index).disk(id));
    if raft.is_some_and(|raft| raft.commit() < pos.index) {
        let text = format!("{id} votes again by {pos}, which is not committed");
        return Err(Violation::new(Invariant::Quarantine, text));
    }
    if own != admitted {
        let text = format!("{id} votes again as {own:?}, and {admitted:?} is admitted");
        return Err(Violation::new(Invariant::Quarantine, text));
    }
    Ok(())
}

/// Returns the identity on a node's disk, whether the node is running or not.
pub(crate) fn identity(world: &mut World, id: NodeId) -> Option<Identity> {
    Identity::load(world.disk(id)).ok().flatten().map(|(identity, _)| identity)
}

impl Watch {
    pub(crate) fn new(lookups: u64, changes_members: bool) -> Self {
        Self { lookups, roster: changes_members.then(Roster::default), ..Self::default() }
    }

    /// Counts an occurrence of a fault or of a rare state.
    pub(crate) fn count(&mut self, what: &'static str) {
        *self.met.entry(what).or_default() += 1;
    }

    // --- which nodes have their state ---

    /// Records that a node's state is being removed. `had` is the identity that loses it.
    pub fn quarantine(&mut self, id: NodeId, had: Option<&Identity>) {
        self.quarantined.insert(id, had.map(|identity| identity.incarnation));
    }

    /// Returns how many nodes are without their state, or may be soon. Readmitted nodes do not
    /// count.
    pub(crate) fn quarantined(&mut self, world: &World) -> usize {
        if let Some(roster) = &mut self.roster {
            roster.note_machines(world);
        }
        let now = |id: NodeId| world.replica(id).map(|replica| replica.identity());
        // A running node may have noticed by itself that its state is lost. It then has a new
        // incarnation.
        let noticed: Vec<NodeId> = self
            .suspects
            .iter()
            .filter(|(id, had)| {
                now(**id).is_some_and(|identity| Some(identity.incarnation) != **had)
            })
            .map(|(id, _)| *id)
            .collect();
        for id in noticed {
            let had = self.suspects.remove(&id).flatten();
            self.quarantined.insert(id, had);
        }
        self.quarantined.retain(|id, had| {
            !now(*id).is_some_and(|identity| {
                identity.state == IdentityState::Voter && Some(identity.incarnation) != *had
            })
        });
        self.damaged.retain(|id| {
            world.status(*id).is_none_or(|raft| !raft.faulty.is_empty())
                || has_corrupt_entry(world, *id)
        });
        let all = self.quarantined.keys().chain(self.suspects.keys()).chain(&self.damaged);
        all.collect::<BTreeSet<_>>().len()
    }

    /// Returns whether a node is without its state, or may be.
    pub(crate) fn is_quarantined(&self, id: NodeId) -> bool {
        self.quarantined.contains_key(&id)
            || self.suspects.contains_key(&id)
            || self.damaged.contains(&id)
    }

    /// Returns whether a fault may remove the state of this node. At most a minority may be without
    /// its state at any time.
    pub(crate) fn may_lose(&mut self, world: &World, id: NodeId) -> bool {
        let lost = self.quarantined(world);
        let is_borne = match &self.roster {
            None => lost < usize::from(world.config().nodes - 1) / 2,
            Some(roster) => {
                let is_lost = |other| other == id || self.is_quarantined(other);
                roster.table().is_some_and(|table| roster.fills(table, id))
                    && roster.tables().all(|table| roster.bears(table, is_lost))
            }
        };
        is_borne && !self.is_quarantined(id)
    }

    /// Returns whether a majority of these members has its state.
    pub(crate) fn bears(&mut self, world: &World, table: &Table) -> bool {
        self.quarantined(world);
        self.roster.as_ref().is_some_and(|roster| roster.bears(table, |id| self.is_quarantined(id)))
    }

    /// Returns the committed members, if operators change them.
    pub(crate) fn members(&self) -> Option<&Table> {
        self.roster.as_ref()?.table()
    }

    /// Records the changes of the members in a node's log. Each commit of one is looked up on the
    /// disks.
    pub(crate) fn note_members(&mut self, world: &World, id: NodeId) {
        if let Some(roster) = &mut self.roster
            && let Some(raft) = world.replica(id).and_then(|replica| replica.raft())
            && roster.note(raft)
            && let Some(term) = raft.term_at(raft.commit())
        {
            self.count("a change of the members committed");
            self.to_look_up.push(Committed { by: id, index: raft.commit(), term });
        }
    }

    /// Returns what may survive of the unsynced data in a crash.
    ///
    /// If a random part survives, the node can lose its state, or an entry that no other node has.
    /// This is allowed only if the cluster tolerates it. It is never allowed while
    /// `Rules::trust_wiped` is on, because the node would stay quarantined.
    pub(crate) fn may_survive(
        &mut self,
        world: &mut World,
        id: NodeId,
        survive: CrashSurvival,
    ) -> CrashSurvival {
        if !matches!(survive, CrashSurvival::Random(_)) {
            return survive;
        }
        if world.config().rules.trust_wiped || !self.may_lose(world, id) {
            return CrashSurvival::None;
        }
        // A node that is down has an identity on its disk. Without it, the node would count as
        // readmitted as soon as it starts.
        let known = world.replica(id).map(|replica| replica.identity().clone());
        let had = known.or_else(|| identity(world, id));
        self.suspect(id, had.as_ref());
        survive
    }

    /// Records that a node's disk is going to fail, so that the node may stop.
    pub(crate) fn expect_stop(&mut self, id: NodeId) {
        self.failing.insert(id);
    }

    /// Records that a node's log may be corrupt.
    pub(crate) fn suspect(&mut self, id: NodeId, had: Option<&Identity>) {
        self.suspects.entry(id).or_insert(had.map(|identity| identity.incarnation));
    }

    /// Records that a running node has found corrupt entries. A start does not read all of a long log.
    pub(crate) fn note_damage(&mut self, id: NodeId) {
        self.damaged.insert(id);
    }

    /// Returns whether a node's disk is going to fail.
    pub(crate) fn is_failing(&self, id: NodeId) -> bool {
        self.failing.contains(&id)
    }

    /// Records that a node's disk is not going to fail after all.
    pub(crate) fn expect_no_stop(&mut self, id: NodeId) {
        self.failing.remove(&id);
    }

    /// Finds out, after a node's start, whether damage to its log cost it entries or all of its
    /// state.
    ///
    /// The question stays open if the node's disk is still going to fail.
    pub(crate) fn note_start(&mut self, world: &World, id: NodeId) {
        if self.failing.contains(&id) {
            return;
        }
        let Some(had) = self.suspects.remove(&id) else { return };
        if world.status(id).is_some_and(|raft| !raft.faulty.is_empty()) {
            self.count("a node came back with damaged entries");
            self.damaged.insert(id);
        } else if has_corrupt_entry(world, id) {
            self.damaged.insert(id);
        }
        if world.replica(id).map(|replica| replica.identity().incarnation) != had {
            self.count("damage by a crash in a write");
            self.quarantined.insert(id, had);
        }
    }

    /// Records that a leader was asked to transfer its leadership. `to` is the target, if it chose
    /// one.
    pub(crate) fn note_transfer(&mut self, from: NodeId, to: Option<NodeId>) {
        self.transfer = to.map(|to| (from, to));
    }

    /// Records that a node is about to crash.
    pub(crate) fn note_crash(&mut self, id: NodeId) {
        if self.transfer.is_some_and(|(from, to)| id == from || id == to) {
            self.count("a transfer interrupted by a crash");
            self.transfer = None;
        }
    }

    /// Records that a node's `values.log` was edited or removed.
    pub(crate) fn note_edit(&mut self, id: NodeId) {
        self.edited.insert(id);
        self.silent.remove(&id);
    }

    /// Records that a node's `values.log` is gone, or older, and so proves nothing about its log.
    pub(crate) fn forget_values(&mut self, id: NodeId) {
        self.silent.remove(&id);
    }

    /// Records that the log of a node that is down was replaced by an older copy.
    pub(crate) fn note_old_log(&mut self, world: &mut World, id: NodeId) {
        self.rolled_back.insert(id);
        let values = world.values_file(id);
        let lines = values.iter().filter(|byte| **byte == b'\n').count() as u64;
        let is_older = DurableState::of(world, id).is_some_and(|durable| durable.records() < lines);
        self.silent.remove(&id);
        if is_older && !self.edited.contains(&id) {
            self.silent.insert(id);
        }
        // The node may break its promises, and the others may notice that.
        let had = identity(world, id);
        self.quarantine(id, had.as_ref());
    }

    /// Checks that each node whose `values.log` proves that its log is an older copy has reported
    /// it.
    pub(crate) fn look_for_silence(&self) -> Found {
        self.silent.first().map_or(Ok(()), |id| {
            let text = format!("{id} has an older log than values.log, and does not say so");
            Err(Violation::new(Invariant::NodeState, text))
        })
    }

    // --- events ---

    /// Checks one event.
    ///
    /// # Errors
    /// Returns the invariant that the event breaks, with the facts.
    pub fn look(&mut self, world: &World, happened: &WorldEvent) -> Found {
        let id = happened.node;
        match &happened.what {
            What::Core(event) => {
                self.look_at_members(world, id, event)?;
                self.look_at_event(world, id, event)?;
            }
            What::Notice(notice) => {
                self.note_base(world, id);
                self.look_at_notice(id, notice)?;
            }
            What::Stopped(Fatal::Removed(_) | Fatal::StateLost(_)) if self.is_out(id) => {
                self.count("a machine learned that it is out");
                self.failing.remove(&id);
                self.quarantined.insert(id, self.disks.get(&id).copied());
            }
            What::Stopped(Fatal::Removed(_)) => {
                let text = format!("{id} ends as removed, and no committed entry took it out");
                return Err(Violation::new(Invariant::Durability, text));
            }
            What::Stopped(why) => {
                self.count("a node stopped by itself");
                let invariant = match why {
                    Fatal::StateLost(_) => Invariant::Durability,
                    // No fault excuses it.
                    Fatal::Inconsistent(entry) => {
                        return Err(Violation::new(
                            Invariant::SameContent,
                            format!("{id}: {entry}"),
                        ));
                    }
                    Fatal::Disk(_)
                    | Fatal::Removed(_)
                    | Fatal::Fenced(_)
                    | Fatal::Unsupported(_) => Invariant::NodeState,
                };
                if invariant == Invariant::Durability {
                    self.count("a state lost at run time");
                }
                if !self.failing.remove(&id) && !self.is_quarantined(id) {
                    let text = format!("{id} stopped, and nobody touched its disk: {why}");
                    return Err(Violation::new(invariant, text));
                }
            }
        }
        Ok(())
    }

    /// Returns whether a committed entry took out the disk with which a node ran last.
    fn is_out(&self, id: NodeId) -> bool {
        let known = self.roster.as_ref().zip(self.disks.get(&id));
        known.is_some_and(|(roster, disk)| roster.is_out(*disk))
    }

    /// Follows the changes of the members, and checks that they happen one at a time.
    fn look_at_members(&mut self, world: &World, id: NodeId, event: &Event) -> Found {
        if self.roster.is_none() {
            return Ok(());
        }
        let Some(replica) = world.replica(id) else { return Ok(()) };
        let Some(raft) = replica.raft() else { return Ok(()) };
        // A node that gives up its log restarts at once. Its last events are of the earlier disk.
        if raft.term() > Term(0)
            || matches!(event, Event::RejoinAsked { .. } | Event::ElectionTimeout { .. })
        {
            self.disks.insert(id, replica.identity().incarnation);
        }
        if let Event::Role { role: RoleKind::Leader, .. } = event {
            if self.roster.as_ref().is_some_and(|roster| roster.tables().count() > 1) {
                self.count("a leader elected during a change of the members");
            }
            if !world.config().founders().contains(&id) {
                self.count("a leader that is no founder");
            }
        }
        if let Event::Appended { .. } | Event::Committed { .. } = event {
            self.note_members(world, id);
            self.roster.iter().try_for_each(|roster| roster.check_pending(raft))?;
        }
        Ok(())
    }

    /// Records where a node's log begins.
    fn note_base(&mut self, world: &World, id: NodeId) {
        let Some(raft) = world.replica(id).and_then(|replica| replica.raft()) else { return };
        let base = raft.base().index;
        if self.bases.insert(id, base).unwrap_or(Index::ZERO) < base {
            self.trimmed.push(id);
        }
    }

    /// Checks that the head on a node's disk is a committed entry.
    fn look_up_head(&mut self, world: &mut World, id: NodeId) -> Found {
        let durable = DurableState::of(world, id);
        let head =
            durable.and_then(|durable| Entry::parse(durable.wal.head()?.content.clone()).ok());
        let Some(Entry { header, .. }) = head else { return Ok(()) };
        self.count("a head looked up on the disk");
        let pos = LogPos::new(header.term, header.index);
        if self.observer.committed.get(&pos.index).is_none_or(|entry| entry.term != pos.term) {
            let text = format!("{id} has trimmed its log by {pos}, which is not committed");
            return Err(Violation::new(Invariant::Durability, text));
        }
        Ok(())
    }

    fn look_at_notice(&mut self, id: NodeId, notice: &Notice) -> Found {
        let is_expected = match notice.kind {
            NoticeKind::UnknownValues => {
                self.count("records that only values.log has");
                self.silent.remove(&id);
                self.edited.contains(&id) || self.rolled_back.contains(&id)
            }
            NoticeKind::StateLost => {
                self.count("a lost state noticed");
                self.silent.remove(&id);
                self.is_quarantined(id)
            }
            NoticeKind::TornTail => {
                self.count("a torn tail cut");
                true
            }
            NoticeKind::ClusterFormed => {
                self.count("a cluster formed from nothing");
                true
            }
            NoticeKind::ValuesRepaired => {
                self.count("values.log made again");
                true
            }
            NoticeKind::Other => true,
        };
        if is_expected {
            return Ok(());
        }
        let text = format!("{id} says, and nobody touched its files: {}", notice.text);
        Err(Violation::new(Invariant::Durability, text))
    }

    fn look_at_event(&mut self, world: &World, id: NodeId, event: &Event) -> Found {
        if let Event::Role { role: RoleKind::Leader, term, .. } = event {
            self.look_at_leader(world, id, *term)?;
        } else if let Event::VoteAsked { term, .. } = event {
            let candidates = self.candidates.entry(term.0).or_default();
            if candidates.insert(id) && candidates.len() == 2 {
                self.count("two candidates in one term");
            }
        } else if let Event::Committed { from, to, leads } = event {
            self.look_at_commit(world, id, *from, *to, *leads)?;
            self.note_applied(world, id);
        } else if let Event::Durable { .. } = event {
            self.note_applied(world, id);
        } else if let Event::Truncated { from, .. } = event {
            self.count("entries cut");
            let replica = world.replica(id);
            if replica.and_then(|r| r.raft()).is_some_and(|raft| raft.role() == RoleKind::Leader) {
                let text = format!("{id} leads and: {event}");
                return Err(Violation::new(Invariant::LeaderAppendOnly, text));
            }
            let memory = replica.map(|replica| replica.identity().incarnation);
            if let Some((incarnation, applied)) = self.applied.get(&id)
                && Some(*incarnation) == memory
                && from <= applied
            {
                let text = format!("{id} {event}, and had applied all up to {applied}");
                return Err(Violation::new(Invariant::Monotonicity, text));
            }
        } else if let Event::VoteGranted { .. } | Event::PreVoteGranted { .. } = event {
            let identity = world.replica(id).map(|replica| replica.identity());
            let is_quarantined =
                identity.is_some_and(|identity| identity.state != IdentityState::Voter);
            if is_quarantined && !world.config().rules.trust_wiped {
                return Err(Violation::new(
                    Invariant::Quarantine,
                    format!("{id} is quarantined and votes: {event}"),
                ));
            }
        } else if let Event::Readmitted { pos } = event {
            self.count("a readmission");
            look_at_readmission(world, id, *pos)?;
            let is_electing = |id: &NodeId| {
                let role = world.replica(*id).and_then(|r| r.raft()).map(|raft| raft.role());
                matches!(role, Some(RoleKind::Candidate | RoleKind::PreCandidate))
            };
            if world.node_ids().iter().any(is_electing) {
                self.count("a readmission during an election");
            }
        } else if let Event::EntryRepaired { .. } = event {
            self.count("a damaged entry repaired");
            let raft = world.replica(id).and_then(|replica| replica.raft());
            if let Some(raft) = raft.filter(|raft| raft.role() == RoleKind::Leader) {
                self.count("a damaged entry repaired by its leader");
                if self.elected_damaged == Some((id, raft.term())) {
                    self.count("a new leader repaired what had been damaged before");
                }
            }
        } else if let Event::RepairGivenUp { .. } = event {
            self.count("a leader gave up a repair");
        } else if let Event::DiskStalled { .. } = event {
            self.count("a leader stepped down for its stalled disk");
        } else if let Event::StateLost { .. } = event {
            self.count("a leader noticed that a peer had lost its state");
        } else if let Event::NeverCommitted { .. } = event {
            self.count("a damaged entry dropped, never committed");
        } else if let Event::LeaderLost { .. } = event {
            self.count("a connection to the leader closed");
        } else if let Event::QuorumLost { .. } = event {
            self.count("a leader that heard from no majority");
        } else if let Event::VoteDenied { reason: DenyReason::OldLog { .. }, .. }
        | Event::PreVoteDenied { reason: DenyReason::OldLog { .. }, .. } = event
        {
            self.count("a vote refused for an old log");
        } else if let Event::TransferGivenUp { .. } = event {
            self.count("a transfer given up");
            self.transfer = None;
        } else if let Event::Dropped { why: DropReason::OldSender | DropReason::NotForMe, .. } =
            event
        {
            self.count("a message of a disk that is gone dropped");
        } else if let Event::Violation { .. } = event {
            return Err(Violation::new(Invariant::StateMachineSafety, format!("{id}: {event}")));
        }
        Ok(())
    }

    /// Checks a new leader, and counts the rare states that it was elected in.
    fn look_at_leader(&mut self, world: &World, id: NodeId, term: Term) -> Found {
        self.count("a leader");
        if self.transfer.take().is_some_and(|(_, to)| to == id) {
            self.count("a transfer done");
        }
        let roles = |role| {
            let others = world.node_ids().into_iter().filter(move |other| *other != id);
            let rafts = others.filter_map(|id| world.replica(id).and_then(|r| r.raft()));
            rafts.filter(|raft| raft.role() == role).count()
        };
        if roles(RoleKind::Leader) > 0 {
            self.count("a leader elected while another believed to lead");
        }
        if roles(RoleKind::Quarantined) > 0 {
            self.count("a leader elected while a node was quarantined");
        }
        if world.status(id).is_some_and(|raft| !raft.faulty.is_empty()) {
            self.count("a leader elected with damaged entries");
            self.elected_damaged = Some((id, term));
        }
        let Some(raft) = world.replica(id).and_then(|replica| replica.raft()) else {
            return Ok(());
        };
        self.observer.observe_leader(id, term, &|index| raft.term_at(index))
    }

    /// Records how far a node has applied its log.
    fn note_applied(&mut self, world: &World, id: NodeId) {
        let Some(replica) = world.replica(id) else { return };
        let incarnation = replica.identity().incarnation;
        let applied = replica.raft().map_or(Index::ZERO, |raft| raft.applied());
        let known = self.applied.entry(id).or_insert((incarnation, applied));
        let before = if known.0 == incarnation { known.1 } else { Index::ZERO };
        *known = (incarnation, before.max(applied));
    }

    /// Checks a commit, and chooses some commits of leaders for a comparison with the disks.
    fn look_at_commit(
        &mut self,
        world: &World,
        id: NodeId,
        from: Index,
        to: Index,
        leads: bool,
    ) -> Found {
        let Some(replica) = world.replica(id) else { return Ok(()) };
        let Some(raft) = replica.raft() else { return Ok(()) };
        let now = raft.term();
        let known = self.observer.committed.len();
        self.observer.observe_commit(id, now, (from, to), &|index| raft.term_at(index))?;
        let mut news = self.observer.committed.values().skip(known);
        let of_old_term = leads && news.any(|entry| entry.term < now);
        if leads && raft.role() == RoleKind::Leader {
            self.commits += 1;
            if let Some(term) = raft.term_at(to)
                && self.lookups > 0
                && self.commits.is_multiple_of(self.lookups)
            {
                self.to_look_up.push(Committed { by: id, index: to, term });
            }
        }
        if of_old_term {
            self.count("entries of an older term committed by a new leader");
        }
        Ok(())
    }

    /// Checks all nodes against each other at one moment.
    pub(crate) fn look_at_all(&mut self, world: &World) -> Found {
        let ids = world.node_ids();
        let rafts: Vec<&Raft> =
            ids.iter().filter_map(|id| world.replica(*id).and_then(|r| r.raft())).collect();
        for raft in &rafts {
            let log = |index| raft.term_at(index);
            invariants::check_state(raft);
            self.roster.iter().try_for_each(|roster| roster.check_table(raft))?;
            if raft.role() == RoleKind::Leader {
                self.observer.check_leader(raft.node(), raft.term(), &log)?;
            }
            for other in &rafts {
                check_log_matching(
                    (raft.node(), &log),
                    (other.node(), &|index| other.term_at(index)),
                    raft.base().index.max(other.base().index),
                )?;
            }
        }
        Ok(())
    }

    // --- messages ---

    /// Checks a message that a node has sent, even if it gets lost.
    pub(crate) fn hear(&mut self, world: &mut World, said: &Said) -> Found {
        let Said { from, incarnation, to, term, kind, granted, holds } = *said;
        if kind == MessageKind::Head {
            self.count("a node behind the head of the log");
        }
        let identity = world.replica(from).map(|replica| replica.identity());
        // A node that has changed its incarnation since is not the one that sent the message.
        let speaks = identity.filter(|identity| identity.incarnation == incarnation);
        let counts =
            granted || matches!(kind, MessageKind::AppendReply | MessageKind::HeartbeatReply);
        if counts
            && speaks.is_some_and(|identity| identity.state != IdentityState::Voter)
            && !world.config().rules.trust_wiped
        {
            let text = format!("{from} is quarantined, and says {} to {to}", kind.name());
            return Err(Violation::new(Invariant::Quarantine, text));
        }
        // The term of a pre-vote is one that its sender has not entered yet. An answer with the
        // bytes of an entry is sent before its sender's term is durable, and no receiver adopts
        // that term.
        let is_free = matches!(
            kind,
            MessageKind::PreVote | MessageKind::PreVoteReply | MessageKind::FetchReply
        );
        if !is_free {
            let latest = self.terms.entry(from).or_insert((incarnation, term, kind));
            if latest.0 == incarnation && term < latest.1 {
                let (before, kind) = (latest.1, kind.name());
                let last = latest.2.name();
                let text =
                    format!("{from} says {kind} in term {term}, after it said {last} in {before}");
                return Err(Violation::new(Invariant::Monotonicity, text));
            }
            *latest = (incarnation, term, kind);
        }
        let votes_for = if kind == MessageKind::VoteReply && granted {
            Some(to)
        } else {
            // A candidate has voted for itself.
            (kind == MessageKind::Vote).then_some(from)
        };
        if let Some(to) = votes_for {
            let other = *self.votes.entry((from, incarnation, term)).or_insert(to);
            if other != to {
                let text = format!("{from} votes in term {term} for {other} and for {to}");
                return Err(Violation::new(Invariant::ElectionSafety, text));
            }
        }
        if kind == MessageKind::VoteReply && granted {
            self.look_up_vote(world, said)?;
        }
        if let Some(last) = holds {
            self.answers += 1;
            if self.answers.is_multiple_of(ANSWERS) && !self.is_quarantined(from) {
                self.count("an answer looked up on the disk");
                let held =
                    DurableState::of(world, from).map_or(0, |durable| durable.wal.last_index());
                if held < last.0 {
                    let text =
                        format!("{from} says that it holds {last}, and its durable ends at {held}");
                    return Err(Violation::new(Invariant::Durability, text));
                }
            }
        }
        Ok(())
    }

    /// Checks that a vote is durable when it is sent.
    fn look_up_vote(&mut self, world: &mut World, said: &Said) -> Found {
        if self.is_quarantined(said.from) {
            return Ok(());
        }
        self.count("a vote looked up on the disk");
        let durable = DurableState::of(world, said.from);
        let state = durable.map_or_else(StoredHardState::default, |durable| durable.hard_state);
        let is_there = state.term > said.term.0
            || state.term == said.term.0 && state.vote == Some(said.to.slot());
        if !is_there {
            let text = format!(
                "{} votes for {} in term {}, and its durable has {state:?}",
                said.from, said.to, said.term
            );
            return Err(Violation::new(Invariant::Durability, text));
        }
        Ok(())
    }

    /// Checks that the records are durable on a majority at the moment of their acknowledgement.
    ///
    /// A node that lost its state may have been one of them, and counts.
    pub(crate) fn look_up_acknowledged(&mut self, world: &mut World, done: &Submitted) -> Found {
        self.acknowledgements += 1;
        // A leader that was deposed meanwhile does not know all nodes that have the entry. Its
        // acknowledgements are always looked up.
        let is_known = self.is_majority(world, done.durable_on);
        if is_known && !self.acknowledgements.is_multiple_of(ACKNOWLEDGEMENTS) {
            return Ok(());
        }
        let holders = self.holders(world, done.index, done.term);
        if !self.is_majority(world, holders) {
            let text = format!("{done:?} was acknowledged, and only {holders:?} hold it");
            return Err(Violation::new(Invariant::Durability, text));
        }
        Ok(())
    }

    /// Returns whether these nodes are a majority of members that a leader may count by.
    fn is_majority(&self, world: &World, nodes: NodeSet) -> bool {
        let Some(roster) = &self.roster else {
            return nodes.len() >= quorum(world.config().nodes.into());
        };
        roster.tables().any(|table| {
            let voters = table.voters();
            let counts = |id: &NodeId| nodes.contains(*id) && table.disk(*id).is_some();
            2 * voters.iter().filter(counts).count() > voters.len()
        })
    }

    /// Returns the nodes that have an entry durably, or may have had it before they lost their
    /// state.
    fn holders(&mut self, world: &mut World, index: u64, term: u64) -> NodeSet {
        self.count("durability looked up on the disk");
        let ids = world.node_ids();
        let holds = |id: &NodeId| {
            self.is_quarantined(*id)
                || DurableState::of(world, *id).is_some_and(|p| p.holds(index, term))
        };
        ids.into_iter().filter(holds).collect()
    }

    /// Checks that the entries that leaders have committed are durable on a majority at that
    /// moment, and that only committed entries have trimmed a log.
    pub(crate) fn look_up_committed(&mut self, world: &mut World) -> Found {
        while let Some(id) = self.trimmed.pop() {
            self.look_up_head(world, id)?;
        }
        for Committed { by, index, term } in std::mem::take(&mut self.to_look_up) {
            let holders = self.holders(world, index.0, term.0);
            if !self.is_majority(world, holders) {
                let text = format!("{by} commits {index}@{term}, and only {holders:?} hold it");
                return Err(Violation::new(Invariant::Durability, text));
            }
        }
        Ok(())
    }
}

/// Returns whether an entry on a node's disk is corrupt. The node may not know that yet, because a start does
/// not read all of a long log.
fn has_corrupt_entry(world: &World, id: NodeId) -> bool {
    let log = world.replica(id).and_then(|replica| replica.logged(1, usize::MAX).ok());
    log.iter().flatten().any(|entry| entry.content == LoggedContent::Damaged)
}

#[cfg(feature = "unit-tests")]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::world::WorldConfig;

    // A node that was down when its log was put in doubt stays in doubt until it has read the log
    // again.
    pub(crate) fn who_was_down_when_it_became_a_suspect_is_one_until_it_is_looked_at() {
        let mut world = World::new(WorldConfig::new(3, 1));
        let ids = world.node_ids();
        for id in &ids {
            world.start(*id).expect("a new node starts");
        }
        let end = world.now().after(Duration::from_secs(5));
        while world.step(end) {}
        let mut watch = Watch::new(0, false);
        world.crash(ids[0], CrashSurvival::All);
        // The disk is going to fail some time after the next start.
        assert_eq!(
            watch.may_survive(&mut world, ids[0], CrashSurvival::Random(7)),
            CrashSurvival::Random(7)
        );
        watch.expect_stop(ids[0]);
        world.start(ids[0]).expect("it starts");
        watch.note_start(&world, ids[0]);
        assert!(!watch.may_lose(&world, ids[1]), "two of three may then be without their memory");
        // The disk did not fail.
        watch.expect_no_stop(ids[0]);
        watch.note_start(&world, ids[0]);
        assert!(watch.may_lose(&world, ids[1]));
    }
}
