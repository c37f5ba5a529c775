//! Records a run. The runner reports the steps of the script and the events. A simulated cluster also
//! reports every change of its state and every message. Both write to the same recorder, so that the
//! items are in the order in which they happened.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use tercet_raft::NodeId;
use tercet_replica::report::{
    Micros, ReportedEvent, ReportedMessage, ReportedState, SlotNumber, micros,
};

use super::item::{Item, state_of};
use crate::ast::ClientState;
use crate::backend::{Done, LabEvent, NodeView, ViewEntry, WorldError};
use crate::runner::{Failure, Progress, process_event};

/// The largest number of items of a trace. A longer run is a typing error, such as `run 30h`, and
/// would fill the memory of a browser.
const ITEMS_MAX: usize = 100_000;

/// A recorder that a simulated cluster and its runner share.
pub type SharedRecorder = Rc<RefCell<Recorder>>;

/// The state of a simulated cluster after an event.
#[allow(missing_debug_implementations, reason = "it holds a function")]
pub struct Moment<'a> {
    /// The time since the beginning of the run.
    pub at: std::time::Duration,
    /// The states of the nodes.
    pub views: &'a BTreeMap<NodeId, NodeView>,
    /// The cut links, as sender and receiver.
    pub cut: Vec<(SlotNumber, SlotNumber)>,
    /// The events since the last moment.
    pub events: &'a [LabEvent],
    /// The number of messages in the run so far.
    pub sent: usize,
    /// Returns one of them, counted from 0, with its present fate.
    pub message: &'a dyn Fn(usize) -> ReportedMessage,
}

/// The place in a recorded run at which a node got an input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InputPlace {
    /// The number of items before it; see [`Recorder::item_count`].
    pub items_before: usize,
    /// The time since the beginning of the run.
    pub at: std::time::Duration,
    /// The kind of the input, as [`Item::Fault`] has it.
    pub kind: &'static str,
    /// If the input is a message: its number in the run, from 0.
    pub message: Option<usize>,
}

/// The items of a run so far.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    items: Vec<Item>,
    /// The line of the script's fork, if it has one.
    fork: Option<usize>,
    now: Micros,
    /// The last recorded state of each node, with what it was made from.
    shown: BTreeMap<NodeId, (ReportedState, NodeView)>,
    cut: Vec<(SlotNumber, SlotNumber)>,
    /// The number of messages that have an item.
    flights: usize,
    /// The messages whose fate can still change: the positions of their items and their flights.
    open: Vec<(usize, usize)>,
    /// Whether the present branch has its [`Item::End`].
    ended: bool,
}

impl Recorder {
    pub(crate) fn new(fork: Option<usize>) -> Self {
        Self { fork, ended: true, ..Self::default() }
    }

    /// Returns all items. `failures` are those that the runner reported.
    pub fn finish(mut self, failures: &[Failure]) -> Vec<Item> {
        self.end_branch();
        for failure in failures {
            self.fail(failure);
        }
        self.items
    }

    /// Adds a failure to the step that failed: the last one of its branch. Adds the states of the
    /// nodes, too, if the cluster did not report them.
    fn fail(&mut self, failure: &Failure) {
        let is_begin =
            |item: &Item| matches!(item, Item::Branch { name, .. } if *name == failure.branch);
        let begin = self.items.iter().position(is_begin).map_or(0, |begin| begin + 1);
        let is_branch = |item: &Item| matches!(item, Item::Branch { .. });
        let end = self.items[begin..].iter().position(is_branch);
        let end = end.map_or(self.items.len(), |end| begin + end);
        let is_step = |item: &Item| matches!(item, Item::Step { .. });
        if !self.items[begin..end].iter().any(is_step) {
            // The nodes failed at their start.
            let text = failure.step.clone();
            let start = Item::Step { at: 0, line: None, text, ok: true, found: None };
            self.items.insert(begin, start);
            return self.fail(failure);
        }
        let branch = &mut self.items[begin..end];
        let last = branch.iter_mut().rfind(|item| is_step(item));
        if let Some(Item::Step { ok, found, .. }) = last {
            *ok = false;
            *found = Some(failure.found.clone());
        }
        if !branch.iter().any(|item| matches!(item, Item::State(_))) {
            let at = failure.events.last().map_or(0, |event| micros(event.at));
            let states = failure.views.iter().filter(|view| view.known).map(|view| {
                let log = view.entries().map(|(index, entry)| entry.reported(index));
                let log = Some(log.collect());
                Item::State(ReportedState { from: Some(view.base + 1), log, ..state_of(at, view) })
            });
            let states: Vec<Item> = states.collect();
            self.items.splice(end..end, states);
        }
    }

    fn end_branch(&mut self) {
        if !std::mem::replace(&mut self.ended, true) {
            self.items.push(Item::End { at: self.now });
        }
    }

    /// Lets a run end that is too long to be looked at.
    ///
    /// # Errors
    /// The run is too long.
    pub fn check_length(&self) -> Done {
        if self.items.len() < ITEMS_MAX {
            return Ok(());
        }
        Err(WorldError(format!("the trace is too long: it ends after {ITEMS_MAX} items")))
    }

    // --- what the cluster reports ---

    /// Returns the number of items so far.
    pub const fn item_count(&self) -> usize {
        self.items.len()
    }

    /// Marks the input to which a node has answered against a rule. That ends the branch.
    pub fn blame(&mut self, node: NodeId, place: InputPlace) {
        let InputPlace { items_before, at, kind, message } = place;
        let input = kind.to_owned();
        let fault = Item::Fault { at: micros(at), node: node.slot(), input, message };
        self.now = self.now.max(micros(at));
        self.items.insert(items_before, fault);
        for (item, _) in self.open.iter_mut().filter(|(item, _)| *item >= items_before) {
            *item += 1;
        }
    }

    /// Records what changed since the last moment: first states, then events, then messages.
    pub fn look(&mut self, moment: &Moment<'_>) {
        self.now = micros(moment.at);
        if moment.cut != self.cut {
            self.cut.clone_from(&moment.cut);
            self.items.push(Item::Link { at: self.now, cut: moment.cut.clone() });
        }
        let events = self.items.len();
        for view in moment.views.values() {
            self.note_state(view);
        }
        // Events of processes follow the states that show them.
        let states = self.items.split_off(events);
        let (states, processes): (Vec<Item>, Vec<Item>) =
            states.into_iter().partition(|item| matches!(item, Item::State(_)));
        self.items.extend(states);
        self.items.extend(processes);
        self.items.extend(moment.events.iter().map(|event| Item::Event(event.into())));
        self.note_messages(moment);
    }

    fn note_state(&mut self, view: &NodeView) {
        let mut state = state_of(self.now, view);
        let before = self.shown.get(&view.node);
        // A trim alone changes no entry.
        let is_same = before.is_none_or(|(_, before)| {
            before.last() == view.last()
                && view.log.is_empty() == before.log.is_empty()
                && before.log.ends_with(&view.log)
        });
        if let Some((before, _)) = before
            && is_same
            && state == (ReportedState { at: self.now, from: None, log: None, ..before.clone() })
        {
            return;
        }
        if !is_same || before.is_none() {
            let is_old = |(index, entry): &(u64, &ViewEntry)| {
                before.is_some_and(|(_, before)| before.at(*index) == Some(entry))
            };
            let entries: Vec<(u64, &ViewEntry)> = view.entries().skip_while(is_old).collect();
            state.from = Some(view.last() + 1 - entries.len() as u64);
            let entries = entries.into_iter().map(|(index, entry)| entry.reported(index));
            state.log = Some(entries.collect());
        }
        let was = before.map(|(before, _)| (before.up, before.paused));
        if let Some(event) = was.and_then(|was| process_event(was, view)) {
            self.items
                .push(Item::Event(ReportedEvent { at: self.now, ..ReportedEvent::from(&event) }));
        }
        self.items.push(Item::State(state.clone()));
        self.shown.insert(view.node, (state, view.clone()));
    }

    fn note_messages(&mut self, moment: &Moment<'_>) {
        for place in self.flights..moment.sent {
            self.open.push((self.items.len(), place));
            self.items.push(Item::Message((moment.message)(place)));
        }
        self.flights = moment.sent;
        let (items, now) = (&mut self.items, self.now);
        self.open.retain(|(item, flight)| {
            let message = (moment.message)(*flight);
            let is_final = message.lost.is_some() || message.arrives.is_some_and(|at| at < now);
            items[*item] = Item::Message(message);
            !is_final
        });
    }

    // --- what the runner reports ---

    /// Records a report of a runner.
    pub fn note(&mut self, progress: &Progress) {
        let at = self.now;
        let item = match progress {
            Progress::Begin { branch, nodes } => {
                self.end_branch();
                *self = Self {
                    items: std::mem::take(&mut self.items),
                    fork: self.fork,
                    ..Self::default()
                };
                Item::Branch { name: branch.clone(), nodes: *nodes, forks_at: None }
            }
            Progress::Step { line, text } => {
                if self.fork.is_some_and(|fork| *line > fork) {
                    self.note_fork();
                }
                Item::Step { at, line: Some(*line), text: text.clone(), ok: true, found: None }
            }
            Progress::Event(event) => {
                if !self.shown.is_empty() && event.kind != LabEvent::WIPED {
                    // The cluster has reported it already.
                    return;
                }
                self.now = self.now.max(micros(event.at));
                Item::Event(event.into())
            }
            Progress::Say(text) => Item::Say { at, text: text.clone() },
            Progress::Ask { question, options, answer, because } => Item::Ask {
                at,
                question: question.clone(),
                options: options.clone(),
                answer: answer.clone(),
                because: because.clone(),
            },
            Progress::Answered { value, state, text } => Item::Answer {
                at,
                value: Some(value.clone()),
                values: None,
                state: word(*state).to_owned(),
                text: text.clone(),
            },
            Progress::Read { state, values, text } => Item::Answer {
                at,
                value: None,
                values: Some(values.clone()),
                state: word(*state).to_owned(),
                text: text.clone(),
            },
            Progress::Told(text) | Progress::Remark(text) => Item::Told { at, text: text.clone() },
            Progress::Broken(violation) => Item::Broken {
                at,
                invariant: violation.invariant.to_string(),
                text: violation.facts.clone(),
                cells: self.contradiction(),
            },
            Progress::End => {
                self.end_branch();
                let text = "end".to_owned();
                Item::Step { at, line: None, text, ok: true, found: None }
            }
        };
        self.items.push(item);
    }

    /// Records that the steps of a branch begin, behind those of the trunk.
    fn note_fork(&mut self) {
        let now = self.now;
        let begin = self.items.iter_mut().rfind(|item| matches!(item, Item::Branch { .. }));
        if let Some(Item::Branch { forks_at, .. }) = begin {
            forks_at.get_or_insert(now);
        }
    }

    /// Finds the first committed entry that another node has not, or has otherwise, though it leads
    /// or knows a commit at that index, too.
    fn contradiction(&self) -> Vec<(SlotNumber, u64)> {
        let nodes: Vec<&(ReportedState, NodeView)> = self.shown.values().collect();
        let last = nodes.iter().map(|(state, _)| state.commit).max().unwrap_or(0);
        for index in 1..=last {
            let committed = nodes.iter().find(|(state, _)| state.commit >= index);
            let Some((owner, view)) = committed else { continue };
            let differs = |(state, other): &&&(ReportedState, NodeView)| {
                let must_have = state.commit >= index || (state.up && state.role == "leader");
                let is_kept = index > view.base.max(other.base);
                must_have
                    && is_kept
                    && state.term >= owner.term
                    && other.at(index) != view.at(index)
            };
            if let Some((other, _)) = nodes.iter().find(differs) {
                return vec![(owner.node, index), (other.node, index)];
            }
        }
        Vec::new()
    }
}

const fn word(state: ClientState) -> &'static str {
    crate::judge::client_word(state)
}
