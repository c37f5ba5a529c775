//! The place of a [`TopicReader`](super::TopicReader) in one partition, and the records that wait there.
//!
//! ```text
//!   returned │ arrived │ at the nodes │ appended since the first page
//!            ▲         ▲              ▲
//!        position    start       backlog_seq
//! ```
//! A follower's `start` moves on beyond `backlog_seq`.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::error::{ApiError, Outcome, Reason};
use crate::streams::Start;
use crate::streams::reader::seq_after;
use crate::v1;
use crate::v1::partition_start::Start as WireStart;

#[derive(Debug)]
pub(in crate::streams) struct Partition {
    /// The id of its stream. That of an added partition comes with the first page.
    id: Option<u64>,
    /// Where the next page begins.
    start: Start,
    /// The number at which the backlog ends; `None` before the first answer.
    backlog_seq: Option<u64>,
    arrived: VecDeque<v1::StreamRecord>,
    /// The memory of `arrived`.
    memory: usize,
    /// The highest `purged_seq` of any page, and of the read that this one continues.
    purged_seq: Option<u64>,
    /// The same when the first page had arrived; `None` before that.
    first_purged_seq: Option<u64>,
    /// The number of the last answer that has moved it on.
    served_at: u64,
}

impl Partition {
    pub(in crate::streams) const fn new(id: u64, start: Start, purged_seq: Option<u64>) -> Self {
        Self {
            id: Some(id),
            start,
            backlog_seq: None,
            arrived: VecDeque::new(),
            memory: 0,
            purged_seq,
            first_purged_seq: None,
            served_at: 0,
        }
    }

    /// Returns a partition that was added during the read, and so has no backlog.
    pub(super) fn added() -> Self {
        Self { id: None, backlog_seq: Some(0), ..Self::new(0, Start::First, None) }
    }

    pub(in crate::streams) const fn id(&self) -> Option<u64> {
        self.id
    }

    /// Returns the number after the records that were taken out, if that is known.
    pub(in crate::streams) fn position(&self) -> Option<u64> {
        self.arrived.front().map(|record| record.seq).or(self.start_seq())
    }

    /// Returns how far compaction had removed tombstones when its read began, if a page has said so.
    pub(in crate::streams) const fn first_purged_seq(&self) -> Option<u64> {
        self.first_purged_seq
    }

    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    pub(super) const fn served_at(&self) -> u64 {
        self.served_at
    }

    const fn start_seq(&self) -> Option<u64> {
        if let Start::Seq(seq) = self.start { Some(seq) } else { None }
    }

    /// Returns whether a part of the backlog may still be at the nodes.
    pub(super) fn lacks_backlog(&self) -> bool {
        self.backlog_seq.is_none_or(|end_seq| self.start_seq().unwrap_or(1) < end_seq)
    }

    /// Returns the time of the next record, if that has arrived and belongs to the backlog.
    pub(super) fn backlog_time(&self) -> Option<u64> {
        let next = self.arrived.front()?;
        (Some(next.seq) < self.backlog_seq).then_some(next.time_ms)
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.lacks_backlog() || self.backlog_time().is_some()
    }

    /// Returns whether the merge must wait for its next page.
    pub(super) fn is_dry(&self) -> bool {
        self.arrived.is_empty() && self.lacks_backlog()
    }

    pub(super) fn pop(&mut self) -> Option<v1::StreamRecord> {
        let record = self.arrived.pop_front()?;
        self.memory -= memory_of(&record);
        if self.arrived.is_empty() {
            // A thousand empty lists could otherwise keep the room of their largest pages.
            self.arrived = VecDeque::new();
        }
        Some(record)
    }

    /// Returns its part of a request.
    pub(super) const fn start(&self, number: u32) -> v1::PartitionStart {
        let start = match self.start {
            Start::First => None,
            Start::Seq(seq) => Some(WireStart::FromSeq(seq)),
            Start::SinceMs(time_ms) => Some(WireStart::SinceMs(time_ms)),
            Start::Last(count) => Some(WireStart::Last(count)),
            Start::End => Some(WireStart::Last(0)),
        };
        v1::PartitionStart {
            partition: number,
            start,
            stream_id: self.id,
            purged_seq: self.purged_seq,
        }
    }

    /// Takes a page that has come with the answer of this number.
    pub(super) fn take(
        &mut self,
        page: v1::ReadRecordsResponse,
        follows: bool,
        answer: u64,
    ) -> Result<(), ApiError> {
        if self.id.is_none() {
            // All records of an added partition are new. If some are gone, the next request fails.
            self.id = Some(page.stream_id);
            self.start = Start::Seq(1);
            if page.first_seq > 1 {
                return Ok(());
            }
        }
        let mut records = page.records;
        let first_seq = records.first().map_or(page.resume_seq, |record| record.seq);
        let from_seq = self.start_seq().filter(|seq| *seq > 0).unwrap_or(first_seq);
        seq_after(from_seq, &records, page.compacted_seq.max(page.aborted_seq))?;

        let mut backlog_seq = self.backlog_seq.unwrap_or(page.next_seq);
        let mut resume_seq = page.resume_seq;
        if !follows {
            // A record before the end may have given way to one that came after it.
            backlog_seq = backlog_seq.max(page.compacted_seq);
            records.retain(|record| record.seq < backlog_seq);
            resume_seq = resume_seq.min(backlog_seq);
        }
        self.backlog_seq = Some(backlog_seq);

        // A reader that has got nothing yet keeps its start, so that a trim cannot overtake it.
        let has_found_no_room = records.is_empty() && resume_seq == page.first_seq;
        if self.start == Start::First && has_found_no_room && resume_seq < page.next_seq {
            return Ok(());
        }
        if !records.is_empty() || resume_seq > from_seq {
            self.served_at = answer;
        }
        self.start = Start::Seq(resume_seq);
        self.purged_seq = self.purged_seq.max(Some(page.purged_seq));
        self.first_purged_seq = self.first_purged_seq.or(self.purged_seq);
        self.memory += records.iter().map(memory_of).sum::<usize>();
        self.arrived.extend(records);
        Ok(())
    }

    /// Notes that a node has no record from its start on.
    pub(super) fn note_end(&mut self) -> Result<(), ApiError> {
        let start_seq = self.start_seq();
        if start_seq.is_none() || start_seq < self.backlog_seq {
            // A local read has gone on at another node.
            let why = "this node lacks records that the read has seen at another: try again";
            return Err(ApiError::new(Reason::Repairing, why).with_outcome(Outcome::NotAppended));
        }
        self.backlog_seq = self.backlog_seq.or(start_seq);
        Ok(())
    }
}

/// Returns about the memory of a record.
pub(super) fn memory_of(record: &v1::StreamRecord) -> usize {
    let header = |it: &v1::Header| size_of::<v1::Header>() + it.name.len() + it.value().len();
    let headers: usize = record.headers.iter().map(header).sum();
    size_of::<v1::StreamRecord>() + record.value().len() + record.key().len() + headers
}

/// Copies records out of the buffer of their answer. One that waits for long would keep all of that in memory.
pub(super) fn unshare(records: &mut [v1::StreamRecord]) {
    for v1::StreamRecord { value, key, headers, .. } in records {
        let of_headers = headers.iter_mut().map(|header| &mut header.value);
        for bytes in [value, key].into_iter().chain(of_headers).flatten() {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
}
