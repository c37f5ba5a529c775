//! Reads of committed records, for every stream and every protocol.
//!
//! The thread that owns [`Streams`] must not wait for the disk. So a read goes back and forth between
//! [`Streams::find`], which only looks, and [`PendingRecords::read`], which any thread may call:
//!
//! ```text
//!  find("orders from 17")  ─►  OnDisk: search the index   ─►  read: 17–19 is in entry 812
//!  find                    ─►  OnDisk: read entry 812     ─►  read: three records
//!  find                    ─►  All: the page
//! ```
//! Recent entries and rows are in memory, so a reader at the end of its stream needs one call. Each call
//! looks at the catalog again, so it notices a trim, a compaction or a deletion in between.

mod aborts;
mod last;
mod page;
mod reading;
mod take;
pub(crate) mod zones;

use std::ops::Range;

use tercet_wal::{Disk, DiskFile, EntryRange, ScatteredEntries, StoredEntries, Wal, WalError};

pub use self::page::{RecordPage, Start, StoredBatch, Undecoded};
pub use self::reading::Reading;
use crate::index::{Bounds, Lookup};
use crate::{RecordsError, StreamError, StreamRefusal, Streams};

/// The size of the entries that are read from the log at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;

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
    /// This node lacks copies of old records or a part of its index, and is getting them. Retry later.
    #[error("this node is catching up or indexing its streams: try again, or ask another node")]
    Repairing,
    /// The body of an entry does not match its header.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// Only a newer program understands an entry.
    #[error(transparent)]
    Unsupported(#[from] crate::Unsupported),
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
    source: Source<F>,
}

/// The place from which a read goes on.
#[derive(Debug)]
enum Source<F> {
    Range(EntryRange<F>),
    /// Entries that the index has named, with the index of the first.
    Scattered(u64, ScatteredEntries<F>),
    Index(Lookup<F>),
    /// The compressed batches in the queue of the read.
    Queue,
}

impl<F: DiskFile> PendingRecords<F> {
    /// Returns about how many bytes must be read. Decompression always counts as a long read.
    pub fn bytes(&self) -> u64 {
        match &self.source {
            Source::Range(range) => range.bytes(),
            Source::Scattered(_, entries) => entries.disk_bytes(),
            Source::Index(_) | Source::Queue => READ_BYTES,
        }
    }

    /// Returns about how many bytes of entries the read brings into memory.
    pub fn entry_bytes(&self) -> u64 {
        match self.source {
            Source::Index(_) => 0,
            Source::Queue => self.reading.queued_bytes as u64,
            Source::Range(_) | Source::Scattered(..) => self.bytes(),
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
}

impl<F: DiskFile> Source<F> {
    fn read(self, reading: &mut Reading) {
        let entries = match self {
            Self::Range(range) => range.read().map_err(ReadError::from),
            Self::Queue => return reading.failed = reading.take_queued().err(),
            Self::Scattered(first, entries) => {
                let entries = entries.read();
                reading.misplaced = entries.is_empty().then_some(first);
                Ok(entries)
            }
            Self::Index(lookup) => {
                // A corrupt file has no rows, and is made again.
                reading.rows = lookup.run().unwrap_or_default().into();
                reading.looked_up = Some(reading.wanted().0);
                return;
            }
        };
        reading.failed = entries.and_then(|entries| reading.take(&entries)).err();
    }

    fn is_in_memory(&self) -> bool {
        match self {
            Self::Range(_) | Self::Queue => false,
            Self::Scattered(_, entries) => entries.disk_bytes() == 0,
            Self::Index(lookup) => lookup.is_done(),
        }
    }
}

impl<F: DiskFile> Streams<F> {
    /// Starts or continues a read. It finds records in memory until the read is complete, or needs the disk.
    ///
    /// # Errors
    /// Returns an error if the wanted records are gone, or cannot be read on this node.
    pub fn find<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        mut reading: Reading,
    ) -> Result<FoundRecords<F>, ReadError> {
        loop {
            let is_cut_short = match reading.failed.take() {
                Some(error) if !reading.ends_before(&error) => return Err(error),
                failed => failed.is_some(),
            };
            let (held, may_go_on) = self.held_records(&mut reading)?;
            reading.resolve(&held);
            self.skip_zones(&mut reading);
            let next_seq = reading.resolve(&held);
            reading.follow_aborts();
            if next_seq < held.start && !reading.reads_trimmed {
                let (first_seq, stream) = (held.start, reading.stream().clone());
                return Err(match stream.is_default() {
                    true => ReadError::Trimmed { first_seq },
                    false => {
                        StreamError { stream, why: StreamRefusal::Trimmed { first_seq } }.into()
                    }
                });
            }
            if is_cut_short || !may_go_on || reading.is_enough() || next_seq >= held.end {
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
        }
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
        let Some(id) = reading.stream_id.filter(|_| self.has_catalog()) else { return };
        let mut zones = self.zones.borrow_mut();
        for (seqs, latest_ms, bytes) in passed.into_iter().filter(|(seqs, ..)| !seqs.is_empty()) {
            zones.note(id, seqs, latest_ms, bytes);
        }
        reading.skip_older(|seq, since_ms| zones.skip(id, seq, since_ms));
    }

    /// Returns the numbers that a read may see, and ties the read to its stream's id and base. Also returns
    /// whether its page may go on.
    fn held_records(&self, reading: &mut Reading) -> Result<(Range<u64>, bool), ReadError> {
        let refuse = |why| StreamError { stream: reading.stream().clone(), why };
        let found = self.ends_of(reading.stream().as_str())?;
        let (id, ends) = found.ok_or_else(|| refuse(StreamRefusal::NotFound))?;
        if reading.stream_id.is_some_and(|known| known != id) {
            return Err(refuse(StreamRefusal::Recreated).into());
        }
        reading.stream_id = Some(id);
        let stream = self.catalog.get(id).expect("the stream was looked up");
        let may_go_on = reading.follow_base(stream.base(), stream.compacted().outcome.purged_seq);
        (reading.aborted_seq, reading.ends) = (stream.aborted_seq, Some(ends));
        let end_seq = ends.visible(reading.isolation).end;
        // A head may have trimmed more of `default` than this node has applied.
        Ok((self.catalog.seqs_of(stream).start..end_seq, may_go_on))
    }

    /// Returns where the batch is that a read needs next, or `None` if the read has taken it.
    fn next_source<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        reading: &mut Reading,
    ) -> Result<Option<Source<F>>, ReadError> {
        if !reading.queue.is_empty() {
            return Ok(Some(Source::Queue));
        }
        let (seq, count) = reading.wanted();
        let stream = reading.id_at(seq);
        let (looked_up, misplaced) = (reading.looked_up.take(), reading.misplaced.take());
        if self.has_catalog() {
            let passed = reading.rows.partition_point(|row| row.span.next_seq() <= seq);
            reading.rows.drain(..passed);
            match reading
                .rows
                .front()
                // The row of a marker may begin later. The marker itself shows whether it is the next one.
                .filter(|row| {
                    row.span.stream == stream
                        && (row.span.first_seq <= seq || reading.wants_markers())
                })
                .map(|row| row.place.index)
            {
                // Only a read by the descriptors shows whether the entry is corrupt.
                Some(index) if index >= wal.first_index() && misplaced == Some(index) => {
                    return entries_for(wal, reading, index, index);
                }
                Some(index) if index >= wal.first_index() => {
                    let entries = wal.find_at(reading.places(READ_BYTES));
                    return Ok(Some(Source::Scattered(index, entries)));
                }
                // The entry may have been trimmed since the lookup, and then the batch has a copy.
                found if found.is_some() || looked_up != Some(seq) => {
                    let bounds = Bounds { stream, seq, ..Bounds::default() };
                    return Ok(Some(Source::Index(self.index.lookup(bounds, count))));
                }
                Some(_) | None => {}
            }
        }
        // The headers of the entries count the records of `default`, so its originals need no index.
        if !reading.stream().is_default() || seq < self.first_seq {
            return Err(ReadError::Repairing);
        }
        let index = wal.index_of_record(seq)?;
        // Nearly every entry has records, so this many entries contain most of the wanted records.
        entries_for(wal, reading, index, self.applied.min(index.saturating_add(count - 1)))
    }
}

/// Gives a read the beginning of these entries if that is in memory, and otherwise returns its place.
fn entries_for<D: Disk>(
    wal: &Wal<D>,
    reading: &mut Reading,
    first: u64,
    last: u64,
) -> Result<Option<Source<D::File>>, ReadError> {
    match wal.find(first, last, reading.bytes_left().clamp(1, READ_BYTES))? {
        StoredEntries::InMemory(entries) => reading.take(&entries).map(|()| None),
        StoredEntries::OnDisk(range) => Ok(Some(Source::Range(range))),
    }
}
