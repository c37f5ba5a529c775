//! Finds what must not be deleted as a side effect: a queue's unfinished jobs, a compacted topic's
//! keys, and the offsets of groups that still have records to read. It needs only the catalog, and
//! reads no records.
//!
//! ```text
//!  seq   1  2  3  4  5  6 │ 7  8
//!        ·  ·  h  ·  w  · │ new        · done   h held   w waiting
//!              ▲ the first unfinished job: only 1 and 2 may go
//! ```

use std::collections::BTreeMap;
use std::ops::Bound;

use super::{Catalog, OffsetInfo, QueueInfo, Stream};
use crate::{Compaction, ConsumerName, Retention};

/// The first job of a stream that some queue has not finished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unfinished<'a> {
    pub(crate) queue: &'a ConsumerName,
    /// Its record, which the stream holds.
    pub(crate) seq: u64,
}

/// The queues whose unfinished jobs stop retention and compaction, by their topics. A share group
/// that a Kafka client has created is not among them: as in Kafka, its jobs may expire. A dead
/// letter from which a retried job is read stops them, too.
#[derive(Debug)]
pub(crate) struct WaitingQueues<'a> {
    catalog: &'a Catalog,
    by_topic: BTreeMap<&'a str, Vec<QueueInfo<'a>>>,
    /// The first such letter of each stream, by its id.
    letters: BTreeMap<u64, Unfinished<'a>>,
}

impl<'a> WaitingQueues<'a> {
    pub(crate) fn of(catalog: &'a Catalog) -> Self {
        let mut by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut letters: BTreeMap<_, Unfinished<'_>> = BTreeMap::new();
        for queue in catalog.queues_from(Bound::Unbounded) {
            if let Some(topic) = queue.own_topic() {
                by_topic.entry(topic).or_default().push(queue);
            }
            for letter in queue.letters_in_use() {
                if letters.get(&letter.stream_id).is_none_or(|first| letter.seq < first.seq) {
                    let job = Unfinished { queue: queue.name, seq: letter.seq };
                    letters.insert(letter.stream_id, job);
                }
            }
        }
        Self { catalog, by_topic, letters }
    }

    /// Returns the names of the topics that have such a queue.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &'a str> {
        self.by_topic.keys().copied()
    }

    /// Returns the job at which retention and compaction must stop in the stream with an id.
    pub(crate) fn first_in(&self, id: u64) -> Option<Unfinished<'a>> {
        let (topic, _) = self.catalog.get(id)?.name.split();
        let queues = self.by_topic.get(topic).into_iter().flatten().copied();
        let job = self.catalog.first_unfinished_of(queues, id);
        job.into_iter().chain(self.letters.get(&id).copied()).min_by_key(|job| job.seq)
    }
}

impl Catalog {
    /// Returns whether a queue was created for a topic.
    pub fn has_queue_for(&self, topic: &str) -> bool {
        self.queues_from(Bound::Unbounded).any(|queue| queue.own_topic() == Some(topic))
    }

    /// Returns the queue at whose job retention and compaction must stop in a stream, and the
    /// number of that job.
    pub fn awaited_job(&self, id: u64) -> Option<(&ConsumerName, u64)> {
        WaitingQueues::of(self).first_in(id).map(|job| (job.queue, job.seq))
    }

    /// Returns the first unfinished job of any queue or share group in the stream with an id.
    pub(crate) fn first_unfinished(&self, id: u64) -> Option<Unfinished<'_>> {
        let queues = || self.queues_from(Bound::Unbounded);
        let letters = queues().flat_map(|queue| {
            let own = queue.letters_in_use().filter(move |letter| letter.stream_id == id);
            own.map(move |letter| Unfinished { queue: queue.name, seq: letter.seq })
        });
        let job = self.first_unfinished_of(queues().filter(|queue| queue.reads(id)), id);
        job.into_iter().chain(letters).min_by_key(|job| job.seq)
    }

    fn first_unfinished_of<'a>(
        &self,
        queues: impl Iterator<Item = QueueInfo<'a>>,
        id: u64,
    ) -> Option<Unfinished<'a>> {
        let held = self.seqs_of(self.get(id)?);
        let first_of = |queue: QueueInfo<'a>| {
            let partition = queue.partition(id);
            // The first pending job that still has its record. One can stay pending without it.
            let pending = partition.runs_in(held.clone()).next();
            let first_new = partition.cursor().max(held.start);
            Unfinished { queue: queue.name, seq: pending.map_or(first_new, |run| run.seqs.start) }
        };
        queues.map(first_of).filter(|job| job.seq < held.end).min_by_key(|job| job.seq)
    }

    /// Returns whether a stream's topic is only compacted, and so promises to keep the latest
    /// record of each key.
    pub(crate) fn keeps_keys(&self, stream: &Stream) -> bool {
        stream.extent.retention == Retention::default() && self.has_only_compact_policy(stream)
    }

    /// Returns whether the stored policy of a stream's topic has `compact`, and not `delete`.
    pub(crate) fn has_only_compact_policy(&self, stream: &Stream) -> bool {
        let policy = self.setting(&stream.name, Compaction::POLICY).unwrap_or_default();
        self.policy_of(stream).is_some() && policy.split(',').all(|item| item != "delete")
    }

    /// Returns whether a group has an offset whose records remain. Without it, the group would skip
    /// or repeat them. A negative offset of Kafka is no position, and does not count.
    pub(crate) fn needs_group(&self, name: &ConsumerName) -> bool {
        let has_records = |offset: OffsetInfo<'_>| {
            let held = self.seqs_of(&self.streams[&offset.stream_id]);
            let is_position = crate::offset_of_seq(offset.next_seq) >= 0;
            offset.is_of_group && is_position && !held.is_empty() && offset.next_seq >= held.start
        };
        self.consumer(name.as_str()).is_some_and(|group| group.positions().any(has_records))
    }

    /// Returns whether some group has offsets that only wait for their time to expire.
    pub(crate) fn has_expiring_offsets(&self) -> bool {
        self.consumers.rows.iter().any(|(name, row)| {
            let is_empty = row.consumer.group.as_ref().is_some_and(|group| group.members.is_none());
            is_empty && row.has_group_offsets() && !self.needs_group(name)
        })
    }
}
