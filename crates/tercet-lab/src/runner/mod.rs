//! Runs a script on a backend. It executes the steps in order, and checks after each change what
//! must always hold. A failure names the line, what was expected, and what was found.
//!
//! This file has the runner's state and its public interface. `script` runs whole scripts, and
//! `steps` passes each step to the file that executes it.

mod background;
mod clients;
mod end;
mod expect;
mod links;
mod members;
mod nodes;
mod observe;
mod report;
mod script;
mod steps;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_raft::{NodeId, Rules, Violation};

use crate::ast::{MOST_NODES, Mutant, Script, Step, Timers};
use crate::backend::{Backend, Done, HeldView, LabEvent, NodeView, Ticket, WorldError};
use crate::checker::Checker;
use crate::setup::rules_of;
use clients::{ReadRequest, Request};
use expect::Watch;

pub(crate) use observe::process_event;
pub use report::{Failure, Progress, Report};
pub use script::{Path, paths, run};

/// The longest time to wait for a leader, for an answer, or for a cluster to come to rest.
const LIMIT: Duration = Duration::from_secs(10);
/// The number of elections that `elect … win` tries.
const ELECTIONS: u32 = 5;

/// An executor of steps on a cluster, for a script or for a shell.
pub struct Runner<'a, B: ?Sized> {
    nodes: Vec<NodeId>,
    rules: Rules,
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
    background: Vec<background::Client>,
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
    /// The last field, because only then does a reference coerce to a [`DynRunner`].
    backend: B,
}

/// A runner on any backend. All work is done on this type, so that it is compiled once, and not for
/// each backend in each crate that uses one.
type DynRunner<'a, 'b> = Runner<'a, dyn Backend + 'b>;

impl<'a, B: Backend> Runner<'a, B> {
    /// Creates a runner on a cluster that was created for this script.
    pub fn new(script: &Script, backend: B, tell: impl FnMut(Progress) + 'a) -> Self {
        let header = &script.header;
        let has = |mutant| header.mutants.contains(&mutant);
        Self {
            backend,
            nodes: (1..=header.nodes).map(|slot| NodeId::new(slot).expect("1 to 7")).collect(),
            rules: rules_of(header),
            stale_reads: has(Mutant::StaleReads),
            no_request_ids: has(Mutant::NoRequestIds),
            checker: Checker::default(),
            broken_told: 0,
            views: Vec::new(),
            events: Vec::new(),
            marks: BTreeMap::new(),
            variables: BTreeMap::new(),
            requests: Vec::new(),
            background: Vec::new(),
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
}

impl<B: std::fmt::Debug> std::fmt::Debug for Runner<'_, B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").field("backend", &self.backend).finish_non_exhaustive()
    }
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
        DynRunner::run_step(self, step).map_err(StepError::text)?;
        Lab::observe(self)
    }

    fn observe(&mut self) -> Result<(), String> {
        DynRunner::observe(self).map_err(StepError::text)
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

/// The reason why a step failed.
enum StepError {
    /// An expectation is false. The text says what was found.
    Found(String),
    /// The backend could not execute the action.
    World(WorldError),
    /// The time of a `first … of` has passed.
    Interrupted,
}

impl From<WorldError> for StepError {
    fn from(error: WorldError) -> Self {
        Self::World(error)
    }
}

impl From<String> for StepError {
    fn from(found: String) -> Self {
        Self::Found(found)
    }
}

impl StepError {
    fn text(self) -> String {
        match self {
            Self::Found(found) => found,
            Self::World(error) => error.0,
            Self::Interrupted => "its time has passed".to_owned(),
        }
    }
}

type Stepped<T = ()> = Result<T, StepError>;
