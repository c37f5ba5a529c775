//! The gRPC services `tercet.v1.Log` and `tercet.v1.Cluster`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tercet_client::v1::change_member_request::Change;
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{ApiError, Outcome, Reason, explain, from_status, to_detail, to_status, v1};
use tercet_raft::NodeId;
use tercet_replica::{ADDRESS_BYTES_MAX, MemberRequest, Numbered, Record, RequestId};
use tokio::sync::{oneshot, watch};
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::calls::{FLAT, answer, answers, method};
use super::cursor::future;
use super::http::{headers, invalid};
use super::intake::{Intake, key, memory_of_values};
use super::tail::{TailBroadcaster, TailPosition};
use super::{Context, compat};
use crate::budget::{Reservation, no_room};
use crate::config::is_peer_address;
use crate::forward::response_of;
use crate::node::{NodeHandle, Page, Proposal, Range, stopping};
use crate::watch::{client_behind, reports};

/// How many requests of one stream are handled at the same time.
const STREAM_WINDOW: usize = 1024;
/// A submit with more values is checked before it is decoded. Its refusal then ends the whole call.
const DECODED_VALUES_MAX: usize = 1 << 20;
/// How many bytes of values one message of a read holds, unless the client asks for fewer.
const READ_BYTES: u64 = 512 << 10;
/// The most records in one message of a read.
const READ_RECORDS: u64 = 10_000;

pub(super) type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Returns how long the node may take to answer: the client's timeout, less some time for the
/// answer to reach the client. If the client gave up first, it would not learn the outcome.
pub(super) fn timeout_of<T>(request: &Request<T>) -> Result<Option<Duration>, Status> {
    let Some(text) = request.metadata().get("grpc-timeout") else { return Ok(None) };
    let given = text.to_str().ok().and_then(duration_of).ok_or_else(|| {
        status(invalid("the header grpc-timeout is a number with a unit, such as 500m"))
    })?;
    Ok(Some(given - (given / 10).min(Duration::from_millis(100))))
}

/// Parses a duration as gRPC writes it.
fn duration_of(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.saturating_mul(3600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

/// Checks the number of an enum. The generated accessors would take an unknown one for the default.
pub(super) fn known<E: TryFrom<i32>>(field: &str, number: i32) -> Result<E, ApiError> {
    E::try_from(number).map_err(|_| invalid(format!("the field {field} has no value {number}")))
}

pub(super) fn is_linearizable(consistency: i32) -> Result<bool, ApiError> {
    Ok(known::<v1::Consistency>("consistency", consistency)? == v1::Consistency::Linearizable)
}

/// Gives a reason and an outcome to the status with which the library refuses a message that is too long.
pub(super) fn explain_refusal(response: axum::response::Response) -> axum::response::Response {
    let headers = response.headers();
    if headers.get("grpc-status").is_none_or(|code| code != "11") {
        return response;
    }
    match Status::from_header_map(headers).filter(|refusal| refusal.details().is_empty()) {
        Some(refusal) => status(from_status(&refusal)).into_http(),
        None => response,
    }
}

/// Returns the name that the client gave its request, if it gave one.
pub(super) fn request_of(
    given_key: &str,
    in_session: Option<&v1::SessionRequest>,
) -> Result<Option<RequestId>, ApiError> {
    let Some(v1::SessionRequest { session, number, answered_below }) = in_session else {
        return if given_key.is_empty() { Ok(None) } else { key(given_key).map(Some) };
    };
    if !given_key.is_empty() {
        return Err(ApiError::new(Reason::Invalid, "a request has a key or a place in a session"));
    }
    let session = <[u8; 16]>::try_from(&session[..])
        .map_err(|_| ApiError::new(Reason::Invalid, "a session's id has 16 bytes"))?;
    let (number, answered_below) = (*number, *answered_below);
    let session = u128::from_be_bytes(session);
    Ok(Some(RequestId::Numbered(Numbered { session, number, answered_below })))
}

/// Gives a request without a name the key in its metadata.
pub(super) fn take_key(
    metadata: &MetadataMap,
    key: &mut String,
    is_in_session: bool,
) -> Result<(), ApiError> {
    headers::absent(metadata.as_ref(), "Expect-Next")?;
    if key.is_empty() && !is_in_session {
        *key = headers::one(metadata.as_ref(), "Idempotency-Key")?.unwrap_or_default().into_owned();
    }
    Ok(())
}

/// Answers a stream of submits, each as soon as it is done. `answer` gets the request, the time of its
/// arrival and its deadline.
pub(super) fn pipeline<
    R: Send + 'static,
    A: Send + 'static,
    F: Future<Output = A> + Send + 'static,
>(
    shared: &Context,
    request: Request<BoxStream<(R, Reservation)>>,
    timeout_ms: fn(&R) -> u32,
    answer: impl Fn(Arc<Context>, (R, Reservation), Instant, Instant) -> F + Copy + Send + 'static,
) -> Result<BoxStream<A>, Status> {
    let of_stream = timeout_of(&request)?;
    for name in ["Idempotency-Key", "Expect-Next"] {
        headers::absent(request.metadata().as_ref(), name).map_err(status)?;
    }
    let context = Arc::new(shared.of(request.extensions()));
    let submit = move |request: Result<(R, Reservation), Status>| {
        let context = Arc::clone(&context);
        async move {
            // This ends the stream, while earlier requests may be in flight.
            let ends = |error| status(from_status(&error).with_outcome(Outcome::Unknown));
            let (begun, request) = (Instant::now(), request.map_err(ends)?);
            let own = Duration::from_millis(timeout_ms(&request.0).into());
            let timeout = Some(own).filter(|own| !own.is_zero()).or(of_stream);
            let deadline = context.intake.deadline(begun, timeout);
            Ok(answer(context, request, begun, deadline).await)
        }
    };
    let (requests, end) = until_stop(&shared.node, request.into_inner());
    Ok(Box::pin(requests.map(submit).buffer_unordered(STREAM_WINDOW).chain(end)))
}

fn weigh(intake: &Intake, submit: &[u8]) -> Result<usize, ApiError> {
    let count = v1::SubmitRequest::count_values(submit);
    if count > DECODED_VALUES_MAX {
        intake.check_count(count)?;
    }
    Ok(memory_of_values(submit.len(), count))
}

fn submit_of(request: v1::SubmitRequest, deadline: Instant) -> Result<Proposal, ApiError> {
    Ok(Proposal {
        request: request_of(&request.key, request.in_session.as_ref())?,
        operations: Vec::new(),
        wait_all: known::<v1::Wait>("wait", request.wait)? == v1::Wait::All,
        records: request.records,
        expect_next: request.expect_next,
        never_forward: request.never_forward,
        deadline,
    })
}

#[allow(clippy::needless_pass_by_value, reason = "as map_err wants it")]
pub(super) fn status(error: ApiError) -> Status {
    to_status(&error)
}

#[derive(Clone, Debug)]
pub(super) struct LogService {
    context: Context,
}

impl AsRef<Context> for LogService {
    fn as_ref(&self) -> &Context {
        &self.context
    }
}

impl LogService {
    pub(super) fn new(context: Context) -> Self {
        Self { context }
    }

    pub(super) fn routes(self) -> Router {
        let service = Arc::new(self);
        let submit = method(&service, |it, call| async move {
            it.submit(call.reserved(weigh).await?).await.map(answer)
        });
        let open_session = method(&service, |it, call| async move {
            it.open_session(call.request().await?).await.map(answer)
        });
        let submit_stream = method(&service, |it, call| async move {
            it.submit_stream(call.requests(weigh)).await.map(answers)
        });
        let read = method(&service, |it, call| async move {
            it.read(call.request().await?).await.map(answers)
        });
        let read_stream = method(&service, |it, call| async move {
            it.read_stream(call.requests(FLAT)).await.map(answers)
        });
        let tail =
            method(
                &service,
                |it, call| async move { it.tail(call.request().await?).await.map(answer) },
            );
        let trim =
            method(
                &service,
                |it, call| async move { it.trim(call.request().await?).await.map(answer) },
            );
        Router::new()
            .route("/tercet.v1.Log/Submit", submit)
            .route("/tercet.v1.Log/OpenSession", open_session)
            .route("/tercet.v1.Log/SubmitStream", submit_stream)
            .route("/tercet.v1.Log/Read", read)
            .route("/tercet.v1.Log/ReadStream", read_stream)
            .route("/tercet.v1.Log/Tail", tail)
            .route("/tercet.v1.Log/Trim", trim)
    }

    async fn submit(
        &self,
        request: Request<(compat::SubmitRequest, Reservation)>,
    ) -> Result<v1::SubmitResponse, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let begun = Instant::now();
        let deadline = intake.deadline(begun, timeout_of(&request)?);
        let (metadata, _, (request, taken)) = request.into_parts();
        let mut request = request.with_text_key().map_err(status)?;
        take_key(&metadata, &mut request.key, request.in_session.is_some()).map_err(status)?;
        let submit = submit_of(request, deadline).map_err(status)?;
        let done = intake.submit_reserved(node, submit, taken, begun).await.map_err(status)?;
        Ok(response_of(&done))
    }

    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<v1::OpenSessionResponse, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        let session = node.open_session(deadline).await.map_err(status)?;
        let session = Bytes::copy_from_slice(&session.to_be_bytes());
        Ok(v1::OpenSessionResponse { session })
    }

    async fn submit_stream(
        &self,
        request: Request<BoxStream<(v1::SubmitRequest, Reservation)>>,
    ) -> Result<BoxStream<v1::SubmitStreamResponse>, Status> {
        let timeout_ms = |request: &v1::SubmitRequest| request.timeout_ms;
        pipeline(
            &self.context,
            request,
            timeout_ms,
            |context, (request, taken), begun, deadline| async move {
                let id = request.id;
                let done = async {
                    let submit = submit_of(request, deadline)?;
                    context.intake.submit_reserved(&context.node, submit, taken, begun).await
                };
                let result = Some(match done.await {
                    Ok(done) => Answer::Done(response_of(&done)),
                    Err(error) => Answer::Error(to_detail(&error)),
                });
                v1::SubmitStreamResponse { id, result }
            },
        )
    }

    pub(super) async fn read(
        &self,
        request: Request<v1::ReadRequest>,
    ) -> Result<BoxStream<v1::ReadResponse>, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        let mut reading = Reading::new(request.into_inner(), &self.context.node);
        let page = reading.first(node, deadline).await.map_err(status)?;
        // A read that does not follow the log ends where the log ended when the read began.
        reading.end = page.next_seq;
        let first = tokio_stream::iter(reading.take(page).map(Ok));
        if reading.is_done() {
            return Ok(Box::pin(first));
        }
        let node = node.clone().in_this_generation();
        if reading.request.follow {
            let feed = Arc::clone(&self.context.feed);
            let is_local = reading.request.consistency() == v1::Consistency::Local;
            let ended = Box::pin(self.context.freshness.end_of_stream(&node, is_local));
            let following = TailReader { head: feed.join(), feed, node, reading, ended };
            return Ok(Box::pin(first.chain(following.stream())));
        }
        Ok(Box::pin(first.chain(reading.rest(node))))
    }

    async fn read_stream(
        &self,
        request: Request<BoxStream<(v1::ReadRequest, Reservation)>>,
    ) -> Result<BoxStream<v1::ReadResponse>, Status> {
        let node = self.context.of(request.extensions()).node.in_this_generation();
        let shared = Arc::new((node.ahead(), node, Arc::clone(&self.context.intake)));
        let timeout = timeout_of(&request)?;
        let read_ahead = move |request: Result<(v1::ReadRequest, Reservation), Status>| {
            let (shared, request) = (Arc::clone(&shared), request.map(|(request, _)| request));
            async move {
                let (ahead, _, intake) = &*shared;
                let mut reading = Reading::new(request?, ahead);
                if reading.request.follow {
                    let why = "a stream of reads follows nothing: use Read for that";
                    return Err(status(ApiError::new(Reason::Invalid, why)));
                }
                let mut page = reading.first(ahead, intake.deadline(Instant::now(), timeout)).await;
                // Only the read whose turn has come waits for memory. A later one would keep it.
                Ok(async move {
                    if lacks_memory(&page) {
                        let (_, node, intake) = &*shared;
                        let deadline = intake.deadline(Instant::now(), timeout);
                        page = Box::pin(reading.first(node, deadline)).await;
                    }
                    Ok(reading.take(page.map_err(status)?).unwrap_or_default())
                })
            }
        };
        let (requests, end) = until_stop(&self.context.node, request.into_inner());
        let reads = requests.map(read_ahead).buffered(STREAM_WINDOW);
        Ok(Box::pin(reads.and_then(|finish| finish).chain(end)))
    }

    async fn tail(&self, request: Request<v1::TailRequest>) -> Result<v1::TailResponse, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        if is_linearizable(request.into_inner().consistency).map_err(status)? {
            node.read_barrier(deadline).await.map_err(status)?;
        }
        node.check_reader().map_err(status)?;
        let progress = *node.progress().borrow();
        Ok(v1::TailResponse {
            first_seq: progress.first_seq,
            next_seq: progress.next_seq,
            term: progress.term,
        })
    }

    async fn trim(&self, request: Request<v1::TrimRequest>) -> Result<v1::TrimResponse, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        // A request without a field is the number 0 of an early client: it removes nothing.
        let what = request.into_inner().what.unwrap_or(v1::Trim::Before(0));
        let first_seq = node.trim(what, deadline).await.map_err(status)?;
        Ok(v1::TrimResponse { first_seq })
    }
}

/// Checks a request to change a member.
pub(super) fn member_request(wanted: v1::ChangeMemberRequest) -> Result<MemberRequest, ApiError> {
    let v1::ChangeMemberRequest { id, learner: is_learner, even_if_alive, .. } = wanted;
    let node = u8::try_from(id).ok().and_then(NodeId::new);
    let node = node.ok_or_else(|| invalid(format!("slots go from 1 to 63: {id}")))?;
    let change = wanted.change();
    if is_learner && change != Change::Add {
        return Err(invalid("learner goes only with add: a member keeps its kind"));
    }
    if change == Change::Remove {
        return Ok(MemberRequest::Remove { node });
    }
    let address: Arc<str> = wanted.peer_address.as_str().into();
    if address.len() > ADDRESS_BYTES_MAX || !is_peer_address(&address) {
        return Err(invalid(format!(
            "the peer address of n{id} is host:port, such as 10.0.0.4:7201, and not {address:?}"
        )));
    }
    match change {
        Change::Add => Ok(MemberRequest::Add { node, address, is_learner }),
        Change::Replace => Ok(MemberRequest::Replace { node, address, even_if_alive }),
        Change::Move => Ok(MemberRequest::Move { node, address }),
        Change::Remove | Change::Unspecified => {
            Err(invalid("say what to change: add, replace, move or remove".to_owned()))
        }
    }
}

/// Takes requests until the node begins to stop. The second stream has the error that must follow
/// their answers then: the client may have sent more.
fn until_stop<R: Send + 'static, A: Send + 'static>(
    node: &NodeHandle,
    requests: BoxStream<R>,
) -> (BoxStream<R>, BoxStream<A>) {
    let (tell, told) = oneshot::channel();
    let stop = node.until(|_| Ok(())).map(|error| tell.send(error));
    let end = stream::once(told).filter_map(async |error| Some(Err(status(error.ok()?))));
    // The chain drops the sender when the requests end by themselves.
    (Box::pin(requests.take_until(stop).chain(stream::empty())), Box::pin(end))
}

/// Returns the most records and bytes to read for one message. If `bytes_max` is 0, the message has the
/// default size.
pub(super) fn page_size(limit: u64, bytes_max: u64) -> (u64, u64) {
    (limit.min(READ_RECORDS), if bytes_max == 0 { READ_BYTES } else { bytes_max.min(READ_BYTES) })
}

/// Returns the records of `default` to read for one message, from `from_seq` on.
pub(super) fn page_range(from_seq: u64, limit: u64, bytes_max: u64) -> Range {
    let (limit, bytes_max) = page_size(limit, bytes_max);
    Range::of_default(from_seq, limit, bytes_max)
}

/// Returns the error for a read that does not find the records that were there when it began.
pub(super) fn lost_state() -> ApiError {
    ApiError::new(
        Reason::Quarantined,
        "this node has lost its state during the read: go on at another",
    )
}

/// The progress of a client's read. It ends at its limit or at the end of the log. A read that
/// follows the log has no end of its own.
struct Reading {
    request: v1::ReadRequest,
    /// The next sequence number to read.
    from: u64,
    /// How many more records the client wants.
    left: u64,
    /// The sequence number at which a read ends that does not follow the log. It is known after the
    /// first page.
    end: u64,
}

impl Reading {
    fn new(request: v1::ReadRequest, node: &NodeHandle) -> Self {
        let left = if request.limit == 0 { u64::MAX } else { request.limit };
        let from = match request.from_seq {
            0 => node.progress.borrow().first_seq,
            from => from,
        };
        Self { from, left, end: u64::MAX, request }
    }

    /// Returns the records to read for the next message.
    fn range(&self) -> Range {
        let is_bounded = !self.request.follow && self.end != u64::MAX;
        let there = if is_bounded { self.end.saturating_sub(self.from) } else { u64::MAX };
        page_range(self.from, self.left.min(there), self.request.max_bytes)
    }

    /// Returns whether the client accepts the default pages, which all clients share.
    const fn is_usual(&self) -> bool {
        self.request.limit == 0 && self.request.max_bytes == 0
    }

    /// Reads the first page.
    ///
    /// # Errors
    /// `FUTURE` if the read begins after the end of the log and does not follow it, and the errors
    /// of a read.
    async fn first(&self, node: &NodeHandle, deadline: Instant) -> Result<Page, ApiError> {
        let page = if is_linearizable(self.request.consistency)? {
            node.read_linearizable(self.range(), deadline).await?
        } else {
            node.read_local(self.range()).await?
        };
        if self.from > page.next_seq && !self.request.follow {
            return Err(future(page.next_seq));
        }
        Ok(page)
    }

    /// Returns the message with these records. A read that follows the log sends no empty messages.
    fn take(&mut self, page: Page) -> Option<v1::ReadResponse> {
        let Page { records, next_seq, .. } = page;
        let got = records.len() as u64;
        self.left -= got;
        self.from += got;
        if got == 0 && !self.request.follow {
            // The log has no records where it should have some. Stop, because reading again would
            // return the same.
            self.left = 0;
        }
        let record = |Record { seq, value }| v1::Record { seq, value };
        let records = records.into_iter().map(Record::from).map(record).collect();
        (got > 0 || !self.request.follow).then_some(v1::ReadResponse::new(records, next_seq))
    }

    const fn is_done(&self) -> bool {
        self.left == 0 || (!self.request.follow && self.from >= self.end)
    }

    /// Asks the driver for the next page at once, if there is one.
    fn read_ahead(&self, node: &NodeHandle) -> Option<PendingPage> {
        let (node, range) = (node.ahead(), (!self.is_done()).then(|| self.range())?);
        let mut page = async move { node.read_local(range).await }.boxed();
        Some(page.as_mut().now_or_never().map_or(page, |page| std::future::ready(page).boxed()))
    }

    /// Streams the rest of a read that ends with the log. Each page is read while the previous one
    /// is encoded and sent.
    fn rest(self, node: NodeHandle) -> impl Stream<Item = Result<v1::ReadResponse, Status>> + Send {
        stream::unfold((self.read_ahead(&node), self, node), |(page, mut reading, node)| async {
            let mut page = page?.await;
            if lacks_memory(&page) {
                page = node.read_local(reading.range()).await;
            }
            let answer = match page {
                Ok(page) if page.records.is_empty() => Err(status(lost_state())),
                Ok(page) => Ok(reading.take(page)?),
                Err(error) => Err(status(error)),
            };
            let next = answer.is_ok().then(|| reading.read_ahead(&node)).flatten();
            Some((answer, (next, reading, node)))
        })
    }
}

fn lacks_memory(page: &Result<Page, ApiError>) -> bool {
    page.as_ref().is_err_and(|error| *error == no_room())
}

type PendingPage = BoxFuture<'static, Result<Page, ApiError>>;

/// A client that follows the log.
struct TailReader {
    feed: Arc<TailBroadcaster>,
    head: watch::Receiver<TailPosition>,
    node: NodeHandle,
    reading: Reading,
    /// Completes when the stream must end.
    ended: BoxFuture<'static, ApiError>,
}

impl TailReader {
    /// Streams one message after the other. Each is made only when the previous one is in flight. A
    /// client that does not read therefore uses no memory and delays no other client.
    fn stream(self) -> impl Stream<Item = Result<v1::ReadResponse, Status>> + Send {
        stream::unfold(Some(self), |following| async {
            let mut following = following?;
            match following.next().await? {
                Ok(answer) => Some((Ok(answer), Some(following))),
                Err(error) => Some((Err(status(error)), None)),
            }
        })
    }

    /// Waits for the next message. Returns `None` when the read is done.
    async fn next(&mut self) -> Option<Result<v1::ReadResponse, ApiError>> {
        let mut taken = self.node.budget.nothing();
        while !self.reading.is_done() {
            let head = *self.head.borrow_and_update();
            if head.stopping {
                return Some(Err(stopping()));
            }
            if let Err(error) = self.node.check_reader() {
                return Some(Err(error));
            }
            if self.reading.is_usual()
                && let Some((message, next_seq)) = self.feed.page(self.reading.from)
            {
                // The message is shared, but it is copied when it is sent to this client.
                let bytes = message.len();
                if !taken.resize_in_turn(bytes) {
                    drop((message, taken));
                    taken = self.node.budget.reserve(bytes).await;
                    continue;
                }
                self.reading.from = next_seq;
                return Some(Ok(v1::ReadResponse::from_encoded(message)));
            }
            taken.resize_anyway(0);
            if self.reading.from < head.next_seq {
                match self.node.read_local(self.reading.range()).await {
                    Ok(page) => {
                        if let Some(answer) = self.reading.take(page) {
                            return Some(Ok(answer));
                        }
                    }
                    Err(error) => return Some(Err(error)),
                }
            }
            tokio::select! {
                biased;
                error = &mut self.ended => return Some(Err(error)),
                Ok(()) = self.head.changed() => {}
            }
        }
        None
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClusterService {
    context: Context,
}

impl ClusterService {
    pub(super) fn new(context: Context) -> Self {
        Self { context }
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for ClusterService {
    async fn status(
        &self,
        _request: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        self.context.node.status().await.map(Response::new).map_err(status)
    }

    async fn explain(
        &self,
        _request: Request<v1::ExplainRequest>,
    ) -> Result<Response<v1::ExplainResponse>, Status> {
        explained(&self.context.node).await.map(Response::new).map_err(status)
    }

    type WatchStream = BoxStream<v1::WatchResponse>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let mut node = self.context.of(request.extensions()).node;
        if let Some(client) = client_behind(request.metadata()).map_err(status)? {
            node = node.for_client(&client);
        }
        node.check_revocations()
            .and_then(|()| node.guard.check_name(&node.client))
            .map_err(status)?;
        Ok(Response::new(reports(&node, &request.into_inner())))
    }

    async fn members(
        &self,
        _request: Request<v1::MembersRequest>,
    ) -> Result<Response<v1::MembersResponse>, Status> {
        Ok(Response::new(self.context.node.members().await.map_err(status)?))
    }

    async fn change_member(
        &self,
        request: Request<v1::ChangeMemberRequest>,
    ) -> Result<Response<v1::ChangeMemberResponse>, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        let wanted = member_request(request.into_inner()).map_err(status)?;
        node.change_member(wanted, deadline).await.map_err(status)?;
        Ok(Response::new(v1::ChangeMemberResponse {}))
    }

    async fn revoke(
        &self,
        request: Request<v1::RevokeRequest>,
    ) -> Result<Response<v1::RevokeResponse>, Status> {
        let Context { node, intake, .. } = &self.context.of(request.extensions());
        let deadline = intake.deadline(Instant::now(), timeout_of(&request)?);
        let name = request.into_inner().name.parse();
        let name = name.map_err(|why: String| status(ApiError::new(Reason::Invalid, why)))?;
        node.revoke(name, deadline).await.map_err(status)?;
        Ok(Response::new(v1::RevokeResponse {}))
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Result<Response<v1::TransferLeadershipResponse>, Status> {
        let node = self.context.of(request.extensions()).node;
        let to = match request.into_inner().to {
            0 => None,
            slot => Some(u8::try_from(slot).map_err(|_| {
                status(ApiError::new(Reason::Invalid, format!("there is no node {slot}")))
            })?),
        };
        let leader = node.transfer(to).await.map_err(status)?;
        Ok(Response::new(v1::TransferLeadershipResponse { leader: u32::from(leader) }))
    }
}

/// Explains this node's view of the cluster in words.
pub(super) async fn explained(node: &NodeHandle) -> Result<v1::ExplainResponse, ApiError> {
    let report = node.status().await?;
    Ok(explain::explain(&[(format!("n{}", node.id()), Ok(report))]))
}

/// Keeps the status in `grpc.health.v1.Health` up to date; it is that of `/readyz`.
pub(super) async fn report_health(
    reporter: tonic_health::server::HealthReporter,
    node: NodeHandle,
) {
    let (mut changes, mut reported) = (node.condition.clone(), None);
    loop {
        let status = if node.unready().is_none() {
            tonic_health::ServingStatus::Serving
        } else {
            tonic_health::ServingStatus::NotServing
        };
        if reported.replace(status) != Some(status) {
            reporter.set_service_status("", status).await;
            reporter.set_service_status("tercet.v1.Log", status).await;
            reporter.set_service_status("tercet.v1.Streams", status).await;
        }
        // A driver that is stuck announces nothing.
        if let Ok(Err(_)) = tokio::time::timeout(Duration::from_secs(1), changes.changed()).await {
            return;
        }
    }
}
