//! Adds offsets of a group to a transaction. The response has the result for each offset.
//! From version 5 on they open the transaction, and from 6 on topics are named by their ids.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::groups::{CommittedOffset, MemberId, Membership};
use crate::transactions::{Transactor, instance};
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `TransactionManager`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::TransactionalIdAuthorizationFailed,
    Code::GroupAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::OffsetMetadataTooLarge,
    Code::InvalidCommitOffsetSize,
    Code::InvalidGroupId,
    Code::UnknownMemberId,
    Code::IllegalGeneration,
    Code::FencedInstanceId,
    Code::InvalidProducerIdMapping,
    Code::InvalidTxnState,
    Code::InvalidProducerEpoch,
    Code::UnknownTopicId,
    Code::StaleMemberEpoch,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    // Before version 3 it names no member.
    let id = r.string()?;
    let group = r.string()?;
    let instance = instance(r)?;
    let generation = if r.version >= 3 { r.i32()? } else { -1 };
    let member = r.since(3, |r| MemberId::decode(r, 3))?;
    let ids_since = 6;
    let offsets = r.topics_or_ids(ids_since, |r| {
        let offset = Some(r.i64()?);
        let leader_epoch = r.since(2, |r| Some(r.i32()?.try_into().ok()))?;
        Some(CommittedOffset { offset, leader_epoch, note: r.string()? })
    })?;
    Some(Request::TxnOffsetCommit(
        Transactor { id, instance },
        Membership { group, generation, member },
        offsets,
    ))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Code, TopicRef>,
) -> &'w mut Writer {
    w.throttle(0).topics_or_ids(topics, |w, code| w.code(*code))
}
