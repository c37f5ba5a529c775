//! Tests of storing groups, of holding answers until the commit, and of loading groups at a new leader.

use tercet_kafka::coordinator::{UNREADABLE_MAX, WAIT_MAX};

use super::*;

fn two() -> [MemberId; 2] {
    ["a", "b"].map(named)
}

#[test]
fn a_change_of_the_leader_changes_nothing_in_a_stable_group() {
    let mut world = World::new().stable(&[named("b"), fixed("a", "one")]);
    let before = (world.description(), world.stores, world.coordinator.usage());
    assert_eq!(before.1, 2, "the generation and the assignments");
    for _ in 0..4 {
        world.pass(SESSION - MS);
        world.change_leader();
    }
    assert_eq!((world.heartbeat(named("a"), 1), world.commit("b", 1)), (Code::None, Code::None));
    assert_eq!((world.description(), world.stores, world.coordinator.usage()), before);
}

#[test]
fn a_rebalance_goes_on_under_the_next_leader() {
    let mut world = World::new().stable(&two());
    let waiting = [world.enter("ghost"), world.rejoin("a")];
    world.change_leader();
    assert_eq!(waiting.map(|waiter| world.code(waiter)), [Code::NotCoordinator; 2]);
    assert_eq!(world.heartbeat(named("b"), 1), Code::RebalanceInProgress);
    assert_eq!(world.commit("b", 1), Code::None);
    let (_c, a, _b) = (world.enter("c"), world.rejoin("a"), world.rejoin("b"));
    let joined = world.joined(a);
    assert_eq!((joined.generation, ids(&joined)), (2, vec!["a", "b", "c"]));

    let sync = world.sync(named("b"), 2, &[]);
    world.change_leader();
    assert_eq!(world.code(sync), Code::NotCoordinator);
    let again = world.rejoin("a");
    assert_eq!(world.joined(again), joined);
    world.sync(named("a"), 2, &["b"]);
    let sync = world.sync(named("b"), 2, &[]);
    assert_eq!(world.assignment(sync), share("b"));
}

#[test]
fn each_answer_waits_for_the_state_that_it_is_based_on() {
    let mut world = World::new();
    let join = world.enter("a");
    world.is_slow = true;
    world.pass(DELAY);
    assert!(world.waits(join));
    world.step();
    assert_eq!(world.joined(join).generation, 1);

    let sync = world.sync(named("a"), 1, &["a"]);
    let leave = world.call(Ask::Leave(vec![named("a")]));
    let later =
        [leave, world.call(Ask::Heartbeat(of(named("a"), 1))), world.begin_commit(named(""), -1)];
    assert_eq!((world.waits(sync), world.queued.len()), (true, 1), "one store is in flight");
    world.step();
    assert_eq!(world.assignment(sync), share("a"));
    assert!(later.iter().all(|waiter| world.waits(*waiter)));
    world.step();
    assert_eq!(
        later.map(|waiter| world.code(waiter)),
        [Code::None, Code::UnknownMemberId, Code::None]
    );
    assert!(world.queued.is_empty());
}

#[test]
fn changes_during_a_store_share_the_next_one() {
    let mut world = World::new().stable(&["a", "b", "c", "d"].map(named));
    let before = world.stores;
    world.is_slow = true;
    for id in ["a", "b", "c"] {
        world.call(Ask::Leave(vec![named(id)]));
    }
    assert_eq!(world.commit("d", 1), Code::None, "the log has this generation");
    world.catch_up();
    assert_eq!(world.stores - before, 2);
    world.change_leader();
    assert_eq!(world.members(), [named("d")]);
}

#[test]
fn a_deposed_leader_cannot_tell_members_that_they_have_expired() {
    let mut world = World::new().stable(&two());
    world.is_slow = true;
    world.pass(SESSION);
    let waiters =
        [world.call(Ask::Heartbeat(of(named("a"), 1))), world.begin_commit(named("b"), 1)];
    world.coordinator.lead(world.now, None);
    world.collect();
    assert_eq!(waiters.map(|waiter| world.code(waiter)), [Code::NotCoordinator; 2]);
    assert_eq!(world.heartbeat(named("a"), 1), Code::NotCoordinator);
    assert_eq!((world.coordinator.usage(), world.list()), ((0, 0), Ok(Vec::new())));
    world.change_leader();
    world.catch_up();
    assert_eq!(world.heartbeat(named("a"), 1), Code::None);
}

#[test]
fn members_do_not_pay_for_a_pause_of_the_process() {
    let mut world = World::new().stable(&two());
    world.now += 10 * SESSION;
    world.pass(SESSION / 2);
    assert_eq!(world.state(), "Stable");
    world.pass(SESSION / 2);
    assert_eq!(world.state(), "Empty");
}

#[test]
fn a_failed_store_is_repeated_with_backoff_and_costs_no_member_its_session() {
    let (mut world, session_timeout) = (World::new(), Duration::from_secs(1));
    let join = Join { session_timeout, ..request(named(""), &["range"]) };
    world.is_full = true;
    let first = world.join(join.clone(), "a");
    world.pass(DELAY + WAIT_MAX);
    assert_eq!(world.code(first), Code::CoordinatorNotAvailable);
    assert!((5..15).contains(&world.stores), "{} attempts", world.stores);
    let second = world.join(Join { member: named("a"), ..join }, "unused");
    world.pass(WAIT_MAX / 2);
    world.is_full = false;
    world.pass(session_timeout);
    assert_eq!((world.joined(second).generation, world.members()), (1, vec![named("a")]));
}

#[test]
fn requests_wait_for_the_load_and_then_get_the_codes_of_a_loading_coordinator() {
    let mut world = World::new().stable(&two());
    world.is_slow = true;
    world.change_leader();
    let ask_all = |world: &mut World| {
        let heartbeat = world.call(Ask::Heartbeat(of(named("a"), 1)));
        [
            heartbeat,
            world.sync(named("a"), 1, &[]),
            world.rejoin("b"),
            world.begin_commit(named("a"), 1),
        ]
    };
    let late = ask_all(&mut world);
    world.pass(WAIT_MAX);
    let loading = Code::CoordinatorLoadInProgress;
    assert_eq!(
        late.map(|it| world.code(it)),
        [Code::None, Code::RebalanceInProgress, loading, loading]
    );
    let patient = ask_all(&mut world);
    world.step();
    assert_eq!(world.list(), Err(loading));
    assert!(patient.iter().all(|waiter| world.waits(*waiter)));
    world.catch_up();
    assert_eq!(patient.map(|waiter| world.code(waiter)), [Code::None; 4]);
    assert_eq!(world.list(), Ok(vec![(GROUP.to_owned(), "Stable")]));
}

#[test]
fn a_load_of_an_earlier_term_is_ignored_and_a_failed_one_repeated() {
    let mut world = World::new().stable(&two());
    world.is_slow = true;
    let load = |world: &mut World| {
        world.change_leader();
        world.step();
        let Some(CoordinatorOutput::Load { ticket, .. }) = world.queued.pop_front() else {
            panic!("no load")
        };
        ticket
    };
    let (stale, current) = (load(&mut world), load(&mut world));
    let heartbeat = world.call(Ask::Heartbeat(of(named("a"), 1)));
    world.coordinator.loaded(world.now, stale, GROUP, Loaded::Missing);
    world.coordinator.loaded(world.now, current, GROUP, Loaded::Failed);
    world.catch_up();
    assert!(world.waits(heartbeat));
    world.pass(TICK);
    assert_eq!(world.code(heartbeat), Code::None);
}

#[test]
fn dead_members_expire_although_nobody_asks_for_their_group() {
    let mut world = World::new().stable(&two());
    world.change_leader();
    world.pass(SESSION + TICK);
    let empty = StoredGroup {
        kind: Default::default(),
        generation: 2,
        protocol_type: CONSUMER.to_owned(),
        members: None,
    };
    assert_eq!((&world.log[GROUP], world.coordinator.usage()), (&empty, (0, 0)));
}

#[test]
fn a_group_whose_members_are_lost_keeps_its_generation() {
    type Fault = fn(&mut World);
    let faults: [(Fault, &str); 3] = [
        (|world| world.lead.cluster_generation += 1, "restored"),
        (
            |world| world.log.get_mut(GROUP).unwrap().members = Some(share("nobody")),
            "unknown format",
        ),
        (|world| world.is_unreadable = true, "cannot be read"),
    ];
    for (fault, why) in faults {
        let mut world = World::new().stable(&two());
        fault(&mut world);
        world.change_leader();
        if world.is_unreadable {
            world.pass(UNREADABLE_MAX - MS);
            assert!(world.losses.is_empty(), "a repair may come");
            world.pass(Duration::from_secs(2));
            world.is_unreadable = false;
        }
        assert!(matches!(world.losses[..], [loss] if loss.contains(why)), "{:?}", world.losses);
        assert_eq!(
            (world.commit("a", 1), world.commit("", -1)),
            (Code::UnknownMemberId, Code::None)
        );
        let join = world.enter("c");
        world.pass(DELAY);
        assert_eq!(world.joined(join).generation, 2);
    }
}

#[test]
fn a_group_without_members_stays_in_memory_only_between_frequent_commits() {
    let mut world = World::new();
    world.commit("", -1);
    world.is_slow = true;
    world.pass(Duration::from_secs(1));
    assert_eq!(world.commit("", -1), Code::None);
    world.pass(Duration::from_secs(2));
    assert_eq!((world.coordinator.usage(), world.queued.len()), ((0, 0), 0));
}
