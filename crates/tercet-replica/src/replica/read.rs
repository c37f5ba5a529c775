//! Reading committed records.

use std::ops::Range;

use tercet_wal::{Disk, DiskFile, Entry, EntryRange, ScatteredEntries, StoredEntries};

use super::reading::{Reading, RecordPage};
use super::{Log, Replica};
use crate::io::{ReadError, Record};
use crate::streams::catalog::DEFAULT_ID;
use crate::streams::index::{Bounds, Lookup};
use crate::streams::operation::{Name, StreamError, StreamRefusal};

/// The size of the entries that are read from the log at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// The result of [`Replica::find`].
#[derive(Debug)]
pub enum FoundRecords<F> {
    /// All wanted records, or all that are committed so far.
    All(RecordPage),
    /// The next records, or their places, must be read from the disk.
    OnDisk(PendingRecords<F>),
}

/// Committed records that must be read from this node's disk. Read them on any thread, and pass the
/// result to [`Replica::find`].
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
}

impl<F: DiskFile> PendingRecords<F> {
    /// Returns about how many bytes must be read.
    pub fn bytes(&self) -> u64 {
        match &self.source {
            Source::Range(range) => range.bytes(),
            Source::Scattered(_, entries) => entries.disk_bytes(),
            Source::Index(_) => READ_BYTES,
        }
    }

    /// Returns about how many bytes of entries the read brings into memory.
    pub fn entry_bytes(&self) -> u64 {
        if matches!(self.source, Source::Index(_)) { 0 } else { self.bytes() }
    }

    /// Reads the records and verifies their checksums. If that fails, the next
    /// [`Replica::find`] returns the error.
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
            Self::Scattered(..) | Self::Index(_) if !crate::streams::IS_BUILT => return,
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
            Self::Range(_) => false,
            Self::Scattered(_, entries) => entries.disk_bytes() == 0,
            Self::Index(lookup) => lookup.is_done(),
        }
    }
}

/// A part of the applied log, for a backup.
#[derive(Debug)]
pub struct CommittedEntries<F> {
    /// The entry that has trimmed the first wanted one, if that is gone. `entries` begin with the log then.
    pub head: Option<Entry>,
    /// The next entries, which any thread can read. There are none at the end of the log.
    pub entries: StoredEntries<F>,
    /// The last applied index.
    pub applied: u64,
}

impl<D: Disk> Replica<D> {
    /// Returns applied entries from the index `from` on, or `None` until the cluster is formed.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or the first entry is corrupt.
    pub fn committed_entries(
        &self,
        from: u64,
    ) -> Result<Option<CommittedEntries<D::File>>, ReadError> {
        let Some(log) = self.log() else { return Ok(None) };
        let (first, applied) = (log.wal.first_index().max(from), log.applied);
        // Without the copies up to the catalog index, the head would stand for records that are lost.
        log.complete_catalog()?;
        let head = log.wal.head().filter(|_| from.max(1) < first);
        let head =
            head.map(|head| Entry::parse(head.content.clone()).expect("checked when stored"));
        let entries = if first <= applied {
            log.wal.find(first, applied, READ_BYTES)?
        } else {
            StoredEntries::InMemory(Vec::new())
        };
        Ok(Some(CommittedEntries { head, entries, applied }))
    }

    /// Records that a read on another thread has found an entry corrupt, so that it is repaired.
    pub fn suspect(&self, index: u64) {
        if let Some(log) = self.log().filter(|log| index <= log.applied) {
            log.repairs.suspect(index);
        }
    }

    /// Returns committed records from `from_seq` on: at most `limit` records, with values of about
    /// `bytes_max` bytes (see [`Reading::new`]). The list is empty if there are none yet. Reads
    /// from the disk on the calling thread if necessary.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or a wanted entry is corrupt.
    pub fn read(
        &self,
        from_seq: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>, ReadError> {
        let page = self.read_page(Reading::new(from_seq, limit, bytes_max))?;
        Ok(page.records.into_iter().map(Record::from).collect())
    }

    /// Carries out a read of any stream on the calling thread.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::read`].
    pub fn read_page(&self, mut reading: Reading) -> Result<RecordPage, ReadError> {
        loop {
            match self.find(reading)? {
                FoundRecords::All(page) => return Ok(page),
                FoundRecords::OnDisk(pending) => reading = pending.read(),
            }
        }
    }

    /// Starts or continues a read of committed records without reading from the disk. If that is
    /// necessary, it returns [`FoundRecords::OnDisk`].
    ///
    /// # Errors
    /// Returns the same errors as [`Self::read`].
    pub fn find(&self, reading: Reading) -> Result<FoundRecords<D::File>, ReadError> {
        let Some(log) = self.log() else {
            return match reading.stream {
                None => Ok(FoundRecords::All(reading.into_page(&(1..1)))),
                Some(_) => Err(ReadError::Repairing),
            };
        };
        if let Some(index) = log.revocations.unread.first() {
            return Err(ReadError::Damaged { index: *index });
        }
        log.find_records(reading)
    }
}

impl<D: Disk> Log<D> {
    /// Finds records in memory until the read is complete, or needs the disk.
    pub(super) fn find_records(
        &self,
        reading: Reading,
    ) -> Result<FoundRecords<D::File>, ReadError> {
        self.continue_read(reading).inspect_err(|error| {
            if let ReadError::Damaged { index } = error {
                self.repairs.suspect(*index);
            }
        })
    }

    fn continue_read(&self, mut reading: Reading) -> Result<FoundRecords<D::File>, ReadError> {
        loop {
            if let Some(error) = reading.failed {
                return Err(error);
            }
            let held = self.held_records(&mut reading)?;
            reading.resolve(&held);
            self.skip_zones(&mut reading);
            let next_seq = reading.resolve(&held);
            if next_seq < held.start && !reading.reads_trimmed {
                let first_seq = held.start;
                return Err(match reading.stream {
                    None => ReadError::Trimmed { first_seq },
                    Some(stream) => {
                        StreamError { stream, why: StreamRefusal::Trimmed { first_seq } }.into()
                    }
                });
            }
            if reading.is_enough() || next_seq >= held.end {
                return Ok(FoundRecords::All(reading.into_page(&held)));
            }
            match self.next_source(&mut reading)? {
                Some(source) if source.is_in_memory() => source.read(&mut reading),
                Some(source) => {
                    return Ok(FoundRecords::OnDisk(PendingRecords {
                        reading: Box::new(reading),
                        source,
                    }));
                }
                None => {}
            }
        }
    }

    /// Remembers what a search by time has scanned, and lets it skip what is known to be too old.
    fn skip_zones(&self, reading: &mut Reading) {
        let passed = std::mem::take(&mut reading.passed);
        let (Some(streams), Some(id)) = (self.streams(), reading.stream_id) else { return };
        let mut zones = streams.zones.borrow_mut();
        for (seqs, latest_ms, bytes) in passed.into_iter().filter(|(seqs, ..)| !seqs.is_empty()) {
            zones.note(id, seqs, latest_ms, bytes);
        }
        reading.skip_older(|seq, since_ms| zones.skip(id, seq, since_ms));
    }

    /// Returns the records that the stream of a read holds, and ties the read to the stream's id.
    fn held_records(&self, reading: &mut Reading) -> Result<Range<u64>, ReadError> {
        let refuse = |stream: Option<&Name>, why| StreamError {
            stream: stream.cloned().unwrap_or_else(Name::default_stream),
            why,
        };
        let (id, held) = match &reading.stream {
            None => (DEFAULT_ID, self.first_of_default()..self.applied_next_seq),
            Some(name) => {
                let found =
                    self.complete_catalog()?.and_then(|catalog| catalog.find(name.as_str()));
                let (id, stream) =
                    found.ok_or_else(|| refuse(Some(name), StreamRefusal::NotFound))?;
                (id, stream.extent.cut.first_seq..stream.extent.next_seq)
            }
        };
        if *reading.stream_id.get_or_insert(id) != id {
            return Err(refuse(reading.stream.as_ref(), StreamRefusal::Recreated).into());
        }
        Ok(held)
    }

    /// Returns where the batch is that a read needs next, or `None` if the read has taken it.
    fn next_source(&self, reading: &mut Reading) -> Result<Option<Source<D::File>>, ReadError> {
        let (seq, count) = reading.wanted();
        let (looked_up, misplaced) = (reading.looked_up.take(), reading.misplaced.take());
        if let Some(streams) = self.streams() {
            let passed = reading.rows.partition_point(|row| row.span.next_seq() <= seq);
            reading.rows.drain(..passed);
            match reading
                .rows
                .front()
                .filter(|row| row.span.first_seq <= seq)
                .map(|row| row.place.index)
            {
                // Only a read by the descriptors shows whether the entry is corrupt.
                Some(index) if index >= self.wal.first_index() && misplaced == Some(index) => {
                    return self.entries_for(reading, index, index);
                }
                Some(index) if index >= self.wal.first_index() => {
                    let entries = self.wal.find_at(reading.places(READ_BYTES));
                    return Ok(Some(Source::Scattered(index, entries)));
                }
                // The entry may have been trimmed since the lookup, and then the batch has a copy.
                found if found.is_some() || looked_up != Some(seq) => {
                    let bounds = Bounds {
                        stream: reading.stream_id.unwrap_or(DEFAULT_ID),
                        seq,
                        ..Bounds::default()
                    };
                    return Ok(Some(Source::Index(streams.index.lookup(bounds, count))));
                }
                Some(_) | None => {}
            }
        }
        // The headers of the entries count the records of `default`, so its originals need no index.
        if reading.stream.is_some() || seq < self.first_seq {
            return Err(ReadError::Repairing);
        }
        let index = self.wal.index_of_record(seq)?;
        // Nearly every entry has records, so this many entries contain most of the wanted records.
        self.entries_for(reading, index, self.applied.min(index.saturating_add(count - 1)))
    }

    /// Gives a read the beginning of these entries if that is in memory, and otherwise returns its place.
    fn entries_for(
        &self,
        reading: &mut Reading,
        first: u64,
        last: u64,
    ) -> Result<Option<Source<D::File>>, ReadError> {
        match self.wal.find(first, last, reading.bytes_left().clamp(1, READ_BYTES))? {
            StoredEntries::InMemory(entries) => reading.take(&entries).map(|()| None),
            StoredEntries::OnDisk(range) => Ok(Some(Source::Range(range))),
        }
    }
}
