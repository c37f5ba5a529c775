//! Where the machines live, and which addresses their configuration files name.

use std::collections::BTreeMap;

use tercet_raft::NodeId;
use tercet_replica::PeerMessage;

use super::World;

impl World {
    /// Gives a node's machine another peer address. It keeps its disk. The node must be down.
    pub fn set_home(&mut self, id: NodeId, home: &str) {
        assert!(!self.is_up(id), "{id} runs");
        home.clone_into(&mut self.node_mut(id).home);
    }

    /// Sets the nodes and addresses in a node's configuration file, from its next start on. Without
    /// this call, the file names the founders and the node itself.
    pub fn set_file(&mut self, id: NodeId, addresses: BTreeMap<NodeId, String>) {
        self.node_mut(id).file = Some(addresses);
    }

    /// Returns the nodes and addresses in a node's configuration file.
    pub(super) fn file(&self, id: NodeId) -> BTreeMap<NodeId, String> {
        self.node(id).file.clone().unwrap_or_else(|| {
            let named = self.config.founders().into_iter().chain([id]);
            named.map(|node| (node, node.to_string())).collect()
        })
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
