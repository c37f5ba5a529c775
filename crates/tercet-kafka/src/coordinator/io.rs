//! The inputs and the outputs of the coordinator of groups, which does no I/O by itself.
//!
//! A client's request comes in as a `GroupCall`. All that the coordinator wants done goes out as a
//! `CoordinatorOutput`: an answer, or a read or a write of the log. An output whose result comes
//! back as a further input has a ticket, by which the two are matched.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_streams::{GroupKind, Name};

use crate::code::{Code, Refusal};
use crate::groups::{
    Assigned, ConsumerGroupDescription, ConsumerHeartbeat, GroupDescription, Join, Joined,
    MemberId, Membership, SyncRequest, SyncResponse,
};

/// The facts under which this node leads. All groups are forgotten when the term or the generation
/// changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// Raft's term.
    pub term: u64,
    /// The generation of the cluster, which a restore or a recovery raises.
    pub cluster_generation: u64,
}

/// The name of a client, and the topics that it may read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Rights {
    /// The name to which its memory is charged. Anonymous clients have the empty one.
    pub name: String,
    /// It may read the topics whose names begin with one of these.
    pub prefixes: Vec<String>,
}

impl Rights {
    /// Returns the rights of a client in a cluster without authentication.
    pub fn anonymous() -> Self {
        Self { name: String::new(), prefixes: vec![String::new()] }
    }

    /// Returns whether the client may read a topic.
    pub fn may_read(&self, topic: &str) -> bool {
        self.prefixes.iter().any(|prefix| topic.starts_with(prefix))
    }

    /// Refuses with `code` unless the client may read all these topics.
    pub(super) fn check<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a String>,
        code: Code,
    ) -> Result<(), Refusal> {
        let Some(topic) = topics.into_iter().find(|topic| !self.may_read(topic)) else {
            return Ok(());
        };
        // No valid name in Kafka is longer.
        let topic = &topic[..topic.floor_char_boundary(249)];
        Err(code.because(format!("this client may not read the topic {topic:?}: see tercet token")))
    }
}

/// Whether the log has a group, and whether one client may see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InLog {
    /// Nothing.
    Missing,
    /// The group, without offsets or with some that the client may read.
    Visible,
    /// The group, with offsets only on topics that the client may not read.
    Foreign,
}

/// A client's request for one group.
#[derive(Clone, Debug)]
pub struct GroupCall {
    /// The name of the group.
    pub group: String,
    /// The client.
    pub rights: Rights,
    /// Whether the log has the group. This is ignored for a member's sync, heartbeat and commit.
    pub in_log: InLog,
    /// The request.
    pub ask: Ask,
}

/// The requests for a group.
#[derive(Clone, Debug)]
pub enum Ask {
    /// Gets [`GroupAnswer::Joined`] or [`GroupAnswer::MemberIdRequired`].
    Join(Joiner),
    /// Gets [`GroupAnswer::Synced`].
    Sync(SyncRequest),
    /// Gets [`GroupAnswer::Alive`].
    Heartbeat(Membership),
    /// Gets [`GroupAnswer::Left`]. A static member may be named by its instance alone.
    Leave(Vec<MemberId>),
    /// Gets [`GroupAnswer::Described`].
    Describe,
    /// Gets [`GroupAnswer::Assigned`].
    ConsumerHeartbeat(Heartbeater),
    /// Gets [`GroupAnswer::ConsumersDescribed`].
    DescribeConsumers,
    /// Gets [`GroupAnswer::Assigned`].
    ShareHeartbeat(Heartbeater),
    /// Gets [`GroupAnswer::ConsumersDescribed`].
    DescribeShare,
    /// Commits offsets. Gets [`CoordinatorOutput::Write`].
    Commit(Membership, Committing),
    /// Does the same in a transaction.
    CommitPending(Membership, Committing),
    /// Deletes the offsets on these topics. Gets [`CoordinatorOutput::Write`].
    DeleteOffsets(Vec<String>),
    /// Deletes the group. Gets [`CoordinatorOutput::Write`].
    Delete,
}

/// A request to join, with what the server knows about it.
#[derive(Clone, Debug)]
pub struct Joiner {
    /// The request.
    pub request: Join,
    /// The id that the member gets if it has none. It must be random: ids of other terms are still
    /// in use.
    pub new_id: String,
    /// The name that the client has given itself.
    pub client_id: String,
    /// The address of the client.
    pub host: String,
    /// The ids of the subscribed topics that exist. The member's commits belong to these, and not
    /// to later topics with the same names.
    pub topic_ids: BTreeMap<String, u64>,
}

/// A heartbeat of the consumer protocol or of a share group, with what the server knows about it.
#[derive(Clone, Debug)]
pub struct Heartbeater {
    /// The request.
    pub request: ConsumerHeartbeat,
    /// The name that the client has given itself.
    pub client_id: String,
    /// The address of the client.
    pub host: String,
    /// How long the member may be silent.
    pub session_timeout: Duration,
    /// The interval of its heartbeats in a stable group.
    pub interval: Duration,
}

/// The partitions of a commit.
#[derive(Clone, Default, Debug)]
pub struct Committing {
    /// The ids that their topics have now.
    pub topic_ids: BTreeMap<String, u64>,
    /// Their streams.
    pub streams: Vec<Name>,
}

/// The result of a [`GroupCall`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupAnswer {
    /// The member is in this generation.
    Joined(Box<Joined>),
    /// The client must join again with this id.
    MemberIdRequired(String),
    /// The member's assignment.
    Synced(SyncResponse),
    /// The member need not join again.
    Alive,
    /// The result for each member that was to leave.
    Left(Vec<Code>),
    /// The group.
    Described(GroupDescription),
    /// The epoch and the partitions of a member of the consumer protocol.
    Assigned(Assigned),
    /// A group of that protocol.
    ConsumersDescribed(ConsumerGroupDescription),
    /// A refusal that clients deal with by themselves.
    Refused(Code),
    /// A refusal that a person must act on, so it belongs in the node's log.
    Denied(Refusal),
}

/// Identifies an [`CoordinatorOutput`], so that a late result of an earlier one is ignored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OutputTicket(pub(super) u64);

/// A group in the log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StoredGroup {
    /// Its latest generation; 0 before the first.
    pub generation: i32,
    /// The protocol of its members, or of its last ones.
    pub kind: GroupKind,
    /// The type of its protocol.
    pub protocol_type: String,
    /// An encoded [`Snapshot`](super::Snapshot), or `None` if it has no members.
    pub members: Option<Bytes>,
}

/// The result of an [`CoordinatorOutput::Load`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Loaded {
    /// The log has no generation of this group.
    Missing,
    /// The group.
    Found(StoredGroup),
    /// The group has members, but their record could not be read. `members` is ignored.
    Unreadable(StoredGroup),
    /// The read barrier has failed.
    Failed,
}

/// Allows a change of a group's offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permit {
    /// The change must be appended in this term, or not at all.
    pub term: u64,
    /// The generation that the log must have. `None` if the group must have no members there.
    pub generation: Option<i32>,
    /// The topics to leave out, each with its code.
    pub refused: BTreeMap<String, Code>,
}

/// Something that the caller must do. `Store` and `Write` must reach the log in the order in which
/// they are polled. `W` is a client that waits.
#[derive(Debug)]
pub enum CoordinatorOutput<W> {
    /// Answer a client.
    Respond(W, GroupAnswer),
    /// Append the change that the client has asked for, and answer it with the result. If the log
    /// refuses it for its generation or for a topic's id, the call may be repeated.
    Write(W, Permit),
    /// Store a group, and report the outcome to
    /// [`Coordinator::stored`](super::Coordinator::stored).
    Store {
        /// It goes with the outcome.
        ticket: OutputTicket,
        /// The group must be appended in this term, or not at all.
        term: u64,
        /// The name of the group.
        group: String,
        /// The [name](Rights::name) of the client in whose share of the catalog a new group counts.
        owner: String,
        /// The state to store.
        stored: StoredGroup,
        /// How many attempts in a row have failed before this one.
        failures: u32,
    },
    /// Read a group behind a read barrier, and give it to
    /// [`Coordinator::loaded`](super::Coordinator::loaded).
    Load {
        /// It goes with the result.
        ticket: OutputTicket,
        /// The name of the group.
        group: String,
    },
    /// Find the groups with members behind a read barrier, and give their names to
    /// [`Coordinator::discovered`](super::Coordinator::discovered).
    Discover(OutputTicket),
    /// Log that a stored group begins without its members.
    MembersLost {
        /// The name of the group.
        group: String,
        /// The reason.
        why: &'static str,
    },
}
