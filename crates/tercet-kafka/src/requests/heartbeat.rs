//! Keeps a member in its group. The response says whether the member must join again.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::groups::Membership;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `AbstractCoordinator`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::UnknownMemberId,
    Code::IllegalGeneration,
    Code::FencedInstanceId,
    Code::RebalanceInProgress,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let instance_since = 3;
    Some(Request::Heartbeat(Membership::decode(r, instance_since)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code) -> &'w mut Writer {
    w.throttle(1).code(*code)
}
