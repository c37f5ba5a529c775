//! The requests that show and change settings. `settings` has the rules for their values.

use std::collections::BTreeSet;
use std::time::Instant;

use tercet_kafka::admin::{Alteration, Changes, DescribeConfigs, Resource, Setting};
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_kafka::coordinator::InLog;
use tercet_kafka::host::in_log;
use tercet_kafka::{Code, Refusal};
use tercet_streams::{
    Action, Catalog, ConsumerName, GroupInfo, Name, Operation, QueueSettings, SettingsReach,
    TopicInfo,
};

use super::topics::without_repetitions;
use crate::kafka::errors::refusal_of;
use crate::kafka::{Client, no_such_partition};
use crate::security::{Right, Scope};
use crate::service::groups::rights_of;
use crate::service::topics::settings::{ClusterFacts, DescribedBroker, StoredSettings, group};

/// The most resources whose settings one request asks for.
pub(in crate::kafka) const RESOURCES_MAX: usize = 10_000;

fn no_settings() -> Refusal {
    Code::InvalidRequest.because("only topics, groups and brokers have settings here")
}

impl Client {
    pub(in crate::kafka) async fn describe_configs(
        &self,
        request: DescribeConfigs,
    ) -> Vec<(Resource, Result<Vec<Setting>, Refusal>)> {
        let DescribeConfigs { mut resources, with_synonyms } = request;
        let mut seen = BTreeSet::new();
        resources.retain(|(resource, _)| seen.insert(resource.clone()));
        // A node without a leader can still describe itself.
        let barrier = self.barrier().await.map_err(refusal_of);
        let (nodes, mut results) = (self.nodes(false).await.map_err(refusal_of), Vec::new());
        for (resource, names) in resources {
            let mut found = match (&nodes, &barrier) {
                _ if results.len() >= RESOURCES_MAX => {
                    Err(Code::InvalidRequest.because("ask for fewer topics"))
                }
                (Err(refusal), _) => Err(refusal.clone()),
                (_, Err(refusal)) if resource.kind != Resource::BROKER => Err(refusal.clone()),
                (Ok(nodes), _) => self.settings_of(&resource, nodes).await,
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
        nodes: &Metadata,
    ) -> Result<Vec<Setting>, Refusal> {
        let find = async |name: Name| {
            let found =
                self.node().inspect(false, self.deadline(), move |it| it.topic(name.as_str()));
            found.await.map_err(refusal_of)
        };
        match resource.kind {
            Resource::TOPIC => {
                let topic = find(self.stream(Right::Read, &resource.name, 0)?).await?;
                let topic = topic.ok_or_else(no_such_partition)?;
                Ok(self.facts(nodes).of_topic(topic.retention, &topic.settings))
            }
            Resource::BROKER => {
                if !self.principal.may(Right::Append, Scope::Cluster) {
                    self.allow(Right::Read, Scope::Any)?;
                }
                let broker = self.broker_of(resource)?;
                let stored = find(Name::default_stream()).await?.map(|it| it.settings);
                let stored = stored.unwrap_or_default();
                let Some(id) = broker else { return Ok(ClusterFacts::of_all_brokers(&stored)) };
                let node = DescribedBroker {
                    id,
                    options: &self.port.options,
                    listener: self.advertised(nodes),
                };
                Ok(self.facts(nodes).of_broker(node, &stored))
            }
            Resource::GROUP => {
                Ok(group::describe(&self.settings_of_group(&resource.name).await?.1))
            }
            _ => Err(no_settings()),
        }
    }

    /// Returns a group with its stored settings, if the client may use it. It need not exist.
    async fn settings_of_group(
        &self,
        name: &str,
    ) -> Result<(ConsumerName, StoredSettings), Refusal> {
        if name.is_empty() {
            return Err(Code::InvalidRequest.because("name a group: all have the same defaults"));
        }
        let forbidden = || {
            Code::GroupAuthorizationFailed
                .because("this client needs the permission read, for all topics of the group")
        };
        let group = self.group(name).map_err(|_| forbidden())?;
        let found =
            self.context.group_settings(&group, self.deadline()).await.map_err(refusal_of)?;
        Ok((group, found.ok_or_else(forbidden)?))
    }

    /// Lists the brokers, the topics, and the groups with settings that the client may see.
    pub(in crate::kafka) async fn list_resources(
        &self,
        kinds: &[i8],
    ) -> Result<Vec<Resource>, Code> {
        self.allow(Right::Read, Scope::Any).map_err(|why| why.code)?;
        let rights = rights_of(&self.principal);
        let look = move |catalog: &Catalog| {
            // The catalog does not say what the members of a group read.
            let is_listed = |group: GroupInfo| {
                !group.settings.is_empty()
                    && SettingsReach::of(&group.settings).meets(&rights.prefixes)
                    && (group.members.is_none() || rights.may_read(""))
            };
            let groups = catalog.consumers().filter(|it| {
                it.group().is_some_and(is_listed) && in_log(Some(*it), &rights) == InLog::Visible
            });
            let topics = catalog.topics().filter(|topic| rights.may_read(topic.name.as_str()));
            Vec::from_iter(
                groups
                    .map(|it| (Resource::GROUP, it.name.to_string()))
                    .chain(topics.map(|it| (Resource::TOPIC, it.name.to_string()))),
            )
        };
        let found = self
            .node()
            .scan(true, self.deadline(), look)
            .await
            .map_err(|_| Code::RequestTimedOut)?;
        let nodes = self.nodes(true).await.map_err(|_| Code::RequestTimedOut)?;
        let all = nodes.brokers.iter().map(|it| (Resource::BROKER, it.id.to_string())).chain(found);
        let kinds = BTreeSet::from_iter(kinds);
        Ok(all
            .filter(|(kind, _)| kinds.is_empty() || kinds.contains(kind))
            .map(|(kind, name)| Resource { kind, name })
            .collect())
    }

    /// Returns the id of this node if the resource names it, and `None` if it names all brokers.
    fn broker_of(&self, resource: &Resource) -> Result<Option<u8>, Refusal> {
        let id = self.broker_id();
        if !resource.name.is_empty() && resource.name.parse() != Ok(id) {
            let why = format!("this is broker {id}: ask each broker for its own settings");
            return Err(Code::InvalidRequest.because(why));
        }
        Ok((!resource.name.is_empty()).then_some(id))
    }

    /// Returns this node's address for this client, in the form of `advertised.listeners`.
    fn advertised(&self, nodes: &Metadata) -> String {
        let name = self.listener.as_deref().unwrap_or("client").to_ascii_uppercase();
        let own = nodes.brokers.iter().find(|it| it.id == i32::from(self.broker_id()));
        own.map_or_else(String::new, |Broker { host, port, .. }| match host.contains(':') {
            true => format!("{name}://[{host}]:{port}"),
            false => format!("{name}://{host}:{port}"),
        })
    }

    pub(in crate::kafka) async fn alter_configs(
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
        if BTreeSet::from_iter(edits.iter().map(|edit| &edit.name)).len() < edits.len() {
            return Err(Code::InvalidRequest.because("a setting is named twice: name each once"));
        }
        let (name, actions) = match resource.kind {
            Resource::TOPIC => {
                let name = self.stream(Right::Operate, &resource.name, 0)?;
                let (topic, nodes) = self.look_up(&name, deadline).await?;
                let TopicInfo { retention, settings, .. } = topic.ok_or_else(no_such_partition)?;
                let plan = self.facts(&nodes).plan(edits, retention, &settings, !is_incremental)?;
                self.warn_of(&name, self.facts(&nodes), &plan);
                // `default` refuses this action, and with it the whole request.
                (name, [Some(Action::Configure(plan.limits)), plan.store()])
            }
            Resource::BROKER => {
                self.allow(Right::Operate, Scope::Cluster)?;
                let (broker, name) = (self.broker_of(resource)?, Name::default_stream());
                (name, [ClusterFacts::plan_of_broker(broker, edits, !is_incremental)?, None])
            }
            Resource::GROUP => {
                let catalog = self.inspect(Catalog::clone).await.map_err(refusal_of)?;
                let (name, stored) = self.settings_of_group(&resource.name).await?;
                self.own_group(name.as_str())?;
                let queue = catalog.queue(name.as_str());
                let mut changes = group::plan(edits, !is_incremental)?;
                let reach = self.context.change_of_reach(&stored);
                changes.push(
                    reach.map_err(|why| Code::GroupAuthorizationFailed.because(why.message))?,
                );
                self.allow_queue_change(queue)?;
                let target = changes.iter().find(|(name, _)| name == QueueSettings::DEAD_LETTERS);
                if let Some(target) =
                    target.and_then(|it| it.1.as_deref()).filter(|it| !it.is_empty())
                {
                    // The node appends there on its own, and creates the topic.
                    self.stream(Right::Operate, target, 0).and(self.stream(
                        Right::Append,
                        target,
                        0,
                    ))?;
                    if queue.is_some_and(|queue| queue.topics().contains(target)) {
                        let why = format!(
                            "dead letters in {target} would be jobs again: name another topic"
                        );
                        return Err(Code::InvalidConfig.because(why));
                    }
                }
                (Name::default_stream(), [Some(Action::GroupSettings(name, changes)), None])
            }
            _ => return Err(no_settings()),
        };
        let operations: Vec<_> =
            actions.into_iter().flatten().map(|it| Operation::new(name.clone(), it)).collect();
        if validate_only || operations.is_empty() {
            return Ok(());
        }
        self.change(operations, deadline).await.map(drop)
    }
}
