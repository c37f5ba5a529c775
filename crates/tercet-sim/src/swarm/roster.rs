//! The members of a run as its observer knows them: every table that was committed, and those that
//! may still be. Each node's table is compared with them.

use std::collections::BTreeMap;

use tercet_raft::{
    Incarnation, Index, Invariant, LogPos, NodeId, Raft, SlotState, Table, Violation, quorum,
};
use tercet_replica::IdentityState;

use super::run::Found;
use crate::world::World;

/// The tables of a cluster whose members change.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The last entry that any node has committed.
    commit: LogPos,
    /// The committed tables, each by the index from which it holds.
    committed: BTreeMap<Index, Table>,
    /// The tables after changes that may still be committed, by the position of the change.
    pending: BTreeMap<LogPos, Table>,
    /// The disk of each machine, unless it was quarantined when it was last seen running.
    admitted: BTreeMap<NodeId, Incarnation>,
}

impl Roster {
    /// Returns the last committed table, if a cluster was formed.
    pub(crate) fn table(&self) -> Option<&Table> {
        self.committed.values().next_back()
    }

    /// Returns the tables that a leader may count by, now or later.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.table().into_iter().chain(self.pending.values())
    }

    /// Returns whether a committed entry took this disk out.
    pub(crate) fn is_out(&self, disk: Incarnation) -> bool {
        self.table().is_some_and(|table| table.out.contains(&disk))
    }

    /// Records the changes in a node's log. Returns whether one of them is newly committed.
    pub(crate) fn note(&mut self, raft: &Raft) -> bool {
        if !raft.knows_members() {
            return false;
        }
        if self.committed.is_empty() {
            self.committed.insert(Index::ZERO, raft.table_at(Index::ZERO));
        }
        let pos = |index| raft.term_at(index).map(|term| LogPos { term, index });
        let known = self.committed.len();
        for index in (self.commit.index.0 + 1..=raft.commit().0).map(Index) {
            if let Some(kind) = raft.changes(index.prev(), index).next() {
                let mut table = self.table().expect("the first table is there").clone();
                table.apply(kind);
                self.committed.insert(index, table);
            }
            self.commit = pos(index).unwrap_or(self.commit);
            // After a commit in a later term, no leader can have a change that it left out.
            self.pending.retain(|change, _| *change > self.commit);
        }
        if let Some(change) = pos(raft.last_change()).filter(|change| *change > self.commit) {
            self.pending.entry(change).or_insert_with(|| raft.table().clone());
        }
        self.committed.len() > known
    }

    /// Checks that a log has at most one uncommitted change. An entry changes one slot, so any two
    /// majorities that follow each other then have a slot in common.
    pub(crate) fn check_pending(&self, raft: &Raft) -> Found {
        let count = raft.changes(self.commit.index, raft.last().index).count();
        if count > 1 {
            let text = format!("{} has {count} uncommitted changes of the members", raft.node());
            return Err(Violation::new(Invariant::OneChange, text));
        }
        Ok(())
    }

    /// Checks that a node has the members that the whole log gives, even if it began with a head.
    pub(crate) fn check_table(&self, raft: &Raft) -> Found {
        let (id, commit) = (raft.node(), raft.commit());
        let Some((_, right)) = self.committed.range(..=commit).next_back() else { return Ok(()) };
        let own = raft.table_at(commit);
        if raft.knows_members() && own != *right {
            let text = format!("the members at {commit} are {right:?}, and {id} has {own:?}");
            return Err(Violation::new(Invariant::SameContent, text));
        }
        Ok(())
    }

    /// Records which of the running machines are quarantined.
    pub(crate) fn note_machines(&mut self, world: &World) {
        for replica in world.node_ids().into_iter().filter_map(|id| world.replica(id)) {
            let identity = replica.identity();
            if identity.state == IdentityState::Voter {
                self.admitted.insert(identity.node, identity.incarnation);
            } else {
                self.admitted.remove(&identity.node);
            }
        }
    }

    /// Returns whether a machine has the disk that fills its slot, and is not quarantined.
    pub(crate) fn fills(&self, table: &Table, id: NodeId) -> bool {
        self.admitted.get(&id).is_some_and(|disk| table.is_filled_by(id, *disk))
    }

    /// Returns whether a majority of a table is left without the nodes that are lost.
    pub(crate) fn bears(&self, table: &Table, is_lost: impl Fn(NodeId) -> bool) -> bool {
        let voters = table.voters();
        let left = voters.iter().filter(|id| self.fills(table, *id) && !is_lost(*id)).count();
        // A leader may give a vote to a node before it learns of that node's loss.
        let promoted = table.slots.iter().filter(|(id, slot)| {
            slot.state == SlotState::Joining && slot.disk.is_some() && is_lost(**id)
        });
        left >= quorum(voters.len() + promoted.count())
    }
}
