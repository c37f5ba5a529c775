//! Clients with names: each has its own keys, and a revoked name stays so on every node.

use tercet_raft::NodeId;
use tercet_replica::{RequestId, SubmitError};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_streams::{ClientName, ReadError};
use tercet_wal::CrashSurvival;

use crate::support::{
    Wipe, await_answer, await_leader, converged, formed, node, restart_wiped, run_ms, run_until,
    start, submit_anywhere, value,
};

fn name(text: &str) -> ClientName {
    text.parse().unwrap()
}

/// Submits the name of a client with a key that all clients use. Returns its sequence number.
fn submit_as(world: &mut World, client: &str) -> Result<u64, SubmitError> {
    let at = await_leader(world);
    let op = world.submit_as(name(client), at, 7, vec![value(client)], None);
    match await_answer(world, op) {
        Answer::Submitted(done) => Ok(done.first_seq),
        Answer::Refused { why, .. } => Err(why),
        other @ (Answer::Read(_) | Answer::Unknown) => panic!("{other:?}"),
    }
}

fn revoke(world: &mut World, client: &str) -> Answer {
    let at = await_leader(world);
    let op = world.submit(at, RequestId::Revoke(name(client)), Vec::new());
    await_answer(world, op)
}

fn revoked(world: &World, id: NodeId) -> Vec<&str> {
    world.replica(id).unwrap().revoked().unwrap().keys().map(ClientName::as_str).collect()
}

fn crash_all(world: &mut World) {
    assert!(run_until(world, 20_000, converged));
    for id in world.node_ids() {
        world.crash(id, CrashSurvival::None);
    }
}

#[test]
fn keys_and_revocations_outlive_restarts_trims_and_disks() {
    let mut world = formed(WorldConfig::new(3, 1));
    let submit_all = |world: &mut World| ["a", "b", "gone"].map(|client| submit_as(world, client));
    assert_eq!(submit_all(&mut world), [Ok(1), Ok(2), Ok(3)]);
    assert!(matches!(revoke(&mut world, "gone"), Answer::Submitted(_)));
    let check = |world: &mut World| {
        assert!(run_until(world, 20_000, converged));
        assert!(world.node_ids().into_iter().all(|id| revoked(world, id) == ["gone"]));
        crash_all(world);
        for id in world.node_ids() {
            start(world, id);
            assert_eq!(revoked(world, id), ["gone"], "{id} knows it before there is a leader");
        }
        assert_eq!(submit_all(world), [Ok(1), Ok(2), Err(SubmitError::Revoked)]);
    };
    check(&mut world);
    run_ms(&mut world, 500);
    let at = await_leader(&mut world);
    world.trim(at, 4);
    run_ms(&mut world, 500);
    for id in world.node_ids() {
        assert_eq!(world.replica(id).unwrap().first_seq(), 4);
        restart_wiped(&mut world, id, Wipe::Directory);
        check(&mut world);
    }
}

#[test]
fn a_revocation_that_is_truncated_is_taken_back() {
    let mut world = formed(WorldConfig::new(3, 2));
    let first = await_leader(&mut world);
    let others: Vec<NodeId> = world.node_ids().into_iter().filter(|id| *id != first).collect();
    others.iter().for_each(|id| world.crash(*id, CrashSurvival::All));
    assert!(!matches!(revoke(&mut world, "a"), Answer::Submitted(_)));
    assert_eq!(revoked(&world, first), ["a"]);
    world.crash(first, CrashSurvival::All);
    others.iter().for_each(|id| start(&mut world, *id));
    assert_eq!(submit_as(&mut world, "a"), Ok(1));
    start(&mut world, first);
    assert!(run_until(&mut world, 20_000, converged));
    assert!(revoked(&world, first).is_empty());
}

#[test]
fn nobody_reads_at_a_node_with_a_corrupt_revocation() {
    let mut world = formed(WorldConfig::new(3, 3));
    revoke(&mut world, "billing");
    submit_anywhere(&mut world, 1, &[value("later")]);
    crash_all(&mut world);
    let (damaged, segment) = (node(1), "wal/00000001.seg");
    let bytes = world.disk(damaged).contents(segment).unwrap();
    let at = bytes.windows(7).position(|window| window == b"billing").unwrap();
    world.disk(damaged).damage(segment, at, b"X");
    world.node_ids().into_iter().for_each(|id| start(&mut world, id));
    let read = |world: &World| world.replica(damaged).unwrap().read(1, 1, 1);
    assert!(matches!(read(&world), Err(ReadError::Damaged { .. })));
    assert!(run_until(&mut world, 20_000, |world| read(world).is_ok()));
    assert_eq!(revoked(&world, damaged), ["billing"]);
}
