//! The HTTP API: its routes, and the answer to a request that has none.
//!
//! `path`, `params`, `headers` and `body` turn a whole request into types before a handler acts on it. A part that
//! they cannot read is an error, never a default. The other modules have the handlers.

pub(super) mod append;
pub(super) mod body;
pub(super) mod cluster;
pub(super) mod headers;
pub(super) mod params;
pub(super) mod path;
mod problem;
pub(super) mod records;
pub(super) mod streams;
#[cfg(test)]
mod tests;
pub(super) mod warnings;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use tercet_client::{ApiError, Reason, to_status};

use super::{Context, compat, xmlrpc};
use crate::page;
pub(super) use problem::{Problem, status_of};

pub(super) fn router(context: Context) -> Router {
    let records = get(records::read).post(records::submit).delete(records::trim);
    let stream = get(streams::describe)
        .put(streams::create)
        .patch(streams::configure)
        .delete(streams::delete);
    let position =
        get(streams::position).put(streams::store_position).delete(streams::delete_position);
    Router::new()
        .route("/", get(page::file).post(xmlrpc::call))
        .route("/RPC2", post(xmlrpc::call))
        .route("/openapi.json", get(cluster::openapi))
        .route("/v1/records", records.clone())
        .route("/v1/streams", get(streams::list))
        .route("/v1/streams/{name}", stream)
        .route("/v1/streams/{name}/records", records)
        .route("/v1/streams/{name}/consumers/{consumer}", position)
        .route("/v1/append", post(append::append))
        .route("/v1/tail", get(records::tail))
        .route("/v1/members", get(cluster::members).post(cluster::change_member))
        .route("/v1/transfer", post(cluster::transfer))
        .route("/v1/revoke", post(cluster::revoke))
        .route("/v1/watch", get(cluster::watch_all))
        .route("/v1/events", get(compat::events))
        .route_layer(from_fn(complete))
        .with_state(context.clone())
        .merge(router_for_operators(context))
}

/// Returns the routes that operators need when something is wrong.
pub(super) fn router_for_operators(context: Context) -> Router {
    Router::new()
        .route("/livez", get(cluster::live))
        .route("/readyz", get(cluster::ready))
        .route("/metrics", get(cluster::metrics))
        .route("/v1/status", get(cluster::status))
        .route("/v1/explain", get(cluster::explain))
        .route_layer(from_fn(warnings::run))
        .with_state(context)
}

/// Runs a handler, and adds the warnings and the target of a redirect to its answer.
async fn complete(request: Request, handler: Next) -> Response {
    let uri = request.uri().clone();
    problem::locate(&uri, warnings::run(request, handler).await)
}

/// Returns whether a request uses gRPC or gRPC-Web.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    kind.starts_with(b"application/grpc")
}

/// Refuses a request on a connection beyond the limit that is not for operators.
pub(super) async fn full(headers: HeaderMap) -> Response {
    let why = "too many clients are connected (limits.connections): try again later";
    let mut error = ApiError::new(Reason::Overloaded, why);
    error.retry_after_ms = Some(1000);
    if is_grpc(&headers) {
        to_status(&error).into_http()
    } else {
        Problem::from(error).into_response()
    }
}

/// Answers a request for a file of the page.
pub(super) async fn file(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let reads = matches!(method, Method::GET | Method::HEAD) && !is_grpc(&headers);
    let found = page::find(uri.path()).filter(|_| reads);
    found.unwrap_or_else(|| nothing(&method, uri.path(), &headers))
}

/// Answers a request that has no handler, in the protocol of the request.
pub(super) fn nothing(method: &Method, path: &str, headers: &HeaderMap) -> Response {
    if is_grpc(headers) {
        return tonic::Status::unimplemented(format!("{path} is unknown")).into_http();
    }
    let why = format!("there is no {method} {path}: see /openapi.json");
    Problem::with_status(invalid(why), StatusCode::NOT_FOUND).into_response()
}

/// Returns an answer that goes on for as long as its body does.
pub(crate) fn streamed(content_type: &'static str, body: Body) -> Response {
    // By default, nginx would hold the bytes back until its buffer is full.
    let headers = [
        ("content-type", content_type),
        ("cache-control", "no-cache"),
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}

pub(super) fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(Reason::Invalid, why)
}

/// Returns a part of a request for an error message: in quotes, short, and on one line.
pub(crate) fn quoted(text: &str) -> String {
    let end = text.char_indices().nth(80).map_or(text.len(), |(end, _)| end);
    format!("\"{}{}\"", tercet_text::visible(&text[..end]), if end < text.len() { "…" } else { "" })
}
