//! Named streams: the calls of the service `Streams`. `atomic` builds the requests that append, trim
//! and store positions, and `reader` reads across failures of nodes. `consumer` joins the two.
//! `topic_reader` and `topic_offsets` do the same for all partitions of a topic, and `groups` has the service `Groups`.

mod atomic;
mod consumer;
mod groups;
mod reader;
mod topic_offsets;
mod topic_reader;
mod whole_topics;

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};

pub use atomic::{AtomicRequest, Position};
pub use consumer::{Consumer, ConsumerOffset};
pub use reader::{ReadOptions, Reader, Start};
pub use topic_offsets::TopicOffsets;
pub use topic_reader::{TopicReader, TopicRecord};

use crate::client::{Client, Node, SubmitOptions, Submitted};
use crate::connection::streams_client;
use crate::error::{ApiError, Reason};
use crate::retry::Repeatable;
use crate::v1;
use crate::v1::change_stream_request::Change;
use crate::write::Write;

/// The name of the stream that [`Client::submit`] appends to.
pub const DEFAULT_STREAM: &str = "default";

/// A stream of a cluster, which need not exist yet. [`Client::stream`] returns it. Clones are cheap.
///
/// A bare name means the whole topic, and `orders:0` its first partition. If the topic has several, an append goes
/// to the partition of its keys, and a call that needs a single one fails with [`Reason::Partitioned`].
/// [`Self::partition`] names one.
///
/// Every call that changes something is retried as [`Client::submit`] is, and takes effect once. If it
/// fails, [`ApiError::outcome`] says whether it may have taken effect.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// use tercet_client::{Start, v1::NewRecord};
///
/// let orders = client.stream("orders");
/// orders.append(["placed"]).await?;
/// orders.append([NewRecord::new("paid").with_key("4711").with_header("by", "card")]).await?;
/// let mut reader = orders.read(Start::First).await?;
/// while let Some(record) = reader.next().await? {
///     println!("{}: {:?}", record.seq, record.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct StreamHandle {
    client: Client,
    name: Arc<str>,
    /// The id that the stream must have.
    id: Option<u64>,
    /// Whether the program has named a topic, and only this library has added the id.
    is_pinned_topic: bool,
}

/// Options of [`Client::streams_with`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ListOptions {
    /// The beginning of the names to list.
    pub prefix: String,
    /// Whether a node answers from its own state, which may be behind.
    pub local: bool,
    /// Whether each consumer says how long it has been idle.
    pub with_idle: bool,
}

/// The settings for [`StreamHandle::create_with`] and [`StreamHandle::configure_with`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct StreamSettings {
    /// The limits of each partition.
    pub retention: v1::Retention,
    /// The compaction.
    pub compaction: Option<v1::Compaction>,
    /// The number of partitions, from 1 to 1000. None can be removed.
    pub partitions: Option<u32>,
    /// Whether a topic that is only compacted may get a limit, which deletes live keys.
    pub accept_loss: bool,
    /// Says that the limits count milliseconds and bytes. Otherwise an age that looks like seconds and a size below
    /// 1 MB are refused with [`Reason::Invalid`].
    pub exact_units: bool,
}

impl StreamSettings {
    const fn of(retention: v1::Retention, compaction: Option<v1::Compaction>) -> Self {
        Self { retention, compaction, partitions: None, accept_loss: false, exact_units: false }
    }
}

impl Client {
    /// Returns the stream with this name, without a request. An empty name means [`DEFAULT_STREAM`].
    pub fn stream(&self, name: impl AsRef<str>) -> StreamHandle {
        let name = Some(name.as_ref()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_STREAM);
        StreamHandle { client: self.clone(), name: name.into(), id: None, is_pinned_topic: false }
    }

    /// Lists all streams that the client may read, by name. A long list takes several requests, so it
    /// is not the state of one moment.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn streams(&self) -> Result<Vec<v1::StreamInfo>, ApiError> {
        self.streams_with(ListOptions::default()).await
    }

    /// Lists streams as [`Self::streams`] does, with options.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn streams_with(
        &self,
        options: ListOptions,
    ) -> Result<Vec<v1::StreamInfo>, ApiError> {
        let mut streams: Vec<v1::StreamInfo> = Vec::new();
        loop {
            let request = v1::ListStreamsRequest {
                prefix: options.prefix.clone(),
                after: streams.last().map(|last| last.name.clone()).unwrap_or_default(),
                limit: 0,
                with_idle: options.with_idle,
                consistency: consistency(options.local),
            };
            let page = self.call(request, |node, call| async move {
                streams_client(&node.channel).list_streams(call).await
            });
            let page = page.await?;
            let is_last = !page.more || page.streams.is_empty();
            streams.extend(page.streams);
            if is_last {
                return Ok(streams);
            }
        }
    }
}

impl StreamHandle {
    /// Returns the name of the stream.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the client that makes the requests.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the id that the stream must have, if [`Self::with_id`] has set one.
    pub const fn id(&self) -> Option<u64> {
        self.id
    }

    /// Returns a handle whose calls fail with [`Reason::Recreated`] if the stream has another id. Use
    /// it with every sequence number that you keep: a stream that is deleted and created again has
    /// other records under the same numbers.
    #[must_use]
    pub fn with_id(&self, id: u64) -> Self {
        // The id says which partition is meant, and answers call the first one by the name of its topic.
        let name = self.name.strip_suffix(":0").map_or_else(|| Arc::clone(&self.name), Arc::from);
        Self { id: Some(id), name, is_pinned_topic: false, client: self.client.clone() }
    }

    /// Does the same, but a topic stays the whole topic: reads fail when it gets more partitions.
    pub(crate) fn pinned_to(&self, id: u64) -> Self {
        let is_topic = self.id.is_none() && !self.name.contains(':');
        Self { is_pinned_topic: is_topic || self.is_pinned_topic, ..self.with_id(id) }
    }

    /// Returns a partition of the same topic, without a request.
    #[must_use]
    pub fn partition(&self, number: u32) -> Self {
        let topic = self.name.split(':').next().unwrap_or_default();
        self.client.stream(format!("{topic}:{number}"))
    }

    /// Appends all of these values or [records](v1::NewRecord) or none, with consecutive sequence
    /// numbers. Returns when a majority has them on disk. The first append creates the stream.
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the records may have been appended.
    pub async fn append<R: Into<v1::NewRecord>>(
        &self,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Submitted, ApiError> {
        self.append_with(records, SubmitOptions::default()).await
    }

    /// Appends records as [`Self::append`] does, with options.
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the records may have been appended.
    pub async fn append_with<R: Into<v1::NewRecord>>(
        &self,
        records: impl IntoIterator<Item = R>,
        options: SubmitOptions,
    ) -> Result<Submitted, ApiError> {
        let expect_next = options.expect_next;
        let request = AtomicRequest::new(&self.client, options).push(self, expect_next, records);
        let done = request.send().await?;
        let appended = done.appends.first().ok_or_else(incomplete_answer)?;
        let is_routed = appended.stream.contains(':') && !self.name.contains(':');
        Ok(Submitted::of(v1::SubmitResponse {
            first_seq: appended.first_seq,
            last_seq: appended.last_seq,
            term: done.term,
            index: done.index,
            duplicate: done.duplicate,
            durable_on: done.durable_on,
            key_held_s: done.key_held_s,
            stream: is_routed.then(|| appended.stream.clone()),
        }))
    }

    /// Removes the oldest records. Returns the sequence number of the first one that is left.
    ///
    /// # Errors
    /// [`Reason::StillNeeded`] if it would remove a queue's unfinished jobs, or live keys of a topic that is
    /// only compacted. [`ApiError::outcome`] says whether the records may have been removed.
    pub async fn trim(&self, what: v1::Trim) -> Result<u64, ApiError> {
        let done = self.client.atomic().trim(self, what).send().await?;
        Ok(done.trims.first().ok_or_else(incomplete_answer)?.first_seq)
    }

    /// Trims as [`Self::trim`] does, and also removes unfinished jobs and live keys.
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the records may have been removed.
    pub async fn trim_accepting_loss(&self, what: v1::Trim) -> Result<u64, ApiError> {
        let done = self.client.atomic().trim_accepting_loss(self, what).send().await?;
        Ok(done.trims.first().ok_or_else(incomplete_answer)?.first_seq)
    }

    /// Returns the stream's id, bounds, limits and consumers.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such stream.
    pub async fn info(&self) -> Result<v1::StreamInfo, ApiError> {
        self.describe(Description::default()).await
    }

    /// Does what [`Self::info`] does, for a consumer that is about to read. One that could not store its offset
    /// would repeat its first records at each start.
    ///
    /// # Errors
    /// As [`Self::info`]. [`Reason::Forbidden`] also if the client may not change this consumer.
    pub async fn info_for_consumer(&self, name: &str) -> Result<v1::StreamInfo, ApiError> {
        self.describe(Description { local: false, for_consumer: name }).await
    }

    /// Returns the partitions of this topic, in order.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such stream.
    pub async fn partitions(&self) -> Result<Vec<v1::StreamInfo>, ApiError> {
        self.describe_all(false).await
    }

    /// Returns the partitions as one node knows them, which may be behind. It needs no leader.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if the node knows no such stream.
    pub async fn local_partitions(&self) -> Result<Vec<v1::StreamInfo>, ApiError> {
        self.describe_all(true).await
    }

    async fn describe_all(&self, local: bool) -> Result<Vec<v1::StreamInfo>, ApiError> {
        let mut all = vec![self.describe_first(Description { local, for_consumer: "" }).await?];
        if !self.name.contains(':') && &*self.name != DEFAULT_STREAM {
            let options =
                ListOptions { prefix: format!("{}:", self.name), local, with_idle: false };
            all.extend(self.client.streams_with(options).await?);
            all.sort_by_key(|stream| stream.partition().1);
        }
        Ok(all)
    }

    /// Returns what one node knows of the stream, which may be behind. It needs no leader.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if the node knows no such stream.
    pub async fn local_info(&self) -> Result<v1::StreamInfo, ApiError> {
        self.describe(Description { local: true, for_consumer: "" }).await
    }

    async fn describe(&self, how: Description<'_>) -> Result<v1::StreamInfo, ApiError> {
        match self.id {
            Some(_) => self.describe_first(how).await,
            None => self.get_stream(how).await,
        }
    }

    async fn get_stream(&self, how: Description<'_>) -> Result<v1::StreamInfo, ApiError> {
        let request = v1::GetStreamRequest {
            stream: self.name().to_owned(),
            consistency: consistency(how.local),
            for_consumer: how.for_consumer.to_owned(),
        };
        let info = self.client.call(request, |node, call| async move {
            streams_client(&node.channel).get_stream(call).await
        });
        info.await
    }

    /// Describes this partition, or the first one of this topic.
    async fn describe_first(&self, how: Description<'_>) -> Result<v1::StreamInfo, ApiError> {
        // The bare name comes first, because a node of release 0.4.0 refuses the number 0.
        let info = match self.get_stream(how).await {
            Err(error) if error.reason == Reason::Partitioned => {
                self.partition(0).get_stream(how).await?
            }
            info => info?,
        };
        if self.id.is_some_and(|id| id != info.id) {
            let why = format!("the stream {} was deleted and created again", self.name);
            return Err(ApiError::new(Reason::Recreated, why).with_stream(&self.name, None));
        }
        Ok(info)
    }

    /// Stores the sequence number of the next record that a consumer reads. For a condition or a
    /// note, use [`AtomicRequest::position`].
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the position may have been stored.
    pub async fn set_position(&self, consumer: &str, next_seq: u64) -> Result<(), ApiError> {
        self.client.atomic().position(self, Position::at(consumer, next_seq)).send().await.map(drop)
    }

    /// Deletes the position of a consumer.
    ///
    /// # Errors
    /// [`ApiError::outcome`] says whether the position may have been deleted.
    pub async fn delete_position(&self, consumer: &str) -> Result<(), ApiError> {
        self.client.atomic().position(self, Position::deleted(consumer)).send().await.map(drop)
    }

    /// Creates the stream with these limits, and returns its id. It also succeeds if the stream
    /// exists with the same limits.
    ///
    /// # Errors
    /// [`Reason::Exists`] if it exists with other limits.
    pub async fn create(&self, retention: v1::Retention) -> Result<u64, ApiError> {
        self.create_with(StreamSettings::of(retention, None)).await
    }

    /// Changes the limits that are set in `retention`. A value of 0 removes a limit.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such stream. [`Reason::StillNeeded`] if it is only compacted, and
    /// would get a limit: see [`StreamSettings::accept_loss`].
    pub async fn configure(&self, retention: v1::Retention) -> Result<(), ApiError> {
        self.configure_with(StreamSettings::of(retention, None)).await
    }

    /// Creates a stream that keeps only the latest record of each key, within these limits, and returns
    /// its id. It also succeeds if the stream exists with the same compaction and limits.
    ///
    /// # Errors
    /// [`Reason::Exists`] if it exists with others.
    pub async fn create_compacted(
        &self,
        compaction: v1::Compaction,
        retention: v1::Retention,
    ) -> Result<u64, ApiError> {
        self.create_with(StreamSettings::of(retention, Some(compaction))).await
    }

    /// Changes what is set in `compaction` and in `retention`, in one step.
    ///
    /// # Errors
    /// As [`Self::configure`].
    pub async fn configure_compaction(
        &self,
        compaction: v1::Compaction,
        retention: v1::Retention,
    ) -> Result<(), ApiError> {
        self.configure_with(StreamSettings::of(retention, Some(compaction))).await
    }

    /// Lets the leader compact all partitions of the stream now. [`v1::CompactionInfo::pending`] says
    /// whether it is still at work.
    ///
    /// # Errors
    /// [`Reason::Invalid`] if the stream is not compacted.
    pub async fn compact(&self) -> Result<(), ApiError> {
        let request = v1::ChangeStreamRequest { compact: true, ..self.change_request(self.id) };
        self.client.write(request, SubmitOptions::default()).await.map(drop)
    }

    /// Deletes the stream with its records and positions.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such stream.
    pub async fn delete(&self) -> Result<(), ApiError> {
        self.change(|_| Change::Delete(true), StreamSettings::default(), self.id).await.map(drop)
    }

    /// Creates the stream, and returns its id. It also succeeds if the stream exists with the same settings.
    ///
    /// # Errors
    /// As [`Self::create_compacted`].
    pub async fn create_with(&self, settings: StreamSettings) -> Result<u64, ApiError> {
        self.change(Change::Create, settings, None).await
    }

    /// Changes what is set in `settings`, in one step.
    ///
    /// # Errors
    /// As [`Self::configure_compaction`]. [`Reason::Invalid`] if the stream has more partitions.
    pub async fn configure_with(&self, settings: StreamSettings) -> Result<(), ApiError> {
        self.change(Change::Configure, settings, self.id).await.map(drop)
    }

    async fn change(
        &self,
        change: fn(v1::Retention) -> Change,
        settings: StreamSettings,
        stream_id: Option<u64>,
    ) -> Result<u64, ApiError> {
        let StreamSettings { retention, compaction, partitions, accept_loss, exact_units } =
            settings;
        let request = v1::ChangeStreamRequest {
            change: Some(change(retention)),
            compaction,
            partitions,
            accept_loss,
            exact_units,
            ..self.change_request(stream_id)
        };
        let done = self.client.write(request, SubmitOptions::default()).await?;
        Ok(done.stream_id)
    }

    fn change_request(&self, stream_id: Option<u64>) -> v1::ChangeStreamRequest {
        v1::ChangeStreamRequest { stream: self.name().to_owned(), stream_id, ..Default::default() }
    }
}

impl v1::StreamInfo {
    /// Returns the topic to which the stream belongs, and the number of its partition.
    pub fn partition(&self) -> (&str, u32) {
        let numbered =
            self.name.split_once(':').and_then(|(topic, it)| Some((topic, it.parse().ok()?)));
        numbered.unwrap_or((&self.name, 0))
    }

    /// Returns the number of records that the stream holds.
    pub fn record_count(&self) -> u64 {
        self.records.unwrap_or(self.next_seq - self.first_seq)
    }

    /// Returns the next record that a consumer reads, if it has stored a position.
    pub fn position(&self, consumer: &str) -> Option<u64> {
        self.consumers.iter().find(|known| known.name == consumer).map(|known| known.next_seq)
    }
}

impl Repeatable for v1::ListStreamsRequest {
    const CHANGES: bool = false;
}

/// How a stream is described.
#[derive(Clone, Copy, Default)]
struct Description<'a> {
    local: bool,
    /// Empty if no consumer asks.
    for_consumer: &'a str,
}

impl Repeatable for v1::GetStreamRequest {
    const CHANGES: bool = false;
}

/// Without an id, a repeated deletion could hit a stream that was created in between.
impl Write for v1::ChangeStreamRequest {
    type Done = v1::ChangeStreamResponse;

    fn id_fields(&mut self) -> (&mut String, &mut Option<v1::SessionRequest>) {
        (&mut self.key, &mut self.in_session)
    }

    async fn send(
        self,
        client: &Client,
        node: Node,
        timeout: Duration,
    ) -> Result<Response<Self::Done>, Status> {
        // Another generation may give an id to another stream.
        let has_position = self.stream_id.is_some();
        let mut call = Request::new(self);
        call.set_timeout(timeout);
        client.pin.add_to(call.metadata_mut(), has_position);
        streams_client(&node.channel).change_stream(call).await
    }
}

fn consistency(local: bool) -> i32 {
    if local { v1::Consistency::Local } else { v1::Consistency::Linearizable }.into()
}

fn incomplete_answer() -> ApiError {
    ApiError::new(Reason::Internal, "the node's answer lacks a part of the request")
}
