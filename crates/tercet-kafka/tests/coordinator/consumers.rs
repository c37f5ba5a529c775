//! The limits and the rights of the consumer protocol. Its rules are pages in `tercet-sim/tests/scripts/groups`.

use tercet_kafka::coordinator::{Heartbeater, Snapshot};
use tercet_kafka::groups::ConsumerHeartbeat;
use tercet_streams::Catalog;

use super::*;

impl World {
    /// Lets a member join with a pattern. The only topic is `default`.
    fn subscribe(&mut self, id: &str, pattern: &str) -> usize {
        self.beat(of(named(id), 0), pattern)
    }

    fn beat(&mut self, of: Membership, pattern: &str) -> usize {
        self.coordinator.see(&Catalog::plain(0, 1), Some(self.lead.term));
        let request = ConsumerHeartbeat {
            rebalance_timeout: Some(REBALANCE),
            pattern: Some(pattern.to_owned()),
            owned: Some(Vec::new()),
            ..ConsumerHeartbeat::of(of)
        };
        let (client_id, host) = Default::default();
        self.call(Ask::ConsumerHeartbeat(Heartbeater {
            request,
            client_id,
            host,
            session_timeout: SESSION,
            interval: DELAY,
        }))
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::decode(self.log[GROUP].members.as_ref().unwrap()).unwrap()
    }
}

#[test]
fn a_pattern_matches_only_readable_topics_and_these_keep_others_out() {
    let (mut world, shop) =
        (World::new(), Rights { name: "shop".into(), prefixes: vec!["shop.".into()] });
    world.rights = shop.clone();
    world.subscribe("a", ".*");
    assert_eq!(world.snapshot().topics().count(), 0);
    world.rights = Rights::anonymous();
    world.subscribe("b", ".*");
    assert!(world.snapshot().topics().eq(["default"]));
    world.rights = shop;
    let waiters = [
        world.subscribe("b", ".*"),
        world.subscribe("c", ".*"),
        world.call(Ask::DescribeConsumers),
    ];
    assert_eq!(waiters.map(|waiter| world.code(waiter)), [Code::GroupAuthorizationFailed; 3]);
    let again = world.subscribe("a", ".*");
    assert_eq!(world.code(again), Code::None);
}

#[test]
fn the_stores_of_a_large_group_are_paced_and_commits_do_not_wait_for_them() {
    let (mut world, id) = (World::new(), |number: usize| format!("{number:01000}"));
    let waiters = Vec::from_iter((0..300).map(|number| world.subscribe(&id(number), "d.*")));
    assert!(world.stores < 50 && world.waits(waiters[299]), "{} stores", world.stores);
    assert_eq!(world.commit(&id(0), 1), Code::None);
    world.pass(2 * TICK);
    assert_eq!((world.code(waiters[299]), world.snapshot().members.len()), (Code::None, 300));
    world.pass(2 * SESSION);
    assert_eq!(world.coordinator.usage(), (0, 0));
}

#[test]
fn a_group_has_few_different_patterns() {
    let mut world = World::new();
    let waiters = Vec::from_iter(
        (0..17).map(|number| world.subscribe(&format!("m{number}"), &format!("t{number}"))),
    );
    assert_eq!([15, 16].map(|at| world.code(waiters[at])), [Code::None, Code::GroupMaxSizeReached]);
}

#[test]
fn a_corrupt_group_is_refused_or_goes_on() {
    let mut world = World::new();
    world.subscribe("a", "d.*");
    world.enter("b");
    let stored = world.log[GROUP].clone();
    for bit in 0..8 * stored.members.as_ref().unwrap().len() {
        let (mut world, mut bytes) = (World::new(), stored.members.as_ref().unwrap().to_vec());
        bytes[bit / 8] ^= 1 << (bit % 8);
        world.log.insert(
            GROUP.to_owned(),
            StoredGroup { members: Some(bytes.into()), ..stored.clone() },
        );
        let waiter = world.subscribe("c", ".*");
        assert_eq!(world.code(waiter), Code::None, "bit {bit}");
        world.description();
    }
}

#[test]
fn a_static_member_comes_back_as_a_classic_one_and_syncs_after_the_conversion() {
    let mut world = World::new();
    for epoch in [0, -2] {
        world.beat(of(fixed("a", "i"), epoch), "");
    }
    world.subscribe("b", "");
    let waiter = world.join(request(fixed("", "i"), &["range"]), "c");
    world.subscribe("b", "");
    assert_eq!(world.state(), "Stable");
    world.beat(of(named("b"), -1), "");
    let (of, protocol) =
        (of(named("c"), world.joined(waiter).generation), Some("range".to_owned()));
    assert_eq!(
        world.ask(Ask::Sync(SyncRequest {
            of,
            protocol_type: None,
            protocol,
            assignments: Vec::new()
        })),
        Code::RebalanceInProgress
    );
}
