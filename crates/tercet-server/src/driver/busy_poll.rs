//! Busy polling: before the driver thread sleeps, it polls for more inputs for a short time. The
//! next input is often already in flight, and waking a thread takes longer than polling.

use std::time::{Duration, Instant};

/// Decides whether the driver polls again or sleeps.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    time: Duration,
    looks: Looks,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Looks {
    /// No polling: nothing has arrived since the last sleep.
    Rests,
    /// Something has arrived. The polling time starts with the next poll, after the input was
    /// handled.
    Begins,
    /// Polling until this time.
    Until(Instant),
}

impl BusyPoll {
    /// Creates a policy that polls for `time` after each arrival. With zero it never polls.
    pub(crate) const fn new(time: Duration) -> Self {
        Self { time, looks: Looks::Rests }
    }

    /// Notes that an input has arrived from outside the driver.
    pub(crate) const fn note_arrival(&mut self) {
        self.looks = Looks::Begins;
    }

    /// Returns whether to poll again at once if nothing has arrived.
    pub(crate) fn looks_again(&mut self, now: Instant) -> bool {
        let until = match self.looks {
            Looks::Rests => return false,
            Looks::Begins => now + self.time,
            Looks::Until(until) => until,
        };
        let again = now < until;
        self.looks = if again { Looks::Until(until) } else { Looks::Rests };
        again
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MICRO: Duration = Duration::from_micros(1);

    #[test]
    fn it_looks_for_a_while_after_an_arrival_and_then_sleeps() {
        let mut now = Instant::now();
        let mut busy_poll = BusyPoll::new(50 * MICRO);
        assert!(!busy_poll.looks_again(now), "nothing has come yet");
        busy_poll.note_arrival();
        // The time that it takes to handle the input does not count.
        now += 300 * MICRO;
        assert!(busy_poll.looks_again(now));
        now += 49 * MICRO;
        assert!(busy_poll.looks_again(now));
        now += MICRO;
        assert!(!busy_poll.looks_again(now));
        assert!(!busy_poll.looks_again(now), "once is over, over");
        busy_poll.note_arrival();
        assert!(busy_poll.looks_again(now), "until the next");
    }

    #[test]
    fn without_time_it_never_looks() {
        let mut busy_poll = BusyPoll::new(Duration::ZERO);
        busy_poll.note_arrival();
        assert!(!busy_poll.looks_again(Instant::now()));
    }
}
