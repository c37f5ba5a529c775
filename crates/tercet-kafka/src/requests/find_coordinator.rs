//! Asks for the coordinator of groups, or of transactions. The response has the keys of the
//! request, and the coordinator of all of them.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::cluster::Broker;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `AbstractCoordinator`.
pub(super) const CODES: &[Code] = &[
    Code::CoordinatorNotAvailable,
    Code::GroupAuthorizationFailed,
    Code::TransactionalIdAuthorizationFailed,
    Code::InvalidRequest,
];

/// A question about the coordinators of groups or of transactions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FindCoordinator {
    /// The kind of the keys, such as [`Self::GROUP`].
    pub kind: i8,
    /// The names. Before version 4 there is one.
    pub keys: Vec<String>,
}

impl FindCoordinator {
    /// The kind of a group.
    pub const GROUP: i8 = 0;
    /// The kind of a transactional id.
    pub const TRANSACTION: i8 = 1;

    fn decode(r: &mut Reader) -> Option<Self> {
        Some(if r.version >= 4 {
            Self { kind: r.i8()?, keys: r.array(Reader::string)? }
        } else {
            Self { keys: vec![r.string()?], kind: r.since(1, Reader::i8)? }
        })
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::FindCoordinator(FindCoordinator::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    keys: &[String],
    result: &Result<Broker, Refusal>,
) -> &'w mut Writer {
    fn node<'w>(w: &'w mut Writer, result: &Result<Broker, Refusal>) -> &'w mut Writer {
        match result {
            Ok(broker) => broker.encode(w),
            Err(_) => w.i32(-1).string("").i32(-1),
        }
    }
    if w.version < 4 {
        return node(w.throttle(1).code_of(result).since(1, |w| w.message_of(result)), result);
    }
    w.throttle(1)
        .structs(keys, |w, key| node(w.string(key), result).code_of(result).message_of(result))
}
