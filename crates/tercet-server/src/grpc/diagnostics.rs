//! The gRPC service `tercet.v1.Diagnostics`.

use axum::Router;
use tercet_client::v1;
use tercet_streams::Name;

use super::calls::{CallResult, GrpcCall, description, method};
use super::streams::record_message;
use crate::command::Reserved;
use crate::service::Context;
use crate::service::read::search::StepResult;

pub(super) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/tercet.v1.Diagnostics/Search", method(context, search))
        .route("/tercet.v1.Diagnostics/ListClients", method(context, list_clients))
}

async fn search(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    let Reserved(step, taken) = call.context.search(request, call.deadline()).await?;
    let StepResult { matches, cursor, searched, total, held_back } = step;
    let message = |(stream, record): (Name, _)| v1::SearchMatch {
        partition: stream.split().1,
        stream: stream.to_string(),
        record: Some(record_message(record)),
    };
    let matches = matches.into_iter().map(message).collect();
    let finished = cursor.is_none();
    let cursor = cursor.unwrap_or_default();
    let response = v1::SearchResponse { matches, finished, cursor, searched, total, held_back };
    description(Reserved(response, taken))
}

async fn list_clients(mut call: GrpcCall) -> CallResult {
    let request = call.request().await?;
    description(call.context.clients(request, call.deadline()).await?)
}
