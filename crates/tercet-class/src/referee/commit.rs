//! The rules for the commit index (§5.3, §5.4.2).

use tercet_raft::NodeId;

use super::log::common;
use super::{Checked, Notes, Referee, fail, names, note_unless, require};
use crate::protocol::{Body, Exchange, Message};

impl Referee {
    pub(super) fn check_commit(&self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (was, after) = (exchange.before.commit, exchange.after());
        let commit = after.commit;
        let append = match exchange.current() {
            Some(Message { body: Body::Append(append), .. }) => Some(append),
            Some(_) | None => None,
        };
        // Figure 2, taken literally, lowers the index when a short Append brings a higher one.
        let is_literal = append.is_some_and(|append| append.commit > was && commit == append.end());
        note_unless!(
            notes,
            commit >= was || is_literal,
            KeepCommit as Deviation,
            "lowered its commit index from {was} to {commit}"
        );
        if commit > was && !after.leads() {
            let (last, sure) = (after.log.len(), common(&after.log, &self.committed));
            require!(
                commit <= last,
                FollowCommit,
                "committed up to index {commit}, but its log ends at {last}"
            );
            require!(
                commit <= sure,
                FollowCommit,
                "committed {} at index {}, which no leader has committed",
                after.log[sure],
                sure + 1
            );
        }
        require!(
            commit <= after.log.len(),
            KeepCommit,
            "has commit index {commit}, but its log ends at {}",
            after.log.len()
        );
        if let Some(append) = append.filter(|_| exchange.sent().any(|sent| sent.body.is_ok())) {
            let due = append.commit.min(append.end());
            note_unless!(
                notes,
                commit >= due,
                FollowCommit as Progress,
                "learned that index {due} is committed, and its commit index is {commit}"
            );
        }
        if commit > was && after.leads() { self.check_leader_commit(exchange) } else { Ok(()) }
    }

    fn check_leader_commit(&self, exchange: &Exchange) -> Checked {
        let after = exchange.after();
        let (term, index, all) = (after.term, after.commit, self.nodes.len());
        let mut holders = self.acknowledgers(exchange.node, index);
        holders.push(exchange.node);
        holders.sort();
        if holders.len() < self.majority() {
            let stale = exchange.input.message().filter(|message| message.term < term);
            if let Some(Message { from, term: old, .. }) = stale {
                fail!(
                    IgnoreOldTerm,
                    "leads term {term}, and committed index {index} because of a message of {from} from term {old}"
                );
            }
            fail!(
                CommitByMajority,
                "committed index {index}, which it knows only {} to hold in term {term}, of {all} nodes",
                names(holders)
            );
        } else {
            // §5.4.2 calls an old entry safe if every node has it.
            let entry = &after.log[index - 1];
            require!(
                entry.term == term || holders.len() == all,
                CommitOwnTerm,
                "leads term {term}, and committed {entry} at index {index} by counting its replicas"
            );
        }
        Ok(())
    }

    /// Returns the peers that have acknowledged an index to a leader in its term.
    pub(super) fn acknowledgers(&self, leader: NodeId, index: usize) -> Vec<NodeId> {
        let peers = self.known[&leader].peers.iter();
        peers.filter(|(_, peer)| peer.acknowledged >= index).map(|(node, _)| *node).collect()
    }
}
