//! One connection: the login, and then requests that are answered in order.
//!
//! Batches are submitted as they arrive, so that a producer need not wait for each commit. All other requests
//! are carried out when their turn to be answered has come.
//!
//! A client may close its connection right after a request. What has arrived by then is still carried out, as
//! in Kafka, except that no request goes on waiting for records or for other members ([`grace_after_close`]).

mod frames;
pub(crate) mod listener;

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tercet_client::{ApiError, ClusterUrl, Reason, random_u64};
use tercet_kafka::cluster::Login;
use tercet_kafka::{Api, Code, DecodeError, Request, RequestHeader, Response, decode, unsupported};
use tercet_streams::{ClientName, ProducerConnection};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::frames::{LOGIN_BYTES_MAX, RequestReader, ResponseWriter};
use super::produce::ProducerState;
use super::{Client, Endpoint, Reply};
use crate::budget::Reservation;
use crate::net::{Arrival, Socket};
use crate::security::Proof;
use crate::service::cluster::clients::Caller;
use crate::service::rights;

/// How long a connection that must end still takes requests. After a refused batch, kafkajs asks on the same
/// connection who leads, and would never find out otherwise.
const GRACE: Duration = Duration::from_millis(500);
/// How long a `SyncGroup` may still take after its client has closed the connection.
const SYNC_GRACE: Duration = Duration::from_secs(1);
/// The most requests of a connection that wait for their responses.
const QUEUE_MAX: usize = 256;

/// A request that has arrived, with its memory.
type Arrived = (RequestHeader, Request, Reservation);
/// A reply with its memory. `Produce` and `Fetch` have counted theirs by themselves.
type ReservedReply = (Reply, Option<Reservation>);
/// A request that waits for its turn, or `None` for the end of the connection.
type Queued = Option<(RequestHeader, BoxFuture<'static, ReservedReply>)>;

/// Serves a client until it leaves, breaks the protocol or loses its right, or until the port closes.
pub(crate) async fn serve(endpoint: Endpoint, socket: Box<dyn Socket>, mut arrival: Arrival) {
    let port = &endpoint.port;
    let (mut input, mut output) = frames::split(socket, &arrival.connection);
    let served = async {
        let mut outdated = std::pin::pin!(endpoint.outdated());
        let (client, first) = tokio::select! {
            biased;
            () = &mut outdated => return Ok(()),
            admitted = log_in(&endpoint, &mut arrival, &mut input, &mut output) => admitted?,
        };
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let (closes, has_closed) = (client.has_closed.clone(), client.has_closed.subscribe());
        let taken = async {
            let ended = take_requests(client, first, &mut input, queue, outdated).await;
            closes.send_replace(true);
            tokio::time::sleep_until(port.context.deadline(None).into()).await;
            ended
        };
        tokio::select! {
            biased;
            refused = port.context.node.guard.clone().until_refused(arrival.proof.clone()) => {
                Err(invalid(refused.message))
            }
            () = port.closed() => Ok(()),
            ended = send_responses(&mut output, queued, has_closed) => ended,
            ended = taken => ended,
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

/// Decodes a frame. The error names a request that is not supported, and what to do instead.
fn decoded(frame: Bytes) -> io::Result<(RequestHeader, Request)> {
    decode(frame).map_err(|error| match error {
        DecodeError::Unsupported { key, version } => invalid(unsupported::advice(key, version)),
        DecodeError::Header | DecodeError::Body(_) => invalid(error),
    })
}

async fn next_request(input: &mut RequestReader, client: Option<&Client>) -> io::Result<Arrived> {
    let bytes_max = client.map_or(LOGIN_BYTES_MAX, Client::frame_bytes_max);
    let (frame, taken) = input.next(bytes_max, client.map(|it| &it.read_requests)).await?;
    let (header, request) = decoded(frame)?;
    Ok((header, request, taken))
}

/// Returns the client with the proof that the connection has now.
fn admit(endpoint: &Endpoint, arrival: &Arrival) -> Result<Client, ApiError> {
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
    // A client sends no request for a transaction before this, because it waits for the versions or its login.
    let opened_at = context.node.catalog_index.load(Ordering::Relaxed);
    Ok(Client {
        read_requests: port.read_requests.share_of(&principal.name),
        port,
        listener,
        context,
        principal,
        from: arrival.from,
        connection: ProducerConnection { id: random_u64(), opened_at },
        lacks_topic: Once::new(),
        consumer: Default::default(),
        has_closed: watch::Sender::new(false),
        is_java: false,
    })
}

/// Answers the requests that need no proof, and returns the first that does.
async fn log_in(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    input: &mut RequestReader,
    output: &mut ResponseWriter,
) -> io::Result<(Arc<Client>, Arrived)> {
    let (mut client, mut is_java) = (admit(endpoint, arrival), false);
    loop {
        let (header, request, taken) = next_request(input, client.as_ref().ok()).await?;
        if let Request::ApiVersions { software, cluster } = request {
            is_java = software == "apache-kafka-java";
            output.send(endpoint.port.versions(cluster).encode_in_pieces(&header)).await?;
            continue;
        }
        let Request::SaslHandshake(mechanism) = request else {
            let mut client = Client { is_java, ..client.map_err(|error| invalid(error.message))? };
            client.context.node.caller = Some(Caller::new(&header.client_id, client.from, "kafka"));
            return Ok((Arc::new(client), (header, request, taken)));
        };
        drop(taken);
        let refusal = match &client {
            // The client must not send its token without TLS.
            Err(error) if matches!(arrival.proof, Proof::Plain) => Some(error.message.as_str()),
            _ => (mechanism != "PLAIN").then_some("the only SASL mechanism is PLAIN"),
        };
        let code = refusal.map_or(Code::None, |_| Code::UnsupportedSaslMechanism);
        output.send(Response::SaslHandshake(code).encode_in_pieces(&header)).await?;
        refusal.map_or(Ok(()), |why| Err(invalid(why)))?;
        client = Ok(authenticate(endpoint, arrival, header.version, input, output).await?);
    }
}

/// Takes the token. After version 0 of the handshake, it comes in a bare frame, and an empty one accepts it.
async fn authenticate(
    endpoint: &Endpoint,
    arrival: &mut Arrival,
    handshake_version: i16,
    input: &mut RequestReader,
    output: &mut ResponseWriter,
) -> io::Result<Client> {
    let (frame, _taken) = input.next(LOGIN_BYTES_MAX, None).await?;
    let (header, login) = match handshake_version {
        0 => (None, Login(frame)),
        _ => match decoded(frame)? {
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
    output.send(vec![response]).await?;
    client.map_err(|error| invalid(error.message))
}

impl Client {
    /// Returns the length of the longest frame. A batch somewhat above the limits still gets its refusal.
    fn frame_bytes_max(&self) -> usize {
        2 * self.context.intake.limits.message_bytes_max()
    }
}

/// Queues requests, until the client has closed the connection or it has failed.
async fn take_requests(
    client: Arc<Client>,
    first: Arrived,
    input: &mut RequestReader,
    queue: mpsc::Sender<Queued>,
    mut outdated: impl Future<Output = ()> + Unpin,
) -> io::Result<()> {
    let (mut producer, mut next) = (ProducerState::new(), io::Result::Ok(first));
    let (mut old_before, opened_at) =
        (client.port.old_before.subscribe(), client.connection.opened_at);
    let mut is_old = std::pin::pin!(old_before.wait_for(|index| opened_at < *index).map(drop));
    while let Ok(place) = queue.reserve().await {
        let (header, request, mut taken) = match next {
            Ok(arrived) => arrived,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                client.log(&error);
                place.send(None);
                break;
            }
            Err(error) => return Err(error),
        };
        let reply = if let Request::Produce(request) = request {
            producer
                .submit(&client, (request, header.version), taken)
                .await
                .map(|reply| (reply, None))
                .boxed()
        } else {
            let (client, header) = (Arc::clone(&client), header.clone());
            Box::pin(async move {
                if let Err(error) = client.reserve_response(&request, &mut taken).await {
                    client.log(&error.message);
                    return (Reply::HANG_UP, None);
                }
                (client.answer(&header, request).await, (header.api != Api::Fetch).then_some(taken))
            })
        };
        // The results of batches are counted without a wait, so a client that reads none could pile them up.
        let must_drain = header.api == Api::Produce && client.node().budget.is_exceeded();
        place.send(Some((header, reply)));
        if must_drain {
            drop(queue.reserve_many(QUEUE_MAX).await);
        }
        let arrived = tokio::select! {
            biased;
            () = &mut outdated => None,
            arrived = next_request(input, Some(&client)) => Some(arrived),
            () = &mut is_old => None,
        };
        let Some(arrived) = arrived else {
            let _ = queue.send(None).await;
            break;
        };
        next = arrived;
    }
    input.discard().await
}

/// Returns how long a request that waits for others may go on after its client has closed the connection, or
/// `None` for one that does not wait.
///
/// A member that is gone must not enter a generation: the others would wait for its session to end. But the
/// `SyncGroup` of a group's leader has the assignments of all.
fn grace_after_close(api: Api) -> Option<Duration> {
    let is_void = matches!(api, Api::Fetch | Api::JoinGroup);
    is_void.then_some(Duration::ZERO).or((api == Api::SyncGroup).then_some(SYNC_GRACE))
}

/// Carries out a request. Returns `None` if it is given up because its client has gone.
async fn carry_out(
    api: Api,
    reply: BoxFuture<'static, ReservedReply>,
    has_closed: &mut watch::Receiver<bool>,
) -> Option<ReservedReply> {
    let Some(grace) = grace_after_close(api) else { return Some(reply.await) };
    let given_up = async {
        let _ = has_closed.wait_for(|has_closed| *has_closed).await;
        if !grace.is_zero() {
            tokio::time::sleep(grace).await;
        }
    };
    tokio::select! {
        biased;
        () = given_up => None,
        reply = reply => Some(reply),
    }
}

/// Answers the queued requests. When the connection ends, those that are queued already are still carried out.
async fn send_responses(
    output: &mut ResponseWriter,
    mut queued: mpsc::Receiver<Queued>,
    mut has_closed: watch::Receiver<bool>,
) -> io::Result<()> {
    // Responses have no gaps, so none follows one that was not sent.
    let (mut closes_at, mut sent) = (None, Ok(()));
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
        let Some((Reply { response, is_last }, taken)) =
            carry_out(header.api, reply, &mut has_closed).await
        else {
            sent = Err(io::ErrorKind::ConnectionAborted.into());
            continue;
        };
        if is_last {
            closes_at.get_or_insert_with(|| Instant::now() + GRACE);
        }
        match (response, taken) {
            (None, _) if is_last => break,
            (Some(response), Some(taken)) if sent.is_ok() => {
                sent = output.respond(response, &header, taken).await;
            }
            (Some(response), None) if sent.is_ok() => {
                let frame = response.encode_in_pieces(&header);
                drop(response);
                sent = output.send(frame).await;
            }
            _ => {}
        }
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::OutOfMemory) {
            break;
        }
    }
    sent
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::net::connection::ClientConnection;

    /// Answers requests whose client has closed its side. `Fetch`, `JoinGroup` and `SyncGroup` wait for ever.
    /// Returns how many were begun, and how many were answered.
    async fn after_close(apis: &[Api], still_reads: bool) -> (usize, usize) {
        let budget = crate::metrics::Metrics::default().budget(1000);
        let (ours, theirs) = tokio::io::duplex(1000);
        let (input, mut output) =
            frames::split(Box::new(ours), &ClientConnection::new(budget.clone(), budget, None));
        let ((queue, queued), begun) = (mpsc::channel(QUEUE_MAX), Arc::new(AtomicUsize::new(0)));
        let header =
            |api| RequestHeader { api, version: 0, correlation_id: 7, client_id: String::new() };
        for &api in apis {
            let begun = Arc::clone(&begun);
            let reply = async move {
                begun.fetch_add(1, Ordering::Relaxed);
                if api != Api::Heartbeat {
                    std::future::pending::<()>().await;
                }
                (Reply::from(Response::Heartbeat(Code::None)), None)
            };
            assert!(queue.try_send(Some((header(api), reply.boxed()))).is_ok());
        }
        drop(queue);
        let (theirs, mut answers) = (still_reads.then_some(theirs), Vec::new());
        let _ = send_responses(&mut output, queued, watch::channel(true).1).await;
        drop((input, output));
        if let Some(mut theirs) = theirs {
            theirs.read_to_end(&mut answers).await.unwrap();
        }
        let one = Response::Heartbeat(Code::None).encode(&header(Api::Heartbeat)).len();
        (begun.load(Ordering::Relaxed), answers.len() / one)
    }

    #[tokio::test]
    async fn after_a_close_all_requests_are_carried_out_but_none_waits() {
        use Api::{Fetch, Heartbeat, JoinGroup, SyncGroup};
        assert_eq!(after_close(&[Heartbeat; 3], true).await, (3, 3));
        assert_eq!(after_close(&[Heartbeat; 3], false).await, (3, 0));
        assert_eq!(after_close(&[Heartbeat, Fetch, JoinGroup, Heartbeat], true).await, (2, 1));
        assert_eq!(after_close(&[SyncGroup, Heartbeat], true).await, (2, 0));
    }
}
