//! A leader's way from a request to an entry of the kind Append, in a log that has a catalog.

use std::time::Duration;

use tercet_raft::{Input, RoleKind, Time};
use tercet_wal::{Disk, KIND_APPEND, WalError};

use super::clean::Cleaner;
use super::expire::Expiry;
use super::survey::Survey;
use super::{Leading, SLICE, Streams};
use crate::error::Fatal;
use crate::io::{Effect, Submit, SubmitError};
use crate::replica::submit::Prepared;
use crate::replica::{Incoming, Log, Phase, Replica};
use crate::request::{RequestId, Unlisted};
use crate::streams::IS_BUILT;
use crate::streams::batch::Span;
use crate::streams::catalog::{Catalog, Cut, DEFAULT_ID, Extent};
use crate::streams::draft::{Draft, Drafted, Tip};
use crate::streams::entry::{Beginning, Body, KIND_CATALOG, Receipt, millis};
use crate::streams::index::Bounds;
use crate::streams::operation::{Action, Name, Operation, StreamError, StreamRefusal, TrimTo};
use crate::version::VERSION_STREAMS;

/// The maximum length of the body of an entry. A peer receives it in one message.
const BODY_BYTES_MAX: usize = (16 << 20) - (32 << 10);
/// How long a leader may read its log before it lets another node try.
const READY_TIMEOUT: Duration = Duration::from_secs(3);

impl<D: Disk> Log<D> {
    /// Brings a leader's tip towards the end of its log. Returns whether it is there.
    pub(super) fn prepare_tip(&mut self) -> bool {
        let Some(Streams { catalog, leading, .. }) = self.streams.as_deref_mut() else {
            return false;
        };
        let (term, last) = (self.raft.term().0, self.wal.last_index());
        if self.raft.role() != RoleKind::Leader {
            *leading = None;
            return false;
        }
        leading.take_if(|leading| leading.term != term);
        let leading = leading.get_or_insert_with(|| {
            let (cleaner, expiry) = (Cleaner::new(last), Expiry::new());
            Leading { term, tip: None, transfer_at: None, cleaner, expiry, survey: Survey::new() }
        });
        if leading.tip.is_none() && catalog.index() >= self.applied {
            leading.tip = Some(Tip::new(catalog.clone()));
        }
        let Some(tip) = &mut leading.tip else { return false };
        if tip.catalog.index() < last {
            let next = tip.catalog.index() + 1;
            match (next >= self.wal.first_index()).then(|| self.wal.read(next, last, SLICE.0)) {
                Some(Ok(entries)) => entries.iter().for_each(|entry| tip.catalog.apply(entry)),
                Some(Err(WalError::Faulty { index, .. })) => self.repairs.suspect(index),
                Some(Err(_)) | None => {}
            }
        }
        let is_ready = tip.catalog.index() == last;
        if !is_ready && tip.catalog.index() < catalog.index() {
            // Jobs have brought the catalog further, so the next attempt begins there.
            leading.tip = None;
        }
        is_ready
    }

    fn tip(&mut self) -> Option<&mut Tip> {
        self.streams.as_mut().filter(|_| IS_BUILT)?.leading.as_mut()?.tip.as_mut()
    }

    /// Lets the tip pass an entry that this leader appends. A draft has made its changes already.
    pub(in crate::replica) fn advance_tip(&mut self, entry: &tercet_wal::Entry) {
        let term = entry.header.term;
        let leading =
            self.streams.as_mut().filter(|_| IS_BUILT).and_then(|streams| streams.leading.as_mut());
        let tip =
            leading.filter(|leading| leading.term == term).and_then(|leading| leading.tip.as_mut());
        if let Some(tip) = tip.filter(|tip| tip.catalog.index() + 1 == entry.header.index) {
            tip.catalog.at = tercet_raft::LogPos::new(term, entry.header.index);
        }
    }

    /// Takes back the drafts from a savepoint on, because the core has refused their entries.
    pub(in crate::replica) fn roll_back_tip(&mut self, savepoint: usize) {
        self.tip().into_iter().for_each(|tip| tip.roll_back(savepoint));
    }

    /// Records that the core has answered all proposals.
    pub(in crate::replica) fn release_tip(&mut self) {
        self.tip().into_iter().for_each(Tip::release);
    }

    /// Returns the entry that begins the catalog, if the request would succeed after it.
    pub(in crate::replica) fn draft_beginning(
        &self,
        submit: &Submit,
    ) -> Result<Prepared, SubmitError> {
        if self.versions.cluster < VERSION_STREAMS {
            return Err(SubmitError::UpgradeNeeded);
        }
        // A trim without a catalog would remove records that the catalog names.
        if !self.trims.is_empty() {
            return Err(SubmitError::CatchingUp);
        }
        if self.spare_bytes() < self.cleaning_reserve() {
            return Err(SubmitError::NoReserve { bytes: self.cleaning_reserve() });
        }
        let beginning = Beginning {
            first_seq: self.first_seq,
            record_bytes: self.plain_record_bytes(),
            greatest_ms: self.encoder.time_of_day_ms,
        };
        let mut tip = Tip::new(Catalog::before(self.wal.last_index() + 1));
        tip.catalog.begin(beginning, self.encoder.next_seq);
        let mut trial = Draft::new(&mut tip, self.receipt(submit, 0), self.encoder.log_time_ms);
        trial.add_all(&submit.operations, &|_, extent, _| Ok(extent.cut))?;
        Ok(Prepared::of(KIND_CATALOG, beginning.encode()))
    }

    fn receipt(&self, submit: &Submit, digest: u32) -> Receipt {
        let (client, request) = (submit.client.clone(), submit.request.clone());
        Receipt { time_of_day_ms: self.encoder.time_of_day_ms, client, request, digest }
    }

    /// Decides on a request of a client, and returns its entry.
    pub(in crate::replica) fn draft(
        &mut self,
        submit: &Submit,
        digest: u32,
    ) -> Result<Prepared, SubmitError> {
        self.draft_with(submit, digest, |log, draft| {
            let find_cut = |id, extent: &Extent, to| log.find_cut(id, extent, to);
            match (&submit.request, &submit.operations[..]) {
                (RequestId::Unlisted(Unlisted::Register(id)), []) => return draft.register(*id),
                (RequestId::Unlisted(Unlisted::Batch(sequence)), [append])
                    if !append.records().is_empty() =>
                {
                    return draft.add_batch(*sequence, append, &find_cut);
                }
                (RequestId::Unlisted(_), []) => return Err(SubmitError::KeyExpired),
                (_, []) => {}
                (_, operations) => return draft.add_all(operations, &find_cut),
            }
            let RequestId::Trim { before } = submit.request else {
                return draft.add_values(&submit.records, submit.expect_next);
            };
            let next_seq = log.encoder.next_seq;
            if before > next_seq {
                return Err(SubmitError::Conflict { next_seq });
            }
            let trim = Action::Trim(TrimTo::Before(before));
            draft.add_all(&[Operation::new(Name::default_stream(), trim)], &find_cut)
        })
    }

    /// Returns the entry with what `fill` adds to a draft. After an error, the tip is as before.
    pub(super) fn draft_with(
        &mut self,
        submit: &Submit,
        digest: u32,
        fill: impl FnOnce(&Self, &mut Draft<'_>) -> Result<(), SubmitError>,
    ) -> Result<Prepared, SubmitError> {
        let is_ready = self.prepare_tip();
        let leading = self.streams.as_mut().and_then(|streams| streams.leading.as_mut());
        let tip = leading.filter(|_| is_ready).and_then(|leading| leading.tip.take());
        let mut tip = tip.ok_or(SubmitError::CatchingUp)?;
        let savepoint = tip.savepoint();
        let mut draft =
            Draft::new(&mut tip, self.receipt(submit, digest), self.encoder.log_time_ms);
        let drafted = fill(self, &mut draft)
            .map(|()| draft.finish())
            .and_then(|drafted| check_size(submit, drafted));
        if drafted.is_err() {
            tip.roll_back(savepoint);
        }
        let leading = self.streams.as_mut().and_then(|streams| streams.leading.as_mut());
        leading.expect("it had the tip").tip = Some(tip);
        drafted.map(|drafted| Prepared { kind: KIND_APPEND, drafted, savepoint: Some(savepoint) })
    }

    /// Returns where a trim cuts a stream, which has this extent at the end of the log.
    fn find_cut(&self, stream: u64, extent: &Extent, to: TrimTo) -> Result<Cut, SubmitError> {
        let (seq, log_ms) = match to {
            TrimTo::Before(seq) => (seq, 0),
            TrimTo::Keep(count) => (extent.next_seq.saturating_sub(count), 0),
            TrimTo::OlderThan(age) => (0, self.encoder.log_time_ms.saturating_sub(millis(age))),
        };
        if seq >= extent.next_seq {
            return Ok(extent.end());
        }
        if seq <= extent.cut.first_seq && log_ms <= extent.cut.oldest_ms {
            return Ok(extent.cut);
        }
        let bounds = Bounds { stream, seq: seq.max(extent.cut.first_seq), log_ms, bytes_before: 0 };
        let span = match self.find_applied(bounds).ok_or(SubmitError::CatchingUp)? {
            Some(span) => Some(span),
            None => self.find_unapplied(bounds)?,
        };
        Ok(cut_at(span, bounds, extent))
    }

    /// Returns the first batch that reaches the bounds, among those that the catalog has seen. The outer
    /// `None` means that this node cannot know it now.
    pub(in crate::replica) fn find_applied(&self, bounds: Bounds) -> Option<Option<Span>> {
        let (plain, index) = (self.search_plain(bounds)?, &self.streams()?.index);
        let found =
            earliest(plain, index.lookup(bounds, 1).run().ok()?.first().map(|row| row.span));
        // An entry without rows may hold an earlier batch, unless this one has the first wanted record.
        let is_first = index.is_complete() || found.is_some_and(|it| it.first_seq <= bounds.seq);
        is_first.then_some(found)
    }

    /// Does the same among the plain entries, which the index lacks. It also checks that the index can
    /// answer for the others.
    pub(super) fn find_plain(&self, bounds: Bounds) -> Option<Option<Span>> {
        self.streams()?.index.is_complete().then(|| self.search_plain(bounds))?
    }

    fn search_plain(&self, bounds: Bounds) -> Option<Option<Span>> {
        let catalog = self.complete_catalog().ok()??;
        let (mut low, mut high, mut found) = (self.wal.first_index(), catalog.since + 1, None);
        while bounds.stream == DEFAULT_ID && low < high {
            let middle = low + (high - low) / 2;
            let log_ms = self.latest_time_of(middle).ok()?;
            let span = Span { log_ms, ..catalog.plain_span(&self.wal.header(middle).ok()?) };
            if bounds.are_reached(&span) {
                (high, found) = (middle, Some(span));
            } else {
                low = middle + 1;
            }
        }
        match found {
            // The time of a corrupt entry is unknown.
            Some(span) if self.wal.is_faulty(high) => {
                (bounds.log_ms == 0).then_some(Some(Span { log_ms: 0, ..span }))
            }
            found => Some(found),
        }
    }

    /// Returns the first batch that reaches the bounds, among those in flight.
    fn find_unapplied(&self, bounds: Bounds) -> Result<Option<Span>, SubmitError> {
        let next = self.catalog().ok_or(SubmitError::CatchingUp)?.index() + 1;
        let entries = self.wal.in_memory(next, self.wal.last_index(), u64::MAX);
        if next + entries.len() as u64 <= self.wal.last_index() {
            return Err(SubmitError::CatchingUp);
        }
        let appends = entries.iter().filter_map(Body::of).filter(|body| body.cleaned.is_none());
        Ok(appends
            .flat_map(Body::batches)
            .map(|batch| batch.span)
            .find(|span| bounds.are_reached(span)))
    }
}

fn check_size(submit: &Submit, drafted: Drafted) -> Result<Drafted, SubmitError> {
    if drafted.pieces.iter().map(Vec::len).sum::<usize>() <= BODY_BYTES_MAX {
        return Ok(drafted);
    }
    let stream =
        submit.operations.last().map_or_else(Name::default_stream, |last| last.stream.clone());
    let why = StreamRefusal::Invalid("the request takes more than 16 MiB in the log: split it");
    Err(SubmitError::Stream(StreamError { stream, why }))
}

pub(super) fn earliest(a: Option<Span>, b: Option<Span>) -> Option<Span> {
    a.into_iter().chain(b).min_by_key(|span| span.first_seq)
}

/// Returns the cut for the first batch that reaches the bounds. Without one, all records go.
pub(super) fn cut_at(span: Option<Span>, bounds: Bounds, extent: &Extent) -> Cut {
    let Some(Span { first_seq, bytes_before, log_ms, .. }) = span else { return extent.end() };
    // The records of a request to `default` have always been removed together.
    let first_seq = if bounds.stream == DEFAULT_ID { first_seq } else { first_seq.max(bounds.seq) };
    Cut { first_seq, dead_bytes: bytes_before, oldest_ms: log_ms }
}

impl<D: Disk> Replica<D> {
    /// Transfers leadership if this leader cannot decide on requests for long. Without its checkpoint it
    /// may have to read its whole log, while a follower is ready.
    pub(super) fn step_aside_unless(&mut self, is_ready: bool, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        let Some(leading) = log.streams.as_mut().and_then(|streams| streams.leading.as_mut())
        else {
            return Ok(());
        };
        if is_ready
            || self.config.profile != tercet_raft::Profile::Modern
            || log.raft.member_count() == 1
        {
            leading.transfer_at = None;
        } else if now >= *leading.transfer_at.get_or_insert(now.after(READY_TIMEOUT)) {
            leading.transfer_at = None;
            self.effects.push_back(Effect::info(
                "another node is to lead, while this one reads its streams",
            ));
            return self.step(now, Input::TransferLeadership { to: None }, Incoming::default());
        }
        Ok(())
    }
}
