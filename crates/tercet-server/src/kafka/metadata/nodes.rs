//! The nodes as a client sees them: the brokers of `Metadata` and `FindCoordinator`.
//!
//! A client gets the addresses of the listener through which it came. A node that lacks this
//! listener is left out, as in Kafka: at its other addresses, the client may reach nothing, or
//! another node.
//!
//! A *shared address* is that of a proxy which passes each connection to the leader. A client that
//! comes through it sees the leader as one broker that never changes. If all nodes were listed, a
//! tool would ask the leader once for each, and show each group three times.

use tercet_client::ApiError;
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_raft::NodeId;

use crate::command::{DriverCommand, Topology};
use crate::kafka::Client;

/// The id of the broker behind a shared address. No node has it.
const SHARED_BROKER: u8 = 0;

impl Client {
    /// Returns whether the client has come through a shared address.
    pub(in crate::kafka) fn is_shared(&self) -> bool {
        self.port.options.is_shared(self.listener.as_deref())
    }

    /// Returns the id under which the client knows this node.
    pub(in crate::kafka) fn broker_id(&self) -> u8 {
        if self.is_shared() { SHARED_BROKER } else { self.node().id() }
    }

    /// Lists this node among the replicas under the id that the client knows. Tools look for a
    /// broker's partitions there.
    pub(super) fn rename_replica(&self, metadata: &mut Metadata) {
        let own = i32::from(self.node().id());
        let known = i32::from(self.broker_id());
        for ids in [&mut metadata.replicas, &mut metadata.in_sync] {
            for id in ids.iter_mut() {
                if *id == own {
                    *id = known;
                }
            }
            // The shared broker goes first, and the others keep their order.
            ids.sort_by_key(|id| *id != i32::from(SHARED_BROKER));
        }
    }

    /// Describes the nodes. `is_current` says that a leader has confirmed this node. Only then does
    /// this name the leader, and leave out the nodes that seem to be down.
    pub(in crate::kafka) async fn nodes(&self, is_current: bool) -> Result<Metadata, ApiError> {
        let keeps_down = false;
        self.nodes_with(is_current, keeps_down).await
    }

    /// Describes the nodes. With `keeps_down`, it leaves none out.
    pub(super) async fn nodes_with(
        &self,
        is_current: bool,
        keeps_down: bool,
    ) -> Result<Metadata, ApiError> {
        let Topology { origin, leader, voters, up, kafka_addresses } =
            self.node().ask(self.deadline(), |reply| DriverCommand::Topology { reply }).await?;
        let leader = if is_current { leader } else { None };
        let id = |node: NodeId| i32::from(node.slot());
        let listener = self.listener.as_deref();
        // Tools ask all nodes that are listed, and fail if one is down.
        let mut brokers: Vec<Broker> = (kafka_addresses.into_iter())
            .filter(|(node, _)| {
                keeps_down || leader.is_none_or(|leader| leader == *node || up.contains(*node))
            })
            .filter_map(|(node, addresses)| Broker::at(id(node), addresses.of(listener)?))
            .collect();
        let mut listed_leader =
            leader.map(id).filter(|id| brokers.iter().any(|broker| broker.id == *id));
        if let (Some(leader), None, Some(name)) = (leader, listed_leader, listener) {
            self.log(&format_args!(
                "the leader {leader} has no listener {name}: see tercet explain"
            ));
        }
        if self.is_shared() {
            let own =
                brokers.iter().find(|broker| broker.id == i32::from(self.node().id())).cloned();
            if !keeps_down {
                brokers.clear();
            }
            if let Some(own) = own {
                brokers.push(Broker { id: SHARED_BROKER.into(), ..own });
            }
            listed_leader = listed_leader.and(Some(SHARED_BROKER.into()));
        }
        Ok(Metadata {
            leader: listed_leader,
            brokers,
            cluster_id: origin.map(|origin| format!("{origin:032x}")),
            replicas: voters.iter().map(id).collect(),
            in_sync: voters.iter().filter(|node| up.contains(*node)).map(id).collect(),
            topics: Vec::new(),
            operations: None,
        })
    }
}
