//! Compaction in situations that the swarm reaches rarely or never: full disks, recoveries, and long runs.

mod greedy;
mod sizes;

use tercet_streams::{Compaction, FoundRecords, NewRecord, Obstacle, RecordPage, StreamInfo};

use super::*;

const VALUE_BYTES: usize = 4_000;

impl Cluster {
    fn with_table(config: WorldConfig, settings: &[(&str, &str)]) -> Self {
        let all = [(Compaction::POLICY, "compact")].into_iter().chain(settings.iter().copied());
        let settings = all.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        let mut cluster = Self::new(config);
        cluster
            .ask(vec![on("t", Action::CreateWith(Retention::default(), settings.collect()))])
            .unwrap();
        cluster
    }

    /// Gives these keys new values, five in each request.
    fn set(&mut self, keys: std::ops::Range<u64>) -> Result<(), SubmitError> {
        let record = |key: &u64| NewRecord {
            key: Some(key.to_string().into()),
            ..Bytes::from("v".repeat(VALUE_BYTES)).into()
        };
        for keys in keys.collect::<Vec<_>>().chunks(5) {
            let records = keys.iter().map(record).collect();
            self.ask(vec![on("t", Action::Append { records, expect_next: None })])?;
            run_ms(&mut self.world, 50);
        }
        Ok(())
    }

    fn compact(&mut self) {
        self.ask(vec![on("t", Action::Compact)]).unwrap();
        self.settle();
    }

    fn table(&self) -> StreamInfo {
        self.world.replica(node(1)).unwrap().stream(&name("t")).unwrap()
    }

    fn page(&self, id: NodeId) -> RecordPage {
        let reading = Reading::of(name("t"), None, Start::First, usize::MAX, usize::MAX);
        self.world.replica(id).unwrap().read_page(reading).unwrap()
    }

    /// Checks that each node holds the records with these numbers.
    fn holds(&self, seqs: impl Iterator<Item = u64> + Clone) {
        for id in self.world.node_ids() {
            let found = Vec::from_iter(self.page(id).records.iter().map(|record| record.seq));
            assert_eq!(found, Vec::from_iter(seqs.clone()), "{id}");
        }
    }

    fn obstacles(&mut self) -> Vec<(Name, Obstacle)> {
        let leader = await_leader(&mut self.world);
        self.world.replica(leader).unwrap().obstacles()
    }
}

#[test]
fn a_pass_begins_when_the_tail_is_as_large_as_the_base() {
    let mut cluster = Cluster::with_table(config(40), &[("segment.bytes", "1")]);
    cluster.set(0..100).unwrap();
    cluster.compact();
    let (base, before, mut peak) = (cluster.table().bytes, cluster.cleaning(), 0);
    cluster.set(0..90).unwrap();
    cluster.settle();
    assert_eq!(cluster.cleaning().passes, before.passes);
    for first in (90..2_000).step_by(10).map(|it| it % 100) {
        cluster.set(first..first + 10).unwrap();
        peak = peak.max(cluster.table().bytes);
    }
    let passes = cluster.cleaning().passes - before.passes;
    assert!((15..=20).contains(&passes), "{passes} passes for 20 times the base");
    assert!(peak < base * 5 / 2, "{peak} bytes with a base of {base}");
    cluster.compact();
    cluster.holds(2_001..=2_100);
    let CleaningStatus { live_bytes, used_bytes, slack_bytes, .. } = cluster.cleaning();
    assert_eq!(live_bytes, cluster.table().bytes, "no other base is left");
    assert!(used_bytes < live_bytes * 5 / 2 + slack_bytes + 3 * SEGMENT_BYTES);
}

#[test]
fn a_read_goes_on_in_the_new_base_when_its_own_is_gone() {
    let mut cluster = Cluster::with_table(WorldConfig { tail_bytes: 0, ..config(48) }, &[]);
    cluster.set(0..100).unwrap();
    cluster.compact();
    let reading = Reading::of(name("t"), None, Start::First, usize::MAX, usize::MAX);
    let Ok(FoundRecords::OnDisk(pending)) = cluster.world.replica(node(1)).unwrap().find(reading)
    else {
        panic!("the node keeps no records in memory");
    };
    let begun = pending.read();
    (0..10).for_each(|_| cluster.set(0..100).unwrap());
    cluster.compact();
    let page = cluster.world.replica(node(1)).unwrap().read_page(begun).unwrap();
    let seqs = Vec::from_iter(page.records.iter().map(|record| record.seq));
    assert!(seqs.ends_with(&Vec::from_iter(1_001..=1_100)), "{seqs:?}");
}

#[test]
fn a_read_of_the_last_records_counts_again_when_a_trim_removes_the_base() {
    let mut cluster = Cluster::with_table(WorldConfig { tail_bytes: 0, ..config(49) }, &[]);
    cluster.set(0..100).unwrap();
    cluster.compact();
    let reading = Reading::of(name("t"), None, Start::Last(10), usize::MAX, usize::MAX);
    let Ok(FoundRecords::OnDisk(pending)) = cluster.world.replica(node(1)).unwrap().find(reading)
    else {
        panic!("the node keeps no records in memory");
    };
    let begun = pending.read();
    cluster.set(100..130).unwrap();
    cluster.ask(vec![accepting_loss(on("t", Action::Trim(TrimTo::Before(105))))]).unwrap();
    cluster.settle();
    let page = cluster.world.replica(node(1)).unwrap().read_page(begun).unwrap();
    assert_eq!(Vec::from_iter(page.records.iter().map(|it| it.seq)), Vec::from_iter(121..=130));
}

#[test]
fn the_retention_of_a_tombstone_begins_at_the_end_of_a_slow_pass() {
    let mut cluster =
        Cluster::with_table(config(47), &[(Compaction::TOMBSTONE_RETENTION, "640000")]);
    cluster.set(0..1).unwrap();
    let records = vec![NewRecord { key: Some("0".into()), ..NewRecord::default() }];
    cluster.ask(vec![on("t", Action::Append { records, expect_next: None })]).unwrap();
    cluster.set(1..2).unwrap();
    cluster.settle();
    cluster.world.reconfigure(|config| config.job = Duration::from_secs(2));
    cluster.ask(vec![on("t", Action::Compact)]).unwrap();
    let has_switched = (0..600).any(|_| {
        run_ms(&mut cluster.world, 100);
        cluster.page(node(1)).records.len() == 2
    });
    assert!(has_switched);
    cluster.world.reconfigure(|config| config.job = Duration::ZERO);
    run_ms(&mut cluster.world, 639_000);
    cluster.ask(vec![on("t", Action::Compact)]).unwrap();
    run_ms(&mut cluster.world, 500);
    cluster.holds(2..=3);
    run_ms(&mut cluster.world, 1_000);
    cluster.compact();
    cluster.holds(3..=3);
}

#[test]
fn a_pass_without_room_does_not_begin_and_says_so() {
    let mut cluster = Cluster::with_table(config(43), &[]);
    cluster.set(0..1_000).unwrap();
    cluster.compact();
    let before = cluster.cleaning();
    cluster.limit_disks(before.reserve_bytes + (1 << 20));
    cluster.set(0..5).unwrap();
    cluster.compact();
    let obstacles = cluster.obstacles();
    assert!(matches!(obstacles[..], [(_, Obstacle::Disk(4_000_000..4_400_000))]), "{obstacles:?}");
    assert_eq!(cluster.cleaning().compacted_bytes, before.compacted_bytes);
    cluster.set(5..10).unwrap();
    // Half of such a small segment is kept for votes.
    cluster.limit_disks(before.reserve_bytes + (12 << 20));
    run_ms(&mut cluster.world, 10_000);
    cluster.holds(11..=1_010);
    assert_eq!(cluster.obstacles(), []);
}

/// The new segment takes more free space than all survivors need.
#[test]
fn a_pass_on_a_nearly_full_disk_goes_on_in_a_new_segment() {
    let config = WorldConfig { segment_bytes: 1 << 20, ..config(47) };
    let mut cluster = Cluster::with_table(config, &[(Compaction::MIN_LAG, "100000000")]);
    cluster.set(0..200).unwrap();
    cluster.settle();
    let reserve = cluster.cleaning().reserve_bytes;
    cluster.limit_disks(reserve);
    let no_lag = vec![(Compaction::MIN_LAG.to_owned(), None)];
    cluster.ask(vec![on("t", Action::Settings(no_lag))]).unwrap();
    cluster.compact();
    assert_eq!((cluster.cleaning().passes, cluster.obstacles()), (1, Vec::new()));
}

#[test]
fn a_pass_frees_the_disks_that_its_tail_has_filled() {
    let mut cluster = Cluster::with_table(config(44), &[(Compaction::MIN_LAG, "100000000")]);
    cluster.limit_disks(8 << 20);
    assert_eq!(
        (0..500).find_map(|_| cluster.set(0..10).err()),
        Some(SubmitError::Outrun(name("t")))
    );
    cluster.fill("other");
    let no_lag = vec![(Compaction::MIN_LAG.to_owned(), None)];
    cluster.ask(vec![on("t", Action::Settings(no_lag))]).unwrap();
    cluster.settle();
    assert_eq!(cluster.table().records(), 10);
    cluster.set(0..100).unwrap();
}

/// The survivor is a follower, and the others are lost at some entry of a pass.
#[test]
fn a_recovery_during_a_pass_keeps_the_latest_records() {
    for entries in 1..8 {
        let mut cluster = Cluster::with_table(config(45), &[]);
        cluster.set(0..150).unwrap();
        cluster.compact();
        cluster.set(0..50).unwrap();
        let survivor = cluster.follower();
        cluster.ask(vec![on("t", Action::Compact)]).unwrap();
        let durable = |world: &World| world.status(survivor).unwrap().durable.0;
        let until = durable(&cluster.world) + entries;
        run_until(&mut cluster.world, 2_000, |world| durable(world) >= until);
        for id in cluster.world.node_ids() {
            cluster.world.crash(id, CrashSurvival::None);
            if id != survivor {
                wipe(&mut cluster.world, id, Wipe::Directory);
            }
        }
        let options = cluster.world.config().wal();
        recover(cluster.world.disk(survivor), options, Incarnation(0x5a1e << 64)).unwrap();
        cluster.world.node_ids().into_iter().for_each(|id| start(&mut cluster.world, id));
        cluster.settle();
        cluster.holds(51..=200);
    }
}
