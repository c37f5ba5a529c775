//! The rules that a node may break: `--allow`.

use std::collections::BTreeSet;
use std::fmt;

use crate::finding::Finding;
use crate::rule::{Rule, Weight};

/// The word for all deviations.
const DEVIATIONS: &str = "deviations";

/// Breaches that do not count. A run goes on after them, if it can: Raft promises nothing after an
/// unsafe answer.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Allowed {
    deviations: bool,
    rules: BTreeSet<Rule>,
}

impl Allowed {
    /// Returns the words that [`Self::named`] knows.
    pub fn names() -> impl Iterator<Item = &'static str> {
        [DEVIATIONS].into_iter().chain(rules_of_raft().map(Rule::name))
    }

    /// Allows what these words name.
    pub fn named(names: &[String]) -> Self {
        let has = |name: &str| names.iter().any(|it| it.eq_ignore_ascii_case(name));
        let rules = rules_of_raft().filter(|rule| has(rule.name())).collect();
        Self { deviations: has(DEVIATIONS), rules }
    }

    pub(crate) fn all() -> Self {
        Self { deviations: true, rules: rules_of_raft().collect() }
    }

    /// Allows the earlier findings of a run, so that it ends at `last`.
    pub(crate) fn before<'a>(last: &Finding, earlier: impl Iterator<Item = &'a Finding>) -> Self {
        let mut allowed = Self::default();
        for finding in earlier {
            if finding.weight == Weight::Deviation && last.weight > Weight::Deviation {
                allowed.deviations = true;
            } else {
                allowed.rules.insert(finding.rule);
            }
        }
        allowed
    }

    pub(crate) fn covers(&self, rule: Rule, weight: Weight) -> bool {
        self.rules.contains(&rule) || (self.deviations && weight == Weight::Deviation)
    }

    /// Returns whether every breach counts.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn rules_of_raft() -> impl Iterator<Item = Rule> {
    Rule::ALL.iter().copied().filter(|rule| rule.is_of_raft())
}

/// Writes the value of `--allow`.
impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.rules.iter().map(|rule| rule.name());
        let names: Vec<_> =
            self.deviations.then_some(DEVIATIONS).into_iter().chain(rules).collect();
        f.write_str(&names.join(","))
    }
}
