//! Shows, moves and deletes the offsets of share groups. An offset is the oldest job of a partition
//! that is not done.
//!
//! A *share group* is the queue with its name. Its *cursor* in a partition says where its jobs
//! begin. A queue that an operator has created has one topic of its own, and needs no cursor there.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_kafka::coordinator::InLog;
use tercet_kafka::host::{in_log, out_of_reach};
use tercet_kafka::requests::delete_share_group_offsets::Deleted;
use tercet_kafka::requests::describe_share_group_offsets::{
    DescribedShareGroup, DescribedShareOffsets, Results, ShareOffset, TopicResults,
    WantedShareOffsets,
};
use tercet_kafka::{ByPartition, Code, Refusal, TopicId};
use tercet_replica::Request;
use tercet_streams::{
    Action, Catalog, ConsumerName, Name, Operation, QueueAction, QueueInfo, SettingsReach,
    StreamRefusal,
};

use crate::command::quoted;
use crate::kafka::{
    Client, distinct, map_partitions, no_such_partition, partitions, remove_repeated_partitions,
};
use crate::security::{Right, Scope};
use crate::service::groups::rights_of;
use crate::service::write::submit::hand_over;

/// The most groups of one request.
const GROUPS_MAX: usize = 1000;

/// The offsets of a queue by topic and partition; `None` where it has not begun.
type QueueOffsets = BTreeMap<String, BTreeMap<i32, Option<ShareOffset>>>;

/// A share group that the client may see. It need not exist.
struct VisibleShareGroup {
    name: ConsumerName,
    /// The catalog with all that is committed.
    catalog: Catalog,
}

fn no_such_group() -> Refusal {
    Code::GroupIdNotFound.because("there is no share group with this name: see tercet queues")
}

impl Client {
    /// Checks that the client may see a group.
    async fn look_for_queue(&self, name: &str) -> Result<VisibleShareGroup, Refusal> {
        let name = self.group(name).map_err(|code| code.because(""))?;
        let catalog = self.inspect(Catalog::clone).await;
        let catalog =
            catalog.map_err(|error| Code::CoordinatorNotAvailable.because(error.message))?;
        if in_log(catalog.consumer(name.as_str()), &rights_of(&self.principal)) == InLog::Foreign {
            let why = "this client needs the permission read, for all topics of the group";
            return Err(Code::GroupAuthorizationFailed.because(why));
        }
        Ok(VisibleShareGroup { name, catalog })
    }

    /// Checks that the client may change or delete a queue. One that an operator has created takes
    /// an operator.
    pub(in crate::kafka) fn allow_queue_change(
        &self,
        queue: Option<QueueInfo<'_>>,
    ) -> Result<(), Refusal> {
        let Some(topic) = queue.and_then(|queue| queue.settings().topic) else { return Ok(()) };
        self.allow(Right::Operate, Scope::Stream(&topic))
            .map_err(|why| Code::GroupAuthorizationFailed.because(why.message))
    }

    fn with_ids<T>(
        &self,
        catalog: &Catalog,
        topics: ByPartition<Result<T, Refusal>>,
    ) -> Results<T> {
        let named = |(name, partitions): (String, _)| {
            let id = self.id_of_topic(catalog, &name).unwrap_or(TopicId::NONE);
            TopicResults { name, id, partitions }
        };
        topics.into_iter().map(named).collect()
    }

    fn id_of_topic(&self, catalog: &Catalog, topic: &str) -> Option<TopicId> {
        let name = crate::kafka::topic_name(topic).ok().filter(|name| self.may_see(name))?;
        Some(self.topic_ids().topic_id(catalog.id_of(name.as_str())?))
    }

    pub(in crate::kafka) async fn describe_share_offsets(
        &self,
        groups: WantedShareOffsets,
    ) -> DescribedShareOffsets {
        let mut described = Vec::new();
        for (name, topics) in BTreeMap::from_iter(groups) {
            let result = if described.len() < GROUPS_MAX {
                self.share_offsets(&name, topics).await
            } else {
                Err(Code::InvalidRequest.because("ask for fewer groups"))
            };
            described.push(DescribedShareGroup { name, topics: result });
        }
        described
    }

    async fn share_offsets(
        &self,
        name: &str,
        wanted: Option<ByPartition<()>>,
    ) -> Result<Results<Option<ShareOffset>>, Refusal> {
        let catalog = self.look_for_queue(name).await?.catalog;
        let found = self.queue_offsets(name, &catalog).await?;
        let all = || {
            let numbers = |of: &BTreeMap<i32, _>| of.keys().map(|number| (*number, ())).collect();
            found.iter().map(|(topic, of)| (topic.clone(), numbers(of))).collect()
        };
        let mut wanted = wanted.unwrap_or_else(all);
        remove_repeated_partitions(&mut wanted);
        let offsets = map_partitions(self.streams(Right::Read, wanted), |topic, number, stream| {
            stream.map(|_| *found.get(topic)?.get(&number)?)
        });
        Ok(self.with_ids(&catalog, offsets))
    }

    async fn queue_offsets(&self, name: &str, catalog: &Catalog) -> Result<QueueOffsets, Refusal> {
        let mut found = QueueOffsets::new();
        let Some(queue) = catalog.queue(name) else { return Ok(found) };
        let is_linearizable = false;
        let info = self.context.queue(name, is_linearizable, self.deadline()).await;
        let info = info.map_err(|error| Code::CoordinatorNotAvailable.because(error.message))?;
        // A queue with its own topic begins at the first record of each partition.
        let begins_first = queue.settings().topic.is_some();
        for partition in &info.0.partitions {
            let has_begun = begins_first
                || catalog.id_of(&partition.stream).is_some_and(|id| queue.has_cursor(id));
            let offset = has_begun.then(|| ShareOffset {
                start_offset: partition.oldest_seq.unwrap_or(partition.next_seq) - 1,
                lag: partition.waiting + partition.held,
            });
            let of_topic = found.entry(partition.topic.clone()).or_default();
            of_topic.insert(partition.partition.cast_signed(), offset);
        }
        Ok(found)
    }

    pub(in crate::kafka) async fn alter_share_offsets(
        &self,
        name: &str,
        mut topics: ByPartition<i64>,
    ) -> Result<Results<()>, Refusal> {
        self.own_group(name)?;
        let VisibleShareGroup { name, catalog } = self.look_for_queue(name).await?;
        let queue = catalog.queue(name.as_str());
        let own = queue.and_then(|queue| queue.settings().topic);
        let group = catalog.consumer(name.as_str()).and_then(|consumer| consumer.group());
        let settings = group.map(|group| group.settings).unwrap_or_default();
        remove_repeated_partitions(&mut topics);
        let cursors = map_partitions(self.streams(Right::Read, topics), |topic, _, stream| {
            let (stream, offset) = stream?;
            let id = catalog.id_of(stream.as_str()).ok_or_else(no_such_partition)?;
            if own.as_ref().is_some_and(|own| own.as_str() != topic) {
                return Err(Code::InvalidRequest.because("this queue is for another topic"));
            }
            if !SettingsReach::of(&settings).has(topic) {
                return Err(out_of_reach(topic));
            }
            // After a negative offset, the group begins as its settings say.
            Ok((id, u64::try_from(offset).ok().map(|offset| offset + 1)))
        });
        let accepted = partitions(&cursors).flatten().copied().collect();
        self.reset_queue(&name, queue, accepted).await?;
        Ok(self.with_ids(&catalog, map_partitions(cursors, |_, _, cursor| cursor.map(drop))))
    }

    pub(in crate::kafka) async fn delete_share_offsets(
        &self,
        name: &str,
        topics: Vec<String>,
    ) -> Result<Deleted, Refusal> {
        self.own_group(name)?;
        let VisibleShareGroup { name, catalog } = self.look_for_queue(name).await?;
        let queue = catalog.queue(name.as_str()).ok_or_else(no_such_group)?;
        let read = queue.topics();
        let mut cursors = Vec::new();
        let mut results = Vec::new();
        for topic in distinct(topics) {
            let result = match self.id_of_topic(&catalog, &topic) {
                Some(id) if read.contains(&*topic) => {
                    for stream in catalog.partitions_of(&topic) {
                        cursors.push((stream.id, None));
                    }
                    Ok(id)
                }
                _ => {
                    let why = "the group has no offsets in such a topic";
                    Err(Code::UnknownTopicOrPartition.because(why))
                }
            };
            results.push((topic, result));
        }
        self.reset_queue(&name, Some(queue), cursors).await?;
        Ok(results)
    }

    /// Moves or removes cursors of a queue without members, and creates it if it is missing. Each
    /// cursor is the id of a stream with a sequence number, or with `None` to remove it.
    async fn reset_queue(
        &self,
        name: &ConsumerName,
        queue: Option<QueueInfo<'_>>,
        cursors: Vec<(u64, Option<u64>)>,
    ) -> Result<(), Refusal> {
        self.allow_queue_change(queue)?;
        let group = name.clone();
        let prefixes = rights_of(&self.principal).prefixes;
        let require_idle =
            Action::RequireIdle { group, idle: Duration::ZERO, deletes: false, prefixes };
        let mut operations = Vec::new();
        if queue.is_none() {
            operations.push(Operation::of_queue(name, QueueAction::Create(Vec::new(), Vec::new())));
        }
        operations.push(Operation::of_queue(name, QueueAction::Reset(cursors)));
        operations.push(Operation::new(Name::default_stream(), require_idle));
        let request = Request { client: self.node().client.clone(), ..Request::of(operations) };
        let what = format!("change the offsets of the share group {}", quoted(name.as_str()));
        self.node().audit_request(&what);
        let outcome = hand_over(self.node(), request, None).outcome(self.deadline()).await;
        outcome.map(drop).map_err(|failure| {
            self.node().audit_failure(&what, &failure);
            let code = match failure.of_stream() {
                Some(StreamRefusal::HasMembers) => Code::NonEmptyGroup,
                _ if failure.code() == Code::PolicyViolation => Code::PolicyViolation,
                _ => failure.coordinator_code(),
            };
            code.because(failure.to_string())
        })
    }
}
