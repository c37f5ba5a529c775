//! Deletes some offsets of a group. The response has the result for each offset.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, code_of};
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DeleteConsumerGroupOffsetsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::GroupIdNotFound,
    Code::NonEmptyGroup,
    Code::GroupSubscribedToTopic,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::OffsetDelete(r.string()?, r.topics(|_| Some(()))?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<ByPartition<Code>, Code>,
) -> &'w mut Writer {
    w.code(code_of(result))
        .throttle(0)
        .topics(result.as_ref().unwrap_or(&Vec::new()), |w, code| w.code(*code))
}
