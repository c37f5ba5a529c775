//! The inputs and outputs of the core, its configuration and its status.
//!
//! The core does no I/O. Its caller, the *driver*, steps it with each [`Input`] and carries out
//! each [`Output`].
//!
//! A *slot* is a member's number, and an *incarnation* names the disk that fills it. A
//! *quarantined* node has lost its state, and has no vote until a leader readmits it. That is
//! *protocol RJ* (docs/internals/rejoin.md). A *read barrier* finds the index that a node must have
//! applied before a linearizable read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::event::Event;
use crate::members::{SlotState, Table};
use crate::message::Envelope;
use crate::rules::Rules;
use crate::types::{
    EntryKind, EntryMeta, HardState, Incarnation, Index, LogPos, NodeId, NodeSet, Term, Time,
    WriteId,
};

/// The variant of Raft that a core runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Profile {
    /// Raft with pre-vote, check-quorum, leader stickiness, a no-op entry after an election,
    /// conflict hints and pipelining.
    Modern,
    /// Raft as in Figure 2 of the paper. Heartbeats are empty AppendEntries, and the next index
    /// decreases by one per rejection. Each follower has one message in flight. It carries all the
    /// entries that the follower lacks, up to [`Config::inflight_bytes_max`]. A leader appends a
    /// no-op entry only when a quarantined node waits for it.
    Paper,
}

/// The configuration of a core. After the start, inputs can only change `rules` and
/// `election_timer_frozen`.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's slot.
    pub node: NodeId,
    /// This node's incarnation.
    pub incarnation: Incarnation,
    /// The disks with which this generation of the cluster began. All of them voted. The entries of
    /// the log change the members from there on.
    pub genesis: BTreeMap<NodeId, Incarnation>,
    /// The lowest last position that a leader's log may have. It is [`LogPos::ORIGIN`] unless an
    /// operator recovered the cluster from a surviving node (docs/internals/rejoin.md, "When more
    /// than a minority is lost").
    pub floor: LogPos,
    /// Whether this node has lost its state. It then has no vote until the others readmit it.
    pub quarantined: bool,
    /// The variant of Raft that the node runs.
    pub profile: Profile,
    /// The rules that are switched off. Only the lab switches rules off.
    pub rules: Rules,
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The shortest election timeout. The modern profile stretches both limits when the cluster is
    /// slow.
    pub election_timeout_min: Duration,
    /// The longest election timeout. Each timeout is drawn between the two limits, as a pure
    /// function of `seed`, the node and the number of the attempt.
    pub election_timeout_max: Duration,
    /// Whether the election timer is paused from the start; see [`Input::FreezeElectionTimer`].
    pub election_timer_frozen: bool,
    /// The seed from which election timeouts are drawn.
    pub seed: u64,
    /// The maximum size of the entries in one message, in bytes. One entry is sent whatever its
    /// size.
    pub message_bytes_max: u64,
    /// The maximum size of the entries in flight to one peer, in bytes.
    pub inflight_bytes_max: u64,
    /// The maximum number of messages with entries in flight to one peer.
    pub inflight_messages_max: usize,
    /// The maximum size of a leader's uncommitted entries, in bytes. Proposals that would exceed it
    /// are refused. One entry is accepted whatever its size.
    pub uncommitted_bytes_max: u64,
}

/// The durable state that a node starts with, as replaying its log on disk found it.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Recovered {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The last entry that was trimmed, or [`LogPos::ORIGIN`] if the log has its first entry.
    pub base: LogPos,
    /// The terms of the log's entries, as runs: each element is the first position of a term, in
    /// ascending order.
    pub runs: Vec<LogPos>,
    /// The last index of the log. It is that of the base if the log is empty.
    pub last: Index,
    /// The members after `base`, if the log was trimmed.
    pub table: Table,
    /// The Member and Readmit entries of the log, by index.
    pub changes: BTreeMap<Index, EntryKind>,
    /// The entries whose bytes are corrupt. The core fetches them from peers.
    pub faulty: BTreeSet<Index>,
    /// The `faulty` entries that are a Member or a Readmit.
    pub unread_changes: BTreeSet<Index>,
    /// The index up to which entries are known to be committed and applied. It is 0 after a normal
    /// restart, because Raft does not store the commit index. Trimmed entries count as committed
    /// and applied in any case.
    pub commit: Index,
    /// The number after which this start numbers its requests to leaders. Each start must use
    /// another range, so that a late reply to an earlier process is not mistaken for a reply to
    /// this one.
    pub first_question: u64,
}

/// The number of a read barrier, chosen by the driver.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BarrierId(pub u64);

/// An event for the core to process. A run of a cluster is a list of (time, node, input).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// The time of [`Raft::poll_timeout`](crate::Raft::poll_timeout) has come. An early timeout
    /// does no harm.
    Timeout,
    /// A message arrived. The driver has verified the checksums of its entries.
    Receive(Envelope),
    /// A write and all earlier ones are durable.
    Durable {
        /// The last durable write.
        write: WriteId,
    },
    /// Clients want to append payload entries. The core replies to each proposal, in order, with
    /// [`Output::Accepted`] or [`Output::Refused`]. The [`Output::Write`] with the accepted entries
    /// follows these replies.
    Propose {
        /// The size of each entry in bytes. It counts towards [`Config::uncommitted_bytes_max`].
        sizes: Vec<u64>,
    },
    /// The driver has handled an [`Output::SendEntries`], at once or after a read from disk. The
    /// core requests no more entries for that peer before this input.
    Sent {
        /// The peer.
        to: NodeId,
        /// The last index that was passed to the connection. If the connection is down or its queue
        /// is full, it is `prev.index` of the request, and the core retries at the next heartbeat.
        last: Index,
        /// The size of the sent entries, in bytes.
        bytes: u64,
    },
    /// A client wants a linearizable read on this node. The core replies with
    /// [`Output::BarrierReady`] or [`Output::BarrierFailed`].
    ReadBarrier {
        /// The number that the reply repeats.
        id: BarrierId,
    },
    /// An operator wants another node to lead. The core replies with [`Output::TransferEnded`].
    TransferLeadership {
        /// The new leader, or `None` for the active peer with the most up-to-date log.
        to: Option<NodeId>,
    },
    /// Lets a leader append a no-op, unless it is transferring leadership.
    AppendNoop,
    /// Lets a leader become a follower, and leave the next election to the others.
    StepDown,
    /// Reports an entry that the node's own files show to be committed. A restart forgets the
    /// commit index, and could not raise it past an entry that is corrupt on all nodes.
    KnownCommitted {
        /// The entry. It is ignored if the log does not have it.
        pos: LogPos,
    },
    /// Starts an election at once, without waiting for the election timer. The lab and tests use
    /// it.
    Campaign,
    /// Pauses or resumes the election timer, for the lab. A leader's timers are not affected.
    FreezeElectionTimer {
        /// Whether the timer is paused. When it resumes, a new timeout is drawn.
        frozen: bool,
    },
    /// Sets the time between this node's heartbeats when it leads, for the lab.
    SetHeartbeatInterval {
        /// The new interval, or `None` for the configured one.
        interval: Option<Duration>,
        /// Whether the setting ends when the node stops leading. If it does, a node that does not
        /// lead ignores the input.
        until_stepdown: bool,
    },
    /// Switches rules off, for the lab.
    SetRules {
        /// The rules that are switched off from this moment. All others are on.
        rules: Rules,
    },
    /// The connection to a peer closed, so messages in flight may be lost in both directions. The
    /// driver has passed on all messages that arrived on it. If the peer is the leader, a follower
    /// may start a pre-vote before its election timeout (docs/internals/protocol.md, flow 2).
    LinkLost {
        /// The peer.
        peer: NodeId,
    },
    /// A read found that the bytes of an entry are corrupt.
    Faulty {
        /// The index of the entry.
        index: Index,
    },
    /// The bytes of a corrupt entry are intact and durable again: an [`Output::Repair`] is done, or
    /// they were restored in another way.
    Repaired {
        /// The index of the entry.
        index: Index,
        /// The kind of the entry, which may have been unknown while its bytes were corrupt.
        kind: EntryKind,
    },
    /// An [`Output::Admit`] is done: the node's identity durably says that it is a voter.
    Admitted,
    /// The driver no longer needs the entries up to `to`, which are applied, and has stored durably
    /// what must be known of them. The log begins after `to` from now on.
    Trimmed {
        /// The index of the last trimmed entry.
        to: Index,
        /// The members after `to`. The core may not know them, if an entry was corrupt.
        table: Table,
    },
    /// An operator wants to change a member. The core replies with [`Output::Accepted`] or
    /// [`Output::Refused`], as to a proposal.
    ChangeMember {
        /// The slot.
        node: NodeId,
        /// The new state of the slot.
        state: SlotState,
        /// Whether the disk in the slot is to be out.
        fresh: bool,
        /// Whether a majority must first reply to a new heartbeat round, if the change can cost
        /// one. Until then the reply is [`ProposalRefusal::Unconfirmed`].
        confirm: bool,
    },
    /// Sends a [`Message::Head`](crate::Message::Head) to a peer that cannot store the entries up
    /// to the one that trims the log, so that it can trim its own.
    OfferHead {
        /// The peer.
        to: NodeId,
    },
}

/// An action for the driver, which may act as soon as it has polled it. The driver handles outputs
/// in the order in which it polls them, but it need not finish a write before it handles the next
/// one.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Output {
    /// Write this to disk as one unit, after all earlier writes. Step [`Input::Durable`] when it is
    /// durable.
    Write(Write),
    /// Send this message. A [`Message::Append`](crate::Message::Append) in it has no entries:
    /// [`Output::SendEntries`] sends those. With a [`Message::Head`](crate::Message::Head), send
    /// what the driver itself must know of the trimmed entries. The message may be left out if the
    /// driver no longer has that: it is repeated.
    Send(Envelope),
    /// Send a [`Message::Append`](crate::Message::Append) with the entries after `prev` and up to
    /// `last`, then step [`Input::Sent`]. If `bytes_max` is too small for all of them, send as many
    /// as fit, but at least one. The entries may be sent before this node's own write of them is
    /// durable (thesis §10.2.1).
    SendEntries {
        /// The message, with an empty `entries`. The driver fills it in.
        envelope: Envelope,
        /// The last index to send. It is greater than `prev.index`.
        last: Index,
        /// The maximum size of the entries in the message, in bytes.
        bytes_max: u64,
    },
    /// Send this [`Message::FetchReply`](crate::Message::FetchReply) with the bytes of the entry at
    /// `pos`. The driver sets the entry's kind in the message. If the bytes turn out to be corrupt,
    /// step [`Input::Faulty`] and send nothing.
    SendFetched {
        /// The message.
        envelope: Envelope,
        /// The position of the entry.
        pos: LogPos,
    },
    /// Replace the corrupt bytes of an entry by those that came with the current input, then step
    /// [`Input::Repaired`].
    Repair {
        /// The position of the entry.
        pos: LogPos,
    },
    /// Apply the entries up to `last`: they are committed by a quorum *and* durable on this node.
    Commit {
        /// The last index to apply. It increases with each output.
        last: Index,
    },
    /// The leader gave a proposal a position in its log. The entry is neither durable nor committed
    /// yet.
    Accepted {
        /// The position of the entry.
        pos: LogPos,
    },
    /// The core has not appended a proposal, and never will.
    Refused {
        /// The reason for the refusal.
        reason: ProposalRefusal,
    },
    /// A read barrier is confirmed. A read is linearizable once `index` is applied on this node.
    BarrierReady {
        /// The number of the barrier.
        id: BarrierId,
        /// The index to wait for. It may be applied already.
        index: Index,
    },
    /// No leader confirmed a read barrier. The driver may request a new one.
    BarrierFailed {
        /// The number of the barrier.
        id: BarrierId,
    },
    /// A transfer of leadership ended.
    TransferEnded {
        /// The new leader, or the reason why the transfer failed.
        result: Result<NodeId, TransferError>,
    },
    /// This quarantined node may become a voter again (protocol RJ, step 5). Its log, up to the
    /// Readmit entry, and its hard state are durable. Record in the node's identity that it is a
    /// voter, durably, then step [`Input::Admitted`].
    Admit {
        /// The position of the Readmit entry.
        pos: LogPos,
    },
    /// This node has lost entries that it acknowledged, so its directory is an older copy (protocol
    /// RJ, step 1). Stop the node and start it again with a new incarnation, quarantined.
    Forgotten {
        /// An index that this node had acknowledged, according to the leader.
        acknowledged: Index,
        /// The last index of this node's log.
        has: Index,
    },
    /// A report for people and tools. The driver need not act on it.
    Event(Event),
}

/// One write to disk: hard state, truncation and entries. They take effect as one unit, in the
/// order of the fields.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Write {
    /// The number of the write.
    pub id: WriteId,
    /// The new hard state, or `None` if it did not change.
    pub hard_state: Option<HardState>,
    /// The first index to remove from the log, with all entries after it. `None` if nothing is
    /// truncated.
    pub truncate_from: Option<Index>,
    /// If set, all entries are removed, and the log begins after this position. What must be known
    /// of the entries before came with the [`Message::Head`](crate::Message::Head) that caused this
    /// write.
    pub new_base: Option<LogPos>,
    /// The index of the first of `entries`.
    pub first: Index,
    /// The entries to append; may be empty. Their bytes came with the input that caused this write.
    /// The exceptions are the `Noop`, `Readmit` and `Member` entries that a leader creates: the
    /// driver encodes them.
    pub entries: Vec<EntryMeta>,
}

/// The reason why a proposal was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProposalRefusal {
    /// This node does not lead.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// A transfer of leadership is in progress.
    Transferring,
    /// The proposal would exceed [`Config::uncommitted_bytes_max`]. Retry when entries have been
    /// committed.
    Overloaded,
    /// An earlier change of the members is not committed yet, or the leader is too new.
    ChangePending,
    /// The leader is asking the voters whether they are there. Repeat the request soon.
    Unconfirmed,
    /// After the change, the voters that the leader hears would be no majority.
    NoQuorumAfter {
        /// The voters that the leader does not hear.
        missing: NodeSet,
    },
}

/// The reason why a transfer of leadership failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TransferError {
    /// This node does not lead.
    NotLeader,
    /// The target is not a peer or is quarantined, or no peer is fit to lead.
    BadTarget,
    /// The target did not take over in time.
    TimedOut,
    /// Another transfer is in progress.
    Busy,
}

/// The role of a node, without the role's data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the other voters whether it could win an election (pre-vote).
    PreCandidate,
    /// Asks the other voters for their votes.
    Candidate,
    /// Appends entries and replicates them.
    Leader,
    /// Has lost its state, and has no vote until the others readmit it.
    Quarantined,
}

/// The state of the replication to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ProgressKind {
    /// The leader looks for the last position at which the logs agree, with one message at a time.
    Probe,
    /// The leader sends new entries without waiting for acknowledgements.
    Replicate,
}

/// The state of a peer, as its leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PeerStatus {
    /// The peer's slot.
    pub node: NodeId,
    /// The last index that is known to be durable at the peer. It is 0 for a quarantined peer.
    pub matched: Index,
    /// The index of the next entry to send.
    pub next: Index,
    /// The state of the replication.
    pub kind: ProgressKind,
    /// The size of the entries in flight, in bytes.
    pub inflight_bytes: u64,
    /// Whether the peer is quarantined.
    pub quarantined: bool,
    /// Whether the peer replied within the longest election timeout.
    pub active: bool,
}

/// An entry whose bytes are corrupt on this node, with the replies of the peers that were asked for
/// a copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FaultyEntry {
    /// The position of the entry.
    pub pos: LogPos,
    /// The peers that do not have the entry.
    pub absent_on: NodeSet,
    /// The peers whose copies are corrupt, too.
    pub damaged_on: NodeSet,
}

/// A snapshot of a core's state, for people and tools.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Status {
    /// This node's slot.
    pub node: NodeId,
    /// The node's role.
    pub role: RoleKind,
    /// The term and the vote. They may not be durable yet.
    pub hard_state: HardState,
    /// The leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// The last position of the log.
    pub last: LogPos,
    /// The last index that is durable on this node.
    pub durable: Index,
    /// The last index that this node knows to be committed by a quorum.
    pub commit: Index,
    /// The last index that [`Output::Commit`] reported.
    pub applied: Index,
    /// Whether the last entry that is known to be committed is of the current term. A leader
    /// confirms reads and readmits nodes only then.
    pub committed_own_term: bool,
    /// The peers, if this node leads. Otherwise the list is empty.
    pub peers: Vec<PeerStatus>,
    /// The members, according to this node's log.
    pub table: Table,
    /// The target of the leadership transfer that is in progress.
    pub transferring_to: Option<NodeId>,
    /// The heartbeat interval that the lab set, or `None` if the configured one applies.
    pub heartbeat_override: Option<Duration>,
    /// The time at which the election timer fires. `None` if it is paused, or if the role has none.
    pub election_at: Option<Time>,
    /// The entries that wait for a repair.
    pub faulty: Vec<FaultyEntry>,
}

impl EntryMeta {
    /// Creates the metadata of an entry.
    pub const fn new(term: Term, kind: EntryKind) -> Self {
        Self { term, kind }
    }
}
