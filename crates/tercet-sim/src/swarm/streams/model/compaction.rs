//! The meaning of compaction: a set of numbers whose records are gone. It knows no base and no batch.
//!
//! A leader chooses when a pass runs, where its horizon is, and how far it removes tombstones. The model checks
//! that the settings allow those numbers, and finds the survivors itself.

use std::collections::BTreeSet;
use std::rc::Rc;

use tercet_streams::{StreamRecord, TrimTo};

use super::{List, OVERHEAD, RECORD_OVERHEAD, State, Stream};

/// The settings that say which records may go, and the value that turns compaction on.
pub(crate) const POLICY: &str = "cleanup.policy";
pub(crate) const COMPACT: &str = "compact";
pub(crate) const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
pub(crate) const MIN_LAG: &str = "min.compaction.lag.ms";
/// The most that the head of a record batch and its compression add, in bytes.
const BATCH_OVERHEAD: u64 = 100;

/// The results of all passes over a stream.
#[derive(Clone, Default, Debug)]
pub(crate) struct Passes {
    /// The horizon and the log time of each.
    done: Vec<(u64, u64)>,
    removed: BTreeSet<u64>,
    pub(crate) purged_seq: u64,
    /// The most bytes that the survivors of the last one take.
    bytes_max: u64,
}

/// A pass that has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenPass {
    /// The id of its base.
    pub(crate) id: u64,
    pub(crate) term: u64,
    /// The entries with its survivors so far.
    pub(crate) entries: u64,
    /// The lowest number that the first record of the stream could have then.
    pub(crate) first: u64,
}

impl Stream {
    pub(crate) fn is_compacted(&self) -> bool {
        self.settings.get(POLICY).is_some_and(|policy| policy == COMPACT)
    }

    fn millis(&self, setting: &str) -> u64 {
        let default = if setting == MIN_LAG { 0 } else { 86_400_000 };
        self.settings.get(setting).map_or(default, |text| text.parse().expect("it is a number"))
    }

    /// Returns whether a new stream with these settings would be compacted as this one is.
    pub(super) fn has_compaction(&self, changes: &[(String, Option<String>)]) -> bool {
        let settings =
            changes.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let rules = |it: &Self| {
            it.is_compacted().then(|| [TOMBSTONE_RETENTION, MIN_LAG].map(|name| it.millis(name)))
        };
        rules(self) == rules(&Self { settings: settings.collect(), ..self.clone() })
    }

    /// Returns the number before which there may be holes.
    pub(crate) fn horizon(&self) -> u64 {
        self.passes.done.last().map_or(0, |(horizon, _)| *horizon)
    }

    /// Returns how many passes have ended. Two of them may have one horizon.
    pub(crate) fn pass_count(&self) -> usize {
        self.passes.done.len()
    }

    pub(crate) fn holds(&self, seq: u64) -> bool {
        self.counts(seq) && !self.is_aborted(seq)
    }

    /// Returns whether a number counts as a record. An aborted one does until a pass removes it.
    fn counts(&self, seq: u64) -> bool {
        !self.passes.removed.contains(&seq)
    }

    /// Returns the numbers from `first` on that count as records.
    pub(crate) fn counted(&self, first: u64) -> impl DoubleEndedIterator<Item = u64> {
        (first..self.next).filter(|seq| self.counts(*seq))
    }

    /// Returns the records from `first` to before `next` that are neither removed nor aborted.
    pub(crate) fn held<'a>(
        &'a self,
        list: &'a List,
        (first, next): (u64, u64),
    ) -> impl DoubleEndedIterator<Item = &'a StreamRecord> + Clone {
        list.between(first, next.min(self.next)).iter().filter(|record| self.holds(record.seq))
    }

    /// Returns the number after the hole in which this one is, or itself.
    pub(super) fn after_hole(&self, seq: u64) -> u64 {
        (seq..).find(|seq| self.counts(*seq)).expect("holes end")
    }

    /// Returns the bounds of the size from the record `first` on.
    pub(crate) fn bytes(&self, list: &List, first: u64) -> (u64, u64) {
        let (least, most) = list.bytes(first.max(self.horizon()), self.next);
        let of_base =
            if first < self.horizon() { (OVERHEAD.0, self.passes.bytes_max) } else { (0, 0) };
        (least + of_base.0, most + of_base.1)
    }

    /// Returns the bounds of where a trim cuts among holes. `exact` is its place without them.
    pub(super) fn cut_among_holes(&self, to: TrimTo, exact: u64) -> (u64, u64) {
        let (least, most) = match to {
            _ if exact >= self.horizon() => return (exact, exact),
            TrimTo::Before(_) => return (exact, exact),
            TrimTo::Keep(count) => {
                let gone = self.counted(1).nth_back(usize::try_from(count).expect("few"));
                (gone.map_or(1, |seq| seq + 1), gone.map_or(1, |seq| seq + 1))
            }
            // Survivors of about the same age go together.
            TrimTo::OlderThan(_) => (1, exact),
        };
        (least, self.after_hole(most.max(self.first.1)))
    }

    /// Records that a client has asked for a pass at a log time.
    pub(super) fn want_pass(&mut self, list: &List, log_ms: u64) {
        let seq = match self.millis(MIN_LAG) {
            0 => self.next,
            lag_ms => {
                // The list still lacks what the same request has appended, which is too young.
                let listed = list.batches(1, self.next).last().map_or(1, |batch| batch.next);
                let age = TrimTo::OlderThan(std::time::Duration::from_millis(lag_ms));
                self.cut(list, age, log_ms).min(listed)
            }
        };
        self.wanted_seq = self.wanted_seq.max(seq);
    }

    /// Ends a pass at a log time.
    ///
    /// # Errors
    /// Returns the rule that the numbers break.
    pub(crate) fn switch(
        &mut self,
        list: &List,
        (horizon, purged_seq): (u64, u64),
        log_ms: u64,
    ) -> Result<(), &'static str> {
        let check = |holds: bool, rule| holds.then_some(()).ok_or(rule);
        check(self.is_compacted(), "compaction is off")?;
        check(!self.is_importing() || self.wanted_seq > 0, "nobody has asked during the import")?;
        check((self.horizon()..=self.next).contains(&horizon), "the horizon is outside the tail")?;
        check(horizon <= self.stable(self.first.1), "the horizon is within an open transaction")?;
        check(horizon <= self.done_before(self.first.1), "the horizon is after an unfinished job")?;
        let newest = list.batches(self.horizon(), horizon).last();
        let is_old =
            |since_ms: u64, setting| log_ms.saturating_sub(since_ms) >= self.millis(setting);
        check(newest.is_none_or(|it| is_old(it.log_ms, MIN_LAG)), "a record is too young")?;
        check(purged_seq >= self.passes.purged_seq, "tombstones come back")?;
        if purged_seq > self.passes.purged_seq {
            check(purged_seq < self.next, "the last record goes")?;
            let first_pass = self.passes.done.iter().find(|(horizon, _)| *horizon >= purged_seq);
            let is_ripe = first_pass.is_some_and(|it| is_old(it.1, TOMBSTONE_RETENTION));
            check(is_ripe, "a tombstone goes before the end of its retention")?;
        }
        let aborted = Vec::from_iter((1..horizon).filter(|seq| self.is_aborted(*seq)));
        let (passes, mut keys) = (Rc::make_mut(&mut self.passes), BTreeSet::new());
        passes.bytes_max = OVERHEAD.1 + BATCH_OVERHEAD;
        for record in list.between(1, horizon).iter().rev() {
            let is_purged = record.value.is_none() && record.seq < purged_seq;
            if aborted.binary_search(&record.seq).is_ok()
                || record.key.as_ref().is_some_and(|key| !keys.insert(key) || is_purged)
            {
                passes.removed.insert(record.seq);
            } else {
                passes.bytes_max +=
                    record.bytes() as u64 + RECORD_OVERHEAD + OVERHEAD.1 + BATCH_OVERHEAD;
            }
        }
        passes.done.push((horizon, log_ms));
        passes.purged_seq = purged_seq;
        Ok(())
    }
}

impl State {
    /// Returns whether a pass has begun and not ended, or a client has asked for one in vain so far.
    pub(crate) fn awaits_pass(&self) -> bool {
        let is_wanted = |stream: &Stream| {
            let is_behind = stream.wanted_seq > stream.horizon().max(stream.first.1);
            stream.is_compacted() && is_behind && !stream.request_waits_for_job(stream.first.0)
        };
        self.streams.values().any(|stream| stream.open_pass.is_some() || is_wanted(stream))
    }
}
