//! Asks for the state and the members of groups. It is made for *classic* groups, in which a member
//! assigns the partitions. Before version 6, other groups are shown in the same terms.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use bytes::Bytes;
use tercet_streams::GroupKind;

use super::Request;
use crate::cluster::Operations;
use crate::code::{Code, code_of};
use crate::groups::MemberId;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DescribeConsumerGroupsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::InvalidGroupId,
    Code::GroupIdNotFound,
];

/// A group, for people and tools.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct GroupDescription {
    /// Kafka's word for its state, such as `Stable`.
    pub state: &'static str,
    /// Its kind. Only versions before 6 describe a group of the consumer protocol.
    pub kind: GroupKind,
    /// The type of its protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The members.
    pub members: Vec<MemberDescription>,
    /// The client's permissions for the group, if it has asked for them.
    pub operations: Option<Operations>,
}

/// A member in a [`GroupDescription`].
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
    groups: &[(String, Result<GroupDescription, Code>)],
) -> &'w mut Writer {
    let none = GroupDescription::default();
    let dead = GroupDescription { state: "Dead", ..GroupDescription::default() };
    w.throttle(1).structs(groups, |w, (name, result)| {
        // From version 6 on, Kafka refuses a group that is unknown or of another kind.
        let is_no_classic = |group: &GroupDescription| {
            group.state == dead.state || group.kind != GroupKind::Classic
        };
        let is_missing = w.version >= 6 && result.as_ref().is_ok_and(is_no_classic);
        let GroupDescription { state, protocol_type, protocol, members, operations, .. } =
            if is_missing { &dead } else { result.as_ref().unwrap_or(&none) };
        // Older tools know only the states of classic groups.
        let state = if matches!(*state, "Assigning" | "Reconciling") {
            "CompletingRebalance"
        } else {
            state
        };
        w.code(if is_missing { Code::GroupIdNotFound } else { code_of(result) })
            .since(6, |w| w.nullable_string(None))
            .string(name)
            .string(state)
            .string(protocol_type)
            .string(protocol)
            .structs(members, |w, described| {
                let instance_since = 4;
                let w = described.member.encode(w, instance_since);
                let w = w.string(&described.client_id).string(&described.host);
                w.bytes(&described.subscription).bytes(&described.assignment)
            })
            .since(3, |w| w.operations(*operations))
    })
}
