//! Reading committed records.

use tercet_wal::{Disk, DiskFile, Entry, EntryRange, StoredEntries};

use super::{Log, Replica};
use crate::content::check_known;
use crate::io::{ReadError, Record};
use crate::record::values_of;

/// The size of the entries that are read from the log at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// A read of committed records that is in progress: the records found so far, and the limits.
#[derive(Debug)]
pub struct Reading {
    from_seq: u64,
    limit: usize,
    bytes_max: usize,
    records: Vec<Record>,
    /// The size of the values in `records`, in bytes.
    bytes: usize,
    failed: Option<ReadError>,
}

impl Reading {
    /// Starts a read of the records from `from_seq` on. It ends after `limit` records or about
    /// `bytes_max` bytes of values. As far as there are records, it finds at least one, and at
    /// least half of `bytes_max`.
    #[must_use]
    pub const fn new(from_seq: u64, limit: usize, bytes_max: usize) -> Self {
        Self { from_seq, limit, bytes_max, records: Vec::new(), bytes: 0, failed: None }
    }

    /// Returns the sequence number of the next record to find.
    fn next_seq(&self) -> u64 {
        self.records.last().map_or(self.from_seq, |record| record.seq + 1)
    }

    /// Returns whether there are enough records, so that the log need not be searched again.
    fn is_enough(&self) -> bool {
        self.records.len() >= self.limit
            || (!self.records.is_empty() && self.bytes >= self.bytes_max.div_ceil(2))
    }

    /// Adds the wanted records of these entries. The next record must be in the first entry that
    /// has records.
    fn take(&mut self, entries: &[Entry]) -> Result<(), ReadError> {
        entries.iter().try_for_each(check_known)?;
        for entry in entries.iter().filter(|entry| entry.header.record_count > 0) {
            let next_seq = self.next_seq();
            for (seq, value) in (entry.header.first_seq..).zip(values_of(entry)?) {
                if seq < next_seq {
                    continue;
                }
                let is_full = self.bytes >= self.bytes_max && !self.records.is_empty();
                if is_full || self.records.len() >= self.limit {
                    return Ok(());
                }
                self.bytes += value.len();
                self.records.push(Record { seq, value: entry.frame.slice_ref(value) });
            }
        }
        Ok(())
    }
}

/// The result of [`Replica::find`].
#[derive(Debug)]
pub enum FoundRecords<F> {
    /// All wanted records, or all that are committed so far.
    All(Vec<Record>),
    /// The next records must be read from the disk.
    OnDisk(PendingRecords<F>),
}

/// Committed records that must be read from this node's disk. Read them on any thread, and pass the
/// result to [`Replica::find`].
#[derive(Debug)]
pub struct PendingRecords<F> {
    reading: Reading,
    range: EntryRange<F>,
}

impl<F: DiskFile> PendingRecords<F> {
    /// Returns the number of bytes that must be read.
    pub fn bytes(&self) -> u64 {
        self.range.bytes()
    }

    /// Reads the records and verifies their checksums. If that fails, the next
    /// [`Replica::find`] returns the error.
    #[must_use]
    pub fn read(self) -> Reading {
        let Self { mut reading, range } = self;
        let entries = range.read().map_err(ReadError::from);
        let taken = entries.and_then(|entries| reading.take(&entries));
        reading.failed = taken.err();
        reading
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
        let mut reading = Reading::new(from_seq, limit, bytes_max);
        loop {
            match self.find(reading)? {
                FoundRecords::All(records) => return Ok(records),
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
        let Some(log) = self.log() else { return Ok(FoundRecords::All(Vec::new())) };
        if let Some(index) = log.revocations.unread.first() {
            return Err(ReadError::Damaged { index: *index });
        }
        let found = log.find_records(reading);
        if let Err(ReadError::Damaged { index }) = found {
            log.repairs.suspect(index);
        }
        found
    }
}

impl<D: Disk> Log<D> {
    /// Finds records in memory until the read is complete, or its next records are on the disk.
    fn find_records(&self, mut reading: Reading) -> Result<FoundRecords<D::File>, ReadError> {
        loop {
            if let Some(error) = reading.failed {
                return Err(error);
            }
            let next_seq = reading.next_seq();
            if next_seq < self.first_seq {
                return Err(ReadError::Trimmed { first_seq: self.first_seq });
            }
            if reading.is_enough() || next_seq >= self.applied_next_seq {
                return Ok(FoundRecords::All(reading.records));
            }
            let index = self.wal.index_of_record(next_seq)?;
            // Nearly every entry has records, so this many entries contain most of the wanted
            // records.
            let wanted = (reading.limit - reading.records.len()) as u64;
            let last = self.applied.min(index.saturating_add(wanted - 1));
            let left = reading.bytes_max.saturating_sub(reading.bytes) as u64;
            match self.wal.find(index, last, left.clamp(1, READ_BYTES))? {
                StoredEntries::InMemory(entries) => reading.take(&entries)?,
                StoredEntries::OnDisk(range) => {
                    return Ok(FoundRecords::OnDisk(PendingRecords { reading, range }));
                }
            }
        }
    }
}
