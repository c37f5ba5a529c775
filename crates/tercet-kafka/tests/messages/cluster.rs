//! The cases for the requests about the nodes, the topics and the login.

use super::*;

impl Case {
    pub(super) fn metadata(&mut self) {
        let named = make!(metadata_request::MetadataRequestTopic { name: Some(text("t")) });
        let by_id =
            make!(metadata_request::MetadataRequestTopic { name: None, topic_id: uuid(ID) });
        let (with_cluster_operations, with_topic_operations) =
            ((8..=10).contains(&self.version), self.version >= 8);
        // Version 0 has no null, and asks for all topics with an empty array.
        for (theirs, topics, creates) in [
            (Some(vec![named]), Some(vec![TopicRef::Name("t".into())]), self.version < 4),
            self.since(
                12,
                (Some(vec![by_id]), Some(vec![TopicRef::Id(ID)]), true),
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
                        assignments: vec![vec![3, 2]],
                        operations: Some(Operations::READ | Operations::WRITE),
                    },
                    TopicMetadata {
                        name: None,
                        id: TopicId::NONE,
                        partitions: Err(Code::UnknownTopicId),
                        assignments: Vec::new(),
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
                    replica_nodes: (if index == 0 { [2, 1] } else { [1, 2] }).map(BrokerId).into(),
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

    pub(super) fn find_coordinator(&mut self) {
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

    pub(super) fn describe_cluster(&mut self) {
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

    pub(super) fn sasl_handshake(&mut self) {
        self.reads(
            plain!(SaslHandshakeRequest { mechanism: text("GSSAPI") }),
            Request::SaslHandshake("GSSAPI".into()),
        );
        let theirs =
            plain!(SaslHandshakeResponse { error_code: 33, mechanisms: vec![text("PLAIN")] });
        self.writes(Response::SaslHandshake(Code::UnsupportedSaslMechanism), theirs);
    }

    pub(super) fn sasl_authenticate(&mut self) {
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

    pub(super) fn api_versions(&mut self) {
        let cluster_id = self.since(5, Some(text("c")), None);
        self.reads(
            plain!(ApiVersionsRequest { cluster_id }),
            Request::ApiVersions {
                software: String::new(),
                cluster: self.since(5, Some("c".into()), None),
            },
        );
        let features = [
            ("group.version", 0, 1),
            ("metadata.version", 7, 33),
            ("share.version", 0, 2),
            ("transaction.version", 0, 2),
        ];
        let supported = features.map(|(name, min_version, max_version)| {
            plain!(api_versions_response::SupportedFeatureKey {
                name: text(name),
                min_version,
                max_version
            })
        });
        let never_off = self.since(3, vec![supported[1].clone()], Vec::new());
        let finalized = features.map(|(name, _, level)| {
            plain!(api_versions_response::FinalizedFeatureKey {
                name: text(name),
                min_version_level: level,
                max_version_level: level
            })
        });
        let theirs = all_versions(0)
            .with_supported_features(self.since(4, supported.into(), never_off))
            .with_finalized_features(self.since(3, finalized.into(), Vec::new()))
            .with_finalized_features_epoch(self.since(3, 5, -1));
        self.writes(Response::ApiVersions(Code::None, 5), theirs);
    }
}
