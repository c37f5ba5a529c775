//! What a run reports: its progress, and in the end its result.

use tercet_raft::Violation;
use tercet_replica::report::is_worth_telling;

use crate::ast::{ClientState, Script};
use crate::backend::{LabEvent, NodeView};

/// The first line of golden text. The releases up to 0.2.0 wrote none.
const STAMP: &str = concat!("# written by tercet ", env!("CARGO_PKG_VERSION"));

/// A report of a runner about its progress.
#[derive(Clone, Debug)]
pub enum Progress {
    /// A path through the script begins.
    Begin {
        /// The branch, if the script has a fork.
        branch: Option<String>,
        /// The number of nodes, with those that the script adds.
        nodes: u8,
    },
    /// A step begins.
    Step {
        /// The line, from 1.
        line: usize,
        /// The line as it was written.
        text: String,
    },
    /// An event on a node.
    Event(LabEvent),
    /// A sentence of the narrator.
    Say(String),
    /// A question to the reader.
    Ask {
        /// The question.
        question: String,
        /// The choices.
        options: Vec<String>,
        /// The right choice.
        answer: String,
        /// Why it is right.
        because: Option<String>,
    },
    /// A client got the final answer to a submit, or to a change of a member.
    Answered {
        /// The submitted value, or the change: `add n4`.
        value: String,
        /// The state of the client.
        state: ClientState,
        /// The answer in words.
        text: String,
    },
    /// A client got the answer to a read.
    Read {
        /// Whether the read was confirmed.
        state: ClientState,
        /// The values.
        values: Vec<String>,
        /// The answer in words.
        text: String,
    },
    /// A held message that `list held` shows.
    Told(String),
    /// An expectation did not come true, and the backend lets the script go on.
    Remark(String),
    /// An invariant is broken.
    Broken(Violation),
    /// The steps are over. The check that every script ends with follows.
    End,
}

/// A failed step.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The branch in which it failed, if any.
    pub branch: Option<String>,
    /// The line, from 1. For the implicit end it is the line after the last step.
    pub line: usize,
    /// The step as it was written.
    pub step: String,
    /// The state that was found instead of the expected one.
    pub found: String,
    /// The last events before the failure.
    pub events: Vec<LabEvent>,
    /// The states of the nodes at that moment.
    pub views: Vec<NodeView>,
}

impl Failure {
    /// The step of a failure after the last line.
    pub(super) const END: &str = "the implicit end";

    /// Returns whether it happened in the check that every script ends with.
    pub fn is_at_end(&self) -> bool {
        self.step == Self::END
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The failures, at most one for each path. [`Report::check_golden`] may add one.
    pub failures: Vec<Failure>,
    /// The number of expectations that were checked.
    pub checked: usize,
    /// All events, by branch.
    pub events: Vec<(Option<String>, Vec<LabEvent>)>,
    /// The violated invariants, by branch. A script may expect them.
    pub violations: Vec<(Option<String>, Violation)>,
}

impl Report {
    /// Returns the events that are shown to people, in the format of golden text.
    pub fn golden(&self) -> String {
        let mut text = format!("{STAMP}\n");
        for (branch, events) in &self.events {
            if let Some(branch) = branch {
                text.push_str(&format!("[{branch}]\n"));
            }
            for event in events.iter().filter(|event| is_worth_telling(&event.kind)) {
                let ms = event.at.as_secs_f64() * 1000.0;
                text.push_str(&format!("{ms:>9.1} {} {}\n", event.node, event.text));
            }
        }
        text
    }

    /// Describes the first difference between the events and a golden text.
    fn difference(&self, golden: &str) -> Option<String> {
        let found = self.golden();
        let mut found = event_lines(&found).map(|(_, line)| line);
        for (number, wanted) in event_lines(golden) {
            let Some(is) = found.next() else {
                return Some("there are fewer events than behind the ---".to_owned());
            };
            if is != wanted {
                return Some(format!(
                    "line {number} behind the --- is now \"{is}\", not \"{wanted}\""
                ));
            }
        }
        found.next().map(|_| "there are more events than behind the ---".to_owned())
    }

    /// Returns a warning if the events differ from golden text that another release wrote. That is no
    /// failure, because the timing and the wording of events change between releases.
    pub fn golden_warning(&self, script: &Script) -> Option<String> {
        let golden = script.golden.as_deref().filter(|golden| !is_binding(golden))?;
        let found = self.difference(golden)?;
        Some(format!(
            "the golden text is of another release, and differs ({found}): write it anew with --update"
        ))
    }

    /// Compares the events with the golden text of the script, unless another release wrote that. A
    /// difference becomes a failure.
    pub fn check_golden(&mut self, script: &Script) {
        let golden = script.golden.as_deref().filter(|golden| is_binding(golden));
        let Some(found) = golden.and_then(|golden| self.difference(golden)) else { return };
        self.failures.push(Failure {
            branch: None,
            line: script.steps.last().map_or(1, |step| step.line) + 1,
            step: "--- (write it anew with --update)".to_owned(),
            found,
            events: Vec::new(),
            views: Vec::new(),
        });
    }

    /// Returns whether every expectation came true.
    pub const fn passed(&self) -> bool {
        self.failures.is_empty()
    }
}

/// Returns whether golden text is of this release, or still to be written.
fn is_binding(golden: &str) -> bool {
    // An editor that changes the spaces must not turn the check off.
    let is_stamp = |line: &str| line.split_whitespace().eq(STAMP.split(' '));
    event_lines(golden).next().is_none() || golden.lines().any(is_stamp)
}

/// Returns the lines of golden text that are compared, with their numbers.
fn event_lines(golden: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(golden.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}
