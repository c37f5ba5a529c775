//! The members of share groups. The only topic is `default`.

use tercet_kafka::coordinator::Heartbeater;
use tercet_kafka::groups::ConsumerHeartbeat;
use tercet_streams::{Catalog, DEFAULT_ID, GroupKind};

use super::*;

impl World {
    fn beat_as(&mut self, ask: fn(Heartbeater) -> Ask, id: &str, epoch: i32) -> usize {
        self.coordinator.see(&Catalog::plain(0, 1), Some(self.lead.term));
        let request = ConsumerHeartbeat {
            rebalance_timeout: Some(Duration::ZERO),
            topics: (epoch == 0).then(|| vec!["default".into(), "missing".into()]),
            owned: Some(Vec::new()),
            ..ConsumerHeartbeat::of(of(named(id), epoch))
        };
        let (client_id, host) = Default::default();
        self.call(ask(Heartbeater {
            request,
            client_id,
            host,
            session_timeout: SESSION,
            interval: DELAY,
        }))
    }

    /// Returns the epoch of a member, which must get the whole topic.
    fn share_beat(&mut self, id: &str, epoch: i32) -> Result<i32, Code> {
        let waiter = self.beat_as(Ask::ShareHeartbeat, id, epoch);
        let Err(GroupAnswer::Assigned(assigned)) = &self.results[&waiter] else {
            return Err(self.code(waiter));
        };
        assert_eq!(assigned.partitions, (epoch >= 0).then(|| vec![(DEFAULT_ID, vec![0])]));
        Ok(assigned.epoch)
    }
}

#[test]
fn all_members_get_all_partitions_and_outlive_the_leader() {
    let mut world = World::new();
    assert_eq!([world.share_beat("a", 0), world.share_beat("b", 0)], [Ok(1), Ok(2)]);
    world.change_leader();
    let stores = world.stores;
    assert_eq!([world.share_beat("a", 1), world.share_beat("b", 2)], [Ok(2), Ok(2)]);
    assert_eq!((world.stores, world.state()), (stores, "Stable"));
    assert_eq!(world.share_beat("a", 3), Err(Code::FencedMemberEpoch));
    assert_eq!(
        [world.share_beat("a", -1), world.share_beat("a", 2)],
        [Ok(-1), Err(Code::UnknownMemberId)]
    );
    world.pass(2 * SESSION);
    assert_eq!((world.log[GROUP].kind, &world.log[GROUP].members), (GroupKind::Share, &None));
    assert_eq!(world.coordinator.usage(), (0, 0));
}

#[test]
fn a_name_is_a_share_group_or_a_consumer_group_until_it_is_deleted() {
    let mut world = World::new();
    for epoch in [0, -1] {
        world.share_beat("a", epoch).unwrap();
        let waiters = [
            world.beat_as(Ask::ConsumerHeartbeat, "b", 0),
            world.join(request(named(""), &["range"]), "c"),
        ];
        assert_eq!(
            waiters.map(|it| world.code(it)),
            [Code::GroupIdNotFound, Code::InconsistentGroupProtocol]
        );
        assert_eq!(world.commit("", -1), Code::GroupIdNotFound);
    }
    world.in_log = InLog::Missing;
    let waiter = world.beat_as(Ask::ConsumerHeartbeat, "b", 0);
    assert_eq!(
        (world.code(waiter), world.share_beat("a", 0)),
        (Code::None, Err(Code::GroupIdNotFound))
    );
}

#[test]
fn a_group_that_the_log_can_never_take_is_forgotten() {
    let mut world = World::new();
    world.is_slow = true;
    let waiter = world.beat_as(Ask::ShareHeartbeat, "a", 0);
    world.serve();
    world.collect();
    let Some(CoordinatorOutput::Store { ticket, .. }) = world.queued.pop_front() else {
        panic!("no store")
    };
    world.coordinator.refused(ticket, GROUP, &Code::GroupIdNotFound.because("why"));
    world.collect();
    assert_eq!((world.code(waiter), world.coordinator.usage()), (Code::GroupIdNotFound, (0, 0)));
}
