//! The state of one partition during a copy. It turns each answer of the source into a part for Tercet.

use std::ops::Range;
use std::time::SystemTime;

use tercet_client::v1;
use tercet_kafka::import::CommittedRecords;

use super::gaps::gap_until;
use super::survey::Partition;
use super::{Failure, Import};
use crate::source::Fetched;

const MISSED_TOMBSTONE: &str = "the copy has lagged for longer than the source kept tombstones (delete.retention.ms), \
                                so it may keep a deleted key. Delete the topic here, and copy it again with that \
                                setting raised on the source; or go on with --accept missed-tombstones";

/// The state of a partition that outlasts a round.
#[derive(Clone, Default)]
pub(super) struct Track {
    /// The stable end at the first survey. A copy that does not follow ends there.
    goal: u64,
    /// Whether an answer was taken. Even one without records shows that the copy is complete at that time.
    has_answer: bool,
    /// The leader and the epoch under which the last copied record was compared with the source.
    pub(super) compared: Option<(i32, i32)>,
    /// It may be newer than the stored one.
    caught_up: Option<v1::CaughtUp>,
    /// The number of offsets that the source has deleted before they were copied.
    pub(super) missed: u64,
    /// The offset after the last of them. A part that is sent again must not count twice.
    missed_end: u64,
    /// Whether its next fetch asks for no other partition, because an answer for several was too large.
    pub(super) fetches_alone: bool,
    /// Offsets at its end for which the source has no batch, if the user accepts that.
    pub(super) end_gap: Option<Range<u64>>,
    pub(super) failure: Option<Failure>,
}

pub(super) struct Cursor {
    pub(super) partition: Partition,
    pub(super) track: Track,
    /// The offset of the next fetch. The records before it are stored, or in flight.
    pub(super) offset: u64,
    /// The state on Tercet and [`Track::caught_up`], once the last part is stored.
    expected: (v1::ImportedPartition, Option<v1::CaughtUp>),
    /// The number of the last fetch that brought records. The source fills its answer in the order asked.
    pub(super) served: u64,
    /// Whether it needs a new survey.
    pub(super) is_outdated: bool,
    /// Whether the source has had time and room for its next records, and has sent nothing.
    pub(super) is_silent: bool,
}

pub(super) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis().try_into().unwrap_or(0))
}

/// Returns whether the source may have removed a tombstone that was written after this moment.
pub(super) fn is_overdue(caught_up: v1::CaughtUp) -> bool {
    now_ms().saturating_sub(caught_up.time_ms) > caught_up.tombstone_ms
}

impl Cursor {
    pub(super) fn new(track: Option<&Track>, partition: Partition) -> Self {
        let Partition { stable, own, .. } = partition;
        let mut track =
            track.cloned().unwrap_or_else(|| Track { goal: stable, ..Track::default() });
        let newest = own.caught_up.into_iter().chain(track.caught_up).max_by_key(|it| it.time_ms);
        track.caught_up = newest.map(|it| partition.topic.with_tombstones(it));
        let (offset, expected) = (own.next_offset, (own, track.caught_up));
        Self { partition, track, offset, expected, served: 0, is_outdated: false, is_silent: false }
    }

    pub(super) fn has_work(&self, follows: bool) -> bool {
        let (Partition { first, own, .. }, Track { goal, has_answer, .. }) =
            (&self.partition, &self.track);
        let lacks_trim = own.first_offset < *first.min(goal);
        self.track.failure.is_none()
            && (follows || self.offset < *goal || lacks_trim || !has_answer)
    }

    /// Returns the offset to ask the source for.
    pub(super) fn wanted(&self) -> u64 {
        self.offset.max(self.partition.first)
    }

    /// Returns whether the source should have records at the offset that is wanted.
    pub(super) fn expects_records(&self) -> bool {
        self.wanted() < self.partition.stable && self.gap_end().is_none()
    }

    /// Returns the end of the accepted gap, if that is next.
    fn gap_end(&self) -> Option<u64> {
        let gap = self.track.end_gap.as_ref()?;
        gap.contains(&self.wanted()).then_some(gap.end)
    }

    /// Stops it for good, or until the next survey. Returns a temporary failure.
    pub(super) fn fail(&mut self, failure: Failure) -> Option<Failure> {
        self.is_outdated = true;
        if failure.is_temporary {
            return Some(failure);
        }
        self.track.failure = Some(failure);
        None
    }

    /// Moves past the answer to a fetch that began at `asked_ms`. Returns the part for Tercet, if anything is new.
    /// All earlier parts are stored.
    pub(super) fn take(
        &mut self,
        fetched: Fetched,
        asked_ms: u64,
        import: &Import<'_>,
    ) -> Result<Option<v1::ImportPart>, Failure> {
        let (Partition { topic, first, own, .. }, offset, from) =
            (&self.partition, self.offset, self.wanted());
        let stable = fetched.stable_offset.cast_unsigned();
        let CommittedRecords { batches, next_offset, has_holes, obstacle } = match self.gap_end() {
            Some(end) if fetched.records.is_empty() && end <= stable => gap_until(end),
            Some(_) | None => CommittedRecords::of(fetched.records, from, stable, &fetched.aborted),
        };
        if let Some((offset, why)) = obstacle.filter(|_| next_offset == from) {
            return Err(self.partition.stops(offset, why));
        }
        if from > offset && own.caught_up.is_some() {
            self.track.missed += from.saturating_sub(offset.max(self.track.missed_end));
            self.track.missed_end = from.max(self.track.missed_end);
            let (partition, last) = (&self.partition, from - 1);
            import.note(&format!("{partition}: the source has deleted the offsets {offset} to {last} before they were copied"));
        }
        let empty = v1::ImportPart {
            stream: self.partition.stream(),
            stream_id: own.stream_id,
            offset,
            next_offset: offset,
            ..Default::default()
        };
        // Only a record that was copied can outlive its tombstone.
        let earlier = self.track.caught_up.filter(|_| offset > *first);
        if has_holes
            && earlier.is_some_and(is_overdue)
            && !import.options.accepted.missed_tombstones
        {
            let tombstone_ms = |it: Option<v1::CaughtUp>| it.map(|it| it.tombstone_ms);
            if tombstone_ms(own.caught_up) == tombstone_ms(earlier) {
                return Err(self.partition.stops(from, MISSED_TOMBSTONE));
            }
            // A lowered retention is stored first, so that raising it again does not end the stop.
            self.expected = (v1::ImportedPartition { caught_up: earlier, ..*own }, earlier);
            return Ok(Some(v1::ImportPart { caught_up: earlier, ..empty }));
        }
        let now = v1::CaughtUp { time_ms: asked_ms, tombstone_ms: topic.tombstone_ms() };
        let caught_up = earlier.filter(|_| next_offset < stable).unwrap_or(now);
        let is_due = own.caught_up.is_none_or(|stored| {
            let age_ms = caught_up.time_ms.saturating_sub(stored.time_ms);
            stored.tombstone_ms != caught_up.tombstone_ms
                || age_ms > (stored.tombstone_ms / 4).max(1000)
        });
        let after = v1::ImportedPartition {
            first_offset: fetched
                .first_offset
                .cast_unsigned()
                .min(next_offset)
                .max(own.first_offset),
            next_offset,
            caught_up: if is_due { Some(caught_up) } else { own.caught_up },
            ..*own
        };
        let part = (after != *own).then(|| v1::ImportPart {
            batches,
            next_offset,
            first_offset: if after.first_offset > own.first_offset {
                after.first_offset
            } else {
                0
            },
            caught_up: is_due.then_some(caught_up),
            ..empty
        });
        (self.offset, self.expected, self.track.has_answer) =
            (next_offset, (after, Some(caught_up)), true);
        if part.is_none() {
            self.track.caught_up = Some(caught_up);
        }
        Ok(part)
    }

    /// Takes Tercet's answer to the last part.
    pub(super) fn note_stored(&mut self, result: v1::ImportResult) {
        self.partition.own.next_offset = result.next_offset;
        if result.complete {
            (self.partition.own, self.track.caught_up) = self.expected;
        } else if !result.refusal.is_empty() {
            self.fail(self.partition.stops(result.refused_offset, result.refusal));
        }
    }

    /// Returns whether a fetch from [`Self::offset`] is still of use. It is not if another importer is ahead.
    pub(super) fn follows_on(&mut self) -> bool {
        let stored = self.partition.own.next_offset;
        std::mem::replace(&mut self.offset, stored) == stored && !self.is_outdated
    }
}
