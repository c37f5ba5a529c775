//! The handling of a submit, from the check whether the log holds it to its answer.

use std::collections::VecDeque;

use bytes::Bytes;
use tercet_raft::{EntryMeta, Index, NodeId, RoleKind, SlotState};
use tercet_wal::{Disk, ENTRY_HEADER_BYTES, Entry};

use super::{Log, PendingSubmit, ProposedSubmit};
use crate::content::{KIND_RECORDS, KIND_REVOKE, KIND_TRIM};
use crate::dedup::{KEPT_MS, LoggedRequest, LookupResult, RequestRecord};
use crate::io::{Effect, Submit, SubmitError, Submitted};
use crate::log_head::LogHead;
use crate::record::{records_bytes, records_head};
use crate::request::RequestId;

/// The minimum size of an allocation for new entries, in bytes.
const ARENA_BYTES: usize = 64 << 10;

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

impl<D: Disk> Log<D> {
    /// Decides how to handle a submit. Only a leader appends, and only requests that its log does
    /// not hold. `next_seq` is the sequence number that the first record would get.
    pub(super) fn consider(&self, submit: &Submit, digest: u32, next_seq: u64) -> SubmitDecision {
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
        let Submit { client, request, .. } = submit;
        let lookup = self.requests.find(client, request, self.log_time_ms, self.request_bytes_max);
        if let LookupResult::Known(record) = lookup {
            return self.consider_again(submit, digest, record);
        }
        if !self.unknown_requests.is_empty() {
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
        if self.disk_full {
            return SubmitDecision::Answer(Err(SubmitError::DiskFull));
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
            return SubmitDecision::Answer(Ok(self.submitted(&pending)));
        }
        SubmitDecision::Attach(pending)
    }

    /// Lets a submit wait for an entry that is already in the log.
    pub(super) fn attach(&mut self, pending: PendingSubmit) {
        let at = self.pending.partition_point(|other| other.record.index <= pending.record.index);
        self.pending.insert(at, pending);
    }

    /// Returns the answer to a submit whose records are committed.
    pub(super) fn submitted(&self, pending: &PendingSubmit) -> Submitted {
        let RequestRecord { index, first_seq, record_count, time_ms, .. } = pending.record;
        Submitted {
            first_seq,
            last_seq: (first_seq + u64::from(record_count)).saturating_sub(1),
            term: pending.term,
            index,
            duplicate: pending.duplicate,
            key_held_ms: pending
                .has_key
                .then(|| (time_ms + KEPT_MS).saturating_sub(self.log_time_ms)),
            durable_on: self.raft.durable_on(Index(index)),
        }
    }

    /// Encodes the entry of an accepted submit. The same bytes go to all disks and connections.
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
        let record_count = u32::try_from(submit.records.len()).expect("far below 4 billion");
        let header = self.header(meta, index, KIND_RECORDS, record_count);
        let bytes = ENTRY_HEADER_BYTES + records_bytes(&submit);
        if self.arena.capacity() < bytes {
            self.arena.reserve(bytes.max(ARENA_BYTES));
        }
        let Submit { client, request, records, .. } = &submit;
        records_head(self.time_of_day_ms, client, request, records, &mut self.head);
        let values = submit.records.iter().map(|value| &value[..]);
        let body = std::iter::once(&self.head[..]).chain(values);
        let entry = Entry::new_in(&mut self.arena, &header, body);
        let record = RequestRecord::new(digest, &header);
        let pending = PendingSubmit {
            tag: submit.tag,
            term: meta.term.0,
            record,
            duplicate: false,
            wait_all: submit.wait_all,
            has_key: matches!(submit.request, RequestId::Key(_)),
        };
        self.pending.push_back(pending);
        (entry, Some(LoggedRequest { client: submit.client, id: submit.request, record }))
    }

    /// Encodes the entry of [`SubmitDecision::ProposeBody`]. Its answer names the first record that
    /// is left in the log.
    fn make_with_body(&mut self, meta: EntryMeta, index: u64, kind: u8, submit: &Submit) -> Entry {
        let header = self.header(meta, index, kind, 0);
        let entry = Entry::new(&header, &[&submit.records[0]]);
        let first_seq = LogHead::of(&entry).map_or(self.first_seq, |head| head.next_seq);
        let record = RequestRecord { first_seq, ..RequestRecord::new(0, &header) };
        self.pending.push_back(PendingSubmit {
            tag: submit.tag,
            term: meta.term.0,
            record,
            duplicate: false,
            wait_all: false,
            has_key: false,
        });
        entry
    }

    /// Answers the submits whose records are durable on a majority. This node need not be part of
    /// the majority, because committed entries are kept in any case.
    pub(super) fn answer_committed(&mut self, effects: &mut VecDeque<Effect>) {
        let commit = self.raft.commit().0;
        while let Some(pending) =
            self.pending.pop_front_if(|pending| pending.record.index <= commit)
        {
            let index = pending.record.index;
            // A repeated request may be older than the log.
            let holds = self.raft.term_at(Index(index)).map_or(0, |term| term.0) == pending.term;
            assert!(holds, "entry {index} of a leader is the one that was submitted");
            if pending.wait_all {
                self.waiting_all.entry(index).or_default().push(pending);
            } else {
                let result = Ok(self.submitted(&pending));
                effects.push_back(Effect::Submitted { tag: pending.tag, result });
            }
        }
    }

    /// Answers the submits whose records are durable on all members, if they wait for that.
    pub(super) fn answer_waiting_all(&mut self, effects: &mut VecDeque<Effect>) {
        while let Some(entry) = self.waiting_all.first_entry() {
            let index = *entry.key();
            let on_all = self.raft.durable_on(Index(index)).len() == self.raft.member_count();
            if !on_all || self.raft.role() != RoleKind::Leader {
                return;
            }
            for pending in entry.remove() {
                let result = Ok(self.submitted(&pending));
                effects.push_back(Effect::Submitted { tag: pending.tag, result });
            }
        }
    }

    /// Answers all waiting submits if this node has stopped leading. It cannot know what becomes of
    /// their records.
    pub(super) fn lose_leadership(&mut self, effects: &mut VecDeque<Effect>) {
        if self.raft.role() == RoleKind::Leader
            || (self.pending.is_empty() && self.waiting_all.is_empty())
        {
            return;
        }
        let waiting = std::mem::take(&mut self.pending).into_iter();
        let waiting_all = std::mem::take(&mut self.waiting_all).into_values();
        for pending in waiting.chain(waiting_all.flatten()) {
            let result = Err(SubmitError::LeadershipLost);
            effects.push_back(Effect::Submitted { tag: pending.tag, result });
        }
    }
}
