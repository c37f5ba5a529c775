//! The bodies of the three kinds of entries in a log with streams. Before its first such entry, a
//! log is *plain*: it has only values of `default`, in a shorter encoding.
//!
//! ```text
//!  Catalog    what the plain records before it count for
//!  Append     receipt │ changes: "create orders as id 4", "trim id 2 before 90" │ batches of new records
//!  Relocate   "all live batches up to entry 800 have copies"                   │ copies of batches
//! ```
//! The *receipt* says who asked, and what the answer was. A *batch* has records of one stream, and
//! is *live* while the stream holds one of them. A Relocate copies live batches, so that old
//! entries can be trimmed.
//!
//! An [`EntryBody`] only borrows the parts of an entry, and decodes each when it is asked for.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};
use tercet_wal::{Entry, KIND_APPEND, KIND_RELOCATE};

use super::{
    EncodedBatch, KIND_CATALOG, Receipt, get_client, get_long_text, get_name, get_number,
    get_position, get_retention, get_settings, get_text, put_long_text, put_position,
    put_retention, put_settings, put_text,
};
use crate::catalog::{
    Consumer, Cut, ImportChange, Offset, PassStep, ProducerChange, ProducerKey, QueueChange,
    TransactionChange, TransactionKey, Version,
};
use crate::{Catalog, ClientName, Compaction, ConsumerName, DEFAULT_ID, Name, Retention};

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
        let first_seq = rest.try_get_u64_le().ok()?;
        let record_bytes = rest.try_get_u64_le().ok()?;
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
    Offset(ConsumerName, Option<Offset>),
    Delete,
    /// The client in whose share the stream counts.
    Owner(ClientName),
    Settings(BTreeMap<String, String>),
    /// The last entry that is older than the topic, which this entry creates.
    CreatedAfter(u64),
    /// This and the following belong to no stream, and have the id of `default`.
    Producer(ProducerKey, ProducerChange),
    /// The catalog [is extended](crate::Catalog::is_extended) from this log time on.
    Extend(u64),
    /// The catalog goes to this version, 5 or later, from the one before it.
    Upgrade(Version),
    /// `None` removes the consumer with its offsets.
    Consumer(ConsumerName, Option<Consumer>),
    Transaction(TransactionKey, TransactionChange),
    /// A step of the stream's compaction.
    Pass(PassStep),
    /// A change of a queue's state in the stream.
    Queue(ConsumerName, QueueChange),
    Import(ImportChange),
}

const CREATE: u8 = 1;
const CONFIGURE: u8 = 2;
const TRIM: u8 = 3;
const POSITION: u8 = 4;
const NO_POSITION: u8 = 5;
const DELETE: u8 = 6;
const PRODUCER: u8 = 7;
/// The tags from here on need cluster version 4.
const EXTEND: u8 = 8;
const OWNER: u8 = 9;
const SETTINGS: u8 = 10;
const OFFSET: u8 = 11;
const NO_OFFSET: u8 = 12;
const CONSUMER: u8 = 13;
const NO_CONSUMER: u8 = 14;
const PASS: u8 = 15;
const TRANSACTION: u8 = 16;
/// The tags from here on need cluster version 5.
const UPGRADE_TO_5: u8 = 17;
const QUEUE: u8 = 18;
const IMPORT: u8 = 19;
/// The tags from here on need cluster version 6.
const UPGRADE_TO_6: u8 = 20;
const CREATED_AFTER: u8 = 21;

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
            Self::Offset(name, offset)
                if name.is_simple() && offset.iter().all(Offset::is_simple) =>
            {
                out.put_u8(if offset.is_some() { POSITION } else { NO_POSITION });
                put_text(out, name.as_str());
                offset.iter().for_each(|offset| put_position(out, offset));
            }
            Self::Offset(name, offset) => {
                out.put_u8(if offset.is_some() { OFFSET } else { NO_OFFSET });
                put_long_text(out, name.as_str());
                offset.iter().for_each(|offset| offset.encode(out));
            }
            Self::Consumer(name, consumer) => {
                out.put_u8(if consumer.is_some() { CONSUMER } else { NO_CONSUMER });
                put_long_text(out, name.as_str());
                consumer.iter().for_each(|consumer| consumer.encode(out));
            }
            Self::Extend(log_ms) => {
                out.put_u8(EXTEND);
                out.put_u64_le(*log_ms);
            }
            Self::Owner(client) => {
                out.put_u8(OWNER);
                put_text(out, client.as_str());
            }
            Self::Settings(settings) => {
                out.put_u8(SETTINGS);
                put_settings(out, settings);
            }
            Self::Pass(step) => {
                out.put_u8(PASS);
                step.encode(out);
            }
            Self::Transaction(key, change) => {
                out.put_u8(TRANSACTION);
                change.encode(key, out);
            }
            Self::Queue(name, change) => {
                out.put_u8(QUEUE);
                put_long_text(out, name.as_str());
                change.encode(out);
            }
            Self::Import(change) => {
                out.put_u8(IMPORT);
                change.encode(out);
            }
            Self::CreatedAfter(index) => {
                out.put_u8(CREATED_AFTER);
                out.put_u64_le(*index);
            }
            Self::Upgrade(Version::Five) => out.put_u8(UPGRADE_TO_5),
            Self::Upgrade(Version::Six) => out.put_u8(UPGRADE_TO_6),
            Self::Upgrade(Version::Three | Version::Four) => {
                unreachable!("other changes lead to these versions")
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
        let simple =
            |rest: &mut &[u8]| get_text(rest)?.parse().ok().filter(ConsumerName::is_simple);
        let any = |rest: &mut &[u8]| get_long_text(rest)?.parse().ok();
        let change = match rest.try_get_u8().ok()? {
            CREATE if id != DEFAULT_ID => Self::Create(get_name(rest)?, get_retention(rest)?),
            CONFIGURE if id != DEFAULT_ID => Self::Configure(get_retention(rest)?),
            TRIM => Self::Trim(Cut::decode(rest)?),
            POSITION => Self::Offset(simple(rest)?, Some(get_position(rest)?)),
            NO_POSITION => Self::Offset(simple(rest)?, None),
            OFFSET => Self::Offset(any(rest)?, Some(Offset::decode(rest)?)),
            NO_OFFSET => Self::Offset(any(rest)?, None),
            CONSUMER => Self::Consumer(any(rest)?, Some(Consumer::decode(rest)?)),
            NO_CONSUMER => Self::Consumer(any(rest)?, None),
            EXTEND => Self::Extend(get_number(rest)?),
            UPGRADE_TO_5 => Self::Upgrade(Version::Five),
            UPGRADE_TO_6 => Self::Upgrade(Version::Six),
            CREATED_AFTER if id != DEFAULT_ID => Self::CreatedAfter(get_number(rest)?),
            QUEUE => Self::Queue(any(rest)?, QueueChange::decode(rest)?),
            IMPORT => Self::Import(ImportChange::decode(rest)?),
            OWNER => Self::Owner(get_client(rest)?),
            SETTINGS => Self::Settings(get_settings(rest)?),
            PASS if id != DEFAULT_ID => Self::Pass(PassStep::decode(rest)?),
            DELETE if id != DEFAULT_ID => Self::Delete,
            PRODUCER => {
                ProducerChange::decode(rest).map(|(key, change)| Self::Producer(key, change))?
            }
            TRANSACTION => TransactionChange::decode(rest)
                .map(|(key, change)| Self::Transaction(key, change))?,
            _ => return None,
        };
        Some((id, change))
    }
}

/// The parts of an entry of the kind Append or Relocate.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct EntryBody<'a> {
    /// The encoded [`Receipt`] of an Append.
    pub(super) receipt: &'a [u8],
    changes: &'a [u8],
    /// The index up to which each live batch has a later copy, if the entry is a Relocate. It may be 0.
    pub(crate) cleaned: Option<u64>,
    batches: &'a [u8],
}

impl<'a> EntryBody<'a> {
    /// Splits the body of an entry. Returns `None` for another kind.
    pub(crate) fn of(entry: &'a Entry) -> Option<Self> {
        Self::split(entry.header.kind, entry.body())
    }

    /// Does the same for a body that is in no entry yet.
    pub(crate) fn split(kind: u8, mut rest: &'a [u8]) -> Option<Self> {
        match kind {
            KIND_APPEND => {
                let receipt_bytes = rest.try_get_u32_le().ok()?;
                let changes_bytes = rest.try_get_u32_le().ok()?;
                let receipt = rest.split_off(..receipt_bytes as usize)?;
                let changes = rest.split_off(..changes_bytes as usize)?;
                Some(Self { receipt, changes, cleaned: None, batches: rest })
            }
            KIND_RELOCATE => Some(Self {
                cleaned: Some(get_number(&mut rest)?),
                batches: rest,
                ..Self::default()
            }),
            _ => None,
        }
    }

    /// Appends the body of an Append up to its batches to `out`.
    pub(crate) fn encode(
        out: &mut Vec<u8>,
        put_receipt: impl FnOnce(&mut Vec<u8>),
        changes: &[u8],
    ) {
        // The lengths of the receipt and of the changes are filled in below.
        let start = out.len();
        out.put_u64_le(0);
        put_receipt(out);
        let lengths = [out.len() - start - 8, changes.len()].map(super::list::length);
        out[start..start + 8].copy_from_slice(lengths.as_flattened());
        out.put_slice(changes);
    }

    pub(crate) fn changes(mut self) -> impl Iterator<Item = (u64, Change)> + use<'a> {
        std::iter::from_fn(move || Change::decode(&mut self.changes))
    }

    pub(crate) fn batches(mut self) -> impl Iterator<Item = EncodedBatch<'a>> + use<'a> {
        std::iter::from_fn(move || EncodedBatch::decode(&mut self.batches))
    }

    /// Returns the batches that are no copies.
    pub(crate) fn new_batches(self) -> impl Iterator<Item = EncodedBatch<'a>> + use<'a> {
        self.batches().take_while(move |_| self.cleaned.is_none())
    }

    /// Returns the new batches of `default`, whose records the entry's header counts.
    pub(crate) fn new_of_default(self) -> impl Iterator<Item = EncodedBatch<'a>> + use<'a> {
        self.new_batches().filter(|batch| batch.span.stream == DEFAULT_ID)
    }

    /// Returns whether all of its parts can be decoded.
    pub(crate) fn decodes(self) -> bool {
        let Self { mut changes, mut batches, .. } = self;
        while !changes.is_empty() {
            if Change::decode(&mut changes).is_none() {
                return false;
            }
        }
        while !batches.is_empty() {
            if !EncodedBatch::decode(&mut batches).is_some_and(|batch| batch.is_valid()) {
                return false;
            }
        }
        self.cleaned.is_some() || Receipt::in_body(self).is_some()
    }

    /// Returns whether it can be decoded, its new records of `default` are exactly those that the
    /// entry's header counts, and a Relocate speaks only of earlier entries.
    pub(super) fn is_valid(self, entry: &Entry) -> bool {
        let continues =
            |next, EncodedBatch { span, .. }| (span.first_seq == next).then(|| span.next_seq());
        self.decodes()
            && self.new_of_default().try_fold(entry.header.first_seq, continues)
                == Some(entry.header.next_seq())
            && self.cleaned.is_none_or(|cleaned| cleaned < entry.header.index)
    }

    /// Returns the names of the streams that it creates, by their ids.
    pub(crate) fn created(&self) -> BTreeMap<u64, Name> {
        let created = |(id, change)| {
            if let Change::Create(name, _) = change { Some((id, name)) } else { None }
        };
        self.changes().filter_map(created).collect()
    }
}

/// Returns the body of a valid Append without its trims and compactions, for a restore that undoes them. The jobs
/// that they have deleted return, too.
pub fn without_trims(entry: &Entry) -> Option<Vec<u8>> {
    let body =
        EntryBody::of(entry).filter(|body| body.cleaned.is_none() && body.is_valid(entry))?;
    let mut changes = Vec::new();
    // A switch ends a compaction: the stream gets the surviving records as its new base. Only
    // changes of that base follow it, and the restored log has no such base.
    let kept = (body.changes())
        .take_while(|(_, change)| !matches!(change, Change::Pass(PassStep::Switch { .. })))
        .filter(|(_, change)| !matches!(change, Change::Trim(_) | Change::Pass(_)))
        .filter(|(_, change)| !matches!(change, Change::Queue(_, change) if change.is_loss()));
    for (id, change) in kept {
        change.encode(id, &mut changes);
    }
    let mut out = Vec::with_capacity(entry.body().len());
    EntryBody::encode(&mut out, |out| out.put_slice(body.receipt), &changes);
    let has_survivors = |batch: &EncodedBatch<'_>| {
        batch.embedded().is_some_and(|embedded| embedded.records_before.is_some())
    };
    for batch in body.batches().filter(|batch| !has_survivors(batch)) {
        out.put_slice(batch.bytes);
    }
    Some(out)
}

/// Returns the body of an entry of the kind Catalog with another first record of `default`.
pub fn begins_at(entry: &Entry, first_seq: u64) -> Option<Vec<u8>> {
    Beginning::of(entry).map(|old| Beginning { first_seq, ..old }.encode())
}

/// Returns the body of an Append after which no stream of a catalog deletes records by itself, and the number
/// of streams that did so by their limits or by compaction.
pub fn without_limits(catalog: &Catalog) -> (Vec<u8>, usize) {
    let mut changes = Vec::new();
    let mut count = 0;
    for (id, stream) in catalog.by_id(0) {
        let is_limited = stream.extent.retention != Retention::default();
        if is_limited {
            Change::Configure(Retention::default()).encode(id, &mut changes);
        }
        if Compaction::of(&stream.settings).is_some() {
            let mut settings = stream.settings.clone();
            settings.remove(Compaction::POLICY);
            Change::Settings(settings).encode(id, &mut changes);
        }
        count += usize::from(is_limited || catalog.policy_of(stream).is_some());
    }
    let mut body = Vec::new();
    EntryBody::encode(&mut body, |out| Receipt::own(0).encode(&[], out), &changes);
    (body, count)
}
