//! The remedy for full disks works whatever the sizes of the records, and costs nothing for a minority.

use super::*;

impl Cluster {
    /// Leaves so many bytes above the reserve of the configuration on all disks.
    pub(super) fn limit_disks(&mut self, spare: u64) {
        let free = self.world.config().wal().reserve_bytes + spare;
        self.world.node_ids().into_iter().for_each(|id| self.world.disk(id).limit_free_bytes(free));
    }

    /// Does the same, but may leave the leader a large disk.
    pub(super) fn limit_followers(&mut self, spare: u64, with_leader: bool) {
        let leader = await_leader(&mut self.world);
        self.limit_disks(spare);
        if !with_leader {
            self.world.disk(leader).limit_free_bytes(1 << 40);
        }
    }

    pub(super) fn ask_unnamed(&mut self, operations: Vec<Operation>) -> Result<(), SubmitError> {
        self.send(&Request::of(operations)).map(drop)
    }

    /// Stores offsets so many times. Returns the first refusal, with the number of commits before it.
    fn commit(&mut self, stream: &str, times: usize) -> Option<(usize, SubmitError)> {
        let position = |at: u32| Action::Position {
            purged_seq: None,
            consumer: "c".parse().unwrap(),
            next_seq: Some(1),
            expect_seq: None,
            note: format!("{at:250}"),
        };
        let commit = Vec::from_iter((0..50).map(|at| on(stream, position(at))));
        (0..times).find_map(|count| Some((count, self.ask_unnamed(commit.clone()).err()?)))
    }

    /// Stores offsets while records are refused, and returns how often that has worked.
    pub(super) fn commit_until_refused(&mut self, stream: &str) -> usize {
        let refused = self.commit(stream, 2_000);
        assert!(matches!(refused, Some((_, SubmitError::DiskFull))), "{refused:?}");
        refused.unwrap().0
    }

    /// Makes 100 batches with each request. These have no keys, which would enlarge the reserve.
    fn write_small(&mut self, requests: usize, bytes: usize) {
        let value = Bytes::from("s".repeat(bytes));
        let submit = Request::of(vec![append("small", value.clone(), None); 100]);
        for _ in 0..requests {
            self.send(&submit).unwrap();
        }
        self.written.insert("small".to_owned(), vec![value; 100 * requests]);
    }

    pub(super) fn fill(&mut self, stream: &str) {
        for _ in 0..2 {
            let refused = (0..2_000).find_map(|_| self.try_write(stream, LARGE).err());
            assert_eq!(refused, Some(SubmitError::DiskFull));
            self.settle();
        }
    }

    /// Trims a stream of equal records by so much of its size. Then the cluster must accept records.
    fn cure(&mut self, stream: &str, bytes: u64) {
        let info = self.world.replica(node(1)).unwrap().stream(&name(stream)).unwrap();
        let before = 1 + (bytes * (info.next_seq - 1)).div_ceil(info.bytes);
        self.ask(vec![on(stream, Action::Trim(TrimTo::Before(before)))]).unwrap();
        self.settle();
        self.write(stream, 3, LARGE);
        self.settle();
        self.check(stream, before);
    }
}

/// The requests arrive faster than the node checks its free space, and `values.log` doubles them.
#[test]
fn a_burst_leaves_space_for_the_trim() {
    for spare_kib in (0..1_500).step_by(100) {
        let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(25) });
        cluster.write("default", 20, LARGE);
        cluster.limit_disks(spare_kib << 10);
        let value = Bytes::from("x".repeat(4 * LARGE));
        for key in 0..200_u128 {
            let submit = values_request((1 << 64) + key, vec![value.clone()]);
            cluster.world.submit_all(node(1), vec![submit]);
            run_ms(&mut cluster.world, u64::from(key % 4 == 0));
        }
        run_ms(&mut cluster.world, 1_000);
        let replica = cluster.world.replica(node(1)).unwrap();
        assert!(!replica.status().is_unwritable, "{spare_kib} KiB");
        cluster.send(&trim_request(replica.next_seq())).unwrap();
        cluster.settle();
        cluster.write("default", 1, LARGE);
    }
}

/// The entry that trims names all requests, so it can need a new segment.
#[test]
fn values_log_makes_room_for_the_entry_that_trims() {
    for (nodes, is_leader_full) in [(1, true), (3, true), (3, false)] {
        let mut cluster = Cluster::new(WorldConfig { nodes, ..config(26) });
        cluster.write("default", 40, LARGE);
        let leader = await_leader(&mut cluster.world);
        let small = |key: u128| values_request((1 << 64) + key, vec![Bytes::from("s")]);
        cluster.world.submit_all(leader, (0..4_000).map(small).collect());
        cluster.written.get_mut("default").unwrap().extend(vec![Bytes::from("s"); 4_000]);
        cluster.settle();
        for id in cluster.world.node_ids().into_iter().filter(|id| is_leader_full || *id != leader)
        {
            cluster.world.disk(id).limit_free_bytes(0);
        }
        run_ms(&mut cluster.world, 200);
        cluster.send(&trim_request(4_031)).unwrap();
        cluster.settle();
        cluster.check("default", 4_031);
    }
}

#[test]
fn values_log_makes_room_for_a_trim_while_its_last_write_fails() {
    let job = Duration::from_millis(200);
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, job, ..config(27) });
    cluster.write("default", 40, LARGE);
    cluster.settle();
    cluster.world.disk(node(1)).limit_free_bytes(0);
    cluster.write("default", 1, 10);
    cluster.send(&trim_request(40)).unwrap();
    cluster.settle();
    cluster.check("default", 40);
}

/// An open file keeps its space after it is deleted.
#[test]
fn a_deleted_values_log_is_closed_although_its_last_write_failed() {
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(28) });
    cluster.write("default", 5, LARGE);
    cluster.settle();
    cluster.world.disk(node(1)).limit_free_bytes(0);
    cluster.write("default", 1, 10);
    run_ms(&mut cluster.world, 200);
    cluster.world.disk(node(1)).remove("values.log").unwrap();
    cluster.world.disk(node(1)).limit_free_bytes(0);
    run_ms(&mut cluster.world, 2_000);
    assert_eq!(cluster.world.disk(node(1)).contents("values.log"), Some(Vec::new()));
}

#[test]
fn the_advised_deletion_is_enough_beside_small_records() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::new(WorldConfig { nodes, ..config(20) });
        cluster.write_small(200, 1);
        cluster.limit_disks(20 << 20);
        cluster.fill("large");
        // Another program takes more.
        cluster.limit_disks(3 * SEGMENT_BYTES);
        cluster.settle();
        let advised = cluster.cleaning().remedy_bytes;
        cluster.cure("large", advised);
        cluster.check("small", 1);
    }
}

#[test]
fn the_advised_deletion_of_small_records_is_enough() {
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, segment_bytes: 1 << 20, ..config(21) });
    cluster.write("large", 1, LARGE);
    cluster.write_small(500, 200);
    let reserve = cluster.cleaning().reserve_bytes;
    cluster.limit_disks(reserve);
    cluster.fill("large");
    let CleaningStatus { remedy_bytes, remedy_counted_bytes, live_bytes, .. } = cluster.cleaning();
    assert!(remedy_counted_bytes > remedy_bytes * 3 / 2 && remedy_counted_bytes < live_bytes);
    cluster.cure("small", remedy_counted_bytes);
}

#[test]
fn a_limited_stream_fills_no_disk_beside_small_records() {
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(22) });
    cluster.write_small(300, 1);
    cluster.limit_disks(10 << 20);
    for _ in 0..50 {
        cluster.churn(1, &[]);
        run_ms(&mut cluster.world, 1_000);
    }
    cluster.settle();
    // Without new dead bytes, requests cause no copies.
    let before = cluster.cleaning().relocated_bytes;
    cluster.write("other", 10, 1);
    cluster.settle();
    assert!(cluster.cleaning().relocated_bytes < before + 1_000_000);
    cluster.check("small", 1);
}

#[test]
fn a_load_that_mostly_expires_fits_on_half_as_much_again() {
    const BYTES: usize = 40_000;
    let (expiring, turns) = (1100, 150);
    let live_bytes = (expiring + turns) * BYTES as u64;
    // Half of each usual segment of these tests stays unused.
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, segment_bytes: 1 << 20, ..config(41) });
    cluster.limit_disks(live_bytes * 3 / 2);
    let limits = Retention { records: Some(expiring), ..Retention::default() };
    cluster.ask(vec![on("busy", Action::Create(limits))]).unwrap();
    for _ in 0..turns {
        for _ in 0..19 {
            cluster.ask_unnamed(vec![append("busy", vec![0; BYTES].into(), None)]).unwrap();
            run_ms(&mut cluster.world, 20);
        }
        cluster.write("kept", 1, BYTES);
    }
    cluster.settle();
    let copied_bytes = cluster.cleaning().relocated_bytes;
    assert!((1..live_bytes / 2).contains(&copied_bytes), "{copied_bytes}");
    cluster.check("kept", 1);
}

/// The records from before the catalog count with their average size, and only the small ones are left.
#[test]
fn the_advised_deletion_is_enough_beside_plain_records() {
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, ..config(23) });
    cluster.write("default", 200, LARGE);
    submit_anywhere(&mut cluster.world, 1 << 64, &vec![Bytes::from("s"); 5_000]);
    cluster.ask(vec![on("default", Action::Trim(TrimTo::Keep(5_000)))]).unwrap();
    cluster.settle();
    cluster.limit_disks(12 << 20);
    cluster.fill("large");
    let advised = cluster.cleaning().remedy_bytes;
    cluster.cure("large", advised);
}

#[test]
fn deleting_all_streams_needs_no_room_for_copies() {
    let mut cluster = Cluster::new(config(24));
    for _ in 0..60 {
        cluster.write("a", 1, LARGE);
        cluster.write("b", 3, LARGE);
    }
    cluster
        .world
        .node_ids()
        .into_iter()
        .for_each(|id| cluster.world.disk(id).limit_free_bytes(200_000));
    for stream in ["b", "a"] {
        run_ms(&mut cluster.world, 1_000);
        cluster.delete(stream);
    }
    cluster.settle();
    let CleaningStatus { used_bytes, relocated_bytes, .. } = cluster.cleaning();
    assert!(
        used_bytes < 3 * SEGMENT_BYTES && relocated_bytes == 0,
        "{used_bytes}, {relocated_bytes}"
    );
}

#[test]
fn one_full_follower_causes_no_copies() {
    let mut cluster = Cluster::new(WorldConfig { segment_bytes: 1 << 20, ..config(25) });
    cluster.write("kept", 120, 5 * LARGE);
    let (full, reserve) = (cluster.follower(), cluster.world.config().wal().reserve_bytes);
    cluster.world.disk(full).limit_free_bytes(reserve);
    cluster.churn(50, &[]);
    run_ms(&mut cluster.world, 2_000);
    assert!(cluster.world.replica(full).unwrap().alarms().disk_full);
    let CleaningStatus { used_bytes, live_bytes, reserve_bytes, relocated_bytes, .. } =
        cluster.cleaning();
    assert!(used_bytes > live_bytes + reserve_bytes, "a full majority would copy");
    assert_eq!(relocated_bytes, 0);
    cluster.world.disk(full).limit_free_bytes(1 << 40);
    cluster.settle();
    cluster.check("kept", 1);
}

#[test]
fn a_deletion_works_however_long_consumers_have_committed() {
    for (seed, is_leader_full) in [(70, true), (71, false), (72, true), (73, false)] {
        let mut cluster = Cluster::new(config(seed));
        cluster.write("kept", 30, LARGE);
        cluster.limit_followers(20 << 20, is_leader_full);
        cluster.fill("large");
        assert!(cluster.commit_until_refused("kept") > 5, "{seed}: consumers go on at first");
        for _ in 0..if seed < 72 { 0 } else { 8 } {
            cluster.restart();
            cluster.settle();
            cluster.commit_until_refused("kept");
        }
        cluster.delete("large");
        cluster.settle();
        cluster.write("kept", 30, LARGE);
        cluster.settle();
        cluster.check("kept", 1);
    }
}

#[test]
fn a_leader_with_a_large_disk_knows_how_much_its_followers_lack() {
    let mut cluster = Cluster::new(config(74));
    cluster.write("large", 600, LARGE);
    cluster.limit_followers(300 << 10, false);
    cluster.fill("large");
    let remedy = |id| cluster.world.replica(id).unwrap().cleaning().remedy_counted_bytes;
    let mut remedies = Vec::from_iter(cluster.world.node_ids().into_iter().map(remedy));
    remedies.sort_unstable();
    assert!(remedies[0] > remedies[2] / 10 * 9, "{remedies:?}");
    cluster.cure("large", remedies[0]);
}

/// Another program has taken most of the followers' reserve, and the leader wants to copy.
#[test]
fn copies_leave_the_followers_space_for_a_deletion() {
    for free_kib in (400..1_600).step_by(200) {
        let mut cluster = Cluster::new(config(75));
        cluster.write("a", 400, LARGE);
        cluster.write("b", 200, LARGE);
        cluster.settle();
        let leader = await_leader(&mut cluster.world);
        for id in cluster.world.node_ids().into_iter().filter(|id| *id != leader) {
            cluster.world.disk(id).limit_free_bytes(free_kib << 10);
        }
        for stream in ["b", "a"] {
            run_ms(&mut cluster.world, 2_000);
            cluster.delete(stream);
        }
        cluster.settle();
        cluster.write("c", 30, LARGE);
    }
}

/// Bursts arrive before a follower can say that its disk is full. Commits leave dead bytes, which cause copies.
#[test]
fn a_deletion_works_after_bursts_and_commits_on_unequal_disks() {
    for seed in share(0..240) {
        println!("seed {seed}");
        let bytes =
            [30_000, 200_000, 330_000, 500_000, 1_000_000][usize::try_from(seed % 5).unwrap()];
        let message_bytes_max = [30_000, 1 << 20][usize::from(seed % 2 == 0)];
        let mut cluster =
            Cluster::new(WorldConfig { segment_bytes: 1 << 20, message_bytes_max, ..config(seed) });
        cluster.write("kept", 8_000_000 / bytes, bytes);
        cluster.limit_followers(24 << 20, seed % 3 > 0);
        let follower = cluster.follower();
        cluster.world.disk(follower).limit_free_bytes((22 + seed % 7) << 20);
        cluster.settle();
        let submit = Request::of(vec![append("large", "x".repeat(bytes).into(), None)]);
        let burst = [40_000_000, 3_000_000][usize::from(seed % 4 > 1)];
        for _ in 0..3 {
            for _ in 0..40_000_000 / burst {
                let leader = await_leader(&mut cluster.world);
                cluster.world.submit_all(leader, vec![submit.clone(); burst / bytes]);
                run_ms(&mut cluster.world, 100);
            }
            cluster.commit("kept", 300);
            run_ms(&mut cluster.world, 2_000);
        }
        cluster.delete("large");
        cluster.settle();
        cluster.write("kept", 3, LARGE);
        cluster.settle();
        cluster.check("kept", 1);
    }
}

/// Each step of cleaning on a full disk lives on the space that the step before has freed.
#[test]
fn copies_take_no_more_segments_than_their_originals() {
    for bytes in [10_000, 50_000, 200_000] {
        let mut cluster = Cluster::new(WorldConfig { segment_bytes: 1 << 20, ..config(77) });
        for _ in 0..(24 << 20) / bytes {
            cluster.ask_unnamed(vec![append("kept", "x".repeat(bytes).into(), None)]).unwrap();
        }
        let leader = await_leader(&mut cluster.world);
        let before = cluster.world.replica(leader).unwrap().log_bytes();
        cluster.write("large", 50, 200_000);
        cluster.limit_disks(4 << 20);
        cluster.delete("large");
        cluster.settle();
        assert!(cluster.cleaning().relocated_bytes > 23 << 20);
        for id in cluster.world.node_ids() {
            let after = cluster.world.replica(id).unwrap().log_bytes();
            assert!(after <= before + before / 16 + (1 << 20), "{bytes}: {before}, {after}");
        }
    }
}

/// The deleted stream is smaller than the cleaning reserve, and lies behind live records.
#[test]
fn a_small_deletion_is_enough_if_the_rest_fits() {
    for kept in [1, 25, 60, 95] {
        let mut cluster = Cluster::new(WorldConfig { segment_bytes: 4 << 20, ..config(78) });
        cluster.write("kept", kept, 5 * LARGE);
        let reserve = cluster.cleaning().reserve_bytes;
        cluster.limit_disks(reserve + (6 << 20));
        while cluster.try_write("large", 5 * LARGE).is_ok() {}
        cluster.delete("large");
        cluster.settle();
        cluster.write("kept", 1, LARGE);
    }
}

#[test]
fn records_leave_space_for_the_copy_of_a_batch_that_exceeds_the_reserves() {
    for spare_mib in [30, 33, 36] {
        let mut cluster = Cluster::new(WorldConfig { segment_bytes: 1 << 20, ..config(79) });
        let batch = |stream| vec![append(stream, "x".repeat(1_000_000).into(), None); 7];
        (0..2).for_each(|_| cluster.ask_unnamed(batch("kept")).unwrap());
        cluster.limit_disks(spare_mib << 20);
        while cluster.ask_unnamed(batch("large")).is_ok() {}
        cluster.delete("large");
        cluster.settle();
        cluster.write("other", 1, LARGE);
    }
}

/// Two of three nodes have failed in a way, so nothing can commit.
#[test]
fn a_leader_knows_when_the_follower_that_it_needs_cannot_catch_up() {
    let mut cluster = Cluster::new(config(80));
    let (leader, small) = (await_leader(&mut cluster.world), cluster.follower());
    let other = node(6 - leader.slot() - small.slot());
    cluster.world.disk(small).limit_free_bytes(4 << 20);
    cluster.write("large", 300, LARGE);
    assert!(!cluster.world.replica(leader).unwrap().needs_exhausted_follower());
    cluster.world.crash(other, CrashSurvival::All);
    run_ms(&mut cluster.world, 3_000);
    assert!(cluster.world.replica(leader).unwrap().needs_exhausted_follower());
    start(&mut cluster.world, other);
    cluster.delete("large");
    cluster.settle();
}

#[test]
fn one_request_cannot_take_all_of_small_reserves() {
    for (spare_mib, with_leader) in [(5, true), (6, true), (5, false), (6, false)] {
        let mut cluster = Cluster::new(WorldConfig { segment_bytes: 1 << 20, ..config(81) });
        cluster.write("kept", 20, 5 * LARGE);
        cluster.limit_followers(spare_mib << 20, with_leader);
        cluster.settle();
        let batch = vec![append("large", "x".repeat(1_000_000).into(), None); 7];
        assert_eq!(cluster.ask_unnamed(batch), Err(SubmitError::Outrun(name("large"))));
        cluster.write("kept", 1, LARGE);
        cluster.settle();
        cluster.check("kept", 1);
    }
}
