//! Tests of what a catalog knows to tell a retry from another request.

use super::*;
use crate::format::Receipt;

impl Pair {
    /// Sends one record of the producer 7, and returns its sequence number. No log stands behind this catalog.
    fn send_numbered(
        &mut self,
        stream: &str,
        first: u32,
        value: &str,
    ) -> Result<u64, StreamRefusal> {
        let record = NewRecord {
            key: Some("key".into()),
            time_ms: Some(self.log_ms),
            ..bytes::Bytes::from(value.to_owned()).into()
        };
        self.log_ms += 1;
        let sequence = Sequence { producer: 7, epoch: 3, first };
        let append = on(stream, produce(&[record], 0));
        let entry = self.decide_on(StreamWrite::Batch { sequence, append: &append })?;
        Ok(Receipt::of(&entry).unwrap().results().next().unwrap())
    }

    /// Carries out one operation, and returns the index of its entry.
    fn carry_out(&mut self, stream: &str, action: Action) -> u64 {
        let index = self.decide(&[on(stream, action)]).unwrap().header.index;
        self.tip.catalog.index = index;
        index
    }
}

#[test]
fn each_of_five_batches_keeps_its_checksum_from_version_6_on() {
    let mut pair = Pair::new();
    pair.carry_out("a", Action::Create(Retention::default()));
    assert_eq!(pair.send_numbered("a", 0, "old"), Ok(1));
    assert_eq!(pair.follower.version(), Version::Five);
    pair.version = 6;
    for first in 1..7 {
        assert_eq!(pair.send_numbered("a", first, &first.to_string()), Ok(u64::from(first) + 1));
        pair.check();
    }
    for first in 2..7 {
        assert_eq!(pair.send_numbered("a", first, "other"), Err(StreamRefusal::SequenceReused));
        assert_eq!(pair.send_numbered("a", first, &first.to_string()), Ok(u64::from(first) + 1));
    }
}

#[test]
fn a_table_that_is_nearly_full_has_checksums_only_for_compacted_topics() {
    let mut pair = Pair::extended();
    let compact = vec![(Compaction::POLICY.to_owned(), Some("compact".to_owned()))];
    pair.carry_out("table", Action::CreateWith(Retention::default(), compact));
    pair.carry_out("events", Action::Create(Retention::default()));
    pair.client = "c".repeat(64).parse().unwrap();
    let mut producer = 8;
    while pair.follower.room(TableKind::Producers).used <= 3 << 20 {
        pair.decide_on(StreamWrite::Register { producer }).unwrap();
        producer += 1;
    }
    for (stream, reused) in [("table", Err(StreamRefusal::SequenceReused)), ("events", Ok(1))] {
        assert_eq!(pair.send_numbered(stream, 0, "first"), Ok(1));
        assert_eq!(pair.send_numbered(stream, 0, "other"), reused);
    }
    pair.check();
}

#[test]
fn a_topic_is_told_from_the_one_that_had_its_name() {
    let mut pair = Pair::new();
    let create = Action::Partition { count: 2, create: Some(Retention::default()) };
    let check = |pair: &Pair, index| {
        pair.check();
        pair.follower.check_exists_since(&"a:1".parse().unwrap(), index)
    };
    pair.carry_out("a", create.clone());
    let old = pair.carry_out("a:1", append(1, 0));
    pair.version = 6;
    pair.carry_out("other", append(1, 0));
    assert_eq!(check(&pair, old), Ok(()));
    pair.carry_out("a", Action::Delete);
    assert_eq!(check(&pair, old), Err(StreamRefusal::NotFound));
    let new = pair.carry_out("a", create);
    assert_eq!(check(&pair, old), Err(StreamRefusal::Recreated));
    assert_eq!(check(&pair, new), Ok(()));
}
