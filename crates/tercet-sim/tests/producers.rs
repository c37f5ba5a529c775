//! Idempotent producers under random faults, while the log is cleaned. As Kafka's clients do, each has five
//! batches in flight, and repeats them on a new connection after an error or a timeout.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tercet_raft::{NodeId, Random, RoleKind};
use tercet_replica::gate::GateChange;
use tercet_replica::{Order, Request, RequestId, SubmitError, Unlisted, VERSION_MAX, VERSION_MIN};
use tercet_sim::{Answer, OpId, World, WorldConfig};
use tercet_streams::{
    Action, Name, NewRecord, Operation, Reading, RecordBatch, Retention, Sequence, Start,
    StreamError, StreamRefusal,
};
use tercet_wal::CrashSurvival;

use crate::support::{
    Wipe, await_answer, await_leader, converged, for_seeds, formed, is_voter, leader, node,
    restart_wiped, run_ms, run_until, start,
};

const PARTITIONS: u32 = 3;
const IN_FLIGHT: usize = 5;
/// The records of a batch.
const RECORDS: u32 = 2;
const STEP_MS: u64 = 5;
const TIMEOUT_STEPS: u32 = 60;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn partition(number: u32) -> Name {
    name("t").partition(number).unwrap()
}

fn unlisted(request: Unlisted, operations: Vec<Operation>) -> Request {
    Request::with_label(RequestId::Unlisted(request), operations)
}

/// Has a healthy cluster carry out a request.
fn carry_out(world: &mut World, request: Request) {
    let at = await_leader(world);
    let op = world.submit_all(at, vec![request])[0];
    let answer = await_answer(world, op);
    assert!(matches!(answer, Answer::Submitted(_)), "{answer:?}");
}

#[derive(Clone, Copy)]
struct Connection {
    node: NodeId,
    id: u64,
    /// The number of its next request. It begins anew when all earlier ones have succeeded.
    next_number: u64,
}

#[derive(Default)]
struct Producer {
    id: u64,
    connection: Option<Connection>,
    in_flight: VecDeque<OpId>,
    /// The steps since the last answer.
    waited: u32,
    /// The number of batches that were sent at least once.
    made: u32,
    /// The first sequence number of each batch that is acknowledged.
    told: Vec<u64>,
}

impl Producer {
    fn values(&self, batch: u32) -> impl Iterator<Item = Bytes> {
        (0..RECORDS).map(move |record| format!("{} {batch} {record}", self.id).into())
    }

    fn batch(&self, number: u32, order: Order) -> Request {
        let records = self.values(number).map(Into::into).collect();
        let append = Action::Append { records, expect_next: None };
        let sequence =
            Sequence { producer: self.id, epoch: 0, first: number / PARTITIONS * RECORDS };
        let operations = vec![Operation::new(partition(number % PARTITIONS), append)];
        Request { order, ..unlisted(Unlisted::Batch(sequence), operations) }
    }

    /// Takes the answers in order. Returns whether the connection is still of use.
    fn listen(&mut self, world: &World) -> bool {
        self.waited += u32::from(!self.in_flight.is_empty());
        while let Some(answer) = self.in_flight.front().and_then(|op| world.answer(*op)) {
            match answer {
                Answer::Submitted(done) => self.told.push(done.results[0]),
                Answer::Refused { why: SubmitError::Stream(StreamError { why, .. }), .. } => {
                    panic!("a batch in the right order is refused: {why}");
                }
                Answer::Refused { .. } | Answer::Unknown | Answer::Read(_) => return false,
            }
            self.in_flight.pop_front();
            self.waited = 0;
        }
        self.waited < TIMEOUT_STEPS
    }

    fn step(&mut self, world: &mut World, random: &mut Random, makes_more: bool) {
        // The batches of a broken connection may still be appended.
        if !self.listen(world) || (makes_more && random.chance(2)) {
            (self.connection, self.waited) = (None, 0);
            self.in_flight.clear();
        }
        let any = any_node(random);
        let leads = world.status(any).is_some_and(|status| status.role == RoleKind::Leader);
        if self.connection.is_none() && leads {
            self.connection =
                Some(Connection { node: any, id: random.below(u64::MAX), next_number: 0 });
        }
        let Some(mut connection) = self.connection else { return };
        if self.in_flight.is_empty() {
            connection.next_number = 0;
        }
        let next = u32::try_from(self.told.len() + self.in_flight.len()).unwrap();
        let room = random.below((IN_FLIGHT - self.in_flight.len() + 1) as u64);
        let end = next + u32::try_from(room).unwrap();
        self.made = self.made.max(if makes_more { end } else { 0 });
        let mut batches = Vec::new();
        for number in next..end.min(self.made) {
            let place = Some((connection.id, connection.next_number));
            batches.push(self.batch(number, Order { term: None, place }));
            connection.next_number += 1;
        }
        self.in_flight.extend(world.submit_all(connection.node, batches));
        self.connection = Some(connection);
    }
}

fn any_node(random: &mut Random) -> NodeId {
    node(1 + u8::try_from(random.below(3)).unwrap())
}

fn cause_fault(world: &mut World, random: &mut Random) {
    let victim = leader(world).filter(|_| random.chance(70)).unwrap_or_else(|| any_node(random));
    let (ids, kind) = (world.node_ids(), random.below(7));
    let others = ids.iter().copied().filter(|id| *id != victim);
    match kind {
        0 => ids.iter().for_each(|id| world.crash(*id, CrashSurvival::None)),
        1 => world.crash(victim, CrashSurvival::All),
        2 if ids.iter().all(|id| is_voter(world, *id)) => {
            restart_wiped(world, victim, Wipe::Directory);
        }
        3 => world.pause(victim),
        4 => world.transfer(victim, None),
        _ => others.for_each(|id| {
            world.change_gate(id, GateChange::Cut(victim));
            // Otherwise the others still get entries that the victim cannot acknowledge.
            if kind == 5 {
                world.change_gate(victim, GateChange::Cut(id));
            }
        }),
    }
}

fn heal(world: &mut World) {
    for id in world.node_ids() {
        world.change_gate(id, GateChange::Heal);
        if world.is_up(id) { world.resume(id) } else { start(world, id) }
    }
}

/// Checks that each node has just the acknowledged records, where their producers were told.
fn check(world: &World, producers: &[Producer]) {
    for number in 0..PARTITIONS {
        let mut wanted = BTreeMap::new();
        for producer in producers {
            let told = (0..).zip(&producer.told).filter(|(batch, _)| batch % PARTITIONS == number);
            assert!(told.clone().is_sorted_by(|one, next| one.1 < next.1), "a batch overtakes");
            for (batch, first) in told {
                for (seq, value) in (*first..).zip(producer.values(batch)) {
                    assert_eq!(wanted.insert(seq, value), None, "two records are told {seq}");
                }
            }
        }
        for id in world.node_ids() {
            let reading =
                Reading::of(partition(number), None, Start::First, usize::MAX, usize::MAX);
            let page = world.replica(id).unwrap().read_page(reading).unwrap();
            let found = page.records.into_iter().map(|it| (it.seq, it.value.unwrap()));
            assert!(found.eq(wanted.clone()), "partition {number} at {id} has other records");
        }
    }
}

#[test]
fn producers_lose_double_and_reorder_nothing() {
    let mut cleaned = 0;
    for_seeds("producers", 0..200, |seed| {
        let mut random = Random::new(seed);
        let mut world = formed(WorldConfig {
            segment_bytes: 16 << 10,
            tail_bytes: 4 << 10,
            uncommitted_bytes_max: 2_000 + random.below(60_000),
            ..WorldConfig::new(3, seed)
        });
        let last_one = Retention { records: Some(1), ..Retention::default() };
        let topic = Action::Partition { count: PARTITIONS, create: Some(Retention::default()) };
        let streams = [("t", topic), ("ballast", Action::Create(last_one))];
        let streams = streams.map(|(stream, action)| Operation::new(name(stream), action));
        carry_out(&mut world, unlisted(Unlisted::Unnamed, streams.into()));
        let mut producers = [1, 2].map(|id| Producer { id, ..Producer::default() });
        for producer in &producers {
            carry_out(&mut world, unlisted(Unlisted::Register(producer.id), Vec::new()));
        }
        for round in 0..12 {
            if round % 2 == 1 {
                cause_fault(&mut world, &mut random);
            } else {
                heal(&mut world);
            }
            for _ in 0..20 + random.below(200) {
                producers.iter_mut().for_each(|it| it.step(&mut world, &mut random, true));
                if let Some(at) = leader(&world).filter(|_| random.chance(25)) {
                    let records = vec![Bytes::from(vec![0; 20_000]).into()];
                    let append = Action::Append { records, expect_next: None };
                    let operations = vec![Operation::new(name("ballast"), append)];
                    world.submit_all(at, vec![unlisted(Unlisted::Unnamed, operations)]);
                }
                run_ms(&mut world, STEP_MS);
            }
        }
        heal(&mut world);
        let is_done = (0..10_000).any(|_| {
            producers.iter_mut().for_each(|it| it.step(&mut world, &mut random, false));
            run_ms(&mut world, STEP_MS);
            producers.iter().all(|it| it.made > 0 && it.told.len() == it.made as usize)
        });
        assert!(is_done, "the producers do not finish");
        run_ms(&mut world, 5_000);
        assert!(run_until(&mut world, 60_000, converged), "the nodes agree");
        check(&world, &producers);
        cleaned += u32::from(world.replica(node(1)).unwrap().raft().unwrap().base().index.0 > 0);
        Ok(())
    });
    assert!(cleaned > 0, "no log was cleaned");
}

#[test]
fn a_retry_must_have_the_records_of_its_first_attempt() {
    // The one version compares with the log, and the other with a checksum.
    for version in [VERSION_MIN, VERSION_MAX] {
        let mut world = World::new(WorldConfig::new(3, 1));
        for id in world.node_ids() {
            world.set_program(id, version);
            start(&mut world, id);
        }
        check_retries(world);
    }
}

fn check_retries(mut world: World) {
    let create = Operation::new(name("t"), Action::Create(Retention::default()));
    carry_out(&mut world, unlisted(Unlisted::Unnamed, vec![create]));
    let at = await_leader(&mut world);
    for (producer, stream, is_compressed) in
        [(1, "t", false), (2, "t", true), (3, "default", false)]
    {
        let send = |world: &mut World, second: &NewRecord| {
            let first = NewRecord { time_ms: Some(1), ..Bytes::from(vec![0; 500]).into() };
            let batch = Box::new(RecordBatch::of(&[first, second.clone()], is_compressed));
            let append = Operation::new(name(stream), Action::Produce { batch, sent_bytes: 0 });
            let sequence = Sequence { producer, epoch: 0, first: 0 };
            world.submit_all(at, vec![unlisted(Unlisted::Batch(sequence), vec![append])])[0]
        };
        let record = NewRecord { time_ms: Some(1), ..Bytes::from("a").into() };
        let attempts = [
            record.clone(),
            record.clone(),
            NewRecord { time_ms: Some(1 << 40), ..record.clone() },
            NewRecord { value: Some("b".into()), ..record.clone() },
            NewRecord { value: Some("b".repeat(100).into()), ..record.clone() },
            NewRecord { key: Some("k".into()), ..record },
        ];
        for original in ["uncommitted", "applied"] {
            let ops = attempts.each_ref().map(|it| send(&mut world, it));
            let results = ops.map(|op| match await_answer(&mut world, op) {
                Answer::Submitted(done) => Ok(done.results),
                Answer::Refused { why: SubmitError::Stream(error), .. } => Err(error.why),
                other @ (Answer::Refused { .. } | Answer::Unknown | Answer::Read(_)) => {
                    panic!("{other:?}")
                }
            });
            let (same, other) = results.split_at(3);
            let is_right = same.iter().all(|it| it.is_ok() && *it == same[0])
                && other.iter().all(|it| *it == Err(StreamRefusal::SequenceReused));
            assert!(is_right, "producer {producer}, {original}: {results:?}");
        }
    }
}
