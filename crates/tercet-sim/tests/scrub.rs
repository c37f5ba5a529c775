//! The scrubber finds flipped bits on the disk of a running node. It also finds them in entries
//! that nobody reads, and where the page cache still has the correct bytes.

use crate::support::{
    await_leader, converged, formed, node, run_ms, run_until, submit_anywhere, value,
};
use bytes::Bytes;
use tercet_raft::{Event, NodeId};
use tercet_sim::{What, World, WorldConfig};
use tercet_streams::ReadError;
use tercet_wal::{CrashSurvival, Disk, MemDisk};

/// The time of one pass of the scrubber, with a margin. A log this short is read once a minute.
const PASS_SECONDS: u64 = 61;

/// Returns a cluster with a log of several segments, of which the nodes have the latest entries in
/// memory.
fn filled(nodes: u8) -> (World, Vec<Bytes>) {
    let mut world = formed(WorldConfig::new(nodes, 3));
    await_leader(&mut world);
    let records: Vec<Bytes> =
        (100..250).map(|number| value(format!("value {number}").repeat(200))).collect();
    for (id, record) in (1..).zip(&records) {
        submit_anywhere(&mut world, id, std::slice::from_ref(record));
    }
    assert!(run_until(&mut world, 5_000, converged));
    assert!(world.disk(node(1)).list("wal").unwrap().len() > 3);
    (world, records)
}

/// Returns the segment and the offset of a record in the durable state of a disk.
pub(crate) fn place(disk: &MemDisk, record: &Bytes) -> Option<(String, usize)> {
    let mut disk = disk.after_crash(CrashSurvival::None);
    disk.list("wal").unwrap().into_iter().find_map(|name| {
        let name = format!("wal/{name}");
        let bytes = disk.contents(&name).unwrap();
        let at = bytes.windows(record.len()).position(|window| window == record)?;
        Some((name, at))
    })
}

/// Returns how many entries a node repairs within this time.
fn repaired(world: &mut World, id: NodeId, seconds: u64) -> usize {
    world.take_happened();
    run_ms(world, seconds * 1000);
    let is_repair = |what: &What| matches!(what, What::Core(Event::EntryRepaired { .. }));
    world.take_happened().iter().filter(|it| it.node == id && is_repair(&it.what)).count()
}

#[test]
fn a_bit_that_flips_under_a_running_node_is_found() {
    let (mut world, records) = filled(3);
    let leader = await_leader(&mut world);
    let follower = world.node_ids().into_iter().find(|id| *id != leader).unwrap();
    for (id, is_cached) in [(leader, true), (follower, true), (follower, false)] {
        // One entry is in the first segment, one in a later segment, and one is the last entry of
        // the log.
        let damaged = [&records[0], &records[70], &records[149]];
        for record in damaged {
            let (name, at) = place(world.disk(id), record).unwrap();
            match is_cached {
                true => world.disk(id).damage_platter(&name, at, &[4]),
                false => world.disk(id).damage(&name, at, &[4]),
            }
            assert_eq!(place(world.disk(id), record), None);
        }
        assert_eq!(repaired(&mut world, id, PASS_SECONDS), damaged.len(), "{id}, {is_cached}");
        assert!(damaged.iter().all(|record| place(world.disk(id), record).is_some()));
    }
}

/// A read may report an entry after its repair. If the node believed that, it would need another copy.
#[test]
fn a_late_report_does_not_make_a_repaired_entry_corrupt() {
    let (mut world, records) = filled(3);
    let id = node(1);
    world.crash(id, CrashSurvival::All);
    world.start(id).unwrap();
    run_ms(&mut world, 2_000);
    let (name, at) = place(world.disk(id), &records[0]).unwrap();
    world.disk(id).damage(&name, at, &[4]);
    let Err(ReadError::Damaged { index }) = world.replica(id).unwrap().read(1, 1, usize::MAX)
    else {
        panic!("the read finds the corrupt entry");
    };
    assert_eq!(repaired(&mut world, id, 2), 1);
    for other in [2, 3].map(node) {
        world.crash(other, CrashSurvival::All);
    }
    world.replica(id).unwrap().suspect(index);
    run_ms(&mut world, 2_000);
    assert_eq!(world.replica(id).unwrap().read(1, 1, usize::MAX).unwrap()[0].value, records[0]);
}

/// A node can repair an entry by itself from its copy in memory.
#[test]
fn a_node_without_peers_repairs_what_it_has_in_memory() {
    let (mut world, records) = filled(1);
    let last = records.last().unwrap();
    let (name, at) = place(world.disk(node(1)), last).unwrap();
    world.disk(node(1)).damage_platter(&name, at, &[4]);
    assert_eq!(repaired(&mut world, node(1), PASS_SECONDS), 1);
    assert!(place(world.disk(node(1)), last).is_some());
}
