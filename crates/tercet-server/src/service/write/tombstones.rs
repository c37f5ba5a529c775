//! Finds the partitions to which a tombstone must go. A *tombstone* is a record without a value. It
//! deletes its key, but only in the partition that it is appended to. If a client sends one to a
//! whole topic, `with_live_keys` tells the leader in which partitions the key has a value.
//!
//! A key's *own* partition is the one that Tercet's hash gives. The key is not always there:
//! librdkafka has another hash, a client can choose a partition, and a topic can grow. A tombstone
//! in every partition would not do. A reader of the whole topic could meet one after a later value
//! of the key, and drop that value.
//!
//! There is no index of keys, so a node takes two steps:
//!
//! 1. It *examines* each partition once, and remembers its `Placement`: by which rules its keys
//!    came there. Later requests examine only the new records.
//! 2. It *searches* for the key only in those partitions that could hold it by their rules. In a
//!    topic that one kind of client has written, it has to search none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use tercet_client::{ApiError, Outcome, Reason};
use tercet_streams::{
    Catalog, Isolation, LiveKey, Name, NewRecord, Operation, Reach, Start, StreamInfo,
    StreamRecord, partition_of,
};

use crate::command::{Page, ReadSource, of_stream};
use crate::service::{Cursor, Mode, NodeHandle};

/// The most pairs of a tombstone and a partition in a request, which must fit into one message to
/// the leader.
const LIVE_KEYS_MAX: usize = 100_000;

/// By which rules the values in a partition came there.
#[derive(Clone, Copy, Default, Debug)]
struct Placement {
    /// The number of partitions for which the hashes were calculated.
    partitions: u32,
    /// The first record that is not examined yet.
    next_seq: u64,
    /// Whether a key is here by Tercet's hash alone.
    by_own_hash: bool,
    /// Whether a key is here by librdkafka's hash alone.
    by_librdkafka: bool,
    /// Whether a key is here by neither hash: its client chose the partition, or the topic grew.
    by_choice: bool,
}

/// Which hashes send a key to a certain partition.
enum HashedBy {
    Both,
    Tercet,
    Librdkafka,
    Neither,
}

impl Placement {
    /// Notes that the partition with this number has a value of a key.
    fn note(&mut self, number: u32, key: &[u8]) {
        match self.hashed_by(number, key) {
            HashedBy::Both => {}
            HashedBy::Tercet => self.by_own_hash = true,
            HashedBy::Librdkafka => self.by_librdkafka = true,
            HashedBy::Neither => self.by_choice = true,
        }
    }

    /// Returns whether the partition with this number may have a value of a key. It cannot if no
    /// key has come there by the rule that this one would need.
    fn may_hold(&self, number: u32, key: &[u8]) -> bool {
        match self.hashed_by(number, key) {
            HashedBy::Both => true,
            HashedBy::Tercet => self.by_own_hash,
            HashedBy::Librdkafka => self.by_librdkafka,
            HashedBy::Neither => self.by_choice,
        }
    }

    fn hashed_by(&self, number: u32, key: &[u8]) -> HashedBy {
        let by_own_hash = partition_of(key, self.partitions) == number;
        let by_librdkafka = librdkafka_partition_of(key, self.partitions) == number;
        match (by_own_hash, by_librdkafka) {
            (true, true) => HashedBy::Both,
            (true, false) => HashedBy::Tercet,
            (false, true) => HashedBy::Librdkafka,
            (false, false) => HashedBy::Neither,
        }
    }
}

/// Returns the partition that librdkafka chooses by default, and with it kcat and confluent-kafka.
pub(crate) fn librdkafka_partition_of(key: &[u8], partitions: u32) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(key);
    crc.sum() % partitions
}

/// The placements that a node has learnt, by the ids of their partitions.
#[derive(Default, Debug)]
pub(crate) struct Placements(Mutex<KnownPlacements>);

#[derive(Default, Debug)]
struct KnownPlacements {
    /// The generation of the log. A later one may have other records under the same ids.
    generation: Option<u64>,
    by_id: BTreeMap<u64, Placement>,
}

impl Placements {
    fn lock(&self) -> MutexGuard<'_, KnownPlacements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the streams that are gone.
    fn tidy(&self, catalog: &Catalog, generation: Option<u64>) {
        let mut known = self.lock();
        let is_same_log = known.generation == generation;
        known.by_id.retain(|id, _| is_same_log && catalog.has_stream(*id));
        known.generation = generation;
    }

    /// Returns what is known of a partition. That is nothing if its topic has grown since.
    fn get(&self, stream_id: u64, partitions: u32) -> Placement {
        let known = self.lock().by_id.get(&stream_id).copied();
        let current = known.filter(|placement| placement.partitions == partitions);
        current.unwrap_or(Placement { partitions, ..Placement::default() })
    }
}

/// Returns whether an operation may need a search before the leader takes it.
pub(super) fn may_need_search(operation: &Operation) -> bool {
    operation.reach == Reach::Topic && operation.records().iter().any(NewRecord::is_tombstone)
}

/// Returns the same operations. Each append of tombstones to a whole topic now lists the partitions
/// in which their keys may have a value. A key that it does not list is only in its own partition.
pub(super) async fn with_live_keys(
    node: &NodeHandle,
    operations: &[Operation],
    deadline: Instant,
) -> Result<Vec<Operation>, ApiError> {
    let mut searched = operations.to_vec();
    let mut room = LIVE_KEYS_MAX;
    for (at, operation) in searched.iter_mut().enumerate() {
        if !may_need_search(operation) {
            continue;
        }
        let search = search(node, operation, &operations[..at], deadline);
        let search = tokio::time::timeout_at(deadline.into(), search);
        let found = search.await.unwrap_or_else(|_| Err(too_slow(operation)));
        let live_keys = found.map_err(|error| error.with_outcome(Outcome::NotAppended))?;
        room = room.checked_sub(live_keys.len()).ok_or_else(|| too_many(operation))?;
        operation.reach = Reach::Searched(live_keys);
    }
    Ok(searched)
}

fn too_slow(operation: &Operation) -> ApiError {
    let why = format!(
        "the time ran out in the search for the partition that has the key: send the tombstone again with a \
         longer timeout, or name the partition, such as {}:0",
        operation.stream
    );
    of_stream(&operation.stream, ApiError::new(Reason::Deadline, why))
}

fn too_many(operation: &Operation) -> ApiError {
    let why = "the keys of the tombstones are in too many partitions: send fewer at a time";
    of_stream(&operation.stream, ApiError::new(Reason::TooLarge, why))
}

/// A partition, with what is known of its keys.
struct SearchedPartition {
    number: u32,
    stream: StreamInfo,
    placement: Placement,
}

/// Finds the keys of an append's tombstones in the log, and in the `earlier` operations of its
/// request.
async fn search(
    node: &NodeHandle,
    append: &Operation,
    earlier: &[Operation],
    deadline: Instant,
) -> Result<Vec<LiveKey>, ApiError> {
    let partitions = examine_topic(node, append, deadline).await?;
    let tombstones = append.records().iter().filter(|record| record.is_tombstone());
    let keys: BTreeSet<Bytes> = tombstones.filter_map(|record| record.key.clone()).collect();
    let mut places = find_places(node, &partitions, &keys).await?;
    // The values that the same request appends are not in the log yet.
    for (key, number) in values_in_named_partitions(earlier, &append.stream) {
        if keys.contains(key) {
            let own = partition_of(key, count_of(&partitions));
            places.entry(key.clone()).or_default().extend([number, own]);
        }
    }

    let mut live_keys = Vec::new();
    for (at, record) in (0..).zip(append.records()).filter(|(_, record)| record.is_tombstone()) {
        let Some(key) = &record.key else { continue };
        let Some(numbers) = places.get(key) else { continue };
        live_keys.extend(numbers.iter().map(|number| LiveKey { record: at, partition: *number }));
        if live_keys.len() > LIVE_KEYS_MAX {
            return Err(too_many(append));
        }
    }
    Ok(live_keys)
}

/// Returns the key and the partition's number for each value that these operations put into a
/// partition of `topic` that their client has named.
fn values_in_named_partitions<'a>(
    operations: &'a [Operation],
    topic: &Name,
) -> impl Iterator<Item = (&'a Bytes, u32)> {
    let names_partition = |append: &&Operation| {
        let (its_topic, _) = append.stream.split();
        append.reach == Reach::Stream && its_topic == topic.as_str()
    };
    operations.iter().filter(names_partition).flat_map(|append| {
        let (_, number) = append.stream.split();
        let values = append.records().iter().filter(|record| record.value.is_some());
        values.filter_map(move |record| Some((record.key.as_ref()?, number)))
    })
}

/// Returns how many partitions the topic has. The list is empty for a topic that has only one.
fn count_of(partitions: &[SearchedPartition]) -> u32 {
    partitions.first().map_or(1, |first| first.placement.partitions)
}

/// Examines all partitions of the append's topic, and returns them. It returns none if the topic
/// has only one, because each key is then in its own partition.
async fn examine_topic(
    node: &NodeHandle,
    append: &Operation,
    deadline: Instant,
) -> Result<Vec<SearchedPartition>, ApiError> {
    let is_linearizable = true;
    let view = node.view(is_linearizable, deadline).await?;
    node.placements.tidy(&view.catalog, node.present_generation());
    let streams = view.catalog.partitions_of(append.stream.as_str());
    drop(view);
    if streams.len() < 2 {
        return Ok(Vec::new());
    }

    let count = u32::try_from(streams.len()).expect("a topic has few partitions");
    let mut partitions = Vec::new();
    for (number, stream) in (0..).zip(streams) {
        let placement = examine(node, &stream, number, count).await?;
        partitions.push(SearchedPartition { number, stream, placement });
    }
    Ok(partitions)
}

/// Brings the placement of a partition up to date, by reading its new records. The placement is
/// stored after each page, so a request that runs out of time helps the next.
async fn examine(
    node: &NodeHandle,
    stream: &StreamInfo,
    number: u32,
    partitions: u32,
) -> Result<Placement, ApiError> {
    let mut end_seq = stream.next_seq;
    loop {
        let placement = node.placements.get(stream.id, partitions);
        if placement.next_seq >= end_seq {
            return Ok(placement);
        }
        // A node reads for one search at a time, and its clients take turns.
        let _turn = node.searches.take(&node.client).await;
        // Another request may have gone on meanwhile.
        let mut placement = node.placements.get(stream.id, partitions);
        let page = read_from(node, stream, placement.next_seq, Isolation::Uncommitted).await?;
        for record in &page.records {
            if record.value.is_some()
                && let Some(key) = &record.key
            {
                placement.note(number, key);
            }
        }
        placement.next_seq = page.resume_seq;
        node.placements.lock().by_id.insert(stream.id, placement);
        // Compaction may have replaced a record before the end by one after it.
        end_seq = end_seq.max(page.compacted_seq);
    }
}

/// Returns the numbers of the partitions for each key that is, or may be, outside of its own one.
///
/// A key's own partition is never searched. It joins the others if it may hold the key.
async fn find_places(
    node: &NodeHandle,
    partitions: &[SearchedPartition],
    keys: &BTreeSet<Bytes>,
) -> Result<BTreeMap<Bytes, BTreeSet<u32>>, ApiError> {
    let mut places = BTreeMap::<Bytes, BTreeSet<u32>>::new();
    let count = count_of(partitions);
    let own_partition = |key: &[u8]| &partitions[partition_of(key, count) as usize];
    let any_by_choice = partitions.iter().any(|partition| partition.placement.by_choice);

    for SearchedPartition { number, stream, placement } in partitions {
        let mut to_search = BTreeSet::new();
        for key in keys.iter().filter(|key| placement.may_hold(*number, key)) {
            let own = own_partition(key);
            if own.number == *number {
                continue;
            }
            let may_be_elsewhere = any_by_choice || own.placement.may_hold(own.number, key);
            if may_be_elsewhere {
                to_search.insert(key.clone());
            } else {
                // No other partition can hold the key, so its tombstone goes here without a search.
                places.insert(key.clone(), BTreeSet::from([*number]));
            }
        }
        for key in alive_in(node, stream, &to_search).await? {
            places.entry(key).or_default().insert(*number);
        }
        // The checks of many keys in many partitions must not hold up the other clients.
        tokio::task::yield_now().await;
    }

    for (key, numbers) in &mut places {
        let own = own_partition(key);
        if own.placement.may_hold(own.number, key) {
            numbers.insert(own.number);
        }
    }
    Ok(places)
}

/// Returns those of the keys that have a value in a partition, or get one if an open transaction
/// commits.
///
/// `alive` is that result for the records before `next_seq`. A tombstone from the stable end on may
/// still be aborted, so it removes no key.
async fn alive_in(
    node: &NodeHandle,
    stream: &StreamInfo,
    keys: &BTreeSet<Bytes>,
) -> Result<BTreeSet<Bytes>, ApiError> {
    let mut alive = BTreeSet::new();
    let mut next_seq = stream.first_seq;
    let mut stable_seq = stream.stable_seq;
    while next_seq < stream.next_seq.max(stable_seq) && !keys.is_empty() {
        let is_committed = next_seq < stable_seq;
        let isolation = if is_committed { Isolation::Committed } else { Isolation::Uncommitted };
        let _turn = node.searches.take(&node.client).await;
        let page = read_from(node, stream, next_seq, isolation).await?;
        for StreamRecord { key, value, .. } in &page.records {
            let Some(key) = key.as_ref().and_then(|key| keys.get(key)) else { continue };
            if value.is_some() {
                alive.insert(key.clone());
            } else if is_committed {
                alive.remove(key);
            }
        }
        next_seq = page.resume_seq;
        // Compaction may have replaced a record before the end by one after it.
        stable_seq = stable_seq.max(page.compacted_seq);
    }
    Ok(alive)
}

/// Reads a page from a number on, or from the first record if that is later.
async fn read_from(
    node: &NodeHandle,
    stream: &StreamInfo,
    seq: u64,
    isolation: Isolation,
) -> Result<Page, ApiError> {
    let cursor =
        |start| Cursor::new(node.clone(), ReadSource::of(stream), start).with_isolation(isolation);
    match cursor(Start::Seq(seq.max(1))).read(Mode::local()).await {
        Err(error) if error.reason == Reason::Trimmed => {
            cursor(Start::First).read(Mode::local()).await
        }
        page => page,
    }
}
