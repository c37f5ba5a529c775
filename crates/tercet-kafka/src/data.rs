//! The messages that append, read and find records.

use std::time::Duration;

use bytes::Bytes;
use tercet_streams::StreamRecord;

use crate::code::{Code, Refusal};
use crate::wire::{Reader, Topics, Writer};

/// A request to append one batch to each of some partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Produce {
    /// Whether the producer is in a transaction.
    pub is_transactional: bool,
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
            is_transactional: !r.since(3, Reader::string)?.is_empty(),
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

pub(crate) fn encode_produced<'w>(
    w: &'w mut Writer,
    topics: &Topics<Result<u64, Refusal>>,
) -> &'w mut Writer {
    w.topics(topics, |w, result| {
        w.code_of(result)
            .number(result.as_ref().ok().copied())
            // The records keep their own times, and the first offset of the partition is not said.
            .since(2, |w| w.number(None))
            .since(5, |w| w.number(None))
            .since(8, |w| w.i32(0).message_of(result))
    })
    .throttle(1)
}

/// A request to read records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// How long to wait for the first record.
    pub wait: Duration,
    /// The size of all records.
    pub bytes_max: usize,
    /// The first offset to read in each partition, and the size of its records.
    pub from: Topics<(i64, usize)>,
}

impl Fetch {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        fn size(r: &mut Reader) -> Option<usize> {
            r.i32().map(|size| size.try_into().unwrap_or(0))
        }
        let (_replica, wait_ms, bytes_min, bytes_max) = (r.i32()?, r.i32()?, size(r)?, size(r)?);
        let (_isolation, _session_and_epoch) = (r.i8()?, r.since(7, Reader::i64)?);
        let from = r.topics(|r| {
            let (_leader_epoch, offset) = (r.since(9, Reader::i32)?, r.i64()?);
            let _first_offset = r.since(5, Reader::i64)?;
            Some((offset, size(r)?))
        })?;
        Some(Self { wait: millis(if bytes_min > 0 { wait_ms } else { 0 }), bytes_max, from })
    }
}

/// Records of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetched<R = Vec<StreamRecord>> {
    /// The first offset that the partition keeps.
    pub first_offset: u64,
    /// The offset after its last record.
    pub end_offset: u64,
    /// Consecutive records.
    pub records: R,
}

/// Session 0 tells the client to name all partitions in each request.
pub(crate) fn encode_fetched<'w, R>(
    w: &'w mut Writer,
    topics: &Topics<Result<Fetched<R>, Refusal>>,
    put: impl Fn(&mut Vec<u8>, &R),
) -> &'w mut Writer {
    w.throttle(1).since(7, |w| w.code(Code::None).i32(0)).topics(topics, |w, result| {
        let fetched = result.as_ref().ok();
        // Without transactions all records are stable, and none is aborted.
        let end = fetched.map(|fetched| fetched.end_offset);
        w.code_of(result)
            .number(end)
            .number(end)
            .since(5, |w| w.number(fetched.map(|fetched| fetched.first_offset)))
            .i32(0)
            .since(11, |w| w.i32(-1))
            .sized(|out| fetched.iter().for_each(|fetched| put(out, &fetched.records)))
    })
}

/// The place in a partition whose offset is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seek {
    /// The first record.
    First,
    /// The end.
    End,
    /// The first record with this time or a later one, in milliseconds since 1970.
    Since(u64),
    /// A place that only later versions have.
    Unknown,
}

pub(crate) fn decode_seeks(r: &mut Reader) -> Option<Topics<Seek>> {
    let (_replica, _isolation) = (r.i32()?, r.since(2, Reader::i8)?);
    r.topics(|r| {
        let _leader_epoch = r.since(4, Reader::i32)?;
        Some(match r.i64()? {
            -2 => Seek::First,
            -1 => Seek::End,
            time_ms => time_ms.try_into().map_or(Seek::Unknown, Seek::Since),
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
        w.code_of(result).number(time_ms).number(offset).since(4, |w| w.i32(-1))
    })
}
