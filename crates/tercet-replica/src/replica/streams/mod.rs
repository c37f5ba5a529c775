//! Keeps the catalog and the index (`crate::streams`) in step with the log.
//!
//! The catalog follows the applied entries. It takes them from memory as they are applied, and otherwise
//! a job reads them. It can also be ahead of them, because a head or a checkpoint brings it:
//!
//! ```text
//!  base ≤ catalog index ≤ applied     the usual case; readers see the streams as of the catalog index
//!  base ≤ applied < catalog index     incomplete: copies of old records may still be missing
//! ```

mod append;
mod clean;
mod expire;
mod survey;

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use tercet_raft::{Index, Input, LogPos, RoleKind, Time};
use tercet_wal::{Disk, DiskFile, Entry, StoredEntries, Wal, WalError};

use self::clean::Cleaner;
pub use self::clean::CleaningStatus;
use self::expire::{Expiry, ExpiryJob};
use self::survey::{CensusJob, Survey};
use super::{Incoming, Log, Phase, Replica};
use crate::content::check_known;
use crate::error::{Fatal, fatal};
use crate::io::{Effect, ReadError};
use crate::streams::IS_BUILT;
use crate::streams::catalog::{Catalog, DEFAULT_ID};
use crate::streams::draft::Tip;
use crate::streams::entry::KIND_CATALOG;
use crate::streams::index::{Index as BatchIndex, IndexJob, load_checkpoint};
use crate::streams::operation::{DEFAULT_STREAM, Name, StreamError, StreamInfo, StreamRefusal};
use crate::streams::zones::Zones;

/// The most bytes and entries that one job reads. The driver handles them in one piece.
const SLICE: (u64, u64) = (2 << 20, 8192);
/// The pause after a file of the index could not be written.
const BACKOFF: Duration = Duration::from_secs(1);
/// The time between two checks for deletions, and the least between two checkpoints that they cause.
const DELETION_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(500), Duration::from_mins(1));

/// The state of a log that has a catalog.
#[derive(Debug)]
pub(super) struct Streams<F> {
    pub(super) catalog: Catalog,
    pub(super) index: BatchIndex<F>,
    /// The state of a leader, with its term.
    leading: Option<Leading<F>>,
    /// Why the last job on the index failed, and when the next one may begin.
    failure: Option<(String, Time)>,
    /// The kind of job that is considered first, so that each gets its turn.
    turn: usize,
    relocated_bytes: u64,
    /// Reads fill it, too.
    pub(super) zones: RefCell<Zones>,
    early: EarlyCheckpoint,
}

/// The last checkpoint that did not wait for a segment to fill.
#[derive(Debug)]
struct EarlyCheckpoint {
    index: u64,
    deletions: (u64, u64),
    check_at: Time,
}

/// Returns numbers that change whenever a stream or a record is deleted.
fn deletions(catalog: &Catalog) -> (u64, u64) {
    catalog.by_id(0).fold((catalog.next_id - 1, 0), |(streams, records), (id, stream)| {
        (
            streams - u64::from(id != DEFAULT_ID),
            records.wrapping_add(stream.extent.cut.first_seq - 1),
        )
    })
}

#[derive(Debug)]
struct Leading<F> {
    term: u64,
    /// It is `None` until the catalog has caught up with the applied entries.
    tip: Option<Tip>,
    /// When a leader without a tip lets another node try.
    transfer_at: Option<Time>,
    cleaner: Cleaner,
    expiry: Expiry<F>,
    survey: Survey<F>,
}

impl<F: DiskFile> Streams<F> {
    fn new(incarnation: u128, catalog: Catalog) -> Box<Self> {
        let index = BatchIndex::new(incarnation, catalog.index());
        let early = EarlyCheckpoint {
            index: catalog.index(),
            deletions: deletions(&catalog),
            check_at: Time(0),
        };
        Box::new(Self {
            catalog,
            index,
            leading: None,
            failure: None,
            turn: 0,
            relocated_bytes: 0,
            zones: RefCell::default(),
            early,
        })
    }

    fn refresh<D: Disk>(&mut self, first_index: u64, wal: &Wal<D>) -> Option<String> {
        let corrupt = wal.faulty().map(|(index, _)| index).collect();
        self.index.refresh(first_index.max(self.catalog.since + 1), corrupt)
    }
}

/// The reason why a job reads entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Catalog,
    Gap,
    Cleaning,
}

/// A background job for streams.
#[derive(Debug)]
pub(super) enum StreamsJob<F> {
    Load {
        purpose: Purpose,
        parts: Vec<Result<StoredEntries<F>, WalError>>,
        read: Result<Vec<Entry>, WalError>,
    },
    Index(IndexJob<F>),
    Expiry(ExpiryJob<F>),
    Census(CensusJob<F>),
}

impl<F: DiskFile> StreamsJob<F> {
    pub(super) fn run<D: Disk<File = F>>(&mut self, disk: &mut D) {
        match self {
            Self::Load { parts, read, .. } => *read = load(std::mem::take(parts)),
            Self::Index(job) => job.run(disk),
            Self::Expiry(job) => job.run(),
            Self::Census(job) => job.run(),
        }
    }

    /// Plans to read the beginning of `first..=last`, unless the first entry waits for its repair.
    fn load<D: Disk<File = F>>(
        wal: &Wal<D>,
        purpose: Purpose,
        first: u64,
        last: u64,
    ) -> Option<Self> {
        if first > last || first < wal.first_index() || wal.is_faulty(first) {
            return None;
        }
        let (mut next, mut left, mut parts) = (first, SLICE.0, Vec::new());
        let last = last.min(first + SLICE.1);
        while next <= last && left > 0 {
            let part = wal.find(next, last, left);
            let (count, bytes) = part.as_ref().map_or((0, left), StoredEntries::size);
            (next, left) = (next + count, left.saturating_sub(bytes));
            parts.push(part);
        }
        Some(Self::Load { purpose, parts, read: Ok(Vec::new()) })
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

impl<D: Disk> Log<D> {
    pub(super) fn streams(&self) -> Option<&Streams<D::File>> {
        self.streams.as_deref().filter(|_| IS_BUILT)
    }

    /// Returns the catalog, once it has begun.
    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.streams().map(|streams| &streams.catalog).filter(|catalog| catalog.has_begun())
    }

    /// Starts with the newest catalog that the directory has. `marks` are those of the log.
    pub(super) fn open_streams(
        &mut self,
        disk: &mut D,
        of_head: Option<Catalog>,
        marks: &[(u64, u8)],
    ) {
        let since = marks.iter().find(|(_, kind)| *kind == KIND_CATALOG).map(|(index, _)| *index);
        let Some(oldest) = of_head.or(since.map(Catalog::before)).filter(|_| IS_BUILT) else {
            return;
        };
        let has = |term, index| self.raft.term_at(Index(index)).is_some_and(|own| own.0 == term);
        let is_newer =
            |newer: &Catalog| newer.index() > oldest.index() && has(newer.at.term.0, newer.index());
        let catalog = load_checkpoint(disk, self.incarnation).filter(is_newer).unwrap_or(oldest);
        let mut streams = Streams::new(self.incarnation, catalog);
        streams.index.open_files(disk, |label| has(label.term, label.entries.end - 1));
        streams.refresh(self.wal.first_index(), &self.wal);
        self.streams = Some(streams);
    }

    /// Records that an entry is appended. From the one that begins the catalog on, the log has streams.
    pub(super) fn note_streams_entry(&mut self, entry: &Entry) {
        if IS_BUILT && entry.header.kind == KIND_CATALOG && self.streams.is_none() {
            self.streams =
                Some(Streams::new(self.incarnation, Catalog::before(entry.header.index)));
        }
    }

    /// Records that the log is truncated from this index on. A catalog has seen committed entries only.
    pub(super) fn truncate_streams(&mut self, from: u64) {
        self.streams
            .take_if(|streams| !streams.catalog.has_begun() && streams.catalog.since >= from);
    }

    /// Takes the catalog of the head after which the log now begins, if it is newer.
    pub(super) fn trim_streams(&mut self, to: LogPos, of_head: Option<Catalog>) {
        let own = self.catalog().map_or(0, Catalog::index);
        if let Some(catalog) = of_head.filter(|catalog| IS_BUILT && catalog.index() > own) {
            match self.streams.as_mut().filter(|_| own > 0) {
                Some(streams) => {
                    streams.index.skip_to(catalog.index());
                    (streams.catalog, streams.leading) = (catalog, None);
                }
                None => self.streams = Some(Streams::new(self.incarnation, catalog)),
            }
        }
        if let Some(streams) = self.streams.as_mut().filter(|_| IS_BUILT) {
            streams.refresh(to.index.0 + 1, &self.wal);
        }
    }

    /// Lets the catalog see the applied entries, if the next of them are in memory.
    pub(super) fn apply_to_catalog(&mut self) -> Result<(), Fatal> {
        let Some(next) = self.streams().map(|streams| streams.catalog.index() + 1) else {
            return Ok(());
        };
        let entries = self.wal.in_memory(next, self.applied, 2 * SLICE.0);
        self.take_entries(Purpose::Catalog, &entries)
    }

    /// Gives applied entries to the catalog or to a gap, as far as they are the ones that it waits for.
    fn take_entries(&mut self, purpose: Purpose, entries: &[Entry]) -> Result<(), Fatal> {
        let (Some(streams), [first, ..]) = (&mut self.streams, entries) else { return Ok(()) };
        // A head may have replaced the log while a job read them.
        let first = first.header.index;
        if first < self.wal.first_index() {
            return Ok(());
        }
        let places = self.wal.places_of(first, first + entries.len() as u64 - 1).map_err(fatal)?;
        let segment_bytes = self.wal.segment_bytes();
        for (entry, place) in entries.iter().zip(places) {
            if purpose == Purpose::Gap {
                streams.index.fill(entry, place, segment_bytes);
            } else if place.index == streams.catalog.index() + 1 {
                streams.catalog.apply(entry);
                streams.zones.get_mut().note_entry(entry);
                streams.index.add(entry, place, &streams.catalog, segment_bytes);
            }
        }
        Ok(())
    }

    /// Requests checkpoints after a deletion, when an entry is corrupt, and before a stop. A start must read
    /// the entries after the checkpoints, so a corrupt one among them would stop it though its records are
    /// deleted.
    fn checkpoint_early(&mut self, now: Time, is_stopping: bool) {
        let Some(Streams { catalog, index, zones, early, .. }) = self.streams.as_deref_mut() else {
            return;
        };
        if !catalog.has_begun() || catalog.index() > self.applied || index.is_congested() {
            return;
        }
        let uncovered = early.index + 1..=catalog.index();
        let is_urgent = is_stopping && !uncovered.is_empty()
            || self.wal.faulty().any(|(index, _)| uncovered.contains(&index));
        if !is_urgent && now < early.check_at {
            return;
        }
        early.check_at = now.after(DELETION_INTERVALS.0);
        let deletions = deletions(catalog);
        if (is_urgent || deletions != early.deletions) && !self.space.is_full() {
            let check_at = now.after(DELETION_INTERVALS.1);
            *early = EarlyCheckpoint { index: catalog.index(), deletions, check_at };
            zones.get_mut().prune(catalog);
            index.request_checkpoint(catalog);
            self.requests.request_checkpoint();
        }
    }

    /// Returns the next job for streams, if there is one.
    pub(super) fn begin_streams_job(&mut self, now: Time) -> Option<StreamsJob<D::File>> {
        const KINDS: usize = 6;
        let first_turn = self.streams()?.turn;
        (first_turn..first_turn + KINDS).find_map(|turn| {
            let spare_bytes = self.spare_bytes();
            let Self { streams, wal, applied, raft, .. } = self;
            let streams = streams.as_mut()?;
            let job = match turn % KINDS {
                0 => {
                    StreamsJob::load(wal, Purpose::Catalog, streams.catalog.index() + 1, *applied)?
                }
                1 if streams.failure.as_ref().is_some_and(|(_, retry_at)| now < *retry_at) => {
                    return None;
                }
                1 => {
                    let job = streams.index.begin_job(spare_bytes);
                    // A checkpoint that failed is not written again, so no success may follow.
                    streams.failure.take_if(|_| job.is_none());
                    StreamsJob::Index(job?)
                }
                2 => {
                    let gap = streams.index.gap().filter(|_| !streams.index.is_congested())?;
                    StreamsJob::load(wal, Purpose::Gap, gap.start, (gap.end - 1).min(*applied))?
                }
                3 => StreamsJob::Expiry(streams.leading.as_mut()?.expiry.take_job()?),
                4 => StreamsJob::Census(streams.leading.as_mut()?.survey.job.take()?),
                _ => {
                    // A leader that was deposed since the last tick would read one slice again and again.
                    let leads = |leading: &&Leading<_>| {
                        raft.role() == RoleKind::Leader && raft.term().0 == leading.term
                    };
                    let cleaner = &streams.leading.as_ref().filter(leads)?.cleaner;
                    let (first, last) = cleaner.next_slice(&streams.catalog, wal.first_index())?;
                    StreamsJob::load(wal, Purpose::Cleaning, first, last.min(*applied))?
                }
            };
            streams.turn = (turn + 1) % KINDS;
            Some(job)
        })
    }

    /// Returns the first record of `default` that is not trimmed.
    pub(super) fn first_of_default(&self) -> u64 {
        let default = self.catalog().and_then(|catalog| catalog.get(DEFAULT_ID));
        default.map_or(self.first_seq, |stream| stream.extent.cut.first_seq)
    }

    /// Returns the catalog if this node has every record that it names. `None` means that there are no
    /// named streams.
    pub(super) fn complete_catalog(&self) -> Result<Option<&Catalog>, ReadError> {
        match self.catalog() {
            Some(catalog) if self.applied < catalog.index() => Err(ReadError::Repairing),
            catalog => Ok(catalog),
        }
    }

    /// Describes `default` in a log without a catalog.
    fn plain_default(&self) -> StreamInfo {
        let first_seq = self.first_seq.min(self.applied_next_seq);
        let bytes = (self.applied_next_seq - first_seq) * self.plain_record_bytes();
        StreamInfo { first_seq, next_seq: self.applied_next_seq, bytes, ..empty_default() }
    }

    /// Returns the average size of a record in a log without a catalog.
    fn plain_record_bytes(&self) -> u64 {
        let count = self.encoder.next_seq - self.first_seq;
        if count == 0 {
            0
        } else {
            (self.wal.used_bytes() - self.wal.trimmed_bytes()).div_ceil(count)
        }
    }
}

fn empty_default() -> StreamInfo {
    let (retention, consumers) = Default::default();
    StreamInfo {
        name: Name::default_stream(),
        id: DEFAULT_ID,
        first_seq: 1,
        next_seq: 1,
        bytes: 0,
        retention,
        consumers,
    }
}

impl<D: Disk> Replica<D> {
    /// Returns whether the log has a catalog: a named stream, a position, or more than a value was stored.
    pub fn uses_streams(&self) -> bool {
        self.log().is_some_and(|log| log.streams().is_some())
    }

    /// Returns the last applied index.
    pub fn applied_index(&self) -> u64 {
        self.log().map_or(0, |log| log.applied)
    }

    /// Returns the index up to which readers see the named streams. It may trail the applied index, so
    /// a linearizable read waits for it after its barrier.
    pub fn catalog_index(&self) -> u64 {
        let index =
            self.log().and_then(Log::streams).map_or(u64::MAX, |streams| streams.catalog.index());
        index.min(self.applied_index())
    }

    /// Returns the next sequence number of the stream with an id, or `None` if this node knows none.
    pub fn next_seq_of(&self, id: u64) -> Option<u64> {
        if id == DEFAULT_ID {
            return Some(self.next_seq());
        }
        Some(self.log()?.complete_catalog().ok()??.get(id)?.extent.next_seq)
    }

    /// Returns the id of a stream and the records that it holds, or `None` if there is no such stream.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn bounds_of(&self, name: &Name) -> Result<Option<(u64, Range<u64>)>, ReadError> {
        if name.is_default() {
            return Ok(Some((DEFAULT_ID, self.first_seq()..self.next_seq())));
        }
        let catalog = self.log().map_or(Ok(None), Log::complete_catalog)?;
        let found = catalog.and_then(|catalog| catalog.find(name.as_str()));
        Ok(found.map(|(id, stream)| (id, stream.extent.cut.first_seq..stream.extent.next_seq)))
    }

    /// Describes a stream.
    ///
    /// # Errors
    /// Returns an error if there is no such stream, or if this node is incomplete.
    pub fn stream(&self, name: &Name) -> Result<StreamInfo, ReadError> {
        let found = self.streams(name.as_str())?.next().filter(|found| found.name == *name);
        found.ok_or_else(|| {
            StreamError { stream: name.clone(), why: StreamRefusal::NotFound }.into()
        })
    }

    /// Describes the streams from this name on, in the order of their names.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn streams(
        &self,
        from: &str,
    ) -> Result<impl Iterator<Item = StreamInfo> + use<'_, D>, ReadError> {
        let catalog = self.log().map_or(Ok(None), Log::complete_catalog)?;
        let has_plain = catalog.is_none() && from <= DEFAULT_STREAM;
        let plain = has_plain.then(|| self.log().map_or_else(empty_default, Log::plain_default));
        let named = catalog.map(|catalog| catalog.by_name(from).filter_map(|id| catalog.info(id)));
        Ok(plain.into_iter().chain(named.into_iter().flatten()))
    }

    /// Returns a sentence if this node cannot serve all of its streams, or cannot store their index.
    pub fn streams_problem(&self) -> Option<String> {
        let log = self.log()?;
        let streams = log.streams()?;
        if let Some((why, _)) = &streams.failure {
            return Some(format!("the index of the streams cannot be written: {why}"));
        }
        let left = streams.index.gap().map_or(0, |gap| streams.catalog.index() + 1 - gap.start);
        let left = left + log.applied.saturating_sub(streams.catalog.index() + 8 * SLICE.1);
        if let Some(index) = streams.index.skipped().first().filter(|_| left == 0) {
            return Some(format!("the index of the streams lacks the corrupt entry {index}"));
        }
        (left > 0).then(|| {
            let does = if log.wal.last_index() < streams.catalog.index() { "receiving" } else { "indexing" };
            format!("this node is {does} its streams, and has up to {left} entries left: read at another one")
        })
    }

    /// Requests the checkpoints for a clean stop. Returns whether a job still has to store one.
    pub fn checkpoint_for_stop(&mut self, now: Time) -> bool {
        let Phase::Running(log) = &mut self.phase else { return false };
        log.checkpoint_early(now, true);
        log.streams().is_some_and(|streams| {
            streams.index.has_unstored()
                || log.requests.needs_checkpoint(log.applied, self.config.wal.segment_bytes)
        })
    }

    /// Does what is due for streams from time to time.
    pub(super) fn tick_streams(&mut self, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let Some(streams) = log.streams.as_mut().filter(|_| IS_BUILT) else { return Ok(()) };
        if let Some(name) = streams.refresh(log.wal.first_index(), &log.wal) {
            self.effects.push_back(Effect::warning(format!(
                "{name} is corrupt: it is made again from the log"
            )));
        }
        log.checkpoint_early(now, false);
        let is_ready = log.prepare_tip();
        // A catalog has seen only committed entries.
        if let Some(pos) =
            log.catalog().map(|catalog| catalog.at).filter(|_| log.raft.faulty_count() > 0)
        {
            self.step(now, Input::KnownCommitted { pos }, Incoming::default())?;
        }
        self.step_aside_unless(is_ready, now)?;
        if is_ready {
            self.plan_expiry(now);
            self.clean(now)?;
        }
        Ok(())
    }

    /// Takes the result of a job for streams.
    pub(super) fn end_streams_job(
        &mut self,
        now: Time,
        job: StreamsJob<D::File>,
    ) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let Some(streams) = log.streams.as_mut().filter(|_| IS_BUILT) else { return Ok(()) };
        match job {
            StreamsJob::Load { read: Err(WalError::Faulty { index, .. }), .. } => {
                self.begin_repair(now, index)
            }
            StreamsJob::Load { purpose, read, .. } => {
                let entries = read.map_err(fatal)?;
                entries.iter().try_for_each(check_known).map_err(Fatal::Unsupported)?;
                match purpose {
                    Purpose::Cleaning => self.scan(now, &entries),
                    Purpose::Catalog | Purpose::Gap => log.take_entries(purpose, &entries),
                }
            }
            StreamsJob::Index(job) => {
                let failure = streams.index.end_job(job).err();
                streams.failure = failure.map(|error| (error.to_string(), now.after(BACKOFF)));
                Ok(())
            }
            StreamsJob::Expiry(job) => self.expire(now, job),
            StreamsJob::Census(job) => {
                if let Some(leading) = &mut streams.leading {
                    leading.survey.end_job(now, job);
                }
                Ok(())
            }
        }
    }
}
