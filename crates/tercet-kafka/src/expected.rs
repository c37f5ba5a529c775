//! The error codes that clients expect in each response.
//!
//! Clients handle a fixed list of codes for each request, and Java's consumer ends at any other. So a code
//! that is not on the list is replaced when the response is encoded, by the closest one that is.

use crate::api::Api;
use crate::code::Code;

/// The codes after which a client tries again. Each stands in for the others, the earlier ones first.
/// `RequestTimedOut` is the only one that leaves the outcome open, so each request that writes has it,
/// unless it can be repeated without harm.
const RETRIABLE: [Code; 9] = [
    Code::NotLeaderOrFollower,
    Code::NotController,
    Code::CoordinatorNotAvailable,
    Code::NotCoordinator,
    Code::CoordinatorLoadInProgress,
    Code::LeaderNotAvailable,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::OffsetNotAvailable,
];

/// The codes for a lack of permission, which can stand in for each other, too.
const FORBIDDEN: [Code; 3] = [
    Code::GroupAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
];

/// Codes, each with the one that says the same in another request.
const EQUIVALENT: [(Code, Code); 6] = [
    (Code::ProducerFenced, Code::InvalidProducerEpoch),
    (Code::NotLeaderOrFollower, Code::NotCoordinator),
    (Code::InvalidTopic, Code::UnknownTopicOrPartition),
    (Code::UnknownTopicId, Code::UnknownTopicOrPartition),
    (Code::PolicyViolation, Code::InvalidCommitOffsetSize),
    (Code::PolicyViolation, Code::GroupMaxSizeReached),
];

impl Api {
    /// Returns the errors that a response may have, besides [`Code::UnknownServerError`].
    /// A comment names the class of Java's client that handles them.
    pub const fn codes(self) -> &'static [Code] {
        #[allow(clippy::enum_glob_use, reason = "this is a table of them")]
        use Code::*;
        match self {
            // Sender. It hands the codes that it does not retry to the program.
            Self::Produce => &[
                NotLeaderOrFollower,
                RequestTimedOut,
                KafkaStorageError,
                UnknownTopicOrPartition,
                InvalidTopic,
                TopicAuthorizationFailed,
                ClusterAuthorizationFailed,
                TransactionalIdAuthorizationFailed,
                CorruptMessage,
                InvalidRecord,
                InvalidTimestamp,
                MessageTooLarge,
                RecordListTooLarge,
                InvalidRequiredAcks,
                UnsupportedVersion,
                UnsupportedForMessageFormat,
                UnsupportedCompressionType,
                OutOfOrderSequenceNumber,
                DuplicateSequenceNumber,
                InvalidProducerEpoch,
                InvalidProducerIdMapping,
                InvalidTxnState,
                UnknownProducerId,
                InvalidRequest,
                PolicyViolation,
            ],
            // FetchCollector and FetchSessionHandler.
            Self::Fetch => &[
                NotLeaderOrFollower,
                KafkaStorageError,
                OffsetNotAvailable,
                UnknownTopicOrPartition,
                UnknownTopicId,
                OffsetOutOfRange,
                TopicAuthorizationFailed,
                CorruptMessage,
                FetchSessionIdNotFound,
                InvalidFetchSessionEpoch,
            ],
            // OffsetFetcherUtils and ListOffsetsHandler.
            Self::ListOffsets => &[
                NotLeaderOrFollower,
                LeaderNotAvailable,
                KafkaStorageError,
                OffsetNotAvailable,
                UnknownTopicOrPartition,
                TopicAuthorizationFailed,
                UnsupportedVersion,
                InvalidRequest,
            ],
            // Metadata. The last one is the refusal to create a topic.
            Self::Metadata => &[
                LeaderNotAvailable,
                UnknownTopicOrPartition,
                UnknownTopicId,
                InvalidTopic,
                TopicAuthorizationFailed,
                PolicyViolation,
            ],
            // ConsumerCoordinator and AlterConsumerGroupOffsetsHandler.
            Self::OffsetCommit => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                OffsetMetadataTooLarge,
                InvalidCommitOffsetSize,
                InvalidGroupId,
                GroupIdNotFound,
                UnknownMemberId,
                IllegalGeneration,
                FencedInstanceId,
                RebalanceInProgress,
            ],
            // ConsumerCoordinator. Its older releases end at `CoordinatorNotAvailable`.
            Self::OffsetFetch => &[
                NotCoordinator,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                InvalidGroupId,
                UnstableOffsetCommit,
            ],
            // AbstractCoordinator, for this one and the next four.
            Self::FindCoordinator => &[
                CoordinatorNotAvailable,
                GroupAuthorizationFailed,
                TransactionalIdAuthorizationFailed,
                InvalidRequest,
            ],
            Self::JoinGroup => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                InvalidGroupId,
                UnknownMemberId,
                FencedInstanceId,
                MemberIdRequired,
                RebalanceInProgress,
                InconsistentGroupProtocol,
                InvalidSessionTimeout,
                GroupMaxSizeReached,
            ],
            Self::SyncGroup => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                GroupAuthorizationFailed,
                InvalidGroupId,
                UnknownMemberId,
                IllegalGeneration,
                FencedInstanceId,
                RebalanceInProgress,
                InconsistentGroupProtocol,
            ],
            Self::Heartbeat => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                GroupAuthorizationFailed,
                InvalidGroupId,
                UnknownMemberId,
                IllegalGeneration,
                FencedInstanceId,
                RebalanceInProgress,
            ],
            Self::LeaveGroup => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                InvalidGroupId,
                UnknownMemberId,
                FencedInstanceId,
            ],
            // DescribeConsumerGroupsHandler.
            Self::DescribeGroups => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                InvalidGroupId,
            ],
            // DeleteConsumerGroupsHandler.
            Self::DeleteGroups => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                InvalidGroupId,
                GroupIdNotFound,
                NonEmptyGroup,
            ],
            // DeleteConsumerGroupOffsetsHandler.
            Self::OffsetDelete => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                GroupAuthorizationFailed,
                InvalidGroupId,
                GroupIdNotFound,
                NonEmptyGroup,
                GroupSubscribedToTopic,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
            ],
            // TransactionManager, for this one and the next three. It ends the producer at a code that it
            // does not know, and names that code. So a full table may be a `PolicyViolation`.
            Self::InitProducerId => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                ClusterAuthorizationFailed,
                TransactionalIdAuthorizationFailed,
                InvalidTransactionTimeout,
                ProducerFenced,
                InvalidProducerEpoch,
                PolicyViolation,
            ],
            Self::AddPartitionsToTxn => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                TransactionalIdAuthorizationFailed,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                OperationNotAttempted,
                InvalidProducerIdMapping,
                ProducerFenced,
                InvalidProducerEpoch,
                PolicyViolation,
            ],
            Self::AddOffsetsToTxn | Self::EndTxn => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                TransactionalIdAuthorizationFailed,
                GroupAuthorizationFailed,
                InvalidProducerIdMapping,
                InvalidTxnState,
                ProducerFenced,
                InvalidProducerEpoch,
                PolicyViolation,
            ],
            Self::TxnOffsetCommit => &[
                NotCoordinator,
                CoordinatorNotAvailable,
                CoordinatorLoadInProgress,
                TransactionalIdAuthorizationFailed,
                GroupAuthorizationFailed,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                OffsetMetadataTooLarge,
                InvalidCommitOffsetSize,
                InvalidGroupId,
                UnknownMemberId,
                IllegalGeneration,
                FencedInstanceId,
                InvalidProducerIdMapping,
                InvalidTxnState,
                InvalidProducerEpoch,
            ],
            // ListTransactionsHandler and DescribeTransactionsHandler.
            Self::ListTransactions => &[CoordinatorNotAvailable, CoordinatorLoadInProgress],
            Self::DescribeTransactions => {
                &[NotCoordinator, CoordinatorLoadInProgress, TransactionalIdNotFound]
            }
            // SaslClientAuthenticator and NetworkClient.
            Self::SaslHandshake => &[UnsupportedSaslMechanism, IllegalSaslState],
            Self::SaslAuthenticate => &[SaslAuthenticationFailed, IllegalSaslState],
            Self::ApiVersions => &[UnsupportedVersion],
            // DeleteRecordsHandler.
            Self::DeleteRecords => &[
                NotLeaderOrFollower,
                RequestTimedOut,
                KafkaStorageError,
                UnknownTopicOrPartition,
                TopicAuthorizationFailed,
                OffsetOutOfRange,
                PolicyViolation,
            ],
            // KafkaAdminClient, from here on. It retries `NotController` and the codes of a coordinator,
            // and hands the others to the program.
            Self::ListGroups => {
                &[CoordinatorNotAvailable, CoordinatorLoadInProgress, GroupAuthorizationFailed]
            }
            Self::CreateTopics => &[
                NotController,
                RequestTimedOut,
                KafkaStorageError,
                TopicAuthorizationFailed,
                InvalidTopic,
                TopicAlreadyExists,
                InvalidPartitions,
                InvalidReplicationFactor,
                InvalidReplicaAssignment,
                InvalidConfig,
                InvalidRequest,
                PolicyViolation,
            ],
            Self::CreatePartitions => &[
                NotController,
                RequestTimedOut,
                KafkaStorageError,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                InvalidPartitions,
                InvalidReplicaAssignment,
                InvalidRequest,
                PolicyViolation,
            ],
            Self::DeleteTopics => &[
                NotController,
                RequestTimedOut,
                KafkaStorageError,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                UnknownTopicId,
                InvalidRequest,
                PolicyViolation,
            ],
            Self::DescribeConfigs => &[
                RequestTimedOut,
                TopicAuthorizationFailed,
                ClusterAuthorizationFailed,
                InvalidTopic,
                UnknownTopicOrPartition,
                InvalidRequest,
            ],
            Self::AlterConfigs | Self::IncrementalAlterConfigs => &[
                NotController,
                RequestTimedOut,
                KafkaStorageError,
                TopicAuthorizationFailed,
                ClusterAuthorizationFailed,
                InvalidTopic,
                UnknownTopicOrPartition,
                InvalidConfig,
                InvalidRequest,
                PolicyViolation,
            ],
            Self::DescribeLogDirs => &[KafkaStorageError, ClusterAuthorizationFailed],
            Self::ElectLeaders => &[
                NotController,
                ClusterAuthorizationFailed,
                TopicAuthorizationFailed,
                UnknownTopicOrPartition,
                ElectionNotNeeded,
            ],
            Self::ListPartitionReassignments => &[NotController, ClusterAuthorizationFailed],
            Self::DescribeCluster => {
                &[RequestTimedOut, MismatchedEndpointType, UnsupportedEndpointType]
            }
        }
    }

    /// Returns the code that a response of this version has in the place of `code`.
    pub fn expected(self, version: i16, code: Code) -> Code {
        if code == Code::None {
            return code;
        }
        // Older clients do not know these codes.
        let is_too_new = |code: &Code| {
            matches!(
                (code, self, version),
                (Code::KafkaStorageError, Self::Produce, ..4)
                    | (Code::KafkaStorageError, Self::Fetch, ..6)
                    | (Code::ProducerFenced, Self::InitProducerId, ..4)
                    | (Code::ProducerFenced, _, ..2)
            )
        };
        let equivalent = EQUIVALENT.into_iter().filter(|it| it.0 == code).map(|it| it.1);
        let class = [&RETRIABLE[..], &FORBIDDEN].into_iter().filter(|it| it.contains(&code));
        (std::iter::once(code).chain(equivalent).chain(class.flatten().copied()))
            .find(|it| self.codes().contains(it) && !is_too_new(it))
            .unwrap_or(Code::UnknownServerError)
    }
}
