//! Trimming the log on real processes: while nodes are down, killed or without their disks, and for a
//! long time.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use tercet_client::{Reason, v1};
use tercet_replica::lines_from;
use tercet_testkit::{Cluster, Load, Options};

use super::memory::{long_timeout, resident_mib};
use crate::{PATIENCE, TERCET, on_disk};

/// Runs a command of a client, and returns what it prints.
fn tercet(cluster: &Cluster, arguments: &[&str]) -> anyhow::Result<String> {
    let done = Command::new(TERCET)
        .args(arguments)
        .args(["--node", &cluster.addresses().join(",")])
        .output()?;
    let error = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{arguments:?}: {error}");
    Ok(String::from_utf8(done.stdout)?)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn trim_while_a_node_is_away() {
    let body = || -> anyhow::Result<()> {
        let repeat = "cargo xtask e2e trim_while_a_node_is_away";
        let mut cluster = Cluster::started(TERCET.path(), Options::three(repeat))?;
        let (mut begins, mut last) = (1, 0);
        let submit = |cluster: &Cluster, last: &mut u64| -> anyhow::Result<()> {
            for _ in 0..20 {
                *last += 1;
                cluster.run(cluster.client().submit([last.to_string()]))?;
            }
            Ok(())
        };
        for is_wiped in [false, true, false] {
            submit(&cluster, &mut last)?;
            // A follower in one round, the leader in the next one.
            let away = 1 + (cluster.await_leader()? + usize::from(!is_wiped) - 1) % 3;
            cluster.kill(away)?;
            submit(&cluster, &mut last)?;
            let first = last - 5;
            let before = first.to_string();
            let what = if is_wiped { ["--keep", "6"] } else { ["--before", before.as_str()] };
            // No record is as old as an hour.
            for (what, first) in [(["--older-than", "1h"], begins), (what, first)] {
                let said = tercet(&cluster, &["trim", what[0], what[1]])?;
                ensure!(said == format!("the log begins with record {first}\n"), "{said}");
            }
            begins = first;
            if is_wiped {
                cluster.wipe(away)?;
            }
            cluster.start(away)?;
            cluster.await_statuses("all nodes have trimmed their logs", |statuses| {
                statuses.iter().flatten().filter(|status| status.first_seq == first).count() == 3
            })?;
            cluster.await_healed()?;
            let lines: String = (first..=last).map(|value| format!("write {value}\n")).collect();
            for id in 1..=3 {
                let path = cluster.data(id).join("values.log");
                let is_written = |_: &[Option<v1::StatusResponse>]| {
                    let file = fs::read(&path).unwrap_or_default();
                    lines_from(&file, first) == Some(lines.as_bytes())
                };
                cluster.await_statuses("values.log has what is left", is_written)?;
            }
            let left: String = (first..=last).map(|value| format!("{value}\n")).collect();
            ensure!(tercet(&cluster, &["read"])? == left, "a read begins with what is left");
            let gone = cluster.run(cluster.client().read(first - 1, 1)).err();
            let gone = gone.context("the record is gone")?;
            ensure!((gone.reason, gone.first_seq) == (Reason::Trimmed, Some(first)), "{gone:?}");
        }
        cluster.stop_all()?;
        let dirs: Vec<_> = (1..=3).map(|id| cluster.data(id)).collect();
        let verified = Command::new(TERCET).arg("verify").args(&dirs).output()?;
        let error = String::from_utf8_lossy(&verified.stderr);
        ensure!(verified.status.success(), "verify: {error}");
        Ok(())
    };
    body().expect("the log is trimmed on all nodes");
}

/// Trims the log under load, and kills a node by `kill -9` at a random moment of each trim.
#[test]
#[ignore = "run by cargo xtask test"]
fn trim_and_kill() {
    on_disk("trim_and_kill", 12, &["--segment=1MiB"], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), 4, run.seed);
        while run.again() {
            load.await_progress(100, PATIENCE);
            let next = cluster.statuses().into_iter().flatten().map(|status| status.next_seq).max();
            // The clients still read the latest records.
            let before = next.unwrap_or(1).saturating_sub(50 + run.random.below(100)).max(1);
            cluster.archive(before)?;
            let client = cluster.client().clone();
            let trim = cluster.spawn(async move { client.trim(v1::Trim::Before(before)).await });
            std::thread::sleep(run.random.millis(0, 30));
            let id = run.random.node(cluster.count());
            cluster.kill(id)?;
            std::thread::sleep(run.random.millis(0, 100));
            cluster.start(id)?;
            cluster.run(trim)??;
        }
        load.await_progress(20, PATIENCE);
        cluster.check_history(&load.finish())
    });
}

/// Returns the total length of the files in a directory whose names end like this.
fn length(dir: &Path, ending: &str) -> u64 {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let wanted = files.filter(|file| file.file_name().to_string_lossy().ends_with(ending));
    // The node may delete a file meanwhile.
    wanted.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

fn oldest_segment_length(wal: &Path) -> u64 {
    let names = fs::read_dir(wal).into_iter().flatten().flatten();
    let names = names.map(|file| file.file_name().to_string_lossy().into_owned());
    let oldest = names.filter(|name| name.contains(".seg")).min();
    oldest.map_or(0, |name| length(wal, &name))
}

/// Appends many times what the log may hold. A node that has lived for long takes no more disk and
/// memory than a new one.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_long_life_within_limits() {
    const LIMIT: u64 = 16 << 20;
    /// The most memory that a node may take, in MiB, as in the tests of memory.
    const CEILING_MIB: u64 = 200;
    let arguments = ["--segment=1MiB", "--retention-size=16MiB"];
    on_disk("a_long_life_within_limits", 8, &arguments, |cluster, run| {
        cluster.start_all()?;
        let (mut starts, mut memory) = (Vec::new(), Vec::new());
        let mut first = 1;
        while run.again() {
            let mut last = 0;
            for _ in 0..32 {
                let records = vec![vec![b'x'; 64 << 10]; 16];
                let submit = cluster.client().submit_with(records, long_timeout());
                last = cluster.run(submit)?.last_seq;
            }
            let id = run.random.node(cluster.count());
            cluster.kill(id)?;
            let begun = Instant::now();
            cluster.start(id)?;
            cluster.await_statuses("the node answers", |statuses| statuses[id - 1].is_some())?;
            starts.push(begun.elapsed().as_millis());
            let dirs: Vec<_> = (1..=cluster.count()).map(|id| cluster.data(id)).collect();
            cluster.await_statuses("all nodes are within the limit", |statuses| {
                let is_level = |status: &Option<v1::StatusResponse>| {
                    status.as_ref().is_some_and(|status| status.next_seq == last + 1)
                };
                let is_small = |(dir, status): (&std::path::PathBuf, &v1::StatusResponse)| {
                    // The leader trims where its own segments end, and those of a follower differ.
                    let wal = dir.join("wal");
                    let is_follower = status.role != "leader";
                    let excess = if is_follower { oldest_segment_length(&wal) } else { 0 };
                    length(&wal, ".seg") <= LIMIT + excess && length(dir, "values.log") <= 2 * LIMIT
                };
                statuses.iter().all(is_level)
                    && dirs.iter().zip(statuses.iter().flatten()).all(is_small)
            })?;
            let now = cluster
                .statuses()
                .iter()
                .flatten()
                .map(|status| status.first_seq)
                .min()
                .unwrap_or(0);
            ensure!(now > first, "the log still begins with record {now}");
            first = now;
            memory.push(resident_mib(cluster, id)?);
        }
        let most = memory.iter().max().copied().unwrap_or_default();
        ensure!(most <= CEILING_MIB, "a node takes {most} MiB: {memory:?}");
        run.note(format!(
            "a node answers after {} ms at first and {} ms at last, and takes {} MiB and {} MiB",
            starts.first().unwrap_or(&0),
            starts.last().unwrap_or(&0),
            memory.first().unwrap_or(&0),
            memory.last().unwrap_or(&0),
        ));
        Ok(())
    });
}
