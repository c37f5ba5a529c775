//! Copies records. Each broker of the source has a task, which fetches from all partitions that the broker leads
//! while it sends the last answer to Tercet.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::{join, join_all};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tercet_client::v1;
use tercet_kafka::import::Committed;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::survey::{Partition, Survey};
use super::{Backoff, CONCURRENCY, Event, Failure, Import};
use crate::source::{FetchLimits, Fetched};

/// The size of a fetch, and the most that are in memory together.
const FETCH_BYTES: usize = 4 << 20;
const FETCHES_MAX: usize = 6;
/// The least size of a fetch, and of a partition's share in it.
const FETCH_BYTES_MIN: usize = 64 << 10;
/// How long the source waits for new records.
const FETCH_WAIT: Duration = Duration::from_millis(200);
/// The time between two surveys, which find new topics, partitions and settings.
const ROUND: Duration = Duration::from_secs(10);
/// How long a round goes on after a failure, so that the other partitions are not held up.
const ROUND_AFTER_FAILURE: Duration = Duration::from_millis(500);

/// The result of [`Import::copy`].
#[derive(Clone, Default, Debug, Serialize)]
pub struct Copied {
    /// The number of topics.
    pub topics: usize,
    /// The number of their partitions.
    pub partitions: usize,
    /// The bytes of the batches that this run has copied.
    pub bytes: u64,
    /// The offsets that the source had at the last survey, and that are not copied.
    pub lag: u64,
    /// Whether all topics are open, so that nothing more can be copied.
    pub is_finished: bool,
    /// The reasons why partitions or topics have stopped.
    pub failures: Vec<String>,
}

/// What outlasts a round, for one partition.
#[derive(Clone, Default)]
struct Track {
    /// The stable end at the first survey. A copy that does not follow ends there.
    goal: u64,
    /// The leader and the epoch under which the last copied record was compared with the source.
    compared: Option<(i32, i32)>,
    /// The time at which the copy began, or was last complete.
    caught_up_ms: u64,
    failure: Option<Failure>,
}

/// A partition during a round.
struct Cursor {
    partition: Partition,
    track: Track,
    /// The offset of the next fetch. The records before it are stored, or on their way.
    offset: u64,
    /// The number of the last fetch that brought records. The source fills its answer in the order asked.
    served: u64,
    /// Whether it needs a new survey.
    is_outdated: bool,
}

/// What the tasks of a round share.
struct Round<'a> {
    import: &'a Import<'a>,
    follows: bool,
    ends_at: Cell<Instant>,
    fetches: Semaphore,
    /// The time at which the rate allows the next fetch.
    fetch_at: &'a Cell<Instant>,
    /// The bytes and offsets that are copied, and the offsets that are left.
    totals: &'a Cell<(u64, u64, u64)>,
    failures: RefCell<Vec<Failure>>,
}

/// The parts of an answer, each with the position of its cursor, and the permit for their memory.
type Parts<'a> = (Vec<(usize, v1::ImportPart)>, Option<SemaphorePermit<'a>>);

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis().try_into().unwrap_or(0))
}

impl Import<'_> {
    /// Creates the topics, and copies what the source has committed so far. If it `follows`, it goes on until the
    /// topics are opened, or all partitions have stopped.
    ///
    /// # Errors
    /// Returns the reason why it cannot begin or go on. A partition that stops alone is in the result.
    pub async fn copy(&self, follows: bool) -> Result<Copied, Failure> {
        let survey = self.first_survey().await?;
        Failure::check(survey.failures)?;
        for topic in survey.topics.iter().filter(|topic| !topic.is_finished()) {
            for setting in &topic.own.refused_settings {
                self.note(&format!("{} does not get the setting {}", topic.name, setting.why));
            }
        }
        self.copy_in_rounds(follows).await
    }

    pub(super) async fn copy_in_rounds(&self, follows: bool) -> Result<Copied, Failure> {
        let timeout = (!follows).then_some(self.options.timeout);
        let (mut tracks, mut backoff) = (BTreeMap::<String, Track>::new(), Backoff::new(timeout));
        let (totals, fetch_at) = (Cell::new((0, 0, 0)), Cell::new(Instant::now()));
        let mut refused = None;
        loop {
            let Survey { topics, partitions, failures, .. } = match self.survey(true).await {
                Ok(survey) => survey,
                Err(failure) => {
                    backoff.wait(self, failure).await?;
                    continue;
                }
            };
            let (mut temporary, lasting): (Vec<_>, Vec<_>) =
                failures.into_iter().partition(|it| it.is_temporary);
            let running = partitions.into_iter().filter(|it| !it.topic.is_finished());
            let mut cursors = Vec::from_iter(running.map(|it| Cursor::new(it, &tracks)));
            temporary.extend(self.compare_ends(&mut cursors).await);
            let (bytes, done, _) = totals.get();
            let lag = cursors.iter().map(|it| it.partition.lag()).sum();
            totals.set((bytes, done, lag));
            (self.report)(Event::Progress(done, lag));
            let stopped = cursors.iter().filter_map(|it| it.track.failure.as_ref());
            let failures =
                Vec::from_iter(lasting.iter().chain(stopped).map(|it| it.message.clone()));
            if temporary.is_empty() && !cursors.iter().any(|it| it.has_work(follows)) {
                return Ok(Copied {
                    topics: topics.len(),
                    partitions: topics.iter().map(|topic| topic.count).sum(),
                    is_finished: failures.is_empty()
                        && topics.iter().all(|topic| topic.is_finished()),
                    bytes,
                    lag,
                    failures,
                });
            }
            failures.iter().for_each(|failure| self.note(failure));
            let round = Round {
                import: self,
                follows,
                ends_at: Cell::new(
                    Instant::now()
                        + if temporary.is_empty() { ROUND } else { 4 * ROUND_AFTER_FAILURE },
                ),
                fetches: Semaphore::new(FETCHES_MAX),
                fetch_at: &fetch_at,
                totals: &totals,
                failures: temporary.into(),
            };
            cursors.sort_by_key(|cursor| cursor.partition.leader);
            let of_brokers = cursors.chunk_by_mut(|a, b| a.partition.leader == b.partition.leader);
            join_all(of_brokers.map(|cursors| round.copy(cursors))).await;
            let stalled =
                cursors.iter().find(|it| !follows && it.has_work(false) && totals.get().1 == done);
            let stalled = stalled.map(|it| {
                Failure::temporary(format!(
                    "the source sends nothing for {} at offset {}",
                    it.partition, it.offset
                ))
            });
            tracks.extend(cursors.into_iter().map(|it| (it.partition.stream(), it.track)));
            let outcome =
                Failure::check(round.failures.into_inner()).and(stalled.map_or(Ok(()), Err));
            if totals.get().1 > done || outcome.is_ok() {
                backoff = Backoff::new(timeout);
            }
            // Tercet refuses records when another process has opened their topic, which only a survey shows.
            match (refused.take(), outcome) {
                (None, Err(failure)) if !failure.is_temporary => refused = Some(failure),
                (_, Err(failure)) => backoff.wait(self, failure).await?,
                (_, Ok(())) => {}
            }
        }
    }

    /// Checks that the source still has what was copied, where it has a new leader. Returns temporary failures.
    async fn compare_ends(&self, cursors: &mut [Cursor]) -> Vec<Failure> {
        let compare = async |cursor: &mut Cursor| {
            let Cursor { partition, track, .. } = cursor;
            let leader = Some((partition.leader, partition.epoch));
            let is_known = track.compared == leader && partition.own.next_offset <= partition.end;
            if !is_known && track.failure.is_none() {
                match self.compare_end(partition).await {
                    Ok(()) => track.compared = leader,
                    Err(failure) => return cursor.fail(failure),
                }
            }
            None
        };
        let all = stream::iter(cursors).map(compare).buffer_unordered(CONCURRENCY);
        all.filter_map(std::future::ready).collect().await
    }
}

impl Cursor {
    fn new(partition: Partition, tracks: &BTreeMap<String, Track>) -> Self {
        let Partition { stable, own, .. } = partition;
        let new = || Track { goal: stable, ..Track::default() };
        let mut track = tracks.get(&partition.stream()).cloned().unwrap_or_else(new);
        track.caught_up_ms = track.caught_up_ms.max(own.caught_up_ms);
        Self { partition, track, offset: own.next_offset, served: 0, is_outdated: false }
    }

    fn has_work(&self, follows: bool) -> bool {
        let Partition { first, own, .. } = self.partition;
        let lacks_trim = own.first_offset < first.min(self.track.goal);
        self.track.failure.is_none() && (follows || self.offset < self.track.goal || lacks_trim)
    }

    /// Stops it for good, or until the next survey. Returns a temporary failure.
    fn fail(&mut self, failure: Failure) -> Option<Failure> {
        self.is_outdated = true;
        if failure.is_temporary {
            return Some(failure);
        }
        self.track.failure = Some(failure);
        None
    }

    /// Returns how long the source keeps a tombstone at least, if it compacts.
    fn tombstone_ms(&self) -> Option<u64> {
        let topic = &self.partition.topic;
        topic.setting("delete.retention.ms").filter(|_| topic.is_compacted())?.parse().ok()
    }

    /// Moves past the answer to a fetch that began at `asked_ms`. Returns the part for Tercet, if anything is new.
    fn take(
        &mut self,
        fetched: Fetched,
        asked_ms: u64,
        import: &Import<'_>,
    ) -> Result<Option<v1::ImportPart>, Failure> {
        let Partition { first, own, .. } = self.partition;
        let (from, stable) = (self.offset.max(first), fetched.stable_offset.cast_unsigned());
        let Committed { batches, next_offset, has_holes, obstacle } =
            Committed::of(fetched.records, from, stable, &fetched.aborted);
        if let Some((offset, why)) = obstacle.filter(|_| next_offset == from) {
            return Err(self.partition.stops(offset, why));
        }
        if from > self.offset && own.caught_up_ms > 0 {
            import.note(&format!(
                "{}: the source has deleted the offsets {} to {} before they were copied",
                self.partition,
                self.offset,
                from - 1
            ));
        }
        // Only a record that was copied can outlive its tombstone.
        if self.track.caught_up_ms == 0 || self.offset <= first {
            self.track.caught_up_ms = asked_ms;
        }
        let is_overdue = |limit_ms| now_ms().saturating_sub(self.track.caught_up_ms) > limit_ms;
        if has_holes
            && self.offset > first
            && self.tombstone_ms().is_some_and(is_overdue)
            && !import.options.accepted.missed_tombstones
        {
            let why = "the copy has lagged for longer than delete.retention.ms, so it may miss a tombstone, and keep \
                       a deleted key. Raise that setting on the source, delete the topic here, and copy it again; \
                       or go on with --accept missed-tombstones";
            return Err(self.partition.stops(from, why));
        }
        if next_offset >= stable {
            self.track.caught_up_ms = asked_ms;
        }
        let age_ms = self.track.caught_up_ms.saturating_sub(own.caught_up_ms);
        let is_due = own.caught_up_ms == 0
            || self.tombstone_ms().is_some_and(|it| age_ms > (it / 4).max(1000));
        let first_offset = fetched.first_offset.cast_unsigned().min(next_offset);
        let part = v1::ImportPart {
            stream: self.partition.stream(),
            stream_id: own.stream_id,
            offset: std::mem::replace(&mut self.offset, next_offset),
            batches,
            next_offset,
            first_offset: if first_offset > own.first_offset { first_offset } else { 0 },
            caught_up_ms: is_due.then_some(self.track.caught_up_ms),
        };
        Ok((part.offset < next_offset || part.first_offset > 0 || is_due).then_some(part))
    }
}

impl Round<'_> {
    fn fail(&self, failure: Option<Failure>) {
        self.ends_at.set(self.ends_at.get().min(Instant::now() + ROUND_AFTER_FAILURE));
        self.failures.borrow_mut().extend(failure);
    }

    /// Copies the partitions of one broker until the round ends.
    async fn copy(&self, cursors: &mut [Cursor]) {
        let bytes_max =
            usize::try_from(cursors[0].partition.topic.own.request_bytes_max).unwrap_or(usize::MAX);
        let mut waiting = Parts::default();
        for number in 1.. {
            let goes_on = Instant::now() < self.ends_at.get();
            let is_wanted = |at: &usize| {
                goes_on && !cursors[*at].is_outdated && cursors[*at].has_work(self.follows)
            };
            let mut wanted = Vec::from_iter((0..cursors.len()).filter(is_wanted));
            wanted.sort_by_key(|at| cursors[*at].served);
            if wanted.is_empty() && waiting.0.is_empty() {
                return;
            }
            let (parts, permit) = std::mem::take(&mut waiting);
            let sent =
                Vec::from_iter(parts.iter().map(|(at, it)| {
                    (*at, it.batches.len() as u64, it.first_offset, it.caught_up_ms)
                }));
            let send = async {
                let _held = permit;
                self.import.send(parts.into_iter().map(|(_, part)| part).collect(), bytes_max).await
            };
            let (results, answer) = join(send, self.fetch(cursors, &wanted)).await;
            let results = match results {
                Ok(results) => results,
                Err(failure) => return self.fail(Some(failure)),
            };
            for ((at, bytes, first_offset, caught_up_ms), result) in sent.into_iter().zip(results) {
                let cursor = &mut cursors[at];
                self.count(cursor, &result, bytes);
                let own = &mut cursor.partition.own;
                if result.complete {
                    own.first_offset = own.first_offset.max(first_offset);
                    own.caught_up_ms = caught_up_ms.unwrap_or(own.caught_up_ms);
                } else if !result.refusal.is_empty() {
                    self.fail(
                        cursor.fail(cursor.partition.stops(result.refused_offset, result.refusal)),
                    );
                }
            }
            let (answers, asked_ms, permit) = match answer {
                Ok(answer) => answer,
                Err(failure) => return self.fail(Some(failure)),
            };
            waiting.1 = permit;
            for (at, answer) in wanted.into_iter().zip(answers) {
                let cursor = &mut cursors[at];
                // Another importer is ahead, or the partition has stopped.
                if std::mem::replace(&mut cursor.offset, cursor.partition.own.next_offset)
                    != cursor.offset
                    || cursor.is_outdated
                {
                    continue;
                }
                let answer =
                    answer.map_err(|code| Failure::of_code(&cursor.partition.to_string(), code));
                match answer.and_then(|fetched| self.take(cursor, fetched, asked_ms)) {
                    Ok(None) => {}
                    Ok(Some(part)) => {
                        cursor.served =
                            if part.offset < part.next_offset { number } else { cursor.served };
                        waiting.0.push((at, part));
                    }
                    Err(failure) => self.fail(cursor.fail(failure)),
                }
            }
        }
    }

    /// Fetches for the cursors at these positions. Returns the answers, and the time at which they were asked for.
    async fn fetch(
        &self,
        cursors: &[Cursor],
        wanted: &[usize],
    ) -> Result<
        (Vec<Result<Fetched, crate::source::Code>>, u64, Option<SemaphorePermit<'_>>),
        Failure,
    > {
        if wanted.is_empty() {
            return Ok((Vec::new(), 0, None));
        }
        let rate = self.import.options.rate;
        let permit = self.fetches.acquire().await.ok();
        tokio::time::sleep_until(self.fetch_at.get().into()).await;
        let bytes = rate.and_then(|rate| usize::try_from(rate / 8).ok());
        let bytes = bytes.map_or(FETCH_BYTES, |bytes| bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES));
        // The source cuts each partition's share inside a batch, and those bytes are fetched again.
        let partition_bytes = (bytes / wanted.len()).max(bytes / 2);
        let want = |at: &usize| {
            cursors[*at].partition.want(cursors[*at].offset.max(cursors[*at].partition.first))
        };
        let (wants, asked_ms) = (Vec::from_iter(wanted.iter().map(want)), now_ms());
        let (limits, begun) =
            (FetchLimits { bytes, partition_bytes, wait: FETCH_WAIT }, Instant::now());
        let answers = self.import.source.fetch(cursors[0].partition.leader, &wants, limits).await?;
        if let Some(rate) = rate {
            let bytes: usize = answers.iter().flatten().map(|it| it.records.len()).sum();
            self.fetch_at.set(
                self.fetch_at.get().max(begun)
                    + Duration::from_secs_f64(bytes as f64 / rate as f64),
            );
        }
        Ok((answers, asked_ms, permit))
    }

    fn take(
        &self,
        cursor: &mut Cursor,
        fetched: Fetched,
        asked_ms: u64,
    ) -> Result<Option<v1::ImportPart>, Failure> {
        let (before, partition) = (cursor.partition.lag(), &mut cursor.partition);
        partition.stable = partition.stable.max(fetched.stable_offset.cast_unsigned());
        self.totals.update(|(bytes, done, lag)| {
            (bytes, done, lag.saturating_add(partition.lag() - before))
        });
        cursor.take(fetched, asked_ms, self.import)
    }

    /// Notes where a stream ends after a part with so many bytes.
    fn count(&self, cursor: &mut Cursor, result: &v1::ImportResult, part_bytes: u64) {
        let (partition, (bytes, done, lag)) = (&mut cursor.partition, self.totals.get());
        let before = partition.lag();
        partition.own.next_offset = result.next_offset;
        let moved = before.saturating_sub(partition.lag());
        let bytes = bytes + if result.complete { part_bytes } else { 0 };
        self.totals.set((bytes, done + moved, lag.saturating_sub(moved)));
        (self.import.report)(Event::Progress(done + moved, lag.saturating_sub(moved)));
    }
}
