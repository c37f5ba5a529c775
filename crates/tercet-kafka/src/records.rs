//! Record batches of version 2.
//!
//! ```text
//! batch   = first offset i64, length of the rest i32, leader epoch i32, version i8, checksum of the rest u32,
//!           attributes i16, last offset delta i32, first time i64, greatest time i64, producer i64, epoch i16,
//!           sequence i32, count i32, { record }            the records may be compressed, as one piece
//! record  = length, attributes i8, time delta, offset delta, key, value, count, { name, value }
//! ```
//! The numbers in a record are zigzag varints. Bytes have such a length before them, which is -1 for null.

use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_streams::{Header, NewRecord, Sequence, StreamRecord};

use crate::code::{Code, Refusal};
use crate::decompress::{Failure, decompress};
use crate::wire::{length, signed};

const VERSION: u8 = 2;
/// The places of the fields in a batch.
const AFTER_LENGTH: usize = 12;
const VERSION_AT: usize = 16;
const AFTER_CHECKSUM: usize = 21;
const LAST_DELTA_AT: usize = 23;
const FIRST_TIME_AT: usize = 27;
const GREATEST_TIME_AT: usize = 35;
const COUNT_AT: usize = 57;
const RECORDS_AT: usize = BATCH_HEAD_BYTES;
/// The size of a batch without its records.
pub const BATCH_HEAD_BYTES: usize = 61;
/// No record takes fewer bytes in a batch without compression.
pub const RECORD_BYTES_MIN: usize = 7;
/// The bits of the attributes.
const CODEC: i16 = 0x07;
const APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL_OR_CONTROL: i16 = 0x30;
/// The memory of a header without its content, in bytes. It takes only two on the wire.
const HEADER_BYTES: usize = 8;
/// The most bytes of the lengths and numbers in a record. The limits count those of headers as content.
const FRAMING_BYTES: usize = 36;
/// A batch has one header for so many bytes of its limit. By default, that admits the megabyte that clients
/// send, even if names and values are empty.
const BYTES_PER_HEADER: usize = 16;
/// The most records of a batch. Each takes over 100 bytes when it is decoded. A megabyte holds 150,000.
const RECORDS_MAX: usize = 200_000;

/// The limits of one batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// The size of its records without compression and framing. It also limits the number of their headers.
    pub bytes_max: usize,
    /// The number of its records.
    pub records_max: usize,
}

impl BatchLimits {
    /// Returns the limits for a size. Kafka does not count records, so any number that fits into a client's
    /// megabyte is allowed.
    pub fn of_bytes(bytes_max: usize) -> Self {
        Self { bytes_max, records_max: (bytes_max / RECORD_BYTES_MIN).min(RECORDS_MAX) }
    }
}

/// A batch of a producer whose checksum is right, and whose records are not decoded yet.
#[derive(Debug)]
pub struct RawBatch {
    limits: BatchLimits,
    codec: i16,
    first_ms: i64,
    sequence: Option<Sequence>,
    count: usize,
    records: Bytes,
}

/// The decoded batch of a producer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// Its name, if the producer is idempotent.
    pub sequence: Option<Sequence>,
    /// At least one record.
    pub records: Vec<NewRecord>,
    /// The memory that it uses besides that of its request, in bytes.
    pub memory: usize,
    /// Whether a record had a time before 1970, which the log cannot store. It has none here.
    pub has_early_times: bool,
}

fn invalid(why: &str) -> Refusal {
    Code::InvalidRecord.because(why)
}

impl RawBatch {
    /// Checks the bytes that a request has for one partition.
    ///
    /// # Errors
    /// Returns a refusal unless they are one batch within the limits, outside of a transaction.
    pub fn new(bytes: &Bytes, limits: BatchLimits) -> Result<Self, Refusal> {
        if bytes.get(VERSION_AT).is_some_and(|version| *version != VERSION) {
            let why = "records need the format of Kafka 0.11 or later: do not fix the client's API version";
            return Err(Code::UnsupportedForMessageFormat.because(why));
        }
        let mut head = bytes.get(..RECORDS_AT).ok_or_else(|| invalid("the batch is cut short"))?;
        let (_offset, size, _leader_epoch) = (head.get_i64(), head.get_u32(), head.get_i32());
        if size as usize != bytes.len() - AFTER_LENGTH {
            return Err(invalid("a request has exactly one batch for each of its partitions"));
        }
        let (_version, checksum) = (head.get_u8(), head.get_u32());
        if checksum != crc32c::crc32c(&bytes[AFTER_CHECKSUM..]) {
            return Err(Code::CorruptMessage.because("the batch does not match its checksum"));
        }
        let (attributes, last_delta) = (head.get_i16(), head.get_i32());
        if attributes & TRANSACTIONAL_OR_CONTROL != 0 {
            return Err(Refusal::of_transactions());
        }
        let (first_ms, _greatest_ms) = (head.get_i64(), head.get_i64());
        let numbers =
            (head.get_i64().try_into(), head.get_i16().try_into(), head.get_i32().try_into());
        let sequence = match numbers {
            (Ok(producer), Ok(epoch), Ok(first)) => Some(Sequence { producer, epoch, first }),
            (Ok(_), ..) => {
                return Err(invalid("the batch has a producer, but no epoch or sequence"));
            }
            (Err(_), ..) => None,
        };
        let count = usize::try_from(head.get_i32()).ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| invalid("a batch has one record at least"))?;
        if usize::try_from(last_delta) != Ok(count - 1) {
            return Err(invalid("the last offset of the batch does not match its count"));
        }
        if count > limits.records_max {
            let why = format!(
                "{count} records in one batch; {} fit into its memory: send smaller batches",
                limits.records_max
            );
            return Err(Code::MessageTooLarge.because(why));
        }
        let (codec, records) = (attributes & CODEC, bytes.slice(RECORDS_AT..));
        Ok(Self { limits, codec, first_ms, sequence, count, records })
    }

    /// Returns whether the size of the records shows only when they are decoded.
    pub const fn is_compressed(&self) -> bool {
        self.codec != 0
    }

    /// Returns about the most that [`Batch::memory`] will be.
    pub const fn memory_max(&self) -> usize {
        let own_bytes = if self.is_compressed() { self.plain_bytes_max() } else { 0 };
        // Headers are copied. A `const fn` cannot call `max` and `min`.
        let plain = if own_bytes > self.records.len() { own_bytes } else { self.records.len() };
        let headers = if plain / 2 < self.headers_max() { plain / 2 } else { self.headers_max() };
        own_bytes + self.count * size_of::<NewRecord>() + plain + headers * HEADER_BYTES
    }

    const fn plain_bytes_max(&self) -> usize {
        self.limits.bytes_max + self.count * FRAMING_BYTES
    }

    const fn headers_max(&self) -> usize {
        self.limits.bytes_max / BYTES_PER_HEADER
    }

    /// Decodes the records.
    ///
    /// # Errors
    /// Returns a refusal if they exceed the limits, or do not match their lengths.
    pub fn decode(self) -> Result<Batch, Refusal> {
        let (bytes_max, headers_max) = (self.limits.bytes_max, self.headers_max());
        let too_large = || {
            Code::MessageTooLarge.because(format!(
                "without compression, the batch takes more than {bytes_max} bytes (limits.request)"
            ))
        };
        let (owner, own_bytes) = if self.is_compressed() {
            let plain =
                decompress(self.codec, &self.records, self.plain_bytes_max()).map_err(|why| {
                    match why {
                        Failure::UnknownCodec => Code::UnsupportedCompressionType
                            .because("use gzip, snappy, lz4 or zstd"),
                        Failure::Corrupt => invalid("the records cannot be decompressed"),
                        Failure::TooLarge => too_large(),
                    }
                })?;
            let own_bytes = plain.len();
            (plain.into_boxed_slice().into(), own_bytes)
        } else {
            (self.records, 0)
        };
        let mut parser = Parser {
            owner: &owner,
            first_ms: self.first_ms,
            headers_max,
            headers: 0,
            has_early_times: false,
        };
        let (mut rest, mut records) = (&owner[..], Vec::with_capacity(self.count.min(owner.len())));
        records.extend((0..self.count).map_while(|_| parser.record(&mut rest)));
        if parser.headers > headers_max {
            let why =
                format!("the batch has more than {headers_max} headers: send smaller batches");
            return Err(Code::MessageTooLarge.because(why));
        }
        if records.len() < self.count || !rest.is_empty() {
            return Err(invalid(
                "a record does not match its lengths, or a header's name is not UTF-8",
            ));
        }
        let headers: usize = records.iter().map(|record| record.headers.bytes()).sum();
        let memory = own_bytes + size_of_val(&records[..]) + headers;
        Ok(Batch {
            sequence: self.sequence,
            records,
            memory,
            has_early_times: parser.has_early_times,
        })
    }
}

/// Makes records that share the memory of `owner`.
struct Parser<'a> {
    owner: &'a Bytes,
    first_ms: i64,
    /// The number of headers that the records have claimed so far, and its limit.
    headers: usize,
    headers_max: usize,
    has_early_times: bool,
}

impl Parser<'_> {
    fn record(&mut self, all: &mut &[u8]) -> Option<NewRecord> {
        let rest = &mut get_bytes(all)??;
        let (_attributes, delta_ms) = (rest.try_get_u8().ok()?, get_varint(rest)?);
        let _offset_delta = get_varint(rest)?;
        let owner = self.owner;
        let bytes = |rest: &mut &[u8]| Some(get_bytes(rest)?.map(|bytes| owner.slice_ref(bytes)));
        let (key, value) = (bytes(rest)?, bytes(rest)?);
        let count = usize::try_from(get_varint(rest)?).ok().filter(|count| *count <= rest.len())?;
        self.headers += count;
        let count = (self.headers <= self.headers_max).then_some(count)?;
        let header = |_| {
            let name = std::str::from_utf8(get_bytes(rest)??).ok()?.to_owned();
            Some(Header { name, value: bytes(rest)? })
        };
        let headers = (0..count).map(header).collect::<Option<_>>()?;
        // Kafka has -1 for a record without a time. It gets the leader's.
        let time_ms = self.first_ms.checked_add(delta_ms)?;
        self.has_early_times |= time_ms < -1;
        let time_ms = time_ms.try_into().ok();
        rest.is_empty().then_some(NewRecord { value, key, headers, time_ms })
    }
}

fn get_varint(rest: &mut &[u8]) -> Option<i64> {
    let mut zigzag = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

/// The inner `None` stands for null.
fn get_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(size) = usize::try_from(get_varint(rest)?) else { return Some(None) };
    rest.split_off(..size).map(Some)
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut left = zigzag(value);
    while left >= 0x80 {
        out.push(left.to_le_bytes()[0] | 0x80);
        left >>= 7;
    }
    out.push(left.to_le_bytes()[0]);
}

const fn varint_bytes(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

fn length_of(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| length(bytes.len()).into())
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, length_of(bytes));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn put_record(out: &mut Vec<u8>, record: &StreamRecord, deltas: [i64; 2]) {
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    let count = length(record.headers.len()).into();
    let size = |bytes: Option<&[u8]>| varint_bytes(length_of(bytes)) + bytes.map_or(0, <[u8]>::len);
    let of_header =
        |header: &Header| size(Some(header.name.as_bytes())) + size(header.value.as_deref());
    let numbers = varint_bytes(deltas[0]) + varint_bytes(deltas[1]) + varint_bytes(count);
    let headers: usize = record.headers.iter().map(of_header).sum();
    put_varint(out, length(1 + numbers + size(key) + size(value) + headers).into());
    out.push(0);
    deltas.into_iter().for_each(|delta| put_varint(out, delta));
    put_bytes(out, key);
    put_bytes(out, value);
    put_varint(out, count);
    for Header { name, value } in &record.headers {
        put_bytes(out, Some(name.as_bytes()));
        put_bytes(out, value.as_deref());
    }
}

/// Appends consecutive records to `out` as one batch without compression. An empty list appends nothing.
pub fn encode_batch(out: &mut Vec<u8>, records: &[StreamRecord]) {
    put_batch(out, records, 0);
}

/// Does the same for a topic with `LogAppendTime`. Clients give all records of such a batch one time, so a new
/// batch begins where the time changes.
pub fn encode_with_append_time(out: &mut Vec<u8>, records: &[StreamRecord]) {
    for run in records.chunk_by(|a, b| a.time_ms == b.time_ms) {
        put_batch(out, run, APPEND_TIME);
    }
}

fn put_batch(out: &mut Vec<u8>, records: &[StreamRecord], attributes: i16) {
    let Some(first) = records.first() else { return };
    let (start, first_ms) = (out.len(), signed(first.time_ms));
    let (greatest_ms, bytes) = records
        .iter()
        .fold((0, 0), |(ms, bytes), record| (record.time_ms.max(ms), bytes + record.bytes() + 16));
    out.reserve(RECORDS_AT + bytes);
    out.put_i64(signed(first.seq - 1));
    out.put_i32(0);
    out.put_i32(-1);
    out.put_u8(VERSION);
    out.put_u32(0);
    out.put_i16(attributes);
    out.put_i32(length(records.len() - 1));
    out.put_i64(first_ms);
    out.put_i64(signed(greatest_ms));
    // No producer, epoch or sequence.
    out.put_bytes(0xff, 8 + 2 + 4);
    out.put_i32(length(records.len()));
    for (offset_delta, record) in (0..).zip(records) {
        put_record(out, record, [signed(record.time_ms) - first_ms, offset_delta]);
    }
    seal(&mut out[start..]);
}

/// Removes records from the end of batches that this module has encoded, until they take at most `bytes_max`.
/// With `keeps_first`, one record stays whatever its size. Returns the number of records that are left.
pub fn cut_batches(batches: &mut Vec<u8>, bytes_max: usize, keeps_first: bool) -> usize {
    let (mut start, mut count) = (0, 0);
    while start < batches.len() {
        let size = AFTER_LENGTH + (&batches[start + AFTER_LENGTH - 4..]).get_u32() as usize;
        let batch = &mut batches[start..start + size];
        if start + size > bytes_max {
            let (size, kept) =
                cut_batch(batch, bytes_max.saturating_sub(start), keeps_first && start == 0);
            batches.truncate(start + size);
            return count + kept;
        }
        (start, count) = (start + size, count + (&batch[COUNT_AT..]).get_u32() as usize);
    }
    count
}

/// Makes a batch of the first records of this one. Returns its size and their number, or 0 for both.
fn cut_batch(batch: &mut [u8], bytes_max: usize, keeps_first: bool) -> (usize, usize) {
    let (mut rest, mut size, mut count, mut greatest_delta) = (&batch[RECORDS_AT..], 0, 0, 0);
    while let Some(Some(record)) = get_bytes(&mut rest)
        && (batch.len() - rest.len() <= bytes_max || keeps_first && count == 0)
    {
        let delta = get_varint(&mut &record[1..]).expect("a time follows the attributes");
        (size, count, greatest_delta) =
            (batch.len() - rest.len(), count + 1, greatest_delta.max(delta));
    }
    if count > 0 {
        let greatest_ms = (&batch[FIRST_TIME_AT..]).get_i64() + greatest_delta;
        (&mut batch[LAST_DELTA_AT..]).put_i32(length(count - 1));
        (&mut batch[GREATEST_TIME_AT..]).put_i64(greatest_ms);
        (&mut batch[COUNT_AT..]).put_i32(length(count));
        seal(&mut batch[..size]);
    }
    (size, count)
}

/// Sets the length and the checksum.
fn seal(batch: &mut [u8]) {
    let (size, checksum) =
        (length(batch.len() - AFTER_LENGTH), crc32c::crc32c(&batch[AFTER_CHECKSUM..]));
    batch[AFTER_LENGTH - 4..AFTER_LENGTH].copy_from_slice(&size.to_be_bytes());
    batch[AFTER_CHECKSUM - 4..AFTER_CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
}
