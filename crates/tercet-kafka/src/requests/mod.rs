//! The table of all requests. Each has a row here, and a file with three items:
//! - `CODES`: the errors that clients expect in its response;
//! - `decode`, which may leave the last fields of a request unread;
//! - `encode`, which takes the fields of its response.
//!
//! CONTRIBUTING.md says how to add one.

#[macro_use]
mod table;

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod alter_configs;
pub mod alter_share_group_offsets;
pub mod api_versions;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_share_group_offsets;
pub mod delete_topics;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod elect_leaders;
pub mod end_txn;
pub mod fetch;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod produce;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod security;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod sync_group;
pub mod txn_offset_commit;

use tercet_streams::{Isolation, ProducerEpoch};

use self::security::{
    alter_client_quotas, alter_user_scram_credentials, create_acls, delete_acls, describe_acls,
    describe_client_quotas, describe_user_scram_credentials,
};
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, TopicRef};
use crate::{TopicIds, admin, cluster, data, groups, shares, transactions};

/// Stands for the first flexible version of a request that has none.
const NEVER: i16 = i16::MAX;

// Name = key, versions, first flexible version, file
//     => [fields of the request] -> (fields of the response);
requests! {
    Produce = 0, 0..=13, 9, produce
        => [(data::Produce)] -> (topics: ByPartition<Result<data::Produced, Refusal>, TopicRef>);
    Fetch = 1, 4..=18, 12, fetch
        => [(data::Fetch)] -> (result: Result<(i32, data::Answers), Code>);
    ListOffsets = 2, 0..=11, 6, list_offsets
        => [(Isolation, ByPartition<data::Seek>)] -> (topics: ByPartition<Result<data::FoundOffset, Refusal>>);
    Metadata = 3, 0..=13, 9, metadata
        => [(cluster::MetadataRequest)] -> (metadata: cluster::Metadata);
    OffsetCommit = 8, 1..=10, 8, offset_commit
        => [(groups::Membership, ByPartition<groups::CommittedOffset, TopicRef>)]
        -> (topics: ByPartition<Code, TopicRef>);
    OffsetFetch = 9, 1..=10, 6, offset_fetch
        => [(offset_fetch::WantedOffsets, bool)] -> (groups: Vec<groups::Offsets>);
    FindCoordinator = 10, 0..=6, 3, find_coordinator
        => [(cluster::FindCoordinator)] -> (keys: Vec<String>, result: Result<cluster::Broker, Refusal>);
    JoinGroup = 11, 0..=9, 6, join_group
        => [(groups::Join)] -> (result: Result<groups::Joined, groups::NotJoined>);
    Heartbeat = 12, 0..=4, 4, heartbeat
        => [(groups::Membership)] -> (code: Code);
    LeaveGroup = 13, 0..=5, 4, leave_group
        => [(String, Vec<groups::MemberId>)] -> (result: Result<Vec<(groups::MemberId, Code)>, Code>);
    SyncGroup = 14, 0..=5, 4, sync_group
        => [(groups::SyncRequest)] -> (result: Result<groups::SyncResponse, Code>);
    DescribeGroups = 15, 0..=6, 5, describe_groups
        => [{ names: Vec<String>, with_operations: bool }] -> (groups: Vec<(String, Result<groups::GroupDescription, Code>)>);
    ListGroups = 16, 0..=5, 3, list_groups
        => [(groups::GroupFilter)] -> (result: Result<Vec<groups::ListedGroup>, Code>);
    SaslHandshake = 17, 0..=1, NEVER, sasl_handshake
        => [(String)] -> (code: Code);
    ApiVersions = 18, 0..=5, 3, api_versions
        => [{ software: String, cluster: Option<String> }] -> (code: Code, cluster_version: u32);
    CreateTopics = 19, 0..=7, 5, create_topics
        => [(admin::Changes<admin::NewTopic>)] -> (results: Vec<(String, Result<admin::Created, Refusal>)>);
    DeleteTopics = 20, 0..=6, 4, delete_topics
        => [(Vec<admin::Deletion>)] -> (results: Vec<(admin::Deletion, Result<(), Refusal>)>);
    DeleteRecords = 21, 0..=2, 2, delete_records
        => [(ByPartition<i64>)] -> (topics: ByPartition<Result<u64, Refusal>>);
    InitProducerId = 22, 0..=5, 2, init_producer_id
        => [(transactions::Init)] -> (result: Result<ProducerEpoch, Code>);
    AddPartitionsToTxn = 24, 0..=3, 3, add_partitions_to_txn
        => [(transactions::Transactor, ByPartition<()>)] -> (topics: ByPartition<Code>);
    AddOffsetsToTxn = 25, 0..=4, 3, add_offsets_to_txn
        => [(transactions::Transactor, String)] -> (code: Code);
    EndTxn = 26, 0..=5, 3, end_txn
        => [(transactions::Transactor, bool)] -> (result: Result<Option<ProducerEpoch>, Code>);
    TxnOffsetCommit = 28, 0..=6, 3, txn_offset_commit
        => [(transactions::Transactor, groups::Membership, ByPartition<groups::CommittedOffset, TopicRef>)]
        -> (topics: ByPartition<Code, TopicRef>);
    DescribeAcls = 29, 0..=3, 2, describe_acls
        => [];
    CreateAcls = 30, 0..=3, 2, create_acls
        => [(usize)] -> (count: usize);
    DeleteAcls = 31, 0..=3, 2, delete_acls
        => [(usize)] -> (count: usize);
    DescribeConfigs = 32, 0..=4, 4, describe_configs
        => [(admin::DescribeConfigs)] -> (results: Vec<(admin::Resource, Result<Vec<admin::Setting>, Refusal>)>);
    AlterConfigs = 33, 0..=2, 2, alter_configs
        => [(admin::Changes<admin::Alteration>)] -> (results: Vec<(admin::Resource, Result<(), Refusal>)>);
    DescribeLogDirs = 35, 0..=5, 2, describe_log_dirs
        => [(Option<ByPartition<()>>)] -> (result: Result<admin::LogDir, Code>);
    SaslAuthenticate = 36, 0..=2, 2, sasl_authenticate
        => [(cluster::Login)] -> (result: Result<(), Refusal>);
    CreatePartitions = 37, 0..=3, 2, create_partitions
        => [(admin::Changes<admin::NewPartitions>)] -> (results: Vec<(String, Result<(), Refusal>)>);
    DeleteGroups = 42, 0..=3, 2, delete_groups
        => [(Vec<String>)] -> (results: Vec<(String, Code)>);
    ElectLeaders = 43, 0..=2, 2, elect_leaders
        => [(Option<ByPartition<()>>)] -> (code: Code, topics: ByPartition<Refusal>);
    IncrementalAlterConfigs = 44, 0..=1, 1, incremental_alter_configs;
    ListPartitionReassignments = 46, 0..=0, 0, list_partition_reassignments
        => [] -> (result: Result<(), Refusal>);
    OffsetDelete = 47, 0..=0, NEVER, offset_delete
        => [(String, ByPartition<()>)] -> (result: Result<ByPartition<Code>, Code>);
    DescribeClientQuotas = 48, 0..=1, 1, describe_client_quotas
        => [];
    AlterClientQuotas = 49, 0..=1, 1, alter_client_quotas
        => [(Vec<security::Entity>)] -> (entities: Vec<security::Entity>);
    DescribeUserScramCredentials = 50, 0..=0, 0, describe_user_scram_credentials
        => [(Vec<String>)] -> (users: Vec<String>);
    AlterUserScramCredentials = 51, 0..=0, 0, alter_user_scram_credentials
        => [(Vec<String>)] -> (users: Vec<String>);
    DescribeQuorum = 55, 0..=2, 0, describe_quorum
        => [(ByPartition<()>)]
        -> (topics: ByPartition<Result<describe_quorum::Quorum, Refusal>>, nodes: Vec<cluster::Broker>);
    DescribeCluster = 60, 0..=2, 0, describe_cluster
        => [(cluster::DescribeCluster)] -> (result: Result<cluster::Metadata, Refusal>);
    DescribeProducers = 61, 0..=0, 0, describe_producers
        => [(ByPartition<()>)] -> (described: describe_producers::DescribedProducers);
    DescribeTransactions = 65, 0..=0, 0, describe_transactions
        => [(Vec<String>)] -> (results: Vec<(String, Result<transactions::TransactionDescription, Code>)>);
    ListTransactions = 66, 0..=2, 0, list_transactions
        => [(transactions::TransactionFilter)] -> (result: Result<transactions::ListedTransactions, Code>);
    ConsumerGroupHeartbeat = 68, 0..=1, 0, consumer_group_heartbeat
        => [(groups::ConsumerHeartbeat)] -> (ids: TopicIds, result: Result<groups::Assigned, Refusal>);
    ConsumerGroupDescribe = 69, 0..=1, 0, consumer_group_describe
        => [{ names: Vec<String>, with_operations: bool }]
        -> (ids: TopicIds, groups: consumer_group_describe::DescribedConsumerGroups);
    ListConfigResources = 74, 0..=1, 0, list_config_resources
        => [(Vec<i8>)] -> (result: Result<Vec<admin::Resource>, Code>);
    DescribeTopicPartitions = 75, 0..=0, 0, describe_topic_partitions
        => [(Vec<String>, describe_topic_partitions::PartitionPage)]
        -> (metadata: cluster::Metadata, page: describe_topic_partitions::PartitionPage);
    ShareGroupHeartbeat = 76, 1..=1, 0, share_group_heartbeat
        => [(groups::ConsumerHeartbeat)] -> (ids: TopicIds, result: Result<groups::Assigned, Refusal>);
    ShareGroupDescribe = 77, 1..=1, 0, share_group_describe
        => [{ names: Vec<String>, with_operations: bool }]
        -> (ids: TopicIds, groups: consumer_group_describe::DescribedConsumerGroups);
    ShareFetch = 78, 1..=2, 0, share_fetch
        => [(shares::ShareRequest)] -> (result: Result<shares::ShareResponse, Refusal>);
    ShareAcknowledge = 79, 1..=2, 0, share_acknowledge
        => [(shares::ShareRequest)] -> (result: Result<shares::ShareResponse, Refusal>);
    DescribeShareGroupOffsets = 90, 0..=1, 0, describe_share_group_offsets
        => [(describe_share_group_offsets::WantedShareOffsets)] -> (groups: describe_share_group_offsets::DescribedShareOffsets);
    AlterShareGroupOffsets = 91, 0..=0, 0, alter_share_group_offsets
        => [(String, ByPartition<i64>)] -> (result: Result<describe_share_group_offsets::Results<()>, Refusal>);
    DeleteShareGroupOffsets = 92, 0..=0, 0, delete_share_group_offsets
        => [(String, Vec<String>)] -> (result: Result<delete_share_group_offsets::Deleted, Refusal>);
}

/// The features of Kafka that Tercet lacks: what to do instead, and the keys and names of their
/// requests.
pub(crate) const LACKING: &[(&str, &[(i16, &str)])] = &[
    (
        "no transaction can hang in one partition: see and abort them with tercet transactions",
        &[(27, "WriteTxnMarkers")],
    ),
    (
        "there are no delegation tokens: make a token with tercet token",
        &[
            (38, "CreateDelegationToken"),
            (39, "RenewDelegationToken"),
            (40, "ExpireDelegationToken"),
            (41, "DescribeDelegationToken"),
        ],
    ),
    (
        "Kafka Streams must assign its own tasks: set group.protocol=classic",
        &[(88, "StreamsGroupHeartbeat"), (89, "StreamsGroupDescribe")],
    ),
    (
        "each node holds all partitions in one directory: see tercet members and tercet status",
        &[(34, "AlterReplicaLogDirs"), (45, "AlterPartitionReassignments")],
    ),
    (
        "the cluster is managed with its own commands: see tercet members and tercet upgrade",
        &[
            (57, "UpdateFeatures"),
            (64, "UnregisterBroker"),
            (80, "AddRaftVoter"),
            (81, "RemoveRaftVoter"),
        ],
    ),
    (
        "metrics of clients are not collected: set enable.metrics.push=false",
        &[(71, "GetTelemetrySubscriptions"), (72, "PushTelemetry")],
    ),
    ("docs/reference/kafka.md lists the requests that are", &[(23, "OffsetForLeaderEpoch")]),
];
