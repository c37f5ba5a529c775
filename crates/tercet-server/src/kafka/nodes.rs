//! The nodes as a client sees them: the brokers of `Metadata` and `FindCoordinator`.

use tercet_client::ApiError;
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_raft::NodeId;

use super::Client;
use crate::command::{Command, Topology};

impl Client {
    /// Describes the nodes. With `is_current`, names the leader and leaves out those that seem to be down.
    pub(super) async fn nodes(&self, is_current: bool) -> Result<Metadata, ApiError> {
        let Topology { origin, leader, voters, up, kafka_addresses } =
            self.node().ask(self.deadline(), |reply| Command::Topology { reply }).await?;
        let (leader, id) = (leader.filter(|_| is_current), |node: NodeId| i32::from(node.slot()));
        // Tools ask all nodes that are listed, and fail if one is down.
        let brokers: Vec<Broker> = (kafka_addresses.into_iter())
            .filter(|(node, _)| leader.is_none_or(|leader| leader == *node || up.contains(*node)))
            .filter_map(|(node, address)| Broker::at(id(node), &address))
            .collect();
        Ok(Metadata {
            leader: leader.map(id).filter(|id| brokers.iter().any(|broker| broker.id == *id)),
            brokers,
            cluster_id: origin.map(|origin| format!("{origin:032x}")),
            replicas: voters.iter().map(id).collect(),
            in_sync: voters.iter().filter(|node| up.contains(*node)).map(id).collect(),
            topics: Vec::new(),
        })
    }
}
