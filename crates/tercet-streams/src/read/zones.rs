//! A zone map of the times of records, for streams in which one time was far ahead.
//!
//! A search by time bisects by the greatest time so far, which each batch states. After a record of
//! the year 2100 all batches state that, and once it is trimmed the search has to scan. The map
//! lets it skip the zones whose records are all too old. It is a cache in memory, which new batches
//! and scans fill.

use std::collections::BTreeMap;
use std::ops::Range;

use tercet_wal::Entry;

use crate::catalog::Catalog;
use crate::format::EntryBody;

/// The size up to which a zone grows.
const ZONE_BYTES: usize = 1 << 20;
/// A greatest time counts as wrong if it is this far ahead of the leader's clock.
const AHEAD_MS: u64 = 60_000;

/// Disjoint ranges of records, by their stream and their first record.
#[derive(Default, Debug)]
pub(crate) struct Zones(BTreeMap<(u64, u64), Zone>);

#[derive(Debug)]
struct Zone {
    next_seq: u64,
    /// No record of the zone has a later time.
    latest_ms: u64,
    bytes: usize,
}

impl Zones {
    /// Adds the batches of an applied entry whose greatest time is wrong.
    pub(crate) fn note_entry(&mut self, entry: &Entry) {
        let Some(body) = EntryBody::of(entry) else { return };
        for batch in body.batches() {
            if batch.greatest_ms.saturating_sub(batch.time_of_day_ms) > AHEAD_MS {
                self.note(
                    batch.span.stream,
                    batch.span.seqs(),
                    batch.latest_ms(),
                    batch.bytes.len(),
                );
            }
        }
    }

    /// Records that none of these records is later than `latest_ms`.
    pub(crate) fn note(&mut self, stream: u64, seqs: Range<u64>, latest_ms: u64, bytes: usize) {
        let key = (stream, seqs.start);
        // Zones must not overlap, so these records count only up to the next one.
        let after = self.0.range(key..(stream, seqs.end)).next();
        let next_seq = after.map_or(seqs.end, |((_, first), _)| *first);
        match self.0.range_mut((stream, 0)..=key).next_back().map(|(_, zone)| zone) {
            // The zone before them has their beginning already.
            Some(zone) if zone.next_seq > seqs.start => {}
            // It ends where they begin, and may still grow.
            Some(zone) if zone.next_seq == seqs.start && zone.bytes < ZONE_BYTES => {
                let latest_ms = latest_ms.max(zone.latest_ms);
                *zone = Zone { next_seq, latest_ms, bytes: zone.bytes + bytes };
            }
            Some(_) | None => {
                assert!(seqs.start < next_seq, "a zone has records: {seqs:?}");
                self.0.insert(key, Zone { next_seq, latest_ms, bytes });
            }
        }
    }

    /// Returns the first record from `seq` on whose time may be `since_ms` or later.
    pub(crate) fn skip(&self, stream: u64, mut seq: u64, since_ms: u64) -> u64 {
        while let Some((_, zone)) = self.0.range((stream, 0)..=(stream, seq)).next_back()
            && zone.next_seq > seq
            && zone.latest_ms < since_ms
        {
            seq = zone.next_seq;
        }
        seq
    }

    /// Drops the zones whose records are deleted.
    pub(crate) fn prune(&mut self, catalog: &Catalog) {
        self.0.retain(|(id, _), zone| {
            catalog.get(*id).is_some_and(|stream| zone.next_seq > catalog.seqs_of(stream).start)
        });
    }
}

#[cfg(test)]
mod tests {
    use tercet_raft::Random;

    use super::*;

    #[test]
    fn no_record_of_the_wanted_time_is_skipped() {
        let mut skipped = 0;
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut zones = Zones::default();
            let time =
                |stream: u64, seq: u64| Random::new(seed * 999 + stream * 99 + seq).below(100);
            for _ in 0..60 {
                let stream = random.below(2);
                let first = random.below(50);
                let seqs = first..first + 1 + random.below(5);
                let latest_ms = seqs.clone().map(|seq| time(stream, seq)).max().unwrap();
                zones.note(stream, seqs, latest_ms, ZONE_BYTES / 2);
                let from = random.below(50);
                let since_ms = random.below(110);
                let to = zones.skip(stream, from, since_ms);
                assert!((from..to).all(|seq| time(stream, seq) < since_ms), "seed {seed}");
                skipped += to - from;
            }
        }
        assert!(skipped > 1_000, "{skipped}");
    }
}
