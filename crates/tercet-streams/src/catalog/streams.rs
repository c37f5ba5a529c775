//! The table of streams: each has an id, a name, its numbers, an owner and settings. Other tables
//! keep parts of their rows in a [`Stream`], so that a read or an append finds them without a
//! second search.
//!
//! Each [`StreamEdit`] returns its inverse, and keeps the catalog's sums over all streams right. An
//! *internal* stream holds the members of a group or the survivors of a compaction, and no client
//! can name it.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};

use super::creations::CREATION_BYTES;
use super::{
    Catalog, CatalogTable, Checked, Compacted, Cut, Edit, Extent, Offset, Usage, require, shared,
};
use crate::format::{
    get_client, get_name, get_number, get_retention, get_settings, put_retention, put_settings,
    put_text,
};
use crate::{ClientName, ConsumerName, DEFAULT_ID, DEFAULT_STREAM, ImportInfo, Name, Retention};

const EXISTS: &str = "an edit is for a stream that exists";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stream {
    pub(crate) name: Name,
    /// The numbers and sizes of its own records. After a compaction these are only its tail: the
    /// older ones are in an internal stream, its base.
    pub(crate) extent: Extent,
    /// The state of its compaction, from the first pass on.
    pub(crate) compacted: Option<Box<Compacted>>,
    /// The number after its last marker of an abort, or 1 if it has none. It is 0 until a
    /// transaction adds it.
    pub(crate) aborted_seq: u64,
    /// The state of its import from another cluster, if it is imported or was.
    pub(crate) import: Option<Box<ImportInfo>>,
    /// The last entry that is older than the topic. It is 0 for further partitions, and before
    /// cluster version 6.
    pub(crate) created_after: u64,
    /// The offsets of its consumers, in the order of their names.
    pub(crate) offsets: Vec<(ConsumerName, Offset)>,
    /// The client in whose share it counts.
    pub(crate) owner: ClientName,
    /// The settings of the topic, if this is its partition 0. `default` has those of Kafka's
    /// brokers.
    pub(crate) settings: BTreeMap<String, String>,
}

impl Stream {
    pub(super) const fn new(name: Name, retention: Retention) -> Self {
        let extent = Extent::empty(retention);
        let owner = ClientName::ANONYMOUS;
        Self {
            name,
            extent,
            compacted: None,
            aborted_seq: 0,
            import: None,
            created_after: 0,
            offsets: Vec::new(),
            owner,
            settings: BTreeMap::new(),
        }
    }

    fn is_configured(&self) -> bool {
        !self.settings.is_empty() || self.compacted.is_some()
    }

    /// The name of an internal stream follows from its id.
    fn stored_name(&self) -> &str {
        if self.name.is_internal() { "" } else { self.name.as_str() }
    }

    /// Returns the size of the fields that every version has.
    pub(super) fn common_bytes(&self) -> usize {
        // The id, the name with its length, the six numbers of the extent, and the three limits.
        8 + 1 + self.stored_name().len() + 6 * 8 + 3 * 8
    }

    /// Returns its size in an encoded catalog, with the parts of other tables but without its
    /// offsets.
    pub(super) fn bytes(&self) -> usize {
        let settings = self.settings.iter().map(|(name, value)| 1 + name.len() + 2 + value.len());
        let compacted = self.compacted.as_ref().map_or(0, |_| Compacted::BYTES);
        // The table of transactions stores this number with the id of the stream.
        let aborted = if self.aborted_seq > 0 { 16 } else { 0 };
        let parts = settings.sum::<usize>() + compacted + aborted;
        let import = self.import.as_ref().map_or(0, |import| import.bytes());
        let creation = if self.created_after > 0 { CREATION_BYTES } else { 0 };
        // The two single bytes are the length of the owner's name and the number of the settings.
        self.common_bytes() + 1 + self.owner.as_str().len() + 1 + parts + import + creation
    }

    /// Appends the fields that every version has.
    pub(super) fn encode_common(&self, id: u64, out: &mut Vec<u8>) {
        let Extent { cut, next_seq, total_bytes, greatest_ms, retention } = self.extent;
        out.put_u64_le(id);
        put_text(out, self.stored_name());
        cut.encode(out);
        for number in [next_seq, total_bytes, greatest_ms] {
            out.put_u64_le(number);
        }
        put_retention(out, &retention);
    }

    /// Takes these fields, unless the catalog has the id or the name already.
    pub(super) fn decode_common(catalog: &Catalog, rest: &mut &[u8]) -> Option<(u64, Self)> {
        let id = get_number(rest)?;
        // An internal stream is stored with a name of length 0.
        let name = match rest.strip_prefix(&[0]) {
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

        let is_new = catalog.get(id).is_none() && !catalog.ids.contains_key(&name);
        is_new.then(|| (id, Self { extent, ..Self::new(name, extent.retention) }))
    }
}

/// An edit of the stream with an id.
#[derive(Debug)]
pub(crate) enum StreamEdit {
    Insert(u64, Box<Stream>),
    Remove(u64),
    Extent(u64, Extent),
    Owner(u64, ClientName),
    CreatedAfter(u64, u64),
    Settings(u64, BTreeMap<String, String>),
}

/// Returns the live bytes of an extent, which may be decoded and not checked yet.
fn live(extent: &Extent) -> u128 {
    extent.total_bytes.saturating_sub(extent.cut.dead_bytes).into()
}

fn first(extent: &Extent) -> u128 {
    extent.cut.first_seq.into()
}

pub(super) struct StreamTable;

impl StreamTable {
    pub(super) fn decode_row(catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        let (id, mut stream) = Stream::decode_common(catalog, rest)?;
        stream.owner = get_client(rest)?;
        stream.settings = get_settings(rest)?;
        Self::edit(catalog, StreamEdit::Insert(id, Box::new(stream)));
        Some(())
    }

    /// Adds a stream, and counts it in all sums of the catalog.
    fn insert(catalog: &mut Catalog, id: u64, stream: Stream) {
        let version = catalog.version();
        catalog.next_id = catalog.next_id.max(id + 1);
        catalog.stream_usage.note(&stream.owner, 0, version.stream_bytes(&stream));
        for (name, offset) in &stream.offsets {
            catalog.consumers.note(id, name, None, Some(offset));
        }
        catalog.live_bytes += live(&stream.extent);
        catalog.first_seqs += first(&stream.extent);
        if stream.is_configured() {
            catalog.configured.insert_mut(id);
        }
        let same_name = shared::replace(&mut catalog.ids, &stream.name, Some(id));
        let same_id = shared::replace(&mut catalog.streams, &id, Some(stream));
        assert!(same_name.is_none() && same_id.is_none(), "stream {id} has its own name and id");
    }

    /// Takes a stream out of the table and of those sums.
    fn remove(catalog: &mut Catalog, id: u64) -> Stream {
        let version = catalog.version();
        let stream = shared::replace(&mut catalog.streams, &id, None).expect(EXISTS);
        catalog.live_bytes -= live(&stream.extent);
        catalog.first_seqs -= first(&stream.extent);
        catalog.configured.remove_mut(&id);
        catalog.ids.remove_mut(&stream.name);
        catalog.stream_usage.note(&stream.owner, version.stream_bytes(&stream), 0);
        for (name, offset) in &stream.offsets {
            catalog.consumers.note(id, name, Some(offset), None);
        }
        stream
    }
}

impl CatalogTable for StreamTable {
    type Edit = StreamEdit;

    fn edit(catalog: &mut Catalog, edit: StreamEdit) -> StreamEdit {
        match edit {
            StreamEdit::Insert(id, stream) => {
                Self::insert(catalog, id, *stream);
                StreamEdit::Remove(id)
            }
            StreamEdit::Remove(id) => StreamEdit::Insert(id, Box::new(Self::remove(catalog, id))),
            StreamEdit::Extent(id, extent) => {
                let own = &mut catalog.streams.get_mut(&id).expect(EXISTS).extent;
                assert!(own.is_sound() && extent.is_sound(), "stream {id} has sound numbers");
                catalog.live_bytes = catalog.live_bytes + live(&extent) - live(own);
                catalog.first_seqs = catalog.first_seqs + first(&extent) - first(own);
                StreamEdit::Extent(id, std::mem::replace(own, extent))
            }
            StreamEdit::Owner(id, new) => {
                StreamEdit::Owner(id, catalog.replace_part(id, |stream| &mut stream.owner, new))
            }
            StreamEdit::CreatedAfter(id, new) => {
                let old = catalog.replace_part(id, |stream| &mut stream.created_after, new);
                StreamEdit::CreatedAfter(id, old)
            }
            StreamEdit::Settings(id, new) => {
                let old = catalog.replace_part(id, |stream| &mut stream.settings, new);
                StreamEdit::Settings(id, old)
            }
        }
    }

    fn tag(&self) -> u8 {
        1
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        catalog.streams.is_empty()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        for (id, stream) in catalog.by_id(0) {
            stream.encode_common(id, out);
            put_text(out, stream.owner.as_str());
            put_settings(out, &stream.settings);
        }
    }

    /// This section has no count, so `rest` must end with it.
    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        while !rest.is_empty() {
            Self::decode_row(catalog, rest)?;
        }
        Some(())
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        let Catalog { ids, streams, next_id, stream_usage, .. } = catalog;
        require(ids.get(DEFAULT_STREAM) == Some(&DEFAULT_ID), "default is missing")?;
        let mut bytes = 0;
        let mut live_bytes = 0;
        let mut first_seqs = 0;
        for (id, stream) in streams {
            require(ids.get(&stream.name) == Some(id) && id < next_id, "an id is not unique")?;
            require(stream.extent.is_sound(), "a stream begins after its end")?;
            require(
                stream.is_configured() == catalog.configured.contains(id),
                "its settings are not listed",
            )?;
            bytes += catalog.version().stream_bytes(stream);
            live_bytes += live(&stream.extent);
            first_seqs += first(&stream.extent);
        }
        require(
            (ids.size(), stream_usage.bytes(), catalog.live_bytes, catalog.first_seqs)
                == (streams.size(), bytes, live_bytes, first_seqs),
            "its size is miscounted",
        )
    }

    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage> {
        Some(&catalog.stream_usage)
    }

    fn forget_stream(&self, _: &Catalog, id: u64, _: &Stream) -> Vec<Edit> {
        vec![Edit::Stream(StreamEdit::Remove(id))]
    }
}

impl Catalog {
    /// Returns the edit that adds a stream, if its id and its name are new.
    pub(super) fn edit_for_creation(&self, id: u64, stream: Stream) -> Checked<Edit> {
        require(id >= self.next_id, "it uses the id of an earlier stream")?;
        require(!self.ids.contains_key(&stream.name), "it creates a stream that exists")?;
        Ok(Edit::Stream(StreamEdit::Insert(id, Box::new(stream))))
    }

    /// Replaces a part of a stream that counts for its size, and returns what it was.
    pub(super) fn replace_part<T>(
        &mut self,
        id: u64,
        part: fn(&mut Stream) -> &mut T,
        new: T,
    ) -> T {
        let version = self.version();
        let stream = self.streams.get_mut(&id).expect(EXISTS);
        self.stream_usage.note(&stream.owner, version.stream_bytes(stream), 0);
        let old = std::mem::replace(part(stream), new);
        self.stream_usage.note(&stream.owner, 0, version.stream_bytes(stream));
        if stream.is_configured() {
            self.configured.insert_mut(id);
        } else {
            self.configured.remove_mut(&id);
        }
        old
    }
}
