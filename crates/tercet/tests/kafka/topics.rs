//! Topics and their settings on the port for Kafka's clients. Another codec makes the requests, in the latest
//! versions that the nodes offer.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{self as k, BrokerId};
use tercet_kafka::admin::{Resource, SettingEdit, SettingSource};
use tercet_kafka::{Api, Code};
use tercet_testkit::Cluster;
use tercet_testkit::kafka::{Connection, Request, new_topic, text};

use super::frames::start_empty;
use crate::{await_logged, on_three, on_three_with};

/// Settings by name, each with its value and its source.
type Settings = BTreeMap<String, (String, i8)>;

const OF_TOPIC: i8 = 1;
const DEFAULT: i8 = 5;

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn named(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(text(name)))
}

/// A connection to a follower, which must forward each change.
struct Admin {
    node: usize,
    connection: Connection,
}

impl Admin {
    fn start(cluster: &mut Cluster) -> anyhow::Result<Self> {
        let (leader, addresses) = start_empty(cluster)?;
        let node = leader % 3 + 1;
        Ok(Self { node, connection: Connection::open(&addresses[node - 1])? })
    }

    /// Opens a further connection to the same node.
    fn another(&self) -> anyhow::Result<Self> {
        Ok(Self { node: self.node, connection: self.connection.another()? })
    }

    fn ask<R: Request>(&mut self, request: &R) -> anyhow::Result<R::Response> {
        let offered = Api::ALL.into_iter().find(|(api, _)| *api as i16 == R::KEY);
        let (_, versions) = offered.context("it is offered")?;
        self.connection.ask(*versions.end(), request)
    }

    fn create(
        &mut self,
        topics: &[CreatableTopic],
        validate_only: bool,
    ) -> anyhow::Result<CreatableTopicResult> {
        let request = k::CreateTopicsRequest::default()
            .with_topics(topics.into())
            .with_validate_only(validate_only);
        let mut results = self.ask(&request)?.topics;
        ensure!(results.len() == 1, "{results:?}");
        Ok(results.remove(0))
    }

    fn topic(
        &mut self,
        topic: MetadataRequestTopic,
        creates: bool,
    ) -> anyhow::Result<MetadataResponseTopic> {
        let request = (k::MetadataRequest::default().with_topics(Some(vec![topic])))
            .with_allow_auto_topic_creation(creates)
            .with_include_topic_authorized_operations(true);
        Ok(self.ask(&request)?.topics.remove(0))
    }

    fn grow(&mut self, name: &str, count: i32, chosen: &[&[i32]]) -> anyhow::Result<i16> {
        let chosen = chosen
            .iter()
            .map(|ids| CreatePartitionsAssignment::default().with_broker_ids(brokers(ids)));
        let topic = CreatePartitionsTopic::default()
            .with_name(text(name))
            .with_count(count)
            .with_assignments(Some(chosen.collect()));
        Ok(self.ask(&k::CreatePartitionsRequest::default().with_topics(vec![topic]))?.results[0]
            .error_code)
    }

    fn settings(&mut self, kind: i8, name: &str) -> anyhow::Result<Result<Settings, i16>> {
        let resource = (k::describe_configs_request::DescribeConfigsResource::default())
            .with_resource_type(kind)
            .with_resource_name(text(name));
        let found = self
            .ask(&k::DescribeConfigsRequest::default().with_resources(vec![resource]))?
            .results
            .remove(0);
        let all = found.configs.into_iter().map(|it| {
            (it.name.to_string(), (it.value.unwrap_or_default().to_string(), it.config_source))
        });
        Ok(if found.error_code == 0 { Ok(all.collect()) } else { Err(found.error_code) })
    }

    /// Checks that exactly these settings of a topic are set, in the order of their names.
    fn has_set(&mut self, topic: &str, expected: &[(&str, &str)]) -> anyhow::Result<()> {
        let all = self.settings(Resource::TOPIC, topic)?.ok().context("it is described")?;
        let set = all.iter().filter(|(_, it)| it.1 == OF_TOPIC).map(|(name, it)| (&**name, &*it.0));
        ensure!(set.clone().eq(expected.iter().copied()), "{:?}", Vec::from_iter(set));
        Ok(())
    }

    fn alter(
        &mut self,
        (kind, name): (i8, &str),
        edits: &[(&str, i8, &str)],
        validate_only: bool,
    ) -> anyhow::Result<i16> {
        use k::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let edit = |(name, operation, value): &(&str, i8, &str)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(*operation)
                .with_value(Some(text(value)))
        };
        let resource = (AlterConfigsResource::default().with_resource_type(kind))
            .with_resource_name(text(name))
            .with_configs(edits.iter().map(edit).collect());
        let request = k::IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(validate_only);
        Ok(self.ask(&request)?.responses[0].error_code)
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_topic_that_is_created_again_has_another_id() {
    on_three("a_topic_that_is_created_again_has_another_id", 1, |cluster, _| {
        let mut admin = Admin::start(cluster)?;
        let id = admin.create(&[new_topic("t", 3, &[])], false)?.topic_id;
        let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
        let found = admin.topic(by_id.clone(), true)?;
        ensure!(found.name == Some(text("t")) && found.partitions.len() == 3, "{found:?}");
        ensure!(found == admin.topic(named("t"), false)? && !id.is_nil());
        ensure!(found.topic_authorized_operations == 0b1101_1111_1000, "{found:?}");

        let delete = |topic| k::DeleteTopicsRequest::default().with_topics(vec![topic]);
        let of_id = DeleteTopicState::default().with_topic_id(id);
        let both = admin.ask(&delete(of_id.clone().with_name(Some(text("t")))))?;
        ensure!(both.responses[0].error_code == Code::InvalidRequest as i16);
        let deleted = admin.ask(&delete(of_id.clone()))?.responses.remove(0);
        ensure!((deleted.error_code, deleted.name) == (0, Some(text("t"))));

        let again = admin.topic(named("t"), true)?;
        ensure!(again.partitions.len() == 1 && again.topic_id != id, "{again:?}");
        ensure!(admin.topic(by_id, true)?.error_code == Code::UnknownTopicId as i16);
        ensure!(admin.ask(&delete(of_id))?.responses[0].error_code == Code::UnknownTopicId as i16);
        let deleted = admin.ask(&delete(DeleteTopicState::default().with_name(Some(text("t")))))?;
        ensure!(deleted.responses[0].topic_id == again.topic_id, "{deleted:?}");
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn of_clients_that_create_one_topic_at_once_the_others_hear_that_it_exists() {
    let name = "of_clients_that_create_one_topic_at_once_the_others_hear_that_it_exists";
    on_three(name, 1, |cluster, _| {
        let first = Admin::start(cluster)?;
        let mut admins = (0..8).map(|_| first.another()).collect::<anyhow::Result<Vec<_>>>()?;
        for name in (0..10).map(|number| format!("t{number}")) {
            let topic = [new_topic(&name, 3, &[])];
            let results: anyhow::Result<Vec<_>> = std::thread::scope(|scope| {
                let threads = admins.iter_mut().map(|it| scope.spawn(|| it.create(&topic, false)));
                Vec::from_iter(threads).into_iter().map(|it| it.join().unwrap()).collect()
            });
            let (results, why) = (results?, format!("the topic {name} exists already"));
            let exists = |it: &&CreatableTopicResult| {
                it.error_code == Code::TopicAlreadyExists as i16
                    && it.error_message == Some(text(&why))
            };
            ensure!(results.iter().filter(exists).count() == 7, "{results:?}");
            ensure!(results.iter().any(|it| it.error_code == 0), "{results:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn new_topics_and_partitions_are_checked_as_in_kafka() {
    on_three("new_topics_and_partitions_are_checked_as_in_kafka", 1, |cluster, _| {
        let mut admin = Admin::start(cluster)?;
        let assigned = |partitions, chosen: &[(i32, &[i32])]| {
            let assign = |(number, ids): &(i32, &[i32])| {
                CreatableReplicaAssignment::default()
                    .with_partition_index(*number)
                    .with_broker_ids(brokers(ids))
            };
            vec![
                new_topic("t", partitions, &[])
                    .with_assignments(chosen.iter().map(assign).collect()),
            ]
        };
        for (topics, code) in [
            (vec![new_topic("t", 1, &[]); 2], Code::InvalidRequest),
            (vec![new_topic("t/u", 1, &[])], Code::InvalidTopic),
            (vec![new_topic("t", 0, &[])], Code::InvalidPartitions),
            (
                vec![new_topic("t", 1, &[]).with_replication_factor(4)],
                Code::InvalidReplicationFactor,
            ),
            (vec![new_topic("t", 1, &[("segment.size", "1")])], Code::InvalidConfig),
            (vec![new_topic("default", 0, &[("segment.size", "1")])], Code::TopicAlreadyExists),
            (assigned(1, &[(0, &[1])]), Code::InvalidRequest),
            (assigned(-1, &[(1, &[1])]), Code::InvalidReplicaAssignment),
            (assigned(-1, &[(0, &[1]), (0, &[1])]), Code::InvalidReplicaAssignment),
            (assigned(-1, &[(0, &[])]), Code::InvalidReplicaAssignment),
            (assigned(-1, &[(0, &[1, 1])]), Code::InvalidReplicaAssignment),
            (assigned(-1, &[(0, &[9])]), Code::InvalidReplicaAssignment),
            (assigned(-1, &[(0, &[1]), (1, &[1, 2])]), Code::InvalidReplicaAssignment),
        ] {
            let result = admin.create(&topics, false)?;
            ensure!(result.error_code == code as i16, "{topics:?}: {result:?}");
        }
        let valid = assigned(-1, &[(1, &[3, 1]), (0, &[1, 2])]);
        for validate_only in [true, false] {
            ensure!(
                admin.topic(named("t"), false)?.error_code == Code::UnknownTopicOrPartition as i16
            );
            let result = admin.create(&valid, validate_only)?;
            ensure!(
                (result.error_code, result.num_partitions, result.replication_factor) == (0, 2, 3)
            );
        }
        for (name, count, chosen, code) in [
            ("u", 0, &[][..], Code::UnknownTopicOrPartition),
            ("t", 2, &[], Code::InvalidPartitions),
            ("t", 4, &[&[1][..]], Code::InvalidReplicaAssignment),
            ("t", 3, &[&[9]], Code::InvalidReplicaAssignment),
            ("t", 3, &[&[2, 3]], Code::None),
        ] {
            ensure!(admin.grow(name, count, chosen)? == code as i16, "{name} {count} {chosen:?}");
        }
        let replicas =
            admin.topic(named("t"), false)?.partitions.into_iter().map(|it| it.replica_nodes);
        ensure!(replicas.eq([[1, 2, 3], [3, 1, 2], [2, 3, 1]].map(|ids| brokers(&ids))));
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn settings_are_stored_and_shown_again() {
    on_three("settings_are_stored_and_shown_again", 1, |cluster, _| {
        let (mut admin, topic) = (Admin::start(cluster)?, (Resource::TOPIC, "t"));
        let configs = [("retention.bytes", "0"), ("retention.ms", "-1"), ("segment.ms", "1000")];
        let created = admin.create(&[new_topic("t", 2, &configs)], false)?;
        let told = created.configs.iter().flatten().filter(|it| it.config_source == OF_TOPIC);
        ensure!(told.count() == 3, "{created:?}");
        admin.has_set("t", &configs)?;

        let edits = [
            ("retention.ms", SettingEdit::SET, "7200000"),
            ("retention.bytes", SettingEdit::DELETE, ""),
        ];
        ensure!(admin.alter(topic, &edits, true)? == 0);
        for (resource, edits, code) in [
            (
                topic,
                &[edits[0], ("cleanup.policy", SettingEdit::APPEND, "shred")][..],
                Code::InvalidConfig,
            ),
            (topic, &[edits[0], edits[0]], Code::InvalidRequest),
            ((Resource::TOPIC, "u"), &edits, Code::UnknownTopicOrPartition),
            (
                (Resource::BROKER, "1"),
                &[("num.partitions", SettingEdit::SET, "2")],
                Code::InvalidRequest,
            ),
        ] {
            ensure!(admin.alter(resource, edits, false)? == code as i16, "{edits:?}");
        }
        admin.has_set("t", &configs)?;
        ensure!(admin.alter(topic, &edits, false)? == 0);
        admin.has_set("t", &[("retention.ms", "7200000"), ("segment.ms", "1000")])?;
        let limits =
            cluster.run(cluster.client().stream("t:1").info())?.retention.unwrap_or_default();
        ensure!((limits.age_ms, limits.bytes) == (Some(7_200_000), None), "{limits:?}");

        // The older request gives all other settings their defaults.
        let config = k::alter_configs_request::AlterableConfig::default()
            .with_name(text("flush.ms"))
            .with_value(Some(text("9")));
        let resource = (k::alter_configs_request::AlterConfigsResource::default())
            .with_resource_type(Resource::TOPIC)
            .with_resource_name(text("t"))
            .with_configs(vec![config]);
        admin.ask(&k::AlterConfigsRequest::default().with_resources(vec![resource]))?;
        admin.has_set("t", &[("flush.ms", "9")])?;
        let all = admin.settings(Resource::TOPIC, "t")?.unwrap_or_default();
        ensure!(all["min.insync.replicas"] == ("2".to_owned(), DEFAULT));

        let (own, threads) = (admin.node.to_string(), [("num.io.threads", SettingEdit::SET, "5")]);
        ensure!(admin.alter((Resource::BROKER, &own), &threads, false)? == 0);
        ensure!(admin.alter((Resource::TOPIC, "default"), &edits, false)? != 0);
        let all = admin.settings(Resource::BROKER, &own)?.unwrap_or_default();
        ensure!(all["num.io.threads"] == ("5".to_owned(), SettingSource::Broker as i8));
        ensure!(all["advertised.listeners"].0.starts_with("CLIENT://127.0.0.1:"), "{all:?}");
        admin.has_set("default", &[])?;
        Ok(())
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn topics_that_are_created_by_use_have_the_defaults_of_the_node() {
    let name = "topics_that_are_created_by_use_have_the_defaults_of_the_node";
    on_three_with(
        name,
        1,
        &["--kafka-partitions=4", "--kafka-retention-size=1GiB"],
        |cluster, _| {
            let mut admin = Admin::start(cluster)?;
            ensure!(admin.topic(named("used"), true)?.partitions.len() == 4);
            admin.has_set("used", &[("retention.bytes", "1073741824")])?;
            ensure!(admin.create(&[new_topic("made", -1, &[])], false)?.num_partitions == 4);
            admin.has_set("made", &[])?;

            let own = admin.node.to_string();
            let all = admin.settings(Resource::BROKER, &own)?.unwrap_or_default();
            for (name, value) in [
                ("broker.id", &*own),
                ("num.partitions", "4"),
                ("log.retention.bytes", "1073741824"),
                ("default.replication.factor", "3"),
            ] {
                ensure!(all[name].0 == value, "{name} in {all:?}");
            }
            ensure!(admin.settings(Resource::BROKER, "9")? == Err(Code::InvalidRequest as i16));

            let internal = "__consumer_offsets";
            ensure!(
                admin.topic(named(internal), true)?.error_code
                    == Code::UnknownTopicOrPartition as i16
            );
            await_logged(cluster, admin.node, "there is no topic __consumer_offsets", 1)?;
            admin.create(&[new_topic(internal, 1, &[])], false)?;
            ensure!(admin.topic(named(internal), true)?.partitions.len() == 1);
            Ok(())
        },
    );
}

#[test]
#[ignore = "run by cargo xtask test"]
fn tools_learn_of_the_nodes_and_the_sizes() {
    on_three_with(
        "tools_learn_of_the_nodes_and_the_sizes",
        1,
        &["--kafka-auto-create-topics=false"],
        |cluster, _| {
            let mut admin = Admin::start(cluster)?;
            ensure!(
                admin.topic(named("t"), true)?.error_code == Code::UnknownTopicOrPartition as i16
            );
            admin.create(&[new_topic("t", 2, &[])], false)?;
            cluster.run(cluster.client().stream("t").append([vec![0; 5000]]))?;

            let request = k::DescribeClusterRequest::default()
                .with_include_cluster_authorized_operations(true);
            let nodes = admin.ask(&request)?;
            ensure!(
                nodes.brokers.iter().any(|it| it.broker_id == nodes.controller_id),
                "{nodes:?}"
            );
            ensure!(nodes.cluster_authorized_operations == 0b1_1111_1010_0000, "{nodes:?}");

            let topic = k::describe_log_dirs_request::DescribableLogDirTopic::default()
                .with_topic(text("t"))
                .with_partitions(vec![0, 1, 2]);
            let dirs =
                admin.ask(&k::DescribeLogDirsRequest::default().with_topics(Some(vec![topic])))?;
            let sizes = dirs.results[0]
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .map(|it| it.partition_size);
            ensure!(matches!(Vec::from_iter(sizes)[..], [5000..6000, 0]), "{dirs:?}");

            let topic = k::elect_leaders_request::TopicPartitions::default()
                .with_topic(text("t"))
                .with_partitions(vec![1, 2]);
            let elected = admin
                .ask(&k::ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])))?;
            let codes =
                elected.replica_election_results[0].partition_result.iter().map(|it| it.error_code);
            ensure!(
                codes.eq([Code::ElectionNotNeeded as i16, Code::UnknownTopicOrPartition as i16])
            );

            let cut = |(number, offset)| {
                k::delete_records_request::DeleteRecordsPartition::default()
                    .with_partition_index(number)
                    .with_offset(offset)
            };
            let topic = (k::delete_records_request::DeleteRecordsTopic::default()
                .with_name(text("t")))
            .with_partitions([(0, -1), (1, 1), (2, 0)].map(cut).into());
            let trimmed =
                admin.ask(&k::DeleteRecordsRequest::default().with_topics(vec![topic]))?;
            let results =
                trimmed.topics[0].partitions.iter().map(|it| (it.error_code, it.low_watermark));
            ensure!(results.eq([(0, 1), (1, -1), (3, -1)]), "{trimmed:?}");
            Ok(())
        },
    );
}
