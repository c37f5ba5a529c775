//! The order in which the partitions of a `Fetch` are read.
//!
//! It is the order of the request, until a response lacks room for a partition. From then on the
//! least recently served one goes first, so that a backlog in one partition cannot starve the
//! others.

use std::collections::{BTreeSet, HashMap};

/// The most partitions that are remembered besides those of the latest request.
const ABSENT_MAX: usize = 1024;

/// The turns of one connection. A partition is known by the id of its stream.
#[derive(Default, Debug)]
pub(super) struct PartitionOrder {
    /// The number of each partition's latest turn. It is empty while responses have room for all.
    latest: HashMap<u64, u64>,
    /// The number of the latest turn of all.
    count: u64,
}

impl PartitionOrder {
    /// Takes the place in the request and the id of each partition. Returns the places of the first
    /// `count`, in the order in which they are read.
    pub(in crate::kafka) fn first(
        &self,
        count: usize,
        partitions: impl Iterator<Item = (usize, u64)>,
    ) -> Vec<usize> {
        let latest_turn = |id| self.latest.get(&id).copied().unwrap_or(0);
        let mut order = Vec::from_iter(partitions.map(|(at, id)| (latest_turn(id), at)));
        if count < order.len() {
            order.select_nth_unstable(count);
            order.truncate(count);
        }
        order.sort_unstable();
        order.into_iter().map(|(_, at)| at).collect()
    }

    /// Records a response to a request for `ids`. `served` had their turn, in this order.
    pub(in crate::kafka) fn note(&mut self, ids: &[u64], served: &[u64], has_lacked_room: bool) {
        if !has_lacked_room {
            self.latest.clear();
            return;
        }
        for id in served {
            self.count += 1;
            self.latest.insert(*id, self.count);
        }
        // A client leaves a partition out while it has not consumed its last records. If that were
        // forgotten at once, it would come back as the first. So only a large excess is dropped.
        if self.latest.len() > ids.len() + ABSENT_MAX {
            let present: BTreeSet<_> = ids.iter().collect();
            self.latest.retain(|id, _| present.contains(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the partitions of a response that has room for `count`.
    fn serve(turns: &mut PartitionOrder, ids: &[u64], count: usize) -> Vec<u64> {
        let served = Vec::from_iter(
            turns.first(count, ids.iter().copied().enumerate()).into_iter().map(|at| ids[at]),
        );
        turns.note(ids, &served, count < ids.len());
        served
    }

    #[test]
    fn partitions_take_turns_only_while_room_is_short() {
        let mut turns = PartitionOrder::default();
        for (ids, count, served) in [
            (&[5, 4, 3][..], 3, &[5, 4, 3][..]),
            (&[3, 4, 5], 2, &[3, 4]),
            (&[3, 4, 5], 2, &[5, 3]),
            // 3 keeps its place while it is absent.
            (&[4, 5], 1, &[4]),
            (&[3, 4, 5], 1, &[5]),
            (&[5, 4, 3], 3, &[3, 4, 5]),
            (&[5, 4, 3], 1, &[5]),
        ] {
            assert_eq!(serve(&mut turns, ids, count), served, "of {ids:?}");
        }
    }

    #[test]
    fn ever_new_partitions_do_not_pile_up() {
        let mut turns = PartitionOrder::default();
        for id in 1..5000 {
            serve(&mut turns, &[id, id + 1], 1);
            assert!(turns.latest.len() <= 2 + ABSENT_MAX);
        }
    }
}
