//! Holds back the writers of a topic whose retention or compaction waits for a queue, before that
//! topic fills the disks for all.
//!
//! *Room* is the space that records can still take, so it shrinks as a topic grows. A topic that is
//! as large as the room is *held*: its writers are refused.
//!
//! Requests that finish jobs may still write to it, until it has taken half of the room that was
//! left. Otherwise a worker that writes its results to a held topic could never finish the jobs for
//! which that topic, or the next one of a chain, is waiting.
//!
//! For example, a topic of 2 GiB with 10 GiB of room is held at 6 GiB, and takes results up to 9.
//!
//! A limit of a week may not be due before the disks are full. So the unfinished jobs of a topic
//! that is still within its limits count in the same way.
//!
//! ```text
//!  size of the topic   ── limit ───────── room ─────────────────── half of the room left ──
//!  who may write             all writers       results and dead letters                   none
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use super::account::Sizes;
use super::{NoEntry, NodeView, StreamWrite};
use crate::catalog::{Catalog, WaitingQueues};
use crate::{
    Action, ConsumerName, DEFAULT_ID, Operation, QueueAction, Retention, StreamRefusal, Verdict,
};

/// The time between two measurements of the topics.
const INTERVAL: Duration = Duration::from_millis(100);

/// A topic that cannot shrink, because a queue has not finished its oldest jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// The id of a partition in which retention or compaction waits.
    pub stream_id: u64,
    /// The size of the topic, or of its unfinished jobs if it is within its limits.
    pub bytes: u64,
    /// Whether its writers are refused.
    pub is_held: bool,
}

#[derive(Debug)]
struct BackloggedTopic {
    stream_id: u64,
    queue: ConsumerName,
    /// Its size at the end of the log; while it is within its limits, only that of its unfinished
    /// jobs.
    bytes: u64,
    /// Its size when the hold began.
    held_at: Option<u64>,
}

/// The topics with a backlog, by the id of each one's partition 0.
#[derive(Default, Debug)]
pub(crate) struct Backlogs {
    topics: BTreeMap<u64, BackloggedTopic>,
    /// The bytes that records can still take, at the end of the log.
    room: u64,
    /// The growth that is allowed to results, however small the room is.
    allowance_min: u64,
    plan_at: Duration,
}

impl Backlogs {
    /// Takes the situation of a tick. `waiting` has the ids of the streams that wait, each with its
    /// queue. `tip` is the catalog as of the end of the log.
    pub(crate) fn plan<'a>(
        &mut self,
        node: &NodeView,
        tip: &Catalog,
        waiting: impl Iterator<Item = (&'a u64, &'a ConsumerName)>,
        sizes: Sizes,
    ) {
        if node.now < self.plan_at {
            return;
        }
        self.plan_at = node.now + INTERVAL;
        self.room = sizes.room_for_records();
        self.allowance_min = sizes.segment / 4;

        let mut topics = BTreeMap::new();
        for (&stream_id, queue) in waiting {
            let Some(stream) = tip.get(stream_id) else { continue };
            let Some(topic_id) = tip.id_of(stream.name.split().0) else { continue };
            topics.entry(topic_id).or_insert_with(|| {
                let partitions =
                    tip.partitions(&stream.name).into_iter().filter_map(|id| tip.get(id));
                let bytes = partitions.map(|partition| tip.bytes_of(partition)).sum();
                BackloggedTopic { stream_id, queue: queue.clone(), bytes, held_at: None }
            });
        }
        // Half of the room is early enough for `note_proposed` to catch a burst.
        let bytes_min = (self.room / 2).max(self.allowance_min);
        if sizes.used >= bytes_min {
            for (topic_id, topic) in unfinished_within_limits(tip, node, bytes_min) {
                topics.entry(topic_id).or_insert(topic);
            }
        }

        for (topic_id, topic) in topics.iter_mut().filter(|(_, topic)| topic.bytes >= self.room) {
            let earlier = self.topics.get(topic_id).and_then(|earlier| earlier.held_at);
            topic.held_at = Some(earlier.unwrap_or(topic.bytes));
        }
        self.topics = topics;
    }

    /// Checks that no topic of a request holds it back.
    pub(crate) fn check(&self, tip: &Catalog, write: &StreamWrite<'_>) -> Result<(), NoEntry> {
        if self.topics.is_empty() {
            return Ok(());
        }
        let finishes_jobs = write.operations().iter().any(finishes_jobs);
        for (append, topic_id) in appends_of(tip, write) {
            let Some(topic) = self.topics.get(&topic_id) else { continue };
            let Some(held_at) = topic.held_at else { continue };
            // The topic waits for this queue, which must not wait for the topic.
            if write.gives_up_for() == Some(&topic.queue) {
                continue;
            }
            let growth = topic.bytes.saturating_sub(held_at);
            if !finishes_jobs || growth >= self.room.max(self.allowance_min) {
                let why = StreamRefusal::Backlog(topic.queue.clone());
                return Err(NoEntry::of(&append.stream)(why));
            }
        }
        Ok(())
    }

    /// Counts the entry of a request, because a burst is faster than the next measurement.
    pub(crate) fn note_proposed(&mut self, tip: &Catalog, write: &StreamWrite<'_>, bytes: u64) {
        if self.topics.is_empty() {
            return;
        }
        self.room = self.room.saturating_sub(bytes);
        let share = bytes / appends_of(tip, write).count().max(1) as u64;
        for (_, topic_id) in appends_of(tip, write) {
            let Some(topic) = self.topics.get_mut(&topic_id) else { continue };
            topic.bytes += share;
            if topic.bytes >= self.room {
                topic.held_at.get_or_insert(topic.bytes);
            }
        }
    }

    /// Returns the ids of the topics whose writers are refused.
    pub(crate) fn held(&self) -> impl Iterator<Item = u64> {
        self.topics.iter().filter(|(_, topic)| topic.held_at.is_some()).map(|(id, _)| *id)
    }

    /// Returns the largest backlog. If any topic is held, this one is.
    pub(crate) fn largest(&self) -> Option<Backlog> {
        let topic =
            self.topics.values().max_by_key(|topic| (topic.held_at.is_some(), topic.bytes))?;
        let is_held = topic.held_at.is_some();
        Some(Backlog { stream_id: topic.stream_id, bytes: topic.bytes, is_held })
    }
}

/// Returns the topics that have a limit, and at least `bytes_min` in unfinished jobs, by the id of
/// each one's partition 0.
fn unfinished_within_limits(
    tip: &Catalog,
    node: &NodeView,
    bytes_min: u64,
) -> Vec<(u64, BackloggedTopic)> {
    let waiters = WaitingQueues::of(tip);
    let mut found = Vec::new();
    for (topic_id, first) in waiters.topics().filter_map(|name| tip.find(name)) {
        let limits = if topic_id == DEFAULT_ID { node.retention } else { first.extent.retention };
        if limits == Retention::default() {
            continue;
        }
        let partitions = tip.partitions(&first.name).into_iter();
        let backlogs = Vec::from_iter(partitions.filter_map(|id| backlog_in(tip, &waiters, id)));
        let bytes = backlogs.iter().map(|backlog| backlog.bytes).sum();
        if bytes >= bytes_min
            && let Some(largest) = backlogs.into_iter().max_by_key(|backlog| backlog.bytes)
        {
            found.push((topic_id, BackloggedTopic { bytes, ..largest }));
        }
    }
    found
}

/// Estimates the size of a partition from its first unfinished job on, as if all records were
/// equally large.
fn backlog_in(
    tip: &Catalog,
    waiters: &WaitingQueues<'_>,
    stream_id: u64,
) -> Option<BackloggedTopic> {
    let job = waiters.first_in(stream_id)?;
    let stream = tip.get(stream_id)?;
    let seqs = tip.seqs_of(stream);
    let record_bytes = tip.bytes_of(stream) / (seqs.end - seqs.start);
    let bytes = record_bytes * (seqs.end - job.seq);
    Some(BackloggedTopic { stream_id, queue: job.queue.clone(), bytes, held_at: None })
}

/// Returns the operations of a request that have records, each with the id of its topic.
fn appends_of<'a>(
    tip: &Catalog,
    write: &StreamWrite<'a>,
) -> impl Iterator<Item = (&'a Operation, u64)> {
    let appends = write.operations().iter().filter(|operation| operation.record_count() > 0);
    appends.filter_map(|append| Some((append, tip.id_of(append.stream.split().0)?)))
}

/// Returns whether an operation accepts a job, or ends a dead one.
fn finishes_jobs(operation: &Operation) -> bool {
    let Action::Queue(_, step) = &operation.action else { return false };
    if let QueueAction::Acknowledge(_, verdicts) = &**step {
        return verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Accept);
    }
    matches!(**step, QueueAction::GiveUp(_))
}
