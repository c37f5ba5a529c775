//! The catalog for a log that ends before its head's catalog index, and is all that is left of a cluster.
//!
//! Such a log lacks the copies of some *old* records, and the newest ones:
//!
//! ```text
//!  the catalog says   orders 1..100
//!  the log has        orders 1–20, and 61–80       the stream keeps 61..81
//! ```
//! Each stream keeps the last unbroken run of the batches that are there. An earlier run may be longer, but the
//! stream would then reuse the numbers of batches that are still in the log. Without any run, it reuses no number.
//! A compacted stream keeps its base as far as that joins its tail. Without a base, the records that it was made
//! of may still be there.
//! The result is a sound catalog as of the last entry, so the nodes that go on from it need no tolerance.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tercet_wal::{Disk, Entry, Wal, WalError};

use super::undecided::{Undecided, reopen};
use crate::catalog::{
    Catalog, Compacted, Cut, Edit, Extent, PassStep, Producers, Stream, StreamEdit, Transactions,
};
use crate::format::{Change, EntryBody, Span};
use crate::runs::{Run, Runs};
use crate::{DEFAULT_ID, Name};

/// The records that a stream had, and those of them that a recovery keeps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamLoss {
    /// The stream.
    pub stream: Name,
    /// The records that the cluster had committed.
    pub had: Range<u64>,
    /// The records that are kept.
    pub kept: Range<u64>,
}

/// Reads a log that lacks the entry at the catalog index. Returns the catalog for its end, and the streams that
/// lose records; or `None` for any other log. `next_seq` is the first record of `default` after the head.
///
/// # Errors
/// Returns an error if the log cannot be read.
pub fn salvage<D: Disk>(
    wal: &Wal<D>,
    catalog: Catalog,
    mut next_seq: u64,
) -> Result<Option<(Catalog, Vec<StreamLoss>)>, WalError> {
    let Some(mut last) = wal.head().map(|head| (head.term, head.index)) else { return Ok(None) };
    let (term, index) = (catalog.term, catalog.index);
    let is_in_log = (wal.first_index()..=wal.last_index()).contains(&index);
    if (term, index) == last || is_in_log && wal.header(index)?.term == term {
        return Ok(None);
    }
    let (runs, confused, undecided) = Default::default();
    let mut salvage = Salvage { catalog, runs, confused, undecided };
    while last.1 < wal.last_index() {
        for entry in wal.read(last.1 + 1, wal.last_index(), u64::MAX)? {
            (last, next_seq) = ((entry.header.term, entry.header.index), entry.header.next_seq());
            salvage.note(&entry);
        }
    }
    Ok(Some(salvage.finish(last, next_seq)))
}

#[derive(Debug)]
struct Salvage {
    catalog: Catalog,
    runs: Runs,
    /// The ids that an uncommitted entry of the log has given to another stream.
    confused: BTreeSet<u64>,
    undecided: Undecided,
}

impl Salvage {
    /// Records the next entry of the log.
    fn note(&mut self, entry: &Entry) {
        let is_kept = |span: &Span| {
            let first_seq = |stream| self.catalog.seqs_of(stream).start;
            self.catalog.get(span.stream).is_some_and(|stream| span.next_seq() > first_seq(stream))
        };
        self.runs.note(entry, self.catalog.plain_bytes, is_kept);
        self.undecided.note(entry);
        for (id, change) in EntryBody::of(entry).into_iter().flat_map(EntryBody::changes) {
            let created = match change {
                Change::Create(name, _) => Some((id, name)),
                Change::Consumer(_, Some(new)) => new.members().map(|id| (id, Name::internal(id))),
                Change::Pass(PassStep::Begin(next)) => {
                    let is_own =
                        self.catalog.get(id).is_some_and(|it| it.compacted().base == Some(next));
                    self.confused.extend((!is_own).then_some(next));
                    Some((next, Name::internal(next)))
                }
                Change::Configure(_)
                | Change::Pass(_)
                | Change::Trim(_)
                | Change::Offset(..)
                | Change::Delete
                | Change::Owner(_)
                | Change::Settings(_)
                | Change::Producer(..)
                | Change::Transaction(..)
                | Change::Queue(..)
                | Change::Import(_)
                | Change::CreatedAfter(_)
                | Change::Upgrade(_)
                | Change::Extend(_)
                | Change::Consumer(_, None) => None,
            };
            if let Some((id, name)) = created {
                self.catalog.next_id = self.catalog.next_id.max(id + 1);
                self.confused
                    .extend(self.catalog.get(id).filter(|own| own.name != name).map(|_| id));
            }
        }
    }

    /// Returns the catalog as of the last entry of the log, and the streams that lose records. `next_seq` is
    /// the next record of `default`, which the headers of the entries fix.
    fn finish(mut self, (term, index): (u64, u64), next_seq: u64) -> (Catalog, Vec<StreamLoss>) {
        // A repetition of a lost batch must not pass for written.
        self.catalog.producers = Producers::new(self.catalog.version());
        // A recovered cluster begins without members.
        for (name, row) in &self.catalog.consumers.rows.clone() {
            if row.consumer.members().is_some() {
                let change = Change::Consumer(name.clone(), Some(row.consumer.without_members()));
                self.catalog
                    .change(DEFAULT_ID, change)
                    .expect("a group can always lose its members");
            }
        }
        let owners = self.catalog.by_id(0).filter(|(_, stream)| !stream.name.is_internal());
        let mut owners: Vec<_> = owners.map(|(id, stream)| (id, stream.clone())).collect();
        // The next entries get the indexes of lost ones, and are newer than each stream.
        for (_, stream) in &mut owners {
            stream.created_after = stream.created_after.min(index);
        }
        let later = std::mem::replace(&mut self.catalog.transactions, Transactions::new());
        let names = BTreeMap::from_iter(owners.iter().map(|(id, it)| (*id, it.name.clone())));
        let losses = owners
            .into_iter()
            .filter_map(|(id, it)| self.keep((id, it), next_seq, &later))
            .collect();
        let (kept, catalog) = (self.catalog.clone(), &mut self.catalog);
        catalog
            .cut_queues(|id| names.get(&id).and_then(|it| kept.id_of(it.as_str())).unwrap_or(id));
        (catalog.term, catalog.index, catalog.cleaned, catalog.changed) = (term, index, 0, index);
        catalog.since = catalog.since.min(Some(index));
        (self.catalog, losses)
    }

    /// Cuts a stream down to what the log has of it, and returns its loss. `later` are the transactions of the head.
    fn keep(
        &mut self,
        (id, mut stream): (u64, Stream),
        next_seq: u64,
        later: &Transactions,
    ) -> Option<StreamLoss> {
        let (had, tail, compacted) =
            (self.catalog.seqs_of(&stream), stream.extent, stream.compacted());
        let is_confused = self.confused.contains(&id);
        let run = self.runs.last(id);
        let run = run.filter(|run| !is_confused && (id != DEFAULT_ID || run.next_seq == next_seq));
        let base = stream.base().filter(|base| !is_confused && !self.confused.contains(&base.id));
        let base = base.and_then(|base| {
            let own = self.runs.last(base.id).filter(|own| own.next_seq == base.horizon)?;
            let joins = run.is_none_or(|run| run.first.first_seq <= base.horizon);
            joins.then(|| (base.id, with_run(self.catalog.extent(base.id), own, had.start)))
        });
        stream.extent = match (run, base) {
            (Some(Run { next_seq, bytes_after, .. }), Some(_)) if next_seq > tail.cut.first_seq => {
                Extent { next_seq, total_bytes: bytes_after.max(tail.cut.dead_bytes), ..tail }
            }
            (_, Some(_)) => {
                Extent { next_seq: tail.cut.first_seq, total_bytes: tail.cut.dead_bytes, ..tail }
            }
            (Some(run), None) => with_run(tail, run, had.start),
            (None, None) => {
                let next_seq = if id == DEFAULT_ID { next_seq } else { tail.next_seq };
                Extent { cut: Cut { first_seq: next_seq, ..tail.end() }, next_seq, ..tail }
            }
        };
        for owned in compacted.owned() {
            self.catalog.edit(match base {
                Some((id, extent)) if id == owned => Edit::Stream(StreamEdit::Extent(id, extent)),
                Some(_) | None => Edit::Stream(StreamEdit::Remove(owned)),
            });
        }
        let kept =
            base.map_or(stream.extent, |(_, base)| base).cut.first_seq..stream.extent.next_seq;
        // Numbers are used again, so what was stated of them no longer holds.
        let compacted = if base.is_some() { compacted } else { Compacted::default() };
        let compacted = Compacted { next: None, wanted_seq: 0, ..compacted };
        stream.compacted = stream.compacted.map(|_| Box::new(compacted));
        for (_, offset) in stream.offsets.iter_mut().filter(|it| it.1.is_position()) {
            offset.next_seq = offset.next_seq.min(kept.end);
        }
        if let Some(import) = stream.import.as_mut().filter(|_| kept.end < had.end) {
            // Nobody knows when the copy was as short as it is now, so it counts as lagging.
            (import.gap_seq, import.caught_up.time_ms) = (import.gap_seq.min(kept.end), 1);
        }
        let has_lost = !had.is_empty() && (kept.start > had.start || kept.end < had.end);
        let loss = has_lost.then(|| StreamLoss { stream: stream.name.clone(), had, kept });
        let undecided = self.undecided.settle(later, id, &mut stream);
        self.catalog.edit(Edit::Stream(StreamEdit::Remove(id)));
        let id = if is_confused { self.catalog.next_id } else { id };
        self.catalog.edit(Edit::Stream(StreamEdit::Insert(id, Box::new(stream))));
        undecided.into_iter().for_each(|first_seq| reopen(&mut self.catalog, id, first_seq));
        loss
    }
}

/// Returns an extent that holds a run, from `first_seq` on.
fn with_run(extent: Extent, Run { first, next_seq, bytes_after }: Run, first_seq: u64) -> Extent {
    let first_seq = first.first_seq.max(first_seq);
    let cut = Cut { first_seq, dead_bytes: first.bytes_before, oldest_ms: first.log_ms };
    Extent { cut, next_seq, total_bytes: bytes_after, ..extent }
}
