//! The messages between the nodes of a simulated cluster: the lab's gates, the time that each
//! message takes, and its fate for the trace.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use tercet_lab::backend::{GateChange, HeldView};
use tercet_raft::{NodeId, Random};
use tercet_replica::gate::{Gate, Gated, MessageKind, ReleasedMessage};
use tercet_replica::report::{self, SlotNumber, micros};
use tercet_sim::WorldConfig;

use crate::protocol::{Body, Message, Origin};

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) message: Rc<Message>,
    pub(crate) origin: Origin,
}

impl Gated for Packet {
    fn kind(&self) -> MessageKind {
        self.message.body.kind()
    }

    fn sender(&self) -> Option<NodeId> {
        Some(self.message.from)
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    latency: Duration,
    jitter: Duration,
    random: Random,
    gates: BTreeMap<NodeId, Gate<Packet>>,
    /// The messages in flight, by their arrival and then by a running number.
    flying: BTreeMap<(Duration, u64), Packet>,
    launched: u64,
    /// The latest arrival on each link. Only a delay of the lab lets messages overtake.
    latest: BTreeMap<(NodeId, NodeId), Duration>,
    /// All messages so far, if the run is recorded.
    reports: Option<Vec<report::ReportedMessage>>,
}

impl Network {
    pub(crate) fn new(config: &WorldConfig, is_recorded: bool) -> Self {
        Self {
            latency: config.latency,
            jitter: config.jitter,
            random: Random::new(!config.seed),
            gates: BTreeMap::new(),
            flying: BTreeMap::new(),
            launched: 0,
            latest: BTreeMap::new(),
            reports: is_recorded.then(Vec::new),
        }
    }

    /// Sends a message. `refusal` is why it refuses, if it does so for a reason.
    pub(crate) fn send(
        &mut self,
        now: Duration,
        message: &Rc<Message>,
        origin: Origin,
        refusal: Option<&str>,
    ) {
        let report = self.reports.as_mut().map(|reports| {
            reports.push(report_of(now, message, refusal));
            reports.len() - 1
        });
        let (gate, mut passed) = (self.gates.entry(message.from).or_default(), Vec::new());
        let why = if gate.cut.contains(&message.to) { "cut" } else { "dropped" };
        let packet = Packet { message: Rc::clone(message), origin: Origin { report, ..origin } };
        match gate.send(message.to, packet.clone(), &mut passed) {
            Some(number) => self.update(&packet, |report| report.held = Some(number)),
            None if passed.is_empty() => self.lose(now, &packet, why),
            None => self.launch(now, passed),
        }
    }

    pub(crate) fn change_gate(&mut self, now: Duration, node: NodeId, change: GateChange) {
        let (gate, mut passed) = (self.gates.entry(node).or_default(), Vec::new());
        let before: Vec<_> = gate.held().cloned().collect();
        gate.apply(change, &mut passed);
        let held = gate.held().map(|held| held.number);
        let alive: BTreeSet<u64> = held.chain(passed.iter().filter_map(|it| it.held)).collect();
        for held in before.iter().filter(|held| !alive.contains(&held.number)) {
            let why = if self.gates[&node].cut.contains(&held.to) { "cut" } else { "dropped" };
            self.lose(now, &held.message, why);
        }
        self.launch(now, passed);
    }

    fn launch(&mut self, now: Duration, passed: Vec<ReleasedMessage<Packet>>) {
        for ReleasedMessage { to, later, held, message: mut packet } in passed {
            let jitter = Duration::from_micros(self.random.below(micros(self.jitter) + 1));
            let latest = self.latest.entry((packet.message.from, to)).or_default();
            *latest = (now + self.latency + jitter).max(*latest);
            let arrives = latest.saturating_add(later);
            if let (Some(reports), Some(place)) = (&mut self.reports, packet.origin.report)
                && reports[place].arrives.is_some()
            {
                // The gate has doubled the message.
                packet.origin.report = Some(reports.len());
                reports.push(reports[place].clone());
            }
            self.update(&packet, |report| {
                (report.arrives, report.released) =
                    (Some(micros(arrives)), held.map(|_| micros(now)));
            });
            self.launched += 1;
            self.flying.insert((arrives, self.launched), packet);
        }
    }

    /// Returns when the next message arrives.
    pub(crate) fn next_arrival(&self) -> Option<Duration> {
        self.flying.keys().next().map(|(at, _)| *at)
    }

    pub(crate) fn take_next(&mut self) -> Option<Packet> {
        self.flying.pop_first().map(|(_, packet)| packet)
    }

    /// Loses what the gate of a crashed node holds. Its messages in flight arrive.
    pub(crate) fn crash(&mut self, now: Duration, node: NodeId) {
        let gate = self.gates.entry(node).or_default();
        let held: Vec<_> = gate.held().cloned().collect();
        gate.discard(&held.iter().map(|held| held.number).collect());
        held.iter().for_each(|held| self.lose(now, &held.message, "down"));
    }

    /// Loses the messages that are in flight between two nodes.
    pub(crate) fn reset(&mut self, now: Duration, one: NodeId, other: NodeId) {
        let is_between =
            |message: &Message| [(one, other), (other, one)].contains(&(message.from, message.to));
        let lost: Vec<_> = self.flying.extract_if(.., |_, it| is_between(&it.message)).collect();
        lost.iter().for_each(|(_, packet)| self.lose(now, packet, "reset"));
    }

    pub(crate) fn lose(&mut self, now: Duration, packet: &Packet, why: &str) {
        self.update(packet, |report| {
            (report.arrives, report.lost, report.why) =
                (None, Some(micros(now)), Some(why.to_owned()));
        });
    }

    fn update(&mut self, packet: &Packet, change: impl FnOnce(&mut report::ReportedMessage)) {
        if let (Some(reports), Some(place)) = (&mut self.reports, packet.origin.report) {
            change(&mut reports[place]);
        }
    }

    pub(crate) fn reports(&self) -> &[report::ReportedMessage] {
        self.reports.as_deref().unwrap_or_default()
    }

    /// Returns the cut links, as sender and receiver.
    pub(crate) fn cut(&self) -> Vec<(SlotNumber, SlotNumber)> {
        let gates = self.gates.iter();
        gates.flat_map(|(from, gate)| gate.cut.iter().map(|to| (from.slot(), to.slot()))).collect()
    }

    pub(crate) fn held(&self) -> Vec<HeldView> {
        let held = self.gates.values().flat_map(Gate::held);
        held.map(|held| {
            let Message { from, to, line, .. } = &*held.message.message;
            let text = format!("{from}→{to} {line}");
            HeldView { number: held.number, from: *from, to: *to, kind: held.kind, text }
        })
        .collect()
    }
}

fn report_of(now: Duration, message: &Message, refusal: Option<&str>) -> report::ReportedMessage {
    let mut report = report::ReportedMessage {
        at: micros(now),
        from: message.from.slot(),
        to: message.to.slot(),
        term: message.term,
        of_type: message.body.kind().name().to_owned(),
        ..report::ReportedMessage::default()
    };
    match &message.body {
        Body::Vote { last } => {
            (report.last, report.last_term) = (Some(last.index.0), Some(last.term.0));
        }
        Body::VoteReply { ok } => report.ok = Some(*ok),
        Body::Append(append) => {
            (report.prev, report.prev_term) = (Some(append.prev as u64), Some(append.prev_term));
            (report.entries, report.commit) =
                (Some(append.entries.len()), Some(append.commit as u64));
        }
        Body::AppendReply { last: Some(last), .. } => {
            (report.ok, report.last) = (Some(true), Some(*last as u64));
        }
        Body::AppendReply { prev, last: None } => {
            (report.ok, report.prev) = (Some(false), Some(*prev as u64));
        }
    }
    if report.ok == Some(false) {
        report.reason = refusal.map(str::to_owned);
    }
    report
}
