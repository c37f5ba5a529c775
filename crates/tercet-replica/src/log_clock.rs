//! The log's own time, which does not depend on the time of day of any machine.

use std::time::Duration;

use tercet_raft::Time;
use tercet_wal::EntryHeader;

use crate::content::KIND_NOOP;

/// A clock that measures log time in milliseconds. Log time is 0 when the log begins, and each
/// entry carries the log time at which it was made.
///
/// A leader adds the time that its monotonic clock has measured since the last entry, and the next
/// leader continues from there. So a wrong time of day cannot make the log forget a request too
/// early or too late. Log time is paused while no node runs.
///
/// Log time must never run faster than real time. So a follower takes the time of each new entry,
/// even if its own clock is ahead. Otherwise:
/// 1. n2 and n3 are down for a day, which only n1 counts.
/// 2. n2 leads, and appends a record.
/// 3. n1 leads. The record is a day old at once, and retention deletes it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogClock {
    ms: u64,
    /// The time at which the log time was `ms`.
    at: Time,
    /// The log time of the last entry. A restart goes on from there.
    logged_ms: u64,
    /// The index of the last entry that is not a no-op, and so may hold something that expires.
    last_aging: u64,
}

impl LogClock {
    /// No log reaches this time. A later one is refused when it arrives, so that sums cannot
    /// overflow.
    pub(crate) const MS_MAX: u64 = u64::MAX / 4;

    /// Returns the clock of an empty log.
    pub(crate) const fn new(now: Time) -> Self {
        Self { ms: 0, at: now, logged_ms: 0, last_aging: 0 }
    }

    /// Returns the log time at `now`, in milliseconds.
    pub(crate) fn read(&self, now: Time) -> u64 {
        self.ms + u64::try_from(now.since(self.at).as_millis()).unwrap_or(0)
    }

    /// Continues from the log time of an entry that was made before `now`.
    pub(crate) const fn set(&mut self, ms: u64, now: Time) {
        self.ms = ms;
        self.at = now;
        self.logged_ms = ms;
    }

    /// Records a new last entry whose time came from this clock. The clock is not set to that time,
    /// because it would lose a part of a millisecond with each entry.
    pub(crate) const fn note_own(&mut self, entry: &EntryHeader) {
        self.logged_ms = entry.time_ms;
        if entry.kind != KIND_NOOP {
            self.last_aging = entry.index;
        }
    }

    /// Continues from a new last entry that has come from a leader, or from the disk.
    pub(crate) const fn follow(&mut self, entry: &EntryHeader, now: Time) {
        self.set(entry.time_ms, now);
        self.note_own(entry);
    }

    /// Moves the clock forward to the time of a repaired entry, which the start could not read. It
    /// does not if a later entry holds something that expires, because that would age at once.
    pub(crate) fn note_repaired(&mut self, entry: &EntryHeader, now: Time) {
        if entry.index > self.last_aging && entry.time_ms > self.read(now) {
            self.follow(entry, now);
        }
    }

    /// Returns the time that no entry states yet, and that a restart would forget.
    pub(crate) fn unlogged(&self, now: Time) -> Duration {
        Duration::from_millis(self.read(now).saturating_sub(self.logged_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::KIND_RECORDS;

    fn entry(index: u64, kind: u8, time_ms: u64) -> EntryHeader {
        let (term, first_seq, record_count, flags, log_id, body_bytes, crc) = Default::default();
        EntryHeader {
            term,
            index,
            first_seq,
            record_count,
            kind,
            flags,
            log_id,
            time_ms,
            body_bytes,
            crc,
        }
    }

    #[test]
    fn it_goes_on_from_the_last_entry_even_if_it_was_ahead() {
        let mut clock = LogClock::new(Time(5_000));
        assert_eq!(clock.read(Time(35_000)), 30);
        clock.follow(&entry(1, KIND_NOOP, 1000), Time(40_000));
        assert_eq!(clock.read(Time(900_000)), 1860);
        clock.follow(&entry(2, KIND_NOOP, 1001), Time(900_000));
        assert_eq!(clock.read(Time(910_000)), 1011);
    }

    #[test]
    fn a_repair_ages_no_later_record() {
        for (kind, ms) in [(KIND_NOOP, 1000), (KIND_RECORDS, 0)] {
            let mut clock = LogClock::new(Time(0));
            clock.note_own(&entry(2, kind, 0));
            clock.note_repaired(&entry(1, KIND_RECORDS, 1000), Time(0));
            assert_eq!(clock.read(Time(0)), ms);
        }
    }

    /// The clock must keep its fractions of a millisecond, because many entries may follow each
    /// other within one millisecond.
    #[test]
    fn no_part_of_a_millisecond_is_lost() {
        let mut clock = LogClock::new(Time(0));
        for us in (0..1_000_000).step_by(7) {
            clock.note_own(&entry(us, KIND_RECORDS, clock.read(Time(us))));
        }
        assert_eq!(clock.read(Time(1_000_000)), 1000);
    }
}
