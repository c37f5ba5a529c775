//! The HTTP API: submitting and reading records, and the pages for operators.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Query;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use hyper::body::Body as _;
use serde_json::json;
use tercet_client::explain::NO_QUORUM;
use tercet_client::v1::change_member_request::Change;
use tercet_client::{ApiError, Outcome, Reason, from_status, to_status, v1};

use super::Context;
use super::grpc::{explained, member_request};
use super::intake::key;
use super::openapi::OPENAPI;
use super::xmlrpc;
use super::{events, json};
use crate::forward::response_of;
use crate::node::{NodeHandle, Page, Range, Submit};
use crate::{page, watch};

/// How many records a read returns if the client gives no limit.
const LIMIT_DEFAULT: u64 = 1000;
/// The longest time that a read may wait for a record.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The most bytes of values in one answer.
const READ_BYTES: u64 = 4 << 20;

pub(super) fn router(context: Context) -> Router {
    Router::new()
        .route("/", get(page::file).post(xmlrpc::call))
        .route("/RPC2", post(xmlrpc::call))
        .route("/openapi.json", get(openapi))
        .route("/v1/records", get(read).post(submit).delete(trim))
        .route("/v1/tail", get(tail))
        .route("/v1/members", get(members).post(change_member))
        .route("/v1/transfer", post(transfer))
        .route("/v1/revoke", post(revoke))
        .route("/v1/watch", get(watch_all))
        .route_layer(axum::middleware::map_response(locate))
        .with_state(context.clone())
        .merge(router_for_operators(context))
}

/// Returns the routes that operators need when something is wrong.
pub(super) fn router_for_operators(context: Context) -> Router {
    Router::new()
        .route("/livez", get(live))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .route("/v1/status", get(status))
        .route("/v1/explain", get(explain))
        .with_state(context)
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
    if is_grpc(&headers) { to_status(&error).into_http() } else { Problem(error).into_response() }
}

/// Answers a request for a file of the page.
pub(super) async fn file(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let found = page::find(uri.path()).filter(|_| method == Method::GET && !is_grpc(&headers));
    found.unwrap_or_else(|| nothing(&method, uri.path(), &headers))
}

/// Answers a request that has no handler, in the protocol of the request.
pub(super) fn nothing(method: &Method, path: &str, headers: &HeaderMap) -> Response {
    if is_grpc(headers) {
        return tonic::Status::unimplemented(format!("{path} is unknown")).into_http();
    }
    let why = format!("there is no {method} {path}: see /openapi.json");
    Problem(invalid(why)).with_status(StatusCode::NOT_FOUND)
}

/// An error as an HTTP response.
pub(super) struct Problem(pub(super) ApiError);

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        Self(error)
    }
}

pub(super) const fn status_of(reason: Reason) -> StatusCode {
    match reason {
        Reason::Conflict => StatusCode::PRECONDITION_FAILED,
        Reason::NoLeader | Reason::LeadershipLost | Reason::Quarantined => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Reason::NotLeader => StatusCode::TEMPORARY_REDIRECT,
        Reason::Deadline => StatusCode::GATEWAY_TIMEOUT,
        Reason::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Reason::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        Reason::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        Reason::NotAMember => StatusCode::NOT_FOUND,
        Reason::KeyExpired
        | Reason::WrongCluster
        | Reason::SlotTaken
        | Reason::AddressTaken
        | Reason::TooMany
        | Reason::StillAlive
        | Reason::LastVoter
        | Reason::ChangePending
        | Reason::NoQuorumAfter => StatusCode::CONFLICT,
        Reason::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Reason::Future => StatusCode::RANGE_NOT_SATISFIABLE,
        Reason::Trimmed => StatusCode::GONE,
        Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
        Reason::Forbidden => StatusCode::FORBIDDEN,
        Reason::Invalid => StatusCode::BAD_REQUEST,
        Reason::Internal | _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut status = status_of(self.0.reason);
        // A redirect needs an address.
        if status == StatusCode::TEMPORARY_REDIRECT && self.0.leader.is_none() {
            status = StatusCode::SERVICE_UNAVAILABLE;
        }
        self.with_status(status)
    }
}

impl Problem {
    /// Returns the response with this status instead of the usual one for its reason.
    pub(super) fn with_status(self, status: StatusCode) -> Response {
        let Self(error) = self;
        let body = json::problem(&error, status.as_u16()).to_string();
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let Some(ms) = error.retry_after_ms {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000)));
        }
        if status == StatusCode::TEMPORARY_REDIRECT
            && let Some(leader) = error.leader
        {
            response.extensions_mut().insert(RedirectTo(leader));
        }
        response
    }
}

/// The client address of the node to which an answer redirects.
#[derive(Clone)]
struct RedirectTo(String);

/// Adds the `Location` of a redirect: the same path and query, at the other node.
async fn locate(uri: Uri, mut response: Response) -> Response {
    if let Some(RedirectTo(address)) = response.extensions_mut().remove()
        && let Some(target) = uri.path_and_query()
        // Without a scheme, the client keeps to http or https.
        && let Ok(location) = HeaderValue::from_str(&format!("//{address}{target}"))
    {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

type Params = BTreeMap<String, String>;

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(Reason::Invalid, why)
}

/// Refuses unknown parameters, because a typing error must not look like success.
fn known(params: &Params, names: &[&str]) -> Result<(), ApiError> {
    match params.keys().find(|key| !names.contains(&key.as_str())) {
        Some(key) => Err(invalid(format!(
            "the parameter \"{key}\" is unknown; known are {}",
            names.join(", ")
        ))),
        None => Ok(()),
    }
}

fn number(params: &Params, name: &str) -> Result<Option<u64>, ApiError> {
    let parse = |text: &String| {
        text.parse().map_err(|_| invalid(format!("{name}=\"{text}\" is not a number")))
    };
    params.get(name).map(parse).transpose()
}

/// Parses a duration such as `30s`, `500ms`, `2m`, `12h` or `7d`. A number without a unit means seconds.
fn duration(params: &Params, name: &str) -> Result<Option<Duration>, ApiError> {
    let Some(text) = params.get(name) else {
        return Ok(None);
    };
    // Only one number with one unit: humantime panics on some sums of several.
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let parsed = match unit {
        "" => text.parse().ok().map(Duration::from_secs),
        "ms" | "s" | "m" | "h" | "d" => match humantime::parse_duration(text) {
            Err(humantime::DurationError::NumberOverflow) => Some(Duration::from_secs(u64::MAX)),
            parsed => parsed.ok(),
        },
        _ => None,
    };
    let bad = || invalid(format!("{name}=\"{text}\" is not a duration such as 30s or 500ms"));
    parsed.map(Some).ok_or_else(bad)
}

async fn submit(
    context: Context,
    Query(params): Query<Params>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    known(&params, &["wait", "timeout"])?;
    let Context { node, intake, .. } = &context;
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let body = whole_body(&context, &headers, body).await?;
    let kind = text("content-type").unwrap_or("text/plain");
    let records = records_of(body, kind).map_err(invalid)?;
    let wait_all = match params.get("wait").map(String::as_str) {
        None | Some("quorum") => false,
        Some("all") => true,
        Some(other) => return Err(invalid(format!("wait=\"{other}\" is not quorum or all")).into()),
    };
    let request = text("idempotency-key").map(key).transpose()?;
    let expect_next = match text("expect-next") {
        Some(text) => Some(text.parse().map_err(|_| invalid("Expect-Next is a sequence number"))?),
        None => None,
    };
    let begun = Instant::now();
    let submit = Submit {
        records,
        request,
        expect_next,
        wait_all,
        never_forward: text("forward").is_some_and(|value| value.eq_ignore_ascii_case("never")),
        deadline: intake.deadline(begun, duration(&params, "timeout")?),
    };
    let done = intake.submit(node, submit, begun).await?;
    Ok(axum::Json(response_of(&done)).into_response())
}

/// Returns the records in a body of this content type. Each record has the bytes that were sent.
/// Takes the body by value, so that nothing else of it stays in memory while the records are in
/// flight.
fn records_of(body: Bytes, kind: &str) -> Result<Vec<Bytes>, String> {
    if body.is_empty() {
        let example = r#"curl -H 'content-type: application/json' -d '{"event":"paid"}'"#;
        return Err(format!("the body is empty: send the record in it, as in {example}"));
    }
    match kind.split(';').next().unwrap_or("").trim().to_ascii_lowercase().as_str() {
        "application/json" => json::check(&body).map(|()| vec![body]),
        "application/x-ndjson" => json::documents(&body),
        "text/plain" | "application/x-www-form-urlencoded" | "application/octet-stream" | "" => {
            Ok(vec![body])
        }
        other => Err(format!(
            "the content type {other} is unknown; known are application/json, application/x-ndjson \
             (one record per line), text/plain and application/octet-stream"
        )),
    }
}

/// Reads the body of a request that carries values.
///
/// # Errors
/// `TOO_LARGE` if the body is too long, `OVERLOADED` if the budget has no room for it.
pub(super) async fn whole_body(
    context: &Context,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, ApiError> {
    let bytes_max = context.intake.message_bytes_max();
    let too_large =
        || ApiError::new(Reason::TooLarge, format!("the body is larger than {bytes_max} bytes"));
    // Refuse the request without reading its body if the announced length is too long or there is
    // no room.
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let announced = announced.and_then(|length| length.trim().parse().ok()).unwrap_or(0);
    if announced > bytes_max {
        return Err(too_large());
    }
    drop(context.node.budget.take(announced)?);
    to_bytes(body, bytes_max).await.map_err(|error| refusal(&error).unwrap_or_else(too_large))
}

/// Returns the error for which a body was refused while it arrived.
fn refusal(error: &(dyn Error + 'static)) -> Option<ApiError> {
    match error.downcast_ref() {
        Some(status) => Some(from_status(status)),
        None => refusal(error.source()?),
    }
}

async fn read(
    mut context: Context,
    Query(params): Query<Params>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    known(&params, &["from", "limit", "wait", "consistency", "generation"])?;
    context.node.generation = number(&params, "generation")?.or(context.node.generation);
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("");
    let wait = duration(&params, "wait")?.unwrap_or_default().min(WAIT_MAX);
    let deadline = Instant::now() + wait;
    let is_local = match params.get("consistency").map(String::as_str) {
        None | Some("linearizable") => false,
        Some("local") => true,
        Some(other) => {
            return Err(
                invalid(format!("consistency=\"{other}\" is not linearizable or local")).into()
            );
        }
    };
    let from = number(&params, "from")?;
    if accept.contains(events::CONTENT_TYPE) {
        let last =
            headers.get("last-event-id").and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let from = last.map(|last| last.saturating_add(1)).or(from);
        return Ok(events::follow(context, from.map(|from| from.max(1)), is_local)?);
    }
    if !is_local {
        context.node.read_barrier(context.intake.deadline(Instant::now(), None)).await?;
    }
    let node = context.node.in_this_generation();
    node.check_reader()?;
    let from = from.unwrap_or_else(|| node.progress.borrow().first_seq).max(1);
    let limit = number(&params, "limit")?.unwrap_or(LIMIT_DEFAULT);
    let mut progress = node.progress();
    if from >= progress.borrow().next_seq && Instant::now() < deadline {
        tokio::select! {
            _ = progress.wait_for(|now| now.next_seq > from) => {}
            () = tokio::time::sleep_until(deadline.into()) => {}
            error = context.freshness.end_of_stream(&node, is_local) => return Err(error.into()),
        }
    }
    let next_seq = progress.borrow().next_seq;
    if from > next_seq {
        let mut error =
            ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
        error.next_seq = Some(next_seq);
        return Err(error.into());
    }
    let range = Range { from_seq: from, limit, bytes_max: READ_BYTES };
    let Page { records, taken, .. } = node.read_local(range).await?;
    let end = records.last().map_or(from, |record| record.seq + 1);
    let response = if accept.contains("text/plain") {
        let mut text = Vec::new();
        for record in &records {
            tercet_replica::escape_value(&record.value, &mut text);
            text.push(b'\n');
        }
        ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
    } else {
        let json = json::records_to_json(&records, end);
        ([(header::CONTENT_TYPE, "application/json")], json).into_response()
    };
    // Values may be longer as text than as bytes. Check that there is room for the answer.
    let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
    taken.map_or(Ok(()), |mut taken| taken.resize(bytes))?;
    Ok(response)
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

/// Trims the log.
async fn trim(context: Context, Query(params): Query<Params>) -> Result<Response, Problem> {
    known(&params, &["before", "keep", "older-than", "timeout"])?;
    let age = duration(&params, "older-than")?;
    let age_ms = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    let what = match (number(&params, "before")?, number(&params, "keep")?, age_ms) {
        (Some(before), None, None) => v1::Trim::Before(before),
        (None, Some(count), None) => v1::Trim::Keep(count),
        (None, None, Some(age_ms)) => v1::Trim::OlderThanMs(age_ms),
        _ => {
            let why =
                "say which records go, with one of ?before=901, ?keep=1000 and ?older-than=7d";
            return Err(invalid(why).into());
        }
    };
    let deadline = context.intake.deadline(Instant::now(), duration(&params, "timeout")?);
    let first_seq = context.node.trim(what, deadline).await?;
    Ok(axum::Json(serde_json::json!({ "first_seq": first_seq })).into_response())
}

async fn tail(context: Context) -> Result<Response, Problem> {
    context.node.read_barrier(context.intake.deadline(Instant::now(), None)).await?;
    let progress = *context.node.progress().borrow();
    let tail = v1::TailResponse {
        first_seq: progress.first_seq,
        next_seq: progress.next_seq,
        term: progress.term,
    };
    Ok(axum::Json(tail).into_response())
}

async fn status(context: Context) -> Result<Response, Problem> {
    Ok(axum::Json(context.node.status().await?).into_response())
}

async fn explain(context: Context) -> Result<Response, Problem> {
    Ok(axum::Json(explained(&context.node).await?).into_response())
}

/// Returns the slot in a text such as `n4` or `4`.
fn slot_in(text: &str) -> Result<u8, ApiError> {
    let number = text.trim_start_matches('n');
    number.parse().map_err(|_| invalid(format!("{text:?} is no node, such as n2")))
}

/// Describes the members.
async fn members(context: Context) -> Result<Response, Problem> {
    Ok(axum::Json(context.node.members().await?).into_response())
}

/// Changes a member.
async fn change_member(
    context: Context,
    Query(params): Query<Params>,
) -> Result<Response, Problem> {
    known(&params, &["add", "replace", "move", "remove", "peer", "learner", "alive", "timeout"])?;
    let changes = [
        ("add", Change::Add),
        ("replace", Change::Replace),
        ("move", Change::Move),
        ("remove", Change::Remove),
    ];
    let asked = changes.into_iter().find(|(name, _)| params.contains_key(*name));
    let (name, change) = asked.ok_or_else(|| invalid("say what to change, such as ?remove=4"))?;
    let is_set = |name: &str| params.get(name).is_some_and(|value| value == "true");
    let wanted = v1::ChangeMemberRequest {
        change: change.into(),
        id: u32::from(slot_in(&params[name])?),
        peer_address: params.get("peer").cloned().unwrap_or_default(),
        learner: is_set("learner"),
        even_if_alive: is_set("alive"),
    };
    let deadline = context.intake.deadline(Instant::now(), duration(&params, "timeout")?);
    context.node.change_member(member_request(wanted)?, deadline).await?;
    // The change is made, even if this node has ended over it.
    members(context).await.map_err(|Problem(error)| error.with_outcome(Outcome::Unknown).into())
}

/// Revokes the name of a client.
async fn revoke(context: Context, Query(params): Query<Params>) -> Result<Response, Problem> {
    known(&params, &["name"])?;
    let name = params.get("name").map_or("", String::as_str);
    let deadline = context.intake.deadline(Instant::now(), None);
    context.node.revoke(name.parse().map_err(invalid)?, deadline).await?;
    Ok(axum::Json(json!({"revoked": name})).into_response())
}

/// Transfers leadership to the node in `to`, or to the most up-to-date one.
async fn transfer(context: Context, Query(params): Query<Params>) -> Result<Response, Problem> {
    known(&params, &["to"])?;
    let leader = context.node.transfer(params.get("to").map(|to| slot_in(to)).transpose()?).await?;
    Ok(axum::Json(json!({"leader": leader})).into_response())
}

/// Returns what the parameters `back` and `kinds` ask for.
///
/// # Errors
/// `INVALID` if a parameter is unknown or wrong.
pub fn wanted(params: &BTreeMap<String, String>) -> Result<v1::WatchRequest, ApiError> {
    known(params, &["back", "kinds"])?;
    let ms = |back: Duration| u64::try_from(back.as_millis()).unwrap_or(u64::MAX);
    let kinds = params.get("kinds").map_or("", String::as_str).split(',');
    Ok(v1::WatchRequest {
        back_ms: duration(params, "back")?.map(ms),
        kinds: kinds.filter(|kind| !kind.is_empty()).map(str::to_owned).collect(),
    })
}

/// Streams what happens on all nodes, as lines of a trace.
async fn watch_all(context: Context, Query(params): Query<Params>) -> Result<Response, Problem> {
    let node = context.node;
    let wanted = wanted(&params)?;
    node.check_revocations()?;
    let status = node.status().await?;
    let nodes = watch::slots_of(&status);
    let addresses = status.peers.iter().filter(|peer| !peer.client_address.is_empty());
    let addresses: BTreeMap<String, &String> =
        addresses.map(|peer| (peer.id.to_string(), &peer.client_address)).collect();
    let about = json!({
        "kind": "live",
        "at": watch::now(),
        "cluster": status.cluster_name,
        "nodes": nodes.len(),
        "node": status.node,
        "addresses": addresses,
        "hands": ["submit", "transfer"],
        "version": status.version,
        "insecure": status.insecure,
    });
    let (ended, slot) = (node.until(NodeHandle::check_revocations), node.id());
    let asked = node.clone();
    let members = move || {
        let node = asked.clone();
        async move { node.status().await.as_ref().map(watch::slots_of).unwrap_or_default() }
    };
    let lines = watch::watch_cluster(&about, nodes, members, &wanted, move |slot, wanted| {
        let node = node.clone();
        async move { watch::reports_of_peer(&node, slot, wanted).await }
    });
    let lines = watch::end_with(lines, async move { watch::away(slot, &ended.await.message) });
    Ok(watch::answer(lines))
}

/// Answers a probe: 200, or 503 with the reason.
fn probe(failure: Option<String>) -> Response {
    match failure {
        None => "ok\n".into_response(),
        Some(why) => Problem(ApiError::new(Reason::NoLeader, why)).into_response(),
    }
}

async fn live(context: Context) -> Response {
    probe(context.node.condition.borrow().stuck())
}

async fn ready(context: Context) -> Response {
    probe(context.node.unready())
}

async fn metrics(context: Context) -> Response {
    let metrics = context.node.metrics();
    if context.node.condition.borrow().stuck().is_some() {
        metrics.note_health(NO_QUORUM, false);
    }
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], metrics.encode()).into_response()
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_type_says_what_a_body_is() {
        let of = |body: &'static str, kind| records_of(Bytes::from_static(body.as_bytes()), kind);
        let document = "{ \"event\":\"x\" }\n";
        assert_eq!(of(document, "application/json; charset=utf-8").unwrap(), [document]);
        assert_eq!(of("[1]\n[2]\n", "Application/X-NDJSON").unwrap(), ["[1]", "[2]"]);
        for text in ["text/plain", "application/x-www-form-urlencoded", ""] {
            assert_eq!(of("a\nb\n", text).unwrap(), ["a\nb\n"]);
            assert!(of("", text).unwrap_err().contains("the body is empty"));
        }
        assert!(of("paid", "application/json").unwrap_err().contains("not a JSON document"));
        assert!(of("a=1", "multipart/form-data").unwrap_err().contains("is unknown"));
    }

    #[test]
    fn durations_have_units() {
        let of = |text: &str| duration(&[("wait".to_owned(), text.to_owned())].into(), "wait");
        assert_eq!(of("30s").unwrap(), Some(Duration::from_secs(30)));
        assert_eq!(of("5").unwrap(), Some(Duration::from_secs(5)));
        assert_eq!(of("250ms").unwrap(), Some(Duration::from_millis(250)));
        assert_eq!(of("7d").unwrap(), of("168h").unwrap());
        assert!(of("18446744073709551615s1000ms").is_err());
        assert_eq!(of("18446744073709551615d").unwrap(), Some(Duration::from_secs(u64::MAX)));
        assert!(of("soon").is_err() && of("1h30").is_err() && of("").is_err());
    }
}
