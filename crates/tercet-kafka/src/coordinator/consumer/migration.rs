//! A rolling change between the two protocols of groups. In the *classic* one, all members join
//! again at each change, and one of them assigns. In the *consumer* protocol the coordinator
//! assigns, and each member follows in its heartbeats, with an epoch of its own.
//!
//! The first new member converts a classic group, and the last one to leave converts it back. In
//! between the coordinator assigns, and translates for the classic members:
//!
//! | request | means |
//! | --- | --- |
//! | `JoinGroup` | "I have the partitions in my subscription". The generation in the answer is the member's epoch |
//! | `SyncGroup` | asks for its partitions. No member leads |
//! | `Heartbeat` | is told to join again when the member has something to give up or to get |

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_streams::GroupKind;

use super::assignment::claim_of;
use super::topics::KnownTopic;
use super::{Assignment, Assignor, Epochs, KnownTopics, Owner, PartitionSlot, TargetWork};
use crate::code::Code;
use crate::coordinator::GroupAnswer;
use crate::coordinator::durable::CommonState;
use crate::coordinator::group::{GroupState, LiveGroup};
use crate::embedded::{assigned, encode_assignment, has_user_data, owned};
use crate::groups::{CONSUMER, Joined, Membership, Partitions, SyncRequest, SyncResponse};

/// The assignors whose members need no user data in their assignments.
const CONVERTIBLE: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl Assignment {
    /// Returns some of its partitions as a classic member gets them.
    pub fn to_classic(&self, partitions: Partitions) -> Bytes {
        encode_assignment(&Vec::from_iter(
            partitions.into_iter().map(|(id, numbers)| (self.topics[&id].0.as_str(), numbers)),
        ))
    }

    /// Gives an owner those of these partitions that exist and are free.
    fn adopt(&mut self, topics: &KnownTopics, topic: &str, numbers: Vec<i32>, owner: Owner) {
        let Some(id) = topics.ids.get(topic) else { return };
        let KnownTopic { name, partitions } = &topics.by_id[id];
        let (_, slots) = self
            .topics
            .entry(*id)
            .or_insert_with(|| (name.clone(), vec![PartitionSlot::default(); *partitions]));
        for number in numbers.into_iter().filter_map(|number| usize::try_from(number).ok()) {
            if let Some(slot) = slots.get_mut(number).filter(|slot| slot.owner.is_none()) {
                *slot = PartitionSlot {
                    target: (!owner.is_revoking).then_some(owner.member),
                    owner: Some(owner),
                };
            }
        }
    }
}

impl<W> LiveGroup<W> {
    pub(super) fn convert_to_consumer(
        &mut self,
        shared: &mut CommonState<W>,
    ) -> Result<(), GroupAnswer> {
        if self.state == GroupState::Consumer {
            return Ok(());
        }
        let needs_user_data = !CONVERTIBLE.contains(&self.protocol.as_str())
            && self.members.values().any(|member| has_user_data(member.assignment.clone()));
        if self.state != GroupState::Empty && (self.protocol_type != CONSUMER || needs_user_data) {
            let why = "its classic members need their own assignor: set group.protocol=classic, or \
                       stop them first";
            return Err(GroupAnswer::Denied(Code::GroupIdNotFound.because(why)));
        }
        // During a classic rebalance nobody knows who has which partition. The client tries again.
        let is_calm = matches!(self.state, GroupState::Empty | GroupState::Stable);
        let topics = shared.topics.as_ref().filter(|_| is_calm);
        let topics = topics.ok_or(GroupAnswer::Refused(Code::CoordinatorLoadInProgress))?;
        self.adopt_classic_partitions(topics);
        self.assignments = Some(shared.memory.take_anyway(&self.owner, self.assignment.bytes()));
        self.state = GroupState::Consumer;
        self.kind = GroupKind::Consumer;
        self.leader = String::new();
        self.protocol_type = CONSUMER.to_owned();
        self.protocol = Assignor::Uniform.name().to_owned();
        Ok(())
    }

    /// Gives each classic member its epochs, and makes it the owner of the partitions that it has.
    fn adopt_classic_partitions(&mut self, topics: &KnownTopics) {
        let since = self.generation;
        // First each member gets what it was assigned. Then it gets, to give them up, the
        // partitions that it had before and that nobody was assigned: it may still be reading them.
        for is_revoking in [false, true] {
            for (number, member) in (0..).zip(self.members.values_mut()) {
                let partitions = if is_revoking {
                    owned(member.profile.subscription(&self.protocol).cloned().unwrap_or_default())
                } else {
                    assigned(std::mem::take(&mut member.assignment))
                };
                let owner = Owner { member: number, since, is_revoking };
                for (topic, numbers) in partitions {
                    if member.profile.topics.contains_key(&topic) {
                        self.assignment.adopt(topics, &topic, numbers, owner);
                    }
                }
                member.epochs =
                    Some(Epochs { number, current: since, previous: since, ..Epochs::default() });
            }
        }
    }

    /// Ends the consumer protocol if no member speaks it. The classic members keep their epochs
    /// until the next generation, so that they can commit before they join it.
    pub(in crate::coordinator) fn convert_to_classic(&mut self, now: Duration) {
        if self.state != GroupState::Consumer || self.totals.classic < self.members.len() {
            return;
        }
        self.assignment = Assignment::default();
        self.target = TargetWork::default();
        self.assignments = None;
        for member in self.members.values_mut() {
            member.sync_deadline = None;
        }
        if !self.members.is_empty() {
            self.kind = GroupKind::Classic;
        }
        self.state =
            GroupState::Preparing { earliest: None, deadline: now + self.rebalance_timeout() };
        self.revision += 1;
    }

    /// Answers a classic member that has been admitted.
    pub(in crate::coordinator) fn translate_join(
        &mut self,
        id: &str,
        shared: &mut CommonState<W>,
    ) -> GroupAnswer {
        self.update_target(shared);
        let (protocol, subscription) = self.members[id].profile.protocols[0].clone();
        let by_name = BTreeMap::from_iter(owned(subscription));
        let by_id = self
            .assignment
            .topics
            .iter()
            .filter_map(|(id, (name, _))| Some((*id, by_name.get(name.as_str())?.clone())));
        // A `JoinGroup` names no epoch.
        let claimed_epoch = 0;
        self.reconcile(shared.now, id, claimed_epoch, Some(&claim_of(&by_id.collect())));
        let member = self.members.get_mut(id).expect("it was admitted");
        member.epochs = Some(Epochs { has_left: false, ..member.epochs() });
        member.sync_deadline = Some(shared.now + member.profile.rebalance_timeout);
        GroupAnswer::Joined(Box::new(Joined {
            generation: member.epochs().current,
            protocol_type: CONSUMER.to_owned(),
            protocol,
            id: id.to_owned(),
            ..Joined::default()
        }))
    }

    pub(in crate::coordinator) fn translate_sync(
        &mut self,
        now: Duration,
        request: &SyncRequest,
    ) -> Result<SyncResponse, Code> {
        let member = self.hear(now, &request.of)?;
        let protocol = request.protocol.as_ref().unwrap_or(&member.profile.protocols[0].0).clone();
        if member.profile.subscription(&protocol).is_none() {
            return Err(Code::InconsistentGroupProtocol);
        }
        member.sync_deadline = None;
        let number = member.epochs().number;
        let is_revoking = false;
        let assignment = self.assignment.to_classic(self.assignment.owned(number, is_revoking));
        Ok(SyncResponse { protocol_type: CONSUMER.to_owned(), protocol, assignment })
    }

    pub(in crate::coordinator) fn translate_heartbeat(
        &mut self,
        of: &Membership,
        shared: &mut CommonState<W>,
    ) -> Result<(), Code> {
        let Epochs { number, current, is_waiting, .. } = self.hear(shared.now, of)?.epochs();
        self.update_target(shared);
        let free = PartitionSlot { target: Some(number), owner: None };
        let can_acquire = is_waiting && self.assignment.slots().any(|slot| *slot == free);
        if current == self.assignment.epoch && !can_acquire {
            return Ok(());
        }
        let member = self.hear(shared.now, of)?;
        member.sync_deadline.get_or_insert(shared.now + member.profile.rebalance_timeout);
        Err(Code::RebalanceInProgress)
    }
}
