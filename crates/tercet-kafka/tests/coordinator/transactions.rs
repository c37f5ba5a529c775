//! These tests check who may send offsets in a transaction.

use super::*;

#[test]
fn a_producer_that_names_an_instance_must_be_that_member() {
    let mut world = World::new().stable(&[fixed("a", "one")]);
    for (member, generation, code) in [
        (fixed("a", "one"), 1, Code::None),
        (named(""), -1, Code::None),
        (fixed("", "one"), -1, Code::FencedInstanceId),
        (fixed("", "gone"), -1, Code::UnknownMemberId),
    ] {
        let ask = Ask::CommitPending(of(member.clone(), generation), world.committing());
        assert_eq!(world.ask(ask), code, "{member:?}");
    }
}
