//! The right that each request needs, and the check of it before any handler.
//!
//! A request that is neither a route of HTTP nor in [`GRPC_CALLS`] gets no handler, in no cluster.
//! So the right of a new one cannot be forgotten.
//!
//! A request comes with a *proof*: a token, a certificate, or none. That yields its *principal*,
//! the client with its name and rights. An answer that streams ends when the proof becomes invalid.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame};
use tercet_client::{ApiError, Outcome, Reason, to_status};
use tercet_streams::ClientName;

use super::http_routes::{self, HttpRoute};
use super::routes;
use crate::command::{ReadSource, Target, invalid};
use crate::http::{events, path, web_ui};
use crate::net::headers::{is_grpc, token_of};
use crate::net::{Arrival, Problem};
use crate::security::{Principal, Proof, Right, Scope};
use crate::service::NodeHandle;
use crate::service::cluster::clients::Caller;
use crate::service::rights::{allow, audit_refusal};

/// The requirement of a request on a port with TLS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Requirement {
    /// Nothing: it reveals only whether the node is well.
    Nothing,
    /// A valid token or certificate. If the body decides which right is needed, the handler checks.
    Name,
    /// A right that is not limited to prefixes.
    Right(Right),
    /// A right for the stream in the path, or else for `default`.
    OfStream(Right),
    /// A right for any stream. If the request names streams, the handler checks each.
    OfAny(Right),
    /// The right to read or to append, for some stream.
    ReadOrAppend,
    /// The right to append, or to change some group.
    AnyChange,
}

pub(super) const NOTHING: Requirement = Requirement::Nothing;
pub(super) const NAME: Requirement = Requirement::Name;
pub(super) const READ_OR_APPEND: Requirement = Requirement::ReadOrAppend;
pub(super) const READ: Requirement = Requirement::Right(Right::Read);
pub(super) const MONITOR: Requirement = Requirement::Right(Right::Monitor);
pub(super) const OPERATE: Requirement = Requirement::Right(Right::Operate);
pub(super) const READ_STREAM: Requirement = Requirement::OfStream(Right::Read);
pub(super) const APPEND_STREAM: Requirement = Requirement::OfStream(Right::Append);
pub(super) const OPERATE_STREAM: Requirement = Requirement::OfStream(Right::Operate);
pub(super) const READ_ANY: Requirement = Requirement::OfAny(Right::Read);
pub(super) const APPEND_ANY: Requirement = Requirement::OfAny(Right::Append);
pub(super) const OPERATE_ANY: Requirement = Requirement::OfAny(Right::Operate);

/// The calls of gRPC, by their paths.
const GRPC_CALLS: &[(&str, Requirement)] = &[
    ("/tercet.v1.Log/Submit", APPEND_STREAM),
    ("/tercet.v1.Log/SubmitStream", APPEND_STREAM),
    // A session is an entry of the log.
    ("/tercet.v1.Log/OpenSession", Requirement::AnyChange),
    ("/tercet.v1.Log/Read", READ_STREAM),
    ("/tercet.v1.Log/ReadStream", READ_STREAM),
    ("/tercet.v1.Log/Tail", READ_STREAM),
    ("/tercet.v1.Log/Trim", OPERATE_STREAM),
    ("/tercet.v1.Streams/Append", NAME),
    ("/tercet.v1.Streams/AppendMany", NAME),
    ("/tercet.v1.Streams/ReadRecords", READ_ANY),
    ("/tercet.v1.Streams/ReadTopic", READ_ANY),
    ("/tercet.v1.Streams/ListStreams", READ_ANY),
    ("/tercet.v1.Streams/GetStream", READ_ANY),
    ("/tercet.v1.Streams/ChangeStream", OPERATE_ANY),
    ("/tercet.v1.Groups/ListGroups", READ_ANY),
    ("/tercet.v1.Groups/GetGroup", READ_ANY),
    ("/tercet.v1.Groups/ResetGroup", OPERATE_ANY),
    ("/tercet.v1.Groups/DeleteGroup", OPERATE_ANY),
    ("/tercet.v1.Groups/CountPartitions", READ_OR_APPEND),
    ("/tercet.v1.Queues/Acquire", READ_ANY),
    ("/tercet.v1.Queues/ListQueues", READ_ANY),
    ("/tercet.v1.Queues/GetQueue", READ_ANY),
    ("/tercet.v1.Queues/ChangeQueue", OPERATE_ANY),
    ("/tercet.v1.Queues/RetryDeadLetters", OPERATE_ANY),
    ("/tercet.v1.Diagnostics/Search", READ_ANY),
    ("/tercet.v1.Diagnostics/ListClients", READ_ANY),
    ("/tercet.v1.Cluster/Status", MONITOR),
    ("/tercet.v1.Cluster/Explain", MONITOR),
    ("/tercet.v1.Cluster/Watch", READ),
    ("/tercet.v1.Cluster/Members", MONITOR),
    ("/tercet.v1.Cluster/ChangeMember", OPERATE),
    ("/tercet.v1.Cluster/TransferLeadership", OPERATE),
    ("/tercet.v1.Cluster/Revoke", OPERATE),
    ("/tercet.v1.Setup/Form", OPERATE),
    ("/tercet.v1.Admin/ReadEntries", OPERATE),
    ("/tercet.v1.Admin/Upgrade", OPERATE),
    ("/tercet.v1.Transactions/ListTransactions", OPERATE),
    ("/tercet.v1.Transactions/AbortTransaction", OPERATE),
    ("/tercet.v1.Imports/PrepareImport", OPERATE_ANY),
    ("/tercet.v1.Imports/ImportBatches", OPERATE_ANY),
    ("/tercet.v1.Imports/ImportOffsets", OPERATE_ANY),
    ("/tercet.v1.Imports/FinishImport", OPERATE_ANY),
    ("/tercet.v1.Storage/Clean", OPERATE),
    ("/tercet.v1.Lab/Look", READ),
    ("/tercet.v1.Lab/Interfere", OPERATE),
    ("/grpc.health.v1.Health/Check", NOTHING),
    ("/grpc.health.v1.Health/Watch", NOTHING),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", READ_ANY),
    ("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", READ_ANY),
];

/// A request that has a handler.
#[derive(Clone, Copy)]
struct KnownRequest {
    method: &'static str,
    path: &'static str,
    need: Requirement,
}

fn known_requests() -> impl Iterator<Item = KnownRequest> {
    let of_grpc =
        GRPC_CALLS.iter().map(|&(path, need)| KnownRequest { method: "POST", path, need });
    let of_http = http_routes::all().map(|&HttpRoute { method, path, need, .. }| KnownRequest {
        method,
        path,
        need,
    });
    of_http.chain(of_grpc)
}

/// Returns what a request needs, or `None` if it has no handler.
fn need_of(method: &Method, path: &str) -> Option<Requirement> {
    let method = if method == Method::HEAD { "GET" } else { method.as_str() };
    // Most paths are listed as they are, and to compare them is much faster than to match patterns.
    let is_same = |known: &KnownRequest| known.path == path && known.method == method;
    let fits = |known: &KnownRequest| known.method == method && path::fits(known.path, path);
    if let Some(known) = known_requests().find(is_same).or_else(|| known_requests().find(fits)) {
        return Some(known.need);
    }
    // The files of the page need only a name: the page itself says what a token lacks.
    let is_file = method == "GET" && web_ui::find(path).is_some();
    is_file.then_some(NAME)
}

/// How many bytes of a refused request are read before the answer.
const UNREAD_MAX: usize = 64 << 10;

/// Finds out who makes a request, and passes it on if they may. Handlers find the [`Principal`] and
/// the [`Caller`] among its extensions.
pub(super) async fn check<F: Future<Output = Response>>(
    node: &NodeHandle,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let Some(need) = need_of(request.method(), request.uri().path()) else {
        return without_handler(&request);
    };
    let arrival = request.extensions_mut().remove::<Arrival>();
    let Some(proof) = proof_to_check(node, need, request.headers(), arrival.as_ref()) else {
        return next(request).await;
    };
    let is_grpc = is_grpc(request.headers());
    match admit(node, need, &request, &proof, arrival.as_ref()) {
        Ok(principal) => {
            request.extensions_mut().insert(Arc::new(principal));
        }
        Err(error) => {
            if !is_grpc {
                // If the body of a short request is left unread, some clients report a broken
                // HTTP/2 stream, and not the refusal.
                let rest = to_bytes(request.into_body(), UNREAD_MAX);
                let _ = tokio::time::timeout(Duration::from_secs(1), rest).await;
            }
            return refuse(is_grpc, &proof, error);
        }
    }
    if let Some(arrival) = arrival {
        let caller = caller_of(&request, is_grpc, &arrival);
        request.extensions_mut().insert(caller);
    }
    // A request may last longer than its proof: the client decides when it sends the body.
    let mut refused = Box::pin(node.guard.clone().until_refused(proof.clone()));
    let response = tokio::select! {
        biased;
        error = &mut refused => return refuse(is_grpc, &proof, error.with_outcome(Outcome::Unknown)),
        response = next(request) => response,
    };
    let is_complete = response.body().size_hint().exact().is_some();
    if is_complete {
        return response;
    }
    let kind = response.headers().get(header::CONTENT_TYPE);
    let framing = if is_grpc {
        Framing::Grpc
    } else if kind.is_some_and(|kind| kind == events::CONTENT_TYPE) {
        Framing::Events
    } else {
        Framing::Lines(node.id())
    };
    response.map(|body| Body::new(GuardedBody { body, framing, refused: Some(refused) }))
}

/// Returns the proof by which a request is judged. With TLS, a token goes before the certificate of
/// the connection. Returns `None` if the request came with TLS and needs nothing, so that it passes
/// unchecked.
fn proof_to_check(
    node: &NodeHandle,
    need: Requirement,
    headers: &HeaderMap,
    arrival: Option<&Arrival>,
) -> Option<Proof> {
    match arrival.map(|arrival| &arrival.proof) {
        None | Some(Proof::Plain) if has_lab_secret(node, headers) => Some(Proof::LabSecret),
        None | Some(Proof::Plain) => Some(Proof::Plain),
        Some(_) if need == Requirement::Nothing => None,
        Some(of_connection) => match token_of(headers) {
            Ok(Some(token)) => Some(Proof::Token(token)),
            Ok(None) => Some(of_connection.clone()),
            Err(why) => Some(Proof::Unreadable(why)),
        },
    }
}

#[cfg(feature = "lab")]
fn has_lab_secret(node: &NodeHandle, headers: &HeaderMap) -> bool {
    let Some(lab) = &node.lab else { return false };
    headers.get(crate::lab::TOKEN).is_some_and(|given| lab.allows(given.as_bytes()))
}

#[cfg(not(feature = "lab"))]
const fn has_lab_secret(_: &NodeHandle, _: &HeaderMap) -> bool {
    false
}

fn caller_of(request: &Request, is_grpc: bool, arrival: &Arrival) -> Arc<Caller> {
    let protocol = match request.uri().path() {
        _ if is_grpc => "grpc",
        "/" | "/RPC2" => "xmlrpc",
        _ => "http",
    };
    let agent = request.headers().get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
    Caller::new(&String::from_utf8_lossy(agent), arrival.from, protocol)
}

/// Returns who makes a request, if they may.
fn admit(
    node: &NodeHandle,
    need: Requirement,
    request: &Request,
    proof: &Proof,
    arrival: Option<&Arrival>,
) -> Result<Principal, ApiError> {
    let what = fmt::from_fn(|f| {
        write!(f, "{} {}", request.method(), request.uri().path())?;
        arrival.map_or(Ok(()), |arrival| write!(f, " from {}", arrival.from))
    });
    let principal = match node.guard.principal(proof) {
        Ok(principal) => principal,
        Err(error) => {
            let why = &error.message;
            audit_refusal(node, &ClientName::ANONYMOUS, format_args!("{what} is refused: {why}"));
            return Err(error);
        }
    };
    check_requirement(node, &principal, need, request.uri().path(), &what)?;
    if let Some(Arrival { connection, .. }) = arrival {
        connection.note_proof(proof.clone());
        // An operator must get in to revoke those who take all connections.
        if let Err(full) = connection.assign(&principal.name)
            && !principal.may(Right::Operate, Scope::Cluster)
        {
            return Err(full);
        }
    }
    Ok(principal)
}

/// Checks that a client has what its request needs. `what` names the request in the audit log.
fn check_requirement(
    node: &NodeHandle,
    principal: &Principal,
    need: Requirement,
    path: &str,
    what: &dyn fmt::Display,
) -> Result<(), ApiError> {
    let allow =
        |right, scope: Scope<'_>| allow(node, principal, right, scope, format_args!("{what}"));
    match need {
        Requirement::Nothing | Requirement::Name => {}
        Requirement::ReadOrAppend | Requirement::AnyChange
            if principal.may(Right::Append, Scope::Any) => {}
        Requirement::ReadOrAppend => allow(Right::Read, Scope::Any)?,
        Requirement::AnyChange if principal.may(Right::Read, Scope::AnyGroup) => {}
        Requirement::AnyChange => {
            if let Err(mut error) = allow(Right::Append, Scope::Any) {
                if principal.may(Right::Read, Scope::Any) {
                    error.message +=
                        ". To store offsets or finish jobs, it needs only --group NAME";
                }
                return Err(error);
            }
        }
        Requirement::Right(right) => allow(right, Scope::Cluster)?,
        Requirement::OfAny(right) => allow(right, Scope::Any)?,
        Requirement::OfStream(right) => match path::stream_in(path)? {
            Some(Target { name, .. }) => allow(right, Scope::Stream(&name))
                .map_err(|error| error.with_stream(name.as_str(), None))?,
            None => allow(right, Scope::Stream(&ReadSource::default().name))?,
        },
    }
    Ok(())
}

/// The form of a streamed answer, in which its last error is written.
#[derive(Clone, Copy)]
enum Framing {
    Grpc,
    Events,
    /// The lines of a trace, from the node in this slot.
    Lines(u8),
}

/// An answer that ends as soon as the proof of its client is not valid any more.
struct GuardedBody {
    body: Body,
    framing: Framing,
    /// Completes at that moment; `None` after it.
    refused: Option<BoxFuture<'static, ApiError>>,
}

impl HttpBody for GuardedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(refused) = &mut self.refused else { return Poll::Ready(None) };
        let Poll::Ready(error) = refused.as_mut().poll(task) else {
            return Pin::new(&mut self.body).poll_frame(task);
        };
        self.refused = None;
        Poll::Ready(Some(Ok(match self.framing {
            Framing::Grpc => {
                // A stream may have submits in flight.
                let status = to_status(&error.with_outcome(Outcome::Unknown));
                let mut trailers = HeaderMap::new();
                status.add_header(&mut trailers).map_err(axum::Error::new)?;
                Frame::trailers(trailers)
            }
            Framing::Events => Frame::data(events::error_event(&error).into()),
            Framing::Lines(slot) => {
                Frame::data(crate::net::watch::refused(slot, &error.message).into())
            }
        })))
    }
}

/// Answers a request that has no handler.
fn without_handler(request: &Request) -> Response {
    let method = request.method();
    let path = request.uri().path();
    let others = known_requests().filter(|known| path::fits(known.path, path));
    let others = others.map(|known| known.method).collect::<Vec<_>>().join(", ");
    if others.is_empty() || is_grpc(request.headers()) {
        return routes::nothing(method, path, request.headers());
    }
    let error = invalid(format!("{path} takes {others}, and not {method}"));
    let problem = Problem::with_status(error, StatusCode::METHOD_NOT_ALLOWED);
    ([(header::ALLOW, others)], problem).into_response()
}

/// Refuses a request, in the protocol of the request.
fn refuse(is_grpc: bool, proof: &Proof, error: ApiError) -> Response {
    if is_grpc {
        return to_status(&error).into_http();
    }
    if matches!(proof, Proof::Plain | Proof::LabSecret) && error.reason == Reason::Unauthenticated {
        // A browser must not ask for a token that it would send without TLS.
        return Problem::with_status(error, StatusCode::BAD_REQUEST).into_response();
    }
    let asks_for_token = error.reason == Reason::Unauthenticated;
    let mut response = Problem::from(error).into_response();
    if asks_for_token {
        // A browser asks its user for the password, which is the token. Chromium does so only if
        // each way has its own header.
        for way in ["Basic realm=\"tercet\"", "Bearer"] {
            response.headers_mut().append(header::WWW_AUTHENTICATE, HeaderValue::from_static(way));
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures_util::FutureExt as _;
    use prost::Message as _;
    use prost_types::FileDescriptorSet;
    use tercet_client::v1;
    use tokio::sync::{mpsc, watch};
    use tower::ServiceExt as _;

    use super::*;
    use crate::command::NodeProgress;
    use crate::net::connection::ClientConnection;
    use crate::security::{Grant, Guard, Trust};
    use crate::{Secret, ServerConfig};

    fn guarded(secret: &Secret) -> NodeHandle {
        let mut config = ServerConfig::new(1, [(1, "h:7")], "", ([127, 0, 0, 1], 8));
        config.security.secrets.push(secret.clone());
        let progress = watch::channel(NodeProgress::default()).1;
        let mut node = NodeHandle::of_stand_in(mpsc::unbounded_channel().0, progress);
        node.shared_mut().guard = Guard::new(Trust::new(&config, &Default::default()).unwrap());
        node
    }

    #[tokio::test]
    async fn a_request_that_waits_ends_with_its_proof() {
        let mut node = guarded(&Secret::random());
        let with_tls = std::mem::take(&mut node.shared_mut().guard);
        let guard = node.guard.clone();
        let request = Request::post("/RPC2").body(Body::empty()).unwrap();
        let mut answer = Box::pin(check(&node, request, |_| std::future::pending()));
        assert!((&mut answer).now_or_never().is_none());
        guard.set_trust(with_tls.trust());
        assert_eq!(answer.await.status(), StatusCode::BAD_REQUEST);
    }

    /// Asks for every route with every proof that is not enough for it.
    #[tokio::test]
    async fn no_refusal_lets_anything_through() {
        let secret = Secret::random();
        let node = guarded(&secret);
        node.guard.note_revoked(&Arc::new([("gone".parse().unwrap(), 1)].into()));
        let connection = ClientConnection::new(node.budget.clone(), node.budget.clone(), None);
        let router = axum::Router::new().fallback(async move |request| {
            check(&node, request, async |_| StatusCode::IM_A_TEAPOT.into_response()).await
        });
        let token = |secret: &Secret, name: &str, right| {
            secret.token(&name.parse().unwrap(), &[right], None)
        };
        let limited = |right, prefix: &str, groups: &[&str]| {
            let groups = groups.iter().map(|group| group.parse().unwrap()).collect();
            let grant = Grant::new(vec![right], vec![prefix.parse().unwrap()], groups).unwrap();
            secret.token_with(&"a".parse().unwrap(), &grant, None)
        };
        let enough = |kinds: &[fn(Right) -> Requirement],
                      rights: &[Right],
                      more: &[Requirement]|
         -> Vec<Requirement> {
            let needs = kinds.iter().flat_map(|kind| rights.iter().copied().map(kind));
            needs
                .chain([Requirement::Nothing, Requirement::Name])
                .chain(more.iter().copied())
                .collect()
        };
        let open = Requirement::Nothing;
        let all = [Requirement::OfAny, Requirement::OfStream, Requirement::Right];
        let reads = [Right::Read, Right::Monitor];
        let looks = [Requirement::ReadOrAppend];
        let changes = [Requirement::ReadOrAppend, Requirement::AnyChange];
        let own = |right| token(&secret, "a", right);
        for (proof, token, enough_for) in [
            (Proof::Plain, own(Right::Operate), vec![]),
            (Proof::Missing, String::new(), vec![open]),
            (Proof::Missing, token(&Secret::random(), "a", Right::Operate), vec![open]),
            (Proof::Missing, token(&secret, "gone", Right::Operate), vec![open]),
            (Proof::Missing, own(Right::Monitor), enough(&all, &[Right::Monitor], &[])),
            (Proof::Missing, own(Right::Read), enough(&all, &reads, &looks)),
            (Proof::Missing, own(Right::Append), enough(&all, &[Right::Append], &changes)),
            (Proof::Missing, own(Right::Operate), enough(&all, &Right::ALL, &changes)),
            // The prefix covers both `default` and the stream in the paths.
            (Proof::Missing, limited(Right::Read, "de", &[]), enough(&all[..2], &reads, &looks)),
            (
                Proof::Missing,
                limited(Right::Read, "de", &["g"]),
                enough(&all[..2], &reads, &changes),
            ),
            (
                Proof::Missing,
                limited(Right::Operate, "de", &[]),
                enough(&all[..2], &Right::ALL, &changes),
            ),
            (
                Proof::Missing,
                limited(Right::Operate, "e", &[]),
                enough(&all[..1], &Right::ALL, &changes),
            ),
        ] {
            let arrival =
                Arrival { connection: Arc::clone(&connection), from: [127, 0, 0, 1].into(), proof };
            for KnownRequest { method, path, need } in known_requests() {
                let path = path.replace("{name}", "demo").replace("{consumer}", "e");
                let request =
                    Request::builder().method(method).uri(&path).extension(arrival.clone());
                let request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
                let answer = router.clone().oneshot(request.body(Body::empty()).unwrap()).await;
                let is_through = answer.unwrap().status() == StatusCode::IM_A_TEAPOT;
                assert_eq!(
                    is_through,
                    enough_for.contains(&need),
                    "{method} {path} {enough_for:?}"
                );
            }
        }
    }

    /// Without a right, nobody could use a route: not even in a cluster without a secret.
    #[test]
    fn every_route_has_its_right() {
        let mut routes = BTreeSet::new();
        let described: serde_json::Value =
            serde_json::from_str(include_str!("../http/openapi.json")).unwrap();
        for (path, methods) in described["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys() {
                routes.insert((method.to_uppercase(), path.clone()));
            }
        }
        for schema in [
            v1::FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ] {
            for file in FileDescriptorSet::decode(schema).unwrap().file {
                for service in &file.service {
                    let path = format!("/{}.{}", file.package(), service.name());
                    let methods = service.method.iter().map(|method| method.name());
                    let methods =
                        methods.map(|method| ("POST".to_owned(), format!("{path}/{method}")));
                    // Another program serves the agents of the lab.
                    routes.extend(methods.filter(|_| !path.ends_with(".LabAgent")));
                }
            }
        }
        let listed: BTreeSet<_> = known_requests()
            .map(|known| (known.method.to_owned(), known.path.to_owned()))
            .collect();
        assert_eq!(listed, routes);
        assert_eq!(need_of(&Method::GET, "/app.js"), Some(Requirement::Name));
        assert_eq!(need_of(&Method::HEAD, "/metrics"), Some(MONITOR));
        assert_eq!(need_of(&Method::POST, "/v1/forgotten"), None);
        for path in
            ["/v1/streams/", "/v1/streams//records", "/v1/streams/a/", "/v1/streams/a/b/records"]
        {
            assert_eq!(need_of(&Method::GET, path), None, "{path}");
        }
    }
}
