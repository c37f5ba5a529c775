//! The messages by which a client logs in, and finds the nodes and the topics.

use std::fmt;

use bytes::Bytes;

use crate::api::Api;
use crate::code::{Code, Refusal, code_of};
use crate::wire::{Reader, Topic, TopicId, Writer};

/// The operations that a client may do with a resource. Each has the bit of its number in Kafka's ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Operations(i32);

#[allow(missing_docs, reason = "Kafka's protocol defines them by these names")]
impl Operations {
    pub const READ: Self = Self(1 << 3);
    pub const WRITE: Self = Self(1 << 4);
    pub const CREATE: Self = Self(1 << 5);
    pub const DELETE: Self = Self(1 << 6);
    pub const ALTER: Self = Self(1 << 7);
    pub const DESCRIBE: Self = Self(1 << 8);
    pub const CLUSTER_ACTION: Self = Self(1 << 9);
    pub const DESCRIBE_CONFIGS: Self = Self(1 << 10);
    pub const ALTER_CONFIGS: Self = Self(1 << 11);
    pub const IDEMPOTENT_WRITE: Self = Self(1 << 12);
    /// All that can be done with a group.
    pub const OF_GROUP: Self = Self(Self::READ.0 | Self::DELETE.0 | Self::DESCRIBE.0);
}

impl std::ops::BitOr for Operations {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Writer {
    /// Appends operations, or the value which says that the client has not asked.
    pub(crate) fn operations(&mut self, operations: Option<Operations>) -> &mut Self {
        self.i32(operations.map_or(i32::MIN, |it| it.0))
    }
}

/// The message of SASL PLAIN (RFC 4616).
#[derive(Clone, PartialEq, Eq)]
pub struct Login(pub Bytes);

impl Login {
    /// Returns the password, or `None` if this is no such message. The names before it mean nothing.
    pub fn password(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()?.splitn(3, '\0').nth(2)
    }
}

impl fmt::Debug for Login {
    /// Logs must not contain a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

/// A question about the nodes and the topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataRequest {
    /// The topics; `None` for all.
    pub topics: Option<Vec<Topic>>,
    /// Whether missing topics are to be created.
    pub creates: bool,
    /// Whether the client asks what it may do with the cluster.
    pub with_cluster_operations: bool,
    /// Whether it asks what it may do with each topic.
    pub with_topic_operations: bool,
}

impl MetadataRequest {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let topics = r.nullable_structs(|r| {
            let (id, name) = (r.since(10, Reader::topic_id)?, r.string()?);
            Some(if id == TopicId::NONE { Topic::Name(name) } else { Topic::Id(id) })
        })?;
        Some(Self {
            topics: topics.filter(|topics| r.version > 0 || !topics.is_empty()),
            creates: r.version < 4 || r.bool()?,
            with_cluster_operations: (8..=10).contains(&r.version) && r.bool()?,
            with_topic_operations: r.since(8, Reader::bool)?,
        })
    }
}

/// A question about the coordinators of groups or of transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FindCoordinator {
    /// The kind of the keys, such as [`Self::GROUP`].
    pub kind: i8,
    /// The names. Before version 4 there is one.
    pub keys: Vec<String>,
}

impl FindCoordinator {
    /// The kind of a group.
    pub const GROUP: i8 = 0;
    /// The kind of a transactional id.
    pub const TRANSACTION: i8 = 1;

    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(if r.version >= 4 {
            Self { kind: r.i8()?, keys: r.array(Reader::string)? }
        } else {
            Self { keys: vec![r.string()?], kind: r.since(1, Reader::i8)? }
        })
    }
}

/// A question about the nodes alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescribeCluster {
    /// Whether the client asks what it may do with the cluster.
    pub with_operations: bool,
    /// The kind of the nodes, such as [`Self::BROKERS`].
    pub endpoint_type: i8,
}

impl DescribeCluster {
    /// The kind of the nodes that serve clients.
    pub const BROKERS: i8 = 1;
    /// The kind of the nodes that only hold Kafka's metadata.
    pub const CONTROLLERS: i8 = 2;

    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let with_operations = r.bool()?;
        Some(Self {
            with_operations,
            endpoint_type: if r.version >= 1 { r.i8()? } else { Self::BROKERS },
        })
    }
}

/// A node with its address for Kafka's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// The slot.
    pub id: i32,
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Broker {
    /// Returns the node with an address of the form `host:port`, or `None` for another text.
    pub fn at(id: i32, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self { id, host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
    }

    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.i32(self.id).string(&self.host).i32(self.port.into())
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
    /// The voters that the answering node reaches.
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
    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.throttle(3)
            .structs(&self.brokers, |w, broker| {
                broker.encode(w).since(1, |w| w.nullable_string(None))
            })
            .since(2, |w| w.nullable_string(self.cluster_id.as_deref()))
            .since(1, |w| w.i32(self.leader.unwrap_or(-1)))
            .structs(&self.topics, |w, topic| {
                let numbers: Vec<i32> =
                    (0..).take(topic.partitions.unwrap_or(0) as usize).collect();
                w.code(code_of(&topic.partitions))
                    .nullable_since(12, topic.name.as_deref())
                    .since(10, |w| w.topic_id(topic.id))
                    .since(1, |w| w.bool(false))
                    .structs(&numbers, |w, number| self.encode_partition(w, topic, *number))
                    .since(8, |w| w.operations(topic.operations))
            });
        if (8..=10).contains(&w.version) { w.operations(self.operations) } else { w }
    }

    /// Without a leader epoch, clients do not ask whether the log was truncated. It never is.
    fn encode_partition<'w>(
        &self,
        w: &'w mut Writer,
        topic: &TopicMetadata,
        number: i32,
    ) -> &'w mut Writer {
        let assigned = topic.assignments.get(number.cast_unsigned() as usize);
        let ordered = assigned.map(|assigned| {
            let mut replicas = self.replicas.clone();
            replicas
                .sort_by_key(|id| assigned.iter().position(|it| it == id).unwrap_or(usize::MAX));
            replicas
        });
        w.code(if self.leader.is_some() { Code::None } else { Code::LeaderNotAvailable })
            .i32(number)
            .i32(self.leader.unwrap_or(-1))
            .since(7, |w| w.i32(-1))
            .array(ordered.as_ref().unwrap_or(&self.replicas), |w, id| w.i32(*id))
            .array(&self.in_sync, |w, id| w.i32(*id))
            .since(5, Writer::empty_array)
    }
}

pub(crate) fn encode_cluster<'w>(
    w: &'w mut Writer,
    result: &Result<Metadata, Refusal>,
) -> &'w mut Writer {
    let none = Metadata::default();
    let Metadata { brokers, cluster_id, leader, operations, .. } = result.as_ref().unwrap_or(&none);
    w.throttle(0)
        .code_of(result)
        .message_of(result)
        .since(1, |w| w.i8(DescribeCluster::BROKERS))
        .string(cluster_id.as_deref().unwrap_or_default())
        .i32(leader.unwrap_or(-1))
        .structs(brokers, |w, broker| broker.encode(w).nullable_string(None))
        .operations(*operations)
}

pub(crate) fn encode_coordinator<'w>(
    w: &'w mut Writer,
    keys: &[String],
    result: &Result<Broker, Refusal>,
) -> &'w mut Writer {
    fn node<'w>(w: &'w mut Writer, result: &Result<Broker, Refusal>) -> &'w mut Writer {
        match result {
            Ok(broker) => broker.encode(w),
            Err(_) => w.i32(-1).string("").i32(-1),
        }
    }
    if w.version < 4 {
        return node(w.throttle(1).code_of(result).since(1, |w| w.message_of(result)), result);
    }
    w.throttle(1)
        .structs(keys, |w, key| node(w.string(key), result).code_of(result).message_of(result))
}

pub(crate) fn encode_versions(w: &mut Writer) -> &mut Writer {
    // An unknown version is answered in version 0, so that the client can choose another.
    let is_known = Api::ApiVersions.has(w.version);
    w.code(if is_known { Code::None } else { Code::UnsupportedVersion })
        .structs(&Api::ALL, |w, (api, versions)| {
            w.i16(*api as i16).i16(*versions.start()).i16(*versions.end())
        });
    if is_known { w.throttle(1) } else { w }
}
