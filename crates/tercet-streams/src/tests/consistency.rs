//! Entries that no leader makes. Each is well formed, and contradicts the catalog.

use tercet_wal::{KIND_APPEND, KIND_RECORDS, KIND_RELOCATE};

use super::*;
use crate::catalog::{Consumer, Cut, Group, Offset, ProducerChange, Written};
use crate::format::{BatchContent, Change, EncodedBatch, EntryBody, Receipt, Span, plain};

/// Returns a catalog as of entry 5. The stream with id 1 is deleted, and `a` has id 2 and the records 3..5.
fn catalog() -> Catalog {
    let mut pair = Pair::new();
    let steps = [
        vec![on("gone", Action::Create(Retention::default())), on("a", append(2, 0))],
        vec![on("gone", Action::Delete)],
        vec![on("a", Action::Trim(TrimTo::Keep(0)))],
        vec![on("a", append(2, 0))],
    ];
    steps.iter().for_each(|operations| drop(pair.decide(operations).unwrap()));
    pair.follower
}

fn batch(stream: u64, first_seq: u64, bytes_before: u64) -> Vec<u8> {
    let (mut out, span) =
        (Vec::new(), Span { stream, first_seq, count: 1, log_ms: 1, bytes_before });
    EncodedBatch::encode(
        &mut out,
        &span,
        (5, 5),
        &ClientName::ANONYMOUS,
        &BatchContent::List(vec![NewRecord::default()].into()),
    );
    out
}

fn with(changes: &[u8], batches: &[u8]) -> Entry {
    let mut body = Vec::new();
    EntryBody::encode(&mut body, |out| Receipt::own(0).encode(&[], out), changes);
    entry(6, KIND_APPEND, (1, 0), &[&body, batches])
}

fn change(id: u64, change: &Change) -> Entry {
    let mut changes = Vec::new();
    change.encode(id, &mut changes);
    with(&changes, &[])
}

fn copy(batch: &[u8]) -> Entry {
    entry(6, KIND_RELOCATE, (1, 0), &[&2_u64.to_le_bytes(), batch])
}

fn plain_value(index: u64, first_seq: u64) -> Entry {
    let prefix = plain::prefix(0, &ClientName::ANONYMOUS, b"\x02\x01k", [&[][..]].into_iter());
    entry(index, KIND_RECORDS, (first_seq, 1), &[&prefix])
}

#[test]
fn an_entry_that_does_not_fit_is_an_error() {
    let (extent, name) = (catalog().extent(2), |text: &str| text.parse::<Name>().unwrap());
    let (total, none) = (extent.total_bytes, Retention::default());
    let trim = |first_seq| Change::Trim(Cut { first_seq, ..extent.cut });
    let offset = |name: &str, next_seq| {
        Change::Offset(name.parse().unwrap(), Some(Offset::new(next_seq, "", None, true)))
    };
    let at = |next_seq| offset("c", next_seq);
    let group = |members| {
        let group = Some(Group { members, ..Group::default() });
        Change::Consumer("g".parse().unwrap(), Some(Consumer { group, ..Consumer::default() }))
    };
    let several = |changes: &[(u64, Change)]| {
        let mut bytes = Vec::new();
        changes.iter().for_each(|(id, change)| change.encode(*id, &mut bytes));
        with(&bytes, &[])
    };
    let bare = Change::Consumer("g".parse().unwrap(), Some(Consumer::default()));
    let producer = |change| Change::Producer((ClientName::ANONYMOUS, 7), change);
    let write =
        ProducerChange::Write { log_ms: 1, stream: name("a"), epoch: 0, batch: Written::default() };
    let beginning = Beginning { first_seq: 1, record_bytes: 0, greatest_ms: 0 }.encode();
    for (entry, says) in [
        (with(&[], &batch(2, 5, total)), None),
        (with(&[], &batch(2, 6, total)), Some("do not continue")),
        (with(&[], &batch(2, 4, total)), Some("do not continue")),
        (with(&[], &batch(2, 5, total + 1)), Some("do not continue")),
        (with(&[], &batch(1, 1, 0)), Some("does not exist")),
        (change(3, &Change::Create(name("b"), none)), None),
        (change(1, &Change::Create(name("b"), none)), Some("id of an earlier")),
        (change(3, &Change::Create(name("a"), none)), Some("that exists")),
        (change(1, &Change::Configure(none)), Some("does not exist")),
        (change(1, &Change::Delete), Some("does not exist")),
        (change(2, &trim(5)), None),
        (change(2, &trim(6)), Some("beyond the end")),
        (change(2, &trim(2)), Some("back")),
        (change(2, &at(5)), None),
        (change(2, &at(0)), Some("before the first")),
        (change(2, &Change::Offset("nobody".parse().unwrap(), None)), None),
        (several(&[(2, offset("any text", 1)), (0, group(Some(3)))]), None),
        (several(&[(0, Change::Extend(2))]), Some("again")),
        (several(&[(0, group(Some(2)))]), Some("id of an earlier")),
        (several(&[(0, group(Some(3))), (3, Change::Delete)]), Some("an internal stream")),
        (several(&[(0, group(Some(3))), (3, at(1))]), Some("does not exist")),
        (several(&[(0, bare)]), Some("has nothing")),
        (change(0, &producer(write)), Some("unknown")),
        (change(0, &producer(ProducerChange::Forget)), Some("unknown")),
        // A copy may be overtaken by a trim or a deletion.
        (copy(&batch(2, 1, 0)), None),
        (copy(&batch(1, 1, 0)), None),
        (copy(&batch(2, 5, 0)), Some("never appended")),
        (copy(&batch(3, 1, 0)), Some("never appended")),
        (plain_value(6, 1), Some("does not count")),
        (entry(6, KIND_CATALOG, (1, 0), &[&beginning]), Some("again")),
    ] {
        assert!(is_valid(&entry));
        let error = catalog().apply(&entry).err();
        let is_right =
            error.zip(says).is_some_and(|(it, says)| it.why.contains(says) && it.index == 6);
        assert!(is_right || error.is_none() && says.is_none(), "{says:?}: {error:?}");
    }
}

#[test]
fn a_plain_log_takes_only_values_that_continue_it() {
    assert_eq!(Catalog::plain(5, 9).apply(&plain_value(6, 9)), Ok(()));
    assert!(Catalog::plain(5, 9).apply(&plain_value(6, 10)).is_err());
    assert!(Catalog::plain(5, 1).apply(&with(&[], &[])).is_err());
}

#[test]
fn a_replay_stops_where_a_node_would() {
    let mut replay = CatalogReplay::with_head(5, Some(catalog()));
    replay.take(&change(1, &Change::Delete));
    replay.take(&entry(7, 1, (1, 0), &[]));
    assert_eq!(replay.inconsistent().map(|it| it.index), Some(6));
    assert_eq!(replay.catalog_index(), Some(6));
}

#[test]
fn sections_that_are_unknown_repeated_or_corrupt_give_no_unsound_catalog() {
    let mut pair = Pair::extended();
    pair.store("g", 1, b"members").unwrap();
    pair.init("t").unwrap();
    let step = |action: QueueAction| on("a", Action::Queue("q".parse().unwrap(), action.into()));
    let (holder, present) = (Holder::of_lease(0), [1..2, 3..4].into());
    let request = Acquisition { holder, limit: 2, lease: None, window: 1..4, present };
    pair.run("a", append(3, 0)).unwrap();
    let steps = [QueueAction::Create(Vec::new(), Vec::new()), QueueAction::Acquire(request)];
    pair.decide(&steps.map(step)).unwrap();
    let (catalog, mut bytes) = (pair.follower, Vec::new());
    catalog.encode(&mut bytes);
    let (header, bytes) = (&bytes[..72], bytes[76..].to_vec());
    let with_sections = |sections: &[u8]| {
        let length = u32::try_from(sections.len()).unwrap().to_le_bytes();
        Catalog::decode(&mut &[header, &length, sections].concat()[..])
    };
    assert!(with_sections(&bytes).as_ref() == Some(&catalog));
    for more in [&[99, 0, 0, 0, 0][..], &[1, 0, 0, 0, 0], &[6]] {
        assert_eq!(with_sections(&[&bytes, more].concat()), None);
    }
    for bit in 0..8 * bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[bit / 8] ^= 1 << (bit % 8);
        assert!(with_sections(&corrupt).is_none_or(|found| found.check().is_ok()));
        assert!(with_sections(&bytes[..bit / 8]).as_ref() != Some(&catalog));
    }
}

#[test]
fn a_catalog_of_version_3_takes_no_later_change_before_it_is_extended() {
    let offset = Offset::new(1, "", None, true);
    let group = Consumer { group: Some(Group::default()), ..Consumer::default() };
    for (id, change) in [
        (1, Change::Offset("any text".parse().unwrap(), Some(offset))),
        (0, Change::Consumer("g".parse().unwrap(), Some(group))),
        (1, Change::Owner(ClientName::ANONYMOUS)),
    ] {
        let create = Change::Create("a".parse().unwrap(), Retention::default());
        let mut catalog = Pair::of_version_3([(1, create)]).follower;
        let why = catalog.change(id, change.clone()).unwrap_err();
        assert!(why.contains("extends the catalog"), "{why}");
        catalog.change(0, Change::Extend(1)).unwrap();
        catalog.change(id, change).unwrap();
    }
}
