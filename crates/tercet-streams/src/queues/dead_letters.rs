//! Gives dead jobs up. One entry appends their dead letters and ends them, so each letter is
//! written once.
//!
//! A job is *dead* if a worker has rejected it, or if its attempts are used up. Its *dead letter*
//! is a record in another topic that describes it. The caller finds dead jobs with
//! [`DeadJobs::of`], reads their records into a window, and submits [`DeadJobs::request`].

use super::letter::{Ids, Sender};
use super::{Window, WindowRead};
use crate::{
    Action, Catalog, ClientName, ConsumerName, Isolation, JobRun, Name, NewRecord, Operation,
    QueueAction, QueueInfo,
};

/// The most dead letters in one entry.
const LETTERS_MAX: usize = 256;

/// The first dead jobs of a queue in one partition.
#[derive(Debug)]
pub struct DeadJobs {
    /// The client in whose name the dead letters are appended.
    pub owner: ClientName,
    /// The topic for them, if there is one.
    pub target: Option<Name>,
    /// The read that fetches the jobs' records.
    pub read: WindowRead,
    /// The queue and the partition, as the letters name them.
    sender: Sender,
    /// Whether a letter gets the job's record. Otherwise it only names the job.
    copies_records: bool,
    /// The jobs in order, as ranges of neighbours in the same state. There is at least one.
    runs: Vec<JobRun>,
}

/// The request that gives some dead jobs up.
#[derive(Debug)]
pub struct GiveUp {
    /// Its operations.
    pub operations: Vec<Operation>,
    /// The numbers of the jobs.
    pub seqs: Vec<u64>,
}

impl DeadJobs {
    /// Returns the dead jobs of each partition of a queue.
    pub fn of<'a>(catalog: &'a Catalog, queue: QueueInfo<'a>) -> impl Iterator<Item = Self> + 'a {
        let partitions = queue.partitions().take_while(move |_| queue.has_dead_jobs());
        partitions.filter_map(move |(id, _)| Self::in_stream(catalog, queue, id))
    }

    /// Returns the first dead jobs in the stream with an id, as far as one read can find them.
    fn in_stream(catalog: &Catalog, queue: QueueInfo<'_>, id: u64) -> Option<Self> {
        let all = queue.partition(id).runs().iter();
        let mut dead = all.filter(|run| run.state.dead_since().is_some()).peekable();
        let first = *dead.peek()?;
        // A job that was retried may be read from its earlier letter. One read fetches either such
        // letters or records, so the jobs end where that changes.
        let same_page = dead.take_while(|run| run.letter.is_some() == first.letter.is_some());
        let runs = Vec::from_iter(same_page.take(LETTERS_MAX).cloned());
        let span = runs.last()?.seqs.end - first.seqs.start;
        let limit = usize::try_from(span).map_or(LETTERS_MAX, |span| span.min(LETTERS_MAX));
        let seq = first.seqs.start;
        let read = WindowRead::of_jobs(queue, id, seq, limit, Isolation::Uncommitted)?;
        let stream = catalog.name_of(id)?.clone();
        let ids = Ids { queue: queue.id(), stream: id };
        Some(Self {
            owner: queue.owner().clone(),
            target: queue.letter_topic_for(&stream),
            read,
            sender: Sender { queue: queue.name.clone(), stream, ids },
            copies_records: queue.settings().copies_records,
            runs,
        })
    }

    /// Returns their queue.
    pub const fn queue(&self) -> &ConsumerName {
        &self.sender.queue
    }

    /// Returns their partition.
    pub const fn stream(&self) -> &Name {
        &self.sender.stream
    }

    /// Returns the log time at which the first of them died.
    pub fn since_ms(&self) -> Option<u64> {
        self.runs[0].state.dead_since()
    }

    /// Returns the request that gives up the jobs within a window, at most `limit`. A dead letter
    /// with more than `bytes_max` loses the job's value and headers, and then its key.
    pub fn request<M>(&self, window: &Window<M>, limit: usize, bytes_max: usize) -> GiveUp {
        let jobs = self.runs.iter().flat_map(|run| run.seqs.clone().map(move |seq| (seq, run)));
        let jobs = jobs.take_while(|(seq, _)| *seq < window.seqs.end);
        let mut seqs = Vec::new();
        let mut records = Vec::new();
        for (seq, run) in jobs.take(limit.min(LETTERS_MAX)) {
            seqs.push(seq);
            records.push(self.letter(window, seq, run, bytes_max));
        }

        let Sender { queue, stream, ids } = &self.sender;
        let give_up = QueueAction::GiveUp(seqs.clone());
        let mut operations = vec![Operation::of_jobs(queue, (stream, ids.stream), give_up)];
        if let Some(target) = self.target.clone() {
            operations.push(Operation::new(target, Action::Append { records, expect_next: None }));
        }
        GiveUp { operations, seqs }
    }

    /// Returns the fullest letter of a job that fits into `bytes_max`, or else the bare one.
    fn letter<M>(&self, window: &Window<M>, seq: u64, run: &JobRun, bytes_max: usize) -> NewRecord {
        let bare = self.sender.bare_letter(seq, run);
        if !self.copies_records {
            return bare;
        }
        let Some(job) = window.record(seq) else { return bare };
        let whole = self.sender.whole_letter(job, run);
        let keyed = NewRecord { key: job.key.clone(), ..bare.clone() };
        [whole, keyed].into_iter().find(|letter| letter.bytes() <= bytes_max).unwrap_or(bare)
    }
}
