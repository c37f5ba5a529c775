//! [`Streams`]: keeps the catalog and the index in step with the log.
//!
//! The catalog follows the applied entries. It takes them from memory as they are applied, and
//! otherwise a job reads them. So it may be behind. It may also be ahead, if it comes from a
//! *checkpoint*, a file of this node, or from a *head*, the entry that each trim of the log
//! appends. The *base* is the last trimmed entry:
//!
//! ```text
//!  base ≤ catalog index ≤ applied     the usual case; readers see the streams as of the catalog
//!  base ≤ applied < catalog index     incomplete: copies of old records may still be missing
//! ```
//! For example, a new member gets a head that trims up to entry 500, with the catalog as of entry
//! 900. That catalog names a record whose copy is in entry 880. So the member serves no named
//! stream before it has applied entry 900.
//!
//! A log is *plain* while it has only values of `default`. Its catalog then only counts those. One
//! entry, whose index is `catalog.since`, ends that and *begins* the real catalog and the index.
//!
//! This file has what changes the streams, above all [`Streams::apply`]. `queries.rs` has what only
//! asks them.

mod queries;

use std::cell::RefCell;
use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Entry, KIND_RELOCATE, Wal, WalError};

use crate::catalog::{Catalog, Touched};
use crate::format::KIND_CATALOG;
use crate::index::{StreamIndex, checkpoint};
use crate::jobs::{SLICE_BYTES, Schedule};
use crate::leader::Leading;
use crate::leader::account::Account;
use crate::leader::view::MemberWait;
use crate::read::bookmarks::Bookmarks;
use crate::read::zones::Zones;
use crate::{InconsistentEntry, Lead, Unsupported};

/// The streams of one node. The documentation of the crate describes how they are driven.
#[derive(Debug)]
pub struct Streams<F> {
    pub(crate) catalog: Catalog,
    pub(crate) index: StreamIndex<F>,
    /// The last applied index.
    pub(crate) applied: u64,
    /// The first record of `default` whose own entry is not trimmed.
    pub(crate) first_seq: u64,
    /// The record of `default` after the applied entries. Their headers say so, even if the catalog
    /// is behind.
    pub(crate) next_seq: u64,
    pub(crate) leader: Option<Leading<F>>,
    /// The wait of a trim for a member that lags. It outlives a term, so no election prolongs it.
    pub(crate) member_wait: MemberWait,
    /// When the limits of a plain log are checked next. No election repeats a check, either.
    pub(crate) plain_check_at: Duration,
    /// Which background job is next.
    pub(crate) schedule: Schedule,
    /// Who may use the free space of the disk.
    pub(crate) account: Account,
    /// The size of the copies that this node has appended since its start, to clean the log.
    pub(crate) relocated_bytes: u64,
    /// The passes of compaction that this node has completed since its start.
    pub(crate) passes: u64,
    /// The size of the survivors that it has appended.
    pub(crate) compacted_bytes: u64,
    /// Two caches for reads, which fill them through `&self`: the times of ranges of records, and
    /// what the last pages have learnt for the next ones.
    pub(crate) zones: RefCell<Zones>,
    pub(crate) bookmarks: RefCell<Bookmarks>,
    /// The id of this node's directory, which the files of the index bear.
    incarnation: u128,
    /// The streams that have changed since [`Self::take_touched`].
    touched: Touched,
}

/// The reason why the streams cannot follow the log.
#[derive(Debug, thiserror::Error)]
pub enum MachineFailure {
    /// The log cannot be read. After [`WalError::Faulty`], the caller repairs the entry and goes
    /// on.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// Only a newer program understands an entry.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// An entry contradicts those before it.
    #[error(transparent)]
    Inconsistent(#[from] InconsistentEntry),
}

/// The result of [`Streams::tick`].
#[derive(Debug)]
pub struct Ticked {
    /// The name of a file of the index that is corrupt, and will be made again.
    pub corrupt_file: Option<String>,
    /// Whether the catalog gets an early checkpoint. The caller should store its own, too.
    pub has_checkpoint: bool,
    /// Whether this node leads, and can decide on requests.
    pub is_ready: Result<bool, MachineFailure>,
}

impl<F: DiskFile> Streams<F> {
    /// Returns the streams of a plain log that begins after the entry `base`, with the record
    /// `first_seq`. `incarnation` names the directory, so that no other one can use its index.
    pub fn new(incarnation: u128, base: u64, first_seq: u64) -> Self {
        let catalog = Catalog::plain(base, first_seq);
        Self {
            index: StreamIndex::new(incarnation, base),
            schedule: Schedule::new(&catalog),
            catalog,
            applied: base,
            first_seq,
            next_seq: first_seq,
            leader: None,
            member_wait: MemberWait::default(),
            plain_check_at: Duration::ZERO,
            account: Account::default(),
            relocated_bytes: 0,
            passes: 0,
            compacted_bytes: 0,
            zones: RefCell::default(),
            bookmarks: RefCell::default(),
            touched: Touched::All,
            incarnation,
        }
    }

    /// Takes the newest catalog that a directory has, and its index: that of the checkpoint, or
    /// else `of_head`, the one in the log's head.
    ///
    /// `marks` has the index and the kind of the log's entries without records, and
    /// `holds(term, index)` says whether the log has an entry. The files may also bear the
    /// incarnation `restored`, if a restore has made them.
    pub fn open<D: Disk<File = F>>(
        &mut self,
        (disk, wal): (&mut D, &Wal<D>),
        of_head: Option<Catalog>,
        marks: &[(u64, u8)],
        restored: Option<u128>,
        holds: impl Fn(u64, u64) -> bool,
    ) {
        let beginning = marks.iter().find(|(_, kind)| *kind == KIND_CATALOG);
        self.catalog.since = beginning.map(|(index, _)| *index);
        let oldest = of_head.unwrap_or_else(|| self.catalog.clone());
        if oldest.since.is_none() {
            return;
        }
        let is_newer =
            |newer: &Catalog| newer.index > oldest.index && holds(newer.term, newer.index);
        let own = [self.incarnation, restored.unwrap_or(self.incarnation)];
        self.restart(checkpoint::load(disk, &own).filter(is_newer).unwrap_or(oldest));
        self.index.open_files(disk, restored, |label| holds(label.term, label.entries.end - 1));
        self.refresh(wal.first_index(), wal);
    }

    /// Goes on from a catalog with an empty index.
    fn restart(&mut self, catalog: Catalog) {
        let last_plain = catalog.since.map_or(0, |since| since - 1);
        self.index = StreamIndex::new(self.incarnation, catalog.index.max(last_plain));
        self.schedule = Schedule::new(&catalog);
        self.leader = None;
        self.catalog = catalog;
    }

    /// Asserts that the catalog has seen all trimmed entries, and that the index is in step with
    /// it.
    fn check<D: Disk>(&self, wal: &Wal<D>) {
        let base = wal.first_index() - 1;
        let index = self.catalog.index;
        assert!(base <= index, "the catalog at {index} has seen the entries up to {base}");
        assert!(
            self.catalog.is_plain() || self.index.last_index() == index,
            "the index is at {index}"
        );
    }

    /// Returns whether the log has the entry that begins the catalog, so that new entries are not
    /// plain.
    pub fn has_catalog(&self) -> bool {
        self.catalog.since.is_some()
    }

    /// Returns the catalog. A head must hold it, unless it [is plain](Catalog::is_plain).
    pub const fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Records that an entry is the new end of the log.
    pub fn note_appended(&mut self, entry: &Entry) {
        self.account.note_appended(entry);
        if entry.header.kind == KIND_CATALOG && self.catalog.since.is_none() {
            self.catalog.since = Some(entry.header.index);
            self.index = StreamIndex::new(self.incarnation, entry.header.index - 1);
        }
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.term == entry.header.term)
        {
            leader.note_appended(entry);
            if entry.header.kind == KIND_RELOCATE {
                self.relocated_bytes += entry.body().len() as u64;
            }
        }
    }

    /// Records that the log is truncated from this index on. The catalog has seen only committed
    /// entries, so that matters only if the entry that was to begin it goes.
    pub fn truncate(&mut self, from: u64) {
        if self.catalog.is_plain() && self.catalog.since.is_some_and(|since| since >= from) {
            self.catalog.since = None;
            self.leader = None;
        }
    }

    /// Records that the log now begins after the entry `base`, with the record `first_seq`. It
    /// takes the catalog of the head, if that is newer.
    pub fn trim<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        base: u64,
        first_seq: u64,
        of_head: Option<Catalog>,
    ) {
        self.first_seq = first_seq;
        match of_head.filter(|newer| self.catalog.is_plain() || newer.index > self.catalog.index) {
            Some(newer) if self.catalog.is_plain() => self.restart(newer),
            Some(newer) => {
                self.index.skip_to(newer.index);
                self.catalog = newer;
                self.leader = None;
                self.touched = Touched::All;
            }
            None if self.catalog.is_plain() => {
                let next_seq = self.catalog.default_seqs().end.max(first_seq);
                self.catalog.skip_plain(self.catalog.index.max(base), first_seq..next_seq);
            }
            None => {}
        }
        self.refresh(base + 1, wal);
    }

    /// Lets the index drop what is trimmed or corrupt. Returns the name of a corrupt file.
    fn refresh<D: Disk>(&mut self, first_index: u64, wal: &Wal<D>) -> Option<String> {
        let since = self.catalog.since?;
        self.index
            .refresh(first_index.max(since + 1), wal.faulty().map(|(index, _)| index).collect())
    }

    /// Records that the entries up to `last` are committed and durable, and that `next_seq` follows
    /// them.
    ///
    /// # Errors
    /// Returns a [`MachineFailure`] after which the node must stop.
    pub fn apply<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        last: u64,
        next_seq: u64,
    ) -> Result<(), MachineFailure> {
        assert!(last > self.applied, "entry {last} is applied once");
        self.applied = last;
        self.next_seq = next_seq;
        if self.catalog.is_plain() && self.catalog.index < last {
            self.pass_plain_entries();
        }
        if self.has_catalog() {
            self.take(wal, &wal.in_memory(self.catalog.index + 1, last, 2 * SLICE_BYTES))?;
        }
        self.check(wal);
        Ok(())
    }

    /// Moves a plain catalog past the applied entries, but not past the one that begins the
    /// catalog.
    fn pass_plain_entries(&mut self) {
        let (index, seqs) = match self.catalog.since {
            // That entry states where `default` goes on.
            Some(since) if since <= self.applied => (since - 1, self.catalog.default_seqs()),
            Some(_) | None => (self.applied, self.first_seq..self.next_seq),
        };
        self.catalog.skip_plain(index, seqs);
    }

    /// Applies those of these consecutive entries that the catalog waits for.
    pub(crate) fn take<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        entries: &[Entry],
    ) -> Result<(), MachineFailure> {
        for (entry, place) in entries.iter().zip(crate::jobs::places_of(wal, entries)?) {
            if place.index == self.catalog.index + 1 {
                self.catalog.apply_noting(entry, &mut self.touched)?;
                self.zones.get_mut().note_entry(entry);
                self.index.add(entry, place, &self.catalog, wal.segment_bytes());
            }
        }
        Ok(())
    }

    /// Returns the named streams whose ends may have moved since the last call.
    pub fn take_touched(&mut self) -> Touched {
        std::mem::replace(&mut self.touched, Touched::Only(Vec::new()))
    }

    /// Does what is due from time to time. `lead` is `None` unless this node may propose.
    pub fn tick<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        lead: Option<Lead>,
        is_full: bool,
    ) -> Ticked {
        self.check(wal);
        self.keep_leader(lead.map(|lead| lead.term));
        self.account.refresh(&self.catalog, now);
        self.bookmarks.get_mut().expire(now);
        let is_stopping = false;
        Ticked {
            corrupt_file: self.refresh(wal.first_index(), wal),
            has_checkpoint: self.checkpoint_early(wal, now, is_full, is_stopping),
            is_ready: lead.map_or(Ok(false), |lead| self.catch_up(wal, &lead)),
        }
    }
}
