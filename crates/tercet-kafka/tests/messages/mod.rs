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
    Alteration, Changes, Created, Deletion, DescribeConfigs, LogDir, NewPartitions, NewTopic,
    Resource, Setting, SettingEdit, SettingSource, ValueType,
};
use tercet_kafka::cluster::{
    Broker, DescribeCluster, FindCoordinator, Login, Metadata, MetadataRequest, Operations,
    TopicMetadata,
};
use tercet_kafka::data::{Fetch, Fetched, FoundOffset, Produce, Produced, Seek};
use tercet_kafka::groups::{
    CommittedOffset, GroupDescription, GroupFilter, Join, Joined, ListedGroup, MemberDescription,
    MemberId, Membership, NotJoined, Offsets, SyncRequest, SyncResponse,
};
use tercet_kafka::{
    Api, ByPartition, Code, DecodeError, ELEMENTS_MAX, Refusal, Request, RequestHeader, Response,
    TopicId, TopicRef, decode,
};
use tercet_streams::{GroupKind, Isolation};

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

/// Makes a structure that can have tagged fields, and adds [`TAGS`] to it.
macro_rules! make {
    ($($structure:tt)*) => { plain!($($structure)*).with_unknown_tagged_fields(TAGS.with_borrow(Clone::clone)) };
}

// The macros must be defined before these.
mod admin;
mod cluster;
mod consumers;
mod data;
mod groups;
mod shares;
mod tools;
mod transactions;

fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

/// Returns an id in the type of the other codec.
fn uuid<T: FromStr<Err: Debug>>(id: TopicId) -> T {
    format!("{:032x}", id.0).parse().unwrap()
}

fn set() -> SettingEdit {
    SettingEdit { name: "k".into(), operation: SettingEdit::SET, value: Some("v".into()) }
}

fn setting(is_read_only: bool, source: SettingSource) -> Setting {
    let synonyms = vec![("s", "w".into(), SettingSource::Node)];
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
fn topic<T, N: From<&'static str>>(partitions: impl IntoIterator<Item = T>) -> ByPartition<T, N> {
    vec![("t".into(), (3..).zip(partitions).collect())]
}

fn resource() -> Resource {
    Resource { kind: Resource::TOPIC, name: "t".into() }
}

/// The partition, the offset, the note and the code of each of [`Case::offsets`].
const OFFSETS: [(i32, i64, &str, i16); 3] = [(3, 70, "note", 0), (4, -1, "", 0), (5, -1, "", 29)];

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

    fn header(&self) -> RequestHeader {
        let Self { api, version, .. } = *self;
        RequestHeader { api, version, correlation_id: CORRELATION, client_id: "client".into() }
    }

    /// Returns a value that exists from a version on, and `before` in earlier ones.
    fn since<T>(&self, version: i16, value: T, before: T) -> T {
        if self.version >= version { value } else { before }
    }

    /// This and the next two name the topic `t`, from a version on by its id.
    fn topic<T>(
        &self,
        id_since: i16,
        partitions: impl IntoIterator<Item = T>,
    ) -> ByPartition<T, TopicRef> {
        vec![(self.since(id_since, TopicRef::Id(ID), "t".into()), (3..).zip(partitions).collect())]
    }

    fn name(&self, id_since: i16) -> k::TopicName {
        text(self.since(id_since, "", "t"))
    }

    fn id<T: FromStr<Err: Debug>>(&self, since: i16) -> T {
        uuid(self.since(since, ID, TopicId::NONE))
    }

    fn offsets(&self, code: Code) -> Offsets {
        let found = CommittedOffset { offset: Some(70), leader_epoch: None, note: "note".into() };
        let topics =
            self.topic(10, [Ok(Some(found)), Ok(None), Err(Code::TopicAuthorizationFailed)]);
        Offsets { group: "g".into(), code, topics }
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
            Api::AddPartitionsToTxn => self.add_partitions_to_txn(),
            Api::AddOffsetsToTxn => self.add_offsets_to_txn(),
            Api::EndTxn => self.end_txn(),
            Api::TxnOffsetCommit => self.txn_offset_commit(),
            Api::ListTransactions => self.list_transactions(),
            Api::DescribeTransactions => self.describe_transactions(),
            Api::DescribeProducers => self.describe_producers(),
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
            Api::ConsumerGroupHeartbeat => self.consumer_group_heartbeat(),
            Api::ConsumerGroupDescribe => self.consumer_group_describe(),
            Api::ShareGroupHeartbeat => self.share_group_heartbeat(),
            Api::ShareGroupDescribe => self.share_group_describe(),
            Api::ShareFetch => self.share_fetch(),
            Api::ShareAcknowledge => self.share_acknowledge(),
            Api::DescribeShareGroupOffsets => self.describe_share_group_offsets(),
            Api::AlterShareGroupOffsets => self.alter_share_group_offsets(),
            Api::DeleteShareGroupOffsets => self.delete_share_group_offsets(),
            Api::DescribeQuorum => self.describe_quorum(),
            Api::DescribeTopicPartitions => self.describe_topic_partitions(),
            Api::ListConfigResources => self.list_config_resources(),
            Api::DescribeAcls => self.describe_acls(),
            Api::CreateAcls => self.create_acls(),
            Api::DeleteAcls => self.delete_acls(),
            Api::DescribeClientQuotas => self.describe_client_quotas(),
            Api::AlterClientQuotas => self.alter_client_quotas(),
            Api::DescribeUserScramCredentials => self.describe_user_scram_credentials(),
            Api::AlterUserScramCredentials => self.alter_user_scram_credentials(),
        }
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
        (
            &[NONE, partition, &[0xff; 8], ONE],
            Request::ListOffsets(Isolation::Uncommitted, topic([Seek::End])),
        ),
        (
            Response::ListOffsets(topic([Ok(FoundOffset { offset: Some(70), time_ms: None })])),
            &[partition, &[0; 2], ONE, SEVENTY],
        ),
    );
    let of = Membership { generation: 1, ..Case::new(Api::OffsetCommit, 1).membership(7) };
    let committed =
        topic([CommittedOffset { offset: Some(70), leader_epoch: None, note: "t".into() }]);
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
                Ok(vec![setting(false, SettingSource::Default)]),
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
    let expected =
        Request::Produce(Produce { transactional_id: String::new(), acks: 1, timeout, batches });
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
    assert_eq!(
        decode_body(Api::ApiVersions, 6, &[0xff]),
        Ok(Request::ApiVersions { software: String::new(), cluster: None })
    );
    let mut body = Case::new(Api::ApiVersions, 6).body_of(&Response::ApiVersions(Code::None, 5));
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
        GroupFilter { states: words(states), types: words(types) }
            .allows(GroupKind::Classic, "Stable")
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
                sent == code
                    || !api.codes().contains(&code)
                    || matches!(
                        code,
                        Code::KafkaStorageError | Code::ProducerFenced | Code::StaleMemberEpoch
                    )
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
        (Api::InitProducerId, 1, Code::NotLeaderOrFollower, Code::NotCoordinator),
        (Api::InitProducerId, 4, Code::PolicyViolation, Code::PolicyViolation),
        (Api::EndTxn, 3, Code::RequestTimedOut, Code::CoordinatorNotAvailable),
        (Api::Produce, 9, Code::ProducerFenced, Code::InvalidProducerEpoch),
        (Api::CreateTopics, 4, Code::NotLeaderOrFollower, Code::NotController),
    ] {
        assert_eq!(api.expected(version, code), sent, "{api:?} {version} {code:?}");
    }
    let timed_out =
        vec![(TopicRef::Name("t".into()), vec![(3, Err(Code::RequestTimedOut.because("")))])];
    let mut body = Case::new(Api::Fetch, 11).body_of(&Response::Fetch(Ok((0, timed_out))));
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
fn large_batches_are_sent_without_a_copy() {
    let parts = [(1, 70_000), (2, 70_000), (3, 9), (4, 70_000)];
    let records = parts.map(|(byte, size)| Bytes::from(vec![byte; size]));
    let fetched =
        Ok(Fetched { first_offset: 0, end_offset: 9, stable_offset: 9, records: records.to_vec() });
    let partitions = vec![(0, fetched.clone()), (1, fetched)];
    let response = Response::Fetch(Ok((0, vec![(TopicRef::Name("t".into()), partitions)])));
    let case = Case::new(Api::Fetch, 11);
    let theirs = k::FetchResponse::decode(&mut case.body_of(&response), 11).unwrap();
    let found = theirs.responses[0].partitions.iter().map(|it| it.records.clone().unwrap());
    assert!(found.eq([records.concat(), records.concat()]));
    let pieces = response.encode_in_pieces(&case.header());
    assert_eq!(pieces.iter().filter(|it| it.as_ptr() == records[3].as_ptr()).count(), 2);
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
            if let Ok((RequestHeader { api, version, .. }, _)) = decode(frame.into()) {
                let is_known = Api::ALL.iter().any(|it| it.0 == api && it.1.contains(&version));
                prop_assert!(is_known || api == Api::ApiVersions);
            }
        }
    });
}
