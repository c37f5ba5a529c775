//! Stores offsets of a group. The response has the result for each offset.

use super::Request;
use crate::code::Code;
use crate::groups::{CommittedOffset, Membership};
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// As in Java's `ConsumerCoordinator` and `AlterConsumerGroupOffsetsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::OffsetMetadataTooLarge,
    Code::InvalidCommitOffsetSize,
    Code::InvalidGroupId,
    Code::GroupIdNotFound,
    Code::UnknownMemberId,
    Code::IllegalGeneration,
    Code::FencedInstanceId,
    Code::RebalanceInProgress,
    Code::UnknownTopicId,
    Code::StaleMemberEpoch,
];

fn decode_commits(r: &mut Reader) -> Option<ByPartition<CommittedOffset, TopicRef>> {
    if (2..=4).contains(&r.version) {
        let _retention = r.i64()?;
    }
    r.topics_or_ids(10, |r| {
        let offset = Some(r.i64()?);
        let leader_epoch = r.since(6, |r| Some(r.i32()?.try_into().ok()))?;
        if r.version == 1 {
            let _time = r.i64()?;
        }
        Some(CommittedOffset { offset, leader_epoch, note: r.string()? })
    })
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::OffsetCommit(Membership::decode(r, 7)?, decode_commits(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Code, TopicRef>,
) -> &'w mut Writer {
    w.throttle(3).topics_or_ids(topics, |w, code| w.code(*code))
}
