//! Fills the response to a `Fetch`, within limits that count bytes on the wire: one for the whole
//! response, and one for each partition.
//!
//! A *page* is what one read gets of one partition, and a *chunk* is a page in Kafka's encoding. A
//! *part* is what one partition adds to the response. `Filling::fill` takes chunks from three
//! sources, in this order:
//! 1. those that were read ahead after the connection's last response;
//! 2. those that all consumers at the end of a stream share;
//! 3. new reads, each for many partitions at once.
//!
//! These follow the order of the log, and so may leave a partition out. Further reads then give it a
//! small page.
//!
//! A read only estimates the encoded size, so a chunk may be too long, and is then cut. Only the
//! first record of the response may exceed the limits, with its batch if that is compressed.
//! Otherwise its consumer could never pass it. That record is *oversized*.
//!
//! Partitions take turns while room is short: those that were *served* go last in the next
//! response.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::ApiError;
use tercet_kafka::{BATCH_HEAD_BYTES, RECORD_BYTES_MIN};
use tercet_streams::{Ends, Isolation, Start, Undecoded};

use super::chunk::{Chunk, FORMAT, encode_unless_large};
use super::read_ahead::{ReadAhead, WaitingChunk};
use crate::budget::{self, Reservation};
use crate::command::{RANGES_MAX, Range, ReadSource, StreamBounds};
use crate::service::{Mode, NodeHandle, PAGE_RECORDS, Subscription, shared_page};

/// No further page is read for a response after so many bytes, whether they were kept or cut off.
pub(super) const READ_BYTES_MAX: usize = 4 << 20;
/// The same for records, because empty ones take memory, too. A batch that is not decoded counts as
/// one.
const RECORDS_MAX: u64 = 1 << 16;
/// These two limits are so many times as high for the partitions that have got nothing.
const LEFT_OUT_FACTOR: u8 = 4;
/// The size of a batch with one empty record. Less room is of no use.
const BATCH_BYTES_MIN: usize = BATCH_HEAD_BYTES + RECORD_BYTES_MIN;
/// A response of this size is worth its round trip. It does not wait for a further read, and the
/// next is read ahead.
pub(super) const LARGE_BYTES: usize = 256 << 10;
/// No further read begins after this time, if the response has the least size that its client
/// wants.
const READ_TIME: Duration = Duration::from_millis(100);

/// A partition that exists, and that the client may read.
#[derive(Debug)]
pub(super) struct FetchPartition {
    pub(in crate::kafka) source: ReadSource,
    /// The id of its stream, and the ends as they were last seen.
    pub(super) bounds: StreamBounds,
    /// The batches that the consumer gets as they are stored.
    pub(super) undecoded: Undecoded,
    pub(in crate::kafka) isolation: Isolation,
    /// Subscribers share the pages that are read.
    pub(super) subscription: Option<Arc<Subscription>>,
}

impl FetchPartition {
    /// Returns the sequence number after the last record that the consumer may see.
    pub(super) const fn end_seq(&self) -> u64 {
        self.bounds.ends.visible(self.isolation).end
    }

    /// Returns the read for these records. It asks for one at least, which may be oversized.
    pub(super) fn range(&self, WantedRecords { seq, bytes_max }: WantedRecords) -> Range {
        let bytes_max = bytes_max.saturating_sub(BATCH_HEAD_BYTES).clamp(1, READ_BYTES_MAX) as u64;
        Range {
            source: self.source.clone(),
            is_for_topic: false,
            start: Start::Seq(seq),
            limit: (bytes_max / RECORD_BYTES_MIN as u64).clamp(1, RECORDS_MAX),
            bytes_max,
            up_to_damage: true,
            undecoded: self.undecoded,
            encoder: Some(encode_unless_large),
            isolation: self.isolation,
        }
    }
}

/// The records that are wanted of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantedRecords {
    /// The sequence number of the first one.
    pub(in crate::kafka) seq: u64,
    pub(in crate::kafka) bytes_max: usize,
}

/// A part: the records that a partition adds to a response.
#[derive(Debug)]
pub(super) struct ResponseShare {
    /// The place of the partition in its request.
    pub(in crate::kafka) at: usize,
    /// The encoded records.
    pub(in crate::kafka) pieces: Vec<Bytes>,
    /// The size of `pieces`.
    pub(in crate::kafka) bytes: usize,
    /// The limit that the request sets for this partition.
    bytes_max: usize,
    /// The number of pages that they come from.
    pub(super) pages: usize,
    /// The sequence number after these records.
    pub(super) resume_seq: u64,
    /// The ends of the stream, which no record of this part exceeds.
    pub(super) ends: Ends,
    /// Whether the next record has not fitted.
    pub(super) is_cut: bool,
    /// Whether it is not read any further.
    is_closed: bool,
    /// The failure of its read, if it has got no records.
    pub(in crate::kafka) error: Option<Box<ApiError>>,
}

impl ResponseShare {
    const fn new(at: usize, partition: &FetchPartition, span: WantedRecords) -> Self {
        Self {
            at,
            pieces: Vec::new(),
            bytes: 0,
            bytes_max: span.bytes_max,
            pages: 0,
            resume_seq: span.seq,
            ends: partition.bounds.ends,
            is_cut: false,
            is_closed: false,
            error: None,
        }
    }
}

/// A partition with its part of the response.
pub(super) struct PartitionFill<'a> {
    partition: &'a FetchPartition,
    pub(super) part: ResponseShare,
}

impl<'a> PartitionFill<'a> {
    /// Begins the part of the partition that has the place `at` in its request.
    pub(super) const fn new(at: usize, partition: &'a FetchPartition, span: WantedRecords) -> Self {
        Self { partition, part: ResponseShare::new(at, partition, span) }
    }

    /// Returns how many sequence numbers the consumer lacks after this part.
    const fn backlog(&self) -> u64 {
        self.partition.end_seq().saturating_sub(self.part.resume_seq)
    }
}

/// A response that is being filled.
pub(super) struct Filling {
    /// The size of its records.
    pub(in crate::kafka) bytes: usize,
    /// Whether no more is read for it.
    pub(super) is_full: bool,
    /// The partitions that had their turn, by the ids of their streams.
    pub(in crate::kafka) served: Vec<u64>,
    /// The limit that the request sets for all records.
    bytes_max: usize,
    /// The size for which the client waits.
    bytes_min: usize,
    /// The multiple of `READ_BYTES_MAX` and `RECORDS_MAX` at which it is full.
    limit_factor: u8,
    /// The number of its records, as `RECORDS_MAX` counts them.
    records: u64,
    /// The size of all pages, with what was cut off.
    read_bytes: usize,
    /// The place in the request of the partition whose record exceeds its limit.
    oversized_at: Option<usize>,
    /// The memory of the pages.
    taken: Vec<Arc<Reservation>>,
    deadline: Instant,
}

/// One read for several partitions.
struct NextRead<'a> {
    ranges: Vec<Range>,
    /// The part that gets the page of each range.
    parts: Vec<&'a mut ResponseShare>,
}

impl Filling {
    /// Begins a response. Below `bytes_min`, a partition is read on after a short page.
    pub(in crate::kafka) const fn new(
        bytes_min: usize,
        bytes_max: usize,
        deadline: Instant,
    ) -> Self {
        Self {
            bytes: 0,
            is_full: false,
            served: Vec::new(),
            bytes_min,
            bytes_max,
            limit_factor: 1,
            records: 0,
            read_bytes: 0,
            oversized_at: None,
            taken: Vec::new(),
            deadline,
        }
    }

    /// Fills the parts of partitions that have records. Earlier ones are preferred.
    pub(in crate::kafka) async fn fill(
        &mut self,
        node: &NodeHandle,
        ahead: &ReadAhead,
        fills: &mut [PartitionFill<'_>],
    ) {
        self.add_read_ahead(ahead, fills).await;
        if self.bytes < LARGE_BYTES.max(self.bytes_min) {
            let backlog = fills.iter().map(PartitionFill::backlog).fold(0, u64::saturating_add);
            // Pages are shared only near the ends of the streams.
            if backlog <= PAGE_RECORDS {
                self.add_shared(node, fills).await;
            }
            self.read(node, fills).await;
        }
        self.read_left_out(node, fills).await;
        self.release_large_buffers(fills);
        self.served = self.turns_used(fills);
    }

    /// Adds the chunks that were read ahead, if they begin where the consumer goes on.
    async fn add_read_ahead(&mut self, ahead: &ReadAhead, fills: &mut [PartitionFill<'_>]) {
        let mut chunks = ahead.chunks().await;
        for PartitionFill { partition, part } in fills {
            if let Some(WaitingChunk { start, chunk }) = chunks.remove(&partition.bounds.stream_id)
                && start == Start::Seq(part.resume_seq)
            {
                self.add(part, Ok(chunk));
            }
        }
    }

    /// Adds the pages that the readers at the end of a stream share.
    async fn add_shared(&mut self, node: &NodeHandle, fills: &mut [PartitionFill<'_>]) {
        for PartitionFill { partition, part } in fills {
            // Shared pages may be short. With only one of them in a response, a slow consumer would
            // fall behind.
            while let Some(subscription) = &partition.subscription
                && let Some(range) = self.next_range(partition, part)
            {
                let of_stream = (&**subscription, &partition.bounds);
                let shared = shared_page(node, of_stream, &range, self.mode(), FORMAT).await;
                let Some(page) = shared.transpose() else { break };
                let seq = part.resume_seq;
                self.add(part, page.map(Chunk::from));
                part.is_closed |= part.resume_seq == seq;
            }
            // While the response is empty, the next partition must not overtake this one. Its
            // record may be oversized, and can then only be sent as the first.
            if self.bytes == 0 {
                return;
            }
        }
    }

    /// Reads many partitions at once, again and again, until the response is worth sending. A part
    /// gets a second page only while the response is smaller than `bytes_min`.
    async fn read(&mut self, node: &NodeHandle, fills: &mut [PartitionFill<'_>]) {
        let begun = Instant::now();
        loop {
            let wants_more = self.bytes < self.bytes_min;
            let next = self.next_read(fills, |part| part.pages == 0 || wants_more, usize::MAX);
            if next.parts.is_empty() {
                return;
            }
            self.carry_out(node, next, READ_BYTES_MAX - self.read_bytes).await;
            let is_half_full = self.bytes > self.bytes_max.min(READ_BYTES_MAX) / 2;
            if self.bytes >= self.bytes_min && (is_half_full || begun.elapsed() >= READ_TIME) {
                return;
            }
        }
    }

    /// Gives a page to the partitions that have got none, while the request's limit has room and
    /// memory is plentiful. More partitions than one read takes are left to their turns, because a
    /// small page of each would make the disk seek.
    async fn read_left_out(&mut self, node: &NodeHandle, fills: &mut [PartitionFill<'_>]) {
        let is_left_out = |part: &ResponseShare| part.pages == 0;
        let count = fills.iter().filter(|fill| is_left_out(&fill.part)).count();
        if count == 0 || fills.len() > RANGES_MAX || self.bytes == 0 {
            return;
        }
        let was_full = std::mem::replace(&mut self.is_full, false);
        self.limit_factor = LEFT_OUT_FACTOR;
        let begun = Instant::now();
        // If most that was read has not fitted, further reads would be in vain, too.
        while self.room() >= LARGE_BYTES
            && self.read_bytes <= 2 * self.bytes
            && begun.elapsed() < READ_TIME
        {
            let next = self.next_read(fills, is_left_out, READ_BYTES_MAX / 2 / count);
            if next.parts.is_empty() {
                break;
            }
            self.carry_out(node, next, READ_BYTES_MAX).await;
        }
        self.is_full |= was_full;
    }

    /// Makes a read of about `bytes_max`, and adds its pages. It advances its first part, or closes it.
    async fn carry_out(&mut self, node: &NodeHandle, next: NextRead<'_>, bytes_max: usize) {
        let NextRead { ranges, mut parts } = next;
        let first_seq = parts[0].resume_seq;
        match Chunk::read(node, &ranges, self.room().min(bytes_max), self.mode()).await {
            Ok(chunks) => {
                for (part, chunk) in parts.iter_mut().zip(chunks) {
                    self.add(part, chunk);
                }
            }
            Err(error) => {
                for part in &mut parts {
                    self.add(part, Err(error.clone()));
                }
            }
        }
        parts[0].is_closed |= parts[0].resume_seq == first_seq;
    }

    /// Chooses the parts of the next read among the wanted ones. Each gets a page of about
    /// `page_bytes` at most.
    fn next_read<'a>(
        &self,
        fills: &'a mut [PartitionFill<'_>],
        is_wanted: impl Fn(&ResponseShare) -> bool,
        page_bytes: usize,
    ) -> NextRead<'a> {
        let mut next = NextRead { ranges: Vec::new(), parts: Vec::new() };
        for PartitionFill { partition, part } in fills {
            if !is_wanted(part) {
                continue;
            }
            let Some(mut range) = self.next_range(partition, part) else { continue };
            range.bytes_max = range.bytes_max.min(page_bytes as u64);
            // Only an oversized record gets past so small a limit, and it must be the first.
            if part.bytes_max < BATCH_BYTES_MIN && !next.parts.is_empty() {
                continue;
            }
            next.ranges.push(range);
            next.parts.push(part);
            if next.parts.len() == RANGES_MAX {
                break;
            }
        }
        next
    }

    const fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Returns how to read. Only the first read may wait for memory, because a later one would hold
    /// that of the earlier ones meanwhile. With `is_ahead`, a read fails instead of waiting.
    const fn mode(&self) -> Mode {
        Mode { is_linearizable: false, is_ahead: !self.taken.is_empty(), deadline: self.deadline }
    }

    /// Returns whether a part must stay empty. A client expects the oversized record before all
    /// others, and the response has the order of the request.
    fn precedes_oversized(&self, part: &ResponseShare) -> bool {
        self.oversized_at.is_some_and(|oversized| part.at < oversized)
    }

    /// Returns the read for the next page of a part, if there may be room for one.
    fn next_range(&self, partition: &FetchPartition, part: &mut ResponseShare) -> Option<Range> {
        if self.is_full
            || part.is_closed
            || part.resume_seq >= partition.end_seq()
            || self.precedes_oversized(part)
        {
            return None;
        }
        let bytes_max = part.bytes_max.saturating_sub(part.bytes).min(self.room());
        part.is_cut |= self.bytes > 0 && bytes_max < BATCH_BYTES_MIN;
        (!part.is_cut).then(|| partition.range(WantedRecords { seq: part.resume_seq, bytes_max }))
    }

    /// Adds as much of a page to a part as fits.
    fn add(&mut self, part: &mut ResponseShare, chunk: Result<Chunk, ApiError>) {
        let chunk = match chunk {
            Ok(chunk) if chunk.resume_seq > part.resume_seq && chunk.bytes > 0 => chunk,
            Ok(_) => return,
            Err(error) if error == budget::no_room() => {
                self.is_full = true;
                return;
            }
            Err(error) => {
                part.is_closed = true;
                // After some records, the next request meets the error again.
                part.error = (part.bytes == 0).then(|| error.into());
                return;
            }
        };
        self.read_bytes += chunk.bytes;
        let read_bytes_max = READ_BYTES_MAX * usize::from(self.limit_factor);
        self.is_full |= self.read_bytes >= read_bytes_max || chunk.bytes >= self.room();
        let room = part.bytes_max.saturating_sub(part.bytes).min(self.room());
        part.is_cut = chunk.bytes > room;
        let keeps_first_record = self.bytes == 0;
        let chunk = if part.is_cut { chunk.cut(room, keeps_first_record) } else { Some(chunk) };
        if let Some(chunk) = chunk
            && !self.precedes_oversized(part)
        {
            self.append(part, chunk);
        }
    }

    /// Adds a whole chunk to a part, and counts it.
    fn append(&mut self, part: &mut ResponseShare, chunk: Chunk) {
        if chunk.bytes > part.bytes_max {
            self.oversized_at = Some(part.at);
        }
        self.bytes += chunk.bytes;
        self.records += chunk.count.min(chunk.resume_seq - part.resume_seq);
        self.is_full |= self.records >= RECORDS_MAX * u64::from(self.limit_factor);
        // The chunks of one read share a reservation, which is kept once.
        if self.taken.last().is_none_or(|last| !Arc::ptr_eq(last, &chunk.taken)) {
            self.taken.push(chunk.taken);
        }
        part.bytes += chunk.bytes;
        part.pages += 1;
        part.resume_seq = chunk.resume_seq;
        part.ends = part.ends.later(chunk.ends);
        part.pieces.extend(chunk.pieces);
        // A page without records has skipped as many aborted ones as one read may. That has taken
        // long, so this partition is read no further.
        part.is_closed = chunk.count == 0;
    }

    /// Copies the records out of buffers that are much larger than they are. From now on, only the
    /// response counts in the budget.
    fn release_large_buffers(&self, fills: &mut [PartitionFill<'_>]) {
        let held: usize = self.taken.iter().map(|taken| taken.bytes()).sum();
        // The copy is worth it if it frees over half of the memory, and more than a trifle.
        if held > 2 * self.bytes + LARGE_BYTES / 4 {
            for PartitionFill { part, .. } in fills {
                part.pieces = vec![part.pieces.concat().into()];
            }
        }
    }

    /// Returns the stream ids of the partitions that go behind the others in the next response.
    fn turns_used(&self, fills: &[PartitionFill<'_>]) -> Vec<u64> {
        let mut served = Vec::from_iter(fills.iter().filter(|fill| fill.part.bytes > 0));
        // The last one keeps its place if the response was full before its own limit was reached.
        let room = self.bytes_max.min(READ_BYTES_MAX).saturating_sub(self.bytes);
        if served.len() > 1 {
            served
                .pop_if(|last| last.backlog() > 0 && last.part.bytes + room < last.part.bytes_max);
        }
        // Partitions that have reached their ends keep their places, too. Otherwise their next
        // records would wait behind all backlogs. But they could starve a backlog, so this holds
        // only if the first partition with a backlog was served.
        if let Some(first) = fills.iter().find(|fill| fill.backlog() > 0)
            && served.iter().any(|fill| fill.part.at == first.part.at)
        {
            served.retain(|fill| fill.backlog() > 0);
        }
        served.iter().map(|fill| fill.partition.bounds.stream_id).collect()
    }
}

#[cfg(test)]
mod tests;
