//! The connection to one node, and the stream on which all tasks submit over it.
//!
//! A separate HTTP/2 call costs more than the submit itself, because each call has its own headers,
//! stream and trailers. A message on an open stream costs little, so all submits of a connection
//! share one stream.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{self, Endpoint};
use tonic::{Request, Response, Status, Streaming};

use crate::access::Channel;
use crate::pin::Pin;
use crate::status::{from_detail, to_status};
use crate::v1;
use crate::v1::log_client::LogClient;
use crate::v1::streams_client::StreamsClient;

/// The number of bytes of one answer that may arrive before they are read.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The same for all answers of a connection: the most that HTTP/2 allows. A few unread answers
/// could fill a smaller window, and stall all other calls.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
/// The maximum length of an HTTP/2 frame that the client accepts. With the default of 16 KiB, a
/// long answer would cost a system call and a wake-up for each frame.
const FRAME_BYTES: u32 = 256 << 10;
/// The maximum length of a submit on the shared stream. A longer one is sent as a separate call. It
/// would delay the submits after it, and a node that finds it too long would end the whole stream.
const STREAMED_BYTES_MAX: usize = 256 << 10;

/// Creates a channel to a node. It connects when it is first used.
///
/// # Panics
/// Panics outside of a Tokio runtime.
pub fn connect_lazy(endpoint: &Endpoint) -> transport::Channel {
    tuned(endpoint).connect_lazy()
}

/// Returns the endpoint with the sizes that suit long answers.
pub(crate) fn tuned(endpoint: &Endpoint) -> Endpoint {
    endpoint
        .clone()
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
}

pub(crate) fn log_client(channel: &Channel) -> LogClient<Channel> {
    LogClient::new(channel.clone()).max_decoding_message_size(usize::MAX)
}

pub(crate) fn streams_client(channel: &Channel) -> StreamsClient<Channel> {
    StreamsClient::new(channel.clone()).max_decoding_message_size(usize::MAX)
}

/// A type of request that has two calls: one for a single request, and one for a stream of them.
pub(crate) trait Pipelined: prost::Message + Sized + 'static {
    /// The result of a request that succeeds.
    type Done: std::fmt::Debug + Send;
    /// A message in the stream of answers.
    type Answer: Send;

    /// Returns whether the request names a record. Another generation has other records there.
    fn has_position(&self) -> bool;

    /// Sets the fields that take the place of a call's headers in a stream.
    fn set_id(&mut self, id: u64, timeout_ms: u32);

    fn call_one(
        channel: &Channel,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Done>, Status>> + Send;

    fn call_many(
        channel: &Channel,
        requests: Request<UnboundedReceiverStream<Self>>,
    ) -> impl Future<Output = Result<Response<Streaming<Self::Answer>>, Status>> + Send;

    /// Returns the id of the request that is answered, and its result.
    fn result_of(answer: Self::Answer) -> (u64, Option<Result<Self::Done, v1::ErrorDetail>>);
}

impl Pipelined for v1::SubmitRequest {
    type Done = v1::SubmitResponse;
    type Answer = v1::SubmitStreamResponse;

    fn has_position(&self) -> bool {
        self.expect_next.is_some()
    }

    fn set_id(&mut self, id: u64, timeout_ms: u32) {
        (self.id, self.timeout_ms) = (id, timeout_ms);
    }

    async fn call_one(
        channel: &Channel,
        request: Request<Self>,
    ) -> Result<Response<Self::Done>, Status> {
        log_client(channel).submit(request).await
    }

    async fn call_many(
        channel: &Channel,
        requests: Request<UnboundedReceiverStream<Self>>,
    ) -> Result<Response<Streaming<Self::Answer>>, Status> {
        log_client(channel).submit_stream(requests).await
    }

    fn result_of(answer: Self::Answer) -> (u64, Option<Result<Self::Done, v1::ErrorDetail>>) {
        let result = match answer.result {
            Some(v1::submit_stream_response::Result::Done(done)) => Some(Ok(done)),
            Some(v1::submit_stream_response::Result::Error(detail)) => Some(Err(detail)),
            None => None,
        };
        (answer.id, result)
    }
}

/// The submits of one type to one node, which share a stream. The first submit opens it.
#[derive(Debug)]
pub(crate) struct SubmitStream<R: Pipelined> {
    channel: Channel,
    pin: Arc<Pin>,
    /// Whether the stream names the client's generation, and so can carry requests with positions.
    has_positions: bool,
    stream: Arc<Shared<R>>,
}

/// An open stream and the tasks that wait for its answers.
#[derive(Debug)]
struct OpenStream<R: Pipelined> {
    requests: mpsc::UnboundedSender<R>,
    /// The id of the last request.
    last_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Result<R::Done, Status>>>,
}

type Shared<R> = Mutex<Option<OpenStream<R>>>;

fn lock<R: Pipelined>(stream: &Shared<R>) -> MutexGuard<'_, Option<OpenStream<R>>> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<R: Pipelined> SubmitStream<R> {
    pub(crate) fn new(channel: Channel, pin: Arc<Pin>) -> Self {
        Self { channel, pin, has_positions: false, stream: Arc::default() }
    }

    /// Makes it a stream whose requests all fail in another generation.
    pub(crate) fn with_positions(self) -> Self {
        Self { has_positions: true, ..self }
    }

    /// Submits and waits for the answer. `timeout` is the time limit for the node.
    pub(crate) async fn submit(
        &self,
        mut request: R,
        timeout: Duration,
    ) -> Result<Response<R::Done>, Status> {
        // Only a separate call has headers of its own, by which the client learns its cluster or
        // names its generation.
        let has_position = request.has_position();
        let needs_headers = has_position && !self.has_positions || !self.pin.is_settled();
        if request.encoded_len() > STREAMED_BYTES_MAX || needs_headers {
            let mut request = Request::new(request);
            self.pin.add_to(request.metadata_mut(), has_position);
            request.set_timeout(timeout);
            return R::call_one(&self.channel, request).await;
        }
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        let (waits, answer) = oneshot::channel();
        {
            let mut stream = lock(&self.stream);
            let open = stream.get_or_insert_with(|| self.open());
            open.last_id += 1;
            request.set_id(open.last_id, timeout_ms);
            open.waiting.insert(open.last_id, waits);
            // If the stream has just ended, its reader answers all waiting tasks with an error.
            let _ = open.requests.send(request);
        }
        answer
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("the runtime ended")))
            .map(Response::new)
    }

    fn open(&self) -> OpenStream<R> {
        let (requests, taken) = mpsc::unbounded_channel();
        let (channel, stream) = (self.channel.clone(), Arc::downgrade(&self.stream));
        let mut call = Request::new(UnboundedReceiverStream::new(taken));
        self.pin.add_to(call.metadata_mut(), self.has_positions);
        tokio::spawn(async move {
            let ended = read_answers(&channel, call, &stream).await;
            let Some(stream) = stream.upgrade() else { return };
            let open = lock(&stream).take();
            for (_, waits) in open.into_iter().flat_map(|open| open.waiting) {
                let _ = waits.send(Err(ended.clone()));
            }
        });
        OpenStream { requests, last_id: 0, waiting: HashMap::new() }
    }
}

/// Passes the answers of a stream to the waiting tasks. Returns the reason why the stream ended.
async fn read_answers<R: Pipelined>(
    channel: &Channel,
    requests: Request<UnboundedReceiverStream<R>>,
    stream: &Weak<Shared<R>>,
) -> Status {
    let mut answers = match R::call_many(channel, requests).await {
        Ok(response) => response.into_inner(),
        Err(status) => return status,
    };
    loop {
        let (id, result) = match answers.message().await {
            Ok(Some(answer)) => R::result_of(answer),
            Ok(None) => return Status::unavailable("the node is shutting down"),
            // Ignore the code of the error: it is about the stream, not about a single request.
            Err(status) => return Status::unavailable(status.message()),
        };
        let Some(stream) = stream.upgrade() else { return Status::cancelled("nobody waits") };
        let waits = lock(&stream).as_mut().and_then(|open| open.waiting.remove(&id));
        if let Some(waits) = waits {
            let _ = waits.send(match result {
                Some(result) => result.map_err(|detail| to_status(&from_detail(detail))),
                None => Err(Status::internal("an answer without a result")),
            });
        }
    }
}
