//! Checks that the answer of a first attempt is true of its retry.
//!
//! A request's stream may have been deleted since, with the records that the answer names.
//!
//! After a failed send, kafkajs gives the same sequence to its next batch, although the first may have been
//! written. To acknowledge that batch would lose it. If the catalog has no checksum of the first attempt, the
//! leader reads it.

use tercet_wal::{Disk, DiskFile, Wal};

use super::{Lead, NoEntry};
use crate::format::kafka::HEAD_BYTES;
use crate::format::{EncodedBatch, EntryBody};
use crate::{
    Action, Isolation, Operation, Reading, RecordBatch, Start, StoredBatch, StreamError,
    StreamRefusal, Streams, Undecoded,
};

/// The most bytes by which another timestamp changes the length of a record.
const TIME_BYTES_MAX: usize = 10;

impl<F: DiskFile> Streams<F> {
    /// Checks that the streams to which the entry at `index` has appended are there at the end of the log.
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

    /// Compares a retry with the batch that begins with `first_seq` in the stream with an id. It passes if that
    /// batch is trimmed, compacted or unreadable.
    pub(super) fn check_retry<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        (id, first_seq): (u64, u64),
        Operation { stream, action, .. }: &Operation,
    ) -> Result<(), NoEntry> {
        let Action::Produce { batch: retry, .. } = action else { return Ok(()) };
        let is_original =
            |it: &EncodedBatch<'_>| (it.span.stream, it.span.first_seq) == (id, first_seq);
        let original = if self.catalog.get(id).is_some_and(|it| first_seq < it.extent.next_seq) {
            let reading = Reading::of(stream.clone(), Some(id), Start::Seq(first_seq), 1, 1)
                .with_isolation(Isolation::Uncommitted)
                .leaving(Undecoded::All);
            let mut batches =
                self.read_here(wal, reading).into_iter().flat_map(|page| page.batches);
            batches.find(|it| is_original(&it.batch()))
        } else {
            let entries = wal.in_memory(self.catalog.index + 1, wal.last_index(), u64::MAX);
            let mut batches =
                entries.iter().filter_map(EntryBody::of).flat_map(EntryBody::new_batches);
            let batch = batches.find(is_original).ok_or(NoEntry::NotReady)?;
            Some(StoredBatch::new(&batch, batch.bytes.to_vec().into(), false))
        };
        if original.is_some_and(|it| differs(&it, retry)) {
            let why = StreamRefusal::SequenceReused;
            return Err(NoEntry::Stream(StreamError { stream: stream.clone(), why }));
        }
        Ok(())
    }
}

/// Compares keys, values and headers. Timestamps do not count, because kafkajs renews them for each attempt.
fn differs(original: &StoredBatch, retry: &RecordBatch) -> bool {
    let batch = original.batch();
    if let Some(stored) = batch.embedded() {
        // So a usual retry needs no decompression, and a small batch never causes a large one.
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
