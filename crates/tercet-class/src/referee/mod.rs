//! Decides whether an answer is allowed.
//!
//! The referee sees every exchange of a run, so it knows what each node can know: which votes and
//! acknowledgements have reached it. A node that leads or commits without that knowledge is wrong even
//! if it is lucky this time. So a bug shows at its cause, long before it loses data.
//!
//! A check must hold for every correct Raft. Where the paper leaves a choice, it asks what the answer
//! means (does this entry conflict?), and not what Tercet would do. A node may put off a duty
//! for some heartbeats.
//!
//! An unsafe answer ends the checks, because later ones rely on it. A milder breach is only noted, so
//! that it hides no unsafe one. So no check may rely on a rule whose breach is noted.

mod clients;
mod commit;
mod elections;
mod log;
mod progress;
mod saving;
mod terms;

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::{NodeId, quorum};

use crate::finding::{Breach, Finding};
use crate::protocol::{Body, Entry, Exchange, Input, Message, Saved, State};
use crate::rule::Weight;
use clients::Request;
pub(crate) use log::common;
use progress::Peer;

/// An error is a breach after which no run can go on.
type Checked = Result<(), Breach>;

/// The milder breaches of one answer.
type Notes = Vec<Breach>;

/// Fails a check by a rule. The words are those of `format!`, and say what the node did.
macro_rules! fail {
    ($rule:ident, $($fact:tt)+) => {
        return Err(crate::finding::breach(crate::rule::Rule::$rule, format!($($fact)+)))
    };
}

/// Fails a check unless a condition holds.
macro_rules! require {
    ($holds:expr, $($failure:tt)+) => {
        if !$holds {
            crate::referee::fail!($($failure)+);
        }
    };
}

/// Notes a breach that is not unsafe, unless a condition holds.
macro_rules! note_unless {
    ($notes:ident, $holds:expr, $rule:ident as $weight:ident, $($fact:tt)+) => {
        if !$holds {
            let breach = crate::finding::breach(crate::rule::Rule::$rule, format!($($fact)+));
            $notes.push(breach.with_weight(crate::rule::Weight::$weight));
        }
    };
}
use {fail, note_unless, require};

/// Fails a check by an unsafe breach, and notes a milder one.
fn fail_or_note(notes: &mut Notes, breach: Breach, weight: Weight) -> Checked {
    let breach = breach.with_weight(weight);
    if weight == Weight::Safety {
        return Err(breach);
    }
    notes.push(breach);
    Ok(())
}

/// Returns the weight of a breach that can at least stall a cluster.
const fn unsafe_if(is_unsafe: bool) -> Weight {
    if is_unsafe { Weight::Safety } else { Weight::Progress }
}

#[derive(Debug, Default)]
pub(crate) struct Referee {
    nodes: Vec<NodeId>,
    known: BTreeMap<NodeId, Knowledge>,
    /// The log of each term's leader, as it was last.
    leaders: BTreeMap<u64, Vec<Entry>>,
    /// The nodes that have led a term.
    have_led: BTreeSet<NodeId>,
    /// The longest log that a leader has committed.
    committed: Vec<Entry>,
    requests: BTreeMap<u64, Request>,
    /// The first time that each node relied on something that it had not saved.
    unsaved: BTreeMap<NodeId, Finding>,
    /// Whether a leader has appended a value in its answer to the submit.
    appends_at_once: bool,
    /// Whether a leader has answered replies with Appends without an end.
    has_endless_chains: bool,
    /// Whether no rule is checked: in a task, or after a disk has lost something, when Raft promises
    /// nothing.
    pub(crate) is_off: bool,
}

/// The votes and replies that have reached a node in its current term, since its start.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    votes: BTreeSet<NodeId>,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    /// The heartbeats since the commit index last rose.
    heartbeats_without_commit: u32,
}

impl Referee {
    pub(crate) fn new(nodes: Vec<NodeId>) -> Self {
        Self { nodes, ..Self::default() }
    }

    /// Checks an exchange. `saved` is the node's disk after it.
    pub(crate) fn check(
        &mut self,
        exchange: &Exchange,
        saved: &Saved,
        notes: &mut Notes,
    ) -> Checked {
        self.learn(exchange);
        // The order decides which of several broken rules is named: the cause before its effects.
        let checked = if self.is_off { Ok(()) } else { self.check_rules(exchange, saved, notes) };
        self.remember(exchange);
        checked?;
        if !self.is_off {
            self.check_replies(exchange, notes)?;
            self.check_progress(exchange, notes);
        }
        self.check_chain(exchange, notes);
        Ok(())
    }

    fn check_rules(&mut self, exchange: &Exchange, saved: &Saved, notes: &mut Notes) -> Checked {
        saving::check_start(exchange, self.nodes.len())?;
        terms::check(exchange, notes)?;
        self.check_election(exchange, notes)?;
        self.check_log(exchange, notes)?;
        self.check_commit(exchange, notes)?;
        elections::check_timer(exchange, notes);
        self.note_unsaved(exchange, saved);
        Ok(())
    }

    /// Adds the input to what the node knows.
    fn learn(&mut self, exchange: &Exchange) {
        let known = self.known.entry(exchange.node).or_default();
        if exchange.after().term != exchange.before.term
            || matches!(exchange.input, Input::Start { .. })
        {
            *known = Knowledge::default();
        }
        if let Some(message) = exchange.current()
            && message.body == (Body::VoteReply { ok: true })
        {
            known.votes.insert(message.from);
        }
        known.note_traffic(exchange);
        self.note_submit(exchange);
    }

    /// Adds the answer to what the referee knows.
    fn remember(&mut self, exchange: &Exchange) {
        let after = exchange.after();
        if !after.leads() {
            return;
        }
        if after.log != exchange.before.log || !exchange.before.leads() {
            self.have_led.insert(exchange.node);
            self.leaders.insert(after.term, after.log.clone());
            self.note_appended(exchange);
        }
        if let Some(more) = after.log.get(self.committed.len()..after.commit) {
            self.committed.extend_from_slice(more);
        }
    }

    pub(crate) fn knowledge(&self, node: NodeId) -> Option<&Knowledge> {
        self.known.get(&node)
    }

    const fn majority(&self) -> usize {
        quorum(self.nodes.len())
    }

    fn peers_of(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(move |other| *other != node)
    }
}

impl Exchange {
    pub(crate) const fn after(&self) -> &State {
        &self.answer.state
    }

    /// Returns the message that the node got, unless it is of another term than the node is in now.
    pub(crate) fn current(&self) -> Option<&Message> {
        self.input.message().filter(|message| message.term == self.after().term)
    }

    pub(crate) fn sent(&self) -> impl Iterator<Item = &Message> {
        self.answer.send.iter().map(|message| &**message)
    }
}

/// Returns names as a list in a sentence.
fn names(nodes: impl IntoIterator<Item = NodeId>) -> String {
    let mut names: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    match names.pop() {
        Some(last) if names.is_empty() => last,
        Some(last) => format!("{} and {last}", names.join(", ")),
        None => "nobody".to_owned(),
    }
}
