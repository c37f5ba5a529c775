//! Expiry: a leader trims the streams that exceed their limits. That changes only the catalog, and the
//! cleaner frees the space later.
//!
//! The catalog alone shows that a stream is due: "keeps 100 records, and holds 1..131". But the cut needs the
//! batch with record 31, and that may take a read of the index. So a round has stages:
//!
//! ```text
//!  Idle ── a stream is due ──► Searching ── the job has found cuts ──► Applying ──► Idle
//! ```

use std::time::Duration;

use tercet_wal::DiskFile;

use super::compactor::allowance;
use super::draft::Draft;
use super::view::View;
use crate::catalog::{Base, Cut, Extent};
use crate::cuts::{cut_at, earliest, find_plain};
use crate::format::{Span, millis};
use crate::index::{Bounds, Index, Lookup};
use crate::{DEFAULT_ID, Retention};

/// The time between two checks of all streams.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most streams that one entry trims.
const STREAMS_MAX: usize = 512;
/// The most streams that one tick looks at.
const SCANNED_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Expiry<F> {
    stage: Stage<F>,
    /// When the next round begins, and at which id.
    check_at: Duration,
    next_id: u64,
}

#[derive(Debug)]
enum Stage<F> {
    Idle,
    /// The job is here until it begins to run.
    Searching(Option<ExpiryJob<F>>),
    /// The cuts are in the entry with this index. A round before it is applied would find them again.
    Applying(u64),
}

impl<F: DiskFile> Expiry<F> {
    pub(crate) const fn new() -> Self {
        Self { stage: Stage::Idle, check_at: Duration::ZERO, next_id: 0 }
    }

    /// Begins a round, if one is due.
    pub(crate) fn plan(&mut self, view: &View<'_>, index: Option<&Index<F>>) {
        let (catalog, node) = (view.catalog, &view.node);
        if node.now < self.check_at
            || matches!(self.stage, Stage::Searching(_))
            || matches!(self.stage, Stage::Applying(at) if at > catalog.index())
        {
            return;
        }
        // As in a plain log, a limit of size keeps the newest segment.
        let bytes = node.retention.bytes.map(|bytes| bytes.max(view.sizes.segment));
        let of_default = Retention { bytes, ..node.retention };
        let mut streams = catalog.by_id(self.next_id);
        let searches = streams.by_ref().take(SCANNED_MAX).filter_map(|(id, stream)| {
            // An import follows the trims of its source instead.
            if stream.is_importing() {
                return None;
            }
            let (retention, base) = (stream.extent.retention, stream.base());
            let limits = if id == DEFAULT_ID { of_default } else { retention };
            // The base goes first. The next round sees whether a part of the tail must follow.
            let (extent, bounds) = match base {
                Some(base) => {
                    let extent = catalog.extent(base.id);
                    let mut limits = limits_of_base(&limits, &stream.extent);
                    if let Some(room @ 1..) = &mut limits.bytes {
                        *room = room.saturating_add(allowance(view, base.id));
                    }
                    (extent, bounds_of(base.id, &extent, &limits, node.log_ms)?)
                }
                None => (stream.extent, bounds_of(id, &stream.extent, &limits, node.log_ms)?),
            };
            // With a gap, the search could miss a batch, and cut too much.
            let index = index.filter(|index| index.is_complete())?;
            let of_newest =
                Bounds { seq: bounds.seq.max(extent.next_seq - 1), bytes_before: 0, ..bounds };
            let keeps_newest = catalog.setting(&stream.name, "retention.bytes").is_some()
                && extent.next_seq == stream.extent.next_seq;
            Some(Search {
                subject: Subject { id, retention, base },
                bounds,
                extent,
                plain: find_plain(catalog, view.log, bounds).ok()?,
                lookup: index.lookup(bounds),
                newest: keeps_newest.then(|| index.lookup(of_newest)),
            })
        });
        let searches: Vec<_> = searches.take(STREAMS_MAX).collect();
        (self.next_id, self.check_at) = match streams.next() {
            Some((id, _)) => (id, node.now),
            None => (0, node.now + INTERVAL),
        };
        self.stage = match searches.is_empty() {
            true => Stage::Idle,
            false => Stage::Searching(Some(ExpiryJob { searches, cuts: Vec::new() })),
        };
    }

    pub(crate) const fn take_job(&mut self) -> Option<ExpiryJob<F>> {
        if let Stage::Searching(job) = &mut self.stage { job.take() } else { None }
    }

    pub(crate) fn end_job(&mut self) {
        self.stage = Stage::Idle;
    }

    /// Adds the cuts that a job has found to the draft of the next entry.
    pub(crate) fn add_cuts(&mut self, job: ExpiryJob<F>, draft: &mut Draft<'_>) {
        for (Subject { id, retention, base }, cut) in job.cuts {
            // Since the search began, an operator may have raised the limits, or a pass have shrunk the stream.
            let now =
                draft.catalog().get(id).map(|stream| (stream.extent.retention, stream.base()));
            if now == Some((retention, base)) {
                draft.trim(id, cut);
            }
        }
        self.stage = Stage::Applying(draft.catalog().index() + 1);
    }

    /// Records that Raft has refused an entry, so that the log still ends at `last_index`.
    pub(crate) fn take_back(&mut self, last_index: u64) {
        if matches!(self.stage, Stage::Applying(at) if at > last_index) {
            self.stage = Stage::Idle;
        }
    }
}

/// The searches for the first records to keep.
#[derive(Debug)]
pub(crate) struct ExpiryJob<F> {
    searches: Vec<Search<F>>,
    /// The results: each stream with the cut that its limits ask for.
    pub(super) cuts: Vec<(Subject, Cut)>,
}

/// A stream as it was when its search began.
#[derive(Debug)]
pub(super) struct Subject {
    id: u64,
    retention: Retention,
    base: Option<Base>,
}

#[derive(Debug)]
struct Search<F> {
    subject: Subject,
    bounds: Bounds,
    extent: Extent,
    plain: Option<Span>,
    lookup: Lookup<F>,
    /// Finds the newest batch, if that stays whatever its size.
    newest: Option<Lookup<F>>,
}

impl<F: DiskFile> ExpiryJob<F> {
    pub(crate) fn run(&mut self) {
        for Search { subject, bounds, extent, plain, lookup, newest } in self.searches.drain(..) {
            let rows = match (lookup.run(), newest) {
                (Ok(rows), Some(newest)) if rows.is_empty() => newest.run(),
                (rows, _) => rows,
            };
            let Ok(rows) = rows else { return };
            let cut = cut_at(earliest(plain, rows.first().map(|row| row.span)), bounds, &extent);
            if cut.is_after(extent.cut) {
                self.cuts.push((subject, cut));
            }
        }
    }
}

/// Returns what the limits of a stream leave for its base. A limit of records keeps all of it or nothing,
/// because only a read can count among holes.
fn limits_of_base(limits: &Retention, tail: &Extent) -> Retention {
    let in_tail = tail.next_seq - tail.cut.first_seq;
    Retention {
        age: limits.age,
        bytes: limits.bytes.map(|bytes| bytes.saturating_sub(tail.live_bytes())),
        records: limits.records.filter(|count| *count <= in_tail).map(|_| 0),
    }
}

/// Returns the bounds that the first batch of a stream must reach, if it may not.
fn bounds_of(stream: u64, extent: &Extent, limits: &Retention, log_ms: u64) -> Option<Bounds> {
    let Cut { first_seq, dead_bytes, oldest_ms } = extent.cut;
    let bounds = Bounds {
        stream,
        seq: limits.records.map_or(0, |count| extent.next_seq.saturating_sub(count)).max(first_seq),
        log_ms: limits.age.map_or(0, |age| log_ms.saturating_sub(millis(age))),
        bytes_before: limits.bytes.map_or(0, |bytes| extent.total_bytes.saturating_sub(bytes)),
    };
    let is_due =
        bounds.seq > first_seq || bounds.log_ms > oldest_ms || bounds.bytes_before > dead_bytes;
    (is_due && first_seq < extent.next_seq).then_some(bounds)
}
