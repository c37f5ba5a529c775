//! A leader whose entries nobody takes steps down, if that helps.

use tercet_raft::NodeId;
use tercet_sim::{Answer, World, WorldConfig};
use tercet_wal::CrashSurvival;

use crate::support::{
    await_leader, converged, formed, leader, node, read, run_ms, run_until, start, submit_anywhere,
    value,
};

/// Returns a world, and its leader, whose entries cannot be decoded from now on.
fn with_bad_leader(nodes: u8, seed: u64) -> (World, NodeId) {
    let mut world = formed(WorldConfig::new(nodes, seed));
    submit_anywhere(&mut world, 1, &[value("before")]);
    run_ms(&mut world, 100);
    let bad = await_leader(&mut world);
    world.set_undecodable([bad].into_iter().collect());
    (world, bad)
}

fn problem(world: &World, id: NodeId) -> String {
    world.replica(id).unwrap().rejection().unwrap_or_default()
}

fn is_replaced(world: &mut World, bad: NodeId) -> bool {
    run_until(world, 5_000, |world| leader(world).is_some_and(|id| id != bad))
}

#[test]
fn a_leader_whose_entries_nobody_takes_steps_down() {
    for (seed, nodes) in (1..=10).zip([3, 5].into_iter().cycle()) {
        let (mut world, bad) = with_bad_leader(nodes, seed);
        let op = world.submit(bad, 2_u128, vec![value("refused")]);
        run_ms(&mut world, 1_000);
        assert!(problem(&world, node(bad.slot() % nodes + 1)).contains("cannot decode entry 3"));
        assert!(is_replaced(&mut world, bad), "seed {seed}");
        assert!(problem(&world, bad).contains("did not take its entries"));
        submit_anywhere(&mut world, 3, &[value("after")]);
        assert!(run_until(&mut world, 1_000, converged));
        assert!(!matches!(world.answer(op), None | Some(Answer::Submitted(_))));
        assert_eq!(read(&mut world, bad), Some(vec![value("before"), value("after")]));
        run_ms(&mut world, 61_000);
        assert!(world.node_ids().into_iter().all(|id| problem(&world, id).is_empty()));
    }
}

/// Its log is the longest, so it would win if its timer ran out before those of the others.
#[test]
fn the_leader_that_stepped_down_leaves_the_election_to_the_others() {
    for seed in 1..=40 {
        let (mut world, bad) = with_bad_leader(3, seed);
        world.submit(bad, 2_u128, vec![value("refused")]);
        assert!(run_until(&mut world, 5_000, |world| leader(world).is_none()), "seed {seed}");
        assert_ne!(await_leader(&mut world), bad, "seed {seed}");
    }
}

#[test]
fn it_serves_reads_until_the_others_can_elect_a_leader() {
    let (mut world, bad) = with_bad_leader(3, 1);
    let down = node(bad.slot() % 3 + 1);
    world.crash(down, CrashSurvival::All);
    world.submit(bad, 2_u128, vec![value("refused")]);
    assert!(!run_until(&mut world, 10_000, |world| leader(world) != Some(bad)));
    assert_eq!(read(&mut world, bad), Some(vec![value("before")]));
    start(&mut world, down);
    assert!(is_replaced(&mut world, bad));
}
