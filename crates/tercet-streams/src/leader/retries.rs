//! Checks that a producer's retry has the records of its first attempt.
//!
//! After a failed send, kafkajs gives the same sequence to its next batch, although the first may have been
//! written. To acknowledge that batch would lose it. Retries are rare, so the catalog keeps no checksums, and the
//! leader reads the first attempt.

use tercet_wal::{Disk, DiskFile, Wal};

use super::Refusal;
use crate::format::kafka::HEAD_BYTES;
use crate::format::{Batch, Body};
use crate::{
    Action, Isolation, Operation, Reading, RecordBatch, Start, StoredBatch, StreamError,
    StreamRefusal, Streams, Undecoded,
};

/// The most bytes by which another timestamp changes the length of a record.
const TIME_BYTES_MAX: usize = 10;

impl<F: DiskFile> Streams<F> {
    /// Compares a retry with the batch that begins with `first_seq` in the stream with an id. It passes if that
    /// batch is trimmed, compacted or unreadable.
    pub(super) fn check_retry<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        (id, first_seq): (u64, u64),
        Operation { stream, action, .. }: &Operation,
    ) -> Result<(), Refusal> {
        let Action::Produce { batch: retry, .. } = action else { return Ok(()) };
        let is_original = |it: &Batch<'_>| (it.span.stream, it.span.first_seq) == (id, first_seq);
        let original = if self.catalog.get(id).is_some_and(|it| first_seq < it.extent.next_seq) {
            let reading = Reading::of(stream.clone(), Some(id), Start::Seq(first_seq), 1, 1)
                .with_isolation(Isolation::Uncommitted)
                .leaving(Undecoded::All);
            let mut batches =
                self.read_here(wal, reading).into_iter().flat_map(|page| page.batches);
            batches.find(|it| is_original(&it.batch()))
        } else {
            let entries = wal.in_memory(self.catalog.index + 1, wal.last_index(), u64::MAX);
            let mut batches = entries.iter().filter_map(Body::of).flat_map(Body::new_batches);
            let batch = batches.find(is_original).ok_or(Refusal::NotReady)?;
            Some(StoredBatch::new(&batch, batch.bytes.to_vec().into(), false))
        };
        if original.is_some_and(|it| differs(&it, retry)) {
            let why = StreamRefusal::SequenceReused;
            return Err(Refusal::Stream(StreamError { stream: stream.clone(), why }));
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
