//! The handlers that append and read records: those of `default` at `/v1/records`, and those of
//! any stream at `/v1/streams/{name}/records`. Their comments and types are the source of
//! `openapi.json`.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use serde::Deserialize;
use tercet_client::{ApiError, v1};
use tercet_replica::{RequestName, Submitted};
use tercet_streams::{Action, Name, NewRecord, Operation, Placed, Start};

use super::columns;
use super::event_id::EventId;
use super::events;
use super::format::BodyFormat;
use super::json::{self, Fields, StreamPage};
use super::params::{self, NoBody, NoParams, OfStream, RecordParams, StreamInPath};
use crate::command::forward::response_of;
use crate::command::{NodeProgress, Page, ReadSource, Submission, invalid, of_stream};
use crate::net::body::whole_body;
use crate::net::{Problem, headers};
use crate::service::warnings::warn;
use crate::service::write::intake::key;
use crate::service::{Context, Cursor, Mode};

/// How many records a read returns if the client gives no limit.
const LIMIT_DEFAULT: u64 = 1000;
/// The longest time that a read may wait for a record.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The most bytes of values in one answer.
const READ_BYTES: u64 = 4 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct SubmitParams {
    /// Whether a majority or every member must have the records on disk.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    wait: Wait,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
    /// Each line of `text/plain` is a record.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    lines: bool,
}

#[derive(Clone, Copy, Deserialize, Default, PartialEq)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Wait {
    #[default]
    Quorum,
    All,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct StreamSubmitParams {
    /// The record key of all records of the request.
    #[serde(default, deserialize_with = "params::text")]
    record_key: Option<String>,
    /// The request fails unless the stream exists with this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
}

impl OfStream for StreamSubmitParams {
    const NAMES: &[&str] = &["record_key", "stream_id"];
}

/// Returns the submission of operations, with the key in the headers and their rule for forwarding.
pub(super) fn submission_of(
    headers: &HeaderMap,
    operations: Vec<Operation>,
    wait: Wait,
    deadline: Instant,
) -> Result<Submission, ApiError> {
    let name = match headers::one(headers, "Idempotency-Key")? {
        Some(text) => key(&text)
            .map_err(|error| invalid(format!("the header Idempotency-Key: {}", error.message)))?,
        None => RequestName::None,
    };
    let is_never = |text: &str| text.eq_ignore_ascii_case("never").then_some(());
    let never_forward = headers::parsed(headers, "Forward", "\"never\"", is_never)?.is_some();
    Ok(Submission::of(operations, name, deadline).with(wait == Wait::All, never_forward))
}

/// Append records
///
/// The body is one record, or as `application/x-ndjson` one in each line. All are appended, or none.
/// Success means that a majority of the nodes has them on disk. The body may be compressed with gzip
/// or deflate.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "appendRecords",
    params(
        SubmitParams,
        ("Idempotency-Key" = Option<String>, Header, min_length = 1, max_length = 64,
            description = "A repetition with the same key gets the first answer, and appends nothing."),
        ("Expect-Next" = Option<u64>, Header,
            description = "The request appends only if its first record gets this number."),
        ("Forward" = Option<String>, Header, pattern = "^never$",
            description = "A follower answers with a redirect in place of passing the request on."),
    ),
    request_body(content(
        (serde_json::Value = "application/json"),
        (String = "application/x-ndjson"),
        (String = "text/plain"),
        ("application/octet-stream"),
    )),
    responses((status = 200, description = "The records are committed.", body = v1::SubmitResponse)),
))]
pub(crate) async fn submit(
    context: Context,
    RecordParams(params, named): RecordParams<SubmitParams, StreamSubmitParams>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<v1::SubmitResponse>, Problem> {
    let (body, taken) = whole_body(&context, &headers, body, params.timeout).await?;
    let begun = Instant::now();
    let format = BodyFormat::of(&headers, params.lines)?;
    let values = format.records(body, context.intake.limits.request_records_max)?;
    let submit = |operations| {
        submission_of(&headers, operations, params.wait, context.deadline(params.timeout))
    };
    let expect_next = headers::number(&headers, "Expect-Next")?;
    // Without a stream in the path, the records are plain values of `default`.
    let Some(StreamInPath { target, params: own }) = named else {
        let submission = submit(context.values(values, expect_next)?.into())?;
        let done = context.submit(submission, taken, begun).await?;
        return Ok(Json(response_of(&done)));
    };
    if values.is_empty() {
        return Err(of_stream(&target.name, invalid("an append has one record at least")).into());
    }
    let count = values.len() as u64;
    let key = own.record_key.map(Bytes::from);
    let record = |value| NewRecord { key: key.clone(), ..NewRecord::from(value) };
    let action = Action::Append { records: values.into_iter().map(record).collect(), expect_next };
    let name = target.name.clone();
    let submission = submit(vec![target.operation(own.stream_id, action)])?;
    let done = context.propose(submission, taken, begun).await?;
    Ok(Json(response_of_append(&done, name, count)))
}

/// Returns the answer to an append of `count` records to a named stream. It names the stream only
/// if the records have gone to a further partition of it.
fn response_of_append(done: &Submitted, name: Name, count: u64) -> v1::SubmitResponse {
    // The request had one operation.
    let placed = Placed::from_results(&done.results, 1).expect("they were counted")[0];
    let first_seq = placed.number;
    let last_seq = first_seq + count - 1;
    let partition = placed.stream(name);
    let is_further_partition = placed.partition.is_some_and(|number| number > 0);
    let stream = is_further_partition.then(|| partition.to_string());
    v1::SubmitResponse { first_seq, last_seq, stream, ..response_of(done) }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ReadParams {
    /// The first sequence number. The default is the first record that is kept.
    #[serde(default, deserialize_with = "params::number")]
    from: Option<u64>,
    /// The most records; 1000 by default. An answer also ends at about 4 MiB of values.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// How long to wait if `from` is the next record; at most 60 s.
    #[serde(default, deserialize_with = "params::wait")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    wait: Option<Duration>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
    /// The request fails unless the log is of this generation.
    #[serde(default, deserialize_with = "params::number")]
    generation: Option<u64>,
    /// How long a page may wait for a leader, and for an open transaction; at most an hour. The default is
    /// `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Consistency {
    #[default]
    Linearizable,
    Local,
}

#[derive(Deserialize, Default)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct StreamReadParams {
    /// Begins at the first record whose time is this or later: RFC 3339, a date, or milliseconds since
    /// 1970. The zone is UTC unless the time has one.
    #[serde(default, deserialize_with = "params::time")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "2026-01-31T12:00:00Z"))]
    since: Option<u64>,
    /// Begins at the last so many records. 0 means the end.
    #[serde(default, deserialize_with = "params::number")]
    last: Option<u64>,
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// The `purged_seq` of the page before, or 0 if it had none. The request fails if compaction has since
    /// removed a tombstone from `from` on.
    #[serde(default, deserialize_with = "params::number")]
    purged_seq: Option<u64>,
    /// Lets `text/plain`, which has no sequence numbers, go on across the holes of a compacted stream.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    with_holes: bool,
    /// Lets a topic's name mean the whole topic despite `stream_id`. The request fails if the topic has got
    /// more partitions.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    whole_topic: bool,
}

impl OfStream for StreamReadParams {
    const NAMES: &[&str] =
        &["since", "last", "stream_id", "purged_seq", "with_holes", "whole_topic"];
}

/// Read records
///
/// `Accept` chooses between a page as JSON, a page with one escaped value in each line, a page in
/// binary columns, and server-sent events without an end.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "readRecords",
    params(
        ReadParams,
        ("Last-Event-ID" = Option<String>, Header, pattern = "^[0-9]{1,19}(:[0-9]{1,19}:[0-9]{1,19}:[0-9a-f]{8})?$",
            description = "The id of an event, or a sequence number. The read begins after it, whatever `from` says."),
    ),
    responses((status = 200, description = "Committed records, in order.", content(
        (json::RecordPageJson = "application/json"),
        (String = "text/plain"),
        (String = "text/event-stream"),
        ("application/vnd.tercet.columns"),
    ))),
))]
pub(crate) async fn read(
    mut context: Context,
    RecordParams(params, named): RecordParams<ReadParams, StreamReadParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Response, Problem> {
    let offers = ["application/json", "text/plain", events::CONTENT_TYPE, columns::CONTENT_TYPE];
    let kind = accepted(&headers, &offers)?;
    // The header `Tercet-Generation` has set this, if the request has it.
    let pinned = context.node.generation;
    if params.generation.zip(pinned).is_some_and(|(param, header)| param != header) {
        let why = "the parameter generation and the header Tercet-Generation differ";
        return Err(invalid(why).into());
    }
    context.node.generation = params.generation.or(pinned);
    let last = last_event_id(&headers)?;
    let resumed = last.and_then(|last| last.history);
    let is_text = kind == "text/plain";
    let fields = if named.is_some() { Fields::All } else { Fields::Values };
    let cursor = cursor_of(&context, params.from, named, last, is_text)?;
    let mut response = if kind == events::CONTENT_TYPE {
        if params.limit.is_some() {
            warn("the parameter limit is ignored: a stream of events has no end");
        }
        let is_local = params.consistency == Consistency::Local;
        events::follow(context, cursor, fields, is_local, resumed).await?
    } else {
        if let Some(history) = resumed {
            history.check_generation(&context.node)?;
        }
        let form = match kind {
            "text/plain" => PageForm::Text,
            columns::CONTENT_TYPE => PageForm::Columns,
            _ => PageForm::Json(fields),
        };
        page(&context, cursor, &params, form).await?
    };
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Returns the offered content type that the client prefers.
pub(super) fn accepted(
    headers: &HeaderMap,
    offers: &[&'static str],
) -> Result<&'static str, Problem> {
    headers::negotiate(headers, offers)?.ok_or_else(|| {
        let why = format!("the header Accept rules out all of {}", offers.join(", "));
        Problem::with_status(invalid(why), StatusCode::NOT_ACCEPTABLE)
    })
}

/// Returns the cursor at which a read begins. The id of the `last` event goes before the
/// parameters, because a browser that reconnects sends its first URL again.
fn cursor_of(
    context: &Context,
    from: Option<u64>,
    named: Option<StreamInPath<StreamReadParams>>,
    last: Option<EventId>,
    is_text: bool,
) -> Result<Cursor, ApiError> {
    let mut source = ReadSource::default();
    let mut own = StreamReadParams::default();
    let mut is_for_topic = false;
    if let Some(StreamInPath { target, params }) = named {
        let partition_id = if params.whole_topic { None } else { params.stream_id };
        is_for_topic = target.is_topic(partition_id);
        source = ReadSource { name: target.name, id: params.stream_id };
        own = params;
    }
    let mut start = match (from, own.since, own.last) {
        (None, None, None) => Start::First,
        (Some(from), None, None) => Start::Seq(from.max(1)),
        (None, Some(time_ms), None) => Start::Since(time_ms),
        (None, None, Some(count)) => Start::Last(count),
        _ => return Err(invalid("a read begins at one of from, since and last")),
    };
    if let Some(last) = last {
        start = Start::Seq(last.seq.saturating_add(1));
    }
    let mut purged_seq = own.purged_seq;
    if let Some(history) = last.and_then(|last| last.history) {
        if source.id.is_some_and(|id| id != history.stream_id) {
            let why = "the parameter stream_id and the header Last-Event-ID name different streams";
            return Err(invalid(why));
        }
        source.id = Some(history.stream_id);
        purged_seq = Some(history.purged_seq);
    }
    // Text has no sequence numbers, so its reader would not notice a hole.
    let with_holes = !is_text || own.with_holes;
    Ok(Cursor::of_client(context.node.clone(), source, start)
        .with_purged_seq(purged_seq)
        .for_topic(is_for_topic)
        .with_holes(with_holes, "send with_holes=true, or accept JSON, which numbers each record"))
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<EventId>, ApiError> {
    // Some clients send an empty id before the first event.
    let parse =
        |text: &str| if text.is_empty() { Some(None) } else { EventId::parse(text).map(Some) };
    let what = "the id of an event, or a sequence number";
    Ok(headers::parsed(headers, "Last-Event-ID", what, parse)?.flatten())
}

/// The encoding of a page in an answer.
#[derive(Clone, Copy)]
enum PageForm {
    Json(Fields),
    Text,
    Columns,
}

impl PageForm {
    const fn content_type(self) -> &'static str {
        match self {
            Self::Json(_) => "application/json",
            Self::Text => "text/plain; charset=utf-8",
            Self::Columns => columns::CONTENT_TYPE,
        }
    }

    /// Encodes a page of a stream that ends at `end_seq` for its reader.
    fn encode(self, page: &Page, end_seq: u64) -> Vec<u8> {
        match self {
            Self::Json(fields) => json::page_to_json(page, fields, end_seq).into_bytes(),
            Self::Text => page_to_text(page),
            Self::Columns => {
                columns::encode(&StreamPage::without_records(page, end_seq), &[&page.records])
            }
        }
    }
}

/// Answers with the records that are there, or that come while the request waits.
async fn page(
    context: &Context,
    cursor: Cursor,
    params: &ReadParams,
    form: PageForm,
) -> Result<Response, ApiError> {
    let deadline = Instant::now() + params.wait.unwrap_or_default().min(WAIT_MAX);
    let is_local = params.consistency == Consistency::Local;
    let mode = Mode::new(!is_local, context.deadline(params.timeout));
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT);
    let mut cursor = cursor.with_pages(limit, READ_BYTES);
    // A client without `wait` may take a short page for the end. So its linearizable read waits
    // for the open transactions that hide acknowledged records, and learns where those end.
    let mut acknowledged_seq = None;
    if !is_local && params.wait.is_none() && limit > 0 {
        acknowledged_seq = Some(cursor.open_whole(mode).await?);
    } else {
        cursor.open(mode).await?;
    }
    if cursor.is_at_end() && Instant::now() < deadline {
        cursor.watch(context, is_local);
        // If no record comes in time, the page is empty.
        if let Ok(waited) = tokio::time::timeout_at(deadline.into(), cursor.wait()).await {
            waited?;
        }
    }
    let encode = |page: Page| {
        // A client reads on until this end. So it must include the acknowledged records behind an
        // open transaction, for which a later page then waits.
        let end_seq = page.end_seq().max(acknowledged_seq.unwrap_or_default());
        let body = form.encode(&page, end_seq);
        let bytes = body.len();
        (crate::budget::shrink(body), bytes)
    };
    let body = cursor.read_as(Mode::local(), encode).await?.body;
    cursor.check_start()?;
    Ok(([(header::CONTENT_TYPE, form.content_type())], body).into_response())
}

/// Returns the values of a page, escaped, one in each line.
fn page_to_text(page: &Page) -> Vec<u8> {
    let mut text = Vec::new();
    for record in &page.records {
        tercet_replica::escape_line(record.value.as_deref().unwrap_or_default(), &mut text);
        text.push(b'\n');
    }
    text
}

/// Get the beginning and the end of the log
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getTail",
    responses((status = 200, description = "A linearizable answer.", body = v1::TailResponse)),
))]
pub(crate) async fn tail(context: Context, _: NoParams) -> Result<Json<v1::TailResponse>, Problem> {
    context.node.read_barrier(context.deadline(None)).await?;
    let NodeProgress { first_seq, next_seq, term, .. } = *context.node.progress.borrow();
    Ok(Json(v1::TailResponse { first_seq, next_seq, term }))
}
