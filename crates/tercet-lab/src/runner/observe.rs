//! Observes the cluster after each change, and checks what must always hold.

use std::time::Duration;

use super::{DynRunner, Progress, Request, Stepped};
use crate::ast::{ClientState, Fate};
use crate::backend::{LabEvent, NodeView};
use crate::interrupt;
use crate::judge::Scene;

impl DynRunner<'_, '_> {
    /// Observes all nodes, and checks what must always hold.
    pub(super) fn observe(&mut self) -> Stepped {
        loop {
            self.observe_once()?;
            if !self.serve_background()? {
                return Ok(());
            }
        }
    }

    fn observe_once(&mut self) -> Stepped {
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
        self.check_watches()
    }

    /// Calls `look` with everything that a predicate can refer to.
    pub(super) fn scene<T>(&self, look: impl FnOnce(&Scene<'_>) -> T) -> T {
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
}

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
