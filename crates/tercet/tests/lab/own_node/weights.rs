//! A mild breach hides no grave one, and the score follows the weights.

use serde_json::{Value, json};

use super::{ETCDS_TIMER, Student};
use crate::{has, not_run};

/// A follower that never resets its timer for its leader.
const NO_RESET: (&str, &str) =
    ("self.follow(leader)\n        self.reset_timer()", "self.follow(leader)");
/// A voter that takes term 9 for later than term 10.
const TERMS_AS_TEXT: (&str, &str) =
    ("theirs >= mine", "(str(theirs[0]), theirs[1]) >= (str(mine[0]), mine[1])");
const GRADE: &str = "grade --json --seeds 1..10 --stage replication,leader-change";

fn rules(stage: &Value) -> Vec<&str> {
    let failures = stage["failures"].as_array().unwrap();
    failures.iter().map(|it| it["failure"]["rule"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_deviation_costs_little_and_fails_its_stage_unless_it_is_allowed() {
    if !has("python3") {
        return not_run(
            "a_deviation_costs_little_and_fails_its_stage_unless_it_is_allowed",
            "python3 is not installed",
        );
    }
    let student = Student::with(&[ETCDS_TIMER]);
    let report = student.lab(&format!("{GRADE} --gradescope out.json -- PY")).expect(1, &[]).json();
    assert_eq!((&report["score"], &report["weight"]), (&json!(98), &json!("deviation")));
    let stage = &report["stages"][1];
    assert_eq!((&report["passed"], &stage["result"]), (&json!(1), &json!("failed")));
    assert_eq!(stage["failure"]["rule"], "keep-timer");
    let results: Value = serde_json::from_str(&student.read("out.json")).unwrap();
    assert_eq!((&results["score"], &results["tests"][1]["status"]), (&json!(98), &json!("passed")));

    for allowed in ["deviations", "one-vote,keep-timer"] {
        let said = student.lab(&format!("{GRADE} --allow {allowed} -- PY"));
        let report = said.expect(0, &[]).json();
        assert_eq!((&report["score"], &report["passed"]), (&json!(100), &json!(2)));
        assert_eq!(report["rules"]["allowed"], json!(["keep-timer"]));
    }
    student.lab("run failures/leader-change.lab -- PY").expect(1, &["Rule keep-timer"]);
    let again = student.lab("run failures/leader-change.lab --watch --allow deviations -- PY");
    again.expect(0, &["the rule keep-timer is allowed"]);
    student.lab("grade --allow keep-timr -- PY").expect(2, &["keep-timer"]);
    student.lab("grade --allow starts -- PY").expect(2, &["invalid value"]);
}

#[test]
#[ignore = "run by cargo xtask test"]
fn milder_breaches_hide_no_unsafe_one() {
    if !has("python3") {
        return not_run("milder_breaches_hide_no_unsafe_one", "python3 is not installed");
    }
    let student = Student::with(&[ETCDS_TIMER, NO_RESET, TERMS_AS_TEXT]);
    let report = student.lab(&format!("{GRADE} -- PY")).expect(1, &[]).json();
    assert_eq!(report["weight"], "safety");
    let stage = &report["stages"][1];
    assert_eq!(rules(stage), ["reset-timer", "keep-timer", "election-restriction"]);
    assert_eq!(stage["as_in"], "replication");

    // Each script gets as far as its own rule.
    for failure in &stage["failures"].as_array().unwrap()[1..] {
        let allow =
            failure["allow"].as_str().map_or_else(String::new, |it| format!("--allow {it}"));
        let again = format!("run {} {allow} -- PY", failure["file"].as_str().unwrap());
        student.lab(&again).expect(1, &[failure["failure"]["what"].as_str().unwrap()]);
    }
    student.lab("show failures/leader-change-safety.trace").expect(0, &["election-restriction"]);
    let text =
        student.lab("grade --seeds 1..10 --stage leader-change --allow reset-timer:progress -- PY");
    assert!(text.1.starts_with("score 48 of 100: unsafe\n"), "{}", text.1);
    text.expect(1, &["Deviation: n", "Unsafe: n", "reset-timer (progress)"]);

    let allowed = student.lab(&format!(
        "{GRADE} --allow election-restriction,grant-vote,reset-timer:progress,deviations -- PY"
    ));
    assert_eq!(allowed.expect(0, &[]).json()["rules"]["safety"], json!([]));
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_node_that_could_stall_ranks_above_one_that_does() {
    if !has("python3") {
        return not_run(
            "a_node_that_could_stall_ranks_above_one_that_does",
            "python3 is not installed",
        );
    }
    let no_hint = ("self.redirect(request, self.leader)", "self.redirect(request, self.id)");
    let no_election = ("self.on_election_timeout()", "pass");
    let no_commit = ("commit=self.commit", "commit=0");
    let no_rest =
        ("        # A late or doubled reply says nothing new.", "        self.hurry([peer])");
    for (edit, stage, score) in [
        (no_hint, "replication", 90),
        (no_rest, "replication", 90),
        (no_commit, "replication", 43),
        (no_election, "election", 0),
    ] {
        let said = Student::with(&[edit]).lab(&format!("grade --json --stage {stage} -- PY"));
        let report = said.expect(1, &[]).json();
        assert_eq!((&report["score"], &report["weight"]), (&json!(score), &json!("progress")));
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn an_ignored_submit_does_not_make_the_answer_to_an_equal_one_false() {
    if !has("python3") {
        return not_run(
            "an_ignored_submit_does_not_make_the_answer_to_an_equal_one_false",
            "python3 is not installed",
        );
    }
    let by_a_candidate = ("self.redirect(request, self.leader)", "pass");
    let by_a_busy_leader = (
        "        self.waiting[len(self.log) + 1] = request",
        "        if self.waiting: return\n        self.waiting[len(self.log) + 1] = request",
    );
    for (edit, before) in [
        (by_a_candidate, "elect n1\nsubmit a via=n1 nowait"),
        (by_a_busy_leader, "elect n1 win\nsubmit b via=n1 nowait\nsubmit a via=n1 nowait"),
    ] {
        let student = Student::with(&[edit]);
        let script = format!(
            "cluster n1 n2 n3 timers=manual\n{before}\nrun 20ms\nsubmit a via=n1 -> ok\nend as-is\n"
        );
        student.write("twice.lab", &script);
        student.lab("run twice.lab --allow answer-clients,append-submitted -- PY").expect(0, &[]);
    }
}
