//! Checks that the answer of a first attempt is true of its retry.
//!
//! [`Streams::check_remembered`] is for a request that is known by its name. Its stream may have
//! been deleted since, with the records that the answer names.
//!
//! [`Streams::check_retry`] is for a Kafka batch that is known by its producer's sequence. After a
//! failed send, the client kafkajs gives the same sequence to its next batch, although the first
//! may have been written. To acknowledge that batch would lose it. So if the catalog has no
//! checksum of the first attempt, the leader reads that attempt, and compares the records.

use tercet_wal::{Disk, DiskFile, Wal};

use super::draft::RepeatedBatch;
use super::{Lead, NoEntry};
use crate::format::kafka::HEAD_BYTES;
use crate::format::{EncodedBatch, EntryBody};
use crate::{
    Action, Isolation, Name, Operation, Reading, RecordBatch, Start, StoredBatch, StreamError,
    StreamRefusal, Streams, Undecoded,
};

/// The most bytes by which another timestamp changes the length of a record.
const TIME_BYTES_MAX: usize = 10;

impl<F: DiskFile> Streams<F> {
    /// Checks that the streams to which the entry at `index` has appended are there at the end of
    /// the log.
    ///
    /// # Errors
    /// Returns the first stream that was deleted since, or that the leader cannot say yet.
    pub fn check_remembered<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        lead: &Lead,
        operations: &[Operation],
        index: u64,
    ) -> Result<(), NoEntry> {
        let may_be_deleted =
            |append: &&Operation| append.record_count() > 0 && !append.stream.is_default();
        let mut appends = operations.iter().filter(may_be_deleted).peekable();
        // A request that deletes a stream itself does not expect its records to remain.
        if appends.peek().is_none()
            || operations.iter().any(|operation| operation.action == Action::Delete)
        {
            return Ok(());
        }
        if !self.catch_up(wal, lead).unwrap_or(false) {
            return Err(NoEntry::NotReady);
        }
        let tip = self
            .leader
            .as_ref()
            .and_then(|leader| leader.tip.as_ref())
            .expect("leader has caught up");
        for Operation { stream, .. } in appends {
            tip.catalog.check_exists_since(stream, index).map_err(NoEntry::of(stream))?;
        }
        Ok(())
    }

    /// Compares a retry with its original. It passes if that batch is trimmed, compacted or
    /// unreadable.
    pub(super) fn check_retry<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        original: RepeatedBatch,
        Operation { stream, action, .. }: &Operation,
    ) -> Result<(), NoEntry> {
        let Action::Produce { batch: retry, .. } = action else { return Ok(()) };
        let stored = self.read_original(wal, stream, original)?;
        if stored.is_some_and(|stored| differs(&stored, retry)) {
            let why = StreamRefusal::SequenceReused;
            return Err(NoEntry::Stream(StreamError { stream: stream.clone(), why }));
        }
        Ok(())
    }

    /// Reads the original of a retry: from its stream if it is applied, and else from the log's
    /// memory.
    fn read_original<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        stream: &Name,
        RepeatedBatch { stream_id, first_seq }: RepeatedBatch,
    ) -> Result<Option<StoredBatch>, NoEntry> {
        let is_original = |batch: &EncodedBatch<'_>| {
            batch.span.stream == stream_id && batch.span.first_seq == first_seq
        };
        let applied = self.catalog.get(stream_id);
        if applied.is_some_and(|applied| first_seq < applied.extent.next_seq) {
            // The smallest limits give one batch.
            let reading = Reading::of(stream.clone(), Some(stream_id), Start::Seq(first_seq), 1, 1)
                .with_isolation(Isolation::Uncommitted)
                .leaving(Undecoded::All);
            let Ok(page) = self.read_here(wal, reading) else { return Ok(None) };
            return Ok(page.batches.into_iter().find(|stored| is_original(&stored.batch())));
        }
        let entries = wal.in_memory(self.catalog.index + 1, wal.last_index(), u64::MAX);
        let mut batches = entries.iter().filter_map(EntryBody::of).flat_map(EntryBody::new_batches);
        let batch = batches.find(is_original).ok_or(NoEntry::NotReady)?;
        let is_aborted = false;
        Ok(Some(StoredBatch::new(&batch, batch.bytes.to_vec().into(), is_aborted)))
    }
}

/// Compares keys, values and headers. Timestamps do not count, because kafkajs renews them for each
/// attempt.
fn differs(original: &StoredBatch, retry: &RecordBatch) -> bool {
    let batch = original.batch();
    if let Some(stored) = batch.embedded() {
        // Two shortcuts. Equal bytes spare a usual retry the decompression. Lengths that differ by
        // more than timestamps explain keep a small batch from causing a large decompression.
        if stored.bytes[HEAD_BYTES..] == retry.as_bytes()[HEAD_BYTES..] {
            return false;
        } else if stored.plain_bytes.abs_diff(retry.plain_bytes) > TIME_BYTES_MAX * retry.count() {
            return true;
        }
    }
    batch.unpack(&original.bytes).is_some_and(|unpacked| {
        batch.records(&unpacked).zip(retry.to_records()).any(|(old, new)| {
            (old.key, old.value) != (new.key.as_deref(), new.value.as_deref())
                || !old.headers.eq(new.headers.iter())
        })
    })
}
