//! Carrying out the outputs of the core: staging writes and applying entries.

use std::collections::VecDeque;

use tercet_raft::{
    EntryKind, Index, Input, Invariant, NodeId, Output, Refusal, Time, Write, require,
};
use tercet_wal::{Batch, Disk, Entry, HardState};

use super::refusals::FIRST_BARRIER;
use super::{Incoming, Log, Phase, Replica};
use crate::content::KIND_TRIM;
use crate::dedup::LoggedRequest;
use crate::error::Fatal;
use crate::identity::IdentityState;
use crate::io::{Effect, MemberError, SubmitError};

impl<D: Disk> Replica<D> {
    /// Steps the core and carries out its outputs.
    pub(super) fn step(
        &mut self,
        now: Time,
        input: Input,
        incoming: Incoming,
    ) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            unreachable!("the core is stepped only when the cluster is formed");
        };
        log.raft.step(now, input);
        self.carry_out(now, incoming)
    }

    /// Carries out the outputs of the core.
    pub(super) fn carry_out(&mut self, now: Time, mut incoming: Incoming) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            unreachable!("the core is stepped only when the cluster is formed");
        };
        while let Some(output) = log.raft.poll_output() {
            match output {
                Output::Write(write) => {
                    log.stage(now, &write, &mut incoming, &mut self.effects)?;
                }
                Output::Send(mut envelope) => {
                    let to = envelope.to;

                    if let Some(entries) = log.entries_with(&mut envelope.message) {
                        let message = log.raft_message(envelope, entries);
                        self.effects.push_back(Effect::Send { to, message });
                    }
                }
                Output::SendEntries { envelope, last, bytes_max } => {
                    let connected = self.connected.contains(envelope.to);
                    let effects = &mut self.effects;
                    log.send(now, envelope, last, bytes_max, connected, effects)?;
                }
                Output::SendFetched { envelope, pos } => {
                    log.send_fetched(now, envelope, pos, &mut self.effects)?;
                }
                Output::Repair { pos } => {
                    let found = incoming.entries.iter().find(|entry| {
                        (entry.header.term, entry.header.index) == (pos.term.0, pos.index.0)
                    });
                    log.repairs.add_copies(found.cloned());
                }
                Output::Commit { last } => {
                    log.apply(last.0, &mut self.effects)?;
                }
                Output::Accepted { pos } => {
                    let proposing = incoming.proposals.pop_front();
                    let proposing = proposing.expect("proposals are answered in order");
                    incoming.accepted.push_back((pos.index.0, proposing));
                }
                Output::Refused { reason } => {
                    let proposing = incoming.proposals.pop_front();
                    let proposing = proposing.expect("proposals are answered in order");
                    if let Some(savepoint) =
                        proposing.prepared.and_then(|prepared| prepared.savepoint)
                    {
                        log.roll_back_tip(savepoint);
                    }
                    let result = Err(match reason {
                        Refusal::NotLeader { .. } => SubmitError::NotLeader,
                        Refusal::Transferring => SubmitError::Transferring,
                        Refusal::Overloaded => SubmitError::Overloaded,
                        Refusal::ChangePending => SubmitError::Member(MemberError::ChangePending),
                        Refusal::Unconfirmed => SubmitError::Member(MemberError::Unconfirmed),
                        Refusal::NoQuorumAfter { missing } => {
                            SubmitError::Member(MemberError::NoQuorumAfter { missing })
                        }
                    });
                    self.effects.push_back(proposing.submit.answer(result));
                }
                Output::BarrierReady { id, .. } if id.0 >= FIRST_BARRIER => {
                    log.refusals.end_barrier(id, true);
                }
                Output::BarrierFailed { id } if id.0 >= FIRST_BARRIER => {
                    log.refusals.end_barrier(id, false);
                }
                Output::BarrierReady { id, index } => {
                    if index.0 <= log.applied {
                        let done = Effect::BarrierDone { tag: id.0, confirmed: true };
                        self.effects.push_back(done);
                    } else {
                        log.waiters.push_barrier(index.0, id.0);
                    }
                }
                Output::BarrierFailed { id } => {
                    self.effects.push_back(Effect::BarrierDone { tag: id.0, confirmed: false });
                }
                Output::TransferEnded { result } => {
                    self.effects.push_back(Effect::TransferEnded { result });
                }
                Output::Forgotten { acknowledged, has } => {
                    return Err(Fatal::StateLost(format!(
                        "it had acknowledged entry {acknowledged}, and its log ends at {has}: was an \
                         older copy of the directory restored?"
                    )));
                }
                Output::Admit { .. } => {
                    self.identity.state = IdentityState::Voter;
                    self.identity_count += 1;
                    self.identity
                        .store(&mut self.disk, self.identity_count)
                        .map_err(|error| Fatal::Disk(error.to_string()))?;
                    let text = "readmitted: this disk fills the node's slot now";
                    self.effects.push_back(Effect::info(text));
                    log.raft.step(now, Input::Admitted);
                }
                Output::Event(event) => self.effects.push_back(Effect::Event(event)),
            }
        }
        assert!(incoming.accepted.is_empty(), "every accepted proposal was written");
        log.waiters.answer_submits(&log.raft, log.encoder.log_time_ms, &mut self.effects);
        log.refusals.answer(now, &log.raft, &mut self.effects);
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Records that an entry is the new end of the log.
    pub(super) fn note_appended(&mut self, entry: &Entry, now: Time) {
        self.encoder.next_seq = entry.header.next_seq();
        self.requests.note_appended(entry);
        self.log_clock.note(entry.header.time_ms, now);
    }

    /// Stages a write of the core, with the bytes of its entries.
    pub(super) fn stage(
        &mut self,
        now: Time,
        write: &Write,
        incoming: &mut Incoming,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        self.encoder.log_time_ms = self.log_clock.read(now);
        let new_head = write.new_base.map(|to| {
            let entry = incoming.entries.first().expect("a head comes with its entry");
            self.begin_after(now, to, entry, effects)
        });
        if let Some(from) = write.truncate_from {
            self.truncate(from.0, effects)?;
        }
        let mut entries = Vec::with_capacity(write.entries.len());
        let mut requests = Vec::with_capacity(write.entries.len());
        for (meta, index) in write.entries.iter().zip(write.first.0..) {
            let received =
                incoming.entries.first().map(|first| first.header.index).and_then(|first| {
                    let at = usize::try_from(index.checked_sub(first)?).ok()?;
                    incoming.entries.get(at).cloned()
                });
            let is_accepted = incoming.accepted.front().is_some_and(|(at, _)| *at == index);
            let entry = match received {
                Some(entry) => {
                    requests.extend(LoggedRequest::of(&entry));
                    entry
                }
                None if is_accepted && matches!(meta.kind, EntryKind::Member { .. }) => {
                    let (_, proposing) = incoming.accepted.pop_front().expect("looked at above");
                    self.make_member(*meta, index, &proposing)
                }
                None if is_accepted => {
                    let (_, proposing) = incoming.accepted.pop_front().expect("looked at above");
                    let (entry, request) = self.make_records(*meta, index, proposing);
                    requests.extend(request);
                    entry
                }
                None => self.encoder.own(*meta, index),
            };
            assert_eq!(
                (entry.header.index, entry.header.term),
                (index, meta.term.0),
                "the core and the bytes speak of the same entry"
            );
            self.note_appended(&entry, now);
            self.addresses.note(&entry);
            self.revocations.note(&entry);
            self.note_streams_entry(&entry);
            self.advance_tip(&entry);
            if entry.header.kind == KIND_TRIM {
                self.trims.insert(index);
            }
            entries.push(entry);
        }
        for request in requests {
            self.requests.insert(request);
        }
        let hard_state = write
            .hard_state
            .map(|state| HardState { term: state.term.0, vote: state.vote.map(NodeId::slot) });
        self.wal.stage(Batch {
            hard_state,
            new_head,
            truncate_from: write.truncate_from.map(|from| from.0),
            entries,
        });
        self.staged = Some(write.id);
        Ok(())
    }

    /// Prepares the truncation of the log from `from` on: forgets the requests and submits of these
    /// entries.
    pub(super) fn truncate(
        &mut self,
        from: u64,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        require(from > self.applied, Invariant::StateMachineSafety, || {
            format!("entry {from} is to be truncated, and {} is applied", self.applied)
        });
        self.requests.truncate(from);
        self.revocations.truncate(from);
        self.repairs.truncate(from);
        self.truncate_streams(from);
        self.values.note_truncated(from);
        self.trims.split_off(&from);
        self.addresses.truncate(from);
        // A leader never truncates its own log, but a node that has just stopped leading may.
        self.waiters.truncate(from, effects);
        self.encoder.next_seq = self.next_seq_after(from - 1)?;
        Ok(())
    }

    /// Makes the records up to `last` visible to readers. They are committed, and durable on this
    /// node.
    pub(super) fn apply(&mut self, last: u64, effects: &mut VecDeque<Effect>) -> Result<(), Fatal> {
        if last <= self.applied {
            return Ok(());
        }
        for kind in self.raft.changes(Index(self.applied), Index(last)) {
            effects.extend(self.describe(kind).map(Effect::info));
        }
        self.applied_next_seq = self.next_seq_after(last)?;
        self.applied = last;
        self.apply_to_catalog()?;
        self.waiters.answer_barriers(last, effects);
        Ok(())
    }
}
