//! Lets a transaction write to partitions. The response has the result for each partition. Only
//! brokers send versions after 3.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::transactions::Transactor;
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `TransactionManager`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::TransactionalIdAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::OperationNotAttempted,
    Code::InvalidProducerIdMapping,
    Code::ProducerFenced,
    Code::InvalidProducerEpoch,
    Code::PolicyViolation,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::AddPartitionsToTxn(Transactor::decode(r)?, r.selection()?.unwrap_or_default()))
}

pub(super) fn encode<'w>(w: &'w mut Writer, topics: &ByPartition<Code>) -> &'w mut Writer {
    w.throttle(0).topics(topics, |w, code| w.code(*code))
}
