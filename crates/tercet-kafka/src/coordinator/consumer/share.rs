//! Share groups (KIP-932). Their members join, leave and are stored as those of the consumer
//! protocol. But each gets all partitions of its topics, so nothing is assigned or given up, and
//! all have the epoch of the group. The jobs are those of the queue with the group's name, and do
//! not pass through the coordinator.

use tercet_streams::{GroupKind, Name};

use super::KnownTopics;
use crate::code::Code;
use crate::coordinator::durable::CommonState;
use crate::coordinator::group::{GroupMember, GroupState, LiveGroup};
use crate::coordinator::{Ask, GroupAnswer, Heartbeater, InLog, Rights};
use crate::groups::{Assigned, ConsumerHeartbeat, SHARE};

/// Kafka's name for the assignor of share groups.
pub(super) const ASSIGNOR: &str = "simple";
const IS_QUEUE: &str = "a share group or a queue has this name: choose another group.id";

impl<W> GroupMember<W> {
    /// Returns the id, the name and the partitions of each of its topics.
    pub(super) fn shared_topics(&self, topics: &KnownTopics) -> Vec<(u64, Name, Vec<i32>)> {
        let ids = self.profile.topics.keys().filter_map(|name| topics.ids.get(name.as_str()));
        ids.map(|id| (id, &topics.by_id[id]))
            .map(|(id, topic)| (*id, topic.name.clone(), (0..).take(topic.partitions).collect()))
            .collect()
    }
}

impl<W> LiveGroup<W> {
    /// Returns the refusal of a request that is for another kind of group.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others find no member or no such group"
    )]
    pub(in crate::coordinator) fn refuse_kind(
        &self,
        ask: &Ask,
        in_log: InLog,
    ) -> Option<GroupAnswer> {
        let is_share = self.kind == GroupKind::Share;
        let (code, why) = match ask {
            _ if self.is_dead(in_log) => return None,
            // A group that has never had a member may still become a share group.
            Ask::ShareHeartbeat(_)
                if !is_share && (self.generation != 0 || self.state != GroupState::Empty) =>
            {
                (Code::GroupIdNotFound, "a consumer group has this name: choose another group.id")
            }
            Ask::Join(_) if is_share => (Code::InconsistentGroupProtocol, IS_QUEUE),
            Ask::ConsumerHeartbeat(_)
            | Ask::Commit(..)
            | Ask::CommitPending(..)
            | Ask::DeleteOffsets(_)
                if is_share =>
            {
                (Code::GroupIdNotFound, IS_QUEUE)
            }
            _ => return None,
        };
        Some(GroupAnswer::Denied(code.because(why)))
    }

    /// Carries out a `ShareGroupHeartbeat`. Each answer has the partitions, so a lost one does no
    /// harm.
    pub(in crate::coordinator) fn share_heartbeat(
        &mut self,
        from: &Heartbeater,
        rights: &Rights,
        in_log: InLog,
        shared: &mut CommonState<W>,
    ) -> Result<Assigned, GroupAnswer> {
        let request @ ConsumerHeartbeat { of, topics, .. } = &from.request;
        let id = of.member.id.clone();
        if of.generation == ConsumerHeartbeat::JOINS && topics.as_ref().is_none_or(Vec::is_empty) {
            return Err(GroupAnswer::Denied(
                Code::InvalidRequest.because("a member joins with topics"),
            ));
        }
        request.check().map_err(GroupAnswer::Denied)?;
        if of.generation != ConsumerHeartbeat::JOINS {
            self.check_member(&of.member).map_err(GroupAnswer::Refused)?;
        }
        if of.generation == ConsumerHeartbeat::LEAVES {
            self.remove(shared.now, &id);
            return Ok(Assigned { id, epoch: of.generation, ..Assigned::default() });
        } else if of.generation > self.generation {
            return Err(GroupAnswer::Refused(Code::FencedMemberEpoch));
        }
        if shared.topics.is_none() {
            return Err(GroupAnswer::Refused(Code::CoordinatorLoadInProgress));
        }
        self.admit_consumer(from, rights, in_log, GroupKind::Share, shared)?;
        let member = self.members.get_mut(&id).expect("it was admitted");
        member.renew(shared.now);
        let topics = shared.topics.iter().flat_map(|topics| member.shared_topics(topics));
        let partitions = Some(topics.map(|(id, _, numbers)| (id, numbers)).collect());
        Ok(Assigned {
            id,
            epoch: self.generation,
            interval: from.interval,
            partitions,
            obstacle: None,
        })
    }

    pub(super) fn convert_to_share(&mut self) {
        self.state = GroupState::Consumer;
        self.kind = GroupKind::Share;
        self.protocol_type = SHARE.to_owned();
        self.protocol = ASSIGNOR.to_owned();
    }

    /// Returns the size of its members' partitions in a description, if it is a share group.
    pub(in crate::coordinator) fn shared_bytes(&self, topics: Option<&KnownTopics>) -> usize {
        let partitions = |name: &str| {
            let topics = topics?;
            Some(topics.by_id[topics.ids.get(name)?].partitions)
        };
        let read = self.totals.topics.iter().filter(|_| self.kind == GroupKind::Share);
        // Each member lists each of its topics: about 96 bytes, the name, and 4 for each partition.
        read.map(|(name, members)| members * (96 + name.len() + 4 * partitions(name).unwrap_or(1)))
            .sum()
    }
}
