//! The consumer protocol (KIP-848). The coordinator computes a target, and each member moves
//! towards it in its own heartbeats. So only the partitions that move are paused:
//!
//! ```text
//!  group epoch 1    a has 0 and 1
//!  b joins          epoch 2, target: 0 to a, 1 to b     b gets epoch 2, and nothing yet
//!  a: heartbeat                                         a keeps epoch 1, and hears "only 0"
//!  a: "I have 0"    1 is free                           a gets epoch 2
//!  b: heartbeat                                         b gets 1
//! ```
//! The *target* says who is to have each partition, and the group's *epoch* numbers the targets. A
//! member gets that epoch when it has given up all that is not in its target. A *claim* is the list
//! of partitions that a member says it has. A request has the member's epoch in `generation`.
//!
//! The invariants, each with its seeded bug:
//! 1. No partition has two owners, counting one that is giving it up.
//! 2. No epoch falls, also not through an empty group.
//! 3. No member hears an epoch that is not committed.
//! 4. Once a partition has moved, the log accepts no commit with the old epoch of its former owner.
//! 5. A change of the leader alone moves nothing.
//! 6. A calm group reaches its target.

mod admission;
mod assignment;
mod assignors;
mod describe;
mod migration;
mod share;
mod target;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_streams::{GroupKind, Name};

pub use self::assignment::{Assignment, Epochs, Owner, PartitionSlot};
use self::assignment::{ClaimedPartitions, claim_of};
pub use self::assignors::Assignor;
pub(super) use self::target::TargetWork;
pub(super) use self::topics::KnownTopics;
use super::durable::CommonState;
use super::group::{GroupMember, GroupState, LiveGroup};
use super::{GroupAnswer, GroupPhase, Heartbeater, InLog, Rights, TICK};
use crate::code::Code;
use crate::groups::{Assigned, ConsumerHeartbeat, Membership};

/// The interval of the heartbeats while partitions move.
const RECONCILING_INTERVAL: Duration = Duration::from_millis(500);

impl<W> GroupMember<W> {
    fn epochs(&self) -> Epochs {
        self.epochs.expect("each member of a consumer group has epochs")
    }
}

impl<W> LiveGroup<W> {
    pub(super) fn consumer_phase(&self) -> GroupPhase {
        let lags = |epochs: Epochs| {
            epochs.current != self.assignment.epoch || epochs.is_waiting || epochs.has_left
        };
        if self.target.is_outdated {
            GroupPhase::Assigning
        } else if self.members.values().map(GroupMember::epochs).any(lags) {
            GroupPhase::Reconciling
        } else {
            GroupPhase::Stable
        }
    }

    /// Carries out a `ConsumerGroupHeartbeat`, by which a member joins, stays and leaves.
    pub(super) fn consumer_heartbeat(
        &mut self,
        from: &Heartbeater,
        rights: &Rights,
        in_log: InLog,
        shared: &mut CommonState<W>,
    ) -> Result<Assigned, GroupAnswer> {
        let now = shared.now;
        let request @ ConsumerHeartbeat { of, owned, .. } = &from.request;
        let id = &of.member.id;
        let claim = owned.as_ref().map(claim_of);
        request.check().map_err(GroupAnswer::Denied)?;
        if of.generation != ConsumerHeartbeat::JOINS {
            self.check_consumer(of, claim.as_ref()).map_err(GroupAnswer::Refused)?;
        }
        // A negative epoch says that the member leaves.
        if of.generation < 0 {
            self.leave_consumer(now, of);
            return Ok(Assigned { id: id.clone(), epoch: of.generation, ..Assigned::default() });
        }
        self.admit_consumer(from, rights, in_log, GroupKind::Consumer, shared)?;
        self.update_target(shared);
        self.reconcile(now, id, of.generation, claim.as_ref());

        let interval = match self.consumer_phase() {
            // Each heartbeat matches the patterns with some more topics.
            _ if self.target.is_matching => TICK,
            GroupPhase::Stable => from.interval,
            GroupPhase::Preparing
            | GroupPhase::Completing
            | GroupPhase::Assigning
            | GroupPhase::Reconciling => from.interval.min(RECONCILING_INTERVAL),
        };
        let member = self.members.get_mut(id).expect("it was admitted");
        let Epochs { number, current: epoch, .. } = member.epochs();
        member.renew(now);
        // An answer may be lost, so the assignment is repeated until the member has confirmed it.
        let is_revoking = false;
        let mut partitions = (claim.is_some() || !member.has_confirmed)
            .then(|| self.assignment.owned(number, is_revoking));
        member.has_confirmed = partitions.as_ref().map(claim_of) == claim;
        if member.has_confirmed && !request.is_full() {
            partitions = None;
        }
        Ok(Assigned { id: id.clone(), epoch, interval, partitions, obstacle: self.target.obstacle })
    }

    /// Checks that the sender is a member with a valid epoch. An older epoch passes if the member
    /// has only missed an answer, and claims no partition that it does not own.
    fn check_consumer(
        &self,
        of: &Membership,
        claim: Option<&ClaimedPartitions>,
    ) -> Result<(), Code> {
        self.check_member(&of.member)?;
        if !self.is_consumer(&of.member.id) {
            return Err(Code::UnknownMemberId);
        }
        let Epochs { number, current, previous, has_left, .. } =
            self.members[&of.member.id].epochs();
        let owns = |&(topic, partition): &(u64, i32)| {
            self.assignment
                .slot(topic, partition)
                .is_some_and(|slot| slot.owned_by(number).is_some())
        };
        let has_missed_answer =
            (previous..current).contains(&of.generation) && claim.into_iter().flatten().all(owns);
        let is_valid =
            of.generation < 0 || !has_left && (of.generation == current || has_missed_answer);
        is_valid.then_some(()).ok_or(Code::FencedMemberEpoch)
    }

    /// Returns whether this is a member that speaks the consumer protocol.
    pub(super) fn is_consumer(&self, id: &str) -> bool {
        self.members.get(id).is_some_and(|member| !member.profile.is_classic())
    }

    /// Removes a member. A static one that will restart stays, and keeps its partitions.
    fn leave_consumer(&mut self, now: Duration, of: &Membership) {
        if of.generation == ConsumerHeartbeat::LEAVES {
            return self.remove(now, &of.member.id);
        }
        let member = self.members.get_mut(&of.member.id).expect("it was checked");
        let epochs = member.epochs();
        member.epochs = Some(Epochs { has_left: true, ..epochs });
        member.sync_deadline = None;
        member.renew(now);
        self.revision += 1;
        // The member reads no more, so its revoked partitions need not wait for its successor.
        let is_revoking = true;
        if !self.assignment.owned(epochs.number, is_revoking).is_empty() {
            self.assignment.release(epochs.number);
            self.raise_fence();
        }
    }

    /// Brings a member as near to its target as it can get. `claimed` is the epoch in its request.
    /// Without a claim it has given up nothing.
    fn reconcile(
        &mut self,
        now: Duration,
        id: &str,
        claimed: i32,
        claim: Option<&ClaimedPartitions>,
    ) {
        let old = self.members[id].epochs();
        let mut new = old;
        let mut has_changed = false;
        if old.current != self.assignment.epoch {
            has_changed = self.assignment.revoke(old.number);
            let only_revoking = true;
            let revoking = claim_of(&self.assignment.owned(old.number, only_revoking));
            // They are released all at once, so that the member has another epoch whenever one has
            // moved.
            if claim.map_or(revoking.is_empty(), |claim| claim.is_disjoint(&revoking)) {
                if !revoking.is_empty() {
                    self.assignment.release(old.number);
                    self.raise_fence();
                }
                let previous = if claimed > 0 { claimed } else { old.current };
                new = Epochs { current: self.assignment.epoch, previous, is_waiting: true, ..old };
            }
        }
        let is_revoking = new.current != self.assignment.epoch;
        if new.is_waiting && !is_revoking {
            has_changed |= self.assignment.acquire(&mut new);
        }
        let member = self.members.get_mut(id).expect("it is a member");
        let deadline = member
            .sync_deadline
            .filter(|_| !has_changed)
            .unwrap_or(now + member.profile.rebalance_timeout);
        member.epochs = Some(new);
        member.sync_deadline = is_revoking.then_some(deadline);
        if has_changed {
            member.has_confirmed = false;
        }
        if has_changed || new != old {
            self.revision += 1;
        }
    }

    /// A member commits with its epoch. An older one passes for the partitions that it has owned
    /// since then, or each rebalance would abort the transactions of all members (KIP-1251).
    /// Returns the topics to leave out.
    pub(super) fn allow_consumer_commit(
        &self,
        of: &Membership,
        topic_ids: &BTreeMap<String, u64>,
        streams: &[Name],
    ) -> Result<BTreeMap<String, Code>, Code> {
        assert_eq!(self.state, GroupState::Consumer);
        let Epochs { number, current, has_left, .. } = self.members[&of.member.id].epochs();
        let has_owned = |stream: &Name| {
            let (topic, partition) = stream.split();
            let slot = topic_ids
                .get(topic)
                .and_then(|id| self.assignment.slot(*id, partition.cast_signed()));
            slot.and_then(|slot| slot.owned_by(number))
                .is_some_and(|owner| (owner.since..current).contains(&of.generation))
        };
        if has_left || of.generation != current && !streams.iter().all(has_owned) {
            return Err(Code::StaleMemberEpoch);
        }
        // Until it has given up a deleted topic, its offsets may be from there. Only this code
        // fails the commit at once in Java's client: at the others, it retries instead of giving
        // the topic up.
        let deleted = self.assignment.topics.iter().filter(|(id, (name, slots))| {
            topic_ids.get(name.as_str()).is_some_and(|new| new > id)
                && slots.iter().any(|slot| slot.owned_by(number).is_some())
        });
        Ok(deleted.map(|(_, (name, _))| (name.to_string(), Code::UnknownMemberId)).collect())
    }
}
