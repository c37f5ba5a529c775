//! The bodies of the three kinds of entries that streams add. docs/data-format.md specifies the bytes.
//!
//! An entry states results, never conditions: the leader has decided, and every node can apply it.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use tercet_wal::{Entry, KIND_APPEND, KIND_RELOCATE};

use super::IS_BUILT;
use super::batch::{Batch, Span};
use super::catalog::{Cut, DEFAULT_ID};
use super::operation::{Name, Position};
use super::producers::{Key, ProducerChange};
use crate::client::ClientName;
use crate::config::Retention;
use crate::request::RequestId;
use crate::text::{get_text, put_text};

/// The kind of the entry that begins the catalog.
pub(crate) const KIND_CATALOG: u8 = 7;

/// The body of the entry that begins the catalog. It describes the plain records before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Beginning {
    /// The first record of `default` that is not trimmed.
    pub(crate) first_seq: u64,
    /// The average size of a plain record. Only a read of the whole log could find the exact sizes.
    pub(crate) record_bytes: u64,
    /// The leader's time of day, which stands for the latest time of a plain record.
    pub(crate) greatest_ms: u64,
}

impl Beginning {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.first_seq, self.record_bytes, self.greatest_ms].map(u64::to_le_bytes).concat()
    }

    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        let mut rest = entry.body();
        let (first_seq, record_bytes) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
        let greatest_ms = rest.try_get_u64_le().ok()?;
        let is_valid = entry.header.kind == KIND_CATALOG
            && entry.header.record_count == 0
            && (1..=entry.header.first_seq).contains(&first_seq)
            && entry.header.first_seq.saturating_mul(record_bytes) < u64::MAX / 4
            && rest.is_empty();
        is_valid.then_some(Self { first_seq, record_bytes, greatest_ms })
    }
}

/// A change of the stream with an id, other than new records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    Create(Name, Retention),
    Configure(Retention),
    Trim(Cut),
    Position(Name, Option<Position>),
    Delete,
    /// It belongs to no stream, and has the id of `default`.
    Producer(Key, ProducerChange),
}

const CREATE: u8 = 1;
const CONFIGURE: u8 = 2;
const TRIM: u8 = 3;
const POSITION: u8 = 4;
const NO_POSITION: u8 = 5;
const DELETE: u8 = 6;
const PRODUCER: u8 = 7;

impl Change {
    pub(crate) fn encode(&self, id: u64, out: &mut Vec<u8>) {
        out.put_u64_le(id);
        match self {
            Self::Create(name, retention) => {
                out.put_u8(CREATE);
                put_text(out, name.as_str());
                put_retention(out, retention);
            }
            Self::Configure(retention) => {
                out.put_u8(CONFIGURE);
                put_retention(out, retention);
            }
            Self::Trim(cut) => {
                out.put_u8(TRIM);
                cut.encode(out);
            }
            Self::Position(consumer, position) => {
                out.put_u8(if position.is_some() { POSITION } else { NO_POSITION });
                put_text(out, consumer.as_str());
                position.iter().for_each(|position| put_position(out, position));
            }
            Self::Delete => out.put_u8(DELETE),
            Self::Producer(key, change) => {
                out.put_u8(PRODUCER);
                change.encode(key, out);
            }
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<(u64, Self)> {
        let id = get_number(rest)?;
        let change = match rest.try_get_u8().ok()? {
            CREATE if id != DEFAULT_ID => Self::Create(get_name(rest)?, get_retention(rest)?),
            CONFIGURE if id != DEFAULT_ID => Self::Configure(get_retention(rest)?),
            TRIM => Self::Trim(Cut::decode(rest)?),
            POSITION => Self::Position(get_name(rest)?, Some(get_position(rest)?)),
            NO_POSITION => Self::Position(get_name(rest)?, None),
            DELETE if id != DEFAULT_ID => Self::Delete,
            PRODUCER => ProducerChange::decode(rest).map(|(key, it)| Self::Producer(key, it))?,
            _ => return None,
        };
        Some((id, change))
    }
}

/// Takes an id, a sequence number, an index, a size or a log time. No log gets near the largest number,
/// so sums of two cannot overflow.
pub(crate) fn get_number(rest: &mut &[u8]) -> Option<u64> {
    rest.try_get_u64_le().ok().filter(|number| *number < u64::MAX / 2)
}

pub(crate) fn get_name(rest: &mut &[u8]) -> Option<Name> {
    get_text(rest)?.parse().ok()
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Appends three limits. 0 stands for none.
pub(crate) fn put_retention(out: &mut Vec<u8>, retention: &Retention) {
    for limit in [retention.age.map(millis), retention.bytes, retention.records] {
        out.put_u64_le(limit.unwrap_or(0));
    }
}

pub(crate) fn get_retention(rest: &mut &[u8]) -> Option<Retention> {
    let mut limit = || rest.try_get_u64_le().ok().map(|limit| (limit > 0).then_some(limit));
    Some(Retention { age: limit()?.map(Duration::from_millis), bytes: limit()?, records: limit()? })
}

pub(crate) fn put_position(out: &mut Vec<u8>, position: &Position) {
    out.put_u64_le(position.next_seq);
    put_text(out, &position.note);
}

pub(crate) fn get_position(rest: &mut &[u8]) -> Option<Position> {
    Some(Position { next_seq: get_number(rest)?, note: get_text(rest)?.to_owned() })
}

/// The request of an entry of the kind Append.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Receipt {
    pub(crate) time_of_day_ms: u64,
    pub(crate) client: ClientName,
    pub(crate) request: RequestId,
    /// The checksum of the request. It distinguishes two requests with the same name.
    pub(crate) digest: u32,
}

/// The encoded answer to a request: one number for each operation. Each node reads it for each entry, so
/// it is not copied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Results<'a>(&'a [[u8; 8]]);

impl Results<'_> {
    pub(crate) fn iter(self) -> impl ExactSizeIterator<Item = u64> {
        self.0.iter().map(|bytes| u64::from_le_bytes(*bytes))
    }
}

impl Receipt {
    /// Returns the part of the body before the changes.
    pub(crate) fn encode(&self, results: &[u64], change_bytes: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(160 + 8 * results.len());
        out.put_u32_le(0);
        out.put_u32_le(u32::try_from(change_bytes).expect("changes are few"));
        out.put_u64_le(self.time_of_day_ms);
        self.client.encode(&mut out);
        self.request.encode(&mut out);
        out.put_u32_le(self.digest);
        results.iter().for_each(|result| out.put_u64_le(*result));
        let own = u32::try_from(out.len() - 8).expect("results are few");
        out[..4].copy_from_slice(&own.to_le_bytes());
        out
    }

    fn decode(mut rest: &[u8]) -> Option<(Self, Results<'_>)> {
        let time_of_day_ms = rest.try_get_u64_le().ok()?;
        let (client, request) = (ClientName::decode(&mut rest)?, RequestId::decode(&mut rest)?);
        let digest = rest.try_get_u32_le().ok()?;
        let (results, []) = rest.as_chunks() else { return None };
        let is_valid = !matches!(request, RequestId::OpenSession { .. })
            && results.len() <= usize::from(u16::MAX)
            && results.iter().all(|result| get_number(&mut &result[..]).is_some());
        is_valid.then_some((Self { time_of_day_ms, client, request, digest }, Results(results)))
    }
}

/// The parts of an entry of the kind Append or Relocate.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Body<'a> {
    /// The encoded [`Receipt`] of an Append.
    receipt: &'a [u8],
    changes: &'a [u8],
    /// The index up to which each live batch has a later copy, if the entry is a Relocate.
    pub(crate) cleaned: Option<u64>,
    pub(crate) batches: &'a [u8],
}

impl<'a> Body<'a> {
    /// Splits the body of an entry. Returns `None` for another kind.
    pub(crate) fn of(entry: &'a Entry) -> Option<Self> {
        let mut rest = entry.body();
        match entry.header.kind {
            KIND_APPEND if IS_BUILT => {
                let (receipt, changes) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
                let receipt = rest.split_off(..receipt as usize)?;
                let changes = rest.split_off(..changes as usize)?;
                Some(Self { receipt, changes, cleaned: None, batches: rest })
            }
            KIND_RELOCATE if IS_BUILT => Some(Self {
                cleaned: Some(get_number(&mut rest)?),
                batches: rest,
                ..Self::default()
            }),
            _ => None,
        }
    }

    /// Returns the body of an Append without its trims.
    pub(crate) fn without_trims(self) -> Option<Vec<u8>> {
        let mut changes = Vec::new();
        let kept = self.changes().filter(|(_, change)| !matches!(change, Change::Trim(_)));
        kept.for_each(|(id, change)| change.encode(id, &mut changes));
        let (receipt, results) = self.receipt()?;
        let head = receipt.encode(&results.iter().collect::<Vec<_>>(), changes.len());
        Some([&head, &changes, self.batches].concat())
    }

    /// Returns the request and its answer. A Relocate has none.
    pub(crate) fn receipt(self) -> Option<(Receipt, Results<'a>)> {
        Receipt::decode(self.receipt)
    }

    pub(crate) fn changes(mut self) -> impl Iterator<Item = (u64, Change)> + use<'a> {
        std::iter::from_fn(move || Change::decode(&mut self.changes))
    }

    pub(crate) fn batches(mut self) -> impl Iterator<Item = Batch<'a>> + use<'a> {
        std::iter::from_fn(move || Batch::decode(&mut self.batches))
    }

    /// Returns the batches with new records of `default`, which the entry's header counts.
    pub(crate) fn new_of_default(self) -> impl Iterator<Item = Batch<'a>> + use<'a> {
        let is_new = self.cleaned.is_none();
        self.batches().take_while(move |_| is_new).filter(|batch| batch.span.stream == DEFAULT_ID)
    }
}

/// Returns whether a leader can have made this entry of one of the three kinds.
pub(crate) fn is_valid(entry: &Entry) -> bool {
    let Some(body) = Body::of(entry) else { return Beginning::of(entry).is_some() };
    let Body { mut changes, mut batches, .. } = body;
    while !changes.is_empty() {
        if Change::decode(&mut changes).is_none() {
            return false;
        }
    }
    while !batches.is_empty() {
        if !Batch::decode(&mut batches).is_some_and(|batch| batch.is_valid()) {
            return false;
        }
    }
    let continues =
        |next, Batch { span, .. }| (span.first_seq == next).then(|| Span::next_seq(&span));
    body.new_of_default().try_fold(entry.header.first_seq, continues)
        == Some(entry.header.next_seq())
        && match body.cleaned {
            Some(cleaned) => cleaned < entry.header.index,
            None => body.receipt().is_some(),
        }
}
