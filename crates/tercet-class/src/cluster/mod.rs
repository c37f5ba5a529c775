//! A simulated cluster whose nodes are processes of a student's program.
//!
//! It owns the clock, the timers and the disks, and asks one node at a time. Each answer goes to the
//! referee before it has an effect on other nodes. The first broken rule that is not allowed
//! ends the run.
//!
//! This file moves the cluster on. `backend` has the actions of scripts, and `view` what they see.

mod backend;
mod view;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use tercet_lab::ast::{Script, Timers};
use tercet_lab::backend::{ClientAnswer, Done, LabEvent, NodeView, Ticket, WorldError};
use tercet_lab::given_of;
use tercet_lab::trace::{InputPlace, SharedRecorder};
use tercet_raft::{NodeId, Random};
use tercet_replica::report::micros;
use tercet_sim::WorldConfig;

use crate::answer;
use crate::events::{events_of, reason_to_refuse};
use crate::finding::{Breach, Finding, breach};
use crate::network::Network;
use crate::process::Process;
use crate::processes::Processes;
use crate::program::Expectations;
use crate::protocol::{Body, Entry, Exchange, Input, Message, Origin, Reply, Saved, State};
use crate::record::Record;
use crate::referee::Referee;
use crate::rule::Rule;

/// The most messages that one timer or one step may cause. A correct node stays far below.
const BURST_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    processes: &'a Processes<'a>,
    record: &'a RefCell<Record>,
    expectations: Expectations,
    config: WorldConfig,
    random: Random,
    now: Duration,
    nodes: BTreeMap<NodeId, Node>,
    network: Network,
    referee: Referee,
    /// Whether the nodes were started. That happens at the first look, so that it can fail a step.
    has_begun: bool,
    exchanges: u64,
    /// The messages that have arrived since the last timer or step.
    burst: usize,
    /// The different AppendReplies since a node's state last changed, and the count of all such.
    replies_seen: (BTreeSet<(NodeId, usize, Option<usize>)>, usize),
    /// The submits of the script. A ticket is a place in it, plus 1.
    submits: Vec<Submit>,
    views: BTreeMap<NodeId, NodeView>,
    /// The events that the runner has not taken, and how many of them the recorder has.
    events: (Vec<LabEvent>, usize),
    recorder: Option<SharedRecorder>,
}

#[derive(Debug)]
struct Node {
    /// It is missing while the node is down.
    process: Option<Process>,
    saved: Saved,
    state: State,
    /// The highest commit index since its start.
    commit: usize,
    leader: Option<NodeId>,
    /// The inputs that wait while the node is paused.
    paused: Option<Vec<Input>>,
    is_frozen: bool,
    /// When the next heartbeat of a leader is due, or else the election timeout.
    timer: Duration,
    /// The interval that the script has set, and whether it ends when the node steps down.
    heartbeat: Option<(Duration, bool)>,
}

#[derive(Debug)]
struct Submit {
    node: NodeId,
    request_id: u128,
    answer: Option<ClientAnswer>,
}

impl Node {
    /// Returns when the timer fires, unless it is frozen or the node does not run.
    fn due(&self) -> Option<Duration> {
        let runs = self.process.is_some() && self.paused.is_none();
        (runs && (self.state.leads() || !self.is_frozen)).then_some(self.timer)
    }
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(
        script: &Script,
        seed: u64,
        processes: &'a Processes<'a>,
        record: &'a RefCell<Record>,
        expectations: Expectations,
        recorder: Option<SharedRecorder>,
    ) -> Self {
        let config = WorldConfig::new(script.header.nodes, seed);
        let node = |id| {
            let given = given_of(script, id);
            let entry = |(term, value): (u64, String)| Entry { term, value: Some(value.into()) };
            let log = given.log.into_iter().map(entry).collect();
            let saved = Saved { term: given.term, voted: given.voted, log };
            let node = Node {
                process: None,
                state: State::starting(&saved),
                saved,
                commit: 0,
                leader: None,
                paused: None,
                is_frozen: script.header.timers == Timers::Manual,
                timer: Duration::ZERO,
                heartbeat: None,
            };
            (id, node)
        };
        Self {
            processes,
            record,
            expectations,
            random: Random::new(seed),
            now: Duration::ZERO,
            nodes: config.node_ids().into_iter().map(node).collect(),
            network: Network::new(&config, recorder.is_some()),
            referee: Referee::new(config.node_ids()),
            config,
            has_begun: false,
            exchanges: 0,
            burst: 0,
            replies_seen: Default::default(),
            submits: Vec::new(),
            views: BTreeMap::new(),
            events: Default::default(),
            recorder,
        }
    }

    /// Returns the cluster without the checks of Raft's rules. Those of the protocol remain.
    pub(crate) const fn unchecked(mut self) -> Self {
        self.referee.is_off = true;
        self
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("scripts and answers name only members")
    }

    /// Ends the run with a finding.
    fn fail(&mut self, mut finding: Finding) -> WorldError {
        // A node that has answered twice is one answer behind since then. So its answers are no
        // evidence.
        if self.processes.is_fresh()
            && !finding.rule.is_of_protocol()
            && self.node(finding.node).process.take().is_some_and(Process::has_surplus_answers)
        {
            let fact = "wrote more than one answer to an earlier input";
            finding = Finding::new(finding.node, breach(Rule::OneAnswer, fact));
        }
        if let (Some(recorder), Some(place)) = (&self.recorder, finding.place) {
            recorder.borrow_mut().blame(finding.node, place);
        }
        let text = finding.to_string();
        self.record.borrow_mut().finding.get_or_insert(finding);
        WorldError(text)
    }

    fn start(&mut self, id: NodeId) -> Done {
        let process =
            self.processes.take().map_err(|breach| self.fail(Finding::new(id, breach)))?;
        let peers = self.nodes.keys().copied().filter(|peer| *peer != id).collect();
        let node = self.node(id);
        (node.process, node.state) = (Some(process), State::starting(&node.saved));
        (node.commit, node.leader, node.heartbeat) = (0, None, None);
        let saved = node.saved.clone();
        self.tell(id, Input::Start { peers, saved }).map(drop)
    }

    /// Makes the next thing happen, unless it is due after `end`. Returns whether a script can see a
    /// change, or `None` if nothing happened.
    fn step(&mut self, end: Duration) -> Done<Option<bool>> {
        let timers = self.nodes.iter().filter_map(|(id, node)| Some((node.due()?, Some(*id))));
        let next = timers.chain(self.network.next_arrival().map(|at| (at, None))).min();
        let Some((at, timer)) = next.filter(|(at, _)| *at <= end) else { return Ok(None) };
        self.now = self.now.max(at);
        if let Some(id) = timer {
            let input =
                if self.node(id).state.leads() { Input::Heartbeat } else { Input::ElectionTimeout };
            return self.tell(id, input).map(Some);
        }
        let packet = self.network.take_next().expect("it is due");
        let to = packet.message.to;
        if self.node(to).process.is_none() {
            self.network.lose(self.now, &packet, "down");
            self.show();
            return Ok(Some(false));
        }
        self.tell(to, Input::Message(packet.message, packet.origin)).map(Some)
    }

    /// Gives a node that is up an input, and acts on its answer. Returns whether a script can see a
    /// change.
    fn tell(&mut self, id: NodeId, input: Input) -> Done<bool> {
        if let Some(waiting) = &mut self.node(id).paused {
            waiting.push(input);
            return Ok(false);
        }
        let exchange = match self.ask(id, input) {
            Ok(exchange) => Rc::new(exchange),
            Err(finding) => return Err(self.fail(*finding)),
        };
        self.record.borrow_mut().note(&exchange);
        let leader = self.node(id).leader;
        for event in events_of(&exchange, self.referee.knowledge(id), leader) {
            self.events.0.push(LabEvent::of_core(self.now, id, exchange.after().term, &event));
        }
        self.update_node(&exchange);
        let checked = self.check(&exchange);
        self.send(&exchange);
        let is_answered = self.answer_clients(&exchange);
        self.update_view(id);
        self.show();
        checked.map_err(|breach| self.fail(Finding::about(&exchange, breach)))?;
        Ok(is_answered || exchange.before != *exchange.after())
    }

    /// Returns the first breach of an answer that ends the run, and tells of those that are allowed.
    fn check(&mut self, exchange: &Exchange) -> Result<(), Breach> {
        let (id, mut notes) = (exchange.node, Vec::new());
        let checked = self.referee.check(exchange, &self.nodes[&id].saved, &mut notes);
        for breach in notes {
            let mut record = self.record.borrow_mut();
            if !record.allowed.covers(breach.rule, breach.weight) {
                return Err(breach);
            }
            let text = format!("{}: the rule {} is allowed", breach.fact, breach.rule.name());
            if record.note_breach(exchange, breach) {
                let term = exchange.after().term;
                self.events.0.push(LabEvent::spoken(self.now, id, term, "notice", &text));
            }
        }
        checked.and_then(|()| self.count_burst(exchange))
    }

    /// Returns where an input that a node gets now stands in the trace, if the run is recorded.
    fn place_of(&self, input: &Input) -> Option<InputPlace> {
        let items_before = self.recorder.as_ref()?.borrow().item_count();
        let message = if let Input::Message(_, origin) = input { origin.report } else { None };
        Some(InputPlace { items_before, at: self.now, kind: input.kind(), message })
    }

    /// Writes an input to the program, and reads its answer.
    fn ask(&mut self, id: NodeId, input: Input) -> Result<Exchange, Box<Finding>> {
        let place = self.place_of(&input);
        let (nodes, now) = (self.config.nodes, self.now);
        let node = self.nodes.get_mut(&id).expect("it is a member");
        let (received, before) = (input.line(id), node.state.clone());
        let mut process = node.process.take().expect("the node is up");
        let is_start = matches!(input, Input::Start { .. });
        let line = self.processes.ask(&mut process, &received, is_start);
        let stderr = process.take_stderr();
        let answer =
            line.as_ref().map_err(Clone::clone).and_then(|line| answer::parse(line, id, nodes));
        let line = line.ok().map(|line| String::from_utf8_lossy(&line).into_owned());
        match answer {
            Ok(answer) => {
                node.process = Some(process);
                let event = |line: &String| LabEvent::spoken(now, id, before.term, "stderr", line);
                self.events.0.extend(stderr.iter().map(event));
                self.exchanges += 1;
                let (number, line) = (self.exchanges, line.unwrap_or_default());
                Ok(Exchange { place, number, node: id, before, input, answer, line, stderr })
            }
            Err(breach) => {
                let finding = Finding {
                    before: (!is_start).then(|| before.to_string()),
                    received: Some(received),
                    answered: line.filter(|_| breach.rule != Rule::StrayPrint),
                    stderr,
                    place,
                    ..Finding::new(id, breach)
                };
                Err(Box::new(finding))
            }
        }
    }

    /// Takes over the node's state, its disk and its timer.
    fn update_node(&mut self, exchange: &Exchange) {
        let (id, before, after) = (exchange.node, &exchange.before, exchange.after());
        if before != after {
            self.replies_seen.0.clear();
        }
        if let Some(Message { from, body: Body::AppendReply { prev, last }, .. }) =
            exchange.current()
        {
            self.replies_seen.1 += usize::from(self.replies_seen.0.insert((*from, *prev, *last)));
        }
        let node = self.node(id);
        node.saved.apply(&exchange.answer.save);
        node.state = after.clone();
        node.commit = node.commit.max(after.commit).min(after.log.len());
        node.leader = match exchange.current() {
            _ if after.leads() => Some(id),
            Some(Message { from, body: Body::Append(_), .. }) => Some(*from),
            Some(_) | None => node.leader.filter(|_| after.term == before.term && !before.leads()),
        };
        if before.leads() && !after.leads() {
            node.heartbeat.take_if(|(_, until_stepdown)| *until_stepdown);
        }
        let has_fired = matches!(
            exchange.input,
            Input::Start { .. } | Input::ElectionTimeout | Input::Heartbeat
        );
        if has_fired
            || before.leads() != after.leads()
            || (exchange.answer.reset_timer && !after.leads())
        {
            self.restart_timer(id);
        }
    }

    fn restart_timer(&mut self, id: NodeId) {
        let WorldConfig { election_timeout_min: least, election_timeout_max: most, .. } =
            self.config;
        let node = self.nodes.get_mut(&id).expect("it is a member");
        let wait = if node.state.leads() {
            node.heartbeat.map_or(self.config.heartbeat_interval, |(interval, _)| interval)
        } else {
            least + Duration::from_micros(self.random.below(micros(most - least)))
        };
        node.timer = self.now.saturating_add(wait);
    }

    fn count_burst(&mut self, exchange: &Exchange) -> Result<(), Breach> {
        let is_caused = exchange.input.message().is_some();
        self.burst = if is_caused { self.burst } else { 0 } + exchange.answer.send.len();
        if self.burst <= BURST_MAX {
            return Ok(());
        }
        let fact =
            format!("and its peers sent more than {BURST_MAX} messages between two heartbeats");
        Err(breach(Rule::ComeToRest, fact))
    }

    fn send(&mut self, exchange: &Exchange) {
        if self.referee.cuts_chain(exchange) {
            return;
        }
        let mut origin = Origin { sent_in: exchange.number, ..Origin::default() };
        if let Input::Message(_, cause) = &exchange.input {
            (origin.cause, origin.depth) = (cause.sent_in, cause.depth + 1);
        }
        let refusal = reason_to_refuse(exchange);
        for message in &exchange.answer.send {
            self.network.send(self.now, message, origin, refusal);
        }
    }

    /// Passes a node's replies on to its clients. Returns whether any got an answer.
    fn answer_clients(&mut self, exchange: &Exchange) -> bool {
        let mut is_answered = false;
        for (submit, ticket) in self.submits.iter_mut().zip(1..) {
            if submit.node != exchange.node || submit.answer.is_some() {
                continue;
            }
            let Some(request) = self.referee.request(ticket) else { continue };
            let reply = exchange.answer.replies.iter().find(|(id, _)| *id == ticket);
            let leads = |node| self.nodes.get(&node).is_some_and(|node: &Node| node.state.leads());
            submit.answer = match (reply.map(|(_, reply)| *reply), request.entry) {
                (Some(Reply::Committed(index)), entry) => Some(ClientAnswer::Ok {
                    index: index as u64,
                    term: entry.map_or(0, |(term, _)| term),
                }),
                // A client that followed such a hint could go round in circles.
                (Some(Reply::Redirect(Some(named))), None) if !leads(named) => {
                    Some(ClientAnswer::Refused(format!("it names {named}, which does not lead")))
                }
                (Some(Reply::Redirect(leader)), None) => Some(ClientAnswer::Redirect(leader)),
                _ if exchange.after().leads() => None,
                _ => Some(ClientAnswer::Unknown(format!("{} leads no more", submit.node))),
            };
            is_answered |= submit.answer.is_some();
        }
        is_answered
    }

    fn submit_of(&self, ticket: Ticket) -> Option<&Submit> {
        self.submits.get(usize::try_from(ticket.checked_sub(1)?).ok()?)
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        let processes = self.nodes.values_mut().filter_map(|node| node.process.take());
        processes.for_each(|process| self.processes.put_back(process));
    }
}
