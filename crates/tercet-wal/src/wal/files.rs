//! A snapshot of the list of segments, with which other threads find and read old entries.
//!
//! A *sealed* segment is one that is full. The location of every n-th of its entries is in memory:
//! these are its *points*. Each entry has a small *descriptor* on the disk, with its location and
//! the sequence number of its first record.
//!
//! A search for a record bisects the points of all sealed segments, and reads one descriptor for
//! each step. It then reads the descriptors from the point that it has found on.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, Weak};

use super::read::{BLOCKS_MAX, Fitting, fitting};
use super::{EntryPlace, EntrySpan, Segment, Wal};
use crate::disk::{Disk, DiskFile};
use crate::entry_range::{EntryRange, STRETCH_BYTES_MAX};
use crate::segment_index::{EntryLocation, SegmentContents, SparseIndex};

/// The fewest locations that a search reads, so that the next records need none.
const LOCATIONS_MIN: u64 = 32;

/// The files of a log at one moment. It holds for the entries that were committed by then, and
/// keeps no file from being deleted.
#[derive(Debug)]
pub struct SegmentFiles<F> {
    segments: Vec<Segment<Weak<F>>>,
    /// The locations that the last searches have read, the latest first.
    searched: Mutex<VecDeque<SegmentContents>>,
}

/// A request for the entry with a record, and for the entries that follow it.
struct RecordQuery<'a> {
    /// The sequence number of the record.
    seq: u64,
    /// The entries that may be returned.
    indexes: &'a RangeInclusive<u64>,
    count_max: u64,
    bytes_max: u64,
}

/// The point from which a search reads descriptors.
struct FoundPoint<'a, F> {
    segment: &'a Segment<Weak<F>>,
    file: Arc<F>,
    /// The position of the point in the segment's [`SparseIndex`].
    point: usize,
    /// The index at which the next segment begins.
    end_index: u64,
}

impl<F: DiskFile> SegmentFiles<F> {
    /// Returns the extent of one entry.
    pub fn extent(&self, place: EntryPlace) -> EntrySpan<F> {
        match self.segment(place.index) {
            Some((segment, end_index)) => {
                EntrySpan::new(Weak::clone(&segment.file), place, end_index)
            }
            None => EntrySpan::new(Weak::new(), place, 0),
        }
    }

    /// Searches the sealed entries among `indexes` for the one with the record `seq`. Returns it
    /// with the following ones: at most `count_max` entries, and about `bytes_max` bytes. After
    /// `None`, [`Wal::index_of_record`] shows what is wrong.
    pub fn find_record(
        &self,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        count_max: u64,
        bytes_max: u64,
    ) -> Option<EntryRange<F>> {
        let bytes_max = bytes_max.min(STRETCH_BYTES_MAX);
        if let Some(range) = self.find_cached_record(seq, indexes, count_max, bytes_max) {
            return Some(range);
        }
        let query = RecordQuery { seq, indexes, count_max, bytes_max };
        let contents = self.read_locations(&query)?;
        let range = query.select(&contents).and_then(|selected| self.range_of(&selected));
        let mut searched = self.searched.lock().ok()?;
        searched.truncate(BLOCKS_MAX - 1);
        searched.push_front(contents);
        range
    }

    /// Does the same without the disk, if one of the last searches has read the locations.
    pub fn find_cached_record(
        &self,
        seq: u64,
        indexes: &RangeInclusive<u64>,
        count_max: u64,
        bytes_max: u64,
    ) -> Option<EntryRange<F>> {
        let query = RecordQuery { seq, indexes, count_max, bytes_max };
        let searched = self.searched.lock().ok()?;
        searched
            .iter()
            .filter_map(|contents| query.select(contents))
            .filter(|selected| selected.is_conclusive)
            .find_map(|selected| self.range_of(&selected))
    }

    /// Returns the segment with an entry, and the index after that segment.
    fn segment(&self, index: u64) -> Option<(&Segment<Weak<F>>, u64)> {
        let count = self.segments.partition_point(|segment| segment.first <= index);
        let (before, after) = self.segments.split_at(count);
        Some((before.last()?, after.first().map_or(u64::MAX, |next| next.first)))
    }

    /// Returns `None` if the file of these entries was deleted.
    fn range_of(&self, selected: &Selection<'_>) -> Option<EntryRange<F>> {
        let (segment, _) = self.segment(selected.first)?;
        Some(EntryRange {
            file: segment.file.upgrade()?,
            path: segment.name.clone(),
            first: selected.first,
            places: selected.places.to_vec(),
        })
    }

    /// Reads the locations that a query needs, from the descriptors.
    fn read_locations(&self, query: &RecordQuery<'_>) -> Option<SegmentContents> {
        let FoundPoint { segment, file, point, end_index } = self.find_point(query)?;
        let to = query.end_point(&segment.points, point)?;
        let mut contents = segment.walk(&*file, point, to).ok()??.contents;
        contents.cut(end_index.min(query.indexes.end() + 1));
        Some(contents)
    }

    /// Returns the last point that begins at or before the record. The point of the first entry
    /// in `query.indexes` always counts as such. Returns `None` if none of these entries is
    /// sealed, or if a descriptor cannot be read.
    fn find_point(&self, query: &RecordQuery<'_>) -> Option<FoundPoint<'_, F>> {
        let first_index = *query.indexes.start();
        let first_unsealed = self.segments.last()?.first;
        // The point of an entry is the last one at or before it. Invariant:
        // - The points of the entries before `low` begin at or before the record, and `found` is
        //   the last of them.
        // - The points of the entries from `high` on begin after the record, or are not searched.
        let mut low = first_index;
        let mut high = first_unsealed.min(query.indexes.end() + 1);
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            let (segment, end_index) = self.segment(middle)?;
            let file = segment.file.upgrade()?;
            let point = segment.points.before(middle);
            let index = segment.points.index_of(point);
            if index <= first_index || segment.first_seq(&*file, index)? <= query.seq {
                // A truncation may have ended the segment before its next point.
                let next_point = segment.points.index_of(point + 1).min(end_index);
                low = next_point.max(middle + 1);
                found = Some(FoundPoint { segment, file, point, end_index });
            } else {
                assert!(index <= middle, "the point {index} is at or before its entry {middle}");
                high = index;
            }
        }
        found
    }
}

/// The locations with which a [`RecordQuery`] is answered.
struct Selection<'a> {
    /// The index of the first entry.
    first: u64,
    places: &'a [EntryLocation],
    /// Whether later locations of the segment could not change the answer.
    is_conclusive: bool,
}

impl RecordQuery<'_> {
    /// Selects the last entry that begins at or before the record, and those that may follow it.
    fn select<'a>(&self, contents: &'a SegmentContents) -> Option<Selection<'a>> {
        let begun = contents.places.partition_point(|place| place.first_seq <= self.seq);
        let at = begun.checked_sub(1)?;
        let first = contents.first + at as u64;
        if !self.indexes.contains(&first) {
            return None;
        }
        let count_max = self.count_max.min(self.indexes.end() - first + 1);
        let Fitting { places, is_short } =
            fitting(&contents.places[at..], count_max, self.bytes_max);
        // Only the next location shows that the record is not in a later entry.
        let has_next = begun < contents.places.len();
        Some(Selection { first, places, is_conclusive: has_next && !is_short })
    }

    /// Returns the point up to which descriptors are read, if the record is between the point
    /// `from` and the next one.
    fn end_point(&self, points: &SparseIndex, from: usize) -> Option<usize> {
        // The record may be in the last entry before the next point, so the limits count from
        // that point on.
        let later = points.at.get(from + 1..)?;
        let mut to = from + 1;
        for (steps, point) in (0..).zip(later) {
            let entries_after = steps * points.step;
            let bytes_after = u64::from(point.offset - later[0].offset);
            let has_too_few = points.step + entries_after < LOCATIONS_MIN;
            let wants_more = 1 + entries_after < self.count_max && bytes_after < self.bytes_max;
            if !has_too_few && !wants_more {
                break;
            }
            to += 1;
        }
        Some(to)
    }
}

impl<F> Segment<F> {
    /// Returns a copy that does not keep the file open.
    fn downgrade(&self) -> Segment<Weak<F>> {
        Segment {
            number: self.number,
            name: self.name.clone(),
            file: Arc::new(Arc::downgrade(&self.file)),
            bytes: self.bytes,
            end: self.end,
            ids: self.ids,
            first_frame: self.first_frame,
            last_before: self.last_before,
            hard_state: self.hard_state,
            first: self.first,
            points: self.points.clone(),
            has_summary: self.has_summary,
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
