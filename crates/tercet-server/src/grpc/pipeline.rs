//! What the writing calls of `Log` and `Streams` share: the name of a request, and many requests on one
//! call. These run concurrently, so requests 1, 2, 3 may be answered as 2, 1, 3.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use prost::Message;
use tercet_client::{ApiError, Outcome, Reason, from_status, v1};
use tercet_replica::{Numbered, RequestName};
use tokio::sync::oneshot;
use tonic::Status;

use super::calls::{CallResult, GrpcCall, Weigh, answers};
use super::{BoxStream, status};
use crate::budget::Reservation;
use crate::net::headers;
use crate::service::write::intake::key;
use crate::service::{Context, NodeHandle};

/// How many requests of one stream are handled at the same time.
pub(super) const STREAM_WINDOW: usize = 1024;

/// Returns the name that the client gave its request, if it gave one.
pub(crate) fn request_of(
    given_key: &str,
    in_session: Option<&v1::SessionRequest>,
) -> Result<RequestName, ApiError> {
    let Some(v1::SessionRequest { session, number, answered_below }) = in_session else {
        return if given_key.is_empty() { Ok(RequestName::None) } else { key(given_key) };
    };
    if !given_key.is_empty() {
        return Err(ApiError::new(Reason::Invalid, "a request has a key or a place in a session"));
    }
    let session = <[u8; 16]>::try_from(&session[..])
        .map_err(|_| ApiError::new(Reason::Invalid, "a session's id has 16 bytes"))?;
    let (number, answered_below) = (*number, *answered_below);
    let session = u128::from_be_bytes(session);
    Ok(RequestName::Session(Numbered { session, number, answered_below }))
}

/// Gives a request without a name the key in its metadata.
pub(crate) fn take_key(
    metadata: &HeaderMap,
    key: &mut String,
    is_in_session: bool,
) -> Result<(), ApiError> {
    headers::absent(metadata, "Expect-Next")?;
    if key.is_empty() && !is_in_session {
        *key = headers::one(metadata, "Idempotency-Key")?.unwrap_or_default().into_owned();
    }
    Ok(())
}

/// Answers a stream of submits, each as soon as it is done. `answer` gets the request, the time of its
/// arrival and its deadline.
pub(crate) fn pipeline<
    R: Message + Default + 'static,
    A: Message + 'static,
    F: Future<Output = A> + Send + 'static,
>(
    call: GrpcCall,
    weigh: Weigh,
    timeout_ms: fn(&R) -> u32,
    answer: impl Fn(Arc<Context>, (R, Reservation), Instant, Instant) -> F + Copy + Send + 'static,
) -> CallResult {
    for name in ["Idempotency-Key", "Expect-Next"] {
        headers::absent(&call.metadata, name)?;
    }
    let (context, of_stream) = (Arc::new(call.context.clone()), call.timeout);
    let (requests, end) = until_stop(&context.node, call.requests(weigh));
    let submit = move |request: Result<(R, Reservation), Status>| {
        let context = Arc::clone(&context);
        async move {
            // This ends the stream, while earlier requests may be in flight.
            let ends = |error| status(from_status(&error).with_outcome(Outcome::Unknown));
            let (begun, request) = (Instant::now(), request.map_err(ends)?);
            let own = Duration::from_millis(timeout_ms(&request.0).into());
            let timeout = Some(own).filter(|own| !own.is_zero()).or(of_stream);
            let deadline = context.deadline(timeout);
            Ok(answer(context, request, begun, deadline).await)
        }
    };
    answers(requests.map(submit).buffer_unordered(STREAM_WINDOW).chain(end))
}

/// Takes requests until the node begins to stop. The second stream has the error that must follow
/// their answers then: the client may have sent more.
pub(super) fn until_stop<R: Send + 'static, A: Send + 'static>(
    node: &NodeHandle,
    requests: BoxStream<R>,
) -> (BoxStream<R>, BoxStream<A>) {
    let (tell, told) = oneshot::channel();
    let stop = node.until(|_| Ok(())).map(|error| tell.send(error));
    let end = stream::once(told).filter_map(async |error| Some(Err(status(error.ok()?))));
    // The chain drops the sender when the requests end by themselves.
    (Box::pin(requests.take_until(stop).chain(stream::empty())), Box::pin(end))
}
