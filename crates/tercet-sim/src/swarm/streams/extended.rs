//! Reads groups, settings and transactions from a node's catalog and from an entry, for the oracle.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf as _, Bytes};
use tercet_replica::Replica;
use tercet_streams::{
    Catalog, ConsumerInfo, ConsumerName, GroupInfo, GroupKind, Name, ReadError, Reading, Start,
    TransactionInfo,
};
use tercet_wal::{Entry, KIND_APPEND, MemDisk};

/// The tags of some changes (docs/internals/data-format.md).
const TAG_TRIM: u8 = 3;
const TAG_EXTEND: u8 = 8;
const TAG_UPGRADE: u8 = 17;
const TAG_UPGRADE_TO_6: u8 = 20;
/// Those with which a group expires: no position, no offset, a consumer, and no consumer.
const TAGS_OF_EXPIRY: [u8; 4] = [5, 12, 13, 14];
const TAG_PASS: u8 = 15;
const TAG_TRANSACTION: u8 = 16;
/// The length of the state of a transactional id, with its tag.
const STATE_BYTES: usize = 83;

/// The id of a stream, and the records that it holds.
type Bounds = (u64, Range<u64>);

/// The groups and the settings on a node.
#[derive(Debug)]
pub(super) struct Extension {
    pub(super) is_extended: bool,
    /// Each group that is no queue, with its internal stream.
    pub(super) groups: Vec<(ConsumerName, GroupInfo, Option<Bounds>)>,
    /// The topics that have settings.
    pub(super) settings: Vec<(Name, BTreeMap<String, String>)>,
    pub(super) transactions: Vec<TransactionInfo>,
}

impl Extension {
    pub(super) fn of(replica: &Replica<MemDisk>) -> Result<Self, ReadError> {
        let group = |consumer: ConsumerInfo<'_>| {
            let group = consumer.group().filter(|group| group.kind != GroupKind::Share)?;
            let bounds = group.members.as_ref().and_then(|name| replica.bounds_of(name).ok()?);
            Some((consumer.name.clone(), group, bounds))
        };
        replica.inspect(|catalog: &Catalog| Self {
            is_extended: catalog.is_extended(),
            groups: catalog.consumers().filter_map(group).collect(),
            settings: (catalog.topics().filter(|topic| !topic.settings.is_empty()))
                .map(|topic| (topic.name, topic.settings))
                .collect(),
            transactions: catalog.transactions().collect(),
        })
    }
}

/// Reads the last record of a group's internal stream.
pub(super) fn read_members(
    replica: &Replica<MemDisk>,
    stream: Name,
) -> Result<Option<Bytes>, ReadError> {
    let mut page = replica.read_page(Reading::of(stream, None, Start::Last(1), 1, usize::MAX))?;
    Ok(page.records.pop().and_then(|record| record.value))
}

/// A step of a compaction.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// It has the id of the next base.
    Begin(u64),
    Abort,
    Switch {
        horizon: u64,
        purged_seq: u64,
    },
}

/// The changes that a leader has made in an entry without a request. They have no label, and come first.
#[derive(Clone, Default, Debug)]
pub(super) struct Initiative {
    pub(super) extends: bool,
    pub(super) upgrades: bool,
    pub(super) upgrades_to_6: bool,
    /// The steps of passes that follow.
    pub(super) steps: Vec<Step>,
    /// Whether changes of transactions follow. In an entry of the leader's own, they abort late ones.
    pub(super) aborts: bool,
    /// Whether the next change removes a consumer. In an entry of the leader's own, that is a sweep.
    pub(super) removes_consumer: bool,
    /// Whether it is a trim.
    pub(super) trims: bool,
    /// The id of the stream that gets the first batch.
    pub(super) appends_to: Option<u64>,
}

impl Initiative {
    pub(super) fn of(entry: &Entry) -> Self {
        let (mut own, mut body) = (Self::default(), entry.body());
        if entry.header.kind != KIND_APPEND {
            return own;
        }
        let [receipt, changes] = [(); 2].map(|()| body.get_u32_le() as usize);
        let (mut changes, batches) = body[receipt..].split_at(changes);
        own.appends_to = batches.get(4..).map(|mut span| span.get_u64_le());
        // A change is the id of a stream, a tag, and its content.
        while let (Ok(_), Ok(tag)) = (changes.try_get_u64_le(), changes.try_get_u8()) {
            match (tag, changes.first()) {
                (TAG_UPGRADE, _) => own.upgrades = true,
                (TAG_UPGRADE_TO_6, _) => own.upgrades_to_6 = true,
                (TAG_EXTEND, _) => {
                    own.extends = true;
                    changes.advance(8);
                }
                (TAG_PASS, Some(2..)) => own.steps.push(step_in(&mut changes)),
                // Here each client is anonymous, and each transactional id is short.
                (TAG_TRANSACTION, Some(0)) if changes[3 + usize::from(changes[1])] == 1 => {
                    own.aborts = true;
                    changes.advance(3 + usize::from(changes[1]) + STATE_BYTES);
                }
                _ => {
                    (own.removes_consumer, own.trims) =
                        (TAGS_OF_EXPIRY.contains(&tag), tag == TAG_TRIM);
                    break;
                }
            }
        }
        own
    }
}

fn step_in(rest: &mut &[u8]) -> Step {
    match rest.get_u8() {
        2 => Step::Begin(rest.get_u64_le()),
        3 => Step::Abort,
        _ => {
            // Two cuts of three numbers each, and an outcome of five.
            let numbers = [(); 11].map(|()| rest.get_u64_le());
            Step::Switch { horizon: numbers[3], purged_seq: numbers[10] }
        }
    }
}
