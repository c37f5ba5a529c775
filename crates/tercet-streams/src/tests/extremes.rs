//! No request makes an entry that a node refuses. Each field takes the limits of its type and of the formats, and
//! each entry is encoded, decoded and applied. The catalog that results must fit into a head.

use std::time::Duration;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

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

/// Half of the numbers are small, so that requests also succeed.
fn number() -> BoxedStrategy<u64> {
    let near_limit = (select(&[8, 15, 16, 31, 32, 62, 63, 63, 64]), -1..=1_i64)
        .prop_map(|(bits, by)| (u64::MAX >> (64 - bits)).wrapping_add_signed(by));
    prop_oneof![0..3_u64, near_limit].boxed()
}

/// Returns numbers of a smaller type, whose greatest is `max`.
fn up_to<T: TryFrom<u64> + Copy + std::fmt::Debug + 'static>(max: T) -> BoxedStrategy<T> {
    number().prop_map(move |number| number.try_into().unwrap_or(max)).boxed()
}

fn duration() -> BoxedStrategy<Duration> {
    let odd = select(&[Duration::MAX, TRANSACTION_TIMEOUT_MAX]);
    prop_oneof![
        number().prop_map(Duration::from_millis),
        number().prop_map(Duration::from_nanos),
        odd
    ]
    .boxed()
}

fn text() -> BoxedStrategy<String> {
    let long = select(&[0, 249, 255, 256, 4096, 4097, 32_767, 32_768, 65_536]);
    prop_oneof![
        3 => Just("t".to_owned()),
        2 => (long, select(&["t", "é", "\0"])).prop_map(|(bytes, of)| of.repeat(bytes / of.len())),
    ]
    .boxed()
}

fn stream() -> BoxedStrategy<Name> {
    let long = "s".repeat(249);
    let names = ["s", "s", "s", "s:1", "default", "default:1", &long, &format!("{long}:99")];
    select(names.map(|name| name.parse().unwrap()).to_vec()).boxed()
}

fn consumer() -> BoxedStrategy<ConsumerName> {
    text().prop_filter_map("it is too long", |text| text.parse().ok()).boxed()
}

fn generation() -> BoxedStrategy<i32> {
    up_to(u32::MAX).prop_map(u32::cast_signed).boxed()
}

/// The instance that holds the transactional id `t` at first.
const HOLDER: ProducerEpoch = ProducerEpoch::new(1, 0);

fn instance() -> BoxedStrategy<ProducerEpoch> {
    let any = (number(), up_to(u16::MAX))
        .prop_map(|(producer, epoch)| ProducerEpoch::new(producer, epoch));
    prop_oneof![2 => Just(HOLDER), 1 => any].boxed()
}

fn rarely<S: Strategy>(values: S) -> option::OptionStrategy<S> {
    option::weighted(0.15, values)
}

fn appends() -> BoxedStrategy<Action> {
    let bytes = || option::of(text().prop_map(Bytes::from));
    let headers = vec((text(), bytes()).prop_map(|(name, value)| Header { name, value }), 0..2);
    let record = (bytes(), bytes(), headers, option::of(number()))
        .prop_map(|(value, key, headers, time_ms)| NewRecord {
            value,
            key,
            headers: headers.into(),
            time_ms,
        })
        .boxed();
    let produce = (vec(record.clone(), 1..3), up_to(usize::MAX), option::of((text(), instance())));
    let produce = produce.prop_map(|(records, sent_bytes, by)| {
        let mut batch = Box::new(RecordBatch::of(&records, false));
        batch.transaction = by.map(|(id, instance)| (id.into(), instance));
        Action::Produce { batch, sent_bytes }
    });
    let append = (vec(record, 0..3), rarely(number()));
    let append = append.prop_map(|(records, expect_next)| Action::Append { records, expect_next });
    prop_oneof![append, produce].boxed()
}

fn action() -> BoxedStrategy<Action> {
    let limits = || {
        (option::of(duration()), rarely(number()), rarely(number()))
            .prop_map(|(age, bytes, records)| Retention { age, bytes, records })
    };
    let settings = || {
        let known =
            select(&[Compaction::MIN_LAG, Compaction::TOMBSTONE_RETENTION, "max.message.bytes"]);
        let known =
            (known, number()).prop_map(|(name, value)| (name.into(), Some(value.to_string())));
        let modes =
            select(&[(Compaction::POLICY, "compact"), ("message.timestamp.type", "LogAppendTime")]);
        let modes = modes.prop_map(|(name, value)| (name.into(), Some(value.into())));
        vec(prop_oneof![(text(), option::of(text())), known, modes], 0..3)
    };
    let position = (consumer(), option::of(number()), rarely(number()), text()).prop_map(
        |(consumer, next_seq, expect_seq, note)| Action::Position {
            consumer,
            next_seq,
            expect_seq,
            note,
        },
    );
    let commit = (
        consumer(),
        rarely(generation()),
        option::of(number()),
        text(),
        option::of(up_to(u32::MAX)),
    );
    let commit = commit.prop_map(|(group, generation, next_seq, note, leader_epoch)| {
        Action::Commit { group, generation, next_seq, note, leader_epoch }
    });
    let idle = (consumer(), duration(), any::<bool>()).prop_map(|(group, idle, deletes)| {
        Action::RequireIdle { group, idle, deletes, prefixes: Vec::new() }
    });
    let trim = prop_oneof![
        number().prop_map(TrimTo::Before),
        number().prop_map(TrimTo::Keep),
        duration().prop_map(TrimTo::OlderThan)
    ];
    let partition = (prop_oneof![up_to(u32::MAX), Just(PARTITIONS_MAX)], option::of(limits()))
        .prop_map(|(count, create)| Action::Partition { count, create });
    prop_oneof![
        appends(),
        position,
        commit,
        idle,
        partition,
        trim.prop_map(Action::Trim),
        limits().prop_map(Action::Create),
        limits().prop_map(Action::Configure),
        settings().prop_map(Action::Settings),
        (limits(), settings()).prop_map(|(limits, settings)| Action::CreateWith(limits, settings)),
        select(vec![Action::Compact, Action::Delete]),
    ]
    .boxed()
}

fn transaction_step() -> BoxedStrategy<TransactionStep> {
    let by = || (instance(), number().prop_map(|id| Connection { id, opened_at: u64::MAX }));
    let offset = (stream(), rarely(number()), number(), text(), option::of(up_to(u32::MAX)));
    let offset = offset.prop_map(|(stream, stream_id, next_seq, note, leader_epoch)| {
        PendingOffset { stream, stream_id, next_seq, note, leader_epoch }
    });
    let offsets = (consumer(), rarely(generation()), vec(offset, 0..3))
        .prop_map(|(group, generation, offsets)| PendingOffsets { group, generation, offsets });
    let init = (duration(), 0..1_u64 << 62, option::of(instance())).prop_map(
        |(timeout, new_producer, holds)| TransactionStep::Init { timeout, new_producer, holds },
    );
    prop_oneof![
        init,
        (by(), vec(stream(), 0..3))
            .prop_map(|((by, over), all)| TransactionStep::Add(by, over, all)),
        (by(), offsets).prop_map(|((by, over), all)| TransactionStep::Offsets(by, over, all)),
        (by(), any::<bool>())
            .prop_map(|((by, over), commits)| TransactionStep::End(by, over, commits)),
        instance().prop_map(|of| TransactionStep::Cancel(ClientName::ANONYMOUS, of)),
    ]
    .boxed()
}

fn request() -> impl Strategy<Value = Request> {
    let operation = |action| {
        (stream(), rarely(number()), action).prop_map(|(stream, stream_id, action)| Operation {
            stream,
            stream_id,
            action,
        })
    };
    let sequence = (number(), up_to(u16::MAX), up_to(u32::MAX))
        .prop_map(|(producer, epoch, first)| Sequence { producer, epoch, first });
    let store = (consumer(), generation(), text(), option::of(text().prop_map(Bytes::from)));
    let store = store.prop_map(|(group, generation, protocol_type, members)| GroupChange::Store {
        group,
        generation,
        protocol_type,
        members,
    });
    let transaction = (text(), transaction_step())
        .prop_map(|(id, step)| TransactionRequest { id: id.into(), step });
    prop_oneof![
        8 => vec(operation(action()), 1..3).prop_map(Request::Operations),
        1 => number().prop_map(Request::Register),
        3 => (sequence, operation(appends())).prop_map(|(name, append)| Request::Batch(name, append)),
        2 => prop_oneof![store, consumer().prop_map(|it| GroupChange::Delete(it, Vec::new()))].prop_map(Request::Group),
        // Only a new transactional id stores the instance that a client names.
        1 => (any::<u64>(), instance()).prop_map(|(id, holds)| {
            let step = TransactionStep::Init { timeout: TRANSACTION_TIMEOUT_MAX, new_producer: 2, holds: Some(holds) };
            Request::Transaction(TransactionRequest { id: id.to_string().into(), step })
        }),
        8 => transaction.prop_map(Request::Transaction),
        1 => up_to(u32::MAX).prop_map(Request::Sweep),
    ]
}

impl Pair {
    /// Returns the refusal of a request, if it gets one.
    fn refusal_of(&mut self, request: Request) -> Option<StreamRefusal> {
        let result = match request {
            Request::Operations(operations) => self.decide(&operations),
            Request::Register(id) => self.decide_on(Write::Register { producer: id }),
            Request::Batch(name, append) => {
                self.decide_on(Write::Batch { sequence: name, append: &append })
            }
            Request::Group(change) => self.decide_on(Write::Group(&change)),
            Request::Transaction(request) => self.decide_on(Write::Transaction(&request)),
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

proptest! {
    #![proptest_config(decisions::seeded())]

    #[test]
    fn extreme_requests_make_entries_that_every_node_applies(
        requests in vec(request(), 1..40),
        upgrade_at in select(&[0, 0, 0, 20]),
    ) {
        let over = Connection { id: 1, opened_at: u64::MAX };
        let create = Request::Operations(vec![on("s", Action::Create(Retention::default()))]);
        let open = step(TransactionStep::Add(HOLDER, over, vec!["s".parse().unwrap()]));
        let mut pair = Pair::new();
        for (at, request) in [create, init(None), open].into_iter().chain(requests).enumerate() {
            pair.may_extend = at >= upgrade_at;
            prop_assert_ne!(pair.refusal_of(request), Some(UNDECODABLE));
            pair.check();
        }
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
    let made = Pair::extended().decide_on(Write::Transaction(&request)).unwrap();
    let mut body = made.body().to_vec();
    let at = body.windows(8).position(|bytes| bytes == NAMED.to_le_bytes()).unwrap();
    body[at..at + 8].copy_from_slice(&i64::MAX.to_le_bytes());
    let mut node = Pair::extended();
    let old = node.commit(&NewEntry::new(made.header.kind, body));
    assert_eq!([&old, &made].map(format::has_invalid_producer), [true, false]);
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
