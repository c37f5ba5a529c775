//! The cases for the requests of transactional producers, and for those that list them.

use tercet_kafka::transactions::{self as ours, Init, Transactor};
use tercet_streams::{ProducerEpoch, ProducerInfo};

use super::*;

const INSTANCE: ProducerEpoch = ProducerEpoch::new(77, 6);
const PRODUCER: k::ProducerId = k::ProducerId(77);

fn sender() -> Transactor {
    Transactor { id: "x".into(), instance: Some(INSTANCE) }
}

impl Case {
    /// Returns the number with which a response says that its producer is fenced.
    fn fenced(&self, since: i16) -> i16 {
        self.since(since, 90, 47)
    }

    pub(super) fn init_producer_id(&mut self) {
        self.reads(
            make!(InitProducerIdRequest { transactional_id: None, transaction_timeout_ms: -1 }),
            Request::InitProducerId(Init {
                id: String::new(),
                timeout: Duration::ZERO,
                holds: None,
            }),
        );
        let (producer_id, producer_epoch) = self.since(3, (PRODUCER, 6), (k::ProducerId(-1), -1));
        let (transactional_id, holds) = (Some(text("x")), self.since(3, Some(INSTANCE), None));
        self.reads(
            make!(InitProducerIdRequest {
                transactional_id,
                transaction_timeout_ms: 2000,
                producer_id,
                producer_epoch
            }),
            Request::InitProducerId(Init {
                id: "x".into(),
                timeout: Duration::from_secs(2),
                holds,
            }),
        );
        self.writes(
            Response::InitProducerId(Ok(INSTANCE)),
            make!(InitProducerIdResponse { producer_id: PRODUCER, producer_epoch: 6 }),
        );
        self.writes(
            Response::InitProducerId(Err(Code::ProducerFenced)),
            make!(InitProducerIdResponse { error_code: self.fenced(4), producer_epoch: -1 }),
        );
    }

    pub(super) fn add_partitions_to_txn(&mut self) {
        let data = make!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: text("t"),
            partitions: vec![3, 4]
        });
        let theirs = make!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: text("x"),
            v3_and_below_producer_id: PRODUCER,
            v3_and_below_producer_epoch: 6,
            v3_and_below_topics: vec![data]
        });
        self.reads(theirs, Request::AddPartitionsToTxn(sender(), topic([(), ()])));

        let partition = make!(add_partitions_to_txn_response::AddPartitionsToTxnPartitionResult {
            partition_index: 3,
            partition_error_code: self.fenced(2)
        });
        let data = make!(add_partitions_to_txn_response::AddPartitionsToTxnTopicResult {
            name: text("t"),
            results_by_partition: vec![partition]
        });
        self.writes(
            Response::AddPartitionsToTxn(topic([Code::ProducerFenced])),
            make!(AddPartitionsToTxnResponse { results_by_topic_v3_and_below: vec![data] }),
        );
    }

    pub(super) fn add_offsets_to_txn(&mut self) {
        let theirs = make!(AddOffsetsToTxnRequest {
            transactional_id: text("x"),
            producer_id: PRODUCER,
            producer_epoch: 6,
            group_id: text("g")
        });
        self.reads(theirs, Request::AddOffsetsToTxn(sender(), "g".into()));
        self.writes(
            Response::AddOffsetsToTxn(Code::ProducerFenced),
            make!(AddOffsetsToTxnResponse { error_code: self.fenced(2) }),
        );
    }

    pub(super) fn end_txn(&mut self) {
        for (producer_epoch, committed, instance) in [(6, true, Some(INSTANCE)), (-1, false, None)]
        {
            let theirs = make!(EndTxnRequest {
                transactional_id: text("x"),
                producer_id: PRODUCER,
                producer_epoch,
                committed
            });
            self.reads(theirs, Request::EndTxn(Transactor { instance, ..sender() }, committed));
        }
        let (producer_id, producer_epoch) = self.since(5, (PRODUCER, 6), ((-1).into(), -1));
        self.writes(
            Response::EndTxn(Ok(Some(INSTANCE))),
            make!(EndTxnResponse { producer_id, producer_epoch }),
        );
        self.writes(
            Response::EndTxn(Err(Code::ProducerFenced)),
            make!(EndTxnResponse { error_code: self.fenced(2) }),
        );
    }

    pub(super) fn txn_offset_commit(&mut self) {
        let partition = make!(txn_offset_commit_request::TxnOffsetCommitRequestPartition {
            partition_index: 3,
            committed_offset: 70,
            committed_leader_epoch: self.since(2, 5, -1),
            committed_metadata: Some(text("note"))
        });
        let data = make!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: self.name(6),
            topic_id: self.id(6),
            partitions: vec![partition]
        });
        let theirs = make!(TxnOffsetCommitRequest {
            transactional_id: text("x"),
            group_id: text("g"),
            producer_id: PRODUCER,
            producer_epoch: 6,
            generation_id_or_member_epoch: self.since(3, 9, -1),
            member_id: text(self.since(3, "m", "")),
            group_instance_id: self.instance(3),
            topics: vec![data]
        });
        let nobody =
            Membership { generation: -1, member: MemberId::default(), ..self.membership(3) };
        let leader_epoch = self.since(2, Some(5), None);
        let offsets = self
            .topic(6, [CommittedOffset { offset: Some(70), leader_epoch, note: "note".into() }]);
        let of = self.since(3, self.membership(3), nobody);
        self.reads(theirs, Request::TxnOffsetCommit(sender(), of, offsets));

        let partition = make!(txn_offset_commit_response::TxnOffsetCommitResponsePartition {
            partition_index: 3,
            error_code: 47
        });
        let data = make!(txn_offset_commit_response::TxnOffsetCommitResponseTopic {
            name: self.name(6),
            topic_id: self.id(6),
            partitions: vec![partition]
        });
        self.writes(
            Response::TxnOffsetCommit(self.topic(6, [Code::ProducerFenced])),
            make!(TxnOffsetCommitResponse { topics: vec![data] }),
        );
    }

    pub(super) fn list_transactions(&mut self) {
        let theirs = make!(ListTransactionsRequest {
            state_filters: vec![text("Ongoing")],
            producer_id_filters: vec![PRODUCER],
            transactional_id_pattern: self.since(2, Some(text("x.*")), None),
            duration_filter: self.since(1, 2000, -1)
        });
        let older_than = self.since(1, Some(Duration::from_secs(2)), None);
        let filter = ours::TransactionFilter {
            states: vec!["Ongoing".into()],
            producers: vec![77],
            older_than,
            pattern: self.since(2, "x.*", "").into(),
        };
        self.reads(theirs, Request::ListTransactions(filter));

        let state = make!(list_transactions_response::TransactionState {
            transactional_id: text("x"),
            producer_id: PRODUCER,
            transaction_state: text("Ongoing")
        });
        let listed = ours::ListedTransactions {
            unknown_states: vec!["Odd".into()],
            ids: vec![("x".into(), 77, "Ongoing")],
        };
        self.writes(
            Response::ListTransactions(Ok(listed)),
            make!(ListTransactionsResponse {
                unknown_state_filters: vec![text("Odd")],
                transaction_states: vec![state]
            }),
        );
        self.writes(
            Response::ListTransactions(Err(Code::CoordinatorNotAvailable)),
            make!(ListTransactionsResponse { error_code: 15 }),
        );
    }

    pub(super) fn describe_producers(&mut self) {
        let wanted = make!(describe_producers_request::TopicRequest {
            name: text("t"),
            partition_indexes: vec![3]
        });
        self.reads(
            make!(DescribeProducersRequest { topics: vec![wanted] }),
            Request::DescribeProducers(topic([()])),
        );
        let producer = make!(describe_producers_response::ProducerState {
            producer_id: PRODUCER,
            producer_epoch: 6,
            last_sequence: 9,
            last_timestamp: 480,
            coordinator_epoch: -1,
            current_txn_start_offset: 70
        });
        let partitions = vec![
            make!(describe_producers_response::PartitionResponse {
                partition_index: 3,
                error_message: None,
                active_producers: vec![producer]
            }),
            make!(describe_producers_response::PartitionResponse {
                partition_index: 4,
                error_code: REFUSED,
                error_message: Some(text("why"))
            }),
        ];
        let topics =
            vec![make!(describe_producers_response::TopicResponse { name: text("t"), partitions })];
        let ours = ProducerInfo {
            id: 77,
            epoch: 6,
            last_sequence: Some(9),
            record_seq: Some(72),
            time_ms: Some(480),
            open_seq: Some(71),
        };
        let ours = topic([Ok(vec![ours]), Err(refusal())]);
        self.writes(Response::DescribeProducers(ours), make!(DescribeProducersResponse { topics }));
    }

    pub(super) fn describe_transactions(&mut self) {
        self.reads(
            make!(DescribeTransactionsRequest { transactional_ids: vec![text("x"), text("y")] }),
            Request::DescribeTransactions(vec!["x".into(), "y".into()]),
        );
        let data = make!(describe_transactions_response::TopicData {
            topic: text("t"),
            partitions: vec![3]
        });
        let open = make!(describe_transactions_response::TransactionState {
            transactional_id: text("x"),
            transaction_state: text("Ongoing"),
            transaction_timeout_ms: 2000,
            transaction_start_time_ms: 500,
            producer_id: PRODUCER,
            producer_epoch: 6,
            topics: vec![data]
        });
        let unknown = make!(describe_transactions_response::TransactionState {
            error_code: 105,
            transactional_id: text("y"),
            transaction_start_time_ms: -1,
            producer_id: k::ProducerId(-1),
            producer_epoch: -1
        });
        let found = ours::TransactionDescription {
            state: "Ongoing",
            holder: INSTANCE,
            timeout: Duration::from_secs(2),
            begun_ms: Some(500),
            topics: topic([()]),
        };
        let results =
            vec![("x".into(), Ok(found)), ("y".into(), Err(Code::TransactionalIdNotFound))];
        self.writes(
            Response::DescribeTransactions(results),
            make!(DescribeTransactionsResponse { transaction_states: vec![open, unknown] }),
        );
    }
}
