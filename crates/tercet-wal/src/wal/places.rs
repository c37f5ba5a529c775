//! Reads of scattered entries whose places the caller has kept. They need no descriptors, so a reader of
//! one entry in a thousand does not pay for the others.

use std::sync::Arc;

use bytes::Bytes;

use super::{Wal, WalError, to_usize};
use crate::disk::{BLOCK, Disk, DiskFile};
use crate::entry::Entry;
use crate::entry_range::{STRETCH_BYTES_MAX, read_full};

/// Entries with at most this many bytes between them are read together.
const DISTANCE_MAX: u64 = 1024;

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

/// The result of [`Wal::find_at`]. Any thread can read it.
#[derive(Debug)]
pub struct ScatteredEntries<F>(Vec<Part<F>>);

#[derive(Debug)]
enum Part<F> {
    InMemory(Entry),
    /// Entries that one read returns.
    OnDisk(Arc<F>, Vec<EntryPlace>),
}

impl<F: DiskFile> ScatteredEntries<F> {
    /// Returns about how many bytes a read takes from the disk.
    pub fn disk_bytes(&self) -> u64 {
        let bytes = |part: &Part<F>| match part {
            Part::InMemory(_) => 0,
            Part::OnDisk(_, places) => {
                BLOCK.max(places[places.len() - 1].end() - u64::from(places[0].offset))
            }
        };
        self.0.iter().map(bytes).sum()
    }

    /// Reads and verifies the entries, up to the first one that is not at its place. [`Wal::read`] then
    /// shows whether that one is corrupt.
    pub fn read(self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for part in self.0 {
            let (file, places) = match part {
                Part::InMemory(entry) => {
                    entries.push(entry);
                    continue;
                }
                Part::OnDisk(file, places) => (file, places),
            };
            let start = u64::from(places[0].offset);
            let mut buffer = vec![0; to_usize(places[places.len() - 1].end() - start)];
            if !read_full(&*file, &mut buffer, start).unwrap_or(false) {
                break;
            }
            let buffer = Bytes::from(buffer);
            for place in places {
                let range =
                    to_usize(u64::from(place.offset) - start)..to_usize(place.end() - start);
                match Entry::parse(buffer.slice(range)) {
                    Ok(entry) if entry.header.index == place.index => entries.push(entry),
                    Ok(_) | Err(_) => return entries,
                }
            }
        }
        entries
    }
}

impl<D: Disk> Wal<D> {
    /// Returns the places of the durable entries `first..=last`.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be read.
    pub fn places_of(&self, first: u64, last: u64) -> Result<Vec<EntryPlace>, WalError> {
        let mut found = Vec::new();
        while let Some(next) = Some(first + found.len() as u64).filter(|next| *next <= last) {
            let places = self.places(next, last, u64::MAX)?.1.into_iter().zip(next..);
            found.extend(places.map(|(at, index)| EntryPlace {
                index,
                offset: at.offset,
                bytes: at.bytes,
            }));
        }
        Ok(found)
    }

    /// Looks up the entries at these places, in this order, up to the first that is not on the disk.
    pub fn find_at(
        &self,
        places: impl IntoIterator<Item = EntryPlace>,
    ) -> ScatteredEntries<D::File> {
        let mut parts = Vec::new();
        let (on_disk, tail_first) = (self.first_index()..=self.kept(), self.tail_first());
        for place in places.into_iter().take_while(|place| on_disk.contains(&place.index)) {
            if let Some(at) = place.index.checked_sub(tail_first) {
                parts.push(Part::InMemory(self.tail[to_usize(at)].clone()));
                continue;
            }
            let segment = &self.segments[self.position_of(place.index)];
            let is_near = |places: &[EntryPlace]| {
                let distance = u64::from(place.offset).checked_sub(places[places.len() - 1].end());
                distance.is_some_and(|distance| distance <= DISTANCE_MAX)
                    && place.end() - u64::from(places[0].offset) <= STRETCH_BYTES_MAX
            };
            match parts.last_mut() {
                _ if place.end() > segment.end => break,
                Some(Part::OnDisk(file, places))
                    if Arc::ptr_eq(file, &segment.file) && is_near(places) =>
                {
                    places.push(place);
                }
                Some(_) | None => parts.push(Part::OnDisk(Arc::clone(&segment.file), vec![place])),
            }
        }
        ScatteredEntries(parts)
    }
}
