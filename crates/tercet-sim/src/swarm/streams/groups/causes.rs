//! Checks that one coordinator, in one term, changes a group only for a reason that its members have given.
//!
//! It sees the calls, the answers and the stores, and nothing of the coordinator's state. A load is no reason:
//! all timeouts count from there.
//!
//! | a store that | needs |
//! | --- | --- |
//! | lacks a member | its leave, its restart, a session timeout of silence, or a rebalance timeout without a sync |
//! | ends a stable generation | one of those, or a join |
//! | takes a partition from a member of a consumer group | a request in which it no longer has that |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_kafka::Code;
use tercet_kafka::coordinator::{
    Ask, GroupAnswer, GroupCall, GroupPhase, Loaded, MemberProfile, Snapshot, StoredGroup,
    UNREADABLE_MAX,
};
use tercet_kafka::groups::{Assigned, Membership};
use tercet_raft::Invariant;

use super::history::{decode, member_of};
use super::owners::{Set, check_leavers, claim_in, owners};
use crate::swarm::run::Found;
use crate::swarm::streams::oracle::ensure;
use crate::swarm::watch::Watch;

/// The causes for a change of each group. Its times leave out the pauses of the process.
#[derive(Default, Debug)]
pub(super) struct Causes(BTreeMap<String, Group>);

#[derive(Default, Debug)]
struct Group {
    /// The generation and the members that were loaded or stored last, and when.
    last: Option<(i32, Snapshot, Duration)>,
    loaded_at: Duration,
    unreadable_since: Option<Duration>,
    /// When the last join has arrived.
    joined_at: Option<Duration>,
    members: BTreeMap<String, Heard>,
    left: BTreeSet<String>,
    /// The id that the latest process of each static member was to get.
    restarts: BTreeMap<String, String>,
    /// The partitions that members have said they have, and when.
    claims: Vec<(String, Set, Duration)>,
}

/// When the last call of a member arrived that was accepted, and the last that needed no further one.
#[derive(Clone, Copy, Default, Debug)]
struct Heard {
    alive_at: Duration,
    settled_at: Duration,
}

impl Causes {
    fn group(&mut self, name: &str) -> &mut Group {
        self.0.entry(name.to_owned()).or_default()
    }

    pub(super) fn note_call(&mut self, call: &GroupCall, now: Duration) {
        if let Some(((member, _), claim)) = member_of(call).zip(claim_in(&call.ask)) {
            self.group(&call.group).claims.push((member.id.clone(), claim, now));
        }
        if let Ask::ConsumerHeartbeat(from) = &call.ask {
            let (group, Membership { generation, member, .. }) =
                (self.group(&call.group), from.request.of.clone());
            let is_stored = group
                .last
                .as_ref()
                .is_some_and(|(_, last, _)| last.epochs.contains_key(&member.id));
            if generation < 0 {
                group.left.insert(member.id);
            } else if generation == 0 && !is_stored {
                group.joined_at = Some(now);
                group.restarts.extend(member.instance.zip(Some(member.id)));
            }
        }
        if let Ask::Leave(leavers) = &call.ask {
            self.group(&call.group).left.extend(leavers.iter().map(|it| it.id.clone()));
        }
        let Ask::Join(joiner) = &call.ask else { return };
        let (group, named) = (self.group(&call.group), &joiner.request.member);
        group.joined_at = Some(now);
        if named.id.is_empty() {
            group.restarts.extend(named.instance.clone().map(|it| (it, joiner.new_id.clone())));
            group.members.insert(joiner.new_id.clone(), Heard { alive_at: now, settled_at: now });
        }
    }

    /// `answer` is `None` for the permit of a write.
    pub(super) fn note_answer(
        &mut self,
        call: &GroupCall,
        answer: Option<&GroupAnswer>,
        arrived: Duration,
    ) {
        let is_settled = matches!(
            answer,
            Some(
                GroupAnswer::Alive
                    | GroupAnswer::Synced(_)
                    | GroupAnswer::Assigned(Assigned { partitions: None, .. })
            )
        );
        let is_accepted = is_settled
            || matches!(
                answer,
                Some(
                    GroupAnswer::Joined(_)
                        | GroupAnswer::Assigned(_)
                        | GroupAnswer::Refused(Code::RebalanceInProgress)
                )
            )
            || answer.is_none() && call.group != super::MIXED;
        let Some((member, _)) = member_of(call).filter(|_| is_accepted) else { return };
        let heard = self.group(&call.group).members.entry(member.id.clone()).or_default();
        heard.alive_at = heard.alive_at.max(arrived);
        if is_settled {
            heard.settled_at = heard.settled_at.max(arrived);
        }
    }

    pub(super) fn note_load(
        &mut self,
        name: &str,
        loaded: &Loaded,
        now: Duration,
        watch: &mut Watch,
    ) {
        let group = self.group(name);
        // The joins that have waited for the load take effect now.
        (group.last, group.loaded_at, group.joined_at) = (None, now, group.joined_at.map(|_| now));
        group.claims.iter_mut().for_each(|(.., at)| *at = now);
        match loaded {
            Loaded::Found(StoredGroup { generation, members: Some(members), .. }) => {
                let snapshot = decode(members);
                watch.count(match snapshot.phase {
                    GroupPhase::Assigning | GroupPhase::Reconciling => {
                        "a group loaded while partitions move"
                    }
                    GroupPhase::Stable => "a stable group loaded",
                    GroupPhase::Completing => "a group loaded before its assignments",
                    GroupPhase::Preparing => "a group loaded while its members join",
                });
                group.last = Some((*generation, snapshot, now));
            }
            Loaded::Unreadable(_) => {
                group.unreadable_since.get_or_insert(now);
                watch.count("the members of a group unreadable");
            }
            Loaded::Found(_) | Loaded::Missing | Loaded::Failed => {}
        }
    }

    /// Checks that the coordinator may give up the stored members of a group.
    pub(super) fn check_loss(&mut self, name: &str, why: &str, now: Duration) -> Found {
        let since = self.group(name).unreadable_since;
        ensure(
            since.is_some_and(|since| now >= since + UNREADABLE_MAX),
            Invariant::Durability,
            || format!("the members of {name} are dropped: {why}"),
        )
    }

    pub(super) fn check_store(
        &mut self,
        name: &str,
        stored: &StoredGroup,
        now: Duration,
        watch: &mut Watch,
    ) -> Found {
        let (group, new) = (self.group(name), stored.members.as_deref().map(decode));
        new.iter().try_for_each(check_leavers)?;
        let last = new.clone().map(|new| (stored.generation, new, now));
        let Some((generation, old, since)) = std::mem::replace(&mut group.last, last) else {
            return Ok(());
        };
        group.claims.retain(|(.., at)| *at >= since);
        let (had, has) = (owners(Some(&old)), owners(new.as_ref()));
        for (id, lost) in had.iter().flat_map(|(id, had)| {
            had.difference(has.get(id).unwrap_or(had)).map(move |lost| (id, lost))
        }) {
            watch.count("a partition given up");
            let has_given_up =
                group.claims.iter().any(|(by, claim, _)| by == id && !claim.contains(lost));
            ensure(has_given_up, Invariant::ExactlyOnce, || {
                format!("{id} of {name} loses {lost:?}, which it still has")
            })?;
        }
        // The epoch of a consumer group also follows its topics.
        let mut has_cause =
            group.joined_at.is_some_and(|at| at >= since) || old.assignment.is_some();
        let stays = |id: &String| new.iter().flat_map(|it| &it.members).any(|it| it.0 == *id);
        for (id, profile, _) in old.members.iter().filter(|it| !stays(&it.0)) {
            let cause = group.cause_of_removal(id, profile, now);
            ensure(cause.is_some(), Invariant::Liveness, || {
                let (heard, loaded_at) = (group.members.get(id), group.loaded_at);
                format!(
                    "{id} is removed from {name} at {now:?}: {heard:?}, loaded at {loaded_at:?}"
                )
            })?;
            cause.into_iter().for_each(|cause| watch.count(cause));
            has_cause = true;
        }
        let is_kept = new.is_some_and(|new| new.phase == GroupPhase::Stable)
            && stored.generation == generation;
        ensure(old.phase != GroupPhase::Stable || is_kept || has_cause, Invariant::Liveness, || {
            format!("generation {generation} of {name} ends, and no member has come or gone")
        })
    }
}

impl Group {
    /// Returns the reason, as a state of `sometimes.rs`.
    fn cause_of_removal(
        &self,
        id: &str,
        profile: &MemberProfile,
        now: Duration,
    ) -> Option<&'static str> {
        let heard = self.members.get(id).copied().unwrap_or_default();
        let has_passed = |at: Duration, timeout| now >= at.max(self.loaded_at) + timeout;
        let successor = profile.instance.as_ref().and_then(|instance| self.restarts.get(instance));
        let causes = [
            (self.left.contains(id), "a member left its group"),
            (successor.is_some_and(|new| new != id), "a static member replaced"),
            (has_passed(heard.alive_at, profile.session_timeout), "a member's session ended"),
            (
                has_passed(heard.settled_at, profile.rebalance_timeout),
                "a member missed a rebalance",
            ),
        ];
        causes.into_iter().find_map(|(holds, cause)| holds.then_some(cause))
    }
}
