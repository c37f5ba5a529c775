//! The connection to one node, and the stream on which all tasks submit over it.
//!
//! A separate HTTP/2 call costs more than the submit itself, because each call has its own headers,
//! stream and trailers. A message on an open stream costs little, so all submits of a connection
//! share one stream.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{self, Endpoint};
use tonic::{Request, Response, Status};

use crate::access::Channel;
use crate::pin::Pin;
use crate::status::{from_detail, to_status};
use crate::v1;
use crate::v1::log_client::LogClient;
use crate::v1::submit_stream_response::Result as Answer;

/// The number of bytes of one answer that may arrive before they are read.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The number of bytes of all answers of a connection that may arrive before they are read.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// The maximum length of an HTTP/2 frame that the client accepts. With the default of 16 KiB, a
/// long answer would cost a system call and a wake-up for each frame.
pub(crate) const FRAME_BYTES: u32 = 256 << 10;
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

/// The submits to one node, which share a stream. The stream is opened by the first submit.
#[derive(Clone, Debug)]
pub(crate) struct SubmitStream {
    channel: Channel,
    pin: Arc<Pin>,
    stream: Arc<Mutex<Option<OpenStream>>>,
}

/// An open stream and the tasks that wait for its answers.
#[derive(Debug)]
struct OpenStream {
    requests: mpsc::UnboundedSender<v1::SubmitRequest>,
    /// The id of the last request.
    last_id: u64,
    waiting: HashMap<u64, oneshot::Sender<Result<v1::SubmitResponse, Status>>>,
}

type Shared = Mutex<Option<OpenStream>>;

fn lock(stream: &Shared) -> MutexGuard<'_, Option<OpenStream>> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SubmitStream {
    pub(crate) fn new(channel: Channel, pin: Arc<Pin>) -> Self {
        Self { channel, pin, stream: Arc::default() }
    }

    /// Submits and waits for the answer. `timeout` is the time limit for the node.
    pub(crate) async fn submit(
        &self,
        mut request: v1::SubmitRequest,
        timeout: Duration,
    ) -> Result<Response<v1::SubmitResponse>, Status> {
        // Only a separate call has headers of its own, by which the client learns its cluster or
        // names its generation.
        let has_position = request.expect_next.is_some();
        if request.encoded_len() > STREAMED_BYTES_MAX || has_position || !self.pin.is_settled() {
            let mut request = Request::new(request);
            self.pin.add_to(request.metadata_mut(), has_position);
            request.set_timeout(timeout);
            return log_client(&self.channel).submit(request).await;
        }
        request.timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
        let (waits, answer) = oneshot::channel();
        {
            let mut stream = lock(&self.stream);
            let open = stream.get_or_insert_with(|| self.open());
            open.last_id += 1;
            request.id = open.last_id;
            open.waiting.insert(request.id, waits);
            // If the stream has just ended, its reader answers all waiting tasks with an error.
            let _ = open.requests.send(request);
        }
        answer
            .await
            .unwrap_or_else(|_| Err(Status::unavailable("the runtime ended")))
            .map(Response::new)
    }

    fn open(&self) -> OpenStream {
        let (requests, taken) = mpsc::unbounded_channel();
        let (channel, stream) = (self.channel.clone(), Arc::downgrade(&self.stream));
        let mut call = Request::new(UnboundedReceiverStream::new(taken));
        self.pin.add_to(call.metadata_mut(), false);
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
async fn read_answers(
    channel: &Channel,
    requests: Request<UnboundedReceiverStream<v1::SubmitRequest>>,
    stream: &Weak<Shared>,
) -> Status {
    let mut answers = match log_client(channel).submit_stream(requests).await {
        Ok(response) => response.into_inner(),
        Err(status) => return status,
    };
    loop {
        let answer = match answers.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => return Status::unavailable("the node is shutting down"),
            // Ignore the code of the error: it is about the stream, not about a single request.
            Err(status) => return Status::unavailable(status.message()),
        };
        let Some(stream) = stream.upgrade() else { return Status::cancelled("nobody waits") };
        let waits = lock(&stream).as_mut().and_then(|open| open.waiting.remove(&answer.id));
        if let Some(waits) = waits {
            let _ = waits.send(match answer.result {
                Some(Answer::Done(done)) => Ok(done),
                Some(Answer::Error(detail)) => Err(to_status(&from_detail(detail))),
                None => Err(Status::internal("an answer without a result")),
            });
        }
    }
}
