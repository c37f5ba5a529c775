//! Scenarios of the Raft paper and of the extensions to it. Each test delivers exactly the messages
//! that matter. The invariants are checked after every step.
//!
//! Logs are written as lists of terms. In the modern profile, a leader's first entry is its no-op.
#![allow(clippy::wildcard_enum_match_arm, reason = "a test looks at one event out of many")]

mod elections;
mod historical;
mod link_lost;
mod members;
mod messages;
mod reads;
mod rejoin;
mod repair;
mod replication;
mod slow;
mod timers;
mod trim;

use tercet_raft::{DenyReason, Event, NodeId, RoleKind};

use crate::support::{Net, node};

pub(super) fn role(net: &Net, slot: u8) -> (RoleKind, u64) {
    (net.raft(slot).role(), net.raft(slot).term().0)
}

pub(super) fn commit(net: &Net, slot: u8) -> u64 {
    net.raft(slot).commit().0
}

pub(super) fn voted_for(net: &Net, slot: u8) -> Option<u8> {
    net.raft(slot).status().hard_state.vote.map(NodeId::slot)
}

/// Returns the reasons for which `voter` refused its votes, in order.
pub(super) fn denials(net: &Net, voter: u8) -> Vec<DenyReason> {
    let reason = |event: &Event| match event {
        Event::VoteDenied { reason, .. } => Some(*reason),
        _ => None,
    };
    net.nodes[&node(voter)].events.iter().filter_map(reason).collect()
}

pub(super) fn assert_logs(net: &Net, slots: &[u8], expected: &[u64]) {
    for slot in slots {
        assert_eq!(net.terms(*slot), expected, "the log of n{slot}");
    }
}
