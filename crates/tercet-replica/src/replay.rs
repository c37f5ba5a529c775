//! A replay of the streams that also understands trims of the log, whose heads only this crate can read.

use std::ops::{Deref, DerefMut, Range};

use tercet_streams::{EntryEffects, Name};
use tercet_wal::Entry;

use crate::log_head::{LogHead, first_seq_after};

/// Follows consecutive entries as a node does, for the tools that read a directory or a backup.
#[derive(Clone, Default, Debug)]
pub struct Replay(tercet_streams::Replay);

impl Replay {
    /// Begins after the entries that a trim has removed.
    pub fn after(head: &Entry) -> Self {
        let Some(head) = LogHead::of(head) else { return Self::default() };
        Self(tercet_streams::Replay::with_head(head.to().index.0, head.catalog))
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

impl Deref for Replay {
    type Target = tercet_streams::Replay;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Replay {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
