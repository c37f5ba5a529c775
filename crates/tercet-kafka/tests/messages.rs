//! Requests and responses in all versions, compared with those of another codec.

use std::fmt::Debug;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::messages::{self as k, BrokerId};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use proptest::prelude::*;
use proptest::sample::Index;
use tercet_kafka::admin::{Alteration, Changes, NewPartitions, NewTopic, Resource, Setting};
use tercet_kafka::cluster::{Broker, Login, Metadata, MetadataRequest};
use tercet_kafka::data::{Fetch, Fetched, Found, Produce, Seek};
use tercet_kafka::groups::{
    Committed, Description, Join, Joined, MemberDescription, MemberId, Membership,
};
use tercet_kafka::{
    Api, Code, DecodeError, ELEMENTS_MAX, Header, Refusal, Request, Response, Topics, decode,
    encode_batch,
};
use tercet_streams::StreamRecord;

use crate::seeded;

const CORRELATION: i32 = 0x0102_0304;
/// The number of the code of [`refusal`].
const REFUSED: i16 = 42;

/// Makes a structure of the other codec, which allows no literals. The other fields have their defaults.
macro_rules! make {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut it = k::$($path)::+::default();
        $(it.$field = make!(@value $field $($value)?);)*
        it
    }};
}

fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

fn refusal() -> Refusal {
    Code::InvalidRequest.because("why")
}

/// Returns something for the partitions of topic `t`, from 3 on.
fn topic<T>(partitions: impl IntoIterator<Item = T>) -> Topics<T> {
    vec![("t".into(), (3..).zip(partitions).collect())]
}

fn resource() -> Resource {
    Resource { kind: Resource::TOPIC, name: "t".into() }
}

/// One version of one kind of request.
struct Case {
    api: Api,
    version: i16,
    /// The requests that were checked, for others to mutate.
    frames: Vec<Bytes>,
}

impl Case {
    fn new(api: Api, version: i16) -> Self {
        Self { api, version, frames: Vec::new() }
    }

    fn header(&self) -> Header {
        let Self { api, version, .. } = *self;
        Header { api, version, correlation_id: CORRELATION, client_id: "client".into() }
    }

    /// Returns a value that exists from a version on, and `before` in earlier ones.
    fn since<T>(&self, version: i16, value: T, before: T) -> T {
        if self.version >= version { value } else { before }
    }

    fn instance(&self, since: i16) -> Option<StrBytes> {
        self.since(since, Some(text("i")), None)
    }

    fn member(&self, since: i16) -> MemberId {
        MemberId { id: "m".into(), instance: self.since(since, Some("i".into()), None) }
    }

    fn membership(&self, since: i16) -> Membership {
        Membership { group: "g".into(), generation: 9, member: self.member(since) }
    }

    fn head(&self, header_version: i16) -> Vec<u8> {
        let header = make!(RequestHeader {
            request_api_key: self.api as i16,
            request_api_version: self.version,
            correlation_id: CORRELATION,
            client_id: Some(text("client"))
        });
        let mut out = Vec::new();
        header.encode(&mut out, header_version).unwrap();
        out
    }

    #[track_caller]
    fn reads<T: Encodable + HeaderVersion>(&mut self, theirs: T, ours: Request) {
        let mut frame = self.head(T::header_version(self.version));
        theirs.encode(&mut frame, self.version).unwrap();
        let frame = Bytes::from(frame);
        assert_eq!(decode(frame.clone()), Ok((self.header(), ours)));
        self.frames.push(frame);
    }

    fn body_of(&self, response: &Response) -> Bytes {
        let mut frame = Bytes::from(response.encode(&self.header()));
        assert_eq!(frame.get_u32() as usize, frame.len());
        assert_eq!(frame.get_i32(), CORRELATION);
        frame
    }

    #[track_caller]
    fn writes<T: Decodable + HeaderVersion + PartialEq + Debug>(&self, ours: Response, theirs: T) {
        let (mut body, header) = (self.body_of(&ours), self.header());
        assert_eq!(T::header_version(self.version), 0, "{header:?} needs tagged fields");
        assert_eq!(T::decode(&mut body, self.version).ok(), Some(theirs), "{header:?}");
        assert!(body.is_empty(), "{header:?} leaves {body:?}");
    }

    fn check(&mut self) {
        match self.api {
            Api::Produce => self.produce(),
            Api::Fetch => self.fetch(),
            Api::ListOffsets => self.list_offsets(),
            Api::Metadata => self.metadata(),
            Api::OffsetCommit => self.offset_commit(),
            Api::OffsetFetch => self.offset_fetch(),
            Api::FindCoordinator => self.find_coordinator(),
            Api::JoinGroup => self.join_group(),
            Api::Heartbeat => self.heartbeat(),
            Api::LeaveGroup => self.leave_group(),
            Api::SyncGroup => self.sync_group(),
            Api::DescribeGroups => self.describe_groups(),
            Api::ListGroups => self.list_groups(),
            Api::SaslHandshake => self.sasl_handshake(),
            Api::ApiVersions => self.api_versions(),
            Api::CreateTopics => self.create_topics(),
            Api::DeleteTopics => self.delete_topics(),
            Api::DeleteRecords => self.delete_records(),
            Api::InitProducerId => self.init_producer_id(),
            Api::DescribeConfigs => self.describe_configs(),
            Api::AlterConfigs => self.alter_configs(),
            Api::SaslAuthenticate => self.sasl_authenticate(),
            Api::CreatePartitions => self.create_partitions(),
            Api::DeleteGroups => self.delete_groups(),
            Api::IncrementalAlterConfigs => self.incremental_alter_configs(),
        }
    }

    fn produce(&mut self) {
        for transactional_id in [None, Some(text("x"))] {
            let ours = Produce {
                is_transactional: transactional_id.is_some(),
                acks: -1,
                timeout: Duration::from_secs(2),
                batches: topic(["batch".into()]),
            };
            let partition = make!(produce_request::PartitionProduceData {
                index: 3,
                records: Some("batch".into())
            });
            let data = make!(produce_request::TopicProduceData {
                name: text("t"),
                partition_data: vec![partition]
            });
            let theirs = make!(ProduceRequest {
                transactional_id,
                acks: -1,
                timeout_ms: 2000,
                topic_data: vec![data]
            });
            self.reads(theirs, Request::Produce(ours));
        }
        let partitions = vec![
            make!(produce_response::PartitionProduceResponse { index: 3, base_offset: 70 }),
            make!(produce_response::PartitionProduceResponse {
                index: 4,
                error_code: REFUSED,
                base_offset: -1,
                error_message: self.since(8, Some(text("why")), None)
            }),
        ];
        let data = make!(produce_response::TopicProduceResponse {
            name: text("t"),
            partition_responses: partitions
        });
        self.writes(
            Response::Produce(topic([Ok(70), Err(refusal())])),
            make!(ProduceResponse { responses: vec![data] }),
        );
    }

    fn fetch(&mut self) {
        for (min_bytes, wait) in [(1, Duration::from_millis(500)), (0, Duration::ZERO)] {
            let partition = make!(fetch_request::FetchPartition {
                partition: 3,
                fetch_offset: 70,
                partition_max_bytes: 100
            });
            let data =
                make!(fetch_request::FetchTopic { topic: text("t"), partitions: vec![partition] });
            let theirs = make!(FetchRequest {
                max_wait_ms: 500,
                min_bytes,
                max_bytes: 900,
                topics: vec![data]
            });
            self.reads(
                theirs,
                Request::Fetch(Fetch { wait, bytes_max: 900, from: topic([(70, 100)]) }),
            );
        }
        let records = vec![StreamRecord {
            seq: 71,
            time_ms: 5,
            value: Some("v".into()),
            key: None,
            headers: Vec::new(),
        }];
        let mut batch = Vec::new();
        encode_batch(&mut batch, &records);
        let partitions = vec![
            make!(fetch_response::PartitionData {
                partition_index: 3,
                high_watermark: 80,
                last_stable_offset: 80,
                log_start_offset: self.since(5, 60, -1),
                records: Some(batch.into())
            }),
            make!(fetch_response::PartitionData {
                partition_index: 4,
                error_code: REFUSED,
                high_watermark: -1
            }),
        ];
        let data = make!(fetch_response::FetchableTopicResponse { topic: text("t"), partitions });
        let ours =
            topic([Ok(Fetched { first_offset: 60, end_offset: 80, records }), Err(refusal())]);
        self.writes(Response::Fetch(ours), make!(FetchResponse { responses: vec![data] }));
    }

    fn list_offsets(&mut self) {
        let partition = |(index, time)| {
            make!(list_offsets_request::ListOffsetsPartition {
                partition_index: index,
                timestamp: time
            })
        };
        let partitions = (3..).zip([-2, -1, 500, -3]).map(partition).collect();
        let data = make!(list_offsets_request::ListOffsetsTopic { name: text("t"), partitions });
        let ours = topic([Seek::First, Seek::End, Seek::Since(500), Seek::Unknown]);
        self.reads(make!(ListOffsetsRequest { topics: vec![data] }), Request::ListOffsets(ours));

        let partitions = vec![
            make!(list_offsets_response::ListOffsetsPartitionResponse {
                partition_index: 3,
                timestamp: 501,
                offset: 70
            }),
            make!(list_offsets_response::ListOffsetsPartitionResponse {
                partition_index: 4,
                error_code: REFUSED
            }),
        ];
        let data =
            make!(list_offsets_response::ListOffsetsTopicResponse { name: text("t"), partitions });
        let ours = topic([Ok(Found { offset: Some(70), time_ms: Some(501) }), Err(refusal())]);
        self.writes(Response::ListOffsets(ours), make!(ListOffsetsResponse { topics: vec![data] }));
    }

    fn metadata(&mut self) {
        let named = make!(metadata_request::MetadataRequestTopic { name: Some(text("t")) });
        // Version 0 has no null, and asks for all topics with an empty array.
        for (theirs, topics, creates) in [
            (Some(vec![named]), Some(vec!["t".into()]), self.version < 4),
            (Some(Vec::new()), self.since(1, Some(Vec::new()), None), true),
            (self.since(1, None, Some(Vec::new())), None, true),
        ] {
            let theirs =
                make!(MetadataRequest { topics: theirs, allow_auto_topic_creation: creates });
            self.reads(theirs, Request::Metadata(MetadataRequest { topics, creates }));
        }
        for (leader, id, code) in [(Some(2), BrokerId(2), 0), (None, BrokerId(-1), 5)] {
            let ours = Metadata {
                brokers: vec![Broker::at(2, "[::1]:40000").unwrap()],
                cluster_id: Some("c".into()),
                leader,
                replicas: vec![1, 2],
                in_sync: vec![2],
                topics: vec![("t".into(), Ok(2)), ("u".into(), Err(Code::InvalidTopic))],
            };
            let partition = |index| {
                make!(metadata_response::MetadataResponsePartition {
                    error_code: code,
                    partition_index: index,
                    leader_id: id,
                    replica_nodes: vec![BrokerId(1), BrokerId(2)],
                    isr_nodes: vec![BrokerId(2)]
                })
            };
            let topics = vec![
                make!(metadata_response::MetadataResponseTopic {
                    name: Some(text("t")),
                    partitions: vec![partition(0), partition(1)]
                }),
                make!(metadata_response::MetadataResponseTopic {
                    name: Some(text("u")),
                    error_code: 17
                }),
            ];
            let broker = make!(metadata_response::MetadataResponseBroker {
                node_id: BrokerId(2),
                host: text("::1"),
                port: 40000
            });
            let theirs = make!(MetadataResponse {
                brokers: vec![broker],
                cluster_id: self.since(2, Some(text("c")), None),
                controller_id: self.since(1, id, BrokerId(-1)),
                topics
            });
            self.writes(Response::Metadata(ours), theirs);
        }
    }

    fn offset_commit(&mut self) {
        let partition = |index, offset, note| {
            make!(offset_commit_request::OffsetCommitRequestPartition {
                partition_index: index,
                committed_offset: offset,
                committed_metadata: note
            })
        };
        let partitions = vec![partition(3, 70, Some(text("note"))), partition(4, -1, None)];
        let data =
            make!(offset_commit_request::OffsetCommitRequestTopic { name: text("t"), partitions });
        let theirs = make!(OffsetCommitRequest {
            group_id: text("g"),
            generation_id_or_member_epoch: 9,
            member_id: text("m"),
            group_instance_id: self.instance(7),
            topics: vec![data]
        });
        let ours =
            topic([Committed { offset: Some(70), note: "note".into() }, Committed::default()]);
        self.reads(theirs, Request::OffsetCommit(self.membership(7), ours));

        let partition = make!(offset_commit_response::OffsetCommitResponsePartition {
            partition_index: 3,
            error_code: 22
        });
        let data = make!(offset_commit_response::OffsetCommitResponseTopic {
            name: text("t"),
            partitions: vec![partition]
        });
        self.writes(
            Response::OffsetCommit(topic([Code::IllegalGeneration])),
            make!(OffsetCommitResponse { topics: vec![data] }),
        );
    }

    fn offset_fetch(&mut self) {
        let data = make!(offset_fetch_request::OffsetFetchRequestTopic {
            name: text("t"),
            partition_indexes: vec![3, 4]
        });
        for (theirs, ours) in [(Some(vec![data]), Some(topic([(), ()]))), (None, None)] {
            self.reads(
                make!(OffsetFetchRequest { group_id: text("g"), topics: theirs }),
                Request::OffsetFetch("g".into(), ours),
            );
        }
        let partition = |index, offset, note, code| {
            make!(offset_fetch_response::OffsetFetchResponsePartition {
                partition_index: index,
                committed_offset: offset,
                metadata: Some(text(note)),
                error_code: code
            })
        };
        let partitions =
            vec![partition(3, 70, "note", 0), partition(4, -1, "", 0), partition(5, -1, "", 17)];
        let data =
            make!(offset_fetch_response::OffsetFetchResponseTopic { name: text("t"), partitions });
        let found = Committed { offset: Some(70), note: "note".into() };
        let ours = topic([Ok(Some(found)), Ok(None), Err(Code::InvalidTopic)]);
        let theirs =
            make!(OffsetFetchResponse { topics: vec![data], error_code: self.since(2, 16, 0) });
        self.writes(Response::OffsetFetch(Code::NotCoordinator, ours), theirs);
    }

    fn find_coordinator(&mut self) {
        for is_transactional in [false, self.version >= 1] {
            let theirs =
                make!(FindCoordinatorRequest { key: text("g"), key_type: is_transactional.into() });
            self.reads(theirs, Request::FindCoordinator { is_transactional });
        }
        let message = |message| self.since(1, message, Some(text("")));
        let theirs = make!(FindCoordinatorResponse {
            error_message: message(None),
            node_id: BrokerId(2),
            host: text("h"),
            port: 9
        });
        self.writes(Response::FindCoordinator(Ok(Broker::at(2, "h:9").unwrap())), theirs);
        let theirs = make!(FindCoordinatorResponse {
            error_code: REFUSED,
            error_message: message(Some(text("why"))),
            node_id: BrokerId(-1),
            port: -1
        });
        self.writes(Response::FindCoordinator(Err(refusal())), theirs);
    }

    fn join_group(&mut self) {
        let protocol = make!(join_group_request::JoinGroupRequestProtocol {
            name: text("range"),
            metadata: "s".into()
        });
        let theirs = make!(JoinGroupRequest {
            group_id: text("g"),
            session_timeout_ms: 6000,
            rebalance_timeout_ms: 8000,
            member_id: text("m"),
            group_instance_id: self.instance(5),
            protocol_type: text("consumer"),
            protocols: vec![protocol]
        });
        let ours = Join {
            group: "g".into(),
            session_timeout: Duration::from_secs(6),
            rebalance_timeout: Duration::from_secs(self.since(1, 8, 6)),
            member: self.member(5),
            protocol_type: "consumer".into(),
            protocols: vec![("range".into(), "s".into())],
        };
        self.reads(theirs, Request::JoinGroup(ours));

        let members = vec![(self.member(0), "s".into())];
        let ours = Joined {
            generation: 9,
            protocol: "range".into(),
            leader: "l".into(),
            id: "own".into(),
            members,
        };
        let member = make!(join_group_response::JoinGroupResponseMember {
            member_id: text("m"),
            group_instance_id: self.instance(5),
            metadata: "s".into()
        });
        let theirs = make!(JoinGroupResponse {
            generation_id: 9,
            protocol_name: Some(text("range")),
            leader: text("l"),
            member_id: text("own"),
            members: vec![member]
        });
        self.writes(Response::JoinGroup(Ok(ours)), theirs);
        self.writes(
            Response::JoinGroup(Err(Code::UnknownMemberId)),
            make!(JoinGroupResponse { error_code: 25, generation_id: -1 }),
        );
    }

    fn heartbeat(&mut self) {
        let theirs = make!(HeartbeatRequest {
            group_id: text("g"),
            generation_id: 9,
            member_id: text("m"),
            group_instance_id: self.instance(3)
        });
        self.reads(theirs, Request::Heartbeat(self.membership(3)));
        self.writes(
            Response::Heartbeat(Code::RebalanceInProgress),
            make!(HeartbeatResponse { error_code: 27 }),
        );
    }

    fn leave_group(&mut self) {
        let member = make!(leave_group_request::MemberIdentity {
            member_id: text("m"),
            group_instance_id: self.instance(3)
        });
        let theirs = self.since(
            3,
            make!(LeaveGroupRequest { group_id: text("g"), members: vec![member] }),
            make!(LeaveGroupRequest { group_id: text("g"), member_id: text("m") }),
        );
        self.reads(theirs, Request::LeaveGroup("g".into(), vec![self.member(3)]));

        let member = make!(leave_group_response::MemberResponse {
            member_id: text("m"),
            group_instance_id: self.instance(3),
            error_code: 82
        });
        let theirs = self.since(
            3,
            make!(LeaveGroupResponse { members: vec![member] }),
            make!(LeaveGroupResponse { error_code: 82 }),
        );
        self.writes(
            Response::LeaveGroup(Ok(vec![(self.member(3), Code::FencedInstanceId)])),
            theirs,
        );
        self.writes(
            Response::LeaveGroup(Err(Code::NotCoordinator)),
            make!(LeaveGroupResponse { error_code: 16 }),
        );
    }

    fn sync_group(&mut self) {
        let share = make!(sync_group_request::SyncGroupRequestAssignment {
            member_id: text("n"),
            assignment: "a".into()
        });
        let theirs = make!(SyncGroupRequest {
            group_id: text("g"),
            generation_id: 9,
            member_id: text("m"),
            group_instance_id: self.instance(3),
            assignments: vec![share]
        });
        self.reads(theirs, Request::SyncGroup(self.membership(3), vec![("n".into(), "a".into())]));
        self.writes(
            Response::SyncGroup(Ok("a".into())),
            make!(SyncGroupResponse { assignment: "a".into() }),
        );
        self.writes(
            Response::SyncGroup(Err(Code::NotCoordinator)),
            make!(SyncGroupResponse { error_code: 16 }),
        );
    }

    fn describe_groups(&mut self) {
        self.reads(
            make!(DescribeGroupsRequest { groups: vec![text("g")] }),
            Request::DescribeGroups(vec!["g".into()]),
        );
        let member = MemberDescription {
            member: self.member(0),
            client_id: "c".into(),
            host: "h".into(),
            subscription: "s".into(),
            assignment: "a".into(),
        };
        let ours = Description {
            state: "Stable",
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            members: vec![member],
        };
        let member = make!(describe_groups_response::DescribedGroupMember {
            member_id: text("m"),
            group_instance_id: self.instance(4),
            client_id: text("c"),
            client_host: text("h"),
            member_metadata: "s".into(),
            member_assignment: "a".into()
        });
        let groups = vec![
            make!(describe_groups_response::DescribedGroup {
                group_id: text("g"),
                group_state: text("Stable"),
                protocol_type: text("consumer"),
                protocol_data: text("range"),
                members: vec![member]
            }),
            make!(describe_groups_response::DescribedGroup { group_id: text("h"), error_code: 24 }),
        ];
        let ours = vec![("g".into(), Ok(ours)), ("h".into(), Err(Code::InvalidGroupId))];
        self.writes(Response::DescribeGroups(ours), make!(DescribeGroupsResponse { groups }));
    }

    fn list_groups(&mut self) {
        self.reads(k::ListGroupsRequest::default(), Request::ListGroups);
        let group = make!(list_groups_response::ListedGroup {
            group_id: text("g"),
            protocol_type: text("consumer")
        });
        self.writes(
            Response::ListGroups(Ok(vec![("g".into(), "consumer".into())])),
            make!(ListGroupsResponse { groups: vec![group] }),
        );
        self.writes(
            Response::ListGroups(Err(Code::NotCoordinator)),
            make!(ListGroupsResponse { error_code: 16 }),
        );
    }

    fn delete_groups(&mut self) {
        self.reads(
            make!(DeleteGroupsRequest { groups_names: vec![text("g")] }),
            Request::DeleteGroups(vec!["g".into()]),
        );
        let result = make!(delete_groups_response::DeletableGroupResult {
            group_id: text("g"),
            error_code: 68
        });
        self.writes(
            Response::Deleted(vec![("g".into(), Code::NonEmptyGroup)]),
            make!(DeleteGroupsResponse { results: vec![result] }),
        );
    }

    fn sasl_handshake(&mut self) {
        self.reads(
            make!(SaslHandshakeRequest { mechanism: text("GSSAPI") }),
            Request::SaslHandshake("GSSAPI".into()),
        );
        let theirs =
            make!(SaslHandshakeResponse { error_code: 33, mechanisms: vec![text("PLAIN")] });
        self.writes(Response::SaslHandshake(Code::UnsupportedSaslMechanism), theirs);
    }

    fn sasl_authenticate(&mut self) {
        let login = Bytes::from("\0user\0word");
        self.reads(
            make!(SaslAuthenticateRequest { auth_bytes: login.clone() }),
            Request::SaslAuthenticate(Login(login)),
        );
        self.writes(
            Response::SaslAuthenticate(Ok(())),
            make!(SaslAuthenticateResponse { error_message: None }),
        );
        let theirs = make!(SaslAuthenticateResponse {
            error_code: REFUSED,
            error_message: Some(text("why"))
        });
        self.writes(Response::SaslAuthenticate(Err(refusal())), theirs);
    }

    fn api_versions(&mut self) {
        self.reads(k::ApiVersionsRequest::default(), Request::ApiVersions);
        self.writes(Response::ApiVersions, all_versions(0));
    }

    fn init_producer_id(&mut self) {
        for (id, is_transactional) in [(None, false), (Some(text("x")), true)] {
            self.reads(
                make!(InitProducerIdRequest { transactional_id: id }),
                Request::InitProducerId { is_transactional },
            );
        }
        self.writes(
            Response::InitProducerId(Ok(77)),
            make!(InitProducerIdResponse { producer_id: k::ProducerId(77) }),
        );
        self.writes(
            Response::InitProducerId(Err(refusal())),
            make!(InitProducerIdResponse { error_code: REFUSED, producer_epoch: -1 }),
        );
    }

    fn create_topics(&mut self) {
        let nodes = make!(create_topics_request::CreatableReplicaAssignment {
            broker_ids: vec![BrokerId(1)]
        });
        for (assignments, validate_only) in [(vec![nodes], false), (Vec::new(), true)] {
            let ours = NewTopic {
                name: "t".into(),
                partitions: 6,
                replicas: 3,
                assigns_replicas: !assignments.is_empty(),
                configs: vec![("k".into(), Some("v".into()))],
            };
            let config = make!(create_topics_request::CreatableTopicConfig {
                name: text("k"),
                value: Some(text("v"))
            });
            let new = make!(create_topics_request::CreatableTopic {
                name: text("t"),
                num_partitions: 6,
                replication_factor: 3,
                assignments,
                configs: vec![config]
            });
            let theirs = make!(CreateTopicsRequest { topics: vec![new], validate_only });
            self.reads(theirs, Request::CreateTopics(Changes { each: vec![ours], validate_only }));
        }
        let result = make!(create_topics_response::CreatableTopicResult {
            name: text("t"),
            error_code: REFUSED,
            error_message: Some(text("why"))
        });
        self.writes(
            Response::Created(vec![("t".into(), Err(refusal()))]),
            make!(CreateTopicsResponse { topics: vec![result] }),
        );
    }

    fn create_partitions(&mut self) {
        let nodes = make!(create_partitions_request::CreatePartitionsAssignment {
            broker_ids: vec![BrokerId(1)]
        });
        for (assignments, validate_only) in [(Some(vec![nodes]), false), (None, true)] {
            let ours = NewPartitions {
                name: "t".into(),
                partitions: 6,
                assigns_replicas: assignments.is_some(),
            };
            let new = make!(create_partitions_request::CreatePartitionsTopic {
                name: text("t"),
                count: 6,
                assignments
            });
            let theirs = make!(CreatePartitionsRequest { topics: vec![new], validate_only });
            self.reads(
                theirs,
                Request::CreatePartitions(Changes { each: vec![ours], validate_only }),
            );
        }
        let result = make!(create_partitions_response::CreatePartitionsTopicResult {
            name: text("t"),
            error_message: None
        });
        self.writes(
            Response::Created(vec![("t".into(), Ok(()))]),
            make!(CreatePartitionsResponse { results: vec![result] }),
        );
    }

    fn delete_topics(&mut self) {
        self.reads(
            make!(DeleteTopicsRequest { topic_names: vec![text("t")] }),
            Request::DeleteTopics(vec!["t".into()]),
        );
        let result = make!(delete_topics_response::DeletableTopicResult {
            name: Some(text("t")),
            error_code: 17
        });
        self.writes(
            Response::Deleted(vec![("t".into(), Code::InvalidTopic)]),
            make!(DeleteTopicsResponse { responses: vec![result] }),
        );
    }

    fn delete_records(&mut self) {
        let partition = make!(delete_records_request::DeleteRecordsPartition {
            partition_index: 3,
            offset: 70
        });
        let data = make!(delete_records_request::DeleteRecordsTopic {
            name: text("t"),
            partitions: vec![partition]
        });
        self.reads(
            make!(DeleteRecordsRequest { topics: vec![data] }),
            Request::DeleteRecords(topic([70])),
        );

        let partition = |index, first, code| {
            make!(delete_records_response::DeleteRecordsPartitionResult {
                partition_index: index,
                low_watermark: first,
                error_code: code
            })
        };
        let partitions = vec![partition(3, 70, 0), partition(4, -1, REFUSED)];
        let data = make!(delete_records_response::DeleteRecordsTopicResult {
            name: text("t"),
            partitions
        });
        self.writes(
            Response::DeleteRecords(topic([Ok(70), Err(refusal())])),
            make!(DeleteRecordsResponse { topics: vec![data] }),
        );
    }

    fn describe_configs(&mut self) {
        for (theirs, ours) in [(None, None), (Some(vec![text("k")]), Some(vec!["k".into()]))] {
            let asked = make!(describe_configs_request::DescribeConfigsResource {
                resource_type: 2,
                resource_name: text("t"),
                configuration_keys: theirs
            });
            self.reads(
                make!(DescribeConfigsRequest { resources: vec![asked] }),
                Request::DescribeConfigs(vec![(resource(), ours)]),
            );
        }
        for (is_read_only, is_default, source) in [(true, false, 1), (false, true, 5)] {
            let config = make!(describe_configs_response::DescribeConfigsResourceResult {
                name: text("k"),
                value: Some(text("v")),
                read_only: is_read_only,
                config_source: source,
                documentation: self.since(3, None, Some(text("")))
            });
            let result = make!(describe_configs_response::DescribeConfigsResult {
                error_message: None,
                resource_type: 2,
                resource_name: text("t"),
                configs: vec![config]
            });
            let ours = Setting { name: "k", value: "v".into(), is_read_only, is_default };
            self.writes(
                Response::DescribeConfigs(vec![(resource(), Ok(vec![ours]))]),
                make!(DescribeConfigsResponse { results: vec![result] }),
            );
        }
    }

    fn alter_configs(&mut self) {
        let config = make!(alter_configs_request::AlterableConfig {
            name: text("k"),
            value: Some(text("v"))
        });
        let change = make!(alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: text("t"),
            configs: vec![config]
        });
        let configs = vec![("k".into(), Some("v".into()))];
        let each = vec![Alteration {
            resource: resource(),
            configs,
            is_incremental: false,
            edits_list: false,
        }];
        self.reads(
            make!(AlterConfigsRequest { resources: vec![change], validate_only: true }),
            Request::AlterConfigs(Changes { each, validate_only: true }),
        );

        let result = make!(alter_configs_response::AlterConfigsResourceResponse {
            error_code: REFUSED,
            error_message: Some(text("why")),
            resource_type: 2,
            resource_name: text("t")
        });
        self.writes(
            Response::AlterConfigs(vec![(resource(), Err(refusal()))]),
            make!(AlterConfigsResponse { responses: vec![result] }),
        );
    }

    fn incremental_alter_configs(&mut self) {
        for (operation, value, edits_list) in
            [(0, Some("v"), false), (1, None, false), (2, Some("v"), true)]
        {
            let config = make!(incremental_alter_configs_request::AlterableConfig {
                name: text("k"),
                config_operation: operation,
                value: Some(text("v"))
            });
            let change = make!(incremental_alter_configs_request::AlterConfigsResource {
                resource_type: 2,
                resource_name: text("t"),
                configs: vec![config]
            });
            let configs = vec![("k".into(), value.map(String::from))];
            let each = vec![Alteration {
                resource: resource(),
                configs,
                is_incremental: true,
                edits_list,
            }];
            self.reads(
                make!(IncrementalAlterConfigsRequest { resources: vec![change] }),
                Request::AlterConfigs(Changes { each, validate_only: false }),
            );
        }
        let result = make!(incremental_alter_configs_response::AlterConfigsResourceResponse {
            error_message: None,
            resource_type: 2,
            resource_name: text("t")
        });
        self.writes(
            Response::AlterConfigs(vec![(resource(), Ok(()))]),
            make!(IncrementalAlterConfigsResponse { responses: vec![result] }),
        );
    }
}

fn all_versions(code: i16) -> k::ApiVersionsResponse {
    let keys = Api::ALL.map(|(api, versions)| {
        make!(api_versions_response::ApiVersion {
            api_key: api as i16,
            min_version: *versions.start(),
            max_version: *versions.end()
        })
    });
    make!(ApiVersionsResponse { error_code: code, api_keys: keys.to_vec() })
}

/// Checks all versions that the other codec has, too.
fn checked_cases() -> Vec<Case> {
    let all =
        Api::ALL.into_iter().flat_map(|(api, versions)| versions.map(move |it| Case::new(api, it)));
    let mut cases: Vec<_> =
        all.filter(|case| case.api != Api::Produce || case.version >= 3).collect();
    cases.iter_mut().for_each(Case::check);
    cases
}

fn decode_body(api: Api, version: i16, body: &[u8]) -> Result<Request, DecodeError> {
    let frame = [&Case::new(api, version).head(1), body].concat();
    decode(frame.into()).map(|(_, request)| request)
}

#[test]
fn another_codec_agrees_on_each_version_of_each_message() {
    for Case { api, frames, .. } in checked_cases() {
        assert_eq!(format!("{:?}", k::ApiKey::try_from(api as i16).unwrap()), format!("{api:?}"));
        assert!(!frames.is_empty(), "{api:?}");
    }
}

/// The other codec lacks these versions.
#[test]
fn produce_before_version_3_has_fewer_fields() {
    let partition = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03";
    let request = [&b"\0\x01\0\0\0\x09"[..], partition, b"\0\0\0\x01b"].concat();
    let (timeout, batches) = (Duration::from_millis(9), topic(["b".into()]));
    let expected = Request::Produce(Produce { is_transactional: false, acks: 1, timeout, batches });
    let time_and_throttle = [&[0xff; 8][..], &[0; 4]].concat();
    for (version, end) in [(0, &[][..]), (1, &[0; 4]), (2, &time_and_throttle)] {
        assert_eq!(decode_body(Api::Produce, version, &request), Ok(expected.clone()));
        let body =
            Case::new(Api::Produce, version).body_of(&Response::Produce(topic([Err(refusal())])));
        assert_eq!(body, [&partition[..], &REFUSED.to_be_bytes(), &[0xff; 8], end].concat());
    }
}

#[test]
fn a_later_version_of_api_versions_is_refused_in_version_0() {
    let mut case = Case::new(Api::ApiVersions, 4);
    case.reads(k::ApiVersionsRequest::default(), Request::ApiVersions);
    let mut body = case.body_of(&Response::ApiVersions);
    assert_eq!(k::ApiVersionsResponse::decode(&mut body, 0).unwrap(), all_versions(35));
    assert!(body.is_empty());
}

#[test]
fn other_versions_and_keys_are_not_supported() {
    for (api, versions) in Api::ALL.into_iter().filter(|(api, _)| *api != Api::ApiVersions) {
        for version in [versions.start() - 1, versions.end() + 1] {
            let error = DecodeError::Unsupported { key: api as i16, version };
            assert_eq!(decode_body(api, version, &[0; 64]), Err(error));
        }
    }
    let error = DecodeError::Unsupported { key: 4, version: 0 };
    assert_eq!(decode(Bytes::from_static(b"\0\x04\0\0\0\0\0\0\xff\xff")), Err(error));
}

#[test]
fn the_count_of_an_array_is_not_trusted() {
    let refused = Err(DecodeError::Body(Api::Metadata));
    assert_eq!(decode_body(Api::Metadata, 1, &[0x7f, 0xff, 0xff, 0xff]), refused);
    assert_eq!(decode_body(Api::Metadata, 1, &[0, 0, 0, 2, 0, 0]), refused);
}

#[test]
fn all_arrays_of_a_request_share_one_limit() {
    let with = |partitions: usize| {
        let mut body = b"\0\x01g\0\0\0\x01\0\x01t".to_vec();
        body.put_u32(partitions.try_into().unwrap());
        body.put_bytes(0, 4 * partitions);
        decode_body(Api::OffsetFetch, 1, &body).err()
    };
    assert_eq!(with(ELEMENTS_MAX - 1), None);
    assert_eq!(with(ELEMENTS_MAX), Some(DecodeError::Body(Api::OffsetFetch)));
}

#[test]
fn a_long_message_is_cut_between_characters() {
    let response =
        Response::SaslAuthenticate(Err(Code::InvalidRequest.because("é".repeat(20_000))));
    let theirs = make!(SaslAuthenticateResponse {
        error_code: REFUSED,
        error_message: Some("é".repeat(16_383).into())
    });
    Case::new(Api::SaslAuthenticate, 1).writes(response, theirs);
}

#[test]
fn a_login_has_a_password_that_logs_do_not_show() {
    let login = Login("\0user\0word".into());
    assert_eq!((login.password(), Login("word".into()).password()), (Some("word"), None));
    assert!(!format!("{:?}", Request::SaslAuthenticate(login)).contains("word"));
}

#[test]
fn a_truncated_frame_is_refused_unless_it_lacks_only_unused_fields() {
    for case in checked_cases() {
        let head = case.head(1).len();
        for frame in &case.frames {
            let whole = decode(frame.clone());
            for size in 0..frame.len() {
                let error =
                    if size < head { DecodeError::Header } else { DecodeError::Body(case.api) };
                let cut = decode(frame.slice(..size));
                assert!(cut == Err(error) || cut == whole, "{size} bytes of {whole:?}: {cut:?}");
            }
        }
    }
}

#[test]
fn a_mutated_frame_is_refused_or_has_a_known_version() {
    let frames: Vec<_> = checked_cases().into_iter().flat_map(|case| case.frames).collect();
    let byte = prop_oneof![any::<u8>(), 0..9_u8, Just(0x7f), Just(0xff)];
    let edits = prop::collection::vec((any::<Index>(), byte), 1..4);
    proptest!(seeded(), |(edits in edits, cut in any::<Option<Index>>())| {
        for frame in &frames {
            let mut frame = frame.to_vec();
            for (at, byte) in &edits {
                *at.get_mut(&mut frame) = *byte;
            }
            frame.truncate(cut.map_or(frame.len(), |cut| cut.index(frame.len())));
            if let Ok((Header { api, version, .. }, _)) = decode(frame.into()) {
                let is_known = Api::ALL.iter().any(|it| it.0 == api && it.1.contains(&version));
                prop_assert!(is_known || api == Api::ApiVersions);
            }
        }
    });
}
