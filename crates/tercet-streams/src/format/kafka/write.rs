//! Encodes records as a record batch of Kafka. Their sequence numbers rise, and may have holes.
//!
//! `begin` leaves room for the head of the batch, `push` appends a record, and `end` fills the head
//! in. A record stores its offset and its time as differences from the first ones of the batch.

use super::{BatchHead, HEAD_BYTES, length};

/// A batch that is being appended to a buffer. Each call gets that buffer.
#[derive(Debug)]
pub struct BatchWriter {
    /// The place of the batch in the buffer.
    start: usize,
    first_seq: u64,
    /// The time of the first record.
    first_ms: i64,
    /// The greatest time of a record.
    greatest_ms: u64,
    count: i32,
}

impl BatchWriter {
    /// The most sequence numbers that one batch covers.
    pub const SEQS_MAX: u64 = i32::MAX as u64;

    /// Begins a batch that covers the numbers from `first_seq` on.
    pub fn begin(out: &mut Vec<u8>, first_seq: u64) -> Self {
        let start = out.len();
        out.resize(start + HEAD_BYTES, 0);
        Self { start, first_seq, first_ms: 0, greatest_ms: 0, count: 0 }
    }

    /// Adds a record with its sequence number, time, key and value.
    pub fn push<'a>(
        &mut self,
        out: &mut Vec<u8>,
        (seq, time_ms): (u64, i64),
        [key, value]: [Option<&[u8]>; 2],
        headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + Clone,
    ) {
        if self.count == 0 {
            self.first_ms = time_ms;
        }
        self.greatest_ms = self.greatest_ms.max(time_ms.cast_unsigned());
        self.count += 1;
        let delta_ms = time_ms.wrapping_sub(self.first_ms);
        let offset_delta = i64::from(self.delta_of(seq));
        let mut header_count = 0;
        let mut header_bytes = 0;
        for (name, value) in headers.clone() {
            header_count += 1;
            header_bytes += size_of(Some(name.as_bytes())) + size_of(value);
        }
        let numbers =
            varint_bytes(delta_ms) + varint_bytes(offset_delta) + varint_bytes(header_count);
        put_varint(out, length(1 + numbers + size_of(key) + size_of(value) + header_bytes).into());
        // The attributes of a record, which Kafka does not use.
        out.push(0);
        put_varint(out, delta_ms);
        put_varint(out, offset_delta);
        put_bytes(out, key);
        put_bytes(out, value);
        put_varint(out, header_count);
        for (name, value) in headers {
            put_bytes(out, Some(name.as_bytes()));
            put_bytes(out, value);
        }
    }

    fn delta_of(&self, seq: u64) -> i32 {
        i32::try_from(seq - self.first_seq).expect("a batch covers at most SEQS_MAX numbers")
    }

    /// Ends the batch, which covers the numbers before `next_seq`, and compresses it as its attributes say.
    /// Returns the length of its records without compression.
    pub fn end(self, out: &mut Vec<u8>, next_seq: u64, attributes: i16) -> usize {
        let records_at = self.start + HEAD_BYTES;
        let plain_bytes = out.len() - records_at;
        #[cfg(not(target_family = "wasm"))]
        if let codec @ 1.. = attributes & super::CODEC {
            let plain = out.split_off(records_at);
            super::compression::compress(codec, &plain, out).expect("the codec is known");
        }
        let head = BatchHead {
            first_offset: self.first_seq.cast_signed() - 1,
            bytes: out.len() - self.start,
            attributes,
            last_delta: self.delta_of(next_seq - 1),
            first_ms: self.first_ms,
            greatest_ms: self.greatest_ms.cast_signed(),
            // It has no producer.
            producer: (-1, -1, -1),
            count: self.count,
        };
        head.seal(&mut out[self.start..]);
        plain_bytes
    }
}

/// Maps 0, -1, 1, -2, … to 0, 1, 2, 3, …, so that a small negative number has a short varint.
const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

#[inline]
pub(super) fn put_varint(out: &mut Vec<u8>, value: i64) {
    crate::format::put_varint(out, zigzag(value));
}

pub(super) const fn varint_bytes(value: i64) -> usize {
    crate::format::varint_bytes(zigzag(value))
}

#[inline]
fn length_of(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| length(bytes.len()).into())
}

/// Returns the size of bytes with their length.
#[inline]
fn size_of(bytes: Option<&[u8]>) -> usize {
    varint_bytes(length_of(bytes)) + bytes.map_or(0, <[u8]>::len)
}

#[inline]
fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, length_of(bytes));
    out.extend_from_slice(bytes.unwrap_or_default());
}
