//! The cases for the requests that manage topics and settings.

use super::*;

impl Case {
    pub(super) fn describe_log_dirs(&mut self) {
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

    pub(super) fn elect_leaders(&mut self) {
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

    pub(super) fn list_reassignments(&mut self) {
        self.reads(
            make!(ListPartitionReassignmentsRequest { timeout_ms: 9 }),
            Request::ListPartitionReassignments,
        );
        self.writes(
            Response::ListPartitionReassignments(Ok(())),
            make!(ListPartitionReassignmentsResponse { error_message: None }),
        );
    }

    pub(super) fn create_topics(&mut self) {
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
            settings: vec![setting(false, SettingSource::Topic)],
        };
        self.writes(
            Response::CreateTopics(vec![("t".into(), Ok(created)), ("u".into(), Err(refusal()))]),
            make!(CreateTopicsResponse { topics }),
        );
    }

    pub(super) fn create_partitions(&mut self) {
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

    pub(super) fn delete_topics(&mut self) {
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

    pub(super) fn delete_records(&mut self) {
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

    pub(super) fn describe_configs(&mut self) {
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
        for (is_read_only, ours, source) in
            [(true, SettingSource::Topic, 1), (false, SettingSource::Default, 5)]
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

    pub(super) fn alter_configs(&mut self) {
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

    pub(super) fn incremental_alter_configs(&mut self) {
        for operation in
            [SettingEdit::SET, SettingEdit::DELETE, SettingEdit::APPEND, SettingEdit::SUBTRACT]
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
            let edits = vec![SettingEdit { operation, ..set() }];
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
