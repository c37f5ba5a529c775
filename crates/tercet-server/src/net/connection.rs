//! The data in flight between a client and this node. It is counted against the memory budget, and
//! a connection is closed if its client stalls.
//!
//! The bodies of all requests and answers pass through here, whatever the protocol.
//!
//! A *place* is one of the `limits.connections`. Where clients must prove a name, a connection is a
//! *stranger* until one has: strangers share a small budget, and must give their places to newer
//! connections. The first client that proves its name becomes the *owner*, whose share then counts.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use bytes::{Buf, Bytes};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tercet_client::{ApiError, to_status};
use tercet_streams::ClientName;
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::budget::{Budget, Reservation};
use crate::security::{Guard, Proof};
use crate::service::write::intake::WaitSlot;

/// The paths whose bodies the gRPC library collects. All other handlers reserve memory themselves.
const OF_LIBRARY: [&str; 3] = ["/grpc.", "/tercet.v1.Cluster/", "/tercet.v1.Lab/"];

/// An answer of so many bytes is sent to a stranger even if strangers have used up their memory.
const SHORT_ANSWER_BYTES: usize = 512;

/// How many unsent bytes the system takes for a client. With its default, a socket is writable
/// again only after more than a megabyte was received, and a slow client would seem to stall.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Prepares the socket of a client.
pub(crate) fn set_options(stream: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    stream.set_nodelay(true)
}

/// The state that all requests and answers of a client connection share.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    budget: Budget,
    /// The memory that the connection may use until it has an owner; `None` if it needs no owner.
    of_strangers: Option<Budget>,
    /// The proof that was last accepted here.
    proof: Mutex<Proof>,
    /// The number of connections that clients with names may have.
    shares: Budget,
    /// The first client that proved its name here.
    owner: OnceLock<ConnectionOwner>,
    /// The place of the connection; `None` beyond the limit.
    place: Mutex<Option<OwnedSemaphorePermit>>,
    /// Lets one request of an HTTP/2 connection wait for memory at a time.
    wait_slot: WaitSlot,
    /// How many bodies wait for the client to send or to receive data.
    awaited: AtomicUsize,
    /// Increases whenever the client sends or receives something.
    moves: AtomicUsize,
    /// Notified when another connection needs the place of this one.
    pub(crate) displaced: Notify,
}

/// The client for which a connection and its data are counted.
#[derive(Debug)]
struct ConnectionOwner {
    /// Its share of the memory.
    budget: Budget,
    /// This connection, in its share of the connections.
    _counted: Reservation,
}

impl ClientConnection {
    pub(crate) fn new(budget: Budget, shares: Budget, of_strangers: Option<Budget>) -> Arc<Self> {
        Arc::new(Self {
            budget,
            shares,
            of_strangers,
            proof: Mutex::new(Proof::Plain),
            owner: OnceLock::new(),
            place: Mutex::default(),
            wait_slot: WaitSlot(Semaphore::new(1).into()),
            awaited: 0.into(),
            moves: 0.into(),
            displaced: Notify::new(),
        })
    }

    pub(crate) fn hold(&self, place: OwnedSemaphorePermit) {
        *self.place.lock().unwrap_or_else(PoisonError::into_inner) = Some(place);
    }

    /// Closes the connection, and returns its place.
    pub(crate) fn displace(&self) -> Option<OwnedSemaphorePermit> {
        self.displaced.notify_one();
        self.place.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns whether the client must prove a name, and has not done so.
    pub(crate) fn is_stranger(&self) -> bool {
        self.of_strangers.is_some() && self.owner.get().is_none()
    }

    pub(crate) fn note_proof(&self, proof: Proof) {
        *self.proof.lock().unwrap_or_else(PoisonError::into_inner) = proof;
    }

    /// Completes within `interval` after the client has lost its right to this place.
    pub(crate) async fn unwelcome(&self, guard: &Guard, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            let proof = self.proof.lock().unwrap_or_else(PoisonError::into_inner);
            if !self.is_stranger() && guard.principal(&proof).is_err() {
                return;
            }
        }
    }

    /// Counts the connection and its data for this client, unless it has an owner already.
    ///
    /// # Errors
    /// `OVERLOADED` if the client has its share of the connections.
    pub(crate) fn assign(&self, client: &ClientName) -> Result<(), ApiError> {
        if self.owner.get().is_some() || client.is_anonymous() {
            return Ok(());
        }
        let counted = self.shares.share_of(client).take(1).map_err(|mut error| {
            error.message = format!("\"{client}\" has its share of limits.connections: close some");
            error
        })?;
        self.owner.get_or_init(|| ConnectionOwner {
            budget: self.budget.share_of(client),
            _counted: counted,
        });
        Ok(())
    }

    /// Returns the memory in which the data of this connection is counted.
    pub(crate) fn budget(&self) -> &Budget {
        let own = self.owner.get().map(|owner| &owner.budget);
        own.or(self.of_strangers.as_ref()).unwrap_or(&self.budget)
    }

    fn note_move(&self) {
        self.moves.fetch_add(1, Ordering::Relaxed);
    }

    /// Completes when the client has stalled: this node waits for it, but it has sent and received
    /// nothing for `patience`, or up to twice as long. A new connection waits for its first
    /// request.
    pub(crate) async fn stalled(&self, patience: Duration) {
        // The count of moves at the last look, if this node waited for the client then.
        let mut before = None;
        loop {
            let moves = self.moves.load(Ordering::Relaxed);
            let waits = moves == 0 || self.awaited.load(Ordering::Relaxed) > 0;
            if waits && before == Some(moves) {
                return;
            }
            before = waits.then_some(moves);
            tokio::time::sleep(patience).await;
        }
    }

    /// Wraps the body of a request that has arrived, so that its bytes are counted.
    pub(crate) fn receive(
        self: &Arc<Self>,
        mut request: hyper::Request<Incoming>,
    ) -> hyper::Request<RequestBody> {
        self.note_move();
        if request.version() == hyper::Version::HTTP_2 {
            request.extensions_mut().insert(self.wait_slot.clone());
        }
        // By convention, a gRPC method that takes a stream of messages has a name that ends in
        // `Stream`. In the service `Streams`, that word means a stream of records.
        let path = request.uri().path();
        let takes_many = match path.strip_prefix("/tercet.v1.Streams/") {
            Some(method) => method == "AppendMany",
            None => path.starts_with("/tercet.") && path.ends_with("Stream"),
        };
        let is_counted = OF_LIBRARY.iter().any(|prefix| path.starts_with(prefix));
        if takes_many {
            request.extensions_mut().insert(Arc::clone(self));
        }
        let connection = Arc::clone(self);
        request.map(|body| RequestBody {
            body,
            connection,
            is_counted,
            takes_many,
            taken: None,
            awaited: None,
        })
    }

    /// Wraps the body of an answer, so that its bytes are counted.
    pub(crate) fn send(
        self: Arc<Self>,
        mut answer: axum::response::Response,
    ) -> hyper::Response<ResponseBody> {
        let reserved = answer.extensions_mut().remove();
        answer.map(|body| ResponseBody { body, connection: self, reserved })
    }
}

/// A mark that this node waits for the client to send or to receive data. It lasts until it is
/// dropped.
#[derive(Debug)]
pub(crate) struct PeerWait(Arc<ClientConnection>);

impl PeerWait {
    pub(crate) fn new(connection: &Arc<ClientConnection>) -> Self {
        connection.awaited.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(connection))
    }
}

impl Drop for PeerWait {
    fn drop(&mut self) {
        self.0.note_move();
        self.0.awaited.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The body of a request, which shows whether its client stalls.
#[derive(Debug)]
pub(crate) struct RequestBody {
    body: Incoming,
    connection: Arc<ClientConnection>,
    /// Whether its bytes are counted in the budget here; see [`OF_LIBRARY`].
    is_counted: bool,
    /// Whether the body is a stream of messages. Its client may be idle between two, so the handler
    /// marks the waits: it finds the connection among the extensions.
    takes_many: bool,
    /// `None` before the first bytes: only then is it known whose they are.
    taken: Option<Reservation>,
    /// Set while this node waits for the client to send more.
    awaited: Option<PeerWait>,
}

impl RequestBody {
    fn count(&mut self, data: &[u8]) -> Result<(), ApiError> {
        self.connection.note_move();
        if !self.is_counted {
            return Ok(());
        }
        let taken = self.taken.get_or_insert_with(|| self.connection.budget().nothing());
        taken.resize(taken.bytes() + data.len())
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(task)? else {
            if self.awaited.is_none() && !self.takes_many {
                self.awaited = Some(PeerWait::new(&self.connection));
            }
            return Poll::Pending;
        };
        self.awaited = None;
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            // The library passes a status on to the client.
            self.count(data).map_err(|error| to_status(&error))?;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of an answer. Its bytes are counted until the operating system has taken them.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    body: Body,
    connection: Arc<ClientConnection>,
    /// The handler's reservation, until the bytes are counted here.
    reserved: Option<Arc<Reservation>>,
}

/// Bytes that are counted until they are dropped. Every part that is sent shows that the client has
/// not stalled.
#[derive(Debug)]
pub(crate) struct CountedBytes {
    data: Bytes,
    /// `None` if there was nothing to send.
    counted: Option<(Reservation, PeerWait)>,
}

impl Buf for CountedBytes {
    fn remaining(&self) -> usize {
        self.data.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.data
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
        if count > 0
            && let Some((_, PeerWait(connection))) = &self.counted
        {
            connection.note_move();
        }
    }
}

impl ResponseBody {
    fn count(&self, data: Bytes) -> CountedBytes {
        if data.is_empty() {
            return CountedBytes { data, counted: None };
        }
        // A stranger must not pile up refusals that it does not read. If the strangers' memory is
        // used up, it gets only a short answer, and only while no earlier one waits.
        let connection = &self.connection;
        let is_much =
            data.len() > SHORT_ANSWER_BYTES || connection.awaited.load(Ordering::Relaxed) > 0;
        if connection.is_stranger() && is_much && connection.budget().take(data.len()).is_err() {
            connection.displace();
        }
        // The bytes are already in memory. The handler that made them has checked the budget.
        let taken = connection.budget().take_anyway(data.len());
        CountedBytes { data, counted: Some((taken, PeerWait::new(connection))) }
    }
}

impl HttpBody for ResponseBody {
    type Data = CountedBytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<CountedBytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(task)?);
        let frame = frame.map(|frame| Ok(frame.map_data(|data| self.count(data))));
        drop(self.reserved.take());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranger_that_reads_no_answers_is_closed_and_takes_nothing_from_clients() {
        let of_clients = Budget::new(Default::default(), 1000);
        let of_strangers = Budget::new(Default::default(), 1000);
        let is_closed_after = |count: usize, bytes: usize| {
            let connection = ClientConnection::new(
                of_clients.clone(),
                of_clients.clone(),
                Some(of_strangers.clone()),
            );
            let body = ResponseBody { body: Body::empty(), connection, reserved: None };
            let unread: Vec<_> = (0..count).map(|_| body.count(vec![0; bytes].into())).collect();
            let closed =
                futures_util::FutureExt::now_or_never(body.connection.displaced.notified());
            (closed.is_some(), unread)
        };
        let (is_closed, _unread) = is_closed_after(11, 100);
        assert!(is_closed && of_clients.take(1000).is_ok());
        assert!(!is_closed_after(1, 3).0, "a supervisor still hears that the node lives");
    }

    #[tokio::test]
    async fn a_client_that_does_not_move_is_noticed() {
        let patience = Duration::from_millis(1);
        let budget = crate::metrics::Metrics::default().budget(1000);
        let connection = ClientConnection::new(budget.clone(), budget, None);
        connection.stalled(patience).await;
        // The client has sent a request, and does not have to do more.
        connection.note_move();
        let idle = tokio::time::timeout(50 * patience, connection.stalled(patience)).await;
        assert!(idle.is_err(), "nothing is awaited of it");
        let _awaited = PeerWait::new(&connection);
        connection.stalled(patience).await;
    }

    #[tokio::test]
    async fn a_client_that_takes_a_long_answer_slowly_has_not_stalled() {
        let timeout = Duration::from_millis(1);
        let budget = crate::metrics::Metrics::default().budget(1000);
        let connection = ClientConnection::new(budget.clone(), budget, None);
        let body = ResponseBody { body: Body::empty(), connection, reserved: None };
        let mut answer = body.count(vec![0; 100].into());
        let mut stalled = std::pin::pin!(body.connection.stalled(timeout));
        for _ in 0..10 {
            answer.advance(1);
            assert!(futures_util::FutureExt::now_or_never(&mut stalled).is_none());
            tokio::time::sleep(2 * timeout).await;
        }
        stalled.await;
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_system_takes_little_that_the_client_has_not_received() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = tokio::net::TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(64 << 10).unwrap();
        let _client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        set_options(&stream).unwrap();
        stream.writable().await.unwrap();
        let taken: usize = std::iter::from_fn(|| stream.try_write(&vec![0; 64 << 10]).ok()).sum();
        assert!((1..512 << 10).contains(&taken), "{taken}");
    }
}
