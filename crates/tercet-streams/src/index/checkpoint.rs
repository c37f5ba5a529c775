//! The checkpoint: a copy of the catalog in the file `streams/catalog`. With one as of entry 812, a start
//! reads the log from entry 813 on. Without one, it reads all that follows the last trim.
//!
//! The *catalog* is the state of all streams. The file has the *incarnation* (the id of the node's
//! directory), the catalog, and a checksum.

use std::io;

use bytes::{Buf as _, BufMut as _};
use tercet_wal::{Disk, DiskFile};

use super::file;
use crate::catalog::Catalog;
use crate::format::HEAD_BYTES_MAX;

pub(super) const CHECKPOINT: &str = "streams/catalog";
const NEW_CHECKPOINT: &str = "streams/catalog.new";

pub(super) fn encode(incarnation: u128, catalog: &Catalog) -> Vec<u8> {
    let mut out = incarnation.to_le_bytes().to_vec();
    catalog.encode(&mut out);
    out.put_u32_le(crc32c::crc32c(&out));
    out
}

/// Replaces the checkpoint. It is synced, because a start without it may read the whole log.
pub(super) fn store<D: Disk>(disk: &mut D, bytes: &[u8]) -> io::Result<()> {
    let file = file::create(disk, NEW_CHECKPOINT)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    disk.rename(NEW_CHECKPOINT, CHECKPOINT)
}

/// Reads the checkpoint of the catalog. Returns `None` if it is missing, corrupt, or of another disk.
pub(crate) fn load<D: Disk>(disk: &mut D, incarnations: &[u128]) -> Option<Catalog> {
    let file = disk.open(CHECKPOINT).ok()??;
    let length = file.len().ok().filter(|length| *length <= HEAD_BYTES_MAX as u64)?;
    let bytes = file::read(&file, 0..length)?;
    let (mut rest, crc) = bytes.split_last_chunk()?;
    let is_own = crc32c::crc32c(rest) == u32::from_le_bytes(*crc)
        && rest.try_get_u128_le().is_ok_and(|incarnation| incarnations.contains(&incarnation));
    if is_own { Catalog::decode(&mut rest) } else { None }
}
