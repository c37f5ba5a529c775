//! Opening an existing log. Recovery distinguishes an interrupted write from corruption, and
//! corruption that can be repaired from corruption that cannot.
//!
//! A *frame* is what one write put into a segment file. Its *parts* are its header and its entries.
//! Each part has a *descriptor*: a second copy of its key facts at the end of the file. A full
//! segment has a *seal*, which says that the log continues, and usually a *summary* of its entries.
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
//!
//! `scan.rs` applies the rules to the frames of one segment, and this file joins the segments to a
//! log. `sealed.rs` scans a segment again while the log is open.

mod scan;
mod sealed;

use std::ops::Range;

#[cfg(unix)]
pub(crate) use self::scan::FoundEntry;
pub(crate) use self::scan::{FoundFrame, NextFrame, read_segment_file, scan_of};
use self::scan::{SegmentScan, entry_slots, frame_repairs, is_zero};
pub(crate) use self::sealed::{repair_sealed, scan_sealed};
use crate::disk::{Disk, DiskFile};
use crate::entry_range::read_full;
use crate::format::{
    HeaderError, SEAL_BYTES, SEAL_OFFSET, SEGMENT_HEADER_BYTES, Seal, SegmentHeader,
};
use crate::head::Head;
use crate::segment_index::{
    EntryLocation, SUMMARY_OFFSET, SegmentContents, SegmentIndex, cut_lists,
};
use crate::wal::{
    FOLDER, RecoveredLog, Segment, TornTail, Wal, WalError, io_error, segment_name, to_usize,
    write_over,
};

/// A write that recovery does only after it has accepted the whole log. A log that is refused stays
/// unchanged.
struct PendingRepair {
    /// The position of the segment in the list of segments.
    segment: usize,
    offset: u64,
    bytes: Vec<u8>,
}

/// Returns whether a segment without a valid header and without frames was never in use. It can be
/// a prepared segment, or one whose header a crash interrupted. In both cases the segment before it
/// is not sealed. The first segment is always in use: its header is durable before the node votes
/// or acknowledges anything.
pub(crate) fn may_be_unused(bytes: &[u8], is_first: bool, is_sealed_before: bool) -> bool {
    // The header is written only after the file has its full length.
    let has_length = bytes.len() as u64 >= SEGMENT_HEADER_BYTES || is_zero(bytes);
    !is_first && !is_sealed_before && has_length
}

/// Opens a log as [`Wal::open`] specifies. It writes nothing until it has accepted the whole log.
pub(crate) fn open<D: Disk>(
    disk: &mut D,
    mut wal: Wal<D>,
) -> Result<(Wal<D>, RecoveredLog), WalError> {
    if let Some((head, first)) = Head::load(disk)? {
        // The log begins as the frames before its first segment left it.
        wal.head = Some(head);
        wal.first_segment = first.number;
        wal.next_frame = first.first_frame;
        wal.hard_state = first.hard_state;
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
    let mut recovery = LogRecovery::new(wal);
    recovery.read_segments(disk, &numbers)?;
    recovery.check_last_seal()?;
    recovery.forget_trimmed()?;
    recovery.plan_zeros_for_unreadable();

    let LogRecovery { wal, mut recovered, repairs, unused, .. } = recovery;
    for name in trimmed.into_iter().map(segment_name).chain(unused) {
        disk.remove(&name).map_err(io_error("remove", &name))?;
    }
    disk.sync_dir(FOLDER).map_err(io_error("sync", FOLDER))?;
    write_repairs(&wal, &repairs)?;
    recovered.hard_state = wal.hard_state;
    recovered.last_index = wal.last_index();
    Ok((wal, recovered))
}

/// The log as far as its segments have been read.
struct LogRecovery<D: Disk> {
    wal: Wal<D>,
    recovered: RecoveredLog,
    repairs: Vec<PendingRepair>,
    /// The files at the end that were never in use. Only zeros may follow the first of them.
    unused: Vec<String>,
    /// The bytes at the seal's place in the last segment so far.
    seal: [u8; SEAL_BYTES],
    /// The header block of the last segment so far, if that segment was scanned.
    scanned: Option<Vec<u8>>,
    /// The ranges that could not be read in the last segment that was scanned.
    unreadable: Vec<Range<u64>>,
}

impl<D: Disk> LogRecovery<D> {
    fn new(wal: Wal<D>) -> Self {
        Self {
            wal,
            recovered: RecoveredLog::default(),
            repairs: Vec::new(),
            unused: Vec::new(),
            seal: [0; SEAL_BYTES],
            scanned: None,
            unreadable: Vec::new(),
        }
    }

    /// Adds each segment by its summary, or else by a scan.
    fn read_segments(&mut self, disk: &mut D, numbers: &[u32]) -> Result<(), WalError> {
        // All scans share this buffer.
        let mut bytes = Vec::new();
        for (position, &number) in numbers.iter().enumerate() {
            let expected = self.wal.first_segment + u32::try_from(position).expect("few");
            if number != expected {
                return Err(missing(expected));
            }
            let name = segment_name(number);
            let file = disk.open(&name).map_err(io_error("open", &name))?;
            let file = file.ok_or_else(|| missing(expected))?;
            // The page cache can contain pages that were never written to the disk, because their
            // sync failed. Only the newest segment can have such pages, since each segment is
            // synced before the next one begins. A prepared segment may follow the newest one.
            if position + 2 >= numbers.len() {
                file.forget_cache(0..u64::MAX);
            }
            if self.unused.is_empty()
                && let Some((header, summary)) = self.summary_of(number, &file)
            {
                self.add_summarised(&header, summary, file);
                continue;
            }
            let unreadable = read_segment_file(&file, &name, &mut bytes)?;
            match self.header_in_use(number, &bytes, &unreadable)? {
                Some(header) => self.add_scanned(&header, file, &bytes, unreadable)?,
                None => self.unused.push(name),
            }
        }
        Ok(())
    }

    /// Returns the header of the next segment, or `None` if the segment was never in use. A corrupt
    /// header is reconstructed, and its repair is planned.
    fn header_in_use(
        &mut self,
        number: u32,
        bytes: &[u8],
        unreadable: &[Range<u64>],
    ) -> Result<Option<SegmentHeader>, WalError> {
        if let Some(unused_before) = self.unused.first() {
            return if is_zero(bytes) { Ok(None) } else { Err(missing_header(unused_before)) };
        }
        let position = self.wal.segments.len();
        let is_first = position == 0;
        let is_sealed_before = !is_zero(&self.seal);
        match SegmentHeader::decode(bytes) {
            Ok(header) => {
                let is_unused = !is_first
                    && !is_sealed_before
                    && is_unused_beginning(&self.wal, number, &header, bytes, unreadable);
                Ok((!is_unused).then_some(header))
            }
            Err(HeaderError::Newer(found)) => {
                Err(WalError::Newer { segment: segment_name(number), found })
            }
            Err(HeaderError::NotOne) => {
                // The previous segments determine all fields of the header. A valid frame after it
                // shows that this is the expected segment.
                let header = header_of_next(&self.wal, bytes);
                match scan_of(&header, bytes, unreadable).look() {
                    NextFrame::Frame(_) => {
                        self.plan_repair(position, 0, header.encode());
                        Ok(Some(header))
                    }
                    NextFrame::End | NextFrame::Torn { .. }
                        if may_be_unused(bytes, is_first, is_sealed_before) =>
                    {
                        Ok(None)
                    }
                    NextFrame::End | NextFrame::Torn { .. } | NextFrame::Corrupt { .. } => {
                        Err(missing_header(&segment_name(number)))
                    }
                }
            }
        }
    }

    /// Returns the header and the summary of a segment, if they are intact and continue the log so
    /// far. The segment need not be read then.
    fn summary_of(&self, number: u32, file: &D::File) -> Option<(SegmentHeader, SegmentIndex)> {
        let Self { wal, recovered, .. } = self;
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
        // Terms never fall along the log. A run is a series of entries of one term.
        let before = recovered.runs.partition_point(|(_, first)| *first < summary.points.first);
        let term_before = before.checked_sub(1).map_or(0, |run| recovered.runs[run].0);
        let is_later = summary.runs.first().is_none_or(|(term, _)| *term >= term_before)
            && summary.hard_state.term >= wal.hard_state.term;
        is_later.then_some((header, summary))
    }

    /// Adds a segment with the content that its summary describes.
    fn add_summarised(&mut self, header: &SegmentHeader, summary: SegmentIndex, file: D::File) {
        // This segment continues the log. The bytes after the last frame of the previous segment
        // were therefore not a frame.
        self.recovered.torn_tail = None;
        self.close_before();
        self.seal = summary.seal().encode();
        let SegmentIndex { hard_state, next_frame, end, ids, mut runs, marks, points, .. } =
            summary;
        let Self { wal, recovered, .. } = self;
        wal.begin_segment(file, header);
        cut(wal, recovered, points.first);
        // A run of one term may continue from the segment before.
        if let Some((term, _)) = runs.first()
            && recovered.runs.last().is_some_and(|(last_term, _)| last_term == term)
        {
            runs.remove(0);
        }
        recovered.runs.extend(runs);
        recovered.marks.extend(marks);
        wal.hard_state = hard_state;
        wal.next_frame = next_frame;
        wal.last_on_disk = points.next_index() - 1;
        wal.contents = SegmentContents::new(wal.last_on_disk + 1);
        let segment = wal.segments.last_mut().expect("it was begun above");
        segment.end = end.into();
        segment.ids = ids.into();
        segment.points = points;
        segment.has_summary = true;
    }

    /// Adds a segment with the frames in its `bytes`.
    fn add_scanned(
        &mut self,
        header: &SegmentHeader,
        file: D::File,
        bytes: &[u8],
        unreadable: Vec<Range<u64>>,
    ) -> Result<(), WalError> {
        if let Some(TornTail { segment, offset, .. }) = self.recovered.torn_tail.take()
            && header.first_frame != self.wal.next_frame
        {
            let what = "a frame is damaged, but a later segment follows it".to_owned();
            return Err(WalError::Corrupt { segment, offset, what });
        }
        self.close_before();
        let name = segment_name(self.wal.next_segment());
        if let Err(what) = check_header(&self.wal, header, bytes.len()) {
            return Err(WalError::Corrupt { segment: name, offset: 0, what });
        }
        if self.wal.segments.is_empty() {
            self.wal.hard_state = header.hard_state;
        }
        self.wal.begin_segment(file, header);
        self.add_frames(&name, scan_of(header, bytes, &unreadable))?;
        self.seal = Seal::found(bytes);
        self.scanned = Some(bytes[..bytes.len().min(to_usize(SEGMENT_HEADER_BYTES))].to_vec());
        self.unreadable = unreadable;
        Ok(())
    }

    /// Applies the frames of the segment that was just begun.
    fn add_frames(&mut self, name: &str, mut scan: SegmentScan<'_>) -> Result<(), WalError> {
        let corrupt = |offset, what| WalError::Corrupt { segment: name.to_owned(), offset, what };
        // A frame is synced before the next frame or segment begins.
        self.recovered.torn_entries = None;
        let position = self.wal.segments.len() - 1;
        loop {
            match scan.look() {
                NextFrame::Frame(frame) => {
                    apply(&mut self.wal, &mut self.recovered, &frame, scan.ids)
                        .map_err(|what| corrupt(frame.offset, what))?;
                    self.recovered.torn_entries = scan.torn_entries(&frame);
                    scan.pass(&frame);
                    for (offset, bytes) in frame_repairs(&frame, scan.ids) {
                        self.plan_repair(position, offset, bytes);
                    }
                }
                NextFrame::End => break,
                NextFrame::Torn { to } => {
                    // Overwrite the interrupted write with zeros. Otherwise its remains could be
                    // mistaken for a part of a later frame.
                    let bytes = to - scan.end;
                    self.plan_repair(position, scan.end, vec![0; to_usize(bytes)]);
                    self.recovered.torn_entries = None;
                    self.recovered.torn_tail =
                        Some(TornTail { segment: name.to_owned(), offset: scan.end, bytes });
                    break;
                }
                NextFrame::Corrupt { offset, what } => return Err(corrupt(offset, what)),
            }
        }
        self.wal.next_frame = scan.next_frame;
        let segment = &mut self.wal.segments[position];
        segment.end = scan.end;
        segment.ids = scan.ids;
        Ok(())
    }

    /// Seals the last segment if it was scanned, because another one follows it. Its seal and
    /// summary are written again if they differ.
    fn close_before(&mut self) {
        let Some(block) = self.scanned.take() else { return };
        let position = self.wal.segments.len() - 1;
        let seal = self.wal.seal(self.wal.segments[position].number).encode();
        let summary = self.wal.close_newest();
        for (offset, bytes) in [(SEAL_OFFSET, seal.to_vec()), (SUMMARY_OFFSET, summary)] {
            if block.get(to_usize(offset)..).is_none_or(|found| !found.starts_with(&bytes)) {
                self.plan_repair(position, offset, bytes);
            }
        }
    }

    /// Checks that the last segment is not sealed. A seal shows that the log continued.
    fn check_last_seal(&self) -> Result<(), WalError> {
        let last = self.wal.segments.last().expect("the first segment is in use, or was refused");
        if is_zero(&self.seal) {
            Ok(())
        } else if self.seal == self.wal.seal(last.number).encode() {
            Err(missing(last.number + 1))
        } else {
            let what = "the bytes in the place of its seal are not a seal".to_owned();
            Err(WalError::Corrupt { segment: last.name.clone(), offset: SEAL_OFFSET, what })
        }
    }

    /// Forgets the entries of the first segment that were trimmed.
    fn forget_trimmed(&mut self) -> Result<(), WalError> {
        let Self { wal, recovered, .. } = self;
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

    /// Plans to overwrite the unreadable bytes where the next frames are written. A write to a part
    /// of an unreadable block would fail.
    fn plan_zeros_for_unreadable(&mut self) {
        let position = self.wal.segments.len() - 1;
        let Segment { end, ids, .. } = self.wal.segments[position];
        for bad in std::mem::take(&mut self.unreadable) {
            let from = bad.start.max(end);
            let to = bad.end.min(ids);
            if from < to {
                self.plan_repair(position, from, vec![0; to_usize(to - from)]);
            }
        }
    }

    fn plan_repair(&mut self, segment: usize, offset: u64, bytes: Vec<u8>) {
        self.repairs.push(PendingRepair { segment, offset, bytes });
    }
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

/// Truncates the log read so far from the index `from`.
fn cut<D: Disk>(wal: &mut Wal<D>, recovered: &mut RecoveredLog, from: u64) {
    wal.cut(from);
    wal.faulty.split_off(&from);
    cut_lists(&mut recovered.runs, &mut recovered.marks, from);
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

/// Checks that a header is that of the next segment, whose file has `length` bytes.
fn check_header<D: Disk>(
    wal: &Wal<D>,
    header: &SegmentHeader,
    length: usize,
) -> Result<(), String> {
    if header.number != wal.next_segment() || header.log_id != wal.options().log_id {
        return Err("the header is that of another segment".to_owned());
    }
    if header.bytes != length as u64 {
        return Err(format!("the file has {length} bytes, not {}", header.bytes));
    }
    if header.first_frame != wal.next_frame || header.last_index != wal.last_on_disk {
        return Err(format!(
            "it begins after frame {} and entry {}, but the segment before ends with frame {} \
             and entry {}",
            header.first_frame.saturating_sub(1),
            header.last_index,
            wal.next_frame - 1,
            wal.last_on_disk
        ));
    }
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
fn write_repairs<D: Disk>(wal: &Wal<D>, repairs: &[PendingRepair]) -> Result<(), WalError> {
    for (position, Segment { file, name, .. }) in wal.segments.iter().enumerate() {
        let mut needs_sync = position + 1 == wal.segments.len();
        for PendingRepair { offset, bytes, .. } in
            repairs.iter().filter(|repair| repair.segment == position)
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
