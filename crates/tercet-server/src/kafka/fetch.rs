//! Reads records, and finds offsets.
//!
//! A consumer that hears `OFFSET_OUT_OF_RANGE` jumps to the end, and skips records. So that answer, and each
//! offset that it could jump to, comes after a read barrier: even a leader acknowledges before it applies.

use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tercet_kafka::data::{Fetch, Fetched, Found, Seek};
use tercet_kafka::{Code, Refusal, Topics};
use tercet_replica::{Name, Start};

use super::errors::refusal_of;
use super::{Client, no_such_partition, partitions, with_values};
use crate::budget::{self, Reservation};
use crate::command::read::{Bounds, Range, Source};
use crate::security::Right;

/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for memory and the disk. Clients give up on a request after 30 s.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The most bytes of records in a response, approximately.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The most records in a response. Empty ones take memory, too.
const RECORDS_MAX: usize = 1 << 16;

/// A partition of a request: its stream, its first offset, and the size of its records.
type Wanted = Result<(Name, (i64, usize)), Refusal>;
/// The stream of such a partition, with the first record to read.
type Located = Result<(Bounds, u64), Refusal>;

/// The room that is left in a response.
struct Room {
    bytes: usize,
    records: usize,
    taken: Vec<Reservation>,
    /// Whether the budget had no room for a partition. The later ones are then left out, too.
    lacks_memory: bool,
}

impl Client {
    pub(super) async fn fetch(&self, request: Fetch) -> Topics<Result<Fetched, Refusal>> {
        let until = Instant::now() + request.wait.min(WAIT_MAX);
        let wanted = self.streams(Right::Read, request.from);
        let located = self.await_records(&wanted, until).await;
        let bytes = request.bytes_max.clamp(1, RESPONSE_BYTES_MAX);
        let mut room = Room { bytes, records: RECORDS_MAX, taken: Vec::new(), lacks_memory: false };
        let mut results = Vec::new();
        for (wanted, located) in partitions(&wanted).zip(located) {
            results.push(match (wanted, located) {
                (Ok((name, (_, bytes_max))), Ok(located)) => {
                    self.read(name, located, *bytes_max, &mut room).await
                }
                (Err(refusal), _) => Err(refusal.clone()),
                (_, Err(refusal)) => Err(refusal),
            });
        }
        with_values(wanted, results)
    }

    /// Waits until a partition has records or an error, at most until `until`.
    async fn await_records(&self, wanted: &Topics<Wanted>, until: Instant) -> Vec<Located> {
        let mut is_current = false;
        loop {
            let mut located = match self.locate(wanted).await {
                Ok(located) => located,
                Err(refusal) => return partitions(wanted).map(|_| Err(refusal.clone())).collect(),
            };
            if located.iter().any(Result::is_err) {
                if std::mem::replace(&mut is_current, true) {
                    return located;
                }
                if let Err(refusal) = self.barrier().await.map_err(refusal_of) {
                    return located.into_iter().map(|it| it.map_err(|_| refusal.clone())).collect();
                }
                continue;
            }
            if located.is_empty()
                || located.iter().flatten().any(|(bounds, seq)| *seq < bounds.seqs.end)
            {
                return located;
            }
            let changes =
                located.iter_mut().flatten().map(|(bounds, _)| Box::pin(bounds.changes.changed()));
            if tokio::time::timeout_at(until.into(), select_all(changes)).await.is_err() {
                return located;
            }
        }
    }

    async fn locate(&self, wanted: &Topics<Wanted>) -> Result<Vec<Located>, Refusal> {
        // A node that is cut off would let its consumers wait for ever.
        if self.node().progress.borrow().leader != Some(self.node().id()) {
            return Err(Code::NotLeaderOrFollower.because("this node does not lead"));
        }
        let streams = partitions(wanted).flatten().map(|(name, _)| name.clone()).collect();
        let found = self.node().bounds(streams, self.deadline()).await;
        let mut found = found.map_err(refusal_of)?.into_iter();
        let locate = |wanted: &Wanted| {
            let (_, (offset, _)) = wanted.as_ref().map_err(Refusal::clone)?;
            let bounds = found.next().flatten().ok_or_else(no_such_partition)?;
            let seq = u64::try_from(*offset).map_or(0, |offset| offset + 1);
            if !(bounds.seqs.start..=bounds.seqs.end).contains(&seq) {
                return Err(
                    Code::OffsetOutOfRange.because("the partition does not have this offset")
                );
            }
            Ok((bounds, seq))
        };
        Ok(partitions(wanted).map(locate).collect())
    }

    /// Reads a partition. While the response has room, that is one record at least.
    async fn read(
        &self,
        name: &Name,
        (bounds, seq): (Bounds, u64),
        bytes_max: usize,
        room: &mut Room,
    ) -> Result<Fetched, Refusal> {
        let (first_offset, end_offset) = (bounds.seqs.start - 1, bounds.seqs.end - 1);
        let nothing = Fetched { first_offset, end_offset, records: Vec::new() };
        if seq == bounds.seqs.end || room.bytes == 0 || room.records == 0 || room.lacks_memory {
            return Ok(nothing);
        }
        let range = Range {
            source: Source { name: name.clone(), id: Some(bounds.stream_id) },
            start: Start::Seq(seq),
            limit: room.records as u64,
            bytes_max: bytes_max.clamp(1, room.bytes) as u64,
        };
        // Only the first page waits for memory: the others would hold it meanwhile.
        let node = if room.taken.is_empty() { self.node() } else { &self.node().ahead() };
        let page = match node.read_page(range, false, 0, Instant::now() + READ_TIMEOUT).await {
            Ok(page) => page,
            Err(error) if error == budget::no_room() => {
                room.lacks_memory = true;
                return Ok(nothing);
            }
            Err(error) => return Err(refusal_of(error)),
        };
        room.bytes =
            room.bytes.saturating_sub(page.records.iter().map(|record| record.bytes()).sum());
        room.records -= page.records.len();
        room.taken.extend(page.taken);
        Ok(Fetched {
            first_offset: page.first_seq - 1,
            end_offset: page.next_seq - 1,
            records: page.records,
        })
    }

    pub(super) async fn list_offsets(&self, seeks: Topics<Seek>) -> Topics<Result<Found, Refusal>> {
        let seeks = self.streams(Right::Read, seeks);
        let (barrier, mut results) = (self.barrier().await.map_err(refusal_of), Vec::new());
        for seek in partitions(&seeks) {
            results.push(match (seek, &barrier) {
                (Ok((name, seek)), Ok(())) => self.seek(name, *seek).await,
                (Err(refusal), _) | (_, Err(refusal)) => Err(refusal.clone()),
            });
        }
        with_values(seeks, results)
    }

    async fn seek(&self, name: &Name, seek: Seek) -> Result<Found, Refusal> {
        let (start, limit) = match seek {
            Seek::First => (Start::First, 0),
            Seek::End => (Start::Last(0), 0),
            Seek::Since(time_ms) => (Start::Since(time_ms), 1),
            Seek::Unknown => return Err(Code::UnsupportedVersion.because("no such place is known")),
        };
        let range =
            Range { source: Source { name: name.clone(), id: None }, start, limit, bytes_max: 1 };
        let page = self.node().read_local(range).await.map_err(refusal_of)?;
        Ok(match page.records.first() {
            Some(record) => Found { offset: Some(record.seq - 1), time_ms: Some(record.time_ms) },
            None => Found { offset: (limit == 0).then(|| page.resume_seq - 1), time_ms: None },
        })
    }
}
