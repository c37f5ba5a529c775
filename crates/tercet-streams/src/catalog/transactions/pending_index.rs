//! Finds the open transactions that have sent an offset for a group.
//!
//! As in Kafka, such an offset counts as pending until its transaction ends, even if a later one
//! has superseded it (`pending.rs`). Only a deletion takes it out earlier.

use std::collections::BTreeSet;

use super::{SharedMap, Transaction, TransactionKey};
use crate::ConsumerName;

/// The transactions that have a pending offset, by its group and the id of its stream. The group
/// comes first, unlike in a transaction's own keys, so that its streams are one range.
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

    /// Returns the transactions that have an offset pending for a group in the stream with an id.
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

/// Returns the group and the stream of each offset that is pending in a transaction.
fn pending_in(
    transaction: Option<&Transaction>,
) -> impl Iterator<Item = (ConsumerName, u64)> + Clone {
    let offsets = transaction.into_iter().flat_map(|transaction| &transaction.offsets);
    let stored = offsets.filter(|(_, offset)| !offset.is_deleted());
    stored.map(|((id, group), _)| (group.clone(), *id))
}
