//! A leader's decisions on operations, and the bytes that they become.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::format::{EntryBody, Receipt, digest_of, values_of};

fn records() -> impl Strategy<Value = Vec<NewRecord>> {
    let bytes = || prop::option::of(prop::collection::vec(any::<u8>(), 0..4).prop_map(Bytes::from));
    let header = (".{0,2}", bytes()).prop_map(|(name, value)| Header { name, value });
    let parts = (bytes(), bytes(), prop::collection::vec(header, 0..3), any::<Option<u64>>());
    let record = parts.prop_map(|(value, key, headers, time_ms)| NewRecord {
        value,
        key,
        headers: headers.into(),
        time_ms,
    });
    prop::collection::vec(record, 1..4)
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let name = || {
        prop::sample::select(vec!["a", "a:1", "b", "default"])
            .prop_map(|name| name.parse::<Name>().unwrap())
    };
    let consumer = || "[ab ]".prop_map(|name| name.parse::<ConsumerName>().unwrap());
    let number = || prop::option::of(0..4_u64);
    let limits = || number().prop_map(|records| Retention { records, ..Retention::default() });
    let action = prop_oneof![
        4 => (records(), number()).prop_map(|(records, expect_next)| Action::Append { records, expect_next }),
        2 => (consumer(), number(), number(), ".{0,2}").prop_map(|(consumer, next_seq, expect_seq, note)| {
            Action::Position { consumer, next_seq, expect_seq, note, purged_seq: None }
        }),
        2 => (consumer(), number(), ".{0,2}").prop_map(|(group, next_seq, note)| {
            Action::Commit { group, generation: None, next_seq, leader_epoch: (next_seq == Some(2)).then_some(7), note }
        }),
        1 => (records(), 0..4_usize).prop_map(|(records, sent_bytes)| produce(&records, sent_bytes)),
        1 => prop::option::of("[0-3]").prop_map(|value| {
            Action::Settings(vec![("max.message.bytes".to_owned(), value)])
        }),
        1 => prop::option::of("compact").prop_map(|value| {
            Action::Settings(vec![(Compaction::POLICY.to_owned(), value)])
        }),
        1 => Just(Action::Compact),
        1 => Just(Action::Trim(TrimTo::Keep(0))),
        1 => limits().prop_map(Action::Create),
        1 => limits().prop_map(Action::Configure),
        1 => Just(Action::Delete),
        2 => (0..4_u32, prop::option::of(limits())).prop_map(|(count, create)| Action::Partition { count, create }),
    ];
    prop::collection::vec(
        (name(), action).prop_map(|(name, action)| Operation::new(name, action)),
        1..4,
    )
}

pub(super) fn seeded() -> ProptestConfig {
    let rng_seed = proptest::test_runner::RngSeed::Fixed(1);
    ProptestConfig { rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn records_come_back_as_they_were(records in records()) {
        let append = Action::Append { records: records.clone(), expect_next: None };
        let entry = Pair::new().decide( &[Operation::new("a".parse().unwrap(), append)]).unwrap();
        let batch = EntryBody::of(&entry).unwrap().batches().next().unwrap();
        let read: Vec<_> = batch.listed().map(|record| StreamRecord { seq: 0, ..record.into_record(&entry.frame) }).collect();
        let expected = records.into_iter().map(|NewRecord { value, key, headers, time_ms }| {
            StreamRecord { seq: 0, time_ms: time_ms.unwrap_or(5), value, key, headers: headers.to_vec() }
        });
        prop_assert_eq!(read, expected.collect::<Vec<_>>());
    }

    /// A refused request leaves no trace, and the entry of another one has all that the leader decided.
    #[test]
    fn a_follower_has_the_catalog_of_the_leader(requests in prop::collection::vec(operations(), 1..20), upgrade_at in 0..30_usize) {
        let mut pair = Pair::new();
        for (at, operations) in requests.into_iter().enumerate() {
            pair.version = 5 + u32::from(at >= upgrade_at);
            pair.client = ClientName::new(&"c".repeat(at % 3)).unwrap_or_default();
            let _ = pair.decide( &operations);
            pair.check();
        }
    }

    #[test]
    fn no_change_of_an_entry_causes_a_panic(operations in operations(), at: prop::sample::Index, byte: u8, version in 5..=6_u32) {
        let Ok(whole) = Pair { version, ..Pair::new() }.decide( &operations) else { return Ok(()) };
        let mut body = whole.body().to_vec();
        let at = at.index(body.len());
        body[at] = byte;
        for body in [&body[..], &body[..at]] {
            let changed = Entry::new(&whole.header, &[body]);
            if is_valid(&changed) {
                let mut catalog = begun();
                if catalog.apply(&changed).is_ok() {
                    prop_assert_eq!(catalog.check(), Ok(()));
                }
                let batches = EntryBody::of(&changed).unwrap().batches();
                for batch in batches.filter(|batch| batch.is_readable(&changed.frame)) {
                    let count = batch.records(&batch.unpack(&changed.frame).unwrap()).count();
                    prop_assert_eq!(count, batch.span.count as usize);
                }
            }
        }
    }
}

#[test]
fn an_entry_fits_though_it_lists_its_changes_before_its_batches() {
    let (consumer, note) = ("c".parse().unwrap(), String::new());
    let at_end =
        Action::Position { consumer, next_seq: Some(3), expect_seq: None, note, purged_seq: None };
    for then in [at_end, Action::Delete] {
        let mut pair = Pair::new();
        pair.decide(&[on("a", append(2, 0)), on("a", then)]).unwrap();
        pair.check();
    }
}

#[test]
fn a_partition_has_one_name() {
    let name = |text: &str| text.parse::<Name>().ok();
    assert_eq!(name("a").unwrap().partition(99), name("a:99"));
    assert_eq!(name("a:7").unwrap().split(), ("a", 7));
    assert!(name(&format!("{}:99", "a".repeat(NAME_BYTES_MAX))).is_some());
    for text in ["a:0", "a:01", "a:+1", "a:1000", "a:", ":1", "a:1:2", "..:1"] {
        assert_eq!(name(text), None, "{text}");
    }
}

#[test]
fn partitions_are_created_changed_and_deleted_together() {
    let mut pair = Pair::new();
    let mut ask = |stream: &str, action| {
        pair.decide(&[Operation::new(stream.parse().unwrap(), action)]).ok()?;
        let limit = |info: StreamInfo| format!("{} {:?}", info.name, info.retention.records);
        Some(pair.tip.catalog.list("").map(limit).collect::<Vec<_>>().join(", "))
    };
    let keep = |count| Retention { records: Some(count), ..Retention::default() };
    let append = Action::Append { records: vec![NewRecord::default()], expect_next: None };
    let create = Action::Partition { count: 2, create: Some(keep(5)) };
    assert_eq!(ask("a", create.clone()).unwrap(), "a Some(5), a:1 Some(5), default None");
    let grow = |count| Action::Partition { count, create: None };
    for (stream, refused) in [
        ("a", create),
        ("a", grow(2)),
        ("a:2", append),
        ("a:1", Action::Delete),
        ("default", grow(2)),
    ] {
        assert_eq!(ask(stream, refused), None, "{stream}");
    }
    ask("a", Action::Configure(keep(7))).unwrap();
    assert_eq!(ask("a", grow(3)).unwrap(), "a Some(7), a:1 Some(7), a:2 Some(7), default None");
    assert_eq!(ask("a", Action::Delete).unwrap(), "default None");
}

#[test]
fn the_digest_covers_the_stream_and_not_the_condition() {
    let digest = |stream: &str, expect_next| {
        let records = vec![NewRecord::default()];
        digest_of(&[Operation::new(
            stream.parse().unwrap(),
            Action::Append { records, expect_next },
        )])
    };
    assert_eq!(digest("a", None), digest("a", Some(1)));
    assert_ne!(digest("a", None), digest("b", None));
}

#[test]
fn the_same_draft_is_a_plain_entry_or_a_batch() {
    let operations = &Arc::from([Operation::of_values(vec!["a".into(), "".into()], Some(1))]);
    let client = &ClientName::new("shop").unwrap();
    let origin = Origin { client, label: b"\x02\x01k" };
    let write = StreamWrite::Operations { operations, is_remembered: true };
    let lead = Lead {
        term: 1,
        next_seq: 1,
        log_ms: 1,
        time_of_day_ms: 5,
        cluster_version: 5,
        generation: 1,
    };
    for catalog in [Catalog::plain(1, 1), begun()] {
        let (mut tip, mut follower) = (Tip::new(catalog.clone()), catalog);
        let draft =
            leader::draft(&mut tip, &lead, origin, &write, &|it, id, _| Ok(it.extent(id).cut))
                .unwrap();
        let new = if follower.is_plain() {
            draft.finish_plain(operations)
        } else {
            draft.finish().unwrap()
        };
        let entry = entry(2, new.kind, (1, new.record_count), &Vec::from_iter(new.pieces()));
        assert_eq!((entry.frame.len(), new.kind == 2), (new.bytes(), follower.is_plain()));
        assert_eq!(Vec::from_iter(values_of(&entry).unwrap()), [&b"a"[..], b""]);
        let receipt = Receipt::of(&entry).unwrap();
        assert_eq!((&receipt.client, receipt.label), (client, origin.label));
        assert_eq!((receipt.digest, receipt.record_count), (digest_of(operations), 2));
        follower.apply(&entry).unwrap();
        assert_eq!((tip.catalog.default_seqs(), follower.default_seqs()), (1..3, 1..3));
        let again =
            leader::draft(&mut tip, &lead, origin, &write, &|it, id, _| Ok(it.extent(id).cut));
        let Err(NoEntry::Stream(error)) = again else { panic!("it expects record 1") };
        assert_eq!(error.why, StreamRefusal::Conflict { next_seq: 3 });
    }
}
