//! A search in the index for the first batch that reaches some [`LookupBounds`]. A read asks for "the batch with
//! record 17", and retention for "the first batch that is younger than a week".
//!
//! The numbers, times and sizes of a stream's batches only rise, so one binary search serves all bounds. A
//! batch that was copied has several rows, and the latest wins.
//!
//! A *row* says which entry holds a batch. The newest rows are in memory, in *runs*: lists of
//! batches that continue each other. The older ones are in sorted files. A search has two steps:
//! each run or file *offers* its first row that reaches the bounds, and the earliest batch wins.
//! The rows that continue this batch then *extend* the result.

use std::sync::Arc;

use tercet_wal::DiskFile;

use super::{Corrupt, IndexFile, IndexRow, StreamIndex};
use crate::format::Span;

/// A search for the first batch of a stream that reaches all of these bounds.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LookupBounds {
    pub(crate) stream: u64,
    /// The batch has this record or later ones.
    pub(crate) seq: u64,
    /// Its log time is at least this.
    pub(crate) log_ms: u64,
    /// The earlier batches of its stream have at least this size together.
    pub(crate) bytes_before: u64,
}

impl LookupBounds {
    pub(crate) const fn are_reached(&self, span: &Span) -> bool {
        span.stream == self.stream
            && span.next_seq() > self.seq
            && span.log_ms >= self.log_ms
            && span.bytes_before >= self.bytes_before
    }

    const fn is_before(&self, row: &IndexRow) -> bool {
        row.span.stream <= self.stream && !self.are_reached(&row.span)
    }
}

/// A search in progress. The driver has searched the memory, and any thread can search the files.
#[derive(Debug)]
pub(crate) struct Lookup<F> {
    bounds: LookupBounds,
    /// The number of records from `bounds.seq` on for which rows are wanted.
    record_count: u64,
    rows_max: usize,
    /// The entries before this one are trimmed, so their rows do not count.
    first_index: u64,
    /// The best row so far, and those that continue it.
    rows: Vec<IndexRow>,
    /// The files that are left to search, the oldest first.
    files: Vec<Arc<IndexFile<F>>>,
}

impl<F: DiskFile> Lookup<F> {
    /// Returns whether no file can have a better row.
    pub(crate) fn is_done(&self) -> bool {
        self.files.is_empty() || self.has_first()
    }

    /// Returns whether the best row has the record `bounds.seq`, so that no earlier batch can
    /// match.
    fn has_first(&self) -> bool {
        self.rows.first().is_some_and(|row| row.span.first_seq <= self.bounds.seq)
    }

    /// Considers a row as the first one. Returns `false` if its entry is trimmed: a live batch then has a copy.
    fn offer(&mut self, row: IndexRow) -> bool {
        let is_kept = row.place.index >= self.first_index;
        if is_kept && self.rows.first().is_none_or(|best| row.key() <= best.key()) {
            self.rows = vec![row];
        }
        is_kept
    }

    /// Adds a row if it is the next one. Returns whether the row after it may be of use.
    fn extend(&mut self, row: IndexRow) -> bool {
        let Some(next_seq) = self.rows.last().map(|last| last.span.next_seq()) else {
            return false;
        };
        let is_of_use = row.span.stream == self.bounds.stream
            && row.span.first_seq <= next_seq
            && next_seq.saturating_sub(self.bounds.seq) < self.record_count
            && self.rows.len() < self.rows_max;
        if is_of_use && row.span.first_seq == next_seq && row.place.index >= self.first_index {
            self.rows.push(row);
        }
        is_of_use
    }

    /// Searches the files, the newest first, and follows the stream through those that it has searched.
    pub(crate) fn run(mut self) -> Result<Vec<IndexRow>, Corrupt> {
        let mut cursors = Vec::new();
        while !self.has_first()
            && let Some(file) = self.files.pop()
        {
            let mut cursor = file.seek(|row| self.bounds.is_before(row))?;
            while let Some(row) = cursor.peek()?.filter(|row| row.span.stream == self.bounds.stream)
            {
                if self.offer(row) {
                    cursors.push(cursor);
                    break;
                }
                cursor.advance();
            }
        }
        for mut cursor in cursors.into_iter().rev() {
            while cursor.peek()?.is_some_and(|row| self.extend(row)) {
                cursor.advance();
            }
        }
        Ok(self.rows)
    }
}

impl<F: DiskFile> StreamIndex<F> {
    /// Begins a search for a batch. Unless the index is complete, it may find a later one, or none.
    pub(crate) fn lookup(&self, bounds: LookupBounds) -> Lookup<F> {
        self.lookup_many(bounds, 1, 1)
    }

    /// Does the same, and adds following batches, up to so many records and rows.
    pub(crate) fn lookup_many(
        &self,
        bounds: LookupBounds,
        record_count: u64,
        rows_max: usize,
    ) -> Lookup<F> {
        let mut lookup = Lookup {
            bounds,
            record_count,
            rows_max,
            first_index: self.first_index,
            rows: Vec::new(),
            files: Vec::new(),
        };
        let runs = || {
            let runs = self.tables().filter_map(|table| table.runs.get(&bounds.stream)).flatten();
            runs.map(|run| run[run.partition_point(|row| bounds.is_before(row))..].iter())
        };
        // Each run offers its first row whose entry is not trimmed.
        for run in runs() {
            for row in run {
                if lookup.offer(*row) {
                    break;
                }
            }
        }
        if lookup.has_first() || self.files.is_empty() {
            for run in runs().rev() {
                for row in run {
                    if !lookup.extend(*row) {
                        break;
                    }
                }
            }
        } else {
            lookup.files.clone_from(&self.files);
        }
        lookup
    }
}
