//! The gRPC service `tercet.v1.Log`: the values of the stream `default`.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tercet_client::v1::submit_stream_response::Result as Answer;
use tercet_client::{ApiError, Reason, to_detail, v1};
use tercet_replica::Record;
use tokio::sync::watch;
use tokio_stream::Stream;
use tonic::{Request, Status};

use super::calls::{FLAT, answer, answers, method};
use super::pipeline::{STREAM_WINDOW, pipeline, request_of, take_key, until_stop};
use super::{BoxStream, compat, status, timeout_of};
use crate::budget::{Reservation, no_room};
use crate::command::errors::stopping;
use crate::command::forward::response_of;
use crate::command::limits::memory_of_values;
use crate::command::proposal::Proposal;
use crate::command::read::{Page, Range};
use crate::service::Context;
use crate::service::cursor::{future, lost_state, page_range};
use crate::service::fanout::{TailBroadcaster, TailPosition};
use crate::service::handle::NodeHandle;
use crate::service::intake::{Intake, is_linearizable, known};

/// A submit with more values is checked before it is decoded. Its refusal then ends the whole call.
const DECODED_VALUES_MAX: usize = 1 << 20;
fn weigh(intake: &Intake, submit: &[u8]) -> Result<usize, ApiError> {
    let count = v1::SubmitRequest::count_values(submit);
    if count > DECODED_VALUES_MAX {
        intake.limits.check_count(count)?;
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

#[derive(Clone, Debug)]
pub(crate) struct LogService {
    context: Context,
}

impl AsRef<Context> for LogService {
    fn as_ref(&self) -> &Context {
        &self.context
    }
}

impl LogService {
    pub(crate) fn new(context: Context) -> Self {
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

    pub(crate) async fn read(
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
