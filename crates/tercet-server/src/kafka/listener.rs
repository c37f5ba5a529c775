//! Accepts Kafka's clients, except while this node cannot tell them who leads.
//!
//! kafkajs asks the same node again after any answer or a closed connection. Only a refused connection makes it
//! try another.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use super::{BARRIER_TIMEOUT, Port};
use crate::command::{Progress, Query};
use crate::config::KafkaOptions;
use crate::service::{Context, NodeHandle};

/// The interval at which the node's state is checked, and at which a port is tried again.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The length of the queue of new connections, as the standard library sets it.
const BACKLOG: u32 = 128;

#[derive(Debug)]
enum Socket {
    Open(TcpListener),
    /// The address stays bound if possible, so that the system does not give the port to another program.
    Closed(Option<TcpSocket>),
}

#[derive(Debug)]
pub(crate) struct Listener {
    port: Arc<Port>,
    address: SocketAddr,
    socket: Socket,
    is_open: watch::Receiver<bool>,
    has_warned: bool,
}

impl Listener {
    pub(crate) fn start(
        listener: TcpListener,
        options: KafkaOptions,
        context: Context,
    ) -> io::Result<Self> {
        let (address, (sender, is_open)) = (listener.local_addr()?, watch::channel(true));
        tokio::spawn(watch_node(context.node.clone(), sender));
        let port = Port::start(context, options, is_open.clone());
        let socket = Socket::Open(listener);
        Ok(Self { port, address, socket, is_open, has_warned: false })
    }

    /// Returns the next connection. The call may be cancelled.
    pub(crate) async fn accept(&mut self) -> (io::Result<(TcpStream, SocketAddr)>, Arc<Port>) {
        loop {
            let is_open = *self.is_open.borrow_and_update();
            match (&mut self.socket, is_open) {
                (Socket::Open(listener), true) => tokio::select! {
                    accepted = listener.accept() => return (accepted, Arc::clone(&self.port)),
                    Ok(()) = self.is_open.changed() => {}
                },
                (Socket::Open(_), false) => {
                    // The listener must be gone before its address is bound again.
                    self.socket = Socket::Closed(None);
                    self.socket = Socket::Closed(bound(self.address).ok());
                    tracing::warn!(
                        "Kafka's clients are refused until this node keeps up with a leader: see tercet explain"
                    );
                }
                (Socket::Closed(socket), true) => {
                    let socket = socket.take().map_or_else(|| bound(self.address), Ok);
                    self.open(socket).await;
                }
                (Socket::Closed(_), false) => {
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
                (self.socket, self.has_warned) = (Socket::Open(listener), false);
                tracing::info!("Kafka's clients are accepted again");
            }
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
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

/// Publishes whether clients should come, until the node stops. An election does not turn them away: their
/// backoff would outlast it.
async fn watch_node(node: NodeHandle, is_open: watch::Sender<bool>) {
    let (mut progress, has_leader) =
        (node.progress(), |it: &Progress| it.serving && it.leader.is_some());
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

/// Asks the leader only while the disk is in trouble: the lab would show the messages.
async fn keeps_up(node: &NodeHandle) -> bool {
    if !node.condition.borrow().has_disk_trouble || node.progress.borrow().leader == Some(node.id())
    {
        return true;
    }
    let nothing = Query::Named { names: Vec::new(), with_partitions: false };
    node.describe(nothing, true, Instant::now() + BARRIER_TIMEOUT).await.is_ok()
}
