//! Members that are added, replaced and removed. The tests that name a rule of `members.rs` show what
//! goes wrong without it.

use tercet_raft::Profile::Modern;
use tercet_raft::{
    DenyReason, Envelope, Event, Incarnation, Input, LogPos, Message, ProposalRefusal, RoleKind,
    SlotState, Term,
};

use super::{denials, role};
use crate::support::{Net, node};

fn voters(net: &Net, slot: u8) -> Vec<u8> {
    net.raft(slot).table().voters().iter().map(|node| node.slot()).collect()
}

/// Adds a slot whose machine has an empty disk, and waits until it votes.
fn add(net: &mut Net, slot: u8) {
    let leader = net.leader().unwrap();
    net.join(slot);
    net.change(leader, slot, SlotState::Joining, false).unwrap();
    net.run_ms(2_000);
    assert!(voters(net, leader).contains(&slot), "n{slot} votes");
    assert_eq!(role(net, slot).0, RoleKind::Follower);
}

/// Three nodes become five, and then only the two new ones are left. Every value stays.
#[test]
fn grow_and_shrink() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    let mut values = vec![net.submit(1)];
    for slot in [4, 5] {
        add(&mut net, slot);
        values.push(net.submit(1));
    }
    assert_eq!(voters(&net, 1), [1, 2, 3, 4, 5]);
    net.run_ms(200);
    assert_eq!(net.applied(5), values);
    for slot in [2, 1, 3] {
        let mut leader = net.leader().unwrap();
        if leader == slot {
            let refused = net.change(leader, slot, SlotState::Gone, false);
            assert_eq!(refused, Err(ProposalRefusal::Transferring), "a leader hands over first");
            net.run_ms(1_000);
            leader = net.leader().unwrap();
            assert_ne!(leader, slot);
            values.push(net.submit(leader));
        }
        net.change(leader, slot, SlotState::Gone, false).unwrap();
        values.push(net.submit(leader));
        net.run_ms(200);
        net.crash(slot);
    }
    let leader = net.leader().unwrap();
    assert_eq!(voters(&net, leader), [4, 5]);
    net.run_ms(1_000);
    assert_eq!((net.applied(4), net.applied(5)), (values.clone(), values));
}

/// A dead machine is replaced by one entry. The slot stays, so the majority keeps its size.
#[test]
fn a_dead_machine_is_replaced() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    let value = net.submit(1);
    net.crash(3);
    net.run_ms(1_000);
    net.change(1, 3, SlotState::Voter, true).unwrap();
    net.settle();
    assert_eq!((voters(&net, 1), net.raft(1).table().disk(node(3))), (vec![1, 2, 3], None));
    let out = Incarnation(3);
    assert!(net.raft(1).is_surely_out(out) && !net.raft(2).is_surely_out(out), "a leader knows");
    net.beat(1);
    assert!(net.raft(2).is_surely_out(out), "a follower has learned of the commit");
    net.wipe(3);
    net.run_ms(2_000);
    assert_eq!(role(&net, 3).0, RoleKind::Follower);
    assert_eq!(net.applied(3), [value]);
    assert_eq!(net.raft(1).table().disk(node(3)), Some(net.nodes[&node(3)].incarnation));
}

/// The bug of 2015. n1 takes n2 out, on its own disk only. n2 takes n1 out. If n2 could do that
/// before it committed an entry of its own, n1 with n4 and n2 with n3 would be two majorities.
#[test]
fn a_leader_first_commits_an_entry_of_its_own() {
    let mut net = Net::new(4, Modern);
    net.elect(1);
    net.submit(1);
    net.change(1, 2, SlotState::Gone, false).unwrap();
    net.wire.clear();
    net.now = net.now.after(std::time::Duration::from_millis(400));
    net.cut_off(&[1]);
    net.step(2, Input::Campaign);
    net.settle_only(|envelope| {
        !matches!(envelope.message, Message::Append { .. } | Message::Heartbeat { .. })
    });
    assert_eq!(role(&net, 2).0, RoleKind::Leader);
    assert_eq!(net.change(2, 1, SlotState::Gone, false), Err(ProposalRefusal::ChangePending));
    net.settle();
    assert_eq!(net.change(2, 1, SlotState::Gone, false), Ok(()));
    assert_eq!(
        net.change(2, 3, SlotState::Gone, false),
        Err(ProposalRefusal::ChangePending),
        "one by one"
    );
}

/// n1 takes n4 out, and sends the entry to n4 first. Then n1 dies. The others need a third vote, and
/// only n4 has the longest log. It leads until the entry is committed, and hands over.
#[test]
fn who_is_taken_out_may_have_to_lead() {
    let mut net = Net::new(4, Modern);
    net.elect(1);
    net.submit(1);
    net.slow(1, true);
    // The entry reaches n4 before n1 has stopped to send to it.
    let terms = net.terms(4).len();
    let message = Message::Append {
        prev: LogPos::new(1, terms as u64),
        entries: vec![tercet_raft::EntryMeta::new(
            Term(1),
            tercet_raft::EntryKind::Member { node: node(4), state: SlotState::Gone, fresh: false },
        )],
        commit: net.raft(1).commit(),
        round: 0,
    };
    net.step(
        4,
        Input::Receive(Envelope {
            from: node(1),
            from_incarnation: Incarnation(1),
            to: node(4),
            to_incarnation: None,
            term: Term(1),
            message,
        }),
    );
    net.wire.clear();
    net.crash(1);
    assert_eq!(voters(&net, 4), [1, 2, 3]);
    net.run_ms(4_000);
    let leader = net.leader().expect("n2, n3 and n4 are up");
    assert!([2, 3].contains(&leader), "n4 has handed over");
    assert!(net.count(4, |event| event.kind() == "leader") > 0);
    assert_eq!(voters(&net, leader), [1, 2, 3]);
    net.submit(leader);
}

/// The disk in n1's slot was replaced while n1 lives. Both disks ask n2 for a vote in one term.
#[test]
fn a_vote_is_for_a_disk() {
    for restarts in [false, true] {
        let mut net = Net::new(3, Modern);
        let ask = |net: &mut Net, disk| {
            let envelope = Envelope {
                from: node(1),
                from_incarnation: Incarnation(disk),
                to: node(2),
                to_incarnation: None,
                term: Term(1),
                message: Message::Vote { last: LogPos::ORIGIN, transfer: false },
            };
            net.step(2, Input::Receive(envelope));
            denials(net, 2).len()
        };
        assert_eq!((ask(&mut net, 1), ask(&mut net, 1)), (0, 0), "the same disk asks again");
        if restarts {
            net.crash(2);
            net.restart(2);
            assert_eq!(ask(&mut net, 1), 1, "it has forgotten which disk it was");
            net.clear_events();
        }
        assert_eq!(ask(&mut net, 11), 1);
        assert_eq!(denials(&net, 2), [DenyReason::AlreadyVoted { to: node(1) }]);
    }
}

/// After a change, the voters that are heard must be a majority without the newcomer.
#[test]
fn no_change_into_a_corner() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.crash(3);
    net.run_ms(1_000);
    net.join(4);
    let missing = [node(3)].into_iter().collect();
    // As a learner it changes nothing. But it does not get a vote while n3 is away.
    net.change(1, 4, SlotState::Joining, false).unwrap();
    net.run_ms(2_000);
    assert_eq!(voters(&net, 1), [1, 2, 3]);
    let refused = Err(ProposalRefusal::NoQuorumAfter { missing });
    assert_eq!(net.change(1, 4, SlotState::Voter, false), refused);
    assert_eq!(net.change(1, 2, SlotState::Gone, false), refused);
    net.restart(3);
    net.run_ms(2_000);
    assert_eq!(voters(&net, 1), [1, 2, 3, 4]);
}

/// One node takes in a second one, and the two a third.
#[test]
fn one_grows_to_three() {
    let mut net = Net::new(1, Modern);
    net.elect(1);
    for slot in [2, 3] {
        add(&mut net, slot);
    }
    net.crash(1);
    net.run_ms(2_000);
    let leader = net.leader().expect("two of three are up");
    net.submit(leader);
}

/// A learner stores and acknowledges all entries, but nobody counts it. It does not campaign.
#[test]
fn a_learner_has_no_vote() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.join(4);
    net.change(1, 4, SlotState::Learner, false).unwrap();
    net.run_ms(2_000);
    let value = net.submit(1);
    net.run_ms(200);
    assert_eq!((role(&net, 4).0, net.applied(4)), (RoleKind::Follower, vec![value]));
    net.crash(2);
    net.crash(3);
    let lost = net.propose(1);
    net.settle();
    assert!(!net.applied(1).contains(&lost), "n1 and the learner are no majority");
    net.crash(1);
    net.clear_events();
    net.run_ms(2_000);
    assert_eq!(net.count(4, |event| event.kind() == "pre_vote_asked"), 0);
}

/// A disk was readmitted and replaced. Its request to be readmitted arrives late, and the entries that
/// tell of it are trimmed. If it were readmitted again, it would count at once.
#[test]
fn no_disk_is_readmitted_twice() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.submit(1);
    net.wipe(3);
    net.step(3, Input::Timeout);
    let late = net.wire.iter().find(|packet| packet.envelope.to == node(1)).unwrap().clone();
    assert_eq!(late.envelope.message, Message::Rejoin);
    net.run_ms(2_000);
    net.wipe(3);
    net.run_ms(2_000);
    assert_eq!(role(&net, 3).0, RoleKind::Follower);
    let last = net.raft(1).last().index.0;
    net.trim(1, last);
    net.run_ms(200);
    assert_eq!(net.raft(1).base().index.0, last);
    for _ in 0..3 {
        net.deliver(late.clone());
        net.run_ms(500);
    }
    assert_eq!(net.raft(1).last_change().0, 0, "no entry since the trim");
    assert!(net.count(1, |event| matches!(event, Event::Dropped { .. })) >= 3);
}

/// A node that was removed while it was down comes back. It knows nothing of it, and disturbs nobody.
#[test]
fn a_removed_node_disturbs_nobody() {
    let mut net = Net::new(4, Modern);
    net.elect(1);
    net.submit(1);
    net.crash(4);
    net.run_ms(1_000);
    net.change(1, 4, SlotState::Gone, false).unwrap();
    net.run_ms(1_000);
    let before = role(&net, 1);
    net.restart(4);
    net.run_ms(5_000);
    assert_eq!((role(&net, 1), net.leader()), (before, Some(1)));
    assert!(net.raft(1).is_surely_out(Incarnation(4)));
}

/// n1 and n2 have committed an entry. Its copy on n1 is corrupt, and n2 does not answer. n3 and a
/// learner lack the entry, but they are no majority of the voters.
#[test]
fn a_learner_does_not_count_in_a_repair() {
    let mut net = Net::new(3, Modern);
    net.elect(1);
    net.join(4);
    net.change(1, 4, SlotState::Learner, false).unwrap();
    net.run_ms(2_000);
    net.cut_off(&[3, 4]);
    let value = net.submit(1);
    let index = net.raft(1).last().index.0;
    net.crash(1);
    net.crash(2);
    net.damage(1, index);
    net.heal();
    net.restart(1);
    net.clear_events();
    net.run_ms(3_000);
    assert!(net.count(1, |event| event.kind() == "leader") > 0);
    assert_eq!(net.damaged(1), [index], "n1 keeps the entry");
    net.restart(2);
    net.run_ms(5_000);
    assert_eq!(net.applied(3), [value]);
}
