//! Deletes the offsets of groups. The response has the result for each group.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DeleteConsumerGroupsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::GroupIdNotFound,
    Code::NonEmptyGroup,
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DeleteGroups(r.array(Reader::string)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, results: &[(String, Code)]) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (name, code)| {
        w.string(name).code(*code).since(3, |w| w.nullable_string(None))
    })
}
