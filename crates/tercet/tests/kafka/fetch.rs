//! The contracts of `Fetch`, `ListOffsets` and `Produce`, with bare requests: a real client hides sizes and codes.

use std::io::Write as _;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, Bytes};
use tercet_client::v1;
use tercet_kafka::{BatchLimits, Code, RawBatch, encode_batch};
use tercet_streams::StreamRecord;
use tercet_streams::format::kafka::{BatchHead, BorrowedRecord, HEAD_BYTES};
use tercet_testkit::Cluster;
use tercet_testkit::kafka::messages::fetch_request::FetchTopic;
use tercet_testkit::kafka::messages::fetch_response::PartitionData;
use tercet_testkit::kafka::messages::produce_response::PartitionProduceResponse;
use tercet_testkit::kafka::messages::{FetchRequest, ProduceRequest};
use tercet_testkit::kafka::{self, Connection, fetch_topic, make, text};

use super::frames::start_empty;
use crate::faults::diagnosis::corrupt_at_restart;
use crate::support::operator::{on_nodes, soon};
use crate::{await_metric, on_three};

const MIB: i32 = 1 << 20;
/// A wait that outlasts the patience of a test.
const LONG_WAIT_MS: i32 = 30_000;

/// A client of the topic `t`.
struct Client(Connection);

/// A `Fetch` of the first partitions, each from its offset on.
#[derive(Clone, Copy)]
struct Fetch<'a> {
    offsets: &'a [i64],
    partition_bytes: i32,
    bytes_min: i32,
    bytes_max: i32,
    wait_ms: i32,
}

const AT_ONCE: Fetch<'_> =
    Fetch { offsets: &[0], partition_bytes: MIB, bytes_min: 1, bytes_max: 50 * MIB, wait_ms: 0 };

/// The place of a `Fetch` in a session.
#[derive(Clone, Copy)]
struct Session {
    id: i32,
    epoch: i32,
}

impl Session {
    fn fetch(self, wait_ms: i32, topic: FetchTopic) -> FetchRequest {
        make!(FetchRequest {
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes: MIB,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: vec![topic],
        })
    }
}

#[derive(Debug)]
struct Fetched {
    partition: i32,
    code: i16,
    end_offset: i64,
    batches: Bytes,
}

impl Fetched {
    fn new(data: PartitionData) -> Self {
        Self {
            partition: data.partition_index,
            code: data.error_code,
            end_offset: data.high_watermark,
            batches: data.records.expect("the records are not null"),
        }
    }

    /// Returns the times of the records, after a check of each batch.
    fn times(&self) -> anyhow::Result<Vec<u64>> {
        let (mut rest, mut times) = (self.batches.clone(), Vec::new());
        while !rest.is_empty() {
            let batch = rest.split_to(12 + (&rest[8..]).get_u32() as usize);
            let head = BatchHead::of(&batch).context("it is a batch")?;
            RawBatch::new(&batch, BatchLimits::of_bytes(8 << 20))?.check(true)?;
            let mut records = &batch[HEAD_BYTES..];
            let records = std::iter::from_fn(|| BorrowedRecord::decode(&mut records));
            times.extend(records.map(|record| head.time_of(&record).cast_unsigned()));
        }
        Ok(times)
    }
}

fn batch(value_bytes: usize, times: impl IntoIterator<Item = u64>) -> Vec<u8> {
    let value = Some(Bytes::from(vec![b'x'; value_bytes]));
    let record = |(seq, time_ms)| StreamRecord {
        seq,
        time_ms,
        value: value.clone(),
        key: None,
        headers: vec![],
    };
    let mut batch = Vec::new();
    encode_batch(&mut batch, &(1..).zip(times).map(record).collect::<Vec<_>>());
    batch
}

impl Client {
    fn to(address: &str) -> anyhow::Result<Self> {
        Connection::open(address).map(Self)
    }

    /// Starts the nodes, and creates the topic at their leader.
    fn start(
        cluster: &mut Cluster,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let (leader, addresses) = start_empty(cluster)?;
        let mut connection = Self::to(&addresses[leader - 1])?;
        connection.create(partitions, settings).map(|()| connection)
    }

    fn another(&self) -> anyhow::Result<Self> {
        self.0.another().map(Self)
    }

    fn create(&mut self, partitions: i32, settings: &[(&str, &str)]) -> anyhow::Result<()> {
        self.0.create_topic("t", partitions, settings)
    }

    fn delete(&mut self) -> anyhow::Result<()> {
        let request =
            make!(DeleteTopicsRequest { topic_names: vec![text("t")], timeout_ms: 20_000 });
        let response = self.0.ask(1, &request)?;
        ensure!(response.responses[0].error_code == 0, "{response:?}");
        Ok(())
    }

    fn topic_id(&mut self) -> anyhow::Result<u128> {
        let all = make!(MetadataRequest { topics: None, allow_auto_topic_creation: false });
        let topics = self.0.ask(12, &all)?.topics;
        let topic =
            topics.iter().find(|topic| topic.name == Some(text("t"))).context("no topic")?;
        ensure!(topic.error_code == 0, "{topic:?}");
        Ok(topic.topic_id.as_u128())
    }

    fn send_batch(&mut self, partition: i32, batch: &[u8]) -> anyhow::Result<()> {
        self.0.send(3, &kafka::produce("t", [partition], batch))
    }

    /// Returns the next response to a batch.
    fn produced(&mut self) -> anyhow::Result<PartitionProduceResponse> {
        Ok(self.0.receive::<ProduceRequest>(3)?.responses[0].partition_responses.remove(0))
    }

    fn produce(&mut self, partition: i32, batch: &[u8]) -> anyhow::Result<()> {
        self.send_batch(partition, batch)?;
        let code = self.produced()?.error_code;
        ensure!(code == 0, "a batch gets {code}");
        Ok(())
    }

    fn send_fetch(&mut self, fetch: Fetch<'_>) -> anyhow::Result<()> {
        let places = (0..).zip(fetch.offsets.iter().copied());
        let request = make!(FetchRequest {
            max_wait_ms: fetch.wait_ms,
            min_bytes: fetch.bytes_min,
            max_bytes: fetch.bytes_max,
            topics: vec![fetch_topic("t", places, fetch.partition_bytes)],
        });
        self.0.send(4, &request)
    }

    fn fetched(&mut self) -> anyhow::Result<Vec<Fetched>> {
        let topic = self.0.receive::<FetchRequest>(4)?.responses.remove(0);
        Ok(topic.partitions.into_iter().map(Fetched::new).collect())
    }

    fn fetch(&mut self, fetch: Fetch<'_>) -> anyhow::Result<Vec<Fetched>> {
        self.send_fetch(fetch)?;
        self.fetched()
    }

    /// Returns the code of a `Fetch` 13 of partition 1, or that of the whole response.
    fn fetch_by_id(&mut self, id: u128, session: Session) -> anyhow::Result<i16> {
        let topic = fetch_topic("", [(1, 0)], MIB).with_topic_id(format!("{id:032x}").parse()?);
        let response = self.0.ask(13, &session.fetch(0, topic))?;
        Ok(match response.error_code {
            0 => response.responses[0].partitions[0].error_code,
            of_all => of_all,
        })
    }

    /// Sends a `Fetch` 7 with these partitions and their offsets.
    fn send_in_session(
        &mut self,
        session: Session,
        wait_ms: i32,
        changed: &[(i32, i64)],
    ) -> anyhow::Result<()> {
        let topic = fetch_topic("t", changed.iter().copied(), MIB);
        self.0.send(7, &session.fetch(wait_ms, topic))
    }

    /// Returns the id of the session, and the partitions that the response names.
    fn fetched_in_session(&mut self) -> anyhow::Result<(i32, Vec<Fetched>)> {
        let response = self.0.receive::<FetchRequest>(7)?;
        ensure!(response.error_code == 0, "the session gets {}", response.error_code);
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        Ok((response.session_id, partitions.map(Fetched::new).collect()))
    }

    /// Returns the code, the time and the offset for each place in partition 0, by `ListOffsets` 7.
    fn seek(&mut self, places: &[i64]) -> anyhow::Result<Vec<(i16, i64, i64)>> {
        let partition =
            |&timestamp| make!(list_offsets_request::ListOffsetsPartition { timestamp });
        let partitions = places.iter().map(partition).collect();
        let topic = make!(list_offsets_request::ListOffsetsTopic { name: text("t"), partitions });
        let request = make!(ListOffsetsRequest { replica_id: (-1).into(), topics: vec![topic] });
        let found = self.0.ask(7, &request)?.topics.remove(0).partitions;
        Ok(found.iter().map(|place| (place.error_code, place.timestamp, place.offset)).collect())
    }

    /// Sends a fetch that waits, and returns when the node has begun it.
    fn begin_wait(&mut self, fetch: Fetch<'_>) -> anyhow::Result<()> {
        // The node takes up the second request right after it has answered the first.
        self.send_fetch(AT_ONCE)?;
        self.send_fetch(Fetch { wait_ms: LONG_WAIT_MS, ..fetch })?;
        self.fetched().map(drop)
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_fetch_keeps_its_limits_and_partitions_take_turns() {
    on_three("a_fetch_keeps_its_limits_and_partitions_take_turns", 1, |cluster, _| {
        let mut client = Client::start(cluster, 4, &[])?;
        let records = [(6000, 12), (1, 5000), (300, 100), (20_000, 5)];
        for (partition, (value_bytes, count)) in (0..).zip(records) {
            client.produce(partition, &batch(value_bytes, 0..count))?;
        }
        for (partition_bytes, bytes_max) in [(MIB, 10_000), (10_000, MIB), (7000, 9000)] {
            let (mut offsets, mut rounds) = ([0; 4], 0);
            while offsets.map(i64::cast_unsigned) != records.map(|(_, count)| count) {
                let fetch = Fetch { offsets: &offsets, partition_bytes, bytes_max, ..AT_ONCE };
                let (response, mut bytes) = (client.fetch(fetch)?, 0);
                for (offset, fetched) in offsets.iter_mut().zip(response) {
                    let (times, size) = (fetched.times()?, i32::try_from(fetched.batches.len())?);
                    let may_exceed = bytes == 0 && times.len() == 1;
                    bytes += size;
                    let fits = size <= partition_bytes && bytes <= bytes_max;
                    ensure!(fits || may_exceed || size == 0, "{size} of {bytes} bytes");
                    ensure!((offset.cast_unsigned()..).zip(&times).all(|(at, time)| at == *time));
                    *offset += i64::try_from(times.len())?;
                }
                rounds += 1;
                ensure!(bytes > 0 && (rounds < 4 || !offsets.contains(&0)), "{offsets:?}");
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_fetch_sees_each_acknowledged_record() {
    on_three("a_fetch_sees_each_acknowledged_record", 1, |cluster, _| {
        let mut client = Client::start(cluster, 1, &[])?;
        for offset in 0..500 {
            client.produce(0, &batch(10, [7]))?;
            let fetched = client.fetch(Fetch { offsets: &[offset], ..AT_ONCE })?.remove(0);
            ensure!(fetched.end_offset == offset + 1 && fetched.times()? == [7], "{fetched:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_fetch_waits_for_its_least_bytes() {
    on_three("a_fetch_waits_for_its_least_bytes", 1, |cluster, _| {
        let mut producer = Client::start(cluster, 2, &[])?;
        let (mut consumer, leader) = (producer.another()?, cluster.await_leader()?);
        // The third partition does not exist, which is no reason to answer early.
        let fetch = Fetch { offsets: &[0, 0, 0], bytes_min: 1_000_000, ..AT_ONCE };
        consumer.begin_wait(fetch)?;
        for round in 0..9 {
            producer.produce(round % 2, &batch(100_000, [7]))?;
        }
        let timed_out = producer.fetch(Fetch { wait_ms: 50, ..fetch })?;
        ensure!(timed_out[0].times()?.len() == 5);
        cluster.await_statuses("the fetch holds no records while it waits", |_| {
            cluster.metric(leader, "tercet_inflight_bytes").is_ok_and(|bytes| bytes < 10_000.0)
        })?;
        producer.produce(1, &batch(100_000, [7]))?;
        let fetched = consumer.fetched()?;
        ensure!(fetched[0].times()?.len() == 5 && fetched[1].times()?.len() == 5);
        ensure!(fetched[2].code == Code::UnknownTopicOrPartition as i16);
        // No wait can fill a response beyond its limits.
        let fetch = Fetch { wait_ms: LONG_WAIT_MS, ..fetch };
        for fetch in [
            Fetch { bytes_max: 300_000, ..fetch },
            Fetch { partition_bytes: 250_000, bytes_min: 500_000, ..fetch },
        ] {
            ensure!(consumer.fetch(fetch)?.iter().any(|it| it.batches.len() > 200_000));
        }
        await_metric(cluster, leader, "tercet_inflight_bytes", 0.0)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_waiting_fetch_hears_of_a_transfer() {
    on_three("a_waiting_fetch_hears_of_a_transfer", 1, |cluster, _| {
        let mut client = Client::start(cluster, 1, &[])?;
        client.begin_wait(AT_ONCE)?;
        cluster.run(cluster.client().transfer(None))?;
        ensure!(client.fetched()?[0].code == Code::NotLeaderOrFollower as i16);
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_deleted_topic_stays_deleted_and_loses_its_id() {
    on_three("a_deleted_topic_stays_deleted_and_loses_its_id", 1, |cluster, _| {
        let mut client = Client::start(cluster, 2, &[])?;
        let mut consumer = client.another()?;
        let id = client.topic_id()?;
        let no_session = Session { id: 0, epoch: -1 };
        // The last two close a session, or ask for one.
        for session in [no_session, Session { id: -1, epoch: -1 }, Session { id: 5, epoch: 0 }] {
            ensure!(client.fetch_by_id(id, session)? == 0);
        }
        let unknown_session = Session { id: 5, epoch: 1 };
        ensure!(client.fetch_by_id(id, unknown_session)? == Code::FetchSessionIdNotFound as i16);
        let of_other_generation = client.fetch_by_id(id ^ (1 << 100), no_session)?;
        ensure!(of_other_generation == Code::UnknownTopicId as i16);

        consumer.begin_wait(AT_ONCE)?;
        client.delete()?;
        let unknown = Code::UnknownTopicOrPartition as i16;
        ensure!(consumer.fetched()?[0].code == unknown);
        client.send_batch(0, &batch(1, [7]))?;
        ensure!(client.produced()?.error_code == unknown);
        ensure!(client.fetch_by_id(id, no_session)? == Code::UnknownTopicId as i16);
        client.create(2, &[])?;
        ensure!(client.fetch_by_id(id, no_session)? == Code::UnknownTopicId as i16);
        let id = client.topic_id()?;
        ensure!(client.fetch_by_id(id, no_session)? == 0);
        client.produce(0, &batch(1, [7]))
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn only_the_bytes_of_a_batch_are_limited() {
    on_three("only_the_bytes_of_a_batch_are_limited", 1, |cluster, _| {
        let mut client = Client::start(cluster, 1, &[])?;
        client.produce(0, &batch(0, std::iter::repeat_n(7, 115_000)))?;
        let mut offset = 0;
        while offset < 115_000 {
            let times = client.fetch(Fetch { offsets: &[offset], ..AT_ONCE })?[0].times()?;
            ensure!(!times.is_empty());
            offset += i64::try_from(times.len())?;
        }
        ensure!(offset == 115_000);

        client.delete()?;
        client.create(1, &[("max.message.bytes", "5000"), ("retention.bytes", "1000")])?;
        // A refusal that is final concerns no other batch of the connection.
        let (small, large) = (batch(4000, [7]), batch(5000, [7]));
        let (too_large, unknown) = (Code::MessageTooLarge, Code::UnknownTopicOrPartition);
        let batches = [(0, &large, too_large), (1, &small, unknown), (0, &small, Code::None)];
        for (partition, batch, _) in batches.repeat(2) {
            client.send_batch(partition, batch)?;
        }
        for (.., code) in batches.repeat(2) {
            let produced = client.produced()?;
            ensure!(produced.error_code == code as i16, "{produced:?} instead of {code:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn records_are_found_by_their_times_or_get_the_leaders() {
    on_three("records_are_found_by_their_times_or_get_the_leaders", 1, |cluster, _| {
        let (mut client, greatest) = (Client::start(cluster, 1, &[])?, -3);
        ensure!(client.seek(&[greatest])? == [(0, -1, -1)]);
        client.produce(0, &batch(1, [5, 9000, 3]))?;
        client.produce(0, &batch(1, [700, 800, 800, 6]))?;
        ensure!(client.seek(&[greatest])? == [(0, 9000, 1)]);
        cluster.run(cluster.client().stream("t").trim(v1::Trim::Before(3)))?;
        ensure!(client.seek(&[greatest])? == [(0, 800, 4)]);
        ensure!(client.seek(&[-1, -2])? == [(Code::InvalidRequest as i16, -1, -1); 2]);

        client.delete()?;
        client.create(1, &[("message.timestamp.after.max.ms", "3600000")])?;
        client.send_batch(0, &batch(1, [5, 1 << 50]))?;
        ensure!(client.produced()?.error_code == Code::InvalidTimestamp as i16);
        client.produce(0, &batch(1, [5]))?;

        client.delete()?;
        client.create(1, &[("message.timestamp.type", "LogAppendTime")])?;
        let mut times = Vec::new();
        while times.first() == times.last() {
            client.send_batch(0, &batch(1, [1, 2]))?;
            let time_ms = u64::try_from(client.produced()?.log_append_time_ms)?;
            ensure!(time_ms > 2);
            times.extend([time_ms; 2]);
        }
        let fetched = client.fetch(AT_ONCE)?.remove(0);
        let (attributes, greatest_ms) = (fetched.batches[22], (&fetched.batches[35..]).get_u64());
        ensure!(fetched.times()? == times && (attributes, greatest_ms) == (8, times[0]));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_records_before_a_corrupt_one_are_fetched() {
    on_nodes("the_records_before_a_corrupt_one_are_fetched", (1, 0), &[], |cluster, _| {
        let mut connection = Client::start(cluster, 1, &[])?;
        for (value_bytes, time_ms) in [(1, 1), (1, 2), (100, 3), (1, 4)] {
            connection.produce(0, &batch(value_bytes, [time_ms]))?;
        }
        let address = connection.0.peer_addr()?.to_string();
        corrupt_at_restart(cluster, &"x".repeat(100))?;
        let check = |offset, code: Code, times: &[u64]| {
            soon(|| {
                let fetch = Fetch { offsets: &[offset], ..AT_ONCE };
                let fetched = Client::to(&address)?.fetch(fetch)?.remove(0);
                ensure!(fetched.code == code as i16 && fetched.times()? == times, "{fetched:?}");
                Ok(())
            })
        };
        check(0, Code::None, &[1, 2])?;
        check(2, Code::NotLeaderOrFollower, &[])?;
        check(3, Code::None, &[4])
    });
}

/// Returns a batch with its records in gzip, and with this count in its head.
fn gzipped(plain: &[u8], count: i32) -> anyhow::Result<Vec<u8>> {
    let mut encoder =
        flate2::write::GzEncoder::new(plain[..HEAD_BYTES].to_vec(), Default::default());
    encoder.write_all(&plain[HEAD_BYTES..])?;
    let (mut batch, head) = (encoder.finish()?, BatchHead::of(plain).context("it is a batch")?);
    BatchHead { attributes: 1, count, last_delta: count - 1, ..head }.seal(&mut batch);
    Ok(batch)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_batch_is_checked_and_stored_as_it_came() {
    let flags = ["--kafka-serve-compressed=true"];
    crate::on_three_with("a_batch_is_checked_and_stored_as_it_came", 1, &flags, |cluster, _| {
        let (mut client, plain) = (Client::start(cluster, 1, &[])?, batch(1000, 1..=100));
        for count in [99, 101] {
            // Such a batch costs the client its connection.
            let mut liar = client.another()?;
            liar.send_batch(0, &gzipped(&plain, count)?)?;
            ensure!(
                liar.produced()?.error_code == Code::InvalidRecord as i16,
                "{count} for 100 records"
            );
        }
        let sent = gzipped(&plain, 100)?;
        client.produce(0, &sent)?;
        let info = cluster.run(cluster.client().stream("t").info())?;
        ensure!(info.next_seq == 101 && info.bytes < sent.len() as u64 + 400, "{info:?}");
        // This version of the request is older than zstd, so its client gets no compression.
        ensure!(client.fetch(AT_ONCE)?[0].batches == plain);
        let middle = client.fetch(Fetch { offsets: &[98], ..AT_ONCE })?;
        ensure!(middle[0].times()? == [99, 100]);

        client.delete()?;
        client.create(1, &[("cleanup.policy", "compact")])?;
        client.send_batch(0, &sent)?;
        ensure!(
            client.produced()?.error_code == Code::InvalidRecord as i16,
            "its records have no keys"
        );
        Ok(())
    });
}

#[test]
fn a_replay_gets_the_records_that_it_asks_for_whatever_was_read_ahead() {
    const END: i64 = 4000;
    on_nodes("a_replay_gets_the_records_that_it_asks_for", (1, 0), &[], |cluster, _| {
        let mut client = Client::start(cluster, 3, &[])?;
        // Each record's time is its offset. Most of them are no longer in memory afterwards.
        for first in (0..END.cast_unsigned()).step_by(40) {
            client.produce(0, &batch(4000, first..first + 40))?;
            client.produce(1, &batch(10, first..first + 40))?;
            client.produce(2, &gzipped(&batch(2000, first..first + 40), 40)?)?;
        }
        let (mut offsets, mut random) = ([0; 3], tercet_raft::Random::new(1));
        while offsets != [END; 3] {
            let partition_bytes = if random.chance(20) { 30_000 } else { 400_000 };
            let count = if random.chance(20) { 1 } else { 3 };
            let fetched =
                client.fetch(Fetch { offsets: &offsets[..count], partition_bytes, ..AT_ONCE })?;
            for (offset, fetched) in offsets.iter_mut().zip(fetched) {
                let times = fetched.times()?;
                ensure!(fetched.code == 0 && fetched.batches.len() <= partition_bytes.try_into()?);
                ensure!(times.iter().zip(*offset..).all(|(time, at)| time.cast_signed() == at));
                *offset += i64::try_from(times.len())? / if random.chance(15) { 2 } else { 1 };
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_session_gets_the_news_of_partitions_that_it_does_not_name() {
    on_three("a_session_gets_the_news_of_partitions_that_it_does_not_name", 1, |cluster, _| {
        let mut client = Client::start(cluster, 40, &[])?;
        let mut consumer = client.another()?;
        let places = Vec::from_iter((0..40).map(|number| (number, 0)));
        consumer.send_in_session(Session { id: 0, epoch: 0 }, 0, &places)?;
        let (id, all) = consumer.fetched_in_session()?;
        ensure!(id != 0 && all.len() == 40, "session {id} begins with {all:?}");
        for (epoch, changed, written) in
            [(1, &[][..], 17), (2, &[(17, 1)], 39), (3, &[(39, 1)], 17)]
        {
            let time = u64::try_from(epoch)?;
            consumer.send_in_session(Session { id, epoch }, LONG_WAIT_MS, changed)?;
            client.produce(written, &batch(1, [time]))?;
            let (_, news) = consumer.fetched_in_session()?;
            ensure!(
                news.len() == 1 && news[0].partition == written && news[0].times()? == [time],
                "{news:?}"
            );
        }
        client.delete()?;
        consumer.send_in_session(Session { id, epoch: 4 }, LONG_WAIT_MS, &[(17, 2)])?;
        let codes = Vec::from_iter(consumer.fetched_in_session()?.1.iter().map(|it| it.code));
        ensure!(codes == [Code::UnknownTopicOrPartition as i16; 40], "{codes:?}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn wide_fetches_leave_memory_for_their_records_and_for_producers() {
    on_nodes("wide_fetches_leave_memory", (1, 0), &[], |cluster, _| {
        let mut client = Client::start(cluster, 1, &[])?;
        // Each request counts for 4 MB, so together they would fill the budget.
        let fetch = Fetch { offsets: &vec![0; 16_000], ..AT_ONCE };
        let mut consumers = Vec::new();
        for _ in 0..16 {
            let mut consumer = client.another()?;
            consumer.begin_wait(fetch)?;
            consumers.push(consumer);
        }
        client.produce(0, &batch(1_000_000, 0..8))?;
        for consumer in &mut consumers {
            ensure!(consumer.fetched()?[0].times()? == [0]);
        }
        Ok(())
    });
}
