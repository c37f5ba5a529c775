//! Finds out that no majority takes this leader's entries, and lets it step down. The driver asks
//! [`Raft::blocking_voters`], and decides.
//!
//! Nothing else would replace such a leader. Its heartbeats still arrive, so no follower campaigns.
//! A transfer fails, too, because its target needs the whole log.
//!
//! A *miss* is a peer's reply that it lacks entries which were sent to it. A slow disk or link
//! causes none: that peer answers late, but it has what was sent before.

use crate::raft::{Raft, Role};
use crate::types::NodeSet;

/// A peer rejects entries if it has lacked them this often in a row.
const MISSES_MAX: u8 = 5;
/// After it has stepped down, a node waits for this many election timeouts before it campaigns.
const BACKOFF_TIMEOUTS: u32 = 20;

impl Raft {
    /// Returns the voters that answer this leader and do not take its entries. The set is empty
    /// unless two things hold: these voters prevent all commits, and the peers that answer could
    /// elect another leader without this node.
    pub fn blocking_voters(&self) -> NodeSet {
        let Role::Leader(leader) = &self.role else { return NodeSet::EMPTY };
        let (table, mut heard) = (self.table(), self.responsive_voters());
        let rejects =
            |node: &_| leader.peers.get(node).is_some_and(|peer| peer.misses >= MISSES_MAX);
        let can_commit = table.is_majority(heard.iter().filter(|node| !rejects(node)).collect());
        heard.remove(self.config.node);
        if can_commit || !table.is_majority(heard) {
            return NodeSet::EMPTY;
        }
        heard.iter().filter(rejects).collect()
    }

    /// Stops leading. This node has the longest log, and would win again if it campaigned soon.
    pub(crate) fn step_down(&mut self) {
        if self.leading().is_some() {
            let backoff = self.write_timeouts().1 * BACKOFF_TIMEOUTS;
            self.become_follower(self.term(), None);
            self.election_at = self.now.after(backoff);
        }
    }
}
