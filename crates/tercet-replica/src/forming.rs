//! How a cluster is formed, and how a node without state finds the cluster that it belongs to.
//!
//! A node with an empty directory may be new, or may have lost its disk. It cannot tell which, so
//! it asks *all* configured peers. If any of them knows a cluster, the node belongs to that cluster
//! and must rejoin it. Only if all peers are as new as the node does the lowest slot create the
//! cluster. It sends the *genesis*: the cluster's id, generation and members. So neither one wiped
//! node nor two of three can create a second, empty cluster.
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

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{Incarnation, NodeId, NodeSet, Time, quorum};

use crate::identity::{Generation, Identity, IdentityState};

/// A node's answer to the question which cluster it belongs to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Standing {
    /// The node does not belong to a running cluster, as far as it knows.
    Fresh {
        /// The genesis that the node holds, if any.
        genesis: Option<UnconfirmedGenesis>,
    },
    /// The node belongs to this cluster.
    Known {
        /// The id of the cluster.
        cluster_id: u128,
        /// The generation of the cluster.
        generation: Generation,
        /// The members at the beginning of that generation.
        members: BTreeMap<NodeId, Incarnation>,
        /// The number of members that vote now.
        voters: usize,
        /// Whether the node would give up this generation for the one that the sender of the
        /// question wants to begin.
        consent: Consent,
    },
}

/// Whether a member would give up its generation for the one that a survivor wants to begin.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Consent {
    /// No: the member is a voter, and leads or hears a leader.
    Lives,
    /// Not yet: the member has not been without a leader for long enough.
    Waits,
    /// No: the member has entries that the survivor lacks, and they may have been acknowledged. An
    /// operator must decide.
    Ahead {
        /// The number of these entries.
        entries: u64,
    },
    /// Yes.
    Agrees,
}

impl Consent {
    /// Returns the sentence that explains the answer of `member` to `survivor`.
    pub(crate) fn of(self, member: &str, survivor: NodeId) -> String {
        match self {
            Self::Lives => format!("{member} hears a leader, and gives nothing up"),
            Self::Waits => {
                format!("{member} has not been without a leader for long enough to agree")
            }
            Self::Ahead { entries } => format!(
                "{member} has {entries} entries that {survivor} lacks, and does not give them up by \
                 itself. To go on without them, stop it, move its directory away, and start it again"
            ),
            Self::Agrees => format!("{member} agrees"),
        }
    }
}

/// Returns whether a majority of its voters reports that this cluster has a leader.
pub(crate) fn lives_in<'a>(
    cluster_id: u128,
    standings: impl Iterator<Item = &'a Standing>,
) -> bool {
    let says_so = |standing: &Standing| match standing {
        Standing::Known { cluster_id: id, consent: Consent::Lives, voters, .. } => {
            (*id == cluster_id).then_some(*voters)
        }
        Standing::Known { .. } | Standing::Fresh { .. } => None,
    };
    let voters: Vec<usize> = standings.filter_map(says_so).collect();
    voters.iter().max().is_some_and(|all| voters.len() >= quorum(*all))
}

/// A genesis that a node has stored without having heard that the cluster started.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct UnconfirmedGenesis {
    /// The id of the cluster that it would start.
    pub cluster_id: u128,
    /// The node that made it, with the incarnation that the node had.
    pub maker: (NodeId, Incarnation),
}

/// A message between nodes while a cluster is formed, or while a later generation of it begins.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum FormMessage {
    /// Asks which cluster the receiver belongs to.
    Ask {
        /// The number of the round. The answer repeats it, so that an answer to an earlier round
        /// can be told apart. It is 0 if that does not matter.
        round: u64,
        /// The generation that an operator lets the sender begin from its log. `None` unless the
        /// sender is a survivor. The receiver answers whether it would give up its own generation.
        begins: Option<Generation>,
    },
    /// Answers an `Ask`.
    Answer {
        /// The round of the question.
        round: u64,
        /// The cluster that the sender belongs to.
        standing: Standing,
    },
    /// Reports that all members agreed in this round, so that the receiver gives up its generation.
    /// Only a survivor sends it.
    Agreed {
        /// The round in which they agreed.
        round: u64,
        /// The generation that begins.
        generation: Generation,
    },
    /// Asks a fresh node to store the genesis of a cluster. The maker of the cluster sends it.
    Genesis {
        /// The id of the cluster.
        cluster_id: u128,
        /// The generation of the cluster.
        generation: Generation,
        /// The members of the cluster.
        members: BTreeMap<NodeId, Incarnation>,
    },
    /// Reports that the sender has stored the genesis.
    GenesisAck {
        /// The id in the genesis.
        cluster_id: u128,
    },
    /// Reports that all nodes have stored the genesis. The receiver becomes a voter.
    Start {
        /// The id of the cluster that starts.
        cluster_id: u128,
    },
    /// Reports that a committed entry took the receiver's disk out.
    Out {
        /// The disk.
        incarnation: Incarnation,
        /// Whether the slot is gone or has another machine. Otherwise the receiver rejoins with an
        /// empty log.
        is_removed: bool,
    },
}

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
    peers: Vec<NodeId>,
    /// The cluster id for the next genesis that this node makes. Each genesis gets another id.
    next_cluster_id: u128,
    answers: BTreeMap<NodeId, PeerAnswer>,
    /// The number of the current round, which ends at `round_ends`.
    round: u64,
    round_ends: Time,
    /// The peers that have stored the genesis in `identity`.
    acked: NodeSet,
    ask_at: Time,
    /// The peers about which a warning was given already.
    contradicting: NodeSet,
    /// Whether a new cluster may have an even number of nodes, or more than 7.
    pub(crate) forms_any_size: bool,
}

impl Forming {
    /// Creates the state of a node that has just started. `cluster_id` must be random. It becomes
    /// the id of the cluster if this node makes it. Its upper half is the number of the first
    /// round, so that no two processes use the same rounds.
    pub(crate) fn new(identity: Identity, peers: Vec<NodeId>, cluster_id: u128, now: Time) -> Self {
        assert!(
            matches!(identity.state, IdentityState::Fresh | IdentityState::Survivor)
                || identity.cluster_id.is_none(),
            "a node that knows its cluster does not form one"
        );
        Self {
            identity,
            peers,
            next_cluster_id: cluster_id,
            answers: BTreeMap::new(),
            round: u64::try_from(cluster_id >> 64).expect("half of the bits"),
            round_ends: now,
            acked: NodeSet::EMPTY,
            ask_at: now,
            contradicting: NodeSet::EMPTY,
            forms_any_size: true,
        }
    }

    /// Asks this node, too, from now on, because it belongs to a running cluster.
    pub(crate) fn hear_of(&mut self, node: NodeId) {
        if !self.is_survivor() && node != self.identity.node && !self.peers.contains(&node) {
            self.peers.push(node);
        }
    }

    pub(crate) const fn poll_timeout(&self) -> Time {
        self.ask_at
    }

    /// Returns the peers for which this node waits: those that have not answered, or that belong to
    /// a cluster. If all peers are fresh, something may still have been committed under an older
    /// genesis (`undecided`). Then the node waits for the peers that do not hold that genesis. Only
    /// their old directories can tell whether the cluster started.
    pub(crate) fn awaited(&self) -> Vec<NodeId> {
        let without = |genesis: Option<UnconfirmedGenesis>| {
            let holds = |peer: &NodeId| {
                self.fresh().any(|(other, _, held)| {
                    other == *peer && (genesis.is_none() || held == genesis)
                })
            };
            self.peers.iter().copied().filter(|peer| !holds(peer)).collect::<Vec<_>>()
        };
        let silent = without(None);
        match self.undecided().filter(|_| silent.is_empty()) {
            None => silent,
            undecided => without(undecided),
        }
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
            genesis.maker != me && holders < majority
        };
        held().find(is_undecided)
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
        self.is_survivor() || is_new && is_lowest && self.identity.generation.number <= 1
    }

    /// Asks all peers again, if that is due, and repeats the genesis to those that have not stored
    /// it.
    pub(crate) fn on_timeout(&mut self, now: Time) -> Vec<FormStep> {
        if now < self.ask_at {
            return Vec::new();
        }
        self.ask_at = now.after(ASK_INTERVAL);
        if now >= self.round_ends {
            self.round = self.round.wrapping_add(1);
            self.round_ends = now.after(ROUND);
        }
        let mut steps = Vec::new();
        let begins = self.is_survivor().then_some(self.identity.generation);
        for peer in &self.peers {
            steps.push(FormStep::Send(*peer, FormMessage::Ask { round: self.round, begins }));
        }
        self.offer_genesis(&mut steps);
        steps
    }

    /// Returns whether a new cluster would have the configured members. Other messages have none.
    pub(crate) fn is_of_this_cluster(&self, message: &FormMessage) -> bool {
        let FormMessage::Genesis { members, .. } = message else { return true };
        let is_member = |node: &NodeId| *node == self.identity.node || self.peers.contains(node);
        members.len() == self.peers.len() + 1 && members.keys().all(is_member)
    }

    pub(crate) fn on_message(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        message: FormMessage,
    ) -> Vec<FormStep> {
        let mut steps = Vec::new();
        if !self.peers.contains(&from) || !self.is_of_this_cluster(&message) {
            return steps;
        }
        match message {
            FormMessage::Ask { round, begins } => {
                if let Some(generation) = begins {
                    self.on_survivor(from, generation, &mut steps);
                }
                if !self.is_survivor() {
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
            FormMessage::Genesis { cluster_id, generation, members } => {
                // Accept a genesis only from the maker of the cluster, and only if it has the
                // incarnation of this node. A late genesis may have an earlier incarnation, whose
                // disk is gone.
                let for_me = members.get(&self.identity.node) == Some(&self.identity.incarnation);
                let is_lowest =
                    self.peers.iter().all(|peer| from <= *peer) && from < self.identity.node;
                let is_maker =
                    generation.recovery.map_or(is_lowest, |recovery| recovery.survivor == from);
                let may_form = self.identity.state == IdentityState::Fresh
                    && generation.number >= self.identity.generation.number;
                if for_me && is_maker && may_form && members.get(&from) == Some(&incarnation) {
                    if self.identity.cluster_id != Some(cluster_id) {
                        self.identity.cluster_id = Some(cluster_id);
                        self.identity.generation = generation;
                        self.identity.members = members;
                        steps.push(FormStep::Store(self.identity.clone()));
                    }
                    steps.push(FormStep::Send(from, FormMessage::GenesisAck { cluster_id }));
                }
            }
            FormMessage::GenesisAck { cluster_id } => {
                let mine = self.is_maker()
                    && self.identity.cluster_id == Some(cluster_id)
                    && self.identity.members.get(&from) == Some(&incarnation);
                if mine {
                    self.acked.insert(from);
                    self.maybe_start(&mut steps);
                }
            }
            // This node is not a member yet, so it has nothing to give up.
            FormMessage::Out { .. } | FormMessage::Agreed { .. } => {}
            FormMessage::Start { cluster_id } => {
                if self.identity.state == IdentityState::Fresh
                    && self.identity.cluster_id == Some(cluster_id)
                {
                    self.become_voter(&mut steps);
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

    /// Handles a question from a survivor, whose log begins this generation.
    fn on_survivor(&mut self, from: NodeId, generation: Generation, steps: &mut Vec<FormStep>) {
        let own = self.identity.generation;
        self.answers.remove(&from);
        if !own.is_related(&generation) {
            return;
        }
        if self.is_survivor() {
            let (number, me) = (generation.number, self.identity.node);
            let text = format!(
                "two directories were recovered: that of {from} (generation {number}) and that of \
                 {me} (generation {}). Only one log can go on: stop the node whose log you do not \
                 want, move its directory away, and start it again",
                own.number
            );
            self.warn(from, text, steps);
            return;
        }
        let is_quarantined = self.identity.state == IdentityState::Quarantined;
        if generation.number > own.number || is_quarantined && generation.number == own.number {
            // This node has no log. It waits for the genesis of this generation, or for a majority
            // that has a leader in an earlier one.
            self.identity.state = IdentityState::Fresh;
            self.identity.cluster_id = None;
            self.identity.members.clear();
            self.identity.generation = Generation { recovery: None, ..generation };
            self.acked = NodeSet::EMPTY;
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
        if !self.is_survivor() || !self.peers.iter().all(agrees) {
            return;
        }
        let (round, generation) = (self.round, self.identity.generation);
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
        let Standing::Known { cluster_id, generation, members, consent, .. } =
            self.answers[&from].standing.clone()
        else {
            return;
        };
        let own = self.identity.generation;
        if !own.is_related(&generation) {
            return;
        }
        let now = self.answers.values().filter(|answered| answered.round == self.round);
        let lives = lives_in(cluster_id, now.map(|answered| &answered.standing));
        if self.is_survivor() {
            if lives {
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
        if generation.number < own.number && !lives {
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
            self.become_voter(steps);
        } else {
            self.identity.state = IdentityState::Quarantined;
            steps.push(FormStep::Store(self.identity.clone()));
            steps.push(FormStep::Done);
        }
    }

    /// Returns why this node does not form a cluster of all the nodes that it knows. A node that joins
    /// a running cluster may know any number of members.
    fn wrong_size(&self) -> Option<String> {
        let count = self.peers.len() + 1;
        let is_wrong = count.is_multiple_of(2) || count > 7;
        (is_wrong && !self.forms_any_size && !self.is_survivor()).then(|| {
            format!(
                "a new cluster has 1, 3, 5 or 7 nodes, and the list of members has {count}: correct the \
                 list, or start the cluster that this node is to join"
            )
        })
    }

    /// Returns a sentence for people about the recovery of this directory, if it was recovered, or about
    /// a cluster that cannot be formed.
    pub(crate) fn recovery(&self) -> Option<String> {
        if let Some(why) = self.wrong_size().filter(|_| self.awaited().is_empty()) {
            return Some(why);
        }
        let say = |peer: &NodeId| {
            let latest = |answered: &&PeerAnswer| self.round.wrapping_sub(answered.round) <= 1;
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
            format!(
                "this directory was recovered with a loss (`tercet recover`), and waits for all nodes \
                 to begin generation {} of the cluster: {}",
                self.identity.generation.number,
                said.join("; ")
            )
        })
    }

    /// Makes a genesis, if this node makes the cluster and all peers are new. A node that was wiped
    /// has a new incarnation, so an older genesis does not fit and is replaced.
    fn maybe_genesis(&mut self, steps: &mut Vec<FormStep>) {
        let all_fresh = self.awaited().is_empty();
        if !all_fresh || !self.is_maker() {
            return;
        }
        if let Some(why) = self.wrong_size() {
            self.warn(self.identity.node, why, steps);
            return;
        }
        let mut members: BTreeMap<NodeId, Incarnation> =
            self.fresh().map(|(peer, incarnation, _)| (peer, incarnation)).collect();
        members.insert(self.identity.node, self.identity.incarnation);
        let is_stored = self.identity.cluster_id.is_some() && self.identity.members == members;
        if !is_stored {
            self.identity.cluster_id = Some(self.next_cluster_id);
            if !self.is_survivor() {
                self.identity.generation = Generation::first(self.next_cluster_id);
            }
            self.next_cluster_id = self.next_cluster_id.wrapping_add(1);
            self.identity.members = members;
            self.acked = NodeSet::EMPTY;
            steps.push(FormStep::Store(self.identity.clone()));
            self.offer_genesis(steps);
        }
        // A cluster of one node has no peers to wait for.
        self.maybe_start(steps);
    }

    /// Sends the genesis to the peers that have not stored it.
    fn offer_genesis(&self, steps: &mut Vec<FormStep>) {
        let (Some(cluster_id), true) = (self.identity.cluster_id, self.is_maker()) else {
            return;
        };
        if !self.awaited().is_empty() {
            return;
        }
        for peer in &self.peers {
            if !self.acked.contains(*peer) {
                let Identity { generation, members, .. } = self.identity.clone();
                let genesis = FormMessage::Genesis { cluster_id, generation, members };
                steps.push(FormStep::Send(*peer, genesis));
            }
        }
    }

    /// Makes this node a voter and starts the cluster, if all peers have stored the genesis.
    fn maybe_start(&mut self, steps: &mut Vec<FormStep>) {
        if self.acked.len() < self.peers.len() || self.identity.cluster_id.is_none() {
            return;
        }
        let cluster_id = self.identity.cluster_id.expect("checked above");
        let store =
            FormStep::Store(Identity { state: IdentityState::Voter, ..self.identity.clone() });
        self.identity.state = IdentityState::Voter;
        steps.push(store);
        for peer in &self.peers {
            steps.push(FormStep::Send(*peer, FormMessage::Start { cluster_id }));
        }
        steps.push(FormStep::Done);
    }

    fn become_voter(&mut self, steps: &mut Vec<FormStep>) {
        self.identity.state = IdentityState::Voter;
        steps.push(FormStep::Store(self.identity.clone()));
        steps.push(FormStep::Done);
    }

    /// Forms a cluster of one node, which has no peers to ask. Does nothing in a larger cluster.
    pub(crate) fn begin(&mut self) -> Vec<FormStep> {
        let mut steps = Vec::new();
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
                cluster_id: 9,
                generation,
                members: members.clone(),
                voters: slots.len(),
                consent: Consent::Waits,
            };
            for message in [
                FormMessage::Answer { round: 0, standing: known },
                FormMessage::Genesis { cluster_id: 9, generation, members },
            ] {
                let identity = Identity {
                    node: node(2),
                    incarnation: Incarnation(2),
                    cluster_name: "demo".to_owned(),
                    cluster_id: None,
                    generation,
                    state: IdentityState::Fresh,
                    members: BTreeMap::new(),
                    has_remains: false,
                };
                let mut forming = Forming::new(identity, vec![node(1), node(3)], 5, Time(0));
                let steps = forming.on_message(node(1), Incarnation(1), message.clone());
                let fits = fits || matches!(message, FormMessage::Answer { .. });
                let stores = steps.iter().any(|step| matches!(step, FormStep::Store(_)));
                assert_eq!(stores, fits, "{slots:?}: {message:?}");
            }
        }
    }
}
