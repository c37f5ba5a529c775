//! An entry that is corrupt on all nodes stops nothing once its records are deleted.

use tercet_replica::{Command, Request};
use tercet_streams::GroupChange;

use super::*;

/// The time in which the scrubber finds a corrupt entry.
const SCRUB_MS: u64 = 65_000;

impl Cluster {
    /// Flips a bit in every copy of a record.
    pub(super) fn corrupt(&mut self, record: &[u8]) {
        for id in self.world.node_ids() {
            let (disk, mut count) = (self.world.disk(id), 0);
            for file in disk.list("wal").unwrap() {
                let file = format!("wal/{file}");
                let bytes = disk.contents(&file).unwrap();
                if let Some(at) = bytes.windows(20).position(|window| *window == record[..20]) {
                    disk.damage(&file, at, &[4]);
                    count += 1;
                }
            }
            assert!(count > 0, "{id} has the record");
        }
    }

    fn corrupt_count(&self) -> usize {
        self.world
            .node_ids()
            .into_iter()
            .map(|id| self.world.status(id).unwrap().faulty.len())
            .sum()
    }

    /// Checks that the records before a corrupt one can be saved, and that no read passes it.
    fn check_readable_before(&self, stream: &str, seq: u64) {
        for replica in self.world.node_ids().into_iter().map(|id| self.world.replica(id).unwrap()) {
            let from = |start| Reading::of(name(stream), None, start, usize::MAX, usize::MAX);
            let page = replica.read_page(from(Start::First).up_to_damage()).unwrap();
            assert_eq!((page.records.len() as u64, page.resume_seq), (seq - 1, seq));
            assert!(replica.read_page(from(Start::Seq(seq)).up_to_damage()).is_err());
            assert!(replica.read_page(from(Start::First)).is_err());
        }
    }

    /// Checks that the cluster commits, and that a backup can read all entries, also after a restart.
    fn check_intact(&mut self, kept: &str, first: u64) {
        for _ in 0..2 {
            self.write(kept, 1, 10);
            self.settle();
            assert_eq!(self.corrupt_count(), 0);
            self.check(kept, first);
            let (replica, mut next) = (self.world.replica(node(1)).unwrap(), 1);
            while next <= replica.applied_index() {
                let entries = replica.committed_entries(next).unwrap().unwrap().entries;
                next = entries.read().unwrap().last().unwrap().header.index + 1;
            }
            self.restart();
        }
    }
}

/// Returns a cluster in which too little of `goes` lies between other records to cause copies.
fn mixed(nodes: u8, segment_bytes: u64, goes: &str) -> (Cluster, Vec<Bytes>) {
    let mut cluster = Cluster::new(WorldConfig { nodes, segment_bytes, ..config(30) });
    for _ in 0..10 {
        cluster.write(goes, 2, 1_000);
        cluster.write("kept", 2, LARGE);
    }
    let records = cluster.written[goes].clone();
    (cluster, records)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn corrupt_deleted_records_are_trimmed() {
    // In the large segment, the entries are neither sealed nor before a regular checkpoint.
    for (nodes, segment_bytes) in
        [(1, SEGMENT_BYTES), (1, 2 << 20), (3, SEGMENT_BYTES), (3, 2 << 20)]
    {
        for (goes, restarts) in [("goes", false), ("goes", true), ("default", true)] {
            eprintln!("{nodes} nodes, segments of {segment_bytes}, {goes}, restart: {restarts}");
            let (mut cluster, records) = mixed(nodes, segment_bytes, goes);
            cluster.ask(vec![on(goes, Action::Trim(TrimTo::Keep(0)))]).unwrap();
            cluster.settle();
            [1, 8, 9, 19].into_iter().for_each(|at| cluster.corrupt(&records[at]));
            if restarts {
                cluster.restart();
            }
            run_ms(&mut cluster.world, SCRUB_MS);
            cluster.check_intact("kept", 1);
        }
    }
}

#[test]
fn a_corrupt_live_record_stays_until_it_is_deleted() {
    // The second record of `default` is in a plain entry.
    for (nodes, goes, at) in [(1, "goes", 8), (3, "goes", 19), (1, "default", 1)] {
        let (mut cluster, records) = mixed(nodes, SEGMENT_BYTES, goes);
        cluster.corrupt(&records[at]);
        run_ms(&mut cluster.world, SCRUB_MS);
        cluster.restart();
        let seq = at as u64 + 1;
        for (before, left) in [(seq, usize::from(nodes)), (seq + 1, 0)] {
            let trim = vec![on(goes, Action::Trim(TrimTo::Before(before)))];
            assert_eq!(cluster.ask(trim), Ok(vec![before]));
            run_ms(&mut cluster.world, 20_000);
            assert_eq!(cluster.corrupt_count(), left, "{goes} from {before} on");
        }
        cluster.check(goes, seq + 1);
        cluster.check_intact("kept", 1);
    }
}

#[test]
fn a_corrupt_entry_hides_no_other_records_from_a_new_index() {
    for (nodes, goes, at) in [(1, "goes", 8), (3, "goes", 19), (1, "default", 1), (1, "default", 8)]
    {
        for has_index in [true, false] {
            eprintln!("{nodes} nodes, record {at} of {goes}, index: {has_index}");
            let (mut cluster, records) = mixed(nodes, SEGMENT_BYTES, goes);
            cluster.corrupt(&records[at]);
            run_ms(&mut cluster.world, SCRUB_MS);
            for id in cluster.world.node_ids().into_iter().filter(|_| !has_index) {
                let disk = cluster.world.disk(id);
                let mut files = disk.list("streams").unwrap();
                files.retain(|file| file != "catalog");
                files.iter().for_each(|file| disk.remove(&format!("streams/{file}")).unwrap());
            }
            cluster.restart();
            run_ms(&mut cluster.world, SCRUB_MS);
            cluster.check("kept", 1);
            let seq = at as u64 + 1;
            let is_named = |world: &World| {
                let lost = |id| world.replica(id).unwrap().lost_records();
                world.node_ids().into_iter().any(|id| lost(id) == [(name(goes), seq..seq + 1)])
            };
            assert!(run_until(&mut cluster.world, 20_000, |world| is_named(world)));
            assert_eq!(cluster.corrupt_count(), usize::from(nodes), "a live record stays");
            cluster.check_readable_before(goes, seq);
            let trim = vec![on(goes, Action::Trim(TrimTo::Before(seq + 1)))];
            assert_eq!(cluster.ask(trim), Ok(vec![seq + 1]));
            run_ms(&mut cluster.world, 20_000);
            cluster.check(goes, seq + 1);
            cluster.check_intact("kept", 1);
        }
    }
}

#[test]
fn retention_passes_a_corrupt_record_in_a_plain_log() {
    let retention = Retention { age: Some(Duration::from_secs(100)), ..Retention::default() };
    let mut cluster = Cluster::new(WorldConfig { nodes: 1, retention, ..config(31) });
    cluster.write("default", 10, LARGE);
    for record in cluster.written["default"].clone().iter().take(9) {
        cluster.corrupt(record);
    }
    run_ms(&mut cluster.world, 95_000);
    assert_eq!((cluster.corrupt_count(), cluster.base(node(1))), (9, 0), "none goes early");
    run_ms(&mut cluster.world, 90_000);
    cluster.world.reconfigure(|config| config.retention = Retention::default());
    cluster.restart();
    cluster.check_intact("default", 11);
}

#[test]
fn a_group_loses_its_members_only_when_no_node_can_have_their_record() {
    let (mut cluster, record) = (Cluster::new(config(1)), Bytes::from("members ".repeat(100)));
    cluster.write("kept", 1, 10);
    let (group, members) = ("g".parse().unwrap(), Some(record.clone()));
    let store = GroupChange::Store {
        kind: Default::default(),
        group,
        generation: 1,
        protocol_type: String::new(),
        members,
    };
    let leader = await_leader(&mut cluster.world);
    let op = cluster.world.submit_all(leader, vec![Request::new(Command::Group(store))])[0];
    assert!(matches!(await_answer(&mut cluster.world, op), Answer::Submitted(_)));
    cluster.write("kept", 20, LARGE);
    cluster.settle();
    let has_members_later = |world: &mut World| {
        run_ms(world, 2 * SCRUB_MS);
        let leader = await_leader(world);
        let group = world.replica(leader).unwrap().inspect(|it| it.consumer("g")?.group());
        group.unwrap().unwrap().members.is_some()
    };
    let absent = cluster.follower();
    cluster.world.crash(absent, CrashSurvival::All);
    cluster.corrupt(&record);
    assert!(has_members_later(&mut cluster.world));
    start(&mut cluster.world, absent);
    assert!(!has_members_later(&mut cluster.world));
    cluster.check_intact("kept", 1);
}
