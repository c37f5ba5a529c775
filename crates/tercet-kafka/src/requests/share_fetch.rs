//! Acknowledges jobs of a share group, and acquires further ones. Version 2 adds renewals, and a
//! strict limit of records, which holds here for all versions.
//!
//! A *share group* is Kafka's queue. A *verdict* says what becomes of a job: it is accepted,
//! released, rejected, or its lease is renewed. The wire has ranges of offsets that include their
//! ends, so `first..=last` there is the range of sequence numbers `first + 1..last + 2` here.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tercet_streams::Verdict;

use super::Request;
use crate::code::{Code, Refusal};
use crate::data::millis;
use crate::wire::{Reader, TopicId, Writer, signed};

/// The errors that clients expect in the response.
/// They are those of Java's `ShareFetchCollector` and `ShareSessionHandler`. The last three are
/// only for acknowledgements, whose errors go to the program.
pub(super) const CODES: &[Code] = &[
    Code::NotLeaderOrFollower,
    Code::KafkaStorageError,
    Code::UnknownTopicOrPartition,
    Code::UnknownTopicId,
    Code::TopicAuthorizationFailed,
    Code::GroupAuthorizationFailed,
    Code::ShareSessionNotFound,
    Code::InvalidShareSessionEpoch,
    Code::ShareSessionLimitReached,
    Code::InvalidRequest,
    Code::InvalidRecordState,
    Code::RequestTimedOut,
];

/// A partition, by the id of its topic and its number.
pub type SharePartition = (TopicId, i32);
/// A member's acknowledgements in one partition, by sequence numbers. The error says why they are
/// malformed.
pub type Verdicts = Result<Vec<(Range<u64>, Verdict)>, &'static str>;

/// A `ShareFetch` or a `ShareAcknowledge`.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ShareRequest {
    /// The group.
    pub group: String,
    /// The id of the member.
    pub member: String,
    /// The number of the request in its session, or one of the constants of this type.
    pub epoch: i32,
    /// The partitions in the request, with their acknowledgements. A fetch also adds them to the
    /// session.
    pub partitions: BTreeMap<SharePartition, Verdicts>,
    /// The fields that only a `ShareFetch` has.
    pub demand: Option<Demand>,
}

/// What a fetch asks for.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Demand {
    /// How long to wait for a job.
    pub wait: Duration,
    /// The most jobs.
    pub records_max: u32,
    /// The most bytes. The first job may be larger, but with 0 the fetch takes none.
    pub bytes_max: u32,
    /// The partitions that leave the session.
    pub forgotten: Vec<SharePartition>,
}

/// The answer to a [`ShareRequest`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ShareResponse {
    /// The length of a lease.
    pub lease: Duration,
    /// The partitions that the request names, and those with jobs or errors.
    pub partitions: BTreeMap<SharePartition, SharedPartition>,
}

/// A partition in a [`ShareResponse`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SharedPartition {
    /// The reason why its acknowledgements are not confirmed.
    pub unacknowledged: Option<Refusal>,
    /// The reason why it has no jobs.
    pub refusal: Option<Refusal>,
    /// The batches with the jobs.
    pub records: Bytes,
    /// Their sequence numbers and delivery counts.
    pub acquired: Vec<(Range<u64>, u16)>,
}

impl ShareRequest {
    /// The epoch of a fetch that opens a session.
    pub const OPENS: i32 = 0;
    /// That of a request that closes it.
    pub const CLOSES: i32 = -1;

    pub(super) fn decode_head(r: &mut Reader) -> Option<Self> {
        Some(Self { group: r.string()?, member: r.string()?, epoch: r.i32()?, ..Self::default() })
    }

    /// Takes the flag for renewals, and the partitions.
    pub(super) fn decode_partitions(&mut self, r: &mut Reader) -> Option<()> {
        let may_renew = r.since(2, Reader::bool)?;
        let batch = |r: &mut Reader| {
            Some(AcknowledgementBatch { first: r.i64()?, last: r.i64()?, types: r.bytes()? })
        };
        let partition = |r: &mut Reader| Some((r.i32()?, r.structs(batch)?));
        for (topic, partitions) in r.structs(|r| Some((r.topic_id()?, r.structs(partition)?)))? {
            for (number, batches) in partitions {
                let verdicts = self.partitions.entry((topic, number)).or_insert(Ok(Vec::new()));
                for batch in batches {
                    let Ok(all) = verdicts else { break };
                    r.count(batch.types.chunk_by(u8::eq).count())?;
                    if let Err(why) = add_batch(all, batch, may_renew) {
                        *verdicts = Err(why);
                    }
                }
            }
        }
        Some(())
    }

    /// Returns whether it acknowledges any job.
    pub fn acknowledges(&self) -> bool {
        self.partitions.values().any(|verdicts| !verdicts.as_ref().is_ok_and(Vec::is_empty))
    }
}

/// The acknowledgements of the offsets `first..=last`.
struct AcknowledgementBatch {
    first: i64,
    last: i64,
    /// One type for all of the offsets, or one for each.
    types: Bytes,
}

/// Appends the verdicts of a batch, or says why it is malformed.
fn add_batch(
    all: &mut Vec<(Range<u64>, Verdict)>,
    AcknowledgementBatch { first, last, types }: AcknowledgementBatch,
    may_renew: bool,
) -> Result<(), &'static str> {
    let mut seq = first.cast_unsigned().wrapping_add(1);
    let end = last.cast_unsigned().wrapping_add(2);
    if first < 0 || last < first || all.last().is_some_and(|(seqs, _)| seq < seqs.end) {
        return Err("the offsets of the acknowledgements are out of order");
    } else if types.len() != 1 && types.len() as u64 != end - seq {
        return Err("an acknowledgement has one type, or one for each offset");
    }
    for run in types.chunk_by(u8::eq) {
        let verdict = match run[0] {
            // With 0, the client has found no record at this offset.
            0 | 1 => Verdict::Accept,
            2 => Verdict::Release(None),
            3 => Verdict::Reject,
            4 if may_renew => Verdict::Renew(None),
            _ => return Err("an acknowledgement has an unknown type"),
        };
        let next = if types.len() == 1 { end } else { seq + run.len() as u64 };
        all.push((seq..next, verdict));
        seq = next;
    }
    Ok(())
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let count = |r: &mut Reader| r.i32().map(|count| count.try_into().unwrap_or(0));
    let mut request = ShareRequest::decode_head(r)?;
    let wait = millis(r.i32()?);
    let _bytes_min = r.i32()?;
    let bytes_max = count(r)?;
    let records_max = count(r)?;
    let _batch_size = r.i32()?;
    let _mode = r.since(2, Reader::i8)?;
    request.decode_partitions(r)?;
    let forgotten = r.structs(|r| {
        let topic = r.topic_id()?;
        r.array(|r| Some((topic, r.i32()?)))
    })?;
    request.demand = Some(Demand { wait, records_max, bytes_max, forgotten: forgotten.concat() });
    Some(Request::ShareFetch(request))
}

/// Appends a response, which has the length of a lease from a version on.
pub(super) fn put_shared<'w>(
    w: &'w mut Writer,
    result: &Result<ShareResponse, Refusal>,
    lease_since: i16,
    put: impl for<'a> Fn(&'a mut Writer, &SharedPartition) -> &'a mut Writer,
) -> &'w mut Writer {
    let none = ShareResponse::default();
    let ShareResponse { lease, partitions } = result.as_ref().unwrap_or(&none);
    w.throttle(0).code_of(result).message_of(result);
    w.since(lease_since, |w| w.i32(lease.as_millis().try_into().unwrap_or(i32::MAX)));
    let partitions = Vec::from_iter(partitions);
    let topics = Vec::from_iter(partitions.chunk_by(|((a, _), _), ((b, _), _)| a == b));
    w.structs(&topics, |w, topic| {
        let ((id, _), _) = topic[0];
        w.topic_id(*id).structs(topic, |w, ((_, number), partition)| put(w.i32(*number), partition))
    })
    .empty_array()
}

/// Appends the outcome of acknowledgements. Without a leader in it, the client asks for one.
pub(super) fn put_outcome<'w>(w: &'w mut Writer, partition: &SharedPartition) -> &'w mut Writer {
    w.refusal(partition.unacknowledged.as_ref()).i32(-1).i32(-1).tags()
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<ShareResponse, Refusal>,
) -> &'w mut Writer {
    let lease_since = 1;
    put_shared(w, result, lease_since, |w, partition| {
        put_outcome(w.refusal(partition.refusal.as_ref()), partition)
            .joined(std::slice::from_ref(&partition.records))
            .structs(&partition.acquired, |w, (seqs, deliveries)| {
                w.i64(signed(seqs.start - 1))
                    .i64(signed(seqs.end - 2))
                    .i16((*deliveries).try_into().unwrap_or(i16::MAX))
            })
    })
}
