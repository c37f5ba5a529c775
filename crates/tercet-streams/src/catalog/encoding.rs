//! The bytes of a catalog, in a head and in a checkpoint. docs/internals/data-format.md specifies them. They may come
//! from a peer or a backup, so a decoded catalog must pass [`Catalog::check`].
//!
//! An [extended](Catalog::is_extended) catalog has the name of a consumer once, with all its offsets. Any other
//! has it with each stream.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};

use super::consumers::{Consumer, Offset, Row};
use super::{Catalog, Compacted, Cut, Edit, Extent, Producers, Stream};
use crate::format::{
    get_client, get_long_text, get_name, get_number, get_position, get_retention, get_settings,
    get_varint, put_long_text, put_position, put_retention, put_settings, put_text, put_varint,
};
use crate::{ConsumerName, Name};

/// The bits in the encoded number of streams which say that producers follow, that the catalog is extended,
/// that it has the states of compacted streams, and that it has those of transactions.
const HAS_PRODUCERS: u64 = 1 << 32;
const IS_EXTENDED: u64 = 1 << 33;
const HAS_COMPACTED: u64 = 1 << 34;
const HAS_TRANSACTIONS: u64 = 1 << 35;

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("the tables are limited"));
}

impl Stream {
    /// Returns its size without its offsets in an encoded catalog.
    pub(super) fn bytes(&self, is_extended: bool) -> usize {
        let settings = self.settings.iter().map(|(name, value)| 1 + name.len() + 2 + value.len());
        let compacted = self.compacted.as_ref().map_or(0, |_| Compacted::BYTES);
        let parts = settings.sum::<usize>() + compacted + if self.aborted_seq > 0 { 16 } else { 0 };
        let extension = 1 + self.owner.as_str().len() + 1 + parts;
        8 + 1 + self.stored_name().len() + 6 * 8 + 3 * 8 + if is_extended { extension } else { 4 }
    }

    /// The name of an internal stream follows from its id.
    fn stored_name(&self) -> &str {
        if self.name.is_internal() { "" } else { self.name.as_str() }
    }
}

impl Catalog {
    /// Appends the catalog to `out`.
    ///
    /// # Panics
    /// Panics if the log is plain, or an invariant is broken. Otherwise a mistake would outlive the node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        assert_eq!(self.check(), Ok(()), "the catalog at entry {} is sound", self.index);
        let Self { term, index, plain_bytes, cleaned, changed, next_id, .. } = *self;
        let since = self.since.filter(|_| !self.is_plain()).expect("a plain log stores no catalog");
        let has_producers = self.producers.usage.bytes() > 0;
        let compacted = self.by_id(0).filter_map(|(id, it)| Some((id, it.compacted.as_deref()?)));
        let compacted: Vec<_> = compacted.collect();
        let count = self.streams.len() as u64
            | if compacted.is_empty() { 0 } else { HAS_COMPACTED }
            | if self.has_transactions() { HAS_TRANSACTIONS } else { 0 }
            | if has_producers { HAS_PRODUCERS } else { 0 }
            | if self.is_extended() { IS_EXTENDED } else { 0 };
        out.reserve(88 + self.bytes());
        let numbers = [term, index, since, plain_bytes, cleaned, changed, next_id, count];
        numbers.into_iter().chain(self.extended_ms).for_each(|number| out.put_u64_le(number));
        let length_at = self.is_extended().then(|| {
            out.put_u32_le(0);
            out.len() - 4
        });
        for (id, stream @ Stream { extent, offsets, .. }) in &self.streams {
            out.put_u64_le(*id);
            put_text(out, stream.stored_name());
            extent.cut.encode(out);
            for number in [extent.next_seq, extent.total_bytes, extent.greatest_ms] {
                out.put_u64_le(number);
            }
            put_retention(out, &extent.retention);
            if self.is_extended() {
                put_text(out, stream.owner.as_str());
                put_settings(out, &stream.settings);
                continue;
            }
            put_count(out, offsets.len());
            for (consumer, offset) in offsets {
                put_text(out, consumer.as_str());
                put_position(out, offset);
            }
        }
        if self.is_extended() {
            self.encode_consumers(out);
        }
        if !compacted.is_empty() {
            put_count(out, compacted.len());
        }
        for (id, state) in compacted {
            out.put_u64_le(id);
            state.encode(out);
        }
        if has_producers {
            self.producers.encode(out, |id| &self.streams[&id].name);
        }
        if count & HAS_TRANSACTIONS != 0 {
            self.encode_transactions(out);
        }
        if let Some(at) = length_at {
            let length = u32::try_from(out.len() - at - 4).expect("the tables are limited");
            out[at..at + 4].copy_from_slice(&length.to_le_bytes());
        }
    }

    /// The offsets of each stream are in the order of the consumers, so none has to be searched.
    fn encode_consumers(&self, out: &mut Vec<u8>) {
        let mut left: BTreeMap<_, _> =
            self.by_id(0).map(|(id, stream)| (id, stream.offsets.iter())).collect();
        put_count(out, self.consumers.rows.len());
        for (name, Row { consumer, streams, .. }) in &self.consumers.rows {
            put_long_text(out, name.as_str());
            consumer.encode(out);
            put_count(out, streams.len());
            for id in streams {
                let next = left.get_mut(id).and_then(Iterator::next).filter(|it| it.0 == *name);
                put_varint(out, *id);
                next.expect("a listed stream has the offset").1.encode(out);
            }
        }
    }

    /// Moves past an extended catalog without decoding or checking it, which can take tens of milliseconds.
    /// Returns its index and the first record of `default`, or `None` for another catalog.
    pub fn skip(rest: &mut &[u8]) -> Option<(u64, u64)> {
        let mut header = *rest;
        let [_, index, .., count, _] = [(); 9].map(|()| get_number(&mut header));
        let length = header
            .try_get_u32_le()
            .ok()
            .filter(|_| count.is_some_and(|it| it & IS_EXTENDED != 0))?;
        let (mut body, after) = header.split_at_checked(length as usize)?;
        // `default` has the lowest id.
        let (_id, _name, cut) =
            (get_number(&mut body)?, get_name(&mut body)?, Cut::decode(&mut body)?);
        *rest = after;
        Some((index?, cut.first_seq))
    }

    /// Takes a catalog from the beginning of `rest`. Returns `None` if no log can have led to it.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (term, index) = (get_number(rest)?, get_number(rest)?);
        let mut catalog = Self {
            term,
            index,
            since: Some(get_number(rest).filter(|since| (1..=index).contains(since))?),
            plain_bytes: get_number(rest)?,
            cleaned: get_number(rest)?,
            changed: get_number(rest)?,
            next_id: get_number(rest)?,
            ..Self::EMPTY
        };
        let count = get_number(rest)?;
        let mut bytes_after = None;
        if count & IS_EXTENDED != 0 {
            catalog.edit(Edit::Extend(Some(get_number(rest)?)));
            let length = rest.try_get_u32_le().ok()? as usize;
            bytes_after = Some(rest.len().checked_sub(length)?);
        }
        for _ in 0..count & !(HAS_PRODUCERS | IS_EXTENDED | HAS_COMPACTED | HAS_TRANSACTIONS) {
            catalog.decode_stream(rest)?;
        }
        if catalog.is_extended() {
            catalog.decode_consumers(rest)?;
        }
        for _ in 0..if count & HAS_COMPACTED == 0 { 0 } else { rest.try_get_u32_le().ok()? } {
            let id = get_number(rest).filter(|id| catalog.get(*id).is_some())?;
            catalog.edit(Edit::Compacted(id, Some(Compacted::decode(rest)?)));
        }
        if count & HAS_PRODUCERS != 0 {
            catalog.producers = Producers::decode(rest, &catalog)?;
        }
        if count & HAS_TRANSACTIONS != 0 {
            catalog.decode_transactions(rest)?;
        }
        let ends_right = bytes_after.is_none_or(|bytes| bytes == rest.len());
        (ends_right && catalog.check().is_ok()).then_some(catalog)
    }

    fn decode_stream(&mut self, rest: &mut &[u8]) -> Option<()> {
        let id = get_number(rest)?;
        let name = match rest.strip_prefix(&[0]).filter(|_| self.is_extended()) {
            Some(after) => {
                *rest = after;
                Name::internal(id)
            }
            None => get_name(rest)?,
        };
        let extent = Extent {
            cut: Cut::decode(rest)?,
            next_seq: get_number(rest)?,
            total_bytes: get_number(rest)?,
            greatest_ms: rest.try_get_u64_le().ok()?,
            retention: get_retention(rest)?,
        };
        if self.get(id).is_some() || self.ids.contains_key(&name) {
            return None;
        }
        let mut stream = Stream { extent, ..Stream::new(name, extent.retention) };
        if self.is_extended() {
            (stream.owner, stream.settings) = (get_client(rest)?, get_settings(rest)?);
        }
        self.edit(Edit::Insert(id, Box::new(stream)));
        for _ in 0..if self.is_extended() { 0 } else { rest.try_get_u32_le().ok()? } {
            let (name, offset) = (get_name(rest)?.as_str().parse().ok()?, get_position(rest)?);
            self.edit(self.edit_for_offset(id, name, Some(offset)).ok()?);
        }
        Some(())
    }

    fn decode_consumers(&mut self, rest: &mut &[u8]) -> Option<()> {
        for _ in 0..rest.try_get_u32_le().ok()? {
            let name: ConsumerName = get_long_text(rest)?.parse().ok()?;
            if self.consumers.rows.last_key_value().is_some_and(|(last, _)| *last >= name) {
                return None;
            }
            let mut row = Row { consumer: Consumer::decode(rest)?, ..Row::default() };
            for _ in 0..rest.try_get_u32_le().ok()? {
                let (id, offset) = (get_varint(rest)?, Offset::decode(rest)?);
                let bytes = self.consumers.offset_bytes(id, &name, &offset);
                row.offset_bytes += bytes;
                row.native_bytes += if offset.is_of_group { 0 } else { bytes };
                row.streams.push(id);
                let stream = self.streams.get_mut(&id).filter(|it| !it.name.is_internal())?;
                stream.offsets.push((name.clone(), offset));
            }
            let bytes = self.consumers.row_bytes(&name, &row);
            self.consumers.usage.note(&row.consumer.owner, 0, bytes);
            self.consumers.rows.insert(name, row);
        }
        Some(())
    }
}
