//! Keeps a member in its group. The response says whether the member must join again.

use super::Request;
use crate::code::Code;
use crate::groups::Membership;
use crate::wire::{Reader, Writer};

/// As in Java's `AbstractCoordinator`.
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
    Some(Request::Heartbeat(Membership::decode(r, 3)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code) -> &'w mut Writer {
    w.throttle(1).code(*code)
}
