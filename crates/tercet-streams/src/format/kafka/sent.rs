//! A record batch as a Kafka producer has sent it. Consumers get its bytes as they are, so
//! [`RecordBatch::check`] first decodes each record, and notes what the leader must know of them:
//! their sizes, times and keys. *Plain* means here: without compression.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    APPEND_TIME, BatchHead, BatchWriter, BorrowedRecord, CODEC, GZIP, HEAD_BYTES, TRANSACTIONAL,
};
use crate::format::checksum::Checksum;
use crate::format::records::HeaderBytes;
use crate::{NewRecord, ProducerEpoch};

/// The most records that a refusal names.
const KEYLESS_MAX: usize = 1_000;

/// The reason why the records of a batch cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    /// The attributes name no compression that Kafka has.
    #[error("use gzip, snappy, lz4 or zstd")]
    UnknownCodec,
    /// The compressed bytes are corrupt.
    #[error("the records cannot be decompressed")]
    Corrupt,
    /// The compressed bytes are [far longer](super::is_padded) than the records.
    #[error(
        "the compressed records are over 32 times as long as their content: leave out the empty blocks or frames"
    )]
    Padded,
    /// They exceed the limit when they are decompressed.
    #[error("the records are too large")]
    TooLarge,
    /// The batch has another length or count than it states, or a record has other lengths.
    #[error("the records do not match their count and lengths, or a header's name is not UTF-8")]
    Malformed,
}

/// A record batch of Kafka's protocol whose records are all well-formed, and numbered from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordBatch {
    bytes: Bytes,
    head: BatchHead,
    /// The length of the records without compression.
    pub plain_bytes: usize,
    /// Their size, as [`NewRecord::bytes`] counts it.
    pub content_bytes: usize,
    /// That of the largest one.
    pub largest_bytes: usize,
    /// The number of their headers.
    pub header_count: usize,
    /// The earliest and the latest of their times. Kafka has -1 for a record without a time.
    pub times_ms: (i64, i64),
    /// The checksum of their keys, values and headers. A retry has the same one, even with other times.
    pub(crate) checksum: u32,
    /// Whether the batch was decompressed or renumbered, and so has memory of its own.
    pub is_rewritten: bool,
    /// Whether each has a key.
    pub has_keys: bool,
    /// If only some have none: the positions of the first of these, for a refusal.
    pub keyless: Vec<i32>,
    /// The transactional id and the instance that have sent it in a transaction. The caller sets this.
    pub transaction: Option<(Arc<str>, ProducerEpoch)>,
    /// Whether it opens that transaction and adds its stream, as far as necessary.
    pub opens_transaction: bool,
    /// If set, its topic must have this id.
    pub topic_id: Option<u64>,
}

impl RecordBatch {
    /// Checks the records of a batch, which may take `plain_bytes_max` without compression. The result is
    /// compressed only if it `may_stay_compressed`, all consumers can decompress it, and it [has times](Self::has_times).
    /// Without times it is stored as a list, and the leader's thread must not decompress it for that.
    /// Records with wrong offsets are numbered in their order, and lose their compression, too.
    ///
    /// # Errors
    /// Returns what is wrong with the records. The checksum is the caller's concern.
    pub fn check(
        bytes: Bytes,
        plain_bytes_max: usize,
        may_stay_compressed: bool,
    ) -> Result<Self, BatchError> {
        let is_whole = |head: &BatchHead| head.bytes == bytes.len() && head.count > 0;
        let head = BatchHead::of(&bytes).filter(is_whole).ok_or(BatchError::Malformed)?;
        if head.last_delta != head.count - 1 {
            return Err(BatchError::Malformed);
        }
        let (plain, is_storable) = head.unpack(&bytes, plain_bytes_max)?;
        let mut batch = Self {
            bytes,
            head,
            plain_bytes: plain.len(),
            content_bytes: 0,
            largest_bytes: 0,
            header_count: 0,
            times_ms: (i64::MAX, i64::MIN),
            checksum: 0,
            is_rewritten: false,
            has_keys: true,
            keyless: Vec::new(),
            transaction: None,
            opens_transaction: false,
            topic_id: None,
        };
        let mut rest = &plain[..];
        let mut has_some_key = false;
        let mut is_numbered = true;
        let mut checksum = Checksum::new();
        for offset_delta in 0..head.count {
            let record = BorrowedRecord::decode(&mut rest).ok_or(BatchError::Malformed)?;
            batch.note(record).ok_or(BatchError::Malformed)?;
            checksum.add(record.content);
            has_some_key |= record.key.is_some();
            is_numbered &= record.offset_delta == offset_delta;
        }
        if !rest.is_empty() {
            return Err(BatchError::Malformed);
        }
        batch.checksum = checksum.finish();
        let mut rest = &plain[..];
        let records = (0_i32..).zip(std::iter::from_fn(move || BorrowedRecord::decode(&mut rest)));
        if has_some_key && !batch.has_keys {
            let keyless = records.clone().filter(|(_, record)| record.key.is_none());
            batch.keyless = keyless.take(KEYLESS_MAX).map(|(at, _)| at).collect();
        }
        let stays_compressed = may_stay_compressed && is_storable && batch.has_times();
        if !is_numbered {
            let mut bytes = Vec::with_capacity(HEAD_BYTES + plain.len());
            let mut writer = BatchWriter::begin(&mut bytes, 1);
            for (at, BorrowedRecord { delta_ms, key, value, headers, .. }) in records {
                // The writer takes sequence numbers, which count from 1.
                let seq_and_time = (1 + u64::from(at.cast_unsigned()), head.first_ms + delta_ms);
                writer.push(&mut bytes, seq_and_time, [key, value], HeaderBytes::Kafka(headers));
            }
            writer.end(&mut bytes, 1 + batch.count() as u64, 0);
            batch.rewrite(bytes);
        } else if head.is_compressed() && !stays_compressed {
            batch.rewrite([&batch.bytes[..HEAD_BYTES], &plain].concat());
        }
        Ok(batch)
    }

    /// Replaces the batch by one with the same records, without compression.
    fn rewrite(&mut self, mut bytes: Vec<u8>) {
        let first_ms = BatchHead::of(&bytes).expect("it has a head").first_ms;
        self.head = BatchHead { attributes: 0, bytes: bytes.len(), first_ms, ..self.head };
        self.head.seal(&mut bytes);
        self.plain_bytes = bytes.len() - HEAD_BYTES;
        self.is_rewritten = true;
        self.bytes = bytes.into_boxed_slice().into();
    }

    /// Checks the time and the headers of a record, and counts it.
    #[inline]
    fn note(&mut self, record: BorrowedRecord<'_>) -> Option<()> {
        let time_ms = self.head.first_ms.checked_add(record.delta_ms)?;
        self.times_ms = (self.times_ms.0.min(time_ms), self.times_ms.1.max(time_ms));
        let bytes = record.content_bytes()?;
        self.content_bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
        self.header_count += record.header_count;
        self.has_keys &= record.key.is_some();
        Some(())
    }

    /// Returns the batch that a producer would send for these records, of which there is at least one.
    pub fn of(records: &[NewRecord], is_compressed: bool) -> Self {
        let mut bytes = Vec::new();
        let mut writer = BatchWriter::begin(&mut bytes, 1);
        for (seq, NewRecord { value, key, headers, time_ms }) in (1..).zip(records) {
            let time_ms = time_ms.map_or(-1, |ms| ms.min(u64::MAX / 4).cast_signed());
            writer.push(
                &mut bytes,
                (seq, time_ms),
                [key.as_deref(), value.as_deref()],
                headers.iter(),
            );
        }
        writer.end(&mut bytes, 1 + records.len() as u64, if is_compressed { GZIP } else { 0 });
        let may_stay_compressed = true;
        Self::check(bytes.into(), usize::MAX / 2, may_stay_compressed).expect("it was just encoded")
    }

    /// Returns the number of records.
    pub const fn count(&self) -> usize {
        self.head.count.cast_unsigned() as usize
    }

    /// Returns the length of the batch.
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether the records are compressed.
    pub const fn is_compressed(&self) -> bool {
        self.head.is_compressed()
    }

    /// Returns whether each record has a time that the log can store. The others get the leader's.
    pub const fn has_times(&self) -> bool {
        self.times_ms.0 >= 0
    }

    /// Returns the earliest time among the records that have one.
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        if self.has_times() {
            return Some(self.times_ms.0.cast_unsigned());
        }
        self.to_records().iter().filter_map(|record| record.time_ms).min()
    }

    /// Decodes the records.
    pub fn to_records(&self) -> Vec<NewRecord> {
        let decoded = self.head.records(&self.bytes, self.plain_bytes, self.plain_bytes);
        let (plain, _) = decoded.expect("the batch was checked");
        let mut rest = &plain[..];
        let slice = |bytes: Option<&[u8]>| bytes.map(|bytes| plain.slice_ref(bytes));
        let new = |BorrowedRecord { delta_ms, key, value, headers, .. }| NewRecord {
            value: slice(value),
            key: slice(key),
            headers: HeaderBytes::Kafka(headers).into(),
            time_ms: (self.head.first_ms + delta_ms).try_into().ok(),
        };
        std::iter::from_fn(|| BorrowedRecord::decode(&mut rest)).map(new).collect()
    }

    /// Appends the batch to `out`, with the fields that a broker sets: the first offset, and the greatest time.
    /// With `append_ms`, all records have that time.
    pub(crate) fn put(&self, out: &mut Vec<u8>, first_seq: u64, append_ms: Option<u64>) {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        let sent = BatchHead { first_offset: first_seq.cast_signed() - 1, ..self.head };
        let stored = BatchHead {
            attributes: sent.attributes & (CODEC | TRANSACTIONAL)
                | append_ms.map_or(0, |_| APPEND_TIME),
            greatest_ms: append_ms.map_or(self.times_ms.1, u64::cast_signed),
            ..sent
        };
        // The checksum does not cover the first offset. `place` keeps it, and `seal` computes it
        // anew.
        if stored == sent {
            stored.place(&mut out[start..]);
        } else {
            stored.seal(&mut out[start..]);
        }
    }

    /// Returns the bytes as they came.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_without_a_key_are_named_if_others_have_one() {
        let of = |has_keys: &[bool]| {
            let record = |has_key: &bool| NewRecord {
                key: has_key.then(Bytes::new),
                ..NewRecord::default()
            };
            let batch = RecordBatch::of(&Vec::from_iter(has_keys.iter().map(record)), true);
            (batch.has_keys, batch.keyless)
        };
        assert_eq!(of(&[true, true]), (true, Vec::new()));
        assert_eq!(of(&[false, false]), (false, Vec::new()));
        assert_eq!(of(&[false, true, false]), (false, vec![0, 2]));
        assert_eq!(of(&[false, true].repeat(2 * KEYLESS_MAX)).1.len(), KEYLESS_MAX);
    }
}
