//! The messages that only tools send.

use tercet_kafka::requests::describe_quorum::{Quorum, QuorumMember};
use tercet_kafka::requests::describe_topic_partitions::PartitionPage;

use super::*;

fn names_step(message: Option<&StrBytes>, step: &str) -> bool {
    message.is_some_and(|text| text.contains(step))
}

impl Case {
    /// Returns a response as the other codec reads it.
    fn read_back<T: Decodable + HeaderVersion>(&self, ours: &Response) -> T {
        let mut body = self.body_of(ours);
        body.advance(T::header_version(self.version).try_into().unwrap());
        let theirs = T::decode(&mut body, self.version).unwrap();
        assert!(body.is_empty());
        theirs
    }

    pub(super) fn describe_quorum(&mut self) {
        let partitions = vec![make!(describe_quorum_request::PartitionData { partition_index: 3 })];
        let topics =
            vec![make!(describe_quorum_request::TopicData { topic_name: text("t"), partitions })];
        self.reads(make!(DescribeQuorumRequest { topics }), Request::DescribeQuorum(topic([()])));
        let voters =
            vec![QuorumMember { id: 2, last: Some(71), heard_ms: Some(5), caught_up_ms: None }];
        let quorum = Quorum { leader: 1, term: 9, commit: 70, voters, observers: Vec::new() };
        let theirs: k::DescribeQuorumResponse = self.read_back(&Response::DescribeQuorum(
            topic([Ok(quorum)]),
            Vec::from_iter(Broker::at(2, "h:40000")),
        ));
        let log = &theirs.topics[0].partitions[0];
        assert_eq!((log.leader_id.0, log.leader_epoch, log.high_watermark), (1, 9, 70));
        assert_eq!(
            log.current_voters,
            [plain!(describe_quorum_response::ReplicaState {
                replica_id: BrokerId(2),
                log_end_offset: 71,
                last_fetch_timestamp: self.since(1, 5, -1)
            })]
        );
        assert_eq!(
            theirs.nodes.first().map(|node| node.listeners[0].port),
            self.since(2, Some(40000), None)
        );
    }

    pub(super) fn describe_topic_partitions(&mut self) {
        let topics =
            vec![make!(describe_topic_partitions_request::TopicRequest { name: text("t") })];
        let cursor = Some(make!(describe_topic_partitions_request::Cursor {
            topic_name: text("t"),
            partition_index: 1
        }));
        let page = |limit| PartitionPage { from: ("t".into(), 1), limit };
        self.reads(
            make!(DescribeTopicPartitionsRequest { topics, response_partition_limit: 2, cursor }),
            Request::DescribeTopicPartitions(vec!["t".into()], page(2)),
        );
        let topics = ["u", "s", "t"].map(|name| TopicMetadata {
            name: Some(name.into()),
            id: ID,
            partitions: Ok(2),
            assignments: Vec::new(),
            operations: None,
        });
        let metadata = Metadata { topics: topics.into(), ..Metadata::default() };
        for (limit, numbers, next) in
            [(1, &[1][..], Some(0)), (2, &[1, 0], Some(1)), (3, &[1, 0, 1], None)]
        {
            let theirs: k::DescribeTopicPartitionsResponse =
                self.read_back(&Response::DescribeTopicPartitions(metadata.clone(), page(limit)));
            assert!(
                theirs
                    .topics
                    .iter()
                    .flat_map(|it| &it.partitions)
                    .map(|it| &it.partition_index)
                    .eq(numbers)
            );
            assert_eq!(
                theirs.next_cursor.map(|it| (it.topic_name, it.partition_index)),
                next.map(|number| (text("u"), number))
            );
        }
    }

    pub(super) fn list_config_resources(&mut self) {
        let resource_type = self.since(1, 2, 16);
        self.reads(
            make!(ListConfigResourcesRequest {
                resource_types: self.since(1, vec![2], Vec::new())
            }),
            Request::ListConfigResources(vec![resource_type]),
        );
        let config_resources = vec![make!(list_config_resources_response::ConfigResource {
            resource_name: text("t"),
            resource_type
        })];
        self.writes(
            Response::ListConfigResources(Ok(vec![resource()])),
            make!(ListConfigResourcesResponse { config_resources }),
        );
    }

    pub(super) fn describe_acls(&mut self) {
        self.reads(k::DescribeAclsRequest::default(), Request::DescribeAcls);
        assert_eq!(
            self.read_back::<k::DescribeAclsResponse>(&Response::DescribeAcls).error_code,
            54
        );
    }

    pub(super) fn create_acls(&mut self) {
        let creations = vec![make!(create_acls_request::AclCreation { host: text("h") }); 2];
        self.reads(make!(CreateAclsRequest { creations }), Request::CreateAcls(2));
        let theirs: k::CreateAclsResponse = self.read_back(&Response::CreateAcls(2));
        assert!(names_step(theirs.results[1].error_message.as_ref(), "tercet token"));
    }

    pub(super) fn delete_acls(&mut self) {
        let filters = vec![make!(delete_acls_request::DeleteAclsFilter { host_filter: None }); 2];
        self.reads(make!(DeleteAclsRequest { filters }), Request::DeleteAcls(2));
        assert_eq!(
            self.read_back::<k::DeleteAclsResponse>(&Response::DeleteAcls(2)).filter_results[1]
                .error_code,
            54
        );
    }

    pub(super) fn describe_client_quotas(&mut self) {
        self.reads(k::DescribeClientQuotasRequest::default(), Request::DescribeClientQuotas);
        self.writes(
            Response::DescribeClientQuotas,
            make!(DescribeClientQuotasResponse { error_message: None }),
        );
    }

    pub(super) fn alter_client_quotas(&mut self) {
        let entity = vec![make!(alter_client_quotas_request::EntityData {
            entity_type: text("user"),
            entity_name: None
        })];
        let ops = vec![make!(alter_client_quotas_request::OpData { value: 1.5 })];
        let entries = vec![make!(alter_client_quotas_request::EntryData { entity, ops }); 2];
        let ours = vec![vec![("user".into(), None)]; 2];
        self.reads(
            make!(AlterClientQuotasRequest { entries }),
            Request::AlterClientQuotas(ours.clone()),
        );
        let theirs: k::AlterClientQuotasResponse =
            self.read_back(&Response::AlterClientQuotas(ours));
        assert!(names_step(theirs.entries[1].error_message.as_ref(), "[limits]"));
    }

    pub(super) fn describe_user_scram_credentials(&mut self) {
        let users = Some(vec![make!(describe_user_scram_credentials_request::UserName {
            name: text("u")
        })]);
        self.reads(
            make!(DescribeUserScramCredentialsRequest { users }),
            Request::DescribeUserScramCredentials(vec!["u".into()]),
        );
        let theirs: k::DescribeUserScramCredentialsResponse =
            self.read_back(&Response::DescribeUserScramCredentials(vec!["u".into()]));
        assert_eq!((theirs.error_code, theirs.results[0].error_code), (0, 91));
    }

    pub(super) fn alter_user_scram_credentials(&mut self) {
        let deletions =
            vec![make!(alter_user_scram_credentials_request::ScramCredentialDeletion {
                name: text("u")
            })];
        let upsertions =
            vec![make!(alter_user_scram_credentials_request::ScramCredentialUpsertion {
                name: text("v")
            })];
        let ours = vec!["u".into(), "v".into()];
        self.reads(
            make!(AlterUserScramCredentialsRequest { deletions, upsertions }),
            Request::AlterUserScramCredentials(ours.clone()),
        );
        let theirs: k::AlterUserScramCredentialsResponse =
            self.read_back(&Response::AlterUserScramCredentials(ours));
        assert!(names_step(theirs.results[1].error_message.as_ref(), "PLAIN"));
    }
}
