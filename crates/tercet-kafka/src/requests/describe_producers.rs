//! Asks for the idempotent and transactional producers of partitions. Flink finds by it what to
//! abort.
//!
//! The number in `throttle` is the first version of the message that has the field.

pub use tercet_streams::ProducerInfo;

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `DescribeProducersHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::UnknownTopicOrPartition,
    Code::InvalidTopic,
    Code::TopicAuthorizationFailed,
];

/// The producers of each partition.
pub type DescribedProducers = ByPartition<Result<Vec<ProducerInfo>, Refusal>>;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeProducers(r.selection()?.unwrap_or_default()))
}

pub(super) fn encode<'w>(w: &'w mut Writer, described: &DescribedProducers) -> &'w mut Writer {
    w.throttle(0).topics(described, |w, result| {
        let producers = result.as_deref().unwrap_or_default();
        w.code_of(result).message_of(result).structs(producers, |w, producer| {
            w.number(Some(producer.id))
                .i32(producer.epoch.into())
                .i32(producer.last_sequence.map_or(-1, u32::cast_signed))
                .number(producer.time_ms)
                // The coordinator has no epoch, because a commit writes no marker.
                .i32(-1)
                .number(producer.open_seq.map(|seq| seq - 1))
        })
    })
}
