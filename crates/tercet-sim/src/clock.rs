//! The simulated clock of a node, which can run fast, run slowly or stop.

use tercet_raft::Time;

/// The rate of a correct clock, in thousandths of the world's time.
const RIGHT: u64 = 1000;

/// A node's monotonic clock. It never jumps: a new rate applies from the current reading on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The reading of this clock at `since`, in microseconds.
    said: u64,
    /// The world's time when the rate last changed, in microseconds.
    since: u64,
    /// The rate, in thousandths of the world's time. At 0 the clock is stopped.
    permille: u64,
}

impl Default for Clock {
    fn default() -> Self {
        Self { said: 0, since: 0, permille: RIGHT }
    }
}

impl Clock {
    /// Returns what this clock reads at a time of the world.
    pub(crate) const fn local(&self, now: Time) -> Time {
        Time(self.said + now.0.saturating_sub(self.since) * self.permille / RIGHT)
    }

    /// Returns the world's time at which this clock will read `local`, or `None` if it never will.
    pub(crate) const fn global(&self, local: Time) -> Option<Time> {
        let ahead = local.0.saturating_sub(self.said);
        if ahead == 0 {
            return Some(Time(self.since));
        }
        if self.permille == 0 {
            return None;
        }
        Some(Time(self.since + (ahead * RIGHT).div_ceil(self.permille)))
    }

    /// Runs as fast as the fastest of these clocks from now on, and never slower than a correct one.
    pub(crate) fn keep_up_with(&mut self, now: Time, others: impl Iterator<Item = Self>) {
        self.set_rate(now, others.map(|other| other.permille).fold(RIGHT, u64::max));
    }

    pub(crate) fn set_rate(&mut self, now: Time, permille: u64) {
        *self = Self { said: self.local(now).0, since: now.0, permille };
    }
}

#[cfg(feature = "unit-tests")]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn a_clock_goes_on_from_where_it_is() {
        let mut clock = Clock::default();
        assert_eq!((clock.local(Time(500)), clock.global(Time(900))), (Time(500), Some(Time(900))));
        clock.set_rate(Time(1_000), 2_000);
        assert_eq!(clock.local(Time(1_500)), Time(2_000));
        assert_eq!(clock.global(Time(2_001)), Some(Time(1_501)), "not before it says so");
        clock.set_rate(Time(1_500), 0);
        assert_eq!((clock.local(Time(9_000)), clock.global(Time(2_001))), (Time(2_000), None));
        assert_eq!(clock.global(Time(2_000)), Some(Time(1_500)), "it says so already");
        clock.set_rate(Time(9_000), 500);
        assert_eq!(clock.global(Time(2_001)), Some(Time(9_002)));
        assert_eq!(clock.local(Time(9_002)), Time(2_001));
    }
}
