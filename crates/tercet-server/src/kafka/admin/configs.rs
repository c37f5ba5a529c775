//! The requests that show and change the settings of a *resource*: a topic, a broker or a group.
//! `service/topics/settings/` has the rules for their values.
//!
//! A change is first *planned*: it is checked, and becomes operations on the log. These are
//! submitted unless the client only validates. The settings of brokers and groups belong to no
//! topic, so their operations name the stream `default`.

use std::collections::BTreeSet;
use std::time::Instant;

use tercet_kafka::admin::{Alteration, Changes, DescribeConfigs, Resource, Setting};
use tercet_kafka::cluster::{Broker, Metadata};
use tercet_kafka::coordinator::InLog;
use tercet_kafka::host::in_log;
use tercet_kafka::{Code, Refusal};
use tercet_streams::{
    Action, Catalog, ConsumerName, GroupInfo, Name, Operation, QueueInfo, QueueSettings,
    SettingsReach, TopicInfo,
};

use super::topics::{TopicAndNodes, without_repetitions};
use crate::kafka::errors::refusal_of;
use crate::kafka::{Client, no_such_partition};
use crate::security::{Right, Scope};
use crate::service::groups::rights_of;
use crate::service::topics::settings::{ClusterFacts, DescribedBroker, StoredSettings, group};

/// The most resources whose settings one request asks for.
pub(in crate::kafka) const RESOURCES_MAX: usize = 10_000;

/// A group with its stored settings.
struct ConfiguredGroup {
    name: ConsumerName,
    stored: StoredSettings,
}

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
        let names_leader = false;
        let nodes = self.nodes(names_leader).await.map_err(refusal_of);
        let mut results = Vec::new();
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
                if !with_synonyms {
                    for setting in found {
                        setting.synonyms = Vec::new();
                    }
                }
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
        // The caller has waited for the read barrier already.
        let is_linearizable = false;
        let find = async |name: Name| {
            let found = self.node().inspect(is_linearizable, self.deadline(), move |catalog| {
                catalog.topic(name.as_str())
            });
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
                let stored = find(Name::default_stream()).await?.map(|topic| topic.settings);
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
                let found = self.settings_of_group(&resource.name).await?;
                Ok(group::describe(&found.stored))
            }
            _ => Err(no_settings()),
        }
    }

    /// Returns a group with its stored settings, if the client may use it. It need not exist.
    async fn settings_of_group(&self, name: &str) -> Result<ConfiguredGroup, Refusal> {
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
        Ok(ConfiguredGroup { name: group, stored: found.ok_or_else(forbidden)? })
    }

    /// Lists the brokers, the topics, and the groups with settings that the client may see.
    pub(in crate::kafka) async fn list_resources(
        &self,
        kinds: &[i8],
    ) -> Result<Vec<Resource>, Code> {
        self.allow(Right::Read, Scope::Any).map_err(|why| why.code)?;
        let rights = rights_of(&self.principal);
        let look = move |catalog: &Catalog| {
            // The catalog does not say what the members of a group read. So a group with members is
            // listed only for a client that may read all topics, which is the prefix "".
            let is_listed = |group: GroupInfo| {
                !group.settings.is_empty()
                    && SettingsReach::of(&group.settings).meets(&rights.prefixes)
                    && (group.members.is_none() || rights.may_read(""))
            };
            let mut found = Vec::new();
            for consumer in catalog.consumers() {
                if consumer.group().is_some_and(is_listed)
                    && in_log(Some(consumer), &rights) == InLog::Visible
                {
                    found.push(Resource { kind: Resource::GROUP, name: consumer.name.to_string() });
                }
            }
            for topic in catalog.topics() {
                if rights.may_read(topic.name.as_str()) {
                    found.push(Resource { kind: Resource::TOPIC, name: topic.name.to_string() });
                }
            }
            found
        };
        let is_linearizable = true;
        let found = self.node().scan(is_linearizable, self.deadline(), look).await;
        let found = found.map_err(|_| Code::RequestTimedOut)?;
        let leaves_out_down = true;
        let nodes = self.nodes(leaves_out_down).await.map_err(|_| Code::RequestTimedOut)?;
        let brokers = nodes
            .brokers
            .iter()
            .map(|broker| Resource { kind: Resource::BROKER, name: broker.id.to_string() });
        let kinds = BTreeSet::from_iter(kinds);
        let is_wanted = |resource: &Resource| kinds.is_empty() || kinds.contains(&resource.kind);
        Ok(brokers.chain(found).filter(is_wanted).collect())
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
        let own = nodes.brokers.iter().find(|broker| broker.id == i32::from(self.broker_id()));
        let Some(Broker { host, port, .. }) = own else { return String::new() };
        if host.contains(':') {
            format!("{name}://[{host}]:{port}")
        } else {
            format!("{name}://{host}:{port}")
        }
    }

    pub(in crate::kafka) async fn alter_configs(
        &self,
        changes: Changes<Alteration>,
    ) -> Vec<(Resource, Result<(), Refusal>)> {
        let deadline = self.deadline();
        let mut results = Vec::new();
        for (resource, change) in
            without_repetitions(changes.each, |change| change.resource.clone())
        {
            let altered = match change {
                Ok(change) => self.alter(&change, changes.validate_only, deadline).await,
                Err(refusal) => Err(refusal),
            };
            results.push((resource, altered));
        }
        results
    }

    async fn alter(
        &self,
        change: &Alteration,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let Alteration { resource, edits, .. } = change;
        if BTreeSet::from_iter(edits.iter().map(|edit| &edit.name)).len() < edits.len() {
            return Err(Code::InvalidRequest.because("a setting is named twice: name each once"));
        }
        let operations = match resource.kind {
            Resource::TOPIC => self.plan_for_topic(change, deadline).await?,
            Resource::BROKER => self.plan_for_broker(change)?,
            Resource::GROUP => self.plan_for_group(change).await?,
            _ => return Err(no_settings()),
        };
        if validate_only || operations.is_empty() {
            return Ok(());
        }
        self.change(operations, deadline).await.map(drop)
    }

    async fn plan_for_topic(
        &self,
        change: &Alteration,
        deadline: Instant,
    ) -> Result<Vec<Operation>, Refusal> {
        let Alteration { resource, edits, is_incremental } = change;
        let name = self.stream(Right::Operate, &resource.name, 0)?;
        let TopicAndNodes { topic, nodes } = self.look_up(&name, deadline).await?;
        let TopicInfo { retention, settings, .. } = topic.ok_or_else(no_such_partition)?;
        let facts = self.facts(&nodes);
        let plan = facts.plan(edits, retention, &settings, !is_incremental)?;
        self.warn_of(&name, facts, &plan);
        // `default` refuses this action, and with it the whole request.
        let mut operations = vec![Operation::new(name.clone(), Action::Configure(plan.limits))];
        if let Some(store) = plan.store() {
            operations.push(Operation::new(name, store));
        }
        Ok(operations)
    }

    fn plan_for_broker(&self, change: &Alteration) -> Result<Vec<Operation>, Refusal> {
        self.allow(Right::Operate, Scope::Cluster)?;
        let broker = self.broker_of(&change.resource)?;
        match ClusterFacts::plan_of_broker(broker, &change.edits, !change.is_incremental)? {
            Some(action) => Ok(vec![Operation::new(Name::default_stream(), action)]),
            None => Ok(Vec::new()),
        }
    }

    async fn plan_for_group(&self, change: &Alteration) -> Result<Vec<Operation>, Refusal> {
        let catalog = self.inspect(Catalog::clone).await.map_err(refusal_of)?;
        let ConfiguredGroup { name, stored } =
            self.settings_of_group(&change.resource.name).await?;
        self.own_group(name.as_str())?;
        let queue = catalog.queue(name.as_str());
        let mut changes = group::plan(&change.edits, !change.is_incremental)?;
        let reach = self.context.change_of_reach(&stored);
        changes.push(reach.map_err(|why| Code::GroupAuthorizationFailed.because(why.message))?);
        self.allow_queue_change(queue)?;
        let dead_letters = changes.iter().find(|(name, _)| name == QueueSettings::DEAD_LETTERS);
        if let Some((_, Some(target))) = dead_letters
            && !target.is_empty()
        {
            self.check_dead_letters(target, queue)?;
        }
        Ok(vec![Operation::new(Name::default_stream(), Action::GroupSettings(name, changes))])
    }

    /// Checks that the client may send the dead letters of a queue to the topic `target`.
    fn check_dead_letters(
        &self,
        target: &str,
        queue: Option<QueueInfo<'_>>,
    ) -> Result<(), Refusal> {
        // The node appends there on its own, and creates the topic.
        let may_create = self.stream(Right::Operate, target, 0);
        let may_append = self.stream(Right::Append, target, 0);
        may_create.and(may_append)?;
        if queue.is_some_and(|queue| queue.topics().contains(target)) {
            let why = format!("dead letters in {target} would be jobs again: name another topic");
            return Err(Code::InvalidConfig.because(why));
        }
        Ok(())
    }
}
