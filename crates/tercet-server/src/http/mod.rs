//! The routes of the HTTP/JSON API.
//!
//! `path`, `params` and `format` turn a request into types before a handler acts on it. A part that they
//! cannot read is an error, never a default: `?limt=5` is refused. The other modules have the handlers.

pub(crate) mod append;
pub(crate) mod cluster;
pub(crate) mod diagnostics;
mod event_id;
pub(crate) mod events;
mod format;
pub(crate) mod groups;
pub(crate) mod json;
mod lines;
pub(crate) mod node_events;
mod params;
pub(crate) mod path;
mod queue_metrics;
pub(crate) mod queues;
pub(crate) mod records;
mod stream_metrics;
pub(crate) mod streams;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
pub(crate) mod trim;
pub(crate) mod web_ui;

use axum::Router;
use axum::routing::{MethodRouter, get, post};

use crate::service::Context;

/// Returns all routes. `xmlrpc` takes the posts to `/` and `/RPC2`.
pub(crate) fn router(context: Context, xmlrpc: MethodRouter<Context>) -> Router {
    let records = get(records::read).post(records::submit).delete(trim::trim);
    let stream = get(streams::describe)
        .put(streams::create)
        .patch(streams::configure)
        .delete(streams::delete);
    let position =
        get(streams::position).put(streams::store_position).delete(streams::delete_position);
    Router::new()
        .route("/", get(web_ui::file).merge(xmlrpc.clone()))
        .route("/RPC2", xmlrpc)
        .route("/openapi.json", get(cluster::openapi))
        .route("/v1/records", records.clone())
        .route("/v1/streams", get(streams::list))
        .route("/v1/streams/{name}", stream)
        .route("/v1/streams/{name}/compact", post(streams::compact))
        .route("/v1/streams/{name}/records", records)
        .route("/v1/streams/{name}/consumers/{consumer}", position)
        .route("/v1/append", post(append::append))
        .route("/v1/topics", get(topics::list))
        .route("/v1/topics/{topic}", get(topics::describe))
        .route("/v1/topics/{topic}/search", get(diagnostics::search))
        .route(
            "/v1/topics/{topic}/partitions",
            get(topics::count_partitions).post(topics::ensure_partitions),
        )
        .route("/v1/clients", get(diagnostics::clients))
        .route("/v1/groups", get(groups::list))
        .route("/v1/groups/{group}", get(groups::describe).delete(groups::delete))
        .route("/v1/groups/{group}/reset", post(groups::reset))
        .route("/v1/queues", get(queues::list))
        .route(
            "/v1/queues/{queue}",
            get(queues::describe)
                .put(queues::create)
                .patch(queues::configure)
                .delete(queues::delete),
        )
        .route("/v1/queues/{queue}/acquire", post(queues::acquire))
        .route("/v1/queues/{queue}/ack", post(append::acknowledge))
        .route("/v1/queues/{queue}/reset", post(queues::reset))
        .route("/v1/queues/{queue}/retry", post(queues::retry))
        .route("/v1/permissions", get(cluster::permissions))
        .route("/v1/about", get(cluster::about))
        .route("/v1/tail", get(records::tail))
        .route("/v1/members", get(cluster::members).post(cluster::change_member))
        .route("/v1/transfer", post(cluster::transfer))
        .route("/v1/revoke", post(cluster::revoke))
        .route("/v1/watch", get(cluster::watch_all))
        .route("/v1/events", get(node_events::events))
        .with_state(context.clone())
        .merge(router_for_operators(context))
}

/// Returns the routes that operators need when something is wrong.
pub(crate) fn router_for_operators(context: Context) -> Router {
    Router::new()
        .route("/livez", get(cluster::live))
        .route("/leaderz", get(cluster::leader))
        .route("/readyz", get(cluster::ready))
        .route("/metrics", get(cluster::metrics))
        .route("/v1/status", get(cluster::status))
        .route("/v1/explain", get(cluster::explain))
        .with_state(context)
}
