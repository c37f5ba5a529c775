//! Aborts late transactions, and chooses the transactional ids to forget.
//!
//! Flink takes a new id for each task and checkpoint, and needs only the latest again. Such ids
//! must not displace those of other programs, even without tokens. So ids that differ only in their
//! digits form a *series*:
//!
//! ```text
//!  job-0-1  job-1-1  job-0-2  …  job-1-2600     the longest series loses its oldest ids first
//!  shop-1   shop-2                              a short series loses none early
//! ```

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::{TransactionChange, TransactionKey, Transactions, Uses};
use crate::TransactionPhase;
use crate::leader::draft::Draft;

/// The log time for which an idle transactional id is kept.
const KEPT: Duration = Duration::from_hours(7 * 24);
/// The shorter times when the table fills: for any id, and for the older ones of a series.
const KEPT_WHEN_SHORT: Duration = Duration::from_mins(10);
const KEPT_IN_SERIES: Duration = Duration::from_mins(1);
/// So many of the newest ids of a series are treated like any other.
const NEWEST_KEPT: usize = 64;
/// The most transactions that one sweep aborts, and the most ids that it forgets.
const SWEPT_MAX: usize = 1024;

/// A transactional id without an open transaction.
struct Idle<'a> {
    key: &'a TransactionKey,
    age: Duration,
    bytes: usize,
    /// Whether it has had several transactions. Such an id is in no series.
    is_reused: bool,
    /// The number of newer ids in its series, if that is [`NEWEST_KEPT`] or more.
    newer: Option<usize>,
}

impl Transactions {
    /// Returns the ids to forget at a log time. Up to three quarters of the table's limit, those
    /// are the ids that were idle for [`KEPT`]. Beyond that the shorter times apply, until the
    /// table is down to two thirds.
    fn expired(&self, log_ms: u64) -> Vec<TransactionKey> {
        let idle =
            self.by_key.iter().filter(|(_, row)| !row.state.is_open()).map(|(key, row)| Idle {
                key,
                age: Duration::from_millis(log_ms.saturating_sub(row.state.since_ms.0)),
                bytes: row.bytes(key),
                is_reused: row.state.uses == Uses::Many,
                newer: None,
            });
        let mut used = self.usage.bytes();
        let limit = self.usage.limit();
        if used <= limit / 4 * 3 {
            return idle
                .filter(|id| id.age > KEPT)
                .take(SWEPT_MAX)
                .map(|id| id.key.clone())
                .collect();
        }
        let mut idle = Vec::from_iter(idle);
        rank(&mut idle);
        // Ordinary ids go early only if they are what fills the table.
        let in_series: usize = idle.iter().filter(|id| id.newer.is_some()).map(|id| id.bytes).sum();
        let kept = if used - in_series > limit / 2 { KEPT_WHEN_SHORT } else { KEPT };
        idle.retain(|id| id.age > id.newer.map_or(kept, |_| KEPT_IN_SERIES));
        idle.sort_by_key(|id| Reverse((id.newer, id.age)));
        // This frees more than necessary, so that not every sweep has to sort the table.
        let mut expired = Vec::new();
        for id in idle.into_iter().take(SWEPT_MAX) {
            if used <= limit / 3 * 2 {
                break;
            }
            used -= id.bytes;
            expired.push(id.key.clone());
        }
        expired
    }
}

/// Sets [`Idle::newer`]. Hexadecimal digits count as digits, so that UUIDs form a series, too.
fn rank(idle: &mut [Idle<'_>]) {
    let mut lengths = BTreeMap::new();
    idle.sort_by_key(|id| id.age);
    for id in idle.iter_mut().filter(|id| !id.is_reused) {
        let (client, name) = id.key;
        let series = (client, name.replace(|letter: char| letter.is_ascii_hexdigit(), ""));
        let length = lengths.entry(series).or_insert(0);
        id.newer = (*length >= NEWEST_KEPT).then_some(*length);
        *length += 1;
    }
}

impl Draft<'_> {
    pub(super) fn sweep_transactions(&mut self) {
        let table = &self.catalog().transactions;
        let late =
            table.by_key.iter().filter(|(_, row)| row.state.is_open()).filter_map(|(key, row)| {
                // The cluster was restored or recovered since, so records of it may be lost.
                if row.state.generation != self.generation {
                    return Some((key.clone(), TransactionPhase::Recovered));
                }
                let age_ms = self.log_ms.saturating_sub(row.state.since_ms.0);
                (age_ms >= row.state.timeout_ms.into())
                    .then(|| (key.clone(), TransactionPhase::TimedOut))
            });
        let late = Vec::from_iter(late.take(SWEPT_MAX));
        let expired = table.expired(self.log_ms);
        for (key, phase) in late {
            self.abort_and_fence(&key, phase);
        }
        for key in expired {
            let holder = self.catalog().transactions.by_key[&key].state.holder;
            self.change_transaction(&key, TransactionChange::Forget);
            self.forget_producer((key.0, holder.producer()));
        }
    }
}
