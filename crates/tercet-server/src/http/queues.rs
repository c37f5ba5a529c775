//! The handlers for queues. The comments and types are the source of `openapi.json`.

use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use tercet_client::v1;
use tercet_client::v1::change_queue_request::Change;

use super::groups::{End, some};
use super::json::StreamRecordJson;
use super::params::{self, NoBody, Params, saturated};
use super::path::Named;
use super::records::{Consistency, Wait, submission_of};
use super::streams::GetParams;
use crate::command::steps::millis;
use crate::command::{ListOrder, Reserved, invalid};
use crate::net::Problem;
use crate::service::Context;

type QueueChanged = Result<Json<v1::ChangeQueueResponse>, Problem>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct AcquireParams {
    /// A random text of up to 64 bytes. Keep it until an answer has jobs, and never use it for a later request:
    /// a repetition gets the jobs that this lease holds already. By default, the node picks one.
    #[serde(default, deserialize_with = "params::text")]
    lease_id: Option<String>,
    /// The most jobs, up to 1000; 1 by default. An answer also ends at about 1 MiB.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// How long to wait for a job; at most 60 s.
    #[serde(default, deserialize_with = "params::wait")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    wait: Option<Duration>,
    /// The length of the lease, if not the queue's.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    lease: Option<u64>,
    /// How long the node may try after the wait. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Jobs of one partition. Without jobs, it has only the id of the lease.
#[derive(Serialize, Default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Jobs<'a> {
    lease_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream_id: Option<u64>,
    /// The length of the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_ms: Option<u64>,
    jobs: Vec<Job<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Job<'a> {
    #[serde(flatten)]
    record: StreamRecordJson<'a>,
    /// How often the job was acquired, including this time.
    deliveries: u16,
}

/// Acquire jobs
///
/// No other worker gets them until they are released, or their lease runs out.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "acquireJobs", params(AcquireParams),
    responses((status = 200, description = "The jobs, if there are any.", body = Jobs)),
))]
pub(crate) async fn acquire(
    context: Context,
    Named(queue): Named,
    Params(params): Params<AcquireParams>,
    _: NoBody,
) -> Result<Response, Problem> {
    if params.limit == Some(0) || params.lease_id.as_deref() == Some("") {
        return Err(
            invalid("limit is 0, or lease_id is empty: give a value, or leave it out").into()
        );
    }
    let request = v1::AcquireRequest {
        queue,
        lease_id: params.lease_id.unwrap_or_default(),
        limit: saturated(params.limit.unwrap_or(1)),
        wait_ms: saturated(params.wait.map_or(0, millis)),
        lease_ms: params.lease,
        ..Default::default()
    };
    let (lease_id, found) = context.acquire(request, params.timeout).await?;
    let Some(Reserved(delivery, taken)) = found else {
        return Ok(Json(Jobs { lease_id, ..Jobs::default() }).into_response());
    };
    let jobs = delivery
        .jobs
        .iter()
        .map(|(record, count)| Job { record: StreamRecordJson::of(record), deliveries: *count });
    let jobs = Jobs {
        lease_id,
        stream: Some(delivery.stream.as_str()),
        stream_id: Some(delivery.stream_id),
        lease_ms: Some(millis(delivery.lease)),
        jobs: jobs.collect(),
    };
    Ok(Reserved(jobs, taken).into_response())
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum QueueSort {
    #[default]
    Name,
    Waiting,
    Dead,
    Age,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ListQueuesParams {
    /// Only names that begin with this.
    #[serde(default, deserialize_with = "params::text")]
    prefix: Option<String>,
    /// Only names after this one.
    #[serde(default, deserialize_with = "params::text")]
    after: Option<String>,
    /// Only the queues of this topic.
    #[serde(default, deserialize_with = "params::text")]
    topic: Option<String>,
    /// Only names that contain this, in any case.
    #[serde(default, deserialize_with = "params::text")]
    contains: Option<String>,
    /// The order. The greatest figures come first, and equal ones by name.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    sort: QueueSort,
    /// Leaves out so many at the beginning.
    #[serde(default, deserialize_with = "params::number")]
    skip: Option<u64>,
    /// The most queues. The default, also for 0, is 1000, which is the most.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

/// List the queues
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listQueues", params(ListQueuesParams),
    responses((status = 200, description = "A part of the list, without partitions.", body = v1::ListQueuesResponse)),
))]
pub(crate) async fn list(
    context: Context,
    Params(params): Params<ListQueuesParams>,
    _: NoBody,
) -> Result<Reserved<v1::ListQueuesResponse>, Problem> {
    let ListQueuesParams { prefix, after, topic, contains, sort, skip, limit, consistency } =
        params;
    let order = match sort {
        QueueSort::Name => ListOrder::Name,
        QueueSort::Waiting => ListOrder::Records,
        QueueSort::Dead => ListOrder::Dead,
        QueueSort::Age => ListOrder::Age,
    };
    let listing = params::listing(contains.as_deref(), skip, order, after.as_deref())?;
    let prefix = prefix.unwrap_or_default();
    let limit = saturated(limit.unwrap_or(0));
    let consistency = v1::Consistency::from(consistency).into();
    let request = v1::ListQueuesRequest { prefix, after, limit, consistency, topic };
    Ok(context.queues(request, listing, context.deadline(None)).await?)
}

/// Describe a queue
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getQueue", params(GetParams),
    responses((status = 200, description = "The queue with its partitions.", body = v1::QueueInfo)),
))]
pub(crate) async fn describe(
    context: Context,
    Named(queue): Named,
    Params(params): Params<GetParams>,
    _: NoBody,
) -> Result<Reserved<v1::QueueInfo>, Problem> {
    Ok(context.queue(&queue, params.is_linearizable(), context.deadline(None)).await?)
}

async fn change(
    context: &Context,
    headers: &HeaderMap,
    queue: &str,
    change: Change,
    timeout: Option<Duration>,
) -> QueueChanged {
    let deadline = context.deadline(timeout);
    let submission = |operations| submission_of(headers, operations, Wait::Quorum, deadline);
    Ok(Json(context.change_queue((queue, Some(change)), deadline, &submission).await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct SettingParams {
    /// A new queue needs its topic, which need not exist yet.
    #[serde(default, deserialize_with = "params::text")]
    topic: Option<String>,
    /// A new queue begins at the first record that is kept, which is the default, or at the end.
    #[serde(default, deserialize_with = "some")]
    #[cfg_attr(test, param(inline))]
    from: Option<End>,
    /// A new queue begins at the first record whose time is this or later.
    #[serde(default, deserialize_with = "params::exact_time")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "2026-12-24T18:00:00Z"))]
    since: Option<u64>,
    /// How long a worker holds a job unless it renews the lease. The default is 30 s.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    lease: Option<u64>,
    /// The number of attempts after which a job is dead. The default is 5.
    #[serde(default, deserialize_with = "params::number")]
    max_deliveries: Option<u64>,
    /// How long a released job waits. The default is 0.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "10s"))]
    retry_delay: Option<u64>,
    /// The most jobs of a partition that were delivered and are not done. The default is 2000.
    #[serde(default, deserialize_with = "params::number")]
    max_pending: Option<u64>,
    /// The topic for dead jobs, or `none`. The default is the queue's topic with `.dead`.
    #[serde(default, deserialize_with = "params::text")]
    dead_letters: Option<String>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

impl SettingParams {
    fn settings(&self) -> Result<v1::QueueSettings, Problem> {
        Ok(v1::QueueSettings {
            lease_ms: self.lease,
            max_deliveries: self.max_deliveries.map(saturated),
            retry_delay_ms: self.retry_delay,
            max_pending: self.max_pending.map(saturated),
            dead_letters: match self.dead_letters.as_deref() {
                Some("") => {
                    return Err(invalid("dead_letters is empty: give a topic, or none").into());
                }
                Some(none) if none.eq_ignore_ascii_case("none") => Some(String::new()),
                topic => topic.map(str::to_owned),
            },
        })
    }
}

fn start_of(end: Option<&End>, since_ms: Option<u64>) -> Result<Option<v1::QueueStart>, Problem> {
    match (end, since_ms) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(invalid("give only one of first, end and a time").into()),
        _ => Ok(Some(v1::QueueStart { end: matches!(end, Some(End::End)), since_ms })),
    }
}

/// Create a queue
///
/// It also succeeds if the queue exists with these settings.
#[cfg_attr(test, utoipa::path(
    put, path = "", operation_id = "createQueue", params(SettingParams),
    responses((status = 200, description = "The queue exists.", body = v1::ChangeQueueResponse)),
))]
pub(crate) async fn create(
    context: Context,
    Named(queue): Named,
    Params(params): Params<SettingParams>,
    headers: HeaderMap,
    _: NoBody,
) -> QueueChanged {
    let settings = Some(params.settings()?);
    let start = start_of(params.from.as_ref(), params.since)?;
    let topic =
        params.topic.ok_or_else(|| invalid("name the topic with the jobs, as in ?topic=jobs"))?;
    change(
        &context,
        &headers,
        &queue,
        Change::Create(v1::NewQueue { topic, settings, start }),
        params.timeout,
    )
    .await
}

/// Change the settings of a queue
#[cfg_attr(test, utoipa::path(
    patch, path = "", operation_id = "configureQueue", params(SettingParams),
    responses((status = 200, description = "The change is committed.", body = v1::ChangeQueueResponse)),
))]
pub(crate) async fn configure(
    context: Context,
    Named(queue): Named,
    Params(params): Params<SettingParams>,
    headers: HeaderMap,
    _: NoBody,
) -> QueueChanged {
    if params.topic.is_some() || params.from.is_some() || params.since.is_some() {
        return Err(invalid(
            "topic, from and since are for a new queue: reset this one, or create another",
        )
        .into());
    }
    change(&context, &headers, &queue, Change::Configure(params.settings()?), params.timeout).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ResetQueueParams {
    /// Moves to the first record that is kept, or to the end.
    #[serde(default, deserialize_with = "some")]
    #[cfg_attr(test, param(inline))]
    to: Option<End>,
    /// Moves to the first record whose time is this or later.
    #[serde(default, deserialize_with = "params::exact_time")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "2026-12-24T18:00:00Z"))]
    since: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Reset a queue
///
/// All leases end, and each record from there on is a new job.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "resetQueue", params(ResetQueueParams),
    responses((status = 200, description = "The reset is committed.", body = v1::ChangeQueueResponse)),
))]
pub(crate) async fn reset(
    context: Context,
    Named(queue): Named,
    Params(params): Params<ResetQueueParams>,
    headers: HeaderMap,
    _: NoBody,
) -> QueueChanged {
    let start = start_of(params.to.as_ref(), params.since)?;
    let start = start.ok_or_else(|| invalid("give one of to=first, to=end and since=TIME"))?;
    change(&context, &headers, &queue, Change::Reset(start), params.timeout).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct DeleteQueueParams {
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Delete a queue
///
/// Its topic and its dead letters stay.
#[cfg_attr(test, utoipa::path(
    delete, path = "", operation_id = "deleteQueue", params(DeleteQueueParams),
    responses((status = 200, description = "The deletion is committed.", body = v1::ChangeQueueResponse)),
))]
pub(crate) async fn delete(
    context: Context,
    Named(queue): Named,
    Params(params): Params<DeleteQueueParams>,
    headers: HeaderMap,
    _: NoBody,
) -> QueueChanged {
    change(&context, &headers, &queue, Change::Delete(true), params.timeout).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct RetryParams {
    /// The `end_seq` of the first answer. Without it, a job that dies again would be retried without an end.
    #[serde(default, deserialize_with = "params::number")]
    end_seq: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Retry dead letters
///
/// It makes jobs of the next ones that were not retried yet. Repeat it while the answer says `more`.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "retryDeadLetters", params(RetryParams),
    responses((status = 200, description = "The jobs wait again.", body = v1::RetryDeadLettersResponse)),
))]
pub(crate) async fn retry(
    context: Context,
    Named(queue): Named,
    Params(RetryParams { end_seq, timeout }): Params<RetryParams>,
    _: NoBody,
) -> Result<Json<v1::RetryDeadLettersResponse>, Problem> {
    let request = v1::RetryDeadLettersRequest { queue, end_seq };
    Ok(Json(context.retry_dead_letters(request, context.deadline(timeout)).await?))
}
