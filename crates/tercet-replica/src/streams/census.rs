//! A pass over the index that finds what the catalog cannot say: by how much the sizes of the streams
//! exceed their bytes in the log, and whether corrupt entries hold live batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tercet_wal::DiskFile;

use super::batch::OVERHEAD_BYTES;
use super::catalog::{Catalog, DEFAULT_ID};
use super::index::Index;
use super::index_file::{Corrupt, IndexFile, Row};

/// The number of blocks that one job reads: about 2 MiB.
const SLICE_BLOCKS: u64 = 512;

/// The result of a census.
#[derive(Default, Debug)]
pub(crate) struct Tally {
    /// The corrupt entries without a live batch that lacks a copy. A dead batch stays dead.
    pub(crate) dead: BTreeSet<u64>,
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
    /// The first record of each stream.
    firsts: BTreeMap<u64, u64>,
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
    /// Begins with a tally of what the index lacks, whose `dead` are the entries to examine.
    pub(crate) fn new(catalog: &Catalog, index: &Index<F>, from: u64, tally: Tally) -> Self {
        assert!(index.gap().is_none(), "an entry without rows holds no batch");
        let firsts =
            catalog.by_id(0).map(|(id, stream)| (id, stream.extent.cut.first_seq)).collect();
        let ((in_memory, files), plain_bytes) = (index.rows(), catalog.plain_bytes);
        let mut census = Self { firsts, from, plain_bytes, plain_index: 0, files, block: 0, tally };
        in_memory.for_each(|row| census.count(row));
        census
    }

    /// Reads a slice of the files. Returns the result after the last one.
    pub(crate) fn advance(&mut self) -> Result<Option<Tally>, Corrupt> {
        for _ in 0..SLICE_BLOCKS {
            let Some(file) = self.files.last() else {
                return Ok(Some(std::mem::take(&mut self.tally)));
            };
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

    fn count(&mut self, Row { span, place }: &Row) {
        let is_live = self.firsts.get(&span.stream).is_some_and(|first| span.next_seq() > *first);
        if !is_live || place.index < self.from {
            return;
        }
        self.tally.dead.remove(&place.index);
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
