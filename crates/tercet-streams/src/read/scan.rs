//! One pass over the log for several reads, whose rows are known.
//!
//! ```text
//!  log       a1 b1 a2 c1 b2 · · · · · · a3 c2 · · · · · d1
//!  extents   └────────────┘             └───┘           └┘
//! ```
//! The batches are chosen in the order of the log, so neighbours share a system call, and the reads stay side by side
//! for their next pages. That alone would let `d` wait until the others have caught up with it. So a quarter of the
//! bytes is for the reads that get nothing otherwise, in the caller's order.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::iter::Peekable;

use tercet_wal::{DiskFile, Entry, EntryPlace, EntrySpan, SegmentFiles};

use super::Reading;
use super::take::is_sparse;

/// The most batches of a scan.
const BATCHES_MAX: u64 = 1 << 15;
/// The disk is asked for no further extent while so many, or so many bytes, are in flight. The writes of the log wait
/// in the same queue.
const IN_FLIGHT_MAX: usize = 32;
const IN_FLIGHT_BYTES: usize = 512 << 10;

/// An entry for the read with this position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pick {
    reading: usize,
    place: EntryPlace,
}

#[derive(Debug)]
pub(super) struct LogScan<F> {
    extents: VecDeque<(EntrySpan<F>, Vec<Pick>)>,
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
    let first = |(at, list): (_, &mut Peekable<I>)| Some(Reverse((list.peek()?.0.index, at)));
    let (mut heap, mut bytes) =
        (BinaryHeap::from_iter(lists.iter_mut().enumerate().filter_map(first)), 0);
    while let Some(mut least) = heap.peek_mut().filter(|_| bytes < bytes_max) {
        let Reverse((_, reading)) = *least;
        let (place, size) = lists[reading].next().expect("it is in the heap");
        picks.push(Pick { reading, place });
        bytes += size;
        match first((reading, &mut lists[reading])) {
            Some(next) => *least = next,
            None => drop(PeekMut::pop(least)),
        }
    }
    bytes
}

/// Chooses batches of about `bytes_max`, and at least one for the first read.
fn choose(readings: &[Reading], bytes_max: u64) -> Vec<Pick> {
    let weigh = |(place, bytes): (_, u64)| (place, bytes.max(bytes_max / BATCHES_MAX));
    let mut lists = Vec::from_iter(readings.iter().map(|it| it.places().map(weigh).peekable()));
    let (mut in_order, mut picks) = (Vec::new(), Vec::new());
    let mut bytes = merge(&mut lists, bytes_max / 4 * 3, &mut in_order);
    let mut is_served = vec![false; readings.len()];
    in_order.iter().for_each(|pick| is_served[pick.reading] = true);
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
    merge(&mut lists, bytes_max.saturating_sub(bytes), &mut picks);
    picks.dedup();
    picks
}

impl<F: DiskFile> LogScan<F> {
    pub(super) fn new(files: &SegmentFiles<F>, readings: &[Reading], bytes_max: u64) -> Self {
        let mut extents: Vec<(EntrySpan<F>, Vec<Pick>)> = Vec::new();
        for pick in choose(readings, bytes_max) {
            match extents
                .last_mut()
                .and_then(|(extent, picks)| extent.extend(pick.place).then_some(picks))
            {
                Some(picks) => picks.push(pick),
                None => extents.push((files.extent(pick.place), vec![pick])),
            }
        }
        Self { extents: extents.into(), prefetched: 0, has_begun: vec![false; readings.len()] }
    }

    /// Reads the next extent, until the pages have grown by `memory_max`. Returns whether the scan goes on.
    pub(super) fn step(&mut self, readings: &mut [Reading], memory_max: usize) -> bool {
        let is_open = |it: &Reading| !it.is_full() && it.failed.is_none() && it.misplaced.is_none();
        let is_needed = |picks: &[Pick]| picks.iter().any(|pick| is_open(&readings[pick.reading]));
        if self.extents.len() > 1 {
            let mut bytes = 0;
            let window = self.extents.iter().take(IN_FLIGHT_MAX).take_while(|(extent, _)| {
                bytes += extent.bytes();
                bytes - extent.bytes() < IN_FLIGHT_BYTES
            });
            for (extent, picks) in window.skip(self.prefetched) {
                self.prefetched += 1;
                if is_needed(picks) {
                    extent.prefetch();
                }
            }
            self.prefetched -= 1;
        }
        let Some((extent, picks)) = self.extents.pop_front() else { return false };
        if !is_needed(&picks) {
            return true;
        }
        let (loaded, mut entry, mut shared, mut added) = (extent.read(), None::<Entry>, 0, 0);
        for &Pick { reading: at, place } in &picks {
            let reading = &mut readings[at];
            if added >= memory_max || !is_open(reading) {
                continue;
            }
            entry =
                entry.filter(|it| it.header.index == place.index).or_else(|| loaded.entry(place));
            let Some(entry) = &entry else {
                reading.misplaced = Some(place.index);
                continue;
            };
            let (held, has_begun) =
                (reading.memory(), std::mem::replace(&mut self.has_begun[at], true));
            let taken =
                if has_begun { reading.take_entry(entry) } else { reading.take_first(entry) };
            shared += reading.memory() - held;
            reading.failed = taken.and_then(|()| reading.take_queued()).err();
            added += reading.memory() - held;
        }
        let shared =
            shared.saturating_sub(picks.iter().map(|pick| readings[pick.reading].encode()).sum());
        picks
            .iter()
            .for_each(|pick| readings[pick.reading].release(is_sparse(extent.bytes(), shared)));
        added < memory_max && !self.extents.is_empty()
    }
}
