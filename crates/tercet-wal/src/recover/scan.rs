//! The scan through the frames of one segment. Each part of a frame is on disk twice: as its bytes,
//! and as a descriptor. The scan takes whichever is intact, by the rules in `mod.rs`. It knows no
//! other segment, and writes nothing.
//!
//! A *frame* is what one write put into the segment, and its *parts* are its header and its
//! entries. A *descriptor* (`id` in names) repeats the key facts of one part, in a *slot* of fixed
//! size:
//!
//! ```text
//!  │ header │ frame 1 │ frame 2 │ →   zeros   ← │ descriptors 2 │ descriptors 1 │
//!                     ▲ end                                     ▲ ids       after frame 1
//! ```
//! If a part has neither copy, its slot is empty, and no later frame follows, then a crash has
//! interrupted the write: the frame is *torn*. Two damaged copies are corruption.

use std::ops::Range;

use crate::disk::{BLOCK, DiskFile, SECTOR, is_unreadable, unreadable_error};
use crate::entry::{ENTRY_HEADER_BYTES, EntryHeader};
use crate::entry_range::read_full;
use crate::format::{
    Descriptor, EntryDescriptor, FRAME_HEADER_BYTES, FrameDescriptor, FrameHeader, ID_BYTES,
    SEGMENT_HEADER_BYTES, SegmentHeader,
};
use crate::wal::{TornEntries, WalError, io_error};

/// Bytes of a segment that have to be written again, with their offsets.
pub(crate) type Rewrites = Vec<(u64, Vec<u8>)>;

/// A frame, reconstructed from what is on disk.
pub(crate) struct FoundFrame {
    pub(crate) header: FrameHeader,
    pub(crate) offset: u64,
    /// Whether the header on disk is intact.
    pub(crate) has_header: bool,
    /// Whether all descriptors and all entries on disk are intact.
    pub(crate) has_ids: bool,
    pub(crate) entries: Vec<FoundEntry>,
}

/// An entry of a frame.
pub(crate) struct FoundEntry {
    pub(crate) header: EntryHeader,
    /// The offset of the entry in the segment.
    pub(crate) place: u32,
    /// Whether the entry on disk is intact. If not, `header` comes from its descriptor.
    pub(crate) is_whole: bool,
}

/// The bytes of a segment and the position of the scan through them.
pub(crate) struct SegmentScan<'a> {
    pub(crate) bytes: &'a [u8],
    /// The ranges that could not be read. They are zeros in `bytes`.
    pub(crate) unreadable: &'a [Range<u64>],
    /// The number of the segment.
    pub(crate) number: u32,
    /// The offset at which the next frame is expected.
    pub(crate) end: u64,
    /// The offset of the lowest descriptor of the frames so far.
    pub(crate) ids: u64,
    /// The sequence number that the next frame must have.
    pub(crate) next_frame: u64,
    pub(crate) log_id: u16,
}

/// The result of a look at the place where the next frame is expected.
pub(crate) enum NextFrame {
    /// A valid frame.
    Frame(FoundFrame),
    /// Only zeros: the frames end here.
    End,
    /// The remains of an interrupted write, which end at `to`.
    Torn { to: u64 },
    /// Corruption that cannot be repaired.
    Corrupt { offset: u64, what: String },
}

/// The content of a place where a descriptor is expected.
#[derive(Clone, Copy)]
enum DescriptorSlot {
    Id(Descriptor),
    /// Nothing, or as little as an interrupted write can leave.
    Empty,
    Damaged,
}

/// The header of a frame, and the copies of it that are intact.
struct FoundHeader {
    /// Without `has_header`, its `entry_count` is 0: a descriptor does not have that.
    header: FrameHeader,
    has_header: bool,
    has_id: bool,
}

/// The reason why a frame cannot be reconstructed.
enum FrameDefect {
    /// A part has neither bytes nor a descriptor, as after an interrupted write.
    Unwritten,
    /// The frame is corrupt in a way that an interrupted write cannot cause.
    Damage(&'static str),
}

/// Both copies of a part of a frame are corrupt.
const BOTH_DAMAGED: FrameDefect =
    FrameDefect::Damage("a frame is damaged, and so is its descriptor");
/// Both copies have correct checksums, but do not match.
const CONTRADICTION: FrameDefect =
    FrameDefect::Damage("a frame and its identifiers contradict each other");

impl SegmentScan<'_> {
    fn slice(&self, from: u64, to: u64) -> Option<&[u8]> {
        self.bytes.get(usize::try_from(from).ok()?..usize::try_from(to).ok()?)
    }

    fn is_readable(&self, from: u64, to: u64) -> bool {
        !self.unreadable.iter().any(|bad| bad.start < to && from < bad.end)
    }

    /// Returns whether these bytes are readable and all zeros.
    fn is_empty(&self, from: u64, to: u64) -> bool {
        self.is_readable(from, to) && self.slice(from, to).is_none_or(is_zero)
    }

    fn slot(&self, offset: u64) -> DescriptorSlot {
        let end = offset + ID_BYTES as u64;
        match self.slice(offset, end).and_then(Descriptor::decode) {
            Some(id) => DescriptorSlot::Id(id),
            None if self.may_be_unwritten(offset, end) => DescriptorSlot::Empty,
            None => DescriptorSlot::Damaged,
        }
    }

    /// Returns whether an interrupted write of a descriptor can leave these bytes. A crash keeps or
    /// loses whole sectors. A descriptor can cross the border of two sectors, so it is enough that
    /// one of its two parts is zeros.
    fn may_be_unwritten(&self, from: u64, to: u64) -> bool {
        let last_sector = (to - 1) / SECTOR * SECTOR;
        let is_one_empty = if last_sector > from {
            self.is_empty(from, last_sector) || self.is_empty(last_sector, to)
        } else {
            self.is_empty(from, to)
        };
        is_one_empty && self.is_readable(from, to)
    }

    /// Returns what is at the position of the scan, without moving on.
    pub(crate) fn look(&self) -> NextFrame {
        let broken = match self.frame() {
            Ok(frame) => return NextFrame::Frame(frame),
            Err(broken) => broken,
        };
        if let FrameDefect::Damage(what) = broken {
            return self.corrupt(what);
        }
        // Unreadable bytes count as zeros here. If they belonged to a frame, it would have a
        // descriptor.
        let rest = self.slice(self.end, self.ids).unwrap_or(&[]);
        let Some(last) = last_nonzero(rest) else {
            return NextFrame::End;
        };
        if let Some(seq) = self.later_frame(last) {
            return self.corrupt(&format!("a frame is not there, but frame {seq} follows it"));
        }
        NextFrame::Torn { to: self.end + last as u64 + 1 }
    }

    fn corrupt(&self, what: &str) -> NextFrame {
        NextFrame::Corrupt { offset: self.end, what: what.to_owned() }
    }

    /// Moves the scan to the end of this frame.
    pub(crate) fn pass(&mut self, frame: &FoundFrame) {
        self.end = frame.offset + frame.header.space();
        self.ids -= ((1 + frame.entries.len()) * ID_BYTES) as u64;
        self.next_frame = frame.header.seq.saturating_add(1);
    }

    /// Reconstructs the next frame from its bytes and, where these are corrupt, from its
    /// descriptors.
    fn frame(&self) -> Result<FoundFrame, FrameDefect> {
        let FoundHeader { mut header, has_header, has_id } = self.frame_header()?;
        let offset = self.end;
        let body = offset + FRAME_HEADER_BYTES as u64;
        let end = body + u64::from(header.body_bytes);
        let mut has_ids = has_id;
        // A corrupt `entry_count` must not reserve too much memory: an entry has at least a header.
        let count =
            (header.entry_count as usize).min(header.body_bytes as usize / ENTRY_HEADER_BYTES);
        let mut entries = Vec::with_capacity(count);
        // The entries run upwards from `body`, and their descriptors downwards from the frame's.
        let mut at = body;
        let mut ids = self.ids - ID_BYTES as u64;
        let mut index = header.first_index;
        while at < end {
            let slot = match ids.checked_sub(ID_BYTES as u64).filter(|below| *below >= end) {
                Some(below) => {
                    ids = below;
                    self.slot(below)
                }
                None => DescriptorSlot::Empty,
            };
            let (entry, has_id) = self.entry(at, end, index, slot)?;
            has_ids &= has_id && entry.is_whole;
            at += entry.header.frame_bytes() as u64;
            index = index.saturating_add(1);
            entries.push(entry);
        }
        let entry_count = u32::try_from(entries.len()).map_err(|_| CONTRADICTION)?;
        let ids_bytes = (1 + u64::from(entry_count)) * ID_BYTES as u64;
        let has_other_count = has_header && header.entry_count != entry_count;
        if at != end || has_other_count || offset + header.space() + ids_bytes > self.ids {
            return Err(CONTRADICTION);
        }
        header.entry_count = entry_count;
        Ok(FoundFrame { header, offset, has_header, has_ids, entries })
    }

    /// Reconstructs the header of the next frame.
    fn frame_header(&self) -> Result<FoundHeader, FrameDefect> {
        let offset = self.end;
        let body = offset + FRAME_HEADER_BYTES as u64;
        let fits = |bytes: u32| body + u64::from(bytes) <= self.ids;
        let found = self
            .slice(offset, body)
            .and_then(FrameHeader::decode)
            .filter(|header| self.is_expected(header) && fits(header.body_bytes));
        let first_slot = self.ids.checked_sub(ID_BYTES as u64).filter(|at| *at >= body);
        let slot = first_slot.map_or(DescriptorSlot::Empty, |at| self.slot(at));
        let id = match slot {
            DescriptorSlot::Id(Descriptor::Frame(id))
                if id.seq == self.next_frame
                    && u64::from(id.offset) == offset
                    && fits(id.body_bytes) =>
            {
                Some(id)
            }
            DescriptorSlot::Id(_) | DescriptorSlot::Empty | DescriptorSlot::Damaged => None,
        };
        let header = match (found, id) {
            (Some(found), Some(id))
                if found != id.header(self.number, self.log_id, found.entry_count) =>
            {
                return Err(CONTRADICTION);
            }
            (Some(found), _) => found,
            (None, Some(id)) => id.header(self.number, self.log_id, 0),
            (None, None) => {
                return Err(match slot {
                    DescriptorSlot::Empty => FrameDefect::Unwritten,
                    DescriptorSlot::Damaged if self.is_empty(offset, body) => {
                        FrameDefect::Unwritten
                    }
                    DescriptorSlot::Damaged | DescriptorSlot::Id(_) => BOTH_DAMAGED,
                });
            }
        };
        Ok(FoundHeader { header, has_header: found.is_some(), has_id: id.is_some() })
    }

    /// Reconstructs the entry `index` at the offset `at`, in a frame that ends at `end`. Also
    /// returns whether `slot` has its descriptor.
    fn entry(
        &self,
        at: u64,
        end: u64,
        index: u64,
        slot: DescriptorSlot,
    ) -> Result<(FoundEntry, bool), FrameDefect> {
        let place = u32::try_from(at).map_err(|_| CONTRADICTION)?;
        let id = match slot {
            DescriptorSlot::Id(Descriptor::Entry(id))
                if id.index == index
                    && id.offset == place
                    && at + id.header(self.log_id).frame_bytes() as u64 <= end =>
            {
                Some(id)
            }
            DescriptorSlot::Id(_) | DescriptorSlot::Empty | DescriptorSlot::Damaged => None,
        };
        // If the two copies differ, the descriptor counts, and the entry is faulty.
        let whole = self
            .whole_entry(at, end, index)
            .filter(|header| id.is_none_or(|id| id == EntryDescriptor::of(header, place)));
        let header = match (whole, id) {
            (Some(header), _) => header,
            (None, Some(id)) => id.header(self.log_id),
            (None, None) => {
                return Err(match slot {
                    DescriptorSlot::Empty => FrameDefect::Unwritten,
                    DescriptorSlot::Damaged | DescriptorSlot::Id(_) => BOTH_DAMAGED,
                });
            }
        };
        Ok((FoundEntry { header, place, is_whole: whole.is_some() }, id.is_some()))
    }

    /// Returns the faulty entries of the next frame, if the first of them lacks a sector.
    pub(super) fn torn_entries(&self, frame: &FoundFrame) -> Option<TornEntries> {
        let FoundEntry { header, place, .. } =
            frame.entries.iter().find(|entry| !entry.is_whole)?;
        let from = u64::from(*place);
        let to = from + header.frame_bytes() as u64;
        let is_lost =
            |sector: u64| self.is_empty((sector * SECTOR).max(frame.offset), (sector + 1) * SECTOR);
        let mut slots =
            (1..=1 + frame.entries.len()).map(|at| self.slot(self.ids - (at * ID_BYTES) as u64));
        (from / SECTOR..to.div_ceil(SECTOR)).any(is_lost).then(|| TornEntries {
            first: header.index,
            is_unsynced: slots.any(|slot| matches!(slot, DescriptorSlot::Empty)),
        })
    }

    fn is_expected(&self, header: &FrameHeader) -> bool {
        header.segment == self.number
            && header.log_id == self.log_id
            && header.seq == self.next_frame
    }

    /// Returns the header of the entry at `at`, if the entry is intact and has this index.
    fn whole_entry(&self, at: u64, end: u64, index: u64) -> Option<EntryHeader> {
        let bytes = self.slice(at, end)?;
        let header = EntryHeader::peek(bytes).ok().filter(|header| header.index == index)?;
        let frame = bytes.get(..header.frame_bytes())?;
        let is_readable = self.is_readable(at, at + frame.len() as u64);
        (is_readable && crc32c::crc32c(&frame[4..]) == header.crc).then_some(header)
    }

    /// Returns the descriptors that a frame should have: its own, and then those of its entries.
    pub(crate) fn expected_ids(frame: &FoundFrame) -> Vec<Descriptor> {
        let offset = u32::try_from(frame.offset).expect("a segment is below 4 GiB");
        let of_frame = Descriptor::Frame(FrameDescriptor::of(&frame.header, offset));
        let of_entry =
            |entry: &FoundEntry| Descriptor::Entry(EntryDescriptor::of(&entry.header, entry.place));
        std::iter::once(of_frame).chain(frame.entries.iter().map(of_entry)).collect()
    }

    /// Searches for the remains of a later frame, when the next frame cannot be reconstructed.
    /// `last` is the position of the last byte that is not zero before the known descriptors.
    /// Returns the sequence number of the later frame.
    fn later_frame(&self, last: usize) -> Option<u64> {
        let used = self.end + last as u64 + 1;
        self.later_descriptor(used).or_else(|| self.later_header(used))
    }

    /// Searches the bytes before `used` for the descriptor of a later frame.
    fn later_descriptor(&self, used: u64) -> Option<u64> {
        // Skip the descriptor places after the last byte that is not zero.
        let mut at = self.ids - (self.ids - used) / ID_BYTES as u64 * ID_BYTES as u64;
        while let Some(below) = at.checked_sub(ID_BYTES as u64).filter(|below| *below >= self.end) {
            if let DescriptorSlot::Id(Descriptor::Frame(id)) = self.slot(below)
                && id.seq > self.next_frame
            {
                return Some(id.seq);
            }
            at = below;
        }
        None
    }

    /// Searches the bytes before `used` for the header of a later frame. Frames begin at multiples
    /// of 8.
    fn later_header(&self, used: u64) -> Option<u64> {
        let mut offset = self.end + 8;
        while let Some(head) = self.slice(offset, offset + FRAME_HEADER_BYTES as u64) {
            let later = FrameHeader::decode(head).filter(|header| {
                header.segment == self.number
                    && header.log_id == self.log_id
                    && header.seq > self.next_frame
            });
            if let Some(header) = later {
                return Some(header.seq);
            }
            offset += 8;
            if offset >= used {
                break;
            }
        }
        None
    }
}

/// Returns the position of the last byte that is not zero. It compares whole pages first, because
/// most of a segment can be zeros.
fn last_nonzero(bytes: &[u8]) -> Option<usize> {
    const PAGE: usize = 4096;
    let page = bytes.chunks(PAGE).rposition(|page| page != &[0; PAGE][..page.len()])?;
    let within = bytes[page * PAGE..].iter().take(PAGE).rposition(|byte| *byte != 0)?;
    Some(page * PAGE + within)
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    last_nonzero(bytes).is_none()
}

/// Returns a scan that stands before the first frame of a segment.
pub(crate) fn scan_of<'a>(
    header: &SegmentHeader,
    bytes: &'a [u8],
    unreadable: &'a [Range<u64>],
) -> SegmentScan<'a> {
    SegmentScan {
        bytes,
        unreadable,
        number: header.number,
        end: SEGMENT_HEADER_BYTES,
        ids: bytes.len() as u64,
        next_frame: header.first_frame,
        log_id: header.log_id,
    }
}

/// Returns the offsets of the descriptors of a frame's entries. `ids` is the offset of the lowest
/// descriptor before this frame.
pub(super) fn entry_slots(ids: u64) -> impl Iterator<Item = u64> {
    // The first slot below `ids` has the descriptor of the frame itself.
    (2..).map(move |slot| ids.saturating_sub(slot * ID_BYTES as u64))
}

/// Returns the header and the descriptors of a frame if they have to be written again. `ids` is the
/// offset of the frame's lowest descriptor.
pub(super) fn frame_repairs(frame: &FoundFrame, ids: u64) -> Rewrites {
    let mut repairs = Vec::new();
    if !frame.has_header {
        repairs.push((frame.offset, frame.header.encode().to_vec()));
    }
    if !frame.has_ids {
        let found = SegmentScan::expected_ids(frame);
        repairs.push((ids, found.iter().rev().flat_map(Descriptor::encode).collect()));
    }
    repairs
}

/// Reads a whole segment into `bytes`. Returns the ranges that cannot be read, which are zeros in
/// `bytes`.
pub(crate) fn read_segment_file<F: DiskFile>(
    file: &F,
    name: &str,
    bytes: &mut Vec<u8>,
) -> Result<Vec<Range<u64>>, WalError> {
    let length = file.len().map_err(io_error("look at", name))?;
    set_to_zeros(bytes, usize::try_from(length).expect("a segment fits into memory"));
    let lost = || WalError::Lost { path: name.to_owned() };
    match read_full(file, bytes, 0) {
        Ok(true) => return Ok(Vec::new()),
        Ok(false) => return Err(lost()),
        Err(error) if is_unreadable(&error) => {}
        Err(error) => return Err(io_error("read", name)(error)),
    }
    let mut unreadable: Vec<Range<u64>> = Vec::new();
    let size = usize::try_from(BLOCK).expect("4096");
    for (block, offset) in bytes.chunks_mut(size).zip((0..).step_by(size)) {
        match read_full(file, block, offset) {
            Ok(true) => {}
            Ok(false) => return Err(lost()),
            Err(error) if is_unreadable(&error) => {
                block.fill(0);
                unreadable.push(offset..offset + block.len() as u64);
            }
            Err(error) => return Err(io_error("read", name)(error)),
        }
    }
    // If no block can be read, the disk has failed. The data may be intact, so this is not
    // corruption.
    if unreadable.iter().map(|bad| bad.end - bad.start).sum::<u64>() == length {
        return Err(io_error("read", name)(unreadable_error()));
    }
    Ok(unreadable)
}

/// This is not generic, so that it is optimised with this crate. Otherwise a test build fills a segment byte by byte.
fn set_to_zeros(bytes: &mut Vec<u8>, length: usize) {
    bytes.clear();
    bytes.resize(length, 0);
}
