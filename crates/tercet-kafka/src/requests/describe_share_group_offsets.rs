//! Asks for the oldest job of share groups that is not done, in each partition. Version 1 adds the
//! lag.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, TopicId, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's handlers of the three requests about these offsets.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorNotAvailable,
    Code::GroupAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::InvalidGroupId,
    Code::GroupIdNotFound,
    Code::NonEmptyGroup,
    Code::UnknownTopicOrPartition,
    Code::InvalidRequest,
    Code::PolicyViolation,
];

/// The groups, each with some of its partitions or with all.
pub type WantedShareOffsets = Vec<(String, Option<ByPartition<()>>)>;
/// The answer for each of these groups.
pub type DescribedShareOffsets = Vec<DescribedShareGroup>;
/// The results for the topics of a group.
pub type Results<T> = Vec<TopicResults<T>>;

/// The offsets of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedShareGroup {
    /// The name of the group.
    pub name: String,
    /// Its topics, or the refusal of the whole group. A partition in which the group has not begun
    /// has `None`.
    pub topics: Result<Results<Option<ShareOffset>>, Refusal>,
}

/// The results for the partitions of one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicResults<T> {
    /// The name of the topic.
    pub name: String,
    /// Its id, or [`TopicId::NONE`] if it does not exist or the client may not see it.
    pub id: TopicId,
    /// The result for each partition, by its number.
    pub partitions: Vec<(i32, Result<T, Refusal>)>,
}

/// How far a group has come in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareOffset {
    /// The offset of the oldest job that is not done, or of the next one if all are done.
    pub start_offset: u64,
    /// The number of jobs that wait or are held.
    pub lag: u64,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    r.structs(|r| Some((r.string()?, r.selection()?))).map(Request::DescribeShareGroupOffsets)
}

/// Appends the topics of a result. `put` appends what a partition has before its error.
pub(super) fn put_results<'w, T>(
    w: &'w mut Writer,
    result: &Result<Results<T>, Refusal>,
    put: impl for<'a> Fn(&'a mut Writer, Option<&T>) -> &'a mut Writer,
) -> &'w mut Writer {
    w.structs(result.as_deref().unwrap_or_default(), |w, topic| {
        w.string(&topic.name).topic_id(topic.id).partitions(&topic.partitions, |w, result| {
            put(w, result.as_ref().ok()).refusal(result.as_ref().err())
        })
    })
}

pub(super) fn encode<'w>(w: &'w mut Writer, groups: &DescribedShareOffsets) -> &'w mut Writer {
    w.throttle(0).structs(groups, |w, DescribedShareGroup { name, topics }| {
        put_results(w.string(name), topics, |w, found| {
            let found = found.copied().flatten();
            let start_offset = found.map(|found| found.start_offset);
            let lag = found.map(|found| found.lag);
            let leader_epoch = 0;
            w.number(start_offset).i32(leader_epoch).since(1, |w| w.number(lag))
        })
        .refusal(topics.as_ref().err())
    })
}
