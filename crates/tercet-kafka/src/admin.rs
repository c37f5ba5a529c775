//! The types of the requests that manage topics, and the fields that they share.

pub use crate::requests::alter_configs::Alteration;
pub use crate::requests::create_partitions::NewPartitions;
pub use crate::requests::create_topics::{Created, NewTopic};
pub use crate::requests::delete_topics::Deletion;
pub use crate::requests::describe_configs::DescribeConfigs;
pub use crate::requests::describe_log_dirs::LogDir;
use crate::wire::{Reader, Writer};

/// Changes that succeed or fail one by one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes<T> {
    /// The changes.
    pub each: Vec<T>,
    /// Whether they are only to be checked.
    pub validate_only: bool,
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
    /// The kind of a group.
    pub const GROUP: i8 = 32;

    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { kind: r.i8()?, name: r.string()? })
    }

    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.i8(self.kind).string(&self.name)
    }
}

/// A change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingEdit {
    /// The name of the setting.
    pub name: String,
    /// The operation, such as [`Self::SET`].
    pub operation: i8,
    /// The value.
    pub value: Option<String>,
}

impl SettingEdit {
    /// Replaces the value.
    pub const SET: i8 = 0;
    /// Returns to the default.
    pub const DELETE: i8 = 1;
    /// Adds items to a list.
    pub const APPEND: i8 = 2;
    /// Removes items from a list.
    pub const SUBTRACT: i8 = 3;
}

pub(crate) fn decode_edits(r: &mut Reader, is_incremental: bool) -> Option<Vec<SettingEdit>> {
    r.structs(|r| {
        let name = r.string()?;
        let operation = if is_incremental { r.i8()? } else { SettingEdit::SET };
        Some(SettingEdit { name, operation, value: r.nullable_string()? })
    })
}

/// The origin of the value of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum SettingSource {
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
    /// It was set for the group.
    Group = 8,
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
    pub source: SettingSource,
    /// Whether no client can change it.
    pub is_read_only: bool,
    /// The names and values from which it could come. The first one counts.
    pub synonyms: Vec<(&'static str, String, SettingSource)>,
}

impl Setting {
    /// Appends the fields that `CreateTopics` has, too. No setting is sensitive.
    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.string(self.name).string(&self.value).bool(self.is_read_only);
        if w.version == 0 {
            w.bool(self.source == SettingSource::Default)
        } else {
            w.i8(self.source as i8)
        }
        .bool(false)
    }
}
