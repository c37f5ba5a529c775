//! Consumers and their offsets. An offset is kept with its stream, and its consumer lists that
//! stream:
//!
//! ```text
//!  stream 3 "orders"     audit at 7, billing at 120
//!  consumer "billing"    streams 3 and 4;  a group in generation 12, with its members in stream 9
//! ```
//! The members of a group are too large for the catalog. They are the one record of an *internal
//! stream*, which exists exactly while the group names it. A consumer exists while it has an
//! offset, or is a group.
//!
//! A *group* is a consumer that Kafka's clients use, or a queue. An offset that no group has
//! committed is *native*.

mod decisions;
mod offset;

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};

pub(crate) use self::offset::Offset;
use super::{
    Catalog, CatalogTable, Checked, Edit, Feature, SharedMap, Stream, StreamEdit, TableKind, Usage,
    Version, require,
};
use crate::format::{
    get_client, get_long_text, get_number, get_settings, get_varint, put_count, put_long_text,
    put_settings, put_text, put_varint,
};
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;
use crate::{ClientName, ConsumerName, GroupKind, Name, Retention};

/// The stored state of a consumer, apart from its offsets.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Consumer {
    /// The log time of its last change.
    pub(crate) used_ms: u64,
    /// The client in whose share it counts.
    pub(crate) owner: ClientName,
    pub(crate) group: Option<Group>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Group {
    /// The generation whose members may commit.
    pub(crate) generation: i32,
    /// The kind of its members, as they name it; empty if it never had any.
    pub(crate) protocol_type: String,
    /// The id of the internal stream with its members, if it has any.
    pub(crate) members: Option<u64>,
    pub(crate) kind: GroupKind,
    pub(crate) settings: BTreeMap<String, String>,
}

impl Group {
    /// Returns whether cluster version 4 can store it.
    pub(crate) fn is_simple(&self) -> bool {
        self.kind == GroupKind::Classic && self.settings.is_empty()
    }

    /// Returns its encoded size: the generation, the protocol type with its length, the id of
    /// the members' stream, the kind with the settings, and the row of a queue.
    fn bytes(&self) -> usize {
        let settings = self.settings.iter().map(|(name, value)| 3 + name.len() + value.len());
        4 + 2
            + self.protocol_type.len()
            + 8
            + if self.is_simple() { 0 } else { 2 + settings.sum::<usize>() }
            + if self.kind == GroupKind::Share { super::queues::ROW_BYTES } else { 0 }
    }

    fn decode(rest: &mut &[u8], is_simple: bool) -> Option<Self> {
        let mut group = Self {
            generation: rest.try_get_i32_le().ok()?,
            protocol_type: get_long_text(rest)?.to_owned(),
            members: Some(get_number(rest)?).filter(|id| *id > 0),
            ..Self::default()
        };
        if !is_simple {
            group.kind = *GroupKind::ALL.get(usize::from(rest.try_get_u8().ok()?))?;
            group.settings = get_settings(rest)?;
        }
        Some(group)
    }
}

impl Consumer {
    pub(crate) fn members(&self) -> Option<u64> {
        self.group.as_ref()?.members
    }

    pub(crate) fn is_queue(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.kind == GroupKind::Share)
    }

    /// Returns the length of its encoding.
    pub(super) fn bytes(&self) -> usize {
        let of_group = self.group.as_ref().map_or(0, Group::bytes);
        8 + 1 + self.owner.as_str().len() + 1 + of_group
    }

    /// Returns the same consumer after its group has lost all members.
    pub(crate) fn without_members(&self) -> Self {
        let group = self.group.clone().map(|group| Group { members: None, ..group });
        Self { group, ..self.clone() }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.used_ms);
        put_text(out, self.owner.as_str());
        // The tag is 0 without a group, 1 for a simple one, and 2 if a kind and settings follow.
        out.put_u8(self.group.as_ref().map_or(0, |group| if group.is_simple() { 1 } else { 2 }));
        if let Some(Group { generation, protocol_type, members, .. }) = &self.group {
            out.put_i32_le(*generation);
            put_long_text(out, protocol_type);
            out.put_u64_le(members.unwrap_or(0));
        }
        if let Some(group) = self.group.as_ref().filter(|group| !group.is_simple()) {
            out.put_u8(group.kind as u8);
            put_settings(out, &group.settings);
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let used_ms = get_number(rest)?;
        let owner = get_client(rest)?;
        let group = match rest.try_get_u8().ok()? {
            0 => None,
            tag @ (1 | 2) => Some(Group::decode(rest, tag == 1)?),
            _ => return None,
        };
        Some(Self { used_ms, owner, group })
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ConsumerRow {
    pub(crate) consumer: Consumer,
    /// The ids of the streams in which it has an offset, in order.
    pub(crate) streams: Vec<u64>,
    /// The encoded size of these offsets.
    pub(super) offset_bytes: usize,
    /// The part of that which no group has committed. It may belong to another client with the same
    /// name.
    pub(crate) native_bytes: usize,
}

impl ConsumerRow {
    pub(crate) const fn has_group_offsets(&self) -> bool {
        self.offset_bytes > self.native_bytes
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Consumers {
    pub(crate) rows: SharedMap<ConsumerName, ConsumerRow>,
    pub(crate) usage: Usage,
}

impl Consumers {
    pub(super) fn new(version: Version) -> Self {
        Self { rows: SharedMap::default(), usage: Usage::new(TableKind::Offsets, version) }
    }

    /// Returns the encoded size of a consumer with its offsets.
    pub(crate) fn bytes_of(&self, name: &ConsumerName) -> usize {
        self.rows.get(name).map_or(0, |row| self.row_bytes(name, row))
    }

    fn row_bytes(&self, name: &ConsumerName, row: &ConsumerRow) -> usize {
        row.offset_bytes + self.usage.version.consumer_bytes(name, &row.consumer)
    }

    /// Adds, changes or removes a consumer, and returns what it was.
    pub(super) fn set(&mut self, name: &ConsumerName, new: Option<Consumer>) -> Option<Consumer> {
        let mut row = self.rows.get_mut(name);
        let version = self.usage.version;
        let offset_bytes = row.as_ref().map_or(0, |row| row.offset_bytes);
        let bytes = |consumer: &Consumer| offset_bytes + version.consumer_bytes(name, consumer);
        let old = row.as_mut().map(|row| std::mem::take(&mut row.consumer));
        if let Some(old) = &old {
            self.usage.note(&old.owner, bytes(old), 0);
        }
        if let Some(new) = &new {
            self.usage.note(&new.owner, 0, bytes(new));
        }
        match (row, new) {
            (Some(row), Some(consumer)) => row.consumer = consumer,
            (None, Some(consumer)) => {
                self.rows
                    .insert_mut(name.clone(), ConsumerRow { consumer, ..ConsumerRow::default() });
            }
            (row, None) => {
                assert!(
                    row.is_none_or(|row| row.streams.is_empty()),
                    "the offsets of a consumer go first"
                );
                self.rows.remove_mut(name);
            }
        }
        old
    }

    /// Records that an offset in the stream with an id has come, changed or gone.
    pub(super) fn note(
        &mut self,
        id: u64,
        name: &ConsumerName,
        before: Option<&Offset>,
        after: Option<&Offset>,
    ) {
        let bytes = |offset: Option<&Offset>| {
            offset.map_or(0, |offset| self.usage.version.offset_bytes(id, name, offset))
        };
        let native_bytes =
            |offset: Option<&Offset>| bytes(offset.filter(|offset| !offset.is_of_group));
        let old = bytes(before);
        let old_native = native_bytes(before);
        let new = bytes(after);
        let new_native = native_bytes(after);
        if old == new && old_native == new_native {
            return;
        }
        let row = self.rows.get_mut(name).expect("a consumer is there before its offsets");
        row.offset_bytes = row.offset_bytes - old + new;
        row.native_bytes = row.native_bytes - old_native + new_native;
        self.usage.note(&row.consumer.owner, old, new);
        match row.streams.binary_search(&id) {
            Ok(at) if new == 0 => _ = row.streams.remove(at),
            Ok(_) => {}
            Err(at) => row.streams.insert(at, id),
        }
    }
}

impl Stream {
    fn place_of(&self, consumer: &ConsumerName) -> Result<usize, usize> {
        self.offsets.binary_search_by(|(other, _)| other.cmp(consumer))
    }

    pub(crate) fn offset(&self, consumer: &ConsumerName) -> Option<&Offset> {
        self.place_of(consumer).ok().map(|at| &self.offsets[at].1)
    }
}

impl Catalog {
    /// Stores or removes an offset of a consumer that exists, and returns what it was.
    pub(super) fn set_offset(
        &mut self,
        id: u64,
        name: &ConsumerName,
        new: Option<Offset>,
    ) -> Option<Offset> {
        let stream = self.streams.get_mut(&id).expect("an offset is in a stream that exists");
        let place = stream.place_of(name);
        let old = place.ok().map(|at| &stream.offsets[at].1);
        self.consumers.note(id, name, old, new.as_ref());
        match (place, new) {
            (Ok(at), Some(new)) => Some(std::mem::replace(&mut stream.offsets[at].1, new)),
            (Ok(at), None) => Some(stream.offsets.remove(at).1),
            (Err(at), Some(new)) => {
                // The offset gets a clone of the row's own name, so that both share its memory.
                let (shared, _) = self.consumers.rows.get_key_value(name).expect("it was noted");
                stream.offsets.insert(at, (shared.clone(), new));
                None
            }
            (Err(_), None) => None,
        }
    }

    /// Returns the edit that removes a consumer with its last offset, unless it is a group.
    pub(super) fn after_removal(&self, name: &ConsumerName) -> Option<Edit> {
        let row = self.consumers.rows.get(name)?;
        let is_last = row.streams.len() == 1 && row.consumer.group.is_none();
        is_last.then(|| Edit::Consumer(ConsumerEdit::Row(name.clone(), None)))
    }

    /// Returns the edit that stores or removes an offset, if that fits.
    pub(super) fn edit_for_offset(
        &self,
        id: u64,
        name: ConsumerName,
        new: Option<Offset>,
    ) -> Checked<Edit> {
        let stream = self.get(id).filter(|stream| !stream.name.is_internal());
        let old = stream.ok_or("it changes a stream that does not exist")?.offset(&name);
        let Some(offset) = &new else {
            let removal = old.and_then(|_| self.after_removal(&name));
            return Ok(Edit::All(
                [Edit::Consumer(ConsumerEdit::Offset(id, name, None))]
                    .into_iter()
                    .chain(removal)
                    .collect(),
            ));
        };
        // It may be beyond the end: a group commits what it likes.
        require(offset.next_seq > 0, "it stores a position before the first record")?;
        if old.is_some() || self.consumers.rows.contains_key(&name) {
            return Ok(Edit::Consumer(ConsumerEdit::Offset(id, name, new)));
        }
        let add = Edit::Consumer(ConsumerEdit::Row(name.clone(), Some(Consumer::default())));
        Ok(Edit::All(vec![add, Edit::Consumer(ConsumerEdit::Offset(id, name, new))]))
    }

    /// Returns the edit that changes a consumer, or removes it with its offsets, if that fits. Its
    /// internal stream and its queue come and go with it.
    pub(super) fn edit_for_consumer(
        &self,
        name: ConsumerName,
        new: Option<Consumer>,
    ) -> Checked<Edit> {
        let row = self.consumers.rows.get(&name);
        let mut edits = Vec::new();
        let streams = row.map_or(&[][..], |row| &row.streams);
        let had = row.and_then(|row| row.consumer.members());
        let has = new.as_ref().and_then(Consumer::members);
        if let Some(id) = had
            && had != has
        {
            edits.push(Edit::Stream(StreamEdit::Remove(id)));
        }
        match &new {
            None => {
                for id in streams {
                    edits.push(Edit::Consumer(ConsumerEdit::Offset(*id, name.clone(), None)));
                }
            }
            Some(new) if new.group.is_none() && streams.is_empty() => {
                return Err("it keeps a consumer that has nothing");
            }
            Some(Consumer { owner, .. }) => {
                if let Some(id) = has
                    && had != has
                {
                    let stream = Stream::new(Name::internal(id), Retention::default());
                    edits.push(
                        self.edit_for_creation(id, Stream { owner: owner.clone(), ..stream })?,
                    );
                }
            }
        }
        edits.extend(self.edit_for_kind(&name, new.as_ref()));
        edits.push(Edit::Consumer(ConsumerEdit::Row(name, new)));
        Ok(Edit::All(edits))
    }
}

/// `None` removes the offset or the consumer.
#[derive(Debug)]
pub(crate) enum ConsumerEdit {
    /// Sets an offset in the stream with an id.
    Offset(u64, ConsumerName, Option<Offset>),
    Row(ConsumerName, Option<Consumer>),
}

pub(super) struct ConsumerTable;

impl CatalogTable for ConsumerTable {
    type Edit = ConsumerEdit;

    fn edit(catalog: &mut Catalog, edit: ConsumerEdit) -> ConsumerEdit {
        match edit {
            ConsumerEdit::Offset(id, name, new) => {
                let old = catalog.set_offset(id, &name, new);
                ConsumerEdit::Offset(id, name, old)
            }
            ConsumerEdit::Row(name, new) => {
                let old = catalog.consumers.set(&name, new);
                ConsumerEdit::Row(name, old)
            }
        }
    }

    fn tag(&self) -> u8 {
        2
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        catalog.consumers.rows.is_empty()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        // The offsets of each stream are in the order of the consumers, so none has to be searched.
        let mut left: BTreeMap<_, _> =
            catalog.by_id(0).map(|(id, stream)| (id, stream.offsets.iter())).collect();
        put_count(out, catalog.consumers.rows.size());
        for (name, ConsumerRow { consumer, streams, .. }) in &catalog.consumers.rows {
            put_long_text(out, name.as_str());
            consumer.encode(out);
            put_count(out, streams.len());
            for id in streams {
                let next =
                    left.get_mut(id).and_then(Iterator::next).filter(|(owner, _)| *owner == *name);
                put_varint(out, *id);
                next.expect("a listed stream has the offset").1.encode(out);
            }
        }
    }

    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        for _ in 0..rest.try_get_u32_le().ok()? {
            let name: ConsumerName = get_long_text(rest)?.parse().ok()?;
            if catalog.consumers.rows.last().is_some_and(|(last, _)| *last >= name) {
                return None;
            }
            let mut row =
                ConsumerRow { consumer: Consumer::decode(rest)?, ..ConsumerRow::default() };
            for _ in 0..rest.try_get_u32_le().ok()? {
                let id = get_varint(rest)?;
                let offset = Offset::decode(rest)?;
                let bytes = catalog.version().offset_bytes(id, &name, &offset);
                row.offset_bytes += bytes;
                row.native_bytes += if offset.is_of_group { 0 } else { bytes };
                row.streams.push(id);
                let stream =
                    catalog.streams.get_mut(&id).filter(|stream| !stream.name.is_internal())?;
                stream.offsets.push((name.clone(), offset));
            }
            let bytes = catalog.consumers.row_bytes(&name, &row);
            catalog.consumers.usage.note(&row.consumer.owner, 0, bytes);
            catalog.consumers.rows.insert_mut(name, row);
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        let mut listed = 0;
        for ConsumerRow { consumer, streams, .. } in catalog.consumers.rows.values() {
            require(consumer.group.is_some() || !streams.is_empty(), "a consumer has nothing")?;
            require(streams.is_sorted_by(|a, b| a < b), "a consumer's streams are out of order")?;
            listed += streams.len();
        }
        let offsets = catalog.by_id(0).flat_map(|(_, stream)| &stream.offsets);
        let has_purged_seqs = catalog.version().has(Feature::PurgedOffsets);
        let is_sound = |offset: &Offset| {
            offset.next_seq > 0 && (has_purged_seqs || offset.purged_seq().is_none())
        };
        let stored = offsets.filter(|(_, offset)| is_sound(offset)).count();
        require(stored == listed, "the consumers do not list their offsets")
    }

    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage> {
        Some(&catalog.consumers.usage)
    }

    fn forget_stream(&self, catalog: &Catalog, _: u64, stream: &Stream) -> Vec<Edit> {
        stream.offsets.iter().filter_map(|(name, _)| catalog.after_removal(name)).collect()
    }

    fn internal_streams(&self, catalog: &Catalog) -> Vec<u64> {
        catalog.consumers.rows.values().filter_map(|row| row.consumer.members()).collect()
    }

    fn sweep(&self, draft: &mut Draft<'_>, sweep: &Sweep<'_>) {
        draft.sweep_groups(sweep);
    }
}
