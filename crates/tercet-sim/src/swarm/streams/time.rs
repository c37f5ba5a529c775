//! Log time against true time.
//!
//! Every limit of age is a difference of two log times: those of records, tombstones, idempotency keys,
//! producers, offsets and transactions. The model checks that nothing expires before that difference is reached.
//! [`TrueTime`] checks that at least as much time has truly passed, for every pair of entries.

use std::time::Duration;

use tercet_raft::{Invariant, LogPos, Random, Violation};
use tercet_wal::{CrashSurvival, EntryHeader};

use super::oracle::ensure;
use crate::swarm::faults::leader;
use crate::swarm::run::{Found, SimulationRun};
use crate::world::World;

/// The kind of a no-op (docs/internals/wal-format.md).
const KIND_NOOP: u8 = 1;
/// Log time is rounded down to milliseconds, and a clock to microseconds whenever its rate changes.
const ROUNDING_US: i128 = 1_100;
/// These outlast the limits that clients set, then idempotency keys, producers, and transactional ids.
const OUTAGES: [Duration; 4] = [
    Duration::from_secs(30),
    Duration::from_mins(11),
    Duration::from_hours(25),
    Duration::from_hours(8 * 24),
];

/// Log time may fall behind true time, but it must never catch up.
#[derive(Default, Debug)]
pub(super) struct TrueTime {
    /// The most microseconds by which it was behind, and at which entry.
    greatest_lag: Option<(i128, u64)>,
}

impl TrueTime {
    /// Checks the next committed entry.
    pub(super) fn check(&mut self, header: &EntryHeader, world: &World) -> Found {
        let EntryHeader { term, index, time_ms, kind, .. } = *header;
        let made_at = world.made_at(LogPos::new(term, index)).expect("a leader has made it");
        let lag_us = i128::from(made_at.0) - i128::from(time_ms) * 1_000;
        let (before_us, earlier) = self.greatest_lag.unwrap_or((lag_us, index));
        // A no-op holds nothing that could expire.
        if kind != KIND_NOOP {
            self.greatest_lag = self.greatest_lag.max(Some((lag_us, index)));
        }
        ensure(lag_us + ROUNDING_US >= before_us, Invariant::Durability, || {
            let early_ms = (before_us - lag_us) / 1_000;
            format!(
                "log time jumps at entry {index}: entry {earlier} would expire {early_ms} ms early"
            )
        })
    }
}

/// Draws the length of the outage before a run, if it has one.
pub(super) fn draw_outage(seed: u64) -> Option<Duration> {
    let at = Random::new(seed ^ 0x6f75_7461).below(2 * OUTAGES.len() as u64);
    OUTAGES.get(usize::try_from(at).expect("few")).copied()
}

impl SimulationRun<'_> {
    /// Stops all nodes but one until the run begins. That one is paused: its clock runs, and days cost no steps.
    pub(in crate::swarm) fn long_outage(&mut self) -> Found {
        self.pass(self.world.now().after(Duration::from_secs(3)))?;
        let mut down = self.world.node_ids();
        let follower = down.iter().position(|id| Some(*id) != leader(&self.world));
        let survivor = down.remove(follower.unwrap_or(0));
        self.step(&format!("a long outage of all nodes but {survivor}"));
        self.watch.count("a long outage of the majority");
        self.world.pause(survivor);
        down.iter().for_each(|id| self.world.crash(*id, CrashSurvival::All));
        let left = self.begun.since(self.world.now()).saturating_sub(Duration::from_secs(1));
        self.pass(self.world.now().after(left))?;
        for id in down {
            self.world.start(id).map_err(|error| Violation::new(Invariant::NodeState, error))?;
        }
        // In most runs the others have a leader by then, whose log time lacks the outage.
        self.pass(self.begun)?;
        self.world.resume(survivor);
        Ok(())
    }
}
