//! Makes a catalog for a log that is all that is left of a cluster, and is older than its own head.
//!
//! The *head* stands for the trimmed entries, and has a copy of the *catalog*: the state of all
//! streams as of a later entry, the *catalog index*. Live records of the trimmed entries were
//! copied to entries up to that one. This log ends before it.
//!
//! Such a log lacks the copies of some *old* records, and the newest ones:
//!
//! ```text
//!  the catalog says   orders 1..100
//!  the log has        orders 1–20, and 61–80       the stream keeps 61..81
//! ```
//! Each stream keeps its last *run*: the last unbroken series of the batches that are there. An
//! earlier run may be longer, but the stream would then reuse the numbers of batches that are still
//! in the log. Without any run, it reuses no number.
//!
//! A compacted stream has a *base*, with the survivors of its records before some number (the
//! *horizon*), and a *tail* with all later ones. It keeps its base as far as that joins its tail.
//! Without a base, the records that it was made of may still be there.
//!
//! The result is a sound catalog as of the last entry, so the nodes need no special case for it.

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
    let Some(head) = wal.head() else { return Ok(None) };
    let is_at_head = catalog.term == head.term && catalog.index == head.index;
    let is_in_log = (wal.first_index()..=wal.last_index()).contains(&catalog.index);
    if is_at_head || is_in_log && wal.header(catalog.index)?.term == catalog.term {
        return Ok(None);
    }
    let mut salvage = Salvage {
        catalog,
        runs: Runs::default(),
        confused: BTreeSet::new(),
        undecided: Undecided::default(),
    };
    let mut last_term = head.term;
    let mut last_index = head.index;
    while last_index < wal.last_index() {
        for entry in wal.read(last_index + 1, wal.last_index(), u64::MAX)? {
            last_term = entry.header.term;
            last_index = entry.header.index;
            next_seq = entry.header.next_seq();
            salvage.note(&entry);
        }
    }
    Ok(Some(salvage.finish(last_term, last_index, next_seq)))
}

/// What the log has of the base of a compacted stream.
#[derive(Clone, Copy)]
struct KeptBase {
    id: u64,
    extent: Extent,
}

#[derive(Debug)]
struct Salvage {
    catalog: Catalog,
    /// The records that the log has of each stream.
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
                    let is_own = self
                        .catalog
                        .get(id)
                        .is_some_and(|stream| stream.compacted().base == Some(next));
                    if !is_own {
                        self.confused.insert(next);
                    }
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
                if self.catalog.get(id).is_some_and(|own| own.name != name) {
                    self.confused.insert(id);
                }
            }
        }
    }

    /// Returns the catalog as of the last entry of the log, and the streams that lose records. `next_seq` is
    /// the next record of `default`, which the headers of the entries fix.
    fn finish(mut self, term: u64, index: u64, next_seq: u64) -> (Catalog, Vec<StreamLoss>) {
        // Forget the producers: a repetition of a lost batch must not be answered as written.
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
        let names =
            BTreeMap::from_iter(owners.iter().map(|(id, stream)| (*id, stream.name.clone())));
        let mut losses = Vec::new();
        for (id, stream) in owners {
            losses.extend(self.keep(id, stream, next_seq, &later));
        }
        let kept = self.catalog.clone();
        let catalog = &mut self.catalog;
        // A stream with a confused id has got a new one, which is found by its name.
        catalog.cut_queues(|id| {
            names.get(&id).and_then(|name| kept.id_of(name.as_str())).unwrap_or(id)
        });
        catalog.term = term;
        catalog.index = index;
        catalog.cleaned = 0;
        catalog.changed = index;
        catalog.since = catalog.since.min(Some(index));
        (self.catalog, losses)
    }

    /// Cuts a stream down to what the log has of it, and returns its loss. `later` are the transactions of the head.
    fn keep(
        &mut self,
        id: u64,
        mut stream: Stream,
        next_seq: u64,
        later: &Transactions,
    ) -> Option<StreamLoss> {
        let had = self.catalog.seqs_of(&stream);
        let tail = stream.extent;
        let compacted = stream.compacted();
        let is_confused = self.confused.contains(&id);
        let run = self.runs.last(id);
        // The batches under a confused id may be another stream's. `default` must end at
        // `next_seq`.
        let run = run.filter(|run| !is_confused && (id != DEFAULT_ID || run.next_seq == next_seq));
        let base = if is_confused { None } else { self.kept_base(&stream, run, had.start) };
        stream.extent = match (run, base) {
            // The base is kept, and so is a beginning of the tail.
            (Some(Run { next_seq, bytes_after, .. }), Some(_)) if next_seq > tail.cut.first_seq => {
                Extent { next_seq, total_bytes: bytes_after.max(tail.cut.dead_bytes), ..tail }
            }
            // Only the base is kept, so the tail is empty.
            (_, Some(_)) => {
                Extent { next_seq: tail.cut.first_seq, total_bytes: tail.cut.dead_bytes, ..tail }
            }
            (Some(run), None) => with_run(tail, run, had.start),
            // Nothing is kept. The stream is empty, and goes on with its next number.
            (None, None) => {
                let next_seq = if id == DEFAULT_ID { next_seq } else { tail.next_seq };
                Extent { cut: Cut { first_seq: next_seq, ..tail.end() }, next_seq, ..tail }
            }
        };
        // Of the internal streams of its compaction, only the kept base stays.
        for owned in compacted.owned() {
            self.catalog.edit(match base {
                Some(KeptBase { id, extent }) if id == owned => {
                    Edit::Stream(StreamEdit::Extent(id, extent))
                }
                Some(_) | None => Edit::Stream(StreamEdit::Remove(owned)),
            });
        }
        let kept =
            base.map_or(stream.extent, |base| base.extent).cut.first_seq..stream.extent.next_seq;
        // Numbers are used again, so what was stated of them no longer holds.
        let compacted = if base.is_some() { compacted } else { Compacted::default() };
        let compacted = Compacted { next: None, wanted_seq: 0, ..compacted };
        stream.compacted = stream.compacted.map(|_| Box::new(compacted));
        for (_, offset) in stream.offsets.iter_mut().filter(|(_, offset)| offset.is_position()) {
            offset.next_seq = offset.next_seq.min(kept.end);
        }
        if let Some(import) = stream.import.as_mut().filter(|_| kept.end < had.end) {
            // Nobody knows when the copy was as short as it is now, so it counts as lagging.
            import.gap_seq = import.gap_seq.min(kept.end);
            import.caught_up.time_ms = 1;
        }
        let has_lost = !had.is_empty() && (kept.start > had.start || kept.end < had.end);
        let loss = has_lost.then(|| StreamLoss { stream: stream.name.clone(), had, kept });
        let undecided = self.undecided.settle(later, id, &mut stream);
        self.catalog.edit(Edit::Stream(StreamEdit::Remove(id)));
        let id = if is_confused { self.catalog.next_id } else { id };
        self.catalog.edit(Edit::Stream(StreamEdit::Insert(id, Box::new(stream))));
        for first_seq in undecided {
            reopen(&mut self.catalog, id, first_seq);
        }
        loss
    }

    /// Returns the last run of a stream's base, from `first_seq` on, if it reaches the horizon and
    /// joins `tail_run`.
    fn kept_base(
        &self,
        stream: &Stream,
        tail_run: Option<Run>,
        first_seq: u64,
    ) -> Option<KeptBase> {
        let base = stream.base().filter(|base| !self.confused.contains(&base.id))?;
        let own = self.runs.last(base.id).filter(|own| own.next_seq == base.horizon)?;
        if tail_run.is_some_and(|run| run.first.first_seq > base.horizon) {
            return None;
        }
        let extent = with_run(self.catalog.extent(base.id), own, first_seq);
        Some(KeptBase { id: base.id, extent })
    }
}

/// Returns an extent that holds a run, from `first_seq` on.
fn with_run(extent: Extent, Run { first, next_seq, bytes_after }: Run, first_seq: u64) -> Extent {
    let first_seq = first.first_seq.max(first_seq);
    let cut = Cut { first_seq, dead_bytes: first.bytes_before, oldest_ms: first.log_ms };
    Extent { cut, next_seq, total_bytes: bytes_after, ..extent }
}
