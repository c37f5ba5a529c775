//! A census: a pass over the whole index, which answers two questions that the catalog cannot.
//!
//! 1. *How much is really live?* A stream's size counts 256 bytes for each batch that a copy does
//!    not take. With a million tiny batches, that hides 256 MB of dead bytes, which a nearly full
//!    disk needs.
//! 2. *What did a corrupt entry hold?* If no node can repair it, but all live records are found in
//!    other entries, the cleaner can trim it and nothing is lost.
//!
//! A leader takes one only while it is short of space, or has such an entry. The answers are its
//! [`Tally`].
//!
//! The index has a *row* for each batch, which names its entry. A batch is *live* while its stream
//! holds one of its records. Each corrupt entry counts as dead until a live row names it. *Plain*
//! entries have only values of `default`. They have no rows, so their headers are counted instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tercet_wal::DiskFile;

use super::view::LeaderView;
use crate::DEFAULT_ID;
use crate::format::{OVERHEAD_BYTES, Span};
use crate::index::{Corrupt, IndexFile, IndexRow, StreamIndex};
use crate::runs::Runs;

/// The pause after a census is this many times its duration, and [`PAUSE_MIN`] at least.
const PAUSE_TIMES: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(500);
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
    /// Returns these corrupt entries up to the first one that may hold something live.
    pub(crate) fn dead_prefix(&self, corrupt: impl Iterator<Item = u64>) -> Vec<u64> {
        corrupt.take_while(|index| self.dead.contains(index)).collect()
    }

    /// Returns the part of the streams' sizes that copies of their records do not take.
    pub(crate) const fn overcount(&self) -> u64 {
        self.batches * OVERHEAD_BYTES + self.plain_counted.saturating_sub(self.plain_stored)
    }
}

/// A leader's censuses.
#[derive(Debug)]
pub(crate) struct Census<F> {
    /// The result of the last one.
    pub(crate) tally: Tally,
    /// What the last one began with.
    basis: Option<CensusBasis>,
    stage: CensusStage<F>,
}

/// A census with the same basis as the last one would find nothing new.
#[derive(PartialEq, Eq, Debug)]
struct CensusBasis {
    catalog_index: u64,
    corrupt: BTreeSet<u64>,
}

#[derive(Debug)]
enum CensusStage<F> {
    /// The next one may begin at this time.
    Idle(Duration),
    /// The job is here between two of its slices.
    Counting(Option<Box<CensusJob<F>>>),
}

impl<F: DiskFile> Census<F> {
    pub(super) fn new() -> Self {
        Self { tally: Tally::default(), basis: None, stage: CensusStage::Idle(Duration::ZERO) }
    }

    /// Begins a census, if one may find something new.
    pub(super) fn plan(&mut self, view: &LeaderView<'_>, index: &StreamIndex<F>) {
        if !matches!(self.stage, CensusStage::Idle(at) if at <= view.node.now)
            || index.gap().is_some()
        {
            return;
        }
        let is_lost = |index: &u64| view.node.has_lost_entry && *index <= view.catalog.index();
        let corrupt: BTreeSet<u64> = view.corrupt.iter().copied().filter(is_lost).collect();
        let basis = CensusBasis { catalog_index: view.catalog.index(), corrupt: corrupt.clone() };
        if self.basis.as_ref() != Some(&basis) {
            self.basis = Some(basis);
            self.stage =
                CensusStage::Counting(Some(Box::new(CensusJob::new(view, index, corrupt))));
        }
    }

    pub(crate) const fn take_job(&mut self) -> Option<Box<CensusJob<F>>> {
        if let CensusStage::Counting(job) = &mut self.stage { job.take() } else { None }
    }

    pub(crate) fn end_job(&mut self, now: Duration, mut job: Box<CensusJob<F>>) {
        // Otherwise it was begun in an earlier term.
        let CensusStage::Counting(next @ None) = &mut self.stage else { return };
        match job.is_done {
            Ok(false) => {
                *next = Some(job);
                return;
            }
            Ok(true) => self.tally = job.finish(),
            Err(Corrupt) => self.basis = None,
        }
        let took = now.saturating_sub(job.begun_at);
        self.stage = CensusStage::Idle(now + PAUSE_MIN.max(took * PAUSE_TIMES));
    }
}

/// A census in progress, as of the catalog with which it began. Any thread can continue it.
#[derive(Debug)]
pub(crate) struct CensusJob<F> {
    begun_at: Duration,
    /// Whether all files are read, or else that one of them is corrupt.
    is_done: Result<bool, Corrupt>,
    /// The live records of each stream.
    live: BTreeMap<u64, Range<u64>>,
    /// The corrupt entries, and those of them that have no rows.
    corrupt: BTreeSet<u64>,
    skipped: BTreeSet<u64>,
    /// The records in intact entries. They are collected only while an entry is corrupt.
    intact: Runs,
    /// The first entry whose live batches have no later copies.
    from: u64,
    /// The size that the catalog counts for each plain record.
    plain_bytes: u64,
    /// The entry with the last copy of plain records that was counted.
    plain_index: u64,
    /// The files that are left, and the next block of the last one.
    files: Vec<Arc<IndexFile<F>>>,
    block: u64,
    tally: Tally,
}

impl<F: DiskFile> CensusJob<F> {
    fn new(view: &LeaderView<'_>, index: &StreamIndex<F>, corrupt: BTreeSet<u64>) -> Self {
        let catalog = view.catalog;
        let (in_memory, files) = index.rows();
        let mut census = Self {
            begun_at: view.node.now,
            is_done: Ok(false),
            live: catalog.by_id(0).map(|(id, stream)| (id, stream.extent.seqs())).collect(),
            tally: Tally { dead: corrupt.clone(), ..Tally::default() },
            corrupt,
            skipped: index.skipped().clone(),
            intact: Runs::default(),
            from: view.log.first_index().max(catalog.cleaned + 1),
            plain_bytes: catalog.plain_bytes,
            plain_index: 0,
            files,
            block: 0,
        };
        census.count_plain(view);
        for row in in_memory {
            census.count(row);
        }
        census
    }

    /// Counts the plain entries, which have no rows, by their headers.
    fn count_plain(&mut self, view: &LeaderView<'_>) {
        let catalog = view.catalog;
        // The plain entries end at `since`, the entry that begins the catalog.
        let plain = self.from..view.catalog.since.unwrap_or(0);
        if plain.is_empty() {
            return;
        }
        let span_of = |index| Some(Span::plain(&view.log.header(index)?, catalog.plain_bytes));
        let is_dead = |span: Span| span.count == 0 || !catalog.is_live(&span);
        self.tally
            .dead
            .retain(|index| !plain.contains(index) || span_of(*index).is_some_and(is_dead));
        let seqs_of = |first, end| Some(span_of(first)?.first_seq..span_of(end)?.first_seq);
        if let Some(seqs) = seqs_of(plain.start, plain.end) {
            let count = seqs.end.saturating_sub(seqs.start.max(catalog.default_seqs().start));
            // They take at most the files up to the segment in which they end.
            let last = view.segments.iter().find(|end| end.index >= plain.end);
            self.tally.plain_counted = count * catalog.plain_bytes;
            self.tally.plain_stored = view.sizes.files - last.map_or(0, |last| last.bytes_after);
        }
        // The records between the corrupt entries are intact.
        let corrupt = view.corrupt.iter().copied().filter(|index| plain.contains(index));
        let mut first = plain.start;
        for end in corrupt.chain([plain.end]) {
            self.intact.note_numbers(DEFAULT_ID, seqs_of(first, end).unwrap_or_default());
            first = end + 1;
        }
    }

    /// Reads the next slice of the files.
    pub(crate) fn run(&mut self) {
        self.is_done = self.advance();
    }

    /// Returns whether all files are read.
    fn advance(&mut self) -> Result<bool, Corrupt> {
        for _ in 0..SLICE_BLOCKS {
            let Some(file) = self.files.last() else { return Ok(true) };
            if self.block < file.block_count() {
                for row in file.block(self.block)?.iter() {
                    self.count(row);
                }
                self.block += 1;
            } else {
                self.files.pop();
                self.block = 0;
            }
        }
        Ok(false)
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

    /// Adds the batch of a row to the tally, if it is live and has no later copy.
    fn count(&mut self, IndexRow { span, place }: &IndexRow) {
        let is_live = self.live.get(&span.stream).is_some_and(|live| span.next_seq() > live.start);
        if !is_live || place.index < self.from {
            return;
        }
        self.tally.dead.remove(&place.index);
        if !self.corrupt.is_empty() && !self.corrupt.contains(&place.index) {
            self.intact.note_numbers(span.stream, span.first_seq..span.next_seq());
        }
        let as_plain = |count: u64| count.saturating_mul(self.plain_bytes);
        // Only plain records come before a copy of plain records, so its sizes give it away.
        let is_plain = span.stream == DEFAULT_ID && span.bytes_before == as_plain(span.first_seq);
        if !is_plain {
            self.tally.batches += 1;
            return;
        }
        self.tally.plain_counted += as_plain(span.count.into());
        // Several copies may share an entry, whose size counts once.
        if std::mem::replace(&mut self.plain_index, place.index) != place.index {
            self.tally.plain_stored += u64::from(place.bytes);
        }
    }
}
