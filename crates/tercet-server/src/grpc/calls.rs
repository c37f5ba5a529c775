//! Reads and writes the messages of gRPC calls within the memory budget.
//!
//! ```text
//!  │ compressed? (1 byte) │ length (4 bytes, big-endian) │ message │
//! ```
//! tonic's servers keep two buffers for each call, which stay as large as its largest message.
//! Here memory is reserved before a request arrives and before it is decoded, and an idle call
//! holds none.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::{Duration, Instant};

use axum::body::{Body, BodyDataStream};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{Stream, StreamExt as _, stream};
use hyper::body::Frame;
use prost::Message;
use tercet_client::ApiError;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::{BoxStream, status, timeout_of};
use crate::budget::SMALL_BYTES;
use crate::command::{Reserved, invalid};
use crate::config::Limits;
use crate::net::connection::{ClientConnection, PeerWait};
use crate::net::response::holding;
use crate::service::Context;
use crate::service::write::intake::too_large;

const HEADER_BYTES: usize = 5;
/// Messages up to this length are decoded even if the configured limits are lower. A longer one
/// ends its whole call, while a submit that exceeds its limits fails alone.
const MESSAGE_BYTES_MIN: usize = 1 << 20;
/// Answers that are ready together share a frame of about so many bytes.
const FRAME_BYTES: usize = 32 << 10;

/// Returns the most memory that a message takes when it is decoded, or refuses it.
pub(super) type Weigh = fn(&Limits, &[u8]) -> Result<usize, ApiError>;

/// Weighs a message that has no lists.
pub(super) const FLAT: Weigh = |_, message| Ok(message.len());

/// The result of a handler.
pub(super) type CallResult = Result<Response, CallFailure>;

/// The status with which a call fails. `?` makes it of an [`ApiError`], too.
#[derive(Debug)]
pub(super) struct CallFailure(Status);

impl From<Status> for CallFailure {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl From<ApiError> for CallFailure {
    fn from(error: ApiError) -> Self {
        Self(status(error))
    }
}

/// Returns the route of a method. A failure of its handler becomes the status of the call.
pub(super) fn method<F>(shared: &Context, handle: fn(GrpcCall) -> F) -> MethodRouter
where
    F: Future<Output = CallResult> + Send + 'static,
{
    let shared = Arc::new(shared.clone());
    post(move |request: axum::extract::Request| async move {
        let reply = async { handle(GrpcCall::new(&shared, request)?).await };
        reply.await.unwrap_or_else(|CallFailure(status)| status.into_http())
    })
}

/// A call, with its requests as far as they are not read yet.
pub(super) struct GrpcCall {
    pub(super) context: Context,
    pub(super) metadata: HeaderMap,
    pub(super) timeout: Option<Duration>,
    body: BodyDataStream,
    /// Set if the call takes many requests, and must itself mark when it waits for the client.
    connection: Option<Arc<ClientConnection>>,
    /// The bytes that have arrived, and were not read yet.
    piece: Bytes,
}

impl GrpcCall {
    fn new(shared: &Context, request: axum::extract::Request) -> Result<Self, Status> {
        let (head, body) = request.into_parts();
        if head.headers.get("grpc-encoding").is_some_and(|name| name != "identity") {
            let mut refusal =
                Status::unimplemented("compressed messages are not supported: switch that off");
            let accepted = MetadataValue::from_static("identity");
            refusal.metadata_mut().insert("grpc-accept-encoding", accepted);
            return Err(refusal);
        }
        let context = shared.of(&head.extensions);
        let timeout = timeout_of(&head.headers)?;
        let metadata = head.headers;
        let body = body.into_data_stream();
        let connection = head.extensions.get().cloned();
        Ok(Self { context, metadata, timeout, body, connection, piece: Bytes::new() })
    }

    /// Returns the deadline of a request that has just arrived.
    pub(super) fn deadline(&self) -> Instant {
        self.context.deadline(self.timeout)
    }

    /// Reads the only request, which has no records.
    pub(super) async fn request<R: Message + Default>(&mut self) -> Result<R, Status> {
        let Reserved(request, _) = self.reserved(FLAT).await?;
        Ok(request)
    }

    /// Reads the only request, and returns it with its memory.
    pub(super) async fn reserved<R: Message + Default>(
        &mut self,
        weigh: Weigh,
    ) -> Result<Reserved<R>, Status> {
        let arrived = self.next().await?;
        let arrived = arrived.ok_or_else(|| Status::internal("the call has no request"))?;
        // Whatever follows the request is discarded.
        while self.has_more().await? {
            self.piece.clear();
        }
        self.decode(arrived, weigh).await
    }

    /// Returns the requests with their memory, up to the first error.
    pub(super) fn requests<R: Message + Default + 'static>(
        mut self,
        weigh: Weigh,
    ) -> BoxStream<Reserved<R>> {
        // The call may last long, and needs its headers no more.
        self.metadata = HeaderMap::new();
        // Boxed, because the state is moved for each message.
        Box::pin(stream::try_unfold(Box::new(self), move |mut call| async move {
            let Some(arrived) = call.next().await? else { return Ok(None) };
            let request = call.decode(arrived, weigh).await?;
            Ok(Some((request, call)))
        }))
    }

    /// Returns the next message without its header, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Reserved<Bytes>>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut header = [0; HEADER_BYTES];
        self.copy(HEADER_BYTES, &mut &mut header[..]).await?;
        let [0, length @ ..] = header else {
            return Err(Status::internal("a message is compressed, or this is not gRPC"));
        };
        let length = u32::from_be_bytes(length) as usize;
        let bytes_max = self.context.intake.limits.message_bytes_max();
        if length > bytes_max.max(MESSAGE_BYTES_MIN) {
            return Err(status(too_large(&format!("a request of {length} bytes"), bytes_max)));
        }
        // A refusal here would end the whole call. So a short message that has arrived whole
        // reserves nothing yet: if its submit is refused later, that fails alone.
        let is_short_and_whole = length <= self.piece.len().min(SMALL_BYTES);
        let awaited = if is_short_and_whole { 0 } else { length };
        let taken = self.context.admit(awaited, self.timeout).await.map_err(status)?;
        let mut message = Vec::with_capacity(length);
        self.copy(length, &mut message).await?;
        Ok(Some(Reserved(message.into(), taken)))
    }

    /// Grows the reservation to the decoded size of a message, and decodes it.
    async fn decode<R: Message + Default>(
        &mut self,
        Reserved(message, mut taken): Reserved<Bytes>,
        weigh: Weigh,
    ) -> Result<Reserved<R>, Status> {
        let bytes = weigh(&self.context.intake.limits, &message).map_err(status)?;
        taken.prepare(bytes, self.timeout).await.map_err(status)?;
        let request = R::decode(message).map_err(|error| status(invalid(error.to_string())))?;
        Ok(Reserved(request, taken))
    }

    /// Moves the next `left` bytes of the call to `to`.
    async fn copy(&mut self, mut left: usize, to: &mut impl bytes::BufMut) -> Result<(), Status> {
        while left > 0 {
            // A client may be idle between two messages, but within one it counts as stalled.
            let _awaited = match &self.connection {
                Some(connection) if self.piece.is_empty() => Some(PeerWait::new(connection)),
                Some(_) | None => None,
            };
            if !self.has_more().await? {
                return Err(Status::internal("the call ends within a message"));
            }
            let count = left.min(self.piece.len());
            to.put_slice(&self.piece[..count]);
            self.piece.advance(count);
            left -= count;
        }
        Ok(())
    }

    /// Waits until `piece` has bytes, or the requests have ended.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.piece.is_empty() {
            // An empty slice still keeps its buffer.
            self.piece = Bytes::new();
            let next = self.body.next().await.transpose();
            match next.map_err(|error| Status::from_error(error.into_inner())) {
                Ok(Some(piece)) => self.piece = piece,
                Err(error) if error.code() != Code::Cancelled => return Err(error),
                Ok(None) | Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Returns the response with one answer.
pub(super) fn answer<A: Message + 'static>(answer: A) -> CallResult {
    answers(stream::iter([Ok(answer)]))
}

/// Returns the response with a list or a description, which keeps its memory until it is sent.
pub(super) fn description<A: Message + 'static>(
    Reserved(message, taken): Reserved<A>,
) -> CallResult {
    Ok(holding(answer(message)?, taken))
}

/// Returns the response with these answers, up to the first error.
pub(super) fn answers<A: ResponseMessage + 'static>(
    answers: impl Stream<Item = Result<A, Status>> + Send + 'static,
) -> CallResult {
    let mut response = Response::new(Body::new(ResponsePart::Answers(Box::pin(answers))));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}

/// Returns the response with the pages of a read. Each is the result of [`framed`].
pub(super) fn pages(
    first: Option<Vec<u8>>,
    rest: impl Stream<Item = Result<Bytes, ApiError>> + Send + 'static,
) -> CallResult {
    let all = stream::iter(first.map(|first| Ok(first.into()))).chain(rest);
    answers(all.map(|page| page.map(Framed).map_err(status)))
}

/// A message of a response.
pub(super) trait ResponseMessage {
    /// Adds the message to a frame, or returns it as a frame of its own.
    fn add_to(self, frame: &mut Vec<u8>) -> Option<Bytes>;
}

impl<A: Message> ResponseMessage for A {
    fn add_to(self, frame: &mut Vec<u8>) -> Option<Bytes> {
        encode(&self, frame);
        None
    }
}

/// The result of [`framed`]. Many responses can send it without a copy.
struct Framed(Bytes);

impl ResponseMessage for Framed {
    fn add_to(self, _: &mut Vec<u8>) -> Option<Bytes> {
        Some(self.0)
    }
}

/// Returns a message with its header.
pub(super) fn framed(message: &impl Message) -> Vec<u8> {
    let mut frame = Vec::new();
    encode(message, &mut frame);
    frame
}

/// The part of a response that comes next.
enum ResponsePart<A> {
    Answers(BoxStream<A>),
    Trailers(Status),
    End,
}

impl<A: ResponseMessage> hyper::body::Body for ResponsePart<A> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        // Collects the answers that are ready, so that they share a frame.
        let mut frame = Vec::new();
        while let Self::Answers(answers) = &mut *self
            && frame.len() < FRAME_BYTES
            && let Poll::Ready(next) = answers.poll_next_unpin(task)
        {
            match next {
                Some(Ok(answer)) => {
                    if let Some(own) = answer.add_to(&mut frame) {
                        return Poll::Ready(Some(Ok(Frame::data(own))));
                    }
                }
                Some(Err(error)) => *self = Self::Trailers(error),
                None => *self = Self::Trailers(Status::ok("")),
            }
        }
        if !frame.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(frame.into()))));
        }
        match &*self {
            Self::Answers(_) => Poll::Pending,
            Self::End => Poll::Ready(None),
            Self::Trailers(status) => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers).expect("the library escapes the texts");
                *self = Self::End;
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::End)
    }
}

fn encode(message: &impl Message, frame: &mut Vec<u8>) {
    let length = message.encoded_len();
    frame.reserve(HEADER_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("an answer is far below 4 GiB"));
    message.encode_raw(frame);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tercet_client::{Reason, from_status};
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::NodeProgress;
    use crate::service::NodeHandle;

    /// Returns the requests in a body that arrives in pieces of this size.
    #[tokio::main(flavor = "current_thread")]
    async fn requests_in(body: &[u8], size: usize) -> Vec<Result<Vec<u8>, ApiError>> {
        let commands = mpsc::unbounded_channel();
        let progress = watch::channel(NodeProgress::default());
        let context =
            Context::new(NodeHandle::of_stand_in(commands.0, progress.1), Limits::default());
        let pieces: Vec<_> =
            body.chunks(size).map(|piece| Ok::<_, Infallible>(piece.to_vec())).collect();
        let request = axum::extract::Request::new(Body::from_stream(stream::iter(pieces)));
        let requests = GrpcCall::new(&context, request).unwrap().requests(FLAT);
        let requests = requests.map(|next| next.map(|Reserved(request, _)| request));
        requests.map(|next| next.map_err(|error| from_status(&error))).collect().await
    }

    #[test]
    fn a_long_message_is_refused_by_its_header() {
        let [Err(error)] = &requests_in(&[0, 1, 0, 0, 0], 5)[..] else { panic!("one error") };
        assert_eq!(error.reason, Reason::TooLarge);
        assert_eq!(
            error.message,
            "a request of 16777216 bytes is larger than 8534144 bytes: send less, or raise limits.request"
        );
        assert!(matches!(requests_in(&[1, 0, 0, 0, 0], 5)[..], [Err(_)]));
    }

    #[tokio::test]
    async fn a_client_may_be_idle_between_messages_but_not_within_one() {
        let commands = mpsc::unbounded_channel();
        let progress = watch::channel(NodeProgress::default());
        let context =
            Context::new(NodeHandle::of_stand_in(commands.0, progress.1), Limits::default());
        for (sent, stalls) in
            [(&[0, 0, 0, 0, 0][..], false), (&[0, 0], true), (&[0, 0, 0, 0, 2, 8], true)]
        {
            let connection = ClientConnection::new(
                context.node.budget.clone(),
                context.node.budget.clone(),
                None,
            );
            // A connection that has never moved counts as stalled.
            drop(PeerWait::new(&connection));
            let pieces = stream::iter([Ok::<_, Infallible>(sent)]).chain(stream::pending());
            let mut request = axum::extract::Request::new(Body::from_stream(pieces));
            request.extensions_mut().insert(Arc::clone(&connection));
            let mut requests = GrpcCall::new(&context, request).unwrap().requests::<Vec<u8>>(FLAT);
            while futures_util::FutureExt::now_or_never(requests.next()).is_some() {}
            let stalled = connection.stalled(Duration::ZERO);
            let patience = Duration::from_millis(if stalls { 60_000 } else { 20 });
            assert_eq!(tokio::time::timeout(patience, stalled).await.is_ok(), stalls, "{sent:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn messages_arrive_in_any_pieces(values in vec(vec(any::<u8>(), 0..9), 1..5), size in 1..40_usize) {
            let mut body = Vec::new();
            values.iter().for_each(|value| encode(value, &mut body));
            let all: Vec<_> = values.into_iter().map(Ok).collect();
            prop_assert_eq!(&requests_in(&body, size), &all);
            let mut cut = requests_in(&body[..body.len() - 1], size);
            prop_assert!(cut.pop().unwrap().is_err());
            prop_assert_eq!(&cut[..], &all[..all.len() - 1]);
        }
    }
}
