//! The messages between nodes. An [`Envelope`] carries one [`Message`], together with its sender,
//! its receiver and a term.
//!
//! A *slot* is a member's number, and an *incarnation* names the disk that fills it. A *round*
//! numbers a leader's heartbeats. A *quarantined* node has lost its state, and has no vote until a
//! leader readmits it. That is *protocol RJ* (docs/internals/rejoin.md).

use crate::members::Table;
use crate::types::{EntryMeta, Incarnation, Index, LogPos, NodeId, Term};

/// A message with its sender, its receiver and a term.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Envelope {
    /// The sender's slot.
    pub from: NodeId,
    /// The sender's incarnation. The receiver counts a reply only if this disk fills the sender's
    /// slot.
    pub from_incarnation: Incarnation,
    /// The receiver's slot.
    pub to: NodeId,
    /// The incarnation of the receiver that the message is meant for, if the sender knows it. A
    /// receiver with another incarnation drops the message: it was meant for a disk that is lost.
    pub to_incarnation: Option<Incarnation>,
    /// The sender's current term. In a [`Message::PreVote`] and in a [`Message::PreVoteReply`] that
    /// grants one, it is the term in which the pre-candidate would campaign.
    pub term: Term,
    /// The message itself.
    pub message: Message,
}

/// The highest plausible term, index or round. These numbers grow in steps of one, so a node cannot
/// reach a higher value by counting.
const COUNT_MAX: u64 = 1 << 60;

impl Envelope {
    /// Returns whether all numbers are small enough to be genuine. Arithmetic on them cannot
    /// overflow then.
    pub(crate) fn is_plausible(&self) -> bool {
        let fits = |count: u64| count <= COUNT_MAX;
        let pos = |pos: LogPos| fits(pos.term.0) && fits(pos.index.0);
        let outcome = |outcome: &AppendOutcome| match outcome {
            AppendOutcome::Accepted { last } => fits(last.0),
            AppendOutcome::Rejected { prev, hint } => {
                pos(*prev)
                    && match hint {
                        ConflictHint::TooShort { last } => fits(last.0),
                        ConflictHint::Term { term, first } => fits(term.0) && fits(first.0),
                    }
            }
        };
        let message = match &self.message {
            Message::PreVote { last } | Message::Vote { last, .. } => pos(*last),
            Message::Append { prev, commit, round, entries } => {
                let terms = entries.iter().all(|entry| fits(entry.term.0));
                pos(*prev) && fits(commit.0) && fits(*round) && terms
            }
            Message::Head { to, .. } => pos(*to),
            Message::Heartbeat { commit, round } => fits(commit.0) && fits(*round),
            Message::AppendReply { round, outcome: of } => fits(*round) && outcome(of),
            Message::LearnerReply { outcome: of } => of.as_ref().is_none_or(outcome),
            Message::HeartbeatReply { round } => fits(*round),
            Message::ReadIndexReply { index, .. } => index.is_none_or(|index| fits(index.0)),
            Message::Fetch { pos: at } => pos(*at),
            Message::FetchReply { pos: at, outcome } => {
                pos(*at) && !matches!(outcome, FetchOutcome::Whole(meta) if meta.term != at.term)
            }
            Message::PreVoteReply { .. }
            | Message::VoteReply { .. }
            | Message::Rejoin
            | Message::TimeoutNow
            | Message::ReadIndex { .. } => true,
        };
        fits(self.term.0) && message
    }
}

/// A message from one node to another.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender. It does not change the receiver's term
    /// or vote (thesis §9.6).
    PreVote {
        /// The last position of the sender's log.
        last: LogPos,
    },
    /// The reply to a [`Message::PreVote`].
    PreVoteReply {
        /// The reason for a refusal, or `None` if the receiver would vote for the pre-candidate.
        denied: Option<DenyReason>,
    },
    /// Asks for a vote: RequestVote of Figure 2.
    Vote {
        /// The last position of the candidate's log.
        last: LogPos,
        /// Whether the leader asked for this election ([`Message::TimeoutNow`]). Leader stickiness
        /// does not apply then (thesis §4.2.3).
        transfer: bool,
    },
    /// The reply to a [`Message::Vote`].
    VoteReply {
        /// The reason for a refusal, or `None` if the vote was granted.
        denied: Option<DenyReason>,
    },
    /// Appends entries to a follower's log: AppendEntries of Figure 2. In
    /// [`Profile::Paper`](crate::Profile::Paper) an empty message is the heartbeat.
    Append {
        /// The position before the first entry.
        prev: LogPos,
        /// The entries after `prev`, in order. The list may be empty.
        entries: Vec<EntryMeta>,
        /// The leader's commit index.
        commit: Index,
        /// The number of the leader's latest heartbeat round. The reply repeats it, which confirms
        /// read barriers.
        round: u64,
    },
    /// Tells a follower where the leader's log begins, because the follower's log ends before. The
    /// trimmed entries are committed, and the driver adds what must be known of them. The reply is
    /// that to a [`Message::Append`] which ends at `to`.
    Head {
        /// The position of the last trimmed entry.
        to: LogPos,
        /// The members after that entry.
        table: Table,
    },
    /// A voter's reply to a [`Message::Append`]. An acceptance is sent only when the entries that
    /// it acknowledges are durable.
    AppendReply {
        /// The round of the [`Message::Append`], or 0 if the reply confirms no round.
        round: u64,
        /// Whether the log accepted the entries.
        outcome: AppendOutcome,
    },
    /// Shows that the leader is alive (only in [`Profile::Modern`](crate::Profile::Modern)). It
    /// carries no log position, so it does no harm if it overtakes entries in flight.
    Heartbeat {
        /// The index up to which the receiver may commit. It never exceeds what the receiver has
        /// acknowledged to this leader.
        commit: Index,
        /// The number of the leader's latest heartbeat round.
        round: u64,
    },
    /// A voter's reply to a [`Message::Heartbeat`].
    HeartbeatReply {
        /// The round of the heartbeat, or 0 if the reply confirms no round.
        round: u64,
    },
    /// The reply of a quarantined node, in place of [`Message::AppendReply`] and
    /// [`Message::HeartbeatReply`]. It only controls which entries the leader sends next. The code
    /// that counts votes, commits and rounds never uses it (protocol RJ, step 2).
    LearnerReply {
        /// Whether the log accepted the entries, or `None` in a reply to a heartbeat.
        outcome: Option<AppendOutcome>,
    },
    /// A quarantined node's request to become a voter again (protocol RJ, step 3).
    Rejoin,
    /// Asks for a copy of an entry that is corrupt on the sender's disk.
    Fetch {
        /// The position of the entry.
        pos: LogPos,
    },
    /// The reply to a [`Message::Fetch`].
    FetchReply {
        /// The position of the entry.
        pos: LogPos,
        /// The state of the entry at the node that replies.
        outcome: FetchOutcome,
    },
    /// The leader's request to campaign at once, because it is transferring its leadership (thesis
    /// §3.10).
    TimeoutNow,
    /// A follower's request to the leader to confirm a read barrier (thesis §6.4).
    ReadIndex {
        /// The sender's number for the request. The reply repeats it.
        id: u64,
    },
    /// The reply to a [`Message::ReadIndex`].
    ReadIndexReply {
        /// The number of the request.
        id: u64,
        /// The index that must be applied before the read is linearizable. `None` if the leader
        /// could not confirm the barrier, or the node does not lead.
        index: Option<Index>,
    },
}

/// The state of an entry at a node that a peer asked for a copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FetchOutcome {
    /// The node has an intact copy, and its bytes travel with the message.
    Whole(EntryMeta),
    /// The node has the entry, but its copy is corrupt, too.
    Damaged,
    /// The node's log has no entry at this position, or an entry of another term. A quarantined
    /// node never sends this: it may have held the entry before it lost its state.
    Absent,
    /// The node has trimmed the entry at this index, which was committed.
    Trimmed,
}

impl Message {
    /// Returns the index up to which the message acknowledges entries, if it does.
    pub(crate) const fn accepted(&self) -> Option<Index> {
        let (Self::AppendReply { outcome: AppendOutcome::Accepted { last }, .. }
        | Self::LearnerReply { outcome: Some(AppendOutcome::Accepted { last }) }) = self
        else {
            return None;
        };
        Some(*last)
    }
}

/// The result of a [`Message::Append`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AppendOutcome {
    /// The receiver's log durably agrees with the leader's up to `last`.
    Accepted {
        /// The last index that the receiver acknowledges.
        last: Index,
    },
    /// The receiver's log has no entry at `prev`, or one of another term.
    Rejected {
        /// The `prev` of the rejected message. The leader uses it to recognise an outdated
        /// rejection.
        prev: LogPos,
        /// A hint at the next position to try.
        hint: ConflictHint,
    },
}

/// A position at which a follower's log and the leader's may agree. It spares the leader from
/// trying one index after the other (end of §5.3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ConflictHint {
    /// The log ends before `prev`.
    TooShort {
        /// The last index of the follower's log.
        last: Index,
    },
    /// The log has an entry of another term at `prev.index`.
    Term {
        /// The term of that entry.
        term: Term,
        /// The first index of that term in the follower's log.
        first: Index,
    },
}

/// The reason why a node refused a vote or a pre-vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DenyReason {
    /// The candidate's term is older than the voter's.
    OldTerm,
    /// The candidate's log is not up-to-date (§5.4.1).
    OldLog {
        /// The last position of the voter's own log.
        voter_last: LogPos,
    },
    /// The voter has voted for another candidate in this term.
    AlreadyVoted {
        /// The candidate that got the vote.
        to: NodeId,
    },
    /// The voter heard from a leader within the minimum election timeout (thesis §4.2.3).
    LeaderAlive {
        /// The leader.
        leader: NodeId,
    },
    /// The voter is a pre-candidate with the same log and a lower slot, so it goes first. Only a
    /// pre-vote is refused for this reason.
    Rival,
}
