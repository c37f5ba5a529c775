//! The messages that manage topics.

use crate::code::Refusal;
use crate::wire::{Reader, Writer};

/// Changes that succeed or fail one by one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes<T> {
    /// The changes.
    pub each: Vec<T>,
    /// Whether they are only to be checked.
    pub validate_only: bool,
}

/// Settings by name. `None` stands for the default.
pub type Configs = Vec<(String, Option<String>)>;

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The number of partitions, or -1 for the default.
    pub partitions: i32,
    /// The number of replicas, or -1 for the default.
    pub replicas: i16,
    /// Whether the client chooses the nodes of each partition.
    pub assigns_replicas: bool,
    /// The settings.
    pub configs: Configs,
}

pub(crate) fn decode_new_topics(r: &mut Reader) -> Option<Changes<NewTopic>> {
    let each = r.array(|r| {
        Some(NewTopic {
            name: r.string()?,
            partitions: r.i32()?,
            replicas: r.i16()?,
            assigns_replicas: !r.array(|r| r.i32().and_then(|_| r.array(Reader::i32)))?.is_empty(),
            configs: r.array(|r| Some((r.string()?, r.nullable_string()?)))?,
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.bool()? })
}

/// A topic that is to get more partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    /// The name.
    pub name: String,
    /// The number of partitions afterwards.
    pub partitions: i32,
    /// Whether the client chooses the nodes of each partition.
    pub assigns_replicas: bool,
}

pub(crate) fn decode_new_partitions(r: &mut Reader) -> Option<Changes<NewPartitions>> {
    let each = r.array(|r| {
        Some(NewPartitions {
            name: r.string()?,
            partitions: r.i32()?,
            assigns_replicas: !r.array(|r| r.array(Reader::i32))?.is_empty(),
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.bool()? })
}

/// A thing that has settings.
#[derive(Clone, PartialEq, Eq, Debug)]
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

/// A change of the settings of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alteration {
    /// The resource.
    pub resource: Resource,
    /// The new settings.
    pub configs: Configs,
    /// Whether the other settings stay. Otherwise they get their defaults.
    pub is_incremental: bool,
    /// Whether a value is to be added to a list, or taken from one.
    pub edits_list: bool,
}

pub(crate) fn decode_alterations(
    r: &mut Reader,
    is_incremental: bool,
) -> Option<Changes<Alteration>> {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let each = r.array(|r| {
        let (resource, mut edits_list) = (Resource::decode(r)?, false);
        let configs = r.array(|r| {
            let (name, operation) = (r.string()?, if is_incremental { r.i8()? } else { SET });
            edits_list |= !matches!(operation, SET | DELETE);
            Some((name, r.nullable_string()?.filter(|_| operation != DELETE)))
        })?;
        Some(Alteration { resource, configs, is_incremental, edits_list })
    })?;
    Some(Changes { each, validate_only: r.bool()? })
}

/// A setting of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The name.
    pub name: &'static str,
    /// The value.
    pub value: String,
    /// Whether no client can change it.
    pub is_read_only: bool,
    /// Whether nobody has set it.
    pub is_default: bool,
}

pub(crate) fn encode_settings<'w>(
    w: &'w mut Writer,
    results: &[(Resource, Result<Vec<Setting>, Refusal>)],
) -> &'w mut Writer {
    const OF_TOPIC: i8 = 1;
    const DEFAULT: i8 = 5;
    w.throttle(0).array(results, |w, (resource, result)| {
        let w = resource.encode(w.code_of(result).message_of(result));
        w.array(result.as_deref().unwrap_or_default(), |w, setting| {
            // It is not sensitive, and has no synonyms, type or documentation.
            w.string(setting.name)
                .string(&setting.value)
                .bool(setting.is_read_only)
                .i8(if setting.is_default { DEFAULT } else { OF_TOPIC })
                .bool(false)
                .i32(0)
                .since(3, |w| w.i8(0).nullable_string(None))
        })
    })
}
