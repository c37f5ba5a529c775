//! The client port: gRPC, HTTP/JSON, XML-RPC and the pages for operators, all on one port. Kafka's
//! protocol has a port of its own (`kafka/`).
//!
//! Requests are checked against the limits here, before they use memory.
//! [`NodeHandle`](crate::NodeHandle) carries them out.

pub(crate) mod admin;
mod calls;
pub(crate) mod compat;
mod connection;
mod cork;
mod cursor;
mod events;
mod grpc;
mod grpc_streams;
mod http;
mod intake;
mod json;
mod kafka;
#[cfg(test)]
mod openapi;
mod origin;
mod pin;
mod places;
mod rights;
mod streams;
mod tail;
#[cfg(test)]
mod tests;
mod threads;
mod xml;
pub(crate) mod xmlrpc;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::Extensions;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use prometheus_client::metrics::gauge::Gauge;
use tercet_client::v1::cluster_server::ClusterServer;
use tercet_client::{tls_advice, tls_error, v1};
use tercet_replica::ClientName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_reflection::server::Builder as Reflection;
use tower::Service as _;

use crate::budget::Budget;
use crate::condition::Freshness;
use crate::metrics::Metrics;
use crate::node::NodeHandle;
use crate::peer::transport::TLS_HANDSHAKE;
use crate::security::{Principal, Proof};
use connection::{Connection, WaitSlot};
pub use http::cluster::wanted;
pub(crate) use http::headers::one as one_header;
pub(crate) use http::{quoted, streamed};
pub(crate) use intake::Intake;
pub(crate) use origin::Origins;
#[cfg(feature = "page")]
pub(crate) use origin::own_pages_only;
pub(crate) use places::OPERATORS;
use places::Places;
use rights::Arrival;
use tail::TailBroadcaster;
pub(crate) use threads::ApiThread;

/// How long an HTTP/1 connection may be idle, up to the end of the next request's headers. It is longer
/// than the minute after which load balancers close theirs. The first request has [`PATIENCE`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a client may stall: it sends no more of a request, or receives no more of an answer.
/// Its connection is closed after this time, or after up to twice as long.
const PATIENCE: Duration = Duration::from_secs(15);
/// The memory for all connections that have not proved a name yet, in bytes.
const STRANGERS_BYTES: usize = 4 << 20;
/// How many bytes a client may send on an HTTP/2 stream before the node has read them. A connection has
/// twice as many; see [`WaitSlot`].
const WINDOW_BYTES: u32 = 512 << 10;
/// The longest HTTP/2 frame that is accepted, in bytes.
const FRAME_BYTES: u32 = 256 << 10;
/// The buffer size of an HTTP/1 connection, in bytes. It limits the headers of a request, and how
/// much of a body is read at a time.
const HTTP1_BYTES: usize = 32 << 10;
/// The interval between HTTP/2 pings, and how long a client may take to answer one. A slow client sees a ping only
/// after the data before it.
const PING: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(120));
/// The answer to a client that uses TLS where there is none. It recognises that this is no TLS.
const NO_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\nThere is no TLS here.\n";
/// How long requests in flight may take when the node stops.
const DRAIN: Duration = Duration::from_secs(3);

/// The gRPC services of every node, besides reflection.
const SERVICES: [&str; 5] = [
    "tercet.v1.Log",
    "tercet.v1.Streams",
    "tercet.v1.Cluster",
    "tercet.v1.Admin",
    "grpc.health.v1.Health",
];

/// The state that all request handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) node: NodeHandle,
    pub(crate) intake: Arc<Intake>,
    feed: Arc<TailBroadcaster>,
    freshness: Freshness,
    /// The client of the request; `None` in the context that all requests share.
    principal: Option<Arc<Principal>>,
    /// Set if the request has come over HTTP/2.
    wait_slot: Option<WaitSlot>,
}

impl Context {
    fn new(node: NodeHandle, intake: Arc<Intake>) -> Self {
        let feed = TailBroadcaster::start(node.clone());
        let freshness = Freshness::start(node.clone());
        Self { freshness, node, intake, feed, principal: None, wait_slot: None }
    }

    /// Returns the context for the client of a request. A handler that asks the node for something
    /// must use it.
    pub(crate) fn of(&self, request: &Extensions) -> Self {
        let mut context = match request.get::<Arc<Principal>>() {
            Some(principal) => self.for_principal(Arc::clone(principal)),
            None => self.clone(),
        };
        context.node.generation = request.get().map(|pin::Generation(number)| *number);
        context.wait_slot = request.get().cloned();
        context
    }

    fn for_principal(&self, principal: Arc<Principal>) -> Self {
        let mut context = self.clone();
        context.node = context.node.for_client(&principal.name);
        context.principal = Some(principal);
        context
    }
}

impl FromRequestParts<Self> for Context {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, shared: &Self) -> Result<Self, Infallible> {
        Ok(shared.of(&request.extensions))
    }
}

/// Serves clients until `shutdown` completes, then finishes the requests in flight. The connections go to
/// the `runtimes` in turn.
pub(crate) async fn serve(
    listener: TcpListener,
    kafka_listener: Option<TcpListener>,
    node: NodeHandle,
    intake: Arc<Intake>,
    connections_max: usize,
    runtimes: &[Handle],
    shutdown: impl Future<Output = ()>,
) -> Result<(), std::io::Error> {
    let context = Context::new(node, intake);
    let health = health(&context);
    let for_operators = router_for_operators(&context, health.clone());
    let for_all = router(&context, health)?;
    let mut places = Places::new(connections_max);
    let shares = Budget::new(Gauge::default(), connections_max);
    let of_strangers = Budget::new(Gauge::default(), STRANGERS_BYTES);
    let graceful = GracefulShutdown::new();
    // Nothing is sent: the sender is dropped when the node stops accepting clients.
    let (accepting, _) = watch::channel(());
    let builder = builder();
    let mut kafka =
        kafka_listener.map(|it| kafka::Listener::start(it, context.clone())).transpose()?;
    tokio::pin!(shutdown);
    for runtime in runtimes.iter().cycle() {
        let for_kafka = async { Some(kafka.as_mut()?.accept().await) };
        let (accepted, kafka_port) = tokio::select! {
            accepted = listener.accept() => (accepted, None),
            Some((accepted, port)) = for_kafka => (accepted, Some(port)),
            () = &mut shutdown => break,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                // The process is probably out of file descriptors, which passes.
                tracing::warn!("a client could not be accepted: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // The socket must be registered with the runtime that serves it.
        let Ok(stream) = connection::set_options(&stream).and_then(|()| stream.into_std()) else {
            continue;
        };
        let node = context.node.clone();
        let guard = node.guard.clone();
        let of_strangers = guard.trust().clients.requires_tls.then(|| of_strangers.clone());
        let connection = Connection::new(node.budget.clone(), shares.clone(), of_strangers);
        let served = match (kafka_port, places.admit(&connection)) {
            (Some(port), true) => Served::Kafka(port),
            (Some(_), false) => continue,
            (None, has_place) => Served::Http(Box::new(Http {
                builder: builder.clone(),
                router: if has_place { &for_all } else { &for_operators }.clone(),
                stop: graceful.watcher(),
            })),
        };
        let (counted, own) =
            (CountedConnection::new(Arc::clone(node.metrics())), Arc::clone(&connection));
        let mut accepting = accepting.subscribe();
        let mut serving = runtime.spawn(async move {
            let greeted = tokio::select! {
                biased;
                greeted = greet(stream, &node, own, &served) => greeted,
                // The client has no request in flight, so a stop need not wait for it.
                _ = accepting.changed() => Ok(None),
            };
            let ended = match greeted {
                Ok(Some((stream, arrival))) => served.serve(stream, arrival).await,
                other => other.map(drop),
            };
            // An error on a connection is usually the client's, so it is logged only for debugging.
            if let Err(error) = ended {
                tracing::debug!("a client connection ended: {error}");
            }
            drop(counted);
        });
        // A separate task watches the client, because the connection's own task runs for every
        // request.
        tokio::spawn(async move {
            tokio::select! {
                _ = &mut serving => {}
                () = connection.stalled(PATIENCE) => serving.abort(),
                () = connection.unwelcome(&guard, PATIENCE) => serving.abort(),
                () = connection.displaced.notified() => serving.abort(),
            }
        });
    }
    drop((listener, kafka, accepting));
    let _ = tokio::time::timeout(DRAIN, graceful.shutdown()).await;
    Ok(())
}

/// Waits for the first byte, and begins TLS if the client asks for it. Returns `None` if this node has no TLS.
async fn greet(
    stream: std::net::TcpStream,
    node: &NodeHandle,
    connection: Arc<Connection>,
    served: &Served,
) -> Result<Option<(Box<dyn Socket>, Arrival)>, BoxError> {
    let mut stream = TcpStream::from_std(stream)?;
    let (mut first, from) = ([0], stream.peer_addr()?.ip().to_canonical());
    if stream.peek(&mut first).await? == 0 || first != [TLS_HANDSHAKE] {
        return Ok(Some((Box::new(stream), Arrival { connection, from, proof: Proof::Plain })));
    }
    let refuse = |why: &str| {
        rights::audit_refusal(
            node,
            &ClientName::ANONYMOUS,
            format_args!("{from} is refused: {why}"),
        );
    };
    let trust = node.guard.trust();
    if !trust.clients.has_tls() {
        let needs = match served {
            Served::Http(_) => "http:// and no TERCET_URL",
            Served::Kafka(_) => "security.protocol=PLAINTEXT",
        };
        refuse(&format!(
            "a client uses TLS, but this node has no secret: the client needs {needs}, or this node the \
             configuration file of the others"
        ));
        stream.write_all(NO_TLS).await?;
        return Ok(None);
    }
    let (stream, proof) = trust.clients.accept(stream).await.inspect_err(|error| {
        if let Some(error) = tls_error(error) {
            refuse(&tls_advice(error));
        }
    })?;
    Ok(Some((Box::new(stream), Arrival { connection, from, proof })))
}

/// Everything that serves a client but its socket.
enum Served {
    Http(Box<Http>),
    Kafka(Arc<kafka::Port>),
}

struct Http {
    builder: auto::Builder<TokioExecutor>,
    router: Arc<Routes>,
    stop: Watcher,
}

/// A socket, with or without TLS. One type for both halves the code of the HTTP server.
trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

impl Served {
    async fn serve(self, stream: Box<dyn Socket>, arrival: Arrival) -> Result<(), BoxError> {
        let Http { builder, router, stop } = match self {
            Self::Http(http) => *http,
            Self::Kafka(port) => {
                Box::pin(kafka::serve(port, stream, arrival)).await;
                return Ok(());
            }
        };
        let service = service_fn(move |request| {
            let of = Arc::clone(&arrival.connection);
            let mut request = of.receive(request);
            request.extensions_mut().insert(arrival.clone());
            // Boxed, because the library copies the future several times.
            let answer = Box::pin(Arc::clone(&router).call(request.map(Body::new)));
            answer.map(|answer| Ok::<_, Infallible>(of.send(answer)))
        });
        let connection = |socket| {
            stop.watch(builder.serve_connection(TokioIo::new(socket), service).into_owned())
        };
        cork::serve(stream, connection).await
    }
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HTTP1_BYTES)
        // Write answers without copying them: only the original bytes are counted in the budget.
        .writev(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_concurrent_streams(1024)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES);
    builder
}

/// A client connection that is counted in the metrics.
struct CountedConnection {
    metrics: Arc<Metrics>,
}

impl CountedConnection {
    fn new(metrics: Arc<Metrics>) -> Self {
        metrics.note_connections(1);
        Self { metrics }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.metrics.note_connections(-1);
    }
}

/// Returns the health service of gRPC, which reports whether this node can serve clients.
fn health(context: &Context) -> HealthServer<impl Health> {
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(grpc::report_health(reporter, context.node.clone()));
    health
}

fn cluster(context: &Context) -> ClusterServer<grpc::ClusterService> {
    ClusterServer::new(grpc::ClusterService::new(context.clone()))
        .max_decoding_message_size(64 << 10)
}

/// Returns the routes for all clients within the limit on connections.
fn router(
    context: &Context,
    health: HealthServer<impl Health>,
) -> Result<Arc<Routes>, std::io::Error> {
    #[cfg(feature = "lab")]
    let lab = context.node.lab.as_ref().map(|_| "tercet.v1.Lab");
    #[cfg(not(feature = "lab"))]
    let lab = None;
    let reflection = |version: &str| {
        // The schema also has services that this node does not offer.
        SERVICES
            .into_iter()
            .chain(lab)
            .fold(Reflection::configure(), Reflection::with_service_name)
            .with_service_name(format!("grpc.reflection.{version}.ServerReflection"))
            .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let other = std::io::Error::other;
    let routes = tonic::service::Routes::new(cluster(context));
    #[cfg(feature = "lab")]
    let routes = crate::lab::grpc::add_service(routes, context);
    let grpc = routes
        .add_service(health)
        .add_service(reflection("v1").build_v1().map_err(other)?)
        .add_service(reflection("v1alpha").build_v1alpha().map_err(other)?)
        .into_axum_router()
        .merge(grpc::LogService::new(context.clone()).routes())
        .merge(grpc_streams::StreamsService(context.clone()).routes())
        .merge(admin::AdminService(context.clone()).routes())
        .fallback(http::file);
    Ok(Routes::new(context, http::router(context.clone()), grpc))
}

/// Returns the routes for connections beyond the limit: only what operators need.
fn router_for_operators(context: &Context, health: HealthServer<impl Health>) -> Arc<Routes> {
    let grpc = tonic::service::Routes::new(cluster(context))
        .add_service(health)
        .into_axum_router()
        .fallback(http::full);
    Routes::new(context, http::router_for_operators(context.clone()), grpc)
}

/// The handlers of the client port, behind their checks.
struct Routes {
    node: NodeHandle,
    router: axum::Router,
}

impl Routes {
    fn new(context: &Context, http: axum::Router, grpc: axum::Router) -> Arc<Self> {
        let grpc = tower::util::MapResponse::new(grpc, grpc::explain_refusal);
        // Without its state, a router prepares a handler anew for each request.
        let router = http.fallback_service(grpc).with_state(());
        Arc::new(Self { node: context.node.clone(), router })
    }

    /// Checks whether a foreign web page makes the request, then whether the client may, and then whether it
    /// means this cluster. As layers, the checks would be cloned and boxed for each request.
    async fn call(self: Arc<Self>, request: Request) -> Response {
        let Self { node, router } = &*self;
        let handle = |request: Request| router.clone().call(request).map(|Ok(response)| response);
        let pinned = |request| pin::check(node, request, handle);
        origin::check(node, request, |request| rights::check(node, request, pinned)).await
    }
}

/// Returns the routes of the client port without a socket, for fuzzing.
#[cfg(feature = "fuzzing")]
pub(crate) fn for_fuzzing(
    node: NodeHandle,
    limits: crate::Limits,
    metrics: Arc<Metrics>,
) -> Result<axum::Router, std::io::Error> {
    let intake = Arc::new(Intake::new(limits, metrics));
    let context = Context::new(node, intake);
    let routes = router(&context, health(&context))?;
    Ok(axum::Router::new().fallback(move |request| routes.call(request)))
}
