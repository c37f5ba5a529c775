//! An address of a client, and its current connection.
//!
//! One address is not one node. A balancer leads each new connection to any node, and leaves the open ones alone.
//! So a client can leave a node only by leaving the connection.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::access::{Access, Channel};
use crate::client::{Node, Pipelines};
use crate::connection::SubmitStream;
use crate::pin::Pin;
use crate::queues::IdleCalls;

/// The time limit for opening a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Address {
    /// `host:port`.
    pub(crate) name: String,
    current: Mutex<Node>,
}

/// The settings that all connections of a client share.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) access: Option<Access>,
    pub(crate) pin: Arc<Pin>,
    /// It drives the connections. The runtime of a later caller may end before the client.
    pub(crate) runtime: Handle,
}

impl Dialer {
    /// Returns a new connection, which is opened when it is first used.
    pub(crate) fn dial(&self, address: &str) -> Result<Node, String> {
        let _inside = self.runtime.enter();
        let channel = Channel::new(address, self.access.as_ref(), |endpoint| {
            endpoint
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(Duration::from_secs(5))
                .keep_alive_timeout(Duration::from_secs(3))
        })?;
        let pipelines = Arc::new(Pipelines {
            submits: SubmitStream::new(channel.clone(), Arc::clone(&self.pin)),
            appends: SubmitStream::new(channel.clone(), Arc::clone(&self.pin)),
            acks: SubmitStream::new(channel.clone(), Arc::clone(&self.pin)).with_positions(),
            acquisitions: IdleCalls::default(),
        });
        Ok(Node { address: address.to_owned(), channel, pipelines })
    }

    /// Returns another connection to an address that has had one.
    pub(crate) fn redial(&self, address: &str) -> Node {
        self.dial(address).expect("the address and the access were valid before")
    }
}

impl Address {
    pub(crate) fn new(node: Node) -> Self {
        Self { name: node.address.clone(), current: Mutex::new(node) }
    }

    /// Returns the connection for the next request.
    pub(crate) fn node(&self) -> Node {
        self.current().clone()
    }

    /// Gives later requests a new connection, unless another request has left this one already. The requests that
    /// are in flight keep it open until they end.
    pub(crate) fn leave(&self, node: &Node, dialer: &Dialer) {
        let mut current = self.current();
        if Arc::ptr_eq(&current.pipelines, &node.pipelines) {
            *current = dialer.redial(&self.name);
        }
    }

    fn current(&self) -> MutexGuard<'_, Node> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
