//! One pass over the log for several reads, which know from the index where their batches are.
//! Below, `a` to `d` are the reads, and one system call reads each *extent*.
//!
//! ```text
//!  log       a1 b1 a2 c1 b2 · · · · · · a3 c2 · · · · · d1
//!  extents   └────────────┘             └───┘           └┘
//! ```
//! The batches are chosen in the order of the log, so neighbours share a system call, and the reads
//! stay side by side for their next pages. That alone would let `d` wait until the others have
//! caught up with it. So a quarter of the bytes is for the reads that get nothing otherwise, in the
//! caller's order.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::iter::Peekable;

use tercet_wal::{DiskFile, Entry, EntryPlace, EntrySpan, SegmentFiles};

use super::Reading;
use super::take::is_sparse;

/// The most batches of a scan.
const BATCHES_MAX: u64 = 1 << 15;
/// The disk is asked for no further extent while so many, or so many bytes, are in flight. The
/// writes of the log wait in the same queue.
const IN_FLIGHT_MAX: usize = 32;
const IN_FLIGHT_BYTES: usize = 512 << 10;

/// An entry for the read with this position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pick {
    reading: usize,
    place: EntryPlace,
}

/// Neighbouring entries that one system call reads.
#[derive(Debug)]
struct ScanExtent<F> {
    span: EntrySpan<F>,
    picks: Vec<Pick>,
}

#[derive(Debug)]
pub(super) struct LogScan<F> {
    /// The extents that are still to be read.
    extents: VecDeque<ScanExtent<F>>,
    /// How many of them the disk was asked for.
    prefetched: usize,
    /// Whether each read has got an entry.
    has_begun: Vec<bool>,
}

/// Takes batches in the order of the log, until they have `bytes_max`. Returns their size.
fn merge<I: Iterator<Item = (EntryPlace, u64)>>(
    lists: &mut [Peekable<I>],
    bytes_max: u64,
    picks: &mut Vec<Pick>,
) -> u64 {
    let key_of = |reading: usize, list: &mut Peekable<I>| {
        let (place, _) = list.peek()?;
        Some(Reverse((place.index, reading)))
    };
    // The heap has the next batch of each list that has one.
    let keys = lists.iter_mut().enumerate().filter_map(|(reading, list)| key_of(reading, list));
    let mut heap = BinaryHeap::from_iter(keys);
    let mut bytes = 0;
    while bytes < bytes_max
        && let Some(mut least) = heap.peek_mut()
    {
        let Reverse((_, reading)) = *least;
        let (place, size) = lists[reading].next().expect("it is in the heap");
        picks.push(Pick { reading, place });
        bytes += size;
        match key_of(reading, &mut lists[reading]) {
            Some(next) => *least = next,
            None => drop(PeekMut::pop(least)),
        }
    }
    bytes
}

/// Chooses batches of about `bytes_max`, and at least one for the first read.
fn choose(readings: &[Reading], bytes_max: u64) -> Vec<Pick> {
    // Tiny batches count for more, so that `bytes_max` also limits their number.
    let weigh = |(place, bytes): (_, u64)| (place, bytes.max(bytes_max / BATCHES_MAX));
    let mut lists =
        Vec::from_iter(readings.iter().map(|reading| reading.places().map(weigh).peekable()));
    // Three quarters of the bytes are chosen in the order of the log.
    let mut in_order = Vec::new();
    let mut picks = Vec::new();
    let mut bytes = merge(&mut lists, bytes_max / 4 * 3, &mut in_order);
    // The rest is for the reads that have got nothing.
    let mut is_served = vec![false; readings.len()];
    for pick in &in_order {
        is_served[pick.reading] = true;
    }
    for (reading, list) in lists.iter_mut().enumerate().filter(|(at, _)| !is_served[*at]) {
        while let Some((place, size)) =
            list.next_if(|_| bytes < bytes_max || reading == 0 && picks.is_empty())
        {
            picks.push(Pick { reading, place });
            bytes += size;
        }
    }
    // Compressed batches may fill the pages early, so those that are out of order come first.
    picks.append(&mut in_order);
    // What those have left over is chosen in the order of the log again.
    merge(&mut lists, bytes_max.saturating_sub(bytes), &mut picks);
    picks.dedup();
    picks
}

impl<F: DiskFile> LogScan<F> {
    pub(super) fn new(files: &SegmentFiles<F>, readings: &[Reading], bytes_max: u64) -> Self {
        let mut extents: Vec<ScanExtent<F>> = Vec::new();
        for pick in choose(readings, bytes_max) {
            if let Some(last) = extents.last_mut()
                && last.span.extend(pick.place)
            {
                last.picks.push(pick);
            } else {
                extents.push(ScanExtent { span: files.extent(pick.place), picks: vec![pick] });
            }
        }
        Self { extents: extents.into(), prefetched: 0, has_begun: vec![false; readings.len()] }
    }

    /// Reads the next extent, until the pages have grown by `memory_max`. Returns whether the scan
    /// goes on.
    pub(super) fn step(&mut self, readings: &mut [Reading], memory_max: usize) -> bool {
        if self.extents.len() > 1 {
            self.prefetch(readings);
        }
        let Some(extent) = self.extents.pop_front() else { return false };
        if !extent.is_needed(readings) {
            return true;
        }
        let added = self.read_extent(&extent, readings, memory_max);
        added < memory_max && !self.extents.is_empty()
    }

    /// Asks the disk for the next extents, before the first of them is read.
    fn prefetch(&mut self, readings: &[Reading]) {
        let mut in_flight = 0;
        for (at, extent) in self.extents.iter().take(IN_FLIGHT_MAX).enumerate() {
            if in_flight >= IN_FLIGHT_BYTES {
                break;
            }
            in_flight += extent.span.bytes();
            if at >= self.prefetched {
                self.prefetched += 1;
                if extent.is_needed(readings) {
                    extent.span.prefetch();
                }
            }
        }
        // The first is about to leave the queue.
        self.prefetched -= 1;
    }

    /// Gives each read its entries of an extent. Returns by how much their memory has grown.
    fn read_extent(
        &mut self,
        extent: &ScanExtent<F>,
        readings: &mut [Reading],
        memory_max: usize,
    ) -> usize {
        let loaded = extent.span.read();
        // Several picks may name one entry, which is verified only once.
        let mut entry = None::<Entry>;
        // The memory of the new records that point into the buffer of the extent.
        let mut shared = 0;
        let mut added = 0;
        for &Pick { reading: at, place } in &extent.picks {
            let reading = &mut readings[at];
            if added >= memory_max || !is_open(reading) {
                continue;
            }
            if entry.as_ref().is_none_or(|last| last.header.index != place.index) {
                entry = loaded.entry(place);
            }
            let Some(entry) = &entry else {
                reading.misplaced = Some(place.index);
                continue;
            };
            let memory_before = reading.memory();
            // A read fails unless its first entry has the batch that it needs next.
            let has_begun = std::mem::replace(&mut self.has_begun[at], true);
            let taken =
                if has_begun { reading.take_entry(entry) } else { reading.take_first(entry) };
            shared += reading.memory() - memory_before;
            reading.failed = taken.and_then(|()| reading.take_queued()).err();
            added += reading.memory() - memory_before;
        }
        // Records that are encoded for their protocol no longer point into the buffer.
        for pick in &extent.picks {
            shared = shared.saturating_sub(readings[pick.reading].encode());
        }
        // If the others use little of it, they are copied, so that the buffer can be freed.
        for pick in &extent.picks {
            readings[pick.reading].release(is_sparse(extent.span.bytes(), shared));
        }
        added
    }
}

impl<F> ScanExtent<F> {
    fn is_needed(&self, readings: &[Reading]) -> bool {
        self.picks.iter().any(|pick| is_open(&readings[pick.reading]))
    }
}

/// Returns whether a read takes further entries of the scan.
const fn is_open(reading: &Reading) -> bool {
    !reading.is_full() && reading.failed.is_none() && reading.misplaced.is_none()
}
