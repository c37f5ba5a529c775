//! The listening ports. One has gRPC, HTTP/JSON, XML-RPC and the web UI; Kafka's protocol has
//! others.
//!
//! ```text
//!  accept ─► places ─► API thread ─► TLS? ─┬─► routes: origin ─► access ─► pin ─► grpc, http, xmlrpc
//!                                          └─► kafka
//! ```
//! This is the only module that knows all protocols.
//!
//! `places` limits the connections: one without a *place* gets only the routes for operators.
//! `origin` refuses foreign web pages, `access` checks rights, and `pin` refuses a request that
//! names another cluster.

mod access;
mod cork;
mod http_routes;
#[cfg(test)]
mod openapi;
mod origin;
mod pin;
mod places;
mod routes;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use futures_util::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use prometheus_client::metrics::gauge::Gauge;
use tercet_client::{tls_advice, tls_error};
use tercet_streams::ClientName;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::places::Places;
use self::routes::RoutesByPlace;
use crate::budget::Budget;
use crate::config::KafkaOptions;
use crate::kafka;
use crate::metrics::Metrics;
use crate::net::connection::{self, ClientConnection};
use crate::net::{Arrival, Socket};
use crate::peer::transport::TLS_HANDSHAKE;
use crate::protocol::{FIRST_BYTES, Protocol};
use crate::security::Proof;
use crate::service::{Context, NodeHandle, rights};

pub(crate) use self::origin::Origins;
#[cfg(feature = "page")]
pub use self::origin::page_service;
pub(crate) use self::places::OPERATORS;
pub(crate) use self::routes::PortRoutes;

/// How long an HTTP/1 connection may be idle, up to the end of the next request's headers. It is
/// longer than the minute after which load balancers close theirs. The first request has
/// [`PATIENCE`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a client may stall: it sends no more of a request, or receives no more of an answer.
/// Its connection is closed after this time, or after up to twice as long.
const PATIENCE: Duration = Duration::from_secs(15);
/// The memory for all connections that have not proved a name yet, in bytes.
const STRANGERS_BYTES: usize = 4 << 20;
/// How many bytes a client may send on an HTTP/2 stream before the node has read them. A connection
/// has twice as many; see `WaitSlot`.
const WINDOW_BYTES: u32 = 512 << 10;
/// The longest HTTP/2 frame that is accepted, in bytes.
const FRAME_BYTES: u32 = 256 << 10;
/// The buffer size of an HTTP/1 connection, in bytes. It limits the headers of a request, and how
/// much of a body is read at a time.
const HTTP1_BYTES: usize = 32 << 10;
/// The interval between HTTP/2 pings.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// How long a client may take to answer a ping. A slow client sees it only after the data before
/// it.
const PING_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a client that is turned away may take to read the reason.
const LINGER: Duration = Duration::from_secs(1);
/// How long requests in flight may take when the node stops.
const DRAIN: Duration = Duration::from_secs(3);

/// Serves clients until `shutdown` completes, then finishes the requests in flight. The connections
/// go to the `runtimes` in turn.
pub(crate) async fn serve(
    listener: TcpListener,
    kafka: Option<(Vec<TcpListener>, KafkaOptions)>,
    context: Context,
    origins: Origins,
    connections_max: usize,
    runtimes: &[Handle],
    shutdown: impl Future<Output = ()>,
) -> Result<(), std::io::Error> {
    let RoutesByPlace { for_all, for_operators } = PortRoutes::by_place(&context, origins)?;
    let mut places = Places::new(connections_max);
    // This budget counts connections, and not bytes: each client with a name gets a share of them.
    let shares = Budget::new(Gauge::default(), connections_max);
    let of_strangers = Budget::new(Gauge::default(), STRANGERS_BYTES);
    let graceful = GracefulShutdown::new();
    // Nothing is sent: the sender is dropped when the node stops accepting clients.
    let (accepting, _) = watch::channel(());
    let builder = builder();
    let start = |(sockets, options)| kafka::Listeners::start(sockets, options, context.clone());
    let mut kafka = kafka.map(start).transpose()?;
    tokio::pin!(shutdown);
    for runtime in runtimes.iter().cycle() {
        let for_kafka = async { Some(kafka.as_mut()?.accept().await) };
        let (accepted, endpoint) = tokio::select! {
            accepted = listener.accept() => (accepted, None),
            Some((accepted, endpoint)) = for_kafka => (accepted, Some(endpoint)),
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
        let of_strangers = node.guard.trust().clients.requires_tls.then(|| of_strangers.clone());
        let connection = ClientConnection::new(node.budget.clone(), shares.clone(), of_strangers);
        let has_place = places.admit(&connection);
        let served = match endpoint {
            Some(endpoint) if has_place => Served::Kafka(endpoint),
            Some(_) => continue,
            None => Served::Http(Box::new(Http {
                builder: builder.clone(),
                router: Arc::clone(if has_place { &for_all } else { &for_operators }),
                stop: graceful.watcher(),
            })),
        };
        spawn_connection(runtime, stream, node, connection, served, accepting.subscribe());
    }
    drop((listener, kafka, accepting));
    let _ = tokio::time::timeout(DRAIN, graceful.shutdown()).await;
    Ok(())
}

/// Serves a connection on `runtime`, and closes it if its client stalls, loses its right, or must
/// make room. `accepting` is closed when the node stops.
fn spawn_connection(
    runtime: &Handle,
    stream: std::net::TcpStream,
    node: NodeHandle,
    connection: Arc<ClientConnection>,
    served: Served,
    mut accepting: watch::Receiver<()>,
) {
    node.metrics.note_connections(1);
    let counted = CountedConnection(Arc::clone(&node.metrics));
    let guard = node.guard.clone();
    let watched = Arc::clone(&connection);
    let mut serving = runtime.spawn(async move {
        let greeted = tokio::select! {
            biased;
            greeted = greet(stream, &node, connection, &served) => greeted,
            // The client has no request in flight, so a stop need not wait for it.
            _ = accepting.changed() => Ok(None),
        };
        let ended = match greeted {
            Ok(Some(GreetedClient { socket, arrival })) => served.serve(socket, arrival).await,
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        // An error on a connection is usually the client's, so it is logged only for debugging.
        if let Err(error) = ended {
            tracing::debug!("a client connection ended: {error}");
        }
        drop(counted);
    });
    // A separate task watches the client, because the connection's own task runs for every request.
    tokio::spawn(async move {
        tokio::select! {
            _ = &mut serving => {}
            () = watched.stalled(PATIENCE) => serving.abort(),
            () = watched.unwelcome(&guard, PATIENCE) => serving.abort(),
            () = watched.displaced.notified() => serving.abort(),
        }
    });
}

/// A connection that is ready for its first request.
struct GreetedClient {
    /// With TLS, if the client has asked for it.
    socket: Box<dyn Socket>,
    arrival: Arrival,
}

/// Waits for the first bytes, and begins TLS if the client asks for it. Returns `None` if the
/// client is refused.
async fn greet(
    stream: std::net::TcpStream,
    node: &NodeHandle,
    connection: Arc<ClientConnection>,
    served: &Served,
) -> Result<Option<GreetedClient>, BoxError> {
    let stream = TcpStream::from_std(stream)?;
    let from = stream.peer_addr()?.ip().to_canonical();
    let refuse = |why: &str| {
        rights::audit_refusal(
            node,
            &ClientName::ANONYMOUS,
            format_args!("{from} is refused: {why}"),
        );
    };
    let mut first = [0; FIRST_BYTES];
    let length = stream.peek(&mut first).await?;
    // Kafka's port makes this check later, when it reads a length. So it also works within TLS.
    if let Served::Http(_) = served
        && let Some(other) = Protocol::of(&first[..length])
        && ![Protocol::Http, Protocol::Tls].contains(&other)
    {
        let why = other.instead_of(Protocol::Http);
        refuse(&why);
        turn_away(stream, &why).await?;
        return Ok(None);
    }
    if first[0] != TLS_HANDSHAKE {
        let arrival = Arrival { connection, from, proof: Proof::Plain };
        return Ok(Some(GreetedClient { socket: Box::new(stream), arrival }));
    }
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
        turn_away(stream, "There is no TLS here.").await?;
        return Ok(None);
    }
    match trust.clients.accept(stream).await {
        Ok(accepted) => {
            let arrival = Arrival { connection, from, proof: accepted.proof };
            Ok(Some(GreetedClient { socket: Box::new(accepted.stream), arrival }))
        }
        Err(error) => {
            if let Some(cause) = tls_error(&error) {
                refuse(&tls_advice(cause));
            }
            Err(error.into())
        }
    }
}

/// Answers in HTTP, which a client of another protocol at least recognises as not its own.
async fn turn_away(mut stream: TcpStream, why: &str) -> std::io::Result<()> {
    let answer = format!("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n{why}\n");
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // With bytes left unread, the system would reset the connection, and the answer could be lost.
    let _ =
        tokio::time::timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    Ok(())
}

/// Everything that serves a client but its socket.
enum Served {
    Http(Box<Http>),
    Kafka(kafka::Endpoint),
}

struct Http {
    builder: auto::Builder<TokioExecutor>,
    router: Arc<PortRoutes>,
    stop: Watcher,
}

impl Served {
    async fn serve(self, stream: Box<dyn Socket>, arrival: Arrival) -> Result<(), BoxError> {
        let Http { builder, router, stop } = match self {
            Self::Http(http) => *http,
            Self::Kafka(endpoint) => {
                Box::pin(kafka::serve(endpoint, stream, arrival)).await;
                return Ok(());
            }
        };
        let service = service_fn(move |request| {
            let connection = Arc::clone(&arrival.connection);
            let mut request = connection.receive(request);
            request.extensions_mut().insert(arrival.clone());
            // Boxed, because the library copies the future several times.
            let answer = Box::pin(Arc::clone(&router).call(request.map(Body::new)));
            answer.map(|answer| Ok::<_, Infallible>(connection.send(answer)))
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
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(1024)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(2 * WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES);
    builder
}

/// A client connection that is counted in the metrics.
struct CountedConnection(Arc<Metrics>);

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.note_connections(-1);
    }
}
