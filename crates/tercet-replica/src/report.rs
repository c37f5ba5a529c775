//! What a node reports about itself and its messages: items of a trace.
//! docs/internals/trace-format.md shows an example of each. The simulator writes them, and running
//! nodes do.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tercet_raft::{AppendOutcome, ConflictHint, Message as Content, NodeId, SlotState, Table};

use crate::content::{LoggedContent, LoggedEntry};
use crate::io::PeerMessage;
use crate::message_kind::MessageKind;

/// The time since the beginning of a run, in microseconds.
pub type Micros = u64;

/// A node's slot: 1 stands for `n1`.
pub type SlotNumber = u8;

/// The state of a node. The log is missing if it has not changed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ReportedState {
    /// When it changed.
    pub at: Micros,
    /// The node.
    pub node: SlotNumber,
    /// Whether the node's process exists. If not, the other fields are those of its last state.
    pub up: bool,
    /// Whether the process is paused.
    pub paused: bool,
    /// The role.
    pub role: String,
    /// The current term.
    pub term: u64,
    /// The node that got this node's vote in the current term.
    pub voted: Option<SlotNumber>,
    /// The node that this node believes to lead.
    pub leader: Option<SlotNumber>,
    /// The commit index, as this node knows it.
    pub commit: u64,
    /// The last index that is durable on this node.
    pub durable: u64,
    /// When the node's election timer fires; `None` if the timer does not run.
    pub deadline: Option<Micros>,
    /// A leader's knowledge of its peers' logs, by the peers' slots.
    pub peers: BTreeMap<String, Peer>,
    /// The members, by this node's log. A node that has not found its cluster knows none.
    #[serde(default, skip_serializing_if = "ReportedMembers::is_empty")]
    pub table: ReportedMembers,
    /// The first index of the log, if earlier entries were trimmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<u64>,
    /// The first index from which on the log is replaced by `log`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The entries from `from` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<Vec<ReportedEntry>>,
    /// The longest sync of a running node's disk since its last state, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync: Option<Micros>,
    /// The peers to which the lab lets no message of a running node through.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut: Vec<SlotNumber>,
    /// The diagnosis of a running node, unless it is "healthy".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
}

/// A node's diagnosis of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The level: 2 degraded, 3 no record can be appended.
    pub level: u32,
    /// The most important sentence.
    pub text: String,
}

/// The members of a cluster, by the log of one node.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ReportedMembers {
    /// The slots that vote. A majority is more than half of them.
    pub voters: Vec<SlotNumber>,
    /// The members that get their vote when they have the whole log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joining: Vec<SlotNumber>,
    /// The members that get the log, and no vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<SlotNumber>,
    /// The slots of `voters` that wait for a new disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<SlotNumber>,
}

impl ReportedMembers {
    /// Returns whether no member is known.
    pub const fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// Returns the state of a member in the words of `tercet members`, or `None` for another node.
    pub fn state_of(&self, node: NodeId) -> Option<&'static str> {
        let Self { voters, joining, learners, vacant } = self;
        let lists =
            [(vacant, "vacant"), (voters, "voter"), (joining, "joining"), (learners, "learner")];
        lists.into_iter().find(|(slots, _)| slots.contains(&node.slot())).map(|(_, word)| word)
    }

    /// Returns whether the members are known, and do not include this node.
    pub fn lacks(&self, node: NodeId) -> bool {
        !self.is_empty() && self.state_of(node).is_none()
    }
}

impl From<&Table> for ReportedMembers {
    fn from(table: &Table) -> Self {
        let with = |state| table.slots.iter().filter(move |(_, slot)| slot.state == state);
        let slots = |state| with(state).map(|(node, _)| node.slot()).collect();
        let vacant = with(SlotState::Voter).filter(|(_, slot)| slot.disk.is_none());
        Self {
            voters: slots(SlotState::Voter),
            joining: slots(SlotState::Joining),
            learners: slots(SlotState::Learner),
            vacant: vacant.map(|(node, _)| node.slot()).collect(),
        }
    }
}

/// A leader's knowledge of the log of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Peer {
    /// The last index that is known to be durable on the peer.
    #[serde(rename = "match")]
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
}

/// A log entry. With a term alone, it is an entry whose value the script does not name.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ReportedEntry {
    /// The term.
    pub term: u64,
    /// The value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Whether it is a leader's first, empty entry.
    #[serde(default, skip_serializing_if = "is_false")]
    pub noop: bool,
    /// Whether a client opens a session with it. Only running nodes have such entries.
    #[serde(default, skip_serializing_if = "is_false")]
    pub session: bool,
    /// The first three named streams to which it appends, each with the number of its records. Only
    /// running nodes have such entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    pub streams: Vec<(String, u64)>,
    /// The node that this entry readmits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readmit: Option<SlotNumber>,
    /// The member that this entry changes, and how ([`crate::MemberChange::word`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<(SlotNumber, String)>,
    /// Whether the entry is corrupt on this node.
    #[serde(default, skip_serializing_if = "is_false")]
    pub damaged: bool,
}

/// Writes the entry in the notation of scripts.
impl std::fmt::Display for ReportedEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.term)?;
        if let Some((node, change)) = &self.member {
            return write!(f, ":n{node}.{change}");
        }
        match (&self.value, self.readmit) {
            (Some(value), _) => write!(f, ":{value}"),
            (None, Some(node)) => write!(f, ":+n{node}"),
            (None, None) if self.noop => f.write_str(":-"),
            (None, None) if self.damaged => f.write_str(":?"),
            (None, None) => Ok(()),
        }
    }
}

impl From<&LoggedEntry> for ReportedEntry {
    fn from(entry: &LoggedEntry) -> Self {
        let empty = Self { term: entry.term, ..Self::default() };
        match &entry.content {
            LoggedContent::Member(change) => {
                Self { member: Some((change.node.slot(), change.word().to_owned())), ..empty }
            }
            LoggedContent::Streams(appends) if !appends.is_empty() => {
                Self { streams: appends.iter().take(3).cloned().collect(), ..empty }
            }
            LoggedContent::Noop
            | LoggedContent::Revoke
            | LoggedContent::Streams(_)
            | LoggedContent::Trim { .. } => Self { noop: true, ..empty },
            LoggedContent::Session => Self { session: true, ..empty },
            LoggedContent::Damaged => Self { damaged: true, ..empty },
            LoggedContent::Readmit(node) => Self { readmit: Some(node.slot()), ..empty },
            LoggedContent::Records { values, .. } => Self { value: Some(shown(values)), ..empty },
        }
    }
}

/// A message from one node to another. Which of the optional fields it has depends on its type.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedMessage {
    /// When it was sent.
    pub at: Micros,
    /// The sender.
    pub from: SlotNumber,
    /// The receiver.
    pub to: SlotNumber,
    /// The sender's term.
    pub term: u64,
    /// The type, as scripts write it: `Append`.
    #[serde(rename = "type")]
    pub of_type: String,
    /// Whether a reply grants what was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ok: Option<bool>,
    /// Why a reply refuses. For votes it is the name of a `DenyReason`. For entries and heartbeats
    /// it is [`OLD_TERM`], [`TOO_SHORT`] or [`OTHER_TERM`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The index of the last entry: of a candidate's log, or up to which a follower has the
    /// leader's log on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// The term of the last entry of a candidate's log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_term: Option<u64>,
    /// The index of the entry before the entries that are sent. In a refusal: the index at which
    /// the logs differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prev: Option<u64>,
    /// The term of the entry at `prev`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prev_term: Option<u64>,
    /// The number of entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<usize>,
    /// The leader's commit index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<u64>,
    /// The number under which the lab held the message, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<u64>,
    /// When the lab let the held message go.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<Micros>,
    /// When the receiver gets the message. This can be after the last item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arrives: Option<Micros>,
    /// When the message was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Micros>,
    /// Why it was lost: `cut`, `dropped`, `down` or `reset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The number of the message on a running node; it is counted with the events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
}

/// The reason of a refusal: the request's term is over.
pub const OLD_TERM: &str = "old-term";
/// The reason of a refusal: the log ends before the entry that the request builds on.
pub const TOO_SHORT: &str = "too-short";
/// The reason of a refusal: the entry that the request builds on has another term in this log.
pub const OTHER_TERM: &str = "other-term";

impl ReportedMessage {
    /// Describes a message that is sent at this time. Its fate is not known yet.
    ///
    /// `has_led` says whether the receiver has led a term. A reply has no field that says "your
    /// term is over": it only has a later term than the one that its receiver led.
    pub fn new(
        at: Micros,
        from: NodeId,
        to: NodeId,
        message: &PeerMessage,
        has_led: impl FnOnce(u64) -> bool,
    ) -> Self {
        let mut item = Self {
            at,
            from: from.slot(),
            to: to.slot(),
            of_type: MessageKind::of(message).name().to_owned(),
            ..Self::default()
        };
        if let PeerMessage::Raft { envelope, .. } = message {
            item.term = envelope.term.0;
            item.fill(&envelope.message);
            if refuses_old_term(&envelope.message, || has_led(envelope.term.0)) {
                item.ok = Some(false);
                item.reason = Some(OLD_TERM.to_owned());
            }
        }
        item
    }

    /// Adds the fields that only some types of messages have.
    fn fill(&mut self, content: &Content) {
        match content {
            Content::PreVote { last } | Content::Vote { last, .. } => {
                self.last = Some(last.index.0);
                self.last_term = Some(last.term.0);
            }
            Content::PreVoteReply { denied } | Content::VoteReply { denied } => {
                self.ok = Some(denied.is_none());
                self.reason = denied.as_ref().map(|reason| reason.name().to_owned());
            }
            Content::Append { prev, entries, commit, .. } => {
                self.prev = Some(prev.index.0);
                self.prev_term = Some(prev.term.0);
                self.entries = Some(entries.len());
                self.commit = Some(commit.0);
            }
            Content::AppendReply { outcome, .. }
            | Content::LearnerReply { outcome: Some(outcome) } => match outcome {
                AppendOutcome::Accepted { last } => {
                    self.ok = Some(true);
                    self.last = Some(last.0);
                }
                AppendOutcome::Rejected { prev, hint } => {
                    self.ok = Some(false);
                    self.prev = Some(prev.index.0);
                    let reason = match hint {
                        ConflictHint::TooShort { .. } => TOO_SHORT,
                        ConflictHint::Term { .. } => OTHER_TERM,
                    };
                    self.reason = Some(reason.to_owned());
                }
            },
            Content::Heartbeat { commit, .. } => self.commit = Some(commit.0),
            Content::Head { to, .. } => self.commit = Some(to.index.0),
            Content::ReadIndexReply { index, .. } => self.ok = Some(index.is_some()),
            Content::HeartbeatReply { .. }
            | Content::LearnerReply { outcome: None }
            | Content::Rejoin
            | Content::Fetch { .. }
            | Content::FetchReply { .. }
            | Content::TimeoutNow
            | Content::ReadIndex { .. } => {}
        }
    }
}

/// Returns whether a message answers a leader of an earlier term. `is_to_leader` says whether its
/// receiver has led the message's own term.
fn refuses_old_term(content: &Content, is_to_leader: impl FnOnce() -> bool) -> bool {
    if let Content::HeartbeatReply { round } = content {
        // A node answers the heartbeat of an earlier term with round 0.
        return *round == 0 && !is_to_leader();
    }
    let (Content::AppendReply { outcome, .. } | Content::LearnerReply { outcome: Some(outcome) }) =
        content
    else {
        return false;
    };
    let AppendOutcome::Rejected { prev, hint: ConflictHint::TooShort { last } } = outcome else {
        return false;
    };
    // The receiver may lead again. Then a log that is long enough shows that the request was old.
    *last >= prev.index || !is_to_leader()
}

/// An event on a node.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ReportedEvent {
    /// The kind.
    pub kind: String,
    /// When it happened.
    pub at: Micros,
    /// The node.
    pub node: SlotNumber,
    /// The node's term at that time.
    pub term: u64,
    /// The names and values of its fields.
    #[serde(with = "fields", default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<(String, String)>,
    /// The event as a sentence.
    pub text: String,
    /// Whether it is of interest to a person who follows the run.
    #[serde(default, skip_serializing_if = "is_false")]
    pub told: bool,
    /// The number of the event on a running node, from 1 since its process started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
}

/// The most characters of a value that a running node reports.
const SHOWN: usize = 32;

/// Returns the values of an entry as text, shortened if they are long.
fn shown(values: &[Bytes]) -> String {
    let mut text = String::new();
    for (count, value) in values.iter().enumerate() {
        if count > 0 {
            text.push('+');
        }
        // A character has at most four bytes.
        let start = &value[..value.len().min(4 * SHOWN)];
        text.push_str(&String::from_utf8_lossy(start));
        if let Some((end, _)) = text.char_indices().nth(SHOWN) {
            text.truncate(end);
            text.push('…');
            break;
        }
    }
    text
}

/// Returns a time of a run as a trace has it.
pub fn micros(at: Duration) -> Micros {
    u64::try_from(at.as_micros()).unwrap_or(u64::MAX)
}

/// Returns whether an event is shown to people: decisions and their causes are, single messages and
/// syncs are not.
pub fn is_worth_telling(kind: &str) -> bool {
    matches!(
        kind,
        "became_candidate"
            | "became_leader"
            | "became_quarantined"
            | "stepped_down"
            | "leader_lost"
            | "election_timeout"
            | "vote_granted"
            | "vote_denied"
            | "pre_vote_denied"
            | "append_rejected"
            | "nextindex"
            | "truncated"
            | "commit"
            | "quorum_lost"
            | "transfer_begun"
            | "transfer_given_up"
            | "state_lost"
            | "readmit_appended"
            | "rejoin_asked"
            | "readmitted"
            | "peer_readmitted"
            | "heartbeat_interval"
            | "warning"
            | "notice"
            | "stopped"
            | "stderr"
            | "violation"
    )
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// The fields of an event as a JSON object. Whole numbers are numbers in it, all other values are
/// text.
mod fields {
    use std::collections::BTreeMap;

    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
    use serde_json::Value;

    pub(super) fn serialize<S: Serializer>(
        fields: &[(String, String)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let value = |text: &String| {
            let number = text.parse::<u64>().ok().filter(|number| number.to_string() == *text);
            number.map_or_else(|| Value::from(text.as_str()), Value::from)
        };
        let fields = fields.iter().map(|(name, text)| (name, value(text)));
        fields.collect::<BTreeMap<_, _>>().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<(String, String)>, D::Error> {
        let fields = BTreeMap::<String, Value>::deserialize(deserializer)?;
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Ok(fields.into_iter().map(|(name, value)| (name, text(value))).collect())
    }
}
