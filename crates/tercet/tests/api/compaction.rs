//! Compacted streams on the command line, over HTTP and in the Rust client, and in backups.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use tercet_client::v1::streams_client::StreamsClient;
use tercet_client::v1::{self, Compaction, NewRecord, Retention, StreamRecord, Trim};
use tercet_client::{ReadOptions, Reason, Replicated, Start, StreamHandle, from_status};

use super::foreign::{appended, expect, expect_of};
use super::streams_rust::{records, refused, with_client};
use crate::faults::cleaning::restore_all;
use crate::on_three;

pub(crate) type Table = BTreeMap<Bytes, Bytes>;

pub(crate) fn apply(table: &mut Table, record: &StreamRecord) {
    let key = record.key.clone().unwrap_or_default();
    match record.value.clone() {
        Some(value) => table.insert(key, value),
        None => table.remove(&key),
    };
}

/// Asks for a pass, and waits for its end.
pub(crate) async fn compact(stream: &StreamHandle) -> anyhow::Result<v1::StreamInfo> {
    stream.compact().await?;
    await_info(stream, |info| !info.compaction.unwrap_or_default().pending).await
}

pub(crate) async fn await_info(
    stream: &StreamHandle,
    is_done: impl Fn(&v1::StreamInfo) -> bool,
) -> anyhow::Result<v1::StreamInfo> {
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    loop {
        let info = stream.info().await?;
        if is_done(&info) {
            return Ok(info);
        }
        ensure!(std::time::Instant::now() < deadline, "the stream stays {info:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Writes the records 1 to 6, of which 2, 4, 5 and 6 survive. Record 5 is a tombstone.
const WRITE: &str = "for it in a:1 b:2 c:3 a:4 c d:6; do case $it in \
    *:*) tercet submit --stream t --record-key ${it%:*} ${it#*:};; \
    *) tercet submit --stream t --record-key $it --tombstone;; esac; done >/dev/null";

#[test]
#[ignore = "run by cargo xtask test"]
fn the_command_line_compacts_a_stream() {
    on_three("the_command_line_compacts_a_stream", 1, |cluster, _| {
        let invalid = |why: &str| format!("error: [..]{why}[..](INVALID[..]\n[exit 1]");
        expect_of(
            cluster,
            &[
                (
                    "tercet stream create t --compact",
                    "the stream t exists (retention: latest of each key)\n",
                ),
                ("tercet stream create t --compact >/dev/null", ""),
                ("tercet stream create t", "error: [..]another compaction[..]\n[exit 1]"),
                (
                    "tercet stream create u --compaction-lag 1h",
                    "error: [..]add --compact\n[exit 2]",
                ),
                (
                    "tercet stream create u --compact --retention-records 5",
                    &invalid("none of records"),
                ),
                (
                    "tercet stream set t --tombstone-retention 500",
                    "error: [..]give the unit[...][exit 2]",
                ),
                ("tercet stream set default --compact", &invalid("use a named stream")),
                (
                    "tercet submit --stream plain x; tercet stream compact plain",
                    &(appended(1) + &invalid("turn compaction on")),
                ),
                ("tercet submit --stream t x", &invalid("give every record a key")),
                (WRITE, ""),
                (
                    "tercet consumer set c 3 --stream t",
                    "note: [..]\nc goes on with record 3 of t\n",
                ),
                (
                    "tercet stream compact t",
                    "t is compacted to 4 records in [..], from 6 records in [..]\n",
                ),
                (
                    "tercet streams t",
                    "stream  records [..]\nt       4 [..]latest of each key  c (lag 3)\n\n\
                    Compaction keeps tombstones for 1day. There may be holes before record 7.\n[...]",
                ),
                ("tercet read --stream t", "2\n4\n\n6\n"),
                (
                    "tercet read --stream t --from 3 --limit 2 --json | cut -d, -f1,3,5",
                    "{\"seq\":4,\"key\":\"a\",\"value\":\"4\"}\n{\"seq\":5,\"key\":\"c\",\"value\":null}\n",
                ),
                ("tercet tail --stream t -n 4", "2\n4\n\n6\n"),
                (
                    "tercet read --stream t --consumer c --limit 1; tercet read --stream t --consumer c",
                    "4\n\n6\n",
                ),
                (
                    "tercet trim --stream t --keep 3 --accept-loss >/dev/null; tercet read --stream t",
                    "4\n\n6\n",
                ),
                (
                    "tercet stream set t --no-compact; tercet submit --stream t x",
                    &format!("the limits of t are set (retention: no limit)\n{}", appended(7)),
                ),
                (
                    "tercet stream set t --compaction-lag 1h >/dev/null",
                    "warning: t is not compacted[..]\n",
                ),
                (
                    "tercet streams t",
                    "[...]\nCompaction is off. There may be holes before record 7.\n[...]",
                ),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_client_that_knows_no_holes_fails_at_the_first() {
    on_three("a_client_that_knows_no_holes_fails_at_the_first", 1, |cluster, _| {
        let text = "curl -s -H 'accept: text/plain'";
        expect_of(
            cluster,
            &[
                ("curl -s -X PUT \"$N/v1/streams/t?compact&tombstone_retention=2h\"", "{[..]}"),
                (
                    "curl -s -X PUT \"$N/v1/streams/u?compaction_lag=2h\"",
                    "{[..]need compact=true[..]}",
                ),
                (WRITE, ""),
                (&format!("{text} $N/v1/streams/t/records"), "1\n2\n3\n4\n\n6\n"),
                ("curl -s -X POST $N/v1/streams/t/compact", "{[..]}"),
                (
                    "tercet stream compact t >/dev/null; curl -s $N/v1/streams/t",
                    "{[..]\"records\":4,[..]\"tombstone_retention_ms\":7200000,[..]\"compacted_seq\":7,[..]}",
                ),
                (
                    "curl -s $N/v1/streams/t/records | grep -o '\"[a-z_]*seq\":[0-9]*' | tr -d '\"\n'",
                    "next_seq:7seq:2seq:4seq:5seq:6first_seq:1end_seq:7compacted_seq:7",
                ),
                (&format!("{text} $N/v1/streams/t/records"), "{[..]holes[..]with_holes=true[..]}"),
                (&format!("{text} $N/v1/streams/t/records?with_holes"), "2\n4\n\n6\n"),
                (&format!("{text} $N/v1/streams/t/records?from=4"), "4\n\n6\n"),
                ("curl -s $N/metrics | grep '^tercet_stream_records{stream=\"t\"'", "[..] 4\n"),
            ],
        )?;
        let address = format!("http://{}", cluster.address(1));
        cluster.run(async {
            let mut client = StreamsClient::connect(address).await?;
            for (from, expected) in [(1, None), (2, None), (4, Some(3))] {
                let start = Some(v1::read_records_request::Start::FromSeq(from));
                let request =
                    v1::ReadRecordsRequest { stream: "t".into(), start, ..Default::default() };
                let page =
                    async { client.read_records(request).await?.into_inner().message().await };
                let count = page.await.map(|page| page.unwrap_or_default().records.len());
                let count = count.map_err(|status| from_status(&status).reason);
                ensure!(count == expected.ok_or(Reason::Invalid), "from {from}: {count:?}");
            }
            Ok(())
        })
    });
}

fn set(key: u64, value: u64) -> NewRecord {
    NewRecord::new(value.to_string()).with_key(key.to_string())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn readers_and_counts_are_right_among_holes() {
    with_client("readers_and_counts_are_right_among_holes", async |client| {
        let stream = client.stream("t");
        stream.create_compacted(Compaction::default(), Retention::default()).await?;
        // Every thousandth record has a key of its own.
        let record = |seq| set(if seq % 1000 == 0 { seq } else { 0 }, seq).with_time_ms(seq);
        for seqs in [1..=10_000, 10_001..=20_000, 20_001..=20_001] {
            client.atomic().exact_units().append(&stream, seqs.map(record)).send().await?;
        }
        let mut follow = ReadOptions::default();
        follow.follow = true;
        for (name, seq) in [("early", 1), ("inside", 17_500), ("late", 20_001)] {
            stream.set_position(name, seq).await?;
        }
        let info = compact(&stream).await?;
        let lags = Vec::from_iter(info.consumers.iter().map(|it| it.lag));
        ensure!((info.record_count(), &lags[..]) == (21, &[21, 4, 1]), "{info:?}");

        let all: Vec<u64> = (1..=20).map(|it| it * 1000).chain([20_001]).collect();
        for (start, skipped) in [
            (Start::First, 0),
            (Start::Seq(1), 0),
            (Start::Seq(17_001), 17),
            (Start::SinceMs(4_500), 4),
            (Start::Last(3), 18),
            (Start::Last(500), 0),
        ] {
            let seqs = Vec::from_iter(records(&stream, start).await?.iter().map(|it| it.seq));
            ensure!(seqs == all[skipped..], "{start:?}: {seqs:?}");
        }
        let mut reader = stream.read_with(Start::Seq(19_001), follow).await?;
        stream.append([set(1, 1)]).await?;
        for seq in [20_000, 20_001, 20_002] {
            ensure!(reader.next().await?.map(|it| it.seq) == Some(seq));
        }
        stream.trim_accepting_loss(Trim::Before(10_500)).await?;
        ensure!(stream.info().await?.record_count() == 12);
        refused(stream.read(Start::Seq(10_000)).await, Reason::Trimmed).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_state_notices_the_tombstones_that_it_has_missed() {
    with_client("a_state_notices_the_tombstones_that_it_has_missed", async |client| {
        let stream = client.stream("t");
        let briefly = Compaction { tombstone_retention_ms: Some(0), ..Compaction::default() };
        stream.create_compacted(briefly, Retention::default()).await?;
        let [renewed, fresh] = [(); 2].map(|()| Replicated::of_compacted(stream.clone(), apply));
        let unaware = Replicated::of_stream(stream.clone(), Table::new(), apply);
        stream.append([set(1, 1), set(2, 2)]).await?;
        ensure!(renewed.read(Table::len).await? == 2 && unaware.read(Table::len).await? == 2);
        stream.append([NewRecord::tombstone("1"), set(2, 4)]).await?;
        compact(&stream).await?;
        // Nobody asks for the second pass.
        let info = await_info(&stream, |info| info.record_count() == 1).await?;
        ensure!(info.compaction.is_some_and(|it| it.purged_seq == 4), "{info:?}");
        for state in [renewed, fresh] {
            ensure!(state.read(Clone::clone).await? == [("2".into(), "4".into())].into());
        }
        refused(unaware.read(Table::len).await, Reason::Trimmed).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_compacted_stream_is_backed_up_and_recovered() {
    on_three("a_compacted_stream_is_backed_up_and_recovered", 1, |cluster, _| {
        let read = |values| ("tercet read --stream t", values);
        expect_of(
            cluster,
            &[
                ("tercet stream create t --compact >/dev/null", ""),
                (WRITE, ""),
                (
                    "tercet stream compact t >/dev/null; tercet submit --stream t --record-key a 7",
                    &appended(7),
                ),
                ("tercet backup backup", "backed up [..]7 records of named streams ([..])\n"),
                (
                    "tercet verify backup",
                    "backup: [..]1 named stream with 5 records[..]\nok: [..]\n",
                ),
            ],
        )?;
        cluster.await_healed()?;
        cluster.stop_all()?;
        expect(
            cluster.dir(),
            &[],
            &[
                (
                    "tercet verify n1 n2 n3",
                    "n1: [..]1 named stream with 5 records[...]the directories agree\n",
                ),
                (
                    "tercet inspect n1",
                    "[...]t (id 1): records 1 to 7, of which compaction has left 5\n",
                ),
            ],
        )?;
        (2..=3).try_for_each(|id| cluster.wipe(id))?;
        expect(cluster.dir(), &[], &[("tercet recover --from n1 --accept-loss --yes", "[...]")])?;
        expect_of(cluster, &[read("2\n4\n\n6\n7\n")])?;

        restore_all(cluster, "--generation 3", "[...]1 named stream with 5 records[...]")?;
        expect_of(
            cluster,
            &[read("2\n4\n\n6\n7\n"), ("tercet stream compact t", "t is compacted to 4 [..]\n")],
        )?;
        let undone =
            "warning: no stream has a limit any more, or is compacted[...]with 7 records[...]";
        restore_all(cluster, "--generation 4 --keep-trimmed", undone)?;
        expect_of(cluster, &[read("1\n2\n3\n4\n\n6\n7\n")])
    });
}
