//! The work for queues that needs records, and so cannot be part of a leader's decision. Its parts
//! only say what to read and to propose, so the server and the simulator run the same code.
//!
//! This file has what they share: how the records of jobs are read. The caller reads the *page* of
//! records that a [`WindowRead`] describes, and turns it into a [`Window`]: a range of job numbers,
//! with the records that they have. A number in that range without a record is a *hole*. The leader
//! passes a hole, and delivers no job for it.
//!
//! A page usually has the jobs' own records. But an operator can retry a dead job whose record is
//! gone. That job is read from its *dead letter*, the copy that was written when it was given up:
//!
//! ```text
//!  jobs in "orders"     7    8    9      7 and 8 are read from letters, and 9 is not
//!  letters in "dead"    41   43          the page is 41..44 of "dead"
//!  the window           7    8           it has the copies, under the numbers of the jobs
//! ```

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
use crate::{Catalog, Isolation, LetterPlace, Name, QueueInfo, Reading, Start, StreamRecord};

/// The size of the records at which a window ends, and with it an acquisition.
const WINDOW_BYTES: usize = 1 << 20;

/// A page that the caller must read from what its node has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WindowRead {
    /// The stream to read: the partition of the jobs, or the topic with their dead letters.
    pub stream: Name,
    /// Its id.
    pub stream_id: u64,
    /// The record at which the page begins.
    pub from_seq: u64,
    /// The most records.
    pub limit: usize,
    /// The page ends as soon as its records have this size.
    pub bytes_max: usize,
    /// The records of transactions that count.
    pub isolation: Isolation,
    /// The first job of the window.
    wanted: JobPlace,
    /// What the records of the page are.
    content: PageContent,
}

/// The two ways in which a page gives jobs their records.
#[derive(Clone, PartialEq, Eq, Debug)]
enum PageContent {
    /// It has their own records. It begins at the first job, or later if that is trimmed.
    Jobs,
    /// It has dead letters. These are the numbers of the letters of the first job and the next
    /// ones, in the order of the jobs. The other records of the page are ignored.
    Letters(Vec<u64>),
}

/// A job's partition, and its number there.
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
    /// The numbers that it covers, holes included.
    seqs: Range<u64>,
    /// Those among them that have a record, as ranges in order.
    present: Arc<[Range<u64>]>,
    records: Vec<StreamRecord>,
    /// The reservation of memory for the records. It is only kept, to be dropped with them.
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
            content: PageContent::Jobs,
        })
    }

    /// Returns the read of a queue's jobs from `seq` on, in the stream with an id. It reads dead
    /// letters if the job `seq` needs one. Returns `None` if a stream is deleted.
    fn of_jobs(
        queue: QueueInfo<'_>,
        stream_id: u64,
        seq: u64,
        limit: usize,
        isolation: Isolation,
    ) -> Option<Self> {
        let catalog = queue.catalog();
        let job_read = Self::new(catalog, stream_id, seq, limit, isolation)?;
        // A run is a range of neighbouring unfinished jobs in the same state. A job that is read
        // from a letter is always a run of its own.
        let mut runs = queue.partition(stream_id).runs_in(seq..seq + limit as u64);
        let first_run = runs.next().filter(|run| run.seqs.start == seq);
        let Some(first_letter) = first_run.and_then(|run| run.letter) else {
            return Some(job_read);
        };

        // The window ends before the first number that has no letter in this page. If it went on,
        // that number would have no record in it, and the leader would take it for a hole.
        let LetterPlace { stream_id: letters_id, seq: page_start } = first_letter;
        let longest_page = page_start..page_start + limit as u64;
        let mut letter_seqs = vec![page_start];
        for (next_seq, run) in (seq + 1..).zip(runs) {
            let Some(letter) = run.letter else { break };
            let is_next_job = run.seqs.start == next_seq;
            let is_in_page = letter.stream_id == letters_id && longest_page.contains(&letter.seq);
            if !is_next_job || !is_in_page {
                break;
            }
            letter_seqs.push(letter.seq);
        }
        let page_records = usize::try_from(letter_seqs.iter().max()? + 1 - page_start).ok()?;
        let letter_read =
            Self::new(catalog, letters_id, page_start, page_records, Isolation::Uncommitted)?;
        let content = PageContent::Letters(letter_seqs);
        Some(Self { wanted: job_read.wanted, content, ..letter_read })
    }

    /// Returns this read in the form that a replica takes. The page may end early at a corrupt
    /// entry.
    pub fn reading(&self) -> Reading {
        let start = Start::Seq(self.from_seq);
        let id = Some(self.stream_id);
        Reading::of(self.stream.clone(), id, start, self.limit, self.bytes_max)
            .with_isolation(self.isolation)
            .up_to_damage()
    }

    /// Makes the window from the records of the page, which ends before `resume_seq`. `memory`
    /// lives as long as the window does.
    pub fn into_window<M>(
        self,
        mut records: Vec<StreamRecord>,
        mut resume_seq: u64,
        memory: M,
    ) -> Window<M> {
        let JobPlace { stream, stream_id, seq } = self.wanted;
        if let PageContent::Letters(letter_seqs) = &self.content {
            let copy_of_job = |(job_seq, letter_seq): (u64, &u64)| {
                let at = records.binary_search_by_key(letter_seq, |letter| letter.seq).ok()?;
                DeadLetter::of(&records[at])?.copy.filter(|job| job.seq == job_seq)
            };
            // The copies replace the letters. The window ends at the first copy that is missing.
            records = (seq..).zip(letter_seqs).map_while(copy_of_job).collect();
            resume_seq = seq + records.len() as u64;
        }
        let chunks = records.chunk_by(|record, next| record.seq + 1 == next.seq);
        let present = chunks.map(|chunk| chunk[0].seq..chunk[0].seq + chunk.len() as u64).collect();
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
