//! Tests of `serve --classic`, which prints events in the plain sentences of a lab class.

use std::process::Command;

use anyhow::{Context as _, ensure};
use tercet_testkit::StartOptions;

use crate::{TERCET, on_three, on_three_with};

/// Returns the classic lines in the output of a node.
fn told(log: &str) -> Vec<&str> {
    let starts = ["node", "Leader node", "Vote ", "Pre-vote: ", "Successfully ", "Backtracking "];
    log.lines().filter(|line| starts.iter().any(|start| line.starts_with(start))).collect()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn classic_lines_tell_what_happens() {
    on_three_with("classic_lines_tell_what_happens", 1, &["--classic"], |cluster, _| {
        cluster.start_all()?;
        let leader = cluster.await_leader()?;
        cluster.run(async { cluster.client().submit(["55"]).await })?;
        cluster.run(async { cluster.client().submit(["a\nb", "c"]).await })?;
        cluster.await_healed()?;
        cluster.stop_all()?;
        for id in 1..=cluster.count() {
            let log = cluster.log(id);
            let told = told(&log);
            let applied: Vec<&str> = told
                .iter()
                .filter_map(|line| line.strip_prefix(&format!("node{id} applying entry ")))
                .filter_map(|line| line.split_once("): ").map(|(_, value)| value))
                .collect();
            ensure!(applied == ["55", "a\\nb", "c"], "{id}: {log}");
            let elected = told.contains(&format!("node{id} is now the leader.").as_str());
            ensure!(elected || id != leader, "{id}: {log}");
            let committed = format!("Leader node{id} committed entr");
            let commits = told.iter().any(|line| line.starts_with(&committed));
            ensure!(elected || !commits, "only who leads commits, {id}: {log}");
            ensure!(commits || id != leader, "{id}: {log}");
        }
        ensure!(told(&cluster.log(leader)).iter().any(|line| line.starts_with("Successfully")));
        Ok(())
    });
}

/// Checks that a node prints classic lines only with `--classic`, and that they also work with the
/// lab and as JSON.
#[test]
#[ignore = "run by cargo xtask test"]
fn classic_lines_are_asked_for() {
    on_three("classic_lines_are_asked_for", 1, |cluster, _| {
        cluster.start(1)?;
        cluster.start(2)?;
        let arguments = vec!["--lab".to_owned(), "--classic".to_owned(), "--json".to_owned()];
        cluster.start_with(3, &StartOptions { arguments, ..StartOptions::default() })?;
        cluster.await_leader()?;
        cluster.run(async { cluster.client().submit(["55"]).await })?;
        cluster.await_healed()?;
        cluster.stop_all()?;
        ensure!(told(&cluster.log(1)).is_empty() && told(&cluster.log(2)).is_empty());
        let log = cluster.log(3);
        let applied = log.lines().any(|line| {
            line.starts_with(r#"{"classic":"node3 applying entry "#) && line.ends_with(r#"): 55"}"#)
        });
        ensure!(applied, "{log}");
        Ok(())
    });
}

/// Checks that a restarted node does not print again what it printed before, and that a leader counts
/// only the entries that it has sent.
#[test]
#[ignore = "run by cargo xtask test"]
fn classic_lines_are_told_once() {
    on_three_with("classic_lines_are_told_once", 1, &["--classic"], |cluster, _| {
        cluster.start_all()?;
        for value in 1..=7 {
            cluster.run(async { cluster.client().submit([value.to_string()]).await })?;
        }
        cluster.await_healed()?;
        cluster.stop_all()?;
        cluster.start_all()?;
        cluster.await_leader()?;
        cluster.run(async { cluster.client().submit(["8"]).await })?;
        cluster.await_healed()?;
        cluster.stop_all()?;
        for id in 1..=cluster.count() {
            let log = cluster.log(id);
            for value in 1..=8 {
                let line = format!("): {value}\n");
                ensure!(log.matches(&line).count() == 1, "{value} on n{id}: {log}");
            }
            ensure!(log.matches(" shut down cleanly.\n").count() == 2, "{log}");
            // All nodes have the same log at the restart. The new leader adds an empty entry, a
            // session and a value.
            let restarted = log.split_once(" loaded its log: ").context("a restart")?.1;
            for line in restarted.lines().filter(|line| line.starts_with("Successfully")) {
                let count = line.split(' ').nth(4).and_then(|count| count.parse::<u64>().ok());
                ensure!(count.is_some_and(|count| count <= 3), "{line}: {log}");
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_lab_speaks_classic_words() {
    let run = |arguments: &[&str]| {
        let output = Command::new(TERCET).args(["lab", "run"]).args(arguments).output();
        output.expect("the program runs")
    };
    let output = run(&["election", "--watch", "--classic"]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}");
    assert!(said.contains(" node1: Vote granted to node3 for term 2"), "{said}");
    assert!(said.contains(" ms node3 is now the leader."), "{said}");
    assert!(!said.contains("asks for votes"), "{said}");
    assert_eq!(run(&["election", "--classic"]).status.code(), Some(2), "it needs --watch");
}
