//! The gRPC service `tercet.v1.Log`: the values of the stream `default`.
//!
//! A handler decodes a request, lets `service` carry it out, and encodes the answer. `taken` is the
//! memory that was reserved for a request. Two methods take many requests on one call:
//! `SubmitStream` answers each as soon as it is done, and `ReadStream` answers them in order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{ApiError, to_detail, v1};
use tercet_replica::Record;
use tercet_streams::Start;
use tonic::Status;

use super::calls::{CallResult, FLAT, GrpcCall, answer, answers, framed, method, pages};
use super::pipeline::{
    PipelinedSubmit, RequestsUntilStop, STREAM_WINDOW, pipeline, request_of, take_key, until_stop,
};
use super::status;
use crate::budget::no_room;
use crate::command::forward::response_of;
use crate::command::{
    NodeProgress, Page, ReadSource, Reserved, Submission, invalid, memory_of_values,
};
use crate::config::Limits;
use crate::service::write::intake::{is_linearizable, known};
use crate::service::{Context, Cursor, Mode, NodeHandle, PageFormat};

/// A submit with more values is checked before it is decoded. Its refusal then ends the whole call.
const DECODED_VALUES_MAX: usize = 1 << 20;

/// Returns the most memory that an encoded submit takes when it is decoded.
fn weigh(limits: &Limits, submit: &[u8]) -> Result<usize, ApiError> {
    let count = v1::SubmitRequest::count_values(submit);
    if count > DECODED_VALUES_MAX {
        limits.check_count(count)?;
    }
    // Values beyond the limit are only decoded, and then refused.
    let accepted = count.min(limits.request_records_max);
    let excess_bytes = (count - accepted) * size_of::<Bytes>();
    Ok(memory_of_values(submit.len() + excess_bytes, accepted))
}

/// Checks a request, and returns it in the form that `service` takes.
fn submit_of(
    context: &Context,
    request: v1::SubmitRequest,
    deadline: Instant,
) -> Result<Submission, ApiError> {
    // The name by which a retry is recognised: a key, or a number in a session.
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
    let Reserved(mut request, taken) = call.reserved::<v1::SubmitRequest>(weigh).await?;
    let begun = Instant::now();
    // A request without a key may have one in the header `Idempotency-Key`.
    take_key(&call.metadata, &mut request.key, request.in_session.is_some())?;
    let submit = submit_of(&call.context, request, call.deadline())?;
    let done = call.context.submit(submit, taken, begun).await?;
    answer(response_of(&done))
}

async fn open_session(mut call: GrpcCall) -> CallResult {
    let _: v1::OpenSessionRequest = call.request().await?;
    let session = call.context.node.open_session(call.deadline()).await?;
    answer(v1::OpenSessionResponse { session: Bytes::copy_from_slice(&session.to_be_bytes()) })
}

async fn submit_stream(call: GrpcCall) -> CallResult {
    let timeout_ms = |request: &v1::SubmitRequest| request.timeout_ms;
    pipeline(call, weigh, timeout_ms, submit_one)
}

/// Answers one request of `SubmitStream`. Its failure does not end the call.
async fn submit_one(
    context: Arc<Context>,
    submit: PipelinedSubmit<v1::SubmitRequest>,
) -> v1::SubmitStreamResponse {
    let id = submit.request.id;
    let done = match submit_of(&context, submit.request, submit.deadline) {
        Ok(submission) => context.submit(submission, submit.taken, submit.begun).await,
        Err(error) => Err(error),
    };
    let result = match done {
        Ok(done) => Answer::Done(response_of(&done)),
        Err(error) => Answer::Error(to_detail(&error)),
    };
    v1::SubmitStreamResponse { id, result: Some(result) }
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

/// Answers many reads in their order. Each is tried as soon as it arrives, without waiting for
/// memory. If it has found none, `finish_read` repeats it when all earlier ones are answered.
async fn read_stream(call: GrpcCall) -> CallResult {
    let timeout = call.timeout;
    let mut context = call.context.clone();
    // If the cluster is restored or recovered during the call, the later reads fail.
    context.node = context.node.in_this_generation();
    let RequestsUntilStop { requests, end } = until_stop(&context.node, call.requests(FLAT));
    let context = Arc::new(context);
    let read_ahead = move |next: Result<Reserved<v1::ReadRequest>, Status>| {
        let context = Arc::clone(&context);
        let request = next.map(|Reserved(request, _)| request);
        async move {
            let request = request?;
            let is_ahead = true;
            let page = read_page(&context, request, timeout, is_ahead).await;
            Ok(finish_read(context, request, timeout, page))
        }
    };
    // `buffered` runs many reads ahead at once, and `and_then` finishes one at a time.
    let pages = requests.map(read_ahead).buffered(STREAM_WINDOW).and_then(|finish| finish);
    answers(pages.chain(end))
}

/// Completes a read whose turn has come. Only now may it wait for memory: a later read would hold
/// on to that memory while an earlier one needs it.
async fn finish_read(
    context: Arc<Context>,
    request: v1::ReadRequest,
    timeout: Option<Duration>,
    mut page: Result<Page, ApiError>,
) -> Result<v1::ReadResponse, Status> {
    if page.as_ref().is_err_and(|error| *error == no_room()) {
        let is_ahead = false;
        page = Box::pin(read_page(&context, request, timeout, is_ahead)).await;
    }
    page.map(message_of).map_err(status)
}

/// Reads the page for one request of `ReadStream`. With `is_ahead`, it does not wait for memory.
async fn read_page(
    context: &Context,
    request: v1::ReadRequest,
    timeout: Option<Duration>,
    is_ahead: bool,
) -> Result<Page, ApiError> {
    if request.follow {
        return Err(invalid("a stream of reads follows nothing: use Read for that"));
    }
    let deadline = context.deadline(timeout);
    let mode = Mode { is_ahead, ..Mode::new(is_linearizable(request.consistency)?, deadline) };
    let mut cursor = cursor_of(&context.node, &request);
    let page = cursor.read(mode).await?;
    // A read that began beyond the end of the log is an error, and not an empty page.
    cursor.check_start()?;
    Ok(page)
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
    let request: v1::TrimRequest = call.request().await?;
    // An old client sends no field for `Before(0)`, which removes nothing.
    let what = request.what.unwrap_or(v1::Trim::Before(0));
    // An age that looks as if it had another unit would delete the wrong records.
    if let v1::Trim::OlderThanMs(ms) = what
        && let Some(why) = tercet_text::suspect_age_millis(ms)
    {
        let advice =
            "If the number is meant as it is, trim default in an atomic request with exact_units";
        return Err(invalid(format!("the age {why}. {advice}")).into());
    }
    let first_seq = call.context.node.trim(what, call.deadline()).await?;
    answer(v1::TrimResponse { first_seq })
}
