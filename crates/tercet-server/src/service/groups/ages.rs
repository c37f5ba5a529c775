//! The age of a lag: for how long the oldest record that a consumer has not read has waited.
//!
//! It counts from the append, because a writer may give a record any time. Only a read finds that
//! record, since compaction or an abort may have removed those before it. Its time never changes,
//! so it is cached, and a consumer that is stuck costs one read, however often it is asked for.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::random_u64;
use tercet_streams::{AppendTime, Start, StreamInfo};

use crate::command::ReadSource;
use crate::security::now_ms;
use crate::service::{Cursor, Mode, NodeHandle};

/// The most reads for one answer, and how long they may take together.
const READS_MAX: usize = 2000;
const TIMEOUT: Duration = Duration::from_millis(500);
/// The times that each half of the cache holds.
const CACHED_MAX: usize = 1 << 15;

/// The place in a stream from which a consumer has not read.
#[derive(Clone, Debug)]
pub(crate) struct Unread {
    stream: ReadSource,
    seq: u64,
}

impl Unread {
    /// Returns the place of a record that is there.
    pub(crate) const fn at(stream: ReadSource, seq: u64) -> Self {
        Self { stream, seq }
    }

    /// Returns `None` if a reader at `seq` has nothing to read.
    pub(crate) fn of(stream: &StreamInfo, seq: u64) -> Option<Self> {
        let seq = seq.max(stream.first_seq);
        (seq < stream.stable_seq).then(|| Self { stream: ReadSource::of(stream), seq })
    }
}

/// A place in a stream. The first record from there on always has the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct AgeKey {
    /// The generation of the log.
    generation: Option<u64>,
    stream_id: Option<u64>,
    seq: u64,
}

/// The times that reads have found. The newer half replaces the older one when it is full.
#[derive(Default, Debug)]
pub(crate) struct AgeCache(Mutex<AgeHalves>);

#[derive(Default, Debug)]
struct AgeHalves {
    newer: BTreeMap<AgeKey, AppendTime>,
    older: BTreeMap<AgeKey, AppendTime>,
}

impl AgeCache {
    fn lock(&self) -> MutexGuard<'_, AgeHalves> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a time, and copies it to the newer half, so that those stay that are asked for.
    fn get(&self, key: AgeKey) -> Option<AppendTime> {
        let halves = self.lock();
        let appended = *halves.newer.get(&key).or_else(|| halves.older.get(&key))?;
        drop(halves);
        self.insert(key, appended);
        Some(appended)
    }

    fn insert(&self, key: AgeKey, appended: AppendTime) {
        let mut halves = self.lock();
        halves.newer.insert(key, appended);
        if halves.newer.len() >= CACHED_MAX {
            halves.older = std::mem::take(&mut halves.newer);
        }
    }
}

/// The ages for one answer.
pub(crate) struct Ages<'a> {
    node: &'a NodeHandle,
    log_ms: u64,
    reads_left: usize,
    time_left: Duration,
}

impl<'a> Ages<'a> {
    /// Measures at this log time.
    pub(crate) const fn new(node: &'a NodeHandle, log_ms: u64) -> Self {
        Self { node, log_ms, reads_left: READS_MAX, time_left: TIMEOUT }
    }

    /// Returns the age of each lag in milliseconds, if there is a record and the time to read it.
    pub(crate) async fn of(&mut self, lags: &[Option<Unread>]) -> Vec<Option<u64>> {
        let mut ages = vec![None; lags.len()];
        // The reads may not suffice for all. So each answer begins at a random lag, and later
        // answers get to the others.
        let first = usize::try_from(random_u64() % lags.len().max(1) as u64).expect("an index");
        for at in (first..lags.len()).chain(0..first) {
            let Some(unread) = &lags[at] else { continue };
            let appended = self.append_time(unread).await;
            ages[at] = appended.map(|appended| age(appended, self.log_ms, now_ms()));
        }
        ages
    }

    /// Returns when the oldest unread record was appended, from the cache if it can.
    async fn append_time(&mut self, unread: &Unread) -> Option<AppendTime> {
        let generation = self.node.present_generation();
        let key = AgeKey { generation, stream_id: unread.stream.id, seq: unread.seq };
        if let Some(appended) = self.node.ages.get(key) {
            return Some(appended);
        }
        let appended = Box::pin(self.read(unread)).await?;
        self.node.ages.insert(key, appended);
        Some(appended)
    }

    async fn read(&mut self, unread: &Unread) -> Option<AppendTime> {
        if self.reads_left == 0 || self.time_left.is_zero() {
            return None;
        }
        self.reads_left -= 1;
        let mut cursor =
            Cursor::new(self.node.clone(), unread.stream.clone(), Start::Seq(unread.seq))
                .with_pages(1, 1);
        let begun = Instant::now();
        let mode = Mode { deadline: begun + TIMEOUT, ..Mode::local() };
        // Among very many aborted records, a page may have none.
        let mut appended = None;
        while appended.is_none()
            && !cursor.is_at_end()
            && let Ok(page) = cursor.read(mode).await
        {
            appended = page.first_appended;
        }
        self.time_left = self.time_left.saturating_sub(begun.elapsed());
        appended
    }
}

/// Returns an age as people count it: by the time of day, because log time stands still while no
/// node runs. But log time never runs too fast, so it corrects a clock that is behind.
fn age(appended: AppendTime, log_ms: u64, time_of_day_ms: u64) -> u64 {
    let by_log = log_ms.saturating_sub(appended.log_ms);
    time_of_day_ms.saturating_sub(appended.time_of_day_ms).max(by_log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_counts_and_a_clock_that_is_behind_does_not() {
        let appended = AppendTime { log_ms: 1000, time_of_day_ms: 500_000 };
        assert_eq!(age(appended, 3000, 682_000), 182_000);
        assert_eq!(age(appended, 3000, 400_000), 2000);
    }
}
