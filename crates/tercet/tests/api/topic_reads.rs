//! The partitions of a topic are read together: in Rust, over HTTP and on the command line.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use tercet_client::v1::{Compaction, NewRecord, Trim};
use tercet_client::{
    Client, ReadOptions, Reason, Start, StreamHandle, StreamSettings, TopicOffsets, TopicReader,
    TopicRecord,
};
use tercet_testkit::Random;

use super::compaction::await_info;
use super::foreign::expect_of;
use super::readers::set;
use super::streams_rust::{refused, with_client};
use crate::kafka::transactions::with_session;
use crate::support::operator::{Running, at, says, soon};
use crate::{TERCET, on_three};

const EPOCH_MS: u64 = 1_700_000_000_000;

async fn create(client: &Client, partitions: u32) -> anyhow::Result<StreamHandle> {
    let topic = client.stream("t");
    let mut settings = StreamSettings::default();
    settings.partitions = Some(partitions);
    topic.create_with(settings).await?;
    Ok(topic)
}

/// Appends so many records to random partitions. Record `n` has the time `EPOCH_MS + n`.
async fn scatter(
    topic: &StreamHandle,
    count: u64,
    value_bytes: usize,
    seed: u64,
) -> anyhow::Result<()> {
    let partitions = u64::from(topic.partition_count().await?);
    let mut random = Random::new(seed);
    let mut batches = BTreeMap::<u32, Vec<NewRecord>>::new();
    for number in 0..count {
        // The first partitions get most, and some get nothing.
        let most = 1 + random.below(partitions);
        let record = NewRecord::new(vec![b'v'; value_bytes]).with_time_ms(EPOCH_MS + number);
        batches.entry(random.below(most).try_into()?).or_default().push(record);
    }
    for (partition, records) in batches {
        for batch in records.chunks(1 + (1 << 20) / value_bytes) {
            topic.partition(partition).append(batch.to_vec()).await?;
        }
    }
    Ok(())
}

fn numbers(records: &[TopicRecord]) -> impl Iterator<Item = u64> {
    records.iter().map(|it| it.record.time_ms - EPOCH_MS)
}

async fn rest_of(reader: &mut TopicReader) -> anyhow::Result<Vec<u64>> {
    let mut all = Vec::new();
    while let Some(page) = reader.next_page().await? {
        all.extend(numbers(&page));
    }
    Ok(all)
}

fn options(limit: Option<u64>, follow: bool) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.limit = limit;
    options.follow = follow;
    options
}

#[test]
#[ignore = "run by cargo xtask test"]
fn more_partitions_than_one_answer_takes_come_merged_from_each_start() {
    let name = "more_partitions_than_one_answer_takes_come_merged_from_each_start";
    with_client(name, async |client| {
        let topic = create(client, 400).await?;
        scatter(&topic, 3000, 10, 1).await?;
        for (start, limit, expected) in [
            (Start::First, None, 0..3000),
            (Start::First, Some(700), 0..700),
            (Start::First, Some(0), 0..0),
            (Start::SinceMs(EPOCH_MS + 2500), None, 2500..3000),
            (Start::Last(40), None, 2960..3000),
            (Start::Last(40), Some(3), 2960..2963),
            (Start::Last(9000), None, 0..3000),
            (Start::End, None, 0..0),
        ] {
            let read = rest_of(&mut topic.read_topic(start, options(limit, false)).await?).await?;
            ensure!(read == Vec::from_iter(expected), "{start:?}, {limit:?}: {read:?}");
        }
        refused(topic.read_topic(Start::Seq(2), ReadOptions::default()).await, Reason::Invalid)?;

        // Each run of a consumer goes on where the last one has ended.
        for expected in [0..1200, 1200..2400, 2400..3000, 0..0] {
            let mut offsets = TopicOffsets::new(&topic, &topic.partitions().await?, "c");
            let mut reader = offsets.read(options(Some(1200), false));
            ensure!(rest_of(&mut reader).await? == Vec::from_iter(expected));
            offsets.store(&reader).await?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_long_read_outlives_its_nodes_and_ends_where_the_topic_ended() {
    on_three("a_long_read_outlives_its_nodes_and_ends_where_the_topic_ended", 1, |cluster, _| {
        expect_of(cluster, &[])?;
        let topic = cluster.run(create(cluster.client(), 5))?;
        cluster.run(scatter(&topic, 600, 60_000, 2))?;
        let mut reader = cluster.run(topic.read_topic(Start::First, ReadOptions::default()))?;
        let mut read = Vec::new();
        for node in 1..=3 {
            cluster.run(topic.partition(1).append(["too late"]))?;
            cluster.kill(node)?;
            read.extend(numbers(&cluster.run(reader.next_page())?.context("it has ended early")?));
            cluster.start(node)?;
            cluster.await_healed()?;
        }
        read.extend(cluster.run(rest_of(&mut reader))?);
        ensure!(read == Vec::from_iter(0..600), "{read:?}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_reader_of_a_topic_skips_nothing_in_silence() {
    with_client("a_reader_of_a_topic_skips_nothing_in_silence", async |client| {
        let topic = client.stream("t");
        let mut settings = StreamSettings::default();
        settings.partitions = Some(2);
        settings.compaction =
            Some(Compaction { tombstone_retention_ms: Some(0), ..Compaction::default() });
        topic.create_with(settings).await?;
        let second = topic.partition(1);
        second.append([set("a", "1")]).await?;
        let follow = async || topic.read_topic(Start::End, options(None, true)).await;

        let mut reader = follow().await?;
        second.append([NewRecord::tombstone("a"), set("after", "last")]).await?;
        // The second pass removes the tombstone.
        for _ in 0..2 {
            topic.compact().await?;
            await_info(&second, |info| info.compaction.is_some_and(|it| !it.pending)).await?;
        }
        await_info(&second, |info| info.compaction.is_some_and(|it| it.purged_seq == 3)).await?;
        let error = refused(reader.next_page().await, Reason::Trimmed)?;
        ensure!(error.is_missed_tombstone() && error.stream() == Some("t:1"), "{error}");

        let mut reader = follow().await?;
        second.append([set("b", "2"), set("c", "3")]).await?;
        second.trim_accepting_loss(Trim::Keep(1)).await?;
        ensure!(refused(reader.next_page().await, Reason::Trimmed)?.first_seq.is_some());

        let mut reader = follow().await?;
        let mut wider = StreamSettings::default();
        wider.partitions = Some(3);
        topic.configure_with(wider).await?;
        topic.partition(2).append([set("d", "4"), set("e", "5")]).await?;
        topic.partition(2).trim_accepting_loss(Trim::Keep(1)).await?;
        ensure!(refused(reader.next_page().await, Reason::Trimmed)?.stream() == Some("t:2"));

        let mut reader = follow().await?;
        topic.delete().await?;
        refused(reader.next_page().await, Reason::NotFound)?;
        create(client, 3).await?;
        refused(reader.next_page().await, Reason::Recreated).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_follower_and_its_offsets_grow_with_the_topic() {
    on_three("a_follower_and_its_offsets_grow_with_the_topic", 1, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream t first >/dev/null", "")])?;
        let nodes = at(cluster, &[1, 2, 3]);
        let mut followers = Vec::new();
        for flags in ["t", "--stream t", "t --consumer c"] {
            followers.push(Running::start(&format!("{TERCET} tail -f {flags} {nodes}"))?);
        }
        let mut all_print = |value: &str| followers.iter_mut().try_for_each(|it| it.expect(value));
        all_print("first")?;
        for partitions in [2, 300] {
            says(&format!("stream set t --partitions {partitions} {nodes}"), 0, "")?;
            for partition in [partitions - 1, 0] {
                let value = format!("{partition}-of-{partitions}");
                says(&format!("submit --stream t:{partition} {value} {nodes}"), 0, "ok")?;
                all_print(&value)?;
            }
        }
        let first = cluster.client().stream("t:0");
        soon(|| {
            ensure!(cluster.run(first.info())?.position("c") == Some(4), "it is not stored");
            Ok(())
        })?;
        for follower in followers {
            let expected = "first\n1-of-2\n0-of-2\n299-of-300\n0-of-300\n";
            ensure!(follower.said == expected, "{}", follower.said);
        }
        let last = "tercet submit --stream t:7 last >/dev/null; tercet read t --consumer c";
        expect_of(cluster, &[(last, "last\n")])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_read_of_a_topic_waits_for_a_transaction_in_one_partition() {
    with_session(
        "a_read_of_a_topic_waits_for_a_transaction_in_one_partition",
        |cluster, session| {
            session.run("confluent.create('t', 3, {})")?;
            let topic = cluster.client().stream("t");
            cluster.run(topic.partition(0).append(["visible"]))?;
            session
                .run("p.begin_transaction(); p.produce('t', 'open', 'k', 1); p.flush(TIMEOUT)")?;
            cluster.run(topic.partition(1).append(["hidden"]))?;
            let nodes = at(cluster, &[1, 2, 3]);
            let waiting = ["read t", "tail t -n 1", "read t --since 1h"]
                .map(|command| Running::start(&format!("{TERCET} {command} {nodes}")));
            let read = |partitions, query| {
                format!(
                    "curl -sS -d '{{\"partitions\":[{partitions}]}}' \"$N/v1/topics/t/read?{query}\""
                )
            };
            let both = r#"{"partition":1},{"partition":0}"#;
            let summary = "jq -c '[.postponed, .pages[].end_seq]'";
            let cases = [
                (&*format!("{} | {summary}", read(both, "")), "[[1],2]\n"),
                (&format!("{} | {summary}", read(both, "wait=0s")), "[[],1,2]\n"),
                (&read(r#"{"partition":1}"#, "timeout=1s"), "{[..]an open transaction[..]}"),
                ("tercet read t --local", "visible\n"),
            ];
            super::foreign::expect(cluster.dir(), &cluster.addresses(), &cases)?;
            session.run("commit(p)")?;
            for command in waiting {
                let mut command = command?;
                command.expect("hidden")?;
                ensure!(command.end()? == Some(0), "{}", command.said);
            }
            Ok(())
        },
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_node_reads_partitions_over_http() {
    on_three("each_node_reads_partitions_over_http", 1, |cluster, _| {
        let read = |topic, starts: &str, query| {
            format!(
                "curl -sS -d '{{\"partitions\":[{starts}]}}' \"$N/v1/topics/{topic}/read?{query}\""
            )
        };
        let values =
            "jq -c '[.partition_count, .postponed, (.pages[] | .partition, .records[].value)]'";
        let all = r#"{"partition":2},{"partition":1,"from":2},{"partition":0,"last":1}"#;
        let at_end = r#"{"partition":0,"from":3},{"partition":2,"from":1}"#;
        let woken = |topic, starts, stream| {
            let append = format!("sleep 0.2; tercet submit --stream {stream} new >/dev/null");
            format!("({append}) & {} | {values}", read(topic, starts, "wait=60s"))
        };
        let cases = [
            // While the log has no other stream, `default` wakes its readers in a way of its own.
            (&*woken("default", r#"{"partition":0,"from":1}"#, "default"), "[1,[],0,\"new\"]\n"),
            ("tercet stream create t --partitions 3", "[...]"),
            ("tercet submit --stream t:0 a b; tercet submit --stream t:1 c d e", "[...]"),
            (&format!("{} | {values}", read("t", all, "")), "[3,[],2,1,\"d\",\"e\",0,\"b\"]\n"),
            (&format!("{} | {values}", read("t", all, "limit=0")), "[3,[],2,1,0]\n"),
            (&format!("{} | {values}", read("t", at_end, "wait=10ms")), "[3,[]]\n"),
            (&woken("t", at_end, "t:2"), "[3,[],2,\"new\"]\n"),
            (&woken("default", r#"{"partition":0,"from":2}"#, "default"), "[1,[],0,\"new\"]\n"),
            (&read("none", "", ""), "{[..]NOT_FOUND[..]}"),
            (&read("t", r#"{"partition":3}"#, ""), "{[..]NOT_FOUND[..]}"),
            (&read("t", r#"{"partition":0,"from":9}"#, ""), "{[..]FUTURE[..]}"),
            (&read("t", r#"{"partition":0,"from":3,"stream_id":99}"#, ""), "{[..]RECREATED[..]}"),
            (&read("t", r#"{"partition":1},{"partition":1}"#, ""), "{[..]listed twice[..]}"),
            (&read("t", r#"{"partition":1,"from":1,"last":1}"#, ""), "{[..]one of from[..]}"),
            (&read("t", r#"{"partition":1,"offset":1}"#, ""), "{[..]unknown field[..]}"),
            (&read("t:1", "", ""), "{[..]name the topic t,[..]}"),
        ];
        expect_of(cluster, &cases)
    });
}
