//! The messages that manage topics.

use crate::code::{Code, Refusal, code_of};
use crate::wire::{Reader, TopicId, Topics, Writer};

/// Changes that succeed or fail one by one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes<T> {
    /// The changes.
    pub each: Vec<T>,
    /// Whether they are only to be checked.
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The number of partitions, or -1 for the default.
    pub partitions: i32,
    /// The number of replicas, or -1 for the default.
    pub replicas: i16,
    /// The nodes of each partition, if the client chooses them.
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// The settings.
    pub configs: Vec<Edit>,
}

pub(crate) fn decode_new_topics(r: &mut Reader) -> Option<Changes<NewTopic>> {
    let each = r.structs(|r| {
        Some(NewTopic {
            name: r.string()?,
            partitions: r.i32()?,
            replicas: r.i16()?,
            assignments: r.partitions(|r| r.array(Reader::i32))?,
            configs: decode_edits(r, false)?,
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.since(1, Reader::bool)? })
}

/// A topic that was created, or would be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Created {
    /// Its id; [`TopicId::NONE`] if it was only checked.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// The number of its replicas.
    pub replicas: i16,
    /// Its settings.
    pub settings: Vec<Setting>,
}

pub(crate) fn encode_created<'w>(
    w: &'w mut Writer,
    results: &[(String, Result<Created, Refusal>)],
) -> &'w mut Writer {
    let none = Created { id: TopicId::NONE, partitions: -1, replicas: -1, settings: Vec::new() };
    w.throttle(2).structs(results, |w, (name, result)| {
        let Created { id, partitions, replicas, settings } = result.as_ref().unwrap_or(&none);
        w.string(name)
            .since(7, |w| w.topic_id(*id))
            .code_of(result)
            .since(1, |w| w.message_of(result))
            .since(5, |w| w.i32(*partitions).i16(*replicas).structs(settings, |w, it| it.encode(w)))
    })
}

/// A topic that is to get more partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    /// The name.
    pub name: String,
    /// The number of partitions afterwards.
    pub partitions: i32,
    /// The nodes of each new partition, if the client chooses them.
    pub assignments: Option<Vec<Vec<i32>>>,
}

pub(crate) fn decode_new_partitions(r: &mut Reader) -> Option<Changes<NewPartitions>> {
    let each = r.structs(|r| {
        Some(NewPartitions {
            name: r.string()?,
            partitions: r.i32()?,
            assignments: r.nullable_structs(|r| r.array(Reader::i32))?,
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.bool()? })
}

/// A topic to delete. A valid request has either the name or the id, and its response has both.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deletion {
    /// The name.
    pub name: Option<String>,
    /// The id, or [`TopicId::NONE`].
    pub id: TopicId,
}

pub(crate) fn decode_deletions(r: &mut Reader) -> Option<Vec<Deletion>> {
    if r.version >= 6 {
        return r.structs(|r| Some(Deletion { name: r.nullable_string()?, id: r.topic_id()? }));
    }
    r.array(|r| Some(Deletion { name: Some(r.string()?), id: TopicId::NONE }))
}

pub(crate) fn encode_deleted<'w>(
    w: &'w mut Writer,
    results: &[(Deletion, Result<(), Refusal>)],
) -> &'w mut Writer {
    w.throttle(1).structs(results, |w, (Deletion { name, id }, result)| {
        w.nullable_since(6, name.as_deref())
            .since(6, |w| w.topic_id(*id))
            .code_of(result)
            .since(5, |w| w.message_of(result))
    })
}

/// The directory in which a node keeps its partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDir {
    /// Its name.
    pub path: String,
    /// The size of each partition, in bytes.
    pub sizes: Topics<u64>,
    /// The size of its volume in bytes, if that is known.
    pub total_bytes: Option<u64>,
    /// The free space of its volume in bytes, if that is known.
    pub usable_bytes: Option<u64>,
}

pub(crate) fn encode_log_dir<'w>(
    w: &'w mut Writer,
    result: &Result<LogDir, Code>,
) -> &'w mut Writer {
    let w = w.throttle(0).since(3, |w| w.code(code_of(result)));
    w.structs(result.as_ref().ok().as_slice(), |w, it| {
        // No partition lags behind another copy on this node, or is being moved.
        w.code(Code::None)
            .string(&it.path)
            .topics(&it.sizes, |w, size| w.number(Some(*size)).i64(0).bool(false))
            .since(4, |w| w.number(it.total_bytes).number(it.usable_bytes))
    })
}

/// A thing that has settings.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Resource {
    /// Its kind, such as [`Self::TOPIC`].
    pub kind: i8,
    /// Its name.
    pub name: String,
}

impl Resource {
    /// The kind of a topic.
    pub const TOPIC: i8 = 2;
    /// The kind of a node.
    pub const BROKER: i8 = 4;

    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { kind: r.i8()?, name: r.string()? })
    }

    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.i8(self.kind).string(&self.name)
    }
}

/// A change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// The name of the setting.
    pub name: String,
    /// The operation, such as [`Self::SET`].
    pub operation: i8,
    /// The value.
    pub value: Option<String>,
}

impl Edit {
    /// Replaces the value.
    pub const SET: i8 = 0;
    /// Returns to the default.
    pub const DELETE: i8 = 1;
    /// Adds items to a list.
    pub const APPEND: i8 = 2;
    /// Removes items from a list.
    pub const SUBTRACT: i8 = 3;
}

fn decode_edits(r: &mut Reader, is_incremental: bool) -> Option<Vec<Edit>> {
    r.structs(|r| {
        let (name, operation) = (r.string()?, if is_incremental { r.i8()? } else { Edit::SET });
        Some(Edit { name, operation, value: r.nullable_string()? })
    })
}

/// A change of the settings of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alteration {
    /// The resource.
    pub resource: Resource,
    /// The changes.
    pub edits: Vec<Edit>,
    /// Whether the other settings stay. Otherwise they get their defaults.
    pub is_incremental: bool,
}

pub(crate) fn decode_alterations(
    r: &mut Reader,
    is_incremental: bool,
) -> Option<Changes<Alteration>> {
    let each = r.structs(|r| {
        let (resource, edits) = (Resource::decode(r)?, decode_edits(r, is_incremental)?);
        Some(Alteration { resource, edits, is_incremental })
    })?;
    Some(Changes { each, validate_only: r.bool()? })
}

/// A question about settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribeConfigs {
    /// The resources, each with the names of the settings that are wanted. No name stands for all.
    pub resources: Vec<(Resource, Vec<String>)>,
    /// Whether [`Setting::synonyms`] are wanted.
    pub with_synonyms: bool,
}

impl DescribeConfigs {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let resources = r.structs(|r| Some((Resource::decode(r)?, r.array(Reader::string)?)))?;
        Some(Self { resources, with_synonyms: r.since(1, Reader::bool)? })
    }
}

/// The origin of the value of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum Source {
    /// It was set for the topic.
    Topic = 1,
    /// A client has set it for this broker.
    Broker = 2,
    /// A client has set it for all brokers.
    AllBrokers = 3,
    /// It follows from the configuration of the node.
    Node = 4,
    /// Nobody has set it.
    Default = 5,
}

/// The type of the value of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
#[allow(missing_docs, reason = "Kafka's protocol defines them by these names")]
pub enum ValueType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

/// A setting of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The name.
    pub name: &'static str,
    /// The value.
    pub value: String,
    /// Its type.
    pub value_type: ValueType,
    /// Its origin.
    pub source: Source,
    /// Whether no client can change it.
    pub is_read_only: bool,
    /// The names and values from which it could come. The first one counts.
    pub synonyms: Vec<(&'static str, String, Source)>,
}

impl Setting {
    /// Appends the fields that `CreateTopics` has, too. No setting is sensitive.
    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.string(self.name).string(&self.value).bool(self.is_read_only);
        if w.version == 0 {
            w.bool(self.source == Source::Default)
        } else {
            w.i8(self.source as i8)
        }
        .bool(false)
    }
}

pub(crate) fn encode_settings<'w>(
    w: &'w mut Writer,
    results: &[(Resource, Result<Vec<Setting>, Refusal>)],
) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (resource, result)| {
        let w = resource.encode(w.code_of(result).message_of(result));
        w.structs(result.as_deref().unwrap_or_default(), |w, setting| {
            setting
                .encode(w)
                .since(1, |w| {
                    w.structs(&setting.synonyms, |w, (name, value, source)| {
                        w.string(name).string(value).i8(*source as i8)
                    })
                })
                // It has no documentation.
                .since(3, |w| w.i8(setting.value_type as i8).nullable_string(None))
        })
    })
}
