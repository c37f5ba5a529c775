//! Asks for an election in these partitions, or in all that need one. The response has the result
//! for the request, and why each partition has had no election.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::NotController,
    Code::ClusterAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::ElectionNotNeeded,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let _kind = r.since(1, Reader::i8)?;
    Some(Request::ElectLeaders(r.selection()?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    code: &Code,
    topics: &ByPartition<Refusal>,
) -> &'w mut Writer {
    w.throttle(0)
        .since(1, |w| w.code(*code))
        .topics(topics, |w, refusal| w.code(refusal.code).message(Some(refusal)))
}
