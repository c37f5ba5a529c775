//! Consumer groups as people see them. Their offsets and members are in the log, so any node can
//! answer. This file loads the part of a group that a client may see, as a [`VisibleGroup`].
//! `list.rs` and `describe.rs` show such groups, and `resets.rs` changes them.
//!
//! ```text
//!  catalog ─► offsets, generation ─┐
//!  internal stream ─► members ─────┼─► the group's topics ─► catalog: their partitions ─► lag
//! ```
//! A client sees the groups that Kafka's `DescribeGroups` would show it. A group that reads a topic
//! which the client may not read is *hidden*. A *native* consumer stores its offsets through
//! Tercet's own API, and has no members. It may have the same name as a hidden group: then the
//! client sees only that consumer.

pub(crate) mod ages;
mod describe;
pub(crate) mod fetch_starts;
pub(crate) mod first_reads;
mod list;
mod ranking;
mod reach;
pub(crate) mod resets;
pub(crate) mod uncommitted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::{ApiError, Reason};
use tercet_kafka::coordinator::{InLog, Rights, Snapshot};
use tercet_kafka::host::in_log;
use tercet_streams::{
    Catalog, ConsumerInfo, ConsumerName, GroupInfo, GroupKind, Name, Start, StreamInfo,
    offset_of_seq,
};

use super::{Context, Cursor, Mode, NodeHandle};
use crate::budget::Budget;
use crate::command::{MemoryClaim, ReadSource, quoted, text_memory};
use crate::security::Principal;

/// The memory of a group, a member or a partition in a description, apart from its texts.
const ITEM_MEMORY: usize = 512;
/// The same for an element of a list or a map.
const ELEMENT_MEMORY: usize = 64;
/// The memory for reading and decoding members, for each byte that they take in the log.
const MEMBERS_WEIGHT: usize = 8;

/// The offset that a group has stored in one stream.
struct VisibleOffset {
    /// The next record that the group reads.
    next_seq: u64,
    /// The text that was stored with it.
    note: String,
}

/// The stored state of a group, with the offsets that a client may read.
pub(super) struct VisibleGroup {
    pub(super) name: ConsumerName,
    /// What the catalog has of Kafka's group with this name. `None` for a native consumer.
    stored: Option<GroupInfo>,
    /// For how long it has been out of use, if it is.
    pub(super) idle: Option<Duration>,
    /// Its offsets, by the id of the stream.
    offsets: BTreeMap<u64, VisibleOffset>,
    /// Where a member has begun to read the partitions without an offset, by their ids.
    pub(super) first_reads: BTreeMap<u64, u64>,
    /// The topics of the offsets, and after [`Context::add_members`] those that its members read or
    /// have read.
    pub(super) topics: BTreeSet<String>,
    /// Whether it has offsets that the client may not read.
    pub(super) has_foreign_offsets: bool,
    /// The readable streams in which Kafka's clients may have sent an offset. `None` for a native
    /// consumer.
    pub(super) kafka_streams: Option<BTreeSet<Name>>,
    /// Whether this is a native consumer, and a group that is hidden from the client has the same
    /// name.
    pub(super) shares_name: bool,
    /// `None` if it has no members, or if they cannot be read.
    members: Option<Snapshot>,
    /// Their size in the log.
    members_bytes: usize,
}

/// Returns a client's name, and the prefixes of all topics that it may read.
pub(crate) fn rights_of(principal: &Principal) -> Rights {
    Rights { name: principal.name.as_str().to_owned(), prefixes: principal.narrow("") }
}

impl VisibleGroup {
    /// Returns a group that does not exist yet.
    pub(super) const fn new(name: ConsumerName) -> Self {
        Self {
            name,
            stored: None,
            idle: None,
            offsets: BTreeMap::new(),
            first_reads: BTreeMap::new(),
            topics: BTreeSet::new(),
            has_foreign_offsets: false,
            kafka_streams: None,
            shares_name: false,
            members: None,
            members_bytes: 0,
        }
    }

    /// Returns `None` if the group is hidden from the client.
    fn of(consumer: ConsumerInfo<'_>, rights: &Rights, log_ms: u64) -> Option<Self> {
        let may_read = |stream: &Name| rights.may_read(stream.split().0);
        let readable = || consumer.streams().filter(|(stream, _)| may_read(stream));
        let is_visible = in_log(Some(consumer), rights) == InLog::Visible;
        if !is_visible && readable().next().is_none() {
            return None;
        }
        let mut offsets = BTreeMap::new();
        for position in consumer.positions() {
            // Kafka's clients can commit a negative offset, which is no place in the stream.
            if may_read(position.stream) && offset_of_seq(position.next_seq) >= 0 {
                let offset =
                    VisibleOffset { next_seq: position.next_seq, note: position.note.into() };
                offsets.insert(position.stream_id, offset);
            }
        }
        let of_kafka =
            readable().filter(|(_, is_of_group)| *is_of_group).map(|(stream, _)| stream.clone());
        let members_bytes =
            usize::try_from(consumer.members_bytes()).expect("the size of a group is limited");
        Some(Self {
            name: consumer.name.clone(),
            stored: consumer.group(),
            idle: consumer.idle_at(log_ms),
            offsets,
            first_reads: BTreeMap::new(),
            topics: readable().map(|(stream, _)| stream.split().0.to_owned()).collect(),
            has_foreign_offsets: readable().count() < consumer.streams().count(),
            kafka_streams: consumer.group().map(|_| of_kafka.collect()),
            shares_name: !is_visible,
            members: None,
            members_bytes,
        })
    }

    /// Adds the memory of this copy, and of its texts in a message, to a claim.
    fn claimed(self, claim: &MemoryClaim) -> Result<Self, ApiError> {
        let notes = self.offsets.values().map(|offset| &offset.note);
        let protocol_type = self.stored.as_ref().map(|stored| &stored.protocol_type);
        let texts = notes.chain(&self.topics).chain(protocol_type);
        let bytes: usize = texts.map(|text| ELEMENT_MEMORY + text_memory(text)).sum();
        claim.add(ITEM_MEMORY + text_memory(self.name.as_str()) + bytes)?;
        Ok(self)
    }

    /// Returns the next record that it reads in the stream with an id, if it has an offset there.
    fn stored_seq(&self, stream_id: u64) -> Option<u64> {
        self.offsets.get(&stream_id).map(|offset| offset.next_seq)
    }

    /// Does the same, but without an offset it returns where a member has begun, if that is known.
    pub(super) fn place_in(&self, stream_id: u64) -> Option<u64> {
        self.stored_seq(stream_id).or(self.first_reads.get(&stream_id).copied())
    }

    /// Returns whether a member subscribes to a topic.
    pub(super) fn reads(&self, topic: &str) -> bool {
        self.members.iter().flat_map(Snapshot::topics).any(|read| read == topic)
    }

    /// Returns what a client sees of a hidden group's name: its own consumer, if the group has no
    /// part in that.
    fn native_part(self) -> Option<Self> {
        let has_kafka_offsets =
            self.kafka_streams.as_ref().is_some_and(|streams| !streams.is_empty());
        let shares_topic =
            self.members.iter().flat_map(Snapshot::topics).any(|topic| self.topics.contains(topic));
        if has_kafka_offsets || shares_topic || self.topics.is_empty() {
            return None;
        }
        Some(Self { stored: None, members: None, kafka_streams: None, shares_name: true, ..self })
    }

    pub(super) fn is_queue(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.kind == GroupKind::Share)
    }

    pub(super) fn has_members(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.members.is_some())
    }
}

/// Returns the streams of those partitions of a topic that can exist. A client can assign any.
fn assigned_streams(topic: &str, numbers: Vec<i32>) -> impl Iterator<Item = Name> + use<> {
    let topic = topic.parse::<Name>().ok();
    numbers.into_iter().filter_map(move |number| topic.as_ref()?.partition(number.try_into().ok()?))
}

fn partitions_in(catalog: &Catalog, topics: &BTreeSet<String>) -> Vec<StreamInfo> {
    topics.iter().flat_map(|topic| catalog.partitions_of(topic)).collect()
}

impl NodeHandle {
    /// Reads the members of a group from its internal stream. `None` means that they are gone or
    /// corrupt.
    pub(crate) async fn read_members(&self, name: Name) -> Result<Option<Bytes>, ApiError> {
        let mut cursor = Cursor::new(self.clone(), ReadSource { name, id: None }, Start::Last(1));
        match cursor.read(Mode::local()).await {
            Ok(mut page) => Ok(page.records.pop().and_then(|record| record.value)),
            // A busy node says nothing about the record.
            Err(error) if matches!(error.reason, Reason::Overloaded | Reason::Deadline) => {
                Err(error)
            }
            Err(_) => Ok(None),
        }
    }
}

impl Context {
    /// Returns a group with its members. One that is hidden from the client is not found.
    pub(super) async fn find_group(
        &self,
        name: ConsumerName,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<VisibleGroup, ApiError> {
        let load = |claim, deadline| self.load_group(name.clone(), linearizable, claim, deadline);
        Ok(self.node.reserved(deadline, load).await?.0)
    }

    /// Makes one attempt of `find_group`, and adds the memory of the group to `claim`.
    async fn load_group(
        &self,
        name: ConsumerName,
        linearizable: bool,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<VisibleGroup, ApiError> {
        let why = format!("there is no group {}: see tercet groups", quoted(name.as_str()));
        let rights = rights_of(self.principal()?);
        let view = self.node.view(linearizable, deadline).await?;
        let visible = view
            .catalog
            .consumer(name.as_str())
            .and_then(|consumer| VisibleGroup::of(consumer, &rights, view.log_ms));
        // A view that waited for the members would keep old versions of the catalog's rows.
        drop(view);
        let found = match visible {
            Some(group) => self.add_members(group.claimed(&claim)?, &claim).await?,
            None => None,
        };
        found.ok_or_else(|| ApiError::new(Reason::NotFound, why))
    }

    /// Reads the members and adds their topics. Hides the group if a member reads a topic that the
    /// client may not read.
    async fn add_members(
        &self,
        mut group: VisibleGroup,
        claim: &MemoryClaim,
    ) -> Result<Option<VisibleGroup>, ApiError> {
        if let Some(stream) = group.stored.as_ref().and_then(|stored| stored.members.clone()) {
            claim.add(MEMBERS_WEIGHT * group.members_bytes)?;
            // The claim covers this read. In the node's budget, it could wait for the memory of its
            // own request.
            let budget = Budget::new(Default::default(), claim.bytes());
            let node = NodeHandle { budget, ..self.node.clone() };
            let record = node.read_members(stream).await?;
            group.members =
                record.and_then(|record| Snapshot::decode(&record)).map(Snapshot::with_assignments);
        }
        let topics =
            BTreeSet::from_iter(group.members.iter().flat_map(Snapshot::topics).map(str::to_owned));
        let rights = rights_of(self.principal()?);
        if group.shares_name || !topics.iter().all(|topic| rights.may_read(topic)) {
            return Ok(group.native_part());
        }
        group.topics.extend(topics);
        self.add_first_reads(&mut group, claim).await?;
        Ok(Some(group))
    }

    /// Adds the partitions that the group reads without an offset.
    async fn add_first_reads(
        &self,
        group: &mut VisibleGroup,
        claim: &MemoryClaim,
    ) -> Result<(), ApiError> {
        if group.stored.is_none() || group.is_queue() || !self.node.knows_first_reads() {
            return Ok(());
        }
        let linearizable = false;
        let view = self.node.view(linearizable, self.deadline(None)).await?;
        let Some(consumer) = view.catalog.consumer(group.name.as_str()) else { return Ok(()) };
        let rights = rights_of(self.principal()?);
        // Members that cannot be read count as subscribed to nothing.
        let subscribed: Option<BTreeSet<&str>> =
            group.has_members().then(|| group.members.iter().flat_map(Snapshot::topics).collect());
        for read in self.node.first_reads(&view.catalog, consumer) {
            let (topic, _) = read.stream.name.split();
            if !rights.may_read(topic) || read.is_abandoned(subscribed.as_ref()) {
                continue;
            }
            claim.add(ELEMENT_MEMORY + text_memory(topic))?;
            if let Some(seq) = read.began {
                group.first_reads.insert(read.stream.id, seq);
            }
            group.topics.insert(topic.to_owned());
        }
        Ok(())
    }

    /// Returns the partitions of these topics, in order.
    pub(super) async fn partitions(
        &self,
        topics: BTreeSet<String>,
        deadline: Instant,
    ) -> Result<Vec<StreamInfo>, ApiError> {
        let linearizable = false;
        let look = move |catalog: &Catalog| partitions_in(catalog, &topics);
        self.node.inspect(linearizable, deadline, look).await
    }
}
