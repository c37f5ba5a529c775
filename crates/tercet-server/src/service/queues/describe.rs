//! Describes and lists queues, in two steps.
//!
//! 1. `QueuePage::of` copies what the catalog has: the settings and the *pending* jobs, which a
//!    worker has got and not finished. These are stored as *runs* of consecutive jobs in one state.
//! 2. `QueuePage::measure` reads the log for the rest: how many *new* jobs wait, which no worker
//!    has got yet, and how old the oldest job is. A count takes a read only among *holes*, where
//!    records were removed.

use std::time::Instant;

use tercet_client::{ApiError, v1};
use tercet_streams::{Catalog, JobRun, JobState, QueueInfo, StreamInfo};

use super::queue_name;
use super::ranking::QueueSelection;
use crate::command::steps::millis;
use crate::command::{Listing, MemoryClaim, ReadSource, Reserved, describe_obstacle, text_memory};
use crate::service::groups::ages::{Ages, Unread};
use crate::service::groups::rights_of;
use crate::service::topics::counts::Counter;
use crate::service::write::intake::is_linearizable;
use crate::service::write::operations::LIST_MAX;
use crate::service::{Context, NodeHandle};

/// The memory of a queue or a partition in a description, apart from its names.
const ITEM_MEMORY: usize = 1024;
/// The number of partitions from which a page of queues ends.
const PAGE_PARTITIONS: usize = 4000;

/// Queues as far as the catalog describes them, each with its partitions.
pub(crate) struct QueuePage {
    queues: Vec<UnmeasuredQueue>,
    /// For each of those partitions, the record that has the age of its oldest job.
    oldest: Vec<Option<Unread>>,
    /// Whether further queues follow this page.
    more: bool,
    /// The log time at which the ages are measured.
    log_ms: u64,
}

/// A queue whose description still lacks the new jobs and the ages.
struct UnmeasuredQueue {
    queue: v1::QueueInfo,
    /// The stream of each of its partitions, in the same order.
    streams: Vec<StreamInfo>,
}

fn count_jobs(runs: &[JobRun], is_counted: fn(JobState) -> bool) -> u64 {
    runs.iter().filter(|run| is_counted(run.state)).map(JobRun::count).sum()
}

/// Returns how many jobs of a partition wait at most. Holes in the stream count, too.
pub(super) fn waiting_in(queue: QueueInfo<'_>, stream: &StreamInfo) -> u64 {
    let partition = partition_message(queue, stream);
    partition.waiting + stream.records_from(partition.next_seq)
}

/// Describes a partition. Its `waiting` has only the pending jobs so far: the new ones are the
/// records from `next_seq` on.
fn partition_message(queue: QueueInfo<'_>, stream: &StreamInfo) -> v1::QueuePartition {
    let own = queue.partition(stream.id);
    let (topic, partition) = stream.name.split();
    let next_seq = own.cursor().max(stream.first_seq);
    let oldest_seq = match own.runs().first() {
        Some(run) => Some(run.seqs.start),
        None if next_seq < stream.next_seq => Some(next_seq),
        None => None,
    };
    v1::QueuePartition {
        stream: stream.name.to_string(),
        topic: topic.to_owned(),
        partition,
        next_seq,
        end_seq: stream.next_seq,
        waiting: count_jobs(own.runs(), |state| matches!(state, JobState::Waiting(_))),
        held: count_jobs(own.runs(), |state| state.holder().is_some()),
        oldest_seq,
        oldest_age_ms: None,
    }
}

/// Returns the record that has the age of a partition's oldest job. For a job that is read from its
/// dead letter, it is that letter.
pub(super) fn oldest_in(queue: QueueInfo<'_>, stream: &StreamInfo) -> Option<Unread> {
    let own = queue.partition(stream.id);
    let Some(run) = own.runs().first() else { return Unread::of(stream, own.cursor()) };
    let Some(letter) = run.letter else { return Unread::of(stream, run.seqs.start) };
    let name = queue.catalog().name_of(letter.stream_id)?.clone();
    Some(Unread::at(ReadSource { name, id: Some(letter.stream_id) }, letter.seq))
}

fn message(
    queue: QueueInfo<'_>,
    streams: &[StreamInfo],
    obstacle: Option<String>,
) -> v1::QueueInfo {
    let settings = queue.settings();
    let totals = queue.totals();
    v1::QueueInfo {
        name: queue.name.to_string(),
        topics: queue.topics().into_iter().map(str::to_owned).collect(),
        settings: Some(v1::QueueSettings {
            lease_ms: Some(millis(settings.lease)),
            max_deliveries: Some(settings.deliveries_max.into()),
            retry_delay_ms: Some(millis(settings.retry_delay)),
            max_pending: Some(settings.pending_max),
            dead_letters: Some(
                settings.dead_letters.map(|topic| topic.to_string()).unwrap_or_default(),
            ),
        }),
        dead: queue.dead(),
        accepted: totals.accepted,
        redelivered: totals.redelivered,
        lost: totals.lost,
        died: totals.dead,
        obstacle,
        partitions: streams.iter().map(|stream| partition_message(queue, stream)).collect(),
        ..Default::default()
    }
}

impl QueuePage {
    /// Copies the first `limit` of these queues, at a log time, and adds their memory to `claim`.
    /// `refuses_records` says that the disks are full.
    pub(crate) fn of<'a>(
        mut all: impl Iterator<Item = QueueInfo<'a>>,
        limit: usize,
        (log_ms, refuses_records): (u64, bool),
        claim: &MemoryClaim,
    ) -> Result<Self, ApiError> {
        let mut queues = Vec::new();
        let mut oldest = Vec::new();
        while queues.len() < limit
            && oldest.len() < PAGE_PARTITIONS
            && let Some(queue) = all.next()
        {
            let streams = queue.streams();
            let names =
                streams.iter().map(|stream| stream.name.as_str()).chain([queue.name.as_str()]);
            claim.add(names.map(|name| ITEM_MEMORY + text_memory(name)).sum())?;
            oldest.extend(streams.iter().map(|stream| oldest_in(queue, stream)));
            let obstacle = describe_obstacle(queue, log_ms, refuses_records);
            queues.push(UnmeasuredQueue { queue: message(queue, &streams, obstacle), streams });
        }
        Ok(Self { queues, oldest, more: all.next().is_some(), log_ms })
    }

    /// Adds the new jobs and the ages, and sums them up for each queue. The answer has the figures
    /// of each partition only `with_partitions`.
    pub(crate) async fn measure(
        self,
        node: &NodeHandle,
        with_partitions: bool,
    ) -> v1::ListQueuesResponse {
        let mut ages = Ages::new(node, self.log_ms).of(&self.oldest).await.into_iter();
        let mut counter = Counter::new(node);
        let mut queues = Vec::new();
        for UnmeasuredQueue { mut queue, streams } in self.queues {
            for (partition, stream) in queue.partitions.iter_mut().zip(&streams) {
                partition.waiting += counter.records_from(stream, partition.next_seq).await;
                partition.oldest_age_ms = ages.next().flatten();
                queue.waiting += partition.waiting;
                queue.held += partition.held;
                queue.oldest_age_ms = queue.oldest_age_ms.max(partition.oldest_age_ms);
            }
            let partitions = if with_partitions { queue.partitions } else { Vec::new() };
            queues.push(v1::QueueInfo { partitions, ..queue });
        }
        v1::ListQueuesResponse { queues, more: self.more }
    }
}

impl Context {
    /// Describes a queue.
    pub(crate) async fn queue(
        &self,
        name: &str,
        linearizable: bool,
        deadline: Instant,
    ) -> Result<Reserved<v1::QueueInfo>, ApiError> {
        let name = &queue_name(name)?;
        let describe = |claim: MemoryClaim, deadline| async move {
            let view = self.node.view(linearizable, deadline).await?;
            let refuses_records = self.node.condition.borrow().refuses_records;
            let only = std::iter::once(self.find_queue(&view, name)?);
            let page = QueuePage::of(only, 1, (view.log_ms, refuses_records), &claim)?;
            drop(view);
            let with_partitions = true;
            Ok(page.measure(&self.node, with_partitions).await.queues.remove(0))
        };
        self.node.reserved(deadline, describe).await
    }

    /// Lists the queues that the client may see. The route has checked that it may read some
    /// stream.
    pub(crate) async fn queues(
        &self,
        request: v1::ListQueuesRequest,
        listing: Listing,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListQueuesResponse>, ApiError> {
        let linearizable = is_linearizable(request.consistency)?;
        let v1::ListQueuesRequest { prefix, after, limit, topic, .. } = request;
        let limit = if limit == 0 { LIST_MAX } else { LIST_MAX.min(limit as usize) };
        let prefixes = rights_of(self.principal()?).prefixes;
        let selection = &QueueSelection { prefix, after, topic, prefixes, listing };
        let list = |claim: MemoryClaim, deadline| async move {
            // There is no ranking if the list is in the order of the names.
            let ranking = self.rank_queues(selection, linearizable, &claim, deadline).await?;
            let selection = selection.clone();
            let refuses_records = self.node.condition.borrow().refuses_records;
            let look = move |catalog: &Catalog, log_ms| {
                let queues: Box<dyn Iterator<Item = _>> = match &ranking {
                    Some(names) => {
                        Box::new(names.iter().filter_map(|name| catalog.queue(name.as_str())))
                    }
                    None => Box::new(selection.queues(catalog)),
                };
                let queues = queues.skip(selection.listing.skip);
                QueuePage::of(queues, limit, (log_ms, refuses_records), &claim)
            };
            let page = self.node.scan_with_time(linearizable, deadline, look).await??;
            let with_partitions = false;
            Ok(page.measure(&self.node, with_partitions).await)
        };
        self.node.reserved(deadline, list).await
    }
}
