//! Lists, describes and creates topics. A topic is a stream with its further partitions: `orders`,
//! `orders:1`, `orders:2`. The catalog has only the streams, so this file joins them to topics.

pub(crate) mod counts;
pub(crate) mod settings;
mod transactions;

use std::time::Instant;

use serde::Serialize;
use tercet_client::{ApiError, Reason, v1};
use tercet_replica::RequestName;
use tercet_streams::{Action, Catalog, Name, Operation, Retention, StreamError, StreamRefusal};

use self::counts::Counter;
use super::Context;
use crate::command::{Listing, Query, Reserved, Submission, stream_error};
use crate::security::{Right, Scope};

/// A stream with its further partitions.
#[derive(Serialize, Default)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Topic {
    /// The name, which is that of partition 0.
    name: String,
    /// The number of records in all partitions.
    records: u64,
    /// Their size in the log.
    bytes: u64,
    /// The streams of the partitions, in order.
    partitions: Vec<v1::StreamInfo>,
    /// For each partition, the latest time of any record that it has had, in milliseconds since 1970. A list of
    /// topics leaves it out, and so does a topic with one partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    greatest_times_ms: Option<Vec<u64>>,
}

/// A part of the list of topics.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct Topics {
    topics: Vec<Topic>,
    /// Whether more topics may follow the last one.
    more: bool,
}

/// Joins streams, of which each first partition is followed by its further ones.
fn topics_of(streams: Vec<v1::StreamInfo>) -> Vec<Topic> {
    let mut topics = Vec::new();
    for stream in streams {
        if !stream.name.contains(':') {
            let name = stream.name.clone();
            topics.push(Topic { name, ..Topic::default() });
        }
        let topic = topics.last_mut().expect("partition 0 comes first");
        topic.records += stream.record_count();
        topic.bytes += stream.bytes;
        topic.partitions.push(stream);
    }
    topics
}

pub(super) fn no_such_topic(stream: Name) -> ApiError {
    stream_error(&StreamError { stream, why: StreamRefusal::NotFound })
}

pub(super) fn no_such_partition(topic: &Name, number: usize) -> ApiError {
    let why = format!("the topic {topic} has no partition {number}: see tercet topics {topic}");
    ApiError::new(Reason::NotFound, why)
}

impl Context {
    /// Lists the topics that the client may read. The route has checked that it may read some.
    pub(crate) async fn topics(
        &self,
        request: v1::ListStreamsRequest,
        listing: Listing,
        deadline: Instant,
    ) -> Result<Reserved<Topics>, ApiError> {
        let Reserved(v1::ListStreamsResponse { streams, more }, taken) =
            self.list(request, Some(listing), deadline).await?;
        Ok(Reserved(Topics { topics: topics_of(streams), more }, taken))
    }

    /// Describes a topic.
    pub(crate) async fn topic(
        &self,
        name: Name,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Reserved<Topic>, ApiError> {
        self.allow(Right::Read, &name)?;
        let find = |claim, deadline| {
            self.node.describe(Query::Topic(name.clone(), claim), linearizable, deadline)
        };
        let Reserved(found, taken) = self.node.reserved(deadline, find).await?;
        let greatest_times_ms =
            (found.len() > 1).then(|| found.iter().map(|stream| stream.greatest_ms).collect());
        let streams = Counter::new(&self.node).describe_all(found).await;
        let topic = topics_of(streams).pop().ok_or_else(|| no_such_topic(name))?;
        Ok(Reserved(Topic { greatest_times_ms, ..topic }, taken))
    }

    /// Returns the stream ids of a topic's partitions. Clients ask on their own accord, so a
    /// refusal is no audit event.
    pub(crate) async fn partition_ids(
        &self,
        name: Name,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Vec<u64>, ApiError> {
        let check = |right| self.principal()?.check(right, Scope::Stream(&name));
        check(Right::Append).or_else(|_| check(Right::Read))?;
        let ids = move |catalog: &Catalog| {
            // Only the name of a topic has partitions.
            let (_, partition) = name.split();
            if partition == 0 { catalog.partitions(&name) } else { Vec::new() }
        };
        self.node.inspect(linearizable, deadline, ids).await
    }

    /// Creates a topic as its first append would, unless it exists.
    pub(crate) async fn create_for_append(
        &self,
        name: Name,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        self.allow(Right::Append, &name)?;
        let create = vec![Operation::new(name, Action::Create(Retention::default()))];
        let submission = Submission::of(create, RequestName::None, deadline);
        match self.submit(submission, self.node.budget.nothing(), Instant::now()).await {
            Err(error) if error.reason != Reason::Exists => Err(error),
            _ => Ok(()),
        }
    }
}
