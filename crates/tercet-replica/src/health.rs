//! Detection of a disk that has become slow. A disk that fails stops the node. But a disk that is
//! only slow would delay the whole cluster if its node leads, and Raft itself does nothing about
//! that.
//!
//! A sync is slow if it takes ten times the median of the latest syncs. The disk is slow when all
//! its syncs have been slow for two seconds. One fast sync ends that.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::Time;

/// The number of latest syncs whose median is the usual duration.
const KEPT: usize = 512;
/// The number of syncs that must be known before there is a usual duration.
const KNOWN: usize = 64;
/// The number of syncs after which the median is computed again.
const MEDIAN_EVERY: usize = 64;
/// A slow sync takes at least this many times the usual duration.
const FACTOR: u32 = 10;
/// A slow sync takes at least this long. A shorter one delays nobody.
const SLOW_MIN: Duration = Duration::from_millis(10);
/// A disk has become slow when all its syncs have been slow for this time.
pub(crate) const SLOW_FOR: Duration = Duration::from_secs(2);
/// The shortest time between two transfers of leadership because of a slow disk.
const HAND_OVER_EVERY: Duration = Duration::from_secs(60);

/// The duration of syncs on a disk that has become slow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlowDisk {
    /// The usual duration: the median of the latest syncs.
    pub usual: Duration,
    /// The duration of the latest sync.
    pub latest: Duration,
}

/// The latest syncs of a node's disk, and whether they show that it has become slow.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskHealth {
    /// The durations of the latest syncs, the oldest first.
    latest: VecDeque<Duration>,
    /// The number of syncs since `median` was computed.
    since_median: usize,
    median: Option<Duration>,
    /// When the unbroken series of slow syncs began, if the latest sync was slow.
    slow_since: Option<Time>,
    /// The verdict, while the disk counts as slow.
    slow: Option<SlowDisk>,
    /// When this node last transferred leadership because of its disk.
    handed_over_at: Option<Time>,
}

impl DiskHealth {
    /// Records a sync that ended at `now`. Returns `None` if that changes nothing, `Some(Some(_))`
    /// if the disk has become slow, and `Some(None)` if it is as fast as usual again.
    pub(crate) fn note(&mut self, now: Time, took: Duration) -> Option<Option<SlowDisk>> {
        self.latest.push_back(took);
        if self.latest.len() > KEPT {
            self.latest.pop_front();
        }
        self.since_median += 1;
        if self.latest.len() >= KNOWN
            && (self.since_median >= MEDIAN_EVERY || self.median.is_none())
        {
            self.since_median = 0;
            let mut sorted: Vec<Duration> = self.latest.iter().copied().collect();
            let middle = sorted.len() / 2;
            self.median = Some(*sorted.select_nth_unstable(middle).1);
        }
        let usual = self.median?;
        if took < SLOW_MIN || took < usual * FACTOR {
            self.slow_since = None;
            return self.slow.take().map(|_| None);
        }
        let began = Time(now.0.saturating_sub(u64::try_from(took.as_micros()).unwrap_or(u64::MAX)));
        let since = *self.slow_since.get_or_insert(began);
        if now.since(since) < SLOW_FOR {
            return None;
        }
        let was_slow = self.slow.replace(SlowDisk { usual, latest: took }).is_some();
        (!was_slow).then_some(self.slow)
    }

    pub(crate) const fn slow(&self) -> Option<SlowDisk> {
        self.slow
    }

    /// Returns whether a leader should transfer leadership because of its disk. After `true`, the
    /// answer is `false` for [`HAND_OVER_EVERY`].
    pub(crate) fn should_hand_over(&mut self, now: Time) -> bool {
        let is_due = self.handed_over_at.is_none_or(|at| now.since(at) >= HAND_OVER_EVERY);
        let should = self.slow.is_some() && is_due;
        if should {
            self.handed_over_at = Some(now);
        }
        should
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records `count` syncs of `ms` milliseconds each, one after the other without a pause.
    fn run(
        health: &mut DiskHealth,
        now: &mut Time,
        ms: u64,
        count: usize,
    ) -> Vec<Option<SlowDisk>> {
        let took = Duration::from_millis(ms);
        let mut news = Vec::new();
        for _ in 0..count {
            *now = now.after(took);
            news.extend(health.note(*now, took));
        }
        news
    }

    #[test]
    fn slow_for_two_seconds_is_slow_and_once_as_usual_is_not() {
        let (mut health, mut now) = (DiskHealth::default(), Time(1));
        assert!(run(&mut health, &mut now, 1, 200).is_empty());
        assert!(run(&mut health, &mut now, 50, 39).is_empty(), "1.95 s are not enough");
        let news = run(&mut health, &mut now, 50, 1);
        let slow = SlowDisk { usual: Duration::from_millis(1), latest: Duration::from_millis(50) };
        assert_eq!(news, [Some(slow)]);
        assert!(run(&mut health, &mut now, 60, 10).is_empty(), "no news twice");
        assert!(health.should_hand_over(now));
        assert!(!health.should_hand_over(now), "not again so soon");
        assert_eq!(run(&mut health, &mut now, 1, 3), [None]);
        assert_eq!(health.slow(), None);
    }

    #[test]
    fn one_long_stall_is_slow() {
        let (mut health, mut now) = (DiskHealth::default(), Time(1));
        run(&mut health, &mut now, 1, 100);
        assert_eq!(run(&mut health, &mut now, 2500, 1).len(), 1);
    }

    #[test]
    fn a_hiccup_a_disk_that_is_always_slow_and_a_new_node_are_not() {
        let (mut health, mut now) = (DiskHealth::default(), Time(1));
        assert!(run(&mut health, &mut now, 40, 400).is_empty(), "that is what it always takes");
        let mut health = DiskHealth::default();
        run(&mut health, &mut now, 1, 100);
        for _ in 0..50 {
            assert!(run(&mut health, &mut now, 100, 3).is_empty());
            assert!(run(&mut health, &mut now, 1, 1).is_empty(), "in between it is as usual");
        }
        let mut health = DiskHealth::default();
        assert!(run(&mut health, &mut now, 500, 20).is_empty(), "nothing is usual yet");
    }

    #[test]
    fn slow_for_good_becomes_usual() {
        let (mut health, mut now) = (DiskHealth::default(), Time(1));
        run(&mut health, &mut now, 1, KEPT);
        assert_eq!(run(&mut health, &mut now, 20, 2 * KEPT).last(), Some(&None));
    }
}
