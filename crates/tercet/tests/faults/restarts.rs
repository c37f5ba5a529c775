//! Tests that restart nodes: one after the other, from an old copy of the directory, and with
//! nothing in memory.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{Client, v1};
use tercet_testkit::{Cluster, Load, Options};
use tokio::task::JoinSet;

use crate::{PATIENCE, TERCET, await_logged, on_disk, on_three};

/// Stops and starts every node in turn, as for an upgrade. No operation of a client may fail.
#[test]
#[ignore = "run by cargo xtask test"]
fn restart_one_after_the_other() {
    on_disk("restart_one_after_the_other", 2, &[], |cluster, run| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let load = Load::start(cluster.addresses(), 4, run.seed);
        while run.again() {
            for id in 1..=cluster.count() {
                load.await_progress(10, PATIENCE);
                cluster.stop(id)?;
                cluster.start(id)?;
                cluster.await_statuses(
                    "all nodes are connected and hold the same",
                    |statuses| {
                        let leads = |s: &&v1::StatusResponse| s.role == "leader";
                        let Some(leader) = statuses.iter().flatten().find(leads) else {
                            return false;
                        };
                        statuses.iter().all(Option::is_some)
                            && leader.peers.iter().all(|peer| {
                                // Under load, some entries are always in flight. A small lag is
                                // normal.
                                peer.reachable && peer.lag.is_some_and(|lag| lag < 100)
                            })
                    },
                )?;
            }
        }
        load.await_progress(10, PATIENCE);
        let failed = load.failed();
        let history = load.finish();
        let submits = history.submits.len();
        run.note(format!("{failed} of {submits} submits and {} reads failed", history.reads.len()));
        ensure!(failed == 0, "{failed} operations failed, with all the retries of their clients");
        cluster.check_history(&history)
    });
}

/// Replaces the directory of a follower by an old copy, which operators must never do. The node has
/// acknowledged entries that are not in the copy. The leader that got these acknowledgements
/// notices this, and the node rejoins as if it had been wiped.
#[test]
#[ignore = "run by cargo xtask test"]
fn restore_an_old_directory() {
    on_disk("restore_an_old_directory", 1, &[], |cluster, run| {
        cluster.start_all()?;
        let load = Load::start(cluster.addresses(), 4, run.seed);
        let mut rejoined = 0;
        while run.again() {
            load.await_progress(20, PATIENCE);
            let id = 1 + cluster.await_leader()? % cluster.count();
            let before = cluster.status(id).map(|status| status.incarnation);
            let copy = cluster.data(id).with_extension("copy");
            cluster.stop(id)?;
            copy_files(&cluster.data(id), &copy)?;
            // The copy has no entry after the last one of a node that still runs.
            let last = cluster.statuses().into_iter().flatten().map(|status| status.last_index);
            let last = last.max().context("a node that runs")?;
            cluster.start(id)?;
            let mut term = 0;
            cluster.await_statuses("the leader knows that the node has more", |statuses| {
                let leader = statuses.iter().flatten().find(|status| status.role == "leader");
                let Some(leader) = leader else { return false };
                term = leader.term;
                let peer = leader.peers.iter().find(|peer| peer.id as usize == id);
                peer.and_then(|peer| peer.match_index).is_some_and(|matched| matched > last)
            })?;
            cluster.kill(id)?;
            cluster.wipe(id)?;
            fs::rename(&copy, cluster.data(id))?;
            cluster.start(id)?;
            let mut is_new = false;
            // A leader that was elected in the meantime cannot know what the node had acknowledged.
            // Then the node keeps its incarnation.
            cluster.await_statuses("the node has a new incarnation, and votes", |statuses| {
                let Some(status) = &statuses[id - 1] else { return false };
                let votes = matches!(status.role.as_str(), "follower" | "leader");
                is_new = Some(&status.incarnation) != before.as_ref();
                votes && (is_new || status.term > term)
            })?;
            rejoined += u64::from(is_new);
            if is_new {
                await_logged(cluster, id, "older copy of the directory restored?", 1)?;
            }
        }
        run.note(format!("{rejoined} told by the leader, and rejoined"));
        cluster.check_history(&load.finish())
    });
}

pub(crate) fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// `values.log` gets its lines a little later than clients get their answers. After a stop, it must
/// be complete.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_is_stopped_leaves_its_values_whole() {
    let body = || -> anyhow::Result<()> {
        let repeat = "cargo xtask e2e a_node_that_is_stopped_leaves_its_values_whole";
        let options =
            Options { nodes: 1, spares: 0, arguments: Vec::new(), repeat: repeat.to_owned() };
        let mut cluster = Cluster::started(TERCET.path(), options)?;
        let mut expected = String::new();
        for round in 1..=5 {
            for value in ["a", "b"] {
                let value = format!("{value}{round}");
                cluster.run(cluster.client().submit([value.clone()]))?;
                expected.push_str(&format!("write {value}\n"));
            }
            cluster.stop(1)?;
            let found = fs::read_to_string(cluster.data(1).join("values.log"))?;
            ensure!(found == expected, "after stop {round}: {found:?}");
            cluster.start(1)?;
            cluster.await_leader()?;
        }
        Ok(())
    };
    body().expect("a stop in time");
}

/// A new log is a segment of zeros. The node must not read it in search of entries.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "run by cargo xtask test"]
fn a_new_node_does_not_read_its_log_back() {
    on_three("a_new_node_does_not_read_its_log_back", 1, |cluster, run| {
        cluster.start_all()?;
        cluster.await_leader()?;
        for id in 1..=3 {
            let log = cluster.data(id).join("wal/00000001.seg");
            let made = log.metadata().with_context(|| log.display().to_string())?.len();
            let io = fs::read_to_string(format!("/proc/{}/io", cluster.pid(id)?))?;
            let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
            let read: u64 = read.context("all that was read")?.parse()?;
            run.note(format!("n{id} has made {made} bytes and read {read}"));
            ensure!(read < made / 8, "n{id} has made {made} bytes and read {read}");
        }
        Ok(())
    });
}

/// Reads many records that are not in the node's memory. A worker thread must read them from the
/// disk, so that the driver thread stays free for submits.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "run by cargo xtask test"]
fn a_long_read_is_read_beside_the_owner() {
    const MIB: usize = 1 << 20;
    on_three("a_long_read_is_read_beside_the_owner", 1, |cluster, run| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let values = (0..16).map(|nth| Bytes::from(vec![b'a' + nth; MIB]));
        for value in values.clone() {
            cluster.run(cluster.client().submit([value]))?;
        }
        cluster.await_healed()?;
        // After its restart, the node has no records in memory.
        cluster.stop(1)?;
        cluster.start(1)?;
        cluster.await_healed()?;
        let address = cluster.address(1);
        let request =
            v1::ReadRequest { consistency: v1::Consistency::Local.into(), ..Default::default() };
        let records = cluster.run(async { Client::new([address])?.read_with(request).await })?;
        ensure!(records.iter().map(|record| &record.value).eq(values.collect::<Vec<_>>().iter()));
        let mut beside = 0;
        for task in fs::read_dir(format!("/proc/{}/task", cluster.pid(1)?))? {
            let task = task?.path();
            if fs::read_to_string(task.join("comm"))?.trim() == "tercet-records" {
                let io = fs::read_to_string(task.join("io"))?;
                let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
                beside += read.context("all that was read")?.parse::<usize>()?;
            }
        }
        run.note(format!("{beside} bytes read beside the owner"));
        ensure!(beside >= 15 * MIB, "{beside} bytes of {} were read beside the owner", 16 * MIB);
        Ok(())
    });
}

/// Small reads go to a worker thread in batches. Large ones in between go alone.
#[test]
#[ignore = "run by cargo xtask test"]
fn simultaneous_reads_from_the_disk_get_their_own_records() {
    on_three("simultaneous_reads_from_the_disk_get_their_own_records", 1, |cluster, _| {
        let value = |seq: u64| format!("{seq} ").repeat(if seq % 10 == 5 { 20_000 } else { 1 });
        cluster.start_all()?;
        cluster.await_leader()?;
        for seq in 1..=200 {
            cluster.run(cluster.client().submit([value(seq)]))?;
        }
        cluster.stop_all()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        cluster.run(async {
            let mut reads = JoinSet::new();
            for seq in 1..=200 {
                let client = cluster.client().clone();
                reads.spawn(async move { (seq, client.read(seq, 1).await) });
            }
            for (seq, records) in reads.join_all().await {
                let values: Vec<Bytes> = records?.into_iter().map(|record| record.value).collect();
                ensure!(values == [value(seq)], "record {seq} differs");
            }
            Ok(())
        })
    });
}
