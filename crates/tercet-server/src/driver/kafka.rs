//! The driver's commands for Kafka's clients: submits that keep their order, the addresses of the
//! nodes, and the ends of many streams at once.

use std::ops::Range;
use std::sync::Arc;

use tercet_client::ApiError;
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_raft::NodeId;
use tercet_replica::{ClientName, Fence, Name, Submitted};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use super::{Driver, PeerLink, ReplyTo, read_error};
use crate::budget::Reservation;
use crate::node::Proposal;

/// A request to the driver. The answer comes on `reply`.
#[derive(Debug)]
pub(crate) enum KafkaCommand {
    /// Append, if this node leads and the fence admits it. Nothing is forwarded or repeated.
    Submit {
        client: ClientName,
        submit: Proposal,
        fence: Fence,
        memory: Arc<Memory>,
        reply: oneshot::Sender<Result<Submitted, ApiError>>,
    },
    /// Describe the nodes. With `is_current`, name the leader and leave out those that seem to be down.
    Nodes { is_current: bool, reply: oneshot::Sender<Metadata> },
    /// Describe streams as this node has applied them. `None` stands for one that it does not know.
    Bounds { streams: Vec<Name>, reply: oneshot::Sender<Result<Vec<Option<Bounds>>, ApiError>> },
}

/// The memory of the batches of one request. It is released with the last answer of the driver, whether the
/// client reads its response or not.
#[derive(Default, Debug)]
pub(crate) struct Memory {
    pub(crate) _taken: Option<Reservation>,
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
}

/// The records that a stream holds.
#[derive(Debug)]
pub(crate) struct Bounds {
    pub(crate) stream_id: u64,
    pub(crate) seqs: Range<u64>,
    /// The end of `seqs` as it changes.
    pub(crate) end: watch::Receiver<u64>,
}

impl Driver<'_> {
    pub(super) fn on_kafka(&mut self, command: KafkaCommand) {
        match command {
            KafkaCommand::Submit { client, submit, fence, memory, reply } => {
                self.enqueue(
                    client,
                    submit,
                    Some(fence),
                    ReplyTo::Kafka { reply, _memory: memory },
                );
            }
            KafkaCommand::Nodes { is_current, reply } => drop(reply.send(self.nodes(is_current))),
            KafkaCommand::Bounds { streams, reply } => {
                let _ = reply.send(streams.iter().map(|name| self.bounds(name)).collect());
            }
        }
    }

    fn bounds(&mut self, name: &Name) -> Result<Option<Bounds>, ApiError> {
        let found = self.replica.bounds_of(name).map_err(read_error)?;
        Ok(found
            .and_then(|(id, seqs)| Some(Bounds { stream_id: id, seqs, end: self.watch_end(id)? })))
    }

    fn nodes(&self, is_current: bool) -> Metadata {
        let (me, id) = (self.local.node, |node: NodeId| i32::from(node.slot()));
        let is_up =
            |node: &NodeId| *node == me || self.peers.get(node).is_some_and(PeerLink::is_up);
        let leader = self.leader().filter(|_| is_current);
        let peers = self.peers.iter().map(|(node, link)| (*node, &link.kafka_address));
        // Tools ask all nodes that are listed, and fail if one is down.
        let brokers: Vec<Broker> = std::iter::once((me, &self.local.kafka_address))
            .chain(peers)
            .filter(|(node, _)| leader.is_none_or(|leader| leader == *node || is_up(node)))
            .filter_map(|(node, address)| Broker::at(id(node), address))
            .collect();
        let voters = self.replica.raft().map(|raft| raft.table().voters()).unwrap_or_default();
        Metadata {
            leader: leader.map(id).filter(|id| brokers.iter().any(|broker| broker.id == *id)),
            brokers,
            cluster_id: self.replica.origin().map(|origin| format!("{origin:032x}")),
            replicas: voters.iter().map(id).collect(),
            in_sync: voters.iter().filter(is_up).map(id).collect(),
            topics: Vec::new(),
        }
    }
}
