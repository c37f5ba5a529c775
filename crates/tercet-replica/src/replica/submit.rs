//! A request's way from the driver to its entry.
//!
//! ```text
//!  may this node, and this client?  ─no─►  an answer at once
//!  is the name in the log?          ─yes►  the answer of the earlier attempt, when that is committed
//!  the streams decide               ─no─►  a refusal, when it is proved (`refusals.rs`)
//!  Raft takes the proposal          ────►  an entry; its answer waits for the commit (`waiters.rs`)
//! ```
//! The requests of one call go to Raft in one step, so that they share a write and a message.
//!
//! A request's *label* is its name, or else what it asks for, as the entry stores it. The log
//! recognises a repetition by it.

use std::collections::BTreeSet;

use tercet_raft::{EntryKind, EntryMeta, Index, Input, NodeId, RoleKind, SlotState, Time};
use tercet_streams::format::{KIND_CATALOG, plain};
use tercet_streams::{
    Action, ClientName, NewEntry, NoEntry, Operation, Origin, Proposal, StreamError, StreamRefusal,
    StreamWrite,
};
use tercet_wal::{Disk, Entry, KIND_RECORDS};

use super::refusals::{AnswerWithoutEntry, is_read};
use super::waiters::{HOLD_MAX, PendingSubmit, Requester};
use super::{Incoming, Log, NodeParts, Replica};
use crate::content::KIND_REVOKE;
use crate::dedup::{LookupResult, RequestRecord};
use crate::error::Fatal;
use crate::io::{Effect, SubmitError};
use crate::log_head::LogHead;
use crate::{Command, MemberRequest, Request, RequestId};

const CATALOG_BEGINS: &str = "the log now has a catalog of streams and positions: retention.size counts \
                              the records of default from here on, and no longer the files of the log";

/// What a leader does with a request that it does not refuse.
pub(super) enum Decision {
    /// The entry with this record answers it.
    Known(RequestRecord),
    /// Propose this entry. After one that begins the catalog, decide again.
    Propose(NewEntry),
    /// Ask the core to change a member.
    Change { node: NodeId, state: SlotState, fresh: bool },
}

/// Something that was proposed to the core, and is not in the log yet.
#[derive(Debug)]
pub(super) struct Proposed {
    pub(super) content: ProposedContent,
    /// It is `None` if the leader has proposed this by itself.
    pub(super) caller: Option<Requester>,
}

#[derive(Debug)]
pub(super) enum ProposedContent {
    Entry(NewEntry),
    Member(MemberRequest),
}

/// The requests that go to the core in one step.
#[derive(Default)]
struct ProposalBatch {
    /// The proposals, with those who wait for them.
    incoming: Incoming,
    /// The size of each proposal in bytes, which is all that the core gets.
    sizes: Vec<u64>,
    /// The labels of these requests. The table of requests does not have them yet.
    labels: BTreeSet<RequestId>,
    /// Whether one of them deletes a stream.
    has_deletion: bool,
    /// The answers that depend on the log and on these proposals, with the tags of their requests.
    reads: Vec<(u64, AnswerWithoutEntry)>,
}

impl ProposalBatch {
    fn push(&mut self, entry: NewEntry, caller: Option<Requester>) {
        self.sizes.push(entry.bytes() as u64);
        self.incoming
            .proposals
            .push_back(Proposed { content: ProposedContent::Entry(entry), caller });
    }
}

impl<D: Disk> Replica<D> {
    /// Handles requests of clients, each with a tag of the driver's choice. One
    /// [`Effect::Submitted`] with that tag answers it. `time_of_day_ms` is a label for the records,
    /// in milliseconds since 1970.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn request(
        &mut self,
        now: Time,
        time_of_day_ms: u64,
        requests: Vec<(u64, Request)>,
    ) -> Result<(), Fatal> {
        let Some((log, mut host)) = self.running(now) else {
            let refuse = |(tag, _)| Effect::Submitted { tag, result: Err(SubmitError::NotLeader) };
            self.effects.extend(requests.into_iter().map(refuse));
            return Ok(());
        };
        log.encoder.time_of_day_ms = time_of_day_ms;
        log.encoder.log_time_ms = log.log_clock.read(now);
        let mut batch = ProposalBatch::default();
        for (tag, request) in requests {
            log.handle(&mut host, Requester::of(tag, &request), &request, &mut batch)?;
        }
        log.propose(&mut host, &mut batch)
    }
}

/// Returns whether a refusal lets later requests of the connection pass.
fn concerns_one_partition(request: &Request, why: &SubmitError) -> bool {
    matches!(request.operations(), [Operation { action: Action::Produce { .. }, .. }])
        && matches!(why, SubmitError::Stream(error) if error.why.concerns_one_partition())
}

impl<D: Disk> Log<D> {
    /// Decides on one request. It joins the batch, waits for an earlier entry, or gets its answer.
    fn handle(
        &mut self,
        host: &mut NodeParts<'_, D>,
        caller: Requester,
        request: &Request,
        batch: &mut ProposalBatch,
    ) -> Result<(), Fatal> {
        let label = request.label();
        let mut encoded = std::mem::take(&mut self.encoder.label);
        encoded.clear();
        label.encode(&mut encoded);
        let origin = Origin { client: &request.client, label: &encoded };
        // A repetition, a trim and the beginning of the catalog look into the log, so the batch
        // must be appended first. So must a deletion, before a stream with its name is created
        // again: a new stream states the last entry that is older than it.
        let deletes = request.operations().iter().any(|step| step.action == Action::Delete);
        let may_create_again = batch.has_deletion || deletes && request.operations().len() > 1;
        if batch.labels.contains(&label)
            || may_create_again
            || request.operations().iter().any(|step| matches!(step.action, Action::Trim(_)))
            || request.write().is_some_and(|write| self.streams.begins_catalog(&write))
        {
            self.propose(host, batch)?;
        }
        let mut decision = self
            .admit(host.now, request)
            .and_then(|()| self.consider(request, &label, origin, batch));
        // The first request for streams needs an entry that begins the catalog. After that entry,
        // the request is decided again.
        if let Ok(Decision::Propose(entry @ NewEntry { kind: KIND_CATALOG, .. })) = decision {
            decision = match self.propose_own(host, entry)? {
                true => {
                    host.effects.push_back(Effect::info(CATALOG_BEGINS));
                    self.consider(request, &label, origin, batch)
                }
                false => Err(SubmitError::CatchingUp),
            };
        }
        // A change of the members and a refusal wait for a round of heartbeats. With frozen timers
        // they do not, because the lab's script decides which messages arrive.
        let confirm = !host.config.election_timer_frozen;
        let answer = match decision {
            Err(why) => Some(Err(why)),
            Ok(Decision::Known(record)) => self.await_known(caller, record).map(Ok),
            Ok(Decision::Propose(entry)) => {
                self.streams.note_proposed(entry.bytes() as u64);
                // The answer is held back for a while if the writer is to be slowed.
                let hold = request.write().and_then(|write| self.streams.throttle(&write, &entry));
                let hold = hold.map(|hold| (hold, host.now.after(HOLD_MAX)));
                batch.push(entry, Some(Requester { hold, ..caller }));
                batch.has_deletion |= deletes;
                batch
                    .labels
                    .extend(Some(label).filter(|label| !matches!(label, RequestId::Unlisted(_))));
                None
            }
            Ok(Decision::Change { node, state, fresh }) => {
                let Command::Member(change) = &request.command else { unreachable!("{request:?}") };
                // The core answers in the order of the inputs.
                self.propose(host, batch)?;
                let proposals = [Proposed {
                    content: ProposedContent::Member(change.clone()),
                    caller: Some(caller),
                }];
                let incoming = Incoming { proposals: proposals.into(), ..Incoming::default() };
                self.step_with(
                    host,
                    Input::ChangeMember { node, state, fresh, confirm },
                    incoming,
                )?;
                None
            }
        };
        self.encoder.label = encoded;
        if let Some(result) = answer {
            if result.as_ref().is_err_and(|why| !concerns_one_partition(request, why)) {
                self.orders.refuse(request.order, host.now);
            }
            match confirm && is_read(request, &result) {
                true => batch.reads.push((caller.tag, result)),
                false => host.effects.push_back(Effect::Submitted { tag: caller.tag, result }),
            }
        }
        Ok(())
    }

    /// Checks that this node may append, and that the client may ask now.
    fn admit(&mut self, now: Time, request: &Request) -> Result<(), SubmitError> {
        let revocations = &self.derived.revocations;
        Err(match self.raft.role() {
            RoleKind::Quarantined => SubmitError::Quarantined,
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                SubmitError::NotLeader
            }
            _ if !self.orders.admit(request.order, self.raft.term().0, now) => SubmitError::Fenced,
            // The node that took the request may be behind, and not know of a revocation.
            _ if revocations.names.contains_key(&request.client) => SubmitError::Revoked,
            _ if !revocations.unread.is_empty() => SubmitError::Repairing,
            RoleKind::Leader => return Ok(()),
        })
    }

    /// Decides on a request. A leader appends only those that its log does not hold.
    fn consider(
        &mut self,
        request: &Request,
        label: &RequestId,
        origin: Origin<'_>,
        batch: &ProposalBatch,
    ) -> Result<Decision, SubmitError> {
        let write = request.write();
        match (&request.command, &write) {
            (Command::Member(change), _) => {
                return self.consider_member(change).map_err(SubmitError::Member);
            }
            (Command::Revoke(name), _) => {
                return Ok(Decision::Propose(NewEntry::new(KIND_REVOKE, name.to_string().into())));
            }
            // It needs neither the table of requests nor space, so it works when they fail.
            (_, Some(write)) if write.plain_trim().is_some() => return self.decide(origin, write),
            _ => {}
        }
        let requests = &self.derived.requests;
        let lookup = requests.find(&request.client, label, self.encoder.log_time_ms);
        let known =
            if let LookupResult::Known(record) = &lookup { Some(record.clone()) } else { None };
        if let Some(record) = known.or_else(|| requests.find_by_other_spelling(request)) {
            return self.consider_retry(request, record);
        }
        let is_complete = requests.is_complete();
        let is_alone = batch.sizes.is_empty() && self.raft.commit() == self.raft.last().index;
        Err(match (lookup, &request.command) {
            _ if !is_complete => SubmitError::Repairing,
            (LookupResult::Forgotten, _) | (_, Command::Recall) => SubmitError::KeyExpired,
            (LookupResult::Full, _) => SubmitError::TooManyRequests,
            _ if self.refuses_records() && !self.may_use_reserve(request) => {
                match self.successor_with_space() {
                    Some(_) => SubmitError::Transferring,
                    None => SubmitError::DiskFull,
                }
            }
            // The entries in flight are going to fill the disks. So records go on only one request
            // at a time, until the disks say that they are full.
            _ if self.streams.is_filling() && !is_alone && request.record_count() > 0 => {
                SubmitError::Overloaded
            }
            (_, Command::OpenSession { .. }) => {
                return Ok(Decision::Propose(self.session_entry(origin.client, origin.label)));
            }
            _ => return self.decide(origin, &write.expect("the other commands are answered")),
        })
    }

    /// Gives a request the answer of the entry that has its name, if that answer is true of it.
    fn consider_retry(
        &mut self,
        request: &Request,
        record: RequestRecord,
    ) -> Result<Decision, SubmitError> {
        if !record.is_of(request) {
            return Err(SubmitError::KeyReused);
        }
        let lead = self.lead().expect("only a leader decides");
        match self.streams.check_remembered(&self.wal, &lead, request.operations(), record.index) {
            Ok(()) => Ok(Decision::Known(record)),
            Err(NoEntry::NotReady) => Err(SubmitError::CatchingUp),
            Err(NoEntry::Stream(error)) => Err(SubmitError::Deleted(error)),
        }
    }

    /// Lets the streams decide on a new request.
    fn decide(
        &mut self,
        origin: Origin<'_>,
        write: &StreamWrite<'_>,
    ) -> Result<Decision, SubmitError> {
        // A trim without a catalog would remove records that the catalog names.
        if self.streams.begins_catalog(write) && !self.derived.trims.is_empty() {
            return Err(SubmitError::CatchingUp);
        }
        let request_bytes = self.derived.requests.table().bytes();
        let reserve = self.streams.new_reserve_bytes(&self.wal, request_bytes, write);
        if let Some(bytes) = reserve.filter(|bytes| self.wal.spare_bytes() < *bytes) {
            return Err(SubmitError::NoReserve { bytes });
        }
        if let Some(stream) = self.streams.outrun_by(&self.wal, origin.client, write) {
            return Err(SubmitError::Outrun(stream));
        }
        let lead = self.lead().expect("only a leader decides");
        match self.streams.decide(&self.wal, &lead, origin, write) {
            Ok(Proposal::Entry(entry)) => {
                if self.streams.exceeds_reserves(&self.wal, entry.bytes())
                    && let Some(append) =
                        write.operations().iter().find(|step| step.record_count() > 0)
                {
                    self.streams.take_back(&self.wal, &entry);
                    return Err(SubmitError::Outrun(append.stream.clone()));
                }
                Ok(Decision::Propose(entry))
            }
            Ok(Proposal::Trim { last, .. }) if last < self.wal.first_index() => {
                let first_seq = self.streams.first_in_log();
                Ok(Decision::Known(RequestRecord {
                    index: last,
                    first_seq,
                    ..RequestRecord::default()
                }))
            }
            Ok(Proposal::Trim { last, .. }) => {
                self.trim_job(last)?.into_entry().map(Decision::Propose)
            }
            Err(NoEntry::NotReady) => Err(SubmitError::CatchingUp),
            // The gRPC service `Log` knows no streams, and has one answer for both refusals.
            Err(NoEntry::Stream(StreamError {
                why: StreamRefusal::Conflict { next_seq } | StreamRefusal::Future { next_seq },
                ..
            })) if write.is_plain() => Err(SubmitError::Conflict { next_seq }),
            Err(NoEntry::Stream(error)) => Err(SubmitError::Stream(error)),
        }
    }

    /// Returns an entry without records that opens a session.
    fn session_entry(&self, client: &ClientName, label: &[u8]) -> NewEntry {
        let body = plain::prefix(self.encoder.time_of_day_ms, client, label, std::iter::empty());
        NewEntry::new(KIND_RECORDS, body)
    }

    /// Returns the answer of an entry that is in the log, or lets the caller wait for it.
    fn await_known(
        &mut self,
        caller: Requester,
        record: RequestRecord,
    ) -> Option<crate::Submitted> {
        let term = self.raft.term_at(Index(record.index)).map_or(0, |term| term.0);
        let is_done = record.index <= self.raft.commit().0 && !caller.wait_all;
        let pending = PendingSubmit { caller, term, record, duplicate: true };
        if is_done {
            return Some(pending.submitted(&self.raft, self.encoder.log_time_ms));
        }
        self.waiters.attach(pending);
        None
    }

    /// Hands the batch to the core, and leaves it empty. Its refusals begin to wait for their
    /// proof.
    fn propose(
        &mut self,
        host: &mut NodeParts<'_, D>,
        batch: &mut ProposalBatch,
    ) -> Result<(), Fatal> {
        let ProposalBatch { sizes, incoming, reads, .. } = std::mem::take(batch);
        let end = self.raft.last().index.0 + sizes.len() as u64;
        if !sizes.is_empty() {
            self.step_with(host, Input::Propose { sizes }, incoming)?;
            self.streams.release();
        }
        if reads.is_empty() { Ok(()) } else { self.confirm(host, end, reads) }
    }

    /// Begins the proof of answers that were decided for a log which ends at the index `end`.
    fn confirm(
        &mut self,
        host: &mut NodeParts<'_, D>,
        end: u64,
        reads: Vec<(u64, AnswerWithoutEntry)>,
    ) -> Result<(), Fatal> {
        let last = self.raft.last();
        let term = self.raft.term();
        if last.index.0 < end {
            // The core has refused a proposal on which they may depend.
            let retry = |(tag, _)| Effect::Submitted { tag, result: Err(SubmitError::CatchingUp) };
            host.effects.extend(reads.into_iter().map(retry));
            return Ok(());
        }
        let id = self.refusals.hold(host.now, &self.raft, reads);
        if last.term < term {
            // A barrier needs an entry of this term, and a leader of the paper's Raft has none at
            // first.
            let label = RequestId::OpenSession { nonce: term.0 }.to_bytes();
            self.propose_own(host, self.session_entry(&ClientName::ANONYMOUS, &label))?;
        }
        self.step(host, Input::ReadBarrier { id })
    }

    /// Proposes an entry for which no client waits. Returns whether it was appended.
    pub(super) fn propose_own(
        &mut self,
        host: &mut NodeParts<'_, D>,
        entry: NewEntry,
    ) -> Result<bool, Fatal> {
        self.propose_together(host, vec![entry])
    }

    /// Does the same for several entries, of which all or none are appended.
    pub(super) fn propose_together(
        &mut self,
        host: &mut NodeParts<'_, D>,
        entries: Vec<NewEntry>,
    ) -> Result<bool, Fatal> {
        let mut batch = ProposalBatch::default();
        let before = self.wal.last_index();
        for entry in entries {
            batch.push(entry, None);
        }
        // The first proposal gets the size of all, and the others 0. So the core's limit on
        // uncommitted bytes takes all or none.
        batch.sizes[0] = batch.sizes.iter_mut().map(std::mem::take).sum();
        self.propose(host, &mut batch)?;
        Ok(self.wal.last_index() > before)
    }

    /// Takes back a proposal that the core has refused, and tells its caller.
    pub(super) fn refuse(
        &mut self,
        host: &mut NodeParts<'_, D>,
        proposed: Proposed,
        why: SubmitError,
    ) {
        if let ProposedContent::Entry(entry) = &proposed.content {
            self.streams.take_back(&self.wal, entry);
        }
        if let Some(Requester { tag, order, .. }) = proposed.caller {
            self.orders.refuse(order, host.now);
            host.effects.push_back(Effect::Submitted { tag, result: Err(why) });
        }
    }

    /// Encodes the entry of a proposal that the core has accepted.
    pub(super) fn encode(
        &mut self,
        meta: EntryMeta,
        index: u64,
        content: ProposedContent,
    ) -> Entry {
        assert_eq!(matches!(content, ProposedContent::Entry(_)), meta.kind == EntryKind::Payload);
        match content {
            ProposedContent::Entry(entry) => self.encoder.proposed(meta, index, entry),
            ProposedContent::Member(change) => self.make_member(meta, index, &change),
        }
    }

    /// Lets a caller wait for the commit of its new entry, which has this request, if any.
    pub(super) fn await_commit(
        &mut self,
        caller: Requester,
        entry: &Entry,
        request: Option<RequestRecord>,
    ) {
        let caller = Requester { wait_all: caller.wait_all && request.is_some(), ..caller };
        let record = request.unwrap_or_else(|| {
            // The answer to a trim names the first record that is left in the log.
            let first_seq =
                LogHead::outline(entry).map_or(entry.header.first_seq, |head| head.next_seq);
            RequestRecord { index: entry.header.index, first_seq, ..RequestRecord::default() }
        });
        self.waiters.push(PendingSubmit {
            caller,
            term: entry.header.term,
            record,
            duplicate: false,
        });
    }
}
