//! The record of a run, and the finding for a failure that no single answer shows.

use std::collections::BTreeMap;
use std::rc::Rc;

use tercet_lab::Report;
use tercet_lab::backend::NodeView;
use tercet_raft::NodeId;

use crate::allowed::Allowed;
use crate::finding::{Breach, Finding, breach};
use crate::protocol::{Exchange, Input};
use crate::rule::Rule;

#[derive(Debug, Default)]
pub(crate) struct Record {
    /// The breaches after which the run goes on.
    pub(crate) allowed: Allowed,
    /// The first of those for each rule and weight, with the number of its exchange.
    pub(crate) notes: Vec<(Finding, usize)>,
    /// The broken rule that has ended the run.
    pub(crate) finding: Option<Finding>,
    /// All exchanges, if they are wanted.
    pub(crate) exchanges: Option<Vec<Rc<Exchange>>>,
    /// The last exchange of each node, apart from heartbeats.
    last: BTreeMap<NodeId, Rc<Exchange>>,
}

impl Record {
    pub(crate) fn new(allowed: &Allowed) -> Self {
        Self { allowed: allowed.clone(), ..Self::default() }
    }

    pub(crate) fn of_all_exchanges(allowed: &Allowed) -> Self {
        Self { exchanges: Some(Vec::new()), ..Self::new(allowed) }
    }

    /// Keeps an allowed breach, unless an earlier one says as much. Returns whether it is new.
    pub(crate) fn note_breach(&mut self, exchange: &Exchange, breach: Breach) -> bool {
        if self.notes.iter().any(|(note, _)| note.includes(breach.rule, breach.weight)) {
            return false;
        }
        let count = self.exchanges.as_ref().map_or(0, Vec::len);
        self.notes.push((Finding::about(exchange, breach), count));
        true
    }

    pub(crate) fn note(&mut self, exchange: &Rc<Exchange>) {
        if let Some(exchanges) = &mut self.exchanges {
            exchanges.push(Rc::clone(exchange));
        }
        if !matches!(exchange.input, Input::Heartbeat) {
            self.last.insert(exchange.node, Rc::clone(exchange));
        }
    }

    /// Returns what the runner has found in a script that any correct node passes.
    pub(crate) fn explain(&self, report: &Report) -> Option<Finding> {
        if let Some((_, violation)) = report.violations.first() {
            let last = self.last.values().max_by_key(|exchange| exchange.number)?;
            let what = format!("{}: {}.", violation.invariant, violation.facts);
            return Some(Finding { what, ..Finding::about(last, breach(Rule::Safety, "")) });
        }
        let failure = report.failures.first()?;
        let leader =
            failure.views.iter().filter(|view| view.is_leader()).max_by_key(|view| view.term);
        let lags = |view: &&NodeView| {
            leader.is_some_and(|it| (view.commit, &view.log) != (it.last(), &it.log))
        };
        let stuck = failure.views.iter().find(lags).or(leader).or(failure.views.first())?;
        let NodeView { role, commit, node, .. } = stuck;
        let fact = format!(
            "is {role}, has committed {commit} of its {} entries, and gets no further, though all faults have ended ({})",
            stuck.last(),
            failure.found
        );
        Some(Finding::about(self.last.get(node)?, breach(Rule::Progress, fact)))
    }
}
