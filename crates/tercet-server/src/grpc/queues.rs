//! The gRPC service `tercet.v1.Queues`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tercet_client::v1;
use tonic::Status;

use super::calls::{CallResult, FLAT, GrpcCall, answer, answers, description, method};
use super::pipeline::{RequestsUntilStop, request_of, request_timeout, take_key, until_stop};
use super::status;
use super::streams::record_message;
use crate::command::steps::millis;
use crate::command::{Listing, Reserved, Submission};
use crate::service::Context;
use crate::service::write::intake::is_linearizable;

/// The part of a timeout that is kept for the answer after a wait, but at most half of it.
const ANSWER_TIME: Duration = Duration::from_secs(1);

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Queues/Acquire", method(context, acquire))
        .route("/tercet.v1.Queues/ListQueues", method(context, list))
        .route("/tercet.v1.Queues/GetQueue", method(context, describe))
        .route("/tercet.v1.Queues/ChangeQueue", method(context, change))
        .route("/tercet.v1.Queues/RetryDeadLetters", method(context, retry))
}

/// Answers the requests of a call one after another. They share the call's timeout.
async fn acquire(call: GrpcCall) -> CallResult {
    let context = Arc::new(call.context.clone());
    let timeout = call.timeout;
    let RequestsUntilStop { requests, end } = until_stop(&context.node, call.requests(FLAT));
    let begun = Instant::now();
    let serve = move |Reserved(request, _)| {
        let left = timeout.map(|timeout| timeout.saturating_sub(begun.elapsed()));
        acquire_one(Arc::clone(&context), request, left)
    };
    answers(requests.and_then(serve).chain(end))
}

async fn acquire_one(
    context: Arc<Context>,
    mut request: v1::AcquireRequest,
    of_call: Option<Duration>,
) -> Result<v1::AcquireResponse, Status> {
    let timeout = request_timeout(request.timeout_ms, of_call);
    // The timeout is split: first the wait for jobs, and the rest for the acquisition.
    let longest_wait =
        timeout.map_or(Duration::MAX, |timeout| timeout - ANSWER_TIME.min(timeout / 2));
    request.wait_ms = request.wait_ms.min(millis(longest_wait).try_into().unwrap_or(u32::MAX));
    let timeout = timeout.map(|timeout| timeout - Duration::from_millis(request.wait_ms.into()));
    let (lease_id, found) = context.acquire(request, timeout).await.map_err(status)?;
    // The answer is encoded at once, and from then on the connection counts its memory.
    let Some(Reserved(delivery, _)) = found else {
        return Ok(v1::AcquireResponse { lease_id, ..Default::default() });
    };
    let job = |(record, count)| v1::Job {
        record: Some(record_message(record)),
        deliveries: u32::from(count),
    };
    Ok(v1::AcquireResponse {
        jobs: delivery.jobs.into_iter().map(job).collect(),
        lease_id,
        stream: delivery.stream.to_string(),
        stream_id: delivery.stream_id,
        lease_ms: millis(delivery.lease),
    })
}

async fn list(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    description(call.context.queues(request, Listing::default(), call.deadline()).await?)
}

async fn describe(mut call: GrpcCall) -> CallResult {
    let v1::GetQueueRequest { queue, consistency } = call.request().await?;
    description(call.context.queue(&queue, is_linearizable(consistency)?, call.deadline()).await?)
}

async fn change(mut call: GrpcCall) -> CallResult {
    let v1::ChangeQueueRequest { queue, change, mut key, in_session } = call.request().await?;
    take_key(&call.metadata, &mut key, in_session.is_some())?;
    let name = request_of(&key, in_session.as_ref())?;
    let deadline = call.deadline();
    let submission = |operations: Vec<_>| Ok(Submission::of(operations, name.clone(), deadline));
    answer(call.context.change_queue((&queue, change), deadline, &submission).await?)
}

async fn retry(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    answer(call.context.retry_dead_letters(request, call.deadline()).await?)
}
