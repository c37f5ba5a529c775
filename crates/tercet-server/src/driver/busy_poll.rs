//! Busy polling: before the driver thread sleeps, it polls for more inputs for a short time. The
//! next input is often already in flight, and waking a thread takes longer than polling.
//!
//! That holds only while a core is free. A thread that yields to a busy program waits for whole time
//! slices, whereas a sleeping one is woken by its input. So a slow yield starts a backoff.

use std::time::{Duration, Instant};

/// A yield that takes this long has given the core to a busy thread.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// How long the driver does not poll after a slow yield.
const BACKOFF: Duration = Duration::from_secs(1);

/// Decides whether the driver polls again or sleeps.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    time: Duration,
    looks: Looks,
    backoff_end: Option<Instant>,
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
        Self { time, looks: Looks::Rests, backoff_end: None }
    }

    /// Notes that an input has arrived from outside the driver.
    pub(crate) const fn note_arrival(&mut self) {
        self.looks = Looks::Begins;
    }

    /// Notes that the thread has let others run from `begun` to `now`.
    pub(crate) fn note_yield(&mut self, begun: Instant, now: Instant) {
        if now - begun >= SLOW_YIELD {
            self.backoff_end = Some(now + BACKOFF);
        }
    }

    /// Returns whether to poll again at once if nothing has arrived. While a write runs, the next input is
    /// mostly its end, so a `write_end` after the polling time makes polling useless.
    pub(crate) fn looks_again(&mut self, now: Instant, write_end: Option<Instant>) -> bool {
        let until = match self.looks {
            Looks::Rests => return false,
            Looks::Begins => now + self.time,
            Looks::Until(until) => until,
        };
        let again = now < until
            && write_end.is_none_or(|end| end <= until)
            && self.backoff_end.is_none_or(|end| end <= now);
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
        assert!(!busy_poll.looks_again(now, None), "nothing has come yet");
        busy_poll.note_arrival();
        // The time that it takes to handle the input does not count.
        now += 300 * MICRO;
        assert!(busy_poll.looks_again(now, None));
        now += 49 * MICRO;
        assert!(busy_poll.looks_again(now, None));
        now += MICRO;
        assert!(!busy_poll.looks_again(now, None));
        assert!(!busy_poll.looks_again(now, None), "once is over, over");
        busy_poll.note_arrival();
        assert!(busy_poll.looks_again(now, None), "until the next");
    }

    #[test]
    fn it_does_not_poll_for_a_write_that_ends_later() {
        let (now, mut busy_poll) = (Instant::now(), BusyPoll::new(50 * MICRO));
        busy_poll.note_arrival();
        assert!(busy_poll.looks_again(now, Some(now + 50 * MICRO)));
        assert!(!busy_poll.looks_again(now, Some(now + 51 * MICRO)));
    }

    #[test]
    fn it_backs_off_after_a_slow_yield() {
        for (took, later, polls) in [
            (MICRO, MICRO, true),
            (SLOW_YIELD, BACKOFF - MICRO, false),
            (SLOW_YIELD, BACKOFF, true),
        ] {
            let (begun, mut busy_poll) = (Instant::now(), BusyPoll::new(50 * MICRO));
            busy_poll.note_yield(begun, begun + took);
            busy_poll.note_arrival();
            assert_eq!(
                busy_poll.looks_again(begun + took + later, None),
                polls,
                "{took:?} {later:?}"
            );
        }
    }

    #[test]
    fn without_time_it_never_looks() {
        let mut busy_poll = BusyPoll::new(Duration::ZERO);
        busy_poll.note_arrival();
        assert!(!busy_poll.looks_again(Instant::now(), None));
    }
}
