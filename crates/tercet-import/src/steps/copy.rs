//! Copies records, round after round, and decides when to wait and when to give up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use serde::Serialize;

use super::cursor::{Cursor, Track};
use super::round::{Round, Totals};
use super::survey::Survey;
use super::{Backoff, CONCURRENCY, Failure, Import};
use crate::source::Hearing;

/// A failure that lasts so long is reported, even if other partitions go on.
const NOTE_AFTER: Duration = Duration::from_secs(5);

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
    /// Further offsets, which an open transaction holds back.
    pub held_back: u64,
    /// The offsets that the source has deleted before this run could copy them.
    pub missed: u64,
    /// Whether all topics are open, so that nothing more can be copied.
    pub is_finished: bool,
    /// The reasons why partitions or topics have stopped.
    pub failures: Vec<String>,
}

/// A copy that follows draws no conclusion from an end, so it need not wait for a broker that is down.
const fn hearing_of(follows: bool) -> Hearing {
    if follows { Hearing::Prompt } else { Hearing::All }
}

impl Import<'_> {
    /// Creates the topics, and copies what the source has committed so far. If it `follows`, it goes on until the
    /// topics are opened, or all partitions have stopped.
    ///
    /// # Errors
    /// Returns the reason why it cannot begin or go on. A partition that stops alone is in the result.
    pub async fn copy(&self, follows: bool) -> Result<Copied, Failure> {
        let survey = self.first_survey(hearing_of(follows)).await?;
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
        let (mut tracks, mut backoff) = (BTreeMap::<u64, Track>::new(), Backoff::new(timeout));
        let (totals, mut healthy_at, mut was_refused) = (Totals::new(), Instant::now(), false);
        loop {
            let Survey { topics, partitions, failures } =
                match self.survey(true, hearing_of(follows)).await {
                    Ok(survey) => survey,
                    Err(failure) => {
                        backoff.wait(self, failure).await?;
                        continue;
                    }
                };
            let (mut temporary, mut lasting): (Vec<_>, Vec<_>) =
                failures.into_iter().partition(|it| it.is_temporary);
            lasting.extend(partitions.iter().filter_map(|it| it.check_final().err()));
            let running = partitions.into_iter().filter(|it| !it.topic.is_finished());
            let mut cursors =
                Vec::from_iter(running.map(|it| Cursor::new(tracks.get(&it.own.stream_id), it)));
            temporary.extend(self.compare_ends(&mut cursors).await);
            totals
                .left
                .set(cursors.iter().fold(0, |sum, it| it.partition.lag().saturating_add(sum)));
            let stopped = cursors.iter().filter_map(|it| it.track.failure.as_ref());
            let failures =
                Vec::from_iter(lasting.iter().chain(stopped).map(|it| it.message.clone()));
            if temporary.is_empty() && !cursors.iter().any(|it| it.has_work(follows)) {
                self.note_held_back(cursors.iter().map(|it| &it.partition));
                let held_back =
                    |cursor: &Cursor| cursor.partition.end.saturating_sub(cursor.partition.stable);
                return Ok(Copied {
                    held_back: cursors.iter().map(held_back).fold(0, u64::saturating_add),
                    missed: tracks.values().map(|track| track.missed).sum(),
                    topics: topics.len(),
                    partitions: topics.iter().map(|topic| topic.count).sum(),
                    bytes: totals.bytes.get(),
                    lag: totals.left.get(),
                    is_finished: failures.is_empty() && !topics.is_empty() && cursors.is_empty(),
                    failures,
                });
            }
            if follows {
                failures.iter().for_each(|failure| self.note(failure));
            }
            let done = totals.done.get();
            let mut outcome = Round::new(self, follows, &totals, temporary).run(&mut cursors).await;
            let has_moved = totals.done.get() > done;
            if let Some(Cursor { partition, offset, .. }) =
                cursors.iter().find(|it| !follows && !has_moved && it.has_work(false))
            {
                outcome = outcome.and(Err(partition.silent(*offset)));
            }
            let has_found_gaps = self.settle_end_gaps(&mut cursors).await;
            tracks.extend(cursors.into_iter().map(|it| (it.partition.own.stream_id, it.track)));
            if has_moved || has_found_gaps || outcome.is_ok() {
                backoff = Backoff::new(timeout);
            }
            match outcome {
                Ok(()) => (healthy_at, was_refused) = (Instant::now(), false),
                // Tercet also refuses records when another process has opened their topic, as the next survey shows.
                Err(failure) if !failure.is_temporary && !was_refused => was_refused = true,
                Err(failure) => {
                    if failure.is_temporary && healthy_at.elapsed() > Round::LENGTH + NOTE_AFTER {
                        self.note_retry(&failure);
                    }
                    backoff.wait(self, failure).await?;
                }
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
