//! The nodes as a client sees them: the brokers of `Metadata` and `FindCoordinator`.
//!
//! A client gets the addresses of the listener through which it came. A node that lacks this listener is
//! left out, as in Kafka: at its other addresses, the client may reach nothing, or another node.

use tercet_client::ApiError;
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_raft::NodeId;

use super::Client;
use crate::command::{Command, Topology};

impl Client {
    /// Describes the nodes. With `is_current`, names the leader and leaves out those that seem to be down.
    pub(super) async fn nodes(&self, is_current: bool) -> Result<Metadata, ApiError> {
        self.nodes_with(is_current, false).await
    }

    /// Describes the nodes. With `keeps_down`, it leaves none out.
    pub(super) async fn nodes_with(
        &self,
        is_current: bool,
        keeps_down: bool,
    ) -> Result<Metadata, ApiError> {
        let Topology { origin, leader, voters, up, kafka_addresses } =
            self.node().ask(self.deadline(), |reply| Command::Topology { reply }).await?;
        let (leader, id) = (leader.filter(|_| is_current), |node: NodeId| i32::from(node.slot()));
        let listener = self.listener.as_deref();
        // Tools ask all nodes that are listed, and fail if one is down.
        let brokers: Vec<Broker> = (kafka_addresses.into_iter())
            .filter(|(node, _)| {
                keeps_down || leader.is_none_or(|leader| leader == *node || up.contains(*node))
            })
            .filter_map(|(node, addresses)| Broker::at(id(node), addresses.of(listener)?))
            .collect();
        let listed = leader.map(id).filter(|id| brokers.iter().any(|broker| broker.id == *id));
        if let (Some(leader), None, Some(name)) = (leader, listed, listener) {
            self.log(&format_args!(
                "the leader {leader} has no listener {name}: see tercet explain"
            ));
        }
        Ok(Metadata {
            leader: listed,
            brokers,
            cluster_id: origin.map(|origin| format!("{origin:032x}")),
            replicas: voters.iter().map(id).collect(),
            in_sync: voters.iter().filter(|node| up.contains(*node)).map(id).collect(),
            topics: Vec::new(),
            operations: None,
        })
    }
}
