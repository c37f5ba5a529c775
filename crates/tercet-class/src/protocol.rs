//! The inputs and the answers of a student's program, as data. docs/teach/assignment.md defines the
//! lines; `answer` reads those of the program.

use std::fmt;
use std::rc::Rc;

use serde_json::{Value, json};
use tercet_lab::trace::InputPlace;
use tercet_raft::{LogPos, NodeId, RoleKind};
use tercet_replica::gate::MessageKind;

/// A log entry. One without a value is a no-op.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) value: Option<Rc<str>>,
}

/// Writes the entry as the protocol does: `[2,"a"]`.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{},{}]", self.term, json!(self.value.as_deref()))
    }
}

/// Returns entries as the protocol writes them.
pub(crate) fn log_text(log: &[Entry]) -> String {
    let entries: Vec<String> = log.iter().map(ToString::to_string).collect();
    format!("[{}]", entries.join(","))
}

/// Returns a vote as the protocol writes it.
pub(crate) fn vote_text(voted: Option<NodeId>) -> String {
    voted.map_or_else(|| "null".to_owned(), |node| format!("\"{node}\""))
}

/// The state that a node reports with each answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct State {
    pub(crate) role: RoleKind,
    pub(crate) term: u64,
    pub(crate) voted: Option<NodeId>,
    pub(crate) commit: usize,
    pub(crate) log: Vec<Entry>,
}

impl State {
    /// Returns the state in which a node must start.
    pub(crate) fn starting(saved: &Saved) -> Self {
        let Saved { term, voted, log } = saved.clone();
        Self { role: RoleKind::Follower, term, voted, commit: 0, log }
    }

    pub(crate) fn leads(&self) -> bool {
        self.role == RoleKind::Leader
    }

    /// Returns the term at an index. That of index 0 is 0.
    pub(crate) fn term_at(&self, index: usize) -> Option<u64> {
        index.checked_sub(1).map_or(Some(0), |place| self.log.get(place).map(|entry| entry.term))
    }

    /// Returns the position of the last entry.
    pub(crate) fn last(&self) -> LogPos {
        LogPos::new(self.log.last().map_or(0, |entry| entry.term), self.log.len() as u64)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, term, voted, commit, log } = self;
        let (voted, log) = (vote_text(*voted), log_text(log));
        write!(
            f,
            r#"{{"role":"{role}","term":{term},"voted":{voted},"commit":{commit},"log":{log}}}"#
        )
    }
}

/// The state on a node's disk.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Saved {
    pub(crate) term: u64,
    pub(crate) voted: Option<NodeId>,
    pub(crate) log: Vec<Entry>,
}

/// The parts of the disk that an answer replaces.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Save {
    pub(crate) term: Option<u64>,
    pub(crate) voted: Option<Option<NodeId>>,
    pub(crate) log: Option<Vec<Entry>>,
}

impl Saved {
    pub(crate) fn apply(&mut self, save: &Save) {
        self.term = save.term.unwrap_or(self.term);
        self.voted = save.voted.unwrap_or(self.voted);
        if let Some(log) = &save.log {
            self.log.clone_from(log);
        }
    }
}

/// A message from one node to another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Message {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) term: u64,
    pub(crate) body: Body,
    /// The line that the receiver gets, with the sender's extra fields.
    pub(crate) line: String,
}

/// The fields of a message that the protocol defines.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Body {
    Vote {
        last: LogPos,
    },
    VoteReply {
        ok: bool,
    },
    Append(Append),
    /// `last` is missing in a refusal.
    AppendReply {
        prev: usize,
        last: Option<usize>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Append {
    pub(crate) prev: usize,
    pub(crate) prev_term: u64,
    pub(crate) entries: Vec<Entry>,
    pub(crate) commit: usize,
}

impl Append {
    /// Returns the index of the last entry that the message vouches for.
    pub(crate) const fn end(&self) -> usize {
        self.prev + self.entries.len()
    }
}

impl Body {
    pub(crate) const fn kind(&self) -> MessageKind {
        match self {
            Self::Vote { .. } => MessageKind::Vote,
            Self::VoteReply { .. } => MessageKind::VoteReply,
            Self::Append(_) => MessageKind::Append,
            Self::AppendReply { .. } => MessageKind::AppendReply,
        }
    }

    pub(crate) const fn is_reply(&self) -> bool {
        matches!(self, Self::VoteReply { .. } | Self::AppendReply { .. })
    }

    pub(crate) const fn is_of_election(&self) -> bool {
        matches!(self, Self::Vote { .. } | Self::VoteReply { .. })
    }

    /// Returns whether this is a reply that says yes.
    pub(crate) const fn is_ok(&self) -> bool {
        matches!(self, Self::VoteReply { ok: true } | Self::AppendReply { last: Some(_), .. })
    }
}

/// Where a message comes from. Exchanges are numbered through the whole run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Origin {
    /// The exchange in which it was sent.
    pub(crate) sent_in: u64,
    /// The exchange in which the message was sent that caused it; 0 if none did.
    pub(crate) cause: u64,
    /// The number of messages before it that each caused the next.
    pub(crate) depth: usize,
    /// Its place among the reports, if they are kept.
    pub(crate) report: Option<usize>,
}

/// A line from the lab to a node.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    Start { peers: Vec<NodeId>, saved: Saved },
    ElectionTimeout,
    Heartbeat,
    Submit { id: u64, value: Rc<str> },
    Message(Rc<Message>, Origin),
}

impl Input {
    /// Returns the name of its kind in a trace.
    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::Start { .. } => "start",
            Self::ElectionTimeout => "election_timeout",
            Self::Heartbeat => "heartbeat",
            Self::Submit { .. } => "submit",
            Self::Message(..) => "message",
        }
    }

    /// Returns the line for this node, without its end.
    pub(crate) fn line(&self, node: NodeId) -> String {
        match self {
            Self::Start { peers, saved: Saved { term, voted, log } } => {
                let peers: Value = peers.iter().map(ToString::to_string).collect();
                let (voted, log) = (vote_text(*voted), log_text(log));
                let saved = format!(r#"{{"term":{term},"voted":{voted},"log":{log}}}"#);
                format!(r#"{{"type":"start","id":"{node}","peers":{peers},"saved":{saved}}}"#)
            }
            Self::ElectionTimeout => r#"{"type":"election_timeout"}"#.to_owned(),
            Self::Heartbeat => r#"{"type":"heartbeat"}"#.to_owned(),
            Self::Submit { id, value } => {
                format!(r#"{{"type":"submit","id":{id},"value":{}}}"#, json!(&**value))
            }
            Self::Message(message, _) => message.line.clone(),
        }
    }

    pub(crate) fn message(&self) -> Option<&Message> {
        if let Self::Message(message, _) = self { Some(message) } else { None }
    }
}

/// A node's answer to an input. Messages are sorted by receiver and replies by request, so that the
/// order in which a program walks through a hash table does not matter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Answer {
    pub(crate) state: State,
    pub(crate) save: Save,
    pub(crate) send: Vec<Rc<Message>>,
    pub(crate) replies: Vec<(u64, Reply)>,
    pub(crate) reset_timer: bool,
}

/// A node's answer to a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Committed(usize),
    Redirect(Option<NodeId>),
}

/// One input of a node with its answer.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// Where the input stands in the trace, if the run is recorded.
    pub(crate) place: Option<InputPlace>,
    /// Its number in the run, from 1.
    pub(crate) number: u64,
    pub(crate) node: NodeId,
    /// The state before the input. For `start` it is what was saved.
    pub(crate) before: State,
    pub(crate) input: Input,
    pub(crate) answer: Answer,
    /// The answer as the program wrote it.
    pub(crate) line: String,
    /// The lines that the program wrote to standard error meanwhile.
    pub(crate) stderr: Vec<String>,
}
