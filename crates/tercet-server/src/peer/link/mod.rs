//! The links of a node. It sends on those that it dialled and receives on those that it accepted.
//! The links run on the driver thread, except that a thread of their own sends large frames.
//!
//! The driver never waits for a socket. [`DialledLink::send`] queues a frame, and
//! [`DialledLink::pump`] lets it leave. A leader's entries are thus in flight while its own disk
//! writes them.
//!
//! A node dials each peer twice: a *control* link for votes and heartbeats, and a *bulk* link for
//! entries. A peer is named by its *slot*, the number that a new machine may take over. Its
//! *routes* are the addresses at which it may be found.

mod accept;
mod dial;
mod outbox;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use socket2::SockRef;
use tercet_raft::NodeId;
use tercet_replica::{PeerMessage, Route, Routes};
use tercet_wal::FreeSpace;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

#[cfg(feature = "fuzzing")]
pub(crate) use self::accept::receive_bytes;
use self::accept::{AcceptedLinks, accept};
#[cfg(feature = "fuzzing")]
pub(crate) use self::dial::dial_bytes;
use self::dial::{DialledLink, dial, send_once};
use super::frame::{self, Frame, FrameKind};
use super::hello::{CallingPeer, Channel, Local, Remote};
use super::transport::PeerSocket;
use super::wire;
use crate::threads::RuntimeThread;

/// How long the handshakes may take, and the look-up of a name.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// The first pause between two attempts to connect. It doubles up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_millis(250);
/// How long sent bytes may stay unacknowledged before the operating system closes the connection.
const SILENCE: Duration = Duration::from_secs(5);
/// When this node gets new secrets or certificates, its links end one peer at a time, so far apart.
const RENEWAL_STEP: Duration = Duration::from_millis(100);
/// How many messages may wait for the driver before the links stop reading.
const INBOX: usize = 64;

/// An event on a link.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    /// A dialled link is up.
    Up(Remote),
    /// A dialled link ended, or could not be established.
    Down { peer: NodeId, was_up: bool, why: String },
    /// An accepted connection was refused, or closed because of what it sent. `why` does not depend
    /// on the port, so it is the same when the same peer tries again.
    Refused { address: String, why: String },
    /// A node has said who it is on an accepted connection.
    Called(CallingPeer),
}

/// A message that arrived on an accepted link.
#[derive(Debug)]
pub(crate) struct ReceivedMessage {
    pub(crate) from: Rc<Remote>,
    pub(crate) body: MessageBody,
}

/// The content of a [`ReceivedMessage`].
#[derive(Debug)]
pub(crate) enum MessageBody {
    /// A message for the replica, and the free space of its sender.
    Replica(PeerMessage, Option<FreeSpace>),
    /// A forwarded request, or the answer to one. The driver decodes it.
    Forward(Frame),
    /// The peer's link has ended. This comes after all messages of the link. Otherwise a heartbeat
    /// that is delivered late would make a dead leader look alive.
    Ended,
}

/// All links of a node. They are closed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Links {
    /// The free space of this node. Each message of Raft states it.
    pub(crate) free_space: Option<FreeSpace>,
    local: Rc<Local>,
    events: mpsc::UnboundedSender<LinkEvent>,
    /// The links that this node dials.
    outgoing: BTreeMap<(NodeId, Channel), Rc<DialledLink>>,
    accepted: Rc<RefCell<AcceptedLinks>>,
    /// The tasks of the links. They are aborted when this value is dropped.
    tasks: JoinSet<()>,
    /// Writes the frames that the driver hands over.
    sender: RuntimeThread,
}

/// The sending ends of a [`Mailbox`].
#[derive(Clone, Debug)]
struct Inbox {
    control: mpsc::Sender<ReceivedMessage>,
    bulk: mpsc::Sender<ReceivedMessage>,
    events: mpsc::UnboundedSender<LinkEvent>,
}

/// The channels on which the driver receives messages and events.
#[derive(Debug)]
pub(crate) struct Mailbox {
    pub(crate) control: mpsc::Receiver<ReceivedMessage>,
    pub(crate) bulk: mpsc::Receiver<ReceivedMessage>,
    pub(crate) events: mpsc::UnboundedReceiver<LinkEvent>,
}

impl Links {
    /// Starts to accept the connections of peers. Must run inside a `LocalSet`.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(
        local: &Rc<Local>,
        listener: Rc<TcpListener>,
    ) -> io::Result<(Self, Mailbox)> {
        let sender = RuntimeThread::start("tercet-send")?;
        let (control, control_rx) = mpsc::channel(INBOX);
        let (bulk, bulk_rx) = mpsc::channel(INBOX);
        let (events, events_rx) = mpsc::unbounded_channel();
        let inbox = Inbox { control, bulk, events };
        let mut tasks = JoinSet::new();
        let events = inbox.events.clone();
        let accepted = Rc::default();
        tasks.spawn_local(accept(listener, Rc::clone(local), inbox, Rc::clone(&accepted)));
        let mailbox = Mailbox { control: control_rx, bulk: bulk_rx, events: events_rx };
        let local = Rc::clone(local);
        let outgoing = BTreeMap::new();
        Ok((Self { free_space: None, local, events, outgoing, accepted, tasks, sender }, mailbox))
    }

    /// Dials these peers from now on, and closes the links to all others.
    pub(crate) fn follow(&mut self, routes: &Routes) {
        self.outgoing.retain(|(peer, _), link| {
            link.reroute(routes.get(peer).map_or(&[], Vec::as_slice));
            routes.contains_key(peer)
        });
        for (peer, routes) in routes {
            for channel in Channel::ALL {
                self.outgoing.entry((*peer, channel)).or_insert_with(|| {
                    let link = Rc::new(DialledLink::new(routes.clone()));
                    let local = Rc::clone(&self.local);
                    let events = self.events.clone();
                    let sender = self.sender.runtime.clone();
                    let task = dial(Rc::clone(&link), *peer, channel, local, events, sender);
                    self.tasks.spawn_local(task);
                    link
                });
            }
        }
    }

    /// Returns the address at which a peer is reached, or else the first one at which it is
    /// dialled.
    pub(crate) fn address(&self, peer: NodeId) -> Option<String> {
        let link = self.outgoing.get(&(peer, Channel::Control))?;
        let reached = link.reached.borrow().as_ref().map(|remote| remote.home.clone());
        reached.or_else(|| link.routes.borrow().first().map(|route| route.address.clone()))
    }

    /// Returns whether a link to this peer is up without TLS.
    pub(crate) fn is_plain(&self, peer: NodeId) -> bool {
        let mut links =
            Channel::ALL.iter().filter_map(|channel| self.outgoing.get(&(peer, *channel)));
        links.any(|link| link.outbox.borrow().as_ref().is_some_and(|it| !it.transport.has_tls()))
    }

    /// Sends one message to `address`, on a connection of its own. This answers a machine that the
    /// links to its slot may not lead to, such as one that was removed or replaced.
    pub(crate) fn send_to(&mut self, to: NodeId, address: String, message: &PeerMessage) {
        let mut pieces = Vec::with_capacity(2);
        wire::encode(message, self.free_space, &mut pieces);
        let local = Rc::clone(&self.local);
        // Frees the tasks that have ended.
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn_local(async move {
            // The node asks again, so it does not matter if the message is lost.
            send_once(to, Route { address, disk: None }, pieces, &local).await;
        });
    }

    /// Returns whether a link leads to a program that does not speak the version of the cluster.
    fn is_older(&self, link: &DialledLink) -> bool {
        link.reached.borrow().as_ref().is_some_and(|remote| !self.local.is_understood_by(remote))
    }

    /// Closes the links to such programs. The next handshake refuses them.
    pub(crate) fn reset_older(&self) {
        for link in self.outgoing.values().filter(|link| self.is_older(link)) {
            link.reset();
        }
    }

    /// Queues a message of the replica. Returns `false` if it is lost.
    pub(crate) fn send(&self, to: NodeId, message: &PeerMessage) -> bool {
        let channel = if message.is_bulk() { Channel::Bulk } else { Channel::Control };
        let Some(link) = self.outgoing.get(&(to, channel)).filter(|link| !self.is_older(link))
        else {
            return false;
        };
        let mut pieces = Vec::with_capacity(2);
        wire::encode(message, self.free_space, &mut pieces);
        link.send(pieces)
    }

    /// Queues a frame of another kind on the bulk link. Returns `false` if it is lost.
    pub(crate) fn send_frame(
        &self,
        to: NodeId,
        kind: FrameKind,
        message: &impl prost::Message,
    ) -> bool {
        let Some(link) = self.outgoing.get(&(to, Channel::Bulk)) else {
            return false;
        };
        let mut pieces = Vec::with_capacity(1);
        frame::encode(kind, message, &[], &mut pieces);
        link.send(pieces)
    }

    /// Returns how many bytes wait for the sockets of all links together.
    pub(crate) fn queued_bytes(&self) -> usize {
        let of_link = |link: &Rc<DialledLink>| Some(link.outbox.borrow().as_ref()?.queued_bytes());
        self.outgoing.values().filter_map(of_link).sum()
    }

    /// Returns how many bytes of incomplete frames all accepted links hold together.
    pub(crate) fn unfinished_bytes(&self) -> usize {
        self.accepted.borrow().unfinished_bytes()
    }

    /// Closes the links that this node dialled to a peer. They are dialled again.
    #[cfg(feature = "lab")]
    pub(crate) fn reset(&self, peer: NodeId) {
        for (_, link) in self.outgoing.iter().filter(|((to, _), _)| *to == peer) {
            link.reset();
        }
    }

    /// Lets the queued frames of all links leave.
    pub(crate) fn pump(&self) {
        for link in self.outgoing.values() {
            link.pump();
        }
    }
}

fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    #[cfg(target_os = "linux")]
    return socket.set_tcp_user_timeout(Some(SILENCE));
    // Unlike Linux, the BSD systems also send keepalive probes while sent bytes are unacknowledged.
    #[cfg(not(target_os = "linux"))]
    {
        let second = Duration::from_secs(1);
        let probes = socket2::TcpKeepalive::new().with_time(SILENCE - 2 * second);
        socket.set_tcp_keepalive(&probes.with_interval(second).with_retries(2))
    }
}

/// Completes when a link must end, because this node's secrets or certificates were `replaced`. The
/// delay differs for each peer: if a leader lost all links at once, the others would elect another.
async fn outdated(replaced: impl Future<Output = ()>, node: NodeId, peer: NodeId) {
    replaced.await;
    sleep(RENEWAL_STEP * u32::from(node.slot() + peer.slot())).await;
}

/// Writes the pieces of a frame, and waits until the socket has all of it.
async fn write(stream: &mut impl PeerSocket, pieces: Vec<Bytes>) -> io::Result<()> {
    for mut piece in pieces {
        stream.write_all_buf(&mut piece).await?;
    }
    stream.flush().await
}
