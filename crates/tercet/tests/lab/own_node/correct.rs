//! Correct nodes pass, however they use the freedom that the paper leaves.

use super::{Student, class_file, is_full};
use crate::{has, not_run};

const ALL_PASSED: &[&str] = &["7 of 7 stages passed"];

/// The variants that both nodes have. The last ones are the slowest to repair a log.
const VARIANTS: [&str; 6] = [
    "fast-backup",
    "no-op",
    "one-entry",
    "heartbeats-only",
    "one-entry heartbeats-only no-op",
    "one-entry pipeline",
];

/// Grades the `usual` variants, each with seeds of its own. The nightly grades all. With a scale, there are more seeds.
fn grade_each(student: &Student, command: &str, variants: &[&str], usual: &[&str]) {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<f64>().ok());
    let count = if number("TERCET_E2E_SCALE").is_some() { 300 } else { 5 };
    let seed =
        std::env::var("TERCET_E2E_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap() % (1 << 40));
    for (variant, place) in VARIANTS
        .iter()
        .chain(variants)
        .zip(1..)
        .filter(|(variant, _)| is_full() || usual.contains(variant))
    {
        let first = seed + 1000 * place;
        let line = format!("grade --seeds {first}..{} -- {command} {variant}", first + count - 1);
        println!("tercet lab {line}");
        student.lab(&line).expect(0, ALL_PASSED);
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn variants_in_python_pass() {
    if !has("python3") {
        return not_run("variants_in_python_pass", "python3 is not installed");
    }
    let student = Student::with(&[]);
    student.lab("grade -- PY").expect(0, ALL_PASSED);
    let own = "coarse-backup announce-commit check-quorum";
    grade_each(&student, "PY", &[own], &[own, "fast-backup", "one-entry heartbeats-only no-op"]);
    assert!(!student.0.path().join("failures").exists());
}

#[test]
#[ignore = "run by cargo xtask test"]
fn variants_in_javascript_pass() {
    if !has("node") {
        return not_run("variants_in_javascript_pass", "node is not installed");
    }
    let student = Student::new();
    student.write("node.js", &std::fs::read_to_string(class_file("tests/nodes/node.js")).unwrap());
    // Nobody tells n4 of term 3, so it still leads when the implicit end submits its value.
    let deposed = "cluster n1 n2 n3 n4 n5 timers=manual seed=3002; elect n4; run 2ms; \
        submit d via=n4 nowait; isolate n5; submit c via=n4 nowait; elect n5; run 55ms; crash n5; \
        isolate n4; elect n3; run 55ms; submit d via=n3 nowait; isolate n2; elect n1; restart n5";
    student.write("deposed.lab", &deposed.replace("; ", "\n"));
    student.lab("run deposed.lab -- node node.js one-entry").expect(0, &[]);
    grade_each(
        &student,
        "node node.js",
        &["", "concede cut-early"],
        &["concede cut-early", "one-entry pipeline"],
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_in_java_passes() {
    if !has("javac") {
        return not_run("a_node_in_java_passes", "javac is not installed");
    }
    let student = Student::new();
    student.lab("new --lang java .").expect(0, &["javac *.java"]);
    student
        .write("Node.java", &std::fs::read_to_string(class_file("tests/nodes/Node.java")).unwrap());
    student.shell("javac *.java");
    student.lab("grade --seeds 1..10 -- java Node").expect(0, ALL_PASSED);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_passes_the_stages_that_it_has_code_for() {
    if !has("python3") {
        return not_run(
            "a_node_passes_the_stages_that_it_has_code_for",
            "python3 is not installed",
        );
    }
    let no_saving = ("self.output.setdefault(\"save\", {})", "{}");
    let stages = "--seeds 1..10 --stage election,replication,leader-change,crash-and-repair";
    let said = Student::with(&[no_saving]).lab(&format!("grade {stages} -- PY"));
    said.expect(1, &["FAILED   crash and repair", "save-before-send", "3 of 4 stages passed"]);
    let no_submits = ("self.on_submit(event[\"id\"], event[\"value\"])", "pass");
    let said = Student::with(&[no_saving, no_submits]).lab(&format!("grade {stages} -- PY"));
    said.expect(1, &["ok       election", "1 of 4 stages passed"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn scenarios_play_on_nodes_that_differ_from_tercets() {
    if !has("python3") {
        return not_run(
            "scenarios_play_on_nodes_that_differ_from_tercets",
            "python3 is not installed",
        );
    }
    let student = Student::with(&[]);
    let plain = student.lab("run election figure-7 figure-8 leader-crash-divergent-logs -- PY");
    assert!(!plain.expect(0, &["4 runs"]).1.contains("differs"), "{}", plain.1);
    student
        .lab("run log-deleted-trust --watch -- PY")
        .expect(0, &["Figure 2 rules out", "n2 log = empty"]);
    student.edit(&[(
        "if prev <= self.match_index[peer]:\n            return",
        "self.match_index[peer] = 0",
    )]);
    let repaired = student.lab("run log-deleted-trust -- PY");
    assert!(!repaired.expect(0, &[]).1.contains("log = empty"), "{}", repaired.1);
    student.edit(&[]);
    let said = student.lab("run --all -- PY no-op fast-backup");
    said.expect(0, &["figure-7: differs from the script", "all passed"]);
}
