//! The client through which a shell asks real nodes, with or without the lab. Its calls block until
//! they are answered, or until Ctrl-C cancels the line.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::bail;
use tercet_client::{Access, ApiError, Client, v1};
use tercet_lab::interrupt;
use tercet_raft::NodeId;
use tokio::runtime::{Builder, Runtime};

use crate::output::{Failure, api_failure};

/// The address of each node, with its status or the reason why it gave none.
pub(super) type Statuses = Vec<(String, Result<v1::StatusResponse, String>)>;

/// A client, and the runtime that drives its connections.
pub(crate) struct BlockingClient {
    pub(crate) api: Client,
    pub(crate) runtime: Runtime,
}

impl BlockingClient {
    /// Creates a runtime, and calls `connect` inside of it.
    pub(crate) fn new(connect: impl FnOnce() -> anyhow::Result<Client>) -> anyhow::Result<Self> {
        // A thread drives the connections between calls, too. Otherwise a node that stops would
        // wait for them to drain.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let _inside = runtime.enter();
        Ok(Self { api: connect()?, runtime })
    }

    /// Creates a client of nodes that this program started. They need no token.
    pub(crate) fn local(addresses: &[String]) -> anyhow::Result<Self> {
        Self::with_access(addresses, None)
    }

    pub(crate) fn with_access(
        addresses: &[String],
        access: Option<&Access>,
    ) -> anyhow::Result<Self> {
        let refuse = |error: ApiError| Failure::new(2, error.message);
        Self::new(|| Ok(Client::with_access(addresses, access).map_err(refuse)?))
    }

    /// Waits for a result. The error means that the line was cancelled.
    pub(super) fn wait<T>(&self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                done = work => Ok(done),
                () = cancelled() => bail!("cancelled"),
            }
        })
    }

    /// Sends a request, and waits for its answer.
    pub(super) fn call<'a, T, F>(
        &'a self,
        request: impl FnOnce(&'a Client) -> F,
    ) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        self.wait(request(&self.api))?.map_err(|error| api_failure(&error))
    }

    /// Asks the nodes at the client's addresses, in their order.
    pub(super) fn statuses(&self) -> Statuses {
        self.runtime.block_on(self.api.statuses())
    }

    /// Returns the position and the address of each node that accepts connections, but does not answer.
    /// The system still accepts them for a process that Ctrl-Z has suspended.
    pub(crate) fn suspended(&self) -> Vec<(NodeId, String)> {
        let accepts = |address: &str| {
            let mut found = address.to_socket_addrs().into_iter().flatten();
            found.any(|at| TcpStream::connect_timeout(&at, Duration::from_millis(500)).is_ok())
        };
        let silent = (1..=u8::MAX).zip(self.statuses()).filter(|(_, (address, status))| {
            status.as_ref().is_err_and(|why| why.starts_with("no answer within"))
                && accepts(address)
        });
        silent.filter_map(|(slot, (address, _))| Some((NodeId::new(slot)?, address))).collect()
    }

    /// Also asks the members that those nodes know of.
    pub(super) fn statuses_of_members(&self) -> Statuses {
        self.runtime.block_on(self.api.statuses_of_members())
    }
}

async fn cancelled() {
    while !interrupt::is_requested() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
