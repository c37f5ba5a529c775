//! Measures what the loss of the leader costs a producer of librdkafka.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tercet_testkit::Cluster;

use crate::output::quantiles;
use crate::{TOPIC, cluster};

const VALUE_BYTES: usize = 256;
const KILLS: u32 = 20;

fn next_seq(cluster: &Cluster) -> anyhow::Result<u64> {
    Ok(cluster.run(cluster.client().stream(TOPIC).info())?.next_seq)
}

/// Waits for a record that the leader does not have yet.
fn await_record(cluster: &Cluster) -> anyhow::Result<()> {
    let before = next_seq(cluster)?;
    let has_more = |_: &_| next_seq(cluster).is_ok_and(|seq| seq > before);
    cluster.await_statuses("the producer goes on", has_more).map(drop)
}

/// Kills the leader after a producer has worked for this time, and returns the time to its next record.
fn kill_leader(cluster: &mut Cluster, after: Duration) -> anyhow::Result<Duration> {
    await_record(cluster)?;
    std::thread::sleep(after);
    let (leader, begun) = (cluster.await_leader()?, Instant::now());
    cluster.kill(leader)?;
    await_record(cluster)?;
    Ok(begun.elapsed())
}

/// Each kill meets a new producer. An old one would wait out its backoff for the node that was killed before.
pub(crate) fn failover(program: &Path) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    let brokers = cluster.enable_kafka()?.join(",");
    cluster.start_all()?;
    cluster.await_healed()?;
    cluster.run(cluster.client().stream(TOPIC).create(Default::default()))?;
    let trial = |number| {
        let mut producer = Command::new("kcat");
        producer.args(["-q", "-b", &brokers, "-t", TOPIC, "-P", "-E", "-Xenable.idempotence=true"]);
        let producer = producer.stdin(Stdio::piped()).stderr(Stdio::null());
        let mut producer = producer.spawn().context("this figure needs the command kcat")?;
        let mut input = producer.stdin.take().context("it is a pipe")?;
        std::thread::spawn(move || {
            while writeln!(input, "{}", "x".repeat(VALUE_BYTES)).is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        // The library looks for lost leaders once a second, so the kills are spread over one.
        let time = kill_leader(&mut cluster, Duration::from_secs(1) * (KILLS + number) / KILLS);
        producer.kill()?;
        producer.wait()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        time
    };
    let times: anyhow::Result<Vec<Duration>> = (0..KILLS).map(trial).collect();
    quantiles("kill -9 of the leader → next record of librdkafka's producer", times?);
    Ok(())
}
