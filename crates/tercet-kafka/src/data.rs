//! The messages that append, read and find records.

use std::time::Duration;

use bytes::Bytes;
use tercet_streams::Isolation;

use crate::code::{Code, Refusal, code_of};
use crate::wire::{Reader, Topic, Topics, Writer};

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
    pub batches: Topics<Bytes>,
}

impl Produce {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self {
            transactional_id: r.since(3, Reader::string)?,
            acks: r.i16()?,
            timeout: millis(r.i32()?),
            batches: r.topics(Reader::bytes)?,
        })
    }
}

/// Returns a duration of so many milliseconds. A negative number counts as 0.
pub(crate) fn millis(count: i32) -> Duration {
    Duration::from_millis(count.try_into().unwrap_or(0))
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

pub(crate) fn encode_produced<'w>(
    w: &'w mut Writer,
    topics: &Topics<Result<Produced, Refusal>>,
) -> &'w mut Writer {
    w.topics(topics, |w, result| {
        let produced = result.as_ref().ok();
        let records = result.as_ref().err().map_or(&[][..], |refusal| &refusal.records);
        w.code_of(result)
            .number(produced.map(|it| it.offset))
            .since(2, |w| w.number(produced.and_then(|it| it.time_ms)))
            .since(5, |w| w.number(produced.and_then(|it| it.first_offset)))
            .since(8, |w| {
                w.structs(records, |w, at| w.i32(*at).nullable_string(None)).message_of(result)
            })
    })
    .throttle(1)
}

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
    /// The fetch session that the client continues or closes, or 0. No response opens one.
    pub session_id: i32,
    /// 0 or -1 if the request names all its partitions. Otherwise it names only those that changed.
    pub session_epoch: i32,
    /// The first offset to read in each partition, and the size of its records. Topics are named by
    /// their ids from version 13 on.
    pub from: Topics<(i64, usize), Topic>,
}

impl Fetch {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        fn size(r: &mut Reader) -> Option<usize> {
            r.i32().map(|size| size.try_into().unwrap_or(0))
        }
        if r.version < 15 {
            let _replica = r.i32()?;
        }
        let (wait, bytes_min, bytes_max) = (millis(r.i32()?), size(r)?, size(r)?);
        let isolation = decode_isolation(r, 4)?;
        let (session_id, session_epoch) =
            if r.version >= 7 { (r.i32()?, r.i32()?) } else { (0, -1) };
        let from = r.structs(|r| {
            let topic =
                if r.version >= 13 { Topic::Id(r.topic_id()?) } else { Topic::Name(r.string()?) };
            let partitions = r.partitions(|r| {
                let (_leader_epoch, offset) = (r.since(9, Reader::i32)?, r.i64()?);
                let (_last_epoch, _first_offset) =
                    (r.since(12, Reader::i32)?, r.since(5, Reader::i64)?);
                Some((offset, size(r)?))
            })?;
            Some((topic, partitions))
        })?;
        Some(Self { wait, bytes_min, bytes_max, isolation, session_id, session_epoch, from })
    }
}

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

/// Session 0 tells the client to name all partitions in each request.
pub(crate) fn encode_fetched<'w>(
    w: &'w mut Writer,
    result: &Result<Topics<Result<Fetched, Refusal>, Topic>, Code>,
) -> &'w mut Writer {
    let w = w.throttle(1).since(7, |w| w.code(code_of(result)).i32(0));
    w.structs(result.as_deref().unwrap_or_default(), |w, (topic, partitions)| {
        let w = match topic {
            Topic::Name(name) => w.string(name),
            Topic::Id(id) => w.topic_id(*id),
        };
        w.partitions(partitions, |w, result| {
            let fetched = result.as_ref().ok();
            // A consumer of committed records gets no aborted ones, so it needs no list of them.
            w.code_of(result)
                .number(fetched.map(|fetched| fetched.end_offset))
                .number(fetched.map(|fetched| fetched.stable_offset))
                .since(5, |w| w.number(fetched.map(|fetched| fetched.first_offset)))
                .empty_array()
                .since(11, |w| w.i32(-1))
                .joined(fetched.map_or(&[][..], |fetched| &fetched.records))
        })
    })
}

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
    /// The last record in remote storage. There is none.
    LastTiered,
    /// A place that the version of the request does not have.
    Unknown,
}

/// Takes an isolation level, which exists from a version on.
pub(crate) fn decode_isolation(r: &mut Reader, since: i16) -> Option<Isolation> {
    let is_committed = r.since(since, Reader::bool)?;
    Some(if is_committed { Isolation::Committed } else { Isolation::Uncommitted })
}

pub(crate) fn decode_seeks(r: &mut Reader) -> Option<Topics<Seek>> {
    r.topics(|r| {
        let (_leader_epoch, time_ms) = (r.since(4, Reader::i32)?, r.i64()?);
        if r.version == 0 {
            let _offsets_max = r.i32()?;
        }
        Some(match (time_ms, r.version) {
            (-1, _) => Seek::End,
            (-2, _) | (-4, 8..) => Seek::First,
            (-3, 7..) => Seek::GreatestTime,
            (-5, 9..) => Seek::LastTiered,
            _ => time_ms.try_into().map_or(Seek::Unknown, Seek::Since),
        })
    })
}

/// The answer to a [`Seek`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Found {
    /// The offset; `None` if no record is as late as the time.
    pub offset: Option<u64>,
    /// The time of that record, if it was sought by time.
    pub time_ms: Option<u64>,
}

pub(crate) fn encode_found<'w>(
    w: &'w mut Writer,
    topics: &Topics<Result<Found, Refusal>>,
) -> &'w mut Writer {
    w.throttle(2).topics(topics, |w, result| {
        let Found { offset, time_ms } = result.as_ref().copied().unwrap_or_default();
        if w.version == 0 {
            return w.code_of(result).array(offset.as_slice(), |w, it| w.number(Some(*it)));
        }
        w.code_of(result).number(time_ms).number(offset).since(4, |w| w.i32(-1))
    })
}
