//! Retention and compaction wait for a queue, and the writers of its topic are held back before the disks fill.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tercet_client::Reason;

use super::cleaning::on_small_disks;
use crate::api::foreign::expect_of;
use crate::on_three;
use crate::support::operator::{at, says, soon};

#[test]
#[ignore = "run by cargo xtask test"]
fn an_age_limit_deletes_only_finished_jobs() {
    on_three("an_age_limit_deletes_only_finished_jobs", 1, |cluster, _| {
        let setup = "tercet stream create jobs --retention-age 1s && tercet queue create q --topic jobs && \
                     tercet submit --stream jobs a b c";
        expect_of(cluster, &[(setup, "[...]")])?;
        let nodes = at(cluster, &[1, 2, 3]);
        let explain = format!("explain {nodes}");
        soon(|| says(&explain, 0, "The queue \"q\" has not finished job 1"))?;
        says(&format!("queue work q --until-empty {nodes} -- cat"), 0, "abc")?;
        soon(|| {
            ensure!(cluster.run(cluster.client().stream("jobs").info())?.first_seq == 4);
            ensure!(!says(&explain, 0, "healthy")?.contains("queue"));
            Ok(())
        })
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn compaction_deletes_only_finished_jobs() {
    on_three("compaction_deletes_only_finished_jobs", 1, |cluster, _| {
        let waits = "[...]the pass waits until the queue q has finished[...][exit 4]";
        let cases = [
            ("tercet submit --stream jobs --record-key same a b c", "[..]\n"),
            ("tercet queue create q --topic jobs && tercet stream set jobs --compact", "[...]"),
            ("tercet stream compact jobs --timeout 2s", waits),
            ("tercet queue work q --until-empty -- cat", "abc"),
            ("tercet stream compact jobs >/dev/null && tercet read --stream jobs", "[...]c\n"),
            ("tercet read --stream jobs | wc -l", "1\n"),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_backlog_stops_its_writers_and_no_others() {
    on_small_disks("a_backlog_stops_its_writers_and_no_others", |cluster| {
        let setup = "tercet stream create jobs --partitions 2 --retention-size 1MiB && tercet queue create q --topic jobs && \
                     tercet submit --stream first a b && tercet queue create earlier --topic first";
        expect_of(cluster, &[(setup, "[...]")])?;
        let client = cluster.client();
        let append = |stream: &str| {
            let request = client.atomic().append(&client.stream(stream), [vec![b'x'; 200 << 10]]);
            cluster.run(request.timeout(Duration::from_secs(3)).send())
        };
        let refusal = (0..200).find_map(|_| append("jobs").err()).context("all are taken")?;
        let names_queue = refusal.message.contains("The queue q has not finished");
        ensure!(refusal.reason == Reason::Overloaded && names_queue, "{refusal}");
        append("other")?;

        let nodes = at(cluster, &[1, 2, 3]);
        soon(|| says(&format!("explain {nodes}"), 2, "Its writers are held back"))?;
        says(&format!("queue work earlier --until-empty --results jobs {nodes} -- cat"), 0, "")?;
        says(&format!("queue work q --until-empty {nodes} -- wc -c"), 0, "204800")?;
        soon(|| Ok(append("jobs")?))?;
        says(&format!("queue show q --json {nodes}"), 0, "\"lost\":0").map(drop)
    });
}
