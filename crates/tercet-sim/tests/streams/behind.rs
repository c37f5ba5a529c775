//! A node is behind by the bytes and the age of what it lacks, however few entries that is.

use tercet_replica::{Behind, Restoring, VERSION_MAX};
use tercet_streams::remove_files;

use super::*;

#[test]
fn a_restarted_node_is_behind_until_it_has_a_few_large_entries() {
    let mut cluster = Cluster::new(config(80));
    cluster.write("a", 1, 10);
    let (leader, late) = (await_leader(&mut cluster.world), cluster.follower());
    let behind = |world: &World| {
        let lags = world.replica(leader).unwrap().peer_lags(world.local(leader)).into_iter();
        Vec::from_iter(lags.filter(|it| it.2).map(|(peer, bytes, _)| (peer, bytes / 1_000_000)))
    };
    cluster.settle();
    cluster.world.crash(late, CrashSurvival::All);
    cluster.write("a", 30, 300_000);
    run_ms(&mut cluster.world, 1_000);
    assert_eq!(behind(&cluster.world), [(late, 9)]);
    let end = cluster.world.replica(leader).unwrap().applied_index();
    cluster.world.start(late).unwrap();
    for _ in 0..5_000 {
        let (own, now) = (cluster.world.replica(late).unwrap(), cluster.world.local(late));
        assert!(own.applied_index() >= end || own.behind(now).is_some());
        run_ms(&mut cluster.world, 1);
    }
    for _ in 0..30 {
        cluster.write("a", 1, 300_000);
        assert_eq!(behind(&cluster.world), []);
        assert_eq!(cluster.world.replica(late).unwrap().behind(cluster.world.local(late)), None);
    }
}

#[test]
fn a_restored_node_need_not_read_its_log() {
    let mut cluster = Cluster::new(config(81));
    cluster.write("a", 10, 300_000);
    cluster.settle();
    let (source, mut entries) = (cluster.world.replica(node(1)).unwrap(), Vec::new());
    while (entries.len() as u64) < source.applied_index() {
        entries.extend(
            source
                .committed_entries(entries.len() as u64 + 1)
                .unwrap()
                .unwrap()
                .entries
                .read()
                .unwrap(),
        );
    }
    // No job ends during this test, so only checkpoints can make a node ready.
    cluster.world = World::new(WorldConfig { job: Duration::from_hours(1), ..config(82) });
    for id in cluster.world.node_ids() {
        let mut log = Restoring::begin(cluster.world.disk(id).clone(), config(82).wal()).unwrap();
        entries.iter().for_each(|entry| log.append(entry.clone()).unwrap());
        log.finish(7, 2, VERSION_MAX).unwrap();
        if id == node(3) {
            remove_files(cluster.world.disk(id)).unwrap();
        }
        cluster.world.start(id).unwrap();
    }
    cluster.write("a", 1, 10);
    run_ms(&mut cluster.world, 3_000);
    let behind = [1, 2, 3]
        .map(node)
        .map(|id| cluster.world.replica(id).unwrap().behind(cluster.world.local(id)));
    assert!(
        matches!(behind, [None, None, Some(Behind::Reading(3_000_000..3_200_000))]),
        "{behind:?}"
    );
}
