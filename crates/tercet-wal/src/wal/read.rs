//! Reads of entries, and the search for the place of an entry in its segment.
//!
//! Where an entry is found depends on its age:
//!
//! - The latest entries are in memory, in the *tail*.
//! - For the newest segment file, the location of each entry is in memory.
//! - For an older (*sealed*) segment, only every n-th location is: these are its *points*. Each
//!   entry has a *descriptor* at the end of the file, which states its location. A lookup reads
//!   (*walks*) the descriptors between two points, and caches the result as a block.
//! - If descriptors are corrupt, the whole segment is scanned.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::{Segment, SparseSpan, Wal, WalError, io_error, to_usize};
use crate::disk::{Disk, DiskFile, is_unreadable};
use crate::entry::{ENTRY_HEADER_BYTES, Entry, EntryHeader};
use crate::entry_range::{EntryRange, STRETCH_BYTES_MAX, StoredEntries, fill, read_full};
use crate::format::{Descriptor, ID_BYTES};
use crate::recover;
use crate::segment_index::{EntryLocation, ScannedDescriptors, SegmentContents, SparseIndex, walk};

/// The number of blocks of locations that are kept. With one, each reader would evict those of the
/// others.
pub(super) const BLOCKS_MAX: usize = 8;

/// The locations of consecutive entries in a sealed segment.
#[derive(Debug)]
struct LocationBlock {
    /// The position of the segment in [`Wal::segments`].
    segment: usize,
    /// The index of the first entry.
    first: u64,
    places: Vec<EntryLocation>,
}

impl LocationBlock {
    /// Returns the locations from an entry on, if the block has it.
    fn from(&self, segment: usize, index: u64) -> Option<&[EntryLocation]> {
        let from = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.places.get(from..).filter(|rest| self.segment == segment && !rest.is_empty())
    }
}

/// The entry locations that were looked up last.
#[derive(Debug, Default)]
pub(super) struct LocationCache {
    /// Locations that were read from descriptors, the latest first.
    walked: VecDeque<LocationBlock>,
    /// All locations of a segment with corrupt descriptors. They were found by a scan of the whole
    /// segment.
    scanned: Option<LocationBlock>,
}

impl LocationCache {
    /// Forgets the scanned locations. The next lookup scans the segment again.
    pub(super) fn forget_scan(&mut self) {
        self.scanned = None;
    }
}

impl<D: Disk> Wal<D> {
    /// Reads and verifies entries from `first` to at most `last`. Returns at least one entry, and
    /// no more than fit into `bytes_max` bytes (at most 512 KiB from the disk). Stops before the
    /// next corrupt entry.
    ///
    /// # Errors
    /// Returns [`WalError::Faulty`] if the first entry is corrupt: report it with
    /// [`Self::note_faulty`].
    ///
    /// # Panics
    /// Panics if `first..=last` is not in the log.
    pub fn read(&self, first: u64, last: u64, bytes_max: u64) -> Result<Vec<Entry>, WalError> {
        self.find(first, last, bytes_max)?.read()
    }

    /// Looks up the entries that [`Self::read`] would return. If they are not in memory, the caller
    /// can read them on any thread.
    ///
    /// # Errors
    /// Fails as [`Self::read`] does.
    ///
    /// # Panics
    /// Panics if `first..=last` is not in the log.
    pub fn find(
        &self,
        first: u64,
        last: u64,
        bytes_max: u64,
    ) -> Result<StoredEntries<D::File>, WalError> {
        assert!(
            first >= self.first_index() && first <= last && last <= self.last_index(),
            "{first}..={last} is in the log, which is {}..={}",
            self.first_index(),
            self.last_index()
        );
        if first >= self.tail_first() {
            return Ok(StoredEntries::InMemory(self.in_memory(first, last, bytes_max)));
        }
        let bytes_max = bytes_max.min(STRETCH_BYTES_MAX);
        self.find_on_disk(first, last.min(self.kept()), bytes_max).map(StoredEntries::OnDisk)
    }

    /// Returns the entries that [`Self::read`] would, or none if the first one is not in memory.
    pub fn in_memory(&self, first: u64, last: u64, bytes_max: u64) -> Vec<Entry> {
        let Some(start) = first.checked_sub(self.tail_first()) else { return Vec::new() };
        let count = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in
            self.tail.iter().skip(count(start)).take(count((last + 1).saturating_sub(first)))
        {
            bytes += entry.frame.len() as u64;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    /// Returns the position of the segment that contains an entry on disk.
    pub(super) fn position_of(&self, index: u64) -> usize {
        self.segments.partition_point(|segment| segment.first <= index) - 1
    }

    /// Returns the location of an entry on disk and the position of its segment.
    pub(super) fn place(&self, index: u64) -> Result<(usize, EntryLocation), WalError> {
        let (position, places) = self.places(index, index, 1)?;
        Ok((position, places[0]))
    }

    /// Returns the locations of entries from `first` to at most `last` that are in one segment, and
    /// the position of that segment. Returns at least one location, and no more than fit into
    /// `bytes_max`.
    pub(super) fn places(
        &self,
        first: u64,
        last: u64,
        bytes_max: u64,
    ) -> Result<(usize, Vec<EntryLocation>), WalError> {
        let position = self.position_of(first);
        let last = self.segments.get(position + 1).map_or(last, |next| last.min(next.first - 1));
        let places = if position + 1 == self.segments.len() {
            let rest = &self.contents.places[to_usize(first - self.contents.first)..];
            fitting(rest, last - first + 1, bytes_max).places.to_vec()
        } else {
            self.sealed_places(position, first, last, bytes_max)?
        };
        Ok((position, places))
    }

    /// Does the work of [`Self::places`] in the sealed segment at `position`. The locations come
    /// from the cache, or from the descriptors, or, if these are corrupt, from a scan.
    fn sealed_places(
        &self,
        position: usize,
        first: u64,
        last: u64,
        bytes_max: u64,
    ) -> Result<Vec<EntryLocation>, WalError> {
        let mut blocks = self.blocks.borrow_mut();
        let LocationCache { walked, scanned } = &mut *blocks;
        let count_max = last - first + 1;
        if let Some(rest) = scanned.as_ref().and_then(|block| block.from(position, first)) {
            return Ok(fitting(rest, count_max, bytes_max).places.to_vec());
        }
        // A sequential reader usually finds its next entries in the cache, but perhaps not all of
        // them.
        let known = walked.iter().find_map(|block| block.from(position, first)).unwrap_or_default();
        let cached = fitting(known, count_max, bytes_max);
        if !cached.is_short {
            return Ok(cached.places.to_vec());
        }
        let mut places = known.to_vec();
        let segment = &self.segments[position];
        // Walk from the point at or before the first entry whose location is still unknown.
        let from = segment.points.before(first + places.len() as u64);
        let to = end_point(&segment.points, from, places.first(), last, bytes_max);
        let block_first = if places.is_empty() { segment.points.index_of(from) } else { first };
        let block = match self.walk(position, from, to)? {
            Some(ScannedDescriptors { contents, .. }) => {
                places.extend(contents.places);
                walked.truncate(BLOCKS_MAX - 1);
                walked.push_front(LocationBlock { segment: position, first: block_first, places });
                &walked[0]
            }
            None => {
                let (contents, _) = recover::scan_sealed(segment, self.options.log_id)?;
                let SegmentContents { first, places, .. } = contents;
                scanned.insert(LocationBlock { segment: position, first, places })
            }
        };
        let rest = &block.places[to_usize(first - block.first)..];
        Ok(fitting(rest, count_max, bytes_max).places.to_vec())
    }

    /// Reads the descriptors between two points of a sealed segment. Returns `None` if some of them
    /// are corrupt.
    pub(super) fn walk(
        &self,
        position: usize,
        from: usize,
        to: usize,
    ) -> Result<Option<ScannedDescriptors>, WalError> {
        let segment = &self.segments[position];
        segment.walk(&*segment.file, from, to)
    }

    /// Looks up entries on disk, within one segment.
    pub(super) fn find_on_disk(
        &self,
        first: u64,
        last: u64,
        bytes_max: u64,
    ) -> Result<EntryRange<D::File>, WalError> {
        if let Some(header) = self.faulty.get(&first) {
            return Err(WalError::Faulty { index: first, term: header.term });
        }
        let next_faulty = self.faulty.range(first..=last).next().map(|(index, _)| index - 1);
        let (position, places) = self.places(first, next_faulty.unwrap_or(last), bytes_max)?;
        let segment = &self.segments[position];
        Ok(EntryRange {
            file: Arc::clone(&segment.file),
            path: segment.name.clone(),
            first,
            places,
        })
    }

    /// Returns the index of the entry that contains the record with this sequence number. The log
    /// must contain the record.
    ///
    /// # Errors
    /// Fails as [`Self::header`] does.
    pub fn index_of_record(&self, seq: u64) -> Result<u64, WalError> {
        // An entry without records has the `first_seq` of the next record. Therefore the last entry
        // with `first_seq <= seq` contains the record.
        let in_tail = self.tail.partition_point(|entry| entry.header.first_seq <= seq);
        if in_tail > 0 {
            return Ok(self.tail_first() + in_tail as u64 - 1);
        }
        let in_newest = self.contents.places.partition_point(|place| place.first_seq <= seq);
        if in_newest > 0 {
            return Ok(self.contents.first + in_newest as u64 - 1);
        }
        // Invariant: entry `low` begins at or before the record, entry `high` after it.
        let mut low = self.first_index();
        let mut high = self.contents.first;
        while let Some(middle) = self.point_between(low, high) {
            if self.first_seq(middle)? <= seq {
                low = middle;
            } else {
                high = middle;
            }
        }
        // No point is left to compare with, so the locations from `low` on are read.
        while low < high {
            let (_, places) = self.places(low, high - 1, u64::MAX)?;
            let before = places.partition_point(|place| place.first_seq <= seq) as u64;
            if before < places.len() as u64 {
                return Ok(low + before - 1);
            }
            low += before;
        }
        Ok(low - 1)
    }

    /// Returns whether [`Self::index_of_record`] may have to read descriptors from the disk.
    pub fn is_record_sealed(&self, seq: u64) -> bool {
        self.tail.front().is_none_or(|entry| seq < entry.header.first_seq)
            && self.contents.places.first().is_none_or(|place| seq < place.first_seq)
    }

    /// Returns the index of a point near the middle between `low` and `high`, or `None` if no point
    /// is between them.
    fn point_between(&self, low: u64, high: u64) -> Option<u64> {
        let middle = low + (high - low) / 2;
        let points = &self.segments[self.position_of(middle)].points;
        let before = points.before(middle);
        [before, before + 1]
            .map(|point| points.index_of(point))
            .into_iter()
            .find(|at| low < *at && *at < high)
    }

    /// Returns the sequence number at which an entry begins. If the entry is a point of a sealed
    /// segment, this reads only its descriptor.
    fn first_seq(&self, index: u64) -> Result<u64, WalError> {
        let segment = &self.segments[self.position_of(index)];
        match segment.first_seq(&*segment.file, index) {
            Some(seq) => Ok(seq),
            None => Ok(self.header(index)?.first_seq),
        }
    }

    fn header_on_disk(&self, index: u64) -> Result<EntryHeader, WalError> {
        let (position, place) = self.place(index)?;
        let mut bytes = [0; ENTRY_HEADER_BYTES];
        let Segment { file, name, .. } = &self.segments[position];
        fill(&**file, name, &mut bytes, u64::from(place.offset), index)?;
        EntryHeader::peek(&bytes)
            .ok()
            .filter(|header| header.index == index && place.is_of(header))
            .ok_or(WalError::Faulty { index, term: 0 })
    }

    /// Returns the header of an entry. Only a read of the whole entry verifies the checksum. The
    /// header of an entry that is known to be corrupt comes from its descriptor, and its `time_ms`
    /// is 0.
    ///
    /// # Errors
    /// Returns [`WalError::Faulty`] if the header is corrupt: report it with [`Self::note_faulty`].
    pub fn header(&self, index: u64) -> Result<EntryHeader, WalError> {
        let tail_first = self.tail_first();
        if index >= tail_first {
            let at = usize::try_from(index - tail_first).expect("inside the tail");
            return Ok(self.tail[at].header);
        }
        self.faulty.get(&index).copied().map_or_else(|| self.header_on_disk(index), Ok)
    }
}

impl<T> Segment<T> {
    /// Does the work of [`Wal::walk`] in the file of this segment.
    pub(super) fn walk<F: DiskFile>(
        &self,
        file: &F,
        from: usize,
        to: usize,
    ) -> Result<Option<ScannedDescriptors>, WalError> {
        let points = &self.points;
        let contents = match from {
            0 => SegmentContents::new(self.last_before + 1),
            _ => SegmentContents::new(points.index_of(from)),
        };
        let SparseSpan { frames, ids: Range { start: bottom, end: top } } = self.span(from, to);
        let mut ids = vec![0; to_usize(top - bottom)];
        match read_full(file, &mut ids, bottom) {
            Ok(true) => {}
            Ok(false) => return Err(WalError::Lost { path: self.name.clone() }),
            Err(error) if is_unreadable(&error) => return Ok(None),
            Err(error) => return Err(io_error("read", &self.name)(error)),
        }
        let expected = points.index_of(from)..points.index_of(to);
        Ok(walk(&ids, top, frames, contents).filter(|ScannedDescriptors { contents, .. }| {
            (contents.first, contents.next_index()) == (expected.start, expected.end)
        }))
    }

    /// Returns the sequence number at which an entry begins, if it is a point and its descriptor
    /// is intact.
    pub(super) fn first_seq<F: DiskFile>(&self, file: &F, index: u64) -> Option<u64> {
        let point = self.points.at.get(self.points.before(index))?;
        let bytes = file.read_vec(ID_BYTES, u64::from(point.id)).ok()??;
        let Descriptor::Entry(id) = Descriptor::decode(&bytes)? else { return None };
        (id.index == index).then_some(id.first_seq)
    }
}

/// Returns the first point after `from` that is beyond the entry `last`, or beyond `bytes_max`
/// bytes. These count from the entry `first`, or from the next point if its location is unknown.
fn end_point(
    points: &SparseIndex,
    from: usize,
    first: Option<&EntryLocation>,
    last: u64,
    bytes_max: u64,
) -> usize {
    let mut to = from + 1;
    let begin =
        first.map(|place| place.offset).or_else(|| points.at.get(to).map(|point| point.offset));
    let end = begin.map_or(u64::MAX, |begin| u64::from(begin).saturating_add(bytes_max));
    while to <= points.before(last) && u64::from(points.at[to].offset) < end {
        to += 1;
    }
    to
}

/// The result of [`fitting`].
pub(super) struct Fitting<'a> {
    pub(super) places: &'a [EntryLocation],
    /// Whether the locations ended before a limit was reached.
    pub(super) is_short: bool,
}

/// Returns the first locations, at most `count_max` and no more than fit into `bytes_max`, but at
/// least one.
pub(super) fn fitting(places: &[EntryLocation], count_max: u64, bytes_max: u64) -> Fitting<'_> {
    let mut bytes = 0;
    let fits = |place: &&EntryLocation| {
        bytes += u64::from(place.bytes);
        // Truncated entries between these locations count, too, because they are read.
        bytes <= bytes_max && u64::from(place.offset - places[0].offset) < bytes_max
    };
    let wanted = usize::try_from(count_max).unwrap_or(usize::MAX);
    let count = places.iter().take(wanted).take_while(fits).count().max(1).min(places.len());
    Fitting {
        places: &places[..count.min(wanted)],
        is_short: count == places.len() && wanted > count,
    }
}
