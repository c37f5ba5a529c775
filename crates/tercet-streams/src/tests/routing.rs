//! Steps that name a whole topic. The topic has four partitions. The keys `coffee` and `cocoa` hash to
//! partition 0, `k1` and `k2` to 1, and `milk` to 3.

use super::*;
use crate::format::{Receipt, digest_of};
use crate::leader::routing;

/// Returns a pair with the topics `orders` and `prices`, which have four partitions. `prices` is compacted.
fn with_topics() -> Pair {
    let mut pair = Pair::extended();
    let create = Action::Partition { count: 4, create: Some(Retention::default()) };
    let compact = vec![(Compaction::POLICY.to_owned(), Some("compact".to_owned()))];
    let steps = [
        on("orders", create.clone()),
        on("prices", create),
        on("prices", Action::Settings(compact)),
    ];
    pair.decide(&steps).unwrap();
    pair
}

fn on_topic(topic: &str, action: Action) -> Operation {
    Operation { reach: Reach::Topic, ..on(topic, action) }
}

fn values(keys: &[&'static str]) -> Action {
    let record = |key: &&'static str| NewRecord {
        key: Some((*key).into()),
        value: Some("value".into()),
        ..NewRecord::default()
    };
    Action::Append { records: keys.iter().map(record).collect(), expect_next: None }
}

/// Returns the tombstones of keys in `prices`, each with the partitions in which a search has found it.
fn tombstones(keys: &[(&'static str, &[u32])]) -> Operation {
    let mut records = Vec::new();
    let mut live_keys = Vec::new();
    for (record, (key, partitions)) in (0..).zip(keys) {
        records.push(NewRecord { key: Some((*key).into()), ..NewRecord::default() });
        live_keys.extend(partitions.iter().map(|number| LiveKey { record, partition: *number }));
    }
    let append = on("prices", Action::Append { records, expect_next: None });
    Operation { reach: Reach::Searched(live_keys), ..append }
}

/// Commits a request, and returns the partition and the number of each result.
fn route(pair: &mut Pair, operations: &[Operation]) -> Result<Vec<(u32, u64)>, StreamRefusal> {
    let write = StreamWrite::Operations { operations: &operations.into(), is_remembered: true };
    assert!(routing::is_needed(&pair.tip.catalog, &write));
    let lead = pair.lead();
    let origin = Origin { client: &pair.client, label: b"\x02\x01k" };
    let cut_all = |catalog: &Catalog, id, _| Ok(catalog.extent(id).end());
    let new = match routing::entry(&mut pair.tip, &lead, origin, &write, &cut_all) {
        Ok(new) => new,
        Err(NoEntry::Stream(error)) => return Err(error.why),
        Err(NoEntry::NotReady) => unreachable!("each cut is known"),
    };
    let entry = pair.commit(&new);
    pair.check();
    let receipt = Receipt::of(&entry).unwrap();
    assert_eq!(receipt.digest, digest_of(operations), "a retry would not be recognised");
    let results = Placed::from_results(&Vec::from_iter(receipt.results()), operations.len());
    Ok(results.unwrap().iter().map(|result| (result.partition.unwrap(), result.number)).collect())
}

fn records(pair: &Pair, topic: &str) -> Vec<u64> {
    pair.follower.partitions_of(topic).iter().map(StreamInfo::records).collect()
}

#[test]
fn a_key_reaches_its_partition() {
    let mut pair = with_topics();
    let request = [
        on_topic("orders", values(&["milk"])),
        on("orders", values(&["milk"])),
        on_topic("orders", values(&["k1", "k2"])),
        on_topic("orders", append(1, 1)),
    ];
    assert_eq!(route(&mut pair, &request), Ok(vec![(3, 1), (0, 1), (1, 1), (0, 2)]));
    assert_eq!(records(&pair, "orders"), [2, 2, 0, 1]);

    let spread = route(&mut pair, &[on_topic("orders", values(&["k1", "milk"]))]);
    assert_eq!(spread, Err(PartitionRefusal::SpreadKeys.into()));
}

#[test]
fn a_number_or_a_count_needs_one_partition() {
    let mut pair = with_topics();
    let consumer: ConsumerName = "billing".parse().unwrap();
    let note = String::new();
    for action in [
        Action::Append { records: vec![NewRecord::default()], expect_next: Some(1) },
        Action::Trim(TrimTo::Before(1)),
        Action::Trim(TrimTo::Keep(5)),
        Action::Position { consumer, next_seq: Some(1), expect_seq: None, note, purged_seq: None },
    ] {
        let why = route(&mut pair, &[on_topic("orders", action)]).unwrap_err();
        assert!(why.to_string().ends_with("from orders:0 to orders:3"), "{why}");
    }
}

#[test]
fn a_trim_of_everything_covers_the_widest_topic() {
    let mut pair = with_topics();
    pair.decide(&[on("orders", Action::Partition { count: PARTITIONS_MAX, create: None })])
        .unwrap();
    pair.decide(&[on("orders", append(2, 1)), on("orders:999", append(3, 1))]).unwrap();
    let trim = on_topic("orders", Action::Trim(TrimTo::Keep(0)));
    assert!(matches!(route(&mut pair, &vec![trim.clone(); 3]), Err(StreamRefusal::Invalid(_))));
    assert_eq!(route(&mut pair, &[trim]), Ok(vec![(0, 3)]));
    assert_eq!(records(&pair, "orders").iter().sum::<u64>(), 0);
}

#[test]
fn a_tombstone_goes_where_its_key_was_found() {
    for topic in ["prices", "orders"] {
        let unsearched = on_topic(topic, tombstones(&[("coffee", &[])]).action);
        let refusal = route(&mut with_topics(), &[unsearched]);
        assert_eq!(refusal, Err(PartitionRefusal::Unsearched.into()));
    }

    for (keys, partition, counts) in [
        (&[("coffee", &[][..])][..], 0, [1, 0, 0, 0]),
        (&[("coffee", &[3])], 3, [0, 0, 0, 1]),
        (&[("coffee", &[3, 0, 1])], 0, [1, 1, 0, 1]),
        (&[("coffee", &[3]), ("cocoa", &[2, 3])], 0, [2, 0, 1, 2]),
        (&[("coffee", &[7])], 0, [1, 0, 0, 0]),
    ] {
        let mut pair = with_topics();
        assert_eq!(route(&mut pair, &[tombstones(keys)]), Ok(vec![(partition, 1)]), "{keys:?}");
        assert_eq!(records(&pair, "prices"), counts, "{keys:?}");
    }
}

#[test]
fn partitions_are_counted_from_any_name_of_their_topic() {
    let mut pair = with_topics();
    let count_of =
        |pair: &Pair, name: &str| pair.tip.catalog.partition_count(&name.parse().unwrap());
    assert_eq!([count_of(&pair, "order"), count_of(&pair, "default")], [0, 1]);
    for count in [5, 11, 100] {
        pair.decide(&[on("orders", Action::Partition { count, create: None })]).unwrap();
        assert_eq!([count_of(&pair, "orders"), count_of(&pair, "orders:3")], [count; 2]);
    }
}
