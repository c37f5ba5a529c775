//! Linearizable reads (thesis §6.4): a read waits until a majority has replied to a heartbeat round
//! that began after it. There are no leases, so no read depends on a clock.
//!
//! A *round* is one numbered heartbeat to all peers, and a *barrier* is a read that waits for one.
//! The result is the commit index: the read may be served when its node has applied that much.

use crate::io::{BarrierId, Output};
use crate::message::Message;
use crate::raft::{Raft, Role};
use crate::types::{Index, NodeId, Time};

/// A read barrier: a read that waits until a heartbeat round proves that this node still leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Barrier {
    /// The follower that forwarded the barrier, or `None` if it comes from this node's driver.
    origin: Option<NodeId>,
    id: u64,
    /// The round that confirms the barrier. `None` until a round is sent after the barrier arrived.
    pub(super) round: Option<u64>,
    /// The time at which it fails.
    until: Time,
}

impl Raft {
    pub(crate) fn on_read_index(&mut self, from: NodeId, id: u64) {
        if let Role::Leader(_) = self.role {
            self.lead_barrier(Some(from), id);
        } else {
            self.send(from, Message::ReadIndexReply { id, index: None });
        }
    }

    /// Adds a read barrier, and starts a heartbeat round for it if none is in flight.
    pub(crate) fn lead_barrier(&mut self, origin: Option<NodeId>, id: u64) {
        let until = self.now.after(self.timeout());
        let can_serve = self.can_serve();
        let Some(leader) = self.leading() else { return };
        leader.barriers.push_back(Barrier { origin, id, round: None, until });
        // Only one round is in flight at a time. The next one then serves all barriers that arrive
        // meanwhile.
        let is_in_flight = leader.barriers.iter().any(|barrier| barrier.round.is_some());
        if can_serve && !is_in_flight {
            self.begin_round();
        }
    }

    /// Returns whether this leader can confirm reads. It must have committed an entry of its own
    /// term: before that, its commit index may be lower than that of an earlier leader.
    fn can_serve(&self) -> bool {
        self.committed_own_term()
    }

    pub(super) fn begin_round(&mut self) {
        if self.can_serve() {
            self.beat();
        }
    }

    /// Returns the latest heartbeat round that a majority has replied to.
    pub(super) fn answered_round(&self) -> u64 {
        let Role::Leader(leader) = &self.role else { return 0 };
        let votes = self.votes();
        // A quarantined peer has lost its state, and does not count. The one node that is no peer
        // is this leader, which counts only if it is a voter.
        self.table().reached_by_majority(|node| match leader.peers.get(&node) {
            Some(peer) if peer.quarantined => 0,
            Some(peer) => peer.round,
            None if votes => leader.round,
            None => 0,
        })
    }

    /// Confirms the barriers whose round a majority has replied to. The round began after the read
    /// arrived, so this node still led at that time. Its commit index therefore covers every entry
    /// that was acknowledged before the read.
    pub(super) fn confirm_barriers(&mut self) {
        if !self.can_serve() || self.leading().is_none_or(|leader| leader.barriers.is_empty()) {
            return;
        }
        let confirmed = self.answered_round();
        let Some(leader) = self.leading() else { return };
        let ready = |barrier: &Barrier| barrier.round.is_some_and(|round| round <= confirmed);
        let mut done = Vec::new();
        while leader.barriers.front().is_some_and(ready) {
            done.extend(leader.barriers.pop_front());
        }
        let is_next_due = !done.is_empty() && !leader.barriers.is_empty();
        let commit = self.commit;
        for barrier in done {
            self.end_barrier(barrier, Some(commit));
        }
        if is_next_due {
            self.begin_round();
        }
    }

    /// Fails the read barriers that no round confirmed in time.
    pub(super) fn expire_barriers(&mut self) {
        let now = self.now;
        let Some(leader) = self.leading() else { return };
        let mut late = Vec::new();
        while leader.barriers.front().is_some_and(|barrier| barrier.until <= now) {
            late.extend(leader.barriers.pop_front());
        }
        for barrier in late {
            self.end_barrier(barrier, None);
        }
    }

    /// Reports the result of a read barrier to its origin. `None` means that it failed.
    pub(super) fn end_barrier(&mut self, barrier: Barrier, index: Option<Index>) {
        let id = BarrierId(barrier.id);
        match (barrier.origin, index) {
            (Some(peer), index) => {
                self.send(peer, Message::ReadIndexReply { id: barrier.id, index });
            }
            (None, Some(index)) => self.outputs.push_back(Output::BarrierReady { id, index }),
            (None, None) => self.outputs.push_back(Output::BarrierFailed { id }),
        }
    }
}
