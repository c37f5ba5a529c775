//! The gRPC service `tercet.v1.Groups`.

use axum::Router;
use tercet_client::v1;

use super::calls::{CallResult, GrpcCall, answer, description, method};
use crate::command::Listing;
use crate::command::steps::{group_name, name_of};
use crate::service::Context;
use crate::service::write::intake::is_linearizable;

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Groups/ListGroups", method(context, list))
        .route("/tercet.v1.Groups/GetGroup", method(context, describe))
        .route("/tercet.v1.Groups/ResetGroup", method(context, reset))
        .route("/tercet.v1.Groups/DeleteGroup", method(context, delete))
        .route("/tercet.v1.Groups/CountPartitions", method(context, count_partitions))
}

async fn list(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    description(call.context.groups(request, Listing::default(), call.deadline()).await?)
}

async fn describe(mut call: GrpcCall) -> CallResult {
    let request: v1::GetGroupRequest = call.request().await?;
    let name = group_name(&request.group)?;
    let linearizable = is_linearizable(request.consistency)?;
    description(call.context.group(name, linearizable, call.deadline()).await?)
}

async fn reset(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    answer(call.context.reset_group(request, call.deadline()).await?)
}

async fn delete(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    answer(call.context.delete_group(request, call.deadline()).await?)
}

async fn count_partitions(mut call: GrpcCall) -> CallResult {
    let request: v1::CountPartitionsRequest = call.request().await?;
    let topic = name_of("topic", &request.topic)?;
    let linearizable = false;
    let ids = call.context.partition_ids(topic, linearizable, call.deadline()).await?;
    let partitions = ids.len().try_into().expect("a topic has few partitions");
    let cluster_version = call.context.node.condition.borrow().version;
    answer(v1::CountPartitionsResponse { partitions, cluster_version })
}
