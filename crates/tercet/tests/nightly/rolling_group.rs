//! A cluster of the last release is upgraded under a running group of kcat, without a rebalance.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Child, Command};

use anyhow::{Context as _, ensure};
use tercet_testkit::{Cluster, Options};

use super::{TERCET, with};

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns the lines that each member has written. kcat writes a line in pieces, so they share no file.
fn lines(cluster: &Cluster, file: &str) -> [Vec<String>; 2] {
    [0, 1].map(|member| {
        let path = cluster.dir().join(format!("{file}{member}"));
        fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
    })
}

/// Appends a record to each topic, and waits until the group has read and committed both.
fn pass_records(cluster: &Cluster, count: &mut u64) -> anyhow::Result<()> {
    *count += 1;
    let topics = ["a", "b"].map(|topic| cluster.client().stream(topic));
    for topic in &topics {
        cluster.run(topic.append([format!("{}{count}", topic.name())]))?;
    }
    let is_committed = |topic: &tercet_client::StreamHandle| {
        cluster.run(topic.info()).is_ok_and(|info| info.position("billing") == Some(*count + 1))
    };
    cluster.await_statuses("the group commits", |_| topics.iter().all(is_committed)).map(drop)
}

fn roll(cluster: &mut Cluster, program: &str, count: &mut u64) -> anyhow::Result<()> {
    for id in 1..=3 {
        cluster.run(cluster.client().transfer(Some(u32::try_from(id)?))).ok();
        cluster.stop(id)?;
        pass_records(cluster, count)?;
        cluster.start_with(id, &with(program))?;
        cluster.await_healed()?;
    }
    Ok(())
}

fn upgrade(cluster: &mut Cluster, old: &str) -> anyhow::Result<()> {
    let brokers = cluster.enable_kafka()?.join(",");
    (1..=3).try_for_each(|id| cluster.start_with(id, &with(old)))?;
    cluster.await_healed()?;
    for topic in ["a", "b"] {
        cluster.run(cluster.client().stream(topic).create(Default::default()))?;
    }
    let member = |number| {
        let file = |name| File::create(cluster.dir().join(format!("{name}{number}")));
        let mut kcat = Command::new("kcat");
        kcat.args([
            "-b",
            &brokers,
            "-uE",
            "-Xauto.offset.reset=earliest",
            "-Xheartbeat.interval.ms=200",
        ]);
        kcat.args(["-Xauto.commit.interval.ms=100", "-Xreconnect.backoff.max.ms=250"]);
        kcat.args(["-Xpartition.assignment.strategy=roundrobin", "-G", "billing", "a", "b"]);
        let child = kcat.stdout(file("read")?).stderr(file("said")?).spawn();
        anyhow::Ok(Member(child.context("this test needs kcat")?))
    };
    let (_members, count) = ([member(0)?, member(1)?], &mut 0);
    let assignments = |cluster: &Cluster| {
        lines(cluster, "said")
            .map(|said| Vec::from_iter(said.into_iter().filter(|line| line.contains("rebalanced"))))
    };
    cluster.await_statuses("each member has one topic", |_| {
        let has_one = |line: &String| line.contains("assigned: ") && line.matches('[').count() == 1;
        assignments(cluster).iter().all(|said| said.last().is_some_and(has_one))
    })?;
    pass_records(cluster, count)?;
    let (assigned, read, passed) =
        (assignments(cluster), lines(cluster, "read").concat().len(), *count);
    for program in [TERCET.as_str(), old, TERCET.as_str()] {
        roll(cluster, program, count)?;
    }
    let mut raise = Command::new(TERCET);
    ensure!(raise.args(["upgrade", "--node", &cluster.addresses().join(",")]).status()?.success());
    pass_records(cluster, count)?;
    roll(cluster, TERCET.as_str(), count)?;
    ensure!(assignments(cluster) == assigned, "a rebalance: {:#?}", lines(cluster, "said"));
    let all = lines(cluster, "read").concat();
    ensure!((all.len() - read) as u64 == 2 * (*count - passed), "a record came twice: {all:?}");
    ensure!(BTreeSet::from_iter(&all).len() as u64 == 2 * *count, "a record is missing: {all:?}");
    Ok(())
}

#[test]
fn a_cluster_is_upgraded_under_a_running_group() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    let options = Options::three("cargo xtask rolling");
    let mut cluster = Cluster::new(TERCET.path(), options).expect("a cluster");
    if let Err(error) = upgrade(&mut cluster, &old) {
        panic!("{error:#}");
    }
}
