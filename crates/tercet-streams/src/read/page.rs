//! The arguments and the result of a read: where it begins ([`Start`]), which batches it need not
//! decode ([`Undecoded`]), and the [`RecordPage`] that it returns.
//!
//! In the order of the stream, a page has first what is `encoded` for a protocol already, and then
//! `records` and `batches`, which interleave by their sequence numbers.

use std::ops::Range;

use bytes::Bytes;

use crate::format::EncodedBatch;
use crate::{Ends, Isolation, StreamRecord};

/// When a batch was appended, by two clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendTime {
    /// The log time, which is paused during an outage.
    pub log_ms: u64,
    /// The leader's time of day, in milliseconds since 1970.
    pub time_of_day_ms: u64,
}

/// The place at which a read begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// The first record that is kept.
    First,
    /// The record with this sequence number, or the next one if compaction has removed it.
    Seq(u64),
    /// The first record whose time is this or later, in milliseconds since 1970.
    Since(u64),
    /// The last so many records.
    Last(u64),
}

/// The batches that a read returns as they are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Undecoded {
    /// None: all records are decoded.
    Nothing,
    /// The batches that a Kafka client has sent without compression, if all their records are
    /// wanted.
    Uncompressed,
    /// The compressed ones, too.
    Sent,
    /// Every batch. Only compaction can use them all.
    All,
}

impl Undecoded {
    /// Returns whether the reader is a consumer of Kafka, whose limits count bytes on the wire.
    pub(super) const fn is_for_kafka(self) -> bool {
        matches!(self, Self::Uncompressed | Self::Sent)
    }
}

/// Encodes records and the batches between them for a protocol. The flag is
/// [`RecordPage::has_append_time`]. It returns `None` if the batches are better sent as they are.
pub type RecordEncoder = fn(&[StreamRecord], &[StoredBatch], bool) -> Option<Vec<u8>>;

/// The beginning of a page, after its [`RecordEncoder`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct EncodedRecords {
    /// The results of the encoder, in order.
    pub pieces: Vec<Bytes>,
    /// The number of records and batches in them.
    pub count: usize,
    /// The last sequence number that they cover.
    pub last_seq: u64,
}

impl EncodedRecords {
    /// No records.
    pub const NONE: Self = Self { pieces: Vec::new(), count: 0, last_seq: 0 };
}

/// The result of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordPage {
    /// The id of the stream.
    pub stream_id: u64,
    /// The ends of the stream when the page was read.
    pub ends: Ends,
    /// The records that the reader sees.
    pub isolation: Isolation,
    /// [`Ends::first_seq`].
    pub first_seq: u64,
    /// The end of [`Ends::visible`].
    pub next_seq: u64,
    /// [`Ends::next_seq`].
    pub appended_seq: u64,
    /// Only numbers before this one belong to aborted transactions, or to the gaps of an import.
    pub aborted_seq: u64,
    /// The sequence number at which the next read goes on. It is beyond `next_seq` if the start
    /// was.
    pub resume_seq: u64,
    /// The records before `records` and `batches`, if the read has an [`RecordEncoder`].
    pub encoded: EncodedRecords,
    /// Records in order. Compaction and aborts leave holes between their numbers. Among very many
    /// aborted records, a page may have none although the stream goes on.
    pub records: Vec<StreamRecord>,
    /// The batches that are [not decoded](Undecoded), in order. They lie between the records.
    pub batches: Vec<StoredBatch>,
    /// The number of records from `resume_seq` on. Among holes, it takes a record of the page to
    /// know that. Aborted ones count, too.
    pub records_left: Option<u64>,
    /// See [`CompactionInfo::compacted_seq`](crate::CompactionInfo::compacted_seq). A reader that
    /// wants the latest record of every key must go on to this number, even if the stream was
    /// shorter when it began.
    pub compacted_seq: u64,
    /// See [`CompactionInfo::purged_seq`](crate::CompactionInfo::purged_seq). If it has risen
    /// beyond a reader's position since its last page, that reader may have missed a tombstone.
    pub purged_seq: u64,
    /// When the first of `records` was appended. Compaction merges batches, so the record may seem
    /// younger by an eighth of its age, or of its stream's limit of age.
    pub first_appended: Option<AppendTime>,
    /// Whether `records` are for a consumer of Kafka, and their topic has `LogAppendTime`.
    pub has_append_time: bool,
    /// The size of `records` and `batches` as the limit counts it, and their memory.
    pub(super) bytes: usize,
    pub(super) memory: usize,
}

/// A batch as the log has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredBatch {
    pub(crate) bytes: Bytes,
    /// Whether it is a marker or a gap, or has records that were aborted. Only compaction gets such
    /// batches.
    pub(crate) is_aborted: bool,
    seqs: Range<u64>,
    /// The length of [`Self::sent`], with which `bytes` end.
    sent_bytes: usize,
}

impl StoredBatch {
    /// Keeps a batch. `bytes` are equal to its own.
    pub(crate) fn new(batch: &EncodedBatch<'_>, bytes: Bytes, is_aborted: bool) -> Self {
        let sent_bytes = batch.embedded().map_or(0, |embedded| embedded.bytes.len());
        Self { bytes, is_aborted, seqs: batch.span.seqs(), sent_bytes }
    }

    pub(crate) fn batch(&self) -> EncodedBatch<'_> {
        EncodedBatch::decode(&mut &self.bytes[..]).expect("it was decoded before")
    }

    /// Returns the sequence numbers that it covers.
    pub fn seqs(&self) -> Range<u64> {
        self.seqs.clone()
    }

    /// Returns the record batch of Kafka, as a consumer gets it. It is empty if the records are a
    /// list.
    #[inline]
    pub fn sent(&self) -> &[u8] {
        &self.bytes[self.bytes.len() - self.sent_bytes..]
    }

    /// Returns [`Self::sent`] without copying it.
    pub fn into_sent(mut self) -> Bytes {
        self.bytes.split_off(self.bytes.len() - self.sent_bytes)
    }

    /// Returns the memory that it takes, in bytes.
    pub const fn memory(&self) -> usize {
        self.bytes.len() + size_of::<Self>()
    }
}
