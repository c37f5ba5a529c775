//! The scan of a sealed segment while the log is open. A reader or the scrubber asks for it when
//! descriptors are corrupt. The end of the frames is known, so no frame can be an interrupted write.
//!
//! A *sealed* segment is a full file of the log. Its *frames* hold the entries, one frame for each
//! write. Its *descriptors* are second copies of their headers. The scan takes each header from
//! whichever copy is intact, and so finds the locations of the entries and the bytes to repair.

use super::scan::{
    NextFrame, Rewrites, SegmentScan, entry_slots, frame_repairs, read_segment_file,
};
use crate::disk::DiskFile;
use crate::format::SEGMENT_HEADER_BYTES;
use crate::segment_index::{EntryLocation, SegmentContents, SparseIndex};
use crate::wal::{Segment, WalError, io_error, write_over};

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
    // The scan must have found the entries that the segment had when it was sealed.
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
