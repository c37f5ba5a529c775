//! Decides what becomes of transactions when `tercet recover` salvages a log that has lost its end.
//!
//! An aborted transaction leaves a *marker* in its streams, by which readers skip its records. The
//! catalog in the log's head is of a later time than the last entry, so it may count on markers
//! that are lost. Without them, aborted records would look committed.
//!
//! A transaction is *undecided* if the log has records of it, and does not show its outcome. It is
//! opened again, and the first leader aborts it. Within a stream, a transaction is known by the
//! sequence number of its first record.

use std::collections::{BTreeMap, BTreeSet};

use tercet_wal::Entry;

use crate::catalog::{
    Catalog, LastUse, RowEdit, Stream, Transaction, TransactionChange, TransactionKey,
    TransactionState, Transactions, Uses,
};
use crate::format::{Change, EntryBody};
use crate::{ClientName, ProducerEpoch, TransactionPhase};

/// The transactions that the entries show of one stream, by their first numbers.
#[derive(Default, Debug)]
struct SeenTransactions {
    /// All transactions before this number have ended within the log.
    stable_seq: u64,
    /// The later ones that have records, each with the end of these.
    written: BTreeMap<u64, u64>,
    /// The later ones that have a marker or a commit.
    ended: BTreeSet<u64>,
    /// The number after the last marker.
    aborted_seq: u64,
}

/// What the entries so far show of transactions.
#[derive(Default, Debug)]
pub(super) struct Undecided {
    /// By the id of the stream.
    streams: BTreeMap<u64, SeenTransactions>,
    /// The streams and first numbers of the transactions that have begun in the log, and not ended.
    open: BTreeMap<TransactionKey, BTreeSet<(u64, u64)>>,
}

impl Undecided {
    /// Records the next entry of the log.
    pub(super) fn note(&mut self, entry: &Entry) {
        let Some(body) = EntryBody::of(entry) else { return };
        for (_, change) in body.changes() {
            let Change::Transaction(key, change) = change else { continue };
            if let TransactionChange::Write(id, first_seq) = change {
                self.open.entry(key).or_default().insert((id, first_seq));
            } else if matches!(change, TransactionChange::State(state) if !state.is_open()) {
                for (id, first_seq) in self.open.remove(&key).unwrap_or_default() {
                    self.streams.entry(id).or_default().ended.insert(first_seq);
                }
            }
        }
        for batch in body.batches() {
            let Some(part) = batch.transaction() else { continue };
            let seen = self.streams.entry(batch.span.stream).or_default();
            let next_seq = batch.span.next_seq();
            if batch.marker().is_some() {
                seen.ended.insert(part.first_seq);
                seen.aborted_seq = seen.aborted_seq.max(next_seq);
            } else {
                let end = seen.written.entry(part.first_seq).or_default();
                *end = next_seq.max(*end);
            }
            seen.stable_seq = seen.stable_seq.max(part.stable_seq);
            // Forget the transactions before `stable_seq`.
            seen.written = seen.written.split_off(&seen.stable_seq);
            seen.ended = seen.ended.split_off(&seen.stable_seq);
        }
    }

    /// Returns the undecided transactions of a stream that was cut down to what the log has, and
    /// sets its `aborted_seq` by the last marker that is left. `later` are the transactions of the
    /// head's catalog, in which the stream has this id.
    pub(super) fn settle(
        &mut self,
        later: &Transactions,
        id: u64,
        stream: &mut Stream,
    ) -> Vec<u64> {
        let seen = self.streams.remove(&id).unwrap_or_default();
        let seqs = stream.extent.seqs();
        let begun_here: BTreeSet<_> =
            self.open.values().flatten().filter(|(stream, _)| *stream == id).collect();
        // A transaction that began before the log may have been committed, although the log does
        // not show that. It was, unless the catalog knows a lost marker after its first record, or
        // still has it open.
        let is_committed = |first_seq: u64| {
            !begun_here.contains(&(id, first_seq))
                && stream.aborted_seq <= seen.aborted_seq.max(first_seq)
                && !later.is_open_in(id, first_seq)
        };
        let is_undecided = |(first_seq, end): &(u64, u64)| {
            *end > seqs.start
                && *end <= seqs.end
                && !seen.ended.contains(first_seq)
                && !is_committed(*first_seq)
        };
        let undecided = seen
            .written
            .clone()
            .into_iter()
            .filter(is_undecided)
            .map(|(first_seq, _)| first_seq)
            .collect();
        if stream.aborted_seq > 0 || seen.stable_seq > 0 {
            // A reader must not search for a marker that is not kept.
            stream.aborted_seq = seen.aborted_seq.clamp(seqs.start, seqs.end);
        }
        undecided
    }
}

/// Adds an open transaction that belongs to no generation of the cluster, so that the first leader
/// aborts it. It began with `first_seq` in the stream `id`.
pub(super) fn reopen(catalog: &mut Catalog, id: u64, first_seq: u64) {
    let state = TransactionState {
        holder: ProducerEpoch::new(0, 0),
        previous: None,
        uses: Uses::Many,
        generation: u64::MAX,
        timeout_ms: 0,
        phase: TransactionPhase::Open,
        since_ms: (0, 0),
        last_control: LastUse::default(),
        last_offsets: LastUse::default(),
    };
    let key = (ClientName::own("recover"), format!("{id}-{first_seq}").into());
    let open = Transaction { streams: [(id, first_seq)].into(), ..Transaction::new(state) };
    catalog.transactions.edit(&key, RowEdit::Whole(Some(open)));
}
