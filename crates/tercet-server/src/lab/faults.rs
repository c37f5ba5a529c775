//! Fault injection in a running node, for the lab: messages are held or lost, clocks are frozen,
//! the disk is slow. It exists only on nodes that were started with `--lab`.
//!
//! The *gate* stands between the replica and the links. By its rules, it passes, delays, holds or
//! drops each message. This file also keeps the node's latest events, which the lab asks for.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tercet_client::{ApiError, Reason, v1};
use tercet_raft::{NodeId, Rules};
use tercet_replica::faults::{ActiveFaults, LabState};
use tercet_replica::gate::{Gate, GateChange, ReleasedMessage, describe};
use tercet_replica::{LabInput, LoggedContent, LoggedEntry, PeerMessage, RequestId};

use super::{LabConfig, broken_rules};

/// How many of the latest events are kept for queries.
const EVENTS_MAX: usize = 100_000;
/// How many of the latest log entries are shown.
pub(crate) const LOG_MAX: u64 = 10_000;

/// The fault-injection state of a running node.
#[derive(Debug)]
pub(crate) struct Faults {
    gate: Gate,
    /// Messages that the gate delays, by the time at which they are due and a number that keeps
    /// their order.
    later: BTreeMap<(Instant, u64), (NodeId, PeerMessage)>,
    /// How many messages were delayed so far.
    later_count: u64,
    /// How much longer every sync takes.
    pub(crate) sync_delay: Duration,
    /// How far the wall clock is shifted, in milliseconds.
    pub(crate) clock_ms: i64,
    pub(crate) is_disk_full: bool,
    is_timer_frozen: bool,
    breaks_rules: bool,
    events: VecDeque<v1::LabEvent>,
    /// The number of the next event.
    events_next: u64,
}

impl Faults {
    pub(crate) fn new(config: &LabConfig) -> Self {
        let mut gate = Gate::default();
        for change in &config.gate {
            gate.apply(change.clone(), &mut Vec::new());
        }
        Self {
            gate,
            later: BTreeMap::new(),
            later_count: 0,
            sync_delay: Duration::ZERO,
            clock_ms: 0,
            is_disk_full: false,
            is_timer_frozen: config.timers_frozen,
            breaks_rules: config.rules != Rules::default(),
            events: VecDeque::new(),
            events_next: 0,
        }
    }

    /// Passes a message to the gate. Returns the messages that may be sent at once.
    pub(crate) fn send(&mut self, to: NodeId, message: PeerMessage) -> Vec<(NodeId, PeerMessage)> {
        let mut passed = Vec::new();
        self.gate.send(to, message, &mut passed);
        self.sort(passed)
    }

    /// Changes the gate's rules. Returns the messages that may be sent at once.
    pub(crate) fn change_gate(&mut self, change: GateChange) -> Vec<(NodeId, PeerMessage)> {
        let mut passed = Vec::new();
        self.gate.apply(change, &mut passed);
        self.sort(passed)
    }

    /// Returns whether the gate loses everything that is sent to this peer.
    pub(crate) fn is_cut(&self, to: NodeId) -> bool {
        self.gate.cut.contains(&to)
    }

    /// Records what an input to the replica changes for [`Self::describe`].
    pub(crate) fn note_input(&mut self, input: LabInput) {
        match input {
            LabInput::FreezeElectionTimer { frozen } => self.is_timer_frozen = frozen,
            LabInput::SetRules { rules } => self.breaks_rules = rules != Rules::default(),
            LabInput::Campaign | LabInput::SetHeartbeatInterval { .. } => {}
        }
    }

    /// Describes the faults that are active. `heartbeat` is the interval that the lab has set.
    pub(crate) fn describe(&self, node: NodeId, heartbeat: Option<Duration>) -> ActiveFaults {
        let Self { sync_delay, is_disk_full, is_timer_frozen, breaks_rules, clock_ms, .. } = *self;
        let gate = &self.gate;
        LabState {
            gate,
            heartbeat,
            sync_delay,
            is_disk_full,
            is_timer_frozen,
            breaks_rules,
            clock_ms,
        }
        .describe(node)
    }

    /// Keeps the delayed messages and returns the others.
    fn sort(&mut self, passed: Vec<ReleasedMessage>) -> Vec<(NodeId, PeerMessage)> {
        let mut now = Vec::new();
        for ReleasedMessage { to, later, message, .. } in passed {
            if later.is_zero() {
                now.push((to, message));
            } else {
                self.later_count += 1;
                self.later.insert((Instant::now() + later, self.later_count), (to, message));
            }
        }
        now
    }

    /// Returns when the next delayed message is due.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.later.keys().next().map(|(at, _)| *at)
    }

    /// Removes and returns the delayed messages that are due.
    pub(crate) fn take_due(&mut self) -> Vec<(NodeId, PeerMessage)> {
        let now = Instant::now();
        let mut due = Vec::new();
        while let Some(entry) = self.later.first_entry().filter(|entry| entry.key().0 <= now) {
            due.push(entry.remove());
        }
        due
    }

    /// Records an event, and drops the oldest one if there are too many.
    pub(crate) fn note(
        &mut self,
        term: u64,
        kind: &str,
        fields: Vec<(&'static str, String)>,
        text: String,
        classic: Option<String>,
    ) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let field = |(name, value): (&str, String)| v1::LabField { name: name.to_owned(), value };
        self.events.push_back(v1::LabEvent {
            number: self.events_next,
            at_us: u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX),
            term,
            kind: kind.to_owned(),
            fields: fields.into_iter().map(field).collect(),
            text,
            classic,
        });
        self.events_next += 1;
    }

    /// Adds the events from number `events_from` on and the held messages to a description of the
    /// node.
    pub(crate) fn look(&self, events_from: u64, response: &mut v1::LookResponse) {
        response.events =
            self.events.iter().filter(|event| event.number >= events_from).cloned().collect();
        response.events_next = self.events_next;
        response.held = self
            .gate
            .held()
            .map(|held| v1::HeldMessage {
                number: held.number,
                to: u32::from(held.to.slot()),
                kind: held.kind.name().to_owned(),
                text: describe(&held.message),
            })
            .collect();
    }
}

/// Converts an entry of the log for the lab's view of the node.
pub(crate) fn logged(entry: LoggedEntry) -> v1::LoggedEntry {
    let LoggedEntry { index, term, content } = entry;
    let mut logged = v1::LoggedEntry { index, term, ..v1::LoggedEntry::default() };
    match content {
        LoggedContent::Noop => "noop".clone_into(&mut logged.kind),
        LoggedContent::Session => "session".clone_into(&mut logged.kind),
        LoggedContent::Trim { .. } => "trim".clone_into(&mut logged.kind),
        LoggedContent::Streams(appends) => {
            "streams".clone_into(&mut logged.kind);
            let appends = appends.iter().map(|(name, count)| format!("{name}×{count}"));
            logged.appends = Vec::from_iter(appends).join("+");
        }
        LoggedContent::Revoke => "revoke".clone_into(&mut logged.kind),
        LoggedContent::Member(change) => {
            "member".clone_into(&mut logged.kind);
            logged.node = u32::from(change.node.slot());
            change.word().clone_into(&mut logged.change);
        }
        LoggedContent::Damaged => "damaged".clone_into(&mut logged.kind),
        LoggedContent::Readmit(node) => {
            "readmit".clone_into(&mut logged.kind);
            logged.node = u32::from(node.slot());
        }
        LoggedContent::Records { request, values } => {
            "records".clone_into(&mut logged.kind);
            if let RequestId::Key(key) = request {
                logged.key = key.to_string();
            }
            logged.values = values;
        }
    }
    logged
}

/// An action of the lab on this node.
#[derive(Debug)]
pub(crate) enum LabAction {
    Replica(LabInput),
    Gate(GateChange),
    SyncDelay(Duration),
    /// The disk counts as full, or no longer does.
    DiskFull(bool),
    /// Shift the wall clock by so many milliseconds.
    JumpClock(i64),
    /// Close the links that this node dialled to this peer. They are dialled again.
    ResetLinks(NodeId),
    /// Delete the files of the node's log while it is running.
    DeleteLog,
    /// Kill this process.
    Crash,
}

impl LabAction {
    pub(crate) fn of(request: v1::InterfereRequest) -> Result<Self, ApiError> {
        use v1::interfere_request::Action as Asked;
        let invalid = |why: String| ApiError::new(Reason::Invalid, why);
        Ok(match request.action {
            None => return Err(invalid("it says not what to do".to_owned())),
            Some(Asked::Campaign(_)) => Self::Replica(LabInput::Campaign),
            Some(Asked::FreezeElectionTimer(frozen)) => {
                Self::Replica(LabInput::FreezeElectionTimer { frozen })
            }
            Some(Asked::Heartbeat(v1::HeartbeatInterval { ms, until_stepdown })) => {
                let interval = (ms > 0).then(|| Duration::from_millis(ms));
                Self::Replica(LabInput::SetHeartbeatInterval { interval, until_stepdown })
            }
            Some(Asked::BrokenRules(names)) => {
                let rules = broken_rules(&names).map_err(invalid)?;
                Self::Replica(LabInput::SetRules { rules })
            }
            Some(Asked::Gate(text)) => Self::Gate(text.parse().map_err(invalid)?),
            Some(Asked::SyncDelayMs(ms)) => Self::SyncDelay(Duration::from_millis(ms.min(10_000))),
            Some(Asked::DiskFull(full)) => Self::DiskFull(full),
            Some(Asked::JumpClockMs(by)) => Self::JumpClock(by),
            Some(Asked::Crash(_)) => Self::Crash,
            Some(Asked::DeleteLog(_)) => Self::DeleteLog,
            Some(Asked::ResetLinks(slot)) => {
                let peer = u8::try_from(slot).ok().and_then(NodeId::new);
                Self::ResetLinks(peer.ok_or_else(|| invalid("there is no such node".to_owned()))?)
            }
        })
    }
}
