//! Raising the version of the cluster, and following a peer that has raised it (`version.rs`).
//!
//! The *version of the cluster* says what its nodes may write. A leader raises it when the programs
//! of all members speak the higher one. It is no entry of the log: every message names it, and a
//! node stores a higher one in its identity before it handles the message.

use tercet_raft::{NodeId, NodeSet, RoleKind, Time};
use tercet_wal::Disk;

use super::{Replica, ReplicaPhase};
use crate::error::{Fatal, Unsupported};
use crate::io::Effect;
use crate::version::{Upgrade, UpgradeError, Versions};

impl<D: Disk> Replica<D> {
    /// Returns the version of the cluster, and the newest one that this node speaks.
    pub const fn versions(&self) -> Versions {
        Versions { cluster: self.identity.version, program: self.config.version_max }
    }

    /// Returns the newest version that a peer's program speaks, if the peer has announced it
    /// lately.
    pub fn program_version_of(&self, peer: NodeId, now: Time) -> Option<u32> {
        Some(self.log()?.peer_versions.of(peer, now)?.program)
    }

    /// Raises the version of the cluster to the newest one that this node speaks, if it leads and
    /// every member speaks it. The call can be repeated.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn upgrade(&mut self, now: Time) -> Result<Result<Upgrade, UpgradeError>, Fatal> {
        let Some(log) = self.log().filter(|log| log.raft.role() == RoleKind::Leader) else {
            return Ok(Err(UpgradeError::NotLeader));
        };
        let members = log.raft.table().slots.keys().copied();
        let peers: NodeSet = members.filter(|node| *node != self.config.node).collect();
        let version = self.config.version_max;
        let awaited = log.peer_versions.below(peers, version, now);
        let is_raised = self.identity.version < version;
        if is_raised {
            if let Err(refusal) = log.peer_versions.check(peers, version, now) {
                return Ok(Err(refusal));
            }
            self.raise(version)?;
        }
        Ok(Ok(Upgrade { version, is_raised, awaited }))
    }

    /// Takes over the version in a message of this cluster. Returns whether the message may be
    /// handled.
    pub(super) fn on_versions(
        &mut self,
        now: Time,
        from: NodeId,
        theirs: Versions,
    ) -> Result<bool, Fatal> {
        if theirs.cluster > self.config.version_max {
            return Err(Fatal::Unsupported(Unsupported::Version { found: theirs.cluster }));
        }
        if theirs.cluster > self.identity.version {
            self.raise(theirs.cluster)?;
        }
        if let ReplicaPhase::Running(log) = &mut self.phase {
            log.peer_versions.note(from, theirs, now);
        }
        Ok(theirs.program >= self.identity.version)
    }

    fn raise(&mut self, version: u32) -> Result<(), Fatal> {
        self.identity.version = version;
        self.identity_count += 1;
        let stored = self.identity.store(&mut self.disk, self.identity_count);
        stored.map_err(|error| Fatal::Disk(error.to_string()))?;
        if let ReplicaPhase::Running(log) = &mut self.phase {
            log.versions.cluster = version;
        }
        self.effects.push_back(Effect::info(format!("the cluster has version {version}")));
        Ok(())
    }
}
