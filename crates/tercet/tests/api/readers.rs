//! A reader skips nothing in silence, and stores only the offset of what was taken.

use anyhow::{Context as _, ensure};
use tercet_client::v1::{Compaction, NewRecord, Retention, StreamRecord};
use tercet_client::{Client, ReadOptions, Reason, Replicated, Start, StreamHandle, StreamSettings};
use tercet_testkit::Cluster;

use super::compaction::{Table, apply, await_info, compact};
use super::foreign::expect_of;
use super::streams_rust::{records, refused, with_client};
use crate::faults::cleaning::restore_all;
use crate::kafka::transactions::with_session;
use crate::support::operator::{Running, at, gets, says};
use crate::{TERCET, on_three};

/// Follows a URL until a line has this text, and returns the last id before that line.
fn event_id_at(url: &str, text: &str) -> anyhow::Result<String> {
    let mut events = Running::events(url, "")?;
    events.expect(text)?;
    let id = events.said.lines().rev().find_map(|line| line.strip_prefix("id: "));
    Ok(id.context("no event has an id")?.to_owned())
}

/// Reconnects as a browser does, and waits for each of the texts.
fn resume_events(url: &str, id: &str, texts: &[&str]) -> anyhow::Result<()> {
    let mut events = Running::events(url, &format!("-H 'Last-Event-ID: {id}'"))?;
    texts.iter().try_for_each(|text| events.expect(text))
}

fn url_of(cluster: &Cluster, stream: &str) -> String {
    format!("http://{}/v1/streams/{stream}/records", cluster.address(1))
}

fn seqs(page: &[StreamRecord]) -> Vec<u64> {
    page.iter().map(|record| record.seq).collect()
}

pub(super) fn set(key: &str, value: &str) -> NewRecord {
    NewRecord::new(value.to_owned()).with_key(key.to_owned())
}

/// Creates a compacted stream that keeps no tombstone.
async fn create_table(stream: &StreamHandle) -> anyhow::Result<()> {
    let briefly = Compaction { tombstone_retention_ms: Some(0), ..Compaction::default() };
    stream.create_compacted(briefly, Retention::default()).await?;
    Ok(())
}

/// Deletes a key, appends a further record, and waits until the tombstone has gone.
async fn delete_and_purge(stream: &StreamHandle, key: &'static str) -> anyhow::Result<()> {
    let last = set(&format!("after {key}"), "last");
    let purged_seq = stream.append([NewRecord::tombstone(key), last]).await?.last_seq;
    compact(stream).await?;
    // The second pass removes the tombstone. Unasked, it would wait ten times as long as the first took.
    compact(stream).await?;
    await_info(stream, |info| {
        info.compaction.is_some_and(|compaction| compaction.purged_seq == purged_seq)
    })
    .await?;
    Ok(())
}

/// Restores the backup, and appends three records of this text to the stream `s`.
fn restore_and_append(cluster: &mut Cluster, text: &str) -> anyhow::Result<()> {
    restore_all(cluster, "", "[...]It begins generation 2[...]")?;
    let append = format!("tercet submit --stream s {text} {text} {text} >/dev/null");
    expect_of(cluster, &[(&append, "")])
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_reader_tells_two_restores_of_one_backup_apart() {
    on_three("a_reader_tells_two_restores_of_one_backup_apart", 1, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream s a b; tercet backup backup", "[...]")])?;
        restore_and_append(cluster, "x")?;
        let client = cluster.run(async { Client::new(cluster.addresses()) })?;
        let stream = client.stream("s");
        ensure!(cluster.run(records(&stream, Start::First))?.len() == 5);
        let keep_id = "curl -si $N/v1/streams/s | grep '^tercet-generation-id: ' >pin";
        let read_on = "curl -s -H @pin $N/v1/streams/s/records?from=5";
        expect_of(cluster, &[(keep_id, ""), (read_on, "{[..]\"value\":\"x\"[..]}")])?;
        let event_id = event_id_at(&url_of(cluster, "s"), "\"x\"")?;

        restore_and_append(cluster, "y")?;
        resume_events(&url_of(cluster, "s"), &event_id, &["409 Conflict", "another history"])?;
        let error = refused(cluster.run(stream.read(Start::Seq(5))), Reason::WrongCluster)?;
        ensure!(error.message.contains("another history"), "{error}");
        let unreadable = "curl -s -H 'Tercet-Generation-Id: two' $R";
        expect_of(
            cluster,
            &[(read_on, "{[..]WRONG_CLUSTER[..]}"), (unreadable, "{[..]32 hex digits[..]}")],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn events_do_not_resume_in_a_stream_that_was_created_again() {
    on_three("events_do_not_resume_in_a_stream_that_was_created_again", 1, |cluster, _| {
        expect_of(cluster, &[("tercet submit --stream s a b c >/dev/null", "")])?;
        let url = url_of(cluster, "s");
        let after_record = event_id_at(&url, "\"b\"")?;
        resume_events(&url, &after_record, &["200 OK", "{\"seq\":3,"])?;
        resume_events(&url, "2", &["200 OK", "{\"seq\":3,"])?;
        let before_any = event_id_at(&format!("{url}?from=4"), "id: 3:")?;

        let stream = cluster.client().stream("s");
        cluster.run(stream.delete())?;
        cluster.run(stream.append(["1", "2", "3", "4", "5"]))?;
        resume_events(&url, &after_record, &["409 Conflict", "RECREATED"])?;
        resume_events(&url, &before_any, &["409 Conflict", "RECREATED"])?;
        resume_events(&format!("{url}?stream_id=999"), &after_record, &["different streams"])?;
        resume_events(&url, "2:1", &["400 Bad Request"])
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_reader_that_resumes_behind_a_removed_tombstone_fails() {
    on_three("a_reader_that_resumes_behind_a_removed_tombstone_fails", 1, |cluster, _| {
        expect_of(cluster, &[])?;
        let stream = cluster.client().stream("t");
        let url = url_of(cluster, "t");
        let address = cluster.address(1);
        cluster.run(create_table(&stream))?;
        cluster.run(stream.append([set("a", "1"), set("b", "2"), set("c", "3")]))?;
        cluster.run(delete_and_purge(&stream, "c"))?;

        // New readers have never seen `c`, so they have missed nothing.
        let mut options = ReadOptions::default();
        options.limit = Some(1);
        let mut reader = cluster.run(stream.read_with(Start::First, options))?;
        ensure!(cluster.run(reader.next())?.is_some());
        ensure!((reader.position(), reader.purged_seq()) == (2, 5));
        options.purged_seq = Some(reader.purged_seq());
        cluster.run(stream.read_with(Start::Seq(2), options))?;
        let read_on = "/v1/streams/t/records?from=2&purged_seq=5";
        gets(&address, read_on, 200, "\"key\":\"b\"")?;
        let event_id = event_id_at(&url, "\"key\":\"a\"")?;
        resume_events(&url, &event_id, &["200 OK", "\"key\":\"b\""])?;
        let page = "tercet read t --consumer pages --limit 1";
        let first = "tercet read t --consumer c --limit 1";
        expect_of(cluster, &[(first, "1\n"), (page, "1\n"), (page, "2\n"), (page, "last\n")])?;
        for key in ["a", "b"] {
            let mut restarted = cluster.run(stream.consumer("rust"))?.with_page_size(1);
            ensure!(cluster.run(restarted.next_page())?[0].key() == key.as_bytes());
            ensure!(cluster.run(restarted.commit())?);
        }

        // But they all hold `a`.
        cluster.run(delete_and_purge(&stream, "a"))?;
        let resumed = cluster.run(stream.read_with(Start::Seq(2), options));
        ensure!(refused(resumed, Reason::Trimmed)?.is_missed_tombstone());
        ensure!(
            refused(cluster.run(stream.consumer("rust")), Reason::Trimmed)?.is_missed_tombstone()
        );
        gets(&address, read_on, 410, "compaction has removed tombstones")?;
        resume_events(&url, &event_id, &["410 Gone", "TRIMMED"])?;
        let stopped =
            "error: [..]removed tombstones[..](TRIMMED)\nc has missed deletions: [..]\n[exit 1]";
        expect_of(
            cluster,
            &[
                ("tercet read t --consumer c", stopped),
                ("tercet read --stream t --consumer c", stopped),
                ("tercet group reset c first --topic t >/dev/null 2>&1", ""),
                ("tercet read t --consumer c", "2\nlast\nlast\n"),
            ],
        )
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_slow_reader_fails_where_a_tombstone_has_gone() {
    with_client("a_slow_reader_fails_where_a_tombstone_has_gone", async |client| {
        let stream = client.stream("t");
        create_table(&stream).await?;
        stream.append([set("a", "1")]).await?;
        // A reader takes no further page until it is asked, and these fill more than the buffers.
        let large = |key| NewRecord::new(vec![0; 500_000]).with_key(format!("large {key}"));
        for key in 0..60 {
            stream.append([large(key)]).await?;
        }
        let mut reader = stream.read(Start::First).await?;
        delete_and_purge(&stream, "a").await?;
        let error = loop {
            match reader.next().await {
                Ok(record) => ensure!(record.is_some(), "the read ends without the tombstone"),
                Err(error) => break error,
            }
        };
        ensure!(error.is_missed_tombstone() && reader.has_missed_tombstones(), "{error}");
        refused(reader.next().await, Reason::Trimmed).map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_consumer_commits_no_page_whose_work_has_failed() {
    with_client("a_consumer_commits_no_page_whose_work_has_failed", async |client| {
        let orders = client.stream("orders");
        let invoices = client.stream("invoices");
        orders.append(vec!["order"; 10]).await?;
        let mut consumer = orders.consumer("c").await?.with_page_size(2);
        let stored = async || anyhow::Ok(orders.info().await?.position("c"));

        ensure!(seqs(&consumer.next_page().await?) == [1, 2]);
        ensure!(seqs(&consumer.next_page().await?) == [1, 2]);
        ensure!(consumer.commit().await? && stored().await? == Some(3));

        ensure!(seqs(&consumer.next_page().await?) == [3, 4]);
        ensure!(seqs(&consumer.read_ahead().await?) == [5, 6]);
        ensure!(consumer.commit().await? && stored().await? == Some(7));

        // A program that gathers with `next_page` neither loops for ever, nor stores results twice.
        for _ in 0..3 {
            ensure!(seqs(&consumer.next_page().await?) == [7, 8]);
        }
        let error = refused(consumer.next_page().await, Reason::Invalid)?;
        ensure!(error.message.contains("`read_ahead`"), "{error}");
        ensure!(seqs(&consumer.next_page().await?) == [7, 8]);
        let results = || client.atomic().append(&invoices, ["invoice"]);
        refused(consumer.commit_with(results()).await, Reason::Invalid)?;
        refused(invoices.info().await, Reason::NotFound)?;

        for _ in 0..5 {
            ensure!(seqs(&consumer.next_page().await?) == [7, 8]);
            consumer.rewind();
        }
        ensure!(!consumer.commit().await? && stored().await? == Some(7));
        ensure!(seqs(&consumer.next_page().await?) == [7, 8]);
        ensure!(consumer.commit_with(results()).await? && stored().await? == Some(9));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn records_that_are_left_in_a_pipe_come_again() {
    on_three("records_that_are_left_in_a_pipe_come_again", 1, |cluster, _| {
        // This program ends when the pipe has data, and takes none.
        let takes_none = "python3 -c 'import select; select.select([0], [], [])'";
        expect_of(cluster, &[("tercet submit --stream s a b c >/dev/null", "")])?;
        let commands = ["read s", "read --stream s", "tail -f s", "tail -f --stream s"];
        for (consumer, command) in commands.into_iter().chain(commands).enumerate() {
            if consumer == commands.len() {
                expect_of(cluster, &[("tercet stream set s --partitions 2", "[...]")])?;
            }
            let first = format!("tercet {command} --consumer c{consumer} | {takes_none}");
            let again = format!("tercet read s --consumer c{consumer} | cat");
            expect_of(cluster, &[(&first, ""), (&again, "a\nb\nc\n"), (&again, "")])?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_read_does_not_move_the_offset_of_a_group_with_members() {
    with_session("a_read_does_not_move_the_offset_of_a_group_with_members", |cluster, session| {
        session.run("c = consumer('g'); c.subscribe(['a'])")?;
        session.run("while not c.assignment(): c.poll(0.1)")?;
        let stream = cluster.client().stream("a");
        cluster.run(stream.append(["unread"]))?;
        let nodes = at(cluster, &[1, 2, 3]);
        says(&format!("read --stream a --consumer g {nodes}"), 1, "is a Kafka group")?;
        ensure!(cluster.run(stream.info())?.position("g").is_none());
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn no_answer_is_stale_behind_an_open_transaction() {
    with_session("no_answer_is_stale_behind_an_open_transaction", |cluster, session| {
        let stream = cluster.client().stream("a");
        cluster.run(stream.append([set("k", "old"), set("other", "x")]))?;
        session.run("begin(p, 'open', 'a')")?;
        cluster.run(stream.append([set("k", "new")]))?;
        let leader = cluster.await_leader()?;
        let nodes = at(cluster, &[leader, leader % 3 + 1]);
        let address = cluster.address(leader);
        let start = |command: &str| Running::start(&format!("{TERCET} {command} {nodes}"));

        let commands =
            ["get a k", "search a new", "read a", "read --stream a --from 2", "tail a -n 1"];
        let running = commands.map(start);
        let mut follower = start("tail -f a")?;
        let state = Replicated::of_stream(stream, Table::new(), apply);
        let error = refused(cluster.run(state.read(Table::len)), Reason::Deadline)?;
        ensure!(error.is_behind_transaction() && error.next_seq == Some(5), "{error}");
        for command in running {
            let mut command = command?;
            command.expect("an open transaction has hidden the records from 3 on")?;
            ensure!(command.end()? == Some(3), "{}", command.said);
        }
        for path in
            ["streams/a/records?", "streams/a/records?last=1&limit=1&", "topics/a/search?key=k&"]
        {
            gets(&address, &format!("/v1/{path}timeout=1s"), 504, "an open transaction")?;
        }

        // These need no record behind the transaction, or have asked for what is there.
        follower.expect("old")?;
        says(&format!("read a --limit 2 {nodes}"), 0, "old\nx\n")?;
        says(&format!("read a --local {nodes}"), 0, "old\nx\n")?;
        says(&format!("get a k --local {nodes}"), 0, "old")?;
        gets(&address, "/v1/streams/a/records?limit=1", 200, "\"end_seq\":5")?;
        for query in ["wait=0s", "limit=0", "consistency=local"] {
            gets(&address, &format!("/v1/streams/a/records?{query}"), 200, "\"end_seq\":3")?;
        }
        gets(&address, "/v1/topics/a/search?key=k&partition=0&before=3", 200, "\"old\"")?;
        gets(&address, "/v1/streams/a/records?from=9", 416, "FUTURE")?;

        let waiting = ["get a k", "read a"].map(start);
        let state =
            cluster.spawn(async move { state.read(|table| table.get(&b"k"[..]).cloned()).await });
        // This one takes its second, in which the others begin to wait.
        gets(&address, "/v1/streams/a/records?timeout=1s", 504, "DEADLINE")?;
        session.run("commit(p)")?;
        ensure!(cluster.run(state)?? == Some("new".into()));
        for command in waiting {
            let mut command = command?;
            command.expect("new")?;
            ensure!(command.end()? == Some(0), "{}", command.said);
        }
        follower.expect("new")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_key_that_lives_in_one_partition_is_not_called_deleted() {
    on_three("a_key_that_lives_in_one_partition_is_not_called_deleted", 1, |cluster, _| {
        expect_of(cluster, &[])?;
        let client = cluster.client();
        let mut settings = StreamSettings::default();
        settings.partitions = Some(3);
        cluster.run(client.stream("t").create_with(settings))?;
        let append = |partition: &str, record: NewRecord, time_ms: u64| {
            cluster.run(client.stream(partition).append([record.with_time_ms(time_ms)]))
        };
        let nodes = at(cluster, &[1, 2, 3]);
        // The order in which the partitions are searched depends on the key.
        for key in ["a", "b", "c", "d", "e", "f"] {
            for (alive, other) in [("t:1", "t:2"), ("t:2", "t:1")] {
                let get = format!("get t {key} {nodes}");
                append(alive, set(key, "alive"), 1_800_000_000_000)?;
                append(other, NewRecord::tombstone(key), 1_800_000_001_000)?;
                says(&get, 0, "alive")?;
                append(alive, NewRecord::tombstone(key), 1_800_000_002_000)?;
                says(&get, 1, "was deleted")?;
            }
        }
        Ok(())
    });
}
