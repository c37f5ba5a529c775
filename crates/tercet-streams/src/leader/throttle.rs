//! Slows the writers of a topic that grows faster than the leader can index or free it, and no
//! others.
//!
//! Such a topic runs into *debt*, byte for byte. The leader's background work repays that, in equal
//! parts for all debtors. Beyond a burst, a request is still appended, but its answer waits until
//! its bytes are repaid:
//!
//! ```text
//!  debt   0 ── answered at once ── burst ── answered later ── half of the room ── refused
//! ```
//! As with Kafka's quotas, a client only sees a slower broker, and its requests keep their order.
//!
//! Three kinds of work repay, each with a part of the bytes that it reads:
//!
//! | work | who runs into debt |
//! | --- | --- |
//! | a *pass*, which compacts a stream's *base* and its newer *tail* | a topic whose tail is due |
//! | the cleaner, which frees the log | all named streams, while space is *tight* (nearly gone) |
//! | the catalog, which reads the applied entries | all named streams, while it lags far behind |

use std::collections::{BTreeMap, BTreeSet};

use tercet_wal::{Disk, DiskFile, Wal};

use super::account::Sizes;
use super::{Leading, NewEntry, StreamWrite, compactor};
use crate::catalog::Catalog;
use crate::{Action, ClientName, DEFAULT_ID, Name, Streams};

/// A pass repays this part of what it reads. It reads its base once and its tail twice, so a stream
/// whose tail was as large as its base grows by half of that meanwhile.
const PASS_PART: u64 = 6;
/// While space is tight, a pass and the cleaner repay only this part. So a round through a live log
/// adds less than half of the reserve. A catalog that lags repays as much, which keeps small
/// writers out of debt.
const TIGHT_PART: u64 = 32;
/// The cleaner also repays this part of the dead bytes that it passes. They need no copies, so new
/// records can have some of the room that is kept for those.
const DEAD_PART: u64 = 2;
/// The most bytes that the catalog may lag before heavy writers wait for it.
const UNREAD_MAX: u64 = 16 << 20;
/// The burst is half a segment, and this at least.
const BURST_MIN: u64 = 1 << 20;

/// The reason why the answer to a request waits.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// The id of the topic's partition 0.
    topic: u64,
    /// The answer may go when the topic's `Debt::repaid` has reached this.
    repaid: u64,
}

#[derive(Default, Debug)]
struct Debt {
    /// The bytes that are still owed.
    left: u64,
    /// The bytes that were repaid since the debt began.
    repaid: u64,
    /// Whether the topic has got records while it was due for a pass.
    awaits_pass: bool,
}

/// The work that writers may have to wait for.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Arrears {
    /// Whether space is tight and the cleaner can free some.
    pub(super) cleaning: bool,
    /// The applied bytes that the catalog has not read. Readers and retention wait for them.
    pub(super) unread_bytes: u64,
    /// Whether a pass runs, or may be due.
    pub(super) passes: bool,
}

impl Arrears {
    /// Returns whether all named streams run into debt.
    const fn concerns_all(&self) -> bool {
        self.cleaning || self.unread_bytes > UNREAD_MAX
    }
}

#[derive(Default, Debug)]
pub(crate) struct Throttle {
    /// The debts, by the id of each topic's partition 0.
    debts: BTreeMap<u64, Debt>,
    /// These two are as of the last tick.
    sizes: Sizes,
    arrears: Arrears,
}

impl Throttle {
    /// Takes the situation of a tick. Debts that no work would repay are dropped.
    pub(super) fn plan(&mut self, sizes: Sizes, arrears: Arrears) {
        self.sizes = sizes;
        self.arrears = arrears;
        // The search for due streams has not seen what the catalog still has to read.
        let has_passes = arrears.passes || arrears.unread_bytes > 0;
        self.debts.retain(|_, debt| arrears.concerns_all() || debt.awaits_pass && has_passes);
    }

    /// Returns the debt up to which answers do not wait.
    fn burst(&self) -> u64 {
        BURST_MIN.max(self.sizes.segment / 2)
    }

    pub(super) fn note_pass(&mut self, read_bytes: u64) {
        self.repay(read_bytes / if self.sizes.is_tight() { TIGHT_PART } else { PASS_PART });
    }

    /// Records that a pass of a topic had nothing to do. It may wait for the very transaction whose
    /// answers are held.
    pub(super) fn note_needless_pass(&mut self, topic: u64) {
        if !self.arrears.concerns_all() {
            self.debts.remove(&topic);
        }
    }

    pub(crate) fn note_catalog(&mut self, read_bytes: u64) {
        if self.arrears.unread_bytes > UNREAD_MAX {
            self.repay(read_bytes / TIGHT_PART);
        }
    }

    pub(crate) fn note_cleaning(&mut self, read_bytes: u64, dead_bytes: u64) {
        if self.arrears.cleaning {
            self.repay(read_bytes / TIGHT_PART + dead_bytes / DEAD_PART);
        }
    }

    fn repay(&mut self, bytes: u64) {
        let share = bytes.div_ceil(self.debts.len().max(1) as u64);
        self.debts.retain(|_, Debt { left, repaid, .. }| {
            *left = left.saturating_sub(share);
            *repaid += share;
            *left > 0
        });
    }

    /// Returns whether answers wait, or soon will.
    pub(super) fn is_active(&self) -> bool {
        self.debts.values().any(|debt| debt.left > self.burst() / 2)
    }
}

/// Returns the named streams that get records from a request, each with the id of its topic.
fn targets<'a>(
    catalog: &Catalog,
    write: &StreamWrite<'a>,
) -> impl Iterator<Item = (&'a Name, u64)> {
    let appends = write.operations().iter().filter(|operation| operation.record_count() > 0);
    let names = appends.map(|append| &append.stream);
    names.filter_map(|name| {
        Some((name, catalog.id_of(name.split().0).filter(|id| *id != DEFAULT_ID)?))
    })
}

/// Returns whether a request belongs to a transaction that has records in the log already.
fn continues_transaction(catalog: &Catalog, client: &ClientName, write: &StreamWrite<'_>) -> bool {
    write.operations().iter().any(|operation| {
        let Action::Produce { batch, .. } = &operation.action else { return false };
        let key = batch.transaction.clone().map(|(id, _)| (client.clone(), id));
        key.and_then(|key| catalog.transactions.by_key.get(&key)?.written().next()).is_some()
    })
}

impl<F: DiskFile> Streams<F> {
    /// Counts the entry of a request. Returns what its answer must wait for.
    pub fn throttle(&mut self, write: &StreamWrite<'_>, entry: &NewEntry) -> Option<Hold> {
        let Leading { throttle, compactor, tip, .. } = self.leader.as_mut()?;
        // A fast writer can be far ahead of the applied catalog.
        let catalog = &tip.as_ref()?.catalog;
        let burst = throttle.burst();
        let concerns_all = throttle.arrears.concerns_all();
        if !concerns_all && !compactor.has_streams {
            return None;
        }
        let mut hold = None;
        for (name, topic) in targets(catalog, write) {
            let awaits_pass = compactor::has_long_tail(catalog, name);
            if concerns_all || awaits_pass {
                let debt = throttle.debts.entry(topic).or_default();
                debt.awaits_pass |= awaits_pass;
                debt.left += (entry.bytes() / write.operations().len()) as u64;
                if debt.left > burst {
                    hold = Some(Hold { topic, repaid: debt.repaid + debt.left - burst });
                }
            }
        }
        hold
    }

    /// Returns whether an answer must still wait.
    pub fn is_held(&self, hold: Hold) -> bool {
        let Some(Leading { throttle, .. }) = &self.leader else { return false };
        let Some(debt) = throttle.debts.get(&hold.topic) else { return false };
        debt.left > throttle.burst() && debt.repaid < hold.repaid
    }

    /// Returns a stream that must refuse a request, because it would otherwise fill the disks for
    /// all.
    pub fn outrun_by<D: Disk>(
        &self,
        wal: &Wal<D>,
        client: &ClientName,
        write: &StreamWrite<'_>,
    ) -> Option<Name> {
        let Leading { throttle, compactor, tip, .. } = self.leader.as_ref()?;
        let Throttle { debts, sizes, arrears } = throttle;
        let catalog = &tip.as_ref()?.catalog;
        if debts.is_empty() && !compactor.has_streams {
            return None;
        }
        // The pass over a debt can need as much space again.
        let debt_max = (sizes.room_until_tight() / 2).max(2 * throttle.burst());
        let is_excessive = |debt: &Debt| {
            debt.left > debt_max && (debt.awaits_pass || arrears.cleaning && sizes.is_nearly_full())
        };
        // An open transaction or a compaction lag can block a stream's passes. The stream must not
        // meanwhile fill the space that its next pass needs.
        let is_overgrown = |name: &Name| {
            if !compactor::is_held_back(catalog, name) {
                return false;
            }
            let Some((_, stream)) = catalog.find(name.as_str()) else { return false };
            let has_begun = continues_transaction(catalog, client, write);
            self.sizes(wal, compactor.request_bytes()).is_overgrown(catalog, stream, has_begun)
        };
        let is_outrun = |(name, topic): &(&Name, u64)| {
            debts.get(topic).is_some_and(is_excessive) || is_overgrown(name)
        };
        targets(catalog, write).find(is_outrun).map(|(name, _)| name.clone())
    }

    /// Returns the topics whose writers this leader slows, or holds back for a queue.
    pub fn throttled(&self) -> Vec<Name> {
        let Some(Leading { throttle, backlogs, .. }) = &self.leader else { return Vec::new() };
        let slowed = throttle.debts.iter().filter(|(_, debt)| debt.left > throttle.burst());
        let ids = BTreeSet::from_iter(slowed.map(|(id, _)| *id).chain(backlogs.held()));
        ids.into_iter().filter_map(|id| self.catalog.topic_name(id).cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_bytes_repay_far_more_than_live_ones() {
        for (dead_bytes, repaid) in [(0, 100), (3200, 1700)] {
            let mut throttle = Throttle::default();
            throttle.plan(Sizes::default(), Arrears { cleaning: true, ..Arrears::default() });
            throttle.debts.insert(1, Debt { left: 1 << 30, ..Debt::default() });
            throttle.note_cleaning(3200, dead_bytes);
            assert_eq!(throttle.debts[&1].repaid, repaid);
        }
    }
}
