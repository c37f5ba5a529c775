//! Creates, changes and deletes topics. Any node takes these requests, as on the client port.

use std::time::Instant;

use tercet_kafka::admin::{
    Alteration, Changes, Created, Deletion, DescribeConfigs, NewPartitions, NewTopic, Resource,
    Setting,
};
use tercet_kafka::{Code, Refusal, TopicId, Topics};
use tercet_replica::{Action, Name, Operation, PARTITIONS_MAX, Request, StreamInfo, TrimTo};

use super::errors::refusal_of;
use super::{Client, no_such_partition, partitions, settings, with_values};
use crate::command::{Query, Submission};
use crate::security::Right;

/// The most resources whose settings one request asks for.
const RESOURCES_MAX: usize = 10_000;

fn check_partitions(count: i32, assigns_replicas: bool) -> Result<u32, Refusal> {
    if assigns_replicas {
        return Err(
            Code::InvalidReplicaAssignment.because("each node holds each partition: assign none")
        );
    }
    let count = u32::try_from(count).ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
    count.ok_or_else(|| {
        Code::InvalidPartitions.because(format!("a topic has 1 to {PARTITIONS_MAX} partitions"))
    })
}

fn only_topics() -> Refusal {
    Code::InvalidRequest
        .because("only topics have settings here: those of a node are in its configuration file")
}

impl Client {
    /// Carries out an operation with the rights and the audit event that it has on the client port.
    async fn change(
        &self,
        stream: Name,
        action: Action,
        deadline: Instant,
    ) -> Result<u64, Refusal> {
        if Instant::now() >= deadline {
            return Err(Code::RequestTimedOut
                .because("the earlier changes took too long: send this one again"));
        }
        // Kafka's responses have no room for a warning.
        for warning in crate::command::steps::suspect_units(&action) {
            tracing::warn!(
                "a Kafka client at {} sets the limits of {stream}: {warning}",
                self.from
            );
        }
        let submission = Submission::new(Request::of([Operation::new(stream, action)]), deadline);
        self.context.change(submission, Instant::now()).await.map_err(refusal_of)
    }

    /// Returns the partitions of a topic. The list is empty if it does not exist.
    async fn partitions_of(&self, name: &Name) -> Result<Vec<StreamInfo>, Refusal> {
        self.describe(Query::Named { names: vec![name.clone()], with_partitions: true })
            .await
            .map_err(refusal_of)
    }

    async fn voters(&self) -> Result<usize, Refusal> {
        Ok(self.nodes(false).await.map_err(refusal_of)?.replicas.len())
    }

    pub(super) async fn create_topics(
        &self,
        topics: Changes<NewTopic>,
    ) -> Vec<(String, Result<Created, Refusal>)> {
        let (deadline, mut results) = (self.deadline(), Vec::new());
        for topic in topics.each {
            let result = self.create_topic(&topic, topics.validate_only, deadline).await;
            results.push((topic.name, result));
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
        let count = if topic.partitions == -1 { 1 } else { topic.partitions };
        let count = check_partitions(count, !topic.assignments.is_empty())?;
        let (exists, voters) = (!self.partitions_of(&name).await?.is_empty(), self.voters().await?);
        if topic.replicas != -1
            && !usize::try_from(topic.replicas).is_ok_and(|it| (1..=voters).contains(&it))
        {
            let why = format!(
                "each topic is on all voters, which are {voters}: ask for 1 to {voters} replicas"
            );
            return Err(Code::InvalidReplicationFactor.because(why));
        }
        let limits = &self.context.intake.limits;
        let create = Some(settings::retention_of(&topic.configs, false, voters, limits)?);
        if exists {
            return Err(
                Code::TopicAlreadyExists.because(format!("the topic {name} exists already"))
            );
        }
        if !validate_only {
            self.change(name, Action::Partition { count, create }, deadline).await?;
        }
        Ok(Created {
            id: TopicId::NONE,
            partitions: count.cast_signed(),
            replicas: topic.replicas,
            settings: Vec::new(),
        })
    }

    pub(super) async fn add_partitions(
        &self,
        topics: Changes<NewPartitions>,
    ) -> Vec<(String, Result<(), Refusal>)> {
        let (deadline, mut results) = (self.deadline(), Vec::new());
        for topic in topics.each {
            let result = self.grow(&topic, topics.validate_only, deadline).await;
            results.push((topic.name, result));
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
        let count = check_partitions(
            topic.partitions,
            topic.assignments.as_ref().is_some_and(|it| !it.is_empty()),
        )?;
        match self.partitions_of(&name).await?.len() {
            0 => Err(no_such_partition()),
            present if present >= count as usize => {
                let why =
                    format!("the topic {name} has {present} partitions, and none can be removed");
                Err(Code::InvalidPartitions.because(why))
            }
            _ if validate_only => Ok(()),
            _ => self
                .change(name, Action::Partition { count, create: None }, deadline)
                .await
                .map(drop),
        }
    }

    pub(super) async fn delete_topics(
        &self,
        topics: Vec<Deletion>,
    ) -> Vec<(Deletion, Result<(), Refusal>)> {
        let (deadline, mut results) = (self.deadline(), Vec::new());
        for topic in topics {
            let deleted =
                match self.stream(Right::Operate, topic.name.as_deref().unwrap_or_default(), 0) {
                    Ok(name) => self.change(name, Action::Delete, deadline).await,
                    Err(refusal) => Err(refusal),
                };
            results.push((topic, deleted.map(drop)));
        }
        results
    }

    pub(super) async fn delete_records(&self, cuts: Topics<i64>) -> Topics<Result<u64, Refusal>> {
        let (cuts, deadline, mut results) =
            (self.streams(Right::Operate, cuts), self.deadline(), Vec::new());
        for cut in partitions(&cuts) {
            let first_seq = match cut.clone() {
                Ok((stream, -1)) => {
                    self.change(stream, Action::Trim(TrimTo::Keep(0)), deadline).await
                }
                Ok((stream, offset @ 0..)) => {
                    let to = TrimTo::Before(offset.cast_unsigned() + 1);
                    self.change(stream, Action::Trim(to), deadline).await
                }
                Ok(_) => Err(Code::OffsetOutOfRange.because("an offset is not negative")),
                Err(refusal) => Err(refusal),
            };
            results.push(first_seq.map(|seq| seq - 1));
        }
        with_values(cuts, results)
    }

    pub(super) async fn describe_configs(
        &self,
        request: DescribeConfigs,
    ) -> Vec<(Resource, Result<Vec<Setting>, Refusal>)> {
        let (barrier, mut results) = (self.barrier().await.map_err(refusal_of), Vec::new());
        for (resource, names) in request.resources {
            let mut found = match &barrier {
                _ if results.len() >= RESOURCES_MAX => {
                    Err(Code::InvalidRequest.because("ask for fewer topics"))
                }
                Ok(()) => self.settings_of(&resource).await,
                Err(refusal) => Err(refusal.clone()),
            };
            if let (Ok(found), [_, ..]) = (&mut found, &names[..]) {
                found.retain(|setting| names.iter().any(|name| name == setting.name));
            }
            results.push((resource, found));
        }
        results
    }

    async fn settings_of(&self, resource: &Resource) -> Result<Vec<Setting>, Refusal> {
        match resource.kind {
            Resource::TOPIC => {
                let query = Query::One(self.stream(Right::Read, &resource.name, 0)?);
                let found = self
                    .node()
                    .describe(query, false, self.deadline())
                    .await
                    .map_err(refusal_of)?;
                Ok(settings::of_topic(
                    found[0].retention,
                    self.voters().await?,
                    &self.context.intake.limits,
                ))
            }
            // Tools ask for these when they start.
            Resource::BROKER => Ok(Vec::new()),
            _ => Err(only_topics()),
        }
    }

    pub(super) async fn alter_configs(
        &self,
        changes: Changes<Alteration>,
    ) -> Vec<(Resource, Result<(), Refusal>)> {
        let (deadline, mut results) = (self.deadline(), Vec::new());
        for change in changes.each {
            let result = self.alter(&change, changes.validate_only, deadline).await;
            results.push((change.resource, result));
        }
        results
    }

    async fn alter(
        &self,
        change: &Alteration,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        if change.resource.kind != Resource::TOPIC {
            return Err(only_topics());
        }
        let name = self.stream(Right::Operate, &change.resource.name, 0)?;
        let (voters, of_node) = (self.voters().await?, &self.context.intake.limits);
        let limits = settings::retention_of(&change.edits, change.is_incremental, voters, of_node)?;
        if validate_only {
            return self
                .partitions_of(&name)
                .await?
                .first()
                .map(drop)
                .ok_or_else(no_such_partition);
        }
        self.change(name, Action::Configure(limits), deadline).await.map(drop)
    }
}
