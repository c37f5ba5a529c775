//! Asks for the oldest job of share groups that is not done, in each partition. Version 1 adds the lag.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, TopicId, Writer};

/// As in Java's handlers of the three requests about these offsets.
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
/// A result for each partition, by the name and the id of its topic.
pub type Results<T> = ByPartition<Result<T, Refusal>, (String, TopicId)>;
/// For each group and partition: the offset and the number of the jobs that are not done, if it has begun there.
pub type DescribedShareOffsets = Vec<(String, Result<Results<Option<(u64, u64)>>, Refusal>)>;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    r.structs(|r| Some((r.string()?, r.selection()?))).map(Request::DescribeShareGroupOffsets)
}

/// Appends the topics of a result. `put` appends what a partition has before its error.
pub(super) fn put_results<'w, T>(
    w: &'w mut Writer,
    result: &Result<Results<T>, Refusal>,
    put: impl for<'a> Fn(&'a mut Writer, Option<&T>) -> &'a mut Writer,
) -> &'w mut Writer {
    w.structs(result.as_deref().unwrap_or_default(), |w, ((name, id), partitions)| {
        w.string(name)
            .topic_id(*id)
            .partitions(partitions, |w, it| put(w, it.as_ref().ok()).refusal(it.as_ref().err()))
    })
}

pub(super) fn encode<'w>(w: &'w mut Writer, groups: &DescribedShareOffsets) -> &'w mut Writer {
    w.throttle(0).structs(groups, |w, (name, result)| {
        put_results(w.string(name), result, |w, found| {
            let (offset, lag) = found.copied().flatten().unzip();
            w.number(offset).i32(0).since(1, |w| w.number(lag))
        })
        .refusal(result.as_ref().err())
    })
}
