//! Consumer groups, with a clock that the tests move.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes};
use proptest::prelude::*;
use tercet_kafka::groups::{CONSUMER, Join, Joined, MemberId, Membership};
use tercet_kafka::{Code, Coordinator, Joiner, Response};

use crate::seeded;

const GROUP: &str = "g";
const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(25);
const FIRST_DELAY: Duration = Duration::from_millis(300);
const MS: Duration = Duration::from_millis(1);

/// A waiter is the number of its request.
struct World {
    coordinator: Coordinator<usize, Rc<()>>,
    now: Instant,
    memory: Rc<()>,
    /// For each request, whether it is one to join.
    is_join: Vec<bool>,
    gone: BTreeSet<usize>,
    responses: BTreeMap<usize, Response>,
}

fn named(id: &str) -> MemberId {
    MemberId { id: id.to_owned(), instance: None }
}

fn fixed(id: &str, instance: &str) -> MemberId {
    MemberId { id: id.to_owned(), instance: Some(instance.to_owned()) }
}

fn of(member: MemberId, generation: i32) -> Membership {
    Membership { group: GROUP.to_owned(), generation, member }
}

fn subscription(topic: &str) -> Bytes {
    let mut out = vec![0, 0, 0, 0, 0, 1];
    out.put_u16(topic.len().try_into().unwrap());
    out.put_slice(topic.as_bytes());
    out.into()
}

fn request(member: MemberId, protocols: &[&str]) -> Join {
    Join {
        group: GROUP.to_owned(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        member,
        requires_known_id: false,
        may_skip_assignment: false,
        protocol_type: CONSUMER.to_owned(),
        protocols: protocols.iter().map(|name| ((*name).to_owned(), subscription("t"))).collect(),
    }
}

fn share(id: &str) -> Bytes {
    format!("share of {id}").into()
}

fn ids(joined: &Joined) -> Vec<&str> {
    joined.members.iter().map(|(member, _)| member.id.as_str()).collect()
}

impl World {
    fn new() -> Self {
        Self {
            coordinator: Coordinator::default(),
            now: Instant::now(),
            memory: Rc::new(()),
            is_join: Vec::new(),
            gone: BTreeSet::new(),
            responses: BTreeMap::new(),
        }
    }

    /// Returns a group in generation 1 whose members wait for no response, and have no assignments.
    fn syncing(members: &[MemberId]) -> Self {
        let mut world = Self::new();
        for member in members {
            let nameless = MemberId { id: String::new(), ..member.clone() };
            world.join(request(nameless, &["range"]), &member.id);
        }
        world.pass(FIRST_DELAY);
        world
    }

    /// Returns a group in generation 1 that its first member leads.
    fn stable(members: &[MemberId]) -> Self {
        let mut world = Self::syncing(members);
        let ids: Vec<_> = members.iter().map(|member| member.id.as_str()).collect();
        world.sync(&of(members[0].clone(), 1), &ids);
        assert_eq!(world.state(), Some("Stable"));
        world
    }

    fn collect(&mut self) {
        for (waiter, response) in self.coordinator.take_responses() {
            let is_join = matches!(response, Response::JoinGroup(_));
            assert_eq!(is_join, self.is_join[waiter], "{response:?} answers another request");
            assert_eq!(self.responses.insert(waiter, response), None, "a second response");
        }
    }

    fn waiter(&mut self, is_join: bool) -> usize {
        self.is_join.push(is_join);
        self.is_join.len() - 1
    }

    fn join(&mut self, request: Join, new_id: &str) -> usize {
        let (waiter, memory) = (self.waiter(true), self.memory.clone());
        let (client_id, host) = ("client".to_owned(), "host".to_owned());
        let joiner = Joiner { request, new_id: new_id.to_owned(), client_id, host, memory };
        self.coordinator.join(self.now, joiner, waiter);
        self.collect();
        waiter
    }

    fn enter(&mut self, new_id: &str) -> usize {
        self.join(request(named(""), &["range"]), new_id)
    }

    fn rejoin(&mut self, id: &str) -> usize {
        self.join(request(named(id), &["range"]), "unused")
    }

    fn sync(&mut self, of: &Membership, assigned: &[&str]) -> usize {
        let assignments = assigned.iter().map(|id| ((*id).to_owned(), share(id))).collect();
        let waiter = self.waiter(false);
        self.coordinator.sync(self.now, of, (assignments, self.memory.clone()), waiter);
        self.collect();
        waiter
    }

    fn heartbeat(&mut self, member: MemberId, generation: i32) -> Code {
        self.coordinator.heartbeat(self.now, &of(member, generation))
    }

    fn commit(&mut self, id: &str, generation: i32) -> Result<(), Code> {
        self.coordinator.check_commit(self.now, &of(named(id), generation))
    }

    fn leave(&mut self, member: &MemberId) -> Code {
        let code = self.coordinator.leave(self.now, GROUP, member);
        self.collect();
        code
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.coordinator.tick(self.now, |waiter| self.gone.contains(waiter));
        self.collect();
    }

    fn resign(&mut self) {
        self.coordinator.resign();
        self.collect();
    }

    fn waits(&self, waiter: usize) -> bool {
        !self.responses.contains_key(&waiter)
    }

    fn joined(&self, waiter: usize) -> Result<Joined, Code> {
        let Some(Response::JoinGroup(result)) = self.responses.get(&waiter) else {
            panic!("request {waiter} has not joined");
        };
        result.clone().map_err(|refusal| refusal.code)
    }

    fn synced(&self, waiter: usize) -> Result<Bytes, Code> {
        let Some(Response::SyncGroup(result)) = self.responses.get(&waiter) else {
            panic!("request {waiter} has no assignment");
        };
        result.clone().map(|synced| synced.assignment)
    }

    fn state(&self) -> Option<&'static str> {
        self.coordinator.describe(GROUP).map(|group| group.state)
    }

    fn members(&self) -> Vec<MemberId> {
        let members = self.coordinator.describe(GROUP).unwrap_or_default().members;
        members.into_iter().map(|it| it.member).collect()
    }

    fn reservations(&self) -> usize {
        Rc::strong_count(&self.memory) - 1
    }
}

#[test]
fn three_members_join_one_generation_and_get_their_assignments() {
    let mut world = World::new();
    let joins = ["a", "b", "c"].map(|id| (id, world.enter(id)));
    world.pass(FIRST_DELAY - MS);
    assert!(world.responses.is_empty(), "a new group waits for further members");
    world.pass(MS);
    for (id, waiter) in joins {
        let all = ["a", "b", "c"].map(|id| (named(id), subscription("t")));
        let expected = Joined {
            protocol_type: CONSUMER.to_owned(),
            skips_assignment: false,
            generation: 1,
            protocol: "range".to_owned(),
            leader: "a".to_owned(),
            id: id.to_owned(),
            members: if id == "a" { all.to_vec() } else { Vec::new() },
        };
        assert_eq!(world.joined(waiter), Ok(expected));
    }

    let early = world.sync(&of(named("b"), 1), &["b"]);
    assert!(world.waits(early), "only the leader assigns");
    let leader = world.sync(&of(named("a"), 1), &["a", "b", "c", "stranger"]);
    let late = world.sync(&of(named("c"), 1), &[]);
    for (id, waiter) in [("a", leader), ("b", early), ("c", late)] {
        assert_eq!(world.synced(waiter), Ok(share(id)));
        assert_eq!(world.heartbeat(named(id), 1), Code::None);
    }
    assert_eq!(world.members(), ["a", "b", "c"].map(named));
    assert_eq!(world.coordinator.groups().collect::<Vec<_>>(), [(GROUP, CONSUMER)]);
    assert_eq!(world.coordinator.topics(GROUP).collect::<Vec<_>>(), ["t"; 3]);
}

#[test]
fn a_leave_begins_a_generation_and_the_last_one_ends_the_group() {
    let mut world = World::stable(&["a", "b", "c"].map(named));
    assert_eq!(world.leave(&named("stranger")), Code::UnknownMemberId);
    assert_eq!(world.state(), Some("Stable"));
    assert_eq!(world.leave(&named("a")), Code::None);
    assert_eq!(world.heartbeat(named("b"), 1), Code::RebalanceInProgress);
    let b = world.rejoin("b");
    assert!(world.waits(b));
    world.rejoin("c");
    let joined = world.joined(b).unwrap();
    assert_eq!((joined.generation, &*joined.leader, ids(&joined)), (2, "b", vec!["b", "c"]));

    let unassigned = world.sync(&of(named("b"), 2), &["c"]);
    assert_eq!(world.synced(unassigned), Ok(Bytes::new()), "old assignments are forgotten");
    assert_eq!(["b", "c"].map(|id| world.leave(&named(id))), [Code::None; 2]);
    assert_eq!((world.state(), world.reservations()), (None, 0));
}

#[test]
fn a_session_timeout_begins_a_generation() {
    let mut world = World::stable(&["a", "b"].map(named));
    world.pass(SESSION - MS);
    assert_eq!(world.heartbeat(named("a"), 1), Code::None);
    world.pass(MS);
    assert_eq!(world.heartbeat(named("a"), 1), Code::RebalanceInProgress);
    assert_eq!(world.heartbeat(named("b"), 1), Code::UnknownMemberId);
    let (a, b) = (world.rejoin("a"), world.rejoin("b"));
    let joined = world.joined(a).unwrap();
    assert_eq!((joined.generation, ids(&joined)), (2, vec!["a"]));
    assert_eq!(world.joined(b), Err(Code::UnknownMemberId));
}

#[test]
fn a_rebalance_timeout_begins_a_generation_without_a_member_that_only_sends_heartbeats() {
    let mut world = World::stable(&["a", "b"].map(named));
    let (a, _c) = (world.rejoin("a"), world.enter("c"));
    for _ in 0..5 {
        assert!(world.waits(a));
        assert_eq!(world.heartbeat(named("b"), 1), Code::RebalanceInProgress);
        world.pass(REBALANCE / 5);
    }
    // The others have waited for longer than their session timeout.
    let joined = world.joined(a).unwrap();
    assert_eq!((joined.generation, ids(&joined)), (2, vec!["a", "c"]));
}

#[test]
fn a_leader_that_never_assigns_is_replaced() {
    let mut world = World::syncing(&["a", "b"].map(named));
    let sync = world.sync(&of(named("b"), 1), &[]);
    for _ in 0..5 {
        assert!(world.waits(sync));
        assert_eq!(world.heartbeat(named("a"), 1), Code::None);
        world.pass(REBALANCE / 5);
    }
    assert_eq!(world.synced(sync), Err(Code::RebalanceInProgress));
    let b = world.rejoin("b");
    let joined = world.joined(b).unwrap();
    assert_eq!((joined.generation, ids(&joined)), (2, vec!["b"]));
}

#[test]
fn commits_are_fenced_by_member_and_generation() {
    assert_eq!(World::new().commit("", -1), Ok(()));
    assert_eq!(World::new().commit("a", 1), Err(Code::UnknownMemberId));

    let mut world = World::stable(&["a", "b"].map(named));
    assert_eq!(world.commit("a", 1), Ok(()));
    assert_eq!(world.commit("stranger", 1), Err(Code::UnknownMemberId));
    assert_eq!(world.commit("", -1), Err(Code::UnknownMemberId));
    for generation in [-1, 0, 2] {
        assert_eq!(world.commit("a", generation), Err(Code::IllegalGeneration));
    }

    world.leave(&named("b"));
    assert_eq!(world.commit("a", 1), Ok(()), "a member commits before it joins again");
    assert_eq!(world.commit("b", 1), Err(Code::UnknownMemberId));
    world.rejoin("a");
    assert_eq!(world.commit("a", 1), Err(Code::IllegalGeneration));
    assert_eq!(world.commit("a", 2), Err(Code::RebalanceInProgress));
    world.sync(&of(named("a"), 2), &["a"]);
    assert_eq!(world.commit("a", 2), Ok(()));
    world.leave(&named("a"));
    assert_eq!(world.commit("", -1), Ok(()));
}

#[test]
fn a_restarted_static_member_keeps_its_assignment_and_fences_its_old_id() {
    let members = [fixed("a", "one"), fixed("b", "two")];
    for (old, other) in [(&members[0], &members[1]), (&members[1], &members[0])] {
        let mut world = World::stable(&members);
        let instance = old.instance.as_deref().unwrap();
        let join = world.join(request(fixed("", instance), &["range"]), "new");
        let joined = world.joined(join).unwrap();
        assert_eq!((joined.generation, &*joined.id, &*joined.leader), (1, "new", "a"));
        let sync = world.sync(&of(fixed("new", instance), 1), &[]);
        assert_eq!(world.synced(sync), Ok(share(&old.id)));

        assert_eq!(world.heartbeat(old.clone(), 1), Code::FencedInstanceId);
        let commit = world.coordinator.check_commit(world.now, &of(old.clone(), 1));
        assert_eq!(commit, Err(Code::FencedInstanceId));
        let again = world.join(request(old.clone(), &["range"]), "unused");
        assert_eq!(world.joined(again), Err(Code::FencedInstanceId));
        assert_eq!(world.leave(old), Code::FencedInstanceId);
        assert_eq!(world.heartbeat(other.clone(), 1), Code::None);

        assert_eq!(world.leave(&fixed("", instance)), Code::None);
        assert_eq!(world.members(), std::slice::from_ref(other));
    }
}

#[test]
fn a_static_member_that_is_restarted_with_other_topics_begins_a_rebalance() {
    let mut world = World::stable(&[fixed("a", "one"), named("b")]);
    let mut changed = request(fixed("", "one"), &["range"]);
    changed.protocols[0].1 = subscription("other");
    let first = world.join(changed.clone(), "c");
    assert_eq!(world.heartbeat(named("b"), 1), Code::RebalanceInProgress);
    let second = world.join(changed, "d");
    assert_eq!(world.joined(first), Err(Code::FencedInstanceId));
    world.rejoin("b");
    assert_eq!(world.joined(second).unwrap().generation, 2);
}

#[test]
fn only_a_new_member_is_dropped_with_its_waiter() {
    let mut world = World::stable(&["a", "b"].map(named));
    let gone = [world.enter("c"), world.rejoin("b")];
    world.gone.extend(gone);
    let before = world.reservations();
    world.pass(MS);
    assert_eq!(world.members(), ["a", "b"].map(named));
    assert_eq!(world.reservations(), before - 1);
    let (a, _b) = (world.rejoin("a"), world.rejoin("b"));
    assert_eq!(ids(&world.joined(a).unwrap()), ["a", "b"]);
    assert!(gone.iter().all(|waiter| world.waits(*waiter)));
}

#[test]
fn a_group_has_a_protocol_that_all_members_know() {
    let mut world = World::new();
    let a = world.join(request(named(""), &["sticky", "range", "round"]), "a");
    world.join(request(named(""), &["round", "range"]), "b");
    let other_type = Join { protocol_type: "connect".to_owned(), ..request(named(""), &["range"]) };
    let offers: [&[&str]; 4] = [&["sticky"], &["own"], &[], &["range"; 17]];
    for refused in offers.map(|offer| request(named(""), offer)).into_iter().chain([other_type]) {
        let waiter = world.join(refused, "c");
        assert_eq!(world.joined(waiter), Err(Code::InconsistentGroupProtocol));
    }
    world.pass(FIRST_DELAY);
    let joined = world.joined(a).unwrap();
    assert_eq!((&*joined.protocol, ids(&joined)), ("range", vec!["a", "b"]));
}

#[test]
fn a_refused_member_leaves_no_group_behind() {
    let mut world = World::new();
    for session_timeout in [Duration::from_secs(1) - MS, Duration::from_mins(30) + MS] {
        let waiter = world.join(Join { session_timeout, ..request(named(""), &["range"]) }, "a");
        assert_eq!(world.joined(waiter), Err(Code::InvalidSessionTimeout));
    }
    let waiter = world.rejoin("of another term");
    assert_eq!(world.joined(waiter), Err(Code::UnknownMemberId));
    assert_eq!((world.coordinator.groups().count(), world.reservations()), (0, 0));
}

#[test]
fn resigning_answers_all_waiters() {
    let mut world = World::syncing(&["a", "b", "c"].map(named));
    let syncs = ["b", "c"].map(|id| world.sync(&of(named(id), 1), &[]));
    let join = world.join(Join { group: "h".to_owned(), ..request(named(""), &["range"]) }, "d");
    world.resign();
    assert_eq!(syncs.map(|sync| world.synced(sync).err()), [Some(Code::NotCoordinator); 2]);
    assert_eq!(world.joined(join), Err(Code::NotCoordinator));
    assert_eq!((world.coordinator.groups().count(), world.reservations()), (0, 0));
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn any_operations_answer_each_waiter_once_and_free_all_memory(
        steps in prop::collection::vec((0..16_u8, 0..12_usize, 0..12_usize), 1..100),
        resigns: bool,
    ) {
        let offers: [&[&str]; 4] = [&["x", "y"], &["y", "x"], &["x"], &["y"]];
        let (mut world, mut generation) = (World::stable(&[named("a"), fixed("b", "0")]), 1);
        for (step, (kind, who, how)) in steps.into_iter().enumerate() {
            // Most requests are from real members, or the group would never get far.
            let members = world.members();
            let member = members.get(who % members.len().max(1)).filter(|_| who < 11);
            let member = member.cloned().unwrap_or_else(|| fixed("stranger", "0"));
            let mut offer = offers[how % 4].to_vec();
            offer.extend((how < 8).then_some("range"));
            let new_id = format!("m{step}");
            match kind {
                0 => _ = world.join(request(named(""), &offer), &new_id),
                1 => _ = world.join(request(fixed("", &(who % 2).to_string()), &offer), &new_id),
                2..=3 => _ = world.join(request(member, &offer), &new_id),
                4..=5 => for member in members {
                    world.join(request(member, &offer), &new_id);
                },
                6..=9 => _ = world.sync(&of(member.clone(), generation), &[&member.id]),
                10 => _ = world.heartbeat(member, generation),
                11 => _ = world.leave(&member),
                12 => _ = world.gone.insert(world.is_join.len().saturating_sub(1 + how % 3)),
                _ => world.pass([MS, FIRST_DELAY, SESSION / 2, SESSION][how % 4]),
            }
            let latest = world.responses.values().rev().find_map(|response| {
                if let Response::JoinGroup(Ok(joined)) = response { Some(joined) } else { None }
            });
            generation = latest.unwrap().generation;
            let count = world.members().len();
            prop_assert!((count..=count + count.min(1)).contains(&world.reservations()));
        }
        if resigns {
            world.resign();
        } else {
            (0..4).for_each(|_| world.pass(REBALANCE));
        }
        prop_assert_eq!((world.state(), world.reservations()), (None, 0));
        for waiter in 0..world.is_join.len() {
            prop_assert!(!world.waits(waiter) || world.gone.contains(&waiter), "{waiter} hangs");
        }
    }
}
