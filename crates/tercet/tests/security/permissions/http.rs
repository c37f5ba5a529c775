//! The rows of HTTP and XML-RPC.

use std::collections::BTreeSet;
use std::future::poll_fn;

use anyhow::Context as _;
use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode};
use tercet_client::{Channel, ClusterUrl};
use tercet_testkit::Cluster;
use tonic::codegen::Service as _;

use super::*;

const ACK: &str = r#"{"lease_id":"x","stream":"a.t","accept":[1]}"#;

/// The route, the tokens that may use it, the query, and a body.
#[rustfmt::skip]
const ROUTES: &[(&str, &str, &str, &str)] = &[
    ("GET /", ANYONE, "", ""),
    ("GET /livez", ANYONE, "", ""),
    ("GET /readyz", ANYONE, "", ""),
    ("GET /leaderz", ANYONE, "", ""),
    ("GET /v1/about", ANYONE, "", ""),
    ("GET /v1/permissions", ANYONE, "", ""),
    ("GET /openapi.json", READ_SOME, "", ""),
    ("GET /metrics", MONITOR, "", ""),
    ("GET /v1/status", MONITOR, "", ""),
    ("GET /v1/explain", MONITOR, "", ""),
    ("GET /v1/members", MONITOR, "", ""),
    ("GET /v1/watch", READ_ALL, "", ""),
    ("GET /v1/events", READ_ALL, "", ""),
    ("POST /v1/members", OPERATE, "?remove=9", ""),
    ("POST /v1/transfer", OPERATE, "?to=n1", ""),
    ("POST /v1/revoke", OPERATE, "?name=nobody", ""),
    ("GET /v1/records", READ_ALL, "", ""),
    ("GET /v1/tail", READ_ALL, "", ""),
    ("POST /v1/records", APPEND_ALL, "", "1"),
    ("DELETE /v1/records", OPERATE, "?before=1", ""),
    ("GET /v1/streams", READ_SOME, "", ""),
    ("GET /v1/streams/{name}", READ_TOPIC, "", ""),
    ("PUT /v1/streams/{name}", OPERATE_TOPIC, "", ""),
    ("PATCH /v1/streams/{name}", OPERATE_TOPIC, "?retention_age=7d", ""),
    ("POST /v1/streams/{name}/compact", OPERATE_TOPIC, "", ""),
    ("GET /v1/streams/{name}/records", READ_TOPIC, "", ""),
    ("POST /v1/streams/{name}/records", APPEND_TOPIC, "", "1"),
    ("DELETE /v1/streams/{name}/records", OPERATE_TOPIC, "?before=1", ""),
    ("GET /v1/streams/{name}/consumers/{consumer}", READ_TOPIC, "", ""),
    ("PUT /v1/streams/{name}/consumers/{consumer}", USE_GROUP, "?next_seq=2", ""),
    ("DELETE /v1/streams/{name}/consumers/{consumer}", USE_GROUP, "", ""),
    ("POST /v1/append", APPEND_TOPIC, "", r#"{"appends":[{"stream":"a.t","records":[{"value":"1"}]}]}"#),
    ("POST /v1/append", OPERATE_TOPIC, "", r#"{"trims":[{"stream":"a.t","before":1}]}"#),
    ("POST /v1/append", USE_GROUP, "", r#"{"positions":[{"stream":"a.t","consumer":"g","next_seq":2}]}"#),
    ("POST /v1/append", USE_GROUP, "", r#"{"acks":[{"queue":"q","lease_id":"x","stream":"a.t","accept":[1]}]}"#),
    ("POST /v1/append", APPEND_WITH_GROUP, "", r#"{"appends":[{"stream":"a.t","records":[{"value":"1"}]}],
        "positions":[{"stream":"a.t","consumer":"g","next_seq":2}]}"#),
    ("GET /v1/topics", READ_SOME, "", ""),
    ("GET /v1/topics/{topic}", READ_TOPIC, "", ""),
    ("POST /v1/topics/{topic}/read", READ_TOPIC, "", r#"{"partitions":[{"partition":0}]}"#),
    ("GET /v1/topics/{topic}/search", READ_TOPIC, "?text=hush", ""),
    ("GET /v1/topics/{topic}/partitions", USE_TOPIC, "", ""),
    ("POST /v1/topics/{topic}/partitions", APPEND_TOPIC, "", ""),
    ("GET /v1/clients", READ_SOME, "", ""),
    // A neighbour is told that there is no such group or queue.
    ("GET /v1/groups", READ_SOME, "", ""),
    ("GET /v1/groups/{group}", READ_SOME, "", ""),
    ("POST /v1/groups/{group}/reset", OPERATE_GROUP, "?to=first", ""),
    ("DELETE /v1/groups/{group}", OPERATE_GROUP, "?idle=7d", ""),
    ("GET /v1/queues", READ_SOME, "", ""),
    ("GET /v1/queues/{queue}", READ_SOME, "", ""),
    ("PUT /v1/queues/{queue}", OPERATE_GROUP, "?topic=a.t", ""),
    ("PATCH /v1/queues/{queue}", OPERATE_GROUP, "?max_deliveries=9", ""),
    ("POST /v1/queues/{queue}/acquire", USE_GROUP, "?lease_id=x", ""),
    ("POST /v1/queues/{queue}/ack", USE_GROUP, "", ACK),
    ("POST /v1/queues/{queue}/reset", OPERATE_GROUP, "?to=first", ""),
    ("POST /v1/queues/{queue}/retry", OPERATE_GROUP, "", ""),
    // These two name what is not there, so that the later rows find their queue and their topic.
    ("DELETE /v1/queues/{queue}", OPERATE_GROUP, "2", ""),
    ("DELETE /v1/streams/{name}", OPERATE_TOPIC, "2", ""),
];

/// The method, the tokens that may call it, and its parameter. Those of the lab get one that they refuse.
const METHODS: &[(&str, &str, &str)] = &[
    ("SubmitValue", APPEND_ALL, "1"),
    ("GetLog", READ_ALL, ""),
    ("GetLeader", MONITOR, ""),
    ("GetStatus", MONITOR, ""),
    ("system.listMethods", READ_SOME, ""),
    ("system.methodHelp", READ_SOME, "GetLog"),
    ("system.methodSignature", READ_SOME, "GetLog"),
    ("SetHeartbeatInterval", OPERATE, "no"),
    ("SimulateReplicationFailure", OPERATE, "no"),
    ("DeleteLogFile", OPERATE, "no"),
    ("RestartElection", OPERATE, "no"),
    ("FreezeElectionTimer", OPERATE, "no"),
    ("CutLink", OPERATE, "no"),
    ("TransferLeadership", OPERATE, "no"),
    ("CrashNode", OPERATE, "no"),
];

pub(super) struct Connection(Channel);

impl Connection {
    pub(super) fn new(cluster: &Cluster, url: &ClusterUrl) -> anyhow::Result<Self> {
        let open = async { Channel::new(&cluster.address(1), Some(&url.access()), |it| it) };
        cluster.run(open).map(Self).map_err(anyhow::Error::msg)
    }

    /// Sends a request such as `GET /metrics`.
    pub(super) async fn send(
        &mut self,
        request: &str,
        kind: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<Response<Body>> {
        let (method, target) = request.split_once(' ').context("a method and a path")?;
        let mut request = Request::builder().method(method).uri(target);
        if !body.is_empty() {
            request = request.header("content-type", kind);
        }
        let request = request.body(tonic::body::Body::new(Body::from(body)))?;
        poll_fn(|task| self.0.poll_ready(task)).await?;
        Ok(self.0.call(request).await?.map(Body::new))
    }

    async fn ask(&mut self, request: &str, kind: &str, body: &str) -> anyhow::Result<Answer> {
        let response = self.send(request, kind, body.into()).await?;
        let status = response.status();
        let is_endless =
            status.is_success() && ["GET /v1/watch", "GET /v1/events"].contains(&request);
        let body = if is_endless { Body::empty() } else { response.into_body() };
        let text = String::from_utf8_lossy(&to_bytes(body, usize::MAX).await?).into_owned();
        let is_refused = status == StatusCode::FORBIDDEN || text.contains("<string>FORBIDDEN");
        ensure!(status != StatusCode::UNAUTHORIZED, "{text}");
        Ok(Answer { is_refused, text })
    }
}

fn call_of(method: &str, parameter: &str) -> String {
    let parameter = match parameter {
        "" => String::new(),
        text => format!("<param><value><string>{text}</string></value></param>"),
    };
    format!(
        "<methodCall><methodName>{method}</methodName><params>{parameter}</params></methodCall>"
    )
}

fn row(
    name: String,
    allowed: &'static str,
    request: String,
    kind: &'static str,
    body: String,
) -> Row {
    let text = format!("{request} {body}");
    let send = move |cluster: &Cluster, caller: &mut Caller| {
        cluster.run(caller.http.ask(&request, kind, &body))
    };
    Row { name, allowed, text, send: Box::new(send) }
}

pub(super) fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for (route, allowed, rest, body) in ROUTES {
        let path = route.replace("{name}", "a.t").replace("{topic}", "a.t").replace("{queue}", "q");
        let request = path.replace("{consumer}", "g").replace("{group}", "g") + rest;
        rows.push(row((*route).into(), allowed, request, "application/json", (*body).into()));
    }
    for (method, allowed, parameter) in METHODS {
        let call = call_of(method, parameter);
        rows.push(row((*method).into(), allowed, "POST /RPC2".into(), "text/xml", call));
    }
    for route in ["POST /", "POST /RPC2"] {
        rows.push(row(route.into(), READ_ALL, route.into(), "text/xml", call_of("GetLog", "")));
    }
    rows
}

/// Returns the routes and the methods of XML-RPC that the node says it has.
pub(super) fn offered(cluster: &Cluster, caller: &mut Caller) -> anyhow::Result<BTreeSet<String>> {
    let document = cluster.run(caller.http.ask("GET /openapi.json", "", ""))?;
    let document: serde_json::Value = serde_json::from_str(&document.text)?;
    let mut offered = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().context("it has paths")? {
        let methods = methods.as_object().context("a path has methods")?.keys();
        offered.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let call = call_of("system.listMethods", "");
    let listed = cluster.run(caller.http.ask("POST /RPC2", "text/xml", &call))?;
    let names = listed.text.split("<string>").skip(1).filter_map(|rest| rest.split_once('<'));
    offered.extend(names.map(|(name, _)| name.to_owned()));
    Ok(offered)
}
