//! Linearizable reads (§8, thesis §6.4) and leadership transfer (thesis §3.10).

use std::time::Duration;

use tercet_raft::Profile::{self, Modern};
use tercet_raft::{Index, Input, Message, ProposalRefusal, RoleKind, TransferError};

use super::role;
use crate::support::{Net, node};

/// A read is served when a majority has confirmed the leader (thesis §6.4). A follower forwards the
/// read to the leader.
#[test]
fn read_barriers() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    let done = |net: &Net, slot: u8| net.nodes[&node(slot)].barriers.clone();
    net.barrier(1, 7);
    assert_eq!(done(&net, 1), [], "not before a majority answered");
    net.settle();
    assert_eq!(done(&net, 1), [(7, Some(Index(2)))]);
    net.barrier(3, 8);
    net.settle();
    assert_eq!(done(&net, 3), [(8, Some(Index(2)))]);
    // All pending reads share one round.
    net.clear_events();
    net.wire.clear();
    for id in 20..30 {
        net.barrier(1, id);
    }
    let beats = net.wire.iter().filter(|p| matches!(p.envelope.message, Message::Heartbeat { .. }));
    assert_eq!(beats.count(), 2, "one heartbeat to each peer");
    net.run_ms(100);
    assert_eq!(done(&net, 1).len(), 11);
}

/// A node ignores replies to requests that it sent before its restart. Without this rule:
/// 1. n3 asks n1 to confirm a read, and the reply "entry 2" is delayed.
/// 2. n3 restarts, and entry 3 is acknowledged.
/// 3. n3 asks for another read.
/// 4. The delayed reply arrives, and n3 serves the read without entry 3.
#[test]
fn an_answer_to_an_earlier_process_confirms_no_read() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.barrier(3, 7);
    net.settle_only(|sent| !matches!(sent.message, Message::ReadIndexReply { .. }));
    let late = net.take_wire(|sent| matches!(sent.message, Message::ReadIndexReply { .. }));
    assert_eq!(late.len(), 1);
    net.crash(3);
    net.run_ms(1);
    net.restart(3);
    net.beat(1);
    net.submit(1);
    net.barrier(3, 8);
    late.into_iter().for_each(|answer| net.deliver(answer));
    let answered =
        |net: &Net| net.nodes[&node(3)].barriers.iter().copied().find(|(id, _)| *id == 8);
    assert_eq!(answered(&net), None, "the answer is not to this question");
    net.settle();
    assert_eq!(answered(&net), Some((8, Some(Index(3)))));
}

/// A leader that was replaced cannot confirm a read, so no outdated value is read (§8).
#[test]
fn a_deposed_leader_confirms_no_read() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.cut_off(&[1]);
    net.elect(2);
    assert_eq!(net.leader(), Some(2));
    net.submit(2);
    net.barrier(1, 7);
    net.run_ms(2000);
    assert_eq!(net.nodes[&node(1)].barriers, [(7, None)]);
}

/// A reply to a message of an earlier term confirms no round, because each leader counts its rounds
/// from the beginning. Without this rule:
/// 1. n1 leads term 1 for many rounds, and one of its messages to n2 is delayed.
/// 2. n1 is replaced, and leads again in term 3.
/// 3. The delayed message arrives. n2 replies in term 3, with the number of the old round.
/// 4. Another node leads term 4.
/// 5. n1 serves an outdated read, because it believes that n2 has confirmed all further rounds.
#[test]
fn an_answer_to_an_earlier_term_confirms_no_read() {
    for (profile, by_append) in
        [(Modern, false), (Modern, true), (Profile::Paper, false), (Profile::Paper, true)]
    {
        let mut net = Net::new(3, profile);
        net.elect(1);
        for _ in 0..20 {
            net.beat(1);
        }
        net.now = net.now.after(Duration::from_millis(50));
        if by_append {
            net.propose(1);
        } else {
            net.step(1, Input::Timeout);
        }
        let late = net.take_wire(|envelope| envelope.to == node(2));
        assert_eq!(late.len(), 1);
        net.settle();
        net.elect(3);
        net.submit(3);
        net.elect(1);
        net.submit(1);
        for packet in late {
            net.deliver(packet);
        }
        net.settle();
        assert_eq!(role(&net, 1), (RoleKind::Leader, 3));
        net.cut_off(&[1]);
        net.elect(3);
        net.submit(3);
        assert_eq!(role(&net, 3), (RoleKind::Leader, 4));
        net.barrier(1, 7);
        net.run_ms(2000);
        let confirmed = &net.nodes[&node(1)].barriers;
        assert_eq!(confirmed, &[(7, None)], "{profile:?}, by an append: {by_append}");
    }
}

/// A new leader does not know the commit index before an entry of its own term is committed (§8).
#[test]
fn a_new_leader_reads_only_after_its_no_op() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.crash(1);
    net.now = net.now.after(Duration::from_millis(160));
    net.step(2, Input::Campaign);
    net.settle_only(|envelope| !matches!(envelope.message, Message::Append { .. }));
    assert_eq!(role(&net, 2).0, RoleKind::Leader);
    net.barrier(2, 7);
    net.settle_only(|envelope| !matches!(envelope.message, Message::Append { .. }));
    assert_eq!(net.nodes[&node(2)].barriers, [], "its no-op is not committed");
    net.settle();
    net.run_ms(100);
    assert_eq!(net.nodes[&node(2)].barriers, [(7, Some(Index(3)))]);
}

/// Leadership is transferred at once to a node that has the whole log, and later to a node that
/// must catch up. If the target is down, the transfer fails within an election timeout (thesis
/// §3.10).
#[test]
fn handing_over() {
    let ended = |net: &Net| net.nodes[&node(1)].transfers.clone();
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.step(1, Input::TransferLeadership { to: Some(node(3)) });
    net.settle();
    assert_eq!((net.leader(), ended(&net)), (Some(3), vec![Ok(node(3))]));

    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.cut_off(&[3]);
    net.submit(1);
    net.step(1, Input::TransferLeadership { to: Some(node(3)) });
    net.settle();
    assert_eq!(net.leader(), Some(1), "n3 lacks an entry");
    net.heal();
    net.run_ms(100);
    assert_eq!((net.leader(), ended(&net)), (Some(3), vec![Ok(node(3))]));

    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.crash(3);
    net.step(1, Input::TransferLeadership { to: Some(node(3)) });
    let refused = net.submit(1);
    assert_eq!(net.nodes[&node(1)].refused, [(refused, ProposalRefusal::Transferring)]);
    net.step(1, Input::TransferLeadership { to: Some(node(2)) });
    assert_eq!(ended(&net), [Err(TransferError::Busy)]);
    net.run_ms(400);
    assert_eq!(ended(&net)[1..], [Err(TransferError::TimedOut)]);
    let accepted = net.submit(1);
    assert_eq!((net.leader(), net.applied(1)), (Some(1), vec![accepted]));

    // A leader is already the target of a transfer to itself. A transfer to a node that is not a
    // member fails. Without a target, the most up-to-date peer is chosen.
    net.step(1, Input::TransferLeadership { to: Some(node(1)) });
    assert_eq!(ended(&net)[2..], [Ok(node(1))]);
    net.step(1, Input::TransferLeadership { to: Some(node(9)) });
    assert_eq!(ended(&net)[3..], [Err(TransferError::BadTarget)]);
    net.step(1, Input::TransferLeadership { to: None });
    net.settle();
    assert_eq!(net.leader(), Some(2));
    net.step(1, Input::TransferLeadership { to: None });
    assert_eq!(ended(&net).last(), Some(&Err(TransferError::NotLeader)));
}

/// A reply to a round that was sent before the read arrived does not confirm the read.
#[test]
fn an_earlier_round_confirms_no_read() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.now = net.now.after(Duration::from_millis(50));
    net.step(1, Input::Timeout);
    net.settle_only(|envelope| matches!(envelope.message, Message::Heartbeat { .. }));
    let earlier = net.take_wire(|envelope| envelope.to == node(1));
    assert_eq!(earlier.len(), 2);
    net.barrier(1, 7);
    for packet in earlier {
        net.deliver(packet);
    }
    assert_eq!(net.nodes[&node(1)].barriers, [], "they were sent before the read came");
    net.settle();
    assert_eq!(net.nodes[&node(1)].barriers, [(7, Some(Index(2)))]);
}

/// A read on a follower always ends. It fails at once if the follower knows no leader, or if the
/// node that it asks does not lead. It fails after a timeout if no reply comes, and a later reply
/// has no effect.
#[test]
fn a_followers_read_always_ends() {
    let ended = |net: &Net| net.nodes[&node(3)].barriers.clone();

    // The leader crashes, and its reply is lost.
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.barrier(3, 7);
    net.settle_only(|envelope| envelope.to != node(3));
    let late = net.take_wire(|envelope| matches!(envelope.message, Message::ReadIndexReply { .. }));
    assert_eq!(late.len(), 1, "the leader has confirmed it");
    net.crash(1);
    net.wire.clear();
    net.run_ms(301);
    assert_eq!(ended(&net), [(7, None)]);
    for packet in late {
        net.deliver(packet);
    }
    assert_eq!(ended(&net), [(7, None)], "the reader was told already");

    // The node that is asked does not lead any more.
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.cut_off(&[3]);
    net.step(1, Input::TransferLeadership { to: Some(node(2)) });
    net.settle();
    assert_eq!((role(&net, 1), role(&net, 2)), ((RoleKind::Follower, 2), (RoleKind::Leader, 2)));
    net.heal();
    net.barrier(3, 8);
    net.settle_only(|envelope| {
        matches!(envelope.message, Message::ReadIndex { .. } | Message::ReadIndexReply { .. })
    });
    assert_eq!(ended(&net), [(8, None)]);

    // No leader is known.
    let mut net = Net::new(3, Modern);
    net.barrier(3, 9);
    assert_eq!(ended(&net), [(9, None)]);
}

/// A delayed reply to an earlier request does not confirm a later read, because more entries may be
/// committed since.
#[test]
fn an_answer_to_an_earlier_question_is_none_to_a_later_one() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.barrier(3, 7);
    net.settle_only(|envelope| envelope.to != node(3));
    let late = net.take_wire(|envelope| matches!(envelope.message, Message::ReadIndexReply { .. }));
    assert_eq!(late.len(), 1);
    net.step(3, Input::LinkLost { peer: node(1) });
    assert_eq!(net.nodes[&node(3)].barriers, [(7, None)]);
    net.submit(1);
    net.barrier(3, 8);
    for packet in late {
        net.deliver(packet);
    }
    assert_eq!(net.nodes[&node(3)].barriers.len(), 1, "it spoke of an earlier log");
    net.settle();
    assert_eq!(net.nodes[&node(3)].barriers[1..], [(8, Some(Index(3)))]);
    // The loss of a connection to a node that does not lead has no effect on reads.
    net.barrier(3, 9);
    net.step(3, Input::LinkLost { peer: node(2) });
    net.settle();
    assert_eq!(net.nodes[&node(3)].barriers[2..], [(9, Some(Index(3)))]);
}

/// A transfer target that lags is asked once, when it has the whole log. Without a given target,
/// the leader chooses a peer that is active (thesis §3.10).
#[test]
fn who_takes_over_is_level_and_alive() {
    let is_asked = |envelope: &tercet_raft::Envelope| envelope.message == Message::TimeoutNow;
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.slow(3, true);
    net.submit(1);
    net.step(1, Input::TransferLeadership { to: Some(node(3)) });
    assert!(net.take_wire(is_asked).is_empty(), "its disk does not have all");
    net.settle();
    assert_eq!(net.leader(), Some(1));
    net.slow(3, false);
    net.sync(3);
    net.settle_only(|envelope| envelope.to == node(1));
    assert_eq!(net.take_wire(is_asked).len(), 1);

    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.crash(3);
    net.run_ms(400);
    assert_eq!(net.peer(1, 2).matched, net.peer(1, 3).matched);
    net.step(1, Input::TransferLeadership { to: None });
    net.settle();
    assert_eq!(net.leader(), Some(2));
}

/// A read that arrives while a round is in flight waits for the next one. That round starts as soon
/// as the current one is confirmed, and only if a read is waiting.
#[test]
fn the_next_round_follows_at_once() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.barrier(1, 7);
    net.barrier(1, 8);
    net.wire_log.clear();
    net.settle();
    assert_eq!(net.nodes[&node(1)].barriers, [(7, Some(Index(2))), (8, Some(Index(2)))]);
    let beats = |message: &&Message| matches!(message, Message::Heartbeat { .. });
    assert_eq!(net.wire_log.iter().filter(beats).count(), 4, "two rounds");
}
