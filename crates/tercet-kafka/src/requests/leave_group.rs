//! Removes members from a group. The response has the result for each member.

use super::Request;
use crate::code::{Code, code_of};
use crate::groups::MemberId;
use crate::wire::{Reader, Writer};

/// As in Java's `AbstractCoordinator`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::UnknownMemberId,
    Code::FencedInstanceId,
];

fn decode_leavers(r: &mut Reader) -> Option<Vec<MemberId>> {
    let member = |r: &mut Reader| {
        let member = MemberId::decode(r, 3)?;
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
    w.throttle(1)
        .code(code)
        .since(3, |w| w.structs(members, |w, (member, code)| member.encode(w, 3).code(*code)))
}
