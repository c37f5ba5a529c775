//! The ways out when no node has an intact copy of an entry.

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId};
use tercet_replica::{IdentityState, Request, recover, survey};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_streams::{Action, Operation, Reading, Retention, Start};
use tercet_wal::{CrashSurvival, Disk, DiskFile, MemDisk};

use crate::recover::{check_goes_on, crash_all, make_survivor, start_all};
use crate::scrub::place;
use crate::support::{
    await_answer, await_leader, converged, for_seeds, formed, identity, node, read, run_ms,
    run_until, submit_anywhere, value, values_request,
};

fn record(number: usize) -> Bytes {
    value(format!("<{number:03}>").repeat(400))
}

fn filled(nodes: u8, seed: u64, count: usize) -> (World, Vec<Bytes>) {
    let mut world = formed(WorldConfig::new(nodes, seed));
    let records: Vec<Bytes> = (0..count).map(record).collect();
    for (id, record) in (1..).zip(&records) {
        submit_anywhere(&mut world, id, std::slice::from_ref(record));
    }
    assert!(run_until(&mut world, 5_000, converged));
    (world, records)
}

fn overwrite(disk: &mut MemDisk, name: &str, offset: usize, bytes: &[u8]) {
    let file = disk.open(name).unwrap().unwrap();
    file.write_at(bytes, offset as u64).unwrap();
    file.sync().unwrap();
}

/// Zeroes one sector of a record, and returns its segment.
fn tear(disk: &mut MemDisk, record: &Bytes) -> String {
    let (name, at) = place(disk, record).unwrap();
    overwrite(disk, &name, at.next_multiple_of(512), &[0; 512]);
    name
}

fn is_hopeless(world: &World, id: NodeId) -> bool {
    world.replica(id).and_then(|replica| replica.raft()?.unrepairable()).is_some()
}

fn files(disk: &mut MemDisk) -> Vec<(String, Option<Vec<u8>>)> {
    let mut names = disk.list("").unwrap();
    for folder in ["wal", "lost", "streams"] {
        names.extend(disk.list(folder).unwrap().iter().map(|name| format!("{folder}/{name}")));
    }
    names.into_iter().map(|name| (name.clone(), disk.contents(&name))).collect()
}

#[test]
fn a_single_node_keeps_what_it_may_have_acknowledged() {
    let (mut world, records) = filled(1, 1, 6);
    crash_all(&mut world);
    tear(world.disk(node(1)), &records[5]);
    start_all(&mut world);
    run_ms(&mut world, 5_000);
    assert!(is_hopeless(&world, node(1)));
    crash_all(&mut world);
    assert_eq!(make_survivor(&mut world, node(1)).last_seq, 5);
    start_all(&mut world);
    check_goes_on(&mut world, 2, &records[..5]).unwrap();
}

/// The power fails during a write, and any of its sectors survive.
#[test]
fn a_single_node_goes_on_after_each_power_cut() {
    let (mut dropped, mut recovered) = (0, 0);
    for seed in 0..400 {
        let (mut world, records) = filled(1, seed, 1 + usize::try_from(seed % 11).unwrap());
        world.crash_in_write(node(1), 2, CrashSurvival::Random(seed));
        let request = |id: u128| values_request(id, vec![value("x".repeat(300))]);
        let ops = world.submit_all(node(1), (100..103).map(request).collect());
        run_ms(&mut world, 100);
        assert_eq!(world.answer(ops[0]), Some(&Answer::Unknown), "seed {seed}");
        world.take_happened();
        start_all(&mut world);
        run_ms(&mut world, 1_000);
        dropped +=
            u32::from(format!("{:?}", world.take_happened()).contains("it is dropped from entry"));
        let needs_operator = is_hopeless(&world, node(1));
        if needs_operator {
            recovered += 1;
            crash_all(&mut world);
            make_survivor(&mut world, node(1));
            start_all(&mut world);
        }
        check_goes_on(&mut world, 1 + u64::from(needs_operator), &records).unwrap();
    }
    assert!(dropped > 0 && recovered > 0, "{dropped} dropped, {recovered} recovered");
}

#[test]
fn a_single_node_needs_no_help_after_a_power_cut_during_its_start() {
    for seed in 0..80 {
        let (mut world, records) = filled(1, seed, 1);
        crash_all(&mut world);
        start_all(&mut world);
        world.crash_in_write(node(1), 2 + seed % 4, CrashSurvival::Random(seed));
        run_ms(&mut world, 1_000);
        assert!(!world.is_up(node(1)));
        start_all(&mut world);
        assert_eq!(check_goes_on(&mut world, 1, &records), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_leader_that_cannot_commit_does_not_undo_a_recovery() {
    for_seeds("torn on a majority", 0..160, |seed| {
        let nodes = if seed & 1 == 0 { 3 } else { 5 };
        let (mut world, records) = filled(nodes, seed, 5);
        let leader = await_leader(&mut world);
        let mut ids = world.node_ids();
        ids.sort_by_key(|id| *id == leader);
        let (absent, torn) = ids.split_at(ids.len() / 2);
        absent.iter().for_each(|id| world.crash(*id, CrashSurvival::All));
        submit_anywhere(&mut world, 99, &[record(99)]);
        crash_all(&mut world);
        for id in torn {
            tear(world.disk(*id), &record(99));
        }
        start_all(&mut world);
        assert!(run_until(&mut world, 10_000, |world| torn
            .iter()
            .all(|id| is_hopeless(world, *id))));
        let survivor = if seed & 2 == 0 { absent[0] } else { torn[0] };
        if seed & 4 == 0 {
            crash_all(&mut world);
        } else {
            world.crash(survivor, CrashSurvival::All);
        }
        make_survivor(&mut world, survivor);
        start_all(&mut world);
        check_goes_on(&mut world, 2, &records)
    });
}

#[test]
fn an_intact_copy_undoes_a_cut() {
    let (mut world, records) = filled(3, 1, 6);
    crash_all(&mut world);
    for slot in [1, 2] {
        tear(world.disk(node(slot)), &records[3]);
    }
    assert_eq!(make_survivor(&mut world, node(1)).last_seq, 3);
    start_all(&mut world);
    check_goes_on(&mut world, 1, &records).unwrap();
}

/// Each kind of damage, before and after a start has moved the log to `lost/`, with a crash at each step.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_recovery_keeps_all_before_the_damage() {
    let id = node(1);
    let (mut whole, records) = filled(1, 1, 150);
    crash_all(&mut whole);
    let whole = whole.disk(id);
    let (name, at) = place(whole, &records[70]).unwrap();
    let length = whole.contents(&name).unwrap().len();
    let before_file = records.iter().position(|it| place(whole, it).unwrap().0 == name).unwrap();
    for (kind, was_started) in (0..5).flat_map(|kind| [(kind, false), (kind, true)]) {
        for steps in 0.. {
            let mut world = formed(WorldConfig::new(1, 1));
            crash_all(&mut world);
            let disk = world.disk(id);
            *disk = whole.after_crash(CrashSurvival::All);
            match kind {
                0 => drop(tear(disk, &records[70])),
                1 => overwrite(disk, &name, at, &vec![7; length - at]),
                2 => disk.open(&name).unwrap().unwrap().set_len(at as u64).unwrap(),
                3 => overwrite(disk, &name, 0, &vec![0; length]),
                _ => disk.remove(&name).unwrap(),
            }
            *disk = disk.after_crash(CrashSurvival::All);
            let kept = if kind < 3 { 70 } else { before_file };
            if was_started {
                start_all(&mut world);
                run_ms(&mut world, 1_000);
                crash_all(&mut world);
            }
            let (options, case) = (world.config().wal(), format!("{kind}, {was_started}, {steps}"));
            let disk = world.disk(id);
            let before = files(disk);
            let found = survey(disk, options.clone()).unwrap();
            assert_eq!((found.last_seq, found.damage.is_some()), (kept as u64, true), "{case}");
            assert!(files(disk) == before, "a survey changes nothing");
            disk.crash_after(Some(steps));
            let is_done = recover(disk, options, Incarnation(7)).is_ok();
            *disk = disk.after_crash(CrashSurvival::Random(steps));
            if identity(&mut world, id).unwrap().state != IdentityState::Survivor {
                make_survivor(&mut world, id);
            }
            start_all(&mut world);
            assert_eq!(check_goes_on(&mut world, 2, &records[..kept]), Ok(()), "{case}");
            assert_eq!(read(&mut world, id).unwrap().len(), kept + 1, "{case}");
            if is_done {
                break;
            }
        }
    }
}

/// The cut may fall before the copies of old records, or before the catalog of the head.
#[test]
#[ignore = "run by cargo xtask test"]
fn streams_go_on_after_a_cut_anywhere_in_a_cleaned_log() {
    let (id, mut keys, mut cuts) = (node(1), 0_u128.., 0);
    let mut ask = |world: &mut World, stream: &str, action| {
        let operations = vec![Operation::new(stream.parse().unwrap(), action)];
        let request = Request::with_label(keys.next().unwrap().into(), operations);
        run_ms(world, 30);
        let op = world.submit_all(id, vec![request])[0];
        let answer = await_answer(world, op);
        assert!(matches!(answer, Answer::Submitted(_)), "{answer:?}");
    };
    let append = |value: Bytes| Action::Append { records: vec![value.into()], expect_next: None };
    let (mut whole, _) = filled(1, 1, 0);
    ask(&mut whole, "busy", Action::Create(Retention { records: Some(1), ..Retention::default() }));
    for number in 1..=40 {
        ask(&mut whole, "quiet", append(record(number)));
        ask(&mut whole, "busy", append(vec![1; 60_000].into()));
    }
    assert!(whole.replica(id).unwrap().cleaning().relocated_bytes > 0);
    crash_all(&mut whole);
    for number in 1..=40 {
        let (mut world, _) = filled(1, 1, 0);
        crash_all(&mut world);
        *world.disk(id) = whole.disk(id).after_crash(CrashSurvival::All);
        tear(world.disk(id), &record(number));
        let found = make_survivor(&mut world, id);
        cuts += u32::from(!found.losses.is_empty());
        start_all(&mut world);
        check_goes_on(&mut world, 2, &[]).unwrap();
        let name = "quiet".parse().unwrap();
        let next = world.replica(id).unwrap().stream(&name).unwrap().next_seq;
        ask(&mut world, "quiet", append(record(usize::try_from(next).unwrap())));
        run_ms(&mut world, 500);
        let reading = Reading::of(name, None, Start::First, usize::MAX, usize::MAX);
        let page = world.replica(id).unwrap().read_page(reading).unwrap();
        let is_told = found.losses.iter().any(|loss| loss.kept == (page.first_seq..next));
        assert!(is_told || page.first_seq == 1 && next >= number as u64, "{number}: {found:?}");
        let wanted = (page.first_seq..=next).map(|seq| Some(record(usize::try_from(seq).unwrap())));
        assert!(page.records.into_iter().map(|it| it.value).eq(wanted), "{number}");
    }
    assert!(cuts > 0, "no cut fell before the catalog");
}
