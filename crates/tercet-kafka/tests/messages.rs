//! Requests and responses in all versions, compared with those of another codec.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::messages::{self as k, BrokerId};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};
use proptest::prelude::*;
use proptest::sample::Index;
use tercet_kafka::admin::{
    Alteration, Changes, Created, Deletion, DescribeConfigs, Edit, LogDir, NewPartitions, NewTopic,
    Resource, Setting, Source, ValueType,
};
use tercet_kafka::cluster::{
    Broker, DescribeCluster, FindCoordinator, Login, Metadata, MetadataRequest, Operations,
    TopicMetadata,
};
use tercet_kafka::data::{Fetch, Fetched, Found, Produce, Produced, Seek};
use tercet_kafka::groups::{
    Committed, Description, Filter, Join, Joined, Listed, MemberDescription, MemberId, Membership,
    NotJoined, Offsets, SyncRequest, Synced,
};
use tercet_kafka::{
    Api, Code, DecodeError, ELEMENTS_MAX, Header, Refusal, Request, Response, Topic, TopicId,
    Topics, decode,
};

use crate::seeded;

const CORRELATION: i32 = 0x0102_0304;
/// The number of the code of [`refusal`].
const REFUSED: i16 = -1;
const ID: TopicId = TopicId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

thread_local! {
    /// The tagged fields that [`make`] adds to each structure.
    static TAGS: RefCell<BTreeMap<i32, Bytes>> = RefCell::default();
}

/// Makes a structure of the other codec, which allows no literals. The other fields have their defaults.
macro_rules! plain {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut it = k::$($path)::+::default();
        $(it.$field = plain!(@value $field $($value)?);)*
        it
    }};
}

/// The same for a structure that can have tagged fields.
macro_rules! make {
    ($($structure:tt)*) => { plain!($($structure)*).with_unknown_tagged_fields(TAGS.with_borrow(Clone::clone)) };
}

fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

/// Returns an id in the type of the other codec.
fn uuid<T: FromStr<Err: Debug>>(id: TopicId) -> T {
    format!("{:032x}", id.0).parse().unwrap()
}

fn set() -> Edit {
    Edit { name: "k".into(), operation: Edit::SET, value: Some("v".into()) }
}

fn setting(is_read_only: bool, source: Source) -> Setting {
    let synonyms = vec![("s", "w".into(), Source::Node)];
    Setting {
        name: "k",
        value: "v".into(),
        value_type: ValueType::Long,
        source,
        is_read_only,
        synonyms,
    }
}

fn refusal() -> Refusal {
    Code::UnknownServerError.because("why")
}

/// Returns something for the partitions of topic `t`, from 3 on.
fn topic<T>(partitions: impl IntoIterator<Item = T>) -> Topics<T> {
    vec![("t".into(), (3..).zip(partitions).collect())]
}

fn resource() -> Resource {
    Resource { kind: Resource::TOPIC, name: "t".into() }
}

/// The partition, the offset, the note and the code of each of [`offsets`].
const OFFSETS: [(i32, i64, &str, i16); 3] = [(3, 70, "note", 0), (4, -1, "", 0), (5, -1, "", 29)];

fn offsets(code: Code) -> Offsets {
    let found = Committed { offset: Some(70), leader_epoch: None, note: "note".into() };
    let topics = topic([Ok(Some(found)), Ok(None), Err(Code::TopicAuthorizationFailed)]);
    Offsets { group: "g".into(), code, topics }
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
        if TAGS.with_borrow(|tags| !tags.is_empty()) {
            return;
        }
        let (mut body, header) = (self.body_of(&ours), self.header());
        if T::header_version(self.version) == 1 {
            assert_eq!(body.get_u8(), 0, "{header:?} has no tagged fields");
        }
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
            Api::OffsetFetch if self.version >= 8 => self.offset_fetch_of_groups(),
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
            Api::DescribeLogDirs => self.describe_log_dirs(),
            Api::ElectLeaders => self.elect_leaders(),
            Api::ListPartitionReassignments => self.list_reassignments(),
            Api::OffsetDelete => self.offset_delete(),
            Api::DescribeCluster => self.describe_cluster(),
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
            make!(produce_response::PartitionProduceResponse {
                index: 3,
                base_offset: 70,
                log_append_time_ms: 5,
                log_start_offset: self.since(5, 60, -1)
            }),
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
            Response::Produce(topic([
                Ok(Produced { offset: 70, time_ms: Some(5), first_offset: Some(60) }),
                Err(refusal()),
            ])),
            make!(ProduceResponse { responses: vec![data] }),
        );
    }

    fn fetch(&mut self) {
        let named = self.since(13, Topic::Id(ID), Topic::Name("t".into()));
        let (name, id) = self.since(13, ("", ID), ("t", TopicId::NONE));
        let (session_id, session_epoch) = self.since(7, (8, 2), (0, -1));
        let partition = make!(fetch_request::FetchPartition {
            partition: 3,
            fetch_offset: 70,
            partition_max_bytes: 100
        });
        let data = make!(fetch_request::FetchTopic {
            topic: text(name),
            topic_id: uuid(id),
            partitions: vec![partition; 2]
        });
        let theirs = make!(FetchRequest {
            max_wait_ms: 500,
            min_bytes: 7,
            max_bytes: 900,
            session_id,
            session_epoch,
            topics: vec![data; 2]
        });
        let (wait, from) =
            (Duration::from_millis(500), vec![(named.clone(), vec![(3, (70, 100)); 2]); 2]);
        self.reads(
            theirs,
            Request::Fetch(Fetch {
                wait,
                bytes_min: 7,
                bytes_max: 900,
                session_id,
                session_epoch,
                from,
            }),
        );

        // Their length takes three bytes as a varint.
        let records = vec![Bytes::from(vec![1; 20_000]), "batch".into()];
        let partitions = vec![
            make!(fetch_response::PartitionData {
                partition_index: 3,
                high_watermark: 80,
                last_stable_offset: 80,
                log_start_offset: self.since(5, 60, -1),
                records: Some(records.concat().into())
            }),
            make!(fetch_response::PartitionData {
                partition_index: 4,
                error_code: REFUSED,
                high_watermark: -1
            }),
        ];
        let data = make!(fetch_response::FetchableTopicResponse {
            topic: text(name),
            topic_id: uuid(id),
            partitions
        });
        let ours = vec![
            (3, Ok(Fetched { first_offset: 60, end_offset: 80, records })),
            (4, Err(refusal())),
        ];
        self.writes(
            Response::Fetch(Ok(vec![(named, ours)])),
            make!(FetchResponse { responses: vec![data] }),
        );
        self.writes(
            Response::Fetch(Err(Code::FetchSessionIdNotFound)),
            make!(FetchResponse { error_code: self.since(7, 70, 0) }),
        );
    }

    fn list_offsets(&mut self) {
        let partition = |(index, time)| {
            make!(list_offsets_request::ListOffsetsPartition {
                partition_index: index,
                timestamp: time
            })
        };
        let partitions = (3..).zip([-2, -1, 500, -3, -4, -5, -6]).map(partition).collect();
        let data = make!(list_offsets_request::ListOffsetsTopic { name: text("t"), partitions });
        let ours = topic([
            Seek::First,
            Seek::End,
            Seek::Since(500),
            self.since(7, Seek::GreatestTime, Seek::Unknown),
            self.since(8, Seek::First, Seek::Unknown),
            self.since(9, Seek::LastTiered, Seek::Unknown),
            Seek::Unknown,
        ]);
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
        let by_id =
            make!(metadata_request::MetadataRequestTopic { name: None, topic_id: uuid(ID) });
        let (with_cluster_operations, with_topic_operations) =
            ((8..=10).contains(&self.version), self.version >= 8);
        // Version 0 has no null, and asks for all topics with an empty array.
        for (theirs, topics, creates) in [
            (Some(vec![named]), Some(vec![Topic::Name("t".into())]), self.version < 4),
            self.since(
                12,
                (Some(vec![by_id]), Some(vec![Topic::Id(ID)]), true),
                (Some(Vec::new()), self.since(1, Some(Vec::new()), None), true),
            ),
            (Some(Vec::new()), self.since(1, Some(Vec::new()), None), true),
            (self.since(1, None, Some(Vec::new())), None, true),
        ] {
            let theirs = make!(MetadataRequest {
                topics: theirs,
                allow_auto_topic_creation: creates,
                include_cluster_authorized_operations: with_cluster_operations,
                include_topic_authorized_operations: with_topic_operations
            });
            self.reads(
                theirs,
                Request::Metadata(MetadataRequest {
                    topics,
                    creates,
                    with_cluster_operations,
                    with_topic_operations,
                }),
            );
        }
        for (leader, id, code) in [(Some(2), BrokerId(2), 0), (None, BrokerId(-1), 5)] {
            let ours = Metadata {
                brokers: vec![Broker::at(2, "[::1]:40000").unwrap()],
                cluster_id: Some("c".into()),
                leader,
                replicas: vec![1, 2],
                in_sync: vec![2],
                topics: vec![
                    TopicMetadata {
                        name: Some("t".into()),
                        id: ID,
                        partitions: Ok(2),
                        operations: Some(Operations::READ | Operations::WRITE),
                    },
                    TopicMetadata {
                        name: None,
                        id: TopicId::NONE,
                        partitions: Err(Code::UnknownTopicId),
                        operations: None,
                    },
                ],
                operations: Some(Operations::DESCRIBE),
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
                    topic_id: uuid(self.since(10, ID, TopicId::NONE)),
                    partitions: vec![partition(0), partition(1)],
                    topic_authorized_operations: self.since(8, 24, i32::MIN)
                }),
                make!(metadata_response::MetadataResponseTopic {
                    name: self.since(12, None, Some(text(""))),
                    error_code: 100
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
                cluster_authorized_operations: if with_cluster_operations { 256 } else { i32::MIN },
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
        let ours = topic([
            Committed { offset: Some(70), leader_epoch: None, note: "note".into() },
            Committed::default(),
        ]);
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
                Request::OffsetFetch(vec![("g".into(), ours)]),
            );
        }
        for (code, number) in [(Code::None, 0), (Code::NotCoordinator, 16)] {
            let partition = |(index, offset, note, own)| {
                make!(offset_fetch_response::OffsetFetchResponsePartition {
                    partition_index: index,
                    committed_offset: offset,
                    metadata: Some(text(note)),
                    error_code: if self.version < 2 && number != 0 { number } else { own }
                })
            };
            let partitions = OFFSETS.map(partition).into();
            let data = make!(offset_fetch_response::OffsetFetchResponseTopic {
                name: text("t"),
                partitions
            });
            let theirs = make!(OffsetFetchResponse {
                topics: vec![data],
                error_code: self.since(2, number, 0)
            });
            self.writes(Response::OffsetFetch(vec![offsets(code)]), theirs);
        }
    }

    fn offset_fetch_of_groups(&mut self) {
        let data = make!(offset_fetch_request::OffsetFetchRequestTopics {
            name: text("t"),
            partition_indexes: vec![3, 4]
        });
        let group = |name, topics| {
            make!(offset_fetch_request::OffsetFetchRequestGroup {
                group_id: text(name),
                member_id: self.instance(9),
                topics
            })
        };
        let groups = vec![group("g", Some(vec![data])), group("h", None)];
        let ours = vec![("g".into(), Some(topic([(), ()]))), ("h".into(), None)];
        self.reads(make!(OffsetFetchRequest { groups }), Request::OffsetFetch(ours));

        let partition = |(index, offset, note, code)| {
            make!(offset_fetch_response::OffsetFetchResponsePartitions {
                partition_index: index,
                committed_offset: offset,
                metadata: Some(text(note)),
                error_code: code
            })
        };
        let data = make!(offset_fetch_response::OffsetFetchResponseTopics {
            name: text("t"),
            partitions: OFFSETS.map(partition).into()
        });
        let group = |error_code| {
            make!(offset_fetch_response::OffsetFetchResponseGroup {
                group_id: text("g"),
                topics: vec![data.clone()],
                error_code
            })
        };
        self.writes(
            Response::OffsetFetch(vec![offsets(Code::None), offsets(Code::NotCoordinator)]),
            make!(OffsetFetchResponse { groups: vec![group(0), group(16)] }),
        );
    }

    fn offset_delete(&mut self) {
        let partition =
            plain!(offset_delete_request::OffsetDeleteRequestPartition { partition_index: 3 });
        let data = plain!(offset_delete_request::OffsetDeleteRequestTopic {
            name: text("t"),
            partitions: vec![partition]
        });
        self.reads(
            plain!(OffsetDeleteRequest { group_id: text("g"), topics: vec![data] }),
            Request::OffsetDelete("g".into(), topic([()])),
        );
        let partition = plain!(offset_delete_response::OffsetDeleteResponsePartition {
            partition_index: 3,
            error_code: 86
        });
        let data = plain!(offset_delete_response::OffsetDeleteResponseTopic {
            name: text("t"),
            partitions: vec![partition]
        });
        self.writes(
            Response::OffsetDelete(Ok(topic([Code::GroupSubscribedToTopic]))),
            plain!(OffsetDeleteResponse { topics: vec![data] }),
        );
        self.writes(
            Response::OffsetDelete(Err(Code::GroupIdNotFound)),
            plain!(OffsetDeleteResponse { error_code: 69 }),
        );
    }

    fn find_coordinator(&mut self) {
        let keys: Vec<String> = self.since(4, vec!["g".into(), "h".into()], vec!["g".into()]);
        for kind in [0, self.since(1, 1, 0)] {
            let theirs = self.since(
                4,
                make!(FindCoordinatorRequest {
                    coordinator_keys: vec![text("g"), text("h")],
                    key_type: kind
                }),
                make!(FindCoordinatorRequest { key: text("g"), key_type: kind }),
            );
            self.reads(
                theirs,
                Request::FindCoordinator(FindCoordinator { kind, keys: keys.clone() }),
            );
        }
        for (ours, error_code, message, (id, host, port)) in [
            (Ok(Broker::at(2, "h:9").unwrap()), 0, None, (2, "h", 9)),
            (Err(refusal()), REFUSED, Some(text("why")), (-1, "", -1)),
        ] {
            let (node_id, error_message) = (BrokerId(id), self.since(1, message, Some(text(""))));
            let of_key = |key| {
                make!(find_coordinator_response::Coordinator {
                    key: text(key),
                    error_code,
                    error_message: error_message.clone(),
                    node_id,
                    host: text(host),
                    port
                })
            };
            let theirs = self.since(
                4,
                make!(FindCoordinatorResponse { coordinators: vec![of_key("g"), of_key("h")] }),
                make!(FindCoordinatorResponse {
                    error_code,
                    error_message,
                    node_id,
                    host: text(host),
                    port
                }),
            );
            self.writes(Response::FindCoordinator(keys.clone(), ours), theirs);
        }
    }

    fn describe_cluster(&mut self) {
        let endpoint_type = self.since(1, 2, 1);
        self.reads(
            make!(DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                endpoint_type
            }),
            Request::DescribeCluster(DescribeCluster { with_operations: true, endpoint_type }),
        );
        let ours = Metadata {
            brokers: vec![Broker::at(2, "h:9").unwrap()],
            cluster_id: Some("c".into()),
            leader: Some(2),
            operations: Some(Operations::IDEMPOTENT_WRITE),
            ..Metadata::default()
        };
        let broker = make!(describe_cluster_response::DescribeClusterBroker {
            broker_id: BrokerId(2),
            host: text("h"),
            port: 9
        });
        let theirs = make!(DescribeClusterResponse {
            cluster_id: text("c"),
            controller_id: BrokerId(2),
            brokers: vec![broker],
            cluster_authorized_operations: 4096
        });
        self.writes(Response::DescribeCluster(Ok(ours)), theirs);
        self.writes(
            Response::DescribeCluster(Err(refusal())),
            make!(DescribeClusterResponse {
                error_code: REFUSED,
                error_message: Some(text("why"))
            }),
        );
    }

    fn describe_log_dirs(&mut self) {
        let data = make!(describe_log_dirs_request::DescribableLogDirTopic {
            topic: text("t"),
            partitions: vec![3]
        });
        for (topics, ours) in [(Some(vec![data]), Some(topic([()]))), (None, None)] {
            self.reads(make!(DescribeLogDirsRequest { topics }), Request::DescribeLogDirs(ours));
        }
        let partition = make!(describe_log_dirs_response::DescribeLogDirsPartition {
            partition_index: 3,
            partition_size: 70
        });
        let data = make!(describe_log_dirs_response::DescribeLogDirsTopic {
            name: text("t"),
            partitions: vec![partition]
        });
        let result = make!(describe_log_dirs_response::DescribeLogDirsResult {
            log_dir: text("/d"),
            topics: vec![data],
            usable_bytes: self.since(4, 9, -1)
        });
        let ours = LogDir {
            path: "/d".into(),
            sizes: topic([70]),
            total_bytes: None,
            usable_bytes: Some(9),
        };
        self.writes(
            Response::DescribeLogDirs(Ok(ours)),
            make!(DescribeLogDirsResponse { results: vec![result] }),
        );
        self.writes(
            Response::DescribeLogDirs(Err(Code::ClusterAuthorizationFailed)),
            make!(DescribeLogDirsResponse { error_code: self.since(3, 31, 0) }),
        );
    }

    fn elect_leaders(&mut self) {
        let data =
            make!(elect_leaders_request::TopicPartitions { topic: text("t"), partitions: vec![3] });
        for (topic_partitions, ours) in [(Some(vec![data]), Some(topic([()]))), (None, None)] {
            self.reads(
                make!(ElectLeadersRequest { topic_partitions }),
                Request::ElectLeaders(ours),
            );
        }
        let partition = make!(elect_leaders_response::PartitionResult {
            partition_id: 3,
            error_code: 84,
            error_message: Some(text("why"))
        });
        let data = make!(elect_leaders_response::ReplicaElectionResult {
            topic: text("t"),
            partition_result: vec![partition]
        });
        self.writes(
            Response::ElectLeaders(
                Code::NotController,
                topic([Code::ElectionNotNeeded.because("why")]),
            ),
            make!(ElectLeadersResponse {
                error_code: self.since(1, 41, 0),
                replica_election_results: vec![data]
            }),
        );
    }

    fn list_reassignments(&mut self) {
        self.reads(
            make!(ListPartitionReassignmentsRequest { timeout_ms: 9 }),
            Request::ListPartitionReassignments,
        );
        self.writes(
            Response::ListPartitionReassignments(Ok(())),
            make!(ListPartitionReassignmentsResponse { error_message: None }),
        );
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
            requires_known_id: self.version >= 4,
            may_skip_assignment: self.version >= 9,
        };
        self.reads(theirs, Request::JoinGroup(ours));

        let members = vec![(self.member(0), "s".into())];
        let ours = Joined {
            generation: 9,
            protocol: "range".into(),
            protocol_type: "consumer".into(),
            skips_assignment: true,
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
            protocol_type: self.since(7, Some(text("consumer")), None),
            skip_assignment: self.version >= 9,
            leader: text("l"),
            member_id: text("own"),
            members: vec![member]
        });
        self.writes(Response::JoinGroup(Ok(ours)), theirs);
        self.writes(
            Response::JoinGroup(Err(NotJoined { code: Code::MemberIdRequired, id: "new".into() })),
            make!(JoinGroupResponse {
                error_code: 79,
                generation_id: -1,
                member_id: text("new"),
                protocol_name: self.since(7, None, Some(text("")))
            }),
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
            group_instance_id: self.instance(3),
            reason: self.instance(5)
        });
        let theirs = self.since(
            3,
            make!(LeaveGroupRequest { group_id: text("g"), members: vec![member; 2] }),
            make!(LeaveGroupRequest { group_id: text("g"), member_id: text("m") }),
        );
        self.reads(
            theirs,
            Request::LeaveGroup("g".into(), vec![self.member(3); self.since(3, 2, 1)]),
        );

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
            protocol_type: self.since(5, Some(text("consumer")), None),
            protocol_name: self.since(5, Some(text("range")), None),
            assignments: vec![share]
        });
        let ours = SyncRequest {
            of: self.membership(3),
            protocol_type: self.since(5, Some("consumer".into()), None),
            protocol: self.since(5, Some("range".into()), None),
            assignments: vec![("n".into(), "a".into())],
        };
        self.reads(theirs, Request::SyncGroup(ours));
        let ours = Synced {
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            assignment: "a".into(),
        };
        let theirs = make!(SyncGroupResponse {
            protocol_type: self.since(5, Some(text("consumer")), None),
            protocol_name: self.since(5, Some(text("range")), None),
            assignment: "a".into()
        });
        self.writes(Response::SyncGroup(Ok(ours)), theirs);
        self.writes(
            Response::SyncGroup(Err(Code::NotCoordinator)),
            make!(SyncGroupResponse { error_code: 16 }),
        );
    }

    fn describe_groups(&mut self) {
        self.reads(
            make!(DescribeGroupsRequest {
                groups: vec![text("g")],
                include_authorized_operations: self.version >= 3
            }),
            Request::DescribeGroups { names: vec!["g".into()], with_operations: self.version >= 3 },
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
            operations: Some(Operations::OF_GROUP),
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
                authorized_operations: self.since(3, 328, i32::MIN),
                members: vec![member]
            }),
            make!(describe_groups_response::DescribedGroup { group_id: text("h"), error_code: 24 }),
        ];
        let ours = vec![("g".into(), Ok(ours)), ("h".into(), Err(Code::InvalidGroupId))];
        self.writes(Response::DescribeGroups(ours), make!(DescribeGroupsResponse { groups }));
    }

    fn list_groups(&mut self) {
        let theirs = make!(ListGroupsRequest {
            states_filter: self.since(4, vec![text("Empty")], Vec::new()),
            types_filter: self.since(5, vec![text("Classic")], Vec::new())
        });
        let ours = Filter {
            states: self.since(4, vec!["Empty".into()], Vec::new()),
            types: self.since(5, vec!["Classic".into()], Vec::new()),
        };
        self.reads(theirs, Request::ListGroups(ours));
        let group = make!(list_groups_response::ListedGroup {
            group_id: text("g"),
            protocol_type: text("consumer"),
            group_state: text(self.since(4, "Empty", "")),
            group_type: text(self.since(5, "classic", ""))
        });
        let ours = Listed { group: "g".into(), protocol_type: "consumer".into(), state: "Empty" };
        self.writes(
            Response::ListGroups(Ok(vec![ours])),
            make!(ListGroupsResponse { groups: vec![group] }),
        );
        self.writes(
            Response::ListGroups(Err(Code::CoordinatorNotAvailable)),
            make!(ListGroupsResponse { error_code: 15 }),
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
            Response::DeleteGroups(vec![("g".into(), Code::NonEmptyGroup)]),
            make!(DeleteGroupsResponse { results: vec![result] }),
        );
    }

    fn sasl_handshake(&mut self) {
        self.reads(
            plain!(SaslHandshakeRequest { mechanism: text("GSSAPI") }),
            Request::SaslHandshake("GSSAPI".into()),
        );
        let theirs =
            plain!(SaslHandshakeResponse { error_code: 33, mechanisms: vec![text("PLAIN")] });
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
                assignments: vec![(0, vec![1]); assignments.len()],
                configs: vec![set()],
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
        let config = make!(create_topics_response::CreatableTopicConfigs {
            name: text("k"),
            value: Some(text("v")),
            config_source: 1
        });
        let topics = vec![
            make!(create_topics_response::CreatableTopicResult {
                name: text("t"),
                topic_id: uuid(self.since(7, ID, TopicId::NONE)),
                error_message: None,
                num_partitions: self.since(5, 6, -1),
                replication_factor: self.since(5, 3, -1),
                configs: Some(self.since(5, vec![config], Vec::new()))
            }),
            make!(create_topics_response::CreatableTopicResult {
                name: text("u"),
                error_code: REFUSED,
                error_message: Some(text("why"))
            }),
        ];
        let created = Created {
            id: ID,
            partitions: 6,
            replicas: 3,
            settings: vec![setting(false, Source::Topic)],
        };
        self.writes(
            Response::CreateTopics(vec![("t".into(), Ok(created)), ("u".into(), Err(refusal()))]),
            make!(CreateTopicsResponse { topics }),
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
                assignments: assignments.as_ref().map(|_| vec![vec![1]]),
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
            Response::CreatePartitions(vec![("t".into(), Ok(()))]),
            make!(CreatePartitionsResponse { results: vec![result] }),
        );
    }

    fn delete_topics(&mut self) {
        let by_name = Deletion { name: Some("t".into()), id: TopicId::NONE };
        let ours =
            self.since(6, vec![by_name.clone(), Deletion { name: None, id: ID }], vec![by_name]);
        let topics = vec![
            make!(delete_topics_request::DeleteTopicState { name: Some(text("t")) }),
            make!(delete_topics_request::DeleteTopicState { topic_id: uuid(ID) }),
        ];
        let theirs = self.since(
            6,
            make!(DeleteTopicsRequest { topics }),
            make!(DeleteTopicsRequest { topic_names: vec![text("t")] }),
        );
        self.reads(theirs, Request::DeleteTopics(ours));
        let result = make!(delete_topics_response::DeletableTopicResult {
            name: Some(text("t")),
            topic_id: uuid(self.since(6, ID, TopicId::NONE)),
            error_code: REFUSED,
            error_message: self.since(5, Some(text("why")), None)
        });
        self.writes(
            Response::DeleteTopics(vec![(
                Deletion { name: Some("t".into()), id: ID },
                Err(refusal()),
            )]),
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
        for (theirs, ours) in [(None, Vec::new()), (Some(vec![text("k")]), vec!["k".into()])] {
            let asked = make!(describe_configs_request::DescribeConfigsResource {
                resource_type: 2,
                resource_name: text("t"),
                configuration_keys: theirs
            });
            self.reads(
                make!(DescribeConfigsRequest { resources: vec![asked], include_synonyms: true }),
                Request::DescribeConfigs(DescribeConfigs {
                    resources: vec![(resource(), ours)],
                    with_synonyms: true,
                }),
            );
        }
        for (is_read_only, ours, source) in [(true, Source::Topic, 1), (false, Source::Default, 5)]
        {
            let synonym = make!(describe_configs_response::DescribeConfigsSynonym {
                name: text("s"),
                value: Some(text("w")),
                source: 4
            });
            let config = make!(describe_configs_response::DescribeConfigsResourceResult {
                name: text("k"),
                value: Some(text("v")),
                read_only: is_read_only,
                config_source: source,
                synonyms: vec![synonym],
                config_type: self.since(3, 5, 0),
                documentation: self.since(3, None, Some(text("")))
            });
            let result = make!(describe_configs_response::DescribeConfigsResult {
                error_message: None,
                resource_type: 2,
                resource_name: text("t"),
                configs: vec![config]
            });
            let ours = setting(is_read_only, ours);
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
        let each =
            vec![Alteration { resource: resource(), edits: vec![set()], is_incremental: false }];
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
        for operation in [Edit::SET, Edit::DELETE, Edit::APPEND, Edit::SUBTRACT] {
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
            let edits = vec![Edit { operation, ..set() }];
            let each = vec![Alteration { resource: resource(), edits, is_incremental: true }];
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
    let is_shared = |case: &Case| {
        k::ApiKey::try_from(case.api as i16).unwrap().valid_versions().min <= case.version
    };
    let mut cases: Vec<_> = all.filter(is_shared).collect();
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

#[test]
fn unknown_tagged_fields_are_skipped_in_each_structure() {
    let size = |cases: Vec<Case>| {
        cases.iter().flat_map(|case| &case.frames).map(Bytes::len).sum::<usize>()
    };
    let without = size(checked_cases());
    TAGS.set([(90, Bytes::new()), (1000, vec![0xff; 200].into())].into());
    let with = size(checked_cases());
    TAGS.take();
    assert!(with > without);
}

/// The other codec lacks the versions in this test and the next.
#[test]
fn the_oldest_versions_have_other_fields() {
    const ONE: &[u8] = b"\0\0\0\x01";
    const NONE: &[u8] = &[0; 4];
    const T: &[u8] = b"\0\x01t";
    const SEVENTY: &[u8] = b"\0\0\0\0\0\0\0\x46";
    const KEY_VALUE: &[u8] = b"\0\x01k\0\x01v";
    let partition = &[ONE, T, ONE, b"\0\0\0\x03"].concat()[..];
    let check = |api,
                 version,
                 (request, ours): (&[&[u8]], Request),
                 (response, bytes): (Response, &[&[u8]])| {
        assert_eq!(decode_body(api, version, &request.concat()), Ok(ours));
        assert_eq!(Case::new(api, version).body_of(&response), bytes.concat(), "{api:?} {version}");
    };
    check(
        Api::ListOffsets,
        0,
        (&[NONE, partition, &[0xff; 8], ONE], Request::ListOffsets(topic([Seek::End]))),
        (
            Response::ListOffsets(topic([Ok(Found { offset: Some(70), time_ms: None })])),
            &[partition, &[0; 2], ONE, SEVENTY],
        ),
    );
    let of = Membership { generation: 1, ..Case::new(Api::OffsetCommit, 1).membership(7) };
    let committed = topic([Committed { offset: Some(70), leader_epoch: None, note: "t".into() }]);
    check(
        Api::OffsetCommit,
        1,
        (
            &[b"\0\x01g", ONE, b"\0\x01m", partition, SEVENTY, &[0xff; 8], T],
            Request::OffsetCommit(of, committed),
        ),
        (Response::OffsetCommit(topic([Code::None])), &[partition, &[0; 2]]),
    );
    for (version, validate, message) in [(0, &[][..], &[][..]), (1, &[1], b"\0\x03why")] {
        let new = NewTopic {
            name: "t".into(),
            partitions: 1,
            replicas: 3,
            assignments: Vec::new(),
            configs: vec![set()],
        };
        let ours = Request::CreateTopics(Changes { each: vec![new], validate_only: version == 1 });
        check(
            Api::CreateTopics,
            version,
            (&[ONE, T, ONE, &[0, 3], NONE, ONE, KEY_VALUE, NONE, validate], ours),
            (
                Response::CreateTopics(vec![("t".into(), Err(refusal()))]),
                &[ONE, T, &[0xff; 2], message],
            ),
        );
    }
    let deletion = Deletion { name: Some("t".into()), id: TopicId::NONE };
    check(
        Api::DeleteTopics,
        0,
        (&[ONE, T, NONE], Request::DeleteTopics(vec![deletion.clone()])),
        (Response::DeleteTopics(vec![(deletion, Ok(()))]), &[ONE, T, &[0; 2]]),
    );
    let asked = DescribeConfigs { resources: vec![(resource(), Vec::new())], with_synonyms: false };
    check(
        Api::DescribeConfigs,
        0,
        (&[ONE, &[2], T, &[0xff; 4]], Request::DescribeConfigs(asked)),
        (
            Response::DescribeConfigs(vec![(
                resource(),
                Ok(vec![setting(false, Source::Default)]),
            )]),
            &[NONE, ONE, &[0, 0, 0xff, 0xff, 2], T, ONE, KEY_VALUE, &[0, 1, 0]],
        ),
    );
    let dir =
        LogDir { path: "t".into(), sizes: topic([70]), total_bytes: None, usable_bytes: None };
    check(
        Api::DescribeLogDirs,
        0,
        (&[partition], Request::DescribeLogDirs(Some(topic([()])))),
        (Response::DescribeLogDirs(Ok(dir)), &[NONE, ONE, &[0; 2], T, partition, SEVENTY, &[0; 9]]),
    );
}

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
    assert_eq!(decode_body(Api::ApiVersions, 5, &[0xff]), Ok(Request::ApiVersions));
    let mut body = Case::new(Api::ApiVersions, 5).body_of(&Response::ApiVersions);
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
fn a_compact_length_is_not_trusted() {
    let group = |length: &[u8], bytes| {
        decode_body(Api::DeleteGroups, 2, &[&[0, 2], length, &vec![b'g'; bytes]].concat()).is_ok()
    };
    assert!(group(&[0x80, 0x80, 2], 32_767));
    assert!(!group(&[0x80, 0x80, 2], 32_766));
    assert!(!group(&[0x81, 0x80, 2], 32_768), "no response could repeat it");
    assert!(!group(&[0x81, 0x80, 0x80, 0x80, 0x10], 9), "it has 33 bits");
    assert!(!group(&[0x81, 0x80, 0x80, 0x80, 0x80, 0], 9), "it has six bytes");
}

#[test]
fn a_filter_of_groups_ignores_case() {
    let filter = |states: &[&str], types: &[&str]| {
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        Filter { states: words(states), types: words(types) }.allows("Stable")
    };
    assert!(filter(&[], &[]) && filter(&["Empty", "STABLE"], &["Classic"]));
    assert!(!filter(&["Empty"], &[]) && !filter(&[], &["consumer"]));
}

#[test]
fn only_codes_that_clients_expect_are_sent() {
    let codes: Vec<Code> = Api::ALL.iter().flat_map(|(api, _)| api.codes()).copied().collect();
    for (api, versions) in Api::ALL {
        for (version, &code) in versions.flat_map(|it| codes.iter().map(move |code| (it, code))) {
            let sent = api.expected(version, code);
            assert!(
                api.codes().contains(&sent) || sent == Code::UnknownServerError,
                "{api:?} {code:?}"
            );
            assert!(
                sent == code || !api.codes().contains(&code) || code == Code::KafkaStorageError
            );
        }
    }
    for (api, version, code, sent) in [
        (Api::Fetch, 11, Code::RequestTimedOut, Code::NotLeaderOrFollower),
        (Api::Fetch, 11, Code::InvalidTopic, Code::UnknownTopicOrPartition),
        (Api::Fetch, 11, Code::InvalidRequest, Code::UnknownServerError),
        (Api::Fetch, 5, Code::KafkaStorageError, Code::NotLeaderOrFollower),
        (Api::Fetch, 6, Code::KafkaStorageError, Code::KafkaStorageError),
        (Api::Produce, 3, Code::KafkaStorageError, Code::NotLeaderOrFollower),
        (Api::Produce, 3, Code::RequestTimedOut, Code::RequestTimedOut),
        (Api::Metadata, 1, Code::KafkaStorageError, Code::LeaderNotAvailable),
        (Api::Heartbeat, 3, Code::CoordinatorLoadInProgress, Code::CoordinatorNotAvailable),
        (Api::OffsetCommit, 7, Code::NotLeaderOrFollower, Code::NotCoordinator),
        (Api::OffsetCommit, 7, Code::RequestTimedOut, Code::CoordinatorNotAvailable),
        (Api::OffsetCommit, 7, Code::PolicyViolation, Code::InvalidCommitOffsetSize),
        (Api::OffsetFetch, 5, Code::CoordinatorNotAvailable, Code::NotCoordinator),
        (Api::JoinGroup, 5, Code::TopicAuthorizationFailed, Code::GroupAuthorizationFailed),
        (Api::InitProducerId, 1, Code::NotLeaderOrFollower, Code::CoordinatorLoadInProgress),
        (Api::CreateTopics, 4, Code::NotLeaderOrFollower, Code::NotController),
    ] {
        assert_eq!(api.expected(version, code), sent, "{api:?} {version} {code:?}");
    }
    let timed_out =
        vec![(Topic::Name("t".into()), vec![(3, Err(Code::RequestTimedOut.because("")))])];
    let mut body = Case::new(Api::Fetch, 11).body_of(&Response::Fetch(Ok(timed_out)));
    let theirs = k::FetchResponse::decode(&mut body, 11).unwrap();
    assert_eq!(theirs.responses[0].partitions[0].error_code, 6);
}

#[test]
fn each_code_has_the_number_that_the_other_codec_knows() {
    for &code in Api::ALL.iter().flat_map(|(api, _)| api.codes()) {
        let theirs =
            format!("{:?}", kafka_protocol::ResponseError::try_from_code(code as i16).unwrap());
        assert_eq!(theirs.trim_end_matches("Exception"), format!("{code:?}"));
    }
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
        Response::SaslAuthenticate(Err(Code::UnknownServerError.because("é".repeat(20_000))));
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
        let key = k::ApiKey::try_from(case.api as i16).unwrap();
        let head = case.head(key.request_header_version(case.version)).len();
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
