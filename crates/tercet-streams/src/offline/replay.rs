//! The streams of a sequence of entries, for the tools that read a directory or a backup.
//!
//! A [`CatalogReplay`] has a catalog as a node does. In the place of an index it only notes which records it has seen.
//! So it can tell that a backup is whole: if the catalog says `orders 90..131`, all these must have come by.
//!
//! The *catalog* is the state of all streams. A log is *plain*, and has none, while it has only
//! values of `default`. The *head* of a trimmed log has a copy of the catalog as of a later entry.

use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, EntryHeader};

use crate::catalog::{Catalog, Stream};
use crate::format::{EntryBody, KIND_CATALOG};
use crate::runs::Runs;
use crate::{DEFAULT_ID, InconsistentEntry, Name, StreamInfo};

/// Follows consecutive entries as a node does, without an index.
#[derive(Clone, Default, Debug)]
pub struct CatalogReplay {
    /// It is `None` while the log is plain.
    catalog: Option<Catalog>,
    /// The last entry that was seen or trimmed.
    last_index: u64,
    /// The records that the entries hold.
    runs: Runs,
    inconsistent: Option<InconsistentEntry>,
}

impl CatalogReplay {
    /// Begins after a trim of the entries up to `base`, with the catalog of its head.
    pub fn with_head(base: u64, catalog: Option<Catalog>) -> Self {
        Self { last_index: base, catalog, ..Self::default() }
    }

    /// Takes the next entry. One that the catalog of the head has seen may be left out.
    pub fn take(&mut self, entry: &Entry) {
        let EntryHeader { index, kind, first_seq, .. } = entry.header;
        self.last_index = index;
        // The first entry that is not plain begins the catalog.
        if index > 0 && first_seq > 0 && (kind == KIND_CATALOG || EntryBody::of(entry).is_some()) {
            self.catalog.get_or_insert_with(|| Catalog::plain(index - 1, first_seq));
        }
        let is_next =
            |catalog: &&mut Catalog| catalog.index() + 1 == index && self.inconsistent.is_none();
        if let Some(catalog) = self.catalog.as_mut().filter(is_next) {
            self.inconsistent = catalog.apply(entry).err();
        }
        // Only the numbers of the records matter here, not their sizes.
        let plain_bytes = 0;
        self.runs.note(entry, plain_bytes, |_| true);
    }

    /// Returns the entry at which a node would stop. The catalog has seen none after it.
    pub const fn inconsistent(&self) -> Option<InconsistentEntry> {
        self.inconsistent
    }

    /// Returns the catalog, if the entries have begun one.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.catalog.as_ref().filter(|catalog| !catalog.is_plain())
    }

    /// Returns the index of the last entry that the catalog has seen, or `None` without a catalog.
    pub fn catalog_index(&self) -> Option<u64> {
        self.catalog().map(Catalog::index)
    }

    /// Returns whether the entries have reached the catalog of their head. Before, they may lack the copies of
    /// old records.
    pub fn is_complete(&self) -> bool {
        self.catalog_index().is_none_or(|index| index <= self.last_index)
    }

    /// Describes the streams in the order of their names. Without a catalog, the list is empty.
    pub fn streams(&self) -> Vec<StreamInfo> {
        self.catalog().into_iter().flat_map(|catalog| catalog.list("")).collect()
    }

    /// Returns the first record of each stream that the catalog names, and that no entry holds.
    pub fn missing(&self) -> Vec<(Name, u64)> {
        let missing = |(id, stream): (u64, &Stream)| {
            let seq = self.runs.first_missing(id, stream.extent.cut.first_seq);
            let owner = || self.catalog()?.owner_of(id);
            (seq < stream.extent.next_seq).then(|| (owner().unwrap_or(stream).name.clone(), seq))
        };
        let streams = self.catalog().into_iter().flat_map(|catalog| catalog.by_id(0));
        let mut all: Vec<_> = streams.filter_map(missing).collect();
        all.sort();
        all.dedup_by(|later, earlier| later.0 == earlier.0);
        all
    }

    /// Returns the records of named streams that were appended after the state `earlier`, and are
    /// trimmed already in this one.
    pub fn trimmed_since(&self, earlier: &Self) -> Vec<(Name, Range<u64>)> {
        let gap = |StreamInfo { name, id, first_seq, .. }| {
            let known = earlier.catalog().and_then(|catalog| catalog.get(id));
            let seqs = known.map_or(1, |stream| stream.extent.next_seq)..first_seq;
            (id != DEFAULT_ID && !seqs.is_empty()).then_some((name, seqs))
        };
        self.streams().into_iter().filter_map(gap).collect()
    }
}

/// Returns the id of the stream and the records of each batch in an entry, new or copied.
pub fn batches_of(entry: &Entry) -> Vec<(u64, Range<u64>)> {
    let batches = EntryBody::of(entry).into_iter().flat_map(EntryBody::batches);
    batches.map(|batch| (batch.span.stream, batch.span.seqs())).collect()
}

/// Returns the records of `default` of which an entry has copies, each with its sequence number.
pub fn copied_values(entry: &Entry) -> Vec<(u64, Bytes)> {
    let batches = EntryBody::of(entry)
        .filter(|body| body.cleaned.is_some())
        .into_iter()
        .flat_map(EntryBody::batches);
    let of_default = batches.filter(|batch| batch.span.stream == DEFAULT_ID);
    let records = of_default.flat_map(|batch| batch.listed());
    records
        .map(|record| (record.seq, entry.frame.slice_ref(record.value.unwrap_or_default())))
        .collect()
}
