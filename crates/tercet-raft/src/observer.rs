//! An observer that checks the safety properties of Raft (Figure 3 of the paper). It remembers the
//! leader of each term and each committed entry, and compares the logs that it is shown with those.
//!
//! The observer sees all nodes at once, which no node can do. It therefore runs in the model check,
//! the simulator, the lab and the tests of this crate, but not in a server. `invariants.rs` has the
//! checks that a node can do alone.

use std::collections::BTreeMap;

use crate::types::{Index, NodeId, Term};
pub use crate::violation::{Invariant, Violation, require};

/// A log as the observer reads it: the term at an index, or `None` outside of the log.
pub type TermAt<'a> = &'a dyn Fn(Index) -> Option<Term>;

/// A committed entry as the observer remembers it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CommittedEntry {
    /// The entry's term.
    pub term: Term,
    /// The term of the node that first reported the entry as committed.
    pub known_in: Term,
}

/// An observer of a whole cluster. It checks the properties of Figure 3 on the states that it is
/// shown.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Observer {
    /// The first known leader of each term.
    pub leaders: BTreeMap<Term, NodeId>,
    /// The entries that a node has reported as committed.
    pub committed: BTreeMap<Index, CommittedEntry>,
}

impl Observer {
    /// Records that `node` became the leader of `term`, and checks its log.
    ///
    /// # Errors
    /// The term has another leader, or the log lacks a committed entry.
    pub fn observe_leader(
        &mut self,
        node: NodeId,
        term: Term,
        log: TermAt<'_>,
    ) -> Result<(), Violation> {
        let first = *self.leaders.entry(term).or_insert(node);
        if first != node {
            let facts = format!("{first} and {node} both lead in term {term}");
            return Err(Violation::new(Invariant::ElectionSafety, facts));
        }
        self.check_leader(node, term, log)
    }

    /// Checks that the log of `node`, the leader of `term`, has every entry that was committed
    /// earlier. This check must be repeated when entries are reported as committed later on.
    ///
    /// # Errors
    /// The log lacks an entry that was committed in an earlier term.
    pub fn check_leader(&self, node: NodeId, term: Term, log: TermAt<'_>) -> Result<(), Violation> {
        let mut has_later = false;
        for (index, CommittedEntry { term: committed, known_in }) in self.committed.iter().rev() {
            let found = log(*index);
            if found.is_none() && has_later {
                // A log has no gaps, so this entry and those before it were trimmed.
                break;
            }
            has_later |= found.is_some();
            if *known_in < term && found != Some(*committed) {
                let facts = format!(
                    "{node} leads in term {term} without entry {index}@{committed}, which was \
                     committed in term {known_in}"
                );
                return Err(Violation::new(Invariant::LeaderCompleteness, facts));
            }
        }
        Ok(())
    }

    /// Records that `node` reports its entries after `from` and up to `to` as committed. `term` is
    /// the term of the node.
    ///
    /// # Errors
    /// Another entry was committed at one of these indexes.
    pub fn observe_commit(
        &mut self,
        node: NodeId,
        term: Term,
        (from, to): (Index, Index),
        log: TermAt<'_>,
    ) -> Result<(), Violation> {
        let mut result = Ok(());
        for index in (from.0 + 1..=to.0).map(Index) {
            let Some(found) = log(index) else { continue };
            let entry = CommittedEntry { term: found, known_in: term };
            let known = self.committed.entry(index).or_insert(entry).term;
            if known != found && result.is_ok() {
                let facts = format!(
                    "{node} has committed {index}@{found}, and {index}@{known} was committed before"
                );
                result = Err(Violation::new(Invariant::StateMachineSafety, facts));
            }
        }
        result
    }
}

/// Checks Log Matching for the logs of two nodes, from an index on that both logs reach back to.
///
/// # Errors
/// The logs differ at an index, and have the same term at a later one.
pub fn check_log_matching(
    (one, log): (NodeId, TermAt<'_>),
    (other, other_log): (NodeId, TermAt<'_>),
    from: Index,
) -> Result<(), Violation> {
    let mut difference = None;
    for index in from.0.. {
        let (Some(term), Some(other_term)) = (log(Index(index)), other_log(Index(index))) else {
            break;
        };
        match difference {
            None if term != other_term => difference = Some(index),
            Some(first) if term == other_term => {
                let facts =
                    format!("{one} and {other} have the same entry {index} and differ at {first}");
                return Err(Violation::new(Invariant::LogMatching, facts));
            }
            None | Some(_) => {}
        }
    }
    Ok(())
}

/// Checks Leader Append-Only for the log of a leader before and after a step.
///
/// # Errors
/// An entry was removed or replaced.
pub fn check_append_only(
    leader: NodeId,
    before: TermAt<'_>,
    after: TermAt<'_>,
) -> Result<(), Violation> {
    let entries = (1..).map(Index).map_while(|index| Some((index, before(index)?)));
    for (index, term) in entries {
        if after(index) != Some(term) {
            let facts = format!("{leader} leads, and replaced or removed its entry {index}@{term}");
            return Err(Violation::new(Invariant::LeaderAppendOnly, facts));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// Returns a log whose entries have these terms.
    fn log(terms: &'static [u64]) -> impl Fn(Index) -> Option<Term> {
        |index| terms.get(usize::try_from(index.0 - 1).unwrap()).copied().map(Term)
    }

    fn broken(result: Result<(), Violation>) -> Option<Invariant> {
        result.err().map(|violation| violation.invariant)
    }

    #[test]
    fn a_term_has_one_leader() {
        let mut observer = Observer::default();
        for (slot, term, expected) in [
            (1, 2, None),
            (2, 1, None),
            (1, 2, None),
            (2, 2, Some(Invariant::ElectionSafety)),
            (3, 3, None),
        ] {
            let result = observer.observe_leader(node(slot), Term(term), &log(&[]));
            assert_eq!(broken(result), expected, "n{slot} in term {term}");
        }
    }

    #[test]
    fn committed_entries_stay() {
        let mut observer = Observer::default();
        let commit = |observer: &mut Observer, slot, terms, to| {
            let range = (Index(0), Index(to));
            broken(observer.observe_commit(node(slot), Term(2), range, &log(terms)))
        };
        assert_eq!(commit(&mut observer, 1, &[1, 2, 2], 2), None);
        assert_eq!(commit(&mut observer, 2, &[1, 2, 3], 2), None);
        assert_eq!(commit(&mut observer, 3, &[1, 1], 2), Some(Invariant::StateMachineSafety));
        let lacks = |term, terms| broken(observer.check_leader(node(1), Term(term), &log(terms)));
        assert_eq!(lacks(3, &[1, 2, 9]), None);
        assert_eq!(lacks(3, &[1]), Some(Invariant::LeaderCompleteness));
        assert_eq!(lacks(3, &[1, 3]), Some(Invariant::LeaderCompleteness));
        assert_eq!(lacks(2, &[1]), None, "it may not know of the commit yet");
        let trimmed = |index| log(&[1, 2, 9])(index).filter(|_| index > Index(1));
        let check = observer.check_leader(node(1), Term(3), &trimmed);
        assert_eq!(broken(check), None, "the first entry is trimmed");
    }

    #[test]
    fn logs_match_up_to_a_common_entry() {
        let check = |one, other| {
            let logs = ((node(1), &log(one) as TermAt<'_>), (node(2), &log(other) as TermAt<'_>));
            broken(check_log_matching(logs.0, logs.1, Index(1)))
        };
        assert_eq!(check(&[1, 1, 2], &[1, 3, 3]), None);
        assert_eq!(check(&[1, 1, 2], &[1]), None);
        assert_eq!(check(&[1, 1, 3], &[1, 2, 3]), Some(Invariant::LogMatching));
    }

    #[test]
    fn a_leader_only_appends() {
        let check = |before, after| broken(check_append_only(node(1), &log(before), &log(after)));
        assert_eq!(check(&[1, 2], &[1, 2, 2]), None);
        assert_eq!(check(&[1, 2], &[1]), Some(Invariant::LeaderAppendOnly));
        assert_eq!(check(&[1, 2], &[1, 3]), Some(Invariant::LeaderAppendOnly));
    }
}
