//! The rows of Kafka's protocol.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages as k;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tercet_kafka::admin::Resource;
use tercet_kafka::{Api, Code, encode_batch};
use tercet_replica::StreamRecord;

use super::*;
use crate::PATIENCE;
use crate::operator::soon;

const REFUSALS: [Code; 4] = [
    Code::TopicAuthorizationFailed,
    Code::GroupAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
    Code::TransactionalIdAuthorizationFailed,
];

/// Makes a structure of the other codec, which allows no literals. The other fields have their defaults.
macro_rules! make {
    ($($path:ident)::+ { $($field:ident: $value:expr),* }) => {{
        #[allow(unused_mut, reason = "some have only defaults")]
        let mut structure = k::$($path)::+::default();
        $(structure.$field = $value;)*
        structure
    }};
}

/// Makes the row of a request in a version.
macro_rules! row {
    ($api:ident $version:literal -> $response:ident, $allowed:expr, $($request:tt)*) => {
        row::<_, k::$response>(Api::$api, $version, $allowed, make!($($request)*))
    };
}

fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

/// What a client needs to connect. Each request gets a connection of its own, because some end theirs.
pub(super) struct Login {
    pub(super) address: String,
    pub(super) authority: String,
    pub(super) token: String,
}

struct Connection(StreamOwned<ClientConnection, TcpStream>);

impl Connection {
    fn new(Login { address, authority, token }: &Login) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.as_bytes())?)?;
        let tls = ClientConfig::builder_with_provider(tercet_client::tls_provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let socket = soon(|| Ok(TcpStream::connect(address)?))?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.set_nodelay(true)?;
        let session = ClientConnection::new(Arc::new(tls), "localhost".try_into()?)?;
        let mut connection = Self(StreamOwned::new(session, socket));
        let handshake = make!(SaslHandshakeRequest { mechanism: text("PLAIN") });
        let _: k::SaslHandshakeResponse = connection.call(Api::SaslHandshake, 1, &handshake)?;
        let login = make!(SaslAuthenticateRequest { auth_bytes: format!("\0me\0{token}").into() });
        let answer: k::SaslAuthenticateResponse =
            connection.call(Api::SaslAuthenticate, 1, &login)?;
        ensure!(answer.error_code == 0, "{answer:?}");
        Ok(connection)
    }

    fn call<Q: Encodable + HeaderVersion, A: Decodable + HeaderVersion>(
        &mut self,
        api: Api,
        version: i16,
        request: &Q,
    ) -> anyhow::Result<A> {
        let header =
            make!(RequestHeader { request_api_key: api as i16, request_api_version: version });
        let mut frame = Vec::new();
        header.encode(&mut frame, Q::header_version(version))?;
        request.encode(&mut frame, version)?;
        self.0.write_all(&[&u32::try_from(frame.len())?.to_be_bytes()[..], &frame].concat())?;
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame)?;
        let mut frame = Bytes::from(frame);
        k::ResponseHeader::decode(&mut frame, A::header_version(version))?;
        A::decode(&mut frame, version)
    }
}

fn row<Q, A>(api: Api, version: i16, allowed: &'static str, request: Q) -> Row
where
    Q: Encodable + HeaderVersion + Debug + 'static,
    A: Decodable + HeaderVersion + Debug,
{
    let text = format!("{request:?}");
    let send = move |_: &Cluster, caller: &mut Caller| {
        let text =
            format!("{:?}", Connection::new(&caller.kafka)?.call::<Q, A>(api, version, &request)?);
        let has = |code: &Code| text.contains(&format!("error_code: {},", *code as i16));
        Ok(Answer { is_refused: REFUSALS.iter().any(has), text })
    };
    Row { name: format!("Kafka's request {}", api as i16), allowed, text, send: Box::new(send) }
}

pub(super) fn offered(caller: &mut Caller) -> anyhow::Result<BTreeSet<String>> {
    let request = make!(ApiVersionsRequest {});
    let versions: k::ApiVersionsResponse =
        Connection::new(&caller.kafka)?.call(Api::ApiVersions, 0, &request)?;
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
        row!(ApiVersions 0 -> ApiVersionsResponse, ANYONE, ApiVersionsRequest {}),
        row!(SaslHandshake 1 -> SaslHandshakeResponse, ANYONE, SaslHandshakeRequest { mechanism: text("PLAIN") }),
        row!(SaslAuthenticate 1 -> SaslAuthenticateResponse, ANYONE, SaslAuthenticateRequest { auth_bytes: "\0me\0no".into() }),
        row!(DescribeCluster 0 -> DescribeClusterResponse, ANYONE, DescribeClusterRequest {}),
        row!(FindCoordinator 3 -> FindCoordinatorResponse, ANYONE, FindCoordinatorRequest { key: text("g") }),
        row!(DescribeQuorum 0 -> DescribeQuorumResponse, READ_ALL, DescribeQuorumRequest { topics: vec![quorum] }),
        row!(DescribeLogDirs 2 -> DescribeLogDirsResponse, ANYONE, DescribeLogDirsRequest { topics: None }),
        row!(DescribeLogDirs 3 -> DescribeLogDirsResponse, READ_SOME, DescribeLogDirsRequest { topics: None }),
        row!(ElectLeaders 1 -> ElectLeadersResponse, OPERATE, ElectLeadersRequest { topic_partitions: None }),
        row!(ListPartitionReassignments 0 -> ListPartitionReassignmentsResponse, READ_SOME, ListPartitionReassignmentsRequest {}),
        row!(DescribeAcls 1 -> DescribeAclsResponse, ANYONE, DescribeAclsRequest {}),
        row!(CreateAcls 1 -> CreateAclsResponse, ANYONE, CreateAclsRequest {}),
        row!(DeleteAcls 1 -> DeleteAclsResponse, ANYONE, DeleteAclsRequest {}),
        row!(DescribeClientQuotas 0 -> DescribeClientQuotasResponse, ANYONE, DescribeClientQuotasRequest {}),
        row!(AlterClientQuotas 0 -> AlterClientQuotasResponse, ANYONE, AlterClientQuotasRequest {}),
        row!(DescribeUserScramCredentials 0 -> DescribeUserScramCredentialsResponse, ANYONE, DescribeUserScramCredentialsRequest {}),
        row!(AlterUserScramCredentials 0 -> AlterUserScramCredentialsResponse, ANYONE, AlterUserScramCredentialsRequest {}),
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
        row!(Produce 8 -> ProduceResponse, APPEND_TOPIC, ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![produce] }),
        row!(Fetch 11 -> FetchResponse, READ_TOPIC, FetchRequest { topics: vec![fetch] }),
        row!(ListOffsets 5 -> ListOffsetsResponse, READ_TOPIC, ListOffsetsRequest { replica_id: (-1).into(), topics: vec![seek] }),
        row!(Metadata 9 -> MetadataResponse, ANYONE, MetadataRequest { topics: None }),
        row!(Metadata 9 -> MetadataResponse, USE_TOPIC, MetadataRequest { topics: named("a.t") }),
        // It creates the topic only for those who may append.
        row!(Metadata 9 -> MetadataResponse, USE_TOPIC, MetadataRequest { topics: named("a.t3"), allow_auto_topic_creation: true }),
        row!(DescribeTopicPartitions 0 -> DescribeTopicPartitionsResponse, USE_TOPIC, DescribeTopicPartitionsRequest { topics: vec![described] }),
        row!(DescribeProducers 0 -> DescribeProducersResponse, READ_TOPIC, DescribeProducersRequest { topics: vec![producers] }),
        row!(CreateTopics 5 -> CreateTopicsResponse, OPERATE_TOPIC, CreateTopicsRequest { topics: vec![new] }),
        row!(CreatePartitions 2 -> CreatePartitionsResponse, OPERATE_TOPIC, CreatePartitionsRequest { topics: vec![wider] }),
        row!(DeleteRecords 1 -> DeleteRecordsResponse, OPERATE_TOPIC, DeleteRecordsRequest { topics: vec![trim] }),
        row!(DeleteTopics 4 -> DeleteTopicsResponse, OPERATE_TOPIC, DeleteTopicsRequest { topic_names: vec![text("a.t2")] }),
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
        row!(OffsetCommit 7 -> OffsetCommitResponse, USE_GROUP, OffsetCommitRequest { group_id: text("g"), topics: vec![commit] }),
        row!(OffsetFetch 5 -> OffsetFetchResponse, READ_TOPIC, OffsetFetchRequest { group_id: text("g"), topics: Some(vec![wanted]) }),
        row!(OffsetFetch 5 -> OffsetFetchResponse, READ_SOME, OffsetFetchRequest { group_id: text("g"), topics: None }),
        row!(ListGroups 3 -> ListGroupsResponse, READ_SOME, ListGroupsRequest {}),
        row!(DescribeGroups 4 -> DescribeGroupsResponse, READ_SOME, DescribeGroupsRequest { groups: vec![text("unknown")] }),
        row!(ConsumerGroupDescribe 0 -> ConsumerGroupDescribeResponse, READ_SOME, ConsumerGroupDescribeRequest { group_ids: vec![text("unknown")] }),
        row!(OffsetDelete 0 -> OffsetDeleteResponse, USE_GROUP, OffsetDeleteRequest { group_id: text("g"), topics: vec![deleted] }),
        row!(DeleteGroups 1 -> DeleteGroupsResponse, USE_GROUP, DeleteGroupsRequest { groups_names: vec![text("g")] }),
        row!(JoinGroup 5 -> JoinGroupResponse, USE_GROUP, JoinGroupRequest {
            group_id: text("g"), session_timeout_ms: 10_000, protocol_type: text("other"), protocols: vec![protocol]
        }),
        row!(SyncGroup 3 -> SyncGroupResponse, USE_GROUP, SyncGroupRequest { group_id: text("g"), member_id: text("x") }),
        row!(Heartbeat 3 -> HeartbeatResponse, USE_GROUP, HeartbeatRequest { group_id: text("g"), member_id: text("x") }),
        row!(LeaveGroup 2 -> LeaveGroupResponse, USE_GROUP, LeaveGroupRequest { group_id: text("g"), member_id: text("x") }),
        row!(ConsumerGroupHeartbeat 1 -> ConsumerGroupHeartbeatResponse, USE_GROUP, ConsumerGroupHeartbeatRequest {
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
        row!(ShareGroupDescribe 1 -> ShareGroupDescribeResponse, READ_TOPIC, ShareGroupDescribeRequest { group_ids: vec![text("q")] }),
        row!(DescribeShareGroupOffsets 0 -> DescribeShareGroupOffsetsResponse, READ_TOPIC, DescribeShareGroupOffsetsRequest { groups: vec![described] }),
        row!(AlterShareGroupOffsets 0 -> AlterShareGroupOffsetsResponse, OPERATE_GROUP, AlterShareGroupOffsetsRequest { group_id: text("q"), topics: vec![moved.clone()] }),
        row!(AlterShareGroupOffsets 0 -> AlterShareGroupOffsetsResponse, USE_GROUP, AlterShareGroupOffsetsRequest { group_id: text("q-own"), topics: vec![moved] }),
        row!(DeleteShareGroupOffsets 0 -> DeleteShareGroupOffsetsResponse, OPERATE_GROUP, DeleteShareGroupOffsetsRequest { group_id: text("q"), topics: vec![deleted] }),
        row!(ShareGroupHeartbeat 1 -> ShareGroupHeartbeatResponse, USE_GROUP, ShareGroupHeartbeatRequest {
            group_id: text("q"), member_id: text("x"), subscribed_topic_names: Some(vec![text("a.t")])
        }),
        row!(ShareFetch 1 -> ShareFetchResponse, USE_GROUP, ShareFetchRequest { group_id: Some(text("q")), member_id: Some(text("x")) }),
        row!(ShareAcknowledge 1 -> ShareAcknowledgeResponse, USE_GROUP, ShareAcknowledgeRequest {
            group_id: Some(text("q")), member_id: Some(text("x")), share_session_epoch: -1
        }),
        row!(DeleteGroups 1 -> DeleteGroupsResponse, OPERATE_GROUP, DeleteGroupsRequest { groups_names: vec![text("q")] }),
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
        row!(InitProducerId 2 -> InitProducerIdResponse, APPEND_SOME, InitProducerIdRequest { transactional_id: None }),
        row!(InitProducerId 2 -> InitProducerIdResponse, APPEND_SOME, InitProducerIdRequest { transactional_id: Some(text("x")), transaction_timeout_ms: 10_000 }),
        row::<_, k::AddPartitionsToTxnResponse>(Api::AddPartitionsToTxn, 3, APPEND_TOPIC, add),
        row!(AddOffsetsToTxn 3 -> AddOffsetsToTxnResponse, APPEND_WITH_GROUP, AddOffsetsToTxnRequest { transactional_id: text("x"), group_id: text("g") }),
        row!(TxnOffsetCommit 3 -> TxnOffsetCommitResponse, APPEND_WITH_GROUP, TxnOffsetCommitRequest { transactional_id: text("x"), group_id: text("g"), topics: vec![commit] }),
        row!(EndTxn 3 -> EndTxnResponse, APPEND_SOME, EndTxnRequest { transactional_id: text("x") }),
        row!(ListTransactions 0 -> ListTransactionsResponse, ANYONE, ListTransactionsRequest {}),
        row!(DescribeTransactions 0 -> DescribeTransactionsResponse, ANYONE, DescribeTransactionsRequest { transactional_ids: vec![text("x")] }),
    ]
}

#[rustfmt::skip]
fn of_settings() -> Vec<Row> {
    let describe = |allowed, kind, name| {
        let resource = make!(describe_configs_request::DescribeConfigsResource { resource_type: kind, resource_name: text(name) });
        row!(DescribeConfigs 2 -> DescribeConfigsResponse, allowed, DescribeConfigsRequest { resources: vec![resource] })
    };
    let replace = |allowed, kind, name| {
        let resource = make!(alter_configs_request::AlterConfigsResource { resource_type: kind, resource_name: text(name) });
        row!(AlterConfigs 1 -> AlterConfigsResponse, allowed, AlterConfigsRequest { resources: vec![resource] })
    };
    let set = |allowed, kind, name, setting, value| {
        let edit = make!(incremental_alter_configs_request::AlterableConfig { name: text(setting), value: Some(text(value)) });
        let resource = make!(incremental_alter_configs_request::AlterConfigsResource { resource_type: kind, resource_name: text(name), configs: vec![edit] });
        row!(IncrementalAlterConfigs 1 -> IncrementalAlterConfigsResponse, allowed, IncrementalAlterConfigsRequest { resources: vec![resource] })
    };
    vec![
        row!(ListConfigResources 1 -> ListConfigResourcesResponse, READ_SOME, ListConfigResourcesRequest {}),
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
