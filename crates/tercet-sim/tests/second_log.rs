//! Empty machines whose files lack the later members. They must not begin a second log.

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeSet};
use tercet_replica::{Introduction, MemberRequest, recover, recover_without};
use tercet_sim::{Answer, Link, World, WorldConfig};
use tercet_wal::CrashSurvival;

use crate::members::{add, await_voters, change, check, grown, lead, put, voters, write_file};
use crate::support::{
    Wipe, formed, node, restart_wiped, run_ms, run_until, submit, value, values, wipe,
};

/// Returns a cluster that has grown from n1 alone to three nodes. The file of n1 names only n1.
fn grown_from_one() -> (World, Vec<Bytes>) {
    let (mut world, mut records) =
        (formed(WorldConfig { spares: 2, ..WorldConfig::new(3, 7) }), vec![]);
    put(&mut world, &mut records);
    for slot in [2, 3] {
        change(&mut world, &add(slot)).unwrap();
    }
    await_voters(&mut world, &[1, 2, 3]);
    (world, records)
}

fn set_cut(world: &mut World, slot: u8, cut: bool) {
    for other in world.node_ids() {
        world.set_link(node(slot), other, Link { cut, ..Link::default() });
        world.set_link(other, node(slot), Link { cut, ..Link::default() });
    }
}

fn origin(world: &World, slot: u8) -> Option<u128> {
    world.replica(node(slot)).unwrap().origin()
}

fn is_fenced(world: &World, slot: u8) -> bool {
    world.replica(node(slot)).is_some_and(|replica| replica.fenced().is_some())
}

fn restart(world: &mut World, slot: u8) {
    world.crash(node(slot), CrashSurvival::None);
    world.start(node(slot)).unwrap();
}

/// Returns a cluster whose founder has begun a second log behind a partition.
fn forked() -> (World, Vec<Bytes>) {
    let (mut world, records) = grown_from_one();
    set_cut(&mut world, 1, true);
    restart_wiped(&mut world, node(1), Wipe::Directory);
    run_ms(&mut world, 1_000);
    assert!(matches!(submit(&mut world, node(1), 90, &[value("second")]), Answer::Submitted(_)));
    run_ms(&mut world, 500);
    (world, records)
}

#[test]
fn a_wiped_founder_hears_its_cluster_and_rejoins() {
    let (mut world, mut records) = grown_from_one();
    restart_wiped(&mut world, node(1), Wipe::Directory);
    await_voters(&mut world, &[1, 2, 3]);
    assert_eq!(origin(&world, 1), origin(&world, 2));
    put(&mut world, &mut records);
    check(&mut world, &[1, 2, 3], &records);
}

/// The members that are left have no leader, and so send no entries.
#[test]
fn three_wiped_founders_of_five_form_nothing() {
    let (mut world, _) = grown(&[1, 2, 3, 4, 5]);
    for slot in [1, 2, 3] {
        world.crash(node(slot), CrashSurvival::None);
    }
    for slot in [1, 2, 3] {
        restart_wiped(&mut world, node(slot), Wipe::Directory);
    }
    run_ms(&mut world, 5_000);
    assert!(voters(&world).is_empty());
    assert_eq!([1, 2, 3].map(|slot| origin(&world, slot)), [origin(&world, 4); 3]);
}

#[test]
fn a_second_log_is_fenced_and_kept() {
    let (mut world, mut records) = forked();
    set_cut(&mut world, 1, false);
    assert!(run_until(&mut world, 2_000, |world| is_fenced(world, 1)));
    // The mark outlasts a restart, also without the claimant.
    set_cut(&mut world, 1, true);
    restart(&mut world, 1);
    run_ms(&mut world, 2_000);
    assert!(is_fenced(&world, 1));
    assert!(matches!(submit(&mut world, node(1), 91, &[value("more")]), Answer::Refused { .. }));
    assert_eq!(values(&mut world, node(1)), b"write second\n");
    set_cut(&mut world, 1, false);
    put(&mut world, &mut records);
    restart_wiped(&mut world, node(1), Wipe::Directory);
    check(&mut world, &[1, 2, 3], &records);
}

#[test]
fn its_own_id_lifts_the_fence() {
    let (mut world, _) = forked();
    set_cut(&mut world, 1, false);
    assert!(run_until(&mut world, 2_000, |world| is_fenced(world, 1)));
    world.crash(node(1), CrashSurvival::None);
    world.set_cluster_id(node(1), origin(&world, 2));
    assert!(world.start(node(1)).unwrap_err().contains("cluster.id is"));
    let own = crate::support::identity(&mut world, node(1)).unwrap().generation.origin;
    world.set_cluster_id(node(1), own);
    world.start(node(1)).unwrap();
    run_ms(&mut world, 2_000);
    assert!(matches!(submit(&mut world, node(1), 91, &[value("more")]), Answer::Submitted(_)));
}

#[test]
fn with_the_id_a_node_never_forms() {
    let (mut world, records) = grown_from_one();
    set_cut(&mut world, 1, true);
    world.set_cluster_id(node(1), origin(&world, 2));
    restart_wiped(&mut world, node(1), Wipe::Directory);
    run_ms(&mut world, 10_000);
    let status = world.replica(node(1)).unwrap().status();
    assert!(status.raft.is_none() && status.recovery.unwrap().contains("cluster.id"));
    set_cut(&mut world, 1, false);
    check(&mut world, &[1], &records);
}

/// One id is enough to keep empty nodes from forming a cluster, and a wrong id joins none.
#[test]
fn an_id_admits_only_its_cluster() {
    let mut world = World::new(WorldConfig::new(3, 1));
    world.set_cluster_id(node(3), Some(5));
    world.node_ids().into_iter().for_each(|id| world.start(id).unwrap());
    run_ms(&mut world, 3_000);
    assert_eq!([1, 2, 3].map(|slot| origin(&world, slot)), [None; 3]);

    let mut world = formed(WorldConfig::new(3, 1));
    world.set_cluster_id(node(3), Some(5));
    restart_wiped(&mut world, node(3), Wipe::Directory);
    run_ms(&mut world, 3_000);
    assert_eq!(origin(&world, 3), None);
    assert!(world.take_happened().iter().any(|event| event.what.says("correct the id")));
}

/// Each caller lacks one thing that a claim needs.
#[test]
fn strays_fence_nobody() {
    let claim = |slots: &[u8], claimed: &[u8]| Introduction {
        origin: Some(77),
        members: slots.iter().map(|slot| (node(*slot), format!("n{slot}"))).collect(),
        claimed: claimed.iter().map(|slot| node(*slot)).collect(),
    };
    let all = [1, 2, 3, 4, 5, 6, 7];
    let mut elsewhere = claim(&all, &all);
    elsewhere.members.insert(node(2), "another machine".to_owned());
    for (why, from, caller, fences) in [
        ("it does not lead", 4, claim(&all, &[]), false),
        ("it has added this slot by mistake", 4, claim(&all, &all[1..]), false),
        ("it ran on these machines before", 2, claim(&all, &all), false),
        ("it knows only a part of this cluster", 4, claim(&[1, 4, 5], &[1, 4, 5]), false),
        ("its n2 is another one", 4, elsewhere, false),
        ("nothing", 4, claim(&all, &all), true),
    ] {
        let mut world = formed(WorldConfig::new(3, 1));
        world.introduce(node(1), (node(from), Incarnation(9), "stray"), &caller);
        assert_eq!(is_fenced(&world, 1), fences, "{why}");
    }
    // A single voter claims nothing, not even its learner.
    let mut world = formed(WorldConfig { spares: 1, ..WorldConfig::new(2, 1) });
    let learner = MemberRequest::Add { node: node(2), address: "n2".into(), is_learner: true };
    change(&mut world, &learner).unwrap();
    run_ms(&mut world, 1_000);
    assert!(world.replica(node(1)).unwrap().claimed().is_empty());
}

/// Stops all nodes, wipes these, and recovers the directory of another.
fn lose(world: &mut World, wiped: &[u8], survivor: u8) {
    for id in world.node_ids() {
        world.crash(id, CrashSurvival::All);
    }
    wiped.iter().for_each(|slot| wipe(world, node(*slot), Wipe::Directory));
    let options = world.config().wal();
    recover(world.disk(node(survivor)), options, Incarnation(0x5a1e << 64)).unwrap();
}

fn recovery(world: &World, slot: u8) -> String {
    world.replica(node(slot)).unwrap().status().recovery.unwrap_or_default()
}

/// The founders' files name three nodes, and that of the survivor four.
#[test]
fn a_recovery_with_old_files_waits_until_the_operator_decides() {
    for leaves_out in [false, true] {
        let (mut world, mut records) = grown(&[1, 2, 3, 4, 5]);
        lose(&mut world, &[1, 2, 3], 5);
        [5, 1, 2, 3].iter().for_each(|slot| world.start(node(*slot)).unwrap());
        run_ms(&mut world, 10_000);
        assert!(voters(&world).is_empty());
        assert!(recovery(&world, 5).contains("lacks n4"), "{}", recovery(&world, 5));
        world.crash(node(5), CrashSurvival::All);
        let expected: &[u8] = if leaves_out {
            let (options, without) = (world.config().wal(), NodeSet::from_iter([node(4)]));
            recover_without(world.disk(node(5)), options, Incarnation(1), without).unwrap();
            &[1, 2, 3, 5]
        } else {
            write_file(&mut world, 5, &[1, 2, 3, 4, 5]);
            world.start(node(4)).unwrap();
            &[1, 2, 3, 4, 5]
        };
        world.start(node(5)).unwrap();
        await_voters(&mut world, expected);
        put(&mut world, &mut records);
        check(&mut world, expected, &records);
    }
}

/// n4 has a record that the survivor lacks, and the survivor's old file does not name it.
#[test]
fn a_later_member_that_is_ahead_is_asked() {
    let (mut world, mut records) = grown(&[1, 2, 3, 4, 5]);
    lead(&mut world, 2);
    world.crash(node(1), CrashSurvival::All);
    put(&mut world, &mut records);
    run_ms(&mut world, 200);
    lose(&mut world, &[2, 3, 5], 1);
    world.node_ids().into_iter().for_each(|id| world.start(id).unwrap());
    run_ms(&mut world, 10_000);
    assert!(voters(&world).is_empty() && recovery(&world, 1).contains("lacks n4, n5"));
    write_file(&mut world, 1, &[1, 2, 3, 4, 5]);
    restart(&mut world, 1);
    run_ms(&mut world, 10_000);
    assert!(voters(&world).is_empty() && recovery(&world, 1).contains("n4 has 1 entries"));
}

#[test]
fn a_recovery_gives_a_learner_no_vote() {
    let (mut world, records) = grown(&[1, 2, 3]);
    let learner = MemberRequest::Add { node: node(4), address: "n4".into(), is_learner: true };
    change(&mut world, &learner).unwrap();
    run_ms(&mut world, 1_000);
    lose(&mut world, &[2, 3], 1);
    for slot in [1, 2, 3, 4] {
        write_file(&mut world, slot, &[1, 2, 3, 4]);
        world.start(node(slot)).unwrap();
    }
    await_voters(&mut world, &[1, 2, 3]);
    change(&mut world, &learner).unwrap();
    run_ms(&mut world, 1_000);
    check(&mut world, &[1, 2, 3, 4], &records);
    assert_eq!(voters(&world), [1, 2, 3]);
}
