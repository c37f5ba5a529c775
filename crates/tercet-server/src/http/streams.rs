//! The handlers for streams and the positions of their consumers. The handlers for records are in
//! `records`. The comments and types are the source of `openapi.json`.

use std::time::{Duration, Instant};

use axum::Json;
use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use tercet_client::v1::change_stream_request::Change;
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{ExpectedSettings, Operation};

use super::params::{self, NoBody, Params};
use super::path::{ConsumerInPath, StreamName};
use super::records::{Consistency, Wait, submission_of};
use crate::command::steps::{operation_of_position, operations_of_change, retention_of};
use crate::command::{Reserved, Target, invalid};
use crate::net::{Problem, headers};
use crate::service::Context;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ListStreamsParams {
    /// Only names that begin with this.
    #[serde(default, deserialize_with = "params::text")]
    prefix: Option<String>,
    /// Only names after this one.
    #[serde(default, deserialize_with = "params::text")]
    after: Option<String>,
    /// The most in one answer. The default, also for 0, is 1000, which is the most.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

impl From<ListStreamsParams> for v1::ListStreamsRequest {
    fn from(params: ListStreamsParams) -> Self {
        Self {
            with_idle: false,
            prefix: params.prefix.unwrap_or_default(),
            after: params.after.unwrap_or_default(),
            limit: params::saturated(params.limit.unwrap_or(0)),
            consistency: v1::Consistency::from(params.consistency).into(),
        }
    }
}

impl From<Consistency> for v1::Consistency {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Linearizable => Self::Linearizable,
            Consistency::Local => Self::Local,
        }
    }
}

/// List the streams
///
/// The list has the streams that the client may read, in the order of their names.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listStreams", params(ListStreamsParams),
    responses((status = 200, description = "A part of the list.", body = v1::ListStreamsResponse)),
))]
pub(crate) async fn list(
    context: Context,
    Params(params): Params<ListStreamsParams>,
    _: NoBody,
) -> Result<Reserved<v1::ListStreamsResponse>, Problem> {
    Ok(context.streams(params.into(), context.deadline(None)).await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct GetParams {
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

impl GetParams {
    pub(super) fn is_linearizable(&self) -> bool {
        self.consistency == Consistency::Linearizable
    }
}

/// Describe a stream
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getStream", params(GetParams),
    responses((status = 200, description = "The stream with its consumers.", body = v1::StreamInfo)),
))]
pub(crate) async fn describe(
    context: Context,
    StreamName(name): StreamName,
    Params(params): Params<GetParams>,
    _: NoBody,
) -> Result<Reserved<v1::StreamInfo>, Problem> {
    let deadline = context.deadline(None);
    Ok(context.stream(name, params.is_linearizable(), deadline).await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct LimitParams {
    /// How long records are kept. It needs a unit. `none` means no limit.
    #[serde(default, deserialize_with = "params::age_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "7d"))]
    retention_age: Option<u64>,
    /// How many bytes of the log the records may take. `none` means no limit.
    #[serde(default, deserialize_with = "params::size_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "10GiB"))]
    retention_size: Option<u64>,
    /// How many of the latest records are kept. `none` means no limit.
    #[serde(default, deserialize_with = "params::count_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "1000"))]
    retention_records: Option<u64>,
    /// Whether the stream keeps only the latest record of each key.
    #[serde(default, deserialize_with = "params::some_flag")]
    compact: Option<bool>,
    /// How long a tombstone stays after its first compaction, at least. The default is a day.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "1d"))]
    tombstone_retention: Option<u64>,
    /// The age before which compaction removes no record. The default is 0.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "10m"))]
    compaction_lag: Option<u64>,
    /// The number of partitions, from 1 to 1000. None can be removed.
    #[serde(default, deserialize_with = "params::number")]
    partitions: Option<u64>,
    /// Lets a topic that is only compacted get a limit, which deletes live keys.
    #[serde(default, rename = "accept-loss", deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    accept_loss: bool,
    /// A change fails with `CONFLICT` unless the stream has this limit now, or with `none` no such limit.
    #[serde(default, deserialize_with = "params::age_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "7d"))]
    expect_retention_age: Option<u64>,
    /// The same for the limit of its size.
    #[serde(default, deserialize_with = "params::size_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "10GiB"))]
    expect_retention_size: Option<u64>,
    /// The same for the limit of its records.
    #[serde(default, deserialize_with = "params::count_limit")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "1000"))]
    expect_retention_records: Option<u64>,
    /// The same for whether it is compacted.
    #[serde(default, deserialize_with = "params::some_flag")]
    expect_compact: Option<bool>,
    /// The request fails unless the stream exists with this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

impl LimitParams {
    const fn limits(&self) -> v1::Retention {
        v1::Retention {
            age_ms: self.retention_age,
            bytes: self.retention_size,
            records: self.retention_records,
        }
    }

    fn expected(&self) -> Option<Box<ExpectedSettings>> {
        let retention = retention_of(v1::Retention {
            age_ms: self.expect_retention_age,
            bytes: self.expect_retention_size,
            records: self.expect_retention_records,
        });
        let expected = ExpectedSettings { retention, is_compacted: self.expect_compact };
        (expected != ExpectedSettings::default()).then(|| Box::new(expected))
    }

    fn compaction(&self) -> Option<v1::Compaction> {
        let named = v1::Compaction {
            enabled: self.compact,
            tombstone_retention_ms: self.tombstone_retention,
            min_lag_ms: self.compaction_lag,
        };
        (named != v1::Compaction::default()).then_some(named)
    }

    fn operations(&self, stream: &Target, change: Change) -> Result<Vec<Operation>, ApiError> {
        let change = Some(change);
        let compaction = self.compaction();
        operations_of_change(v1::ChangeStreamRequest {
            change,
            compaction,
            partitions: self.partitions.map(params::saturated),
            accept_loss: self.accept_loss,
            ..request_for(stream, self.stream_id)
        })
    }
}

/// The result of a change of a stream or a position.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Changed {
    /// The id of the stream.
    stream_id: u64,
}

fn request_for(stream: &Target, stream_id: Option<u64>) -> v1::ChangeStreamRequest {
    v1::ChangeStreamRequest { stream: stream.to_string(), stream_id, ..Default::default() }
}

async fn carry_out(
    context: &Context,
    operations: Vec<Operation>,
    headers: &HeaderMap,
    timeout: Option<Duration>,
) -> Result<Json<Changed>, Problem> {
    headers::absent(headers, "Expect-Next")?;
    let begun = Instant::now();
    let submission = submission_of(headers, operations, Wait::Quorum, context.deadline(timeout))?;
    Ok(Json(Changed { stream_id: context.change(submission, begun).await? }))
}

/// Create a stream
///
/// The request succeeds, too, if the stream exists with the same limits and the same compaction.
#[cfg_attr(test, utoipa::path(
    put, path = "", operation_id = "createStream", params(LimitParams),
    responses((status = 200, description = "The stream exists.", body = Changed)),
))]
pub(crate) async fn create(
    context: Context,
    StreamName(name): StreamName,
    Params(params): Params<LimitParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    if params.compaction().is_some_and(|compaction| compaction.enabled.is_none()) {
        return Err(invalid("tombstone_retention and compaction_lag need compact=true").into());
    }
    if params.expected().is_some() {
        return Err(invalid("only a change can expect settings: use PATCH").into());
    }
    let operations = params.operations(&name, Change::Create(params.limits()))?;
    carry_out(&context, operations, &headers, params.timeout).await
}

/// Change the limits, the compaction or the partitions of a stream
///
/// What the request leaves out stays as it is.
#[cfg_attr(test, utoipa::path(
    patch, path = "", operation_id = "configureStream", params(LimitParams),
    responses((status = 200, description = "The change is committed.", body = Changed)),
))]
pub(crate) async fn configure(
    context: Context,
    StreamName(name): StreamName,
    Params(params): Params<LimitParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    if params.limits() == v1::Retention::default()
        && params.compaction().is_none()
        && params.partitions.is_none()
    {
        let why = "say what to change, with retention_age, retention_size, retention_records, compact or partitions";
        return Err(invalid(why).into());
    }
    let mut operations = params.operations(&name, Change::Configure(params.limits()))?;
    // Only the first operation checks the settings: the later ones would see what it has changed.
    operations[0].expected = params.expected();
    carry_out(&context, operations, &headers, params.timeout).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct DeleteStreamParams {
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Delete a stream
///
/// Its records and the positions of its consumers go with it.
#[cfg_attr(test, utoipa::path(
    delete, path = "", operation_id = "deleteStream", params(DeleteStreamParams),
    responses((status = 200, description = "The deletion is committed.", body = Changed)),
))]
pub(crate) async fn delete(
    context: Context,
    StreamName(name): StreamName,
    Params(params): Params<DeleteStreamParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    let change = Some(Change::Delete(true));
    let request = v1::ChangeStreamRequest { change, ..request_for(&name, params.stream_id) };
    carry_out(&context, operations_of_change(request)?, &headers, params.timeout).await
}

/// Compact a stream now
///
/// The leader begins a pass over each partition, up to its present end. `compaction.pending` in the
/// description of a stream says whether it is still at work.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "compactStream", params(DeleteStreamParams),
    responses((status = 200, description = "The request for a pass is committed.", body = Changed)),
))]
pub(crate) async fn compact(
    context: Context,
    StreamName(name): StreamName,
    Params(params): Params<DeleteStreamParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    let request = v1::ChangeStreamRequest { compact: true, ..request_for(&name, params.stream_id) };
    carry_out(&context, operations_of_change(request)?, &headers, params.timeout).await
}

/// The position of a consumer.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = Consumer))]
pub(crate) struct ConsumerJson {
    #[serde(flatten)]
    position: v1::ConsumerInfo,
    /// The id of the stream.
    stream_id: u64,
}

/// Get the position of a consumer
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getPosition",
    params(GetParams),
    responses((status = 200, description = "The stored position.", body = ConsumerJson)),
))]
pub(crate) async fn position(
    context: Context,
    name: StreamName,
    ConsumerInPath(consumer): ConsumerInPath,
    params: Params<GetParams>,
    _: NoBody,
) -> Result<Json<ConsumerJson>, Problem> {
    let Reserved(stream, _taken) = describe(context, name, params, NoBody).await?;
    let found = stream.consumers.into_iter().find(|stored| stored.name == consumer.as_str());
    let position = found.ok_or_else(|| {
        let why = format!("stream {}: the consumer {consumer} has no position", stream.name);
        ApiError::new(Reason::NotFound, why).with_stream(&stream.name, Some(consumer.as_str()))
    })?;
    Ok(Json(ConsumerJson { position, stream_id: stream.id }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct StoreParams {
    /// The next record that the consumer reads.
    #[serde(deserialize_with = "params::number")]
    #[cfg_attr(test, param(value_type = u64))]
    next_seq: Option<u64>,
    /// The request fails unless this position is stored now. 0 stands for none.
    #[serde(default, deserialize_with = "params::number")]
    expect_seq: Option<u64>,
    /// A text of up to 255 bytes that is stored with the position.
    #[serde(default, deserialize_with = "params::text")]
    note: Option<String>,
    /// The `purged_seq` of the first page that the consumer has read since it resumed. The default is the present one.
    #[serde(default, deserialize_with = "params::number")]
    purged_seq: Option<u64>,
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Store the position of a consumer
#[cfg_attr(test, utoipa::path(
    put, path = "", operation_id = "storePosition",
    params(StoreParams),
    responses((status = 200, description = "The position is committed.", body = Changed)),
))]
pub(crate) async fn store_position(
    context: Context,
    StreamName(name): StreamName,
    ConsumerInPath(consumer): ConsumerInPath,
    Params(params): Params<StoreParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    let operation = operation_of_position(v1::PositionChange {
        stream: name.to_string(),
        consumer: consumer.to_string(),
        next_seq: params.next_seq,
        expect_seq: params.expect_seq,
        note: params.note.unwrap_or_default(),
        purged_seq: params.purged_seq,
        force: false,
        stream_id: params.stream_id,
    })?;
    context.allow_group(consumer.as_str())?;
    context.refuse_members(consumer, &name.name, context.deadline(params.timeout)).await?;
    carry_out(&context, vec![operation], &headers, params.timeout).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ForgetParams {
    /// The request fails unless this position is stored now.
    #[serde(default, deserialize_with = "params::number")]
    expect_seq: Option<u64>,
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Delete the position of a consumer
#[cfg_attr(test, utoipa::path(
    delete, path = "", operation_id = "deletePosition",
    params(ForgetParams),
    responses((status = 200, description = "The consumer has no position.", body = Changed)),
))]
pub(crate) async fn delete_position(
    context: Context,
    name: StreamName,
    consumer: ConsumerInPath,
    Params(ForgetParams { expect_seq, stream_id, timeout }): Params<ForgetParams>,
    headers: HeaderMap,
    _: NoBody,
) -> Result<Json<Changed>, Problem> {
    let params = StoreParams {
        next_seq: None,
        expect_seq,
        note: None,
        purged_seq: None,
        stream_id,
        timeout,
    };
    store_position(context, name, consumer, Params(params), headers, NoBody).await
}
