//! Measurements of the clocks: the monotonic clock, which all timers use, and the time of day,
//! which is stored in the records.

use std::time::{Duration, Instant, SystemTime};

/// The properties of the clocks.
#[derive(Clone, Debug)]
pub(super) struct Clock {
    /// The clock source of the system, if the system reports it.
    pub(super) source: Option<String>,
    /// The smallest step of the monotonic clock.
    pub(super) step: Duration,
    /// The time that it takes to read the monotonic clock.
    pub(super) cost: Duration,
    /// The largest difference between the progress of the two clocks, from one observation to the
    /// next.
    pub(super) wall_jump: Duration,
}

/// A comparison of both clocks over time.
#[derive(Debug)]
pub(super) struct Watch {
    last: (Instant, SystemTime),
    wall_jump: Duration,
}

impl Watch {
    pub(super) fn new() -> Self {
        Self { last: both(), wall_jump: Duration::ZERO }
    }

    pub(super) fn look(&mut self) {
        let now = both();
        self.wall_jump = self.wall_jump.max(apart(self.last, now));
        self.last = now;
    }

    pub(super) fn end(mut self) -> Clock {
        self.look();
        let source = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
        let source = std::fs::read_to_string(source).ok().map(|name| name.trim().to_owned());
        Clock { source, step: step(), cost: cost(), wall_jump: self.wall_jump }
    }
}

/// Reads both clocks at almost the same time: the best of three attempts.
fn both() -> (Instant, SystemTime) {
    let try_it = || {
        let before = Instant::now();
        let wall = SystemTime::now();
        (before.elapsed(), (before, wall))
    };
    let tries = (0..3).map(|_| try_it());
    tries.min_by_key(|(between, _)| *between).map(|(_, both)| both).expect("three tries")
}

/// Returns the difference between the progress of the two clocks.
fn apart(before: (Instant, SystemTime), now: (Instant, SystemTime)) -> Duration {
    let passed = now.0 - before.0;
    match now.1.duration_since(before.1) {
        Ok(wall) => wall.abs_diff(passed),
        Err(back) => back.duration() + passed,
    }
}

/// Returns the smallest step of the monotonic clock that can be observed.
fn step() -> Duration {
    let steps = (0..1000).map(|_| {
        let begun = Instant::now();
        loop {
            let step = begun.elapsed();
            if !step.is_zero() {
                return step;
            }
        }
    });
    steps.min().unwrap_or_default()
}

/// Returns the average time that it takes to read the monotonic clock.
fn cost() -> Duration {
    const READS: u32 = 10_000;
    let begun = Instant::now();
    for _ in 0..READS {
        std::hint::black_box(Instant::now());
    }
    begun.elapsed() / READS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_far_clocks_are_apart() {
        let (mono, wall) = both();
        let ms = Duration::from_millis;
        let before = (mono, wall);
        for (mono_ms, wall_ms, apart_ms) in [(10, 10, 0), (10, 3000, 2990), (10, 4, 6)] {
            let now = (mono + ms(mono_ms), wall + ms(wall_ms));
            assert_eq!(apart(before, now), ms(apart_ms));
        }
        assert_eq!(apart(before, (mono + ms(10), wall - ms(5))), ms(15), "it went back");
    }
}
