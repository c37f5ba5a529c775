//! A page of records while it is being filled. A [`Reading`] knows which record it needs next.
//! `take.rs` gives it the entries that are found for that.
//!
//! Its caller repeats three things until [`Reading::is_enough`]: [`Reading::resolve`] fixes the
//! next record, [`Reading::wanted`] says what to look for, and the entries with that are taken.
//! Then [`Reading::into_page`] gives the result. A read wants one of three things:
//!
//! 1. *Markers*, the batches that say which transactions were aborted. It must know those first.
//! 2. Its start, the *goal*, if that is no sequence number. Each batch states the greatest time in
//!    its stream so far, so the read bisects: with the *candidates* 1..1000, it asks for the batch
//!    with record 500, then for 250 or 750, and so on.
//! 3. The records for its page.
//!
//! A *row* of the index says which entry holds a batch. A compacted stream keeps its records before
//! the *horizon* in a *base*, an internal stream whose numbers have holes. There the *rank* of a
//! record is the number of records before it. A batch of a base states the rank at its beginning,
//! so a read can bisect by that, too.

use std::collections::VecDeque;
use std::ops::Range;

use tercet_wal::EntryPlace;

use super::aborts::Aborts;
use super::last::CountedRange;
use super::page::AppendTime;
use super::take::{QueuedBatch, Remainder};
use super::{
    EncodedRecords, READ_BYTES, ReadError, RecordEncoder, RecordPage, Start, StoredBatch, Undecoded,
};
use crate::catalog::Base;
use crate::format::{BATCH_BYTES_MIN, Marker, OVERHEAD_BYTES};
use crate::index::IndexRow;
use crate::model::DEFAULT_NAME;
use crate::{DEFAULT_ID, Ends, Header, Isolation, Name, StreamRecord};

/// The most rows that a read takes from the index at a time.
const ROWS_MAX: usize = 4096;
/// A page ends at about so many headers. Each takes ten times as much memory as an empty one counts
/// for.
const HEADERS_MAX: usize = 1 << 16;
/// A page ends when it has skipped aborted batches of this size. Otherwise its reader could time
/// out again and again.
const SKIPPED_BYTES_MAX: usize = 32 << 20;

/// A read that has not reached its goal asks for so many records at a time.
const SEARCHED_RECORDS: usize = 1024;
/// A read asks for one record for so many bytes that it has skipped.
const SKIPPED_BYTES_PER_RECORD: usize = 64;
/// The most records and bytes of one read for `values.log`.
const VALUES_MAX: usize = 1 << 15;
const VALUE_BYTES_MAX: usize = 2 << 20;

/// The first record of a read that has to search for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    /// It has this time or a later one.
    Time(u64),
    /// It has at least so many records before it in the base.
    Rank(u64),
    /// It is among the last ones, which must be counted first.
    Count(CountedRange),
    /// It comes after so many more records.
    Skip(u64),
}

/// What a read needs next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NeededRecords {
    /// The record whose batch is needed.
    pub(super) seq: u64,
    /// The number of records that are wanted from there.
    pub(super) count: u64,
}

/// A batch that a search by time has read in vain.
#[derive(Debug)]
pub(super) struct PassedBatch {
    pub(super) seqs: Range<u64>,
    /// The latest time of these records.
    pub(super) latest_ms: u64,
    pub(super) bytes: usize,
}

/// A read of committed records that is in progress: the records found so far, and the limits.
#[derive(Debug)]
pub struct Reading {
    // The stream, and the position in it.
    /// `None` stands for `default`, whose name a `const fn` cannot make.
    stream: Option<Name>,
    /// The id that the stream must have; `None` accepts the first one that is found.
    pub(super) stream_id: Option<u64>,
    pub(super) start: Start,
    /// The next record to find; `None` until the start is resolved.
    pub(super) next_seq: Option<u64>,
    /// The end of the applied records. After a start, the index may name later ones.
    pub(super) end_seq: u64,
    /// The stream's base, as the read has seen it last.
    pub(super) base: Option<Base>,
    /// The number of records in that base before `next_seq`, if a batch has shown it.
    pub(super) rank: Option<u64>,
    /// The number after the last tombstone that compaction had removed when the page began.
    purged_seq: u64,
    pub(super) isolation: Isolation,
    pub(super) aborts: Aborts,
    /// The number after the stream's last marker.
    pub(super) aborted_seq: u64,
    /// The number after the last gap of its import.
    pub(super) gap_seq: u64,
    /// `None` until the stream is looked up.
    pub(super) ends: Option<Ends>,
    /// The size of the aborted batches that were skipped since the start was found.
    pub(super) skipped_bytes: usize,

    // The search for the start.
    /// The start, until a record has reached it.
    pub(super) goal: Option<Goal>,
    /// While the read bisects: the records among which the first batch that reaches the goal
    /// begins.
    pub(super) candidates: Range<u64>,
    /// The batches that were too old. `zones.rs` takes them, so that later searches can skip them.
    pub(super) passed: Vec<PassedBatch>,

    // The page.
    /// The most records.
    limit: usize,
    pub(super) bytes_max: usize,
    /// Whether the page ends before its limits: the next record would exceed one, or other reads
    /// need the room.
    pub(super) is_closed: bool,
    pub(super) encoder: Option<RecordEncoder>,
    /// The beginning of the page, which `encoder` has taken out of `records` and `batches`.
    pub(super) encoded: EncodedRecords,
    /// The part of `bytes` that is in `encoded`.
    pub(super) encoded_bytes: usize,
    /// See [`RecordPage::has_append_time`].
    pub(super) has_append_time: bool,
    pub(super) records: Vec<StreamRecord>,
    /// When the batch with the first record was appended.
    pub(super) first_appended: AppendTime,
    /// Which batches go into `batches` as they are stored, instead of into `records`.
    pub(super) undecoded: Undecoded,
    pub(super) batches: Vec<StoredBatch>,
    /// How many of `records` and `batches` are from buffers that [`Self::release`] has dealt with.
    pub(super) released_records: usize,
    pub(super) released_batches: usize,
    /// The size of `records` and `batches`, in bytes.
    pub(super) bytes: usize,
    /// The number of headers in `records`.
    pub(super) headers: usize,
    /// The next batches, which wait for a thread that may decompress the first.
    pub(super) queue: Vec<QueuedBatch>,
    /// Their size without compression.
    pub(super) queued_bytes: usize,
    /// The rest of a large batch in which this page or the previous one has ended.
    pub(super) remainder: Option<Box<Remainder>>,
    /// Whether the read may return trimmed records that the log still holds.
    pub(super) reads_trimmed: bool,
    /// Whether the records before an unreadable entry are a result.
    may_end_early: bool,

    // Where the next batches are.
    /// The next batches, as the index has named them.
    pub(super) rows: VecDeque<IndexRow>,
    /// The most rows that one search in the index returns.
    pub(super) rows_max: usize,
    /// Whether the index was asked for rows after these.
    pub(super) has_extended_rows: bool,
    /// The record for which the index was searched last, until the result is used.
    pub(super) looked_up: Option<u64>,
    /// An entry that was not at the place that the index names.
    pub(super) misplaced: Option<u64>,
    /// The error of the last step, until [`Self::take_failure`] reports it.
    pub(super) failed: Option<ReadError>,
}

/// Returns about the memory of so many records and headers, whose content has `bytes`.
#[inline]
const fn memory(bytes: usize, records: usize, headers: usize) -> usize {
    // The name of a header is an allocation of its own.
    bytes + records * size_of::<StreamRecord>() + headers * (size_of::<Header>() + 24)
}

impl Reading {
    /// Starts a read of the records of `default` from `from_seq` on. It ends after `limit` records
    /// or about `bytes_max` bytes. As far as there are records, it finds at least one, and at least
    /// half of `bytes_max` unless they have very many headers.
    #[must_use]
    pub const fn new(from_seq: u64, limit: usize, bytes_max: usize) -> Self {
        Self::begin(None, None, Start::Seq(from_seq), limit, bytes_max)
    }

    /// Starts a read of any stream, as [`Self::new`] does. It fails if the stream has another id
    /// than `stream_id`. With a limit of 0 it only finds its start.
    #[must_use]
    pub const fn of(
        stream: Name,
        stream_id: Option<u64>,
        start: Start,
        limit: usize,
        bytes_max: usize,
    ) -> Self {
        Self::begin(Some(stream), stream_id, start, limit, bytes_max)
    }

    const fn begin(
        stream: Option<Name>,
        stream_id: Option<u64>,
        start: Start,
        limit: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            stream,
            stream_id,
            start,
            next_seq: None,
            end_seq: 0,
            base: None,
            rank: None,
            purged_seq: 0,
            isolation: Isolation::Committed,
            aborts: Aborts::new(),
            aborted_seq: 0,
            gap_seq: 0,
            ends: None,
            skipped_bytes: 0,
            goal: None,
            candidates: 0..0,
            passed: Vec::new(),
            limit,
            bytes_max,
            is_closed: false,
            encoder: None,
            encoded: EncodedRecords::NONE,
            encoded_bytes: 0,
            has_append_time: false,
            released_records: 0,
            released_batches: 0,
            records: Vec::new(),
            first_appended: AppendTime { log_ms: 0, time_of_day_ms: 0 },
            undecoded: Undecoded::Nothing,
            batches: Vec::new(),
            bytes: 0,
            headers: 0,
            queue: Vec::new(),
            queued_bytes: 0,
            remainder: None,
            reads_trimmed: false,
            may_end_early: false,
            rows: VecDeque::new(),
            rows_max: ROWS_MAX,
            has_extended_rows: false,
            looked_up: None,
            misplaced: None,
            failed: None,
        }
    }

    /// Lets the read end before a corrupt or missing entry, if it has found records. This is for a
    /// reader that goes on to the end of its stream: it gets the error with its next page.
    #[must_use]
    pub fn up_to_damage(self) -> Self {
        Self { may_end_early: true, ..self }
    }

    /// Lets the read return batches as they are stored. Each counts as one record for the limit.
    #[must_use]
    pub fn leaving(self, undecoded: Undecoded) -> Self {
        Self { undecoded, ..self }
    }

    /// Lets the thread that reads records encode them, too, while they are in the processor's
    /// cache.
    #[must_use]
    pub fn with_encoder(self, encoder: Option<RecordEncoder>) -> Self {
        Self { encoder, ..self }
    }

    /// Sets which records of transactions the read finds. The default is the committed ones.
    #[must_use]
    pub fn with_isolation(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Returns the name of the stream.
    pub fn stream(&self) -> &Name {
        self.stream.as_ref().unwrap_or_else(|| &DEFAULT_NAME)
    }

    /// Returns the memory of a record that was read, in bytes.
    pub fn memory_of(record: &StreamRecord) -> usize {
        memory(record.bytes(), 1, record.headers.len())
    }

    /// Returns the memory of the records that were found so far, in bytes.
    #[inline]
    pub const fn memory(&self) -> usize {
        memory(self.bytes, self.found() - self.encoded.count, self.headers)
    }

    /// Returns the size of records at which the read needs no further entries.
    const fn bytes_min(&self) -> usize {
        self.bytes_max.div_ceil(2)
    }

    /// Starts a read of the beginning of these records for `values.log`, which keeps trimmed
    /// records until cleaning removes them.
    pub fn for_values(seqs: &Range<u64>) -> Self {
        let limit = usize::try_from(seqs.end - seqs.start).unwrap_or(usize::MAX).min(VALUES_MAX);
        Self { reads_trimmed: true, ..Self::new(seqs.start, limit, VALUE_BYTES_MAX) }
    }

    /// Returns whether this read finds the beginning of these records, and no others.
    pub fn is_for_values(&self, seqs: &Range<u64>) -> bool {
        self.start == Start::Seq(seqs.start) && self.limit as u64 <= seqs.end - seqs.start
    }

    /// Returns how many records the page has. A batch that is not decoded counts as one.
    #[inline]
    pub(super) const fn found(&self) -> usize {
        self.encoded.count + self.records.len() + self.batches.len()
    }

    /// Adopts the present base of the stream, and returns whether the page may go on.
    ///
    /// A page reports one `purged_seq`, by which its reader notices removed tombstones. So it must
    /// end if that number has changed since its first record.
    pub(super) fn follow_base(&mut self, base: Option<Base>, purged_seq: u64) -> bool {
        if std::mem::replace(&mut self.base, base) != base {
            // The base has changed, so what the read knows of its next batches is outdated.
            self.rank = None;
            self.looked_up = None;
            self.queued_bytes = 0;
            self.rows.clear();
            self.queue.clear();
            self.remainder = None;
            // A count or a rank holds only for one base, so such a search begins again.
            if self.goal.is_some_and(|goal| !matches!(goal, Goal::Time(_))) {
                self.goal = None;
                self.next_seq = None;
                self.candidates = 0..0;
                self.aborts = Aborts::new();
            }
        }
        if self.found() == 0 {
            self.purged_seq = purged_seq;
        }
        self.purged_seq == purged_seq
    }

    /// Finds out whether the read needs the markers of aborts before its next record.
    pub(super) fn follow_aborts(&mut self) {
        if self.isolation == Isolation::Uncommitted || !self.candidates.is_empty() {
            return;
        }
        let seq = self.next_seq.unwrap_or(1);
        // Compaction drops aborted records, so a base has none.
        let horizon = self.base.map_or(0, |base| base.horizon);
        self.aborts.follow(seq, horizon, self.aborted_seq, self.end_seq);
    }

    /// Returns the number before which the read knows whether each batch is aborted, or need not.
    pub(super) fn known_seq(&self) -> u64 {
        let takes_all = self.isolation == Isolation::Uncommitted || !self.candidates.is_empty();
        if takes_all { self.end_seq } else { self.aborts.known_seq().min(self.end_seq) }
    }

    /// Returns whether the read needs markers of aborts next, and no records.
    pub(super) const fn wants_markers(&self) -> bool {
        self.aborts.is_searching
    }

    /// Returns the id under which the index has what the read needs for this number: that of the
    /// stream's markers, of its base, or of the stream itself.
    pub(super) fn id_at(&self, seq: u64) -> u64 {
        if self.wants_markers()
            && let Some(id) = self.stream_id
        {
            return Marker::id_of(id);
        }
        let base = self.base.filter(|base| seq < base.horizon);
        base.map(|base| base.id).or(self.stream_id).unwrap_or(DEFAULT_ID)
    }

    /// Resolves the start in a stream that holds these records, and returns the next record to
    /// find.
    pub(super) fn resolve(&mut self, held: &Range<u64>) -> u64 {
        self.end_seq = held.end;
        let next_seq = match (self.next_seq, self.start) {
            (Some(seq), _) | (None, Start::Seq(seq)) => seq,
            (None, Start::First) => held.start,
            (None, Start::Last(count)) => self.begin_last(count, held.end, count, held),
            (None, Start::Since(time_ms)) => {
                self.goal = Some(Goal::Time(time_ms));
                self.candidates = held.clone();
                held.start
            }
        };
        // A search for the last records counts them in a window, which it may now have to move.
        let next_seq = self.follow_window(next_seq, held);
        // A trim has removed some of the records that were to be skipped, so they are counted
        // again.
        if matches!(self.goal, Some(Goal::Skip(_))) && next_seq < held.start {
            self.next_seq = None;
            return self.resolve(held);
        }
        // A reader that named no number does not mind a trim before its first record.
        let may_skip_trimmed = self.found() == 0 && !matches!(self.start, Start::Seq(_));
        self.candidates.start = self.candidates.start.max(held.start);
        *self.next_seq.insert(if may_skip_trimmed { next_seq.max(held.start) } else { next_seq })
    }

    /// Lets a search by time jump over records that are known to be too old. `skip(seq, since_ms)`
    /// returns the first record from `seq` on that may be young enough.
    pub(super) fn skip_older(&mut self, skip: impl FnOnce(u64, u64) -> u64) {
        if let (Some(seq), Some(Goal::Time(since_ms))) = (self.next_seq, self.goal)
            && self.candidates.is_empty()
        {
            self.next_seq = Some(skip(seq, since_ms).min(self.end_seq).max(seq));
        }
    }

    /// Ends the read in a stream that holds these records.
    pub fn into_page(mut self, held: &Range<u64>) -> RecordPage {
        let resume_seq = self.resolve(held);
        // Among the holes of a base, only the rank tells how many records follow.
        let records_left = match self.base.filter(|base| resume_seq < base.horizon) {
            Some(_) if self.found() == 0 => None,
            Some(Base { horizon, records, .. }) => {
                self.rank.map(|rank| records.saturating_sub(rank) + (held.end - horizon))
            }
            None => Some(held.end.saturating_sub(resume_seq)),
        };
        let ends = self.ends.unwrap_or_else(|| Ends::new(held.clone(), None));
        RecordPage {
            bytes: self.bytes,
            memory: self.memory(),
            stream_id: self.stream_id.unwrap_or(DEFAULT_ID),
            ends,
            isolation: self.isolation,
            first_seq: ends.first_seq(),
            next_seq: ends.visible(self.isolation).end,
            appended_seq: ends.next_seq(),
            aborted_seq: self.aborted_seq.max(self.gap_seq),
            resume_seq,
            first_appended: self.records.first().map(|_| self.first_appended),
            records: self.records,
            batches: self.batches,
            records_left,
            compacted_seq: self.base.map_or(0, |base| base.horizon),
            purged_seq: self.purged_seq,
            has_append_time: self.has_append_time,
            encoded: self.encoded,
        }
    }

    /// Returns what the read needs next: markers, the middle of a bisection, or its next records.
    #[inline]
    pub(super) fn wanted(&self) -> NeededRecords {
        if self.wants_markers() {
            return self.aborts.wanted();
        }
        if !self.candidates.is_empty() {
            let Range { start, end } = self.candidates;
            return NeededRecords { seq: start + (end - start) / 2, count: 1 };
        }
        let seq = self.next_seq.unwrap_or(1);
        let missing =
            if self.goal.is_some() { SEARCHED_RECORDS } else { self.limit - self.found() };
        // Aborted batches do not count for the limit, so the search must go further after some.
        let count = missing.max(self.skipped_bytes / SKIPPED_BYTES_PER_RECORD) as u64;
        let known = self.known_seq().saturating_sub(seq).max(1);
        NeededRecords { seq, count: count.min(known) }
    }

    pub(super) const fn bytes_left(&self) -> u64 {
        self.bytes_max.saturating_sub(self.bytes) as u64
    }

    /// Returns whether there are enough records, so that the log need not be searched again.
    pub(super) const fn is_enough(&self) -> bool {
        self.is_full() || self.found() > 0 && self.bytes >= self.bytes_min()
    }

    /// Returns the error of the last step, or else whether an error has cut the page short.
    pub(super) fn take_failure(&mut self) -> Result<bool, ReadError> {
        match self.failed.take() {
            None => Ok(false),
            Some(error) if self.ends_before(&error) => Ok(true),
            Some(error) => Err(error),
        }
    }

    /// Returns whether the records so far are the result despite this error.
    const fn ends_before(&self, error: &ReadError) -> bool {
        self.may_end_early
            && self.found() > 0
            && matches!(error, ReadError::Damaged { .. } | ReadError::Repairing)
    }

    /// Returns whether the start is found, and the page takes no more.
    #[inline]
    pub(super) const fn is_full(&self) -> bool {
        self.goal.is_none()
            && (self.is_closed
                || self.found() >= self.limit
                || self.headers >= HEADERS_MAX
                || self.skipped_bytes >= SKIPPED_BYTES_MAX
                || self.bytes >= self.bytes_max && self.found() > 0)
    }

    /// Returns whether the next batches go into the page. Otherwise their size does not show how
    /// many are needed.
    pub(super) const fn is_filling(&self) -> bool {
        self.goal.is_none() && !self.wants_markers() && self.skipped_bytes == 0
    }

    /// Returns the places of the batches that the page probably needs, each with about the size of
    /// its records.
    pub(super) fn places(&self) -> impl Iterator<Item = (EntryPlace, u64)> {
        let NeededRecords { seq, count } = self.wanted();
        let is_filling = self.is_filling();
        let mut left = if is_filling { self.bytes_left() } else { READ_BYTES };
        self.rows.iter().enumerate().map_while(move |(at, IndexRow { span, place })| {
            // The next row shows the size of this batch. Without it, the whole entry counts.
            let next = if is_filling { self.rows.get(at + 1) } else { None };
            let size = next.and_then(|next| next.span.bytes_before.checked_sub(span.bytes_before));
            // That size includes the framing of the batch, which a page does not count.
            let content = size.unwrap_or(u64::MAX).saturating_sub(OVERHEAD_BYTES + BATCH_BYTES_MIN);
            let bytes = content.min(place.bytes.into()).max(1);
            // For Kafka only the first batch may exceed the limit. For others the last one may.
            let fits = if self.undecoded.is_for_kafka() { bytes <= left } else { left > 0 };
            left = left.saturating_sub(bytes);
            (at == 0 || fits && span.first_seq.saturating_sub(seq) < count)
                .then_some((*place, bytes))
        })
    }

    /// Returns the record from which more rows are needed, if the rows are few and end before the
    /// page does. Reads of several streams share one pass over the log. One with too few rows would
    /// fall behind the others, and their entries would be read twice.
    pub(super) fn lacks_rows_from(&self) -> Option<u64> {
        let NeededRecords { seq, count } = self.wanted();
        let first = self.rows.front()?.span;
        let last = self.rows.back()?.span;
        let bytes = last.bytes_before.saturating_sub(first.bytes_before);
        let lacks = self.is_filling()
            && !self.has_extended_rows
            && self.rows.len() < self.rows_max / 2
            && bytes < self.bytes_left()
            && last.next_seq() - seq < count
            && self.id_at(last.next_seq()) == last.stream;
        lacks.then(|| last.next_seq())
    }
}
