//! A leader's decisions on an import, which copies a topic from another cluster with its offsets.
//! It begins in an unused topic, appends *parts*, and finishes.
//!
//! A part has the batches of the source in a range of numbers. It names the number at which the
//! stream must end so far, so that a repetition doubles no record. A *gap* is a range in which the
//! source has no records. The next batch covers it, or else empty batches do.
//!
//! `Draft` is the entry that a leader is making. Its catalog is as of the end of the log, and shows
//! each change at once.

use std::borrow::Cow;

use super::ImportChange;
use crate::format::Change;
use crate::format::kafka::{BatchWriter, IMPORTED_OFFSET_MAX, IMPORTED_SEQS_MAX, ImportedBatch};
use crate::leader::draft::Draft;
use crate::{
    CaughtUp, DEFAULT_ID, IMPORTED_PART_SEQS_MAX, ImportAction, ImportedPart, Name,
    SOURCE_BYTES_MAX, StreamRefusal,
};

const IN_USE: StreamRefusal = StreamRefusal::Invalid(
    "it is in use, and an import needs a new topic: delete it first (tercet stream delete)",
);
const NOT_IMPORTING: StreamRefusal =
    StreamRefusal::Invalid("it is not being imported, or its import is finished");

impl<'a> Draft<'a> {
    /// Makes a step of an import in the stream with an id.
    pub(crate) fn step_import(
        &mut self,
        id: u64,
        name: &Name,
        step: &'a ImportAction,
    ) -> Result<u64, StreamRefusal> {
        match step {
            ImportAction::Begin(source) => self.begin_import(id, name, source),
            ImportAction::Append(part) => self.import(id, part),
            ImportAction::Finish(next_seqs) => self.finish_import(name, next_seqs).map(|()| id),
        }
    }

    fn begin_import(&mut self, id: u64, name: &Name, source: &str) -> Result<u64, StreamRefusal> {
        if !(1..=SOURCE_BYTES_MAX).contains(&source.len()) {
            return Err(StreamRefusal::Invalid("the name of a source has 1 to 255 bytes"));
        }
        let first = self.stream(id);
        let ids = self.catalog().partitions(name);
        if first.is_importing()
            && first.import.as_ref().is_some_and(|import| *import.source == *source)
        {
            return Ok(id);
        }
        if id == DEFAULT_ID || !ids.iter().all(|id| self.stream(*id).is_unused()) {
            return Err(IN_USE);
        }
        for own in ids {
            // Only partition 0 stores the name of the source.
            let source = if own == id { source } else { "" };
            self.change(own, Change::Import(ImportChange::Begin(source.into())));
            self.check_room_of(own)?;
        }
        Ok(id)
    }

    /// Appends a part to the stream with an id, and returns the number at which that ends then.
    fn import(&mut self, id: u64, part: &'a ImportedPart) -> Result<u64, StreamRefusal> {
        let ImportedPart { first_seq, ref batches, next_seq, caught_up } = *part;
        if !self.stream(id).is_importing() {
            return Err(NOT_IMPORTING);
        }
        let own_seq = self.stream(id).extent.next_seq;
        if first_seq != own_seq {
            return Err(StreamRefusal::Conflict { next_seq: own_seq });
        }
        let ends = batches.iter().flat_map(|batch| [batch.seqs().start, batch.seqs().end]);
        let next_max = (first_seq + IMPORTED_PART_SEQS_MAX).min(IMPORTED_OFFSET_MAX);
        if ![first_seq].into_iter().chain(ends).chain([next_seq, next_max]).is_sorted() {
            return Err(StreamRefusal::Invalid("the offsets of the batches fall, or are too high"));
        }
        for batch in batches {
            // A batch covers the gap before it, unless both together have too many numbers.
            if batch.seqs().end - self.stream(id).extent.next_seq > IMPORTED_SEQS_MAX {
                self.cover_gap(id, batch.seqs().start);
            }
            self.append_imported(id, Cow::Borrowed(batch));
        }
        self.cover_gap(id, next_seq);
        if let Some(CaughtUp { time_ms, tombstone_ms }) = caught_up {
            // A client has sent these numbers, and nodes could not decode an entry with far higher
            // ones.
            let time_ms = time_ms.min(u64::MAX / 4);
            let tombstone_ms = tombstone_ms.min(u64::MAX / 4);
            self.change(
                id,
                Change::Import(ImportChange::CaughtUp(CaughtUp { time_ms, tombstone_ms })),
            );
        }
        Ok(next_seq)
    }

    /// Appends empty batches until a stream ends at `next_seq`.
    fn cover_gap(&mut self, id: u64, next_seq: u64) {
        while let first_seq = self.stream(id).extent.next_seq
            && first_seq < next_seq
        {
            let seqs = first_seq..next_seq.min(first_seq + BatchWriter::SEQS_MAX);
            self.append_imported(id, Cow::Owned(ImportedBatch::gap(&seqs)));
        }
    }

    /// Ends the import of a topic, if its partitions end at `next_seqs`. A repetition passes,
    /// because it is compared with the ends at which the import was finished.
    fn finish_import(&mut self, name: &Name, next_seqs: &[u64]) -> Result<(), StreamRefusal> {
        let ids = self.catalog().partitions(name);
        let end_of = |id: &u64| {
            let stream = self.stream(*id);
            Some(stream.import.as_ref()?.final_seq.unwrap_or(stream.extent.next_seq))
        };
        // Partitions that were added after the import have no row.
        let ends = Vec::from_iter(ids.iter().map_while(end_of));
        if ends.is_empty() {
            return Err(NOT_IMPORTING);
        }
        if ends != next_seqs {
            return Err(StreamRefusal::Invalid(
                "its partitions have other ends by now: stop all other importers, and finish again",
            ));
        }
        for id in ids {
            if self.stream(id).is_importing() {
                self.change(id, Change::Import(ImportChange::Finish));
            }
        }
        Ok(())
    }
}
