//! Directories below cluster version 5 rise to it when they open, also if their nodes are killed meanwhile.

use std::os::unix::process::ExitStatusExt as _;

use anyhow::ensure;
use tercet_testkit::{Cluster, StartOptions};

use super::{RAISED, install, restart_with_a_new_disk, verify};
use crate::api::foreign::{appended, expect_of, repeated};
use crate::{PATIENCE, has, not_run, on_three_with};

const NAME: &str = "old_directories_rise_through_kills_and_a_wipe";
const VALUES: &str = "a\nb\nc\npaid\ntwo\\nlines\\xff\nshipped\nmüller\n";

struct Release {
    folder: &'static str,
    /// The syncs of `identity` that come before the raise: those of a migration.
    earlier_syncs: usize,
    /// A command that reads what only this release has, and its output.
    own_content: (&'static str, &'static str),
}

const RELEASES: [Release; 4] = [
    Release { folder: "71271f5", earlier_syncs: 4, own_content: ("tercet read --limit 1", "1\n") },
    Release { folder: "7b2ceea", earlier_syncs: 0, own_content: super::REVOKED },
    Release {
        folder: "75e7340",
        earlier_syncs: 0,
        own_content: ("tercet read --stream orders", "o2\no3\n"),
    },
    Release {
        folder: "3bf37908",
        earlier_syncs: 0,
        own_content: ("tercet read --stream table --limit 2", "a1\nb2\n"),
    },
];

/// Starts a node, and kills it when it makes a system call on its file `identity` for the `nth` time.
fn kill_at(cluster: &mut Cluster, id: usize, call: &str, nth: usize) -> anyhow::Result<()> {
    let identity = cluster.data(id).join("identity").display().to_string();
    let inject = format!("inject={call}:signal=KILL:when={nth}");
    // With `-D`, strace runs as a grandchild, and the child is the node itself.
    let through = ["strace", "-D", "-f", "-o", "/dev/null", "-P", &identity, "-e", &inject];
    let through = through.map(str::to_owned).into();
    cluster.start_with(id, &StartOptions { through, ..StartOptions::default() })?;
    let status = cluster.await_end(id, PATIENCE)?;
    ensure!(status.signal() == Some(9), "n{id} has ended with {status}");
    Ok(())
}

fn rise(cluster: &mut Cluster, release: &Release) -> anyhow::Result<()> {
    install(cluster, release.folder)?;
    // The identity has two copies. These nodes have written none, one and both.
    kill_at(cluster, 1, "pwrite64", release.earlier_syncs + 1)?;
    kill_at(cluster, 2, "fdatasync", release.earlier_syncs + 1)?;
    kill_at(cluster, 3, "fdatasync", release.earlier_syncs + 2)?;

    // The first leader is about to raise the catalog, or has just done so.
    cluster.start_all()?;
    let leader = cluster.await_leader()?;
    cluster.kill(leader)?;
    cluster.start_all()?;
    cluster.await_healed()?;
    ensure!(cluster.log(1).contains("the directory rose from cluster version"));

    let content = [
        RAISED,
        ("tercet read --from 2 --escaped", VALUES),
        ("tercet submit --key order-4711 paid", &repeated(5)),
        release.own_content,
    ];
    expect_of(cluster, &content)?;
    restart_with_a_new_disk(cluster)?;
    // The node that was wiped has got the old bytes, and serves them.
    cluster.run(cluster.client().transfer(Some(2)))?;
    expect_of(cluster, &content)?;
    expect_of(
        cluster,
        &[
            ("tercet submit --stream new n1", &appended(1)),
            ("tercet queue create q --topic new", "[...]"),
            ("tercet queue work q --until-empty -- cat", "n1"),
        ],
    )?;
    cluster.stop_all()?;
    verify(cluster, "[..]")
}

#[test]
#[ignore = "run by cargo xtask test"]
fn old_directories_rise_through_kills_and_a_wipe() {
    if !has("strace") {
        return not_run(NAME, "it needs the command strace");
    }
    for release in &RELEASES {
        on_three_with(NAME, 1, &["--segment=1MiB"], |cluster, _| rise(cluster, release));
    }
}
