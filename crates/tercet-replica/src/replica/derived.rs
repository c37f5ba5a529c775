//! The tables that follow the end of the log, whether it is committed or not. The streams wait for
//! a commit, but these cannot: a leader must know that a request is in its log before it has the
//! answer, and a revocation counts at once.
//!
//! So each of them must take part in all that can happen to a log, and this file is the one list of
//! that:
//!
//! ```text
//!  note       an entry is appended         truncate   a new leader replaces the end
//!  repair     a corrupt entry is back      trim       a head replaces the beginning
//! ```
//!
//! A *head* is the entry that says what must still be known of the trimmed entries.

use std::collections::BTreeSet;

use tercet_raft::Table;
use tercet_wal::{Entry, EntryHeader};

use super::members::PeerAddresses;
use super::remembered::Requests;
use crate::content::KIND_TRIM;
use crate::dedup::{LoggedRequest, RequestRecord};
use crate::log_head::LogHead;
use crate::revocations::Revocations;

/// The tables that are derived from all entries of the log.
#[derive(Debug)]
pub(super) struct Derived {
    /// The requests in the log, by which a repetition is recognised.
    pub(super) requests: Requests,
    /// The names of clients that are revoked.
    pub(super) revocations: Revocations,
    /// The addresses of the members.
    pub(super) addresses: PeerAddresses,
    /// The indexes of the entries that trim the log, as far as this node has not acted on them.
    pub(super) trims: BTreeSet<u64>,
}

impl Derived {
    /// Records the new last entry. Returns its request, if it has one.
    pub(super) fn note(&mut self, entry: &Entry) -> Option<RequestRecord> {
        self.addresses.note(entry);
        self.revocations.note(entry);
        if entry.header.kind == KIND_TRIM {
            self.trims.insert(entry.header.index);
        }
        self.requests.note_appended(entry);
        let request = LoggedRequest::of(entry)?;
        let record = request.record.clone();
        self.requests.insert(request);
        Some(record)
    }

    /// Records what an entry says that could not be read before.
    pub(super) fn repair(&mut self, entry: &Entry) {
        self.addresses.note(entry);
        self.revocations.note(entry);
        self.requests.note_repaired(entry);
    }

    /// Forgets the entries from this index on.
    pub(super) fn truncate(&mut self, from: u64) {
        self.addresses.truncate(from);
        self.revocations.truncate(from);
        self.trims.split_off(&from);
        self.requests.truncate(from);
    }

    /// Takes a head in the place of the entries that it trims.
    pub(super) fn trim(&mut self, head: LogHead) {
        let to = head.to().index.0;
        self.addresses.trim(to, &head.addresses);
        self.revocations.trim(to, head.revoked);
        self.trims = self.trims.split_off(&(to + 1));
        self.requests.trim(head.requests);
    }

    /// Takes a head in the place of all entries.
    pub(super) fn replace(&mut self, mut head: LogHead) {
        let requests = std::mem::take(&mut head.requests.table);
        self.truncate(0);
        self.trim(head);
        self.requests.replace(requests);
    }

    /// Returns whether no corrupt entry hides something that a head must name.
    pub(super) fn is_complete(&self) -> bool {
        self.revocations.unread.is_empty() && self.requests.is_complete()
    }

    /// Returns the body of the head that stands for the entries up to this one, with these members.
    pub(super) fn head(&self, last: &EntryHeader, members: &Table) -> Vec<u8> {
        LogHead::encode(
            last.next_seq(),
            last.time_ms,
            members,
            &self.addresses.logged_at(last.index),
            &self.revocations.up_to(last.index),
            &self.requests.table().encode(last.index, last.term),
        )
    }
}
