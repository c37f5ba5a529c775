//! Asks for a page of the partitions of topics, or of all. It has the content of `Metadata`.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::cluster::Metadata;
use crate::code::{Code, code_of};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::LeaderNotAvailable,
    Code::UnknownTopicOrPartition,
    Code::InvalidTopic,
    Code::TopicAuthorizationFailed,
];

/// The most partitions in a response, as in Kafka.
const PAGE_MAX: i32 = 2000;

/// A part of the partitions, in the order of their topics' names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionPage {
    /// The first topic and partition.
    pub from: (String, i32),
    /// The most partitions.
    pub limit: i32,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let names = r.structs(Reader::string)?;
    let limit = r.i32()?.clamp(1, PAGE_MAX);
    // A negative byte stands for null: the page begins with the first topic.
    let from = if r.i8()? < 0 { Default::default() } else { (r.string()?, r.i32()?.max(0)) };
    Some(Request::DescribeTopicPartitions(names, PartitionPage { from, limit }))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    metadata: &Metadata,
    PartitionPage { from, limit }: &PartitionPage,
) -> &'w mut Writer {
    let (first_topic, first_partition) = from;
    let named = metadata.topics.iter().filter_map(|topic| Some((topic.name.as_ref()?, topic)));
    let mut topics = Vec::from_iter(named.filter(|(name, _)| *name >= first_topic));
    topics.sort_unstable_by_key(|(name, _)| *name);
    let mut page = Vec::new();
    let mut left = *limit;
    // Where the next page begins, if this one lacks room for the rest.
    let mut next = None;
    for (name, topic) in topics {
        let count = topic.partitions.unwrap_or(0).cast_signed();
        let first = if name == first_topic { count.min(*first_partition) } else { 0 };
        let end = count.min(first + left);
        if left > 0 {
            page.push((name, topic, Vec::from_iter(first..end)));
        }
        if left == 0 || end < count {
            next = Some((name, end));
            break;
        }
        left -= end - first;
    }
    w.throttle(0)
        .structs(&page, |w, (name, topic, numbers)| {
            let is_internal = false;
            let epoch_since = 0;
            w.code(code_of(&topic.partitions)).string(name).topic_id(topic.id).bool(is_internal);
            // No replica is offline, or eligible without being in sync.
            w.structs(numbers, |w, number| {
                metadata
                    .encode_partition(w, topic, *number, epoch_since)
                    .empty_array()
                    .empty_array()
                    .empty_array()
            })
            .operations(topic.operations)
        })
        .nullable_struct(next, |w, (name, number)| w.string(name).i32(number))
}
