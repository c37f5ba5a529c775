//! The handlers that show topics. A topic is changed through its first partition, in `streams`.

use std::time::Duration;

use axum::Json;
use serde::{Deserialize, Serialize};
use tercet_client::v1;

use super::params::{self, NoBody, NoParams, Params};
use super::path::Named;
use super::records::Consistency;
use super::streams::GetParams;
use crate::command::steps::name_of;
use crate::command::{ListOrder, Reserved};
use crate::net::Problem;
use crate::service::Context;
use crate::service::topics::{Topic, Topics};

#[derive(Deserialize, Default)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum TopicSort {
    #[default]
    Name,
    Bytes,
    Records,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ListTopicsParams {
    /// Only names that begin with this.
    #[serde(default, deserialize_with = "params::text")]
    prefix: Option<String>,
    /// Only names after this one.
    #[serde(default, deserialize_with = "params::text")]
    after: Option<String>,
    /// Only names that contain this, in any case.
    #[serde(default, deserialize_with = "params::text")]
    contains: Option<String>,
    /// The order. The largest topics come first, and equal ones by name.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    sort: TopicSort,
    /// Leaves out so many at the beginning.
    #[serde(default, deserialize_with = "params::number")]
    skip: Option<u64>,
    /// The most in one answer. The default, also for 0, is 1000, which is the most.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

/// List the topics
///
/// A topic is a stream with its further partitions. The list has those that the client may read.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listTopics", params(ListTopicsParams),
    responses((status = 200, description = "A part of the list.", body = Topics)),
))]
pub(crate) async fn list(
    context: Context,
    Params(params): Params<ListTopicsParams>,
    _: NoBody,
) -> Result<Reserved<Topics>, Problem> {
    let order = match params.sort {
        TopicSort::Name => ListOrder::Name,
        TopicSort::Bytes => ListOrder::Bytes,
        TopicSort::Records => ListOrder::Records,
    };
    let listing =
        params::listing(params.contains.as_deref(), params.skip, order, params.after.as_deref())?;
    let request = v1::ListStreamsRequest {
        with_idle: false,
        prefix: params.prefix.unwrap_or_default(),
        after: params.after.unwrap_or_default(),
        limit: params::saturated(params.limit.unwrap_or(0)),
        consistency: v1::Consistency::from(params.consistency).into(),
    };
    Ok(context.topics(request, listing, context.deadline(None)).await?)
}

/// Describe a topic
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getTopic", params(GetParams),
    responses((status = 200, description = "The topic with its partitions.", body = Topic)),
))]
pub(crate) async fn describe(
    context: Context,
    Named(name): Named,
    Params(params): Params<GetParams>,
    _: NoBody,
) -> Result<Reserved<Topic>, Problem> {
    let name = name_of("topic", &name)?;
    let deadline = context.deadline(None);
    Ok(context.topic(name, params.is_linearizable(), deadline).await?)
}

/// The number of a topic's partitions.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct PartitionCount {
    /// It is 0 if there is no such topic.
    partitions: usize,
    /// The id of each. An append with its `stream_id` fails if the topic was created again meanwhile.
    stream_ids: Vec<u64>,
}

/// Count the partitions of a topic
///
/// The right to append to the topic is enough, so that a writer can choose the partition of a key.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "countPartitions",
    responses((status = 200, description = "A linearizable answer.", body = PartitionCount)),
))]
pub(crate) async fn count_partitions(
    context: Context,
    Named(name): Named,
    _: NoParams,
) -> Result<Json<PartitionCount>, Problem> {
    let name = name_of("topic", &name)?;
    let deadline = context.deadline(None);
    let linearizable = true;
    let stream_ids = context.partition_ids(name, linearizable, deadline).await?;
    Ok(Json(PartitionCount { partitions: stream_ids.len(), stream_ids }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct CreateParams {
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Create a topic unless it exists, and count its partitions
///
/// A new topic has one partition, as after its first append, and the right to append is enough. So a writer
/// knows the partitions before its first record, even if another client creates the topic at the same time.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "ensurePartitions", params(CreateParams),
    responses((status = 200, description = "A linearizable answer.", body = PartitionCount)),
))]
pub(crate) async fn ensure_partitions(
    context: Context,
    Named(name): Named,
    Params(params): Params<CreateParams>,
    _: NoBody,
) -> Result<Json<PartitionCount>, Problem> {
    let name = name_of("topic", &name)?;
    let deadline = context.deadline(params.timeout);
    context.create_for_append(name.clone(), deadline).await?;
    let linearizable = true;
    let stream_ids = context.partition_ids(name, linearizable, deadline).await?;
    Ok(Json(PartitionCount { partitions: stream_ids.len(), stream_ids }))
}
