//! The requests that show and change settings. `settings` has the rules for their values.

use std::collections::BTreeSet;
use std::time::Instant;

use tercet_kafka::admin::{Alteration, Changes, DescribeConfigs, Resource, Setting};
use tercet_kafka::{Code, Refusal};
use tercet_replica::{Action, Name, Operation, TopicInfo};

use super::admin::without_repetitions;
use super::errors::refusal_of;
use super::settings::Facts;
use super::{Client, no_such_partition};
use crate::security::Right;

/// The most resources whose settings one request asks for.
const RESOURCES_MAX: usize = 10_000;

fn no_settings() -> Refusal {
    Code::InvalidRequest.because("only topics and brokers have settings here")
}

impl Client {
    pub(super) async fn describe_configs(
        &self,
        request: DescribeConfigs,
    ) -> Vec<(Resource, Result<Vec<Setting>, Refusal>)> {
        let DescribeConfigs { mut resources, with_synonyms } = request;
        let mut seen = BTreeSet::new();
        resources.retain(|(resource, _)| seen.insert(resource.clone()));
        // A node without a leader can still tell its own settings.
        let has_topic = resources.iter().any(|(resource, _)| resource.kind == Resource::TOPIC);
        let barrier = if has_topic { self.barrier().await.map_err(refusal_of) } else { Ok(()) };
        let facts = self.nodes(false).await.map(|nodes| self.facts(&nodes)).map_err(refusal_of);
        let (facts, mut results) = (barrier.and(facts), Vec::new());
        for (resource, names) in resources {
            let mut found = match &facts {
                _ if results.len() >= RESOURCES_MAX => {
                    Err(Code::InvalidRequest.because("ask for fewer topics"))
                }
                Ok(facts) => self.settings_of(&resource, facts).await,
                Err(refusal) => Err(refusal.clone()),
            };
            if let Ok(found) = &mut found {
                found.retain(|setting| {
                    names.is_empty() || names.iter().any(|name| name == setting.name)
                });
                found.iter_mut().filter(|_| !with_synonyms).for_each(|it| it.synonyms = Vec::new());
            }
            results.push((resource, found));
        }
        results
    }

    async fn settings_of(
        &self,
        resource: &Resource,
        facts: &Facts,
    ) -> Result<Vec<Setting>, Refusal> {
        let id = self.node().id();
        match resource.kind {
            Resource::TOPIC => {
                let name = self.stream(Right::Read, &resource.name, 0)?;
                let found =
                    self.node().inspect(false, self.deadline(), move |it| it.topic(name.as_str()));
                let topic = found.await.map_err(refusal_of)?.ok_or_else(no_such_partition)?;
                Ok(facts.of_topic(topic.retention, &topic.settings))
            }
            // These would be the defaults that clients have set for all brokers.
            Resource::BROKER if resource.name.is_empty() => Ok(Vec::new()),
            Resource::BROKER if resource.name.parse() == Ok(id) => {
                Ok(facts.of_broker(id, &self.port.options))
            }
            Resource::BROKER => Err(Code::InvalidRequest
                .because(format!("this is broker {id}: ask each broker for its own settings"))),
            _ => Err(no_settings()),
        }
    }

    pub(super) async fn alter_configs(
        &self,
        changes: Changes<Alteration>,
    ) -> Vec<(Resource, Result<(), Refusal>)> {
        let (deadline, mut results) = (self.deadline(), Vec::new());
        for (resource, change) in without_repetitions(changes.each, |it| it.resource.clone()) {
            let altered = async { self.alter(&change?, changes.validate_only, deadline).await };
            results.push((resource, altered.await));
        }
        results
    }

    async fn alter(
        &self,
        change: &Alteration,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let Alteration { resource, edits, is_incremental } = change;
        let name: Name = match resource.kind {
            Resource::TOPIC => self.stream(Right::Operate, &resource.name, 0)?,
            Resource::BROKER => {
                let why = "the settings of a node are in its configuration file: change them there";
                return Err(Code::InvalidRequest.because(why));
            }
            _ => return Err(no_settings()),
        };
        if BTreeSet::from_iter(edits.iter().map(|edit| &edit.name)).len() < edits.len() {
            return Err(Code::InvalidRequest.because("a setting is named twice: name each once"));
        }
        let (topic, nodes) = self.look_up(&name, deadline).await?;
        let TopicInfo { settings, .. } = topic.ok_or_else(no_such_partition)?;
        let plan = self.facts(&nodes).plan(edits, &settings, !is_incremental)?;
        if validate_only {
            return Ok(());
        }
        let actions = std::iter::once(Action::Configure(plan.limits)).chain(plan.store());
        let operations = actions.map(|action| Operation::new(name.clone(), action));
        self.change(operations.collect(), deadline).await.map(drop)
    }
}
