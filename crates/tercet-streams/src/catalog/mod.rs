//! The catalog: which streams there are, which records each one holds, and where its consumers and
//! producers are. It has no records, only their numbers:
//!
//! ```text
//!  as of entry 812    id 0  default   records 1..40
//!                     id 3  orders    records 90..131   keeps 7 days   billing is at 120
//! ```
//! It is a function of the log up to one entry, the *catalog index*. When the log is trimmed, one
//! entry (the *head*) holds a copy, so its size is limited. It is always there: a new log has
//! `default` and nothing else.
//!
//! The catalog changes in one way. [`Catalog::change`] and [`Catalog::append`] check that their
//! argument fits, and return the [`Edit`] that takes it back. A leader calls them to try a request
//! out, and every node calls them to [apply](Catalog::apply) the entry. So what a leader can write,
//! every node can apply.
//!
//! Each kind of state is a *table* in a module of its own (`table.rs`). `version/` knows what a
//! cluster version stores.
//!
//! A log that has only values of `default` is *plain*: its entries have a shorter encoding, until
//! one entry begins the catalog. To free old segments, *cleaning* appends copies of their *live*
//! batches, whose streams still hold one of their records.

mod compaction;
mod consumers;
mod creations;
mod extent;
mod imports;
mod needs;
mod producers;
mod queries;
mod queues;
mod shared;
mod streams;
mod table;
mod touched;
mod transactions;
mod usage;
mod version;

use std::ops::{Bound, Range};

use tercet_wal::{Entry, EntryHeader};

pub(crate) use self::compaction::{Base, Compacted, PassOutcome, PassStep};
use self::consumers::Consumers;
pub(crate) use self::consumers::{Consumer, Group, Offset};
pub(crate) use self::extent::{Cut, Extent};
pub(crate) use self::imports::ImportChange;
pub(crate) use self::needs::{Unfinished, WaitingQueues};
pub(crate) use self::producers::{ProducerChange, ProducerKey, Producers, Written};
pub use self::queries::*;
use self::queues::Queues;
pub(crate) use self::queues::{HeldSuspects, QueueChange};
pub use self::queues::{QueueInfo, QueueObstacle, QueuePartition};
use self::shared::{SharedMap, SharedSet};
pub(crate) use self::streams::{Stream, StreamEdit};
pub(crate) use self::table::{CatalogTable, Edit, TABLES};
pub use self::touched::Touched;
pub(crate) use self::transactions::{
    LastUse, Previous, RowEdit, Transaction, TransactionChange, TransactionKey, TransactionState,
    Transactions, Uses,
};
use self::usage::Usage;
pub use self::usage::{Room, TableKind};
pub(crate) use self::version::{Feature, Version};
use crate::format::{Beginning, Change, EncodedBatch, EntryBody, KIND_CATALOG, Span};
use crate::{DEFAULT_ID, DEFAULT_STREAM, Name, Retention};

/// An entry contradicts the entries before it. To skip it would lose records or give them other
/// numbers, so the node stops.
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

/// The streams as of one entry of the log. It is cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catalog {
    /// The last entry that the catalog has seen. A plain log does not keep its term.
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// The index of the entry that begins the catalog, once the log has it. Only earlier entries
    /// are plain.
    pub(crate) since: Option<u64>,
    /// The size that each plain record counts for.
    pub(crate) plain_bytes: u64,
    /// The index up to which each live batch has a later copy.
    pub(crate) cleaned: u64,
    /// The index of the last entry of the kind Append.
    pub(crate) changed: u64,
    /// The id of the next new stream. No id is used twice, or old batches would come to life.
    pub(crate) next_id: u64,
    /// The log time since which the catalog [is extended](Self::is_extended): it has version 4 or a
    /// later one.
    extended_ms: Option<u64>,
    /// Its version once it is extended. The later ones have the sizes and limits of version 4.
    extended_version: Version,
    pub(crate) producers: Producers,
    pub(crate) consumers: Consumers,
    pub(crate) transactions: Transactions,
    pub(crate) queues: Queues,
    /// The streams by their ids, and their ids by their names.
    streams: SharedMap<u64, Stream>,
    ids: SharedMap<Name, u64>,
    /// The ids of the streams with settings or a state of compaction. Most partitions have neither.
    configured: SharedSet<u64>,
    pub(crate) stream_usage: Usage,
    /// The size of all live batches. The type holds any sum that a corrupt catalog can state.
    live_bytes: u128,
    /// The first numbers of all streams, summed. Each trim raises it, for [`Self::deletions`].
    first_seqs: u128,
}

impl Catalog {
    fn empty() -> Self {
        Self {
            index: 0,
            term: 0,
            since: None,
            plain_bytes: 0,
            cleaned: 0,
            changed: 0,
            next_id: DEFAULT_ID + 1,
            extended_ms: None,
            extended_version: Version::Four,
            producers: Producers::new(Version::Three),
            consumers: Consumers::new(Version::Three),
            transactions: Transactions::new(),
            queues: Queues::new(),
            streams: SharedMap::default(),
            ids: SharedMap::default(),
            stream_usage: Usage::new(TableKind::Streams, Version::Three),
            live_bytes: 0,
            first_seqs: 0,
            configured: SharedSet::default(),
        }
    }

    /// Returns the catalog of a plain log that is trimmed up to an entry, and goes on with
    /// `next_seq`.
    pub fn plain(index: u64, next_seq: u64) -> Self {
        let mut catalog = Self { index, ..Self::empty() };
        let default = Stream::new(Name::default_stream(), Retention::default());
        catalog.edit(Edit::Stream(StreamEdit::Insert(DEFAULT_ID, Box::new(default))));
        catalog.skip_plain(index, next_seq..next_seq);
        catalog
    }

    /// Returns whether all entries that the catalog has seen are plain.
    pub fn is_plain(&self) -> bool {
        self.since.is_none_or(|since| self.index < since)
    }

    /// Returns whether a named stream was ever created. The records of a deleted one may still be
    /// in the log.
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
    pub fn partitions(&self, stream: &Name) -> Vec<u64> {
        let (topic, _) = stream.split();
        // The names with a colon are neighbours, and a semicolon sorts right after it.
        let from = format!("{topic}:");
        let to = format!("{topic};");
        let further = self.ids.range::<str, _>((Bound::Included(&*from), Bound::Excluded(&*to)));
        let all = self.ids.get_key_value(topic).into_iter().chain(further);
        let mut found = Vec::from_iter(all.map(|(name, id)| (name.split().1, *id)));
        found.sort_unstable();
        // The partitions end at the first number that is missing.
        (0..).zip(found).map_while(|(next, (number, id))| (next == number).then_some(id)).collect()
    }

    /// Returns the streams from this id on.
    pub(crate) fn by_id(&self, from: u64) -> impl Iterator<Item = (u64, &Stream)> {
        self.streams.range(from..).map(|(id, stream)| (*id, stream))
    }

    /// Returns the streams that have settings or a state of compaction, in the order of their ids.
    pub(crate) fn configured(&self) -> impl Iterator<Item = (u64, &Stream)> {
        self.configured.iter().map(|id| (*id, &self.streams[id]))
    }

    /// Returns whether a batch has a record that its stream still holds.
    pub(crate) fn is_live(&self, span: &Span) -> bool {
        self.get(span.stream).is_some_and(|stream| span.next_seq() > stream.extent.cut.first_seq)
    }

    /// Returns the size of all live batches.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.try_into().unwrap_or(u64::MAX)
    }

    /// Returns numbers that change whenever a stream or a record is deleted, unless the log is
    /// plain.
    pub(crate) fn deletions(&self) -> (u64, u128) {
        let count = self.streams.size() as u64;
        if self.is_plain() {
            (0, 0)
        } else {
            (self.next_id - count, self.first_seqs.wrapping_sub(count.into()))
        }
    }

    /// Moves past plain entries, after which `default` holds these records. Their headers say all,
    /// so nobody has to read them.
    pub(crate) fn skip_plain(&mut self, index: u64, seqs: Range<u64>) {
        assert!(index >= self.index, "entry {index} is not before {}", self.index);
        self.index = index;
        assert!(self.is_plain() && seqs.start <= seqs.end, "entry {index} is plain: {seqs:?}");
        let extent = &mut self.streams.get_mut(&DEFAULT_ID).expect("it always exists").extent;
        self.first_seqs =
            self.first_seqs + u128::from(seqs.start) - u128::from(extent.cut.first_seq);
        extent.cut.first_seq = seqs.start;
        extent.next_seq = seqs.end;
    }

    /// Applies the next entry of the log. After an error, the catalog must not be used.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<(), InconsistentEntry> {
        self.apply_noting(entry, &mut Touched::All)
    }

    /// Does the same, and notes the streams whose ends it may move.
    pub(crate) fn apply_noting(
        &mut self,
        entry: &Entry,
        touched: &mut Touched,
    ) -> Result<(), InconsistentEntry> {
        let index = entry.header.index;
        assert_eq!(index, self.index + 1, "the catalog sees each entry once");
        self.apply_next(entry, touched).map_err(|why| InconsistentEntry { index, why })
    }

    fn apply_next(&mut self, entry: &Entry, touched: &mut Touched) -> Checked {
        let EntryHeader { term, index, first_seq, kind, .. } = entry.header;
        let was_plain = self.is_plain();
        let seqs = self.default_seqs();
        let body = EntryBody::of(entry);
        if was_plain && kind != KIND_CATALOG {
            require(body.is_none(), "no entry before it begins the catalog")?;
            require(first_seq == seqs.end, "its records do not continue default")?;
            self.skip_plain(index, seqs.start..entry.header.next_seq());
            return Ok(());
        }
        self.term = term;
        self.index = index;
        if kind == KIND_CATALOG {
            require(was_plain, "it begins the catalog again")?;
            self.begin(Beginning::of(entry).ok_or("it cannot be read")?, first_seq);
        }
        match body {
            None => {}
            // An entry of cleaning has only copies of earlier batches.
            Some(body @ EntryBody { cleaned: Some(cleaned), .. }) => {
                // A copy changes no stream.
                body.batches().try_for_each(|copy| self.check_copy(&copy.span))?;
                self.cleaned = self.cleaned.max(cleaned);
            }
            Some(body) => {
                self.changed = index;
                let deleted = self.apply_changes(&body, touched)?;
                // A tolerance: an entry lists its changes first, even if its request appended and
                // then deleted.
                for batch in body.batches().filter(|batch| !deleted.contains(&batch.span.stream)) {
                    self.apply_batch(&batch, touched)?;
                }
            }
        }
        let is_counted = self.default_seqs().end == entry.header.next_seq();
        require(is_counted, "its header does not count the records of default")
    }

    /// Applies the changes of an entry, and returns the ids of the streams that they delete.
    fn apply_changes(&mut self, body: &EntryBody<'_>, touched: &mut Touched) -> Checked<Vec<u64>> {
        let mut deleted = Vec::new();
        for (id, change) in body.changes() {
            if change == Change::Delete {
                deleted.push(id);
            }
            // The base of a compacted stream is an internal stream, which does not know its owner.
            // So its trim touches all streams. The other internal streams, those of groups, are
            // trimmed only together with an append.
            let trims_base = matches!(change, Change::Trim(_))
                && body.batches().all(|batch| batch.span.stream != id)
                && self.get(id).is_some_and(|stream| stream.name.is_internal());
            if trims_base {
                *touched = Touched::All;
            }
            touched.note(&self.change(id, change)?);
        }
        Ok(deleted)
    }

    /// Applies a new batch of an entry. It may be the marker that aborts a transaction, or follow a
    /// gap in an import.
    fn apply_batch(&mut self, batch: &EncodedBatch<'_>, touched: &mut Touched) -> Checked {
        let span = &batch.span;
        self.check_encoding(batch)?;
        touched.note(&self.append(span, batch.size(), batch.greatest_ms)?);
        if let Some(marker) = batch.marker() {
            self.note_marker(span, marker)?;
        }
        if let Some(seq) = batch.imported().and_then(|imported| imported.gap_seq(span.first_seq)) {
            self.note_gap(span.stream, seq);
        }
        Ok(())
    }

    /// Ends the plain part of the log with the entry at the catalog index. `default` goes on with
    /// `next_seq`.
    pub(crate) fn begin(&mut self, beginning: Beginning, next_seq: u64) {
        let Beginning { first_seq, record_bytes, greatest_ms } = beginning;
        self.since = Some(self.index);
        self.changed = self.index;
        self.plain_bytes = record_bytes;
        let extent = Extent {
            cut: Cut { first_seq, dead_bytes: first_seq * record_bytes, oldest_ms: 0 },
            next_seq,
            total_bytes: next_seq * record_bytes,
            greatest_ms,
            retention: Retention::default(),
        };
        self.edit(Edit::Stream(StreamEdit::Extent(DEFAULT_ID, extent)));
    }

    /// Applies a new batch of this size if it fits, and returns the edit that takes it back.
    pub(crate) fn append(&mut self, span: &Span, size: u64, greatest_ms: u64) -> Checked<Edit> {
        let stream = self.streams.get_mut(&span.stream);
        let extent = &mut stream.ok_or("it appends to a stream that does not exist")?.extent;
        let before = *extent;
        let continues =
            span.first_seq == before.next_seq && span.bytes_before == before.total_bytes;
        require(continues, "its records do not continue their stream")?;
        if extent.cut.first_seq == span.first_seq {
            extent.cut.oldest_ms = span.log_ms;
        }
        extent.next_seq = span.next_seq();
        extent.total_bytes = span.bytes_before + size;
        extent.greatest_ms = greatest_ms;
        self.live_bytes += u128::from(size);
        Ok(Edit::Stream(StreamEdit::Extent(span.stream, before)))
    }

    /// Checks that only an extended catalog gets Kafka's encoding, only a base or an import gets
    /// holes, and only an open transaction gets records.
    fn check_encoding(&self, batch: &EncodedBatch<'_>) -> Checked {
        let stream = self.get(batch.span.stream);
        let embedded = batch.embedded();
        let is_imported = embedded.is_some_and(|embedded| embedded.is_imported);
        require(
            stream.is_some_and(Stream::is_importing) == is_imported,
            "it mixes imported records with others",
        )?;
        if let Some(part) = batch.transaction().filter(|_| batch.marker().is_none()) {
            let is_open = self.transactions.is_open_in(batch.span.stream, part.first_seq);
            require(is_open, "its transaction is not open")?;
        }
        let Some(embedded) = embedded else { return Ok(()) };
        self.version().check(Version::Four)?;
        let is_internal = stream.is_some_and(|stream| stream.name.is_internal());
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
}
