//! The simulator as a [`Backend`]. Its views are exact, so expectations must be true at once.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId, PeerStatus, RoleKind, Rules, Time};
use tercet_replica::gate::describe;
use tercet_replica::prepare::{Forget, PreparedEntry, forget, prepare, tear};
use tercet_replica::report::{ReportedMessage, micros};
use tercet_replica::{
    Fatal, LabInput, Level, LoggedContent, LoggedEntry, MemberError, MemberRequest, Replica,
    SubmitError,
};
use tercet_sim::{
    Answer, Flight, FlightFate, LossReason, OpId, What, World, WorldConfig, WorldEvent,
};
use tercet_wal::{CrashSurvival, Disk, StoredHardState};

use crate::ast::{Change, DiskState, MOST_NODES, Recovery, Script, Timers, Wipe};
use crate::backend::{
    Backend, CHANGE_WITHIN, ClientAnswer, Done, GateChange, HeldView, LabEvent, NodeView, PeerView,
    Ticket, ViewContent, ViewEntry, WorldError,
};
use crate::interrupt;
use crate::setup::{given_of, rules_of};
use crate::trace::{Moment, SharedRecorder};

/// The duration of a sync on a slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(50);
/// The time for the nodes to connect to each other after a start.
const CONNECT: Duration = Duration::from_millis(5);
/// The time until closed connections are open again.
const REDIAL: Duration = Duration::from_millis(10);
/// How long a change of a member waits for voters that the leader does not hear, as on a real node.
const HEAR_VOTERS: Duration = Duration::from_secs(1);

/// A simulated cluster.
#[derive(Debug)]
pub struct SimBackend {
    world: World,
    /// The nodes that have a machine. The world has room for more.
    nodes: Vec<NodeId>,
    /// The requests to change a member.
    changes: BTreeMap<Ticket, MemberAttempt>,
    started: Time,
    recovery: Recovery,
    views: BTreeMap<NodeId, NodeView>,
    marks: BTreeMap<NodeId, Fingerprint>,
    wipes: u64,
    /// The events that were not taken yet.
    events: Vec<LabEvent>,
    recorder: Option<SharedRecorder>,
}

/// The latest attempt to change a member. The API of a real node repeats such a request by itself.
#[derive(Debug)]
struct MemberAttempt {
    request: MemberRequest,
    node: NodeId,
    op: OpId,
    /// The earliest time for the next attempt.
    again: Time,
    deadline: Time,
    /// When the leader first missed a voter.
    unheard_since: Option<Time>,
}

/// The fields of a node that are compared to detect a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Fingerprint {
    paused: bool,
    role: RoleKind,
    hard_state: tercet_raft::HardState,
    leader: Option<NodeId>,
    commit: u64,
    base: u64,
    last: tercet_raft::LogPos,
    heartbeat: Option<Duration>,
}

impl SimBackend {
    /// Creates a cluster as the script's header and its `given` lines describe it, and starts its
    /// nodes.
    ///
    /// # Errors
    /// A node's directory cannot be prepared, or a node cannot start.
    pub fn new(script: &Script, seed: u64) -> Done<Self> {
        let header = &script.header;
        let mut config = WorldConfig::new(MOST_NODES, seed);
        config.spares = MOST_NODES - header.nodes;
        config.profile = header.profile;
        config.rules = rules_of(header);
        config.timers_frozen = header.timers == Timers::Manual;
        let mut world = World::new(config);
        let options = world.config().wal();
        for identity in world.identities() {
            let given = given_of(script, identity.node);
            let hard_state =
                StoredHardState { term: given.term, vote: given.voted.map(NodeId::slot) };
            let log: Vec<PreparedEntry> = given
                .log
                .into_iter()
                .map(|(term, value)| PreparedEntry { term, value: Some(Bytes::from(value)) })
                .collect();
            let disk = world.disk(identity.node);
            prepare(disk, &identity, hard_state, &log, options.clone()).map_err(words)?;
        }
        for node in world.config().founders() {
            world.start(node).map_err(WorldError)?;
        }
        // A script begins when the nodes are connected.
        let connected = world.now().after(CONNECT);
        while world.step(connected) {}
        world.take_happened();
        let started = world.now();
        let mut backend = Self {
            nodes: world.config().founders(),
            changes: BTreeMap::new(),
            world,
            started,
            recovery: header.recovery,
            views: BTreeMap::new(),
            marks: BTreeMap::new(),
            wipes: 0,
            events: Vec::new(),
            recorder: None,
        };
        backend.note_changes();
        Ok(backend)
    }

    /// Returns the simulated world, for reading.
    pub const fn world(&self) -> &World {
        &self.world
    }

    /// Starts to record everything that happens.
    pub(crate) fn record_to(&mut self, recorder: SharedRecorder) {
        self.world.record_flights();
        self.recorder = Some(recorder);
        self.record();
    }

    /// Takes the new events, and passes everything that changed to the recorder, if there is one.
    fn record(&mut self) {
        let happened = self.world.take_happened();
        let events: Vec<LabEvent> =
            happened.iter().map(|happened| lab_event(self.started, happened)).collect();
        if let Some(recorder) = self.recorder.clone() {
            self.refresh_views();
            let mut cut = Vec::new();
            for from in self.world.node_ids() {
                let to = self.world.gate(from).cut.iter();
                cut.extend(to.map(|to| (from.slot(), to.slot())));
            }
            let flights = self.world.flights();
            recorder.borrow_mut().look(&Moment {
                at: self.elapsed(),
                views: &self.views,
                cut,
                events: &events,
                sent: flights.len(),
                message: &|place| message(&flights[place], &flights[..place], self.started),
            });
        }
        self.events.extend(events);
    }

    /// Updates the views of all nodes.
    fn refresh_views(&mut self) {
        self.note_changes();
        for view in self.views.values_mut() {
            // These fields change all the time, and no predicate reads them. So they are no part of
            // the fingerprint.
            if let Some(raft) = self.world.replica(view.node).and_then(Replica::raft) {
                let status = raft.status();
                view.durable = status.durable.0;
                view.peers = status.peers.iter().map(peer_view).collect();
                view.election_in = status.election_at.map(|at| at.since(self.world.now()));
            }
        }
    }

    /// Updates the views of the nodes that changed, and returns whether there were any.
    fn note_changes(&mut self) -> bool {
        let mut changed = false;
        for node in self.nodes.clone() {
            let now = self.fingerprint(node);
            if now.as_ref() == self.marks.get(&node) && self.views.contains_key(&node) {
                continue;
            }
            changed = true;
            match now {
                Some(mark) => {
                    self.marks.insert(node, mark);
                    self.views.insert(node, self.look(node, mark));
                }
                None => {
                    self.marks.remove(&node);
                    let view = self.views.entry(node).or_insert_with(|| NodeView::unknown(node));
                    changed = std::mem::take(&mut view.up) || changed;
                    view.paused = false;
                }
            }
        }
        changed
    }

    fn fingerprint(&self, node: NodeId) -> Option<Fingerprint> {
        let Some(raft) = self.world.replica(node)?.raft() else {
            // A node that has not found its cluster yet cannot vote, as if it were quarantined.
            return Some(Fingerprint {
                paused: self.world.is_paused(node),
                role: RoleKind::Quarantined,
                hard_state: tercet_raft::HardState::default(),
                leader: None,
                commit: 0,
                base: 0,
                last: tercet_raft::LogPos::default(),
                heartbeat: None,
            });
        };
        Some(Fingerprint {
            paused: self.world.is_paused(node),
            role: raft.role(),
            hard_state: raft.hard_state(),
            leader: raft.leader(),
            commit: raft.commit().0,
            base: raft.base().index.0,
            last: raft.last(),
            heartbeat: raft.heartbeat_override(),
        })
    }

    fn look(&self, node: NodeId, mark: Fingerprint) -> NodeView {
        let log = self.world.replica(node).and_then(|it| it.logged(1, usize::MAX).ok());
        let raft = self.world.replica(node).and_then(Replica::raft);
        NodeView {
            node,
            up: true,
            paused: mark.paused,
            known: true,
            role: mark.role,
            term: mark.hard_state.term.0,
            voted: mark.hard_state.vote,
            leader: mark.leader,
            commit: mark.commit,
            durable: 0,
            peers: Vec::new(),
            table: raft.map(|raft| raft.table().into()).unwrap_or_default(),
            election_in: None,
            base: mark.base,
            log: log.unwrap_or_default().iter().map(view_of).collect(),
            heartbeat: mark.heartbeat,
        }
    }

    /// Returns the answer to a change of a member. Asks again if the change may still succeed.
    fn answer_change(&mut self, ticket: Ticket) -> Option<ClientAnswer> {
        let (now, pause) = (self.world.now(), self.heartbeat());
        let attempt = self.changes.get_mut(&ticket)?;
        let is_late = now >= attempt.deadline;
        let Some(answer) = self.world.answer(attempt.op) else {
            return is_late.then(|| ClientAnswer::Unknown("it is not committed yet".to_owned()));
        };
        let Answer::Refused { why, leader } = answer else { return Some(client_answer(answer)) };
        let may_pass = matches!(
            why,
            SubmitError::NotLeader
                | SubmitError::Transferring
                | SubmitError::Member(MemberError::ChangePending)
        );
        let may_hear = matches!(why, SubmitError::Member(MemberError::NoQuorumAfter { .. }))
            && now.since(*attempt.unheard_since.get_or_insert(now)) < HEAR_VOTERS;
        if is_late || !(may_pass || may_hear) {
            return Some(client_answer(answer));
        }
        if now >= attempt.again {
            attempt.node = leader.unwrap_or(attempt.node);
            attempt.op = self.world.change_member(attempt.node, attempt.request.clone());
            attempt.again = now.after(pause);
        }
        None
    }

    fn must_be_down(&self, node: NodeId, what: &str) -> Done {
        if self.world.is_up(node) {
            return Err(WorldError(format!("{node} runs: crash {node} before {what}")));
        }
        Ok(())
    }
}

/// Converts an event of a simulated world to one of the lab. `begun` is the start of the run.
pub fn lab_event(begun: Time, happened: &WorldEvent) -> LabEvent {
    let WorldEvent { at, node, term, what } = happened;
    let at = at.since(begun);
    let (node, term) = (*node, *term);
    match what {
        What::Core(event) => LabEvent::of_core(at, node, term, event),
        What::Notice(notice) => {
            let kind = if notice.level == Level::Info { "notice" } else { "warning" };
            LabEvent::spoken(at, node, term, kind, &notice.text)
        }
        What::Stopped(Fatal::Removed(_)) => LabEvent::spoken(
            at,
            node,
            term,
            "stopped",
            "learns that it is no member any more, and ends",
        ),
        What::Stopped(why) => LabEvent::spoken(at, node, term, "stopped", &why.to_string()),
    }
}

/// Converts a message with its present fate. `earlier` are the messages that were sent before it.
fn message(flight: &Flight, earlier: &[Flight], started: Time) -> ReportedMessage {
    let at = |time: Time| micros(time.since(started));
    let has_led =
        |term| earlier.iter().rev().any(|it| it.from == flight.to && it.is_append_of(term));
    let mut item =
        ReportedMessage::new(at(flight.sent), flight.from, flight.to, &flight.message, has_led);
    (item.held, item.released) = (flight.held, flight.released.map(at));
    match flight.fate {
        Some(FlightFate::Arrives(time)) => item.arrives = Some(at(time)),
        Some(FlightFate::Lost(time, why)) => {
            item.lost = Some(at(time));
            let why = match why {
                LossReason::Cut => "cut",
                LossReason::Dropped => "dropped",
                LossReason::Down => "down",
                LossReason::Reset => "reset",
            };
            item.why = Some(why.to_owned());
        }
        None => {}
    }
    item
}

fn peer_view(peer: &PeerStatus) -> PeerView {
    PeerView { node: peer.node, next: peer.next.0, matched: peer.matched.0 }
}

fn words(error: impl std::fmt::Display) -> WorldError {
    WorldError(error.to_string())
}

pub(crate) fn view_of(entry: &LoggedEntry) -> ViewEntry {
    let content = match &entry.content {
        LoggedContent::Noop
        | LoggedContent::Session
        | LoggedContent::Revoke
        | LoggedContent::Streams(_)
        | LoggedContent::Trim { .. } => ViewContent::Noop,
        LoggedContent::Member(change) => ViewContent::Member(change.node, change.word().to_owned()),
        LoggedContent::Damaged => ViewContent::Damaged,
        LoggedContent::Readmit(node) => ViewContent::Readmit(*node),
        LoggedContent::Records { request, values } => {
            let text = |value: &Bytes| String::from_utf8_lossy(value).into_owned();
            let values: Vec<String> = values.iter().map(text).collect();
            ViewContent::Value {
                request_id: request.number().unwrap_or(0),
                value: values.join("+"),
            }
        }
    };
    ViewEntry { term: entry.term, content }
}

impl Backend for SimBackend {
    fn elapsed(&self) -> Duration {
        self.world.now().since(self.started)
    }

    fn views(&mut self) -> Done<Vec<NodeView>> {
        self.refresh_views();
        Ok(self.views.values().cloned().collect())
    }

    fn take_events(&mut self) -> Done<Vec<LabEvent>> {
        self.record();
        Ok(std::mem::take(&mut self.events))
    }

    fn wait_a_little(&mut self, at_most: Duration) -> Done {
        self.record();
        // The runner must ask for the answer to a change when its next attempt is due.
        let now = self.world.now();
        let attempts = self.changes.values().map(|attempt| attempt.again).filter(|at| *at > now);
        let end = attempts.fold(now.after(at_most), Time::min);
        while self.world.step(end) {
            interrupt::check()?;
            let changed = self.note_changes();
            self.record();
            if let Some(recorder) = &self.recorder {
                recorder.borrow().check_length()?;
            }
            if changed {
                return Ok(());
            }
        }
        self.record();
        Ok(())
    }

    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    fn heartbeat(&self) -> Duration {
        self.world.config().heartbeat_interval
    }

    fn scale(&self, duration: Duration) -> Duration {
        duration
    }

    fn crash(&mut self, node: NodeId) -> Done {
        self.world.crash(node, CrashSurvival::None);
        Ok(())
    }

    fn restart(&mut self, node: NodeId) -> Done {
        self.start_new(node)?;
        // A restart is complete when the node is connected, as on real nodes.
        let connected = self.world.now().after(CONNECT);
        while self.world.step(connected) {
            self.record();
        }
        self.record();
        Ok(())
    }

    fn new_machine(&mut self, node: NodeId) -> Done {
        if self.nodes.contains(&node) {
            self.crash(node)?;
            self.record();
            self.world.new_machine(node);
        } else {
            self.nodes.push(node);
        }
        self.set_disk(node, DiskState::Ok)
    }

    fn start_new(&mut self, node: NodeId) -> Done {
        self.world.start(node).map_err(WorldError)?;
        self.record();
        Ok(())
    }

    fn pause(&mut self, node: NodeId) -> Done {
        self.world.pause(node);
        Ok(())
    }

    fn resume(&mut self, node: NodeId) -> Done {
        self.world.resume(node);
        Ok(())
    }

    fn wipe(&mut self, node: NodeId, what: Wipe) -> Done {
        if self.recovery == Recovery::Trust {
            self.must_be_down(node, "its state can be removed")?;
            self.wipes += 1;
            let what = match what {
                Wipe::Log => Forget::Log,
                Wipe::Meta => Forget::HardState,
                Wipe::All => Forget::All,
            };
            let incarnation = Incarnation(u128::from(node.slot()) << 64 | u128::from(self.wipes));
            let options = self.world.config().wal();
            return forget(self.world.disk(node), what, incarnation, options).map_err(words);
        }
        let disk = self.world.disk(node);
        let mut gone: Vec<String> = Vec::new();
        let log = disk.list("wal").map_err(words)?;
        match what {
            Wipe::Log => gone.extend(log.iter().map(|name| format!("wal/{name}"))),
            Wipe::Meta => gone.push("identity".to_owned()),
            Wipe::All => {
                gone.extend(log.iter().map(|name| format!("wal/{name}")));
                gone.extend(disk.list("").map_err(words)?);
            }
        }
        for name in gone {
            disk.remove(&name).map_err(words)?;
        }
        disk.sync_dir("").map_err(words)
    }

    fn tear(&mut self, node: NodeId, count: u64) -> Done {
        self.must_be_down(node, "its log can be torn")?;
        let options = self.world.config().wal();
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        tear(self.world.disk(node), count, options).map_err(words)
    }

    fn set_disk(&mut self, node: NodeId, disk: DiskState) -> Done {
        let usual = self.world.config().sync;
        self.world.set_sync(node, if disk == DiskState::Slow { SLOW_SYNC } else { usual });
        let free = if disk == DiskState::Full { 0 } else { 1 << 40 };
        self.world.disk(node).set_free_bytes(free);
        Ok(())
    }

    fn jump_clock(&mut self, node: NodeId, by_ms: i64) -> Done {
        self.world.jump_clock(node, by_ms);
        Ok(())
    }

    fn gate(&mut self, node: NodeId, change: GateChange) -> Done {
        self.world.change_gate(node, change);
        self.record();
        Ok(())
    }

    fn reset(&mut self, one: NodeId, other: NodeId) -> Done {
        self.world.reset_link(one, other, REDIAL);
        Ok(())
    }

    fn held(&mut self) -> Done<Vec<HeldView>> {
        let mut all = Vec::new();
        for from in self.world.node_ids() {
            let held = self.world.gate(from).held();
            all.extend(held.map(|held| HeldView {
                number: held.number,
                from,
                to: held.to,
                kind: held.kind,
                text: describe(&held.message),
            }));
        }
        Ok(all)
    }

    fn campaign(&mut self, node: NodeId) -> Done {
        self.world.interfere(node, LabInput::Campaign);
        Ok(())
    }

    fn freeze(&mut self, node: NodeId, frozen: bool) -> Done {
        self.world.interfere(node, LabInput::FreezeElectionTimer { frozen });
        Ok(())
    }

    fn set_heartbeat(
        &mut self,
        node: NodeId,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) -> Done {
        self.world.interfere(node, LabInput::SetHeartbeatInterval { interval, until_stepdown });
        Ok(())
    }

    fn transfer(&mut self, node: NodeId, to: Option<NodeId>) -> Done {
        self.world.transfer(node, to);
        Ok(())
    }

    fn set_rules(&mut self, rules: Rules) -> Done {
        self.world.reconfigure(|config| config.rules = rules);
        for node in self.world.node_ids() {
            self.world.interfere(node, LabInput::SetRules { rules });
        }
        Ok(())
    }

    fn submit(&mut self, node: NodeId, request_id: u128, value: &str) -> Done<Ticket> {
        let value = Bytes::copy_from_slice(value.as_bytes());
        Ok(self.world.submit(node, request_id, vec![value]).0)
    }

    fn read(&mut self, node: NodeId, stale: bool) -> Done<Ticket> {
        let first = self.world.replica(node).map_or(1, Replica::first_seq);
        Ok(self.world.read_from(node, first, usize::MAX, stale).0)
    }

    fn trim(&mut self, node: NodeId, keep: u64) -> Done<Ticket> {
        let next = self.world.replica(node).map_or(1, Replica::next_seq);
        Ok(self.world.trim(node, next.saturating_sub(keep)).0)
    }

    fn change_member(&mut self, at: NodeId, change: Change, node: NodeId) -> Done<Ticket> {
        let address = || self.world.home(node).into();
        let request = match change {
            Change::Add | Change::AddLearner => MemberRequest::Add {
                node,
                address: address(),
                is_learner: change == Change::AddLearner,
            },
            Change::Replace => {
                MemberRequest::Replace { node, address: address(), even_if_alive: true }
            }
            Change::Remove => MemberRequest::Remove { node },
        };
        let (op, now) = (self.world.change_member(at, request.clone()), self.world.now());
        let (again, deadline) = (now.after(self.heartbeat()), now.after(CHANGE_WITHIN));
        self.changes.insert(
            op.0,
            MemberAttempt { request, node: at, op, again, deadline, unheard_since: None },
        );
        Ok(op.0)
    }

    fn answer(&mut self, ticket: Ticket) -> Done<Option<ClientAnswer>> {
        if self.changes.contains_key(&ticket) {
            return Ok(self.answer_change(ticket));
        }
        Ok(self.world.answer(OpId(ticket)).map(client_answer))
    }
}

fn client_answer(answer: &Answer) -> ClientAnswer {
    match answer {
        Answer::Submitted(done) => ClientAnswer::Ok { index: done.index, term: done.term },
        Answer::Read(values) => {
            let text = |value: &Bytes| String::from_utf8_lossy(value).into_owned();
            ClientAnswer::Values(values.iter().map(text).collect())
        }
        Answer::Refused { why: SubmitError::NotLeader | SubmitError::Transferring, leader } => {
            ClientAnswer::Redirect(*leader)
        }
        Answer::Refused { why: SubmitError::Member(why), .. } => {
            ClientAnswer::Refused(refusal(*why))
        }
        Answer::Refused { why, .. } => ClientAnswer::Refused(format!("{why:?}")),
        Answer::Unknown => ClientAnswer::Unknown("the answer was lost".to_owned()),
    }
}

/// Returns in words why a leader does not change a member.
fn refusal(why: MemberError) -> String {
    match why {
        MemberError::NotAMember => "there is no such member".to_owned(),
        MemberError::LastVoter => "no other member votes: add one first".to_owned(),
        MemberError::SlotTaken | MemberError::SlotAwaited => {
            "another member has this slot".to_owned()
        }
        MemberError::ChangePending | MemberError::Unconfirmed => {
            "an earlier change is pending, or the leader has committed nothing in its term"
                .to_owned()
        }
        MemberError::NoQuorumAfter { missing } => {
            let missing: Vec<String> = missing.iter().map(|node| node.to_string()).collect();
            format!("after this change, there would be no majority without {}", missing.join(", "))
        }
        // The lab chooses the addresses, and has too few nodes for these.
        MemberError::AddressTaken { .. }
        | MemberError::TooMany
        | MemberError::StillAlive
        | MemberError::SameMachine => {
            format!("{why:?}")
        }
    }
}
