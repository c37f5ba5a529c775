//! Empty machines whose configuration lacks the later members. They must not begin a second log.

use std::fs;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tercet_client::{Client, Reason};
use tercet_testkit::{Cluster, StartOptions};

use crate::support::operator::{add, at, gets, on_nodes, says, soon};

/// Grows a cluster from n1 alone to three nodes, and returns its id.
fn grow_from_one(cluster: &mut Cluster) -> anyhow::Result<String> {
    cluster.start(1)?;
    let id = cluster.status(cluster.await_leader()?).context("n1 runs")?.origin_id;
    says(&format!("submit first {}", at(cluster, &[1])), 0, "ok: 1 ")?;
    add(cluster, 2, "")?;
    add(cluster, 3, "")?;
    cluster.await_healed()?;
    Ok(id)
}

fn start_with_id(cluster: &mut Cluster, node: usize, id: &str) -> anyhow::Result<()> {
    let arguments = vec![format!("--cluster-id={id}")];
    cluster.start_with(node, &StartOptions { arguments, ..StartOptions::default() })
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_wiped_founder_rejoins() {
    on_nodes("a_wiped_founder_rejoins", (3, 2), &[], |cluster, _| {
        let (id, all) = (grow_from_one(cluster)?, at(cluster, &[1, 2, 3]));
        says(&format!("members --toml {all}"), 0, &format!("[cluster]\nid = \"{id}\"\n"))?;
        cluster.kill(1)?;
        cluster.wipe(1)?;
        cluster.start(1)?;
        cluster.await_healed()?;
        says(&format!("submit second {all}"), 0, "ok: 2 ")?;

        cluster.stop(1)?;
        start_with_id(cluster, 1, &"0".repeat(32))?;
        ensure!(cluster.await_end(1, crate::PATIENCE)?.code() == Some(11));
        start_with_id(cluster, 1, &id)?;
        soon(|| says(&format!("explain {all}"), 0, "healthy")).map(drop)
    });
}

/// The members are paused, so that the empty founder hears nobody. The nodes of a test form unasked.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_second_log_is_fenced() {
    on_nodes("a_second_log_is_fenced", (3, 2), &[], |cluster, _| {
        let id = grow_from_one(cluster)?;
        let (first, all) = (at(cluster, &[1]), at(cluster, &[1, 2, 3]));
        let client = cluster.run(async { Client::new([cluster.address(1)]) })?;
        cluster.run(client.submit(["second"]))?;
        cluster.await_healed()?;
        cluster.kill(3)?;
        cluster.signal(2, Signal::STOP)?;
        cluster.kill(1)?;
        cluster.wipe(1)?;
        cluster.start(1)?;
        soon(|| says(&format!("submit forked {first}"), 0, "ok: 1 "))?;
        let refused = cluster.run(client.submit(["mixed"])).err().context("it is refused")?;
        ensure!(refused.reason == Reason::WrongCluster, "{refused}");

        // Without a leader, n2 claims nothing. But no client takes both for one cluster.
        cluster.signal(2, Signal::CONT)?;
        soon(|| says(&format!("explain {all}"), 3, "2 different clusters"))?;
        soon(|| says(&format!("read {all}"), 1, "WRONG_CLUSTER"))?;

        cluster.start(3)?;
        soon(|| says(&format!("explain {all}"), 2, "has begun a second log"))?;
        gets(&cluster.address(1), "/readyz", 503, "fenced")?;
        gets(&cluster.address(1), "/v1/records?consistency=local", 503, "second log")?;
        says(&format!("members --toml {first}"), 3, "no node that answers knows")?;
        says(&format!("submit third {all}"), 0, "ok: 3 ")?;
        cluster.stop(1)?;
        ensure!(fs::read_to_string(cluster.data(1).join("values.log"))? == "write forked\n");
        cluster.stop(2)?;
        let [one, two] = [1, 2].map(|id| cluster.data(id).display().to_string());
        says(&format!("verify {one} {two}"), 1, "different clusters")?;

        cluster.wipe(1)?;
        start_with_id(cluster, 1, &id)?;
        cluster.start(2)?;
        cluster.await_healed()?;
        says(&format!("read {first}"), 0, "first\nsecond\nthird\n").map(drop)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn recover_knows_the_members() {
    on_nodes("recover_knows_the_members", (5, 2), &[], |cluster, _| {
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_leader()?;
        add(cluster, 4, "")?;
        add(cluster, 5, "")?;
        let all = at(cluster, &[1, 2, 3, 5]);
        says(&format!("submit kept --wait=all {all}"), 0, "ok: 1 ")?;
        cluster.stop_all()?;
        (1..=3).try_for_each(|id| cluster.wipe(id))?;
        let (dir, fourth) = (cluster.data(5).display().to_string(), cluster.peer_address(4));
        says(&format!("inspect {dir}"), 0, &format!("n4 at {fourth}"))?;
        let recover = format!("recover --from={dir} --accept-loss --yes");
        says(&format!("{recover} --without=9"), 2, "n9 is no other member")?;
        says(&recover, 0, &format!("n4 at {fourth}"))?;
        cluster.start(5)?;
        soon(|| says(&format!("explain {}", at(cluster, &[5])), 3, "lacks n4"))?;
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_statuses("the empty nodes wait for the survivor", |statuses| {
            statuses[..3].iter().all(|status| status.as_ref().is_some_and(|s| s.generation == 2))
        })?;
        cluster.stop(5)?;
        says(&format!("{recover} --without=9"), 2, "n9 is no other member")?;
        says(&format!("{recover} --without=4"), 0, "left out: n4")?;
        cluster.start(5)?;
        soon(|| says(&format!("read {all}"), 0, "kept\n")).map(drop)
    });
}
