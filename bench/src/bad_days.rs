//! Measures a cluster with the default settings while its disks are saturated, slow, full or corrupt,
//! or its links are long or thin. Slow disks need `strace`, and slow, full and corrupt ones need root.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tercet_client::{Reason, v1};
use tercet_testkit::cluster::free_ports;
use tercet_testkit::{Cluster, Options, StartOptions};

use crate::load::fill;
use crate::output::{Cell, Table, note, ratio};
use crate::pulse::longest_pause;
use crate::relay::{Link, relay};
use crate::small_disk::SmallDisk;
use crate::{cluster, started};

/// The time in which a slow cluster must find a stable leader, and for which it is watched then.
const STABLE: Duration = Duration::from_secs(20);
/// The size of a disk that is to be filled or corrupted.
const DISK_BYTES: u64 = 400 << 20;

fn ms(time: Duration) -> Cell {
    usize::try_from(time.as_millis()).unwrap_or(usize::MAX).into()
}

fn term(cluster: &Cluster) -> u64 {
    cluster.statuses().iter().flatten().map(|status| status.term).max().unwrap_or(0)
}

fn healthy(program: &Path) -> anyhow::Result<(Cluster, usize)> {
    let mut cluster = cluster(program, 3)?;
    let leader = started(&mut cluster)?;
    cluster.await_healed()?;
    Ok((cluster, leader))
}

pub(crate) fn saturated(program: &Path) -> anyhow::Result<()> {
    let (cluster, _) = healthy(program)?;
    let before = term(&cluster);
    let load = Command::new(program)
        .args(["bench", "submit", "--json", "--default-stream", "--to=leader", "--warm-up=1s"])
        .args(["--size=65536", "--connections=16", "--clients=16", "--duration=60s"])
        .args(["--node", &cluster.addresses().join(",")])
        .output()?;
    ensure!(load.status.success(), "{}", String::from_utf8_lossy(&load.stderr));
    let report: serde_json::Value = serde_json::from_slice(&load.stdout)?;
    let has_errors = report["errors"].as_object().is_some_and(|errors| !errors.is_empty());
    ensure!(!has_errors, "the load met errors: {}", report["errors"]);
    let per_second = report["records_per_second"].as_f64().context("the report has a rate")?;
    let p99_us = report["latency_us"]["p99"].as_f64().context("the report has latencies")?;
    let mut table = Table::new("60 s of 16 clients with 64 KiB", &["MiB/s", "p99 ms", "elections"]);
    let elections = usize::try_from(term(&cluster) - before)?;
    table.row([
        format!("{:.0}", per_second / 16.0).into(),
        format!("{:.0}", p99_us / 1e3).into(),
        elections.into(),
    ]);
    table.print();
    Ok(())
}

/// Delays every sync of a running node until it is dropped.
struct SlowDisk(Child);

impl SlowDisk {
    fn of(cluster: &Cluster, id: usize, delay_ms: u64) -> anyhow::Result<Self> {
        let pid = cluster.pid(id)?;
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o/dev/null", "-etrace=fsync,fdatasync", &format!("-p{pid}")]);
        strace.arg(format!("-einject=fsync,fdatasync:delay_enter={delay_ms}ms"));
        let mut slow = Self(strace.spawn().context("strace")?);
        std::thread::sleep(Duration::from_millis(200));
        ensure!(slow.0.try_wait()?.is_none(), "strace cannot attach to a node: be root");
        Ok(slow)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// Kills the leader of a slow cluster. Returns the time until the last election, and the elections,
/// commits and the longest pause in the second half of the time.
fn after_a_kill(cluster: &mut Cluster, leader: usize) -> anyhow::Result<[Cell; 4]> {
    let (begun, mut last_term) = (Instant::now(), term(cluster));
    cluster.kill(leader)?;
    let (mut elections, mut commits) = (Vec::new(), Vec::new());
    while begun.elapsed() < STABLE * 2 {
        if let Ok(done) = cluster.run(cluster.client().submit(["steady"])) {
            commits.push(Instant::now());
            if std::mem::replace(&mut last_term, done.response.term) != last_term {
                elections.push(begun.elapsed());
            }
        }
    }
    commits.retain(|at| *at - begun > STABLE);
    let late = elections.iter().filter(|at| **at > STABLE).count();
    let stable = *elections.last().context("nothing was committed")?;
    Ok([ms(stable), late.into(), commits.len().into(), ms(longest_pause(&commits)?)])
}

/// The links to a node, and the options that start it behind its relay.
type Relayed = (Arc<Link>, StartOptions);

/// Starts three nodes, each behind a relay. Returns the links to each node.
fn behind_relays(program: &Path) -> anyhow::Result<(Cluster, Vec<Relayed>)> {
    let (mut cluster, mut links) = (cluster(program, 3)?, Vec::new());
    for (id, port) in (1..=3).zip(free_ports(3)?) {
        let (to, link) = (format!("127.0.0.1:{port}"), Arc::<Link>::default());
        let options =
            StartOptions { arguments: vec![format!("--peer-listen={to}")], through: Vec::new() };
        let from = cluster.run(tokio::net::TcpListener::bind(cluster.peer_address(id)))?;
        cluster.spawn(relay(from, to, Arc::clone(&link)));
        cluster.start_with(id, &options)?;
        links.push((link, options));
    }
    cluster.await_healed()?;
    Ok((cluster, links))
}

pub(crate) fn slow(program: &Path) -> anyhow::Result<()> {
    let columns = &[
        "condition",
        "first commit of the last leader, ms",
        "elections in 20 s more",
        "commits",
        "longest pause, ms",
    ];
    let mut table =
        Table::new("a slow cluster after kill -9 of its leader, with one client", columns);
    for delay_ms in [160, 500, 1000] {
        note(&format!("syncs of {delay_ms} ms"));
        let (mut cluster, leader) = healthy(program)?;
        let _disks = (1..=3)
            .map(|id| SlowDisk::of(&cluster, id, delay_ms))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let what = Cell::from(format!("every sync takes {delay_ms} ms"));
        table.row([what].into_iter().chain(after_a_kill(&mut cluster, leader)?));
    }
    for round_trip_ms in [320, 600] {
        note(&format!("round trips of {round_trip_ms} ms"));
        let (mut cluster, links) = behind_relays(program)?;
        let leader = cluster.await_leader()?;
        for (link, _) in &links {
            link.delay_ms.store(round_trip_ms / 2, Ordering::Relaxed);
        }
        let what = Cell::from(format!("round trips of {round_trip_ms} ms"));
        table.row([what].into_iter().chain(after_a_kill(&mut cluster, leader)?));
    }
    table.print();
    Ok(())
}

pub(crate) fn thin_link(program: &Path) -> anyhow::Result<()> {
    const MISSING: u32 = 3_000_000;
    let mut table = Table::new(
        "catching up with 3 MB at 10 Mbit/s",
        &["bytes of a record", "ms", "sent to missing"],
    );
    for bytes in [1_000, 10_000, 100_000] {
        let (mut cluster, links) = behind_relays(program)?;
        let behind = cluster.await_leader()? % 3 + 1;
        let (link, options) = &links[behind - 1];
        cluster.stop(behind)?;
        fill(&cluster, u64::from(MISSING) / bytes as u64, bytes, 8)?;
        link.bytes_per_second.store(1_250_000, Ordering::Relaxed);
        link.bytes.store(0, Ordering::Relaxed);
        let begun = Instant::now();
        cluster.start_with(behind, options)?;
        cluster.await_healed()?;
        let sent = u32::try_from(link.bytes.load(Ordering::Relaxed))?;
        table.row([bytes.into(), ms(begun.elapsed()), ratio(sent.into(), MISSING.into())]);
    }
    table.print();
    Ok(())
}

pub(crate) fn stalled_leader(program: &Path) -> anyhow::Result<()> {
    let mut times = Vec::new();
    for _ in 0..10 {
        let (cluster, leader) = healthy(program)?;
        let _disk = SlowDisk::of(&cluster, leader, 60_000)?;
        let (begun, client) = (Instant::now(), cluster.client().clone());
        cluster.spawn(async move { client.submit(["stalls"]).await });
        cluster.await_statuses("another node leads", |statuses| {
            let mut others =
                statuses.iter().flatten().filter(|status| status.node as usize != leader);
            others.any(|status| status.role == "leader")
        })?;
        times.push(begun.elapsed());
    }
    crate::output::quantiles("the leader's sync stalls → another node leads", times);
    Ok(())
}

pub(crate) fn full_disks(program: &Path) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    let _disks = (1..=3)
        .map(|id| SmallDisk::at(&cluster.data(id), DISK_BYTES))
        .collect::<anyhow::Result<Vec<_>>>()?;
    started(&mut cluster)?;
    let (client, mut times) = (cluster.client(), Vec::new());
    for _ in 0..3 {
        note("filling three disks of 400 MiB");
        let submit = || cluster.run(client.submit([vec![b'x'; 500_000]]));
        let refused = (0..2_000).find_map(|_| submit().err()).context("nothing is refused")?;
        ensure!(refused.reason == Reason::DiskFull, "{refused}");
        let begun = Instant::now();
        cluster.run(client.trim(v1::Trim::Keep(1)))?;
        submit()?;
        times.push(begun.elapsed());
    }
    crate::output::quantiles("trim of full disks → next acknowledged submit", times);
    Ok(())
}

/// Flips bits in the image of a node's disk, beneath segments that it keeps in the page cache.
pub(crate) fn scrub(program: &Path) -> anyhow::Result<()> {
    const BITS: usize = 8;
    /// The scrubber's pause and one pass, with a margin.
    const PASS: Duration = Duration::from_secs(100);
    let arguments = ["--segment", "8MiB"].map(str::to_owned).into();
    let mut cluster =
        Cluster::new(program, Options { arguments, ..Options::three("tercet-bench scrub") })?;
    let _disk = SmallDisk::at(&cluster.data(1), DISK_BYTES)?;
    started(&mut cluster)?;
    // Some machines evict idle pages. The thread ends when its sender is dropped.
    let (wal, (_warming, stopped)) = (cluster.data(1).join("wal"), mpsc::channel::<()>());
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            let files = std::fs::read_dir(&wal).into_iter().flatten().flatten();
            files.for_each(|file| drop(std::fs::read(file.path())));
        }
    });
    let mark = |number: usize| format!("<record {number:04}>");
    // A named stream has no second copy in values.log. The records reach into the third segment.
    for number in 0..2_000 {
        let value = mark(number) + &"x".repeat(10_000);
        cluster.run(cluster.client().stream("scrubbed").append([value]))?;
    }
    cluster.await_healed()?;
    let path = cluster.data(1).with_extension("img");
    let (content, image) =
        (std::fs::read(&path)?, File::options().read(true).write(true).open(&path)?);
    let mut places = Vec::new();
    // The second segment still has the large folios in which its zeros were written.
    for number in [900, 1_700].into_iter().flat_map(|first| (first..).step_by(37).take(BITS)) {
        let mark = mark(number);
        let at = content.windows(mark.len()).position(|window| window == mark.as_bytes());
        let at = at.context("a record is not in the image")? as u64;
        image.write_all_at(&[b'<' ^ 1], at)?;
        places.push(at);
    }
    let repaired = |places: &[u64]| {
        let mut byte = [0];
        places
            .iter()
            .filter(|at| image.read_exact_at(&mut byte, **at).is_ok() && byte == *b"<")
            .count()
    };
    note("waiting for one pass of the scrubber");
    let begun = Instant::now();
    while begun.elapsed() < PASS && repaired(&places) < places.len() {
        std::thread::sleep(Duration::from_millis(500));
    }
    let mut table = Table::new("bits beneath the page cache", &["segment", "flipped", "repaired"]);
    for (segment, places) in ["sealed", "newest"].into_iter().zip(places.chunks(BITS)) {
        table.row([segment.to_owned().into(), BITS.into(), repaired(places).into()]);
    }
    table.print();
    Ok(())
}
