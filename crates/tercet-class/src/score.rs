//! One number for a grade, in which each mistake counts once.
//!
//! The gravest breach decides the [`Standing`], in however many stages it shows. Each further rule
//! costs a little. A node that does not work gets that only for the [tasks](crate::Task) that it does.

use std::collections::BTreeSet;
use std::fmt;

use crate::allowed::word;
use crate::rule::{Rule, Weight};
use crate::verdict::Verdict;

/// The points that each rule with a deviation costs.
const DEVIATION_COST: usize = 2;
/// The points that each rule of safety or progress costs, after the first.
const RULE_COST: usize = 5;
/// The most points that rules cost within a standing. Two tasks of any node are then worth more than
/// one task, which is all that a node does that stores nothing.
const COST_MAX: usize = 15;

/// The gravest thing that a node does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Standing {
    /// It is safe and makes progress, with or without deviations.
    Sound,
    /// It breaks a rule of progress, and yet every script ends with all values committed.
    CouldStall,
    Stalls,
    Unsafe,
    /// It has stopped the grading, so it may be unsafe in any number of ways.
    Stopped,
}

/// The score of a grade.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Score {
    /// Whether the node was unsafe or stalled in a stage.
    has_lost_a_stage: bool,
    /// The breaches that count.
    broken: BTreeSet<(Weight, Rule)>,
    allowed: BTreeSet<(Weight, Rule)>,
    /// The name of each task, and whether it is done. It is empty if no task was tried.
    tasks: Vec<(&'static str, bool)>,
}

impl Score {
    /// The points of a correct node.
    pub const MAX: usize = 100;

    /// Scores the stages of a grade. `None` is one that was not run.
    pub fn of<'a>(verdicts: impl IntoIterator<Item = Option<&'a Verdict>>) -> Self {
        let mut score = Self::default();
        for verdict in verdicts.into_iter().flatten() {
            score.has_lost_a_stage |= !verdict.is_sound() && !verdict.only_could_stall();
            let findings = verdict.failures.iter().map(|failure| &failure.finding);
            score.broken.extend(findings.map(|finding| (finding.weight, finding.rule)));
            score.allowed.extend(&verdict.allowed);
        }
        score
    }

    pub(crate) fn with_tasks(self, tasks: impl Iterator<Item = (&'static str, bool)>) -> Self {
        Self { tasks: tasks.collect(), ..self }
    }

    fn standing(&self) -> Standing {
        match self.weight() {
            _ if self.broken.iter().any(|(_, rule)| rule.ends_grading()) => Standing::Stopped,
            Some(Weight::Safety) => Standing::Unsafe,
            Some(Weight::Progress) if self.has_lost_a_stage => Standing::Stalls,
            Some(Weight::Progress) => Standing::CouldStall,
            Some(Weight::Deviation) | None => Standing::Sound,
        }
    }

    /// Returns whether the node was safe and made progress in every script.
    pub(crate) fn works(&self) -> bool {
        matches!(self.standing(), Standing::Sound | Standing::CouldStall)
    }

    /// Returns the points, of [`Self::MAX`].
    pub fn points(&self) -> usize {
        let points = match self.standing() {
            Standing::Sound => Self::MAX - self.cost(),
            Standing::CouldStall => 90 - self.cost(),
            Standing::Stalls => 65 - self.cost(),
            Standing::Unsafe => 50 - self.cost(),
            Standing::Stopped => 50 - COST_MAX,
        };
        if self.works() {
            return points;
        }
        let done = self.tasks.iter().filter(|(_, is_done)| *is_done).count();
        let all = self.tasks.len().max(1);
        (points * done + all / 2) / all
    }

    /// Returns what the rules cost beyond the standing. A rule counts once, at its gravest weight.
    fn cost(&self) -> usize {
        // These two name only the effect of a mistake. Any other rule names its cause.
        let is_cause = |rule: &Rule| !matches!(rule, Rule::Safety | Rule::Progress);
        let grave = self.broken(Weight::Safety).chain(self.broken(Weight::Progress));
        let grave: BTreeSet<Rule> = grave.filter(is_cause).collect();
        let deviations = self.broken(Weight::Deviation).filter(|rule| !grave.contains(rule));
        let cost = RULE_COST * grave.len().saturating_sub(1) + DEVIATION_COST * deviations.count();
        cost.min(COST_MAX)
    }

    /// Returns the name of each task that was tried, and whether it is done.
    pub fn tasks(&self) -> &[(&'static str, bool)] {
        &self.tasks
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

/// Writes the points with the summary. Lines follow for the rules of each weight, and the tasks that
/// are not done.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "score {} of {}: {}", self.points(), Self::MAX, self.summary())?;
        let weights = [Weight::Safety, Weight::Progress, Weight::Deviation];
        let broken = |weight| self.broken(weight).map(|rule| rule.name().to_owned()).collect();
        let allowed =
            |(weight, rule): &(Weight, Rule)| format!("{} ({})", rule.name(), weight.name());
        let allowed: Vec<_> = self.allowed.iter().map(allowed).collect();
        let lists = weights.map(|weight| (weight.name(), broken(weight)));
        let undone = self.tasks.iter().filter(|(_, is_done)| !is_done);
        let undone = undone.map(|(name, _)| (*name).to_owned()).collect();
        let others = [("allowed", allowed), ("cannot", undone)];
        for (label, names) in lists.into_iter().chain(others) {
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

    /// Returns the points of a node that breaks these rules, and does `done` of `all` tasks.
    fn score(broken: &[(Weight, Rule)], stalls: bool, (done, all): (usize, usize)) -> usize {
        let broken = broken.iter().copied().collect();
        let score = Score { broken, has_lost_a_stage: stalls, ..Score::default() };
        score.with_tasks((0..all).map(|task| ("", task < done))).points()
    }

    /// Returns every breach of Raft up to a weight.
    fn all_up_to(gravest: Weight) -> Vec<(Weight, Rule)> {
        let rules = Rule::ALL.iter().filter(|rule| rule.is_of_raft());
        let all = rules.flat_map(|rule| rule.weights().iter().map(|weight| (*weight, *rule)));
        all.filter(|(weight, _)| *weight <= gravest).collect()
    }

    const UNSAFE: (Weight, Rule) = (Weight::Safety, Rule::FollowCommit);
    const SLOW: (Weight, Rule) = (Weight::Progress, Rule::FollowCommit);
    const STUCK: (Weight, Rule) = (Weight::Progress, Rule::Progress);
    const HANGS: (Weight, Rule) = (Weight::Progress, Rule::EndlessLoop);

    #[test]
    fn a_node_that_stores_ranks_above_one_that_does_not_and_below_one_that_works() {
        let worst_that_works = score(&all_up_to(Weight::Progress), false, (0, 0));
        for all in 3..=5 {
            let best_that_stores_nothing = score(&[STUCK], true, (1, all));
            for broken in [&[UNSAFE][..], &[SLOW], &[HANGS], &all_up_to(Weight::Safety)] {
                assert!(score(broken, true, (2, all)) > best_that_stores_nothing, "{broken:?}");
                assert!(score(broken, true, (all, all)) < worst_that_works, "{broken:?}");
            }
        }
    }

    #[test]
    fn the_figures_of_the_manual() {
        for (broken, stalls, done, points) in [
            (&[][..], false, 0, 100),
            (&all_up_to(Weight::Deviation), false, 0, 92),
            (&[SLOW], false, 0, 90),
            (&all_up_to(Weight::Progress), false, 0, 75),
            (&[SLOW], true, 5, 65),
            (&all_up_to(Weight::Progress), true, 5, 50),
            (&[UNSAFE], true, 5, 50),
            (&[UNSAFE, SLOW, STUCK], true, 5, 50),
            (&[UNSAFE, (Weight::Safety, Rule::OneVote)], true, 5, 45),
            (&all_up_to(Weight::Safety), true, 5, 35),
            (&[UNSAFE, HANGS], true, 5, 35),
            (&[STUCK], true, 1, 13),
            (&[HANGS], true, 1, 7),
            (&[HANGS], true, 0, 0),
        ] {
            assert_eq!(score(broken, stalls, (done, 5)), points, "{broken:?}");
        }
    }
}
