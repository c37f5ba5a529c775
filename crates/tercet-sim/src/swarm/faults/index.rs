//! The faults that only a log with streams can have.

use std::time::Duration;

use tercet_raft::{NodeId, Random, Time};
use tercet_wal::{CrashSurvival, Disk as _, DiskFile as _};

use super::{Fault, Faults, StartedFault, State, up_to};
use crate::swarm::watch::Watch;
use crate::world::World;

impl Faults {
    fn plans(&self, fault: Fault) -> bool {
        self.plan.iter().any(|planned| planned.fault == fault)
    }

    /// Records that a head with a catalog is sent to a node. The node is incomplete only for a moment,
    /// which a planned fault would rarely hit. So a run with crashes may have one then.
    pub(crate) fn note_head(&mut self, world: &World, id: NodeId) {
        let crashes = self.plans(Fault::Crash) || self.plans(Fault::Recover);
        if !self.is_healed && crashes && self.random.chance(30) {
            self.stand(world.now(), Duration::ZERO, State::Filling(id, 30));
        }
    }

    /// Crashes a node that is being filled. An operator may then recover it by mistake.
    pub(super) fn interrupt(
        &mut self,
        (id, left): (NodeId, u64),
        world: &mut World,
        watch: &mut Watch,
        tell: &mut dyn FnMut(Time, String),
    ) {
        let (now, recovers) = (world.now(), self.plans(Fault::Recover));
        let is_filling = world.replica(id).is_some_and(|replica| {
            let has_head = replica.raft().is_some_and(|raft| raft.durable() >= raft.base().index);
            has_head && replica.streams("").is_err()
        });
        if !is_filling {
            if left > 0 {
                let later = up_to(&mut self.random, world.config().latency + 2 * self.usual_sync);
                self.stand(now, later, State::Filling(id, left - 1));
            }
            return;
        }
        self.crash(id, CrashSurvival::All, world, watch);
        let lasts = up_to(&mut self.random, Duration::from_millis(500));
        let random = Random::new(self.random.next());
        let mut strike = StartedFault { faults: self, random, lasts, world, watch };
        strike.stand(State::Down(id));
        tell(now, format!("{id} crashes while it is filled"));
        if let Some(what) = recovers.then(|| strike.recover()).flatten() {
            tell(now, format!("recover: {what}"));
        }
    }
}

impl StartedFault<'_> {
    /// Begins a fault of the files in `streams/`. They can be made again, so any number of nodes may lose them.
    pub(super) fn damage_index(&mut self, fault: Fault) -> Option<String> {
        let id = self.any_or_leader();
        if self.random.chance(50) {
            self.crash(id);
        }
        let disk = self.world.disk(id);
        let names = disk.list("streams").unwrap_or_default();
        let at = usize::try_from(self.random.below(names.len().max(1) as u64)).expect("few files");
        let name = format!("streams/{}", names.get(at)?);
        // A change fails if the disk is dead, which does no harm.
        match (fault == Fault::UnlinkIndex, self.random.below(4)) {
            (true, 0 | 1) => disk.remove(&name).ok()?,
            (true, _) => {
                names.iter().try_for_each(|name| disk.remove(&format!("streams/{name}"))).ok()?;
                return Some(format!("all of {id}"));
            }
            (false, 0) => {
                let file = disk.open(&name).ok()??;
                file.set_len(file.len().ok()? / 2).ok()?;
            }
            (false, 1) => self.spoil(Fault::BitFlip, id, &name)?,
            (false, 2) => self.spoil(Fault::Zeroed, id, &name)?,
            (false, _) => self.spoil(Fault::ReadError, id, &name)?,
        }
        Some(format!("{name} of {id}"))
    }
}
