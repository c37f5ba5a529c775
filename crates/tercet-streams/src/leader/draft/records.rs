//! The part of a draft that appends records. A *draft* is the entry that a leader is making.
//!
//! Kafka's batches, lists of records, markers of aborts and imported batches have their own checks,
//! and all end in [`Draft::append`]. That gives the batch its numbers, and counts it in the *tip*,
//! the catalog as of the end of the log. Each edit of the tip leaves its inverse in `undo`, in case
//! the request fails later.

use std::borrow::Cow;

use super::{Draft, DraftedBatch};
use crate::catalog::Extent;
use crate::format::kafka::ImportedBatch;
use crate::format::{BatchContent, EncodedBatch, Marker, OVERHEAD_BYTES, Span};
use crate::{Appended, DEFAULT_ID, Name, NewRecord, RecordBatch, StreamRefusal};

const AFTER_MAX: &str = "message.timestamp.after.max.ms";
const BEFORE_MAX: &str = "message.timestamp.before.max.ms";
/// The older setting for both sides. As in Kafka 3.9, it counts for one that has no bound of its
/// own.
const DIFFERENCE_MAX: &str = "message.timestamp.difference.max.ms";

impl<'a> Draft<'a> {
    /// Appends a batch that a Kafka client has sent as so many bytes.
    pub(super) fn produce(
        &mut self,
        id: u64,
        batch: &'a RecordBatch,
        bytes: usize,
    ) -> Result<Appended, StreamRefusal> {
        let catalog = self.catalog();
        let stream = &self.stream(id).name;
        if self.is_for_older_topic(batch, stream) {
            return Err(StreamRefusal::NotFound);
        }
        self.check_sizes(stream, batch, bytes)?;
        self.check_taken(id, || batch.has_keys)?;
        // In Kafka, retention never refuses. With this setting, expiry keeps the newest batch
        // whatever its size.
        let is_kept = catalog.setting(stream, "retention.bytes").is_some();
        let limit = catalog.extent(id).retention.bytes.filter(|_| !is_kept);
        // With `LogAppendTime`, the records get the leader's time instead of their own.
        let is_stamped = catalog.has_append_time(stream);
        if !is_stamped {
            self.check_times(stream, batch)?;
        }
        // The batch is stored as it was sent, unless a record lacks a time, or it is for `default`:
        // `values.log` is made of slices of the entries, so `default` has only lists of records.
        let mut content = if id != DEFAULT_ID && batch.has_times() {
            BatchContent::Sent(batch, is_stamped)
        } else {
            let mut records = batch.to_records();
            if is_stamped {
                for record in &mut records {
                    record.time_ms = None;
                }
            }
            BatchContent::List(records.into())
        };
        // The batch becomes a part of its producer's transaction.
        if let Some(producer) = batch.transaction.as_ref() {
            content = BatchContent::Transactional(
                self.enlist(id, producer, batch.opens_transaction)?,
                Box::new(content),
            );
        }
        let append_time_ms = is_stamped.then_some(self.receipt.time_of_day_ms);
        Ok(Appended { first_seq: self.append(id, content, limit)?, append_time_ms })
    }

    /// Checks a batch that was sent as so many bytes against the limits of its topic.
    fn check_sizes(
        &self,
        stream: &Name,
        batch: &RecordBatch,
        bytes: usize,
    ) -> Result<(), StreamRefusal> {
        let limit_of =
            |setting: &str| self.catalog().setting(stream, setting)?.parse::<usize>().ok();
        if let Some(limit) = limit_of("max.message.bytes")
            && bytes > limit
        {
            return Err(StreamRefusal::BatchTooLarge { bytes, limit });
        }
        // This limit is only for a batch that compression has made smaller.
        if let Some(limit) = limit_of("max.decompressed.message.bytes")
            && batch.largest_bytes > limit
            && batch.plain_bytes > bytes
        {
            return Err(StreamRefusal::Invalid(
                "a record exceeds max.decompressed.message.bytes: send a smaller one, or raise it",
            ));
        }
        Ok(())
    }

    /// Checks the times of a batch against the bounds of its topic. A record without a time passes,
    /// as in Kafka.
    fn check_times(&self, stream: &Name, batch: &RecordBatch) -> Result<(), StreamRefusal> {
        let now_ms = self.receipt.time_of_day_ms;
        if let Some((setting, ahead_ms)) = self.time_bound(stream, AFTER_MAX)
            && let Ok(time_ms) = u64::try_from(batch.times_ms.1)
            && time_ms.saturating_sub(now_ms) > ahead_ms
        {
            return Err(StreamRefusal::Untimely { time_ms, now_ms, setting });
        }
        if let Some((setting, behind_ms)) = self.time_bound(stream, BEFORE_MAX)
            && let Some(time_ms) = batch.earliest_ms()
            && now_ms.saturating_sub(time_ms) > behind_ms
        {
            return Err(StreamRefusal::Untimely { time_ms, now_ms, setting });
        }
        Ok(())
    }

    /// Returns the name and the value of the setting that bounds the times of a topic on one side.
    fn time_bound(&self, stream: &Name, side: &'static str) -> Option<(&'static str, u64)> {
        [side, DIFFERENCE_MAX].into_iter().find_map(|setting| {
            let bound_ms: u64 = self.catalog().setting(stream, setting)?.parse().ok()?;
            // Kafka's greatest number means that there is no bound.
            (bound_ms < i64::MAX.cast_unsigned()).then_some((setting, bound_ms))
        })
    }

    /// Returns whether a batch names the id of its topic, and the name no longer has that id.
    pub(crate) fn is_for_older_topic(&self, batch: &RecordBatch, stream: &Name) -> bool {
        batch.topic_id.is_some_and(|id| self.catalog().id_of(stream.split().0) != Some(id))
    }

    /// Appends records, unless the client expects another next sequence number. Returns the first.
    pub(super) fn append_if(
        &mut self,
        id: u64,
        records: &'a [NewRecord],
        expect_next: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        let Extent { next_seq, retention, .. } = self.catalog().extent(id);
        if expect_next.is_some_and(|expected| expected != next_seq) {
            return Err(StreamRefusal::Conflict { next_seq });
        }
        self.check_taken(id, || records.iter().all(|record| record.key.is_some()))?;
        self.append(id, BatchContent::List(records.into()), retention.bytes)
    }

    /// Appends the marker of an abort.
    pub(crate) fn append_marker(&mut self, id: u64, marker: Marker) {
        self.append(id, BatchContent::Marker(marker), None).expect("it has no limit");
        let DraftedBatch { span, .. } = self.batches.last().expect("it was appended");
        self.tip.undo.push(self.tip.catalog.note_marker(span, marker).expect("it follows"));
    }

    /// Appends an imported batch with the gap before it.
    pub(crate) fn append_imported(&mut self, id: u64, batch: Cow<'a, ImportedBatch>) {
        let first_seq = self.catalog().extent(id).next_seq;
        let gap_seq = batch.head.gap_seq(first_seq);
        self.append(id, BatchContent::Imported(batch, first_seq), None).expect("it has no limit");
        if let Some(seq) = gap_seq {
            self.tip.undo.push(self.tip.catalog.note_gap(id, seq));
        }
    }

    /// Checks that a stream takes the records of a client. A compacted one needs their keys.
    fn check_taken(&self, id: u64, have_keys: impl FnOnce() -> bool) -> Result<(), StreamRefusal> {
        if self.stream(id).is_importing() {
            return Err(StreamRefusal::Importing);
        }
        let is_compacted =
            id != DEFAULT_ID && self.catalog().compaction_of(self.stream(id)).is_some();
        if is_compacted && !have_keys() { Err(StreamRefusal::KeyMissing) } else { Ok(()) }
    }

    /// Appends records, unless they take more than `limit` bytes in the log. Returns their first
    /// sequence number.
    pub(crate) fn append(
        &mut self,
        stream: u64,
        content: BatchContent<'a>,
        limit: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        let Extent { next_seq, total_bytes, greatest_ms, .. } = self.catalog().extent(stream);
        // The records that a compaction keeps do not get younger by it.
        let log_ms = if let BatchContent::Survivors(survivors) = &content {
            survivors.log_ms
        } else {
            self.log_ms
        };
        let span = Span {
            stream,
            first_seq: next_seq,
            count: content.count(),
            log_ms,
            bytes_before: total_bytes,
        };
        let length = EncodedBatch::length_of(&self.receipt.client, &content);
        let bytes = length as u64 + OVERHEAD_BYTES;
        if let Some(limit) = limit.filter(|limit| bytes > *limit) {
            return Err(StreamRefusal::TooLarge { bytes, limit });
        }
        let greatest_ms = greatest_ms.max(content.greatest_ms(self.receipt.time_of_day_ms));
        let undo = self.tip.catalog.append(&span, bytes, greatest_ms);
        self.tip.undo.push(undo.expect("the span continues the stream"));
        self.batches.push(DraftedBatch { span, greatest_ms, content });
        self.batch_bytes += length;
        Ok(next_seq)
    }
}
