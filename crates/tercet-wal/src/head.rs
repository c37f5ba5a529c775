//! The head of a log: what is known of the entries that were trimmed. It is a small file of its
//! own, which is replaced as a whole. docs/internals/wal-format.md specifies it.

use std::io;

use bytes::{Buf, BufMut, Bytes};

use crate::disk::{Disk, DiskFile, is_unreadable};
use crate::entry_range::read_full;
use crate::format::SegmentHeader;
use crate::wal::{FOLDER, WalError, io_error};

pub(crate) const FILE: &str = "wal/head";
const NEW_FILE: &str = "wal/head.new";
const MAGIC: &[u8; 8] = b"TCTHEAD\n";
/// The length of the header of a segment, without the zeros that follow it.
const SEGMENT_BYTES: usize = 64;
/// The length before the content: the magic, the checksum, the index, the term and that header.
const FIXED_BYTES: usize = 8 + 4 + 8 + 8 + SEGMENT_BYTES;

/// The last entry that was trimmed from a log, and what the caller must know of the trimmed
/// entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The index of the last trimmed entry. The log begins after it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The caller's own data.
    pub content: Bytes,
}

impl Head {
    /// Encodes the head with the header of the first segment that the log still needs.
    fn encode(&self, first: &SegmentHeader) -> Vec<u8> {
        let mut out = Vec::with_capacity(FIXED_BYTES + self.content.len());
        out.put_slice(MAGIC);
        out.put_u32_le(0);
        out.put_u64_le(self.index);
        out.put_u64_le(self.term);
        out.put_slice(&first.encode());
        out.put_slice(&self.content);
        let crc = crc32c::crc32c(&out[12..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: Bytes) -> Option<(Self, SegmentHeader)> {
        let mut rest = bytes;
        if rest.len() < FIXED_BYTES || rest.split_to(MAGIC.len())[..] != MAGIC[..] {
            return None;
        }
        if rest.get_u32_le() != crc32c::crc32c(&rest) {
            return None;
        }
        let index = rest.get_u64_le();
        let term = rest.get_u64_le();
        let first = SegmentHeader::decode(&rest.split_to(SEGMENT_BYTES)).ok()?;
        // No log gets near the largest index, and its first segment cannot begin after its first
        // entry.
        let is_possible = index > 0 && index < u64::MAX / 2 && first.last_index <= index;
        is_possible.then_some((Self { index, term, content: rest }, first))
    }

    /// Reads the head of a log and the header of its first segment. Returns `None` if the log was
    /// never trimmed.
    pub(crate) fn load<D: Disk>(disk: &mut D) -> Result<Option<(Self, SegmentHeader)>, WalError> {
        let Some(file) = disk.open(FILE).map_err(io_error("open", FILE))? else { return Ok(None) };
        let length = file.len().map_err(io_error("look at", FILE))?;
        let mut bytes = vec![0; usize::try_from(length).expect("a head fits into memory")];
        let is_whole = match read_full(&file, &mut bytes, 0) {
            Err(error) if is_unreadable(&error) => false,
            read => read.map_err(io_error("read", FILE))?,
        };
        let head = Self::decode(bytes.into()).filter(|_| is_whole);
        head.map(Some).ok_or_else(|| WalError::Corrupt {
            segment: FILE.to_owned(),
            offset: 0,
            what: "the head of the log is damaged".to_owned(),
        })
    }

    /// Replaces the head of a log durably.
    pub(crate) fn store<D: Disk>(&self, disk: &mut D, first: &SegmentHeader) -> io::Result<()> {
        if disk.open(NEW_FILE)?.is_some() {
            disk.remove(NEW_FILE)?;
        }
        let file = disk.create(NEW_FILE)?;
        file.write_at(&self.encode(first), 0)?;
        file.sync()?;
        disk.rename(NEW_FILE, FILE)?;
        disk.sync_dir(FOLDER)
    }
}
