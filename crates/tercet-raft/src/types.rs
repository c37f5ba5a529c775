//! The basic types of the core. Every kind of number has its own type, so that a term cannot be
//! passed where an index is expected.

use std::fmt;
use std::time::Duration;

use crate::members::SlotState;

/// A node of the cluster, identified by its slot: the number of the member, counted from 1.
///
/// A node keeps its slot when it loses its disk, but it gets a new [`Incarnation`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u8);

impl NodeId {
    /// The highest possible slot. A [`NodeSet`] has one bit per slot in a `u64`.
    pub const MAX: u8 = 63;

    /// Returns the node with this slot, or `None` if the slot is 0 or above [`NodeId::MAX`].
    pub const fn new(slot: u8) -> Option<Self> {
        if slot == 0 || slot > Self::MAX { None } else { Some(Self(slot)) }
    }

    /// Returns the slot number.
    pub const fn slot(self) -> u8 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A set of nodes. Votes and replies are counted in sets, so that a duplicated message counts once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct NodeSet(u64);

impl NodeSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// Adds a node. Returns whether the set did not contain it before.
    pub fn insert(&mut self, node: NodeId) -> bool {
        let before = self.0;
        self.0 |= 1 << node.0;
        self.0 != before
    }

    /// Removes a node.
    pub fn remove(&mut self, node: NodeId) {
        self.0 &= !(1 << node.0);
    }

    /// Returns whether the set contains the node.
    pub const fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node.0) != 0
    }

    /// Returns the number of nodes in the set.
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Returns the nodes that are in both sets.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the nodes in ascending order of their slots.
    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let slot = u8::try_from(rest.trailing_zeros()).expect("at most 64");
            rest &= rest.wrapping_sub(1);
            NodeId::new(slot)
        })
    }

    /// Returns the set as a number in which bit `n` stands for slot `n`.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// Returns the set for a number of [`Self::bits`]. There is no slot 0.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits & !1)
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut set = Self::EMPTY;
        for node in nodes {
            set.insert(node);
        }
        set
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A random 128-bit number that is created together with a data directory. When a slot loses its
/// disk, the node that comes back in this slot has a new incarnation (docs/internals/rejoin.md).
// The alignment is 8 instead of 16 bytes. This makes an `EntryMeta` a third smaller, and a message
// can carry thousands of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(Rust, packed(8))]
pub struct Incarnation(pub u128);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", { self.0 })
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0 >> 96)
    }
}

/// Raft's logical time. Terms are numbered from 1; term 0 is the time before the first election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Term(pub u64);

impl Term {
    /// Returns the next term.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.0)
    }
}

/// The index of an entry in the log, counted from 1. Index 0 is the position before the first
/// entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Index(pub u64);

impl Index {
    /// The place before the first entry.
    pub const ZERO: Self = Self(0);

    /// Returns the next index.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the previous index; that of index 0 is index 0.
    #[must_use]
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A log position: the term and the index of an entry, which together identify it.
///
/// The derived order (term first, then index) is the paper's "up-to-date" order (§5.4.1): of two
/// logs, the one with the greater last position is more up-to-date.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogPos {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: Index,
}

impl LogPos {
    /// The position before the first entry. All logs agree on it.
    pub const ORIGIN: Self = Self { term: Term(0), index: Index(0) };

    /// Creates a position from its two numbers.
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term: Term(term), index: Index(index) }
    }
}

impl fmt::Display for LogPos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for LogPos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A point in time, in microseconds since an origin that the driver chooses. The driver passes it
/// to the core, which has no clock of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Time(pub u64);

impl Time {
    /// Returns the time that is `duration` later.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is in the future.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// The number of a write to this node's disk. Writes are numbered 1, 2, 3 … in the order in which
/// the core requests them. To report one as durable reports all earlier ones, too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct WriteId(pub u64);

/// The part of a node's state that must survive every crash, apart from the log (Figure 2,
/// "persistent state"). The core sends no message that depends on it before it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct HardState {
    /// The latest term that this node has seen. It never decreases.
    pub term: Term,
    /// The candidate that got this node's vote in `term`, if any.
    pub vote: Option<NodeId>,
}

/// The purpose of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum EntryKind {
    /// An empty entry, the first of a new leader. Committing it also commits the entries of earlier
    /// terms (§8).
    Noop,
    /// A batch of records that clients submitted. The core does not look inside.
    Payload,
    /// Fills a slot with a disk that came empty, because the slot is new or its node lost its state
    /// (protocol RJ, docs/internals/rejoin.md). The slot's earlier disk is out.
    Readmit {
        /// The slot of the node.
        node: NodeId,
        /// The disk that fills the slot from here on. The entry has no effect on other disks that
        /// are meant for the slot.
        incarnation: Incarnation,
    },
    /// Adds, changes or removes a slot.
    Member {
        /// The slot.
        node: NodeId,
        /// The new state of the slot.
        state: SlotState,
        /// Whether the disk in the slot is out. The slot is then vacant until a Readmit.
        fresh: bool,
    },
}

/// The part of an entry that the core sees. The driver handles the entry's bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EntryMeta {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The purpose of the entry.
    pub kind: EntryKind,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares `NodeSet` with a `BTreeSet`.
        #[test]
        fn a_set_of_nodes(ops in proptest::collection::vec((any::<bool>(), 1..=NodeId::MAX), 0..40)) {
            let (mut nodes, mut slow) = (NodeSet::EMPTY, BTreeSet::new());
            for (adds, slot) in ops {
                let node = NodeId::new(slot).unwrap();
                if adds {
                    prop_assert_eq!(nodes.insert(node), slow.insert(node));
                } else {
                    nodes.remove(node);
                    slow.remove(&node);
                }
                prop_assert!(nodes.iter().eq(slow.iter().copied()));
                prop_assert_eq!(nodes, slow.iter().copied().collect());
                prop_assert_eq!((nodes.len(), nodes.is_empty()), (slow.len(), slow.is_empty()));
                for node in (1..=NodeId::MAX).filter_map(NodeId::new) {
                    prop_assert_eq!(nodes.contains(node), slow.contains(&node));
                }
            }
        }
    }
}
