//! A queue's state in one partition. It copies no records:
//!
//! ```text
//!  seq   1  2  3  4  5  6  7 │ 8  9  10
//!        ·  h  h  ·  w  ·  · │ new          · done   h held   w waiting
//!           └──┘     └┘      ▲ cursor       two runs, and three pending jobs
//! ```
//! A job that stays held takes one place, however far the cursor moves on.
//!
//! The jobs before the cursor that are not done are *pending*. A *run* is a range of pending jobs
//! that are alike. An entry states [`Update`]s. They become a [`Splice`], which replaces a part of
//! the list of runs and can be taken back.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_list, get_range, get_small_varint, put_list, put_range, put_varint};
use crate::{Holder, JobRun, JobState, LetterPlace, PENDING_MAX};

/// The bits that a run adds to the byte of its state, from cluster version 6 on.
const IS_SUSPECT: u8 = 1 << 4;
const HAS_LETTER: u8 = 1 << 5;

/// The state of a queue in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueuePartition {
    pub(super) cursor: u64,
    /// They are in order and before the cursor. Equal neighbours are joined.
    pub(super) runs: Vec<JobRun>,
    /// The number of the jobs in `runs`.
    pub(super) pending: u64,
}

/// The state of a partition that the queue has never looked at.
pub(super) static UNTOUCHED: QueuePartition = QueuePartition::at(1);

/// The new state of some neighbouring jobs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Update {
    Done(Range<u64>),
    Pending(JobRun),
}

/// The number of some pending jobs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct JobCounts {
    pub(super) pending: u64,
    /// The jobs that wait to be given up.
    pub(super) dead: u64,
    /// The jobs that are read from their dead letters.
    pub(super) from_letters: u64,
}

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
    let mut next = seqs.start;
    let end = seqs.end..seqs.end;
    let covered = overlaps(seqs, items, range_of).map(|(part, _)| part).chain([end]);
    covered
        .map(move |part| std::mem::replace(&mut next, part.end)..part.start)
        .filter(|gap| !gap.is_empty())
}

impl Update {
    pub(crate) const fn seqs(&self) -> &Range<u64> {
        match self {
            Self::Done(seqs) | Self::Pending(JobRun { seqs, .. }) => seqs,
        }
    }

    pub(crate) const fn run(&self) -> Option<&JobRun> {
        if let Self::Pending(run) = self { Some(run) } else { None }
    }

    /// Takes in the next update, if that continues this one. Returns whether it does.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        match (self, next) {
            (Self::Pending(run), Self::Pending(next)) => run.join(next),
            (Self::Done(seqs), Self::Done(next)) if seqs.end == next.start => {
                seqs.end = next.end;
                true
            }
            (Self::Pending(_) | Self::Done(_), _) => false,
        }
    }
}

impl JobRun {
    /// Takes in the next run, if that continues this one. Returns whether it does.
    fn join(&mut self, next: &Self) -> bool {
        let is_alike = self.letter.is_none() && self.part(next.seqs.clone()) == *next;
        let joins = is_alike && self.seqs.end == next.seqs.start;
        if joins {
            self.seqs.end = next.seqs.end;
        }
        joins
    }

    /// Returns whether it needs cluster version 6.
    pub(crate) const fn is_marked(&self) -> bool {
        self.is_suspect || self.letter.is_some()
    }
}

impl JobCounts {
    pub(super) fn of<'a>(runs: impl IntoIterator<Item = &'a JobRun>) -> Self {
        let mut counts = Self::default();
        for run in runs {
            counts.pending += run.count();
            if run.state.dead_since().is_some() {
                counts.dead += run.count();
            }
            counts.from_letters += u64::from(run.letter.is_some());
        }
        counts
    }

    pub(super) const fn replace(&mut self, removed: Self, added: Self) {
        self.pending = self.pending + added.pending - removed.pending;
        self.dead = self.dead + added.dead - removed.dead;
        self.from_letters = self.from_letters + added.from_letters - removed.from_letters;
    }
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

    /// Returns whether a job is neither new nor pending.
    pub(crate) fn is_done(&self, seq: u64) -> bool {
        seq < self.cursor && self.runs_in(seq..seq + 1).next().is_none()
    }

    /// Returns the pending jobs among these records.
    pub(crate) fn runs_in(&self, seqs: Range<u64>) -> impl Iterator<Item = JobRun> {
        overlaps(seqs, &self.runs, |run| &run.seqs).map(|(seqs, run)| run.part(seqs))
    }

    /// Returns the splice that makes these ordered updates. It touches only the runs near them.
    pub(super) fn splice_for(&self, cursor: u64, updates: &[Update]) -> Splice {
        let Some(first) = updates.first() else {
            return Splice { cursor, at: 0..0, runs: Vec::new() };
        };
        let last = updates.last().unwrap_or(first);
        // These are the runs that overlap the updates or touch them, and so may be split or joined.
        let at = self.runs.partition_point(|run| run.seqs.end < first.seqs().start)
            ..self.runs.partition_point(|run| run.seqs.start <= last.seqs().end);
        // Of those, the parts stay that no update names.
        let kept = self.runs[at.clone()].iter().flat_map(|run| {
            gaps(run.seqs.clone(), updates, Update::seqs).map(|seqs| run.part(seqs))
        });
        let new = updates.iter().filter_map(Update::run).cloned();
        let mut runs = Vec::from_iter(kept.chain(new));
        runs.sort_unstable_by_key(|run| run.seqs.start);
        runs.dedup_by(|next, run| run.join(next));
        Splice { cursor, at, runs }
    }

    /// Makes a splice, and returns its inverse.
    pub(super) fn splice(&mut self, splice: Splice) -> Splice {
        let Splice { cursor, at, runs } = splice;
        let inverse = at.start..at.start + runs.len();
        let added = count(&runs);
        let runs = Vec::from_iter(self.runs.splice(at, runs));
        self.pending = self.pending + added - count(&runs);
        // This frees the capacity of the list.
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
        put_list(out, &self.runs, put_run);
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let cursor = get_small_varint(rest)?;
        let runs = get_list(rest, |rest| get_update(rest)?.run().cloned())?;
        Some(Self { cursor, pending: count(&runs), runs })
    }
}

fn count(runs: &[JobRun]) -> u64 {
    runs.iter().map(JobRun::count).sum()
}

pub(super) fn put_update(out: &mut Vec<u8>, update: &Update) {
    match update {
        Update::Pending(run) => put_run(out, run),
        Update::Done(seqs) => {
            put_range(out, seqs);
            out.put_u8(0);
        }
    }
}

fn put_run(out: &mut Vec<u8>, run: &JobRun) {
    let (mut tag, log_ms) = match run.state {
        JobState::Waiting(log_ms) => (1, log_ms),
        JobState::Held(_, log_ms) => (2, log_ms),
        JobState::Rejected(log_ms) => (3, log_ms),
        JobState::Exhausted(log_ms) => (4, log_ms),
    };
    if run.is_suspect {
        tag |= IS_SUSPECT;
    }
    if run.letter.is_some() {
        tag |= HAS_LETTER;
    }
    put_range(out, &run.seqs);
    out.put_u8(tag);
    out.put_u16_le(run.deliveries);
    put_varint(out, log_ms);
    if let Some(holder) = run.state.holder() {
        out.put_u64_le(holder.0);
    }
    if let Some(letter) = run.letter {
        put_varint(out, letter.stream_id);
        put_varint(out, letter.seq);
    }
}

pub(super) fn get_update(rest: &mut &[u8]) -> Option<Update> {
    let seqs = get_range(rest)?;
    let tag = rest.try_get_u8().ok()?;
    if tag == 0 {
        return Some(Update::Done(seqs));
    }
    let deliveries = rest.try_get_u16_le().ok()?;
    let log_ms = get_small_varint(rest)?;
    let state = match tag & !(IS_SUSPECT | HAS_LETTER) {
        1 => JobState::Waiting(log_ms),
        2 => JobState::Held(Holder(rest.try_get_u64_le().ok()?), log_ms),
        3 => JobState::Rejected(log_ms),
        4 => JobState::Exhausted(log_ms),
        _ => return None,
    };
    let mut letter = None;
    if tag & HAS_LETTER != 0 {
        letter =
            Some(LetterPlace { stream_id: get_small_varint(rest)?, seq: get_small_varint(rest)? });
    }
    let run = JobRun { seqs, deliveries, state, is_suspect: tag & IS_SUSPECT != 0, letter };
    let count_max = if letter.is_some() { 1 } else { PENDING_MAX.into() };
    (run.count() <= count_max).then_some(Update::Pending(run))
}
