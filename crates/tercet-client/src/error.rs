//! The errors that server and clients share. Each error has a stable reason. It also states whether
//! the records were certainly not appended or may have been.

use std::fmt;

/// The reason why a request failed. The names are stable and part of every error, in every
/// protocol.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// `expect_next` is not the next sequence number.
    Conflict,
    /// No leader is known.
    NoLeader,
    /// This node does not lead, and the request forbids forwarding.
    NotLeader,
    /// The leader lost its leadership while the request was in flight.
    LeadershipLost,
    /// The caller's deadline passed.
    Deadline,
    /// Too many requests are in flight.
    Overloaded,
    /// The disk is full.
    DiskFull,
    /// The key was used before with different records.
    KeyReused,
    /// The log has forgotten the session, which was not used for ten minutes, or the client has
    /// already confirmed the answer of this request.
    KeyExpired,
    /// A value, a request or a body exceeds its limit.
    TooLarge,
    /// The request is not valid.
    Invalid,
    /// The requested sequence number is after the end of the log.
    Future,
    /// The requested sequence number is before the start of the log.
    Trimmed,
    /// This node lost its state, or is fenced.
    Quarantined,
    /// The request is for another cluster, or for another generation of this one.
    WrongCluster,
    /// Another member has the slot.
    SlotTaken,
    /// Another member has the address.
    AddressTaken,
    /// The cluster has as many members as it may have.
    TooMany,
    /// The member that is to be replaced is alive.
    StillAlive,
    /// There is no such member.
    NotAMember,
    /// No other member votes.
    LastVoter,
    /// Another change of the members is pending.
    ChangePending,
    /// Too few voters would be there after the change.
    NoQuorumAfter,
    /// The node asks for a token, and the request has none or one that is not valid. Or the client
    /// found no node of its cluster.
    Unauthenticated,
    /// The token does not allow the request.
    Forbidden,
    /// An internal error of the node.
    Internal,
    /// The version of the cluster cannot be raised, because a member is down or runs an older program.
    UpgradeBlocked,
    /// The request needs a newer version of the cluster, which `tercet upgrade` sets.
    UpgradeNeeded,
    /// There is no such stream or consumer.
    NotFound,
    /// The stream exists with other limits.
    Exists,
    /// The stream was deleted and created again, so it has other records under the same numbers.
    Recreated,
    /// This node cannot serve the stream until it has caught up, or has made its index again.
    Repairing,
    /// A trim or a limit would delete a queue's unfinished jobs, or live keys of a compacted topic.
    /// [`ApiError::first_seq`] is the first record that is needed.
    StillNeeded,
    /// The request names a topic with several partitions, and needs one of them, such as `orders:0`.
    Partitioned,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 34] = [
        Self::Conflict,
        Self::NoLeader,
        Self::NotLeader,
        Self::LeadershipLost,
        Self::Deadline,
        Self::Overloaded,
        Self::DiskFull,
        Self::KeyReused,
        Self::KeyExpired,
        Self::TooLarge,
        Self::Invalid,
        Self::Future,
        Self::Trimmed,
        Self::Quarantined,
        Self::WrongCluster,
        Self::SlotTaken,
        Self::AddressTaken,
        Self::TooMany,
        Self::StillAlive,
        Self::NotAMember,
        Self::LastVoter,
        Self::ChangePending,
        Self::NoQuorumAfter,
        Self::Unauthenticated,
        Self::Forbidden,
        Self::Internal,
        Self::UpgradeBlocked,
        Self::UpgradeNeeded,
        Self::NotFound,
        Self::Exists,
        Self::Recreated,
        Self::Repairing,
        Self::StillNeeded,
        Self::Partitioned,
    ];

    /// Returns the name of the reason in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Conflict => "CONFLICT",
            Self::NoLeader => "NO_LEADER",
            Self::NotLeader => "NOT_LEADER",
            Self::LeadershipLost => "LEADERSHIP_LOST",
            Self::Deadline => "DEADLINE",
            Self::Overloaded => "OVERLOADED",
            Self::DiskFull => "DISK_FULL",
            Self::KeyReused => "KEY_REUSED",
            Self::KeyExpired => "KEY_EXPIRED",
            Self::TooLarge => "TOO_LARGE",
            Self::Invalid => "INVALID",
            Self::Future => "FUTURE",
            Self::Trimmed => "TRIMMED",
            Self::Quarantined => "QUARANTINED",
            Self::WrongCluster => "WRONG_CLUSTER",
            Self::SlotTaken => "SLOT_TAKEN",
            Self::AddressTaken => "ADDRESS_TAKEN",
            Self::TooMany => "TOO_MANY",
            Self::StillAlive => "STILL_ALIVE",
            Self::NotAMember => "NOT_A_MEMBER",
            Self::LastVoter => "LAST_VOTER",
            Self::ChangePending => "CHANGE_PENDING",
            Self::NoQuorumAfter => "NO_QUORUM_AFTER",
            Self::Unauthenticated => "UNAUTHENTICATED",
            Self::Forbidden => "FORBIDDEN",
            Self::Internal => "INTERNAL",
            Self::UpgradeBlocked => "UPGRADE_BLOCKED",
            Self::UpgradeNeeded => "UPGRADE_NEEDED",
            Self::NotFound => "NOT_FOUND",
            Self::Exists => "EXISTS",
            Self::Recreated => "RECREATED",
            Self::Repairing => "REPAIRING",
            Self::StillNeeded => "STILL_NEEDED",
            Self::Partitioned => "PARTITIONED",
        }
    }

    /// Returns the reason with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.as_str() == name)
    }

    /// Returns the outcome of an error with this reason if nothing else is known. It is `Unknown`
    /// only if the records may have been appended.
    pub const fn default_outcome(self) -> Outcome {
        match self {
            Self::LeadershipLost | Self::Deadline | Self::KeyExpired | Self::Internal => {
                Outcome::Unknown
            }
            Self::Conflict
            | Self::NoLeader
            | Self::NotLeader
            | Self::Overloaded
            | Self::DiskFull
            | Self::KeyReused
            | Self::TooLarge
            | Self::Invalid
            | Self::Partitioned
            | Self::Future
            | Self::Trimmed
            | Self::Quarantined
            | Self::WrongCluster
            | Self::SlotTaken
            | Self::AddressTaken
            | Self::TooMany
            | Self::StillAlive
            | Self::NotAMember
            | Self::LastVoter
            | Self::ChangePending
            | Self::NoQuorumAfter
            | Self::UpgradeBlocked
            | Self::UpgradeNeeded
            | Self::NotFound
            | Self::Exists
            | Self::Recreated
            | Self::StillNeeded
            | Self::Repairing
            | Self::Unauthenticated
            | Self::Forbidden => Outcome::NotAppended,
        }
    }

    /// Returns whether the same request, with the same id, may succeed later or on another node.
    pub const fn is_retryable(self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::NotLeader
                | Self::LeadershipLost
                | Self::Overloaded
                | Self::DiskFull
                | Self::Quarantined
                | Self::ChangePending
                | Self::Repairing
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The effect of a failed request: on its records, or on whatever else it was to change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// This request has not appended the records and never will.
    NotAppended,
    /// The records may have been appended, or may still be.
    Unknown,
}

impl Outcome {
    /// Returns the name of the outcome in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotAppended => "not_appended",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAppended => "not appended",
            Self::Unknown => "outcome unknown: it may have been appended",
        })
    }
}

/// An error of the API. gRPC, HTTP and XML-RPC convert it to their own forms.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message} ({reason}, {outcome})")]
#[non_exhaustive]
pub struct ApiError {
    /// The stable reason.
    pub reason: Reason,
    /// The state of the records.
    pub outcome: Outcome,
    /// A sentence for people.
    pub message: String,
    /// The time after which to try again, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// The client address of the leader, if known.
    pub leader: Option<String>,
    /// The next sequence number, with [`Reason::Conflict`] and [`Reason::Future`].
    pub next_seq: Option<u64>,
    /// The first sequence number of the log, with [`Reason::Trimmed`].
    pub first_seq: Option<u64>,
    /// The stream and the consumer that caused the error. The box keeps every `Result` small.
    cause: Option<Box<(String, Option<String>)>>,
}

impl ApiError {
    /// Creates an error with the default outcome of its reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            outcome: reason.default_outcome(),
            message: message.into(),
            retry_after_ms: None,
            leader: None,
            next_seq: None,
            first_seq: None,
            cause: None,
        }
    }

    /// Returns the error with another outcome.
    #[must_use]
    pub fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.outcome = outcome;
        self
    }

    /// Returns the error with the client address of the leader.
    #[must_use]
    pub fn with_leader(mut self, leader: Option<String>) -> Self {
        self.leader = leader;
        self
    }

    /// Returns the error with the stream that caused it, and the consumer if its position did.
    #[must_use]
    pub fn with_stream(mut self, stream: &str, consumer: Option<&str>) -> Self {
        self.cause = Some(Box::new((stream.to_owned(), consumer.map(str::to_owned))));
        self
    }

    /// Returns the stream that caused the error, if one did.
    pub fn stream(&self) -> Option<&str> {
        self.cause.as_ref().map(|cause| cause.0.as_str())
    }

    /// Returns the consumer whose position caused the error. With [`Reason::Conflict`], `next_seq` is
    /// that position, or 0 for none.
    pub fn consumer(&self) -> Option<&str> {
        self.cause.as_ref()?.1.as_deref()
    }

    /// Returns whether the same request, with the same id, may succeed later or on another node.
    pub const fn is_retryable(&self) -> bool {
        self.reason.is_retryable()
    }
}
