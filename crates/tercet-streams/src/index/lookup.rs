//! A search in the index for the first batch that reaches some [`Bounds`]. A read asks for "the batch with
//! record 17", and retention for "the first batch that is younger than a week".
//!
//! The numbers, times and sizes of a stream's batches only rise, so one binary search serves all bounds. A
//! batch that was copied has several rows, and the latest wins.

use std::sync::Arc;

use tercet_wal::DiskFile;

use super::{Corrupt, Index, IndexFile, Row};
use crate::format::Span;

/// A search for the first batch of a stream that reaches all of these bounds.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Bounds {
    pub(crate) stream: u64,
    /// The batch has this record or later ones.
    pub(crate) seq: u64,
    pub(crate) log_ms: u64,
    pub(crate) bytes_before: u64,
}

impl Bounds {
    pub(crate) const fn are_reached(&self, span: &Span) -> bool {
        span.stream == self.stream
            && span.next_seq() > self.seq
            && span.log_ms >= self.log_ms
            && span.bytes_before >= self.bytes_before
    }

    const fn is_before(&self, row: &Row) -> bool {
        row.span.stream <= self.stream && !self.are_reached(&row.span)
    }
}

/// A search in progress. The driver has searched the memory, and any thread can search the files.
#[derive(Debug)]
pub(crate) struct Lookup<F> {
    bounds: Bounds,
    /// The number of records from `bounds.seq` on for which rows are wanted.
    record_count: u64,
    first_index: u64,
    /// The best row so far, and those that continue it.
    rows: Vec<Row>,
    files: Vec<Arc<IndexFile<F>>>,
}

/// The most rows that a lookup returns.
const LOOKUP_ROWS: usize = 4096;

impl<F: DiskFile> Lookup<F> {
    /// Returns whether no file can have a better row.
    pub(crate) fn is_done(&self) -> bool {
        self.files.is_empty() || self.has_first()
    }

    fn has_first(&self) -> bool {
        self.rows.first().is_some_and(|row| row.span.first_seq <= self.bounds.seq)
    }

    /// Considers the rows of one source, from the first that is not before the bounds.
    fn offer(
        &mut self,
        mut next: impl FnMut() -> Result<Option<Row>, Corrupt>,
    ) -> Result<(), Corrupt> {
        let mut rows: Vec<Row> = Vec::new();
        while let Some(row) = next()?.filter(|row| row.span.stream == self.bounds.stream) {
            // A live batch of a trimmed entry has a copy elsewhere.
            let is_trimmed = row.place.index < self.first_index;
            match rows.last() {
                None if self.rows.first().is_some_and(|best| best.key() < row.key()) => break,
                None if is_trimmed => continue,
                Some(last) if is_trimmed || last.span.next_seq() != row.span.first_seq => break,
                None | Some(_) => rows.push(row),
            }
            let found = row.span.next_seq().saturating_sub(self.bounds.seq);
            if found >= self.record_count || rows.len() >= LOOKUP_ROWS {
                break;
            }
        }
        if !rows.is_empty() {
            self.rows = rows;
        }
        Ok(())
    }

    /// Searches the files, the newest first.
    pub(crate) fn run(mut self) -> Result<Vec<Row>, Corrupt> {
        while let Some(file) = self.files.pop().filter(|_| !self.has_first()) {
            let mut cursor = file.seek(|row| self.bounds.is_before(row))?;
            self.offer(|| Ok(cursor.peek()?.inspect(|_| cursor.advance())))?;
        }
        Ok(self.rows)
    }
}

impl<F: DiskFile> Index<F> {
    /// Begins a search for a batch, and for those after it that have `record_count` records. Unless the index
    /// is complete, it may find a later batch, or none.
    pub(crate) fn lookup(&self, bounds: Bounds, record_count: u64) -> Lookup<F> {
        let first_index = self.first_index;
        let mut lookup =
            Lookup { bounds, record_count, first_index, rows: Vec::new(), files: Vec::new() };
        for run in self.tables().filter_map(|table| table.runs.get(&bounds.stream)).flatten() {
            let mut rows = run[run.partition_point(|row| bounds.is_before(row))..].iter().copied();
            lookup.offer(|| Ok(rows.next())).expect("memory can be read");
        }
        if !lookup.has_first() {
            lookup.files.clone_from(&self.files);
        }
        lookup
    }
}
