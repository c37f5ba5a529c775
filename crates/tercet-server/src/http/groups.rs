//! The handlers for groups. The comments and types are the source of `openapi.json`.

use std::time::Duration;

use axum::Json;
use serde::Deserialize;
use tercet_client::v1;
use tercet_client::v1::reset_group_request::To;

use super::params::{self, NoBody, Params};
use super::path::Named;
use super::records::Consistency;
use super::streams::GetParams;
use crate::command::steps::group_name;
use crate::command::{ListOrder, Reserved, invalid};
use crate::net::Problem;
use crate::service::Context;

#[derive(Deserialize, Default)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum GroupSort {
    #[default]
    Name,
    Lag,
    Age,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ListGroupsParams {
    /// Only names that begin with this.
    #[serde(default, deserialize_with = "params::text")]
    prefix: Option<String>,
    /// Only names after this one.
    #[serde(default, deserialize_with = "params::text")]
    after: Option<String>,
    /// Only groups that have an offset in this topic, or a member that subscribes to it.
    #[serde(default, deserialize_with = "params::text")]
    topic: Option<String>,
    /// Only names that contain this, in any case.
    #[serde(default, deserialize_with = "params::text")]
    contains: Option<String>,
    /// The order. The greatest or the oldest lags come first, and equal ones by name.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    sort: GroupSort,
    /// Leaves out so many at the beginning.
    #[serde(default, deserialize_with = "params::number")]
    skip: Option<u64>,
    /// The most groups. The default, also for 0, is 1000, which is the most.
    #[serde(default, deserialize_with = "params::number")]
    limit: Option<u64>,
    /// `local` returns what this node has applied, and needs no leader.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    consistency: Consistency,
}

/// List the groups
///
/// The list has Kafka's consumer groups and all other consumers that the client may see.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listGroups", params(ListGroupsParams),
    responses((status = 200, description = "A part of the list.", body = v1::ListGroupsResponse)),
))]
pub(crate) async fn list(
    context: Context,
    Params(params): Params<ListGroupsParams>,
    _: NoBody,
) -> Result<Reserved<v1::ListGroupsResponse>, Problem> {
    let order = match params.sort {
        GroupSort::Name => ListOrder::Name,
        GroupSort::Lag => ListOrder::Records,
        GroupSort::Age => ListOrder::Age,
    };
    let listing =
        params::listing(params.contains.as_deref(), params.skip, order, params.after.as_deref())?;
    let request = v1::ListGroupsRequest {
        prefix: params.prefix.unwrap_or_default(),
        after: params.after,
        limit: params::saturated(params.limit.unwrap_or(0)),
        consistency: v1::Consistency::from(params.consistency).into(),
        topic: params.topic,
    };
    Ok(context.groups(request, listing, context.deadline(None)).await?)
}

/// Describe a group
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getGroup", params(GetParams),
    responses((status = 200, description = "The group with its members and offsets.", body = v1::GroupInfo)),
))]
pub(crate) async fn describe(
    context: Context,
    Named(name): Named,
    Params(params): Params<GetParams>,
    _: NoBody,
) -> Result<Reserved<v1::GroupInfo>, Problem> {
    let name = group_name(&name)?;
    let deadline = context.deadline(None);
    Ok(context.group(name, params.is_linearizable(), deadline).await?)
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum End {
    First,
    End,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct ResetGroupParams {
    /// Moves to the first record that is kept, or to the end.
    #[serde(default, deserialize_with = "some")]
    #[cfg_attr(test, param(inline))]
    to: Option<End>,
    /// Moves to the first record whose time is this or later: RFC 3339, a date, or milliseconds since 1970.
    #[serde(default, deserialize_with = "params::exact_time")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "2026-12-24T18:00:00Z"))]
    since: Option<u64>,
    /// The topic. The default is all in which the group has an offset.
    #[serde(default, deserialize_with = "params::text")]
    topic: Option<String>,
    /// With `topic`: the one partition in which `next_seq` or `skip` moves the group.
    #[serde(default, deserialize_with = "params::number")]
    partition: Option<u64>,
    /// Moves to this record.
    #[serde(default, deserialize_with = "params::number")]
    next_seq: Option<u64>,
    /// Moves past this record. The request fails unless that is the next one that the group would read, or the
    /// group is just past it.
    #[serde(default, deserialize_with = "params::number")]
    skip: Option<u64>,
    /// With `partition`: the request fails unless its stream has this id.
    #[serde(default, deserialize_with = "params::number")]
    stream_id: Option<u64>,
    /// Changes nothing, and only says what would move.
    #[serde(default, deserialize_with = "params::bare_flag")]
    #[cfg_attr(test, param(required = false))]
    dry_run: bool,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

pub(super) fn some<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<End>, D::Error> {
    End::deserialize(from).map(Some)
}

/// Reset a group
///
/// It moves the offsets in all partitions or in one, unless the group has members. It is safe to repeat.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "resetGroup", params(ResetGroupParams),
    responses((status = 200, description = "The offsets are committed.", body = v1::ResetGroupResponse)),
))]
pub(crate) async fn reset(
    context: Context,
    Named(group): Named,
    Params(params): Params<ResetGroupParams>,
    _: NoBody,
) -> Result<Json<v1::ResetGroupResponse>, Problem> {
    let ResetGroupParams {
        to,
        since,
        topic,
        partition,
        next_seq,
        skip,
        stream_id,
        dry_run,
        timeout,
    } = params;
    if stream_id.is_some() && partition.is_none() {
        return Err(invalid("stream_id is that of one partition: name that").into());
    }
    let mut request = v1::ResetGroupRequest {
        group,
        topic,
        to: None,
        dry_run,
        record: None,
        skip: skip.is_some(),
    };
    match (to, since, partition, next_seq, skip) {
        (Some(End::First), None, None, None, None) => request.to = Some(To::First(true)),
        (Some(End::End), None, None, None, None) => request.to = Some(To::End(true)),
        (None, Some(time_ms), None, None, None) => request.to = Some(To::SinceMs(time_ms)),
        (None, None, Some(partition), Some(seq), None)
        | (None, None, Some(partition), None, Some(seq)) => {
            let partition = params::saturated(partition);
            request.record = Some(v1::PartitionSeq { partition, seq, stream_id });
        }
        _ => {
            let why = "give one of to=first, to=end and since=TIME, or partition=N with one of \
                       next_seq=SEQ and skip=SEQ";
            return Err(invalid(why).into());
        }
    }
    Ok(Json(context.reset_group(request, context.deadline(timeout)).await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct DeleteGroupParams {
    /// The request fails unless the group has had no members and has stored no offset for this long.
    #[serde(default, deserialize_with = "params::duration_ms")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "7d"))]
    idle: Option<u64>,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Delete a group
///
/// Its offsets go with it. A group with members is not deleted.
#[cfg_attr(test, utoipa::path(
    delete, path = "", operation_id = "deleteGroup", params(DeleteGroupParams),
    responses((status = 200, description = "The deletion is committed.", body = v1::DeleteGroupResponse)),
))]
pub(crate) async fn delete(
    context: Context,
    Named(group): Named,
    Params(DeleteGroupParams { idle, timeout }): Params<DeleteGroupParams>,
    _: NoBody,
) -> Result<Json<v1::DeleteGroupResponse>, Problem> {
    let request = v1::DeleteGroupRequest { group, idle_ms: idle.unwrap_or(0) };
    Ok(Json(context.delete_group(request, context.deadline(timeout)).await?))
}
