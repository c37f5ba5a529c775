//! Checks the batches of an import, and appends them.
//!
//! A request has megabytes for many partitions. It becomes entries of the size that a producer makes, so that other
//! clients wait no longer than a producer would make them. Each entry is replicated while the next one is checked.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use tercet_client::{ApiError, Reason, v1};
use tercet_kafka::import::split_batch;
use tercet_replica::Request;
use tercet_streams::{
    Action, Catalog, CaughtUp, IMPORTED_OFFSET_MAX, IMPORTED_PART_SEQS_MAX, ImportAction,
    ImportError, ImportLimits, ImportedBatch, ImportedPart, Name, OPERATIONS_MAX, Operation,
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
/// A request takes no further batch when its records have so many times the size of a message without compression.
const DECODED_FACTOR: usize = 4;
/// The most entries with batches that a request makes.
const ENTRIES_MAX: usize = 16;

/// Returns the memory of a request with so many bytes and parts.
pub(crate) fn memory_of_batches(bytes: usize, parts: usize) -> usize {
    let batches = (bytes / tercet_kafka::BATCH_HEAD_BYTES).min(ENTRIES_MAX * ENTRY_BATCHES);
    bytes + parts * 1024 + batches * size_of::<ImportedBatch>()
}

/// A part of a request, as far as it is not in an entry yet.
struct PendingPart {
    stream: Name,
    rest: v1::ImportPart,
    result: v1::ImportResult,
}

/// The parts of a request, and the work that is left for them.
struct Parts {
    waiting: VecDeque<PendingPart>,
    done: Vec<PendingPart>,
    limits: ImportLimits,
    plain_bytes_left: usize,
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

    /// Checks the next batch, which must not begin before `offset`. Returns it, unless it has no wanted record.
    fn check(
        &self,
        batch: Bytes,
        offset: u64,
        limits: &ImportLimits,
    ) -> Result<Option<ImportedBatch>, ImportError> {
        let checked = ImportedBatch::check(batch, offset.max(self.rest.first_offset), limits)?;
        let fits = checked.iter().all(|it| it.seqs().end <= self.rest.next_offset + 1);
        if fits { Ok(checked) } else { Err(ImportError::Corrupt) }
    }

    /// Returns the operations that follow the trim of the source, if the stream reaches that far. Like retention,
    /// they wait for unfinished jobs.
    fn trim(&self, catalog: &Catalog) -> Option<[Operation; 2]> {
        let (first_offset, next_seq) = (self.rest.first_offset, self.result.next_offset + 1);
        let job_seq = catalog.awaited_job(self.rest.stream_id).map_or(u64::MAX, |(_, seq)| seq);
        let trim = Action::Trim(TrimTo::Before(job_seq.min(first_offset + 1)));
        // The source has deleted these keys, too.
        let trim = Operation { accepts_loss: true, ..Operation::new(self.stream.clone(), trim) };
        // The empty append fails if the import is finished.
        let guard =
            ImportedPart { first_seq: next_seq, batches: Vec::new(), next_seq, caught_up: None };
        (1..next_seq).contains(&first_offset).then(|| [trim, self.append(guard)])
    }
}

impl Parts {
    /// Returns the operations of the next entry.
    fn next_entry(&mut self) -> Vec<Operation> {
        let (mut operations, mut bytes, mut count) = (Vec::new(), 0, 0);
        let is_full = |bytes, count| bytes >= ENTRY_BYTES || count >= ENTRY_BATCHES;
        while operations.len() < OPERATIONS_MAX
            && !is_full(bytes, count)
            && let Some(mut part) = self.waiting.pop_front()
        {
            let first_seq = part.result.next_offset + 1;
            let (mut batches, mut next_seq) = (Vec::new(), first_seq);
            let (seq_max, mut goes_on) = (first_seq + IMPORTED_PART_SEQS_MAX, true);
            while goes_on && !part.rest.batches.is_empty() && !is_full(bytes, count) {
                let (offset, covers_seq, batch) = split_batch(&mut part.rest.batches);
                (bytes, count) = (bytes + batch.len(), count + 1);
                let checked = part.check(batch, next_seq - 1, &self.limits);
                // A batch that is not kept may have cost the most that one can.
                let kept = checked.as_ref().ok().and_then(Option::as_ref);
                let work = kept.map_or(self.limits.plain_bytes_max, |it| it.plain_bytes);
                self.plain_bytes_left = self.plain_bytes_left.saturating_sub(work);
                match checked {
                    Ok(None) => goes_on = self.plain_bytes_left > 0,
                    Ok(Some(batch)) if batch.seqs().end > seq_max => {
                        (next_seq, goes_on) = (batch.seqs().start.min(seq_max), false);
                    }
                    Ok(Some(batch)) => {
                        next_seq = batch.seqs().end;
                        goes_on = next_seq == covers_seq && self.plain_bytes_left > 0;
                        batches.push(batch);
                    }
                    Err(why) => {
                        part.result.refused_offset = why.offset().unwrap_or(offset);
                        (part.result.refusal, goes_on) = (why.to_string(), false);
                        next_seq = next_seq.max(part.rest.first_offset + 1).min(seq_max);
                    }
                }
            }
            if goes_on && part.rest.batches.is_empty() {
                next_seq = (part.rest.next_offset + 1).min(seq_max);
                (part.result.complete, goes_on) = (next_seq > part.rest.next_offset, false);
            }
            // The first time shows that the copy has begun, so that the source's later deletions count as missed.
            let begins = part.rest.offset == 0 && next_seq > part.rest.first_offset;
            let caught_up = part
                .rest
                .caught_up
                .filter(|_| part.result.complete || begins)
                .map(|it| CaughtUp { time_ms: it.time_ms, tombstone_ms: it.tombstone_ms });
            operations.push(part.append(ImportedPart { first_seq, batches, next_seq, caught_up }));
            part.result.next_offset = next_seq - 1;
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
}

impl Context {
    pub(crate) async fn import_batches(
        &self,
        request: v1::ImportBatchesRequest,
        mut taken: Reservation,
        deadline: Instant,
    ) -> Result<Vec<v1::ImportResult>, ApiError> {
        let sizes = Vec::from_iter(request.parts.iter().map(|it| it.batches.len() as u64));
        let waiting =
            request.parts.into_iter().map(PendingPart::new).collect::<Result<VecDeque<_>, _>>()?;
        waiting.iter().try_for_each(|part| self.allow(Right::Operate, &part.stream))?;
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
        let mut parts = Parts { waiting, done: Vec::new(), limits, plain_bytes_left };
        let submit = |operations| submit::begin_here(&self.node, Request::of(operations), deadline);
        let (mut answers, held) = (Vec::new(), taken.bytes());
        while !parts.waiting.is_empty() && answers.len() < ENTRIES_MAX {
            taken.make_room(held + limits.plain_bytes_max).await;
            let input_bytes = parts.waiting.iter().map(|part| part.rest.batches.len()).sum();
            let operations;
            (operations, parts) =
                run_decompression(&self.node, input_bytes, move || (parts.next_entry(), parts))
                    .await;
            taken.resize_anyway(held);
            answers.push(submit(operations));
        }
        let mut parts = Vec::from_iter(parts.done.into_iter().chain(parts.waiting));
        let mut trims = Vec::new();
        // Without the catalog, the trims are left to the next request.
        if parts.iter().any(|part| part.rest.first_offset > 0)
            && let Ok(catalog) = self.node.inspect(false, deadline, Catalog::clone).await
        {
            trims.extend(parts.iter().filter_map(|part| part.trim(&catalog)));
        }
        answers.extend(trims.chunks(OPERATIONS_MAX / 2).map(|it| submit(it.concat())));
        let outcomes = futures_util::future::join_all(answers).await;
        match outcomes.into_iter().enumerate().find_map(|(at, it)| Some((at, it.err()?))) {
            None => {
                for (part, bytes) in parts.iter().zip(sizes) {
                    self.node.count(
                        Flow::Written,
                        &part.stream,
                        bytes - part.rest.batches.len() as u64,
                    );
                }
            }
            Some((0, error)) if error.reason != Reason::Conflict => return Err(error),
            Some((_, error)) if !error.is_retryable() && error.reason != Reason::Conflict => {
                return Err(error);
            }
            // Some entries are in the log, of this request or of an earlier one.
            Some(_) => self.node.inspect(true, deadline, |it| note_ends(it, &mut parts)).await??,
        }
        Ok(parts.into_iter().map(|part| part.result).collect())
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
