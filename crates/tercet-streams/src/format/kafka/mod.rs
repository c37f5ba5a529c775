//! Kafka's record batch of version 2: the second encoding of the records in a batch.
//!
//! ```text
//! batch   = first offset i64, length of the rest i32, leader epoch i32, version i8, checksum of the rest u32,
//!           attributes i16, last offset delta i32, first time i64, greatest time i64, producer i64, epoch i16,
//!           sequence i32, count i32, { record }            the records may be compressed, as one piece
//! record  = length, attributes i8, time delta, offset delta, key, value, count, { name, value }
//! ```
//! The numbers in a record are zigzag varints. Bytes have such a length before them, which is -1 for null.
//!
//! Such a batch *covers* a range of offsets, and may hold only some of them. So it serves for what a producer
//! has sent (`sent.rs`), for what an import has fetched (`imported.rs`), and for the records that survive a compaction.

#[cfg(not(target_family = "wasm"))]
mod compression;
mod imported;
mod join;
#[cfg(not(target_family = "wasm"))]
mod lz4;
mod reshape;
mod sent;
mod write;

use bytes::{Buf as _, BufMut as _, Bytes};

pub(crate) use self::imported::IMPORTED_SEQS_MAX;
pub use self::imported::{IMPORTED_OFFSET_MAX, ImportError, ImportLimits, ImportedBatch};
pub use self::join::join_batches;
pub use self::reshape::Reshaping;
pub use self::sent::{BatchError, RecordBatch};
pub use self::write::BatchWriter;
use crate::Header;

/// The size of a batch without its records.
pub const HEAD_BYTES: usize = 61;
/// No record takes fewer bytes in a batch without compression.
pub const RECORD_BYTES_MIN: usize = 7;
/// The only version of the format that is understood, and its place.
pub const VERSION: u8 = 2;
/// See [`VERSION`].
pub const VERSION_AT: usize = 16;
/// The attribute by which all records have the batch's greatest time.
pub const APPEND_TIME: i16 = 0x08;
/// The attributes of a batch that belongs to a transaction, and of one that has a marker in the place of records.
pub const TRANSACTIONAL: i16 = 0x10;
/// See [`TRANSACTIONAL`].
pub const CONTROL: i16 = 0x20;
/// The attributes that name the compression, and their value for gzip.
pub(crate) const CODEC: i16 = 0x07;
const GZIP: i16 = 1;
/// The first bytes that the length and the checksum cover.
const AFTER_LENGTH: usize = 12;
const AFTER_CHECKSUM: usize = 21;
/// Most records take less than so many times their compressed size.
const RATIO_LIKELY: usize = 12;
/// About the most that a codec adds to a small batch. It adds less than an eighth to a large one.
const FRAME_BYTES: usize = 64;

/// The fields of a batch before its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHead {
    /// The first offset that the batch covers. It is a sequence number less one.
    pub first_offset: i64,
    /// The length of the whole batch.
    pub bytes: usize,
    /// The compression, and flags.
    pub attributes: i16,
    /// The last offset that it covers, less the first.
    pub last_delta: i32,
    /// The time from which those of the records are counted.
    pub first_ms: i64,
    /// The greatest time of a record.
    pub greatest_ms: i64,
    /// The id of the producer, its epoch, and its number for the first record; each -1 if there is none.
    pub producer: (i64, i16, i32),
    /// The number of records.
    pub count: i32,
}

impl BatchHead {
    /// Reads the beginning of a batch, if that is complete and of this version.
    #[inline]
    pub fn of(batch: &[u8]) -> Option<Self> {
        let mut rest = batch.get(..HEAD_BYTES).filter(|head| head[VERSION_AT] == VERSION)?;
        let first_offset = rest.get_i64();
        let length = rest.get_u32() as usize;
        rest.advance(AFTER_CHECKSUM - AFTER_LENGTH);
        Some(Self {
            first_offset,
            bytes: length.checked_add(AFTER_LENGTH)?,
            attributes: rest.get_i16(),
            last_delta: rest.get_i32(),
            first_ms: rest.get_i64(),
            greatest_ms: rest.get_i64(),
            producer: (rest.get_i64(), rest.get_i16(), rest.get_i32()),
            count: rest.get_i32(),
        })
    }

    /// Returns whether the records are compressed.
    pub const fn is_compressed(&self) -> bool {
        self.attributes & CODEC != 0
    }

    /// Returns the first sequence number that the batch covers.
    pub const fn first_seq(&self) -> u64 {
        self.first_offset.wrapping_add(1).cast_unsigned()
    }

    /// Returns the sequence number after those that the batch covers.
    pub const fn next_seq(&self) -> u64 {
        self.first_offset.wrapping_add(self.last_delta as i64 + 2).cast_unsigned()
    }

    /// Writes these fields over the beginning of a batch, with its true length and checksum.
    pub fn seal(&self, batch: &mut [u8]) {
        let mut out = &mut batch[AFTER_CHECKSUM..];
        out.put_i16(self.attributes);
        out.put_i32(self.last_delta);
        out.put_i64(self.first_ms);
        out.put_i64(self.greatest_ms);
        out.put_i64(self.producer.0);
        out.put_i16(self.producer.1);
        out.put_i32(self.producer.2);
        out.put_i32(self.count);
        let checksum = crc32c::crc32c(&batch[AFTER_CHECKSUM..]);
        (&mut batch[VERSION_AT + 1..]).put_u32(checksum);
        self.place(batch);
    }

    /// Writes the fields that the checksum does not cover. There are no leader epochs.
    fn place(&self, mut batch: &mut [u8]) {
        let length = length(batch.len() - AFTER_LENGTH);
        batch.put_i64(self.first_offset);
        batch.put_i32(length);
        batch.put_i32(-1);
        batch.put_u8(VERSION);
    }

    /// Returns the time of a record. It wraps, so that every time of a stream can be written.
    pub const fn time_of(&self, record: &BorrowedRecord<'_>) -> i64 {
        if self.attributes & APPEND_TIME == 0 {
            self.first_ms.wrapping_add(record.delta_ms)
        } else {
            self.greatest_ms
        }
    }

    /// Returns the records of a batch without their compression, unless they take more than `bytes_max`.
    /// `bytes_likely` is allocated at once. The second result says whether all consumers can decompress them.
    pub(crate) fn records(
        &self,
        batch: &Bytes,
        bytes_likely: usize,
        bytes_max: usize,
    ) -> Result<(Bytes, bool), BatchError> {
        match self.attributes & CODEC {
            0 => Ok((batch.slice(HEAD_BYTES..), true)),
            #[cfg(not(target_family = "wasm"))]
            codec => {
                let mut out = Vec::with_capacity(bytes_likely.min(bytes_max));
                compression::decompress(codec, &batch[HEAD_BYTES..], &mut out, bytes_max)
                    .map(|is_portable| (out.into(), is_portable))
            }
            #[cfg(target_family = "wasm")]
            _ => {
                _ = (bytes_likely, bytes_max);
                Err(BatchError::UnknownCodec)
            }
        }
    }

    /// Does the same for a batch from outside. The second result says whether it may be stored as it is.
    fn unpack(&self, batch: &Bytes, bytes_max: usize) -> Result<(Bytes, bool), BatchError> {
        let (plain, is_portable) = self.records(batch, RATIO_LIKELY * batch.len(), bytes_max)?;
        let sent_bytes = batch.len() - HEAD_BYTES;
        if is_padded(sent_bytes, plain.len()) {
            return Err(BatchError::Padded);
        }
        // A batch that its compression has made much longer is not stored as it is, because each
        // read would pay for its empty blocks again.
        let is_dense = sent_bytes <= plain.len() + plain.len() / 8 + FRAME_BYTES;
        Ok((plain, is_portable && is_dense))
    }

    /// Returns the records of a batch in the log, which take `plain_bytes` without their compression.
    pub(crate) fn stored_records(&self, batch: &Bytes, plain_bytes: usize) -> Option<Bytes> {
        let records = self.records(batch, plain_bytes, plain_bytes);
        #[cfg(not(target_family = "wasm"))]
        if records.is_err() {
            let codec = self.attributes & CODEC;
            let input = &batch[HEAD_BYTES..];
            return compression::decompress_leniently(codec, input, plain_bytes).map(Bytes::from);
        }
        records.ok().map(|(plain, _)| plain)
    }
}

/// Returns whether compressed input is too long for what it yields. An encoder that flushes after each byte, or
/// even begins a new frame, stays below that.
pub const fn is_padded(compressed_bytes: usize, plain_bytes: usize) -> bool {
    compressed_bytes.saturating_sub(64 << 10) > plain_bytes.saturating_mul(32)
}

/// Returns whether a batch with a complete head matches its checksum.
pub fn has_checksum(batch: &[u8]) -> bool {
    (&batch[VERSION_AT + 1..]).get_u32() == crc32c::crc32c(&batch[AFTER_CHECKSUM..])
}

/// A record of a batch, whose parts are borrowed.
#[derive(Clone, Copy, Debug)]
pub struct BorrowedRecord<'a> {
    delta_ms: i64,
    /// Its offset, less the first one of its batch.
    pub offset_delta: i32,
    /// Its key.
    pub key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    header_count: usize,
    /// The encoded headers, which are not checked yet.
    pub(super) headers: &'a [u8],
    /// The encoded key, value and headers.
    content: &'a [u8],
}

impl<'a> BorrowedRecord<'a> {
    /// Takes a record from the beginning of `all`.
    #[inline]
    pub fn decode(all: &mut &'a [u8]) -> Option<Self> {
        let rest = &mut get_bytes(all)??;
        let _attributes = rest.split_off_first()?;
        let delta_ms = get_varlong(rest)?;
        let offset_delta = get_varint(rest)?;
        let content = *rest;
        let key = get_bytes(rest)?;
        let value = get_bytes(rest)?;
        let header_count = usize::try_from(get_varint(rest)?).ok()?;
        Some(Self { delta_ms, offset_delta, key, value, header_count, headers: rest, content })
    }

    /// Checks its headers, and returns its size as [`NewRecord::bytes`](crate::NewRecord::bytes) counts it.
    #[inline]
    fn content_bytes(&self) -> Option<usize> {
        let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let mut bytes = size(self.key) + size(self.value);
        let mut headers = self.headers;
        for _ in 0..self.header_count {
            let (name, value) = get_header(&mut headers)?;
            bytes += Header::FRAMING_BYTES + name.len() + size(value);
        }
        headers.is_empty().then_some(bytes)
    }

    /// Returns whether its headers match their count and lengths. Kafka does not check their names.
    #[inline]
    fn has_whole_headers(&self) -> bool {
        let mut rest = self.headers;
        (0..self.header_count).all(|_| get_raw_header(&mut rest).is_some()) && rest.is_empty()
    }
}

/// Takes the name and the value of a header from the beginning of `rest`.
pub(super) fn get_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<&'a [u8]>)> {
    let (name, value) = get_raw_header(rest)?;
    Some((std::str::from_utf8(name).ok()?, value))
}

#[inline]
fn get_raw_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], Option<&'a [u8]>)> {
    Some((get_bytes(rest)??, get_bytes(rest)?))
}

/// Takes a varint of up to so many bits, in which 0, 1, 2, 3, … stand for 0, -1, 1, -2, …
#[inline]
fn get_zigzag(rest: &mut &[u8], bits: u32) -> Option<i64> {
    let mut zigzag = 0_u64;
    let mut shift = 0;
    while shift < bits {
        let byte = *rest.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
        shift += 7;
    }
    None
}

#[inline]
fn get_varlong(rest: &mut &[u8]) -> Option<i64> {
    get_zigzag(rest, 64)
}

/// Consumers fail at a longer number, and they get these bytes as they are.
#[inline]
fn get_varint(rest: &mut &[u8]) -> Option<i32> {
    get_zigzag(rest, 32)?.try_into().ok()
}

/// The inner `None` stands for null.
#[inline]
fn get_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match get_varint(rest)? {
        -1 => Some(None),
        size => rest.split_off(..usize::try_from(size).ok()?).map(Some),
    }
}

fn length(bytes: usize) -> i32 {
    i32::try_from(bytes).expect("a batch is far below 2 GiB")
}
