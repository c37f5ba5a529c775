//! How a cluster is formed, and how a node without state finds the cluster that it belongs to.
//!
//! A node with an empty directory may be new, or may have lost its disk. It cannot tell which, so
//! it asks *all* configured peers. If any of them knows a cluster, the node belongs to that cluster
//! and must rejoin it. Only if all peers are as new as the node does the lowest slot create the
//! cluster. It sends the *genesis*: the cluster's id, generation and members. So neither one wiped
//! node nor two of three can create a second, empty cluster.
//!
//! The configuration may lack members that were added later. So a node first listens for their
//! calls, and never helps to form a cluster once it has heard of one, or was given the id of one.
//!
//! All disks may be empty by mistake, as when no volume is mounted. So the lowest slot of a cluster
//! for production also needs an operator's [order](order).
//!
//! ```text
//!  n1 (lowest)            n2                    n3
//!   │◄── Ask/Answer(fresh) ──►│◄── Ask/Answer(fresh) ──►│
//!   │ store genesis           │                         │
//!   ├──── Genesis ───────────►│ store, still fresh      │
//!   │◄─── GenesisAck ─────────┤                         │
//!   ├──── Genesis ─────────────────────────────────────►│ store, still fresh
//!   │◄─── GenesisAck ───────────────────────────────────┤
//!   │ all have it: voter      │                         │
//!   ├──── Start ─────────────►│ voter ──────────────────► voter
//! ```
//!
//! No node votes before `Start`. Only the lowest slot can send it, after it has durably made itself
//! a voter.
//!
//! If a node is wiped after it has stored a genesis, a newer genesis has to replace that one. This
//! is allowed only if nothing can have been committed under the old genesis. There are two such
//! cases:
//!
//! - The node that made the old genesis also makes the newer one, so it has never sent `Start`.
//! - A majority still holds the old genesis without having heard `Start`.
//!
//! Without this rule:
//!
//! 1. n1 and n2 start, while n3 holds the genesis and is down.
//! 2. n1 and n2 acknowledge a record, and both are wiped.
//! 3. n3 comes up. All three are "new", and form a second, empty cluster.
//!
//! A recovery or a restore begins a later *generation* of a cluster in the same way. The genesis is
//! then made by the *survivor*, the node whose log goes on. A node's *incarnation* is the random
//! number of its directory, so it changes when the node is wiped.

mod messages;
mod order;

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{Incarnation, NodeId, NodeSet, Time, quorum};

pub(crate) use self::messages::lives_in;
pub use self::messages::{Consent, FormMessage, Standing, UnconfirmedGenesis};
use self::order::FormOrder;
pub use self::order::Formation;
use crate::identity::{Generation, Identity, IdentityState, RecoveryPlan};
use crate::version::{VERSION_MAX, VERSION_MIN};

/// An action that [`Forming`] requests from the replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FormStep {
    /// Send a message to a peer.
    Send(NodeId, FormMessage),
    /// Store this identity durably *before* the messages of later steps are sent.
    Store(Identity),
    /// Warn the operator.
    Warn(String),
    /// Give up the log. The recovery of this directory was a mistake, because the cluster has a
    /// leader in this generation. The node rejoins that generation. The text is the reason.
    GiveUp(Generation, String),
    /// Run Raft: the node is a member of a cluster.
    Done,
}

/// The time between two questions of a node that does not belong to a cluster yet.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// The length of a round. Some decisions need a condition to hold on all nodes at the same time:
/// then all of them must report it in answers to the same round.
pub(crate) const ROUND: Duration = Duration::from_secs(1);

/// The latest answer of a peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PeerAnswer {
    incarnation: Incarnation,
    round: u64,
    standing: Standing,
}

/// The state of a node that does not belong to a running cluster yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Forming {
    identity: Identity,
    /// The other nodes in the configuration.
    peers: Vec<NodeId>,
    /// The nodes that have called as members of a cluster, or as its survivor.
    callers: NodeSet,
    /// The end of the time in which this node only listens; `None` after it.
    pub(crate) listens_until: Option<Time>,
    /// The origin of the only cluster that this node may belong to.
    pub(crate) joins: Option<u128>,
    /// The cluster id for the next genesis that this node makes. Each genesis gets another id.
    next_cluster_id: u128,
    /// The latest answer of each peer.
    answers: BTreeMap<NodeId, PeerAnswer>,
    /// The number of the current round, which ends at `round_ends`.
    round: u64,
    round_ends: Time,
    /// The peers that have stored the genesis in `identity`, each with the newest version that it
    /// speaks.
    acked: BTreeMap<NodeId, u32>,
    /// The newest version that this node speaks.
    pub(crate) version_max: u32,
    /// When this node asks its peers again.
    ask_at: Time,
    /// The peers about which a warning was given already.
    contradicting: NodeSet,
    /// The peers that want to begin with another log, by their last question.
    rivals: NodeSet,
    /// Whether a new cluster may have an even number of nodes, or more than 7.
    pub(crate) forms_any_size: bool,
    /// Whether this node makes a new cluster without an order.
    pub(crate) forms_unasked: bool,
    /// The operator's order to form a cluster, while it is valid.
    order: Option<FormOrder>,
}

impl Forming {
    /// Creates the state of a node that has just started. `cluster_id` must be random. It becomes
    /// the id of the cluster if this node makes it. Its upper half is the number of the first
    /// round, so that no two processes use the same rounds.
    pub(crate) fn new(
        identity: Identity,
        mut peers: Vec<NodeId>,
        cluster_id: u128,
        now: Time,
    ) -> Self {
        assert!(
            matches!(identity.state, IdentityState::Fresh | IdentityState::Survivor)
                || identity.cluster_id.is_none(),
            "a node that knows its cluster does not form one"
        );
        peers.retain(|peer| !identity.plan.without.contains(*peer));
        Self {
            identity,
            peers,
            callers: NodeSet::EMPTY,
            listens_until: None,
            joins: None,
            next_cluster_id: cluster_id,
            answers: BTreeMap::new(),
            round: u64::try_from(cluster_id >> 64).expect("half of the bits"),
            round_ends: now,
            acked: BTreeMap::new(),
            version_max: VERSION_MAX,
            ask_at: now,
            contradicting: NodeSet::EMPTY,
            rivals: NodeSet::EMPTY,
            forms_any_size: true,
            forms_unasked: true,
            order: None,
        }
    }

    /// Asks this node, too, from now on, because it belongs to a running cluster.
    pub(crate) fn hear_of(&mut self, node: NodeId) {
        if !self.is_survivor() && node != self.identity.node {
            self.callers.insert(node);
        }
    }

    /// Returns the callers that the configuration lacks.
    fn unlisted(&self) -> impl Iterator<Item = NodeId> {
        self.callers.iter().filter(|node| !self.peers.contains(node))
    }

    /// Returns whether this node may help to form the first generation of a cluster.
    fn may_form(&self) -> bool {
        self.listens_until.is_none() && self.joins.is_none() && self.unlisted().next().is_none()
    }

    /// Returns whether this node may go over to a generation of which `from` speaks. A genesis that
    /// never started does not bind a node for which a cluster has called.
    fn may_belong_to(&self, from: NodeId, generation: &Generation) -> bool {
        let own = self.identity.generation;
        let is_unbound = self.identity.state == IdentityState::Fresh && own.number <= 1;
        match self.joins {
            Some(origin) => generation.origin == Some(origin),
            None => own.is_related(generation) || is_unbound && self.callers.contains(from),
        }
    }

    /// Returns the peers that vote in the generation that this node would make.
    fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().copied().filter(|peer| !self.identity.plan.learners.contains(*peer))
    }

    /// Returns why a survivor cannot begin, if its configuration lacks members of its log. They may
    /// have records that the survivor lacks, and would never be asked.
    fn lacks_members(&self) -> Option<String> {
        let RecoveryPlan { required, without, .. } = self.identity.plan;
        let lacks = |node: &NodeId| !without.contains(*node) && !self.peers.contains(node);
        let slots: Vec<String> =
            required.iter().filter(lacks).map(|node| node.slot().to_string()).collect();
        (!slots.is_empty()).then(|| {
            format!(
                "the recovery cannot begin: the file of this node lacks n{}, which its log has as \
                 members. Add them to all files, and restart the nodes. To go on without them, stop \
                 this node, and run `tercet recover` again with --without {}",
                slots.join(", n"),
                slots.join(",")
            )
        })
    }

    pub(crate) fn poll_timeout(&self) -> Time {
        self.listens_until.map_or(self.ask_at, |until| until.min(self.ask_at))
    }

    /// Returns the peers for which this node waits: those that have not answered, or that belong to
    /// a cluster. If all peers are fresh, something may still have been committed under an older
    /// genesis (`undecided`). Then the node waits for the peers that do not hold that genesis. Only
    /// their old directories can tell whether the cluster started.
    pub(crate) fn awaited(&self) -> Vec<NodeId> {
        // Returns the peers that are not fresh, or do not hold this genesis if one is given.
        let without = |genesis: Option<UnconfirmedGenesis>| {
            let holds = |peer: &NodeId| {
                self.fresh().any(|(other, _, held)| {
                    other == *peer && (genesis.is_none() || held == genesis)
                })
            };
            self.peers.iter().copied().filter(|peer| !holds(peer)).collect::<Vec<_>>()
        };
        let mut silent = without(None);
        silent.extend(self.unlisted());
        match self.undecided().filter(|_| silent.is_empty()) {
            None => silent,
            undecided => without(undecided),
        }
    }

    /// Returns whether a round is the current one, or the one before.
    const fn is_recent(&self, round: u64) -> bool {
        self.round.wrapping_sub(round) <= 1
    }

    /// Returns the peers that do not belong to a running cluster, each with its incarnation and the
    /// genesis that it holds.
    fn fresh(&self) -> impl Iterator<Item = (NodeId, Incarnation, Option<UnconfirmedGenesis>)> {
        self.answers.iter().filter_map(|(peer, answered)| match answered.standing {
            Standing::Fresh { genesis } => Some((*peer, answered.incarnation, genesis)),
            Standing::Known { .. } => None,
        })
    }

    /// Returns the genesis that this node holds without having heard that the cluster started.
    fn unstarted(&self) -> Option<UnconfirmedGenesis> {
        let cluster_id = self.identity.cluster_id?;
        let lowest = || self.peers.iter().copied().fold(self.identity.node, NodeId::min);
        let maker =
            self.identity.generation.recovery.map_or_else(lowest, |recovery| recovery.survivor);
        let incarnation = *self.identity.members.get(&maker)?;
        matches!(self.identity.state, IdentityState::Fresh | IdentityState::Survivor)
            .then_some(UnconfirmedGenesis { cluster_id, maker: (maker, incarnation) })
    }

    /// Returns a genesis under which something may have been committed, as far as this node knows.
    /// Another node made it, and less than a majority holds it without having heard that the
    /// cluster started.
    fn undecided(&self) -> Option<UnconfirmedGenesis> {
        let me = (self.identity.node, self.identity.incarnation);
        let majority = quorum(self.peers.len() + 1);
        let held = || self.fresh().filter_map(|(_, _, genesis)| genesis);
        let is_undecided = |genesis: &UnconfirmedGenesis| {
            let holders = held().chain(self.unstarted()).filter(|other| other == genesis).count();
            genesis.maker != me && holders < majority && !self.leaves_to_maker(genesis)
        };
        held().find(is_undecided)
    }

    /// Returns whether the maker of a genesis still has its disk, and is the one to go on with it.
    /// This node must not wait for that genesis to spread, because it may have to pass on the order.
    fn leaves_to_maker(&self, genesis: &UnconfirmedGenesis) -> bool {
        let is_fresh =
            self.fresh().any(|(peer, incarnation, _)| (peer, incarnation) == genesis.maker);
        let (maker, _) = genesis.maker;
        is_fresh && maker < self.identity.node && !self.is_survivor()
    }

    fn is_survivor(&self) -> bool {
        self.identity.state == IdentityState::Survivor
    }

    /// Returns whether this node makes the cluster. Normally the lowest slot does, and in a
    /// recovery the survivor. A node that has heard of a later generation waits for its survivor,
    /// so that an empty first generation is never made again.
    fn is_maker(&self) -> bool {
        let is_lowest = self.peers.iter().all(|peer| self.identity.node < *peer);
        let is_new = self.identity.state == IdentityState::Fresh;
        let is_first = self.identity.generation.number <= 1;
        self.is_survivor() || is_new && is_lowest && is_first && self.is_wanted() && self.may_form()
    }

    /// Returns whether a new cluster is wanted now.
    const fn is_wanted(&self) -> bool {
        self.forms_unasked || self.order.is_some()
    }

    /// Asks all peers again, if that is due, and repeats the genesis to those that have not stored
    /// it.
    pub(crate) fn on_timeout(&mut self, now: Time) -> Vec<FormStep> {
        let mut steps = Vec::new();
        if self.listens_until.take_if(|until| now >= *until).is_some() {
            self.maybe_genesis(&mut steps);
        }
        if now < self.ask_at || steps.contains(&FormStep::Done) {
            return steps;
        }
        self.ask_at = now.after(ASK_INTERVAL);
        if now >= self.round_ends {
            self.round = self.round.wrapping_add(1);
            self.round_ends = now.after(ROUND);
            self.order = self.order.filter(|order| self.is_recent(order.round));
        }
        let begins = self.is_survivor().then_some(self.identity.generation);
        let orders = self.order.is_some_and(|order| order.is_direct);
        for peer in self.peers.iter().copied().chain(self.unlisted()) {
            let ask = FormMessage::Ask { round: self.round, begins, orders };
            steps.push(FormStep::Send(peer, ask));
        }
        self.offer_genesis(&mut steps);
        steps
    }

    /// Returns whether a genesis fits the configuration. A new cluster has exactly its nodes. A
    /// later generation may have more, and may leave some out on purpose. Other messages always
    /// fit.
    pub(crate) fn is_of_this_cluster(&self, message: &FormMessage) -> bool {
        let FormMessage::Genesis { members, generation, left_out, .. } = message else {
            return true;
        };
        let is_named = |node: &NodeId| members.contains_key(node) || left_out.contains(*node);
        self.peers.iter().all(is_named)
            && members.contains_key(&self.identity.node)
            && (generation.recovery.is_some() || members.len() == self.peers.len() + 1)
    }

    /// Handles a peer's message, and returns what the replica has to do, in order.
    pub(crate) fn on_message(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        message: FormMessage,
    ) -> Vec<FormStep> {
        let mut steps = Vec::new();
        if matches!(message, FormMessage::Ask { begins: Some(_), .. }) {
            self.hear_of(from);
        }
        let is_known = self.peers.contains(&from) || self.callers.contains(from);
        if !is_known || !self.is_of_this_cluster(&message) {
            return steps;
        }
        match message {
            FormMessage::Ask { round, begins, orders } => {
                self.rivals.remove(from);
                if orders {
                    self.note_order_of_peer();
                }
                if let Some(generation) = begins {
                    self.on_survivor(from, generation, &mut steps);
                }
                // The answer "fresh" lets the sender form a cluster.
                let helps =
                    begins.map_or(self.may_form(), |begins| self.may_belong_to(from, &begins));
                if helps && !self.is_survivor() && !self.rivals.contains(from) {
                    let standing = Standing::Fresh { genesis: self.unstarted() };
                    steps.push(FormStep::Send(from, FormMessage::Answer { round, standing }));
                }
            }
            FormMessage::Answer { round, standing } => {
                self.answers.insert(from, PeerAnswer { incarnation, round, standing });
                self.maybe_genesis(&mut steps);
                self.maybe_agreed(&mut steps);
                self.on_known(from, &mut steps);
            }
            FormMessage::Genesis { cluster_id, generation, members, .. } => {
                // Accept a genesis only from the maker of the cluster, and only if it has the
                // incarnation of this node. A late genesis may have an earlier incarnation, whose
                // disk is gone.
                let for_me = members.get(&self.identity.node) == Some(&self.identity.incarnation);
                let is_lowest =
                    self.peers.iter().all(|peer| from <= *peer) && from < self.identity.node;
                // The lowest slot may run an older program, which forms a cluster unasked.
                let may_begin = is_lowest && self.may_form() && self.is_wanted();
                let is_maker = generation.recovery.map_or(may_begin, |recovery| {
                    recovery.survivor == from
                        && self.joins.is_none_or(|id| generation.origin == Some(id))
                });
                let may_store = self.identity.state == IdentityState::Fresh
                    && generation.number >= self.identity.generation.number;
                if for_me && is_maker && may_store && members.get(&from) == Some(&incarnation) {
                    if self.identity.cluster_id != Some(cluster_id) {
                        self.identity.cluster_id = Some(cluster_id);
                        self.identity.generation = generation;
                        self.identity.members = members;
                        steps.push(FormStep::Store(self.identity.clone()));
                    }
                    let ack = FormMessage::GenesisAck { cluster_id, version_max: self.version_max };
                    steps.push(FormStep::Send(from, ack));
                }
            }
            FormMessage::GenesisAck { cluster_id, version_max } => {
                let is_for_own_genesis = self.is_maker()
                    && self.identity.cluster_id == Some(cluster_id)
                    && self.identity.members.get(&from) == Some(&incarnation);
                if is_for_own_genesis {
                    self.acked.insert(from, version_max);
                    self.maybe_start(&mut steps);
                }
            }
            // This node is not a member yet, so it has nothing to give up.
            FormMessage::Out { .. } | FormMessage::Agreed { .. } => {}
            FormMessage::Start { cluster_id, version } => {
                if self.identity.state == IdentityState::Fresh
                    && self.identity.cluster_id == Some(cluster_id)
                {
                    self.become_voter(version, &mut steps);
                }
            }
        }
        steps
    }

    /// Warns about a peer, but only once.
    fn warn(&mut self, peer: NodeId, text: String, steps: &mut Vec<FormStep>) {
        if !self.contradicting.contains(peer) {
            self.contradicting.insert(peer);
            steps.push(FormStep::Warn(text));
        }
    }

    /// Returns the sentence about a survivor whose log is not the one with which this node would
    /// begin.
    fn rivalry(&self, other: NodeId) -> String {
        let me = self.identity.node;
        if self.identity.restored.is_some() {
            return format!(
                "{other} and {me} were restored or recovered with different logs, and only one can go \
                 on: stop the node whose log you do not want, empty its directory, and start it again"
            );
        }
        format!(
            "two directories were recovered: that of {other} and that of {me}. Only one log can go on: \
             stop the node whose log you do not want, move its directory away, and start it again"
        )
    }

    /// Handles a question from a survivor, whose log begins this generation.
    fn on_survivor(&mut self, from: NodeId, generation: Generation, steps: &mut Vec<FormStep>) {
        let own = self.identity.generation;
        self.answers.remove(&from);
        if !self.may_belong_to(from, &generation) {
            return;
        }
        // Nodes that were restored with the same log are *twins*. The lowest slot among them makes
        // the genesis, so a twin gives way to a lower slot unless it has made a genesis already.
        let is_twin =
            self.identity.restored.is_some() && self.identity.restored == generation.digest();
        let is_undecided = self.is_survivor() && is_twin && self.identity.cluster_id.is_none();
        if is_undecided && from > self.identity.node {
            return;
        }
        if self.identity.restored.is_some() && !is_twin || self.is_survivor() && !is_undecided {
            self.rivals.insert(from);
            self.warn(from, self.rivalry(from), steps);
            return;
        }
        let is_quarantined = self.identity.state == IdentityState::Quarantined;
        if generation.number > own.number
            || is_quarantined && generation.number == own.number
            || is_undecided
        {
            // This node has no log of its own. It waits for the genesis of this generation, or for
            // a majority that has a leader in an earlier one.
            self.identity.state = IdentityState::Fresh;
            self.identity.cluster_id = None;
            self.identity.members.clear();
            self.identity.generation = Generation { recovery: None, ..generation };
            self.acked.clear();
            steps.push(FormStep::Store(self.identity.clone()));
        }
    }

    /// Reports to the members that all agreed, if in this round each peer either agreed to give up
    /// its generation or had nothing to give up. Only a survivor does this.
    fn maybe_agreed(&self, steps: &mut Vec<FormStep>) {
        let agrees = |peer: &NodeId| {
            self.answers.get(peer).is_some_and(|answered| {
                answered.round == self.round
                    && matches!(
                        answered.standing,
                        Standing::Fresh { .. } | Standing::Known { consent: Consent::Agrees, .. }
                    )
            })
        };
        if !self.is_survivor() || !self.peers.iter().all(agrees) || self.lacks_members().is_some() {
            return;
        }
        let round = self.round;
        let generation = self.identity.generation;
        for (peer, answered) in &self.answers {
            if let Standing::Known { .. } = answered.standing {
                steps.push(FormStep::Send(*peer, FormMessage::Agreed { round, generation }));
            }
        }
    }

    /// Handles the answer of a peer that belongs to a cluster. Normally this node belongs to it,
    /// too, and joins it. But if this node waits for a later generation, or is to begin one, a
    /// majority must report in the current round that it has a leader there.
    fn on_known(&mut self, from: NodeId, steps: &mut Vec<FormStep>) {
        let Standing::Known { cluster_id, generation, members, version, consent, .. } =
            self.answers[&from].standing.clone()
        else {
            return;
        };
        let own = self.identity.generation;
        if !self.may_belong_to(from, &generation) {
            if let (Some(wanted), Some(found)) = (self.joins, generation.origin) {
                let text = format!(
                    "{from} belongs to the cluster {found:032x}, and cluster.id of this node is \
                     {wanted:032x}: correct the id or the addresses (tercet members --toml)"
                );
                self.warn(from, text, steps);
            }
            return;
        }
        let current = self.answers.values().filter(|answered| answered.round == self.round);
        let has_leader = lives_in(cluster_id, current.map(|answered| &answered.standing));
        if let Some(text) = self.number_taken(from).filter(|_| !has_leader) {
            self.warn(from, text, steps);
            return;
        }
        if self.is_survivor() {
            if has_leader {
                let text = format!(
                    "the cluster has a leader in generation {}: the recovery of this directory was a \
                     mistake",
                    generation.number
                );
                steps.push(FormStep::GiveUp(generation, text));
            } else if generation.number >= own.number {
                let text = format!(
                    "generation {} of the cluster began already, with {from}: nobody waits for this \
                     directory. Stop this node, move its directory away, and start it again",
                    generation.number
                );
                self.warn(from, text, steps);
            } else if let Consent::Ahead { .. } = consent {
                let text = consent.of(&from.to_string(), self.identity.node);
                self.warn(from, text, steps);
            }
            return;
        }
        if generation.number < own.number && !has_leader {
            return;
        }
        let me = (self.identity.node, self.identity.incarnation);
        // The cluster was made with this very incarnation. So this is the original directory, which
        // has made no promises yet, and the node can vote at once.
        let from_the_start =
            self.identity.state == IdentityState::Fresh && members.get(&me.0) == Some(&me.1);
        self.identity.cluster_id = Some(cluster_id);
        self.identity.generation = generation;
        self.identity.members = members;
        if from_the_start {
            self.become_voter(version, steps);
        } else {
            self.identity.state = IdentityState::Quarantined;
            steps.push(FormStep::Store(self.identity.clone()));
            steps.push(FormStep::Done);
        }
    }

    /// Returns a sentence if this directory was restored, and a peer belongs to a generation with
    /// its number or a later one. That generation began without this directory.
    fn number_taken(&self, peer: NodeId) -> Option<String> {
        let Standing::Known { generation, members, .. } = &self.answers.get(&peer)?.standing else {
            return None;
        };
        let Identity { node, incarnation, restored, generation: own, .. } = &self.identity;
        let is_founder = members.get(node) == Some(incarnation);
        (restored.is_some() && !is_founder && generation.number >= own.number && own.is_related(generation)).then(|| {
            format!(
                "{node} was restored as generation {}, but {peer} has a log of generation {}. To go on from \
                 the backup, restore it again with --generation {}. To go on from that log, empty the \
                 restored directories",
                own.number,
                generation.number,
                generation.number.saturating_add(1)
            )
        })
    }

    /// Returns a sentence if a new cluster may not have as many nodes as are configured: an even
    /// number, or more than 7. A node that joins a running cluster may know any number of members.
    fn wrong_size(&self) -> Option<String> {
        let count = self.peers.len() + 1;
        let is_wrong = count.is_multiple_of(2) || count > 7;
        (is_wrong && !self.forms_any_size && !self.is_survivor() && self.may_form()).then(|| {
            format!(
                "a new cluster has 1, 3, 5 or 7 nodes, and the list of members has {count}: correct the \
                 list, or start the cluster that this node is to join"
            )
        })
    }

    /// Returns a sentence for people about the recovery of this directory, if it was recovered, or
    /// about a cluster that cannot be formed.
    pub(crate) fn recovery(&self) -> Option<String> {
        let wrong_size = self.wrong_size().filter(|_| self.awaited().is_empty());
        if let Some(why) = wrong_size.or_else(|| self.lacks_members()) {
            return Some(why);
        }
        if let Some(why) = self.answers.keys().find_map(|peer| self.number_taken(*peer)) {
            return Some(why);
        }
        if let Some(rival) = self.rivals.iter().next() {
            return Some(self.rivalry(rival));
        }
        let number = self.identity.generation.number;
        let is_restored = self.identity.restored.is_some();
        if !self.is_survivor() && number > 1 {
            let state = if is_restored { "was restored" } else { "has no log" };
            return Some(format!("this node {state}, and waits for generation {number} to begin"));
        }
        if let Some(id) = self.joins.filter(|_| !self.is_survivor()) {
            return Some(format!(
                "this node has no log, and waits for a member of the cluster {id:032x} (cluster.id): \
                 start the members, or check the network. Take the id out only if that cluster is gone \
                 for good"
            ));
        }
        if let Some(caller) = self.unlisted().next() {
            return Some(format!(
                "this node has no log, and waits for the cluster of {caller}, which has called"
            ));
        }
        let say = |peer: &NodeId| {
            let latest = |answered: &&PeerAnswer| self.is_recent(answered.round);
            match self.answers.get(peer).filter(latest).map(|answered| &answered.standing) {
                None => format!("{peer} does not answer"),
                Some(Standing::Fresh { .. }) => format!("{peer} is ready"),
                Some(Standing::Known { consent, .. }) => {
                    consent.of(&peer.to_string(), self.identity.node)
                }
            }
        };
        self.is_survivor().then(|| {
            let said: Vec<String> = self.peers.iter().map(say).collect();
            let how =
                if is_restored { "restored from a backup" } else { "recovered with a loss (`tercet recover`)" };
            format!(
                "this directory was {how}, and waits for all nodes to begin generation {number} of the \
                 cluster: {}",
                said.join("; ")
            )
        })
    }

    /// Makes a genesis, if this node makes the cluster and all peers are new. A node that was wiped
    /// has a new incarnation, so an older genesis does not fit and is replaced.
    fn maybe_genesis(&mut self, steps: &mut Vec<FormStep>) {
        let all_fresh = self.awaited().is_empty();
        if !all_fresh || !self.is_maker() || self.lacks_members().is_some() {
            return;
        }
        if let Some(why) = self.wrong_size() {
            self.warn(self.identity.node, why, steps);
            return;
        }
        let mut members: BTreeMap<NodeId, Incarnation> =
            self.fresh().map(|(peer, incarnation, _)| (peer, incarnation)).collect();
        members.retain(|node, _| self.voters().any(|voter| voter == *node));
        members.insert(self.identity.node, self.identity.incarnation);
        let is_stored = self.identity.cluster_id.is_some() && self.identity.members == members;
        if !is_stored {
            self.identity.cluster_id = Some(self.next_cluster_id);
            if !self.is_survivor() {
                self.identity.generation = Generation::first(self.next_cluster_id);
            }
            self.next_cluster_id = self.next_cluster_id.wrapping_add(1);
            self.identity.members = members;
            self.acked.clear();
            steps.push(FormStep::Store(self.identity.clone()));
            self.offer_genesis(steps);
        }
        // A cluster of one node has no peers to wait for.
        self.maybe_start(steps);
    }

    /// Sends the genesis to the peers that have not stored it.
    fn offer_genesis(&self, steps: &mut Vec<FormStep>) {
        let Some(cluster_id) = self.identity.cluster_id else { return };
        if !self.is_maker() || !self.awaited().is_empty() {
            return;
        }
        let RecoveryPlan { learners, without, .. } = self.identity.plan;
        let left_out = learners.iter().chain(without.iter()).collect();
        for peer in self.voters().filter(|peer| !self.acked.contains_key(peer)) {
            let Identity { generation, members, .. } = self.identity.clone();
            let genesis = FormMessage::Genesis { cluster_id, generation, members, left_out };
            steps.push(FormStep::Send(peer, genesis));
        }
    }

    /// Makes this node a voter and starts the cluster, if all peers have stored the genesis.
    fn maybe_start(&mut self, steps: &mut Vec<FormStep>) {
        if self.acked.len() < self.voters().count() || self.identity.cluster_id.is_none() {
            return;
        }
        let cluster_id = self.identity.cluster_id.expect("checked above");
        // A later generation keeps its version, so that a recovery or a restore forbids no
        // rollback.
        if !self.is_survivor() {
            self.identity.version = self.acked.values().copied().fold(self.version_max, u32::min);
        }
        self.identity.state = IdentityState::Voter;
        self.identity.plan = RecoveryPlan::default();
        steps.push(FormStep::Store(self.identity.clone()));
        let start = FormMessage::Start { cluster_id, version: self.identity.version };
        steps.extend(self.voters().map(|peer| FormStep::Send(peer, start.clone())));
        steps.push(FormStep::Done);
    }

    /// Makes this founder a voter. It stores the version of the cluster before it votes, because
    /// the maker may be lost before it has told that version in a message of Raft.
    fn become_voter(&mut self, version: u32, steps: &mut Vec<FormStep>) {
        self.identity.version = version.clamp(VERSION_MIN, self.version_max);
        self.identity.state = IdentityState::Voter;
        steps.push(FormStep::Store(self.identity.clone()));
        steps.push(FormStep::Done);
    }

    /// Takes the first steps. A cluster of one node has no peers to ask, and is formed at once
    /// unless it listens.
    pub(crate) fn begin(&mut self) -> Vec<FormStep> {
        let mut steps = Vec::new();
        if let Some(why) = self.lacks_members() {
            steps.push(FormStep::Warn(why));
        }
        if self.peers.is_empty() && self.is_maker() {
            self.maybe_genesis(&mut steps);
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(slots: &[u8]) -> BTreeMap<NodeId, Incarnation> {
        slots.iter().map(|slot| (node(*slot), Incarnation(u128::from(*slot)))).collect()
    }

    fn node(slot: u8) -> NodeId {
        NodeId::new(slot).unwrap()
    }

    /// A node takes part in a new cluster only if that has the configured members. A running cluster
    /// may have changed its members since.
    #[test]
    fn a_new_cluster_has_the_configured_members() {
        for (slots, fits) in
            [(&[1, 2, 3][..], true), (&[1, 2], false), (&[1, 2, 4], false), (&[1, 2, 3, 4], false)]
        {
            let members = members(slots);
            let generation = Generation::default();
            let known = Standing::Known {
                slots: NodeSet::EMPTY,
                cluster_id: 9,
                generation,
                members: members.clone(),
                version: VERSION_MAX,
                voters: slots.len(),
                consent: Consent::Waits,
            };
            for message in [
                FormMessage::Answer { round: 0, standing: known },
                FormMessage::Genesis {
                    cluster_id: 9,
                    generation,
                    members,
                    left_out: NodeSet::EMPTY,
                },
            ] {
                let identity = Identity::new(node(2), Incarnation(2), "demo".to_owned());
                let mut forming = Forming::new(identity, vec![node(1), node(3)], 5, Time(0));
                let steps = forming.on_message(node(1), Incarnation(1), message.clone());
                let fits = fits || matches!(message, FormMessage::Answer { .. });
                let stores = steps.iter().any(|step| matches!(step, FormStep::Store(_)));
                assert_eq!(stores, fits, "{slots:?}: {message:?}");
            }
        }
    }
}
