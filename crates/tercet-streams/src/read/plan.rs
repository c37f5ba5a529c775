//! Reads of several streams that share one limit and one pass over the log, as the partitions of a
//! `Fetch` do. A single read is a plan of one.
//!
//! The owner of the streams calls [`ReadPlan::advance`], which never waits. Any thread then calls
//! [`ReadPlan::step`] until the plan needs the owner again. A step is one search in the index or
//! one system call, so plans can take turns on a thread.
//!
//! ```text
//!  advance ──► step for each read that needs its own ──► advance ──► steps of one scan ──► advance
//!              (index, range of entries, decompression)              (`scan.rs`)
//! ```
//! A *row* of the index says which entry holds a batch. Once all reads have their rows, the *scan*
//! reads those entries in the order of the log, so that neighbours share a system call.
//!
//! Between two calls, each read is either open or has its result. The single steps and the scan
//! are never both pending, because a step may find rows that the scan should include.

use std::sync::Arc;

use tercet_wal::{DiskFile, SegmentFiles};

use super::scan::LogScan;
use super::{FoundRecords, PendingRecords, READ_BYTES, ReadError, ReadPlace, Reading, RecordPage};

/// The rows that the reads of a plan share.
const SHARED_ROWS: usize = 1 << 15;
/// The fewest rows for each of them.
const ROWS_MIN: usize = 64;
/// The memory at which several reads end. Small records take ten times their size.
const MEMORY_MAX: usize = 8 << 20;
/// One call of [`ReadPlan::advance`] begins no further read when it has taken so much from entries
/// in memory.
const ADVANCE_BYTES: usize = 1 << 20;

/// The work that a plan needs next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// All pages are complete.
    Nothing,
    /// Steps that only calculate, such as decompression.
    Processor,
    /// Steps that may wait for the disk.
    Disk,
}

/// The size of some records.
#[derive(Clone, Copy, Default, Debug)]
struct PlanSize {
    /// As the limit of a page counts it.
    bytes: usize,
    /// The memory that they take.
    memory: usize,
}

impl PlanSize {
    const fn of(reading: &Reading) -> Self {
        Self { bytes: reading.bytes, memory: reading.memory() }
    }

    const fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, memory: self.memory + other.memory }
    }

    const fn minus(self, other: Self) -> Self {
        Self { bytes: self.bytes - other.bytes, memory: self.memory - other.memory }
    }
}

/// Reads that are in progress together. The first always makes progress; the others may end with
/// empty pages.
#[derive(Debug)]
pub struct ReadPlan<F> {
    /// The open reads.
    readings: Vec<Reading>,
    /// The position of each open read in `pages`.
    positions: Vec<usize>,
    /// The results, in the caller's order.
    pages: Vec<Option<Result<RecordPage, ReadError>>>,
    /// The size of the complete pages.
    complete: PlanSize,
    /// The limit of all pages together.
    bytes_max: usize,
    /// The steps that single reads need, by their places in `readings`. The next one is last.
    steps: Vec<(usize, ReadPlace<F>)>,
    /// The files of the log, while a scan is pending.
    files: Option<Arc<SegmentFiles<F>>>,
    /// The scan, from its first step until the next [`Self::advance`].
    scan: Option<LogScan<F>>,
    /// About the memory that the pages have after these steps.
    expected: usize,
    /// Whether the plan ends as soon as it has any records.
    is_hurried: bool,
}

impl<F: DiskFile> ReadPlan<F> {
    /// Begins reads whose pages take about `bytes_max` together. Earlier reads are preferred.
    pub fn new(mut readings: Vec<Reading>, bytes_max: usize) -> Self {
        let rows_max = (SHARED_ROWS / readings.len().max(1)).max(ROWS_MIN);
        for reading in &mut readings {
            reading.rows_max = reading.rows_max.min(rows_max);
        }
        Self {
            positions: (0..readings.len()).collect(),
            pages: readings.iter().map(|_| None).collect(),
            readings,
            complete: PlanSize::default(),
            bytes_max,
            steps: Vec::new(),
            files: None,
            scan: None,
            expected: 0,
            is_hurried: false,
        }
    }

    /// Lets the plan end as soon as it has any records, because its reader has waited for long.
    pub const fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Returns the memory that the next steps need, with the records so far.
    pub fn memory(&self) -> usize {
        self.expected.max(self.size().memory)
    }

    /// Returns the size of the records so far.
    fn size(&self) -> PlanSize {
        self.readings.iter().map(PlanSize::of).fold(self.complete, PlanSize::plus)
    }

    /// Returns how many more bytes the pages may take if they have this size.
    const fn room(&self, size: PlanSize) -> usize {
        let ends_early = self.is_hurried && size.bytes > 0;
        let is_too_large = size.memory >= MEMORY_MAX && self.pages.len() > 1;
        if ends_early || is_too_large { 0 } else { self.bytes_max.saturating_sub(size.bytes) }
    }

    fn needs(&self) -> Needs {
        if self.readings.is_empty() {
            Needs::Nothing
        } else if self.files.is_none()
            && self.steps.iter().all(|(_, place)| matches!(place, ReadPlace::Queue))
        {
            Needs::Processor
        } else {
            Needs::Disk
        }
    }

    /// Continues each read with `find`, which is [`Streams::find`](crate::Streams::find), unless
    /// steps are left.
    pub fn advance(
        &mut self,
        find: impl Fn(Reading) -> Result<FoundRecords<F>, ReadError>,
    ) -> Needs {
        if self.files.is_some() || !self.steps.is_empty() {
            return self.needs();
        }
        let mut size = self.size();
        let has_scanned = self.scan.take().is_some();
        // A second scan would read few batches, and perhaps the same blocks.
        self.is_hurried |= has_scanned && size.bytes >= self.bytes_max / 2;

        let memory_max = size.memory + ADVANCE_BYTES;
        // About the size of the entries that the next steps will read.
        let mut entry_bytes = 0;
        let mut has_postponed = false;
        let readings = std::mem::take(&mut self.readings);
        let positions = std::mem::take(&mut self.positions);
        for (mut reading, position) in readings.into_iter().zip(positions) {
            let room = self.room(size);
            let before = PlanSize::of(&reading);
            limit(&mut reading, position, room);
            if size.memory >= memory_max && !reading.is_closed {
                has_postponed = true;
                self.keep_open(reading, position);
                continue;
            }
            match self.continue_read(reading, &find) {
                Ok(FoundRecords::All(page)) => {
                    let after = PlanSize { bytes: page.bytes, memory: page.memory };
                    size = size.plus(after).minus(before);
                    self.complete = self.complete.plus(after);
                    self.pages[position] = Some(Ok(page));
                }
                Ok(FoundRecords::OnDisk(pending)) => {
                    if entry_bytes < room {
                        entry_bytes +=
                            usize::try_from(pending.entry_bytes()).expect("it fits into memory");
                    }
                    size = size.plus(PlanSize::of(&pending.reading)).minus(before);
                    self.schedule(pending, position);
                }
                Err(error) => self.pages[position] = Some(Err(error)),
            }
        }

        // The scan waits until all reads know their rows.
        if has_postponed || !self.steps.is_empty() {
            self.files = None;
        }
        self.steps.reverse();
        self.expected = size.memory + entry_bytes.min(2 * MEMORY_MAX);
        self.needs()
    }

    /// Takes one read as far as it gets without waiting.
    fn continue_read(
        &self,
        reading: Reading,
        find: impl Fn(Reading) -> Result<FoundRecords<F>, ReadError>,
    ) -> Result<FoundRecords<F>, ReadError> {
        let found = find(reading)?;
        // Several reads share their system calls in a scan instead.
        if self.pages.len() == 1 { continue_from_cache(found, find) } else { Ok(found) }
    }

    /// Leaves a read to the scan, or to a step of its own.
    fn schedule(&mut self, pending: PendingRecords<F>, position: usize) {
        match pending.source {
            ReadPlace::Rows(files) => self.files = Some(files),
            step @ (ReadPlace::Range(_)
            | ReadPlace::Sealed(..)
            | ReadPlace::Index(_)
            | ReadPlace::MoreRows(_)
            | ReadPlace::Queue) => self.steps.push((self.readings.len(), step)),
        }
        self.keep_open(*pending.reading, position);
    }

    fn keep_open(&mut self, reading: Reading, position: usize) {
        self.readings.push(reading);
        self.positions.push(position);
    }

    /// Makes the next step. Returns whether another may follow before [`Self::advance`].
    pub fn step(&mut self) -> bool {
        assert!(self.steps.is_empty() || self.files.is_none(), "a scan waits for the single steps");
        let room = self.room(self.size());
        if let Some((at, source)) = self.steps.pop() {
            limit(&mut self.readings[at], self.positions[at], room);
            if !self.readings[at].is_full() {
                source.read(&mut self.readings[at]);
            }
            return !self.steps.is_empty();
        }
        self.step_scan(room)
    }

    /// Reads the next extent of the scan, if one is pending. Returns whether the scan goes on.
    fn step_scan(&mut self, room: usize) -> bool {
        let Some(files) = &self.files else { return false };
        // The first read may have to pass many aborted batches, whatever the others have taken.
        let only_first_waits = self.positions == [0] && self.readings[0].found() == 0;
        let room = if only_first_waits { MEMORY_MAX } else { room };
        let bytes_max = if self.pages.len() > 1 { room.min(MEMORY_MAX) as u64 } else { READ_BYTES };
        let may_go_on = room > 0 || self.scan.is_none();
        let scan = self.scan.get_or_insert_with(|| LogScan::new(files, &self.readings, bytes_max));
        let memory_max = 2 * room.clamp(1, MEMORY_MAX / 2);
        let goes_on = may_go_on && scan.step(&mut self.readings, memory_max);
        if !goes_on {
            self.files = None;
        }
        self.files.is_some()
    }

    /// Takes the results of the reads that have ended, each with its position.
    pub fn take_pages(&mut self) -> impl Iterator<Item = (usize, Result<RecordPage, ReadError>)> {
        self.pages
            .iter_mut()
            .enumerate()
            .filter_map(|(position, page)| Some((position, page.take()?)))
    }
}

/// Continues a read once, if its next entries need no other thread.
fn continue_from_cache<F: DiskFile>(
    found: FoundRecords<F>,
    find: impl Fn(Reading) -> Result<FoundRecords<F>, ReadError>,
) -> Result<FoundRecords<F>, ReadError> {
    let FoundRecords::OnDisk(mut pending) = found else { return Ok(found) };
    let Some(entries) = pending.cached_entries() else { return Ok(FoundRecords::OnDisk(pending)) };
    pending.reading.failed = pending.reading.take(&entries).err();
    find(*pending.reading)
}

/// Lets the read with this position take at most `room` more bytes. Without room it ends, unless it
/// is the first, which must make progress.
fn limit(reading: &mut Reading, position: usize, room: usize) {
    reading.bytes_max = reading.bytes_max.min(reading.bytes.saturating_add(room));
    reading.is_closed |= room == 0 && position > 0;
}
