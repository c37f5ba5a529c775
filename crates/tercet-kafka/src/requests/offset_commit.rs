//! Stores offsets of a group. The response has the result for each offset.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::groups::{CommittedOffset, Membership};
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `ConsumerCoordinator` and `AlterConsumerGroupOffsetsHandler`.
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
    let ids_since = 10;
    r.topics_or_ids(ids_since, |r| {
        let offset = Some(r.i64()?);
        let leader_epoch = r.since(6, |r| Some(r.i32()?.try_into().ok()))?;
        if r.version == 1 {
            let _time = r.i64()?;
        }
        Some(CommittedOffset { offset, leader_epoch, note: r.string()? })
    })
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let instance_since = 7;
    Some(Request::OffsetCommit(Membership::decode(r, instance_since)?, decode_commits(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Code, TopicRef>,
) -> &'w mut Writer {
    w.throttle(3).topics_or_ids(topics, |w, code| w.code(*code))
}
