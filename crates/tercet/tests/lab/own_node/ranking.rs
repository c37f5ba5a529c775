//! A complete node with one mistake ranks above one that stores nothing, and below every safe one that
//! works.

use serde_json::{Value, json};

use super::mistakes::mistakes;
use super::{OLD_TERMS, Student, is_full};
use crate::{has, not_run};

/// The highest score of a node that only elects a leader.
const STORES_NOTHING: u64 = 13;
/// The lowest score of a node that is safe, and makes progress in every script.
const WORKS: u64 = 75;
/// The mistakes that every check grades: unsafe in the first script with a value, and stalling in all.
const USUAL: [&str; 2] = ["answers-before-commit", "commit-is-never-sent"];

fn grade(student: &Student, words: &str) -> Value {
    student.lab(&format!("grade --json --seeds 1..1 {words}")).json()
}

fn undone(report: &Value) -> Vec<&str> {
    let undone = report["tasks"].as_array().unwrap().iter().filter(|task| task["done"] == false);
    undone.map(|task| task["name"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_stores_nothing_has_only_the_points_for_its_election() {
    if !has("python3") {
        return not_run(
            "a_node_that_stores_nothing_has_only_the_points_for_its_election",
            "python3 is not installed",
        );
    }
    let submit = "self.on_submit(event[\"id\"], event[\"value\"])";
    for (instead, score) in
        [("pass", STORES_NOTHING), ("sys.exit(1)", STORES_NOTHING), ("while True: pass", 7)]
    {
        let student = Student::with(&[(submit, instead)]);
        let report = grade(&student, "--stage election,rejoin --timeout 1s -- PY");
        assert_eq!(report["score"], score, "{instead}: {report}");
        assert_eq!(undone(&report), ["replicate", "commit", "change-leader", "restart"]);
    }
}

/// The slowest correct variant shows that the tasks are fair.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_mistake_costs_the_same_in_one_stage_and_in_two() {
    if !has("python3") {
        return not_run(
            "a_mistake_costs_the_same_in_one_stage_and_in_two",
            "python3 is not installed",
        );
    }
    let student = Student::with(&[OLD_TERMS]);
    for stages in ["replication,figure-8", "rejoin,figure-8"] {
        let report = grade(&student, &format!("--stage {stages} -- PY one-entry heartbeats-only"));
        assert_eq!(report["score"], 50, "{stages}");
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_mistake_ranks_between_a_node_that_stores_nothing_and_one_that_works() {
    if !has("python3") {
        return not_run(
            "a_mistake_ranks_between_a_node_that_stores_nothing_and_one_that_works",
            "python3 is not installed",
        );
    }
    let mut all = mistakes();
    all.retain(|mistake| USUAL.contains(&&*mistake.name) || is_full());
    assert!(all.len() >= USUAL.len());
    for mistake in all {
        let ((student, program), name) = (mistake.student(), &mistake.name);
        let report = grade(&student, &format!("-- {program}"));
        let score = report["score"].as_u64().unwrap();
        println!("{name}: {score}");
        // Only a node that is unsafe or stalls is given tasks.
        let works = report["tasks"] == json!([]);
        assert!(score > STORES_NOTHING, "{name}: {report}");
        assert_eq!(score >= WORKS, works, "{name}: {report}");
    }
}
