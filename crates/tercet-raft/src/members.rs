//! The members of the cluster: one table, which is a function of the log, and the arithmetic of
//! majorities.
//!
//! A *slot* is what an operator decides on: whether it exists, and whether it votes. A *disk* is
//! what makes promises, and protocol RJ decides which disk fills a slot. The table is what the
//! cluster began with, changed by each [`EntryKind::Member`] and [`EntryKind::Readmit`] of the log,
//! committed or not. When the log is truncated, the changes in the removed entries are taken back.
//!
//! Protocol RJ (docs/internals/rejoin.md) lets a node that has lost its state come back with a new
//! disk: a leader *readmits* it by an entry. The earlier disk is then *out*.
//!
//! # Rules
//! If one of them is missing, an acknowledged entry can be lost, a term can have two leaders, or a
//! healthy majority can be without one.
//!
//! | rule | place |
//! | --- | --- |
//! | A vote, an acknowledgement or a "not here" counts only from a disk that fills a voting slot of one's own table. | [`Table::is_filled_by`], [`Table::is_majority`], [`Table::reached_by_majority`] |
//! | A leader changes one slot at a time, and only when it has committed an entry of its own term. | `leader/members.rs`, `may_change` |
//! | Whoever is behind does not know who leads, so requests are heard from everyone. Replies are heard only from disks in the table. | `raft.rs`, `unheard` |
//! | A learner votes and acknowledges like all others. Nobody counts it. | the first rule |
//! | A node campaigns if its disk votes, or if it does not know that the entry which took it out is committed. | `candidate.rs`, `may_lead` |
//! | A vote is for a disk and not for a slot. | `follower.rs`, `reason_to_deny` |
//! | No disk is readmitted twice. | `leader/members.rs`, `maybe_readmit` |
//! | After a change, those that the leader hears are a majority without the newcomer. | `leader/members.rs`, `lacking_after` |
//! | They have replied since the operator asked for the change. | `leader/members.rs`, `confirm` |
//! | A disk is out when a leader, or a node that hears one, knows that the entry which took it out is committed. | `raft.rs`, `is_surely_out` |
//! | A node that cannot read a change of its log does not campaign. | `candidate.rs`, `may_lead` |

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{EntryKind, Incarnation, Index, NodeId, NodeSet};

/// Returns the size of a majority of `members` nodes.
pub const fn quorum(members: usize) -> usize {
    members / 2 + 1
}

/// Whether a slot exists, and whether it votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SlotState {
    /// The slot does not exist, or no longer.
    Gone,
    /// The node gets the log and has no vote.
    Learner,
    /// The node gets the log. It becomes a voter as soon as it is level with the leader.
    Joining,
    /// The node votes.
    Voter,
}

/// A slot of the table.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Slot {
    /// Whether the slot votes. It is never [`SlotState::Gone`].
    pub state: SlotState,
    /// The disk that fills the slot. `None` means that the slot is vacant: its last disk is out,
    /// and no other one was readmitted. A vacant slot counts when the size of a majority is
    /// determined.
    pub disk: Option<Incarnation>,
}

/// The members of a cluster at some point of its log.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Table {
    /// The slots that exist.
    pub slots: BTreeMap<NodeId, Slot>,
    /// The disks that filled a slot before and no longer do.
    pub out: BTreeSet<Incarnation>,
}

impl Table {
    /// Returns the table of a new cluster, in which these disks vote.
    pub fn of_voters(disks: &BTreeMap<NodeId, Incarnation>) -> Self {
        let voter = |(node, disk): (&NodeId, &Incarnation)| {
            (*node, Slot { state: SlotState::Voter, disk: Some(*disk) })
        };
        Self { slots: disks.iter().map(voter).collect(), out: BTreeSet::new() }
    }

    /// Changes the table as an entry of this kind says. Most entries change nothing.
    pub fn apply(&mut self, kind: EntryKind) {
        match kind {
            EntryKind::Noop | EntryKind::Payload => {}
            EntryKind::Readmit { node, incarnation } => {
                if let Some(slot) = self.slots.get_mut(&node) {
                    self.out.extend(slot.disk.replace(incarnation));
                    self.out.remove(&incarnation);
                }
            }
            EntryKind::Member { node, state: SlotState::Gone, .. } => {
                self.out.extend(self.slots.remove(&node).and_then(|slot| slot.disk));
            }
            EntryKind::Member { node, state, fresh } => {
                let slot = self.slots.entry(node).or_insert(Slot { state, disk: None });
                slot.state = state;
                if fresh {
                    self.out.extend(slot.disk.take());
                }
            }
        }
    }

    /// Returns the slots that vote.
    pub fn voters(&self) -> NodeSet {
        let votes =
            |(node, slot): (&NodeId, &Slot)| (slot.state == SlotState::Voter).then_some(*node);
        self.slots.iter().filter_map(votes).collect()
    }

    /// Returns the disk that fills a slot.
    pub fn disk(&self, node: NodeId) -> Option<Incarnation> {
        self.slots.get(&node)?.disk
    }

    /// Returns whether this disk fills this slot.
    pub fn is_filled_by(&self, node: NodeId, disk: Incarnation) -> bool {
        self.disk(node) == Some(disk)
    }

    /// Returns whether this disk votes in this slot.
    pub fn has_voter(&self, node: NodeId, disk: Incarnation) -> bool {
        let slot = self.slots.get(&node);
        slot.is_some_and(|slot| slot.state == SlotState::Voter && slot.disk == Some(disk))
    }

    /// Returns whether the disks of these slots are a majority of the slots that vote.
    pub fn is_majority(&self, nodes: NodeSet) -> bool {
        let voters = self.voters();
        nodes.and(voters).len() >= quorum(voters.len())
    }

    /// Returns the highest value that a majority of the voting slots has reached: of 9, 7 and 4 it
    /// is 7. It is the default value if no slot votes.
    pub(crate) fn reached_by_majority<T: Ord + Copy + Default>(
        &self,
        value: impl Fn(NodeId) -> T,
    ) -> T {
        let voters = self.slots.iter().filter(|(_, slot)| slot.state == SlotState::Voter);
        let values = voters.map(|(node, _)| value(*node));
        let needed = quorum(values.clone().count());
        let is_reached =
            |reached: &T| values.clone().filter(|value| value >= reached).count() >= needed;
        // Clusters are small, so counting for each value is faster than allocating a list and
        // sorting it.
        values.clone().filter(is_reached).max().unwrap_or_default()
    }
}

/// The table of a log, with the entries that changed it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Members {
    /// The table before the first of `changes`.
    base: Table,
    /// The Member and Readmit entries, by index.
    changes: BTreeMap<Index, EntryKind>,
    /// The table after all changes.
    now: Table,
    /// The corrupt entries that change the table, as far as nobody has repaired them.
    unread: BTreeSet<Index>,
}

impl Members {
    pub(crate) fn new(
        base: Table,
        changes: BTreeMap<Index, EntryKind>,
        unread: BTreeSet<Index>,
    ) -> Self {
        let mut members = Self { now: Table::default(), base, changes, unread };
        members.now = members.at(Index(u64::MAX));
        members
    }

    /// Returns the table after all entries of the log.
    pub(crate) const fn now(&self) -> &Table {
        &self.now
    }

    /// Returns the table after the entry at `index`.
    pub(crate) fn at(&self, index: Index) -> Table {
        let mut table = self.base.clone();
        for kind in self.changes.range(..=index).map(|(_, kind)| *kind) {
            table.apply(kind);
        }
        table
    }

    /// Returns whether all changes of the log are known.
    pub(crate) fn is_known(&self) -> bool {
        self.unread.is_empty()
    }

    /// Returns the changes of the log, by index.
    pub(crate) const fn changes(&self) -> &BTreeMap<Index, EntryKind> {
        &self.changes
    }

    /// Returns the index of the last change.
    pub(crate) fn last_change(&self) -> Index {
        self.changes.last_key_value().map_or(Index::ZERO, |(index, _)| *index)
    }

    /// Returns the index of the entry that readmitted this disk. If that entry is trimmed, it
    /// returns `base`, the index of the last trimmed one.
    pub(crate) fn readmitted_at(
        &self,
        node: NodeId,
        disk: Incarnation,
        base: Index,
    ) -> Option<Index> {
        let is_it = |(index, kind): (&Index, &EntryKind)| match kind {
            EntryKind::Readmit { node: slot, incarnation } => {
                (*slot == node && *incarnation == disk).then_some(*index)
            }
            EntryKind::Noop | EntryKind::Payload | EntryKind::Member { .. } => None,
        };
        let in_head = (base > Index::ZERO && self.base.is_filled_by(node, disk)).then_some(base);
        self.changes.iter().rev().find_map(is_it).or(in_head)
    }

    /// Records that the log has an entry of this kind. Returns whether the entry changes the table.
    pub(crate) fn note(&mut self, index: Index, kind: EntryKind) -> bool {
        self.unread.remove(&index);
        let changes = matches!(kind, EntryKind::Member { .. } | EntryKind::Readmit { .. });
        if changes {
            let is_last = index > self.last_change();
            self.changes.insert(index, kind);
            if is_last {
                self.now.apply(kind);
            } else {
                self.now = self.at(Index(u64::MAX));
            }
        }
        changes
    }

    /// Takes back the changes from `from` on.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.unread.split_off(&from);
        if !self.changes.split_off(&from).is_empty() {
            self.now = self.at(Index(u64::MAX));
        }
    }

    /// Forgets the changes up to `to`, after which the members were `table`.
    pub(crate) fn trim(&mut self, to: Index, table: Table) {
        self.base = table;
        self.changes = self.changes.split_off(&to.next());
        self.unread = self.unread.split_off(&to.next());
        self.now = self.at(Index(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// Returns a table in which the slots from 1 to `voters` vote.
    fn voters(voters: u8) -> Table {
        Table::of_voters(&(1..=voters).map(|slot| (node(slot), Incarnation(slot.into()))).collect())
    }

    #[test]
    fn majorities() {
        let sizes: Vec<usize> = (1..=7).map(quorum).collect();
        assert_eq!(sizes, [1, 2, 2, 3, 3, 4, 4]);
        let mut table = voters(3);
        let two: NodeSet = [node(1), node(4)].into_iter().collect();
        assert!(!table.is_majority(two), "n4 is no member");
        let learner = EntryKind::Member { node: node(4), state: SlotState::Learner, fresh: false };
        table.apply(learner);
        assert!(!table.is_majority(two), "n4 has no vote");
        assert!(table.is_majority([node(1), node(3)].into_iter().collect()));
        assert!(!Table::default().is_majority(two), "nobody votes");
    }

    /// Each entry changes one slot, and what a cut removes is as it was.
    #[test]
    fn the_table_follows_the_log() {
        let member = |slot, state, fresh| EntryKind::Member { node: node(slot), state, fresh };
        let readmit =
            |slot, disk| EntryKind::Readmit { node: node(slot), incarnation: Incarnation(disk) };
        let log = [
            (member(4, SlotState::Joining, false), None, &[][..]),
            (readmit(4, 40), Some(40), &[]),
            (member(4, SlotState::Voter, false), Some(40), &[]),
            (member(4, SlotState::Voter, true), None, &[40]),
            (readmit(4, 41), Some(41), &[40]),
            (readmit(4, 42), Some(42), &[40, 41]),
            (member(4, SlotState::Gone, false), None, &[40, 41, 42]),
            (readmit(4, 43), None, &[40, 41, 42]),
        ];
        let mut members = Members::new(voters(3), BTreeMap::new(), BTreeSet::new());
        let mut before = vec![members.now().clone()];
        for ((kind, disk, out), index) in log.into_iter().zip(1..) {
            assert!(members.note(Index(index), kind));
            assert_eq!(members.now().disk(node(4)), disk.map(Incarnation), "{kind:?}");
            let is_out: Vec<u128> = members.now().out.iter().map(|disk| disk.0).collect();
            assert_eq!(is_out, out, "{kind:?}");
            before.push(members.now().clone());
        }
        for (index, table) in before.iter().enumerate().rev() {
            let index = Index(index as u64);
            assert_eq!(&members.at(index), table);
            let mut trimmed = members.clone();
            trimmed.trim(index, table.clone());
            assert_eq!(trimmed.now(), members.now(), "trimmed up to {index}");
            members.truncate(index.next());
            assert_eq!(members.now(), table, "cut behind {index}");
        }
    }

    proptest! {
        /// Compares the result with the median of the sorted values.
        #[test]
        fn the_same_as_sorting(mut values in proptest::collection::vec(0_u64..20, 1..63)) {
            let table = voters(u8::try_from(values.len()).unwrap());
            let reached = table.reached_by_majority(|node| values[usize::from(node.slot()) - 1]);
            values.sort_unstable();
            prop_assert_eq!(reached, values[(values.len() - 1) / 2]);
        }
    }
}
