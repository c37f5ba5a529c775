//! Asks for the id of an idempotent or a transactional producer. The response has the id and the
//! epoch of the producer.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use tercet_streams::ProducerEpoch;

use super::Request;
use crate::code::{Code, code_of};
use crate::data::millis;
use crate::transactions::{instance, put_instance};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `TransactionManager`. It ends the producer at a code that it does not
/// know, and names that code. So a full table may be a `PolicyViolation`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::ClusterAuthorizationFailed,
    Code::TransactionalIdAuthorizationFailed,
    Code::InvalidTransactionTimeout,
    Code::ProducerFenced,
    Code::InvalidProducerEpoch,
    Code::PolicyViolation,
];

/// A request for a producer id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Init {
    /// The transactional id. It is empty for a producer that is only idempotent.
    pub id: String,
    /// The longest time for which each of its transactions stays open.
    pub timeout: Duration,
    /// The instance that asks, if it has been initialised before.
    pub holds: Option<ProducerEpoch>,
}

impl Init {
    fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { id: r.string()?, timeout: millis(r.i32()?), holds: r.since(3, instance)? })
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::InitProducerId(Init::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<ProducerEpoch, Code>,
) -> &'w mut Writer {
    put_instance(w.throttle(0).code(code_of(result)), result.ok())
}
