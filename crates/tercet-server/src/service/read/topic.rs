//! Reads many partitions of a topic at once, for gRPC and HTTP. The client keeps the places, so the
//! node remembers nothing between two requests.
//!
//! ```text
//!  survey ─► some are behind ─► read their pages in one pass over the log ─► answer
//!     ▲   └► all are at their ends ─► a follower waits for a change ─┐
//!     └──────────────────────────────────────────────────────────────┘
//! ```
//! The survey looks at a view of the catalog, so a partition without news costs the driver nothing.
//!
//! A linearizable read that does not follow is *whole*: it must get all records that were
//! acknowledged before it began. A partition in which an open transaction hides those is *held
//! back*. It is postponed while others have pages, and then the read waits for the transaction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_client::v1::partition_start::Start as WantedStart;
use tercet_client::{ApiError, v1};
use tercet_streams::{Ends, Name, PARTITIONS_MAX, Start};
use tokio::sync::Notify;

use super::cursor::{check_start, read_many};
use crate::budget;
use crate::command::steps::name_of;
use crate::command::{DriverCommand, Page, RANGES_MAX, Range, ReadSource, Reserved, invalid};
use crate::security::Right;
use crate::service::cluster::clients::Flow;
use crate::service::write::intake::{is_linearizable, too_large};
use crate::service::{Context, Mode};

/// The most records of a partition, if the client gives no limit.
const LIMIT_DEFAULT: u64 = 1000;
/// About the most bytes of records in an answer.
const ANSWER_BYTES: usize = 4 << 20;
/// The longest wait of a follower.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The longest request. It has room for all partitions of a topic, also in indented JSON.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// About the memory for each partition of a request, while it waits and while it is surveyed.
const LISTED_BYTES: usize = 256;

/// Refuses a request that is too long, before it is decoded.
pub(crate) fn check_request_bytes(bytes: usize) -> Result<(), ApiError> {
    if bytes > REQUEST_BYTES_MAX {
        return Err(too_large("the list of partitions", REQUEST_BYTES_MAX));
    }
    Ok(())
}

/// A valid request.
#[derive(Debug)]
pub(crate) struct TopicRead {
    topic: Name,
    starts: Vec<v1::PartitionStart>,
    /// The most records and bytes of each page.
    limit: u64,
    bytes_max: u64,
    /// How long a follower waits; `None` if the client does not follow.
    wait: Option<Duration>,
    is_linearizable: bool,
    deadline: Instant,
}

/// The answer to a [`TopicRead`].
#[derive(Debug)]
pub(crate) struct TopicPages {
    pub(crate) pages: Vec<PartitionPage>,
    /// The partitions that are not at their ends, and have no page.
    pub(crate) postponed: Vec<u32>,
    pub(crate) partition_count: u32,
}

#[derive(Debug)]
pub(crate) struct PartitionPage {
    pub(crate) partition: u32,
    pub(crate) page: Page,
    /// The number before which the client must read on.
    pub(crate) end_seq: u64,
}

/// The result of comparing a request with the catalog.
struct Survey {
    /// The ids of all partitions of the topic.
    ids: Vec<u64>,
    /// The partitions of the request that need a read, in its order.
    behind: Vec<PartitionRead>,
}

/// The read of one partition.
struct PartitionRead {
    partition: u32,
    range: Range,
    /// The `purged_seq` that the client has seen.
    purged_seq: Option<u64>,
    /// In a whole read, the number after the records that were acknowledged before it; otherwise 0.
    acknowledged_seq: u64,
}

impl TopicRead {
    pub(crate) fn of(request: v1::ReadTopicRequest, deadline: Instant) -> Result<Self, ApiError> {
        if let Some((topic, _)) = request.topic.split_once(':') {
            return Err(invalid(format!("name the topic {topic}, and list its partitions")));
        }
        let mut listed = BTreeSet::new();
        for &v1::PartitionStart { partition, .. } in &request.partitions {
            if partition >= PARTITIONS_MAX {
                return Err(invalid(format!("no topic has a partition {partition}")));
            }
            if !listed.insert(partition) {
                return Err(invalid(format!("partition {partition} is listed twice")));
            }
        }
        Ok(Self {
            topic: name_of("topic", &request.topic)?,
            starts: request.partitions,
            limit: request.limit.unwrap_or(LIMIT_DEFAULT),
            bytes_max: if request.max_bytes == 0 { u64::MAX } else { request.max_bytes },
            wait: request.wait_ms.map(|ms| Duration::from_millis(ms.into()).min(WAIT_MAX)),
            is_linearizable: is_linearizable(request.consistency)?,
            deadline,
        })
    }

    const fn is_whole(&self) -> bool {
        self.is_linearizable && self.wait.is_none()
    }

    /// Returns whether a read from `start` on would neither get a record, nor fail, nor wait for a
    /// transaction.
    fn is_at_end(&self, start: Start, ends: Ends) -> bool {
        let Start::Seq(seq) = start else { return false };
        let end_seq = if self.is_whole() { ends.next_seq() } else { ends.stable_seq() };
        // Only a follower may begin beyond the end.
        seq >= end_seq && (self.wait.is_some() || seq <= ends.next_seq())
    }
}

impl TopicPages {
    fn record_bytes(&self) -> u64 {
        let records = self.pages.iter().flat_map(|part| &part.page.records);
        records.map(|record| record.bytes() as u64).sum()
    }
}

impl Survey {
    /// Returns the partitions that this request reads, and the others.
    fn split(&self) -> (&[PartitionRead], &[PartitionRead]) {
        self.behind.split_at(self.behind.len().min(RANGES_MAX))
    }
}

impl PartitionRead {
    /// Returns whether an open transaction hides records that belong into this page, and it has no
    /// others.
    fn is_held_back(&self, page: &Page) -> bool {
        let stable_seq = page.ends.stable_seq();
        if stable_seq >= self.acknowledged_seq {
            return false;
        }
        let has_found_nothing = page.records.is_empty() && page.resume_seq >= stable_seq;
        match self.range.start {
            // The last records are others once the hidden ones appear.
            Start::Last(count) => count > 0,
            Start::Since(_) => has_found_nothing,
            Start::First | Start::Seq(_) => has_found_nothing && self.range.limit > 0,
        }
    }

    /// Refuses a page that lacks a tombstone, or that begins beyond the end.
    fn check(&self, page: &Page, follows: bool) -> Result<(), ApiError> {
        if let Start::Seq(from) = self.range.start
            && let Some(known) = self.purged_seq
        {
            let stream = self.range.source.name.as_str();
            ApiError::check_tombstones(stream, from, known, page.purged_seq)?;
        }
        if follows { Ok(()) } else { check_start(&self.range, page.ends.next_seq()) }
    }
}

impl Context {
    /// Carries out a read, and returns its answer in the form of a protocol.
    pub(crate) async fn read_topic(
        &self,
        read: &TopicRead,
        encode: fn(TopicPages) -> Vec<u8>,
    ) -> Result<Reserved<Vec<u8>>, ApiError> {
        self.allow(Right::Read, &read.topic)?;
        let of_requests = self.intake.read_requests.share_of(&self.node.client);
        let _listed = of_requests.take(read.starts.len() * LISTED_BYTES)?;
        let mut survey = self.survey(read, read.is_linearizable).await?;
        if let Some(wait) = read.wait
            && survey.behind.is_empty()
            && !wait.is_zero()
        {
            survey = self.await_records(read, survey.ids, Instant::now() + wait).await?;
        }
        let mut bytes_min = 0;
        loop {
            let Reserved(answer, mut taken) = self.read_pages(read, &survey, bytes_min).await?;
            let read_bytes = answer.record_bytes();
            let body = budget::shrink(encode(answer));
            // Text can be several times as long as its records. Without room, it is made again.
            if taken.resize(body.len()).is_ok() {
                if read_bytes > 0 {
                    self.node.count(Flow::Read, &read.topic, read_bytes);
                }
                return Ok(Reserved(body, taken));
            }
            bytes_min = body.len();
        }
    }

    /// Finds the partitions that need a read.
    async fn survey(&self, read: &TopicRead, is_linearizable: bool) -> Result<Survey, ApiError> {
        let deadline = Mode::new(is_linearizable, read.deadline).deadline;
        let view = self.node.view(is_linearizable, deadline).await?;
        let ids = view.catalog.partitions(&read.topic);
        if ids.is_empty() {
            return Err(view.missing(&read.topic));
        }
        let mut behind = Vec::new();
        for wanted in &read.starts {
            let start = start_of(wanted);
            let id = ids.get(wanted.partition as usize).copied();
            // The read says what is wrong with a partition that is missing, or has another id.
            let is_known = wanted.stream_id.is_none() || wanted.stream_id == id;
            let ends = id.filter(|_| is_known).and_then(|id| view.ends(id));
            if ends.is_some_and(|ends| read.is_at_end(start, ends)) {
                continue;
            }
            let name = read.topic.partition(wanted.partition).expect("the number was checked");
            let source = ReadSource { name, id: wanted.stream_id.or(id) };
            let range = Range::new(source, start, read.limit, read.bytes_max);
            behind.push(PartitionRead {
                partition: wanted.partition,
                range: Range { up_to_damage: true, ..range },
                purged_seq: wanted.purged_seq,
                acknowledged_seq: ends.filter(|_| read.is_whole()).map_or(0, Ends::next_seq),
            });
        }
        Ok(Survey { ids, behind })
    }

    /// Waits until a partition of the request needs a read, or the time is up. An added partition
    /// wakes nobody, so the client learns of it with the answer.
    async fn await_records(
        &self,
        read: &TopicRead,
        ids: Vec<u64>,
        until: Instant,
    ) -> Result<Survey, ApiError> {
        let partition_count = ids.len();
        let wake = Arc::new(Notify::new());
        // A node that stops fails the survey.
        let watch = DriverCommand::Watch { streams: ids, wake: Arc::downgrade(&wake) };
        let _ = self.node.commands.send(watch);
        // A plain log appends to `default` without the catalog, which alone notifies `wake`.
        let mut progress = self.node.progress();
        let ended = self.freshness.end_of_stream(&self.node, !read.is_linearizable);
        let mut ended = std::pin::pin!(ended);
        loop {
            progress.mark_unchanged();
            // The first survey has had the barrier.
            let is_linearizable = false;
            let survey = self.survey(read, is_linearizable).await?;
            if !survey.behind.is_empty() || survey.ids.len() != partition_count {
                return Ok(survey);
            }
            tokio::select! {
                biased;
                error = &mut ended => return Err(error),
                () = tokio::time::sleep_until(until.into()) => {
                    return self.survey(read, is_linearizable).await;
                }
                () = wake.notified() => {}
                Ok(()) = progress.changed(), if read.topic.is_default() => {}
            }
        }
    }

    /// Reads the pages of a survey. If all are held back, it waits for their transactions.
    async fn read_pages(
        &self,
        read: &TopicRead,
        survey: &Survey,
        bytes_min: usize,
    ) -> Result<Reserved<TopicPages>, ApiError> {
        let (now, _) = survey.split();
        let first = self.read_once(read, survey, bytes_min).await?;
        if now.is_empty() || !first.0.pages.is_empty() {
            return Ok(first);
        }
        // The wait must hold no memory.
        drop(first);
        for PartitionRead { range, acknowledged_seq, .. } in now {
            self.node.await_stable(&range.source, *acknowledged_seq, read.deadline).await?;
        }
        self.read_once(read, survey, bytes_min).await
    }

    /// Reads the pages of a survey, and postpones the partitions that are held back.
    async fn read_once(
        &self,
        read: &TopicRead,
        survey: &Survey,
        bytes_min: usize,
    ) -> Result<Reserved<TopicPages>, ApiError> {
        let (now, later) = survey.split();
        let mut answer = TopicPages {
            pages: Vec::new(),
            postponed: later.iter().map(|part| part.partition).collect(),
            partition_count: u32::try_from(survey.ids.len()).expect("a topic has few partitions"),
        };
        let ranges: Vec<Range> = now.iter().map(|part| part.range.clone()).collect();
        let (pages, taken) =
            read_many(&self.node, &ranges, ANSWER_BYTES, Mode::local(), bytes_min).await?;
        for (part, page) in now.iter().zip(pages) {
            let page = page?;
            part.check(&page, read.wait.is_some())?;
            if part.is_held_back(&page) {
                answer.postponed.push(part.partition);
                continue;
            }
            let end_seq = page.end_seq().max(part.acknowledged_seq);
            answer.pages.push(PartitionPage { partition: part.partition, page, end_seq });
        }
        Ok(Reserved(answer, taken))
    }
}

const fn start_of(wanted: &v1::PartitionStart) -> Start {
    match wanted.start {
        None | Some(WantedStart::FromSeq(0)) => Start::First,
        Some(WantedStart::FromSeq(seq)) => Start::Seq(seq),
        Some(WantedStart::SinceMs(time_ms)) => Start::Since(time_ms),
        Some(WantedStart::Last(count)) => Start::Last(count),
    }
}
