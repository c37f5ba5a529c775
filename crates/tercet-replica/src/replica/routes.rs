//! The addresses at which this node looks for each peer.
//!
//! Only a leader can correct an address in the log, and an election needs addresses that work. So
//! the log is one source of three:
//!
//! 1. the address from which the member called last, with its *disk*: the random number that names
//!    its data directory;
//! 2. the address in the log;
//! 3. the address in this node's configuration.
//!
//! Any machine is welcome at the log's address, because a node that lost its disk comes back there.
//! At the others it must be the expected disk: a machine that was replaced may still run.

use std::collections::BTreeMap;

use tercet_raft::{Incarnation, Index, LogPos, Message, NodeId, Term};
use tercet_wal::Disk;

use super::Replica;
use crate::forming::FormMessage;
use crate::io::PeerMessage;

/// An address at which a peer may live.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    /// The peer address.
    pub address: String,
    /// The only disk that counts as the peer there; `None` if any does.
    pub disk: Option<Incarnation>,
}

impl Route {
    /// Returns whether a machine with this address and disk counts as the peer.
    pub fn leads_to(&self, address: &str, disk: Incarnation) -> bool {
        self.address == address && self.disk.is_none_or(|expected| expected == disk)
    }
}

/// The routes to each peer, the best one first. No list is empty.
pub type Routes = BTreeMap<NodeId, Vec<Route>>;

/// A value that changes whenever the members may have changed.
#[derive(PartialEq, Eq, Debug)]
struct MembersVersion {
    /// The entry that last changed the members, and its term.
    index: Index,
    term: Option<Term>,
    /// The base of the log: a head brings its members along.
    base: Index,
    /// Whether all changes can be read: a corrupt entry may hide one until it is repaired.
    is_complete: bool,
}

#[derive(Debug, Default)]
pub(super) struct Routing {
    /// The disk and the address of each peer's last call.
    callers: BTreeMap<NodeId, (Incarnation, String)>,
    /// The members for which the routes were last returned.
    version: Option<MembersVersion>,
    /// Whether the routes were returned since the callers changed.
    is_polled: bool,
}

impl Routing {
    pub(super) fn note_caller(&mut self, node: NodeId, disk: Incarnation, home: &str) {
        let is_known = self.callers.get(&node).is_some_and(|(had, at)| *had == disk && at == home);
        if !is_known && !home.is_empty() {
            self.callers.insert(node, (disk, home.to_owned()));
            self.is_polled = false;
        }
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the routes to all peers, if they may have changed since the last call. A driver asks
    /// before it sends messages.
    pub fn poll_routes(&mut self) -> Option<Routes> {
        let version = self.raft().map(|raft| MembersVersion {
            index: raft.last_change(),
            term: raft.term_at(raft.last_change()),
            base: raft.base().index,
            is_complete: raft.knows_members(),
        });
        if version != self.routing.version {
            let mut callers = std::mem::take(&mut self.routing.callers);
            // Forget the callers that are no members any more. But not at the first version: a node
            // that has just found its cluster knows only the members with which that began.
            if let (Some(raft), Some(_)) = (self.raft(), &self.routing.version) {
                callers.retain(|node, (disk, _)| {
                    raft.leader() == Some(*node) || raft.table().is_filled_by(*node, *disk)
                });
            }
            self.routing = Routing { callers, version, is_polled: false };
        }
        let is_polled = std::mem::replace(&mut self.routing.is_polled, true);
        (!is_polled).then(|| self.routes())
    }

    /// Returns the routes to the members, and to the nodes in the configuration: a node that is
    /// behind may not know the members.
    pub fn routes(&self) -> Routes {
        let mut routes = Routes::new();
        let mut add = |node: NodeId, address: &str, disk: Option<Incarnation>| {
            if node == self.config.node || address.is_empty() || self.fenced.is_some() {
                return;
            }
            let list = routes.entry(node).or_default();
            match list.iter_mut().find(|route| route.address == address) {
                // If one source welcomes any disk at this address, the route does.
                Some(route) => route.disk = route.disk.filter(|_| disk.is_some()),
                None => list.push(Route { address: address.to_owned(), disk }),
            }
        };
        for (node, (disk, home)) in &self.routing.callers {
            add(*node, home, Some(*disk));
        }
        let members = self.members();
        for member in &members {
            add(member.node, &member.address, None);
        }
        for (node, address) in &self.config.addresses {
            match members.iter().find(|member| member.node == *node) {
                None => add(*node, address, None),
                Some(member) if member.disk.is_some() => add(*node, address, member.disk),
                Some(_) => {}
            }
        }
        routes
    }

    /// Returns whether a message to a peer can reach the machine with this disk and address.
    pub(super) fn has_route(&self, node: NodeId, disk: Incarnation, home: &str) -> bool {
        let routes = self.routes().remove(&node).unwrap_or_default();
        routes.iter().any(|route| route.leads_to(home, disk))
    }

    /// Returns the disk of a message's sender, if it is to be answered where it calls from.
    pub(super) fn disk_to_follow(
        &self,
        from: NodeId,
        message: &PeerMessage,
    ) -> Option<Incarnation> {
        let (disk, is_of_a_member) = match message {
            PeerMessage::Form { incarnation, message } => {
                let is_survivor = matches!(message, FormMessage::Ask { begins: Some(_), .. });
                (*incarnation, is_survivor)
            }
            PeerMessage::Raft { cluster_id, envelope, .. } => {
                let is_quarantined =
                    matches!(envelope.message, Message::Rejoin | Message::LearnerReply { .. });
                let is_own = self.log().is_none_or(|log| log.cluster_id == *cluster_id);
                (envelope.from_incarnation, is_own && !is_quarantined)
            }
        };
        // This node may be behind, so a disk counts unless the log has taken it out of its slot.
        // Even then it may lead: the entry that took it out may never be committed.
        let counts = self.raft().map_or(is_of_a_member, |raft| {
            let table = raft.table();
            table.is_filled_by(from, disk)
                || is_of_a_member && (!table.out.contains(&disk) || may_lead(message, raft.last()))
        });
        counts.then_some(disk)
    }
}

/// Returns whether the sender leads, or asks for a vote with a log that ends in a later term than
/// `own`.
fn may_lead(message: &PeerMessage, own: LogPos) -> bool {
    let PeerMessage::Raft { envelope, .. } = message else { return false };
    matches!(envelope.message, Message::Heartbeat { .. } | Message::Append { .. })
        || matches!(envelope.message, Message::PreVote { last } | Message::Vote { last, .. } if last.term > own.term)
}
