//! A replay of the streams that also understands trims of the log, whose heads only this crate can read.

use std::ops::Range;

use tercet_streams::{Catalog, EntryEffects, InconsistentEntry, Name, StreamInfo};
use tercet_wal::Entry;

use crate::log_head::{LogHead, first_seq_after};

/// Follows consecutive entries as a node does, for the tools that read a directory or a backup.
#[derive(Clone, Default, Debug)]
pub struct Replay(tercet_streams::CatalogReplay);

impl Replay {
    /// Begins after the entries that a trim has removed.
    pub fn after(head: &Entry) -> Self {
        let Some(head) = LogHead::of(head) else { return Self::default() };
        Self(tercet_streams::CatalogReplay::with_head(head.to().index.0, head.catalog))
    }

    /// Takes the next entry. One that the catalog of the head has seen may be left out.
    pub fn take(&mut self, entry: &Entry) {
        self.0.take(entry);
    }

    /// Returns the first entry that did not fit the streams.
    pub const fn inconsistent(&self) -> Option<InconsistentEntry> {
        self.0.inconsistent()
    }

    /// Returns the catalog, if the entries have begun one.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.0.catalog()
    }

    /// Returns the index of the last entry that the catalog has seen, or `None` without a catalog.
    pub fn catalog_index(&self) -> Option<u64> {
        self.0.catalog_index()
    }

    /// Returns whether the entries have reached the catalog of their head.
    pub fn is_complete(&self) -> bool {
        self.0.is_complete()
    }

    /// Describes the streams in the order of their names. Without a catalog, the list is empty.
    pub fn streams(&self) -> Vec<StreamInfo> {
        self.0.streams()
    }

    /// Returns the first record of each stream that the catalog names, and that no entry holds.
    pub fn missing(&self) -> Vec<(Name, u64)> {
        self.0.missing()
    }

    /// Describes the next entry. Unless `all` is set, it names only what can remove records.
    pub fn effects(&self, entry: &Entry, all: bool) -> EntryEffects {
        let mut effects = self.0.effects(entry, all);
        // With a catalog, a trim of the log only frees what streams have given up.
        let first = self.catalog().is_none().then(|| first_seq_after(entry)).flatten();
        effects.actions.extend(first.map(|seq| format!("trims default before {seq}")));
        effects
    }

    /// Returns the records of named streams that were appended and trimmed since `earlier`.
    pub fn trimmed_since(&self, earlier: &Self) -> Vec<(Name, Range<u64>)> {
        self.0.trimmed_since(&earlier.0)
    }
}
