//! A node inside another program. It runs on threads of its own, and the program uses it through
//! an ordinary client.

use tercet_client::{Access, Client};
use tokio::sync::oneshot;

use crate::config::{ServerConfig, ServerOptions};
use crate::run::{Listening, ServeError, run_with};

/// A node that runs in this process, on threads of its own.
///
/// Everything else is done with a [`Client`], as from any other program. If a `Node` is dropped, it
/// stops in the background. If the process is killed, no acknowledged record is lost.
#[derive(Debug)]
pub struct Node {
    listening: Listening,
    client: Client,
    /// The node stops when this is dropped.
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<Result<(), ServeError>>,
}

impl Node {
    /// Starts a node. Returns when it listens for clients and peers; it may still wait for the
    /// other nodes or a leader. The caller must be in a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the configuration is wrong, a port is taken, or the data directory cannot be used.
    pub async fn start(config: ServerConfig) -> Result<Self, ServeError> {
        Self::start_with(config, ServerOptions::default()).await
    }

    /// Does the same as [`Self::start`], with further settings.
    ///
    /// # Errors
    /// Those of [`Self::start`].
    pub async fn start_with(
        config: ServerConfig,
        options: ServerOptions,
    ) -> Result<Self, ServeError> {
        let (ready, is_ready) = oneshot::channel();
        let (stop, stopped) = oneshot::channel::<()>();
        let (end, ended) = oneshot::channel();
        // The credentials for this program's own client, whose name is "embedded". The list is
        // never empty, and has the best first: a token, a certificate, or `None` for no TLS.
        let access = config.security.accesses("embedded").remove(0);
        // A certificate of a PKI names the advertised host, and perhaps not the IP address.
        let is_by_name = matches!(access, Some(Access::Certificate(_)));
        let name = if is_by_name { config.advertise.clone() } else { None };
        let serve = move || {
            let shutdown = async {
                let _ = stopped.await;
            };
            let on_ready = |listening| drop(ready.send(listening));
            // The caller may have stopped waiting.
            let _ = end.send(run_with(config, options, shutdown, on_ready));
        };
        let thread = std::thread::Builder::new().name("tercet-driver".to_owned()).spawn(serve);
        thread.map_err(|error| ServeError::Internal(error.to_string()))?;
        // If the start fails, the thread drops `ready` and sends its error to `ended`.
        let Ok(listening) = is_ready.await else {
            let why = || ServeError::Internal("the node ended before it was ready".to_owned());
            return Err(ended.await.ok().and_then(Result::err).unwrap_or_else(why));
        };
        let address = name.unwrap_or_else(|| listening.client.to_string());
        let client = Client::with_access([address], access.as_ref())
            .map_err(|error| ServeError::Internal(error.to_string()))?;
        Ok(Self { listening, client, stop, ended })
    }

    /// Returns the addresses and the directory of the node.
    pub const fn listening(&self) -> &Listening {
        &self.listening
    }

    /// Returns a client that uses this node. The node passes requests on to the leader. The client
    /// has the secret or the certificate with which the node was started.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Stops the node: it transfers its leadership, and answers the requests in flight.
    ///
    /// # Errors
    /// Fails if the node had to end before that, for example because its disk failed.
    pub async fn stop(self) -> Result<(), ServeError> {
        self.run_until(async {}).await
    }

    /// Waits until `shutdown` completes, and then stops the node as [`Self::stop`] does.
    ///
    /// # Errors
    /// Fails as soon as the node has to end, for example because its disk failed.
    pub async fn run_until(mut self, shutdown: impl Future) -> Result<(), ServeError> {
        let ended = tokio::select! {
            ended = &mut self.ended => ended,
            _ = shutdown => {
                drop(self.stop);
                self.ended.await
            }
        };
        ended.unwrap_or_else(|_| Err(ServeError::Internal("the node panicked".to_owned())))
    }
}
