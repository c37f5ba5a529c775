//! Clusters that begin from restored directories, whatever crashes meanwhile.

use bytes::Bytes;
use tercet_raft::{NodeId, Random};
use tercet_replica::{RequestId, RestoreError, RestoreState, Restoring, VERSION_MIN};
use tercet_sim::{World, WorldConfig};
use tercet_wal::{CrashSurvival, Disk, Entry, MemDisk};

use crate::support::{
    Wipe, await_answer, await_leader, converged, for_seeds, formed, lines, node, restart_wiped,
    run_ms, run_until, start, submit_anywhere, value, values,
};

/// The committed entries of a cluster with the records 1 to 6, which revokes a name and trims two.
fn backup() -> Vec<Entry> {
    let mut world = formed(WorldConfig::new(3, 1));
    let mut entries: Vec<Entry> = Vec::new();
    for number in 1..=6 {
        submit_anywhere(&mut world, number, &[value(number.to_string())]);
        let leader = await_leader(&mut world);
        if number == 4 {
            for request in
                [RequestId::Revoke("leaked".parse().unwrap()), RequestId::Trim { before: 3 }]
            {
                let op = world.submit(leader, request, Vec::new());
                await_answer(&mut world, op);
            }
        }
        assert!(run_until(&mut world, 5_000, converged));
        let found = world.replica(leader).unwrap().committed_entries(entries.len() as u64 + 1);
        entries.extend(found.unwrap().unwrap().entries.read().unwrap());
    }
    entries
}

/// The first start raises it.
const VERSION_OF_BACKUP: u32 = 3;

fn restore(disk: &MemDisk, entries: &[Entry]) -> Result<(), RestoreError> {
    restore_as(disk, entries, 2)
}

fn restore_as(disk: &MemDisk, entries: &[Entry], generation: u64) -> Result<(), RestoreError> {
    let mut log = Restoring::begin(disk.clone(), WorldConfig::new(3, 1).wal())?;
    entries.iter().try_for_each(|entry| log.append(entry.clone()))?;
    log.finish(7, generation, VERSION_OF_BACKUP).map(drop)
}

fn check_goes_on(world: &mut World, last: u128) {
    if !run_until(world, 30_000, converged) {
        let states = world.node_ids().into_iter().map(|id| world.replica(id).map(|it| it.status()));
        panic!("no cluster: {:?}", states.collect::<Vec<_>>());
    }
    let again = submit_anywhere(world, last, &[value(last.to_string())]);
    assert_eq!((u128::from(again.first_seq), again.duplicate), (last, true));
    submit_anywhere(world, 99, &[value("next")]);
    assert!(run_until(world, 5_000, converged));
    let records: Vec<Bytes> =
        (3..=last).map(|number| value(number.to_string())).chain([value("next")]).collect();
    for id in world.node_ids() {
        assert_eq!(values(world, id), [b"from 3\n".to_vec(), lines(&records)].concat());
        let replica = world.replica(id).unwrap();
        let identity = replica.identity();
        assert_eq!((identity.generation.number, identity.generation.origin), (2, Some(7)));
        assert_eq!((identity.version, identity.restored), (VERSION_MIN, None));
        assert_eq!(replica.revoked().unwrap().len(), 1);
    }
}

#[test]
fn any_restored_nodes_begin_the_generation_through_crashes() {
    let entries = backup();
    for_seeds("a restore", 0..1200, |seed| {
        let mut random = Random::new(seed);
        let mut world = World::new(WorldConfig::new(if seed % 8 < 6 { 3 } else { 5 }, seed));
        let nodes = world.node_ids();
        let mut pick = || nodes[usize::try_from(random.below(nodes.len() as u64)).unwrap()];
        let restored: Vec<NodeId> =
            if seed % 2 == 0 { nodes.clone() } else { vec![pick(), pick()] };
        for id in nodes.iter().filter(|id| restored.contains(id)) {
            restore(world.disk(*id), &entries).unwrap();
        }
        for round in 0..12 {
            let id = pick();
            if world.is_up(id) {
                world.crash_in_write(id, (seed + round) % 6, CrashSurvival::Random(seed));
            } else {
                world.disk(id).crash_after(Some((seed + round) % 17));
                start(&mut world, id);
            }
            run_ms(&mut world, seed % 7 * 60);
        }
        for id in nodes {
            world.disk(id).crash_after(None);
            if !world.is_up(id) {
                start(&mut world, id);
            }
        }
        check_goes_on(&mut world, 6);
        for id in restored {
            assert!(world.disk(id).list("lost").unwrap().is_empty(), "{id} keeps its log");
        }
        Ok(())
    });
}

#[test]
fn no_node_starts_from_half_a_restore() {
    let entries = backup();
    for steps in 0.. {
        let disk = MemDisk::new();
        disk.crash_after(Some(steps));
        let is_done = restore(&disk, &entries).is_ok();
        for survive in [CrashSurvival::None, CrashSurvival::All, CrashSurvival::Random(steps)] {
            let mut world = World::new(WorldConfig::new(1, 1));
            let (left, disk) = (disk.after_crash(survive), world.disk(node(1)));
            *disk = left;
            match RestoreState::load(disk).unwrap() {
                // Released programs refuse this format.
                RestoreState::Complete(_) => assert_eq!(disk.contents("identity").unwrap()[5], 5),
                RestoreState::Absent => {
                    assert!(!is_done && disk.list("wal").unwrap().is_empty());
                    restore(disk, &entries).unwrap();
                }
                RestoreState::Interrupted => {
                    assert!(!is_done && world.start(node(1)).unwrap_err().contains("interrupted"));
                    restore(world.disk(node(1)), &entries).unwrap();
                }
            }
            world.start(node(1)).unwrap();
            check_goes_on(&mut world, 6);
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn different_logs_wait_for_an_operator() {
    let entries = backup();
    for odd in 1..=3 {
        let mut world = World::new(WorldConfig::new(3, 1));
        for id in world.node_ids() {
            restore(world.disk(id), &entries[..entries.len() - usize::from(id != node(odd))])
                .unwrap();
            world.start(id).unwrap();
        }
        run_ms(&mut world, 10_000);
        for id in world.node_ids() {
            let status = world.replica(id).unwrap().status();
            assert!(status.raft.is_none() && status.recovery.unwrap().contains("different logs"));
        }
        restart_wiped(&mut world, node(odd), Wipe::Directory);
        check_goes_on(&mut world, 5);
    }
}

/// Stops all nodes, and restores these again.
fn restore_again(world: &mut World, slots: &[u8], entries: &[Entry], generation: u64) {
    for id in world.node_ids() {
        if world.is_up(id) {
            world.crash(id, CrashSurvival::All);
        }
        if slots.contains(&id.slot()) {
            *world.disk(id) = MemDisk::new();
            restore_as(world.disk(id), entries, generation).unwrap();
        }
    }
    world.node_ids().into_iter().for_each(|id| start(world, id));
    run_ms(world, 10_000);
}

#[test]
fn a_second_restore_with_the_same_number_is_explained() {
    let (entries, mut world) = (backup(), World::new(WorldConfig::new(3, 1)));
    let said = |world: &World, slot| world.replica(node(slot)).unwrap().status().recovery.unwrap();
    restore_again(&mut world, &[1, 2, 3], &entries, 2);
    let first = world.disk(node(1)).after_crash(CrashSurvival::All);

    restore_again(&mut world, &[2, 3], &entries, 2);
    for slot in [2, 3] {
        assert!(said(&world, slot).contains("--generation 3"), "{}", said(&world, slot));
        assert!(world.disk(node(slot)).list("lost").unwrap().is_empty());
    }
    restore_again(&mut world, &[1, 2, 3], &entries, 2);
    world.crash(node(1), CrashSurvival::All);
    *world.disk(node(1)) = first;
    start(&mut world, node(1));
    run_ms(&mut world, 10_000);
    assert!(said(&world, 1).contains("another generation 2"));

    restore_again(&mut world, &[2, 3], &entries, 3);
    assert!(said(&world, 2).contains("move its directory away"), "n1 has a no-op more");
    restart_wiped(&mut world, node(1), Wipe::Directory);
    assert!(run_until(&mut world, 30_000, converged));
}
