//! JSON documents that differ only in their id. They compress well together, and badly one by one.

use std::io::{BufWriter, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};

use crate::Random;

/// Lets kcat send `count` documents with the keys 0, 1 and so on. Each of their fields takes about 50 bytes.
///
/// # Errors
/// Returns an error if kcat is missing or fails.
pub fn produce(
    (brokers, topic): (&str, &str),
    codec: &str,
    (count, fields): (usize, usize),
) -> anyhow::Result<()> {
    let mut random = Random::new(7);
    let mut hex = || format!("{:016x}", random.below(u64::MAX));
    let fields =
        Vec::from_iter((0..fields).map(|at| format!(r#""part{at}": "{}{}""#, hex(), hex())));
    let fields = fields.join(", ");
    let mut kcat = Command::new("kcat")
        .args(["-P", "-b", brokers, "-t", topic, "-K|", "-z", codec, "-X", "linger.ms=500"])
        .stdin(Stdio::piped())
        .spawn()
        .context("the command kcat is needed")?;
    let mut input = BufWriter::new(kcat.stdin.take().expect("it is piped"));
    (0..count).try_for_each(|id| writeln!(input, r#"{id}|{{{fields}, "id": {id}}}"#))?;
    drop(input.into_inner()?);
    let status = kcat.wait()?;
    ensure!(status.success(), "kcat ({status})");
    Ok(())
}
