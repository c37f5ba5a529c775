//! Accepts Kafka's clients, except while this node cannot tell them who leads.
//!
//! kafkajs asks the same node again after any answer or a closed connection. Only a refused
//! connection makes it try another.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::command::NodeProgress;
use crate::config::KafkaOptions;
use crate::kafka::{BARRIER_TIMEOUT, Port};
use crate::service::{Context, NodeHandle};

/// The interval at which the node's state is checked, and at which a port is tried again.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The longest time for which a follower keeps a connection that has come through a shared address.
const FOLLOWER_GRACE: Duration = Duration::from_millis(500);
/// The length of the queue of new connections, as the standard library sets it.
const BACKLOG: u32 = 128;

#[derive(Debug)]
enum ListeningSocket {
    Open(TcpListener),
    /// The address stays bound if possible, so that the system does not give the port to another
    /// program.
    Closed(Option<TcpSocket>),
}

/// The way by which a client has come.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(in crate::kafka) port: Arc<Port>,
    /// The key of a further listener, or `None` for the first one.
    pub(in crate::kafka) listener: Option<Arc<str>>,
}

impl Endpoint {
    /// Completes when a connection should end because this node does not lead. That holds only
    /// behind a shared address: a proxy that passes each new connection to the leader. A client
    /// there has no other way to the leader.
    pub(super) async fn outdated(&self) {
        if !self.port.options.is_shared(self.listener.as_deref()) {
            return std::future::pending().await;
        }
        let node = &self.port.context.node;
        loop {
            tokio::time::sleep(FOLLOWER_GRACE).await;
            if node.progress.borrow().leader != Some(node.id()) {
                break;
            }
        }
    }
}

type Accepted = (io::Result<(TcpStream, SocketAddr)>, Endpoint);

/// All listeners of a node. They share one [`Port`], and close and open together.
#[derive(Debug)]
pub(crate) struct Listeners(Vec<Listener>);

#[derive(Debug)]
struct Listener {
    endpoint: Endpoint,
    address: SocketAddr,
    socket: ListeningSocket,
    /// Whether the socket should be open, as `watch_node` decides.
    is_open: watch::Receiver<bool>,
    /// Whether the present failure to open it again was logged.
    has_warned: bool,
}

impl Listeners {
    /// Takes the socket of the first listener, and then one for each of the further ones in
    /// `options`.
    pub(crate) fn start(
        sockets: Vec<TcpListener>,
        options: KafkaOptions,
        context: Context,
    ) -> io::Result<Self> {
        assert_eq!(sockets.len(), 1 + options.listeners.len(), "each listener has a socket");
        let (sender, is_open) = watch::channel(true);
        tokio::spawn(watch_node(context.node.clone(), sender));
        let port = Port::start(context, options, is_open.clone());
        let further = port.options.listeners.iter().map(|listener| Some(listener.key().into()));
        let keys = std::iter::once(None).chain(further);
        let mut listeners = Vec::new();
        for (key, socket) in keys.zip(sockets) {
            listeners.push(Listener {
                endpoint: Endpoint { port: Arc::clone(&port), listener: key },
                address: socket.local_addr()?,
                socket: ListeningSocket::Open(socket),
                is_open: is_open.clone(),
                has_warned: false,
            });
        }
        Ok(Self(listeners))
    }

    /// Returns the next connection. The call may be cancelled.
    pub(crate) async fn accept(&mut self) -> Accepted {
        // The first one that is ready wins, so they take turns.
        self.0.rotate_left(1);
        select_all(self.0.iter_mut().map(|listener| Box::pin(listener.accept()))).await.0
    }
}

impl Listener {
    /// Waits for a connection. Meanwhile it opens and closes the socket, as `is_open` says.
    async fn accept(&mut self) -> Accepted {
        loop {
            let is_open = *self.is_open.borrow_and_update();
            match (&mut self.socket, is_open) {
                (ListeningSocket::Open(listener), true) => tokio::select! {
                    accepted = listener.accept() => return (accepted, self.endpoint.clone()),
                    Ok(()) = self.is_open.changed() => {}
                },
                (ListeningSocket::Open(_), false) => {
                    // The listener must be gone before its address is bound again.
                    self.socket = ListeningSocket::Closed(None);
                    self.socket = ListeningSocket::Closed(bound(self.address).ok());
                    tracing::warn!(
                        "Kafka's clients are refused at {} until this node keeps up with a leader: see tercet explain",
                        self.address
                    );
                }
                (ListeningSocket::Closed(socket), true) => {
                    let socket = socket.take().map_or_else(|| bound(self.address), Ok);
                    self.open(socket).await;
                }
                (ListeningSocket::Closed(_), false) => {
                    if self.is_open.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            }
        }
    }

    async fn open(&mut self, socket: io::Result<TcpSocket>) {
        match socket.and_then(|socket| socket.listen(BACKLOG)) {
            Ok(listener) => {
                self.socket = ListeningSocket::Open(listener);
                self.has_warned = false;
                tracing::info!("Kafka's clients are accepted again at {}", self.address);
            }
            Err(error) => {
                if !self.has_warned {
                    self.has_warned = true;
                    let address = self.address;
                    tracing::warn!(
                        "cannot listen for Kafka's clients at {address} ({error}): free the port"
                    );
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
        }
    }
}

fn bound(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).map(|()| socket)
}

/// Publishes whether clients should come, until the node stops. An election does not turn them
/// away: their backoff would outlast it.
async fn watch_node(node: NodeHandle, is_open: watch::Sender<bool>) {
    let mut progress = node.progress();
    let has_leader = |progress: &NodeProgress| progress.serving && progress.leader.is_some();
    while !progress.borrow().stopping {
        let is_led =
            tokio::time::timeout(BARRIER_TIMEOUT, progress.wait_for(has_leader)).await.is_ok();
        let is_current = is_led && keeps_up(&node).await;
        is_open.send_if_modified(|old| std::mem::replace(old, is_current) != is_current);
        if is_led {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

/// Returns whether this node applies what the leader commits. It asks the leader only while the
/// disk is in trouble, because the lab would show the messages.
async fn keeps_up(node: &NodeHandle) -> bool {
    if !node.condition.borrow().has_disk_trouble || node.progress.borrow().leader == Some(node.id())
    {
        return true;
    }
    node.view(true, Instant::now() + BARRIER_TIMEOUT).await.is_ok()
}
