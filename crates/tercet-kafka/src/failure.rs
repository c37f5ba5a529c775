//! The one place in which a refusal of the log gets Kafka's code. Clients act on the code alone.

use tercet_replica::SubmitError;
use tercet_streams::{Name, QueueRefusal, StreamRefusal, TransactionRefusal};

use crate::code::{Code, Refusal};

/// Stands for a request that may be a delayed one. No response has it: the connection ends instead,
/// so that a client which is still there repeats the request on a new one.
pub const OLD_CONNECTION: Code = Code::NetworkException;

/// The reason why a request to this node's own log has not succeeded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// The replica has answered.
    #[error("{message}")]
    Refused {
        /// Its reason.
        why: SubmitError,
        /// The node's words for it, with the next step.
        message: String,
    },
    /// It has not answered in time. The request may still be committed.
    #[error("no majority has it on disk yet")]
    TimedOut,
}

impl Failure {
    pub(crate) const fn why(&self) -> Option<&SubmitError> {
        if let Self::Refused { why, .. } = self { Some(why) } else { None }
    }

    /// Returns the reason of the stream that has refused the request.
    pub fn of_stream(&self) -> Option<&StreamRefusal> {
        if let SubmitError::Stream(error) = self.why()? { Some(&error.why) } else { None }
    }

    /// Returns the stream that has refused the request.
    pub fn stream(&self) -> Option<&Name> {
        if let SubmitError::Stream(error) = self.why()? { Some(&error.stream) } else { None }
    }

    /// Returns the code for a request to the leader of a partition.
    pub fn code(&self) -> Code {
        // Each other code tells the client that nothing was appended.
        let Some(why) = self.why() else { return Code::RequestTimedOut };
        match why {
            SubmitError::LeadershipLost | SubmitError::KeyExpired => Code::RequestTimedOut,
            SubmitError::Stream(error) => code_of_stream(&error.why),
            SubmitError::NotLeader
            | SubmitError::Transferring
            | SubmitError::Quarantined
            | SubmitError::CatchingUp
            | SubmitError::Fenced => Code::NotLeaderOrFollower,
            SubmitError::Overloaded
            | SubmitError::TooManyRequests
            | SubmitError::DiskFull
            | SubmitError::Outrun(_)
            | SubmitError::NoReserve { .. }
            | SubmitError::Repairing => Code::KafkaStorageError,
            SubmitError::Revoked => Code::TopicAuthorizationFailed,
            // Only the requests of other protocols have conditions and keys, or change members.
            SubmitError::Conflict { .. }
            | SubmitError::KeyReused
            | SubmitError::Deleted(_)
            | SubmitError::Member(_) => Code::UnknownServerError,
        }
    }

    /// Returns the code for a request to a coordinator, where clients know other ones.
    pub fn coordinator_code(&self) -> Code {
        match (self.code(), self.of_stream()) {
            (code, Some(StreamRefusal::Transaction(_))) => code,
            (Code::NotLeaderOrFollower, _) => Code::NotCoordinator,
            (Code::KafkaStorageError | Code::RequestTimedOut, _) => Code::CoordinatorNotAvailable,
            (Code::PolicyViolation, _) => Code::InvalidCommitOffsetSize,
            (code, _) => code,
        }
    }

    /// Returns whether a person must act, so that it belongs in the node's log.
    pub fn is_lasting(&self) -> bool {
        matches!(
            self.why(),
            Some(SubmitError::DiskFull | SubmitError::Outrun(_) | SubmitError::NoReserve { .. })
        ) || matches!(
            self.of_stream(),
            Some(StreamRefusal::Transaction(_) | StreamRefusal::Backlog(_))
        ) || matches!(
            self.code(),
            Code::PolicyViolation
                | Code::MessageTooLarge
                | Code::InvalidRecord
                | Code::InvalidTimestamp
                | Code::GroupIdNotFound
                | Code::OffsetOutOfRange
        )
    }

    /// Returns its [code](Self::code) with its message.
    pub fn refusal(&self) -> Refusal {
        self.code().because(self.to_string())
    }
}

const fn code_of_stream(why: &StreamRefusal) -> Code {
    match why {
        StreamRefusal::NotFound => Code::UnknownTopicOrPartition,
        StreamRefusal::Exists => Code::TopicAlreadyExists,
        StreamRefusal::Future { .. } | StreamRefusal::Trimmed { .. } => Code::OffsetOutOfRange,
        StreamRefusal::TooLarge { .. } | StreamRefusal::BatchTooLarge { .. } => {
            Code::MessageTooLarge
        }
        StreamRefusal::Invalid(_) | StreamRefusal::KeyMissing | StreamRefusal::Partition(_) => {
            Code::InvalidRecord
        }
        StreamRefusal::Untimely { .. } => Code::InvalidTimestamp,
        StreamRefusal::TooManyStreams
        | StreamRefusal::TooManyPositions
        | StreamRefusal::Importing
        | StreamRefusal::StillNeeded { .. }
        | StreamRefusal::UpgradeNeeded => Code::PolicyViolation,
        StreamRefusal::TooManyProducers | StreamRefusal::Backlog(_) => Code::KafkaStorageError,
        StreamRefusal::OutOfOrder { .. } | StreamRefusal::SequenceReused => {
            Code::OutOfOrderSequenceNumber
        }
        StreamRefusal::StaleEpoch => Code::InvalidProducerEpoch,
        // The request was based on an outdated state, so another attempt may succeed.
        StreamRefusal::Recreated
        | StreamRefusal::Reconfigured
        | StreamRefusal::Conflict { .. }
        | StreamRefusal::Moved { .. }
        | StreamRefusal::OtherGeneration
        | StreamRefusal::HasMembers
        | StreamRefusal::Queue(
            QueueRefusal::Exists | QueueRefusal::Outdated | QueueRefusal::Full,
        )
        | StreamRefusal::NotIdle => Code::NotLeaderOrFollower,
        StreamRefusal::Queue(QueueRefusal::CompactedLetters) => Code::InvalidConfig,
        StreamRefusal::Queue(QueueRefusal::NotHeld(_)) => Code::InvalidRecordState,
        StreamRefusal::Queue(
            QueueRefusal::NotFound | QueueRefusal::IsGroup | QueueRefusal::IsQueue,
        ) => Code::GroupIdNotFound,
        StreamRefusal::Transaction(why) => match why {
            TransactionRefusal::UnknownId => Code::InvalidProducerIdMapping,
            // Flink repeats its last commit at a restore. After any other code it would restart for
            // ever.
            TransactionRefusal::UnknownOutcome | TransactionRefusal::Fenced(_) => {
                Code::ProducerFenced
            }
            TransactionRefusal::NotOpen | TransactionRefusal::Ended => Code::InvalidTxnState,
            TransactionRefusal::OldConnection => OLD_CONNECTION,
            TransactionRefusal::Timeout => Code::InvalidTransactionTimeout,
            TransactionRefusal::TooMany => Code::PolicyViolation,
        },
    }
}
