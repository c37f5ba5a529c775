//! Where the machines live, which addresses their configuration files name, and who reaches whom.

use std::collections::BTreeMap;

use tercet_raft::{Incarnation, NodeId};
use tercet_replica::{Introduction, PeerMessage, Routes};
use tercet_wal::MemDisk;

use super::{Due, LINK_NOTICE, World};

impl World {
    /// Gives a node's machine another peer address. It keeps its disk. The node must be down.
    pub fn set_home(&mut self, id: NodeId, home: &str) {
        assert!(!self.is_up(id), "{id} runs");
        home.clone_into(&mut self.node_mut(id).home);
    }

    /// Puts a new machine with an empty disk in the place of a node's machine, and returns its address.
    /// The node must be down.
    pub fn new_machine(&mut self, id: NodeId) -> String {
        self.machines += 1;
        let home = format!("{id}.{}", self.machines);
        let node = self.node_mut(id);
        assert!(node.replica.is_none(), "{id} runs");
        node.disk = MemDisk::new();
        node.lost = None;
        node.home.clone_from(&home);
        home
    }

    /// Returns the peer address of a node's machine.
    pub fn home(&self, id: NodeId) -> &str {
        &self.node(id).home
    }

    /// Sets the nodes and addresses in a node's configuration file, from its next start on. Without
    /// this call, the file names the founders and the node itself.
    pub fn set_file(&mut self, id: NodeId, addresses: BTreeMap<NodeId, String>) {
        self.node_mut(id).file = Some(addresses);
    }

    /// Sets the cluster's id in a node's configuration file, from its next start on.
    pub fn set_cluster_id(&mut self, id: NodeId, cluster_id: Option<u128>) {
        self.node_mut(id).cluster_id = cluster_id;
    }

    /// Returns the nodes and addresses in a node's configuration file. Its own address is always right.
    pub(super) fn file(&self, id: NodeId) -> BTreeMap<NodeId, String> {
        let founders = || self.config.founders().into_iter().map(|node| (node, node.to_string()));
        let mut file = self.node(id).file.clone().unwrap_or_else(|| founders().collect());
        file.insert(id, self.home(id).to_owned());
        file
    }

    /// Returns whether a running node looks for another one at the address where that runs.
    pub fn finds(&self, from: NodeId, to: NodeId) -> bool {
        let (Some(routes), Some(replica)) = (self.node(from).routes.get(&to), self.replica(to))
        else {
            return false;
        };
        routes.iter().any(|route| route.leads_to(self.home(to), replica.identity().incarnation))
    }

    /// Lets a node dial the peers for which it has new addresses.
    pub(super) fn follow_routes(&mut self, id: NodeId, routes: Routes) {
        let old = std::mem::replace(&mut self.node_mut(id).routes, routes);
        for peer in self.node(id).connected.iter() {
            if self.node(id).routes.get(&peer) != old.get(&peer) {
                self.after(LINK_NOTICE, id, Due::Dial { peer });
            }
        }
    }

    /// Lets a node state its cluster to another one, as the handshake of a connection does.
    pub(super) fn call(&mut self, from: NodeId, to: NodeId) {
        if !self.finds(from, to) || self.network.is_cut(from, to) {
            return;
        }
        let Some(caller) = self.replica(from) else { return };
        let (disk, introduction) = (caller.identity().incarnation, caller.introduction());
        let home = self.home(from).to_owned();
        self.introduce(to, (from, disk, &home), &introduction);
    }

    /// Lets a caller, given by its slot, disk and address, state its cluster to a node.
    pub fn introduce(
        &mut self,
        to: NodeId,
        from: (NodeId, Incarnation, &str),
        caller: &Introduction,
    ) {
        self.with_replica(to, |replica| replica.on_call(from, caller));
    }

    /// Records the address of a node that has just started.
    pub(super) fn note_home(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if let Some(replica) = &node.replica {
            node.homes.insert(replica.identity().incarnation, node.home.clone());
        }
    }

    /// Returns the address of a message's sender. A late message may come from a replaced machine.
    pub(super) fn home_of_sender(&self, from: NodeId, message: &PeerMessage) -> String {
        let disk = match message {
            PeerMessage::Form { incarnation, .. } => incarnation,
            PeerMessage::Raft { envelope, .. } => &envelope.from_incarnation,
        };
        let node = self.node(from);
        node.homes.get(disk).unwrap_or(&node.home).clone()
    }
}
