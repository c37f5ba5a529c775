//! One connection: the login, and then requests that are answered in order. Two loops run side by
//! side, with a queue between them:
//!
//! ```text
//!  socket ─► take_requests ─► queue of replies to await ─► send_responses ─► socket
//! ```
//! Batches are submitted as they arrive, so that a producer need not wait for each commit. All
//! other requests are carried out when their turn to be answered has come.
//!
//! A client may close its connection right after a request. What has arrived by then is still
//! carried out, as in Kafka, except that no request goes on waiting for records or for other
//! members ([`grace_after_close`]).

mod frames;
pub(crate) mod listener;
mod login;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tercet_kafka::{Api, DecodeError, Request, RequestHeader, decode, unsupported};
use tercet_streams::ClientName;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::frames::{LOGIN_BYTES_MAX, RequestFrame, RequestReader, ResponseWriter};
use self::login::{LoggedIn, log_in};
use super::produce::ProducerState;
use super::{Client, Endpoint, Reply};
use crate::budget::Reservation;
use crate::net::{Arrival, Socket};
use crate::service::rights;

/// How long a connection that must end still takes requests. After a refused batch, kafkajs asks on
/// the same connection who leads, and would never find out otherwise.
const GRACE: Duration = Duration::from_millis(500);
/// How long a `SyncGroup` may still take after its client has closed the connection.
const SYNC_GRACE: Duration = Duration::from_secs(1);
/// The most requests of a connection that wait for their responses.
const QUEUE_MAX: usize = 256;

/// A request that has arrived, with its memory.
struct ArrivedRequest {
    header: RequestHeader,
    request: Request,
    taken: Reservation,
}

/// A reply with its memory.
struct ReservedReply {
    reply: Reply,
    /// `None` for `Produce` and `Fetch`, which count their memory by themselves.
    taken: Option<Reservation>,
}

/// A request that waits for its turn.
struct QueuedRequest {
    header: RequestHeader,
    reply: BoxFuture<'static, ReservedReply>,
}

/// A place in the queue of a connection. `None` ends the connection.
type Queued = Option<QueuedRequest>;

/// Serves a client until it leaves, breaks the protocol or loses its right, or until the port
/// closes.
pub(crate) async fn serve(endpoint: Endpoint, socket: Box<dyn Socket>, mut arrival: Arrival) {
    let port = &endpoint.port;
    let (mut input, mut output) = frames::split(socket, &arrival.connection);
    let served = async {
        // Behind a proxy that follows the leader, this completes if this node does not lead. The
        // client then connects anew, and reaches the leader.
        let mut outdated = std::pin::pin!(endpoint.outdated());
        let LoggedIn { client, first } = tokio::select! {
            biased;
            () = &mut outdated => return Ok(()),
            admitted = log_in(&endpoint, &mut arrival, &mut input, &mut output) => admitted?,
        };
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let announce_close = client.has_closed.clone();
        let has_closed = client.has_closed.subscribe();
        let taking = async {
            let ended = take_requests(client, first, &mut input, queue, outdated).await;
            announce_close.send_replace(true);
            // The end of this future ends the connection. So it gives the queued requests the time
            // of one request. `send_responses` usually ends sooner, when the queue is empty.
            tokio::time::sleep_until(port.context.deadline(None).into()).await;
            ended
        };
        // The first of these that completes ends the connection.
        tokio::select! {
            biased;
            // The client's token or certificate is no longer accepted.
            refused = port.context.node.guard.clone().until_refused(arrival.proof.clone()) => {
                Err(invalid(refused.message))
            }
            // This node does not keep up with a leader, and turns its clients away.
            () = port.closed() => Ok(()),
            ended = send_responses(&mut output, queued, has_closed) => ended,
            ended = taking => ended,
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

/// Reads and decodes a request. `client` is `None` before a login that it needs.
async fn next_request(
    input: &mut RequestReader,
    client: Option<&Client>,
) -> io::Result<ArrivedRequest> {
    let bytes_max = client.map_or(LOGIN_BYTES_MAX, Client::frame_bytes_max);
    let of_reads = client.map(|client| &client.read_requests);
    let RequestFrame { bytes, taken } = input.next(bytes_max, of_reads).await?;
    let (header, request) = decoded(bytes)?;
    Ok(ArrivedRequest { header, request, taken })
}

impl Client {
    /// Returns the length of the longest frame. A batch somewhat above the limits still gets its
    /// refusal.
    fn frame_bytes_max(&self) -> usize {
        2 * self.context.intake.limits.message_bytes_max()
    }
}

/// Queues requests, until the client has closed the connection or it has failed.
async fn take_requests(
    client: Arc<Client>,
    first: ArrivedRequest,
    input: &mut RequestReader,
    queue: mpsc::Sender<Queued>,
    mut outdated: impl Future<Output = ()> + Unpin,
) -> io::Result<()> {
    let mut producer = ProducerState::new();
    let mut next = io::Result::Ok(first);
    // A new leader publishes the index of the last request of any transaction. The log may refuse
    // such requests on a connection that was opened before that index, so that one ends.
    let mut old_before = client.port.old_before.subscribe();
    let opened_at = client.connection.opened_at;
    let mut is_old = std::pin::pin!(old_before.wait_for(|index| opened_at < *index).map(drop));
    while let Ok(place) = queue.reserve().await {
        let arrived = match next {
            Ok(arrived) => arrived,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                client.log(&error);
                place.send(None);
                break;
            }
            Err(error) => return Err(error),
        };
        let queued = begin_request(&client, &mut producer, arrived).await;
        // The answers to batches take their memory without waiting for it, so a client that reads
        // none could pile them up. While memory is short, its queue must become empty first.
        let must_drain = queued.header.api == Api::Produce && client.node().budget.is_exceeded();
        place.send(Some(queued));
        if must_drain {
            // All places are free only when the queue is empty.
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

/// Submits the batches of a `Produce` at once. Any other request runs when its reply is awaited.
async fn begin_request(
    client: &Arc<Client>,
    producer: &mut ProducerState,
    arrived: ArrivedRequest,
) -> QueuedRequest {
    let ArrivedRequest { header, request, mut taken } = arrived;
    let reply = if let Request::Produce(request) = request {
        let committing = producer.submit(client, request, header.version, taken).await;
        committing.map(|reply| ReservedReply { reply, taken: None }).boxed()
    } else {
        let client = Arc::clone(client);
        let header = header.clone();
        Box::pin(async move {
            if let Err(error) = client.reserve_response(&request, &mut taken).await {
                client.log(&error.message);
                return ReservedReply { reply: Reply::HANG_UP, taken: None };
            }
            let reply = client.answer(&header, request).await;
            ReservedReply { reply, taken: (header.api != Api::Fetch).then_some(taken) }
        })
    };
    QueuedRequest { header, reply }
}

/// Returns how long a request that waits for others may go on after its client has closed the
/// connection, or `None` for one that does not wait.
///
/// A member that is gone must not enter a generation: the others would wait for its session to end.
/// But the `SyncGroup` of a group's leader has the assignments of all.
fn grace_after_close(api: Api) -> Option<Duration> {
    if matches!(api, Api::Fetch | Api::JoinGroup) {
        Some(Duration::ZERO)
    } else if api == Api::SyncGroup {
        Some(SYNC_GRACE)
    } else {
        None
    }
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

/// Answers the queued requests. When the connection ends, those that are queued already are still
/// carried out.
async fn send_responses(
    output: &mut ResponseWriter,
    mut queued: mpsc::Receiver<Queued>,
    mut has_closed: watch::Receiver<bool>,
) -> io::Result<()> {
    // Responses have no gaps: once `sent` is an error, no further one is written.
    let mut sent = Ok(());
    // After a reply that ends the connection: the time until which further requests are taken.
    let mut closes_at = None;
    while let Some(QueuedRequest { header, reply }) = next_in_turn(&mut queued, closes_at).await {
        let Some(done) = carry_out(header.api, reply, &mut has_closed).await else {
            sent = Err(io::ErrorKind::ConnectionAborted.into());
            continue;
        };
        let Reply { response, is_last } = done.reply;
        if is_last && response.is_none() {
            break;
        }
        if is_last && closes_at.is_none() {
            closes_at = Some(Instant::now() + GRACE);
        }
        if sent.is_ok()
            && let Some(response) = response
        {
            sent = match done.taken {
                Some(taken) => output.respond(response, &header, taken).await,
                None => {
                    let frame = response.encode_in_pieces(&header);
                    drop(response);
                    output.send(frame).await
                }
            };
        }
        if sent.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::OutOfMemory) {
            break;
        }
    }
    sent
}

/// Returns the next request, or `None` at the end. From `closes_at` on, the queue takes no more.
async fn next_in_turn(queued: &mut mpsc::Receiver<Queued>, closes_at: Option<Instant>) -> Queued {
    if let Some(closes_at) = closes_at {
        if Instant::now() < closes_at
            && let Ok(next) = tokio::time::timeout_at(closes_at, queued.recv()).await
        {
            return next.flatten();
        }
        queued.close();
    }
    queued.recv().await.flatten()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tercet_kafka::{Code, Response};
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::net::connection::ClientConnection;

    /// Answers requests whose client has closed its side. `Fetch`, `JoinGroup` and `SyncGroup` wait
    /// for ever. Returns how many were begun, and how many were answered.
    async fn after_close(apis: &[Api], still_reads: bool) -> (usize, usize) {
        let budget = crate::metrics::Metrics::default().budget(1000);
        let (ours, theirs) = tokio::io::duplex(1000);
        let (input, mut output) =
            frames::split(Box::new(ours), &ClientConnection::new(budget.clone(), budget, None));
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let begun = Arc::new(AtomicUsize::new(0));
        let header =
            |api| RequestHeader { api, version: 0, correlation_id: 7, client_id: String::new() };
        for &api in apis {
            let begun = Arc::clone(&begun);
            let reply = async move {
                begun.fetch_add(1, Ordering::Relaxed);
                if api != Api::Heartbeat {
                    std::future::pending::<()>().await;
                }
                ReservedReply { reply: Response::Heartbeat(Code::None).into(), taken: None }
            };
            let request = QueuedRequest { header: header(api), reply: reply.boxed() };
            assert!(queue.try_send(Some(request)).is_ok());
        }
        drop(queue);
        let theirs = still_reads.then_some(theirs);
        let mut answers = Vec::new();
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
