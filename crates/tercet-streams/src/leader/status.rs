//! The figures of cleaning and compaction for the status and the metrics of a node.
//!
//! *Cleaning* frees the log of *dead* bytes, those of deleted records: it copies the *live* records
//! of old segments, and trims these. A *pass* compacts one stream, and writes its *survivors* to an
//! internal stream, the *base*. Nothing here decides anything.

use std::collections::BTreeMap;
use std::ops::Range;

use tercet_wal::{Disk, DiskFile, FreeSpace, Wal};

use super::{Backlog, Followers, Obstacle, PassReport, StreamWrite};
use crate::format::{BATCH_BYTES_MIN, OVERHEAD_BYTES};
use crate::{Name, Streams};

/// The sizes by which a leader decides on cleaning, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CleaningStatus {
    /// The sizes of all streams together.
    pub live_bytes: u64,
    /// The part of the segments that is written.
    pub used_bytes: u64,
    /// The copies that this node has appended since its start.
    pub relocated_bytes: u64,
    /// The passes of compaction that this node has completed since its start.
    pub passes: u64,
    /// The survivors that it has appended in them, and in passes that it gave up.
    pub compacted_bytes: u64,
    /// The files of the index.
    pub index_bytes: u64,
    /// The dead bytes that are not worth cleaning, in addition to as many as are live.
    pub slack_bytes: u64,
    /// The dead bytes from which this node, as a leader, would copy to free them.
    pub dead_bytes_max: u64,
    /// The free space that is kept for cleaning and compaction, in addition to the reserve of the
    /// configuration.
    pub reserve_bytes: u64,
    /// The bytes of records to delete, so that neither this disk nor those that a leader needs for
    /// a majority stay full.
    pub remedy_bytes: u64,
    /// The most that such records count for in the sizes of their streams.
    pub remedy_counted_bytes: u64,
    /// The largest topic whose retention waits for a queue, if this node leads.
    pub backlog: Option<Backlog>,
}

impl<F: DiskFile> Streams<F> {
    /// Returns the streams that are due for a pass, and that this leader cannot compact.
    pub fn obstacles(&self) -> Vec<(Name, Obstacle)> {
        let found = self.leader.iter().flat_map(|leader| leader.compactor.obstacles(&self.catalog));
        found.map(|(name, obstacle)| (name.clone(), obstacle)).collect()
    }

    /// Returns the free space that this node keeps for cleaning and compaction, while the
    /// remembered requests take `request_bytes`. Until a named stream is created, a trim of
    /// `default` frees the log without copies, so that is 0.
    pub fn reserve_bytes<D: Disk>(&self, wal: &Wal<D>, request_bytes: usize) -> u64 {
        if self.catalog.has_had_named_streams() {
            self.sizes(wal, request_bytes).reserved()
        } else {
            0
        }
    }

    /// Returns the reserve that a request would begin, if it creates the first named stream.
    pub fn new_reserve_bytes<D: Disk>(
        &self,
        wal: &Wal<D>,
        request_bytes: usize,
        write: &StreamWrite<'_>,
    ) -> Option<u64> {
        (!self.catalog.has_had_named_streams() && write.may_create_stream())
            .then(|| self.sizes(wal, request_bytes).reserve())
    }

    /// Returns the sizes by which a leader decides on cleaning. They are 0 in a plain log.
    pub fn cleaning<D: Disk>(&self, wal: &Wal<D>, request_bytes: usize) -> CleaningStatus {
        if !self.has_catalog() {
            return CleaningStatus::default();
        }
        let sizes = self.sizes(wal, request_bytes);
        let slack_bytes = sizes.reserve();
        let reserve_bytes = self.reserve_bytes(wal, request_bytes);
        let index_bytes = self.index.bytes();
        // By how much a disk's free space is below both reserves.
        let lack =
            |free: FreeSpace| reserve_bytes.saturating_add(free.reserve).saturating_sub(free.disk);
        let lacking = lack(wal.free_space()).max(match self.account.followers {
            Followers::Fullest { free, .. } => lack(free),
            Followers::Unlimited | Followers::Full => 0,
        });
        // More than that must be deleted. Cleaning leaves the slack, and the index lists copied
        // batches twice until their old entries are trimmed.
        let remedy_bytes = lacking.saturating_add(slack_bytes + index_bytes);
        // The most batches that so many bytes can be. Each counts for more in its stream's size.
        let batches = self.index.row_count().min(remedy_bytes / BATCH_BYTES_MIN);
        CleaningStatus {
            live_bytes: self.catalog.live_bytes(),
            used_bytes: wal.used_bytes(),
            relocated_bytes: self.relocated_bytes,
            passes: self.passes,
            compacted_bytes: self.compacted_bytes,
            index_bytes,
            slack_bytes,
            dead_bytes_max: sizes.dead_max(self.catalog.live_bytes(), sizes.is_short()),
            reserve_bytes,
            remedy_bytes,
            remedy_counted_bytes: remedy_bytes.saturating_add(batches * OVERHEAD_BYTES),
            backlog: self.leader.as_ref().and_then(|leader| leader.backlogs.largest()),
        }
    }

    /// Returns whether this leader trims a corrupt entry by itself, because it holds nothing live.
    pub fn trims_corrupt<D: Disk>(&self, wal: &Wal<D>, index: u64) -> bool {
        let Some(leader) = &self.leader else { return false };
        let corrupt = wal.faulty().map(|(index, _)| index);
        leader.census.tally.dead_prefix(corrupt).contains(&index)
    }

    /// Returns the first live records of each stream that only corrupt entries hold, as a leader
    /// finds them.
    pub fn lost_records<D: Disk>(&self, wal: &Wal<D>) -> Vec<(Name, Range<u64>)> {
        if self.catalog.is_plain() {
            let applied = wal.faulty().filter(|(index, _)| *index <= self.applied);
            let headers = applied.filter_map(|(index, _)| wal.header(index).ok());
            let first = headers
                .map(|header| header.first_seq..header.next_seq())
                .find(|seqs| !seqs.is_empty());
            return Vec::from_iter(first.map(|seqs| (Name::default_stream(), seqs)));
        }
        // The records may have been deleted since the census.
        let still_live = |(id, lost): (&u64, &Range<u64>)| {
            let stream = self.catalog.owner_of(*id)?;
            let first = lost.start.max(self.catalog.extent(*id).cut.first_seq);
            (first < lost.end).then(|| (stream.name.clone(), first..lost.end))
        };
        self.leader
            .iter()
            .flat_map(|leader| &leader.census.tally.lost)
            .filter_map(still_live)
            .collect()
    }

    /// Returns the last pass that is worth a line in the node's log, once.
    pub fn take_pass_report(&mut self) -> Option<PassReport> {
        self.leader.as_mut()?.compactor.report.take()
    }

    /// Returns the number of passes that this node has completed since its start.
    pub const fn passes(&self) -> u64 {
        self.passes
    }

    /// Returns the streams whose first batch this leader has copied with deleted records, each with
    /// the number after it.
    pub fn partly_deleted(&self) -> impl Iterator<Item = (&Name, u64)> {
        let spans = self.leader.iter().flat_map(|leader| leader.cleaner.partly_deleted.values());
        let live = spans.filter(|span| self.catalog.is_live(span));
        // A base does not know its owner, so the owners are collected once.
        let mut owners = None;
        let by_base = || {
            BTreeMap::from_iter(
                self.catalog.configured().filter_map(|(_, owner)| Some((owner.base()?.id, owner))),
            )
        };
        live.filter_map(move |span| {
            let mut stream = self.catalog.get(span.stream)?;
            if stream.name.is_internal() {
                stream = owners.get_or_insert_with(by_base).get(&span.stream)?;
            }
            Some((&stream.name, span.next_seq()))
        })
    }
}
