//! Searches on real processes: each is compared with a plain read, and some steps have a change between them.

use anyhow::{Context as _, ensure};
use tercet_client::v1::search_request::What;
use tercet_client::v1::{self, NewRecord};
use tercet_client::{Client, Reason, Start, StreamHandle, StreamSettings};

use super::compaction::compact;
use super::streams_rust::{records, refused, with_client};
use crate::on_three;
use crate::support::operator::{at, gets, says, soon};

fn request(topic: &str, what: What) -> v1::SearchRequest {
    v1::SearchRequest { topic: topic.to_owned(), what: Some(what), ..Default::default() }
}

fn key(key: &str) -> What {
    What::Key(key.to_owned().into())
}

/// Returns the matches of all further steps, each with its partition.
async fn finish(
    client: &Client,
    mut request: v1::SearchRequest,
) -> anyhow::Result<Vec<(u32, v1::StreamRecord)>> {
    let (mut found, mut searched) = (Vec::new(), 0);
    loop {
        let step = client.search_step(&mut request).await?;
        ensure!((searched..=step.total).contains(&step.searched), "{searched}, {}", step.total);
        searched = step.searched;
        let bytes = step.matches.iter().flat_map(|it| &it.record).map(|it| it.value().len());
        ensure!(bytes.sum::<usize>() < 2 << 20);
        found.extend(step.matches.into_iter().filter_map(|it| Some((it.partition, it.record?))));
        if step.finished {
            ensure!(step.searched == step.total);
            return Ok(found);
        }
    }
}

async fn set_lag(stream: &StreamHandle, ms: u64) -> anyhow::Result<()> {
    let compaction = v1::Compaction { min_lag_ms: Some(ms), ..Default::default() };
    Ok(stream.configure_compaction(compaction, v1::Retention::default()).await?)
}

/// Appends tiny records, then large ones, then tiny ones again, so that the windows have to shrink and grow.
async fn fill(stream: &StreamHandle) -> anyhow::Result<()> {
    let record = |at: usize, bytes| {
        let value = format!("Value-{at}-{}", "x".repeat(bytes));
        NewRecord::new(value).with_key(format!("k{}", at * at % 5003))
    };
    stream.append((0..9000).map(|at| record(at, 0))).await?;
    for first in (9000..9024).step_by(6) {
        stream.append((first..first + 6).map(|at| record(at, 400_000))).await?;
    }
    Ok(stream.append((9024..18_000).map(|at| record(at, 0))).await.map(drop)?)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_search_finds_what_a_read_finds() {
    with_client("a_search_finds_what_a_read_finds", async |client| {
        let stream = client.stream("t");
        stream.create_compacted(v1::Compaction::default(), v1::Retention::default()).await?;
        set_lag(&stream, 3_600_000).await?;
        fill(&stream).await?;
        for has_holes in [false, true] {
            if has_holes {
                set_lag(&stream, 0).await?;
                stream.trim_accepting_loss(v1::Trim::Before(777)).await?;
                ensure!(compact(&stream).await?.record_count() < 5003);
            }
            let mut all = records(&stream, Start::First).await?;
            all.reverse();
            for (text, limit) in
                [("VALUE-1", 1000), ("value-90", 7), ("e-0-", 1), ("xxx", 0), ("none", 0)]
            {
                let wanted = all.iter().filter(|it| {
                    String::from_utf8_lossy(it.value())
                        .to_lowercase()
                        .contains(&text.to_lowercase())
                });
                let search = v1::SearchRequest { limit, ..request("t", What::Text(text.into())) };
                let found = finish(client, search).await?;
                ensure!(found.iter().map(|(_, record)| record).eq(wanted), "{text}, {has_holes}");
            }
            let (from_seq, before_seq, partition) = (Some(3000), Some(17_000), Some(0));
            let search =
                v1::SearchRequest { from_seq, before_seq, partition, ..request("t", key("k1")) };
            let wanted =
                all.iter().filter(|it| it.key() == b"k1" && (3000..17_000).contains(&it.seq));
            ensure!(finish(client, search).await?.iter().map(|(_, record)| record).eq(wanted));
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_key_that_a_compaction_moves_during_the_search_is_found() {
    with_client("a_key_that_a_compaction_moves_during_the_search_is_found", async |client| {
        let stream = client.stream("t");
        stream.create_compacted(v1::Compaction::default(), v1::Retention::default()).await?;
        stream.append([NewRecord::new("old").with_key("wanted")]).await?;
        // A step ends after a time, so this goes on until one does not reach the oldest record.
        let mut search = v1::SearchRequest { latest: true, ..request("t", key("wanted")) };
        for round in 0.. {
            for part in 0..10 {
                let other = |at| NewRecord::new("").with_key(format!("{round}.{part}.{at}"));
                stream.append((0..10_000).map(other)).await?;
            }
            if !client.search_step(&mut search).await?.finished {
                break;
            }
        }
        stream.append([NewRecord::new("new").with_key("wanted")]).await?;
        compact(&stream).await?;
        let found = finish(client, search.clone()).await?;
        ensure!(found.last().is_some_and(|(_, record)| record.value() == b"new"), "{found:?}");

        // The same holds after other matches.
        let mut all = v1::SearchRequest { limit: 1, ..request("t", What::Text("hit".into())) };
        stream.append(["a", "b"].map(|key| NewRecord::new("hit").with_key(key))).await?;
        ensure!(client.search_step(&mut all).await?.matches.len() == 1);
        stream.append([NewRecord::new("hit again").with_key("a")]).await?;
        compact(&stream).await?;
        let rest = finish(client, all).await?;
        ensure!(rest.iter().map(|(_, record)| record.value()).eq([b"hit again"]), "{rest:?}");

        // A trim can have the same effect. Another topic of this name is not searched at all.
        stream.trim_accepting_loss(v1::Trim::Keep(3)).await?;
        ensure!(finish(client, search.clone()).await? == found);
        stream.trim_accepting_loss(v1::Trim::Keep(0)).await?;
        ensure!(finish(client, search.clone()).await?.is_empty());
        stream.delete().await?;
        stream.append(["other"]).await?;
        refused(client.search_step(&mut search).await, Reason::Recreated).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_latest_record_of_a_key_is_found_in_any_partition() {
    with_client("the_latest_record_of_a_key_is_found_in_any_partition", async |client| {
        let mut settings = StreamSettings::default();
        settings.partitions = Some(5);
        client.stream("t").create_with(settings).await?;
        for (partition, time_ms, expected) in
            [(3, 50, 3), (0, 40, 3), (4, 60, 4), (1, 70, 1), (2, 65, 1), (0, 80, 0)]
        {
            let name = format!("t:{partition}");
            let record = NewRecord::new("v").with_key("k").with_time_ms(time_ms);
            client.stream(name).append([record.clone(), record.with_key("other")]).await?;
            let search = v1::SearchRequest { latest: true, ..request("t", key("k")) };
            let found = finish(client, search).await?;
            ensure!(found.last().context("no match")?.0 == expected, "{time_ms}: {found:?}");
        }
        ensure!(finish(client, request("t", key("k"))).await?.len() == 6);
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn without_a_leader_a_search_neither_denies_a_topic_nor_holds_up_another() {
    on_three(
        "without_a_leader_a_search_neither_denies_a_topic_nor_holds_up_another",
        1,
        |cluster, _| {
            cluster.start_all()?;
            cluster.await_leader()?;
            let (client, own) = (cluster.client().clone(), at(cluster, &[1]));
            let stream = client.stream("t");
            cluster.run(stream.append([NewRecord::new("kept").with_key("k")]))?;
            let id = cluster.run(stream.info())?.id;
            soon(|| says(&format!("get t k --local {own}"), 0, "kept"))?;
            cluster.kill(2)?;
            cluster.kill(3)?;
            // As a leader, n1 would send its log to the empty nodes.
            cluster.await_statuses("n1 does not lead", |statuses| {
                statuses[0].as_ref().is_some_and(|status| status.role != "leader")
            })?;
            for id in [2, 3] {
                cluster.wipe(id)?;
                cluster.start(id)?;
            }
            for path in
                [format!("streams/t/records?stream_id={id}&"), "topics/t/search?key=k&".to_owned()]
            {
                let path = format!("/v1/{path}consistency=local");
                soon(|| gets(&cluster.address(2), &path, 503, "has lost its state"))?;
            }
            std::thread::scope(|scope| {
                let waiting =
                    scope.spawn(|| says(&format!("get t k {own}"), 3, "--local needs no leader"));
                // If these had to wait for the other, it would end first.
                for _ in 0..5 {
                    says(&format!("get t k --local {own}"), 0, "kept")?;
                }
                ensure!(!waiting.is_finished());
                waiting.join().expect("it does not panic").map(drop)
            })
        },
    );
}
