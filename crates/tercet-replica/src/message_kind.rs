//! The names of the messages between peers, as traces and scripts write them.

use tercet_raft::Message;

use crate::io::PeerMessage;

/// The kind of a message between peers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "the names are those of the messages")]
pub enum MessageKind {
    Form,
    PreVote,
    PreVoteReply,
    Vote,
    VoteReply,
    Append,
    Head,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    LearnerReply,
    Rejoin,
    TimeoutNow,
    ReadIndex,
    ReadIndexReply,
    Fetch,
    FetchReply,
}

impl MessageKind {
    /// Returns the kind of a message.
    pub const fn of(message: &PeerMessage) -> Self {
        match message {
            PeerMessage::Form { .. } => Self::Form,
            PeerMessage::Raft { envelope, .. } => match &envelope.message {
                Message::PreVote { .. } => Self::PreVote,
                Message::PreVoteReply { .. } => Self::PreVoteReply,
                Message::Vote { .. } => Self::Vote,
                Message::VoteReply { .. } => Self::VoteReply,
                Message::Append { .. } => Self::Append,
                Message::Head { .. } => Self::Head,
                Message::AppendReply { .. } => Self::AppendReply,
                Message::Heartbeat { .. } => Self::Heartbeat,
                Message::HeartbeatReply { .. } => Self::HeartbeatReply,
                Message::LearnerReply { .. } => Self::LearnerReply,
                Message::Rejoin => Self::Rejoin,
                Message::TimeoutNow => Self::TimeoutNow,
                Message::ReadIndex { .. } => Self::ReadIndex,
                Message::ReadIndexReply { .. } => Self::ReadIndexReply,
                Message::Fetch { .. } => Self::Fetch,
                Message::FetchReply { .. } => Self::FetchReply,
            },
        }
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// All kinds.
    pub const ALL: [Self; 17] = [
        Self::Form,
        Self::PreVote,
        Self::PreVoteReply,
        Self::Vote,
        Self::VoteReply,
        Self::Append,
        Self::Head,
        Self::AppendReply,
        Self::Heartbeat,
        Self::HeartbeatReply,
        Self::LearnerReply,
        Self::Rejoin,
        Self::TimeoutNow,
        Self::ReadIndex,
        Self::ReadIndexReply,
        Self::Fetch,
        Self::FetchReply,
    ];

    /// Returns the name of the kind, as scripts write it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Form => "Form",
            Self::PreVote => "PreVote",
            Self::PreVoteReply => "PreVoteReply",
            Self::Vote => "Vote",
            Self::VoteReply => "VoteReply",
            Self::Append => "Append",
            Self::Head => "Head",
            Self::AppendReply => "AppendReply",
            Self::Heartbeat => "Heartbeat",
            Self::HeartbeatReply => "HeartbeatReply",
            Self::LearnerReply => "LearnerReply",
            Self::Rejoin => "Rejoin",
            Self::TimeoutNow => "TimeoutNow",
            Self::ReadIndex => "ReadIndex",
            Self::ReadIndexReply => "ReadIndexReply",
            Self::Fetch => "Fetch",
            Self::FetchReply => "FetchReply",
        }
    }
}
