//! The streams of a sequence of entries, for the tools that read a directory or a backup.

pub(crate) mod effects;

use std::ops::Range;

use bytes::Bytes;
use tercet_wal::{Entry, EntryHeader};

use super::catalog::{Catalog, DEFAULT_ID};
use super::entry::{Body, KIND_CATALOG};
use super::operation::{Name, StreamInfo};
use super::runs::Runs;
use crate::log_head::LogHead;

/// Follows consecutive entries as a node does, without an index.
#[derive(Clone, Default, Debug)]
pub struct Replay {
    catalog: Option<Catalog>,
    /// The last entry that was seen or trimmed.
    last_index: u64,
    /// The records that the entries hold.
    runs: Runs,
}

impl Replay {
    /// Begins after the entries that a trim has removed.
    pub fn after(head: &Entry) -> Self {
        let Some(head) = LogHead::of(head) else { return Self::default() };
        Self { last_index: head.to().index.0, catalog: head.catalog, runs: Runs::default() }
    }

    /// Takes the next entry. One that the catalog of the head has seen may be left out.
    pub fn take(&mut self, entry: &Entry) {
        let EntryHeader { index, kind, .. } = entry.header;
        self.last_index = index;
        if kind == KIND_CATALOG && index > 0 {
            self.catalog.get_or_insert(Catalog::before(index));
        }
        if let Some(catalog) = self.catalog.as_mut().filter(|catalog| catalog.index() + 1 == index)
        {
            catalog.apply(entry);
        }
        self.runs.note(entry, 0, |_| true);
    }

    /// Returns the catalog, if the entries have begun one.
    pub(crate) fn catalog(&self) -> Option<&Catalog> {
        self.catalog.as_ref()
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
        let Some(catalog) = self.catalog() else { return Vec::new() };
        catalog.by_name("").filter_map(|id| catalog.info(id)).collect()
    }

    /// Returns the first record of each stream that the catalog names, and that no entry holds.
    pub fn missing(&self) -> Vec<(Name, u64)> {
        let missing = |StreamInfo { name, id, first_seq, next_seq, .. }| {
            let seq = self.runs.first_missing(id, first_seq);
            (seq < next_seq).then_some((name, seq))
        };
        self.streams().into_iter().filter_map(missing).collect()
    }

    /// Returns the records of named streams that came after an earlier state, and that this one has trimmed.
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
    let batches = Body::of(entry).into_iter().flat_map(Body::batches);
    batches.map(|batch| (batch.span.stream, batch.span.first_seq..batch.span.next_seq())).collect()
}

/// Returns the records of `default` of which an entry has copies, each with its sequence number.
pub fn copied_values(entry: &Entry) -> Vec<(u64, Bytes)> {
    let batches =
        Body::of(entry).filter(|body| body.cleaned.is_some()).into_iter().flat_map(Body::batches);
    let of_default = batches.filter(|batch| batch.span.stream == DEFAULT_ID);
    let records = of_default.flat_map(|batch| (batch.span.first_seq..).zip(batch.records()));
    records
        .map(|(seq, record)| (seq, entry.frame.slice_ref(record.value.unwrap_or_default())))
        .collect()
}

/// Returns the first record of `default` that is left after the trim in this entry.
pub fn first_seq_after(head: &Entry) -> Option<u64> {
    LogHead::of(head).map(|head| head.first_seq())
}
