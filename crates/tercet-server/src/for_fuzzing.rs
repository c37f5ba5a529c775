//! Entry points for the fuzz targets in `fuzz/` and the measurements in `bench/`. They are not a
//! part of the API.
//!
//! They give access to the code that reads foreign bytes: the client port without its socket, a
//! link between nodes without its socket, and the codec of such a link. All of this is production
//! code. Only the driver is replaced by a stand-in, which answers every command at once and always
//! in the same way.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::task::Poll;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _};
use tercet_client::{ApiError, Reason, v1};
use tercet_raft::{Incarnation, NodeId};
use tercet_replica::{PeerMessage, Submitted};
use tercet_streams::format::plain;
use tercet_streams::{Name, Operation, Position, StreamInfo};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tower::ServiceExt as _;

use crate::command::{CatalogView, DriverCommand, NodeProgress, Page, forward};
use crate::config::Limits;
use crate::lab::LabAccess;
use crate::peer::frame::{self, FrameKind};
use crate::peer::hello::{Channel, Local};
use crate::peer::link::{self, LinkEvent, MessageBody};
use crate::peer::wire;
use crate::port::{Origins, PortRoutes};
use crate::service::{Context, NodeHandle};

/// How often the runtime is polled before a missing answer is given up. A stream that follows the
/// log never ends, and a read may wait for records that do not exist yet.
const TURNS: usize = 200;
/// The most bytes that are read of an answer.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// The sequence number after the last record of the stand-in's log.
const NEXT_SEQ: u64 = 4;

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime without sockets can be built")
}

/// Returns the result of `future` if it completes within [`TURNS`] turns of the runtime.
async fn within_turns<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..TURNS {
        let polled = std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
        if let Poll::Ready(value) = polled {
            return Some(value);
        }
        tokio::task::yield_now().await;
    }
    None
}

/// A client's request, as it looks after HTTP parsing.
#[derive(Clone, Debug)]
pub struct HttpRequest<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path and the query.
    pub target: &'a str,
    /// The names and values of the headers.
    pub headers: Vec<(&'a str, &'a [u8])>,
    /// The body.
    pub body: Vec<u8>,
}

/// The answer to a client's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpAnswer {
    /// The HTTP status code.
    pub status: u16,
    /// The content type; empty if there is none.
    pub kind: String,
    /// The body, as far as it came without further input.
    pub body: Vec<u8>,
}

/// A client port whose node leads, has three records, and has a lab with an empty token.
#[derive(Debug)]
pub struct ClientPort {
    runtime: Runtime,
    router: axum::Router,
    /// Kept, because streams that follow the log end when it is dropped.
    _progress: watch::Sender<NodeProgress>,
}

impl Default for ClientPort {
    fn default() -> Self {
        Self::new()
    }
}

impl ClientPort {
    /// Creates a client port. It can answer any number of requests.
    pub fn new() -> Self {
        let runtime = runtime();
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let state = NodeProgress {
            first_seq: 1,
            next_seq: NEXT_SEQ,
            term: 2,
            leader: Some(1),
            serving: true,
            stopping: false,
        };
        let (progress, seen) = watch::channel(state);
        let mut node = NodeHandle::of_stand_in(commands, seen);
        node.shared_mut().lab = Some(LabAccess { token: "".into() });
        runtime.spawn(async move {
            while let Some(command) = inbox.recv().await {
                answer(command);
            }
        });
        let router = {
            let _entered = runtime.enter();
            // A compressed body may grow up to this limit.
            let limits = Limits { request_bytes_max: 256 << 10, ..Limits::default() };
            let routes = PortRoutes::by_place(&Context::new(node, limits), Origins::default());
            let routes = routes.expect("the schema is whole").for_all;
            axum::Router::new().fallback(move |request| routes.call(request))
        };
        Self { runtime, router, _progress: progress }
    }

    /// Answers a request. Returns `None` if the request cannot be expressed in HTTP, or if no
    /// answer comes.
    pub fn answer(&self, request: &HttpRequest<'_>) -> Option<HttpAnswer> {
        let mut builder = axum::http::Request::builder().method(request.method).uri(request.target);
        for (name, value) in &request.headers {
            builder = builder.header(*name, HeaderValue::from_bytes(value).ok()?);
        }
        let body = Body::from(request.body.clone());
        let request = builder.body(body).ok()?;
        self.runtime.block_on(async {
            let response = within_turns(self.router.clone().oneshot(request)).await?;
            let response = response.unwrap_or_else(|never| match never {});
            let kind = response.headers().get(header::CONTENT_TYPE);
            let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or("").to_owned();
            let status = response.status().as_u16();
            let mut pieces = response.into_body().into_data_stream();
            let mut body = Vec::new();
            while body.len() < ANSWER_BYTES_MAX
                && let Some(Some(Ok(piece))) = within_turns(pieces.next()).await
            {
                body.extend_from_slice(&piece);
            }
            Some(HttpAnswer { status, kind, body })
        })
    }
}

/// Answers a command in place of the driver.
pub(crate) fn answer(command: DriverCommand) {
    // The caller may have gone away, so errors of `send` are ignored.
    match command {
        DriverCommand::Submit { request, reply, .. }
        | DriverCommand::Forward { request, reply, .. } => {
            let append = plain::as_append(request.operations());
            let result = match append.and_then(|(_, expect_next)| expect_next) {
                Some(seq) if seq != NEXT_SEQ => {
                    let mut error = ApiError::new(Reason::Conflict, "another number is next");
                    error.next_seq = Some(NEXT_SEQ);
                    Err(error)
                }
                Some(_) | None => Ok(Submitted {
                    first_seq: NEXT_SEQ,
                    last_seq: (NEXT_SEQ + request.record_count() as u64).saturating_sub(1),
                    term: 2,
                    index: 9,
                    duplicate: request.record_count().is_multiple_of(2),
                    key_held_ms: Some(600_000),
                    results: vec![NEXT_SEQ; request.operations().len()],
                    durable_on: [1, 2].into_iter().filter_map(NodeId::new).collect(),
                }),
            };
            let _ = reply.send(result.into());
        }
        DriverCommand::Audit { .. } => {}
        DriverCommand::FirstSince { reply, .. } => drop(reply.send(Ok(1))),
        DriverCommand::Barrier { reply } => drop(reply.send(Ok(()))),
        DriverCommand::Read { range, reply, .. } => {
            reply.send(Ok(stand_in_page(&range)));
        }
        DriverCommand::ReadMany { ranges, reply, .. } => {
            reply.send_all(ranges.iter().map(stand_in_page).map(Ok).collect());
        }
        DriverCommand::View { reply, .. } => {
            let _ = reply.send(Ok(CatalogView::of_stand_in(NEXT_SEQ, Some(stand_in_stream()))));
        }
        DriverCommand::Bounds { reply, .. } => drop(reply.send(Ok(vec![None]))),
        DriverCommand::Status { reply } => drop(reply.send(stand_in_status())),
        DriverCommand::Members { reply } => drop(reply.send(v1::MembersResponse::default())),
        DriverCommand::Look { reply, .. } => drop(reply.send(Ok(v1::LookResponse::default()))),
        DriverCommand::Interfere { reply, .. } => drop(reply.send(Ok(()))),
        DriverCommand::Entries { reply, .. } => drop(reply.send(Err(crate::command::stopping()))),
        DriverCommand::Clean { reply, .. } => drop(reply.send(Ok(v1::CleanResponse::default()))),
        DriverCommand::Upgrade { reply } => drop(reply.send(Err(crate::command::stopping()))),
        DriverCommand::Form { reply, .. } => {
            drop(reply.send(tercet_replica::Formation::Refused(String::new())));
        }
        DriverCommand::SubmitHere { .. }
        | DriverCommand::Suspect { .. }
        | DriverCommand::Watch { .. }
        | DriverCommand::Topology { .. }
        | DriverCommand::Partitions { .. } => {}
        DriverCommand::Transfer { to, reply, .. } => drop(reply.send(Ok(to.unwrap_or(2)))),
    }
}

/// Returns the stream `default` of the stand-in, which has one consumer.
fn stand_in_stream() -> StreamInfo {
    let position = Position { next_seq: 2, note: "\"ä\"\n".to_owned(), purged_seq: None };
    StreamInfo {
        stable_seq: NEXT_SEQ,
        aborted_seq: 0,
        import: None,
        greatest_ms: 0,
        id: 0,
        name: Name::default_stream(),
        first_seq: 1,
        next_seq: NEXT_SEQ,
        bytes: 300,
        retention: tercet_streams::Retention::default(),
        consumers: vec![("c".parse().expect("it is a name"), position)],
        compaction: None,
    }
}

fn stand_in_page(range: &crate::command::Range) -> Page {
    let value = |seq| match seq {
        1 => Bytes::from_static(b"44"),
        2 => Bytes::from_static(b"\xff\0"),
        _ => Bytes::from_static("ä\n<&>]]>\u{1}".as_bytes()),
    };
    Page::of_stand_in(range, NEXT_SEQ, value)
}

/// Returns the status of the stand-in: it leads, and has one peer.
fn stand_in_status() -> v1::StatusResponse {
    v1::StatusResponse {
        node: 1,
        role: "leader".to_owned(),
        leader: Some(1),
        leader_address: "127.0.0.1:1".to_owned(),
        term: 2,
        next_seq: NEXT_SEQ,
        peers: vec![v1::PeerStatus {
            id: 2,
            client_address: "127.0.0.1:7102".to_owned(),
            ..v1::PeerStatus::default()
        }],
        ..v1::StatusResponse::default()
    }
}

/// A message that a peer sent to node 1 of 3.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Said {
    /// A message for the replica.
    Message(PeerMessage),
    /// A forwarded submit or the answer to one, and whether it could be decoded.
    Forward(Result<(), String>),
}

/// The course of a connection that a peer made.
#[derive(Debug)]
pub struct PeerExchange {
    /// The messages that reached the node, in order.
    pub said: Vec<Said>,
    /// Why the peer was refused or the connection closed; `None` if the peer closed it between two
    /// frames.
    pub refused: Option<String>,
}

fn slot(node: u8) -> NodeId {
    NodeId::new(node).expect("1 to 3")
}

/// The incarnation of node 2 in [`peer_hello`].
pub const PEER_INCARNATION: Incarnation = Incarnation(2);

fn local(node: u8) -> Local {
    Local {
        node: slot(node),
        cluster_name: "fuzz".to_owned(),
        members: (1..=3).map(|n| (slot(n), format!("h{n}:7"))).collect::<BTreeMap<_, _>>(),
        incarnation: Incarnation(u128::from(node)),
        introduction: RefCell::new(tercet_replica::Introduction {
            origin: Some(9),
            ..Default::default()
        }),
        has_cluster_id: false,
        version: tercet_replica::VERSION_MIN.into(),
        client_address: format!("h{node}:8"),
        kafka: crate::config::KafkaAddresses {
            shared: Vec::new(),
            first: format!("h{node}:9"),
            named: [("host".to_owned(), format!("localhost:{node}"))].into(),
        },
        profile: tercet_raft::Profile::Modern,
        guard: crate::security::Guard::default(),
    }
}

fn frame_of(kind: FrameKind, message: &impl prost::Message) -> Vec<u8> {
    let mut pieces = Vec::new();
    frame::encode(kind, message, &[], &mut pieces);
    pieces.concat()
}

/// Returns the first frame of node 2, which node 1 accepts.
pub fn peer_hello() -> Vec<u8> {
    frame_of(FrameKind::Hello, &local(2).hello(slot(1), Channel::Bulk))
}

/// Returns the frame with which node 2 answers the HELLO of node 1.
pub fn peer_hello_reply() -> Vec<u8> {
    let (reply, _) = local(2).answer(&local(1).hello(slot(2), Channel::Control), None);
    frame_of(FrameKind::HelloReply, &reply)
}

/// Returns the frame of a message.
pub fn peer_frame(message: &PeerMessage) -> Vec<u8> {
    let mut pieces = Vec::new();
    wire::encode(message, None, &mut pieces);
    pieces.concat()
}

/// Appends the frame of a message to `pieces`, as a link writes it. Long entries are not copied.
pub fn encode_peer(message: &PeerMessage, pieces: &mut Vec<Bytes>) {
    wire::encode(message, None, pieces);
}

/// Decodes the messages in a sequence of whole frames, as a link does.
///
/// # Errors
/// Returns the reason for which a link would be closed.
pub fn decode_peer(bytes: &[u8]) -> Result<Vec<PeerMessage>, String> {
    let mut reader = frame::FrameReader::new(bytes, usize::MAX);
    let mut messages = Vec::new();
    loop {
        let next = reader.next().now_or_never().expect("bytes in memory never have to be awaited");
        let Some(frame) = next.map_err(|error| error.to_string())? else { return Ok(messages) };
        messages.push(wire::decode(frame).map_err(|error| error.to_string())?.0);
    }
}

/// Returns a frame with operations that node 2 forwards in a cluster of this version.
pub fn peer_operations(version: u32) -> Vec<u8> {
    let request =
        tercet_replica::Request::with_label(7.into(), crate::command::steps::of_each_kind());
    let wire = forward::encode_submit(1, &request, std::time::Instant::now(), version);
    frame_of(FrameKind::Forward, &wire)
}

/// Returns a frame with a submit that node 2 forwards, and one with an answer.
pub fn peer_forwards() -> [Vec<u8>; 2] {
    let append = Operation::of_values(vec![Bytes::from_static(b"44"), Bytes::new()], Some(3));
    let request = tercet_replica::Request {
        wait_all: true,
        ..tercet_replica::Request::with_label(7.into(), vec![append])
    };
    let error = ApiError::new(Reason::Conflict, "no").with_leader(Some("h3:8".to_owned()));
    [
        frame_of(
            FrameKind::Forward,
            &forward::encode_submit(
                1,
                &request,
                std::time::Instant::now(),
                tercet_replica::VERSION_MAX,
            ),
        ),
        frame_of(FrameKind::ForwardReply, &forward::encode_reply(1, &Err(error))),
    ]
}

/// Lets node 1 accept a connection on which these bytes arrive.
pub fn accept(bytes: &[u8]) -> PeerExchange {
    let (arrived, event) = runtime().block_on(link::receive_bytes(bytes, &local(1)));
    let said = |arrived: link::ReceivedMessage| match arrived.body {
        MessageBody::Replica(message, _) => Some(Said::Message(message)),
        MessageBody::Forward(frame) if frame.kind == FrameKind::Forward => {
            let (_, request) = forward::decode_submit(frame.message);
            Some(Said::Forward(request.map(drop).map_err(|error| error.message)))
        }
        // Each answer ends the wait of its request, also one that cannot be read.
        MessageBody::Forward(frame) => {
            drop(forward::decode_reply(frame.message));
            Some(Said::Forward(Ok(())))
        }
        MessageBody::Ended => None,
    };
    let refused = match event {
        Some(LinkEvent::Refused { why, .. }) => Some(why),
        Some(LinkEvent::Up(_) | LinkEvent::Down { .. } | LinkEvent::Called(_)) | None => None,
    };
    PeerExchange { said: arrived.into_iter().filter_map(said).collect(), refused }
}

/// Lets node 1 dial node 2 and receive these bytes as the answer.
///
/// # Errors
/// Returns the reason for which node 1 closes the link.
pub fn dial(bytes: &[u8]) -> Result<(), String> {
    runtime().block_on(link::dial_bytes(bytes, slot(2), &local(1))).map(drop)
}
