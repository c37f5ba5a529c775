//! The version of a cluster: what its nodes may write, and which programs may take part.
//!
//! A node writes only what every program of its cluster's version understands, so a newer program
//! can be rolled back until an operator raises the version. A leader raises it when all members
//! have announced the higher one.
//!
//! A program runs two versions: that of the last release, and its own. A directory of an earlier
//! one rises to the first of these when it opens. Its log is not rewritten, so the readers of old
//! entries stay.
//!
//! The version is no entry of the log. It is in the identity, never falls within a generation, and
//! travels with every message of Raft. A node stores it before it handles the message. So no
//! directory holds an entry of a version that its identity lacks, and an older program refuses the
//! directory as a whole.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{NodeId, NodeSet, Time};

/// The version of the stored data that names none.
pub const VERSION_FIRST: u32 = 1;
/// The oldest version that this program runs: that of release 0.4.0.
pub const VERSION_MIN: u32 = 5;
/// The newest version that this program speaks. docs/operate/upgrading.md lists what each one adds.
pub const VERSION_MAX: u32 = 6;

/// A member's announcement counts for this long. A paused process still has its connections.
const ANNOUNCEMENT_HOLDS: Duration = Duration::from_secs(2);

/// The versions that a node announces.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Versions {
    /// The version of the cluster, as the node's identity has it.
    pub cluster: u32,
    /// The newest version that the node's program speaks.
    pub program: u32,
}

/// The state of an upgrade that has begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Upgrade {
    /// The version of the cluster on the leader.
    pub version: u32,
    /// Whether this call has raised it.
    pub is_raised: bool,
    /// The members that are not known to have stored it. Ask again until there are none.
    pub awaited: NodeSet,
}

/// The reason why the version was not raised.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpgradeError {
    /// This node does not lead.
    NotLeader,
    /// Some members have not announced the version.
    Blocked {
        /// The members whose program does not speak it.
        older: NodeSet,
        /// The members that the leader does not hear.
        silent: NodeSet,
    },
}

/// The latest announcement of each connected peer.
#[derive(Debug, Default)]
pub(crate) struct PeerVersions(BTreeMap<NodeId, (Versions, Time)>);

impl PeerVersions {
    pub(crate) fn note(&mut self, peer: NodeId, versions: Versions, now: Time) {
        self.0.insert(peer, (versions, now));
    }

    /// Forgets a peer whose connection has ended. It may come back with another program.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(crate) fn of(&self, peer: NodeId, now: Time) -> Option<Versions> {
        let (versions, at) = self.0.get(&peer)?;
        (now.since(*at) < ANNOUNCEMENT_HOLDS).then_some(*versions)
    }

    /// Checks that all of these peers speak a version.
    pub(crate) fn check(
        &self,
        peers: NodeSet,
        version: u32,
        now: Time,
    ) -> Result<(), UpgradeError> {
        let is_older =
            |peer: &NodeId| self.of(*peer, now).is_some_and(|versions| versions.program < version);
        let older: NodeSet = peers.iter().filter(is_older).collect();
        let silent: NodeSet = peers.iter().filter(|peer| self.of(*peer, now).is_none()).collect();
        if older.is_empty() && silent.is_empty() {
            return Ok(());
        }
        Err(UpgradeError::Blocked { older, silent })
    }

    /// Returns those of these peers that are not known to have stored a version.
    pub(crate) fn below(&self, peers: NodeSet, version: u32, now: Time) -> NodeSet {
        peers
            .iter()
            .filter(|peer| self.of(*peer, now).is_none_or(|versions| versions.cluster < version))
            .collect()
    }
}
