//! The requests and responses, their versions, and their frames.

use std::ops::RangeInclusive;

use bytes::Bytes;
use tercet_streams::{Isolation, ProducerEpoch};

use crate::code::{Code, Refusal, code_of};
use crate::wire::{ELEMENTS_MAX, Reader, Topic, Topics, Writer};
use crate::{admin, cluster, data, groups, transactions};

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
    AddPartitionsToTxn = 24,
    AddOffsetsToTxn = 25,
    EndTxn = 26,
    TxnOffsetCommit = 28,
    DescribeConfigs = 32,
    AlterConfigs = 33,
    DescribeLogDirs = 35,
    SaslAuthenticate = 36,
    CreatePartitions = 37,
    DeleteGroups = 42,
    ElectLeaders = 43,
    IncrementalAlterConfigs = 44,
    ListPartitionReassignments = 46,
    OffsetDelete = 47,
    DescribeCluster = 60,
    DescribeTransactions = 65,
    ListTransactions = 66,
}

impl Api {
    /// All kinds with their versions. Clients infer features from the lower ends: librdkafka compresses only
    /// if `Produce` begins at 0. The batches of versions before 3 are refused. Only brokers send versions of
    /// `AddPartitionsToTxn` after 3.
    pub const ALL: [(Self, RangeInclusive<i16>); 36] = [
        (Self::Produce, 0..=11),
        (Self::Fetch, 4..=17),
        (Self::ListOffsets, 0..=9),
        (Self::Metadata, 0..=12),
        (Self::OffsetCommit, 1..=9),
        (Self::OffsetFetch, 1..=9),
        (Self::FindCoordinator, 0..=6),
        (Self::JoinGroup, 0..=9),
        (Self::Heartbeat, 0..=4),
        (Self::LeaveGroup, 0..=5),
        (Self::SyncGroup, 0..=5),
        (Self::DescribeGroups, 0..=5),
        (Self::ListGroups, 0..=5),
        (Self::SaslHandshake, 0..=1),
        (Self::ApiVersions, 0..=4),
        (Self::CreateTopics, 0..=7),
        (Self::DeleteTopics, 0..=6),
        (Self::DeleteRecords, 0..=2),
        (Self::InitProducerId, 0..=5),
        (Self::AddPartitionsToTxn, 0..=3),
        (Self::AddOffsetsToTxn, 0..=4),
        (Self::EndTxn, 0..=4),
        (Self::TxnOffsetCommit, 0..=4),
        (Self::DescribeConfigs, 0..=4),
        (Self::AlterConfigs, 0..=2),
        (Self::DescribeLogDirs, 0..=4),
        (Self::SaslAuthenticate, 0..=2),
        (Self::CreatePartitions, 0..=3),
        (Self::DeleteGroups, 0..=2),
        (Self::ElectLeaders, 0..=2),
        (Self::IncrementalAlterConfigs, 0..=1),
        (Self::ListPartitionReassignments, 0..=0),
        (Self::OffsetDelete, 0..=0),
        (Self::DescribeCluster, 0..=1),
        (Self::DescribeTransactions, 0..=0),
        (Self::ListTransactions, 0..=1),
    ];

    pub(crate) fn has(self, version: i16) -> bool {
        Self::ALL.iter().any(|(api, versions)| *api == self && versions.contains(&version))
    }

    /// Returns whether a version has the flexible encoding. An unknown one is treated like version 0.
    fn is_flexible(self, version: i16) -> bool {
        let first = match self {
            Self::SaslHandshake | Self::OffsetDelete => return false,
            Self::ListPartitionReassignments
            | Self::DescribeCluster
            | Self::DescribeTransactions
            | Self::ListTransactions => 0,
            Self::IncrementalAlterConfigs => 1,
            Self::DeleteRecords
            | Self::InitProducerId
            | Self::AlterConfigs
            | Self::DescribeLogDirs
            | Self::SaslAuthenticate
            | Self::CreatePartitions
            | Self::DeleteGroups
            | Self::ElectLeaders => 2,
            Self::FindCoordinator
            | Self::ListGroups
            | Self::ApiVersions
            | Self::AddPartitionsToTxn
            | Self::AddOffsetsToTxn
            | Self::EndTxn
            | Self::TxnOffsetCommit => 3,
            Self::Heartbeat
            | Self::LeaveGroup
            | Self::SyncGroup
            | Self::DeleteTopics
            | Self::DescribeConfigs => 4,
            Self::DescribeGroups | Self::CreateTopics => 5,
            Self::ListOffsets | Self::OffsetFetch | Self::JoinGroup => 6,
            Self::OffsetCommit => 8,
            Self::Produce | Self::Metadata => 9,
            Self::Fetch => 12,
        };
        version >= first && self.has(version)
    }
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
    /// Asks for the nodes.
    DescribeCluster(cluster::DescribeCluster),
    /// Asks for the coordinator of groups, or of transactions.
    FindCoordinator(cluster::FindCoordinator),
    /// Asks for the id of an idempotent or a transactional producer.
    InitProducerId(transactions::Init),
    /// Lets a transaction write to partitions.
    AddPartitionsToTxn(transactions::Transactor, Topics<()>),
    /// Lets a transaction move the offsets of a group.
    AddOffsetsToTxn(transactions::Transactor, String),
    /// Adds offsets of a group to a transaction.
    TxnOffsetCommit(transactions::Transactor, groups::Membership, Topics<groups::Committed>),
    /// Commits a transaction, or else aborts it.
    EndTxn(transactions::Transactor, bool),
    /// Asks for the transactional ids.
    ListTransactions(transactions::Filter),
    /// Asks for the state of transactional ids.
    DescribeTransactions(Vec<String>),
    /// Appends batches.
    Produce(data::Produce),
    /// Reads records.
    Fetch(data::Fetch),
    /// Asks for offsets by time.
    ListOffsets(Isolation, Topics<data::Seek>),
    /// Joins a group, or joins its next generation.
    JoinGroup(groups::Join),
    /// Asks for a member's assignment.
    SyncGroup(groups::SyncRequest),
    /// Keeps a member in its group.
    Heartbeat(groups::Membership),
    /// Removes members from a group.
    LeaveGroup(String, Vec<groups::MemberId>),
    /// Stores offsets of a group.
    OffsetCommit(groups::Membership, Topics<groups::Committed>),
    /// Asks for offsets of groups: for all of a group's, if it has no list of topics. The flag says that
    /// an offset which an open transaction would move is to be refused.
    OffsetFetch(Vec<(String, Option<Topics<()>>)>, bool),
    /// Deletes some offsets of a group.
    OffsetDelete(String, Topics<()>),
    /// Asks for the names of the groups.
    ListGroups(groups::Filter),
    /// Asks for the members of groups.
    DescribeGroups {
        /// The groups.
        names: Vec<String>,
        /// Whether the client asks what it may do with each.
        with_operations: bool,
    },
    /// Deletes the offsets of groups.
    DeleteGroups(Vec<String>),
    /// Creates topics.
    CreateTopics(admin::Changes<admin::NewTopic>),
    /// Adds partitions.
    CreatePartitions(admin::Changes<admin::NewPartitions>),
    /// Deletes topics.
    DeleteTopics(Vec<admin::Deletion>),
    /// Deletes the records before an offset, or all with -1.
    DeleteRecords(Topics<i64>),
    /// Asks for settings.
    DescribeConfigs(admin::DescribeConfigs),
    /// Changes settings, in either of the two ways.
    AlterConfigs(admin::Changes<admin::Alteration>),
    /// Asks for the sizes of these partitions, or of all.
    DescribeLogDirs(Option<Topics<()>>),
    /// Asks for an election in these partitions, or in all that need one.
    ElectLeaders(Option<Topics<()>>),
    /// Asks for the partitions that are being moved to other nodes.
    ListPartitionReassignments,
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
    /// The nodes. The topics are left out.
    DescribeCluster(Result<cluster::Metadata, Refusal>),
    /// The keys of the request, and the coordinator of all of them.
    FindCoordinator(Vec<String>, Result<cluster::Broker, Refusal>),
    /// The id and the epoch of the producer.
    InitProducerId(Result<ProducerEpoch, Code>),
    /// The result for each partition.
    AddPartitionsToTxn(Topics<Code>),
    /// Whether the transaction is open.
    AddOffsetsToTxn(Code),
    /// The result for each offset.
    TxnOffsetCommit(Topics<Code>),
    /// Whether the transaction has ended as asked.
    EndTxn(Code),
    /// The transactional ids.
    ListTransactions(Result<transactions::Listed, Code>),
    /// The state of each transactional id.
    DescribeTransactions(Vec<(String, Result<transactions::Description, Code>)>),
    /// The result for each batch.
    Produce(Topics<Result<data::Produced, Refusal>>),
    /// The records, by the topics as the request names them, or an error of its session.
    Fetch(Result<Topics<Result<data::Fetched, Refusal>, Topic>, Code>),
    /// The offsets.
    ListOffsets(Topics<Result<data::Found, Refusal>>),
    /// The new generation.
    JoinGroup(Result<groups::Joined, groups::NotJoined>),
    /// The member's assignment.
    SyncGroup(Result<groups::Synced, Code>),
    /// Whether the member must join again.
    Heartbeat(Code),
    /// The result for each member.
    LeaveGroup(Result<Vec<(groups::MemberId, Code)>, Code>),
    /// The result for each offset.
    OffsetCommit(Topics<Code>),
    /// The offsets of each group of the request.
    OffsetFetch(Vec<groups::Offsets>),
    /// The result for each offset.
    OffsetDelete(Result<Topics<Code>, Code>),
    /// The groups.
    ListGroups(Result<Vec<groups::Listed>, Code>),
    /// The groups.
    DescribeGroups(Vec<(String, Result<groups::Description, Code>)>),
    /// The result for each group.
    DeleteGroups(Vec<(String, Code)>),
    /// The result for each topic.
    CreateTopics(Vec<(String, Result<admin::Created, Refusal>)>),
    /// The result for each topic.
    CreatePartitions(Vec<(String, Result<(), Refusal>)>),
    /// The result for each topic.
    DeleteTopics(Vec<(admin::Deletion, Result<(), Refusal>)>),
    /// The first offset that is left in each partition.
    DeleteRecords(Topics<Result<u64, Refusal>>),
    /// The settings.
    DescribeConfigs(Vec<(admin::Resource, Result<Vec<admin::Setting>, Refusal>)>),
    /// The result for each resource.
    AlterConfigs(Vec<(admin::Resource, Result<(), Refusal>)>),
    /// The one directory of the node.
    DescribeLogDirs(Result<admin::LogDir, Code>),
    /// The result for the request, and why each partition has had no election.
    ElectLeaders(Code, Topics<Refusal>),
    /// Whether the client may know that no partition is being moved.
    ListPartitionReassignments(Result<(), Refusal>),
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
    (r.version, r.is_flexible) = (version, api.is_flexible(version));
    r.tags().ok_or(DecodeError::Header)?;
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
        Api::DescribeCluster => Request::DescribeCluster(cluster::DescribeCluster::decode(r)?),
        Api::FindCoordinator => Request::FindCoordinator(cluster::FindCoordinator::decode(r)?),
        Api::InitProducerId => Request::InitProducerId(transactions::Init::decode(r)?),
        Api::AddPartitionsToTxn => Request::AddPartitionsToTxn(
            transactions::Transactor::decode(r)?,
            r.selection()?.unwrap_or_default(),
        ),
        Api::AddOffsetsToTxn => {
            Request::AddOffsetsToTxn(transactions::Transactor::decode(r)?, r.string()?)
        }
        Api::TxnOffsetCommit => {
            let (by, of, offsets) = transactions::decode_offsets(r)?;
            Request::TxnOffsetCommit(by, of, offsets)
        }
        Api::EndTxn => Request::EndTxn(transactions::Transactor::decode(r)?, r.bool()?),
        Api::ListTransactions => Request::ListTransactions(transactions::Filter::decode(r)?),
        Api::DescribeTransactions => Request::DescribeTransactions(r.array(Reader::string)?),
        Api::Produce => Request::Produce(data::Produce::decode(r)?),
        Api::Fetch => Request::Fetch(data::Fetch::decode(r)?),
        Api::ListOffsets => {
            let (_replica, isolation) = (r.i32()?, data::decode_isolation(r, 2)?);
            Request::ListOffsets(isolation, data::decode_seeks(r)?)
        }
        Api::JoinGroup => Request::JoinGroup(groups::Join::decode(r)?),
        Api::SyncGroup => Request::SyncGroup(groups::SyncRequest::decode(r)?),
        Api::Heartbeat => Request::Heartbeat(groups::Membership::decode(r, 3)?),
        Api::LeaveGroup => Request::LeaveGroup(r.string()?, groups::decode_leavers(r)?),
        Api::OffsetCommit => {
            Request::OffsetCommit(groups::Membership::decode(r, 7)?, groups::decode_commits(r)?)
        }
        Api::OffsetFetch => {
            Request::OffsetFetch(groups::decode_offset_fetch(r)?, r.since(7, Reader::bool)?)
        }
        Api::OffsetDelete => Request::OffsetDelete(r.string()?, r.topics(|_| Some(()))?),
        Api::ListGroups => Request::ListGroups(groups::Filter::decode(r)?),
        Api::DescribeGroups => Request::DescribeGroups {
            names: r.array(Reader::string)?,
            with_operations: r.since(3, Reader::bool)?,
        },
        Api::DeleteGroups => Request::DeleteGroups(r.array(Reader::string)?),
        Api::CreateTopics => Request::CreateTopics(admin::decode_new_topics(r)?),
        Api::CreatePartitions => Request::CreatePartitions(admin::decode_new_partitions(r)?),
        Api::DeleteTopics => Request::DeleteTopics(admin::decode_deletions(r)?),
        Api::DeleteRecords => Request::DeleteRecords(r.topics(Reader::i64)?),
        Api::DescribeLogDirs => Request::DescribeLogDirs(r.selection()?),
        Api::ElectLeaders => {
            let _kind = r.since(1, Reader::i8)?;
            Request::ElectLeaders(r.selection()?)
        }
        Api::ListPartitionReassignments => Request::ListPartitionReassignments,
        Api::DescribeConfigs => Request::DescribeConfigs(admin::DescribeConfigs::decode(r)?),
        Api::AlterConfigs => Request::AlterConfigs(admin::decode_alterations(r, false)?),
        Api::IncrementalAlterConfigs => Request::AlterConfigs(admin::decode_alterations(r, true)?),
    })
}

impl Response {
    /// Returns the frame that answers the request with this header, with its length.
    pub fn encode(&self, to: &Header) -> Vec<u8> {
        self.encode_in_pieces(to).concat()
    }

    /// Returns the same frame in pieces, which share the memory of large batches.
    pub fn encode_in_pieces(&self, to: &Header) -> Vec<Bytes> {
        let Header { api, version, correlation_id, .. } = *to;
        let is_flexible = api.is_flexible(version);
        let mut w = Writer {
            api,
            version,
            is_flexible,
            out: Vec::with_capacity(128),
            shared: Vec::new(),
            message_bytes: 0,
        };
        w.i32(0).i32(correlation_id);
        // A client reads this header before it knows which versions the node has.
        if api != Api::ApiVersions {
            w.tags();
        }
        self.encode_body(&mut w).tags();
        w.finish()
    }

    fn encode_body<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        match self {
            Self::ApiVersions => cluster::encode_versions(w),
            Self::SaslHandshake(code) => w.code(*code).array(&["PLAIN"], |w, name| w.string(name)),
            Self::SaslAuthenticate(result) => {
                w.code_of(result).message_of(result).bytes(&[]).since(1, |w| w.i64(0))
            }
            Self::Metadata(metadata) => metadata.encode(w),
            Self::DescribeCluster(result) => cluster::encode_cluster(w, result),
            Self::FindCoordinator(keys, result) => cluster::encode_coordinator(w, keys, result),
            Self::InitProducerId(result) => {
                transactions::put_instance(w.throttle(0).code(code_of(result)), result.ok())
            }
            Self::AddPartitionsToTxn(topics) | Self::TxnOffsetCommit(topics) => {
                w.throttle(0).topics(topics, |w, code| w.code(*code))
            }
            Self::AddOffsetsToTxn(code) | Self::EndTxn(code) => w.throttle(0).code(*code),
            Self::ListTransactions(result) => transactions::encode_listed(w, result),
            Self::DescribeTransactions(results) => transactions::encode_descriptions(w, results),
            Self::Produce(topics) => data::encode_produced(w, topics),
            Self::Fetch(result) => data::encode_fetched(w, result),
            Self::ListOffsets(topics) => data::encode_found(w, topics),
            Self::JoinGroup(result) => groups::encode_joined(w, result),
            Self::SyncGroup(result) => groups::encode_synced(w, result),
            Self::Heartbeat(code) => w.throttle(1).code(*code),
            Self::LeaveGroup(result) => groups::encode_left(w, result),
            Self::OffsetCommit(topics) => w.throttle(3).topics(topics, |w, code| w.code(*code)),
            Self::OffsetFetch(groups) => groups::encode_offsets(w, groups),
            Self::OffsetDelete(result) => w
                .code(code_of(result))
                .throttle(0)
                .topics(result.as_ref().unwrap_or(&Vec::new()), |w, code| w.code(*code)),
            Self::ListGroups(result) => groups::encode_listed(w, result),
            Self::DescribeGroups(groups) => groups::encode_descriptions(w, groups),
            Self::DeleteGroups(results) => {
                w.throttle(0).structs(results, |w, (name, code)| w.string(name).code(*code))
            }
            Self::CreateTopics(results) => admin::encode_created(w, results),
            Self::DeleteTopics(results) => admin::encode_deleted(w, results),
            Self::CreatePartitions(results) => {
                w.throttle(0).structs(results, |w, (name, result)| {
                    w.string(name).code_of(result).message_of(result)
                })
            }
            Self::DeleteRecords(topics) => w.throttle(0).topics(topics, |w, result| {
                w.number(result.as_ref().ok().copied()).code_of(result)
            }),
            Self::DescribeLogDirs(result) => admin::encode_log_dir(w, result),
            Self::ElectLeaders(code, topics) => w
                .throttle(0)
                .since(1, |w| w.code(*code))
                .topics(topics, |w, refusal| w.code(refusal.code).message(Some(refusal))),
            Self::ListPartitionReassignments(result) => {
                w.throttle(0).code_of(result).message_of(result).empty_array()
            }
            Self::DescribeConfigs(results) => admin::encode_settings(w, results),
            Self::AlterConfigs(results) => {
                w.throttle(0).structs(results, |w, (resource, result)| {
                    resource.encode(w.code_of(result).message_of(result))
                })
            }
        }
    }
}
