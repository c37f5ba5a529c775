//! The cases for the requests that write and read records.

use super::*;

impl Case {
    pub(super) fn produce(&mut self) {
        for transactional_id in [None, Some(text("x"))] {
            let ours = Produce {
                transactional_id: if transactional_id.is_some() { "x" } else { "" }.into(),
                acks: -1,
                timeout: Duration::from_secs(2),
                batches: self.topic(13, ["batch".into()]),
            };
            let partition = make!(produce_request::PartitionProduceData {
                index: 3,
                records: Some("batch".into())
            });
            let data = make!(produce_request::TopicProduceData {
                name: self.name(13),
                topic_id: self.id(13),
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
                record_errors: self.since(
                    8,
                    vec![make!(produce_response::BatchIndexAndErrorMessage { batch_index: 9 })],
                    Vec::new()
                ),
                error_message: self.since(8, Some(text("why")), None)
            }),
        ];
        let data = make!(produce_response::TopicProduceResponse {
            name: self.name(13),
            topic_id: self.id(13),
            partition_responses: partitions
        });
        self.writes(
            Response::Produce(self.topic(
                13,
                [
                    Ok(Produced { offset: 70, time_ms: Some(5), first_offset: Some(60) }),
                    Err(Refusal { records: vec![9], ..refusal() }),
                ],
            )),
            make!(ProduceResponse { responses: vec![data] }),
        );
    }

    pub(super) fn fetch(&mut self) {
        let named = self.since(13, TopicRef::Id(ID), TopicRef::Name("t".into()));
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
        let forgotten = make!(fetch_request::ForgottenTopic {
            topic: text(name),
            topic_id: uuid(id),
            partitions: vec![5]
        });
        let theirs = make!(FetchRequest {
            max_wait_ms: 500,
            min_bytes: 7,
            max_bytes: 900,
            isolation_level: 1,
            session_id,
            session_epoch,
            forgotten_topics_data: self.since(7, vec![forgotten], vec![]),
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
                isolation: Isolation::Committed,
                session_id,
                session_epoch,
                has_ids: self.since(13, true, false),
                from,
                forgotten: self.since(7, vec![(named.clone(), vec![(5, ())])], vec![]),
            }),
        );

        // Their length takes three bytes as a varint.
        let records = vec![Bytes::from(vec![1; 20_000]), "batch".into()];
        let partitions = vec![
            make!(fetch_response::PartitionData {
                partition_index: 3,
                high_watermark: 80,
                last_stable_offset: 75,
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
            (3, Ok(Fetched { first_offset: 60, end_offset: 80, stable_offset: 75, records })),
            (4, Err(refusal())),
        ];
        self.writes(
            Response::Fetch(Ok((8, vec![(named, ours)]))),
            make!(FetchResponse { session_id, responses: vec![data] }),
        );
        self.writes(
            Response::Fetch(Err(Code::FetchSessionIdNotFound)),
            make!(FetchResponse { error_code: self.since(7, 70, 0) }),
        );
    }

    pub(super) fn list_offsets(&mut self) {
        let partition = |(index, time)| {
            make!(list_offsets_request::ListOffsetsPartition {
                partition_index: index,
                timestamp: time
            })
        };
        let partitions = (3..).zip([-2, -1, 500, -3, -4, -5, -7]).map(partition).collect();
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
        let (isolation_level, isolation) =
            self.since(2, (1, Isolation::Committed), (0, Isolation::Uncommitted));
        self.reads(
            make!(ListOffsetsRequest { isolation_level, topics: vec![data] }),
            Request::ListOffsets(isolation, ours),
        );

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
        let ours =
            topic([Ok(FoundOffset { offset: Some(70), time_ms: Some(501) }), Err(refusal())]);
        self.writes(Response::ListOffsets(ours), make!(ListOffsetsResponse { topics: vec![data] }));
    }
}
