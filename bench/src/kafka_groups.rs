//! Measures what a change of the leader costs a consumer group of librdkafka.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::json;
use tercet_testkit::kafka::Connection;

use crate::output::{quantiles, say};
use crate::{TOPIC, cluster};

const MEMBERS: usize = 3;
/// The number of transfers, and of kills.
const CHANGES: u32 = 20;
/// How long each member must work without a pause before the next change.
const CALM: Duration = Duration::from_millis(1500);
const TIMEOUT: Duration = Duration::from_mins(1);

/// A line that a member has printed, with the member and the time.
type Line = (usize, Instant, String);

struct Member(Child);

impl Member {
    fn start(number: usize, brokers: &str, lines: Sender<Line>) -> anyhow::Result<Self> {
        let mut python = Command::new("python3");
        python.args(["-c", include_str!("member.py"), brokers, TOPIC]).stdout(Stdio::piped());
        let mut child = python.spawn().context("this figure needs python3 with confluent-kafka")?;
        let output = BufReader::new(child.stdout.take().context("it is a pipe")?);
        std::thread::spawn(move || {
            let mut printed = output.lines().map_while(Result::ok);
            printed.try_for_each(|line| lines.send((number, Instant::now(), line)))
        });
        Ok(Self(child))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// All that the members have printed.
struct Group {
    lines: Receiver<Line>,
    read: BTreeSet<String>,
    repeated: usize,
    failed: usize,
    rebalanced: usize,
}

impl Group {
    fn next(&mut self) -> anyhow::Result<Line> {
        let line = self.lines.recv_timeout(TIMEOUT).context("the members have stopped")?;
        match line.2.split(' ').next() {
            Some("read") => self.repeated += usize::from(!self.read.insert(line.2.clone())),
            Some("failed") => self.failed += 1,
            Some(_) | None => self.rebalanced += 1,
        }
        Ok(line)
    }

    /// Waits until all members work again after `since`. Returns the longest time that one has committed nothing.
    fn pause(&mut self, since: Instant) -> anyhow::Result<Duration> {
        let (mut last, mut longest, mut calm_from) = ([since; MEMBERS], Duration::ZERO, since);
        while last.iter().any(|at| *at < calm_from + CALM) {
            let (member, at, _) = self.next()?;
            let pause = at.saturating_duration_since(last[member]);
            (last[member], longest) = (at.max(since), longest.max(pause));
            calm_from = if pause > CALM / 10 { at } else { calm_from };
            ensure!(since.elapsed() < TIMEOUT, "a member does not go on");
        }
        Ok(longest)
    }
}

pub(crate) fn changes(program: &Path) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    let brokers = cluster.enable_kafka()?;
    cluster.start_all()?;
    cluster.await_healed()?;
    Connection::open(&brokers[0])?.create_topic(TOPIC, MEMBERS.try_into()?, &[])?;
    let ((sender, lines), brokers) = (mpsc::channel(), brokers.join(","));
    let members = (0..MEMBERS).map(|number| Member::start(number, &brokers, sender.clone()));
    let _members = members.collect::<anyhow::Result<Vec<_>>>()?;
    let mut group = Group { lines, read: BTreeSet::new(), repeated: 0, failed: 0, rebalanced: 0 };
    let mut is_even = [false; MEMBERS];
    while is_even.contains(&false) {
        let (member, _, line) = group.next()?;
        is_even[member] = line == "has 1";
    }
    group.rebalanced = 0;
    // The Rust client writes, so that no backoff of a Kafka producer counts as the group's pause.
    let client = cluster.client().clone();
    let writer = cluster.spawn(async move {
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        loop {
            ticks.tick().await;
            let streams =
                [":0", ":1", ":2"].map(|suffix| client.stream(format!("{TOPIC}{suffix}")));
            let all = streams.iter().fold(client.atomic(), |all, it| all.append(it, ["x"]));
            if all.send().await.is_err() {
                return;
            }
        }
    });
    let (mut transfers, mut kills) = (Vec::new(), Vec::new());
    for round in 0..2 * CHANGES {
        group.pause(Instant::now())?;
        let (leader, begun) = (cluster.await_leader()?, Instant::now());
        if round % 2 == 0 {
            cluster.run(cluster.client().transfer(None))?;
            transfers.push(group.pause(begun)?);
        } else {
            cluster.kill(leader)?;
            kills.push(group.pause(begun)?);
            cluster.start_all()?;
            cluster.await_healed()?;
        }
    }
    writer.abort();
    quantiles("a transfer → the longest pause of a member", transfers);
    quantiles("kill -9 of the leader → the longest pause of a member", kills);
    let Group { read, repeated, failed, rebalanced, .. } = group;
    say(
        &format!(
            "{} records: {repeated} read twice, {failed} failed commits, {rebalanced} changes of an assignment",
            read.len()
        ),
        &json!({ "records": read.len(), "repeated": repeated, "failed": failed, "rebalanced": rebalanced }),
    );
    Ok(())
}
