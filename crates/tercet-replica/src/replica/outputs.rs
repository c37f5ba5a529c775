//! Carrying out the outputs of the core.
//!
//! The core (Raft) knows of an entry only its term and its kind. This file joins its outputs with
//! the bytes: those that came in a message or a proposal (`Incoming`), and those in the log.
//!
//! A write is only *staged* here: it waits in memory for the next flush. A commit is *applied*:
//! readers see its records. A *barrier* is the core's proof that this node's commit index is
//! current, which a linearizable read waits for.

use tercet_raft::{Index, Input, Invariant, NodeId, Output, ProposalRefusal, Write, require};
use tercet_wal::{Disk, StoredHardState, WalBatch};

use super::refusals::FIRST_BARRIER;
use super::{Incoming, Log, NodeParts};
use crate::error::Fatal;
use crate::identity::IdentityState;
use crate::io::{Effect, MemberError, SubmitError};

impl<D: Disk> Log<D> {
    /// Steps the core and carries out its outputs.
    pub(super) fn step(&mut self, host: &mut NodeParts<'_, D>, input: Input) -> Result<(), Fatal> {
        self.step_with(host, input, Incoming::default())
    }

    /// Does the same for an input that comes with entries or proposals.
    pub(super) fn step_with(
        &mut self,
        host: &mut NodeParts<'_, D>,
        input: Input,
        incoming: Incoming,
    ) -> Result<(), Fatal> {
        self.raft.step(host.now, input);
        self.carry_out(host, incoming)
    }

    /// Carries out the outputs of the core.
    pub(super) fn carry_out(
        &mut self,
        host: &mut NodeParts<'_, D>,
        mut incoming: Incoming,
    ) -> Result<(), Fatal> {
        let now = host.now;
        while let Some(output) = self.raft.poll_output() {
            match output {
                Output::Write(write) => {
                    self.stage(host, &write, &mut incoming)?;
                }
                Output::Send(mut envelope) => {
                    let to = envelope.to;
                    // The message that says where a trimmed log begins needs the entry of that
                    // trim.
                    if let Some(entries) = self.entries_with(&mut envelope.message) {
                        let message = self.raft_message(envelope, entries);
                        host.effects.push_back(Effect::Send { to, message });
                    }
                }
                Output::SendEntries { envelope, last, bytes_max } => {
                    self.send(host, envelope, last, bytes_max)?;
                }
                Output::SendFetched { envelope, pos } => {
                    self.send_fetched(now, envelope, pos, host.effects)?;
                }
                Output::Repair { pos } => {
                    let found = incoming.entries.iter().find(|entry| {
                        (entry.header.term, entry.header.index) == (pos.term.0, pos.index.0)
                    });
                    self.repairs.add_copies(found.cloned());
                }
                Output::Commit { last } => {
                    self.apply(host, last.0)?;
                }
                Output::Accepted { pos } => {
                    let proposing = incoming.proposals.pop_front();
                    let proposing = proposing.expect("proposals are answered in order");
                    incoming.accepted.push_back((pos.index.0, proposing));
                }
                Output::Refused { reason } => {
                    let proposing = incoming.proposals.pop_front();
                    let proposing = proposing.expect("proposals are answered in order");
                    let why = match reason {
                        ProposalRefusal::NotLeader { .. } => SubmitError::NotLeader,
                        ProposalRefusal::Transferring => SubmitError::Transferring,
                        ProposalRefusal::Overloaded => SubmitError::Overloaded,
                        ProposalRefusal::ChangePending => {
                            SubmitError::Member(MemberError::ChangePending)
                        }
                        ProposalRefusal::Unconfirmed => {
                            SubmitError::Member(MemberError::Unconfirmed)
                        }
                        ProposalRefusal::NoQuorumAfter { missing } => {
                            SubmitError::Member(MemberError::NoQuorumAfter { missing })
                        }
                    };
                    self.refuse(host, proposing, why);
                }
                // These barriers are the replica's own. A refusal that depends on the log waits for
                // one.
                Output::BarrierReady { id, .. } if id.0 >= FIRST_BARRIER => {
                    let is_confirmed = true;
                    self.refusals.end_barrier(id, is_confirmed);
                }
                Output::BarrierFailed { id } if id.0 >= FIRST_BARRIER => {
                    let is_confirmed = false;
                    self.refusals.end_barrier(id, is_confirmed);
                }
                Output::BarrierReady { id, index } => {
                    if index.0 <= self.applied {
                        let done = Effect::BarrierDone { tag: id.0, confirmed: true };
                        host.effects.push_back(done);
                    } else {
                        self.waiters.push_barrier(index.0, id.0);
                    }
                }
                Output::BarrierFailed { id } => {
                    host.effects.push_back(Effect::BarrierDone { tag: id.0, confirmed: false });
                }
                Output::TransferEnded { result } => {
                    host.effects.push_back(Effect::TransferEnded { result });
                }
                Output::Forgotten { acknowledged, has } => {
                    return Err(Fatal::StateLost(format!(
                        "it had acknowledged entry {acknowledged}, and its log ends at {has}: was an \
                         older copy of the directory restored?"
                    )));
                }
                Output::Admit { .. } => {
                    host.identity.state = IdentityState::Voter;
                    *host.identity_count += 1;
                    host.identity
                        .store(host.disk, *host.identity_count)
                        .map_err(|error| Fatal::Disk(error.to_string()))?;
                    let text = "readmitted: this disk fills the node's slot now";
                    host.effects.push_back(Effect::info(text));
                    self.raft.step(now, Input::Admitted);
                }
                Output::Event(event) => host.effects.push_back(Effect::Event(event)),
            }
        }
        assert!(incoming.accepted.is_empty(), "every accepted proposal was written");
        self.waiters.answer_submits(&self.raft, self.encoder.log_time_ms, host.effects);
        self.refusals.answer(now, &self.raft, host.effects);
        Ok(())
    }

    /// Stages a write of the core, with the bytes of its entries.
    fn stage(
        &mut self,
        host: &mut NodeParts<'_, D>,
        write: &Write,
        incoming: &mut Incoming,
    ) -> Result<(), Fatal> {
        self.encoder.log_time_ms = self.log_clock.read(host.now);
        // The leader has trimmed what this log lacks, so the log begins anew after that trim.
        let new_head = write.new_base.map(|to| {
            let entry = incoming.entries.first().expect("a head comes with its entry");
            self.begin_after(host, to, entry)
        });
        if let Some(from) = write.truncate_from {
            self.truncate(host, from.0)?;
        }
        let mut entries = Vec::with_capacity(write.entries.len());
        for (meta, index) in write.entries.iter().zip(write.first.0..) {
            // The bytes came from the leader, or are made from a proposal, or the core has made the
            // entry by itself.
            let received = incoming.entries.first().and_then(|first| {
                incoming.entries.get(usize::try_from(index.checked_sub(first.header.index)?).ok()?)
            });
            let mut accepted = incoming
                .accepted
                .pop_front_if(|(at, _)| *at == index)
                .map(|(_, proposed)| proposed);
            let caller = accepted.as_mut().and_then(|proposed| proposed.caller.take());
            let entry = match (received, accepted) {
                (Some(entry), _) => entry.clone(),
                (None, Some(proposed)) => self.encode(*meta, index, proposed.content),
                (None, None) => self.encoder.own(*meta, index),
            };
            assert_eq!(
                (entry.header.index, entry.header.term),
                (index, meta.term.0),
                "the core and the bytes speak of the same entry"
            );
            self.encoder.next_seq = entry.header.next_seq();
            match received {
                Some(_) => self.log_clock.follow(&entry.header, host.now),
                None => self.log_clock.note_own(&entry.header),
            }
            self.streams.note_appended(&entry);
            let request = self.derived.note(&entry);
            if let Some(caller) = caller {
                self.await_commit(caller, &entry, request);
            }
            entries.push(entry);
        }
        let hard_state = write.hard_state.map(|state| StoredHardState {
            term: state.term.0,
            vote: state.vote.map(NodeId::slot),
        });
        self.wal.stage(WalBatch {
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
    fn truncate(&mut self, host: &mut NodeParts<'_, D>, from: u64) -> Result<(), Fatal> {
        require(from > self.applied, Invariant::StateMachineSafety, || {
            format!("entry {from} is to be truncated, and {} is applied", self.applied)
        });
        self.derived.truncate(from);
        self.streams.truncate(from);
        self.repairs.truncate(from);
        self.values.note_truncated(from);
        // A leader never truncates its own log, but a node that has just stopped leading may.
        self.waiters.truncate(from, host.effects);
        self.encoder.next_seq = self.next_seq_after(from - 1)?;
        Ok(())
    }

    /// Makes the records up to `last` visible to readers. They are committed, and durable on this
    /// node.
    fn apply(&mut self, host: &mut NodeParts<'_, D>, last: u64) -> Result<(), Fatal> {
        if last <= self.applied {
            return Ok(());
        }
        for kind in self.raft.changes(Index(self.applied), Index(last)) {
            host.effects.extend(self.describe(kind).map(Effect::info));
        }
        let next_seq = self.next_seq_after(last)?;
        self.applied = last;
        self.streams.apply(&self.wal, last, next_seq)?;
        self.waiters.answer_barriers(last, host.effects);
        Ok(())
    }
}
