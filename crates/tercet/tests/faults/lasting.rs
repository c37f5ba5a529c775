//! Conditions that stay: the cluster must work while all disks are slow or full, and while nobody
//! reads the log of its nodes.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Command, Output};

use anyhow::ensure;
use tercet_client::Reason;
use tercet_testkit::{Cluster, Load, StartOptions};

use super::disks::SmallDisk;
use crate::{PATIENCE, TERCET, has, not_run, on_three, on_three_with};

fn tercet(cluster: &Cluster, args: &[&str]) -> anyhow::Result<Output> {
    let nodes = format!("--node={}", cluster.addresses().join(","));
    Ok(Command::new(TERCET).args(args).arg(nodes).output()?)
}

fn succeeds(cluster: &Cluster, args: &[&str]) -> anyhow::Result<()> {
    let output = tercet(cluster, args)?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn start_through(cluster: &mut Cluster, id: usize, through: &[&str]) -> anyhow::Result<()> {
    let through = through.iter().map(ToString::to_string).collect();
    cluster.start_with(id, &StartOptions { through, ..StartOptions::default() })
}

/// Every sync takes longer than the longest election timeout. The cluster must elect a leader and
/// commit, also after that leader has died.
#[test]
#[ignore = "run by cargo xtask test"]
fn slow_all_disks() {
    if !has("strace") {
        return not_run("slow_all_disks", "strace is not installed");
    }
    on_three("slow_all_disks", 1, |cluster, run| {
        cluster.start_all()?;
        cluster.await_healed()?;
        cluster.stop_all()?;
        let strace = "strace -D -f -qq --seccomp-bpf -o /dev/null -e trace=fdatasync \
                      -e inject=fdatasync:delay_enter=350000";
        for id in 1..=cluster.count() {
            start_through(cluster, id, &Vec::from_iter(strace.split_whitespace()))?;
        }
        let load = Load::start(cluster.addresses(), 4, run.seed);
        (0..3).for_each(|_| load.await_progress(3, PATIENCE));
        let leader = cluster.await_leader()?;
        cluster.kill(leader)?;
        (0..3).for_each(|_| load.await_progress(3, PATIENCE));
        cluster.start(leader)?;
        cluster.check_history(&load.finish())
    });
}

/// Records fill three equal disks. A restart and a read must work, and a trim must make room.
#[test]
#[ignore = "run by cargo xtask test"]
fn trim_full_disks() {
    let probe = tempfile::tempdir().expect("a directory");
    if let Err(error) = SmallDisk::mount(probe.path(), 1 << 20) {
        let why = format!("it needs root with the right to mount: {error:#}");
        return not_run("trim_full_disks", &why);
    }
    let small = ["--segment=4MiB", "--disk-reserve=4MiB"];
    on_three_with("trim_full_disks", 1, &small, |cluster, _| {
        let _disks = (1..=cluster.count())
            .map(|id| SmallDisk::mount(&cluster.data(id), 24 << 20))
            .collect::<anyhow::Result<Vec<_>>>()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        let client = cluster.client();
        let submit = || cluster.run(client.submit([vec![b'x'; 50_000]]));
        let refused = (0..1_000).find_map(|_| submit().err());
        let refused = refused.filter(|error| error.reason == Reason::DiskFull);
        ensure!(refused.is_some_and(|error| error.message.contains("tercet trim")));
        cluster.stop_all()?;
        cluster.start_all()?;
        cluster.await_leader()?;
        succeeds(cluster, &["read", "--limit=1"])?;
        succeeds(cluster, &["trim", "--keep=1"])?;
        cluster.await_statuses("no disk is full any more", |statuses| {
            let has_space = |status: &tercet_client::v1::StatusResponse| {
                status.first_seq > 1 && status.problems.is_empty()
            };
            statuses.iter().all(|status| status.as_ref().is_some_and(has_space))
        })?;
        succeeds(cluster, &["submit", "again"])
    });
}

/// The nodes' standard error is a pipe that is full. They must go on, and stop when they are asked.
#[test]
#[ignore = "run by cargo xtask test"]
fn block_the_log() {
    on_three("block_the_log", 1, |cluster, run| {
        let path = cluster.dir().join("pipe");
        ensure!(Command::new("mkfifo").arg(&path).status()?.success());
        let non_blocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        let mut pipe: File =
            OpenOptions::new().read(true).write(true).custom_flags(non_blocking).open(&path)?;
        while pipe.write(b"\n").is_ok() {}
        let script = format!("exec \"$0\" \"$@\" 2>'{}'", path.display());
        for id in 1..=cluster.count() {
            start_through(cluster, id, &["sh", "-c", &script])?;
        }
        let load = Load::start(cluster.addresses(), 2, run.seed);
        load.await_progress(10, PATIENCE);
        let leader = cluster.await_leader()?;
        cluster.kill(leader)?;
        load.await_progress(10, PATIENCE);
        cluster.start(leader)?;
        cluster.check_history(&load.finish())?;
        cluster.stop_all()
    });
}

/// A voter has died a moment ago. Without a second one there would be no majority.
#[test]
#[ignore = "run by cargo xtask test"]
fn remove_beside_a_dead_voter() {
    on_three("remove_beside_a_dead_voter", 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let leader = cluster.await_leader()?;
        let (dies, lives) = (1 + leader % 3, 1 + (leader + 1) % 3);
        cluster.kill(dies)?;
        let output = tercet(cluster, &["member", "remove", &lives.to_string()])?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && said.contains(&format!("start n{dies}")), "{said}");
        succeeds(cluster, &["submit", "on"])
    });
}
