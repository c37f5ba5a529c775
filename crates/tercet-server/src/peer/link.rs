//! The links of a node. It sends on those that it dialled and receives on those that it accepted.
//! All links run on the driver thread, so no state is shared between threads.
//!
//! The driver never waits for a socket. [`DialledLink::send`] queues a frame, and
//! [`DialledLink::pump`] writes as much as the socket takes. The link's task writes the rest later.
//! A leader's entries are thus in flight before its own disk write begins.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes};
use prost::Message as _;
use socket2::SockRef;
use tercet_raft::NodeId;
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::frame::{self, Frame, FrameReader, Kind, Received};
use super::hello::{Channel, HELLO_BYTES_MAX, Hello, HelloReply, Local, Remote};
use super::transport::{Stream, Tls, Transport};
use super::wire;
use tercet_replica::PeerMessage;

/// How long connecting and the handshake may take.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
/// The first pause between two attempts to connect, and the longest one.
const RETRY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// How long sent bytes may stay unacknowledged before the operating system closes the connection.
const SILENCE: Duration = Duration::from_secs(5);
/// The most bytes that wait for one link. Further frames are dropped, and the protocol repeats
/// them.
const QUEUE_BYTES_MAX: usize = 96 << 20;
/// The most accepted connections on which the other side has not said who it is.
const STRANGERS_MAX: usize = 64;
/// The most accepted connections for each link of a peer: the current one and the one before. The
/// earlier one may still hold messages that the peer sent before it reconnected.
const OF_ONE_LINK_MAX: usize = 2;
/// How long a connection may hold an incomplete frame without receiving more of it.
const STALL: Duration = if cfg!(test) { Duration::from_millis(50) } else { SILENCE };
/// The time between the ends of the links to two peers, when the trust of this node was replaced.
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
}

/// A message that arrived on an accepted link.
#[derive(Debug)]
pub(crate) struct ReceivedMessage {
    pub(crate) from: Remote,
    pub(crate) body: Body,
}

/// The content of a [`ReceivedMessage`].
#[derive(Debug)]
pub(crate) enum Body {
    /// A message for the replica.
    Replica(PeerMessage),
    /// A forwarded submit, or the answer to one. The driver decodes it.
    Forward(Frame),
    /// The peer's link has ended. This comes after all messages of the link. Otherwise a heartbeat
    /// that is delivered late would make a dead leader look alive.
    Ended,
}

/// A link that this node dials.
#[derive(Debug)]
pub(crate) struct DialledLink {
    /// The peer address that is dialled. `None` ends the link.
    address: RefCell<Option<String>>,
    state: RefCell<DialledState>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct DialledState {
    /// The connection; `None` while the link is down.
    stream: Option<Rc<Transport>>,
    /// The bytes that the connection has not taken yet.
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// The error for which the link's task must close the connection.
    broken: Option<io::Error>,
}

impl DialledLink {
    fn new(address: &str) -> Self {
        let address = RefCell::new(Some(address.to_owned()));
        Self { address, state: RefCell::new(DialledState::default()), wake: Notify::new() }
    }

    /// Queues a frame, which [`Self::pump`] then writes. Returns `false` if the frame is lost,
    /// because the link is down or its queue is full.
    pub(crate) fn send(&self, pieces: Vec<Bytes>) -> bool {
        {
            let mut state = self.state.borrow_mut();
            let bytes: usize = pieces.iter().map(Bytes::len).sum();
            if state.stream.is_none() || state.queue_bytes + bytes > QUEUE_BYTES_MAX {
                return false;
            }
            state.queue_bytes += bytes;
            state.queue.extend(pieces.into_iter().filter(|piece| !piece.is_empty()));
        }
        true
    }

    /// Writes as much of the queue as the socket takes. The driver calls this after a batch of
    /// sends.
    pub(crate) fn pump(&self) {
        let mut state = self.state.borrow_mut();
        let Some(stream) = state.stream.clone() else {
            return;
        };
        while state.is_waiting() {
            let written = {
                let slices: Vec<IoSlice<'_>> =
                    state.queue.iter().take(64).map(|piece| IoSlice::new(piece)).collect();
                stream.try_write(&slices)
            };
            match written {
                Ok(n) => state.advance(n),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    state.broken = Some(error);
                    break;
                }
            }
        }
        if state.is_waiting() || state.broken.is_some() {
            self.wake.notify_one();
        }
    }

    /// Breaks the connection as if the other side had closed it.
    fn reset(&self) {
        self.state.borrow_mut().broken = Some(io::ErrorKind::ConnectionReset.into());
        self.wake.notify_one();
    }

    /// Begins with an empty queue on this connection, or marks the link as down.
    fn install(&self, stream: Option<Rc<Transport>>) {
        *self.state.borrow_mut() = DialledState { stream, ..DialledState::default() };
    }

    fn is_waiting(&self) -> bool {
        self.state.borrow().is_waiting()
    }

    fn take_broken(&self) -> Option<io::Error> {
        self.state.borrow_mut().broken.take()
    }
}

impl DialledState {
    /// Returns whether there are bytes that the socket has not taken yet.
    fn is_waiting(&self) -> bool {
        !self.queue.is_empty() || self.stream.as_ref().is_some_and(|stream| stream.is_waiting())
    }

    /// Removes bytes from the queue that the connection has taken.
    fn advance(&mut self, mut written: usize) {
        self.queue_bytes -= written;
        while written > 0 {
            let front = self.queue.front_mut().expect("what was written was queued");
            if front.len() <= written {
                written -= front.len();
                self.queue.pop_front();
            } else {
                front.advance(written);
                written = 0;
            }
        }
    }
}

/// An accepted connection, as the other connections see it.
#[derive(Debug)]
struct AcceptedLink {
    received: Rc<Received>,
    /// Notified when a newer connection takes the place of this one.
    wanted: Notify,
}

/// The accepted connections that are open, by the link of the peer that they belong to. The key is
/// `None` for connections whose other side has not said who it is.
///
/// If there are too many for a key, the oldest one is closed. Nobody can therefore keep a peer out
/// by opening connections, whether with a copied HELLO or without one. A peer that lost its place
/// dials again and gets a new one.
#[derive(Debug, Default)]
struct AcceptedLinks(BTreeMap<Option<(NodeId, Channel)>, VecDeque<Weak<AcceptedLink>>>);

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

    fn unfinished_bytes(&self) -> usize {
        let open = self.0.values().flatten().filter_map(Weak::upgrade);
        open.map(|place| place.received.unfinished.get()).sum()
    }
}

/// All links of a node. They are closed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Links {
    local: Rc<Local>,
    events: mpsc::UnboundedSender<LinkEvent>,
    outgoing: BTreeMap<(NodeId, Channel), Rc<DialledLink>>,
    accepted: Rc<RefCell<AcceptedLinks>>,
    /// The tasks of the links. They are aborted when this value is dropped.
    tasks: JoinSet<()>,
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
    pub(crate) fn start(local: &Rc<Local>, listener: Rc<TcpListener>) -> (Self, Mailbox) {
        let (control, control_rx) = mpsc::channel(INBOX);
        let (bulk, bulk_rx) = mpsc::channel(INBOX);
        let (events, events_rx) = mpsc::unbounded_channel();
        let inbox = Inbox { control, bulk, events };
        let mut tasks = JoinSet::new();
        let events = inbox.events.clone();
        let accepted = Rc::default();
        tasks.spawn_local(accept(listener, Rc::clone(local), inbox, Rc::clone(&accepted)));
        let mailbox = Mailbox { control: control_rx, bulk: bulk_rx, events: events_rx };
        let (local, outgoing) = (Rc::clone(local), BTreeMap::new());
        (Self { local, events, outgoing, accepted, tasks }, mailbox)
    }

    /// Dials a peer at this address from now on.
    pub(crate) fn dial(&mut self, peer: NodeId, address: &str) {
        for channel in Channel::ALL {
            if let Some(link) = self.outgoing.get(&(peer, channel)) {
                let before = link.address.replace(Some(address.to_owned()));
                if before.as_deref() != Some(address) {
                    link.reset();
                }
                continue;
            }
            let link = Rc::new(DialledLink::new(address));
            self.outgoing.insert((peer, channel), Rc::clone(&link));
            let (local, events) = (Rc::clone(&self.local), self.events.clone());
            self.tasks.spawn_local(dial(link, peer, channel, local, events));
        }
    }

    /// Returns the address at which a peer is dialled.
    pub(crate) fn address(&self, peer: NodeId) -> Option<String> {
        self.outgoing.get(&(peer, Channel::Control))?.address.borrow().clone()
    }

    /// Returns whether a link to this peer is up without TLS.
    pub(crate) fn is_plain(&self, peer: NodeId) -> bool {
        let mut links =
            Channel::ALL.iter().filter_map(|channel| self.outgoing.get(&(peer, *channel)));
        links
            .any(|link| link.state.borrow().stream.as_ref().is_some_and(|stream| !stream.has_tls()))
    }

    /// Closes the links to all peers but these.
    pub(crate) fn keep_only(&mut self, peers: impl Fn(NodeId) -> bool) {
        self.outgoing.retain(|(peer, _), link| {
            let stays = peers(*peer);
            if !stays {
                link.address.take();
                link.reset();
            }
            stays
        });
    }

    /// Sends one message to a node that may live elsewhere than the member in its slot.
    pub(crate) fn send_to(&mut self, to: NodeId, address: String, message: &PeerMessage) {
        let mut pieces = Vec::with_capacity(2);
        wire::encode(message, &mut pieces);
        let local = Rc::clone(&self.local);
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn_local(async move {
            // The node asks again, so it does not matter if the message is lost.
            send_once(to, &address, pieces, &local).await;
        });
    }

    /// Queues a message of the replica. Returns `false` if it is lost.
    pub(crate) fn send(&self, to: NodeId, message: &PeerMessage) -> bool {
        let channel = if message.is_bulk() { Channel::Bulk } else { Channel::Control };
        let Some(link) = self.outgoing.get(&(to, channel)) else {
            return false;
        };
        let mut pieces = Vec::with_capacity(2);
        wire::encode(message, &mut pieces);
        link.send(pieces)
    }

    /// Queues a frame of another kind on the bulk link. Returns `false` if it is lost.
    pub(crate) fn send_frame(&self, to: NodeId, kind: Kind, message: &impl prost::Message) -> bool {
        let Some(link) = self.outgoing.get(&(to, Channel::Bulk)) else {
            return false;
        };
        let mut pieces = Vec::with_capacity(1);
        frame::encode(kind, message, &[], &mut pieces);
        link.send(pieces)
    }

    /// Returns how many bytes wait for the sockets of all links together.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.outgoing.values().map(|link| link.state.borrow().queue_bytes).sum()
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

    /// Writes as much as the sockets of all links take.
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

/// Dials a link to a peer, and dials it again whenever it ends.
async fn dial(
    link: Rc<DialledLink>,
    peer: NodeId,
    channel: Channel,
    local: Rc<Local>,
    events: mpsc::UnboundedSender<LinkEvent>,
) {
    let mut pause = RETRY.0;
    loop {
        let Some(address) = link.address.borrow().clone() else { return };
        let replaced = local.guard.replaced();
        let attempt = tokio::select! {
            attempt = connect(peer, channel, &address, &local) => attempt,
            // The peer has another address now.
            () = link.wake.notified() => continue,
        };
        let why = match attempt {
            Ok((stream, remote)) => {
                pause = RETRY.0;
                let stream = Rc::new(stream);
                link.install(Some(Rc::clone(&stream)));
                if events.send(LinkEvent::Up(remote)).is_err() {
                    return;
                }
                let error = tokio::select! {
                    error = keep(&link, stream.socket()) => error,
                    () = outdated(replaced, local.node, peer) => {
                        io::Error::other("this node has new secrets or certificates")
                    }
                };
                link.install(None);
                (true, format!("the connection to {address} ended: {error}"))
            }
            Err(why) => (false, why),
        };
        if events.send(LinkEvent::Down { peer, was_up: why.0, why: why.1 }).is_err() {
            return;
        }
        sleep(pause).await;
        pause = (pause * 2).min(RETRY.1);
    }
}

/// Completes when a link must end, because the trust with which it was made is `replaced`. Each pair
/// of a node has its own delay. If a leader lost all links at once, the others would elect another.
async fn outdated(replaced: impl Future<Output = ()>, node: NodeId, peer: NodeId) {
    replaced.await;
    sleep(RENEWAL_STEP * u32::from(node.slot() + peer.slot())).await;
}

/// Connects to a peer in the first way that both accept.
async fn connect(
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
        for tls in local.guard.trust().peers.ways() {
            let stream = TcpStream::connect(address)
                .await
                .map_err(|error| format!("{address} cannot be reached: {error}"))?;
            set_options(&stream).map_err(|error| format!("{address}: {error}"))?;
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
async fn send_once(to: NodeId, address: &str, pieces: Vec<Bytes>, local: &Local) {
    if let Ok((stream, _)) = connect(to, Channel::Control, address, local).await {
        let link = DialledLink::new(address);
        link.install(Some(Rc::new(stream)));
        link.send(pieces);
        link.pump();
    }
}

/// Sends the HELLO on a dialled connection and checks the answer.
async fn say_hello<S: Stream>(
    mut stream: S,
    peer: NodeId,
    channel: Channel,
    address: &str,
    local: &Local,
) -> Result<(S, Remote), String> {
    let mut pieces = Vec::new();
    frame::encode(Kind::Hello, &local.hello(peer, channel), &[], &mut pieces);
    write(&mut stream, pieces).await.map_err(|error| format!("{address} hung up: {error}"))?;
    let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
    let frame = match reader.next().await {
        Ok(Some(frame)) if frame.kind == Kind::HelloReply => frame,
        Ok(_) => return Err(format!("{address} hung up without an answer")),
        Err(error) => return Err(format!("{address}: {error}")),
    };
    let reply = HelloReply::decode(frame.message)
        .map_err(|error| format!("{address}: its answer cannot be read: {error}"))?;
    let remote = local.accept(peer, channel, address, &reply)?;
    Ok((reader.into_stream(), remote))
}

/// Writes the pieces of a frame, and waits until the socket has all of it.
async fn write(stream: &mut impl Stream, pieces: Vec<Bytes>) -> io::Result<()> {
    for mut piece in pieces {
        stream.write_all_buf(&mut piece).await?;
    }
    stream.flush().await
}

/// Writes what the driver could not, until the connection ends. Returns the reason for its end.
async fn keep(link: &DialledLink, stream: &TcpStream) -> io::Error {
    let mut scratch = [0; 64];
    loop {
        if let Some(error) = link.take_broken() {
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
            ready = stream.writable(), if link.is_waiting() => {
                if let Err(error) = ready {
                    return error;
                }
                link.pump();
            }
            () = link.wake.notified() => {}
        }
    }
}

/// Accepts the connections of peers and reads each of them in its own task.
async fn accept(
    listener: Rc<TcpListener>,
    local: Rc<Local>,
    inbox: Inbox,
    accepted: Rc<RefCell<AcceptedLinks>>,
) {
    let mut tasks = JoinSet::new();
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            // The process is probably out of file descriptors, which passes.
            sleep(RETRY.1).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        let (local, inbox, accepted) = (Rc::clone(&local), inbox.clone(), Rc::clone(&accepted));
        tasks.spawn_local(async move {
            let address = address.to_string();
            if set_options(&stream).is_ok()
                && let Some(event) = receive(stream, address, &local, &inbox, &accepted).await
            {
                let _ = inbox.events.send(event);
            }
        });
        // Handshakes run on the driver's thread. With one for each turn, many cannot delay a heartbeat.
        tokio::task::yield_now().await;
    }
}

/// Reads an accepted connection until it ends. Returns an event if the peer was refused or sent
/// something invalid.
async fn receive(
    stream: impl Stream,
    address: String,
    local: &Local,
    inbox: &Inbox,
    accepted: &RefCell<AcceptedLinks>,
) -> Option<LinkEvent> {
    let refused = |why: String| LinkEvent::Refused { address, why };
    let received = Rc::default();
    let replaced = local.guard.replaced();
    let (mut reader, remote) = match meet(stream, Rc::clone(&received), local, accepted).await {
        Ok(met) => met,
        Err(why) => return why.map(refused),
    };
    let (peer, channel) = (remote.node, remote.channel);
    let sender = match channel {
        Channel::Control => &inbox.control,
        Channel::Bulk => {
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
    let _ = sender.send(ReceivedMessage { from: remote, body: Body::Ended }).await;
    why.map(|why| refused(format!("{peer}: {why}")))
}

/// Performs the handshakes on an accepted connection within a limited time. Its bytes are counted in
/// `received`.
///
/// # Errors
/// Returns the reason for a refusal, or `None` if it is not worth reporting.
async fn meet<'a>(
    stream: impl Stream + 'a,
    received: Rc<Received>,
    local: &Local,
    accepted: &RefCell<AcceptedLinks>,
) -> Result<(FrameReader<Box<dyn Stream + 'a>>, Remote), Option<String>> {
    let place = accepted.borrow_mut().enter(None, Rc::clone(&received));
    let handshakes = async {
        let (stream, certified) = local.guard.trust().peers.accept(stream).await?;
        let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
        reader.count_in(received);
        let remote = greet(&mut reader, certified, local).await?;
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
    remote: &Remote,
    sender: &mpsc::Sender<ReceivedMessage>,
) -> Option<String> {
    loop {
        let frame = match reader.next().await {
            Ok(Some(frame)) => frame,
            Ok(None) | Err(frame::FrameError::Io(_)) => return None,
            Err(error) => return Some(error.to_string()),
        };
        let body = match frame.kind {
            Kind::Forward | Kind::ForwardReply => Body::Forward(frame),
            Kind::Raft | Kind::Form => match wire::decode(frame) {
                Ok(message) => Body::Replica(message),
                Err(error) => return Some(error.to_string()),
            },
            Kind::Hello | Kind::HelloReply => return Some("a second HELLO".to_owned()),
        };
        if let Body::Replica(message) = &body
            && !is_from(message, remote)
        {
            return Some("it speaks for another node".to_owned());
        }
        // If the driver is gone, nobody needs a reason.
        sender.send(ReceivedMessage { from: remote.clone(), body }).await.ok()?;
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
async fn greet<S: Stream>(
    reader: &mut FrameReader<S>,
    certified: Option<NodeId>,
    local: &Local,
) -> Result<Remote, Option<String>> {
    let frame = match reader.next().await {
        Ok(Some(frame)) if frame.kind == Kind::Hello => frame,
        // Somebody only checked whether the port is open.
        Ok(None) => return Err(None),
        Ok(Some(_)) => return Err(Some("it did not begin with HELLO".to_owned())),
        Err(error) => return Err(Some(error.to_string())),
    };
    let hello = Hello::decode(frame.message).map_err(|error| Some(error.to_string()))?;
    let (reply, remote) = local.answer(&hello, certified);
    let mut pieces = Vec::new();
    frame::encode(Kind::HelloReply, &reply, &[], &mut pieces);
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
    let (events, mut seen) = mpsc::unbounded_channel();
    let inbox = Inbox { bulk: control.clone(), control, events };
    let stream = tokio::io::join(bytes, tokio::io::sink());
    let ended = receive(stream, "a peer".to_owned(), local, &inbox, &RefCell::default()).await;
    let mut messages = Vec::new();
    while let Ok(message) = arrived.try_recv() {
        messages.push(message);
    }
    (messages, seen.try_recv().ok().or(ended))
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};
    use tokio::task::{JoinHandle, LocalSet};

    use super::super::hello::tests::local;
    use super::*;
    use crate::security::{Guard, Trust};
    use crate::{Secret, ServerConfig};

    /// Node 1. The test plays its peers.
    struct Host {
        inbox: Inbox,
        mailbox: Mailbox,
        accepted: Rc<RefCell<AcceptedLinks>>,
    }

    impl Host {
        fn new() -> Self {
            let (control, control_rx) = mpsc::channel(INBOX);
            let (bulk, bulk_rx) = mpsc::channel(INBOX);
            let (events, events_rx) = mpsc::unbounded_channel();
            let mailbox = Mailbox { control: control_rx, bulk: bulk_rx, events: events_rx };
            Self { inbox: Inbox { control, bulk, events }, mailbox, accepted: Rc::default() }
        }

        /// Opens a connection. Returns its other end, and the task that reads it.
        fn connect(&self) -> (DuplexStream, JoinHandle<Option<LinkEvent>>) {
            let (ours, theirs) = duplex(1 << 20);
            let (inbox, accepted) = (self.inbox.clone(), Rc::clone(&self.accepted));
            let end = tokio::task::spawn_local(async move {
                receive(theirs, "a".to_owned(), &local(1), &inbox, &accepted).await
            });
            (ours, end)
        }

        /// Opens a connection, sends a HELLO of node 2 on it and checks that it is accepted.
        async fn greet(&self, channel: Channel) -> (DuplexStream, JoinHandle<Option<LinkEvent>>) {
            let (mut stream, end) = self.connect();
            let hello = local(2).hello(NodeId::new(1).unwrap(), channel);
            stream.write_all(&framed(Kind::Hello, &hello)).await.unwrap();
            let mut reader = FrameReader::new(stream, HELLO_BYTES_MAX);
            let reply = reader.next().await.unwrap().expect("an answer");
            let reply = HelloReply::decode(reply.message).unwrap();
            assert_eq!(reply.refused, "");
            (reader.into_stream(), end)
        }
    }

    fn framed(kind: Kind, message: &impl prost::Message) -> Vec<u8> {
        let mut pieces = Vec::new();
        frame::encode(kind, message, &[], &mut pieces);
        pieces.concat()
    }

    async fn why(end: JoinHandle<Option<LinkEvent>>) -> String {
        match end.await.unwrap() {
            Some(LinkEvent::Refused { why, .. }) => why,
            other => panic!("{other:?}"),
        }
    }

    fn run(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, test);
    }

    #[test]
    fn a_part_of_a_frame_does_not_stay() {
        run(async {
            let host = Host::new();
            let (mut idle, idle_end) = host.greet(Channel::Bulk).await;
            let (mut stream, end) = host.greet(Channel::Bulk).await;
            let frame = framed(Kind::Forward, &vec![7_u8; 5000]);
            stream.write_all(&frame[..4000]).await.unwrap();
            while host.accepted.borrow().unfinished_bytes() < 4000 {
                tokio::task::yield_now().await;
            }
            assert_eq!(why(end).await, "n2: it sent a part of a frame, and then nothing");
            assert_eq!(host.accepted.borrow().unfinished_bytes(), 0);
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "it is closed");
            // A connection without an incomplete frame may be silent for long.
            idle.write_all(&frame).await.unwrap();
            drop(idle);
            assert!(idle_end.await.unwrap().is_none());
        });
    }

    #[test]
    fn a_control_link_takes_no_long_frames() {
        run(async {
            let host = Host::new();
            let frame = framed(Kind::Forward, &vec![7_u8; HELLO_BYTES_MAX]);
            let (mut stream, end) = host.greet(Channel::Control).await;
            stream.write_all(&frame).await.unwrap();
            assert!(why(end).await.contains("longer than allowed"));
            let (mut stream, end) = host.greet(Channel::Bulk).await;
            stream.write_all(&frame).await.unwrap();
            drop(stream);
            assert!(end.await.unwrap().is_none());
        });
    }

    /// The driver never waits, so a link writes in pieces whatever the socket does not take at once.
    #[test]
    fn a_full_socket_loses_nothing() {
        run(async {
            let secret = Secret::random();
            for secret in [None, Some(secret)] {
                let [one, two] = [1, 2].map(|slot| {
                    let mut config =
                        ServerConfig::new(slot, [(slot, "h:7")], "", ([127, 0, 0, 1], 8));
                    config.security.secrets.extend(secret.clone());
                    Rc::new(Local {
                        guard: Guard::new(Trust::new(&config).unwrap()),
                        ..local(slot)
                    })
                });
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let address = listener.local_addr().unwrap().to_string();
                let mut host = Host::new();
                let (inbox, accepted) = (host.inbox.clone(), Rc::clone(&host.accepted));
                tokio::task::spawn_local(accept(Rc::new(listener), two, inbox, accepted));
                let peer = NodeId::new(2).unwrap();
                let (stream, _) = connect(peer, Channel::Bulk, &address, &one).await.unwrap();
                let (link, stream) = (Rc::new(DialledLink::new(&address)), Rc::new(stream));
                link.install(Some(Rc::clone(&stream)));
                let frames = 16_u8;
                for frame in 0..frames {
                    let mut pieces = Vec::new();
                    frame::encode(Kind::Forward, &vec![frame; 1 << 20], &[], &mut pieces);
                    assert!(link.send(pieces));
                    link.pump();
                }
                assert!(link.is_waiting(), "no socket takes 16 MiB at once");
                let task = Rc::clone(&link);
                tokio::task::spawn_local(async move { keep(&task, stream.socket()).await });
                for frame in 0..frames {
                    let Body::Forward(received) = host.mailbox.bulk.recv().await.unwrap().body
                    else {
                        panic!("only such frames were sent");
                    };
                    let message = <Vec<u8> as prost::Message>::decode(received.message).unwrap();
                    assert_eq!(message, vec![frame; 1 << 20]);
                }
                assert!(!link.is_waiting());
            }
        });
    }

    /// The newest connection is always accepted, whatever the others do.
    #[test]
    fn nobody_is_kept_out_by_those_before() {
        run(async {
            let mut host = Host::new();
            let mut silent: VecDeque<_> = (0..STRANGERS_MAX).map(|_| host.connect()).collect();
            let mut copies = VecDeque::new();
            for _ in 0..100 {
                copies.push_back(host.greet(Channel::Bulk).await);
            }
            let (_, end) = silent.pop_front().unwrap();
            assert!(why(end).await.contains("others came before"));
            while copies.len() > OF_ONE_LINK_MAX {
                let (_, end) = copies.pop_front().unwrap();
                assert_eq!(why(end).await, "n2: it has newer connections");
                let ended = host.mailbox.bulk.recv().await.unwrap();
                assert!(matches!(ended.body, Body::Ended));
            }
            for (stream, _) in &mut copies {
                stream.write_all(&framed(Kind::Forward, &vec![7_u8])).await.unwrap();
                let arrived = host.mailbox.bulk.recv().await.unwrap();
                assert!(matches!(arrived.body, Body::Forward(_)));
            }
        });
    }
}
