//! Cleaning: a leader frees the space of dead batches, though live ones lie between them.
//!
//! It scans the log from its beginning. It passes dead batches, and stops at a live one until that dies
//! or enough of the log is dead to be worth copying. It trims the segments that it has passed.
//!
//! ```text
//!  base ≤ secured ≤ scanned ≤ catalog index
//!         │         └ each live batch up to here has a copy, perhaps still in memory or in flight
//!         └ the copies are applied, so a trim may remove all up to here
//! ```
//! The rules, each with its seeded bug:
//! 1. A batch is dead only if the applied catalog says so of all its records.
//! 2. A trim waits until the copies are applied, and its head holds the applied catalog.
//! 3. A copy is the same bytes, and changes no stream.
//! 4. Progress belongs to a term. The next leader goes on from what the applied copies state.
//! 5. Each node keeps a reserve, from which cleaning goes on when records are refused.
//! 6. Only entries before the last request are copied, so cleaning ends when requests do.
//!
//! A corrupt entry that no node can repair would stop the scan, backups and new members. If it holds
//! nothing live (`survey.rs`), the leader copies all that is live before it, and trims it.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Index, Time};
use tercet_wal::{Disk, Entry, EntryHeader, KIND_RELOCATE, SegmentEnd};

use super::Streams;
use crate::content::{KIND_NOOP, KIND_TRIM};
use crate::dedup::KEPT_MS;
use crate::error::Fatal;
use crate::io::Effect;
use crate::log_head::HEAD_BYTES_MAX;
use crate::record::records_of;
use crate::replica::submit::Prepared;
use crate::replica::{Log, Phase, Replica};
use crate::streams::batch::{BATCH_BYTES_MIN, Batch, NewRecords, OVERHEAD_BYTES, Span};
use crate::streams::catalog::Catalog;
use crate::streams::entry::Body;
use crate::streams::plain_sizes::{Excess, PlainSizes};

/// The size of the copies in one entry, unless one request was larger.
const RELOCATE_BYTES: usize = 256 << 10;
/// A trim removes at least this part of the log, because each one stores a head.
const PART: u64 = 16;
/// A trim removes at least this many times what its head takes, or it would cause the next one.
const HEAD_TIMES: u64 = 3;
/// A member that is far behind counts as catching up for this long after its last progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The sizes by which a leader decides on cleaning, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CleaningStatus {
    /// The sizes of all streams together.
    pub live_bytes: u64,
    /// The part of the segments that is written.
    pub used_bytes: u64,
    /// The copies that this node has appended since its start.
    pub relocated_bytes: u64,
    /// The files of the index.
    pub index_bytes: u64,
    /// The free space that cleaning needs, in addition to the reserve of the configuration.
    pub reserve_bytes: u64,
    /// The bytes of records whose deletion is enough to free this disk, if it is full.
    pub remedy_bytes: u64,
    /// The most that such records count for in the sizes of their streams.
    pub remedy_counted_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Cleaner {
    /// The index that the catalog must reach before the scan goes on: that of the last copies, or at first
    /// the end of the log, which may hold copies of the last leader.
    awaited: u64,
    scanned: u64,
    secured: u64,
    /// The end of the scan: that of the last sealed segment, or a later corrupt entry.
    end: u64,
    /// The index up to which live batches are copied.
    copies_until: u64,
    /// The live batch at which the scan has stopped.
    blocker: Option<Span>,
    /// The copies that are in no entry yet.
    copies: Vec<(Span, Bytes)>,
    /// The last index on the disk of the member that is furthest behind, and when that changed.
    slowest: (Index, Time),
    is_paused: bool,
    /// The space that the next entry with copies needs.
    copy_bytes: usize,
    /// The last index at the last moment at which records were refused.
    refused_at: u64,
    plain: PlainSizes,
}

impl Cleaner {
    pub(super) const fn new(last_index: u64) -> Self {
        Self {
            awaited: last_index,
            scanned: 0,
            secured: 0,
            end: 0,
            copies_until: 0,
            blocker: None,
            copies: Vec::new(),
            slowest: (Index::ZERO, Time(0)),
            is_paused: false,
            copy_bytes: RELOCATE_BYTES,
            refused_at: 0,
            plain: PlainSizes::NONE,
        }
    }

    /// Returns the first and the last entry to scan next, if the scan may go on.
    pub(super) fn next_slice(&self, catalog: &Catalog, first_index: u64) -> Option<(u64, u64)> {
        let next = first_index.max(self.scanned.max(catalog.cleaned) + 1);
        let copies = next <= self.copies_until;
        let waits =
            catalog.index() < self.awaited || self.blocker.is_some() || copies && self.is_paused;
        (!waits).then(|| (next, self.end.min(catalog.index())))
    }

    /// Gives up the planned copies, for lack of space. The scan still passes the batches that die.
    fn cancel_copies(&mut self) {
        self.copies_until = 0;
        if !std::mem::take(&mut self.copies).is_empty() {
            self.scanned = self.secured;
        }
    }

    /// Returns the body of an entry with the waiting copies, which complete those up to `scanned`.
    fn take_copies(&mut self) -> Option<Vec<u8>> {
        self.copies.sort_by_key(|(span, _)| (span.stream, span.first_seq));
        let mut body = self.scanned.to_le_bytes().to_vec();
        self.copies.iter().for_each(|(_, bytes)| body.extend_from_slice(bytes));
        self.copies.drain(..).next().map(|_| body)
    }

    /// Scans consecutive entries, and returns the bodies of the entries to append.
    fn scan(&mut self, catalog: &Catalog, entries: &[Entry]) -> Vec<Vec<u8>> {
        let size =
            |copies: &[(Span, Bytes)]| copies.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        let (mut bodies, mut waiting) = (Vec::new(), size(&self.copies));
        for entry in entries {
            let (index, live) = (entry.header.index, live_batches(catalog, entry));
            if let Some((span, _)) = live.first().filter(|_| index > self.copies_until) {
                self.blocker = Some(*span);
                break;
            }
            if waiting + size(&live) > RELOCATE_BYTES {
                bodies.extend(self.take_copies());
                waiting = 0;
            }
            waiting += size(&live);
            live.iter().for_each(|(span, bytes)| self.plain.note(catalog, span, bytes.len()));
            self.copies.extend(live);
            self.scanned = index;
        }
        if self.blocker.is_some() || self.scanned >= self.copies_until {
            bodies.extend(self.take_copies());
        }
        bodies
    }
}

/// Returns an entry without batches, which the scan takes in the place of a corrupt one.
fn blank(header: EntryHeader) -> Entry {
    Entry::new(&EntryHeader { kind: KIND_NOOP, record_count: 0, ..header }, &[])
}

/// Returns copies of the live batches of an entry. They share no memory with it, as they may wait for long.
fn live_batches(catalog: &Catalog, entry: &Entry) -> Vec<(Span, Bytes)> {
    if let Some(body) = Body::of(entry) {
        let live = body.batches().filter(|batch| catalog.is_live(&batch.span));
        return live.map(|batch| (batch.span, Bytes::copy_from_slice(batch.bytes))).collect();
    }
    let span = catalog.plain_span(&entry.header);
    if span.count == 0 || !catalog.is_live(&span) {
        return Vec::new();
    }
    let plain = records_of(entry).expect("checked when it arrived");
    let (mut copy, times) = (Vec::new(), (plain.time_of_day_ms, plain.time_of_day_ms));
    Batch::encode(&mut copy, &span, times, &plain.client, NewRecords::Values(&plain.values));
    vec![(span, copy.into())]
}

impl<D: Disk> Log<D> {
    /// Returns about how many bytes the catalog and the requests take in a head.
    fn head_bytes(&self) -> (usize, usize) {
        let (streams, positions) = self.catalog().map_or((0, 0), Catalog::bytes);
        let producers = self.catalog().map_or(0, |catalog| catalog.producers.bytes());
        (streams + positions + producers, self.requests.table().bytes())
    }

    fn head_size(&self) -> u64 {
        let (catalog, requests) = self.head_bytes();
        (catalog + requests).min(HEAD_BYTES_MAX) as u64
    }

    /// Returns the free space that cleaning needs: for the copies of one step, for the heads of one round,
    /// and for the segments that it cannot fill.
    pub(in crate::replica) fn cleaning_reserve(&self) -> u64 {
        self.wal.bytes() / PART + PART * self.head_size() + 4 * self.wal.segment_bytes()
    }

    /// Returns the free space above the reserve of the configuration.
    pub(in crate::replica) fn spare_bytes(&self) -> u64 {
        self.wal.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(self.wal.reserve_bytes()))
    }

    /// Returns whether this disk will soon be full, or records were refused within the last round and a
    /// disk still is. A full minority alone is no reason for all nodes to copy.
    pub(super) fn is_short_of_space(&self) -> bool {
        let leading = self.streams().and_then(|streams| streams.leading.as_ref());
        let has_refused = leading.is_some_and(|it| it.cleaner.refused_at >= self.wal.first_index());
        self.spare_bytes() / 2 < self.cleaning_reserve()
            || has_refused && !self.space.full_peers().is_empty()
    }

    fn has_room_for_copies(&self, bytes: usize) -> bool {
        !self.space.is_full() || self.wal.has_space_for(1, bytes, true)
    }

    /// Returns the number of these segments that have at least so many bytes together.
    fn count_with(&self, ends: &[SegmentEnd], bytes: u64) -> usize {
        let all = self.wal.bytes();
        ends.partition_point(|end| all - end.bytes_after < bytes) + 1
    }

    /// Returns how many bytes one step removes at least.
    fn step_bytes(&self) -> u64 {
        let room = self.spare_bytes().saturating_sub(2 * self.wal.segment_bytes());
        (self.wal.bytes() / PART).min(room).max(HEAD_TIMES * self.head_size())
    }

    /// Returns the index up to which live batches should be copied now.
    fn plan_copies(&self, catalog: &Catalog, excess: Excess, ends: &[SegmentEnd]) -> Option<u64> {
        // The excess is an estimate, and must not keep a full disk from being cleaned.
        let is_full = self.space.is_full() || self.refuses_records();
        let excess = if is_full { 0 } else { excess.bytes_from(self.first_of_default()) };
        let (live, reserve) =
            (catalog.live_bytes().saturating_add(excess), self.cleaning_reserve());
        let dead = self.wal.used_bytes().saturating_sub(live);
        let overdue = if self.is_short_of_space() {
            // Small batches count for several times the bytes that their copies take.
            let stored = live.saturating_sub(self.survey()?.tally.overcount());
            let dead = self.wal.used_bytes().saturating_sub(stored);
            // The reserve has room for the copies of one step only.
            (dead > reserve - 2 * self.wal.segment_bytes()).then_some(0)?
        } else {
            // Large batches leave up to half of each segment unused, and so do their copies.
            let files_max = (live / 3).saturating_mul(7).saturating_add(reserve);
            let of_files = self.wal.occupied_bytes().checked_sub(files_max);
            dead.checked_sub(live.saturating_add(reserve)).max(of_files)?
        };
        let least = self.count_with(ends, self.step_bytes());
        let count = self.count_with(ends, overdue).min(ends.len()).max(least);
        ends.get(count - 1).map(|end| end.index)
    }

    /// Returns the last entry of the segments that a trim should remove now.
    fn plan_trim(
        &mut self,
        now: Time,
        ends: &[SegmentEnd],
        connected: tercet_raft::NodeSet,
    ) -> Option<u64> {
        let (catalog_bytes, request_bytes) = self.head_bytes();
        let mut count = ends.len();
        if catalog_bytes + request_bytes > HEAD_BYTES_MAX {
            // The head may have no room for all requests. So only entries go whose requests are forgotten.
            count = self.count_older(ends, self.log_clock.read(now), KEPT_MS);
        }
        let least = self.count_with(ends, self.step_bytes());
        if count < least {
            self.retention.stop_waiting();
            return None;
        }
        count = self.count_unneeded(now, &ends[..count], connected);
        (count >= least).then(|| ends[count - 1].index).filter(|to| *to >= self.wal.first_index())
    }

    fn cleaner(&mut self) -> Option<(&mut Cleaner, &Catalog)> {
        let Streams { catalog, leading, .. } = self.streams.as_deref_mut()?;
        let is_own = self.raft.role() == tercet_raft::RoleKind::Leader && catalog.has_begun();
        let leading =
            leading.as_mut().filter(|leading| is_own && leading.term == self.raft.term().0)?;
        Some((&mut leading.cleaner, catalog))
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the sizes by which a leader decides on cleaning. They are 0 without a catalog.
    pub fn cleaning(&self) -> CleaningStatus {
        let Some((log, streams)) = self.log().and_then(|log| Some((log, log.streams()?))) else {
            return CleaningStatus::default();
        };
        // Cleaning leaves up to the reserve dead, and the rows of copied batches stay for up to a round.
        let reserve_bytes = log.cleaning_reserve();
        let needed = reserve_bytes.saturating_add(log.wal.reserve_bytes());
        let lacking = needed.saturating_sub(log.wal.free_bytes().unwrap_or(u64::MAX));
        let remedy_bytes = lacking.saturating_add(reserve_bytes + streams.index.bytes());
        let batches = streams.index.row_count().min(remedy_bytes / BATCH_BYTES_MIN);
        CleaningStatus {
            live_bytes: streams.catalog.live_bytes(),
            used_bytes: log.wal.used_bytes(),
            relocated_bytes: streams.relocated_bytes,
            index_bytes: streams.index.bytes(),
            reserve_bytes,
            remedy_bytes,
            remedy_counted_bytes: remedy_bytes.saturating_add(batches * OVERHEAD_BYTES),
        }
    }

    /// Decides how a leader's scan goes on, and trims what it has secured.
    pub(super) fn clean(&mut self, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let mut ends = log.wal.segment_ends();
        ends.truncate(ends.partition_point(|end| end.index <= log.applied));
        log.plan_census(now);
        let corrupt = log.dead_corrupt();
        let goal = corrupt.last().copied();
        let is_urgent = log.is_short_of_space() || goal.is_some();
        let (first_index, refused_at) =
            (log.wal.first_index(), log.refuses_records().then(|| log.wal.last_index()));
        let slowest = log.slowest_awaited(self.connected);
        let copy_bytes = log.cleaner().map_or(0, |(cleaner, _)| cleaner.copy_bytes);
        let has_room = log.has_room_for_copies(copy_bytes);
        let Some((cleaner, catalog)) = log.cleaner() else { return Ok(()) };
        if catalog.index() >= cleaner.awaited && cleaner.copies.is_empty() {
            cleaner.secured = cleaner.scanned;
        }
        cleaner.secured = cleaner.secured.max(catalog.cleaned);
        cleaner.refused_at = refused_at.unwrap_or(cleaner.refused_at);
        if !has_room {
            cleaner.cancel_copies();
        }
        let sealed = ends.last().map(|end| end.index);
        cleaner.end = sealed.max(goal).unwrap_or(0).max(cleaner.copies_until);
        cleaner.blocker.take_if(|span| !catalog.is_live(span));
        if cleaner.slowest.0 != slowest {
            cleaner.slowest = (slowest, now);
        }
        // A member that falls behind a trim has to download all live records again.
        let is_behind = ends.iter().nth_back(1).is_some_and(|end| slowest.0 < end.index);
        let catches_up = is_behind && now.since(cleaner.slowest.1) < PROGRESS_TIMEOUT;
        cleaner.is_paused = catches_up && !is_urgent;
        let (secured, scanned, excess) = (cleaner.secured, cleaner.scanned, cleaner.plain.excess());
        let may_copy = cleaner.blocker.is_some() && scanned < catalog.changed;
        let must_copy = goal.filter(|_| cleaner.blocker.is_some());
        let next = cleaner.next_slice(catalog, first_index).map(|(next, _)| next);
        let reached = next
            .into_iter()
            .flat_map(|next| next..)
            .take_while(|index| corrupt.binary_search(index).is_ok());
        let blanks: Vec<_> =
            reached.map_while(|index| log.wal.header(index).ok()).map(blank).collect();
        if !blanks.is_empty() {
            return self.scan(now, &blanks);
        }
        if log.awaits_trim() {
            return Ok(());
        }
        let removable = &ends[..ends.partition_point(|end| end.index <= secured)];
        // No member can get past the corrupt entry, so its trim waits for none.
        let passed = goal.filter(|goal| *goal <= secured);
        let to = log.plan_trim(now, removable, self.connected).max(passed);
        if let Some(body) = to.and_then(|to| log.head_body(to).ok()) {
            if self.propose_own(now, Prepared::of(KIND_TRIM, body))?
                && let Some(index) = passed
            {
                let text =
                    format!("the corrupt entry {index} holds no live record, and is trimmed");
                self.effects.push_back(Effect::info(text));
            }
            return Ok(());
        }
        let step = ends.get(log.count_with(&ends, log.step_bytes()) - 1);
        let until = log
            .catalog()
            .filter(|_| may_copy)
            .and_then(|catalog| log.plan_copies(catalog, excess, &ends))
            .max(must_copy.map(|goal| step.map_or(goal, |step| goal.min(step.index))));
        if let (Some(until), Some((cleaner, _))) =
            (until.filter(|until| has_room && *until > scanned), log.cleaner())
        {
            (cleaner.copies_until, cleaner.blocker) = (until, None);
        }
        Ok(())
    }

    /// Scans the entries that a job has read, and appends the copies that are due.
    pub(super) fn scan(&mut self, now: Time, entries: &[Entry]) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let first_index = log.wal.first_index();
        let Some((cleaner, catalog)) = log.cleaner() else { return Ok(()) };
        // Another term may have begun while the job ran.
        let is_next = |(next, _)| entries.first().is_some_and(|first| first.header.index == next);
        if !cleaner.next_slice(catalog, first_index).is_some_and(is_next) {
            return Ok(());
        }
        cleaner.scanned = entries[0].header.index - 1;
        for body in cleaner.scan(catalog, entries) {
            // A copy that cannot be written would block the deletions after it.
            let bytes = body.len();
            let has_room = self.log().is_some_and(|log| log.has_room_for_copies(bytes));
            let is_appended =
                has_room && self.propose_own(now, Prepared::of(KIND_RELOCATE, body))?;
            let Phase::Running(log) = &mut self.phase else { return Ok(()) };
            let last = log.wal.last_index();
            let Some((cleaner, _)) = log.cleaner() else { return Ok(()) };
            if !is_appended {
                // The next tick lets the scan begin again, from what the applied copies state.
                *cleaner = Cleaner {
                    copy_bytes: bytes.max(RELOCATE_BYTES),
                    refused_at: cleaner.refused_at,
                    ..Cleaner::new(last)
                };
                break;
            }
            (cleaner.awaited, cleaner.copy_bytes) = (last, RELOCATE_BYTES);
            log.streams.iter_mut().for_each(|streams| streams.relocated_bytes += bytes as u64);
        }
        Ok(())
    }
}
