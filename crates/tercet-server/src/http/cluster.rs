//! The handlers for operators: the state of the cluster, its members and its leader. Their comments
//! and types are the source of `openapi.json`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tercet_client::explain::NO_QUORUM;
use tercet_client::v1::change_member_request::Change;
use tercet_client::{ApiError, Outcome, Reason, v1};
use tercet_streams::Name;

use super::params::{self, NoBody, NoParams, Params};
use super::stream_metrics::StreamMetrics;
use crate::command::{Reserved, invalid, quoted};
use crate::history::is_kind;
use crate::metrics::Metrics;
use crate::net::response::holding;
use crate::net::{Problem, headers, watch};
use crate::security::{Right, Scope};
use crate::service::cluster::admin::{explained, member_request};
use crate::service::rights::Permissions;
use crate::service::{Context, NodeHandle};

/// Get the state of this node
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getStatus",
    responses((status = 200, description = "The state, also without a leader.", body = v1::StatusResponse)),
))]
pub(crate) async fn status(
    context: Context,
    _: NoParams,
) -> Result<Json<v1::StatusResponse>, Problem> {
    Ok(Json(context.node.status_with_totals().await?))
}

/// Explain the state of the cluster in words
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "explainCluster",
    responses((status = 200, description = "The diagnosis of this node.", body = v1::ExplainResponse)),
))]
pub(crate) async fn explain(
    context: Context,
    _: NoParams,
) -> Result<Json<v1::ExplainResponse>, Problem> {
    Ok(Json(explained(&context.node).await?))
}

/// Get the permissions of the client
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getPermissions",
    responses((status = 200, description = "What the client may do.", body = Permissions)),
))]
pub(crate) async fn permissions(
    context: Context,
    _: NoParams,
) -> Result<Json<Permissions>, Problem> {
    Ok(Json(context.permissions()?))
}

/// The cluster as every client may know it.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct About {
    /// Always `live`.
    kind: &'static str,
    /// The time of this node, in microseconds since 1970.
    at: u64,
    /// The name of the cluster.
    cluster: String,
    /// The number of its nodes.
    nodes: usize,
    /// The number of this node.
    node: u32,
    /// The client addresses of the other nodes that this one has met, by their numbers.
    addresses: BTreeMap<String, String>,
    /// What the client may do on the board of the web UI: some of `submit` and `transfer`.
    hands: Vec<&'static str>,
    /// The release of this node.
    version: String,
    /// Whether strangers on the network may use this node.
    insecure: bool,
}

impl About {
    fn of(context: &Context, status: v1::StatusResponse) -> Result<Self, ApiError> {
        let principal = context.principal()?;
        let mut hands = Vec::new();
        if principal.may(Right::Append, Scope::Stream(&Name::default_stream())) {
            hands.push("submit");
        }
        if principal.may(Right::Operate, Scope::Cluster) {
            hands.push("transfer");
        }
        let nodes = watch::slots_of(&status).len();
        let met = status.peers.into_iter().filter(|peer| !peer.client_address.is_empty());
        Ok(Self {
            kind: "live",
            at: watch::now(),
            cluster: status.cluster_name,
            nodes,
            node: status.node,
            addresses: met.map(|peer| (peer.id.to_string(), peer.client_address)).collect(),
            hands,
            version: status.version,
            insecure: status.insecure,
        })
    }
}

/// Get the name of the cluster and the addresses of its nodes
///
/// It needs no permission but a valid token. The first line of `/v1/watch` is the same.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getAbout",
    responses((status = 200, description = "The cluster, also without a leader.", body = About)),
))]
pub(crate) async fn about(context: Context, _: NoParams) -> Result<Json<About>, Problem> {
    Ok(Json(About::of(&context, context.node.status().await?)?))
}

/// List the members
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "listMembers",
    responses((status = 200, description = "The members by this node's log.", body = v1::MembersResponse)),
))]
pub(crate) async fn members(
    context: Context,
    _: NoParams,
) -> Result<Json<v1::MembersResponse>, Problem> {
    Ok(Json(context.node.members().await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct MemberParams {
    /// The node to add, such as `n4`. It starts with an empty directory.
    #[serde(default, deserialize_with = "params::slot")]
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^n?[0-9]{1,2}$"))]
    add: Option<u8>,
    /// The node whose place a new machine takes.
    #[serde(default, deserialize_with = "params::slot")]
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^n?[0-9]{1,2}$"))]
    replace: Option<u8>,
    /// The node that has another address now.
    #[serde(default, deserialize_with = "params::slot")]
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^n?[0-9]{1,2}$"))]
    r#move: Option<u8>,
    /// The node to remove.
    #[serde(default, deserialize_with = "params::slot")]
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^n?[0-9]{1,2}$"))]
    remove: Option<u8>,
    /// Where the machine listens for the other nodes, as `host:port`. Not with `remove`.
    #[serde(default, deserialize_with = "params::text")]
    peer: Option<String>,
    /// With `add`: whether the member never votes.
    #[serde(default, deserialize_with = "params::flag")]
    #[cfg_attr(test, param(required = false))]
    learner: bool,
    /// With `replace`: whether the earlier machine may still be alive.
    #[serde(default, deserialize_with = "params::flag")]
    #[cfg_attr(test, param(required = false))]
    alive: bool,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// Change one member
///
/// Exactly one of `add`, `replace`, `move` and `remove` names the change. Success means that it is
/// committed, or that the member is so already.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "changeMember", params(MemberParams),
    responses((status = 200, description = "The members after the change.", body = v1::MembersResponse)),
))]
pub(crate) async fn change_member(
    context: Context,
    Params(params): Params<MemberParams>,
    _: NoBody,
) -> Result<Json<v1::MembersResponse>, Problem> {
    let (change, slot) = match (params.add, params.replace, params.r#move, params.remove) {
        (Some(slot), None, None, None) => (Change::Add, slot),
        (None, Some(slot), None, None) => (Change::Replace, slot),
        (None, None, Some(slot), None) => (Change::Move, slot),
        (None, None, None, Some(slot)) => (Change::Remove, slot),
        _ => {
            let why = "say what to change, with exactly one of add, replace, move and remove, such \
                       as ?remove=4";
            return Err(invalid(why).into());
        }
    };
    if change == Change::Remove && params.peer.is_some() {
        return Err(invalid("remove takes no peer: a member is named by its number").into());
    }
    let wanted = v1::ChangeMemberRequest {
        change: change.into(),
        id: slot.into(),
        peer_address: params.peer.unwrap_or_default(),
        learner: params.learner,
        even_if_alive: params.alive,
    };
    let deadline = context.deadline(params.timeout);
    context.node.change_member(member_request(wanted)?, deadline).await?;
    // The change is made, even if this node has ended over it.
    Ok(Json(context.node.members().await.map_err(|error| error.with_outcome(Outcome::Unknown))?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct RevokeParams {
    /// The name of the client.
    name: String,
}

/// The result of a revocation.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = Revoked))]
pub(crate) struct RevokedJson {
    /// The name.
    revoked: String,
}

/// Revoke a client
///
/// All tokens and certificates with the name are refused, on all nodes and for good.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "revokeClient", params(RevokeParams),
    responses((status = 200, description = "The revocation is committed.", body = RevokedJson)),
))]
pub(crate) async fn revoke(
    context: Context,
    Params(RevokeParams { name }): Params<RevokeParams>,
    _: NoBody,
) -> Result<Json<RevokedJson>, Problem> {
    let deadline = context.deadline(None);
    context.node.revoke(name.parse().map_err(invalid)?, deadline).await?;
    Ok(Json(RevokedJson { revoked: name }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct TransferParams {
    /// The next leader, such as `n2`. The default is the most up-to-date node.
    #[serde(default, deserialize_with = "params::slot")]
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^n?[0-9]{1,2}$"))]
    to: Option<u8>,
}

/// The result of a transfer.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Transferred {
    /// The slot of the new leader.
    leader: u8,
}

/// Hand leadership over
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "transferLeadership", params(TransferParams),
    responses((status = 200, description = "The node leads.", body = Transferred)),
))]
pub(crate) async fn transfer(
    context: Context,
    Params(params): Params<TransferParams>,
    _: NoBody,
) -> Result<Json<Transferred>, Problem> {
    Ok(Json(Transferred { leader: context.node.transfer(params.to).await? }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct WatchParams {
    /// How much of the past comes first. The default is ten minutes.
    #[serde(default, deserialize_with = "params::wait")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "30s"))]
    back: Option<Duration>,
    /// Only items of these kinds.
    #[serde(default, deserialize_with = "params::text")]
    #[cfg_attr(test, param(example = "state,became_leader"))]
    kinds: Option<String>,
}

impl WatchParams {
    fn request(&self) -> Result<v1::WatchRequest, ApiError> {
        let kinds = self.kinds.as_deref().unwrap_or("").split(',').map(str::trim);
        let kinds: Vec<String> = kinds.filter(|kind| !kind.is_empty()).map(str::to_owned).collect();
        if let Some(kind) = kinds.iter().find(|kind| !is_kind(kind)) {
            let why = "is no kind of item, such as state, message or became_leader";
            return Err(invalid(format!("the parameter kinds: {} {why}", quoted(kind))));
        }
        let ms = |back: Duration| u64::try_from(back.as_millis()).unwrap_or(u64::MAX);
        Ok(v1::WatchRequest { back_ms: self.back.map(ms), kinds })
    }
}

/// Returns what the parameters `back` and `kinds` ask for.
///
/// # Errors
/// `INVALID` if a parameter is unknown or wrong.
pub fn wanted(params: &BTreeMap<String, String>) -> Result<v1::WatchRequest, ApiError> {
    params::parse::<WatchParams>(params.clone().into_iter().collect())?.request()
}

/// Watch what happens on all nodes
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "watchCluster", params(WatchParams),
    responses((status = 200, description = "The items of a trace, one in each line, without an end.",
        body = String, content_type = "application/jsonl")),
))]
pub(crate) async fn watch_all(
    context: Context,
    Params(params): Params<WatchParams>,
) -> Result<Response, Problem> {
    let node = context.node.clone();
    let wanted = params.request()?;
    node.check_revocations()?;
    let status = node.status().await?;
    let nodes = watch::slots_of(&status);
    let about = json!(About::of(&context, status)?);
    let ended = node.until(NodeHandle::check_revocations);
    let slot = node.id();
    let asked = node.clone();
    let members = move || {
        let node = asked.clone();
        async move { node.status().await.as_ref().map(watch::slots_of).unwrap_or_default() }
    };
    let connect = move |slot, wanted| {
        let node = node.clone();
        async move { watch::reports_of_peer(&node, slot, wanted).await }
    };
    let lines = watch::watch_cluster(&about, nodes, members, &wanted, connect);
    let lines = watch::end_with(lines, async move { watch::away(slot, &ended.await.message) });
    Ok(watch::answer(lines))
}

/// Answers a probe: 200, or 503 with the reason.
fn probe(failure: Option<String>) -> Response {
    match failure {
        None => "ok\n".into_response(),
        Some(why) => Problem::from(ApiError::new(Reason::NoLeader, why)).into_response(),
    }
}

/// Check that the node does its work
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "checkLive",
    responses((status = 200, description = "ok", body = String)),
))]
pub(crate) async fn live(context: Context) -> Response {
    probe(context.node.condition.borrow().stuck())
}

/// Check that the node can serve clients
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "checkReady",
    responses((status = 200, description = "ok", body = String)),
))]
pub(crate) async fn ready(context: Context) -> Response {
    probe(context.node.unready())
}

/// Check that the node leads, and that a majority confirms it
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "checkLeader",
    responses((status = 200, description = "ok", body = String)),
))]
pub(crate) async fn leader(context: Context) -> Response {
    probe(context.node.check_leader().await.err())
}

/// Get the metrics of this node
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getMetrics",
    responses((status = 200, description = "The text format of Prometheus, or OpenMetrics by `Accept`.",
        content((String = "text/plain"), (String = "application/openmetrics-text")))),
))]
pub(crate) async fn metrics(context: Context, headers: HeaderMap) -> Result<Response, Problem> {
    const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
    const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    let metrics = context.node.metrics();
    // The web UI reads the metrics, too, in a browser or through `tercet page`.
    if !headers.contains_key("sec-fetch-mode") {
        metrics.note_scrape();
    }
    let is_stuck = context.node.condition.borrow().stuck().is_some();
    if is_stuck {
        metrics.note_health(NO_QUORUM, false);
    }
    let mut text = metrics.encode();
    let mut taken = context.node.budget.nothing();
    // A node that cannot tell of its streams still has the other metrics.
    if !is_stuck
        && let Ok(Reserved(streams, reserved)) = StreamMetrics::collect(&context.node).await
    {
        text = text.trim_end_matches("# EOF\n").to_owned() + &streams.encode();
        taken = reserved;
    }
    let is_prometheus =
        headers::negotiate(&headers, &[PROMETHEUS, OPEN_METRICS])? == Some(PROMETHEUS);
    if is_prometheus {
        text = Metrics::for_prometheus(&text);
    }
    let kind = if is_prometheus { PROMETHEUS } else { OPEN_METRICS };
    let headers = [(header::CONTENT_TYPE, kind), (header::VARY, "Accept")];
    Ok(holding((headers, text).into_response(), taken))
}

/// Get this document
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getOpenApi",
    responses((status = 200, description = "OpenAPI 3.1.", body = Object)),
))]
pub(crate) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], include_str!("openapi.json")).into_response()
}
