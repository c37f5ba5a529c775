//! Keeps a group and its copy in the log in step: loads it, stores its changes, and holds its
//! answers until the state that they are based on is committed.
//!
//! ```text
//!  committed  ≤  the revision of the store in flight  ≤  group.revision
//! ```
//! A group's *revision* counts its changes. A *store* appends the whole group to the log. One is in
//! flight at a time, and takes all changes up to its start.
//!
//! The *fence* is the generation with which the log accepts commits of offsets. A commit that came
//! before the store of a new fence would be refused, so it is deferred. `W` is a client that waits.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tercet_streams::GroupKind;

use super::consumer::KnownTopics;
use super::group::{GroupState, LiveGroup, NewAnswer};
use super::io::{
    Ask, CoordinatorOutput, GroupAnswer, GroupCall, Leadership, Loaded, OutputTicket, Permit,
    StoredGroup,
};
use super::join::Applicant;
use super::memory::GroupMemory;
use super::offsets::Allowed;
use super::snapshot::Snapshot;
use crate::code::Code;
use crate::groups::SyncRequest;

/// How long a request waits for a load or a store.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the record of the members may be unreadable before the group goes on without them.
pub const UNREADABLE_MAX: Duration = Duration::from_secs(10);
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a group without members stays in memory after a commit, so that the next one needs no
/// load.
const LINGER: Duration = Duration::from_secs(2);
/// The longest name for which it does. That memory is charged to nobody.
const LINGER_NAME_BYTES: usize = 256;

/// Each step of a member of the consumer protocol stores its whole group. So a group may store 4
/// MiB a second, and save up for a quarter of a second.
const PACE_PER_BYTE: Duration = Duration::from_nanos(238);
const PACE_BURST: Duration = Duration::from_millis(250);

/// The state that all groups share.
#[derive(Debug)]
pub(super) struct CommonState<W> {
    /// The coordinator's own time, which leaves out the pauses of the process.
    pub(super) now: Duration,
    pub(super) initial_delay: Duration,
    pub(super) memory: GroupMemory,
    /// `None` until a read barrier of this term has confirmed a catalog.
    pub(super) topics: Option<KnownTopics>,
    pub(super) outputs: VecDeque<CoordinatorOutput<W>>,
    pub(super) last_ticket: u64,
}

/// An operation of the caller that is repeated with backoff until it succeeds.
#[derive(Default, Debug)]
pub(super) struct Attempts {
    in_flight: Option<OutputTicket>,
    failures: u32,
    not_before: Duration,
}

impl Attempts {
    /// Returns the ticket of a new attempt, if one is due.
    pub(super) fn begin<W>(&mut self, shared: &mut CommonState<W>) -> Option<OutputTicket> {
        if self.in_flight.is_some() || shared.now < self.not_before {
            return None;
        }
        shared.last_ticket += 1;
        self.in_flight = Some(OutputTicket(shared.last_ticket));
        self.in_flight
    }

    /// Ends an attempt. Returns false if the ticket is stale.
    pub(super) fn end(&mut self, now: Duration, ticket: OutputTicket, has_succeeded: bool) -> bool {
        if self.in_flight.take_if(|own| *own == ticket).is_none() {
            return false;
        }
        if has_succeeded {
            self.failures = 0;
        } else {
            self.not_before = now + BACKOFF_MAX.min(BACKOFF_FIRST * (1 << self.failures.min(10)));
            self.failures = self.failures.saturating_add(1);
        }
        true
    }
}

/// A group in the memory of the leader.
#[derive(Debug)]
pub(super) struct Durable<W> {
    /// `None` until it is loaded.
    pub(super) group: Option<LiveGroup<W>>,
    /// The attempts to load the group, and after that the attempts to store it.
    attempts: Attempts,
    /// When a load first found the record of the members unreadable.
    unreadable_since: Option<Duration>,
    /// The latest revision that the log is known to hold.
    committed: u64,
    /// The revision of the latest store.
    sent: u64,
    /// The fence of that store.
    sent_fence: Option<i32>,
    /// The time at which all stores so far are within the pace.
    paced_until: Duration,
    /// The group's [fence](LiveGroup::fence).
    fence: Option<i32>,
    /// The revision that has set the fence.
    fence_revision: u64,
    /// The calls that wait for the load, or for the fence to be committed.
    deferred: Vec<WaitingCall<W>>,
    /// The answers that wait for a revision, in order.
    held: VecDeque<HeldAnswer<W>>,
    /// The time until which it stays in memory even without members. See `LINGER`.
    lingers_until: Duration,
}

/// A call that has not been carried out yet.
#[derive(Debug)]
pub(super) struct WaitingCall<W> {
    pub(super) waiter: W,
    pub(super) call: GroupCall,
    /// The time until which it may be deferred.
    pub(super) deadline: Duration,
}

/// What a group makes of a call.
enum CallDecision<'a> {
    Answer(GroupAnswer),
    /// The client may change the offsets, except in these topics.
    Write(BTreeMap<String, Code>),
    /// The group takes the waiter of a join or a sync, because other members may have to act first.
    Join(Box<Applicant>),
    Sync(&'a SyncRequest),
}

#[derive(Debug)]
struct HeldAnswer<W> {
    waiter: W,
    member: Option<String>,
    answer: GroupAnswer,
    revision: u64,
    deadline: Duration,
}

impl<W> Default for Durable<W> {
    fn default() -> Self {
        Self {
            group: None,
            attempts: Attempts::default(),
            unreadable_since: None,
            committed: 0,
            sent: 0,
            sent_fence: None,
            paced_until: Duration::ZERO,
            fence: None,
            fence_revision: 0,
            deferred: Vec::new(),
            held: VecDeque::new(),
            lingers_until: Duration::ZERO,
        }
    }
}

/// One group's view of the coordinator during a step.
pub(super) struct GroupStep<'a, W> {
    pub(super) name: &'a str,
    pub(super) lead: Leadership,
    pub(super) shared: &'a mut CommonState<W>,
}

impl<W> Durable<W> {
    /// Carries out a call, or defers it.
    pub(super) fn call(&mut self, step: &mut GroupStep<'_, W>, waiting: WaitingCall<W>) {
        let Some(group) = &mut self.group else {
            self.deferred.push(waiting);
            return self.settle(step);
        };
        let now = step.shared.now;
        let call = &waiting.call;
        let is_consumer = group.state == GroupState::Consumer;
        let is_commit = matches!(call.ask, Ask::Commit(..) | Ask::CommitPending(..));
        // In the consumer protocol the fence may rise all the time, so a commit cannot wait for it.
        // It takes the fence of the latest store instead, which reaches the log before it.
        let fence_ahead = self.sent_fence.filter(|_| is_consumer && is_commit);
        match group.decide(call, step.shared) {
            CallDecision::Answer(answer) => {
                let member = call.ask.member().map(str::to_owned);
                group.answers.push(NewAnswer { waiter: waiting.waiter, member, answer });
            }
            CallDecision::Join(applicant) => {
                group.join(*applicant, call.in_log, waiting.waiter, step.shared);
            }
            CallDecision::Sync(request) => {
                group.sync(now, request.clone(), waiting.waiter, &mut step.shared.memory);
            }
            // The log would refuse the write, because it has another generation.
            CallDecision::Write(_)
                if self.committed < self.fence_revision && fence_ahead.is_none() =>
            {
                self.deferred.push(waiting);
            }
            CallDecision::Write(refused) => {
                let lingers = is_commit && step.name.len() <= LINGER_NAME_BYTES;
                self.lingers_until = if lingers { now + LINGER } else { now };
                let generation = fence_ahead.or(self.fence);
                let permit = Permit { term: step.lead.term, generation, refused };
                step.shared.outputs.push_back(CoordinatorOutput::Write(waiting.waiter, permit));
            }
        }
        self.settle(step);
    }

    pub(super) fn loaded(
        &mut self,
        step: &mut GroupStep<'_, W>,
        ticket: OutputTicket,
        loaded: Loaded,
    ) {
        let now = step.shared.now;
        if self.group.is_some() || self.attempts.in_flight != Some(ticket) {
            return;
        }
        let found = match loaded {
            Loaded::Missing => Some((StoredGroup::default(), Ok(None))),
            Loaded::Found(stored) => {
                let snapshot = stored.members.as_ref().map(|bytes| decode(bytes, step.lead));
                Some((stored, snapshot.transpose()))
            }
            // A corrupt entry is mostly repaired from a peer in a moment.
            Loaded::Unreadable(stored) => {
                let is_lasting = now >= *self.unreadable_since.get_or_insert(now) + UNREADABLE_MAX;
                is_lasting.then_some((stored, Err("their record cannot be read")))
            }
            Loaded::Failed => None,
        };
        self.attempts.end(now, ticket, found.is_some());
        let Some((stored, snapshot)) = found else { return };
        let StoredGroup { generation, kind, protocol_type, .. } = stored;
        let group = self.group.insert(LiveGroup::empty(generation, kind, protocol_type));
        match snapshot {
            Ok(None) => {}
            Ok(Some(snapshot)) => {
                group.restore(now, step.name, snapshot, &mut step.shared.memory);
                self.fence = group.fence();
                self.fence_revision = 0;
                self.sent_fence = self.fence;
            }
            Err(why) => {
                let lost = CoordinatorOutput::MembersLost { group: step.name.to_owned(), why };
                step.shared.outputs.push_back(lost);
                self.store_again();
            }
        }
        self.settle(step);
        self.resume(step);
    }

    pub(super) fn stored(
        &mut self,
        step: &mut GroupStep<'_, W>,
        ticket: OutputTicket,
        is_committed: bool,
    ) {
        if self.group.is_none() {
            return;
        }
        let is_current = self.attempts.end(step.shared.now, ticket, is_committed);
        if is_current && is_committed {
            self.committed = self.sent;
            self.settle(step);
            self.resume(step);
        }
    }

    pub(super) fn awaits(&self, ticket: OutputTicket) -> bool {
        self.attempts.in_flight == Some(ticket)
    }

    /// Notes that the log does not have this group as it is, although nothing has changed in it.
    fn store_again(&mut self) {
        if let Some(group) = &mut self.group {
            group.revision += 1;
            self.fence_revision = group.revision;
        }
    }

    /// Ends what has timed out. Returns whether the group must stay in memory.
    pub(super) fn tick(
        &mut self,
        step: &mut GroupStep<'_, W>,
        is_gone: &impl Fn(&W) -> bool,
    ) -> bool {
        let now = step.shared.now;
        let late: Vec<_> =
            self.deferred.extract_if(.., |waiting| now >= waiting.deadline).collect();
        for WaitingCall { waiter, call, .. } in late {
            let answer = match (&self.group, &call.ask) {
                (Some(_), _) => GroupAnswer::Refused(Code::CoordinatorNotAvailable),
                // Clients expect no code for a load in these two responses.
                (None, Ask::Heartbeat(_)) => GroupAnswer::Alive,
                (None, Ask::Sync(_)) => GroupAnswer::Refused(Code::RebalanceInProgress),
                (None, _) => GroupAnswer::Refused(Code::CoordinatorLoadInProgress),
            };
            self.respond(step, waiter, call.ask.member(), answer);
        }
        while let Some(held) = self.held.pop_front_if(|held| now >= held.deadline) {
            let answer = GroupAnswer::Refused(Code::CoordinatorNotAvailable);
            self.respond(step, held.waiter, held.member.as_deref(), answer);
        }
        self.expire(step, is_gone);
        self.group.as_ref().is_none_or(|group| {
            let is_idle = group.state == GroupState::Empty && group.pending.is_empty();
            !is_idle || self.committed < group.revision || now < self.lingers_until
        })
    }

    /// Removes the members whose time is up.
    pub(super) fn expire(&mut self, step: &mut GroupStep<'_, W>, is_gone: &impl Fn(&W) -> bool) {
        if let Some(group) = &mut self.group {
            let owed = LazyCell::new(|| {
                let held = self.held.iter().filter_map(|held| held.member.as_deref());
                let deferred = self.deferred.iter().filter_map(|waiting| waiting.call.ask.member());
                BTreeSet::from_iter(held.chain(deferred))
            });
            group.expire(step.shared.now, is_gone, |id| owed.contains(id));
        }
        self.settle(step);
    }

    /// Returns all clients that wait.
    pub(super) fn into_waiters(self) -> impl Iterator<Item = W> {
        let members = self.group.into_iter().flat_map(|group| group.members.into_values());
        (self.held.into_iter().map(|held| held.waiter))
            .chain(self.deferred.into_iter().map(|waiting| waiting.waiter))
            .chain(members.filter_map(|member| member.waiter))
    }

    /// Ends a step: begins the load or the store that is due, and sends the answers that need not
    /// wait.
    pub(super) fn settle(&mut self, step: &mut GroupStep<'_, W>) {
        let Some(group) = &mut self.group else {
            if let Some(ticket) = self.attempts.begin(step.shared) {
                let load = CoordinatorOutput::Load { ticket, group: step.name.to_owned() };
                step.shared.outputs.push_back(load);
            }
            return;
        };
        group.advance(step.shared.now);
        if group.fence() != self.fence {
            assert!(group.revision > self.committed, "a new generation is a change that is stored");
            self.fence = group.fence();
            self.fence_revision = group.revision;
        }
        self.store_if_due(step);
        self.release_answers(step);
    }

    /// Begins a store if the group has changes, none is in flight, and the pace allows it.
    fn store_if_due(&mut self, step: &mut GroupStep<'_, W>) {
        let group = self.group.as_ref().expect("the group is loaded");
        let now = step.shared.now;
        if group.revision <= self.committed || now + PACE_BURST < self.paced_until {
            return;
        }
        let Some(ticket) = self.attempts.begin(step.shared) else { return };
        group.check_invariants();
        self.sent = group.revision;
        self.sent_fence = self.fence;
        let stored = group.stored(step.lead.cluster_generation);
        if group.state == GroupState::Consumer
            && let Some(members) = &stored.members
        {
            let bytes = u32::try_from(members.len()).expect("the size of a group is limited");
            self.paced_until = self.paced_until.max(now) + PACE_PER_BYTE * bytes;
        }
        step.shared.outputs.push_back(CoordinatorOutput::Store {
            ticket,
            term: step.lead.term,
            group: step.name.to_owned(),
            owner: group.owner.clone(),
            stored,
            failures: self.attempts.failures,
        });
    }

    /// Holds the answers of this step, and sends all whose revision is committed.
    fn release_answers(&mut self, step: &mut GroupStep<'_, W>) {
        let group = self.group.as_mut().expect("the group is loaded");
        let revision = group.revision;
        assert!(self.committed <= self.sent && self.sent <= revision);
        // An answer with an earlier deadline than this one has waited.
        let deadline = step.shared.now + WAIT_MAX;
        for NewAnswer { waiter, member, answer } in group.answers.drain(..) {
            self.held.push_back(HeldAnswer { waiter, member, answer, revision, deadline });
        }
        while let Some(held) = self.held.pop_front_if(|held| held.revision <= self.committed) {
            // An answer that has not waited renews nothing: it may refuse a member of an old
            // generation.
            let member = held.member.filter(|_| held.deadline < deadline);
            self.respond(step, held.waiter, member.as_deref(), held.answer);
        }
    }

    /// Tries the deferred calls again.
    fn resume(&mut self, step: &mut GroupStep<'_, W>) {
        for waiting in std::mem::take(&mut self.deferred) {
            self.call(step, waiting);
        }
    }

    /// Sends an answer. The time that a member has waited for it does not count towards its
    /// session.
    fn respond(
        &mut self,
        step: &mut GroupStep<'_, W>,
        waiter: W,
        member: Option<&str>,
        answer: GroupAnswer,
    ) {
        if let Some(group) = &mut self.group
            && let Some(id) = member
            && let Some(member) = group.members.get_mut(id)
        {
            member.renew(step.shared.now);
        }
        step.shared.outputs.push_back(CoordinatorOutput::Respond(waiter, answer));
    }
}

impl<W> LiveGroup<W> {
    /// Gives a call to the rules of the group's protocol. They may change the group.
    fn decide<'a>(&mut self, call: &'a GroupCall, shared: &mut CommonState<W>) -> CallDecision<'a> {
        let GroupCall { ref rights, in_log, ref ask, .. } = *call;
        if let Some(refusal) = self.refuse_kind(ask, in_log) {
            return CallDecision::Answer(refusal);
        }
        let now = shared.now;
        let is_consumer = self.state == GroupState::Consumer;
        let write =
            |allowed: Allowed| allowed.map_or_else(CallDecision::Answer, CallDecision::Write);
        let answer = match ask {
            Ask::Commit(of, partitions) | Ask::CommitPending(of, partitions) => {
                let is_pending = matches!(ask, Ask::CommitPending(..));
                return write(self.allow_commit(now, rights, in_log, of, is_pending, partitions));
            }
            Ask::DeleteOffsets(topics) => {
                return write(self.allow_offset_deletion(rights, in_log, topics));
            }
            Ask::Delete => return write(self.allow_deletion(rights, in_log)),
            Ask::Join(joiner) => match Applicant::new(joiner.clone(), rights.clone()) {
                Ok(applicant) => return CallDecision::Join(Box::new(applicant)),
                Err(refusal) => refusal,
            },
            Ask::Sync(request) if is_consumer => match self.translate_sync(now, request) {
                Ok(response) => GroupAnswer::Synced(response),
                Err(code) => GroupAnswer::Refused(code),
            },
            Ask::Sync(request) => return CallDecision::Sync(request),
            Ask::Heartbeat(of) if is_consumer => match self.translate_heartbeat(of, shared) {
                Ok(()) => GroupAnswer::Alive,
                Err(code) => GroupAnswer::Refused(code),
            },
            Ask::Heartbeat(of) => self.heartbeat(now, of),
            Ask::ConsumerHeartbeat(from) => {
                match self.consumer_heartbeat(from, rights, in_log, shared) {
                    Ok(assigned) => GroupAnswer::Assigned(assigned),
                    Err(refusal) => refusal,
                }
            }
            Ask::ShareHeartbeat(from) => match self.share_heartbeat(from, rights, in_log, shared) {
                Ok(assigned) => GroupAnswer::Assigned(assigned),
                Err(refusal) => refusal,
            },
            Ask::Leave(members) => self.leave(now, members, self.is_open_to(rights, in_log)),
            Ask::Describe => self.describe(rights, in_log),
            Ask::DescribeConsumers => {
                self.describe_consumers(rights, in_log, GroupKind::Consumer, shared.topics.as_ref())
            }
            Ask::DescribeShare => {
                self.describe_consumers(rights, in_log, GroupKind::Share, shared.topics.as_ref())
            }
        };
        CallDecision::Answer(answer)
    }
}

impl Ask {
    /// Returns the id of the member that sends nothing more until this is answered.
    fn member(&self) -> Option<&str> {
        match self {
            Self::Heartbeat(of) | Self::Commit(of, _) | Self::CommitPending(of, _) => {
                Some(&of.member.id)
            }
            Self::Sync(request) => Some(&request.of.member.id),
            Self::Join(joiner) => Some(&joiner.request.member.id),
            Self::ConsumerHeartbeat(from) | Self::ShareHeartbeat(from) => {
                Some(&from.request.of.member.id)
            }
            Self::Leave(_)
            | Self::Describe
            | Self::DescribeConsumers
            | Self::DescribeShare
            | Self::DeleteOffsets(_)
            | Self::Delete => None,
        }
    }
}

/// The members of another generation of the cluster hold offsets of a log that is gone.
fn decode(bytes: &[u8], lead: Leadership) -> Result<Snapshot, &'static str> {
    let snapshot = Snapshot::decode(bytes).ok_or("their record has an unknown format")?;
    let is_current = snapshot.cluster_generation == lead.cluster_generation;
    is_current.then_some(snapshot).ok_or("the cluster was restored or recovered")
}
