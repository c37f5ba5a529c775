//! The work for queues that needs records, and so cannot be part of a leader's decision. Its parts only say what to
//! read and to propose, so the server and the simulator run the same code.

mod dead_letters;
mod dispatcher;
mod letter;
mod retry;

use std::ops::Range;
use std::sync::Arc;

pub use self::dead_letters::{DeadJobs, GiveUp};
pub use self::dispatcher::{Delivery, Dispatcher, Scope, Task, Ticket, Want};
use self::letter::DeadLetter;
pub use self::retry::{Retry, RetryError, RetryRequest};
use crate::{Catalog, Isolation, LetterPlace, Name, Reading, Start, StreamRecord};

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
    /// Whether the page is that job's dead letter. Otherwise it begins at the job, or later if that is trimmed.
    is_of_letter: bool,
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
            is_of_letter: false,
        })
    }

    /// Returns the read of one job from its dead letter.
    fn of_letter(catalog: &Catalog, stream_id: u64, seq: u64, letter: LetterPlace) -> Option<Self> {
        let wanted = JobPlace { stream: catalog.name_of(stream_id)?.clone(), stream_id, seq };
        let read = Self::new(catalog, letter.stream_id, letter.seq, 1, Isolation::Uncommitted)?;
        Some(Self { wanted, is_of_letter: true, ..read })
    }

    /// Returns the read for a replica.
    pub fn reading(&self) -> Reading {
        let (start, id) = (Start::Seq(self.from_seq), Some(self.stream_id));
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
        if self.is_of_letter {
            let letter = records.first().filter(|letter| letter.seq == self.from_seq);
            let job = letter.and_then(|letter| DeadLetter::of(letter)?.copy);
            records = Vec::from_iter(job.filter(|job| job.seq == seq));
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
