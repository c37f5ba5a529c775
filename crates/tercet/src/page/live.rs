//! The requests that the page makes of running nodes. They go out with this program's access, as far as the
//! page's own rights allow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tercet_client::explain::Report;
use tercet_client::v1::cluster_client::ClusterClient;
use tercet_client::{Access, ApiError, Client, Reason, v1};
use tercet_lab::trace::Item;
use tercet_lab::{parse_step, trace};
use tercet_server::{Right, watch};
use tokio::sync::oneshot;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::WatchStream;

use super::PageLine;
use super::relay::{ANSWER_BYTES_MAX, Relay, Target, only_appends, right_for};
use crate::config::parse_node;
use crate::lab::simulator::Simulator;
use crate::output::{Failure, shown};
use crate::shell;

/// How often the page asks at its start. Behind a balancer, the next connection may pass a node that hangs.
const FIRST_ATTEMPTS: usize = 4;

/// Running nodes, for their page.
#[derive(Clone, Debug)]
pub(super) struct Live {
    /// A client of all nodes that are known so far, and their addresses by their numbers.
    known: Sender<(Client, BTreeMap<u8, String>)>,
    /// The addresses that the user has given, and that no single node calls its own. Each may be a balancer's.
    shared: BTreeSet<String>,
    /// The name of their cluster.
    cluster: String,
    /// The number of nodes that lines can name.
    pub(super) nodes: Arc<AtomicU8>,
    /// Where lines of the lab's language go. It is missing without the lab.
    pub(super) lines: Option<std::sync::mpsc::Sender<PageLine>>,
    pub(super) steps: Receiver<Vec<String>>,
    /// What the page may do, if the access allows it.
    may: Vec<Right>,
    relay: Relay,
}

/// The part of a node's `/v1/about` that finds the others.
#[derive(Deserialize)]
struct About {
    cluster: String,
    node: u8,
    addresses: BTreeMap<u8, String>,
}

/// A node's `/v1/permissions`.
#[derive(Serialize, Deserialize)]
struct Permissions {
    name: String,
    may: Vec<Right>,
    prefixes: Vec<String>,
    #[serde(default = "every_group")]
    groups: Vec<String>,
}

/// A node of release 0.4.0 names no groups, and lets a client change all.
fn every_group() -> Vec<String> {
    vec!["*".to_owned()]
}

impl Live {
    /// Returns nodes for a page that may do all that the client's access allows.
    pub(super) fn new(client: Client, cluster: &str, addresses: BTreeMap<u8, String>) -> Self {
        Self {
            known: Sender::new((client, addresses)),
            shared: BTreeSet::new(),
            cluster: cluster.to_owned(),
            nodes: Arc::default(),
            lines: None,
            steps: tokio::sync::watch::channel(Vec::new()).1,
            may: vec![Right::Operate],
            relay: Relay::default(),
        }
    }

    /// Asks a client's nodes for their cluster, for a page with these rights.
    pub(super) async fn discover(client: Client, may: Vec<Right>) -> Result<Self, Failure> {
        let mut live = Self { may, ..Self::new(client.clone(), "", BTreeMap::new()) };
        let mut permissions = live.permissions().await;
        for _ in 1..FIRST_ATTEMPTS {
            if matches!(permissions, Err(Refused::Text(..))) {
                permissions = live.permissions().await;
            }
        }
        let permissions = permissions.map_err(|refused| refused.into_failure())?;
        if !permissions.may.contains(&Right::Read) {
            let why = "the web UI shows records: use a token from `tercet token --may read`";
            return Err(Failure::new(1, why));
        }
        let mut addresses = BTreeMap::new();
        if permissions.prefixes.is_empty() {
            let statuses = client.statuses_of_members().await;
            let is_shared = |address: &&str| !is_of_one_node(address, &statuses);
            live.shared = client.addresses().filter(is_shared).map(str::to_owned).collect();
            note_addresses(&mut addresses, &statuses, &live.shared);
            let first = statuses.into_iter().find_map(|(_, status)| status.ok());
            live.cluster = first.map(|status| status.cluster_name).unwrap_or_default();
        } else {
            // A token with a prefix gets no status.
            for address in client.addresses() {
                let Ok(about) = live.get::<About>(address, "/v1/about").await else { continue };
                if about.addresses.values().filter(|own| *own == address).count() != 1 {
                    live.shared.insert(address.to_owned());
                }
                for (node, address) in about.addresses {
                    addresses.entry(node).or_insert(address);
                }
                addresses.insert(about.node, address.to_owned());
                live.cluster = about.cluster;
            }
        }
        if addresses.is_empty() {
            return Err(Failure::new(3, "no node says which nodes there are: see tercet explain"));
        }
        live.known.send_modify(|known| known.1 = addresses);
        Ok(live)
    }

    /// Returns the requests that the page makes.
    pub(super) fn routes(self) -> Router {
        Router::new()
            .route("/v1/about", get(about))
            .route("/v1/permissions", get(permissions))
            .route("/v1/watch", get(watch_nodes))
            .route("/v1/records", get(read).post(submit))
            .route("/v1/tail", get(tail))
            .route("/v1/nodes/{node}/{*path}", any(ask_node).layer(DefaultBodyLimit::max(16 << 20)))
            .route("/v1/transfer", post(transfer))
            .route("/v1/lab", post(run_line))
            .with_state(self)
            .merge(Simulator::default().routes())
    }

    fn allows(&self, right: Right) -> bool {
        self.may.iter().any(|own| own.includes(right))
    }

    fn require(&self, right: Right) -> Result<(), Refused> {
        if self.allows(right) {
            return Ok(());
        }
        let why = format!("this page may not {right}: start it with `tercet page --may {right}`");
        Err(Refused::Api(Box::new(ApiError::new(Reason::Forbidden, why))))
    }

    /// Asks one node for a document.
    async fn get<T: DeserializeOwned>(&self, address: &str, path: &str) -> Result<T, Refused> {
        let client = self.client();
        let silent = |why: &dyn std::fmt::Display| {
            Refused::Text(StatusCode::BAD_GATEWAY, format!("{address} does not answer: {why}"))
        };
        let headers = HeaderMap::new();
        let target = Target { address: address.to_owned(), node: None };
        let node = (&target, client.access());
        let sent = self.relay.send(node, (Method::GET, path), &headers, Bytes::new()).await;
        let response = sent.map_err(|error| silent(error.root_cause()))?;
        let status = response.status();
        let body = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await;
        let body = body.map_err(|error| silent(&error))?;
        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| silent(&error));
        }
        let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
        let why = problem["detail"].as_str().unwrap_or_default();
        if status == StatusCode::UNAUTHORIZED {
            return Err(Refused::Api(Box::new(ApiError::new(Reason::Unauthenticated, why))));
        }
        Err(Refused::Text(status, why.to_owned()))
    }

    /// Returns what the access allows, by the first node that says it, and what the page may do of that.
    async fn permissions(&self) -> Result<Permissions, Refused> {
        let mut asked = JoinSet::new();
        let mut addresses = BTreeSet::from_iter(self.addresses().into_values());
        addresses.extend(self.client().addresses().map(str::to_owned));
        for address in addresses {
            let live = self.clone();
            asked.spawn(async move { live.get::<Permissions>(&address, "/v1/permissions").await });
        }
        let mut failure = Refused::Text(StatusCode::BAD_GATEWAY, "no node answers".to_owned());
        while let Some(Ok(answer)) = asked.join_next().await {
            match answer {
                Ok(permissions) => return Ok(self.narrow(permissions)),
                Err(refusal @ Refused::Api(_)) => return Err(refusal),
                Err(silence) => failure = silence,
            }
        }
        Err(failure)
    }

    fn narrow(&self, mut permissions: Permissions) -> Permissions {
        permissions.may.retain(|right| self.allows(*right));
        if !self.allows(Right::Operate) {
            permissions.groups.clear();
        }
        permissions
    }

    /// Returns the first line of `/v1/watch`. While no node answers, the page's own rights count.
    fn about(&self, permissions: Option<&Permissions>) -> Value {
        let may = |right| match permissions {
            Some(known) => known.may.contains(&right) && known.prefixes.is_empty(),
            None => self.allows(right),
        };
        let hands = [
            ("submit", may(Right::Append)),
            ("transfer", may(Right::Operate)),
            ("lab", self.lines.is_some()),
        ];
        let hands = hands.into_iter().filter_map(|(hand, is_there)| is_there.then_some(hand));
        json!({
            "kind": "live",
            "at": watch::now(),
            "cluster": self.cluster,
            "nodes": self.addresses().len(),
            "addresses": self.addresses(),
            "hands": Vec::from_iter(hands),
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    /// Returns the permissions, or `None` if no node answers. It fails if the nodes refuse the access.
    async fn permissions_unless_refused(&self) -> Result<Option<Permissions>, Refused> {
        if self.client().access().is_none() {
            return Ok(None);
        }
        match self.permissions().await {
            Ok(permissions) => Ok(Some(permissions)),
            Err(refusal @ Refused::Api(_)) => Err(refusal),
            Err(Refused::Text(..)) => Ok(None),
        }
    }

    fn client(&self) -> Client {
        self.known.borrow().0.clone()
    }

    fn addresses(&self) -> BTreeMap<u8, String> {
        self.known.borrow().1.clone()
    }

    /// Returns where the requests for a node go.
    fn target(&self, slot: u8) -> Option<Target> {
        let address = self.addresses().remove(&slot)?;
        Some(Target { node: self.shared.contains(&address).then_some(slot), address })
    }

    /// Asks the nodes for new members, and returns the numbers of all known nodes.
    async fn find_members(self) -> Vec<u8> {
        let client = self.client();
        let statuses = client.statuses().await;
        self.known.send_modify(|(known, addresses)| {
            note_addresses(addresses, &statuses, &self.shared);
            // Earlier addresses stay: only they may be reachable from here.
            let all = known.addresses().chain(addresses.values().map(String::as_str));
            let all: BTreeSet<String> = all.map(str::to_owned).collect();
            if all.len() > known.addresses().count()
                && let Ok(wider) = Client::with_access(&all, client.access())
            {
                *known = wider;
            }
        });
        self.addresses().into_keys().collect()
    }
}

/// Returns whether exactly one node is said to serve clients at an address.
fn is_of_one_node(address: &str, statuses: &[Report]) -> bool {
    let known = statuses.iter().filter_map(|(_, status)| status.as_ref().ok());
    let members = known.flat_map(|status| &status.members);
    let owners = members.filter(|member| member.client_address == address);
    owners.map(|member| member.id).collect::<BTreeSet<u32>>().len() == 1
}

/// Adds the client addresses that nodes report of their peers. A node that was reached at a shared address keeps it.
fn note_addresses(
    addresses: &mut BTreeMap<u8, String>,
    statuses: &[Report],
    shared: &BTreeSet<String>,
) {
    let known = statuses.iter().filter_map(|(at, status)| Some((at, status.as_ref().ok()?)));
    let slot = |id: u32| u8::try_from(id).expect("a node's number is below 64");
    for peer in known.clone().flat_map(|(_, status)| &status.peers) {
        let is_news = addresses
            .get(&slot(peer.id))
            .is_none_or(|known| peer.reachable && !shared.contains(known));
        if is_news && !peer.client_address.is_empty() {
            addresses.insert(slot(peer.id), peer.client_address.clone());
        }
    }
    // This program has reached these nodes at these addresses.
    addresses.extend(known.map(|(at, status)| (slot(status.node), at.clone())));
}

/// An error as an answer to the page.
enum Refused {
    /// The nodes or the page's own rights refuse the request. It has the form of a node's refusal.
    Api(Box<ApiError>),
    Text(StatusCode, String),
}

impl Refused {
    fn into_failure(self) -> Failure {
        match self {
            Self::Api(error) => Failure::new(1, error.message),
            Self::Text(_, why) => Failure::new(3, format!("no node says how it is: {why}")),
        }
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let error = match self {
            Self::Api(error) => error,
            Self::Text(status, why) => {
                return (status, format!("{}\n", why.trim_end())).into_response();
            }
        };
        let status = if error.reason == Reason::Forbidden {
            StatusCode::FORBIDDEN
        } else if error.reason == Reason::Unauthenticated {
            StatusCode::UNAUTHORIZED
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        let problem = json!({
            "status": status.as_u16(),
            "reason": error.reason.to_string(),
            "outcome": error.outcome.as_str(),
            "detail": error.message,
        });
        let kind = [(header::CONTENT_TYPE, "application/problem+json")];
        (status, kind, problem.to_string()).into_response()
    }
}

fn refused(error: &ApiError) -> Refused {
    Refused::Api(Box::new(error.clone()))
}

fn bad_request(why: impl Into<String>) -> Refused {
    Refused::Text(StatusCode::BAD_REQUEST, why.into())
}

async fn about(State(live): State<Live>) -> Result<Response, Refused> {
    let permissions = live.permissions_unless_refused().await?;
    Ok(axum::Json(live.about(permissions.as_ref())).into_response())
}

async fn permissions(State(live): State<Live>) -> Result<Response, Refused> {
    Ok(axum::Json(live.permissions().await?).into_response())
}

/// Streams what happens on the nodes, and the steps of the prompt and of all pages.
async fn watch_nodes(
    State(live): State<Live>,
    Query(params): Query<BTreeMap<String, String>>,
) -> Result<Response, Refused> {
    let wanted = watch::wanted(&params).map_err(|error| bad_request(error.message))?;
    let permissions = live.permissions_unless_refused().await?;
    if permissions.as_ref().is_some_and(|known| !known.prefixes.is_empty()) {
        let why = "events are for the whole cluster: use a token without --prefix";
        return Err(refused(&ApiError::new(Reason::Forbidden, why)));
    }
    let about = live.about(permissions.as_ref());
    let mut told = 0;
    let new_steps = move |steps: Vec<String>| {
        let new = steps[told..].concat();
        told = steps.len();
        new
    };
    let steps = WatchStream::new(live.steps.clone()).map(new_steps);
    let steps = steps.filter(|new| !new.is_empty());
    let nodes = live.addresses().keys().copied().collect();
    let asked = live.clone();
    let members = move || asked.clone().find_members();
    let is_refused = Arc::new(AtomicBool::new(false));
    let noted = Arc::clone(&is_refused);
    let lines = watch::watch_cluster(&about, nodes, members, &wanted, move |slot, wanted| {
        reports_of(live.clone(), slot, wanted, Arc::clone(&noted))
    });
    // A node that refuses the access is not away. The stream ends, and the page's next request gets the reason.
    let lines = lines.take_while(move |_| !is_refused.load(Ordering::SeqCst));
    // The steps have no end, so `None` marks that of the lines.
    let lines = lines.map(Some).chain(tokio_stream::once(None));
    Ok(watch::answer(lines.merge(steps.map(Some)).map_while(|line| line)))
}

/// Returns the reports of a node. Sets `is_refused` if the cluster refuses the access.
async fn reports_of(
    live: Live,
    slot: u8,
    wanted: v1::WatchRequest,
    is_refused: Arc<AtomicBool>,
) -> Result<watch::Reports, String> {
    let target = live.target(slot).expect("no node is forgotten");
    let client = live.client();
    let reports = match watch_at(&target, client.access(), wanted).await {
        Ok(reports) => reports,
        Err(status) => {
            if status.code() == tonic::Code::Unauthenticated {
                // One node that refuses alone must not end the stream of the others.
                is_refused
                    .fetch_or(live.permissions_unless_refused().await.is_err(), Ordering::SeqCst);
            }
            return Err(watch::root_cause(&status));
        }
    };
    Ok(Box::pin(reports.map(move |report| {
        if report.as_ref().is_err_and(|status| status.code() == tonic::Code::Unauthenticated) {
            is_refused.store(true, Ordering::SeqCst);
        }
        report
    })))
}

async fn watch_at(
    target: &Target,
    access: Option<&Access>,
    wanted: v1::WatchRequest,
) -> Result<watch::Reports, tonic::Status> {
    if target.node.is_none() {
        return watch::reports_of(&target.address, access, wanted).await;
    }
    let channel = target.connect(access).await;
    let channel =
        channel.map_err(|error| tonic::Status::unavailable(error.root_cause().to_string()))?;
    Ok(Box::pin(ClusterClient::new(channel).watch(wanted).await?.into_inner()))
}

/// Answers `/v1/nodes/2/PATH` with what n2 answers to `/PATH`.
async fn ask_node(
    State(live): State<Live>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Refused> {
    let missing =
        || Refused::Text(StatusCode::NOT_FOUND, format!("there is no {method} {}", uri.path()));
    let rest = uri.path().strip_prefix("/v1/nodes/").unwrap_or_default();
    let (node, path) = rest.split_at(rest.find('/').ok_or_else(missing)?);
    let target = node.parse().ok().and_then(|slot| live.target(slot)).ok_or_else(missing)?;
    live.require(right_for(&method, path).ok_or_else(missing)?)?;
    if path == "/v1/permissions" {
        let permissions = live.get(&target.address, path).await?;
        return Ok(axum::Json(live.narrow(permissions)).into_response());
    }
    if path == "/v1/append" && !only_appends(&body) {
        return Err(bad_request("this port passes on only appends: send other requests to a node"));
    }
    let path = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let client = live.client();
    let sent = live.relay.send((&target, client.access()), (method, &path), &headers, body);
    sent.await.map_err(|error| {
        let why = format!("n{node} does not answer: {}", error.root_cause());
        Refused::Text(StatusCode::BAD_GATEWAY, why)
    })
}

/// Appends the value in the body.
async fn submit(
    State(live): State<Live>,
    uri: Uri,
    headers: HeaderMap,
    value: Bytes,
) -> Result<Response, Refused> {
    live.require(Right::Append)?;
    // This port is easily taken for a node's.
    let of_nodes = ["idempotency-key", "expect-next", "content-encoding"];
    let kind = headers.get(header::CONTENT_TYPE).map_or(&[][..], |kind| kind.as_bytes());
    let is_json = String::from_utf8_lossy(kind).contains("json");
    if uri.query().is_some() || is_json || of_nodes.iter().any(|name| headers.contains_key(*name)) {
        let node = live.addresses().into_values().next().unwrap_or_default();
        let why = format!("this is the page, which takes only plain values: ask a node, at {node}");
        return Err(bad_request(why));
    }
    let done = live.client().submit([value]).await.map_err(|error| refused(&error))?;
    Ok(axum::Json(json!({"first_seq": done.first_seq})).into_response())
}

/// Returns where the log begins and ends.
async fn tail(State(live): State<Live>) -> Result<Response, Refused> {
    let tail = live.client().tail(false).await.map_err(|error| refused(&error))?;
    Ok(axum::Json(tail).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReadParams {
    from: Option<u64>,
    limit: Option<u64>,
}

/// Returns up to 100 values from the record `from` on, one a line.
async fn read(
    State(live): State<Live>,
    Query(ReadParams { from, limit }): Query<ReadParams>,
) -> Result<Response, Refused> {
    let from = from.unwrap_or(1);
    let limit = limit.unwrap_or(100).clamp(1, 100);
    let records = live.client().read(from, limit).await.map_err(|error| refused(&error))?;
    let lines = records.iter().flat_map(|record| [shown(&record.value), b"\n".to_vec()].concat());
    let kind = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    Ok((kind, lines.collect::<Vec<u8>>()).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferParams {
    to: Option<String>,
}

/// Transfers leadership to the node in `to`, or to the one with the most complete log.
async fn transfer(
    State(live): State<Live>,
    Query(TransferParams { to }): Query<TransferParams>,
) -> Result<Response, Refused> {
    live.require(Right::Operate)?;
    let slot = to.as_deref().map(parse_node).transpose();
    let slot = slot.map_err(|why| bad_request(format!("to: {why}")))?;
    let leader = live.client().transfer(slot).await.map_err(|error| refused(&error))?;
    Ok(axum::Json(json!({"leader": leader})).into_response())
}

/// Runs a line of the lab's language or an item of the menu at the prompt, and returns what it printed.
async fn run_line(State(live): State<Live>, text: String) -> Result<Response, Refused> {
    let needs_lab = || "this needs the lab: start the nodes with `tercet dev --lab`".to_owned();
    let lines = live.lines.ok_or_else(|| Refused::Text(StatusCode::FORBIDDEN, needs_lab()))?;
    let nodes = live.nodes.load(Ordering::SeqCst);
    let is_item = text.split_whitespace().next().is_some_and(shell::is_item);
    if !is_item && let Err(error) = parse_step(&text, nodes) {
        return Err(bad_request(trace::to_text(&[trace::error_item(&text, error)])));
    }
    let (reply, answer) = oneshot::channel();
    let ended =
        || Refused::Text(StatusCode::SERVICE_UNAVAILABLE, "the prompt has ended".to_owned());
    lines.send(PageLine { text, reply }).map_err(|_| ended())?;
    let said = answer.await.map_err(|_| ended())?;
    let said = said.map_err(|why| Refused::Text(StatusCode::CONFLICT, why))?;
    let at = watch::now();
    let said: Vec<Item> = said.into_iter().map(|text| Item::Told { at, text }).collect();
    Ok(([(header::CONTENT_TYPE, "application/jsonl")], trace::to_text(&said)).into_response())
}
