//! Fills the response to a `Fetch`, within limits that count bytes on the wire.
//!
//! A cursor counts only the content of records, so a page may be too long once it is encoded, and is then cut.
//! Only the first record of the response may exceed the limits, with its batch if that is compressed. Otherwise
//! its consumer could never pass it.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tercet_client::ApiError;
use tercet_kafka::{BATCH_HEAD_BYTES, RECORD_BYTES_MIN, cut_batches, encode_marker, encode_page};
use tercet_replica::{Ends, Isolation, Start, Undecoded};

use crate::budget::{self, Reservation};
use crate::command::{Bounds, Page, Source};
use crate::service::{Cursor, Encoded, Format, Mode, NodeHandle, Subscription};

/// No further page is read for a response after so many bytes, whether they were kept or cut off.
const READ_BYTES_MAX: usize = 4 << 20;
/// The most records in a response. Empty ones take memory, too. A batch that is not decoded counts as one.
const RECORDS_MAX: usize = 1 << 16;

const CREATE_TIME: Format = Format { name: "Kafka", encode: |page| encode(&page, false) };
const APPEND_TIME: Format =
    Format { name: "Kafka, LogAppendTime", encode: |page| encode(&page, true) };

fn encode(page: &Page, has_append_time: bool) -> Vec<u8> {
    let mut batches = Vec::new();
    encode_page(&mut batches, &page.records, &page.batches, has_append_time);
    // Otherwise the consumer would ask for the aborted records again, and never reach the end.
    if (page.last_seq() + 2..=page.aborted_seq).contains(&page.resume_seq) {
        encode_marker(&mut batches, page.resume_seq - 1);
    }
    batches
}

/// A partition that exists, and that the client may read.
pub(super) struct Partition {
    pub(super) source: Source,
    pub(super) bounds: Bounds,
    pub(super) has_append_time: bool,
    pub(super) undecoded: Undecoded,
    pub(super) isolation: Isolation,
    pub(super) subscription: Option<Arc<Subscription>>,
}

impl Partition {
    /// Returns the number at which it ends for the consumer.
    pub(super) const fn end_seq(&self) -> u64 {
        self.bounds.ends.visible(self.isolation).end
    }
}

/// The records that are wanted of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) seq: u64,
    pub(super) bytes_max: usize,
}

/// The records that a partition adds to a response.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) batches: Vec<Bytes>,
    pub(super) bytes: usize,
    /// The sequence number after these records.
    pub(super) resume_seq: u64,
    /// The ends of the stream, which no record of this part exceeds.
    pub(super) ends: Ends,
    /// Whether the next record has not fitted.
    pub(super) is_cut: bool,
}

/// A response that is being filled.
pub(super) struct Filling {
    /// The size of its records.
    pub(super) bytes: usize,
    /// Whether it takes no more records.
    pub(super) is_full: bool,
    /// The partitions that had their turn, by the ids of their streams.
    pub(super) served: Vec<u64>,
    /// Whether a partition got less than it would have got as the first one.
    pub(super) has_lacked_room: bool,
    pub(super) bytes_max: usize,
    bytes_min: usize,
    records: usize,
    read_bytes: usize,
    /// The place in the request of the partition whose record exceeds its limit.
    oversized_at: Option<usize>,
    taken: Vec<Reservation>,
    deadline: Instant,
}

impl Filling {
    /// Begins a response. Below `bytes_min`, a partition is read on after a short page.
    pub(super) const fn new(bytes_min: usize, bytes_max: usize, deadline: Instant) -> Self {
        Self {
            bytes: 0,
            is_full: false,
            served: Vec::new(),
            has_lacked_room: false,
            bytes_min,
            bytes_max: if bytes_max < READ_BYTES_MAX { bytes_max } else { READ_BYTES_MAX },
            records: 0,
            read_bytes: 0,
            oversized_at: None,
            taken: Vec::new(),
            deadline,
        }
    }

    /// Adds the partition that has the place `at` in its request.
    pub(super) async fn add(
        &mut self,
        node: &NodeHandle,
        (at, partition): (usize, &Partition),
        span: Span,
    ) -> Result<Part, ApiError> {
        let end_seq = partition.end_seq();
        let mut part = Part {
            batches: Vec::new(),
            bytes: 0,
            resume_seq: span.seq,
            ends: partition.bounds.ends,
            is_cut: false,
        };
        if span.seq >= end_seq {
            return Ok(part);
        }
        // A client expects the oversized record before all others.
        if self.is_full || self.oversized_at.is_some_and(|oversized| at < oversized) {
            self.has_lacked_room = true;
            return Ok(part);
        }
        let (is_first, room) = (self.records == 0, self.bytes_max.saturating_sub(self.bytes));
        match self.read(node, partition, span.bytes_max.min(room), &mut part).await {
            Err(error) if error == budget::no_room() => self.is_full = true,
            // The next request meets the error again.
            Err(error) if part.bytes == 0 => return Err(error),
            Ok(()) | Err(_) => {}
        }
        if part.bytes > span.bytes_max {
            self.oversized_at = Some(at);
        }
        let is_crowded = room < span.bytes_max && part.resume_seq < end_seq;
        self.is_full |= is_crowded && part.is_cut || self.bytes >= self.bytes_max;
        if part.bytes > 0 && (is_first || !is_crowded) {
            self.served.push(partition.bounds.stream_id);
        } else {
            self.has_lacked_room = true;
        }
        Ok(part)
    }

    async fn read(
        &mut self,
        node: &NodeHandle,
        partition: &Partition,
        bytes_max: usize,
        part: &mut Part,
    ) -> Result<(), ApiError> {
        let Partition { source, bounds, has_append_time, undecoded, isolation, subscription } =
            partition;
        let format = if *has_append_time { APPEND_TIME } else { CREATE_TIME };
        let mut cursor = Cursor::new(node.clone(), source.clone(), Start::Seq(part.resume_seq))
            .leaving(*undecoded)
            .with_isolation(*isolation)
            .with_subscription(subscription.clone(), bounds.clone());
        while part.resume_seq < partition.end_seq() && !part.is_cut && !self.is_full {
            let (room, is_first) = (bytes_max.saturating_sub(part.bytes), self.records == 0);
            let fitting = room.saturating_sub(BATCH_HEAD_BYTES) / RECORD_BYTES_MIN;
            if fitting == 0 && !is_first {
                part.is_cut = true;
                break;
            }
            let limit = fitting.clamp(1, RECORDS_MAX - self.records);
            cursor = cursor.with_pages(limit as u64, room.max(1) as u64);
            // Only the first page waits for memory: the others would hold it meanwhile.
            let is_ahead = !self.taken.is_empty();
            let mode = Mode { is_linearizable: false, is_ahead, deadline: self.deadline };
            let Encoded { mut body, page, size, is_shared } =
                cursor.read_shared(mode, format).await?;
            let mut resume_seq =
                Some(page.resume_seq).filter(|seq| *seq > part.resume_seq && !body.is_empty());
            self.read_bytes += body.len();
            if body.len() > room {
                // This copies only a page that other followers have, too.
                let mut batches = Vec::from(body);
                resume_seq = cut_batches(&mut batches, room, is_first);
                (body, part.is_cut) = (batches.into(), true);
            }
            let count = resume_seq.map_or(0, |seq| size.0.max(1).min(seq - part.resume_seq));
            self.records += usize::try_from(count).expect("a page is in memory");
            self.bytes += body.len();
            self.is_full = self.records >= RECORDS_MAX || self.read_bytes >= READ_BYTES_MAX;
            let Some(resume_seq) = resume_seq else { break };
            self.taken.extend(page.taken);
            part.bytes += body.len();
            part.resume_seq = resume_seq;
            part.ends = part.ends.later(page.ends);
            part.batches.push(body);
            // Shared pages may be short. With only one of them in a response, a slow consumer would fall behind.
            // A page without records has taken long: it has skipped the most that one may.
            if !is_shared && (self.bytes >= self.bytes_min || size.0 == 0) {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
