//! Creates, grows, trims and deletes topics. Any node takes these requests, as on the client port.
//!
//! Each handler checks its request as Kafka would, against the topic as it is committed. It then
//! submits operations through `change`, which forwards them if another node leads. The right for
//! a topic is checked on its partition 0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use tercet_client::Reason;
use tercet_kafka::admin::{Changes, Created, Deletion, NewPartitions, NewTopic};
use tercet_kafka::cluster::Metadata;
use tercet_kafka::{ByPartition, Code, Refusal, TopicId};
use tercet_replica::Request;
use tercet_streams::{Action, Name, Operation, PARTITIONS_MAX, TopicInfo, TrimTo};

use super::assignments::Assignments;
use super::configs::RESOURCES_MAX;
use crate::command::Submission;
use crate::command::units::suspects;
use crate::kafka::errors::refusal_of;
use crate::kafka::{
    Client, distinct, no_such_partition, partitions, remove_repeated_partitions, with_values,
};
use crate::security::Right;
use crate::service::topics::settings::{ClusterFacts, SettingsPlan, StoredSettings, only_compacts};

/// A topic and the nodes, as a change finds them.
pub(super) struct TopicAndNodes {
    /// `None` if it does not exist.
    pub(super) topic: Option<TopicInfo>,
    pub(super) nodes: Metadata,
}

/// Returns each key once, with its change, or with a refusal if it has several.
pub(super) fn without_repetitions<T, K: Ord + Clone>(
    changes: Vec<T>,
    key: impl Fn(&T) -> K,
) -> Vec<(K, Result<T, Refusal>)> {
    let mut places = BTreeMap::new();
    let mut results = Vec::new();
    for change in changes {
        let place = *places.entry(key(&change)).or_insert(results.len());
        match results.get_mut(place) {
            Some((_, result)) => {
                *result =
                    Err(Code::InvalidRequest.because("the request names this twice: name it once"));
            }
            None => results.push((key(&change), Ok(change))),
        }
    }
    results
}

/// Returns the operations that create a topic.
pub(in crate::kafka) fn creation(name: &Name, count: u32, plan: &SettingsPlan) -> Vec<Operation> {
    let create = Action::Partition { count, create: Some(plan.limits) };
    std::iter::once(create)
        .chain(plan.store())
        .map(|action| Operation::new(name.clone(), action))
        .collect()
}

fn check_count(count: impl TryInto<u32>) -> Result<u32, Refusal> {
    let count = count.try_into().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
    count.ok_or_else(|| {
        Code::InvalidPartitions.because(format!("a topic has 1 to {PARTITIONS_MAX} partitions"))
    })
}

/// Returns the number of partitions of a new topic, unless it leaves that to the node.
fn count_of(topic: &NewTopic, nodes: &Metadata) -> Result<Option<u32>, Refusal> {
    let NewTopic { partitions, replicas, assignments, .. } = topic;
    // In the request, -1 stands for a number that the client does not choose.
    let voters = nodes.replicas.len();
    if assignments.is_empty() {
        let is_possible =
            usize::try_from(*replicas).is_ok_and(|count| (1..=voters).contains(&count));
        if *replicas != -1 && !is_possible {
            let why = format!(
                "each topic is on all voters, which are {voters}: ask for 1 to {voters} replicas"
            );
            return Err(Code::InvalidReplicationFactor.because(why));
        }
        return if *partitions == -1 { Ok(None) } else { check_count(*partitions).map(Some) };
    }
    if (*partitions, *replicas) != (-1, -1) {
        let why = "with assignments, the numbers of partitions and of replicas are -1";
        return Err(Code::InvalidRequest.because(why));
    }
    let numbers: BTreeSet<i32> = assignments.iter().map(|(number, _)| *number).collect();
    if !numbers.into_iter().eq((0..).take(assignments.len())) {
        return Err(Code::InvalidReplicaAssignment.because("assign each partition once, from 0 on"));
    }
    check_count(assignments.len()).map(Some)
}

fn check_time(deadline: Instant) -> Result<(), Refusal> {
    let why = "the earlier changes took too long: send this one again";
    if Instant::now() < deadline { Ok(()) } else { Err(Code::RequestTimedOut.because(why)) }
}

fn no_such_id() -> Refusal {
    Code::UnknownTopicId
        .because("no topic has this id: it was deleted, or the cluster was restored")
}

impl Client {
    /// Carries out operations with the rights and the audit event that they have on the client
    /// port. Returns the result of the first.
    pub(in crate::kafka) async fn change(
        &self,
        operations: Vec<Operation>,
        deadline: Instant,
    ) -> Result<u64, Refusal> {
        check_time(deadline)?;
        for Operation { stream, action, .. } in &operations {
            // Kafka's settings have fixed units, and its responses no room for a warning.
            for warning in suspects(action) {
                tracing::warn!(
                    "a Kafka client at {} sets the limits of {stream}: {warning}",
                    self.from
                );
            }
        }
        let is_by_id = operations.iter().any(|operation| operation.stream_id.is_some());
        let submission = Submission::new(Request::of(operations), deadline);
        self.context.change(submission, Instant::now()).await.map_err(|error| {
            let is_gone = is_by_id && matches!(error.reason, Reason::NotFound | Reason::Recreated);
            if is_gone { no_such_id() } else { refusal_of(error) }
        })
    }

    /// Returns a topic and the nodes, with all that was committed before this call.
    pub(super) async fn look_up(
        &self,
        name: &Name,
        deadline: Instant,
    ) -> Result<TopicAndNodes, Refusal> {
        check_time(deadline)?;
        let name = name.clone();
        let topic =
            self.inspect(move |catalog| catalog.topic(name.as_str())).await.map_err(refusal_of)?;
        let names_leader = false;
        let nodes = self.nodes(names_leader).await.map_err(refusal_of)?;
        Ok(TopicAndNodes { topic, nodes })
    }

    pub(super) fn facts(&self, nodes: &Metadata) -> ClusterFacts {
        ClusterFacts {
            voters: nodes.replicas.len(),
            record_bytes_max: self.context.intake.limits.value_bytes_max,
        }
    }

    pub(super) fn warn_of(&self, topic: &Name, facts: ClusterFacts, plan: &SettingsPlan) {
        for warning in facts.warnings(plan, self.record_bytes_ceiling()) {
            tracing::warn!(
                "a Kafka client at {} configures the topic {topic}: {warning}",
                self.from
            );
        }
    }

    pub(in crate::kafka) async fn create_topics(
        &self,
        topics: Changes<NewTopic>,
    ) -> Vec<(String, Result<Created, Refusal>)> {
        let deadline = self.deadline();
        let mut results = Vec::new();
        let mut count = 0;
        for (name, topic) in without_repetitions(topics.each, |topic| topic.name.clone()) {
            let created = match topic {
                // The response has all settings of each topic. Clients retry after this code.
                Ok(_) if count == RESOURCES_MAX => {
                    Err(Code::RequestTimedOut.because("the response is full: send this one again"))
                }
                Ok(topic) => self.create_topic(&topic, topics.validate_only, deadline).await,
                Err(refusal) => Err(refusal),
            };
            count += usize::from(created.is_ok());
            results.push((name, created));
        }
        results
    }

    async fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<Created, Refusal> {
        let name = self.stream(Right::Operate, &topic.name, 0)?;
        let exists =
            || Code::TopicAlreadyExists.because(format!("the topic {name} exists already"));
        let TopicAndNodes { topic: found, nodes } = self.look_up(&name, deadline).await?;
        // Programs create their topics at each start, and expect this refusal before any other.
        if found.is_some() {
            return Err(exists());
        }
        let facts = self.facts(&nodes);
        let replaces = false;
        let plan =
            facts.plan(&topic.configs, Default::default(), &StoredSettings::new(), replaces)?;
        let count = count_of(topic, &nodes)?.unwrap_or(self.port.options.partitions);
        self.warn_of(&name, facts, &plan);
        let assigned = BTreeMap::from_iter(topic.assignments.clone());
        let assign =
            Assignments::default().add(0, &Vec::from_iter(assigned.into_values()), &nodes)?;
        let mut id = TopicId::NONE;
        if !validate_only {
            let mut operations = creation(&name, count, &plan);
            if let Some(assign) = assign {
                operations.push(Operation::new(name.clone(), assign));
            }
            let stream_id = match self.change(operations, deadline).await {
                // Another client has created it since the look-up.
                Err(refusal) if refusal.code == Code::TopicAlreadyExists => return Err(exists()),
                created => created?,
            };
            id = self.topic_ids().topic_id(stream_id);
        }
        let (limits, stored) = plan.outcome();
        let replicas = facts.voters.try_into().expect("there are few voters");
        Ok(Created {
            id,
            partitions: count.cast_signed(),
            replicas,
            settings: facts.of_topic(limits, &stored),
        })
    }

    pub(in crate::kafka) async fn add_partitions(
        &self,
        topics: Changes<NewPartitions>,
    ) -> Vec<(String, Result<(), Refusal>)> {
        let deadline = self.deadline();
        let mut results = Vec::new();
        for (name, topic) in without_repetitions(topics.each, |topic| topic.name.clone()) {
            let grown = match topic {
                Ok(topic) => self.grow(&topic, topics.validate_only, deadline).await,
                Err(refusal) => Err(refusal),
            };
            results.push((name, grown));
        }
        results
    }

    async fn grow(
        &self,
        topic: &NewPartitions,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let name = self.stream(Right::Operate, &topic.name, 0)?;
        let TopicAndNodes { topic: found, nodes } = self.look_up(&name, deadline).await?;
        let found = found.ok_or_else(no_such_partition)?;
        let present = found.partitions.len();
        let count = check_count(topic.partitions)?;
        let added = (count as usize).saturating_sub(present);
        if added == 0 {
            let why = format!("the topic {name} has {present} partitions, and none can be removed");
            return Err(Code::InvalidPartitions.because(why));
        }
        let assignments = topic.assignments.as_deref().unwrap_or_default();
        if ![0, added].contains(&assignments.len()) {
            let why = format!("{added} partitions are added: assign each of them, or none");
            return Err(Code::InvalidReplicaAssignment.because(why));
        }
        let assign = Assignments::of(&found.settings).add(present, assignments, &nodes)?;
        if !validate_only {
            let actions = std::iter::once(Action::Partition { count, create: None }).chain(assign);
            let operations = actions.map(|action| Operation::new(name.clone(), action)).collect();
            self.change(operations, deadline).await?;
        }
        Ok(())
    }

    pub(in crate::kafka) async fn delete_topics(
        &self,
        topics: Vec<Deletion>,
    ) -> Vec<(Deletion, Result<(), Refusal>)> {
        let deadline = self.deadline();
        let mut results = Vec::new();
        for mut topic in distinct(topics) {
            let result = self.delete_topic(&mut topic, deadline).await;
            results.push((topic, result));
        }
        results
    }

    /// Deletes a topic, and fills in the name or the id that the request lacks.
    async fn delete_topic(&self, topic: &mut Deletion, deadline: Instant) -> Result<(), Refusal> {
        let (stream, stream_id) = match (&topic.name, topic.id == TopicId::NONE) {
            (Some(name), true) => (self.stream(Right::Operate, name, 0)?, None),
            (None, false) => {
                check_time(deadline)?;
                let id = self.topic_ids().stream_id(topic.id).ok_or_else(no_such_id)?;
                let found = self.inspect(move |catalog| catalog.topic_with_id(id)).await;
                let name = found.map_err(refusal_of)?.ok_or_else(no_such_id)?.name;
                // The usual message has the topic's name, which this client may not learn.
                let why = "deleting this topic needs the right to operate it: use another token";
                let allowed = self.context.allow(Right::Operate, &name);
                allowed.map_err(|_| Code::TopicAuthorizationFailed.because(why))?;
                (name, Some(id))
            }
            _ => {
                return Err(
                    Code::InvalidRequest.because("name a topic either by its name or by its id")
                );
            }
        };
        topic.name = Some(stream.to_string());
        let delete = Operation { stream_id, ..Operation::new(stream, Action::Delete) };
        let stream_id = self.change(vec![delete], deadline).await?;
        topic.id = self.topic_ids().topic_id(stream_id);
        Ok(())
    }

    pub(in crate::kafka) async fn delete_records(
        &self,
        mut cuts: ByPartition<i64>,
    ) -> ByPartition<Result<u64, Refusal>> {
        remove_repeated_partitions(&mut cuts);
        let cuts = self.streams(Right::Operate, cuts);
        let deadline = self.deadline();
        let mut results = Vec::new();
        for cut in partitions(&cuts) {
            let result = match cut {
                Ok((stream, offset)) => self.trim(stream.clone(), *offset, deadline).await,
                Err(refusal) => Err(refusal.clone()),
            };
            results.push(result);
        }
        with_values(cuts, results)
    }

    /// Deletes the records before an offset, after Kafka's checks in Kafka's order. Returns the
    /// first offset.
    async fn trim(&self, stream: Name, offset: i64, deadline: Instant) -> Result<u64, Refusal> {
        check_time(deadline)?;
        let name = stream.clone();
        let is_linearizable = true;
        let found = self.node().inspect(is_linearizable, deadline, move |catalog| {
            let topic = catalog.id_of(name.as_str()).and_then(|_| catalog.topic(name.split().0))?;
            let has_queue = catalog.has_queue_for(topic.name.as_str());
            Some((only_compacts(topic.retention, &topic.settings), has_queue))
        });
        let (keeps_keys, has_queue) =
            found.await.map_err(refusal_of)?.ok_or_else(no_such_partition)?;
        if keeps_keys {
            return Err(self.logged(Code::PolicyViolation.because(format!(
                "the stream {stream} keeps the latest record of each key: to delete records, set \
                 cleanup.policy=compact,delete"
            ))));
        }
        let to = match offset {
            // This stands for all records.
            -1 => TrimTo::Keep(0),
            0.. => TrimTo::Before(offset.cast_unsigned() + 1),
            _ => return Err(Code::OffsetOutOfRange.because("an offset is not negative")),
        };
        // As in Kafka, this deletes unfinished jobs of the share groups that Kafka's clients have
        // created. Only a queue that was created for the topic protects its jobs.
        let trim =
            Operation { accepts_loss: !has_queue, ..Operation::new(stream, Action::Trim(to)) };
        Ok(self.change(vec![trim], deadline).await? - 1)
    }
}
