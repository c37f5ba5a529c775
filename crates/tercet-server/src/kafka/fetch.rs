//! Reads records, and finds offsets.
//!
//! A consumer that hears `OFFSET_OUT_OF_RANGE` jumps to the end, and skips records. So that answer, and each
//! offset that it could jump to, comes after a read barrier: even a leader acknowledges before it applies.

use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tercet_kafka::data::{Fetch, Fetched, Found, Seek};
use tercet_kafka::{Code, Refusal, Topic, Topics, encode_batch};
use tercet_replica::{Name, Start};

use super::errors::refusal_of;
use super::topic_id::TopicIds;
use super::{Client, no_such_partition, partitions, with_values};
use crate::budget::{self, Reservation};
use crate::command::{Bounds, Source};
use crate::security::Right;
use crate::service::{Cursor, Encoded, Format, Mode, Subscription};

/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for memory and the disk. Clients give up on a request after 30 s.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The most bytes of records in a response, approximately.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The most records in a response. Empty ones take memory, too.
const RECORDS_MAX: u64 = 1 << 16;

const BATCH: Format = Format {
    name: "Kafka",
    encode: |page| {
        let mut batch = Vec::new();
        encode_batch(&mut batch, &page.records);
        batch
    },
};

/// A partition of a request: its stream, its first offset, and the size of its records.
type Wanted = Result<(Name, (i64, usize)), Refusal>;
/// The stream of such a partition, with the first record to read.
type Located = Result<(Bounds, u64), Refusal>;

/// The room that is left in a response.
struct Room {
    bytes: u64,
    records: u64,
    taken: Vec<Reservation>,
    /// Whether the budget had no room for a partition. The later ones are then left out, too.
    lacks_memory: bool,
}

impl Client {
    pub(super) async fn fetch(
        &self,
        request: Fetch,
    ) -> Result<Topics<Result<Fetched, Refusal>, Topic>, Code> {
        let wait = if request.bytes_min > 0 { request.wait } else { Duration::ZERO };
        let until = Instant::now() + wait.min(WAIT_MAX);
        let (topics, from): (Vec<_>, Vec<_>) = request.from.into_iter().unzip();
        let mut streams = Vec::new();
        if matches!(topics.first(), Some(Topic::Id(_))) {
            let all = self.node().describe(self.all_streams(), false, self.deadline()).await;
            streams = all.map_err(|_| Code::FetchSessionIdNotFound)?;
        }
        let ids = TopicIds::of(self.node());
        let name = |topic: &Topic| match topic {
            Topic::Name(name) => name.clone(),
            Topic::Id(id) => (streams.iter().find(|it| Some(it.id) == ids.stream_id(*id)))
                .map_or(String::new(), |it| it.name.to_string()),
        };
        let wanted = self.streams(Right::Read, topics.iter().map(name).zip(from).collect());
        let located = self.await_records(&wanted, until).await;
        let bytes = request.bytes_max.clamp(1, RESPONSE_BYTES_MAX) as u64;
        let mut room = Room { bytes, records: RECORDS_MAX, taken: Vec::new(), lacks_memory: false };
        let (mut results, subscriptions) = (Vec::new(), self.subscribe(&wanted, &located));
        for ((wanted, located), subscription) in partitions(&wanted).zip(located).zip(subscriptions)
        {
            results.push(match (wanted, located) {
                (Ok((name, (_, bytes_max))), Ok(located)) => {
                    self.read(name, located, subscription, *bytes_max, &mut room).await
                }
                (Err(refusal), _) => Err(refusal.clone()),
                (_, Err(refusal)) => Err(refusal),
            });
        }
        Ok(topics
            .into_iter()
            .zip(with_values(wanted, results).into_iter().map(|it| it.1))
            .collect())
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

    /// Makes the client a follower of these partitions, until its next request for records.
    fn subscribe(
        &self,
        wanted: &Topics<Wanted>,
        located: &[Located],
    ) -> Vec<Option<Arc<Subscription>>> {
        let generation = self.node().present_generation();
        let subscribe = |(wanted, located): (&Wanted, &Located)| {
            let (name, id) = (wanted.as_ref().ok()?.0.clone(), located.as_ref().ok()?.0.stream_id);
            self.context.fanout.subscribe(&Source { name, id: Some(id) }, generation)
        };
        let all: Vec<_> = partitions(wanted).zip(located).map(subscribe).collect();
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&all);
        all
    }

    /// Reads a partition. While the response has room, that is one record at least.
    async fn read(
        &self,
        name: &Name,
        (bounds, mut seq): (Bounds, u64),
        subscription: Option<Arc<Subscription>>,
        bytes_max: usize,
        room: &mut Room,
    ) -> Result<Fetched, Refusal> {
        let (end, mut bytes) = (bounds.seqs.end, (bytes_max.max(1) as u64).min(room.bytes));
        let (first_offset, end_offset) = (bounds.seqs.start - 1, end - 1);
        let mut fetched = Fetched { first_offset, end_offset, records: Vec::new() };
        let source = Source { name: name.clone(), id: Some(bounds.stream_id) };
        let mut cursor = Cursor::new(self.node().clone(), source, Start::Seq(seq))
            .with_subscription(subscription, bounds);
        let mut mode = Mode { deadline: Instant::now() + READ_TIMEOUT, ..Mode::local() };
        // Shared pages may be short. With only one of them in a response, a slow consumer would fall behind.
        while seq < end && bytes > 0 && room.records > 0 && !room.lacks_memory {
            // Only the first page waits for memory: the others would hold it meanwhile.
            mode.is_ahead = !room.taken.is_empty();
            cursor = cursor.with_pages(room.records, bytes);
            match cursor.read_shared(mode, BATCH).await {
                Ok(Encoded { body, page, size, is_shared }) => {
                    room.records -= size.0;
                    room.bytes = room.bytes.saturating_sub(size.1);
                    room.taken.extend(page.taken);
                    bytes = if is_shared { bytes.saturating_sub(size.1) } else { 0 };
                    (seq, fetched.end_offset) = (page.resume_seq, end.max(page.next_seq) - 1);
                    fetched.records.push(body);
                }
                Err(error) if error == budget::no_room() => room.lacks_memory = true,
                Err(error) => return Err(refusal_of(error)),
            }
        }
        Ok(fetched)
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
            Seek::LastTiered => return Ok(Found::default()),
            Seek::GreatestTime | Seek::Unknown => {
                return Err(Code::UnsupportedVersion.because("no such place is known"));
            }
        };
        let cursor =
            Cursor::new(self.node().clone(), Source { name: name.clone(), id: None }, start);
        let page = cursor.with_pages(limit, 1).read(Mode::local()).await.map_err(refusal_of)?;
        Ok(match page.records.first() {
            Some(record) => Found { offset: Some(record.seq - 1), time_ms: Some(record.time_ms) },
            None => Found { offset: (limit == 0).then(|| page.resume_seq - 1), time_ms: None },
        })
    }
}
