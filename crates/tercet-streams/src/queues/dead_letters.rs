//! Dead letters. One entry appends the copies of dead jobs and ends those jobs, so each copy is written once.
//! The headers are those of Kafka (KIP-1191), and follow the job's own.

use bytes::Bytes;

use super::{Window, WindowRead};
use crate::{
    Action, Catalog, ClientName, ConsumerName, Header, Isolation, JobRun, JobState, Name,
    NewRecord, Operation, QueueAction, QueueInfo, QueueSettings, StreamRecord, offset_of_seq,
};

/// The most dead letters in one entry.
const LETTERS_MAX: usize = 256;

const TOPIC: &str = "__dlq.errors.topic";
const PARTITION: &str = "__dlq.errors.partition";
const OFFSET: &str = "__dlq.errors.offset";
const GROUP: &str = "__dlq.errors.group";
const HEADERS: [&str; 6] =
    [TOPIC, PARTITION, OFFSET, GROUP, "__dlq.errors.delivery.count", "__dlq.errors.message"];

/// The first dead jobs of a queue in one partition.
#[derive(Debug)]
pub struct DeadJobs {
    /// The queue.
    pub queue: ConsumerName,
    /// The client in whose name the dead letters are appended.
    pub owner: ClientName,
    /// The topic for them, if there is one.
    pub target: Option<Name>,
    /// The page with the jobs.
    pub read: WindowRead,
    copies_records: bool,
    runs: Vec<JobRun>,
}

impl DeadJobs {
    /// Returns the dead jobs of each partition of a queue.
    pub fn of<'a>(catalog: &'a Catalog, queue: QueueInfo<'a>) -> impl Iterator<Item = Self> + 'a {
        let partitions = queue.partitions().take_while(move |_| queue.has_dead_jobs());
        partitions.filter_map(move |(id, partition)| {
            let dead = partition.runs().iter().filter(|run| run.state.dead_since().is_some());
            let runs = Vec::from_iter(dead.take(LETTERS_MAX).cloned());
            let seqs = runs.first()?.seqs.start..runs.last()?.seqs.end;
            let limit = usize::try_from(seqs.end - seqs.start)
                .map_or(LETTERS_MAX, |it| it.min(LETTERS_MAX));
            let read = WindowRead::new(catalog, (id, seqs.start), limit, Isolation::Uncommitted)?;
            let QueueSettings { dead_letters, copies_records, .. } = queue.settings();
            // A dead letter among the jobs would die again, without an end.
            let target = dead_letters.filter(|it| it.as_str() != read.stream.split().0);
            // A leader of 0.4.0 knows no reach, and may have let the queue begin outside of it.
            let target = target.filter(|_| queue.reach().has(read.stream.as_str()));
            let (owner, queue) = (queue.owner().clone(), queue.name.clone());
            Some(Self { queue, owner, target, read, copies_records, runs })
        })
    }

    /// Returns the log time at which the first of them died.
    pub fn since_ms(&self) -> Option<u64> {
        self.runs[0].state.dead_since()
    }

    /// Returns the request that gives up the jobs within a window, and their numbers. It has at most `limit`. A dead
    /// letter for which `fits` is false loses the job's value and headers, and then its key.
    pub fn request<M>(
        &self,
        window: &Window<M>,
        limit: usize,
        fits: impl Fn(&NewRecord) -> bool,
    ) -> (Vec<Operation>, Vec<u64>) {
        let jobs = self.runs.iter().flat_map(|run| run.seqs.clone().map(move |seq| (seq, run)));
        let jobs = jobs.take_while(|(seq, _)| *seq < window.seqs.end).take(limit.min(LETTERS_MAX));
        let letter = |(seq, run): (u64, &JobRun)| {
            let job = window.records_in(&(seq..seq + 1)).first().filter(|_| self.copies_records);
            let (own, key) = job.map_or((&[][..], None), |it| (&it.headers[..], it.key.clone()));
            let with = |own: &[Header]| own.iter().cloned().chain(self.headers(seq, run)).collect();
            let value = job.and_then(|job| job.value.clone());
            let whole = NewRecord { value, key: key.clone(), headers: with(own), time_ms: None };
            let bare = |key| NewRecord { key, headers: with(&[]), ..NewRecord::default() };
            (seq, [whole, bare(key)].into_iter().find(&fits).unwrap_or_else(|| bare(None)))
        };
        let (seqs, records): (Vec<_>, _) = jobs.map(letter).unzip();
        let stream = (&self.read.stream, self.read.stream_id);
        let give_up = Operation::of_jobs(&self.queue, stream, QueueAction::GiveUp(seqs.clone()));
        let append = Action::Append { records, expect_next: None };
        let append = self.target.clone().map(|target| Operation::new(target, append));
        ([give_up].into_iter().chain(append).collect(), seqs)
    }

    fn headers(&self, seq: u64, run: &JobRun) -> impl Iterator<Item = Header> {
        let (topic, partition) = self.read.stream.split();
        let why = match run.state {
            JobState::Rejected(_) => "Offset rejected by client.",
            JobState::Exhausted(_) | JobState::Waiting(_) | JobState::Held(..) => {
                "Offset delivery count exceeded the threshold."
            }
        };
        let (offset, count) = (offset_of_seq(seq), run.deliveries);
        let values: [&dyn ToString; 6] = [&topic, &partition, &offset, &self.queue, &count, &why];
        let values = values.map(|value| Some(Bytes::from(value.to_string())));
        HEADERS.into_iter().zip(values).map(|(name, value)| Header { name: name.to_owned(), value })
    }
}

/// A dead letter, as a retry reads it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The partition of its job.
    pub stream: Name,
    /// The sequence number of the job.
    pub seq: u64,
    /// The copy of the job, if it has a value.
    pub copy: Option<NewRecord>,
}

impl DeadLetter {
    /// Returns `None` if a record is no dead letter of this queue.
    pub fn of(record: &StreamRecord, queue: &ConsumerName) -> Option<Self> {
        let (own, added) = record.headers.split_last_chunk::<6>()?;
        let text = |name| {
            let header = added.iter().find(|header| header.name == name)?;
            std::str::from_utf8(header.value.as_ref()?).ok()
        };
        (text(GROUP)? == queue.as_str()).then_some(())?;
        let topic: Name = text(TOPIC)?.parse().ok()?;
        let copy = record.value.clone().map(|value| NewRecord {
            key: record.key.clone(),
            headers: own.iter().cloned().collect(),
            ..value.into()
        });
        Some(Self {
            stream: topic.partition(text(PARTITION)?.parse().ok()?)?,
            seq: text(OFFSET)?.parse::<u64>().ok().filter(|it| *it < u64::MAX / 4)? + 1,
            copy,
        })
    }

    /// Returns whether a record is its job. The topic may have been deleted and created again.
    pub fn is_of(&self, record: &StreamRecord) -> bool {
        let is_same = |copy: &NewRecord| (&copy.key, &copy.value) == (&record.key, &record.value);
        record.seq == self.seq && self.copy.as_ref().is_none_or(is_same)
    }
}
