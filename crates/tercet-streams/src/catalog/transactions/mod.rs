//! The table of transactional ids. A producer names itself by such an id, and each start of it is
//! an *instance*: a producer id with an epoch. A row has the instance that holds the id, and its
//! open transaction.
//!
//! A transaction's records are appended at once. It is known in each stream by its first number
//! there:
//!
//! ```text
//!  seq      1    2    3    4     5    6    7
//!           A    B    A    ✗B    -    C    -       A is committed, B is aborted, C is open, - is in none
//!                                     ▲ the stable end
//! ```
//! A commit only removes the transaction from this table. An abort also appends a *marker* (✗) to
//! each stream, by which readers know what to skip (`read/aborts.rs`). So the table holds nothing
//! of ended transactions.

pub(super) mod decisions;
mod encoding;
mod expiry;
mod pending;
mod pending_index;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::pending_index::PendingIndex;
use super::{
    Catalog, CatalogTable, Checked, Edit, Offset, SharedMap, SharedSet, Stream, TableKind, Usage,
    Version, require, shared,
};
use crate::format::{Marker, Span};
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;
use crate::{ClientName, ConsumerName, ProducerEpoch, TransactionInfo, TransactionPhase};

/// Each client has its own transactional ids, so that it cannot fence the producers of another.
pub(crate) type TransactionKey = (ClientName, Arc<str>);

/// The last request of one kind that an instance has sent. It tells a delayed request on an older
/// connection from a new one. It is all zeros before the first.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct LastUse {
    /// The id of its connection.
    pub(crate) connection: u64,
    /// An index that was not committed when it arrived.
    pub(crate) index: u64,
}

/// The instance before the holder, with the kind of request that ended its turn. It may repeat that
/// request, because the answer may have been lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Previous {
    Init(ProducerEpoch),
    /// A timeout counts as an abort of that instance.
    End(ProducerEpoch),
}

/// The number of transactions that a transactional id has begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Uses {
    /// Several, or unknown because the id is older than cluster version 5.
    Many = 0,
    None = 1,
    One = 2,
}

/// The state of a transactional id, apart from the content of its transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TransactionState {
    pub(crate) holder: ProducerEpoch,
    /// It is forgotten when the holder opens a transaction.
    pub(crate) previous: Option<Previous>,
    pub(crate) uses: Uses,
    /// The generation of the cluster in which the holder was initialised. A restore or a recovery
    /// begins a new one.
    pub(crate) generation: u64,
    pub(crate) timeout_ms: u32,
    pub(crate) phase: TransactionPhase,
    /// When it entered that phase: in log time, and in milliseconds since 1970.
    pub(crate) since_ms: (u64, u64),
    /// The last request that opened, extended or ended a transaction.
    pub(crate) last_control: LastUse,
    /// The last request with offsets. Clients send those on another connection.
    pub(crate) last_offsets: LastUse,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Transaction {
    pub(crate) state: TransactionState,
    /// The ids of the streams that were added, each with the first number that it has written
    /// there, or 0.
    pub(crate) streams: BTreeMap<u64, u64>,
    /// The offsets that wait for the commit, by the id of their stream and their group.
    pub(crate) offsets: BTreeMap<(u64, ConsumerName), Offset>,
}

/// A change of one transactional id, as an entry states it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TransactionChange {
    Forget,
    /// Unless the new phase is open, the streams and the offsets are dropped.
    State(Box<TransactionState>),
    /// Lets the open transaction write to the streams with these ids.
    Add(Vec<u64>),
    /// Its first batch in the stream with an id begins with this number.
    Write(u64, u64),
    /// Adds or replaces offsets that wait for the commit.
    Offsets(Vec<((u64, ConsumerName), Offset)>),
}

/// An edit of the table.
#[derive(Debug)]
pub(crate) enum TransactionEdit {
    Row(TransactionKey, Box<RowEdit>),
    /// Sets [`Stream::aborted_seq`] of the stream with an id.
    Aborted(u64, u64),
}

/// An edit of one transactional id.
#[derive(Debug)]
pub(crate) enum RowEdit {
    Whole(Option<Transaction>),
    /// Sets or removes an entry of [`Transaction::streams`].
    First(u64, Option<u64>),
}

impl TransactionState {
    /// Returns whether cluster version 4 can store it.
    pub(crate) fn is_simple(&self) -> bool {
        self.uses == Uses::Many && !matches!(self.previous, Some(Previous::End(_)))
    }

    pub(crate) fn is_open(&self) -> bool {
        self.phase == TransactionPhase::Open
    }
}

impl Transaction {
    pub(crate) const fn new(state: TransactionState) -> Self {
        Self { state, streams: BTreeMap::new(), offsets: BTreeMap::new() }
    }

    /// Returns the streams that it has written to, each with its first number there.
    pub(crate) fn written(&self) -> impl Iterator<Item = (u64, u64)> {
        self.streams.iter().map(|(id, first_seq)| (*id, *first_seq)).filter(|(_, seq)| *seq > 0)
    }

    /// Returns its size in an encoded catalog.
    fn bytes(&self, (client, id): &TransactionKey) -> usize {
        let offsets = self
            .offsets
            .iter()
            .map(|((_, group), offset)| 8 + 2 + group.as_str().len() + offset.bytes());
        let key = 1 + client.as_str().len() + 2 + id.len();
        key + TransactionState::BYTES + 4 + 16 * self.streams.len() + 4 + offsets.sum::<usize>()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Transactions {
    pub(crate) by_key: SharedMap<TransactionKey, Transaction>,
    /// The id of each stream with the first number of each transaction that is open there.
    firsts: SharedSet<(u64, u64)>,
    pub(crate) pending: PendingIndex,
    pub(crate) usage: Usage,
}

impl Transactions {
    pub(crate) fn new() -> Self {
        let usage = Usage::new(TableKind::Transactions, Version::Four);
        Self {
            by_key: SharedMap::default(),
            firsts: SharedSet::default(),
            pending: PendingIndex::default(),
            usage,
        }
    }

    /// Returns the pending offsets of a group in the stream with an id.
    pub(crate) fn pending_in(
        &self,
        of: &(u64, ConsumerName),
    ) -> impl Iterator<Item = (&TransactionKey, &Offset)> {
        self.pending.holders(of).map(move |key| (key, &self.by_key[key].offsets[of]))
    }

    /// Returns the ids of the streams with records of open transactions, once for each transaction.
    pub(crate) fn open_streams(&self) -> impl Iterator<Item = u64> {
        self.firsts.iter().map(|(id, _)| *id)
    }

    /// Returns the first numbers of the transactions that are open in a stream, in order.
    pub(crate) fn open_in(&self, id: u64) -> impl Iterator<Item = u64> {
        self.firsts.range((id, 0)..=(id, u64::MAX)).map(|(_, first_seq)| *first_seq)
    }

    pub(crate) fn is_open_in(&self, id: u64, first_seq: u64) -> bool {
        self.firsts.contains(&(id, first_seq))
    }

    /// Returns the shortest timeout of the open transactions.
    pub(crate) fn shortest_timeout(&self) -> Option<Duration> {
        let open = self.by_key.values().filter(|transaction| transaction.state.is_open());
        open.map(|transaction| Duration::from_millis(transaction.state.timeout_ms.into())).min()
    }

    /// Makes an edit, and returns its inverse.
    pub(crate) fn edit(&mut self, key: &TransactionKey, edit: RowEdit) -> RowEdit {
        match edit {
            RowEdit::Whole(new) => {
                let old = shared::replace(&mut self.by_key, key, new);
                let new = self.by_key.get(key);
                for first in old.iter().flat_map(Transaction::written) {
                    self.firsts.remove_mut(&first);
                }
                for first in new.into_iter().flat_map(Transaction::written) {
                    self.firsts.insert_mut(first);
                }
                self.pending.note(key, old.as_ref(), new);
                let size = |row: Option<&Transaction>| row.map_or(0, |row| row.bytes(key));
                self.usage.note(&key.0, size(old.as_ref()), size(new));
                RowEdit::Whole(old)
            }
            RowEdit::First(id, new) => {
                let streams =
                    &mut self.by_key.get_mut(key).expect("the transaction is open").streams;
                let old = streams.remove(&id);
                streams.extend(new.map(|new| (id, new)));
                self.firsts.remove_mut(&(id, old.unwrap_or(0)));
                if let Some(new @ 1..) = new {
                    self.firsts.insert_mut((id, new));
                }
                // A stream takes 16 bytes: its id and the first number.
                self.usage.note(&key.0, old.map_or(0, |_| 16), new.map_or(0, |_| 16));
                RowEdit::First(id, old)
            }
        }
    }
}

impl Catalog {
    /// Returns the *stable end* of a stream: no record before it belongs to an open transaction.
    pub(crate) fn stable_seq(&self, id: u64, stream: &Stream) -> u64 {
        let oldest = self.transactions.open_in(id).next();
        // A trim may have removed the first records of an open transaction.
        oldest.map_or(stream.extent.next_seq, |seq| seq.max(stream.extent.cut.first_seq))
    }

    /// Returns the stream with an id, if a transaction may use it.
    fn for_transaction(&self, id: u64) -> Checked<&Stream> {
        let stream = self.get(id).filter(|stream| !stream.name.is_internal());
        stream.ok_or("its transaction uses a stream that does not exist")
    }

    /// Returns the edit that makes a change, if the change fits.
    pub(super) fn edit_for_transaction(
        &self,
        key: TransactionKey,
        change: TransactionChange,
    ) -> Checked<Edit> {
        let old = self.transactions.by_key.get(&key);
        let open = old
            .filter(|transaction| transaction.state.is_open())
            .ok_or("its transaction is not open");
        let edit = match change {
            TransactionChange::Forget => {
                require(old.is_some() && open.is_err(), "it forgets no idle transactional id")?;
                RowEdit::Whole(None)
            }
            TransactionChange::State(state) => RowEdit::Whole(Some(match open {
                Ok(open) if state.is_open() => Transaction { state: *state, ..open.clone() },
                Ok(_) | Err(_) => Transaction::new(*state),
            })),
            TransactionChange::Add(ids) => return self.edit_for_added(&key, open?, ids),
            TransactionChange::Write(id, first_seq) => {
                let is_first = open?.streams.get(&id) == Some(&0)
                    && self.extent(id).next_seq == first_seq
                    && !self.transactions.is_open_in(id, first_seq);
                require(is_first, "its transaction does not begin there")?;
                RowEdit::First(id, Some(first_seq))
            }
            TransactionChange::Offsets(offsets) => {
                let mut new = open?.clone();
                for (of, offset) in offsets {
                    self.for_transaction(of.0)?;
                    require(offset.next_seq > 0, "it stores a position before the first record")?;
                    new.offsets.insert(of, offset);
                }
                RowEdit::Whole(Some(new))
            }
        };
        Ok(Edit::All(vec![Edit::Transaction(TransactionEdit::Row(key, Box::new(edit)))]))
    }

    /// Returns the edit that adds the streams with these ids to an open transaction, if they fit.
    fn edit_for_added(
        &self,
        key: &TransactionKey,
        open: &Transaction,
        ids: Vec<u64>,
    ) -> Checked<Edit> {
        let mut edits = Vec::new();
        let mut added = BTreeSet::new();
        for id in ids {
            let stream = self.for_transaction(id)?;
            require(!stream.name.is_default(), "it adds default to a transaction")?;
            let is_new = !open.streams.contains_key(&id) && added.insert(id);
            require(is_new, "it adds a stream again")?;
            // The value 1 means "no marker yet". It takes the room now that an abort will need.
            if stream.aborted_seq == 0 {
                edits.push(Edit::Transaction(TransactionEdit::Aborted(id, 1)));
            }
            let edit = Box::new(RowEdit::First(id, Some(0)));
            edits.push(Edit::Transaction(TransactionEdit::Row(key.clone(), edit)));
        }
        Ok(Edit::All(edits))
    }

    /// Applies a new marker if it fits, and returns the edit that takes it back.
    pub(crate) fn note_marker(&mut self, span: &Span, marker: Marker) -> Checked<Edit> {
        let follows = self.for_transaction(span.stream)?.aborted_seq == marker.after_previous;
        require(follows, "its marker does not follow the last one")?;
        let has_ended = !self.transactions.is_open_in(span.stream, marker.part.first_seq);
        require(has_ended, "its marker is for a transaction that stays open")?;
        Ok(self.edit(Edit::Transaction(TransactionEdit::Aborted(span.stream, span.next_seq()))))
    }

    fn aborted_seqs(&self) -> impl Iterator<Item = (u64, u64)> {
        self.by_id(0).map(|(id, stream)| (id, stream.aborted_seq)).filter(|(_, seq)| *seq > 0)
    }

    /// Describes the transactional ids, in the order of their clients and their names.
    pub fn transactions(&self) -> impl Iterator<Item = TransactionInfo> {
        self.transactions.by_key.iter().map(|(key, row)| self.transaction_info(key, row))
    }

    /// Describes those of all clients that have this id or this producer.
    pub fn transactions_with(
        &self,
        id: &str,
        producer: Option<u64>,
    ) -> impl Iterator<Item = TransactionInfo> {
        let found = self.transactions.by_key.iter().filter(move |((_, name), row)| {
            **name == *id || producer == Some(row.state.holder.producer())
        });
        found.map(|(key, row)| self.transaction_info(key, row))
    }

    /// Returns the index of the last request of any transactional producer, or 0. A connection that
    /// was opened before it may be refused as an old one.
    pub fn last_transaction_use(&self) -> u64 {
        let states = self.transactions.by_key.values().map(|transaction| transaction.state);
        states
            .map(|state| state.last_control.index.max(state.last_offsets.index))
            .max()
            .unwrap_or(0)
    }

    /// Describes those whose transaction is open.
    pub fn open_transactions(&self) -> impl Iterator<Item = TransactionInfo> {
        let open =
            self.transactions.by_key.iter().filter(|(_, transaction)| transaction.state.is_open());
        open.map(|(key, row)| self.transaction_info(key, row))
    }

    fn transaction_info(&self, key: &TransactionKey, row: &Transaction) -> TransactionInfo {
        let name = |id: &u64| self.streams[id].name.clone();
        let stream =
            |(id, first_seq): (_, &u64)| (name(id), Some(*first_seq).filter(|seq| *seq > 0));
        TransactionInfo {
            client: key.0.clone(),
            id: Arc::clone(&key.1),
            holder: row.state.holder,
            timeout: Duration::from_millis(row.state.timeout_ms.into()),
            phase: row.state.phase,
            since_ms: row.state.since_ms,
            streams: row.streams.iter().map(stream).collect(),
            offsets: (row.offsets.iter().filter(|(_, offset)| !offset.is_superseded()))
                .map(|((id, group), _)| (group.clone(), name(id)))
                .collect(),
        }
    }

    /// Returns the streams in which an open transaction has an offset of a group.
    pub fn pending_offsets(&self, group: &str) -> BTreeSet<&crate::Name> {
        let ids = group
            .parse::<ConsumerName>()
            .into_iter()
            .flat_map(|group| self.transactions.pending.streams_of(&group));
        ids.map(|id| &self.streams[&id].name).collect()
    }
}

pub(super) struct TransactionTable;

impl CatalogTable for TransactionTable {
    type Edit = TransactionEdit;

    fn edit(catalog: &mut Catalog, edit: TransactionEdit) -> TransactionEdit {
        match edit {
            TransactionEdit::Row(key, edit) => {
                let inverse = catalog.transactions.edit(&key, *edit);
                TransactionEdit::Row(key, Box::new(inverse))
            }
            TransactionEdit::Aborted(id, new) => {
                let old = catalog.replace_part(id, |stream| &mut stream.aborted_seq, new);
                TransactionEdit::Aborted(id, old)
            }
        }
    }

    fn tag(&self) -> u8 {
        5
    }

    fn is_empty(&self, catalog: &Catalog) -> bool {
        catalog.transactions.by_key.is_empty() && catalog.aborted_seqs().next().is_none()
    }

    fn encode(&self, catalog: &Catalog, out: &mut Vec<u8>) {
        catalog.encode_transactions(out);
    }

    fn decode(&self, catalog: &mut Catalog, rest: &mut &[u8]) -> Option<()> {
        catalog.decode_transactions(rest)
    }

    fn check(&self, catalog: &Catalog) -> Checked {
        let mut firsts = 0;
        for transaction in catalog.transactions.by_key.values() {
            let Transaction { state, streams, offsets } = transaction;
            let is_empty = streams.is_empty() && offsets.is_empty();
            require(state.is_open() || is_empty, "a transaction has ended, and has content")?;
            for (id, first_seq) in streams {
                let stream = catalog.for_transaction(*id)?;
                let fits = stream.aborted_seq > 0 && *first_seq < stream.extent.next_seq;
                require(fits, "a transaction begins beyond the end of its stream")?;
            }
            for ((id, _), offset) in offsets {
                catalog.for_transaction(*id)?;
                require(offset.next_seq > 0, "a pending offset is before the first record")?;
            }
            firsts += transaction.written().count();
        }
        require(firsts == catalog.transactions.firsts.size(), "two transactions share a record")?;
        let is_sound = |(_, stream): (u64, &Stream)| {
            stream.aborted_seq == 0
                || stream.aborted_seq <= stream.extent.next_seq && !stream.name.is_default()
        };
        require(catalog.by_id(0).all(is_sound), "a marker is beyond the end of its stream")
    }

    fn usage<'a>(&self, catalog: &'a Catalog) -> Option<&'a Usage> {
        Some(&catalog.transactions.usage)
    }

    fn forget_stream(&self, catalog: &Catalog, id: u64, stream: &Stream) -> Vec<Edit> {
        let Some(ids) = catalog.deleted_with(id, stream) else { return Vec::new() };
        let users = catalog.transactions.by_key.iter().filter(|(_, old)| {
            old.streams.keys().chain(old.offsets.keys().map(|of| &of.0)).any(|id| ids.contains(id))
        });
        let edits = users.map(|(key, old)| {
            let mut new = old.clone();
            new.streams.retain(|id, _| !ids.contains(id));
            new.offsets.retain(|of, _| !ids.contains(&of.0));
            TransactionEdit::Row(key.clone(), Box::new(RowEdit::Whole(Some(new))))
        });
        edits.map(Edit::Transaction).collect()
    }

    fn sweep(&self, draft: &mut Draft<'_>, _: &Sweep<'_>) {
        draft.sweep_transactions();
    }
}
