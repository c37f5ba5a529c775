//! Cleaning: a leader frees the space of dead batches, though live ones lie between them.
//!
//! ```text
//!  before     [a1 x x x][x x a2 x][x x b7 b8]             x is dead, [ ] is a segment
//!  relocate   [a1 x x x][x x a2 x][x x b7 b8][a1 a2]
//!  trim                           [x x b7 b8][a1 a2 Trim]
//! ```
//! The cleaner scans the log from its beginning, and trims the segments that it has passed. Copying
//! costs a write on every node, so it is the last resort:
//!
//! ```text
//!             a live batch               enough of the log is dead
//!  Skipping ────────────────► Blocked ─────────────────────────────► Copying
//!     ▲◄───── the batch dies ────┘                                      │
//!     └──────────────────── the end of the step ────────────────────────┘
//!
//!  secured, scanned ≤ catalog index                        all three are indexes of entries
//!  │        └ each live batch up to here has a copy, perhaps still in memory or in flight
//!  └ the copies are applied, so a trim may remove all up to here
//! ```
//! On each tick, [`Cleaner::plan`] chooses the stage and proposes trims. A background job reads the
//! next entries for [`Cleaner::scan`], which proposes the copies.
//!
//! - A batch is *live* while its stream holds one of its records, and *dead* after that.
//! - A *step* is the segments that are copied and then trimmed together, usually a sixteenth of the
//!   log. A *round* is as many steps as it takes to go through the whole log once.
//! - A *group* is the copies that are sorted by stream and appended together.
//! - A *head* is the entry that each trim appends, with the catalog and the remembered requests.
//! - The *tally* is the result of the last *census*, a count of the live batches in the index. It
//!   corrects the catalog's estimate of the live bytes, and knows which corrupt entries are dead.
//!
//! The rules:
//! 1. A batch is dead only if the applied catalog says so of all its records.
//! 2. A trim waits until the copies are applied, and its head holds the applied catalog.
//! 3. A copy is the same bytes, and changes no stream.
//! 4. Progress belongs to a term. The next leader goes on from what the applied copies state.
//! 5. Each node keeps a reserve, from which cleaning goes on when records are refused.
//! 6. Only entries before the last request are copied, so cleaning ends when requests do.
//!
//! A corrupt entry that no node can repair would stop the scan, backups and new members. If it
//! holds nothing live, it becomes the *goal*: the leader copies all that is live before it, and
//! trims it. It does the same for an entry that `tercet clean` names, but then waits for members
//! that lag.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use tercet_wal::Entry;

use super::Proposal;
use super::census::Tally;
use super::copies::{Copies, Duplicates, bytes_of, live_batches, relocate};
use super::plain_sizes::PlainSizes;
use super::view::{HEAD_TIMES, LeaderView, MemberWait, PART};
use crate::catalog::Catalog;
use crate::format::{EntryBody, Span};

/// The most bytes of copies in one entry, unless one request was larger.
const RELOCATE_BYTES: usize = 256 << 10;
/// An entry with copies takes at most this part of a segment. The next entry that does not fit
/// begins a new segment, so larger ones would leave more of each unused.
const ENTRY_PART: usize = 32;
/// The most bytes of copies that are sorted together. A write of a client may have to wait for them
/// all.
const GROUP_BYTES: usize = 2 << 20;
/// A member that is far behind counts as catching up for this long after its last progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum CleanerStage {
    /// The scan passes dead batches.
    Skipping,
    /// It has stopped at this live batch.
    Blocked(Span),
    /// It copies the live batches up to an entry. `waiting` are the copies that are in no entry
    /// yet.
    Copying { until: u64, waiting: Copies },
}

/// A *rescue*: a round through the log that has begun because full disks made the leader refuse
/// records.
#[derive(Clone, Copy, Debug)]
struct RescueRound {
    /// The round ends when this entry is trimmed.
    last_index: u64,
    /// The live bytes at its start.
    live_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Cleaner {
    pub(crate) stage: CleanerStage,
    /// The last entry that the scan has passed.
    scanned: u64,
    /// The last entry that a trim may remove, because all copies up to it are applied.
    secured: u64,
    /// The index that the catalog must reach before the scan goes on: that of the last copies, or
    /// at first the end of the log, which may hold copies of the last leader.
    awaited: u64,
    /// The end of the scan: that of the last full segment, or a later corrupt entry.
    end: u64,
    /// The last index on the disk of the member that is furthest behind, and when that changed.
    slowest: u64,
    slowest_moved_at: Duration,
    /// Whether copying waits for that member.
    is_paused: bool,
    /// The space that the next entry with copies needs.
    pub(super) copy_bytes: usize,
    /// The size of the copies in one entry. Large ones would leave much of a small segment unused.
    entry_bytes: usize,
    /// The size of a group; `None` while the disks are full or nearly so, because a group takes more
    /// space, and may be copied twice.
    group_bytes: Option<usize>,
    /// The batches that the log has twice, because a leader failed within a group.
    duplicates: Duplicates,
    /// The last index at the last moment at which records were refused.
    refused_at: u64,
    /// The measured sizes of plain records, for which the catalog only has an average.
    plain: PlainSizes,
    rescue: Option<RescueRound>,
    /// The fewest dead bytes since the last rescue. Heads are dead, too, so another one would not
    /// free these.
    dead_min: u64,
    /// The size of the dead batches that the scan has passed, until the throttle takes note of it.
    pub(crate) passed_dead_bytes: u64,
    /// The entry up to which an operator wants the log cleaned.
    pub(crate) wanted: u64,
    /// The copied batches that begin with deleted records, by the ids of their streams.
    pub(super) partly_deleted: BTreeMap<u64, Span>,
}

impl Cleaner {
    pub(crate) const fn new(last_index: u64) -> Self {
        Self {
            stage: CleanerStage::Skipping,
            scanned: 0,
            secured: 0,
            awaited: last_index,
            end: 0,
            slowest: 0,
            slowest_moved_at: Duration::ZERO,
            is_paused: false,
            copy_bytes: RELOCATE_BYTES,
            entry_bytes: RELOCATE_BYTES,
            group_bytes: None,
            duplicates: Duplicates::NONE,
            refused_at: 0,
            plain: PlainSizes::NONE,
            passed_dead_bytes: 0,
            wanted: 0,
            rescue: None,
            dead_min: 0,
            partly_deleted: BTreeMap::new(),
        }
    }

    /// Asserts the order of the indexes, as the first comment of this file draws it.
    fn check(&self, catalog: &Catalog) {
        let Self { scanned, secured, .. } = *self;
        let index = catalog.index();
        assert!(secured.max(scanned) <= index, "{secured} and {scanned} are applied at {index}");
        assert!(secured <= scanned.max(catalog.cleaned), "entry {secured} has been scanned");
        if let CleanerStage::Copying { until, waiting } = &self.stage {
            assert!(scanned < *until, "copying ends at entry {until}");
            assert!(
                waiting.is_empty() || secured < scanned.max(catalog.cleaned + 1),
                "copies wait"
            );
        }
    }

    /// Decides how the scan goes on, and returns what is to be appended now. `wait` limits how long
    /// a member that lags may hold a trim back.
    pub(crate) fn plan(
        &mut self,
        view: &LeaderView<'_>,
        tally: &Tally,
        wait: &mut MemberWait,
    ) -> Vec<Proposal> {
        let catalog = view.catalog;
        self.check(catalog);
        // The corrupt entries before the first one that may hold something live.
        let dead_corrupt = tally.dead_prefix(view.corrupt.iter().copied());
        let goal = dead_corrupt.last().copied();
        self.observe(view, goal);
        self.plan_rescue(view, tally);
        self.check(catalog);

        // No job can read a corrupt entry, but the census has shown that these hold nothing live.
        let next = self.next_slice(catalog, view.log.first_index()).map(|slice| *slice.start());
        if let Some(next) = next.filter(|next| dead_corrupt.contains(next)) {
            let passed = (next..).take_while(|index| dead_corrupt.binary_search(index).is_ok());
            return self.pass(catalog, passed.map(|index| (index, None)));
        }

        if view.node.is_trimming {
            return Vec::new();
        }
        if let Some(trim) = self.propose_trim(view, goal, wait) {
            return vec![trim];
        }
        if matches!(self.stage, CleanerStage::Blocked(_)) && view.has_room {
            self.begin_copying(view, tally, goal);
        }
        Vec::new()
    }

    /// Returns the entry that an operator wants cleaned, unless it is trimmed already.
    fn wanted_index(&self, view: &LeaderView<'_>) -> Option<u64> {
        (self.wanted >= view.log.first_index()).then_some(self.wanted)
    }

    /// Returns the trim that is due: for space, for the corrupt entry `goal`, or for an operator.
    fn propose_trim(
        &mut self,
        view: &LeaderView<'_>,
        goal: Option<u64>,
        wait: &mut MemberWait,
    ) -> Option<Proposal> {
        let for_space = self.plan_trim(view, wait);
        // No member can get past the corrupt entry, so its trim waits for none.
        let corrupt = goal.filter(|goal| *goal <= self.secured);
        let for_operator = self.wanted_index(view).filter(|index| {
            *index <= self.secured && view.head_fits() && !self.awaits_member(view, *index)
        });
        let last = for_space.max(corrupt).max(for_operator)?;
        if !view.node.knows_head || view.log.header(last).is_none() {
            return None;
        }
        assert!(last <= self.secured, "entry {last} holds no live batch without a copy");
        self.partly_deleted.retain(|_, span| view.catalog.is_live(span));
        Some(Proposal::Trim { last, corrupt })
    }

    /// Begins a step of copying, if space, the corrupt entry `goal` or an operator calls for one.
    fn begin_copying(&mut self, view: &LeaderView<'_>, tally: &Tally, goal: Option<u64>) {
        let last_segment = view.segments.get(step_segments(view) - 1);
        let step_end = last_segment.map_or(u64::MAX, |segment| segment.index);
        let for_goal = goal.max(self.wanted_index(view)).map(|goal| goal.min(step_end));
        // Only entries before that of the last request, `changed`, are copied for space (rule 6).
        let for_space =
            if self.scanned < view.catalog.changed { self.plan_copies(view, tally) } else { None };
        if let Some(until) = for_space.max(for_goal)
            && until > self.scanned
        {
            self.stage = CleanerStage::Copying { until, waiting: Vec::new() };
        }
    }

    /// Takes note of what has happened since the last call. `goal` is the last corrupt entry to get
    /// rid of.
    fn observe(&mut self, view: &LeaderView<'_>, goal: Option<u64>) {
        let is_urgent = self.is_short_of_space(view) || goal.is_some();
        self.secure(view.catalog);
        self.choose_sizes(view);
        if view.node.refuses_records {
            self.refused_at = view.log.last_index();
        }
        let last_full = view.segments.last().map_or(0, |end| end.index);
        self.end = last_full.max(goal.unwrap_or(0)).max(self.wanted);
        self.review_stage(view);
        let catches_up = self.follow_slowest(view);
        self.is_paused = catches_up && !is_urgent;
    }

    /// Returns whether some copies are in no entry yet.
    const fn has_waiting_copies(&self) -> bool {
        matches!(&self.stage, CleanerStage::Copying { waiting, .. } if !waiting.is_empty())
    }

    /// Moves `secured` as far as the copies are applied. The catalog's `cleaned` says how far that
    /// is, also for the copies of an earlier leader.
    fn secure(&mut self, catalog: &Catalog) {
        if catalog.index() >= self.awaited && !self.has_waiting_copies() {
            self.secured = self.scanned;
        }
        self.secured = self.secured.max(catalog.cleaned);
    }

    /// Fits the entries and the groups of copies to the segments and to the free space.
    fn choose_sizes(&mut self, view: &LeaderView<'_>) {
        self.entry_bytes = match usize::try_from(view.sizes.segment) {
            Ok(segment) if segment > RELOCATE_BYTES => RELOCATE_BYTES.min(segment / ENTRY_PART),
            // An entry that exceeds a segment gets one of its own size.
            Ok(_) | Err(_) => RELOCATE_BYTES,
        };
        // A group has a quarter of a segment, but one entry at least and `GROUP_BYTES` at most.
        let quarter = usize::try_from(view.sizes.segment / 4).unwrap_or(usize::MAX);
        let has_space = !view.sizes.is_nearly_full() && !self.follows_refusal(view);
        self.group_bytes = has_space.then(|| quarter.clamp(self.entry_bytes, GROUP_BYTES));
    }

    /// Goes back to skipping if the blocking batch has died, or if copies no longer fit.
    fn review_stage(&mut self, view: &LeaderView<'_>) {
        match &self.stage {
            CleanerStage::Blocked(span) if !view.catalog.is_live(span) => {
                self.stage = CleanerStage::Skipping;
            }
            CleanerStage::Copying { until, .. } if view.has_room => self.end = self.end.max(*until),
            // Without room for copies, the scan still passes the batches that die.
            CleanerStage::Copying { .. } => {
                if self.has_waiting_copies() {
                    self.scanned = self.secured;
                }
                self.stage = CleanerStage::Skipping;
                self.duplicates = Duplicates::NONE;
            }
            CleanerStage::Skipping | CleanerStage::Blocked(_) => {}
        }
    }

    /// Notes the progress of the slowest member. Returns whether it is catching up from far behind.
    fn follow_slowest(&mut self, view: &LeaderView<'_>) -> bool {
        if self.slowest != view.node.slowest {
            self.slowest = view.node.slowest;
            self.slowest_moved_at = view.node.now;
        }
        // It is far behind if it lacks the end of the last but one full segment. A member that
        // falls behind a trim has to download all live records again.
        view.segments.iter().nth_back(1).is_some_and(|end| self.awaits_member(view, end.index))
    }

    /// Returns whether a member lacks an entry, and makes progress.
    fn awaits_member(&self, LeaderView { node, .. }: &LeaderView<'_>, index: u64) -> bool {
        node.slowest < index && node.now.saturating_sub(self.slowest_moved_at) < PROGRESS_TIMEOUT
    }

    /// Returns whether so much is dead that cleaning goes on, and nothing is in its way.
    pub(super) fn can_free(&self, view: &LeaderView<'_>, tally: &Tally) -> bool {
        view.has_room
            && view.corrupt.is_empty()
            && view.head_fits()
            && self.scanned < view.catalog.changed
            && self.plan_copies(view, tally).is_some()
    }

    /// Returns whether this disk will soon be full, or the disks have been full.
    pub(crate) fn is_short_of_space(&self, view: &LeaderView<'_>) -> bool {
        view.sizes.is_short() || self.follows_refusal(view)
    }

    /// Returns whether a rescue goes on, or records were refused within the last round and a disk
    /// is still full. A full minority alone is no reason for all nodes to copy.
    fn follows_refusal(&self, view: &LeaderView<'_>) -> bool {
        self.rescue.is_some()
            || self.refused_at >= view.log.first_index() && view.node.has_full_peers
    }

    /// Returns the last entry of the segments that a trim should remove now.
    fn plan_trim(&self, view: &LeaderView<'_>, wait: &mut MemberWait) -> Option<u64> {
        // All counts here are numbers of segments, from the oldest on.
        let step_count = step_segments(view);
        let secured_count = view.count_up_to(self.secured);
        // If the head cannot hold all remembered requests, their entries have to stay.
        let trimmable_count = view.count_with_head(secured_count);
        let ready_count = if trimmable_count < step_count { 0 } else { trimmable_count };
        // An operator waits for `tercet clean`, so a stalled member gets a shorter timeout.
        let is_hurried =
            self.wanted >= view.log.first_index() && !self.awaits_member(view, self.secured);
        let count = if is_hurried { ready_count } else { wait.limit(view, ready_count) };
        if count < step_count {
            return None;
        }
        let last = view.segments[count - 1].index;
        (last >= view.log.first_index()).then_some(last)
    }

    /// Returns the size of all streams, and what plain records take beyond the catalog's average.
    fn live_bytes(&self, view: &LeaderView<'_>) -> u64 {
        // The excess is an estimate, and must not keep a full disk from being cleaned.
        let is_full = view.node.is_full || view.node.refuses_records;
        let excess = self.plain.excess().bytes_from(view.catalog.default_seqs().start);
        view.catalog.live_bytes().saturating_add(if is_full { 0 } else { excess })
    }

    /// Returns the written bytes of the log that a round would free.
    fn dead_bytes(&self, view: &LeaderView<'_>, tally: &Tally) -> u64 {
        // Small batches count for several times the bytes that their copies take.
        view.sizes.used.saturating_sub(self.live_bytes(view).saturating_sub(tally.overcount()))
    }

    /// Begins or ends a rescue. While records are refused, fewer dead bytes than usual are worth
    /// one round through the log.
    fn plan_rescue(&mut self, view: &LeaderView<'_>, tally: &Tally) {
        let dead = self.dead_bytes(view, tally);
        let sizes = &view.sizes;
        // A rescue must free half of a usual step, and half a segment.
        let gain_min = sizes.files / PART / 2 + sizes.segment / 2;
        let live = view.catalog.live_bytes();
        let is_over =
            |round: &mut RescueRound| round.last_index < view.log.first_index() || dead < gain_min;
        self.dead_min = match self.rescue.take_if(is_over) {
            // The round may have copied what was deleted meanwhile, and another one would free
            // that.
            Some(round) => dead.saturating_sub(round.live_bytes.saturating_sub(live)),
            None => self.dead_min.min(dead),
        };
        if view.node.refuses_records && self.rescue.is_none() && dead > self.dead_min + gain_min {
            self.rescue = Some(RescueRound { last_index: view.catalog.index(), live_bytes: live });
        }
    }

    /// Returns the index up to which live batches are worth copying now.
    fn plan_copies(&self, view: &LeaderView<'_>, tally: &Tally) -> Option<u64> {
        let overdue = self.overdue_bytes(view, tally)?;
        let overdue_count = view.count_with(overdue).min(view.segments.len());
        let count = overdue_count.max(step_segments(view));
        view.segments.get(count - 1).map(|end| end.index)
    }

    /// Returns by how much the log is too large, or `None` if too little is dead for any copying.
    fn overdue_bytes(&self, view: &LeaderView<'_>, tally: &Tally) -> Option<u64> {
        let sizes = &view.sizes;
        let live = self.live_bytes(view);
        let is_short = self.is_short_of_space(view);
        let dead_max = sizes.dead_max(live, is_short);
        if is_short {
            let is_due = self.dead_bytes(view, tally) > dead_max || self.rescue.is_some();
            // With 0, the caller copies one step. The reserve has no room for more.
            return is_due.then_some(0);
        }
        let dead = sizes.used.saturating_sub(live);
        let of_dead = dead.checked_sub(dead_max);
        // Large batches leave up to half of each segment unused, and so do their copies. So even a
        // clean log may occupy twice its live bytes, and the limit lies above that, at 7/3.
        let files_max = (live / 3).saturating_mul(7).saturating_add(sizes.reserve());
        let of_files = sizes.occupied.checked_sub(files_max);
        of_dead.max(of_files)
    }

    /// Returns the entries to scan next, if the scan may go on.
    pub(crate) fn next_slice(
        &self,
        catalog: &Catalog,
        first_index: u64,
    ) -> Option<RangeInclusive<u64>> {
        let next = first_index.max(self.scanned.max(catalog.cleaned) + 1);
        let waits = match self.stage {
            CleanerStage::Skipping => false,
            CleanerStage::Blocked(_) => true,
            CleanerStage::Copying { until, .. } => self.is_paused && next <= until,
        };
        (!waits && catalog.index() >= self.awaited).then(|| next..=self.end.min(catalog.index()))
    }

    /// Scans the entries that a job has read, unless the scan has moved meanwhile. Returns the
    /// entries with the copies that are due.
    pub(crate) fn scan(
        &mut self,
        catalog: &Catalog,
        first_index: u64,
        entries: &[Entry],
    ) -> Vec<Proposal> {
        let next = self.next_slice(catalog, first_index).map(|slice| *slice.start());
        if next.is_none() || next != entries.first().map(|entry| entry.header.index) {
            return Vec::new();
        }
        self.pass(catalog, entries.iter().map(|entry| (entry.header.index, Some(entry))))
    }

    /// Moves the scan over the next entries. `None` stands for one that holds nothing live.
    fn pass<'a>(
        &mut self,
        catalog: &Catalog,
        entries: impl Iterator<Item = (u64, Option<&'a Entry>)>,
    ) -> Vec<Proposal> {
        let entry_bytes = self.group_bytes.map(|_| self.entry_bytes);
        // `until` is 0 unless a step is being copied, so that any live batch blocks the scan.
        let (until, mut waiting) = match std::mem::replace(&mut self.stage, CleanerStage::Skipping)
        {
            CleanerStage::Copying { until, waiting } => (until, waiting),
            CleanerStage::Skipping | CleanerStage::Blocked(_) => (0, Vec::new()),
        };
        // A record that was deleted meanwhile must not get a later copy, which `tercet clean` would
        // miss.
        waiting.retain(|(span, _)| catalog.is_live(span));
        let mut proposals = Vec::new();
        let mut waiting_bytes = bytes_of(&waiting);
        for (index, entry) in entries {
            let mut live = entry.map_or_else(Vec::new, |entry| live_batches(catalog, entry));
            live.retain(|(span, _)| !self.duplicates.is_copied(index, span));
            self.scanned = index - 1;
            if index > until
                && let Some((span, _)) = live.first()
            {
                self.stage = CleanerStage::Blocked(*span);
                break;
            }
            // A full group is appended. It states that all before this entry is copied.
            if waiting_bytes + bytes_of(&live) > self.group_bytes.unwrap_or(self.entry_bytes) {
                proposals.extend(relocate(self.scanned, std::mem::take(&mut waiting), entry_bytes));
                waiting_bytes = 0;
            }
            waiting_bytes += bytes_of(&live);
            let body_bytes = entry.map_or(0, |entry| entry.body().len());
            self.passed_dead_bytes += body_bytes.saturating_sub(bytes_of(&live)) as u64;
            self.note_copies(catalog, entry, &live);
            waiting.extend(live);
            self.scanned = index;
        }
        if self.scanned < until {
            self.stage = CleanerStage::Copying { until, waiting };
        } else {
            proposals.extend(relocate(self.scanned, waiting, entry_bytes));
        }
        self.check(catalog);
        proposals
    }

    /// Notes, for the batches of an entry that get copies, their true sizes, whether they begin
    /// with deleted records, and whether the log may have them twice.
    fn note_copies(&mut self, catalog: &Catalog, entry: Option<&Entry>, copies: &Copies) {
        for (span, bytes) in copies {
            self.plain.note(catalog, span, bytes.len());
            if span.first_seq < catalog.extent(span.stream).cut.first_seq {
                self.partly_deleted.insert(span.stream, *span);
            }
        }
        let cleaned = entry.and_then(EntryBody::of).and_then(|body| body.cleaned);
        self.duplicates.note(cleaned, copies, catalog.index());
    }

    /// Records that an entry with copies is in the log.
    pub(crate) const fn note_appended(&mut self, index: u64) {
        self.awaited = index;
        self.copy_bytes = RELOCATE_BYTES;
    }

    /// Records that an entry with so many bytes of copies was not appended. The scan begins again,
    /// from what the applied copies state.
    pub(crate) fn take_back(&mut self, bytes: usize, last_index: u64) {
        *self = Self {
            copy_bytes: bytes.max(RELOCATE_BYTES),
            refused_at: self.refused_at,
            wanted: self.wanted,
            rescue: self.rescue,
            dead_min: self.dead_min,
            partly_deleted: std::mem::take(&mut self.partly_deleted),
            ..Self::new(last_index)
        };
    }
}

/// Returns how many segments one step removes at least.
fn step_segments(view: &LeaderView<'_>) -> usize {
    view.count_with(step_bytes(view))
}

/// Returns how many bytes one step removes at least. Each trim costs a head, so that is a sixteenth
/// of the log (`PART`) if the copies have room, and never less than three heads (`HEAD_TIMES`).
fn step_bytes(LeaderView { sizes, .. }: &LeaderView<'_>) -> u64 {
    // The free space of the fullest disk that commits need, with a margin of two segments.
    let room = (sizes.spare - sizes.shortfall).min(sizes.room).saturating_sub(2 * sizes.segment);
    (sizes.files / PART).min(room).max(HEAD_TIMES * sizes.head)
}
