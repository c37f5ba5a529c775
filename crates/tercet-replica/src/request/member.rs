//! An operator's request to change one member.

use std::sync::Arc;

use tercet_raft::NodeId;

/// A change of a member that an operator asks for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MemberRequest {
    /// Adds a member. Its machine starts with an empty directory.
    Add {
        /// The slot.
        node: NodeId,
        /// The peer address of the machine.
        address: Arc<str>,
        /// Whether the member gets the log only, and never a vote.
        is_learner: bool,
    },
    /// Puts a new machine with an empty directory in the place of another one.
    Replace {
        /// The slot.
        node: NodeId,
        /// The peer address of the new machine.
        address: Arc<str>,
        /// Whether the earlier machine may still be alive.
        even_if_alive: bool,
    },
    /// Changes the address of a machine that keeps its directory.
    Move {
        /// The slot.
        node: NodeId,
        /// The new peer address.
        address: Arc<str>,
    },
    /// Removes a member.
    Remove {
        /// The slot.
        node: NodeId,
    },
}

/// The maximum length of a peer address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

impl MemberRequest {
    /// Returns the slot that the request is about.
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Add { node, .. }
            | Self::Replace { node, .. }
            | Self::Move { node, .. }
            | Self::Remove { node } => *node,
        }
    }

    /// Returns the address in the request, or an empty text.
    pub fn address(&self) -> &str {
        match self {
            Self::Add { address, .. }
            | Self::Replace { address, .. }
            | Self::Move { address, .. } => address,
            Self::Remove { .. } => "",
        }
    }
}
