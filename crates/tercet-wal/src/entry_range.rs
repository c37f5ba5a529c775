//! Consecutive entries on disk. The log looks up where they are, and any thread can read them.
//!
//! One read takes all bytes from the first entry to the last. Each entry is then verified against
//! its own checksum, and against the location that the log has recorded for it.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{DiskFile, is_unreadable};
use crate::entry::Entry;
use crate::segment_index::EntryLocation;
use crate::wal::{WalError, io_error, to_usize};

/// The most bytes of entries in one read, except for a single entry that is longer. Other users of
/// the disk wait during a read.
pub(crate) const STRETCH_BYTES_MAX: u64 = 512 << 10;
/// The most bytes in one system call. The operating system may pass a larger request to the disk in
/// one piece.
const READ_AT_A_TIME: usize = 512 << 10;

/// The result of [`Wal::find`](crate::Wal::find).
#[derive(Debug)]
pub enum StoredEntries<F> {
    /// The entries, because they are in memory.
    InMemory(Vec<Entry>),
    /// The location of the entries on disk; [`Self::read`] reads them.
    OnDisk(EntryRange<F>),
}

impl<F: DiskFile> StoredEntries<F> {
    /// Returns the number of the entries, and their size in bytes.
    pub fn size(&self) -> (u64, u64) {
        match self {
            Self::InMemory(entries) => {
                (entries.len() as u64, entries.iter().map(|entry| entry.frame.len() as u64).sum())
            }
            Self::OnDisk(range) => (range.places.len() as u64, range.bytes()),
        }
    }

    /// Returns the entries, and reads them from disk if they are not in memory.
    ///
    /// # Errors
    /// Fails as [`EntryRange::read`] does.
    pub fn read(self) -> Result<Vec<Entry>, WalError> {
        match self {
            Self::InMemory(entries) => Ok(entries),
            Self::OnDisk(stretch) => stretch.read(),
        }
    }
}

/// The location of consecutive entries in one segment file.
#[derive(Debug)]
pub struct EntryRange<F> {
    pub(crate) file: Arc<F>,
    /// The name of the file, for errors.
    pub(crate) path: String,
    /// The index of the first entry.
    pub(crate) first: u64,
    /// The location of each entry in the file. There is at least one.
    pub(crate) places: Vec<EntryLocation>,
}

impl<F: DiskFile> EntryRange<F> {
    fn range(&self) -> Range<u64> {
        u64::from(self.places[0].offset)..self.places[self.places.len() - 1].end()
    }

    /// Returns how many bytes a read of the range takes from the disk.
    pub fn bytes(&self) -> u64 {
        let Range { start, end } = self.range();
        end - start
    }

    /// Reads and verifies the entries, up to the first corrupt one.
    ///
    /// # Errors
    /// Returns [`WalError::Faulty`] if the first entry is corrupt: report it with
    /// [`Wal::note_faulty`](crate::Wal::note_faulty).
    pub fn read(self) -> Result<Vec<Entry>, WalError> {
        match self.read_places(&self.places) {
            // The disk cannot read some of the bytes. The first entry may still be readable by
            // itself.
            Err(WalError::Faulty { .. }) => self.read_places(&self.places[..1]),
            result => result,
        }
    }

    /// Does the same if the page cache has them. After `None`, [`Self::read`] shows whether anything is wrong.
    pub fn read_cached(&self) -> Option<Vec<Entry>> {
        let buffer = self.file.read_cached(to_usize(self.bytes()), self.range().start)?;
        self.verify(&self.places, &buffer.into()).ok()
    }

    fn read_places(&self, places: &[EntryLocation]) -> Result<Vec<Entry>, WalError> {
        let start = places[0].offset;
        let end = places[places.len() - 1].end();
        let mut buffer = vec![0; to_usize(end - u64::from(start))];
        fill(&*self.file, &self.path, &mut buffer, u64::from(start), self.first)?;
        self.verify(places, &buffer.into())
    }

    /// Returns the entries up to the first corrupt one. `buffer` begins at the first of `places`.
    fn verify(&self, places: &[EntryLocation], buffer: &Bytes) -> Result<Vec<Entry>, WalError> {
        let start = places[0].offset;
        let mut entries = Vec::with_capacity(places.len());
        for (place, index) in places.iter().zip(self.first..) {
            let from = (place.offset - start) as usize;
            match Entry::parse(buffer.slice(from..from + place.bytes as usize)) {
                Ok(entry) if entry.header.index == index && place.is_of(&entry.header) => {
                    entries.push(entry);
                }
                Ok(_) | Err(_) if entries.is_empty() => {
                    return Err(WalError::Faulty { index, term: 0 });
                }
                Ok(_) | Err(_) => break,
            }
        }
        Ok(entries)
    }
}

/// Fills the buffer from `offset` of the file. If the disk cannot return the bytes, the entry
/// `index` is reported as corrupt.
pub(crate) fn fill<F: DiskFile>(
    file: &F,
    path: &str,
    buffer: &mut [u8],
    offset: u64,
    index: u64,
) -> Result<(), WalError> {
    match read_full(file, buffer, offset) {
        Ok(true) => Ok(()),
        Ok(false) => Err(WalError::Lost { path: path.to_owned() }),
        Err(error) if is_unreadable(&error) => Err(WalError::Faulty { index, term: 0 }),
        Err(error) => Err(io_error("read", path)(error)),
    }
}

/// Fills the buffer from `offset` of the file. Returns `false` if the file ends before that.
pub(crate) fn read_full<F: DiskFile>(
    file: &F,
    buffer: &mut [u8],
    mut offset: u64,
) -> io::Result<bool> {
    for mut piece in buffer.chunks_mut(READ_AT_A_TIME) {
        while !piece.is_empty() {
            let n = file.read_at(piece, offset)?;
            if n == 0 {
                return Ok(false);
            }
            offset += n as u64;
            piece = &mut piece[n..];
        }
    }
    Ok(true)
}
