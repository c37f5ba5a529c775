//! A queue's state in one partition. It copies no records:
//!
//! ```text
//!  seq   1  2  3  4  5  6  7 │ 8  9  10
//!        ·  h  h  ·  w  ·  · │ new          · done   h held   w waiting
//!           └──┘     └┘      ▲ cursor       two runs, and three pending jobs
//! ```
//! A job that stays held takes one place, however far the cursor moves on.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_list, get_range, get_small_varint, put_list, put_range, put_varint};
use crate::{Holder, JobRun, JobState, PENDING_MAX};

/// The state of a queue in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueuePartition {
    pub(super) cursor: u64,
    /// They are in order and before the cursor. Equal neighbours are joined.
    pub(super) runs: Vec<JobRun>,
    pub(super) pending: u64,
}

/// The state of a partition that the queue has never looked at.
pub(super) static UNTOUCHED: QueuePartition = QueuePartition::at(1);

/// The new delivery count and state of some jobs. With `None` they are done.
pub(crate) type Update = (Range<u64>, Option<(u16, JobState)>);

/// Sets the cursor, and replaces the runs at some positions.
#[derive(Debug)]
pub(crate) struct Splice {
    pub(super) cursor: u64,
    at: Range<usize>,
    pub(super) runs: Vec<JobRun>,
}

/// Returns whether ranges are in order, and none is empty or overlaps the next.
pub(crate) fn are_ordered<'a>(ranges: impl IntoIterator<Item = &'a Range<u64>>) -> bool {
    let follows =
        |end, seqs: &Range<u64>| (end <= seqs.start && !seqs.is_empty()).then_some(seqs.end);
    ranges.into_iter().try_fold(0, follows).is_some()
}

/// Returns the parts of `seqs` that these ordered items cover.
pub(crate) fn overlaps<T>(
    seqs: Range<u64>,
    items: &[T],
    range_of: fn(&T) -> &Range<u64>,
) -> impl Iterator<Item = (Range<u64>, &T)> {
    let first = items.partition_point(|item| range_of(item).end <= seqs.start);
    items[first..].iter().map_while(move |item| {
        let own = range_of(item);
        let part = own.start.max(seqs.start)..own.end.min(seqs.end);
        (!part.is_empty()).then_some((part, item))
    })
}

/// Returns the parts of `seqs` that they leave free.
pub(crate) fn gaps<T>(
    seqs: Range<u64>,
    items: &[T],
    range_of: fn(&T) -> &Range<u64>,
) -> impl Iterator<Item = Range<u64>> {
    let (mut next, end) = (seqs.start, seqs.end..seqs.end);
    let covered = overlaps(seqs, items, range_of).map(|(part, _)| part).chain([end]);
    covered
        .map(move |part| std::mem::replace(&mut next, part.end)..part.start)
        .filter(|gap| !gap.is_empty())
}

impl QueuePartition {
    pub(super) const fn at(cursor: u64) -> Self {
        Self { cursor, runs: Vec::new(), pending: 0 }
    }

    /// Returns the first record that was never delivered. It may be trimmed.
    pub const fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Returns the pending jobs, in order.
    pub fn runs(&self) -> &[JobRun] {
        &self.runs
    }

    /// Returns their number.
    pub const fn pending(&self) -> u64 {
        self.pending
    }

    /// Returns the pending jobs among these records.
    pub(crate) fn runs_in(&self, seqs: Range<u64>) -> impl Iterator<Item = JobRun> {
        overlaps(seqs, &self.runs, |run| &run.seqs).map(|(seqs, run)| JobRun { seqs, ..*run })
    }

    /// Returns the splice that makes these ordered updates. It touches only the runs near them.
    pub(super) fn splice_for(&self, cursor: u64, updates: &[Update]) -> Splice {
        let (Some((first, _)), Some((last, _))) = (updates.first(), updates.last()) else {
            return Splice { cursor, at: 0..0, runs: Vec::new() };
        };
        let at = self.runs.partition_point(|run| run.seqs.end < first.start)
            ..self.runs.partition_point(|run| run.seqs.start <= last.end);
        let kept = self.runs[at.clone()].iter().flat_map(|run| {
            gaps(run.seqs.clone(), updates, |it| &it.0).map(|seqs| JobRun { seqs, ..*run })
        });
        let new = updates.iter().filter_map(|(seqs, job)| {
            job.map(|(deliveries, state)| JobRun { seqs: seqs.clone(), deliveries, state })
        });
        let mut runs = Vec::from_iter(kept.chain(new));
        runs.sort_unstable_by_key(|run| run.seqs.start);
        runs.dedup_by(|next, run| {
            let joins = (run.seqs.end, run.deliveries, run.state)
                == (next.seqs.start, next.deliveries, next.state);
            if joins {
                run.seqs.end = next.seqs.end;
            }
            joins
        });
        Splice { cursor, at, runs }
    }

    /// Makes a splice, and returns its inverse.
    pub(super) fn splice(&mut self, Splice { cursor, at, runs }: Splice) -> Splice {
        let (inverse, added) = (at.start..at.start + runs.len(), count(&runs));
        let runs = Vec::from_iter(self.runs.splice(at, runs));
        self.pending = self.pending + added - count(&runs);
        if self.runs.is_empty() {
            self.runs = Vec::new();
        }
        Splice { cursor: std::mem::replace(&mut self.cursor, cursor), at: inverse, runs }
    }

    /// Returns whether its invariants hold in a stream that goes on with `next_seq`.
    pub(super) fn is_sound(&self, next_seq: u64) -> bool {
        are_ordered(self.runs.iter().map(|run| &run.seqs))
            && self.runs.iter().all(|run| 0 < run.seqs.start && run.seqs.end <= self.cursor)
            && (1..=next_seq).contains(&self.cursor)
            && self.pending == count(&self.runs)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.cursor);
        put_list(out, &self.runs, |out, run| {
            put_update(out, &(run.seqs.clone(), Some((run.deliveries, run.state))));
        });
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let cursor = get_small_varint(rest)?;
        let runs = get_list(rest, |rest| {
            let (seqs, job) = get_update(rest)?;
            job.map(|(deliveries, state)| JobRun { seqs, deliveries, state })
        })?;
        Some(Self { cursor, pending: count(&runs), runs })
    }
}

fn count(runs: &[JobRun]) -> u64 {
    runs.iter().map(JobRun::count).sum()
}

/// Returns the number of the dead jobs among these.
pub(super) fn count_dead(runs: &[JobRun]) -> u64 {
    runs.iter().filter(|run| run.state.dead_since().is_some()).map(JobRun::count).sum()
}

pub(super) fn put_update(out: &mut Vec<u8>, (seqs, job): &Update) {
    put_range(out, seqs);
    let Some((deliveries, state)) = *job else { return out.put_u8(0) };
    let (tag, log_ms) = match state {
        JobState::Waiting(log_ms) => (1, log_ms),
        JobState::Held(_, log_ms) => (2, log_ms),
        JobState::Rejected(log_ms) => (3, log_ms),
        JobState::Exhausted(log_ms) => (4, log_ms),
    };
    out.put_u8(tag);
    out.put_u16_le(deliveries);
    put_varint(out, log_ms);
    state.holder().into_iter().for_each(|holder| out.put_u64_le(holder.0));
}

pub(super) fn get_update(rest: &mut &[u8]) -> Option<Update> {
    let (seqs, tag) = (get_range(rest)?, rest.try_get_u8().ok()?);
    if tag == 0 {
        return Some((seqs, None));
    }
    let (deliveries, log_ms) = (rest.try_get_u16_le().ok()?, get_small_varint(rest)?);
    let state = match tag {
        1 => JobState::Waiting(log_ms),
        2 => JobState::Held(Holder(rest.try_get_u64_le().ok()?), log_ms),
        3 => JobState::Rejected(log_ms),
        4 => JobState::Exhausted(log_ms),
        _ => return None,
    };
    (seqs.end - seqs.start <= PENDING_MAX.into()).then_some((seqs, Some((deliveries, state))))
}
