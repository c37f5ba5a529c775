//! The protocols share this code for HTTP and sockets. gRPC and XML-RPC are carried by HTTP, so
//! they need its headers and bodies, too; Kafka needs only a [`ClientConnection`].
//!
//! The checks of the port leave what they find among the extensions of a request: the client, and
//! the generation that it names. [`Context::of`] collects that for a handler.

pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod headers;
pub(crate) mod problem;
pub(crate) mod response;
pub(crate) mod watch;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Extensions;
use axum::http::request::Parts;
use tokio::io::{AsyncRead, AsyncWrite};

use self::connection::ClientConnection;
use crate::security::{Principal, Proof};
use crate::service::Context;

pub(crate) use self::problem::Problem;

impl Context {
    /// Returns the context for the client of a request. A handler that asks the node for something
    /// must use it.
    pub(crate) fn of(&self, request: &Extensions) -> Self {
        let mut context = match request.get::<Arc<Principal>>() {
            Some(principal) => self.for_principal(Arc::clone(principal)),
            None => self.clone(),
        };
        context.node.generation = request.get().map(|NamedGeneration(number)| *number);
        context.node.caller = request.get().cloned();
        context.wait_slot = request.get().cloned();
        context
    }
}

impl FromRequestParts<Self> for Context {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, shared: &Self) -> Result<Self, Infallible> {
        Ok(shared.of(&request.extensions))
    }
}

/// A socket, with or without TLS. One type for both halves the code of the HTTP server.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// The generation that a request names. Handlers find it among the request's extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NamedGeneration(pub(crate) u64);

/// The way by which a request came. Each request of a socket has it among its extensions.
#[derive(Clone)]
pub(crate) struct Arrival {
    pub(crate) connection: Arc<ClientConnection>,
    pub(crate) from: IpAddr,
    /// The proof that counts if the request has no token.
    pub(crate) proof: Proof,
}
