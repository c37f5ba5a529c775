//! The batch of a producer: its limits, its sequence, and the codes with which it is refused. The
//! streams store such batches, so their format is in [`tercet_streams::format::kafka`].
//!
//! The check has two steps. `RawBatch::new` checks the head and the checksum, which is cheap.
//! `RawBatch::check` decompresses the records, so the caller reserves memory between the two. A
//! *sequence* numbers the records of an idempotent producer, so that a repeated batch is known.

use bytes::Bytes;
use tercet_streams::format::kafka::{
    BatchError, BatchHead, CONTROL, RECORD_BYTES_MIN, TRANSACTIONAL, VERSION, VERSION_AT,
    has_checksum,
};
use tercet_streams::{RecordBatch, Sequence};

use crate::code::{Code, Refusal};

/// The most bytes of the lengths and numbers in a record. The limits count those of headers as
/// content.
const FRAMING_BYTES: usize = 36;
/// A batch has one header for so many bytes of its limit. By default, that admits the megabyte that
/// clients send, even if names and values are empty.
const BYTES_PER_HEADER: usize = 16;
/// The most records of a batch. Each takes over 100 bytes when a reader decodes it. A megabyte
/// holds 150,000.
const RECORDS_MAX: usize = 200_000;

/// The limits of one batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// The size of its records without compression and framing. It also limits the number of their
    /// headers.
    pub bytes_max: usize,
    /// The number of its records.
    pub records_max: usize,
}

impl BatchLimits {
    /// Returns the limits for a size. Kafka does not count records, so any number that fits into a
    /// client's megabyte is allowed.
    pub fn of_bytes(bytes_max: usize) -> Self {
        Self { bytes_max, records_max: (bytes_max / RECORD_BYTES_MIN).min(RECORDS_MAX) }
    }
}

/// A batch of a producer whose checksum is right, and whose records are not checked yet.
#[derive(Debug)]
pub struct RawBatch {
    limits: BatchLimits,
    sequence: Option<Sequence>,
    is_transactional: bool,
    count: usize,
    is_compressed: bool,
    bytes: Bytes,
}

/// The checked batch of a producer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckedBatch {
    /// Its name, if the producer is idempotent.
    pub sequence: Option<Sequence>,
    /// Whether it belongs to a transaction. It then has a sequence.
    pub is_transactional: bool,
    /// Its records.
    pub records: RecordBatch,
    /// The memory that it uses besides that of its request, in bytes.
    pub memory: usize,
}

fn invalid(why: impl Into<String>) -> Refusal {
    Code::InvalidRecord.because(why.into())
}

impl RawBatch {
    /// Checks the bytes that a request has for one partition.
    ///
    /// # Errors
    /// Returns a refusal unless they are one batch within the limits.
    pub fn new(bytes: &Bytes, limits: BatchLimits) -> Result<Self, Refusal> {
        if bytes.get(VERSION_AT).is_some_and(|version| *version != VERSION) {
            let why = "records need the format of Kafka 0.11 or later: do not fix the client's API version";
            return Err(Code::UnsupportedForMessageFormat.because(why));
        }
        let head = BatchHead::of(bytes).ok_or_else(|| invalid("the batch is cut short"))?;
        if head.bytes != bytes.len() {
            return Err(invalid("a request has exactly one batch for each of its partitions"));
        }
        if !has_checksum(bytes) {
            return Err(Code::CorruptMessage.because("the batch does not match its checksum"));
        }
        if head.attributes & CONTROL != 0 {
            return Err(invalid("only a node writes the markers of transactions"));
        }
        let is_transactional = head.attributes & TRANSACTIONAL != 0;
        let (producer, epoch, first) = head.producer;
        // A negative number stands for none, and does not convert.
        let sequence = match (producer.try_into(), epoch.try_into(), first.try_into()) {
            (Ok(producer), Ok(epoch), Ok(first)) => Some(Sequence { producer, epoch, first }),
            (Ok(_), ..) => {
                return Err(invalid("the batch has a producer, but no epoch or sequence"));
            }
            (Err(_), ..) if is_transactional => {
                return Err(invalid("the batch belongs to a transaction, but has no producer"));
            }
            (Err(_), ..) => None,
        };
        let count = usize::try_from(head.count).ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| invalid("a batch has one record at least"))?;
        if head.last_delta != head.count - 1 {
            return Err(invalid("the last offset of the batch does not match its count"));
        }
        if count > limits.records_max {
            let why = format!(
                "{count} records in one batch; {} fit into its memory: send smaller batches",
                limits.records_max
            );
            return Err(Code::MessageTooLarge.because(why));
        }
        let is_compressed = head.is_compressed();
        let bytes = bytes.clone();
        Ok(Self { limits, sequence, is_transactional, count, is_compressed, bytes })
    }

    /// Returns whether the size of the records shows only when they are checked.
    pub const fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Returns about the most memory that [`Self::check`] needs.
    pub const fn memory_max(&self) -> usize {
        if self.is_compressed { self.plain_bytes_max() } else { 0 }
    }

    const fn plain_bytes_max(&self) -> usize {
        self.limits.bytes_max + self.count * FRAMING_BYTES
    }

    /// Checks the records. `may_stay_compressed` says whether the log can store the batch as it
    /// came.
    ///
    /// # Errors
    /// Returns a refusal if they exceed the limits, or do not match their count or lengths.
    pub fn check(self, may_stay_compressed: bool) -> Result<CheckedBatch, Refusal> {
        let bytes_max = self.limits.bytes_max;
        let plain_bytes_max = self.plain_bytes_max();
        let records = RecordBatch::check(self.bytes, plain_bytes_max, may_stay_compressed);
        let records = records.map_err(|why| match why {
            BatchError::UnknownCodec => Code::UnsupportedCompressionType.because(why.to_string()),
            BatchError::TooLarge => Code::MessageTooLarge.because(format!(
                "without compression, the batch takes more than {bytes_max} bytes (limits.request)"
            )),
            BatchError::Corrupt | BatchError::Malformed | BatchError::Padded => {
                invalid(why.to_string())
            }
        })?;
        let headers_max = bytes_max / BYTES_PER_HEADER;
        if records.header_count > headers_max {
            let why =
                format!("the batch has more than {headers_max} headers: send smaller batches");
            return Err(Code::MessageTooLarge.because(why));
        }
        let memory = if records.is_rewritten { records.bytes() } else { 0 };
        Ok(CheckedBatch {
            sequence: self.sequence,
            is_transactional: self.is_transactional,
            records,
            memory,
        })
    }
}
