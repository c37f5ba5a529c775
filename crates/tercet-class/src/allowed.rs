//! The rules that a node may break: `--allow`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use crate::finding::Finding;
use crate::rule::{Rule, Weight};

/// The word for all deviations.
const DEVIATIONS: &str = "deviations";

/// Breaches that do not count. A run goes on after them, if it can: Raft promises nothing after an
/// unsafe answer.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Allowed {
    deviations: bool,
    /// The gravest weight that each rule may have.
    rules: BTreeMap<Rule, Weight>,
}

impl Allowed {
    /// Returns the words that [`Self::named`] knows.
    pub fn names() -> impl Iterator<Item = &'static str> {
        static WORDS: LazyLock<Vec<String>> =
            LazyLock::new(|| breaches().map(|(rule, weight)| word(rule, weight)).collect());
        [DEVIATIONS].into_iter().chain(WORDS.iter().map(String::as_str))
    }

    /// Allows what these words name.
    pub fn named(names: &[String]) -> Self {
        let has = |name: &str| names.iter().any(|it| it.eq_ignore_ascii_case(name));
        let rules = breaches().filter(|(rule, weight)| has(&word(*rule, *weight))).collect();
        Self { deviations: has(DEVIATIONS), rules }
    }

    pub(crate) fn all() -> Self {
        Self { deviations: true, rules: breaches().collect() }
    }

    /// Allows the earlier findings of a run, so that it ends at `last`.
    pub(crate) fn before<'a>(last: &Finding, earlier: impl Iterator<Item = &'a Finding>) -> Self {
        let mut allowed = Self::default();
        for finding in earlier {
            if finding.weight == Weight::Deviation && last.weight > Weight::Deviation {
                allowed.deviations = true;
            } else {
                let gravest = allowed.rules.entry(finding.rule).or_insert(finding.weight);
                *gravest = finding.weight.max(*gravest);
            }
        }
        allowed
    }

    pub(crate) fn covers(&self, rule: Rule, weight: Weight) -> bool {
        self.rules.get(&rule) >= Some(&weight) || (self.deviations && weight == Weight::Deviation)
    }

    /// Returns whether every breach counts.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Returns each rule of Raft with each of its weights, the gravest last.
fn breaches() -> impl Iterator<Item = (Rule, Weight)> {
    let rules = Rule::ALL.iter().copied().filter(|rule| rule.is_of_raft());
    rules.flat_map(|rule| rule.weights().iter().rev().map(move |weight| (rule, *weight)))
}

/// Returns the word that allows a breach. A rule's name alone allows only its mildest weight, so that
/// nobody forgives an unsafe answer along with a deviation.
pub(crate) fn word(rule: Rule, weight: Weight) -> String {
    if rule.weights().last() == Some(&weight) {
        rule.name().to_owned()
    } else {
        format!("{}:{}", rule.name(), weight.name())
    }
}

/// Writes the value of `--allow`.
impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.rules.iter().map(|(rule, weight)| word(*rule, *weight));
        let names: Vec<_> =
            self.deviations.then(|| DEVIATIONS.to_owned()).into_iter().chain(rules).collect();
        f.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_allows_only_the_mildest_breach() {
        for (word, expected) in [
            ("ignore-old-term", [false, false, true]),
            ("ignore-old-term:progress", [false, true, true]),
            ("ignore-old-term:safety", [true, true, true]),
        ] {
            let (allowed, rule) = (Allowed::named(&[word.to_owned()]), Rule::IgnoreOldTerm);
            let covered: Vec<_> =
                rule.weights().iter().map(|it| allowed.covers(rule, *it)).collect();
            assert_eq!(covered, expected);
            assert_eq!(allowed.to_string(), word);
        }
    }
}
