//! Reads the parts of cluster version 4 from a node's catalog and from an entry, for the oracle.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use tercet_replica::{
    Catalog, ConsumerInfo, ConsumerName, GroupInfo, Name, ReadError, Reading, Replica, Start,
};
use tercet_wal::{Entry, KIND_APPEND, MemDisk};

/// The tags of two changes (docs/internals/data-format.md).
const TAG_EXTEND: u8 = 8;
const TAG_NO_CONSUMER: u8 = 14;

/// The id of a stream, and the records that it holds.
type Bounds = (u64, Range<u64>);

/// The groups and the settings on a node.
#[derive(Debug)]
pub(super) struct Extension {
    pub(super) is_extended: bool,
    /// The version of the cluster in the node's identity.
    pub(super) version: u32,
    /// Each group, with its internal stream.
    pub(super) groups: Vec<(ConsumerName, GroupInfo, Option<Bounds>)>,
    /// The topics that have settings.
    pub(super) settings: Vec<(Name, BTreeMap<String, String>)>,
}

impl Extension {
    pub(super) fn of(replica: &Replica<MemDisk>) -> Result<Self, ReadError> {
        let group = |consumer: ConsumerInfo<'_>| {
            let group = consumer.group()?;
            let bounds = group.members.as_ref().and_then(|name| replica.bounds_of(name).ok()?);
            Some((consumer.name.clone(), group, bounds))
        };
        replica.inspect(|catalog: &Catalog| Self {
            is_extended: catalog.is_extended(),
            version: replica.versions().cluster,
            groups: catalog.consumers().filter_map(group).collect(),
            settings: (catalog.topics().filter(|topic| !topic.settings.is_empty()))
                .map(|topic| (topic.name, topic.settings))
                .collect(),
        })
    }
}

/// Reads the last record of a group's internal stream.
pub(super) fn read_members(
    replica: &Replica<MemDisk>,
    stream: Name,
) -> Result<Option<Bytes>, ReadError> {
    let mut page = replica.read_page(Reading::of(stream, None, Start::Last(1), 1, usize::MAX))?;
    Ok(page.records.pop().and_then(|record| record.value))
}

/// The changes that a leader has made in an entry without a request. They have no label, and come first.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Initiative {
    pub(super) extends: bool,
    /// Whether the next change removes a consumer. In an entry of the leader's own, that is a sweep.
    pub(super) removes_consumer: bool,
}

impl Initiative {
    pub(super) fn of(entry: &Entry) -> Self {
        if entry.header.kind != KIND_APPEND {
            return Self::default();
        }
        let mut body = entry.body();
        let [receipt, changes] = [(); 2].map(|()| body.get_u32_le() as usize);
        // A change is the id of a stream, a tag, and its content. That of an extension is a time.
        let tag_at = |offset: usize| body[receipt..][..changes].get(offset + 8).copied();
        let extends = tag_at(0) == Some(TAG_EXTEND);
        let next = tag_at(if extends { 8 + 1 + 8 } else { 0 });
        Self { extends, removes_consumer: next == Some(TAG_NO_CONSUMER) }
    }
}
