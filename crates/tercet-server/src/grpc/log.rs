//! The gRPC service `tercet.v1.Log`: the values of the stream `default`.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{ApiError, to_detail, v1};
use tercet_replica::Record;
use tercet_streams::Start;
use tonic::Status;

use super::calls::{CallResult, FLAT, GrpcCall, answer, answers, framed, method, pages};
use super::pipeline::{STREAM_WINDOW, pipeline, request_of, take_key, until_stop};
use super::status;
use crate::budget::{Reservation, no_room};
use crate::command::forward::response_of;
use crate::command::{NodeProgress, Page, ReadSource, Submission, invalid, memory_of_values};
use crate::config::Limits;
use crate::service::write::intake::{is_linearizable, known};
use crate::service::{Context, Cursor, Mode, NodeHandle, PageFormat};

/// A submit with more values is checked before it is decoded. Its refusal then ends the whole call.
const DECODED_VALUES_MAX: usize = 1 << 20;
fn weigh(limits: &Limits, submit: &[u8]) -> Result<usize, ApiError> {
    let count = v1::SubmitRequest::count_values(submit);
    if count > DECODED_VALUES_MAX {
        limits.check_count(count)?;
    }
    // Values beyond the limit are only decoded, and then refused.
    let taken = count.min(limits.request_records_max);
    Ok(memory_of_values(submit.len() + (count - taken) * size_of::<Bytes>(), taken))
}

fn submit_of(
    context: &Context,
    request: v1::SubmitRequest,
    deadline: Instant,
) -> Result<Submission, ApiError> {
    let name = request_of(&request.key, request.in_session.as_ref())?;
    let wait_all = known::<v1::Wait>("wait", request.wait)? == v1::Wait::All;
    let append = context.values(request.records, request.expect_next)?;
    Ok(Submission::of(append, name, deadline).with(wait_all, request.never_forward))
}

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Log/Submit", method(context, submit))
        .route("/tercet.v1.Log/OpenSession", method(context, open_session))
        .route("/tercet.v1.Log/SubmitStream", method(context, submit_stream))
        .route("/tercet.v1.Log/Read", method(context, read))
        .route("/tercet.v1.Log/ReadStream", method(context, read_stream))
        .route("/tercet.v1.Log/Tail", method(context, tail))
        .route("/tercet.v1.Log/Trim", method(context, trim))
}

async fn submit(mut call: GrpcCall) -> CallResult {
    let (mut request, taken) = call.reserved::<v1::SubmitRequest>(weigh).await?;
    let begun = Instant::now();
    take_key(&call.metadata, &mut request.key, request.in_session.is_some())?;
    let submit = submit_of(&call.context, request, call.deadline())?;
    answer(response_of(&call.context.submit(submit, taken, begun).await?))
}

async fn open_session(mut call: GrpcCall) -> CallResult {
    let _: v1::OpenSessionRequest = call.request().await?;
    let session = call.context.node.open_session(call.deadline()).await?;
    answer(v1::OpenSessionResponse { session: Bytes::copy_from_slice(&session.to_be_bytes()) })
}

async fn submit_stream(call: GrpcCall) -> CallResult {
    let timeout_ms = |request: &v1::SubmitRequest| request.timeout_ms;
    pipeline(call, weigh, timeout_ms, |context, (request, taken), begun, deadline| async move {
        let id = request.id;
        let done =
            async { context.submit(submit_of(&context, request, deadline)?, taken, begun).await };
        let result = Some(match done.await {
            Ok(done) => Answer::Done(response_of(&done)),
            Err(error) => Answer::Error(to_detail(&error)),
        });
        v1::SubmitStreamResponse { id, result }
    })
}

fn cursor_of(node: &NodeHandle, request: &v1::ReadRequest) -> Cursor {
    let start = if request.from_seq == 0 { Start::First } else { Start::Seq(request.from_seq) };
    Cursor::of_client(node.clone(), ReadSource::default(), start)
        .with_limits(request.limit, request.max_bytes)
}

fn message_of(page: Page) -> v1::ReadResponse {
    let record = |Record { seq, value }| v1::Record { seq, value };
    let end_seq = page.end_seq();
    let records = page.records.into_iter().map(Record::from).map(record).collect();
    v1::ReadResponse::new(records, end_seq)
}

async fn read(mut call: GrpcCall) -> CallResult {
    let request: v1::ReadRequest = call.request().await?;
    let mode = Mode::new(is_linearizable(request.consistency)?, call.deadline());
    let format = PageFormat { name: "Log.Read", encode: |page| framed(&message_of(page)) };
    let cursor = cursor_of(&call.context.node, &request);
    let (first, rest) = cursor.into_pages(&call.context, mode, request.follow, format).await?;
    // A read that follows the log sends no empty messages.
    let is_sent = !request.follow || !first.records.is_empty();
    pages(is_sent.then(|| (format.encode)(first)), rest)
}

async fn read_stream(call: GrpcCall) -> CallResult {
    let (mut context, timeout) = (call.context.clone(), call.timeout);
    context.node = context.node.in_this_generation();
    let (requests, end) = until_stop(&context.node, call.requests(FLAT));
    let context = Arc::new(context);
    let read = move |context: Arc<Context>, request: v1::ReadRequest, is_ahead| async move {
        if request.follow {
            return Err(invalid("a stream of reads follows nothing: use Read for that"));
        }
        let deadline = context.deadline(timeout);
        let mode = Mode { is_ahead, ..Mode::new(is_linearizable(request.consistency)?, deadline) };
        let mut cursor = cursor_of(&context.node, &request);
        let page = cursor.read(mode).await?;
        cursor.check_start().map(|()| page)
    };
    let read_ahead = move |request: Result<(v1::ReadRequest, Reservation), Status>| {
        let (context, request) = (Arc::clone(&context), request.map(|(request, _)| request));
        async move {
            let request = request?;
            let mut page = read(Arc::clone(&context), request, true).await;
            // Only the read whose turn has come waits for memory. A later one would keep it.
            Ok(async move {
                if page.as_ref().is_err_and(|error| *error == no_room()) {
                    page = Box::pin(read(context, request, false)).await;
                }
                page.map(message_of).map_err(status)
            })
        }
    };
    answers(requests.map(read_ahead).buffered(STREAM_WINDOW).and_then(|finish| finish).chain(end))
}

async fn tail(mut call: GrpcCall) -> CallResult {
    let v1::TailRequest { consistency } = call.request().await?;
    let node = &call.context.node;
    if is_linearizable(consistency)? {
        node.read_barrier(call.deadline()).await?;
    }
    node.check_reader()?;
    let NodeProgress { first_seq, next_seq, term, .. } = *node.progress.borrow();
    answer(v1::TailResponse { first_seq, next_seq, term })
}

async fn trim(mut call: GrpcCall) -> CallResult {
    // A request without a field is the number 0 of an early client: it removes nothing.
    let what = call.request::<v1::TrimRequest>().await?.what.unwrap_or(v1::Trim::Before(0));
    if let v1::Trim::OlderThanMs(ms) = what
        && let Some(why) = tercet_text::suspect_age_millis(ms)
    {
        let advice =
            "If the number is meant as it is, trim default in an atomic request with exact_units";
        return Err(invalid(format!("the age {why}. {advice}")).into());
    }
    answer(v1::TrimResponse { first_seq: call.context.node.trim(what, call.deadline()).await? })
}
