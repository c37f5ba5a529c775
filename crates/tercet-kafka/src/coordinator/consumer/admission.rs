//! Lets a member of the consumer protocol join, replace a static one, or change its subscription.
//!
//! In that protocol all three come as a heartbeat. A member's *profile* is its subscription with
//! its settings. A *static* member has a name, its *instance*, and a new client with that name
//! takes its place. The *target* is the division of the partitions that the coordinator computes.

use std::collections::BTreeSet;

use tercet_streams::GroupKind;

use super::target::PATTERNS_MAX;
use super::{Assignor, Epochs};
use crate::Pattern;
use crate::code::{Code, Refusal};
use crate::coordinator::durable::CommonState;
use crate::coordinator::group::{
    GroupMember, GroupState, LiveGroup, not_authorized, out_of_memory,
};
use crate::coordinator::{GroupAnswer, Heartbeater, InLog, MemberProfile, Rights};
use crate::groups::{ConsumerHeartbeat, MemberId};

/// Returns the profile of a member after a heartbeat, in which an absent field is unchanged.
fn updated(
    mut profile: MemberProfile,
    from: &Heartbeater,
    rights: &Rights,
) -> Result<MemberProfile, Refusal> {
    let ConsumerHeartbeat { of, rack, rebalance_timeout, topics, pattern, assignor, .. } =
        &from.request;
    if let Some(topics) = topics {
        profile.topics = topics.iter().map(|name| (name.clone(), None)).collect();
    }
    rights.check(profile.topics.keys(), Code::TopicAuthorizationFailed)?;
    if let Some(text) = pattern {
        Pattern::new(text)?;
        profile.options.pattern = (!text.is_empty()).then(|| text.clone());
    }
    if let Some(name) = assignor {
        let found = Assignor::ALL.into_iter().find(|assignor| assignor.name() == name);
        let why = "set group.remote.assignor to uniform or range";
        profile.options.assignor =
            Some(found.ok_or_else(|| Code::UnsupportedAssignor.because(why))?);
    }
    profile.options.rack = rack.clone().or(profile.options.rack);
    Ok(MemberProfile {
        instance: of.member.instance.clone().or(profile.instance),
        client_id: from.client_id.clone(),
        host: from.host.clone(),
        rights: rights.clone(),
        session_timeout: from.session_timeout,
        rebalance_timeout: rebalance_timeout.unwrap_or(profile.rebalance_timeout),
        ..profile
    })
}

impl<W> LiveGroup<W> {
    /// Makes the sender of a heartbeat a member with the profile that it asks for. A refusal
    /// changes nothing.
    pub(super) fn admit_consumer(
        &mut self,
        from: &Heartbeater,
        rights: &Rights,
        in_log: InLog,
        kind: GroupKind,
        shared: &mut CommonState<W>,
    ) -> Result<(), GroupAnswer> {
        let now = shared.now;
        let of = &from.request.of;
        let id = &of.member.id;
        let joins = of.generation == ConsumerHeartbeat::JOINS;
        // The member whose place the sender takes: the one with its instance, or else itself.
        let old_id = self.id_of_instance(of.member.instance.as_ref()).unwrap_or(id).clone();
        let old = self.members.get(&old_id);
        // A client must be allowed to read all topics of the group. A member with unchanged rights
        // is not checked again: it stays when one with more rights has joined after it.
        if old.is_none_or(|old| old.profile.rights != *rights) && !self.is_open_to(rights, in_log) {
            return Err(not_authorized());
        }
        self.check_successor(&of.member, &old_id)?;
        let before = old.filter(|_| !joins).map(|old| &old.profile);
        let profile = updated(before.cloned().unwrap_or_default(), from, rights)
            .map_err(GroupAnswer::Denied)?;
        if before == Some(&profile) {
            return Ok(());
        }
        self.check_size(id, &profile, old.map(|_| &old_id))?;
        self.check_patterns(&profile, &old_id)?;
        let bytes = of.group.len() + profile.bytes(id);
        let charge = shared.memory.take(&rights.name, bytes, old.map(|old| &old.charge));
        let charge = charge.ok_or_else(|| out_of_memory(Code::CoordinatorLoadInProgress))?;
        let keeps_target = self.state == GroupState::Consumer
            && old.is_some_and(|old| old.profile.reads_like(&profile));
        match kind {
            GroupKind::Share => self.convert_to_share(),
            GroupKind::Consumer | GroupKind::Classic => self.convert_to_consumer(shared)?,
        }

        let member = if self.members.contains_key(&old_id) {
            let old = self.take_out(now, &old_id, Code::FencedInstanceId);
            GroupMember {
                profile,
                charge,
                epochs: Some(Epochs { has_left: false, ..old.epochs() }),
                ..old
            }
        } else {
            GroupMember {
                epochs: Some(self.new_epochs()),
                ..GroupMember::new(profile, charge, self.next_rank, now)
            }
        };
        self.pending.remove(id);
        self.insert(id.clone(), member);
        self.owner.clone_from(&rights.name);
        self.revision += 1;
        if !keeps_target {
            self.outdate_target();
        }
        Ok(())
    }

    /// Checks that a client may take the place of the member that has its instance. A classic one
    /// cannot say that it has left, so it may always be replaced.
    fn check_successor(&self, named: &MemberId, old_id: &str) -> Result<(), GroupAnswer> {
        if named.id == old_id {
            Ok(())
        } else if self.members.contains_key(&named.id) {
            Err(GroupAnswer::Refused(Code::FencedInstanceId))
        } else if self.is_consumer(old_id) && !self.members[old_id].epochs().has_left {
            let why = "another member has this group.instance.id: close that one, or wait for its \
                       session to end";
            Err(GroupAnswer::Denied(Code::UnreleasedInstanceId.because(why)))
        } else {
            Ok(())
        }
    }

    fn check_patterns(&self, new: &MemberProfile, old_id: &str) -> Result<(), GroupAnswer> {
        let others =
            self.members.iter().filter(|(id, _)| *id != old_id).map(|(_, member)| &member.profile);
        let patterns =
            BTreeSet::from_iter(others.chain([new]).filter_map(MemberProfile::pattern_key));
        if patterns.len() > PATTERNS_MAX {
            let why =
                format!("its members may have {PATTERNS_MAX} different patterns: divide the group");
            return Err(GroupAnswer::Denied(Code::GroupMaxSizeReached.because(why)));
        }
        Ok(())
    }

    /// Returns the state of a new member: epoch 0, and the lowest number that no member has.
    pub(in crate::coordinator) fn new_epochs(&self) -> Epochs {
        let taken: BTreeSet<_> =
            self.members.values().map(|member| member.epochs().number).collect();
        let number =
            (0..).find(|number| !taken.contains(number)).expect("the size of a group is limited");
        Epochs { number, ..Epochs::default() }
    }
}
