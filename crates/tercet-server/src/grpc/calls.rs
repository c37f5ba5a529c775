//! The messages of gRPC calls, for the services that carry records. Each has a flag, a length of four
//! bytes, and so many bytes.
//!
//! The library's servers keep two buffers for each call, which stay as large as its largest message.
//! Here memory is reserved before a request arrives and before it is decoded, and an idle call has none.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::{Extensions, HeaderMap, HeaderValue, header};
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{StreamExt as _, stream};
use hyper::body::Frame;
use prost::Message;
use tercet_client::ApiError;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Status};

use super::{BoxStream, status, timeout_of};
use crate::budget::{Reservation, SMALL_BYTES};
use crate::service::Context;
use crate::service::intake::{Intake, too_large};

const HEADER_BYTES: usize = 5;
/// Messages up to this length are decoded even if the configured limits are lower. A longer one ends its
/// whole call, while a submit that exceeds its limits fails alone.
const MESSAGE_BYTES_MIN: usize = 1 << 20;
/// Answers that are ready together share a frame of about so many bytes.
const FRAME_BYTES: usize = 32 << 10;

/// Returns the most memory that a message takes when it is decoded, or refuses it.
pub(super) type Weigh = fn(&Intake, &[u8]) -> Result<usize, ApiError>;

/// Weighs a message that has no lists.
pub(super) const FLAT: Weigh = |_, message| Ok(message.len());

/// Returns the route of a method.
pub(super) fn method<S, F>(service: &Arc<S>, handle: fn(Arc<S>, Call) -> F) -> MethodRouter
where
    S: AsRef<Context> + Send + Sync + 'static,
    F: Future<Output = Result<Response, Status>> + Send + 'static,
{
    let service = Arc::clone(service);
    post(move |request: axum::extract::Request| async move {
        match Call::new((*service).as_ref(), request) {
            Ok(call) => handle(service, call).await.unwrap_or_else(Status::into_http),
            Err(refusal) => refusal.into_http(),
        }
    })
}

/// A call whose requests are not read yet.
pub(super) struct Call {
    metadata: MetadataMap,
    extensions: Extensions,
    input: Input,
}

impl Call {
    fn new(shared: &Context, request: axum::extract::Request) -> Result<Self, Status> {
        if request.headers().get("grpc-encoding").is_some_and(|name| name != "identity") {
            let mut refusal =
                Status::unimplemented("compressed messages are not supported: switch that off");
            let accepted = MetadataValue::from_static("identity");
            refusal.metadata_mut().insert("grpc-accept-encoding", accepted);
            return Err(refusal);
        }
        let request = Request::from_http(request);
        let (context, timeout) = (shared.of(request.extensions()), timeout_of(&request)?);
        let (metadata, extensions, body) = request.into_parts();
        let input = Input { body: body.into_data_stream(), piece: Bytes::new(), context, timeout };
        Ok(Self { metadata, extensions, input })
    }

    /// Reads the only request, which has no records.
    pub(super) async fn request<R: Message + Default>(self) -> Result<Request<R>, Status> {
        Ok(self.reserved(FLAT).await?.map(|(request, _)| request))
    }

    /// Reads the only request, and returns it with its memory.
    pub(super) async fn reserved<R: Message + Default>(
        mut self,
        weigh: Weigh,
    ) -> Result<Request<(R, Reservation)>, Status> {
        let arrived = self.input.next().await?;
        let arrived = arrived.ok_or_else(|| Status::internal("the call has no request"))?;
        while self.input.has_more().await? {
            self.input.piece.clear();
        }
        let request = self.input.decode(arrived, weigh).await?;
        Ok(Request::from_parts(self.metadata, self.extensions, request))
    }

    /// Returns the requests with their memory, up to the first error.
    pub(super) fn requests<R: Message + Default + 'static>(
        self,
        weigh: Weigh,
    ) -> Request<BoxStream<(R, Reservation)>> {
        // Boxed, because the state is moved for each message.
        let requests = stream::try_unfold(Box::new(self.input), move |mut input| async move {
            let Some(arrived) = input.next().await? else { return Ok(None) };
            Ok(Some((input.decode(arrived, weigh).await?, input)))
        });
        Request::from_parts(self.metadata, self.extensions, Box::pin(requests))
    }
}

struct Input {
    body: BodyDataStream,
    /// The bytes that have arrived, and belong to no message yet.
    piece: Bytes,
    context: Context,
    timeout: Option<Duration>,
}

impl Input {
    /// Returns the next message without its header, or `None` at the end.
    async fn next(&mut self) -> Result<Option<(Bytes, Reservation)>, Status> {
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
        // A refusal here ends the call. That of a submit which has arrived whole need not.
        let awaited = if length <= self.piece.len().min(SMALL_BYTES) { 0 } else { length };
        let taken = self.context.admit(awaited, self.timeout).await.map_err(status)?;
        let mut message = Vec::with_capacity(length);
        self.copy(length, &mut message).await?;
        Ok(Some((message.into(), taken)))
    }

    async fn decode<R: Message + Default>(
        &mut self,
        (message, mut taken): (Bytes, Reservation),
        weigh: Weigh,
    ) -> Result<(R, Reservation), Status> {
        let bytes = weigh(&self.context.intake, &message).map_err(status)?;
        taken.prepare(bytes, self.timeout).await.map_err(status)?;
        Ok((R::decode(message).map_err(|error| Status::internal(error.to_string()))?, taken))
    }

    async fn copy(&mut self, mut left: usize, to: &mut impl bytes::BufMut) -> Result<(), Status> {
        while left > 0 {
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
pub(super) fn answer<A: Message + 'static>(answer: A) -> Response {
    answers(Box::pin(stream::iter([Ok(answer)])))
}

/// Returns the response with these answers, up to the first error.
pub(super) fn answers<A: Message + 'static>(answers: BoxStream<A>) -> Response {
    let mut response = Response::new(Body::new(Output::Answers(answers)));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// The part of a response that comes next.
enum Output<A> {
    Answers(BoxStream<A>),
    Trailers(Status),
    End,
}

impl<A: Message> hyper::body::Body for Output<A> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut frame = Vec::new();
        while let Self::Answers(answers) = &mut *self
            && frame.len() < FRAME_BYTES
            && let Poll::Ready(next) = answers.poll_next_unpin(task)
        {
            match next {
                Some(Ok(answer)) => encode(&answer, &mut frame),
                Some(Err(error)) => *self = Self::Trailers(error),
                None => *self = Self::Trailers(Status::ok("")),
            }
        }
        let frame = match &*self {
            _ if !frame.is_empty() => Frame::data(frame.into()),
            Self::Answers(_) => return Poll::Pending,
            Self::End => return Poll::Ready(None),
            Self::Trailers(status) => {
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers).expect("the library escapes the texts");
                *self = Self::End;
                Frame::trailers(trailers)
            }
        };
        Poll::Ready(Some(Ok(frame)))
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
    use crate::Limits;
    use crate::command::state::Progress;
    use crate::service::handle::NodeHandle;

    /// Returns the requests in a body that arrives in pieces of this size.
    #[tokio::main(flavor = "current_thread")]
    async fn requests_in(body: &[u8], size: usize) -> Vec<Result<Vec<u8>, ApiError>> {
        let (commands, progress) = (mpsc::unbounded_channel(), watch::channel(Progress::default()));
        let intake = Arc::new(Intake::new(Limits::default()));
        let context = Context::new(NodeHandle::of_stand_in(commands.0, progress.1), intake);
        let pieces: Vec<_> = body.chunks(size).map(|it| Ok::<_, Infallible>(it.to_vec())).collect();
        let request = axum::extract::Request::new(Body::from_stream(stream::iter(pieces)));
        let requests = Call::new(&context, request).unwrap().requests(FLAT).into_inner();
        requests.map(|it| it.map(|it| it.0).map_err(|error| from_status(&error))).collect().await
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
