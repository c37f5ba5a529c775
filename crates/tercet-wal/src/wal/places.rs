//! Reads of scattered entries whose *places* the caller has kept: the offset and the length of each
//! in its segment file. The log need not look these up on the disk, so a reader of one entry in a
//! thousand does not pay for the others.
//!
//! Places that lie close together are joined to an *extent* ([`EntrySpan`]), which is read at once.

use std::ops::Range;
use std::sync::Weak;

use bytes::Bytes;

use super::{Wal, WalError, to_usize};
use crate::disk::{BLOCK, Disk, DiskFile};
use crate::entry::{ENTRY_BODY_BYTES_MAX, ENTRY_HEADER_BYTES, Entry};
use crate::entry_range::STRETCH_BYTES_MAX;
use crate::segment_index::EntryLocation;

/// The place of a durable entry in its segment. It holds until the entry is truncated or trimmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryPlace {
    /// The index of the entry.
    pub index: u64,
    /// Its offset in the segment.
    pub offset: u32,
    /// The length of its header and body.
    pub bytes: u32,
}

impl EntryPlace {
    const fn end(&self) -> u64 {
        self.offset as u64 + self.bytes as u64
    }
}

/// Neighbouring entries of one segment, which one system call reads.
#[derive(Debug)]
pub struct EntrySpan<F> {
    /// The segment. If it is gone, a read finds no entries.
    file: Weak<F>,
    /// The indexes of the entries that may be added: from its first one to the end of the segment.
    indexes: Range<u64>,
    /// The part of the file that is read.
    bytes: Range<u64>,
}

impl<F: DiskFile> EntrySpan<F> {
    /// Returns the extent of one entry, in a segment that ends before `end_index`.
    pub(super) fn new(file: Weak<F>, place: EntryPlace, end_index: u64) -> Self {
        // No entry is longer. For such a place the extent gets no file, and so reads nothing.
        let is_entry = place.bytes as usize <= ENTRY_HEADER_BYTES + ENTRY_BODY_BYTES_MAX;
        let file = if is_entry { file } else { Weak::new() };
        Self { file, indexes: place.index..end_index, bytes: place.offset.into()..place.end() }
    }

    /// Adds an entry if it is near enough, and returns whether it was. The disk reads whole blocks anyway.
    pub fn extend(&mut self, place: EntryPlace) -> bool {
        let Range { start, end } = self.bytes;
        let is_near = self.indexes.contains(&place.index)
            && (start..=end + BLOCK).contains(&place.offset.into())
            && place.end() <= end.max(start + STRETCH_BYTES_MAX);
        if is_near {
            self.bytes.end = end.max(place.end());
        }
        is_near
    }

    /// Returns its length in bytes.
    pub fn bytes(&self) -> usize {
        to_usize(self.bytes.end - self.bytes.start)
    }

    /// Lets the disk begin to read it, so that several extents can be in flight.
    pub fn prefetch(&self) {
        if let Some(file) = self.file.upgrade() {
            file.prefetch(self.bytes.clone());
        }
    }

    /// Reads it. After an error the result has no entries.
    pub fn read(&self) -> LoadedExtent {
        let offset = self.bytes.start;
        let buffer =
            self.file.upgrade().and_then(|file| file.read_vec(self.bytes(), offset).ok()?);
        LoadedExtent { offset, buffer: buffer.unwrap_or_default().into() }
    }

    /// Reads it if the page cache has it.
    pub fn read_cached(&self) -> Option<LoadedExtent> {
        let offset = self.bytes.start;
        let buffer = self.file.upgrade()?.read_cached(self.bytes(), offset)?;
        Some(LoadedExtent { offset, buffer: buffer.into() })
    }
}

/// The bytes of an [`EntrySpan`], which are not verified yet.
#[derive(Debug)]
pub struct LoadedExtent {
    /// The offset of `buffer` in the segment.
    offset: u64,
    buffer: Bytes,
}

impl LoadedExtent {
    /// Verifies and returns an entry. If it is not at its place, [`Wal::read`] shows whether it is corrupt.
    pub fn entry(&self, place: EntryPlace) -> Option<Entry> {
        let start = to_usize(u64::from(place.offset).checked_sub(self.offset)?);
        let frame = self.buffer.get(start..start + place.bytes as usize)?;
        let entry = Entry::parse(self.buffer.slice_ref(frame)).ok()?;
        (entry.header.index == place.index).then_some(entry)
    }
}

impl<D: Disk> Wal<D> {
    /// Returns the places of the durable entries `first..=last`.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be read.
    pub fn places_of(&self, first: u64, last: u64) -> Result<Vec<EntryPlace>, WalError> {
        let mut found = Vec::new();
        let mut index = first;
        while index <= last {
            let (_, locations) = self.places(index, last, u64::MAX)?;
            found.reserve(locations.len());
            for EntryLocation { offset, bytes, .. } in locations {
                found.push(EntryPlace { index, offset, bytes });
                index += 1;
            }
        }
        Ok(found)
    }

    /// Returns an entry if it is durable and still in memory.
    pub fn cached(&self, index: u64) -> Option<&Entry> {
        // `tail` has the latest entries. Those after `kept` still wait for their write.
        let at = index.checked_sub(self.tail_first()).filter(|_| index <= self.kept())?;
        self.tail.get(to_usize(at))
    }
}
