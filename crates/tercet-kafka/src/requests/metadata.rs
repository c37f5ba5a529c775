//! Asks for the nodes, which Kafka calls brokers, and for topics with the leader and the replicas
//! of each partition. Clients find the leader by it.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::cluster::{Broker, Operations};
use crate::code::{Code, code_of};
use crate::wire::{Reader, TopicId, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `Metadata`. The last one is the refusal to create a topic.
pub(super) const CODES: &[Code] = &[
    Code::LeaderNotAvailable,
    Code::UnknownTopicOrPartition,
    Code::UnknownTopicId,
    Code::InvalidTopic,
    Code::TopicAuthorizationFailed,
    Code::PolicyViolation,
];

/// A question about the nodes and the topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataRequest {
    /// The topics; `None` for all.
    pub topics: Option<Vec<TopicRef>>,
    /// Whether missing topics are to be created.
    pub creates: bool,
    /// Whether the client asks what it may do with the cluster.
    pub with_cluster_operations: bool,
    /// Whether it asks what it may do with each topic.
    pub with_topic_operations: bool,
}

impl MetadataRequest {
    fn decode(r: &mut Reader) -> Option<Self> {
        let topics = r.nullable_structs(|r| {
            let id = r.since(10, Reader::topic_id)?;
            let name = r.string()?;
            Some(if id == TopicId::NONE { TopicRef::Name(name) } else { TopicRef::Id(id) })
        })?;
        Some(Self {
            // Version 0 has no null, and asks for all topics with an empty list.
            topics: topics.filter(|topics| r.version > 0 || !topics.is_empty()),
            creates: r.version < 4 || r.bool()?,
            with_cluster_operations: (8..=10).contains(&r.version) && r.bool()?,
            with_topic_operations: r.since(8, Reader::bool)?,
        })
    }
}

/// The nodes and the topics. All partitions have the same leader and the same replicas.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Metadata {
    /// The nodes that clients may use.
    pub brokers: Vec<Broker>,
    /// The id of the cluster.
    pub cluster_id: Option<String>,
    /// The leader, which is one of `brokers`.
    pub leader: Option<i32>,
    /// The voters.
    pub replicas: Vec<i32>,
    /// The voters that the answering node reaches, and that keep up with the leader.
    pub in_sync: Vec<i32>,
    /// The topics.
    pub topics: Vec<TopicMetadata>,
    /// The client's permissions for the cluster, if it has asked for them.
    pub operations: Option<Operations>,
}

/// A topic in [`Metadata`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicMetadata {
    /// Its name; `None` in the refusal of an id.
    pub name: Option<String>,
    /// Its id; [`TopicId::NONE`] in the refusal of a name.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: Result<u32, Code>,
    /// The replicas that the first partitions list before the others.
    pub assignments: Vec<Vec<i32>>,
    /// The client's permissions for the topic, if it has asked for them.
    pub operations: Option<Operations>,
}

impl Metadata {
    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        let rack = None;
        let is_internal = false;
        let epoch_since = 7;
        w.throttle(3)
            .structs(&self.brokers, |w, broker| {
                broker.encode(w).since(1, |w| w.nullable_string(rack))
            })
            .since(2, |w| w.nullable_string(self.cluster_id.as_deref()))
            .since(1, |w| w.i32(self.leader.unwrap_or(-1)))
            .structs(&self.topics, |w, topic| {
                let numbers: Vec<i32> =
                    (0..).take(topic.partitions.unwrap_or(0) as usize).collect();
                w.code(code_of(&topic.partitions))
                    .nullable_since(12, topic.name.as_deref())
                    .since(10, |w| w.topic_id(topic.id))
                    .since(1, |w| w.bool(is_internal))
                    .structs(&numbers, |w, number| {
                        self.encode_partition(w, topic, *number, epoch_since)
                            .since(5, Writer::empty_array)
                    })
                    .since(8, |w| w.operations(topic.operations))
            });
        if (8..=10).contains(&w.version) {
            w.operations(self.operations)
        } else {
            w.since(13, |w| w.code(Code::None))
        }
    }

    /// Appends a partition. From the version `epoch_since` on it has a leader epoch, which is -1
    /// for none. Clients then do not ask whether the log was truncated. It never is.
    pub(super) fn encode_partition<'w>(
        &self,
        w: &'w mut Writer,
        topic: &TopicMetadata,
        number: i32,
        epoch_since: i16,
    ) -> &'w mut Writer {
        let assigned = topic.assignments.get(number.cast_unsigned() as usize);
        let ordered = assigned.map(|assigned| {
            let mut replicas = self.replicas.clone();
            replicas.sort_by_key(|id| {
                assigned.iter().position(|replica| replica == id).unwrap_or(usize::MAX)
            });
            replicas
        });
        w.code(if self.leader.is_some() { Code::None } else { Code::LeaderNotAvailable })
            .i32(number)
            .i32(self.leader.unwrap_or(-1))
            .since(epoch_since, |w| w.i32(-1))
            .array(ordered.as_ref().unwrap_or(&self.replicas), |w, id| w.i32(*id))
            .array(&self.in_sync, |w, id| w.i32(*id))
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::Metadata(MetadataRequest::decode(r)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, metadata: &Metadata) -> &'w mut Writer {
    metadata.encode(w)
}
