//! Finds where a limit of records cuts a stream with holes. Aborts and imports take numbers that
//! have no records, so only a read can count:
//!
//! ```text
//!  seq    1  2  3  4  5  6  7       a limit of 3, and x is aborted
//!         a  b  c  x  x  x  d       the last three begin at 2, and not at 5
//! ```
//! Later records only move that place on, so an old count is still safe. One count runs at a time,
//! and a rest follows.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_wal::DiskFile;

use crate::catalog::{Catalog, Stream};
use crate::{FoundRecords, PendingRecords, ReadError, Reading, Start};

/// The rest after a count is so many times its duration.
const REST_TIMES: u32 = 10;

/// A count looks for the last `limit` committed records of a stream, before `stable_seq`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CountQuestion {
    id: u64,
    limit: u64,
    stable_seq: u64,
}

#[derive(Clone, Copy, Debug)]
struct CountAnswer {
    question: CountQuestion,
    /// The first record to keep.
    first_seq: u64,
}

/// A count in progress.
#[derive(Debug)]
pub(crate) struct CountJob<F> {
    question: CountQuestion,
    begun_at: Duration,
    step: CountStep<F>,
}

#[derive(Debug)]
enum CountStep<F> {
    /// The owner of the streams looks for the next records of the read.
    Find(Box<Reading>),
    /// A job reads them from the disk.
    Read(PendingRecords<F>),
    /// The step was taken out, and is being carried out.
    Gone,
}

impl<F: DiskFile> CountJob<F> {
    pub(crate) fn run(&mut self) {
        if let CountStep::Read(pending) = std::mem::replace(&mut self.step, CountStep::Gone) {
            self.step = CountStep::Find(Box::new(pending.read()));
        }
    }
}

#[derive(Debug)]
pub(crate) struct RecordCounts<F> {
    /// The last count of each stream.
    answers: BTreeMap<u64, CountAnswer>,
    /// The counts that are due. The streams take turns.
    due: BTreeMap<u64, CountQuestion>,
    /// The stream that had the last turn.
    last_id: u64,
    /// The count is here between two of its jobs.
    paused: Option<Box<CountJob<F>>>,
    rests_until: Duration,
}

impl<F: DiskFile> RecordCounts<F> {
    pub(crate) const fn new() -> Self {
        Self {
            answers: BTreeMap::new(),
            due: BTreeMap::new(),
            last_id: 0,
            paused: None,
            rests_until: Duration::ZERO,
        }
    }

    /// Returns how many of a stream's last numbers must stay, so that it keeps `limit` committed
    /// records.
    pub(crate) fn numbers_for(
        &mut self,
        catalog: &Catalog,
        id: u64,
        stream: &Stream,
        limit: u64,
    ) -> u64 {
        // An open transaction may still be aborted, so its records do not count yet.
        let stable_seq = catalog.stable_seq(id, stream);
        // Without holes the records to keep would begin here. Holes only move that place back.
        let highest_seq = stable_seq.saturating_sub(limit);
        let next_seq = stream.extent.next_seq;
        let has_no_later_holes = stream.holes_seq() <= highest_seq;
        if has_no_later_holes || highest_seq <= catalog.seqs_of(stream).start {
            self.answers.remove(&id);
            return next_seq - highest_seq;
        }
        let question = CountQuestion { id, limit, stable_seq };
        let answer = self.answers.get(&id).filter(|answer| answer.question.limit == limit);
        if answer.is_none_or(|answer| answer.question != question) {
            self.due.insert(id, question);
        }
        // Until there is a count, all numbers stay.
        next_seq.saturating_sub(answer.map_or(0, |answer| answer.first_seq))
    }

    /// Forgets the streams that are deleted.
    pub(crate) fn prune(&mut self, catalog: &Catalog) {
        self.answers.retain(|id, _| catalog.get(*id).is_some());
    }

    /// Goes on with the present count or the next one. Returns it if it needs the disk.
    pub(crate) fn take_job(
        &mut self,
        now: Duration,
        catalog: &Catalog,
        find: impl FnOnce(Reading) -> Result<FoundRecords<F>, ReadError>,
    ) -> Option<Box<CountJob<F>>> {
        let mut job = self.paused.take().or_else(|| self.begin(now, catalog))?;
        let CountStep::Find(reading) = std::mem::replace(&mut job.step, CountStep::Gone) else {
            return None;
        };
        match find(*reading) {
            Ok(FoundRecords::OnDisk(pending)) => {
                job.step = CountStep::Read(pending);
                return Some(job);
            }
            Ok(FoundRecords::All(page)) => {
                let answer = CountAnswer { question: job.question, first_seq: page.resume_seq };
                self.answers.insert(job.question.id, answer);
                self.due.remove(&job.question.id);
            }
            // Nothing is deleted without a count, and the next round asks again.
            Err(_) => {}
        }
        self.rests_until = now + now.saturating_sub(job.begun_at) * REST_TIMES;
        None
    }

    pub(crate) fn end_job(&mut self, job: Box<CountJob<F>>) {
        self.paused = Some(job);
    }

    fn begin(&mut self, now: Duration, catalog: &Catalog) -> Option<Box<CountJob<F>>> {
        if now < self.rests_until {
            return None;
        }
        let (&id, _) = self.due.range(self.last_id + 1..).chain(&self.due).next()?;
        self.last_id = id;
        let question = self.due.remove(&id)?;
        let name = catalog.get(id)?.name.clone();
        // A read with limits of 0 returns no records, and only finds its start.
        let reading = Reading::of(name, Some(id), Start::Last(question.limit), 0, 0);
        Some(Box::new(CountJob {
            question,
            begun_at: now,
            step: CountStep::Find(Box::new(reading)),
        }))
    }
}
