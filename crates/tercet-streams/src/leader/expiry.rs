//! Expiry: a leader trims the streams that exceed their limits. That changes only the catalog, and
//! the cleaner frees the space later.
//!
//! The catalog alone shows that a stream is due: "keeps 100 records, and holds 1..131". But the cut
//! needs the batch with record 31, and that may take a read of the index. So a round has stages:
//!
//! ```text
//!  Idle ── a stream is due ──► Searching ── the job has found cuts ──► Applying ──► Idle
//! ```
//! One round runs at a time, so each searches a catalog that has the cuts of the last one.
//!
//! A *cut* is the place at which a stream begins. It never passes a record that a queue has not
//! finished, an *unfinished job*. `backlog.rs` keeps such a stream from filling the disks. An
//! [`ExpiryJob`] is no job of a queue, but the work for a background thread.
//!
//! A compacted stream has its older records in a *base*, and the later ones in its *tail*.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tercet_wal::DiskFile;

use super::compactor::allowance;
use super::counts::RecordCounts;
use super::draft::Draft;
use super::view::LeaderView;
use crate::catalog::{Base, Cut, Extent, Stream, Unfinished, WaitingQueues};
use crate::cuts::{cut_at, earliest, find_plain};
use crate::format::{Span, millis};
use crate::index::{Lookup, LookupBounds, StreamIndex};
use crate::{ConsumerName, DEFAULT_ID, Retention};

/// The time between two checks of all streams.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most streams that one entry trims.
const STREAMS_MAX: usize = 512;
/// The most streams that one tick looks at.
const SCANNED_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct Expiry<F> {
    stage: ExpiryStage<F>,
    /// When the next round begins, and at which id.
    check_at: Duration,
    next_id: u64,
    /// Translates limits of records into sequence numbers, for streams in which those have holes.
    pub(crate) counts: RecordCounts<F>,
    /// The streams whose limits would delete unfinished jobs, by their ids, each with the queue
    /// that is furthest behind.
    pub(crate) waiting: BTreeMap<u64, ConsumerName>,
}

#[derive(Debug)]
enum ExpiryStage<F> {
    Idle,
    /// The job is here until it begins to run.
    Searching(Option<ExpiryJob<F>>),
    /// The cuts are in the entry with this index. A round before it is applied would find them
    /// again.
    Applying(u64),
}

impl<F: DiskFile> Expiry<F> {
    pub(crate) const fn new() -> Self {
        Self {
            stage: ExpiryStage::Idle,
            check_at: Duration::ZERO,
            next_id: 0,
            counts: RecordCounts::new(),
            waiting: BTreeMap::new(),
        }
    }

    /// Begins a round, if one is due.
    pub(crate) fn plan(&mut self, view: &LeaderView<'_>, index: Option<&StreamIndex<F>>) {
        let catalog = view.catalog;
        let now = view.node.now;
        let is_busy = match self.stage {
            ExpiryStage::Idle => false,
            ExpiryStage::Searching(_) => true,
            ExpiryStage::Applying(at) => at > catalog.index(),
        };
        if is_busy || now < self.check_at {
            return;
        }
        if self.next_id == 0 {
            self.waiting.retain(|id, _| catalog.get(*id).is_some());
            self.counts.prune(catalog);
        }

        // If the index lacks some entries, the search could miss a batch, and cut too much.
        let index = index.filter(|index| index.is_complete());
        let waiters = LazyCell::new(|| WaitingQueues::of(catalog));
        let mut streams = catalog.by_id(self.next_id);
        let mut searches = Vec::new();
        for (id, stream) in streams.by_ref().take(SCANNED_MAX) {
            let Some(excess) = self.excess_of(view, id, stream) else {
                self.waiting.remove(&id);
                continue;
            };
            let job = waiters.first_in(id).filter(|job| job.seq < excess.extent.next_seq);
            let Cut { first_seq, oldest_ms, .. } = excess.extent.cut;
            // If the first record is an unfinished job, nothing can be cut. But if its age is
            // unknown (0), only a search can say whether the stream is due at all.
            if let Some(job) = job
                && job.seq == first_seq
                && oldest_ms > 0
            {
                self.waiting.insert(id, job.queue.clone());
            } else if let Some(index) = index
                && let Some(search) = ExpirySearch::new(view, index, id, excess, job)
            {
                searches.push(search);
            }
            if searches.len() == STREAMS_MAX {
                break;
            }
        }

        // If streams are left, the next round goes on with them at once.
        let next_id = streams.next().map(|(id, _)| id);
        self.next_id = next_id.unwrap_or(0);
        self.check_at = if next_id.is_some() { now } else { now + INTERVAL };
        self.stage = if searches.is_empty() {
            ExpiryStage::Idle
        } else {
            let job = ExpiryJob { searches, cuts: Vec::new(), waits: Vec::new() };
            ExpiryStage::Searching(Some(job))
        };
    }

    /// Returns the part of a stream that may exceed its limits.
    fn excess_of(
        &mut self,
        view: &LeaderView<'_>,
        id: u64,
        stream: &Stream,
    ) -> Option<ExcessBatches> {
        // An import follows the trims of its source instead.
        if stream.is_importing() {
            return None;
        }
        let mut limits = stream.extent.retention;
        if id == DEFAULT_ID {
            limits = view.node.retention;
            // As in a plain log, a limit of size keeps the newest segment.
            limits.bytes = limits.bytes.map(|bytes| bytes.max(view.sizes.segment));
        }
        if let Some(limit) = limits.records {
            limits.records = Some(self.counts.numbers_for(view.catalog, id, stream, limit));
        }
        let Some(base) = stream.base() else {
            let bounds = bounds_of(id, &stream.extent, &limits, view.node.log_ms)?;
            return Some(ExcessBatches { extent: stream.extent, bounds });
        };
        // The base goes first. The next round sees whether a part of the tail must follow.
        let extent = view.catalog.extent(base.id);
        let mut limits = limits_of_base(&limits, &stream.extent);
        // Compaction may have made the records larger, which must not count against the limit.
        if let Some(room @ 1..) = &mut limits.bytes {
            *room = room.saturating_add(allowance(view, base.id));
        }
        let bounds = bounds_of(base.id, &extent, &limits, view.node.log_ms)?;
        Some(ExcessBatches { extent, bounds })
    }

    pub(crate) const fn take_job(&mut self) -> Option<ExpiryJob<F>> {
        if let ExpiryStage::Searching(job) = &mut self.stage { job.take() } else { None }
    }

    /// Notes which streams wait for a queue. The cuts stay in the job, for [`Self::add_cuts`].
    pub(crate) fn end_job(&mut self, job: &mut ExpiryJob<F>) {
        for (id, queue) in job.waits.drain(..) {
            match queue {
                Some(queue) => self.waiting.insert(id, queue),
                None => self.waiting.remove(&id),
            };
        }
        self.stage = ExpiryStage::Idle;
    }

    /// Adds the cuts that a job has found to the draft of the next entry.
    pub(crate) fn add_cuts(&mut self, job: ExpiryJob<F>, draft: &mut Draft<'_>) {
        // Since the search began, an operator may have raised the limits or reset a queue, or a
        // pass have shrunk the stream.
        let catalog = draft.catalog();
        let waiters = WaitingQueues::of(catalog);
        let mut cuts = job.cuts;
        cuts.retain(|(subject, cut)| {
            catalog.get(subject.id).is_some_and(|stream| subject.is_unchanged(stream))
                && waiters.first_in(subject.id).is_none_or(|job| cut.first_seq <= job.seq)
        });
        let queues = catalog.queues_using(cuts.iter().map(|(subject, _)| subject.id));
        for (subject, cut) in cuts {
            // The next search finds the other cuts again.
            if draft.is_large() {
                break;
            }
            draft.trim_with_jobs(subject.id, cut, &queues);
        }
        self.stage = ExpiryStage::Applying(draft.catalog().index() + 1);
    }

    /// Records that Raft has refused an entry, so that the log still ends at `last_index`.
    pub(crate) fn take_back(&mut self, last_index: u64) {
        if matches!(self.stage, ExpiryStage::Applying(at) if at > last_index) {
            self.stage = ExpiryStage::Idle;
        }
    }
}

/// The searches for the first records to keep.
#[derive(Debug)]
pub(crate) struct ExpiryJob<F> {
    searches: Vec<ExpirySearch<F>>,
    /// The results: each stream with the cut that its limits ask for.
    pub(super) cuts: Vec<(ExpiringStream, Cut)>,
    /// The id of each stream, with the queue that keeps it from its limits, if one does.
    waits: Vec<(u64, Option<ConsumerName>)>,
}

/// A stream as it was when its search began.
#[derive(Debug)]
pub(super) struct ExpiringStream {
    id: u64,
    retention: Retention,
    base: Option<Base>,
}

impl ExpiringStream {
    fn is_unchanged(&self, stream: &Stream) -> bool {
        stream.extent.retention == self.retention && stream.base() == self.base
    }
}

/// The batches of a stream or of its base, with the bounds that the first one must reach.
#[derive(Clone, Copy, Debug)]
struct ExcessBatches {
    extent: Extent,
    bounds: LookupBounds,
}

/// The search for the cut of one stream: where its limits ask for, or else before its first
/// unfinished job.
#[derive(Debug)]
struct ExpirySearch<F> {
    subject: ExpiringStream,
    extent: Extent,
    by_limits: Probe<F>,
    /// Finds the newest batch, if that stays whatever its size.
    newest: Option<Lookup<F>>,
    /// Finds the first unfinished job, which belongs to this queue.
    by_jobs: Option<(Probe<F>, ConsumerName)>,
}

/// The search for one cut.
#[derive(Debug)]
struct Probe<F> {
    bounds: LookupBounds,
    /// The first batch that reaches them among the plain entries, which the index does not list.
    plain: Option<Span>,
    lookup: Lookup<F>,
}

impl<F: DiskFile> Probe<F> {
    fn new(view: &LeaderView<'_>, index: &StreamIndex<F>, bounds: LookupBounds) -> Option<Self> {
        let plain = find_plain(view.catalog, view.log, bounds).ok()?;
        Some(Self { bounds, plain, lookup: index.lookup(bounds) })
    }

    /// Returns the cut, or `None` if the index is corrupt. `otherwise` counts if no batch reaches
    /// the bounds.
    fn run(self, extent: &Extent, otherwise: Option<Lookup<F>>) -> Option<Cut> {
        let mut rows = self.lookup.run().ok()?;
        if rows.is_empty()
            && let Some(otherwise) = otherwise
        {
            rows = otherwise.run().ok()?;
        }
        let span = earliest(self.plain, rows.first().map(|row| row.span));
        Some(cut_at(span, self.bounds, extent))
    }
}

impl<F: DiskFile> ExpirySearch<F> {
    fn new(
        view: &LeaderView<'_>,
        index: &StreamIndex<F>,
        id: u64,
        ExcessBatches { extent, bounds }: ExcessBatches,
        job: Option<Unfinished<'_>>,
    ) -> Option<Self> {
        let stream = view.catalog.get(id)?;
        // With Kafka's setting, a limit of size never deletes the newest batch.
        let keeps_newest = view.catalog.setting(&stream.name, "retention.bytes").is_some()
            && extent.next_seq == stream.extent.next_seq;
        let of_newest =
            LookupBounds { seq: bounds.seq.max(extent.next_seq - 1), bytes_before: 0, ..bounds };
        let by_jobs = match job {
            Some(job) => {
                let of_job =
                    LookupBounds { stream: bounds.stream, seq: job.seq, ..LookupBounds::default() };
                Some((Probe::new(view, index, of_job)?, job.queue.clone()))
            }
            None => None,
        };
        Some(Self {
            subject: ExpiringStream { id, retention: stream.extent.retention, base: stream.base() },
            extent,
            by_limits: Probe::new(view, index, bounds)?,
            newest: keeps_newest.then(|| index.lookup(of_newest)),
            by_jobs,
        })
    }
}

impl<F: DiskFile> ExpiryJob<F> {
    pub(crate) fn run(&mut self) {
        for ExpirySearch { subject, extent, by_limits, newest, by_jobs } in self.searches.drain(..)
        {
            let Some(mut cut) = by_limits.run(&extent, newest) else { return };
            let mut waits_for = None;
            if let Some((probe, queue)) = by_jobs
                && probe.bounds.seq < cut.first_seq
            {
                let Some(before_job) = probe.run(&extent, None) else { return };
                cut = before_job;
                waits_for = Some(queue);
            }
            self.waits.push((subject.id, waits_for));
            if cut.is_after(extent.cut) {
                self.cuts.push((subject, cut));
            }
        }
    }
}

/// Returns what the limits of a stream leave for its base. A limit of records keeps all of it or
/// nothing, because only a read can count among holes.
fn limits_of_base(limits: &Retention, tail: &Extent) -> Retention {
    let in_tail = tail.next_seq - tail.cut.first_seq;
    Retention {
        age: limits.age,
        bytes: limits.bytes.map(|bytes| bytes.saturating_sub(tail.live_bytes())),
        records: limits.records.filter(|count| *count <= in_tail).map(|_| 0),
    }
}

/// Returns the bounds that the first kept batch must reach, or `None` if the stream is within its
/// limits.
fn bounds_of(
    stream: u64,
    extent: &Extent,
    limits: &Retention,
    log_ms: u64,
) -> Option<LookupBounds> {
    let Cut { first_seq, dead_bytes, oldest_ms } = extent.cut;
    let bounds = LookupBounds {
        stream,
        seq: limits.records.map_or(0, |count| extent.next_seq.saturating_sub(count)).max(first_seq),
        log_ms: limits.age.map_or(0, |age| log_ms.saturating_sub(millis(age))),
        bytes_before: limits.bytes.map_or(0, |bytes| extent.total_bytes.saturating_sub(bytes)),
    };
    let is_due =
        bounds.seq > first_seq || bounds.log_ms > oldest_ms || bounds.bytes_before > dead_bytes;
    (is_due && first_seq < extent.next_seq).then_some(bounds)
}
