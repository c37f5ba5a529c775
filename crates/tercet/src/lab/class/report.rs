//! The result of a grade: as text, as JSON, for a build server, and for Gradescope.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tercet_class::{
    Example, Failure, Finding, Program, Rule, Score, Stage, Verdict, Weight, shell_word,
};

use crate::lab::junit::JUnit;

/// The most lines of a script that the text shows.
const SCRIPT_LINES_MAX: usize = 30;

/// A stage with its result.
pub(super) struct Graded {
    pub(super) stage: Stage,
    /// It is missing if grading had stopped before.
    pub(super) verdict: Option<Verdict>,
    /// The saved script of each failure.
    pub(super) files: Vec<Option<PathBuf>>,
    pub(super) took: Duration,
}

pub(super) struct Report {
    program: Program,
    pub(super) stages: Vec<Graded>,
    pub(super) score: Score,
}

impl Graded {
    pub(super) const fn new(stage: Stage, verdict: Option<Verdict>) -> Self {
        Self { stage, verdict, files: Vec::new(), took: Duration::ZERO }
    }

    fn failures(&self) -> impl Iterator<Item = (&Failure, Option<&Path>)> {
        let failures = self.verdict.iter().flat_map(|verdict| &verdict.failures).enumerate();
        failures.map(|(place, it)| (it, self.files.get(place).and_then(Option::as_deref)))
    }

    fn is_passed(&self) -> bool {
        self.verdict.as_ref().is_some_and(|verdict| verdict.failures.is_empty())
    }

    fn is_sound(&self) -> bool {
        self.verdict.as_ref().is_some_and(Verdict::is_sound)
    }

    /// Returns the result in a word: `passed`, `not run`, or the gravest weight.
    pub(super) fn outcome(&self) -> &'static str {
        self.verdict.as_ref().map_or("not run", |it| it.weight().map_or("passed", Weight::name))
    }

    fn text(&self, program: &Program) -> String {
        let title = self.stage.title;
        let Some(verdict) = &self.verdict else { return format!("not run  {title}") };
        let mut text = match verdict.weight() {
            None => return format!("ok       {title} ({} scripts)", verdict.scripts),
            Some(Weight::Deviation) => format!("deviates {title}"),
            Some(_) if verdict.only_could_stall() => format!("FAILED   {title} (could stall)"),
            Some(Weight::Progress | Weight::Safety) => format!("FAILED   {title}"),
        };
        let (mut again, mut new) = (Vec::new(), String::new());
        for (Failure { finding, example }, file) in self.failures() {
            match example {
                Example::AsIn(stage) => {
                    again.push(format!(
                        "the rule {} again, as in {}",
                        finding.rule.name(),
                        stage.title
                    ));
                }
                Example::Script(script, allowed) => {
                    let program = program.clone().allowing(allowed.clone());
                    new.push('\n');
                    new.push_str(&textwrap::indent(
                        &evidence(finding, script, file, &program),
                        "  ",
                    ));
                }
            }
        }
        if !again.is_empty() {
            text.push_str(&format!(": {}", again.join("; ")));
        }
        text + &new
    }

    fn json(&self) -> Value {
        let mut stage = json!({"name": self.stage.name, "result": "not run"});
        let Some(verdict) = &self.verdict else { return stage };
        let failures: Vec<Value> = self.failures().map(failure_json).collect();
        if let Some(Value::Object(first)) = failures.first().cloned() {
            stage.as_object_mut().expect("it is an object").extend(first);
            stage["result"] = json!("failed");
        } else {
            (stage["result"], stage["scripts"]) = (json!("passed"), json!(verdict.scripts));
        }
        (stage["weight"], stage["failures"]) =
            (json!(verdict.weight().map(Weight::name)), json!(failures));
        stage
    }
}

fn evidence(finding: &Finding, script: &str, file: Option<&Path>, program: &Program) -> String {
    let label = match finding.weight {
        _ if !finding.rule.is_of_raft() => "",
        Weight::Safety => "Unsafe: ",
        Weight::Progress => "Can stall: ",
        Weight::Deviation => "Deviation: ",
    };
    let mut text = format!("{label}{finding}");
    if let Some(file) = file {
        let (file, arguments) = (shell_word(&file.display().to_string()), program.arguments());
        if script.lines().count() <= SCRIPT_LINES_MAX {
            text.push_str(&format!("\n{file}:\n{}", textwrap::indent(script.trim_end(), "  ")));
        }
        text.push_str(&format!("\nagain: tercet lab run {file} --watch {arguments}"));
        text.push_str(&format!("\nsee it: tercet lab --open {file} {arguments}"));
    }
    text
}

fn failure_json((failure, file): (&Failure, Option<&Path>)) -> Value {
    let Finding {
        rule,
        weight,
        node,
        what,
        before,
        received,
        answered,
        answered_again,
        stderr,
        ..
    } = &failure.finding;
    let finding = json!({
        "rule": rule.name(), "weight": weight.name(), "source": rule.source(),
        "sentence": rule.sentence(), "node": node.to_string(), "what": what, "before": before,
        "received": received, "answered": answered, "answered_again": answered_again,
        "stderr": stderr,
    });
    match &failure.example {
        Example::Script(script, allowed) => json!({
            "failure": finding, "script": script, "file": file.map(|it| it.display().to_string()),
            "allow": (!allowed.is_empty()).then(|| allowed.to_string()),
        }),
        Example::AsIn(earlier) => json!({"failure": finding, "as_in": earlier.name}),
    }
}

impl Report {
    pub(super) const fn new(program: Program, stages: Vec<Graded>, score: Score) -> Self {
        Self { program, stages, score }
    }

    pub(super) fn passed(&self) -> usize {
        self.stages.iter().filter(|graded| graded.is_passed()).count()
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.stages.iter().flat_map(Graded::failures).map(|(failure, _)| &failure.finding)
    }

    /// Returns the first of the gravest findings, or the one that has stopped the grading.
    pub(super) fn gravest(&self) -> Option<&Finding> {
        self.findings().min_by_key(|it| (!it.rule.ends_grading(), std::cmp::Reverse(it.weight)))
    }

    pub(super) fn exit_code(&self) -> u8 {
        let is_mute = self.findings().any(|finding| finding.rule.is_of_protocol());
        if is_mute { 2 } else { u8::from(self.passed() < self.stages.len()) }
    }

    pub(super) fn text(&self) -> String {
        let stages: Vec<_> = self.stages.iter().map(|graded| graded.text(&self.program)).collect();
        let mut text = format!("{}\n\n{}\n", self.score, stages.join("\n"));
        if self.stages.iter().any(|graded| graded.is_sound() && !graded.is_passed()) {
            text.push_str("A stage that only deviates passes with --allow deviations.\n");
        }
        format!("{text}{} of {} stages passed", self.passed(), self.stages.len())
    }

    pub(super) fn json(&self) -> Value {
        let names =
            |rules: &mut dyn Iterator<Item = Rule>| rules.map(Rule::name).collect::<Vec<_>>();
        let broken = |weight| names(&mut self.score.broken(weight));
        let task = |(name, is_done): &(&str, bool)| json!({"name": name, "done": is_done});
        json!({
            "score": self.score.points(),
            "weight": self.score.weight().map(Weight::name),
            "rules": {
                "safety": broken(Weight::Safety),
                "progress": broken(Weight::Progress),
                "deviation": broken(Weight::Deviation),
                "allowed": self.score.allowed().collect::<Vec<_>>(),
            },
            "program": self.program.to_string(),
            "passed": self.passed(),
            "of": self.stages.len(),
            "stages": self.stages.iter().map(Graded::json).collect::<Vec<_>>(),
            "tasks": self.score.tasks().iter().map(task).collect::<Vec<_>>(),
        })
    }

    /// A stage that was not run fails: a build server would count a skipped one as no loss.
    pub(super) fn junit(&self) -> JUnit {
        let mut suite = JUnit::default();
        for graded in &self.stages {
            let findings: Vec<_> = graded.failures().map(|(failure, _)| &failure.finding).collect();
            let texts: Vec<_> = findings.iter().map(ToString::to_string).collect();
            let failure = match findings.first() {
                Some(first) => {
                    Some((format!("{}: {}", first.rule.name(), first.what), texts.join("\n\n")))
                }
                None if graded.is_passed() => None,
                None => {
                    Some(("not run".to_owned(), "Grading stopped at an earlier stage.".to_owned()))
                }
            };
            suite.add(graded.stage.name, graded.took, failure.as_slice());
        }
        suite
    }

    /// Returns Gradescope's `results.json`. Its tests have no points, because the score is no sum.
    pub(super) fn gradescope(&self) -> Value {
        let test = |graded: &Graded| {
            let status = if graded.is_sound() { "passed" } else { "failed" };
            json!({"name": graded.stage.title, "status": status, "output": graded.text(&self.program)})
        };
        // A student's text must not be taken for HTML.
        json!({
            "score": self.score.points(),
            "output": self.score.to_string(),
            "output_format": "text",
            "test_output_format": "text",
            "tests": self.stages.iter().map(test).collect::<Vec<_>>(),
        })
    }
}
