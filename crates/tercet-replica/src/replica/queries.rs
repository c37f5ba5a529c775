//! A driver's queries about the applied log: records, streams and their ends, entries for a backup,
//! and the state of cleaning and compaction.
//!
//! Most of them only pass the question on to `tercet_streams::Streams`. This file adds three rules:
//!
//! - A node that has no log yet answers as if it had only `default`, and that were empty.
//! - No record is read while the node cannot know which clients are revoked.
//! - A corrupt entry that a read meets is noted, so that it is repaired.
//!
//! The *catalog* lists the streams. A node is *incomplete* while it has not applied all entries up
//! to the index of its catalog. It may then lack records that the catalog names.

use std::ops::Range;
use std::time::Duration;

use tercet_raft::Time;
use tercet_streams::{
    Catalog, CleaningStatus, DEFAULT_ID, Ends, FoundRecords, Name, Obstacle, PassReport, ReadError,
    Reading, RecordPage, StreamError, StreamInfo, StreamRefusal, Touched,
};
use tercet_wal::{Disk, Entry, StoredEntries};

use super::{Log, Replica, ReplicaPhase};
use crate::io::Record;

/// The size of the entries that a backup gets at a time, in bytes.
const READ_BYTES: u64 = 1 << 20;

/// Returns the catalog of a node without a log: it has seen no entry, and the next record is 1.
fn empty_catalog() -> Catalog {
    Catalog::plain(0, 1)
}

/// A part of the applied log, for a backup.
#[derive(Debug)]
pub struct CommittedEntries<F> {
    /// If the first wanted entry is trimmed: the entry of that trim, which says what must still be
    /// known of the trimmed ones. `entries` then begin with the first entry of the log.
    pub head: Option<Entry>,
    /// The next entries, which any thread can read. There are none at the end of the log.
    pub entries: StoredEntries<F>,
    /// The last applied index.
    pub applied: u64,
}

impl<D: Disk> Replica<D> {
    /// Returns applied entries from the index `from` on, or `None` until the cluster is formed.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or the first entry is corrupt.
    pub fn committed_entries(
        &self,
        from: u64,
    ) -> Result<Option<CommittedEntries<D::File>>, ReadError> {
        let Some(log) = self.log() else { return Ok(None) };
        let first = log.wal.first_index().max(from);
        let applied = log.applied;
        // An incomplete node may lack the copies of trimmed records, so its backup would lose them.
        log.streams.complete_catalog()?;
        let head = log.wal.head().filter(|_| from.max(1) < first);
        let head =
            head.map(|head| Entry::parse(head.content.clone()).expect("checked when stored"));
        let entries = if first <= applied {
            log.wal.find(first, applied, READ_BYTES)?
        } else {
            StoredEntries::InMemory(Vec::new())
        };
        Ok(Some(CommittedEntries { head, entries, applied }))
    }

    /// Records that a read on another thread has found an entry corrupt, so that it is repaired.
    pub fn suspect(&self, index: u64) {
        if let Some(log) = self.log().filter(|log| index <= log.applied) {
            log.repairs.suspect(index);
        }
    }

    /// Returns committed records from `from_seq` on: at most `limit` records, with values of about
    /// `bytes_max` bytes (see [`Reading::new`]). The list is empty if there are none yet. Reads
    /// from the disk on the calling thread if necessary.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or a wanted entry is corrupt.
    pub fn read(
        &self,
        from_seq: u64,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>, ReadError> {
        let page = self.read_page(Reading::new(from_seq, limit, bytes_max))?;
        Ok(page.records.into_iter().map(Record::from).collect())
    }

    /// Carries out a read of any stream on the calling thread.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::read`].
    pub fn read_page(&self, mut reading: Reading) -> Result<RecordPage, ReadError> {
        loop {
            match self.find(reading)? {
                FoundRecords::All(page) => return Ok(page),
                FoundRecords::OnDisk(pending) => reading = pending.read(),
            }
        }
    }

    /// Starts or continues a read of committed records without reading from the disk. If that is
    /// necessary, it returns [`FoundRecords::OnDisk`].
    ///
    /// # Errors
    /// Returns the same errors as [`Self::read`].
    pub fn find(&self, reading: Reading) -> Result<FoundRecords<D::File>, ReadError> {
        let Some(log) = self.log() else {
            let is_default = reading.stream().is_default();
            return is_default
                .then(|| FoundRecords::All(reading.into_page(&(1..1))))
                .ok_or(ReadError::Repairing);
        };
        // A corrupt entry that revokes a client hides who must not read. So nobody reads until it
        // is repaired.
        let corrupt_revocations = &log.derived.revocations.unread;
        if let Some(index) = corrupt_revocations.first() {
            return Err(ReadError::Damaged { index: *index });
        }
        log.find_records(reading)
    }

    /// Returns the applied records of `default`.
    fn default_seqs(&self) -> Range<u64> {
        self.log().map_or(1..1, |log| log.streams.default_seqs())
    }

    /// Returns the sequence number of the first record that is not trimmed.
    pub fn first_seq(&self) -> u64 {
        self.default_seqs().start
    }

    /// Returns the sequence number that follows the last applied record.
    pub fn next_seq(&self) -> u64 {
        self.default_seqs().end
    }

    /// Returns the sequence number of the first record that is not older than `age`, in the log's
    /// own time. If all are older, it is the next sequence number.
    ///
    /// # Errors
    /// Returns an error if the answer depends on an entry that is corrupt or missing.
    pub fn first_since(&self, now: Time, age: Duration) -> Result<u64, ReadError> {
        self.log()
            .map_or(Ok(1), |log| log.streams.first_since(&log.wal, log.log_clock.read(now), age))
    }

    /// Returns whether the log has a catalog: a named stream, a position, or more than a value was
    /// stored.
    pub fn uses_streams(&self) -> bool {
        self.log().is_some_and(|log| log.streams.has_catalog())
    }

    /// Returns the last applied index.
    pub fn applied_index(&self) -> u64 {
        self.log().map_or(0, |log| log.applied)
    }

    /// Returns the index up to which readers see the named streams. It may trail the applied index,
    /// so a linearizable read waits for it after its barrier.
    pub fn catalog_index(&self) -> u64 {
        self.log().map_or(0, |log| log.streams.catalog().index().min(log.applied))
    }

    /// Returns the next sequence number of the stream with an id, or `None` if this node knows
    /// none.
    pub fn next_seq_of(&self, id: u64) -> Option<u64> {
        self.log().map_or((id == DEFAULT_ID).then_some(1), |log| log.streams.next_seq_of(id))
    }

    /// Returns the id of a stream and the records that it holds, or `None` if there is no such
    /// stream.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn bounds_of(&self, name: &Name) -> Result<Option<(u64, Range<u64>)>, ReadError> {
        let without_log = Ok(name.is_default().then_some((DEFAULT_ID, 1..1)));
        self.log().map_or(without_log, |log| log.streams.bounds_of(name.as_str()))
    }

    /// Returns the id and the ends of a stream, or `None` if there is no such stream.
    ///
    /// # Errors
    /// As [`Self::bounds_of`].
    pub fn ends_of(&self, name: &Name) -> Result<Option<(u64, Ends)>, ReadError> {
        Ok(self.bounds_of(name)?.map(|(id, seqs)| (id, Ends::new(seqs, self.held_back_at(id)))))
    }

    /// Returns the first number of the oldest open transaction in the stream with an id, if it has
    /// one.
    pub fn held_back_at(&self, id: u64) -> Option<u64> {
        self.log()?.streams.held_back_at(id)
    }

    /// Returns the named streams whose ends may have moved since the last call.
    pub fn take_touched(&mut self) -> Touched {
        let ReplicaPhase::Running(log) = &mut self.phase else { return Touched::All };
        log.streams.take_touched()
    }

    /// Calls `look` with the applied catalog.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn inspect<T>(&self, look: impl FnOnce(&Catalog) -> T) -> Result<T, ReadError> {
        match self.log() {
            Some(log) => log.streams.complete_catalog().map(look),
            None => Ok(look(&empty_catalog())),
        }
    }

    /// Returns the log time in milliseconds. It is paused while no node runs.
    pub fn log_ms(&self, now: Time) -> u64 {
        self.log().map_or(0, |log| log.log_clock.read(now))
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
        let listed = self.log().map(|log| log.streams.list(&log.wal, log.encoder.next_seq, from));
        let without_log = listed.is_none().then(|| empty_catalog().list(from).next()).flatten();
        Ok(listed.transpose()?.into_iter().flatten().chain(without_log))
    }

    /// Returns a sentence if this node cannot serve all of its streams, or cannot store their
    /// index.
    pub fn streams_problem(&self) -> Option<String> {
        self.log().and_then(|log| log.streams.problem(&log.wal))
    }

    /// Returns the sizes by which a leader decides on cleaning. They are 0 without a catalog.
    pub fn cleaning(&self) -> CleaningStatus {
        let of =
            |log: &Log<D>| log.streams.cleaning(&log.wal, log.derived.requests.table().bytes());
        self.log().map(of).unwrap_or_default()
    }

    /// Returns the streams that are due for compaction, and that this leader cannot compact.
    pub fn obstacles(&self) -> Vec<(Name, Obstacle)> {
        self.log().map(|log| log.streams.obstacles()).unwrap_or_default()
    }

    /// Returns the topics whose writers this leader slows.
    pub fn throttled(&self) -> Vec<Name> {
        self.log().map(|log| log.streams.throttled()).unwrap_or_default()
    }

    /// Returns the last pass of a compaction that is worth a line in the node's log, once.
    pub fn take_pass_report(&mut self) -> Option<PassReport> {
        let ReplicaPhase::Running(log) = &mut self.phase else { return None };
        log.streams.take_pass_report()
    }

    /// Returns whether this leader trims a corrupt entry by itself, because it holds nothing live.
    pub fn trims_corrupt(&self, index: u64) -> bool {
        self.log().is_some_and(|log| {
            log.derived.requests.is_complete() && log.streams.trims_corrupt(&log.wal, index)
        })
    }

    /// Returns the first live records of each stream of which this leader finds no intact copy.
    pub fn lost_records(&self) -> Vec<(Name, Range<u64>)> {
        let log = self.log().filter(|log| log.raft.finds_no_copy());
        log.map(|log| log.streams.lost_records(&log.wal)).unwrap_or_default()
    }
}

impl<D: Disk> Log<D> {
    /// Continues a read, and has a corrupt entry repaired that it meets.
    pub(super) fn find_records(
        &self,
        reading: Reading,
    ) -> Result<FoundRecords<D::File>, ReadError> {
        self.streams.find(&self.wal, reading).inspect_err(|error| {
            if let ReadError::Damaged { index } = error {
                self.repairs.suspect(*index);
            }
        })
    }
}
