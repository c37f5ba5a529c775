//! Restarts do not change the age of records, and a wrong time does not make searches scan.

use tercet_streams::{FoundRecords, NewRecord};

use super::*;

#[test]
fn restarts_do_not_make_a_quiet_log_younger() {
    let limits = Retention { age: Some(Duration::from_secs(15)), ..Retention::default() };
    for (nodes, streams) in
        [(3, &["default"][..]), (1, &["default"]), (3, &["named"]), (3, &["default", "other"])]
    {
        let mut cluster = Cluster::new(WorldConfig { nodes, retention: limits, ..config(40) });
        if streams == ["named"] {
            cluster.ask(vec![on("named", Action::Create(limits))]).unwrap();
        }
        streams.iter().for_each(|stream| cluster.write(stream, 1, 1));
        for round in 1..=4 {
            run_ms(&mut cluster.world, 6_000 - 1_000 * u64::from(nodes));
            for id in cluster.world.node_ids() {
                cluster.world.crash(id, CrashSurvival::All);
                start(&mut cluster.world, id);
                run_ms(&mut cluster.world, 1_000);
            }
            let info = cluster.world.replica(node(1)).unwrap().stream(&name(streams[0])).unwrap();
            assert!(round == 3 || (info.first_seq == 2) == (round == 4), "round {round}: {info:?}");
        }
        // No record waits any more, so the log stands still.
        cluster.settle();
    }
}

#[test]
fn a_trimmed_time_in_2100_does_not_make_searches_scan() {
    const YEAR_2100: u64 = 4_102_444_800_000;
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(41) });
    for time_ms in [YEAR_2100].into_iter().chain(2..=250) {
        let record = NewRecord { time_ms: Some(time_ms), ..Bytes::from(vec![0; 60_000]).into() };
        cluster
            .ask(vec![on("a", Action::Append { records: vec![record], expect_next: None })])
            .unwrap();
    }
    // Returns the record at which a read begins, and whether it took over half of the stream.
    let search = |cluster: &mut Cluster, since_ms| {
        cluster.settle();
        let (mut reading, mut bytes) =
            (Reading::of(name("a"), None, Start::Since(since_ms), 0, 1), 0);
        loop {
            match cluster.world.replica(node(1)).unwrap().find(reading).unwrap() {
                FoundRecords::All(page) => return (page.resume_seq, bytes > 7_500_000),
                FoundRecords::OnDisk(pending) => {
                    bytes += pending.entry_bytes();
                    reading = pending.read();
                }
            }
        }
    };
    assert_eq!(search(&mut cluster, 240), (1, false));
    cluster.ask(vec![on("a", Action::Trim(TrimTo::Before(2)))]).unwrap();
    assert_eq!(search(&mut cluster, 240), (240, false));
    cluster.restart();
    assert_eq!(search(&mut cluster, 245).0, 245);
    for since_ms in [2, 100, 240, 251] {
        assert_eq!(search(&mut cluster, since_ms), (since_ms, false));
    }
}

#[test]
fn only_offsets_that_can_expire_keep_a_quiet_log_moving() {
    let group_retention = Some(Duration::from_secs(30));
    let mut cluster = Cluster::new(WorldConfig { group_retention, ..config(42) });
    let grows = |cluster: &mut Cluster| {
        let last = |world: &World| world.status(node(1)).unwrap().last;
        run_ms(&mut cluster.world, 1_000);
        let before = last(&cluster.world);
        run_ms(&mut cluster.world, 5_000);
        last(&cluster.world) != before
    };
    let (name, next_seq, note) = (|text: &str| text.parse().unwrap(), Some(1), String::new);
    let position = Action::Position {
        consumer: name("c"),
        next_seq,
        expect_seq: None,
        note: note(),
        purged_seq: None,
    };
    cluster.ask(vec![on("default", position)]).unwrap();
    assert!(!grows(&mut cluster), "the position of a consumer never expires");
    let commit = Action::Commit {
        group: name("g"),
        generation: None,
        next_seq,
        note: note(),
        leader_epoch: None,
    };
    cluster.ask(vec![on("default", commit)]).unwrap();
    assert!(grows(&mut cluster), "the log keeps the time for the group");
    run_ms(&mut cluster.world, 30_000);
    assert!(!grows(&mut cluster), "the group has expired");
}
