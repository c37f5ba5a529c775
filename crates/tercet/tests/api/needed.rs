//! No request deletes an unfinished job, a live key, or an offset whose records remain, unless it says so.

use anyhow::{Context as _, ensure};
use tercet_client::{Reason, StreamSettings, v1};

use super::foreign::expect_of;
use crate::kafka::clients::{Target, has_clients};
use crate::security::secrets::init;
use crate::support::operator::{at, says, soon};
use crate::{http, on_three};

#[test]
#[ignore = "run by cargo xtask test"]
fn the_command_line_names_the_safe_number_and_the_flag() {
    on_three("the_command_line_names_the_safe_number_and_the_flag", 1, |cluster, _| {
        let for_jobs = "error: stream jobs: the queue q has unfinished jobs from record 3 on: let its workers \
                        finish them, trim with --stream jobs:0 --before 3, or accept the loss with --accept-loss [..](STILL_NEEDED, not appended)\n[exit 1]";
        let for_keys = "error: stream prices[..]live keys[..]--accept-loss[..]\n[exit 1]";
        let cases = [
            ("tercet submit --stream jobs a b && tercet queue create q --topic jobs", "[...]"),
            ("tercet queue work q --until-empty -- cat", "ab"),
            ("tercet submit --stream jobs c d e", "[..]\n"),
            ("tercet trim --stream jobs --keep 1", for_jobs),
            ("tercet trim --stream jobs:0 --before 3", "jobs:0 begins with record 3\n"),
            ("tercet trim --stream jobs --keep 1 --accept-loss", "jobs begins with record 5\n"),
            ("tercet stream create prices --compact --partitions 2", "[..]\n"),
            (
                "for key in a b c; do tercet submit --stream prices --record-key $key 1; done",
                "[...]",
            ),
            ("tercet trim --stream prices --keep 0", for_keys),
            ("tercet stream set prices --retention-size 1MiB", for_keys),
            ("tercet stream set prices --compact --retention-age 1d", for_keys),
            ("tercet read --stream prices | wc -l", "3\n"),
            ("tercet trim --stream prices --keep 0 --accept-loss", "[...]"),
            ("tercet read --stream prices | wc -l", "0\n"),
            ("tercet stream set prices --retention-size 1MiB --accept-loss", "[..]1 MiB)\n"),
            ("tercet stream set prices --retention-size 2MiB", "[..]2 MiB)\n"),
        ];
        expect_of(cluster, &cases)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_follower_forwards_the_refusal_and_the_accepted_loss() {
    on_three("a_follower_forwards_the_refusal_and_the_accepted_loss", 1, |cluster, _| {
        let setup = "tercet submit --stream jobs a b c d && tercet queue create q --topic jobs && \
                     for value in a b c; do tercet submit $value; done && tercet queue create d --topic default && \
                     tercet stream create prices --compact";
        expect_of(cluster, &[(setup, "[...]")])?;
        let follower = cluster.await_leader()? % 3 + 1;
        let send = |request: &str, body: &str| {
            http(&cluster.address(follower), request, "application/json", body)
        };
        let is_refused = |request: &str, body: &str| {
            let answer = send(request, body).err().context("it passes")?.to_string();
            let parts = [" 409 ", "\"STILL_NEEDED\"", "\"first_seq\":"];
            ensure!(parts.iter().all(|part| answer.contains(part)), "{answer}");
            Ok(())
        };
        for request in [
            "DELETE /v1/streams/jobs/records?before=2",
            "DELETE /v1/records?before=2",
            "DELETE /v1/streams/default/records?before=3",
            "PATCH /v1/streams/prices?retention_age=7d",
        ] {
            is_refused(request, "")?;
            send(&format!("{request}&accept-loss=true"), "")?;
        }
        is_refused("POST /v1/append", r#"{"trims":[{"stream":"jobs","before":3}]}"#)?;
        send("POST /v1/append", r#"{"trims":[{"stream":"jobs","before":3,"accept_loss":true}]}"#)?;

        let nodes = at(cluster, &[follower]);
        says(&format!("trim --keep 0 {nodes}"), 1, "STILL_NEEDED")?;
        says(&format!("trim --keep 0 --accept-loss {nodes}"), 0, "begins with record 4").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_rust_program_learns_the_safe_number() {
    on_three("a_rust_program_learns_the_safe_number", 1, |cluster, _| {
        let setup = "tercet submit --stream jobs a b && tercet queue create q --topic jobs && \
                     tercet stream create prices --compact";
        expect_of(cluster, &[(setup, "[...]")])?;
        let client = cluster.client();
        cluster.run(async {
            let jobs = client.stream("jobs");
            let error = jobs.trim(v1::Trim::Keep(0)).await.err().context("it passes")?;
            ensure!((error.reason, error.first_seq) == (Reason::StillNeeded, Some(1)), "{error}");
            ensure!(jobs.trim_accepting_loss(v1::Trim::Keep(0)).await? == 3);

            let mut settings = StreamSettings::default();
            settings.retention.age_ms = Some(86_400_000);
            let refused = client.stream("prices").configure_with(settings).await;
            ensure!(refused.is_err_and(|error| error.reason == Reason::StillNeeded));
            settings.accept_loss = true;
            Ok(client.stream("prices").configure_with(settings).await?)
        })
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn delete_records_spares_a_queue_and_overtakes_a_share_group() {
    const NAME: &str = "delete_records_spares_a_queue_and_overtakes_a_share_group";
    if !has_clients(NAME) {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        let target = Target::start(cluster)?;
        let nodes = at(cluster, &[1, 2, 3]);
        let tercet = |command: &str, code, text| says(&format!("{command} {nodes}"), code, text);
        tercet("submit --stream jobs a b c", 0, "ok")?;
        tercet("queue create q --topic jobs", 0, "q")?;
        target.refuses("confluent.delete_records('jobs', -1)", "POLICY_VIOLATION")?;

        tercet("submit --stream shared a b c", 0, "ok")?;
        target.call(
            "from share_member import *; configure('s', 'share.auto.offset.reset', 'earliest'); \
             work('s', 'shared', 1)",
        )?;
        tercet("trim --stream shared --keep 0", 1, "STILL_NEEDED")?;
        target.call("confluent.delete_records('shared', -1)").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_offset_whose_records_remain_goes_only_by_its_name() {
    on_three("an_offset_whose_records_remain_goes_only_by_its_name", 1, |cluster, _| {
        let setup = "tercet submit --stream kept a b && tercet submit --stream gone a && \
                     for name in billing test-1 test-2; do tercet read --stream kept --consumer $name; done && \
                     tercet read --stream gone --consumer old && tercet trim --stream gone --keep 0";
        expect_of(cluster, &[(setup, "[...]")])?;
        let nodes = at(cluster, &[1, 2, 3]);
        let prune =
            |rest: &str, text| says(&format!("consumer prune {nodes} --idle {rest}"), 0, text);
        soon(|| prune("1ms --dry-run", "would delete 1 offset of 1 consumer"))?;
        prune("1ms", "kept 3 idle offsets whose records remain")?;
        prune("1ms --name-prefix test-", "deleted 2 offsets of 2 consumers")?;
        let kept = cluster.run(cluster.client().stream("kept").info())?;
        ensure!(kept.consumers.len() == 1 && kept.position("billing") == Some(3), "{kept:?}");
        // A consumer that a trim has overtaken must still hear of its gap.
        says(&format!("submit --stream kept c d {nodes}"), 0, "ok")?;
        says(&format!("trim --stream kept --keep 0 {nodes}"), 0, "begins with record 5")?;
        prune("1ms", "deleted 0 offsets")?;
        prune("1h billing", "deleted 0 offsets")?;
        prune("1ms billing", "deleted 1 offset").map(drop)
    });
}

#[test]
fn a_new_cluster_lets_no_offset_expire() {
    let dir = tempfile::tempdir().expect("a directory");
    init(dir.path(), "demo").expect("a file is written");
    let file = std::fs::read_to_string(dir.path().join("demo.toml")).expect("it can be read");
    assert!(file.contains("[kafka]") && !file.contains("offsets_retention"), "{file}");
}
