//! A leader's decisions on the settings and cursors of queues, and on the jobs that workers hold.
//!
//! Each action of a request is checked, and then becomes changes in the entry. `Draft` is the entry
//! that a leader is making. Its catalog is as of the end of the log, and shows each change at once.
//!
//! A queue is stored as a group of the kind `Share`. Its *cursor* in a partition is the first
//! record that was never delivered, and a *run* is a range of unfinished jobs in the same state.
//! The *reach* of its settings is the topics that the client which stored them may use.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::time::Duration;

use super::partition::{Update, are_ordered, gaps};
use super::steps::Steps;
use super::{ITEM_BYTES, QueueChange, QueueInfo};
use crate::catalog::{Feature, Group};
use crate::format::{Change, millis};
use crate::leader::draft::{Draft, changed_settings};
use crate::{
    ConsumerName, GroupKind, Holder, JobRun, JobState, LEASE_MAX, Operation, QueueAction,
    QueueRefusal, QueueSettings, SettingChanges, SettingsReach, StreamRefusal, Verdict,
};

pub(super) const OUT_OF_ORDER: StreamRefusal =
    StreamRefusal::Invalid("the request names a job twice, or a number that no record can have");

impl Draft<'_> {
    pub(super) fn queue(&self, name: &ConsumerName) -> Result<QueueInfo<'_>, StreamRefusal> {
        Ok(self.catalog().queue(name.as_str()).ok_or(QueueRefusal::NotFound)?)
    }

    /// Returns whether the settings of a queue hold for the stream with an id.
    pub(super) fn is_in_reach(&self, queue: QueueInfo<'_>, id: u64) -> bool {
        self.catalog().name_of(id).is_some_and(|stream| queue.reach().has(stream.as_str()))
    }

    /// Adds an action of a queue in the stream with an id, and its results. `next` is the operation
    /// after it, which has the dead letters if the action gives jobs up.
    pub(crate) fn step_queue(
        &mut self,
        id: u64,
        name: &ConsumerName,
        action: &QueueAction,
        next: Option<&Operation>,
    ) -> Result<(), StreamRefusal> {
        match action {
            QueueAction::Acquire(request) => {
                let acquired = self.acquire(id, name, request)?;
                self.results.extend(acquired.to_results());
                return Ok(());
            }
            QueueAction::Create(settings, cursors) => self.create_queue(name, settings, cursors)?,
            QueueAction::Configure(changes) => {
                self.queue(name)?;
                self.configure_group(name, changes)?;
            }
            QueueAction::Begin(cursors) => self.begin_queue(name, cursors)?,
            QueueAction::Reset(cursors) => {
                self.reset_queue(name, cursors)?;
                self.retire_dead_letters(name);
            }
            QueueAction::Acknowledge(holder, verdicts) => {
                self.acknowledge(id, name, *holder, verdicts)?;
            }
            QueueAction::ReleaseAll(holder) => self.release_all(name, *holder)?,
            QueueAction::GiveUp(seqs) => self.give_up(id, name, seqs, next)?,
            QueueAction::Revive(seqs) => self.revive(id, name, seqs, None)?,
            QueueAction::ReviveFrom(seq, letter) => {
                self.revive(id, name, &[*seq], Some(*letter))?;
            }
            QueueAction::Retried(seqs, count) => self.note_retried(id, name, seqs, *count)?,
        }
        self.results.push(id);
        Ok(())
    }

    /// Creates a queue with these cursors, each a stream's id and a number. It does nothing if the
    /// queue exists with the same settings.
    fn create_queue(
        &mut self,
        name: &ConsumerName,
        settings: &SettingChanges,
        cursors: &[(u64, u64)],
    ) -> Result<(), StreamRefusal> {
        if let Ok(queue) = self.queue(name) {
            let wanted = QueueSettings::of(&changed_settings(&BTreeMap::new(), settings)?);
            if queue.settings() != wanted {
                return Err(QueueRefusal::Exists.into());
            }
            return Ok(());
        }
        self.check_kind(name, GroupKind::Share)?;
        let mut old = self.group(name);
        let topic = settings.iter().find(|(name, _)| name == QueueSettings::TOPIC);
        if let Some((_, Some(topic))) = topic {
            // A client with rights to other topics may have stored settings under this name. They
            // must not apply to the new queue.
            if !SettingsReach::of(&old.settings).has(topic) {
                old.settings.clear();
            }
            old.settings.remove(SettingsReach::SETTING);
        }
        self.check_letter_topic(settings)?;
        let settings = changed_settings(&old.settings, settings)?;
        self.set_group(name, Group { kind: GroupKind::Share, settings, ..old })?;
        self.retire_dead_letters(name);
        self.begin_queue(name, cursors)
    }

    /// Sets those of these cursors that the queue does not have yet.
    fn begin_queue(
        &mut self,
        name: &ConsumerName,
        cursors: &[(u64, u64)],
    ) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let new = cursors.iter().filter(|(id, _)| !queue.has_cursor(*id));
        let new = Vec::from_iter(new.map(|(id, seq)| (*id, Some(*seq))));
        self.reset_queue(name, &new)
    }

    /// Forgets the pending jobs in these streams, and sets or removes their cursors. A stream may
    /// have been deleted since its id was looked up, and is then left out.
    fn reset_queue(
        &mut self,
        name: &ConsumerName,
        cursors: &[(u64, Option<u64>)],
    ) -> Result<(), StreamRefusal> {
        self.queue(name)?;
        for (id, cursor) in cursors {
            let queue = self.queue(name)?;
            let catalog = self.catalog();
            let Some(stream) = catalog.get(*id).filter(|stream| !stream.name.is_internal()) else {
                continue;
            };
            let seqs = catalog.seqs_of(stream);
            if cursor.is_some() {
                if !self.is_in_reach(queue, *id) {
                    return Err(QueueRefusal::Outdated.into());
                }
                let usage = &catalog.consumers.usage;
                if !queue.has_cursor(*id) && !usage.has_room(queue.owner(), ITEM_BYTES) {
                    return Err(StreamRefusal::TooManyPositions);
                }
            }
            let cursor = cursor.map(|seq| seq.clamp(seqs.start, seqs.end));
            self.change(*id, Change::Queue(name.clone(), QueueChange::Reset(cursor)));
        }
        Ok(())
    }

    /// Applies the verdicts of a holder on its jobs. It fails if one of them is done, or is not
    /// held by it. That also works for a job whose record is trimmed, which stays pending while it
    /// is held. So only its true holder can append its results.
    fn acknowledge(
        &mut self,
        id: u64,
        name: &ConsumerName,
        holder: Holder,
        verdicts: &[(Range<u64>, Verdict)],
    ) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let settings = queue.settings();
        let partition = queue.partition(id);
        let mut named = Vec::from_iter(verdicts.iter().map(|(seqs, _)| seqs));
        named.sort_unstable_by_key(|seqs| seqs.start);
        if !are_ordered(named) {
            return Err(OUT_OF_ORDER);
        }
        let mut steps = Steps::of(queue, id);
        for (seqs, verdict) in verdicts {
            if let Some(done) = gaps(seqs.clone(), partition.runs(), |run| &run.seqs).next() {
                return Err(QueueRefusal::NotHeld(done.start).into());
            }
            for run in partition.runs_in(seqs.clone()) {
                if run.state.holder() != Some(holder) {
                    return Err(QueueRefusal::NotHeld(run.seqs.start).into());
                }
                steps.follow_verdict(run, holder, *verdict, &settings, self.log_ms);
            }
        }
        self.make_steps(id, name, steps);
        Ok(())
    }

    fn release_all(&mut self, name: &ConsumerName, holder: Holder) -> Result<(), StreamRefusal> {
        let release = Verdict::Release(Some(Duration::ZERO));
        let mut held = Vec::new();
        for (id, partition) in self.queue(name)?.partitions() {
            let own = partition.runs().iter().filter(|run| run.state.holder() == Some(holder));
            let verdicts = Vec::from_iter(own.map(|run| (run.seqs.clone(), release)));
            if !verdicts.is_empty() {
                held.push((id, verdicts));
            }
        }
        for (id, verdicts) in held {
            self.acknowledge(id, name, holder, &verdicts)?;
        }
        Ok(())
    }

    /// Takes jobs back from the Kafka members of earlier terms, and ends the leases that have run
    /// out. Those of native workers, which do not use Kafka's protocol, end only with
    /// `ends_native`. It stops when the entry is large: the next sweep goes on.
    pub(super) fn end_leases(&mut self, ends_native: bool) {
        let catalog = self.catalog().clone();
        let log_ms = self.log_ms;
        let marks_suspects = self.version().has(Feature::JobMarks);
        for queue in catalog.queues_from(Bound::Unbounded) {
            if queue.row.jobs.pending == 0 {
                continue;
            }
            let settings = queue.settings();
            for (id, partition) in queue.partitions().filter(|(_, own)| own.pending > 0) {
                if self.is_large() {
                    return;
                }
                let mut steps = Steps::of(queue, id);
                for run in partition.runs() {
                    let JobState::Held(holder, deadline_ms) = run.state else { continue };
                    if holder.is_stale_in(self.term) {
                        // The worker has not failed, so this makes no dead letter.
                        steps.wait(run, 0);
                    } else if deadline_ms <= log_ms && (ends_native || !holder.is_lease()) {
                        let run = JobRun { is_suspect: marks_suspects, ..run.clone() };
                        steps.fail(&run, &settings, log_ms, Duration::ZERO);
                    }
                }
                self.make_steps(id, queue.name, steps);
            }
        }
    }
}

impl Steps {
    /// Adds what the holder of a run says of its jobs at a log time.
    fn follow_verdict(
        &mut self,
        run: JobRun,
        holder: Holder,
        verdict: Verdict,
        settings: &QueueSettings,
        log_ms: u64,
    ) {
        match verdict {
            Verdict::Accept => {
                self.counted.accepted += run.count();
                self.updates.push(Update::Done(run.seqs));
            }
            Verdict::Release(delay) => {
                // A suspect is a job that may have crashed its worker. This worker has survived it.
                let run = JobRun { is_suspect: false, ..run };
                self.fail(&run, settings, log_ms, delay.unwrap_or(settings.retry_delay));
            }
            Verdict::Reject => self.set(&run, JobState::Rejected(log_ms)),
            Verdict::Renew(lease) => {
                let lease = lease.unwrap_or(settings.lease).min(LEASE_MAX);
                self.set(&run, JobState::Held(holder, log_ms + millis(lease)));
            }
        }
    }
}
