//! Checks the safety properties of Figure 3 of the Raft paper, and the promises to clients.
//!
//! The checker sees only the states that the runner passes to it. A violation between two of these
//! states can go unnoticed.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::observer::{Observer, check_append_only, check_log_matching};
use tercet_raft::{Index, Invariant, NodeId, Term, Violation};

use crate::backend::{NodeView, ViewContent, ViewEntry};

/// The states that were observed so far, and the violations in them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checker {
    observer: Observer,
    /// The committed entries by index, each with the node that first reported it.
    committed: BTreeMap<u64, (ViewEntry, NodeId)>,
    nodes: BTreeMap<NodeId, NodeView>,
    violations: Vec<Violation>,
    /// The values that clients know to be committed, by request id.
    acknowledged: BTreeMap<u128, String>,
    /// The requests that clients sent under more than one id: the ids of each.
    repeated: Vec<BTreeSet<u128>>,
}

impl Checker {
    /// Returns the violations so far, in the order in which they were seen.
    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns whether a request is known to be committed.
    pub(crate) fn is_committed(&self, id: u128) -> bool {
        self.committed.values().any(|(entry, ..)| request_of(entry) == Some(id))
    }

    /// Returns whether the log of any node, running or not, holds the request at an index where no
    /// committed entry is known.
    pub(crate) fn is_pending(&self, id: u128) -> bool {
        let holds = |view: &NodeView| {
            view.entries().any(|(index, entry)| {
                request_of(entry) == Some(id) && !self.committed.contains_key(&index)
            })
        };
        self.nodes.values().any(holds)
    }

    fn violated(&mut self, invariant: Invariant, facts: String) {
        // Only the first violation of an invariant is kept: later ones are mostly its consequences.
        if !self.violations.iter().any(|known| known.invariant == invariant) {
            self.violations.push(Violation::new(invariant, facts));
        }
    }

    /// Checks a new state of a node.
    pub(crate) fn observe(&mut self, view: &NodeView) {
        let before = self.nodes.insert(view.node, view.clone());
        let before = before.as_ref().filter(|before| before.up);
        let from = before.map_or(0, |before| before.commit);
        let broken: Vec<Violation> = self.check_terms(view, before, from);
        for Violation { invariant, facts } in broken {
            self.violated(invariant, facts);
        }
        self.check_contents(view, from);
        self.check_repeated();
    }

    /// Checks the properties of Figure 3 for which the terms of the entries are enough.
    fn check_terms(
        &mut self,
        view: &NodeView,
        before: Option<&NodeView>,
        from: u64,
    ) -> Vec<Violation> {
        let (node, term, log) = (view.node, Term(view.term), |index| term_at(view, index));
        let trimmed = view.base;
        let mut results = Vec::new();
        if view.is_leader() {
            let led = before.filter(|before| before.is_leader() && before.term == view.term);
            results.push(match led {
                Some(led) => {
                    // Entries that are trimmed by now count as equal.
                    let or_trimmed = |view, index: Index| {
                        if index.0 <= trimmed { Some(Term(0)) } else { term_at(view, index) }
                    };
                    let before = |index| or_trimmed(led, index);
                    check_append_only(node, &before, &|index| or_trimmed(view, index))
                }
                None => self.observer.observe_leader(node, term, &log),
            });
        }
        let commit = (Index(from), Index(view.commit));
        results.push(self.observer.observe_commit(node, term, commit, &log));
        for other in self.nodes.values() {
            let other_log = |index| term_at(other, index);
            let from = Index(view.base.max(other.base) + 1);
            results.push(check_log_matching((node, &log), (other.node, &other_log), from));
            if other.is_leader() {
                let term = Term(other.term);
                results.push(self.observer.check_leader(other.node, term, &other_log));
            }
        }
        results.into_iter().filter_map(Result::err).collect()
    }

    /// Checks that entries with the same index and term have the same content. Corrupt entries are
    /// skipped.
    fn check_contents(&mut self, view: &NodeView, from: u64) {
        let differ = |one: &ViewEntry, other: &ViewEntry| {
            let can_be_read = |entry: &ViewEntry| entry.content != ViewContent::Damaged;
            one.term == other.term
                && can_be_read(one)
                && can_be_read(other)
                && one.content != other.content
        };
        let mut broken = Vec::new();
        for index in from + 1..=view.commit {
            let Some(entry) = view.at(index) else { continue };
            let (known, first) =
                self.committed.entry(index).or_insert_with(|| (entry.clone(), view.node));
            if known.content == ViewContent::Damaged {
                known.content.clone_from(&entry.content);
            }
            if differ(known, entry) {
                let node = view.node;
                let facts = format!("{first} committed {known} at {index}, and {node} {entry}");
                broken.push((Invariant::StateMachineSafety, facts));
            }
        }
        for other in self.nodes.values() {
            let mut pairs =
                view.entries().filter_map(|(index, one)| Some((index, one, other.at(index)?)));
            if let Some((index, one, two)) = pairs.find(|(_, one, two)| differ(one, two)) {
                let facts =
                    format!("{} has {one} at {index}, and {} has {two}", view.node, other.node);
                broken.push((Invariant::LogMatching, facts));
            }
        }
        for (invariant, facts) in broken {
            self.violated(invariant, facts);
        }
    }

    /// Checks that a request that was sent under several ids is committed at most once.
    fn check_repeated(&mut self) {
        for ids in self.repeated.clone() {
            let is_one = |entry: &ViewEntry| request_of(entry).is_some_and(|id| ids.contains(&id));
            let times = self.committed.values().filter(|(entry, _)| is_one(entry)).count();
            if times > 1 {
                let facts = format!("one request of a client is in the log {times} times");
                self.violated(Invariant::Linearizability, facts);
            }
        }
    }

    // --- clients ---

    /// Records that a client got the answer "committed" for a value, and checks the entry at that
    /// index.
    pub(crate) fn acknowledge(&mut self, id: u128, value: &str, index: u64) {
        self.acknowledged.insert(id, value.to_owned());
        if let Some((entry, knew)) = self.committed.get(&index)
            && entry.content != ViewContent::Damaged
            && request_of(entry) != Some(id)
        {
            let facts = format!(
                "a client was told that {value} is committed at {index}, where {knew} has {entry}"
            );
            self.violated(Invariant::Linearizability, facts);
        }
    }

    /// Records that two ids stand for the same request of a client.
    pub(crate) fn repeat(&mut self, first: u128, again: u128) {
        if let Some(ids) = self.repeated.iter_mut().find(|ids| ids.contains(&first)) {
            ids.insert(again);
        } else {
            self.repeated.push(BTreeSet::from([first, again]));
        }
    }

    /// Returns the values that a read that begins at this moment must return: all that were
    /// acknowledged.
    pub(crate) fn acknowledged_values(&self) -> BTreeSet<String> {
        self.acknowledged.values().cloned().collect()
    }

    /// Checks the result of a read. `owed` holds the values that were acknowledged when it began. Values
    /// that are trimmed may be missing.
    pub(crate) fn check_read(&mut self, values: &[String], owed: &BTreeSet<String>) {
        let base = self.nodes.values().map(|view| view.base).max().unwrap_or(0);
        let is_trimmed = |wanted: &String| {
            let mut trimmed = self.committed.range(..=base).map(|(_, (entry, _))| &entry.content);
            trimmed.any(
                |content| matches!(content, ViewContent::Value { value, .. } if value == wanted),
            )
        };
        let lacks = owed.iter().find(|value| !values.contains(value) && !is_trimmed(value));
        if let Some(value) = lacks {
            let facts = format!(
                "{value} had been acknowledged when a read began that returned only: {}",
                values.join(" ")
            );
            self.violated(Invariant::Linearizability, facts);
        }
    }

    /// Checks that no acknowledged value is lost. Call this at the end, when all nodes agree.
    pub(crate) fn check_end(&mut self) {
        let lost: Vec<String> = self
            .acknowledged
            .iter()
            .filter(|(id, _)| !self.is_committed(**id))
            .map(|(_, value)| value.clone())
            .collect();
        if !lost.is_empty() {
            let facts = format!("acknowledged, and lost: {}", lost.join(" "));
            self.violated(Invariant::Linearizability, facts);
        }
    }
}

fn term_at(view: &NodeView, index: Index) -> Option<Term> {
    view.at(index.0).map(|entry| Term(entry.term))
}

fn request_of(entry: &ViewEntry) -> Option<u128> {
    match &entry.content {
        ViewContent::Value { request_id, .. } => Some(*request_id),
        ViewContent::Noop
        | ViewContent::Session
        | ViewContent::Appends(_)
        | ViewContent::Readmit(_)
        | ViewContent::Member(..)
        | ViewContent::Damaged => None,
    }
}
