//! The messages of transactions.

use std::time::Duration;

use tercet_streams::ProducerEpoch;

use crate::code::{Code, code_of};
use crate::data::millis;
use crate::groups::{Committed, MemberId, Membership};
use crate::wire::{Reader, Topics, Writer};

/// The states of a transactional id that Kafka has. Tercet ends a transaction in one step, so it has only four.
pub const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "Dead",
];

/// A request for a producer id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Init {
    /// The transactional id. It is empty for a producer that is only idempotent.
    pub id: String,
    /// The longest time for which each of its transactions stays open.
    pub timeout: Duration,
    /// The instance that asks, if it has been initialised before.
    pub holds: Option<ProducerEpoch>,
}

/// The sender of a request within a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transactor {
    /// Its transactional id.
    pub id: String,
    /// Its producer id and epoch; `None` if one is negative.
    pub instance: Option<ProducerEpoch>,
}

fn instance(r: &mut Reader) -> Option<Option<ProducerEpoch>> {
    let (producer, epoch) = (r.i64()?.try_into().ok(), r.i16()?.try_into().ok());
    Some(producer.zip(epoch).map(|(producer, epoch)| ProducerEpoch::new(producer, epoch)))
}

pub(crate) fn put_instance(w: &mut Writer, instance: Option<ProducerEpoch>) -> &mut Writer {
    w.number(instance.map(|it| it.producer()))
        .i16(instance.map_or(-1, |it| it.epoch().cast_signed()))
}

impl Init {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { id: r.string()?, timeout: millis(r.i32()?), holds: r.since(3, instance)? })
    }
}

impl Transactor {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self { id: r.string()?, instance: instance(r)? })
    }
}

/// Takes a `TxnOffsetCommit`. Before version 3 it names no member.
pub(crate) fn decode_offsets(
    r: &mut Reader,
) -> Option<(Transactor, Membership, Topics<Committed>)> {
    let (id, group, instance) = (r.string()?, r.string()?, instance(r)?);
    let generation = if r.version >= 3 { r.i32()? } else { -1 };
    let member = r.since(3, |r| MemberId::decode(r, 3))?;
    let offsets = r.topics(|r| {
        let offset = Some(r.i64()?);
        let leader_epoch = r.since(2, |r| Some(r.i32()?.try_into().ok()))?;
        Some(Committed { offset, leader_epoch, note: r.string()? })
    })?;
    Some((Transactor { id, instance }, Membership { group, generation, member }, offsets))
}

/// The transactional ids that a client wants listed. An empty list allows all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Filter {
    /// Some of [`STATES`].
    pub states: Vec<String>,
    /// Producer ids.
    pub producers: Vec<i64>,
    /// If set, the latest transaction must have begun longer ago than this.
    pub older_than: Option<Duration>,
}

impl Filter {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let (states, producers) = (r.array(Reader::string)?, r.array(Reader::i64)?);
        let older_than =
            r.since(1, |r| Some(r.i64()?.try_into().ok().map(Duration::from_millis)))?;
        Some(Self { states, producers, older_than })
    }
}

/// A transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Description {
    /// One of [`STATES`].
    pub state: &'static str,
    /// The instance that holds it.
    pub holder: ProducerEpoch,
    /// The longest time for which each of its transactions stays open.
    pub timeout: Duration,
    /// When its open transaction began, in milliseconds since 1970.
    pub begun_ms: Option<u64>,
    /// The partitions of that transaction.
    pub topics: Topics<()>,
}

/// The answer to a [`Filter`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Listed {
    /// The states of the filter that Kafka does not have.
    pub unknown_states: Vec<String>,
    /// The transactional ids, each with its producer id and its state.
    pub ids: Vec<(String, u64, &'static str)>,
}

pub(crate) fn encode_listed<'w>(
    w: &'w mut Writer,
    result: &Result<Listed, Code>,
) -> &'w mut Writer {
    let none = Listed::default();
    let Listed { unknown_states, ids } = result.as_ref().unwrap_or(&none);
    w.throttle(0)
        .code(code_of(result))
        .array(unknown_states, |w, state| w.string(state))
        .structs(ids, |w, (id, producer, state)| w.string(id).number(Some(*producer)).string(state))
}

pub(crate) fn encode_descriptions<'w>(
    w: &'w mut Writer,
    results: &[(String, Result<Description, Code>)],
) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (id, result)| {
        let found = result.as_ref().ok();
        let timeout_ms =
            found.map_or(0, |it| it.timeout.as_millis().try_into().unwrap_or(i32::MAX));
        w.code(code_of(result)).string(id).string(found.map_or("", |it| it.state));
        w.i32(timeout_ms).number(found.and_then(|it| it.begun_ms));
        put_instance(w, found.map(|it| it.holder)).structs(
            found.map_or(&[][..], |it| &it.topics),
            |w, (name, partitions)| {
                w.string(name).array(partitions, |w, (number, ())| w.i32(*number))
            },
        )
    })
}
