//! Tables of what retention removes, in both encodings. The log has 20 requests of 10 records each.

use std::time::Duration;

use tercet_wal::{EntryPlace, KIND_RECORDS, MemFile};

use super::situation::{SEGMENT, Situation, Tweak};
use super::*;
use crate::format::Receipt;
use crate::index::StreamIndex;
use crate::leader::draft::Draft;
use crate::leader::expiry::Expiry;
use crate::leader::plain_trims;
use crate::leader::view::MemberWait;

const NONE: Retention = Retention { age: None, bytes: None, records: None };

const fn age(ms: u64) -> Retention {
    Retention { age: Some(Duration::from_millis(ms)), ..NONE }
}

const fn bytes(bytes: u64) -> Retention {
    Retention { bytes: Some(bytes), ..NONE }
}

const fn records(records: u64) -> Retention {
    Retention { records: Some(records), ..NONE }
}

/// Returns a log whose entries 2 to 21 have the records of a stream, each with a size of about a segment.
fn with_stream(stream: &str, limits: Retention) -> (Pair, Situation, StreamIndex<MemFile>) {
    let (mut pair, mut index) = (Pair::new(), StreamIndex::new(7, 1));
    let mut entries = vec![entry(1, KIND_CATALOG, (1, 0), &[])];
    for at in 2..=21 {
        pair.log_ms = at;
        let mut operations = vec![on(stream, append(10, 960))];
        operations
            .extend((stream != DEFAULT_STREAM).then(|| on(stream, Action::Configure(limits))));
        let entry = pair.decide(&operations).unwrap();
        index.add(&entry, EntryPlace { index: at, offset: 0, bytes: 0 }, &pair.follower, u64::MAX);
        entries.push(entry);
    }
    pair.tip.catalog.index = 21;
    let mut at = Situation::new(pair.follower.clone(), entries);
    at.node.retention = limits;
    (pair, at, index)
}

/// Runs a round, and returns whether it has searched.
fn expire(
    expiry: &mut Expiry<MemFile>,
    pair: &mut Pair,
    at: &Situation,
    index: &StreamIndex<MemFile>,
) -> bool {
    expiry.plan(&at.view(), Some(index));
    let Some(mut job) = expiry.take_job() else { return false };
    job.run();
    let lead = Lead { log_ms: at.node.log_ms, ..pair.lead() };
    let mut draft = Draft::new(&mut pair.tip, Receipt::own(0), &lead);
    expiry.add_cuts(job, &mut draft);
    draft.finish().is_ok()
}

#[test]
fn expiry_keeps_what_the_limits_allow() {
    for (stream, limits, first_seq) in [
        ("a", NONE, 1),
        ("a", records(200), 1),
        ("a", records(35), 166),
        ("default", records(35), 161),
        ("a", age(3), 161),
        ("a", age(100), 1),
        ("a", bytes(2 * SEGMENT), 181),
        ("default", bytes(1), 191),
        ("a", Retention { records: Some(100), ..age(3) }, 161),
    ] {
        let (mut pair, at, index) = with_stream(stream, limits);
        expire(&mut Expiry::new(), &mut pair, &at, &index);
        let cut = pair.tip.catalog.find(stream).unwrap().1.extent.cut;
        assert_eq!(cut.first_seq, first_seq, "{stream} with {limits:?}");
    }
}

#[test]
fn a_size_that_a_kafka_client_has_set_keeps_the_newest_batch() {
    for (is_of_kafka, limits, first_seq) in [
        (false, bytes(1), 201),
        (true, bytes(1), 191),
        (true, bytes(2 * SEGMENT), 181),
        (true, Retention { age: Some(Duration::from_millis(1)), ..bytes(1) }, 201),
    ] {
        let (mut pair, mut at, index) = with_stream("a", bytes(2 * SEGMENT));
        let changes = vec![("retention.bytes".to_owned(), is_of_kafka.then(|| "1".to_owned()))];
        let settings = Action::Settings(changes);
        pair.decide(&[on("a", Action::Configure(limits)), on("a", settings)]).unwrap();
        (at.catalog, at.node.log_ms) = (pair.follower.clone(), 30);
        expire(&mut Expiry::new(), &mut pair, &at, &index);
        assert_eq!(pair.tip.catalog.find("a").unwrap().1.extent.cut.first_seq, first_seq);
    }
}

#[test]
fn a_round_waits_for_the_last_one_and_for_a_whole_index() {
    let (mut pair, mut at, index) = with_stream("a", records(35));
    let (mut expiry, mut with_gap) = (Expiry::new(), StreamIndex::new(7, 21));
    with_gap.refresh(2, [].into());
    assert!(!expire(&mut Expiry::new(), &mut pair, &at, &with_gap));
    assert!(expire(&mut expiry, &mut pair, &at, &index));
    at.node.now += Duration::from_secs(1);
    assert!(!expire(&mut expiry, &mut pair, &at, &index), "its entry is not applied");
    expiry.take_back(21);
    assert!(expire(&mut expiry, &mut pair, &at, &index));
}

#[test]
fn a_plain_log_is_trimmed_when_enough_is_gained() {
    let table: [(Retention, Tweak<'_>, Option<u64>); 11] = [
        (NONE, &|_| {}, None),
        (records(195), &|_| {}, None),
        (records(185), &|_| {}, None),
        (records(35), &|_| {}, Some(16)),
        (records(u64::MAX), &|_| {}, None),
        (age(3), &|_| {}, Some(16)),
        (bytes(22 * SEGMENT), &|_| {}, None),
        (bytes(10 * SEGMENT), &|_| {}, Some(13)),
        (records(35), &|at| at.node.slowest = 5, Some(5)),
        (records(35), &|at| (at.node.slowest, at.node.is_full) = (5, true), Some(16)),
        (records(35), &|at| at.node.is_trimming = true, None),
    ];
    for (limits, change, last) in table {
        let entries = (1..=20).map(|at| entry(at, KIND_RECORDS, (10 * at - 9, 10), &[])).collect();
        let mut at = Situation::new(Catalog::plain(0, 1), entries);
        at.catalog.skip_plain(20, 1..201);
        at.node.retention = limits;
        change(&mut at);
        let (mut check_at, mut wait) = (Duration::ZERO, MemberWait::default());
        assert_eq!(plain_trims::plan(&at.view(), &mut check_at, &mut wait), last, "{limits:?}");
        let again = plain_trims::plan(&at.view(), &mut check_at, &mut wait);
        assert_eq!(
            again,
            last.filter(|_| limits.bytes.is_some()),
            "only the size counts all the time"
        );
    }
}

#[test]
fn a_change_fails_unless_the_limits_are_those_that_it_expects() {
    let mut pair = Pair::new();
    pair.decide(&[on("s", Action::Create(records(10)))]).unwrap();
    let mut change = |limit, retention, is_compacted| {
        let expected = Some(Box::new(ExpectedSettings { retention, is_compacted }));
        let operation = Operation { expected, ..on("s", Action::Configure(records(limit))) };
        pair.decide(&[operation]).is_ok()
    };
    assert!(!change(20, records(0), None));
    assert!(!change(20, age(5), None));
    assert!(!change(20, records(10), Some(true)));
    assert!(change(0, records(10), Some(false)));
    assert!(!change(20, records(10), None));
    assert!(change(20, records(0), None));
}
