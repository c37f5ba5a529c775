//! The links that this node dials, and on which it sends.
//!
//! The link's task (`dial`) connects, gives the driver an [`Outbox`] for the connection, and
//! connects again when that ends. A *route* is an address at which the peer may be found. A link
//! has several, the best one first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use prost::Message as _;
use tercet_raft::NodeId;
use tercet_replica::Route;
use tokio::net::{TcpStream, lookup_host};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::outbox::Outbox;
use super::{HELLO_TIMEOUT, LinkEvent, RETRY_FIRST, RETRY_MAX, outdated, set_options, write};
use crate::peer::frame::{self, FrameKind, FrameReader};
use crate::peer::hello::{Channel, HELLO_BYTES_MAX, HelloReply, Local, Remote};
use crate::peer::transport::{PeerSocket, Tls, Transport};

/// How long a TCP connection may take to open. With the pause after it, this bounds the time
/// between two attempts. An empty node listens for longer than that before it forms a cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1250);
/// The time between the first attempts on two routes.
const NEXT_ROUTE: Duration = Duration::from_millis(50);

/// A link that this node dials.
#[derive(Debug)]
pub(crate) struct DialledLink {
    /// The addresses that are dialled. An empty list ends the link.
    pub(super) routes: RefCell<Vec<Route>>,
    /// The peer at the other end of the connection; `None` while the link is down.
    pub(super) reached: RefCell<Option<Remote>>,
    /// The connection; `None` while the link is down.
    pub(super) outbox: RefCell<Option<Arc<Outbox>>>,
    /// The error for which the link's task must close the connection.
    broken: RefCell<Option<io::Error>>,
    /// Wakes the link's task: the connection is broken, or the routes have changed.
    wake: Notify,
}

impl DialledLink {
    pub(super) fn new(routes: Vec<Route>) -> Self {
        Self {
            routes: RefCell::new(routes),
            reached: RefCell::default(),
            outbox: RefCell::default(),
            broken: RefCell::default(),
            wake: Notify::new(),
        }
    }

    /// Takes other routes. The connection stays unless it has lost its route, or there is a new
    /// best one.
    pub(super) fn reroute(&self, routes: &[Route]) {
        let before = self.routes.replace(routes.to_vec());
        let stays = |remote: &Remote| {
            let has_new_best = before.first() != routes.first();
            let kept = if has_new_best { 1 } else { routes.len() };
            routes.iter().take(kept).any(|route| route.leads_to(&remote.home, remote.incarnation))
        };
        if before != routes && !self.reached.borrow().as_ref().is_some_and(stays) {
            self.reset();
        }
    }

    /// Queues a frame, which [`Self::pump`] then writes. Returns `false` if the frame is lost,
    /// because the link is down or its queue is full.
    pub(crate) fn send(&self, pieces: Vec<Bytes>) -> bool {
        self.outbox.borrow().as_ref().is_some_and(|outbox| outbox.push(pieces))
    }

    /// Lets the queued frames leave, and does not wait for them.
    pub(crate) fn pump(&self) {
        if let Some(outbox) = &*self.outbox.borrow()
            && let Err(error) = outbox.pump()
        {
            self.close(error);
        }
    }

    /// Breaks the connection as if the other side had closed it.
    pub(super) fn reset(&self) {
        self.close(io::ErrorKind::ConnectionReset.into());
    }

    fn close(&self, why: io::Error) {
        self.broken.replace(Some(why));
        self.wake.notify_one();
    }

    /// Begins to use this connection, or marks the link as down.
    pub(super) fn install(&self, outbox: Option<Arc<Outbox>>) {
        self.outbox.replace(outbox);
        self.broken.take();
    }
}

/// Dials a link to a peer, and dials it again whenever it ends.
pub(super) async fn dial(
    link: Rc<DialledLink>,
    peer: NodeId,
    channel: Channel,
    local: Rc<Local>,
    events: mpsc::UnboundedSender<LinkEvent>,
    sender: Handle,
) {
    let mut pause = RETRY_FIRST;
    loop {
        let routes = link.routes.borrow().clone();
        if routes.is_empty() {
            return;
        }
        // Completes when this node gets new secrets or certificates. The link is then made anew.
        let replaced = local.guard.replaced();
        let attempt = tokio::select! {
            biased;
            // The peer has other routes now.
            () = link.wake.notified() => continue,
            attempt = connect(peer, channel, &routes, &local) => attempt,
        };
        let was_up = attempt.is_ok();
        let why = match attempt {
            Ok((stream, remote)) => {
                pause = RETRY_FIRST;
                let outbox = Arc::new(Outbox::new(stream));
                link.install(Some(Arc::clone(&outbox)));
                let address = remote.home.clone();
                link.reached.replace(Some(remote.clone()));
                if events.send(LinkEvent::Up(remote)).is_err() {
                    return;
                }
                let error = tokio::select! {
                    error = keep(&link, &outbox, &sender) => error,
                    () = outdated(replaced, local.node, peer) => {
                        io::Error::other("this node has new secrets or certificates")
                    }
                };
                link.install(None);
                link.reached.take();
                format!("the connection to {address} ended: {error}")
            }
            Err(why) => why,
        };
        if events.send(LinkEvent::Down { peer, was_up, why }).is_err() {
            return;
        }
        let _ = timeout(pause, link.wake.notified()).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Connects to a peer by the first route that answers. The error has the reason of each.
pub(super) async fn connect(
    peer: NodeId,
    channel: Channel,
    routes: &[Route],
    local: &Local,
) -> Result<(Transport, Remote), String> {
    // An address that swallows packets must not hold up the next one.
    let begin = |(route, rank): (&Route, u32)| {
        let route = route.clone();
        async move {
            if rank > 0 {
                sleep(NEXT_ROUTE * rank).await;
            }
            (rank, open(&route.address).await, route)
        }
    };
    let mut opened: FuturesUnordered<_> = routes.iter().zip(0..).map(begin).collect();
    let mut errors = BTreeMap::new();
    while let Some((rank, stream, Route { address, disk })) = opened.next().await {
        let greeted = async { shake_hands(stream?, peer, channel, &address, local).await };
        let why = match greeted.await {
            Ok((_, remote)) if disk.is_some_and(|disk| disk != remote.incarnation) => {
                format!("{address} has another disk than that of {peer}")
            }
            Ok(link) => return Ok(link),
            Err(why) => why,
        };
        errors.insert(rank, why);
    }
    Err(errors.into_values().collect::<Vec<_>>().join("; "))
}

/// Opens a TCP connection. A name is looked up anew each time.
async fn open(address: &str) -> Result<TcpStream, String> {
    let silent = |_| format!("{address} does not answer");
    let found = timeout(HELLO_TIMEOUT, lookup_host(address)).await.map_err(silent)?;
    let found: Vec<_> =
        found.map_err(|error| format!("{address} cannot be resolved: {error}"))?.collect();
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&found[..])).await.map_err(silent)?;
    let stream = stream.map_err(|error| format!("{address} cannot be reached: {error}"))?;
    set_options(&stream).map_err(|error| format!("{address}: {error}"))?;
    Ok(stream)
}

/// Performs the handshakes with a peer, in the first way that both accept.
async fn shake_hands(
    stream: TcpStream,
    peer: NodeId,
    channel: Channel,
    address: &str,
    local: &Local,
) -> Result<(Transport, Remote), String> {
    let begin = async |stream: TcpStream, tls: Option<&Tls>| -> Result<_, String> {
        let Some(tls) = tls else {
            let (stream, remote) = say_hello(stream, peer, channel, address, local).await?;
            return Ok((stream.into(), remote));
        };
        let stream = tls.connect(stream, peer, address).await?;
        let (stream, remote) = say_hello(stream, peer, channel, address, local).await?;
        Ok((stream.into(), remote))
    };
    let attempts = async {
        let mut refusals = Vec::new();
        let mut first = Some(stream);
        for tls in local.guard.trust().peers.ways() {
            let stream = match first.take() {
                Some(stream) => stream,
                None => open(address).await?,
            };
            match begin(stream, tls).await {
                Ok(link) => return Ok(link),
                Err(why) => refusals.push(why),
            }
        }
        refusals.dedup();
        Err(refusals.join("; "))
    };
    timeout(HELLO_TIMEOUT, attempts).await.map_err(|_| format!("{address} does not answer"))?
}

/// Sends a short frame on a connection of its own. A new socket takes it at once.
pub(super) async fn send_once(to: NodeId, route: Route, pieces: Vec<Bytes>, local: &Local) {
    if let Ok((stream, _)) = connect(to, Channel::Control, &[route], local).await {
        let outbox = Outbox::new(stream);
        outbox.push(pieces);
        let _ = outbox.pump();
    }
}

/// Sends the HELLO on a dialled connection and checks the answer.
pub(super) async fn say_hello<S: PeerSocket>(
    mut stream: S,
    peer: NodeId,
    channel: Channel,
    address: &str,
    local: &Local,
) -> Result<(S, Remote), String> {
    let mut pieces = Vec::new();
    frame::encode(FrameKind::Hello, &local.hello(peer, channel), &[], &mut pieces);
    write(&mut stream, pieces).await.map_err(|error| format!("{address} hung up: {error}"))?;
    let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
    let frame = match reader.next().await {
        Ok(Some(frame)) if frame.kind == FrameKind::HelloReply => frame,
        Ok(_) => return Err(format!("{address} hung up without an answer")),
        Err(error) => return Err(format!("{address}: {error}")),
    };
    let reply = HelloReply::decode(frame.message)
        .map_err(|error| format!("{address}: its answer cannot be read: {error}"))?;
    let remote = local.accept(peer, channel, address, &reply)?;
    Ok((reader.into_stream(), remote))
}

/// Lets the thread `sender` write what the driver hands over, until the connection ends. Returns the
/// reason for its end.
pub(super) async fn keep(link: &DialledLink, outbox: &Arc<Outbox>, sender: &Handle) -> io::Error {
    // The set aborts its task when it is dropped.
    let mut writing = JoinSet::new();
    writing.spawn_on(Arc::clone(outbox).write_handed_over(), sender);
    let stream = outbox.transport.socket();
    let mut scratch = [0; 64];
    loop {
        if let Some(error) = link.broken.take() {
            return error;
        }
        tokio::select! {
            // The other side never sends more on a link that this node dialled. If the socket
            // becomes readable, the connection has ended.
            ready = stream.readable() => {
                if let Err(error) = ready {
                    return error;
                }
                match stream.try_read(&mut scratch) {
                    Ok(0) => return io::ErrorKind::ConnectionReset.into(),
                    Ok(_) => return io::Error::other("unexpected bytes"),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return error,
                }
            }
            Some(ended) = writing.join_next() => return ended.unwrap_or_else(io::Error::other),
            () = link.wake.notified() => {}
        }
    }
}

/// Reads these bytes as the answer to this node's HELLO.
#[cfg(feature = "fuzzing")]
pub(crate) async fn dial_bytes(
    bytes: &[u8],
    peer: NodeId,
    local: &Local,
) -> Result<Remote, String> {
    let stream = tokio::io::join(bytes, tokio::io::sink());
    say_hello(stream, peer, Channel::Control, "a peer", local).await.map(|(_, remote)| remote)
}
