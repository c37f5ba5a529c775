//! The messages of share groups, and their sessions.

use tercet_kafka::TopicIds;
use tercet_kafka::groups::{
    Assigned, ConsumerDescription, ConsumerGroupDescription, ConsumerHeartbeat,
};
use tercet_kafka::requests::describe_share_group_offsets::{
    DescribedShareGroup, ShareOffset, TopicResults,
};
use tercet_kafka::shares::{
    Demand, ShareRequest, ShareResponse, ShareSessions, SharedPartition, Verdicts,
};
use tercet_streams::Verdict;

use super::*;

const IDS: TopicIds = TopicIds::of_cluster(u128::MAX);
const TIME: Duration = Duration::from_secs(2);
/// The first offset, the last one and the types of two batches.
const BATCHES: [(i64, i64, &[i8]); 2] = [(0, 9, &[1]), (20, 23, &[2, 2, 0, 3])];

fn acknowledging() -> ShareRequest {
    let verdicts = vec![
        (1..11, Verdict::Accept),
        (21..23, Verdict::Release(None)),
        (23..24, Verdict::Accept),
        (24..25, Verdict::Reject),
    ];
    ShareRequest {
        group: "g".into(),
        member: "m".into(),
        epoch: 9,
        partitions: [((ID, 3), Ok(verdicts))].into(),
        demand: None,
    }
}

fn shared() -> Result<ShareResponse, Refusal> {
    let partition = SharedPartition {
        unacknowledged: Some(refusal()),
        refusal: None,
        records: "r".into(),
        acquired: vec![(71..73, 2)],
    };
    Ok(ShareResponse { lease: TIME, partitions: [((ID, 3), partition)].into() })
}

fn acknowledge_request(batches: &[(i64, i64, &[i8])]) -> k::ShareAcknowledgeRequest {
    let batch = |&(first_offset, last_offset, types): &(i64, i64, &[i8])| {
        make!(share_acknowledge_request::AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec()
        })
    };
    let acknowledgement_batches = batches.iter().map(batch).collect();
    let partitions = vec![make!(share_acknowledge_request::AcknowledgePartition {
        partition_index: 3,
        acknowledgement_batches
    })];
    let topics =
        vec![make!(share_acknowledge_request::AcknowledgeTopic { topic_id: uuid(ID), partitions })];
    make!(ShareAcknowledgeRequest {
        group_id: Some(text("g")),
        member_id: Some(text("m")),
        share_session_epoch: 9,
        topics
    })
}

impl Case {
    pub(super) fn share_group_heartbeat(&mut self) {
        self.reads(
            make!(ShareGroupHeartbeatRequest {
                group_id: text("g"),
                member_id: text("m"),
                member_epoch: 9,
                rack_id: Some(text("r")),
                subscribed_topic_names: Some(vec![text("t")])
            }),
            Request::ShareGroupHeartbeat(ConsumerHeartbeat {
                rack: Some("r".into()),
                topics: Some(vec!["t".into()]),
                rebalance_timeout: Some(Duration::ZERO),
                owned: Some(Vec::new()),
                ..ConsumerHeartbeat::of(self.membership(i16::MAX))
            }),
        );
        let topic_partitions = vec![make!(share_group_heartbeat_response::TopicPartitions {
            topic_id: uuid(IDS.topic_id(7)),
            partitions: vec![3]
        })];
        let assignment =
            Some(make!(share_group_heartbeat_response::Assignment { topic_partitions }));
        let ours = Assigned {
            id: "m".into(),
            epoch: 9,
            interval: TIME,
            partitions: Some(vec![(7, vec![3])]),
            obstacle: None,
        };
        self.writes(
            Response::ShareGroupHeartbeat(IDS, Ok(ours)),
            make!(ShareGroupHeartbeatResponse {
                member_id: Some(text("m")),
                member_epoch: 9,
                heartbeat_interval_ms: 2000,
                assignment
            }),
        );
    }

    pub(super) fn share_group_describe(&mut self) {
        self.reads(
            make!(ShareGroupDescribeRequest {
                group_ids: vec![text("g")],
                include_authorized_operations: true
            }),
            Request::ShareGroupDescribe { names: vec!["g".into()], with_operations: true },
        );
        let members = vec![ConsumerDescription {
            member: self.member(i16::MAX),
            rack: Some("r".into()),
            epoch: 7,
            client_id: "c".into(),
            host: "h".into(),
            topics: vec!["t".into()],
            pattern: None,
            owned: vec![(7, "t".parse().unwrap(), vec![3])],
            target: Vec::new(),
            is_classic: false,
        }];
        let ours = ConsumerGroupDescription {
            state: "Stable",
            epoch: 9,
            assignment_epoch: 8,
            assignor: "simple".into(),
            members,
            operations: None,
        };
        let topic_partitions = vec![make!(share_group_describe_response::TopicPartitions {
            topic_id: uuid(IDS.topic_id(7)),
            topic_name: text("t"),
            partitions: vec![3]
        })];
        let members = vec![make!(share_group_describe_response::Member {
            member_id: text("m"),
            rack_id: Some(text("r")),
            member_epoch: 7,
            client_id: text("c"),
            client_host: text("h"),
            subscribed_topic_names: vec![text("t")],
            assignment: make!(share_group_describe_response::Assignment { topic_partitions })
        })];
        let groups = vec![make!(share_group_describe_response::DescribedGroup {
            group_id: text("g"),
            group_state: text("Stable"),
            group_epoch: 9,
            assignment_epoch: 8,
            assignor_name: text("simple"),
            members
        })];
        self.writes(
            Response::ShareGroupDescribe(IDS, vec![("g".into(), Ok(ours))]),
            make!(ShareGroupDescribeResponse { groups }),
        );
    }

    pub(super) fn share_fetch(&mut self) {
        let batches = BATCHES.map(|(first_offset, last_offset, types)| {
            make!(share_fetch_request::AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: types.to_vec()
            })
        });
        let partitions = vec![make!(share_fetch_request::FetchPartition {
            partition_index: 3,
            acknowledgement_batches: batches.into()
        })];
        let demand =
            Some(Demand { wait: TIME, records_max: 5, bytes_max: 70, forgotten: vec![(ID, 4)] });
        self.reads(
            make!(ShareFetchRequest {
                group_id: Some(text("g")),
                member_id: Some(text("m")),
                share_session_epoch: 9,
                max_wait_ms: 2000,
                min_bytes: 1,
                max_bytes: 70,
                max_records: 5,
                batch_size: 4,
                topics: vec![make!(share_fetch_request::FetchTopic {
                    topic_id: uuid(ID),
                    partitions
                })],
                forgotten_topics_data: vec![make!(share_fetch_request::ForgottenTopic {
                    topic_id: uuid(ID),
                    partitions: vec![4]
                })]
            }),
            Request::ShareFetch(ShareRequest { demand, ..acknowledging() }),
        );
        let partitions = vec![make!(share_fetch_response::PartitionData {
            partition_index: 3,
            acknowledge_error_code: REFUSED,
            acknowledge_error_message: Some(text("why")),
            current_leader: make!(share_fetch_response::LeaderIdAndEpoch {
                leader_id: -1,
                leader_epoch: -1
            }),
            records: Some("r".into()),
            acquired_records: vec![make!(share_fetch_response::AcquiredRecords {
                first_offset: 70,
                last_offset: 71,
                delivery_count: 2
            })]
        })];
        let responses = vec![make!(share_fetch_response::ShareFetchableTopicResponse {
            topic_id: uuid(ID),
            partitions
        })];
        self.writes(
            Response::ShareFetch(shared()),
            make!(ShareFetchResponse { acquisition_lock_timeout_ms: 2000, responses }),
        );
        self.writes(
            Response::ShareFetch(Err(refusal())),
            make!(ShareFetchResponse { error_code: REFUSED, error_message: Some(text("why")) }),
        );
    }

    pub(super) fn share_acknowledge(&mut self) {
        self.reads(acknowledge_request(&BATCHES), Request::ShareAcknowledge(acknowledging()));
        let partitions = vec![make!(share_acknowledge_response::PartitionData {
            partition_index: 3,
            error_code: REFUSED,
            error_message: Some(text("why")),
            current_leader: make!(share_acknowledge_response::LeaderIdAndEpoch {
                leader_id: -1,
                leader_epoch: -1
            })
        })];
        let responses = vec![make!(share_acknowledge_response::ShareAcknowledgeTopicResponse {
            topic_id: uuid(ID),
            partitions
        })];
        self.writes(
            Response::ShareAcknowledge(shared()),
            make!(ShareAcknowledgeResponse {
                acquisition_lock_timeout_ms: self.since(2, 2000, 0),
                responses
            }),
        );
    }

    pub(super) fn describe_share_group_offsets(&mut self) {
        let topics = Some(vec![make!(
            describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
                topic_name: text("t"),
                partitions: vec![3]
            }
        )]);
        let groups = vec![make!(
            describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
                group_id: text("g"),
                topics
            }
        )];
        self.reads(
            make!(DescribeShareGroupOffsetsRequest { groups }),
            Request::DescribeShareGroupOffsets(vec![("g".into(), Some(topic([()])))]),
        );
        let partitions = vec![make!(
            describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition {
                partition_index: 3,
                start_offset: 70,
                lag: self.since(1, 5, -1)
            }
        )];
        let topics = vec![make!(
            describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseTopic {
                topic_name: text("t"),
                topic_id: uuid(ID),
                partitions
            }
        )];
        let groups = vec![make!(
            describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup {
                group_id: text("g"),
                topics
            }
        )];
        let partitions = vec![(3, Ok(Some(ShareOffset { start_offset: 70, lag: 5 })))];
        let topics = Ok(vec![TopicResults { name: "t".into(), id: ID, partitions }]);
        self.writes(
            Response::DescribeShareGroupOffsets(vec![DescribedShareGroup {
                name: "g".into(),
                topics,
            }]),
            make!(DescribeShareGroupOffsetsResponse { groups }),
        );
    }

    pub(super) fn alter_share_group_offsets(&mut self) {
        let partitions = vec![make!(
            alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition {
                partition_index: 3,
                start_offset: 70
            }
        )];
        let topics =
            vec![make!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
                topic_name: text("t"),
                partitions
            })];
        self.reads(
            make!(AlterShareGroupOffsetsRequest { group_id: text("g"), topics }),
            Request::AlterShareGroupOffsets("g".into(), topic([70])),
        );
        let partitions = vec![make!(
            alter_share_group_offsets_response::AlterShareGroupOffsetsResponsePartition {
                partition_index: 3,
                error_code: REFUSED,
                error_message: Some(text("why"))
            }
        )];
        let responses =
            vec![make!(alter_share_group_offsets_response::AlterShareGroupOffsetsResponseTopic {
                topic_name: text("t"),
                topic_id: uuid(ID),
                partitions
            })];
        let partitions = vec![(3, Err(refusal()))];
        let ours = vec![TopicResults { name: "t".into(), id: ID, partitions }];
        self.writes(
            Response::AlterShareGroupOffsets(Ok(ours)),
            make!(AlterShareGroupOffsetsResponse { responses }),
        );
    }

    pub(super) fn delete_share_group_offsets(&mut self) {
        let topics =
            vec![make!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
                topic_name: text("t")
            })];
        self.reads(
            make!(DeleteShareGroupOffsetsRequest { group_id: text("g"), topics }),
            Request::DeleteShareGroupOffsets("g".into(), vec!["t".into()]),
        );
        let responses = vec![make!(
            delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic {
                topic_name: text("t"),
                topic_id: uuid(ID)
            }
        )];
        self.writes(
            Response::DeleteShareGroupOffsets(Ok(vec![("t".into(), Ok(ID))])),
            make!(DeleteShareGroupOffsetsResponse { responses }),
        );
    }
}

fn verdicts_of(batches: &[(i64, i64, &[i8])], is_renew_ack: bool) -> Option<Verdicts> {
    let mut body = Case::new(Api::ShareAcknowledge, 2).head(2);
    acknowledge_request(batches).with_is_renew_ack(is_renew_ack).encode(&mut body, 2).unwrap();
    let Request::ShareAcknowledge(request) = decode(body.into()).ok()?.1 else { panic!() };
    request.partitions.into_values().next()
}

#[test]
fn malformed_acknowledgements_fail_their_partition() {
    assert_eq!(verdicts_of(&[(0, 0, &[4])], true), Some(Ok(vec![(1..2, Verdict::Renew(None))])));
    assert_eq!(
        verdicts_of(&[(0, i64::MAX, &[1])], false),
        Some(Ok(vec![(1..(1 << 63) + 1, Verdict::Accept)]))
    );
    let wrong: [&[(i64, i64, &[i8])]; 7] = [
        &[(0, 0, &[4])],
        &[(0, 0, &[-1])],
        &[(0, 0, &[])],
        &[(0, 2, &[1, 1])],
        &[(-1, 0, &[1])],
        &[(1, 0, &[1])],
        &[(0, 1, &[1]), (1, 1, &[1])],
    ];
    for batches in wrong {
        assert!(verdicts_of(batches, false).unwrap().is_err(), "{batches:?}");
    }
    let alternating = [1, 2].repeat(ELEMENTS_MAX);
    assert_eq!(
        verdicts_of(&[(1, alternating.len().try_into().unwrap(), &alternating)], false),
        None
    );
}

fn fetching(member: &str, epoch: i32, added: &[i32], forgotten: &[i32]) -> ShareRequest {
    let demand = Some(Demand {
        forgotten: forgotten.iter().map(|it| (ID, *it)).collect(),
        ..Demand::default()
    });
    let partitions = added.iter().map(|it| ((ID, *it), Ok(Vec::new()))).collect();
    ShareRequest { group: "g".into(), member: member.into(), epoch, partitions, demand }
}

#[test]
fn a_session_takes_its_requests_in_order_until_it_is_closed_or_idle() {
    let mut sessions = ShareSessions::default();
    let mut step = |seconds, client, request| {
        let partitions = sessions.step(Duration::from_secs(seconds), (client, TIME), &request);
        partitions.map(|all| Vec::from_iter(all.iter().map(|it| it.1))).map_err(|why| why.code)
    };
    assert_eq!(step(0, "", fetching("m", 1, &[], &[])), Err(Code::ShareSessionNotFound));
    assert_eq!(step(0, "", fetching("m", 0, &[1, 2], &[])), Ok(vec![1, 2]));
    assert_eq!(step(0, "other", fetching("m", 1, &[], &[])), Err(Code::ShareSessionNotFound));
    assert_eq!(step(0, "", fetching("m", 2, &[], &[])), Err(Code::InvalidShareSessionEpoch));
    assert_eq!(step(0, "", fetching("m", 1, &[4], &[1])), Ok(vec![2, 4]));
    assert_eq!(step(61, "", ShareRequest { epoch: 2, ..acknowledging() }), Ok(vec![2, 4]));
    assert_eq!(step(61, "", fetching("m", -1, &[], &[])), Ok(vec![]));
    assert_eq!(step(61, "", fetching("m", 3, &[], &[])), Err(Code::ShareSessionNotFound));
    assert_eq!(step(61, "", fetching("m", 0, &[1], &[])), Ok(vec![1]));
    assert_eq!(step(124, "", fetching("m", 1, &[], &[])), Err(Code::ShareSessionNotFound));

    let opened = (0..).map(|it| step(124, "greedy", fetching(&format!("m{it}"), 0, &[1], &[])));
    assert_eq!(opened.filter_map(Result::err).next(), Some(Code::ShareSessionLimitReached));
    assert_eq!(step(124, "other", fetching("m", 0, &[1], &[])), Ok(vec![1]));
}
