//! Election timeouts that follow the delays of the cluster, so that slow is not taken for down.
//!
//! The configured timeouts are the shortest ones. In the modern profile, three things stretch them:
//!
//! | cause | stretches | until |
//! | --- | --- | --- |
//! | backoff: an election fails, or the leader's messages come late | all timeouts, by doubling | each doubling lasts [`DOUBLED_FOR`] |
//! | the leader's round trip to a majority | the timeouts of that leader | its next round |
//! | this node's latest write | the wait for votes, and for a transfer | its next write |
//!
//! A follower's wait for heartbeats does not depend on a disk, because heartbeats do not.

use std::time::Duration;

use crate::raft::{Raft, Role};
use crate::random::mix;
use crate::types::{Term, Time};

/// The most doublings. The default timeouts then are 2.4 to 4.8 seconds.
const DOUBLINGS_MAX: u32 = 4;
/// The time after which one doubling is taken back.
const DOUBLED_FOR: Duration = Duration::from_secs(10);
/// The longest measured delay that counts. A longer one is a fault, such as a paused process.
const DELAY_MAX: Duration = Duration::from_secs(4);

/// The delays that a node has observed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Delays {
    /// The number of doublings at `doubled_at`.
    doublings: u32,
    doubled_at: Time,
    /// The last term whose election counted as failed.
    failed: Term,
    /// The time from the request of the latest write until it was durable.
    pub(crate) write: Duration,
    /// When the latest term and vote became durable. A candidate's requests left then.
    pub(crate) voted_at: Time,
}

impl Raft {
    fn doublings(&self) -> u32 {
        let Delays { doublings, doubled_at, .. } = self.delays;
        if doublings == 0 {
            return 0;
        }
        let passed = self.now.since(doubled_at).as_secs() / DOUBLED_FOR.as_secs();
        doublings.saturating_sub(u32::try_from(passed).unwrap_or(u32::MAX))
    }

    fn set_doublings(&mut self, doublings: u32) {
        self.delays.doublings = doublings.min(DOUBLINGS_MAX);
        self.delays.doubled_at = self.now;
    }

    /// Returns the shortest and the longest timeout for something that takes `delay`.
    fn stretched(&self, delay: Duration) -> (Duration, Duration) {
        let (min, max) = (self.config.election_timeout_min, self.config.election_timeout_max);
        if !self.is_modern() {
            return (min, max);
        }
        let factor = 1 << self.doublings();
        // The shortest timeout is at least twice the delay. If that raises it, the longest is at
        // least twice as long again, which leaves a range to draw from.
        let needed = delay.min(DELAY_MAX) * 2;
        if needed > min * factor {
            (needed, (needed * 2).max(max * factor))
        } else {
            (min * factor, max * factor)
        }
    }

    fn round_trip(&self) -> Duration {
        match &self.role {
            Role::Leader(leader) => leader.round_trip.estimate(),
            Role::Follower
            | Role::PreCandidate { .. }
            | Role::Candidate { .. }
            | Role::Quarantined(_) => Duration::ZERO,
        }
    }

    /// Returns the shortest and the longest election timeout at this moment.
    pub fn election_timeouts(&self) -> (Duration, Duration) {
        self.stretched(self.round_trip())
    }

    /// Returns the longest election timeout at this moment.
    pub(crate) fn timeout(&self) -> Duration {
        self.election_timeouts().1
    }

    /// Returns the timeouts for an exchange in which a peer writes to its disk.
    pub(crate) fn write_timeouts(&self) -> (Duration, Duration) {
        self.stretched(self.round_trip() + self.delays.write)
    }

    /// Returns whether this node voted in its term, and has not heard the winner.
    fn awaits_winner(&self) -> bool {
        self.voted_for.is_some() && self.heard_at.is_none() && self.delays.failed < self.term()
    }

    /// Draws the next election timeout, as a pure function of the seed, the node and the attempt.
    pub(crate) fn reset_election_timer(&mut self) {
        self.attempt += 1;
        self.hint.ask_at = None;
        self.start_election_timer();
    }

    fn start_election_timer(&mut self) {
        let (min, max) =
            if self.awaits_winner() { self.write_timeouts() } else { self.election_timeouts() };
        let spread = u64::try_from(max.saturating_sub(min).as_micros()).unwrap_or(u64::MAX);
        let node = u64::from(self.config.node.slot());
        // The slot goes into the high bits, so that no two nodes draw from the same number.
        let draw = mix(self.config.seed ^ mix(node << 48 ^ self.attempt));
        let extra = Duration::from_micros(draw % spread.saturating_add(1).max(1));
        self.election_at = self.now.after(min + extra);
    }

    /// Lets the wait for the winner of an election begin. The vote could not leave before.
    pub(crate) fn note_vote_durable(&mut self) {
        self.delays.voted_at = self.now;
        if self.is_modern() && self.awaits_winner() {
            self.start_election_timer();
        }
    }

    /// Backs off if the election timer has fired in a term without a known winner. A pre-vote that
    /// fails is no reason: a node that is cut off would be slow when it returns.
    pub(crate) fn note_election_timeout(&mut self) {
        if self.awaits_winner() {
            self.delays.failed = self.term();
            self.set_doublings(self.doublings() + 1);
        }
    }

    /// Backs off if a message of the leader came so late that twice its delay would have caused an
    /// election. One long silence, such as a partition, doubles the timeouts only once.
    pub(crate) fn note_silence(&mut self, silence: Duration) {
        let (interval, min) = (self.config.heartbeat_interval, self.config.election_timeout_min);
        // The delay is the silence beyond one interval. This is the silence with twice that delay.
        let needed = silence + silence.saturating_sub(interval);
        if needed <= min {
            return;
        }
        let doublings = self.doublings();
        if needed > min * (1 << doublings) {
            self.set_doublings(doublings + 1);
        } else if needed * 2 > min * (1 << doublings) {
            // One doubling less would be too short, so the present ones last longer.
            self.set_doublings(doublings);
        }
    }
}

/// The time that a majority takes to answer a leader. One heartbeat round at a time is measured.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct RoundTrip {
    /// The last two round trips, the older one first.
    latest: [Duration; 2],
    /// The round that is being measured, and when it began.
    timed: Option<(u64, Time)>,
}

impl RoundTrip {
    /// Begins with the time that the election took.
    pub(crate) const fn new(election: Duration) -> Self {
        Self { latest: [election; 2], timed: None }
    }

    /// Returns the shorter of the last two round trips: one alone may have met a fault.
    fn estimate(&self) -> Duration {
        self.latest[0].min(self.latest[1])
    }

    pub(crate) fn begin(&mut self, round: u64, now: Time) {
        self.timed.get_or_insert((round, now));
    }

    /// Records that a majority has answered this round.
    pub(crate) fn end(&mut self, round: u64, now: Time) {
        if let Some((_, since)) = self.timed.take_if(|(timed, _)| *timed <= round) {
            self.latest = [self.latest[1], now.since(since)];
        }
    }
}
