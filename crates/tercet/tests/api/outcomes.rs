//! Failures that must not look like a refusal or like success: changes in doubt, and streams.

use std::fs;

use anyhow::{Context as _, ensure};

use tercet_client::v1::log_client::LogClient;
use tercet_client::{Channel, Reason, v1};
use tercet_lab::backend::GateChange;
use tercet_testkit::cluster::free_ports;
use tokio_stream::StreamExt as _;

use crate::faults::partitions::{Gates, node};
use crate::support::operator::{Running, at, gets, says, soon};
use crate::{TERCET, has, not_run, on_three, on_three_with};

/// All nodes have each change in their logs, but the leader hears no answer. The paper's leader does
/// not step down, so it commits the changes when it hears again.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_change_in_doubt_is_not_called_refused() {
    let name = "a_change_in_doubt_is_not_called_refused";
    on_three_with(name, 1, &["--lab", "--lab-profile=paper", "--election=1s..2s"], |cluster, _| {
        cluster.start_all()?;
        soon(|| says(&format!("submit 1 --key=1 {}", at(cluster, &[1, 2, 3])), 0, "ok"))?;
        let leader = cluster.await_leader()?;
        let there = at(cluster, &[leader]);
        says(&format!("submit 2 {there}"), 0, "ok")?;
        let followers = || (1..=3).filter(|id| *id != leader);
        let mut gates = Gates::of(cluster)?;
        followers().try_for_each(|id| gates.change(id, GateChange::Cut(node(leader)?)))?;
        let changes = ["trim --before=2", "token revoke billing"];
        let started = changes.map(|change| Running::start(&format!("{TERCET} {change} {there}")));
        for change in started {
            let mut change = change?;
            change.expect("outcome unknown")?;
            ensure!(change.end()? == Some(4), "{}", change.said);
        }
        followers().try_for_each(|id| gates.change(id, GateChange::Heal))?;
        soon(|| {
            says(&format!("submit 3 {there}"), 0, "ok")?;
            let status = cluster.status(leader).context("it runs")?;
            ensure!(status.first_seq == 2 && status.revoked == ["billing"], "{status:?}");
            Ok(())
        })
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn readers_leave_a_node_that_is_cut_off() {
    let name = "readers_leave_a_node_that_is_cut_off";
    if !has("curl") {
        return not_run(name, "it needs the command curl");
    }
    on_three_with(name, 1, &["--lab"], |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (all, url) =
            (at(cluster, &[1, 2, 3]), format!("http://{}/v1/records", cluster.address(1)));
        says(&format!("submit before --wait=all {all}"), 0, "ok")?;
        let mut tail = Running::start(&format!("{TERCET} tail -f {all}"))?;
        let mut events = Running::events(&url, "")?;
        let mut local = Running::events(&format!("{url}?consistency=local"), "")?;
        [&mut tail, &mut events, &mut local].into_iter().try_for_each(|it| it.expect("before"))?;
        let mut gates = Gates::of(cluster)?;
        for other in [2, 3] {
            gates.change(1, GateChange::Cut(node(other)?))?;
            gates.change(other, GateChange::Cut(node(1)?))?;
        }
        soon(|| says(&format!("submit after --key=k {}", at(cluster, &[2])), 0, "ok: 2 "))?;
        tail.expect("after")?;
        events.expect("event: error")?;
        events.expect("NO_LEADER")?;
        says(
            &format!("explain {all}"),
            2,
            "n1 has faults of the lab: it loses all messages to n2, n3",
        )?;
        gets(&cluster.address(1), "/readyz", 503, "no leader")?;
        gets(&cluster.address(1), "/leaderz", 503, "does not lead")?;
        gets(&cluster.address(1), "/metrics", 200, "tercet_health_level 3")?;

        // A browser would give up on any other status.
        let mut again = Running::events(&url, "-H 'Last-Event-ID: 1'")?;
        again.expect("200 OK")?;
        (1..=3).try_for_each(|id| gates.change(id, GateChange::Heal))?;
        again.expect("after")?;
        local.expect("after")?;

        says(&format!("trim --keep=1 {all}"), 0, "record 2")?;
        soon(|| gets(&cluster.address(1), "/v1/records?from=1", 410, "TRIMMED"))?;
        Running::events(&format!("{url}?from=1"), "")?.expect("410 Gone")?;

        (1..=3).try_for_each(|id| cluster.kill(id).map(drop))?;
        tail.expect("go on with `tail -f --from 3`")?;
        ensure!(tail.end()? == Some(3));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_stop_is_no_normal_end_of_a_stream() {
    on_three("a_stop_is_no_normal_end_of_a_stream", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (requests, sent) = tokio::sync::mpsc::channel(1);
        let (mut answers, mut records) = cluster.run(async {
            let channel = Channel::new(&cluster.address(1), None, |endpoint| endpoint);
            let mut log = LogClient::new(channel.map_err(anyhow::Error::msg)?);
            let sent = tokio_stream::wrappers::ReceiverStream::new(sent);
            let mut answers = log.submit_stream(sent).await?.into_inner();
            let submit = v1::SubmitRequest { records: vec!["1".into()], ..Default::default() };
            requests.send(submit).await?;
            answers.message().await?;
            let follow = v1::ReadRequest { follow: true, ..Default::default() };
            let mut records = log.read(follow).await?.into_inner();
            records.message().await?;
            anyhow::Ok((answers, records))
        })?;
        cluster.stop(1)?;
        let ends =
            cluster.run(async { [answers.message().await.err(), records.message().await.err()] });
        for end in ends {
            let end = end.context("a stream has ended with OK")?;
            ensure!(end.code() as i32 == 14 && end.message().contains("shutting down"), "{end}");
        }
        Ok(())
    });
}

/// The reader has seen records that the recovered log lacks.
#[test]
#[ignore = "run by cargo xtask test"]
fn readers_notice_a_recovery() {
    on_three("readers_notice_a_recovery", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (all, client) = (at(cluster, &[1, 2, 3]), cluster.client().clone());
        says(&format!("submit both --wait=all {all}"), 0, "ok")?;
        cluster.stop(3)?;
        says(&format!("submit old old {all}"), 0, "ok: 2 to 3")?;
        ensure!(cluster.run(async { client.follow(3).await.ok()?.next().await?.ok() }).is_some());
        cluster.stop_all()?;
        (1..=2).try_for_each(|id| cluster.wipe(id))?;
        says(
            &format!("recover --from={} --accept-loss --yes", cluster.data(3).display()),
            0,
            "done",
        )?;
        cluster.start_all()?;
        cluster.await_healed()?;
        // A submit names no position, and goes on.
        cluster.run(client.submit(["new", "new", "new"]))?;
        let refused =
            cluster.run(client.read(4, 1)).err().context("it has joined two histories")?;
        ensure!(refused.reason == Reason::WrongCluster && refused.message.contains("generation 2"));
        gets(&cluster.address(1), "/v1/records?from=4&generation=1", 409, "WRONG_CLUSTER")?;
        gets(&cluster.address(1), "/v1/records?from=4&generation=2", 200, "tercet-generation: 2")
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn streams_flow_through_nginx() {
    let name = "streams_flow_through_nginx";
    if !has("nginx") || !has("curl") {
        return not_run(name, "it needs the commands nginx and curl");
    }
    on_three(name, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let (proxy, dir) = (format!("127.0.0.1:{}", free_ports(1)?[0]), cluster.dir().display());
        let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {dir}/{kind};"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid {dir}/nginx.pid; events {{}} http {{ access_log off; \
             {folders} server {{ listen {proxy}; location / {{ proxy_pass http://{}; }} }} }}",
            cluster.address(1)
        );
        fs::write(cluster.dir().join("nginx.conf"), config)?;
        let nginx = format!("env PATH=\"$PATH:/usr/sbin\" nginx -e stderr -c {dir}/nginx.conf");
        let _nginx = Running::start(&nginx)?;
        soon(|| gets(&proxy, "/readyz", 200, "nginx"))?;
        let mut events = Running::events(&format!("http://{proxy}/v1/records"), "")?;
        says(&format!("submit flows {}", at(cluster, &[2])), 0, "ok")?;
        events.expect("flows")?;
        let watch = format!("curl -sSN 'http://{proxy}/v1/watch?kinds=none'");
        Running::start(&watch)?.expect("\"kind\":\"live\"")
    });
}
