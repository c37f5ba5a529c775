//! A queue goes from 0.4.0 to this program. Both lead it in turn, and each dead letter of either is retried once.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use tercet_testkit::{Cluster, Options};

use crate::run;
use crate::{TERCET, TIMEOUT, with};

/// A program, and the node to which it sends its commands.
struct User<'a> {
    program: &'a str,
    cluster: &'a Cluster,
    node: usize,
}

impl User<'_> {
    fn says(&self, words: &str) -> anyhow::Result<String> {
        self.says_before(words, "")
    }

    fn says_before(&self, words: &str, rest: &str) -> anyhow::Result<String> {
        let line = format!("{words} --node {}{rest}", self.cluster.address(self.node));
        let (is_ok, printed, errors) = run(self.program, self.cluster, &line)?;
        ensure!(is_ok, "{line}: {errors}");
        Ok(printed)
    }

    /// Gives the waiting jobs to a program, and returns its output.
    fn works(&self, program: &str) -> anyhow::Result<String> {
        self.says_before("queue work q --until-empty", &format!(" -- {program}"))
    }
}

/// Waits until each node has these counts for a queue.
fn await_counts(cluster: &Cluster, queue: &str, counts: &Value) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    let counts = counts.as_object().expect("an object");
    for node in 1..=3 {
        let user = User { program: TERCET.as_str(), cluster, node };
        loop {
            let shown: Value =
                serde_json::from_str(&user.says(&format!("queue show {queue} --json"))?)?;
            if counts.iter().all(|(name, count)| shown[name] == *count) {
                break;
            }
            ensure!(Instant::now() < deadline, "n{node} has {shown}, and not {counts:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

fn upgrade(cluster: &mut Cluster, old: &str) -> anyhow::Result<()> {
    (1..=3).try_for_each(|id| cluster.start_with(id, &with(old)))?;
    cluster.await_healed()?;
    let user = User { program: old, cluster, node: 1 };
    user.says("queue create q --topic jobs --max-deliveries 1")?;
    user.says("queue create idle --topic unread")?;
    user.says("submit --stream jobs a b")?;
    user.works("false")?;
    await_counts(cluster, "q", &json!({ "dead": 2 }))?;

    cluster.stop(1)?;
    cluster.start(1)?;
    cluster.await_healed()?;
    // The requests pass a follower with the other program than the leader's.
    let mut dead = 2;
    for (leader, follower) in [(1, 2), (2, 1)] {
        for program in [old, TERCET.as_str()] {
            let user = User { program, cluster, node: follower };
            user.says(&format!("transfer {leader}"))?;
            user.says("submit --stream jobs good")?;
            ensure!(user.works("cat")? == "good");
            dead += 1;
            user.says(&format!("submit --stream jobs {dead}"))?;
            user.works("false")?;
            await_counts(cluster, "q", &json!({ "dead": dead, "accepted": dead - 2 }))?;
        }
    }

    // Each program retries the letters of both, and the jobs die again.
    for (leader, node) in [(2, 1), (1, 2)] {
        let user = User { program: TERCET.as_str(), cluster, node };
        user.says(&format!("transfer {leader}"))?;
        ensure!(user.says("queue retry q")? == "retried 6 dead letters\n");
        await_counts(cluster, "q", &json!({ "dead": 0, "waiting": 6 }))?;
        user.works("false")?;
        await_counts(cluster, "q", &json!({ "dead": 6, "waiting": 0 }))?;
    }

    let user = User { program: TERCET.as_str(), cluster, node: 1 };
    user.says("submit --stream unread x y z")?;
    user.says("trim --stream unread --keep 0 --accept-loss")?;
    await_counts(cluster, "idle", &json!({ "lost": 3, "waiting": 0 }))?;
    // This leader leaves letters of 0.4.0 behind.
    user.says("transfer 2")?;
    user.says("submit --stream jobs 7")?;
    user.works("false")?;
    await_counts(cluster, "q", &json!({ "dead": 7 }))?;

    for id in 2..=3 {
        cluster.stop(id)?;
        cluster.start(id)?;
        cluster.await_healed()?;
    }
    let user = User { program: TERCET.as_str(), cluster, node: 3 };
    user.says("upgrade")?;
    user.says("trim --stream jobs --keep 0")?;
    ensure!(user.says("queue retry q")? == "retried 7 dead letters\n");
    let done = user.works("cat")?;
    ensure!(done == "ab34567", "{done}");
    ensure!(user.says("read --stream jobs")?.is_empty());
    await_counts(cluster, "q", &json!({ "dead": 0, "lost": 0, "accepted": 11 }))?;
    await_counts(cluster, "idle", &json!({ "lost": 3 }))?;
    cluster.await_healed()
}

#[test]
fn a_queue_keeps_its_dead_letters_and_counts_through_an_upgrade() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    let options = Options::three("cargo xtask rolling");
    let mut cluster = Cluster::new(TERCET.path(), options).expect("a cluster");
    if let Err(error) = upgrade(&mut cluster, &old) {
        panic!("{error:#}");
    }
}
