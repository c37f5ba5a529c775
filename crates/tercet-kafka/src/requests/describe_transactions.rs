//! Asks for the state of transactional ids: the producer that has each, and its open transaction.
//!
//! The number in `throttle` is the first version of the message that has the field.

use std::time::Duration;

use tercet_streams::ProducerEpoch;

use super::Request;
use crate::code::{Code, code_of};
use crate::transactions::put_instance;
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DescribeTransactionsHandler`.
pub(super) const CODES: &[Code] =
    &[Code::NotCoordinator, Code::CoordinatorLoadInProgress, Code::TransactionalIdNotFound];

/// A transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionDescription {
    /// One of [`STATES`](crate::transactions::STATES).
    pub state: &'static str,
    /// The instance that holds it.
    pub holder: ProducerEpoch,
    /// The longest time for which each of its transactions stays open.
    pub timeout: Duration,
    /// When its open transaction began, in milliseconds since 1970.
    pub begun_ms: Option<u64>,
    /// The partitions of that transaction.
    pub topics: ByPartition<()>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeTransactions(r.array(Reader::string)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(String, Result<TransactionDescription, Code>)],
) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (id, result)| {
        let found = result.as_ref().ok();
        let timeout_ms =
            found.map_or(0, |found| found.timeout.as_millis().try_into().unwrap_or(i32::MAX));
        w.code(code_of(result)).string(id).string(found.map_or("", |found| found.state));
        w.i32(timeout_ms).number(found.and_then(|found| found.begun_ms));
        put_instance(w, found.map(|found| found.holder)).structs(
            found.map_or(&[][..], |found| &found.topics),
            |w, (name, partitions)| {
                w.string(name).array(partitions, |w, (number, ())| w.i32(*number))
            },
        )
    })
}
