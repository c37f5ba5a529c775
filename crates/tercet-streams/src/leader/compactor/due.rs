//! When a stream is due for a pass. The catalog alone says so.
//!
//! A *pass* compacts one stream. Its *base* has what earlier passes have kept, and its *tail* has
//! the records from the *horizon* on. A pass moves the horizon, but not over an open transaction,
//! over a job that a queue has not finished, or over a record that is younger than the least *lag*.
//!
//! | cause | condition |
//! | --- | --- |
//! | a request | the horizon is before the requested number, and the jobs up to it are finished |
//! | size | the tail is as large as the base, and has a megabyte or is old |
//! | time | the tail is older than the greatest lag, or tombstones have had their retention |
//!
//! By the rule for size, each new byte is copied about once.

use std::time::Duration;

use super::pass::CompactedStream;
use crate::catalog::{Catalog, Stream, Unfinished};
use crate::format::millis;
use crate::index::LookupBounds;
use crate::{Compaction, Name};

/// The cause of a pass, from the least urgent on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    Time,
    Size,
    Request,
}

/// A pass that is due.
#[derive(Debug)]
pub(super) struct DuePass<'a> {
    pub(super) subject: CompactedStream<'a>,
    pub(super) cause: Cause,
    /// The pass is needless unless it may take so many bytes of the tail.
    pub(super) bytes_min: u64,
}

/// Returns the compacted streams, in the order of the ids of their topics.
pub(super) fn compacted(catalog: &Catalog) -> impl Iterator<Item = (u64, Compaction)> {
    // Only a topic's partition 0 has settings, so no other stream costs a lookup.
    let topics = catalog.configured().filter(|(_, stream)| !stream.settings.is_empty());
    let topics = topics.filter_map(|(_, topic)| Some((&topic.name, catalog.compaction_of(topic)?)));
    topics.flat_map(|(name, settings)| {
        catalog.partitions(name).into_iter().map(move |id| (id, settings))
    })
}

/// Returns the size from which a tail is so many millionths of its stream. It solves
/// `tail / (base + tail) = dirty_ppm / 1_000_000`.
fn tail_for(base_bytes: u64, dirty_ppm: u64) -> u64 {
    let bytes = u128::from(base_bytes) * u128::from(dirty_ppm);
    bytes.div_ceil(u128::from(1_000_000 - dirty_ppm).max(1)).try_into().unwrap_or(u64::MAX)
}

/// Returns whether a stream is compacted, and has a tail that is due by its size, and no smaller
/// than its base.
pub(crate) fn has_long_tail(catalog: &Catalog, name: &Name) -> bool {
    let Some((_, stream)) = catalog.find(name.as_str()) else { return false };
    let tail = stream.extent.live_bytes();
    let base = catalog.bytes_of(stream) - tail;
    let is_due =
        |settings: Compaction| tail >= tail_for(base, settings.dirty_ppm).max(settings.tail_bytes);
    tail >= base && catalog.compaction_of(stream).is_some_and(is_due)
}

/// Returns whether a stream has such a tail, and an open transaction or a lag may keep a pass from
/// it.
pub(crate) fn is_held_back(catalog: &Catalog, name: &Name) -> bool {
    let Some((id, stream)) = catalog.find(name.as_str()) else { return false };
    let has_lag = || catalog.compaction_of(stream).is_some_and(|policy| !policy.min_lag.is_zero());
    has_long_tail(catalog, name)
        && (catalog.stable_seq(id, stream) < stream.extent.next_seq || has_lag())
}

impl<'a> CompactedStream<'a> {
    pub(super) fn of(
        catalog: &Catalog,
        id: u64,
        stream: &'a Stream,
        settings: Compaction,
        job: Option<Unfinished<'a>>,
    ) -> Self {
        Self {
            id,
            name: &stream.name,
            settings,
            first_seq: catalog.seqs_of(stream).start,
            base_bytes: catalog.bytes_of(stream) - stream.extent.live_bytes(),
            tail: stream.extent,
            stable_seq: catalog.stable_seq(id, stream),
            job,
            outcome: stream.compacted().outcome,
        }
    }

    /// Returns the bounds of the batches at which a pass must stop, at a log time.
    pub(super) fn stops(&self, log_ms: u64) -> Vec<LookupBounds> {
        let of_tail = LookupBounds {
            stream: self.id,
            seq: self.tail.cut.first_seq,
            ..LookupBounds::default()
        };
        let mut stops = Vec::new();
        if self.stable_seq < self.tail.next_seq {
            stops.push(LookupBounds { seq: self.stable_seq, ..of_tail });
        }
        if let Some(job) = self.job {
            stops.push(LookupBounds { seq: job.seq.max(of_tail.seq), ..of_tail });
        }
        if !self.settings.min_lag.is_zero() {
            let young_ms = log_ms.saturating_sub(millis(self.settings.min_lag));
            stops.push(LookupBounds { log_ms: young_ms, ..of_tail });
        }
        stops
    }

    /// Returns the pass that is due at a log time, with its most urgent cause. A client has asked
    /// for passes until the horizon reaches `wanted_seq`.
    pub(super) fn if_due(self, wanted_seq: u64, log_ms: u64) -> Option<DuePass<'a>> {
        let Compaction { min_lag, max_lag, dirty_ppm, tail_bytes, tail_age, .. } = self.settings;
        let age = Duration::from_millis(log_ms.saturating_sub(self.tail.cut.oldest_ms));
        let has_tail = self.tail.cut.first_seq < self.stable_seq && age >= min_lag;

        // An old tail need not have the least size.
        let by_size = if age >= tail_age { 1 } else { tail_bytes };
        let bytes_min = tail_for(self.base_bytes, dirty_ppm).max(by_size);
        // The bytes of the tail that a pass needs if time causes it, or `None` if time does not.
        // Tombstones whose retention is over are worth a pass even without a tail.
        let for_time = match self.ripe_tombstones(log_ms) {
            Some(_) => Some(0),
            None => (has_tail && age >= max_lag).then_some(1),
        };
        // A request waits for all jobs before its number, or each finished one would cause a pass.
        let waits_for_job = self.job.is_some_and(|job| job.seq < wanted_seq);
        if has_tail && wanted_seq > self.tail.cut.first_seq && !waits_for_job {
            Some(DuePass { subject: self, cause: Cause::Request, bytes_min: for_time.unwrap_or(1) })
        } else if has_tail && self.tail.live_bytes() >= bytes_min {
            let bytes_min = for_time.unwrap_or(bytes_min);
            Some(DuePass { subject: self, cause: Cause::Size, bytes_min })
        } else {
            Some(DuePass { subject: self, cause: Cause::Time, bytes_min: for_time? })
        }
    }
}
