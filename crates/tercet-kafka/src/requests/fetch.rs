//! Reads records. The response has the records, by the topics as the request names them, or an
//! error of its session.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::time::Duration;

use bytes::Bytes;
use tercet_streams::Isolation;

use super::Request;
use crate::code::{Code, Refusal, code_of};
use crate::data::{decode_isolation, millis};
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `FetchCollector` and `FetchSessionHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::KafkaStorageError,
    Code::OffsetNotAvailable,
    Code::UnknownTopicOrPartition,
    Code::UnknownTopicId,
    Code::OffsetOutOfRange,
    Code::TopicAuthorizationFailed,
    Code::CorruptMessage,
    Code::FetchSessionIdNotFound,
    Code::InvalidFetchSessionEpoch,
];

/// The first version that names topics by their ids.
const IDS_SINCE: i16 = 13;

/// A request to read records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
    /// The size of all records for which the client waits. With 0 it does not wait.
    pub bytes_min: usize,
    /// The size of all records.
    pub bytes_max: usize,
    /// The records of transactions that the client wants.
    pub isolation: Isolation,
    /// The fetch session that the client continues or closes, or 0.
    pub session_id: i32,
    /// With 0 the client wants a new session, and with -1 none. Otherwise it names only the
    /// partitions that changed.
    pub session_epoch: i32,
    /// Whether topics are named by their ids, as they are from version 13 on.
    pub has_ids: bool,
    /// The first offset to read in each partition, and the size of its records.
    pub from: ByPartition<(i64, usize), TopicRef>,
    /// The partitions that leave the session.
    pub forgotten: ByPartition<(), TopicRef>,
}

impl Fetch {
    fn decode(r: &mut Reader) -> Option<Self> {
        fn size(r: &mut Reader) -> Option<usize> {
            r.i32().map(|size| size.try_into().unwrap_or(0))
        }
        if r.version < 15 {
            let _replica = r.i32()?;
        }
        let wait = millis(r.i32()?);
        let bytes_min = size(r)?;
        let bytes_max = size(r)?;
        let isolation_since = 4;
        let isolation = decode_isolation(r, isolation_since)?;
        let session_id = r.since(7, Reader::i32)?;
        let session_epoch = if r.version >= 7 { r.i32()? } else { -1 };
        let from = r.structs(|r| {
            let topic = r.topic(IDS_SINCE)?;
            let partitions = r.partitions(|r| {
                let _leader_epoch = r.since(9, Reader::i32)?;
                let offset = r.i64()?;
                let _last_epoch = r.since(12, Reader::i32)?;
                let _first_offset = r.since(5, Reader::i64)?;
                Some((offset, size(r)?))
            })?;
            Some((topic, partitions))
        })?;
        let forgotten = if session_id != 0 && session_epoch > 0 {
            r.structs(|r| Some((r.topic(IDS_SINCE)?, r.array(|r| Some((r.i32()?, ())))?)))?
        } else {
            Vec::new()
        };
        Some(Self {
            wait,
            bytes_min,
            bytes_max,
            isolation,
            session_id,
            session_epoch,
            has_ids: r.version >= IDS_SINCE,
            from,
            forgotten,
        })
    }
}

/// The result for each partition of a request.
pub type Answers = ByPartition<Result<Fetched, Refusal>, TopicRef>;

/// Records of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched {
    /// The first offset that the partition keeps.
    pub first_offset: u64,
    /// The offset after its last record.
    pub end_offset: u64,
    /// The first offset of its oldest open transaction, or else `end_offset`.
    pub stable_offset: u64,
    /// Consecutive batches that [`encode_batch`](crate::encode_batch) has made.
    pub records: Vec<Bytes>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::Fetch(Fetch::decode(r)?))
}

/// Session 0 tells the client to name all partitions in each request.
pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<(i32, Answers), Code>,
) -> &'w mut Writer {
    let (session_id, answers) = result.as_ref().map_or((0, &[][..]), |(id, all)| (*id, all));
    let w = w.throttle(1).since(7, |w| w.code(code_of(result)).i32(session_id));
    w.topics_or_ids(answers, |w, result| {
        let fetched = result.as_ref().ok();
        // No other replica is better to read from.
        let preferred_replica = -1;
        // A consumer of committed records gets no aborted ones, so the list of them is empty.
        w.code_of(result)
            .number(fetched.map(|fetched| fetched.end_offset))
            .number(fetched.map(|fetched| fetched.stable_offset))
            .since(5, |w| w.number(fetched.map(|fetched| fetched.first_offset)))
            .empty_array()
            .since(11, |w| w.i32(preferred_replica))
            .joined(fetched.map_or(&[][..], |fetched| &fetched.records))
    })
}
