//! No request makes an entry that a node refuses. Each field takes the limits of its type and of the formats, and
//! each entry is encoded, decoded and applied. The catalog that results must fit into a head.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::Random;

use super::*;
use crate::leader::draft::UNDECODABLE;

#[derive(Clone, Debug)]
enum Request {
    Operations(Vec<Operation>),
    Register(u64),
    Batch(Sequence, Operation),
    Group(GroupChange),
    Transaction(TransactionRequest),
    /// The leader sweeps after this many milliseconds.
    Sweep(u32),
}

/// The instance that holds the transactional id `t` at first.
const HOLDER: ProducerEpoch = ProducerEpoch::new(1, 0);

/// Draws requests. The same strategies of proptest are very slow to compile with optimisation.
struct Draw(Random);

impl Draw {
    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.0.below(all.len() as u64)).unwrap()]
    }

    fn maybe<T>(&mut self, draw: fn(&mut Self) -> T) -> Option<T> {
        self.0.chance(50).then(|| draw(self))
    }

    fn rarely<T>(&mut self, draw: fn(&mut Self) -> T) -> Option<T> {
        self.0.chance(15).then(|| draw(self))
    }

    /// Returns from `least` to two values.
    fn few<T>(&mut self, least: u64, draw: fn(&mut Self) -> T) -> Vec<T> {
        (0..least + self.0.below(3 - least)).map(|_| draw(self)).collect()
    }

    /// Half of the numbers are small, so that requests also succeed.
    fn number(&mut self) -> u64 {
        let limit = u64::MAX >> (64 - self.one_of(&[8, 15, 16, 31, 32, 62, 63, 63, 64]));
        self.one_of(&[0, 1, 2, limit - 1, limit, limit.wrapping_add(1)])
    }

    fn u32(&mut self) -> u32 {
        self.number().try_into().unwrap_or(u32::MAX)
    }

    fn epoch(&mut self) -> u16 {
        self.number().try_into().unwrap_or(u16::MAX)
    }

    fn generation(&mut self) -> i32 {
        self.u32().cast_signed()
    }

    fn duration(&mut self) -> Duration {
        let (number, odd) = (self.number(), self.one_of(&[Duration::MAX, TRANSACTION_TIMEOUT_MAX]));
        self.one_of(&[Duration::from_millis(number), Duration::from_nanos(number), odd])
    }

    fn text(&mut self) -> String {
        let bytes = self.one_of(&[0, 249, 255, 256, 4096, 4097, 32_767, 32_768, 65_536]);
        let letter = self.one_of(&["t", "é", "\0"]);
        if self.0.chance(60) { "t".to_owned() } else { letter.repeat(bytes / letter.len()) }
    }

    fn bytes(&mut self) -> Option<Bytes> {
        self.maybe(Self::text).map(Bytes::from)
    }

    fn stream(&mut self) -> Name {
        let long = "s".repeat(249);
        let names = ["s", "s", "s", "s:1", "default", "default:1", &long, &format!("{long}:99")];
        self.one_of(&names).parse().unwrap()
    }

    fn consumer(&mut self) -> ConsumerName {
        self.text().parse().unwrap_or_else(|_| self.consumer())
    }

    fn instance(&mut self) -> ProducerEpoch {
        if self.0.chance(66) { HOLDER } else { ProducerEpoch::new(self.number(), self.epoch()) }
    }

    fn record(&mut self) -> NewRecord {
        let headers = self.few(0, |draw| Header { name: draw.text(), value: draw.bytes() }).into();
        NewRecord {
            value: self.bytes(),
            key: self.bytes(),
            headers,
            time_ms: self.maybe(Self::number),
        }
    }

    fn append(&mut self) -> Action {
        if self.0.chance(50) {
            let records = self.few(0, Self::record);
            return Action::Append { records, expect_next: self.rarely(Self::number) };
        }
        let mut batch = Box::new(RecordBatch::of(&self.few(1, Self::record), false));
        batch.transaction = self.maybe(|draw| (draw.text().into(), draw.instance()));
        Action::Produce { batch, sent_bytes: self.number().try_into().unwrap_or(usize::MAX) }
    }

    fn limits(&mut self) -> Retention {
        let age = self.maybe(Self::duration);
        Retention { age, bytes: self.rarely(Self::number), records: self.rarely(Self::number) }
    }

    fn setting(&mut self) -> (String, Option<String>) {
        let numeric = [Compaction::MIN_LAG, Compaction::TOMBSTONE_RETENTION, "max.message.bytes"];
        match self.0.below(6) {
            0..2 => (self.text(), self.maybe(Self::text)),
            2..4 => (self.one_of(&numeric).into(), Some(self.number().to_string())),
            4 => (Compaction::POLICY.into(), Some("compact".into())),
            _ => ("message.timestamp.type".into(), Some("LogAppendTime".into())),
        }
    }

    fn action(&mut self) -> Action {
        let (group, next_seq, note) = (self.consumer(), self.maybe(Self::number), self.text());
        let (generation, leader_epoch) = (self.rarely(Self::generation), self.maybe(Self::u32));
        let (number, age, expect_seq) = (self.number(), self.duration(), self.rarely(Self::number));
        let (count, deletes) = (self.maybe(Self::u32).unwrap_or(PARTITIONS_MAX), self.0.chance(50));
        let trims = [TrimTo::Before(number), TrimTo::Keep(number), TrimTo::OlderThan(age)];
        match self.0.below(11) {
            0 => self.append(),
            1 => Action::Position { consumer: group, next_seq, expect_seq, note, purged_seq: None },
            2 => Action::Commit { group, generation, next_seq, note, leader_epoch },
            3 => Action::RequireIdle { group, idle: age, deletes, prefixes: Vec::new() },
            4 => Action::Partition { count, create: self.maybe(Self::limits) },
            5 => Action::Trim(self.one_of(&trims)),
            6 => Action::Create(self.limits()),
            7 => Action::Configure(self.limits()),
            8 => Action::Settings(self.few(0, Self::setting)),
            9 => Action::CreateWith(self.limits(), self.few(0, Self::setting)),
            _ if deletes => Action::Delete,
            _ => Action::Compact,
        }
    }

    fn operation(&mut self, action: fn(&mut Self) -> Action) -> Operation {
        Operation {
            stream: self.stream(),
            stream_id: self.rarely(Self::number),
            reach: Reach::Stream,
            action: action(self),
            accepts_loss: true,
            expected: None,
        }
    }

    fn offsets(&mut self) -> PendingOffsets {
        let offsets = self.few(0, |draw| PendingOffset {
            stream: draw.stream(),
            stream_id: draw.rarely(Self::number),
            next_seq: draw.number(),
            note: draw.text(),
            leader_epoch: draw.maybe(Self::u32),
        });
        PendingOffsets {
            opens: self.0.chance(50),
            group: self.consumer(),
            generation: self.rarely(Self::generation),
            offsets,
        }
    }

    fn transaction(&mut self) -> TransactionRequest {
        let (by, over) =
            (self.instance(), ProducerConnection { id: self.number(), opened_at: u64::MAX });
        let (new_producer, holds) = (self.0.below(1 << 62), self.maybe(Self::instance));
        let step = match self.0.below(6) {
            0 => TransactionStep::Init { timeout: self.duration(), new_producer, holds },
            1 => TransactionStep::Add(by, over, self.few(0, Self::stream)),
            2 => TransactionStep::Offsets(by, over, self.offsets()),
            3 => TransactionStep::End(by, over, self.0.chance(50)),
            4 => TransactionStep::Cancel(ClientName::ANONYMOUS, by),
            // Only a new transactional id stores the instance that a client names.
            _ => {
                let step = TransactionStep::Init {
                    timeout: TRANSACTION_TIMEOUT_MAX,
                    new_producer,
                    holds: Some(by),
                };
                return TransactionRequest { id: new_producer.to_string().into(), step };
            }
        };
        TransactionRequest { id: self.text().into(), step }
    }

    fn seqs(&mut self) -> Range<u64> {
        let start = self.rarely(Self::number).unwrap_or_else(|| 1 + self.0.below(3));
        start..start.saturating_add(self.rarely(Self::number).unwrap_or(1))
    }

    fn queue_setting(&mut self) -> (String, Option<String>) {
        let names = [
            QueueSettings::LEASE,
            QueueSettings::DELIVERIES,
            QueueSettings::RETRY_DELAY,
            QueueSettings::PENDING,
        ];
        (self.one_of(&names).into(), self.maybe(|draw| draw.number().to_string()))
    }

    fn queue_step(&mut self) -> QueueAction {
        let holder = Holder(self.one_of(&[0, 0, 1, u64::MAX]));
        let (seqs, time, number) = (self.seqs(), self.maybe(Self::duration), self.number());
        let verdicts =
            [Verdict::Accept, Verdict::Reject, Verdict::Release(time), Verdict::Renew(time)];
        let cursors = self.few(0, |draw| (draw.seqs().start, draw.number()));
        match self.0.below(16) {
            0 => QueueAction::Create(self.few(0, Self::setting), cursors),
            1 => QueueAction::Configure(self.few(0, Self::queue_setting)),
            2 => QueueAction::Begin(cursors),
            3 => QueueAction::Reset(vec![(seqs.start, self.maybe(Self::number))]),
            4 => QueueAction::ReleaseAll(holder),
            5 => QueueAction::GiveUp(self.few(0, |draw| draw.seqs().start)),
            6 => QueueAction::Revive(self.few(0, |draw| draw.seqs().start)),
            7 => QueueAction::Retried(seqs, number),
            8..12 => QueueAction::Acknowledge(holder, vec![(seqs, self.one_of(&verdicts))]),
            _ => {
                let (limit, window) = (self.u32(), self.0.below(2)..seqs.end);
                let present = self.few(1, Self::seqs).into();
                QueueAction::Acquire(Acquisition { holder, limit, lease: time, window, present })
            }
        }
    }

    /// Draws a step for a stream that ends at `next_seq`.
    fn import_step(&mut self, next_seq: u64) -> ImportAction {
        let first_seq = self.rarely(Self::number).unwrap_or(next_seq);
        let start = next_seq + self.number() % IMPORTED_PART_SEQS_MAX;
        let seqs = start..start + 1 + self.number() % i32::MAX as u64;
        let batch = imports::batch(seqs.clone(), &[start], self.number().cast_signed());
        match self.0.below(20) {
            0 => ImportAction::Begin(self.text()),
            1 => ImportAction::Finish(vec![first_seq]),
            _ => ImportAction::Append(ImportedPart {
                first_seq,
                batches: Vec::from_iter(batch.filter(|_| self.0.chance(80))),
                next_seq: seqs.end.saturating_add(self.number()),
                caught_up: self
                    .maybe(|it| CaughtUp { time_ms: it.number(), tombstone_ms: it.number() }),
            }),
        }
    }

    fn request(&mut self) -> Request {
        let sequence = Sequence { producer: self.number(), epoch: self.epoch(), first: self.u32() };
        match self.0.below(24) {
            0..8 => Request::Operations(self.few(1, |draw| draw.operation(Self::action))),
            8 => Request::Register(self.number()),
            9..12 => match self.operation(Self::append) {
                append if append.record_count() > 0 => Request::Batch(sequence, append),
                empty => Request::Operations(vec![empty]),
            },
            12 => Request::Group(GroupChange::Store {
                kind: Default::default(),
                group: self.consumer(),
                generation: self.generation(),
                protocol_type: self.text(),
                members: self.bytes(),
            }),
            13 => Request::Group(GroupChange::Delete(self.consumer(), Vec::new())),
            14 => Request::Sweep(self.u32()),
            _ => Request::Transaction(self.transaction()),
        }
    }
}

impl Pair {
    /// Returns the refusal of a request, if it gets one.
    fn refusal_of(&mut self, request: Request) -> Option<StreamRefusal> {
        let result = match request {
            Request::Operations(operations) => self.decide(&operations),
            Request::Register(id) => self.decide_on(StreamWrite::Register { producer: id }),
            Request::Batch(name, append) => {
                self.decide_on(StreamWrite::Batch { sequence: name, append: &append })
            }
            Request::Group(change) => self.decide_on(StreamWrite::Group(&change)),
            Request::Transaction(request) => self.decide_on(StreamWrite::Transaction(&request)),
            Request::Sweep(ms) => {
                self.log_ms += u64::from(ms);
                self.sweep(Some(Duration::from_mins(1)));
                return None;
            }
        };
        result.err()
    }
}

fn step(step: TransactionStep) -> Request {
    Request::Transaction(TransactionRequest { id: "t".into(), step })
}

fn init(holds: Option<ProducerEpoch>) -> Request {
    step(TransactionStep::Init { timeout: TRANSACTION_TIMEOUT_MAX, new_producer: 1, holds })
}

#[test]
fn extreme_requests_make_entries_that_every_node_applies() {
    for seed in 0..256 {
        let mut draw = Draw(Random::new(seed));
        let upgrade_at = draw.one_of(&[0, 0, 0, 20]);
        let requests = (0..=seed % 40).map(|_| draw.request());
        let over = ProducerConnection { id: 1, opened_at: u64::MAX };
        let create = Request::Operations(vec![on("s", Action::Create(Retention::default()))]);
        let open = step(TransactionStep::Add(HOLDER, over, vec!["s".parse().unwrap()]));
        let mut pair = Pair::new();
        for (at, request) in [create, init(None), open].into_iter().chain(requests).enumerate() {
            pair.version = 5 + u32::from(at >= upgrade_at);
            assert_ne!(pair.refusal_of(request), Some(UNDECODABLE), "seed {seed}, request {at}");
            pair.check();
        }
    }
}

#[test]
fn extreme_steps_of_a_queue_make_entries_that_every_node_applies() {
    let step = |action: QueueAction| on("s", Action::Queue("q".parse().unwrap(), action.into()));
    for seed in 0..256 {
        let (mut draw, mut pair) = (Draw(Random::new(seed)), Pair::extended());
        pair.run("s", append(2, 0)).unwrap();
        pair.decide(&[step(QueueAction::Create(Vec::new(), Vec::new()))]).unwrap();
        for at in 0..60 {
            let request = match draw.0.below(10) {
                0 => Request::Sweep(draw.u32()),
                1 => {
                    Request::Operations(vec![draw.operation(Draw::action), step(draw.queue_step())])
                }
                _ => Request::Operations(vec![step(draw.queue_step())]),
            };
            assert_ne!(pair.refusal_of(request), Some(UNDECODABLE), "seed {seed}, request {at}");
            pair.check();
        }
    }
}

#[test]
fn extreme_steps_of_an_import_make_entries_that_every_node_applies() {
    let step = |action: ImportAction| on("s", Action::Import(action.into()));
    for seed in 0..256 {
        let (mut draw, mut pair) = (Draw(Random::new(seed)), Pair::extended());
        let create = on("s", Action::Create(Retention::default()));
        pair.decide(&[create, step(ImportAction::Begin("t".into()))]).unwrap();
        for at in 0..30 {
            let own = step(draw.import_step(pair.follower.next_seq_of(1).unwrap_or(1)));
            let request = match draw.0.below(6) {
                0 => draw.request(),
                1 => Request::Operations(vec![draw.operation(Draw::action), own]),
                2 => Request::Operations(vec![own, draw.operation(Draw::action)]),
                _ => Request::Operations(vec![own]),
            };
            assert_ne!(pair.refusal_of(request), Some(UNDECODABLE), "seed {seed}, request {at}");
            pair.check();
        }
    }
}

#[test]
fn a_forwarded_step_of_a_queue_is_decoded_whole_or_not_at_all() {
    let encoded = |step: &QueueAction| {
        let mut bytes = Vec::new();
        step.encode(&mut bytes);
        bytes
    };
    for seed in 0..2000 {
        let mut draw = Draw(Random::new(seed));
        let mut bytes = encoded(&draw.queue_step());
        assert_eq!(QueueAction::decode(&bytes).as_ref().map(encoded).as_ref(), Some(&bytes));
        let at = usize::try_from(draw.0.below(bytes.len() as u64)).unwrap();
        assert_eq!(QueueAction::decode(&bytes[..at]), None, "seed {seed}");
        bytes[at] ^= 1 << draw.0.below(8);
        let Some(other) = QueueAction::decode(&bytes) else { continue };
        assert_eq!(QueueAction::decode(&encoded(&other)), Some(other), "seed {seed}");
    }
}

#[test]
fn the_greatest_producer_id_gets_a_fresh_one_and_fences_nobody() {
    let greatest = Some(ProducerEpoch::new(i64::MAX.cast_unsigned(), 0));
    let mut pair = Pair::extended();
    assert_eq!(pair.refusal_of(init(greatest)), None);
    assert_eq!(pair.follower.transactions().next().unwrap().holder, HOLDER);
    assert_eq!(pair.refusal_of(init(None)), None);
    let fenced = TransactionRefusal::Fenced(TransactionPhase::Empty);
    assert_eq!(pair.refusal_of(init(greatest)), Some(fenced.into()));
}

#[test]
fn an_entry_of_release_0_3_0_with_the_greatest_producer_id_is_applied() {
    const NAMED: u64 = 0x1122_3344_5566_7788;
    let Request::Transaction(request) = init(Some(ProducerEpoch::new(NAMED, 0))) else {
        unreachable!()
    };
    let made = Pair::extended().decide_on(StreamWrite::Transaction(&request)).unwrap();
    let mut body = made.body().to_vec();
    let at = body.windows(8).position(|bytes| bytes == NAMED.to_le_bytes()).unwrap();
    body[at..at + 8].copy_from_slice(&i64::MAX.to_le_bytes());
    let mut node = Pair::extended();
    node.commit(&NewEntry::new(made.header.kind, body));
    assert_eq!(node.follower.transactions().next().unwrap().holder, HOLDER);
}

#[test]
fn a_leader_refuses_a_request_whose_entry_it_could_not_decode() {
    let mut pair = Pair { log_ms: u64::MAX, ..Pair::extended() };
    assert_eq!(
        pair.refusal_of(Request::Operations(vec![on("s", append(1, 1))])),
        Some(UNDECODABLE)
    );
    pair.check();
}
