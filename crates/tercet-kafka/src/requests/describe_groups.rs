//! Asks for the members of groups. The response has the groups.

use bytes::Bytes;

use super::Request;
use crate::cluster::Operations;
use crate::code::{Code, code_of};
use crate::groups::MemberId;
use crate::wire::{Reader, Writer};

/// As in Java's `DescribeConsumerGroupsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
];

/// A group, for people and tools.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Description {
    /// Kafka's word for its state, such as `Stable`.
    pub state: &'static str,
    /// The type of its protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The members.
    pub members: Vec<MemberDescription>,
    /// The client's permissions for the group, if it has asked for them.
    pub operations: Option<Operations>,
}

/// A member in a [`Description`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberDescription {
    /// Its names.
    pub member: MemberId,
    /// The name that its client has given itself.
    pub client_id: String,
    /// The address of that client.
    pub host: String,
    /// Its subscription.
    pub subscription: Bytes,
    /// Its assignment.
    pub assignment: Bytes,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeGroups {
        names: r.array(Reader::string)?,
        with_operations: r.since(3, Reader::bool)?,
    })
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    groups: &[(String, Result<Description, Code>)],
) -> &'w mut Writer {
    let none = Description::default();
    w.throttle(1).structs(groups, |w, (name, result)| {
        let Description { state, protocol_type, protocol, members, operations } =
            result.as_ref().unwrap_or(&none);
        w.code(code_of(result))
            .string(name)
            .string(state)
            .string(protocol_type)
            .string(protocol)
            .structs(members, |w, it| {
                let w = it.member.encode(w, 4).string(&it.client_id).string(&it.host);
                w.bytes(&it.subscription).bytes(&it.assignment)
            })
            .since(3, |w| w.operations(*operations))
    })
}
