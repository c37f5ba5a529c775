//! The probes, the metrics and `explain` must agree, and tell the truth.

use std::os::unix::fs::FileExt as _;

use anyhow::Context as _;
use tercet_client::Start;
use tercet_testkit::Cluster;

use crate::support::operator::{Running, add, at, gets, on_nodes, says, soon};
use crate::{has, is_root, not_run};

#[test]
#[ignore = "run by cargo xtask test"]
fn a_learner_is_no_voter() {
    on_nodes("a_learner_is_no_voter", (4, 1), &[], |cluster, _| {
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.await_leader()?;
        add(cluster, 4, " --learner")?;
        let (learner, explain) = (cluster.address(4), format!("explain {}", at(cluster, &[4])));
        soon(|| says(&explain, 0, "3 of 3 voters are available; 2 are needed"))?;
        soon(|| gets(&learner, "/metrics", 200, "tercet_health_level 0"))?;
        (1..=3).try_for_each(|id| cluster.kill(id))?;
        soon(|| gets(&learner, "/readyz", 503, "no leader"))?;
        soon(|| {
            says(&explain, 3, &format!("n2 cannot be reached by n4 ({}", cluster.peer_address(2)))
        })?;
        anyhow::ensure!(!says(&explain, 3, "no leader")?.contains("not a member"));
        says(&format!("status {}", at(cluster, &[4])), 0, "no leader")?;
        gets(&learner, "/metrics", 200, "tercet_ready 0")?;
        gets(&learner, "/livez", 200, "ok")
    });
}

/// The driver asks for the free space every 50 ms. `strace` holds that call.
#[test]
#[ignore = "run by cargo xtask test"]
fn probes_fail_while_the_driver_is_stuck() {
    let name = "probes_fail_while_the_driver_is_stuck";
    if !has("strace") || !is_root() {
        return not_run(name, "to attach strace to a node needs root");
    }
    on_nodes(name, (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        let address = cluster.address(cluster.await_leader()?);
        soon(|| gets(&address, "/readyz", 200, "ok"))?;
        let hold = "-e trace=statfs,fstatfs -e inject=statfs,fstatfs:delay_enter=6s:when=1";
        let _strace = Running::start(&format!("strace {hold} -p {}", cluster.pid(1)?))?;
        soon(|| gets(&address, "/livez", 503, "has done no work"))?;
        gets(&address, "/readyz", 503, "has done no work")?;
        gets(&address, "/metrics", 200, "tercet_health_level 3")?;
        soon(|| gets(&address, "/readyz", 200, "ok"))
    });
}

/// Changes a value on the only node. A clean stop stores checkpoints, so the next start passes its entry.
pub(crate) fn corrupt_at_restart(cluster: &mut Cluster, value: &str) -> anyhow::Result<()> {
    cluster.stop(1)?;
    let path = cluster.data(1).join("wal/00000001.seg");
    let found = std::fs::read(&path)?.windows(value.len()).position(|it| it == value.as_bytes());
    let offset = found.context("the record is there")? as u64;
    std::fs::File::options().write(true).open(path)?.write_all_at(b"y", offset)?;
    cluster.start_all()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_corrupt_record_is_named_with_its_deletion() {
    on_nodes("a_corrupt_record_is_named_with_its_deletion", (1, 0), &[], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let (node, corrupt) = (at(cluster, &[1]), "x".repeat(100));
        for (stream, value) in [("a", "first"), ("a", &corrupt), ("a", "last"), ("b", "other")] {
            says(&format!("submit --stream {stream} {value} {node}"), 0, "")?;
        }
        corrupt_at_restart(cluster, &corrupt)?;
        let deletion = "trim --stream a --before 3";
        soon(|| says(&format!("explain {node}"), 3, deletion))?;
        // The record before it can be saved.
        let page = cluster.run(async {
            cluster.client().stream("a").read(Start::First).await?.next_page().await
        })?;
        anyhow::ensure!(page.is_some_and(|records| records.len() == 1));
        says(&format!("{deletion} {node}"), 0, "")?;
        soon(|| says(&format!("explain {node}"), 0, "healthy"))?;
        says(&format!("read --stream a {node}"), 0, "last")?;
        says(&format!("read --stream b {node}"), 0, "other").map(drop)
    });
}

/// The last record is torn on a majority, and the other node lacks it.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_torn_write_has_a_way_out() {
    for (all, torn) in [(&[1][..], &[1][..]), (&[1, 2, 3], &[1, 2])] {
        on_nodes("a_torn_write_has_a_way_out", (all.len(), 0), &[], |cluster, _| {
            cluster.start_all()?;
            cluster.await_leader()?;
            let (nodes, last) = (at(cluster, all), "x".repeat(2000));
            says(&format!("submit kept {nodes}"), 0, "")?;
            says(&format!("read {}", at(cluster, &[all.len()])), 0, "kept")?;
            all[torn.len()..].iter().try_for_each(|id| cluster.kill(*id))?;
            says(&format!("submit {last} {}", at(cluster, torn)), 0, "")?;
            for id in torn {
                cluster.kill(*id)?;
                let path = cluster.data(*id).join("wal/00000001.seg");
                let found =
                    std::fs::read(&path)?.windows(2000).position(|it| it == last.as_bytes());
                let sector = found.context("the record is there")?.next_multiple_of(512);
                std::fs::File::options()
                    .write(true)
                    .open(path)?
                    .write_all_at(&[0; 512], sector as u64)?;
                std::fs::remove_file(cluster.data(*id).join("values.log"))?;
            }
            cluster.start_all()?;
            let way_out = "tercet recover --from DIR --accept-loss";
            soon(|| says(&format!("explain {nodes}"), 3, way_out))?;
            for id in all {
                let why = if torn.contains(id) { way_out } else { "has seen no commit" };
                soon(|| gets(&cluster.address(*id), "/readyz", 503, why))?;
            }
            gets(&cluster.address(1), "/v1/records?consistency=local", 429, way_out)?;
            all.iter().try_for_each(|id| cluster.kill(*id))?;
            let from = cluster.data(1);
            says(
                &format!("recover --from={} --accept-loss --yes", from.display()),
                0,
                "it is CUT",
            )?;
            cluster.start_all()?;
            soon(|| says(&format!("submit next --timeout=60s {nodes}"), 0, ""))?;
            anyhow::ensure!(!says(&format!("read {nodes}"), 0, "kept")?.contains("xxx"));
            soon(|| says(&format!("explain {nodes}"), 0, "healthy")).map(drop)
        });
    }
}
