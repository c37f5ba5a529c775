//! Writes and reads a *dead letter*: the record that describes a job which a queue has given up.
//! The description is in its headers. They end with those of Kafka (KIP-1191), so that Kafka's
//! tools understand it:
//!
//! ```text
//!  the job's own │ queue id, stream id, the job's time │ topic, partition, offset, group, count, message
//! ```
//! Names are used again after a deletion, and ids are not. The time has a value only if the letter
//! has the whole job. Release 0.4.0 wrote only Kafka's headers.

use std::str::FromStr;

use bytes::Bytes;

use crate::{ConsumerName, Header, JobRun, JobState, Name, NewRecord, StreamRecord, offset_of_seq};

/// The three headers that Tercet adds, and then the six of Kafka.
const QUEUE_ID: &str = "__dlq.tercet.queue.id";
const STREAM_ID: &str = "__dlq.tercet.stream.id";
const TIME: &str = "__dlq.tercet.time.ms";
const TOPIC: &str = "__dlq.errors.topic";
const PARTITION: &str = "__dlq.errors.partition";
const OFFSET: &str = "__dlq.errors.offset";
const GROUP: &str = "__dlq.errors.group";
const COUNT: &str = "__dlq.errors.delivery.count";
const MESSAGE: &str = "__dlq.errors.message";

/// The ids of a job's queue and stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ids {
    pub(super) queue: u64,
    pub(super) stream: u64,
}

/// A queue in one partition, as its dead letters name it.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) queue: ConsumerName,
    pub(super) stream: Name,
    pub(super) ids: Ids,
}

fn header(name: &str, value: &impl ToString) -> Header {
    Header { name: name.to_owned(), value: Some(Bytes::from(value.to_string())) }
}

fn value_of<T: FromStr>(headers: &[Header], name: &str) -> Option<T> {
    let header = headers.iter().find(|header| header.name == name)?;
    std::str::from_utf8(header.value.as_ref()?).ok()?.parse().ok()
}

impl Sender {
    /// Returns the letter with a copy of a job. `run` has the state and the delivery count of the
    /// job.
    pub(super) fn whole_letter(&self, job: &StreamRecord, run: &JobRun) -> NewRecord {
        let added = self.headers(job.seq, run, Some(job.time_ms));
        let headers = job.headers.iter().cloned().chain(added).collect();
        NewRecord { value: job.value.clone(), key: job.key.clone(), headers, time_ms: None }
    }

    /// Returns the letter that only names a job.
    pub(super) fn bare_letter(&self, seq: u64, run: &JobRun) -> NewRecord {
        NewRecord {
            headers: Vec::from(self.headers(seq, run, None)).into(),
            ..NewRecord::default()
        }
    }

    fn headers(&self, seq: u64, run: &JobRun, time_ms: Option<u64>) -> [Header; 9] {
        let (topic, partition) = self.stream.split();
        let why = match run.state {
            JobState::Rejected(_) => "Offset rejected by client.",
            JobState::Exhausted(_) | JobState::Waiting(_) | JobState::Held(..) => {
                "Offset delivery count exceeded the threshold."
            }
        };
        [
            header(QUEUE_ID, &self.ids.queue),
            header(STREAM_ID, &self.ids.stream),
            Header { name: TIME.to_owned(), value: time_ms.map(|ms| ms.to_string().into()) },
            header(TOPIC, &topic),
            header(PARTITION, &partition),
            header(OFFSET, &offset_of_seq(seq)),
            header(GROUP, &self.queue),
            header(COUNT, &run.deliveries),
            header(MESSAGE, &why),
        ]
    }
}

/// The description of a job in its dead letter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DeadLetter {
    pub(super) queue: ConsumerName,
    pub(super) stream: Name,
    pub(super) seq: u64,
    /// A letter of 0.4.0 has none.
    pub(super) ids: Option<Ids>,
    /// The job's record, if the letter has all of it.
    pub(super) copy: Option<StreamRecord>,
    /// When the letter was written.
    time_ms: u64,
}

impl DeadLetter {
    /// Returns `None` if a record is no dead letter.
    pub(super) fn of(record: &StreamRecord) -> Option<Self> {
        let (before, of_kafka) = record.headers.split_last_chunk::<6>()?;
        let topic: Name = value_of(of_kafka, TOPIC)?;
        let stream = topic.partition(value_of(of_kafka, PARTITION)?)?;
        // Any client can write such headers. The bound keeps sums with the offset from overflowing.
        let offset: u64 = value_of(of_kafka, OFFSET).filter(|offset| *offset < u64::MAX / 4)?;
        let queue = value_of(of_kafka, GROUP)?;
        // Kafka's offsets count from 0, and sequence numbers from 1.
        let seq = offset + 1;
        let copy_with = |headers: &[Header], time_ms| StreamRecord {
            seq,
            time_ms,
            value: record.value.clone(),
            key: record.key.clone(),
            headers: headers.to_vec(),
        };

        let mut letter =
            Self { queue, stream, seq, ids: None, copy: None, time_ms: record.time_ms };
        match before.split_last_chunk::<3>().filter(|(_, added)| added[0].name == QUEUE_ID) {
            Some((own, added)) => {
                let queue = value_of(added, QUEUE_ID)?;
                letter.ids = Some(Ids { queue, stream: value_of(added, STREAM_ID)? });
                letter.copy = value_of(added, TIME).map(|time_ms| copy_with(own, time_ms));
            }
            // This is a letter of 0.4.0. It counts as a copy if it has a value.
            None if record.value.is_some() => letter.copy = Some(copy_with(before, record.time_ms)),
            None => {}
        }
        Some(letter)
    }

    /// Returns whether the record at its job's place is that job. The caller has compared the ids.
    /// Without ids, the topic may have been created again, so the record must be no younger than
    /// the letter, and equal to its copy.
    pub(super) fn is_of(&self, record: &StreamRecord) -> bool {
        let is_same = |copy: &StreamRecord| copy.key == record.key && copy.value == record.value;
        self.ids.is_some()
            || record.time_ms <= self.time_ms && self.copy.as_ref().is_none_or(is_same)
    }
}
