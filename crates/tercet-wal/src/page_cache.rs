//! The page cache of real files, which hides what goes bad on the disk beneath it.
//!
//! A read can return good bytes from the cache while the disk has bad ones. The functions here make
//! the next read show what the disk has. A *folio* is a group of pages that Linux caches as a unit.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;

use crate::disk::{BLOCK, DiskFile, is_unreadable};
use crate::entry_range::{STRETCH_BYTES_MAX, read_full};
use crate::wal::to_usize;

/// The largest folio with pages of 4 KiB. Linux evicts only folios that are wholly inside a range.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Asks the operating system to drop these bytes, with the rest of their folios. Dirty pages stay.
pub(crate) fn evict(file: &File, bytes: &Range<u64>) {
    if let Some((start, length)) = folios(bytes) {
        drop_pages(file, start, length);
    }
}

/// Begins to write the dirty pages among these bytes. Linux does so when it is asked to drop them.
pub(crate) fn write_back(file: &File, bytes: &Range<u64>) {
    if !bytes.is_empty() {
        drop_pages(file, bytes.start, NonZeroU64::new(bytes.end - bytes.start));
    }
}

/// Compares these bytes with the disk, and evicts the file only if they differ. Without direct I/O, it
/// evicts the bytes in any case.
pub(crate) fn validate(file: &File, bytes: &Range<u64>) {
    match open_direct(file).and_then(|direct| are_equal(file, &direct, bytes)) {
        Ok(true) => {}
        Err(error) if !is_unreadable(&error) => evict(file, bytes),
        // The whole file includes a folio of any size.
        Ok(false) | Err(_) => drop_pages(file, 0, None),
    }
}

/// Returns the offset and the length for `posix_fadvise`, where no length means "to the end".
fn folios(bytes: &Range<u64>) -> Option<(u64, Option<NonZeroU64>)> {
    let start = bytes.start - bytes.start % FOLIO_BYTES_MAX;
    let end = bytes.end.checked_next_multiple_of(FOLIO_BYTES_MAX);
    (!bytes.is_empty()).then(|| (start, end.and_then(|end| NonZeroU64::new(end - start))))
}

/// Compares a range of two files. Direct I/O needs an aligned offset, length and buffer.
fn are_equal(cached: &File, direct: &File, bytes: &Range<u64>) -> io::Result<bool> {
    let block = to_usize(BLOCK);
    for start in bytes.clone().step_by(to_usize(STRETCH_BYTES_MAX)) {
        let mut expected = vec![0; to_usize((bytes.end - start).min(STRETCH_BYTES_MAX))];
        // The direct read begins at the border of a block, so many bytes before `start`.
        let lead = to_usize(start % BLOCK);
        let length = (lead + expected.len()).next_multiple_of(block);
        let mut memory = vec![0_u8; length + block];
        let padding = memory.as_ptr().align_offset(block);
        let found = &mut memory[padding..padding + length];
        let count = DiskFile::read_at(direct, found, start - start % BLOCK)?;
        if !read_full(cached, &mut expected, start)?
            || found[..count].get(lead..lead + expected.len()) != Some(&expected[..])
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Opens a file again, for reads that bypass the cache. A duplicate descriptor would share its flags.
#[cfg(target_os = "linux")]
fn open_direct(file: &File) -> io::Result<File> {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::OpenOptionsExt as _;

    let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    File::options()
        .read(true)
        .custom_flags(flags)
        .open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_: &File) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_vendor = "apple"))]
fn drop_pages(file: &File, start: u64, length: Option<NonZeroU64>) {
    let _ = rustix::fs::fadvise(file, start, length, rustix::fs::Advice::DontNeed);
}

/// macOS has no such hint.
#[cfg(target_vendor = "apple")]
fn drop_pages(_: &File, _: u64, _: Option<NonZeroU64>) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_folios_are_evicted_and_none_for_an_empty_range() {
        const FOLIO: u64 = FOLIO_BYTES_MAX;
        assert_eq!([0, 5_000].map(|at| folios(&(at..at))), [None, None]);
        assert_eq!(folios(&(FOLIO + 9..FOLIO + 50_000)), Some((FOLIO, NonZeroU64::new(FOLIO))));
        assert_eq!(folios(&(FOLIO - 1..FOLIO + 1)), Some((0, NonZeroU64::new(2 * FOLIO))));
        assert_eq!(folios(&(0..u64::MAX)), Some((0, None)));
    }

    #[test]
    fn a_difference_counts_only_inside_the_range() {
        const LENGTH: u64 = 2 * STRETCH_BYTES_MAX + 1_001;
        const FLIPPED: u64 = STRETCH_BYTES_MAX + 7_000;
        let content: Vec<u8> = (0..251).cycle().take(to_usize(LENGTH)).collect();
        let [cached, disk] = [(); 2].map(|()| tempfile::tempfile().unwrap());
        cached.write_at(&content, 0).unwrap();
        disk.write_at(&content, 0).unwrap();
        disk.write_at(&[255], FLIPPED).unwrap();
        let direct = open_direct(&disk).unwrap_or(disk);
        let edges = [0, 1, BLOCK, FLIPPED, FLIPPED + 1, LENGTH];
        for bytes in edges.into_iter().flat_map(|start| edges.map(|end| start..end)) {
            let is_equal = are_equal(&cached, &direct, &bytes).unwrap();
            assert_eq!(is_equal, !bytes.contains(&FLIPPED), "{bytes:?}");
        }
    }
}
