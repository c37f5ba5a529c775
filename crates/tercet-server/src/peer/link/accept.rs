//! The links that this node accepts, and on which it receives.
//!
//! Each connection has a task: it does the handshakes (`meet`), and then passes every frame to the
//! driver (`hand_on`). Only so many connections have a *place*: a newer one displaces the oldest.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use prost::Message as _;
use tercet_raft::NodeId;
use tercet_replica::PeerMessage;
use tokio::io::AsyncRead;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{
    HELLO_TIMEOUT, Inbox, LinkEvent, MessageBody, RETRY_MAX, ReceivedMessage, SILENCE, outdated,
    set_options, write,
};
use crate::peer::frame::{self, FrameKind, FrameReader, Received};
use crate::peer::hello::{Channel, HELLO_BYTES_MAX, Hello, Local, Remote};
use crate::peer::transport::PeerSocket;
use crate::peer::wire;

/// The most accepted connections on which the other side has not said who it is.
pub(super) const STRANGERS_MAX: usize = 64;
/// The most accepted connections for each link of a peer: the current one and the one before. The
/// earlier one may still hold messages that the peer sent before it reconnected.
pub(super) const OF_ONE_LINK_MAX: usize = 2;
/// How long a connection may hold an incomplete frame without receiving more of it.
pub(super) const STALL: Duration = if cfg!(test) { Duration::from_millis(50) } else { SILENCE };

/// An accepted connection, as the other connections see it.
#[derive(Debug)]
struct AcceptedLink {
    received: Rc<Received>,
    /// Notified when a newer connection wants the place of this one, which must then end.
    wanted: Notify,
}

/// The accepted connections that are open, by the link of the peer that they belong to. The key is
/// `None` for connections whose other side has not said who it is.
///
/// If there are too many for a key, the oldest one is closed. Nobody can therefore keep a peer out
/// by opening connections, whether with a copied HELLO or without one. A peer that lost its place
/// dials again and gets a new one.
#[derive(Debug, Default)]
pub(super) struct AcceptedLinks(BTreeMap<Option<(NodeId, Channel)>, VecDeque<Weak<AcceptedLink>>>);

impl AcceptedLinks {
    /// Adds a connection. It has its place until the result is dropped or `wanted` is notified.
    fn enter(
        &mut self,
        link: Option<(NodeId, Channel)>,
        received: Rc<Received>,
    ) -> Rc<AcceptedLink> {
        let max = if link.is_some() { OF_ONE_LINK_MAX } else { STRANGERS_MAX };
        let places = self.0.entry(link).or_default();
        places.retain(|place| place.strong_count() > 0);
        if places.len() == max
            && let Some(oldest) = places.pop_front().and_then(|place| place.upgrade())
        {
            oldest.wanted.notify_one();
        }
        let place = Rc::new(AcceptedLink { received, wanted: Notify::new() });
        places.push_back(Rc::downgrade(&place));
        place
    }

    pub(super) fn unfinished_bytes(&self) -> usize {
        let open = self.0.values().flatten().filter_map(Weak::upgrade);
        open.map(|place| place.received.unfinished.get()).sum()
    }
}

/// Accepts the connections of peers and reads each of them in its own task.
pub(super) async fn accept(
    listener: Rc<TcpListener>,
    local: Rc<Local>,
    inbox: Inbox,
    accepted: Rc<RefCell<AcceptedLinks>>,
) {
    let mut tasks = JoinSet::new();
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            // The process is probably out of file descriptors, which passes.
            sleep(RETRY_MAX).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        let local = Rc::clone(&local);
        let inbox = inbox.clone();
        let accepted = Rc::clone(&accepted);
        tasks.spawn_local(async move {
            let address = address.to_string();
            if set_options(&stream).is_ok()
                && let Some(event) = receive(stream, address, &local, &inbox, &accepted).await
            {
                let _ = inbox.events.send(event);
            }
        });
        // Handshakes run on the driver's thread. Only one begins in each turn of the driver, so
        // that a flood of them cannot delay a heartbeat.
        tokio::task::yield_now().await;
    }
}

/// Reads an accepted connection until it ends. Returns an event if the peer was refused or sent
/// something invalid.
pub(super) async fn receive(
    stream: impl PeerSocket,
    address: String,
    local: &Local,
    inbox: &Inbox,
    accepted: &RefCell<AcceptedLinks>,
) -> Option<LinkEvent> {
    let refused = |why: String| LinkEvent::Refused { address, why };
    let received = Rc::default();
    // Completes when this node gets new secrets or certificates. The link must then be made anew.
    let replaced = local.guard.replaced();
    let (mut reader, remote) =
        match meet(stream, Rc::clone(&received), local, inbox, accepted).await {
            Ok(met) => met,
            Err(why) => return why.map(refused),
        };
    let peer = remote.node;
    let channel = remote.channel;
    let remote = Rc::new(remote);
    let sender = match channel {
        Channel::Control => &inbox.control,
        Channel::Bulk => {
            // Only a bulk link carries frames that are longer than a HELLO.
            reader.trust();
            &inbox.bulk
        }
    };
    let place = accepted.borrow_mut().enter(Some((peer, channel)), received);
    let why = tokio::select! {
        biased;
        why = hand_on(&mut reader, &remote, sender) => why,
        why = end_early(&place) => Some(why.to_owned()),
        () = outdated(replaced, local.node, peer) => None,
    };
    // Free the memory of an incomplete frame before waiting for the driver.
    drop(reader);
    let _ = sender.send(ReceivedMessage { from: remote, body: MessageBody::Ended }).await;
    why.map(|why| refused(format!("{peer}: {why}")))
}

/// Performs the handshakes on an accepted connection within a limited time. Its bytes are counted
/// in `received`.
///
/// # Errors
/// Returns the reason for a refusal, or `None` if it is not worth reporting.
async fn meet<'a>(
    stream: impl PeerSocket + 'a,
    received: Rc<Received>,
    local: &Local,
    inbox: &Inbox,
    accepted: &RefCell<AcceptedLinks>,
) -> Result<(FrameReader<Box<dyn PeerSocket + 'a>>, Remote), Option<String>> {
    let place = accepted.borrow_mut().enter(None, Rc::clone(&received));
    let handshakes = async {
        let (stream, certified) = local.guard.trust().peers.accept(stream).await?;
        let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
        reader.count_in(received);
        let remote = greet(&mut reader, certified, local, inbox).await?;
        Ok((reader, remote))
    };
    tokio::select! {
        biased;
        met = handshakes => met,
        () = place.wanted.notified() => {
            Err(Some(format!("{STRANGERS_MAX} others came before it said who it is")))
        }
        () = sleep(HELLO_TIMEOUT) => Err(Some("it did not say who it is".to_owned())),
    }
}

/// Waits until an open connection has to be closed, and returns the reason.
async fn end_early(place: &AcceptedLink) -> &'static str {
    let mut total = 0;
    loop {
        tokio::select! {
            () = place.wanted.notified() => return "it has newer connections",
            () = sleep(STALL) => {}
        }
        let before = std::mem::replace(&mut total, place.received.total.get());
        if place.received.unfinished.get() > 0 && total == before {
            return "it sent a part of a frame, and then nothing";
        }
    }
}

/// Passes on what arrives on a connection until it ends. Returns the reason for its end, or `None`
/// if the other side closed it.
async fn hand_on<S: AsyncRead + Unpin>(
    reader: &mut FrameReader<S>,
    remote: &Rc<Remote>,
    sender: &mpsc::Sender<ReceivedMessage>,
) -> Option<String> {
    loop {
        let frame = match reader.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) | Err(frame::FrameError::Io(_)) => return None,
            Err(error) => return Some(error.to_string()),
        };
        let body = match frame.kind {
            FrameKind::Forward
            | FrameKind::ForwardReply
            | FrameKind::Transfer
            | FrameKind::TransferReply => MessageBody::Forward(frame),
            FrameKind::Raft | FrameKind::Form => match wire::decode(frame) {
                Ok((message, free_space)) => MessageBody::Replica(message, free_space),
                Err(error) => return Some(error.to_string()),
            },
            FrameKind::Hello | FrameKind::HelloReply => return Some("a second HELLO".to_owned()),
        };
        if let MessageBody::Replica(message, _) = &body
            && !is_from(message, remote)
        {
            return Some("it speaks for another node".to_owned());
        }
        // If the driver is gone, nobody needs a reason.
        sender.send(ReceivedMessage { from: Rc::clone(remote), body }).await.ok()?;
    }
}

/// Returns whether a message names the same sender as the connection's HELLO.
fn is_from(message: &PeerMessage, remote: &Remote) -> bool {
    match message {
        PeerMessage::Form { incarnation, .. } => *incarnation == remote.incarnation,
        PeerMessage::Raft { envelope, .. } => {
            envelope.from == remote.node && envelope.from_incarnation == remote.incarnation
        }
    }
}

/// Reads the HELLO on an accepted connection and answers it. `certified` is the node whose
/// certificate the other side has.
async fn greet<S: PeerSocket>(
    reader: &mut FrameReader<S>,
    certified: Option<NodeId>,
    local: &Local,
    inbox: &Inbox,
) -> Result<Remote, Option<String>> {
    let frame = match reader.next().await {
        Ok(Some(frame)) if frame.kind == FrameKind::Hello => frame,
        // Somebody only checked whether the port is open.
        Ok(None) => return Err(None),
        Ok(Some(_)) => return Err(Some("it did not begin with HELLO".to_owned())),
        Err(error) => return Err(Some(error.to_string())),
    };
    let hello = Hello::decode(frame.message).map_err(|error| Some(error.to_string()))?;
    if let Some(caller) = local.caller(&hello, certified) {
        let _ = inbox.events.send(LinkEvent::Called(caller));
    }
    let (reply, remote) = local.answer(&hello, certified);
    let mut pieces = Vec::new();
    frame::encode(FrameKind::HelloReply, &reply, &[], &mut pieces);
    write(reader.stream(), pieces).await.map_err(|error| Some(error.to_string()))?;
    remote.map_err(Some)
}

/// Reads these bytes as an accepted connection that ends after them. Returns the messages that
/// would reach the driver, and the event that the connection causes.
#[cfg(feature = "fuzzing")]
pub(crate) async fn receive_bytes(
    bytes: &[u8],
    local: &Local,
) -> (Vec<ReceivedMessage>, Option<LinkEvent>) {
    // Every frame is at least as long as its header, so the channel has room for all messages.
    let (control, mut arrived) = mpsc::channel(bytes.len() / frame::HEADER_BYTES + 1);
    let (events, _calls) = mpsc::unbounded_channel();
    let inbox = Inbox { bulk: control.clone(), control, events };
    let stream = tokio::io::join(bytes, tokio::io::sink());
    let ended = receive(stream, "a peer".to_owned(), local, &inbox, &RefCell::default()).await;
    let mut messages = Vec::new();
    while let Ok(message) = arrived.try_recv() {
        messages.push(message);
    }
    (messages, ended)
}
