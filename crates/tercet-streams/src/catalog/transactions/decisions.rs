//! A leader's decisions on transactions.
//!
//! A producer names itself by a *transactional id*. Each start of it is an *instance*: a producer
//! id with an epoch. The latest one *holds* the transactional id, and the earlier ones are
//! *fenced*: their requests are refused. Versions 1 and 2 are those of Kafka's protocol for
//! transactions. `Draft` is the entry that a leader is making. Its catalog is as of the end of the
//! log, and shows each change at once.
//!
//! The rules:
//! 1. Only the instance that holds a transactional id appends, sends offsets, or ends its
//!    transaction.
//! 2. A new instance aborts what the one before has left open.
//! 3. A batch or an offset needs an open transaction.
//! 4. A commit moves the offsets in its own entry, and an abort drops them.
//! 5. A request is refused if its producer has used another connection since its own was opened.
//! 6. The leader aborts a transaction at its timeout, and fences its producer.
//! 7. A restore or a recovery fences all producers: records of their transactions may be lost.
//! 8. A commit skips an offset if one that was sent later is stored already, or if it was deleted
//!    since.
//! 9. In version 2, the end of a transaction raises the epoch, so that none of its requests changes
//!    a later one.
//! 10. The previous epoch may repeat that end with the same outcome, which raises nothing. A
//!     timeout is an abort.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::catalog::{
    LastUse, Offset, Previous, Transaction, TransactionChange, TransactionKey, TransactionState,
    Uses,
};
use crate::format::{Change, Marker, TransactionPart, millis};
use crate::leader::NoEntry;
use crate::leader::draft::Draft;
use crate::{
    Action, CONSUMER_BYTES_MAX, ConsumerName, DEFAULT_ID, GROUP_NOTE_BYTES_MAX, Name, Operation,
    PendingOffset, PendingOffsets, ProducerConnection, ProducerEpoch, StreamRefusal,
    TransactionPhase, TransactionRefusal, TransactionRequest, TransactionStep,
};

/// The highest epoch that an instance gets. Kafka's protocol has one more, which is needed to fence
/// it.
const EPOCH_MAX: u16 = i16::MAX.cast_unsigned() - 1;
/// The room that new ids must leave for open transactions. It is small, so that a table which
/// refuses a new id is also full enough to forget idle ones early.
const RESERVED_BYTES: usize = 48 << 10;

/// A change of a stored offset, which supersedes pending ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Superseding {
    /// A transaction has committed an offset of this rank. One that was sent later has a higher
    /// rank.
    Commit(u32),
    /// An offset was stored outside of a transaction.
    Store,
    Deletion,
}

/// Returns the epoch that fences an instance. No producer is given that epoch.
fn fenced(instance: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch::new(instance.producer(), instance.epoch().min(EPOCH_MAX) + 1)
}

/// Returns the instance after this one. After the last epoch it has a new producer id.
const fn successor(old: ProducerEpoch, new_producer: u64) -> ProducerEpoch {
    if old.epoch() < EPOCH_MAX {
        ProducerEpoch::new(old.producer(), old.epoch() + 1)
    } else {
        ProducerEpoch::new(new_producer, 0)
    }
}

const fn outcome(commits: bool) -> TransactionPhase {
    if commits { TransactionPhase::Committed } else { TransactionPhase::Aborted }
}

impl Draft<'_> {
    fn transaction(&self, key: &TransactionKey) -> Option<&Transaction> {
        self.catalog().transactions.by_key.get(key)
    }

    pub(super) fn change_transaction(&mut self, key: &TransactionKey, change: TransactionChange) {
        self.change(DEFAULT_ID, Change::Transaction(key.clone(), change));
    }

    fn set_state(&mut self, key: &TransactionKey, state: TransactionState) {
        self.change_transaction(key, TransactionChange::State(Box::new(state)));
    }

    /// Returns a state that enters a phase now.
    const fn entering(&self, phase: TransactionPhase, old: TransactionState) -> TransactionState {
        TransactionState { phase, since_ms: (self.log_ms, self.receipt.time_of_day_ms), ..old }
    }

    /// Returns a state with an open transaction, which begins now unless it has begun.
    fn opened(&self, old: TransactionState) -> TransactionState {
        let uses = if old.uses == Uses::None { Uses::One } else { Uses::Many };
        let new = TransactionState { previous: None, uses, ..old };
        if old.is_open() { old } else { self.entering(TransactionPhase::Open, new) }
    }

    /// Returns the state of a transactional id, if this instance holds it.
    fn held_by(
        &self,
        key: &TransactionKey,
        instance: ProducerEpoch,
    ) -> Result<TransactionState, TransactionRefusal> {
        let state = self.transaction(key).ok_or(TransactionRefusal::UnknownId)?.state;
        // The cluster's generation changes with a restore or a recovery (rule 7).
        if state.generation != self.generation {
            return Err(TransactionRefusal::Fenced(TransactionPhase::Recovered));
        }
        (state.holder == instance).then_some(state).ok_or(TransactionRefusal::Fenced(state.phase))
    }

    /// Checks rule 5 for a request on the connection `over`, and returns what to store as the last
    /// use. If another connection was used after this one was opened, the request may be a delayed
    /// one that its client has repeated there.
    fn next_use(
        &self,
        last: LastUse,
        over: ProducerConnection,
    ) -> Result<LastUse, TransactionRefusal> {
        let is_current = last.connection == over.id || last.index <= over.opened_at;
        let next = LastUse { connection: over.id, index: self.catalog().index() + 1 };
        is_current.then_some(next).ok_or(TransactionRefusal::OldConnection)
    }

    /// Adds a request about a transaction.
    pub(crate) fn transact(&mut self, request: &TransactionRequest) -> Result<(), NoEntry> {
        if request.id.len() > CONSUMER_BYTES_MAX {
            return Err(NoEntry::unnamed(StreamRefusal::Invalid(
                "the transactional id is too long",
            )));
        }
        let key = &(self.receipt.client.clone(), Arc::clone(&request.id));
        let before = self.catalog().transactions.usage.bytes();
        match &request.step {
            TransactionStep::Init { timeout, new_producer, holds } => {
                self.init(key, *timeout, *new_producer, *holds).map_err(NoEntry::unnamed)?;
            }
            TransactionStep::Add(by, over, streams) => {
                self.add_streams(key, *by, *over, streams)?;
            }
            TransactionStep::Offsets(by, over, offsets) => {
                self.add_offsets(key, *by, *over, offsets)?;
            }
            TransactionStep::End(_, _, true) | TransactionStep::EndEpoch { commits: true, .. }
                if self.transaction(key).is_none() =>
            {
                return Err(NoEntry::unnamed(TransactionRefusal::UnknownOutcome));
            }
            TransactionStep::EndEpoch { by, commits, new_producer } => {
                let next =
                    self.end_epoch(key, *by, *commits, *new_producer).map_err(NoEntry::unnamed)?;
                self.results.extend(next.to_results());
            }
            TransactionStep::End(by, over, commits) => {
                self.end(key, *by, *over, *commits).map_err(NoEntry::unnamed)?;
            }
            TransactionStep::Cancel(client, of) => {
                self.cancel(&(client.clone(), Arc::clone(&request.id)), *of)
                    .map_err(NoEntry::unnamed)?;
            }
        }
        let usage = &self.catalog().transactions.usage;
        let is_init = matches!(request.step, TransactionStep::Init { .. });
        let reserved = if is_init { RESERVED_BYTES } else { 0 };
        let fits = usage.bytes() <= before || usage.has_room(&key.0, reserved);
        fits.then_some(()).ok_or_else(|| NoEntry::unnamed(TransactionRefusal::TooMany))
    }

    /// Gives a transactional id to a new instance, which is the result of the request, and admits
    /// it to the table of idempotent producers. `holds` is the instance that asks, if a running
    /// producer wants its next epoch.
    fn init(
        &mut self,
        key: &TransactionKey,
        timeout: Duration,
        new_producer: u64,
        holds: Option<ProducerEpoch>,
    ) -> Result<(), StreamRefusal> {
        let timeout_ms = u32::try_from(millis(timeout)).ok().filter(|ms| *ms > 0);
        let timeout_ms = timeout_ms.ok_or(TransactionRefusal::Timeout)?;
        // After a restore, an instance may have a higher epoch than the log knows.
        let known = self.transaction(key).map(|transaction| transaction.state);
        let old = known.filter(|state| state.generation == self.generation);
        let previous = holds.map(Previous::Init);
        let ended = holds.and_then(|instance| self.ended_by(key, instance));
        let has_timed_out = ended.is_some_and(|state| state.phase == TransactionPhase::TimedOut);
        // The answer with the next epoch was lost, and that epoch has opened nothing yet.
        let repeated = old.filter(|old| holds.is_some() && old.previous == previous);
        if let Some(old) = repeated.or(ended).filter(|_| !has_timed_out) {
            self.results.extend(old.holder.to_results());
            return Ok(());
        }
        let last = match holds {
            Some(_) if has_timed_out => holds,
            // An instance whose id has expired goes on as a new one.
            Some(instance) if known.is_some() => Some(self.held_by(key, instance)?.holder),
            Some(_) | None => old.map(|old| old.holder),
        };
        let holder =
            last.map_or(ProducerEpoch::new(new_producer, 0), |last| successor(last, new_producer));
        let uses = known.map_or(Uses::None, |old| old.uses);
        let state = TransactionState {
            holder,
            previous,
            uses,
            generation: self.generation,
            timeout_ms,
            phase: TransactionPhase::Empty,
            since_ms: (self.log_ms, self.receipt.time_of_day_ms),
            last_control: LastUse::default(),
            last_offsets: LastUse::default(),
        };
        self.abort(key, state);
        self.results.extend(holder.to_results());
        self.admit(&(key.0.clone(), holder.producer()), None)
    }

    fn add_streams(
        &mut self,
        key: &TransactionKey,
        by: ProducerEpoch,
        over: ProducerConnection,
        streams: &[Name],
    ) -> Result<(), NoEntry> {
        let mut state = self.held_by(key, by).map_err(NoEntry::unnamed)?;
        state.last_control = self.next_use(state.last_control, over).map_err(NoEntry::unnamed)?;
        let mut ids = BTreeSet::new();
        // The batch for `default` is refused instead, because only that response has room for the
        // reason.
        for name in streams.iter().filter(|name| !name.is_default()) {
            let id = self.catalog().id_of(name.as_str());
            ids.insert(id.ok_or(StreamRefusal::NotFound).map_err(NoEntry::of(name))?);
        }
        let added = &self.transaction(key).expect("it is held").streams;
        ids.retain(|id| !added.contains_key(id));
        self.set_state(key, self.opened(state));
        self.add_ids(key, Vec::from_iter(ids)).map_err(NoEntry::unnamed)
    }

    /// Adds streams that an open transaction lacks.
    fn add_ids(&mut self, key: &TransactionKey, ids: Vec<u64>) -> Result<(), StreamRefusal> {
        // A stream gets the number of its last abort marker when a transaction first adds it.
        let growing =
            Vec::from_iter(ids.iter().copied().filter(|id| self.stream(*id).aborted_seq == 0));
        if !ids.is_empty() {
            self.change_transaction(key, TransactionChange::Add(ids));
        }
        // An abort cannot be refused, so a stream needs the room for its markers now.
        for id in growing {
            self.check_room_of(id)?;
        }
        Ok(())
    }

    fn add_offsets(
        &mut self,
        key: &TransactionKey,
        by: ProducerEpoch,
        over: ProducerConnection,
        pending: &PendingOffsets,
    ) -> Result<(), NoEntry> {
        let PendingOffsets { group, generation, offsets, opens } = pending;
        let mut state = self.held_by(key, by).map_err(NoEntry::unnamed)?;
        state.last_offsets = self.next_use(state.last_offsets, over).map_err(NoEntry::unnamed)?;
        if !state.is_open() && !opens {
            return Err(NoEntry::unnamed(TransactionRefusal::NotOpen));
        }
        self.check_generation(group, *generation).map_err(NoEntry::unnamed)?;
        let mut new = Vec::new();
        let mut bytes = 0;
        for sent in offsets {
            let id = self.check_sent_offset(sent).map_err(NoEntry::of(&sent.stream))?;
            let of = (id, group.clone());
            let is_of_group = true;
            let mut offset = Offset::new(sent.next_seq, &sent.note, sent.leader_epoch, is_of_group);
            if let Some(rank) = self.highest_rank_beside(key, &of) {
                offset = offset.ranked_after(rank);
            }
            bytes += group.as_str().len() + offset.bytes();
            new.push((of, offset));
        }
        // The entry repeats the name of the group, so it could be far larger than the request.
        if bytes > self.catalog().transactions.usage.limit() {
            return Err(NoEntry::unnamed(TransactionRefusal::TooMany));
        }
        self.set_state(key, self.opened(state));
        self.change_transaction(key, TransactionChange::Offsets(new));
        // The group exists from now on, so that it can be reset and deleted.
        if offsets.is_empty() { Ok(()) } else { self.ensure_group(group).map_err(NoEntry::unnamed) }
    }

    /// Checks an offset that a producer has sent, and returns the id of its stream.
    fn check_sent_offset(&self, sent: &PendingOffset) -> Result<u64, StreamRefusal> {
        let id = self.catalog().id_of(sent.stream.as_str()).ok_or(StreamRefusal::NotFound)?;
        if sent.stream_id.is_some_and(|named| named != id) {
            return Err(StreamRefusal::Recreated);
        }
        if sent.next_seq == 0 || sent.note.len() > GROUP_NOTE_BYTES_MAX {
            return Err(StreamRefusal::Invalid("the offset is negative, or its metadata too long"));
        }
        Ok(id)
    }

    /// Returns the highest rank among the offsets that other transactions have pending for a group
    /// in the stream with an id.
    fn highest_rank_beside(&self, key: &TransactionKey, of: &(u64, ConsumerName)) -> Option<u32> {
        let pending = self.catalog().transactions.pending_in(of);
        let others = pending.filter(|(other, offset)| *other != key && !offset.is_superseded());
        others.map(|(_, offset)| offset.rank()).max()
    }

    /// Supersedes the pending offsets that these operations have overwritten or deleted.
    pub(crate) fn supersede_by(&mut self, operations: &[Operation]) {
        let mut changed = BTreeMap::new();
        for Operation { stream, action, .. } in operations {
            if let Action::Commit { group, next_seq, .. }
            | Action::Position { consumer: group, next_seq, .. } = action
                && let Some(id) = self.catalog().id_of(stream.as_str())
            {
                let by = changed.entry((id, group.clone())).or_insert(Superseding::Store);
                if next_seq.is_none() {
                    *by = Superseding::Deletion;
                }
            }
        }
        self.supersede(changed);
    }

    /// Supersedes pending offsets. Each change copies its transaction, so a transaction gets only
    /// one.
    pub(crate) fn supersede(&mut self, changed: BTreeMap<(u64, ConsumerName), Superseding>) {
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        for (of, by) in changed {
            for (key, old) in self.catalog().transactions.pending_in(&of) {
                let is_due = match by {
                    Superseding::Commit(rank) => !old.is_superseded() && old.rank() < rank,
                    Superseding::Store => !old.is_superseded(),
                    Superseding::Deletion => true,
                };
                if is_due {
                    let new = old.superseded(by == Superseding::Deletion);
                    changes.entry(key.clone()).or_default().push((of.clone(), new));
                }
            }
        }
        for (key, offsets) in changes {
            self.change_transaction(&key, TransactionChange::Offsets(offsets));
        }
    }

    fn end(
        &mut self,
        key: &TransactionKey,
        by: ProducerEpoch,
        over: ProducerConnection,
        commits: bool,
    ) -> Result<(), StreamRefusal> {
        // After a restart, Flink repeats a commit of version 2 in version 1.
        if self.ended_by(key, by).is_some_and(|state| state.phase == outcome(commits)) {
            return Ok(());
        }
        let mut state = self.held_by(key, by)?;
        state.last_control = self.next_use(state.last_control, over)?;
        if state.phase == outcome(commits) {
            // A repetition is stored, too. Otherwise a delayed one on an older connection could
            // still pass.
            self.set_state(key, state);
            return Ok(());
        }
        if !state.is_open() {
            return Err(TransactionRefusal::Ended.into());
        }
        self.conclude(key, state, commits)
    }

    /// Returns the state of a transactional id, if the last thing that happened to it was the end
    /// of this epoch.
    fn ended_by(&self, key: &TransactionKey, by: ProducerEpoch) -> Option<TransactionState> {
        let state = self.transaction(key)?.state;
        (state.generation == self.generation && state.previous == Some(Previous::End(by)))
            .then_some(state)
    }

    /// Ends a transaction of version 2, and returns the instance for the next one.
    fn end_epoch(
        &mut self,
        key: &TransactionKey,
        by: ProducerEpoch,
        commits: bool,
        new_producer: u64,
    ) -> Result<ProducerEpoch, StreamRefusal> {
        let state = match self.ended_by(key, by) {
            Some(state) if state.phase == outcome(commits) => return Ok(state.holder),
            Some(state) if state.phase != TransactionPhase::TimedOut => {
                return Err(TransactionRefusal::Ended.into());
            }
            Some(state) if !commits => state,
            Some(_) | None => self.held_by(key, by)?,
        };
        if commits && !state.is_open() {
            return Err(TransactionRefusal::Ended.into());
        }
        let holder = successor(by, new_producer);
        let previous = Some(Previous::End(by));
        self.conclude(key, TransactionState { holder, previous, ..state }, commits)?;
        if holder.producer() != by.producer() {
            self.forget_producer((key.0.clone(), by.producer()));
            self.admit(&(key.0.clone(), holder.producer()), None)?;
        }
        Ok(holder)
    }

    /// Commits or aborts what is open, and gives the transactional id this state in that phase.
    fn conclude(
        &mut self,
        key: &TransactionKey,
        state: TransactionState,
        commits: bool,
    ) -> Result<(), StreamRefusal> {
        let phase = outcome(commits);
        if commits {
            let mut offsets = self.transaction(key).expect("it is held").offsets.clone();
            offsets.retain(|_, offset| !offset.is_superseded());
            self.set_state(key, self.entering(phase, state));
            let ranks =
                offsets.iter().map(|(of, offset)| (of.clone(), Superseding::Commit(offset.rank())));
            self.supersede(ranks.collect());
            for ((id, group), offset) in offsets {
                self.offset(id, &group, Some(offset.without_rank()), true)?;
            }
        } else {
            self.abort(key, self.entering(phase, state));
        }
        Ok(())
    }

    fn cancel(
        &mut self,
        key: &TransactionKey,
        of: ProducerEpoch,
    ) -> Result<(), TransactionRefusal> {
        let state = self.transaction(key).ok_or(TransactionRefusal::Ended)?.state;
        if state.is_open() && state.holder == of {
            self.abort_and_fence(key, TransactionPhase::Cancelled);
        } else if (state.phase, state.holder) != (TransactionPhase::Cancelled, fenced(of)) {
            return Err(TransactionRefusal::Ended);
        }
        Ok(())
    }

    /// Gives a transactional id a state that is not open, and appends the markers of what was open.
    fn abort(&mut self, key: &TransactionKey, state: TransactionState) {
        let written =
            Vec::from_iter(self.transaction(key).into_iter().flat_map(Transaction::written));
        self.set_state(key, state);
        for (id, first_seq) in written {
            let stream = self.stream(id);
            let open = self.catalog().transactions.open_in(id).next();
            let part = TransactionPart {
                first_seq,
                stable_seq: open.unwrap_or(stream.extent.next_seq + 1),
            };
            let marker = Marker { part, after_previous: stream.aborted_seq };
            self.append_marker(id, marker);
        }
    }

    /// Aborts an open transaction against the will of its producer, which must not go on with the
    /// rest of it.
    pub(super) fn abort_and_fence(&mut self, key: &TransactionKey, phase: TransactionPhase) {
        let old = self.transaction(key).expect("it is open").state;
        let may_go_on = phase == TransactionPhase::TimedOut;
        let previous = may_go_on.then_some(Previous::End(old.holder));
        let state = TransactionState { holder: fenced(old.holder), previous, ..old };
        self.abort(key, self.entering(phase, state));
    }

    /// Checks that an instance of the request's client holds a transactional id.
    pub(crate) fn check_holder(
        &self,
        producer: &(Arc<str>, ProducerEpoch),
    ) -> Result<TransactionKey, TransactionRefusal> {
        let (id, instance) = producer;
        let key = (self.receipt.client.clone(), Arc::clone(id));
        self.held_by(&key, *instance).map(|_| key)
    }

    /// Returns whether an open transaction has added the stream with an id.
    pub(crate) fn has_added(&self, key: &TransactionKey, id: u64) -> bool {
        self.transaction(key).is_some_and(|transaction| transaction.streams.contains_key(&id))
    }

    /// Returns whether an open transaction has added the stream with an id, and the record `seq`
    /// there is older than it. Its first number there is 0 until it has written.
    pub(crate) fn is_before_transaction(&self, key: &TransactionKey, id: u64, seq: u64) -> bool {
        let added = self.transaction(key).and_then(|transaction| transaction.streams.get(&id));
        added.is_some_and(|first_seq| !(1..=seq).contains(first_seq))
    }

    /// Makes the next batch of the stream with an id a part of a producer's transaction.
    pub(crate) fn enlist(
        &mut self,
        id: u64,
        producer: &(Arc<str>, ProducerEpoch),
        opens: bool,
    ) -> Result<TransactionPart, StreamRefusal> {
        if id == DEFAULT_ID {
            return Err(StreamRefusal::Invalid("it takes no transactions: use another topic"));
        }
        let key = self.check_holder(producer)?;
        if opens {
            self.open_with(&key, id)?;
        }
        let added =
            self.transaction(&key).and_then(|transaction| transaction.streams.get(&id)).copied();
        let mut first_seq = added.ok_or(TransactionRefusal::NotOpen)?;
        if first_seq == 0 {
            first_seq = self.stream(id).extent.next_seq;
            self.change_transaction(&key, TransactionChange::Write(id, first_seq));
        }
        let stable_seq = self.catalog().transactions.open_in(id).next().expect("this one is open");
        Ok(TransactionPart { first_seq, stable_seq })
    }

    /// Opens a transaction and adds the stream with an id, as far as necessary.
    fn open_with(&mut self, key: &TransactionKey, id: u64) -> Result<(), StreamRefusal> {
        let Transaction { state, streams, .. } = self.transaction(key).expect("it is held");
        if streams.contains_key(&id) {
            return Ok(());
        }
        if !state.is_open() {
            self.set_state(key, self.opened(*state));
        }
        self.add_ids(key, vec![id])?;
        let fits = self.catalog().transactions.usage.has_room(&key.0, 0);
        fits.then_some(()).ok_or(TransactionRefusal::TooMany.into())
    }

    /// Returns whether the last `count` numbers of a stream may have holes, or records that are
    /// aborted or still may be. A trim that keeps so many numbers would then keep fewer records.
    /// Only a read could count those, which would block the leader.
    pub(crate) fn may_be_aborted(&self, id: u64, count: u64) -> bool {
        let stream = self.stream(id);
        let cut_seq = stream.extent.next_seq.saturating_sub(count);
        let is_open = || self.catalog().transactions.open_in(id).next().is_some();
        count > 0 && cut_seq > 1 && (stream.holes_seq() > cut_seq || is_open())
    }
}
