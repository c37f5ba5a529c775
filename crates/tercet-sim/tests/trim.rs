//! Trimming the log, with whole replicas: what is gone is gone on every node, and all that was
//! promised about it still holds.

use bytes::Bytes;
use tercet_raft::{Event, Incarnation, NodeId, Profile};
use tercet_replica::gate::GateChange;
use tercet_replica::{
    Numbered, RequestId, SubmitError, Submitted, lines_from, recover, session_id, survey,
};
use tercet_sim::{Answer, What, World, WorldConfig};
use tercet_streams::ReadError;
use tercet_wal::CrashSurvival;

use crate::support::{
    Wipe, await_answer, await_leader, converged, formed, is_voter, leader, lines, node, read,
    restart_wiped, run_until, start, submit_anywhere, value, values, wipe,
};

/// Submits records with the numbers from `from` to `to`, one in each request. The number is also
/// the name of the request.
fn fill(world: &mut World, from: u64, to: u64) -> Vec<Bytes> {
    let records: Vec<Bytes> = (from..=to).map(|nth| value(format!("value {nth}"))).collect();
    for (nth, record) in (from..).zip(&records) {
        let done = submit_anywhere(world, nth.into(), std::slice::from_ref(record));
        assert_eq!(done.first_seq, nth);
    }
    records
}

fn trim(world: &mut World, before: u64) -> Answer {
    let at = await_leader(world);
    let op = world.trim(at, before);
    await_answer(world, op)
}

/// Trims the log and waits until all running nodes have done so.
fn trim_everywhere(world: &mut World, before: u64) {
    let Answer::Submitted(Submitted { first_seq, .. }) = trim(world, before) else {
        panic!("the log is trimmed before {before}");
    };
    assert_eq!(first_seq, before);
    let is_trimmed = |world: &World, id: NodeId| {
        world.replica(id).is_none_or(|replica| {
            let gone = replica.read(before - 1, 1, 1);
            matches!(gone, Err(ReadError::Trimmed { first_seq }) if first_seq == before)
        })
    };
    let are_trimmed = |world: &World| world.node_ids().into_iter().all(|id| is_trimmed(world, id));
    assert!(run_until(world, 5_000, are_trimmed), "every node trims its log");
}

/// Checks that each node has the records from `first_seq` on, and says where they begin.
fn check(world: &mut World, records: &[Bytes], first_seq: u64) {
    assert!(run_until(world, 20_000, converged), "all nodes have the same log");
    let left = &records[usize::try_from(first_seq - 1).unwrap()..];
    let file = lines(left);
    for id in world.node_ids() {
        let replica = world.replica(id).unwrap();
        let found = replica.read(first_seq, usize::MAX, usize::MAX).unwrap();
        assert!(found.iter().map(|record| &record.value).eq(left), "{id}");
        let gone = replica.read(first_seq - 1, 1, 1);
        assert!(matches!(gone, Err(ReadError::Trimmed { first_seq: at }) if at == first_seq));
        assert_eq!(lines_from(&values(world, id), first_seq), Some(&file[..]), "{id}");
        assert_eq!(read(world, id).as_deref(), Some(records), "{id}");
    }
}

#[test]
fn what_is_trimmed_stays_so_after_restarts() {
    let mut world = formed(WorldConfig::new(3, 1));
    let mut records = fill(&mut world, 1, 60);
    trim_everywhere(&mut world, 41);
    check(&mut world, &records, 41);
    for round in 0..3 {
        for id in world.node_ids() {
            world.crash(id, CrashSurvival::None);
        }
        for id in world.node_ids() {
            start(&mut world, id);
        }
        records.extend(fill(&mut world, 61 + round, 61 + round));
        check(&mut world, &records, 41);
    }
    trim_everywhere(&mut world, 63);
    check(&mut world, &records, 63);
}

/// `values.log` keeps the lines of trimmed records for a while. No node can repair them any more, so
/// they go if a power failure damages them.
#[test]
fn lines_of_trimmed_records_are_right_or_gone_after_a_power_failure() {
    for seed in 0..10 {
        let mut world = formed(WorldConfig::new(3, seed));
        // The first line takes many pages. If one of them is lost, the number of lines stays.
        let width = |nth: u64| if nth == 1 { 20_000 } else { 500 };
        let records: Vec<Bytes> =
            (1..=60).map(|nth| value(format!("{nth:0width$}", width = width(nth)))).collect();
        for (nth, record) in (1..).zip(&records) {
            submit_anywhere(&mut world, nth, std::slice::from_ref(record));
        }
        trim_everywhere(&mut world, 2);
        for id in world.node_ids() {
            world.crash(id, CrashSurvival::Random(seed));
            start(&mut world, id);
        }
        check(&mut world, &records, 2);
        for id in world.node_ids() {
            let file = values(&mut world, id);
            let is_new = file == [&b"from 2\n"[..], &lines(&records[1..])].concat();
            assert!(is_new || file == lines(&records), "{id}, seed {seed}");
        }
    }
}

/// Two requests to trim the log are on their way at once, and the second asks for less. Every node
/// trims as much as the first one says.
#[test]
fn a_trim_that_follows_a_larger_one() {
    let mut world = formed(WorldConfig::new(3, 1));
    let records = fill(&mut world, 1, 30);
    assert!(run_until(&mut world, 5_000, converged));
    let at = await_leader(&mut world);
    for op in [25, 15].map(|before| world.trim(at, before)) {
        assert!(matches!(await_answer(&mut world, op), Answer::Submitted(_)));
    }
    run_until(&mut world, 1_000, |_| false);
    check(&mut world, &records, 25);
}

/// A node has a corrupt entry that the others trimmed while it was down, so that nobody can repair it.
/// The node trims the entry, too, and keeps the rest of its log.
#[test]
fn a_corrupt_entry_that_is_trimmed_elsewhere() {
    let mut world = formed(WorldConfig::new(3, 8));
    let records = fill(&mut world, 1, 30);
    assert!(run_until(&mut world, 5_000, converged));
    let first = await_leader(&mut world);
    let late = world.node_ids().into_iter().find(|id| *id != first).unwrap();
    world.crash(late, CrashSurvival::All);
    let segment = "wal/00000001.seg";
    let bytes = world.disk(late).contents(segment).unwrap();
    let at = bytes.windows(8).position(|window| window == b"value 10").unwrap();
    world.disk(late).damage(segment, at, b"X");
    trim_everywhere(&mut world, 25);
    world.take_happened();
    start(&mut world, late);
    check(&mut world, &records, 25);
    let happened = world.take_happened();
    assert!(happened.iter().any(|happened| happened.what.says("damaged on this disk")));
    let truncated = happened.iter().find(|happened| {
        matches!(happened.what, What::Core(Event::Truncated { .. }))
            || happened.what.says("it begins anew")
    });
    assert!(truncated.is_none(), "{truncated:?}");
}

/// A node has the entry that trims, but not the news of its commit. It then leads with a corrupt entry
/// that a majority no longer has. This must not look like an entry that was never committed.
#[test]
fn a_leader_with_a_corrupt_entry_that_is_trimmed_elsewhere() {
    for profile in [Profile::Paper, Profile::Modern] {
        let mut world = formed(WorldConfig { profile, ..WorldConfig::new(3, 8) });
        let mut records = fill(&mut world, 1, 30);
        assert!(run_until(&mut world, 5_000, converged));
        let first = await_leader(&mut world);
        let late = world.node_ids().into_iter().find(|id| *id != first).unwrap();
        let durable = |world: &World| world.status(late).unwrap().durable;
        let before = durable(&world);
        world.trim(first, 25);
        assert!(run_until(&mut world, 1_000, |world| durable(world) > before));
        world.crash(late, CrashSurvival::All);
        run_until(&mut world, 1_000, |_| false);
        let segment = "wal/00000001.seg";
        let bytes = world.disk(late).contents(segment).unwrap();
        let at = bytes.windows(8).position(|window| window == b"value 10").unwrap();
        world.disk(late).damage(segment, at, b"X");
        for id in world.node_ids().into_iter().filter(|id| *id != late) {
            assert_eq!(world.replica(id).unwrap().first_seq(), 25);
            world.crash(id, CrashSurvival::All);
        }
        for id in world.node_ids() {
            start(&mut world, id);
            // Only one node's election timer runs.
            world.set_clock_rate(id, if id == late { 1000 } else { 0 });
        }
        world.take_happened();
        assert_eq!(await_leader(&mut world), late);
        run_until(&mut world, 1_000, |_| false);
        let mut happened = world.take_happened().into_iter();
        let cut = happened.find(|event| matches!(event.what, What::Core(Event::Truncated { .. })));
        assert!(cut.is_none(), "{profile:?}: {cut:?}");

        world.node_ids().into_iter().for_each(|id| world.set_clock_rate(id, 1000));
        records.extend(fill(&mut world, 31, 31));
        check(&mut world, &records, 25);
    }
}

/// The entries that readmitted nodes are trimmed. A node that is wiped later learns of them by the
/// head, and is readmitted itself.
#[test]
fn a_wiped_node_rejoins_behind_the_head() {
    let mut world = formed(WorldConfig::new(3, 3));
    let mut records = fill(&mut world, 1, 10);
    for (nth, slot) in (1..).zip([2, 3, 2, 1, 3]) {
        restart_wiped(&mut world, node(slot), Wipe::Directory);
        assert!(run_until(&mut world, 20_000, |world| is_voter(world, node(slot))), "n{slot}");
        records.extend(fill(&mut world, 1 + 10 * nth, 10 + 10 * nth));
        trim_everywhere(&mut world, 5 + 10 * nth);
        check(&mut world, &records, 5 + 10 * nth);
    }
}

/// A client that repeats a request gets the first answer, even if the records are trimmed, on nodes
/// that had the whole log and on one that began with the head.
#[test]
fn requests_are_remembered_after_a_trim() {
    let mut world = formed(WorldConfig::new(3, 4));
    let nonce = 77;
    let at = await_leader(&mut world);
    let opened = world.submit(at, RequestId::OpenSession { nonce }, Vec::new());
    let Answer::Submitted(opened) = await_answer(&mut world, opened) else { panic!("it opens") };
    let session = session_id(nonce, opened.index);
    let numbered = |number| RequestId::Numbered(Numbered { session, number, answered_below: 1 });
    let mut names: Vec<RequestId> = (1..=5).map(numbered).collect();
    names.extend((1..=5_u128).map(RequestId::from));
    let mut firsts = Vec::new();
    for name in &names {
        let op = world.submit(at, name.clone(), vec![value("once")]);
        let Answer::Submitted(done) = await_answer(&mut world, op) else { panic!("{name:?}") };
        firsts.push((done.first_seq, done.index));
    }
    let records = [vec![value("once"); 10], fill(&mut world, 11, 30)].concat();
    trim_everywhere(&mut world, 25);
    restart_wiped(&mut world, node(3), Wipe::Directory);
    check(&mut world, &records, 25);
    for slot in [1, 2, 3] {
        for id in world.node_ids() {
            world.crash(id, CrashSurvival::None);
            start(&mut world, id);
        }
        await_leader(&mut world);
        let leads = |world: &World| leader(world) == Some(node(slot));
        for _ in 0..20 {
            if leads(&world) {
                break;
            }
            let at = await_leader(&mut world);
            world.transfer(at, Some(node(slot)));
            run_until(&mut world, 1_000, leads);
        }
        assert!(leads(&world), "n{slot} leads");
        for (name, first) in names.iter().zip(&firsts) {
            let op = world.submit(node(slot), name.clone(), vec![value("once")]);
            let answer = await_answer(&mut world, op);
            let Answer::Submitted(done) = answer else { panic!("{name:?} at n{slot}: {answer:?}") };
            assert_eq!((done.first_seq, done.index, done.duplicate), (first.0, first.1, true));
        }
    }
    check(&mut world, &records, 25);
}

#[test]
fn a_log_can_be_emptied_and_numbers_go_on() {
    let mut world = formed(WorldConfig::new(3, 5));
    let mut records = fill(&mut world, 1, 20);
    trim_everywhere(&mut world, 21);
    check(&mut world, &records, 21);
    for id in world.node_ids() {
        world.crash(id, CrashSurvival::None);
        start(&mut world, id);
    }
    records.extend(fill(&mut world, 21, 25));
    check(&mut world, &records, 21);
}

/// A leader has appended a record that is not committed. It cannot trim that record yet.
#[test]
fn only_committed_records_are_trimmed() {
    let mut world = formed(WorldConfig::new(3, 6));
    fill(&mut world, 1, 5);
    assert!(run_until(&mut world, 5_000, converged));
    let at = await_leader(&mut world);
    world.submit(at, 6, vec![value("pending")]);
    let refused = trim(&mut world, 7);
    assert!(matches!(refused, Answer::Refused { why: SubmitError::CatchingUp, .. }), "{refused:?}");
}

/// A node has got the head and none of the entries after it, and the log is trimmed again.
#[test]
fn a_node_that_is_filled_begins_again_with_a_newer_head() {
    let mut world = formed(WorldConfig::new(3, 9));
    let records = fill(&mut world, 1, 30);
    trim_everywhere(&mut world, 10);
    let at = await_leader(&mut world);
    let late = world.node_ids().into_iter().find(|id| *id != at).unwrap();
    restart_wiped(&mut world, late, Wipe::Directory);
    let begins = |id, seq| move |world: &World| world.replica(id).unwrap().first_seq() == seq;
    assert!(run_until(&mut world, 5_000, begins(late, 10)));
    world.change_gate(at, GateChange::Cut(late));
    trim(&mut world, 25);
    assert!(run_until(&mut world, 5_000, begins(at, 25)));
    world.change_gate(at, GateChange::Heal);
    check(&mut world, &records, 25);
    let happened = world.take_happened();
    assert_eq!(happened.iter().filter(|event| event.what.says("it begins anew")).count(), 2);
}

#[test]
fn a_trim_that_cannot_be_says_why() {
    let mut world = formed(WorldConfig::new(3, 6));
    fill(&mut world, 1, 20);
    let refused = trim(&mut world, 22);
    assert!(
        matches!(refused, Answer::Refused { why: SubmitError::Conflict { next_seq: 21 }, .. }),
        "{refused:?}"
    );
    trim_everywhere(&mut world, 11);
    for before in [0, 1, 11] {
        let Answer::Submitted(done) = trim(&mut world, before) else { panic!("it is a success") };
        assert_eq!((done.first_seq, done.duplicate), (11, true), "it was trimmed so far already");
    }
}

/// Two of three disks are lost for good, after both nodes were readmitted once. The next generation
/// goes on with the trimmed log of the third.
#[test]
fn a_recovered_cluster_goes_on_after_a_trim() {
    let mut world = formed(WorldConfig::new(3, 7));
    let mut records = fill(&mut world, 1, 10);
    for slot in [2, 3] {
        restart_wiped(&mut world, node(slot), Wipe::Directory);
        assert!(run_until(&mut world, 20_000, |world| is_voter(world, node(slot))), "n{slot}");
    }
    records.extend(fill(&mut world, 11, 30));
    trim_everywhere(&mut world, 20);
    check(&mut world, &records, 20);
    for id in world.node_ids() {
        world.crash(id, CrashSurvival::All);
    }
    for slot in [2, 3] {
        wipe(&mut world, node(slot), Wipe::Directory);
    }
    let options = world.config().wal();
    let found = survey(world.disk(node(1)), options.clone()).unwrap();
    assert_eq!((found.last_seq, found.committed_seq), (30, 30));
    recover(world.disk(node(1)), options, Incarnation(0x5a1e << 64)).unwrap();
    for id in world.node_ids() {
        start(&mut world, id);
    }
    assert!(run_until(&mut world, 30_000, converged), "the next generation begins");
    records.extend(fill(&mut world, 31, 35));
    check(&mut world, &records, 20);
}
