//! A pass over the index that finds what the catalog cannot say: by how much the sizes of the streams
//! exceed their bytes in the log, and which live records corrupt entries hold.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tercet_wal::DiskFile;

use super::batch::OVERHEAD_BYTES;
use super::catalog::{Catalog, DEFAULT_ID};
use super::index::Index;
use super::index_file::{Corrupt, IndexFile, Row};
use super::runs::Runs;

/// The number of blocks that one job reads: about 2 MiB.
const SLICE_BLOCKS: u64 = 512;

/// The result of a census.
#[derive(Default, Debug)]
pub(crate) struct Tally {
    /// The corrupt entries without a live batch that lacks a copy. A dead batch stays dead.
    pub(crate) dead: BTreeSet<u64>,
    /// The first live records of each stream that no intact entry holds, by the id of the stream.
    pub(crate) lost: BTreeMap<u64, Range<u64>>,
    /// The number of live batches, without those of plain records.
    pub(crate) batches: u64,
    /// The size that the catalog counts for the live plain records.
    pub(crate) plain_counted: u64,
    /// An upper bound of their bytes in the log.
    pub(crate) plain_stored: u64,
}

impl Tally {
    /// Returns the part of the streams' sizes that copies of their records do not take.
    pub(crate) const fn overcount(&self) -> u64 {
        self.batches * OVERHEAD_BYTES + self.plain_counted.saturating_sub(self.plain_stored)
    }
}

/// A census in progress, as of the catalog with which it began. Any thread can continue it.
#[derive(Debug)]
pub(crate) struct Census<F> {
    /// The live records of each stream.
    live: BTreeMap<u64, Range<u64>>,
    /// The corrupt entries, and those of them that have no rows.
    corrupt: BTreeSet<u64>,
    skipped: BTreeSet<u64>,
    /// The records in intact entries. They are collected only while an entry is corrupt.
    intact: Runs,
    /// The first entry whose live batches have no later copies.
    from: u64,
    plain_bytes: u64,
    /// The entry with the last copy of plain records that was counted.
    plain_index: u64,
    /// The files that are left, and the next block of the last one.
    files: Vec<Arc<IndexFile<F>>>,
    block: u64,
    tally: Tally,
}

impl<F: DiskFile> Census<F> {
    /// Begins with what the index lacks: the tally of the plain entries, and the records in the intact ones.
    /// `tally.dead` has the entries of `corrupt` that may be dead.
    pub(crate) fn new(
        catalog: &Catalog,
        index: &Index<F>,
        from: u64,
        corrupt: BTreeSet<u64>,
        (tally, intact_plain): (Tally, Vec<Range<u64>>),
    ) -> Self {
        assert!(index.gap().is_none(), "an intact entry without rows holds no batch");
        let live =
            catalog.by_id(0).map(|(id, it)| (id, it.extent.cut.first_seq..it.extent.next_seq));
        let mut intact = Runs::default();
        intact_plain.into_iter().for_each(|seqs| intact.note_numbers(DEFAULT_ID, seqs));
        let (in_memory, files) = index.rows();
        let mut census = Self {
            live: live.collect(),
            corrupt,
            skipped: index.skipped().clone(),
            intact,
            from,
            plain_bytes: catalog.plain_bytes,
            plain_index: 0,
            files,
            block: 0,
            tally,
        };
        in_memory.for_each(|row| census.count(row));
        census
    }

    /// Reads a slice of the files. Returns the result after the last one.
    pub(crate) fn advance(&mut self) -> Result<Option<Tally>, Corrupt> {
        for _ in 0..SLICE_BLOCKS {
            let Some(file) = self.files.last() else { return Ok(Some(self.finish())) };
            if self.block < file.block_count() {
                file.block(self.block)?.iter().for_each(|row| self.count(row));
                self.block += 1;
            } else {
                self.files.pop();
                self.block = 0;
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Tally {
        let mut tally = std::mem::take(&mut self.tally);
        if !self.corrupt.is_empty() {
            let gap = |(id, live): (&u64, _)| Some((*id, self.intact.first_gap(*id, live)?));
            tally.lost = self.live.iter().filter_map(gap).collect();
        }
        // An entry without rows may hold any record that was not found.
        if !tally.lost.is_empty() {
            tally.dead.retain(|index| *index < self.from || !self.skipped.contains(index));
        }
        tally
    }

    fn count(&mut self, Row { span, place }: &Row) {
        let is_live = self.live.get(&span.stream).is_some_and(|live| span.next_seq() > live.start);
        if !is_live || place.index < self.from {
            return;
        }
        self.tally.dead.remove(&place.index);
        if !self.corrupt.is_empty() && !self.corrupt.contains(&place.index) {
            self.intact.note_numbers(span.stream, span.first_seq..span.next_seq());
        }
        let as_plain = |count: u64| count.saturating_mul(self.plain_bytes);
        if span.stream != DEFAULT_ID || span.bytes_before != as_plain(span.first_seq) {
            self.tally.batches += 1;
            return;
        }
        self.tally.plain_counted += as_plain(span.count.into());
        if std::mem::replace(&mut self.plain_index, place.index) != place.index {
            self.tally.plain_stored += u64::from(place.bytes);
        }
    }
}
