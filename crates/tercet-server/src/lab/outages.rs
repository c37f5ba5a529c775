//! The lines that a node prints for a Raft lab class when links fail and come back. An *outage*
//! lasts until all links to the peer are up. A node dials again and again, on two links, so each
//! reason is reported once per outage.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::NodeId;

/// The most reasons that are reported for one outage.
const REASONS_MAX: usize = 4;

/// The peers that cannot be reached, each with the reasons that were told.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<NodeId, BTreeSet<String>>);

impl Outages {
    /// Returns the sentence for a link that has ended (`was_up`) or cannot be opened, if it is
    /// news.
    pub(super) fn down(
        &mut self,
        node: NodeId,
        peer: NodeId,
        was_up: bool,
        why: &str,
    ) -> Option<String> {
        let is_first = !self.0.contains_key(&peer);
        let told = self.0.entry(peer).or_default();
        let node = node.slot();
        let peer = peer.slot();
        if was_up {
            return is_first.then(|| format!("node{node} lost the connection to node{peer}."));
        }
        if told.len() >= REASONS_MAX {
            return None;
        }
        let is_new = told.insert(why.to_owned());
        is_new.then(|| format!("node{node} cannot reach node{peer}: {why}"))
    }

    /// Returns the sentence for a peer to which all links are up, if an outage ends with that.
    pub(super) fn up(&mut self, node: NodeId, peer: NodeId) -> Option<String> {
        self.0.remove(&peer)?;
        Some(format!("node{} is connected to node{}.", node.slot(), peer.slot()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_told_once_with_its_address() {
        let (node, peer) = (NodeId::new(1).unwrap(), NodeId::new(2).unwrap());
        let mut outages = Outages::default();
        assert_eq!(outages.up(node, peer), None);
        for _ in 0..2 {
            let failures = [(true, "ended"), (true, "reset"), (false, "h:7201 does not answer")];
            let failures = failures.into_iter().chain([failures[2]; 3]);
            let told: Vec<String> = failures
                .filter_map(|(was_up, why)| outages.down(node, peer, was_up, why))
                .collect();
            let expected = [
                "node1 lost the connection to node2.",
                "node1 cannot reach node2: h:7201 does not answer",
            ];
            assert_eq!(told, expected);
            assert_eq!(outages.up(node, peer).unwrap(), "node1 is connected to node2.");
        }
    }
}
