//! Transfers of leadership. A follower passes the request on to the leader.

use bytes::Bytes;
use prost::Message as _;
use tercet_client::{ApiError, Reason, from_detail, to_detail, v1};
use tercet_raft::{NodeId, TransferError};
use tercet_replica::Fatal;
use tercet_streams::ClientName;
use tokio::sync::oneshot;

use super::Driver;
use crate::command::forward::{unreadable, unreadable_answer};
use crate::peer::frame::FrameKind;

/// The receiver of the result of a transfer.
#[derive(Debug)]
pub(super) enum TransferWaiter {
    /// A client of this node.
    Here(oneshot::Sender<Result<u8, ApiError>>),
    /// A peer that forwarded the request. `id` is the peer's number for it.
    Peer { node: NodeId, id: u64 },
}

/// A transfer that was forwarded to the leader and is not answered yet.
#[derive(Debug)]
pub(super) struct ForwardedTransfer {
    leader: NodeId,
    reply: oneshot::Sender<Result<u8, ApiError>>,
}

/// A forwarded transfer, or the answer to it, on the wire.
#[derive(Clone, PartialEq, prost::Message)]
struct WireTransfer {
    /// A number that the answer repeats.
    #[prost(uint64, tag = "1")]
    id: u64,
    /// The slot of the next leader. In a request, 0 stands for the most up-to-date peer.
    #[prost(uint32, tag = "2")]
    leader: u32,
    /// In a request: the name of the client; empty if it is anonymous.
    #[prost(string, tag = "3")]
    client: String,
    /// In an answer: the reason of a failure.
    #[prost(message, optional, tag = "4")]
    error: Option<v1::ErrorDetail>,
}

impl Driver<'_> {
    /// Begins a transfer for a client of this node, to the slot `to` or else the most up-to-date
    /// peer. If the request cannot be forwarded, this node's replica carries it out or refuses it.
    pub(super) fn transfer(
        &mut self,
        client: &ClientName,
        to: Option<u8>,
        reply: oneshot::Sender<Result<u8, ApiError>>,
    ) -> Result<(), Fatal> {
        let leader = self
            .leader()
            .filter(|leader| self.peers.contains_key(leader))
            .filter(|peer| !self.desk.lab.is_cut(*peer));
        // No node has the slot 0, and on the wire it would mean any peer.
        if let Some(leader) = leader
            && to != Some(0)
        {
            let id = self.tag();
            let client = client.to_string();
            let request = WireTransfer { id, leader: to.map_or(0, u32::from), client, error: None };
            if self.links.send_frame(leader, FrameKind::Transfer, &request) {
                self.forwarded_transfers.retain(|_, transfer| !transfer.reply.is_closed());
                self.forwarded_transfers.insert(id, ForwardedTransfer { leader, reply });
                return Ok(());
            }
        }
        self.begin_transfer(to, TransferWaiter::Here(reply))
    }

    fn begin_transfer(&mut self, to: Option<u8>, waiter: TransferWaiter) -> Result<(), Fatal> {
        let to = to.map(NodeId::new);
        // A slot was given, but no node can have it.
        if to == Some(None) {
            self.answer_transfer(
                waiter,
                Err(ApiError::new(Reason::Invalid, "there is no such node")),
            );
            return Ok(());
        }
        self.transfers.push(waiter);
        self.replica.transfer(self.now(), to.flatten())
    }

    /// Answers all who wait for the transfer that has ended.
    pub(super) fn end_transfer(&mut self, result: Result<NodeId, TransferError>) {
        for waiter in std::mem::take(&mut self.transfers) {
            self.answer_transfer(waiter, self.transferred(result));
        }
    }

    fn answer_transfer(&self, waiter: TransferWaiter, result: Result<u8, ApiError>) {
        match waiter {
            TransferWaiter::Here(reply) => drop(reply.send(result)),
            TransferWaiter::Peer { node, id } => {
                let answer = WireTransfer {
                    id,
                    leader: result.as_ref().map_or(0, |slot| u32::from(*slot)),
                    client: String::new(),
                    error: result.as_ref().err().map(to_detail),
                };
                self.links.send_frame(node, FrameKind::TransferReply, &answer);
            }
        }
    }

    /// Handles a transfer that a peer has forwarded, or the answer to one.
    pub(super) fn on_transfer(
        &mut self,
        from: NodeId,
        is_answer: bool,
        message: Bytes,
    ) -> Result<(), Fatal> {
        // The number comes first on the wire, so a message that cannot be read still ends the wait
        // for it.
        let mut wire = WireTransfer::default();
        let decoded = wire.merge(message);
        let WireTransfer { id, leader, client, error } = wire;
        let leader = u8::try_from(leader).unwrap_or(u8::MAX);
        if is_answer {
            let error = decoded.err().map(unreadable_answer).or_else(|| error.map(from_detail));
            if let Some(ForwardedTransfer { reply, .. }) = self.forwarded_transfers.remove(&id) {
                let _ = reply.send(error.map_or(Ok(leader), Err));
            }
            return Ok(());
        }
        let waiter = TransferWaiter::Peer { node: from, id };
        if let Err(why) = decoded {
            self.answer_transfer(waiter, Err(unreadable(why)));
            return Ok(());
        }
        // The node that took the request may not know of a revocation.
        if let Some(revoked) = self.replica.revoked()
            && let Some(name) = ClientName::new(&client)
            && revoked.contains_key(&name)
        {
            self.answer_transfer(waiter, Err(crate::security::revoked(Some(&name))));
            return Ok(());
        }
        self.begin_transfer(Some(leader).filter(|slot| *slot != 0), waiter)
    }

    /// Fails the transfers that were forwarded on a link that has ended.
    pub(super) fn fail_transfers(&mut self, peer: NodeId) {
        let lost = self.forwarded_transfers.extract_if(.., |_, transfer| transfer.leader == peer);
        for (_, ForwardedTransfer { reply, .. }) in lost {
            let why = format!("{peer} was lost with the request in flight: see tercet status");
            let _ = reply.send(Err(ApiError::new(Reason::LeadershipLost, why)));
        }
    }
}
