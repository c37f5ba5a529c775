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
//!
//! `scan.rs` applies the rules to the frames of one segment, and this file joins the segments to a
//! log. `sealed.rs` scans a segment again while the log is open.

mod scan;
mod sealed;

use std::ops::Range;

pub(crate) use self::scan::{FoundEntry, FoundFrame, NextFrame, read_segment_file, scan_of};
use self::scan::{entry_slots, frame_repairs, is_zero};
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
pub(crate) struct PendingRepair {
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
