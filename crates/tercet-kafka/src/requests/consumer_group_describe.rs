//! Asks for the members of groups of the consumer protocol. Version 1 adds the protocol of each
//! member.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use tercet_streams::Name;

use super::Request;
use crate::TopicIds;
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
    Code::GroupIdNotFound,
    Code::InvalidGroupId,
];

/// The result for each group.
pub type DescribedConsumerGroups = Vec<(String, Result<ConsumerGroupDescription, Code>)>;

/// A group of the consumer protocol.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ConsumerGroupDescription {
    /// Kafka's word for its state, such as `Reconciling`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The same, or a lower one while the target is outdated.
    pub assignment_epoch: i32,
    /// The assignor of the target.
    pub assignor: String,
    /// The members.
    pub members: Vec<ConsumerDescription>,
    /// The client's permissions for the group, if it has asked for them.
    pub operations: Option<Operations>,
}

/// A member in a [`ConsumerGroupDescription`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerDescription {
    /// Its names.
    pub member: MemberId,
    /// Its rack.
    pub rack: Option<String>,
    /// Its epoch.
    pub epoch: i32,
    /// The name that its client has given itself.
    pub client_id: String,
    /// The address of that client.
    pub host: String,
    /// The topics that it names.
    pub topics: Vec<String>,
    /// The pattern of further ones.
    pub pattern: Option<String>,
    /// Its partitions with those that it is giving up, by the id and the name of their topic's
    /// first stream.
    pub owned: Vec<(u64, Name, Vec<i32>)>,
    /// Those that it is to have.
    pub target: Vec<(u64, Name, Vec<i32>)>,
    /// Whether it speaks the classic protocol.
    pub is_classic: bool,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::ConsumerGroupDescribe {
        names: r.array(Reader::string)?,
        with_operations: r.bool()?,
    })
}

/// Appends a response. `put` appends a member.
pub(super) fn put_groups<'w>(
    w: &'w mut Writer,
    groups: &DescribedConsumerGroups,
    put: impl for<'a> Fn(&'a mut Writer, &ConsumerDescription) -> &'a mut Writer,
) -> &'w mut Writer {
    let none = ConsumerGroupDescription::default();
    w.throttle(0).structs(groups, |w, (name, result)| {
        let group = result.as_ref().unwrap_or(&none);
        w.code(code_of(result)).nullable_string(None).string(name).string(group.state);
        w.i32(group.epoch).i32(group.assignment_epoch).string(&group.assignor);
        w.structs(&group.members, &put).operations(group.operations)
    })
}

pub(super) fn put_partitions<'w>(
    w: &'w mut Writer,
    ids: &TopicIds,
    topics: &[(u64, Name, Vec<i32>)],
) -> &'w mut Writer {
    w.structs(topics, |w, (id, name, numbers)| {
        w.topic_id(ids.topic_id(*id)).string(name.as_str()).numbers(numbers)
    })
    .tags()
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    ids: &TopicIds,
    groups: &DescribedConsumerGroups,
) -> &'w mut Writer {
    put_groups(w, groups, |w, consumer| {
        consumer.member.encode(w, 0).nullable_string(consumer.rack.as_deref()).i32(consumer.epoch);
        w.string(&consumer.client_id)
            .string(&consumer.host)
            .array(&consumer.topics, |w, name| w.string(name));
        w.string(consumer.pattern.as_deref().unwrap_or_default());
        put_partitions(w, ids, &consumer.owned);
        put_partitions(w, ids, &consumer.target).since(1, |w| w.bool(!consumer.is_classic))
    })
}
