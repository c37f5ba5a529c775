//! Remembers the record at which each of Kafka's consumers has begun to fetch a partition. If its
//! group has no offset there, its lag is counted from this *place*. Its latest fetch says less,
//! because clients fetch far ahead of their programs.
//!
//! A fetch names no group, so a consumer is known by its host and its client id. If several open
//! connections have the same ones, the furthest place counts. So a lag may be too small, but is not
//! made up.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::service::NodeHandle;
use crate::service::cluster::clients::Caller;

/// The places that each half of a node's table holds.
const PLACES_MAX: usize = 1 << 15;
/// The most partitions of one connection that are noted.
const STREAMS_MAX: usize = 4096;

/// A stream, and who fetches it.
#[derive(PartialEq, Eq, Hash, Debug)]
struct FetchKey {
    stream_id: u64,
    caller: Arc<Caller>,
}

#[derive(Clone, Debug)]
struct FetchStart {
    seq: u64,
    /// Shows whether the connection is still open. The place outlives it, because a consumer that
    /// is stuck may leave its connection idle until that is closed.
    connection: Weak<()>,
}

/// The places of a node. The newer half replaces the older one when it is full, so those stay that
/// are asked for.
#[derive(Default, Debug)]
pub(crate) struct FetchStarts(Mutex<Halves>);

#[derive(Default, Debug)]
struct Halves {
    newer: HashMap<FetchKey, FetchStart>,
    older: HashMap<FetchKey, FetchStart>,
}

impl Halves {
    fn get(&self, key: &FetchKey) -> Option<&FetchStart> {
        self.newer.get(key).or_else(|| self.older.get(key))
    }

    fn insert(&mut self, key: FetchKey, place: FetchStart) {
        self.newer.insert(key, place);
        if self.newer.len() >= PLACES_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
    }
}

impl FetchStarts {
    fn lock(&self) -> MutexGuard<'_, Halves> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        let halves = self.lock();
        halves.newer.is_empty() && halves.older.is_empty()
    }

    /// Returns the first record that a caller has asked for in the stream with an id.
    pub(crate) fn get(&self, stream_id: u64, caller: &Arc<Caller>) -> Option<u64> {
        let key = FetchKey { stream_id, caller: Arc::clone(caller) };
        let mut halves = self.lock();
        let place = halves.get(&key)?.clone();
        let seq = place.seq;
        // This copies it to the newer half.
        halves.insert(key, place);
        Some(seq)
    }

    /// Stores a place, unless an open connection of the same caller began there or later.
    fn note(&self, key: FetchKey, place: FetchStart) {
        let mut halves = self.lock();
        let is_ahead = |old: &FetchStart| old.connection.strong_count() > 0 && old.seq >= place.seq;
        if !halves.get(&key).is_some_and(is_ahead) {
            halves.insert(key, place);
        }
    }
}

/// The partitions that one connection has fetched.
#[derive(Default, Debug)]
pub(crate) struct FetchedStreams {
    ids: BTreeSet<u64>,
    /// It lives as long as the connection, and each place has a weak reference to it.
    connection: Arc<()>,
}

impl FetchedStreams {
    /// Notes a fetch from `seq` on, if it is the first for its stream.
    pub(crate) fn note(&mut self, node: &NodeHandle, stream_id: u64, seq: u64) {
        if self.ids.len() < STREAMS_MAX
            && self.ids.insert(stream_id)
            && let Some(caller) = &node.caller
        {
            let place = FetchStart { seq, connection: Arc::downgrade(&self.connection) };
            node.clients
                .fetch_starts
                .note(FetchKey { stream_id, caller: Arc::clone(caller) }, place);
            node.note_first_fetch(stream_id, seq);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_latest_place_of_the_open_connections_counts_and_the_table_is_bounded() {
        let starts = FetchStarts::default();
        let caller = Caller::new("rdkafka", Ipv4Addr::LOCALHOST.into(), "kafka");
        let note = |stream_id, seq, connection: &Arc<()>| {
            let place = FetchStart { seq, connection: Arc::downgrade(connection) };
            starts.note(FetchKey { stream_id, caller: Arc::clone(&caller) }, place);
        };
        let at_the_end = Arc::new(());
        let at_the_beginning = Arc::new(());
        note(1, 50, &at_the_end);
        note(1, 1, &at_the_beginning);
        drop(at_the_end);
        assert_eq!(starts.get(1, &caller), Some(50));
        note(1, 2, &at_the_beginning);
        for stream_id in 2..3 * PLACES_MAX as u64 {
            note(stream_id, 1, &at_the_beginning);
            assert_eq!(starts.get(1, &caller), Some(2));
        }
        assert_eq!(starts.get(2, &caller), None);
    }
}
