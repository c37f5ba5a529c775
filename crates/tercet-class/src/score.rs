//! One number for a grade, by the weights of the broken rules.

use std::collections::BTreeSet;
use std::fmt;

use crate::allowed::word;
use crate::rule::{Rule, Weight};
use crate::verdict::Verdict;

/// The percent that each rule with a deviation costs.
const DEVIATION_COST: usize = 2;

/// The score of a grade.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Score {
    stages: usize,
    /// The sum of [`Verdict::halves`].
    halves: usize,
    /// Whether a stage that was run has no points.
    has_lost_a_stage: bool,
    /// The breaches that count.
    broken: BTreeSet<(Weight, Rule)>,
    allowed: BTreeSet<(Weight, Rule)>,
}

impl Score {
    /// The points of a correct node.
    pub const MAX: usize = 100;

    /// Scores the stages of a grade. `None` is one that was not run.
    pub fn of<'a>(verdicts: impl IntoIterator<Item = Option<&'a Verdict>>) -> Self {
        let mut score = Self::default();
        for verdict in verdicts {
            score.stages += 1;
            let Some(verdict) = verdict else { continue };
            score.halves += verdict.halves();
            score.has_lost_a_stage |= verdict.halves() == 0;
            let findings = verdict.failures.iter().map(|failure| &failure.finding);
            score.broken.extend(findings.map(|finding| (finding.weight, finding.rule)));
            score.allowed.extend(&verdict.allowed);
        }
        score
    }

    /// Returns the points, of [`Self::MAX`].
    pub fn points(&self) -> usize {
        let percent = Self::MAX - DEVIATION_COST * self.broken(Weight::Deviation).count();
        let is_unsafe = self.weight() == Some(Weight::Safety);
        let divisor = 2 * self.stages.max(1) * if is_unsafe { 2 } else { 1 };
        (percent * self.halves + divisor / 2) / divisor
    }

    /// Returns the gravest weight that counts.
    pub fn weight(&self) -> Option<Weight> {
        self.broken.last().map(|(weight, _)| *weight)
    }

    /// Returns the rules that were broken with this weight, and count.
    pub fn broken(&self, weight: Weight) -> impl Iterator<Item = Rule> {
        self.broken.iter().filter(move |(it, _)| *it == weight).map(|(_, rule)| *rule)
    }

    /// Returns the breaches that were allowed, in the words of `--allow`.
    pub fn allowed(&self) -> impl Iterator<Item = String> {
        self.allowed.iter().map(|(weight, rule)| word(*rule, *weight))
    }

    /// Returns the result in a few words.
    pub fn summary(&self) -> &'static str {
        let has_allowed_harm = self.allowed.iter().any(|(weight, _)| *weight > Weight::Deviation);
        match self.weight() {
            Some(Weight::Safety) => "unsafe",
            _ if self.broken.iter().any(|(_, rule)| rule.ends_grading()) => {
                "does not run in the lab"
            }
            Some(Weight::Progress) if self.has_lost_a_stage => "does not always make progress",
            Some(Weight::Progress) => "safe and makes progress, but could stall",
            _ if has_allowed_harm => "breaks rules that are allowed",
            Some(Weight::Deviation) => "safe and makes progress, but deviates from the paper",
            None => "safe and makes progress",
        }
    }
}

/// Writes the points with the summary, and a line for the rules of each weight.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "score {} of {}: {}", self.points(), Self::MAX, self.summary())?;
        let weights = [Weight::Safety, Weight::Progress, Weight::Deviation];
        let broken = |weight| self.broken(weight).map(|rule| rule.name().to_owned()).collect();
        let allowed =
            |(weight, rule): &(Weight, Rule)| format!("{} ({})", rule.name(), weight.name());
        let allowed: Vec<_> = self.allowed.iter().map(allowed).collect();
        let lists = weights.map(|weight| (weight.name(), broken(weight)));
        for (label, names) in lists.into_iter().chain([("allowed", allowed)]) {
            if !names.is_empty() {
                write!(f, "\n  {:<10} {}", format!("{label}:"), names.join(", "))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::STAGES;

    fn deviations() -> impl Iterator<Item = (Weight, Rule)> {
        let can_deviate = |rule: &&Rule| rule.weights().contains(&Weight::Deviation);
        Rule::ALL.iter().filter(can_deviate).map(|rule| (Weight::Deviation, *rule))
    }

    fn points(stages: usize, halves: usize, deviating: usize, failure: Option<Weight>) -> usize {
        let failure = failure.map(|weight| (weight, Rule::FollowCommit));
        let broken = deviations().take(deviating).chain(failure).collect();
        Score { stages, halves, broken, ..Score::default() }.points()
    }

    #[test]
    fn the_best_unsafe_node_stands_below_the_worst_that_is_safe_and_makes_progress() {
        for stages in 1..=STAGES.len() {
            let best_unsafe = points(stages, 2 * (stages - 1), 0, Some(Weight::Safety));
            let worst_safe = points(stages, stages, usize::MAX, Some(Weight::Progress));
            assert!(best_unsafe < worst_safe, "{stages}");
        }
    }

    #[test]
    fn the_figures_of_the_manual() {
        assert_eq!(points(7, 14, 0, None), 100);
        assert_eq!(points(7, 14, 1, None), 98);
        assert_eq!(points(7, 14, usize::MAX, None), 92);
        assert_eq!(points(7, 7, usize::MAX, Some(Weight::Progress)), 46);
        assert_eq!(points(7, 12, 0, Some(Weight::Safety)), 43);
        assert_eq!(points(7, 0, 0, Some(Weight::Progress)), 0);
    }
}
