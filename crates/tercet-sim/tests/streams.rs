//! Named streams in situations that the swarm reaches rarely or never: records that are kept through
//! many rounds of cleaning, slow followers, full disks, recoveries, and limits.

mod behind;
mod commits;
mod compaction;
mod corrupt;
mod full;
mod gaps;
mod large;
mod needed;
mod outages;
mod reads;
mod scripts;
mod times;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId, Random};
use tercet_replica::gate::GateChange;
use tercet_replica::{
    Command, Order, Replica, Request, RequestId, RequestName, SubmitError, Unlisted, VERSION_MIN,
    recover, survey,
};
use tercet_sim::swarm::{self, Limits, Met, Options, sometimes};
use tercet_sim::{Answer, Link, World, WorldConfig};
use tercet_streams::{
    Action, CleaningStatus, NOTE_BYTES_MAX, Name, OPERATIONS_MAX, Operation, ReadError, Reading,
    Retention, Sequence, Start, StreamError, StreamRefusal, TrimTo,
};
use tercet_wal::{CrashSurvival, Disk as _};

use crate::support::{
    Wipe, await_answer, await_leader, converged, formed, lines, node, restart_wiped, run_ms,
    run_until, share, start, submit_anywhere, trim_request, values, values_request, wipe,
};

const SEGMENT_BYTES: u64 = 160 << 10;
/// The size of the records that fill the log.
const LARGE: usize = 20_000;

fn config(seed: u64) -> WorldConfig {
    WorldConfig {
        segment_bytes: SEGMENT_BYTES,
        tail_bytes: 4 << 10,
        message_bytes_max: 30_000,
        ..WorldConfig::new(3, seed)
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn on(stream: &str, action: Action) -> Operation {
    Operation::new(name(stream), action)
}

fn accepting_loss(operation: Operation) -> Operation {
    Operation { accepts_loss: true, ..operation }
}

fn append(stream: &str, value: Bytes, expect_next: Option<u64>) -> Operation {
    on(stream, Action::Append { records: vec![value.into()], expect_next })
}

fn refusal(stream: &str, why: StreamRefusal) -> SubmitError {
    SubmitError::Stream(StreamError { stream: name(stream), why })
}

fn request(key: u128, operations: Vec<Operation>) -> Request {
    Request::with_label(key.into(), operations)
}

/// A world, and all values that each of its streams has got.
struct Cluster {
    world: World,
    written: BTreeMap<String, Vec<Bytes>>,
    keys: u128,
}

impl Cluster {
    fn new(config: WorldConfig) -> Self {
        Self { world: formed(config), written: BTreeMap::new(), keys: 0 }
    }

    /// Repeats a request until a leader decides it.
    fn send(&mut self, submit: &Request) -> Result<Vec<u64>, SubmitError> {
        for _ in 0..100 {
            let leader = await_leader(&mut self.world);
            let op = self.world.submit_all(leader, vec![submit.clone()])[0];
            match await_answer(&mut self.world, op) {
                Answer::Submitted(done) => return Ok(done.results),
                Answer::Refused {
                    why: SubmitError::CatchingUp | SubmitError::Transferring,
                    ..
                }
                | Answer::Unknown
                | Answer::Read(_) => run_ms(&mut self.world, 50),
                Answer::Refused { why, .. } => return Err(why),
            }
        }
        panic!("{:?} is not decided", submit.name);
    }

    fn ask(&mut self, operations: Vec<Operation>) -> Result<Vec<u64>, SubmitError> {
        self.keys += 1;
        self.send(&request(self.keys, operations))
    }

    /// Appends a record. One for `default` is a plain request.
    fn try_write(&mut self, stream: &str, bytes: usize) -> Result<(), SubmitError> {
        self.keys += 1;
        let value = Bytes::from(format!("{stream} {} {}", self.keys, "x".repeat(bytes)));
        let next = self.written.get(stream).map_or(0, Vec::len) as u64 + 1;
        let submit = match stream {
            "default" => values_request(self.keys, vec![value.clone()]),
            _ => request(self.keys, vec![append(stream, value.clone(), Some(next))]),
        };
        self.send(&submit)?;
        self.written.entry(stream.to_owned()).or_default().push(value);
        run_ms(&mut self.world, 10);
        Ok(())
    }

    fn write(&mut self, stream: &str, count: usize, bytes: usize) {
        (0..count).for_each(|_| self.try_write(stream, bytes).unwrap());
    }

    fn delete(&mut self, stream: &str) {
        self.ask(vec![on(stream, Action::Delete)]).unwrap();
        self.written.remove(stream);
    }

    /// Writes much to `busy`, which keeps five records, and a little to the `quiet` streams.
    fn churn(&mut self, rounds: usize, quiet: &[&str]) {
        let limits = Retention { records: Some(5), ..Retention::default() };
        self.ask(vec![on("busy", Action::Create(limits))]).unwrap();
        for _ in 0..rounds {
            self.write("busy", 10, LARGE);
            quiet.iter().for_each(|stream| self.write(stream, 1, 2_000));
        }
    }

    /// Waits until the log has stood still for two seconds.
    fn settle(&mut self) {
        for _ in 0..30 {
            assert!(run_until(&mut self.world, 60_000, converged), "the nodes agree");
            let last = self.world.status(node(1)).unwrap().last;
            run_ms(&mut self.world, 2_000);
            if self.world.status(node(1)).unwrap().last == last {
                return;
            }
        }
        panic!("cleaning does not end");
    }

    fn cleaning(&mut self) -> CleaningStatus {
        let leader = await_leader(&mut self.world);
        self.world.replica(leader).unwrap().cleaning()
    }

    fn follower(&mut self) -> NodeId {
        node(await_leader(&mut self.world).slot() % 3 + 1)
    }

    fn base(&self, id: NodeId) -> u64 {
        self.world.replica(id).and_then(Replica::raft).map_or(0, |raft| raft.base().index.0)
    }

    /// Checks that each node has exactly the records of a stream from `first` on.
    fn check(&mut self, stream: &str, first: u64) {
        let wanted = &self.written[stream][usize::try_from(first).unwrap() - 1..];
        for id in self.world.node_ids() {
            let reading = Reading::of(name(stream), None, Start::First, usize::MAX, usize::MAX);
            let page = self.world.replica(id).unwrap().read_page(reading).unwrap();
            let found: Vec<_> = page.records.into_iter().map(|it| it.value.unwrap()).collect();
            assert_eq!((page.first_seq, found.len()), (first, wanted.len()), "{stream} at {id}");
            assert!(found == wanted, "{stream} at {id} has other records");
            if stream == "default" {
                let file = values(&mut self.world, id);
                let found = tercet_replica::lines_from(&file, first);
                assert!(found == Some(&lines(wanted)), "values.log of {id}");
            }
        }
    }

    fn restart(&mut self) {
        self.world.node_ids().into_iter().for_each(|id| self.world.crash(id, CrashSurvival::All));
        self.world.node_ids().into_iter().for_each(|id| start(&mut self.world, id));
    }

    /// Restarts all nodes without their files in `streams/` and without `values.log`.
    fn lose_derived_files(&mut self) {
        for id in self.world.node_ids() {
            self.world.crash(id, CrashSurvival::None);
            let disk = self.world.disk(id);
            for name in disk.list("streams").unwrap() {
                disk.remove(&format!("streams/{name}")).unwrap();
            }
            disk.remove("values.log").unwrap();
            start(&mut self.world, id);
        }
        self.settle();
    }
}

#[test]
fn every_invariant_holds_with_streams() {
    let limits = Limits { streams: true, ..Limits::default() };
    let (seeds, mut met, mut with_groups) = (share(1..501), Met::new(), None);
    for seed in seeds.clone() {
        let outcome = swarm::run(&Options::draw(seed, &limits));
        assert_eq!(outcome.failure, None, "tercet sim --streams --seeds {seed}");
        sometimes::add(&mut met, &outcome.met);
        if outcome.met.contains_key("a group outlived its leader") {
            with_groups = Some(outcome);
        }
    }
    let once = with_groups.unwrap();
    let again = swarm::run(&Options::draw(once.seed, &limits));
    assert_eq!((once.hash, once.met), (again.hash, again.met), "the same seed gives the same run");
    if seeds.end == 501 {
        let missing = sometimes::RARE_WITH_GROUPS
            .iter()
            .chain(sometimes::RARE_WITH_COMPACTION)
            .chain(sometimes::RARE_WITH_QUEUES)
            .chain(sometimes::RARE_WITH_IMPORTS)
            .filter(|it| !met.contains_key(*it));
        assert_eq!(Vec::from_iter(missing), [&""; 0], "{met:#?}");
    }
}

#[test]
fn quiet_streams_are_kept_beside_a_busy_one() {
    let mut cluster = Cluster::new(config(1));
    let first = request(1 << 64, vec![append("once", "only".into(), Some(1))]);
    assert_eq!(cluster.send(&first), Ok(vec![1]));
    cluster.written.insert("once".to_owned(), vec!["only".into()]);
    cluster.churn(60, &["quiet", "default"]);
    cluster.settle();
    let CleaningStatus { live_bytes, used_bytes, relocated_bytes, reserve_bytes, .. } =
        cluster.cleaning();
    assert!(relocated_bytes > 240_000, "the kept records were copied more than once");
    assert!(used_bytes < live_bytes * 5 / 2 + reserve_bytes + 2 * SEGMENT_BYTES, "{used_bytes}");
    for _ in 0..2 {
        ["once", "quiet", "default"].iter().for_each(|stream| cluster.check(stream, 1));
        cluster.check("busy", 596);
        assert_eq!(cluster.send(&first), Ok(vec![1]), "a retry gets its first answer");
        let other = request(1 << 64, vec![append("two", "only".into(), None)]);
        assert_eq!(cluster.send(&other), Err(SubmitError::KeyReused));
        cluster.lose_derived_files();
    }
}

#[test]
fn plain_records_from_before_the_catalog_are_relocated() {
    let mut cluster = Cluster::new(config(2));
    cluster.write("default", 10, 3_000);
    let old = submit_anywhere(&mut cluster.world, 1 << 64, &["a".into(), "b".into()]);
    cluster.written.get_mut("default").unwrap().extend(["a".into(), "b".into()]);
    cluster.write("default", 50, 3_000);
    let leader = await_leader(&mut cluster.world);
    let op = cluster.world.trim(leader, 4);
    assert!(matches!(await_answer(&mut cluster.world, op), Answer::Submitted(_)));
    let plain_end = cluster.world.status(leader).unwrap().last.index.0;
    cluster.churn(20, &[]);
    cluster.settle();
    let wiped = cluster.follower();
    assert!(cluster.base(wiped) > plain_end, "no plain entry is left");
    restart_wiped(&mut cluster.world, wiped, Wipe::Directory);
    cluster.settle();
    cluster.check("default", 4);
    let again = submit_anywhere(&mut cluster.world, 1 << 64, &["a".into(), "b".into()]);
    assert_eq!((again.duplicate, again.first_seq, again.last_seq), (true, old.first_seq, 12));
    let trim = on("default", Action::Trim(TrimTo::Before(12)));
    assert_eq!(cluster.ask(vec![trim]), Ok(vec![11]), "a copy keeps its request whole");
    cluster.churn(20, &["default"]);
    cluster.lose_derived_files();
    cluster.check("default", 11);
}

#[test]
fn an_incomplete_node_reads_no_further_than_it_has_applied() {
    let mut cluster = Cluster::new(config(13));
    cluster.write("large", 1, LARGE);
    cluster.write("default", 1, 10);
    cluster.write("large", 90, LARGE);
    cluster.write("default", 1, 10);
    cluster.delete("large");
    cluster.settle();
    // Now a file of the index has the copy of the first record, and the second record.
    cluster.write("more", 20, LARGE);
    cluster.world.node_ids().into_iter().for_each(|id| cluster.world.crash(id, CrashSurvival::All));
    start(&mut cluster.world, node(1));
    let replica = cluster.world.replica(node(1)).unwrap();
    assert!(matches!(replica.stream(&name("more")), Err(ReadError::Repairing)));
    let page = replica.read_page(Reading::new(1, 10, usize::MAX)).unwrap();
    assert_eq!((page.records.len(), page.resume_seq, page.next_seq), (1, 2, 2));
}

#[test]
fn cleaning_pauses_for_a_slow_follower() {
    let mut cluster = Cluster::new(config(3));
    cluster.write("kept", 10, LARGE);
    let (leader, slow) = (await_leader(&mut cluster.world), cluster.follower());
    cluster.world.crash(slow, CrashSurvival::All);
    cluster.write("large", 150, LARGE);
    cluster.world.set_link(leader, slow, Link { bytes_per_second: 500_000, ..Link::default() });
    start(&mut cluster.world, slow);
    run_ms(&mut cluster.world, 500);
    cluster.delete("large");
    let last = |world: &World, id| world.status(id).unwrap().last.index.0;
    let is_near = |world: &World| last(world, slow) + 30 > last(world, leader);
    assert!(!is_near(&cluster.world) && run_until(&mut cluster.world, 30_000, is_near));
    assert_eq!(cluster.cleaning().relocated_bytes, 0, "nothing is copied while it catches up");
    cluster.settle();
    assert!(cluster.cleaning().relocated_bytes > 200_000);
    assert!(!cluster.world.take_happened().iter().any(|event| event.what.says("begins anew")));
    cluster.check("kept", 1);
}

#[test]
fn a_leader_that_returns_does_not_count_on_its_lost_copies() {
    let mut cluster = Cluster::new(config(11));
    cluster.write("kept", 3, LARGE);
    cluster.write("large", 100, LARGE);
    let leader = await_leader(&mut cluster.world);
    cluster.delete("large");
    let world = &mut cluster.world;
    for id in world.node_ids() {
        world.change_gate(leader, GateChange::Cut(id));
    }
    let copied = |world: &World, id| world.replica(id).unwrap().cleaning().relocated_bytes;
    assert!(run_until(world, 1_000, |world| copied(world, leader) > 0));
    let successor = |world: &World| crate::support::leader(world).filter(|id| *id != leader);
    assert!(run_until(world, 2_000, |world| successor(world).is_some()));
    let next = successor(world).unwrap();
    world.change_gate(leader, GateChange::Heal);
    let last = |world: &World, id| world.status(id).unwrap().last;
    let is_truncated = |world: &World| last(world, leader) == last(world, next);
    assert!(run_until(world, 1_000, is_truncated), "the copies are truncated");
    world.transfer(next, Some(leader));
    cluster.settle();
    assert_eq!((await_leader(&mut cluster.world), copied(&cluster.world, next)), (leader, 0));
    assert!(cluster.base(leader) > 10, "the originals are gone");
    cluster.check("kept", 1);
}

/// The records from before the catalog count with their average size. If only large ones are left, most of
/// the log looks dead, however often it is copied.
#[test]
fn cleaning_ends_though_sizes_are_underestimated() {
    let mut cluster = Cluster::new(config(12));
    let small = vec![Bytes::from("s"); 20_000];
    submit_anywhere(&mut cluster.world, 1 << 64, &small);
    cluster.written.insert("default".to_owned(), small);
    cluster.write("default", 300, LARGE);
    let trim = on("default", Action::Trim(TrimTo::Keep(300)));
    assert_eq!(cluster.ask(vec![trim]), Ok(vec![20_001]));
    run_ms(&mut cluster.world, 5_000);
    let CleaningStatus { live_bytes, relocated_bytes, .. } = cluster.cleaning();
    assert!(live_bytes < 200_000 && relocated_bytes < 8_000_000, "{relocated_bytes} copied");
    // It does not go on with each request, either.
    cluster.write("other", 100, 10);
    let relocated_bytes = cluster.cleaning().relocated_bytes;
    assert!(relocated_bytes < 8_000_000, "{relocated_bytes} copied");
    // On full disks the leader trusts no measurement, and copies all once.
    let free = cluster.world.config().wal().reserve_bytes + cluster.cleaning().reserve_bytes / 4;
    let last = cluster.world.status(node(1)).unwrap().last.index.0;
    for id in cluster.world.node_ids() {
        cluster.world.disk(id).limit_free_bytes(free);
    }
    let [copied, later] = [10_000, 3_000].map(|ms| {
        run_ms(&mut cluster.world, ms);
        cluster.world.status(node(1)).unwrap().last.index.0
    });
    assert!(copied > last + 10);
    assert_eq!(later, copied, "cleaning ends");
    for id in cluster.world.node_ids() {
        // Free space would end the copying, too, and hide a cleaner that never stops.
        assert!(cluster.world.replica(id).unwrap().alarms().disk_full);
        cluster.world.disk(id).limit_free_bytes(1 << 30);
    }
    cluster.settle();
    cluster.check("default", 20_001);
}

#[test]
fn the_bound_holds_though_segments_are_half_empty() {
    const SEGMENT: u64 = 1 << 20;
    let mut cluster =
        Cluster::new(WorldConfig { segment_bytes: SEGMENT, ..WorldConfig::new(3, 14) });
    cluster.write("kept", 30, 500_000);
    let limits = Retention { records: Some(1), ..Retention::default() };
    cluster.ask(vec![on("busy", Action::Create(limits))]).unwrap();
    for _ in 0..6 {
        cluster.write("busy", 5, 500_000);
        cluster.settle();
        let CleaningStatus { live_bytes, reserve_bytes, .. } = cluster.cleaning();
        let log_bytes = cluster.world.replica(node(1)).unwrap().log_bytes();
        assert!(log_bytes <= live_bytes * 5 / 2 + reserve_bytes, "{log_bytes} for {live_bytes}");
    }
    // The unused ends alone are no reason to copy.
    let before = cluster.cleaning().relocated_bytes;
    cluster.write("small", 200, 10);
    assert!(cluster.cleaning().relocated_bytes <= before + 15_000_000, "it copies without end");
    cluster.check("kept", 1);
}

#[test]
fn a_full_cluster_accepts_records_after_a_deletion() {
    // The two streams alternate, so no segment can go before its records are copied.
    for (seed, small_disks) in [(4, &[1, 2, 3][..]), (5, &[1, 2]), (6, &[2, 3])] {
        let mut cluster = Cluster::new(config(seed));
        let reserve = cluster.world.config().wal().reserve_bytes;
        for slot in small_disks {
            cluster.world.disk(node(*slot)).limit_free_bytes(reserve + (12 << 20));
        }
        let mut streams = ["kept", "kept", "goes"].iter().cycle().take(1_000);
        let refused = streams.find_map(|stream| cluster.try_write(stream, LARGE).err());
        assert_eq!(refused, Some(SubmitError::DiskFull));
        cluster.settle();
        let needed = reserve + cluster.cleaning().reserve_bytes - 2 * SEGMENT_BYTES;
        for id in cluster.world.node_ids() {
            assert!(cluster.world.disk(id).free_bytes().unwrap() > needed, "the reserve of {id}");
        }
        cluster.check("goes", 1);
        let (consumer, note) = ("reader".parse().unwrap(), String::new());
        let position = Action::Position {
            consumer,
            next_seq: Some(2),
            expect_seq: None,
            note,
            purged_seq: None,
        };
        assert!(cluster.ask(vec![on("kept", position)]).is_ok(), "a position may use the reserve");
        cluster.delete("goes");
        cluster.settle();
        cluster.write("kept", 10, LARGE);
        cluster.settle();
        cluster.check("kept", 1);
    }
}

#[test]
fn the_first_request_for_streams_needs_the_reserve() {
    let mut cluster = Cluster::new(config(7));
    let reserve = cluster.world.config().wal().reserve_bytes;
    for id in cluster.world.node_ids() {
        cluster.world.disk(id).limit_free_bytes(reserve + 2 * SEGMENT_BYTES);
    }
    assert!(matches!(cluster.try_write("new", 10), Err(SubmitError::NoReserve { .. })));
    cluster.write("default", 1, 10);
    assert!(!cluster.world.replica(node(1)).unwrap().uses_streams());
}

#[test]
fn a_position_on_default_needs_no_reserve() {
    let mut cluster = Cluster::new(config(7));
    let reserve = cluster.world.config().wal().reserve_bytes;
    for id in cluster.world.node_ids() {
        cluster.world.disk(id).limit_free_bytes(reserve + 3 * SEGMENT_BYTES);
    }
    let (consumer, note) = ("reader".parse().unwrap(), String::new());
    let position =
        Action::Position { consumer, next_seq: Some(1), expect_seq: None, note, purged_seq: None };
    cluster.ask(vec![on("default", position)]).unwrap();
    cluster.settle();
    assert_eq!(cluster.cleaning().reserve_bytes, 0);
    assert!(matches!(cluster.try_write("new", 10), Err(SubmitError::NoReserve { .. })));

    // A trim still frees the disks.
    for _ in 0..3 {
        cluster.write("default", 1, 10);
        let refusal = (0..1_000).find_map(|_| cluster.try_write("default", LARGE).err());
        assert_eq!(refusal, Some(SubmitError::DiskFull));
        cluster.ask(vec![on("default", Action::Trim(TrimTo::Keep(1)))]).unwrap();
        cluster.settle();
    }
    cluster.write("default", 1, 10);
}

/// Recovers a cluster from a node that is being filled. Returns whether a stream lost records.
fn recover_from_a_node_that_is_filled(seed: u64) -> bool {
    const KEPT: [&str; 2] = ["quiet", "default"];
    let (mut cluster, mut random) = (Cluster::new(config(seed)), Random::new(seed));
    let mut count = |most| usize::try_from(random.below(most)).unwrap();
    cluster.write("default", count(20), 2_000);
    let survivor = cluster.follower();
    cluster.world.crash(survivor, CrashSurvival::All);
    cluster.churn(20 + count(10), &KEPT);
    let next_seq = Some(cluster.written["quiet"].len() as u64 + 1);
    let (consumer, note) = ("reader".parse().unwrap(), String::new());
    let position =
        Action::Position { consumer, next_seq, expect_seq: None, note, purged_seq: None };
    cluster.ask(vec![on("quiet", position)]).unwrap();
    cluster.churn(10, &[]);
    start(&mut cluster.world, survivor);
    let durable = |world: &World| world.status(survivor).unwrap();
    let leader = await_leader(&mut cluster.world);
    let until = cluster.base(leader) + 1 + count(70) as u64;
    let until = until.min(cluster.world.status(leader).unwrap().last.index.0);
    assert!(run_until(&mut cluster.world, 10_000, |world| durable(world).durable.0 >= until));
    let replica = cluster.world.replica(survivor).unwrap();
    let seen = replica.stream(&name("quiet"));
    for id in cluster.world.node_ids() {
        cluster.world.crash(id, CrashSurvival::None);
        if id != survivor {
            wipe(&mut cluster.world, id, Wipe::Directory);
        }
    }
    let options = cluster.world.config().wal();
    let losses = survey(cluster.world.disk(survivor), options.clone()).unwrap().losses;
    assert!(losses.is_empty() || matches!(seen, Err(ReadError::Repairing)), "it has served none");
    recover(cluster.world.disk(survivor), options, Incarnation(0x5a1e << 64)).unwrap();
    cluster.world.node_ids().into_iter().for_each(|id| start(&mut cluster.world, id));
    cluster.settle();
    for loss in losses.iter().filter(|loss| loss.kept.is_empty() && !loss.stream.is_default()) {
        assert_eq!(loss.kept.end, loss.had.end, "{} reuses no number", loss.stream);
    }
    let mut firsts = BTreeMap::new();
    for stream in ["quiet", "default", "busy"] {
        let info = cluster.world.replica(survivor).unwrap().stream(&name(stream)).unwrap();
        match losses.iter().find(|loss| loss.stream == info.name) {
            // Its limit may have trimmed it since.
            Some(loss) if stream == "busy" => assert_eq!(loss.kept.end, info.next_seq),
            Some(loss) => assert_eq!(loss.kept, info.first_seq..info.next_seq, "{stream}"),
            None => assert!(info.first_seq == 1 || stream == "busy", "{info:?} is not reported"),
        }
        assert!(info.consumers.iter().all(|(_, position)| position.next_seq <= info.next_seq));
        let written = cluster.written.get_mut(stream).unwrap();
        written.truncate(usize::try_from(info.next_seq).unwrap() - 1);
        cluster.check(stream, info.first_seq);
        firsts.insert(stream, info.first_seq);
    }
    // The new generation gives the lost numbers to other records, before and after it cleans.
    for rounds in [1, 20] {
        cluster.churn(rounds, &KEPT);
        cluster.lose_derived_files();
        KEPT.iter().for_each(|stream| cluster.check(stream, firsts[stream]));
    }
    !losses.is_empty()
}

#[test]
fn a_recovery_keeps_what_an_incomplete_survivor_has() {
    let recovers = |seed: &u64| {
        eprintln!("seed {seed}");
        recover_from_a_node_that_is_filled(*seed)
    };
    assert!(share(0..120).filter(recovers).count() > 0, "some survivors are incomplete");
}

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_and_positions_are_limited() {
    let mut cluster = Cluster { world: World::new(config(8)), written: BTreeMap::new(), keys: 0 };
    for id in cluster.world.node_ids() {
        cluster.world.set_program(id, VERSION_MIN);
        start(&mut cluster.world, id);
    }
    let long = |number: usize| format!("{number:0249}");
    let create = |number| on(&long(number), Action::Create(Retention::default()));
    let position = |number, next_seq| {
        let (consumer, note) = (long(number).parse().unwrap(), "n".repeat(NOTE_BYTES_MAX));
        on(
            "default",
            Action::Position { consumer, next_seq, expect_seq: None, note, purged_seq: None },
        )
    };
    let mut fill = |operation: &dyn Fn(usize) -> Operation| {
        let (mut count, mut refused) = (0, None);
        for step in [tercet_streams::SPLIT_OPERATIONS, 20, 1] {
            refused = (0..100).find_map(|_| {
                let refused = cluster.ask((count..count + step).map(operation).collect()).err();
                count += if refused.is_none() { step } else { 0 };
                refused
            });
        }
        (count, refused)
    };
    let (streams, refused) = fill(&create);
    assert_eq!(refused, Some(refusal(&long(streams), StreamRefusal::TooManyStreams)));
    let (positions, refused) = fill(&|number| position(number, Some(1)));
    assert_eq!(refused, Some(refusal("default", StreamRefusal::TooManyPositions)));
    cluster.lose_derived_files();
    let listed = cluster.world.replica(node(1)).unwrap().streams("").unwrap().count();
    assert_eq!(listed, streams + 1, "no refused request has left a stream");
    assert!(cluster.ask(vec![create(streams)]).is_err());
    assert!(cluster.ask(vec![position(0, Some(1))]).is_ok(), "a stored position can move");
    assert!(cluster.ask(vec![on(&long(0), Action::Delete), create(streams)]).is_ok());
    assert!(cluster.ask(vec![position(0, None), position(positions, Some(1))]).is_ok());
    let too_many = (0..=OPERATIONS_MAX).map(|_| position(1, Some(1))).collect();
    let refused = cluster.ask(too_many).unwrap_err();
    assert!(format!("{refused:?}").contains("too many parts"), "{refused:?}");
    assert_eq!((streams, positions), (15_791, 9_873), "5 MiB each");
}

#[test]
fn drafts_that_the_core_refuses_leave_no_trace() {
    let mut cluster = Cluster::new(WorldConfig { uncommitted_bytes_max: 30_000, ..config(9) });
    cluster.write("a", 1, 10);
    let large = Bytes::from("x".repeat(LARGE));
    // The small requests would fit, but each was decided after the one before it.
    let batch = [
        vec![append("a", large.clone(), Some(2))],
        vec![append("a", large.clone(), Some(3)), append("b", "b".into(), Some(1))],
        vec![append("a", "small".into(), Some(4))],
        vec![on("a", Action::Delete)],
    ];
    let batch: Vec<_> = (1 << 64..).zip(batch).map(|(key, steps)| request(key, steps)).collect();
    let leader = await_leader(&mut cluster.world);
    let ops = cluster.world.submit_all(leader, batch.clone());
    assert!(matches!(await_answer(&mut cluster.world, ops[0]), Answer::Submitted(_)));
    for op in &ops[1..] {
        let answer = await_answer(&mut cluster.world, *op);
        assert_eq!(answer, Answer::Refused { why: SubmitError::Overloaded, leader: None });
    }
    let missing = cluster.ask(vec![on("b", Action::Delete)]);
    assert_eq!(missing, Err(refusal("b", StreamRefusal::NotFound)));
    assert_eq!(cluster.send(&batch[1]), Ok(vec![3, 1]));
    assert_eq!(cluster.send(&batch[2]), Ok(vec![4]));
    cluster.written.get_mut("a").unwrap().extend([large.clone(), large, "small".into()]);
    cluster.settle();
    cluster.check("a", 1);
}

#[test]
fn a_leader_that_reads_its_log_for_long_hands_over() {
    let mut cluster = Cluster::new(config(15));
    cluster.write("kept", 250, LARGE);
    let slow = cluster.follower();
    cluster.world.crash(slow, CrashSurvival::All);
    cluster.world.disk(slow).remove("streams/catalog").unwrap();
    cluster.world.reconfigure(|config| config.job = Duration::from_secs(3));
    start(&mut cluster.world, slow);
    run_ms(&mut cluster.world, 500);
    let leader = await_leader(&mut cluster.world);
    cluster.world.transfer(leader, Some(slow));
    let world = &mut cluster.world;
    assert!(run_until(world, 1_000, |world| crate::support::leader(world) == Some(slow)));
    let op = world.submit_all(slow, vec![request(1 << 64, vec![on("kept", Action::Delete)])])[0];
    let answer = await_answer(world, op);
    assert!(matches!(answer, Answer::Refused { why: SubmitError::CatchingUp, .. }), "{answer:?}");
    cluster.write("kept", 1, 10);
    assert_ne!(await_leader(&mut cluster.world), slow);
    let catalog_index = |id| cluster.world.replica(id).unwrap().catalog_index();
    assert!(catalog_index(slow) < 250, "the append did not wait for this node");
    cluster.world.reconfigure(|config| config.job = Duration::ZERO);
    cluster.settle();
    cluster.check("kept", 1);
}

/// A deletion may use the reserve, but here nothing is left of that, either.
#[test]
fn a_leader_that_cannot_write_refuses_a_deletion() {
    let mut cluster = Cluster::new(config(16));
    cluster.write("large", 20, LARGE);
    cluster.world.node_ids().into_iter().for_each(|id| cluster.world.disk(id).limit_free_bytes(0));
    let (leader, world) = (await_leader(&mut cluster.world), &mut cluster.world);
    let value = Bytes::from("x".repeat(LARGE));
    let appends =
        (0..20).map(|key| request((1 << 64) + key, vec![append("lost", value.clone(), None)]));
    world.submit_all(leader, appends.collect());
    assert!(run_until(world, 1_000, |world| world.replica(leader).unwrap().status().is_unwritable));
    assert_eq!(cluster.ask(vec![on("large", Action::Delete)]), Err(SubmitError::DiskFull));
    for id in cluster.world.node_ids() {
        cluster.world.disk(id).limit_free_bytes(1 << 40);
    }
    cluster.settle();
    cluster.check("large", 1);
    cluster.delete("large");
}

#[test]
fn a_connection_appends_nothing_after_a_refusal_or_in_another_term() {
    let mut cluster = Cluster::new(config(1));
    cluster.write("a", 1, 0);
    let over = |connection, number, expect_next| Request {
        order: Order { term: None, place: Some((connection, number)) },
        ..Request::of([append("a", Bytes::new(), expect_next)])
    };
    let leader = await_leader(&mut cluster.world);
    let requests = vec![over(1, 0, None), over(1, 1, Some(9)), over(1, 2, None)];
    let ops = cluster.world.submit_all(leader, requests);
    let answers: Vec<_> = ops.into_iter().map(|op| await_answer(&mut cluster.world, op)).collect();
    assert!(matches!(answers[0], Answer::Submitted(_)), "{answers:?}");
    assert!(matches!(answers[2], Answer::Refused { why: SubmitError::Fenced, .. }), "{answers:?}");

    let busy = 2;
    let idle = 3;
    assert_eq!(cluster.send(&over(busy, 0, None)), Ok(vec![3]));
    assert_eq!(cluster.send(&over(idle, 0, None)), Ok(vec![4]));
    cluster.world.crash(leader, CrashSurvival::None);
    run_ms(&mut cluster.world, 2_000);
    assert_eq!(cluster.send(&over(busy, 1, None)), Err(SubmitError::Fenced));
    assert_eq!(cluster.send(&over(idle, 0, None)), Ok(vec![5]));
}

/// After the wipes, each node knows the producer only from a head.
#[test]
fn a_repeated_batch_is_recognised_after_its_entry_was_cleaned() {
    let mut cluster = Cluster::new(config(2));
    let batch = |first| Request {
        name: RequestName::Producer(Sequence { producer: 7, epoch: 0, first }),
        ..Request::of([append("a", Bytes::new(), None)])
    };
    cluster.send(&Request::new(Command::Register { producer: 7 })).unwrap();
    assert_eq!(cluster.send(&batch(0)), Ok(vec![1]));
    cluster.churn(10, &[]);
    cluster.settle();
    assert!(cluster.base(node(1)) > 10);
    for id in cluster.world.node_ids() {
        restart_wiped(&mut cluster.world, id, Wipe::Directory);
        cluster.settle();
    }
    assert_eq!(
        cluster.send(&batch(2)),
        Err(refusal("a", StreamRefusal::OutOfOrder { expected: 1 }))
    );
    assert_eq!([0, 1].map(|first| cluster.send(&batch(first))), [Ok(vec![1]), Ok(vec![2])]);
}
