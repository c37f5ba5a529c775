//! A leader's decision on one request.
//!
//! The leader must decide before earlier requests are committed, or it could have only one in flight. So it
//! keeps a second catalog, the [`Tip`], which is as of the end of its log. A [`Draft`] checks each operation
//! against the tip, and applies it at once. If one fails, all are taken back:
//!
//! ```text
//!  append 2 records to orders      fits: orders 1..5 becomes 1..7, result 5
//!  billing moves from 3 to 5       refused: billing is at 4
//!                                  orders goes back to 1..5, and no entry is made
//! ```
//! The encoding is chosen last, by [`Draft::finish`] or [`Draft::finish_plain`].
//!
//! This file has the decisions on streams. Each other table of the catalog has its own `decisions.rs`.

mod needs;
mod records;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use tercet_wal::{KIND_APPEND, KIND_RECORDS};

use super::{Lead, NewEntry, NoEntry};
use crate::catalog::{Catalog, Cut, Edit, Extent, Feature, ImportChange, Stream, Version};
use crate::cuts::Unknown;
use crate::format::{BatchContent, Change, EncodedBatch, EntryBody, Receipt, Span, millis, plain};
use crate::{
    Action, Compaction, DEFAULT_ID, GROUP_NOTE_BYTES_MAX, ImportAction, NOTE_BYTES_MAX, Name,
    Operation, PARTITIONS_MAX, QueueRefusal, Retention, StreamRefusal, TrimTo,
};

/// The most settings of a topic, and the most bytes in the name and in the value of one.
const SETTINGS_MAX: (usize, usize, usize) = (100, 255, 4096);
/// The maximum length of the body of an entry. A peer receives it in one message.
const BODY_BYTES_MAX: usize = (16 << 20) - (32 << 10);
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
    pub(crate) receipt: Receipt<'a>,
    pub(crate) log_ms: u64,
    pub(crate) generation: u64,
    pub(crate) term: u64,
    pub(crate) results: Vec<u64>,
    changes: Vec<u8>,
    /// Each new batch, with the latest time in its stream.
    batches: Vec<(Span, u64, BatchContent<'a>)>,
    batch_bytes: usize,
    /// If the request repeats a producer's batch: the id of its stream, and its first number there.
    pub(crate) repeats: Option<(u64, u64)>,
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        self.savepoint.into_iter().for_each(|savepoint| self.tip.roll_back(savepoint));
    }
}

impl<'a> Draft<'a> {
    pub(crate) fn new(tip: &'a mut Tip, receipt: Receipt<'a>, lead: &Lead) -> Self {
        let (savepoint, (results, changes, batches)) = (Some(tip.undo.len()), Default::default());
        let Lead { log_ms, generation, term, .. } = *lead;
        let mut draft = Self {
            tip,
            savepoint,
            receipt,
            log_ms,
            generation,
            term,
            results,
            changes,
            batches,
            batch_bytes: 0,
            repeats: None,
        };
        while let Some(change) = draft.catalog().upgrade(lead) {
            draft.change(DEFAULT_ID, change);
        }
        assert!(
            draft.catalog().is_plain() || draft.version() >= Version::Five,
            "no decision is made in a catalog of an earlier version"
        );
        draft
    }

    /// Returns whether the entry would change nothing.
    pub(crate) const fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.batches.is_empty()
    }

    /// Encodes the draft as an entry of the kind Append.
    pub(crate) fn finish(mut self) -> Result<NewEntry, StreamRefusal> {
        let Receipt { time_of_day_ms, client, .. } = &self.receipt;
        let put_receipt = |out: &mut _| self.receipt.encode(&self.results, out);
        let mut body = EntryBody::encode(put_receipt, &self.changes, self.batch_bytes);
        if body.len() + self.batch_bytes > BODY_BYTES_MAX {
            return Err(StreamRefusal::Invalid(
                "the request takes more than 16 MiB in the log: split it",
            ));
        }
        for (span, greatest_ms, records) in &self.batches {
            EncodedBatch::encode(&mut body, span, (*greatest_ms, *time_of_day_ms), client, records);
        }
        // Followers would drop such an entry, and a single node would commit what it cannot read.
        if !EntryBody::split(KIND_APPEND, &body).is_some_and(EntryBody::decodes) {
            return Err(UNDECODABLE);
        }
        Ok(self.entry(KIND_APPEND, body))
    }

    /// Encodes the draft of these operations, which only append values to `default`, as a plain entry.
    pub(crate) fn finish_plain(mut self, operations: &Arc<[Operation]>) -> NewEntry {
        let ([(_, _, BatchContent::List(records))], []) = (&self.batches[..], &self.changes[..])
        else {
            unreachable!("a plain entry is one batch");
        };
        let Receipt { time_of_day_ms, client, label, .. } = &self.receipt;
        let prefix = plain::prefix(*time_of_day_ms, client, label, plain::values_in(records));
        NewEntry { values: Some(Arc::clone(operations)), ..self.entry(KIND_RECORDS, prefix) }
    }

    fn entry(&mut self, kind: u8, body: Vec<u8>) -> NewEntry {
        let spans = self.batches.iter().map(|(span, ..)| span);
        let record_count = spans.filter(|it| it.stream == DEFAULT_ID).map(|it| it.count).sum();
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

    /// Adds the operations of a request.
    pub(crate) fn add_all(
        &mut self,
        operations: &'a [Operation],
        find_cut: &FindCut<'_>,
    ) -> Result<(), NoEntry> {
        let first_new_id = self.catalog().next_id;
        let tables = self.tables_configured_by(operations);
        for (at, operation) in operations.iter().enumerate() {
            let Operation { stream, stream_id, action, .. } = operation;
            let refuse = &NoEntry::of(stream);
            let found = self.catalog().find(stream.as_str()).map(|(id, found)| (id, found.extent));
            check(operation, &operations[..at])
                .map_err(|why| refuse(StreamRefusal::Invalid(why)))?;
            let result = match (found, action) {
                (Some((id, _)), _) if stream_id.is_some_and(|named| named != id) => {
                    Err(StreamRefusal::Recreated)
                }
                (Some((id, _)), _) if !self.is_as_expected(id, operation) => {
                    Err(StreamRefusal::Reconfigured)
                }
                (None, Action::Create(_) | Action::CreateWith(..)) if stream.split().1 > 0 => {
                    Err(StreamRefusal::Invalid(
                        "this names a partition: choose a name without a colon, and give it partitions",
                    ))
                }
                (None, _) if stream.split().1 > 0 => Err(StreamRefusal::NotFound),
                (None, Action::Append { records, expect_next }) if stream_id.is_none() => self
                    .create(stream, Retention::default())
                    .and_then(|id| self.append_if(id, records, *expect_next)),
                (None, Action::Create(limits)) if stream_id.is_none() => {
                    self.create(stream, merged(Retention::default(), limits))
                }
                (None, Action::CreateWith(limits, changes)) if stream_id.is_none() => self
                    .create(stream, merged(Retention::default(), limits))
                    .and_then(|id| self.settings(id, changes)),
                (None, Action::Partition { count, create: Some(limits) })
                    if stream_id.is_none() =>
                {
                    let created = self.create(stream, merged(Retention::default(), limits));
                    created.and_then(|id| self.partition(stream, id, *count))
                }
                (None, _) => Err(StreamRefusal::NotFound),
                (Some((id, _)), Action::Append { records, expect_next }) => {
                    self.append_if(id, records, *expect_next)
                }
                (Some((id, _)), Action::Produce { batch, sent_bytes }) => {
                    let appended = self.produce(id, batch, *sent_bytes).map_err(refuse)?;
                    self.results.extend(appended.to_results());
                    continue;
                }
                (
                    Some((id, _)),
                    Action::Commit { group, generation, next_seq, note, leader_epoch },
                ) => self.commit(
                    id,
                    group,
                    *generation,
                    next_seq.map(|seq| (seq, &**note)),
                    *leader_epoch,
                ),
                (Some((id, _)), Action::RequireIdle { group, idle, deletes, prefixes }) => {
                    let result = self.require_idle(group, *idle, *deletes, prefixes);
                    result.map_err(NoEntry::unnamed)?;
                    Ok(id)
                }
                (Some((id, _)), Action::GroupSettings(group, changes)) => {
                    self.configure_group(group, changes).map_err(NoEntry::unnamed)?;
                    Ok(id)
                }
                (Some((id, _)), Action::Queue(queue, action)) => {
                    // The stream is named only if the refusal is about one of its jobs.
                    self.step_queue(id, queue, action, operations.get(at + 1)).map_err(|why| {
                        let is_of_job =
                            matches!(why, StreamRefusal::Queue(QueueRefusal::NotHeld(_)));
                        if is_of_job { refuse(why) } else { NoEntry::unnamed(why) }
                    })?;
                    continue;
                }
                (Some((id, _)), Action::Import(step)) => self.step_import((id, stream), step),
                (Some((id, _)), Action::Settings(changes)) => self.settings(id, changes),
                (
                    Some((id, _)),
                    Action::Position { consumer, next_seq, expect_seq, note, purged_seq },
                ) => {
                    let new = next_seq.map(|seq| (seq, &**note));
                    if !operation.accepts_loss {
                        self.check_no_members(id, consumer).map_err(refuse)?;
                    }
                    self.position(id, consumer, new, *expect_seq, *purged_seq)
                }
                (Some((_, Extent { next_seq, .. })), Action::Trim(TrimTo::Before(before)))
                    if *before > next_seq =>
                {
                    Err(StreamRefusal::Future { next_seq })
                }
                (Some((id, _)), Action::Trim(TrimTo::Keep(count)))
                    if self.may_be_aborted(id, *count) =>
                {
                    Err(StreamRefusal::Invalid(
                        "its last numbers may belong to aborted transactions, or to gaps of an import: read its last records and trim before the first, as tercet trim --keep does",
                    ))
                }
                (Some((id, _)), Action::Trim(to)) => {
                    self.trim_for(operation, id, find_cut(self.catalog(), id, *to)?)
                }
                (Some((id, _)), Action::Compact) => {
                    Ok(self.want_pass(stream, find_cut).map(|()| id)?)
                }
                (Some((id, _)), Action::Create(limits)) => self.check_same(id, limits, &[]),
                (Some((id, _)), Action::CreateWith(limits, changes)) => {
                    self.check_same(id, limits, changes)
                }
                (Some((id, extent)), Action::Configure(limits)) => {
                    self.change_all(stream, &Change::Configure(merged(extent.retention, limits)));
                    Ok(id)
                }
                (Some((id, _)), Action::Delete) => {
                    self.delete_topic(stream);
                    Ok(id)
                }
                (Some(_), Action::Partition { create: Some(_), .. }) => Err(StreamRefusal::Exists),
                (Some((id, _)), Action::Partition { count, .. }) => {
                    let before = operations[..at].last().filter(|it| it.stream == *stream);
                    self.grow(stream, id, *count, before, id >= first_new_id)
                }
            };
            self.results.push(result.map_err(refuse)?);
        }
        if !self.catalog().transactions.pending.is_empty() {
            self.supersede_by(operations);
        }
        // One request may turn compaction on, and remove the limit.
        let is_setting = |it: &&Operation| {
            matches!(it.action, Action::Configure(_) | Action::Settings(_) | Action::CreateWith(..))
        };
        for Operation { stream, .. } in operations.iter().filter(is_setting) {
            self.check_limits(stream).map_err(NoEntry::of(stream))?;
        }
        tables.into_iter().try_for_each(|topic| self.check_keys_stay(topic))
    }

    /// Trims a stream or its base, unless it begins later already. Returns its first sequence number.
    pub(crate) fn trim(&mut self, id: u64, cut: Cut) -> u64 {
        let (own, base) = (self.stream(id).extent.cut, self.stream(id).base());
        match base {
            Some(base) if cut.first_seq < base.horizon => return self.trim(base.id, cut),
            // The end of the base has the sizes of the base.
            Some(base) if cut.first_seq == base.horizon => _ = self.change(id, Change::Trim(own)),
            _ if cut.is_after(own) => _ = self.change(id, Change::Trim(cut)),
            Some(_) | None => {}
        }
        cut.first_seq.max(own.first_seq)
    }

    pub(crate) fn change(&mut self, id: u64, change: Change) -> u64 {
        change.encode(id, &mut self.changes);
        self.tip.undo.push(self.tip.catalog.change(id, change).expect("the change was checked"));
        id
    }

    /// Makes a change, unless its stream would outgrow the share of its owner. Returns whether it was made.
    pub(crate) fn change_if_it_fits(&mut self, id: u64, change: Change) -> bool {
        let (savepoint, bytes) = (self.tip.undo.len(), self.changes.len());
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

    /// Adds partitions to a stream that exists. `before` is the operation before this one, on that stream.
    fn grow(
        &mut self,
        stream: &Name,
        id: u64,
        count: u32,
        before: Option<&Operation>,
        is_new: bool,
    ) -> Result<u64, StreamRefusal> {
        let before = before.map(|operation| &operation.action);
        let creates = matches!(before, Some(Action::Create(_) | Action::CreateWith(..)));
        match (count as usize).cmp(&self.catalog().partitions(stream).len()) {
            Ordering::Equal if creates || matches!(before, Some(Action::Configure(_))) => Ok(id),
            _ if creates && !is_new => Err(StreamRefusal::Exists),
            Ordering::Greater => self.partition(stream, id, count),
            Ordering::Equal | Ordering::Less => Err(StreamRefusal::Invalid(
                "it has as many partitions or more, and none can be removed",
            )),
        }
    }

    fn partition(&mut self, stream: &Name, id: u64, count: u32) -> Result<u64, StreamRefusal> {
        let (present, retention) =
            (self.catalog().partitions(stream).len(), self.catalog().extent(id).retention);
        for name in (0..count).skip(present).filter_map(|number| stream.partition(number)) {
            let new = self.create(&name, retention)?;
            if self.stream(id).is_importing() {
                self.change(new, Change::Import(ImportChange::Begin("".into())));
                self.check_room_of(new)?;
            }
        }
        Ok(id)
    }

    fn create(&mut self, name: &Name, retention: Retention) -> Result<u64, StreamRefusal> {
        let id = self.change(self.catalog().next_id, Change::Create(name.clone(), retention));
        if !self.receipt.client.is_anonymous() {
            self.change(id, Change::Owner(self.receipt.client.clone()));
        }
        if self.version().has(Feature::Creations) && name.split().1 == 0 {
            self.change(id, Change::CreatedAfter(self.catalog().index));
        }
        self.check_room_of(id)
    }

    fn is_as_expected(&self, id: u64, operation: &Operation) -> bool {
        let Some(expected) = &operation.expected else { return true };
        let stream = self.stream(id);
        let is_compacted = self.catalog().policy_of(stream).is_some();
        merged(stream.extent.retention, &expected.retention) == stream.extent.retention
            && expected.is_compacted.is_none_or(|expected| expected == is_compacted)
    }

    /// Checks that a stream to create exists with the same limits and the same compaction.
    fn check_same(
        &self,
        id: u64,
        limits: &Retention,
        changes: &[(String, Option<String>)],
    ) -> Result<u64, StreamRefusal> {
        let settings =
            changes.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        // The other settings are those that only Kafka's clients can name.
        let named = |it: Compaction| (it.tombstone_retention, it.min_lag);
        let (stream, wanted) = (self.stream(id), Compaction::of(&settings.collect()).map(named));
        let is_same = merged(Retention::default(), limits) == stream.extent.retention
            && self.catalog().policy_of(stream).map(named) == wanted;
        if is_same { Ok(id) } else { Err(StreamRefusal::Exists) }
    }

    /// Checks that a stream that is new or has grown fits into the share of its owner.
    pub(crate) fn check_room_of(&self, id: u64) -> Result<u64, StreamRefusal> {
        let owner = &self.stream(id).owner;
        self.catalog()
            .stream_usage
            .has_room(owner, 0)
            .then_some(id)
            .ok_or(StreamRefusal::TooManyStreams)
    }

    fn settings(
        &mut self,
        id: u64,
        changes: &[(String, Option<String>)],
    ) -> Result<u64, StreamRefusal> {
        let old = &self.stream(id).settings;
        let new = changed_settings(old, changes)?;
        if new == *old {
            return Ok(id);
        }
        if Compaction::of(old).is_none() && Compaction::of(&new).is_some() {
            self.check_no_letters_in(id)?;
        }
        let before = self.catalog().stream_usage.bytes();
        self.change(id, Change::Settings(new));
        if self.catalog().stream_usage.bytes() > before { self.check_room_of(id) } else { Ok(id) }
    }
}

/// Returns settings after these changes, if they stay within the limits.
pub(crate) fn changed_settings(
    old: &BTreeMap<String, String>,
    changes: &[(String, Option<String>)],
) -> Result<BTreeMap<String, String>, StreamRefusal> {
    let mut new = old.clone();
    for (name, value) in changes {
        new.remove(name);
        new.extend(value.clone().map(|value| (name.clone(), value)));
    }
    let (count_max, name_max, value_max) = SETTINGS_MAX;
    let fits =
        |(name, value): (&String, &String)| name.len() <= name_max && value.len() <= value_max;
    if new.len() > count_max || !new.iter().all(fits) {
        return Err(StreamRefusal::Invalid(
            "a topic has up to 100 settings of 4096 bytes each, and so have all brokers together",
        ));
    }
    Ok(new)
}

/// Checks what does not depend on the catalog. `earlier` are the operations before this one.
fn check(operation: &Operation, earlier: &[Operation]) -> Result<(), &'static str> {
    let appends = |other: &Operation| other.stream == operation.stream && other.appends();
    let is_of_topic =
        matches!(operation.import(), Some(ImportAction::Begin(_) | ImportAction::Finish(_)));
    Err(match &operation.action {
        Action::Append { records, .. } if records.is_empty() => "an append has one record at least",
        Action::Position { next_seq: Some(0), .. } | Action::Commit { next_seq: Some(0), .. } => {
            "a position is 1 at least"
        }
        Action::Position { note, .. } if note.len() > NOTE_BYTES_MAX => {
            "a note has at most 255 bytes"
        }
        Action::Commit { note, .. } if note.len() > GROUP_NOTE_BYTES_MAX => {
            "the metadata of an offset has at most 4096 bytes"
        }
        Action::Trim(_) if earlier.iter().any(appends) => "a trim must come before the appends",
        // A follower applies the changes first, and would find a cursor beyond the end of its stream.
        Action::Queue(_, step)
            if step.moves_cursors() && earlier.iter().any(Operation::appends) =>
        {
            "a step that moves a queue's cursor must come before the appends"
        }
        Action::Import(_) if is_of_topic && earlier.iter().any(Operation::appends) => {
            "an import must begin or finish before the appends"
        }
        Action::Import(_) if is_of_topic && operation.stream.split().1 > 0 => {
            "it is a partition: an import begins and finishes for the whole topic"
        }
        Action::CreateWith(..) | Action::Compact if operation.stream.is_default() => {
            "it cannot be compacted: use a named stream"
        }
        Action::Settings(changes)
            if operation.stream.is_default()
                && changes.iter().any(|it| it.0 == Compaction::POLICY) =>
        {
            "it cannot be compacted: use a named stream"
        }
        Action::Create(_) | Action::Configure(_) if operation.stream.is_default() => {
            "it always exists, and its limits are in [retention] of the nodes' configuration"
        }
        Action::Delete if operation.stream.is_default() => "it cannot be deleted: trim it instead",
        Action::Partition { create: None, .. } if operation.stream.is_default() => {
            "it has one partition"
        }
        Action::Partition { count, .. } if !(1..=PARTITIONS_MAX).contains(count) => {
            "a stream has 1 to 1000 partitions"
        }
        Action::Configure(_)
        | Action::Settings(_)
        | Action::Compact
        | Action::Delete
        | Action::Partition { .. }
            if operation.stream.split().1 > 0 =>
        {
            "it is a partition: name the stream without its number, which changes all partitions"
        }
        Action::Partition { .. }
        | Action::Append { .. }
        | Action::Produce { .. }
        | Action::Commit { .. }
        | Action::RequireIdle { .. }
        | Action::GroupSettings(..)
        | Action::Queue(..)
        | Action::Import(_)
        | Action::Settings(_)
        | Action::Position { .. }
        | Action::Trim(_)
        | Action::Create(_)
        | Action::CreateWith(..)
        | Action::Compact
        | Action::Configure(_)
        | Action::Delete => return Ok(()),
    })
}

/// Returns limits with those replaced that `new` sets, and those removed that are 0 in it.
fn merged(old: Retention, new: &Retention) -> Retention {
    let limit = |old: Option<u64>, new: Option<u64>| new.or(old).filter(|limit| *limit > 0);
    Retention {
        age: limit(old.age.map(millis), new.age.map(millis)).map(std::time::Duration::from_millis),
        bytes: limit(old.bytes, new.bytes),
        records: limit(old.records, new.records),
    }
}
