//! Each typical mistake is found and named, and becomes a short script that shows just this mistake.

use std::collections::BTreeSet;

use serde::Deserialize;
use tercet_class::Rule;

use super::{Student, class_file, is_full};
use crate::{has, not_run};

/// An item of `mistakes.json`.
#[derive(Deserialize)]
pub(super) struct Mistake {
    pub(super) name: String,
    /// The first stage that fails.
    stage: String,
    rule: String,
    /// The gravest weight in that stage.
    weight: String,
    variants: Vec<String>,
    edits: Vec<(String, String)>,
}

pub(super) fn mistakes() -> Vec<Mistake> {
    let text = std::fs::read_to_string(class_file("tests/nodes/mistakes.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

impl Mistake {
    /// Returns a student who has made it, and the words that run the node.
    pub(super) fn student(&self) -> (Student, String) {
        let edits: Vec<_> = self.edits.iter().map(|(old, new)| (&**old, &**new)).collect();
        (Student::with(&edits), format!("PY {}", self.variants.join(" ")))
    }
}

/// Returns the number of lines in the script of a mistake.
fn check(mistake: &Mistake) -> usize {
    let Mistake { name, stage, rule, weight, .. } = mistake;
    let (student, program) = mistake.student();
    let grade = student.lab(&format!("grade --json --stage {stage} -- {program}"));
    let report = grade.expect(1, &[]).json();
    assert_eq!(report["weight"], *weight, "{name}: {report}");
    let failure = &report["stages"][0]["failure"];
    assert_eq!(failure["rule"], *rule, "{name}: {failure}");
    let again = format!("run failures/{stage}.lab -- {program}");
    let what = failure["what"].as_str().unwrap();
    student.lab(&again).expect(1, &[what]);
    student.edit(&[]);
    student.lab(&again).expect(0, &[]);
    student.read(&format!("failures/{stage}.lab")).lines().count()
}

#[test]
#[ignore = "run by cargo xtask test"]
fn typical_mistakes_are_named_and_shrunk() {
    if !has("python3") {
        return not_run("typical_mistakes_are_named_and_shrunk", "python3 is not installed");
    }
    let (mut all, mut rules) = (mistakes(), BTreeSet::new());
    all.retain(|mistake| rules.insert(mistake.rule.clone()) || is_full());
    let mut lines: Vec<usize> = std::thread::scope(|scope| {
        let half = |first| {
            let all = &all;
            scope.spawn(move || all.iter().skip(first).step_by(2).map(check).collect::<Vec<_>>())
        };
        [0, 1].map(half).into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    lines.sort_unstable();
    let (median, longest) = (lines[lines.len() / 2], lines[lines.len() - 1]);
    println!(
        "{} mistakes; their scripts have a median of {median} lines, and at most {longest}",
        all.len()
    );
    assert!(median <= 8, "{lines:?}");
}

#[test]
fn each_rule_of_raft_has_a_mistake_and_a_row_in_the_manual() {
    let broken: BTreeSet<String> = mistakes().into_iter().map(|mistake| mistake.rule).collect();
    let manual = std::fs::read_to_string(class_file("../../docs/teach/grading.md")).unwrap();
    for rule in Rule::ALL {
        let (name, source) = (rule.name(), rule.source());
        // The other rules imply safety, so no mistake gets that far.
        assert!(broken.contains(name) || source == "protocol" || *rule == Rule::Safety, "{name}");
        let weights: Vec<_> = rule.weights().iter().map(|weight| weight.name()).collect();
        let row = format!("| `{name}` | {} | {source} | {} |", weights.join(", "), rule.sentence());
        assert!(manual.contains(&row), "docs/teach/grading.md lacks\n{row}");
    }
}
