//! Answers `ListOffsets`. A consumer jumps to these offsets, so they come after a read barrier.
//!
//! A request seeks one place in each partition: its beginning, its end, or a record by its time.
//! Each seek is a tiny read. An offset is a sequence number less 1.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_kafka::data::{FoundOffset, Seek};
use tercet_kafka::{ByPartition, Code, Refusal};
use tercet_streams::{Isolation, Name, Start};

use super::{READ_TIMEOUT, refusal_of_read};
use crate::command::{Page, ReadSource};
use crate::kafka::{Client, partitions, with_values};
use crate::security::Right;
use crate::service::{Cursor, Mode};

/// The offset and the time of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Timed {
    offset: u64,
    time_ms: u64,
}

impl Client {
    pub(in crate::kafka) async fn list_offsets(
        &self,
        isolation: Isolation,
        seeks: ByPartition<Seek>,
    ) -> ByPartition<Result<FoundOffset, Refusal>> {
        let seeks = self.streams(Right::Read, seeks);
        let mut counts = BTreeMap::new();
        for (name, _) in partitions(&seeks).flatten() {
            *counts.entry(name).or_insert(0) += 1;
        }
        let mode = Mode { deadline: Instant::now() + READ_TIMEOUT, ..Mode::local() };
        let barrier = self.barrier().await.map_err(refusal_of_read);
        let mut results = Vec::new();
        for seek in partitions(&seeks) {
            results.push(match (seek, &barrier) {
                (Ok((name, _)), _) if counts[name] > 1 => {
                    Err(Code::InvalidRequest.because("the request names this partition twice"))
                }
                (Err(refusal), _) | (_, Err(refusal)) => Err(refusal.clone()),
                (Ok((name, seek)), Ok(())) => self.seek(name, *seek, isolation, mode).await,
            });
        }
        with_values(seeks, results)
    }

    async fn seek(
        &self,
        name: &Name,
        seek: Seek,
        isolation: Isolation,
        mode: Mode,
    ) -> Result<FoundOffset, Refusal> {
        // With a limit of 0 records, a read only finds the sequence number at which it would begin.
        let read = |start, limit| {
            let source = ReadSource { name: name.clone(), id: None };
            let cursor = Cursor::new(self.node().clone(), source, start).with_isolation(isolation);
            async move { cursor.with_pages(limit, 1).read(mode).await }
        };
        let record_at = |start| async move {
            let page = read(start, 1).await?;
            let first = page.records.first();
            Ok(first.map(|record| Timed { offset: record.seq - 1, time_ms: record.time_ms }))
        };
        let of_page = |page: Page| FoundOffset { offset: Some(page.resume_seq - 1), time_ms: None };
        let of_record = |record: Option<Timed>| FoundOffset {
            offset: record.map(|record| record.offset),
            time_ms: record.map(|record| record.time_ms),
        };
        let found = match seek {
            Seek::First => read(Start::First, 0).await.map(of_page),
            Seek::End => read(Start::Last(0), 0).await.map(of_page),
            Seek::Since(time_ms) => record_at(Start::Since(time_ms)).await.map(of_record),
            Seek::GreatestTime => latest(record_at).await.map(of_record),
            Seek::LastTiered => Ok(FoundOffset::default()),
            Seek::Unknown => return Err(Code::UnsupportedVersion.because("no such place is known")),
        };
        found.map_err(refusal_of_read)
    }
}

/// Finds the first record with the greatest time. The catalog's greatest time may be that of a
/// trimmed record, so this searches: in growing steps from the time of the last record, which
/// mostly is the greatest, and then by halves.
async fn latest<F: Future<Output = Result<Option<Timed>, ApiError>>>(
    record_at: impl Fn(Start) -> F,
) -> Result<Option<Timed>, ApiError> {
    let known = match record_at(Start::Last(1)).await? {
        // The last number may be that of a transaction's marker, and no record. Then any will do.
        None => record_at(Start::Since(0)).await?,
        last => last,
    };
    let Some(known) = known else { return Ok(None) };
    // A record has the time `reached`, and none has a time after `possible`.
    let mut reached = known.time_ms;
    let mut possible = u64::MAX;
    let mut step = 1_u64;
    while reached < possible {
        let probe = reached + step.min((possible - reached).div_ceil(2));
        assert!(reached < probe && probe <= possible, "each probe narrows the search");
        match record_at(Start::Since(probe)).await? {
            Some(record) => {
                reached = record.time_ms;
                step = step.saturating_mul(2);
            }
            None => possible = probe - 1,
        }
    }
    record_at(Start::Since(reached)).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tercet_raft::Random;

    use super::*;

    #[tokio::test]
    async fn the_first_record_with_the_greatest_time_is_found_in_few_steps() {
        for seed in 0..500 {
            let mut random = Random::new(seed);
            let most = 1 << random.below(64);
            let mut times: Vec<_> = (0..random.below(300)).map(|_| random.below(most)).collect();
            if seed % 2 == 0 {
                // Each probe then finds only the next record.
                times.sort_unstable();
                times.push(0);
            }
            times.extend((seed % 7 == 0).then_some([u64::MAX, 0]).into_iter().flatten());
            let records = || (0..).zip(&times).map(|(offset, &time_ms)| Timed { offset, time_ms });
            let steps = Cell::new(0);
            let record_at = |start| {
                steps.set(steps.get() + 1);
                std::future::ready(Ok(match start {
                    Start::Since(since_ms) => records().find(|record| record.time_ms >= since_ms),
                    Start::Last(_) | Start::First | Start::Seq(_) => records().last(),
                }))
            };
            let expected = records().find(|record| Some(&record.time_ms) == times.iter().max());
            assert_eq!(latest(record_at).await.unwrap(), expected, "seed {seed}");
            assert!(steps.get() <= 130, "seed {seed}");
        }
    }
}
