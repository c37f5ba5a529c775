//! Checks the record batches that `tercet import` has fetched from another cluster, the *source*,
//! and appends them at the offsets that they have there.
//!
//! A request has megabytes for many partitions: one *part* for each, which is a sequence of Kafka's
//! batches. It becomes entries of the size that a producer makes, so that other clients wait no
//! longer than a producer would make them. A *slice* is what one entry takes of one part.
//!
//! ```text
//!  request  │ part of orders:1       │ part of orders:2 │
//!  entries  │ slice         │ slice  ┆ slice   │ slice  │
//!             entry 1         entry 2            entry 3
//! ```
//! Each entry is replicated while the next one is checked. A request may end before its parts do,
//! and the result of each part tells the importer where to go on.
//!
//! The request counts in Kafka's offsets, and the log in sequence numbers: `seq = offset + 1`.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use tercet_client::{ApiError, Reason, v1};
use tercet_kafka::import::split_batch;
use tercet_replica::Request;
use tercet_streams::{
    Action, Catalog, CaughtUp, IMPORTED_OFFSET_MAX, IMPORTED_PART_SEQS_MAX, ImportAction,
    ImportError, ImportLimits, ImportedBatch, ImportedPart, Name, Operation, SPLIT_OPERATIONS,
    TrimTo,
};

use super::step;
use crate::budget::Reservation;
use crate::command::steps::name_of;
use crate::command::{invalid, of_stream};
use crate::security::Right;
use crate::service::Context;
use crate::service::cluster::clients::Flow;
use crate::service::write::intake::run_decompression;
use crate::service::write::submit;

/// An entry takes no further batch at this size, or this many batches.
const ENTRY_BYTES: usize = 1 << 20;
const ENTRY_BATCHES: usize = 2048;
/// A request takes no further batch once it has decompressed this many times the limit of a
/// message.
const DECODED_FACTOR: usize = 4;
/// The most entries with batches that a request makes.
const ENTRIES_MAX: usize = 16;
/// The memory of a part, apart from its batches.
const PART_MEMORY: usize = 1024;

/// Returns the memory of a request with so many bytes and parts.
pub(crate) fn memory_of_batches(bytes: usize, parts: usize) -> usize {
    let batches = (bytes / tercet_kafka::BATCH_HEAD_BYTES).min(ENTRIES_MAX * ENTRY_BATCHES);
    bytes + parts * PART_MEMORY + batches * size_of::<ImportedBatch>()
}

/// A part of a request, as far as it is not in an entry yet.
struct PendingPart {
    stream: Name,
    /// The part as the client has sent it. Each batch that is checked is taken out of it.
    rest: v1::ImportPart,
    /// How far the entries so far take the stream.
    result: v1::ImportResult,
}

/// The parts of a request, and the work that is left for them. `done` followed by `waiting` has all
/// parts, in the order of the request.
struct Parts {
    waiting: VecDeque<PendingPart>,
    /// Those that are complete or refused, or whose rest is left to the next request.
    done: Vec<PendingPart>,
    limits: ImportLimits,
    /// How many more bytes the request may decompress.
    plain_bytes_left: usize,
}

/// The size of the batches that have been checked for one entry.
#[derive(Default)]
struct ImportEntrySize {
    bytes: usize,
    batches: usize,
}

impl ImportEntrySize {
    const fn is_full(&self) -> bool {
        self.bytes >= ENTRY_BYTES || self.batches >= ENTRY_BATCHES
    }
}

/// What one entry appends of one part. It takes the stream from `first_seq` to `next_seq`, with
/// holes where the source has no records.
///
/// Invariant: `next_seq <= seq_max`.
struct ImportSlice {
    first_seq: u64,
    batches: Vec<ImportedBatch>,
    next_seq: u64,
    /// The furthest that one operation may take the stream.
    seq_max: u64,
    /// Whether this request may take more of the part.
    goes_on: bool,
}

impl ImportSlice {
    const fn new(first_seq: u64) -> Self {
        let seq_max = first_seq + IMPORTED_PART_SEQS_MAX;
        Self { first_seq, batches: Vec::new(), next_seq: first_seq, seq_max, goes_on: true }
    }

    /// Ends the part for this request, as near to `next_seq` as one operation gets.
    fn stop_at(&mut self, next_seq: u64) {
        self.next_seq = next_seq.min(self.seq_max);
        self.goes_on = false;
    }
}

impl PendingPart {
    fn new(rest: v1::ImportPart) -> Result<Self, ApiError> {
        let stream = name_of("stream", &rest.stream)?;
        if rest.offset.max(rest.first_offset) > rest.next_offset
            || rest.next_offset >= IMPORTED_OFFSET_MAX
        {
            let why = format!("its offsets fall, or reach {IMPORTED_OFFSET_MAX}");
            return Err(of_stream(&stream, invalid(why)));
        }
        let result = v1::ImportResult { next_offset: rest.offset, ..Default::default() };
        Ok(Self { stream, rest, result })
    }

    fn append(&self, part: ImportedPart) -> Operation {
        step(&self.stream, Some(self.rest.stream_id), ImportAction::Append(part))
    }

    /// Returns the operation that appends a slice, and notes its end in the result.
    fn append_slice(&mut self, slice: ImportSlice) -> Operation {
        let ImportSlice { first_seq, batches, next_seq, seq_max, .. } = slice;
        assert!(next_seq <= seq_max, "a slice fits into one operation");
        self.result.next_offset = next_seq - 1;
        // `caught_up` is the time at which the copy was complete, so it is stored with the end of
        // the part. It is also stored with the first records, to show that the copy has begun: the
        // source's later deletions then count as missed.
        let begins_copy = self.rest.offset == 0 && next_seq > self.rest.first_offset;
        let caught_up = match self.rest.caught_up {
            Some(v1::CaughtUp { time_ms, tombstone_ms }) if self.result.complete || begins_copy => {
                Some(CaughtUp { time_ms, tombstone_ms })
            }
            _ => None,
        };
        self.append(ImportedPart { first_seq, batches, next_seq, caught_up })
    }

    /// Checks a batch, and keeps its records from `offset` on. Returns `None` if none is left. A
    /// batch that reaches beyond the end of its part is corrupt.
    fn check(
        &self,
        batch: Bytes,
        offset: u64,
        limits: &ImportLimits,
    ) -> Result<Option<ImportedBatch>, ImportError> {
        let checked = ImportedBatch::check(batch, offset.max(self.rest.first_offset), limits)?;
        let fits = checked.iter().all(|batch| batch.seqs().end <= self.rest.next_offset + 1);
        if fits { Ok(checked) } else { Err(ImportError::Corrupt) }
    }

    /// Returns the operations that delete the records before `first_offset`, as the source has
    /// done, if the copy reaches that far. Like retention, they stop at a queue's unfinished job.
    fn trim(&self, catalog: &Catalog) -> Option<[Operation; 2]> {
        let first_offset = self.rest.first_offset;
        let next_seq = self.result.next_offset + 1;
        let job_seq = catalog.awaited_job(self.rest.stream_id).map_or(u64::MAX, |(_, seq)| seq);
        let trim = Action::Trim(TrimTo::Before(job_seq.min(first_offset + 1)));
        // The trim may delete the last values of keys, because the source has deleted them, too.
        let trim = Operation { accepts_loss: true, ..Operation::new(self.stream.clone(), trim) };
        // This empty append fails if the import is finished, and the trim then fails with it.
        let guard =
            ImportedPart { first_seq: next_seq, batches: Vec::new(), next_seq, caught_up: None };
        (1..next_seq).contains(&first_offset).then(|| [trim, self.append(guard)])
    }
}

impl Parts {
    /// Returns the operations of the next entry.
    fn next_entry(&mut self) -> Vec<Operation> {
        let mut operations = Vec::new();
        let mut size = ImportEntrySize::default();
        while operations.len() < SPLIT_OPERATIONS
            && !size.is_full()
            && let Some(mut part) = self.waiting.pop_front()
        {
            let slice = self.next_slice(&mut part, &mut size);
            let goes_on = slice.goes_on;
            operations.push(part.append_slice(slice));
            if goes_on {
                self.waiting.push_front(part);
            } else {
                self.done.push(part);
            }
            if self.plain_bytes_left == 0 {
                self.done.extend(self.waiting.drain(..));
            }
        }
        operations
    }

    /// Takes batches of a part until it ends or must stop, or the entry is full.
    fn next_slice(&mut self, part: &mut PendingPart, size: &mut ImportEntrySize) -> ImportSlice {
        let mut slice = ImportSlice::new(part.result.next_offset + 1);
        while slice.goes_on && !part.rest.batches.is_empty() && !size.is_full() {
            self.take_batch(part, &mut slice, size);
        }
        if slice.goes_on && part.rest.batches.is_empty() {
            // The source has no records between the last batch and the end of the part.
            slice.stop_at(part.rest.next_offset + 1);
            part.result.complete = slice.next_seq > part.rest.next_offset;
        }
        slice
    }

    /// Checks the next batch of a part, and adds it to the slice if it is wanted and fits.
    fn take_batch(
        &mut self,
        part: &mut PendingPart,
        slice: &mut ImportSlice,
        size: &mut ImportEntrySize,
    ) {
        // The claims are what the batch's head says, unchecked.
        let (claimed_offset, claimed_next_seq, batch) = split_batch(&mut part.rest.batches);
        size.bytes += batch.len();
        size.batches += 1;
        let checked = part.check(batch, slice.next_seq - 1, &self.limits);
        let plain_bytes = match &checked {
            Ok(Some(batch)) => batch.plain_bytes,
            // A batch that is not kept may have cost the most that one can.
            Ok(None) | Err(_) => self.limits.plain_bytes_max,
        };
        self.plain_bytes_left = self.plain_bytes_left.saturating_sub(plain_bytes);
        match checked {
            // All of its records are copied already, or deleted on the source.
            Ok(None) => slice.goes_on = self.plain_bytes_left > 0,
            // It lies beyond what one operation may reach, so it is left to the next request.
            Ok(Some(batch)) if batch.seqs().end > slice.seq_max => {
                slice.stop_at(batch.seqs().start);
            }
            Ok(Some(batch)) => {
                slice.next_seq = batch.seqs().end;
                // The check keeps only the beginning of a batch that spans very many offsets. The
                // next request must then bring the rest.
                let is_whole = slice.next_seq == claimed_next_seq;
                slice.goes_on = is_whole && self.plain_bytes_left > 0;
                slice.batches.push(batch);
            }
            Err(why) => {
                part.result.refused_offset = why.offset().unwrap_or(claimed_offset);
                part.result.refusal = why.to_string();
                // The copy still passes over what the source has deleted.
                slice.stop_at(slice.next_seq.max(part.rest.first_offset + 1));
            }
        }
    }
}

impl Context {
    /// Appends as much of a request as its limits allow. The result of each part says where the
    /// next request goes on.
    pub(crate) async fn import_batches(
        &self,
        request: v1::ImportBatchesRequest,
        mut taken: Reservation,
        deadline: Instant,
    ) -> Result<Vec<v1::ImportResult>, ApiError> {
        let sizes = Vec::from_iter(request.parts.iter().map(|part| part.batches.len() as u64));
        let mut parts = self.check_import_parts(request)?;

        let submit = |operations| submit::begin_here(&self.node, Request::of(operations), deadline);
        let mut answers = Vec::new();
        let held = taken.bytes();
        while !parts.waiting.is_empty() && answers.len() < ENTRIES_MAX {
            // This is room for the decompression of one batch. It is given back after the entry.
            taken.make_room(held + parts.limits.plain_bytes_max).await;
            let input_bytes = parts.waiting.iter().map(|part| part.rest.batches.len()).sum();
            // The work may run on another thread, so it takes the parts and gives them back.
            let work = move || (parts.next_entry(), parts);
            let (operations, returned) = run_decompression(&self.node, input_bytes, work).await;
            parts = returned;
            taken.resize_anyway(held);
            answers.push(submit(operations));
        }

        let mut parts = Vec::from_iter(parts.done.into_iter().chain(parts.waiting));
        let trims = self.import_trims(&parts, deadline).await;
        // Each trim has two operations, which must share an entry.
        for pairs in trims.chunks(SPLIT_OPERATIONS / 2) {
            answers.push(submit(pairs.concat()));
        }

        let outcomes = futures_util::future::join_all(answers).await;
        let first_failure =
            outcomes.into_iter().enumerate().find_map(|(at, outcome)| Some((at, outcome.err()?)));
        if let Some((at, error)) = first_failure {
            let can_go_on = error.reason == Reason::Conflict || (at > 0 && error.is_retryable());
            if !can_go_on {
                return Err(error);
            }
            // Some entries are in the log, of this request or of an earlier one. So the importer
            // gets the ends that the streams really have, and goes on from there.
            let is_linearizable = true;
            let correct = |catalog: &Catalog| note_ends(catalog, &mut parts);
            self.node.inspect(is_linearizable, deadline, correct).await??;
        } else {
            for (part, bytes) in parts.iter().zip(sizes) {
                let written = bytes - part.rest.batches.len() as u64;
                self.node.count(Flow::Written, &part.stream, written);
            }
        }
        Ok(parts.into_iter().map(|part| part.result).collect())
    }

    /// Checks the names and offsets of a request, and the client's rights. It reads no batch.
    fn check_import_parts(&self, request: v1::ImportBatchesRequest) -> Result<Parts, ApiError> {
        let waiting =
            request.parts.into_iter().map(PendingPart::new).collect::<Result<VecDeque<_>, _>>()?;
        for part in &waiting {
            self.allow(Right::Operate, &part.stream)?;
        }
        if BTreeSet::from_iter(waiting.iter().map(|part| &part.stream)).len() < waiting.len() {
            return Err(invalid("a request has one part for each of its streams"));
        }
        let of_node = self.intake.limits;
        let limits = ImportLimits {
            record_bytes_max: of_node.record_bytes_ceiling(),
            plain_bytes_max: of_node.message_bytes_max(),
            zeroes_missing_times: request.zero_missing_times,
        };
        let plain_bytes_left = DECODED_FACTOR * limits.plain_bytes_max;
        Ok(Parts { waiting, done: Vec::new(), limits, plain_bytes_left })
    }

    /// Returns the operations that delete what the source has deleted.
    async fn import_trims(&self, parts: &[PendingPart], deadline: Instant) -> Vec<[Operation; 2]> {
        if parts.iter().all(|part| part.rest.first_offset == 0) {
            return Vec::new();
        }
        // Without the catalog, the trims are left to the next request.
        let is_linearizable = false;
        let Ok(catalog) = self.node.inspect(is_linearizable, deadline, Catalog::clone).await else {
            return Vec::new();
        };
        parts.iter().filter_map(|part| part.trim(&catalog)).collect()
    }
}

/// Replaces the results by the ends that the streams have.
fn note_ends(catalog: &Catalog, parts: &mut [PendingPart]) -> Result<(), ApiError> {
    for PendingPart { stream, rest, result } in parts {
        let next_seq = catalog.next_seq_of(rest.stream_id).ok_or_else(|| {
            of_stream(stream, ApiError::new(Reason::NotFound, "it was deleted during its import"))
        })?;
        *result = v1::ImportResult { next_offset: next_seq - 1, ..Default::default() };
    }
    Ok(())
}
