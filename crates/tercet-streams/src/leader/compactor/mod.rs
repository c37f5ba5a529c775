//! Compaction: a leader replaces the beginning of a stream by the latest record of each key.
//!
//! ```text
//!  before   base [k1 . . k2 . k3]  tail [k1 k4 k2 k1 | k5]      | is the horizon
//!  write    next [.  . . .  . k3         .  k4 k2 k1]           the numbers stay
//! ```
//! A *pass* writes the *survivors*, the records that stay of all before the *horizon*, to an
//! internal stream. The *switch* makes that the new *base*, and trims the *tail* to the horizon. A
//! *tombstone* is a record that deletes its key.
//!
//! `due.rs` says when a pass begins, and `pass.rs` finds the survivors in background jobs. This
//! file puts them into the log, one pass and one entry at a time:
//!
//! ```text
//!  Begin ──► survivors, survivors, … ──► Switch        or at any point: Abort
//! ```
//! The rules:
//! 1. A record goes only if a later one before the horizon has its key, or if it is a tombstone.
//! 2. A tombstone stays for its retention after its first pass, and the last record of a stream
//!    always stays.
//! 3. No record that is younger than the least lag is before the horizon.
//! 4. The switch keeps the trims that were made during the pass.
//! 5. A pass belongs to a term and to its settings. The next leader deletes an unfinished base.
//! 6. A pass needs room for a second base. Records must leave it that (`account.rs`), so it can
//!    free a full disk.
//! 7. The horizon never passes an open transaction. Aborted records neither stay nor replace
//!    others.
//! 8. A batch keeps its codec, and what a pass adds to a stream does not count against its size
//!    limit.
//! 9. The horizon never passes a queue's unfinished job. `backlog.rs` keeps such a stream from
//!    filling the disks.

mod due;
mod growth;
mod keys;
mod pace;
mod pass;
mod spill;
mod writer;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_wal::DiskFile;

use self::due::{Cause, DuePass};
pub(super) use self::due::{has_long_tail, is_held_back};
use self::growth::Growth;
pub use self::keys::KEYS_MAX;
use self::pace::Pace;
use self::pass::{CompactedStream, PassPhase};
pub(crate) use self::pass::{Pass, PassInput};
use super::NodeView;
use super::account::Sizes;
use super::draft::{Draft, FindCut};
use super::view::LeaderView;
use crate::catalog::{Catalog, Cut, PassStep, Stream, WaitingQueues};
use crate::format::Change;
use crate::index::StreamIndex;
use crate::{Compaction, ConsumerName, Name, ReadError, TrimTo};

/// The size of the survivors in one entry, or a quarter of a small segment. A larger batch has an
/// entry of its own. Requests of clients wait behind one at most.
const ENTRY_BYTES: u64 = 256 << 10;
/// The time between two searches for a stream that is due.
const INTERVAL: Duration = Duration::from_millis(40);
/// What each compacted stream adds to that time.
const INTERVAL_PER_STREAM: Duration = Duration::from_micros(50);
/// The number of streams after the last compacted one that are checked before a search of all.
const NEAR_STREAMS: usize = 256;
/// The shortest rest of a stream after its pass.
const REST_MIN: Duration = Duration::from_millis(250);
/// A stream rests for so many times the duration of its pass: after one that failed, and before one
/// that only time causes. Otherwise a short retention of tombstones would keep the leader copying.
const REST_TIMES: u32 = 10;
/// A pass measures its survivors first, unless the disk has room for so many times its stream.
const AMPLE_TIMES: u64 = 4;
/// The most unfinished bases that one entry deletes.
const ABORTS_MAX: usize = 256;

fn entry_bytes(view: &LeaderView<'_>) -> u64 {
    ENTRY_BYTES.min(view.sizes.segment / 4)
}

/// Returns by how much the base with an id may exceed a size limit: by its growth, and by one
/// merged batch, because a trim of that would also delete records that fit.
pub(super) fn allowance(view: &LeaderView<'_>, base: u64) -> u64 {
    let first_seq = view.catalog.extent(base).cut.first_seq;
    let merged_batch_bytes = entry_bytes(view) / writer::BATCHES_PER_ENTRY;
    Growth::of(view.catalog, base).bytes_from(first_seq) + merged_batch_bytes
}

/// The reason why a stream that is due is not compacted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// A disk has too little space for a second base of about this many bytes.
    Disk(u64),
    /// The catalog has no room for a further internal stream.
    Catalog,
    /// Its records cannot be read now.
    Unreadable,
}

/// A large pass that has ended, or one that has met an obstacle.
#[derive(Debug)]
pub struct PassReport {
    /// Its stream.
    pub stream: Name,
    /// Its duration.
    pub took: Duration,
    /// The size of what it has replaced and that of the survivors, in bytes.
    pub sizes: Result<(u64, u64), Obstacle>,
}

/// Until `until`, a stream gets no pass for `cause` or a lesser one.
#[derive(Debug)]
struct Rest {
    until: Duration,
    cause: Cause,
    obstacle: Option<Obstacle>,
}

#[derive(Debug)]
enum CompactorStage<F> {
    /// The next search is at this time.
    Idle(Duration),
    /// The pass is here between two of its jobs.
    Passing(Option<Box<Pass<F>>>),
}

#[derive(Debug)]
pub(crate) struct Compactor<F> {
    stage: CompactorStage<F>,
    /// The stream of the last pass. The streams take turns.
    last_id: u64,
    /// The id of the base that the present pass writes.
    writing: Option<u64>,
    rests: BTreeMap<u64, Rest>,
    /// The streams that are due, and whose last pass has stopped far from the end, each with the
    /// queue that lags.
    pub(super) waiting: BTreeMap<u64, ConsumerName>,
    /// The index that the catalog must reach before the pass goes on; `None` until the next tick
    /// after a refusal.
    awaited: Option<u64>,
    pace: Pace,
    /// The node as of the last tick.
    node: NodeView,
    /// Whether the last search has found any compacted stream.
    pub(super) has_streams: bool,
    /// A line for the node's log.
    pub(super) report: Option<PassReport>,
}

impl<F: DiskFile> Compactor<F> {
    /// Returns the compactor of a leader whose log ends at this index.
    pub(crate) fn new(last_index: u64) -> Self {
        Self {
            stage: CompactorStage::Idle(Duration::ZERO),
            last_id: 0,
            writing: None,
            rests: BTreeMap::new(),
            waiting: BTreeMap::new(),
            awaited: Some(last_index),
            pace: Pace::default(),
            node: NodeView::default(),
            has_streams: false,
            report: None,
        }
    }

    /// Deletes the bases that no pass is writing.
    pub(crate) fn abort_leftovers(&self, draft: &mut Draft<'_>) {
        let streams = draft.catalog().configured();
        let left = streams.filter(|(_, stream)| {
            stream.compacted().next.is_some_and(|id| Some(id) != self.writing)
        });
        let ids = Vec::from_iter(left.map(|(id, _)| id).take(ABORTS_MAX));
        for id in ids {
            draft.change(id, Change::Pass(PassStep::Abort));
        }
    }

    /// Begins a pass, if one is due and need not wait for the cleaner. `index` is that of the
    /// applied catalog. Returns whether writers may have to wait for a pass.
    pub(crate) fn plan(
        &mut self,
        view: &LeaderView<'_>,
        index: &StreamIndex<F>,
        awaits_cleaning: bool,
    ) -> bool {
        self.node = view.node;
        let is_applied = *self.awaited.get_or_insert(0) <= view.catalog.index();
        let may_search = matches!(self.stage, CompactorStage::Idle(at) if at <= view.node.now);
        if !is_applied || awaits_cleaning || !may_search {
            return true;
        }
        let Some(due) = self.next_due(view.catalog, index) else {
            let lacks_room = |rest: &Rest| matches!(rest.obstacle, Some(Obstacle::Disk(_)));
            return view.sizes.is_tight() && self.rests.values().any(lacks_room);
        };
        self.begin_pass(view, index, &due);
        true
    }

    fn begin_pass(&mut self, view: &LeaderView<'_>, index: &StreamIndex<F>, due: &DuePass<'_>) {
        assert!(self.writing.is_none(), "one pass runs at a time");
        let LeaderView { node, catalog, sizes, .. } = view;
        let subject = &due.subject;
        let stops = subject.stops(node.log_ms);
        let lookups = Vec::from_iter(stops.into_iter().map(|bounds| index.lookup(bounds)));
        let phase = if lookups.is_empty() {
            PassPhase::Mapping
        } else {
            // The pass must first find the batch before which it has to stop.
            PassPhase::Bounding(lookups, due.bytes_min)
        };
        let entry_bytes = usize::try_from(entry_bytes(view)).expect("small");
        let mut pass = Pass::new(subject, phase, node, entry_bytes);
        if let Some(base) = catalog.get(subject.id).and_then(Stream::base) {
            pass.old_base_bytes = catalog.extent(base.id).total_bytes;
            pass.old_growth = Growth::of(catalog, base.id);
        }

        let obstacle = self.rests.get(&subject.id).and_then(|rest| rest.obstacle);
        let stream_bytes = subject.base_bytes + subject.tail.live_bytes();
        let is_room_ample = sizes.room_for_pass() / AMPLE_TIMES >= stream_bytes;
        pass.measures = matches!(obstacle, Some(Obstacle::Disk(_))) || !is_room_ample;
        pass.keys.allow_spill(subject.outcome.records, sizes.room_for_spill());

        self.pace = Pace::default();
        self.last_id = subject.id;
        self.stage = CompactorStage::Passing(Some(Box::new(pass)));
    }

    /// Returns the pass that is next. The streams take turns, in the order of their ids.
    fn next_due<'a>(
        &mut self,
        catalog: &'a Catalog,
        index: &StreamIndex<F>,
    ) -> Option<DuePass<'a>> {
        let log_ms = self.node.log_ms;
        let waiters = LazyCell::new(|| WaitingQueues::of(catalog));
        let if_due = |id: u64, settings: Compaction| {
            let stream = catalog.get(id)?;
            let subject = CompactedStream::of(catalog, id, stream, settings, waiters.first_in(id));
            subject.if_due(stream.compacted().wanted_seq, log_ms)
        };

        // If thousands are due, a search of all before each pass would keep the driver busy.
        let near_count = if self.has_streams { NEAR_STREAMS } else { 0 };
        for (id, stream) in catalog.by_id(self.last_id + 1).take(near_count) {
            if !stream.name.is_internal()
                && let Some(settings) = catalog.compaction_of(stream)
                && let Some(due) = if_due(id, settings)
                && self.may_begin(catalog, index, &due)
            {
                return Some(due);
            }
        }
        self.search_all(catalog, index, if_due)
    }

    /// Searches all compacted streams for the next pass, and forgets those that are no longer due.
    fn search_all<'a>(
        &mut self,
        catalog: &Catalog,
        index: &StreamIndex<F>,
        if_due: impl Fn(u64, Compaction) -> Option<DuePass<'a>>,
    ) -> Option<DuePass<'a>> {
        // The streams after that of the last pass come first.
        let turn_of = |due: &DuePass<'_>| (due.subject.id <= self.last_id, due.subject.id);
        let mut count = 0;
        let mut due_ids = BTreeSet::new();
        let mut next = None;
        for (id, settings) in due::compacted(catalog) {
            count += 1;
            let Some(due) = if_due(id, settings) else { continue };
            due_ids.insert(id);
            let is_earlier = next.as_ref().is_none_or(|next| turn_of(&due) < turn_of(next));
            if is_earlier && self.may_begin(catalog, index, &due) {
                next = Some(due);
            }
        }

        let now = self.node.now;
        self.stage = CompactorStage::Idle(now + INTERVAL + INTERVAL_PER_STREAM * count);
        self.has_streams = count > 0;
        // An obstacle is reported for as long as its stream is due.
        self.rests.retain(|id, rest| match rest.obstacle {
            Some(_) => due_ids.contains(id),
            None => rest.until > now,
        });
        self.waiting.retain(|id, _| due_ids.contains(id));
        next
    }

    /// Returns whether nothing holds back a pass that is due.
    fn may_begin(&self, catalog: &Catalog, index: &StreamIndex<F>, due: &DuePass<'_>) -> bool {
        let subject = &due.subject;
        let rest = self.rests.get(&subject.id);
        let has_rested =
            rest.is_none_or(|rest| rest.until <= self.node.now || due.cause > rest.cause);
        // With a gap, the search for a young record or a job could miss its batch.
        let needs_index = !subject.settings.min_lag.is_zero() || subject.job.is_some();
        has_rested
            && catalog.get(subject.id).is_some_and(|stream| stream.compacted().next.is_none())
            && (!needs_index || index.is_complete())
    }

    /// Returns the pass for a job, unless it pauses or waits for its last entry.
    pub(crate) fn take_job(
        &mut self,
        now: Duration,
        catalog: &Catalog,
        has_waiting_writers: bool,
    ) -> Option<Box<Pass<F>>> {
        let CompactorStage::Passing(slot) = &mut self.stage else { return None };
        let is_applied = self.awaited.is_some_and(|index| index <= catalog.index());
        if !is_applied {
            return None;
        }
        let pass = slot.as_ref()?;
        let is_urgent = has_waiting_writers || pass.is_urgent(catalog);
        if !self.pace.begin_step(now, catalog.index(), is_urgent) {
            return None;
        }
        let mut pass = slot.take()?;
        // Raft may have refused the entry that creates the next base.
        let stream = catalog.get(pass.id);
        let exists =
            |id| stream.is_some_and(|stream| stream.compacted().owned().any(|own| own == id));
        pass.next = pass.next.filter(|id| exists(*id));
        Some(pass)
    }

    /// Returns the size of the remembered requests at the last tick.
    pub(crate) const fn request_bytes(&self) -> usize {
        self.node.request_bytes
    }

    /// Takes a pass back from its job, and adds its next step to a draft. Without a draft, it
    /// waits.
    pub(crate) fn end_job(
        &mut self,
        mut pass: Box<Pass<F>>,
        now: Duration,
        sizes: Sizes,
        draft: Option<&mut Draft<'_>>,
        find_cut: &FindCut<'_>,
    ) -> PassJobResult {
        // Otherwise it was begun in an earlier term.
        if !matches!(self.stage, CompactorStage::Passing(None)) {
            return PassJobResult::default();
        }
        let mut step = AfterJob::Wait;
        let mut ended = PassJobResult::default();
        if let Some(draft) = draft {
            ended.written_bytes = pass.note_written(draft.catalog());
            step = Self::step(&mut pass, sizes.room_for_pass(), draft, find_cut);
            // The next job waits until this entry is applied. Without one, 0 lets it go on at once.
            self.awaited = Some(if draft.is_empty() { 0 } else { draft.catalog().index() + 1 });
        }
        if step == AfterJob::Wait {
            self.awaited = None;
        }
        if matches!(step, AfterJob::Wait | AfterJob::GoOn) {
            self.writing = pass.next;
            self.stage = CompactorStage::Passing(Some(pass));
            return ended;
        }
        self.end_pass(&mut pass, step, now, sizes);
        if let PassPhase::Failed(ReadError::Damaged { index }) = pass.phase {
            // The draft is dropped, and the next sweep deletes the base.
            ended.corrupt = Some(index);
            self.awaited = None;
        }
        PassJobResult { has_switched: step == AfterJob::Switched, ..ended }
    }

    /// Lets the stream of a pass rest after its last step, and reports the pass if it is worth it.
    fn end_pass(&mut self, pass: &mut Pass<F>, step: AfterJob, now: Duration, sizes: Sizes) {
        // The stream rests from passes for this cause, and for less urgent ones.
        let (cause, obstacle) = match step {
            AfterJob::Switched => (Cause::Time, None),
            AfterJob::Stopped(None) => (Cause::Size, None),
            AfterJob::Stopped(obstacle) => (Cause::Request, obstacle),
            AfterJob::Wait | AfterJob::GoOn => unreachable!("the pass has ended"),
        };
        match pass.lagging_queue.take() {
            Some(queue) => self.waiting.insert(pass.id, queue),
            None => self.waiting.remove(&pass.id),
        };
        let took = now.saturating_sub(pass.begun_at);
        let until = now + REST_MIN.max(took * REST_TIMES);
        let before = self.rests.insert(pass.id, Rest { until, cause, obstacle });

        // Small passes and repeated attempts would flood the node's log.
        let is_large = step == AfterJob::Switched && pass.source_bytes >= sizes.segment / 4;
        let is_new_obstacle =
            obstacle.is_some() && before.is_none_or(|rest| rest.obstacle.is_none());
        if is_large || is_new_obstacle {
            let sizes = obstacle.map_or(Ok((pass.source_bytes, pass.written_bytes)), Err);
            self.report = Some(PassReport { stream: pass.name.clone(), took, sizes });
        }
        let search_at = if obstacle.is_none() { now } else { now + REST_MIN };
        self.writing = None;
        self.stage = CompactorStage::Idle(search_at);
    }

    /// Adds the next step of a pass to the draft of an entry. The draft's catalog, the *tip*, says
    /// how far the pass is, because Raft may refuse an entry. The pass may write `room` more bytes.
    fn step(
        pass: &mut Pass<F>,
        room: u64,
        draft: &mut Draft<'_>,
        find_cut: &FindCut<'_>,
    ) -> AfterJob {
        let id = pass.id;
        let catalog = draft.catalog();
        let Some(stream) = catalog.get(id) else { return AfterJob::Stopped(None) };
        if pass.next.is_some() && pass.next == stream.compacted().base {
            return AfterJob::Switched;
        }
        let first_seq = catalog.seqs_of(stream).start;
        let next = stream.compacted().next.filter(|next| Some(*next) == pass.next);

        let step = match &pass.phase {
            _ if catalog.compaction_of(stream) != Some(pass.settings) => AfterJob::Stopped(None),
            PassPhase::Failed(_) => AfterJob::Stopped(Some(Obstacle::Unreadable)),
            PassPhase::Needless => AfterJob::Stopped(None),
            PassPhase::Bounding(..)
            | PassPhase::Mapping
            | PassPhase::Spilling
            | PassPhase::Matching
            | PassPhase::Measuring => AfterJob::GoOn,
            // A trim has removed all that the pass would replace.
            _ if first_seq >= pass.horizon.first_seq => AfterJob::Stopped(None),
            PassPhase::Done if passes_job(catalog, pass) => AfterJob::Stopped(None),
            PassPhase::Copying | PassPhase::Done => {
                write_base(draft, pass, next, first_seq, room, find_cut)
            }
        };
        if matches!(step, AfterJob::Stopped(_)) && next.is_some() {
            draft.change(id, Change::Pass(PassStep::Abort));
        }
        step
    }

    /// Records that Raft has refused an entry, so that the log still ends at `last_index`.
    pub(crate) fn take_back(&mut self, last_index: u64) {
        self.awaited.take_if(|index| *index > last_index);
    }

    /// Returns the streams that are due, and whose last pass has met an obstacle.
    pub(crate) fn obstacles<'a>(
        &'a self,
        catalog: &'a Catalog,
    ) -> impl Iterator<Item = (&'a Name, Obstacle)> {
        self.rests.iter().filter_map(|(id, rest)| Some((&catalog.get(*id)?.name, rest.obstacle?)))
    }
}

/// Adds the next step of writing a base: its beginning, some survivors, or the switch.
///
/// `next` is its id, if the tip has it. The stream of the pass begins at `first_seq` by now.
fn write_base<F: DiskFile>(
    draft: &mut Draft<'_>,
    pass: &mut Pass<F>,
    next: Option<u64>,
    first_seq: u64,
    room: u64,
    find_cut: &FindCut<'_>,
) -> AfterJob {
    let is_written = matches!(pass.phase, PassPhase::Done) && pass.writer.outbox.is_empty();
    if is_written && let Some(next) = next {
        let Ok(base) = find_cut(draft.catalog(), next, TrimTo::Before(first_seq)) else {
            return AfterJob::Wait;
        };
        add_switch(draft, pass, next, base);
        return AfterJob::GoOn;
    }
    let left = pass.bytes_left();
    if left > room {
        return AfterJob::Stopped(Some(Obstacle::Disk(pass.written_bytes + left)));
    }
    if let Some(next) = next {
        add_due_survivors(draft, pass, next);
        return AfterJob::GoOn;
    }
    pass.begin_at(first_seq);
    pass.next = draft.begin_pass(pass.id);
    if pass.next.is_some() { AfterJob::GoOn } else { AfterJob::Stopped(Some(Obstacle::Catalog)) }
}

/// Adds the change by which the stream `next`, from the cut `base` on, becomes the base of a pass's
/// stream.
fn add_switch<F: DiskFile>(draft: &mut Draft<'_>, pass: &Pass<F>, next: u64, base: Cut) {
    let outcome = pass.outcome(draft.log_ms);
    let limit = draft.stream(pass.id).extent.retention.bytes;
    // A base that has grown may exceed a size limit by that much. Only then is the growth stored.
    let growth = limit.and(pass.writer.meter.growth().to_change());
    draft.change(pass.id, Change::Pass(PassStep::Switch { base, tail: pass.horizon, outcome }));
    if let Some(change) = growth {
        draft.change(next, change);
    }
}

/// Appends the survivors that fit into one entry to the stream `next`, if that entry is due.
fn add_due_survivors<F: DiskFile>(draft: &mut Draft<'_>, pass: &Pass<F>, next: u64) {
    if !pass.has_entry() {
        return;
    }
    let mut bytes = 0;
    for survivors in &pass.writer.outbox {
        bytes += survivors.bytes.len();
        if bytes > pass.entry_bytes && !draft.is_empty() {
            break;
        }
        draft.add_survivors(next, survivors.clone());
    }
}

/// Returns whether a queue has got jobs before the horizon since the pass began, by its creation or
/// a reset.
fn passes_job<F>(catalog: &Catalog, pass: &Pass<F>) -> bool {
    catalog.awaited_job(pass.id).is_some_and(|(_, seq)| seq < pass.horizon.first_seq)
}

/// The result of one job of a pass.
#[derive(Default, Debug)]
pub(crate) struct PassJobResult {
    /// The size of the survivors that have got into the log since the last job.
    pub(crate) written_bytes: u64,
    pub(crate) has_switched: bool,
    /// The entry that the job has found corrupt.
    pub(crate) corrupt: Option<u64>,
}

/// The next step of a pass after a job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AfterJob {
    GoOn,
    /// It goes on after the next tick.
    Wait,
    Switched,
    Stopped(Option<Obstacle>),
}
