//! A leader's decision on one request.
//!
//! The leader must decide before earlier requests are committed, or it could have only one in
//! flight. So it keeps a second catalog, the [`Tip`], which is as of the end of its log. A
//! [`Draft`] checks each operation against the tip, and applies it at once. If one fails, all are
//! taken back:
//!
//! ```text
//!  append 2 records to orders      fits: orders 1..5 becomes 1..7, result 5
//!  billing moves from 3 to 5       refused: billing is at 4
//!                                  orders goes back to 1..5, and no entry is made
//! ```
//! The encoding is chosen last, by [`Draft::finish`] or [`Draft::finish_plain`].
//!
//! [`Draft::add_all`] takes the operations of a request through these files:
//!
//! ```text
//!  form.rs         refuses what is wrong whatever the catalog holds
//!  operations.rs   finds the stream, and chooses the decision for the action
//!  records.rs      appends records
//!  streams.rs      creates streams and partitions, and changes their settings
//!  needs.rs        refuses to delete what is still needed
//! ```
//! Each other table of the catalog has its own `decisions.rs`.

mod form;
mod needs;
mod operations;
mod records;
mod streams;

use std::sync::Arc;

use tercet_wal::{ENTRY_HEADER_BYTES, KIND_APPEND, KIND_RECORDS};

use self::operations::OperationContext;
pub(crate) use self::streams::changed_settings;
use super::{Lead, NewEntry, NoEntry};
use crate::catalog::{Catalog, Cut, Edit, Stream, Version};
use crate::cuts::Unknown;
use crate::format::{BatchContent, Change, EncodedBatch, EntryBody, Receipt, Span, plain};
use crate::{Action, DEFAULT_ID, Name, Operation, StreamRefusal, TrimTo};

/// The maximum length of the body of an entry. A peer receives it in one message.
const BODY_BYTES_MAX: usize = (16 << 20) - (32 << 10);
/// Room for the header of an entry and for a receipt, apart from its results.
const FRONT_BYTES: usize = 256;
/// The size of an entry's changes from which it [is large](Draft::is_large).
const OWN_CHANGE_BYTES_MAX: usize = 1 << 20;
/// The last defence against a value that a request can hold, and an entry cannot.
pub(crate) const UNDECODABLE: StreamRefusal =
    StreamRefusal::Invalid("the log cannot store a value of this request: report this as a bug");

/// The catalog as of the end of a leader's log, with the requests that it is about to append.
#[derive(Debug)]
pub(crate) struct Tip {
    pub(crate) catalog: Catalog,
    /// The inverses of the edits whose entries are not in the log yet, the oldest first.
    undo: Vec<Edit>,
}

impl Tip {
    pub(crate) const fn new(catalog: Catalog) -> Self {
        Self { catalog, undo: Vec::new() }
    }

    /// Takes back all edits but the first so many.
    pub(crate) fn roll_back(&mut self, savepoint: usize) {
        for edit in self.undo.drain(savepoint.min(self.undo.len())..).rev() {
            self.catalog.edit(edit);
        }
    }

    /// Records that all edits so far are in the log.
    pub(crate) fn release(&mut self) {
        self.undo.clear();
    }
}

/// Finds where a trim cuts the stream with an id in the tip. That needs the index.
pub(crate) type FindCut<'a> = dyn Fn(&Catalog, u64, TrimTo) -> Result<Cut, Unknown> + 'a;

/// An entry that is being made. If it is dropped unfinished, the tip is as before.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    tip: &'a mut Tip,
    /// The number of the tip's edits before this draft; `None` once the entry is made.
    savepoint: Option<usize>,
    /// Who has asked, and when. The entry stores it with the results, for the answer to a retry.
    pub(crate) receipt: Receipt<'a>,
    /// These three are from the [`Lead`].
    pub(crate) log_ms: u64,
    pub(crate) generation: u64,
    pub(crate) term: u64,
    /// The numbers that answer the operations, such as the first sequence number of an append.
    pub(crate) results: Vec<u64>,
    /// The encoded changes of the catalog.
    changes: Vec<u8>,
    batches: Vec<DraftedBatch<'a>>,
    /// The length that `batches` will have in the entry.
    batch_bytes: usize,
    /// The original, if the request repeats a producer's batch.
    pub(crate) repeats: Option<RepeatedBatch>,
}

/// A new batch that is not encoded yet.
#[derive(Debug)]
struct DraftedBatch<'a> {
    span: Span,
    /// The greatest time in its stream so far.
    greatest_ms: u64,
    content: BatchContent<'a>,
}

/// The place of a batch that its producer has sent again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RepeatedBatch {
    pub(crate) stream_id: u64,
    /// The number of its first record in that stream.
    pub(crate) first_seq: u64,
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if let Some(savepoint) = self.savepoint {
            self.tip.roll_back(savepoint);
        }
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(tip: &'a mut Tip, receipt: Receipt<'a>, lead: &Lead) -> Self {
        let savepoint = Some(tip.undo.len());
        let Lead { log_ms, generation, term, .. } = *lead;
        let mut draft = Self {
            tip,
            savepoint,
            receipt,
            log_ms,
            generation,
            term,
            results: Vec::new(),
            changes: Vec::new(),
            batches: Vec::new(),
            batch_bytes: 0,
            repeats: None,
        };
        // The entry first raises the catalog to the version of the cluster.
        while let Some(change) = draft.catalog().upgrade(lead) {
            draft.change(DEFAULT_ID, change);
        }
        assert!(
            draft.catalog().is_plain() || draft.version() >= Version::Five,
            "no decision is made in a catalog of an earlier version"
        );
        draft
    }

    /// Adds the operations of a request, and then checks the state that they leave together.
    pub(crate) fn add_all(
        &mut self,
        operations: &'a [Operation],
        find_cut: &FindCut<'_>,
    ) -> Result<(), NoEntry> {
        let first_new_id = self.catalog().next_id;
        // The topics that keep the latest record of each key for ever, and whose limits change.
        let keyed_topics = self.tables_configured_by(operations);
        for (at, operation) in operations.iter().enumerate() {
            let earlier = &operations[..at];
            let next = operations.get(at + 1);
            self.add_operation(
                operation,
                &OperationContext { earlier, next, first_new_id, find_cut },
            )?;
        }
        // An offset that this request stores overrides one that is pending in an open transaction.
        if !self.catalog().transactions.pending.is_empty() {
            self.supersede_by(operations);
        }
        // A compacted stream takes no limit of records. That is checked last, because one request
        // may turn compaction on, and remove the limit.
        let is_setting = |operation: &&Operation| {
            matches!(
                operation.action,
                Action::Configure(_) | Action::Settings(_) | Action::CreateWith(..)
            )
        };
        for Operation { stream, .. } in operations.iter().filter(is_setting) {
            self.check_limits(stream).map_err(NoEntry::of(stream))?;
        }
        // A limit would delete their keys.
        keyed_topics.into_iter().try_for_each(|topic| self.check_keys_stay(topic))
    }

    /// Returns whether the entry would change nothing.
    pub(crate) const fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.batches.is_empty()
    }

    /// Encodes the draft as an entry of the kind Append.
    pub(crate) fn finish(mut self) -> Result<NewEntry, StreamRefusal> {
        let Receipt { time_of_day_ms, client, .. } = &self.receipt;
        let put_receipt = |out: &mut _| self.receipt.encode(&self.results, out);
        let content_bytes = size_of_val(&self.results[..]) + self.changes.len() + self.batch_bytes;
        let mut frame = Vec::with_capacity(FRONT_BYTES + content_bytes);
        frame.resize(ENTRY_HEADER_BYTES, 0);
        EntryBody::encode(&mut frame, put_receipt, &self.changes);
        if frame.len() - ENTRY_HEADER_BYTES + self.batch_bytes > BODY_BYTES_MAX {
            return Err(StreamRefusal::Invalid(
                "the request takes more than 16 MiB in the log: split it",
            ));
        }
        for DraftedBatch { span, greatest_ms, content } in &self.batches {
            EncodedBatch::encode(
                &mut frame,
                span,
                (*greatest_ms, *time_of_day_ms),
                client,
                content,
            );
        }
        // Followers would drop such an entry, and a single node would commit what it cannot read.
        if !EntryBody::split(KIND_APPEND, &frame[ENTRY_HEADER_BYTES..])
            .is_some_and(EntryBody::decodes)
        {
            return Err(UNDECODABLE);
        }
        Ok(NewEntry { body_at: ENTRY_HEADER_BYTES, ..self.entry(KIND_APPEND, frame) })
    }

    /// Encodes the draft of these operations, which only append values to `default`, as a plain
    /// entry.
    pub(crate) fn finish_plain(mut self, operations: &Arc<[Operation]>) -> NewEntry {
        assert!(self.changes.is_empty(), "a plain entry has no changes");
        let [DraftedBatch { content: BatchContent::List(records), .. }] = &self.batches[..] else {
            unreachable!("a plain entry is one batch");
        };
        let Receipt { time_of_day_ms, client, label, .. } = &self.receipt;
        let prefix = plain::prefix(*time_of_day_ms, client, label, plain::values_in(records));
        NewEntry { values: Some(Arc::clone(operations)), ..self.entry(KIND_RECORDS, prefix) }
    }

    fn entry(&mut self, kind: u8, body: Vec<u8>) -> NewEntry {
        let spans = self.batches.iter().map(|batch| &batch.span);
        let record_count =
            spans.filter(|span| span.stream == DEFAULT_ID).map(|span| span.count).sum();
        NewEntry { record_count, savepoint: self.savepoint.take(), ..NewEntry::new(kind, body) }
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.tip.catalog
    }

    pub(crate) fn version(&self) -> Version {
        self.catalog().version()
    }

    /// Returns whether a leader should leave further work of its own to its next entry.
    pub(crate) const fn is_large(&self) -> bool {
        self.changes.len() > OWN_CHANGE_BYTES_MAX
    }

    /// Returns the size of its encoded changes.
    pub(crate) const fn change_bytes(&self) -> usize {
        self.changes.len()
    }

    pub(crate) fn stream(&self, id: u64) -> &Stream {
        self.catalog().get(id).expect("the stream was looked up")
    }

    /// Trims a stream, unless it begins later already. Returns its first sequence number.
    ///
    /// A compacted stream keeps its records before the *horizon* in an internal stream, its *base*.
    pub(crate) fn trim(&mut self, id: u64, cut: Cut) -> u64 {
        let own = self.stream(id).extent.cut;
        let base = self.stream(id).base();
        match base {
            Some(base) if cut.first_seq < base.horizon => return self.trim(base.id, cut),
            // All of the base goes. `cut` has the sizes of the base, so the stream keeps its own.
            Some(base) if cut.first_seq == base.horizon => {
                self.change(id, Change::Trim(own));
            }
            _ if cut.is_after(own) => {
                self.change(id, Change::Trim(cut));
            }
            Some(_) | None => {}
        }
        cut.first_seq.max(own.first_seq)
    }

    /// Adds a change of the stream with an id, and applies it to the tip. Returns the id.
    pub(crate) fn change(&mut self, id: u64, change: Change) -> u64 {
        change.encode(id, &mut self.changes);
        self.tip.undo.push(self.tip.catalog.change(id, change).expect("the change was checked"));
        id
    }

    /// Makes a change, unless its stream would outgrow the share of its owner. Returns whether it
    /// was made.
    pub(crate) fn change_if_it_fits(&mut self, id: u64, change: Change) -> bool {
        let savepoint = self.tip.undo.len();
        let bytes = self.changes.len();
        self.change(id, change);
        let fits = self.check_room_of(id).is_ok();
        if !fits {
            self.tip.roll_back(savepoint);
            self.changes.truncate(bytes);
        }
        fits
    }

    /// Makes a change of all partitions of a stream.
    pub(crate) fn change_all(&mut self, stream: &Name, change: &Change) {
        for id in self.catalog().partitions(stream) {
            self.change(id, change.clone());
        }
    }
}
