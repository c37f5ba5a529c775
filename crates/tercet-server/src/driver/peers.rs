//! What arrives from the peers, and what is forwarded to the leader.
//!
//! A follower sends a client's submit to the leader under a new id, and keeps the client's reply
//! channel until an answer with that id comes. If the link or the leader is lost first, it fails
//! the submit, and the caller retries.

use std::time::{Duration, Instant};

use tercet_client::{ApiError, Reason};
use tercet_raft::{NodeId, Profile};
use tercet_replica::{Fatal, Request, SubmitError, Submitted};
use tokio::sync::oneshot;

use super::view::profile_name;
use super::{Driver, ReplyTo};
use crate::command::Answered;
use crate::command::forward::{self, ForwardReply};
use crate::config::KafkaAddresses;
use crate::peer::frame::{Frame, FrameKind};
use crate::peer::hello::{CallingPeer, Channel, Remote};
use crate::peer::link::{LinkEvent, MessageBody, ReceivedMessage};

/// How long a reason for refusing connections is not logged again.
const REFUSAL_EVERY: Duration = Duration::from_secs(60);
/// The most distinct reasons that are logged within [`REFUSAL_EVERY`]. A peer that sends garbage
/// can be refused for many reasons.
const REFUSALS_MAX: usize = 16;

/// The state of this node's links to a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLink {
    /// How many of the links that this node dials are up.
    pub(super) up: u32,
    /// The address at which the peer serves clients; empty until the peer has announced it.
    pub(super) client_address: String,
    /// The peer's addresses for Kafka's clients.
    pub(super) kafka: KafkaAddresses,
    /// Why a link failed last; empty if all links are up.
    pub(super) error: String,
    /// When the last link came up.
    pub(super) since: Option<Instant>,
    /// The variant of Raft that the peer named on that link.
    pub(super) profile: Option<Profile>,
}

impl PeerLink {
    /// Returns whether all links that this node dials to the peer are up.
    pub(super) const fn is_up(&self) -> bool {
        self.up as usize == Channel::ALL.len()
    }
}

/// A submit that was forwarded to a peer and is not answered yet.
#[derive(Debug)]
pub(super) struct ForwardedSubmit {
    pub(super) to: NodeId,
    pub(super) reply: oneshot::Sender<Answered>,
}

impl Driver<'_> {
    /// Hands a peer's message to the replica, or handles a forwarded request or the end of a link.
    pub(super) fn on_arrived(&mut self, arrived: ReceivedMessage) -> Result<(), Fatal> {
        let from = arrived.from.node;
        match arrived.body {
            MessageBody::Replica(message, free_space) => {
                self.replica.note_peer_space(from, free_space);
                self.desk.lab.on_message(from, &message);
                self.desk.reporter.message(from, &message);
                let now = self.now();
                self.replica.receive(now, from, &arrived.from.home, message)
            }
            MessageBody::Forward(frame) => self.on_forward(from, frame),
            MessageBody::Ended => self.on_link_lost(from),
        }
    }

    /// Opens and closes links if the routes to the peers have changed.
    pub(super) fn follow_routes(&mut self) {
        let Some(routes) = self.replica.poll_routes() else { return };
        self.links.follow(&routes);
        self.peers.retain(|peer, link| routes.contains_key(peer) || link.up > 0);
        for peer in routes.into_keys() {
            self.peers.entry(peer).or_default();
        }
        self.diagnosis_due = None;
    }

    /// Tells the replica what a peer has said of itself in its handshake.
    fn on_call(&mut self, CallingPeer { remote, introduction }: CallingPeer) -> Result<(), Fatal> {
        self.replica.on_call((remote.node, remote.incarnation, &remote.home), &introduction)
    }

    /// Handles a request that a peer has forwarded, or the answer to one of this node.
    fn on_forward(&mut self, from: NodeId, frame: Frame) -> Result<(), Fatal> {
        match frame.kind {
            FrameKind::Forward => {
                let (id, request) = forward::decode_submit(frame.message);
                if let Err(error) =
                    request.and_then(|request| self.take_forwarded(from, id, request))
                {
                    self.answer_forwarded(from, id, &Err(error));
                }
            }
            FrameKind::ForwardReply => {
                let ForwardReply { id, result } = forward::decode_reply(frame.message);
                if let Some(forwarded) = self.forwarded.remove(&id) {
                    let _ = forwarded.reply.send(result.into());
                }
            }
            FrameKind::Transfer | FrameKind::TransferReply => {
                return self.on_transfer(
                    from,
                    frame.kind == FrameKind::TransferReply,
                    frame.message,
                );
            }
            FrameKind::Hello | FrameKind::HelloReply | FrameKind::Form | FrameKind::Raft => {
                unreachable!("the link hands on only forwarded requests and their answers")
            }
        }
        Ok(())
    }

    /// Checks a forwarded submit against the limits, reserves its memory, and queues it.
    fn take_forwarded(&mut self, from: NodeId, id: u64, request: Request) -> Result<(), ApiError> {
        let share = self.desk.budget.share_of(&request.client);
        let _taken = self.config.limits.take(&share, &request)?;
        self.enqueue(request, ReplyTo::Peer { node: from, id, _taken });
        Ok(())
    }

    /// Sends a submit to the peer that is believed to lead, or refuses it at once.
    pub(super) fn forward(
        &mut self,
        to: u8,
        request: &Request,
        deadline: Instant,
        reply: oneshot::Sender<Answered>,
    ) {
        let Some(peer) = NodeId::new(to).filter(|peer| self.peers.contains_key(peer)) else {
            let _ = reply.send(Err(self.no_leader()).into());
            return;
        };
        match self.send_submit(peer, request, deadline) {
            Ok(id) => {
                self.forwarded.insert(id, ForwardedSubmit { to: peer, reply });
            }
            Err(error) => drop(reply.send(Err(error).into())),
        }
    }

    /// Queues a submit for a peer. Returns the id that its answer will have.
    fn send_submit(
        &mut self,
        peer: NodeId,
        request: &Request,
        deadline: Instant,
    ) -> Result<u64, ApiError> {
        // Kafka's clients and importers must send such requests to the leader themselves.
        if request.is_local() {
            return Err(self.submit_error(SubmitError::NotLeader));
        }
        let id = self.tag();
        let message =
            forward::encode_submit(id, request, deadline, self.replica.versions().cluster);
        let program = self.replica.program_version_of(peer, self.now());
        if program.is_some_and(|version| version < forward::VERSION_WHOLE_TOPICS)
            && let Ok(Some(error)) =
                self.replica.inspect(|catalog| forward::refusal_for_older_leader(request, catalog))
        {
            return Err(error);
        }
        // The lab drops only messages of the replica, so a link that it has cut is checked here.
        if self.desk.lab.is_cut(peer) || !self.links.send_frame(peer, FrameKind::Forward, &message)
        {
            let why = format!("the leader is node {}, which this node cannot reach", peer.slot());
            return Err(ApiError::new(Reason::NoLeader, why).with_leader(self.leader_address()));
        }
        Ok(id)
    }

    pub(super) fn answer_forwarded(
        &self,
        to: NodeId,
        id: u64,
        result: &Result<Submitted, ApiError>,
    ) {
        self.links.send_frame(to, FrameKind::ForwardReply, &forward::encode_reply(id, result));
    }

    /// Fails all unanswered submits that were forwarded to this peer, so that their callers retry.
    pub(super) fn fail_forwarded(&mut self, peer: NodeId) {
        for (_, forwarded) in self.forwarded.extract_if(.., |_, forwarded| forwarded.to == peer) {
            let why = format!("{peer} was lost as the leader with the request in flight");
            let _ = forwarded.reply.send(Err(ApiError::new(Reason::LeadershipLost, why)).into());
        }
    }

    /// Handles the end of a link that was up, whichever side had dialled it. Messages in flight may
    /// be lost.
    fn on_link_lost(&mut self, peer: NodeId) -> Result<(), Fatal> {
        let now = self.now();
        self.replica.link_lost(now, peer)?;
        // If the link that ended is one that the peer had dialled, this node can still send.
        if self.peers.get(&peer).is_some_and(PeerLink::is_up) {
            self.replica.link_up(peer);
        }
        self.fail_forwarded(peer);
        self.fail_transfers(peer);
        Ok(())
    }

    /// Warns of a peer with another variant of Raft.
    fn compare_profile(&mut self, peer: NodeId, theirs: Option<Profile>) {
        let own = self.local.profile;
        if let Some(theirs) = theirs.filter(|theirs| *theirs != own) {
            self.warn(format!(
                "the profile is {} on this node, but {} on {peer}: start all nodes with the same one",
                profile_name(own),
                profile_name(theirs)
            ));
        }
    }

    pub(super) fn on_link(&mut self, event: LinkEvent) -> Result<(), Fatal> {
        match event {
            LinkEvent::Called(caller) => self.on_call(caller)?,
            LinkEvent::Up(remote) => self.on_link_up(remote),
            LinkEvent::Down { peer, was_up, why } => self.on_link_down(peer, was_up, why)?,
            LinkEvent::Refused { address, why } => self.log_refusal(&address, why),
        }
        Ok(())
    }

    fn on_link_up(&mut self, remote: Remote) {
        self.diagnosis_due = None;
        let link = self.peers.entry(remote.node).or_default();
        link.up += 1;
        link.client_address = remote.client_address;
        link.kafka = remote.kafka;
        link.since = Some(Instant::now());
        link.profile = remote.profile;
        if link.is_up() {
            link.error.clear();
            self.replica.link_up(remote.node);
            tracing::debug!(peer = %remote.node, "connected");
            self.desk.lab.on_link_up(remote.node);
            self.compare_profile(remote.node, remote.profile);
        }
    }

    fn on_link_down(&mut self, peer: NodeId, was_up: bool, why: String) -> Result<(), Fatal> {
        // With the modern profile, Raft itself reports a lost link to the leader. The lab must not
        // print it twice.
        let is_modern = self.local.profile == Profile::Modern;
        if !(was_up && is_modern && self.leader() == Some(peer)) {
            self.desk.lab.on_link_down(peer, was_up, &why);
        }
        let link = self.peers.entry(peer).or_default();
        let is_news = link.error != why;
        link.error.clone_from(&why);
        if was_up {
            link.up = link.up.saturating_sub(1);
            self.diagnosis_due = None;
            self.on_link_lost(peer)?;
        }
        if is_news {
            tracing::info!(%peer, "{why}");
        }
        Ok(())
    }

    fn log_refusal(&mut self, address: &str, why: String) {
        // A refused peer retries again and again. The same reason is not logged each time.
        let now = Instant::now();
        self.refusals.retain(|_, said| now - *said < REFUSAL_EVERY);
        if self.refusals.len() < REFUSALS_MAX && !self.refusals.contains_key(&why) {
            self.warn(format!("a connection from {address} was refused: {why}"));
            self.refusals.insert(why, now);
        }
    }
}
