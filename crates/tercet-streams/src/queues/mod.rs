//! The work for queues that needs records, and so cannot be part of a leader's decision. Its parts only say what to
//! read and to propose, so the server and the simulator run the same code.

mod dead_letters;
mod dispatcher;
mod letter;
mod retry;

use std::ops::Range;
use std::sync::Arc;

pub use self::dead_letters::{DeadJobs, GiveUp};
pub use self::dispatcher::{Delivery, Dispatcher, QueueScope, QueueTask, WaitTicket, Want};
use self::letter::DeadLetter;
pub use self::retry::{Retry, RetryError, RetryRequest};
use crate::{Catalog, Isolation, Name, QueueInfo, Reading, Start, StreamRecord};

/// The size of the records at which a window ends, and with it an acquisition.
const WINDOW_BYTES: usize = 1 << 20;

/// A page that the caller must read from what its node has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WindowRead {
    /// The stream.
    pub stream: Name,
    /// Its id.
    pub stream_id: u64,
    /// The record at which the page begins.
    pub from_seq: u64,
    /// The most records.
    pub limit: usize,
    /// Their size, from which the page ends.
    pub bytes_max: usize,
    /// The records of transactions that count.
    pub isolation: Isolation,
    /// The first job of the window.
    wanted: JobPlace,
    /// The numbers of the dead letters of that job and the next ones, if the page has those. Otherwise it begins at
    /// the job, or later if that is trimmed.
    letters: Vec<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct JobPlace {
    stream: Name,
    stream_id: u64,
    seq: u64,
}

/// The result of a [`WindowRead`].
#[derive(Debug)]
pub struct Window<M> {
    /// The partition of its jobs.
    stream: Name,
    stream_id: u64,
    /// The numbers that it covers, and those among them that have a record.
    seqs: Range<u64>,
    present: Arc<[Range<u64>]>,
    records: Vec<StreamRecord>,
    _memory: M,
}

impl WindowRead {
    /// Returns the read from a record on, in the stream with an id.
    fn new(
        catalog: &Catalog,
        stream_id: u64,
        seq: u64,
        limit: usize,
        isolation: Isolation,
    ) -> Option<Self> {
        let stream = catalog.name_of(stream_id)?;
        Some(Self {
            stream: stream.clone(),
            stream_id,
            from_seq: seq.max(catalog.ends(stream_id)?.first_seq()),
            limit,
            bytes_max: WINDOW_BYTES,
            isolation,
            wanted: JobPlace { stream: stream.clone(), stream_id, seq },
            letters: Vec::new(),
        })
    }

    /// Returns the read of a queue's jobs from `seq` on, in the stream with an id.
    fn of_jobs(
        queue: QueueInfo<'_>,
        stream_id: u64,
        seq: u64,
        limit: usize,
        isolation: Isolation,
    ) -> Option<Self> {
        let catalog = queue.catalog();
        let read = Self::new(catalog, stream_id, seq, limit, isolation)?;
        let mut runs = queue.partition(stream_id).runs_in(seq..seq + limit as u64);
        let first = runs.next().filter(|run| run.seqs.start == seq);
        let Some(first) = first.and_then(|run| run.letter) else { return Some(read) };

        // The window ends at any other number, because the leader would take that for a hole.
        let mut letters = vec![first.seq];
        let page = first.seq..first.seq + limit as u64;
        for (next_seq, run) in (seq + 1..).zip(runs) {
            match run.letter.filter(|_| run.seqs.start == next_seq) {
                Some(letter)
                    if letter.stream_id == first.stream_id && page.contains(&letter.seq) =>
                {
                    letters.push(letter.seq);
                }
                Some(_) | None => break,
            }
        }
        let span = usize::try_from(letters.iter().max()? + 1 - first.seq).ok()?;
        let page = Self::new(catalog, first.stream_id, first.seq, span, Isolation::Uncommitted)?;
        Some(Self { wanted: read.wanted, letters, ..page })
    }

    /// Returns the read for a replica.
    pub fn reading(&self) -> Reading {
        let start = Start::Seq(self.from_seq);
        let id = Some(self.stream_id);
        Reading::of(self.stream.clone(), id, start, self.limit, self.bytes_max)
            .with_isolation(self.isolation)
            .up_to_damage()
    }

    /// Makes the window of a page that ends before `resume_seq`. `memory` lives as long as the window does.
    pub fn into_window<M>(
        self,
        mut records: Vec<StreamRecord>,
        mut resume_seq: u64,
        memory: M,
    ) -> Window<M> {
        let JobPlace { stream, stream_id, seq } = self.wanted;
        if !self.letters.is_empty() {
            let job_in = |(job_seq, letter_seq): (u64, &u64)| {
                let at = records.binary_search_by_key(letter_seq, |letter| letter.seq).ok()?;
                DeadLetter::of(&records[at])?.copy.filter(|job| job.seq == job_seq)
            };
            records = (seq..).zip(&self.letters).map_while(job_in).collect();
            resume_seq = seq + records.len() as u64;
        }
        let chunks = records.chunk_by(|record, next| record.seq + 1 == next.seq);
        let present = chunks.map(|run| run[0].seq..run[0].seq + run.len() as u64).collect();
        Window { stream, stream_id, seqs: seq..resume_seq, present, records, _memory: memory }
    }
}

impl<M> Window<M> {
    fn record(&self, seq: u64) -> Option<&StreamRecord> {
        self.records_in(&(seq..seq + 1)).first()
    }

    /// Returns its records among these numbers.
    fn records_in(&self, seqs: &Range<u64>) -> &[StreamRecord] {
        let at = |seq| self.records.partition_point(|record| record.seq < seq);
        &self.records[at(seqs.start)..at(seqs.end.max(seqs.start))]
    }
}
