//! Carrying out the outputs of the core: writing, sending and applying entries.

use std::collections::VecDeque;

use tercet_raft::observer::{Invariant, require};
use tercet_raft::{
    EntryKind, EntryMeta, Envelope, Index, Input, Message, NodeId, Output, Refusal, RoleKind, Time,
    Write,
};
use tercet_wal::{Batch, Disk, Entry, EntryHeader, HardState, StoredEntries, WalError};

use super::{CompletedRead, Incoming, Log, PendingRead, Phase, Replica};
use crate::content::{KIND_MEMBER, KIND_NOOP, KIND_READMIT, KIND_TRIM, member_body, meta_of};
use crate::dedup::LoggedRequest;
use crate::error::{Fatal, fatal};
use crate::identity::IdentityState;
use crate::io::{Effect, MemberError, PeerMessage, SubmitError};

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
                    let cluster_id = log.cluster_id;
                    if let Some(entries) = log.entries_with(&mut envelope.message) {
                        let message = PeerMessage::Raft { cluster_id, envelope, entries };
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
                    log.repairs.extend(found.cloned());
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
                    let tag = proposing.expect("proposals are answered in order").submit.tag;
                    let result = Err(match reason {
                        Refusal::NotLeader { .. } => SubmitError::NotLeader,
                        Refusal::Transferring => SubmitError::Transferring,
                        Refusal::Overloaded => SubmitError::Overloaded,
                        Refusal::ChangePending => SubmitError::Member(MemberError::ChangePending),
                        Refusal::NoQuorumAfter { missing } => {
                            SubmitError::Member(MemberError::NoQuorumAfter { missing })
                        }
                    });
                    self.effects.push_back(Effect::Submitted { tag, result });
                }
                Output::BarrierReady { id, index } => {
                    if index.0 <= log.applied {
                        let done = Effect::BarrierDone { tag: id.0, confirmed: true };
                        self.effects.push_back(done);
                    } else {
                        log.barriers.entry(index.0).or_default().push(id.0);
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
                Output::Admit { pos } => {
                    let _ = pos;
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
        log.answer_committed(&mut self.effects);
        log.lose_leadership(&mut self.effects);
        log.answer_waiting_all(&mut self.effects);
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Records the sequence number and the log time after an entry that is the new end of the log.
    pub(super) fn note_appended(&mut self, entry: &Entry, now: Time) {
        self.next_seq = entry.header.next_seq();
        self.bytes_since_checkpoint += entry.frame.len() as u64;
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
        self.log_time_ms = self.log_clock.read(now);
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
                None => self.make_own(*meta, index),
            };
            assert_eq!(
                (entry.header.index, entry.header.term),
                (index, meta.term.0),
                "the core and the bytes speak of the same entry"
            );
            self.note_appended(&entry, now);
            self.homes.note(&entry);
            self.revocations.note(&entry);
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
        self.values.note_truncated(from);
        self.unknown_requests.split_off(&from);
        self.trims.split_off(&from);
        self.homes.truncate(from);
        // A leader never truncates its own log, but a node that has just stopped leading may.
        let kept = self.pending.partition_point(|pending| pending.record.index < from);
        for pending in self.pending.split_off(kept) {
            let result = Err(SubmitError::LeadershipLost);
            effects.push_back(Effect::Submitted { tag: pending.tag, result });
        }
        self.next_seq = self.next_seq_after(from - 1)?;
        Ok(())
    }

    pub(super) fn header(
        &self,
        meta: EntryMeta,
        index: u64,
        kind: u8,
        record_count: u32,
    ) -> EntryHeader {
        EntryHeader {
            term: meta.term.0,
            index,
            first_seq: self.next_seq,
            record_count,
            kind,
            flags: 0,
            log_id: 0,
            time_ms: self.log_time_ms,
            body_bytes: 0,
            crc: 0,
        }
    }

    /// Encodes an entry that a leader creates itself.
    pub(super) fn make_own(&self, meta: EntryMeta, index: u64) -> Entry {
        match meta.kind {
            EntryKind::Noop => Entry::new(&self.header(meta, index, KIND_NOOP, 0), &[]),
            EntryKind::Readmit { node, incarnation } => {
                let header = self.header(meta, index, KIND_READMIT, 0);
                Entry::new(&header, &[&[node.slot()], &incarnation.0.to_le_bytes()])
            }
            EntryKind::Member { .. } => {
                let header = self.header(meta, index, KIND_MEMBER, 0);
                Entry::new(&header, &[&member_body(meta.kind, "")])
            }
            EntryKind::Payload => unreachable!("entry {index} has no bytes"),
        }
    }

    /// Sends the entries that the core requested, or as many as fit into `bytes_max`, and informs
    /// the core. Entries that are not in memory are sent after a read from the disk
    /// ([`Self::send_read`]).
    #[allow(clippy::too_many_arguments, reason = "the parts of one output and of the replica")]
    pub(super) fn send(
        &mut self,
        now: Time,
        envelope: Envelope,
        last: Index,
        bytes_max: u64,
        connected: bool,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let to = envelope.to;
        let Message::Append { prev, .. } = &envelope.message else {
            unreachable!("entries travel in an Append");
        };
        let first = prev.index.next();
        if !connected {
            // Nothing was sent. The core retries at the next heartbeat.
            self.raft.step(now, Input::Sent { to, last: prev.index, bytes: 0 });
            return Ok(());
        }
        let found = match self.wal.find(first.0, last.0, bytes_max) {
            Ok(StoredEntries::OnDisk(stretch)) => {
                let number = self.next_unread;
                self.next_unread += 1;
                self.unread.push_back(PendingRead { to, number, stretch });
                self.reading.insert(to, (number, envelope));
                return Ok(());
            }
            Ok(StoredEntries::InMemory(entries)) => Ok(entries),
            Err(error) => Err(error),
        };
        self.send_found(now, envelope, found, effects)
    }

    /// Sends entries after their read from the disk, if they are still needed.
    pub(super) fn send_read(
        &mut self,
        now: Time,
        was_read: CompletedRead,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let CompletedRead { to, number, entries } = was_read;
        // The connection was lost during the read, and the core may have requested other entries
        // since.
        if self.reading.get(&to).is_none_or(|(awaited, _)| *awaited != number) {
            return Ok(());
        }
        let (_, envelope) = self.reading.remove(&to).expect("looked at above");
        // The read began in an earlier leadership, and its entries may have been truncated since.
        if self.raft.role() != RoleKind::Leader || self.raft.term() != envelope.term {
            return Ok(());
        }
        self.send_found(now, envelope, entries, effects)
    }

    /// Sends the entries that were found, and informs the core. Sends nothing if the first one is
    /// corrupt.
    fn send_found(
        &mut self,
        now: Time,
        mut envelope: Envelope,
        found: Result<Vec<Entry>, WalError>,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let to = envelope.to;
        let Message::Append { prev, entries: metas, .. } = &mut envelope.message else {
            unreachable!("entries travel in an Append");
        };
        let entries = match found {
            Err(WalError::Faulty { index, .. }) => {
                self.note_damage(now, index)?;
                Vec::new()
            }
            found => found.map_err(fatal)?,
        };
        let last = Index(prev.index.0 + entries.len() as u64);
        let mut bytes = 0;
        for entry in &entries {
            metas.push(meta_of(entry));
            bytes += entry.frame.len() as u64;
        }
        if !entries.is_empty() {
            let cluster_id = self.cluster_id;
            let message = PeerMessage::Raft { cluster_id, envelope, entries };
            effects.push_back(Effect::Send { to, message });
        }
        self.raft.step(now, Input::Sent { to, last, bytes });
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
        let later = self.barriers.split_off(&(last + 1));
        for tag in std::mem::replace(&mut self.barriers, later).into_values().flatten() {
            effects.push_back(Effect::BarrierDone { tag, confirmed: true });
        }
        Ok(())
    }
}
