//! The properties that a cluster must never break, and how a node stops when it finds one broken.

use std::any::Any;
use std::fmt;

/// A property that a check can find violated. The simulator checks all of them, other checks only
/// some.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Invariant {
    /// A term has at most one leader (Figure 3).
    ElectionSafety,
    /// A node gives at most one vote in a term (§5.2).
    OneVotePerTerm,
    /// A leader only appends to its log (Figure 3).
    LeaderAppendOnly,
    /// Two logs that have the same term at an index are the same up to that index (Figure 3).
    LogMatching,
    /// The leaders of all later terms have every committed entry (Figure 3).
    LeaderCompleteness,
    /// All nodes commit the same entry at an index, and none removes it later (Figure 3).
    StateMachineSafety,
    /// Promises of a node and confirmations to clients survive a crash.
    Durability,
    /// A node's term, commit index and applied index never decrease.
    Monotonicity,
    /// A quarantined node has no vote and counts towards no majority.
    Quarantine,
    /// A leader changes one member at a time (thesis §4.1).
    OneChange,
    /// The log and `values.log` are the same on all nodes.
    SameContent,
    /// Clients see their requests in one order, which agrees with real time.
    Linearizability,
    /// A request is appended at most once.
    ExactlyOnce,
    /// A cluster serves clients only if a majority of its nodes has its state.
    Availability,
    /// A cluster without faults elects a leader, commits and converges in bounded time.
    Liveness,
    /// A node's state is consistent, and it stops only when its disk fails.
    NodeState,
    /// The same seed gives the same simulation run.
    Determinism,
}

impl Invariant {
    /// All invariants.
    pub const ALL: [Self; 17] = [
        Self::ElectionSafety,
        Self::OneVotePerTerm,
        Self::LeaderAppendOnly,
        Self::LogMatching,
        Self::LeaderCompleteness,
        Self::StateMachineSafety,
        Self::Durability,
        Self::Monotonicity,
        Self::Quarantine,
        Self::OneChange,
        Self::SameContent,
        Self::Linearizability,
        Self::ExactlyOnce,
        Self::Availability,
        Self::Liveness,
        Self::NodeState,
        Self::Determinism,
    ];
}

/// Writes the name as in the code, which is also its name in scripts: `ElectionSafety`.
impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A broken invariant, with the facts that contradict each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The invariant.
    pub invariant: Invariant,
    /// The facts, as a sentence.
    pub facts: String,
}

impl Violation {
    /// Creates a violation of `invariant`.
    pub fn new(invariant: Invariant, facts: impl Into<String>) -> Self {
        Self { invariant, facts: facts.into() }
    }

    /// Returns the violation for which a node panicked. [`require`] writes the invariant's name at
    /// the beginning of its message; any other panic violates [`Invariant::NodeState`].
    pub fn of_panic(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        let named = text.split_once(": ").and_then(|(name, facts)| {
            let invariant = Invariant::ALL.into_iter().find(|known| known.to_string() == name)?;
            Some(Self::new(invariant, facts))
        });
        named.unwrap_or_else(|| Self::new(Invariant::NodeState, text))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.facts)
    }
}

/// Stops the node if an invariant does not hold: a node that stops is better than a node that lies.
///
/// # Panics
/// If `holds` is false.
#[track_caller]
pub fn require(holds: bool, invariant: Invariant, facts: impl FnOnce() -> String) {
    assert!(holds, "{}", Violation::new(invariant, facts()));
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn a_panic_names_its_invariant() {
        for invariant in Invariant::ALL {
            let panic = catch_unwind(|| require(false, invariant, || "n1: no".to_owned()));
            let violation = Violation::of_panic(&*panic.unwrap_err());
            assert_eq!(violation, Violation::new(invariant, "n1: no"));
        }
        let panic = catch_unwind(|| panic!("something: else")).unwrap_err();
        assert_eq!(
            Violation::of_panic(&*panic),
            Violation::new(Invariant::NodeState, "something: else")
        );
    }
}
