//! The handlers that show topics. A topic is changed through its first partition, in `streams`.

use super::params::{NoBody, Params};
use super::path::Named;
use super::streams::{GetParams, ListParams};
use crate::command::Reserved;
use crate::command::steps::name_of;
use crate::net::Problem;
use crate::service::Context;
use crate::service::topics::{Topic, Topics};

/// List the topics
///
/// A topic is a stream with its further partitions. The list has those that the client may read, in the order
/// of their names.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/topics", operation_id = "listTopics", params(ListParams),
    responses((status = 200, description = "A part of the list.", body = Topics)),
))]
pub(crate) async fn list(
    context: Context,
    Params(params): Params<ListParams>,
    _: NoBody,
) -> Result<Reserved<Topics>, Problem> {
    Ok(context.topics(params.into(), context.deadline(None)).await?)
}

/// Describe a topic
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/topics/{topic}", operation_id = "getTopic", params(GetParams),
    responses((status = 200, description = "The topic with its partitions.", body = Topic)),
))]
pub(crate) async fn describe(
    context: Context,
    Named(name): Named,
    Params(params): Params<GetParams>,
    _: NoBody,
) -> Result<Reserved<Topic>, Problem> {
    let (name, deadline) = (name_of("topic", &name)?, context.deadline(None));
    Ok(context.topic(name, params.is_linearizable(), deadline).await?)
}
