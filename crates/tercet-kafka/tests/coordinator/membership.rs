//! Kafka's rules for members, generations and commits.

use super::*;

fn two() -> [MemberId; 2] {
    ["a", "b"].map(named)
}

#[test]
fn three_members_join_one_generation_and_get_their_assignments() {
    let mut world = World::new();
    let joins = ["c", "a", "b"].map(|id| (id, world.enter(id)));
    world.pass(DELAY - MS);
    assert!(world.results.is_empty(), "a new group waits for further members");
    world.pass(MS);
    for (id, waiter) in joins {
        let all = ["c", "a", "b"].map(|id| (named(id), subscription("t")));
        let expected = Joined {
            generation: 1,
            protocol_type: CONSUMER.to_owned(),
            protocol: "range".to_owned(),
            leader: "c".to_owned(),
            skips_assignment: false,
            id: id.to_owned(),
            members: if id == "c" { all.to_vec() } else { Vec::new() },
        };
        assert_eq!(world.joined(waiter), expected);
    }
    let unsettled = world.description();
    assert_eq!((unsettled.state, &*unsettled.protocol), ("CompletingRebalance", ""));

    let early = world.sync(named("b"), 1, &["b"]);
    assert!(world.waits(early), "only the leader assigns");
    let leader = world.sync(named("c"), 1, &["a", "b", "c", "stranger"]);
    let late = world.sync(named("a"), 1, &[]);
    for (id, waiter) in [("c", leader), ("b", early), ("a", late)] {
        assert_eq!(world.assignment(waiter), share(id));
        assert_eq!(world.heartbeat(named(id), 1), Code::None);
    }
    let GroupDescription { protocol, members, .. } = world.description();
    assert_eq!((&*protocol, members.len()), ("range", 3));
    assert_eq!(
        (&members[0].subscription, &members[0].assignment),
        (&subscription("t"), &share("a"))
    );
}

#[test]
fn each_newcomer_prolongs_the_initial_delay_up_to_the_rebalance_timeout() {
    let mut world = World::new();
    let first =
        world.join(Join { rebalance_timeout: 3 * DELAY, ..request(named(""), &["range"]) }, "a");
    for id in ["b", "c", "d"] {
        world.pass(DELAY - MS);
        assert!(world.waits(first));
        world.enter(id);
    }
    world.pass(3 * MS);
    assert_eq!(ids(&world.joined(first)), ["a", "b", "c", "d"]);
}

#[test]
fn a_pending_member_holds_up_a_rebalance_until_it_joins_leaves_or_expires() {
    for end in ["joins", "leaves", "expires"] {
        let mut world = World::new().stable(&[named("a")]);
        let asked =
            world.join(Join { requires_known_id: true, ..request(named(""), &["range"]) }, "p");
        assert_eq!(world.results[&asked], Err(GroupAnswer::MemberIdRequired("p".to_owned())));
        assert_eq!((world.state(), world.members().len()), ("Stable", 1));
        assert_eq!(world.refusal(request(fixed("p", "one"), &["range"])), Code::UnknownMemberId);
        let a = world.rejoin("a");
        world.pass(SESSION - MS);
        assert!(world.waits(a));
        match end {
            "joins" => _ = world.rejoin("p"),
            "leaves" => assert_eq!(world.leave(named("p")), Code::None),
            _ => world.pass(MS),
        }
        assert_eq!(ids(&world.joined(a)).contains(&"p"), end == "joins");
    }
}

#[test]
fn only_a_change_or_the_leader_of_a_stable_group_begins_a_rebalance() {
    let changed = |id| request(named(id), &["range", "round"]);
    for (is_stable, join, rebalances) in [
        (true, request(named("b"), &["range"]), false),
        (true, request(named("a"), &["range"]), true),
        (true, changed("b"), true),
        (false, request(named("b"), &["range"]), false),
        (false, request(named("a"), &["range"]), false),
        (false, changed("a"), true),
    ] {
        let mut world =
            if is_stable { World::new().stable(&two()) } else { World::new().completing(&two()) };
        let (leads, waiter) = (join.member.id == "a", world.join(join.clone(), "unused"));
        assert_eq!(world.state() == "PreparingRebalance", rebalances, "{is_stable} {join:?}");
        if !rebalances {
            let joined = world.joined(waiter);
            assert_eq!((joined.generation, joined.members.len()), (1, if leads { 2 } else { 0 }));
        }
    }
}

#[test]
fn an_empty_group_is_listed_and_takes_no_memory() {
    let mut world = World::new().stable(&[named("a")]);
    assert_eq!(world.leave(named("a")), Code::None);
    world.pass(TICK);
    assert_eq!(world.coordinator.usage(), (0, 0));
    assert_eq!(world.list(), Ok(vec![(GROUP.to_owned(), "Empty")]));
    assert_eq!(world.description().protocol_type, CONSUMER);
}

#[test]
fn a_tool_sees_the_end_of_a_session_before_the_next_tick() {
    let mut world = World::new().stable(&[fixed("a", "one")]);
    world.pass(SESSION - MS);
    assert_eq!(world.ask(Ask::Delete), Code::NonEmptyGroup);
    world.now += MS;
    assert_eq!(world.ask(Ask::Delete), Code::None);
}

#[test]
fn a_member_that_never_asks_for_its_assignment_is_removed() {
    for (idle, other) in [("a", "b"), ("b", "a")] {
        let mut world = World::new().completing(&two());
        let sync = world.sync(named(other), 1, &["a", "b"]);
        world.pass_with(REBALANCE - 10 * MS, &two(), 1);
        assert_eq!((world.members().len(), world.waits(sync)), (2, idle == "a"));
        world.pass(10 * MS);
        assert_eq!(
            world.code(sync),
            if idle == "a" { Code::RebalanceInProgress } else { Code::None }
        );
        let again = world.rejoin(other);
        assert_eq!(ids(&world.joined(again)), [other]);
    }
}

#[test]
fn a_sync_names_the_protocol_of_its_generation() {
    let mut world = World::new().stable(&two());
    for (protocol_type, protocol, code) in [
        (CONSUMER, "range", Code::None),
        ("connect", "range", Code::InconsistentGroupProtocol),
        (CONSUMER, "round", Code::InconsistentGroupProtocol),
    ] {
        let (protocol_type, protocol) = (Some(protocol_type.to_owned()), Some(protocol.to_owned()));
        let request =
            SyncRequest { of: of(named("b"), 1), protocol_type, protocol, assignments: Vec::new() };
        assert_eq!(world.ask(Ask::Sync(request)), code);
    }
}

#[test]
fn no_member_carries_its_positions_into_a_topic_that_was_created_again() {
    let mut world = World::new().stable(&[named("a"), fixed("b", "i")]);
    world.topic_ids.insert("t".to_owned(), 8);
    let newcomer = world.enter("c");
    for member in [named("a"), fixed("b", "i")] {
        assert_eq!(world.refusal(request(member, &["range"])), Code::UnknownMemberId);
    }
    assert_eq!(ids(&world.joined(newcomer)), ["c"]);
    world.sync(named("c"), 2, &[]);
    // A catalog that lags shows the old topic.
    world.topic_ids.insert("t".to_owned(), 7);
    let waiter = world.rejoin("c");
    assert_eq!(world.joined(waiter).generation, 3);
}

#[test]
fn only_offsets_that_no_member_uses_can_be_deleted() {
    let delete = |topic: &str| Ask::DeleteOffsets(vec![topic.to_owned()]);
    let mut world = World::new().stable(&[named("a")]);
    assert_eq!(world.ask(delete("t")), Code::GroupSubscribedToTopic);
    assert_eq!(world.ask(delete("other")), Code::None);
    world.leave(named("a"));
    assert_eq!(world.ask(delete("t")), Code::None);
    world.join(Join { protocol_type: "connect".to_owned(), ..request(named(""), &["range"]) }, "b");
    assert_eq!(world.ask(delete("other")), Code::NonEmptyGroup);
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_and_fences_its_old_id() {
    let members = [fixed("a", "one"), fixed("b", "two")];
    for (at, may_skip_assignment, leader) in
        [(0, false, "a"), (0, true, "new"), (1, false, "a"), (1, true, "a")]
    {
        let (old, other, mut world) =
            (&members[at], &members[1 - at], World::new().stable(&members));
        let instance = old.instance.as_deref().unwrap();
        let restart = request(fixed("", instance), &["range"]);
        let join =
            world.join(Join { may_skip_assignment, requires_known_id: true, ..restart }, "new");
        let joined = world.joined(join);
        assert_eq!((joined.generation, &*joined.id, &*joined.leader), (1, "new", leader));
        assert_eq!([joined.skips_assignment, !joined.members.is_empty()], [leader == "new"; 2]);

        world.change_leader();
        let sync = world.sync(fixed("new", instance), 1, &[]);
        assert_eq!(world.assignment(sync), share(&old.id));
        assert_eq!(world.heartbeat(old.clone(), 1), Code::FencedInstanceId);
        let commit = world.begin_commit(old.clone(), 1);
        assert_eq!(world.code(commit), Code::FencedInstanceId);
        assert_eq!(world.refusal(request(old.clone(), &["range"])), Code::FencedInstanceId);
        assert_eq!(world.leave(old.clone()), Code::FencedInstanceId);
        assert_eq!(world.heartbeat(other.clone(), 1), Code::None);
        assert_eq!(world.heartbeat(fixed(&other.id, "three"), 1), Code::UnknownMemberId);

        assert_eq!(world.leave(fixed("", instance)), Code::None);
        assert_eq!(world.members(), std::slice::from_ref(other));
    }
}

#[test]
fn a_restarted_static_member_begins_a_rebalance_if_the_assignments_would_not_fit() {
    let members = [fixed("a", "one")];
    for (mut world, restart) in [
        (World::new().stable(&members), reading(fixed("", "one"), "other")),
        (World::new().stable(&members), request(fixed("", "one"), &["round", "range"])),
        (World::new().completing(&members), request(fixed("", "one"), &["range"])),
    ] {
        let join = world.join(restart, "new");
        assert_eq!(world.joined(join).generation, 2);
    }

    let mut world = World::new().stable(&[fixed("a", "one"), named("b")]);
    let [first, second] = ["c", "d"].map(|id| world.join(reading(fixed("", "one"), "other"), id));
    assert_eq!(world.code(first), Code::FencedInstanceId);
    world.rejoin("b");
    assert_eq!(ids(&world.joined(second)), ["d", "b"]);
}

#[test]
fn a_static_member_outlasts_the_rebalance_timeout_until_its_session_ends() {
    let (mut world, session_timeout) = (World::new(), 4 * REBALANCE);
    world.join(Join { session_timeout, ..request(fixed("", "one"), &["range"]) }, "a");
    world.pass(DELAY);
    world.sync(named("a"), 1, &["a"]);
    let b = world.enter("b");
    world.pass(REBALANCE);
    let joined = world.joined(b);
    assert_eq!(
        (&*joined.leader, ids(&joined)),
        ("b", vec!["a", "b"]),
        "only who has joined can lead"
    );
    world.sync(named("b"), 2, &["a", "b"]);
    world.pass_with(3 * REBALANCE - 10 * MS, &[named("b")], 2);
    assert_eq!(world.heartbeat(named("b"), 2), Code::None);
    world.pass(10 * MS);
    assert_eq!(world.members(), [named("b")]);
}

#[test]
fn a_generation_waits_for_one_member_at_least() {
    let mut world = World::new().stable(&[fixed("a", "one"), named("b")]);
    world.leave(named("b"));
    world.pass_with(2 * REBALANCE, &[named("a")], 1);
    assert_eq!(world.state(), "PreparingRebalance");
    let a = world.rejoin("a");
    assert_eq!(world.joined(a).generation, 2);
}

#[test]
fn only_a_newcomer_is_dropped_with_its_waiter() {
    let mut world = World::new().stable(&two());
    let gone = [world.enter("c"), world.rejoin("b")];
    world.gone.extend(gone);
    world.pass(MS);
    assert_eq!(world.members(), two());
    let (a, _b) = (world.rejoin("a"), world.rejoin("b"));
    assert_eq!(ids(&world.joined(a)), ["a", "b"]);
    assert!(gone.iter().all(|waiter| world.waits(*waiter)));
}

#[test]
fn a_newcomer_waits_five_minutes_at_most() {
    let (mut world, long) = (World::new(), Duration::from_mins(30));
    world.join(
        Join { session_timeout: long, rebalance_timeout: long, ..request(named(""), &["range"]) },
        "a",
    );
    world.pass(DELAY);
    let b = world.enter("b");
    world.pass(Duration::from_mins(5) - MS);
    assert!(world.waits(b));
    world.pass(MS);
    assert_eq!(world.code(b), Code::UnknownMemberId);
}

#[test]
fn the_members_vote_on_a_protocol_that_all_know() {
    let table: [(&[&[&str]], &str); 3] = [
        (&[&["x", "y"], &["y", "x"], &["y", "x"]], "y"),
        (&[&["x", "y"], &["y", "x"]], "x"),
        (&[&["z", "x", "y"], &["z", "y", "x"], &["y", "x"]], "y"),
    ];
    for (offers, winner) in table {
        let mut world = World::new();
        for (at, offer) in offers.iter().enumerate() {
            world.join(request(named(""), offer), &at.to_string());
        }
        world.pass(DELAY);
        assert_eq!(world.joined(1).protocol, winner, "{offers:?}");
    }
}

#[test]
fn a_refused_member_changes_nothing() {
    let mut world = World::new().stable(&two());
    let (new, before) =
        (|offer| request(named(""), offer), (world.stores, world.coordinator.usage()));
    let with_session = |session_timeout| Join { session_timeout, ..new(&["range"]) };
    let of_type = |name: &str| Join { protocol_type: name.to_owned(), ..new(&["range"]) };
    for (join, code) in [
        (with_session(Duration::from_secs(1) - MS), Code::InvalidSessionTimeout),
        (with_session(Duration::from_mins(30) + MS), Code::InvalidSessionTimeout),
        (request(named("of another group"), &["range"]), Code::UnknownMemberId),
        (new(&["own"]), Code::InconsistentGroupProtocol),
        (new(&[]), Code::InconsistentGroupProtocol),
        (new(&["range"; 17]), Code::InconsistentGroupProtocol),
        (of_type("connect"), Code::InconsistentGroupProtocol),
        (of_type(""), Code::InconsistentGroupProtocol),
    ] {
        assert_eq!(world.refusal(join), code);
    }
    assert_eq!((world.stores, world.coordinator.usage()), before);
    world.group = String::new();
    assert_eq!(world.refusal(new(&["range"])), Code::InvalidGroupId);
    assert_eq!(world.commit("", -1), Code::None, "as in Kafka, such a group can have offsets");
}
