//! The meaning of transactions. An open one is a set of numbers in each stream, and an abort hides them. The
//! model knows no marker's content, no search, and no connection: `transactions/intents.rs` checks that the rule
//! for delayed requests is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tercet_streams::{
    ConsumerName, Isolation, Name, ProducerEpoch, StreamError, StreamRefusal, TransactionPhase,
    TransactionRefusal, TransactionRequest, TransactionStep,
};

use super::{Outcome, State, Stream};

/// A transactional id after some entry of the log.
#[derive(Clone, Debug)]
pub(crate) struct Transactor {
    pub(crate) holder: ProducerEpoch,
    pub(crate) phase: TransactionPhase,
    previous: Option<ProducerEpoch>,
    /// The epoch that has ended last, by a request of version 2 or by its timeout.
    ended: Option<ProducerEpoch>,
    timeout: Duration,
    begun_ms: u64,
}

/// A transactional id with its offset.
type Pending = (Arc<str>, Option<u64>);

/// The part of the transactions that is in one stream.
#[derive(Clone, Default, Debug)]
pub(crate) struct Parts {
    /// The numbers that each open transaction has written, if it has added the stream.
    open: BTreeMap<Arc<str>, Vec<u64>>,
    /// The offsets that each would store, in the order in which they were sent. A superseded one is `None`.
    pending: BTreeMap<ConsumerName, Vec<Pending>>,
    aborted: Rc<BTreeSet<u64>>,
    markers: Rc<BTreeSet<u64>>,
}

impl Parts {
    /// Returns whether an open transaction has added the stream, and has not written this record.
    pub(super) fn lacks(&self, id: &str, seq: u64) -> bool {
        self.open.get(id).is_some_and(|seqs| !seqs.contains(&seq))
    }

    /// Records that these numbers have no records.
    pub(super) fn hide(&mut self, gaps: Vec<u64>) {
        Rc::make_mut(&mut self.markers).extend(gaps);
    }

    pub(super) fn has_pending(&self, group: &ConsumerName) -> bool {
        self.pending.get(group).is_some_and(|sent| !sent.is_empty())
    }

    /// Records that an offset is stored or deleted outside of a transaction.
    pub(super) fn supersede(&mut self, group: &ConsumerName, is_deleted: bool) {
        if is_deleted {
            self.pending.remove(group);
        }
        self.pending.get_mut(group).into_iter().flatten().for_each(|it| it.1 = None);
    }
}

impl Stream {
    /// Returns the first number of the oldest open transaction, if the stream begins at `first`.
    pub(crate) fn stable(&self, first: u64) -> u64 {
        let oldest = self.parts.open.values().filter_map(|seqs| seqs.first()).min();
        oldest.map_or(self.next, |seq| first.max(*seq))
    }

    /// Returns whether a number is that of a marker, of an aborted record, or of a gap.
    pub(crate) fn is_aborted(&self, seq: u64) -> bool {
        self.parts.aborted.contains(&seq) || self.parts.markers.contains(&seq)
    }

    /// Returns whether a trim that removes something, and keeps so many numbers, is refused.
    pub(super) fn may_keep_fewer(&self, count: u64) -> bool {
        let kept = self.next.saturating_sub(count)..self.next;
        let is_open = self.parts.open.values().any(|seqs| !seqs.is_empty());
        let has_holes = self.gap_seq() > kept.start || kept.clone().any(|seq| self.is_aborted(seq));
        count > 0 && kept.start > 1 && (is_open || has_holes)
    }

    /// Returns the stream as a reader sees it, if it begins at `first`.
    pub(crate) fn seen_with(mut self, isolation: Isolation, first: u64) -> Self {
        match isolation {
            Isolation::Committed => self.next = self.stable(first),
            Isolation::Uncommitted => self.parts.aborted = Rc::default(),
        }
        self
    }
}

impl State {
    /// Returns the state of a transactional id, if this instance holds it.
    pub(super) fn held_by(
        &mut self,
        id: &str,
        instance: ProducerEpoch,
    ) -> Result<&mut Transactor, TransactionRefusal> {
        let own = self.transactors.get_mut(id).ok_or(TransactionRefusal::UnknownId)?;
        if own.holder == instance { Ok(own) } else { Err(TransactionRefusal::Fenced(own.phase)) }
    }

    /// Makes the last so many records of a stream a part of a transaction.
    pub(super) fn enlist(
        &mut self,
        name: &Name,
        id: &str,
        count: usize,
    ) -> Result<(), StreamRefusal> {
        if name.is_default() {
            return Err(StreamRefusal::Invalid(""));
        }
        let stream = self.streams.get_mut(name).expect("it has got the records");
        let seqs = stream.parts.open.get_mut(id).ok_or(TransactionRefusal::NotOpen)?;
        seqs.extend(stream.next - count as u64..stream.next);
        Ok(())
    }

    pub(super) fn transact(
        &mut self,
        TransactionRequest { id, step }: &TransactionRequest,
        log_ms: u64,
    ) -> Result<Vec<Outcome>, StreamError> {
        let unnamed = |why: TransactionRefusal| StreamError::without_stream(why.into());
        let missing =
            |name: &Name| StreamError { stream: name.clone(), why: StreamRefusal::NotFound };
        match step {
            TransactionStep::Init { timeout, new_producer, holds } => {
                return self.init(id, (*timeout, *new_producer), *holds).map_err(unnamed);
            }
            TransactionStep::Add(by, _, names) => {
                self.held_by(id, *by).map_err(unnamed)?;
                if let Some(name) = names.iter().find(|name| !self.streams.contains_key(*name)) {
                    return Err(missing(name));
                }
                self.open(id, names, log_ms);
            }
            TransactionStep::End(_, _, true) | TransactionStep::EndEpoch { commits: true, .. }
                if !self.transactors.contains_key(id) =>
            {
                return Err(unnamed(TransactionRefusal::UnknownOutcome));
            }
            TransactionStep::EndEpoch { by, commits, .. } => {
                return self.end_epoch(id, *by, commits.then_some(log_ms)).map_err(unnamed);
            }
            TransactionStep::Offsets(by, _, new) => {
                if new.opens && self.held_by(id, *by).is_ok() {
                    self.open(id, [], log_ms);
                }
                if self.held_by(id, *by).map_err(unnamed)?.phase != TransactionPhase::Open {
                    return Err(unnamed(TransactionRefusal::NotOpen));
                } else if !self.admits_commit(&new.group, new.generation) {
                    return Err(StreamError::without_stream(StreamRefusal::OtherGeneration));
                }
                for it in &new.offsets {
                    let stream =
                        self.streams.get_mut(&it.stream).ok_or_else(|| missing(&it.stream))?;
                    let sent = stream.parts.pending.entry(new.group.clone()).or_default();
                    sent.retain(|(other, _)| other != id);
                    sent.push((Arc::clone(id), Some(it.next_seq)));
                    if !self.groups.contains_key(&new.group) {
                        self.note_offset(&new.group, true, log_ms);
                    }
                }
            }
            TransactionStep::End(by, _, commits) => {
                let new =
                    if *commits { TransactionPhase::Committed } else { TransactionPhase::Aborted };
                if self
                    .transactors
                    .get(id)
                    .is_some_and(|it| (it.ended, it.phase) == (Some(*by), new))
                {
                    return Ok(Vec::new());
                }
                let old =
                    std::mem::replace(&mut self.held_by(id, *by).map_err(unnamed)?.phase, new);
                if old != TransactionPhase::Open && old != new {
                    return Err(unnamed(TransactionRefusal::Ended));
                }
                return Ok(self.close(id, commits.then_some(log_ms)));
            }
            TransactionStep::Cancel(_, of) => {
                let next = ProducerEpoch::new(of.producer(), of.epoch() + 1);
                return match self.transactors.get(id).map(|it| (it.phase, it.holder)) {
                    Some((TransactionPhase::Open, holder)) if holder == *of => {
                        Ok(self.fence(id, TransactionPhase::Cancelled))
                    }
                    Some((TransactionPhase::Cancelled, holder)) if holder == next => Ok(Vec::new()),
                    Some(_) | None => Err(unnamed(TransactionRefusal::Ended)),
                };
            }
        }
        Ok(Vec::new())
    }

    /// Opens a transaction unless one is open, and adds streams that exist.
    pub(super) fn open<'a>(
        &mut self,
        id: &Arc<str>,
        names: impl IntoIterator<Item = &'a Name>,
        log_ms: u64,
    ) {
        let own = self.transactors.get_mut(id).expect("it is held");
        if own.phase != TransactionPhase::Open {
            (own.phase, own.begun_ms, own.previous, own.ended) =
                (TransactionPhase::Open, log_ms, None, None);
        }
        for name in names.into_iter().filter(|name| !name.is_default()) {
            self.streams
                .get_mut(name)
                .expect("it exists")
                .parts
                .open
                .entry(Arc::clone(id))
                .or_default();
        }
    }

    fn end_epoch(
        &mut self,
        id: &str,
        by: ProducerEpoch,
        commit_ms: Option<u64>,
    ) -> Result<Vec<Outcome>, TransactionRefusal> {
        use TransactionPhase::{Aborted, Committed, Open, TimedOut};
        let own = self.transactors.get_mut(id).ok_or(TransactionRefusal::UnknownId)?;
        let (new, next) = (
            commit_ms.map_or(Aborted, |_| Committed),
            ProducerEpoch::new(by.producer(), by.epoch() + 1),
        );
        match (own.holder == by, own.ended == Some(by), own.phase, new) {
            (true, _, Open, _)
            | (true, _, _, Aborted)
            | (_, true, Committed, Committed)
            | (_, true, Aborted | TimedOut, Aborted) => {}
            (true, ..) | (_, true, Committed | Aborted, _) => {
                return Err(TransactionRefusal::Ended);
            }
            _ => return Err(TransactionRefusal::Fenced(own.phase)),
        }
        (own.holder, own.phase, own.previous, own.ended) = (next, new, None, Some(by));
        Ok([self.close(id, commit_ms), vec![Outcome::Holds(next)]].concat())
    }

    fn init(
        &mut self,
        id: &Arc<str>,
        (timeout, producer): (Duration, u64),
        holds: Option<ProducerEpoch>,
    ) -> Result<Vec<Outcome>, TransactionRefusal> {
        let holder = match self.transactors.get(id) {
            None => ProducerEpoch::new(producer, 0),
            Some(old) if holds.is_some() && holds == old.previous => {
                return Ok(vec![Outcome::Holds(old.holder)]);
            }
            Some(old)
                if holds.is_some()
                    && holds == old.ended
                    && old.phase == TransactionPhase::TimedOut =>
            {
                old.holder
            }
            Some(old) if holds.is_some() && holds == old.ended => {
                return Ok(vec![Outcome::Holds(old.holder)]);
            }
            Some(old) if holds.is_some_and(|own| own != old.holder) => {
                return Err(TransactionRefusal::Fenced(old.phase));
            }
            Some(old) => ProducerEpoch::new(old.holder.producer(), old.holder.epoch() + 1),
        };
        let (phase, previous) = (TransactionPhase::Empty, holds);
        self.transactors.insert(
            Arc::clone(id),
            Transactor { holder, phase, previous, ended: None, timeout, begun_ms: 0 },
        );
        Ok([self.close(id, None), vec![Outcome::Holds(holder)]].concat())
    }

    /// Ends what a transactional id has open: with a commit at this log time, or else with an abort.
    fn close(&mut self, id: &str, commit_ms: Option<u64>) -> Vec<Outcome> {
        let (mut markers, mut groups) = (Vec::new(), Vec::new());
        for stream in self.streams.values_mut() {
            let mut stored = Vec::new();
            for (group, sent) in &mut stream.parts.pending {
                if let Some(at) = sent.iter().position(|it| *it.0 == *id)
                    && let Some(next_seq) = sent.remove(at).1.filter(|_| commit_ms.is_some())
                {
                    sent[..at].iter_mut().for_each(|earlier| earlier.1 = None);
                    stored.push((group.clone(), next_seq));
                }
            }
            for (group, next_seq) in stored {
                stream.set_offset(&group, Some(next_seq), "", true);
                groups.push(group);
            }
            let seqs = stream.parts.open.remove(id).unwrap_or_default();
            if commit_ms.is_none() && !seqs.is_empty() {
                Rc::make_mut(&mut stream.parts.aborted).extend(seqs);
                Rc::make_mut(&mut stream.parts.markers).insert(stream.next);
                stream.next += 1;
                markers.push(Outcome::Marker(stream.list));
            }
        }
        groups
            .iter()
            .zip(commit_ms.iter().cycle())
            .for_each(|(it, ms)| self.note_offset(it, true, *ms));
        markers
    }

    fn fence(&mut self, id: &str, phase: TransactionPhase) -> Vec<Outcome> {
        let own = self.transactors.get_mut(id).expect("it is open");
        own.ended = (phase == TransactionPhase::TimedOut).then_some(own.holder);
        own.holder = ProducerEpoch::new(own.holder.producer(), own.holder.epoch() + 1);
        (own.phase, own.previous) = (phase, None);
        self.close(id, None)
    }

    /// Returns the transactional ids whose transactions have reached their timeouts at a log time.
    pub(crate) fn late_transactions(&self, log_ms: u64) -> Vec<Arc<str>> {
        let is_late = |it: &Transactor| {
            let age = Duration::from_millis(log_ms.saturating_sub(it.begun_ms));
            it.phase == TransactionPhase::Open && age >= it.timeout
        };
        self.transactors.iter().filter(|(_, it)| is_late(it)).map(|it| Arc::clone(it.0)).collect()
    }

    /// Aborts all of these, as a sweep does.
    pub(crate) fn time_out(&mut self, log_ms: u64) -> Vec<Outcome> {
        let late = self.late_transactions(log_ms);
        late.iter().flat_map(|id| self.fence(id, TransactionPhase::TimedOut)).collect()
    }
}
