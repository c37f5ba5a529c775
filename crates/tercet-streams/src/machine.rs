//! [`Streams`]: keeps the catalog and the index in step with the log.
//!
//! The catalog follows the applied entries. It takes them from memory as they are applied, and otherwise a job
//! reads them. So it may be behind. It may also be ahead, because a head or a checkpoint brings it:
//!
//! ```text
//!  base ≤ catalog index ≤ applied     the usual case; readers see the streams as of the catalog index
//!  base ≤ applied < catalog index     incomplete: copies of old records may still be missing
//! ```
//! For example, a new member gets a head that trims up to entry 500, with the catalog as of entry 900. That
//! catalog names a record whose copy is in entry 880. So the member serves no named stream before it has
//! applied entry 900.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Entry, KIND_RELOCATE, Wal, WalError};

use crate::catalog::{Catalog, Touched};
use crate::cuts::Batches;
use crate::format::{KIND_CATALOG, millis};
use crate::index::{LookupBounds, StreamIndex, checkpoint};
use crate::jobs::{SLICE, Schedule};
use crate::leader::Leading;
use crate::leader::account::Account;
use crate::leader::view::MemberWait;
use crate::read::bookmarks::Bookmarks;
use crate::read::zones::Zones;
use crate::{DEFAULT_ID, Ends, InconsistentEntry, Lead, ReadError, StreamInfo, Unsupported};

/// The streams of one node. The documentation of the crate describes how they are driven.
#[derive(Debug)]
pub struct Streams<F> {
    pub(crate) catalog: Catalog,
    pub(crate) index: StreamIndex<F>,
    /// The last applied index.
    pub(crate) applied: u64,
    /// The first record of `default` whose own entry is not trimmed.
    pub(crate) first_seq: u64,
    /// The record of `default` after the applied entries. Their headers say so, even if the catalog is behind.
    pub(crate) next_seq: u64,
    pub(crate) leader: Option<Leading<F>>,
    /// These two outlive a term, so that elections neither repeat a check nor prolong a wait.
    pub(crate) member_wait: MemberWait,
    pub(crate) plain_check_at: Duration,
    pub(crate) schedule: Schedule,
    pub(crate) account: Account,
    pub(crate) relocated_bytes: u64,
    /// The passes that this node has completed since its start, and the size of their survivors.
    pub(crate) compacted: (u64, u64),
    /// Reads fill it, too.
    pub(crate) zones: RefCell<Zones>,
    pub(crate) bookmarks: RefCell<Bookmarks>,
    incarnation: u128,
    touched: Touched,
}

/// The reason why the streams cannot follow the log.
#[derive(Debug, thiserror::Error)]
pub enum MachineFailure {
    /// The log cannot be read. After [`WalError::Faulty`], the caller repairs the entry and goes on.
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
    /// Returns the streams of a plain log that begins after the entry `base`, with the record `first_seq`.
    /// `incarnation` names the directory, so that no other one can use its index.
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
            compacted: (0, 0),
            zones: RefCell::default(),
            bookmarks: RefCell::default(),
            touched: Touched::All,
            incarnation,
        }
    }

    /// Takes the newest catalog that a directory has, and its index. `marks` are those of the log, and
    /// `holds(term, index)` says whether it has an entry. `restored` stands for the incarnation in the files of a restore.
    pub fn open<D: Disk<File = F>>(
        &mut self,
        (disk, wal): (&mut D, &Wal<D>),
        of_head: Option<Catalog>,
        marks: &[(u64, u8)],
        restored: Option<u128>,
        holds: impl Fn(u64, u64) -> bool,
    ) {
        self.catalog.since = marks.iter().find(|(_, kind)| *kind == KIND_CATALOG).map(|it| it.0);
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
        (self.schedule, self.leader, self.catalog) = (Schedule::new(&catalog), None, catalog);
    }

    fn check<D: Disk>(&self, wal: &Wal<D>) {
        let (base, index) = (wal.first_index() - 1, self.catalog.index);
        assert!(base <= index, "the catalog at {index} has seen the entries up to {base}");
        assert!(
            self.catalog.is_plain() || self.index.last_index() == index,
            "the index is at {index}"
        );
    }

    /// Returns whether the log has the entry that begins the catalog, so that new entries are not plain.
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

    /// Records that the log is truncated from this index on. A catalog has seen committed entries only.
    pub fn truncate(&mut self, from: u64) {
        if self.catalog.is_plain() && self.catalog.since.is_some_and(|since| since >= from) {
            (self.catalog.since, self.leader) = (None, None);
        }
    }

    /// Records that the log now begins after the entry `base`, with the record `first_seq`. It takes the
    /// catalog of the head, if that is newer.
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
                (self.catalog, self.leader, self.touched) = (newer, None, Touched::All);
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

    /// Records that the entries up to `last` are committed and durable, and that `next_seq` follows them.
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
        (self.applied, self.next_seq) = (last, next_seq);
        if self.catalog.is_plain() && self.catalog.index < last {
            let (index, seqs) = match self.catalog.since {
                // That entry states where `default` goes on.
                Some(since) if since <= last => (since - 1, self.catalog.default_seqs()),
                Some(_) | None => (last, self.first_seq..next_seq),
            };
            self.catalog.skip_plain(index, seqs);
        }
        if self.has_catalog() {
            self.take(wal, &wal.in_memory(self.catalog.index + 1, last, 2 * SLICE.0))?;
        }
        self.check(wal);
        Ok(())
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
        Ticked {
            corrupt_file: self.refresh(wal.first_index(), wal),
            has_checkpoint: self.checkpoint_early(wal, now, is_full, false),
            is_ready: lead.map_or(Ok(false), |lead| self.catch_up(wal, &lead)),
        }
    }

    /// Returns the first record of `default` whose own entry is not trimmed.
    pub const fn first_in_log(&self) -> u64 {
        self.first_seq
    }

    /// Returns the applied records of `default`. A leader's head counts only when it is applied, too.
    pub fn default_seqs(&self) -> Range<u64> {
        self.catalog.default_seqs().start.min(self.next_seq)..self.next_seq
    }

    /// Returns the catalog if this node has every record that it names.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn complete_catalog(&self) -> Result<&Catalog, ReadError> {
        let is_complete = self.catalog.is_plain() || self.applied >= self.catalog.index;
        is_complete.then_some(&self.catalog).ok_or(ReadError::Repairing)
    }

    /// Returns the id of a stream and the records that it holds, or `None` if there is no such stream.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete, and the stream is not `default`.
    pub fn bounds_of(&self, name: &str) -> Result<Option<(u64, Range<u64>)>, ReadError> {
        if name == crate::DEFAULT_STREAM {
            return Ok(Some((DEFAULT_ID, self.default_seqs())));
        }
        let catalog = self.complete_catalog()?;
        Ok(catalog.find(name).map(|(id, stream)| (id, catalog.seqs_of(stream))))
    }

    /// Returns the id and the ends of a stream, or `None` if there is no such stream.
    ///
    /// # Errors
    /// As [`Self::bounds_of`].
    pub fn ends_of(&self, name: &str) -> Result<Option<(u64, Ends)>, ReadError> {
        Ok(self.bounds_of(name)?.map(|(id, seqs)| (id, Ends::new(seqs, self.held_back_at(id)))))
    }

    /// Returns the first number of the oldest open transaction in the stream with an id, if it has one.
    pub fn held_back_at(&self, id: u64) -> Option<u64> {
        let stream = self.catalog.get(id).filter(|it| it.aborted_seq > 0)?;
        Some(self.catalog.stable_seq(id, stream)).filter(|seq| *seq < stream.extent.next_seq)
    }

    /// Returns the next sequence number of the stream with an id, or `None` if this node knows none.
    pub fn next_seq_of(&self, id: u64) -> Option<u64> {
        if id == DEFAULT_ID {
            return Some(self.next_seq);
        }
        Some(self.complete_catalog().ok()?.get(id)?.extent.next_seq)
    }

    /// Describes the streams from this name on, in the order of their names. `log_next_seq` is the next
    /// sequence number of `default` at the end of the log.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn list<'a, D: Disk>(
        &'a self,
        wal: &'a Wal<D>,
        log_next_seq: u64,
        from: &str,
    ) -> Result<impl Iterator<Item = StreamInfo> + use<'a, D, F>, ReadError> {
        Ok(self.complete_catalog()?.list(from).map(move |info| {
            if !self.catalog.is_plain() {
                return info;
            }
            let Range { start: first_seq, end: next_seq } = self.default_seqs();
            let bytes = (next_seq - first_seq) * self.plain_record_bytes(wal, log_next_seq);
            StreamInfo { first_seq, next_seq, stable_seq: next_seq, bytes, ..info }
        }))
    }

    /// Returns the average size of a record in a plain log that ends before `next_seq`.
    pub(crate) fn plain_record_bytes<D: Disk>(&self, wal: &Wal<D>, next_seq: u64) -> u64 {
        match next_seq - self.first_seq {
            0 => 0,
            count => (wal.used_bytes() - wal.trimmed_bytes()).div_ceil(count),
        }
    }

    /// Returns the first record of `default` that is not older than `age` at a log time, or else the next one.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if the answer depends on an entry that is corrupt or missing.
    pub fn first_since<D: Disk>(
        &self,
        wal: &Wal<D>,
        log_ms: u64,
        age: Duration,
    ) -> Result<u64, ReadError> {
        let (catalog, seqs) = (self.complete_catalog()?, self.catalog.default_seqs());
        let log_ms = log_ms.saturating_sub(millis(age));
        let bounds = LookupBounds { seq: seqs.start, log_ms, ..LookupBounds::default() };
        let found = Batches { catalog, index: Some(&self.index) }.find_applied(wal, bounds);
        Ok(found.map_err(|_| ReadError::Repairing)?.map_or(seqs.end, |span| span.first_seq))
    }

    /// Returns the shortest limit of age among the streams whose records expire, the tombstones that wait to be
    /// removed, and the idle groups. The timeout of an open transaction counts as one, too.
    pub fn shortest_age(
        &self,
        of_default: Option<Duration>,
        of_groups: Option<Duration>,
    ) -> Option<Duration> {
        let of_groups = of_groups.filter(|_| self.catalog.has_expiring_offsets());
        // Such records are old enough already.
        let awaits_jobs =
            |id| self.leader.as_ref().is_some_and(|leader| leader.expiry.waiting.contains_key(&id));
        let named = self.catalog.by_id(DEFAULT_ID + 1).flat_map(|(id, stream)| {
            let waiting = stream.compacted().outcome.tombstones;
            let of_tombstones = waiting.and_then(|_| self.catalog.compaction_of(stream));
            let expires = || !self.catalog.seqs_of(stream).is_empty() && !stream.is_importing();
            let own = stream.extent.retention.age.filter(|_| expires() && !awaits_jobs(id));
            own.into_iter().chain(of_tombstones.map(|it| it.tombstone_retention))
        });
        let of_default =
            of_default.filter(|_| !self.default_seqs().is_empty() && !awaits_jobs(DEFAULT_ID));
        let of_transactions = self.catalog.transactions.shortest_timeout();
        named.chain(of_default).chain(of_groups).chain(of_transactions).min()
    }

    /// Returns about how many applied bytes the index has still to read, and how many the catalog has.
    pub fn unread_bytes<D: Disk>(&self, wal: &Wal<D>) -> (u64, u64) {
        let between = |after: u64, last: u64| match after < last {
            true => wal.bytes_after(after).saturating_sub(wal.bytes_after(last)).max(1),
            false => 0,
        };
        let for_index = self.index.gap().map_or(0, |gap| between(gap.start - 1, gap.end - 1));
        (for_index, between(self.catalog.index, self.applied))
    }

    /// Returns a sentence if this node cannot serve all of its streams, or cannot store their index.
    pub fn problem<D: Disk>(&self, wal: &Wal<D>) -> Option<String> {
        if let Some((why, _)) = &self.schedule.failure {
            return Some(format!("the index of the streams cannot be written: {why}"));
        }
        if let (for_index @ 1.., for_catalog) = self.unread_bytes(wal) {
            let (does, left) = match self.catalog.index.saturating_sub(wal.last_index()) {
                0 => ("indexing", format!("{} MiB", (for_index + for_catalog).div_ceil(1 << 20))),
                count => ("receiving", format!("up to {count} entries")),
            };
            return Some(format!(
                "this node is {does} its streams, and has {left} left: read at another one"
            ));
        }
        let index = self.index.skipped().first()?;
        Some(format!("the index of the streams lacks the corrupt entry {index}"))
    }
}
