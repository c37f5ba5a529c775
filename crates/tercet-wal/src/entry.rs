//! The encoding of an entry. The leader encodes an entry once; its bytes are the same on the wire
//! and on every disk.
//!
//! ```text
//!  0        4            8       16       24          32             36     37      38       40        48
//!  ├────────┼────────────┼───────┼────────┼───────────┼──────────────┼──────┼───────┼────────┼─────────┼──────┐
//!  │ crc32c │ body bytes │ term  │ index  │ first seq │ record count │ kind │ flags │ log id │ time ms │ body │
//!  │ u32    │ u32        │ u64   │ u64    │ u64       │ u32          │ u8   │ u8    │ u16    │ u64     │      │
//!  └────────┴────────────┴───────┴────────┴───────────┴──────────────┴──────┴───────┴────────┴─────────┴──────┘
//! ```
//! All numbers are little-endian. The checksum covers everything after itself, including the body.
//! Every read verifies it.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The length of an entry's header, in bytes.
pub const ENTRY_HEADER_BYTES: usize = 48;
/// The maximum length of an entry's body, in bytes.
pub const ENTRY_BODY_BYTES_MAX: usize = 64 << 20;

/// The header of an entry, which precedes its body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryHeader {
    /// The term of the leader that created the entry.
    pub term: u64,
    /// The position of the entry in the log, from 1.
    pub index: u64,
    /// The sequence number of the first record. If the entry has no records, this is the sequence
    /// number that the next record gets.
    pub first_seq: u64,
    /// The number of records in the entry.
    pub record_count: u32,
    /// The kind of the entry. The log stores it, and knows only which kinds are [marks](Self::is_mark).
    pub kind: u8,
    /// Flags that the log stores and does not interpret.
    pub flags: u8,
    /// The log that the entry belongs to.
    pub log_id: u16,
    /// The log's own time when the entry was appended, in milliseconds. It never decreases along
    /// the log.
    pub time_ms: u64,
    /// The length of the body, in bytes.
    pub body_bytes: u32,
    /// The CRC-32C of everything after this field, including the body.
    pub crc: u32,
}

/// The reason why bytes cannot be decoded as an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EntryError {
    /// There are fewer bytes than a header has, or fewer than the header announces.
    #[error("an entry is cut short")]
    Short,
    /// The header announces a body longer than [`ENTRY_BODY_BYTES_MAX`].
    #[error("an entry of {0} bytes is longer than allowed")]
    TooLong(usize),
    /// The checksum does not match, or more bytes follow where one entry was expected.
    #[error("an entry's checksum does not fit")]
    Checksum,
}

/// An entry whose checksum is correct.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The decoded header.
    pub header: EntryHeader,
    /// The encoded entry, header and body, as on disk and on the wire.
    pub frame: Bytes,
}

/// The kind of the entries that clients cause. Some of them have no records.
pub const KIND_RECORDS: u8 = 2;
/// The kind of the entries that clients cause in a log with streams.
pub const KIND_APPEND: u8 = 8;
/// The kind of the entries with copies of old records.
pub const KIND_RELOCATE: u8 = 9;

impl EntryHeader {
    /// Returns whether this entry is a *mark*: one without records, whose index and kind an opening
    /// of the log reports. The summary of a segment has room for few marks, so the kinds that
    /// clients can cause at will are left out.
    pub const fn is_mark(&self) -> bool {
        self.record_count == 0 && !matches!(self.kind, KIND_RECORDS | KIND_APPEND | KIND_RELOCATE)
    }

    /// Decodes the header at the beginning of these bytes and does not verify the checksum.
    pub(crate) fn peek(mut bytes: &[u8]) -> Result<Self, EntryError> {
        if bytes.len() < ENTRY_HEADER_BYTES {
            return Err(EntryError::Short);
        }
        let crc = bytes.get_u32_le();
        let body_bytes = bytes.get_u32_le();
        if body_bytes as usize > ENTRY_BODY_BYTES_MAX {
            return Err(EntryError::TooLong(body_bytes as usize));
        }
        Ok(Self {
            crc,
            body_bytes,
            term: bytes.get_u64_le(),
            index: bytes.get_u64_le(),
            first_seq: bytes.get_u64_le(),
            record_count: bytes.get_u32_le(),
            kind: bytes.get_u8(),
            flags: bytes.get_u8(),
            log_id: bytes.get_u16_le(),
            time_ms: bytes.get_u64_le(),
        })
    }

    /// Encodes it before the body in `frame`. Returns it with the length and the checksum of that.
    fn write_into(&self, frame: &mut [u8]) -> Self {
        let length = frame.len() - ENTRY_HEADER_BYTES;
        assert!(length <= ENTRY_BODY_BYTES_MAX, "an entry's body of {length} bytes is too long");
        let body_bytes = u32::try_from(length).expect("checked above");
        let mut fields = &mut frame[4..ENTRY_HEADER_BYTES];
        fields.put_u32_le(body_bytes);
        fields.put_u64_le(self.term);
        fields.put_u64_le(self.index);
        fields.put_u64_le(self.first_seq);
        fields.put_u32_le(self.record_count);
        fields.put_u8(self.kind);
        fields.put_u8(self.flags);
        fields.put_u16_le(self.log_id);
        fields.put_u64_le(self.time_ms);
        let crc = crc32c::crc32c(&frame[4..]);
        frame[..4].copy_from_slice(&crc.to_le_bytes());
        Self { body_bytes, crc, ..*self }
    }

    /// Returns the sequence number after the last record, at which the next entry begins.
    pub const fn next_seq(&self) -> u64 {
        // Only forged bytes can overflow here: no leader gets near the largest number.
        self.first_seq.saturating_add(self.record_count as u64)
    }

    /// Returns the length of header and body together, in bytes.
    pub const fn frame_bytes(&self) -> usize {
        ENTRY_HEADER_BYTES + self.body_bytes as usize
    }
}

impl Entry {
    /// Creates an entry. `body_bytes` and `crc` of the given header are ignored and computed.
    ///
    /// # Panics
    /// Panics if the body is longer than [`ENTRY_BODY_BYTES_MAX`].
    pub fn new(header: &EntryHeader, body: &[&[u8]]) -> Self {
        Self::new_in(&mut BytesMut::new(), header, body.iter().copied())
    }

    /// Creates an entry as [`Self::new`] does, in a buffer that several entries share. This saves
    /// an allocation for each entry.
    ///
    /// # Panics
    /// Panics if the body is longer than [`ENTRY_BODY_BYTES_MAX`], or if `arena` is not empty.
    pub fn new_in<'a>(
        arena: &mut BytesMut,
        header: &EntryHeader,
        body: impl IntoIterator<Item = &'a [u8]>,
    ) -> Self {
        assert!(arena.is_empty(), "what was made was taken");
        arena.put_bytes(0, ENTRY_HEADER_BYTES);
        for piece in body {
            arena.put_slice(piece);
        }
        let header = header.write_into(arena);
        Self { header, frame: arena.split().freeze() }
    }

    /// Creates an entry as [`Self::new`] does, without a copy. `frame` has [`ENTRY_HEADER_BYTES`] of
    /// room, and then the body.
    ///
    /// # Panics
    /// Panics if the body is longer than [`ENTRY_BODY_BYTES_MAX`].
    pub fn new_in_place(header: &EntryHeader, mut frame: Vec<u8>) -> Self {
        Self { header: header.write_into(&mut frame), frame: frame.into() }
    }

    /// Returns the body.
    pub fn body(&self) -> &[u8] {
        &self.frame[ENTRY_HEADER_BYTES..]
    }

    /// Decodes and verifies the one entry in these bytes.
    ///
    /// # Errors
    /// Fails if the bytes are not exactly one entry.
    pub fn parse(mut frame: Bytes) -> Result<Self, EntryError> {
        let entry = Self::split_first(&mut frame)?;
        if frame.is_empty() { Ok(entry) } else { Err(EntryError::Checksum) }
    }

    /// Removes the first entry from the front of `frames` and returns it, verified.
    ///
    /// # Errors
    /// Fails if the bytes do not begin with an entry. `frames` is then unchanged.
    pub fn split_first(frames: &mut Bytes) -> Result<Self, EntryError> {
        let header = EntryHeader::peek(frames)?;
        let total = header.frame_bytes();
        if frames.len() < total {
            return Err(EntryError::Short);
        }
        if crc32c::crc32c(&frames[4..total]) != header.crc {
            return Err(EntryError::Checksum);
        }
        Ok(Self { header, frame: frames.split_to(total) })
    }
}
