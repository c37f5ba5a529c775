//! In a quarter of the runs, an operator repeats `tercet clean` during the faults. Afterwards it must end.

use std::time::Duration;

use tercet_raft::Time;

use super::{Found, PATIENCE, SimulationRun, leader};
use crate::World;

const POLL: Duration = Duration::from_millis(100);

/// The next request of the command. Its index is 0 until it has begun.
#[derive(Default, Debug)]
pub(super) struct Clean {
    index: u64,
    trim_index: u64,
    needs_entry: bool,
    at: Time,
}

impl Clean {
    /// Asks all nodes once, and returns whether all that answer are done.
    fn step(&mut self, world: &mut World) -> bool {
        if self.index == 0 {
            let Some(leader) = leader(world).and_then(|id| world.replica(id)) else { return false };
            self.index = if leader.uses_streams() { leader.applied_index() } else { 0 };
        }
        let answers = Vec::from_iter(
            world
                .node_ids()
                .into_iter()
                .filter_map(|id| world.clean(id, self.index, self.trim_index, self.needs_entry)),
        );
        self.needs_entry = answers.iter().any(|it| it.trim_index.is_none());
        self.trim_index =
            answers.iter().filter_map(|it| it.trim_index).fold(self.trim_index, u64::max);
        answers.iter().all(|it| it.left_bytes == 0)
    }
}

impl SimulationRun<'_> {
    const fn cleans(&self) -> bool {
        self.options.seed % 4 == 3
    }

    pub(in crate::swarm) fn clean_during_faults(&mut self) {
        let (now, cleans) = (self.world.now(), self.cleans());
        let Some(clean) = self.streams.as_mut().map(|it| &mut it.clean) else { return };
        if cleans && clean.at <= now && now < Time::default().after(self.options.length) {
            clean.at = now.after(POLL);
            if clean.step(&mut self.world) {
                *clean = Clean { at: now.after(20 * POLL), ..Clean::default() };
            }
        }
    }

    pub(super) fn clean_to_the_end(&mut self) -> Found {
        let (mut clean, end) = (Clean::default(), self.world.now().after(PATIENCE));
        while self.cleans() && !clean.step(&mut self.world) {
            self.pass(self.world.now().after(POLL))?;
            if self.world.now() >= end {
                return Err(self.stuck(&format!("{clean:?} does not end")));
            }
        }
        Ok(())
    }
}
