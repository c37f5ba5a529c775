//! Views of the topics, consumers and producers in a catalog. Unlike a
//! [`StreamInfo`](crate::StreamInfo), they copy no offsets that were not asked for.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::time::Duration;

use tercet_wal::Entry;

use super::consumers::{ConsumerRow, Offset};
use super::{Catalog, Stream, Written, shared};
use crate::format::{EncodedBatch, EntryBody, has_new_records};
use crate::{ConsumerName, GroupKind, Name, PARTITIONS_MAX, Position, Retention, StreamInfo};

/// A stream with its further partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicInfo {
    /// The name.
    pub name: Name,
    /// The id of partition 0.
    pub id: u64,
    /// The partitions, in order.
    pub partitions: Vec<PartitionInfo>,
    /// The limits. For `default` they are in the configuration, and not here.
    pub retention: Retention,
    /// The settings that a Kafka client has stored.
    pub settings: BTreeMap<String, String>,
}

/// A partition in a [`TopicInfo`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionInfo {
    /// The id of its stream.
    pub id: u64,
    /// The sequence numbers that it covers.
    pub seqs: Range<u64>,
    /// Their size in the log.
    pub bytes: u64,
}

/// A consumer that has offsets, or is a group.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerInfo<'a> {
    /// The name.
    pub name: &'a ConsumerName,
    row: &'a ConsumerRow,
    catalog: &'a Catalog,
}

/// The stored state of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupInfo {
    /// The generation whose members may commit.
    pub generation: i32,
    /// The kind of its members; empty if it never had any.
    pub protocol_type: String,
    /// The internal stream whose last record has the members, if there are any.
    pub members: Option<Name>,
    /// The protocol of its members, or of its last ones.
    pub kind: GroupKind,
    /// The settings that a Kafka client has stored.
    pub settings: BTreeMap<String, String>,
}

/// An offset of a [`ConsumerInfo`].
#[derive(Clone, Copy, Debug)]
pub struct OffsetInfo<'a> {
    /// The stream.
    pub stream: &'a Name,
    /// The id of the stream.
    pub stream_id: u64,
    /// The next record that the consumer reads, or a [negative offset](crate::offset_of_seq).
    pub next_seq: u64,
    /// The text that was stored with it.
    pub note: &'a str,
    /// The leader epoch that a Kafka client has committed with it.
    pub leader_epoch: Option<u32>,
    /// Whether a group may have committed it. That is true of all offsets from before cluster
    /// version 4.
    pub is_of_group: bool,
}

/// A producer that has written to a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerInfo {
    /// Its id.
    pub id: u64,
    /// The epoch of its last batch there.
    pub epoch: u16,
    /// Its own number for its last record there; `None` if only its open transaction is remembered.
    pub last_sequence: Option<u32>,
    /// The stream's sequence number for that record.
    pub record_seq: Option<u64>,
    /// When it was last known to be active there, in milliseconds since 1970. The catalog only
    /// knows when its open transaction began.
    pub time_ms: Option<u64>,
    /// The first record of its open transaction there.
    pub open_seq: Option<u64>,
}

impl<'a> ConsumerInfo<'a> {
    /// Returns its queue, if it is a share group.
    pub fn queue(&self) -> Option<super::QueueInfo<'a>> {
        self.catalog.queue(self.name.as_str())
    }

    /// Returns the state of the group, if a Kafka client has used this name in cluster version 4 or
    /// a later one.
    pub fn group(&self) -> Option<GroupInfo> {
        self.row.consumer.group.as_ref().map(|group| GroupInfo {
            generation: group.generation,
            protocol_type: group.protocol_type.clone(),
            members: group.members.map(Name::internal),
            kind: group.kind,
            settings: group.settings.clone(),
        })
    }

    /// Returns the offsets, in the order of the ids of their streams.
    pub fn positions(&self) -> impl ExactSizeIterator<Item = OffsetInfo<'a>> + use<'a> {
        let own = *self;
        self.row.streams.iter().map(move |id| {
            own.offset_in(*id, &own.catalog.streams[id]).expect("a listed stream has the offset")
        })
    }

    /// Describes the stream of one of its offsets, without the consumers.
    pub fn stream_of(&self, offset: OffsetInfo<'_>) -> StreamInfo {
        self.catalog.without_consumers(offset.stream_id, &self.catalog.streams[&offset.stream_id])
    }

    /// Returns the size of the stored members in the log.
    pub fn members_bytes(&self) -> u64 {
        let stream = self.row.consumer.members().and_then(|id| self.catalog.get(id));
        stream.map_or(0, |stream| self.catalog.bytes_of(stream))
    }

    /// Returns the stream of each stored or pending offset and of each cursor, and whether a group
    /// may have sent that offset.
    pub fn streams(&self) -> impl Iterator<Item = (&'a Name, bool)> + use<'a> {
        let catalog = self.catalog;
        let pending = catalog.transactions.pending.streams_of(self.name);
        let stored = self.positions().map(|position| (position.stream, position.is_of_group));
        let queue = catalog.queue(self.name.as_str());
        let cursors = queue.into_iter().flat_map(|queue| queue.partitions());
        let pending = pending.chain(cursors.map(|(id, _)| id));
        stored.chain(pending.map(|id| (&catalog.streams[&id].name, true)))
    }

    /// Returns the offset in one stream.
    pub fn position(&self, stream: &str) -> Option<OffsetInfo<'a>> {
        self.catalog.find(stream).and_then(|(id, stream)| self.offset_in(id, stream))
    }

    fn offset_in(&self, stream_id: u64, stream: &'a Stream) -> Option<OffsetInfo<'a>> {
        let offset @ &Offset { next_seq, is_of_group, .. } = stream.offset(self.name)?;
        let stream = &stream.name;
        let note = offset.note();
        let leader_epoch = offset.leader_epoch();
        Some(OffsetInfo { stream, stream_id, next_seq, note, leader_epoch, is_of_group })
    }

    /// Returns how long it has had neither members nor a commit, at a log time. With a pending
    /// offset it is not idle, and neither is a queue. Only cluster version 4 knows.
    pub fn idle_at(&self, log_ms: u64) -> Option<Duration> {
        let used_ms = self.catalog.extended_ms?.max(self.row.consumer.used_ms);
        let mut pending = self.catalog.transactions.pending.streams_of(self.name);
        let is_busy = self.row.consumer.members().is_some()
            || pending.next().is_some()
            || self.row.consumer.is_queue();
        let idle_ms = if is_busy { 0 } else { log_ms.saturating_sub(used_ms) };
        Some(Duration::from_millis(idle_ms))
    }
}

impl Catalog {
    /// Returns the streams that clients see, from this name on.
    fn by_name(&self, from: &str) -> impl Iterator<Item = (u64, &Stream)> + use<'_> {
        let ids = shared::rows_from(&self.ids, Bound::Included(from));
        // The names of internal streams sort after all others.
        ids.take_while(|(name, _)| !name.is_internal()).map(|(_, id)| (*id, &self.streams[id]))
    }

    /// Describes the streams from this name on, in the order of their names.
    pub fn list(&self, from: &str) -> impl Iterator<Item = StreamInfo> + use<'_> {
        self.by_name(from).map(move |(id, stream)| {
            let info = self.without_consumers(id, stream);
            let is_compacted = info.compaction.is_some();
            let position = |(name, offset): &(ConsumerName, Offset)| -> (_, Position) {
                (name.clone(), offset.position(is_compacted))
            };
            let offsets = stream.offsets.iter().filter(|(_, offset)| offset.is_position());
            StreamInfo { consumers: offsets.map(position).collect(), ..info }
        })
    }

    fn without_consumers(&self, id: u64, stream: &Stream) -> StreamInfo {
        StreamInfo {
            name: stream.name.clone(),
            id,
            first_seq: self.seqs_of(stream).start,
            next_seq: stream.extent.next_seq,
            stable_seq: self.stable_seq(id, stream),
            aborted_seq: stream.holes_seq(),
            greatest_ms: stream.extent.greatest_ms,
            bytes: self.bytes_of(stream),
            retention: stream.extent.retention,
            consumers: Vec::new(),
            compaction: self.compaction_info(stream),
            import: stream.import.clone(),
        }
    }

    /// Describes the partitions of a topic in order, without their consumers. An unknown topic has
    /// none.
    pub fn partitions_of(&self, topic: &str) -> Vec<StreamInfo> {
        let name = self.id_of(topic).and_then(|id| self.topic_name(id));
        let ids = name.map(|name| self.partitions(name)).unwrap_or_default();
        ids.into_iter().map(|id| self.without_consumers(id, &self.streams[&id])).collect()
    }

    /// Returns whether the stream with this name is the first of several partitions.
    pub fn has_partitions(&self, name: &Name) -> bool {
        // Every append asks this, so it is one lookup.
        self.id_of(&format!("{name}:1")).is_some()
    }

    /// Returns the number of partitions in the topic of a stream.
    pub fn partition_count(&self, name: &Name) -> u32 {
        // Every keyed append asks this. The numbers have no gap, so it bisects.
        let exists =
            |number| name.partition(number).and_then(|it| self.id_of(it.as_str())).is_some();
        let mut candidates = 0..PARTITIONS_MAX;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if exists(middle) {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }

    /// Returns whether a stream has this id.
    pub fn has_stream(&self, id: u64) -> bool {
        self.get(id).is_some()
    }

    /// Describes a topic.
    pub fn topic(&self, name: &str) -> Option<TopicInfo> {
        self.topic_with_id(self.find(name)?.0)
    }

    /// Returns the name of the topic whose partition 0 has this id.
    pub fn topic_name(&self, id: u64) -> Option<&Name> {
        Some(&self.get(id)?.name).filter(|name| !name.is_internal() && name.split().1 == 0)
    }

    /// Describes the topic whose partition 0 has this id.
    pub fn topic_with_id(&self, id: u64) -> Option<TopicInfo> {
        let name = self.topic_name(id)?;
        let Stream { extent, settings, .. } = self.get(id)?;
        let partition = |id| {
            let stream = &self.streams[&id];
            PartitionInfo { id, seqs: self.seqs_of(stream), bytes: self.bytes_of(stream) }
        };
        Some(TopicInfo {
            name: name.clone(),
            id,
            partitions: self.partitions(name).into_iter().map(partition).collect(),
            retention: extent.retention,
            settings: settings.clone(),
        })
    }

    /// Describes all topics, in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = TopicInfo> + use<'_> {
        let first = self.ids.iter().filter(|(name, _)| name.split().1 == 0);
        first.filter_map(|(_, id)| self.topic_with_id(*id))
    }

    /// Returns the streams that clients see, from this id on. A newer stream has a higher id.
    pub fn streams_from(&self, id: u64) -> impl Iterator<Item = (u64, &Name)> {
        self.by_id(id)
            .map(|(id, stream)| (id, &stream.name))
            .filter(|(_, name)| !name.is_internal())
    }

    /// Returns how many streams have been created, and how many of them deleted.
    pub fn stream_counts(&self) -> (u64, u64) {
        (self.next_id, self.deletions().0)
    }

    /// Returns the id of a stream.
    pub fn id_of(&self, stream: &str) -> Option<u64> {
        self.find(stream).map(|(id, _)| id)
    }

    /// Returns a setting of the topic to which a stream belongs.
    pub fn setting(&self, stream: &Name, name: &str) -> Option<&str> {
        self.find(stream.split().0)?.1.settings.get(name).map(String::as_str)
    }

    /// Returns whether a stream's records from Kafka's clients get the leader's time.
    pub fn has_append_time(&self, stream: &Name) -> bool {
        self.setting(stream, "message.timestamp.type") == Some("LogAppendTime")
    }

    /// Returns a consumer.
    pub fn consumer(&self, name: &str) -> Option<ConsumerInfo<'_>> {
        let (name, row) = self.consumers.rows.get_key_value(name)?;
        Some(ConsumerInfo { name, row, catalog: self })
    }

    /// Returns all consumers, in the order of their names.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerInfo<'_>> {
        self.consumers_from(Bound::Unbounded)
    }

    /// Returns the consumers from a name on.
    pub fn consumers_from(
        &self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = ConsumerInfo<'_>> + use<'_> {
        let rows = shared::rows_from(&self.consumers.rows, from);
        rows.map(|(name, row)| ConsumerInfo { name, row, catalog: self })
    }

    /// Describes the producers of those of these streams that exist.
    pub fn producers_of(&self, streams: &[Name]) -> BTreeMap<Name, Vec<ProducerInfo>> {
        let ids = streams.iter().filter_map(|stream| self.id_of(stream.as_str()));
        let mut found = BTreeMap::from_iter(ids.map(|id| (id, Vec::new())));
        // The first record and the state of each open transaction, by stream, producer and client.
        let mut open = BTreeMap::new();
        for ((client, _), transaction) in &self.transactions.by_key {
            let state = &transaction.state;
            let key = |stream| (stream, state.holder.producer(), client);
            open.extend(transaction.written().map(|(stream, seq)| (key(stream), (seq, state))));
        }
        for ((client, id), producer) in &self.producers.by_key {
            for window in &producer.windows {
                // A window has a producer's last batches in one stream, the newest first.
                let Some(list) = found.get_mut(&window.stream) else { continue };
                let [Written { first, count, first_seq, .. }, ..] = window.batches;
                let (open_seq, state) = open.remove(&(window.stream, *id, client)).unzip();
                list.push(ProducerInfo {
                    id: *id,
                    epoch: window.epoch,
                    // Kafka's sequences wrap at 2³¹.
                    last_sequence: Some(first.wrapping_add(count).wrapping_sub(1) % (1 << 31)),
                    record_seq: Some((first_seq + u64::from(count)).saturating_sub(1)),
                    time_ms: state.map(|state| state.since_ms.1),
                    open_seq,
                });
            }
        }
        // A full table may have forgotten the producer of an open transaction.
        for ((stream, id, _), (seq, state)) in open {
            let Some(list) = found.get_mut(&stream) else { continue };
            list.push(ProducerInfo {
                id,
                epoch: state.holder.epoch(),
                last_sequence: None,
                record_seq: None,
                time_ms: Some(state.since_ms.1),
                open_seq: Some(seq),
            });
        }
        found.into_iter().map(|(id, list)| (self.streams[&id].name.clone(), list)).collect()
    }

    /// Returns the streams to which an entry appends, each with the number of its records. It
    /// leaves out those that neither this catalog nor the entry names.
    pub fn appends_in(&self, entry: &Entry) -> Vec<(String, u64)> {
        let Some(body) = EntryBody::of(entry).filter(|_| has_new_records(entry)) else {
            return Vec::new();
        };
        let created = body.created();
        let named = |batch: EncodedBatch<'_>| {
            let span = batch.span;
            let count = batch.imported().map(|head| head.count.cast_unsigned());
            let name = created.get(&span.stream).or_else(|| Some(&self.get(span.stream)?.name))?;
            (!name.is_internal()).then(|| (name.to_string(), count.unwrap_or(span.count).into()))
        };
        body.batches().filter_map(named).collect()
    }
}
