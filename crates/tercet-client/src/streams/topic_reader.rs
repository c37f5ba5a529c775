//! A read of all partitions of a topic. One request, `Streams.ReadTopic`, gets the next pages of
//! many, and names the place in each. So any node can answer the next one.
//!
//! The *backlog* is what the topic holds when the read begins. Its records are merged by their
//! times, which needs the next record of every partition:
//!
//! ```text
//!  partition 0   10:01  10:04          the merge returns 10:01, 10:02 and 10:03. Then partition 1
//!  partition 1   10:02  10:03  …       has run dry, and 10:04 must wait for its next page
//! ```
//! After the backlog, a follower gets new records as they arrive.

mod partition;

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tonic::Request;

pub(super) use self::partition::Partition;
use self::partition::memory_of;
use super::{ReadOptions, Start, StreamHandle, consistency};
use crate::client::Node;
use crate::connection::streams_client;
use crate::error::{ApiError, Outcome, Reason};
use crate::retry::TIMEOUT;
use crate::v1;

/// About the most memory of the records that have arrived. Each partition may hold one record beyond it.
const BUFFER_BYTES: usize = 64 << 20;
/// The most memory that one partition gets of that.
const SHARE_BYTES_MAX: usize = 4 << 20;
/// About the most memory of the records that one call returns.
const PAGE_BYTES: usize = 16 << 20;
/// How long a follower's request waits for a record. A paused node is noticed only after it.
const LONG_POLL: Duration = Duration::from_secs(1);

/// A record with the number of its partition.
#[derive(Clone, PartialEq, Debug)]
pub struct TopicRecord {
    /// The partition that holds it.
    pub partition: u32,
    /// Its sequence number counts within that partition.
    pub record: v1::StreamRecord,
}

/// The records of all partitions of a topic. The records that exist at its start are merged by their times, and
/// each partition keeps its order. [`StreamHandle::read_topic`] returns it.
///
/// It holds about 64 MiB, or one record of each partition if that is more. Its calls can be cancelled, as in
/// `select!`, and can be repeated after an error: no record is lost.
#[derive(Debug)]
pub struct TopicReader {
    topic: StreamHandle,
    options: ReadOptions,
    pub(super) partitions: Vec<Partition>,
    /// The number of records that it may still return.
    left: u64,
    /// If it returns only the last so many records of the backlog: their number.
    last: Option<u64>,
    /// The records that are merged, and not returned yet.
    merged: VecDeque<TopicRecord>,
    /// The number of requests that were answered.
    answers: u64,
    /// The error of [`Self::read_ahead`], which the next call returns.
    failed_ahead: Option<ApiError>,
}

impl StreamHandle {
    /// Begins a read of all partitions of this topic. [`Start::Last`] counts the records of the whole topic. A
    /// follower also reads the partitions that are added, from their beginning.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such topic. [`Reason::Invalid`] for [`Start::Seq`] if it has several
    /// partitions, because each has its own numbers.
    pub async fn read_topic(
        &self,
        start: Start,
        options: ReadOptions,
    ) -> Result<TopicReader, ApiError> {
        let streams = self.describe_all(options.local).await?;
        if matches!(start, Start::Seq(_)) && streams.len() > 1 {
            let why = format!("each partition of {} has its own numbers: read one", self.name());
            return Err(ApiError::new(Reason::Invalid, why).with_stream(self.name(), None));
        }
        let mut reader = TopicReader::new(self, &streams, start, options);
        // Otherwise `Start::End` would mean the end at the time of the first call.
        reader.fetch_backlog().await?;
        Ok(reader)
    }
}

impl TopicReader {
    /// Returns what [`StreamHandle::read_topic`] does, for the result of [`StreamHandle::partitions`]. It makes no
    /// request, so its start is fixed by its first call.
    pub fn new(
        topic: &StreamHandle,
        partitions: &[v1::StreamInfo],
        start: Start,
        options: ReadOptions,
    ) -> Self {
        let purged_seq = options.purged_seq.filter(|_| matches!(start, Start::Seq(_)));
        let partition = |stream: &v1::StreamInfo| Partition::new(stream.id, start, purged_seq);
        Self {
            topic: topic.client().stream(topic.name()),
            options,
            partitions: partitions.iter().map(partition).collect(),
            left: options.limit.unwrap_or(u64::MAX),
            last: if let Start::Last(count) = start { Some(count) } else { None },
            merged: VecDeque::new(),
            answers: 0,
            failed_ahead: None,
        }
    }

    /// Returns the number of partitions that it reads.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("a topic has few partitions")
    }

    /// Returns the next records, at least one, or `None` at the end of the read.
    ///
    /// # Errors
    /// As [`Reader::next`](super::Reader::next), and [`ApiError::stream`] names the partition.
    /// [`Reason::UpgradeNeeded`] if all nodes are of release 0.4.0.
    pub async fn next_page(&mut self) -> Result<Option<Vec<TopicRecord>>, ApiError> {
        loop {
            let page = self.poll().await?;
            if page.as_ref().is_none_or(|records| !records.is_empty()) {
                return Ok(page);
            }
        }
    }

    /// Does the same, but a follower gets an empty list when a second has passed without a record.
    ///
    /// # Errors
    /// As [`Self::next_page`].
    // As an `async fn`, it would be compiled in the caller's crate, which may not be optimised.
    #[inline(never)]
    pub fn poll(&mut self) -> BoxFuture<'_, Result<Option<Vec<TopicRecord>>, ApiError>> {
        Box::pin(async move {
            if let Some(error) = self.failed_ahead.take() {
                return Err(error);
            }
            while self.merged.is_empty() || self.last.is_some() {
                if self.left == 0 {
                    return Ok(None);
                }
                if !self.partitions.iter().any(Partition::has_backlog) {
                    // The last records of the backlog are known now.
                    if self.last.take().is_some() {
                        continue;
                    }
                    return if self.options.follow { self.poll_live().await } else { Ok(None) };
                }
                self.fetch_backlog().await?;
                self.merge();
            }
            let count = self.merged.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
            let records = Vec::from_iter(std::mem::take(&mut self.merged).into_iter().take(count));
            self.left -= records.len() as u64;
            Ok((!records.is_empty()).then_some(records))
        })
    }

    /// Fetches the part of the backlog for which the next call would wait. Let it run while the last records are
    /// processed. It leaves an error to that call.
    #[inline(never)]
    pub fn read_ahead(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.left > 0 && self.failed_ahead.is_none() {
                self.failed_ahead = self.fetch_backlog().await.err();
            }
        })
    }

    /// Fetches pages until each partition has the next record of its backlog, or is at the end of that.
    async fn fetch_backlog(&mut self) -> Result<(), ApiError> {
        while self.partitions.iter().any(Partition::is_dry) {
            let share = self.share_bytes();
            // Partitions with few records left join the request. Each would soon need one of its own.
            let is_wanted =
                |partition: &Partition| partition.lacks_backlog() && partition.memory() < share / 2;
            self.fetch(is_wanted, self.options.follow.then_some(Duration::ZERO)).await?;
        }
        Ok(())
    }

    /// Moves the earliest records to `merged`, until a partition runs dry.
    fn merge(&mut self) {
        let mut heads = BinaryHeap::new();
        for (number, partition) in (0_u32..).zip(&self.partitions) {
            heads.extend(partition.backlog_time().map(|time_ms| Reverse((time_ms, number))));
        }
        let mut memory = 0;
        while let Some(mut earliest) = heads.peek_mut() {
            let Reverse((_, number)) = *earliest;
            let partition = &mut self.partitions[number as usize];
            let record = partition.pop().expect("it has a head");
            memory += memory_of(&record);
            self.merged.push_back(TopicRecord { partition: number, record });
            let count = self.merged.len() as u64;
            let is_full = match self.last {
                Some(last) => {
                    self.merged.pop_front_if(|_| count > last);
                    false
                }
                None => count >= self.left || memory >= PAGE_BYTES,
            };
            if is_full || partition.is_dry() {
                return;
            }
            match partition.backlog_time() {
                Some(time_ms) => *earliest = Reverse((time_ms, number)),
                None => drop(PeekMut::pop(earliest)),
            }
        }
    }

    /// Returns the records after the backlog that have arrived, or that one request gets.
    async fn poll_live(&mut self) -> Result<Option<Vec<TopicRecord>>, ApiError> {
        if self.partitions.iter().all(|partition| partition.memory() == 0) {
            self.fetch(|_| true, Some(LONG_POLL)).await?;
        }
        let mut records = Vec::new();
        for (number, partition) in (0..).zip(&mut self.partitions) {
            while self.left > 0
                && let Some(record) = partition.pop()
            {
                records.push(TopicRecord { partition: number, record });
                self.left -= 1;
            }
        }
        Ok(Some(records))
    }

    /// Returns the memory that the next page of a partition may take.
    fn share_bytes(&self) -> usize {
        let unfinished = self.partitions.iter().filter(|partition| partition.has_backlog()).count();
        (BUFFER_BYTES / unfinished.max(1)).min(SHARE_BYTES_MAX)
    }

    /// Asks once for the next pages of some partitions, and takes them.
    async fn fetch(
        &mut self,
        is_wanted: impl Fn(&Partition) -> bool,
        wait: Option<Duration>,
    ) -> Result<(), ApiError> {
        let mut wanted = Vec::from_iter((0..).zip(&self.partitions).filter(|it| is_wanted(it.1)));
        // A node prefers the first ones.
        wanted.sort_by_key(|(_, partition)| (!partition.is_dry(), partition.served_at()));
        let share = self.share_bytes();
        let fitting = (share / size_of::<v1::StreamRecord>()) as u64;
        let request = v1::ReadTopicRequest {
            topic: self.topic.name().to_owned(),
            partitions: wanted.iter().map(|(number, partition)| partition.start(*number)).collect(),
            limit: Some(if self.last.is_some() { fitting } else { fitting.min(self.left.max(1)) }),
            max_bytes: share as u64,
            wait_ms: wait.map(|wait| wait.as_millis().try_into().expect("it is short")),
            consistency: consistency(self.options.local),
        };
        let answer = self.ask(&request, wait.unwrap_or_default()).await?;
        self.take(&request, answer)
    }

    async fn ask(
        &self,
        request: &v1::ReadTopicRequest,
        wait: Duration,
    ) -> Result<v1::ReadTopicResponse, ApiError> {
        let client = self.topic.client();
        let attempt = |node: Node, timeout| {
            let mut call = Request::new(request.clone());
            call.set_timeout(timeout);
            let has_position = true;
            client.pin.add_to(call.metadata_mut(), has_position);
            async move { streams_client(&node.channel).read_topic(call).await }
        };
        let answer = client.retry((TIMEOUT, wait), attempt, &mut false).await;
        answer.map_err(|error| error.with_outcome(Outcome::NotAppended))
    }

    /// Gives each partition of a request its part of the answer.
    fn take(
        &mut self,
        request: &v1::ReadTopicRequest,
        answer: v1::ReadTopicResponse,
    ) -> Result<(), ApiError> {
        self.answers += 1;
        let mut at_end = BTreeSet::from_iter(request.partitions.iter().map(|it| it.partition));
        for number in &answer.postponed {
            at_end.remove(number);
        }
        let shares_buffer = answer.pages.len() > 1;
        for v1::PartitionPage { partition: number, page } in answer.pages {
            let Some(mut page) = page.filter(|_| at_end.remove(&number)) else {
                let why = format!("the node's answer has a wrong page of partition {number}");
                return Err(ApiError::new(Reason::Internal, why).with_outcome(Outcome::NotAppended));
            };
            if shares_buffer {
                partition::unshare(&mut page.records);
            }
            self.partitions[number as usize].take(page, self.options.follow, self.answers)?;
        }
        for number in at_end {
            self.partitions[number as usize].note_end()?;
        }
        if self.options.follow {
            let count = self.partitions.len().max(answer.partition_count as usize);
            self.partitions.resize_with(count, Partition::added);
        }
        Ok(())
    }
}
