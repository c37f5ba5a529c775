//! The transactions in a salvaged log. Its catalog is of a later time, so it may count on markers that are lost.
//! Records whose outcome the log does not show get an open transaction, which the first leader aborts.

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

#[derive(Default, Debug)]
pub(super) struct Undecided {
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
            seen.written = seen.written.split_off(&seen.stable_seq);
            seen.ended = seen.ended.split_off(&seen.stable_seq);
        }
    }

    /// Gives a stream that was cut down its last marker, and returns the transactions to abort. `later` are
    /// those of the head's catalog, in which the stream has this id.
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
        // One that began before the log may have been committed there. Otherwise it has a lost marker, or is open.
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

/// Adds an open transaction of no generation, which began with this number in the stream with an id.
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
