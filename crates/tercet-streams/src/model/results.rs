//! The results that take more than one number. The entry of a request stores its answer as a bare
//! list of numbers, and peers forward that list. Only this file knows what each place in it means.

use std::time::Duration;

use super::{Acquired, Name, ProducerEpoch};
use crate::format::millis;

/// The result of a request whose one operation appends records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The sequence number of the first record.
    pub first_seq: u64,
    /// The leader's time in milliseconds since 1970, if it has replaced the times of a Kafka client.
    pub append_time_ms: Option<u64>,
}

impl Appended {
    pub(crate) fn to_results(self) -> impl Iterator<Item = u64> {
        [self.first_seq].into_iter().chain(self.append_time_ms)
    }

    /// Decodes the results of such a request.
    pub fn from_results(results: &[u64]) -> Option<Self> {
        Some(Self { first_seq: *results.first()?, append_time_ms: results.get(1).copied() })
    }
}

/// The result of one operation of an atomic request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placed {
    /// The number that its [`Action`](super::Action) describes.
    pub number: u64,
    /// The partition that the number is of, if the leader had to choose partitions for the request.
    pub partition: Option<u32>,
}

impl Placed {
    /// Decodes the results of a request with so many operations: a number for each, and then perhaps a
    /// partition for each.
    pub fn from_results(results: &[u64], operations: usize) -> Option<Vec<Self>> {
        let (numbers, partitions) = results.split_at_checked(operations)?;
        if !partitions.is_empty() && partitions.len() != operations {
            return None;
        }
        let placed = |(at, number): (usize, &u64)| {
            let partition = partitions.get(at).and_then(|number| u32::try_from(*number).ok());
            Self { number: *number, partition }
        };
        Some(numbers.iter().enumerate().map(placed).collect())
    }

    /// Returns the stream that the result is of, given the one that the operation names.
    pub fn stream(self, named: Name) -> Name {
        self.partition.and_then(|number| named.partition(number)).unwrap_or(named)
    }
}

impl ProducerEpoch {
    pub(crate) fn to_results(self) -> [u64; 2] {
        [self.producer(), self.epoch().into()]
    }

    /// Decodes the results of a [`TransactionStep::Init`](super::TransactionStep::Init).
    pub fn from_results(results: &[u64]) -> Option<Self> {
        let [producer, epoch] = *results else { return None };
        Some(Self::new(producer, epoch.try_into().ok()?))
    }
}

impl Acquired {
    pub(crate) fn to_results(&self) -> impl Iterator<Item = u64> {
        let jobs =
            self.jobs.iter().flat_map(|(seqs, count)| [seqs.start, seqs.end, (*count).into()]);
        [self.cursor, millis(self.lease)].into_iter().chain(jobs)
    }

    /// Decodes the results of a request whose one operation is an acquisition.
    pub fn from_results(results: &[u64]) -> Option<Self> {
        let ([cursor, lease_ms], jobs) = results.split_first_chunk()?;
        let (jobs, []) = jobs.as_chunks() else { return None };
        let job = |&[start, end, count]: &[u64; 3]| Some((start..end, count.try_into().ok()?));
        let jobs = jobs.iter().map(job).collect::<Option<_>>()?;
        Some(Self { cursor: *cursor, lease: Duration::from_millis(*lease_ms), jobs })
    }
}
