//! The page that shows consensus: over the simulator (`tercet lab` without a subcommand), over the
//! nodes of `tercet dev`, and over any other nodes (`tercet page`).

mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::Context as _;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get, post};
use serde::Deserialize;
use serde_json::json;
use tercet_class::Program;
use tercet_client::{Access, ApiError, Client, v1};
use tercet_lab::ast::Step;
use tercet_lab::trace::Item;
use tercet_lab::{parse_step, trace};
use tercet_server::watch;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::sync::watch::{Receiver, Sender};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::WatchStream;

use self::relay::{Relay, is_relayed, only_appends};
use super::client::{START_A_CLUSTER, check_reachable};
use super::simulator::Simulator;
use crate::args::{ClusterPageArgs, PageArgs};
use crate::config::parse_node;
use crate::output::{Failure, line, note, shown};

/// The usual port of the page.
const PORT: u16 = 7100;

/// Serves the page until the program is stopped.
pub(super) async fn serve(
    args: &PageArgs,
    program: Option<Program>,
    file: Option<PathBuf>,
) -> anyhow::Result<u8> {
    if let Some(file) = &file {
        super::lab::read_script(file)?;
    }
    let nodes = program.as_ref().map_or_else(String::new, |program| format!(" with {program}"));
    let simulator = Simulator::new(program, file);
    let listener = listen(args.port, PORT).await?;
    let address = format!("http://{}/", listener.local_addr()?);
    line(format!("{address}   (the simulator{nodes}; Ctrl-C ends it)"))?;
    if args.open {
        open_browser(&address);
    }
    axum::serve(listener, tercet_server::page_service(simulator.routes())).await?;
    Ok(0)
}

/// Serves the page of a cluster on this machine, until the program is stopped. The browser needs no
/// token and trusts no new certificate, because this program has the access to the nodes.
pub(crate) async fn serve_cluster(args: &ClusterPageArgs) -> anyhow::Result<u8> {
    let ClusterPageArgs { config, may, page, nodes } = args;
    let (addresses, access) = nodes.resolve_with(config.as_deref(), "page", may)?;
    check_reachable(addresses.iter().map(String::as_str), START_A_CLUSTER)?;
    let client = Client::with_access(&addresses, access.as_ref())?;
    let statuses = client.statuses().await;
    let Some(first) = statuses.iter().find_map(|(_, status)| status.as_ref().ok()) else {
        let why = statuses.into_iter().find_map(|(_, status)| status.err()).unwrap_or_default();
        return Err(Failure::new(3, format!("no node says how it is: {why}")).into());
    };
    let mut addresses = BTreeMap::new();
    note_addresses(&mut addresses, &statuses);
    let (_, steps) = tokio::sync::watch::channel(Vec::new());
    let cluster = first.cluster_name.clone();
    let known = Sender::new((client, addresses));
    let relay = Relay::default();
    let live = Live { known, cluster, lines: None, nodes: Arc::default(), steps, relay };
    let listener = listen(page.port, PORT).await?;
    let address = format!("http://{}/", listener.local_addr()?);
    line(format!("{address}   (Ctrl-C ends it)"))?;
    if page.open {
        open_browser(&address);
    }
    axum::serve(listener, tercet_server::page_service(api(live))).await?;
    Ok(0)
}

/// Adds the client addresses that nodes report of their peers.
fn note_addresses(
    addresses: &mut BTreeMap<u8, String>,
    statuses: &[(String, Result<v1::StatusResponse, String>)],
) {
    let known = statuses.iter().filter_map(|(at, status)| Some((at, status.as_ref().ok()?)));
    let slot = |id: u32| u8::try_from(id).expect("a node's number is below 64");
    for peer in known.clone().flat_map(|(_, status)| &status.peers) {
        let is_news = peer.reachable || !addresses.contains_key(&slot(peer.id));
        if is_news && !peer.client_address.is_empty() {
            addresses.insert(slot(peer.id), peer.client_address.clone());
        }
    }
    // This program has reached these nodes at these addresses.
    addresses.extend(known.map(|(at, status)| (slot(status.node), at.clone())));
}

fn open_browser(address: &str) {
    if let Err(error) = open::that_detached(address) {
        note(&format!("no browser can be opened ({error}): open {address} yourself"));
    }
}

/// Listens on this port, or else on the usual one, or on a free one if that is taken.
async fn listen(port: Option<u16>, usual: u16) -> anyhow::Result<TcpListener> {
    let bind = |port| TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    match (port, bind(port.unwrap_or(usual)).await) {
        (_, Ok(listener)) => Ok(listener),
        (Some(port), Err(error)) => {
            Err(error).with_context(|| format!("port {port} cannot be used: choose another --port"))
        }
        (None, Err(_)) => bind(0).await.context("no port is free"),
    }
}

/// A line of the lab's language that somebody entered on the page.
#[derive(Debug)]
pub(crate) struct PageLine {
    pub(crate) text: String,
    pub(crate) step: Step,
    /// Gets the sentences that the line printed, or the reason why it failed.
    pub(crate) reply: oneshot::Sender<Result<Vec<String>, String>>,
}

/// What the prompt of `tercet dev --lab` and its page tell each other.
#[derive(Debug)]
pub(crate) struct PageLink {
    /// The lines that are entered on the page.
    pub(crate) lines: std::sync::mpsc::Receiver<PageLine>,
    pub(crate) story: PageStory,
    /// The number of nodes that lines can name. The prompt keeps it up to date.
    pub(crate) nodes: Arc<AtomicU8>,
}

/// All steps so far with what clients were told, as items of a trace. All pages show them.
#[derive(Clone, Debug)]
pub(crate) struct PageStory(Sender<Vec<String>>);

impl PageStory {
    /// Shows a step.
    pub(crate) fn begin(&self, text: &str) {
        let (at, text) = (watch::now(), text.to_owned());
        self.push(Item::Step { at, line: None, text, ok: true, found: None });
    }

    /// Shows what a step printed.
    pub(crate) fn tell(&self, text: &str) {
        self.push(Item::Told { at: watch::now(), text: text.to_owned() });
    }

    fn push(&self, item: Item) {
        self.0.send_modify(|items| items.push(trace::to_text(&[item])));
    }
}

/// Running nodes, for their page.
#[derive(Clone, Debug)]
struct Live {
    /// A client of all nodes that are known so far, and their addresses by their numbers.
    known: Sender<(Client, BTreeMap<u8, String>)>,
    /// The name of their cluster.
    cluster: String,
    /// The number of nodes that lines can name.
    nodes: Arc<AtomicU8>,
    /// Where lines of the lab's language go. It is missing without the lab.
    lines: Option<std::sync::mpsc::Sender<PageLine>>,
    steps: Receiver<Vec<String>>,
    relay: Relay,
}

impl Live {
    fn client(&self) -> Client {
        self.known.borrow().0.clone()
    }

    fn addresses(&self) -> BTreeMap<u8, String> {
        self.known.borrow().1.clone()
    }

    /// Asks the nodes for new members, and returns the numbers of all known nodes.
    async fn find_members(self) -> Vec<u8> {
        let client = self.client();
        let statuses = client.statuses().await;
        self.known.send_modify(|(known, addresses)| {
            note_addresses(addresses, &statuses);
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

/// Serves the page over these nodes, for as long as this process lives. Returns its address, and the
/// link between the page and the prompt. The port 0 is any free one.
pub(crate) fn serve_nodes(
    addresses: &[String],
    access: Option<&Access>,
    has_lab: bool,
    (port, open): (Option<u16>, bool),
) -> anyhow::Result<(String, PageLink)> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("tercet-page")
        .enable_all()
        .build()?;
    let (to_prompt, lines) = std::sync::mpsc::channel();
    let (steps, told) = tokio::sync::watch::channel(Vec::new());
    let inside = runtime.enter();
    let nodes = Arc::new(AtomicU8::new(u8::try_from(addresses.len())?));
    let client = Client::with_access(addresses, access)?;
    let live = Live {
        known: Sender::new((client, (1..).zip(addresses.iter().cloned()).collect())),
        cluster: "dev".to_owned(),
        nodes: Arc::clone(&nodes),
        lines: has_lab.then_some(to_prompt),
        steps: told,
        relay: Relay::default(),
    };
    drop(inside);
    // The usual port is the one below that of the first node.
    let first: Option<SocketAddr> = addresses.first().and_then(|address| address.parse().ok());
    let usual = first.map_or(PORT, |first| first.port().saturating_sub(1));
    let listener = runtime.block_on(listen(port, usual))?;
    let address = format!("http://{}/", listener.local_addr()?);
    let service = tercet_server::page_service(api(live));
    std::thread::spawn(move || runtime.block_on(axum::serve(listener, service).into_future()));
    if open {
        open_browser(&address);
    }
    Ok((address, PageLink { lines, story: PageStory(steps), nodes }))
}

/// Returns the requests that the page makes of running nodes.
fn api(live: Live) -> Router {
    Router::new()
        .route("/v1/watch", get(watch_nodes))
        .route("/v1/records", get(read).post(submit))
        .route("/v1/tail", get(tail))
        .route("/v1/nodes/{node}/{*path}", any(ask_node).layer(DefaultBodyLimit::max(16 << 20)))
        .route("/v1/transfer", post(transfer))
        .route("/v1/lab", post(run_line))
        .with_state(live)
        .merge(Simulator::default().routes())
}

/// An error as an answer to the page.
type Refused = (StatusCode, String);

fn refused(error: &ApiError) -> Refused {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", error.message))
}

/// Streams what happens on the nodes, and the steps of the prompt and of all pages.
async fn watch_nodes(
    State(live): State<Live>,
    Query(params): Query<BTreeMap<String, String>>,
) -> Result<Response, Refused> {
    let wanted =
        watch::wanted(&params).map_err(|error| (StatusCode::BAD_REQUEST, refused(&error).1))?;
    let mut hands = vec!["submit", "transfer"];
    hands.extend(live.lines.as_ref().map(|_| "lab"));
    let about = json!({
        "kind": "live",
        "at": watch::now(),
        "cluster": live.cluster,
        "nodes": live.addresses().len(),
        "addresses": live.addresses(),
        "hands": hands,
        "version": env!("CARGO_PKG_VERSION"),
    });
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
    let lines = watch::watch_cluster(&about, nodes, members, &wanted, move |slot, wanted| {
        let address = live.addresses()[&slot].clone();
        let client = live.client();
        async move { watch::reports_of(&address, client.access(), wanted).await }
    });
    Ok(watch::answer(lines.merge(steps)))
}

/// Answers `/v1/nodes/2/PATH` with what n2 answers to `/PATH`.
async fn ask_node(
    State(live): State<Live>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Refused> {
    let missing = || (StatusCode::NOT_FOUND, format!("there is no {method} {}\n", uri.path()));
    let rest = uri.path().strip_prefix("/v1/nodes/").unwrap_or_default();
    let (node, path) = rest.split_at(rest.find('/').ok_or_else(missing)?);
    let address = node.parse().ok().and_then(|slot: u8| live.addresses().remove(&slot));
    let address = address.filter(|_| is_relayed(&method, path)).ok_or_else(missing)?;
    if path == "/v1/append" && !only_appends(&body) {
        let why = "this port passes on only appends: send other requests to a node\n";
        return Err((StatusCode::BAD_REQUEST, why.to_owned()));
    }
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let client = live.client();
    live.relay.send((&address, client.access()), (method, &target), &headers, body).await.map_err(
        |error| {
            (StatusCode::BAD_GATEWAY, format!("n{node} does not answer: {}\n", error.root_cause()))
        },
    )
}

/// Appends the value in the body.
async fn submit(
    State(live): State<Live>,
    uri: Uri,
    headers: HeaderMap,
    value: Bytes,
) -> Result<Response, Refused> {
    // This port is easily taken for a node's.
    let of_nodes = ["idempotency-key", "expect-next", "content-encoding"];
    let kind = headers.get(header::CONTENT_TYPE).map_or(&[][..], |kind| kind.as_bytes());
    let is_json = String::from_utf8_lossy(kind).contains("json");
    if uri.query().is_some() || is_json || of_nodes.iter().any(|name| headers.contains_key(*name)) {
        let node = live.addresses().into_values().next().unwrap_or_default();
        let why =
            format!("this is the page, which takes only plain values: ask a node, at {node}\n");
        return Err((StatusCode::BAD_REQUEST, why));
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
    let (from, limit) = (from.unwrap_or(1), limit.unwrap_or(100).clamp(1, 100));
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
    let slot = to.as_deref().map(parse_node).transpose();
    let slot = slot.map_err(|why| (StatusCode::BAD_REQUEST, format!("to: {why}\n")))?;
    let leader = live.client().transfer(slot).await.map_err(|error| refused(&error))?;
    Ok(axum::Json(json!({"leader": leader})).into_response())
}

/// Runs a line of the lab's language at the prompt, and returns what it printed.
async fn run_line(State(live): State<Live>, text: String) -> Result<Response, Refused> {
    let needs_lab = || "this needs the lab: start the nodes with `tercet dev --lab`\n".to_owned();
    let lines = live.lines.ok_or_else(|| (StatusCode::FORBIDDEN, needs_lab()))?;
    let nodes = live.nodes.load(Ordering::SeqCst);
    let step = parse_step(&text, nodes).map_err(|error| {
        (StatusCode::BAD_REQUEST, trace::to_text(&[trace::error_item(&text, error)]))
    })?;
    let (reply, answer) = oneshot::channel();
    let ended = || (StatusCode::SERVICE_UNAVAILABLE, "the prompt has ended\n".to_owned());
    lines.send(PageLine { text, step, reply }).map_err(|_| ended())?;
    let said = answer.await.map_err(|_| ended())?;
    let said = said.map_err(|why| (StatusCode::CONFLICT, format!("{why}\n")))?;
    let at = watch::now();
    let said: Vec<Item> = said.into_iter().map(|text| Item::Told { at, text }).collect();
    Ok(([(header::CONTENT_TYPE, "application/jsonl")], trace::to_text(&said)).into_response())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    /// Sends a request, and returns the answer with its headers.
    async fn ask(port: u16, line: &str, headers: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n{headers}connection: close\r\n\
             content-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn the_page_gets_traces_and_scenarios() {
        let listener = listen(Some(0), PORT).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let service = tercet_server::page_service(Simulator::default().routes());
        tokio::spawn(async move { axum::serve(listener, service).await });

        let listed = ask(port, "GET /v1/scenarios", "", "").await;
        let (_, listed) = listed.split_once("\r\n\r\n").unwrap();
        let listed: Value = serde_json::from_str(listed).unwrap();
        assert_eq!(listed[0]["name"], "first-steps");

        let request = json!({"script": listed[0]["text"], "seed": 3}).to_string();
        let answer = ask(port, "POST /v1/simulate", "", &request).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert!(answer.contains("{\"kind\":\"became_leader\","), "{answer}");

        let answer = ask(port, "POST /v1/simulate", "", "{\"scrpt\":1}").await;
        assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("scrpt"), "{answer}");
        let foreign = "origin: http://evil.example\r\n";
        let answer = ask(port, "POST /v1/simulate", foreign, &request).await;
        assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
        let answer = ask(port, "GET /no-such-file", "", "").await;
        assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    }
}
