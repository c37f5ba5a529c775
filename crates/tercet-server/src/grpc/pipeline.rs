//! What the writing calls of `Log` and `Streams` share: the name of a request, and many requests on
//! one call. These run concurrently, so requests 1, 2, 3 may be answered as 2, 1, 3.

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
use crate::command::Reserved;
use crate::net::headers;
use crate::service::write::intake::key;
use crate::service::{Context, NodeHandle};

/// How many requests of one stream are handled at the same time.
pub(super) const STREAM_WINDOW: usize = 1024;

/// One of the many submits of a call.
pub(super) struct PipelinedSubmit<R> {
    pub(super) request: R,
    /// The memory of the request.
    pub(super) taken: Reservation,
    /// When it arrived.
    pub(super) begun: Instant,
    pub(super) deadline: Instant,
}

/// The requests of a call, which end early if the node stops.
pub(super) struct RequestsUntilStop<R, A> {
    pub(super) requests: BoxStream<R>,
    /// Must follow the answers. After a stop it has an error, because the client may have sent
    /// more requests. Otherwise it is empty.
    pub(super) end: BoxStream<A>,
}

/// Returns the name by which a retry of the request is recognised: a key, or a number in a session.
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
    Ok(RequestName::Session(Numbered {
        session: u128::from_be_bytes(session),
        number: *number,
        answered_below: *answered_below,
    }))
}

/// Sets `key` from the header `Idempotency-Key`, unless the request has a key or is in a session.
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

/// Returns the timeout of one request of a call: its own, or the call's if that is 0.
pub(super) fn request_timeout(own_ms: u32, of_call: Option<Duration>) -> Option<Duration> {
    if own_ms == 0 { of_call } else { Some(Duration::from_millis(own_ms.into())) }
}

/// Runs `answer` for each submit of a call, and sends each result as soon as it is ready.
pub(super) fn pipeline<R, A, F>(
    call: GrpcCall,
    weigh: Weigh,
    timeout_ms: fn(&R) -> u32,
    answer: impl Fn(Arc<Context>, PipelinedSubmit<R>) -> F + Copy + Send + 'static,
) -> CallResult
where
    R: Message + Default + 'static,
    A: Message + 'static,
    F: Future<Output = A> + Send + 'static,
{
    // A header of the call cannot speak for each of its many requests.
    for name in ["Idempotency-Key", "Expect-Next"] {
        headers::absent(&call.metadata, name)?;
    }
    let context = Arc::new(call.context.clone());
    let of_call = call.timeout;
    let RequestsUntilStop { requests, end } = until_stop(&context.node, call.requests(weigh));
    let submit = move |next: Result<Reserved<R>, Status>| {
        let context = Arc::clone(&context);
        async move {
            let begun = Instant::now();
            // An error here ends the call, while earlier requests may be in flight.
            let as_unknown = |error| status(from_status(&error).with_outcome(Outcome::Unknown));
            let Reserved(request, taken) = next.map_err(as_unknown)?;
            let deadline = context.deadline(request_timeout(timeout_ms(&request), of_call));
            Ok(answer(context, PipelinedSubmit { request, taken, begun, deadline }).await)
        }
    };
    answers(requests.map(submit).buffer_unordered(STREAM_WINDOW).chain(end))
}

/// Takes requests until the node begins to stop.
pub(super) fn until_stop<R: Send + 'static, A: Send + 'static>(
    node: &NodeHandle,
    requests: BoxStream<R>,
) -> RequestsUntilStop<R, A> {
    // A stop ends `requests`, and sends its error through this channel to `end`.
    let (tell, told) = oneshot::channel();
    let stop = node.until(|_| Ok(())).map(|error| tell.send(error));
    let end = stream::once(told).filter_map(async |error| Some(Err(status(error.ok()?))));
    // The chain drops the sender when the requests end by themselves.
    let requests = requests.take_until(stop).chain(stream::empty());
    RequestsUntilStop { requests: Box::pin(requests), end: Box::pin(end) }
}
