//! Retention: a leader trims its log by itself, by size, number and age of the records.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::NodeId;
use tercet_replica::lines_from;
use tercet_sim::{Link, World, WorldConfig};
use tercet_streams::Retention;
use tercet_wal::{CrashSurvival, Disk};

use crate::support::{
    Wipe, await_leader, converged, formed, lines, node, restart_wiped, run_ms, run_until, start,
    submit_anywhere, value, values,
};

/// The size of a record of which a segment has some.
const RECORD_BYTES: usize = 13_000;

fn with(retention: Retention) -> World {
    formed(WorldConfig { retention, ..WorldConfig::new(3, 11) })
}

/// Submits records of this size until there are `last`.
fn fill(world: &mut World, records: &mut Vec<Bytes>, last: usize, bytes: usize) {
    for nth in records.len() + 1..=last {
        records.push(value(format!("{nth} {}", "x".repeat(bytes))));
        submit_anywhere(world, nth as u128, &records[nth - 1..]);
    }
}

fn first_seq(world: &World, id: NodeId) -> u64 {
    world.replica(id).unwrap().first_seq()
}

/// Waits until all nodes have the same log and begin with the same record, and returns its number.
/// Checks that they have all records from there on.
fn check(world: &mut World, records: &[Bytes]) -> u64 {
    let is_same = |world: &World| {
        let first = first_seq(world, node(1));
        converged(world) && world.node_ids().iter().all(|id| first_seq(world, *id) == first)
    };
    assert!(run_until(world, 20_000, is_same), "all nodes have the same log");
    let first = first_seq(world, node(1));
    let left = &records[usize::try_from(first - 1).unwrap()..];
    for id in world.node_ids() {
        let found = world.replica(id).unwrap().read(first, usize::MAX, usize::MAX).unwrap();
        assert!(found.iter().map(|record| &record.value).eq(left), "{id}");
        assert_eq!(lines_from(&values(world, id), first), Some(&lines(left)[..]), "{id}");
    }
    first
}

/// Returns the total length of a node's segments.
fn segment_bytes(world: &mut World, id: NodeId) -> u64 {
    let disk = world.disk(id);
    let names = disk.list("wal").unwrap().into_iter().filter(|name| name.ends_with(".seg"));
    names.map(|name| disk.contents(&format!("wal/{name}")).unwrap().len() as u64).sum()
}

/// The disk use stays within the limit however much is appended, also over restarts, and so does
/// that of `values.log`, which keeps trimmed records for a while.
#[test]
fn the_log_stays_within_its_size() {
    let bytes_max = 2 << 20;
    let mut world = with(Retention { bytes: Some(bytes_max), ..Retention::default() });
    let mut records = Vec::new();
    let mut last_first = 1;
    for round in 1..=6 {
        while records.len() < round * 100 {
            let last = records.len() + 5;
            fill(&mut world, &mut records, last, RECORD_BYTES);
            run_ms(&mut world, 1_100);
            for id in world.node_ids() {
                let bytes = segment_bytes(&mut world, id);
                assert!(bytes <= bytes_max, "{id} has {bytes} bytes");
            }
        }
        let first = check(&mut world, &records);
        assert!(first > last_first || round == 1, "the log was trimmed again");
        last_first = first;
        for id in world.node_ids() {
            let (file, log) = (values(&mut world, id).len() as u64, segment_bytes(&mut world, id));
            assert!(file <= 2 * log, "values.log of {id} has {file} bytes, the log {log}");
            world.crash(id, CrashSurvival::All);
            start(&mut world, id);
        }
        assert_eq!(check(&mut world, &records), first, "a start changes nothing");
    }
}

#[test]
fn as_many_records_stay_as_the_limit_says() {
    let mut world = with(Retention { records: Some(50), ..Retention::default() });
    let mut records = Vec::new();
    for last in [100, 200, 300] {
        fill(&mut world, &mut records, last, RECORD_BYTES);
        run_ms(&mut world, 61_000);
        let left = last as u64 + 1 - check(&mut world, &records);
        assert!((50..75).contains(&left), "{left} records are left");
    }
}

/// The age of a record is measured by the log itself.
#[test]
fn a_wrong_clock_trims_nothing() {
    let age = Duration::from_mins(5);
    let mut world = with(Retention { age: Some(age), ..Retention::default() });
    let mut records = Vec::new();
    fill(&mut world, &mut records, 100, RECORD_BYTES);
    run_ms(&mut world, 180_000);
    let ten_years_ms = 10 * 365 * 24 * 3_600_000;
    for id in world.node_ids() {
        world.jump_clock(id, ten_years_ms);
    }
    fill(&mut world, &mut records, 200, RECORD_BYTES);
    run_ms(&mut world, 61_000);
    assert_eq!(check(&mut world, &records), 1, "no record is older than five minutes");
    run_ms(&mut world, 120_000);
    let first = check(&mut world, &records);
    assert!((80..=101).contains(&first), "the first hundred records are too old: {first}");
    let at = await_leader(&mut world);
    let now = world.local(at);
    let since = |age| world.replica(at).unwrap().first_since(now, age).unwrap();
    assert_eq!(since(age), 101);
    assert_eq!(since(Duration::from_mins(60)), first);
    assert_eq!(since(Duration::ZERO), 201);
}

/// A leader keeps what a node needs that is being filled, and trims it afterwards. It does not wait
/// for a node that is down.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_is_filled_before_the_log_is_trimmed() {
    let mut world = with(Retention { bytes: Some(24 << 20), ..Retention::default() });
    let mut records = Vec::new();
    fill(&mut world, &mut records, 20, 1 << 20);
    assert_eq!(check(&mut world, &records), 1);
    let from = await_leader(&mut world);
    let late = world.node_ids().into_iter().find(|id| *id != from).unwrap();
    let slow = Link { delay: Duration::from_secs(2), ..Link::default() };
    world.set_link(from, late, slow);
    restart_wiped(&mut world, late, Wipe::Directory);
    let has_part = |world: &World| world.replica(late).unwrap().next_seq() > 1;
    assert!(run_until(&mut world, 60_000, has_part), "the leader sends the log");
    fill(&mut world, &mut records, 45, 1 << 20);
    let is_level = |world: &World| world.replica(late).unwrap().next_seq() > 45;
    assert!(run_until(&mut world, 120_000, is_level), "the node is level");
    let notices = world.take_happened();
    let began = notices.iter().find(|happened| happened.what.says("it begins anew"));
    assert!(began.is_none(), "{began:?}");
    world.set_link(from, late, Link::default());
    run_ms(&mut world, 2_000);
    let first = check(&mut world, &records);
    assert!(first > 1, "the log is trimmed when no node needs it");
    world.crash(late, CrashSurvival::All);
    fill(&mut world, &mut records, 60, 1 << 20);
    run_ms(&mut world, 2_000);
    assert!(first_seq(&world, from) > first, "a node that is down keeps nothing");
}

/// The records fill no segment, and nothing follows them.
#[test]
fn a_quiet_log_is_trimmed() {
    let by_age = Retention { age: Some(Duration::from_secs(5)), ..Retention::default() };
    let by_number = Retention { records: Some(10), ..Retention::default() };
    for (retention, first) in [(by_age, 101), (by_number, 91)] {
        let (mut world, mut records) = (with(retention), Vec::new());
        fill(&mut world, &mut records, 100, 1);
        run_ms(&mut world, 135_000);
        assert_eq!(check(&mut world, &records), first, "{retention:?}");
    }
}

/// Returns the fewest records that a limit of size leaves, after this many small keyed requests.
fn fewest_kept_after(keys: usize) -> u64 {
    let mut world = with(Retention { bytes: Some(2 << 20), ..Retention::default() });
    let mut records = Vec::new();
    fill(&mut world, &mut records, keys, 1);
    let mut fewest = u64::MAX;
    for last in keys + 1..keys + 600 {
        fill(&mut world, &mut records, last, RECORD_BYTES);
        run_ms(&mut world, 200);
        let first = first_seq(&world, node(1));
        if first > 1 {
            fewest = fewest.min(last as u64 + 1 - first);
        }
    }
    assert!(first_seq(&world, node(1)) > keys as u64 + 400, "the log is trimmed again and again");
    fewest
}

/// Each trim stores the keys, which take more than a segment here. It must not cause the next trim.
#[test]
#[ignore = "run by cargo xtask test"]
fn keys_do_not_push_the_records_out() {
    let (few_keys, many_keys) = (fewest_kept_after(0), fewest_kept_after(5_000));
    assert!(many_keys * 2 >= few_keys, "{many_keys} records were left, of {few_keys}");
}
