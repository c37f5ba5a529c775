//! Tests of `tercet bench`, on clusters that it starts itself and on a running cluster.

use std::path::Path;
use std::process::Command;

use crate::{TERCET, on_disk};

/// Returns the report of a run that got answers and no errors. A disk that other tests load can
/// stall a short run or cause an election, so such a run is repeated for twice as long.
fn bench(dir: &Path, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
    let mut disturbed = Vec::new();
    for length in ["1s", "2s", "4s", "8s", "16s"] {
        let output = Command::new(TERCET)
            .args(["bench", "--json", "--duration", length, "--warm-up", "200ms"])
            .args(arguments)
            .current_dir(dir)
            .output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
            if report["errors"] == serde_json::json!({}) {
                return Ok(report);
            }
        } else {
            anyhow::ensure!(said.contains("nothing was done"), "{arguments:?}: {said}");
        }
        println!("bench {arguments:?} was disturbed in {length}");
        disturbed.push(said.into_owned());
    }
    anyhow::bail!("{arguments:?}: {}", disturbed.concat())
}

/// Checks that each kind of load is measured, and that the bench deletes the data of its cluster.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_bench_starts_a_cluster_of_its_own() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |arguments: &[&str]| {
        let mut all = vec!["--start", "3"];
        all.extend(arguments);
        let report = bench(dir.path(), &all).expect("the bench runs");
        assert!(report["records"].as_u64().is_some_and(|count| count > 0), "{report}");
        report
    };
    run(&["submit", "--clients", "9", "--connections", "3", "--to", "all"]);
    run(&["submit", "--clients", "4", "--stream", "--in-flight", "8", "--records", "2"]);
    run(&["submit", "--clients", "4", "--submitter", "--in-flight", "8"]);
    run(&["read", "--clients", "9", "--connections", "3", "--to", "all"]);
    run(&["read", "--clients", "4", "--stream", "--in-flight", "8", "--default-stream"]);
    run(&["tail", "--clients", "3", "--rate", "200"]);
    run(&["tail", "--clients", "3", "--rate", "200", "--default-stream"]);
    let report = run(&[
        "submit",
        "--clients",
        "4",
        "--rate",
        "100",
        "--html",
        "page.html",
        "--histogram",
        "latency.hgrm",
    ]);
    // 100 requests per second were due, and those of the warm-up may be answered late.
    assert!(report["records_per_second"].as_f64().is_some_and(|rate| rate <= 121.0), "{report}");
    let mut left: Vec<String> = std::fs::read_dir(dir.path())
        .expect("the directory")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    left.sort();
    assert_eq!(left, ["latency.hgrm", "page.html"]);
    let page = std::fs::read_to_string(dir.path().join("page.html")).expect("the page");
    assert_eq!(page.matches("<svg").count(), 3);
}

/// Checks that the log of a running cluster has everything that was acknowledged to the bench, and
/// that the bench reports a missing leader.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_bench_of_a_cluster_that_is_there() {
    on_disk("a_bench_of_a_cluster_that_is_there", 1, &[], |cluster, _| {
        cluster.start_all()?;
        cluster.await_leader()?;
        let nodes = cluster.addresses().join(",");
        let dir = cluster.dir().to_owned();
        let load =
            ["submit", "--node", &nodes, "--to", "all", "--clients", "6", "--default-stream"];
        let report = bench(&dir, &load)?;
        let count = report["records"].as_u64().unwrap_or(0);
        let next = cluster.run(cluster.client().tail(false))?.next_seq;
        anyhow::ensure!(count > 0 && next > count, "{count} acknowledged, {next} is next");
        for id in 2..=3 {
            cluster.kill(id)?;
        }
        cluster.await_statuses("the node that is left leads no more", |statuses| {
            statuses[0].as_ref().is_some_and(|status| status.role != "leader")
        })?;
        let output = Command::new(TERCET).args(["bench", "--node", &nodes]).output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(
            output.status.code() == Some(3) && said.contains("there is no leader"),
            "{said}"
        );
        Ok(())
    });
}
