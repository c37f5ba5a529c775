//! Answers `Metadata`: tells a client the nodes, the leader and the topics. It also creates a
//! missing topic, if the client asks for that and may append to it.
//!
//! A node is *current* if a leader confirms its read barrier, so that it has all that is committed.
//! Any other node names no leader, and ends the connection. The client would otherwise ask it again
//! and again, while the other nodes have a leader. If that lasts, the listener refuses new
//! connections, too.
//!
//! Kafka calls a node a *broker*. A *shared address* is that of a proxy which passes each
//! connection to the leader. A client that comes through it sees the leader as broker 0, whichever
//! node leads.

pub(crate) mod in_sync;
mod nodes;
pub(crate) mod topic_ids;

use std::sync::{Arc, Once};
use std::time::Instant;

use tercet_client::{ApiError, Reason};
use tercet_kafka::cluster::{MetadataRequest, Operations, TopicMetadata};
use tercet_kafka::requests::describe_topic_partitions::PartitionPage;
use tercet_kafka::{Code, Response, TopicId, TopicIds, TopicRef};
use tercet_replica::Request;
use tercet_streams::{Catalog, Name, TopicInfo};

use super::admin::assignments::Assignments;
use super::admin::topics::creation;
use super::errors::refusal_of;
use super::{Client, Reply, distinct, topic_name};
use crate::command::Submission;
use crate::security::{Right, Scope};
use crate::service::topics::settings::SettingsPlan;

/// The topics in which Kafka keeps its own state. A tool that found an empty one would report that
/// there are no groups, or no transactions.
const INTERNAL: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
/// Up to so many topics are looked up at once. More need a scan, which waits for other scans.
const FEW_TOPICS: usize = 16;

/// A topic that exists.
struct FoundTopic {
    name: Name,
    /// The id of the stream of partition 0. The id of the topic is made of it.
    stream_id: u64,
    partitions: u32,
    /// The order in which each partition lists its replicas, if a client has chosen one.
    assignments: Assignments,
}

/// What the catalog has for a `Metadata`.
struct SeenTopics {
    /// One for each wanted topic, or else all topics.
    found: Vec<Option<FoundTopic>>,
    /// Whether the catalog has any transactional id.
    has_transactions: bool,
}

impl From<TopicInfo> for FoundTopic {
    fn from(TopicInfo { name, id, partitions, settings, .. }: TopicInfo) -> Self {
        Self {
            name,
            stream_id: id,
            partitions: partitions.len().try_into().expect("there are few"),
            assignments: Assignments::of(&settings),
        }
    }
}

/// Looks up each wanted topic, or all.
fn find(catalog: &Catalog, wanted: Option<&[TopicRef]>, ids: TopicIds) -> Vec<Option<FoundTopic>> {
    let Some(wanted) = wanted else {
        return catalog.topics().map(|topic| Some(topic.into())).collect();
    };
    let find = |topic: &TopicRef| match topic {
        TopicRef::Name(name) => catalog.topic(name),
        TopicRef::Id(id) => catalog.topic_with_id(ids.stream_id(*id)?),
    };
    wanted.iter().map(|topic| find(topic).map(FoundTopic::from)).collect()
}

impl Client {
    /// Describes the nodes, and the topics that the request names. Without a list, it describes all
    /// topics that the client may see.
    pub(super) async fn metadata(&self, request: MetadataRequest) -> Reply {
        let MetadataRequest { topics, creates, with_cluster_operations, with_topic_operations } =
            request;
        let wanted: Option<Arc<[TopicRef]>> = topics.map(|topics| distinct(topics).into());
        let is_current = self.barrier().await.is_ok();
        let ids = self.topic_ids();
        let deadline = self.deadline();
        let seen = self.look_for_topics(wanted.clone(), ids, deadline).await;

        let names_topics = wanted.as_ref().is_some_and(|topics| !topics.is_empty());
        let wants_topics = names_topics || wanted.is_none();
        let has_transactions = seen.as_ref().is_ok_and(|seen| seen.has_transactions);
        let keeps_down = self.needs_down_nodes(names_topics, wants_topics, has_transactions);
        let Ok(mut metadata) = self.nodes_with(is_current, keeps_down).await else {
            return Reply::HANG_UP;
        };
        if is_current && wants_topics {
            let lagging = self.port.lagging.ids(self.node()).await;
            metadata.in_sync.retain(|id| Some(*id) == metadata.leader || !lagging.contains(id));
        }
        // Behind a shared address, the lists of replicas must call this node broker 0, too.
        self.rename_replica(&mut metadata);

        // Only then is a topic that was not found surely missing.
        let knows_all_topics = is_current && seen.is_ok();
        let describe = |FoundTopic { name, stream_id, partitions, assignments }| TopicMetadata {
            operations: with_topic_operations.then(|| self.topic_operations(&name)),
            name: Some(name.to_string()),
            id: ids.topic_id(stream_id),
            partitions: Ok(partitions),
            assignments: assignments.0,
        };
        if let Some(wanted) = wanted {
            let mut found = seen.map(|seen| seen.found).unwrap_or_default().into_iter();
            let creates = creates && self.port.options.auto_create_topics;
            for topic in wanted.iter() {
                let result = match self.visible(topic, found.next().flatten()) {
                    Ok(Some(found)) => Ok(found),
                    Ok(None) if knows_all_topics => {
                        self.create_or_refuse(topic, creates, deadline).await
                    }
                    Ok(None) => Err(Code::LeaderNotAvailable),
                    Err(code) => Err(code),
                };
                metadata.topics.push(result.map_or_else(|code| refused(topic, code), describe));
            }
        } else {
            // An empty list would make consumers of a pattern give up their topics.
            let Ok(seen) = seen else { return Reply::HANG_UP };
            let all = seen.found.into_iter().flatten();
            metadata.topics = all.filter(|topic| self.may_see(&topic.name)).map(describe).collect();
        }
        metadata.operations = with_cluster_operations.then(|| self.cluster_operations());
        Reply { response: Some(Response::Metadata(metadata)), is_last: !knows_all_topics }
    }

    async fn look_for_topics(
        &self,
        wanted: Option<Arc<[TopicRef]>>,
        ids: TopicIds,
        deadline: Instant,
    ) -> Result<SeenTopics, ApiError> {
        let are_few = wanted.as_ref().is_some_and(|topics| topics.len() <= FEW_TOPICS);
        let look = move |catalog: &Catalog| SeenTopics {
            found: find(catalog, wanted.as_deref(), ids),
            has_transactions: catalog.transactions().next().is_some(),
        };
        // The caller has waited for the read barrier already.
        let is_linearizable = false;
        if are_few {
            self.node().inspect(is_linearizable, deadline, look).await
        } else {
            self.node().scan(is_linearizable, deadline, look).await
        }
    }

    /// Returns whether the brokers for this client must include the nodes that it cannot reach.
    /// They are usually left out, because tools ask each listed broker, and fail if one is down.
    fn needs_down_nodes(
        &self,
        names_topics: bool,
        wants_topics: bool,
        has_transactions: bool,
    ) -> bool {
        let has_shared_address = self.is_shared();
        if has_shared_address {
            // Java's client forgets its topics and rebalances when it loses its only broker. So it
            // gets all nodes as spare brokers. Its tools must not get them, and they find the
            // brokers with a request for no topic.
            return self.is_java && wants_topics;
        }
        // A transactional producer of librdkafka hangs for good once its last coordinator is not
        // listed (its issue 5511). It always names its topics, which a tool that asks all nodes
        // does not. Java's clients are excepted: their share consumer gets no more records while a
        // former leader that is down is listed.
        names_topics && has_transactions && !self.is_java
    }

    /// Handles a wanted topic that surely does not exist.
    async fn create_or_refuse(
        &self,
        topic: &TopicRef,
        creates: bool,
        deadline: Instant,
    ) -> Result<FoundTopic, Code> {
        let TopicRef::Name(name) = topic else { return Err(Code::UnknownTopicId) };
        if INTERNAL.contains(&name.as_str()) {
            return Err(self.refuse_internal(name));
        }
        if !creates {
            return Err(Code::UnknownTopicOrPartition);
        }
        self.create_for_use(name, deadline).await
    }

    /// Answers with the content of `Metadata`. An empty list of names asks for all topics.
    pub(super) async fn describe_topic_partitions(
        &self,
        names: Vec<String>,
        page: PartitionPage,
    ) -> Reply {
        let topics = (!names.is_empty()).then(|| names.into_iter().map(TopicRef::Name).collect());
        let reply = self
            .metadata(MetadataRequest {
                topics,
                creates: false,
                with_cluster_operations: false,
                with_topic_operations: true,
            })
            .await;
        let Some(Response::Metadata(metadata)) = reply.response else { return reply };
        Reply { response: Some(Response::DescribeTopicPartitions(metadata, page)), ..reply }
    }

    pub(super) fn may_see(&self, name: &Name) -> bool {
        [Right::Read, Right::Append]
            .into_iter()
            .any(|right| self.principal.may(right, Scope::Stream(name)))
    }

    /// Returns what was found of a topic, if the client may know whether it exists.
    fn visible(
        &self,
        topic: &TopicRef,
        found: Option<FoundTopic>,
    ) -> Result<Option<FoundTopic>, Code> {
        let name = match (topic, &found) {
            (TopicRef::Name(name), _) => name.as_str(),
            (TopicRef::Id(_), Some(found)) => found.name.as_str(),
            (TopicRef::Id(_), None) => return Ok(None),
        };
        if !topic_name(name).is_ok_and(|name| self.may_see(&name)) {
            // The check for partition 0 fails, and logs why: the name is invalid or forbidden.
            self.stream(Right::Read, name, 0).map_err(|refusal| refusal.code)?;
        }
        Ok(found)
    }

    /// Returns the client's rights for a topic, in the terms of Kafka's ACLs.
    fn topic_operations(&self, name: &Name) -> Operations {
        let changes =
            Operations::DELETE | Operations::ALTER | Operations::ALTER_CONFIGS | Operations::CREATE;
        let scope = Scope::Stream(name);
        let reads = Operations::READ | Operations::DESCRIBE | Operations::DESCRIBE_CONFIGS;
        self.granted(Right::Read, scope, reads)
            | self.granted(Right::Append, scope, Operations::WRITE | Operations::DESCRIBE)
            | self.granted(Right::Operate, scope, changes)
    }

    fn refuse_internal(&self, name: &str) -> Code {
        // Tools ask again and again, on new connections, too.
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| {
            self.log(&format_args!(
                "there is no topic {name}, because Tercet keeps no such state in a topic: ask for the \
                 offsets of groups with OffsetFetch, as kafka-consumer-groups.sh does"
            ));
        });
        Code::UnknownTopicOrPartition
    }

    /// Creates a topic, if an append of the client would.
    async fn create_for_use(&self, topic: &str, deadline: Instant) -> Result<FoundTopic, Code> {
        let name = topic_name(topic).map_err(|refusal| refusal.code)?;
        // Consumers ask in the same way, and would give up after a refusal of their rights.
        if !self.principal.may(Right::Append, Scope::Stream(&name)) {
            self.lacks_topic.call_once(|| {
                self.log(&format_args!(
                    "there is no topic {name}, and only the right append would create it"
                ));
            });
            return Err(Code::UnknownTopicOrPartition);
        }
        if Instant::now() >= deadline {
            return Err(Code::LeaderNotAvailable);
        }
        let partitions = self.port.options.partitions;
        let plan = SettingsPlan::of_limits(self.port.options.retention);
        let submission = Submission::new(Request::of(creation(&name, partitions, &plan)), deadline);
        match self.context.submit(submission, self.node().budget.nothing(), Instant::now()).await {
            Ok(done) => Ok(FoundTopic {
                name,
                stream_id: done.stream_id(),
                partitions,
                assignments: Assignments::default(),
            }),
            // Another client has just created it. After this code, the client asks again.
            Err(error) if error.reason == Reason::Exists => Err(Code::LeaderNotAvailable),
            Err(error) => {
                let code = self.logged(refusal_of(error)).code;
                Err(if code == Code::PolicyViolation { code } else { Code::LeaderNotAvailable })
            }
        }
    }
}

/// Returns the refusal of a topic. It has only the name or the id that the client has sent, because
/// the client may have no right to learn the other.
fn refused(topic: &TopicRef, code: Code) -> TopicMetadata {
    let (name, id) = match topic {
        TopicRef::Name(name) => (Some(name.clone()), TopicId::NONE),
        TopicRef::Id(id) => (None, *id),
    };
    TopicMetadata { name, id, partitions: Err(code), assignments: Vec::new(), operations: None }
}
