//! One round of a copy. Each broker of the source has a task, which fetches from all partitions that the broker
//! leads while it sends the last answer to Tercet.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use tercet_client::v1;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::cursor::{Cursor, now_ms};
use super::gaps::has_no_records;
use super::{Event, Failure, Import, OLD_RECORDS_WAIT};
use crate::source::{self, Cause, Code, FetchLimits, Fetched};

/// The size of a fetch, and the most that are in memory together.
const FETCH_BYTES: usize = 4 << 20;
const FETCHES_MAX: usize = 6;
/// The least size of a fetch under a limit of the rate.
const FETCH_BYTES_MIN: usize = 64 << 10;
/// How long the source waits for new records.
const NEW_RECORDS_WAIT: Duration = Duration::from_millis(200);
/// How long a round goes on after a failure, so that the other partitions are not held up.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The figures of all rounds.
pub(super) struct Totals {
    pub(super) bytes: Cell<u64>,
    /// The offsets that are copied, and those that are left.
    pub(super) done: Cell<u64>,
    pub(super) left: Cell<u64>,
    /// The time at which the rate allows the next fetch.
    fetch_at: Cell<Instant>,
}

/// The state that the tasks of a round share.
pub(super) struct Round<'a> {
    import: &'a Import<'a>,
    follows: bool,
    totals: &'a Totals,
    ends_at: Cell<Instant>,
    fetches: Semaphore,
    failures: RefCell<Vec<Failure>>,
}

/// The answer to a fetch, or the parts that were made of it, each with the position of its cursor.
struct Answer<'a, T> {
    items: Vec<(usize, T)>,
    asked_ms: u64,
    /// Stands for its memory.
    permit: Option<SemaphorePermit<'a>>,
}

impl<T> Answer<'_, T> {
    const NONE: Self = Self { items: Vec::new(), asked_ms: 0, permit: None };
}

impl Totals {
    pub(super) fn new() -> Self {
        let (bytes, done, left) = Default::default();
        Self { bytes, done, left, fetch_at: Cell::new(Instant::now()) }
    }
}

impl<'a> Round<'a> {
    /// The time between two surveys, which find new topics, partitions and settings.
    pub(super) const LENGTH: Duration = Duration::from_secs(10);

    /// Returns a round after a survey with these temporary failures.
    pub(super) fn new(
        import: &'a Import<'a>,
        follows: bool,
        totals: &'a Totals,
        failures: Vec<Failure>,
    ) -> Self {
        let length = if failures.is_empty() { Self::LENGTH } else { 2 * AFTER_FAILURE };
        let (ends_at, fetches) = (Cell::new(Instant::now() + length), Semaphore::new(FETCHES_MAX));
        Self { import, follows, totals, ends_at, fetches, failures: failures.into() }
    }

    /// Copies until no work is left, or a new survey is due. Returns the failures that are not a cursor's own.
    pub(super) async fn run(self, cursors: &mut [Cursor]) -> Result<(), Failure> {
        cursors.sort_by_key(|cursor| cursor.partition.leader);
        let of_brokers = cursors.chunk_by_mut(|a, b| a.partition.leader == b.partition.leader);
        let copy =
            async |cursors| self.copy(cursors).await.unwrap_or_else(|it| self.fail(Some(it)));
        join_all(of_brokers.map(copy)).await;
        Failure::check(self.failures.into_inner())
    }

    fn fail(&self, failure: Option<Failure>) {
        self.ends_at.update(|at| at.min(Instant::now() + AFTER_FAILURE));
        self.failures.borrow_mut().extend(failure);
    }

    /// Copies the partitions of one broker.
    async fn copy(&self, cursors: &mut [Cursor]) -> Result<(), Failure> {
        let bytes_max =
            cursors[0].partition.topic.own.request_bytes_max.try_into().unwrap_or(usize::MAX);
        let (mut waiting, mut number) = (Answer::<v1::ImportPart>::NONE, 0);
        loop {
            let goes_on = Instant::now() < self.ends_at.get();
            let is_wanted = |it: &Cursor| goes_on && !it.is_outdated && it.has_work(self.follows);
            let mut wanted =
                Vec::from_iter((0..cursors.len()).filter(|at| is_wanted(&cursors[*at])));
            wanted.sort_by_key(|at| cursors[*at].served);
            if let Some(&alone) = wanted.iter().find(|at| cursors[**at].track.fetches_alone) {
                wanted = vec![alone];
            }
            if wanted.is_empty() && waiting.items.is_empty() {
                return Ok(());
            }
            let places = Vec::from_iter(waiting.items.iter().map(|(at, _)| *at));
            let send = async {
                let Answer { items, permit: _held, .. } =
                    std::mem::replace(&mut waiting, Answer::NONE);
                let parts = items.into_iter().map(|(_, part)| part).collect();
                self.import.send(parts, bytes_max, &self.totals.bytes).await
            };
            let (results, fetched) = join(send, self.fetch(cursors, &wanted)).await;
            for (at, result) in places.into_iter().zip(results?) {
                self.count(&mut cursors[at], |cursor| cursor.note_stored(result));
            }
            number += 1;
            match fetched {
                Ok(answer) => waiting = self.take(cursors, answer, number),
                Err(error) => self.single_out(cursors, &wanted, error)?,
            }
            (self.import.report)(Event::Progress(self.totals.done.get(), self.totals.left.get()));
        }
    }

    /// Looks for the partition whose batch has made an answer too large, and stops only that one. Returns any other
    /// error of a fetch.
    fn single_out(
        &self,
        cursors: &mut [Cursor],
        wanted: &[usize],
        error: source::Error,
    ) -> Result<(), Failure> {
        if !matches!(error.cause, Cause::TooLarge { .. }) {
            return Err(error.into());
        }
        if let [at] = *wanted {
            let cursor = &mut cursors[at];
            let failure = cursor.partition.of_fetch(cursor.wanted(), error);
            if cursor.follows_on() {
                self.fail(cursor.fail(failure));
            }
            return Ok(());
        }
        for &at in wanted {
            // The last part may be stored only in part, and the fetch must go on from there.
            cursors[at].follows_on();
            cursors[at].track.fetches_alone = true;
        }
        Ok(())
    }

    /// Fetches for the cursors at these positions.
    async fn fetch(
        &self,
        cursors: &[Cursor],
        wanted: &[usize],
    ) -> Result<Answer<'_, Result<Fetched, Code>>, source::Error> {
        if wanted.is_empty() {
            return Ok(Answer::NONE);
        }
        let (rate, permit) = (self.import.options.rate, self.fetches.acquire().await.ok());
        tokio::time::sleep_until(self.totals.fetch_at.get().into()).await;
        let bytes = rate.and_then(|rate| usize::try_from(rate / 8).ok());
        let bytes = bytes.map_or(FETCH_BYTES, |bytes| bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES));
        let wait = if wanted.iter().any(|at| cursors[*at].expects_records()) {
            OLD_RECORDS_WAIT
        } else if cursors[wanted[0]].track.fetches_alone {
            Duration::ZERO
        } else {
            NEW_RECORDS_WAIT
        };
        // Kafka ends a partition's share inside a batch, which is fetched again. So few large shares waste least.
        let limits = FetchLimits { bytes, partition_bytes: bytes, wait };
        let wants = Vec::from_iter(
            wanted.iter().map(|at| cursors[*at].partition.want(cursors[*at].wanted())),
        );
        let (asked_ms, begun) = (now_ms(), Instant::now());
        let answers = self.import.source.fetch(cursors[0].partition.leader, &wants, limits).await?;
        if let Some(rate) = rate {
            let bytes: usize = answers.iter().flatten().map(|it| it.records.len()).sum();
            let time = Duration::from_secs_f64(bytes as f64 / rate as f64);
            self.totals.fetch_at.update(|at| at.max(begun) + time);
        }
        Ok(Answer { items: wanted.iter().copied().zip(answers).collect(), asked_ms, permit })
    }

    /// Makes the parts of the answer to the fetch with this number.
    fn take<'b>(
        &self,
        cursors: &mut [Cursor],
        answer: Answer<'b, Result<Fetched, Code>>,
        number: u64,
    ) -> Answer<'b, v1::ImportPart> {
        let (Answer { items, asked_ms, permit }, mut parts) = (answer, Vec::new());
        // In any other answer, a partition may have found no room.
        let is_empty = items.iter().all(|(_, fetched)| has_no_records(fetched));
        for (at, fetched) in items {
            let cursor = &mut cursors[at];
            cursor.track.fetches_alone = false;
            if !cursor.follows_on() {
                continue;
            }
            if is_empty && !self.follows && cursor.expects_records() {
                cursor.is_silent = true;
                let failure = cursor.partition.silent(cursor.wanted());
                self.fail(cursor.fail(failure));
                continue;
            }
            let fetched =
                fetched.map_err(|code| Failure::of_code(&cursor.partition.to_string(), code));
            if let Ok(Fetched { stable_offset, .. }) = fetched {
                self.count(cursor, |it| {
                    it.partition.stable = it.partition.stable.max(stable_offset.cast_unsigned());
                });
            }
            match fetched.and_then(|fetched| cursor.take(fetched, asked_ms, self.import)) {
                Ok(None) => {}
                Ok(Some(part)) => {
                    cursor.served =
                        if part.offset < part.next_offset { number } else { cursor.served };
                    parts.push((at, part));
                }
                Err(failure) => self.fail(cursor.fail(failure)),
            }
        }
        Answer { items: parts, asked_ms, permit }
    }

    /// Changes a cursor, and counts what that does to its lag.
    fn count(&self, cursor: &mut Cursor, change: impl FnOnce(&mut Cursor)) {
        let before = cursor.partition.lag();
        change(cursor);
        let after = cursor.partition.lag();
        self.totals.done.update(|done| done.saturating_add(before.saturating_sub(after)));
        self.totals.left.update(|left| left.saturating_add(after).saturating_sub(before));
    }
}
