//! The locations of entries in segments. For the newest segment, the location of each entry is in
//! memory. For a sealed segment, only the locations of some entries are: its *points*. The
//! descriptors between two points show where the other entries are. The points and other key facts
//! of a sealed segment are stored in its *summary*. The memory of a log and the time to open it
//! therefore depend on the number of segments, not on the number of entries.
//!
//! ```text
//!  header block                               descriptors, from the end
//!  ┌────────┬──────┬───────────────────┐      ┌───────────────────────────────────────────┐
//!  │ header │ seal │ summary: points … │      │ … entry 17 │ frame │ entry 16 │ … │ frame │
//!  └────────┴──────┴───────────────────┘      └───────▲───────────────────────▲───────────┘
//!                                                   point 2                 point 1
//! ```
//! A summary is optional. If it is corrupt or does not match the segment, the whole segment is read
//! instead.
//!
//! A segment is *sealed* when it is full. A *descriptor* (`id` in names) is a small copy of the
//! header of an entry, or of a *frame*: the entries of one write. A *run* is a series of entries of
//! one term, and a *mark* is an entry without records that an opening of the log reports.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut};

use crate::entry::{ENTRY_BODY_BYTES_MAX, EntryHeader};
use crate::format::{
    Descriptor, FRAME_HEADER_BYTES, FrameDescriptor, ID_BYTES, SEGMENT_HEADER_BYTES, Seal,
    SegmentHeader, StoredHardState,
};

/// The offset of a summary. It is in other sectors than the header and the seal.
pub(crate) const SUMMARY_OFFSET: u64 = 1024;
/// The maximum length of a summary, which ends with the header block.
pub(crate) const SUMMARY_BYTES_MAX: usize = 3072;
const SUMMARY_MAGIC: u32 = 0x4d4d_5553;
const SUMMARY_HEAD_BYTES: usize = 64;
const RUN_BYTES: usize = 16;
const MARK_BYTES: usize = 9;
const POINT_BYTES: usize = 8;
/// The maximum number of points of a segment. Runs and marks in the summary reduce it.
pub(crate) const POINTS_MAX: usize = (SUMMARY_BYTES_MAX - SUMMARY_HEAD_BYTES) / POINT_BYTES;
/// The minimum number of points in a summary. A segment without room for them gets no summary,
/// because a lookup would read too many descriptors.
const POINTS_MIN: usize = 64;

/// The location of an entry in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    pub(crate) offset: u32,
    /// The length of header and body.
    pub(crate) bytes: u32,
    /// The offset of the entry's descriptor.
    pub(crate) id: u32,
    /// The checksum of the entry, as in its header and its descriptor.
    pub(crate) crc: u32,
    /// The sequence number of the first record.
    pub(crate) first_seq: u64,
}

impl EntryLocation {
    pub(crate) fn new(header: &EntryHeader, offset: u64, id: u64) -> Self {
        let position = |at: u64| u32::try_from(at).expect("a segment is below 4 GiB");
        let bytes = u32::try_from(header.frame_bytes()).expect("an entry is below 4 GiB");
        Self {
            offset: position(offset),
            bytes,
            id: position(id),
            crc: header.crc,
            first_seq: header.first_seq,
        }
    }

    /// Returns whether this is the header of the entry that was written here.
    pub(crate) const fn is_of(self, header: &EntryHeader) -> bool {
        header.crc == self.crc && header.frame_bytes() == self.bytes as usize
    }

    /// Returns the offset at which the entry ends.
    pub(crate) const fn end(self) -> u64 {
        self.offset as u64 + self.bytes as u64
    }
}

/// The entries that one segment contributes to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SegmentContents {
    /// The index from which the log is stored in this segment. A truncation in this segment lowers
    /// it.
    pub(crate) first: u64,
    /// The locations of the entries from `first` on.
    pub(crate) places: Vec<EntryLocation>,
    /// The terms of the entries as (term, index of its first entry), ascending.
    pub(crate) runs: Vec<(u64, u64)>,
    /// The entries that are [marks](EntryHeader::is_mark) as (index, kind), ascending.
    pub(crate) marks: Vec<(u64, u8)>,
}

impl SegmentContents {
    /// Returns the content of a segment without entries. `first` is the index of the next entry.
    pub(crate) const fn new(first: u64) -> Self {
        Self { first, places: Vec::new(), runs: Vec::new(), marks: Vec::new() }
    }

    /// Returns the index after the last entry.
    pub(crate) const fn next_index(&self) -> u64 {
        self.first + self.places.len() as u64
    }

    /// Truncates the log from the index `from`.
    pub(crate) fn cut(&mut self, from: u64) {
        self.first = self.first.min(from);
        self.places.truncate(usize::try_from(from - self.first).unwrap_or(usize::MAX));
        cut_lists(&mut self.runs, &mut self.marks, from);
    }

    /// Appends the next entry.
    pub(crate) fn push(&mut self, header: &EntryHeader, place: EntryLocation) {
        if self.runs.last().is_none_or(|(term, _)| *term != header.term) {
            self.runs.push((header.term, header.index));
        }
        if header.is_mark() {
            self.marks.push((header.index, header.kind));
        }
        self.places.push(place);
    }
}

/// Removes the runs and marks from the index `from` on.
pub(crate) fn cut_lists(runs: &mut Vec<(u64, u64)>, marks: &mut Vec<(u64, u8)>, from: u64) {
    runs.truncate(runs.partition_point(|(_, first)| *first < from));
    marks.truncate(marks.partition_point(|(index, _)| *index < from));
}

/// The locations of every `step`-th entry of a sealed segment. Each of these entries is a *point*.
/// Later truncations do not change the points.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SparseIndex {
    /// The index of the first entry, as in [`SegmentContents`].
    pub(crate) first: u64,
    /// The number of entries in the segment when it was sealed.
    pub(crate) count: u64,
    /// The number of entries from one point to the next, at least 1.
    pub(crate) step: u64,
    /// The points of the entries `first`, `first + step`, …
    pub(crate) at: Arc<[Point]>,
}

/// The location of an entry in a [`SparseIndex`]. From one point to the next, `offset` rises and
/// `id` falls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Point {
    /// The offset of the entry.
    pub(crate) offset: u32,
    /// The offset of its descriptor.
    pub(crate) id: u32,
}

impl SparseIndex {
    pub(crate) fn new(contents: &SegmentContents, points_max: usize) -> Self {
        let step = contents.places.len().div_ceil(points_max).max(1);
        let places = contents.places.iter().step_by(step);
        Self {
            first: contents.first,
            count: contents.places.len() as u64,
            step: step as u64,
            at: places.map(|place| Point { offset: place.offset, id: place.id }).collect(),
        }
    }

    /// Returns the index after the last entry.
    pub(crate) const fn next_index(&self) -> u64 {
        self.first + self.count
    }

    /// Returns the last point at or before an entry.
    pub(crate) fn before(&self, index: u64) -> usize {
        usize::try_from((index - self.first) / self.step).expect("points are few")
    }

    /// Returns the index of a point's entry. For the point after the last one, returns the index
    /// after the last entry of the segment.
    pub(crate) fn index_of(&self, point: usize) -> u64 {
        (self.first + point as u64 * self.step).min(self.next_index())
    }
}

/// The summary of a sealed segment, with which the log can be opened without reading the segment. A
/// segment has a summary only if none of its entries is known to be corrupt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SegmentIndex {
    pub(crate) segment: u32,
    pub(crate) log_id: u16,
    /// The hard state after the segment's last frame.
    pub(crate) hard_state: StoredHardState,
    /// The sequence number of the next segment's first frame.
    pub(crate) next_frame: u64,
    /// The offset at which the frames end.
    pub(crate) end: u32,
    /// The offset of the lowest descriptor.
    pub(crate) ids: u32,
    pub(crate) runs: Vec<(u64, u64)>,
    pub(crate) marks: Vec<(u64, u8)>,
    pub(crate) points: SparseIndex,
}

impl SegmentIndex {
    /// Creates the summary of a segment with these contents. Returns `None` if they do not fit into
    /// a summary.
    pub(crate) fn of(
        segment: u32,
        log_id: u16,
        hard_state: StoredHardState,
        next_frame: u64,
        end: u64,
        ids: u64,
        contents: &SegmentContents,
    ) -> Option<Self> {
        let lists = contents.runs.len() * RUN_BYTES + contents.marks.len() * MARK_BYTES;
        let room = SUMMARY_BYTES_MAX.checked_sub(SUMMARY_HEAD_BYTES + lists)? / POINT_BYTES;
        if room < POINTS_MIN {
            return None;
        }
        Some(Self {
            segment,
            log_id,
            hard_state,
            next_frame,
            end: u32::try_from(end).ok()?,
            ids: u32::try_from(ids).ok()?,
            runs: contents.runs.clone(),
            marks: contents.marks.clone(),
            points: SparseIndex::new(contents, room),
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { points, .. } = self;
        let count = |n: usize| u16::try_from(n).expect("it fits into the header's block");
        let mut out = Vec::with_capacity(SUMMARY_BYTES_MAX);
        out.put_u32_le(0);
        out.put_u32_le(SUMMARY_MAGIC);
        out.put_u32_le(self.segment);
        out.put_u16_le(self.log_id);
        out.put_u8(self.hard_state.vote.unwrap_or(0));
        out.put_u8(0);
        out.put_u64_le(self.hard_state.term);
        out.put_u64_le(self.next_frame);
        out.put_u64_le(points.first);
        out.put_u32_le(u32::try_from(points.count).expect("a segment is below 4 GiB"));
        out.put_u32_le(u32::try_from(points.step).expect("at most as many as there are entries"));
        out.put_u32_le(self.end);
        out.put_u32_le(self.ids);
        out.put_u16_le(count(self.runs.len()));
        out.put_u16_le(count(self.marks.len()));
        out.put_u32_le(0);
        for (term, first) in &self.runs {
            out.put_u64_le(*term);
            out.put_u64_le(*first);
        }
        for (index, kind) in &self.marks {
            out.put_u64_le(*index);
            out.put_u8(*kind);
        }
        for Point { offset, id } in points.at.iter() {
            out.put_u32_le(*offset);
            out.put_u32_le(*id);
        }
        assert!(out.len() <= SUMMARY_BYTES_MAX, "there was room for so many points");
        let crc = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the summary in a segment's header block. Returns `None` if it is missing or corrupt.
    fn decode(block: &[u8]) -> Option<Self> {
        let start = usize::try_from(SUMMARY_OFFSET).expect("1024");
        let bytes = block.get(start..start + SUMMARY_BYTES_MAX)?;
        let mut rest = bytes;
        let crc = rest.get_u32_le();
        if rest.get_u32_le() != SUMMARY_MAGIC {
            return None;
        }
        let segment = rest.get_u32_le();
        let log_id = rest.get_u16_le();
        let vote = rest.get_u8();
        rest.advance(1);
        let term = rest.get_u64_le();
        let next_frame = rest.get_u64_le();
        let first = rest.get_u64_le();
        let count = u64::from(rest.get_u32_le());
        let step = u64::from(rest.get_u32_le());
        let end = rest.get_u32_le();
        let ids = rest.get_u32_le();
        let run_count = usize::from(rest.get_u16_le());
        let mark_count = usize::from(rest.get_u16_le());
        rest.advance(4);
        // Only forged bytes have such an index: no log gets near the largest number.
        if first == 0 || first > u64::MAX / 2 {
            return None;
        }
        let point_count = usize::try_from(count.div_ceil(step.max(1))).ok()?;
        let length = SUMMARY_HEAD_BYTES + run_count * RUN_BYTES + mark_count * MARK_BYTES;
        let length = length.checked_add(point_count.checked_mul(POINT_BYTES)?)?;
        if crc32c::crc32c(bytes.get(4..length)?) != crc {
            return None;
        }
        let runs = (0..run_count).map(|_| (rest.get_u64_le(), rest.get_u64_le())).collect();
        let marks = (0..mark_count).map(|_| (rest.get_u64_le(), rest.get_u8())).collect();
        let at = (0..point_count)
            .map(|_| Point { offset: rest.get_u32_le(), id: rest.get_u32_le() })
            .collect();
        let points = SparseIndex { first, count, step: step.max(1), at };
        let hard_state = StoredHardState { term, vote: (vote != 0).then_some(vote) };
        Some(Self { segment, log_id, hard_state, next_frame, end, ids, runs, marks, points })
    }

    /// Returns the summary in a segment's header block, if it is consistent and matches the header
    /// and the seal.
    pub(crate) fn trusted(block: &[u8], header: &SegmentHeader) -> Option<Self> {
        let summary = Self::decode(block)?;
        let is_fitting = Seal::found(block) == summary.seal().encode()
            && summary.segment == header.number
            && summary.log_id == header.log_id
            && summary.hard_state.term >= header.hard_state.term
            && summary.points.first <= header.last_index.saturating_add(1)
            && summary.fits_into(header)
            && summary.is_in_order();
        is_fitting.then_some(summary)
    }

    /// Returns the seal of a segment with this summary.
    pub(crate) const fn seal(&self) -> Seal {
        Seal {
            segment: self.segment,
            log_id: self.log_id,
            next_frame: self.next_frame,
            last_index: self.points.next_index() - 1,
        }
    }

    /// Returns whether the frames and descriptors that the summary describes fit into the segment.
    fn fits_into(&self, header: &SegmentHeader) -> bool {
        let end = u64::from(self.end);
        let ids = u64::from(self.ids);
        let bounds = SEGMENT_HEADER_BYTES <= end && end <= ids && ids <= header.bytes;
        let Some(frames) = self.next_frame.checked_sub(header.first_frame) else {
            return false;
        };
        let slots = header.bytes.saturating_sub(ids) / ID_BYTES as u64;
        let is_inside = |point: &Point| {
            let offset = u64::from(point.offset);
            let id = u64::from(point.id);
            let body = SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES as u64;
            let is_slot = (header.bytes.saturating_sub(id)).is_multiple_of(ID_BYTES as u64);
            (body..end).contains(&offset) && (ids..header.bytes).contains(&id) && is_slot
        };
        bounds
            && (header.bytes - ids).is_multiple_of(ID_BYTES as u64)
            && slots >= frames.saturating_add(self.points.count)
            && self.points.at.iter().all(is_inside)
    }

    /// Returns whether runs, marks and points are in ascending order and within the segment's
    /// entries.
    fn is_in_order(&self) -> bool {
        let SparseIndex { first, count, at, .. } = &self.points;
        let entries = *first..first + count;
        let run_first = self.runs.first().map(|(_, first)| *first);
        run_first == (*count > 0).then_some(*first)
            && self.runs.iter().all(|(term, first)| *term > 0 && entries.contains(first))
            && self.runs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1)
            && self.marks.iter().all(|(index, _)| entries.contains(index))
            && self.marks.is_sorted_by(|a, b| a.0 < b.0)
            && at.is_sorted_by(|a, b| a.offset < b.offset && a.id > b.id)
    }
}

/// The facts that a range of descriptors contains.
#[derive(Debug)]
pub(crate) struct ScannedDescriptors {
    pub(crate) contents: SegmentContents,
    pub(crate) frames: Vec<FrameDescriptor>,
}

/// Decodes the consecutive descriptors in `ids`, which end at the offset `top` of the segment, and
/// appends their entries to `contents`. Their frames and entries must be in the range `within` of
/// the segment. Returns `None` if a descriptor is corrupt or does not continue the previous one.
pub(crate) fn walk(
    ids: &[u8],
    top: u64,
    within: Range<u64>,
    contents: SegmentContents,
) -> Option<ScannedDescriptors> {
    let mut walked = ScannedDescriptors { contents, frames: Vec::new() };
    let ScannedDescriptors { contents, frames } = &mut walked;
    // `at` rises through the frames and entries, while `slot` falls through their descriptors.
    let mut at = within.start;
    let mut slot = top;
    for id in ids.rchunks(ID_BYTES) {
        slot = slot.checked_sub(ID_BYTES as u64)?;
        match Descriptor::decode(id)? {
            Descriptor::Frame(id) => {
                let continues =
                    frames.last().is_none_or(|before| before.seq.checked_add(1) == Some(id.seq));
                if !continues || u64::from(id.offset) != at.next_multiple_of(8) {
                    return None;
                }
                if let Some(from) = id.truncate_from {
                    contents.cut(from);
                }
                at = u64::from(id.offset) + FRAME_HEADER_BYTES as u64;
                frames.push(id);
            }
            Descriptor::Entry(id) => {
                let is_next = id.index == contents.next_index() && u64::from(id.offset) == at;
                if !is_next || id.body_bytes as usize > ENTRY_BODY_BYTES_MAX {
                    return None;
                }
                let header = id.header(0);
                let place = EntryLocation::new(&header, at, slot);
                contents.push(&header, place);
                at = place.end();
            }
        }
        if at > within.end {
            return None;
        }
    }
    Some(walked)
}
