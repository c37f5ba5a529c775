//! Commits a transaction, or else aborts it. The response says whether the transaction has ended as
//! asked. From version 5 on it has the producer's next epoch.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use tercet_streams::ProducerEpoch;

use super::Request;
use crate::code::{Code, code_of};
use crate::transactions::{Transactor, put_instance};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `TransactionManager`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::TransactionalIdAuthorizationFailed,
    Code::GroupAuthorizationFailed,
    Code::InvalidProducerIdMapping,
    Code::InvalidTxnState,
    Code::ProducerFenced,
    Code::InvalidProducerEpoch,
    Code::PolicyViolation,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::EndTxn(Transactor::decode(r)?, r.bool()?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<Option<ProducerEpoch>, Code>,
) -> &'w mut Writer {
    w.throttle(0).code(code_of(result)).since(5, |w| put_instance(w, result.ok().flatten()))
}
