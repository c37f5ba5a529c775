//! The interface between the runner and the cluster that a script runs on. The simulator, real
//! processes and students' programs implement it, so that one runner serves all.
//!
//! A backend reports states and events, and executes actions. It checks nothing.

use std::time::Duration;

use tercet_raft::{NodeId, RoleKind, Rules};
pub use tercet_replica::gate::GateChange;
use tercet_replica::gate::MessageKind;
use tercet_replica::report::ReportedEvent;
pub use tercet_replica::report::ReportedMembers;

use crate::ast::{Change, DiskState, Wipe};

/// How long a change of a member is tried again while the leader cannot take it.
pub const CHANGE_WITHIN: Duration = Duration::from_secs(5);

/// The reason why a backend could not do what the runner asked for.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct WorldError(pub String);

/// The result of an action.
pub type Done<T = ()> = Result<T, WorldError>;

/// The state of a node at a moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeView {
    /// The node.
    pub node: NodeId,
    /// Whether the node's process exists. If not, the fields below describe the last state that was
    /// seen.
    pub up: bool,
    /// Whether the process is paused.
    pub paused: bool,
    /// Whether the node's state was ever seen. If not, the fields below are meaningless.
    pub known: bool,
    /// The role.
    pub role: RoleKind,
    /// The current term.
    pub term: u64,
    /// The node that got this node's vote in the current term.
    pub voted: Option<NodeId>,
    /// The node that this node believes to lead.
    pub leader: Option<NodeId>,
    /// The commit index, as this node knows it.
    pub commit: u64,
    /// The last index that is durable on this node.
    pub durable: u64,
    /// The leader's knowledge of its peers' logs. Empty if the node does not lead.
    pub peers: Vec<PeerView>,
    /// The members, by this node's log.
    pub table: ReportedMembers,
    /// The time until the election timer fires; `None` if the timer does not run.
    pub election_in: Option<Duration>,
    /// The index of the last trimmed entry, or 0.
    pub base: u64,
    /// The log: the entries after `base`.
    pub log: Vec<ViewEntry>,
    /// The heartbeat interval that the lab has set, if any.
    pub heartbeat: Option<Duration>,
}

/// Returns the members by the log of the leader, or else by the newest log.
pub fn members_of<'a>(views: impl IntoIterator<Item = &'a NodeView>) -> ReportedMembers {
    let rank = |view: &&NodeView| {
        let last_term = view.log.last().map(|entry| entry.term);
        (view.is_leader().then_some(view.term), last_term, view.last())
    };
    views.into_iter().max_by_key(rank).map(|view| view.table.clone()).unwrap_or_default()
}

/// A leader's knowledge of the log of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerView {
    /// The peer.
    pub node: NodeId,
    /// The index of the next entry to send.
    pub next: u64,
    /// The last index that is known to be durable on the peer.
    pub matched: u64,
}

impl NodeView {
    /// Returns the view of a node whose state was never seen.
    pub fn unknown(node: NodeId) -> Self {
        Self {
            node,
            up: false,
            paused: false,
            known: false,
            role: RoleKind::Follower,
            term: 0,
            voted: None,
            leader: None,
            commit: 0,
            durable: 0,
            peers: Vec::new(),
            table: ReportedMembers::default(),
            election_in: None,
            base: 0,
            log: Vec::new(),
            heartbeat: None,
        }
    }

    /// Returns the last index of the log. If the log is empty, it is that of the last trimmed entry,
    /// or 0.
    pub const fn last(&self) -> u64 {
        self.base + self.log.len() as u64
    }

    /// Returns the entry at an index, or `None` if the log has none there.
    pub fn at(&self, index: u64) -> Option<&ViewEntry> {
        self.log.get(usize::try_from(index.checked_sub(self.base + 1)?).ok()?)
    }

    /// Returns the entries of the log with their indexes.
    pub fn entries(&self) -> impl Iterator<Item = (u64, &ViewEntry)> {
        (self.base + 1..).zip(&self.log)
    }

    /// Returns whether the node runs and believes to be the leader.
    pub fn is_leader(&self) -> bool {
        self.up && self.role == RoleKind::Leader
    }

    /// Returns advice if the node leads, but has written nothing in its term. Only the Raft of the
    /// paper has such leaders. They commit no old entries, and confirm no reads. With frozen timers
    /// they also give no node its vote back.
    pub fn needs_a_value(&self) -> Option<String> {
        let has_own = self.log.last().is_some_and(|entry| entry.term == self.term);
        (self.is_leader() && !has_own).then(|| {
            format!(
                "submit a value first: {} leads term {}, but has committed nothing in it yet",
                self.node, self.term
            )
        })
    }

    /// Returns the log in the notation of scripts.
    pub fn log_text(&self) -> String {
        if !self.known {
            return "not known".to_owned();
        }
        if self.log.is_empty() {
            return "empty".to_owned();
        }
        let trimmed = (self.base > 0).then(|| format!("(after {})", self.base));
        let items = trimmed.into_iter().chain(self.log.iter().map(ToString::to_string));
        items.collect::<Vec<String>>().join(" ")
    }
}

/// A log entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ViewEntry {
    /// The term.
    pub term: u64,
    /// The content.
    pub content: ViewContent,
}

/// The content of a log entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ViewContent {
    /// A leader's no-op.
    Noop,
    /// The opening of a session by a client of real nodes.
    Session,
    /// Records of named streams on real nodes, such as `orders×500`.
    Appends(String),
    /// The readmission of a node that lost its state.
    Readmit(NodeId),
    /// A change of a member, with its [word](tercet_replica::MemberChange::word).
    Member(NodeId, String),
    /// Unknown content: the entry is corrupt on this node, and is not repaired yet.
    Damaged,
    /// A record, with the id of the request that submitted it.
    Value {
        /// The request's id.
        request_id: u128,
        /// The value as text.
        value: String,
    },
}

impl std::fmt::Display for ViewEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.content {
            ViewContent::Noop => write!(f, "{}:-", self.term),
            ViewContent::Session => write!(f, "{}:(session)", self.term),
            ViewContent::Appends(text) => write!(f, "{}:({text})", self.term),
            ViewContent::Damaged => write!(f, "{}:?", self.term),
            ViewContent::Readmit(node) => write!(f, "{}:+{node}", self.term),
            ViewContent::Member(node, change) => write!(f, "{}:{node}.{change}", self.term),
            ViewContent::Value { value, .. } => {
                write!(f, "{}:{}", self.term, tercet_text::visible(value))
            }
        }
    }
}

/// An event on a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LabEvent {
    /// The time since the start of the run.
    pub at: Duration,
    /// The node where it happened.
    pub node: NodeId,
    /// The node's term at that time.
    pub term: u64,
    /// The kind: one of [`EVENT_KINDS`](crate::ast::EVENT_KINDS), or another one that scripts
    /// cannot name.
    pub kind: String,
    /// The names and values of its fields.
    pub fields: Vec<(String, String)>,
    /// The event as a sentence.
    pub text: String,
    /// The event in the words of a lab class, if there are any.
    pub classic: Option<String>,
}

impl LabEvent {
    /// The kind of the event that a script has deleted the log of a node that is down.
    pub const WIPED: &str = "wiped";

    /// Converts an event of a trace. Returns `None` if no node can have its number.
    pub fn of(event: &ReportedEvent) -> Option<Self> {
        Some(Self {
            at: Duration::from_micros(event.at),
            node: NodeId::new(event.node)?,
            term: event.term,
            kind: event.kind.clone(),
            fields: event.fields.clone(),
            text: event.text.clone(),
            classic: None,
        })
    }

    /// Converts an event of a core.
    pub fn of_core(at: Duration, node: NodeId, term: u64, event: &tercet_raft::Event) -> Self {
        let fields = event.fields(node);
        Self {
            at,
            node,
            term,
            kind: event.kind().to_owned(),
            fields: fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            text: event.to_string(),
            classic: event.classic(node),
        }
    }

    /// Creates an event that has only a kind and a sentence.
    pub fn spoken(at: Duration, node: NodeId, term: u64, kind: &str, text: &str) -> Self {
        let (kind, text) = (kind.to_owned(), text.to_owned());
        Self { at, node, term, kind, fields: Vec::new(), text, classic: None }
    }

    /// Returns the value of a field.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    /// Returns the classic sentence, with its node in front if the sentence does not name it. An
    /// output that shows several nodes needs that.
    pub fn classic_line(&self) -> Option<String> {
        let sentence = self.classic.as_ref()?;
        let node = format!("node{}", self.node.slot());
        let mut words = sentence.split(' ');
        let is_named = words.by_ref().take(2).any(|word| word == node);
        Some(if is_named { sentence.clone() } else { format!("{node}: {sentence}") })
    }
}

/// A message that a gate holds back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HeldView {
    /// The number that identifies it in `deliver #12`.
    pub number: u64,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The kind.
    pub kind: MessageKind,
    /// The message in words.
    pub text: String,
}

/// The number of a client's request to a backend.
pub type Ticket = u64;

/// The answer that a client got from a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientAnswer {
    /// The value, the trim or the change of a member is committed.
    Ok {
        /// The index of the entry; 0 if it is not known.
        index: u64,
        /// The term of the entry.
        term: u64,
    },
    /// The values that a read returned.
    Values(Vec<String>),
    /// The node does not lead, and appended nothing. It names the leader if it knows one.
    Redirect(Option<NodeId>),
    /// The value was not appended, for this reason.
    Refused(String),
    /// The client cannot know whether the value was appended, for this reason.
    Unknown(String),
}

/// A cluster that scripts can run on.
///
/// # Errors
/// The methods that return [`Done`] fail if the cluster cannot do what is asked. The step of the
/// script fails then, too.
pub trait Backend {
    /// Returns the time since the start of the run.
    fn elapsed(&self) -> Duration;
    /// Returns the state of every node, in the order of their ids.
    fn views(&mut self) -> Done<Vec<NodeView>>;
    /// Returns the events since the last call, in order.
    fn take_events(&mut self) -> Done<Vec<LabEvent>>;
    /// Lets time pass until something may have changed, but no longer than `at_most`.
    fn wait_a_little(&mut self, at_most: Duration) -> Done;
    /// Returns how long an expectation may take to come true. The simulator returns zero, because
    /// its views are exact.
    fn patience(&self) -> Duration;
    /// Returns the usual interval between heartbeats.
    fn heartbeat(&self) -> Duration;
    /// Converts a duration of a script to the one that this backend uses.
    fn scale(&self, duration: Duration) -> Duration;
    /// Returns a number that grows while the nodes make progress that their states do not show, such
    /// as a leader that backs up by one entry in each heartbeat.
    fn hidden_progress(&self) -> usize {
        0
    }
    /// Returns whether what a script expects is only a remark if it does not come true. Scenarios
    /// describe Tercet's nodes, and another correct Raft may differ.
    fn is_advisory(&self) -> bool {
        false
    }
    /// Returns whether the nodes must recover from all that the script has done to them. If not, the
    /// implicit end is left out.
    fn must_recover(&self) -> bool {
        true
    }

    /// Kills a process. Data that was not synced is lost.
    fn crash(&mut self, node: NodeId) -> Done;
    /// Starts the process of a node that is down.
    fn restart(&mut self, node: NodeId) -> Done;
    /// Gives a node a new machine, with an empty disk and an address of its own. Its earlier machine,
    /// if it had one, is gone for good.
    fn new_machine(&mut self, node: NodeId) -> Done;
    /// Starts the process on a new machine. It does not wait for connections: the others may not
    /// know the node yet.
    fn start_new(&mut self, node: NodeId) -> Done;
    /// Pauses a process.
    fn pause(&mut self, node: NodeId) -> Done;
    /// Lets a paused process run again.
    fn resume(&mut self, node: NodeId) -> Done;
    /// Removes a part of a node's state.
    fn wipe(&mut self, node: NodeId, what: Wipe) -> Done;
    /// Damages the last `count` entries in the log of a node that is down.
    fn tear(&mut self, node: NodeId, count: u64) -> Done;
    /// Makes a disk slow, full, or normal again.
    fn set_disk(&mut self, node: NodeId, disk: DiskState) -> Done;
    /// Moves a node's wall clock by this many milliseconds.
    fn jump_clock(&mut self, node: NodeId, by_ms: i64) -> Done;
    /// Changes the rules by which a node's gate cuts, delays and holds the messages that it sends.
    fn gate(&mut self, node: NodeId, change: GateChange) -> Done;
    /// Closes the connections between two nodes. The nodes connect again by themselves.
    fn reset(&mut self, one: NodeId, other: NodeId) -> Done;
    /// Returns the messages that the gates hold, ordered by sender, then by age.
    fn held(&mut self) -> Done<Vec<HeldView>>;
    /// Starts an election at a node, as if its election timer fired.
    fn campaign(&mut self, node: NodeId) -> Done;
    /// Stops a node's election timer, or lets it run again.
    fn freeze(&mut self, node: NodeId, frozen: bool) -> Done;
    /// Changes the interval of a node's heartbeats. `None` restores the usual one. With
    /// `until_stepdown` the usual one returns when the node steps down.
    fn set_heartbeat(
        &mut self,
        node: NodeId,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) -> Done;
    /// Asks the leader to hand its leadership over, to `to` if that is set.
    fn transfer(&mut self, node: NodeId, to: Option<NodeId>) -> Done;
    /// Sets which rules of Raft are broken on all nodes.
    fn set_rules(&mut self, rules: Rules) -> Done;

    /// Sends a value to a node as a client. The node does not forward it to the leader.
    fn submit(&mut self, node: NodeId, request_id: u128, value: &str) -> Done<Ticket>;
    /// Reads all values at a node as a client. A stale read returns what the node has.
    fn read(&mut self, node: NodeId, stale: bool) -> Done<Ticket>;
    /// Asks a node, as a client, to delete all values but the latest `keep`.
    fn trim(&mut self, node: NodeId, keep: u64) -> Done<Ticket>;
    /// Asks the node `at`, as an operator, to change a member. The request follows the leader, and
    /// waits for earlier changes, for at most [`CHANGE_WITHIN`].
    fn change_member(&mut self, at: NodeId, change: Change, node: NodeId) -> Done<Ticket>;
    /// Returns the answer to a request; `None` while the client waits.
    fn answer(&mut self, ticket: Ticket) -> Done<Option<ClientAnswer>>;
}
