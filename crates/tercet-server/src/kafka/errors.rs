//! Kafka's codes for the errors of a node. Clients act on the code alone.

#![expect(clippy::wildcard_enum_match_arm, reason = "most reasons and codes cannot occur here")]

use tercet_client::{ApiError, Outcome, Reason};
use tercet_kafka::{Code, Refusal};

/// Returns the refusal of a request about topics.
pub(super) fn refusal_of(error: ApiError) -> Refusal {
    let code = match error.reason {
        // Each other code tells the client that nothing was appended.
        _ if error.outcome == Outcome::Unknown => Code::RequestTimedOut,
        Reason::NotFound => Code::UnknownTopicOrPartition,
        Reason::Exists => Code::TopicAlreadyExists,
        Reason::Trimmed | Reason::Future => Code::OffsetOutOfRange,
        Reason::TooLarge => Code::MessageTooLarge,
        Reason::Invalid => Code::InvalidRequest,
        Reason::TooMany | Reason::UpgradeNeeded => Code::PolicyViolation,
        Reason::Forbidden | Reason::Unauthenticated => Code::TopicAuthorizationFailed,
        // A batch has no condition and no key, so these two come from its sequence.
        Reason::Conflict => Code::OutOfOrderSequenceNumber,
        Reason::KeyReused => Code::InvalidProducerEpoch,
        Reason::Overloaded | Reason::DiskFull | Reason::Repairing | Reason::Internal => {
            Code::KafkaStorageError
        }
        // The client asks for the leader, and tries again.
        _ => Code::NotLeaderOrFollower,
    };
    code.because(error.message)
}

/// Returns the code for a request to the coordinator, where clients know other ones.
pub(super) fn group_code(refusal: &Refusal) -> Code {
    match refusal.code {
        Code::NotLeaderOrFollower => Code::NotCoordinator,
        Code::KafkaStorageError | Code::RequestTimedOut => Code::CoordinatorNotAvailable,
        Code::PolicyViolation => Code::InvalidCommitOffsetSize,
        other => other,
    }
}
