//! The cases for the requests of consumer groups.

use super::*;

impl Case {
    pub(super) fn offset_commit(&mut self) {
        let partition = |index, offset, note| {
            make!(offset_commit_request::OffsetCommitRequestPartition {
                partition_index: index,
                committed_offset: offset,
                committed_metadata: note
            })
        };
        let partitions = vec![partition(3, 70, Some(text("note"))), partition(4, -1, None)];
        let data = make!(offset_commit_request::OffsetCommitRequestTopic {
            name: self.name(10),
            topic_id: self.id(10),
            partitions
        });
        let theirs = make!(OffsetCommitRequest {
            group_id: text("g"),
            generation_id_or_member_epoch: 9,
            member_id: text("m"),
            group_instance_id: self.instance(7),
            topics: vec![data]
        });
        let ours = self.topic(
            10,
            [
                CommittedOffset { offset: Some(70), leader_epoch: None, note: "note".into() },
                CommittedOffset { offset: Some(-1), ..CommittedOffset::default() },
            ],
        );
        self.reads(theirs, Request::OffsetCommit(self.membership(7), ours));

        let partition = make!(offset_commit_response::OffsetCommitResponsePartition {
            partition_index: 3,
            error_code: 22
        });
        let data = make!(offset_commit_response::OffsetCommitResponseTopic {
            name: self.name(10),
            topic_id: self.id(10),
            partitions: vec![partition]
        });
        self.writes(
            Response::OffsetCommit(self.topic(10, [Code::IllegalGeneration])),
            make!(OffsetCommitResponse { topics: vec![data] }),
        );
    }

    pub(super) fn offset_fetch(&mut self) {
        let data = make!(offset_fetch_request::OffsetFetchRequestTopic {
            name: text("t"),
            partition_indexes: vec![3, 4]
        });
        for (theirs, ours) in [(Some(vec![data]), Some(topic([(), ()]))), (None, None)] {
            self.reads(
                make!(OffsetFetchRequest {
                    group_id: text("g"),
                    topics: theirs,
                    require_stable: self.version >= 7
                }),
                Request::OffsetFetch(vec![("g".into(), ours)], self.version >= 7),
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
            self.writes(Response::OffsetFetch(vec![self.offsets(code)]), theirs);
        }
    }

    pub(super) fn offset_fetch_of_groups(&mut self) {
        let data = make!(offset_fetch_request::OffsetFetchRequestTopics {
            name: self.name(10),
            topic_id: self.id(10),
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
        let ours = vec![("g".into(), Some(self.topic(10, [(), ()]))), ("h".into(), None)];
        self.reads(make!(OffsetFetchRequest { groups }), Request::OffsetFetch(ours, false));

        let partition = |(index, offset, note, code)| {
            make!(offset_fetch_response::OffsetFetchResponsePartitions {
                partition_index: index,
                committed_offset: offset,
                metadata: Some(text(note)),
                error_code: code
            })
        };
        let data = make!(offset_fetch_response::OffsetFetchResponseTopics {
            name: self.name(10),
            topic_id: self.id(10),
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
            Response::OffsetFetch(vec![
                self.offsets(Code::None),
                self.offsets(Code::NotCoordinator),
            ]),
            make!(OffsetFetchResponse { groups: vec![group(0), group(16)] }),
        );
    }

    pub(super) fn offset_delete(&mut self) {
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

    pub(super) fn join_group(&mut self) {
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

    pub(super) fn heartbeat(&mut self) {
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

    pub(super) fn leave_group(&mut self) {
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

    pub(super) fn sync_group(&mut self) {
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
        let ours = SyncResponse {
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

    pub(super) fn describe_groups(&mut self) {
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
        let ours = GroupDescription {
            state: "Stable",
            kind: GroupKind::Classic,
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
                authorized_operations: self.since(3, 3400, i32::MIN),
                members: vec![member]
            }),
            make!(describe_groups_response::DescribedGroup { group_id: text("h"), error_code: 24 }),
            make!(describe_groups_response::DescribedGroup {
                group_id: text("unknown"),
                group_state: text("Dead"),
                error_code: self.since(6, Code::GroupIdNotFound as i16, 0)
            }),
        ];
        let unknown = GroupDescription { state: "Dead", ..GroupDescription::default() };
        let ours = vec![
            ("g".into(), Ok(ours)),
            ("h".into(), Err(Code::InvalidGroupId)),
            ("unknown".into(), Ok(unknown)),
        ];
        self.writes(Response::DescribeGroups(ours), make!(DescribeGroupsResponse { groups }));
    }

    pub(super) fn list_groups(&mut self) {
        let theirs = make!(ListGroupsRequest {
            states_filter: self.since(4, vec![text("Empty")], Vec::new()),
            types_filter: self.since(5, vec![text("Classic")], Vec::new())
        });
        let ours = GroupFilter {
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
        let ours = ListedGroup {
            group: "g".into(),
            protocol_type: "consumer".into(),
            kind: GroupKind::Classic,
            state: "Empty",
        };
        self.writes(
            Response::ListGroups(Ok(vec![ours])),
            make!(ListGroupsResponse { groups: vec![group] }),
        );
        self.writes(
            Response::ListGroups(Err(Code::CoordinatorNotAvailable)),
            make!(ListGroupsResponse { error_code: 15 }),
        );
    }

    pub(super) fn delete_groups(&mut self) {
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
}

proptest::proptest! {
    #[test]
    fn an_assignment_is_read_whole_or_not_at_all(version in 0..4_i16, topics: Vec<(u8, Vec<i32>)>) {
        use bytes::BufMut as _;
        use tercet_kafka::embedded::assigned;

        let topics = topics.into_iter().take(3).map(|(name, it)| (format!("{name:03}"), it));
        let (topics, mut bytes) = (Vec::from_iter(topics), version.to_be_bytes().to_vec());
        bytes.put_i32(topics.len().try_into().unwrap());
        for (name, partitions) in &topics {
            bytes.put_i16(3);
            bytes.put_slice(name.as_bytes());
            bytes.put_i32(partitions.len().try_into().unwrap());
            partitions.iter().for_each(|number| bytes.put_i32(*number));
        }
        for end in 0..bytes.len() {
            assert_eq!(assigned(bytes[..end].to_vec().into()), []);
        }
        // The assignor's own data follows.
        bytes.put_i32(-1);
        assert_eq!(assigned(bytes.into()), topics);
    }
}
