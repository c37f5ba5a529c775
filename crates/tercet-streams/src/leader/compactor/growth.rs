//! Keeps a pass from pushing records over their stream's size limit.
//!
//! A *pass* of compaction writes the records that it keeps to an internal stream, the *base*. There
//! they can take more than before: their framing differs, and a producer may have a better encoder.
//! A limit keeps the end of a stream, so a base stores by how much its end has grown at most, and
//! may exceed the limit by that much:
//!
//! ```text
//!  batches    1..11   11..21   21..31
//!  before       100      100      100
//!  after        130       90      120
//!  growth        40       20       20      stored as "11:40 31:20"
//! ```
//! From the three batches on, the base has grown by 40, 10 and 20. The row *growth* has the
//! greatest of these from each batch on, because later trims shorten the base. Equal numbers are
//! one *step*.

use crate::catalog::Catalog;
use crate::format::Change;

/// The setting of a base.
const SETTING: &str = "growth";
/// The most steps that a base stores. Merged steps only keep more records.
const STEPS_MAX: usize = 8;

/// A number of bytes that holds while a stream begins before `end_seq`.
#[derive(Clone, Copy, Debug)]
struct GrowthStep {
    end_seq: u64,
    bytes: u64,
}

/// The bytes that passes have added to a base, from each of its batches to its end.
#[derive(Default, Debug)]
pub(super) struct Growth(Vec<GrowthStep>);

impl Growth {
    pub(super) fn of(catalog: &Catalog, base: u64) -> Self {
        let text = catalog.get(base).and_then(|base| base.settings.get(SETTING));
        let steps = text.into_iter().flat_map(|text| text.split(' ')).filter_map(|step| {
            let (end_seq, bytes) = step.split_once(':')?;
            Some(GrowthStep { end_seq: end_seq.parse().ok()?, bytes: bytes.parse().ok()? })
        });
        Self(steps.collect())
    }

    /// Returns the greatest growth of any end of the base that begins at `seq` or later.
    pub(super) fn bytes_from(&self, seq: u64) -> u64 {
        self.0.iter().find(|step| seq < step.end_seq).map_or(0, |step| step.bytes)
    }

    /// Returns the change that stores it in a new base, unless nothing has grown.
    pub(super) fn to_change(&self) -> Option<Change> {
        let steps =
            Vec::from_iter(self.0.iter().map(|step| format!("{}:{}", step.end_seq, step.bytes)));
        if steps.is_empty() {
            return None;
        }
        Some(Change::Settings([(SETTING.to_owned(), steps.join(" "))].into()))
    }
}

/// Finds the growth of a base while it is written.
#[derive(Default, Debug)]
pub(super) struct GrowthMeter {
    /// The size of the base so far.
    written: u64,
    /// For some batches, the size that the base would get if nothing grew or shrank from there on.
    /// The final size less that is the growth from there on. The sizes rise along the list.
    forecasts: Vec<GrowthStep>,
}

impl GrowthMeter {
    /// Adds a batch of `bytes`. Before any growth, its sources and all later ones had
    /// `source_bytes`.
    pub(super) fn add(&mut self, end_seq: u64, bytes: u64, source_bytes: u64) {
        let steps = &mut self.forecasts;
        let forecast = self.written + source_bytes;
        self.written += bytes;
        // An earlier batch with a forecast that is no lower has grown no more than this one.
        steps.retain(|step| step.bytes < forecast);
        steps.push(GrowthStep { end_seq, bytes: forecast });
        if steps.len() > STEPS_MAX {
            // Merges the two steps whose union loses the least precision.
            let height = |at: &usize| steps[at + 2].bytes - steps[*at].bytes;
            let lowest = (0..steps.len() - 2).min_by_key(height).expect("there are three steps");
            steps[lowest].end_seq = steps.remove(lowest + 1).end_seq;
        }
    }

    pub(super) fn growth(&self) -> Growth {
        let exceeded = self.forecasts.iter().filter(|step| step.bytes < self.written);
        Growth(
            exceeded.map(|step| GrowthStep { bytes: self.written - step.bytes, ..*step }).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use tercet_raft::Random;

    use super::*;

    /// Each pass has new batches, of which some grow and some shrink, and the oldest ones are
    /// trimmed.
    #[test]
    fn the_growth_covers_each_end_and_does_not_pile_up_over_passes() {
        for seed in 0..20 {
            let mut random = Random::new(seed);
            let mut growth = Growth::default();
            // The number of each batch, its size as it was sent, and its size now.
            let mut batches = Vec::<(u64, u64, u64)>::new();
            for first in (1..2_000).step_by(10) {
                batches.retain(|(seq, ..)| seq + 90 >= first);
                batches.extend((first..first + 10).map(|seq| (seq, 100, 100)));
                let mut meter = GrowthMeter::default();
                let mut left = batches.iter().map(|(_, _, size)| size).sum::<u64>();
                for (seq, _, size) in &mut batches {
                    let source_bytes = left.saturating_sub(growth.bytes_from(*seq));
                    left -= *size;
                    if *seq >= first {
                        *size = 80 + random.below(60);
                    }
                    meter.add(*seq + 1, *size, source_bytes);
                }
                growth = meter.growth();
                let mut sent = 0;
                let mut stored = 0;
                for (seq, before, after) in batches.iter().rev() {
                    sent += before;
                    stored += after;
                    assert!(
                        stored <= sent + growth.bytes_from(*seq),
                        "seed {seed}, from {seq}: {growth:?}"
                    );
                }
                assert!(sent + growth.bytes_from(0) < stored + 1_000, "seed {seed}: {growth:?}");
            }
        }
    }
}
