//! One pass over one stream. It moves between the leader and a job, and each job takes about two
//! megabytes.
//!
//! A *pass* keeps the latest record of each key. The stream's *base* has what earlier passes have
//! kept, and its *tail* the later records. The pass replaces all before a point in the tail, the
//! *horizon*, by the *survivors*. These wait in an *outbox* until the leader appends them as the
//! next base. A *tombstone* is a record without a value, which deletes its key.
//!
//! ```text
//!  Bounding ───────────────► Mapping ────────────────► Copying ──────────────► Done
//!  finds the first batch     reads the tail up to      reads base and tail up to the horizon,
//!  that is too young, open,  there, or until the map   and packs the records that stay
//!  or has an unfinished job  is full: the horizon
//! ```
//! Only packing shows how large the survivors are. So if space is short, *Measuring* comes before
//! Copying: it does the same, but only adds up the sizes. Keys that have spilled to a file need two
//! more phases after Mapping.
//!
//! Each phase reads its numbers (`Pass::left`) in order, and ends when none is left. The horizon
//! moves only during Mapping, so each key before it is mapped before any record is dropped.

use std::ops::Range;
use std::time::Duration;

use tercet_wal::{Disk, DiskFile};

use super::growth::Growth;
use super::keys::{KEYS_MAX, Keys};
use super::writer::BaseWriter;
use crate::catalog::{Catalog, Cut, Extent, PassOutcome, Unfinished};
use crate::format::{EncodedBatch, RecordRef, Survivors};
use crate::index::Lookup;
use crate::{
    Compaction, ConsumerName, Name, NodeView, PendingRecords, ReadError, Reading, Start,
    StoredBatch, Undecoded,
};

/// One job handles the records for so many entries, if all survive.
const SLICE_ENTRIES: usize = 8;
/// A pass no longer pauses when its stream has grown by this part of its size.
const GROWTH_PART: u64 = 64;
/// The most batches of one job.
const SLICE_BATCHES: usize = 1 << 16;

#[derive(Debug)]
pub(super) enum PassPhase<F> {
    /// The lookups of batches that must stay in the tail, and the size that it must have before the
    /// first of them.
    Bounding(Vec<Lookup<F>>, u64),
    Mapping,
    /// The keys of the base follow those of the tail into the file.
    Spilling,
    /// The file is read, and shows which records are replaced.
    Matching,
    Measuring,
    Copying,
    /// All survivors are in the outbox, or in the log.
    Done,
    /// Too little of the tail may be compacted yet.
    Needless,
    Failed(ReadError),
}

/// The input of the next job.
#[derive(Debug)]
pub(crate) enum PassInput<F> {
    None,
    Pending(PendingRecords<F>),
    /// The job has read from the disk, and the read goes on.
    Read(Box<Reading>),
    Batches(Vec<StoredBatch>),
}

#[derive(Debug)]
pub(crate) struct Pass<F> {
    pub(crate) id: u64,
    pub(crate) name: Name,
    /// The settings with which it began. It ends if they change.
    pub(super) settings: Compaction,
    pub(super) begun_at: Duration,
    pub(super) phase: PassPhase<F>,
    pub(crate) input: PassInput<F>,
    /// The tail and its stable end, as they were at the beginning.
    tail: Extent,
    stable_seq: u64,
    /// The first unfinished job at the beginning.
    job: Option<BlockingJob>,
    /// That job's queue, if the part of the tail that it holds back would be enough for a pass.
    pub(super) lagging_queue: Option<ConsumerName>,
    /// The numbers that the phase has still to read.
    left: Range<u64>,
    /// The cut of the tail at the horizon, so far.
    pub(super) horizon: Cut,
    pub(super) keys: Keys<F>,
    /// The size of the base and of the tail up to the horizon, once that is known.
    pub(super) source_bytes: u64,
    /// The size of the batches that the last job has mapped or copied.
    pub(crate) read_bytes: u64,
    /// Whether the survivors are measured before any is written.
    pub(super) measures: bool,
    /// The size of the old base with its trimmed batches.
    pub(super) old_base_bytes: u64,
    /// What earlier passes have added to that base.
    pub(super) old_growth: Growth,
    /// The tombstones before this number go.
    purge_before: u64,
    /// The id of the next base, once an entry creates it.
    pub(super) next: Option<u64>,
    pub(super) writer: BaseWriter,
    /// The size of the survivors in one entry.
    pub(super) entry_bytes: usize,
    /// The size of the next base: the measured one, or else that of what it replaces.
    expected_bytes: u64,
    /// The part of it that is in the log.
    pub(super) written_bytes: u64,
    /// The last outcome, with the tombstones that this pass has removed.
    outcome: PassOutcome,
    /// Whether a tombstone is among the survivors, and must wait for a later pass.
    has_tombstones: bool,
}

/// An unfinished job, which the horizon must not pass.
#[derive(Debug)]
struct BlockingJob {
    seq: u64,
    queue: ConsumerName,
}

/// The stream as a pass finds it.
#[derive(Debug)]
pub(super) struct CompactedStream<'a> {
    pub(super) id: u64,
    pub(super) name: &'a Name,
    pub(super) settings: Compaction,
    pub(super) first_seq: u64,
    pub(super) base_bytes: u64,
    pub(super) tail: Extent,
    pub(super) stable_seq: u64,
    pub(super) job: Option<Unfinished<'a>>,
    pub(super) outcome: PassOutcome,
}

impl CompactedStream<'_> {
    /// Returns the number before which tombstones have had their retention at a log time, if any
    /// have.
    pub(super) fn ripe_tombstones(&self, log_ms: u64) -> Option<u64> {
        let (seq, since_ms) = self.outcome.tombstones?;
        let age = Duration::from_millis(log_ms.saturating_sub(since_ms));
        (age >= self.settings.tombstone_retention).then_some(seq)
    }
}

impl<F: DiskFile> Pass<F> {
    /// Begins a pass that puts about `entry_bytes` of survivors into each entry.
    pub(super) fn new(
        subject: &CompactedStream<'_>,
        phase: PassPhase<F>,
        node: &NodeView,
        entry_bytes: usize,
    ) -> Self {
        let NodeView { now, log_ms, keys_max, .. } = *node;
        let CompactedStream {
            id,
            name,
            settings,
            first_seq,
            base_bytes,
            tail,
            stable_seq,
            job,
            outcome,
        } = *subject;
        let purge_before = subject.ripe_tombstones(log_ms);
        let tombstones = if purge_before.is_some() { None } else { outcome.tombstones };
        Self {
            id,
            name: name.clone(),
            settings,
            begun_at: now,
            phase,
            input: PassInput::None,
            tail,
            stable_seq,
            job: job.map(|job| BlockingJob { seq: job.seq, queue: job.queue.clone() }),
            lagging_queue: None,
            left: tail.cut.first_seq..stable_seq,
            horizon: tail.cut,
            keys: Keys::new(&tail.seqs(), keys_max.unwrap_or(KEYS_MAX)),
            source_bytes: base_bytes,
            read_bytes: 0,
            measures: false,
            old_base_bytes: 0,
            old_growth: Growth::default(),
            purge_before: purge_before.unwrap_or(0),
            next: None,
            writer: BaseWriter::new(&tail.retention, log_ms, entry_bytes),
            entry_bytes,
            expected_bytes: base_bytes,
            written_bytes: 0,
            outcome: PassOutcome { first_seq, tombstones, ..outcome },
            has_tombstones: false,
        }
    }

    /// Returns the read for the next job, if that needs one. The stream begins at `first_seq` by
    /// now.
    pub(crate) fn reading(&mut self, first_seq: u64) -> Option<Reading> {
        let is_reading = match self.phase {
            PassPhase::Mapping | PassPhase::Spilling | PassPhase::Measuring => true,
            PassPhase::Copying => self.next.is_some() && !self.has_entry(),
            PassPhase::Bounding(..)
            | PassPhase::Matching
            | PassPhase::Done
            | PassPhase::Needless
            | PassPhase::Failed(_) => false,
        };
        // Trimmed records can be skipped: all that they could replace is trimmed, too.
        self.left.start = self.left.start.max(first_seq).min(self.left.end);
        match std::mem::replace(&mut self.input, PassInput::None) {
            PassInput::Read(reading) => Some(*reading),
            _ if !is_reading || self.left.is_empty() => None,
            PassInput::None | PassInput::Pending(_) | PassInput::Batches(_) => {
                let name = self.name.clone();
                let start = Start::Seq(self.left.start);
                let bytes = SLICE_ENTRIES * self.entry_bytes;
                let reading = Reading::of(name, Some(self.id), start, SLICE_BATCHES, bytes);
                Some(reading.leaving(Undecoded::All))
            }
        }
    }

    /// Returns whether the stream grows so fast that a pause would let it get much larger.
    pub(super) fn is_urgent(&self, catalog: &Catalog) -> bool {
        catalog.get(self.id).is_some_and(|stream| {
            let growth = stream.extent.total_bytes.saturating_sub(self.tail.total_bytes);
            growth > catalog.bytes_of(stream) / GROWTH_PART
        })
    }

    /// Lets the base begin where the stream does by now. No record has been copied yet.
    pub(super) fn begin_at(&mut self, first_seq: u64) {
        self.outcome.first_seq = first_seq;
        self.left.start = first_seq;
        self.writer.begin_at(first_seq);
    }

    /// Takes the batches out of the outbox that the tip has. Returns their size.
    pub(super) fn note_written(&mut self, tip: &Catalog) -> u64 {
        let next = tip.get(self.id).and_then(|stream| stream.compacted().next);
        let own = next.filter(|id| Some(*id) == self.next);
        let next_seq = own.map_or(0, |id| tip.extent(id).next_seq);
        let mut bytes = 0;
        while let Some(written) =
            self.writer.outbox.pop_front_if(|batch| batch.seqs.end <= next_seq)
        {
            bytes += written.bytes.len() as u64;
            self.written_bytes += written.size();
        }
        bytes
    }

    /// Returns the size that is still to be written.
    pub(super) fn bytes_left(&self) -> u64 {
        let packed = self.writer.outbox.iter().map(Survivors::size).sum();
        self.expected_bytes.saturating_sub(self.written_bytes).max(packed)
    }

    pub(crate) const fn is_needless(&self) -> bool {
        matches!(self.phase, PassPhase::Needless)
    }

    pub(crate) fn fail(&mut self, error: ReadError) {
        self.phase = PassPhase::Failed(error);
    }

    /// Returns whether the outbox holds enough for an entry, or the last batches.
    pub(super) fn has_entry(&self) -> bool {
        let bytes: usize = self.writer.outbox.iter().map(|batch| batch.bytes.len()).sum();
        bytes >= self.entry_bytes || bytes > 0 && matches!(self.phase, PassPhase::Done)
    }

    /// Does the work of one job.
    pub(crate) fn run<D: Disk<File = F>>(&mut self, disk: &mut D) {
        match std::mem::replace(&mut self.input, PassInput::None) {
            PassInput::Pending(pending) => {
                self.input = PassInput::Read(Box::new(pending.read()));
                return;
            }
            PassInput::Batches(batches) => {
                for stored in &batches {
                    if self.take(disk, stored).is_none() {
                        // The checksum was right, so this must not ask for the repair of an entry.
                        self.fail(ReadError::Repairing);
                        return;
                    }
                }
            }
            PassInput::None | PassInput::Read(_) => {}
        }
        let phase = std::mem::replace(&mut self.phase, PassPhase::Done);
        self.phase = self.phase_after(phase);
    }

    /// Does the work of a phase that needs no batches. Returns the phase of the next job.
    fn phase_after(&mut self, phase: PassPhase<F>) -> PassPhase<F> {
        match phase {
            PassPhase::Bounding(lookups, bytes_min) => self.bound(lookups, bytes_min),
            PassPhase::Mapping if self.left.is_empty() && self.keys.has_spilled() => {
                self.left = self.outcome.first_seq..self.tail.cut.first_seq;
                PassPhase::Spilling
            }
            PassPhase::Mapping if self.left.is_empty() => self.end_mapping(),
            PassPhase::Spilling if self.left.is_empty() => PassPhase::Matching,
            PassPhase::Matching => match self.keys.match_some() {
                Ok(true) => self.end_mapping(),
                Ok(false) => PassPhase::Matching,
                Err(_) => PassPhase::Failed(ReadError::Repairing),
            },
            PassPhase::Measuring => self.measure(),
            PassPhase::Copying if self.left.is_empty() && self.next.is_some() => {
                self.writer.finish(self.horizon.first_seq);
                PassPhase::Done
            }
            phase @ (PassPhase::Mapping
            | PassPhase::Spilling
            | PassPhase::Copying
            | PassPhase::Done
            | PassPhase::Needless
            | PassPhase::Failed(_)) => phase,
        }
    }

    /// Turns to the records from the beginning of the stream up to the horizon, which is now final.
    fn end_mapping(&mut self) -> PassPhase<F> {
        self.source_bytes += self.horizon.dead_bytes.saturating_sub(self.tail.cut.dead_bytes);
        self.left = self.outcome.first_seq..self.horizon.first_seq;
        if self.left.is_empty() {
            PassPhase::Needless
        } else if self.measures {
            self.expected_bytes = 0;
            self.writer.begin_at(self.left.start);
            PassPhase::Measuring
        } else {
            self.expected_bytes = self.source_bytes;
            PassPhase::Copying
        }
    }

    /// Adds up the survivors so far, and drops them.
    fn measure(&mut self) -> PassPhase<F> {
        if self.left.is_empty() {
            self.writer.finish(self.horizon.first_seq);
        }
        self.expected_bytes += self.writer.outbox.drain(..).map(|batch| batch.size()).sum::<u64>();
        if self.left.is_empty() { PassPhase::Copying } else { PassPhase::Measuring }
    }

    /// Ends the mapping before the first batch that must stay in the tail. The pass is needless if
    /// that leaves it less than `bytes_min`.
    fn bound(&mut self, lookups: Vec<Lookup<F>>, bytes_min: u64) -> PassPhase<F> {
        let mut spans = Vec::new();
        for lookup in lookups {
            let Ok(rows) = lookup.run() else { return PassPhase::Failed(ReadError::Repairing) };
            if let Some(row) = rows.first() {
                spans.push(row.span);
            }
        }
        spans.retain(|span| span.first_seq < self.tail.next_seq);
        // The size of the stream before the first batch that must stay, with all that was trimmed.
        let mut bytes_before = self.tail.total_bytes;
        if let Some(stop) = spans.into_iter().min_by_key(|span| span.first_seq) {
            bytes_before = stop.bytes_before;
            self.left.end = stop.first_seq.clamp(self.left.start, self.left.end);
            let bytes_after = self.tail.total_bytes.saturating_sub(bytes_before);
            if bytes_after >= bytes_min.max(self.settings.tail_bytes) {
                let stopping_job = self.job.as_ref().filter(|job| job.seq < stop.next_seq());
                self.lagging_queue = stopping_job.map(|job| job.queue.clone());
            }
        }
        let has_job_in_base = self.job.as_ref().is_some_and(|job| job.seq < self.left.start);
        let is_enough = bytes_before.saturating_sub(self.tail.cut.dead_bytes) >= bytes_min;
        if is_enough && !has_job_in_base { PassPhase::Mapping } else { PassPhase::Needless }
    }

    /// Maps or copies the next batch. Returns `None` if its records are malformed, or the file of
    /// keys fails.
    fn take<D: Disk<File = F>>(&mut self, disk: &mut D, stored: &StoredBatch) -> Option<()> {
        let batch = stored.batch();
        let is_mapping = matches!(self.phase, PassPhase::Mapping);
        if is_mapping && !self.left.is_empty() {
            let seqs = batch
                .imported()
                .map_or(batch.span.seqs(), |head| head.first_seq()..head.next_seq());
            let fits = self.keys.make_room_for(disk, &seqs, batch.new_records()).ok()?;
            // No more keys can be mapped, so the horizon stays before this batch.
            if !fits {
                self.left.end = self.left.start;
            }
        }
        if self.left.is_empty() || batch.span.next_seq() <= self.left.start {
            return Some(());
        }
        let left = self.left.clone();
        if is_mapping || matches!(self.phase, PassPhase::Copying) {
            self.read_bytes += batch.size();
        }
        if !stored.is_aborted {
            self.take_records(stored)?;
        }
        self.left.start = batch.span.next_seq().min(left.end);
        if is_mapping {
            self.horizon = cut_after(&batch);
        } else {
            // A batch without a survivor need not be read again.
            self.left.start =
                self.left.clone().find(|seq| !self.keys.is_replaced(*seq)).unwrap_or(left.end);
        }
        Some(())
    }

    /// Returns the size from a batch up to the horizon, without the growth of earlier passes.
    fn bytes_from(&self, EncodedBatch { span, .. }: &EncodedBatch<'_>) -> u64 {
        let tail = self.tail.cut;
        if span.next_seq() > tail.first_seq {
            return self.horizon.dead_bytes.saturating_sub(span.bytes_before);
        }
        let growth = self.old_growth.bytes_from(span.first_seq);
        let in_base = self.old_base_bytes.saturating_sub(span.bytes_before + growth);
        in_base + self.horizon.dead_bytes.saturating_sub(tail.dead_bytes)
    }

    /// Notes the keys of a batch, or packs its survivors. Returns `None` as [`Self::take`] does.
    fn take_records(&mut self, stored: &StoredBatch) -> Option<()> {
        let batch = stored.batch();
        let is_mapping = matches!(self.phase, PassPhase::Mapping);
        let unpacked = batch.unpack(&stored.bytes)?;
        let left = self.left.clone();
        let mut records = batch.records(&unpacked);
        // In a base, the place of a record is the number of records before it.
        let places = batch.embedded().and_then(|embedded| embedded.records_before).unwrap_or(0)..;
        if is_mapping {
            for record in records.by_ref().filter(|record| left.contains(&record.seq)) {
                let Some(key) = record.key else { continue };
                self.keys.insert(key, record.seq).ok()?;
            }
        } else if matches!(self.phase, PassPhase::Spilling) {
            for (record, place) in records.by_ref().zip(places) {
                let Some(key) = record.key else { continue };
                self.keys.insert_of_base(key, place).ok()?;
            }
        } else {
            let mut stay = Vec::new();
            for (record, place) in records.by_ref().zip(places) {
                stay.push(left.contains(&record.seq) && self.keeps(&record, place));
            }
            let all = batch.records(&unpacked).zip(&stay);
            let kept = all.filter_map(|(record, stays)| stays.then_some(record));
            self.writer.add(&batch, self.bytes_from(&batch), kept);
        }
        records.is_complete().then_some(())
    }

    /// Returns whether a record stays.
    fn keeps(&mut self, record: &RecordRef<'_>, place: u64) -> bool {
        // It was appended before the stream was compacted, and nothing replaces it.
        let Some(key) = record.key else { return true };
        if self.keys.supersedes(key, record.seq, place) {
            return false;
        }
        // A reader finds the end of its stream by the last record.
        if record.value.is_some() || record.seq + 1 == self.stable_seq {
            return true;
        }
        if record.seq < self.purge_before {
            self.outcome.purged_seq = record.seq + 1;
            return false;
        }
        self.has_tombstones = true;
        true
    }

    /// Returns the outcome of a pass that is done, for a switch at this log time.
    pub(super) fn outcome(&self, log_ms: u64) -> PassOutcome {
        let tombstones = self.outcome.tombstones.or(Some((self.horizon.first_seq, log_ms)));
        let tombstones = tombstones.filter(|_| self.has_tombstones);
        PassOutcome { records: self.writer.records, tombstones, ..self.outcome }
    }
}

/// Returns the cut that removes a batch and all before it.
const fn cut_after(batch: &EncodedBatch<'_>) -> Cut {
    Cut {
        first_seq: batch.span.next_seq(),
        dead_bytes: batch.span.bytes_before + batch.size(),
        oldest_ms: batch.span.log_ms,
    }
}
