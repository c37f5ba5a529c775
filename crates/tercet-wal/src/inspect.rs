//! Reading the log of a directory without opening it, for `tercet verify` and `tercet inspect`. It
//! takes no lock, writes nothing, and continues after a fault.
//!
//! The log is a series of *segment* files. Each has a header and *frames*, one for each write, and
//! a *seal* once the log continues in the next one. The *head* stands for trimmed entries. The walk
//! checks that each segment continues the one before it.

use std::fs::File;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use crate::entry::Entry;
use crate::format::{HeaderError, SEAL_OFFSET, Seal, SegmentHeader, StoredHardState};
use crate::head::{FILE as HEAD_FILE, Head};
use crate::recover::{
    FoundEntry, FoundFrame, NextFrame, may_be_unused, read_segment_file, scan_of,
};
use crate::wal::{WalError, io_error};

/// A part of the log, as [`walk`] reports it.
#[derive(Debug)]
pub enum InspectedItem {
    /// The log was trimmed, and begins after this entry. Its first segment may still hold trimmed
    /// entries.
    Trimmed {
        /// The index of the last trimmed entry.
        index: u64,
        /// The content of the head, which stands for the trimmed entries.
        content: Bytes,
    },
    /// A segment that is in use.
    Segment {
        /// The file name.
        name: String,
        /// The length of the file.
        bytes: u64,
        /// The index of the last entry before this segment.
        last_index: u64,
        /// The hard state when the segment was begun.
        hard_state: StoredHardState,
    },
    /// A valid frame. Some of its entries may be corrupt.
    Frame {
        /// The offset of the frame in the segment.
        offset: u64,
        /// The sequence number of the frame.
        seq: u64,
        /// The hard state after this frame.
        hard_state: StoredHardState,
        /// The index from which the frame truncates the log.
        truncate_from: Option<u64>,
        /// The intact entries.
        entries: Vec<Entry>,
        /// The corrupt entries, as (index, term). The node has to fetch them from a peer.
        faulty: Vec<(u64, u64)>,
        /// Whether all descriptors and all entries of the frame are intact.
        has_ids: bool,
    },
    /// A segment that was prepared and is not in use yet.
    Unused {
        /// The file name.
        name: String,
    },
    /// The remains of a write that a crash interrupted. This is not a fault, because the write was
    /// never acknowledged.
    TornTail {
        /// The file name of the segment.
        segment: String,
        /// The offset in the segment at which the write began.
        offset: u64,
    },
    /// A fault. Frames of the segment that can still be read follow it.
    Fault {
        /// The file name of the segment.
        segment: String,
        /// The offset of the fault in the segment.
        offset: u64,
        /// A description of the fault.
        what: String,
    },
}

/// Reads the log in a node's directory and passes each part to `found`, in the order of the log.
///
/// # Errors
/// Returns the file system's error if the segments cannot be listed. All other problems are
/// reported as [`InspectedItem::Fault`].
pub fn walk(dir: &Path, mut found: impl FnMut(InspectedItem)) -> std::io::Result<()> {
    walk_dyn(dir, &mut found)
}

/// Is not generic, so that it is optimised even if its caller is not.
fn walk_dyn(dir: &Path, found: &mut dyn FnMut(InspectedItem)) -> std::io::Result<()> {
    let mut names: Vec<String> = Vec::new();
    for entry in std::fs::read_dir(dir.join("wal"))? {
        if let Ok(name) = entry?.file_name().into_string()
            && name.ends_with(".seg")
        {
            names.push(name);
        }
    }
    names.sort();
    // The values that the header of the next segment should have.
    let mut next_frame = 1;
    let mut log_id = 0;
    let mut last_index = 0;
    let mut hard_state = StoredHardState::default();
    let mut first_number = 1;
    match std::fs::read(dir.join(HEAD_FILE)).map(|bytes| Head::decode(bytes.into())) {
        Ok(Some((head, first))) => {
            found(InspectedItem::Trimmed { index: head.index, content: head.content.clone() });
            next_frame = first.first_frame;
            log_id = first.log_id;
            first_number = first.number;
            last_index = first.last_index;
            hard_state = first.hard_state;
            // A crash may have left segments that are no longer needed.
            names.retain(|name| *name >= format!("{first_number:08}.seg"));
        }
        Ok(None) => {
            let what = "the head of the log is damaged".to_owned();
            found(InspectedItem::Fault { segment: "head".to_owned(), offset: 0, what });
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // The name of the last segment in use, if it is sealed.
    let mut sealed: Option<String> = None;
    // The place where the last segment contains something that is not a frame. This is harmless if
    // the next segment continues after the last valid frame.
    let mut unclear: Option<(String, u64)> = None;
    for (position, name) in names.into_iter().enumerate() {
        let fault =
            |offset, what: String| InspectedItem::Fault { segment: name.clone(), offset, what };
        let number = u32::try_from(position).map_or(u32::MAX, |position| first_number + position);
        if name != format!("{number:08}.seg") {
            found(fault(0, format!("segment {number} is missing before it")));
        }
        let (bytes, unreadable) = match read_segment(&dir.join("wal").join(&name), &name) {
            Ok(read) => read,
            Err(error) => {
                found(fault(0, error.to_string()));
                continue;
            }
        };
        let header = match SegmentHeader::decode(&bytes) {
            Ok(header) => header,
            Err(HeaderError::Newer(version)) => {
                found(fault(0, format!("format {version} is newer than this program's")));
                continue;
            }
            Err(HeaderError::NotOne) => {
                // The earlier segments determine the header. A valid frame after it shows that this
                // is the expected segment.
                let length = bytes.len() as u64;
                let first_frame = next_frame;
                let header = SegmentHeader {
                    log_id,
                    number,
                    bytes: length,
                    first_frame,
                    last_index,
                    hard_state,
                };
                match scan_of(&header, &bytes, &unreadable).look() {
                    NextFrame::Frame(_) => {}
                    NextFrame::End | NextFrame::Torn { .. }
                        if may_be_unused(&bytes, position == 0, sealed.is_some()) =>
                    {
                        found(InspectedItem::Unused { name });
                        continue;
                    }
                    NextFrame::End | NextFrame::Torn { .. } | NextFrame::Corrupt { .. } => {
                        found(fault(0, "the segment's header is damaged".to_owned()));
                        continue;
                    }
                }
                let what = "the segment's header is damaged: it is written again from what else \
                            is known when the node runs";
                found(fault(0, what.to_owned()));
                header
            }
        };
        found(InspectedItem::Segment {
            name: name.clone(),
            bytes: bytes.len() as u64,
            last_index: header.last_index,
            hard_state: header.hard_state,
        });
        if header.number != number {
            found(fault(0, format!("it is segment {}, not {number}", header.number)));
        }
        let has_other_length = header.bytes != bytes.len() as u64;
        if has_other_length {
            found(fault(0, format!("the file has {} bytes, not {}", bytes.len(), header.bytes)));
        }
        log_id = header.log_id;
        let is_sealed = Seal::found(&bytes).iter().any(|byte| *byte != 0);
        sealed = is_sealed.then(|| name.clone());
        let mut scan = scan_of(&header, &bytes, &unreadable);
        last_index = header.last_index;
        hard_state = header.hard_state;
        let is_gap = header.first_frame != next_frame && position > 0;
        if let Some((segment, offset)) = unclear.take()
            && is_gap
        {
            let what = "a frame is damaged in mid-log".to_owned();
            found(InspectedItem::Fault { segment, offset, what });
        }
        if is_gap {
            found(fault(
                0,
                format!("it begins with frame {}, not {next_frame}", header.first_frame),
            ));
        }
        loop {
            match scan.look() {
                NextFrame::Frame(frame) => {
                    let entries = entries_of(&frame, &bytes);
                    let bad = frame.entries.iter().filter(|entry| !entry.is_whole);
                    let faulty = bad.map(|entry| (entry.header.index, entry.header.term)).collect();
                    scan.pass(&frame);
                    hard_state = frame.header.hard_state;
                    // This is also correct for a frame without entries.
                    last_index = frame.header.first_index.saturating_sub(1)
                        + u64::from(frame.header.entry_count);
                    found(InspectedItem::Frame {
                        offset: frame.offset,
                        seq: frame.header.seq,
                        hard_state: frame.header.hard_state,
                        truncate_from: frame.header.truncate_from,
                        entries,
                        faulty,
                        has_ids: frame.has_ids,
                    });
                }
                NextFrame::End => break,
                NextFrame::Torn { .. } if has_other_length => {
                    found(fault(scan.end, "a frame is damaged in mid-log".to_owned()));
                    break;
                }
                NextFrame::Torn { .. } if is_sealed => {
                    unclear = Some((name.clone(), scan.end));
                    break;
                }
                NextFrame::Torn { .. } => {
                    found(InspectedItem::TornTail { segment: name.clone(), offset: scan.end });
                    break;
                }
                NextFrame::Corrupt { offset, what } => {
                    found(fault(offset, what));
                    break;
                }
            }
        }
        next_frame = scan.next_frame;
    }
    if let Some(segment) = sealed {
        let what = "the log continues in a segment that is missing".to_owned();
        found(InspectedItem::Fault { segment, offset: SEAL_OFFSET, what });
    }
    Ok(())
}

/// Reads a segment file and returns its bytes and the ranges that cannot be read.
fn read_segment(path: &Path, name: &str) -> Result<(Bytes, Vec<Range<u64>>), WalError> {
    let file = File::open(path).map_err(io_error("open", name))?;
    let mut bytes = Vec::new();
    let unreadable = read_segment_file(&file, name, &mut bytes)?;
    Ok((bytes.into(), unreadable))
}

/// Returns the intact entries of a frame.
fn entries_of(frame: &FoundFrame, bytes: &Bytes) -> Vec<Entry> {
    let entry = |FoundEntry { header, place, .. }: &FoundEntry| {
        let start = *place as usize;
        let mut rest = bytes.slice(start..start + header.frame_bytes());
        Entry::split_first(&mut rest).expect("verified by the scan")
    };
    frame.entries.iter().filter(|entry| entry.is_whole).map(entry).collect()
}
