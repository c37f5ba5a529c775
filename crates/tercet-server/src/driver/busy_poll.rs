//! Busy polling: before the driver thread sleeps, it polls for more inputs for a short time. The
//! next input is often already in flight, and waking a thread takes longer than polling.
//!
//! That holds only while a core is free. A thread that yields to a busy program waits for whole
//! time slices, whereas a sleeping one is woken by its input. So slow yields start a backoff.

use std::time::{Duration, Instant};

/// What a yield takes beyond this time counts as a delay.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// This much delay within one [`WINDOW`] starts a backoff. The node's own load causes less, and
/// gains from polling.
const DELAY_MAX: Duration = Duration::from_millis(24);
/// The time over which delays are added up.
const WINDOW: Duration = Duration::from_millis(60);
/// How long the driver then does not poll.
const BACKOFF: Duration = Duration::from_secs(1);

/// Decides whether the driver polls again or sleeps.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    /// How long the driver polls after an arrival.
    time: Duration,
    phase: PollPhase,
    window: Option<DelayWindow>,
    /// The driver does not poll before this time.
    backoff_end: Option<Instant>,
}

/// The sum of the delays since `start`.
#[derive(Debug)]
struct DelayWindow {
    start: Instant,
    delay: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PollPhase {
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
        Self { time, phase: PollPhase::Rests, window: None, backoff_end: None }
    }

    /// Notes that an input has arrived from outside the driver.
    pub(crate) const fn note_arrival(&mut self) {
        self.phase = PollPhase::Begins;
    }

    /// Lets other threads that are ready to run go first.
    pub(crate) fn let_others_run(&mut self) {
        let begun = Instant::now();
        std::thread::yield_now();
        self.note_yield(begun, Instant::now());
    }

    /// Notes that the thread has let others run from `begun` to `now`.
    pub(crate) fn note_yield(&mut self, begun: Instant, now: Instant) {
        let Some(late) = (now - begun).checked_sub(SLOW_YIELD) else { return };
        self.window.take_if(|window| begun - window.start >= WINDOW);
        let window = self.window.get_or_insert(DelayWindow { start: begun, delay: Duration::ZERO });
        window.delay += late;
        if window.delay >= DELAY_MAX {
            self.backoff_end = Some(now + BACKOFF);
        }
    }

    /// Returns whether to poll again at once if nothing has arrived. While a write runs, the next
    /// input is mostly its end, so a `write_end` after the polling time makes polling useless.
    pub(crate) fn looks_again(&mut self, now: Instant, write_end: Option<Instant>) -> bool {
        let until = match self.phase {
            PollPhase::Rests => return false,
            PollPhase::Begins => now + self.time,
            PollPhase::Until(until) => until,
        };
        let again = now < until
            && write_end.is_none_or(|end| end <= until)
            && self.backoff_end.is_none_or(|end| end <= now);
        self.phase = if again { PollPhase::Until(until) } else { PollPhase::Rests };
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
    fn it_backs_off_if_yields_cause_much_delay() {
        let (slow, often) = (SLOW_YIELD + DELAY_MAX / 8, WINDOW / 10);
        for (took, interval, later, polls) in [
            (SLOW_YIELD, often, MICRO, true),
            (slow, WINDOW / 7 + MICRO, MICRO, true),
            (slow, often, BACKOFF - MICRO, false),
            (slow, often, BACKOFF, true),
        ] {
            let (mut now, mut busy_poll) = (Instant::now(), BusyPoll::new(50 * MICRO));
            for _ in 0..8 {
                now += interval;
                busy_poll.note_yield(now, now + took);
            }
            busy_poll.note_arrival();
            let case = format!("{took:?} every {interval:?}, {later:?} later");
            assert_eq!(busy_poll.looks_again(now + took + later, None), polls, "{case}");
        }
    }

    #[test]
    fn without_time_it_never_looks() {
        let mut busy_poll = BusyPoll::new(Duration::ZERO);
        busy_poll.note_arrival();
        assert!(!busy_poll.looks_again(Instant::now(), None));
    }
}
