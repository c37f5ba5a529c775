//! The names of clients that the log has revoked.
//!
//! A revocation is an entry whose body is the name. It counts as soon as a node has it, committed or
//! not. So a node that has a later record also knows who must not read that record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tercet_streams::ClientName;
use tercet_wal::Entry;

use crate::content::KIND_REVOKE;

/// The revoked names, each with the index from which on it is revoked. A holder of a clone notices a
/// change by [`Arc::ptr_eq`].
pub type Revoked = Arc<BTreeMap<ClientName, u64>>;

/// The revocations in a log and in its head.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    pub(crate) names: Revoked,
    /// The indexes of revocations that are corrupt on this disk. Until they are repaired, this node
    /// cannot know who may use the log.
    pub(crate) unread: BTreeSet<u64>,
}

impl Revocations {
    /// Records an entry of the log, if it revokes a name.
    pub(crate) fn note(&mut self, entry: &Entry) {
        if let Some(name) = revoked_by(entry) {
            self.unread.remove(&entry.header.index);
            self.insert(name, entry.header.index);
        }
    }

    fn insert(&mut self, name: ClientName, index: u64) {
        let from = Arc::make_mut(&mut self.names).entry(name).or_insert(index);
        *from = index.min(*from);
    }

    /// Takes back the revocations from this index on.
    pub(crate) fn truncate(&mut self, from: u64) {
        self.unread.split_off(&from);
        Arc::make_mut(&mut self.names).retain(|_, index| *index < from);
    }

    /// Records the names in a head, which stands for the entries up to `to`.
    pub(crate) fn trim(&mut self, to: u64, names: Vec<ClientName>) {
        self.unread.retain(|index| *index > to);
        for name in names {
            self.insert(name, to);
        }
    }

    /// Returns the names that the entries up to `to` revoke.
    pub(crate) fn up_to(&self, to: u64) -> Vec<ClientName> {
        self.names.iter().filter(|(_, index)| **index <= to).map(|(name, _)| name.clone()).collect()
    }
}

/// Returns the name that an entry revokes, or `None` for another entry.
pub(crate) fn revoked_by(entry: &Entry) -> Option<ClientName> {
    if entry.header.kind != KIND_REVOKE || entry.header.record_count > 0 {
        return None;
    }
    ClientName::new(std::str::from_utf8(entry.body()).ok()?)
}
