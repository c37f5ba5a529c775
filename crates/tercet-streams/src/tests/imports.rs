//! Tests of a leader's decisions on the import of the topic `t`.

use std::ops::Range;

use super::transactions::OVER;
use super::*;
use crate::ImportAction::{Append, Begin, Finish};
use crate::StreamRefusal::{Conflict, Importing, Invalid, NotFound};
use crate::format::EntryBody;
use crate::format::kafka::{BatchWriter, IMPORTED_SEQS_MAX};

const CAUGHT_UP: CaughtUp = CaughtUp { time_ms: 9, tombstone_ms: 8 };

const LIMITS: ImportLimits =
    ImportLimits { record_bytes_max: 8, plain_bytes_max: 1 << 10, zeroes_missing_times: false };

/// Returns a batch of Kafka that covers `seqs`, and has records with these numbers, times and sizes.
fn encoded(seqs: Range<u64>, records: &[(u64, i64, usize)], attributes: i16) -> bytes::Bytes {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::begin(&mut bytes, seqs.start);
    for &(seq, time_ms, size) in records {
        writer.push(&mut bytes, (seq, time_ms), [None, Some(&vec![0; size])], std::iter::empty());
    }
    writer.end(&mut bytes, seqs.end, attributes);
    bytes.into()
}

pub(super) fn batch(seqs: Range<u64>, held: &[u64], time_ms: i64) -> Option<ImportedBatch> {
    let records = Vec::from_iter(held.iter().map(|seq| (*seq, time_ms, 1)));
    ImportedBatch::check(encoded(seqs, &records, 0), 0, &LIMITS).ok()?
}

/// Returns a part that covers `seqs`. Each batch reaches from its first record to its last.
fn part(seqs: Range<u64>, batches: &[&[u64]]) -> ImportAction {
    let batch = |held: &&[u64]| batch(held[0]..held[held.len() - 1] + 1, held, 7).unwrap();
    let (batches, caught_up) = (batches.iter().map(batch).collect(), Some(CAUGHT_UP));
    Append(ImportedPart { first_seq: seqs.start, batches, next_seq: seqs.end, caught_up })
}

fn step(stream: &str, action: ImportAction) -> Operation {
    on(stream, Action::Import(action.into()))
}

fn begin(stream: &str) -> Operation {
    step(stream, Begin("source".into()))
}

fn create(stream: &str, count: u32) -> Operation {
    on(stream, Action::Partition { count, create: Some(Retention::default()) })
}

fn grow(count: u32) -> Operation {
    on("t", Action::Partition { count, create: None })
}

impl Pair {
    /// Returns a pair that imports two partitions. The first has the records 2 and 3.
    fn importing() -> Self {
        let mut pair = Self::extended();
        pair.accepts(&[create("t", 2), begin("t"), step("t", part(1..4, &[&[2, 3]]))]);
        pair
    }

    #[track_caller]
    fn accepts(&mut self, operations: &[Operation]) -> Entry {
        let entry = self.decide(operations).unwrap();
        self.check();
        entry
    }

    /// Checks that a request is refused and changes nothing. For `Invalid`, a part of the text must match.
    #[track_caller]
    fn refuses(&mut self, operations: &[Operation], wanted: &StreamRefusal) {
        let before = self.tip.catalog.clone();
        match (self.decide(operations).unwrap_err(), wanted) {
            (Invalid(text), Invalid(part)) => assert!(text.contains(part), "{text}"),
            (found, _) => assert_eq!(found, *wanted),
        }
        assert!(before == self.tip.catalog);
    }

    fn import(&self, stream: &str) -> Option<&ImportInfo> {
        self.follower.import_of(&stream.parse().unwrap())
    }
}

#[test]
fn only_an_unused_topic_begins_an_import() {
    let mut pair = Pair::new();
    pair.accepts(&[create("t", 2), create("used", 2), create("added", 1)]);
    pair.accepts(&[on("used:1", append(1, 1))]);
    let by = pair.init("id").unwrap();
    pair.transact("id", TransactionStep::Add(by, OVER, vec!["added".parse().unwrap()])).unwrap();
    for (operation, why) in [
        (begin("missing"), NotFound),
        (begin("default"), Invalid("in use")),
        (begin("used"), Invalid("in use")),
        (begin("added"), Invalid("in use")),
        (begin("t:1"), Invalid("whole topic")),
        (step("t", Begin(String::new())), Invalid("1 to 255")),
        (step("t", Begin("s".repeat(256))), Invalid("1 to 255")),
        (step("t", part(1..2, &[&[1]])), Invalid("not being imported")),
        (step("t", Finish(vec![1, 1])), Invalid("not being imported")),
    ] {
        pair.refuses(&[operation], &why);
    }
    pair.accepts(&[step("t", Begin("s".repeat(255)))]);
}

#[test]
fn an_importing_topic_takes_only_the_parts_that_continue_it() {
    let mut pair = Pair::importing();
    let falls = || Invalid("fall, or are too high");
    for (operation, why) in [
        (on("t", append(1, 1)), Importing),
        (on("t:1", produce(&[NewRecord::default()], 0)), Importing),
        (step("t", Begin("other".into())), Invalid("in use")),
        (step("t", part(1..4, &[&[2, 3]])), Conflict { next_seq: 4 }),
        (step("t", part(5..6, &[&[5]])), Conflict { next_seq: 4 }),
        (step("t", part(Range { start: 4, end: 3 }, &[])), falls()),
        (step("t", part(4..6, &[&[3, 4]])), falls()),
        (step("t", part(4..6, &[&[5, 6]])), falls()),
        (step("t", part(4..9, &[&[4, 6], &[5]])), falls()),
        (step("t", part(4..5 + IMPORTED_PART_SEQS_MAX, &[])), falls()),
        (step("t", Finish(vec![4])), Invalid("other ends")),
        (step("t", Finish(vec![3, 1])), Invalid("other ends")),
        (step("t:1", Finish(vec![1])), Invalid("whole topic")),
    ] {
        pair.refuses(&[operation], &why);
    }
    pair.accepts(&[on("t", Action::Trim(TrimTo::Keep(2)))]);
    pair.accepts(&[begin("t"), step("t", part(4..7, &[&[4, 6]]))]);
    pair.refuses(&[on("t", Action::Trim(TrimTo::Keep(2)))], &Invalid("gaps of an import"));
    // No marker may follow the abort of a transaction that has added it.
    let by = pair.init("id").unwrap();
    pair.transact("id", TransactionStep::Add(by, OVER, vec!["t".parse().unwrap()])).unwrap();
    pair.transact("id", TransactionStep::End(by, OVER, false)).unwrap();
    pair.accepts(&[step("t", Finish(vec![7, 1]))]);
}

#[test]
fn the_spans_of_a_part_are_contiguous_and_the_catalog_knows_its_last_gap() {
    let (wide, most) = (IMPORTED_SEQS_MAX, BatchWriter::SEQS_MAX);
    // The part, the length and the records of each span, and the number after the last gap.
    for (action, spans, gap_seq) in [
        (part(1..1, &[]), vec![], 0),
        (part(1..4, &[&[1, 2], &[3]]), vec![(2, 2), (1, 1)], 0),
        (part(1..6, &[&[3, 4], &[5]]), vec![(4, 2), (1, 1)], 3),
        (part(1..5, &[&[1, 3], &[4]]), vec![(3, 2), (1, 1)], 4),
        (part(1..5, &[&[1]]), vec![(1, 1), (3, 0)], 5),
        (part(1..wide + 1, &[&[wide]]), vec![(wide, 1)], wide),
        (part(1..wide + 2, &[&[wide + 1]]), vec![(wide, 0), (1, 1)], wide + 1),
        (part(1..most + 2, &[]), vec![(most, 0), (1, 0)], most + 2),
    ] {
        let mut pair = Pair::extended();
        let entry = pair.accepts(&[create("t", 1), begin("t"), step("t", action)]);
        let batches = EntryBody::of(&entry).unwrap().batches();
        let found = batches.map(|it| (u64::from(it.span.count), it.new_records()));
        assert_eq!(Vec::from_iter(found), spans);
        let row =
            ImportInfo { source: "source".into(), gap_seq, caught_up: CAUGHT_UP, final_seq: None };
        assert_eq!(pair.import("t"), Some(&row));
    }
}

#[test]
fn all_partitions_of_a_topic_are_importing_or_none() {
    let mut pair = Pair::importing();
    pair.accepts(&[grow(3), step("t:2", part(1..9, &[&[5]]))]);
    pair.refuses(&[on("t:2", append(1, 1))], &Importing);
    pair.refuses(&[step("t", Finish(vec![4, 1]))], &Invalid("other ends"));
    let finish = || step("t", Finish(vec![4, 1, 9]));
    pair.accepts(&[finish(), grow(4), on("t:2", append(1, 1)), on("t:3", append(1, 1))]);
    pair.accepts(&[finish()]);
    let ends = ["t", "t:1", "t:2", "t:3"].map(|it| pair.import(it).and_then(|it| it.final_seq));
    assert_eq!(ends, [Some(4), Some(1), Some(9), None]);
    assert_eq!(pair.follower.partitions_of("t")[2].next_seq, 10);
    pair.refuses(&[step("t", part(4..5, &[&[4]]))], &Invalid("finished"));
    pair.refuses(&[begin("t")], &Invalid("in use"));
    pair.accepts(&[on("t", Action::Delete), create("t", 1), begin("t")]);
}

/// A follower applies the changes of an entry before its batches. It must still get the leader's catalog.
#[test]
fn each_order_of_operations_is_refused_or_applied_alike() {
    let compact = vec![(Compaction::POLICY.to_owned(), Some("compact".to_owned()))];
    let all = [
        create("t", 1),
        grow(3),
        begin("t"),
        step("t", part(1..3, &[])),
        step("t", part(4..7, &[&[5]])),
        step("t:1", part(1..2, &[&[1]])),
        step("t", Finish(vec![4, 1])),
        step("t", Finish(vec![7, 1])),
        on("t", append(1, 1)),
        on("t", Action::Trim(TrimTo::Keep(0))),
        on("t", Action::Settings(compact)),
        on("t", Action::Compact),
        on("t", Action::Delete),
    ];
    let (importing, count) = (Pair::importing().follower, all.len());
    for start in [begun(), importing] {
        for number in 0..count.pow(4) {
            let (tip, follower) = (Tip::new(start.clone()), start.clone());
            let mut pair = Pair { tip, follower, ..Pair::extended() };
            let operations = [0, 1, 2, 3].map(|at| all[number / count.pow(at) % count].clone());
            let _ = pair.decide(&operations);
            pair.check();
        }
    }
    let (mut pair, gap) = (Pair::importing(), || step("t", part(4..7, &[])));
    pair.refuses(&[gap(), step("t", Finish(vec![7, 1]))], &Invalid("before the appends"));
    pair.refuses(&[gap(), on("t", Action::Trim(TrimTo::Keep(0)))], &Invalid("before the appends"));
}

#[test]
fn an_importing_topic_is_compacted_once_a_client_has_asked() {
    let compact = vec![(Compaction::POLICY.to_owned(), Some("compact".to_owned()))];
    let runs = |pair: &Pair| {
        let catalog = &pair.follower;
        ["t", "t:1"].map(|it| catalog.compaction_of(catalog.find(it).unwrap().1).is_some())
    };
    for last in [on("t", Action::Compact), step("t", Finish(vec![4, 2]))] {
        let mut pair = Pair::importing();
        let keyless = step("t:1", part(1..2, &[&[1]]));
        pair.accepts(&[on("t", Action::Settings(compact.clone())), keyless]);
        assert_eq!(runs(&pair), [false; 2]);
        pair.accepts(&[last]);
        assert_eq!(runs(&pair), [true; 2]);
    }
}

#[test]
fn a_follower_refuses_an_entry_that_mixes_imported_records_with_others() {
    let (mut open, mut importing) = (Pair::extended(), Pair::extended());
    open.accepts(&[create("t", 1)]);
    importing.accepts(&[create("t", 1), begin("t")]);
    let mut others = [importing.follower.clone(), open.follower.clone()];
    let batches = vec![batch(1..2, &[1], 0).unwrap()];
    let part = ImportedPart { first_seq: 1, batches, next_seq: 2, caught_up: None };
    let entries =
        [open.accepts(&[on("t", append(1, 1))]), importing.accepts(&[step("t", Append(part))])];
    for (catalog, entry) in others.iter_mut().zip(&entries) {
        assert!(catalog.apply(entry).unwrap_err().why.contains("mixes"));
    }
}

#[test]
fn a_batch_is_refused_for_the_first_wanted_record_that_cannot_be_kept() {
    use ImportError::{BatchTooLarge, Corrupt, NoTime, OldFormat, RecordTooLarge};
    let check = |bytes, from, zeroes_missing_times| {
        let limits = ImportLimits { zeroes_missing_times, ..LIMITS };
        let mut found = Vec::new();
        let batch = ImportedBatch::check(bytes, from, &limits)?;
        batch.iter().for_each(|it| it.for_each(&mut |it| found.push((it.seq, it.time_ms))));
        Ok(found)
    };
    let three = encoded(1..9, &[(2, 5, 9), (4, -1, 8), (6, i64::MAX, 0)], 1);
    let (last, wide) = ((6, i64::MAX.cast_unsigned()), IMPORTED_SEQS_MAX);
    let mut old = three.to_vec();
    old[format::kafka::VERSION_AT] = 1;
    let sparse = encoded(1..3 * wide, &[(2, 0, 0), (wide + 1, 0, 0), (wide + 2, 0, 0)], 0);
    let high = IMPORTED_OFFSET_MAX + 1;
    for (bytes, from, zeroes, wanted) in [
        (three.clone(), 1, true, Err(RecordTooLarge(1, 9))),
        (three.clone(), 2, false, Err(NoTime(3))),
        (three.clone(), 2, true, Ok(vec![(4, 0), last])),
        (three.clone(), 4, false, Ok(vec![last])),
        (three.clone(), 6, false, Ok(vec![])),
        (three.slice(..three.len() - 1), 6, false, Err(Corrupt)),
        (old.into(), 0, false, Err(OldFormat)),
        (encoded(1..2, &[(1, 0, 2_000)], 1), 0, false, Err(BatchTooLarge(1, 1024))),
        (encoded(1..3, &[(2, 0, 0), (1, 0, 0)], 0), 0, false, Err(Corrupt)),
        (encoded(1..3, &[(3, 0, 0)], 0), 0, false, Err(Corrupt)),
        (encoded(1..2, &[(1, 0, 0)], format::kafka::CONTROL), 0, false, Err(Corrupt)),
        (encoded(high..high + 1, &[(high, 0, 0)], 0), 0, false, Err(Corrupt)),
        (sparse.clone(), 0, false, Ok(vec![(2, 0), (wide + 1, 0)])),
        (sparse, wide + 1, false, Ok(vec![(wide + 2, 0)])),
    ] {
        assert_eq!(check(bytes, from, zeroes), wanted, "from {from}");
    }
}
