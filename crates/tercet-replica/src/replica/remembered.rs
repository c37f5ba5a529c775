//! Keeps the table of requests (`dedup.rs`) in step with the log, and decides when to store a
//! checkpoint of it.
//!
//! The table tells a leader whether a request is a repetition. A *checkpoint* is a copy of it in a
//! file, which spares a start from reading the log. A *head* is the entry that trims the log, and
//! has a copy, too. If a corrupt entry hides a request, the table is incomplete until the repair.

use std::collections::BTreeSet;

use tercet_raft::LogPos;
use tercet_streams::ClientName;
use tercet_wal::Entry;

use crate::dedup::{Checkpoint, DedupTable, LoggedRequest, LookupResult, RequestRecord};
use crate::{Request, RequestId, RequestName};

/// The maximum size of a table that is stored as a checkpoint, in bytes. The driver could not
/// answer its peers while it encodes a larger one. A start then reads the entries of the last ten
/// minutes.
const CHECKPOINT_BYTES_MAX: usize = 16 << 20;

/// The requests that the log holds.
#[derive(Debug, Default)]
pub(super) struct Requests {
    table: DedupTable,
    /// The size of the table at which new keys and sessions are refused, in bytes.
    bytes_max: usize,
    /// The indexes of the corrupt entries whose requests the table lacks.
    unknown: BTreeSet<u64>,
    /// The lowest applied index for the next checkpoint. An earlier one would not shorten a start.
    checkpoint_at: u64,
    /// The size of the entries that were appended since the last checkpoint, in bytes.
    bytes_since_checkpoint: u64,
    /// Whether the next checkpoint does not wait for the log to grow.
    is_checkpoint_requested: bool,
}

impl Requests {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Starts with a table that covers the entries before `next`.
    pub(super) fn restore(&mut self, table: DedupTable, next: u64) {
        self.table = table;
        self.checkpoint_at = next;
    }

    pub(super) const fn table(&self) -> &DedupTable {
        &self.table
    }

    /// Returns whether no corrupt entry hides a request. Only then is a request new if the table
    /// lacks it.
    pub(super) fn is_complete(&self) -> bool {
        self.unknown.is_empty()
    }

    /// Looks up a request. A key that the client has not used may be one of release 0.1.0.
    pub(super) fn find(
        &self,
        client: &ClientName,
        label: &RequestId,
        log_time_ms: u64,
    ) -> LookupResult {
        let found = self.table.find(client, label, log_time_ms, self.bytes_max);
        match (&found, label) {
            (LookupResult::New | LookupResult::Full, RequestId::Key(key)) => {
                self.table.find_migrated(key).map_or(found, LookupResult::Known)
            }
            _ => found,
        }
    }

    /// Returns a request with the same records whose key differs only by the quotes around it,
    /// which the syntax of HTTP's `Idempotency-Key` has and many clients leave out. Keys are stored
    /// as they come: otherwise a retry at a node of another release would not find its first
    /// attempt.
    pub(super) fn find_by_other_spelling(&self, request: &Request) -> Option<RequestRecord> {
        let RequestName::Key(key) = &request.name else { return None };
        let bare = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let other = bare.map_or_else(|| format!("\"{key}\""), str::to_owned);
        let other = RequestId::Key(other.into());
        // Only a known request matters here, so the time and the limit of the table are left at 0.
        let LookupResult::Known(record) = self.table.find(&request.client, &other, 0, 0) else {
            return None;
        };
        record.is_of(request).then_some(record)
    }

    pub(super) fn insert(&mut self, request: LoggedRequest) {
        self.table.insert(request);
    }

    /// Counts an entry towards the next checkpoint.
    pub(super) fn note_appended(&mut self, entry: &Entry) {
        self.bytes_since_checkpoint += entry.frame.len() as u64;
    }

    /// Records that the request of an entry cannot be read.
    pub(super) fn note_corrupt(&mut self, index: u64) {
        self.unknown.insert(index);
    }

    /// Adds the request of a repaired entry, if the table lacks it.
    pub(super) fn note_repaired(&mut self, entry: &Entry) {
        if self.unknown.remove(&entry.header.index)
            && let Some(request) = LoggedRequest::of(entry)
        {
            self.table.insert(request);
        }
    }

    /// Forgets the requests of the entries from `from` on.
    pub(super) fn truncate(&mut self, from: u64) {
        self.table.truncate(from);
        self.unknown.split_off(&from);
    }

    /// Adds the table of a head, which knows the requests of trimmed entries that were corrupt
    /// here.
    pub(super) fn trim(&mut self, head: Checkpoint) {
        self.table.merge(head.table);
        self.unknown = self.unknown.split_off(&(head.index + 1));
    }

    /// Takes the table of a head that replaces the whole log.
    pub(super) fn replace(&mut self, table: DedupTable) {
        self.table = table;
    }

    /// Returns whether the log has grown by a segment since the last checkpoint. So a start reads
    /// about one segment, however long the log is.
    pub(super) fn needs_checkpoint(&self, applied: u64, segment_bytes: u64) -> bool {
        // The checkpoints must not take more writing than the log does.
        let table_bytes = self.table.bytes();
        let has_grown = self.bytes_since_checkpoint > segment_bytes.max(table_bytes as u64);
        let is_due = (has_grown || self.is_checkpoint_requested) && applied >= self.checkpoint_at;
        is_due && table_bytes <= CHECKPOINT_BYTES_MAX && self.is_complete()
    }

    pub(super) const fn request_checkpoint(&mut self) {
        self.is_checkpoint_requested = true;
    }

    /// Encodes the table for the log up to its last applied entry.
    pub(super) fn checkpoint(&mut self, applied: LogPos) -> Vec<u8> {
        self.checkpoint_at = applied.index.0 + 1;
        self.bytes_since_checkpoint = 0;
        self.is_checkpoint_requested = false;
        self.table.encode(applied.index.0, applied.term.0)
    }
}
