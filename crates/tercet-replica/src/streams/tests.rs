//! Tests of the formats, of a leader's decisions, and of the index against a plain list.

use bytes::Bytes;
use proptest::prelude::*;
use tercet_raft::Random;
use tercet_wal::{
    Disk as _, Entry, EntryHeader, EntryPlace, KIND_APPEND, KIND_RELOCATE, MemDisk, MemFile,
};

use super::batch::{Batch, NewRecords, Span};
use super::catalog::Catalog;
use super::draft::{Draft, Tip, digest_of};
use super::entry::{Beginning, Body, KIND_CATALOG, Receipt, is_valid};
use super::index::{Bounds, Index};
use super::operation::*;
use crate::{ClientName, RequestId, Retention, SubmitError};

pub(super) fn entry(
    index: u64,
    kind: u8,
    (first_seq, record_count): (u64, u32),
    body: &[&[u8]],
) -> Entry {
    let header = EntryHeader {
        term: 1,
        index,
        first_seq,
        record_count,
        kind,
        flags: 0,
        log_id: 0,
        time_ms: index,
        body_bytes: 0,
        crc: 0,
    };
    Entry::new(&header, body)
}

pub(super) fn begun() -> Catalog {
    let mut catalog = Catalog::before(1);
    let beginning = Beginning { first_seq: 1, record_bytes: 0, greatest_ms: 0 };
    catalog.apply(&entry(1, KIND_CATALOG, (1, 0), &[&beginning.encode()]));
    catalog
}

/// Decides on a request as a leader does, and returns its entry.
fn decide(tip: &mut Tip, operations: &[Operation]) -> Result<Entry, SubmitError> {
    let (index, first_seq) = (tip.catalog.index() + 1, tip.catalog.get(0).unwrap().extent.next_seq);
    let client = ClientName::new("shop").unwrap();
    let receipt = Receipt { time_of_day_ms: 5, client, request: RequestId::from(1), digest: 0 };
    let mut draft = Draft::new(tip, receipt, index);
    let added = draft.add_all(operations, &|_, extent, _| Ok(extent.end()));
    let drafted = draft.finish();
    added.inspect_err(|_| tip.roll_back(0))?;
    tip.release();
    tip.catalog.at.index.0 = index;
    Ok(entry(
        index,
        KIND_APPEND,
        (first_seq, drafted.record_count),
        &drafted.pieces.each_ref().map(Vec::as_slice),
    ))
}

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
    let number = || prop::option::of(0..4_u64);
    let limits = || number().prop_map(|records| Retention { records, ..Retention::default() });
    let action = prop_oneof![
        4 => (records(), number()).prop_map(|(records, expect_next)| Action::Append { records, expect_next }),
        2 => (name(), number(), number(), ".{0,2}").prop_map(|(consumer, next_seq, expect_seq, note)| {
            Action::Position { consumer, next_seq, expect_seq, note }
        }),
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

fn infos(catalog: &Catalog) -> Vec<StreamInfo> {
    catalog.by_name("").filter_map(|id| catalog.info(id)).collect()
}

fn seeded() -> ProptestConfig {
    let rng_seed = proptest::test_runner::RngSeed::Fixed(1);
    ProptestConfig { rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn records_come_back_as_they_were(records in records()) {
        let append = Action::Append { records: records.clone(), expect_next: None };
        let entry = decide(&mut Tip::new(begun()), &[Operation::new("a".parse().unwrap(), append)]).unwrap();
        let batch = Body::of(&entry).unwrap().batches().next().unwrap();
        let read: Vec<_> = batch.records().map(|record| record.to_record(0, &entry.frame)).collect();
        let expected = records.into_iter().map(|NewRecord { value, key, headers, time_ms }| {
            StreamRecord { seq: 0, time_ms: time_ms.unwrap_or(5), value, key, headers: headers.to_vec() }
        });
        prop_assert_eq!(read, expected.collect::<Vec<_>>());
    }

    /// A refused request leaves no trace, and the entry of another one has all that the leader decided.
    #[test]
    fn a_follower_has_the_catalog_of_the_leader(requests in prop::collection::vec(operations(), 1..20)) {
        let (mut tip, mut follower) = (Tip::new(begun()), begun());
        for operations in requests {
            if let Ok(entry) = decide(&mut tip, &operations) {
                prop_assert!(is_valid(&entry));
                follower.apply(&entry);
            }
            prop_assert_eq!((infos(&tip.catalog), tip.catalog.bytes()), (infos(&follower), follower.bytes()));
            let mut bytes = Vec::new();
            follower.encode(&mut bytes);
            prop_assert_eq!(bytes.len(), 64 + follower.bytes().0 + follower.bytes().1);
            prop_assert_eq!(Catalog::decode(&mut &bytes[..]), Some(follower.clone()));
        }
    }

    #[test]
    fn no_change_of_an_entry_causes_a_panic(operations in operations(), at: prop::sample::Index, byte: u8) {
        let Ok(whole) = decide(&mut Tip::new(begun()), &operations) else { return Ok(()) };
        let mut body = whole.body().to_vec();
        let at = at.index(body.len());
        body[at] = byte;
        for body in [&body[..], &body[..at]] {
            let changed = Entry::new(&whole.header, &[body]);
            if is_valid(&changed) {
                begun().apply(&changed);
                let batches = Body::of(&changed).unwrap().batches();
                prop_assert!(batches.into_iter().all(|batch| batch.records().count() == batch.span.count as usize));
            }
        }
    }
}

#[test]
fn a_partition_has_one_name() {
    let name = |text: &str| text.parse::<Name>().ok();
    assert_eq!(name("a").unwrap().partition(99), name("a:99"));
    assert_eq!(name("a:7").unwrap().split(), ("a", 7));
    assert!(name(&format!("{}:99", "a".repeat(NAME_BYTES_MAX))).is_some());
    for text in ["a:0", "a:01", "a:+1", "a:100", "a:", ":1", "a:1:2", "..:1"] {
        assert_eq!(name(text), None, "{text}");
    }
}

#[test]
fn partitions_are_created_changed_and_deleted_together() {
    let tip = &mut Tip::new(begun());
    let mut ask = |stream: &str, action| {
        decide(tip, &[Operation::new(stream.parse().unwrap(), action)]).ok()?;
        let limit = |info: StreamInfo| format!("{} {:?}", info.name, info.retention.records);
        Some(infos(&tip.catalog).into_iter().map(limit).collect::<Vec<_>>().join(", "))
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

fn run_jobs(index: &mut Index<MemFile>, disk: &mut MemDisk) {
    while let Some(mut job) = index.begin_job(u64::MAX) {
        job.run(disk);
        index.end_job(job).unwrap();
        index.refresh(2, [].into());
    }
}

/// New batches and copies come at random. The index must name the last copy of each record: from memory,
/// from merged files, after a start, and after a corrupt file was made again.
#[test]
fn the_index_finds_what_a_list_has() {
    let (mut random, mut disk, mut catalog) = (Random::new(1), MemDisk::new(), begun());
    let mut index: Index<MemFile> = Index::new(7, 1);
    let (mut list, mut entries, mut next): (Vec<(Span, u64)>, Vec<Entry>, _) =
        (Vec::new(), Vec::new(), [1; 5]);
    let place = |index| EntryPlace { index, offset: 0, bytes: 0 };
    for at in 2..3000 {
        let span = if at > 10 && random.below(4) == 0 {
            list[usize::try_from(random.below(list.len() as u64)).unwrap()].0
        } else {
            let (stream, count) = (random.below(5), u32::try_from(1 + random.below(3)).unwrap());
            let next = &mut next[usize::try_from(stream).unwrap()];
            *next += u64::from(count);
            Span {
                stream,
                first_seq: *next - u64::from(count),
                count,
                log_ms: at,
                bytes_before: at,
            }
        };
        let mut body = vec![0; 8];
        let values = vec![Bytes::new(); span.count as usize];
        Batch::encode(
            &mut body,
            &span,
            (0, 0),
            &ClientName::ANONYMOUS,
            NewRecords::Values(&values),
        );
        entries.push(entry(at, KIND_RELOCATE, (1, 0), &[&body]));
        catalog.apply(&entries[entries.len() - 1]);
        index.add(&entries[entries.len() - 1], place(at), &catalog, 4000);
        list.push((span, at));
        run_jobs(&mut index, &mut disk);
    }
    let check = |index: &Index<MemFile>| {
        for (span, _) in &list {
            let last = list.iter().rfind(|(other, _)| other == span).unwrap().1;
            let by_seq =
                Bounds { stream: span.stream, seq: span.next_seq() - 1, ..Bounds::default() };
            for bounds in [by_seq, Bounds { seq: 1, log_ms: span.log_ms, ..by_seq }] {
                let rows = index.lookup(bounds, 20).run().unwrap();
                assert_eq!((rows[0].span, rows[0].place.index), (*span, last), "{bounds:?}");
                assert!(rows.is_sorted_by(|a, b| a.span.next_seq() == b.span.first_seq));
            }
        }
    };
    check(&index);
    let names = disk.list("streams").unwrap();
    assert!(names.len() < 16, "files are merged: {names:?}");

    let oldest = names.iter().find(|name| name.starts_with("2-")).unwrap();
    disk.damage(&format!("streams/{oldest}"), 100, &[1]);
    let mut index: Index<MemFile> = Index::new(7, catalog.index());
    index.open_files(&mut disk, |_| true);
    let all = |stream| index.lookup(Bounds { stream, seq: 1, ..Bounds::default() }, u64::MAX).run();
    assert!((0..5).any(|stream| all(stream).is_err()));
    assert_eq!(index.refresh(2, [].into()), Some(format!("streams/{oldest}")));
    while let Some(gap) = index.gap() {
        index.fill(&entries[usize::try_from(gap.start - 2).unwrap()], place(gap.start), 4000);
        run_jobs(&mut index, &mut disk);
    }
    check(&index);

    let mut of_another_disk: Index<MemFile> = Index::new(8, catalog.index());
    of_another_disk.open_files(&mut disk, |_| true);
    assert_eq!(disk.list("streams").unwrap(), ["catalog"]);
}
