//! The catalog: which streams there are, which records each one holds, and where its consumers and
//! producers are.
//!
//! It is a function of the log up to one entry. A head holds a copy, so its size is limited.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::{Buf as _, BufMut as _};
use tercet_raft::LogPos;
use tercet_wal::{Entry, EntryHeader};

use super::batch::{Batch, Span};
use super::entry::{
    Beginning, Body, Change, get_name, get_number, get_position, get_retention, put_position,
    put_retention,
};
use super::operation::{DEFAULT_STREAM, Name, Position, StreamInfo};
use super::producers::{ProducerEdit, Producers};
use crate::config::Retention;
use crate::text::put_text;

/// The id of `default`.
pub(crate) const DEFAULT_ID: u64 = 0;
/// The most bytes that the streams take in an encoded catalog.
pub(crate) const STREAM_BYTES_MAX: usize = 4 << 20;
/// The most bytes that the positions take there.
pub(crate) const POSITION_BYTES_MAX: usize = 2 << 20;

/// The bit in the encoded number of streams which says that producers follow them.
const HAS_PRODUCERS: u64 = 1 << 32;

/// The beginning of a stream. No field falls when the stream is trimmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cut {
    /// The first record that is kept.
    pub(crate) first_seq: u64,
    /// The size of the batches before the one with that record.
    pub(crate) dead_bytes: u64,
    /// A log time that is not after that of the record.
    pub(crate) oldest_ms: u64,
}

impl Cut {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        [self.first_seq, self.dead_bytes, self.oldest_ms].iter().for_each(|n| out.put_u64_le(*n));
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let first_seq = get_number(rest).filter(|seq| *seq > 0)?;
        Some(Self { first_seq, dead_bytes: get_number(rest)?, oldest_ms: get_number(rest)? })
    }
}

/// The numbers of a stream. It holds the records `cut.first_seq..next_seq`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extent {
    pub(crate) cut: Cut,
    pub(crate) next_seq: u64,
    /// The size of all batches that the stream has ever had.
    pub(crate) total_bytes: u64,
    /// The latest time of any record that it has had.
    pub(crate) greatest_ms: u64,
    pub(crate) retention: Retention,
}

impl Extent {
    const fn empty(retention: Retention) -> Self {
        let cut = Cut { first_seq: 1, dead_bytes: 0, oldest_ms: 0 };
        Self { cut, next_seq: 1, total_bytes: 0, greatest_ms: 0, retention }
    }

    pub(crate) const fn live_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.cut.dead_bytes)
    }

    /// Returns the cut that removes all records.
    pub(crate) const fn end(&self) -> Cut {
        Cut {
            first_seq: self.next_seq,
            dead_bytes: self.total_bytes,
            oldest_ms: self.cut.oldest_ms,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stream {
    pub(crate) name: Name,
    pub(crate) extent: Extent,
    pub(crate) consumers: BTreeMap<Name, Position>,
}

/// Returns the size of a stream without its positions in an encoded catalog.
pub(crate) fn stream_bytes(name: &Name) -> usize {
    8 + 1 + name.as_str().len() + 6 * 8 + 3 * 8 + 4
}

/// Returns the size of a position in an encoded catalog.
pub(crate) fn position_bytes(consumer: &Name, position: &Position) -> usize {
    1 + consumer.as_str().len() + 8 + 1 + position.note.len()
}

/// The smallest step by which a catalog changes. Each one has an inverse.
#[derive(Debug)]
pub(crate) enum Edit {
    Insert(u64, Box<Stream>),
    Remove(u64),
    Extent(u64, Extent),
    Position(u64, Name, Option<Position>),
    Producer(Box<ProducerEdit>),
    /// Edits that do not depend on each other.
    All(Vec<Self>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Catalog {
    /// The last entry that the catalog has seen: the *catalog index*.
    pub(crate) at: LogPos,
    /// The index of the entry that begins the catalog. Only entries before it have plain records.
    pub(crate) since: u64,
    /// The size that each plain record counts for.
    pub(crate) plain_bytes: u64,
    /// The index up to which each live batch has a later copy.
    pub(crate) cleaned: u64,
    /// The index of the last entry of the kind Append.
    pub(crate) changed: u64,
    /// The id of the next new stream. No id is used twice, or old batches would come to life.
    pub(crate) next_id: u64,
    pub(crate) producers: Producers,
    streams: BTreeMap<u64, Stream>,
    ids: BTreeMap<Name, u64>,
    stream_bytes: usize,
    position_bytes: usize,
}

impl Catalog {
    /// Returns the catalog before the entry that begins it. It lacks even `default`.
    pub(crate) const fn before(since: u64) -> Self {
        Self {
            at: LogPos::new(0, since - 1),
            since,
            plain_bytes: 0,
            cleaned: 0,
            changed: since,
            next_id: DEFAULT_ID + 1,
            producers: Producers::NONE,
            streams: BTreeMap::new(),
            ids: BTreeMap::new(),
            stream_bytes: 0,
            position_bytes: 0,
        }
    }

    /// Returns whether the catalog has seen the entry that begins it.
    pub(crate) const fn has_begun(&self) -> bool {
        self.index() >= self.since
    }

    pub(crate) const fn index(&self) -> u64 {
        self.at.index.0
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Stream> {
        self.streams.get(&id)
    }

    pub(crate) fn find(&self, name: &str) -> Option<(u64, &Stream)> {
        let id = if name == DEFAULT_STREAM { DEFAULT_ID } else { *self.ids.get(name)? };
        Some((id, self.get(id)?))
    }

    /// Returns the ids of a stream and of its further partitions, in order.
    pub(crate) fn partitions(&self, stream: &Name) -> Vec<u64> {
        (0..).map_while(|number| self.ids.get(&stream.partition(number)?).copied()).collect()
    }

    /// Returns the streams from this id on.
    pub(crate) fn by_id(&self, from: u64) -> impl Iterator<Item = (u64, &Stream)> {
        self.streams.range(from..).map(|(id, stream)| (*id, stream))
    }

    /// Returns the ids of the streams from this name on, in the order of their names.
    pub(crate) fn by_name(&self, from: &str) -> impl Iterator<Item = u64> + use<'_> {
        self.ids.range::<str, _>((Bound::Included(from), Bound::Unbounded)).map(|(_, id)| *id)
    }

    pub(crate) fn info(&self, id: u64) -> Option<StreamInfo> {
        let Stream { name, extent, consumers } = self.get(id)?;
        Some(StreamInfo {
            name: name.clone(),
            id,
            first_seq: extent.cut.first_seq,
            next_seq: extent.next_seq,
            bytes: extent.live_bytes(),
            retention: extent.retention,
            consumers: consumers.clone().into_iter().collect(),
        })
    }

    /// Returns whether a batch has a record that its stream still holds.
    pub(crate) fn is_live(&self, span: &Span) -> bool {
        self.get(span.stream).is_some_and(|stream| span.next_seq() > stream.extent.cut.first_seq)
    }

    /// Returns the size of all live batches.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.streams.values().fold(0, |sum, stream| sum.saturating_add(stream.extent.live_bytes()))
    }

    /// Returns the bytes that the streams and the positions take when the catalog is encoded.
    pub(crate) const fn bytes(&self) -> (usize, usize) {
        (self.stream_bytes, self.position_bytes)
    }

    /// Returns the place in `default` of the records of a plain entry.
    pub(crate) const fn plain_span(&self, header: &EntryHeader) -> Span {
        Span::plain(header, self.plain_bytes)
    }

    /// Applies the next entry of the log.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        let EntryHeader { term, index, first_seq, .. } = entry.header;
        assert_eq!(index, self.index() + 1, "the catalog sees each entry once");
        self.at = LogPos::new(term, index);
        if index == self.since {
            Beginning::of(entry).into_iter().for_each(|beginning| self.begin(beginning, first_seq));
        }
        let Some(body) = Body::of(entry) else { return };
        if let Some(cleaned) = body.cleaned {
            // A copy changes no stream.
            self.cleaned = self.cleaned.max(cleaned);
            return;
        }
        self.changed = index;
        for (id, change) in body.changes() {
            self.change(id, change);
        }
        for batch in body.batches() {
            self.append(&batch);
        }
    }

    /// Adds `default`, with the plain records before `next_seq`.
    pub(crate) fn begin(&mut self, beginning: Beginning, next_seq: u64) {
        let Beginning { first_seq, record_bytes, greatest_ms } = beginning;
        self.plain_bytes = record_bytes;
        let extent = Extent {
            cut: Cut { first_seq, dead_bytes: first_seq * record_bytes, oldest_ms: 0 },
            next_seq,
            total_bytes: next_seq * record_bytes,
            greatest_ms,
            retention: Retention::default(),
        };
        let stream = Stream { name: Name::default_stream(), extent, consumers: BTreeMap::new() };
        self.edit(Edit::Insert(DEFAULT_ID, Box::new(stream)));
    }

    /// Applies a change, and returns the edit that takes it back.
    pub(crate) fn change(&mut self, id: u64, change: Change) -> Option<Edit> {
        let extent = self.get(id).map(|stream| stream.extent);
        self.edit(match change {
            Change::Create(name, retention) => {
                let extent = Extent::empty(retention);
                Edit::Insert(id, Box::new(Stream { name, extent, consumers: BTreeMap::new() }))
            }
            Change::Configure(retention) => Edit::Extent(id, Extent { retention, ..extent? }),
            Change::Trim(cut) => {
                let extent = extent.filter(|extent| cut.first_seq <= extent.next_seq)?;
                Edit::Extent(id, Extent { cut, ..extent })
            }
            Change::Position(consumer, position) => Edit::Position(id, consumer, position),
            Change::Delete => {
                let windows = self.producers.forget_stream(&self.streams.get(&id)?.name);
                let windows = windows.into_iter().map(Box::new).map(Edit::Producer);
                return Some(Edit::All(windows.chain(self.edit(Edit::Remove(id))).collect()));
            }
            Change::Producer(key, change) => {
                return self.producers.change(key, change).map(Box::new).map(Edit::Producer);
            }
        })
    }

    /// Applies a new batch, and returns the edit that takes it back.
    pub(crate) fn append(&mut self, batch: &Batch<'_>) -> Option<Edit> {
        let span = batch.span;
        let extent = &mut self.streams.get_mut(&span.stream)?.extent;
        let before = *extent;
        if extent.cut.first_seq == span.first_seq {
            extent.cut.oldest_ms = span.log_ms;
        }
        extent.next_seq = span.next_seq().max(extent.next_seq);
        (extent.total_bytes, extent.greatest_ms) = (batch.bytes_after(), batch.greatest_ms);
        Some(Edit::Extent(span.stream, before))
    }

    /// Makes an edit and returns its inverse, or `None` if it has changed nothing.
    pub(crate) fn edit(&mut self, edit: Edit) -> Option<Edit> {
        let of_positions = |stream: &Stream| -> usize {
            stream.consumers.iter().map(|(name, position)| position_bytes(name, position)).sum()
        };
        match edit {
            Edit::Insert(id, stream) => {
                if self.streams.contains_key(&id) || self.ids.contains_key(&stream.name) {
                    return None;
                }
                self.next_id = self.next_id.max(id + 1);
                self.stream_bytes += stream_bytes(&stream.name);
                self.position_bytes += of_positions(&stream);
                self.ids.insert(stream.name.clone(), id);
                self.streams.insert(id, *stream);
                Some(Edit::Remove(id))
            }
            Edit::Remove(id) => {
                let stream = self.streams.remove(&id)?;
                self.ids.remove(&stream.name);
                self.stream_bytes -= stream_bytes(&stream.name);
                self.position_bytes -= of_positions(&stream);
                Some(Edit::Insert(id, Box::new(stream)))
            }
            Edit::Extent(id, extent) => {
                let own = &mut self.streams.get_mut(&id)?.extent;
                Some(Edit::Extent(id, std::mem::replace(own, extent)))
            }
            Edit::Position(id, consumer, position) => {
                let consumers = &mut self.streams.get_mut(&id)?.consumers;
                let before = consumers.remove(&consumer);
                self.position_bytes -=
                    before.as_ref().map_or(0, |old| position_bytes(&consumer, old));
                if let Some(position) = position {
                    self.position_bytes += position_bytes(&consumer, &position);
                    consumers.insert(consumer.clone(), position);
                }
                Some(Edit::Position(id, consumer, before))
            }
            Edit::All(edits) => {
                Some(Edit::All(edits.into_iter().filter_map(|edit| self.edit(edit)).collect()))
            }
            Edit::Producer(edit) => self.producers.edit(*edit).map(Box::new).map(Edit::Producer),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Self { at, since, plain_bytes, cleaned, changed, next_id, .. } = *self;
        let has_producers = self.producers.bytes() > 0;
        let count = self.streams.len() as u64 | if has_producers { HAS_PRODUCERS } else { 0 };
        out.reserve(72 + self.stream_bytes + self.position_bytes + self.producers.bytes());
        for number in [at.term.0, at.index.0, since, plain_bytes, cleaned, changed, next_id, count]
        {
            out.put_u64_le(number);
        }
        for (id, Stream { name, extent, consumers }) in &self.streams {
            out.put_u64_le(*id);
            put_text(out, name.as_str());
            extent.cut.encode(out);
            for number in [extent.next_seq, extent.total_bytes, extent.greatest_ms] {
                out.put_u64_le(number);
            }
            put_retention(out, &extent.retention);
            out.put_u32_le(u32::try_from(consumers.len()).expect("positions are limited"));
            for (consumer, position) in consumers {
                put_text(out, consumer.as_str());
                put_position(out, position);
            }
        }
        if has_producers {
            self.producers.encode(out);
        }
    }

    /// Takes a catalog from the beginning of `rest`. Returns `None` if no log can have led to it.
    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let at = LogPos::new(get_number(rest)?, get_number(rest)?);
        let since = get_number(rest).filter(|since| (1..=at.index.0).contains(since))?;
        let mut catalog = Self {
            at,
            plain_bytes: get_number(rest)?,
            cleaned: get_number(rest).filter(|cleaned| *cleaned <= at.index.0)?,
            changed: get_number(rest)?,
            next_id: get_number(rest)?,
            ..Self::before(since)
        };
        let count = get_number(rest)?;
        for _ in 0..count & !HAS_PRODUCERS {
            let (id, name, cut) = (get_number(rest)?, get_name(rest)?, Cut::decode(rest)?);
            let extent = Extent {
                cut,
                next_seq: get_number(rest).filter(|next_seq| *next_seq >= cut.first_seq)?,
                total_bytes: get_number(rest)?,
                greatest_ms: rest.try_get_u64_le().ok()?,
                retention: get_retention(rest)?,
            };
            let count = rest.try_get_u32_le().ok()?;
            let consumers = (0..count).map(|_| Some((get_name(rest)?, get_position(rest)?)));
            let consumers = consumers.collect::<Option<_>>()?;
            catalog.edit(Edit::Insert(id, Box::new(Stream { name, extent, consumers })))?;
        }
        if count & HAS_PRODUCERS != 0 {
            let next_seq = |name: &Name| Some(catalog.find(name.as_str())?.1.extent.next_seq);
            catalog.producers = Producers::decode(rest, next_seq)?;
        }
        (catalog.ids.get(DEFAULT_STREAM) == Some(&DEFAULT_ID)).then_some(catalog)
    }
}
