//! One connection: the login, and then requests that are answered in order.
//!
//! Batches are submitted as they arrive, so that a producer need not wait for each commit. All other requests
//! are carried out when their turn to be answered has come.

use std::io;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tercet_client::{ApiError, ClusterUrl, Reason};
use tercet_kafka::cluster::Login;
use tercet_kafka::{Code, Header, Request, Response, decode};
use tercet_replica::ClientName;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::frames::{self, Input, LOGIN_BYTES_MAX, Output};
use super::produce::Pipeline;
use super::{Client, Endpoint, Reply};
use crate::budget::Reservation;
use crate::net::{Arrival, Socket};
use crate::security::Proof;
use crate::service::rights;

/// How long a connection that must end still takes requests. After a refused batch, kafkajs asks on the same
/// connection who leads, and would never find out otherwise.
const GRACE: Duration = Duration::from_millis(500);
/// The most requests of a connection that wait for their responses.
const QUEUE_MAX: usize = 256;

/// A request that has arrived, with its memory.
type Arrived = (Header, Request, Reservation);
/// A request that waits for its turn, or `None` for the end of the connection.
type Queued = Option<(Header, BoxFuture<'static, Reply>)>;

/// Serves a client until it leaves, breaks the protocol or loses its right, or until the port closes.
pub(crate) async fn serve(endpoint: Endpoint, socket: Box<dyn Socket>, mut arrival: Arrival) {
    let port = &endpoint.port;
    let (mut input, mut output) = frames::split(socket, &arrival.connection);
    let served = async {
        let (client, first) = log_in(&endpoint, &mut arrival, &mut input, &mut output).await?;
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        tokio::select! {
            biased;
            refused = port.context.node.guard.clone().until_refused(arrival.proof.clone()) => {
                Err(invalid(refused.message))
            }
            () = port.closed() => Ok(()),
            ended = send_responses(&mut output, queued) => ended,
            ended = take_requests(client, first, &mut input, queue) => Err(ended),
        }
    };
    match served.await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            let what = format_args!("a Kafka client at {} is refused: {error}", arrival.from);
            rights::audit_refusal(&port.context.node, &ClientName::ANONYMOUS, what);
        }
        Err(error) => return tracing::debug!("the connection of a Kafka client ended: {error}"),
        Ok(()) => {}
    }
    frames::close(input, output).await;
}

/// Returns the error that ends a connection with a line in the node's log.
fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

async fn next_request(input: &mut Input, bytes_max: usize) -> io::Result<Arrived> {
    let (frame, taken) = input.next(bytes_max).await?;
    let (header, request) = decode(frame).map_err(invalid)?;
    Ok((header, request, taken))
}

/// Returns the client with the proof that the connection has now.
fn admit(endpoint: &Endpoint, arrival: &Arrival) -> Result<Arc<Client>, ApiError> {
    let Endpoint { port, listener } = endpoint.clone();
    let principal = port.context.node.guard.principal(&arrival.proof).map_err(|mut error| {
        if matches!(arrival.proof, Proof::Plain | Proof::Missing) {
            error.message =
                "this cluster needs security.protocol=SASL_SSL and the mechanism PLAIN, with a \
                             token as the password, or a client certificate if it accepts those"
                    .to_owned();
        }
        error
    })?;
    arrival.connection.note_proof(arrival.proof.clone());
    arrival.connection.assign(&principal.name)?;
    let principal = Arc::new(principal);
    let context = port.context.for_principal(Arc::clone(&principal));
    Ok(Arc::new(Client {
        port,
        listener,
        context,
        principal,
        from: arrival.from,
        lacks_topic: Once::new(),
        subscriptions: Default::default(),
    }))
}

/// Answers the requests that need no proof, and returns the first that does.
async fn log_in(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    input: &mut Input,
    output: &mut Output,
) -> io::Result<(Arc<Client>, Arrived)> {
    let mut client = admit(endpoint, arrival);
    loop {
        let bytes_max = client.as_ref().map_or(LOGIN_BYTES_MAX, |client| client.frame_bytes_max());
        let (header, request, taken) = next_request(input, bytes_max).await?;
        if request == Request::ApiVersions {
            output.send(&Response::ApiVersions.encode(&header)).await?;
            continue;
        }
        let Request::SaslHandshake(mechanism) = request else {
            return Ok((client.map_err(|error| invalid(error.message))?, (header, request, taken)));
        };
        drop(taken);
        let refusal = match &client {
            // The client must not send its token without TLS.
            Err(error) if matches!(arrival.proof, Proof::Plain) => Some(error.message.as_str()),
            _ => (mechanism != "PLAIN").then_some("the only SASL mechanism is PLAIN"),
        };
        let code = refusal.map_or(Code::None, |_| Code::UnsupportedSaslMechanism);
        output.send(&Response::SaslHandshake(code).encode(&header)).await?;
        refusal.map_or(Ok(()), |why| Err(invalid(why)))?;
        client = Ok(authenticate(endpoint, arrival, header.version, input, output).await?);
    }
}

/// Takes the token. After version 0 of the handshake, it comes in a bare frame, and an empty one accepts it.
async fn authenticate(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    handshake_version: i16,
    input: &mut Input,
    output: &mut Output,
) -> io::Result<Arc<Client>> {
    let (frame, _taken) = input.next(LOGIN_BYTES_MAX).await?;
    let (header, login) = match handshake_version {
        0 => (None, Login(frame)),
        _ => match decode(frame).map_err(invalid)? {
            (header, Request::SaslAuthenticate(login)) => (Some(header), login),
            (header, _) => return Err(invalid(format!("{:?} comes within a login", header.api))),
        },
    };
    // A node that needs no TLS needs no token either, as on its client port.
    if !matches!(arrival.proof, Proof::Plain) {
        // Without `--bearer`, `tercet token` prints a URL that holds the token.
        let token_in = |text: &str| {
            text.parse::<ClusterUrl>().map_or_else(|_| text.trim().to_owned(), |url| url.token)
        };
        let token = login.password().map(|password| Proof::Token(token_in(password)));
        arrival.proof = token.unwrap_or(Proof::Unreadable("this is no message of SASL PLAIN"));
    }
    let client = admit(endpoint, arrival);
    let response = match (header, &client) {
        (None, Ok(_)) => Bytes::from_static(&[0; 4]),
        // Clients give up after a failed login, and a lack of connections passes.
        (_, Err(error)) if error.reason == Reason::Overloaded => Bytes::new(),
        (None, Err(_)) => Bytes::new(),
        (Some(header), client) => {
            let refuse = |error: &ApiError| Code::SaslAuthenticationFailed.because(&error.message);
            Response::SaslAuthenticate(client.as_ref().map(drop).map_err(refuse))
                .encode(&header)
                .into()
        }
    };
    output.send(&response).await?;
    client.map_err(|error| invalid(error.message))
}

impl Client {
    /// Returns the length of the longest frame. A batch somewhat above the limits still gets its refusal.
    fn frame_bytes_max(&self) -> usize {
        2 * self.context.intake.limits.message_bytes_max()
    }
}

/// Queues requests. Returns only when the client has left.
async fn take_requests(
    client: Arc<Client>,
    first: Arrived,
    input: &mut Input,
    queue: mpsc::Sender<Queued>,
) -> io::Error {
    let (mut pipeline, mut next) = (Pipeline::new(), io::Result::Ok(first));
    while let Ok(place) = queue.reserve().await {
        let (header, request, taken) = match next {
            Ok(arrived) => arrived,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                client.log(&error);
                place.send(None);
                break;
            }
            Err(error) => return error,
        };
        let reply = if let Request::Produce(request) = request {
            pipeline.submit(&client, request, taken).await.boxed()
        } else {
            let (client, header) = (Arc::clone(&client), header.clone());
            Box::pin(async move {
                let _taken = taken;
                client.answer(&header, request).await
            })
        };
        place.send(Some((header, reply)));
        next = next_request(input, client.frame_bytes_max()).await;
    }
    std::future::pending().await
}

/// Answers the queued requests. When the connection ends, those that are queued already are still answered.
async fn send_responses(output: &mut Output, mut queued: mpsc::Receiver<Queued>) -> io::Result<()> {
    let mut closes_at = None;
    loop {
        if closes_at.is_some_and(|at| Instant::now() >= at) {
            queued.close();
        }
        let next = match closes_at.filter(|_| !queued.is_closed()) {
            None => queued.recv().await,
            Some(at) => match tokio::time::timeout_at(at, queued.recv()).await {
                Ok(next) => next,
                Err(_) => continue,
            },
        };
        let Some(Some((header, reply))) = next else { break };
        let Reply { response, is_last } = reply.await;
        if is_last {
            closes_at.get_or_insert_with(|| Instant::now() + GRACE);
        }
        match response.map(|response| response.encode(&header)) {
            Some(frame) => output.send(&frame).await?,
            None if is_last => break,
            None => {}
        }
    }
    Ok(())
}
