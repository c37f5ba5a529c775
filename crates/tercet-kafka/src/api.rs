//! The requests and responses, their versions, and their frames.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::code::{Code, Refusal};
use crate::records::encode_batch;
use crate::wire::{ELEMENTS_MAX, Reader, Topics, Writer, length};
use crate::{admin, cluster, data, groups};

/// A kind of request, with its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i16)]
#[allow(missing_docs, reason = "Kafka's protocol defines them by these names")]
pub enum Api {
    Produce = 0,
    Fetch = 1,
    ListOffsets = 2,
    Metadata = 3,
    OffsetCommit = 8,
    OffsetFetch = 9,
    FindCoordinator = 10,
    JoinGroup = 11,
    Heartbeat = 12,
    LeaveGroup = 13,
    SyncGroup = 14,
    DescribeGroups = 15,
    ListGroups = 16,
    SaslHandshake = 17,
    ApiVersions = 18,
    CreateTopics = 19,
    DeleteTopics = 20,
    DeleteRecords = 21,
    InitProducerId = 22,
    DescribeConfigs = 32,
    AlterConfigs = 33,
    SaslAuthenticate = 36,
    CreatePartitions = 37,
    DeleteGroups = 42,
    IncrementalAlterConfigs = 44,
}

impl Api {
    /// All kinds with their versions. Clients infer features from the lower ends: librdkafka compresses only
    /// if `Produce` begins at 0. The batches of versions before 3 are refused.
    pub const ALL: [(Self, RangeInclusive<i16>); 25] = [
        (Self::Produce, 0..=8),
        (Self::Fetch, 4..=11),
        (Self::ListOffsets, 1..=5),
        (Self::Metadata, 0..=8),
        (Self::OffsetCommit, 2..=7),
        (Self::OffsetFetch, 1..=5),
        (Self::FindCoordinator, 0..=2),
        (Self::JoinGroup, 0..=5),
        (Self::Heartbeat, 0..=3),
        (Self::LeaveGroup, 0..=3),
        (Self::SyncGroup, 0..=3),
        (Self::DescribeGroups, 0..=4),
        (Self::ListGroups, 0..=2),
        (Self::SaslHandshake, 0..=1),
        (Self::ApiVersions, 0..=3),
        (Self::CreateTopics, 2..=4),
        (Self::DeleteTopics, 1..=3),
        (Self::DeleteRecords, 0..=1),
        (Self::InitProducerId, 0..=1),
        (Self::DescribeConfigs, 1..=3),
        (Self::AlterConfigs, 0..=1),
        (Self::SaslAuthenticate, 0..=1),
        (Self::CreatePartitions, 0..=1),
        (Self::DeleteGroups, 0..=1),
        (Self::IncrementalAlterConfigs, 0..=0),
    ];
}

/// The header of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    /// The kind of the request.
    pub api: Api,
    /// Its version, which the response has, too.
    pub version: i16,
    /// The number that the response repeats.
    pub correlation_id: i32,
    /// The name that the client has given itself. It proves nothing.
    pub client_id: String,
}

/// The reason why a frame is no request. The protocol has no answer for it, so the connection ends.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The frame is too short for a header.
    #[error("this is no request of Kafka's protocol")]
    Header,
    /// The kind or the version is not in [`Api::ALL`].
    #[error(
        "version {version} of the request with key {key} is not supported: see docs/reference/kafka.md"
    )]
    Unsupported {
        /// The key of the kind.
        key: i16,
        /// The version.
        version: i16,
    },
    /// The body does not match its lengths, or is too large.
    #[error("a request {0:?} is malformed, or has more than {ELEMENTS_MAX} elements")]
    Body(Api),
}

/// The body of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Asks for [`Api::ALL`].
    ApiVersions,
    /// Chooses the SASL mechanism with this name.
    SaslHandshake(String),
    /// Logs in with a message of that mechanism.
    SaslAuthenticate(cluster::Login),
    /// Asks for the nodes and the topics.
    Metadata(cluster::MetadataRequest),
    /// Asks for the coordinator of a group, or of a transaction.
    FindCoordinator {
        /// Whether it is for a transaction.
        is_transactional: bool,
    },
    /// Asks for the id of an idempotent producer.
    InitProducerId {
        /// Whether the producer wants transactions.
        is_transactional: bool,
    },
    /// Appends batches.
    Produce(data::Produce),
    /// Reads records.
    Fetch(data::Fetch),
    /// Asks for offsets by time.
    ListOffsets(Topics<data::Seek>),
    /// Joins a group, or joins its next generation.
    JoinGroup(groups::Join),
    /// Asks for a member's assignment. The leader of the group sends those of all members, by their ids.
    SyncGroup(groups::Membership, Vec<(String, Bytes)>),
    /// Keeps a member in its group.
    Heartbeat(groups::Membership),
    /// Removes members from a group.
    LeaveGroup(String, Vec<groups::MemberId>),
    /// Stores offsets of a group.
    OffsetCommit(groups::Membership, Topics<groups::Committed>),
    /// Asks for offsets of a group: for all of them, if no topics are named.
    OffsetFetch(String, Option<Topics<()>>),
    /// Asks for the names of the groups.
    ListGroups,
    /// Asks for the members of groups.
    DescribeGroups(Vec<String>),
    /// Deletes the offsets of groups.
    DeleteGroups(Vec<String>),
    /// Creates topics.
    CreateTopics(admin::Changes<admin::NewTopic>),
    /// Adds partitions.
    CreatePartitions(admin::Changes<admin::NewPartitions>),
    /// Deletes topics.
    DeleteTopics(Vec<String>),
    /// Deletes the records before an offset, or all with -1.
    DeleteRecords(Topics<i64>),
    /// Asks for the settings with these names, or for all.
    DescribeConfigs(Vec<(admin::Resource, Option<Vec<String>>)>),
    /// Changes settings, in either of the two ways.
    AlterConfigs(admin::Changes<admin::Alteration>),
}

/// The body of a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// [`Api::ALL`].
    ApiVersions,
    /// Whether the mechanism is accepted. The response names `PLAIN`.
    SaslHandshake(Code),
    /// Whether the login is accepted.
    SaslAuthenticate(Result<(), Refusal>),
    /// The nodes and the topics.
    Metadata(cluster::Metadata),
    /// The coordinator.
    FindCoordinator(Result<cluster::Broker, Refusal>),
    /// The id of the producer.
    InitProducerId(Result<u64, Refusal>),
    /// The offset of the first record of each batch.
    Produce(Topics<Result<u64, Refusal>>),
    /// The records.
    Fetch(Topics<Result<data::Fetched, Refusal>>),
    /// The same, as consecutive batches that [`encode_batch`] has made.
    FetchEncoded(Topics<Result<data::Fetched<Vec<Bytes>>, Refusal>>),
    /// The offsets.
    ListOffsets(Topics<Result<data::Found, Refusal>>),
    /// The new generation.
    JoinGroup(Result<groups::Joined, Code>),
    /// The member's assignment.
    SyncGroup(Result<Bytes, Code>),
    /// Whether the member must join again.
    Heartbeat(Code),
    /// The result for each member.
    LeaveGroup(Result<Vec<(groups::MemberId, Code)>, Code>),
    /// The result for each offset.
    OffsetCommit(Topics<Code>),
    /// The result for the group, and the offsets.
    OffsetFetch(Code, Topics<Result<Option<groups::Committed>, Code>>),
    /// The groups, each with the type of its protocol.
    ListGroups(Result<Vec<(String, String)>, Code>),
    /// The groups.
    DescribeGroups(Vec<(String, Result<groups::Description, Code>)>),
    /// The result for each topic or group of `DeleteTopics` or `DeleteGroups`.
    Deleted(Vec<(String, Code)>),
    /// The result for each topic of `CreateTopics` or `CreatePartitions`.
    Created(Vec<(String, Result<(), Refusal>)>),
    /// The first offset that is left in each partition.
    DeleteRecords(Topics<Result<u64, Refusal>>),
    /// The settings.
    DescribeConfigs(Vec<(admin::Resource, Result<Vec<admin::Setting>, Refusal>)>),
    /// The result for each resource.
    AlterConfigs(Vec<(admin::Resource, Result<(), Refusal>)>),
}

/// Decodes a frame without its length.
///
/// # Errors
/// Returns an error if it is no request that [`Api::ALL`] lists.
pub fn decode(frame: Bytes) -> Result<(Header, Request), DecodeError> {
    let r = &mut Reader::new(frame);
    let mut fields = || Some((r.i16()?, r.i16()?, r.i32()?, r.string()?));
    let (key, version, correlation_id, client_id) = fields().ok_or(DecodeError::Header)?;
    // A client learns the versions from the refusal of its `ApiVersions`.
    let is_it = |(api, versions): &(Api, RangeInclusive<i16>)| {
        *api as i16 == key && (versions.contains(&version) || *api == Api::ApiVersions)
    };
    let (api, _) =
        Api::ALL.into_iter().find(is_it).ok_or(DecodeError::Unsupported { key, version })?;
    r.version = version;
    let request = decode_body(api, r).ok_or(DecodeError::Body(api))?;
    Ok((Header { api, version, correlation_id, client_id }, request))
}

/// Fields at the end of a body are left unread if they mean nothing here.
fn decode_body(api: Api, r: &mut Reader) -> Option<Request> {
    Some(match api {
        Api::ApiVersions => Request::ApiVersions,
        Api::SaslHandshake => Request::SaslHandshake(r.string()?),
        Api::SaslAuthenticate => Request::SaslAuthenticate(cluster::Login(r.bytes()?)),
        Api::Metadata => Request::Metadata(cluster::MetadataRequest::decode(r)?),
        Api::FindCoordinator => {
            r.string()?;
            Request::FindCoordinator { is_transactional: r.since(1, Reader::bool)? }
        }
        Api::InitProducerId => {
            Request::InitProducerId { is_transactional: !r.string()?.is_empty() }
        }
        Api::Produce => Request::Produce(data::Produce::decode(r)?),
        Api::Fetch => Request::Fetch(data::Fetch::decode(r)?),
        Api::ListOffsets => Request::ListOffsets(data::decode_seeks(r)?),
        Api::JoinGroup => Request::JoinGroup(groups::Join::decode(r)?),
        Api::SyncGroup => {
            Request::SyncGroup(groups::Membership::decode(r, 3)?, groups::named_bytes(r)?)
        }
        Api::Heartbeat => Request::Heartbeat(groups::Membership::decode(r, 3)?),
        Api::LeaveGroup => Request::LeaveGroup(r.string()?, groups::decode_leavers(r)?),
        Api::OffsetCommit => {
            Request::OffsetCommit(groups::Membership::decode(r, 7)?, groups::decode_commits(r)?)
        }
        Api::OffsetFetch => Request::OffsetFetch(r.string()?, r.nullable_topics(|_| Some(()))?),
        Api::ListGroups => Request::ListGroups,
        Api::DescribeGroups => Request::DescribeGroups(r.array(Reader::string)?),
        Api::DeleteGroups => Request::DeleteGroups(r.array(Reader::string)?),
        Api::CreateTopics => Request::CreateTopics(admin::decode_new_topics(r)?),
        Api::CreatePartitions => Request::CreatePartitions(admin::decode_new_partitions(r)?),
        Api::DeleteTopics => Request::DeleteTopics(r.array(Reader::string)?),
        Api::DeleteRecords => Request::DeleteRecords(r.topics(Reader::i64)?),
        Api::DescribeConfigs => {
            Request::DescribeConfigs(r.array(|r| {
                Some((admin::Resource::decode(r)?, r.nullable_array(Reader::string)?))
            })?)
        }
        Api::AlterConfigs => Request::AlterConfigs(admin::decode_alterations(r, false)?),
        Api::IncrementalAlterConfigs => Request::AlterConfigs(admin::decode_alterations(r, true)?),
    })
}

impl Response {
    /// Returns the frame that answers the request with this header, with its length.
    pub fn encode(&self, to: &Header) -> Vec<u8> {
        let mut w = Writer { version: to.version, out: Vec::with_capacity(128) };
        self.encode_body(w.i32(0).i32(to.correlation_id));
        let size = length(w.out.len() - 4);
        w.out[..4].copy_from_slice(&size.to_be_bytes());
        w.out
    }

    fn encode_body<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        match self {
            Self::ApiVersions => cluster::encode_versions(w),
            Self::SaslHandshake(code) => w.code(*code).array(&["PLAIN"], |w, name| w.string(name)),
            Self::SaslAuthenticate(result) => {
                w.code_of(result).message_of(result).bytes(&[]).since(1, |w| w.i64(0))
            }
            Self::Metadata(metadata) => metadata.encode(w),
            Self::FindCoordinator(result) => cluster::encode_coordinator(w, result),
            Self::InitProducerId(result) => {
                let epoch = if result.is_ok() { 0 } else { -1 };
                w.throttle(0).code_of(result).number(result.as_ref().ok().copied()).i16(epoch)
            }
            Self::Produce(topics) => data::encode_produced(w, topics),
            Self::Fetch(topics) => data::encode_fetched(w, topics, |out, it| encode_batch(out, it)),
            Self::FetchEncoded(topics) => data::encode_fetched(w, topics, |out, batches| {
                batches.iter().for_each(|batch| out.extend_from_slice(batch));
            }),
            Self::ListOffsets(topics) => data::encode_found(w, topics),
            Self::JoinGroup(result) => groups::encode_joined(w, result),
            Self::SyncGroup(Ok(assignment)) => w.throttle(1).code(Code::None).bytes(assignment),
            Self::SyncGroup(Err(code)) => w.throttle(1).code(*code).bytes(&[]),
            Self::Heartbeat(code) => w.throttle(1).code(*code),
            Self::LeaveGroup(result) => groups::encode_left(w, result),
            Self::OffsetCommit(topics) => w.throttle(3).topics(topics, |w, code| w.code(*code)),
            Self::OffsetFetch(code, topics) => groups::encode_offsets(w, *code, topics),
            Self::ListGroups(Ok(groups)) => w
                .throttle(1)
                .code(Code::None)
                .array(groups, |w, (name, kind)| w.string(name).string(kind)),
            Self::ListGroups(Err(code)) => w.throttle(1).code(*code).i32(0),
            Self::DescribeGroups(groups) => groups::encode_descriptions(w, groups),
            Self::Deleted(results) => {
                w.throttle(0).array(results, |w, (name, code)| w.string(name).code(*code))
            }
            Self::Created(results) => w.throttle(0).array(results, |w, (name, result)| {
                w.string(name).code_of(result).message_of(result)
            }),
            Self::DeleteRecords(topics) => w.throttle(0).topics(topics, |w, result| {
                w.number(result.as_ref().ok().copied()).code_of(result)
            }),
            Self::DescribeConfigs(results) => admin::encode_settings(w, results),
            Self::AlterConfigs(results) => w.throttle(0).array(results, |w, (resource, result)| {
                resource.encode(w.code_of(result).message_of(result))
            }),
        }
    }
}
