//! Tests of a leader's decisions on the batches of idempotent producers.

use super::*;
use crate::catalog::{Extent, ProducerChange, Written};
use crate::format::{Receipt, Span};

const MINUTE_MS: u64 = 60_000;

impl Pair {
    fn register(&mut self, producer: u64) -> Result<(), StreamRefusal> {
        self.decide_on(StreamWrite::Register { producer }).map(drop)
    }

    /// Appends two records, and returns the sequence number of the first.
    fn write(
        &mut self,
        stream: &str,
        (producer, epoch, first): (u64, u16, u32),
    ) -> Result<u64, StreamRefusal> {
        let batch = Sequence { producer, epoch, first };
        let entry = self
            .decide_on(StreamWrite::Batch { sequence: batch, append: &on(stream, append(2, 0)) })?;
        Ok(Receipt::of(&entry).unwrap().results().next().unwrap())
    }

    fn change(&mut self, steps: &[(&str, Action)]) -> Result<(), StreamRefusal> {
        let operations: Vec<_> = steps.iter().map(|(name, it)| on(name, it.clone())).collect();
        self.decide(&operations).map(drop)
    }
}

/// Returns a catalog of version 3. To each stream, the producer 7 has written batches of two records in the epoch 3,
/// which begin with these numbers.
fn catalog_of_version_3(streams: &[&str], firsts: &[u32]) -> Catalog {
    let mut catalog = begun();
    let of_producer = |change| Change::Producer((ClientName::ANONYMOUS, 7), change);
    let added = ProducerChange::Add { log_ms: 1, is_registered: true };
    catalog.change(DEFAULT_ID, of_producer(added)).unwrap();
    for stream in streams {
        let stream: Name = stream.parse().unwrap();
        let id = catalog.next_id;
        catalog.change(id, Change::Create(stream.clone(), Retention::default())).unwrap();
        for &first in firsts {
            let Extent { next_seq: first_seq, total_bytes: bytes_before, .. } = catalog.extent(id);
            let batch = Written { first, count: 2, first_seq, checksum: None };
            let write =
                ProducerChange::Write { log_ms: 1, stream: stream.clone(), epoch: 3, batch };
            catalog.change(DEFAULT_ID, of_producer(write)).unwrap();
            let span = Span { stream: id, first_seq, count: 2, log_ms: 1, bytes_before };
            catalog.append(&span, 100, 1).unwrap();
        }
    }
    catalog
}

#[test]
fn a_batch_is_the_next_one_or_one_of_the_last_five() {
    let mut pair = Pair::extended();
    pair.register(7).unwrap();
    assert_eq!(pair.write("a", (7, 0, 2)), Err(StreamRefusal::OutOfOrder { expected: 0 }));
    for batch in (0..6).chain(1..6) {
        assert_eq!(pair.write("a", (7, 0, 2 * batch)), Ok(u64::from(2 * batch + 1)));
    }
    pair.register(7).unwrap();
    for first in [0, 11, 14] {
        assert_eq!(pair.write("a", (7, 0, first)), Err(StreamRefusal::OutOfOrder { expected: 12 }));
    }
    assert_eq!(pair.write("a", (7, 1, 12)), Err(StreamRefusal::OutOfOrder { expected: 0 }));
    assert_eq!(pair.write("a", (7, 1, 0)), Ok(13));
    assert_eq!(pair.write("a", (7, 0, 12)), Err(StreamRefusal::StaleEpoch));
    assert_eq!(pair.write("a:1", (7, 1, 0)), Err(StreamRefusal::NotFound));
    pair.client = "other".parse().unwrap();
    assert_eq!(pair.write("a", (7, 1, 0)), Ok(15), "it has its own producers");
    pair.check();
}

#[test]
fn a_forgotten_producer_starts_anywhere_and_sequences_wrap() {
    let mut pair = Pair::new();
    pair.register(7).unwrap();
    pair.log_ms += 24 * 60 * MINUTE_MS;
    pair.register(8).unwrap();
    assert!(pair.write("a", (7, 0, 40)).is_err());
    pair.log_ms += 1;
    pair.register(9).unwrap();
    assert_eq!(pair.write("a", (7, 0, u32::MAX >> 1)), Ok(1));
    assert_eq!(pair.write("a", (7, 0, 1)), Ok(3));
    assert_eq!(pair.write("b", (7, 0, 40)), Ok(1));
    pair.check();
}

#[test]
fn one_client_leaves_room_and_idle_producers_give_theirs() {
    let mut pair = Pair::new();
    pair.client = "c".repeat(64).parse().unwrap();
    let count = (0..).take_while(|id| pair.register(*id).is_ok()).count();
    assert_eq!(count, (4 << 20) / 8 * 7 / 86);
    let refused = (0..10).find(|id| pair.write("a", (*id, 0, 0)).is_err()).unwrap();
    assert_eq!(pair.write("a", (refused, 0, 0)), Err(StreamRefusal::TooManyProducers));
    let greedy = std::mem::replace(&mut pair.client, "other".parse().unwrap());
    pair.register(1).unwrap();
    (pair.client, pair.log_ms) = (greedy, pair.log_ms + 11 * MINUTE_MS);
    assert_eq!(pair.write("a", (refused, 0, 2)), Err(StreamRefusal::OutOfOrder { expected: 0 }));
    assert_eq!(pair.write("a", (refused, 0, 0)), Ok(2 * refused + 1));
    pair.check();
}

#[test]
fn a_stream_that_is_created_again_takes_any_first_sequence() {
    let create = [("a", Action::Partition { count: 2, create: Some(Retention::default()) })];
    for (stream, restart) in [("a", 0), ("a", 6), ("a:1", 0), ("a:1", 6)] {
        let mut pair = Pair::new();
        pair.register(7).unwrap();
        assert_eq!(pair.write("other", (7, 0, 0)), Ok(1));
        let bytes = pair.follower.producers.usage.bytes();
        for first in [0, restart] {
            pair.change(&create).unwrap();
            for at in [0, 2, 4] {
                assert_eq!(pair.write(stream, (7, 0, first + at)), Ok(u64::from(at + 1)));
            }
            assert_eq!(pair.follower.find(stream).unwrap().1.extent.next_seq, 7);
            let fails = [("a", Action::Delete), ("none", Action::Delete)];
            assert_eq!(pair.change(&fails), Err(StreamRefusal::NotFound));
            pair.check();
            pair.change(&[("a", Action::Delete)]).unwrap();
            assert_eq!(pair.follower.producers.usage.bytes(), bytes);
        }
        assert_eq!(pair.write("other", (7, 0, 0)), Ok(1), "it is still a repetition");
        pair.check();
    }
}

#[test]
fn an_old_catalog_loses_the_batches_of_deleted_streams() {
    let mut catalog = catalog_of_version_3(&["gone", "again", "kept"], &[0]);
    let encode = |catalog: &Catalog| {
        let mut streams = Vec::new();
        catalog.encode(&mut streams);
        let producers = streams.split_off(streams.len() - 8 - catalog.producers.usage.bytes());
        (streams, producers)
    };
    let (_, stale_producers) = encode(&catalog);
    catalog.change(1, Change::Delete).unwrap();
    catalog.change(2, Change::Delete).unwrap();
    catalog.change(4, Change::Create("again".parse().unwrap(), Retention::default())).unwrap();
    let (streams, _) = encode(&catalog);
    let bytes = [streams, stale_producers].concat();
    assert!(Catalog::decode(&mut &bytes[..]) == Some(catalog));
}

#[test]
fn an_upgrade_keeps_the_windows() {
    let firsts = [u32::MAX / 2 - 2, u32::MAX / 2, 1];
    let mut pair = Pair::with_catalog(catalog_of_version_3(&["a"], &firsts));
    assert_eq!(pair.write("a", (7, 3, 9)), Err(StreamRefusal::OutOfOrder { expected: 3 }));
    pair.check();
    assert_eq!(pair.write("a", (7, 3, u32::MAX / 2)), Ok(3));
    assert!(pair.follower.is_extended());
    pair.check();
}

#[test]
fn a_thousand_producers_fit_on_a_hundred_partitions_and_then_the_idlest_goes() {
    let mut pair = Pair::extended();
    let create = Action::Partition { count: 100, create: Some(Retention::default()) };
    pair.change(&[("a", create)]).unwrap();
    let streams: Vec<_> = pair.follower.list("").take(100).map(|it| it.name.to_string()).collect();
    let fill = |pair: &mut Pair, id| {
        pair.log_ms += 1;
        streams.iter().try_for_each(|stream| pair.write(stream, (id, 0, 0)).map(drop))
    };
    pair.client = "neighbour".parse().unwrap();
    fill(&mut pair, 0).unwrap();
    let neighbour = std::mem::replace(&mut pair.client, "greedy".parse().unwrap());
    let count = (0..).take_while(|id| fill(&mut pair, *id).is_ok()).count() as u64;
    assert!((1000..1200).contains(&count), "{count}");
    assert_eq!(fill(&mut pair, count), Err(StreamRefusal::TooManyProducers));
    pair.log_ms += MINUTE_MS;
    fill(&mut pair, count + 1).unwrap();
    let knows =
        |pair: &Pair, client: &ClientName, id| pair.follower.producers.knows(&(client.clone(), id));
    assert!(!knows(&pair, &pair.client, 0) && knows(&pair, &pair.client, 2));
    assert!(knows(&pair, &neighbour, 0), "it has been idle for longer");
    pair.client = neighbour;
    fill(&mut pair, 1).unwrap();
    pair.log_ms += 11 * MINUTE_MS;
    while pair.sweep(None) {}
    let [_, _, room, _, _] = pair.follower.rooms();
    assert!((74..=75).contains(&(room.used * 100 / room.limit)), "{room:?}");
    pair.check();
}
