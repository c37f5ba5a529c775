//! Clients with different rights, and the limits on memory.

use tercet_kafka::coordinator::{GROUP_BYTES_MAX, MEMORY_BYTES};

use super::*;

const FORBIDDEN: Code = Code::GroupAuthorizationFailed;

fn reader(prefix: &str) -> Rights {
    Rights { name: format!("reader of {prefix}"), prefixes: vec![prefix.to_owned()] }
}

fn large(member: MemberId, bytes: usize) -> Join {
    Join { protocols: vec![("range".to_owned(), vec![0; bytes].into())], ..request(member, &[]) }
}

fn assert_closed(world: &mut World) {
    assert_eq!(world.refusal(reading(named(""), "a.t")), FORBIDDEN);
    assert_eq!(world.refusal(reading(fixed("", "one"), "a.t")), FORBIDDEN);
    assert_eq!(world.commit("", -1), FORBIDDEN);
    assert_eq!(world.leave(fixed("", "one")), FORBIDDEN);
    for ask in [Ask::Describe, Ask::Delete, Ask::DeleteOffsets(vec!["a.t".to_owned()])] {
        assert_eq!(world.ask(ask), FORBIDDEN);
    }
    assert_eq!(world.list(), Ok(Vec::new()));
}

#[test]
fn a_group_is_closed_to_a_client_that_may_not_read_its_topics_or_its_offsets() {
    let mut world = World::new().stable(&[fixed("b", "one")]);
    world.rights = reader("a.");
    assert_closed(&mut world);
    world.change_leader();
    assert_closed(&mut world);
    assert_eq!(world.heartbeat(named("b"), 1), Code::None);

    world.leave(named("b"));
    world.in_log = InLog::Foreign;
    assert_closed(&mut world);
    world.in_log = InLog::Visible;
    assert_eq!(world.refusal(reading(named(""), "b.t")), FORBIDDEN);
    let join = world.join(reading(named(""), "a.t"), "a");
    world.pass(DELAY);
    assert_eq!(world.code(join), Code::None);
}

#[test]
fn a_member_stays_but_does_not_lead_when_one_with_more_rights_joins() {
    let mut world = World { rights: reader("a."), ..World::new() };
    world.join(reading(named(""), "a.t"), "a");
    world.pass(DELAY);
    world.change_leader();
    world.rights = Rights::anonymous();
    let admin = world.join(reading(named(""), "b.secret"), "admin");

    world.rights = reader("a.");
    assert_eq!(world.refusal(reading(named("a"), "a.other")), FORBIDDEN);
    let a = world.join(reading(named("a"), "a.t"), "unused");
    assert_eq!((&*world.joined(a).leader, world.joined(a).members.len()), ("admin", 0));
    assert_eq!(ids(&world.joined(admin)), ["a", "admin"]);
    assert_eq!(world.leave(named("a")), Code::None);
}

#[test]
fn a_client_keeps_to_its_share_of_the_memory_also_after_a_load() {
    let mut world = World { rights: reader("a."), ..World::new() };
    let bytes = MEMORY_BYTES / 8 - 4096;
    let join = |world: &mut World, group: &str, id: &str| {
        world.group = group.to_owned();
        let waiter = world.join(large(named(id), bytes), "m");
        world.pass(DELAY);
        world.code(waiter)
    };
    assert_eq!(["1", "2", "3", "4"].map(|group| join(&mut world, group, "")), [Code::None; 4]);
    for _ in 0..2 {
        assert_eq!(join(&mut world, "5", ""), Code::CoordinatorLoadInProgress);
        world.change_leader();
    }
    world.rights = reader("b.");
    assert_eq!(join(&mut world, "5", ""), Code::None);

    (world.rights, world.group) = (reader("a."), "1".to_owned());
    let smaller = world.join(large(named("m"), bytes - 1), "unused");
    assert_eq!(world.joined(smaller).generation, 2, "a member can join again beyond the share");
}

#[test]
fn the_members_and_the_assignments_of_a_group_are_limited() {
    let mut world = World::new();
    world.join(large(named(""), GROUP_BYTES_MAX / 2), "a");
    assert_eq!(world.refusal(large(named(""), GROUP_BYTES_MAX / 2)), Code::GroupMaxSizeReached);
    world.pass(DELAY);
    let assignments = vec![("a".to_owned(), vec![0; GROUP_BYTES_MAX + 1].into())];
    let sync =
        SyncRequest { of: of(named("a"), 1), protocol_type: None, protocol: None, assignments };
    assert_eq!(world.ask(Ask::Sync(sync)), Code::UnknownServerError);
    assert_eq!(world.state(), "PreparingRebalance");
}
