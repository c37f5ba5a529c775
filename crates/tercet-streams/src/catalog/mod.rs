//! The catalog: which streams there are, which records each one holds, and where its consumers and
//! producers are. It has no records, only their numbers:
//!
//! ```text
//!  as of entry 812    id 0  default   records 1..40
//!                     id 3  orders    records 90..131   keeps 7 days   billing is at 120
//! ```
//! It is a function of the log up to one entry, the *catalog index*. A head holds a copy, so its size is
//! limited. It is always there: a new log has `default` and nothing else.
//!
//! The catalog changes in one way. [`Catalog::change`] and [`Catalog::append`] check that their argument
//! fits, and return the [`Edit`] that takes it back. A leader calls them to try a request out, and every node
//! calls them to [apply](Catalog::apply) the entry. So what a leader can write, every node can apply.

mod encoding;
mod extent;
mod producers;

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use tercet_wal::{Entry, EntryHeader};

pub(crate) use self::encoding::{position_bytes, stream_bytes};
pub(crate) use self::extent::{Cut, Extent};
use self::producers::ProducerEdit;
pub(crate) use self::producers::{ProducerChange, ProducerKey, Producers, Written};
use crate::format::{Beginning, Body, Change, KIND_CATALOG, Span};
use crate::{DEFAULT_ID, DEFAULT_STREAM, Name, Position, Retention, StreamInfo};

/// An entry contradicts the entries before it. To skip it would lose records or give them other numbers, so
/// the node stops.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[error("entry {index} does not fit the streams, because {why}")]
pub struct InconsistentEntry {
    /// The index of the entry.
    pub index: u64,
    /// The rule that it breaks.
    pub why: &'static str,
}

/// The result of a check, with the rule that is broken.
pub(crate) type Checked<T = ()> = Result<T, &'static str>;

const fn require(holds: bool, otherwise: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stream {
    pub(crate) name: Name,
    pub(crate) extent: Extent,
    pub(crate) consumers: BTreeMap<Name, Position>,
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

/// The streams as of one entry of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catalog {
    /// The last entry that the catalog has seen. A plain log does not keep its term.
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// The index of the entry that begins the catalog, once the log has it. Only earlier entries are plain.
    pub(crate) since: Option<u64>,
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
    /// The bytes that the streams and the positions take when the catalog is encoded.
    pub(crate) stream_bytes: usize,
    pub(crate) position_bytes: usize,
}

impl Catalog {
    const EMPTY: Self = Self {
        index: 0,
        term: 0,
        since: None,
        plain_bytes: 0,
        cleaned: 0,
        changed: 0,
        next_id: DEFAULT_ID + 1,
        producers: Producers::NONE,
        streams: BTreeMap::new(),
        ids: BTreeMap::new(),
        stream_bytes: 0,
        position_bytes: 0,
    };

    /// Returns the catalog of a plain log that is trimmed up to an entry, and goes on with `next_seq`.
    pub fn plain(index: u64, next_seq: u64) -> Self {
        let mut catalog = Self { index, ..Self::EMPTY };
        catalog.create(DEFAULT_ID, Name::default_stream(), Retention::default());
        catalog.skip_plain(index, next_seq..next_seq);
        catalog
    }

    /// Returns whether all entries that the catalog has seen are plain.
    pub fn is_plain(&self) -> bool {
        !crate::IS_COMPLETE || self.since.is_none_or(|since| self.index < since)
    }

    /// Returns whether a named stream was ever created. The records of a deleted one may still be in the log.
    pub(crate) const fn has_had_named_streams(&self) -> bool {
        crate::IS_COMPLETE && self.next_id > DEFAULT_ID + 1
    }

    /// Returns the index of the last entry that the catalog has seen.
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// Returns the term of that entry, unless the log is plain.
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// Returns the records of `default`.
    pub fn default_seqs(&self) -> Range<u64> {
        self.extent(DEFAULT_ID).seqs()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Stream> {
        self.streams.get(&id)
    }

    /// Returns the numbers of a stream that is known to exist.
    pub(crate) fn extent(&self, id: u64) -> Extent {
        self.get(id).expect("the stream was looked up").extent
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

    /// Describes the streams from this name on, in the order of their names.
    pub fn list(&self, from: &str) -> impl Iterator<Item = StreamInfo> + use<'_> {
        self.ids.range::<str, _>((Bound::Included(from), Bound::Unbounded)).map(|(_, &id)| {
            let Stream { name, extent, consumers } = &self.streams[&id];
            StreamInfo {
                name: name.clone(),
                id,
                first_seq: extent.cut.first_seq,
                next_seq: extent.next_seq,
                bytes: extent.live_bytes(),
                retention: extent.retention,
                consumers: consumers.clone().into_iter().collect(),
            }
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

    /// Returns about how many bytes the catalog takes in a head.
    pub(crate) fn bytes(&self) -> usize {
        if self.is_plain() {
            0
        } else {
            self.stream_bytes + self.position_bytes + self.producers.bytes()
        }
    }

    /// Checks all invariants. A change checks only those that it could break.
    pub(crate) fn check(&self) -> Checked {
        require(self.ids.get(DEFAULT_STREAM) == Some(&DEFAULT_ID), "default is missing")?;
        require(self.cleaned.max(self.changed) <= self.index, "it knows of later entries")?;
        let (mut streams, mut positions) = (0, 0);
        for (id, Stream { name, extent, consumers }) in self.by_id(0) {
            require(self.ids.get(name) == Some(&id) && id < self.next_id, "an id is not unique")?;
            require(extent.is_sound(), "a stream begins after its end")?;
            streams += stream_bytes(name);
            positions += consumers.iter().map(|(name, at)| position_bytes(name, at)).sum::<usize>();
        }
        let counted = (self.ids.len(), self.stream_bytes, self.position_bytes);
        require(counted == (self.streams.len(), streams, positions), "its size is miscounted")
    }

    /// Moves past plain entries, after which `default` holds these records. Their headers say all, so nobody
    /// has to read them.
    pub(crate) fn skip_plain(&mut self, index: u64, seqs: Range<u64>) {
        assert!(index >= self.index, "entry {index} is not before {}", self.index);
        self.index = index;
        assert!(self.is_plain() && seqs.start <= seqs.end, "entry {index} is plain: {seqs:?}");
        let extent = &mut self.streams.get_mut(&DEFAULT_ID).expect("it always exists").extent;
        (extent.cut.first_seq, extent.next_seq) = (seqs.start, seqs.end);
    }

    /// Applies the next entry of the log. After an error, the catalog must not be used.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<(), InconsistentEntry> {
        let index = entry.header.index;
        assert_eq!(index, self.index + 1, "the catalog sees each entry once");
        self.apply_next(entry).map_err(|why| InconsistentEntry { index, why })
    }

    fn apply_next(&mut self, entry: &Entry) -> Checked {
        let EntryHeader { term, index, first_seq, kind, .. } = entry.header;
        let (was_plain, seqs, body) = (self.is_plain(), self.default_seqs(), Body::of(entry));
        if was_plain && kind != KIND_CATALOG {
            require(body.is_none(), "no entry before it begins the catalog")?;
            require(first_seq == seqs.end, "its records do not continue default")?;
            self.skip_plain(index, seqs.start..entry.header.next_seq());
            return Ok(());
        }
        (self.term, self.index) = (term, index);
        if kind == KIND_CATALOG {
            require(was_plain, "it begins the catalog again")?;
            self.begin(Beginning::of(entry).ok_or("it cannot be read")?, first_seq);
        }
        match body {
            None => {}
            Some(body @ Body { cleaned: Some(cleaned), .. }) => {
                // A copy changes no stream.
                body.batches().try_for_each(|copy| self.check_copy(&copy.span))?;
                self.cleaned = self.cleaned.max(cleaned);
            }
            Some(body) => {
                self.changed = index;
                let mut deleted = Vec::new();
                for (id, change) in body.changes() {
                    deleted.extend((change == Change::Delete).then_some(id));
                    self.change(id, change)?;
                }
                // A tolerance: an entry lists its changes first, even if its request appended and then deleted.
                for batch in body.batches().filter(|batch| !deleted.contains(&batch.span.stream)) {
                    self.append(&batch.span, batch.size(), batch.greatest_ms)?;
                }
            }
        }
        let is_counted = self.default_seqs().end == entry.header.next_seq();
        require(is_counted, "its header does not count the records of default")
    }

    /// Ends the plain part of the log with the entry at the catalog index. `default` goes on with `next_seq`.
    pub(crate) fn begin(&mut self, beginning: Beginning, next_seq: u64) {
        let Beginning { first_seq, record_bytes, greatest_ms } = beginning;
        (self.since, self.changed, self.plain_bytes) = (Some(self.index), self.index, record_bytes);
        let extent = Extent {
            cut: Cut { first_seq, dead_bytes: first_seq * record_bytes, oldest_ms: 0 },
            next_seq,
            total_bytes: next_seq * record_bytes,
            greatest_ms,
            retention: Retention::default(),
        };
        self.edit(Edit::Extent(DEFAULT_ID, extent));
    }

    /// Applies a change if it fits, and returns the edit that takes it back.
    pub(crate) fn change(&mut self, id: u64, change: Change) -> Checked<Edit> {
        let stream = self.get(id).ok_or("it changes a stream that does not exist");
        let edit = match change {
            Change::Create(name, retention) => {
                require(id >= self.next_id, "it uses the id of an earlier stream")?;
                require(!self.ids.contains_key(&name), "it creates a stream that exists")?;
                return Ok(self.create(id, name, retention));
            }
            Change::Configure(retention) => {
                Edit::Extent(id, Extent { retention, ..stream?.extent })
            }
            Change::Trim(cut) => {
                let (old, new) = (stream?.extent, Extent { cut, ..stream?.extent });
                require(cut.first_seq >= old.cut.first_seq, "it brings trimmed records back")?;
                require(new.is_sound(), "it trims beyond the end of a stream")?;
                Edit::Extent(id, new)
            }
            Change::Position(consumer, position) => {
                // A tolerance: it may be beyond the end, because the batches of its entry are applied later.
                let fits = stream.map(|_| position.as_ref().is_none_or(|it| it.next_seq > 0))?;
                require(fits, "it stores a position before the first record")?;
                Edit::Position(id, consumer, position)
            }
            Change::Delete => {
                let windows = self.producers.forget_stream(&stream?.name);
                Edit::All(windows.map(Edit::Producer).chain([Edit::Remove(id)]).collect())
            }
            Change::Producer(key, change) => Edit::Producer(self.producers.edit_for(key, change)?),
        };
        Ok(self.edit(edit))
    }

    fn create(&mut self, id: u64, name: Name, retention: Retention) -> Edit {
        let stream = Stream { name, extent: Extent::empty(retention), consumers: BTreeMap::new() };
        self.edit(Edit::Insert(id, Box::new(stream)))
    }

    /// Applies a new batch of this size if it fits, and returns the edit that takes it back.
    pub(crate) fn append(&mut self, span: &Span, size: u64, greatest_ms: u64) -> Checked<Edit> {
        let stream = self.streams.get_mut(&span.stream);
        let extent = &mut stream.ok_or("it appends to a stream that does not exist")?.extent;
        let before = *extent;
        let continues =
            (span.first_seq, span.bytes_before) == (before.next_seq, before.total_bytes);
        require(continues, "its records do not continue their stream")?;
        if extent.cut.first_seq == span.first_seq {
            extent.cut.oldest_ms = span.log_ms;
        }
        extent.next_seq = span.next_seq();
        (extent.total_bytes, extent.greatest_ms) = (span.bytes_before + size, greatest_ms);
        Ok(Edit::Extent(span.stream, before))
    }

    /// Checks a copy of a batch. Its stream may have been deleted while the copy was in flight.
    fn check_copy(&self, span: &Span) -> Checked {
        let has_had = |stream: &Stream| span.next_seq() <= stream.extent.next_seq;
        let is_old = self.get(span.stream).map_or(span.stream < self.next_id, has_had);
        require(is_old, "it copies records that were never appended")
    }

    /// Makes an edit, and returns its inverse.
    pub(crate) fn edit(&mut self, edit: Edit) -> Edit {
        const EXISTS: &str = "an edit is for a stream that exists";
        let of_positions = |stream: &Stream| -> usize {
            stream.consumers.iter().map(|(name, position)| position_bytes(name, position)).sum()
        };
        match edit {
            Edit::Insert(id, stream) => {
                self.next_id = self.next_id.max(id + 1);
                self.stream_bytes += stream_bytes(&stream.name);
                self.position_bytes += of_positions(&stream);
                let replaced =
                    (self.ids.insert(stream.name.clone(), id), self.streams.insert(id, *stream));
                assert!(matches!(replaced, (None, None)), "stream {id} has its own name and id");
                Edit::Remove(id)
            }
            Edit::Remove(id) => {
                let stream = self.streams.remove(&id).expect(EXISTS);
                self.ids.remove(&stream.name);
                self.stream_bytes -= stream_bytes(&stream.name);
                self.position_bytes -= of_positions(&stream);
                Edit::Insert(id, Box::new(stream))
            }
            Edit::Extent(id, extent) => {
                let own = &mut self.streams.get_mut(&id).expect(EXISTS).extent;
                assert!(own.is_sound() && extent.is_sound(), "stream {id} has sound numbers");
                Edit::Extent(id, std::mem::replace(own, extent))
            }
            Edit::Position(id, consumer, position) => {
                let consumers = &mut self.streams.get_mut(&id).expect(EXISTS).consumers;
                let before = consumers.remove(&consumer);
                self.position_bytes -=
                    before.as_ref().map_or(0, |old| position_bytes(&consumer, old));
                if let Some(position) = position {
                    self.position_bytes += position_bytes(&consumer, &position);
                    consumers.insert(consumer.clone(), position);
                }
                Edit::Position(id, consumer, before)
            }
            Edit::All(edits) => Edit::All(edits.into_iter().map(|it| self.edit(it)).collect()),
            Edit::Producer(edit) => Edit::Producer(Box::new(self.producers.edit(*edit))),
        }
    }
}
