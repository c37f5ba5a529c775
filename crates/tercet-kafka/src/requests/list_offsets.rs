//! Asks for one offset in each partition: the first, the end, or that of a record with some time.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::data::decode_isolation;
use crate::wire::{ByPartition, Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `OffsetFetcherUtils` and `ListOffsetsHandler`.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::LeaderNotAvailable,
    Code::KafkaStorageError,
    Code::OffsetNotAvailable,
    Code::UnknownTopicOrPartition,
    Code::TopicAuthorizationFailed,
    Code::UnsupportedVersion,
    Code::InvalidRequest,
];

/// The place in a partition whose offset is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seek {
    /// The first record. No record is in remote storage, so it is also the first local one.
    First,
    /// The end.
    End,
    /// The first record with this time or a later one, in milliseconds since 1970.
    Since(u64),
    /// The first of the records with the greatest time.
    GreatestTime,
    /// The last record in remote storage or the next one to go there, which Tercet does not have.
    LastTiered,
    /// A place that the version of the request does not have.
    Unknown,
}

fn decode_seeks(r: &mut Reader) -> Option<ByPartition<Seek>> {
    r.topics(|r| {
        let _leader_epoch = r.since(4, Reader::i32)?;
        let time_ms = r.i64()?;
        if r.version == 0 {
            let _offsets_max = r.i32()?;
        }
        // A negative time names a place. Later versions have added further ones.
        Some(match (time_ms, r.version) {
            (-1, _) => Seek::End,
            (-2, _) | (-4, 8..) => Seek::First,
            (-3, 7..) => Seek::GreatestTime,
            (-5, 9..) | (-6, 11..) => Seek::LastTiered,
            _ => time_ms.try_into().map_or(Seek::Unknown, Seek::Since),
        })
    })
}

/// The answer to a [`Seek`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct FoundOffset {
    /// The offset; `None` if no record is as late as the time.
    pub offset: Option<u64>,
    /// The time of that record, if it was sought by time.
    pub time_ms: Option<u64>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let _replica = r.i32()?;
    let isolation_since = 2;
    let isolation = decode_isolation(r, isolation_since)?;
    Some(Request::ListOffsets(isolation, decode_seeks(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Result<FoundOffset, Refusal>>,
) -> &'w mut Writer {
    w.throttle(2).topics(topics, |w, result| {
        let FoundOffset { offset, time_ms } = result.as_ref().copied().unwrap_or_default();
        if w.version == 0 {
            return w.code_of(result).array(offset.as_slice(), |w, offset| w.number(Some(*offset)));
        }
        let no_leader_epoch = -1;
        w.code_of(result).number(time_ms).number(offset).since(4, |w| w.i32(no_leader_epoch))
    })
}
