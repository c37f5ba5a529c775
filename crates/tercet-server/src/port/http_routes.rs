//! The routes of HTTP. Each is one row: its method and path, its handler, the right that it needs,
//! and its errors. The router, the check of rights and `openapi.json` are all made from these rows.
//!
//! | right | the client needs |
//! | --- | --- |
//! | `NOTHING` | no token or certificate |
//! | `NAME` | a valid token or certificate. If it needs a right, too, the handler checks that. |
//! | `READ`, `MONITOR`, `OPERATE` | that right for the whole cluster |
//! | `…_STREAM` | that right for the stream in the path, or else for `default` |
//! | `…_ANY`, `READ_OR_APPEND` | that right for some stream. The handler checks which. |
//!
//! The errors serve only `openapi.json`. `list`, `reading`, `change` and `operation` stand for the
//! errors that such routes share, and `only` for none. `or_invalid` adds a status for `INVALID`.

use axum::Router;
use axum::routing::{MethodFilter, MethodRouter, on};
#[cfg(test)]
use tercet_client::Reason::*;

use super::access::{
    APPEND_ANY, APPEND_STREAM, MONITOR, NAME, NOTHING, OPERATE, OPERATE_ANY, OPERATE_STREAM, READ,
    READ_ANY, READ_OR_APPEND, READ_STREAM, Requirement,
};
#[cfg(test)]
use super::openapi::errors::{
    RouteErrors, change, change_of_queue, list, only, operation, reading,
};
use crate::http::{
    append, cluster, diagnostics, groups, node_events, queues, records, streams, topic_pages,
    topics, trim, web_ui,
};
use crate::service::Context;
use crate::xmlrpc;

pub(super) struct HttpRoute {
    pub(super) method: &'static str,
    /// `{…}` stands for one part of a path.
    pub(super) path: &'static str,
    handler: fn() -> MethodRouter<Context>,
    pub(super) need: Requirement,
    /// Only the tests make `openapi.json`, so that the program is built without its generator.
    #[cfg(test)]
    pub(super) errors: fn() -> RouteErrors,
    /// Returns what the handler's comment and types say, as a document with one operation.
    #[cfg(test)]
    pub(super) describe: fn() -> utoipa::openapi::OpenApi,
}

macro_rules! routes {
    ($($method:ident $path:literal => $module:ident::$handler:ident, $need:expr, $errors:expr;)*) => {
        &[$(HttpRoute {
            method: stringify!($method),
            path: $path,
            handler: || on(MethodFilter::$method, $module::$handler),
            need: $need,
            #[cfg(test)]
            errors: || $errors,
            #[cfg(test)]
            describe: || {
                #[derive(utoipa::OpenApi)]
                #[openapi(paths($module::$handler))]
                struct Description;
                <Description as utoipa::OpenApi>::openapi()
            },
        }),*]
    };
}

/// The routes that operators need when something is wrong. They also serve the connections beyond
/// `limits.connections`.
pub(super) const FOR_OPERATORS: &[HttpRoute] = routes! {
    GET "/livez" => cluster::live, NOTHING, only([]);
    GET "/leaderz" => cluster::leader, NOTHING, only([]);
    GET "/readyz" => cluster::ready, NOTHING, only([]);
    GET "/metrics" => cluster::metrics, MONITOR, only([]);
    GET "/v1/status" => cluster::status, MONITOR, only([]);
    GET "/v1/explain" => cluster::explain, MONITOR, only([]);
};

const FOR_CLIENTS: &[HttpRoute] = routes! {
    GET "/" => web_ui::file, NAME, only([]);
    // XML-RPC: each of its methods has its right.
    POST "/" => xmlrpc::call, NAME, only([TooLarge]).or_invalid(415);
    POST "/RPC2" => xmlrpc::call, NAME, only([TooLarge]).or_invalid(415);
    GET "/openapi.json" => cluster::openapi, READ_ANY, only([]);

    GET "/v1/records" => records::read, READ_STREAM,
        only([NotLeader, Deadline, Future, Trimmed, Repairing]).or_invalid(406);
    POST "/v1/records" => records::submit, APPEND_STREAM,
        change([Conflict, KeyReused, KeyExpired, TooLarge]).or_invalid(415);
    DELETE "/v1/records" => trim::trim, OPERATE_STREAM, change([Future, StillNeeded]);
    GET "/v1/tail" => records::tail, READ_STREAM, only([NotLeader, Deadline]);
    POST "/v1/append" => append::append, NAME,
        operation([Conflict, Future, TooLarge, TooMany, Partitioned, StillNeeded]).or_invalid(415);

    GET "/v1/streams" => streams::list, READ_ANY, list();
    GET "/v1/streams/{name}" => streams::describe, READ_STREAM, reading([Partitioned]);
    PUT "/v1/streams/{name}" => streams::create, OPERATE_STREAM, operation([Exists, TooMany]);
    PATCH "/v1/streams/{name}" => streams::configure, OPERATE_STREAM,
        operation([Conflict, TooMany, StillNeeded]);
    DELETE "/v1/streams/{name}" => streams::delete, OPERATE_STREAM, operation([]);
    POST "/v1/streams/{name}/compact" => streams::compact, OPERATE_STREAM, operation([TooMany]);
    GET "/v1/streams/{name}/records" => records::read, READ_STREAM,
        reading([Recreated, Future, Trimmed, Partitioned]).or_invalid(406);
    POST "/v1/streams/{name}/records" => records::submit, APPEND_STREAM,
        operation([Conflict, TooLarge, TooMany, Partitioned]).or_invalid(415);
    DELETE "/v1/streams/{name}/records" => trim::trim, OPERATE_STREAM,
        operation([Partitioned, Future, StillNeeded]);
    GET "/v1/streams/{name}/consumers/{consumer}" => streams::position, READ_STREAM,
        reading([Partitioned]);
    PUT "/v1/streams/{name}/consumers/{consumer}" => streams::store_position, READ_STREAM,
        operation([Conflict, Future, TooLarge, TooMany, Partitioned]);
    DELETE "/v1/streams/{name}/consumers/{consumer}" => streams::delete_position, READ_STREAM,
        operation([Partitioned, Conflict]);

    GET "/v1/topics" => topics::list, READ_ANY, list();
    GET "/v1/topics/{topic}" => topics::describe, READ_ANY, reading([]);
    POST "/v1/topics/{topic}/read" => topic_pages::read, READ_ANY,
        reading([Recreated, Future, Trimmed, TooLarge]).or_invalid(406).or_invalid(415);
    GET "/v1/topics/{topic}/search" => diagnostics::search, READ_ANY, reading([Recreated]);
    GET "/v1/topics/{topic}/partitions" => topics::count_partitions, READ_OR_APPEND,
        only([Deadline, Repairing]);
    POST "/v1/topics/{topic}/partitions" => topics::ensure_partitions, APPEND_ANY,
        operation([TooMany]);
    GET "/v1/clients" => diagnostics::clients, READ_ANY, only([]);

    GET "/v1/groups" => groups::list, READ_ANY, list();
    GET "/v1/groups/{group}" => groups::describe, READ_ANY, reading([]);
    DELETE "/v1/groups/{group}" => groups::delete, OPERATE_ANY,
        change([UpgradeNeeded, NotFound, Repairing, Conflict, Recreated]);
    POST "/v1/groups/{group}/reset" => groups::reset, OPERATE_ANY,
        change([UpgradeNeeded, NotFound, Repairing, Conflict, Recreated, TooMany]);

    GET "/v1/queues" => queues::list, READ_ANY, list();
    GET "/v1/queues/{queue}" => queues::describe, READ_ANY, reading([]);
    PUT "/v1/queues/{queue}" => queues::create, OPERATE_ANY, change_of_queue();
    PATCH "/v1/queues/{queue}" => queues::configure, OPERATE_ANY, change_of_queue();
    DELETE "/v1/queues/{queue}" => queues::delete, OPERATE_ANY, change_of_queue();
    POST "/v1/queues/{queue}/reset" => queues::reset, OPERATE_ANY, change_of_queue();
    POST "/v1/queues/{queue}/retry" => queues::retry, OPERATE_ANY, change_of_queue();
    POST "/v1/queues/{queue}/acquire" => queues::acquire, READ_ANY, operation([]);
    POST "/v1/queues/{queue}/ack" => append::acknowledge, READ_ANY,
        operation([Conflict, TooLarge]).or_invalid(415);

    GET "/v1/permissions" => cluster::permissions, NAME, only([]);
    GET "/v1/about" => cluster::about, NAME, only([]);
    GET "/v1/members" => cluster::members, MONITOR, only([]);
    POST "/v1/members" => cluster::change_member, OPERATE, change([
        SlotTaken, AddressTaken, TooMany, NotAMember, StillAlive, LastVoter, ChangePending,
        NoQuorumAfter,
    ]);
    POST "/v1/transfer" => cluster::transfer, OPERATE, only([NotLeader, Deadline]);
    POST "/v1/revoke" => cluster::revoke, OPERATE, change([]);
    GET "/v1/watch" => cluster::watch_all, READ, only([]);
    GET "/v1/events" => node_events::events, READ, only([]);
};

pub(super) fn all() -> impl Iterator<Item = &'static HttpRoute> + Clone {
    FOR_CLIENTS.iter().chain(FOR_OPERATORS)
}

pub(super) fn router(
    routes: impl Iterator<Item = &'static HttpRoute>,
    context: &Context,
) -> Router {
    let mut router = Router::new();
    for route in routes {
        router = router.route(route.path, (route.handler)());
    }
    router.with_state(context.clone())
}
