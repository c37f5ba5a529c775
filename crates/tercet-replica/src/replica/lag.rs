//! Judges whether a node is *behind*: whether commits or reads would have to wait for it. An
//! operator must not stop another node meanwhile.
//!
//! A number of entries does not say that, because an entry has a hundred bytes or a million. So the
//! measures are the age of the oldest commit that the node lacks, and the bytes after it. Each has
//! two limits, against flapping:
//!
//! ```text
//!  keeps up ── beyond FALLS_BEHIND, or it starts or connects ──► behind ── within CAUGHT_UP ──► keeps up
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::{Index, NodeId, NodeSet, PeerStatus, Time};
use tercet_wal::Disk;

use super::{Log, Replica};

/// The age and the bytes beyond which a node that has kept up is behind.
const FALLS_BEHIND: (Duration, u64) = (Duration::from_secs(2), 512 << 20);
/// The age and the bytes within which a node that was behind keeps up again.
const CAUGHT_UP: (Duration, u64) = (Duration::from_millis(250), 64 << 20);
/// One write makes up for so many bytes, however old they are. So slow disks alone put nobody
/// behind.
const HARMLESS_BYTES: u64 = 256 << 10;

/// The reason why this node is behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Behind {
    /// Since its start, no leader has said how much is committed.
    Unknown,
    /// It has still to receive or to write so many committed entries.
    Receiving(u64),
    /// It has still to read about so many bytes of its own log.
    Reading(u64),
}

/// What a node remembers from one periodic check (`judge_lags`) to the next.
#[derive(Default, Debug)]
pub(super) struct Lags {
    /// The highest commit index that a leader has named.
    commit: Option<u64>,
    /// That index at the last checks, the oldest first.
    history: VecDeque<(Time, u64)>,
    /// The nodes that kept up at the last check, also this one.
    keep_up: NodeSet,
    /// The peers that were behind at that check. Only the next check lifts a verdict, because only
    /// a check puts the node into `keep_up`, where the wider limits apply.
    late_peers: NodeSet,
    /// The verdict of that check on this node.
    own: Option<Behind>,
    /// The peers with full disks that have been told the commit index since.
    told: NodeSet,
}

impl Lags {
    pub(super) fn note_commit(&mut self, index: u64) {
        self.commit = self.commit.max(Some(index));
    }

    /// Returns whether to send an empty `Append` to a full peer. A heartbeat would not tell it how
    /// much it lacks.
    pub(super) fn should_tell(&mut self, peer: NodeId) -> bool {
        let is_due = !self.told.contains(peer);
        self.told.insert(peer);
        is_due
    }

    /// Judges a node that has all up to `index`, and lacks so many bytes if that is known.
    fn is_behind(&self, now: Time, node: NodeId, index: u64, bytes: Option<u64>) -> bool {
        let (age, bytes_max) = if self.keep_up.contains(node) { FALLS_BEHIND } else { CAUGHT_UP };
        // The node is late if it lacks an entry that was committed `age` ago.
        let then =
            self.history.iter().rfind(|(at, _)| now.since(*at) >= age).or(self.history.front());
        let is_late = index < then.map(|(_, commit)| *commit).or(self.commit).unwrap_or(0);
        let bytes_allowed = if is_late { HARMLESS_BYTES } else { bytes_max };
        bytes.map_or(is_late, |bytes| bytes > bytes_allowed)
    }
}

/// Returns the last index on a peer's disk. Until it has answered, a new leader knows only what it
/// lacks at least.
pub(super) fn stored_on(peer: &PeerStatus) -> u64 {
    if peer.matched > Index::ZERO { peer.matched.0 } else { peer.next.prev().0 }
}

impl<D: Disk> Log<D> {
    /// Records the commit index, and judges this node and its peers anew.
    pub(super) fn judge_lags(&mut self, now: Time, connected: NodeSet) {
        if self.lead().is_some() || self.lags.commit.is_some() {
            self.lags.note_commit(self.raft.commit().0);
        }
        let Lags { history, commit, .. } = &mut self.lags;
        history.extend(commit.map(|commit| (now, commit)));
        while history.get(1).is_some_and(|(at, _)| now.since(*at) >= FALLS_BEHIND.0) {
            history.pop_front();
        }
        // The old verdicts go first, because `peer_lags` and `behind` would repeat them.
        self.lags.late_peers = NodeSet::EMPTY;
        self.lags.own = None;
        self.lags.told = NodeSet::EMPTY;
        let peers = self.peer_lags(now);
        let own = self.behind(now);
        self.lags.keep_up = NodeSet::EMPTY;
        for (peer, _, is_behind) in peers {
            if is_behind {
                self.lags.late_peers.insert(peer);
            } else if connected.contains(peer) {
                self.lags.keep_up.insert(peer);
            }
        }
        if own.is_none() {
            self.lags.keep_up.insert(self.raft.node());
        }
        self.lags.own = own.filter(|why| *why != Behind::Unknown);
    }

    fn peer_lags(&self, now: Time) -> Vec<(NodeId, u64, bool)> {
        let peers = self.lead().map(|_| self.raft.status().peers).unwrap_or_default();
        let lags = peers.iter().map(|peer| {
            let index = stored_on(peer);
            let bytes = self.wal.bytes_after(index);
            let was_behind = bytes > 0 && self.lags.late_peers.contains(peer.node);
            (
                peer.node,
                bytes,
                was_behind || self.lags.is_behind(now, peer.node, index, Some(bytes)),
            )
        });
        lags.collect()
    }

    fn behind(&self, now: Time) -> Option<Behind> {
        let node = self.raft.node();
        let commit_as_leader = self.lead().map(|_| self.raft.commit().0);
        let Some(commit) = self.lags.commit.max(commit_as_leader) else {
            return Some(Behind::Unknown);
        };
        let bytes = (commit <= self.wal.last_index()).then(|| self.wal.bytes_after(self.applied));
        // The catalog trails the applied index while it reads the log. It can be ahead if it came
        // from a checkpoint or from a leader.
        let seen = self.streams.catalog().index();
        // A leader commits without its own disk, and hands over if that stays slow.
        if commit_as_leader.is_none()
            && (self.applied < seen || self.lags.is_behind(now, node, self.applied, bytes))
        {
            return Some(Behind::Receiving(commit.max(seen).saturating_sub(self.applied)));
        }
        let (for_index, for_catalog) = self.streams.unread_bytes(&self.wal);
        let is_reading = for_index > 0 || self.lags.is_behind(now, node, seen, Some(for_catalog));
        is_reading
            .then_some(Behind::Reading(for_index + for_catalog))
            .or(self.lags.own.filter(|_| seen < commit))
    }
}

impl<D: Disk> Replica<D> {
    /// Returns why this node is behind, if it is.
    pub fn behind(&self, now: Time) -> Option<Behind> {
        self.log()?.behind(now)
    }

    /// On a leader, returns each peer with the bytes that it lacks, and whether it is behind.
    pub fn peer_lags(&self, now: Time) -> Vec<(NodeId, u64, bool)> {
        self.log().map(|log| log.peer_lags(now)).unwrap_or_default()
    }
}
