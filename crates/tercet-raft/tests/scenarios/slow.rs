//! Slow is not down: timeouts that grow and shrink, slow disks, and slow links.

use std::time::Duration;

use tercet_raft::Profile::{Modern, Paper};
use tercet_raft::{Input, Message, RoleKind};

use super::role;
use crate::support::{Net, node};

fn longest(net: &Net, slot: u8) -> u128 {
    net.raft(slot).election_timeouts().1.as_millis()
}

/// Lets n1 time out as a candidate, because its requests for votes are lost.
fn fail_election(net: &mut Net) {
    net.step(1, Input::Campaign);
    net.settle_only(|envelope| !matches!(envelope.message, Message::Vote { .. }));
    assert_eq!(role(net, 1).0, RoleKind::Candidate);
    net.now = net.raft(1).poll_timeout().unwrap();
    net.step(1, Input::Timeout);
    net.wire.clear();
}

#[test]
fn timeouts_grow_after_failed_elections_and_shrink_again() {
    for (profile, grown) in [(Modern, [600, 1200, 2400, 4800, 4800]), (Paper, [300; 5])] {
        let mut net = Net::new(3, profile);
        for expected in grown {
            fail_election(&mut net);
            assert_eq!(longest(&net, 1), expected, "{profile:?}");
        }
        net.elect(1);
        net.run_ms(10_000);
        assert_eq!(longest(&net, 1), if profile == Modern { 2400 } else { 300 });
        net.run_ms(30_000);
        assert_eq!((longest(&net, 1), net.leader()), (300, Some(1)));
    }
}

/// A partition is one late message, and not many failed elections.
#[test]
fn a_node_that_is_cut_off_does_not_back_off() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.cut_off(&[3]);
    net.run_ms(60_000);
    assert_eq!(longest(&net, 3), 300);
    net.heal();
    net.run_ms(100);
    assert_eq!([longest(&net, 2), longest(&net, 3)], [300, 600]);
    net.run_ms(10_000);
    assert_eq!(longest(&net, 3), 300);
}

/// The time for an election begins when the candidate's own vote is durable, and allows the voters as
/// much time for theirs.
#[test]
fn an_election_waits_for_slow_disks() {
    let mut net = Net::new(3, Modern);
    net.elect(3);
    net.crash(3);
    net.slow(1, true);
    net.slow(2, true);
    net.elect(1);
    net.run_ms(1_000);
    net.sync(1);
    net.run_ms(1_000);
    net.sync(2);
    net.settle();
    assert_eq!(role(&net, 1), (RoleKind::Leader, 2));
}

#[test]
fn a_leader_stays_while_all_disks_are_slow_unless_its_own_is_stuck() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    (1..=3).for_each(|slot| net.slow(slot, true));
    net.propose(1);
    net.run_ms(11_000);
    assert_eq!(role(&net, 1), (RoleKind::Leader, 1));
    net.run_ms(1_100);
    assert_eq!(net.count(1, |event| event.kind() == "disk_stalled"), 1);
    assert_eq!(role(&net, 1).0, RoleKind::Follower);
}

/// The followers finished one write just before the storage of all nodes stalled.
#[test]
fn a_leader_stays_if_the_followers_stall_in_the_next_write() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.slow(1, true);
    net.submit(1);
    (2..=3).for_each(|slot| net.slow(slot, true));
    net.propose(1);
    net.run_ms(5_000);
    assert_eq!(net.count(1, |event| event.kind() == "transfer_begun"), 0);
    assert_eq!(role(&net, 1), (RoleKind::Leader, 1));
}

/// The followers have stalled, too, and come back a moment before the leader.
#[test]
fn a_leader_stays_if_the_followers_were_slow_during_its_stall() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.slow(1, true);
    net.submit(1);
    (2..=3).for_each(|slot| net.slow(slot, true));
    net.propose(1);
    net.run_ms(1_300);
    (2..=3).for_each(|slot| net.sync(slot));
    net.settle();
    net.run_ms(1_000);
    assert_eq!(net.count(1, |event| event.kind() == "transfer_begun"), 0);
    assert_eq!(role(&net, 1), (RoleKind::Leader, 1));
    net.run_ms(4_000);
    assert_ne!(net.count(1, |event| event.kind() == "transfer_begun"), 0);
}

/// Lets five heartbeat rounds pass before anything arrives at n3.
fn delay_n3(net: &mut Net) {
    for _ in 0..5 {
        net.now = net.now.after(Duration::from_millis(50));
        net.step(1, Input::Timeout);
        net.settle_only(|envelope| envelope.to != node(3));
    }
    net.run_ms(200);
}

#[test]
fn a_repeated_probe_carries_no_entries() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.crash(3);
    net.step(1, Input::LinkLost { peer: node(3) });
    let values = [net.submit(1), net.submit(1)];
    net.restart(3);
    net.wire_log.clear();
    delay_n3(&mut net);
    let carried = |message: &Message| match message {
        Message::Append { entries, .. } => entries.len(),
        _ => 0,
    };
    assert_eq!(net.wire_log.iter().map(carried).sum::<usize>(), 2);
    assert_eq!(net.applied(3), values);
}

#[test]
fn a_head_is_sent_once_over_a_slow_link() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.crash(3);
    net.step(1, Input::LinkLost { peer: node(3) });
    (0..3).for_each(|_| _ = net.submit(1));
    net.trim(1, 3);
    net.settle();
    net.restart(3);
    net.wire_log.clear();
    delay_n3(&mut net);
    let heads = net.wire_log.iter().filter(|message| matches!(message, Message::Head { .. }));
    assert_eq!(heads.count(), 1);
    assert_eq!(net.raft(3).last(), net.raft(1).last());
}
