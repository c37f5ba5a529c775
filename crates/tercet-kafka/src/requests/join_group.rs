//! Joins a group, or joins its next *generation*: one set of members with one division of the
//! partitions. The response has that generation. The member that is to assign the partitions, the
//! group's leader, also gets the subscriptions of all members.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use bytes::Bytes;

use super::Request;
use crate::code::Code;
use crate::data::millis;
use crate::groups::{CONSUMER, MemberId, named_bytes};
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
    Code::MemberIdRequired,
    Code::RebalanceInProgress,
    Code::InconsistentGroupProtocol,
    Code::InvalidSessionTimeout,
    Code::GroupMaxSizeReached,
];

/// The first version in which a static member names its instance.
const INSTANCE_SINCE: i16 = 5;

/// A request to join a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// The group.
    pub group: String,
    /// How long the member may be silent.
    pub session_timeout: Duration,
    /// How long it may take to join the next generation.
    pub rebalance_timeout: Duration,
    /// The member.
    pub member: MemberId,
    /// The type of the protocols, such as [`CONSUMER`].
    pub protocol_type: String,
    /// The ways to assign partitions that the member knows, the best first, each with its
    /// subscription.
    pub protocols: Vec<(String, Bytes)>,
    /// Whether a new dynamic member is first refused with its id, and then joins with it (KIP-394).
    pub requires_known_id: bool,
    /// Whether the client understands [`Joined::skips_assignment`] (KIP-814).
    pub may_skip_assignment: bool,
}

impl Join {
    fn decode(r: &mut Reader) -> Option<Self> {
        let group = r.string()?;
        let session_timeout = millis(r.i32()?);
        Some(Self {
            group,
            session_timeout,
            rebalance_timeout: if r.version >= 1 { millis(r.i32()?) } else { session_timeout },
            member: MemberId::decode(r, INSTANCE_SINCE)?,
            protocol_type: r.string()?,
            protocols: named_bytes(r)?,
            requires_known_id: r.version >= 4,
            may_skip_assignment: r.version >= 9,
        })
    }

    /// Returns the topics to which a consumer subscribes, in order. Other members have none.
    pub fn topics(&self) -> Vec<String> {
        let topics = |(_, subscription): &(String, Bytes)| {
            let r = &mut Reader::new(subscription.clone());
            r.i16().and_then(|_version| r.array(Reader::string))
        };
        let first = self.protocols.first().filter(|_| self.protocol_type == CONSUMER);
        let mut topics = first.and_then(topics).unwrap_or_default();
        topics.sort_unstable();
        topics
    }
}

/// A new generation of a group, as one member learns of it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Joined {
    /// The number of the generation.
    pub generation: i32,
    /// The type of the protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The id of the member that assigns the partitions.
    pub leader: String,
    /// Whether the leader is to send no assignments, because those of the group stay.
    pub skips_assignment: bool,
    /// The id of this member.
    pub id: String,
    /// For the leader: all members with their subscriptions.
    pub members: Vec<(MemberId, Bytes)>,
}

/// The refusal of a [`Join`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotJoined {
    /// The reason.
    pub code: Code,
    /// The id of the member, or empty. With [`Code::MemberIdRequired`] it is the one to join with.
    pub id: String,
}

impl From<Code> for NotJoined {
    fn from(code: Code) -> Self {
        Self { code, id: String::new() }
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::JoinGroup(Join::decode(r)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<Joined, NotJoined>) -> &'w mut Writer {
    let (code, id) = match result {
        Ok(joined) => (Code::None, &joined.id),
        Err(refusal) => (refusal.code, &refusal.id),
    };
    let joined = result.as_ref().ok();
    w.throttle(2)
        .code(code)
        .i32(joined.map_or(-1, |joined| joined.generation))
        .since(7, |w| w.nullable_string(joined.map(|joined| joined.protocol_type.as_str())))
        .nullable_since(7, joined.map(|joined| joined.protocol.as_str()))
        .string(joined.map_or("", |joined| &joined.leader))
        .since(9, |w| w.bool(joined.is_some_and(|joined| joined.skips_assignment)))
        .string(id)
        .structs(joined.map_or(&[][..], |joined| &joined.members), |w, (member, subscription)| {
            member.encode(w, INSTANCE_SINCE).bytes(subscription)
        })
}
