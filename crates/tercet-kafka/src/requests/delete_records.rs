//! Deletes the records before an offset, or all with -1. The response has the first offset that is
//! left in each partition.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DeleteRecordsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::UnknownTopicOrPartition,
    Code::TopicAuthorizationFailed,
    Code::OffsetOutOfRange,
    Code::PolicyViolation,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DeleteRecords(r.topics(Reader::i64)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Result<u64, Refusal>>,
) -> &'w mut Writer {
    w.throttle(0)
        .topics(topics, |w, result| w.number(result.as_ref().ok().copied()).code_of(result))
}
