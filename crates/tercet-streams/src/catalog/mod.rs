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

mod compacted;
mod consumers;
mod encoding;
mod extent;
mod pending;
mod producers;
mod queries;
mod transactions;
mod usage;
mod window;

use std::collections::BTreeMap;
use std::ops::Range;

use tercet_wal::{Entry, EntryHeader};

pub(crate) use self::compacted::{Base, Compacted, Outcome, PassStep};
use self::consumers::Consumers;
pub(crate) use self::consumers::{Consumer, Group, Offset};
pub(crate) use self::extent::{Cut, Extent};
use self::producers::ProducerEdit;
pub(crate) use self::producers::{ProducerChange, ProducerKey, Producers};
pub use self::queries::{ConsumerInfo, GroupInfo, OffsetInfo, PartitionInfo, TopicInfo};
pub(crate) use self::transactions::{
    LastUse, Transaction, TransactionChange, TransactionEdit, TransactionKey, TransactionState,
    Transactions,
};
use self::usage::Usage;
pub use self::usage::{Room, Table};
pub(crate) use self::window::Written;
use crate::format::{Batch, Beginning, Body, Change, KIND_CATALOG, Span};
use crate::{ClientName, ConsumerName, DEFAULT_ID, DEFAULT_STREAM, Name, Retention};

const EXISTS: &str = "an edit is for a stream that exists";
const NOT_EXTENDED: &str = "no entry before it extends the catalog";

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
    /// Its own records. If it has a [`Base`], they are only its tail.
    pub(crate) extent: Extent,
    pub(crate) compacted: Option<Box<Compacted>>,
    /// The number after its last marker of an abort, or 1 if it has none. It is 0 until a transaction adds it.
    pub(crate) aborted_seq: u64,
    /// The offsets of its consumers, in the order of their names.
    pub(crate) offsets: Vec<(ConsumerName, Offset)>,
    /// The client in whose share it counts.
    pub(crate) owner: ClientName,
    /// The settings of the topic, if this is its partition 0. `default` has those of Kafka's brokers.
    pub(crate) settings: BTreeMap<String, String>,
}

impl Stream {
    const fn new(name: Name, retention: Retention) -> Self {
        let (extent, owner) = (Extent::empty(retention), ClientName::ANONYMOUS);
        Self {
            name,
            extent,
            compacted: None,
            aborted_seq: 0,
            offsets: Vec::new(),
            owner,
            settings: BTreeMap::new(),
        }
    }
}

/// The smallest step by which a catalog changes. Each one has an inverse.
#[derive(Debug)]
pub(crate) enum Edit {
    Insert(u64, Box<Stream>),
    Remove(u64),
    Extent(u64, Extent),
    Compacted(u64, Option<Compacted>),
    Owner(u64, ClientName),
    Settings(u64, BTreeMap<String, String>),
    Offset(u64, ConsumerName, Option<Offset>),
    Consumer(ConsumerName, Option<Consumer>),
    Extend(Option<u64>),
    Producer(Box<ProducerEdit>),
    Transaction(TransactionKey, Box<TransactionEdit>),
    Aborted(u64, u64),
    /// Several edits, in order.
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
    /// The log time since which the catalog [is extended](Self::is_extended).
    extended_ms: Option<u64>,
    pub(crate) producers: Producers,
    pub(crate) consumers: Consumers,
    pub(crate) transactions: Transactions,
    streams: BTreeMap<u64, Stream>,
    ids: BTreeMap<Name, u64>,
    pub(crate) stream_usage: Usage,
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
        extended_ms: None,
        producers: Producers::new(false),
        consumers: Consumers::new(false),
        transactions: Transactions::new(),
        streams: BTreeMap::new(),
        ids: BTreeMap::new(),
        stream_usage: Usage::new(Table::Streams, false),
    };

    /// Returns the catalog of a plain log that is trimmed up to an entry, and goes on with `next_seq`.
    pub fn plain(index: u64, next_seq: u64) -> Self {
        let mut catalog = Self { index, ..Self::EMPTY };
        let default = Stream::new(Name::default_stream(), Retention::default());
        catalog.edit(Edit::Insert(DEFAULT_ID, Box::new(default)));
        catalog.skip_plain(index, next_seq..next_seq);
        catalog
    }

    /// Returns whether all entries that the catalog has seen are plain.
    pub fn is_plain(&self) -> bool {
        self.since.is_none_or(|since| self.index < since)
    }

    /// Returns whether an entry has extended the catalog to cluster version 4. It then has groups, settings and
    /// owners, any text as the name of a consumer, a denser encoding, and more room.
    pub const fn is_extended(&self) -> bool {
        self.extended_ms.is_some()
    }

    /// Returns whether a named stream was ever created. The records of a deleted one may still be in the log.
    pub(crate) const fn has_had_named_streams(&self) -> bool {
        self.next_id > DEFAULT_ID + 1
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
        if self.is_plain() { 0 } else { self.usages().into_iter().map(Usage::bytes).sum() }
    }

    const fn usages(&self) -> [&Usage; 4] {
        [&self.stream_usage, &self.consumers.usage, &self.producers.usage, &self.transactions.usage]
    }

    /// Checks all invariants. A change checks only those that it could break.
    pub(crate) fn check(&self) -> Checked {
        require(self.ids.get(DEFAULT_STREAM) == Some(&DEFAULT_ID), "default is missing")?;
        require(self.cleaned.max(self.changed) <= self.index, "it knows of later entries")?;
        let mut bytes = 0;
        for (id, stream @ Stream { name, extent, .. }) in self.by_id(0) {
            require(self.ids.get(name) == Some(&id) && id < self.next_id, "an id is not unique")?;
            require(extent.is_sound(), "a stream begins after its end")?;
            bytes += stream.bytes(self.is_extended());
        }
        let counted = (self.ids.len(), self.stream_usage.bytes());
        require(counted == (self.streams.len(), bytes), "its size is miscounted")?;
        self.check_consumers()?;
        let members = self.consumers.rows.values().filter_map(|row| row.consumer.members());
        let bases = self.streams.values().flat_map(|stream| stream.compacted().owned());
        let mut owned: Vec<u64> = members.chain(bases).collect();
        owned.sort_unstable();
        let internal = self.by_id(0).filter(|(_, stream)| stream.name.is_internal());
        require(internal.map(|(id, _)| id).eq(owned), "an internal stream has not one owner")?;
        self.check_transactions()?;
        self.check_bases()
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
                    self.check_encoding(&batch)?;
                    self.append(&batch.span, batch.size(), batch.greatest_ms)?;
                    batch.marker().map(|it| self.note_marker(&batch.span, it)).transpose()?;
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
                Edit::Insert(id, Box::new(Stream::new(name, retention)))
            }
            Change::Configure(retention) => {
                Edit::Extent(id, Extent { retention, ..stream?.extent })
            }
            Change::Trim(cut) => self.edit_for_trim((id, stream?), cut)?,
            Change::Pass(step) => self.edit_for_pass((id, stream?), step)?,
            Change::Offset(consumer, offset) => self.edit_for_offset(id, consumer, offset)?,
            Change::Consumer(name, consumer) => self.edit_for_consumer(name, consumer)?,
            Change::Delete => {
                require(!stream?.name.is_internal(), "it deletes an internal stream")?;
                let windows = self.producers.forget_stream(id).map(Edit::Producer);
                let consumers = stream?.offsets.iter().filter_map(|it| self.after_removal(&it.0));
                let streams = stream?.compacted().owned().chain([id]).map(Edit::Remove);
                let transactions = self.transactions.forget_stream(id);
                Edit::All(windows.chain(transactions).chain(streams).chain(consumers).collect())
            }
            Change::Transaction(key, change) => self.edit_for_transaction(key, change)?,
            Change::Producer(key, change) => {
                Edit::Producer(self.producers.edit_for(key, change, |name| self.id_of(name))?)
            }
            Change::Extend(log_ms) => {
                require(!self.is_extended(), "it extends the catalog again")?;
                Edit::Extend(Some(log_ms))
            }
            Change::Owner(_) | Change::Settings(_) if !self.is_extended() => {
                return Err(NOT_EXTENDED);
            }
            Change::Owner(client) => stream.map(|_| Edit::Owner(id, client))?,
            Change::Settings(settings) => stream.map(|_| Edit::Settings(id, settings))?,
        };
        Ok(self.edit(edit))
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

    /// Checks that only an extended catalog gets Kafka's encoding, only a base gets holes, and only an open
    /// transaction gets records.
    fn check_encoding(&self, batch: &Batch<'_>) -> Checked {
        if let Some(part) = batch.transaction().filter(|_| batch.marker().is_none()) {
            let is_open = self.transactions.is_open_in(batch.span.stream, part.first_seq);
            require(is_open, "its transaction is not open")?;
        }
        let Some(embedded) = batch.embedded() else { return Ok(()) };
        require(self.is_extended(), NOT_EXTENDED)?;
        let is_internal = self.get(batch.span.stream).is_some_and(|it| it.name.is_internal());
        require(
            embedded.records_before.is_some() == is_internal,
            "its batch does not suit its stream",
        )
    }

    /// Checks a copy of a batch. Its stream may have been deleted while the copy was in flight.
    fn check_copy(&self, span: &Span) -> Checked {
        let has_had = |stream: &Stream| span.next_seq() <= stream.extent.next_seq;
        let is_old = self.get(span.stream).map_or(span.stream < self.next_id, has_had);
        require(is_old, "it copies records that were never appended")
    }

    /// Makes an edit, and returns its inverse.
    pub(crate) fn edit(&mut self, edit: Edit) -> Edit {
        let is_extended = self.is_extended();
        match edit {
            Edit::Insert(id, stream) => {
                self.next_id = self.next_id.max(id + 1);
                self.stream_usage.note(&stream.owner, 0, stream.bytes(is_extended));
                for (name, offset) in &stream.offsets {
                    self.consumers.note(id, name, [None, Some(offset)]);
                }
                let replaced =
                    (self.ids.insert(stream.name.clone(), id), self.streams.insert(id, *stream));
                assert!(matches!(replaced, (None, None)), "stream {id} has its own name and id");
                Edit::Remove(id)
            }
            Edit::Remove(id) => {
                let stream = self.streams.remove(&id).expect(EXISTS);
                self.ids.remove(&stream.name);
                self.stream_usage.note(&stream.owner, stream.bytes(is_extended), 0);
                for (name, offset) in &stream.offsets {
                    self.consumers.note(id, name, [Some(offset), None]);
                }
                Edit::Insert(id, Box::new(stream))
            }
            Edit::Extent(id, extent) => {
                let own = &mut self.streams.get_mut(&id).expect(EXISTS).extent;
                assert!(own.is_sound() && extent.is_sound(), "stream {id} has sound numbers");
                Edit::Extent(id, std::mem::replace(own, extent))
            }
            Edit::Compacted(id, new) => {
                let set = |it: &mut Stream| std::mem::replace(&mut it.compacted, new.map(Box::new));
                Edit::Compacted(id, self.resize(id, set).map(|old| *old))
            }
            Edit::Owner(id, new) => {
                Edit::Owner(id, self.resize(id, |it| std::mem::replace(&mut it.owner, new)))
            }
            Edit::Settings(id, new) => {
                Edit::Settings(id, self.resize(id, |it| std::mem::replace(&mut it.settings, new)))
            }
            Edit::Offset(id, name, new) => {
                let old = self.set_offset(id, &name, new);
                Edit::Offset(id, name, old)
            }
            Edit::Consumer(name, new) => {
                let old = self.consumers.set(&name, new);
                Edit::Consumer(name, old)
            }
            Edit::Aborted(id, new) => {
                Edit::Aborted(id, self.resize(id, |it| std::mem::replace(&mut it.aborted_seq, new)))
            }
            Edit::Transaction(key, edit) => {
                let inverse = self.transactions.edit(&key, *edit);
                Edit::Transaction(key, Box::new(inverse))
            }
            Edit::Extend(new) => {
                let old = std::mem::replace(&mut self.extended_ms, new);
                self.recount();
                Edit::Extend(old)
            }
            Edit::All(edits) => {
                let mut inverses: Vec<_> = edits.into_iter().map(|it| self.edit(it)).collect();
                inverses.reverse();
                Edit::All(inverses)
            }
            Edit::Producer(edit) => Edit::Producer(Box::new(self.producers.edit(*edit))),
        }
    }

    /// Changes a part of a stream that counts for its size.
    fn resize<T>(&mut self, id: u64, change: impl FnOnce(&mut Stream) -> T) -> T {
        let (is_extended, stream) = (self.is_extended(), self.streams.get_mut(&id).expect(EXISTS));
        self.stream_usage.note(&stream.owner, stream.bytes(is_extended), 0);
        let result = change(stream);
        self.stream_usage.note(&stream.owner, 0, stream.bytes(is_extended));
        result
    }

    /// Counts all sizes again, because the encoding has changed.
    fn recount(&mut self) {
        let is_extended = self.is_extended();
        self.stream_usage = Usage::new(Table::Streams, is_extended);
        for (name, row) in std::mem::replace(&mut self.consumers, Consumers::new(is_extended)).rows
        {
            self.consumers.set(&name, Some(row.consumer));
        }
        self.ids.clear();
        for (id, stream) in std::mem::take(&mut self.streams) {
            self.edit(Edit::Insert(id, Box::new(stream)));
        }
        self.producers.recount(is_extended);
    }
}
