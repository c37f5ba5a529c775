//! Answers `ListOffsets`. A consumer jumps to these offsets, so they come after a read barrier.
//!
//! A request seeks one place in each partition: its beginning, its end, or a record by its time.
//! Each seek is a tiny read, and many share one pass over the log. An offset is a sequence number less 1.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_kafka::data::{FoundOffset, Seek};
use tercet_kafka::{ByPartition, Code, Refusal};
use tercet_streams::{Isolation, Name, Start};

use super::fill::READ_BYTES_MAX;
use super::{READ_TIMEOUT, refusal_of_read};
use crate::command::{Page, RANGES_MAX, Range, ReadSource};
use crate::kafka::{Client, partitions, with_values};
use crate::security::Right;
use crate::service::{Cursor, Mode, read_many};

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
        let mut together = Vec::new();
        for seek in partitions(&seeks) {
            let result = match (seek, &barrier) {
                (Ok((name, _)), _) if counts[name] > 1 => {
                    Err(Code::InvalidRequest.because("the request names this partition twice"))
                }
                (Err(refusal), _) | (_, Err(refusal)) => Err(refusal.clone()),
                (Ok((name, seek)), Ok(())) => match start_of(*seek) {
                    Some(start) => {
                        together.push((results.len(), range_at(name, start, isolation)));
                        Ok(FoundOffset::default())
                    }
                    None => self.seek_alone(name, *seek, isolation, mode).await,
                },
            };
            results.push(result);
        }
        for part in together.chunks(RANGES_MAX) {
            let (places, ranges): (Vec<usize>, Vec<Range>) = part.iter().cloned().unzip();
            for (at, found) in places.into_iter().zip(self.seek_together(&ranges, mode).await) {
                results[at] = found.map_err(refusal_of_read);
            }
        }
        with_values(seeks, results)
    }

    /// Returns the place at which each range begins.
    async fn seek_together(
        &self,
        ranges: &[Range],
        mode: Mode,
    ) -> Vec<Result<FoundOffset, ApiError>> {
        let mut found = Vec::with_capacity(ranges.len());
        // The first range of a read always gets its record, so the loop ends.
        while found.len() < ranges.len() {
            let rest = &ranges[found.len()..];
            let pages = match read_many(self.node(), rest, READ_BYTES_MAX, mode, 0).await {
                Ok((pages, _)) => pages,
                Err(error) => rest.iter().map(|_| Err(error.clone())).collect(),
            };
            for (at, (range, page)) in rest.iter().zip(pages).enumerate() {
                if at > 0 && page.as_ref().is_ok_and(|page| has_lacked_room(range, page)) {
                    break;
                }
                found.push(page.map(|page| offset_in(range, &page)));
            }
        }
        found
    }

    /// Answers a seek that is no single read.
    async fn seek_alone(
        &self,
        name: &Name,
        seek: Seek,
        isolation: Isolation,
        mode: Mode,
    ) -> Result<FoundOffset, Refusal> {
        let record_at = |start| async move {
            let source = ReadSource { name: name.clone(), id: None };
            let cursor = Cursor::new(self.node().clone(), source, start).with_isolation(isolation);
            Ok(Timed::first_of(&cursor.with_pages(1, 1).read(mode).await?))
        };
        match seek {
            Seek::GreatestTime => latest(record_at).await.map(offset_of).map_err(refusal_of_read),
            Seek::LastTiered => Ok(FoundOffset::default()),
            Seek::First | Seek::End | Seek::Since(_) | Seek::Unknown => {
                Err(Code::UnsupportedVersion.because("no such place is known"))
            }
        }
    }
}

impl Timed {
    fn first_of(page: &Page) -> Option<Self> {
        page.records.first().map(|record| Self { offset: record.seq - 1, time_ms: record.time_ms })
    }
}

/// Returns where the one read begins that answers a seek, if one is enough.
const fn start_of(seek: Seek) -> Option<Start> {
    match seek {
        Seek::First => Some(Start::First),
        Seek::End => Some(Start::Last(0)),
        Seek::Since(time_ms) => Some(Start::Since(time_ms)),
        Seek::GreatestTime | Seek::LastTiered | Seek::Unknown => None,
    }
}

fn range_at(name: &Name, start: Start, isolation: Isolation) -> Range {
    // With a limit of 0 records, a read only finds the sequence number at which it would begin.
    let limit = u64::from(matches!(start, Start::Since(_)));
    Range { isolation, ..Range::new(ReadSource { name: name.clone(), id: None }, start, limit, 1) }
}

/// Returns whether a page lacks its record only because other pages took the room.
const fn has_lacked_room(range: &Range, page: &Page) -> bool {
    range.limit > 0 && page.records.is_empty() && page.resume_seq < page.end_seq()
}

fn offset_in(range: &Range, page: &Page) -> FoundOffset {
    if range.limit == 0 {
        return FoundOffset { offset: Some(page.resume_seq - 1), time_ms: None };
    }
    offset_of(Timed::first_of(page))
}

fn offset_of(record: Option<Timed>) -> FoundOffset {
    FoundOffset {
        offset: record.map(|record| record.offset),
        time_ms: record.map(|record| record.time_ms),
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
