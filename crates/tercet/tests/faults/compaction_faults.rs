//! Kills, wipes and full disks in the middle of a pass, on real processes.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::v1::{Compaction, NewRecord, Retention};
use tercet_client::{Client, ReadOptions, Start, StreamHandle};
use tercet_testkit::Cluster;

use super::cleaning::SMALL;
use super::disks::SmallDisk;
use crate::api::compaction::{Table, apply, compact};
use crate::api::foreign::{expect, expect_of};
use crate::{TERCET, eventually, not_run, on_three_with};

/// Their records take 12 MB, so that a pass has some fifty entries.
const KEYS: u64 = 1200;
const VALUE_BYTES: usize = 10_000;
/// Free space that is enough for requests, and too little for a pass.
const SPARE_BYTES: u64 = 10 << 20;

/// A compacted stream, and the map of all that was acknowledged.
struct Written {
    stream: StreamHandle,
    table: Table,
    round: u64,
}

impl Written {
    fn begin(cluster: &mut Cluster) -> anyhow::Result<Self> {
        cluster.start_all()?;
        cluster.await_healed()?;
        let stream = cluster.client().stream("t");
        cluster.run(stream.create_compacted(Compaction::default(), Retention::default()))?;
        let mut own = Self { stream, table: Table::new(), round: 0 };
        own.write(cluster, 0..KEYS)?;
        cluster.run(compact(&own.stream))?;
        Ok(own)
    }

    /// Replaces the values of these keys, and deletes a few of them.
    fn write(&mut self, cluster: &Cluster, keys: impl Iterator<Item = u64>) -> anyhow::Result<()> {
        self.round += 1;
        let record = |key: u64| match (key + self.round) % 17 {
            0 => NewRecord::tombstone(key.to_string()),
            _ => NewRecord::new(format!("{}{}", self.round, "x".repeat(VALUE_BYTES)))
                .with_key(key.to_string()),
        };
        for batch in keys.map(record).collect::<Vec<_>>().chunks(20) {
            cluster.run(self.stream.append(batch.to_vec()))?;
            for NewRecord { key, value, .. } in batch.iter().cloned() {
                apply(
                    &mut self.table,
                    &tercet_client::v1::StreamRecord { key, value, ..Default::default() },
                );
            }
        }
        Ok(())
    }

    /// Asks for a pass, and returns the leader when that has written a part of the survivors. Returns `None` if
    /// it was too quick for that.
    fn begin_pass(&self, cluster: &Cluster, entries: u64) -> anyhow::Result<Option<usize>> {
        let leader = cluster.await_leader()?;
        let last = || cluster.status(leader).map(|it| it.commit_index).context("the leader runs");
        let due = last()? + entries;
        cluster.run(self.stream.compact())?;
        while self.is_pending(cluster)? {
            if last()? >= due {
                return Ok(Some(leader));
            }
        }
        Ok(None)
    }

    fn is_pending(&self, cluster: &Cluster) -> anyhow::Result<bool> {
        Ok(cluster.run(self.stream.info())?.compaction.is_some_and(|it| it.pending))
    }

    /// Checks that the pass ends without another request, and that each node then has one record of each key.
    fn check(&self, cluster: &Cluster) -> anyhow::Result<()> {
        cluster
            .await_statuses("the pass ends", |_| self.is_pending(cluster).is_ok_and(|it| !it))?;
        cluster.await_healed()?;
        (1..=3).try_for_each(|id| {
            let read = || {
                let (table, count) = cluster.run(table_at(cluster.address(id)))?;
                ensure!(count == KEYS, "n{id} has {count} records");
                Ok(table)
            };
            ensure!(eventually(read)? == self.table, "n{id} has another table");
            Ok(())
        })
    }
}

/// Returns the map that one node's records make, and their number.
async fn table_at(address: String) -> anyhow::Result<(Table, u64)> {
    let (mut options, mut table, mut count) = (ReadOptions::default(), Table::new(), 0);
    options.local = true;
    let mut reader = Client::new([address])?.stream("t").read_with(Start::First, options).await?;
    while let Some(record) = reader.next().await? {
        apply(&mut table, &record);
        count += 1;
    }
    Ok((table, count))
}

#[test]
#[ignore = "run by cargo xtask test"]
fn faults_during_a_pass() {
    on_three_with("faults_during_a_pass", 25, &SMALL, |cluster, run| {
        let (mut written, mut hits) = (Written::begin(cluster)?, 0);
        run.variants(5);
        while run.again() {
            written.write(cluster, (0..KEYS).skip(run.random.node(9)).step_by(9))?;
            let caught = written.begin_pass(cluster, 3 + run.random.below(15))?;
            hits += u64::from(caught.is_some());
            let leader = caught.map_or_else(|| cluster.await_leader(), Ok)?;
            match run.begun % 5 {
                0 => (1..=3).try_for_each(|id| cluster.kill(id))?,
                1 => cluster.kill(leader)?,
                2 => cluster.kill(leader).and_then(|()| cluster.wipe(leader))?,
                3 => cluster.kill(leader % 3 + 1).and_then(|()| cluster.wipe(leader % 3 + 1))?,
                _ => {
                    cluster.kill(leader)?;
                    fs::remove_dir_all(cluster.data(leader).join("streams"))?;
                }
            }
            cluster.start_all()?;
            written.check(cluster)?;
        }
        ensure!(hits > 0, "no fault has met a pass");
        run.note(format!("{hits} faults in the middle of a pass"));
        // No unfinished base is left.
        let bytes = cluster.run(written.stream.info())?.bytes as f64;
        let is_freed =
            |_: &[_]| cluster.metric(1, "tercet_log_live_bytes").is_ok_and(|live| live <= bytes);
        cluster.await_statuses("only the stream is live", is_freed)?;
        cluster.stop_all()?;
        expect(cluster.dir(), &[], &[("tercet verify n1 n2 n3", "[...]the directories agree\n")])
    });
}

/// Another program fills all disks, during a pass or before it. The pass says what it lacks, and loses nothing.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_pass_waits_for_room_on_full_disks() {
    const NAME: &str = "a_pass_waits_for_room_on_full_disks";
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(NAME, &format!("it needs root with the right to mount: {error:#}"));
    }
    on_three_with(NAME, 6, &SMALL, |cluster, run| {
        let _disks = (1..=3)
            .map(|id| SmallDisk::mount(&cluster.data(id), 80 << 20))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut written = Written::begin(cluster)?;
        let fillers = [1, 2, 3].map(|id| cluster.data(id).join("filler"));
        run.variants(2);
        while run.again() {
            written.write(cluster, (0..KEYS).step_by(9))?;
            let is_during = run.begun % 2 == 0;
            let begun = Instant::now();
            if is_during {
                written.begin_pass(cluster, 3)?;
                fill(&fillers, 0)?;
            } else {
                leave_no_room_for_a_pass(cluster, &fillers)?;
                let says =
                    "[...]The stream t is not being compacted, because a pass needs about[...]";
                expect_of(
                    cluster,
                    &[(
                        "tercet stream compact t --timeout 1s",
                        "error: t is not compacted after 1s[..]\n[exit 4]",
                    )],
                )?;
                eventually(|| {
                    expect(
                        cluster.dir(),
                        &cluster.addresses(),
                        &[("tercet explain | tr -s ' \n' ' '", says)],
                    )
                })?;
            }
            let leader = cluster.await_leader()?;
            ensure!(
                eventually(|| cluster.run(table_at(cluster.address(leader))))?.0 == written.table
            );
            fillers.iter().try_for_each(fs::remove_file)?;
            // After a pass that has failed, its stream rests for ten times as long as that took.
            let rested = Instant::now() + 10 * begun.elapsed();
            while written.is_pending(cluster).unwrap_or(true) && Instant::now() < rested {
                std::thread::sleep(Duration::from_millis(50));
            }
            written.check(cluster)?;
        }

        // The command does not report a pass that has never run.
        let changes = [
            ("tercet stream set t --no-compact", "turned off"),
            ("tercet stream delete t; tercet stream create t --compact", "created again"),
        ];
        for (change, says) in changes {
            expect_of(cluster, &[("tercet stream set t --compact >/dev/null", "")])?;
            written.check(cluster)?;
            written.write(cluster, (0..KEYS).step_by(9))?;
            leave_no_room_for_a_pass(cluster, &fillers)?;
            let line = format!(
                "'{TERCET}' stream compact t & until tercet streams t | grep -q requested; do kill -0 $!; \
                 sleep 0.05; done; kill -STOP $!; ({change}) >/dev/null || true; kill -CONT $!; wait $!"
            );
            expect_of(cluster, &[(&line, &format!("error: [..]{says} meanwhile\n[exit 1]"))])?;
            fillers.iter().try_for_each(fs::remove_file)?;
        }
        cluster.stop_all()
    });
}

/// Fills the disks up to [`SPARE_BYTES`], and waits until the nodes have noticed.
fn leave_no_room_for_a_pass(cluster: &mut Cluster, fillers: &[PathBuf]) -> anyhow::Result<()> {
    // Dead records that were freed later would make room again.
    expect_of(cluster, &[("tercet clean >/dev/null", "")])?;
    fill(fillers, SPARE_BYTES)?;
    cluster.await_statuses("the nodes see their free space", |all| {
        all.iter().flatten().all(|it| it.free_bytes.is_some_and(|free| free < 2 * SPARE_BYTES))
    })
}

/// Makes each of these files so large that its disk has only so many bytes left.
fn fill(paths: &[PathBuf], left: u64) -> anyhow::Result<()> {
    for path in paths {
        let mut file = fs::File::create(path)?;
        while file.write_all(&[0; 1 << 16]).is_ok() {}
        file.set_len(file.metadata()?.len() - left)?;
    }
    Ok(())
}
