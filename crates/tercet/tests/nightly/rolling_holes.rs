//! The client of release 0.2.0 meets a compacted stream, and its nodes meet a request for one.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use tercet_testkit::{Cluster, Options};

use crate::TERCET;

/// Returns whether a command succeeds, and what it prints to its output and as errors.
pub(crate) fn run(
    program: &str,
    cluster: &Cluster,
    words: &str,
) -> anyhow::Result<(bool, String, String)> {
    let mut command = Command::new(program);
    let output = command
        .args(words.split(' '))
        .env("TERCET_NODES", cluster.addresses().join(","))
        .output()?;
    Ok((
        output.status.success(),
        String::from_utf8(output.stdout)?,
        String::from_utf8(output.stderr)?,
    ))
}

fn meet(old: &str) -> anyhow::Result<()> {
    let started =
        |program| Cluster::started(Path::new(program), Options::three("cargo xtask rolling"));
    let cluster = started(TERCET)?;
    cluster.await_healed()?;
    ensure!(run(TERCET, &cluster, "stream create t --compact")?.0);
    for (key, value) in [("a", 1), ("b", 2), ("b", 3), ("c", 4)] {
        ensure!(run(old, &cluster, &format!("submit --stream t --record-key {key} {value}"))?.0);
    }
    ensure!(run(old, &cluster, "read --stream t")?.1 == "1\n2\n3\n4\n");
    ensure!(run(TERCET, &cluster, "stream compact t")?.0);
    for words in
        ["read", "read --from 2", "read --consumer c", "tail -f", "tail -n 3", "read --since 1h"]
    {
        let said = run(old, &cluster, &format!("{words} --stream t"))?;
        ensure!(!said.0 && said.1.is_empty() && said.2.contains("holes"), "{words}: {said:?}");
    }
    ensure!(run(old, &cluster, "read --stream t --from 3")?.1 == "3\n4\n");

    let cluster = started(old)?;
    for words in ["stream create t --compact", "stream compact t"] {
        let said = run(TERCET, &cluster, words)?;
        ensure!(!said.0 && said.2.contains("too old for compaction"), "{words}: {said:?}");
    }
    Ok(())
}

#[test]
fn an_earlier_release_fails_at_holes_and_misreads_nothing() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    if let Err(error) = meet(&old) {
        panic!("{error:#}");
    }
}
