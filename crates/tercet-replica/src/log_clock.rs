//! The log's own time, which does not depend on the time of day of any machine.

use std::time::Duration;

use tercet_raft::Time;

/// A clock that measures log time in milliseconds. Log time is 0 when the log begins, and each
/// entry carries the log time at which it was made.
///
/// A leader adds the time that its monotonic clock has measured since the last entry, and the next
/// leader continues from there. So a wrong time of day cannot make the log forget a request too
/// early or too late. Log time is paused while no node runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogClock {
    ms: u64,
    /// The time at which the log time was `ms`.
    at: Time,
    /// The latest log time in an entry. A restart goes on from there.
    logged_ms: u64,
}

impl LogClock {
    /// No log reaches this time. A later one is refused when it arrives, so that sums cannot overflow.
    pub(crate) const MS_MAX: u64 = u64::MAX / 4;

    /// Returns the clock of an empty log.
    pub(crate) const fn new(now: Time) -> Self {
        Self { ms: 0, at: now, logged_ms: 0 }
    }

    /// Returns the log time at `now`, in milliseconds.
    pub(crate) fn read(&self, now: Time) -> u64 {
        self.ms + u64::try_from(now.since(self.at).as_millis()).unwrap_or(0)
    }

    /// Moves the clock forward to the log time of an entry, if the clock is behind it.
    pub(crate) fn note(&mut self, entry_ms: u64, now: Time) {
        if entry_ms > self.read(now) {
            (self.ms, self.at) = (entry_ms, now);
        }
        self.logged_ms = self.logged_ms.max(entry_ms);
    }

    /// Returns the time that no entry states yet, and that a restart would forget.
    pub(crate) fn unlogged(&self, now: Time) -> Duration {
        Duration::from_millis(self.read(now).saturating_sub(self.logged_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_on_from_the_latest_entry_and_never_back() {
        let start = Time(5_000_000);
        let after = |ms| start.after(Duration::from_millis(ms));
        let mut clock = LogClock::new(start);
        assert_eq!(clock.read(after(30)), 30);
        clock.note(1000, after(30));
        assert_eq!(clock.read(after(40)), 1010);
        clock.note(500, after(40));
        assert_eq!(clock.read(after(40)), 1010, "an older entry changes nothing");
    }

    /// The clock must keep its fractions of a millisecond, because many entries may follow each
    /// other within one millisecond.
    #[test]
    fn no_part_of_a_millisecond_is_lost() {
        let mut clock = LogClock::new(Time(0));
        for us in (0..1_000_000).step_by(7) {
            let now = Time(us);
            clock.note(clock.read(now), now);
        }
        assert_eq!(clock.read(Time(1_000_000)), 1000);
    }
}
