//! Tests of disks that fail a sync, become slow, return wrong bytes, or are full.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::ensure;
use tercet_client::{Reason, SubmitOptions};
use tercet_testkit::{History, Load, LoadOptions, StartOptions};

use crate::{
    PATIENCE, TERCET, await_metric, eventually, has, metric, not_run, on_disk, on_three,
    on_three_with,
};

/// Lets a sync fail. The node must stop at once, report the reason, and acknowledge nothing after
/// that. It must never try the sync again, because the kernel may have dropped the pages after the
/// failure. When it is started again on a disk that works, it must continue.
///
/// The system calls show that nothing is acknowledged: the thread whose sync failed makes no
/// further call, and so sends nothing to a peer. (The driver thread may have been sending something
/// else at that moment.) The data alone would not
/// show an error, because this kernel keeps the pages.
#[test]
#[ignore = "run by cargo xtask test"]
fn fail_a_sync() {
    if !has("strace") {
        return not_run("fail_a_sync", "strace is not installed");
    }
    on_disk("fail_a_sync", 5, &[], |cluster, run| {
        cluster.start_all()?;
        // Two nodes serve while the third may still make its log.
        cluster.await_healed()?;
        let load = Load::start(cluster.addresses(), 4, run.seed);
        let (mut sent, mut leaders, mut running) = (0, 0, 0);
        run.variants(2);
        while run.again() {
            load.await_progress(10, PATIENCE);
            let id = run.random.node(cluster.count());
            cluster.kill(id)?;
            let shall_lead = run.begun % 2 == 0;
            let at = 1 + run.random.below(if shall_lead { 300 } else { 60 });
            let calls = cluster.dir().join(format!("calls-{}", run.begun));
            let out = calls.display().to_string();
            let inject = format!("inject=fdatasync:error=EIO:when={at}");
            let trace = "trace=fdatasync,sendto,sendmsg,writev";
            // With `-D`, strace runs as a grandchild, and the child is the node itself.
            let through =
                ["strace", "-D", "-f", "-q", "-s", "0", "-o", &out, "-e", trace, "-e", &inject];
            let through = through.iter().map(ToString::to_string).collect();
            cluster.start_with(id, &StartOptions { through, ..StartOptions::default() })?;
            let since = SystemTime::now();
            // The node may end before it leads. It also has to catch up first.
            while shall_lead
                && cluster.is_running(id)
                && cluster.run(cluster.client().transfer(u32::try_from(id).ok())).is_err()
            {
                std::thread::sleep(Duration::from_millis(20));
            }
            // A slow machine takes long for so many syncs, so the limit is one of submits.
            let enough = load.acknowledged() + 20 * at;
            while cluster.is_running(id) && load.acknowledged() < enough {
                load.await_progress(1, PATIENCE);
            }
            let status = cluster.await_end(id, PATIENCE)?;
            let said = cluster.last_words(id);
            ensure!(
                matches!(status.code(), Some(11 | 12)) && said.contains("Input/output error"),
                "n{id} ended with {status} after sync {at} failed, and said: {said}"
            );
            let told = cluster.told();
            // Exit code 11 means that the node could not start, and 12 that it failed while it was
            // running.
            let was_open = told.first(id, "term=", since).is_some();
            ensure!(
                was_open == (status.code() == Some(12)),
                "n{id} ended with {status} after sync {at} failed"
            );
            running += u64::from(was_open);
            leaders += u64::from(told.first(id, "leader term=", since).is_some());
            let (before, after) = calls_around_a_failure(&calls)?;
            ensure!(after.is_empty(), "n{id} went on after sync {at} failed: {after:?}");
            sent += before;
            load.await_progress(10, PATIENCE);
            cluster.start(id)?;
        }
        ensure!(sent > 0 || !run.is_full, "the threads that were watched never sent anything");
        run.note(format!(
            "0 sends after the failed sync, {sent} before; {running} while running (exit code 12), \
             {leaders} of them had led, the others while starting (11)"
        ));
        load.await_progress(10, PATIENCE);
        cluster.check_history(&load.finish())
    });
}

/// Reads the output of strace for the thread whose sync failed. Returns the number of its calls
/// before the failure, and the calls after it.
fn calls_around_a_failure(path: &Path) -> anyhow::Result<(usize, Vec<String>)> {
    let deadline = Instant::now() + PATIENCE;
    let (text, thread) = loop {
        let text = fs::read_to_string(path)?;
        let failed = text.lines().find(|line| line.ends_with("(INJECTED)"));
        let thread = failed.and_then(|line| line.split_whitespace().next()).map(str::to_owned);
        // strace may still write for a moment after the node has ended.
        if let Some(thread) = thread
            && text.lines().last().is_some_and(|line| line.contains("+++ exited"))
        {
            break (text, thread);
        }
        ensure!(Instant::now() < deadline, "{} says nothing of a failed sync", path.display());
        std::thread::sleep(Duration::from_millis(2));
    };
    let its = |line: &&str| line.split_whitespace().next() == Some(thread.as_str());
    let mut calls = text.lines().filter(its);
    let before = calls.by_ref().take_while(|line| !line.ends_with("(INJECTED)")).count();
    Ok((before, calls.filter(|line| !line.contains("+++")).map(str::to_owned).collect()))
}

/// Changes bytes on the disk of a node. The node must fetch the corrupt entries from the others and
/// write them back. Nothing may be lost, and no node may have to rejoin.
#[test]
#[ignore = "run by cargo xtask test"]
fn damage_a_log() {
    const HEADER: usize = 4096;
    on_disk("damage_a_log", 3, &[], |cluster, run| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let before = cluster.statuses();
        let load = Load::start(cluster.addresses(), 4, run.seed);
        let mut repaired = 0.0;
        run.variants(2);
        while run.again() {
            load.await_progress(20, PATIENCE);
            let id = run.random.node(cluster.count());
            cluster.kill(id)?;
            let path = cluster.data(id).join("wal/00000001.seg");
            let mut bytes = fs::read(&path)?;
            let middle = bytes.len() / 2;
            let end = bytes[..middle].iter().rposition(|byte| *byte != 0).unwrap_or(HEADER);
            // The change is somewhere among the frames: in one byte, or in a sector, which is
            // filled with zeros.
            let room = u64::try_from(end - HEADER)?;
            let at = HEADER + usize::try_from(run.random.below(room.max(1)))?;
            if run.begun % 2 == 0 {
                bytes[at] ^= 0x40;
            } else {
                let sector = at - at % 512;
                bytes[sector..sector + 512].fill(0);
            }
            fs::write(&path, &bytes)?;
            cluster.start(id)?;
            cluster.await_healed()?;
            await_metric(cluster, id, "tercet_damaged_entries", 0.0)?;
            repaired += metric(cluster, id, "tercet_repaired_entries_total")?;
        }
        load.await_progress(10, PATIENCE);
        let is_repair = |line: &str| line.contains("repaired ") && line.contains(" of the log");
        // A line can reach the log after its metric has changed.
        cluster.await_statuses(&format!("the logs agree with {repaired} repairs"), |_| {
            let mut logs = (1..=cluster.count()).map(|id| cluster.log(id));
            logs.any(|log| log.lines().any(is_repair)) == (repaired > 0.0)
        })?;
        // A round may need no repair, because not every byte of a log belongs to an entry.
        ensure!(repaired > 0.0 || run.begun < 10, "no entry was repaired");
        run.note(format!("{repaired} entries repaired, no node had to rejoin"));
        for (was, is) in before.iter().zip(cluster.statuses()) {
            let incarnation = |status: &Option<tercet_client::v1::StatusResponse>| {
                status.as_ref().map(|status| status.incarnation.clone())
            };
            ensure!(incarnation(was) == incarnation(&is), "a node had to rejoin: {was:?}, {is:?}");
        }
        cluster.check_history(&load.finish())?;
        cluster.stop_all()?;
        let dirs = (1..=cluster.count()).map(|id| cluster.data(id));
        let verified = Command::new(TERCET).arg("verify").args(dirs).output()?;
        let said = String::from_utf8_lossy(&verified.stdout);
        ensure!(verified.status.success(), "damage is left: {said}");
        Ok(())
    });
}

/// Slows the leader's disk down. The leader must hand over leadership, and report the reason.
#[test]
#[ignore = "run by cargo xtask test"]
fn slow_a_disk() {
    if !has("strace") {
        return not_run("slow_a_disk", "strace is not installed");
    }
    on_three("slow_a_disk", 1, |cluster, run| {
        // The disk is slow from the 600th sync on. The earlier ones show the node what is usual.
        // The delay is long, because even on a busy machine the followers must be clearly faster.
        let through = [
            "strace",
            "-D",
            "-f",
            "-qq",
            // This option leaves all other calls at full speed.
            "--seccomp-bpf",
            "-o",
            "/dev/null",
            "-e",
            "trace=fdatasync",
            "-e",
            "inject=fdatasync:delay_enter=400000:when=600+",
        ];
        let through = through.iter().map(ToString::to_string).collect();
        cluster.start_with(1, &StartOptions { through, ..StartOptions::default() })?;
        cluster.start(2)?;
        cluster.start(3)?;
        if cluster.await_leader()? != 1 {
            let nodes = format!("--node={}", cluster.addresses().join(","));
            let handed = Command::new(TERCET).args(["transfer", "--to=1", &nodes]).output()?;
            ensure!(handed.status.success(), "{}", String::from_utf8_lossy(&handed.stderr));
        }

        let load = Load::start(cluster.addresses(), 1, run.seed);
        // On a slow machine these syncs alone take longer than one wait may.
        load.await_progress(600, PATIENCE);
        cluster.await_statuses("n1 says that its disk is slow, and another leads", |statuses| {
            let slow = statuses[0].as_ref().is_some_and(|status| {
                status.role != "leader"
                    && status.problems.iter().any(|problem| problem.contains("has become slow"))
            });
            slow && statuses[1..].iter().flatten().any(|status| status.role == "leader")
        })?;
        await_metric(cluster, 1, "tercet_disk_slow", 1.0)?;
        await_metric(cluster, 2, "tercet_disk_slow", 0.0)?;
        load.await_progress(200, PATIENCE);
        cluster.kill(1)?;
        cluster.start(1)?;
        cluster.check_history(&load.finish())
    });
}

/// The kernel must be asked to write `values.log` as it grows. Otherwise it writes much at once, and the
/// syncs of the log stall.
#[test]
#[ignore = "run by cargo xtask test"]
fn the_file_of_values_is_written_back_as_it_grows() {
    if !has("strace") {
        return not_run("write_back", "strace is not installed");
    }
    on_three("write_back", 1, |cluster, _| {
        let calls = cluster.dir().join("calls").display().to_string();
        let through = ["strace", "-D", "-fqqy", "--seccomp-bpf", "-e", "fadvise64", "-o", &calls];
        let through = through.iter().map(ToString::to_string).collect();
        cluster.start_with(1, &StartOptions { through, ..StartOptions::default() })?;
        cluster.start(2)?;
        cluster.start(3)?;
        for _ in 0..11 {
            cluster.run(cluster.client().submit([vec![b'v'; 100_000]]))?;
        }
        eventually(|| {
            let (text, mut end) = (fs::read_to_string(&calls)?, 0);
            for (_, call) in text.lines().filter_map(|line| line.split_once("/values.log>, ")) {
                let range: Vec<u64> = call.split(", ").map_while(|it| it.parse().ok()).collect();
                ensure!(range.len() == 2 && range[0] == end, "not the next part: {call}");
                end += range[1];
            }
            ensure!(end == 1 << 20, "{end} bytes are written back:\n{text}");
            Ok(())
        })
    });
}

/// A small disk, mounted on the directory of a node.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    pub(crate) fn mount(path: &Path, bytes: u64) -> anyhow::Result<Self> {
        fs::create_dir_all(path)?;
        let size = format!("size={bytes}");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(path).output()?;
        ensure!(mounted.status.success(), "mount: {}", String::from_utf8_lossy(&mounted.stderr));
        Ok(Self(path.to_owned()))
    }

    fn ballast(&self) -> PathBuf {
        self.0.join("ballast")
    }

    /// Uses up the space that is left.
    fn fill(&self) -> anyhow::Result<()> {
        use std::io::Write as _;
        let mut file = fs::File::create(self.ballast())?;
        let block = vec![0; 64 << 10];
        loop {
            match file.write_all(&block) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The unmount is lazy, because a node may still have the disk open when a test fails.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Fills the disk of a follower, then that of the leader, then all disks. The cluster must continue
/// as long as a majority has space. A node without space must refuse new values with a reason, and
/// must continue by itself when there is space again. Nothing may be lost.
#[test]
#[ignore = "run by cargo xtask test"]
fn fill_a_disk() {
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        return not_run(
            "fill_a_disk",
            &format!("it needs root with the right to mount: {error:#}"),
        );
    }
    let small = ["--segment=4MiB", "--disk-reserve=4MiB"];
    on_three_with("fill_a_disk", 2, &small, |cluster, run| {
        let disks = (1..=cluster.count())
            .map(|id| SmallDisk::mount(&cluster.data(id), 64 << 20))
            .collect::<anyhow::Result<Vec<_>>>()?;
        cluster.start_all()?;
        let mut history = History::default();
        while run.again() {
            let round = run.begun - 1;
            let options = LoadOptions {
                clients: 4,
                first: round * 4,
                readers: 0,
                seed: run.seed,
                access: None,
            };
            let load = Load::start_with(cluster.addresses(), &options);
            load.await_progress(10, PATIENCE);
            let leader = cluster.await_leader()?;
            let full: Vec<usize> = match round % 3 {
                0 => vec![1 + leader % cluster.count()],
                1 => vec![leader],
                _ => (1..=cluster.count()).collect(),
            };
            for id in &full {
                disks[id - 1].fill()?;
            }
            cluster.await_statuses("the nodes say that their disks are full", |statuses| {
                full.iter().all(|id| {
                    statuses[id - 1].as_ref().is_some_and(|status| {
                        status.problems.iter().any(|problem| problem.contains("disk is full"))
                    })
                })
            })?;
            if full.len() == 1 {
                load.await_progress(10, PATIENCE);
            } else if full.len() == cluster.count() {
                let options =
                    SubmitOptions { timeout: Duration::from_secs(1), ..SubmitOptions::default() };
                let refused = cluster.run(cluster.client().submit_with(["no room"], options));
                let reason = refused.as_ref().err().map(|error| error.reason);
                ensure!(reason == Some(Reason::DiskFull), "no disk has space: {refused:?}");
            }
            for id in &full {
                fs::remove_file(disks[id - 1].ballast())?;
            }
            load.await_progress(10, PATIENCE);
            let seen = load.finish();
            history.submits.extend(seen.submits);
            history.reads.extend(seen.reads);
            cluster.await_healed()?;
        }
        run.note("each refused in words, and went on when there was space again".to_owned());
        cluster.check_history(&history)
    });
}
