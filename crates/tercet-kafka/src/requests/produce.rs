//! Appends batches. The response has the result for each batch. librdkafka compresses only if the
//! versions begin at 0, but the batches of versions before 3 are refused.
//! From version 12 on a batch opens its transaction, and from 13 on topics are named by their ids.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use bytes::Bytes;

use super::Request;
use crate::code::{Code, Refusal};
use crate::data::millis;
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `Sender`. It hands the codes that it does not retry to the program.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::UnknownTopicOrPartition,
    Code::InvalidTopic,
    Code::TopicAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
    Code::TransactionalIdAuthorizationFailed,
    Code::CorruptMessage,
    Code::InvalidRecord,
    Code::InvalidTimestamp,
    Code::MessageTooLarge,
    Code::RecordListTooLarge,
    Code::InvalidRequiredAcks,
    Code::UnsupportedVersion,
    Code::UnsupportedForMessageFormat,
    Code::UnsupportedCompressionType,
    Code::OutOfOrderSequenceNumber,
    Code::DuplicateSequenceNumber,
    Code::InvalidProducerEpoch,
    Code::InvalidProducerIdMapping,
    Code::InvalidTxnState,
    Code::UnknownProducerId,
    Code::InvalidRequest,
    Code::PolicyViolation,
    Code::UnknownTopicId,
];

/// A request to append one batch to each of some partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Produce {
    /// The transactional id of the producer; empty if it has none.
    pub transactional_id: String,
    /// 0 if the client wants no response, and otherwise 1 or -1.
    pub acks: i16,
    /// How long the client waits.
    pub timeout: Duration,
    /// The batches, for [`RawBatch`](crate::RawBatch).
    pub batches: ByPartition<Bytes, TopicRef>,
}

impl Produce {
    fn decode(r: &mut Reader) -> Option<Self> {
        let ids_since = 13;
        Some(Self {
            transactional_id: r.since(3, Reader::string)?,
            acks: r.i16()?,
            timeout: millis(r.i32()?),
            batches: r.topics_or_ids(ids_since, Reader::bytes)?,
        })
    }
}

/// A batch that was appended.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Produced {
    /// The offset of its first record.
    pub offset: u64,
    /// The time of its records, if they got the leader's (`LogAppendTime`).
    pub time_ms: Option<u64>,
    /// The first offset that the partition keeps, if it is known.
    pub first_offset: Option<u64>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::Produce(Produce::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Result<Produced, Refusal>, TopicRef>,
) -> &'w mut Writer {
    w.topics_or_ids(topics, |w, result| {
        let produced = result.as_ref().ok();
        // The places in the batch of the records that have caused a refusal.
        let records = result.as_ref().err().map_or(&[][..], |refusal| &refusal.records);
        w.code_of(result)
            .number(produced.map(|produced| produced.offset))
            .since(2, |w| w.number(produced.and_then(|produced| produced.time_ms)))
            .since(5, |w| w.number(produced.and_then(|produced| produced.first_offset)))
            .since(8, |w| {
                w.structs(records, |w, at| w.i32(*at).nullable_string(None)).message_of(result)
            })
    })
    .throttle(1)
}
