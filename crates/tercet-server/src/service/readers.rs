//! The clients that have read for a group in partitions where it has no offset. With [the places at which they
//! began](super::fetch_starts), that tells where such a group is stuck.
//!
//! It outlasts the members, because they must stop before anyone can skip the record. It is only a hint for people,
//! and so is not in the log: only the leader has it, and a new leader learns it from the members that still run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_replica::ConsumerName;

use super::clients::Caller;

/// The most partitions of all groups together.
const PARTITIONS_MAX: usize = 1 << 15;
/// How long a reader is remembered after it was last seen.
const KEPT_FOR: Duration = Duration::from_hours(1);

/// A group, and the id of a stream.
type Key = (ConsumerName, u64);

#[derive(Debug)]
struct Reader {
    caller: Arc<Caller>,
    seen: Instant,
}

#[derive(Default, Debug)]
struct Table {
    readers: BTreeMap<Key, Reader>,
    /// When the table was last searched for room.
    swept: Option<Instant>,
}

/// The readers that a node knows.
#[derive(Default, Debug)]
pub(crate) struct Readers(Mutex<Table>);

fn keys_of(group: &ConsumerName) -> std::ops::RangeInclusive<Key> {
    (group.clone(), 0)..=(group.clone(), u64::MAX)
}

impl Readers {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a member of a group reads the stream with an id. A full table takes no new ones.
    pub(super) fn note(&self, key: Key, caller: &Arc<Caller>, now: Instant) {
        let mut table = self.lock();
        let may_sweep = table.swept.is_none_or(|swept| now - swept > Duration::from_secs(1));
        if table.readers.len() >= PARTITIONS_MAX && may_sweep {
            table.readers.retain(|_, reader| now - reader.seen < KEPT_FOR);
            table.swept = Some(now);
        }
        if table.readers.len() < PARTITIONS_MAX || table.readers.contains_key(&key) {
            table.readers.insert(key, Reader { caller: Arc::clone(caller), seen: now });
        }
    }

    /// Returns the readers of a group by the ids of their streams. It forgets those for which `is_over` holds.
    pub(super) fn of(
        &self,
        group: &ConsumerName,
        now: Instant,
        is_over: impl Fn(u64) -> bool,
    ) -> Vec<(u64, Arc<Caller>)> {
        let readers = &mut self.lock().readers;
        let is_stale =
            |(_, id): &Key, reader: &mut Reader| is_over(*id) || now - reader.seen >= KEPT_FOR;
        readers.extract_if(keys_of(group), is_stale).for_each(drop);
        let own = readers.range(keys_of(group));
        own.map(|((_, id), reader)| (*id, Arc::clone(&reader.caller))).collect()
    }

    /// Forgets a group that was deleted.
    pub(super) fn forget(&self, group: &ConsumerName) {
        self.lock().readers.extract_if(keys_of(group), |_, _| true).for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_reader_is_kept_until_it_is_over_or_old_and_the_table_is_bounded() {
        let readers = Readers::default();
        let caller = Caller::new("rdkafka", Ipv4Addr::LOCALHOST.into(), "kafka");
        let [billing, flood] =
            ["billing", "flood"].map(|name| name.parse::<ConsumerName>().unwrap());
        let ids =
            |group, now| Vec::from_iter(readers.of(group, now, |id| id == 2).iter().map(|it| it.0));
        let start = Instant::now();
        for id in 1..=3 {
            readers.note((billing.clone(), id), &caller, start);
        }
        assert_eq!(ids(&billing, start), [1, 3]);

        for id in 3..2 * PARTITIONS_MAX as u64 {
            readers.note((flood.clone(), id), &caller, start);
        }
        assert_eq!(ids(&flood, start).len(), PARTITIONS_MAX - 2);
        assert_eq!(ids(&billing, start), [1, 3]);

        let later = start + KEPT_FOR;
        readers.note((billing.clone(), 7), &caller, later);
        assert_eq!(ids(&billing, later), [7]);
        readers.forget(&billing);
        assert!(ids(&billing, later).is_empty());
    }
}
