//! Runs a script on a backend. It executes the steps in order, and checks after each change what
//! must always hold. A failure names the line, what was expected, and what was found.
//!
//! Each branch of a fork runs from the beginning of the script on a cluster of its own. So a fork
//! works on real processes, too, whose state cannot be copied.

mod clients;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_raft::{NodeId, RoleKind, Rules, Violation};

use crate::ast::{
    ClientState, End, Fate, Link, MOST_NODES, Mutant, NodeRef, NodeRefs, Outcome, Pred, Script,
    Selector, Step, StepKind, Timers,
};
use crate::backend::{Backend, Done, GateChange, HeldView, LabEvent, NodeView, Ticket, WorldError};
use crate::checker::Checker;
use crate::interrupt;
use crate::judge::{Scene, compare};
use crate::setup::{rules_of, switch};
use tercet_replica::report::is_worth_telling;

/// The longest time to wait for a leader, for an answer, or for a cluster to come to rest.
const LIMIT: Duration = Duration::from_secs(10);
/// The number of heartbeat intervals without a change after which a cluster is at rest.
const RESTING_HEARTBEATS: u32 = 3;
/// The number of elections that `elect … win` tries.
const ELECTIONS: u32 = 5;
/// The number of events that a failure shows.
const LAST_EVENTS: usize = 12;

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
        let mut text = String::new();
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

    /// Compares the events with the golden text of the script, if it has one. A difference becomes
    /// a failure.
    pub fn check_golden(&mut self, script: &Script) {
        let Some(golden) = &script.golden else { return };
        let found = self.golden();
        let mut lines = golden.trim().lines().zip(found.trim().lines()).zip(1..);
        let differs = lines.find(|((wanted, is), _)| wanted.trim() != is.trim());
        let found = match differs {
            Some(((wanted, is), number)) => {
                format!(
                    "line {number} behind the --- is now \"{}\", not \"{}\"",
                    is.trim(),
                    wanted.trim()
                )
            }
            None if golden.trim().lines().count() == found.trim().lines().count() => return,
            None => "there are more events, or fewer, than behind the ---".to_owned(),
        };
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

/// A path through a script: the steps of the trunk, then those of one branch.
#[derive(Clone, Debug)]
pub struct Path<'a> {
    /// The branch, if the script has a fork.
    pub branch: Option<String>,
    /// The steps, in order.
    pub steps: Vec<&'a Step>,
    /// Whether the implicit end is left out.
    pub ends_as_is: bool,
}

/// Returns all paths through a script: one for each branch, or a single one.
pub fn paths(script: &Script) -> Vec<Path<'_>> {
    let mut steps: Vec<&Step> = Vec::new();
    for step in &script.steps {
        if let StepKind::Fork(branches) = &step.kind {
            let path = |branch: &'_ crate::ast::Branch| (branch.name.clone(), branch.ends_as_is);
            return branches
                .iter()
                .map(|branch| {
                    let (name, ends_as_is) = path(branch);
                    Path {
                        branch: Some(name),
                        steps: steps.iter().copied().chain(&branch.steps).collect(),
                        ends_as_is: ends_as_is || script.ends_as_is,
                    }
                })
                .collect();
        }
        steps.push(step);
    }
    vec![Path { branch: None, steps, ends_as_is: script.ends_as_is }]
}

/// Runs all paths through a script, each on a new cluster that `world` creates. Steps after
/// `until_line` are left out, and so is the implicit end then.
///
/// # Errors
/// A cluster cannot be created. A failed expectation is no error: the report contains it.
pub fn run<B: Backend>(
    script: &Script,
    until_line: Option<usize>,
    mut world: impl FnMut() -> Done<B>,
    tell: &mut dyn FnMut(Progress),
) -> Done<Report> {
    let mut report =
        Report { failures: Vec::new(), checked: 0, events: Vec::new(), violations: Vec::new() };
    for path in paths(script) {
        tell(Progress::Begin { branch: path.branch.clone(), nodes: script.all_nodes() });
        let world = world()?;
        let mut runner = Runner::new(script, world, &mut *tell);
        let failure = runner.run_path(&path, until_line);
        report.checked += runner.checked;
        let broken = runner.checker.violations().iter().cloned();
        report.violations.extend(broken.map(|broken| (path.branch.clone(), broken)));
        report.events.push((path.branch.clone(), std::mem::take(&mut runner.events)));
        report.failures.extend(failure.err().map(|failure| *failure));
    }
    Ok(report)
}

/// A submit of a client, with one value.
#[derive(Clone, Debug)]
struct Request {
    value: String,
    /// The ids under which it was sent. There is only one, unless the mutant `no-request-ids` is
    /// on.
    ids: Vec<u128>,
    ticket: Option<Ticket>,
    /// Whether the script waits for the answer.
    awaited: bool,
    state: ClientState,
}

/// A read of a client.
#[derive(Clone, Debug)]
struct ReadRequest {
    ticket: Option<Ticket>,
    /// The node that was asked.
    at: NodeId,
    /// Whether the script waits for the answer.
    awaited: bool,
    state: ClientState,
    values: Vec<String>,
    /// The values that were acknowledged before the read began. It must return them.
    owed: BTreeSet<String>,
    /// Whether it is a stale read, which may miss acknowledged values.
    stale: bool,
}

/// An `always` or `never` whose mark was not reached yet.
#[derive(Clone, Debug)]
struct Watch {
    line: usize,
    text: String,
    pred: Pred,
    /// Whether the predicate must stay true (`always`) or false (`never`).
    wanted: bool,
    until: String,
}

/// An executor of steps on a cluster, for a script or for a shell.
pub struct Runner<'a, B> {
    backend: B,
    nodes: Vec<NodeId>,
    rules: Rules,
    timers: Timers,
    stale_reads: bool,
    no_request_ids: bool,
    checker: Checker,
    /// How many violations were reported.
    broken_told: usize,
    views: Vec<NodeView>,
    events: Vec<LabEvent>,
    /// For each mark, the number of events before it.
    marks: BTreeMap<String, usize>,
    variables: BTreeMap<String, NodeId>,
    requests: Vec<Request>,
    /// For each name, the indices of its requests. `submit a b as=W` makes two.
    named: BTreeMap<String, Vec<usize>>,
    reads: Vec<ReadRequest>,
    named_reads: BTreeMap<String, usize>,
    /// The changes of members that have no answer yet, each with its words.
    changes: Vec<(Ticket, String)>,
    watches: Vec<Watch>,
    next_id: u128,
    checked: usize,
    /// The nodes whose election timers are stopped. They are stopped again after a restart.
    frozen: BTreeSet<NodeId>,
    /// When the present step is interrupted, if it is in a `first … of`.
    interrupt_at: Option<Duration>,
    tell: Box<dyn FnMut(Progress) + 'a>,
}

impl<B: std::fmt::Debug> std::fmt::Debug for Runner<'_, B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").field("backend", &self.backend).finish_non_exhaustive()
    }
}

/// The node, whether it is up, its role, term, commit index, last index and last term.
type NodeState = (NodeId, bool, RoleKind, u64, u64, u64, u64);

/// The reason why a step failed.
enum Wrong {
    /// An expectation is false. The text says what was found.
    Found(String),
    /// The backend could not execute the action.
    World(WorldError),
    /// The time of a `first … of` has passed.
    Interrupted,
}

impl From<WorldError> for Wrong {
    fn from(error: WorldError) -> Self {
        Self::World(error)
    }
}

impl From<String> for Wrong {
    fn from(found: String) -> Self {
        Self::Found(found)
    }
}

impl Wrong {
    fn text(self) -> String {
        match self {
            Self::Found(found) => found,
            Self::World(error) => error.0,
            Self::Interrupted => "its time has passed".to_owned(),
        }
    }
}

type Stepped<T = ()> = Result<T, Wrong>;

/// Returns the event that a process started, ended, was paused or resumed. `was` says whether the
/// process existed, and whether it was paused. The time of the event is not set.
pub(crate) fn process_event(was: (bool, bool), is: &NodeView) -> Option<LabEvent> {
    let (kind, text) = match (was, (is.up, is.paused)) {
        ((true, _), (false, _)) => ("crashed", "its process is gone"),
        ((false, _), (true, _)) => ("started", "its process runs"),
        ((true, false), (true, true)) => ("paused", "its process is paused"),
        ((true, true), (true, false)) => ("resumed", "its process resumes"),
        ((false, _), (false, _))
        | ((true, true), (true, true))
        | ((true, false), (true, false)) => {
            return None;
        }
    };
    Some(LabEvent {
        at: Duration::ZERO,
        node: is.node,
        term: is.term,
        kind: kind.to_owned(),
        fields: Vec::new(),
        text: text.to_owned(),
        classic: None,
    })
}

/// Adds events for processes that started, ended, were paused or resumed since the last
/// observation. A start comes before the node's other events, an end or a pause after them.
fn with_processes(
    events: Vec<LabEvent>,
    before: &[NodeView],
    now: &[NodeView],
    elapsed: Duration,
) -> Vec<LabEvent> {
    let (mut begun, mut ended) = (Vec::new(), Vec::new());
    for (was, is) in before.iter().zip(now) {
        let Some(event) = process_event((was.up, was.paused), is) else { continue };
        if is.up && !is.paused {
            let told = events.iter().find(|event| event.node == is.node);
            let at = told.map_or(elapsed, |event| event.at.min(elapsed));
            begun.push(LabEvent { at, ..event });
        } else {
            ended.push(LabEvent { at: elapsed, ..event });
        }
    }
    begun.into_iter().chain(events).chain(ended).collect()
}

/// A runner as a shell needs it, independent of the backend.
pub trait Lab {
    /// Runs one line.
    ///
    /// # Errors
    /// The expectation that failed, or the reason why the step is impossible, in words.
    fn run_line(&mut self, step: &Step) -> Result<(), String>;
    /// Reports what has happened since the last observation.
    ///
    /// # Errors
    /// The nodes cannot be observed, or something that must always hold is violated.
    fn observe(&mut self) -> Result<(), String>;
    /// Returns the current states of the nodes.
    ///
    /// # Errors
    /// The nodes cannot be observed.
    fn look(&mut self) -> Done<Vec<NodeView>>;
    /// Returns the messages that the gates hold.
    ///
    /// # Errors
    /// The nodes cannot be observed.
    fn held(&mut self) -> Done<Vec<HeldView>>;
    /// Returns all events so far.
    fn events(&self) -> &[LabEvent];
}

impl<B: Backend> Lab for Runner<'_, B> {
    fn run_line(&mut self, step: &Step) -> Result<(), String> {
        Lab::observe(self)?;
        self.run_step(step).map_err(Wrong::text)?;
        Lab::observe(self)
    }

    fn observe(&mut self) -> Result<(), String> {
        Self::observe(self).map_err(Wrong::text)
    }

    fn look(&mut self) -> Done<Vec<NodeView>> {
        self.backend.views()
    }

    fn held(&mut self) -> Done<Vec<HeldView>> {
        self.backend.held()
    }

    fn events(&self) -> &[LabEvent] {
        &self.events
    }
}

impl<'a, B: Backend> Runner<'a, B> {
    /// Creates a runner on a cluster that was created for this script.
    pub fn new(script: &Script, backend: B, tell: impl FnMut(Progress) + 'a) -> Self {
        let header = &script.header;
        let has = |mutant| header.mutants.contains(&mutant);
        Self {
            backend,
            nodes: (1..=header.nodes).map(|slot| NodeId::new(slot).expect("1 to 7")).collect(),
            rules: rules_of(header),
            timers: header.timers,
            stale_reads: has(Mutant::StaleReads),
            no_request_ids: has(Mutant::NoRequestIds),
            checker: Checker::default(),
            broken_told: 0,
            views: Vec::new(),
            events: Vec::new(),
            marks: BTreeMap::new(),
            variables: BTreeMap::new(),
            requests: Vec::new(),
            named: BTreeMap::new(),
            reads: Vec::new(),
            named_reads: BTreeMap::new(),
            changes: Vec::new(),
            watches: Vec::new(),
            // The ids of `given` entries are made of term and index, and are at least `1 << 64`.
            // Smaller ids are free.
            next_id: 0,
            checked: 0,
            frozen: match header.timers {
                Timers::Manual => (1..=MOST_NODES).filter_map(NodeId::new).collect(),
                Timers::Auto => BTreeSet::new(),
            },
            interrupt_at: None,
            tell: Box::new(tell),
        }
    }

    /// Gives the clients' next request the number after this one. Two shells on the same nodes must
    /// not use the same numbers: the nodes would take the second request for a repetition.
    pub fn number_requests_after(&mut self, id: u64) {
        self.next_id = u128::from(id);
    }

    /// Returns the backend, for reading.
    pub const fn world(&self) -> &B {
        &self.backend
    }

    /// Returns the backend.
    pub const fn backend(&mut self) -> &mut B {
        &mut self.backend
    }

    /// Returns the states of the nodes at the last observation.
    pub fn views(&self) -> &[NodeView] {
        &self.views
    }

    /// Returns the violated invariants so far.
    pub fn violations(&self) -> &[Violation] {
        self.checker.violations()
    }

    /// Runs one path through a script.
    fn run_path(&mut self, path: &Path<'_>, until_line: Option<usize>) -> Result<(), Box<Failure>> {
        let branch = path.branch.clone();
        let fail = |runner: &mut Self, line: usize, text: &str, wrong: Wrong| {
            let _ = runner.observe();
            let events = &runner.events;
            Box::new(Failure {
                branch: branch.clone(),
                line,
                step: text.to_owned(),
                found: wrong.text(),
                events: events[events.len().saturating_sub(LAST_EVENTS)..].to_vec(),
                views: runner.views.clone(),
            })
        };
        if let Err(wrong) = self.observe() {
            return Err(fail(self, 1, "start", wrong));
        }
        for step in &path.steps {
            if until_line.is_some_and(|until| step.line > until) {
                return Ok(());
            }
            if let Err(wrong) = self.run_step(step) {
                return Err(fail(self, step.line, &step.text, wrong));
            }
        }
        if !path.ends_as_is && until_line.is_none() {
            (self.tell)(Progress::End);
            let last = path.steps.last().map_or(1, |step| step.line);
            if let Err(wrong) = self.end() {
                return Err(fail(self, last + 1, "the implicit end", wrong));
            }
        }
        Ok(())
    }

    // --- observing ---

    /// Observes all nodes, and checks what must always hold.
    fn observe(&mut self) -> Stepped {
        interrupt::check()?;
        let events = self.backend.take_events()?;
        let views = self.backend.views()?;
        for event in with_processes(events, &self.views, &views, self.backend.elapsed()) {
            (self.tell)(Progress::Event(event.clone()));
            self.events.push(event);
        }
        for view in &views {
            let before = self.views.iter().find(|before| before.node == view.node);
            if before != Some(view) {
                self.checker.observe(view);
            }
        }
        self.nodes = views.iter().map(|view| view.node).collect();
        self.views = views;
        self.hear_clients()?;
        self.hear_operator()?;
        for broken in &self.checker.violations()[self.broken_told..] {
            (self.tell)(Progress::Broken(broken.clone()));
        }
        self.broken_told = self.checker.violations().len();
        for watch in &self.watches {
            let judged = self.scene(|scene| scene.judge(&watch.pred));
            let broken = match (judged, watch.wanted) {
                (Err(found), true) => Some(found),
                (Ok(()), false) => Some("it came true".to_owned()),
                (Ok(()), true) | (Err(_), false) => None,
            };
            if let Some(found) = broken {
                return Err(format!("line {}: {}: {found}", watch.line, watch.text).into());
            }
        }
        Ok(())
    }

    fn scene<T>(&self, look: impl FnOnce(&Scene<'_>) -> T) -> T {
        // A name can stand for several requests. It is ok, or committed, only if all of them are.
        let request = |positions: &Vec<usize>| {
            let of = positions.iter().map(|at| &self.requests[*at]);
            let state = of.clone().map(|request| request.state);
            let worst = |a: ClientState, b: ClientState| if a == ClientState::Ok { b } else { a };
            let state = state.reduce(worst).unwrap_or(ClientState::Waiting);
            let fate = of.map(|request| self.fate(request));
            let worst = |a: Fate, b: Fate| match (a, b) {
                (Fate::Lost, _) | (_, Fate::Lost) => Fate::Lost,
                (Fate::Pending, _) | (_, Fate::Pending) => Fate::Pending,
                (Fate::Committed, Fate::Committed) => Fate::Committed,
            };
            (state, fate.reduce(worst).unwrap_or(Fate::Pending))
        };
        let requests = self.named.iter().map(|(name, at)| (name.clone(), request(at))).collect();
        let read = |at: &usize| (self.reads[*at].state, self.reads[*at].values.clone());
        let reads = self.named_reads.iter().map(|(name, at)| (name.clone(), read(at))).collect();
        look(&Scene {
            views: &self.views,
            variables: &self.variables,
            violations: self.checker.violations(),
            requests: &requests,
            reads: &reads,
        })
    }

    fn fate(&self, request: &Request) -> Fate {
        if request.ids.iter().any(|id| self.checker.is_committed(*id)) {
            Fate::Committed
        } else if request.ids.iter().any(|id| self.checker.is_pending(*id)) {
            Fate::Pending
        } else {
            Fate::Lost
        }
    }

    // --- waiting ---

    /// Lets time pass until something may have changed, and observes it.
    fn wait_a_little(&mut self, at_most: Duration) -> Stepped {
        let mut left = at_most;
        if let Some(end) = self.interrupt_at {
            left = left.min(end.saturating_sub(self.backend.elapsed()));
            if left.is_zero() {
                return Err(Wrong::Interrupted);
            }
        }
        self.backend.wait_a_little(left)?;
        self.observe()
    }

    /// Lets time pass, and observes everything that happens meanwhile.
    fn pass(&mut self, duration: Duration) -> Stepped {
        let end = self.backend.elapsed() + duration;
        loop {
            let left = end.saturating_sub(self.backend.elapsed());
            if left.is_zero() {
                return self.observe();
            }
            self.wait_a_little(left)?;
        }
    }

    /// Waits until `test` succeeds. If that takes longer than `limit`, the last result of `test` is
    /// the error.
    fn wait_for<T>(
        &mut self,
        limit: Duration,
        mut test: impl FnMut(&mut Self) -> Stepped<Result<T, String>>,
    ) -> Stepped<T> {
        let end = self.backend.elapsed() + limit;
        loop {
            match test(self)? {
                Ok(value) => return Ok(value),
                Err(found) if self.backend.elapsed() >= end => return Err(found.into()),
                Err(_) => {}
            }
            let left = end.saturating_sub(self.backend.elapsed());
            self.wait_a_little(left.min(self.backend.heartbeat()))?;
        }
    }

    /// Waits until nothing changes for a few heartbeats.
    fn settle(&mut self) -> Stepped {
        let end = self.backend.elapsed() + LIMIT;
        let mut resting = 0;
        let mut before = self.state();
        while resting < RESTING_HEARTBEATS {
            self.pass(self.backend.heartbeat())?;
            let now = self.state();
            resting = if now == before { resting + 1 } else { 0 };
            before = now;
            if self.backend.elapsed() > end {
                return Err(format!("it does not come to rest within {LIMIT:?}").into());
            }
        }
        Ok(())
    }

    /// Returns the values that do not change while a cluster is at rest.
    fn state(&self) -> (Vec<NodeState>, usize) {
        let node = |view: &NodeView| {
            let last_term = view.log.last().map_or(0, |entry| entry.term);
            (view.node, view.up, view.role, view.term, view.commit, view.last(), last_term)
        };
        // A request without an answer does not keep the cluster from being at rest.
        let answered = self.requests.iter().filter(|request| request.ticket.is_none()).count();
        (self.views.iter().map(node).collect(), answered)
    }

    // --- acting ---

    fn node(&self, node: &NodeRef) -> Stepped<NodeId> {
        Ok(self.scene(|scene| scene.node(node))?)
    }

    fn nodes(&self, nodes: &NodeRefs) -> Stepped<Vec<NodeId>> {
        match nodes {
            NodeRefs::All => Ok(self.nodes.clone()),
            NodeRefs::Some(_) => Ok(self.scene(|scene| scene.nodes(nodes))?),
        }
    }

    fn each(&mut self, nodes: &NodeRefs, mut act: impl FnMut(&mut B, NodeId) -> Done) -> Stepped {
        for node in self.nodes(nodes)? {
            act(&mut self.backend, node)?;
        }
        self.observe()
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.views.iter().any(|view| view.node == node && view.up)
    }

    fn must_be(&self, node: NodeId, up: bool) -> Stepped {
        match (self.is_up(node), up) {
            (true, false) => Err(format!("{node} runs: crash {node} first").into()),
            (false, true) => Err(format!("{node} is down: restart {node} first").into()),
            (true, true) | (false, false) => Ok(()),
        }
    }

    fn link(&self, link: &Link) -> Stepped<(NodeId, NodeId)> {
        let (from, to) = (self.node(&link.from)?, self.node(&link.to)?);
        if from == to {
            return Err(format!("{from} does not send to itself").into());
        }
        Ok((from, to))
    }

    fn change_gate(&mut self, link: &Link, change: impl FnOnce(NodeId) -> GateChange) -> Stepped {
        let (from, to) = self.link(link)?;
        Ok(self.backend.gate(from, change(to))?)
    }

    fn run_step(&mut self, step: &Step) -> Stepped {
        (self.tell)(Progress::Step { line: step.line, text: step.text.clone() });
        self.act(step)
    }

    fn act(&mut self, step: &Step) -> Stepped {
        match &step.kind {
            StepKind::Submit { values, via, name, nowait, expect } => {
                self.submit(values, via.as_ref(), name.as_deref(), *nowait, expect)
            }
            StepKind::Retry { name, via, nowait, expect } => {
                self.retry(name, via.as_ref(), *nowait, expect)
            }
            StepKind::Read { via, name, stale, nowait, expect } => {
                self.read(via.as_ref(), name.as_deref(), *stale, *nowait, expect)
            }
            StepKind::Trim { keep, nowait, expect } => self.trim(*keep, *nowait, expect),
            StepKind::Member { change, node, nowait, expect } => {
                self.change_member(*change, node, *nowait, expect)
            }
            StepKind::Crash(nodes) => {
                let nodes = &self.processes(nodes);
                for node in self.nodes(nodes)? {
                    self.must_be(node, true)?;
                }
                self.each(nodes, Backend::crash)
            }
            StepKind::Restart(nodes) => {
                let nodes = &self.processes(nodes);
                for node in self.nodes(nodes)? {
                    self.must_be(node, false)?;
                }
                self.each(nodes, Backend::restart)?;
                for node in self.nodes(nodes)? {
                    // A new process does not know which timers the script has stopped.
                    let frozen = self.frozen.contains(&node);
                    self.backend.freeze(node, frozen)?;
                }
                self.observe()
            }
            StepKind::Pause(nodes) => self.each(&self.processes(nodes), Backend::pause),
            StepKind::Resume(nodes) => self.each(&self.processes(nodes), Backend::resume),
            StepKind::Wipe { nodes, what } => {
                self.each(nodes, |backend, node| backend.wipe(node, *what))
            }
            StepKind::Tear { node, count } => {
                let node = self.node(node)?;
                Ok(self.backend.tear(node, *count)?)
            }
            StepKind::SetHeartbeat { node, interval, until_stepdown } => {
                let node = self.node(node)?;
                self.must_be(node, true)?;
                self.backend.set_heartbeat(node, *interval, *until_stepdown)?;
                self.observe()
            }
            StepKind::SetDisk { node, disk } => {
                let node = self.node(node)?;
                Ok(self.backend.set_disk(node, *disk)?)
            }
            StepKind::JumpClock { node, by, backward } => {
                let node = self.node(node)?;
                let ms = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
                Ok(self.backend.jump_clock(node, if *backward { -ms } else { ms })?)
            }
            StepKind::Cut { from, to, one_way } => self.cut(from, to, *one_way),
            StepKind::Isolate(node) => {
                let node = self.node(node)?;
                let others = self.nodes.iter().copied().filter(|other| *other != node);
                let others = others.map(NodeRef::Node).collect();
                self.cut(&NodeRefs::Some(vec![NodeRef::Node(node)]), &NodeRefs::Some(others), false)
            }
            StepKind::Reset { one, other } => self.reset(one, other),
            StepKind::Heal => {
                self.each(&NodeRefs::All, |backend, node| backend.gate(node, GateChange::Heal))
            }
            StepKind::Delay { link, by } => {
                let by = self.backend.scale(*by);
                self.change_gate(link, |to| GateChange::Delay(to, by))
            }
            StepKind::Drop { link, kind, count } => {
                self.change_gate(link, |to| GateChange::Lose(to, *kind, *count))
            }
            StepKind::Duplicate { link, kind, count } => {
                self.change_gate(link, |to| GateChange::Double(to, *kind, *count))
            }
            StepKind::Hold { link, kind } => {
                self.change_gate(link, |to| GateChange::Hold(to, *kind))
            }
            StepKind::ListHeld => {
                for held in self.backend.held()? {
                    (self.tell)(Progress::Told(format!("#{} {}", held.number, held.text)));
                }
                Ok(())
            }
            StepKind::Deliver(selector) => self.by_hand(selector, GateChange::Deliver),
            StepKind::Discard(selector) => self.by_hand(selector, GateChange::Discard),
            StepKind::Release(None) => self.each(&NodeRefs::All, |backend, node| {
                backend.gate(node, GateChange::Release(None))
            }),
            StepKind::Release(Some(link)) => {
                self.change_gate(link, |to| GateChange::Release(Some(to)))
            }
            StepKind::Elect { node, win } => self.elect(node, *win),
            StepKind::Transfer(to) => {
                let to = to.as_ref().map(|node| self.node(node)).transpose()?;
                let leader = self.node(&NodeRef::Leader)?;
                self.backend.transfer(leader, to)?;
                self.observe()
            }
            StepKind::Run(duration) => self.pass(self.backend.scale(*duration)),
            StepKind::First { time, step } => self.begin(*time, step),
            StepKind::Settle => self.settle(),
            StepKind::Wait { pred, within } => {
                let within = self.backend.scale(*within).max(self.backend.patience());
                self.wait_for(within, |runner| Ok(runner.scene(|scene| scene.judge(pred))))
            }
            StepKind::Freeze(nodes) => self.freeze(nodes, true),
            StepKind::Thaw(nodes) => self.freeze(nodes, false),
            StepKind::Expect { pred, at_once } => {
                self.expect(*at_once, |runner| runner.scene(|scene| scene.judge(pred)))
            }
            StepKind::ExpectCount { events, since, cmp, count } => self.expect(false, |runner| {
                let from = runner.since(since.as_deref());
                let found = runner.scene(|scene| scene.count(events, &runner.events[from..]));
                let holds = compare(*cmp, found, *count);
                if holds { Ok(()) } else { Err(format!("count = {found}")) }
            }),
            StepKind::ExpectTrace { since, events } => self.expect(false, |runner| {
                let from = runner.since(since.as_deref());
                let mut rest = runner.events[from..].iter();
                for (line, pattern) in events {
                    let found =
                        runner.scene(|scene| rest.any(|event| scene.matches(pattern, event)));
                    if !found {
                        let kind = &pattern.kind;
                        return Err(format!(
                            "the {kind} of line {line} did not happen in this order"
                        ));
                    }
                }
                Ok(())
            }),
            StepKind::Always { pred, until } => self.watch(step, pred, true, until),
            StepKind::Never { pred, until } => self.watch(step, pred, false, until),
            StepKind::Let { name, node } => {
                let node = self.node(node)?;
                self.variables.insert(name.clone(), node);
                Ok(())
            }
            StepKind::Mark(name) => {
                self.observe()?;
                if !self.backend.patience().is_zero() {
                    // On real processes, an event that came after the last look at another node is
                    // still held back. The next observation returns it.
                    self.observe()?;
                }
                self.marks.insert(name.clone(), self.events.len());
                self.watches.retain(|watch| watch.until != *name);
                Ok(())
            }
            // `paths` has replaced a fork by the steps of its branches. A shell has no forks.
            StepKind::Fork(_) => Ok(()),
            StepKind::Say(text) => {
                (self.tell)(Progress::Say(text.clone()));
                Ok(())
            }
            StepKind::Ask { question, options, answer } => {
                (self.tell)(Progress::Ask {
                    question: question.clone(),
                    options: options.clone(),
                    answer: answer.clone(),
                });
                Ok(())
            }
            StepKind::Mutant { mutant, on } => {
                if *mutant == Mutant::ChangesAtOnce && self.rules.changes_at_once && !on {
                    self.must_have_one_change_at_most()?;
                }
                match mutant {
                    Mutant::StaleReads => self.stale_reads = *on,
                    Mutant::NoRequestIds => self.no_request_ids = *on,
                    Mutant::CommitOldTerms
                    | Mutant::TruncateAlways
                    | Mutant::IgnoreLogInVotes
                    | Mutant::SpeakBeforeDurable
                    | Mutant::NoPreVote
                    | Mutant::ChangesAtOnce
                    | Mutant::ChangeBeforeOwnCommit
                    | Mutant::NoCheckQuorum => switch(&mut self.rules, *mutant, *on),
                }
                Ok(self.backend.set_rules(self.rules)?)
            }
        }
    }

    /// Runs a step, but interrupts it after some time. Its clients keep waiting.
    fn begin(&mut self, time: Duration, step: &Step) -> Stepped {
        self.interrupt_at = Some(self.backend.elapsed() + self.backend.scale(time));
        let result = self.act(step);
        self.interrupt_at = None;
        self.requests.iter_mut().for_each(|request| request.awaited = false);
        self.reads.iter_mut().for_each(|read| read.awaited = false);
        match result {
            Err(Wrong::Interrupted) => self.observe(),
            other => other,
        }
    }

    fn freeze(&mut self, nodes: &NodeRefs, frozen: bool) -> Stepped {
        // `all` also holds for the nodes that are added later.
        let later = (1..=MOST_NODES).filter_map(NodeId::new).filter(|_| *nodes == NodeRefs::All);
        for node in self.nodes(nodes)?.into_iter().chain(later) {
            if frozen {
                self.frozen.insert(node);
            } else {
                self.frozen.remove(&node);
            }
        }
        self.each(nodes, |backend, node| backend.freeze(node, frozen))
    }

    fn since(&self, mark: Option<&str>) -> usize {
        mark.and_then(|mark| self.marks.get(mark)).copied().unwrap_or(0)
    }

    fn watch(&mut self, step: &Step, pred: &Pred, wanted: bool, until: &str) -> Stepped {
        self.checked += 1;
        self.watches.push(Watch {
            line: step.line,
            text: step.text.clone(),
            pred: pred.clone(),
            wanted,
            until: until.to_owned(),
        });
        self.observe()
    }

    /// Checks an expectation. On real processes it has some time to come true, and must then stay
    /// true.
    fn expect(
        &mut self,
        at_once: bool,
        mut judge: impl FnMut(&Self) -> Result<(), String>,
    ) -> Stepped {
        self.observe()?;
        self.checked += 1;
        let patience = if at_once { Duration::ZERO } else { self.backend.patience() };
        self.wait_for(patience, |runner| Ok(judge(runner)))?;
        if !patience.is_zero() {
            self.pass(self.backend.heartbeat() * 2)?;
            judge(self)?;
        }
        Ok(())
    }

    fn cut(&mut self, from: &NodeRefs, to: &NodeRefs, one_way: bool) -> Stepped {
        let (from, to) = (self.nodes(from)?, self.nodes(to)?);
        for a in &from {
            for b in to.iter().filter(|b| *b != a) {
                self.backend.gate(*a, GateChange::Cut(*b))?;
                if !one_way {
                    self.backend.gate(*b, GateChange::Cut(*a))?;
                }
            }
        }
        self.observe()
    }

    fn reset(&mut self, one: &NodeRefs, other: &NodeRefs) -> Stepped {
        let (one, other) = (self.nodes(one)?, self.nodes(other)?);
        for a in &one {
            for b in other.iter().filter(|b| *b != a) {
                self.backend.reset(*a, *b)?;
            }
        }
        self.observe()
    }

    fn by_hand(
        &mut self,
        selector: &Selector,
        change: impl Fn(BTreeSet<u64>) -> GateChange,
    ) -> Stepped {
        let from = selector.from.as_ref().map(|node| self.node(node)).transpose()?;
        let to = selector.to.as_ref().map(|node| self.node(node)).transpose()?;
        let fits = |held: &HeldView| {
            selector.number.is_none_or(|number| number == held.number)
                && selector.kind.is_none_or(|kind| kind == held.kind)
                && from.is_none_or(|from| from == held.from)
                && to.is_none_or(|to| to == held.to)
        };
        // On real processes a message may take a moment to reach the gate.
        let found = self.wait_for(self.backend.patience(), |runner| {
            let held: Vec<HeldView> = runner.backend.held()?.into_iter().filter(fits).collect();
            if held.is_empty() {
                return Ok(Err("no such message is held".to_owned()));
            }
            Ok(Ok(held))
        })?;
        let count = selector.at_most.map_or(found.len(), |(_, count)| {
            usize::try_from(count).unwrap_or(usize::MAX).min(found.len())
        });
        let chosen = match selector.at_most {
            Some((End::Last, _)) => &found[found.len() - count..],
            Some((End::First, _)) | None => &found[..count],
        };
        let mut by_sender: BTreeMap<NodeId, BTreeSet<u64>> = BTreeMap::new();
        for held in chosen {
            by_sender.entry(held.from).or_default().insert(held.number);
        }
        for (sender, numbers) in by_sender {
            self.backend.gate(sender, change(numbers))?;
        }
        self.observe()
    }

    fn elect(&mut self, node: &NodeRef, win: bool) -> Stepped {
        let node = self.node(node)?;
        self.must_be(node, true)?;
        if !win {
            self.backend.campaign(node)?;
            return self.observe();
        }
        let leads = |runner: &Self| {
            let pred = Pred::Leader { negated: false, node: Some(NodeRef::Node(node)), term: None };
            runner.scene(|scene| scene.judge(&pred))
        };
        let mut found = String::new();
        for _ in 0..ELECTIONS {
            self.backend.campaign(node)?;
            self.observe()?;
            let patience = self.backend.heartbeat() * 4;
            match self.wait_for(patience, |runner| Ok(leads(runner))) {
                Ok(()) => return Ok(()),
                Err(Wrong::Found(text)) => found = text,
                Err(error) => return Err(error),
            }
        }
        Err(format!("{node} did not win within {ELECTIONS} elections: {found}").into())
    }

    // --- the implicit end ---

    /// Ends all faults. Then all members must agree, and no acknowledged value may be missing.
    fn end(&mut self) -> Stepped {
        self.watches.clear();
        for node in self.nodes.clone() {
            if self.views.iter().any(|view| view.node == node && view.paused) {
                self.backend.resume(node)?;
            }
            self.backend.set_disk(node, crate::ast::DiskState::Ok)?;
            if !self.is_up(node) {
                // A node that knows of its removal does not start. One that does not may be needed.
                let started = self.backend.restart(node);
                if self.is_member(node) {
                    started?;
                }
            }
            self.observe()?;
            self.backend.gate(node, GateChange::Heal)?;
            self.backend.gate(node, GateChange::Release(None))?;
            self.backend.freeze(node, false)?;
        }
        self.timers = Timers::Auto;
        self.observe()?;
        // A real disk may stall and cause an election. In the Raft of the paper, the next leader
        // then needs a value of its own before it commits anything.
        let term = |runner: &Self| runner.views.iter().map(|view| view.term).max();
        for attempt in 1..=ELECTIONS {
            let before = term(self);
            match self.commit_everything() {
                Ok(()) => break,
                Err(Wrong::Found(_)) if attempt < ELECTIONS && term(self) > before => {}
                Err(wrong) => return Err(wrong),
            }
        }
        self.checker.check_end();
        self.checked += 2;
        Ok(self.scene(|scene| scene.judge(&Pred::InvariantsOk))?)
    }

    /// Submits a last value. All members must then have the same log, and know that it is committed.
    fn commit_everything(&mut self) -> Stepped {
        let leader = Pred::Leader { negated: true, node: None, term: None };
        let someone_leads = |runner: &mut Self| Ok(runner.scene(|scene| scene.judge(&leader)));
        self.wait_for(LIMIT, someone_leads)?;
        // A node whose term grew while it was cut off can still depose the leader.
        self.settle()?;
        self.wait_for(LIMIT, someone_leads)?;
        self.submit(&["end".to_owned()], None, None, false, &[Outcome::Ok])?;
        self.settle()?;
        let agree = Pred::LogsEqual(NodeRefs::All);
        let same = |runner: &Self| runner.scene(|scene| scene.judge(&agree));
        self.wait_for(LIMIT, |runner| Ok(same(runner)))?;
        self.wait_for(self.backend.patience(), |runner| {
            let mut members = runner.views.iter().filter(|view| runner.is_member(view.node));
            let last = members.clone().map(NodeView::last).max().unwrap_or(0);
            let all = members.all(|view| view.up && view.commit == last);
            Ok(if all {
                Ok(())
            } else {
                Err("not all nodes know everything to be committed".to_owned())
            })
        })
    }
}
