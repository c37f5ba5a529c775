//! Tells a client the nodes, the leader and the topics.
//!
//! A node that no leader confirms names none, and ends the connection. The client would otherwise ask it again
//! and again, while the other nodes have a leader. If that lasts, the listener refuses new connections, too.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_client::Reason;
use tercet_kafka::cluster::{MetadataRequest, TopicMetadata};
use tercet_kafka::{Code, Response, Topic, TopicId};
use tercet_replica::{Action, Name, Operation, Request, StreamInfo};

use super::errors::refusal_of;
use super::topic_id::TopicIds;
use super::{Client, Reply, distinct, topic_name};
use crate::command::{Query, Submission};
use crate::security::{Right, Scope};

/// The number of partitions of each topic.
type Counts = BTreeMap<String, u32>;

fn counts_of(streams: &[StreamInfo]) -> Counts {
    let mut counts = Counts::new();
    for stream in streams {
        *counts.entry(stream.name.split().0.to_owned()).or_default() += 1;
    }
    counts
}

impl Client {
    pub(super) async fn metadata(&self, request: MetadataRequest) -> Reply {
        let named = request.topics.map(|topics| {
            let name = |topic| if let Topic::Name(name) = topic { Some(name) } else { None };
            let topics = topics.into_iter().filter_map(name).collect();
            let checked = distinct(topics).into_iter().map(|topic| (self.visible(&topic), topic));
            checked.collect::<Vec<_>>()
        });
        let query = named.as_ref().map_or_else(
            || self.all_streams(),
            |named| {
                let names = named.iter().filter_map(|(name, _)| name.clone().ok()).collect();
                Query::Named { names, with_partitions: true }
            },
        );
        let current = self.describe(query.clone()).await;
        let Ok(mut metadata) = self.nodes(current.is_ok()).await else { return Reply::HANG_UP };
        let is_current = current.is_ok();
        let streams = match current {
            Ok(streams) => Ok(streams),
            Err(_) => self.node().describe(query, false, self.deadline()).await,
        };
        let (ids, first) = (TopicIds::of(self.node()), streams.clone().unwrap_or_default());
        let described = |name: String, partitions| {
            let first = first.iter().find(|it| it.name.as_str() == name);
            let id = first.map_or(TopicId::NONE, |it| ids.topic_id(it.id));
            TopicMetadata { name: Some(name), id, partitions, operations: None }
        };
        match (named, streams.map(|streams| counts_of(&streams))) {
            (None, Ok(counts)) => {
                metadata.topics =
                    counts.into_iter().map(|(name, count)| described(name, Ok(count))).collect();
            }
            // An empty list would make consumers of a pattern give up their topics.
            (None, Err(_)) => return Reply::HANG_UP,
            (Some(named), counts) => {
                let (counts, deadline) = (counts.unwrap_or_default(), self.deadline());
                for (name, topic) in named {
                    let count = match (name, counts.get(&topic)) {
                        (Err(code), _) => Err(code),
                        (Ok(_), Some(count)) => Ok(*count),
                        (Ok(_), None) if !is_current => Err(Code::LeaderNotAvailable),
                        (Ok(name), None)
                            if request.creates && self.port.options.auto_create_topics =>
                        {
                            self.create_for_use(name, deadline).await
                        }
                        (Ok(_), None) => Err(Code::UnknownTopicOrPartition),
                    };
                    metadata.topics.push(described(topic, count));
                }
            }
        }
        Reply { response: Some(Response::Metadata(metadata)), is_last: !is_current }
    }

    /// Returns the stream of a topic that the client may read or append to.
    fn visible(&self, topic: &str) -> Result<Name, Code> {
        let may_append =
            |name: &Name| self.principal.check(Right::Append, Scope::Stream(name)).is_ok();
        let name = topic_name(topic).ok().filter(may_append);
        name.map_or_else(|| self.stream(Right::Read, topic, 0), Ok).map_err(|refusal| refusal.code)
    }

    /// Creates a topic, if an append of the client would. Returns the number of its partitions.
    async fn create_for_use(&self, name: Name, deadline: Instant) -> Result<u32, Code> {
        // Consumers ask in the same way, and would give up after a refusal of their rights.
        if self.principal.check(Right::Append, Scope::Stream(&name)).is_err() {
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
        let (count, retention) = (self.port.options.partitions, self.port.options.retention);
        let create = Action::Partition { count, create: Some(retention) };
        let submission = Submission::new(Request::of([Operation::new(name, create)]), deadline);
        match self.context.submit(submission, self.node().budget.nothing(), Instant::now()).await {
            Ok(_) => Ok(count),
            // Another client was faster.
            Err(error) if error.reason == Reason::Exists => Err(Code::LeaderNotAvailable),
            Err(error) => {
                let code = self.logged(refusal_of(error)).code;
                Err(if code == Code::PolicyViolation { code } else { Code::LeaderNotAvailable })
            }
        }
    }
}
