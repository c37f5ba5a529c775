//! Consumers and their offsets. An offset is kept with its stream, and its consumer lists that stream:
//!
//! ```text
//!  stream 3 "orders"     audit at 7, billing at 120
//!  consumer "billing"    streams 3 and 4;  a group in generation 12, with its members in stream 9
//! ```
//! The members of a group are too large for the catalog. They are the one record of an *internal stream*,
//! which exists exactly while the group names it. A consumer exists while it has an offset, or is a group.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};

use super::usage::{Table, Usage};
use super::{Catalog, Checked, Edit, Stream, require};
use crate::format::{
    get_client, get_long_text, get_number, get_utf8, get_varint, put_long_text, put_text,
    put_varint, varint_bytes,
};
use crate::{ClientName, ConsumerName, NOTE_BYTES_MAX, Name, Position, Retention};

/// The position of a consumer in a stream. There may be some 100,000, so it is small.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Offset {
    pub(crate) next_seq: u64,
    /// Its note and its leader epoch. Most offsets have neither.
    extra: Option<Box<(String, Option<u32>)>>,
    /// Whether a group may have committed it. Cluster version 3 does not say, so then it is true.
    pub(crate) is_of_group: bool,
}

impl Offset {
    pub(crate) fn new(next_seq: u64, note: &str, epoch: Option<u32>, is_of_group: bool) -> Self {
        let extra = (!note.is_empty() || epoch.is_some()).then(|| (note.to_owned(), epoch).into());
        Self { next_seq, extra, is_of_group }
    }

    pub(crate) fn note(&self) -> &str {
        self.extra.as_ref().map_or("", |extra| &extra.0)
    }

    pub(crate) fn leader_epoch(&self) -> Option<u32> {
        self.extra.as_ref()?.1
    }

    /// Returns whether it names a record. A negative offset of Kafka does not, and other protocols see none.
    pub(crate) const fn is_position(&self) -> bool {
        crate::offset_of_seq(self.next_seq) >= 0
    }

    pub(crate) fn position(&self) -> Position {
        Position { next_seq: self.next_seq, note: self.note().to_owned() }
    }

    /// Returns whether cluster version 3 can store it.
    pub(crate) fn is_simple(&self) -> bool {
        let fits = self.note().len() <= NOTE_BYTES_MAX && self.next_seq < u64::MAX / 2;
        fits && self.is_of_group && self.leader_epoch().is_none()
    }

    fn length_and_flags(&self) -> u64 {
        let has_epoch = self.leader_epoch().is_some();
        (self.note().len() as u64) << 2 | u64::from(has_epoch) << 1 | u64::from(self.is_of_group)
    }

    /// Returns the length of its encoding.
    pub(crate) fn bytes(&self) -> usize {
        let epoch = self.leader_epoch().map_or(0, |_| 4);
        8 + varint_bytes(self.length_and_flags()) + self.note().len() + epoch
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.next_seq);
        put_varint(out, self.length_and_flags());
        out.put_slice(self.note().as_bytes());
        self.leader_epoch().into_iter().for_each(|epoch| out.put_u32_le(epoch));
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (next_seq, length_and_flags) = (rest.try_get_u64_le().ok()?, get_varint(rest)?);
        let note = get_utf8(rest, usize::try_from(length_and_flags >> 2).ok()?)?;
        let epoch = (length_and_flags & 2 != 0).then(|| rest.try_get_u32_le()).transpose().ok()?;
        Some(Self::new(next_seq, note, epoch, length_and_flags & 1 != 0))
    }
}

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
    pub(crate) generation: i32,
    pub(crate) protocol_type: String,
    /// The id of the internal stream with its members, if it has any.
    pub(crate) members: Option<u64>,
}

impl Consumer {
    pub(crate) fn members(&self) -> Option<u64> {
        self.group.as_ref()?.members
    }

    /// Returns the same consumer after its group has lost all members.
    pub(crate) fn without_members(&self) -> Self {
        let group = self.group.clone().map(|group| Group { members: None, ..group });
        Self { group, ..self.clone() }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.used_ms);
        put_text(out, self.owner.as_str());
        out.put_u8(u8::from(self.group.is_some()));
        if let Some(Group { generation, protocol_type, members }) = &self.group {
            out.put_i32_le(*generation);
            put_long_text(out, protocol_type);
            out.put_u64_le(members.unwrap_or(0));
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (used_ms, owner) = (get_number(rest)?, get_client(rest)?);
        let group = match rest.try_get_u8().ok()? {
            0 => None,
            1 => Some(Group {
                generation: rest.try_get_i32_le().ok()?,
                protocol_type: get_long_text(rest)?.to_owned(),
                members: Some(get_number(rest)?).filter(|id| *id > 0),
            }),
            _ => return None,
        };
        Some(Self { used_ms, owner, group })
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Row {
    pub(crate) consumer: Consumer,
    /// The ids of the streams in which it has an offset, in order.
    pub(crate) streams: Vec<u64>,
    /// The encoded size of these offsets.
    pub(super) offset_bytes: usize,
    /// The part of that which no group has committed. It may belong to another client with the same name.
    pub(crate) native_bytes: usize,
}

impl Row {
    pub(crate) const fn has_group_offsets(&self) -> bool {
        self.offset_bytes > self.native_bytes
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Consumers {
    pub(crate) rows: BTreeMap<ConsumerName, Row>,
    pub(crate) usage: Usage,
}

impl Consumers {
    pub(super) const fn new(is_extended: bool) -> Self {
        Self { rows: BTreeMap::new(), usage: Usage::new(Table::Offsets, is_extended) }
    }

    /// Returns whether a group without members has offsets. Only those can expire.
    pub(crate) fn has_idle_offsets(&self) -> bool {
        let is_empty =
            |row: &&Row| row.consumer.group.is_some() && row.consumer.members().is_none();
        self.rows.values().filter(is_empty).any(Row::has_group_offsets)
    }

    /// Returns the size of an offset in an encoded catalog. Version 3 repeats the name in each.
    pub(super) fn offset_bytes(&self, id: u64, name: &ConsumerName, offset: &Offset) -> usize {
        match self.usage.is_extended {
            true => varint_bytes(id) + offset.bytes(),
            false => 1 + name.as_str().len() + 8 + 1 + offset.note().len(),
        }
    }

    /// Returns the size there of a consumer with its offsets.
    pub(crate) fn bytes_of(&self, name: &ConsumerName) -> usize {
        self.rows.get(name).map_or(0, |row| self.row_bytes(name, row))
    }

    pub(super) fn row_bytes(&self, name: &ConsumerName, row: &Row) -> usize {
        let Consumer { owner, group, .. } = &row.consumer;
        let of_group = group.as_ref().map_or(0, |group| 4 + 2 + group.protocol_type.len() + 8);
        let own = 2 + name.as_str().len() + 8 + 1 + owner.as_str().len() + 1 + of_group + 4;
        row.offset_bytes + if self.usage.is_extended { own } else { 0 }
    }

    /// Adds, changes or removes a consumer, and returns what it was.
    pub(super) fn set(&mut self, name: &ConsumerName, new: Option<Consumer>) -> Option<Consumer> {
        let old = self.rows.remove_entry(name);
        if let Some((_, row)) = &old {
            self.usage.note(&row.consumer.owner, self.row_bytes(name, row), 0);
        }
        let was = old.as_ref().map(|(_, row)| row.consumer.clone());
        // All offsets of a consumer share the text of its name with this key.
        let (name, row) = old.unwrap_or_else(|| (name.clone(), Row::default()));
        let Some(consumer) = new else {
            assert!(row.streams.is_empty(), "the offsets of a consumer go first");
            return was;
        };
        let row = Row { consumer, ..row };
        self.usage.note(&row.consumer.owner, 0, self.row_bytes(&name, &row));
        self.rows.insert(name, row);
        was
    }

    /// Records that an offset in the stream with an id has come, changed or gone.
    pub(super) fn note(&mut self, id: u64, name: &ConsumerName, offsets: [Option<&Offset>; 2]) {
        let bytes = |it: Option<&Offset>| it.map_or(0, |it| self.offset_bytes(id, name, it));
        let [old, new] = offsets.map(bytes);
        let [old_native, new_native] = offsets.map(|it| bytes(it.filter(|it| !it.is_of_group)));
        if (old, old_native) == (new, new_native) {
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
        self.consumers.note(id, name, [old, new.as_ref()]);
        match (place, new) {
            (Ok(at), Some(new)) => Some(std::mem::replace(&mut stream.offsets[at].1, new)),
            (Ok(at), None) => Some(stream.offsets.remove(at).1),
            (Err(at), Some(new)) => {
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
        is_last.then(|| Edit::Consumer(name.clone(), None))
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
                [Edit::Offset(id, name, None)].into_iter().chain(removal).collect(),
            ));
        };
        // It may be beyond the end: a group commits what it likes.
        require(offset.next_seq > 0, "it stores a position before the first record")?;
        let fits = self.is_extended() || name.is_simple() && offset.is_simple();
        require(fits, super::NOT_EXTENDED)?;
        if old.is_some() || self.consumers.rows.contains_key(&name) {
            return Ok(Edit::Offset(id, name, new));
        }
        let add = Edit::Consumer(name.clone(), Some(Consumer::default()));
        Ok(Edit::All(vec![add, Edit::Offset(id, name, new)]))
    }

    /// Returns the edit that changes a consumer, or removes it with its offsets, if that fits. Its internal
    /// stream comes and goes with it.
    pub(super) fn edit_for_consumer(
        &self,
        name: ConsumerName,
        new: Option<Consumer>,
    ) -> Checked<Edit> {
        require(self.is_extended(), super::NOT_EXTENDED)?;
        let (row, mut edits) = (self.consumers.rows.get(&name), Vec::new());
        let streams = row.map_or(&[][..], |row| &row.streams);
        let had = row.and_then(|row| row.consumer.members());
        let has = new.as_ref().and_then(Consumer::members);
        edits.extend(had.filter(|_| had != has).map(Edit::Remove));
        match &new {
            None => edits.extend(streams.iter().map(|id| Edit::Offset(*id, name.clone(), None))),
            Some(new) if new.group.is_none() && streams.is_empty() => {
                return Err("it keeps a consumer that has nothing");
            }
            Some(Consumer { owner, .. }) => {
                if let Some(id) = has.filter(|_| had != has) {
                    require(id >= self.next_id, "it uses the id of an earlier stream")?;
                    let stream = Stream::new(Name::internal(id), Retention::default());
                    edits.push(Edit::Insert(
                        id,
                        Box::new(Stream { owner: owner.clone(), ..stream }),
                    ));
                }
            }
        }
        edits.push(Edit::Consumer(name, new));
        Ok(Edit::All(edits))
    }

    /// Checks the consumers against the streams.
    pub(super) fn check_consumers(&self) -> Checked {
        let mut listed = 0;
        for Row { consumer, streams, .. } in self.consumers.rows.values() {
            require(consumer.group.is_some() || !streams.is_empty(), "a consumer has nothing")?;
            require(streams.is_sorted_by(|a, b| a < b), "a consumer's streams are out of order")?;
            listed += streams.len();
        }
        let offsets = self.by_id(0).flat_map(|(_, stream)| &stream.offsets);
        let stored = offsets.filter(|(_, offset)| offset.next_seq > 0).count();
        require(stored == listed, "the consumers do not list their offsets")
    }
}
