//! Cuts a log at its first damage, and keeps all before it. That can lose acknowledged entries, so
//! only an operator asks for it.
//!
//! While the log does not open, `cut_files` removes the files and bytes from the place of the error
//! on. Once it opens, `cut_entries` truncates it at its first corrupt entry.

use std::io;

use crate::disk::{Disk, DiskFile};
use crate::entry_range::read_full;
use crate::format::{SEAL_OFFSET, SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::head::Head;
use crate::recover::segment_numbers;
use crate::wal::{
    FOLDER, Wal, WalBatch, WalError, WalOptions, io_error, segment_name, to_usize, write_over,
};

/// The size of the entries that are read at a time, in bytes.
const READ_BYTES: u64 = 4 << 20;

/// Makes a log whole. Returns the damage at which it was cut, or `None` if it had none. After a crash,
/// another call finishes the work.
///
/// # Errors
/// Returns the damage if nothing before it is a log, or the file system's error.
pub fn cut_at_damage<D: Disk>(
    disk: &mut D,
    options: &WalOptions,
) -> Result<Option<String>, WalError> {
    let mut earlier_errors = Vec::new();
    loop {
        let error = match cut_entries(disk, options) {
            Ok(damage) => return Ok(damage.or(earlier_errors.pop())),
            // The same error again means that the last step did not help.
            Err(error) if earlier_errors.contains(&error.to_string()) => return Err(error),
            Err(error) => error,
        };
        let first = Head::load(disk)?.map_or(1, |(_, segment)| segment.number);
        let numbers = segment_numbers(disk)?;
        let (number, offset) = if let WalError::Corrupt { segment, offset, .. } = &error {
            (numbers.iter().copied().find(|number| segment_name(*number) == *segment), *offset)
        } else if let WalError::Missing { .. } = error {
            ((first..=u32::MAX).find(|number| !numbers.contains(number)), 0)
        } else {
            return Err(error);
        };
        if let Some(number) = number {
            cut_files(disk, first, &numbers, number, offset).map_err(io_error("cut", FOLDER))?;
        }
        earlier_errors.push(error.to_string());
    }
}

/// Reads a log that opens, and truncates it at the first corrupt entry.
fn cut_entries<D: Disk>(disk: &mut D, options: &WalOptions) -> Result<Option<String>, WalError> {
    let (mut wal, _) = Wal::open(disk, options.clone())?;
    let mut next = wal.first_index();
    let last = wal.last_index();
    while next <= last {
        match wal.read(next, last, READ_BYTES) {
            Err(WalError::Faulty { index, .. }) => {
                wal.stage(WalBatch { truncate_from: Some(index), ..WalBatch::default() });
                wal.commit(disk)?;
                return Ok(Some(format!("entry {index} of {last} is corrupt")));
            }
            read => next += read?.len() as u64,
        }
    }
    Ok(None)
}

/// Removes what keeps a log from opening at this offset of the segment `number`. `first` is the first of
/// the `numbers` that the log needs.
fn cut_files<D: Disk>(
    disk: &mut D,
    first: u32,
    numbers: &[u32],
    number: u32,
    offset: u64,
) -> io::Result<()> {
    let file = disk.open(&segment_name(number))?;
    let header = file.as_ref().and_then(header_of).filter(|header| header.number == number);
    // The number of the last segment that stays.
    let last = match (&file, header) {
        // The file has the wrong length, but its frames may all be there. The next opening shows
        // where they end.
        (Some(file), Some(header)) if file.len()? != header.bytes => {
            unseal(file)?;
            return file.set_len(header.bytes).and_then(|()| file.sync());
        }
        // The damage is inside of the segment, so its beginning stays.
        _ if offset > 0 => number,
        // The segment is missing, or its header is damaged.
        _ if number > first => number - 1,
        // No segment would be left.
        _ => return Ok(()),
    };
    for later in numbers.iter().rev().take_while(|later| **later > last) {
        disk.remove(&segment_name(*later))?;
    }
    disk.sync_dir(FOLDER)?;
    let file = disk.open(&segment_name(last))?.ok_or(io::ErrorKind::NotFound)?;
    if offset >= SEGMENT_HEADER_BYTES {
        // Zero the file from the damage on. This also erases the descriptors (the copies of headers
        // at its end), which an opening makes again from the frames.
        let length = file.len()?;
        file.set_len(offset)?;
        file.set_len(length)?;
    }
    unseal(&file)
}

fn header_of<F: DiskFile>(file: &F) -> Option<SegmentHeader> {
    let mut bytes = vec![0; to_usize(SEAL_OFFSET)];
    read_full(file, &mut bytes, 0).ok()?;
    SegmentHeader::decode(&bytes).ok()
}

/// Erases the seal, which says that the log continues in the next segment, and the summary of the
/// entries. An opening then reads the segment, and lets the log end in it.
fn unseal<F: DiskFile>(file: &F) -> io::Result<()> {
    write_over(file, &vec![0; to_usize(SEGMENT_HEADER_BYTES - SEAL_OFFSET)], SEAL_OFFSET)?;
    file.sync()
}
