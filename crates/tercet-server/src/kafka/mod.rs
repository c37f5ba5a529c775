//! The port for Kafka's clients. `tercet-kafka` has the protocol; these files map it to streams:
//!
//! ```text
//!  topic "orders", partition 3    the stream orders:3
//!  leader, coordinator            the leader of Raft
//!  offset                         seq − 1
//!  a group's offset               a consumer position − 1
//! ```
//! Kafka's clients share the budget of memory, the limit of connections and the rights with the
//! clients of the other protocols.
//!
//! This file has what all handlers use: the `Port` of the node, the `Client` of one connection, and
//! functions on the lists of partitions in requests. `dispatch.rs` finds the handler of a request.

mod admin;
mod connection;
mod dispatch;
mod errors;
mod fetch;
mod groups;
mod memory;
mod metadata;
mod produce;
mod shares;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::Instant;

use tercet_client::ApiError;
use tercet_kafka::host::{BARRIER_TIMEOUT, Host};
use tercet_kafka::pipeline::Gaps;
use tercet_kafka::shares::ShareSessions;
use tercet_kafka::{ByPartition, Code, Refusal, Response};
use tercet_streams::{Catalog, Name, ProducerConnection};
use tokio::sync::{Semaphore, watch};

use self::errors::refusal_of;
use self::groups::host::ServerNode;
use crate::budget::Budget;
use crate::command::steps::name_of;
use crate::config::KafkaOptions;
use crate::security::{Principal, Right};
use crate::service::{Context, NodeHandle, rights};

pub(crate) use self::connection::listener::{Endpoint, Listeners};
pub(crate) use self::connection::serve;

/// The most partitions of a request that get an error message for a wrong name or a missing
/// permission.
const EXPLAINED_MAX: usize = 256;
/// The bytes of a topic's name that are looked at. No valid one is as long, and it is checked for
/// each partition.
const CHECKED_BYTES_MAX: usize = 512;

/// The state that the connections of all listeners share.
#[derive(Debug)]
pub(crate) struct Port {
    context: Context,
    options: KafkaOptions,
    /// Runs the coordinator of groups, and submits the requests of transactions.
    host: Arc<Host<ServerNode>>,
    /// The latest batches that came out of order. Only a repeated one is reported as such.
    gaps: Gaps,
    share_sessions: Mutex<ShareSessions>,
    started: Instant,
    /// The nodes that `Metadata` does not call in sync.
    lagging: metadata::in_sync::Lagging,
    /// The room for the partitions that connections keep between two fetches.
    followed: Arc<Semaphore>,
    /// Whether this node keeps up with a leader. Otherwise it takes and keeps no connection.
    is_open: watch::Receiver<bool>,
    /// A connection ends if it was opened before this index of the log, because the log may refuse
    /// the requests of a transaction on it. See [`transactions::end_old_connections`].
    old_before: watch::Sender<u64>,
}

impl Port {
    fn start(context: Context, options: KafkaOptions, is_open: watch::Receiver<bool>) -> Arc<Self> {
        let host = Host::start(ServerNode::of(&context), options.initial_rebalance_delay);
        let port = Arc::new(Self {
            context,
            options,
            host,
            gaps: Gaps::default(),
            share_sessions: Mutex::default(),
            started: Instant::now(),
            lagging: Default::default(),
            followed: Semaphore::new(fetch::locate::FOLLOWED_MAX).into(),
            is_open,
            old_before: watch::Sender::new(0),
        });
        tokio::spawn(transactions::end_old_connections(Arc::clone(&port)));
        port
    }

    /// Answers `ApiVersions`. Which node a client expects does not matter: each one says who leads.
    fn versions(&self, expected_cluster: Option<String>) -> Response {
        let condition = self.context.node.condition.borrow();
        let is_other = expected_cluster
            .zip(condition.origin)
            .is_some_and(|(expected, own)| expected != format!("{own:032x}"));
        Response::ApiVersions(
            if is_other { Code::RebootstrapRequired } else { Code::None },
            condition.version,
        )
    }

    /// Completes when this node turns its clients away. One that stops still answers what it can.
    async fn closed(&self) {
        if self.is_open.clone().wait_for(|is_open| !is_open).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// A client that has logged in, or does not need to.
#[derive(Debug)]
struct Client {
    port: Arc<Port>,
    /// See [`Endpoint::listener`].
    listener: Option<Arc<str>>,
    /// The context with the client's name and rights.
    context: Context,
    principal: Arc<Principal>,
    /// Its share of the memory for large requests that read records.
    read_requests: Budget,
    from: IpAddr,
    /// The id of its connection, and the index of the log at which that was opened.
    connection: ProducerConnection,
    /// Whether it has closed the connection.
    has_closed: watch::Sender<bool>,
    /// Whether it has introduced itself as Java's client.
    is_java: bool,
    /// A client that waits for a topic asks again and again, and is logged once.
    lacks_topic: Once,
    /// What it keeps from one `Fetch` to the next.
    consumer: tokio::sync::Mutex<fetch::Fetcher>,
}

/// The result of a request.
#[derive(Debug)]
struct Reply {
    response: Option<Response>,
    /// Whether the connection ends: soon after the response, or at once without one.
    is_last: bool,
}

impl Reply {
    const HANG_UP: Self = Self { response: None, is_last: true };
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response: Some(response), is_last: false }
    }
}

impl Client {
    const fn node(&self) -> &NodeHandle {
        &self.context.node
    }

    fn leads(&self) -> bool {
        self.node().progress.borrow().leader == Some(self.node().id())
    }

    /// Returns the stream of a partition for which the client has a right.
    fn stream(&self, right: Right, topic: &str, partition: i32) -> Result<Name, Refusal> {
        let name = topic_name(topic).map_err(|refusal| self.logged(refusal))?;
        self.context.allow(right, &name).map_err(refusal_of)?;
        let stream = u32::try_from(partition).ok().and_then(|number| name.partition(number));
        stream.ok_or_else(no_such_partition)
    }

    /// Adds its stream to each partition of a request.
    fn streams<T>(
        &self,
        right: Right,
        topics: ByPartition<T>,
    ) -> ByPartition<Result<(Name, T), Refusal>> {
        let mut refused = 0;
        map_partitions(topics, |topic, number, value| match self.stream(right, topic, number) {
            Ok(stream) => Ok((stream, value)),
            Err(refusal) => {
                refused += 1;
                Err(if refused <= EXPLAINED_MAX { refusal } else { refusal.code.because("") })
            }
        })
    }

    /// Returns what `look` finds in the catalog, with all that was committed before this call.
    async fn inspect<T: Send + 'static>(
        &self,
        look: impl Fn(&Catalog) -> T + Send + Sync + 'static,
    ) -> Result<T, ApiError> {
        let is_linearizable = true;
        self.node().inspect(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await
    }

    /// Waits until this node's streams show all that was committed before this call.
    async fn barrier(&self) -> Result<(), ApiError> {
        let is_linearizable = true;
        self.node().view(is_linearizable, Instant::now() + BARRIER_TIMEOUT).await.map(drop)
    }

    fn deadline(&self) -> Instant {
        self.context.deadline(None)
    }

    /// Logs a refusal that a person must act on. Most responses have no room for its message.
    fn logged(&self, refusal: Refusal) -> Refusal {
        self.log(&refusal);
        refusal
    }

    fn log(&self, why: &dyn fmt::Display) {
        let what = format_args!("a Kafka client at {} is refused: {why}", self.from);
        rights::audit_refusal(self.node(), &self.principal.name, what);
    }
}

fn topic_name(text: &str) -> Result<Name, Refusal> {
    let text = &text[..text.floor_char_boundary(CHECKED_BYTES_MAX)];
    name_of("topic", text).map_err(|error| Code::InvalidTopic.because(error.message))
}

fn no_such_partition() -> Refusal {
    Refusal::no_such_partition()
}

/// Replaces the value of each partition, in order. `map` also gets the topic and the number.
fn map_partitions<T, U>(
    topics: ByPartition<T>,
    mut map: impl FnMut(&str, i32, T) -> U,
) -> ByPartition<U> {
    let of_topic = |(topic, partitions): (String, Vec<(i32, T)>)| {
        let mapped =
            partitions.into_iter().map(|(number, value)| (number, map(&topic, number, value)));
        let mapped = mapped.collect();
        (topic, mapped)
    };
    topics.into_iter().map(of_topic).collect()
}

fn partitions<T, N>(topics: &ByPartition<T, N>) -> impl Iterator<Item = &T> {
    topics.iter().flat_map(|(_, partitions)| partitions).map(|(_, value)| value)
}

/// Returns the partitions of a request with these values, in order.
fn with_values<T, U>(topics: ByPartition<T>, values: Vec<U>) -> ByPartition<U> {
    let mut values = values.into_iter();
    map_partitions(topics, |_, _, _| values.next().expect("each partition has a value"))
}

/// Removes repetitions from a request. Otherwise a short one could ask for a huge response.
fn distinct<T: Ord + Clone>(mut names: Vec<T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

/// Keeps only the last mention of each partition, which is the one that Kafka obeys.
fn remove_repeated_partitions<T, N: Ord>(topics: &mut ByPartition<T, N>) {
    // Few requests repeat any, and sorting is much cheaper than the sets.
    let mut numbers = BTreeMap::<&N, Vec<i32>>::new();
    for (topic, partitions) in topics.iter() {
        numbers.entry(topic).or_default().extend(partitions.iter().map(|(number, _)| *number));
    }
    for numbers in numbers.values_mut() {
        numbers.sort_unstable();
    }
    if numbers.values().all(|numbers| numbers.is_sorted_by(|a, b| a < b)) {
        return;
    }
    let mut seen = BTreeMap::<&N, BTreeSet<i32>>::new();
    for (topic, partitions) in topics.iter_mut().rev() {
        let seen = seen.entry(topic).or_default();
        partitions.reverse();
        partitions.retain(|(number, _)| seen.insert(*number));
        partitions.reverse();
    }
}
