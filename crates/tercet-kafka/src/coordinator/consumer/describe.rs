//! Describes a group of the consumer protocol, or a share group, for people and tools.
//!
//! In the consumer protocol the coordinator assigns. Each member is shown with the partitions that
//! it *owns* now, and with its *target*: those that it is to have. In a share group, each member
//! has all partitions of its topics.

use bytes::Bytes;
use tercet_streams::GroupKind;

use super::{Assignor, KnownTopics, share};
use crate::code::Code;
use crate::coordinator::group::{GroupState, LiveGroup, not_authorized};
use crate::coordinator::{GroupAnswer, InLog, Rights};
use crate::embedded::encode_subscription;
use crate::groups::{ConsumerDescription, ConsumerGroupDescription, Partitions};

impl<W> LiveGroup<W> {
    pub(in crate::coordinator) fn describe_consumers(
        &self,
        rights: &Rights,
        in_log: InLog,
        kind: GroupKind,
        topics: Option<&KnownTopics>,
    ) -> GroupAnswer {
        if !self.is_open_to(rights, in_log) {
            return not_authorized();
        }
        // Admin clients ask this first, and fall back to `DescribeGroups` at this code.
        if self.is_dead(in_log) || self.kind != kind {
            return GroupAnswer::Refused(Code::GroupIdNotFound);
        }
        let mut owned = self.assignment.by_member(|slot| Some(slot.owner?.member));
        let mut targets = self.assignment.by_member(|slot| slot.target);
        let named = |partitions: Option<Partitions>| {
            partitions
                .into_iter()
                .flatten()
                .map(|(id, numbers)| (id, self.assignment.topics[&id].0.clone(), numbers))
                .collect()
        };
        let members = self.members.iter().map(|(id, member)| {
            let profile = &member.profile;
            let epochs = member.epochs();
            let described = ConsumerDescription {
                member: member.named(id),
                rack: profile.options.rack.clone(),
                epoch: epochs.shown(),
                client_id: profile.client_id.clone(),
                host: profile.host.clone(),
                topics: profile.topics.keys().cloned().collect(),
                pattern: profile.options.pattern.clone(),
                owned: named(owned.remove(&epochs.number)),
                target: named(targets.remove(&epochs.number)),
                is_classic: profile.is_classic(),
            };
            match topics.filter(|_| kind == GroupKind::Share) {
                Some(topics) => {
                    let epoch = self.generation;
                    let owned = member.shared_topics(topics);
                    ConsumerDescription { epoch, owned, ..described }
                }
                None => described,
            }
        });
        let is_consumer = self.state == GroupState::Consumer;
        let epoch = if is_consumer { self.assignment.epoch } else { self.generation };
        let assignor = if is_consumer {
            self.protocol.as_str()
        } else if kind == GroupKind::Share {
            share::ASSIGNOR
        } else {
            Assignor::Uniform.name()
        };
        GroupAnswer::ConsumersDescribed(ConsumerGroupDescription {
            state: self.state_name(),
            epoch,
            // Tools see by a lower epoch that the target is still being computed.
            assignment_epoch: epoch.saturating_sub(self.target.is_outdated.into()),
            assignor: assignor.to_owned(),
            members: members.collect(),
            operations: None,
        })
    }

    /// Returns the subscription and the assignment of each member, for tools that know only classic
    /// groups.
    pub(in crate::coordinator) fn as_classic(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let mut owned = self.assignment.by_member(|slot| Some(slot.owner?.member));
        self.members.values().map(move |member| {
            let partitions = owned.remove(&member.epochs().number).unwrap_or_default();
            let topics = Vec::from_iter(member.profile.topics.keys().map(String::as_str));
            (encode_subscription(&topics, &[]), self.assignment.to_classic(partitions))
        })
    }
}
