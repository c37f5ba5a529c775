//! One group's state machine. It knows nothing of the log: it only counts its durable changes.
//!
//! ```text
//!        a member joins               all have joined,               the leader sends
//!                                     or the timeout                 the assignments
//!  Empty ─────────────► Preparing ─────────────────────► Completing ─────────────────► Stable
//!    ▲                    │   ▲                              │                           │
//!    └─ nobody is left ───┘   └──────────────────────────────┴───────────────────────────┘
//!                               a member joins, changes, leaves or falls silent
//! ```
//! One way round is a *rebalance*, and begins a new *generation*. The coordinator only gathers its
//! members. One of them, the group's leader, assigns the partitions, and each asks for its own with
//! a *sync*. `join.rs` has the way into a generation, and `offsets.rs` the rules for commits. That
//! is the *classic* protocol. In the state `Consumer`, the rules of `consumer/` apply instead.
//!
//! A *static* member has a name, its *instance*, by which it keeps its place when it restarts.
//! `W` is a client that waits for an answer.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_streams::GroupKind;

use super::consumer::{Assignment, Epochs, TargetWork};
use super::io::{GroupAnswer, InLog, Rights, StoredGroup};
use super::memory::{GroupMemory, MemoryCharge};
use super::snapshot::{GROUP_BYTES_MAX, GroupPhase, MemberProfile, Snapshot};
use super::totals::Totals;
use crate::code::Code;
use crate::groups::{
    GroupDescription, MemberDescription, MemberId, Membership, SyncRequest, SyncResponse,
};

/// A group that rebalances is stored when one in so many of its members has left, or after this
/// delay.
const DEPARTURE_SHARE: usize = 32;
const DEPARTURE_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum GroupState {
    Empty,
    /// A group that was empty waits for further members until `earliest`.
    Preparing {
        earliest: Option<Duration>,
        deadline: Duration,
    },
    Completing,
    Stable,
    /// At least one member speaks the consumer protocol, or it is a share group.
    Consumer,
}

/// Invariants:
/// - A group has members unless it is empty, and the classic ones all know one protocol.
/// - While it completes a rebalance or is stable, it has no newcomer, and its leader is a member
///   that may read the topics of all members.
#[derive(Debug)]
pub(super) struct LiveGroup<W> {
    pub(super) state: GroupState,
    pub(super) generation: i32,
    pub(super) kind: GroupKind,
    /// These two are empty, except in the state `Consumer`.
    pub(super) assignment: Assignment,
    pub(super) target: TargetWork,
    /// What the members are, such as `consumer`.
    pub(super) protocol_type: String,
    /// The way in which the partitions are assigned, such as `range`.
    pub(super) protocol: String,
    /// The id of the member that assigns.
    pub(super) leader: String,
    /// The name of the client that has joined last since this node leads.
    pub(super) owner: String,
    pub(super) members: BTreeMap<String, GroupMember<W>>,
    /// Counts over `members`, which each change of them keeps up to date.
    pub(super) totals: Totals,
    /// The rank of the next new member.
    pub(super) next_rank: u64,
    pub(super) departures: Option<Departures>,
    /// The ids that were given to clients which have not joined with them yet. They are
    /// not stored: such a client just asks the next leader for another.
    pub(super) pending: BTreeMap<String, PendingId>,
    /// The memory of the assignments.
    pub(super) assignments: Option<MemoryCharge>,
    /// It grows with each change that must be stored.
    pub(super) revision: u64,
    /// The answers of the current step.
    pub(super) answers: Vec<NewAnswer<W>>,
}

/// The members that have left without a new revision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Departures {
    count: usize,
    /// When the revision is due.
    due: Duration,
}

/// An id with which a client is to join.
#[derive(Debug)]
pub(super) struct PendingId {
    pub(super) expires: Duration,
    pub(super) _charge: MemoryCharge,
}

/// An answer that may yet have to wait for a store.
#[derive(Debug)]
pub(super) struct NewAnswer<W> {
    pub(super) waiter: W,
    /// The id of the member that it is for.
    pub(super) member: Option<String>,
    pub(super) answer: GroupAnswer,
}

#[derive(Debug)]
pub(super) struct GroupMember<W> {
    pub(super) profile: MemberProfile,
    pub(super) charge: MemoryCharge,
    /// Members that came earlier have lower ranks.
    pub(super) rank: u64,
    /// Whether it has been in no generation yet. A newcomer is not stored. Its client may not know
    /// its id, and the next leader would wait a whole session for it.
    pub(super) is_newcomer: bool,
    pub(super) assignment: Bytes,
    /// When it is removed. While it waits, that holds only for a newcomer.
    pub(super) expires: Duration,
    /// When it is removed unless it has asked for its assignment, or has given up the partitions
    /// that it must.
    pub(super) sync_deadline: Option<Duration>,
    /// Its request to join while the group prepares, and that for its assignment while the group
    /// completes.
    pub(super) waiter: Option<W>,
    /// It has these from the state `Consumer` on, until the next classic generation.
    pub(super) epochs: Option<Epochs>,
    /// Whether it has told this leader that it has exactly its partitions.
    pub(super) has_confirmed: bool,
}

pub(super) fn not_authorized() -> GroupAnswer {
    GroupAnswer::Denied(Code::GroupAuthorizationFailed.because(
        "it has members or offsets on topics that this client may not read: use another name for the group",
    ))
}

pub(super) const OUT_OF_MEMORY: &str =
    "the members of consumer groups fill their memory, or this client's share of it";

pub(super) fn out_of_memory(code: Code) -> GroupAnswer {
    GroupAnswer::Denied(code.because(OUT_OF_MEMORY))
}

impl<W> GroupMember<W> {
    pub(super) fn new(
        profile: MemberProfile,
        charge: MemoryCharge,
        rank: u64,
        now: Duration,
    ) -> Self {
        Self {
            expires: now + profile.session_timeout,
            profile,
            charge,
            rank,
            is_newcomer: false,
            assignment: Bytes::new(),
            sync_deadline: None,
            waiter: None,
            epochs: None,
            has_confirmed: false,
        }
    }

    pub(super) fn named(&self, id: &str) -> MemberId {
        MemberId { id: id.to_owned(), instance: self.profile.instance.clone() }
    }

    pub(super) fn renew(&mut self, now: Duration) {
        if !self.is_newcomer {
            self.expires = now + self.profile.session_timeout;
        }
    }
}

impl<W> LiveGroup<W> {
    pub(super) fn empty(generation: i32, kind: GroupKind, protocol_type: String) -> Self {
        Self {
            state: GroupState::Empty,
            generation,
            kind,
            assignment: Assignment::default(),
            target: TargetWork::default(),
            protocol_type,
            protocol: String::new(),
            leader: String::new(),
            owner: String::new(),
            members: BTreeMap::new(),
            totals: Totals::default(),
            next_rank: 0,
            departures: None,
            pending: BTreeMap::new(),
            assignments: None,
            revision: 0,
            answers: Vec::new(),
        }
    }

    /// Gives an empty group its stored members. All their timeouts begin now.
    pub(super) fn restore(
        &mut self,
        now: Duration,
        name: &str,
        snapshot: Snapshot,
        memory: &mut GroupMemory,
    ) {
        let texts = name.len() + self.protocol_type.len();
        let Snapshot { phase, protocol, leader, members, epochs, assignment, .. } = snapshot;
        let is_consumer = assignment.is_some();
        if self.kind != GroupKind::Share {
            self.kind = if is_consumer { GroupKind::Consumer } else { GroupKind::Classic };
        }
        self.assignment = assignment.unwrap_or_default();
        self.target.is_outdated = phase == GroupPhase::Assigning;
        self.protocol = protocol;
        self.leader = leader;
        let assigned = members.iter().map(|(.., assignment)| assignment.len()).sum::<usize>()
            + self.assignment.bytes();
        let timeouts = members.iter().map(|(_, profile, _)| profile.rebalance_timeout);
        let timeout = timeouts.max().unwrap_or_default();
        for (rank, (id, profile, assignment)) in (0..).zip(members) {
            if id == self.leader || is_consumer && rank == 0 {
                self.assignments = Some(memory.take_anyway(&profile.rights.name, assigned));
            }
            // A static member may have missed the generation, and then stays until its session
            // ends.
            let must_sync = phase == GroupPhase::Completing
                && (profile.instance.is_none() || id == self.leader);
            let charge = memory.take_anyway(&profile.rights.name, texts + profile.bytes(&id));
            let member = GroupMember {
                assignment,
                sync_deadline: must_sync.then_some(now + timeout),
                epochs: epochs.get(&id).copied(),
                ..GroupMember::new(profile, charge, rank, now)
            };
            self.insert(id, member);
        }
        self.state = match phase {
            GroupPhase::Preparing => {
                GroupState::Preparing { earliest: None, deadline: now + timeout }
            }
            GroupPhase::Completing => GroupState::Completing,
            GroupPhase::Stable if !is_consumer => GroupState::Stable,
            GroupPhase::Stable | GroupPhase::Assigning | GroupPhase::Reconciling => {
                GroupState::Consumer
            }
        };
    }

    /// Returns what to store.
    pub(super) fn stored(&self, cluster_generation: u64) -> StoredGroup {
        StoredGroup {
            generation: self.generation,
            kind: self.kind,
            protocol_type: self.protocol_type.clone(),
            members: self.snapshot(cluster_generation).map(|snapshot| snapshot.encode()),
        }
    }

    /// Returns `None` if the group has no members but newcomers.
    fn snapshot(&self, cluster_generation: u64) -> Option<Snapshot> {
        let mut ranked: Vec<_> =
            self.members.iter().filter(|(_, member)| !member.is_newcomer).collect();
        if ranked.is_empty() {
            return None;
        }
        ranked.sort_by_key(|(_, member)| member.rank);
        let mut members = Vec::with_capacity(ranked.len());
        let mut epochs = BTreeMap::new();
        for (id, member) in ranked {
            members.push((id.clone(), member.profile.clone(), member.assignment.clone()));
            if let Some(own) = member.epochs {
                epochs.insert(id.clone(), own);
            }
        }
        Some(Snapshot {
            cluster_generation,
            phase: self.phase(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members,
            epochs,
            assignment: (self.state == GroupState::Consumer).then(|| self.assignment.clone()),
        })
    }

    /// Returns the generation with which the log accepts commits once this group is stored.
    pub(super) fn fence(&self) -> Option<i32> {
        (self.members.len() > self.totals.newcomers).then_some(self.generation)
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(self.state == GroupState::Empty, self.members.is_empty());
        let mut totals = Totals::default();
        for (id, member) in &self.members {
            totals.add(id, member);
        }
        assert_eq!(totals, self.totals);
        if matches!(self.state, GroupState::Completing | GroupState::Stable) {
            assert!(self.members.contains_key(&self.leader), "generation {}", self.generation);
            let may_wait = self.state == GroupState::Completing;
            for member in self.members.values() {
                assert!(!member.is_newcomer && (may_wait || member.waiter.is_none()));
            }
        }
    }

    fn phase(&self) -> GroupPhase {
        match self.state {
            GroupState::Empty | GroupState::Preparing { .. } => GroupPhase::Preparing,
            GroupState::Completing => GroupPhase::Completing,
            GroupState::Stable => GroupPhase::Stable,
            GroupState::Consumer if self.kind == GroupKind::Share => GroupPhase::Stable,
            GroupState::Consumer => self.consumer_phase(),
        }
    }

    pub(super) fn state_name(&self) -> &'static str {
        if self.state == GroupState::Empty { "Empty" } else { self.phase().name() }
    }

    /// Returns the topics that its members name, and those that their patterns match.
    pub(super) fn topics(&self) -> impl Iterator<Item = &str> {
        self.totals.topics.keys().map(String::as_str).chain(self.assignment.names())
    }

    pub(super) fn is_readable_by(&self, rights: &Rights) -> bool {
        rights.may_read("") || self.topics().all(|topic| rights.may_read(topic))
    }

    /// Returns whether a client that is no member may see and change the group.
    pub(super) fn is_open_to(&self, rights: &Rights, in_log: InLog) -> bool {
        in_log != InLog::Foreign && self.is_readable_by(rights)
    }

    /// Returns whether the group is in Kafka's state `Dead`.
    pub(super) fn is_dead(&self, in_log: InLog) -> bool {
        self.state == GroupState::Empty && in_log == InLog::Missing
    }

    pub(super) fn id_of_instance(&self, instance: Option<&String>) -> Option<&String> {
        self.totals.instances.get(instance?)
    }

    /// Checks that these are the names of a member.
    pub(super) fn check_member(&self, MemberId { id, instance }: &MemberId) -> Result<(), Code> {
        let is_named =
            |member: &GroupMember<W>| instance.is_none() || member.profile.instance == *instance;
        if self.members.get(id).is_some_and(is_named) {
            Ok(())
        } else if self.id_of_instance(instance.as_ref()).is_some() {
            Err(Code::FencedInstanceId)
        } else {
            Err(Code::UnknownMemberId)
        }
    }

    /// Checks that a member is in the current generation, and renews its session.
    pub(super) fn hear(
        &mut self,
        now: Duration,
        of: &Membership,
    ) -> Result<&mut GroupMember<W>, Code> {
        self.check_member(&of.member)?;
        let member = self.members.get_mut(&of.member.id).expect("it was checked");
        if !member.profile.is_classic() {
            return Err(Code::UnknownMemberId);
        }
        let generation = member.epochs.map_or(self.generation, |epochs| epochs.current);
        if of.generation != generation || member.is_newcomer {
            return Err(Code::IllegalGeneration);
        }
        member.renew(now);
        Ok(member)
    }

    pub(super) fn heartbeat(&mut self, now: Duration, of: &Membership) -> GroupAnswer {
        match self.hear(now, of).map(drop) {
            Err(code) => GroupAnswer::Refused(code),
            Ok(()) if self.is_preparing() => GroupAnswer::Refused(Code::RebalanceInProgress),
            Ok(()) => GroupAnswer::Alive,
        }
    }

    /// Gives a member its assignment, as soon as the group's leader has sent it.
    pub(super) fn sync(
        &mut self,
        now: Duration,
        request: SyncRequest,
        waiter: W,
        memory: &mut GroupMemory,
    ) {
        let id = request.of.member.id.clone();
        let was_stable = self.state == GroupState::Stable;
        if let Err(answer) = self.accept_sync(now, request, memory) {
            return self.answers.push(NewAnswer { waiter, member: Some(id), answer });
        }
        // A member has one waiting request, so an earlier one is answered first.
        self.answer(now, &id, GroupAnswer::Refused(Code::RebalanceInProgress));
        self.wait(&id, waiter);
        let synced = |group: &Self, _: &str, member: &GroupMember<W>| {
            GroupAnswer::Synced(SyncResponse {
                protocol_type: group.protocol_type.clone(),
                protocol: group.protocol.clone(),
                assignment: member.assignment.clone(),
            })
        };
        if was_stable {
            self.answer(now, &id, synced(self, &id, &self.members[&id]));
        } else if self.state == GroupState::Stable {
            self.answer_all(now, synced);
        }
    }

    /// Checks a request for an assignment. That of the leader makes the group stable.
    fn accept_sync(
        &mut self,
        now: Duration,
        request: SyncRequest,
        memory: &mut GroupMemory,
    ) -> Result<(), GroupAnswer> {
        let SyncRequest { of, protocol_type, protocol, mut assignments } = request;
        let name = self.hear(now, &of).map_err(GroupAnswer::Refused)?.profile.rights.name.clone();
        // In a consumer group it has joined with its own protocol.
        let was_translated = self.members[&of.member.id].epochs.is_some();
        if protocol_type.is_some_and(|named| named != self.protocol_type)
            || !was_translated && protocol.is_some_and(|named| named != self.protocol)
        {
            return Err(GroupAnswer::Refused(Code::InconsistentGroupProtocol));
        }
        if self.is_preparing() {
            return Err(GroupAnswer::Refused(Code::RebalanceInProgress));
        }
        if self.state == GroupState::Stable || of.member.id != self.leader {
            return Ok(());
        }
        assignments.retain(|(id, _)| self.members.contains_key(id));
        let bytes = assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        if bytes > GROUP_BYTES_MAX {
            self.rebalance(now);
            return Err(GroupAnswer::Denied(Code::UnknownServerError.because(format!(
                "its assignments have {bytes} bytes, and the limit is {GROUP_BYTES_MAX}: divide the group"
            ))));
        }
        // Clients expect no other code here that they could retry after.
        let charge = memory.take(&name, bytes, None);
        self.assignments =
            Some(charge.ok_or_else(|| out_of_memory(Code::CoordinatorNotAvailable))?);
        for (id, assignment) in assignments {
            self.members.entry(id).and_modify(|member| member.assignment = assignment);
        }
        self.state = GroupState::Stable;
        self.revision += 1;
        Ok(())
    }

    /// Removes members. Whoever knows the id of a member may remove it, so a member can always
    /// leave.
    pub(super) fn leave(
        &mut self,
        now: Duration,
        leavers: &[MemberId],
        is_open: bool,
    ) -> GroupAnswer {
        if !is_open && leavers.iter().any(|leaver| leaver.id.is_empty()) {
            return not_authorized();
        }
        let mut codes = Vec::new();
        for leaver in leavers {
            let left = self.leave_one(now, leaver);
            codes.push(left.err().unwrap_or(Code::None));
        }
        GroupAnswer::Left(codes)
    }

    /// Removes a member, or forgets a pending id. A static member may be named by its instance
    /// alone.
    fn leave_one(&mut self, now: Duration, leaver: &MemberId) -> Result<(), Code> {
        if leaver.id.is_empty() {
            let id = self.id_of_instance(leaver.instance.as_ref()).ok_or(Code::UnknownMemberId)?;
            self.depart(now, &id.clone());
        } else if self.pending.remove(&leaver.id).is_none() {
            self.check_member(leaver)?;
            self.depart(now, &leaver.id);
        }
        Ok(())
    }

    /// Removes a member that leaves. Each store has all members, so one for each departure would
    /// take quadratic work. During a rebalance it is safe to put it off: a new leader would only
    /// wait for the member's session to end, and no partition moves before the next generation is
    /// stored.
    fn depart(&mut self, now: Duration, id: &str) {
        let Departures { count, due } =
            self.departures.unwrap_or(Departures { count: 0, due: now + DEPARTURE_DELAY });
        let stored = self.members.len() - self.totals.newcomers;
        if self.members[id].is_newcomer {
            self.remove(now, id);
        } else if self.is_preparing() && (count + 1) * DEPARTURE_SHARE < stored {
            self.take_out(now, id, Code::UnknownMemberId);
            self.departures = Some(Departures { count: count + 1, due });
        } else {
            self.remove(now, id);
            self.departures = None;
        }
    }

    /// As in Kafka, only a stable group shows its protocol, its subscriptions and its assignments.
    pub(super) fn describe(&self, rights: &Rights, in_log: InLog) -> GroupAnswer {
        if !self.is_open_to(rights, in_log) {
            return not_authorized();
        }
        if self.is_dead(in_log) {
            return GroupAnswer::Described(GroupDescription {
                state: "Dead",
                ..GroupDescription::default()
            });
        }
        let protocol = matches!(self.state, GroupState::Stable | GroupState::Consumer)
            .then_some(&self.protocol);
        let member = |(id, member): (&String, &GroupMember<W>)| MemberDescription {
            member: member.named(id),
            client_id: member.profile.client_id.clone(),
            host: member.profile.host.clone(),
            subscription: (protocol.and_then(|name| member.profile.subscription(name)).cloned())
                .unwrap_or_default(),
            assignment: member.assignment.clone(),
        };
        let mut members: Vec<_> = self.members.iter().map(member).collect();
        if self.state == GroupState::Consumer {
            for (member, translated) in members.iter_mut().zip(self.as_classic()) {
                (member.subscription, member.assignment) = translated;
            }
        }
        GroupAnswer::Described(GroupDescription {
            state: self.state_name(),
            kind: self.kind,
            protocol_type: self.protocol_type.clone(),
            protocol: protocol.cloned().unwrap_or_default(),
            members,
            operations: None,
        })
    }

    /// Removes the members whose time is up. `is_gone` says whether a client has stopped waiting,
    /// and `is_held` whether the coordinator still owes a member an answer, without which its
    /// client sends nothing.
    pub(super) fn expire(
        &mut self,
        now: Duration,
        is_gone: &impl Fn(&W) -> bool,
        is_held: impl Fn(&str) -> bool,
    ) {
        self.pending.retain(|_, pending| now < pending.expires);
        if self.departures.is_some_and(|departures| now >= departures.due) {
            self.departures = None;
            self.revision += 1;
        }
        let mut expired = Vec::new();
        for (id, member) in &mut self.members {
            if member.waiter.take_if(|waiter| is_gone(waiter)).is_some() {
                self.totals.waiting -= 1;
                member.expires = now;
                member.renew(now);
            }
            let is_silent =
                now >= member.expires && (member.waiter.is_none() || member.is_newcomer);
            let is_late = member.sync_deadline.is_some_and(|deadline| now >= deadline);
            if (is_silent || is_late) && !is_held(id) {
                expired.push(id.clone());
            }
        }
        for id in expired {
            self.remove(now, &id);
        }
    }

    pub(super) const fn is_preparing(&self) -> bool {
        matches!(self.state, GroupState::Preparing { .. })
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|member| member.profile.rebalance_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// Makes all members join again, unless they are doing that.
    pub(super) fn rebalance(&mut self, now: Duration) {
        if !matches!(self.state, GroupState::Completing | GroupState::Stable) {
            return;
        }
        self.answer_all(now, |_, _, _| GroupAnswer::Refused(Code::RebalanceInProgress));
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            member.sync_deadline = None;
        }
        self.state =
            GroupState::Preparing { earliest: None, deadline: now + self.rebalance_timeout() };
        self.assignments = None;
        self.revision += 1;
    }

    pub(super) fn insert(&mut self, id: String, member: GroupMember<W>) {
        self.totals.add(&id, &member);
        self.next_rank = self.next_rank.max(member.rank + 1);
        let replaced = self.members.insert(id, member);
        assert!(replaced.is_none(), "the ids of members are unique");
    }

    /// Takes a member out of the table. If it waits, it gets this code.
    pub(super) fn take_out(&mut self, now: Duration, id: &str, code: Code) -> GroupMember<W> {
        self.answer(now, id, GroupAnswer::Refused(code));
        let member = self.members.remove(id).expect("only members are removed");
        self.totals.subtract(id, &member);
        member
    }

    /// Lets a member wait for an answer.
    pub(super) fn wait(&mut self, id: &str, waiter: W) {
        let member = self.members.get_mut(id).expect("only members wait");
        assert!(member.waiter.is_none(), "its last request was answered");
        member.waiter = Some(waiter);
        self.totals.waiting += 1;
        member.sync_deadline = None;
    }

    pub(super) fn remove(&mut self, now: Duration, id: &str) {
        let member = self.take_out(now, id, Code::UnknownMemberId);
        if !member.is_newcomer {
            self.revision += 1;
        }
        if let Some(epochs) = member.epochs {
            self.assignment.remove(epochs.number);
        }
        self.outdate_target();
        self.rebalance(now);
    }

    /// Answers a member if it waits. Its session begins again.
    pub(super) fn answer(&mut self, now: Duration, id: &str, answer: GroupAnswer) {
        let member = self.members.get_mut(id).expect("only members are answered");
        if let Some(waiter) = member.waiter.take() {
            self.totals.waiting -= 1;
            member.renew(now);
            self.answers.push(NewAnswer { waiter, member: Some(id.to_owned()), answer });
        }
    }

    pub(super) fn answer_all(
        &mut self,
        now: Duration,
        answer: impl Fn(&Self, &str, &GroupMember<W>) -> GroupAnswer,
    ) {
        let waiting = self.members.iter().filter(|(_, member)| member.waiter.is_some());
        let answers: Vec<_> =
            waiting.map(|(id, member)| (id.clone(), answer(self, id, member))).collect();
        for (id, answer) in answers {
            self.answer(now, &id, answer);
        }
    }
}
