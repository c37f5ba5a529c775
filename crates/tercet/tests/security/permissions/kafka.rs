//! The rows of Kafka's protocol.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tercet_kafka::admin::Resource;
use tercet_kafka::{Code, encode_batch};
use tercet_streams::StreamRecord;
use tercet_testkit::kafka::{Connection, Request, make, text};

use super::*;
use crate::support::operator::soon;

const REFUSALS: [Code; 4] = [
    Code::TopicAuthorizationFailed,
    Code::GroupAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
    Code::TransactionalIdAuthorizationFailed,
];

/// Makes the row of a request in a version.
macro_rules! row {
    ($version:literal, $allowed:expr, $($request:tt)*) => {
        row($version, $allowed, make!($($request)*))
    };
}

/// What a client needs to connect. Each request gets a connection of its own, because some end theirs.
pub(super) struct Login {
    pub(super) address: String,
    pub(super) authority: String,
    pub(super) token: String,
}

impl Login {
    fn connect(&self) -> anyhow::Result<Connection<StreamOwned<ClientConnection, TcpStream>>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.authority.as_bytes())?)?;
        let tls = ClientConfig::builder_with_provider(tercet_client::tls_provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let session = ClientConnection::new(Arc::new(tls), "localhost".try_into()?)?;
        let plain = soon(|| Connection::open(&self.address))?;
        let mut connection = plain.wrap(|socket| StreamOwned::new(session, socket));
        connection.ask(1, &make!(SaslHandshakeRequest { mechanism: text("PLAIN") }))?;
        let auth_bytes = format!("\0me\0{}", self.token).into();
        let answer = connection.ask(1, &make!(SaslAuthenticateRequest { auth_bytes }))?;
        ensure!(answer.error_code == 0, "{answer:?}");
        Ok(connection)
    }
}

fn row<R>(version: i16, allowed: &'static str, request: R) -> Row
where
    R: Request<Response: Debug> + Debug + 'static,
{
    let text = format!("{request:?}");
    let send = move |_: &Cluster, caller: &mut Caller| {
        let text = format!("{:?}", caller.kafka.connect()?.ask(version, &request)?);
        let has = |code: &Code| text.contains(&format!("error_code: {},", *code as i16));
        Ok(Answer { is_refused: REFUSALS.iter().any(has), text })
    };
    Row { name: format!("Kafka's request {}", R::KEY), allowed, text, send: Box::new(send) }
}

pub(super) fn offered(caller: &mut Caller) -> anyhow::Result<BTreeSet<String>> {
    let versions = caller.kafka.connect()?.ask(0, &make!(ApiVersionsRequest {}))?;
    Ok(versions.api_keys.iter().map(|api| format!("Kafka's request {}", api.api_key)).collect())
}

pub(super) fn rows() -> Vec<Row> {
    let all = [
        of_cluster(),
        of_topics(),
        of_groups(),
        of_share_groups(),
        of_transactions(),
        of_settings(),
    ];
    all.into_iter().flatten().collect()
}

/// Tercet has no ACLs, quotas or passwords, and tells everybody so.
#[rustfmt::skip]
fn of_cluster() -> Vec<Row> {
    let partition = make!(describe_quorum_request::PartitionData {});
    let quorum = make!(describe_quorum_request::TopicData { topic_name: text("__cluster_metadata"), partitions: vec![partition] });
    vec![
        row!(0, ANYONE, ApiVersionsRequest {}),
        row!(1, ANYONE, SaslHandshakeRequest { mechanism: text("PLAIN") }),
        row!(1, ANYONE, SaslAuthenticateRequest { auth_bytes: "\0me\0no".into() }),
        row!(0, ANYONE, DescribeClusterRequest {}),
        row!(3, ANYONE, FindCoordinatorRequest { key: text("g") }),
        row!(0, READ_ALL, DescribeQuorumRequest { topics: vec![quorum] }),
        row!(2, ANYONE, DescribeLogDirsRequest { topics: None }),
        row!(3, READ_SOME, DescribeLogDirsRequest { topics: None }),
        row!(1, OPERATE, ElectLeadersRequest { topic_partitions: None }),
        row!(0, READ_SOME, ListPartitionReassignmentsRequest {}),
        row!(1, ANYONE, DescribeAclsRequest {}),
        row!(1, ANYONE, CreateAclsRequest {}),
        row!(1, ANYONE, DeleteAclsRequest {}),
        row!(0, ANYONE, DescribeClientQuotasRequest {}),
        row!(0, ANYONE, AlterClientQuotasRequest {}),
        row!(0, ANYONE, DescribeUserScramCredentialsRequest {}),
        row!(0, ANYONE, AlterUserScramCredentialsRequest {}),
    ]
}

#[rustfmt::skip]
fn of_topics() -> Vec<Row> {
    let mut batch = Vec::new();
    encode_batch(&mut batch, &[StreamRecord { seq: 1, time_ms: 1, value: Some("1".into()), key: None, headers: Vec::new() }]);
    let records = make!(produce_request::PartitionProduceData { records: Some(batch.into()) });
    let produce = make!(produce_request::TopicProduceData { name: text("a.t"), partition_data: vec![records] });
    let first = make!(fetch_request::FetchPartition { partition_max_bytes: 1000 });
    let fetch = make!(fetch_request::FetchTopic { topic: text("a.t"), partitions: vec![first] });
    let end = make!(list_offsets_request::ListOffsetsPartition { timestamp: -1 });
    let seek = make!(list_offsets_request::ListOffsetsTopic { name: text("a.t"), partitions: vec![end] });
    let named = |name| Some(vec![make!(metadata_request::MetadataRequestTopic { name: Some(text(name)) })]);
    let described = make!(describe_topic_partitions_request::TopicRequest { name: text("a.t") });
    let new = make!(create_topics_request::CreatableTopic { name: text("a.t2"), num_partitions: 1, replication_factor: -1 });
    let wider = make!(create_partitions_request::CreatePartitionsTopic { name: text("a.t2"), count: 2, assignments: None });
    let nothing = make!(delete_records_request::DeleteRecordsPartition {});
    let trim = make!(delete_records_request::DeleteRecordsTopic { name: text("a.t"), partitions: vec![nothing] });
    let producers = make!(describe_producers_request::TopicRequest { name: text("a.t"), partition_indexes: vec![0] });
    vec![
        row!(8, APPEND_TOPIC, ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![produce] }),
        row!(11, READ_TOPIC, FetchRequest { topics: vec![fetch] }),
        row!(5, READ_TOPIC, ListOffsetsRequest { replica_id: (-1).into(), topics: vec![seek] }),
        row!(9, ANYONE, MetadataRequest { topics: None }),
        row!(9, USE_TOPIC, MetadataRequest { topics: named("a.t") }),
        // It creates the topic only for those who may append.
        row!(9, USE_TOPIC, MetadataRequest { topics: named("a.t3"), allow_auto_topic_creation: true }),
        row!(0, USE_TOPIC, DescribeTopicPartitionsRequest { topics: vec![described] }),
        row!(0, READ_TOPIC, DescribeProducersRequest { topics: vec![producers] }),
        row!(5, OPERATE_TOPIC, CreateTopicsRequest { topics: vec![new] }),
        row!(2, OPERATE_TOPIC, CreatePartitionsRequest { topics: vec![wider] }),
        row!(1, OPERATE_TOPIC, DeleteRecordsRequest { topics: vec![trim] }),
        row!(4, OPERATE_TOPIC, DeleteTopicsRequest { topic_names: vec![text("a.t2")] }),
    ]
}

#[rustfmt::skip]
fn of_groups() -> Vec<Row> {
    let offset = make!(offset_commit_request::OffsetCommitRequestPartition { committed_offset: 1 });
    let commit = make!(offset_commit_request::OffsetCommitRequestTopic { name: text("a.t"), partitions: vec![offset] });
    let wanted = make!(offset_fetch_request::OffsetFetchRequestTopic { name: text("a.t"), partition_indexes: vec![0] });
    let partition = make!(offset_delete_request::OffsetDeleteRequestPartition {});
    let deleted = make!(offset_delete_request::OffsetDeleteRequestTopic { name: text("a.t"), partitions: vec![partition] });
    let protocol = make!(join_group_request::JoinGroupRequestProtocol { name: text("range") });
    vec![
        row!(7, USE_GROUP, OffsetCommitRequest { group_id: text("g"), topics: vec![commit] }),
        row!(5, READ_TOPIC, OffsetFetchRequest { group_id: text("g"), topics: Some(vec![wanted]) }),
        row!(5, READ_SOME, OffsetFetchRequest { group_id: text("g"), topics: None }),
        row!(3, READ_SOME, ListGroupsRequest {}),
        row!(4, READ_SOME, DescribeGroupsRequest { groups: vec![text("unknown")] }),
        row!(0, READ_SOME, ConsumerGroupDescribeRequest { group_ids: vec![text("unknown")] }),
        row!(0, USE_GROUP, OffsetDeleteRequest { group_id: text("g"), topics: vec![deleted] }),
        row!(1, USE_GROUP, DeleteGroupsRequest { groups_names: vec![text("g")] }),
        row!(5, USE_GROUP, JoinGroupRequest {
            group_id: text("g"), session_timeout_ms: 10_000, protocol_type: text("other"), protocols: vec![protocol]
        }),
        row!(3, USE_GROUP, SyncGroupRequest { group_id: text("g"), member_id: text("x") }),
        row!(3, USE_GROUP, HeartbeatRequest { group_id: text("g"), member_id: text("x") }),
        row!(2, USE_GROUP, LeaveGroupRequest { group_id: text("g"), member_id: text("x") }),
        row!(1, USE_GROUP, ConsumerGroupHeartbeatRequest {
            group_id: text("q-group"), member_id: text("x"), rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec![text("a.t")]), topic_partitions: Some(Vec::new())
        }),
    ]
}

/// An operator has created the queue `q`, so only an operator changes it.
#[rustfmt::skip]
fn of_share_groups() -> Vec<Row> {
    let described = make!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup { group_id: text("q"), topics: None });
    let start = make!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition {});
    let moved = make!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic { topic_name: text("a.t"), partitions: vec![start] });
    let deleted = make!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic { topic_name: text("a.t") });
    vec![
        row!(1, READ_TOPIC, ShareGroupDescribeRequest { group_ids: vec![text("q")] }),
        row!(0, READ_TOPIC, DescribeShareGroupOffsetsRequest { groups: vec![described] }),
        row!(0, OPERATE_GROUP, AlterShareGroupOffsetsRequest { group_id: text("q"), topics: vec![moved.clone()] }),
        row!(0, USE_GROUP, AlterShareGroupOffsetsRequest { group_id: text("q-own"), topics: vec![moved] }),
        row!(0, OPERATE_GROUP, DeleteShareGroupOffsetsRequest { group_id: text("q"), topics: vec![deleted] }),
        row!(1, USE_GROUP, ShareGroupHeartbeatRequest {
            group_id: text("q"), member_id: text("x"), subscribed_topic_names: Some(vec![text("a.t")])
        }),
        row!(1, USE_GROUP, ShareFetchRequest { group_id: Some(text("q")), member_id: Some(text("x")) }),
        row!(1, USE_GROUP, ShareAcknowledgeRequest {
            group_id: Some(text("q")), member_id: Some(text("x")), share_session_epoch: -1
        }),
        row!(1, OPERATE_GROUP, DeleteGroupsRequest { groups_names: vec![text("q")] }),
    ]
}

/// A client sees only its own transactional ids.
#[rustfmt::skip]
fn of_transactions() -> Vec<Row> {
    let added = make!(add_partitions_to_txn_request::AddPartitionsToTxnTopic { name: text("a.t"), partitions: vec![0] });
    let mut add = make!(AddPartitionsToTxnRequest {});
    add.v3_and_below_transactional_id = text("x");
    add.v3_and_below_topics = vec![added];
    let offset = make!(txn_offset_commit_request::TxnOffsetCommitRequestPartition { committed_offset: 1 });
    let commit = make!(txn_offset_commit_request::TxnOffsetCommitRequestTopic { name: text("a.t"), partitions: vec![offset] });
    vec![
        row!(2, APPEND_SOME, InitProducerIdRequest { transactional_id: None }),
        row!(2, APPEND_SOME, InitProducerIdRequest { transactional_id: Some(text("x")), transaction_timeout_ms: 10_000 }),
        row(3, APPEND_TOPIC, add),
        row!(3, APPEND_WITH_GROUP, AddOffsetsToTxnRequest { transactional_id: text("x"), group_id: text("g") }),
        row!(3, APPEND_WITH_GROUP, TxnOffsetCommitRequest { transactional_id: text("x"), group_id: text("g"), topics: vec![commit] }),
        row!(3, APPEND_SOME, EndTxnRequest { transactional_id: text("x") }),
        row!(0, ANYONE, ListTransactionsRequest {}),
        row!(0, ANYONE, DescribeTransactionsRequest { transactional_ids: vec![text("x")] }),
    ]
}

#[rustfmt::skip]
fn of_settings() -> Vec<Row> {
    let describe = |allowed, kind, name| {
        let resource = make!(describe_configs_request::DescribeConfigsResource { resource_type: kind, resource_name: text(name) });
        row!(2, allowed, DescribeConfigsRequest { resources: vec![resource] })
    };
    let replace = |allowed, kind, name| {
        let resource = make!(alter_configs_request::AlterConfigsResource { resource_type: kind, resource_name: text(name) });
        row!(1, allowed, AlterConfigsRequest { resources: vec![resource] })
    };
    let set = |allowed, kind, name, setting, value| {
        let edit = make!(incremental_alter_configs_request::AlterableConfig { name: text(setting), value: Some(text(value)) });
        let resource = make!(incremental_alter_configs_request::AlterConfigsResource { resource_type: kind, resource_name: text(name), configs: vec![edit] });
        row!(1, allowed, IncrementalAlterConfigsRequest { resources: vec![resource] })
    };
    vec![
        row!(1, READ_SOME, ListConfigResourcesRequest {}),
        describe(READ_TOPIC, Resource::TOPIC, "a.t"),
        describe("argwtpqnol", Resource::BROKER, "1"),
        describe(READ_TOPIC, Resource::GROUP, "q"),
        replace(OPERATE_TOPIC, Resource::TOPIC, "a.t"),
        replace(OPERATE, Resource::BROKER, ""),
        replace(USE_GROUP, Resource::GROUP, "q-new"),
        set(OPERATE_TOPIC, Resource::TOPIC, "a.t", "retention.ms", "604800000"),
        set(OPERATE_GROUP, Resource::GROUP, "q", "share.delivery.count.limit", "9"),
        set(USE_GROUP, Resource::GROUP, "q-new", "share.delivery.count.limit", "9"),
        set(OPERATE_GROUP, Resource::GROUP, "q-new", "errors.deadletterqueue.topic.name", "a.dead"),
    ]
}
