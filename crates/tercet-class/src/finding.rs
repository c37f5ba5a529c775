//! A broken rule with its evidence, and the text that tells it.

use std::fmt;

use tercet_lab::trace::InputPlace;
use tercet_raft::NodeId;
use tercet_text::visible;

use crate::protocol::{Exchange, Input};
use crate::rule::{Rule, Weight};

/// The most characters of a program's text in a sentence.
const QUOTED_MAX: usize = 80;
/// The most characters in a line of evidence.
const LINE_MAX: usize = 2000;

/// A rule, and what a node did against it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Breach {
    pub(crate) rule: Rule,
    pub(crate) weight: Weight,
    /// A sentence without its subject, which is the node, and without a full stop.
    pub(crate) fact: String,
}

/// Returns a breach with the gravest weight of its rule.
pub(crate) fn breach(rule: Rule, fact: impl Into<String>) -> Breach {
    Breach { rule, weight: rule.weights()[0], fact: fact.into() }
}

impl Breach {
    pub(crate) fn with_weight(self, weight: Weight) -> Self {
        assert!(self.rule.weights().contains(&weight), "{:?} lacks {weight:?}", self.rule);
        Self { weight, ..self }
    }
}

/// Returns a program's text for use in a sentence.
pub(crate) fn quoted(text: &str) -> String {
    format!("`{}`", shortened(text, QUOTED_MAX))
}

/// Returns text on one line, with at most about `most` characters.
pub(crate) fn shortened(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", visible(&text[..end])),
        None => visible(text).into_owned(),
    }
}

/// A rule that a node broke, with the input and the answer that show it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The rule.
    pub rule: Rule,
    /// How much this breach of it matters.
    pub weight: Weight,
    /// The node.
    pub node: NodeId,
    /// The action of the node, as a sentence.
    pub what: String,
    /// The state of the node before the input, as JSON, unless the input is `start`.
    pub before: Option<String>,
    /// The input, if the program got one.
    pub received: Option<String>,
    /// The answer, if there was one.
    pub answered: Option<String>,
    /// The answer of another run to the same inputs, if it differs.
    pub answered_again: Option<String>,
    /// The lines that the program wrote to standard error after the input.
    pub stderr: Vec<String>,
    /// Where the input stands in the trace, if the run is recorded.
    pub(crate) place: Option<InputPlace>,
}

impl Finding {
    /// Creates a finding without evidence.
    pub(crate) fn new(node: NodeId, breach: Breach) -> Self {
        Self {
            rule: breach.rule,
            weight: breach.weight,
            node,
            what: format!("{node} {}.", breach.fact),
            before: None,
            received: None,
            answered: None,
            answered_again: None,
            stderr: Vec::new(),
            place: None,
        }
    }

    /// Returns whether this finding says all that a breach with that rule and weight would.
    pub(crate) fn includes(&self, rule: Rule, weight: Weight) -> bool {
        self.rule == rule && self.weight >= weight
    }

    /// Creates a finding about an exchange.
    pub(crate) fn about(exchange: &Exchange, breach: Breach) -> Self {
        let is_start = matches!(exchange.input, Input::Start { .. });
        Self {
            before: (!is_start).then(|| exchange.before.to_string()),
            received: Some(exchange.input.line(exchange.node)),
            answered: Some(exchange.line.trim_end().to_owned()),
            stderr: exchange.stderr.clone(),
            place: exchange.place,
            ..Self::new(exchange.node, breach)
        }
    }
}

/// Writes what happened, the rule, and the evidence, each on lines of its own.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = self.rule;
        write!(f, "{}\nRule {} ({}): {}", self.what, rule.name(), rule.source(), rule.sentence())?;
        let evidence = [
            ("before", &self.before),
            ("received", &self.received),
            ("answered", &self.answered),
            ("and then", &self.answered_again),
        ];
        let evidence =
            evidence.into_iter().filter_map(|(label, line)| Some((label, line.as_ref()?)));
        for (label, line) in evidence.chain(self.stderr.iter().map(|line| ("stderr", line))) {
            write!(f, "\n{label:<8} {}", shortened(line, LINE_MAX))?;
        }
        Ok(())
    }
}
