//! Tests of the client port, mostly with clients that begin a request and do not finish it. They
//! use real sockets. Only the driver is replaced by a stand-in.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tercet_client::v1::cluster_client::ClusterClient;
use tercet_client::v1::log_client::LogClient;
use tercet_client::{Reason, connect_lazy, from_status, v1};
use tercet_raft::NodeId;
use tercet_replica::Submitted;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::{Service as _, ServiceExt as _};

use crate::command::{Answered, DriverCommand, NodeProgress, Page};
use crate::config::Limits;
use crate::history::{History, Reporter};
use crate::service::NodeHandle;
use crate::threads::RuntimeThread;

const MIB: usize = 1 << 20;
/// How long to wait for an answer that must come.
const PATIENCE: Duration = Duration::from_secs(60);
/// The length of a record. The buffers of a socket do not hold a whole number of records.
const RECORD_BYTES: usize = MIB + MIB / 4;
/// The sequence number after the last record of the stand-in's log.
const NEXT_SEQ: u64 = 65;

/// A client port on loopback.
struct Port {
    address: SocketAddr,
    /// The submits that are not answered yet.
    submits: mpsc::UnboundedReceiver<DriverCommand>,
    history: Arc<History>,
    /// Stops the port when it is dropped.
    running: Option<oneshot::Sender<()>>,
    _progress: watch::Sender<NodeProgress>,
}

impl Port {
    async fn open(limits: Limits) -> Self {
        Self::open_on(limits, vec![Handle::current()]).await
    }

    async fn open_on(limits: Limits, runtimes: Vec<Handle>) -> Self {
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let state = NodeProgress { next_seq: NEXT_SEQ, leader: Some(1), ..NodeProgress::default() };
        let progress = watch::Sender::new(state);
        let mut node = NodeHandle::of_stand_in(commands, progress.subscribe());
        node.budget = node.metrics.budget(limits.inflight_bytes_max);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let (unanswered, submits) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(command) = inbox.recv().await {
                answer(command, &unanswered);
            }
        });
        let (running, stopped) = oneshot::channel();
        let stop = stopped.map(drop);
        let places = limits.connections_max;
        let history = Arc::clone(&node.history);
        tokio::spawn(async move {
            let context = crate::service::Context::new(node, limits);
            let origins = super::Origins::default();
            super::serve(listener, None, context, origins, places, &runtimes, stop).await
        });
        Self { address, submits, history, running: Some(running), _progress: progress }
    }

    /// Opens a connection with a small receive buffer, so that the system takes little data by
    /// itself.
    async fn connect(&self) -> TcpStream {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(256 << 10).expect("a size");
        socket.connect(self.address).await.expect("the port is open")
    }

    async fn begin(&self, request: &str) -> TcpStream {
        let mut stream = self.connect().await;
        stream.write_all(request.as_bytes()).await.expect("it is taken");
        stream
    }

    async fn get(&self, path: &str) -> String {
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        all_of(self.begin(&request).await).await
    }

    async fn next_submit(&mut self) -> (tercet_replica::Request, oneshot::Sender<Answered>) {
        let next = tokio::time::timeout(PATIENCE, self.submits.recv()).await;
        match next.expect("a submit in time") {
            Some(DriverCommand::Submit { request, reply, .. }) => (request, reply),
            other => panic!("{other:?} is no submit"),
        }
    }

    async fn inflight(&self) -> usize {
        let metrics = self.get("/metrics").await;
        let value = |line: &str| line.strip_prefix("tercet_inflight_bytes ")?.parse().ok();
        metrics.lines().find_map(value).expect("the metric is there")
    }
}

fn answer(command: DriverCommand, unanswered: &mpsc::UnboundedSender<DriverCommand>) {
    match command {
        DriverCommand::Barrier { reply } => drop(reply.send(Ok(()))),
        DriverCommand::Read { range, reply, .. } => {
            reply
                .send(Ok(Page::of_stand_in(&range, NEXT_SEQ, |_| vec![b'x'; RECORD_BYTES].into())));
        }
        DriverCommand::Status { reply } => drop(reply.send(v1::StatusResponse::default())),
        DriverCommand::Submit { .. } | DriverCommand::SubmitHere { .. } => {
            drop(unanswered.send(command));
        }
        DriverCommand::Bounds { reply, .. } => drop(reply.send(Ok(vec![None]))),
        DriverCommand::View { reply, .. } => {
            drop(reply.send(Ok(crate::command::CatalogView::of_stand_in(1, None))));
        }
        DriverCommand::Audit { .. } => {}
        DriverCommand::Forward { .. }
        | DriverCommand::Members { .. }
        | DriverCommand::ReadMany { .. }
        | DriverCommand::Partitions { .. }
        | DriverCommand::Topology { .. }
        | DriverCommand::FirstSince { .. }
        | DriverCommand::Look { .. }
        | DriverCommand::Interfere { .. }
        | DriverCommand::Entries { .. }
        | DriverCommand::Suspect { .. }
        | DriverCommand::Watch { .. }
        | DriverCommand::Upgrade { .. }
        | DriverCommand::Form { .. }
        | DriverCommand::Clean { .. }
        | DriverCommand::Transfer { .. } => panic!("nobody asks for {command:?}"),
    }
}

async fn all_of(mut stream: TcpStream) -> String {
    let mut answer = Vec::new();
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    read.expect("an answer in time").expect("all of it");
    String::from_utf8(answer).expect("text")
}

/// Returns the first bytes of the answer, or nothing if the connection has ended.
async fn head_of(stream: &mut TcpStream) -> String {
    let mut head = [0; 64];
    let read = tokio::time::timeout(PATIENCE, stream.read(&mut head)).await;
    let length = read.expect("an answer in time").unwrap_or(0);
    String::from_utf8_lossy(&head[..length]).into_owned()
}

fn limits(inflight_bytes_max: usize) -> Limits {
    Limits { inflight_bytes_max, ..Limits::default() }
}

/// Waits until clients use at least this many bytes, and returns how many they use.
async fn inflight_from(port: &Port, least: usize) -> usize {
    let reached = async {
        loop {
            let inflight = port.inflight().await;
            if inflight >= least {
                return inflight;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, reached).await.expect("what clients take is counted")
}

#[tokio::test]
async fn a_body_waits_for_memory_until_its_timeout() {
    let port = Port::open(limits(8 * MIB)).await;
    let head = format!(
        "POST /v1/records?timeout=50ms HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n",
        5 * MIB
    );
    let _unfinished = port.begin(&head).await;
    inflight_from(&port, 5 * MIB).await;
    let refused = head_of(&mut port.begin(&head).await).await;
    assert!(refused.starts_with("HTTP/1.1 429"), "{refused}");
}

fn done(results: Vec<u64>) -> Answered {
    let durable_on = [1, 2].into_iter().filter_map(NodeId::new).collect();
    let first_seq = NEXT_SEQ;
    let last_seq = NEXT_SEQ;
    let duplicate = false;
    let key_held_ms = None;
    let term = 1;
    let index = 1;
    Ok(Submitted { first_seq, last_seq, term, index, duplicate, key_held_ms, results, durable_on })
        .into()
}

#[tokio::test]
async fn large_writers_wait_in_turn_and_small_ones_pass() {
    let mut port = Port::open(limits(MIB)).await;
    let request = |count| {
        let headers = vec![r#"{"name":"h"}"#; count].join(",");
        let records = format!(r#"[{{"value":"","headers":[{headers}]}}]"#);
        let body = format!(r#"{{"appends":[{{"stream":"s","records":{records}}}]}}"#);
        format!(
            "POST /v1/append HTTP/1.1\r\nhost: localhost\r\nidempotency-key: a\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let mut answers = JoinSet::new();
    for _ in 0..4 {
        let mut stream = port.connect().await;
        let request = request(60_000);
        answers.spawn(async move {
            stream.write_all(request.as_bytes()).await.expect("it is taken");
            head_of(&mut stream).await
        });
    }
    for _ in 0..4 {
        let (_, reply) = port.next_submit().await;
        assert!(port.inflight().await > 60_000 * 9);
        // A small request overtakes those that wait.
        let _small = port.begin(&request(1)).await;
        assert_eq!(port.next_submit().await.0.operations()[0].records()[0].headers.count(), 1);
        reply.send(done(vec![1])).expect("the client waits");
    }
    for answer in answers.join_all().await {
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}

#[tokio::test]
async fn a_message_that_waits_does_not_block_its_connection() {
    let mut port = Port::open(limits(MIB)).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", port.address)).expect("an address");
    let client = LogClient::new(connect_lazy(&endpoint));
    let submit = |sizes: &'static [usize]| {
        let requests = sizes.iter().map(|size| v1::SubmitRequest {
            records: vec![vec![0; *size].into()],
            key: "k".to_owned(),
            ..Default::default()
        });
        let mut client = client.clone();
        let requests = stream::iter(Vec::from_iter(requests));
        tokio::spawn(async move {
            let answers = client.submit_stream(requests).await.expect("a stream");
            answers.into_inner().collect::<Vec<_>>().await
        })
    };
    let large = submit(&[MIB; 4]);
    for _ in 0..4 {
        let (_, reply) = port.next_submit().await;
        let _small = submit(&[100_000]);
        assert_eq!(
            port.next_submit().await.0.operations()[0].records()[0].value.as_ref().unwrap().len(),
            100_000
        );
        reply.send(done(Vec::new())).expect("the client waits");
    }
    assert!(matches!(large.await.expect("no panic")[..], [Ok(_), Ok(_), Ok(_), Ok(_)]));
}

#[tokio::test]
async fn reads_ahead_that_find_no_room_wait_for_their_turn() {
    for budget in [MIB, 8 * MIB] {
        let port = Port::open(limits(budget)).await;
        let endpoint = Endpoint::from_shared(format!("http://{}", port.address)).expect("a URL");
        let mut client = LogClient::new(connect_lazy(&endpoint));
        let read = |from_seq| v1::ReadRequest { from_seq, limit: 9, ..Default::default() };
        let first_seqs =
            |answers: Result<tonic::Response<tonic::Streaming<v1::ReadResponse>>, _>| {
                let answers = answers.expect("a stream").into_inner();
                answers.map(|answer| answer.expect("a page").records[0].seq).collect::<Vec<_>>()
            };
        let many = client.read_stream(stream::iter((1..=9).map(read))).await;
        assert_eq!(first_seqs(many).await, Vec::from_iter(1..=9));
        assert_eq!(first_seqs(client.read(read(1)).await).await, Vec::from_iter(1..=9));
    }
}

/// Sends a submit over gRPC without its last byte, and returns the error.
async fn unfinished_submit(mut channel: Channel) -> Status {
    let length = u32::try_from(MIB).expect("it fits").to_be_bytes();
    let begin = [&[0], &length[..], &vec![b'x'; MIB - 1]].concat();
    let pieces = stream::iter([Ok::<_, Infallible>(Bytes::from(begin))]).chain(stream::pending());
    let request = axum::http::Request::post("/tercet.v1.Log/Submit")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(Body::from_stream(pieces)))
        .expect("a request");
    let answer = channel.ready().await.expect("connected").call(request);
    let response = tokio::time::timeout(PATIENCE, answer).await.expect("an answer in time");
    Status::from_header_map(response.expect("an answer").headers())
        .expect("no message, but a status")
}

#[tokio::test]
async fn messages_without_their_end_take_no_more_than_the_budget() {
    let port = Port::open(limits(8 * MIB)).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", port.address)).expect("an address");
    let channel = connect_lazy(&endpoint);
    let mut answers = JoinSet::new();
    for _ in 0..16 {
        answers.spawn(unfinished_submit(channel.clone()));
    }
    let refused = answers.join_next().await.expect("there are 16").expect("no panic");
    assert_eq!(from_status(&refused).reason, Reason::Overloaded, "{refused}");
    let inflight = inflight_from(&port, 4 * MIB).await;
    assert!(inflight <= 8 * MIB, "{inflight}");
}

#[tokio::test]
async fn answers_that_nobody_takes_take_no_more_than_the_budget() {
    for (kind, clients) in [("application/json", 6), ("text/event-stream", 16)] {
        let port = Port::open(limits(8 * MIB)).await;
        let request = format!(
            "GET /v1/records HTTP/1.1\r\nhost: localhost\r\naccept: {kind}\r\nconnection: close\r\n\r\n"
        );
        let mut streams = Vec::new();
        for _ in 0..clients {
            streams.push(port.begin(&request).await);
        }
        let inflight = inflight_from(&port, 4 * MIB).await;
        // The framing of the records comes on top.
        assert!(inflight <= 9 * MIB, "{kind}: {inflight}");
        // When some clients receive their answers, there is room for the others.
        let take = |mut stream: TcpStream| async move {
            let mut answer = vec![0; 3 * MIB];
            let taken = tokio::time::timeout(PATIENCE, stream.read_exact(&mut answer)).await;
            taken.expect("an answer in time").expect("all of it");
            answer
        };
        for answer in streams.into_iter().map(take).collect::<JoinSet<_>>().join_all().await {
            assert!(answer.starts_with(b"HTTP/1.1 200"), "{kind}");
        }
    }
}

#[tokio::test]
async fn places_are_kept_for_operators() {
    let port = Port::open(Limits { connections_max: 4, ..Limits::default() }).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(port.connect().await);
    }
    for path in ["/livez", "/metrics", "/v1/status"] {
        let answer = port.get(path).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }
    let endpoint = Endpoint::from_shared(format!("http://{}", port.address)).expect("an address");
    let channel = connect_lazy(&endpoint);
    let status = ClusterClient::new(channel.clone()).status(v1::StatusRequest {}).await;
    status.expect("it is for operators");
    let health = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
    health.expect("it is for supervisors");
    let refused = LogClient::new(channel).tail(v1::TailRequest::default()).await;
    assert_eq!(from_status(&refused.expect_err("it is not")).reason, Reason::Overloaded);
    let refused = port.get("/v1/records").await;
    assert!(refused.starts_with("HTTP/1.1 429"), "{refused}");
}

/// An operator's connection stays open, however many others were opened and closed after it.
#[tokio::test]
async fn closed_connections_displace_no_operator() {
    let port = Port::open(Limits { connections_max: 1, ..Limits::default() }).await;
    let _client = port.connect().await;
    let mut operator = port.connect().await;
    for _ in 0..2 * super::OPERATORS {
        port.get("/livez").await;
    }
    let request = b"GET /livez HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    operator.write_all(request).await.expect("the connection is open");
    let mut answer = String::new();
    operator.read_to_string(&mut answer).await.expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn what_is_committed_is_not_in_flight() {
    let mut port = Port::open(limits(8 * MIB)).await;
    let body = "x".repeat(MIB);
    let request = format!(
        "POST /v1/records?wait=all HTTP/1.1\r\nhost: localhost\r\nidempotency-key: a\r\n\
         content-length: {MIB}\r\n\r\n{body}"
    );
    let _stream = port.begin(&request).await;
    let (submit, reply) = port.next_submit().await;
    assert!(port.inflight().await >= MIB);
    let _ = reply.send(done(Vec::new()));
    let (rest, _reply) = port.next_submit().await;
    assert_eq!((&rest.name, rest.wait_all), (&submit.name, true));
    drop(submit);
    let inflight = port.inflight().await;
    assert!(inflight < MIB / 2, "{inflight}");
}

/// A `SubmitRequest` whose key may have any bytes.
#[derive(Clone, PartialEq, prost::Message)]
struct SubmitWithBinaryKey {
    #[prost(bytes = "vec", repeated, tag = "1")]
    records: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "2")]
    key: Vec<u8>,
}

#[tokio::test]
async fn a_key_that_is_no_text_is_refused() {
    let port = Port::open(Limits::default()).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", port.address)).expect("an address");
    let mut client = tonic::client::Grpc::new(connect_lazy(&endpoint));
    client.ready().await.expect("connected");

    let request = SubmitWithBinaryKey { records: vec![vec![7]], key: vec![0xff; 16] };
    let path = "/tercet.v1.Log/Submit".parse().expect("a path");
    let codec = tonic_prost::ProstCodec::<_, v1::SubmitResponse>::default();
    let answer = client.unary(tonic::Request::new(request), path, codec).await;

    let refused = from_status(&answer.unwrap_err());
    assert_eq!(refused.reason, Reason::Invalid, "{refused}");
    assert!(refused.message.contains("key") && refused.message.contains("UTF-8"), "{refused}");
}

#[tokio::test]
async fn events_begin_with_the_request() {
    let port = Port::open(Limits::default()).await;
    let mut reporter = Reporter::new(NodeId::new(1).expect("a slot"), Arc::clone(&port.history));
    reporter.notice(2, "notice", "before".to_owned());
    let mut stream = port.begin("GET /v1/events HTTP/1.0\r\nhost: localhost\r\n\r\n").await;
    let mut answer = head_of(&mut stream).await;
    reporter.notice(3, "state_lost", "after".to_owned());
    while !answer.ends_with("}\n\n") {
        let more = head_of(&mut stream).await;
        assert!(!more.is_empty(), "{answer}");
        answer += &more;
    }
    let (head, data) = answer.split_once("id: 2\ndata: ").expect("an event");
    assert!(head.contains("text/event-stream") && !head.contains("before"), "{head}");
    let event: serde_json::Value = serde_json::from_str(data).expect("JSON");
    let at_us = event["at_us"].as_u64().filter(|at| u128::from(*at) < 10 * PATIENCE.as_micros());
    let expected = serde_json::json!({
        "node": 1, "seq": 2, "at_us": at_us, "term": 3, "kind": "amnesia", "text": "after",
    });
    assert_eq!(event, expected);
}

#[tokio::test]
async fn connections_go_to_the_threads_in_turn() {
    let threads = [(); 2].map(|()| RuntimeThread::start("test").unwrap());
    let runtimes = threads.iter().map(|thread| thread.runtime.clone()).collect();
    let port = Port::open_on(Limits::default(), runtimes).await;
    let (release, released) = std::sync::mpsc::channel::<()>();
    threads[0].runtime.spawn(async move { released.recv() });
    let request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let first = port.begin(request).await;
    assert!(port.get("/metrics").await.starts_with("HTTP/1.1 200"));
    assert!(first.try_read(&mut [0]).is_err(), "its thread is blocked");
    drop(release);
    assert!(all_of(first).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_stop_closes_a_connection_that_has_sent_nothing() {
    let mut port = Port::open(Limits::default()).await;
    let silent = port.connect().await;
    // Connections are accepted in order.
    port.get("/livez").await;
    port.running = None;
    // A stalled connection is closed, too, but only after the timeout.
    let closed = tokio::time::timeout(super::PATIENCE * 2 / 3, all_of(silent)).await;
    assert_eq!(closed.expect("the stop closes it"), "");
}
