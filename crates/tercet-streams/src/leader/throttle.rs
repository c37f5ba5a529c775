//! Slows the writers of a topic that grows faster than the leader can free it, and no others.
//!
//! Such a topic runs into *debt*, byte for byte. The work of passes and of the cleaner repays that, in equal parts
//! for all debtors. Beyond a burst, a request is still appended, but its answer waits until its bytes are repaid:
//!
//! ```text
//!  debt   0 ──── answered at once ──── burst ──── answered later ──── half of the room ──── refused
//! ```
//! As with Kafka's quotas, a client only sees a slower broker, and its requests keep their order.

use std::collections::BTreeMap;

use tercet_wal::DiskFile;

use super::account::Sizes;
use super::{Leader, NewEntry, Write, compactor};
use crate::catalog::Catalog;
use crate::{DEFAULT_ID, Name, Streams};

/// A pass repays this part of what it reads. It reads its base once and its tail twice, so a stream whose tail was
/// as large as its base grows by half of that meanwhile.
const PASS_PART: u64 = 6;
/// While space is tight, a pass and the cleaner repay only this part. So a round through the log adds less than half
/// of the reserve.
const TIGHT_PART: u64 = 32;
/// The burst is half a segment, and this at least.
const BURST_MIN: u64 = 1 << 20;

/// The reason why the answer to a request waits.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    topic: u64,
    /// How much of the topic's debt must be repaid.
    repaid: u64,
}

#[derive(Default, Debug)]
struct Debt {
    left: u64,
    repaid: u64,
}

#[derive(Default, Debug)]
pub(crate) struct Throttle {
    /// The debts, by the id of each topic's partition 0.
    debts: BTreeMap<u64, Debt>,
    burst: u64,
    /// The debt above which a compacted topic refuses records.
    debt_max: u64,
    is_tight: bool,
    /// Whether space is tight and the cleaner can free some. Then all named streams run into debt.
    awaits_cleaning: bool,
}

impl Throttle {
    /// Takes the situation of a tick. Debts that no work would repay are dropped.
    pub(super) fn plan(&mut self, sizes: &Sizes, awaits_cleaning: bool, may_await_pass: bool) {
        self.burst = BURST_MIN.max(sizes.segment / 2);
        (self.is_tight, self.awaits_cleaning) = (sizes.is_tight(), awaits_cleaning);
        // The pass over a debt can need as much space again.
        self.debt_max = (sizes.room_until_tight() / 2).max(2 * self.burst);
        if !awaits_cleaning && !may_await_pass {
            self.debts.clear();
        }
    }

    pub(super) fn note_pass(&mut self, read_bytes: u64) {
        self.repay(read_bytes / if self.is_tight { TIGHT_PART } else { PASS_PART });
    }

    pub(crate) fn note_cleaning(&mut self, read_bytes: u64) {
        if self.awaits_cleaning {
            self.repay(read_bytes / TIGHT_PART);
        }
    }

    fn repay(&mut self, bytes: u64) {
        let share = bytes.div_ceil(self.debts.len().max(1) as u64);
        self.debts.retain(|_, Debt { left, repaid }| {
            (*left, *repaid) = (left.saturating_sub(share), *repaid + share);
            *left > 0
        });
    }

    /// Returns whether answers wait, or soon will.
    pub(super) fn is_active(&self) -> bool {
        self.debts.values().any(|debt| debt.left > self.burst / 2)
    }
}

/// Returns the named streams that get records from a request, each with the id of its topic.
fn targets<'a>(catalog: &Catalog, write: &Write<'a>) -> impl Iterator<Item = (&'a Name, u64)> {
    let names = write.operations().iter().filter(|it| it.record_count() > 0).map(|it| &it.stream);
    names.filter_map(|name| {
        Some((name, catalog.id_of(name.split().0).filter(|id| *id != DEFAULT_ID)?))
    })
}

impl<F: DiskFile> Streams<F> {
    /// Counts the entry of a request. Returns what its answer must wait for.
    pub fn throttle(&mut self, write: &Write<'_>, entry: &NewEntry) -> Option<Hold> {
        let Leader { throttle, compactor, tip, .. } = self.leader.as_mut()?;
        // A fast writer can be far ahead of the applied catalog.
        let catalog = &tip.as_ref()?.catalog;
        if !throttle.awaits_cleaning && !compactor.has_streams {
            return None;
        }
        let mut hold = None;
        for (name, topic) in targets(catalog, write) {
            if throttle.awaits_cleaning || compactor::has_long_tail(catalog, name) {
                let debt = throttle.debts.entry(topic).or_default();
                debt.left += (entry.bytes() / write.operations().len()) as u64;
                if debt.left > throttle.burst {
                    hold = Some(Hold { topic, repaid: debt.repaid + debt.left - throttle.burst });
                }
            }
        }
        hold
    }

    /// Returns whether an answer must still wait.
    pub fn is_held(&self, hold: Hold) -> bool {
        self.leader.as_ref().is_some_and(|Leader { throttle, .. }| {
            throttle
                .debts
                .get(&hold.topic)
                .is_some_and(|it| it.left > throttle.burst && it.repaid < hold.repaid)
        })
    }

    /// Returns a compacted stream of a request that must refuse it, because late answers have not slowed its writers enough.
    pub fn outrun_by(&self, write: &Write<'_>) -> Option<Name> {
        let Throttle { debts, debt_max, .. } = &self.leader.as_ref()?.throttle;
        let is_outrun = |(_, topic): &(&Name, u64)| {
            debts.get(topic).is_some_and(|debt| debt.left > *debt_max)
                && self
                    .catalog
                    .get(*topic)
                    .is_some_and(|it| self.catalog.compaction_of(it).is_some())
        };
        targets(&self.catalog, write).find(is_outrun).map(|(name, _)| name.clone())
    }

    /// Returns the topics whose writers this leader slows.
    pub fn throttled(&self) -> Vec<Name> {
        let Some(Leader { throttle, .. }) = &self.leader else { return Vec::new() };
        let slowed = throttle.debts.iter().filter(|(_, debt)| debt.left > throttle.burst);
        slowed.filter_map(|(id, _)| self.catalog.topic_name(*id).cloned()).collect()
    }
}
