//! Reads of committed records, for every stream and every protocol.
//!
//! The thread that owns [`Streams`] must not wait for the disk. So a read goes back and forth
//! between [`Streams::find`], which only looks, and [`PendingRecords::read`], which any thread may
//! call:
//!
//! ```text
//!  find("orders from 17")  ─►  OnDisk: search the index   ─►  read: 17–19 is in entry 812
//!  find                    ─►  OnDisk: read entry 812     ─►  read: three records
//!  find                    ─►  All: the page
//! ```
//! A *row* of the index says which entry holds a batch. Recent entries and rows are in memory, so a
//! reader at the end of its stream needs one call. Each call looks at the catalog again, so it
//! notices a trim, a compaction or a deletion in between.
//!
//! A [`Reading`] has the state of one read, and `Streams::next_source` chooses its next step.
//!
//! A [`ReadPlan`] does this for many reads at once.

mod aborts;
pub(crate) mod bookmarks;
mod last;
mod page;
mod plan;
mod reading;
mod scan;
mod take;
pub(crate) mod zones;

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use tercet_wal::{Disk, DiskFile, Entry, EntryRange, SegmentFiles, StoredEntries, Wal, WalError};

pub use self::page::{
    AppendTime, EncodedRecords, RecordEncoder, RecordPage, Start, StoredBatch, Undecoded,
};
pub use self::plan::{Needs, ReadPlan};
use self::reading::NeededRecords;
pub use self::reading::Reading;
use self::scan::LogScan;
use crate::index::{Lookup, LookupBounds};
use crate::{Name, RecordsError, StreamError, StreamRefusal, Streams};

/// The size of the entries that are read from the log at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;
/// The owner of the streams takes up to so many bytes from the page cache itself. Waking a thread
/// would take longer.
const CACHED_BYTES_MAX: u64 = 16 << 10;

/// The size that is assumed for a record until its entry is found.
const GUESSED_RECORD_BYTES: u64 = 1024;

/// The reason why records cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The log cannot be read on this node. Another node may have the records.
    #[error(transparent)]
    Wal(WalError),
    /// An entry is corrupt on this node, which is fetching it from the others. Retry later.
    #[error(
        "entry {index} is damaged on this node, which looks for a copy: if that lasts, see tercet explain"
    )]
    Damaged {
        /// The index of the entry.
        index: u64,
    },
    /// The record was trimmed.
    #[error("the log was trimmed, and begins with record {first_seq}")]
    Trimmed {
        /// The sequence number of the first record that is left.
        first_seq: u64,
    },
    /// The stream is missing, is another one, or has trimmed the record.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// This node lacks copies of old records or a part of its index, and is getting them. Retry
    /// later.
    #[error("this node is catching up or indexing its streams: try again, or ask another node")]
    Repairing,
    /// The body of an entry does not match its header.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// Only a newer program understands an entry.
    #[error(transparent)]
    Unsupported(#[from] crate::Unsupported),
}

impl ReadError {
    /// Returns the error of a read before `first_seq`, with which its stream begins.
    fn trimmed(stream: &Name, first_seq: u64) -> Self {
        if stream.is_default() {
            return Self::Trimmed { first_seq };
        }
        StreamError { stream: stream.clone(), why: StreamRefusal::Trimmed { first_seq } }.into()
    }
}

impl From<WalError> for ReadError {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Faulty { index, .. } => Self::Damaged { index },
            error @ (WalError::Io { .. }
            | WalError::Corrupt { .. }
            | WalError::Missing { .. }
            | WalError::Newer { .. }
            | WalError::Unrepairable { .. }
            | WalError::Poisoned
            | WalError::Full
            | WalError::Lost { .. }) => Self::Wal(error),
        }
    }
}

/// The result of [`Streams::find`].
#[derive(Debug)]
pub enum FoundRecords<F> {
    /// All wanted records, or all that are committed so far.
    All(RecordPage),
    /// The next records, or their places, must be read from the disk or decompressed.
    OnDisk(PendingRecords<F>),
}

/// Committed records that must be read from this node's disk. Read them on any thread, and pass the
/// result to [`Streams::find`].
#[derive(Debug)]
pub struct PendingRecords<F> {
    reading: Box<Reading>,
    source: ReadPlace<F>,
}

/// What the catalog lets a read see.
#[derive(Debug)]
struct HeldRecords {
    seqs: Range<u64>,
    /// Whether its page may go on. It must end if compaction has removed tombstones meanwhile.
    may_go_on: bool,
}

/// The place from which a read goes on.
#[derive(Debug)]
enum ReadPlace<F> {
    /// Consecutive entries of the log.
    Range(EntryRange<F>),
    /// A search among these applied entries for records of `default` that have no rows, and are in
    /// a full (*sealed*) segment.
    Sealed(Arc<SegmentFiles<F>>, RangeInclusive<u64>),
    /// The entries that the rows of the read name.
    Rows(Arc<SegmentFiles<F>>),
    /// A search for the row of the next record, and the following ones.
    Index(Lookup<F>),
    /// A search for the rows after those of the read.
    MoreRows(Lookup<F>),
    /// The compressed batches in the queue of the read.
    Queue,
}

impl<F: DiskFile> PendingRecords<F> {
    /// Returns about how many bytes of entries the read brings into memory.
    pub fn entry_bytes(&self) -> u64 {
        match &self.source {
            ReadPlace::Index(_) | ReadPlace::MoreRows(_) => 0,
            ReadPlace::Queue => self.reading.queued_bytes as u64,
            ReadPlace::Range(range) => range.bytes(),
            // Their size is unknown, and a small read must not queue for memory behind large ones.
            ReadPlace::Sealed(..) => self
                .reading
                .bytes_left()
                .min(self.reading.wanted().count.saturating_mul(GUESSED_RECORD_BYTES))
                .min(READ_BYTES),
            ReadPlace::Rows(_) => self.reading.places().map(|(_, bytes)| bytes).sum(),
        }
    }

    /// Reads the records and verifies their checksums. If that fails, the next
    /// [`Streams::find`] returns the error.
    #[must_use]
    pub fn read(self) -> Reading {
        let Self { mut reading, source } = self;
        source.read(&mut reading);
        *reading
    }

    /// Returns the next entries if they are small and intact, and the page cache has them.
    fn cached_entries(&self) -> Option<Vec<Entry>> {
        let Self { reading, source } = self;
        let read = |range: &EntryRange<F>| {
            if range.bytes() <= CACHED_BYTES_MAX { range.read_cached() } else { None }
        };
        match source {
            ReadPlace::Range(range) => read(range),
            ReadPlace::Sealed(files, indexes) => {
                let NeededRecords { seq, count } = reading.wanted();
                let bytes_max = reading.bytes_left().max(1);
                read(&files.find_cached_record(seq, indexes, count, bytes_max)?)
            }
            ReadPlace::Rows(files) => {
                let places = || reading.places().map(|(place, _)| place);
                let mut extent = files.extent(places().next()?);
                for place in places() {
                    if !extent.extend(place) || extent.bytes() as u64 > CACHED_BYTES_MAX {
                        return None;
                    }
                }
                let loaded = extent.read_cached()?;
                let mut places = Vec::from_iter(places());
                places.dedup();
                places.into_iter().map(|place| loaded.entry(place)).collect()
            }
            ReadPlace::Index(_) | ReadPlace::MoreRows(_) | ReadPlace::Queue => None,
        }
    }
}

impl<F: DiskFile> ReadPlace<F> {
    /// Carries out the step. Its result or its error is left in the read.
    fn read(self, reading: &mut Reading) {
        match self {
            Self::Range(range) => {
                let entries = range.read().map_err(ReadError::from);
                let taken = entries.and_then(|entries| reading.take(&entries));
                reading.failed = taken.and_then(|()| reading.take_queued()).err();
            }
            Self::Sealed(files, indexes) => {
                let NeededRecords { seq, count } = reading.wanted();
                match files.find_record(seq, &indexes, count, reading.bytes_left().max(1)) {
                    Some(range) => Self::Range(range).read(reading),
                    None => reading.misplaced = Some(*indexes.start()),
                }
            }
            Self::Queue => {
                reading.failed = reading.take_queued().err();
                reading.encode();
            }
            Self::Rows(files) => {
                let readings = std::slice::from_mut(reading);
                let mut scan = LogScan::new(&files, readings, READ_BYTES);
                while scan.step(readings, usize::MAX) {}
            }
            Self::Index(lookup) => {
                // A corrupt file has no rows, and is made again.
                reading.rows = lookup.run().unwrap_or_default().into();
                reading.looked_up = Some(reading.wanted().seq);
            }
            Self::MoreRows(lookup) => {
                let rows = lookup.run().unwrap_or_default();
                let last = reading.rows.back();
                if rows.first().map(|row| row.span.first_seq) == last.map(|row| row.span.next_seq())
                {
                    reading.rows.reserve_exact(rows.len());
                    reading.rows.extend(rows);
                }
            }
        }
    }

    fn is_in_memory(&self) -> bool {
        matches!(self, Self::Index(lookup) | Self::MoreRows(lookup) if lookup.is_done())
    }
}

impl<F: DiskFile> Streams<F> {
    /// Starts or continues a read. It finds records in memory until the read is complete, or needs
    /// the disk.
    ///
    /// # Errors
    /// Returns an error if the wanted records are gone, or cannot be read on this node.
    pub fn find<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        mut reading: Reading,
    ) -> Result<FoundRecords<F>, ReadError> {
        let mut is_cut_short = reading.take_failure()?;
        let HeldRecords { seqs: held, may_go_on } = self.held_records(&mut reading)?;
        loop {
            let next_seq = self.find_next_seq(&mut reading, &held);
            if next_seq < held.start && !reading.reads_trimmed {
                return Err(ReadError::trimmed(reading.stream(), held.start));
            }
            if is_cut_short || !may_go_on || reading.is_enough() || next_seq >= held.end {
                if !is_cut_short {
                    self.bookmarks.borrow_mut().leave(&mut reading);
                }
                return Ok(FoundRecords::All(reading.into_page(&held)));
            }
            match self.next_source(wal, &mut reading) {
                Ok(Some(source)) if source.is_in_memory() => source.read(&mut reading),
                Ok(Some(source)) => {
                    return Ok(FoundRecords::OnDisk(PendingRecords {
                        reading: Box::new(reading),
                        source,
                    }));
                }
                Ok(None) => {}
                Err(error) => reading.failed = Some(error),
            }
            is_cut_short = reading.take_failure()?;
        }
    }

    /// Moves a read as far as it gets without entries, and returns its next record.
    fn find_next_seq(&self, reading: &mut Reading, held: &Range<u64>) -> u64 {
        if reading.next_seq.is_none() {
            // The previous page may have left its rows here, as a *bookmark*.
            self.bookmarks.borrow_mut().resume(reading);
            reading.has_append_time =
                reading.undecoded.is_for_kafka() && self.catalog.has_append_time(reading.stream());
        }
        reading.resolve(held);
        self.skip_zones(reading);
        let next_seq = reading.resolve(held);
        reading.follow_aborts();
        next_seq
    }

    /// Carries out a read on the calling thread.
    ///
    /// # Errors
    /// As [`Self::find`].
    pub(crate) fn read_here<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        mut reading: Reading,
    ) -> Result<RecordPage, ReadError> {
        loop {
            match self.find(wal, reading)? {
                FoundRecords::All(page) => return Ok(page),
                FoundRecords::OnDisk(pending) => reading = pending.read(),
            }
        }
    }

    /// Remembers what a search by time has scanned, and lets it skip what is known to be too old.
    fn skip_zones(&self, reading: &mut Reading) {
        let passed = std::mem::take(&mut reading.passed);
        let Some(id) = reading.stream_id else { return };
        if !self.has_catalog() {
            return;
        }
        let mut zones = self.zones.borrow_mut();
        for batch in passed.into_iter().filter(|batch| !batch.seqs.is_empty()) {
            zones.note(id, batch.seqs, batch.latest_ms, batch.bytes);
        }
        reading.skip_older(|seq, since_ms| zones.skip(id, seq, since_ms));
    }

    /// Returns the numbers that a read may see, and ties the read to its stream's id and base.
    fn held_records(&self, reading: &mut Reading) -> Result<HeldRecords, ReadError> {
        let refuse = |why| StreamError { stream: reading.stream().clone(), why };
        let found = self.ends_of(reading.stream().as_str())?;
        let (id, ends) = found.ok_or_else(|| refuse(StreamRefusal::NotFound))?;
        if reading.stream_id.is_some_and(|known| known != id) {
            return Err(refuse(StreamRefusal::Recreated).into());
        }
        reading.stream_id = Some(id);
        let stream = self.catalog.get(id).expect("the stream was looked up");
        let may_go_on = reading.follow_base(stream.base(), stream.compacted().outcome.purged_seq);
        reading.aborted_seq = stream.aborted_seq;
        reading.gap_seq = stream.gap_seq();
        reading.ends = Some(ends);
        let end_seq = ends.visible(reading.isolation).end;
        // A head may have trimmed more of `default` than this node has applied.
        Ok(HeldRecords { seqs: self.catalog.seqs_of(stream).start..end_seq, may_go_on })
    }

    /// Returns where the batch is that a read needs next, or `None` if it was in memory and the
    /// read has taken it.
    ///
    /// It tries what the read holds already, then the index, and last the headers of the entries.
    fn next_source<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        reading: &mut Reading,
    ) -> Result<Option<ReadPlace<F>>, ReadError> {
        // The rest of a batch, or batches that wait for decompression. But the markers that say
        // which transactions were aborted come before any record.
        if reading.remainder.is_some() && !reading.wants_markers() {
            return reading.take_remainder().map(|()| None);
        }
        if !reading.queue.is_empty() {
            return Ok(Some(ReadPlace::Queue));
        }

        let NeededRecords { seq, count } = reading.wanted();
        let stream = reading.id_at(seq);
        let rows_max = reading.rows_max;
        let lookup = |seq| {
            let bounds = LookupBounds { stream, seq, ..LookupBounds::default() };
            self.index.lookup_many(bounds, count, rows_max)
        };
        // The record for which the last step has searched the index.
        let looked_up = reading.looked_up.take();
        // The entry that the last step did not find where it was expected.
        let misplaced = reading.misplaced.take();
        // A log without a catalog has no index.
        if self.has_catalog() {
            match next_row_entry(reading, stream, seq) {
                Some(index) if index >= wal.first_index() => {
                    // The row has failed. The log's own search shows whether the entry is corrupt.
                    if misplaced == Some(index) {
                        return entries_for(wal, reading, index, index);
                    }
                    if wal.cached(index).is_some() {
                        return take_cached_rows(wal, reading).map(|()| None);
                    }
                    // The disk is read only when the rows reach as far as the page will.
                    let Some(next) = reading.lacks_rows_from() else {
                        return Ok(Some(ReadPlace::Rows(wal.files())));
                    };
                    reading.has_extended_rows = true;
                    return Ok(Some(ReadPlace::MoreRows(lookup(next))));
                }
                // The entry was trimmed since the lookup, so the batch has a copy with a new row.
                Some(_) => return Ok(Some(ReadPlace::Index(lookup(seq)))),
                None if looked_up != Some(seq) => return Ok(Some(ReadPlace::Index(lookup(seq)))),
                // The index was searched, and has no row for this record.
                None => {}
            }
        }

        // The headers of the entries count the records of `default`, so its originals need no
        // index. For any other record, this node has to rebuild a part of the index first.
        if !reading.stream().is_default() || seq < self.first_seq {
            return Err(ReadError::Repairing);
        }
        // The search in a sealed segment may need the disk, so it is a step for another thread.
        if misplaced.is_none() && wal.is_record_sealed(seq) {
            reading.looked_up = looked_up;
            return Ok(Some(ReadPlace::Sealed(wal.files(), wal.first_index()..=self.applied)));
        }
        let index = wal.index_of_record(seq)?;
        // Nearly every entry has records, so this many entries contain most of the wanted records.
        entries_for(wal, reading, index, self.applied.min(index.saturating_add(count - 1)))
    }
}

/// Drops the rows of a read before the record `seq`. Returns the index of its entry, if the next
/// row names it.
fn next_row_entry(reading: &mut Reading, stream: u64, seq: u64) -> Option<u64> {
    let passed = reading.rows.partition_point(|row| row.span.next_seq() <= seq);
    reading.rows.drain(..passed);
    let row = reading.rows.front().filter(|row| row.span.stream == stream)?;
    // The row of a marker may begin later. The marker itself shows whether it is the next one.
    (row.span.first_seq <= seq || reading.wants_markers()).then_some(row.place.index)
}

/// Gives a read the entries of its next rows, as far as they are in memory.
fn take_cached_rows<D: Disk>(wal: &Wal<D>, reading: &mut Reading) -> Result<(), ReadError> {
    let mut left = READ_BYTES;
    let mut entries = Vec::new();
    for (place, bytes) in reading.places() {
        let Some(entry) = wal.cached(place.index) else { break };
        if left == 0 {
            break;
        }
        left = left.saturating_sub(bytes);
        entries.push(entry);
    }
    entries.dedup_by_key(|entry| entry.header.index);
    reading.take(entries)
}

/// Gives a read the beginning of these entries if that is in memory, and otherwise returns its
/// place.
fn entries_for<D: Disk>(
    wal: &Wal<D>,
    reading: &mut Reading,
    first: u64,
    last: u64,
) -> Result<Option<ReadPlace<D::File>>, ReadError> {
    match wal.find(first, last, reading.bytes_left().clamp(1, READ_BYTES))? {
        StoredEntries::InMemory(entries) => reading.take(&entries).map(|()| None),
        StoredEntries::OnDisk(range) => Ok(Some(ReadPlace::Range(range))),
    }
}
