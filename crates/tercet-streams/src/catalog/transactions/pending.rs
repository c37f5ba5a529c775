//! The offsets that wait in open transactions. Of all that are committed, the one that was *sent*
//! last counts:
//!
//! ```text
//!  A sends 5,  B sends 10,  B commits,  A commits     10, because B's commit supersedes A's offset
//!  A sends 5,  B sends 10,  B aborts,   A commits      5
//! ```
//! An entry can replace a pending offset, but can neither remove it nor say when it was sent. So a
//! leader stores both facts in values of [`Offset`] that no client can send. Only leaders interpret
//! them.
//!
//! - An offset that a commit must skip is *superseded*. Its `is_of_group` is false.
//! - The *rank* orders the offsets by when they were sent. It takes the place of the leader epoch.

use std::collections::BTreeSet;

use super::{Offset, SharedMap, Transaction, TransactionKey};
use crate::ConsumerName;

/// A leader epoch with this bit is a [rank](Offset::rank). Kafka's own have 31 bits. The bit alone
/// marks a deletion.
const RANKED: u32 = 1 << 31;

impl Offset {
    /// Returns whether a commit must skip this pending offset, because a later one was stored or
    /// deleted.
    pub(crate) const fn is_superseded(&self) -> bool {
        !self.is_of_group
    }

    fn is_deleted(&self) -> bool {
        self.is_superseded() && self.leader_epoch() == Some(RANKED)
    }

    /// Returns what replaces this pending offset after a later change. It keeps its position,
    /// because a leader of release 0.3.0 still commits it.
    pub(crate) fn superseded(&self, by_deletion: bool) -> Self {
        let epoch = if by_deletion { Some(RANKED) } else { self.leader_epoch() };
        let is_of_group = false;
        Self::new(self.next_seq, self.note(), epoch, is_of_group)
    }

    /// Orders the pending offsets of one group in one stream: a later one has a higher rank.
    pub(crate) fn rank(&self) -> u32 {
        self.leader_epoch().map_or(0, |epoch| epoch.saturating_sub(RANKED))
    }

    /// Returns this pending offset as sent after one of that rank. It loses its leader epoch, which
    /// is optional.
    pub(crate) fn ranked_after(&self, rank: u32) -> Self {
        let is_of_group = true;
        Self::new(self.next_seq, self.note(), Some(RANKED.saturating_add(rank + 1)), is_of_group)
    }

    /// Returns what a commit stores for this pending offset.
    pub(crate) fn without_rank(&self) -> Self {
        let epoch = self.leader_epoch().filter(|epoch| *epoch < RANKED);
        let is_of_group = true;
        Self::new(self.next_seq, self.note(), epoch, is_of_group)
    }
}

/// The transactions that have a pending offset, by its group and the id of its stream. As in Kafka,
/// an offset stays pending when it is overwritten, but not when it is deleted.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct PendingIndex(SharedMap<(ConsumerName, u64), BTreeSet<TransactionKey>>);

impl PendingIndex {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ids of the streams in which a group has a pending offset.
    pub(crate) fn streams_of(&self, group: &ConsumerName) -> impl Iterator<Item = u64> + use<'_> {
        self.0.range((group.clone(), 0)..=(group.clone(), u64::MAX)).map(|(of, _)| of.1)
    }

    pub(super) fn holders(
        &self,
        (id, group): &(u64, ConsumerName),
    ) -> impl Iterator<Item = &TransactionKey> {
        self.0.get(&(group.clone(), *id)).into_iter().flatten()
    }

    /// Records that a transaction has changed.
    pub(super) fn note(
        &mut self,
        key: &TransactionKey,
        old: Option<&Transaction>,
        new: Option<&Transaction>,
    ) {
        let old = pending_in(old);
        let new = pending_in(new);
        if old.clone().eq(new.clone()) {
            return;
        }
        for of in old {
            let holders = self.0.get_mut(&of).expect("each pending offset is indexed");
            if holders.remove(key) && holders.is_empty() {
                self.0.remove_mut(&of);
            }
        }
        for of in new {
            match self.0.get_mut(&of) {
                Some(holders) => _ = holders.insert(key.clone()),
                None => self.0.insert_mut(of, [key.clone()].into()),
            }
        }
    }
}

/// Returns the group and the stream of each offset that a transaction would store.
fn pending_in(
    transaction: Option<&Transaction>,
) -> impl Iterator<Item = (ConsumerName, u64)> + Clone {
    let offsets = transaction.into_iter().flat_map(|transaction| &transaction.offsets);
    let stored = offsets.filter(|(_, offset)| !offset.is_deleted());
    stored.map(|((id, group), _)| (group.clone(), *id))
}
