//! The error codes that clients expect in each response.
//!
//! Clients handle a fixed list of codes for each request, and Java's consumer ends at any other. So
//! a code that is not on the list is replaced when the response is encoded, by the closest one that
//! is.

use crate::code::Code;
use crate::requests::Api;

/// The codes after which a client tries again. Each stands in for the others, the earlier ones
/// first. `RequestTimedOut` is the only one that leaves the outcome open, so each request that
/// writes has it, unless it can be repeated without harm.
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
const EQUIVALENT: [(Code, Code); 7] = [
    (Code::StaleMemberEpoch, Code::IllegalGeneration),
    (Code::ProducerFenced, Code::InvalidProducerEpoch),
    (Code::NotLeaderOrFollower, Code::NotCoordinator),
    (Code::InvalidTopic, Code::UnknownTopicOrPartition),
    (Code::UnknownTopicId, Code::UnknownTopicOrPartition),
    (Code::PolicyViolation, Code::InvalidCommitOffsetSize),
    (Code::PolicyViolation, Code::GroupMaxSizeReached),
];

impl Api {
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
                    | (Code::StaleMemberEpoch, Self::OffsetCommit, ..9)
                    | (Code::StaleMemberEpoch, Self::TxnOffsetCommit, ..6)
            )
        };
        let equivalent =
            EQUIVALENT.into_iter().filter(|(own, _)| *own == code).map(|(_, other)| other);
        let class = [&RETRIABLE[..], &FORBIDDEN].into_iter().filter(|class| class.contains(&code));
        (std::iter::once(code).chain(equivalent).chain(class.flatten().copied()))
            .find(|candidate| self.codes().contains(candidate) && !is_too_new(candidate))
            .unwrap_or(Code::UnknownServerError)
    }
}
