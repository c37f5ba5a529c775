//! The gRPC services, one in each file. A handler translates, and leaves the rest to
//! [`crate::service`]:
//!
//! ```text
//!  Log.Submit ─► calls.rs ─► Request ─► service ─► Submitted or ApiError ─► response or Status
//! ```
//! `Log`, `Streams`, `Groups`, `Queues`, `Diagnostics`, `Admin`, `Imports` and `Transactions` carry
//! records or long lists, so they are framed within the memory budget (`calls.rs`). The others use
//! tonic's generated servers.

mod admin;
mod calls;
mod cluster;
mod diagnostics;
mod groups;
mod imports;
#[cfg(feature = "lab")]
mod lab;
mod log;
mod pipeline;
mod queues;
mod streams;
mod transactions;

use std::pin::Pin;
use std::time::Duration;

use axum::http::HeaderMap;
use tercet_client::v1::cluster_server::ClusterServer;
use tercet_client::{ApiError, from_status, to_status, v1};
use tokio_stream::Stream;
use tonic::Status;
use tonic::service::Routes;
use tonic_reflection::server::Builder as Reflection;

use crate::command::invalid;
use crate::service::Context;

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[allow(clippy::needless_pass_by_value, reason = "as map_err wants it")]
fn status(error: ApiError) -> Status {
    to_status(&error)
}

/// Returns how long the node may take to answer: the client's timeout, less some time for the
/// answer to reach the client. If the client gave up first, it would not learn the outcome.
fn timeout_of(metadata: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(text) = metadata.get("grpc-timeout") else { return Ok(None) };
    let given = text.to_str().ok().and_then(duration_of).ok_or_else(|| {
        status(invalid("the header grpc-timeout is a number with a unit, such as 500m"))
    })?;
    Ok(Some(given - (given / 10).min(Duration::from_millis(100))))
}

/// Parses a duration as gRPC writes it.
fn duration_of(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.saturating_mul(3600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Gives a reason and an outcome to the status with which the library refuses a message that is too
/// long.
pub(crate) fn explain_refusal(response: axum::response::Response) -> axum::response::Response {
    let headers = response.headers();
    // 11 is `OUT_OF_RANGE`. The library's own refusal has no details, unlike those of Tercet.
    if headers.get("grpc-status").is_none_or(|code| code != "11") {
        return response;
    }
    match Status::from_header_map(headers).filter(|refusal| refusal.details().is_empty()) {
        Some(refusal) => status(from_status(&refusal)).into_http(),
        None => response,
    }
}

/// The gRPC services of every node, besides reflection.
const SERVICES: [&str; 12] = [
    "tercet.v1.Log",
    "tercet.v1.Streams",
    "tercet.v1.Groups",
    "tercet.v1.Queues",
    "tercet.v1.Diagnostics",
    "tercet.v1.Cluster",
    "tercet.v1.Setup",
    "tercet.v1.Admin",
    "tercet.v1.Transactions",
    "tercet.v1.Imports",
    "tercet.v1.Storage",
    "grpc.health.v1.Health",
];

/// The routes of the gRPC services.
pub(crate) struct GrpcRouters {
    pub(crate) for_all: axum::Router,
    /// Only those that operators need when something is wrong.
    pub(crate) for_operators: axum::Router,
}

/// Returns the routes of all services, and starts the task that reports the node's health.
pub(crate) fn routers(context: &Context) -> std::io::Result<GrpcRouters> {
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(cluster::report_health(reporter, context.node.clone()));
    let cluster = ClusterServer::new(cluster::ClusterService(context.clone()));
    let for_operators =
        Routes::new(cluster.max_decoding_message_size(64 << 10)).add_service(health);
    let other = std::io::Error::other;
    let routes = for_operators.clone();
    #[cfg(feature = "lab")]
    let routes = lab::add_service(routes, context);
    let for_all = routes
        .add_service(reflection(context, "v1").build_v1().map_err(other)?)
        .add_service(reflection(context, "v1alpha").build_v1alpha().map_err(other)?)
        .into_axum_router()
        .merge(log::routes(context))
        .merge(streams::routes(context))
        .merge(groups::routes(context))
        .merge(queues::routes(context))
        .merge(diagnostics::routes(context))
        .merge(imports::routes(context))
        .merge(admin::routes(context))
        .merge(transactions::routes(context));
    Ok(GrpcRouters { for_all, for_operators: for_operators.into_axum_router() })
}

/// Prepares one version of the reflection service. It names each service, because the schema also
/// has some that this node does not offer.
#[cfg_attr(not(feature = "lab"), allow(unused_variables, reason = "only the lab needs it"))]
fn reflection(context: &Context, version: &str) -> Reflection<'static> {
    let mut builder = Reflection::configure();
    for service in SERVICES {
        builder = builder.with_service_name(service);
    }
    #[cfg(feature = "lab")]
    if context.node.lab.is_some() {
        builder = builder.with_service_name("tercet.v1.Lab");
    }
    builder
        .with_service_name(format!("grpc.reflection.{version}.ServerReflection"))
        .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}
