//! The trait that each table of the catalog implements, and the list of all tables. CONTRIBUTING.md
//! says how to add one.
//!
//! ```text
//!  Write ── decisions.rs ──► Change, in an entry ── edit_for… ──► Edit ── CatalogTable::edit ──► its inverse
//!           on the leader                           on every node
//! ```
//!
//! A table is one kind of state, such as the producers. A leader *sweeps* each table from time to
//! time: it adds the changes that time has made due to the entry that it is making, its *draft*.

use std::collections::BTreeSet;

use super::compaction::{CompactionTable, SetCompacted};
use super::consumers::{ConsumerEdit, ConsumerTable};
use super::creations::CreationTable;
use super::imports::{ImportTable, SetImport};
use super::producers::{ProducerEdit, ProducerTable};
use super::queues::{QueueEdit, QueueTable};
use super::streams::{StreamEdit, StreamTable};
use super::transactions::{TransactionEdit, TransactionTable};
use super::{Catalog, Checked, Extent, Room, Stream, TableKind, Usage, Version, require};
use crate::format::Change;
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;

/// All tables, in the order in which they are swept, checked, and forget a stream. Transactions
/// come first, because their pending offsets keep a group. Consumers follow the streams, which hold
/// their offsets.
pub(crate) const TABLES: [&dyn CatalogTable; 8] = [
    &TransactionTable,
    &StreamTable,
    &CompactionTable,
    &ConsumerTable,
    &ProducerTable,
    &QueueTable,
    &ImportTable,
    &CreationTable,
];

/// One kind of state in the catalog. Each method gets the whole catalog, because rows refer to
/// streams.
pub(crate) trait CatalogTable {
    /// The smallest step by which the table changes.
    type Edit
    where
        Self: Sized;

    /// Makes an edit that was checked, and returns its inverse.
    fn edit(catalog: &mut Catalog, edit: Self::Edit) -> Self::Edit
    where
        Self: Sized;

    /// Returns the tag of its section in an encoded catalog. A section may refer to those with
    /// lower tags.
    fn tag(&self) -> u8;

    /// Returns whether it needs no section.
    fn is_empty(&self, catalog: &Catalog) -> bool;

    /// Appends its section to `out`.
    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>);

    /// Takes its section from the beginning of `rest`. The bytes may be corrupt, and
    /// [`Self::check`] follows.
    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()>;

    /// Checks all its invariants.
    fn check(&self, catalog: &Catalog) -> Checked;

    /// Returns its size and its limit, unless its rows count for their streams.
    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage>;

    /// Returns the edits that remove all it has of a stream which is being deleted.
    fn forget_stream(&self, catalog: &Catalog, id: u64, stream: &Stream) -> Vec<Edit>;

    /// Returns the ids of the internal streams that its rows own.
    fn internal_streams(&self, _catalog: &Catalog) -> Vec<u64> {
        Vec::new()
    }

    /// Adds the changes that time has made due to a leader's draft. Their number must be bounded.
    fn sweep(&self, _draft: &mut Draft<'_>, _sweep: &Sweep<'_>) {}
}

/// The smallest step by which a catalog changes. Each one has an inverse.
#[derive(Debug)]
pub(crate) enum Edit {
    Stream(StreamEdit),
    Compaction(SetCompacted),
    Consumer(ConsumerEdit),
    Producer(Box<ProducerEdit>),
    Transaction(TransactionEdit),
    Queue(Box<QueueEdit>),
    Import(SetImport),
    /// Sets the log time since which the catalog has version 4.
    Extend(Option<u64>),
    /// Sets the version of an extended catalog.
    Upgrade(Version),
    /// Several edits, in order.
    All(Vec<Self>),
}

impl Catalog {
    /// Applies a change of the stream with an id if it fits, and returns the edit that takes it
    /// back. A change of a consumer, a producer, a transaction or the version ignores the id.
    pub(crate) fn change(&mut self, id: u64, change: Change) -> Checked<Edit> {
        self.version().check_change(&change)?;
        let stream = self.get(id).ok_or("it changes a stream that does not exist");
        let edit = match change {
            Change::Create(name, retention) => {
                self.edit_for_creation(id, Stream::new(name, retention))?
            }
            Change::Configure(retention) => {
                Edit::Stream(StreamEdit::Extent(id, Extent { retention, ..stream?.extent }))
            }
            Change::Owner(client) => stream.and(Ok(Edit::Stream(StreamEdit::Owner(id, client))))?,
            Change::Settings(new) => stream.and(Ok(Edit::Stream(StreamEdit::Settings(id, new))))?,
            Change::Trim(cut) => self.edit_for_trim(id, stream?, cut)?,
            Change::Delete => self.edit_for_deletion(id, stream?)?,
            Change::Pass(step) => self.edit_for_pass(id, stream?, step)?,
            Change::Offset(consumer, offset) => self.edit_for_offset(id, consumer, offset)?,
            Change::Consumer(name, consumer) => self.edit_for_consumer(name, consumer)?,
            Change::Producer(key, change) => self.edit_for_producer(key, change)?,
            Change::Transaction(key, change) => self.edit_for_transaction(key, change)?,
            Change::Queue(name, change) => self.edit_for_queue(id, stream?, &name, change)?,
            Change::Import(change) => Self::edit_for_import(id, stream?, change)?,
            Change::CreatedAfter(index) => self.edit_for_created_after(id, stream?, index)?,
            Change::Upgrade(version) => Edit::Upgrade(version),
            Change::Extend(log_ms) => Edit::Extend(Some(log_ms)),
        };
        Ok(self.edit(edit))
    }

    fn edit_for_deletion(&self, id: u64, stream: &Stream) -> Checked<Edit> {
        require(!stream.name.is_internal(), "it deletes an internal stream")?;
        Ok(Edit::All(
            TABLES.iter().flat_map(|table| table.forget_stream(self, id, stream)).collect(),
        ))
    }

    /// Returns the streams that a table should forget when this one is deleted, if it has to scan
    /// its rows for that. A topic is deleted in one entry from partition 0 on, so the scan for
    /// partition 0 serves all its partitions. For the later ones it returns `None`.
    pub(super) fn deleted_with(&self, id: u64, stream: &Stream) -> Option<BTreeSet<u64>> {
        match stream.name.split() {
            (_, 0) => Some(self.partitions(&stream.name).into_iter().collect()),
            (topic, _) => self.find(topic).map(|_| [id].into()),
        }
    }

    /// Makes an edit, and returns its inverse.
    pub(crate) fn edit(&mut self, edit: Edit) -> Edit {
        match edit {
            Edit::Stream(edit) => Edit::Stream(StreamTable::edit(self, edit)),
            Edit::Compaction(edit) => Edit::Compaction(CompactionTable::edit(self, edit)),
            Edit::Consumer(edit) => Edit::Consumer(ConsumerTable::edit(self, edit)),
            Edit::Producer(edit) => Edit::Producer(Box::new(ProducerTable::edit(self, *edit))),
            Edit::Transaction(edit) => Edit::Transaction(TransactionTable::edit(self, edit)),
            Edit::Queue(edit) => Edit::Queue(Box::new(QueueTable::edit(self, *edit))),
            Edit::Import(edit) => Edit::Import(ImportTable::edit(self, edit)),
            Edit::Upgrade(new) => Edit::Upgrade(std::mem::replace(&mut self.extended_version, new)),
            Edit::Extend(since_ms) => Edit::Extend(self.set_extended(since_ms)),
            Edit::All(edits) => {
                let mut inverses: Vec<_> = edits.into_iter().map(|edit| self.edit(edit)).collect();
                inverses.reverse();
                Edit::All(inverses)
            }
        }
    }

    /// Checks all invariants. A change checks only those that it could break.
    pub(crate) fn check(&self) -> Checked {
        require(self.cleaned.max(self.changed) <= self.index, "it knows of later entries")?;
        let mut owned =
            Vec::from_iter(TABLES.iter().flat_map(|table| table.internal_streams(self)));
        owned.sort_unstable();
        let internal = self.by_id(0).filter(|(_, stream)| stream.name.is_internal());
        require(internal.map(|(id, _)| id).eq(owned), "an internal stream has not one owner")?;
        TABLES.iter().try_for_each(|table| table.check(self))
    }

    fn usages(&self) -> impl Iterator<Item = &Usage> {
        TABLES.iter().filter_map(|table| table.usage(self))
    }

    /// Returns about how many bytes the catalog takes in a head.
    pub fn bytes(&self) -> usize {
        // The jobs also count among the offsets.
        let own = self.usages().filter(|usage| usage.table != TableKind::Jobs);
        if self.is_plain() { 0 } else { own.map(Usage::bytes).sum() }
    }

    /// Returns how full a table is.
    pub fn room(&self, table: TableKind) -> Room {
        self.usages().find(|usage| usage.table == table).expect("each table is listed").room()
    }

    /// Returns how full each table is.
    pub fn rooms(&self) -> [Room; TableKind::ALL.len()] {
        TableKind::ALL.map(|table| self.room(table))
    }
}
