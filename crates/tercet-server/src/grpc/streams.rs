//! The gRPC service `tercet.v1.Streams`: appends to named streams, reads, and their settings.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use futures_util::stream;
use tercet_client::v1::append_many_response::Result as Answer;
use tercet_client::v1::read_records_request::Start as WantedStart;
use tercet_client::{ApiError, to_detail, v1};
use tercet_streams::{Start, StreamRecord};

use super::calls::{CallResult, GrpcCall, answer, description, framed, method, pages};
use super::pipeline::{PipelinedSubmit, pipeline, request_of, take_key};
use crate::command::steps::{header_message, operations_of_change};
use crate::command::{Page, ReadSource, Reserved, Submission, Target, memory_of_operations, units};
use crate::config::Limits;
use crate::net::response::holding;
use crate::security::Right;
use crate::service::queues::acknowledgements;
use crate::service::read::topic::{PartitionPage, TopicPages, TopicRead, check_request_bytes};
use crate::service::write::intake::{is_linearizable, known};
use crate::service::write::operations::operations_of;
use crate::service::{Context, Cursor, Mode, PageFormat};

/// Returns the most memory that an encoded append takes when it is decoded.
fn weigh(_: &Limits, append: &[u8]) -> Result<usize, ApiError> {
    let (operations, parts) = v1::AppendRequest::count_parts(append)?;
    Ok(memory_of_operations(append.len(), operations, parts))
}

fn submission_of(
    context: &Context,
    request: v1::AppendRequest,
    deadline: Instant,
) -> Result<Submission, ApiError> {
    let appends = request.appends.into_iter().map(Into::into).collect();
    let name = request_of(&request.key, request.in_session.as_ref())?;
    let wait_all = known::<v1::Wait>("wait", request.wait)? == v1::Wait::All;
    let acks = acknowledgements(&context.node.client, &request.acks)?;
    let operations = operations_of(appends, request.positions, request.trims, acks)?;
    units::check(&operations, request.exact_units)?;
    Ok(Submission::of(operations, name, deadline).with(wait_all, request.never_forward))
}

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Streams/Append", method(context, append))
        .route("/tercet.v1.Streams/ChangeStream", method(context, change_stream))
        .route("/tercet.v1.Streams/AppendMany", method(context, append_many))
        .route("/tercet.v1.Streams/ReadRecords", method(context, read_records))
        .route("/tercet.v1.Streams/ReadTopic", method(context, read_topic))
        .route("/tercet.v1.Streams/ListStreams", method(context, list_streams))
        .route("/tercet.v1.Streams/GetStream", method(context, get_stream))
}

async fn append(mut call: GrpcCall) -> CallResult {
    let Reserved(mut request, taken) = call.reserved::<v1::AppendRequest>(weigh).await?;
    let begun = Instant::now();
    take_key(&call.metadata, &mut request.key, request.in_session.is_some())?;
    let submission = submission_of(&call.context, request, call.deadline())?;
    answer(call.context.append(submission, taken, begun).await?)
}

async fn append_many(call: GrpcCall) -> CallResult {
    let timeout_ms = |request: &v1::AppendRequest| request.timeout_ms;
    pipeline(call, weigh, timeout_ms, append_one)
}

/// Answers one request of `AppendMany`. Its failure does not end the call.
async fn append_one(
    context: Arc<Context>,
    submit: PipelinedSubmit<v1::AppendRequest>,
) -> v1::AppendManyResponse {
    let id = submit.request.id;
    let done = match submission_of(&context, submit.request, submit.deadline) {
        Ok(submission) => context.append(submission, submit.taken, submit.begun).await,
        Err(error) => Err(error),
    };
    let result = match done {
        Ok(done) => Answer::Done(done),
        Err(error) => Answer::Error(to_detail(&error)),
    };
    v1::AppendManyResponse { id, result: Some(result) }
}

async fn read_records(mut call: GrpcCall) -> CallResult {
    let request: v1::ReadRecordsRequest = call.request().await?;
    let target = Target::parse(&request.stream)?;
    // With an id, a topic's name means the one partition that has it, unless `whole_topic` is set.
    let partition_id = if request.whole_topic { None } else { request.stream_id };
    let is_for_topic = target.is_topic(partition_id);
    let source = ReadSource { name: target.name, id: request.stream_id };
    call.context.allow(Right::Read, &source.name)?;
    let mode = Mode::new(is_linearizable(request.consistency)?, call.deadline());
    let start = match request.start {
        None | Some(WantedStart::FromSeq(0)) => Start::First,
        Some(WantedStart::FromSeq(seq)) => Start::Seq(seq),
        Some(WantedStart::SinceMs(time_ms)) => Start::Since(time_ms),
        Some(WantedStart::Last(count)) => Start::Last(count),
    };
    let format =
        PageFormat { name: "Streams.ReadRecords", encode: |page| framed(&message_of(page)) };
    let cursor = Cursor::of_client(call.context.node.clone(), source, start)
        .with_purged_seq(request.purged_seq)
        .for_topic(is_for_topic)
        .with_limits(request.limit, request.max_bytes)
        .with_holes(request.with_holes, "read it with a newer client, or send with_holes");
    let (first, rest) = cursor.into_pages(&call.context, mode, request.follow, format).await?;
    pages(Some((format.encode)(first)), rest)
}

/// Returns the most memory that an encoded `ReadTopicRequest` takes when it is decoded.
fn weigh_starts(_: &Limits, request: &[u8]) -> Result<usize, ApiError> {
    check_request_bytes(request.len())?;
    // An empty start has two bytes.
    Ok(request.len() / 2 * size_of::<v1::PartitionStart>())
}

async fn read_topic(mut call: GrpcCall) -> CallResult {
    let Reserved(request, _) = call.reserved::<v1::ReadTopicRequest>(weigh_starts).await?;
    let read = TopicRead::of(request, call.deadline())?;
    let encode = |answer: TopicPages| {
        let mut pages = Vec::new();
        for PartitionPage { partition, page, end_seq } in answer.pages {
            let page = v1::ReadRecordsResponse { next_seq: end_seq, ..message_of(page) };
            pages.push(v1::PartitionPage { partition, page: Some(page) });
        }
        let TopicPages { postponed, partition_count, .. } = answer;
        framed(&v1::ReadTopicResponse { pages, postponed, partition_count })
    };
    let Reserved(message, taken) = call.context.read_topic(&read, encode).await?;
    Ok(holding(pages(Some(message), stream::empty())?, taken))
}

async fn list_streams(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    description(call.context.streams(request, call.deadline()).await?)
}

async fn get_stream(mut call: GrpcCall) -> CallResult {
    let request: v1::GetStreamRequest = call.request().await?;
    let target = Target::parse(&request.stream)?;
    let linearizable = is_linearizable(request.consistency)?;
    if !request.for_consumer.is_empty() {
        call.context.allow_group(&request.for_consumer)?;
    }
    description(call.context.stream(target, linearizable, call.deadline()).await?)
}

async fn change_stream(mut call: GrpcCall) -> CallResult {
    let mut request: v1::ChangeStreamRequest = call.request().await?;
    let begun = Instant::now();
    take_key(&call.metadata, &mut request.key, request.in_session.is_some())?;
    let name = request_of(&request.key, request.in_session.as_ref())?;
    units::check_compaction(&request)?;
    let exact_units = request.exact_units;
    let operations = operations_of_change(request)?;
    units::check(&operations, exact_units)?;
    let submission = Submission::of(operations, name, call.deadline());
    let stream_id = call.context.change(submission, begun).await?;
    answer(v1::ChangeStreamResponse { stream_id, knows_compaction: true })
}

pub(super) fn record_message(record: StreamRecord) -> v1::StreamRecord {
    let StreamRecord { seq, time_ms, value, key, headers } = record;
    let headers = headers.into_iter().map(header_message).collect();
    v1::StreamRecord { seq, value, key, headers, time_ms }
}

fn message_of(page: Page) -> v1::ReadRecordsResponse {
    let first_seq = page.ends.first_seq();
    let next_seq = page.end_seq();
    let Page { records, resume_seq, stream_id, compacted_seq, purged_seq, aborted_seq, .. } = page;
    let records = records.into_iter().map(record_message).collect();
    v1::ReadRecordsResponse {
        records,
        resume_seq,
        stream_id,
        first_seq,
        next_seq,
        compacted_seq,
        purged_seq,
        aborted_seq,
    }
}
