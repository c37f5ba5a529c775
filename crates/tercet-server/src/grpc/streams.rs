//! The gRPC service `tercet.v1.Streams`.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::middleware::from_fn;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use tercet_client::v1::append_many_response::Result as Answer;
use tercet_client::v1::read_records_request::Start as WantedStart;
use tercet_client::{ApiError, to_detail, v1};
use tercet_replica::{Start, StreamRecord};
use tonic::{Request, Status};

use super::calls::{answer, answers, method};
use super::pipeline::{pipeline, request_of, take_key};
use super::{BoxStream, status, timeout_of};
use crate::budget::Reservation;
use crate::command::limits::memory_of_operations;
use crate::command::proposal::Proposal;
use crate::command::read::{Page, Source};
use crate::command::steps::{Step, header_message, stream_name};
use crate::net::response::with_warnings;
use crate::security::Right;
use crate::service::Context;
use crate::service::cursor::{Cursor, lost_state, page_size};
use crate::service::intake::{Intake, is_linearizable, known};
use crate::service::operations::{operations_of, warn_of_units};

#[derive(Clone, Debug)]
pub(super) struct StreamsService(pub(super) Context);

fn weigh(_: &Intake, append: &[u8]) -> Result<usize, ApiError> {
    let (operations, parts) = v1::AppendRequest::count_parts(append)?;
    Ok(memory_of_operations(append.len(), operations, parts))
}

fn proposal_of(request: v1::AppendRequest, deadline: Instant) -> Result<Proposal, ApiError> {
    let appends = request.appends.into_iter().map(Into::into).collect();
    Ok(Proposal {
        request: request_of(&request.key, request.in_session.as_ref())?,
        wait_all: known::<v1::Wait>("wait", request.wait)? == v1::Wait::All,
        never_forward: request.never_forward,
        operations: operations_of(appends, request.positions, request.trims)?,
        ..Proposal::empty(deadline)
    })
}

impl AsRef<Context> for StreamsService {
    fn as_ref(&self) -> &Context {
        &self.0
    }
}

impl StreamsService {
    pub(super) fn routes(self) -> Router {
        let service = Arc::new(self);
        let append = method(&service, |it, call| async move {
            it.append(call.reserved(weigh).await?).await.map(answer)
        });
        let append_many = method(&service, |it, call| async move {
            it.append_many(call.requests(weigh)).await.map(answers)
        });
        let read_records = method(&service, |it, call| async move {
            it.read_records(call.request().await?).await.map(answers)
        });
        let list_streams = method(&service, |it, call| async move {
            it.list_streams(call.request().await?).await.map(answer)
        });
        let get_stream = method(&service, |it, call| async move {
            it.get_stream(call.request().await?).await.map(answer)
        });
        let change_stream = method(&service, |it, call| async move {
            it.change_stream(call.request().await?).await.map(answer)
        });
        Router::new()
            .route("/tercet.v1.Streams/Append", append.layer(from_fn(with_warnings)))
            .route("/tercet.v1.Streams/AppendMany", append_many)
            .route("/tercet.v1.Streams/ReadRecords", read_records)
            .route("/tercet.v1.Streams/ListStreams", list_streams)
            .route("/tercet.v1.Streams/GetStream", get_stream)
            .route("/tercet.v1.Streams/ChangeStream", change_stream.layer(from_fn(with_warnings)))
    }

    async fn append(
        &self,
        request: Request<(v1::AppendRequest, Reservation)>,
    ) -> Result<v1::AppendResponse, Status> {
        let (context, begun) = (self.0.of(request.extensions()), Instant::now());
        let deadline = context.intake.deadline(begun, timeout_of(&request)?);
        let (metadata, _, (mut request, taken)) = request.into_parts();
        take_key(&metadata, &mut request.key, request.in_session.is_some()).map_err(status)?;
        let proposal = proposal_of(request, deadline).map_err(status)?;
        context.append(proposal, taken, begun).await.map_err(status)
    }

    async fn append_many(
        &self,
        request: Request<BoxStream<(v1::AppendRequest, Reservation)>>,
    ) -> Result<BoxStream<v1::AppendManyResponse>, Status> {
        let timeout_ms = |request: &v1::AppendRequest| request.timeout_ms;
        pipeline(
            &self.0,
            request,
            timeout_ms,
            |context, (request, taken), begun, deadline| async move {
                let id = request.id;
                let done =
                    async { context.append(proposal_of(request, deadline)?, taken, begun).await };
                let result = Some(match done.await {
                    Ok(done) => Answer::Done(done),
                    Err(error) => Answer::Error(to_detail(&error)),
                });
                v1::AppendManyResponse { id, result }
            },
        )
    }

    async fn read_records(
        &self,
        request: Request<v1::ReadRecordsRequest>,
    ) -> Result<BoxStream<v1::ReadRecordsResponse>, Status> {
        let context = self.0.of(request.extensions());
        let deadline = context.intake.deadline(Instant::now(), timeout_of(&request)?);
        let (first, reader) =
            Reader::begin(context, request.into_inner(), deadline).await.map_err(status)?;
        // Each page is read when the previous one is in flight.
        let rest = stream::unfold(Some(reader), async |reader| {
            let mut reader = reader?;
            Some(match reader.next().await.transpose()? {
                Ok(answer) => (Ok(answer), Some(reader)),
                Err(error) => (Err(status(error)), None),
            })
        });
        Ok(Box::pin(stream::iter([Ok(first)]).chain(rest)))
    }

    async fn list_streams(
        &self,
        request: Request<v1::ListStreamsRequest>,
    ) -> Result<v1::ListStreamsResponse, Status> {
        let context = self.0.of(request.extensions());
        let deadline = context.intake.deadline(Instant::now(), timeout_of(&request)?);
        context.streams(request.into_inner(), deadline).await.map_err(status)
    }

    async fn get_stream(
        &self,
        request: Request<v1::GetStreamRequest>,
    ) -> Result<v1::StreamInfo, Status> {
        let context = self.0.of(request.extensions());
        let deadline = context.intake.deadline(Instant::now(), timeout_of(&request)?);
        let name = stream_name(&request.get_ref().stream).map_err(status)?;
        let linearizable = is_linearizable(request.get_ref().consistency).map_err(status)?;
        context.stream(name, linearizable, deadline).await.map_err(status)
    }

    async fn change_stream(
        &self,
        request: Request<v1::ChangeStreamRequest>,
    ) -> Result<v1::ChangeStreamResponse, Status> {
        let (context, begun) = (self.0.of(request.extensions()), Instant::now());
        let deadline = context.intake.deadline(begun, timeout_of(&request)?);
        let (metadata, _, mut request) = request.into_parts();
        take_key(&metadata, &mut request.key, request.in_session.is_some()).map_err(status)?;
        let proposal = Proposal {
            request: request_of(&request.key, request.in_session.as_ref()).map_err(status)?,
            operations: vec![
                Step::Change(request).into_operation().inspect(warn_of_units).map_err(status)?,
            ],
            ..Proposal::empty(deadline)
        };
        let stream_id = context.change(proposal, begun).await.map_err(status)?;
        Ok(v1::ChangeStreamResponse { stream_id })
    }
}

/// A client's read after its first message.
struct Reader {
    cursor: Cursor,
    /// How many more records the client wants.
    left: u64,
    max_bytes: u64,
    /// If the read follows its stream: completes when it must end.
    ended: Option<BoxFuture<'static, ApiError>>,
}

impl Reader {
    async fn begin(
        context: Context,
        request: v1::ReadRecordsRequest,
        deadline: Instant,
    ) -> Result<(v1::ReadRecordsResponse, Self), ApiError> {
        let v1::ReadRecordsRequest { limit, max_bytes, follow, .. } = request;
        let source = Source { name: stream_name(&request.stream)?, id: request.stream_id };
        context.allow(Right::Read, &source.name)?;
        let linearizable = is_linearizable(request.consistency)?;
        let start = match request.start {
            None | Some(WantedStart::FromSeq(0)) => Start::First,
            Some(WantedStart::FromSeq(seq)) => Start::Seq(seq),
            Some(WantedStart::SinceMs(time_ms)) => Start::Since(time_ms),
            Some(WantedStart::Last(count)) => Start::Last(count),
        };
        let mut cursor = Cursor::new(context.node, source, start);
        let mut left = if limit == 0 { u64::MAX } else { limit };
        let (limit, bytes_max) = page_size(left, max_bytes);
        let page = cursor.read(limit, bytes_max, linearizable.then_some(deadline)).await?;
        left -= page.records.len() as u64;
        let mut ended = None;
        if follow {
            ended =
                Some(Box::pin(context.freshness.end_of_stream(cursor.node(), !linearizable)) as _);
        } else {
            cursor.check_start(&page)?;
            // The read ends where the stream ended when it began.
            left = left.min(page.next_seq - page.resume_seq);
        }
        Ok((message_of(page), Self { cursor, left, max_bytes, ended }))
    }

    /// Waits for the next message. Returns `None` when the read is done.
    async fn next(&mut self) -> Result<Option<v1::ReadRecordsResponse>, ApiError> {
        while self.left > 0 {
            if let Some(ended) = &mut self.ended {
                tokio::select! {
                    biased;
                    error = ended => return Err(error),
                    () = self.cursor.wait() => {}
                }
            }
            let (limit, bytes_max) = page_size(self.left, self.max_bytes);
            let page = self.cursor.read(limit, bytes_max, None).await?;
            if !page.records.is_empty() {
                self.left -= page.records.len() as u64;
                return Ok(Some(message_of(page)));
            }
            if self.ended.is_none() {
                return Err(lost_state());
            }
        }
        Ok(None)
    }
}

fn message_of(page: Page) -> v1::ReadRecordsResponse {
    let Page { records, resume_seq, stream_id, first_seq, next_seq, .. } = page;
    let record = |StreamRecord { seq, time_ms, value, key, headers }| {
        let headers = headers.into_iter().map(header_message).collect();
        v1::StreamRecord { seq, value, key, headers, time_ms }
    };
    let records = records.into_iter().map(record).collect();
    v1::ReadRecordsResponse { records, resume_seq, stream_id, first_seq, next_seq }
}
