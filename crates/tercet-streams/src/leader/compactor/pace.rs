//! Lets a pass of compaction give way to clients.
//!
//! A *step* is one background job of the pass, with the commit of its entry. If the log has got
//! other entries during a step, clients are writing, and the pass pauses for twice as long as the
//! step took. An *urgent* pass, such as one for which writers wait, does not pause.

use std::time::Duration;

/// If a client has written during a step, the pass pauses so many times as long.
const PAUSE_TIMES: u32 = 2;
/// The longest pause. A step takes longer only if the cluster was stalled.
const PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
struct PacedStep {
    begun_at: Duration,
    /// The applied index at that time.
    index: u64,
}

#[derive(Default, Debug)]
pub(super) struct Pace {
    step: Option<PacedStep>,
    resume_at: Duration,
}

impl Pace {
    /// Ends the last step, and begins the next one unless the pass pauses. Returns whether it has
    /// begun. `index` is the applied index.
    pub(super) fn begin_step(&mut self, now: Duration, index: u64, is_urgent: bool) -> bool {
        // One entry may be the step's own.
        if let Some(step) = self.step
            && index > step.index + 1
        {
            self.resume_at = now + PAUSE_MAX.min(now.saturating_sub(step.begun_at) * PAUSE_TIMES);
        }
        self.step =
            (is_urgent || self.resume_at <= now).then_some(PacedStep { begun_at: now, index });
        self.step.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_pauses_only_for_clients_and_unless_it_is_urgent() {
        let mut pace = Pace::default();
        for (ms, index, is_urgent, begins) in [
            (0, 10, false, true),
            (5, 11, false, true),
            (10, 13, false, false),
            (19, 20, false, false),
            (20, 21, false, true),
            (30, 40, true, true),
            (60_000, 50, false, false),
            (62_000, 50, false, true),
        ] {
            assert_eq!(
                pace.begin_step(Duration::from_millis(ms), index, is_urgent),
                begins,
                "{ms}"
            );
        }
    }
}
