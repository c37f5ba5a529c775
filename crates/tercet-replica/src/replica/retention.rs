//! Retention: a leader trims the log by itself when the log is older, larger or longer than its
//! configuration allows. No record goes that a limit of age or number keeps. Mostly whole segments go,
//! because only that frees space. A quiet log fills no segment, and is trimmed by the record.

use std::time::Duration;

use tercet_raft::{Index, Input, NodeSet, RoleKind, Time};
use tercet_wal::{Disk, SegmentEnd, WalError};

use super::{Incoming, Log, Phase, Replica};
use crate::config::Retention;
use crate::dedup::KEPT_MS;
use crate::error::Fatal;
use crate::io::{ReadError, Submit};
use crate::log_clock::LogClock;
use crate::log_head::HEAD_BYTES_MAX;
use crate::streams::catalog::DEFAULT_ID;
use crate::streams::index::Bounds;

/// The time between two checks of age and number. The size is checked all the time, because a log can
/// grow by much within a minute.
const INTERVAL: Duration = Duration::from_mins(1);
/// A trim must delete at least this part of the segments, because each trim has its cost.
const PART: usize = 16;
/// A quiet log is trimmed when it exceeds a limit of age or number by this part of the limit.
const EXCESS: u32 = 8;
/// A trim for size frees at least this many times what its head takes, or it would cause the next one.
const HEAD_TIMES: u64 = 3;
/// The longest time for which a leader keeps entries for a node that is being filled.
const PATIENCE: Duration = Duration::from_hours(1);
/// A quiet log gets the leader's time this many times within its shortest limit of age.
const STAMPS_PER_AGE: u32 = 64;
/// The shortest and the longest time between two such entries.
const STAMP_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_mins(10));

/// When a leader checks what it keeps, and how long it has kept more.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionTimer {
    check_at: Time,
    /// The next check whether the log needs the time.
    stamp_at: Time,
    /// The node for which the leader keeps more, because the node is being filled.
    wait: Option<Wait>,
}

/// A leader waits for the node that is furthest behind.
#[derive(Clone, Copy, Debug)]
struct Wait {
    since: Time,
    /// The last index on the node's disk.
    stored: Index,
    /// When `stored` changed.
    moved_at: Time,
}

impl RetentionTimer {
    pub(super) const fn new(now: Time) -> Self {
        Self { check_at: now, stamp_at: now, wait: None }
    }

    /// Records that nothing is to be trimmed, so that the next wait for a node begins anew.
    pub(super) const fn stop_waiting(&mut self) {
        self.wait = None;
    }
}

impl<D: Disk> Replica<D> {
    /// Trims the log if this node leads, and its log exceeds the limits.
    pub(super) fn enforce_retention(&mut self, now: Time) -> Result<(), Fatal> {
        self.stamp_quiet_log(now)?;
        let mut limits = self.config.retention;
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        if log.raft.role() != RoleKind::Leader || log.awaits_trim() || log.streams().is_some() {
            return Ok(());
        }
        if now >= log.retention.check_at {
            log.retention.check_at = now.after(INTERVAL);
        } else {
            limits = Retention { bytes: limits.bytes, ..Retention::default() };
        }
        if limits == Retention::default() {
            return Ok(());
        }
        let before = log.first_to_keep(now, &limits, self.connected);
        let Some(before) = before.or_else(|| log.first_of_quiet_log(now, &limits, self.connected))
        else {
            return Ok(());
        };
        let time_of_day_ms = log.encoder.time_of_day_ms;
        self.submit(now, time_of_day_ms, vec![Submit::own_trim(before)])
    }

    /// Appends a no-op now and then while records wait for a limit of age. Only entries carry the log
    /// time, so each restart would make the records of a quiet log younger.
    fn stamp_quiet_log(&mut self, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let (unlogged, (shortest, longest)) = (log.log_clock.unlogged(now), STAMP_INTERVAL);
        let is_idle = log.raft.role() == RoleKind::Leader && log.applied == log.wal.last_index();
        if !is_idle || unlogged < shortest || now < log.retention.stamp_at {
            return Ok(());
        }
        log.retention.stamp_at = now.after(shortest);
        let age = log.shortest_age(self.config.retention.age);
        let is_due = age.is_some_and(|age| unlogged >= (age / STAMPS_PER_AGE).min(longest));
        // The last bytes of a full disk are for votes and trims.
        if is_due && log.wal.has_space_for(1, 0, true) {
            self.step(now, Input::AppendNoop, Incoming::default())?;
        }
        Ok(())
    }

    /// Returns the sequence number of the first record that is not older than `age`, in the log's
    /// own time. If all are older, it is the next sequence number.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or if the answer depends on a corrupt entry.
    pub fn first_since(&self, now: Time, age: Duration) -> Result<u64, ReadError> {
        let Some(log) = self.log() else { return Ok(1) };
        log.first_since(now, age)
    }
}

impl<D: Disk> Log<D> {
    /// Returns the shortest limit of age among the streams that hold records.
    fn shortest_age(&self, of_default: Option<Duration>) -> Option<Duration> {
        let named = self.catalog().into_iter().flat_map(|catalog| catalog.by_id(DEFAULT_ID + 1));
        named
            .filter(|(_, stream)| stream.extent.cut.first_seq < stream.extent.next_seq)
            .filter_map(|(_, stream)| stream.extent.retention.age)
            .chain(of_default.filter(|_| self.first_of_default() < self.applied_next_seq))
            .min()
    }

    /// Returns the log time of an entry. A corrupt one counts as young as the next intact one.
    pub(super) fn latest_time_of(&self, index: u64) -> Result<u64, WalError> {
        let intact = (index..=self.wal.last_index()).find(|index| !self.wal.is_faulty(*index));
        intact.map_or(Ok(LogClock::MS_MAX), |index| Ok(self.wal.header(index)?.time_ms))
    }

    fn first_since(&self, now: Time, age: Duration) -> Result<u64, ReadError> {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let since_ms = self.log_clock.read(now).saturating_sub(age_ms);
        if self.catalog().is_some() {
            let bounds =
                Bounds { seq: self.first_of_default(), log_ms: since_ms, ..Bounds::default() };
            let found = self.find_applied(bounds).ok_or(ReadError::Repairing)?;
            let seen = self.catalog().and_then(|catalog| catalog.get(bounds.stream));
            return Ok(found
                .map_or(seen.map_or(1, |stream| stream.extent.next_seq), |span| span.first_seq));
        }
        let first = self.wal.first_index();
        let (mut low, mut high) = (first, self.applied + 1);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.latest_time_of(middle)? < since_ms {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        if self.wal.is_faulty(low) {
            return Err(ReadError::Damaged { index: low });
        }
        if low == first {
            return Ok(self.first_seq);
        }
        Ok(self.wal.header(low - 1)?.next_seq())
    }

    /// Returns the first record to keep, if the log is well beyond a limit of age or number.
    fn first_of_quiet_log(&self, now: Time, limits: &Retention, connected: NodeSet) -> Option<u64> {
        if self.requests.table().bytes() > HEAD_BYTES_MAX {
            return None;
        }
        let by_age = limits.age.and_then(|age| {
            let overdue = self.first_since(now, age.saturating_add(age / EXCESS)).ok()?;
            self.first_since(now, age).ok().filter(|_| overdue > self.first_seq)
        });
        let by_records = limits.records.and_then(|records| {
            let before = self.applied_next_seq.checked_sub(records)?;
            (before > self.first_seq + records / u64::from(EXCESS)).then_some(before)
        });
        let before = by_age.max(by_records)?;
        let last = match before < self.applied_next_seq {
            true => self.wal.index_of_record(before).ok()? - 1,
            false => self.applied,
        };
        // A node that is being filled would have to begin again.
        (self.slowest_awaited(connected).0 >= last).then_some(before)
    }

    /// Returns the first record to keep, if enough segments exceed the limits.
    fn first_to_keep(&mut self, now: Time, limits: &Retention, connected: NodeSet) -> Option<u64> {
        let mut ends = self.wal.segment_ends();
        ends.truncate(ends.partition_point(|end| end.index <= self.applied));
        let log_ms = self.log_clock.read(now);
        let count_older = |age_ms: u64| self.count_older(&ends, log_ms, age_ms);
        let is_beyond = |end: &SegmentEnd, records: u64| {
            let header = self.wal.header(end.index);
            header.is_ok_and(|last| last.next_seq() + records <= self.applied_next_seq)
        };
        let by_age = limits
            .age
            .map_or(0, |age| count_older(u64::try_from(age.as_millis()).unwrap_or(u64::MAX / 2)));
        let by_records =
            limits.records.map_or(0, |records| ends.partition_point(|end| is_beyond(end, records)));
        let by_size = limits.bytes.map_or(0, |bytes_max| self.count_too_many(&ends, bytes_max));
        let mut count = by_age.max(by_records).max(by_size);
        if self.requests.table().bytes() > HEAD_BYTES_MAX {
            // The head may have no room for all requests. So only entries go whose requests are
            // forgotten.
            count = count.min(count_older(KEPT_MS));
        }
        if count == 0 {
            self.retention.wait = None;
            return None;
        }
        count = count.min(self.count_unneeded(now, &ends[..count], connected));
        if count == 0 || count * PART <= ends.len() {
            return None;
        }
        let last = self.wal.header(ends[count - 1].index).ok()?;
        Some(last.next_seq()).filter(|first| *first > self.first_seq)
    }

    /// Returns how many of these segments are older than `age_ms` at the log time `log_ms`.
    pub(super) fn count_older(&self, ends: &[SegmentEnd], log_ms: u64, age_ms: u64) -> usize {
        ends.partition_point(|end| {
            self.latest_time_of(end.index)
                .is_ok_and(|last_ms| last_ms.saturating_add(age_ms) < log_ms)
        })
    }

    /// Returns the last index that all peers have which a trim should wait for.
    pub(super) fn slowest_awaited(&self, connected: NodeSet) -> Index {
        let peers = self.raft.stored_on_peers().into_iter();
        let awaited = peers.filter(|(peer, _)| connected.contains(*peer) && !self.spares(*peer));
        awaited.map(|(_, stored)| stored).min().unwrap_or(Index(u64::MAX))
    }

    /// Returns how many segments have to go for a limit of size. The next segment counts, because
    /// its file is made in advance.
    fn count_too_many(&self, ends: &[SegmentEnd], bytes_max: u64) -> usize {
        let bytes = self.wal.bytes();
        let next = bytes / (ends.len() as u64 + 1);
        if bytes + next <= bytes_max {
            return 0;
        }
        let kept = (bytes_max - bytes_max / PART as u64).saturating_sub(next);
        let needed = ends.partition_point(|end| end.bytes_after > kept) + 1;
        let worth = self.requests.table().bytes() as u64 * HEAD_TIMES;
        let count = needed.max(ends.partition_point(|end| bytes - end.bytes_after < worth) + 1);
        // If that leaves too few records, the log has to exceed its limit for a while.
        let is_too_early =
            count > needed && ends.get(count - 1).is_none_or(|end| end.bytes_after < bytes_max / 2);
        if is_too_early { 0 } else { count.min(ends.len()) }
    }

    /// Returns how many of these segments no connected node needs. A leader does not wait for a node
    /// that makes no progress, for longer than [`PATIENCE`], or while its own disk is full.
    pub(super) fn count_unneeded(
        &mut self,
        now: Time,
        ends: &[SegmentEnd],
        connected: NodeSet,
    ) -> usize {
        let stored = self.slowest_awaited(connected);
        let unneeded = ends.partition_point(|end| end.index <= stored.0);
        if unneeded == ends.len() {
            self.retention.wait = None;
            return unneeded;
        }
        let wait = self.retention.wait.get_or_insert(Wait { since: now, stored, moved_at: now });
        if wait.stored != stored {
            (wait.stored, wait.moved_at) = (stored, now);
        }
        let is_moving = now.since(wait.moved_at) < INTERVAL && now.since(wait.since) < PATIENCE;
        if is_moving && !self.space.is_full() { unneeded } else { ends.len() }
    }
}
