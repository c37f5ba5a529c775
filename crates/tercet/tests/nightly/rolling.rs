//! A cluster with TLS goes from the last release to this program and back, one node at a time, under
//! load. `cargo xtask rolling` builds that release, and names it in `TERCET_RELEASE`.
#![allow(clippy::print_stdout, reason = "tests talk to people")]

#[path = "../support/program.rs"]
mod program;
mod rolling_compaction;
mod rolling_group;
mod rolling_queues;
mod rolling_topics;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tercet_replica::VERSION_MAX;
use tercet_testkit::{Cluster, Load, LoadOptions, Options, Outcome, StartOptions};

use crate::program::Program;

const TERCET: Program = Program;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the options that start another program in the place of this one.
fn with(program: &str) -> StartOptions {
    let through = ["sh", "-c", r#"shift; exec "$0" "$@""#, program].map(str::to_owned).into();
    StartOptions { through, ..StartOptions::default() }
}

/// Runs a command of an operator. Returns its exit code, and what it has printed.
fn operate(cluster: &Cluster, config: &Path, words: &[&str]) -> anyhow::Result<(i32, String)> {
    let mut command = Command::new(TERCET);
    command
        .args(words)
        .arg("--config")
        .arg(config)
        .args(["--node", &cluster.addresses().join(",")]);
    let output = command.current_dir(cluster.dir()).output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((output.status.code().context("it was killed")?, said))
}

/// Returns whether a command succeeds, and what it prints to its output and as errors.
fn run(program: &str, cluster: &Cluster, words: &str) -> anyhow::Result<(bool, String, String)> {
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

/// Replaces the program of one node, as docs/operate/upgrading.md says.
fn replace(cluster: &mut Cluster, load: &Load, id: usize, program: &str) -> anyhow::Result<()> {
    cluster.stop(id)?;
    load.await_progress(20, TIMEOUT);
    let committed = cluster.statuses().iter().flatten().map(|status| status.commit_index).max();
    cluster.start_with(id, &with(program))?;
    cluster.await_statuses("it has caught up", |all| {
        all[id - 1]
            .as_ref()
            .is_some_and(|it| it.problems.is_empty() && Some(it.applied_index) >= committed)
    })?;
    load.await_progress(20, TIMEOUT);
    Ok(())
}

fn files(dir: &Path) -> anyhow::Result<[Vec<u8>; 3]> {
    Ok([
        fs::read(dir.join("identity"))?,
        fs::read(dir.join("values.log"))?,
        fs::read(dir.join("wal/00000001.seg"))?,
    ])
}

/// Checks that a program which lacks the version of the cluster changes nothing, and gets nothing.
fn check_is_refused(cluster: &mut Cluster, load: &Load, old: &str) -> anyhow::Result<()> {
    cluster.stop(3)?;
    let before = files(&cluster.data(3))?;
    cluster.start_with(3, &with(old))?;
    ensure!(
        cluster.await_end(3, TIMEOUT)?.code() == Some(11) && files(&cluster.data(3))? == before
    );
    // With an empty disk, the old program gets no entry.
    cluster.wipe(3)?;
    cluster.start_with(3, &with(old))?;
    cluster.await_statuses("it is refused", |all| {
        let mut links = all
            .iter()
            .flatten()
            .map(|it| it.peers.iter().any(|peer| peer.error.contains("start a newer program")));
        links.next_back() == Some(true)
    })?;
    ensure!(cluster.status(3).is_some_and(|it| it.role == "forming" && it.last_index == 0));
    replace(cluster, load, 3, TERCET.as_str())
}

fn roll(cluster: &mut Cluster, config: &Path, old: &str) -> anyhow::Result<()> {
    // One founder is new, so the cluster must begin with the older version.
    cluster.start(1)?;
    (2..=3).try_for_each(|id| cluster.start_with(id, &with(old)))?;
    cluster.await_healed()?;
    let old_version = cluster.status(2).context("n2 is down")?.cluster_version_max;
    let access = cluster.client().access().cloned();
    let load = Load::start_with(
        cluster.addresses(),
        &LoadOptions { clients: 8, first: 0, readers: 0, seed: 1, access },
    );
    replace(cluster, &load, 1, old)?;
    let mut appended = 0;
    for (program, order) in
        [(TERCET.as_str(), [1, 2, 3]), (old, [2, 1, 3]), (TERCET.as_str(), [3, 2, 1])]
    {
        for id in order {
            let is_mixed = cluster
                .statuses()
                .iter()
                .flatten()
                .any(|status| status.cluster_version_max < VERSION_MAX);
            if is_mixed {
                let (code, said) = operate(cluster, config, &["upgrade"])?;
                let names_cause = said.contains("an older program runs")
                    || said.contains("install the new program");
                ensure!(code == 1 && names_cause, "{said}");
            }
            // The node that leads is the hardest one to replace.
            cluster.run(cluster.client().transfer(Some(u32::try_from(id)?))).ok();
            replace(cluster, &load, id, program)?;
            appended += 1;
            let stream = cluster.client().stream("orders");
            cluster.run(stream.append(["paid"]))?;
            ensure!(cluster.run(stream.info())?.next_seq == appended + 1);
            // The old program must be able to read how this one creates a stream.
            cluster.run(cluster.client().stream(format!("new-{appended}")).append(["first"]))?;
            if program == TERCET.as_str() {
                let (code, said) = operate(cluster, config, &["backup", "backup"])?;
                ensure!(code == 0, "one new node is enough for a backup: {said}");
            }
        }
    }
    let (code, said) = operate(cluster, config, &["upgrade"])?;
    ensure!(code == 0 && said.contains(&format!("version {VERSION_MAX}")), "{said}");
    if old_version < VERSION_MAX {
        check_is_refused(cluster, &load, old)?;
    } else {
        // The version has stayed, so the way back is still open.
        replace(cluster, &load, 3, old)?;
    }

    let (failed, history) = (load.failed(), load.finish());
    let acknowledged =
        history.submits.iter().filter(|it| matches!(it.outcome, Outcome::Acknowledged { .. }));
    let mut ends: Vec<u64> = acknowledged.map(|submit| submit.ended).collect();
    ends.sort_unstable();
    let pause = ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
    let longest = history.submits.iter().map(|it| it.ended - it.begun).max().unwrap_or(0);
    println!(
        "{} submits, {failed} failed; the longest pause {} ms, the longest submit {} ms",
        ends.len(),
        pause / 1000,
        longest / 1000
    );
    ensure!(failed == 0, "{failed} requests failed");
    cluster.check_history(&history)
}

#[test]
fn a_cluster_is_upgraded_and_rolled_back_under_load() {
    let old = std::env::var("TERCET_RELEASE").expect("run by `cargo xtask rolling`");
    let dir = tempfile::tempdir().expect("a directory");
    // A new file has keys that the release does not know.
    let mut init = Command::new(&old);
    let made = init.args(["init", "demo", "127.0.0.1"]).current_dir(dir.path()).output();
    assert!(made.expect("the program starts").status.success());
    let config = dir.path().join("demo.toml");
    let arguments = vec![format!("--config={}", config.display())];
    let options = Options { arguments, ..Options::three("cargo xtask rolling") };
    let mut cluster = Cluster::new(TERCET.path(), options).expect("a cluster");
    if let Err(error) = roll(&mut cluster, &config, &old) {
        panic!("{error:#}");
    }
}
