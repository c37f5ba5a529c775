//! The measurements of a load, for each second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// The longest latency that is measured, in microseconds. Longer ones count as this one.
const LONGEST_US: u64 = 60_000_000;

/// Creates a histogram for latencies in microseconds, with three significant digits.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_US, 3).expect("these bounds are fine")
}

/// The measurements of a period.
#[derive(Debug)]
pub struct Samples {
    /// The latencies of requests, in microseconds.
    pub latency: Histogram<u64>,
    /// The number of records that were submitted or read.
    pub records: u64,
    /// The number of errors, by reason.
    pub errors: BTreeMap<String, u64>,
}

impl Default for Samples {
    fn default() -> Self {
        Self { latency: histogram(), records: 0, errors: BTreeMap::new() }
    }
}

impl Samples {
    pub(crate) fn add(&mut self, more: Self) {
        self.latency.add(&more.latency).expect("the bounds are the same");
        self.records += more.records;
        for (why, count) in more.errors {
            *self.errors.entry(why).or_default() += count;
        }
    }
}

/// The place where the clients of a thread record their measurements.
#[derive(Clone, Default, Debug)]
pub struct SampleSink(Arc<Mutex<Samples>>);

impl SampleSink {
    fn lock(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a request that was due at `intended`, with the number of records that it submitted
    /// or read.
    pub fn done(&self, intended: Instant, records: usize) {
        self.took(intended.elapsed(), records);
    }

    /// Records a latency and a number of records.
    pub fn took(&self, latency: Duration, records: usize) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let mut seen = self.lock();
        seen.latency.saturating_record(us.max(1));
        seen.records += records as u64;
    }

    /// Counts an error by its reason.
    pub fn failed(&self, why: &str) {
        *self.lock().errors.entry(why.to_owned()).or_default() += 1;
    }

    /// Returns the measurements since the last call.
    pub fn take(&self) -> Samples {
        std::mem::take(&mut *self.lock())
    }
}

/// The measurements of one second.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Second {
    /// The end of the second, in seconds since the measurement began.
    pub at: f64,
    /// The number of records.
    pub records: u64,
    /// Their rate: the last second of a run may be shorter.
    pub records_per_second: f64,
    /// The median latency, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The longest latency.
    pub max_us: u64,
    /// The number of failed requests.
    pub errors: u64,
}

/// The measurements of a run, without its warm-up.
#[derive(Default, Debug)]
pub struct Measured {
    /// All samples together.
    pub seen: Samples,
    /// Each second on its own.
    pub seconds: Vec<Second>,
    /// The length of the run.
    pub took: Duration,
}

impl Measured {
    /// Adds the measurements of the period that ends at `until`, counted from the start of the
    /// measurement.
    pub fn add(&mut self, seen: Samples, until: Duration) -> &Second {
        let length = until.saturating_sub(self.took).as_secs_f64();
        let second = Second {
            at: until.as_secs_f64(),
            records: seen.records,
            records_per_second: per_second(seen.records, length),
            p50_us: seen.latency.value_at_quantile(0.5),
            p99_us: seen.latency.value_at_quantile(0.99),
            max_us: seen.latency.max(),
            errors: seen.errors.values().sum(),
        };
        self.seen.add(seen);
        self.took = until;
        self.seconds.push(second);
        self.seconds.last().expect("it was just added")
    }
}

/// Returns a rate; 0 if no time has passed.
#[allow(clippy::cast_precision_loss, reason = "a rate is shown with a few digits")]
pub fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_start_counts_as_waiting() {
        let sink = SampleSink::default();
        sink.done(Instant::now() - Duration::from_millis(250), 3);
        sink.failed("NO_LEADER");
        let mut measured = Measured::default();
        let second = measured.add(sink.take(), Duration::from_secs(1)).clone();
        assert!(second.p50_us >= 250_000, "{second:?}");
        assert_eq!((second.records, second.errors), (3, 1));
        // The next call does not return the same measurements again.
        let second = measured.add(sink.take(), Duration::from_secs(2)).clone();
        assert_eq!((second.records, second.max_us), (0, 0));
        assert_eq!((measured.seen.records, measured.seen.latency.len()), (3, 1));
        assert!((second.at - 2.0).abs() < 1e-9);
    }

    #[test]
    fn hours_are_counted_as_the_longest() {
        let sink = SampleSink::default();
        sink.took(Duration::from_secs(7200), 1);
        assert!(sink.take().latency.max() >= LONGEST_US);
    }
}
