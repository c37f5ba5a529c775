//! The format of a trace: one JSON object per line. docs/internals/trace-format.md shows an example of each.

use serde::{Deserialize, Serialize};
use tercet_raft::NodeId;
use tercet_replica::report::{
    Micros, Peer, ReportedEntry, ReportedEvent, ReportedMessage, ReportedState, SlotNumber,
    is_worth_telling, micros,
};

use crate::backend::{LabEvent, NodeView, PeerView, ViewContent, ViewEntry};

/// A line of a trace. The items of a branch are in the order of their times.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Item {
    /// The first line of the trace of a run.
    Run {
        /// The title of the script, or else its name.
        title: String,
        /// The sources of the situation.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        cite: String,
        /// The seed of the simulator. It is missing if the run had none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seed: Option<u64>,
        /// The lines of the script before its first step.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        head: String,
        /// The command of a student's program, if the nodes ran one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        program: Option<String>,
    },
    /// An error in the script. A trace with errors has no other lines.
    Error {
        /// The line, from 1.
        line: usize,
        /// The column, from 1, in characters.
        column: usize,
        /// The word at that place; empty at the end of the line.
        found: String,
        /// The problem, as a sentence without a full stop.
        message: String,
        /// The word that was probably meant.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        suggestion: Option<String>,
        /// The whole line.
        text: String,
    },
    /// A branch of the script begins, on a cluster of its own.
    Branch {
        /// The name, if the script has a fork.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// The number of nodes, with those that the script adds.
        nodes: u8,
        /// When the steps of the branch itself begin. Before that, all branches are the same.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        forks_at: Option<Micros>,
    },
    /// The state of a node has changed.
    State(ReportedState),
    /// A node sends a message. The item already has the message's fate.
    Message(ReportedMessage),
    /// The set of cut links has changed.
    Link {
        /// When it changed.
        at: Micros,
        /// All cut links, as sender and receiver.
        cut: Vec<(SlotNumber, SlotNumber)>,
    },
    /// A line of the script begins. The items up to the next step are its effects.
    Step {
        /// When it begins.
        at: Micros,
        /// The line, from 1. It is missing for the check at the end of a script.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        line: Option<usize>,
        /// The step as it is written.
        text: String,
        /// Whether the step succeeded. A step that fails is the last one of its branch.
        ok: bool,
        /// The state that was found instead, if the step failed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        found: Option<String>,
    },
    /// A sentence of the narrator.
    Say {
        /// When it is said.
        at: Micros,
        /// The sentence.
        text: String,
    },
    /// A question to the reader.
    Ask {
        /// When it is asked.
        at: Micros,
        /// The question.
        question: String,
        /// The choices.
        options: Vec<String>,
        /// The right choice.
        answer: String,
        /// Why it is right.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        because: Option<String>,
    },
    /// A client got an answer.
    Answer {
        /// When the client got it.
        at: Micros,
        /// The submitted value. It is missing for a read.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
        /// The values that were read. They are missing for a submit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        values: Option<Vec<String>>,
        /// The knowledge of the client: `ok`, `refused` or `unknown`.
        state: String,
        /// The answer in words.
        text: String,
    },
    /// A line that a step printed, such as a held message.
    Told {
        /// When it was printed.
        at: Micros,
        /// The line.
        text: String,
    },
    /// An invariant is broken.
    Broken {
        /// When it was noticed.
        at: Micros,
        /// The name of the invariant.
        invariant: String,
        /// The facts, as a sentence.
        text: String,
        /// The entries that contradict each other, as node and index.
        cells: Vec<(SlotNumber, u64)>,
    },
    /// A student's node gets the input to which it answers against a rule. The items before this one
    /// show the state in which it gets it.
    Fault {
        /// When the node gets the input.
        at: Micros,
        /// The node.
        node: SlotNumber,
        /// The kind of the input: `start`, `election_timeout`, `heartbeat`, `submit` or `message`.
        input: String,
        /// If the input is a message: how many messages of the branch come before its item.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        message: Option<usize>,
    },
    /// A step has succeeded on running nodes. A line that was entered can have several steps.
    Done {
        /// When the step began.
        at: Micros,
        /// The step as it is written.
        text: String,
    },
    /// The steps of the branch are over. The check that every script ends with follows.
    End {
        /// When they are over.
        at: Micros,
    },
    /// An event on a node. It has a kind of its own.
    #[serde(untagged)]
    Event(ReportedEvent),
}

impl ViewEntry {
    /// Returns the entry as a trace has it, if it is at this index. An entry whose value the script
    /// does not name has only a term.
    pub fn reported(&self, index: u64) -> ReportedEntry {
        let term = self.term;
        let empty = ReportedEntry { term, ..ReportedEntry::default() };
        match &self.content {
            ViewContent::Noop | ViewContent::Session | ViewContent::Appends(_) => {
                ReportedEntry { noop: true, ..empty }
            }
            ViewContent::Readmit(node) => ReportedEntry { readmit: Some(node.slot()), ..empty },
            ViewContent::Member(node, change) => {
                ReportedEntry { member: Some((node.slot(), change.clone())), ..empty }
            }
            ViewContent::Damaged => ReportedEntry { damaged: true, ..empty },
            ViewContent::Value { value, .. } if *value == unnamed_value(term, index) => empty,
            ViewContent::Value { value, .. } => {
                ReportedEntry { value: Some(value.clone()), ..empty }
            }
        }
    }
}

/// Returns the value of a `given` entry for which the script names only the term.
pub(crate) fn unnamed_value(term: u64, index: u64) -> String {
    format!("t{term}i{index}")
}

impl From<&LabEvent> for ReportedEvent {
    fn from(event: &LabEvent) -> Self {
        Self {
            kind: event.kind.clone(),
            at: micros(event.at),
            node: event.node.slot(),
            term: event.term,
            fields: event.fields.clone(),
            text: event.text.clone(),
            told: is_worth_telling(&event.kind),
            seq: None,
        }
    }
}

/// Converts a node's state, without its log.
pub(super) fn state_of(at: Micros, view: &NodeView) -> ReportedState {
    // The timer of a paused process cannot fire.
    let runs = view.up && !view.paused;
    let deadline = view.election_in.filter(|_| runs).map(|left| at.saturating_add(micros(left)));
    let peer = |peer: &PeerView| {
        (peer.node.slot().to_string(), Peer { matched: peer.matched, next: peer.next })
    };
    ReportedState {
        at,
        node: view.node.slot(),
        up: view.up,
        paused: view.paused,
        role: view.role.to_string(),
        term: view.term,
        voted: view.voted.map(NodeId::slot),
        leader: view.leader.map(NodeId::slot),
        commit: view.commit,
        durable: view.durable,
        deadline,
        peers: view.peers.iter().map(peer).collect(),
        table: view.table.clone(),
        first: (view.base > 0).then_some(view.base + 1),
        ..ReportedState::default()
    }
}
