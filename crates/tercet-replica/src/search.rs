//! A search over the behaviours of three nodes, within small bounds, while one or two directories
//! are recovered. The nodes run the production code of `forming/` and
//! `generations.rs`. Elections and
//! appends are one step each, because `tercet-model` searches their details.
//!
//! A message may arrive at any time, never, or several times. The search uses only one property of
//! time: a node that votes or hears a leader in a round of questions does not agree in the same
//! round.

use std::collections::hash_map::DefaultHasher;
use std::collections::{HashSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use tercet_raft::{HardState, Incarnation, LogPos, NodeId, NodeSet, Term, Time};

use crate::forming::{Consent, FormMessage, FormStep, Forming, ROUND, Standing};
use crate::generations::{CoreView, OtherGenerations};
use crate::identity::{Generation, Identity, IdentityState, Recovery};

const NODES: usize = 3;
const CLUSTER: u128 = 100;

#[derive(Clone, Hash, Debug)]
enum Phase {
    Forming(Box<Forming>),
    Running(OtherGenerations),
}

#[derive(Clone, Hash, Debug)]
struct Node {
    /// The state on the node's disk: `identity`, `hard_state`, and in `log` the term of each entry.
    identity: Identity,
    hard_state: HardState,
    log: Vec<u64>,
    phase: Phase,
    /// Whether the node leads or hears a leader.
    is_in_touch: bool,
    leads: bool,
    /// The number of unique numbers that the node has drawn.
    draws: u8,
}

#[derive(Clone, Debug)]
struct Sent {
    hash: u64,
    from: usize,
    incarnation: Incarnation,
    to: usize,
    message: FormMessage,
}

/// The numbers of steps that may still happen.
#[derive(Clone, Copy, Hash, Debug)]
struct Budget {
    /// The number of times that each node may still ask its peers.
    turns: [u8; NODES],
    restarts: u8,
    elections: u8,
    appends: u8,
}

#[derive(Clone, Debug)]
struct State {
    nodes: [Rc<Node>; NODES],
    sent: Vec<Rc<Sent>>,
    /// The entries that were acknowledged to clients.
    acknowledged: Vec<LogPos>,
    budget: Budget,
    /// The time, which advances by one round with each question of a survivor.
    now: Time,
    /// The time for which a member must hear no leader before it agrees that its generation ends.
    patience: Duration,
    /// Whether members ignore entries that the survivor lacks. This breaks the protocol on purpose.
    is_blind: bool,
    /// Whether the nodes may need an operator who decides which of them gives up its log.
    has_operator: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Action {
    Ask(usize),
    Deliver(usize),
    Restart(usize),
    /// Elects the first node with the vote of the second.
    Elect(usize, usize),
    /// The first node, which leads, appends an entry and stores it on the second.
    Append(usize, usize),
    /// The first node, which leads, readmits the second.
    Readmit(usize, usize),
    /// The node stops hearing a leader, or stops leading.
    Silence(usize),
}

fn slot(at: usize) -> NodeId {
    NodeId::new(u8::try_from(at + 1).unwrap()).unwrap()
}

fn place(node: NodeId) -> usize {
    usize::from(node.slot()) - 1
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Node {
    /// Returns a member of the first generation with this log.
    fn voter(at: usize, log: &[u64]) -> Self {
        let incarnation = |at: usize| Incarnation(at as u128 + 1);
        let identity = Identity {
            cluster_id: Some(CLUSTER),
            generation: Generation::first(CLUSTER),
            state: IdentityState::Voter,
            members: (0..NODES).map(|at| (slot(at), incarnation(at))).collect(),
            ..Identity::new(slot(at), incarnation(at), String::new())
        };
        let hard_state = HardState { term: Term(log.last().copied().unwrap_or(0)), vote: None };
        let phase = Phase::Running(OtherGenerations::default());
        Self {
            identity,
            hard_state,
            log: log.to_vec(),
            phase,
            is_in_touch: false,
            leads: false,
            draws: 0,
        }
    }

    /// Returns the number of entries after this position, in the order of §5.4.1.
    fn count_after(&self, pos: LogPos) -> u64 {
        let entries = self.log.iter().zip(1..).map(|(term, index)| LogPos::new(*term, index));
        entries.filter(|entry| *entry > pos).count() as u64
    }

    fn last(&self) -> LogPos {
        LogPos::new(self.log.last().copied().unwrap_or(0), self.log.len() as u64)
    }

    fn is_voter_of(&self, cluster_id: Option<u128>) -> bool {
        matches!(self.phase, Phase::Running(_))
            && self.identity.state == IdentityState::Voter
            && self.identity.cluster_id == cluster_id
    }
}

impl State {
    fn new(nodes: [Node; NODES], budget: Budget) -> Self {
        let mut state = Self {
            nodes: nodes.map(Rc::new),
            sent: Vec::new(),
            acknowledged: Vec::new(),
            budget,
            now: Time(0),
            patience: ROUND,
            is_blind: false,
            has_operator: false,
        };
        for at in 0..NODES {
            state.start(at);
        }
        state
    }

    fn key(&self) -> u64 {
        let sent = self.sent.iter().fold(0_u64, |all, sent| all.wrapping_add(sent.hash));
        hash_of(&(&self.nodes, sent, &self.acknowledged, self.budget, self.now))
    }

    fn draw(&mut self, at: usize) -> u128 {
        let node = Rc::make_mut(&mut self.nodes[at]);
        node.draws += 1;
        let number = (at as u128 + 1) * 1_000 + u128::from(node.draws);
        number << 64 | number
    }

    /// Does what `tercet recover` does to a directory.
    fn recover(&mut self, at: usize) {
        let incarnation = Incarnation(self.draw(at));
        let node = Rc::make_mut(&mut self.nodes[at]);
        let recovery = Recovery { survivor: slot(at), floor: node.last(), digest: None };
        node.identity.generation.number += 1;
        node.identity.generation.recovery = Some(recovery);
        node.identity.cluster_id = None;
        node.identity.members.clear();
        node.identity.incarnation = incarnation;
        node.identity.state = IdentityState::Survivor;
        self.start(at);
    }

    /// Replaces the node's directory with an empty one.
    fn wipe(&mut self, at: usize) {
        let incarnation = Incarnation(self.draw(at));
        let mut node = Node { draws: self.nodes[at].draws, ..Node::voter(at, &[]) };
        node.identity.incarnation = incarnation;
        node.identity.cluster_id = None;
        node.identity.members.clear();
        node.identity.generation = Generation::default();
        node.identity.state = IdentityState::Fresh;
        self.nodes[at] = Rc::new(node);
        self.start(at);
    }

    /// Starts a process with the state on the node's disk.
    fn start(&mut self, at: usize) {
        let random = self.draw(at);
        let node = Rc::make_mut(&mut self.nodes[at]);
        if node.identity.has_remains {
            node.identity.has_remains = false;
            node.identity.incarnation = Incarnation(random);
            node.log.clear();
            node.hard_state = HardState::default();
        }
        (node.is_in_touch, node.leads) = (false, false);
        let is_member = node.identity.cluster_id.is_some()
            && matches!(node.identity.state, IdentityState::Voter | IdentityState::Quarantined);
        node.phase = if is_member {
            Phase::Running(OtherGenerations::default())
        } else {
            let peers = (0..NODES).filter(|other| *other != at).map(slot).collect();
            Phase::Forming(Box::new(Forming::new(node.identity.clone(), peers, random, Time(0))))
        };
    }

    fn send(&mut self, from: usize, to: NodeId, message: FormMessage) {
        let incarnation = self.nodes[from].identity.incarnation;
        let hash = hash_of(&(from, incarnation, to, &message));
        if self.sent.iter().all(|sent| sent.hash != hash) {
            self.sent.push(Rc::new(Sent { hash, from, incarnation, to: place(to), message }));
        }
    }

    fn form(&mut self, at: usize, steps: Vec<FormStep>) {
        for step in steps {
            let node = Rc::make_mut(&mut self.nodes[at]);
            match step {
                FormStep::Send(to, message) => self.send(at, to, message),
                FormStep::Store(identity) => {
                    let keeps_log = node.identity.state == IdentityState::Survivor;
                    if identity.state == IdentityState::Voter && !keeps_log {
                        node.log.clear();
                    }
                    node.identity = identity;
                }
                FormStep::Warn(_) => {}
                FormStep::GiveUp(generation, _) => return self.give_up(at, generation),
                FormStep::Done => node.phase = Phase::Running(OtherGenerations::default()),
            }
        }
    }

    fn give_up(&mut self, at: usize, generation: Generation) {
        let node = Rc::make_mut(&mut self.nodes[at]);
        node.identity = node.identity.without_memory(generation);
        self.start(at);
    }

    fn deliver(&mut self, sent: &Sent) {
        let (at, from) = (sent.to, slot(sent.from));
        let (is_blind, now, patience) = (self.is_blind, self.now, self.patience);
        let node = Rc::make_mut(&mut self.nodes[at]);
        let core = |floor: LogPos, node: &Node| CoreView {
            is_in_touch: node.is_in_touch,
            hard_state: node.hard_state,
            ahead: if is_blind { 0 } else { node.count_after(floor) },
        };
        let message = sent.message.clone();
        let mut phase = node.phase.clone();
        match &mut phase {
            Phase::Forming(forming) => {
                let steps = forming.on_message(from, sent.incarnation, message);
                node.phase = phase;
                self.form(at, steps);
            }
            Phase::Running(member) => match message {
                FormMessage::Ask { round, begins, .. } => {
                    let core = core(begins.unwrap_or_default().floor(), node);
                    let own = &node.identity;
                    let consent = member.on_ask(now, patience, (from, round), begins, own, core);
                    let standing = Standing::Known {
                        slots: NodeSet::EMPTY,
                        cluster_id: own.cluster_id.unwrap(),
                        generation: own.generation,
                        members: own.members.clone(),
                        version: own.version,
                        voters: NODES,
                        consent,
                    };
                    node.phase = phase;
                    self.send(at, from, FormMessage::Answer { round, standing });
                }
                FormMessage::Agreed { round, generation } => {
                    let core = core(generation.floor(), node);
                    if member.still_agrees((from, round), generation, core) {
                        self.give_up(at, generation);
                    }
                }
                FormMessage::Answer { standing, .. } => {
                    let later = member.on_answer(from, standing, &node.identity);
                    node.phase = phase;
                    if let Some(later) = later {
                        self.give_up(at, later);
                    }
                }
                FormMessage::Genesis { .. }
                | FormMessage::GenesisAck { .. }
                | FormMessage::Start { .. }
                | FormMessage::Out { .. } => {}
            },
        }
    }

    fn pairs() -> impl Iterator<Item = (usize, usize)> {
        (0..NODES).flat_map(|a| (0..NODES).filter(move |b| *b != a).map(move |b| (a, b)))
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions: Vec<Action> = (0..self.sent.len()).map(Action::Deliver).collect();
        for (at, node) in self.nodes.iter().enumerate() {
            if matches!(node.phase, Phase::Forming(_)) && self.budget.turns[at] > 0 {
                actions.push(Action::Ask(at));
            }
            if self.budget.restarts > 0 {
                actions.push(Action::Restart(at));
            }
            if node.is_in_touch {
                actions.push(Action::Silence(at));
            }
        }
        for (a, b) in Self::pairs() {
            if self.budget.elections > 0 && self.may_elect(a, b) {
                actions.push(Action::Elect(a, b));
            }
            if self.budget.appends > 0 && self.follows(a, b) {
                actions.push(Action::Append(a, b));
            }
            if self.may_readmit(a, b) {
                actions.push(Action::Readmit(a, b));
            }
        }
        actions
    }

    /// Returns whether `a` can win an election with the vote of `b`. Two of three nodes are a
    /// majority.
    fn may_elect(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.nodes[a], &self.nodes[b]);
        let cluster_id = a.identity.cluster_id;
        let floor = a.identity.generation.floor();
        a.is_voter_of(cluster_id)
            && b.is_voter_of(cluster_id)
            && !a.leads
            && a.last() >= b.last().max(floor)
    }

    fn follows(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.nodes[a], &self.nodes[b]);
        a.leads
            && a.is_voter_of(b.identity.cluster_id)
            && b.is_voter_of(a.identity.cluster_id)
            && a.hard_state.term >= b.hard_state.term
    }

    fn may_readmit(&self, a: usize, b: usize) -> bool {
        let (leader, mute) = (&self.nodes[a], &self.nodes[b]);
        let third = NODES - a - b;
        matches!(mute.phase, Phase::Running(_))
            && mute.identity.state == IdentityState::Quarantined
            && mute.identity.cluster_id == leader.identity.cluster_id
            && self.follows(a, third)
    }

    /// Copies the log of `a` to `b`, which hears `a` as its leader.
    fn store(&mut self, a: usize, b: usize) {
        let leader = Rc::clone(&self.nodes[a]);
        let node = Rc::make_mut(&mut self.nodes[b]);
        node.log.clone_from(&leader.log);
        if node.hard_state.term < leader.hard_state.term {
            node.hard_state = HardState { term: leader.hard_state.term, vote: None };
        }
        (node.is_in_touch, node.leads) = (true, false);
    }

    /// Carries out an action. Returns an error if a leader lacks an acknowledged entry, or all
    /// nodes do.
    fn act(&mut self, action: Action) -> Result<(), String> {
        self.carry_out(action);
        let lacks = |node: &&Rc<Node>, pos: &LogPos| {
            node.log.get(usize::try_from(pos.index.0).unwrap() - 1) != Some(&pos.term.0)
        };
        for pos in &self.acknowledged {
            if self.nodes.iter().all(|node| lacks(&node, pos)) {
                return Err(format!("{pos} is lost"));
            }
            if let Some(leader) = self.nodes.iter().find(|node| node.leads && lacks(node, pos)) {
                return Err(format!("{} leads without {pos}", leader.identity.node));
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::Ask(at) => {
                self.budget.turns[at] = self.budget.turns[at].saturating_sub(1);
                self.ask(at);
            }
            Action::Deliver(number) => {
                let sent = Rc::clone(&self.sent[number]);
                self.deliver(&sent);
            }
            Action::Restart(at) => {
                self.budget.restarts -= 1;
                self.start(at);
            }
            Action::Elect(a, b) => {
                self.budget.elections = self.budget.elections.saturating_sub(1);
                let term = self.nodes[a].hard_state.term.max(self.nodes[b].hard_state.term).next();
                for at in [a, b] {
                    let node = Rc::make_mut(&mut self.nodes[at]);
                    node.hard_state = HardState { term, vote: Some(slot(a)) };
                    (node.leads, node.is_in_touch) = (at == a, at == a);
                }
                // The leader's first entry, which no other node has yet.
                Rc::make_mut(&mut self.nodes[a]).log.push(term.0);
            }
            Action::Append(a, b) => {
                self.budget.appends -= 1;
                let leader = Rc::make_mut(&mut self.nodes[a]);
                leader.log.push(leader.hard_state.term.0);
                let pos = leader.last();
                self.store(a, b);
                self.acknowledged.push(pos);
            }
            Action::Readmit(a, b) => {
                self.store(a, NODES - a - b);
                self.store(a, b);
                Rc::make_mut(&mut self.nodes[b]).identity.state = IdentityState::Voter;
            }
            Action::Silence(at) => {
                let node = Rc::make_mut(&mut self.nodes[at]);
                (node.is_in_touch, node.leads) = (false, false);
            }
        }
    }

    /// Lets a node ask its peers in a new round, if it does not belong to a running cluster.
    fn ask(&mut self, at: usize) {
        let node = Rc::make_mut(&mut self.nodes[at]);
        if node.identity.state == IdentityState::Survivor {
            self.now = self.now.after(ROUND);
        }
        if let Phase::Forming(forming) = &mut node.phase {
            let steps = forming.on_timeout(forming.poll_timeout().after(ROUND));
            self.form(at, steps);
        }
    }

    /// Returns whether all nodes are voters of one cluster.
    fn is_whole(&self) -> bool {
        let cluster_id = self.nodes[0].identity.cluster_id;
        self.nodes.iter().all(|node| node.is_voter_of(cluster_id))
    }

    /// Continues without faults: a node that can lead does so, and all messages arrive in order. An
    /// operator does what the nodes ask for, if `has_operator` is set. Returns an error if the
    /// nodes do not become one cluster.
    fn calm_down(mut self) -> Result<(), String> {
        self.sent.clear();
        for _ in 0..40 {
            if self.is_whole() {
                return Ok(());
            }
            for at in 0..NODES {
                let others = || (0..NODES).filter(|other| *other != at);
                if !others().any(|other| self.follows(at, other) || self.follows(other, at)) {
                    self.act(Action::Silence(at))?;
                }
            }
            for (a, b) in Self::pairs() {
                if !self.nodes.iter().any(|node| node.leads) && self.may_elect(a, b) {
                    self.act(Action::Elect(a, b))?;
                }
                if self.follows(a, b) {
                    self.store(a, b);
                }
                if self.may_readmit(a, b) {
                    self.act(Action::Readmit(a, b))?;
                }
            }
            for at in 0..NODES {
                self.ask(at);
            }
            let mut is_ahead = [false; NODES];
            while !self.sent.is_empty() {
                let sent = self.sent.remove(0);
                is_ahead[sent.from] |= matches!(
                    sent.message,
                    FormMessage::Answer {
                        standing: Standing::Known { consent: Consent::Ahead { .. }, .. },
                        ..
                    }
                );
                self.deliver(&sent);
            }
            let is_survivor =
                |at: &usize| self.nodes[*at].identity.state == IdentityState::Survivor;
            let survivors: Vec<usize> = (0..NODES).filter(is_survivor).collect();
            let chosen = if survivors.len() > 1 {
                survivors.last().copied()
            } else {
                is_ahead.iter().position(|is| *is)
            };
            if let Some(at) = chosen.filter(|_| self.has_operator) {
                self.acknowledged.clear();
                self.wipe(at);
            }
        }
        Err(format!("they do not become one cluster: {:#?}", self.nodes))
    }
}

/// Searches all behaviours, the shortest first, until `states_max` states are seen. For one state
/// in ten, it also checks that the nodes can become one cluster. Returns the first error, with the
/// actions that lead to it.
fn search(first: State, states_max: usize) -> Result<(), (String, Vec<String>)> {
    let mut seen = HashSet::from([first.key()]);
    let mut came_from: Vec<(usize, Option<Action>)> = vec![(0, None)];
    let mut queue = VecDeque::from([(0, first.clone())]);
    let way = |mut at: usize, last: Action, came_from: &[(usize, Option<Action>)]| {
        let mut actions = vec![last];
        while let (before, Some(action)) = came_from[at] {
            actions.push(action);
            at = before;
        }
        let mut state = first.clone();
        let told = actions.into_iter().rev().map(|action| {
            let text = if let Action::Deliver(number) = action {
                format!("{:?}", state.sent[number])
            } else {
                format!("{action:?}")
            };
            let _ = state.act(action);
            text
        });
        told.collect::<Vec<_>>()
    };
    while let Some((number, state)) = queue.pop_front() {
        for action in state.actions() {
            let mut next = state.clone();
            let mut found = next.act(action);
            let key = next.key();
            if found.is_ok() && !seen.insert(key) {
                continue;
            }
            if found.is_ok() && key.is_multiple_of(10) {
                found = next.clone().calm_down();
            }
            if let Err(why) = found {
                return Err((why, way(number, action, &came_from)));
            }
            came_from.push((number, Some(action)));
            queue.push_back((came_from.len() - 1, next));
        }
        if seen.len() > states_max {
            break;
        }
    }
    Ok(())
}

/// Returns a cluster whose nodes have these logs, after the recovery of n1. The entries of the
/// longest log were acknowledged.
fn recovered(logs: [&[u64]; NODES], budget: Budget) -> State {
    let mut state = State::new([0, 1, 2].map(|at| Node::voter(at, logs[at])), budget);
    let longest = logs.into_iter().max_by_key(|log| log.len()).unwrap();
    let positions = longest.iter().zip(1..).map(|(term, index)| LogPos::new(*term, index));
    state.acknowledged = positions.collect();
    state.recover(0);
    state
}

const ROUNDS: Budget = Budget { turns: [3, 0, 0], restarts: 0, elections: 0, appends: 0 };
const TWO_ROUNDS: Budget = Budget { turns: [2, 0, 0], ..ROUNDS };
const LIVELY: Budget = Budget { restarts: 1, elections: 1, appends: 1, ..TWO_ROUNDS };

/// An operator recovers n1 by mistake. n2 and n3 still run, and have as many entries as n1 or more.
#[test]
fn a_mistaken_recovery_loses_nothing() {
    for logs in [[&[1][..], &[1, 1], &[1, 1]], [&[1], &[1], &[1]]] {
        for budget in [ROUNDS, LIVELY, Budget { elections: 1, ..TWO_ROUNDS }] {
            assert_eq!(search(recovered(logs, budget), 15_000), Ok(()), "{logs:?}, {budget:?}");
        }
    }
}

/// The disk of n2 is lost, and n3 lacks an entry. Then the same happens with n3 recovered, too.
#[test]
fn a_right_recovery_keeps_what_the_survivor_has() {
    for budget in [ROUNDS, LIVELY] {
        let mut state = recovered([&[1, 1], &[1, 1], &[1]], budget);
        state.has_operator = true;
        state.wipe(1);
        assert_eq!(search(state.clone(), 15_000), Ok(()), "{budget:?}");
        state.recover(2);
        assert_eq!(search(state, 15_000), Ok(()), "two survivors, {budget:?}");
    }
}

/// The search must be able to fail. It has to find members that ignore what the survivor lacks, and
/// members that agree in the round in which they voted.
#[test]
fn rules_that_are_missing_are_found_out() {
    let mut state = recovered([&[1], &[1, 1], &[1, 1]], TWO_ROUNDS);
    state.is_blind = true;
    let (why, way) = search(state, 15_000).unwrap_err();
    assert_eq!(why, "2@1 is lost", "{way:#?}");
    let mut state = recovered([&[1], &[1], &[1]], Budget { elections: 1, ..TWO_ROUNDS });
    state.patience = Duration::ZERO;
    let (why, way) = search(state, 15_000).unwrap_err();
    assert!(why.starts_with("they do not become one cluster"), "{why}: {way:#?}");
}
