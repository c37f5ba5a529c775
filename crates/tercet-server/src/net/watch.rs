//! What happens on all nodes of a cluster as one stream of lines, for pages and programs.
//! docs/internals/trace-format.md describes the lines.
//!
//! A *report* is one item of a node's history, such as an event, a message or its state. Each node
//! offers its own reports over gRPC. The watcher runs one follower for each node, and merges them:
//!
//! ```text
//!   n1: reports ─► ReportFollower ─┐
//!   n2: reports ─► ReportFollower ─┼─► watch_cluster ─► lines of JSON
//!   n3: (down)     ReportFollower ─┘
//! ```
//! A follower adds three kinds of lines: `clock` when it has connected, `gap` when it has read too
//! slowly and missed reports, and `away` when its node does not answer.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::body::Body;
use axum::response::Response;
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use serde_json::json;
use tercet_client::v1::cluster_client::ClusterClient;
use tercet_client::{Access, ApiError, Channel, Reason, to_status, v1};
use tercet_replica::report::{Micros, micros};
use tercet_streams::ClientName;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use super::response::streamed;
use crate::history::{HistoryPlace, KEPT_FOR, Report};
use crate::security::is_revocation;
use crate::service::NodeHandle;

/// How long reports are collected before they are sent.
const COLLECTED_FOR: Duration = Duration::from_millis(20);
/// The most reports in one message between nodes.
const REPORTS_MAX: usize = 500;
/// The pause before a node that did not answer is asked again.
const RETRY: Duration = Duration::from_millis(250);
/// The pause between two looks for new members.
const MEMBERS_EVERY: Duration = Duration::from_millis(500);
/// How long a node may be silent before it is asked whether it lives, and how long it may take to
/// answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The header in which a node names the client for which it asks. The other node checks that name,
/// too: the first one may not know of a revocation.
const FOR_CLIENT: &str = "tercet-for-bin";

/// The reports of one node.
pub type Reports = BoxStream<'static, Result<v1::WatchResponse, Status>>;

/// Returns the reports of this node, from `back_ms` ago on. They end with an error when it stops,
/// when the client's name is revoked, or when this node cannot know whether it is.
pub(crate) fn reports(node: &NodeHandle, wanted: &v1::WatchRequest) -> Reports {
    let back = wanted.back_ms.map_or(KEPT_FOR, Duration::from_millis);
    let ended = node.until(NodeHandle::check_revocations);
    let revoked = node.guard.clone().until_revoked(node.client.clone());
    let reader = OwnReportReader {
        node: node.clone(),
        kinds: wanted.kinds.clone(),
        place: HistoryPlace::Back(back),
        last: None,
        is_first: true,
    };
    let read = stream::unfold(reader, |mut reader| async move {
        let messages = reader.next().await;
        Some((stream::iter(messages.into_iter().map(Ok)), reader))
    });
    let end = async move {
        let error = tokio::select! {
            error = ended => error,
            error = revoked => error,
        };
        Err(to_status(&error))
    };
    end_with(read.flatten(), end).boxed()
}

/// Turns the history of this node into messages.
struct OwnReportReader {
    node: NodeHandle,
    /// The kinds of reports that are wanted; empty for all.
    kinds: Vec<String>,
    /// Where the next read of the history begins.
    place: HistoryPlace,
    /// The number of the last event or message that was read.
    last: Option<u64>,
    /// Whether no message was returned yet.
    is_first: bool,
}

impl OwnReportReader {
    /// Waits for reports, and returns the wanted ones.
    async fn next(&mut self) -> Vec<v1::WatchResponse> {
        if !self.is_first {
            tokio::time::sleep(COLLECTED_FOR).await;
        }
        let reports = self.node.history.read(&mut self.place).await;
        let missed = missed(&reports, &mut self.last);
        let wanted: Vec<&Report> = reports.iter().filter(|report| self.wants(report)).collect();
        let mut messages: Vec<_> = wanted.chunks(REPORTS_MAX).map(message_of).collect();
        if self.is_first && messages.is_empty() {
            // The first message shows that the node answers.
            messages.push(v1::WatchResponse::default());
        }
        self.is_first = false;
        if let Some(first) = messages.first_mut() {
            first.boot_us = self.node.history.boot;
            first.now_us = self.node.history.now();
            first.missed = missed;
        }
        messages
    }

    fn wants(&self, report: &Report) -> bool {
        self.kinds.is_empty() || self.kinds.iter().any(|kind| kind == report.kind())
    }
}

/// Returns a message with one line of JSON for each report.
fn message_of(reports: &[&Report]) -> v1::WatchResponse {
    let lines = reports.iter().map(|report| {
        serde_json::to_string(report).expect("a report has only text as keys") + "\n"
    });
    v1::WatchResponse { lines: lines.collect(), ..Default::default() }
}

/// Returns the items of a stream. If `last` completes before they end, its result is the last item.
pub(crate) fn end_with<T: Send>(
    items: impl Stream<Item = T> + Send,
    last: impl Future<Output = T> + Send,
) -> impl Stream<Item = T> + Send {
    stream::unfold(Some((Box::pin(items), Box::pin(last))), async |state| {
        let (mut items, mut last) = state?;
        tokio::select! {
            biased;
            item = &mut last => Some((item, None)),
            item = items.next() => Some((item?, Some((items, last)))),
        }
    })
}

/// Returns the line that says why a node's reports have ended.
pub(crate) fn away(node: u8, why: &str) -> String {
    format!("{}\n", json!({"kind": "away", "at": now(), "node": node, "why": why}))
}

/// Returns the last line for a client whose token or certificate is not accepted any more.
pub(crate) fn refused(node: u8, why: &str) -> String {
    format!("{}\n", json!({"kind": "away", "at": now(), "node": node, "why": why, "refused": true}))
}

/// Returns the client for which another node asks, if it names one.
pub(crate) fn client_behind(headers: &MetadataMap) -> Result<Option<ClientName>, ApiError> {
    let Some(value) = headers.get_bin(FOR_CLIENT) else { return Ok(None) };
    let name = value.to_bytes().ok().and_then(|name| ClientName::new(str::from_utf8(&name).ok()?));
    name.map(Some).ok_or_else(|| ApiError::new(Reason::Invalid, format!("{FOR_CLIENT} is no name")))
}

/// Returns how many events and messages are missing before these reports. They are numbered without
/// gaps: after `last` = 7, reports from 10 on have missed 2. Sets `last` to their last number.
pub(crate) fn missed(reports: &[Report], last: &mut Option<u64>) -> u64 {
    let mut numbers = reports.iter().filter_map(Report::seq);
    let Some(first) = numbers.next() else { return 0 };
    let before = last.replace(numbers.next_back().unwrap_or(first));
    before.map_or(0, |before| first.saturating_sub(before + 1))
}

/// Connects to the node that serves clients at this address, and returns its reports.
///
/// # Errors
/// The node does not answer, or refuses. [`root_cause`] has the reason in a few words.
pub async fn reports_of(
    address: &str,
    access: Option<&Access>,
    wanted: v1::WatchRequest,
) -> Result<Reports, Status> {
    reports_for(&ClientName::ANONYMOUS, address, access, wanted).await
}

/// Does the same as [`reports_of`], for this client.
async fn reports_for(
    client: &ClientName,
    address: &str,
    access: Option<&Access>,
    wanted: v1::WatchRequest,
) -> Result<Reports, Status> {
    let mut wanted = Request::new(wanted);
    if !client.is_anonymous() {
        wanted
            .metadata_mut()
            .insert_bin(FOR_CLIENT, MetadataValue::from_bytes(client.as_str().as_bytes()));
    }
    let mut client = cluster_client(address, access).map_err(Status::unavailable)?;
    let answer = tokio::time::timeout(2 * PATIENCE, client.watch(wanted)).await;
    let answer = answer.map_err(|_| Status::unavailable("it does not answer"))?;
    Ok(answer?.into_inner().boxed())
}

/// Returns a client of the node at this address, which connects at its first call.
pub(crate) fn cluster_client(
    address: &str,
    access: Option<&Access>,
) -> Result<ClusterClient<Channel>, String> {
    let channel = Channel::new(address, access, |endpoint| {
        endpoint
            .connect_timeout(PATIENCE)
            .http2_keep_alive_interval(PATIENCE)
            .keep_alive_timeout(PATIENCE)
            .keep_alive_while_idle(true)
    });
    Ok(ClusterClient::new(channel?))
}

/// Returns the reports of this node or of one of its peers.
pub(crate) async fn reports_of_peer(
    node: &NodeHandle,
    slot: u8,
    wanted: v1::WatchRequest,
) -> Result<Reports, String> {
    if slot == node.id() {
        return Ok(reports(node, &wanted));
    }
    let status = node.status().await.map_err(|error| error.message)?;
    let peer = status.peers.into_iter().find(|peer| peer.id == u32::from(slot));
    let address = peer.map(|peer| peer.client_address).unwrap_or_default();
    if address.is_empty() {
        return Err("it was not seen yet".to_owned());
    }
    // While secrets are being replaced, the other node may accept only one of them.
    let mut refusal = Status::unavailable("");
    for access in &node.guard.trust().accesses {
        match reports_for(&node.client, &address, access.as_ref(), wanted.clone()).await {
            Ok(reports) => return Ok(reports),
            Err(status) => refusal = status,
        }
        if is_revocation(refusal.message()) {
            break;
        }
    }
    Err(root_cause(&refusal))
}

/// Returns the slots of a node and of its peers.
pub(crate) fn slots_of(status: &v1::StatusResponse) -> Vec<u8> {
    let nodes = status.peers.iter().map(|peer| peer.id).chain([status.node]);
    nodes.filter_map(|slot| u8::try_from(slot).ok()).collect()
}

/// Returns lines as an HTTP response that goes on for as long as they do.
pub fn answer(lines: impl Stream<Item = String> + Send + 'static) -> Response {
    streamed("application/jsonl", Body::from_stream(lines.map(Ok::<_, Infallible>)))
}

/// Returns the innermost reason of an error, such as `Connection refused`.
pub fn root_cause(status: &Status) -> String {
    let mut reason = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        reason = error.to_string();
        source = error.source();
    }
    reason
}

/// Returns what happens on these nodes, as lines. The first line is `about`.
///
/// - `connect` returns the reports of a node. It is called again when they have ended.
/// - `members` is called again and again, and each new node that it returns is watched, too.
///
/// The lines end only if a node says that the client's name is revoked. Any node may say so,
/// because the one that the client has asked may be the last to know.
pub fn watch_cluster<C, F, M, G>(
    about: &serde_json::Value,
    mut nodes: Vec<u8>,
    members: M,
    wanted: &v1::WatchRequest,
    connect: C,
) -> impl Stream<Item = String> + use<C, F, M, G>
where
    C: Fn(u8, v1::WatchRequest) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<Reports, String>> + Send + 'static,
    M: Fn() -> G + Send + Sync + 'static,
    G: Future<Output = Vec<u8>> + Send,
{
    let (lines, received) = mpsc::channel(16);
    let closed = lines.clone();
    let wanted = wanted.clone();
    let follow_all = async move {
        // The followers end when this set is dropped.
        let mut followers = tokio::task::JoinSet::new();
        let mut followed = BTreeSet::new();
        let refusal = loop {
            for node in nodes {
                if !followed.insert(node) {
                    continue;
                }
                let follower = ReportFollower {
                    node,
                    lines: lines.clone(),
                    wanted: wanted.clone(),
                    connect: connect.clone(),
                };
                followers.spawn(follower.follow());
            }
            let look_again = async {
                tokio::time::sleep(MEMBERS_EVERY).await;
                members().await
            };
            nodes = tokio::select! {
                nodes = look_again => nodes,
                // A follower ends only for a revocation, and returns the last line.
                Some(Ok(refusal)) = followers.join_next() => break refusal,
            };
        };
        followers.shutdown().await;
        // The reader may have left.
        let _ = lines.send(refusal).await;
    };
    tokio::spawn(async move {
        tokio::select! {
            () = follow_all => {}
            () = closed.closed() => {}
        }
    });
    stream::iter([format!("{about}\n")]).chain(ReceiverStream::new(received))
}

/// Passes on the reports of one node.
struct ReportFollower<C> {
    node: u8,
    lines: mpsc::Sender<String>,
    wanted: v1::WatchRequest,
    connect: C,
}

impl<C, F> ReportFollower<C>
where
    C: Fn(u8, v1::WatchRequest) -> F,
    F: Future<Output = Result<Reports, String>>,
{
    /// Follows the node until it says that the client's name is revoked, and returns the line for
    /// that. If the node does not answer, says so once, and tries again and again.
    async fn follow(mut self) -> String {
        // The reason in the last `away` line, so that the same one is not sent again.
        let mut told = String::new();
        loop {
            let mut heard = Instant::now();
            let asked = now();
            let why = match (self.connect)(self.node, self.wanted.clone()).await {
                Ok(reports) => {
                    told.clear();
                    let why = self.pass_on(reports, asked, &mut heard).await;
                    // The next reports begin where these have ended.
                    let silence = heard.elapsed() + COLLECTED_FOR;
                    self.wanted.back_ms = Some(u64::try_from(silence.as_millis()).unwrap_or(0));
                    why
                }
                Err(why) => why,
            };
            if is_revocation(&why) {
                return refused(self.node, &why);
            }
            if told != why {
                // If the reader has left, this task is about to be dropped.
                let _ = self.lines.send(away(self.node, &why)).await;
                told = why;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Passes on the reports that were requested at the time `asked`, and keeps in `heard` when the
    /// last ones came. Returns the reason for which they ended.
    async fn pass_on(&self, mut reports: Reports, asked: Micros, heard: &mut Instant) -> String {
        let mut is_first = true;
        while let Some(next) = reports.next().await {
            let next = match next {
                Ok(next) => next,
                Err(status) => return status.message().to_owned(),
            };
            let node = self.node;
            let mut lines = String::new();
            if is_first {
                let ahead = ahead(next.now_us, asked, now());
                let clock =
                    json!({"kind": "clock", "node": node, "boot": next.boot_us, "ahead": ahead});
                lines = format!("{clock}\n");
            } else if next.missed > 0 {
                let at = next.now_us;
                let gap = json!({"kind": "gap", "at": at, "node": node, "missed": next.missed});
                lines = format!("{gap}\n");
            }
            is_first = false;
            lines.push_str(&next.lines);
            if self.lines.send(lines).await.is_err() {
                break;
            }
            *heard = Instant::now();
        }
        "it has stopped".to_owned()
    }
}

/// Returns how far the clock of a node is ahead of this one, at least. It showed `then` at some
/// moment between `asked` and `answered`. If both clocks may be the same, the result is 0.
fn ahead(then: Micros, asked: Micros, answered: Micros) -> i64 {
    let nearest = then.clamp(asked, answered.max(asked));
    i64::try_from(i128::from(then) - i128::from(nearest)).unwrap_or(0)
}

/// Returns the present time in microseconds since 1970.
pub fn now() -> Micros {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use tercet_replica::report::{ReportedEvent, ReportedState};

    use super::*;

    #[test]
    fn a_slow_answer_does_not_make_a_clock_wrong() {
        assert_eq!(ahead(150, 100, 900), 0);
        assert_eq!(ahead(950, 100, 900), 50);
        assert_eq!(ahead(70, 100, 900), -30);
    }

    /// Returns the first lines after the welcome, if n1 is silent and n2 ends its reports with
    /// `error`.
    async fn lines_after(error: ApiError, count: usize) -> Vec<serde_json::Value> {
        let connect = move |node, _| {
            let reports = match node {
                1 => stream::pending().boxed(),
                _ => stream::iter([Err(to_status(&error))]).boxed(),
            };
            async { Ok(reports) }
        };
        let wanted = v1::WatchRequest::default();
        let lines = watch_cluster(&json!({}), vec![1, 2], || async { vec![] }, &wanted, connect);
        let lines = end_with(lines, std::future::pending()).skip(1).take(count);
        lines.map(|line| serde_json::from_str(&line).expect("a line is JSON")).collect().await
    }

    #[tokio::test]
    async fn a_revocation_that_only_a_peer_knows_ends_the_lines() {
        let error = crate::security::revoked(ClientName::new("leaver").as_ref());
        let lines = lines_after(error.clone(), 2).await;
        assert_eq!(lines[0]["refused"], true, "{lines:?}");
        assert_eq!(lines[0]["why"], error.message);
        assert_eq!(lines.len(), 1);
    }

    #[tokio::test]
    async fn a_peer_with_another_secret_is_only_away() {
        let error = ApiError::new(Reason::Unauthenticated, "the token is of another secret");
        let lines = lines_after(error, 2).await;
        assert_eq!(lines.len(), 2);
        assert!(lines.iter().all(|line| line["kind"] == "away" && line["refused"].is_null()));
    }

    #[test]
    fn only_reports_between_two_others_are_missed() {
        let event =
            |seq| Report::Event(ReportedEvent { seq: Some(seq), ..ReportedEvent::default() });
        let state = || Report::State(ReportedState::default());
        let mut last = None;
        let mut missed = |reports: &[Report]| missed(reports, &mut last);
        assert_eq!(missed(&[state()]), 0);
        assert_eq!(missed(&[state(), event(57), state(), event(58), event(59)]), 0);
        assert_eq!(missed(&[state()]), 0);
        assert_eq!(missed(&[event(60)]), 0);
        assert_eq!(missed(&[state(), event(71), event(72)]), 10);
    }
}
