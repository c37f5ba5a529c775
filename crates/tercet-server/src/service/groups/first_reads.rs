//! The *first read* of a group: the record at which it has begun to read a partition in which it
//! has no offset. A group that fails on its first record is stuck there, until someone skips it.
//!
//! A member asks for its group's offset, gets none, and then fetches from where its settings say.
//! The leader notes the request, and takes the place from the fetch that follows it. No other fetch
//! counts. Clients fetch far ahead of their programs, so the first fetch at a new leader, or on a
//! new connection, may lie after the record at which the program is stuck. That is good enough for
//! [an alert](super::uncommitted), but a skip there would lose records.
//!
//! The place outlasts the members, because they must stop before anyone can skip. It is only a hint
//! for people, and so is not in the log: it ends with the leader's term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_streams::{Catalog, ConsumerInfo, ConsumerName, Name, StreamInfo};

use crate::service::NodeHandle;
use crate::service::cluster::clients::Caller;

/// The most partitions of all groups together.
const PARTITIONS_MAX: usize = 1 << 15;
/// How long a place is remembered after its group was last seen with members.
const KEPT_FOR: Duration = Duration::from_hours(1);
/// How soon after its request for the offset a member fetches.
const FETCH_WITHIN: Duration = Duration::from_secs(10);

/// A group in one partition. The order keeps the partitions of a group together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ReaderKey {
    group: ConsumerName,
    stream_id: u64,
}

impl ReaderKey {
    fn new(group: &ConsumerName, stream_id: u64) -> Self {
        Self { group: group.clone(), stream_id }
    }
}

/// The member that has last asked for an offset that is not there.
#[derive(Debug)]
struct FirstReader {
    /// Its host and its client id, by which its fetch is recognised.
    caller: Arc<Caller>,
    /// When it has asked.
    asked: Instant,
    /// Whether it has fetched since then. Until it does, `began` is that of the member before it.
    has_fetched: bool,
    /// The sequence number from which it has fetched.
    began: Option<u64>,
    /// When its group was last seen with members.
    seen: Instant,
}

/// Invariant: `groups` lists exactly the keys of `readers`.
#[derive(Default, Debug)]
struct FirstReadTable {
    /// The term in which this node has learned all this as the leader.
    term: Option<u64>,
    readers: BTreeMap<ReaderKey, FirstReader>,
    /// The groups of `readers`, by the id of the stream.
    groups: BTreeMap<u64, BTreeSet<ConsumerName>>,
    /// When the table was last searched for room.
    swept: Option<Instant>,
}

impl FirstReadTable {
    /// Notes a member's request for an offset. A full table takes no new partitions.
    fn note_request(&mut self, key: ReaderKey, caller: &Arc<Caller>, now: Instant) {
        let may_sweep = self.swept.is_none_or(|swept| now - swept > Duration::from_secs(1));
        if self.readers.len() >= PARTITIONS_MAX && may_sweep {
            self.remove_expired(now);
        }
        let before = self.readers.get(&key);
        if before.is_none() && self.readers.len() >= PARTITIONS_MAX {
            return;
        }
        let began = before.and_then(|reader| reader.began);
        let caller = Arc::clone(caller);
        self.groups.entry(key.stream_id).or_default().insert(key.group.clone());
        self.readers
            .insert(key, FirstReader { caller, asked: now, has_fetched: false, began, seen: now });
        assert!(self.readers.len() <= PARTITIONS_MAX, "the table of first reads is bounded");
    }

    fn remove_expired(&mut self, now: Instant) {
        self.swept = Some(now);
        let expired = self.readers.iter().filter(|(_, reader)| now - reader.seen >= KEPT_FOR);
        let keys = Vec::from_iter(expired.map(|(key, _)| key.clone()));
        for key in &keys {
            self.remove(key);
        }
    }

    /// Notes the first fetch of a stream on a connection.
    fn note_fetch(&mut self, stream_id: u64, seq: u64, caller: &Caller, now: Instant) {
        for group in self.groups.get(&stream_id).into_iter().flatten() {
            let reader =
                self.readers.get_mut(&ReaderKey::new(group, stream_id)).expect("it is listed");
            if *reader.caller != *caller || now - reader.asked > FETCH_WITHIN {
                continue;
            }
            // A fetch names no group. If several fit, the earliest counts: it skips no record.
            reader.began = match reader.began {
                Some(other) if reader.has_fetched => Some(other.min(seq)),
                _ => Some(seq),
            };
            reader.has_fetched = true;
        }
    }

    /// Returns the ids of the streams in which a group has asked for an offset, each with its place
    /// if that is known. It forgets those for which `is_over` holds.
    fn places(
        &mut self,
        group: &ConsumerName,
        has_members: bool,
        now: Instant,
        is_over: impl Fn(u64) -> bool,
    ) -> Vec<(u64, Option<u64>)> {
        let mut places = Vec::new();
        let mut over = Vec::new();
        let own = ReaderKey::new(group, 0)..=ReaderKey::new(group, u64::MAX);
        for (key, reader) in self.readers.range_mut(own) {
            if has_members {
                reader.seen = now;
            }
            if is_over(key.stream_id) || now - reader.seen >= KEPT_FOR {
                over.push(key.clone());
            } else {
                places.push((key.stream_id, reader.began));
            }
        }
        for key in &over {
            self.remove(key);
        }
        places
    }

    fn remove(&mut self, key: &ReaderKey) {
        let ReaderKey { group, stream_id } = key;
        self.readers.remove(key);
        let groups = self.groups.get_mut(stream_id).expect("each reader is listed");
        groups.remove(group);
        if groups.is_empty() {
            self.groups.remove(stream_id);
        }
    }
}

/// A partition that a group reads without an offset.
pub(super) struct FirstRead {
    pub(crate) stream: StreamInfo,
    /// The record at which it has begun. It is unknown if the member was already fetching when it
    /// asked.
    pub(super) began: Option<u64>,
}

impl FirstRead {
    /// Returns whether the members have moved on to other topics, and so are not stuck in this one.
    /// `subscribed` has their topics. With `None` nobody has moved on: a member may return.
    pub(super) fn is_abandoned(&self, subscribed: Option<&BTreeSet<&str>>) -> bool {
        let (topic, _) = self.stream.name.split();
        subscribed.is_some_and(|topics| !topics.contains(topic))
    }
}

/// The table of a node.
#[derive(Default, Debug)]
pub(crate) struct FirstReads(Mutex<FirstReadTable>);

fn has_members(group: ConsumerInfo<'_>) -> bool {
    group.group().is_some_and(|group| group.members.is_some())
}

impl NodeHandle {
    /// Returns the table, if this node leads.
    fn first_reads_table(&self) -> Option<MutexGuard<'_, FirstReadTable>> {
        let term = self.condition.borrow().led_term;
        let mut table = self.clients.first_reads.0.lock().unwrap_or_else(PoisonError::into_inner);
        if table.term != term {
            *table = FirstReadTable { term, ..FirstReadTable::default() };
        }
        if term.is_some() { Some(table) } else { None }
    }

    /// Notes that this handle's client has asked for a group's offset in a partition.
    pub(crate) fn note_offset_request(&self, catalog: &Catalog, group: &str, stream: &Name) {
        if let Some(group) = catalog.consumer(group).filter(|group| has_members(*group))
            && group.position(stream.as_str()).is_none()
            && let Some(id) = catalog.id_of(stream.as_str())
            && let Some(caller) = self.caller.as_ref().filter(|caller| !caller.is_tool())
            && let Some(mut table) = self.first_reads_table()
        {
            table.note_request(ReaderKey::new(group.name, id), caller, Instant::now());
        }
    }

    /// Notes that a connection of this handle's client fetches a stream for the first time, from
    /// `seq` on.
    pub(super) fn note_first_fetch(&self, stream_id: u64, seq: u64) {
        if let Some(caller) = &self.caller
            && let Some(mut table) = self.first_reads_table()
        {
            table.note_fetch(stream_id, seq, caller, Instant::now());
        }
    }

    /// Returns whether [`Self::first_reads`] can find anything.
    pub(super) fn knows_first_reads(&self) -> bool {
        self.first_reads_table().is_some_and(|table| !table.readers.is_empty())
    }

    /// Returns the partitions in which a group has asked for an offset, and still has none.
    pub(super) fn first_reads(&self, catalog: &Catalog, group: ConsumerInfo<'_>) -> Vec<FirstRead> {
        let Some(mut table) = self.first_reads_table() else { return Vec::new() };
        let is_over =
            |id| catalog.name_of(id).is_none_or(|stream| group.position(stream.as_str()).is_some());
        let places = table.places(group.name, has_members(group), Instant::now(), is_over);
        drop(table);
        let described = |(id, began)| {
            let stream = catalog.list(catalog.name_of(id)?.as_str()).next()?;
            Some(FirstRead { stream: StreamInfo { consumers: Vec::new(), ..stream }, began })
        };
        places.into_iter().filter_map(described).collect()
    }

    /// Forgets where a group that was deleted has begun.
    pub(crate) fn forget_first_reads(&self, group: &ConsumerName) {
        if let Some(mut table) = self.first_reads_table() {
            let has_members = false;
            let is_over = |_: u64| true;
            table.places(group, has_members, Instant::now(), is_over);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn caller(id: &str) -> Arc<Caller> {
        Caller::new(id, Ipv4Addr::LOCALHOST.into(), "kafka")
    }

    #[test]
    fn only_the_fetch_after_a_request_for_the_offset_counts() {
        let mut table = FirstReadTable::default();
        let group: ConsumerName = "billing".parse().unwrap();
        let member = caller("app");
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let began = |table: &mut FirstReadTable| table.places(&group, true, at(100), |_| false);

        table.note_fetch(1, 50, &member, at(0));
        table.note_request(ReaderKey::new(&group, 1), &member, at(1));
        table.note_fetch(1, 2, &caller("other"), at(2));
        assert_eq!(began(&mut table), [(1, None)]);
        table.note_fetch(1, 7, &member, at(2));
        table.note_fetch(1, 9, &member, at(3));
        assert_eq!(began(&mut table), [(1, Some(7))]);
        table.note_fetch(1, 50, &member, at(60));
        assert_eq!(
            began(&mut table),
            [(1, Some(7))],
            "a new connection goes on where the old one was"
        );

        table.note_request(ReaderKey::new(&group, 1), &member, at(70));
        table.note_fetch(1, 60, &member, at(71));
        assert_eq!(began(&mut table), [(1, Some(60))], "the next member begins anew");
    }

    #[test]
    fn places_expire_and_the_table_is_bounded() {
        let mut table = FirstReadTable::default();
        let billing: ConsumerName = "billing".parse().unwrap();
        let flood: ConsumerName = "flood".parse().unwrap();
        let member = caller("app");
        let start = Instant::now();
        for id in 0..2 * PARTITIONS_MAX as u64 {
            table.note_request(ReaderKey::new(&flood, id), &member, start);
        }
        assert_eq!([table.readers.len(), table.groups.len()], [PARTITIONS_MAX; 2]);

        let later = start + KEPT_FOR;
        table.note_request(ReaderKey::new(&billing, 7), &member, later);
        table.note_fetch(7, 1, &member, later);
        assert_eq!(table.places(&billing, false, later, |_| false), [(7, Some(1))]);
        assert_eq!(table.places(&billing, false, later + KEPT_FOR, |_| false), []);
        assert!(table.readers.is_empty() && table.groups.is_empty());
    }
}
