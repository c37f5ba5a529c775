//! Reads of several streams that share one limit and one pass over the log, as the partitions of a `Fetch` do.
//! A single read is a plan of one.
//!
//! The owner of the streams calls [`ReadPlan::advance`], which never waits. Any thread then calls
//! [`ReadPlan::step`] until the plan needs the owner again. A step is one search in the index or one system call, so
//! plans can take turns on a thread.

use std::sync::Arc;

use tercet_wal::{DiskFile, SegmentFiles};

use super::scan::LogScan;
use super::{FoundRecords, READ_BYTES, ReadError, ReadPlace, Reading, RecordPage};

/// The rows that the reads of a plan share, and the fewest for each.
const ROWS: (usize, usize) = (1 << 15, 64);
/// The memory at which several reads end. Small records take ten times their size.
const MEMORY_MAX: usize = 8 << 20;
/// One call of [`ReadPlan::advance`] begins no further read when it has taken so much from entries in memory.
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

/// Reads that are in progress together. The first always makes progress; the others may end with empty pages.
#[derive(Debug)]
pub struct ReadPlan<F> {
    /// The reads that go on, and the position of each in `pages`.
    readings: Vec<Reading>,
    positions: Vec<usize>,
    pages: Vec<Option<Result<RecordPage, ReadError>>>,
    /// The size and the memory of the complete pages.
    complete: (usize, usize),
    bytes_max: usize,
    /// The steps that single reads need, the next one last. They all run before the scan.
    steps: Vec<(usize, ReadPlace<F>)>,
    files: Option<Arc<SegmentFiles<F>>>,
    scan: Option<LogScan<F>>,
    /// About the memory that the pages have after these steps.
    expected: usize,
    is_hurried: bool,
}

impl<F: DiskFile> ReadPlan<F> {
    /// Begins reads whose pages take about `bytes_max` together. Earlier reads are preferred.
    pub fn new(mut readings: Vec<Reading>, bytes_max: usize) -> Self {
        let rows_max = (ROWS.0 / readings.len().max(1)).max(ROWS.1);
        readings.iter_mut().for_each(|it| it.rows_max = it.rows_max.min(rows_max));
        Self {
            positions: (0..readings.len()).collect(),
            pages: readings.iter().map(|_| None).collect(),
            readings,
            complete: (0, 0),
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
        self.expected.max(self.size().1)
    }

    /// Returns the size and the memory of the records so far.
    fn size(&self) -> (usize, usize) {
        self.readings.iter().fold(self.complete, |sum, it| (sum.0 + it.bytes, sum.1 + it.memory()))
    }

    /// Returns how many more bytes the pages may take if they have this size.
    const fn room(&self, (bytes, memory): (usize, usize)) -> usize {
        let has_ended =
            self.is_hurried && bytes > 0 || memory >= MEMORY_MAX && self.pages.len() > 1;
        if has_ended { 0 } else { self.bytes_max.saturating_sub(bytes) }
    }

    fn needs(&self) -> Needs {
        if self.readings.is_empty() {
            Needs::Nothing
        } else if self.files.is_none()
            && self.steps.iter().all(|(_, it)| matches!(it, ReadPlace::Queue))
        {
            Needs::Processor
        } else {
            Needs::Disk
        }
    }

    /// Continues each read with `find`, which is [`Streams::find`](crate::Streams::find), unless steps are left.
    pub fn advance(
        &mut self,
        find: impl Fn(Reading) -> Result<FoundRecords<F>, ReadError>,
    ) -> Needs {
        if self.files.is_some() || !self.steps.is_empty() {
            return self.needs();
        }
        let (mut size, mut expected, mut may_scan) = (self.size(), 0, true);
        // A second scan would read few batches, and perhaps the same blocks.
        self.is_hurried |= self.scan.take().is_some() && size.0 >= self.bytes_max / 2;
        let memory_max = size.1 + ADVANCE_BYTES;
        let readings = std::mem::take(&mut self.readings);
        for (mut reading, position) in readings.into_iter().zip(std::mem::take(&mut self.positions))
        {
            let (room, before) = (self.room(size), (reading.bytes, reading.memory()));
            limit(&mut reading, position, room);
            if size.1 >= memory_max && !reading.is_closed {
                may_scan = false;
            } else {
                let mut found = find(reading);
                // Several reads share their system calls in a scan instead.
                if self.pages.len() == 1 {
                    found = found.and_then(|found| continue_from_cache(found, &find));
                }
                let pending = match found {
                    Ok(FoundRecords::OnDisk(pending)) => pending,
                    Ok(FoundRecords::All(page)) => {
                        let (bytes, memory) = (page.bytes, page.memory);
                        size = (size.0 + bytes - before.0, size.1 + memory - before.1);
                        self.complete = (self.complete.0 + bytes, self.complete.1 + memory);
                        self.pages[position] = Some(Ok(page));
                        continue;
                    }
                    Err(error) => {
                        self.pages[position] = Some(Err(error));
                        continue;
                    }
                };
                if expected < room {
                    expected +=
                        usize::try_from(pending.entry_bytes()).expect("it fits into memory");
                }
                match pending.source {
                    ReadPlace::Rows(files) => self.files = Some(files),
                    step @ (ReadPlace::Range(_)
                    | ReadPlace::Sealed(..)
                    | ReadPlace::Index(_)
                    | ReadPlace::MoreRows(_)
                    | ReadPlace::Queue) => {
                        self.steps.push((self.readings.len(), step));
                    }
                }
                reading = *pending.reading;
                size = (size.0 + reading.bytes - before.0, size.1 + reading.memory() - before.1);
            }
            self.readings.push(reading);
            self.positions.push(position);
        }
        self.files.take_if(|_| !may_scan || !self.steps.is_empty());
        self.steps.reverse();
        self.expected = size.1 + expected.min(2 * MEMORY_MAX);
        self.needs()
    }

    /// Makes the next step. Returns whether another may follow before [`Self::advance`].
    pub fn step(&mut self) -> bool {
        let room = self.room(self.size());
        if let Some((at, source)) = self.steps.pop() {
            limit(&mut self.readings[at], self.positions[at], room);
            if !self.readings[at].is_full() {
                source.read(&mut self.readings[at]);
            }
            return !self.steps.is_empty();
        }
        let Some(files) = &self.files else { return false };
        // The first read may have to pass many aborted batches, whatever the others have taken.
        let is_last = self.positions == [0] && self.readings[0].found() == 0;
        let room = if is_last { MEMORY_MAX } else { room };
        let bytes_max = if self.pages.len() > 1 { room.min(MEMORY_MAX) as u64 } else { READ_BYTES };
        let may_go_on = room > 0 || self.scan.is_none();
        let scan = self.scan.get_or_insert_with(|| LogScan::new(files, &self.readings, bytes_max));
        if !(may_go_on && scan.step(&mut self.readings, 2 * room.clamp(1, MEMORY_MAX / 2))) {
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

/// Lets the read with this position take at most `room` more bytes.
fn limit(reading: &mut Reading, position: usize, room: usize) {
    reading.bytes_max = reading.bytes_max.min(reading.bytes.saturating_add(room));
    reading.is_closed |= room == 0 && position > 0;
}
