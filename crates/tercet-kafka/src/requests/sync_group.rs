//! Asks for a member's assignment after it has joined a group. The group's leader, which is one of
//! the members, sends the assignments of all with the same request.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use bytes::Bytes;

use super::Request;
use crate::code::{Code, code_of};
use crate::groups::{Membership, named_bytes};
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
    Code::InconsistentGroupProtocol,
];

/// A member's request for its assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncRequest {
    /// The member.
    pub of: Membership,
    /// The type of the protocol that the member takes the group to have, if it says so.
    pub protocol_type: Option<String>,
    /// The protocol that the member takes the group to have, if it says so.
    pub protocol: Option<String>,
    /// From the leader of the group: the assignments of all members, by their ids.
    pub assignments: Vec<(String, Bytes)>,
}

impl SyncRequest {
    fn decode(r: &mut Reader) -> Option<Self> {
        let instance_since = 3;
        Some(Self {
            of: Membership::decode(r, instance_since)?,
            protocol_type: r.since(5, Reader::nullable_string)?,
            protocol: r.since(5, Reader::nullable_string)?,
            assignments: named_bytes(r)?,
        })
    }
}

/// The answer to a [`SyncRequest`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SyncResponse {
    /// The type of the protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The member's assignment.
    pub assignment: Bytes,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::SyncGroup(SyncRequest::decode(r)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<SyncResponse, Code>) -> &'w mut Writer {
    let synced = result.as_ref().ok();
    w.throttle(1)
        .code(code_of(result))
        .since(5, |w| {
            w.nullable_string(synced.map(|synced| synced.protocol_type.as_str()))
                .nullable_string(synced.map(|synced| synced.protocol.as_str()))
        })
        .bytes(synced.map_or(&[][..], |synced| &synced.assignment))
}
