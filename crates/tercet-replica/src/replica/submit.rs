//! The handling of a submit, from the check whether the log holds it to its entry. `waiters.rs`
//! answers it, or `refusals.rs` if it gets no entry.

use std::collections::BTreeSet;

use tercet_raft::{EntryMeta, Index, Input, NodeId, RoleKind, SlotState, Time};
use tercet_wal::{Disk, ENTRY_HEADER_BYTES, Entry, KIND_APPEND};

use super::refusals::{Answer, is_read};
use super::waiters::PendingSubmit;
use super::{Incoming, Log, Phase, ProposedSubmit, Replica};
use crate::content::KIND_REVOKE;
use crate::dedup::{LoggedRequest, LookupResult, RequestRecord};
use crate::error::Fatal;
use crate::io::{Effect, Submit, SubmitError};
use crate::log_head::LogHead;
use crate::record::{digest_of, records_bytes};
use crate::request::RequestId;
use crate::streams::IS_BUILT;
use crate::streams::draft::{self, Drafted};
use crate::streams::operation::{Action, Operation};

/// The decision how to handle a submit.
pub(super) enum SubmitDecision {
    /// Answer it without an entry.
    Answer(Answer),
    /// Wait for the entry of an earlier attempt.
    Attach(PendingSubmit),
    /// Propose its records to the core.
    Propose,
    /// Propose this entry.
    ProposePrepared(Box<Prepared>),
    /// Propose this entry, which begins the catalog, and then decide again.
    BeginCatalog(Box<Prepared>),
    /// Ask the core to change a member.
    Change { node: NodeId, state: SlotState, fresh: bool },
}

impl SubmitDecision {
    pub(super) fn prepared(prepared: Prepared) -> Self {
        Self::ProposePrepared(Box::new(prepared))
    }

    const fn refuse(why: SubmitError) -> Self {
        Self::Answer(Err(why))
    }
}

/// An entry whose body is made before it is proposed.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) kind: u8,
    pub(super) drafted: Drafted,
    /// The state to which the tip goes back if the core refuses the entry.
    pub(super) savepoint: Option<usize>,
}

impl Prepared {
    /// Returns an entry without records that changes no stream.
    pub(super) fn of(kind: u8, body: Vec<u8>) -> Self {
        let drafted = Drafted { pieces: [body, Vec::new(), Vec::new()], ..Drafted::default() };
        Self { kind, drafted, savepoint: None }
    }
}

/// The submits that go to the core in one step.
#[derive(Default)]
struct Proposals {
    incoming: Incoming,
    sizes: Vec<u64>,
    requests: BTreeSet<RequestId>,
    /// The number of plain records.
    record_count: u64,
    /// The answers that depend on the log and on these proposals, with the tags of their submits.
    reads: Vec<(u64, Answer)>,
}

impl Proposals {
    fn push(&mut self, submit: Submit, digest: u32, prepared: Option<Box<Prepared>>) {
        let body = match &prepared {
            Some(prepared) => prepared.drafted.pieces.iter().map(Vec::len).sum(),
            None => records_bytes(&submit),
        };
        self.sizes.push((ENTRY_HEADER_BYTES + body) as u64);
        if !submit.is_unlisted() {
            self.requests.insert(submit.request.clone());
        }
        self.record_count += submit.records.len() as u64;
        self.incoming.proposals.push_back(ProposedSubmit { submit, digest, prepared });
    }
}

impl<D: Disk> Replica<D> {
    /// Handles requests of clients to append records. `time_of_day_ms` is a label for the records,
    /// in milliseconds since 1970. Each request is answered by one [`Effect::Submitted`](crate::Effect::Submitted).
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn submit(
        &mut self,
        now: Time,
        time_of_day_ms: u64,
        submits: Vec<Submit>,
    ) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            for submit in submits {
                self.effects.push_back(submit.answer(Err(SubmitError::NotLeader)));
            }
            return Ok(());
        };
        log.encoder.time_of_day_ms = time_of_day_ms;
        log.encoder.log_time_ms = log.log_clock.read(now);
        let mut batch = Proposals::default();
        for submit in submits {
            // If a request is in the batch twice, the first one must be in the log before the second one
            // is looked up. The first request for streams and a trim of one look into the log, too.
            let is_trim = |step: &Operation| matches!(step.action, Action::Trim(_));
            let needs_log = batch.requests.contains(&submit.request)
                || submit.needs_catalog() && !self.uses_streams()
                || submit.operations.iter().any(is_trim)
                || matches!(submit.request, RequestId::Trim { .. });
            if needs_log {
                self.propose(now, &mut batch)?;
            }
            self.decide(now, submit, &mut batch)?;
        }
        self.propose(now, &mut batch)
    }

    fn decide(&mut self, now: Time, submit: Submit, batch: &mut Proposals) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { unreachable!("still running") };
        let digest = match &submit.operations[..] {
            // Nobody compares it.
            _ if submit.is_unlisted() => 0,
            [_, ..] if IS_BUILT => draft::digest_of(&submit.operations),
            _ => digest_of(&submit.records),
        };
        // With frozen timers, the lab's script decides which messages arrive.
        let confirm = !self.config.election_timer_frozen;
        match log.consider(&submit, digest, log.encoder.next_seq + batch.record_count) {
            SubmitDecision::Answer(result)
                if confirm && submit.tag != 0 && is_read(&submit, &result) =>
            {
                // No later request of the connection may overtake this one while its answer waits.
                submit.close_fence();
                batch.reads.push((submit.tag, result));
            }
            SubmitDecision::Answer(result) => self.effects.push_back(submit.answer(result)),
            SubmitDecision::Attach(pending) => log.waiters.attach(pending),
            SubmitDecision::Propose => batch.push(submit, digest, None),
            SubmitDecision::ProposePrepared(prepared) => batch.push(submit, digest, Some(prepared)),
            SubmitDecision::BeginCatalog(prepared) => {
                if self.propose_own(now, *prepared)? {
                    return self.decide(now, submit, batch);
                }
                self.effects.push_back(submit.answer(Err(SubmitError::CatchingUp)));
            }
            SubmitDecision::Change { node, state, fresh } => {
                // The core answers in the order of the inputs.
                self.propose(now, batch)?;
                let input = Input::ChangeMember { node, state, fresh, confirm };
                let proposals = [ProposedSubmit { submit, digest, prepared: None }].into();
                self.step(now, input, Incoming { proposals, ..Incoming::default() })?;
            }
        }
        Ok(())
    }

    fn propose(&mut self, now: Time, batch: &mut Proposals) -> Result<(), Fatal> {
        let Proposals { sizes, incoming, reads, .. } = std::mem::take(batch);
        let end = self.raft().map_or(0, |raft| raft.last().index.0) + sizes.len() as u64;
        if !sizes.is_empty() {
            self.step(now, Input::Propose { sizes }, incoming)?;
            if let Phase::Running(log) = &mut self.phase {
                log.release_tip();
            }
        }
        if reads.is_empty() { Ok(()) } else { self.confirm(now, end, reads) }
    }

    /// Begins the proof of answers that were decided for a log which ends at the index `end`.
    fn confirm(&mut self, now: Time, end: u64, reads: Vec<(u64, Answer)>) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { unreachable!("still running") };
        let (last, term) = (log.raft.last(), log.raft.term());
        if last.index.0 < end {
            // The core has refused a proposal on which they may depend.
            let retry = |(tag, _)| Effect::Submitted { tag, result: Err(SubmitError::CatchingUp) };
            self.effects.extend(reads.into_iter().map(retry));
            return Ok(());
        }
        let id = log.refusals.hold(now, &log.raft, reads);
        if last.term < term {
            // A barrier needs an entry of this term, and a leader of the paper's Raft has none at first.
            let (mut batch, request) =
                (Proposals::default(), RequestId::OpenSession { nonce: term.0 });
            batch.push(Submit { request, ..Submit::own_trim(0) }, digest_of(&[]), None);
            self.propose(now, &mut batch)?;
        }
        self.step(now, Input::ReadBarrier { id }, Incoming::default())
    }

    /// Proposes an entry for which no client waits. Returns whether it was appended.
    pub(super) fn propose_own(&mut self, now: Time, prepared: Prepared) -> Result<bool, Fatal> {
        let last_index = |replica: &Self| replica.log().map(|log| log.wal.last_index());
        let (mut batch, before) = (Proposals::default(), last_index(self));
        batch.push(Submit::own_trim(0), 0, Some(Box::new(prepared)));
        self.propose(now, &mut batch)?;
        Ok(last_index(self) > before)
    }
}

impl<D: Disk> Log<D> {
    /// Decides how to handle a submit. Only a leader appends, and only requests that its log does
    /// not hold. `next_seq` is the sequence number that the first record would get.
    fn consider(&mut self, submit: &Submit, digest: u32, next_seq: u64) -> SubmitDecision {
        match self.raft.role() {
            RoleKind::Leader => {}
            RoleKind::Quarantined => return SubmitDecision::Answer(Err(SubmitError::Quarantined)),
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                return SubmitDecision::Answer(Err(SubmitError::NotLeader));
            }
        }
        let term = self.raft.term().0;
        if IS_BUILT && submit.fence.as_ref().is_some_and(|fence| !fence.admits(term)) {
            return SubmitDecision::refuse(SubmitError::Fenced);
        }
        // The node that took the request may be behind, and not know of a revocation.
        if self.revocations.names.contains_key(&submit.client) {
            return SubmitDecision::Answer(Err(SubmitError::Revoked));
        }
        if !self.revocations.unread.is_empty() {
            return SubmitDecision::Answer(Err(SubmitError::Repairing));
        }
        if let RequestId::Revoke(name) = &submit.request {
            return SubmitDecision::prepared(Prepared::of(KIND_REVOKE, name.to_string().into()));
        }
        if let RequestId::Trim { before } = submit.request {
            return match self.streams() {
                Some(_) => self.consider_draft(submit, digest),
                None => self.consider_trim(before),
            };
        }
        if let RequestId::Member(request) = &submit.request {
            return self.consider_member(submit, request);
        }
        let lookup = self.requests.find(submit, self.encoder.log_time_ms);
        if let LookupResult::Known(record) = lookup {
            return self.consider_again(submit, digest, record);
        }
        if let Some(record) = self.requests.find_by_other_spelling(submit, digest) {
            return self.consider_again(submit, digest, record);
        }
        if !self.requests.is_complete() {
            return SubmitDecision::Answer(Err(SubmitError::Repairing));
        }
        let opens_session = matches!(submit.request, RequestId::OpenSession { .. });
        if submit.is_empty() && !opens_session && !submit.needs_catalog() {
            return SubmitDecision::Answer(Err(SubmitError::KeyExpired));
        }
        match lookup {
            LookupResult::Forgotten => return SubmitDecision::Answer(Err(SubmitError::KeyExpired)),
            LookupResult::Full => return SubmitDecision::Answer(Err(SubmitError::TooManyRequests)),
            LookupResult::New | LookupResult::Known(_) => {}
        }
        // Deletions and positions may use the reserve, and so may the sessions that they need.
        let uses_reserve =
            submit.record_count() == 0 && self.streams().is_some() && !self.space.is_unwritable();
        if self.refuses_records() && !uses_reserve {
            let hands_over = self.successor_with_space().is_some();
            let why = if hands_over { SubmitError::Transferring } else { SubmitError::DiskFull };
            return SubmitDecision::Answer(Err(why));
        }
        if IS_BUILT && !opens_session && (self.streams.is_some() || submit.needs_catalog()) {
            return self.consider_draft(submit, digest);
        }
        if submit.expect_next.is_some_and(|expected| expected != next_seq) {
            return SubmitDecision::Answer(Err(SubmitError::Conflict { next_seq }));
        }
        SubmitDecision::Propose
    }

    /// Decides on a new request by the catalog, which the first request for streams begins.
    fn consider_draft(&mut self, submit: &Submit, digest: u32) -> SubmitDecision {
        let decision = match self.streams() {
            Some(_) => self.draft(submit, digest).map(SubmitDecision::prepared),
            None => self.draft_beginning(submit).map(Box::new).map(SubmitDecision::BeginCatalog),
        };
        decision.unwrap_or_else(SubmitDecision::refuse)
    }

    /// Decides how to handle a submit whose name is in the log.
    fn consider_again(
        &self,
        submit: &Submit,
        digest: u32,
        record: RequestRecord,
    ) -> SubmitDecision {
        if !record.is_of(submit, digest) {
            return SubmitDecision::Answer(Err(SubmitError::KeyReused));
        }
        let term = self.raft.term_at(Index(record.index)).map_or(0, |term| term.0);
        let is_committed = record.index <= self.raft.commit().0;
        let pending = PendingSubmit { duplicate: true, ..PendingSubmit::new(submit, term, record) };
        if is_committed && !submit.wait_all {
            return SubmitDecision::Answer(Ok(
                pending.submitted(&self.raft, self.encoder.log_time_ms)
            ));
        }
        SubmitDecision::Attach(pending)
    }

    /// Encodes the entry of an accepted submit. The submit then waits for its commit.
    pub(super) fn make_records(
        &mut self,
        meta: EntryMeta,
        index: u64,
        proposing: ProposedSubmit,
    ) -> (Entry, Option<LoggedRequest>) {
        let ProposedSubmit { submit, digest, prepared } = proposing;
        let (entry, record) = match prepared.as_deref() {
            None => {
                let entry = self.encoder.records(meta, index, &submit);
                let record = RequestRecord::new(digest, &entry.header);
                (entry, record)
            }
            Some(Prepared { kind: KIND_APPEND, drafted, .. }) => {
                let entry = self.encoder.drafted(meta, index, drafted);
                let count = u32::try_from(submit.record_count()).expect("far below 4 billion");
                let results = drafted.results.iter().copied();
                let record = RequestRecord::with_results(digest, &entry.header, count, results);
                (entry, record)
            }
            Some(Prepared { kind, drafted, .. }) => {
                let entry = self.encoder.without_records(meta, index, *kind, &[&drafted.pieces[0]]);
                // The answer names the first record that is left in the log.
                let is_asked = submit.tag != 0;
                let head = is_asked.then(|| LogHead::of(&entry)).flatten();
                let first_seq = head.map_or(self.first_seq, |head| head.next_seq);
                let record = RequestRecord { first_seq, ..RequestRecord::new(0, &entry.header) };
                self.waiters.push(PendingSubmit {
                    wait_all: false,
                    ..PendingSubmit::new(&submit, meta.term.0, record)
                });
                return (entry, None);
            }
        };
        self.waiters.push(PendingSubmit::new(&submit, meta.term.0, record.clone()));
        (entry, Some(LoggedRequest { client: submit.client, id: submit.request, record }))
    }
}
