//! The client of the Kafka that is copied. It sends only requests that change nothing.
//!
//! `FindCoordinator` is not among them, because Kafka creates `__consumer_offsets` for it. A group's
//! coordinator is the broker that lists the group.
//!
//! Each method makes one attempt. After a retriable error the caller waits, asks for
//! [metadata](Source::metadata), and tries again. A method may be cancelled at any point.

mod connection;
mod error;
mod poll;
pub(crate) mod requests;
pub(crate) mod sasl;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tercet_kafka::Reader;

use self::connection::Connection;
pub use self::error::{Cause, Code, Error};
pub use self::poll::Hearing;
use self::requests::{Call, Request};
use crate::properties::Properties;

/// A cluster of Kafka. Tasks may share it: requests to one broker take turns, but only a fetch waits
/// for a fetch.
#[derive(Debug)]
pub struct Source {
    properties: Properties,
    known: Mutex<Known>,
}

/// The bytes of partitions, by their topics and numbers.
pub type Sizes = BTreeMap<(String, i32), u64>;

/// The state of a cluster's topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metadata {
    /// The id of the cluster. It is empty if the broker names none.
    pub cluster_id: String,
    /// The topics in the order asked, or all by name.
    pub topics: Vec<Topic>,
}

/// A topic of the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its id, which is zero before Kafka 2.8.
    pub id: [u8; 16],
    /// Whether Kafka keeps its own state in it.
    pub is_internal: bool,
    /// The reason why it is not described.
    pub error: Option<Code>,
    /// Its partitions, by their numbers.
    pub partitions: Vec<Partition>,
}

/// Who leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The id of the broker, unless there is none at the moment.
    pub leader: Option<i32>,
    /// The leader epoch, or -1 if the broker names none.
    pub epoch: i32,
}

/// An offset of a partition: `First` ≤ `Stable` ≤ `End`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    /// The start of the log.
    First,
    /// The start of the oldest open transaction, or else the end.
    Stable,
    /// The high watermark.
    End,
}

/// A partition, with the epoch in which a broker must lead it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Led {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: i32,
    /// The leader epoch, as in [`Partition::epoch`].
    pub epoch: i32,
}

/// Where to read a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Want {
    /// The name of the topic.
    pub topic: String,
    /// Its id, as in [`Topic::id`]. Kafka checks it from 3.1 on.
    pub topic_id: [u8; 16],
    /// The number of the partition.
    pub partition: i32,
    /// The first offset that is wanted. The first batch may begin before it.
    pub offset: i64,
    /// The leader epoch, as in [`Partition::epoch`].
    pub epoch: i32,
}

/// The limits of a fetch. The first batch comes whole, even if it exceeds them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchLimits {
    /// The most bytes of all records.
    pub bytes: usize,
    /// The most bytes of one partition's records.
    pub partition_bytes: usize,
    /// How long the broker waits if it has no records.
    pub wait: Duration,
}

/// The answer to a fetch for one partition. No offset is negative.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched {
    /// See [`Position::First`].
    pub first_offset: i64,
    /// See [`Position::Stable`].
    pub stable_offset: i64,
    /// See [`Position::End`].
    pub end_offset: i64,
    /// The producer id and the first offset of each aborted transaction among the records.
    pub aborted: Vec<(i64, i64)>,
    /// Batches, not checked, of which the last may be cut short. They share the response's memory.
    pub records: Bytes,
}

/// A setting of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// Its name.
    pub name: String,
    /// The effective value, unless it is secret or null.
    pub value: Option<String>,
    /// Whether the topic has a value of its own, and not the broker's.
    pub is_set_on_topic: bool,
}

/// A group of the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The id of the broker that has listed it.
    pub coordinator: i32,
    /// Such as `consumer` or `connect`. It is empty for a group that only stores offsets.
    pub protocol_type: String,
    /// In lower case: `classic`, `consumer`, `streams` or `share`. It is empty before Kafka 3.8.
    pub kind: String,
    /// Such as `Stable` or `Empty`. It is empty before Kafka 2.6.
    pub state: String,
}

/// An offset that a group has committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupOffset {
    /// The name of the topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: i32,
    /// The next offset to read. It is not negative.
    pub offset: i64,
    /// The consumer's note.
    pub metadata: String,
}

#[derive(Default, Debug)]
struct Known {
    /// The broker whose metadata was the newest at the last poll.
    informant: Option<Arc<Link>>,
    /// The brokers that it has listed.
    brokers: BTreeMap<i32, Arc<Link>>,
    /// The links to bootstrap servers, which need not be advertised addresses.
    bootstrap: Vec<Arc<Link>>,
}

/// The connections to an address. A request takes one out, so a cancelled request closes it.
#[derive(Default, Debug)]
struct Link {
    address: String,
    is_advertised: bool,
    for_fetches: tokio::sync::Mutex<Option<Connection>>,
    for_others: tokio::sync::Mutex<Option<Connection>>,
}

impl Source {
    /// Returns a client. It connects when it is first used.
    pub fn new(properties: &Properties) -> Self {
        let bootstrap = properties.servers.iter().map(|it| Link::new(it.clone(), false)).collect();
        let known = Mutex::new(Known { bootstrap, ..Known::default() });
        Self { properties: properties.clone(), known }
    }

    /// Returns an offset of each partition that this broker leads, in the order asked.
    ///
    /// # Errors
    /// The request fails as a whole.
    pub async fn offsets(
        &self,
        broker: i32,
        partitions: &[Led],
        which: Position,
    ) -> Result<Vec<Result<i64, Code>>, Error> {
        self.ask(&*self.link(broker).await?, &requests::list_offsets(partitions, which)).await
    }

    /// Reads committed records of partitions that this broker leads, and answers in the order asked.
    /// The broker also fills its response in that order, so a caller rotates it. While a quota is
    /// exceeded, each partition has [`Code::THROTTLING_QUOTA_EXCEEDED`].
    ///
    /// # Errors
    /// The request fails as a whole. [`Cause::TooLarge`] means a batch of more than 100 MiB.
    pub async fn fetch(
        &self,
        broker: i32,
        wants: &[Want],
        limits: FetchLimits,
    ) -> Result<Vec<Result<Fetched, Code>>, Error> {
        self.ask(&*self.link(broker).await?, &requests::fetch(wants, limits)).await
    }

    /// Returns all settings of each topic, in the order asked.
    ///
    /// # Errors
    /// The request fails as a whole.
    pub async fn settings(
        &self,
        topics: &[String],
    ) -> Result<Vec<Result<Vec<Setting>, Code>>, Error> {
        let link = self.informant().await?;
        let mut all = Vec::new();
        // Each topic has some forty settings.
        for topics in topics.chunks(1000) {
            all.extend(self.ask(&link, &requests::describe_configs(topics)).await?);
        }
        Ok(all)
    }

    /// Returns the bytes of each partition's largest replica, without those in remote storage.
    ///
    /// # Errors
    /// A broker fails. Before Kafka 3.2, a user without Describe on the cluster gets no sizes instead.
    pub async fn sizes(&self, topics: &[String]) -> Result<Sizes, Error> {
        let topics: BTreeSet<_> = topics.iter().collect();
        let mut sizes = BTreeMap::new();
        for (_, link) in self.brokers().await? {
            for (topic, replicas) in self.ask(&link, &requests::describe_log_dirs()).await? {
                for (partition, bytes) in replicas.into_iter().filter(|_| topics.contains(&topic)) {
                    let size = sizes.entry((topic.clone(), partition)).or_insert(0);
                    *size = bytes.max(*size);
                }
            }
        }
        Ok(sizes)
    }

    /// Returns the groups of all brokers, by name. Kafka hides those that the user may not describe.
    ///
    /// # Errors
    /// A broker fails, or some groups have no coordinator at the moment.
    pub async fn groups(&self) -> Result<Vec<Group>, Error> {
        // A broker that has lost its controller goes on listing its groups, with old offsets. The newest metadata
        // leaves it out.
        let before = self.coordinators().await?;
        let (brokers, mut groups) = (self.known().brokers.clone(), BTreeMap::new());
        for (id, link) in brokers {
            for group in self.ask(&link, &requests::list_groups(id)).await? {
                groups.entry(group.name.clone()).or_insert(group);
            }
        }
        // No broker lists a group that has no coordinator, or that moves while they are asked.
        if before.iter().any(|it| it.leader.is_none()) || self.coordinators().await? != before {
            let cause = Cause::Refused("ListGroups", Code::COORDINATOR_NOT_AVAILABLE);
            return Err(self.informant().await?.error(cause));
        }
        Ok(groups.into_values().collect())
    }

    /// Counts the members of a group. One that was deleted has none.
    ///
    /// # Errors
    /// The coordinator fails. After [`Code::NOT_COORDINATOR`], list the [groups](Self::groups) again.
    pub async fn members(&self, group: &Group) -> Result<usize, Error> {
        let link = self.link(group.coordinator).await?;
        // Each request knows one kind of group, and a member that joins can change the kind.
        let mut is_described = group.kind.is_empty();
        for (kind, request) in requests::describe_group(&group.name) {
            match self.ask(&link, &request).await {
                Ok(Some(members)) => return Ok(members),
                Ok(None) => is_described |= kind == group.kind,
                Err(Error {
                    cause: Cause::Unsupported(_) | Cause::Refused(_, Code::UNSUPPORTED_VERSION),
                    ..
                }) if kind != "classic" => {}
                Err(error) => return Err(error),
            }
        }
        let unknown = || link.error(Cause::Unsupported("that describes this kind of group"));
        is_described.then_some(0).ok_or_else(unknown)
    }

    /// Returns the offsets of a group. Kafka hides those of topics that the user may not describe.
    ///
    /// # Errors
    /// The coordinator fails, or an open transaction holds an offset of the group
    /// ([`Code::UNSTABLE_OFFSET_COMMIT`], from Kafka 2.5 on).
    pub async fn group_offsets(&self, group: &Group) -> Result<Vec<GroupOffset>, Error> {
        self.ask(&*self.link(group.coordinator).await?, &requests::offset_fetch(&group.name)).await
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn brokers(&self) -> Result<BTreeMap<i32, Arc<Link>>, Error> {
        self.informant().await?;
        Ok(self.known().brokers.clone())
    }

    /// Returns partitions whose leaders coordinate the groups. In Tercet, those of any topic do.
    async fn coordinators(&self) -> Result<Vec<Partition>, Error> {
        // Older brokers create an internal topic when it is named, whatever the request allows.
        let topics = self.metadata(None, Hearing::All).await?.topics;
        let topic = topics.into_iter().min_by_key(|topic| topic.name != "__consumer_offsets");
        Ok(topic.map_or_else(Vec::new, |topic| topic.partitions))
    }

    /// Returns a link to the broker whose metadata was the newest.
    async fn informant(&self) -> Result<Arc<Link>, Error> {
        if self.known().informant.is_none() {
            self.metadata(Some(&[]), Hearing::Prompt).await?;
        }
        Ok(self.known().informant.clone().expect("a poll has succeeded"))
    }

    async fn link(&self, broker: i32) -> Result<Arc<Link>, Error> {
        self.informant().await?;
        self.known().brokers.get(&broker).cloned().ok_or_else(|| Error {
            broker: broker.to_string(),
            cause: Cause::Network("is not in the cluster's metadata: check that it runs".into()),
        })
    }

    async fn ask<T>(&self, link: &Link, request: &Request<'_, T>) -> Result<T, Error> {
        let response = link.send(&self.properties, &request.call).await;
        response.and_then(|r| request.read(r)).map_err(|cause| link.error(cause))
    }
}

impl Link {
    fn new(address: String, is_advertised: bool) -> Arc<Self> {
        Arc::new(Self { address, is_advertised, ..Self::default() })
    }

    fn error(&self, cause: Cause) -> Error {
        Error { broker: self.address.clone(), cause }
    }

    async fn send(&self, properties: &Properties, call: &Call<'_>) -> Result<Reader, Cause> {
        let slot = if call.wait.is_some() { &self.for_fetches } else { &self.for_others };
        let mut slot = slot.lock().await;
        let mut cached = slot.take().filter(|connection| !connection.has_expired());
        loop {
            let (is_cached, mut connection) = match cached.take() {
                Some(connection) => (true, connection),
                None => {
                    (false, Connection::open(properties, &self.address, self.is_advertised).await?)
                }
            };
            let response = connection.send(call).await;
            match response {
                // Brokers close idle connections.
                Err(Cause::Closed) if is_cached => continue,
                Ok(_) | Err(Cause::Unsupported(_)) => *slot = Some(connection),
                Err(_) => {}
            }
            return response;
        }
    }
}
