//! Logs whose beginning is trimmed, and followers whose logs end before it.

use std::time::Duration;

use tercet_raft::Profile::{Modern, Paper};
use tercet_raft::{FetchOutcome, Input, Message, Profile, RoleKind};

use super::{commit, role};
use crate::support::{Net, node};

/// Trims all logs up to `to`, with an entry that the leader appends.
fn trim(net: &mut Net, leader: u8, to: u64) {
    net.trim(leader, to);
    net.settle();
    net.beat(leader);
}

fn base(net: &Net, slot: u8) -> u64 {
    net.raft(slot).base().index.0
}

/// A node that was down gets the head, and then the entries after it.
#[test]
fn a_follower_behind_the_head() {
    for profile in [Modern, Paper] {
        let mut net = Net::new(3, profile);
        net.elect(1);
        net.submit(1);
        net.crash(3);
        for _ in 0..5 {
            net.submit(1);
        }
        trim(&mut net, 1, 5);
        assert_eq!((base(&net, 1), base(&net, 2)), (5, 5));
        net.restart(3);
        net.run_ms(1_000);
        let leader = net.leader().unwrap();
        assert_eq!(base(&net, 3), 5);
        assert_eq!(net.applied(3), net.applied(leader), "{profile:?}");
        net.crash(3);
        net.restart(3);
        assert_eq!((base(&net, 3), commit(&net, 3)), (5, 5), "what was trimmed is committed");
    }
}

/// The entries after the head are sent as usual: a follower that has the last trimmed entry needs
/// no head.
#[test]
fn a_follower_that_is_level_needs_no_head() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    for _ in 0..5 {
        net.submit(1);
    }
    trim(&mut net, 1, 6);
    for _ in 0..3 {
        net.submit(1);
        net.elect(2);
        net.submit(2);
        net.elect(1);
    }
    net.beat(1);
    let is_head = |sent: &Message| matches!(sent, Message::Head { .. });
    assert!(!net.wire_log.iter().any(is_head));
    assert_eq!((base(&net, 1), base(&net, 2), base(&net, 3)), (6, 6, 6));
    assert_eq!(net.applied(3), net.applied(1));
}

/// The log of a deposed leader is longer than the head, but has other entries. It is replaced as a
/// whole.
#[test]
fn a_longer_log_with_other_entries_is_replaced() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.cut_off(&[1]);
    for _ in 0..20 {
        net.propose(1);
    }
    net.settle();
    net.elect(2);
    for _ in 0..5 {
        net.submit(2);
    }
    trim(&mut net, 2, 5);
    net.heal();
    net.run_ms(1_000);
    assert_eq!((role(&net, 1).0, base(&net, 1)), (RoleKind::Follower, 5));
    assert_eq!(net.applied(1), net.applied(2));
    assert_eq!(net.terms(1), net.terms(2));
}

/// The entry that readmitted a node is trimmed before the node has it. The head takes its place.
#[test]
fn a_readmission_that_was_trimmed_counts() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.wipe(3);
    // The node's request to be readmitted arrives, and nothing gets through to the node.
    net.step(3, Input::Timeout);
    net.settle_only(|envelope| envelope.to != node(3));
    net.wire.clear();
    net.cut_off(&[3]);
    assert_eq!(net.raft(1).last_change(), net.raft(1).last().index, "it is readmitted");
    let readmitted = net.raft(1).last().index.0;
    for _ in 0..5 {
        net.submit(1);
    }
    assert_eq!(role(&net, 3).0, RoleKind::Quarantined);
    trim(&mut net, 1, readmitted + 1);
    net.heal();
    net.run_ms(2_000);
    assert!(base(&net, 3) > readmitted);
    assert_eq!(role(&net, 3).0, RoleKind::Follower);
    assert_eq!(net.applied(3), net.applied(1));
}

/// The others have trimmed an entry that is corrupt on the next leader. It learns from them that the
/// entry was committed. Otherwise it could not commit anything with only one of them: a copy counts
/// only up to a corrupt entry that may be uncommitted.
#[test]
fn a_damaged_entry_that_the_others_have_trimmed() {
    lead_with_a_damaged_entry(Modern);
}

/// The paper's leader appends no entry when it is elected. Here it needs one.
#[test]
fn a_damaged_entry_that_the_others_have_trimmed_in_the_papers_raft() {
    lead_with_a_damaged_entry(Paper);
}

fn lead_with_a_damaged_entry(profile: Profile) {
    let mut net = Net::new(3, profile);
    net.elect(1);
    for _ in 0..6 {
        net.submit(1);
    }
    // The third node stores the entry that trims, but does not learn that it is committed.
    net.trim(1, 5);
    net.settle();
    net.settle_only(|envelope| envelope.to != node(3));
    net.now = net.now.after(Duration::from_millis(50));
    net.step(1, Input::Timeout);
    net.settle_only(|envelope| envelope.to != node(3));
    net.wire.clear();
    assert_eq!((base(&net, 1), base(&net, 2), base(&net, 3)), (5, 5, 0));
    net.crash(3);
    net.nodes.get_mut(&node(3)).unwrap().disk.damaged.insert(4);
    net.restart(3);
    let before = net.terms(3);
    net.crash(1);
    net.elect(3);
    net.run_ms(500);
    let is_told =
        |sent: &Message| matches!(sent, Message::FetchReply { outcome: FetchOutcome::Trimmed, .. });
    assert!(net.wire_log.iter().any(is_told));
    assert_eq!(role(&net, 3).0, RoleKind::Leader);
    assert_eq!((base(&net, 3), net.damaged(3)), (5, vec![]), "it has trimmed the entry, too");
    assert_eq!(net.terms(3)[..before.len()], before, "nothing was cut");
}
