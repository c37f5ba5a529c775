//! The coordinator of consumer groups. It runs on the leader, and the groups outlive it in the log.
//!
//! It has no clock, no socket and no log. Its caller gives it inputs, and then polls its
//! [`CoordinatorOutput`]s:
//!
//! ```text
//!  lead, tick ─────────────────────►┌─────────────┐─► Respond, Write            to a client
//!  call ───────────────────────────►│ Coordinator │─► Discover, Load, Store ─┐  to the log
//!  discovered, loaded, stored ─────►└─────────────┘                          │
//!       ▲────────────────────────────────────────────────────────────────────┘
//! ```
//! One rule makes a change of the leader harmless: **each answer waits until the state that it is
//! based on is committed.** So the next leader knows each generation and each assignment that a
//! member has learned. And a deposed leader that has expired its members cannot tell them so,
//! because it cannot store that.
//!
//! Heartbeats are not stored. Instead each member gets a whole session timeout when its group is
//! loaded. The members that leave a large group during a rebalance are stored in batches, after
//! their answers (`LiveGroup::depart`).
//!
//! A new leader *discovers* which groups have members, and *loads* each from the log. After a
//! change it *stores* the group there. A *write* is a permitted change of a group's offsets.

mod consumer;
mod durable;
mod group;
mod io;
mod join;
mod memory;
mod offsets;
mod snapshot;
mod totals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tercet_streams::{Catalog, GroupKind};

use self::durable::{Attempts, CommonState, Durable, GroupStep, WaitingCall};
use self::group::GroupState;
use crate::code::{Code, Refusal};
use crate::groups::ListedGroup;

pub use self::consumer::{Assignment, Assignor, Epochs, Owner, PartitionSlot};
pub use self::durable::{UNREADABLE_MAX, WAIT_MAX};
pub use self::io::{
    Ask, Committing, CoordinatorOutput, GroupAnswer, GroupCall, Heartbeater, InLog, Joiner,
    Leadership, Loaded, OutputTicket, Permit, Rights, StoredGroup,
};
pub use self::memory::MEMORY_BYTES;
pub(crate) use self::memory::{GroupMemory, MemoryCharge};
pub use self::snapshot::{GROUP_BYTES_MAX, GroupPhase, MemberProfile, Options, Snapshot};

/// The interval at which [`Coordinator::tick`] should be called.
pub const TICK: Duration = Duration::from_millis(50);
/// The most time that counts between two inputs. In a longer gap the process was paused, and
/// received no heartbeats.
pub const GAP_MAX: Duration = Duration::from_millis(250);

/// The groups of one node. `W` is a client that waits for an answer. `now` is the time since any
/// fixed start.
#[derive(Debug)]
pub struct Coordinator<W> {
    /// `None` while this node does not lead.
    term: Option<LeadingTerm<W>>,
    shared: CommonState<W>,
    /// The caller's time at the last input.
    last_input: Duration,
}

#[derive(Debug)]
struct LeadingTerm<W> {
    lead: Leadership,
    groups: BTreeMap<String, Durable<W>>,
    /// The search for the groups with members, until it has succeeded. Dead members of a group that
    /// nobody asks for would otherwise stay for ever.
    discovery: Option<Attempts>,
    /// The groups that it has found, and that are not loaded yet.
    unloaded: BTreeSet<String>,
}

impl<W> Coordinator<W> {
    /// Returns the coordinator of a node that does not lead. A group that was empty waits
    /// `initial_delay` for each further member, because a later one costs a generation and a
    /// heartbeat interval.
    pub fn new(initial_delay: Duration) -> Self {
        let shared = CommonState {
            now: Duration::ZERO,
            initial_delay,
            memory: GroupMemory::default(),
            topics: None,
            outputs: VecDeque::new(),
            last_ticket: 0,
        };
        Self { term: None, shared, last_input: Duration::ZERO }
    }

    /// Returns the next thing to do. Call it after each input until it returns `None`.
    pub fn poll(&mut self) -> Option<CoordinatorOutput<W>> {
        self.shared.outputs.pop_front()
    }

    /// Says whether this node leads. Call it when that changes, or before each other input.
    pub fn lead(&mut self, now: Duration, lead: Option<Leadership>) {
        self.pass_time(now);
        if let Some(ended) = self.term.take_if(|term| Some(term.lead) != lead) {
            self.shared.topics = None;
            for waiter in ended.groups.into_values().flat_map(Durable::into_waiters) {
                let answer = GroupAnswer::Refused(Code::NotCoordinator);
                self.shared.outputs.push_back(CoordinatorOutput::Respond(waiter, answer));
            }
        }
        let Some(lead) = lead else { return };
        let term = self.term.get_or_insert_with(|| LeadingTerm {
            lead,
            groups: BTreeMap::new(),
            discovery: Some(Attempts::default()),
            unloaded: BTreeSet::new(),
        });
        term.discover(&mut self.shared);
    }

    /// Returns whether it has [seen](Self::see) the topics in this term.
    pub const fn knows_topics(&self) -> bool {
        self.shared.topics.is_some()
    }

    /// Shows it the topics, before a call for a group of the consumer protocol. The first catalog
    /// of a term counts only with that term as `confirmed_in`: an older one would lack topics that
    /// the last leader has assigned.
    pub fn see(&mut self, catalog: &Catalog, confirmed_in: Option<u64>) {
        if self.knows_topics()
            || self.term.as_ref().is_some_and(|term| Some(term.lead.term) == confirmed_in)
        {
            self.shared.topics.get_or_insert_default().follow(catalog);
        }
    }

    /// Takes a client's request. One [`CoordinatorOutput::Respond`] or [`CoordinatorOutput::Write`]
    /// returns the waiter, unless its client goes away.
    pub fn call(&mut self, now: Duration, call: GroupCall, waiter: W) {
        self.pass_time(now);
        let Some(term) = &mut self.term else {
            let answer = GroupAnswer::Refused(Code::NotCoordinator);
            return self.shared.outputs.push_back(CoordinatorOutput::Respond(waiter, answer));
        };
        let name = call.group.clone();
        let deadline = self.shared.now + WAIT_MAX;
        let step = &mut GroupStep { name: &name, lead: term.lead, shared: &mut self.shared };
        let durable = term.groups.entry(name.clone()).or_default();
        // A tool may wait for exactly one session timeout, so its answer must not lag by a tick.
        if matches!(
            call.ask,
            Ask::Describe
                | Ask::DescribeConsumers
                | Ask::DescribeShare
                | Ask::DeleteOffsets(_)
                | Ask::Delete
        ) {
            durable.expire(step, &|_| false);
        }
        durable.call(step, WaitingCall { waiter, call, deadline });
    }

    /// Takes the result of an [`CoordinatorOutput::Discover`]: the groups with members, or `None`
    /// if the barrier failed.
    pub fn discovered(&mut self, now: Duration, ticket: OutputTicket, names: Option<Vec<String>>) {
        self.pass_time(now);
        let Some(term) = &mut self.term else { return };
        let Some(discovery) = &mut term.discovery else { return };
        let is_current = discovery.end(self.shared.now, ticket, names.is_some());
        let Some(names) = names.filter(|_| is_current) else { return };
        term.discovery = None;
        for name in names {
            let step = &mut GroupStep { name: &name, lead: term.lead, shared: &mut self.shared };
            let durable = term.groups.entry(name.clone()).or_default();
            durable.settle(step);
            if durable.group.is_none() {
                term.unloaded.insert(name);
            }
        }
    }

    /// Takes the result of an [`CoordinatorOutput::Load`].
    pub fn loaded(&mut self, now: Duration, ticket: OutputTicket, name: &str, loaded: Loaded) {
        self.pass_time(now);
        let Some(term) = &mut self.term else { return };
        let Some(durable) = term.groups.get_mut(name) else { return };
        let step = &mut GroupStep { name, lead: term.lead, shared: &mut self.shared };
        durable.loaded(step, ticket, loaded);
        if durable.group.is_some() {
            term.unloaded.remove(name);
        }
    }

    /// Takes the outcome of an [`CoordinatorOutput::Store`]. An unknown one counts as a failure.
    pub fn stored(&mut self, now: Duration, ticket: OutputTicket, name: &str, is_committed: bool) {
        self.pass_time(now);
        let Some(term) = &mut self.term else { return };
        let Some(durable) = term.groups.get_mut(name) else { return };
        let step = &mut GroupStep { name, lead: term.lead, shared: &mut self.shared };
        durable.stored(step, ticket, is_committed);
    }

    /// Takes the outcome of an [`CoordinatorOutput::Store`] that can never succeed, because the log
    /// has another kind of group with this name. The group is forgotten, and its clients get the
    /// refusal.
    pub fn refused(&mut self, ticket: OutputTicket, name: &str, why: &Refusal) {
        let Some(term) = &mut self.term else { return };
        if term.groups.get(name).is_some_and(|durable| durable.awaits(ticket)) {
            let durable = term.groups.remove(name).expect("it was found");
            for waiter in durable.into_waiters() {
                let answer = GroupAnswer::Denied(why.clone());
                self.shared.outputs.push_back(CoordinatorOutput::Respond(waiter, answer));
            }
        }
    }

    /// Ends what has timed out, and repeats what has failed. `is_gone` says whether a client has
    /// stopped waiting.
    pub fn tick(&mut self, now: Duration, is_gone: impl Fn(&W) -> bool) {
        self.pass_time(now);
        let Some(term) = &mut self.term else { return };
        let shared = &mut self.shared;
        term.discover(shared);
        let lead = term.lead;
        term.groups
            .retain(|name, durable| durable.tick(&mut GroupStep { name, lead, shared }, &is_gone));
        shared.memory.forget_idle_names();
    }

    /// Lists the groups that a client may see. `in_log` has the groups that the caller has found
    /// behind a read barrier, each with the type of its protocol. A node that does not lead has
    /// none, because clients ask all.
    ///
    /// # Errors
    /// `CoordinatorLoadInProgress` until the groups with members are loaded.
    pub fn list(
        &self,
        rights: &Rights,
        in_log: &BTreeMap<String, (InLog, String, GroupKind)>,
    ) -> Result<Vec<ListedGroup>, Code> {
        let Some(term) = &self.term else { return Ok(Vec::new()) };
        if term.discovery.is_some() || !term.unloaded.is_empty() {
            return Err(Code::CoordinatorLoadInProgress);
        }
        let names: BTreeSet<_> = in_log.keys().chain(term.groups.keys()).collect();
        let mut listed = Vec::new();
        for name in names {
            let stored = in_log.get(name);
            let live = term.groups.get(name).and_then(|durable| durable.group.as_ref());
            if let Some(group) = live.filter(|group| group.state != GroupState::Empty) {
                let in_log = stored.map_or(InLog::Missing, |(in_log, ..)| *in_log);
                if group.is_open_to(rights, in_log) {
                    listed.push(ListedGroup {
                        group: name.clone(),
                        protocol_type: group.protocol_type.clone(),
                        kind: group.kind,
                        state: group.state_name(),
                    });
                }
            } else if let Some((InLog::Visible, protocol_type, kind)) = stored {
                listed.push(ListedGroup {
                    group: name.clone(),
                    protocol_type: protocol_type.clone(),
                    kind: *kind,
                    state: "Empty",
                });
            }
        }
        Ok(listed)
    }

    /// Returns the number of the groups in memory, and the bytes that their members are charged.
    pub fn usage(&self) -> (usize, usize) {
        (self.term.as_ref().map_or(0, |term| term.groups.len()), self.shared.memory.used())
    }

    /// Returns the size of a group's members and assignments, or 0 if it is not in memory.
    pub fn bytes_of(&self, name: &str) -> usize {
        let group = self.term.as_ref().and_then(|term| term.groups.get(name)?.group.as_ref());
        group.map_or(0, |group| {
            // A description names a topic again for each of its members.
            // Each mention takes about 96 bytes besides the name.
            let named = group.assignment.topics.values().map(|(name, slots)| {
                (96 + name.as_str().len()) * slots.len().min(group.members.len())
            });
            group.totals.bytes
                + group.assignment.bytes()
                + named.sum::<usize>()
                + group.shared_bytes(self.shared.topics.as_ref())
                + group.members.values().map(|member| member.assignment.len()).sum::<usize>()
        })
    }

    /// Advances the coordinator's own clock, which leaves out the pauses of the process.
    fn pass_time(&mut self, now: Duration) {
        self.shared.now += now.saturating_sub(self.last_input).min(GAP_MAX);
        self.last_input = self.last_input.max(now);
    }
}

impl<W> LeadingTerm<W> {
    fn discover(&mut self, shared: &mut CommonState<W>) {
        if let Some(attempts) = &mut self.discovery
            && let Some(ticket) = attempts.begin(shared)
        {
            shared.outputs.push_back(CoordinatorOutput::Discover(ticket));
        }
    }
}
