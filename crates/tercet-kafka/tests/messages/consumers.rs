//! The messages of the consumer protocol.

use tercet_kafka::TopicIds;
use tercet_kafka::groups::{
    Assigned, ConsumerDescription, ConsumerGroupDescription, ConsumerHeartbeat,
};

use super::*;

const IDS: TopicIds = TopicIds::of_cluster(u128::MAX);

impl Case {
    pub(super) fn consumer_group_heartbeat(&mut self) {
        let bare = make!(ConsumerGroupHeartbeatRequest {
            group_id: text("g"),
            member_id: text("m"),
            member_epoch: 9,
            instance_id: self.instance(0)
        });
        self.reads(
            bare.clone(),
            Request::ConsumerGroupHeartbeat(ConsumerHeartbeat::of(self.membership(0))),
        );
        let topic_id = uuid(IDS.topic_id(7));
        let owned = make!(consumer_group_heartbeat_request::TopicPartitions {
            topic_id,
            partitions: vec![3]
        });
        let full = bare
            .with_rack_id(Some(text("r")))
            .with_rebalance_timeout_ms(2000)
            .with_subscribed_topic_names(Some(vec![text("t")]))
            .with_subscribed_topic_regex(self.instance(1))
            .with_server_assignor(Some(text("range")))
            .with_topic_partitions(Some(vec![owned]));
        let (time, partitions) = (Duration::from_secs(2), Some(vec![(7, vec![3])]));
        let ours = ConsumerHeartbeat {
            of: self.membership(0),
            rack: Some("r".into()),
            rebalance_timeout: Some(time),
            topics: Some(vec!["t".into()]),
            pattern: self.member(1).instance,
            assignor: Some("range".into()),
            owned: partitions.clone(),
        };
        self.reads(full, Request::ConsumerGroupHeartbeat(ours));

        let topic_partitions = vec![make!(consumer_group_heartbeat_response::TopicPartitions {
            topic_id,
            partitions: vec![3]
        })];
        let assignment =
            Some(make!(consumer_group_heartbeat_response::Assignment { topic_partitions }));
        let ours =
            Assigned { id: "m".into(), epoch: 9, interval: time, partitions, obstacle: None };
        self.writes(
            Response::ConsumerGroupHeartbeat(IDS, Ok(ours)),
            make!(ConsumerGroupHeartbeatResponse {
                member_id: Some(text("m")),
                member_epoch: 9,
                heartbeat_interval_ms: 2000,
                assignment
            }),
        );
        self.writes(
            Response::ConsumerGroupHeartbeat(IDS, Err(refusal())),
            make!(ConsumerGroupHeartbeatResponse {
                error_code: REFUSED,
                error_message: Some(text("why"))
            }),
        );
    }

    pub(super) fn consumer_group_describe(&mut self) {
        self.reads(
            make!(ConsumerGroupDescribeRequest {
                group_ids: vec![text("g")],
                include_authorized_operations: true
            }),
            Request::ConsumerGroupDescribe { names: vec!["g".into()], with_operations: true },
        );
        let members = vec![ConsumerDescription {
            member: self.member(0),
            rack: None,
            epoch: 7,
            client_id: "c".into(),
            host: "h".into(),
            topics: vec!["t".into()],
            pattern: Some("p".into()),
            owned: Vec::new(),
            target: vec![(7, "t".parse().unwrap(), vec![3])],
            is_classic: false,
        }];
        let ours = ConsumerGroupDescription {
            state: "Assigning",
            epoch: 9,
            assignment_epoch: 8,
            assignor: "range".into(),
            members,
            operations: None,
        };
        let topic_partitions = vec![make!(consumer_group_describe_response::TopicPartitions {
            topic_id: uuid(IDS.topic_id(7)),
            topic_name: text("t"),
            partitions: vec![3]
        })];
        let target_assignment =
            make!(consumer_group_describe_response::Assignment { topic_partitions });
        let members = vec![make!(consumer_group_describe_response::Member {
            member_id: text("m"),
            instance_id: self.instance(0),
            member_epoch: 7,
            client_id: text("c"),
            client_host: text("h"),
            subscribed_topic_names: vec![text("t")],
            subscribed_topic_regex: Some(text("p")),
            target_assignment,
            member_type: self.since(1, 1, -1)
        })];
        let groups = vec![make!(consumer_group_describe_response::DescribedGroup {
            group_id: text("g"),
            group_state: text("Assigning"),
            group_epoch: 9,
            assignment_epoch: 8,
            assignor_name: text("range"),
            members
        })];
        self.writes(
            Response::ConsumerGroupDescribe(IDS, vec![("g".into(), Ok(ours))]),
            make!(ConsumerGroupDescribeResponse { groups }),
        );
    }
}
