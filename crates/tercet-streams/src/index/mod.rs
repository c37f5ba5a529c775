//! The index: which entry holds each batch. It lists applied entries only, and can be made again from
//! the log. A *row* says, for example, "records 17 to 19 of stream 4 are in entry 812". Plain entries need no
//! rows, because their headers count their records. The marker of an abort has a second row, under another id.
//!
//! ```text
//!  entries   ├── file ──────────┼─ file ─┼─ gap ─┼─ file ─┼─ frozen ─┼─ recent ─┤
//!            first index                                               catalog index
//! ```
//! The *recent* rows are in memory. After about a segment they are *frozen*, and a job writes them to a
//! sorted file, with a *checkpoint*: a copy of the catalog as of its last entry, the *catalog
//! index*. Eight neighbours of one level are merged to a file of the next level, so that a search
//! asks few files.
//!
//! A range that nothing covers is a *gap*: its file was lost or is corrupt, or the catalog came with a head.
//! Jobs fill it from the log. They skip a corrupt entry until it is repaired, so that it hides no records but
//! its own.

pub(crate) mod checkpoint;
pub(crate) mod file;
mod lookup;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use tercet_wal::{Disk, DiskFile, Entry, EntryPlace};

pub(crate) use self::file::{Corrupt, IndexFile, IndexRow};
use self::file::{FOLDER, IndexWriter, Label, Merge};
pub(crate) use self::lookup::{Lookup, LookupBounds};
use crate::catalog::Catalog;
use crate::format::EntryBody;

/// The number of files that a merge takes.
const MERGED: usize = 8;
/// The number of rows at which a table is frozen, however few bytes its entries have.
const ROWS_MAX: usize = 1 << 17;

/// The rows of a range of entries, in memory.
#[derive(Debug)]
pub(crate) struct IndexTable {
    entries: Range<u64>,
    /// The term of the last entry.
    term: u64,
    /// The rows of each stream, in *runs*: lists of batches that continue each other. The copy of
    /// an old batch does not continue the newest one, so copies begin runs of their own.
    runs: BTreeMap<u64, Vec<Vec<IndexRow>>>,
    row_count: usize,
    /// The size of the entries together.
    entry_bytes: u64,
}

impl IndexTable {
    const fn new(first: u64) -> Self {
        Self { entries: first..first, term: 0, runs: BTreeMap::new(), row_count: 0, entry_bytes: 0 }
    }

    fn add(&mut self, entry: &Entry, place: EntryPlace) {
        assert_eq!(place.index, self.entries.end, "the index sees each entry once");
        self.entries.end = place.index + 1;
        self.term = entry.header.term;
        self.entry_bytes += entry.frame.len() as u64;
        for batch in EntryBody::of(entry).into_iter().flat_map(EntryBody::batches) {
            self.push(IndexRow { span: batch.span, place });
            if let Some(marker) = batch.marker() {
                self.push(IndexRow { span: marker.row_for(batch.span), place });
            }
        }
    }

    fn push(&mut self, row: IndexRow) {
        let runs = self.runs.entry(row.span.stream).or_default();
        let continues =
            |run: &&mut Vec<IndexRow>| run[run.len() - 1].span.next_seq() == row.span.first_seq;
        match runs.iter_mut().rev().take(4).find(continues) {
            Some(run) => run.push(row),
            None => runs.push(vec![row]),
        }
        self.row_count += 1;
    }

    const fn is_full(&self, entry_bytes_max: u64) -> bool {
        self.entry_bytes >= entry_bytes_max || self.row_count >= ROWS_MAX
    }

    fn write<D: Disk>(&self, disk: &mut D, label: Label) -> io::Result<IndexFile<D::File>> {
        let mut writer = IndexWriter::create(disk, label)?;
        for runs in self.runs.values() {
            let mut rows: Vec<&IndexRow> = runs.iter().flatten().collect();
            rows.sort_by_key(|row| row.key());
            rows.into_iter().try_for_each(|row| writer.push(row))?;
        }
        writer.finish(disk)
    }
}

/// The index of all streams of one node.
#[derive(Debug)]
pub(crate) struct StreamIndex<F> {
    /// The id of the node's directory. A file with another id has the places of another disk.
    incarnation: u128,
    /// The files, by their first entry.
    files: Vec<Arc<IndexFile<F>>>,
    /// The tables that wait for their files, the oldest first.
    frozen: VecDeque<Arc<IndexTable>>,
    /// The rows of the entries up to the catalog index.
    recent: IndexTable,
    /// The rows of the first gap, as far as it is filled.
    filling: Option<IndexTable>,
    /// The first entry that needs rows.
    first_index: u64,
    /// The first gap, as of the last [`Self::refresh`].
    gap: Option<Range<u64>>,
    /// The corrupt entries that have no rows. They are no part of a gap.
    skipped: BTreeSet<u64>,
    /// The checkpoint that waits to be written.
    checkpoint: Option<Box<Catalog>>,
    merge: Option<Merge<F>>,
    /// The files that wait to be removed. Closing a large one takes time, so a job does that, too.
    obsolete: Vec<Arc<IndexFile<F>>>,
}

impl<F: DiskFile> StreamIndex<F> {
    /// Returns an index without rows for a catalog at this index.
    pub(crate) const fn new(incarnation: u128, catalog_index: u64) -> Self {
        Self {
            incarnation,
            files: Vec::new(),
            frozen: VecDeque::new(),
            recent: IndexTable::new(catalog_index + 1),
            filling: None,
            first_index: 0,
            gap: None,
            skipped: BTreeSet::new(),
            checkpoint: None,
            merge: None,
            obsolete: Vec::new(),
        }
    }

    /// Takes the files of the directory that `fits` accepts, and removes all others.
    /// `restored` is the id that stands for the incarnation in the files of a restore.
    pub(crate) fn open_files<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        restored: Option<u128>,
        fits: impl Fn(&Label) -> bool,
    ) {
        // A file that cannot be read or removed is only a gap.
        for name in disk.list(FOLDER).unwrap_or_default() {
            let name = format!("{FOLDER}/{name}");
            let is_usable = |IndexFile { label, .. }: &IndexFile<F>| {
                (label.incarnation == self.incarnation || Some(label.incarnation) == restored)
                    && label.entries.end <= self.recent.entries.start
                    && fits(label)
            };
            match IndexFile::open(disk, &name).filter(is_usable) {
                Some(file) => self.insert(file),
                None if name == checkpoint::CHECKPOINT => {}
                None => drop(disk.remove(&name)),
            }
        }
    }

    /// Adds a file. A file is dropped if another one covers all of its entries.
    fn insert(&mut self, file: IndexFile<F>) {
        let covers = |outer: &Label, inner: &Label| {
            outer.entries.start <= inner.entries.start && inner.entries.end <= outer.entries.end
        };
        self.files.retain(|old| old.label.entries != file.label.entries);
        self.obsolete.retain(|old| old.label.entries != file.label.entries);
        if self.files.iter().any(|old| covers(&old.label, &file.label)) {
            self.obsolete.push(Arc::new(file));
            return;
        }
        self.obsolete.extend(self.files.extract_if(.., |old| covers(&file.label, &old.label)));
        let at =
            self.files.partition_point(|old| old.label.entries.start < file.label.entries.start);
        self.files.insert(at, Arc::new(file));
    }

    /// Drops what is corrupt or trimmed, and finds the first gap. The entries from `first_index` on need
    /// rows, unless they are in `corrupt_entries`. Returns the name of a file that was corrupt.
    pub(crate) fn refresh(
        &mut self,
        first_index: u64,
        mut corrupt_entries: BTreeSet<u64>,
    ) -> Option<String> {
        self.first_index = first_index;
        let corrupt =
            self.files.iter().find(|file| file.is_corrupt()).map(|file| file.label.name());
        let is_useless = |file: &mut Arc<IndexFile<F>>| {
            file.is_corrupt() || file.label.entries.end <= first_index
        };
        self.obsolete.extend(self.files.extract_if(.., is_useless));
        self.frozen.retain(|table| table.entries.end > first_index);
        self.filling.take_if(|table| table.entries.end <= first_index);
        let tables = self.tables().map(|table| table.entries.clone());
        let mut ranges: Vec<_> =
            self.files.iter().map(|file| file.label.entries.clone()).chain(tables).collect();
        corrupt_entries.retain(|index| {
            (first_index..self.recent.entries.start).contains(index)
                && !ranges.iter().any(|range| range.contains(index))
        });
        self.skipped = corrupt_entries;
        ranges.extend(self.skipped.iter().map(|index| *index..index + 1));
        ranges.sort_by_key(|range| range.start);
        let mut next = first_index;
        self.gap = ranges.into_iter().find_map(|range| {
            let gap = next..range.start;
            next = next.max(range.end);
            (!gap.is_empty()).then_some(gap)
        });
        corrupt
    }

    fn tables(&self) -> impl DoubleEndedIterator<Item = &IndexTable> {
        self.frozen.iter().map(Arc::as_ref).chain(&self.filling).chain([&self.recent])
    }

    /// Returns the last entry that the index has seen.
    pub(crate) const fn last_index(&self) -> u64 {
        self.recent.entries.end - 1
    }

    /// Returns the first range of entries that has no rows, and can be read.
    pub(crate) fn gap(&self) -> Option<Range<u64>> {
        self.gap.clone()
    }

    /// Returns the corrupt entries that have no rows.
    pub(crate) const fn skipped(&self) -> &BTreeSet<u64> {
        &self.skipped
    }

    /// Returns whether every entry has its rows.
    pub(crate) fn is_complete(&self) -> bool {
        self.gap.is_none() && self.skipped.is_empty()
    }

    /// Returns whether the rows of a gap have to wait for the disk, so that they do not fill the memory.
    pub(crate) fn is_congested(&self) -> bool {
        self.frozen.len() >= 2
    }

    /// Returns all rows: those in memory, and the files with the others.
    pub(crate) fn rows(&self) -> (impl Iterator<Item = &IndexRow>, Vec<Arc<IndexFile<F>>>) {
        (
            self.tables().flat_map(|table| table.runs.values().flatten().flatten()),
            self.files.clone(),
        )
    }

    /// Returns the number of rows, those of dead batches included.
    pub(crate) fn row_count(&self) -> u64 {
        let in_memory = self.tables().map(|table| table.row_count as u64);
        in_memory.chain(self.files.iter().map(|file| file.label.row_count)).sum()
    }

    /// Returns the length of the files together.
    pub(crate) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.label.bytes()).sum()
    }

    /// Adds the entry that the catalog has just applied. After `entry_bytes_max`, the rows are frozen.
    pub(crate) fn add(
        &mut self,
        entry: &Entry,
        place: EntryPlace,
        catalog: &Catalog,
        entry_bytes_max: u64,
    ) {
        self.recent.add(entry, place);
        // The checkpoints must not take more writing than the log does.
        let checkpoint_bytes = catalog.bytes() as u64;
        // If the jobs lag, fewer and larger files let them catch up.
        let bytes_max =
            if self.has_unstored() { u64::MAX } else { entry_bytes_max.max(checkpoint_bytes) };
        if self.recent.is_full(bytes_max) {
            self.request_checkpoint(catalog);
        }
    }

    /// Lets the next jobs store the recent rows and the catalog, so that a start reads no entry up to here.
    pub(crate) fn request_checkpoint(&mut self, catalog: &Catalog) {
        self.skip_to(catalog.index());
        self.checkpoint = Some(Box::new(catalog.clone()));
    }

    /// Returns whether rows or a checkpoint wait for a job that stores them.
    pub(crate) fn has_unstored(&self) -> bool {
        !self.frozen.is_empty() || self.checkpoint.is_some()
    }

    /// Freezes the recent rows, and goes on after this entry.
    pub(crate) fn skip_to(&mut self, catalog_index: u64) {
        let table = std::mem::replace(&mut self.recent, IndexTable::new(catalog_index + 1));
        self.freeze(table);
    }

    fn freeze(&mut self, table: IndexTable) {
        if !table.entries.is_empty() {
            self.frozen.push_back(Arc::new(table));
        }
    }

    /// Adds an entry if it is the first one of the first gap.
    pub(crate) fn fill(&mut self, entry: &Entry, place: EntryPlace, entry_bytes_max: u64) {
        let Some(gap) = self.gap.clone().filter(|gap| gap.start == place.index) else { return };
        if let Some(other) = self.filling.take_if(|table| table.entries.end != gap.start) {
            self.freeze(other);
        }
        let mut table = self.filling.take().unwrap_or_else(|| IndexTable::new(gap.start));
        table.add(entry, place);
        self.gap = Some(gap.start + 1..gap.end);
        if table.entries.end == gap.end || table.is_full(entry_bytes_max) {
            self.freeze(table);
            self.refresh(self.first_index, self.skipped.clone());
        } else {
            self.filling = Some(table);
        }
    }

    /// Returns the next work on files. A merge begins only if twice its bytes are below `spare_bytes`.
    pub(crate) fn begin_job(&mut self, spare_bytes: u64) -> Option<IndexJob<F>> {
        let work = if let Some(table) = self.frozen.front() {
            let label = Label {
                incarnation: self.incarnation,
                entries: table.entries.clone(),
                term: table.term,
                level: 0,
                row_count: 0,
            };
            IndexWork::Table(Arc::clone(table), label)
        } else if let Some(checkpoint) = self.checkpoint.take() {
            IndexWork::Checkpoint(self.incarnation, checkpoint)
        } else if let Some(merge) = self.merge.take().or_else(|| self.plan_merge(spare_bytes)) {
            IndexWork::Merge(Box::new(merge), self.first_index)
        } else if self.obsolete.is_empty() {
            return None;
        } else {
            IndexWork::Nothing
        };
        Some(IndexJob { obsolete: std::mem::take(&mut self.obsolete), work, result: Ok(None) })
    }

    fn plan_merge(&self, spare_bytes: u64) -> Option<Merge<F>> {
        let are_neighbours = |pair: &[Arc<IndexFile<F>>]| {
            let a = &pair[0].label;
            let b = &pair[1].label;
            a.level == b.level && a.entries.end == b.entries.start
        };
        let fits = |files: &&[Arc<IndexFile<F>>]| {
            files.windows(2).all(are_neighbours)
                && files.iter().map(|file| 2 * file.label.bytes()).sum::<u64>() < spare_bytes
        };
        self.files.windows(MERGED).find(fits).map(Merge::new)
    }

    /// Takes the result of a job. After an error, the work is planned again.
    pub(crate) fn end_job(&mut self, job: IndexJob<F>) -> io::Result<()> {
        match (job.result?, job.work) {
            (Some(file), work) => {
                if let IndexWork::Table(written, _) = work {
                    self.frozen.retain(|table| !Arc::ptr_eq(table, &written));
                }
                self.insert(file);
            }
            (None, IndexWork::Merge(merge, _)) => self.merge = Some(*merge),
            (None, IndexWork::Table(..) | IndexWork::Checkpoint(..) | IndexWork::Nothing) => {}
        }
        Ok(())
    }
}

/// Work on the files of the index, for any thread.
#[derive(Debug)]
pub(crate) struct IndexJob<F> {
    obsolete: Vec<Arc<IndexFile<F>>>,
    work: IndexWork<F>,
    result: io::Result<Option<IndexFile<F>>>,
}

#[derive(Debug)]
enum IndexWork<F> {
    Table(Arc<IndexTable>, Label),
    /// The incarnation, and the catalog.
    Checkpoint(u128, Box<Catalog>),
    /// A slice of a merge, with the first index of the log.
    Merge(Box<Merge<F>>, u64),
    Nothing,
}

impl<F: DiskFile> IndexJob<F> {
    pub(crate) fn run<D: Disk<File = F>>(&mut self, disk: &mut D) {
        for file in self.obsolete.drain(..) {
            // If this fails, the next start removes the file.
            let _ = disk.discard(&file.label.name(), &file.file);
        }
        self.result = match &mut self.work {
            IndexWork::Table(table, label) => {
                let written = table.write(disk, label.clone());
                if written.is_err() {
                    file::discard(disk, label);
                }
                written.map(Some)
            }
            IndexWork::Merge(merge, first_index) => {
                let merged = merge.run(disk, *first_index);
                if merged.is_err() {
                    file::discard(disk, &merge.label);
                }
                merged
            }
            IndexWork::Checkpoint(incarnation, catalog) => {
                checkpoint::store(disk, &checkpoint::encode(*incarnation, catalog)).map(|()| None)
            }
            IndexWork::Nothing => Ok(None),
        };
    }
}

/// Removes the index and the checkpoint, which a start then makes again from the log.
///
/// # Errors
/// Returns the error of the file system.
pub fn remove_files<D: Disk>(disk: &mut D) -> io::Result<()> {
    disk.list(FOLDER)?.iter().try_for_each(|name| disk.remove(&format!("{FOLDER}/{name}")))
}
