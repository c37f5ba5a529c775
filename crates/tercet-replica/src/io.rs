//! The inputs and outputs of a replica, and the data that it reports.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{
    Envelope, Event, FetchOutcome, Incarnation, Message, NodeId, NodeSet, Rules, SlotState, Status,
    TransferError,
};
use tercet_streams::{Appended, ProducerEpoch, StreamError, StreamRecord};
use tercet_wal::Entry;

use crate::forming::FormMessage;
use crate::health::SlowDisk;
use crate::identity::Identity;
use crate::version::Versions;

/// A message between two replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// A message that forms or recovers a cluster. Its sender may not know the cluster yet.
    Form {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The message.
        message: FormMessage,
    },
    /// A message of Raft with the entries that it carries. Their bytes are the same on the wire and
    /// on every disk.
    Raft {
        /// The id of the sender's cluster. Each generation of a cluster has its own id. The
        /// receiver drops a message with another id than its own.
        cluster_id: u128,
        /// Whether the sender's disk is full.
        is_full: bool,
        /// The versions of the sender's cluster and program.
        versions: Versions,
        /// The message.
        envelope: Envelope,
        /// The entries of an `Append`, one for each of its metas, or the entry of a `FetchReply`.
        entries: Vec<Entry>,
    },
}

impl PeerMessage {
    /// Returns whether the message travels on the connection for entries. An `Append` without entries
    /// does, so that it does not overtake those that it asks about.
    pub const fn is_bulk(&self) -> bool {
        let Self::Raft { envelope, .. } = self else { return false };
        matches!(
            envelope.message,
            Message::Append { .. }
                | Message::Head { .. }
                | Message::FetchReply { outcome: FetchOutcome::Whole(_), .. }
        )
    }
}

/// The result of a submit whose records are committed, that is, durable on a majority.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Submitted {
    /// The sequence number of the first record.
    pub first_seq: u64,
    /// The sequence number of the last record, or `first_seq - 1` if the request has no records.
    pub last_seq: u64,
    /// The term of the entry that holds the records.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// Whether an earlier attempt of this request appended the records.
    pub duplicate: bool,
    /// The time for which the key of the request is still remembered, at least, in milliseconds of
    /// log time. `None` if the request has no key.
    pub key_held_ms: Option<u64>,
    /// The members that are known to have the records durably.
    pub durable_on: NodeSet,
    /// The results as the log stores them: one number for each operation, except where [`Self::appended`] or
    /// [`Self::instance`] decodes two. `first_seq` and `last_seq` mean nothing unless there is one append.
    pub results: Vec<u64>,
}

impl Submitted {
    /// Returns the result of a request whose one operation appends.
    ///
    /// # Panics
    /// May panic for another request.
    pub fn appended(&self) -> Appended {
        Appended::from_results(&self.results).expect("the request appends")
    }

    /// Returns the instance that a [`TransactionStep::Init`](tercet_streams::TransactionStep::Init) or an `EndEpoch` has made.
    ///
    /// # Panics
    /// May panic for another request.
    pub fn instance(&self) -> ProducerEpoch {
        ProducerEpoch::from_results(&self.results).expect("the request raises an epoch")
    }

    /// Returns the id of the stream that the first operation has created, configured or deleted.
    ///
    /// # Panics
    /// May panic for another request.
    pub fn stream_id(&self) -> u64 {
        *self.results.first().expect("the request has an operation")
    }
}

/// The reason why records were not appended, or are not known to be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SubmitError {
    /// This node does not lead. Nothing was appended.
    NotLeader,
    /// This node leads, but is transferring leadership. Nothing was appended.
    Transferring,
    /// This node lost its state, and cannot lead until it is readmitted. Nothing was appended.
    Quarantined,
    /// The leader has too many uncommitted bytes. Nothing was appended. Retry later.
    Overloaded,
    /// The table of requests has no room for one more. Nothing was appended.
    TooManyRequests,
    /// The name of the client is revoked. This attempt appended nothing.
    Revoked,
    /// The leader's disk is full, or so many others are that no majority has space. Nothing was
    /// appended.
    DiskFull,
    /// This stream grows faster than it is compacted or cleaned, and would fill the disks. Nothing was appended. Retry later.
    Outrun(tercet_streams::Name),
    /// Some entries of this node's log are corrupt and are being fetched from the others. One of
    /// them may hold this request. This attempt appended nothing.
    Repairing,
    /// The first record would not get the sequence number in `expect_next`. Nothing was appended.
    Conflict {
        /// The sequence number that it would get.
        next_seq: u64,
    },
    /// An earlier request with this name had other records. Nothing was appended.
    KeyReused,
    /// An earlier attempt has appended to this stream, which was deleted since. This one appended nothing.
    Deleted(StreamError),
    /// The log does not remember the request. Its session or key has expired, or the client has
    /// already had the answer. This attempt appended nothing, but an earlier one may have.
    KeyExpired,
    /// The node stopped leading before the records were known to be committed. They may be
    /// committed later, or never.
    LeadershipLost,
    /// The members were not changed.
    Member(MemberError),
    /// A stream refuses an operation. Nothing was appended.
    Stream(StreamError),
    /// The first request for streams needs this much free space for cleaning. Nothing was appended.
    NoReserve {
        /// The space in bytes, in addition to the reserve of the configuration.
        bytes: u64,
    },
    /// The leader has not read or indexed all that the decision needs. Nothing was appended. Retry soon.
    CatchingUp,
    /// The request would not keep its [`Order`](crate::Order). Nothing was appended.
    Fenced,
}

/// The reason why a member was not changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberError {
    /// Another member has the slot.
    SlotTaken,
    /// The slot was added with another address, and no machine has filled it yet.
    SlotAwaited,
    /// The machine that is to be replaced runs at the address of the new one.
    SameMachine,
    /// Another member has the address.
    AddressTaken {
        /// That member.
        by: NodeId,
    },
    /// The cluster has as many members or voters as it may have.
    TooMany,
    /// The leader hears the member that is to be replaced.
    StillAlive,
    /// There is no member in the slot.
    NotAMember,
    /// No other member votes.
    LastVoter,
    /// An earlier change is not committed yet, or the leader is too new. Retry later.
    ChangePending,
    /// The leader is asking the voters whether they are there. Retry soon.
    Unconfirmed,
    /// After the change, the voters that the leader hears would be no majority.
    NoQuorumAfter {
        /// The voters that the leader does not hear.
        missing: NodeSet,
    },
}

/// A member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The slot.
    pub node: NodeId,
    /// Whether the member votes.
    pub state: SlotState,
    /// The disk in the slot. `None` while a new machine is awaited.
    pub disk: Option<Incarnation>,
    /// The peer address; empty if it is not known.
    pub address: String,
}

/// A committed record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The sequence number, from 1.
    pub seq: u64,
    /// The value.
    pub value: Bytes,
}

impl From<StreamRecord> for Record {
    fn from(record: StreamRecord) -> Self {
        Self { seq: record.seq, value: record.value.unwrap_or_default() }
    }
}

/// An action or a report for the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send a message to a peer.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: PeerMessage,
    },
    /// Send a message to a machine that may live elsewhere than the member in its slot.
    SendOut {
        /// The node.
        to: NodeId,
        /// The peer address at which it lives.
        home: String,
        /// The message.
        message: PeerMessage,
    },
    /// Answer a submit.
    Submitted {
        /// The number that came with the request.
        tag: u64,
        /// The answer.
        result: Result<Submitted, SubmitError>,
    },
    /// Answer a read barrier. If it is confirmed, a read of the applied records is linearizable.
    /// Otherwise the client may request a new barrier.
    BarrierDone {
        /// The number that was passed to [`Replica::read_barrier`](crate::Replica::read_barrier).
        tag: u64,
        /// Whether a leader confirmed the barrier.
        confirmed: bool,
    },
    /// A transfer of leadership ended.
    TransferEnded {
        /// The new leader, or the reason why the transfer failed.
        result: Result<NodeId, TransferError>,
    },
    /// An event of the core.
    Event(Event),
    /// A notice for people about this node.
    Notice(Notice),
}

/// A sentence for people about a node. Programs use `kind`, never the text.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Notice {
    /// The urgency.
    pub level: Level,
    /// The subject.
    pub kind: NoticeKind,
    /// The sentence.
    pub text: String,
}

/// The urgency of a notice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Level {
    /// Nothing is wrong.
    Info,
    /// Something is wrong, was wrong or will be, and the node handles it.
    Warning,
    /// Records may be missing. A person has to look.
    Error,
}

/// The subject of a notice, for programs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum NoticeKind {
    /// The node knows the members of its cluster, and starts to run Raft.
    ClusterFormed,
    /// The node lost its state and is quarantined.
    StateLost,
    /// A crash interrupted the last write of the log. The node truncated the remains.
    TornTail,
    /// `values.log` has records that the log lacks.
    UnknownValues,
    /// The node rewrites `values.log`, or a part of it, from the log.
    ValuesRepaired,
    /// Any other subject.
    Other,
}

impl Effect {
    pub(crate) fn notice(level: Level, kind: NoticeKind, text: impl Into<String>) -> Self {
        Self::Notice(Notice { level, kind, text: text.into() })
    }

    pub(crate) fn info(text: impl Into<String>) -> Self {
        Self::notice(Level::Info, NoticeKind::Other, text)
    }

    pub(crate) fn warning(text: impl Into<String>) -> Self {
        Self::notice(Level::Warning, NoticeKind::Other, text)
    }
}

/// An intervention of the lab. A server without the lab never uses it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LabInput {
    /// Starts an election at once, without waiting for the election timer.
    Campaign,
    /// Pauses or resumes the election timer.
    FreezeElectionTimer {
        /// Whether the timer is paused.
        frozen: bool,
    },
    /// Sets the time between this node's heartbeats when it leads.
    SetHeartbeatInterval {
        /// The new interval, or `None` for the configured one.
        interval: Option<Duration>,
        /// Whether the setting ends when the node stops leading.
        until_stepdown: bool,
    },
    /// Switches rules of Raft off.
    SetRules {
        /// The rules that are switched off from this moment. All others are on.
        rules: Rules,
    },
}

/// The state of a replica, for people and tools.
#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    /// The node's identity.
    pub identity: Identity,
    /// The state of the core, or `None` until the cluster is formed.
    pub raft: Option<Status>,
    /// The peers for which the node waits before the cluster can be formed.
    pub awaited: Vec<NodeId>,
    /// Whether the node is empty, knows of no cluster, and makes none without an order.
    pub awaits_order: bool,
    /// A sentence about a recovery (`tercet recover`) that is waiting for nodes, if there is one.
    pub recovery: Option<String>,
    /// A sentence about each machine that asks this leader for the place of a member that lives
    /// elsewhere.
    pub strangers: Vec<String>,
    /// Whether this node knows its cluster, and is no member of it.
    pub is_outsider: bool,
    /// Whether the last write of the log found no space, so that this node cannot even vote.
    pub is_unwritable: bool,
    /// The sequence number that follows the last applied record.
    pub next_seq: u64,
    /// Whether appends are refused because the disk is full.
    pub disk_full: bool,

    /// Whether this node leads, and refuses records because too many disks are full.
    pub refuses_records: bool,
    /// The index of the last entry whose records are in `values.log`.
    pub values_index: u64,
    /// The number of remembered requests, by which the node recognises repetitions.
    pub remembered_requests: usize,
    /// The duration of syncs, if the disk has become slow.
    pub slow_disk: Option<SlowDisk>,
    /// The reason why `values.log` cannot be written, if it cannot.
    pub values_error: Option<String>,
    /// The files in the directory that are kept because they hold records which the log lacked.
    pub unknown_values: Vec<String>,
}

/// The memory used by those parts of a replica that grow with its load, and the limit of each part.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryUse {
    /// The size of the latest entries, in bytes. They stay in memory for readers, and for peers
    /// that lack only a few entries.
    pub tail_bytes: usize,
    /// The limit of `tail_bytes`. Entries that wait for the disk may exceed it.
    pub tail_bytes_max: usize,
    /// The size of the entries in flight to all peers, in bytes.
    pub inflight_bytes: u64,
    /// The limit of `inflight_bytes`.
    pub inflight_bytes_max: u64,
    /// The size of the table of remembered requests, in bytes.
    pub request_bytes: usize,
    /// The limit of `request_bytes`.
    pub request_bytes_max: usize,
}

/// The conditions that an operator should be alerted to. A driver can check them often, because
/// that needs no allocation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Alarms {
    /// The disk has become slow.
    pub slow_disk: bool,
    /// Appends are refused because the disk is full.
    pub disk_full: bool,
    /// The number of entries that are corrupt on this disk and not repaired yet.
    pub damaged_entries: usize,
    /// The node has no vote until it is readmitted, because it lost its state.
    pub quarantined: bool,
    /// The number of files that are kept because they hold records which the log lacked.
    pub unknown_values: usize,
}
