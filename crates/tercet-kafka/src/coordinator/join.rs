//! How a member gets into a generation: who is admitted, when the others must join again, and when
//! the next generation begins.
//!
//! A *generation* is one set of members with one division of the partitions. `admit` makes a client
//! a member, which then waits. `advance` begins the next generation when all members wait, or the
//! time is up: it chooses a leader and a *protocol* (a way to assign), and answers them all.
//!
//! A *newcomer* has been in no generation yet. A *static* member has a name, its *instance*, by
//! which it takes its own place again after a restart, often without a new generation.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use tercet_streams::GroupKind;

use super::durable::CommonState;
use super::group::{
    GroupMember, GroupState, LiveGroup, NewAnswer, PendingId, not_authorized, out_of_memory,
};
use super::io::{GroupAnswer, InLog, Joiner, Rights};
use super::memory::MemoryCharge;
use super::snapshot::{ELEMENT_BYTES, GROUP_BYTES_MAX, MemberProfile, Options, PROTOCOLS_MAX};
use crate::code::Code;
use crate::groups::{Join, Joined, MemberId, SESSION_TIMEOUTS};

/// How long a newcomer may wait for its first generation. Its client may have died without a trace.
const NEWCOMER_TIMEOUT: Duration = Duration::from_mins(5);

/// A request to join that has passed the checks which need no group.
pub(super) struct Applicant {
    /// The names in the request.
    named: MemberId,
    /// The id that it has, or gets.
    id: String,
    protocol_type: String,
    profile: MemberProfile,
    /// The bytes of the group's own texts. Each member is charged for them, because they may be
    /// long.
    group_bytes: usize,
    /// Whether a new member first gets its id in a refusal, and then joins with it.
    requires_known_id: bool,
    /// Whether its client can be told that it leads, and yet must not assign.
    may_skip_assignment: bool,
}

impl Applicant {
    pub(super) fn new(joiner: Joiner, rights: Rights) -> Result<Self, GroupAnswer> {
        let Joiner { request, new_id, client_id, host, topic_ids } = joiner;
        let topics = request.topics();
        let Join { requires_known_id, may_skip_assignment, .. } = request;
        let Join {
            group,
            session_timeout,
            rebalance_timeout,
            member,
            protocol_type,
            protocols,
            ..
        } = request;
        if group.is_empty() {
            return Err(GroupAnswer::Refused(Code::InvalidGroupId));
        }
        if !SESSION_TIMEOUTS.contains(&session_timeout) {
            return Err(GroupAnswer::Refused(Code::InvalidSessionTimeout));
        }
        if protocol_type.is_empty() || !(1..=PROTOCOLS_MAX).contains(&protocols.len()) {
            return Err(GroupAnswer::Refused(Code::InconsistentGroupProtocol));
        }
        rights.check(&topics, Code::GroupAuthorizationFailed).map_err(GroupAnswer::Denied)?;
        let with_id = |topic: String| {
            let id = topic_ids.get(&topic).copied();
            (topic, id)
        };
        let profile = MemberProfile {
            instance: member.instance.clone(),
            client_id,
            host,
            rights,
            session_timeout,
            rebalance_timeout,
            protocols,
            topics: topics.into_iter().map(with_id).collect(),
            options: Options::default(),
        };
        let id = if member.id.is_empty() { new_id } else { member.id.clone() };
        let group_bytes = group.len() + protocol_type.len();
        Ok(Self {
            named: member,
            id,
            protocol_type,
            profile,
            group_bytes,
            requires_known_id,
            may_skip_assignment,
        })
    }

    /// Returns whether its request has an id.
    const fn knows_id(&self) -> bool {
        !self.named.id.is_empty()
    }
}

impl<W> LiveGroup<W> {
    pub(super) fn join(
        &mut self,
        applicant: Applicant,
        in_log: InLog,
        waiter: W,
        shared: &mut CommonState<W>,
    ) {
        let id = applicant.id.clone();
        let answer = match self.admit(applicant, in_log, shared) {
            Ok(()) if self.state == GroupState::Consumer => self.translate_join(&id, shared),
            Ok(()) => return self.wait(&id, waiter),
            Err(answer) => answer,
        };
        self.answers.push(NewAnswer { waiter, member: Some(id), answer });
    }

    /// Makes a client a member that waits for the next generation, or returns the answer that it
    /// gets instead. So an `Err` need not be a refusal: it may have the present generation.
    fn admit(
        &mut self,
        mut applicant: Applicant,
        in_log: InLog,
        shared: &mut CommonState<W>,
    ) -> Result<(), GroupAnswer> {
        let now = shared.now;
        let old_id = self.check_applicant(&applicant, in_log)?;
        self.check_topics(now, &applicant)?;
        let old = old_id.as_ref().map(|id| &self.members[id]);
        if let Some(old) = old {
            // Older versions of the request have no room for the instance.
            applicant.profile.instance.clone_from(&old.profile.instance);
        }
        let Applicant { named, id, profile, group_bytes, .. } = &applicant;
        if old.is_some_and(|old| self.has_missed_answer(&applicant, old)) {
            self.members.entry(id.clone()).and_modify(|member| member.renew(now));
            return Err(GroupAnswer::Joined(self.joined(id).into()));
        }
        self.check_size(id, profile, old_id.as_ref())?;

        let client = &profile.rights.name;
        let no_memory = || out_of_memory(Code::CoordinatorLoadInProgress);
        if !applicant.knows_id() && named.instance.is_none() && applicant.requires_known_id {
            let bytes = group_bytes + 4 * ELEMENT_BYTES + id.len();
            let charge = shared.memory.take(client, bytes, None).ok_or_else(no_memory)?;
            let expires = now + profile.session_timeout;
            self.pending.insert(id.clone(), PendingId { expires, _charge: charge });
            return Err(GroupAnswer::MemberIdRequired(applicant.id));
        }
        let bytes = group_bytes + profile.bytes(id);
        let charge = shared.memory.take(client, bytes, old.map(|old| &old.charge));
        let charge = charge.ok_or_else(no_memory)?;

        self.owner.clone_from(client);
        if let Some(old_id) = old_id {
            return self.replace(now, &old_id, applicant, charge);
        }
        self.add(now, applicant, charge, shared.initial_delay);
        Ok(())
    }

    /// Returns whether a member joins again only because it has missed the answer. The leader of a
    /// stable group has another reason: the partitions have changed.
    fn has_missed_answer(&self, applicant: &Applicant, old: &GroupMember<W>) -> bool {
        let may_have_missed = self.state == GroupState::Completing
            || self.state == GroupState::Stable && applicant.id != self.leader;
        applicant.knows_id()
            && may_have_missed
            && old.profile.protocols == applicant.profile.protocols
            && old.profile.reads_like(&applicant.profile)
            && applicant.protocol_type == self.protocol_type
    }

    /// Puts an applicant in the place of a member: its own, or that of the static member which it
    /// succeeds. Returns the answer instead if it need not wait for a generation.
    fn replace(
        &mut self,
        now: Duration,
        old_id: &str,
        applicant: Applicant,
        charge: MemoryCharge,
    ) -> Result<(), GroupAnswer> {
        let knows_id = applicant.knows_id();
        let Applicant { id, protocol_type, profile, may_skip_assignment, .. } = applicant;
        let code = if knows_id { Code::RebalanceInProgress } else { Code::FencedInstanceId };
        let old = self.take_out(now, old_id, code);
        let keeps_topics = self.protocol_type == protocol_type && old.profile.reads_like(&profile);
        self.protocol_type = protocol_type;
        let mut member = GroupMember { profile, charge, sync_deadline: None, ..old };
        member.renew(now);
        // The stored member is good enough until the next generation, unless its id or its topics
        // have changed.
        let has_changed = !knows_id || !keeps_topics || self.state == GroupState::Consumer;
        if has_changed && !member.is_newcomer {
            self.revision += 1;
        }
        self.insert(id.clone(), member);
        if !keeps_topics {
            self.outdate_target();
        }
        let old_leader = self.leader.clone();
        if old_leader == old_id {
            self.leader.clone_from(&id);
        }
        let is_restart = !knows_id && keeps_topics;
        if is_restart && self.state == GroupState::Stable && self.vote() == self.protocol {
            let joined = self.resumed(&id, old_leader, may_skip_assignment);
            return Err(GroupAnswer::Joined(joined.into()));
        }
        self.rebalance(now);
        Ok(())
    }

    /// Checks that the group has room for a member, which may replace another.
    pub(super) fn check_size(
        &self,
        id: &str,
        profile: &MemberProfile,
        old_id: Option<&String>,
    ) -> Result<(), GroupAnswer> {
        let replaced = old_id.map_or(0, |id| self.members[id].profile.bytes(id));
        let size = self.totals.bytes - replaced + profile.bytes(id);
        if size > GROUP_BYTES_MAX {
            return Err(GroupAnswer::Denied(Code::GroupMaxSizeReached.because(format!(
                "its members would have {size} bytes, and the limit is {GROUP_BYTES_MAX}: divide the group"
            ))));
        }
        Ok(())
    }

    /// Checks that a client may join. Returns the id of the member that it is, or replaces.
    fn check_applicant(
        &self,
        applicant: &Applicant,
        in_log: InLog,
    ) -> Result<Option<String>, GroupAnswer> {
        let Applicant { named, profile, protocol_type, .. } = applicant;
        let found = if named.id.is_empty() {
            Ok(self.id_of_instance(named.instance.as_ref()))
        } else if named.instance.is_none() && self.pending.contains_key(&named.id) {
            Ok(None)
        } else {
            self.check_member(named).map(|()| Some(&named.id))
        };
        // A member stays when one with more rights has joined after it.
        let stays = |id: &String| self.members[id].profile.reads_like(profile);
        if !found.is_ok_and(|id| id.is_some_and(stays)) && !self.is_open_to(&profile.rights, in_log)
        {
            return Err(not_authorized());
        }
        let old_id = found.map_err(GroupAnswer::Refused)?;
        let old = old_id.map(|id| &self.members[id].profile);
        let others = self.totals.classic - usize::from(old.is_some_and(MemberProfile::is_classic));
        let is_common = |name: &str| {
            let own = usize::from(old.is_some_and(|old| old.subscription(name).is_some()));
            self.totals.protocols.get(name).map_or(0, |count| count - own) == others
        };
        let may_change_type = others == 0 && self.state != GroupState::Consumer;
        let has_right_type = *protocol_type == self.protocol_type || may_change_type;
        if !has_right_type || !profile.protocols.iter().any(|(name, _)| is_common(name)) {
            return Err(GroupAnswer::Refused(Code::InconsistentGroupProtocol));
        }
        Ok(old_id.cloned())
    }

    /// Removes a member that joins again after its topic was created again. A cooperative member
    /// would keep its old positions in the next generation, and skip records. As a new member, it
    /// drops them.
    fn check_topics(&mut self, now: Duration, applicant: &Applicant) -> Result<(), GroupAnswer> {
        let Some(member) = self.members.get(&applicant.named.id) else { return Ok(()) };
        let is_recreated = |(topic, id): &(&String, &Option<u64>)| {
            id.is_some_and(|id| member.profile.had_older(topic, id))
        };
        let Some((topic, _)) = applicant.profile.topics.iter().find(is_recreated) else {
            return Ok(());
        };
        self.remove(now, &applicant.named.id);
        Err(GroupAnswer::Denied(Code::UnknownMemberId.because(format!(
            "the topic {topic} was created again, so a member must join as a new one"
        ))))
    }

    /// Adds a newcomer. In a group that was empty each one prolongs the wait, up to the rebalance
    /// timeout.
    fn add(
        &mut self,
        now: Duration,
        applicant: Applicant,
        charge: MemoryCharge,
        initial_delay: Duration,
    ) {
        let Applicant { id, protocol_type, profile, .. } = applicant;
        self.protocol_type = protocol_type;
        let mut member = GroupMember::new(profile, charge, self.next_rank, now);
        if self.state == GroupState::Consumer {
            member.epochs = Some(self.new_epochs());
        } else {
            member.is_newcomer = true;
            member.expires = now + NEWCOMER_TIMEOUT;
        }
        let timeout = member.profile.rebalance_timeout.max(initial_delay);
        self.pending.remove(&id);
        self.insert(id, member);
        let earliest = Some(now + initial_delay);
        match self.state {
            GroupState::Empty => {
                self.kind = GroupKind::Classic;
                self.state = GroupState::Preparing { earliest, deadline: now + timeout };
            }
            GroupState::Consumer => self.outdate_target(),
            GroupState::Preparing { earliest: Some(_), deadline } => {
                self.state = GroupState::Preparing { earliest, deadline };
            }
            GroupState::Preparing { earliest: None, .. } => {}
            GroupState::Completing | GroupState::Stable => self.rebalance(now),
        }
    }

    /// Begins the next generation if all members have joined it, or if the time is up.
    pub(super) fn advance(&mut self, now: Duration) {
        self.convert_to_classic(now);
        let GroupState::Preparing { earliest, deadline } = self.state else { return };
        // A group that was empty waits until `earliest`. Any other waits for the clients that have
        // got an id, and have not joined with it yet.
        let is_complete = self.totals.waiting == self.members.len()
            && earliest.map_or(self.pending.is_empty(), |earliest| now >= earliest);
        if now >= deadline {
            // A static member keeps its partitions until its session ends.
            let is_late = |member: &GroupMember<W>| {
                member.waiter.is_none() && member.profile.instance.is_none()
            };
            let late = self.members.iter().filter(|(_, member)| is_late(member));
            for id in late.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
                self.remove(now, &id);
            }
        } else if !is_complete && !self.members.is_empty() {
            return;
        }
        if self.members.is_empty() {
            self.state = GroupState::Empty;
            self.leader = String::new();
            self.protocol = String::new();
            return self.raise_generation();
        }
        let timeout = self.rebalance_timeout();
        let Some(leader) = self.elect() else {
            self.state = GroupState::Preparing { earliest: None, deadline: now + timeout };
            return;
        };
        self.leader = leader;
        self.state = GroupState::Completing;
        self.protocol = self.vote();
        self.raise_generation();
        self.totals.newcomers = 0;
        for member in self.members.values_mut() {
            member.is_newcomer = false;
            member.epochs = None;
            member.sync_deadline = member.waiter.is_some().then_some(now + timeout);
        }
        self.answer_all(now, |group, id, _| GroupAnswer::Joined(group.joined(id).into()));
    }

    fn raise_generation(&mut self) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.departures = None;
        self.revision += 1;
    }

    /// Chooses the leader among the members that have joined: the last one, or else the oldest. It
    /// sees all subscriptions and assigns all partitions, so it must be allowed to read them.
    fn elect(&self) -> Option<String> {
        let mut joined: Vec<_> =
            self.members.iter().filter(|(_, member)| member.waiter.is_some()).collect();
        joined.sort_by_key(|(id, member)| (**id != self.leader, member.rank));
        // Members with the same rights would get the same result, so only the first is tried.
        let mut tried = BTreeSet::new();
        joined.retain(|&(_, member)| tried.insert(&member.profile.rights.prefixes));
        let found =
            joined.into_iter().find(|(_, member)| self.is_readable_by(&member.profile.rights));
        found.map(|(id, _)| id.clone())
    }

    /// Each member votes for its favourite among the protocols that all know. The leader breaks a
    /// tie.
    fn vote(&self) -> String {
        let profiles = || self.members.values().map(|member| &member.profile);
        let offered = self.members[&self.leader].profile.protocols.iter().map(|(name, _)| name);
        let is_common =
            |name: &&String| profiles().all(|profile| profile.subscription(name).is_some());
        let common: Vec<_> = offered.filter(is_common).collect();
        let mut votes: Vec<&String> = Vec::new();
        for profile in profiles() {
            let mut names = profile.protocols.iter().map(|(name, _)| name);
            votes.extend(names.find(|name| common.contains(name)));
        }
        let count = |name: &String| votes.iter().filter(|vote| **vote == name).count();
        let winner = common.iter().min_by_key(|name| Reverse(count(name)));
        (*winner.expect("each member agreed when it joined")).clone()
    }

    fn joined(&self, id: &str) -> Joined {
        let mut members =
            if id == self.leader { Vec::from_iter(&self.members) } else { Vec::new() };
        members.sort_by_key(|(_, member)| member.rank);
        let member = |(id, member): (&String, &GroupMember<W>)| {
            let subscription = member.profile.subscription(&self.protocol);
            (member.named(id), subscription.expect("all know the protocol").clone())
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            skips_assignment: false,
            id: id.to_owned(),
            members: members.into_iter().map(member).collect(),
        }
    }

    /// Returns the answer for a static member that was restarted. It must not assign, because a
    /// stable group would ignore that. If the response has no field to say so, it hides that the
    /// member leads.
    fn resumed(&self, id: &str, old_leader: String, may_skip_assignment: bool) -> Joined {
        if may_skip_assignment {
            Joined { skips_assignment: id == self.leader, ..self.joined(id) }
        } else {
            Joined { leader: old_leader, members: Vec::new(), ..self.joined(id) }
        }
    }
}
