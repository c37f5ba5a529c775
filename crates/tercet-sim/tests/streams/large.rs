//! Work that the driver spreads over several turns, or leaves to jobs.

use super::*;

/// Expiry needs two ticks for so many streams, and a follower does not decode their head when it arrives.
const STREAMS: usize = 5_000;

#[test]
fn all_streams_of_a_large_catalog_expire_and_outlive_a_trim() {
    let mut cluster =
        Cluster::new(WorldConfig { job: Duration::from_millis(120), ..WorldConfig::new(3, 80) });
    let (names, limits) = (
        Vec::from_iter((0..STREAMS).map(|at| format!("s{at}"))),
        Retention { records: Some(1), ..Retention::default() },
    );
    for part in names.chunks(tercet_streams::SPLIT_OPERATIONS) {
        cluster.ask(part.iter().map(|it| on(it, Action::Create(limits))).collect()).unwrap();
    }
    // The first stream is always due, and must not keep the last one from its turn.
    cluster.write(&names[STREAMS - 1], 3, 10);
    cluster.write(&names[0], 200, 10);
    let leader = await_leader(&mut cluster.world);
    let replica = cluster.world.replica(leader).unwrap();
    assert_eq!(replica.stream(&name(&names[STREAMS - 1])).unwrap().first_seq, 3);

    let index = replica.applied_index();
    cluster.world.clean(leader, index, index, true).unwrap();
    run_ms(&mut cluster.world, 5_000);
    cluster.restart();
    cluster.settle();
    for id in cluster.world.node_ids() {
        assert_eq!(cluster.world.replica(id).unwrap().raft().unwrap().base().index.0, index);
    }
    cluster.check(&names[0], 200);
    cluster.check(&names[STREAMS - 1], 3);
}

#[test]
fn a_trim_counts_from_its_answer_on_though_the_files_change_later() {
    let mut cluster = Cluster::new(config(81));
    cluster.write("default", 3, 10);
    let leader = await_leader(&mut cluster.world);
    assert!(!cluster.world.replica(leader).unwrap().has_any_trim());
    let op = cluster.world.trim(leader, 3);
    assert!(matches!(await_answer(&mut cluster.world, op), Answer::Submitted(_)));
    let replica = cluster.world.replica(leader).unwrap();
    assert_eq!((replica.has_any_trim(), replica.raft().unwrap().base().index.0), (true, 0));
}

#[test]
fn a_writer_that_outruns_the_catalog_is_slowed() {
    let config = WorldConfig {
        job: Duration::from_millis(200),
        segment_bytes: 4 << 20,
        tail_bytes: 4 << 10,
        ..WorldConfig::new(3, 82)
    };
    let mut cluster = Cluster::new(config);
    cluster.write("heavy", 1, 10);
    let (leader, value) = (await_leader(&mut cluster.world), Bytes::from(vec![b'x'; 512 << 10]));
    let mut lags = Vec::new();
    for _ in 0..50 {
        let heavy = || Request::of([append("heavy", value.clone(), None)]);
        cluster.run_all([heavy(), heavy()]);
        let begun = cluster.world.now();
        cluster.write("small", 1, 10);
        assert!(cluster.world.now().since(begun) < Duration::from_millis(50));
        let replica = cluster.world.replica(leader).unwrap();
        lags.push(replica.applied_index() - replica.catalog_index());
    }
    // Three entries have one MiB.
    assert!((3 * 16..3 * 28).contains(lags.iter().max().unwrap()), "{lags:?}");
}
