//! One request that appends to streams, stores positions, trims and accepts jobs. It becomes one entry of the log,
//! so all of it happens, or nothing.

use std::time::Duration;

use bytes::Bytes;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::StreamHandle;
use crate::access::Channel;
use crate::client::{Client, Node, SubmitOptions};
use crate::connection::{Pipelined, streams_client};
use crate::error::ApiError;
use crate::queues::Job;
use crate::v1;
use crate::v1::stream_trim::What;
use crate::write::Write;

/// A request whose parts all happen, or none. [`Client::atomic`] begins it. Its trims happen first,
/// then its appends, positions and acceptances. It takes up to 1,000 appends, and 100 of each other
/// part.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// use tercet_client::Position;
///
/// let [orders, invoices] = ["orders", "invoices"].map(|name| client.stream(name));
/// client
///     .atomic()
///     .append(&invoices, ["for order 7"])
///     .position(&orders, Position::at("billing", 8).expecting(Some(7)))
///     .send()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens without `send`"]
pub struct AtomicRequest<'a> {
    client: &'a Client,
    request: v1::AppendRequest,
    options: SubmitOptions,
    accepted: Vec<Job>,
}

/// A change of a consumer's position, for [`AtomicRequest::position`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Position(v1::PositionChange);

impl Client {
    /// Begins a request that changes several streams at once.
    pub fn atomic(&self) -> AtomicRequest<'_> {
        AtomicRequest::new(self, SubmitOptions::default())
    }
}

impl<'a> AtomicRequest<'a> {
    pub(super) fn new(client: &'a Client, options: SubmitOptions) -> Self {
        Self { client, request: v1::AppendRequest::default(), options, accepted: Vec::new() }
    }

    /// Appends values or [records](v1::NewRecord) to a stream. There must be at least one.
    pub fn append<R: Into<v1::NewRecord>>(
        self,
        stream: &StreamHandle,
        records: impl IntoIterator<Item = R>,
    ) -> Self {
        self.push(stream, None, records)
    }

    /// Appends as [`Self::append`] does, if the first record gets the number `expect_next`. Otherwise
    /// the request fails with [`Reason::Conflict`](crate::Reason::Conflict).
    pub fn append_at<R: Into<v1::NewRecord>>(
        self,
        stream: &StreamHandle,
        expect_next: u64,
        records: impl IntoIterator<Item = R>,
    ) -> Self {
        self.push(stream, Some(expect_next), records)
    }

    pub(super) fn push<R: Into<v1::NewRecord>>(
        mut self,
        stream: &StreamHandle,
        expect_next: Option<u64>,
        records: impl IntoIterator<Item = R>,
    ) -> Self {
        self.request.appends.push(v1::StreamAppend {
            stream: stream.name().to_owned(),
            records: records.into_iter().map(Into::into).collect(),
            expect_next,
            stream_id: stream.id(),
        });
        self
    }

    pub(super) const fn is_empty(&self) -> bool {
        let v1::AppendRequest { appends, positions, trims, acks, .. } = &self.request;
        appends.is_empty() && positions.is_empty() && trims.is_empty() && acks.is_empty()
    }

    /// Says that the time of each record and the age of each trim count milliseconds. Otherwise one that looks like
    /// another unit, such as 3600, is refused with [`Reason::Invalid`](crate::Reason::Invalid).
    pub const fn exact_units(mut self) -> Self {
        self.request.exact_units = true;
        self
    }

    /// Stores or deletes the position of a consumer of a stream.
    pub fn position(mut self, stream: &StreamHandle, position: Position) -> Self {
        self.request.positions.push(v1::PositionChange {
            stream: stream.name().to_owned(),
            stream_id: stream.id(),
            ..position.0
        });
        self
    }

    /// Accepts a job. The request fails with [`Reason::Conflict`](crate::Reason::Conflict) if the job's lease is lost,
    /// so its appends are stored once for each job. The jobs of one acquisition count as one acceptance.
    pub fn accept(mut self, job: &Job) -> Self {
        job.accept_in(&mut self.request.acks);
        self.accepted.push(job.clone());
        self
    }

    /// Removes the oldest records of a stream, unless some of them are
    /// [still needed](crate::Reason::StillNeeded).
    pub fn trim(self, stream: &StreamHandle, what: v1::Trim) -> Self {
        self.push_trim(stream, what, false)
    }

    /// Removes the oldest records of a stream, also unfinished jobs and live keys.
    pub fn trim_accepting_loss(self, stream: &StreamHandle, what: v1::Trim) -> Self {
        self.push_trim(stream, what, true)
    }

    fn push_trim(mut self, stream: &StreamHandle, what: v1::Trim, accept_loss: bool) -> Self {
        self.request.trims.push(v1::StreamTrim {
            stream: stream.name().to_owned(),
            stream_id: stream.id(),
            what: Some(match what {
                v1::Trim::Before(seq) => What::Before(seq),
                v1::Trim::Keep(count) => What::Keep(count),
                v1::Trim::OlderThanMs(age) => What::OlderThanMs(age),
            }),
            accept_loss,
        });
        self
    }

    /// Gives the request a key, as [`SubmitOptions::key`] does.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.options.key = Some(key.into());
        self
    }

    /// Waits until every member has the request on disk, not only a majority.
    pub const fn wait_all(mut self) -> Self {
        self.options.wait_all = true;
        self
    }

    /// Sets the time limit for all attempts together. The default is ten seconds.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Sends the request, and returns when a majority has it on disk.
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the request may have taken effect. [`ApiError::stream`] and
    /// [`ApiError::consumer`] name the part that was refused.
    pub async fn send(mut self) -> Result<v1::AppendResponse, ApiError> {
        self.request.set_wait(self.options.wait());
        let done = self.client.write(self.request, self.options).await?;
        self.accepted.iter().for_each(Job::close);
        Ok(done)
    }
}

impl Position {
    /// Returns the change after which `next_seq` is the next record that the consumer reads.
    pub fn at(consumer: impl Into<String>, next_seq: u64) -> Self {
        Self(v1::PositionChange { next_seq: Some(next_seq), ..Self::deleted(consumer).0 })
    }

    /// Returns the change after which the consumer has no position.
    pub fn deleted(consumer: impl Into<String>) -> Self {
        Self(v1::PositionChange { consumer: consumer.into(), ..v1::PositionChange::default() })
    }

    /// Adds the condition that this position is stored now, or none. Otherwise the request fails with
    /// [`Reason::Conflict`](crate::Reason::Conflict).
    pub fn expecting(mut self, stored: Option<u64>) -> Self {
        self.0.expect_seq = Some(stored.unwrap_or(0));
        self
    }

    /// Adds the [`Reader::purged_seq`](super::Reader::purged_seq) with which the consumer's read has begun. Without
    /// it, the position counts all tombstones that are gone by now as known.
    pub const fn with_purged_seq(mut self, purged_seq: u64) -> Self {
        self.0.purged_seq = Some(purged_seq);
        self
    }

    /// Lets the change also apply to an offset of a Kafka group that has members. Their next commit undoes it.
    pub const fn forced(mut self) -> Self {
        self.0.force = true;
        self
    }

    /// Adds a text of up to 255 bytes, which is stored with the position.
    pub fn with_note(mut self, note: impl Into<String>) -> Self {
        self.0.note = note.into();
        self
    }
}

impl v1::NewRecord {
    /// Returns a record with this value. [`Default`] returns one without a value.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self { value: Some(value.into()), ..Self::default() }
    }

    /// Returns a record without a value. In a compacted stream, it deletes its key.
    pub fn tombstone(key: impl Into<Bytes>) -> Self {
        Self::default().with_key(key)
    }

    /// Returns the record with a record key. A compacted stream keeps the latest record of each.
    #[must_use]
    pub fn with_key(self, key: impl Into<Bytes>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Returns the record with one more header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push(v1::Header { name: name.into(), value: Some(value.into()) });
        self
    }

    /// Returns the record with its own time in milliseconds since 1970, instead of the leader's.
    #[must_use]
    pub fn with_time_ms(self, time_ms: u64) -> Self {
        Self { time_ms: Some(time_ms), ..self }
    }
}

impl<V: Into<Bytes>> From<V> for v1::NewRecord {
    fn from(value: V) -> Self {
        Self::new(value)
    }
}

impl Write for v1::AppendRequest {
    type Done = v1::AppendResponse;

    fn id_fields(&mut self) -> (&mut String, &mut Option<v1::SessionRequest>) {
        (&mut self.key, &mut self.in_session)
    }

    async fn send(
        self,
        client: &Client,
        node: Node,
        timeout: Duration,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        client.refuse_older_node(&node, &self, timeout).await?;
        let stream =
            if self.acks.is_empty() { &node.pipelines.appends } else { &node.pipelines.acks };
        stream.submit(self, timeout).await
    }
}

impl Pipelined for v1::AppendRequest {
    type Done = v1::AppendResponse;
    type Answer = v1::AppendManyResponse;

    /// An id counts, too: another generation may give it to another stream.
    fn has_position(&self) -> bool {
        let in_append = |it: &v1::StreamAppend| it.expect_next.is_some() || it.stream_id.is_some();
        let in_trim = |it: &v1::StreamTrim| {
            matches!(it.what, Some(What::Before(_))) || it.stream_id.is_some()
        };
        self.appends.iter().any(in_append)
            || self.trims.iter().any(in_trim)
            || !self.positions.is_empty()
            || !self.acks.is_empty()
    }

    fn set_id(&mut self, id: u64, timeout_ms: u32) {
        (self.id, self.timeout_ms) = (id, timeout_ms);
    }

    async fn call_one(
        channel: &Channel,
        request: Request<Self>,
    ) -> Result<Response<v1::AppendResponse>, Status> {
        streams_client(channel).append(request).await
    }

    async fn call_many(
        channel: &Channel,
        requests: Request<UnboundedReceiverStream<Self>>,
    ) -> Result<Response<Streaming<Self::Answer>>, Status> {
        streams_client(channel).append_many(requests).await
    }

    fn result_of(
        answer: Self::Answer,
    ) -> (u64, Option<Result<v1::AppendResponse, v1::ErrorDetail>>) {
        let result = match answer.result {
            Some(v1::append_many_response::Result::Done(done)) => Some(Ok(done)),
            Some(v1::append_many_response::Result::Error(detail)) => Some(Err(detail)),
            None => None,
        };
        (answer.id, result)
    }
}
