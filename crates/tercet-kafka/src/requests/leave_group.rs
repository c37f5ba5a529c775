//! Removes members from a group. The response has the result for each member.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, code_of};
use crate::groups::MemberId;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `AbstractCoordinator`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::UnknownMemberId,
    Code::FencedInstanceId,
];

/// The first version in which a static member is named by its instance.
const INSTANCE_SINCE: i16 = 3;

/// Takes the members that leave. Before version 3 there is one.
fn decode_leavers(r: &mut Reader) -> Option<Vec<MemberId>> {
    let member = |r: &mut Reader| {
        let member = MemberId::decode(r, INSTANCE_SINCE)?;
        let _reason = r.since(5, Reader::nullable_string)?;
        Some(member)
    };
    if r.version >= 3 { r.structs(member) } else { Some(vec![member(r)?]) }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::LeaveGroup(r.string()?, decode_leavers(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<Vec<(MemberId, Code)>, Code>,
) -> &'w mut Writer {
    let members = result.as_deref().unwrap_or_default();
    let code = match members {
        [(_, code)] if w.version < 3 => *code,
        _ => code_of(result),
    };
    w.throttle(1).code(code).since(3, |w| {
        w.structs(members, |w, (member, code)| member.encode(w, INSTANCE_SINCE).code(*code))
    })
}
