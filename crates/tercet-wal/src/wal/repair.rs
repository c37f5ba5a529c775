//! Corrupt entries: how they are remembered and written again.
//!
//! The *descriptor* of an entry is a second copy of its term, index, length and checksum, elsewhere
//! in the segment file. So a corrupt (*faulty*) entry keeps its place in the log, and a peer's copy
//! can be recognised and written over it.
//!
//! After a failed write the log is *poisoned*: it refuses all later writes.

use std::collections::BTreeSet;

use super::{Wal, WalError, io_error, write_over};
use crate::disk::{Disk, DiskFile, is_unreadable};
use crate::entry::{Entry, EntryHeader};
use crate::entry_range::read_full;
use crate::format::{Descriptor, EntryDescriptor, ID_BYTES};
use crate::segment_index::{SUMMARY_BYTES_MAX, SUMMARY_OFFSET};

impl<D: Disk> Wal<D> {
    /// Returns the entries that are known to be corrupt, as (index, term), ascending.
    pub fn faulty(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.faulty.iter().map(|(index, header)| (*index, header.term))
    }

    /// Returns whether this entry is known to be corrupt.
    pub fn is_faulty(&self, index: u64) -> bool {
        self.faulty.contains_key(&index)
    }

    /// Records that a read found this entry corrupt. Returns `false` if that was known, or if the
    /// entry was trimmed since. Until [`Self::repair`] the log knows the entry by its descriptor.
    ///
    /// # Errors
    /// Returns [`WalError::Corrupt`] if the descriptor is corrupt, too: the content of the entry is
    /// then unknown.
    pub fn note_faulty(&mut self, index: u64) -> Result<bool, WalError> {
        if self.faulty.contains_key(&index) || index < self.first_index() {
            return Ok(false);
        }
        let (position, place) = self.place(index)?;
        let segment = &self.segments[position];
        let mut slot = [0; ID_BYTES];
        if matches!(read_full(&*segment.file, &mut slot, u64::from(place.id)), Ok(true))
            && let Some(Descriptor::Entry(id)) = Descriptor::decode(&slot)
            && (id.index, id.offset) == (index, place.offset)
        {
            self.forget_summary(position)?;
            self.faulty.insert(index, id.header(self.options.log_id));
            return Ok(true);
        }
        Err(WalError::Corrupt {
            segment: segment.name.clone(),
            offset: u64::from(place.offset),
            what: format!("entry {index} is damaged, and so is its descriptor"),
        })
    }

    /// Erases the summary of a segment that has a corrupt entry. The segment is then read when the
    /// log is opened again, which finds the corrupt entry.
    /// With a summary, which lists the key facts of a full segment, the opening would skip it.
    pub(super) fn forget_summary(&mut self, position: usize) -> Result<(), WalError> {
        let segment = &mut self.segments[position];
        if !segment.has_summary {
            return Ok(());
        }
        let zeros = [0; SUMMARY_BYTES_MAX];
        let written = write_over(&*segment.file, &zeros, SUMMARY_OFFSET)
            .and_then(|()| segment.file.sync())
            .map_err(io_error("write", &segment.name));
        self.poisoned |= written.is_err();
        segment.has_summary = written.is_err();
        written
    }

    /// Writes corrupt entries back at their places, with one sync for each segment. Skips entries
    /// that do not match their descriptors. Returns the indexes of the repaired entries.
    ///
    /// # Errors
    /// Returns [`WalError::Unrepairable`] if the disk cannot write an entry. Any error poisons the
    /// log.
    pub fn repair(&mut self, entries: &[Entry]) -> Result<Vec<u64>, WalError> {
        if self.poisoned {
            return Err(WalError::Poisoned);
        }
        let result = self.write_back(entries);
        self.poisoned = result.is_err();
        result
    }

    fn write_back(&mut self, entries: &[Entry]) -> Result<Vec<u64>, WalError> {
        let mut repaired = Vec::new();
        let mut changed_segments = BTreeSet::new();
        for entry in entries {
            let index = entry.header.index;
            // Only the headers are compared, so both descriptors get the offset 0.
            let is_same_entry = |known: &EntryHeader| {
                EntryDescriptor::of(known, 0) == EntryDescriptor::of(&entry.header, 0)
            };
            if !self.faulty.get(&index).is_some_and(is_same_entry) {
                continue;
            }
            let (position, place) = self.place(index)?;
            let segment = &self.segments[position];
            write_over(&*segment.file, &entry.frame, u64::from(place.offset)).map_err(
                |source| match is_unreadable(&source) {
                    true => WalError::Unrepairable { path: segment.name.clone(), index, source },
                    false => io_error("repair", &segment.name)(source),
                },
            )?;
            changed_segments.insert(position);
            repaired.push(index);
        }
        for position in changed_segments {
            let segment = &self.segments[position];
            segment.file.sync().map_err(io_error("sync", &segment.name))?;
        }
        for index in &repaired {
            self.faulty.remove(index);
        }
        Ok(repaired)
    }
}
