//! The messages by which nodes form a cluster, find it, or begin a later generation of it.
//!
//! A node without a cluster is *fresh*. It asks its peers for their `Standing`. If all are fresh,
//! one of them sends the *genesis*: the id, the generation and the members of the new cluster.
//!
//! A *generation* is the life of a cluster between two recoveries. A *survivor* is a node from
//! whose log an operator lets the next one begin. It needs the `Consent` of the other members.
//! Questions are repeated in numbered *rounds*, so that the asker can tell which answers are
//! current.

use std::collections::BTreeMap;

use tercet_raft::{Incarnation, NodeId, NodeSet, quorum};

use crate::identity::Generation;

/// A node's answer to the question which cluster it belongs to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Standing {
    /// The node does not belong to a running cluster, as far as it knows.
    Fresh {
        /// The genesis that the node holds, if any.
        genesis: Option<UnconfirmedGenesis>,
    },
    /// The node belongs to this cluster.
    Known {
        /// The id of the cluster.
        cluster_id: u128,
        /// The generation of the cluster.
        generation: Generation,
        /// The members at the beginning of that generation.
        members: BTreeMap<NodeId, Incarnation>,
        /// The version of the cluster.
        version: u32,
        /// The number of members that vote now.
        voters: usize,
        /// The members now. Empty if the sender does not say.
        slots: NodeSet,
        /// Whether the node would give up this generation for the one that the sender of the
        /// question wants to begin.
        consent: Consent,
    },
}

/// Whether a member would give up its generation for the one that a survivor wants to begin.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Consent {
    /// No: the member is a voter, and leads or hears a leader.
    Lives,
    /// Not yet: the member has not been without a leader for long enough.
    Waits,
    /// No: the member has entries that the survivor lacks, and they may have been acknowledged. An
    /// operator must decide.
    Ahead {
        /// The number of these entries.
        entries: u64,
    },
    /// Yes.
    Agrees,
}

impl Consent {
    /// Returns the sentence that explains the answer of `member` to `survivor`.
    pub(crate) fn of(self, member: &str, survivor: NodeId) -> String {
        match self {
            Self::Lives => format!("{member} hears a leader, and gives nothing up"),
            Self::Waits => {
                format!("{member} has not been without a leader for long enough to agree")
            }
            Self::Ahead { entries } => format!(
                "{member} has {entries} entries that {survivor} lacks, and does not give them up by \
                 itself. To go on without them, stop it, move its directory away, and start it again"
            ),
            Self::Agrees => format!("{member} agrees"),
        }
    }
}

/// Returns whether a majority of its voters reports that this cluster has a leader.
pub(crate) fn lives_in<'a>(
    cluster_id: u128,
    standings: impl Iterator<Item = &'a Standing>,
) -> bool {
    let says_so = |standing: &Standing| match standing {
        Standing::Known { cluster_id: id, consent: Consent::Lives, voters, .. } => {
            (*id == cluster_id).then_some(*voters)
        }
        Standing::Known { .. } | Standing::Fresh { .. } => None,
    };
    // Each report says how many voters the cluster has. The largest of these numbers counts.
    let reports: Vec<usize> = standings.filter_map(says_so).collect();
    reports.iter().max().is_some_and(|voters| reports.len() >= quorum(*voters))
}

/// A genesis that a node has stored without having heard that the cluster started.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct UnconfirmedGenesis {
    /// The id of the cluster that it would start.
    pub cluster_id: u128,
    /// The node that made it, with the incarnation that the node had.
    pub maker: (NodeId, Incarnation),
}

/// A message between nodes while a cluster is formed, or while a later generation of it begins.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum FormMessage {
    /// Asks which cluster the receiver belongs to.
    Ask {
        /// The number of the round. The answer repeats it, so that an answer to an earlier round
        /// can be told apart. It is 0 if that does not matter.
        round: u64,
        /// The generation that an operator lets the sender begin from its log. `None` unless the
        /// sender is a survivor. The receiver answers whether it would give up its own generation.
        begins: Option<Generation>,
        /// Whether an operator has just told the sender to form a new cluster.
        orders: bool,
    },
    /// Answers an `Ask`.
    Answer {
        /// The round of the question.
        round: u64,
        /// The cluster that the sender belongs to.
        standing: Standing,
    },
    /// Reports that all members agreed in this round, so that the receiver gives up its generation.
    /// Only a survivor sends it.
    Agreed {
        /// The round in which they agreed.
        round: u64,
        /// The generation that begins.
        generation: Generation,
    },
    /// Asks a fresh node to store the genesis of a cluster. The maker of the cluster sends it.
    Genesis {
        /// The id of the cluster.
        cluster_id: u128,
        /// The generation of the cluster.
        generation: Generation,
        /// The members of the cluster.
        members: BTreeMap<NodeId, Incarnation>,
        /// The earlier members that a recovery leaves out on purpose. Files may still name them.
        left_out: NodeSet,
    },
    /// Reports that the sender has stored the genesis.
    GenesisAck {
        /// The id in the genesis.
        cluster_id: u128,
        /// The newest version of a cluster that the sender speaks.
        version_max: u32,
    },
    /// Reports that all nodes have stored the genesis. The receiver becomes a voter.
    Start {
        /// The id of the cluster that starts.
        cluster_id: u128,
        /// The version with which it starts.
        version: u32,
    },
    /// Reports that a committed entry took the receiver's disk out.
    Out {
        /// The disk.
        incarnation: Incarnation,
        /// Whether the slot is gone or has another machine. Otherwise the receiver rejoins with an
        /// empty log.
        is_removed: bool,
    },
}
