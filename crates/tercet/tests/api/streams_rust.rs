//! Streams and snapshots in the Rust client.

use anyhow::{Context as _, ensure};
use tercet_client::v1::{Compaction, NewRecord, Retention, StreamRecord, Trim};
use tercet_client::{
    ApiError, Client, Outcome, Position, Reason, Replicated, Start, StreamHandle, SubmitOptions,
    to_status,
};
use tercet_testkit::Cluster;
use tonic::Status;

use crate::on_three;

/// Returns the records of a stream from `start` on.
pub(crate) async fn records(
    stream: &StreamHandle,
    start: Start,
) -> Result<Vec<StreamRecord>, ApiError> {
    let (mut reader, mut records) = (stream.read(start).await?, Vec::new());
    while let Some(page) = reader.next_page().await? {
        records.extend(page);
    }
    Ok(records)
}

/// Checks that a call is refused for this reason, and returns the error.
pub(crate) fn refused<T>(result: Result<T, ApiError>, reason: Reason) -> anyhow::Result<ApiError> {
    let error = result.err().with_context(|| format!("it succeeds instead of {reason}"))?;
    ensure!(
        (error.reason, error.outcome) == (reason, Outcome::NotAppended),
        "not {reason}: {error}"
    );
    Ok(error)
}

pub(crate) fn with_client(name: &str, body: impl AsyncFnOnce(&Client) -> anyhow::Result<()>) {
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(body(cluster.client()))
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_request_changes_all_its_streams_or_none() {
    with_client("a_request_changes_all_its_streams_or_none", async |client| {
        let [a, b] = ["a", "b"].map(|name| client.stream(name));
        let full = NewRecord::new("").with_key("k").with_header("h", "1").with_time_ms(7);
        a.append([full.clone(), NewRecord::default()]).await?;
        let read = records(&a, Start::First).await?;
        let StreamRecord { value, key, headers, time_ms, .. } = read[0].clone();
        ensure!(NewRecord { value, key, headers, time_ms: Some(time_ms) } == full, "{read:?}");
        ensure!(read[1].value.is_none() && read[1].time_ms > 7, "{read:?}");

        let request = |stored| {
            let position = Position::at("c", 3).expecting(stored).with_note("done");
            client.atomic().append(&b, ["x"]).trim(&a, Trim::Keep(1)).position(&a, position)
        };
        let error = refused(request(Some(2)).send().await, Reason::Conflict)?;
        ensure!(
            (error.stream(), error.consumer(), error.next_seq) == (Some("a"), Some("c"), Some(0))
        );
        refused(b.info().await, Reason::NotFound)?;
        for is_repeated in [false, true] {
            let done = request(None).key("once").send().await?;
            ensure!(done.duplicate == is_repeated, "{done:?}");
            ensure!((done.appends[0].first_seq, done.trims[0].first_seq) == (1, 2), "{done:?}");
        }
        let info = a.info().await?;
        ensure!(info.position("c") == Some(3) && info.consumers[0].note == "done", "{info:?}");

        let old = a.with_id(info.id);
        a.delete().await?;
        a.append(["new"]).await?;
        refused(old.append(["late"]).await, Reason::Recreated)?;
        refused(old.read(Start::First).await, Reason::Recreated)?;
        refused(old.set_position("c", 1).await, Reason::Recreated)?;
        refused(old.info().await, Reason::Recreated)?;
        refused(old.delete().await, Reason::Recreated)?;
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_list_of_streams_has_all_its_pages() {
    with_client("a_list_of_streams_has_all_its_pages", async |client| {
        let names: Vec<String> = (0..2100).map(|number| format!("s{number:04}")).collect();
        for names in names.chunks(100) {
            let streams = names.iter().map(|name| client.stream(name));
            streams.fold(client.atomic(), |all, stream| all.append(&stream, ["x"])).send().await?;
        }
        let listed: Vec<String> = client.streams().await?.into_iter().map(|it| it.name).collect();
        ensure!(listed[0] == "default" && listed[1..] == names, "{} streams", listed.len());
        Ok(())
    });
}

/// The values are more than the connections buffer, so each kill breaks a read in its middle.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_submitter_and_a_reader_outlive_each_node() {
    on_three("a_submitter_and_a_reader_outlive_each_node", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let (stream, count) = (cluster.client().stream("s"), 3000);
        let value = |seq: u64| format!("{seq:8000}");
        let submitter = cluster.run(async { stream.submitter() });
        let submits = cluster.spawn(async move {
            let mut under_way = Vec::new();
            for seq in 1..=count {
                under_way.push((seq, submitter.submit(value(seq)).await));
            }
            for (seq, submission) in under_way {
                ensure!(submission.await? == seq);
            }
            Ok(())
        });
        crate::support::operator::soon(|| Ok(cluster.run(stream.info())?))?;
        let leader = cluster.await_leader()?;
        cluster.kill(leader)?;
        cluster.run(submits)??;
        cluster.start(leader)?;
        cluster.await_healed()?;

        let mut reader = cluster.run(stream.read(Start::First))?;
        cluster.run(stream.append(["after the read began"]))?;
        for seq in 1..=count {
            if let Some(id) = [1, 700, 1400].iter().position(|at| *at == seq) {
                cluster.kill(id + 1)?;
                cluster.start(id + 1)?;
                cluster.await_healed()?;
            }
            let record = cluster.run(reader.next())?.context("the read ends early")?;
            ensure!(record.seq == seq && record.value() == value(seq).as_bytes(), "record {seq}");
        }
        ensure!(cluster.run(reader.next())?.is_none(), "the read goes beyond its end");

        // The stream is replaced while the reader's node is down.
        let alone = cluster.run(async { Client::new([cluster.address(1)]) })?;
        let mut follower = cluster.run(alone.stream("s").follow(Start::End))?;
        cluster.kill(1)?;
        cluster.run(stream.delete())?;
        cluster.run(stream.append(["new"]))?;
        cluster.start(1)?;
        refused(cluster.run(follower.next()), Reason::Recreated).map(drop)
    });
}

/// Starts a server that answers every call with this status, and returns its address.
fn refusing_node(cluster: &Cluster, status: Status) -> anyhow::Result<String> {
    let listener = cluster.run(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let address = listener.local_addr()?.to_string();
    let refuse = move || std::future::ready(status.clone().into_http::<axum::body::Body>());
    let server = axum::serve(listener, axum::Router::new().fallback(refuse));
    cluster.spawn(server.into_future());
    Ok(address)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_cannot_serve_streams_is_passed_over() {
    on_three("a_node_that_cannot_serve_streams_is_passed_over", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let older = refusing_node(cluster, Status::unimplemented(""))?;
        let repairing = to_status(&ApiError::new(Reason::Repairing, "the index is being made"));
        let repairing = refusing_node(cluster, repairing)?;
        cluster.run(async {
            cluster.client().stream("s").append(["a"]).await?;
            let stream = Client::new([&older, &repairing, &cluster.address(1)])?.stream("s");
            ensure!(records(&stream, Start::First).await?.len() == 1);

            let stream = Client::new([&older])?.stream("s");
            let options = SubmitOptions { key: Some("k".to_owned()), ..SubmitOptions::default() };
            let error = refused(stream.append_with(["b"], options).await, Reason::UpgradeNeeded)?;
            ensure!(
                error.message.contains(&format!("{older} does not know this request")),
                "{error}"
            );
            refused(stream.read(Start::First).await, Reason::UpgradeNeeded).map(drop)
        })
    });
}

/// All values of a stream in a row, and how many of them this process has applied itself.
type Text = (Vec<u8>, usize);

fn text_of(stream: &StreamHandle) -> Replicated<Text> {
    let apply = |text: &mut Text, record: &StreamRecord| {
        text.0.extend_from_slice(record.value());
        text.1 += 1;
    };
    Replicated::of_stream(stream.clone(), Text::default(), apply)
        .with_snapshots(|text| text.0.clone(), |bytes| Ok((bytes.to_vec(), 0)))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_state_begins_with_the_latest_whole_snapshot() {
    with_client("a_state_begins_with_the_latest_whole_snapshot", async |client| {
        let [source, snapshots] = ["s", "s.snapshot"].map(|name| client.stream(name));
        let has = async |state: &Replicated<Text>, text: &str, applied: usize| {
            let found = state.read(Clone::clone).await?;
            ensure!(found == (text.into(), applied), "{found:?} instead of {text}, {applied}");
            Ok(())
        };
        let (writer, idle) = (text_of(&source), text_of(&source));
        has(&writer, "", 0).await?;
        source.append(["a", "b"]).await?;
        has(&idle, "ab", 2).await?;

        // Writers that died halfway have left chunks before and after a whole snapshot.
        let left = ["begin", "chunk"].map(|key| NewRecord::new("lost").with_key(key));
        snapshots.append(left.clone()).await?;
        has(&text_of(&source), "ab", 2).await?;
        ensure!(writer.snapshot().await?.next_seq == 3);
        snapshots.append(left).await?;
        source.append(["c"]).await?;
        has(&text_of(&source), "abc", 1).await?;

        source.append(["d"]).await?;
        writer.snapshot_and_trim().await?;
        ensure!(source.info().await?.first_seq == 5);
        ensure!(records(&snapshots, Start::First).await?.len() == 2, "older records are left");
        source.append(["e"]).await?;
        has(&idle, "abcde", 1).await?;
        let unreadable = text_of(&source).with_snapshots(|_| Vec::new(), |_| Err("too new".into()));
        let error = refused(unreadable.read(|_| ()).await, Reason::Invalid)?;
        ensure!(error.message.contains("s.snapshot cannot be loaded: too new"), "{error}");
        refused(text_of(&source).with_snapshot_stream("t").read(|_| ()).await, Reason::Trimmed)?;

        // A trim beyond the snapshot is an error, and never a state with a gap.
        source.trim(Trim::Keep(0)).await?;
        refused(text_of(&source).read(|_| ()).await, Reason::Trimmed)?;

        source.delete().await?;
        refused(idle.read(|_| ()).await, Reason::NotFound)?;
        source.append(["v", "w", "x", "y", "z"]).await?;
        refused(writer.snapshot_and_trim().await, Reason::Recreated)?;
        has(&text_of(&source), "vwxyz", 5).await
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_snapshot_deletes_nothing_but_older_snapshots() {
    with_client("a_snapshot_deletes_nothing_but_older_snapshots", async |client| {
        let [source, other, used] = ["s", "other", "used"].map(|name| client.stream(name));
        for stream in [&source, &other, &used] {
            stream.append(["a"]).await?;
        }
        text_of(&other).snapshot_and_trim().await?;
        let limit = Retention { records: Some(2), ..Retention::default() };
        client.stream("limited").create(limit).await?;
        client
            .stream("table")
            .create_compacted(Compaction::default(), Retention::default())
            .await?;
        for (name, why) in [
            ("table", "it is compacted"),
            ("used", "record 1 is no part of a snapshot"),
            ("other.snapshot", "it has the snapshot of other"),
            ("limited", "a limit would delete"),
        ] {
            let state = text_of(&source).with_snapshot_stream(name);
            let error = refused(state.snapshot_and_trim().await, Reason::Invalid)?;
            ensure!(error.message.contains(why), "{error}");
        }
        ensure!(source.info().await?.first_seq == 1 && used.info().await?.first_seq == 1);
        ensure!(text_of(&other).read(|text| text.0 == b"a").await?);
        Ok(())
    });
}

/// The state is larger than a request may be. Two writers and a reader that starts again and again run
/// at once.
#[test]
#[ignore = "run by cargo xtask test"]
fn snapshots_of_two_writers_do_not_mix() {
    with_client("snapshots_of_two_writers_do_not_mix", async |client| {
        let source = client.stream("s");
        let (writers, mut text) = ([text_of(&source), text_of(&source)], Vec::new());
        for round in 0..12_u8 {
            let value = vec![round; 800_000];
            text.extend_from_slice(&value);
            source.append([value]).await?;
            let restart = async || {
                for _ in 0..3 {
                    ensure!(text_of(&source).read(|read| read.0 == text).await?, "round {round}");
                }
                Ok(())
            };
            let (first, second, restarted) = tokio::join!(
                writers[0].snapshot_and_trim(),
                writers[1].snapshot_and_trim(),
                restart()
            );
            restarted?;
            ensure!(first.is_ok() || second.is_ok(), "{first:?}, {second:?}");
            for failed in [first, second].into_iter().filter(Result::is_err) {
                refused(failed, Reason::Conflict)?;
            }
        }
        ensure!(text_of(&source).read(|read| *read == (text, 0)).await?);
        Ok(())
    });
}
