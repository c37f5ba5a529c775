//! Kafka's codes for the errors of reads, and of the requests that any node takes and forwards.
//! A peer returns those as an `ApiError`. The requests that only a leader takes get a
//! [`Failure`](tercet_kafka::Failure) instead.

#![expect(clippy::wildcard_enum_match_arm, reason = "most reasons cannot occur here")]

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
        Reason::TooMany | Reason::UpgradeNeeded | Reason::StillNeeded => Code::PolicyViolation,
        Reason::Forbidden | Reason::Unauthenticated => Code::TopicAuthorizationFailed,
        Reason::Overloaded | Reason::DiskFull | Reason::Repairing | Reason::Internal => {
            Code::KafkaStorageError
        }
        // The client asks for the leader, and tries again.
        _ => Code::NotLeaderOrFollower,
    };
    code.because(error.message)
}
