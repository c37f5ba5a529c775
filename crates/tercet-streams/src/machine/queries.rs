//! What a node can say about its streams without changing them: their ends, their ages, and what it
//! lacks.
//!
//! A node that begins from a trim gets the catalog from that trim's entry, its *head*, before it
//! has all entries that this catalog has seen. Until then it is *incomplete*, and answers only for
//! `default`. A log is *plain* while it has only values of `default`.

use std::ops::Range;
use std::time::Duration;

use tercet_wal::{Disk, DiskFile, Wal};

use super::Streams;
use crate::catalog::Catalog;
use crate::cuts::Batches;
use crate::format::millis;
use crate::index::LookupBounds;
use crate::jobs::IndexJobFailure;
use crate::{DEFAULT_ID, Ends, ReadError, StreamInfo};

impl<F: DiskFile> Streams<F> {
    /// Returns the first record of `default` whose own entry is not trimmed.
    pub const fn first_in_log(&self) -> u64 {
        self.first_seq
    }

    /// Returns the applied records of `default`. A leader's head counts only when it is applied,
    /// too.
    pub fn default_seqs(&self) -> Range<u64> {
        self.catalog.default_seqs().start.min(self.next_seq)..self.next_seq
    }

    /// Returns the catalog if this node has every record that it names.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete.
    pub fn complete_catalog(&self) -> Result<&Catalog, ReadError> {
        let is_complete = self.catalog.is_plain() || self.applied >= self.catalog.index;
        if is_complete { Ok(&self.catalog) } else { Err(ReadError::Repairing) }
    }

    /// Returns the id of a stream and the records that it holds, or `None` if there is no such
    /// stream.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if this node is incomplete, and the stream is not
    /// `default`.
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

    /// Returns the first number of the oldest open transaction in the stream with an id, if it has
    /// one.
    pub fn held_back_at(&self, id: u64) -> Option<u64> {
        // `aborted_seq` is 0 in a stream that has never had a transaction.
        let stream = self.catalog.get(id).filter(|stream| stream.aborted_seq > 0)?;
        Some(self.catalog.stable_seq(id, stream)).filter(|seq| *seq < stream.extent.next_seq)
    }

    /// Returns the next sequence number of the stream with an id, or `None` if this node knows
    /// none.
    pub fn next_seq_of(&self, id: u64) -> Option<u64> {
        if id == DEFAULT_ID {
            return Some(self.next_seq);
        }
        Some(self.complete_catalog().ok()?.get(id)?.extent.next_seq)
    }

    /// Describes the streams from this name on, in the order of their names. `log_next_seq` is the
    /// next sequence number of `default` at the end of the log.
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

    /// Returns the first record of `default` that is not older than `age` at a log time, or else
    /// the next one.
    ///
    /// # Errors
    /// Returns [`ReadError::Repairing`] if the answer depends on an entry that is corrupt or
    /// missing.
    pub fn first_since<D: Disk>(
        &self,
        wal: &Wal<D>,
        log_ms: u64,
        age: Duration,
    ) -> Result<u64, ReadError> {
        let catalog = self.complete_catalog()?;
        let seqs = self.catalog.default_seqs();
        let log_ms = log_ms.saturating_sub(millis(age));
        let bounds = LookupBounds { seq: seqs.start, log_ms, ..LookupBounds::default() };
        let found = Batches { catalog, index: Some(&self.index) }.find_applied(wal, bounds);
        Ok(found.map_err(|_| ReadError::Repairing)?.map_or(seqs.end, |span| span.first_seq))
    }

    /// Returns the shortest limit of age among the streams whose records expire, the tombstones
    /// that wait to be removed, and the idle groups. The timeout of an open transaction counts as
    /// one, too.
    pub fn shortest_age(
        &self,
        of_default: Option<Duration>,
        of_groups: Option<Duration>,
    ) -> Option<Duration> {
        let of_groups = of_groups.filter(|_| self.catalog.has_expiring_offsets());
        // Records that wait for a queue's jobs are old enough already.
        let awaits_jobs =
            |id| self.leader.as_ref().is_some_and(|leader| leader.expiry.waiting.contains_key(&id));
        let named = self.catalog.by_id(DEFAULT_ID + 1).flat_map(|(id, stream)| {
            let waiting = stream.compacted().outcome.tombstones;
            let of_tombstones = waiting.and_then(|_| self.catalog.compaction_of(stream));
            let expires = || !self.catalog.seqs_of(stream).is_empty() && !stream.is_importing();
            let own = stream.extent.retention.age.filter(|_| expires() && !awaits_jobs(id));
            own.into_iter().chain(of_tombstones.map(|policy| policy.tombstone_retention))
        });
        let of_default =
            of_default.filter(|_| !self.default_seqs().is_empty() && !awaits_jobs(DEFAULT_ID));
        let of_transactions = self.catalog.transactions.shortest_timeout();
        named.chain(of_default).chain(of_groups).chain(of_transactions).min()
    }

    /// Returns about how many applied bytes are still to be read: for the index, and the catalog.
    pub fn unread_bytes<D: Disk>(&self, wal: &Wal<D>) -> (u64, u64) {
        let between = |after: u64, last: u64| {
            if after >= last {
                return 0;
            }
            wal.bytes_after(after).saturating_sub(wal.bytes_after(last)).max(1)
        };
        let for_index = self.index.gap().map_or(0, |gap| between(gap.start - 1, gap.end - 1));
        (for_index, between(self.catalog.index, self.applied))
    }

    /// Returns a sentence if this node cannot serve all of its streams, or cannot store their
    /// index.
    pub fn problem<D: Disk>(&self, wal: &Wal<D>) -> Option<String> {
        if let Some(IndexJobFailure { why, .. }) = &self.schedule.failure {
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
