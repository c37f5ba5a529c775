//! Events: reports of what happened in a core, for people and tools. Logs, traces, the lab and the
//! shells are all based on them. They do not influence the protocol.
//!
//! An event has four forms:
//!
//! | form | for | example |
//! | --- | --- | --- |
//! | [`Event::kind`] | tools | `vote_granted` |
//! | [`Event::fields`] | tools | `to` is `n3`, `term` is `2` |
//! | `Display` | people | votes for n3 in term 2 |
//! | [`Event::classic`] | students, in the wording of a Raft lab class | Vote granted to node3 for term 2 |

use std::fmt;
use std::time::Duration;

use crate::io::RoleKind;
use crate::message::{ConflictHint, DenyReason};
use crate::types::{Incarnation, Index, LogPos, NodeId, Term};

/// An event in a core. "This node" is the one that reports it.
#[allow(missing_docs, reason = "the variants say what their fields are")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Event {
    /// This node changed its role. `by_term` means that a message with a higher term caused the
    /// change.
    Role { was: RoleKind, role: RoleKind, term: Term, by_term: bool },
    /// This node entered a higher term.
    TermChanged { from: Term, to: Term },
    /// The connection to the leader closed. This node may start a pre-vote before its election
    /// timeout, unless it hears from the leader first.
    LeaderLost { leader: NodeId, term: Term },
    /// This node heard from no leader for an election timeout. It starts an election, or a pre-vote
    /// if `asks_first` is set.
    ElectionTimeout { term: Term, asks_first: bool },
    /// This node asked the others whether it could win an election.
    PreVoteAsked { term: Term, last: LogPos },
    /// This node asked the others for their votes.
    VoteAsked { term: Term, last: LogPos },
    /// Another node asked this one for its vote. `last` is the end of the other node's log.
    VoteRequested { from: NodeId, term: Term, last: LogPos },
    /// This node granted a pre-vote.
    PreVoteGranted { to: NodeId, term: Term },
    /// This node granted its vote.
    VoteGranted { to: NodeId, term: Term },
    /// This node refused a pre-vote.
    PreVoteDenied { to: NodeId, term: Term, reason: DenyReason },
    /// This node refused its vote.
    VoteDenied { to: NodeId, term: Term, reason: DenyReason },
    /// This node received a vote.
    VoteReceived { from: NodeId, term: Term },
    /// A voter refused its vote or its pre-vote to this node.
    VoteRefused { from: NodeId, term: Term, reason: DenyReason },
    /// This node learned which node leads.
    LeaderKnown { leader: NodeId, term: Term },
    /// This node appended the entries `first` to `last` to its log. `leads` means that it did so as
    /// the leader, and `is_noop` that the one entry is the no-op with which a leader begins its
    /// term.
    Appended { first: Index, last: Index, term: Term, leads: bool, is_noop: bool },
    /// This node removed the entries `from` to `to` from its log.
    Truncated { from: Index, to: Index },
    /// This follower rejected entries, because its log has no entry at `prev` or one of another
    /// term.
    AppendRejected { leader: NodeId, prev: LogPos, hint: ConflictHint },
    /// This follower's log agrees with the leader's from `prev` to `last`.
    AppendAccepted { leader: NodeId, prev: Index, last: Index },
    /// This leader moved the next index of a peer back after a rejection.
    NextIndex { peer: NodeId, from: Index, to: Index },
    /// This leader learned that a peer has the log durably up to `to`. The last `sent` entries are
    /// new to the peer.
    MatchIndex { peer: NodeId, from: Index, to: Index, sent: u64 },
    /// This leader learned that a quarantined peer has the log durably up to `to`. That does not
    /// count for commits.
    LearnerIndex { peer: NodeId, from: Index, to: Index },
    /// This node's log is durable up to `last`.
    Durable { last: Index },
    /// This node's commit index advanced. `leads` means that this node counted the copies itself,
    /// as the leader.
    Committed { from: Index, to: Index, leads: bool },
    /// This leader had no contact with a majority, and stepped down.
    QuorumLost { term: Term },
    /// This leader's disk has not finished a write for several election timeouts. The leader
    /// transfers its leadership or steps down, so that a node with a working disk can lead.
    DiskStalled { term: Term },
    /// This leader began to transfer its leadership to `to`.
    TransferBegun { to: NodeId },
    /// The transfer of leadership to `to` timed out.
    TransferGivenUp { to: NodeId },
    /// This node dropped a message from `from`.
    Dropped { from: NodeId, why: DropReason },
    /// A peer lost its disk, and with it the entries up to `had` that it had acknowledged.
    /// `incarnation` is its new one.
    StateLost { peer: NodeId, had: Index, incarnation: Incarnation },
    /// This leader appended an entry that readmits `node`.
    ReadmitAppended { node: NodeId, pos: LogPos },
    /// This quarantined node asked to be readmitted.
    RejoinAsked { incarnation: Incarnation },
    /// This node is a voter again. `pos` is the position of the Readmit entry.
    Readmitted { pos: LogPos },
    /// A peer is a voter again.
    PeerReadmitted { peer: NodeId },
    /// The lab set the heartbeat interval in milliseconds. `None` means the configured interval.
    HeartbeatInterval { ms: Option<u64> },
    /// The bytes of an entry are corrupt on this node. It asks its peers for a copy.
    EntryDamaged { pos: LogPos },
    /// A corrupt entry is intact again.
    EntryRepaired { pos: LogPos },
    /// A corrupt entry is missing on a majority, so it was never committed. This leader steps down
    /// and removes it.
    NeverCommitted { pos: LogPos },
    /// This leader could not get copies of its corrupt entries, and stepped down so that other
    /// nodes can try.
    RepairGivenUp { term: Term },
    /// A leader wanted this node to remove committed entries from `index` on. The node refused.
    /// This is only possible while the lab has switched a rule off.
    Violation { index: Index },
}

/// The reason why a message was dropped.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DropReason {
    /// The sender is not a member of the cluster.
    NotAMember,
    /// The sender's incarnation was replaced by a newer one, or is not admitted.
    OldSender,
    /// The message is for another node, or for an earlier incarnation of this one.
    NotForMe,
    /// The message contradicts itself or the protocol.
    Malformed,
    /// This node is quarantined, and does not process messages of this kind.
    Quarantined,
    /// The message is of another generation of the cluster.
    OtherGeneration,
    /// The term of the message is too high. One message can raise this node's term only by a
    /// limited number.
    TermTooFar,
}

impl Event {
    /// All results of [`Self::kind`].
    pub const KINDS: &[&str] = &[
        "stepped_down",
        "became_follower",
        "became_pre_candidate",
        "became_candidate",
        "became_leader",
        "became_quarantined",
        "term",
        "leader_lost",
        "election_timeout",
        "pre_vote_asked",
        "vote_asked",
        "vote_requested",
        "pre_vote_granted",
        "vote_granted",
        "pre_vote_denied",
        "vote_denied",
        "vote_received",
        "vote_refused",
        "leader",
        "append",
        "truncated",
        "append_rejected",
        "append_accepted",
        "nextindex",
        "matchindex",
        "learner_index",
        "persisted",
        "commit",
        "quorum_lost",
        "disk_stalled",
        "transfer_begun",
        "transfer_given_up",
        "drop",
        "state_lost",
        "readmit_appended",
        "rejoin_asked",
        "readmitted",
        "peer_readmitted",
        "heartbeat_interval",
        "entry_damaged",
        "entry_repaired",
        "never_committed",
        "repair_given_up",
        "violation",
    ];

    /// Returns the stable name of the event's kind, for tools.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Role { was: RoleKind::Leader, .. } => "stepped_down",
            Self::Role { role, .. } => match role {
                RoleKind::Follower => "became_follower",
                RoleKind::PreCandidate => "became_pre_candidate",
                RoleKind::Candidate => "became_candidate",
                RoleKind::Leader => "became_leader",
                RoleKind::Quarantined => "became_quarantined",
            },
            Self::TermChanged { .. } => "term",
            Self::LeaderLost { .. } => "leader_lost",
            Self::ElectionTimeout { .. } => "election_timeout",
            Self::PreVoteAsked { .. } => "pre_vote_asked",
            Self::VoteAsked { .. } => "vote_asked",
            Self::VoteRequested { .. } => "vote_requested",
            Self::PreVoteGranted { .. } => "pre_vote_granted",
            Self::VoteGranted { .. } => "vote_granted",
            Self::PreVoteDenied { .. } => "pre_vote_denied",
            Self::VoteDenied { .. } => "vote_denied",
            Self::VoteReceived { .. } => "vote_received",
            Self::VoteRefused { .. } => "vote_refused",
            Self::LeaderKnown { .. } => "leader",
            Self::Appended { .. } => "append",
            Self::Truncated { .. } => "truncated",
            Self::AppendRejected { .. } => "append_rejected",
            Self::AppendAccepted { .. } => "append_accepted",
            Self::NextIndex { .. } => "nextindex",
            Self::MatchIndex { .. } => "matchindex",
            Self::LearnerIndex { .. } => "learner_index",
            Self::Durable { .. } => "persisted",
            Self::Committed { .. } => "commit",
            Self::QuorumLost { .. } => "quorum_lost",
            Self::DiskStalled { .. } => "disk_stalled",
            Self::TransferBegun { .. } => "transfer_begun",
            Self::TransferGivenUp { .. } => "transfer_given_up",
            Self::Dropped { .. } => "drop",
            Self::StateLost { .. } => "state_lost",
            Self::ReadmitAppended { .. } => "readmit_appended",
            Self::RejoinAsked { .. } => "rejoin_asked",
            Self::Readmitted { .. } => "readmitted",
            Self::PeerReadmitted { .. } => "peer_readmitted",
            Self::HeartbeatInterval { .. } => "heartbeat_interval",
            Self::EntryDamaged { .. } => "entry_damaged",
            Self::EntryRepaired { .. } => "entry_repaired",
            Self::NeverCommitted { .. } => "never_committed",
            Self::RepairGivenUp { .. } => "repair_given_up",
            Self::Violation { .. } => "violation",
        }
    }

    /// Returns the facts of the event as names and values, for tools. `node` is the node that
    /// reported the event.
    pub fn fields(&self, node: NodeId) -> Vec<(&'static str, String)> {
        let text = |value: &dyn fmt::Display| value.to_string();
        let count = |before: Index, last: Index| text(&last.0.saturating_sub(before.0));
        match self {
            Self::Role { term, .. }
            | Self::ElectionTimeout { term, .. }
            | Self::RepairGivenUp { term }
            | Self::DiskStalled { term }
            | Self::QuorumLost { term } => vec![("term", text(term))],
            Self::EntryDamaged { pos }
            | Self::EntryRepaired { pos }
            | Self::NeverCommitted { pos } => {
                vec![("index", text(&pos.index)), ("term", text(&pos.term))]
            }
            Self::TermChanged { from, to } => vec![("from", text(from)), ("to", text(to))],
            Self::PreVoteAsked { term, last } | Self::VoteAsked { term, last } => {
                vec![("term", text(term)), ("last", text(last))]
            }
            Self::VoteRequested { from, term, last } => {
                vec![("from", text(from)), ("term", text(term)), ("last", text(last))]
            }
            Self::PreVoteGranted { to, term } | Self::VoteGranted { to, term } => {
                vec![("to", text(to)), ("term", text(term))]
            }
            Self::PreVoteDenied { to, term, reason } | Self::VoteDenied { to, term, reason } => {
                vec![("to", text(to)), ("term", text(term)), ("reason", reason.name().to_owned())]
            }
            Self::VoteReceived { from, term } => vec![("from", text(from)), ("term", text(term))],
            Self::VoteRefused { from, term, reason } => {
                let reason = reason.name().to_owned();
                vec![("from", text(from)), ("term", text(term)), ("reason", reason)]
            }
            Self::LeaderLost { leader, term } | Self::LeaderKnown { leader, term } => {
                vec![("leader", text(leader)), ("term", text(term))]
            }
            Self::Appended { first, last, term, .. } => vec![
                ("first", text(first)),
                ("last", text(last)),
                ("entries", count(first.prev(), *last)),
                ("term", text(term)),
            ],
            Self::Truncated { from, to } => vec![("from", text(from)), ("to", text(to))],
            Self::AppendRejected { leader, prev, .. } => vec![
                ("follower", text(&node)),
                ("leader", text(leader)),
                ("prev", text(&prev.index)),
            ],
            Self::AppendAccepted { leader, prev, last } => vec![
                ("follower", text(&node)),
                ("leader", text(leader)),
                ("prev", text(prev)),
                ("last", text(last)),
                ("entries", count(*prev, *last)),
            ],
            Self::NextIndex { peer, from, to }
            | Self::MatchIndex { peer, from, to, .. }
            | Self::LearnerIndex { peer, from, to } => {
                vec![("peer", text(peer)), ("from", text(from)), ("to", text(to))]
            }
            Self::Durable { last } => vec![("last", text(last))],
            Self::Committed { from, to, .. } => vec![("from", text(from)), ("to", text(to))],
            Self::TransferBegun { to } | Self::TransferGivenUp { to } => vec![("to", text(to))],
            Self::Dropped { from, why } => {
                vec![("from", text(from)), ("why", why.name().to_owned())]
            }
            Self::StateLost { peer, had, incarnation } => vec![
                ("peer", text(peer)),
                ("had", text(had)),
                ("incarnation", format!("{incarnation:?}")),
            ],
            Self::ReadmitAppended { node, pos } => {
                vec![("peer", text(node)), ("index", text(&pos.index))]
            }
            Self::RejoinAsked { incarnation } => {
                vec![("incarnation", format!("{incarnation:?}"))]
            }
            Self::Readmitted { pos } => vec![("index", text(&pos.index))],
            Self::PeerReadmitted { peer } => vec![("peer", text(peer))],
            Self::HeartbeatInterval { ms } => {
                vec![("ms", ms.map_or_else(|| "default".to_owned(), |ms| text(&ms)))]
            }
            Self::Violation { index } => vec![("index", text(index))],
        }
    }

    /// Returns the event as a sentence in the wording of a Raft lab class, or `None` if that
    /// wording has no sentence for it. `node` is the node that reported the event.
    pub fn classic(&self, node: NodeId) -> Option<String> {
        let node = Classic(node);
        Some(match self {
            Self::LeaderLost { leader, .. } => {
                format!("{node} lost the connection to the leader {}.", Classic(*leader))
            }
            Self::ElectionTimeout { asks_first: false, .. } => {
                format!("{node} timeout, starting election.")
            }
            // A pre-vote changes no term and no vote. Its sentences must not read like those of an
            // election.
            Self::ElectionTimeout { asks_first: true, .. } => {
                format!("{node} timeout, asking for pre-votes (no election yet).")
            }
            Self::PreVoteGranted { to, term } => {
                format!("Pre-vote: {node} would vote for {} in term {term}", Classic(*to))
            }
            Self::PreVoteDenied { to, reason, .. } => {
                let to = Classic(*to);
                format!("Pre-vote: {node} would not vote for {to}: {}", reason.classic())
            }
            Self::Role { was: RoleKind::PreCandidate, role: RoleKind::Candidate, .. } => {
                format!("{node} has a majority of pre-votes, starting election.")
            }
            Self::VoteAsked { term, last } => {
                format!("{node} requesting votes for term {term} ({})", end_of_log(*last))
            }
            Self::VoteRequested { from, term, last } => {
                let from = Classic(*from);
                format!("Vote request from {from} for term {term} ({})", end_of_log(*last))
            }
            Self::VoteGranted { to, term } => {
                format!("Vote granted to {} for term {term}", Classic(*to))
            }
            Self::VoteDenied { to, reason, .. } => {
                format!("Vote denied for {}: {}", Classic(*to), reason.classic())
            }
            Self::Role { role: RoleKind::Leader, .. } => format!("{node} is now the leader."),
            Self::Role { was: RoleKind::Leader, term, by_term: true, .. } => {
                format!("{node} stepping down, saw term {term}.")
            }
            Self::QuorumLost { .. } => format!("{node} stepping down, heard from no majority."),
            Self::DiskStalled { .. } => format!("{node} stepping down, its disk is stalled."),
            Self::Appended { first, term, leads: true, is_noop: true, .. } => {
                format!(
                    "Leader {node} appended an empty entry at index {first} to begin term {term}"
                )
            }
            Self::Appended { first, term, is_noop: true, .. } => {
                format!("{node} appended the empty entry at index {first} that begins term {term}")
            }
            Self::Appended { first, last, leads, .. } => {
                let leader = if *leads { "Leader " } else { "" };
                format!("{leader}{node} appended {}", at_index(*first, *last))
            }
            Self::AppendRejected { prev, hint: ConflictHint::TooShort { last }, .. } => {
                let prev = prev.index;
                format!("{node} is missing the entry at prev index {prev}: its log ends at {last}")
            }
            Self::AppendRejected { prev, hint: ConflictHint::Term { term, .. }, .. } => format!(
                "{node} has another entry at prev index {}: of term {term}, not of term {}",
                prev.index, prev.term
            ),
            Self::Truncated { from, to } => {
                format!("{node} removed {}: the leader's log differs", at_index(*from, *to))
            }
            Self::NextIndex { peer, to, .. } => {
                format!("Backtracking nextIndex for {} to {to} due to mismatch.", Classic(*peer))
            }
            Self::MatchIndex { peer, sent, .. } if *sent > 0 => updated(*peer, *sent),
            Self::LearnerIndex { peer, from, to } => updated(*peer, to.0.saturating_sub(from.0)),
            Self::Committed { from, to, leads: true } => {
                format!("Leader {node} committed {}", at_index(from.next(), *to))
            }
            Self::TransferBegun { to } => {
                format!("Leader {node} handing its leadership over to {}.", Classic(*to))
            }
            Self::HeartbeatInterval { ms: Some(ms) } => {
                let interval = Duration::from_millis(*ms);
                format!("{node} heartbeat interval set to {interval:?}.")
            }
            Self::HeartbeatInterval { ms: None } => {
                format!("{node} heartbeat interval reset to normal.")
            }
            Self::StateLost { peer, .. } => {
                format!("{} lost its log, and with it its vote.", Classic(*peer))
            }
            Self::ReadmitAppended { node: peer, pos } => {
                format!("Entry {} gives {} its vote back.", pos.index, Classic(*peer))
            }
            Self::Readmitted { .. } => format!("{node} has its vote back."),
            Self::Role { .. }
            | Self::TermChanged { .. }
            | Self::PreVoteAsked { .. }
            | Self::VoteReceived { .. }
            | Self::VoteRefused { .. }
            | Self::LeaderKnown { .. }
            | Self::AppendAccepted { .. }
            | Self::MatchIndex { .. }
            | Self::Durable { .. }
            | Self::Committed { .. }
            | Self::TransferGivenUp { .. }
            | Self::Dropped { .. }
            | Self::RejoinAsked { .. }
            | Self::PeerReadmitted { .. }
            | Self::EntryDamaged { .. }
            | Self::EntryRepaired { .. }
            | Self::NeverCommitted { .. }
            | Self::RepairGivenUp { .. }
            | Self::Violation { .. } => return None,
        })
    }
}

/// Names entries by their indexes, in the wording of a lab class.
fn at_index(first: Index, last: Index) -> String {
    if first == last {
        format!("entry at index {first}")
    } else {
        format!("entries at index {first} to {last}")
    }
}

/// Describes the end of a candidate's log by the arguments of RequestVote (Figure 2).
fn end_of_log(last: LogPos) -> String {
    format!("last index {}, last term {}", last.index, last.term)
}

fn updated(peer: NodeId, count: u64) -> String {
    let entries = if count == 1 { "entry" } else { "entries" };
    format!("Successfully updated {} with {count} {entries}.", Classic(peer))
}

/// A node, displayed as in the wording of a lab class: `node1`.
struct Classic(NodeId);

impl fmt::Display for Classic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node{}", self.0.slot())
    }
}

impl DenyReason {
    fn classic(&self) -> String {
        match self {
            Self::OldTerm => "candidate's term is out of date".to_owned(),
            Self::OldLog { voter_last } => {
                format!("candidate's log is not up-to-date (own {})", end_of_log(*voter_last))
            }
            Self::AlreadyVoted { to } => format!("already voted for {}", Classic(*to)),
            Self::LeaderAlive { leader } => format!("leader {} is alive", Classic(*leader)),
            Self::Rival => "it is a candidate itself".to_owned(),
        }
    }

    /// All results of [`Self::name`].
    pub const NAMES: &[&str] = &["old-term", "old-log", "already-voted", "leader-alive", "rival"];

    /// Returns the stable name of the reason, for tools.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::OldTerm => "old-term",
            Self::OldLog { .. } => "old-log",
            Self::AlreadyVoted { .. } => "already-voted",
            Self::LeaderAlive { .. } => "leader-alive",
            Self::Rival => "rival",
        }
    }
}

impl DropReason {
    /// All results of [`Self::name`].
    pub const NAMES: &[&str] = &[
        "not-a-member",
        "old-sender",
        "not-for-me",
        "malformed",
        "quarantined",
        "other-generation",
        "term-too-far",
    ];

    /// Returns the stable name of the reason, for tools.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::NotAMember => "not-a-member",
            Self::OldSender => "old-sender",
            Self::NotForMe => "not-for-me",
            Self::Malformed => "malformed",
            Self::Quarantined => "quarantined",
            Self::OtherGeneration => "other-generation",
            Self::TermTooFar => "term-too-far",
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role { role, term, .. } => write!(f, "{role} in term {term}"),
            Self::TermChanged { from, to } => write!(f, "term {from} → {to}"),
            Self::LeaderLost { leader, term } => {
                write!(f, "lost the connection to {leader}, which leads term {term}")
            }
            Self::ElectionTimeout { term, .. } => {
                write!(f, "no leader heard from for an election timeout in term {term}")
            }
            Self::PreVoteAsked { term, last } => {
                write!(f, "asks whether it could win term {term} with a log up to {last}")
            }
            Self::VoteAsked { term, last } => {
                write!(f, "asks for votes in term {term} with a log up to {last}")
            }
            Self::VoteRequested { from, term, last } => {
                write!(
                    f,
                    "was asked by {from} for its vote in term {term}, with a log up to {last}"
                )
            }
            Self::PreVoteGranted { to, term } => write!(f, "would vote for {to} in term {term}"),
            Self::VoteGranted { to, term } => write!(f, "votes for {to} in term {term}"),
            Self::PreVoteDenied { to, term, reason } => {
                write!(f, "would not vote for {to} in term {term}: {reason}")
            }
            Self::VoteDenied { to, term, reason } => {
                write!(f, "vote denied for {to} in term {term}: {reason}")
            }
            Self::VoteReceived { from, term } => {
                write!(f, "got the vote of {from} for term {term}")
            }
            Self::VoteRefused { from, term, reason } => {
                write!(f, "was refused the vote of {from} for term {term}: {reason}")
            }
            Self::LeaderKnown { leader, term } => write!(f, "{leader} leads term {term}"),
            Self::Appended { first, last, term, .. } if first == last => {
                write!(f, "appended entry {first} of term {term}")
            }
            Self::Appended { first, last, term, .. } => {
                write!(f, "appended entries {first} to {last} of term {term}")
            }
            Self::Truncated { from, to } if from == to => write!(f, "cut entry {from}"),
            Self::Truncated { from, to } => write!(f, "cut entries {from} to {to}"),
            Self::AppendRejected { leader, prev, hint } => {
                write!(f, "refused entries of {leader}: this log does not hold {prev} ({hint})")
            }
            Self::AppendAccepted { leader, prev, last } => {
                write!(f, "holds the log of {leader} from {prev} to {last}")
            }
            Self::NextIndex { peer, from, to } => {
                write!(f, "backtracking next index for {peer} from {from} to {to}")
            }
            Self::MatchIndex { peer, from, to, .. } | Self::LearnerIndex { peer, from, to } => {
                write!(f, "{peer} holds up to {to} (was {from})")
            }
            Self::Durable { last } => write!(f, "synced up to {last}"),
            Self::Committed { from, to, .. } => write!(f, "committed up to {to} (was {from})"),
            Self::QuorumLost { term } => {
                write!(f, "heard from no majority: steps down in term {term}")
            }
            Self::TransferBegun { to } => write!(f, "hands leadership over to {to}"),
            Self::TransferGivenUp { to } => write!(f, "gave up handing leadership over to {to}"),
            Self::Dropped { from, why } => write!(f, "dropped a message of {from}: {why}"),
            Self::StateLost { peer, had: Index::ZERO, incarnation } => {
                write!(f, "{peer} comes with another disk ({incarnation:?})")
            }
            Self::StateLost { peer, had, incarnation } => write!(
                f,
                "{peer} comes with another disk ({incarnation:?}): it had acknowledged up to {had}"
            ),
            Self::ReadmitAppended { node, pos } => {
                write!(f, "appended the readmission of {node} at {pos}")
            }
            Self::RejoinAsked { incarnation } => {
                write!(f, "asks to be readmitted as {incarnation:?}")
            }
            Self::Readmitted { pos } => write!(f, "is readmitted, by entry {pos}"),
            Self::PeerReadmitted { peer } => write!(f, "{peer} is readmitted"),
            Self::HeartbeatInterval { ms: Some(ms) } => {
                write!(f, "heartbeat interval is now {:?}", Duration::from_millis(*ms))
            }
            Self::HeartbeatInterval { ms: None } => f.write_str("heartbeat interval is as usual"),
            Self::DiskStalled { term } => {
                write!(f, "giving up leadership in term {term}: the disk is stalled")
            }
            Self::EntryDamaged { pos } => {
                write!(f, "entry {pos} is damaged on disk; asking the others for it")
            }
            Self::EntryRepaired { pos } => write!(f, "entry {pos} is whole again"),
            Self::NeverCommitted { pos } => write!(
                f,
                "a majority does not hold entry {pos}, which is damaged here: it was never \
                 committed; stepping down to drop it"
            ),
            Self::RepairGivenUp { term } => write!(
                f,
                "stepping down in term {term}: no copy of a damaged entry could be had, others may \
                 try"
            ),
            Self::Violation { index } => {
                write!(f, "a broken rule: the committed entry {index} would be cut")
            }
        }
    }
}

impl fmt::Display for RoleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Quarantined => "quarantined",
        })
    }
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAMember => "it is no member",
            Self::OldSender => "it was sent by a disk that is gone",
            Self::NotForMe => "it is meant for another node, or for a disk that is gone",
            Self::Malformed => "it contradicts the protocol",
            Self::Quarantined => "this node has no vote until it is readmitted",
            Self::OtherGeneration => "it is of another generation of the cluster",
            Self::TermTooFar => "its term is too far ahead to be reached by one message",
        })
    }
}

impl fmt::Display for DenyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldTerm => f.write_str("the candidate's term is behind"),
            Self::OldLog { voter_last } => {
                write!(f, "the candidate's log is not up-to-date, the voter's ends at {voter_last}")
            }
            Self::AlreadyVoted { to } => write!(f, "the vote of this term went to {to}"),
            Self::LeaderAlive { leader } => write!(f, "{leader} leads and was heard from"),
            Self::Rival => f.write_str("the voter asks for itself, and goes first"),
        }
    }
}

impl fmt::Display for ConflictHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooShort { last } => write!(f, "it ends at {last}"),
            Self::Term { term, first } => write!(f, "it has term {term} there, from {first} on"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// Checks sentences of node1 in the wording of a lab class.
    #[test]
    fn the_classic_sentences() {
        use RoleKind::{Candidate, Follower, Leader, PreCandidate};
        let pos = |index, term| LogPos { index: Index(index), term: Term(term) };
        let role = |was, role, by_term| Event::Role { was, role, term: Term(3), by_term };
        let timeout = |asks_first| Event::ElectionTimeout { term: Term(1), asks_first };
        let denied = |reason| Event::VoteDenied { to: n(1), term: Term(2), reason };
        let old_log = DenyReason::OldLog { voter_last: pos(3, 1) };
        let appended = |first, last, leads, is_noop| {
            let (first, last) = (Index(first), Index(last));
            Event::Appended { first, last, term: Term(2), leads, is_noop }
        };
        let rejected = |hint| Event::AppendRejected { leader: n(2), prev: pos(4, 2), hint };
        let committed =
            |from, to, leads| Event::Committed { from: Index(from), to: Index(to), leads };
        let matched = |sent| {
            let (from, to) = (Index(0), Index(7));
            Event::MatchIndex { peer: n(2), from, to, sent }
        };
        for (event, expected) in [
            (timeout(false), "node1 timeout, starting election."),
            (timeout(true), "node1 timeout, asking for pre-votes (no election yet)."),
            (
                Event::LeaderLost { leader: n(3), term: Term(2) },
                "node1 lost the connection to the leader node3.",
            ),
            (
                Event::PreVoteGranted { to: n(3), term: Term(2) },
                "Pre-vote: node1 would vote for node3 in term 2",
            ),
            (
                Event::PreVoteDenied { to: n(2), term: Term(2), reason: DenyReason::Rival },
                "Pre-vote: node1 would not vote for node2: it is a candidate itself",
            ),
            (
                role(PreCandidate, Candidate, false),
                "node1 has a majority of pre-votes, starting election.",
            ),
            (
                Event::VoteAsked { term: Term(2), last: pos(3, 1) },
                "node1 requesting votes for term 2 (last index 3, last term 1)",
            ),
            (
                Event::VoteRequested { from: n(3), term: Term(2), last: pos(0, 0) },
                "Vote request from node3 for term 2 (last index 0, last term 0)",
            ),
            (Event::VoteGranted { to: n(3), term: Term(2) }, "Vote granted to node3 for term 2"),
            (
                denied(old_log),
                "Vote denied for node1: candidate's log is not up-to-date (own last index 3, last term 1)",
            ),
            (denied(DenyReason::OldTerm), "Vote denied for node1: candidate's term is out of date"),
            (
                denied(DenyReason::AlreadyVoted { to: n(2) }),
                "Vote denied for node1: already voted for node2",
            ),
            (
                denied(DenyReason::LeaderAlive { leader: n(2) }),
                "Vote denied for node1: leader node2 is alive",
            ),
            (role(Candidate, Leader, false), "node1 is now the leader."),
            (role(Leader, Follower, true), "node1 stepping down, saw term 3."),
            (Event::QuorumLost { term: Term(2) }, "node1 stepping down, heard from no majority."),
            (
                appended(5, 5, true, true),
                "Leader node1 appended an empty entry at index 5 to begin term 2",
            ),
            (
                appended(5, 5, false, true),
                "node1 appended the empty entry at index 5 that begins term 2",
            ),
            (appended(3, 3, true, false), "Leader node1 appended entry at index 3"),
            (appended(3, 5, false, false), "node1 appended entries at index 3 to 5"),
            (
                rejected(ConflictHint::TooShort { last: Index(2) }),
                "node1 is missing the entry at prev index 4: its log ends at 2",
            ),
            (
                rejected(ConflictHint::Term { term: Term(1), first: Index(3) }),
                "node1 has another entry at prev index 4: of term 1, not of term 2",
            ),
            (
                Event::Truncated { from: Index(3), to: Index(3) },
                "node1 removed entry at index 3: the leader's log differs",
            ),
            (
                Event::NextIndex { peer: n(2), from: Index(4), to: Index(1) },
                "Backtracking nextIndex for node2 to 1 due to mismatch.",
            ),
            (matched(4), "Successfully updated node2 with 4 entries."),
            (matched(1), "Successfully updated node2 with 1 entry."),
            (
                Event::LearnerIndex { peer: n(2), from: Index(0), to: Index(3) },
                "Successfully updated node2 with 3 entries.",
            ),
            (committed(2, 3, true), "Leader node1 committed entry at index 3"),
            (committed(2, 5, true), "Leader node1 committed entries at index 3 to 5"),
            (Event::HeartbeatInterval { ms: Some(20_000) }, "node1 heartbeat interval set to 20s."),
            (Event::HeartbeatInterval { ms: None }, "node1 heartbeat interval reset to normal."),
        ] {
            assert_eq!(event.classic(n(1)).as_deref(), Some(expected), "{event:?}");
        }
    }

    /// Checks that the classic wording leaves out what other sentences say already.
    #[test]
    fn events_without_a_classic_sentence() {
        use RoleKind::{Candidate, Follower, Leader, PreCandidate};
        let role = |was, role, by_term| Event::Role { was, role, term: Term(3), by_term };
        for event in [
            // The event before this one gives the reason.
            role(Leader, Follower, false),
            role(PreCandidate, Follower, true),
            role(Follower, Candidate, false),
            // The peer had all entries already.
            Event::MatchIndex { peer: n(2), from: Index(0), to: Index(7), sent: 0 },
            Event::Committed { from: Index(2), to: Index(3), leads: false },
            Event::LeaderKnown { leader: n(1), term: Term(3) },
            Event::Dropped { from: n(2), why: DropReason::Quarantined },
        ] {
            assert_eq!(event.classic(n(1)), None, "{event:?}");
        }
    }
}

#[cfg(test)]
mod lists {
    use super::*;

    /// The variants have fields, so they cannot be enumerated. This reads the arms of the
    /// functions.
    #[test]
    fn every_name_is_listed() {
        let source = include_str!("event.rs");
        let names_of = |function: &str| -> Vec<&str> {
            let bodies = source.split(function).skip(1).filter(|rest| rest.starts_with("(&self)"));
            let bodies = bodies.map(|rest| rest.split("\n    }\n").next().unwrap());
            bodies.flat_map(|body| body.split('"').skip(1).step_by(2)).collect()
        };
        assert_eq!(names_of("fn kind"), Event::KINDS);
        assert_eq!(names_of("fn name"), [DenyReason::NAMES, DropReason::NAMES].concat());
    }
}
