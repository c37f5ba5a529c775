//! Measures backups and restores next to `tercet read`, and what a backup that follows the log costs.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use tercet_testkit::Cluster;

use crate::load::{Load, Settings};
use crate::output::{Runs, Table, note, ratio};
use crate::{Filling, cluster, fill, mib, per_second, started, write_back};

pub(crate) fn tercet(program: &Path, cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(words)
        .current_dir(cluster.dir())
        .env("TERCET_NODES", cluster.addresses().join(","));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Runs a command. Returns its time, and the peak of its resident memory in MiB.
fn measure(command: &mut Command) -> anyhow::Result<(Duration, usize)> {
    let (begun, mut process, mut peak) = (Instant::now(), command.spawn()?, 0);
    loop {
        let status = fs::read_to_string(format!("/proc/{}/status", process.id()))?;
        let kib = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak = kib.unwrap_or(peak);
        if let Some(ended) = process.try_wait()? {
            ensure!(ended.success(), "{command:?}: {ended}");
            return Ok((begun.elapsed(), peak / 1024));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the time in which the disk takes so many MiB, durably.
fn write_plainly(path: &Path, count: u64) -> anyhow::Result<Duration> {
    let (begun, mut file, block) = (Instant::now(), File::create(path)?, vec![b'x'; 1 << 20]);
    (0..count).try_for_each(|_| file.write_all(&block))?;
    file.sync_all()?;
    let took = begun.elapsed();
    fs::remove_file(path)?;
    Ok(took)
}

/// One node is enough, because all of these ask only one. Ten times the usual log then fits on a disk.
pub(crate) fn speed(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let columns = &["value bytes", "command", "MiB/s", "to read", "peak memory, MiB"];
    let mut table = Table::new("a whole log, in MiB of values", columns);
    for bytes in [256, 64 << 10] {
        let mut cluster = cluster(program, 1)?;
        started(&mut cluster)?;
        fill(&cluster, (settings.mib << 20) / bytes as u64, bytes, Filling::batches(bytes))?;
        cluster.await_healed()?;
        let commands: [&[&str]; 3] =
            [&["read"], &["backup", "b"], &["restore", "b", "--data", "r"]];
        let (mut rates, mut peaks) = (<[Runs; 4]>::default(), [0; 3]);
        let rate = |took| per_second(mib(settings.mib << 20), took);
        for run in 1..=settings.runs {
            note(&format!("values of {bytes} bytes: run {run} of {}", settings.runs));
            for (at, words) in commands.iter().enumerate() {
                write_back(&cluster)?;
                let (took, peak) = measure(&mut tercet(program, &cluster, words))?;
                rates[at].add(rate(took));
                peaks[at] = peak.max(peaks[at]);
            }
            ["b", "r"].iter().try_for_each(|dir| fs::remove_dir_all(cluster.dir().join(dir)))?;
            write_back(&cluster)?;
            rates[3].add(rate(write_plainly(&cluster.dir().join("plain"), settings.mib)?));
        }
        for (at, name) in ["read", "backup", "restore", "the disk writes"].into_iter().enumerate() {
            let peak = peaks.get(at).map_or_else(|| "".into(), |peak| (*peak).into());
            let to_read = ratio(rates[at].median(), rates[0].median());
            table.row([bytes.into(), name.into(), rates[at].cell(), to_read, peak]);
        }
    }
    table.print();
    Ok(())
}

/// Measures submits without and with `backup --follow` onto the same disk, in turn.
pub(crate) fn following(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let mut rates: [Runs; 2] = Default::default();
    for run in 1..=settings.runs {
        note(&format!("run {run} of {}", settings.runs));
        for (follows, rates) in [false, true].into_iter().zip(&mut rates) {
            let mut cluster = cluster(program, 3)?;
            started(&mut cluster)?;
            write_back(&cluster)?;
            let backup =
                follows.then(|| tercet(program, &cluster, &["backup", "--follow", "b"]).spawn());
            let backup = backup.transpose()?;
            let sample = Load::UNARY.run(program, &cluster, settings.length());
            if let Some(mut backup) = backup {
                ensure!(backup.try_wait()?.is_none(), "the backup has ended");
                backup.kill()?;
                backup.wait()?;
            }
            rates.add(sample?.per_second);
        }
    }
    let [without, with] = rates;
    let mut table =
        Table::new("submits/s of 64 clients", &["alone", "beside backup --follow", "to alone"]);
    table.row([without.cell(), with.cell(), ratio(with.median(), without.median())]);
    table.print();
    Ok(())
}
