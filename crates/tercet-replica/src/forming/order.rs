//! The order to form a cluster, which `tercet form` gives to any one node.
//!
//! Empty nodes keep asking each other whether they know a cluster. They number their questions by
//! *rounds* of one second. A node takes the order only when all peers have just answered that they
//! are empty. It passes the order on in its questions, so that it reaches the node with the lowest
//! number, which makes the cluster's first state (the *genesis*).
//!
//! An order is never stored, and ends within two rounds unless it is repeated. So it cannot form a
//! cluster on a later day, from disks that were not meant.

use tercet_raft::{NodeId, NodeSet};

use super::{FormStep, Forming, PeerAnswer, Standing};
use crate::identity::IdentityState;

/// An order to form a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct FormOrder {
    /// The round in which it was last given.
    pub(super) round: u64,
    /// Whether an operator gave it to this node. Only such an order is passed on: otherwise the
    /// nodes would keep it alive among themselves.
    pub(super) is_direct: bool,
}

/// A node's answer to an order to form its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Formation {
    /// The node cannot take the order yet, for this reason.
    Waits(String),
    /// The node will not take the order, for this reason.
    Refused(String),
    /// The node has taken the order. Repeat it until the cluster runs.
    Begun,
    /// The node belongs to a cluster.
    Runs {
        /// The id of its first generation.
        origin: u128,
        /// Whether this node's disk has been a member since the cluster was formed.
        is_founder: bool,
    },
}

impl Forming {
    /// Returns whether this node is empty, knows of no cluster, and makes none without an order.
    pub(crate) fn awaits_order(&self) -> bool {
        let is_empty =
            self.identity.state == IdentityState::Fresh && self.identity.generation.number <= 1;
        is_empty && self.may_form() && !self.forms_unasked
    }

    /// Takes an operator's order, if all members are empty. `meant` are the members that the
    /// operator expects; with an empty set, any will do. Returns the answer, and the actions for
    /// the replica.
    pub(crate) fn order(&mut self, meant: NodeSet) -> (Formation, Vec<FormStep>) {
        let mut steps = Vec::new();
        if let Some(objection) = self.objection_to_members(meant).or_else(|| self.objection()) {
            return (objection, steps);
        }
        self.order = Some(FormOrder { round: self.round, is_direct: true });
        // If this node has the lowest number, it begins to form the cluster at once.
        self.maybe_genesis(&mut steps);
        (Formation::Begun, steps)
    }

    /// Records an order that came in a peer's question. It does not replace a direct one.
    pub(super) fn note_order_of_peer(&mut self) {
        if !self.order.is_some_and(|order| order.is_direct) {
            self.order = Some(FormOrder { round: self.round, is_direct: false });
        }
    }

    /// Refuses the order if this node was started with other members than the operator means. It
    /// would form another cluster than the operator's file describes.
    fn objection_to_members(&self, meant: NodeSet) -> Option<Formation> {
        let me = self.identity.node;
        let listed: NodeSet = self.peers.iter().copied().chain([me]).collect();
        if meant == NodeSet::EMPTY || meant == listed {
            return None;
        }
        let names =
            |nodes: NodeSet| Vec::from_iter(nodes.iter().map(|node| node.to_string())).join(", ");
        Some(Formation::Refused(format!(
            "the members are to be {}, but {me} was started with {}: give all nodes the same file, and \
             restart them",
            names(meant),
            names(listed)
        )))
    }

    /// Returns why this node cannot take an order now, or `None` if it can.
    fn objection(&self) -> Option<Formation> {
        let me = self.identity.node;
        if self.is_survivor() || self.identity.generation.number > 1 {
            return Some(Formation::Refused(format!(
                "{me} is part of a restore or a recovery, which needs no forming: start all nodes"
            )));
        }
        if let Some(id) = self.joins {
            return Some(Formation::Refused(format!(
                "{me} waits for the cluster {id:032x} (cluster.id), and a new one gets another id. \
                 Mount its disks, or restore a backup. If that cluster is gone for good, take the id \
                 out of all files, and restart the nodes"
            )));
        }
        if self.identity.state != IdentityState::Fresh {
            return Some(Formation::Refused(format!(
                "{me} has had a log, and has lost it. Restore a backup. To begin anew, stop all nodes, \
                 delete their data directories, and start them again"
            )));
        }
        // A node that the configuration does not list has called, so a cluster exists.
        if let Some(caller) = self.unlisted().next() {
            return Some(Formation::Refused(format!(
                "{caller} has called {me} as a member of a cluster that runs: there is nothing to form"
            )));
        }
        if self.listens_until.is_some() {
            return Some(Formation::Waits(format!("{me} still listens for a cluster that runs")));
        }
        let unheard = Vec::from_iter(self.unheard().map(|peer| peer.to_string()));
        if !unheard.is_empty() {
            return Some(Formation::Waits(format!(
                "every member must answer as empty, and {me} has no such answer from {}",
                unheard.join(", ")
            )));
        }
        // A new cluster has 1, 3, 5 or 7 nodes, unless the configuration allows any size.
        self.wrong_size().map(Formation::Refused)
    }

    /// Returns the peers that have not just answered that they are empty.
    fn unheard(&self) -> impl Iterator<Item = NodeId> {
        let is_empty = |answer: &PeerAnswer| {
            self.is_recent(answer.round) && matches!(answer.standing, Standing::Fresh { .. })
        };
        // An empty peer is still awaited if only its old directory could tell whether an earlier
        // attempt has started a cluster.
        let awaited = self.awaited();
        let peers = self.peers.iter().copied();
        peers.filter(move |peer| {
            awaited.contains(peer) || !self.answers.get(peer).is_some_and(is_empty)
        })
    }
}

#[cfg(test)]
mod tests {
    use tercet_raft::{Incarnation, Time};

    use super::*;
    use crate::forming::{FormMessage, UnconfirmedGenesis};
    use crate::identity::Identity;

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// Gives the order to n2, while only `holder` has a genesis that n1 made with the disk 1.
    fn order_at_n2(holder: u8, disk_of_n1: u128) -> Formation {
        let identity = Identity::new(node(2), Incarnation(2), "demo".to_owned());
        let mut forming = Forming::new(identity, vec![node(1), node(3)], 5, Time(0));
        forming.forms_unasked = false;
        let genesis = UnconfirmedGenesis { cluster_id: 9, maker: (node(1), Incarnation(1)) };
        for (slot, disk) in [(1, disk_of_n1), (3, 3)] {
            let standing = Standing::Fresh { genesis: (slot == holder).then_some(genesis) };
            let answer = FormMessage::Answer { round: forming.round, standing };
            forming.on_message(node(slot), Incarnation(disk), answer);
        }
        forming.order(NodeSet::EMPTY).0
    }

    #[test]
    fn any_node_takes_the_order_while_the_maker_holds_its_genesis_alone() {
        assert_eq!(order_at_n2(1, 1), Formation::Begun);
    }

    #[test]
    fn an_order_waits_if_a_lost_maker_may_have_started_its_genesis() {
        assert!(matches!(order_at_n2(3, 11), Formation::Waits(_)));
    }
}
