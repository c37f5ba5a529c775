//! Groups with many members.

use super::*;

fn with_members(count: usize) -> (World, Vec<MemberId>) {
    let members = Vec::from_iter((0..count).map(|number| named(&format!("m{number:04}"))));
    (World::new().completing(&members), members)
}

#[test]
fn members_that_leave_one_by_one_cost_the_log_a_multiple_of_their_size() {
    let (mut world, members) = with_members(1000);
    let size = |world: &World| world.log[GROUP].members.as_ref().map_or(0, Bytes::len);
    let (whole, mut written) = (size(&world), 0);
    for member in members {
        let stores = world.stores;
        assert_eq!(world.leave(member), Code::None);
        written += (world.stores - stores) * size(&world);
        assert!(written < 40 * whole, "{written} bytes for a group of {whole}");
    }
    assert_eq!(size(&world), 0);
}

#[test]
fn the_next_leader_knows_who_left_a_second_ago_and_expires_the_others() {
    let (mut world, members) = with_members(200);
    for member in &members[..3] {
        assert_eq!(world.leave(member.clone()), Code::None);
    }
    world.pass(Duration::from_secs(1));
    assert_eq!(world.leave(members[3].clone()), Code::None);
    world.change_leader();
    assert_eq!(world.members(), members[3..]);
    let waiters = Vec::from_iter(members[4..].iter().map(|member| world.rejoin(&member.id)));
    world.pass(SESSION);
    assert_eq!(world.joined(waiters[0]).members.len(), 196);
}
