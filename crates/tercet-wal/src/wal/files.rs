//! A snapshot of the list of segments, with which other threads find and read old entries.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, Weak};

use super::read::{BLOCKS_MAX, fitting};
use super::{EntryPlace, EntrySpan, Segment, Wal};
use crate::disk::{Disk, DiskFile};
use crate::entry_range::{EntryRange, STRETCH_BYTES_MAX};
use crate::segment_index::SegmentContents;

/// The fewest locations that a search reads, so that the next records need none.
const LOCATIONS_MIN: u64 = 32;

/// The files of a log at one moment. It holds for the entries that were committed by then, and keeps no file from being
/// deleted.
#[derive(Debug)]
pub struct SegmentFiles<F> {
    segments: Vec<Segment<Weak<F>>>,
    /// The locations that the last searches have read, the latest first.
    searched: Mutex<VecDeque<SegmentContents>>,
}

impl<F: DiskFile> SegmentFiles<F> {
    /// Returns the segment with an entry, and the index after that segment.
    fn segment(&self, index: u64) -> Option<(&Segment<Weak<F>>, u64)> {
        let (before, after) =
            self.segments.split_at(self.segments.partition_point(|it| it.first <= index));
        Some((before.last()?, after.first().map_or(u64::MAX, |next| next.first)))
    }

    /// Returns the extent of one entry.
    pub fn extent(&self, place: EntryPlace) -> EntrySpan<F> {
        let found = self.segment(place.index).map(|(it, end)| (Weak::clone(&it.file), end));
        let (file, end_index) = found.unwrap_or_default();
        EntrySpan::new(file, place, end_index)
    }

    /// Searches the sealed entries among `indexes` for the one with a record. Returns it with the following ones, at
    /// most so many and about `bytes_max`. After `None`, [`Wal::index_of_record`] shows what is wrong.
    pub fn find_record(
        &self,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        (count, bytes_max): (u64, u64),
    ) -> Option<EntryRange<F>> {
        let limits = (count, bytes_max.min(STRETCH_BYTES_MAX));
        self.find_cached_record(seq, indexes, limits).or_else(|| {
            let contents = self.search(seq, indexes, limits)?;
            let range = self.range_in(&contents, false, seq, indexes, limits);
            let mut searched = self.searched.lock().ok()?;
            searched.truncate(BLOCKS_MAX - 1);
            searched.push_front(contents);
            range
        })
    }

    /// Does the same without the disk, if one of the last searches has read the locations.
    pub fn find_cached_record(
        &self,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        limits: (u64, u64),
    ) -> Option<EntryRange<F>> {
        let searched = self.searched.lock().ok()?;
        searched.iter().find_map(|contents| self.range_in(contents, true, seq, indexes, limits))
    }

    fn range_in(
        &self,
        contents: &SegmentContents,
        is_cached: bool,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        (count, bytes_max): (u64, u64),
    ) -> Option<EntryRange<F>> {
        let at = contents.places.partition_point(|place| place.first_seq <= seq).checked_sub(1)?;
        let first = Some(contents.first + at as u64).filter(|it| indexes.contains(it))?;
        let (places, is_short) =
            fitting(&contents.places[at..], count.min(indexes.end() - first + 1), bytes_max);
        // Only the next location shows that the record is not in a later entry.
        if is_cached && (is_short || at + 1 == contents.places.len()) {
            return None;
        }
        let (segment, _) = self.segment(first)?;
        let (file, path) = (segment.file.upgrade()?, segment.name.clone());
        Some(EntryRange { file, path, first, places: places.to_vec() })
    }

    /// Reads the locations that [`Self::find_record`] needs, from the descriptors.
    fn search(
        &self,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        (count, bytes_max): (u64, u64),
    ) -> Option<SegmentContents> {
        // This bisects for the last point that begins at or before the record.
        let (mut low, mut high) =
            (*indexes.start(), self.segments.last()?.first.min(indexes.end() + 1));
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            let (segment, end) = self.segment(middle)?;
            let (file, point) = (segment.file.upgrade()?, segment.points.before(middle));
            let index = segment.points.index_of(point);
            if index <= *indexes.start() || segment.first_seq(&*file, index)? <= seq {
                (found, low) = (
                    Some((segment, end, file, point)),
                    segment.points.index_of(point + 1).min(end).max(middle + 1),
                );
            } else {
                high = index;
            }
        }
        let (segment, end, file, from) = found?;
        let points = &segment.points;
        let later =
            points.at.get(from + 1..)?.iter().zip(0..).take_while(|((offset, _), steps)| {
                (steps + 1) * points.step < LOCATIONS_MIN
                    || steps * points.step + 1 < count
                        && u64::from(offset - points.at[from + 1].0) < bytes_max
            });
        let mut contents = segment.walk(&*file, from, from + 1 + later.count()).ok()??.contents;
        contents.cut(end.min(indexes.end() + 1));
        Some(contents)
    }
}

impl<F> Segment<F> {
    fn downgrade(&self) -> Segment<Weak<F>> {
        let Self {
            number,
            bytes,
            end,
            ids,
            first_frame,
            last_before,
            hard_state,
            first,
            has_summary,
            ..
        } = *self;
        let (name, file, points) =
            (self.name.clone(), Arc::downgrade(&self.file).into(), self.points.clone());
        Segment {
            number,
            name,
            file,
            bytes,
            end,
            ids,
            first_frame,
            last_before,
            hard_state,
            first,
            points,
            has_summary,
        }
    }
}

impl<D: Disk> Wal<D> {
    /// Returns the files of the log. Calls share the list until it changes.
    pub fn files(&self) -> Arc<SegmentFiles<D::File>> {
        // A truncation that moves the beginning of any segment moves that of the newest, too.
        fn version<T>(segments: &[Segment<T>]) -> (usize, Option<(u32, u64)>) {
            (segments.len(), segments.last().map(|newest| (newest.number, newest.first)))
        }
        let mut known = self.files.borrow_mut();
        known.take_if(|known| version(&known.segments) != version(&self.segments));
        let list = || {
            let segments = self.segments.iter().map(Segment::downgrade).collect();
            Arc::new(SegmentFiles { segments, searched: Mutex::default() })
        };
        Arc::clone(known.get_or_insert_with(list))
    }
}
