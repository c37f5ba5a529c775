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
//! The result is a sound catalog as of the last entry, so the nodes that go on from it need no tolerance.

use std::collections::BTreeSet;
use std::ops::Range;

use tercet_wal::{Disk, Entry, Wal, WalError};

use crate::catalog::{Catalog, Cut, Edit, Extent, Producers};
use crate::format::{Body, Change};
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
    let mut salvage = Salvage { catalog, runs: Runs::default(), confused: BTreeSet::new() };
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
}

impl Salvage {
    /// Records the next entry of the log.
    fn note(&mut self, entry: &Entry) {
        self.runs.note(entry, self.catalog.plain_bytes, |span| self.catalog.is_live(span));
        for (id, change) in Body::of(entry).into_iter().flat_map(Body::changes) {
            let created = match change {
                Change::Create(name, _) => Some((id, name)),
                Change::Consumer(_, Some(new)) => new.members().map(|id| (id, Name::internal(id))),
                Change::Configure(_)
                | Change::Trim(_)
                | Change::Offset(..)
                | Change::Delete
                | Change::Owner(_)
                | Change::Settings(_)
                | Change::Producer(..)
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
        self.catalog.producers = Producers::new(self.catalog.is_extended());
        // A recovered cluster begins without members.
        for (name, row) in self.catalog.consumers.rows.clone() {
            if row.consumer.members().is_some() {
                let change = Change::Consumer(name, Some(row.consumer.without_members()));
                self.catalog
                    .change(DEFAULT_ID, change)
                    .expect("a group can always lose its members");
            }
        }
        let mut losses = Vec::new();
        let streams: Vec<_> =
            self.catalog.by_id(0).map(|(id, stream)| (id, stream.clone())).collect();
        for (id, mut stream) in streams {
            let had = stream.extent;
            let run = self.runs.last(id);
            let is_confused = self.confused.contains(&id);
            stream.extent = match run
                .filter(|run| !is_confused && (id != DEFAULT_ID || run.next_seq == next_seq))
            {
                Some(Run { first, next_seq, bytes_after }) => {
                    let first_seq = first.first_seq.max(had.cut.first_seq);
                    let cut =
                        Cut { first_seq, dead_bytes: first.bytes_before, oldest_ms: first.log_ms };
                    Extent { cut, next_seq, total_bytes: bytes_after, ..had }
                }
                None => {
                    let next_seq = if id == DEFAULT_ID { next_seq } else { had.next_seq };
                    Extent { cut: Cut { first_seq: next_seq, ..had.end() }, next_seq, ..had }
                }
            };
            let Extent { cut, next_seq, .. } = stream.extent;
            for (_, offset) in &mut stream.offsets {
                offset.next_seq = offset.next_seq.min(next_seq);
            }
            let (had, kept) = (had.cut.first_seq..had.next_seq, cut.first_seq..next_seq);
            if !had.is_empty() && (kept.start > had.start || kept.end < had.end) {
                losses.push(StreamLoss { stream: stream.name.clone(), had, kept });
            }
            self.catalog.edit(Edit::Remove(id));
            let id = if is_confused { self.catalog.next_id } else { id };
            self.catalog.edit(Edit::Insert(id, Box::new(stream)));
        }
        let catalog = &mut self.catalog;
        (catalog.term, catalog.index, catalog.cleaned, catalog.changed) = (term, index, 0, index);
        catalog.since = catalog.since.min(Some(index));
        (self.catalog, losses)
    }
}
