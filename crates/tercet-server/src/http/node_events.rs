//! `/v1/events`: what happens on this node from now on, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tercet_replica::report::ReportedEvent;

use super::events::{COMMENT, CONTENT_TYPE, SILENCE_MAX};
use super::params::NoParams;
use crate::history::{History, HistoryPlace, Report};
use crate::net::Problem;
use crate::net::response::streamed;
use crate::net::watch::missed;
use crate::service::{Context, NodeHandle};

/// Follow what happens on this node
///
/// `/v1/watch` has more: all nodes, their states and messages, and the past.
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "followEvents",
    responses((status = 200, description = "Server-sent events from now on, without an end.",
        body = String, content_type = "text/event-stream")),
))]
pub(crate) async fn events(context: Context, _: NoParams) -> Result<Response, Problem> {
    let node = context.node;
    node.check_revocations()?;
    let follower =
        Follower { place: node.history.end(), history: Arc::clone(&node.history), last: None };
    let events = stream::unfold(follower, async |mut follower| {
        let events = tokio::time::timeout(SILENCE_MAX, follower.next()).await;
        Some((events.unwrap_or_else(|_| COMMENT.to_owned()), follower))
    });
    let events = events.take_until(node.until(NodeHandle::check_revocations));
    // The comment lets a proxy pass the headers on.
    let events = stream::iter([COMMENT.to_owned()]).chain(events);
    Ok(streamed(CONTENT_TYPE, Body::from_stream(events.map(Ok::<_, Infallible>))))
}

/// A reader of a node's events.
struct Follower {
    history: Arc<History>,
    place: HistoryPlace,
    /// The number of the last event or message that was read.
    last: Option<u64>,
}

impl Follower {
    /// Waits for events, and returns them as text.
    async fn next(&mut self) -> String {
        let mut text = String::new();
        while text.is_empty() {
            let reports = self.history.read(&mut self.place).await;
            if let count @ 1.. = missed(&reports, &mut self.last) {
                text += &format!("event: gap\ndata: {count}\n\n");
            }
            text.extend(reports.iter().filter_map(|report| self.event_of(report)));
        }
        text
    }

    fn event_of(&self, report: &Report) -> Option<String> {
        let Report::Event(ReportedEvent { seq: Some(seq), at, node, term, kind, text, .. }) =
            report
        else {
            return None;
        };
        // This is the only kind that has another name in this stream.
        let kind = if kind == "state_lost" { "amnesia" } else { kind };
        let at_us = at.saturating_sub(self.history.boot);
        let data = json!({
            "node": node, "seq": seq, "at_us": at_us, "term": term, "kind": kind, "text": text,
        });
        Some(format!("id: {seq}\ndata: {data}\n\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tercet_raft::NodeId;

    use super::*;
    use crate::history::Reporter;

    #[tokio::test]
    async fn a_slow_reader_of_events_learns_of_its_gap() {
        let history = Arc::new(History::new(Instant::now()));
        let mut reporter = Reporter::new(NodeId::new(1).unwrap(), Arc::clone(&history));
        let mut report =
            |count| (0..count).for_each(|_| reporter.notice(1, "notice", String::new()));
        let mut follower = Follower { place: history.end(), history, last: None };
        report(1);
        assert!(follower.next().await.starts_with("id: 1\n"));
        report(20_005);
        assert!(follower.next().await.starts_with("event: gap\ndata: 5\n\nid: 7\n"));
    }
}
