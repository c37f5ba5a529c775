//! The handlers that append, read and delete records. Their comments and types are the source of
//! `openapi.json`.

use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Body as _;
use serde::{Deserialize, Serialize};
use tercet_client::{ApiError, Reason, v1};

use super::body::{Format, whole_body};
use super::params::{self, NoBody, NoParams, Params};
use super::{Problem, headers, invalid};
use crate::api::intake::key;
use crate::api::{Context, events, json};
use crate::forward::response_of;
use crate::node::{Page, Range, Submit};

/// How many records a read returns if the client gives no limit.
const LIMIT_DEFAULT: u64 = 1000;
/// The longest time that a read may wait for a record.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The most bytes of values in one answer.
const READ_BYTES: u64 = 4 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(in crate::api) struct SubmitParams {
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

#[derive(Deserialize, Default, PartialEq)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Wait {
    #[default]
    Quorum,
    All,
}

/// Append records
///
/// The body is one record, or as `application/x-ndjson` one in each line. All are appended, or none.
/// Success means that a majority of the nodes has them on disk. The body may be compressed with gzip
/// or deflate. A node with `api.unpack_json` takes `application/json` for a list of records.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/records", operation_id = "appendRecords",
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
pub(in crate::api) async fn submit(
    context: Context,
    Params(params): Params<SubmitParams>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<v1::SubmitResponse>, Problem> {
    let Context { node, intake, .. } = &context;
    let body = whole_body(&context, &headers, body).await?;
    let name = |text: &str| {
        key(text).map_err(|error| invalid(format!("the header Idempotency-Key: {}", error.message)))
    };
    let is_never = |text: &str| text.eq_ignore_ascii_case("never").then_some(());
    let begun = Instant::now();
    let format = Format::of(&headers, params.lines, intake.unpacks_json)?;
    let submit = Submit {
        records: format.records(body, intake.limits.request_records_max)?,
        request: headers::one(&headers, "Idempotency-Key")?.as_deref().map(name).transpose()?,
        expect_next: headers::number(&headers, "Expect-Next")?,
        wait_all: params.wait == Wait::All,
        never_forward: headers::parsed(&headers, "Forward", "\"never\"", is_never)?.is_some(),
        deadline: intake.deadline(begun, params.timeout),
    };
    let done = intake.submit(node, submit, begun).await?;
    Ok(Json(response_of(&done)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(in crate::api) struct ReadParams {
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
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Consistency {
    #[default]
    Linearizable,
    Local,
}

/// Read records
///
/// `Accept` chooses between a page as JSON, a page with one escaped value in each line, and
/// server-sent events without an end.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/records", operation_id = "readRecords",
    params(
        ReadParams,
        ("Last-Event-ID" = Option<u64>, Header,
            description = "The read begins after this record, whatever `from` says."),
    ),
    responses((status = 200, description = "Committed records, in order.", content(
        (json::RecordPage = "application/json"),
        (String = "text/plain"),
        (String = "text/event-stream"),
    ))),
))]
pub(in crate::api) async fn read(
    mut context: Context,
    Params(params): Params<ReadParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Response, Problem> {
    let offers = ["application/json", "text/plain", events::CONTENT_TYPE];
    let Some(kind) = headers::negotiate(&headers, &offers)? else {
        let why = format!("the header Accept rules out all of {}", offers.join(", "));
        return Err(Problem::with_status(invalid(why), StatusCode::NOT_ACCEPTABLE));
    };
    let pinned = context.node.generation;
    if params.generation.zip(pinned).is_some_and(|(param, header)| param != header) {
        let why = "the parameter generation and the header Tercet-Generation differ";
        return Err(invalid(why).into());
    }
    context.node.generation = params.generation.or(pinned);
    // Some clients send an empty id before the first event.
    let id = |text: &str| if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) };
    let last: Option<u64> = headers::parsed(&headers, "Last-Event-ID", "a number", id)?.flatten();
    let from = last.map(|last| last.saturating_add(1)).or(params.from).map(|from| from.max(1));
    let mut response = if kind != events::CONTENT_TYPE {
        page(context, from, &params, kind == "text/plain").await?
    } else if params.limit.is_some() {
        let why = "a stream of events has no end: leave out the parameter limit, or accept JSON";
        return Err(invalid(why).into());
    } else {
        events::follow(context, from, params.consistency == Consistency::Local)?
    };
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Answers with the records that are there, or that come while the request waits.
async fn page(
    context: Context,
    from: Option<u64>,
    params: &ReadParams,
    is_text: bool,
) -> Result<Response, ApiError> {
    let deadline = Instant::now() + params.wait.unwrap_or_default().min(WAIT_MAX);
    let is_local = params.consistency == Consistency::Local;
    if !is_local {
        context.node.read_barrier(context.intake.deadline(Instant::now(), None)).await?;
    }
    let node = context.node.in_this_generation();
    node.check_reader()?;
    let from = from.unwrap_or_else(|| node.progress.borrow().first_seq).max(1);
    let limit = params.limit.unwrap_or(LIMIT_DEFAULT);
    let mut progress = node.progress();
    if from >= progress.borrow().next_seq && Instant::now() < deadline {
        tokio::select! {
            _ = progress.wait_for(|now| now.next_seq > from) => {}
            () = tokio::time::sleep_until(deadline.into()) => {}
            error = context.freshness.end_of_stream(&node, is_local) => return Err(error),
        }
    }
    let next_seq = progress.borrow().next_seq;
    if from > next_seq {
        let mut error =
            ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
        error.next_seq = Some(next_seq);
        return Err(error);
    }
    let range = Range { from_seq: from, limit, bytes_max: READ_BYTES };
    let Page { records, taken, .. } = node.read_local(range).await?;
    let end = records.last().map_or(from, |record| record.seq + 1);
    let response = if is_text {
        let mut text = Vec::new();
        for record in &records {
            tercet_replica::escape_line(&record.value, &mut text);
            text.push(b'\n');
        }
        ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
    } else {
        let json = json::records_to_json(&records, end);
        ([(header::CONTENT_TYPE, "application/json")], json).into_response()
    };
    // Values may be longer as text than as bytes. Check that there is room for the answer.
    let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
    taken.map_or(Ok(()), |mut taken| taken.resize(bytes))?;
    Ok(response)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(in crate::api) struct TrimParams {
    /// The first sequence number to keep; that of the next record deletes all.
    #[serde(default, deserialize_with = "params::number")]
    before: Option<u64>,
    /// How many of the latest records to keep.
    #[serde(default, deserialize_with = "params::number")]
    keep: Option<u64>,
    /// The age from which records go. It needs a unit.
    #[serde(default, deserialize_with = "params::age")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "7d"))]
    older_than: Option<Duration>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// The result of a trim.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct Trimmed {
    /// The first record that is left. It may be lower than `before`, because a request is deleted whole.
    first_seq: u64,
}

/// Delete the oldest records
///
/// Exactly one of `before`, `keep` and `older-than` says which records go, on all nodes.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/records", operation_id = "trimRecords", params(TrimParams),
    responses((status = 200, description = "The trim is committed.", body = Trimmed)),
))]
pub(in crate::api) async fn trim(
    context: Context,
    Params(params): Params<TrimParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Trimmed>, Problem> {
    headers::absent(&headers, "Expect-Next")?;
    let age_ms = params.older_than.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    let what = match (params.before, params.keep, age_ms) {
        (Some(before), None, None) => v1::Trim::Before(before),
        (None, Some(count), None) => v1::Trim::Keep(count),
        (None, None, Some(age_ms)) => v1::Trim::OlderThanMs(age_ms),
        _ => {
            let why =
                "say which records go, with one of ?before=901, ?keep=1000 and ?older-than=7d";
            return Err(invalid(why).into());
        }
    };
    let deadline = context.intake.deadline(Instant::now(), params.timeout);
    Ok(Json(Trimmed { first_seq: context.node.trim(what, deadline).await? }))
}

/// Get the beginning and the end of the log
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/tail", operation_id = "getTail",
    responses((status = 200, description = "A linearizable answer.", body = v1::TailResponse)),
))]
pub(in crate::api) async fn tail(
    context: Context,
    _: Params<NoParams>,
) -> Result<Json<v1::TailResponse>, Problem> {
    context.node.read_barrier(context.intake.deadline(Instant::now(), None)).await?;
    let progress = *context.node.progress().borrow();
    Ok(Json(v1::TailResponse {
        first_seq: progress.first_seq,
        next_seq: progress.next_seq,
        term: progress.term,
    }))
}
