//! Compacted topics: one that kcat reloads as fast as it can, and some with very many keys.

use std::fs::{self, File};
use std::io::{BufWriter, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::{Start, v1};
use tercet_testkit::Cluster;

use super::{Subject, await_that, report};
use crate::mib;

const TABLE: &str = "table";
const KEYS: u64 = 110_000;
const VALUE_BYTES: usize = 1000;
const LOADS: u64 = 50;
/// The disk that docs/operate/retention.md plans, if the stream counts only with its latest 107 MiB: 2.5 times that,
/// twice the cleaning reserve, a pass, two segments and the disk reserve.
const DISK_MIB: u64 = 268 + 2 * (17 + 4 * 64) + 107 + 2 * 64 + 64;

fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("{command:?} cannot be started"))?;
    ensure!(status.success(), "{command:?} ({status})");
    Ok(())
}

/// Writes each key so many times with kcat's defaults. A value is the number of its load, padded to so many bytes.
fn load(
    brokers: &[String],
    topic: &str,
    (keys, times, bytes): (u64, u64, usize),
) -> anyhow::Result<()> {
    let (mut kcat, mut lines) = (Command::new("kcat"), tempfile::NamedTempFile::new()?);
    kcat.args(["-P", "-K:", "-b", &brokers.join(","), "-t", topic, "-l"]).arg(lines.path());
    for time in 1..=times {
        lines.rewind()?;
        let (mut out, value) = (BufWriter::new(&mut lines), format!("{time:0bytes$}"));
        (0..keys).try_for_each(|key| writeln!(out, "{key}:{value}"))?;
        out.flush()?;
        run(&mut kcat)?;
    }
    Ok(())
}

fn info(cluster: &Cluster, topic: &str) -> anyhow::Result<v1::StreamInfo> {
    Ok(cluster.run(cluster.client().stream(topic).info())?)
}

fn compact(cluster: &Cluster, topic: &str) -> anyhow::Result<v1::StreamInfo> {
    let (stream, on) = (
        cluster.client().stream(topic),
        v1::Compaction { enabled: Some(true), ..Default::default() },
    );
    cluster.run(stream.configure_compaction(on, Default::default()))?;
    cluster.run(stream.compact())?;
    await_that("the pass ends", || {
        Ok(info(cluster, topic)?.compaction.is_some_and(|it| !it.pending))
    })?;
    info(cluster, topic)
}

/// Checks that a topic has exactly the last of so many loads.
fn check_load(
    cluster: &Cluster,
    topic: &str,
    (keys, times, bytes): (u64, u64, usize),
) -> anyhow::Result<()> {
    let (value, mut seen) = (format!("{times:0bytes$}"), vec![0_u8; keys.try_into()?]);
    let mut reader = cluster.run(cluster.client().stream(topic).read(Start::First))?;
    while let Some(page) = cluster.run(reader.next_page())? {
        for record in page {
            ensure!(
                record.value() == value.as_bytes(),
                "record {} of {topic} is outdated",
                record.seq
            );
            *seen
                .get_mut(str::from_utf8(record.key())?.parse::<usize>()?)
                .context("a key is unknown")? += 1;
        }
    }
    ensure!(seen.iter().all(|count| *count == 1), "{topic} has not each key once");
    Ok(())
}

pub(super) fn check(cluster: &Cluster) -> anyhow::Result<()> {
    check_load(cluster, TABLE, (KEYS, LOADS, VALUE_BYTES))
}

pub(super) fn reload(subject: &mut Subject<'_>, what: &str) -> anyhow::Result<()> {
    let work = |Subject { cluster, brokers, .. }: &mut Subject<'_>| {
        cluster.run(
            cluster.client().stream(TABLE).create_compacted(Default::default(), Default::default()),
        )?;
        let mut peak = 0;
        std::thread::scope(|scope| {
            let loads = scope.spawn(|| load(brokers, TABLE, (KEYS, LOADS, VALUE_BYTES)));
            while !loads.is_finished() {
                peak = peak.max(info(cluster, TABLE)?.bytes);
                std::thread::sleep(Duration::from_millis(20));
            }
            loads.join().expect("the load does not panic")
        })?;
        // The witness would hide a short refusal by its retries.
        ensure!(
            (1..=3).all(|id| !cluster.log(id).contains("the disk is full")),
            "records were refused"
        );
        let live = mib(compact(cluster, TABLE)?.bytes);
        Ok(format!(
            "no refusal, at most {:.2} times its {live:.0} MiB, {LOADS} loads",
            mib(peak) / live
        ))
    };
    subject.watch(what, "3.5 times and 64 MiB", work).map(drop)
}

/// A file system in an image.
struct Mounted(PathBuf);

impl Mounted {
    /// Mounts one with [`DISK_MIB`] of free space.
    fn at(dir: PathBuf) -> anyhow::Result<Self> {
        let image = dir.with_extension("img");
        File::create(&image)?.set_len((DISK_MIB + 200) << 20)?;
        fs::create_dir_all(&dir)?;
        run(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(&image))?;
        run(Command::new("mount").arg("-oloop").arg(&image).arg(&dir))
            .context("this figure needs root")?;
        let (mounted, stat) = (Self(dir.clone()), rustix::fs::statvfs(&dir)?);
        fs::write(
            dir.join("lost+found/filler"),
            vec![0; (stat.f_bavail * stat.f_frsize - (DISK_MIB << 20)).try_into()?],
        )?;
        Ok(mounted)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

pub(super) fn on_planned_disks(program: &Path) -> anyhow::Result<()> {
    let cluster = crate::cluster(program, 3)?;
    let disks =
        (1..=3).map(|id| Mounted::at(cluster.data(id))).collect::<anyhow::Result<Vec<_>>>()?;
    // The disks are unmounted before the cluster deletes its directory.
    let (mut subject, _disks) = (Subject::start(program, cluster)?, disks);
    reload(&mut subject, &format!("a table is reloaded on disks of {DISK_MIB} MiB"))?;
    check(&subject.cluster)?;
    subject.witness.check(&subject.cluster)
}

/// Returns the seconds of processor time that the leader has used so far.
fn processor_time(cluster: &Cluster) -> anyhow::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", cluster.pid(cluster.await_leader()?)?))?;
    let ticks = stat
        .rsplit(") ")
        .next()
        .unwrap_or_default()
        .split(' ')
        .skip(11)
        .take(2)
        .map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / rustix::param::clock_ticks_per_second() as f64)
}

/// Compacts topics whose keys are each written three times. The witnesses' share of the time is subtracted.
pub(super) fn many_keys(program: &Path) -> anyhow::Result<()> {
    let (mut subject, mut times) =
        (Subject::start(program, crate::cluster(program, 3)?)?, Vec::new());
    let before = processor_time(&subject.cluster)?;
    std::thread::sleep(Duration::from_secs(5));
    let idle = (processor_time(&subject.cluster)? - before) / 5.0;
    for keys in [100_000, 1_000_000, 10_000_000] {
        let (topic, shape) = (format!("keys-{keys}"), (keys, 3, 20));
        load(&subject.brokers, &topic, shape)?;
        subject.watch(
            &format!("compaction of {keys} keys"),
            "",
            |Subject { cluster, .. }| {
                let (before, begun) = (processor_time(cluster)?, Instant::now());
                compact(cluster, &topic)?;
                let time = processor_time(cluster)? - before - idle * begun.elapsed().as_secs_f64();
                times.push(time);
                Ok(format!("{time:.2} s of the leader's processor"))
            },
        )?;
        check_load(&subject.cluster, &topic, shape)?;
    }
    report(
        "ten times the keys take",
        &format!("{:.1} and {:.1} times as long", times[1] / times[0], times[2] / times[1]),
        "20",
    );
    subject.witness.check(&subject.cluster)
}
