//! The handling of a submit, from the check whether the log holds it to its entry. `waiters.rs`
//! answers it.

use std::collections::BTreeSet;

use bytes::Bytes;
use tercet_raft::{EntryMeta, Index, Input, NodeId, RoleKind, SlotState, Time};
use tercet_wal::{Disk, ENTRY_HEADER_BYTES, Entry};

use super::waiters::PendingSubmit;
use super::{Incoming, Log, Phase, ProposedSubmit, Replica};
use crate::content::{KIND_REVOKE, KIND_TRIM};
use crate::dedup::{LoggedRequest, LookupResult, RequestRecord};
use crate::error::Fatal;
use crate::io::{Effect, Submit, SubmitError, Submitted};
use crate::log_head::LogHead;
use crate::record::{digest_of, records_bytes};
use crate::request::RequestId;

/// The decision how to handle a submit.
pub(super) enum SubmitDecision {
    /// Answer it at once.
    Answer(Result<Submitted, SubmitError>),
    /// Wait for the entry of an earlier attempt.
    Attach(PendingSubmit),
    /// Propose its records to the core.
    Propose,
    /// Propose an entry with this body, which trims the log or revokes a name.
    ProposeBody(Bytes),
    /// Ask the core to change a member.
    Change { node: NodeId, state: SlotState, fresh: bool },
}

impl<D: Disk> Replica<D> {
    /// Handles requests of clients to append records. `time_of_day_ms` is a label for the records,
    /// in milliseconds since 1970. Each request is answered by one [`Effect::Submitted`].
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
                let result = Err(SubmitError::NotLeader);
                self.effects.push_back(Effect::Submitted { tag: submit.tag, result });
            }
            return Ok(());
        };
        log.encoder.time_of_day_ms = time_of_day_ms;
        log.encoder.log_time_ms = log.log_clock.read(now);
        let mut incoming = Incoming::default();
        let mut sizes = Vec::with_capacity(submits.len());
        // The next sequence number, if the core accepts all requests of this batch up to here.
        let mut next_seq = log.encoder.next_seq;
        let mut in_batch = BTreeSet::new();
        for submit in submits {
            let tag = submit.tag;
            // If a request is in the batch twice, the first one must be in the log before the
            // second one is looked up.
            if in_batch.contains(&submit.request) {
                self.propose(now, std::mem::take(&mut sizes), std::mem::take(&mut incoming))?;
                in_batch.clear();
            }
            let Phase::Running(log) = &mut self.phase else { unreachable!("still running") };
            if in_batch.is_empty() {
                next_seq = log.encoder.next_seq;
            }
            let digest = digest_of(&submit.records);
            match log.consider(&submit, digest, next_seq) {
                SubmitDecision::Answer(result) => {
                    self.effects.push_back(Effect::Submitted { tag, result });
                }
                SubmitDecision::Attach(pending) => log.waiters.attach(pending),
                SubmitDecision::Propose => {
                    let body = records_bytes(&submit);
                    next_seq += submit.records.len() as u64;
                    in_batch.insert(submit.request.clone());
                    sizes.push((ENTRY_HEADER_BYTES + body) as u64);
                    incoming.proposals.push_back(ProposedSubmit { submit, digest });
                }
                SubmitDecision::Change { node, state, fresh } => {
                    // The core answers in the order of the inputs.
                    self.propose(now, std::mem::take(&mut sizes), std::mem::take(&mut incoming))?;
                    in_batch.clear();
                    // With frozen timers, the lab's script decides which messages arrive.
                    let confirm = !self.config.election_timer_frozen;
                    let input = Input::ChangeMember { node, state, fresh, confirm };
                    let proposals = [ProposedSubmit { submit, digest }].into();
                    let change = Incoming { proposals, ..Incoming::default() };
                    self.step(now, input, change)?;
                }
                SubmitDecision::ProposeBody(body) => {
                    sizes.push((ENTRY_HEADER_BYTES + body.len()) as u64);
                    let submit = Submit { records: vec![body], ..submit };
                    incoming.proposals.push_back(ProposedSubmit { submit, digest });
                }
            }
        }
        self.propose(now, sizes, incoming)
    }

    fn propose(&mut self, now: Time, sizes: Vec<u64>, incoming: Incoming) -> Result<(), Fatal> {
        if sizes.is_empty() {
            return Ok(());
        }
        self.step(now, Input::Propose { sizes }, incoming)
    }
}

impl<D: Disk> Log<D> {
    /// Decides how to handle a submit. Only a leader appends, and only requests that its log does
    /// not hold. `next_seq` is the sequence number that the first record would get.
    fn consider(&self, submit: &Submit, digest: u32, next_seq: u64) -> SubmitDecision {
        match self.raft.role() {
            RoleKind::Leader => {}
            RoleKind::Quarantined => return SubmitDecision::Answer(Err(SubmitError::Quarantined)),
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                return SubmitDecision::Answer(Err(SubmitError::NotLeader));
            }
        }
        // The node that took the request may be behind, and not know of a revocation.
        if self.revocations.names.contains_key(&submit.client) {
            return SubmitDecision::Answer(Err(SubmitError::Revoked));
        }
        if !self.revocations.unread.is_empty() {
            return SubmitDecision::Answer(Err(SubmitError::Repairing));
        }
        if let RequestId::Revoke(name) = &submit.request {
            return SubmitDecision::ProposeBody(name.to_string().into());
        }
        if let RequestId::Trim { before } = submit.request {
            return self.consider_trim(before);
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
        if submit.records.is_empty() && !opens_session {
            return SubmitDecision::Answer(Err(SubmitError::KeyExpired));
        }
        match lookup {
            LookupResult::Forgotten => return SubmitDecision::Answer(Err(SubmitError::KeyExpired)),
            LookupResult::Full => return SubmitDecision::Answer(Err(SubmitError::TooManyRequests)),
            LookupResult::New | LookupResult::Known(_) => {}
        }
        if self.refuses_records() {
            let hands_over = self.successor_with_space().is_some();
            let why = if hands_over { SubmitError::Transferring } else { SubmitError::DiskFull };
            return SubmitDecision::Answer(Err(why));
        }
        if submit.expect_next.is_some_and(|expected| expected != next_seq) {
            return SubmitDecision::Answer(Err(SubmitError::Conflict { next_seq }));
        }
        SubmitDecision::Propose
    }

    /// Decides how to handle a submit whose name is in the log.
    fn consider_again(
        &self,
        submit: &Submit,
        digest: u32,
        record: RequestRecord,
    ) -> SubmitDecision {
        let is_same =
            record.digest == digest && record.record_count as usize == submit.records.len();
        if !is_same && !submit.records.is_empty() {
            return SubmitDecision::Answer(Err(SubmitError::KeyReused));
        }
        let term = self.raft.term_at(Index(record.index)).map_or(0, |term| term.0);
        let pending = PendingSubmit {
            tag: submit.tag,
            term,
            record,
            duplicate: true,
            wait_all: submit.wait_all,
            has_key: matches!(submit.request, RequestId::Key(_)),
        };
        if record.index <= self.raft.commit().0 && !submit.wait_all {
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
        let ProposedSubmit { submit, digest } = proposing;
        if let RequestId::Trim { .. } = submit.request {
            return (self.make_with_body(meta, index, KIND_TRIM, &submit), None);
        }
        if let RequestId::Revoke(_) = submit.request {
            return (self.make_with_body(meta, index, KIND_REVOKE, &submit), None);
        }
        let entry = self.encoder.records(meta, index, &submit);
        let record = RequestRecord::new(digest, &entry.header);
        let pending = PendingSubmit {
            tag: submit.tag,
            term: meta.term.0,
            record,
            duplicate: false,
            wait_all: submit.wait_all,
            has_key: matches!(submit.request, RequestId::Key(_)),
        };
        self.waiters.push(pending);
        (entry, Some(LoggedRequest { client: submit.client, id: submit.request, record }))
    }

    /// Encodes the entry of [`SubmitDecision::ProposeBody`]. Its answer names the first record that
    /// is left in the log.
    fn make_with_body(&mut self, meta: EntryMeta, index: u64, kind: u8, submit: &Submit) -> Entry {
        let entry = self.encoder.without_records(meta, index, kind, &[&submit.records[0]]);
        let first_seq = LogHead::of(&entry).map_or(self.first_seq, |head| head.next_seq);
        let record = RequestRecord { first_seq, ..RequestRecord::new(0, &entry.header) };
        self.waiters.push(PendingSubmit {
            tag: submit.tag,
            term: meta.term.0,
            record,
            duplicate: false,
            wait_all: false,
            has_key: false,
        });
        entry
    }
}
