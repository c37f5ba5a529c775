//! Opening an existing log. Recovery distinguishes an interrupted write from corruption, and
//! corruption that can be repaired from corruption that cannot.
//!
//! docs/internals/wal-format.md gives the reasons for these rules. The use of descriptors follows Alagappan
//! et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.
//! 1. An intact frame is valid, with or without its descriptors.
//! 2. If a part of a frame has neither its bytes nor its descriptor, and nothing follows the frame,
//!    a crash interrupted the write before its sync. The frame was never acknowledged, so it is
//!    discarded.
//! 3. If each part of a frame has its bytes or its descriptor, the frame is kept. Entries without
//!    their bytes are *faulty*: they keep their place in the log, and a peer has to provide their
//!    bytes.
//! 4. Everything else is corruption that cannot be repaired. Recovery never truncates the log
//!    because of it.
//!
//! A sealed segment with a valid summary is not read. Corruption in it is found later, by a reader
//! or by the scrubber.

use std::ops::Range;

use crate::disk::{BLOCK, Disk, DiskFile, SECTOR, is_unreadable, unreadable_error};
use crate::entry::{ENTRY_HEADER_BYTES, EntryHeader};
use crate::entry_range::read_full;
use crate::format::{
    Descriptor, EntryDescriptor, FRAME_HEADER_BYTES, FrameDescriptor, FrameHeader, HeaderError,
    ID_BYTES, SEAL_BYTES, SEAL_OFFSET, SEGMENT_HEADER_BYTES, Seal, SegmentHeader,
};
use crate::head::Head;
use crate::segment_index::{
    EntryLocation, SUMMARY_OFFSET, SegmentContents, SegmentIndex, SparseIndex, cut_lists,
};
use crate::wal::{
    FOLDER, RecoveredLog, Segment, TornEntries, TornTail, Wal, WalError, io_error, segment_name,
    to_usize, write_over,
};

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
    pub(crate) number: u32,
    /// The offset at which the next frame is expected.
    pub(crate) end: u64,
    /// The offset of the lowest descriptor of the frames so far.
    pub(crate) ids: u64,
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
        if let Some(seq) = self.later(last) {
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
        if found.zip(id).is_some_and(|(found, id)| {
            found != id.header(self.number, self.log_id, found.entry_count)
        }) {
            return Err(CONTRADICTION);
        }
        let Some(mut header) =
            found.or_else(|| id.map(|id| id.header(self.number, self.log_id, 0)))
        else {
            return Err(match slot {
                DescriptorSlot::Empty => FrameDefect::Unwritten,
                DescriptorSlot::Damaged if self.is_empty(offset, body) => FrameDefect::Unwritten,
                DescriptorSlot::Damaged | DescriptorSlot::Id(_) => BOTH_DAMAGED,
            });
        };
        let end = body + u64::from(header.body_bytes);
        let mut has_ids = id.is_some();
        // A corrupt `entry_count` must not reserve too much memory: an entry has at least a header.
        let count =
            (header.entry_count as usize).min(header.body_bytes as usize / ENTRY_HEADER_BYTES);
        let mut entries = Vec::with_capacity(count);
        let (mut at, mut ids, mut index) = (body, self.ids - ID_BYTES as u64, header.first_index);
        while at < end {
            let place = u32::try_from(at).map_err(|_| CONTRADICTION)?;
            let slot = match ids.checked_sub(ID_BYTES as u64).filter(|below| *below >= end) {
                Some(below) => {
                    ids = below;
                    self.slot(below)
                }
                None => DescriptorSlot::Empty,
            };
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
            let whole = self.whole_entry(at, end, index);
            let is_whole = whole.is_some_and(|header| {
                id.is_none_or(|id| id == EntryDescriptor::of(&header, place))
            });
            has_ids &= id.is_some() && is_whole;
            let Some(header) =
                whole.filter(|_| is_whole).or_else(|| id.map(|id| id.header(self.log_id)))
            else {
                return Err(match slot {
                    DescriptorSlot::Empty => FrameDefect::Unwritten,
                    DescriptorSlot::Damaged | DescriptorSlot::Id(_) => BOTH_DAMAGED,
                });
            };
            entries.push(FoundEntry { header, place, is_whole });
            at += header.frame_bytes() as u64;
            index = index.saturating_add(1);
        }
        let entry_count = u32::try_from(entries.len()).map_err(|_| CONTRADICTION)?;
        let ids_bytes = (1 + u64::from(entry_count)) * ID_BYTES as u64;
        let is_other = found.is_some_and(|found| found.entry_count != entry_count);
        if at != end || is_other || offset + header.space() + ids_bytes > self.ids {
            return Err(CONTRADICTION);
        }
        header.entry_count = entry_count;
        let has_header = found.is_some();
        Ok(FoundFrame { header, offset, has_header, has_ids, entries })
    }

    /// Returns the faulty entries of the next frame, if the first of them lacks a sector.
    fn torn_entries(&self, frame: &FoundFrame) -> Option<TornEntries> {
        let FoundEntry { header, place, .. } =
            frame.entries.iter().find(|entry| !entry.is_whole)?;
        let (from, to) = (u64::from(*place), u64::from(*place) + header.frame_bytes() as u64);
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
    fn later(&self, last: usize) -> Option<u64> {
        let used = self.end + last as u64 + 1;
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
            if offset > self.end + last as u64 {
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

/// A write that recovery does only after it has accepted the whole log. A log that is refused stays
/// unchanged.
pub(crate) struct PendingRepair {
    /// The position of the segment in the list of segments.
    segment: usize,
    offset: u64,
    bytes: Vec<u8>,
}

/// Bytes of a segment that have to be written again, with their offsets.
pub(crate) type Rewrites = Vec<(u64, Vec<u8>)>;

/// Returns whether a segment without a valid header and without frames was never in use. It can be
/// a prepared segment, or one whose header a crash interrupted. In both cases the segment before it
/// is not sealed. The first segment is always in use: its header is durable before the node votes
/// or acknowledges anything.
pub(crate) fn may_be_unused(bytes: &[u8], is_first: bool, is_sealed_before: bool) -> bool {
    // The header is written only after the file has its full length.
    let has_length = bytes.len() as u64 >= SEGMENT_HEADER_BYTES || is_zero(bytes);
    !is_first && !is_sealed_before && has_length
}

fn is_zero(bytes: &[u8]) -> bool {
    last_nonzero(bytes).is_none()
}

/// Opens a log as [`Wal::open`] specifies.
pub(crate) fn open<D: Disk>(
    disk: &mut D,
    mut wal: Wal<D>,
) -> Result<(Wal<D>, RecoveredLog), WalError> {
    let mut recovered = RecoveredLog::default();
    if let Some((head, first)) = Head::load(disk)? {
        // The log begins as the frames before its first segment left it.
        (wal.head, wal.first_segment) = (Some(head), first.number);
        (wal.next_frame, wal.hard_state) = (first.first_frame, first.hard_state);
        wal.last_on_disk = first.last_index;
        wal.contents = SegmentContents::new(first.last_index + 1);
    }
    let is_trimmed = |number: &u32| *number < wal.first_segment;
    let (trimmed, numbers): (Vec<u32>, Vec<u32>) =
        segment_numbers(disk)?.into_iter().partition(is_trimmed);
    if numbers.is_empty() {
        return Err(WalError::Missing {
            what: "the log has no segment: it was deleted".to_owned(),
        });
    }
    let mut unused: Vec<String> = Vec::new();
    let mut repairs: Vec<PendingRepair> = Vec::new();
    // The bytes at the seal's place in the last segment so far.
    let mut seal = [0; SEAL_BYTES];
    // The header block of the last segment so far, if that segment was scanned.
    let mut scanned: Option<Vec<u8>> = None;
    let mut unreadable_in_last = Vec::new();
    let mut bytes = Vec::new();
    for (position, number) in numbers.iter().enumerate() {
        let expected = wal.first_segment + u32::try_from(position).expect("few");
        let name = segment_name(*number);
        if *number != expected {
            return Err(missing(expected));
        }
        let file =
            disk.open(&name).map_err(io_error("open", &name))?.ok_or_else(|| missing(expected))?;
        // The page cache can contain pages that were never written to the disk, because their sync
        // failed. Only the newest segment can have such pages, since each segment is synced before
        // the next one begins. A prepared segment may follow the newest one.
        if position + 2 >= numbers.len() {
            file.forget_cache(0..u64::MAX);
        }
        if unused.is_empty()
            && let Some((header, summary)) = summary_of(&wal, &recovered, *number, &file)
        {
            // This segment continues the log. The bytes after the last frame of the previous
            // segment were therefore not a frame.
            recovered.torn_tail = None;
            close_before(&mut wal, &mut repairs, scanned.take());
            seal = summary.seal().encode();
            adopt(&mut wal, &mut recovered, &header, summary, file);
            continue;
        }
        let unreadable = read_segment_file(&file, &name, &mut bytes)?;
        if let Some(unused_before) = unused.first() {
            if !is_zero(&bytes) {
                return Err(missing_header(unused_before));
            }
            unused.push(name);
            continue;
        }
        let header = match SegmentHeader::decode(&bytes) {
            Ok(header)
                if position > 0
                    && is_zero(&seal)
                    && is_unused_beginning(&wal, *number, &header, &bytes, &unreadable) =>
            {
                unused.push(name);
                continue;
            }
            Ok(header) => header,
            Err(HeaderError::Newer(found)) => {
                return Err(WalError::Newer { segment: name, found });
            }
            Err(HeaderError::NotOne) => {
                // The previous segments determine all fields of the header. A valid frame after it
                // shows that this is the expected segment.
                let header = header_of_next(&wal, &bytes);
                match scan_of(&header, &bytes, &unreadable).look() {
                    NextFrame::Frame(_) => {}
                    NextFrame::End | NextFrame::Torn { .. }
                        if may_be_unused(&bytes, position == 0, !is_zero(&seal)) =>
                    {
                        unused.push(name);
                        continue;
                    }
                    NextFrame::End | NextFrame::Torn { .. } | NextFrame::Corrupt { .. } => {
                        return Err(missing_header(&name));
                    }
                }
                repairs.push(PendingRepair {
                    segment: position,
                    offset: 0,
                    bytes: header.encode(),
                });
                header
            }
        };
        if let Some(TornTail { segment, offset, .. }) = recovered.torn_tail.take()
            && header.first_frame != wal.next_frame
        {
            let what = "a frame is damaged, but a later segment follows it".to_owned();
            return Err(WalError::Corrupt { segment, offset, what });
        }
        close_before(&mut wal, &mut repairs, scanned.take());
        read_segment(&mut wal, &mut recovered, &mut repairs, header, file, &bytes, &unreadable)?;
        seal = Seal::found(&bytes);
        bytes.truncate(to_usize(SEGMENT_HEADER_BYTES));
        scanned = Some(bytes.clone());
        unreadable_in_last = unreadable;
    }
    let last = wal.segments.last().expect("the first segment is in use, or was refused");
    if !is_zero(&seal) {
        return Err(if seal == wal.seal(last.number).encode() {
            missing(last.number + 1)
        } else {
            let what = "the bytes in the place of its seal are not a seal".to_owned();
            WalError::Corrupt { segment: last.name.clone(), offset: SEAL_OFFSET, what }
        });
    }
    forget_trimmed(&mut wal, &mut recovered)?;
    let last = wal.segments.last().expect("looked at above");
    // The next frames are written here. A write to a part of an unreadable block would fail, so
    // overwrite the unreadable bytes first.
    for bad in unreadable_in_last {
        let (from, to) = (bad.start.max(last.end), bad.end.min(last.ids));
        if from < to {
            let bytes = vec![0; usize::try_from(to - from).expect("a block")];
            repairs.push(PendingRepair { segment: wal.segments.len() - 1, offset: from, bytes });
        }
    }
    for name in trimmed.into_iter().map(segment_name).chain(unused) {
        disk.remove(&name).map_err(io_error("remove", &name))?;
    }
    disk.sync_dir(FOLDER).map_err(io_error("sync", FOLDER))?;
    mend(&wal, &repairs)?;
    recovered.hard_state = wal.hard_state;
    recovered.last_index = wal.last_index();
    Ok((wal, recovered))
}

/// Returns whether a segment was made to begin a new log after a head, and was never in use,
/// because the head was not stored. It continues the frames before it, but not the entries.
fn is_unused_beginning<D: Disk>(
    wal: &Wal<D>,
    number: u32,
    header: &SegmentHeader,
    bytes: &[u8],
    unreadable: &[Range<u64>],
) -> bool {
    (header.number, header.log_id) == (number, wal.options().log_id)
        && header.first_frame == wal.next_frame
        && header.last_index != wal.last_on_disk
        && matches!(scan_of(header, bytes, unreadable).look(), NextFrame::End)
}

/// Forgets the entries of the first segment that were trimmed.
fn forget_trimmed<D: Disk>(wal: &mut Wal<D>, recovered: &mut RecoveredLog) -> Result<(), WalError> {
    let first = wal.first_index();
    if wal.last_on_disk + 1 < first {
        let what = format!("it ends with entry {}, and begins with {first}", wal.last_on_disk);
        return Err(WalError::Missing { what: format!("the log lacks its beginning: {what}") });
    }
    let RecoveredLog { runs, marks, .. } = recovered;
    // The last run that begins at or before the first entry also has that entry.
    let before = runs.partition_point(|(_, from)| *from <= first);
    runs.drain(..before.saturating_sub(1));
    if let Some((_, from)) = runs.first_mut() {
        *from = first.max(*from);
    }
    runs.retain(|(_, from)| *from <= wal.last_on_disk);
    marks.retain(|(index, _)| *index >= first);
    wal.faulty = wal.faulty.split_off(&first);
    Ok(())
}

/// Returns the header and the summary of a segment, if they are intact and continue the log so far.
/// The segment need not be read then.
fn summary_of<D: Disk>(
    wal: &Wal<D>,
    recovered: &RecoveredLog,
    number: u32,
    file: &D::File,
) -> Option<(SegmentHeader, SegmentIndex)> {
    let mut block = vec![0; to_usize(SEGMENT_HEADER_BYTES)];
    // If this read fails, the scan of the whole segment reports why.
    if !matches!(read_full(file, &mut block, 0), Ok(true)) {
        return None;
    }
    let header = SegmentHeader::decode(&block).ok()?;
    let continues = header.number == number
        && header.log_id == wal.options().log_id
        && file.len().is_ok_and(|bytes| bytes == header.bytes)
        && header.first_frame == wal.next_frame
        && header.last_index == wal.last_on_disk;
    let summary = SegmentIndex::trusted(&block, &header).filter(|_| continues)?;
    let before = recovered.runs.partition_point(|(_, first)| *first < summary.points.first);
    let term_before = before.checked_sub(1).map_or(0, |run| recovered.runs[run].0);
    let is_later = summary.runs.first().is_none_or(|(term, _)| *term >= term_before)
        && summary.hard_state.term >= wal.hard_state.term;
    is_later.then_some((header, summary))
}

/// Adds a segment with the content that its summary describes.
fn adopt<D: Disk>(
    wal: &mut Wal<D>,
    recovered: &mut RecoveredLog,
    header: &SegmentHeader,
    summary: SegmentIndex,
    file: D::File,
) {
    let SegmentIndex { hard_state, next_frame, end, ids, mut runs, marks, points, .. } = summary;
    wal.begin_segment(file, header);
    cut(wal, recovered, points.first);
    let last_term = recovered.runs.last().map(|(term, _)| *term);
    if runs.first().map(|(term, _)| *term) == last_term && last_term.is_some() {
        runs.remove(0);
    }
    recovered.runs.extend(runs);
    recovered.marks.extend(marks);
    (wal.hard_state, wal.next_frame) = (hard_state, next_frame);
    wal.last_on_disk = points.next_index() - 1;
    wal.contents = SegmentContents::new(wal.last_on_disk + 1);
    let segment = wal.segments.last_mut().expect("it was begun above");
    (segment.end, segment.ids) = (end.into(), ids.into());
    (segment.points, segment.has_summary) = (points, true);
}

/// Truncates the log read so far from the index `from`.
fn cut<D: Disk>(wal: &mut Wal<D>, recovered: &mut RecoveredLog, from: u64) {
    wal.cut(from);
    wal.faulty.split_off(&from);
    cut_lists(&mut recovered.runs, &mut recovered.marks, from);
}

/// Seals the last segment, because another one follows it. If the segment was scanned, `block` is
/// its header block. Its seal and summary are then written again if they differ.
fn close_before<D: Disk>(
    wal: &mut Wal<D>,
    repairs: &mut Vec<PendingRepair>,
    block: Option<Vec<u8>>,
) {
    let Some(block) = block else { return };
    let segment = wal.segments.len() - 1;
    let seal = wal.seal(wal.segments[segment].number).encode();
    let parts = [(SEAL_OFFSET, seal.to_vec()), (SUMMARY_OFFSET, wal.close_newest())];
    for (offset, bytes) in parts {
        if block.get(to_usize(offset)..).is_none_or(|found| !found.starts_with(&bytes)) {
            repairs.push(PendingRepair { segment, offset, bytes });
        }
    }
}

/// Scans a sealed segment with corrupt descriptors. Returns the content of the segment and the
/// bytes that have to be written again.
///
/// # Errors
/// Returns [`WalError::Corrupt`] if both copies of a part of a frame are corrupt.
pub(crate) fn scan_sealed<F: DiskFile>(
    segment: &Segment<F>,
    log_id: u16,
) -> Result<(SegmentContents, Rewrites), WalError> {
    let corrupt =
        |offset, what: String| WalError::Corrupt { segment: segment.name.clone(), offset, what };
    let mut bytes = Vec::new();
    let unreadable = read_segment_file(&*segment.file, &segment.name, &mut bytes)?;
    if (bytes.len() as u64) < segment.bytes {
        return Err(WalError::Lost { path: segment.name.clone() });
    }
    let mut scan = SegmentScan {
        bytes: &bytes,
        unreadable: &unreadable,
        number: segment.number,
        end: SEGMENT_HEADER_BYTES,
        ids: segment.bytes,
        next_frame: segment.first_frame,
        log_id,
    };
    let mut contents = SegmentContents::new(segment.last_before + 1);
    let mut repairs = Vec::new();
    while scan.end < segment.end {
        let frame = match scan.look() {
            NextFrame::Frame(frame) => frame,
            NextFrame::Corrupt { offset, what } => return Err(corrupt(offset, what)),
            NextFrame::End | NextFrame::Torn { .. } => {
                let what = "a frame is missing, but the segment continues".to_owned();
                return Err(corrupt(scan.end, what));
            }
        };
        if let Some(from) = frame.header.truncate_from {
            contents.cut(from);
        }
        for (entry, id) in frame.entries.iter().zip(entry_slots(scan.ids)) {
            if entry.header.index != contents.next_index() {
                let what = "its entries do not continue those before it".to_owned();
                return Err(corrupt(frame.offset, what));
            }
            contents.push(&entry.header, EntryLocation::new(&entry.header, entry.place.into(), id));
        }
        scan.pass(&frame);
        repairs.extend(frame_repairs(&frame, scan.ids));
    }
    let SparseIndex { first, count, .. } = segment.points;
    if (contents.first, contents.places.len() as u64) != (first, count) || scan.end != segment.end {
        return Err(corrupt(0, "what stands in it is not what stood there once".to_owned()));
    }
    Ok((contents, repairs))
}

/// Repairs the corrupt frame headers and descriptors of a sealed segment.
pub(crate) fn repair_sealed<F: DiskFile>(
    segment: &Segment<F>,
    log_id: u16,
) -> Result<(), WalError> {
    let (_, repairs) = scan_sealed(segment, log_id)?;
    for (offset, bytes) in repairs {
        write_over(&*segment.file, &bytes, offset).map_err(io_error("write", &segment.name))?;
    }
    segment.file.sync().map_err(io_error("sync", &segment.name))
}

/// Returns the offsets of the descriptors of a frame's entries. `ids` is the offset of the lowest
/// descriptor before this frame.
fn entry_slots(ids: u64) -> impl Iterator<Item = u64> {
    (2..).map(move |slot| ids.saturating_sub(slot * ID_BYTES as u64))
}

/// Returns the header and the descriptors of a frame if they have to be written again. `ids` is the
/// offset of the frame's lowest descriptor.
fn frame_repairs(frame: &FoundFrame, ids: u64) -> Rewrites {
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

/// Returns the header that the segment after the previous ones must have.
fn header_of_next<D: Disk>(wal: &Wal<D>, bytes: &[u8]) -> SegmentHeader {
    SegmentHeader {
        log_id: wal.options().log_id,
        number: wal.next_segment(),
        bytes: bytes.len() as u64,
        first_frame: wal.next_frame,
        last_index: wal.last_on_disk,
        hard_state: wal.hard_state,
    }
}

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

fn missing(number: u32) -> WalError {
    WalError::Missing { what: format!("{} of the log is missing", segment_name(number)) }
}

fn missing_header(name: &str) -> WalError {
    WalError::Corrupt {
        segment: name.to_owned(),
        offset: 0,
        what: "the segment's header is damaged".to_owned(),
    }
}

pub(crate) fn segment_numbers<D: Disk>(disk: &mut D) -> Result<Vec<u32>, WalError> {
    let names = disk.list(FOLDER).map_err(io_error("list", FOLDER))?;
    Ok(names.iter().filter_map(|name| name.strip_suffix(".seg")?.parse().ok()).collect())
}

fn read_segment<D: Disk>(
    wal: &mut Wal<D>,
    recovered: &mut RecoveredLog,
    repairs: &mut Vec<PendingRepair>,
    header: SegmentHeader,
    file: D::File,
    bytes: &[u8],
    unreadable: &[Range<u64>],
) -> Result<(), WalError> {
    let number = wal.next_segment();
    let name = segment_name(number);
    let corrupt = |offset, what: String| WalError::Corrupt { segment: name.clone(), offset, what };
    if header.number != number || header.log_id != wal.options().log_id {
        return Err(corrupt(0, "the header is that of another segment".to_owned()));
    }
    if header.bytes != bytes.len() as u64 {
        let what = format!("the file has {} bytes, not {}", bytes.len(), header.bytes);
        return Err(corrupt(0, what));
    }
    if header.first_frame != wal.next_frame || header.last_index != wal.last_on_disk {
        return Err(corrupt(
            0,
            format!(
                "it begins after frame {} and entry {}, but the segment before ends with frame {} \
                 and entry {}",
                header.first_frame.saturating_sub(1),
                header.last_index,
                wal.next_frame - 1,
                wal.last_on_disk
            ),
        ));
    }
    if wal.segments.is_empty() {
        wal.hard_state = header.hard_state;
    }
    wal.begin_segment(file, &header);
    // A frame is synced before the next frame or segment begins.
    recovered.torn_entries = None;
    let mut scan = scan_of(&header, bytes, unreadable);
    let segment = wal.segments.len() - 1;
    loop {
        match scan.look() {
            NextFrame::Frame(frame) => {
                apply(wal, recovered, &frame, scan.ids)
                    .map_err(|what| corrupt(frame.offset, what))?;
                recovered.torn_entries = scan.torn_entries(&frame);
                scan.pass(&frame);
                for (offset, bytes) in frame_repairs(&frame, scan.ids) {
                    repairs.push(PendingRepair { segment, offset, bytes });
                }
            }
            NextFrame::End => break,
            NextFrame::Torn { to } => {
                // Overwrite the interrupted write with zeros. Otherwise its remains could be
                // mistaken for a part of a later frame.
                let (offset, length) = (scan.end, to - scan.end);
                let zeros = vec![0; usize::try_from(length).expect("a part of a segment")];
                repairs.push(PendingRepair { segment, offset, bytes: zeros });
                recovered.torn_entries = None;
                recovered.torn_tail =
                    Some(TornTail { segment: name.clone(), offset, bytes: length });
                break;
            }
            NextFrame::Corrupt { offset, what } => return Err(corrupt(offset, what)),
        }
    }
    wal.next_frame = scan.next_frame;
    let newest = wal.segments.last_mut().expect("it was begun above");
    (newest.end, newest.ids) = (scan.end, scan.ids);
    Ok(())
}

/// Applies a frame to the state of the log. `ids` is the offset of the lowest descriptor before
/// this frame.
fn apply<D: Disk>(
    wal: &mut Wal<D>,
    recovered: &mut RecoveredLog,
    frame: &FoundFrame,
    ids: u64,
) -> Result<(), String> {
    let header = &frame.header;
    if header.hard_state.term < wal.hard_state.term {
        return Err(format!(
            "term {} follows term {}",
            header.hard_state.term, wal.hard_state.term
        ));
    }
    wal.hard_state = header.hard_state;
    let last = wal.last_on_disk;
    if let Some(from) = header.truncate_from {
        if from == 0 || from > last {
            return Err(format!("a cut at {from} of a log that ends at {last}"));
        }
        cut(wal, recovered, from);
    }
    let last = wal.contents.next_index() - 1;
    if header.entry_count > 0 && header.first_index != last + 1 {
        return Err(format!("entry {} follows entry {last}", header.first_index));
    }
    for (found, id) in frame.entries.iter().zip(entry_slots(ids)) {
        let entry = &found.header;
        let last_term = recovered.runs.last().map_or(0, |(term, _)| *term);
        if entry.term == 0 {
            return Err(format!("entry {} is of term 0, which nobody leads", entry.index));
        }
        if entry.term < last_term {
            return Err(format!(
                "term {} of entry {} follows term {last_term}",
                entry.term, entry.index
            ));
        }
        if entry.term > last_term {
            recovered.runs.push((entry.term, entry.index));
        }
        if entry.is_mark() {
            recovered.marks.push((entry.index, entry.kind));
        }
        wal.contents.push(entry, EntryLocation::new(entry, found.place.into(), id));
        if !found.is_whole {
            wal.faulty.insert(entry.index, *entry);
        }
    }
    wal.last_on_disk = wal.contents.next_index() - 1;
    Ok(())
}

/// Does the pending repairs and syncs the changed segments. It always syncs the newest segment,
/// because a frame that was read may be only in the page cache.
fn mend<D: Disk>(wal: &Wal<D>, repairs: &[PendingRepair]) -> Result<(), WalError> {
    for (position, Segment { file, name, .. }) in wal.segments.iter().enumerate() {
        let mut needs_sync = position + 1 == wal.segments.len();
        for PendingRepair { offset, bytes, .. } in
            repairs.iter().filter(|it| it.segment == position)
        {
            write_over(&**file, bytes, *offset).map_err(io_error("write", name))?;
            needs_sync = true;
        }
        if needs_sync {
            file.sync().map_err(io_error("sync", name))?;
        }
    }
    Ok(())
}
