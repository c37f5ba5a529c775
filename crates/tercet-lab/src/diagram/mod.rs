//! Draws the events of a run as a diagram. It needs no backend, so a saved trace can be drawn, too.
//!
//! Nodes report decisions, not packets. So an arrow leads from an event to a later one on another
//! node that depends on it: from a candidate's request to the vote, from an append to its
//! acceptance. This is Lamport's "happened before", which does not depend on the machines' clocks.
//! Heartbeats that change nothing are not drawn, except the first of each leader.

mod mermaid;
mod shiviz;
mod svg;

use std::collections::BTreeMap;

use tercet_raft::NodeId;

use crate::backend::LabEvent;
use tercet_replica::report::is_worth_telling;

pub use svg::escape_xml;

/// An item of a run. Diagrams are made of a sequence of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Item {
    /// A line of a script or of a shell.
    Step(String),
    /// An event on a node.
    Event(LabEvent),
}

/// The kind of message that an arrow stands for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Carries {
    /// A vote, or the request for one.
    Vote,
    /// Entries, or the acknowledgement of entries.
    Entries,
    /// A refusal.
    Refusal,
    /// A commit index.
    Commit,
    /// A message that readmits a node or hands leadership over.
    Other,
}

/// The dependency of an event on an earlier event of another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Needed {
    /// The index of the earlier event in [`Diagram::marks`].
    pub mark: usize,
    /// The kind of message.
    pub carries: Carries,
    /// The arrow's label.
    pub label: String,
}

/// An event in a diagram.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mark {
    /// The event.
    pub event: LabEvent,
    /// Whether the node led at that time.
    pub leads: bool,
    /// The event on another node that this one depends on, if any.
    pub needed: Option<Needed>,
    /// The vector clock: for each node, by slot from 1, the number of its events that happened
    /// before this one. This event itself is counted, too.
    pub clock: Vec<u64>,
}

/// A row of the diagram. Rows are ordered by time.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Row {
    Step(String),
    /// An index into [`Diagram::marks`].
    Mark(usize),
}

/// A run, ready to be drawn.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagram {
    title: String,
    nodes: u8,
    rows: Vec<Row>,
    marks: Vec<Mark>,
}

/// A format that diagrams are written in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// A space-time diagram as a picture.
    Svg,
    /// A `sequenceDiagram` of Mermaid.
    Mermaid,
    /// A log with vector clocks for ShiViz. It begins with the expression that parses it.
    Shiviz,
}

impl Format {
    /// All formats with their names.
    pub const ALL: [(&'static str, Self); 3] =
        [("svg", Self::Svg), ("mermaid", Self::Mermaid), ("shiviz", Self::Shiviz)];

    /// Returns the format with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, format)| *format)
    }

    /// Returns the extension of files in this format, without the dot.
    pub const fn extension(self) -> &'static str {
        match self {
            Self::Svg => "svg",
            Self::Mermaid => "mmd",
            Self::Shiviz => "shiviz",
        }
    }
}

impl Diagram {
    /// Creates the diagram of a cluster of `nodes` nodes. `items` are in the order in which they
    /// happened.
    pub fn new(title: &str, nodes: u8, items: impl IntoIterator<Item = Item>) -> Self {
        let mut diagram =
            Self { title: title.to_owned(), nodes, rows: Vec::new(), marks: Vec::new() };
        let (mut leaders, mut followed) = (BTreeMap::new(), BTreeMap::new());
        for item in items {
            match item {
                Item::Step(text) => diagram.rows.push(Row::Step(text)),
                Item::Event(event) => {
                    note_leader(&mut leaders, &event);
                    let leads = leaders.get(&event.node).copied().unwrap_or(false);
                    let is_news = event.kind == "append_accepted" && {
                        let leader = (event.field("leader").map(str::to_owned), event.term);
                        followed.insert(event.node, leader.clone()) != Some(leader)
                    };
                    let is_in = event.node.slot() <= nodes && (is_news || is_drawn(&event, leads));
                    if is_in {
                        diagram.push(event, leads);
                    }
                }
            }
        }
        diagram
    }

    /// Returns the events, in order.
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// Returns the diagram as text.
    pub fn write(&self, format: Format) -> String {
        match format {
            Format::Svg => svg::write(self),
            Format::Mermaid => mermaid::write(self),
            Format::Shiviz => shiviz::write(self),
        }
    }

    fn push(&mut self, event: LabEvent, leads: bool) {
        let needed = self.needed(&event, leads);
        let last = self.marks.iter().rev().find(|mark| mark.event.node == event.node);
        let mut clock = last.map_or_else(|| vec![0; self.nodes.into()], |mark| mark.clock.clone());
        if let Some(needed) = &needed {
            for (own, theirs) in clock.iter_mut().zip(&self.marks[needed.mark].clock) {
                *own = (*own).max(*theirs);
            }
        }
        clock[usize::from(event.node.slot()) - 1] += 1;
        self.rows.push(Row::Mark(self.marks.len()));
        self.marks.push(Mark { event, leads, needed, clock });
    }

    /// Returns the last event on a node for which `is` holds.
    fn last(&self, node: &str, is: impl Fn(&LabEvent) -> bool) -> Option<usize> {
        let mut marks = self.marks.iter().enumerate().rev();
        let found = marks.find(|(_, mark)| mark.event.node.to_string() == node && is(&mark.event));
        found.map(|(place, _)| place)
    }

    /// Finds the event on another node that this event depends on.
    fn needed(&self, event: &LabEvent, leads: bool) -> Option<Needed> {
        let own = event.node.to_string();
        let of = |name: &str| event.field(name).unwrap_or_default();
        let number = |event: &LabEvent, name: &str| -> u64 {
            event.field(name).and_then(|text| text.parse().ok()).unwrap_or(0)
        };
        let same_term = |other: &LabEvent| other.field("term") == event.field("term");
        let about_me =
            |other: &LabEvent| other.field("peer").or(other.field("to")) == Some(own.as_str());
        let (mark, carries, label) = match event.kind.as_str() {
            "vote_granted" | "vote_denied" | "pre_vote_granted" | "pre_vote_denied" => {
                let asked =
                    if event.kind.starts_with("pre_") { "pre_vote_asked" } else { "vote_asked" };
                let found = self.last(of("to"), |other| other.kind == asked && same_term(other))?;
                let what = if asked == "vote_asked" { "vote?" } else { "pre-vote?" };
                (found, Carries::Vote, format!("{what} @{}", of("term")))
            }
            "vote_received" => {
                let is_vote = |other: &LabEvent| {
                    matches!(other.kind.as_str(), "vote_granted" | "pre_vote_granted")
                        && about_me(other)
                };
                (self.last(of("from"), is_vote)?, Carries::Vote, "vote".to_owned())
            }
            "vote_refused" => {
                let is_denial = |other: &LabEvent| {
                    matches!(other.kind.as_str(), "vote_denied" | "pre_vote_denied")
                        && about_me(other)
                };
                (self.last(of("from"), is_denial)?, Carries::Refusal, "no vote".to_owned())
            }
            "append_accepted" => {
                let last = number(event, "last");
                // A leader sends entries when they are appended, and again when a follower turns
                // out to lack them.
                let sends = |other: &LabEvent| match other.kind.as_str() {
                    "append" => (number(other, "first")..=number(other, "last")).contains(&last),
                    "nextindex" => about_me(other),
                    "became_leader" => true,
                    _ => false,
                };
                let found = self.last(of("leader"), sends)?;
                let first = number(event, "prev") + 1;
                let label = if first > last {
                    "heartbeat".to_owned()
                } else if first == last {
                    format!("entry {last}")
                } else {
                    format!("entries {first}–{last}")
                };
                (found, Carries::Entries, label)
            }
            "truncated" => {
                let mut marks = self.marks.iter().rev();
                let leader = marks.find(|mark| {
                    mark.event.kind == "became_leader" && mark.event.term == event.term
                })?;
                let leader = leader.event.node.to_string();
                (self.last(&leader, may_send)?, Carries::Entries, "entries".to_owned())
            }
            "became_candidate" => {
                let mut marks = self.marks.iter().enumerate().rev();
                let begun = marks
                    .find(|(_, mark)| mark.event.kind == "transfer_begun" && about_me(&mark.event));
                let begun = begun?.0;
                let again = self.last(&own, |other| other.kind == "became_candidate");
                if again.is_some_and(|again| again > begun) {
                    return None;
                }
                (begun, Carries::Other, "your turn".to_owned())
            }
            "append_rejected" => {
                let label = format!("after {}?", of("prev"));
                (self.last(of("leader"), may_send)?, Carries::Entries, label)
            }
            "nextindex" => {
                let refused = |other: &LabEvent| {
                    other.kind == "append_rejected" && other.field("leader") == Some(own.as_str())
                };
                (self.last(of("peer"), refused)?, Carries::Refusal, "no".to_owned())
            }
            "matchindex" => {
                let holds = |other: &LabEvent| {
                    other.kind == "append_accepted"
                        && other.field("leader") == Some(own.as_str())
                        && number(other, "last") >= number(event, "to")
                };
                let label = format!("has {}", of("to"));
                (self.last(of("peer"), holds)?, Carries::Entries, label)
            }
            "commit" if !leads => {
                let to = number(event, "to");
                let mut marks = self.marks.iter().enumerate().rev();
                let knew = marks.find(|(_, mark)| {
                    let other = &mark.event;
                    mark.leads
                        && other.node != event.node
                        && other.kind == "commit"
                        && number(other, "to") >= to
                });
                (knew?.0, Carries::Commit, format!("committed {to}"))
            }
            "readmit_appended" => {
                let asked = |other: &LabEvent| other.kind == "rejoin_asked";
                (self.last(of("peer"), asked)?, Carries::Other, "rejoin?".to_owned())
            }
            "readmitted" => {
                let mut marks = self.marks.iter().enumerate().rev();
                let let_in = marks.find(|(_, mark)| {
                    mark.event.kind == "readmit_appended" && about_me(&mark.event)
                });
                (let_in?.0, Carries::Other, "readmitted".to_owned())
            }
            _ => return None,
        };
        (self.marks[mark].event.node != event.node).then_some(Needed { mark, carries, label })
    }
}

/// Returns whether a leader sends something because of this event.
fn may_send(event: &LabEvent) -> bool {
    matches!(event.kind.as_str(), "became_leader" | "append" | "nextindex" | "matchindex")
}

fn note_leader(leaders: &mut BTreeMap<NodeId, bool>, event: &LabEvent) {
    let leads = match event.kind.as_str() {
        "became_leader" => true,
        "became_follower"
        | "became_candidate"
        | "became_pre_candidate"
        | "became_quarantined"
        | "stepped_down"
        | "started" => false,
        _ => return,
    };
    leaders.insert(event.node, leads);
}

/// Returns whether an event is drawn: those that are shown to people, those that send or receive
/// something, and changes of processes.
fn is_drawn(event: &LabEvent, leads: bool) -> bool {
    match event.kind.as_str() {
        // For a follower, the acceptance already shows that it appended.
        "append" => leads,
        "append_accepted" => event.field("entries") != Some("0"),
        "pre_vote_asked" | "vote_asked" | "pre_vote_granted" | "vote_received" | "vote_refused"
        | "matchindex" | "crashed" | "started" | "paused" | "resumed" => true,
        _ => is_worth_telling(&event.kind),
    }
}

#[cfg(test)]
mod tests;
