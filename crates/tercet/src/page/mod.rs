//! The page that shows consensus: over the simulator (`tercet lab` without a subcommand), over the
//! nodes of `tercet dev`, and over any other nodes (`tercet page`).

pub(crate) mod args;
mod key;
mod live;
mod relay;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use anyhow::Context as _;
use tercet_class::Program;
use tercet_client::{Access, Client};
use tercet_lab::backend::LabEvent;
use tercet_lab::trace::{self, Item, Micros, ReportedEvent};
use tercet_server::{Right, watch};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::sync::watch::Sender;

use self::args::ClusterPageArgs;
use self::key::Key;
use self::live::Live;
use crate::cli::connect::{START_A_CLUSTER, check_reachable};
use crate::lab::args::PageArgs;
use crate::lab::simulator::Simulator;
use crate::output::{line, note};

/// The usual port of the page.
const PORT: u16 = 7100;

/// Serves the page until the program is stopped.
pub(crate) async fn serve(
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
    let ClusterPageArgs { may, page, nodes } = args;
    let (addresses, access) = nodes.resolve_as("page")?;
    check_reachable(addresses.iter().map(String::as_str), START_A_CLUSTER)?;
    let client = Client::with_access(&addresses, access.as_ref())?;
    // A page that cannot read shows nothing.
    let may = [&may[..], &[Right::Read]].concat();
    let live = Live::discover(client, may).await?;
    let listener = listen(page.port, PORT).await?;
    let key = Key::random();
    let address = key.address(listener.local_addr()?);
    line(format!("{address}   (Ctrl-C ends it)"))?;
    if page.open {
        key::open_browser(&address);
    }
    axum::serve(listener, key.guard(tercet_server::page_service(live.routes()))).await?;
    Ok(0)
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

/// A line of the lab's language, or an item of its menu, that somebody entered on the page.
#[derive(Debug)]
pub(crate) struct PageLine {
    pub(crate) text: String,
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
        let at = watch::now();
        let text = text.to_owned();
        self.push(Item::Step { at, line: None, text, ok: true, found: None });
    }

    /// Shows what a step printed.
    pub(crate) fn tell(&self, text: &str) {
        self.push(Item::Told { at: watch::now(), text: text.to_owned() });
    }

    /// Notes that a step has succeeded, which began at that time.
    pub(crate) fn done(&self, at: Micros, text: &str) {
        self.push(Item::Done { at, text: text.to_owned() });
    }

    /// Passes an event on if it is about a process, which the lab starts and ends. The nodes report all others themselves.
    pub(crate) fn note(&self, event: &LabEvent) {
        if matches!(&*event.kind, "started" | "crashed" | "paused" | "resumed" | LabEvent::WIPED) {
            self.push(Item::Event(ReportedEvent { at: watch::now(), ..event.into() }));
        }
    }

    fn push(&self, item: Item) {
        self.0.send_modify(|items| items.push(trace::to_text(&[item])));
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
    let mut live = Live::new(client, "dev", (1..).zip(addresses.iter().cloned()).collect());
    live.nodes = Arc::clone(&nodes);
    live.lines = has_lab.then_some(to_prompt);
    live.steps = told;
    drop(inside);
    // The usual port is the one below that of the first node.
    let first: Option<SocketAddr> = addresses.first().and_then(|address| address.parse().ok());
    let usual = first.map_or(PORT, |first| first.port().saturating_sub(1));
    let listener = runtime.block_on(listen(port, usual))?;
    let mut address = format!("http://{}/", listener.local_addr()?);
    let mut service = tercet_server::page_service(live.routes());
    // Nodes that ask for nothing are open to this machine anyway.
    if access.is_some() {
        let key = Key::random();
        address = key.address(listener.local_addr()?);
        service = key.guard(service);
    }
    std::thread::spawn(move || runtime.block_on(axum::serve(listener, service).into_future()));
    match (open, access) {
        (true, Some(_)) => key::open_browser(&address),
        (true, None) => open_browser(&address),
        (false, _) => {}
    }
    Ok((address, PageLink { lines, story: PageStory(steps), nodes }))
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
