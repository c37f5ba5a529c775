//! Background jobs: all that the streams do with the disk, apart from reads for clients.
//!
//! The thread that owns [`Streams`] must never wait for the disk, or heartbeats would be late. So
//! it plans a job, any thread runs it, and the owner takes the result:
//!
//! ```text
//!  begin_job ──► Job::run (reads entries 500 to 900) ──► end_job (the catalog applies them)
//! ```
//! One job runs at a time, and each is short. The kinds take turns, so that a long cleaning cannot
//! keep the index from being written.

use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Entry, EntryPlace, StoredEntries, Wal, WalError};

use crate::catalog::Catalog;
use crate::format::check_kind;
use crate::index::IndexJob;
use crate::leader::census::CensusJob;
use crate::leader::compactor::Pass;
use crate::leader::counts::CountJob;
use crate::leader::expiry::ExpiryJob;
use crate::{Lead, MachineFailure, Proposal, Streams};

/// The most bytes that one job reads. The driver handles them in one piece.
pub(crate) const SLICE_BYTES: u64 = 2 << 20;
/// About the most entries that one job reads.
const SLICE_ENTRIES: u64 = 8192;
/// The pause after a file of the index could not be written.
const BACKOFF: Duration = Duration::from_secs(1);
/// The time between two checks for deletions.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two checkpoints that deletions cause.
const EARLY_CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);

/// The kinds of jobs, in the order of their turns. The catalog has several, because all readers
/// wait for it.
const TURNS: [JobTurn; 11] = [
    JobTurn::Load(LoadPurpose::Catalog),
    JobTurn::Load(LoadPurpose::Catalog),
    JobTurn::Load(LoadPurpose::Catalog),
    JobTurn::Load(LoadPurpose::Catalog),
    JobTurn::Index,
    JobTurn::Load(LoadPurpose::Gap),
    JobTurn::Expiry,
    JobTurn::Count,
    JobTurn::Census,
    JobTurn::Load(LoadPurpose::Cleaning),
    JobTurn::Compaction,
];

#[derive(Clone, Copy, Debug)]
enum JobTurn {
    /// Entries are read from the log.
    Load(LoadPurpose),
    /// A file of the index or a checkpoint of the catalog is written.
    Index,
    /// A leader searches where the limits of streams cut them.
    Expiry,
    /// A leader counts the records of a stream whose numbers have holes.
    Count,
    /// A leader counts the live batches in the index.
    Census,
    /// A leader goes on compacting a stream.
    Compaction,
}

/// Who needs the entries that a job reads.
#[derive(Clone, Copy, Debug)]
enum LoadPurpose {
    /// The catalog is behind the applied entries.
    Catalog,
    /// The index lacks some entries.
    Gap,
    /// The leader's cleaner scans old entries, to copy what is live.
    Cleaning,
}

/// Which job is due.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The place in [`TURNS`] of the kind that is considered first.
    turn: usize,
    pub(crate) failure: Option<IndexJobFailure>,
    early: EarlyCheckpoint,
}

/// The last job on the index has failed.
#[derive(Debug)]
pub(crate) struct IndexJobFailure {
    pub(crate) why: String,
    /// When the next job on the index may begin.
    retry_at: Duration,
}

impl Schedule {
    pub(crate) fn new(catalog: &Catalog) -> Self {
        Self { turn: 0, failure: None, early: EarlyCheckpoint::of(catalog, Duration::ZERO) }
    }
}

/// The last early checkpoint. A *checkpoint* is a file with the catalog, and is usually written
/// only when a segment is full.
#[derive(Debug)]
struct EarlyCheckpoint {
    /// The last entry that it covers.
    index: u64,
    /// Two numbers of its catalog that change whenever a stream or a record is deleted.
    deletions: (u64, u128),
    /// When these are next compared with the present ones.
    check_at: Duration,
}

impl EarlyCheckpoint {
    fn of(catalog: &Catalog, check_at: Duration) -> Self {
        Self { index: catalog.index(), deletions: catalog.deletions(), check_at }
    }
}

/// A job from [`Streams::begin_job`]. Run it on any thread, and pass it to [`Streams::end_job`].
#[derive(Debug)]
pub struct StreamsJob<F>(JobWork<F>);

#[derive(Debug)]
enum JobWork<F> {
    Load {
        purpose: LoadPurpose,
        parts: Vec<Result<StoredEntries<F>, WalError>>,
        read: Result<Vec<Entry>, WalError>,
    },
    Index(IndexJob<F>),
    Expiry(ExpiryJob<F>),
    Count(Box<CountJob<F>>),
    Census(Box<CensusJob<F>>),
    Compaction(Box<Pass<F>>),
}

impl<F: DiskFile> StreamsJob<F> {
    /// Does the job in the node's directory.
    pub fn run<D: Disk<File = F>>(&mut self, disk: &mut D) {
        match &mut self.0 {
            JobWork::Load { parts, read, .. } => *read = load(std::mem::take(parts)),
            JobWork::Index(job) => job.run(disk),
            JobWork::Expiry(job) => job.run(),
            JobWork::Count(job) => job.run(),
            JobWork::Census(job) => job.run(),
            JobWork::Compaction(pass) => pass.run(disk),
        }
    }
}

/// Reads consecutive entries up to a corrupt one. That is an error only if it is the first.
fn load<F: DiskFile>(
    parts: Vec<Result<StoredEntries<F>, WalError>>,
) -> Result<Vec<Entry>, WalError> {
    let mut entries = Vec::new();
    for part in parts {
        let count = part.as_ref().map_or(0, |part| part.size().0);
        match part.and_then(StoredEntries::read) {
            Ok(read) if read.len() as u64 == count => entries.extend(read),
            Ok(read) => return Ok([entries, read].concat()),
            Err(error) if entries.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(entries)
}

/// Returns the places of consecutive entries. There are none if a head has replaced them since they
/// were read.
pub(crate) fn places_of<D: Disk>(
    wal: &Wal<D>,
    entries: &[Entry],
) -> Result<Vec<EntryPlace>, WalError> {
    match entries.first().map(|entry| entry.header.index) {
        Some(first) if first >= wal.first_index() => {
            wal.places_of(first, first + entries.len() as u64 - 1)
        }
        Some(_) | None => Ok(Vec::new()),
    }
}

impl<F: DiskFile> Streams<F> {
    /// Returns the next job, if there is one. `lead` is `None` unless this node may propose.
    pub fn begin_job<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        lead: Option<Lead>,
    ) -> Option<StreamsJob<F>> {
        self.keep_leader(lead.map(|lead| lead.term));
        if !self.has_catalog() {
            return None;
        }
        for offset in 0..TURNS.len() {
            let turn = (self.schedule.turn + offset) % TURNS.len();
            if let Some(work) = self.begin_work(wal, now, TURNS[turn]) {
                self.schedule.turn = turn + 1;
                return Some(StreamsJob(work));
            }
        }
        None
    }

    /// Returns the work of one kind, if it has any.
    fn begin_work<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        turn: JobTurn,
    ) -> Option<JobWork<F>> {
        match turn {
            JobTurn::Load(purpose) => self.plan_load(wal, purpose),
            JobTurn::Index => self.begin_index_job(wal, now).map(JobWork::Index),
            JobTurn::Expiry => self.leader.as_mut()?.expiry.take_job().map(JobWork::Expiry),
            JobTurn::Count => self.begin_count_job(wal, now).map(JobWork::Count),
            JobTurn::Census => self.leader.as_mut()?.census.take_job().map(JobWork::Census),
            JobTurn::Compaction => self.begin_compaction_job(wal, now).map(JobWork::Compaction),
        }
    }

    fn begin_index_job<D: Disk>(&mut self, wal: &Wal<D>, now: Duration) -> Option<IndexJob<F>> {
        if self.schedule.failure.as_ref().is_some_and(|failure| now < failure.retry_at) {
            return None;
        }
        let job = self.index.begin_job(wal.spare_bytes());
        if job.is_none() {
            // A failed checkpoint is not tried again, so no later success would clear its failure.
            self.schedule.failure = None;
        }
        job
    }

    /// Plans to read the next applied entries for a purpose, unless the first one waits for its
    /// repair.
    fn plan_load<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        purpose: LoadPurpose,
    ) -> Option<JobWork<F>> {
        let wanted = match purpose {
            LoadPurpose::Catalog => self.catalog.index + 1..=self.applied,
            LoadPurpose::Gap if self.index.is_congested() => return None,
            LoadPurpose::Gap => self.index.gap().map(|gap| gap.start..=gap.end - 1)?,
            LoadPurpose::Cleaning => {
                self.leader.as_ref()?.cleaner.next_slice(&self.catalog, wal.first_index())?
            }
        };
        let first = *wanted.start();
        let last = self.applied.min(*wanted.end()).min(first + SLICE_ENTRIES);
        if first > last || first < wal.first_index() || wal.is_faulty(first) {
            return None;
        }
        let mut next = first;
        let mut left = SLICE_BYTES;
        let mut parts = Vec::new();
        while next <= last && left > 0 {
            let part = wal.find(next, last, left);
            let (count, bytes) = part.as_ref().map_or((0, left), StoredEntries::size);
            next += count;
            left = left.saturating_sub(bytes);
            parts.push(part);
        }
        Some(JobWork::Load { purpose, parts, read: Ok(Vec::new()) })
    }

    /// Takes the result of a job, and returns what a leader proposes because of it.
    ///
    /// # Errors
    /// Returns a [`MachineFailure`] if the job has read an entry that cannot be used.
    pub fn end_job<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        lead: Option<Lead>,
        job: StreamsJob<F>,
    ) -> Result<Vec<Proposal>, MachineFailure> {
        self.keep_leader(lead.map(|lead| lead.term));
        match job.0 {
            _ if !self.has_catalog() => {}
            JobWork::Load { purpose, read, .. } => return self.end_load(wal, purpose, &read?),
            JobWork::Index(job) => {
                let failure = self.index.end_job(job).err();
                self.schedule.failure = failure.map(|error| IndexJobFailure {
                    why: error.to_string(),
                    retry_at: now + BACKOFF,
                });
            }
            JobWork::Expiry(job) => {
                return Ok(Vec::from_iter(lead.and_then(|lead| self.expire(wal, &lead, job))));
            }
            JobWork::Count(job) => {
                if let Some(leader) = &mut self.leader {
                    leader.expiry.counts.end_job(job);
                }
            }
            JobWork::Compaction(pass) => {
                let Some(lead) = lead else { return Ok(Vec::new()) };
                return self.end_compaction_job(wal, now, &lead, pass).map(Vec::from_iter);
            }
            JobWork::Census(job) => {
                if let Some(leader) = &mut self.leader {
                    leader.census.end_job(now, job);
                }
            }
        }
        Ok(Vec::new())
    }

    /// Gives the entries that a job has read to their user. Returns what the cleaner proposes
    /// because of them.
    fn end_load<D: Disk<File = F>>(
        &mut self,
        wal: &Wal<D>,
        purpose: LoadPurpose,
        entries: &[Entry],
    ) -> Result<Vec<Proposal>, MachineFailure> {
        entries.iter().try_for_each(check_kind)?;
        let bytes = entries.iter().map(|entry| entry.frame.len() as u64).sum();
        match (purpose, &mut self.leader) {
            (LoadPurpose::Catalog, leader) => {
                if let Some(leader) = leader {
                    leader.throttle.note_catalog(bytes);
                }
                self.take(wal, entries)?;
            }
            (LoadPurpose::Gap, _) => {
                for (entry, place) in entries.iter().zip(places_of(wal, entries)?) {
                    self.index.fill(entry, place, wal.segment_bytes());
                }
            }
            (LoadPurpose::Cleaning, Some(leader)) => {
                let copies = leader.cleaner.scan(&self.catalog, wal.first_index(), entries);
                let dead_bytes = std::mem::take(&mut leader.cleaner.passed_dead_bytes);
                leader.throttle.note_cleaning(bytes, dead_bytes);
                return Ok(copies);
            }
            (LoadPurpose::Cleaning, None) => {}
        }
        Ok(Vec::new())
    }

    /// Requests a checkpoint after a deletion, when an entry is corrupt, and before a stop. Returns
    /// whether it has.
    ///
    /// A node that starts must read all entries after its checkpoint. A corrupt one among them
    /// would stop it, even if the records of that entry are deleted.
    pub fn checkpoint_early<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        now: Duration,
        is_full: bool,
        is_stopping: bool,
    ) -> bool {
        let catalog = &self.catalog;
        let early = &mut self.schedule.early;
        if catalog.is_plain() || catalog.index > self.applied || self.index.is_congested() {
            return false;
        }
        let uncovered = (early.index + 1).max(catalog.since.unwrap_or(0))..=catalog.index;
        let is_urgent = is_stopping && !uncovered.is_empty()
            || wal.faulty().any(|(index, _)| uncovered.contains(&index));
        if !is_urgent && now < early.check_at {
            return false;
        }
        early.check_at = now + DELETION_CHECK_INTERVAL;
        let next = EarlyCheckpoint::of(catalog, now + EARLY_CHECKPOINT_INTERVAL);
        let is_due = (is_urgent || next.deletions != early.deletions) && !is_full;
        if is_due {
            *early = next;
            self.zones.get_mut().prune(catalog);
            self.index.request_checkpoint(catalog);
        }
        is_due
    }

    /// Reads a log that is all committed, and stores the index and the checkpoint, on the calling
    /// thread.
    ///
    /// # Errors
    /// Returns a [`MachineFailure`] if an entry cannot be used. A file that cannot be written is
    /// made by the first start.
    pub fn index_all<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        wal: &Wal<D>,
        next_seq: u64,
    ) -> Result<(), MachineFailure> {
        if !self.has_catalog() || wal.last_index() <= self.applied {
            return Ok(());
        }
        self.apply(wal, wal.last_index(), next_seq)?;
        self.run_jobs(disk, wal)?;
        self.index.request_checkpoint(&self.catalog);
        self.run_jobs(disk, wal)
    }

    /// Runs jobs on the calling thread until none is left.
    fn run_jobs<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        wal: &Wal<D>,
    ) -> Result<(), MachineFailure> {
        while let Some(mut job) = self.begin_job(wal, Duration::ZERO, None) {
            job.run(disk);
            self.end_job(wal, Duration::ZERO, None, job)?;
        }
        Ok(())
    }

    /// Returns whether rows or a checkpoint wait for a job that stores them.
    pub fn has_unstored(&self) -> bool {
        self.index.has_unstored()
    }
}
