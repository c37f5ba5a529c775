//! Joins a group of the consumer protocol, stays in it, or leaves it. The response has the member's
//! epoch and partitions. Version 1 adds patterns, and lets the member choose its id.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use super::Request;
use crate::TopicIds;
use crate::code::{Code, Refusal};
use crate::groups::{MemberId, Membership, Partitions};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `AbstractHeartbeatRequestManager`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::GroupIdNotFound,
    Code::TopicAuthorizationFailed,
    Code::InvalidRequest,
    Code::UnsupportedVersion,
    Code::UnknownMemberId,
    Code::FencedMemberEpoch,
    Code::FencedInstanceId,
    Code::UnreleasedInstanceId,
    Code::UnsupportedAssignor,
    Code::InvalidRegularExpression,
    Code::GroupMaxSizeReached,
];

/// A heartbeat. A field that is `None` has not changed since the last one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeat {
    /// The member, with its epoch or one of the constants of this type.
    pub of: Membership,
    /// Its rack.
    pub rack: Option<String>,
    /// How long it may take to give up partitions.
    pub rebalance_timeout: Option<Duration>,
    /// The topics that it reads.
    pub topics: Option<Vec<String>>,
    /// The pattern of further ones; empty for none.
    pub pattern: Option<String>,
    /// The assignor that it votes for.
    pub assignor: Option<String>,
    /// The partitions that it has.
    pub owned: Option<Partitions>,
}

/// The answer to a [`ConsumerHeartbeat`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Assigned {
    /// The id of the member.
    pub id: String,
    /// Its epoch from now on.
    pub epoch: i32,
    /// The time until its next heartbeat.
    pub interval: Duration,
    /// The partitions that it may have, unless it knows them.
    pub partitions: Option<Partitions>,
    /// The reason why the group gets no new target. It belongs in the node's log.
    pub obstacle: Option<&'static str>,
}

impl ConsumerHeartbeat {
    /// The epoch of a member that joins.
    pub const JOINS: i32 = 0;
    /// That of one that leaves.
    pub const LEAVES: i32 = -1;
    /// That of a static member that leaves, and whose partitions are to wait for its successor.
    pub const RESTARTS: i32 = -2;

    /// Returns a heartbeat that changes nothing.
    pub const fn of(of: Membership) -> Self {
        Self {
            of,
            rack: None,
            rebalance_timeout: None,
            topics: None,
            pattern: None,
            assignor: None,
            owned: None,
        }
    }

    /// Returns whether it has all fields, as it does at a join and after an error.
    pub(crate) const fn is_full(&self) -> bool {
        self.rebalance_timeout.is_some()
            && (self.topics.is_some() || self.pattern.is_some())
            && self.owned.is_some()
    }

    pub(crate) fn check(&self) -> Result<(), Refusal> {
        let Membership { group, generation, member } = &self.of;
        let mut names = [group, &member.id].into_iter().chain(&member.instance).chain(&self.rack);
        Err(Code::InvalidRequest.because(match *generation {
            _ if names.any(String::is_empty) => {
                "the name of a group, a member, an instance or a rack is empty"
            }
            Self::JOINS if !self.is_full() || self.owned != Some(Vec::new()) => {
                "a member joins with a rebalance timeout, a subscription and no partitions"
            }
            Self::RESTARTS if member.instance.is_none() => {
                "only a static member leaves with epoch -2"
            }
            ..Self::RESTARTS => "a member epoch is at least -2",
            _ => return Ok(()),
        }))
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let group = r.string()?;
    let id = r.string()?;
    let generation = r.i32()?;
    let instance = r.nullable_string()?;
    // The first half of a topic's id is the generation of the cluster, and no member outlives that.
    let topic =
        |r: &mut Reader| Some((r.i64().and(r.i64())?.cast_unsigned(), r.array(Reader::i32)?));
    Some(Request::ConsumerGroupHeartbeat(ConsumerHeartbeat {
        of: Membership { group, generation, member: MemberId { id, instance } },
        rack: r.nullable_string()?,
        rebalance_timeout: r.i32()?.try_into().ok().map(Duration::from_millis),
        topics: r.nullable_array(Reader::string)?,
        pattern: r.since(1, Reader::nullable_string)?,
        assignor: r.nullable_string()?,
        owned: r.nullable_structs(topic)?,
    }))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    ids: &TopicIds,
    result: &Result<Assigned, Refusal>,
) -> &'w mut Writer {
    let none = Assigned::default();
    let Assigned { id, epoch, interval, partitions, .. } = result.as_ref().unwrap_or(&none);
    w.throttle(0)
        .code_of(result)
        .message_of(result)
        .nullable_string(result.is_ok().then_some(id))
        .i32(*epoch)
        .i32(interval.as_millis().try_into().unwrap_or(i32::MAX))
        .nullable_struct(partitions.as_ref(), |w, topics| {
            w.structs(topics, |w, (id, numbers)| w.topic_id(ids.topic_id(*id)).numbers(numbers))
        })
}
