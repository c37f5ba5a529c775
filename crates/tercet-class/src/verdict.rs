//! The result of one stage of a grade.

use std::collections::BTreeSet;

use crate::allowed::Allowed;
use crate::finding::Finding;
use crate::rule::{Rule, Weight};
use crate::stages::Stage;

/// The result of a stage.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The number of scripts that were run.
    pub scripts: usize,
    /// The broken rules that count, in the order in which they were broken.
    pub failures: Vec<Failure>,
    /// The broken rules that are allowed.
    pub allowed: BTreeSet<(Weight, Rule)>,
    /// Whether a failure that counts has ended a script.
    pub(crate) has_stopped: bool,
    /// Whether a node has led. The scripts of elections do not demand that at their end.
    pub(crate) has_led: bool,
}

/// A broken rule, and where to see it.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The rule, with the evidence.
    pub finding: Finding,
    /// The script that breaks it.
    pub example: Example,
}

/// A script that breaks a rule.
#[derive(Clone, Debug)]
pub enum Example {
    /// The text of a short `.lab` file, and the rules that it breaks before this one.
    Script(String, Allowed),
    /// This earlier stage has one.
    AsIn(Stage),
}

impl Verdict {
    /// Returns the verdict on a program that cannot be run.
    pub fn unrunnable(finding: Finding) -> Self {
        let example = Example::Script(String::new(), Allowed::default());
        Self { failures: vec![Failure { finding, example }], ..Self::default() }
    }

    /// Returns the gravest weight that counts.
    pub fn weight(&self) -> Option<Weight> {
        self.findings().map(|finding| finding.weight).max()
    }

    /// Returns whether the program was safe and made progress, with or without deviations.
    pub fn is_sound(&self) -> bool {
        self.weight() <= Some(Weight::Deviation)
    }

    /// Returns whether the program broke a rule of progress, and yet made progress in every script.
    pub fn only_could_stall(&self) -> bool {
        !self.is_sound() && self.has_led && !self.has_stopped && !self.is_final()
    }

    /// Returns whether grading stops here: further runs would be slow, or mean nothing.
    pub fn ends_grading(&self) -> bool {
        self.findings().any(|finding| finding.rule.ends_grading())
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.failures.iter().map(|failure| &failure.finding)
    }

    /// Returns whether a finding would add nothing. Later stalls mostly follow from the first.
    pub(crate) fn knows(&self, new: &Finding) -> bool {
        let is_stall = |it: &Finding| it.weight == Weight::Progress && it.rule.is_of_raft();
        self.findings()
            .any(|old| old.includes(new.rule, new.weight) || (is_stall(old) && is_stall(new)))
    }

    /// Returns whether the stage ends here.
    pub(crate) fn is_final(&self) -> bool {
        self.findings().any(|it| it.weight == Weight::Safety || !it.rule.is_of_raft())
    }
}
