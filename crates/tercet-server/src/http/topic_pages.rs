//! The handler that reads many partitions of a topic at once. Its comments and types are the source
//! of `openapi.json`.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use tercet_client::v1::partition_start::Start;
use tercet_client::{ApiError, v1};

use super::append::{object_in, objects};
use super::columns;
use super::format::as_json;
use super::json::StreamPage;
use super::params::{self, Params};
use super::path::Named;
use super::records::{Consistency, accepted};
use crate::command::{Page, Reserved, invalid};
use crate::net::Problem;
use crate::net::body::whole_body;
use crate::net::response::holding;
use crate::service::Context;
use crate::service::read::topic::{PartitionPage, TopicPages, TopicRead, check_request_bytes};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ReadTopicParams {
    /// The most records of each partition; 1000 by default. An answer also ends at about 4 MiB of values.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// About the most bytes of each partition.
    #[serde(default, deserialize_with = "params::number")]
    max_bytes: Option<u64>,
    /// How long to wait if no partition has a record; at most 60 s.
    #[serde(default, deserialize_with = "params::wait")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    wait: Option<Duration>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
    /// How long the request may wait for a leader, and for an open transaction; at most an hour. The default is
    /// `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// The places at which a reader goes on.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ReadTopicRequest {
    /// Each partition at most once. Earlier ones are preferred, so list first those that have waited longest.
    #[serde(deserialize_with = "objects")]
    partitions: Vec<PartitionStart>,
}

/// The place in one partition. Without `from`, `since_ms` and `last`, it is the first record that is kept.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PartitionStart {
    partition: u32,
    /// The first sequence number.
    from: Option<u64>,
    /// Begins at the first record whose time is this or later, in milliseconds since 1970.
    since_ms: Option<u64>,
    /// Begins at the last so many records. 0 means the end.
    last: Option<u64>,
    /// The request fails unless the partition has this id.
    stream_id: Option<u64>,
    /// The `purged_seq` of the page before, or 0 if it had none. The request fails if compaction has since
    /// removed a tombstone from `from` on.
    purged_seq: Option<u64>,
}

impl TryFrom<PartitionStart> for v1::PartitionStart {
    type Error = ApiError;

    fn try_from(given: PartitionStart) -> Result<Self, ApiError> {
        let PartitionStart { partition, from, since_ms, last, stream_id, purged_seq } = given;
        let start = match (from, since_ms, last) {
            (None, None, None) => None,
            (Some(from), None, None) => Some(Start::FromSeq(from.max(1))),
            (None, Some(time_ms), None) => Some(Start::SinceMs(time_ms)),
            (None, None, Some(count)) => Some(Start::Last(count)),
            _ => {
                let why = format!("partition {partition} begins at one of from, since_ms and last");
                return Err(invalid(why));
            }
        };
        Ok(Self { partition, start, stream_id, purged_seq })
    }
}

/// Pages of several partitions.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = TopicPages))]
struct TopicPagesJson<'a> {
    /// A partition that is neither here nor in `postponed` has no record from its `from` on.
    pages: Vec<PartitionPageJson<'a>>,
    /// The partitions that were not read this time. Ask for them again.
    postponed: &'a [u32],
    /// The number of partitions that the topic has now.
    partition_count: u32,
}

/// The page of a partition. It may be empty before the end, if other pages took the room.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PartitionPage))]
struct PartitionPageJson<'a> {
    partition: u32,
    #[serde(flatten)]
    page: StreamPage<'a>,
}

impl<'a> TopicPagesJson<'a> {
    fn of(answer: &'a TopicPages, json_of: fn(&'a Page, u64) -> StreamPage<'a>) -> Self {
        let mut pages = Vec::new();
        for PartitionPage { partition, page, end_seq } in &answer.pages {
            pages.push(PartitionPageJson { partition: *partition, page: json_of(page, *end_seq) });
        }
        Self { pages, postponed: &answer.postponed, partition_count: answer.partition_count }
    }
}

fn to_json(answer: TopicPages) -> Vec<u8> {
    let pages = TopicPagesJson::of(&answer, StreamPage::of);
    serde_json::to_vec(&pages).expect("all keys are texts")
}

fn to_columns(answer: TopicPages) -> Vec<u8> {
    let head = TopicPagesJson::of(&answer, StreamPage::without_records);
    let records: Vec<_> = answer.pages.iter().map(|part| &part.page.records[..]).collect();
    columns::encode(&head, &records)
}

/// Read the next page of many partitions
///
/// It changes nothing, and any node can answer the next request. If one partition fails, the request
/// fails, and the error names its stream. `Accept` chooses between JSON and binary columns.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "readTopic", params(ReadTopicParams),
    request_body(content = ReadTopicRequest, content_type = "application/json"),
    responses((status = 200, description = "Committed records, in the order of each partition.", content(
        (TopicPagesJson = "application/json"),
        ("application/vnd.tercet.columns"),
    ))),
))]
pub(crate) async fn read(
    context: Context,
    Named(topic): Named,
    Params(params): Params<ReadTopicParams>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let partitions = starts_in(&context, &headers, body, params.timeout).await?;
    let kind = accepted(&headers, &["application/json", columns::CONTENT_TYPE])?;
    let millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
    let request = v1::ReadTopicRequest {
        topic,
        partitions,
        limit: params.limit,
        max_bytes: params.max_bytes.unwrap_or(0),
        wait_ms: params.wait.map(millis),
        consistency: v1::Consistency::from(params.consistency).into(),
    };
    let read = TopicRead::of(request, context.deadline(params.timeout))?;
    let encode = if kind == columns::CONTENT_TYPE { to_columns } else { to_json };
    let Reserved(body, taken) = context.read_topic(&read, encode).await?;
    let headers = [(header::CONTENT_TYPE, kind), (header::VARY, "Accept")];
    Ok(holding((headers, body).into_response(), taken))
}

/// Reads the body. Its memory is free again before the read waits for that of its pages.
async fn starts_in(
    context: &Context,
    headers: &HeaderMap,
    body: Body,
    timeout: Option<Duration>,
) -> Result<Vec<v1::PartitionStart>, Problem> {
    let (body, _taken) = whole_body(context, headers, body, timeout).await?;
    check_request_bytes(body.len())?;
    let ReadTopicRequest { partitions } = object_in(&as_json(headers, &body)?)?;
    let starts: Result<_, ApiError> = partitions.into_iter().map(TryInto::try_into).collect();
    Ok(starts?)
}
