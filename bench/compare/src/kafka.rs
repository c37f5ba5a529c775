//! The loads of librdkafka, which writes and reads a million records in batches of 1,000.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, ensure};

use crate::load::VALUE;

pub(crate) const TOPIC: &str = "compare";
pub(crate) const RECORDS: u64 = 1_000_000;
const BATCH_RECORDS: u64 = 1000;

/// Returns the records per second that a producer writes.
pub(crate) fn produce(broker: &str, is_idempotent: bool) -> anyhow::Result<f64> {
    let mut producer = Command::new("python3");
    producer.args(["-c", include_str!("producer.py"), TOPIC]);
    producer.args([RECORDS / BATCH_RECORDS, BATCH_RECORDS, VALUE as u64].map(|it| it.to_string()));
    producer.arg(format!("bootstrap.servers={broker}"));
    producer.arg(format!("batch.num.messages={BATCH_RECORDS}"));
    producer.arg(format!("enable.idempotence={is_idempotent}"));
    let output = producer.stderr(Stdio::inherit()).output().context("this load needs python3")?;
    ensure!(output.status.success(), "the producer ({})", output.status);
    let seconds: f64 = String::from_utf8(output.stdout)?.trim().parse()?;
    Ok(RECORDS as f64 / seconds)
}

/// Returns the records per second that a consumer reads.
pub(crate) fn consume(broker: &str) -> anyhow::Result<f64> {
    let mut kcat = Command::new("kcat");
    kcat.args(["-q", "-b", broker, "-t", TOPIC, "-C", "-obeginning", "-f", ""]);
    // With its default queue, the library pauses for up to a second whenever it is ahead of its program.
    kcat.args(["-Xqueued.min.messages=10000000", "-Xqueued.max.messages.kbytes=1000000"]);
    let begun = Instant::now();
    let status = kcat.arg(format!("-c{RECORDS}")).status()?;
    ensure!(status.success(), "kcat ({status})");
    Ok(RECORDS as f64 / begun.elapsed().as_secs_f64())
}
