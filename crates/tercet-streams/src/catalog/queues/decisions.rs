//! A leader's decisions on queues, apart from acquisitions.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::time::Duration;

use super::partition::{Update, are_ordered, gaps};
use super::{ITEM_BYTES, QueueChange, QueueInfo, QueuePartition};
use crate::catalog::{Feature, Group};
use crate::format::{Change, millis};
use crate::leader::draft::{Draft, changed_settings};
use crate::{
    ConsumerName, DEFAULT_ID, GroupKind, Holder, JobRun, JobState, LEASE_MAX, QueueAction,
    QueueRefusal, QueueSettings, QueueTotals, SettingChanges, SettingsReach, StreamRefusal,
    Verdict,
};

/// The size of an entry's changes from which a sweep leaves further partitions to the next one.
const SWEEP_BYTES_MAX: usize = 1 << 20;

const OUT_OF_ORDER: StreamRefusal =
    StreamRefusal::Invalid("the request names a job twice, or a number that no record can have");

/// The steps of jobs in one partition, while they are collected.
pub(super) struct Steps {
    pub(super) cursor: u64,
    pub(super) updates: Vec<Update>,
    pub(super) counted: QueueTotals,
}

impl Steps {
    pub(super) fn of(partition: &QueuePartition) -> Self {
        Self { cursor: partition.cursor, updates: Vec::new(), counted: QueueTotals::default() }
    }

    /// Ends the jobs among `seqs` that are before `first_seq`, and counts them as lost.
    pub(super) fn drop_trimmed(&mut self, seqs: &Range<u64>, first_seq: u64) {
        let trimmed = seqs.start..seqs.end.min(first_seq);
        if !trimmed.is_empty() {
            self.counted.lost += trimmed.end - trimmed.start;
            self.updates.push((trimmed, None));
        }
    }

    fn set(&mut self, run: &JobRun, state: JobState) {
        self.updates.push((run.seqs.clone(), Some((run.deliveries, state))));
    }

    /// Ends an attempt that has failed at a log time.
    fn fail(&mut self, run: &JobRun, settings: &QueueSettings, log_ms: u64, delay: Duration) {
        match run.deliveries >= settings.deliveries_max {
            true => self.set(run, JobState::Exhausted(log_ms)),
            false => self.set(run, JobState::Waiting(due_ms(log_ms, delay))),
        }
    }
}

/// Without a delay a job is due at any time, also for a node whose log time is a little behind.
fn due_ms(log_ms: u64, delay: Duration) -> u64 {
    if delay.is_zero() { 0 } else { log_ms + millis(delay.min(LEASE_MAX)) }
}

/// Returns each of these numbers as a range.
fn ranges_of(seqs: &[u64]) -> Result<Vec<Range<u64>>, StreamRefusal> {
    let ranges = Vec::from_iter(seqs.iter().map(|seq| *seq..seq.saturating_add(1)));
    (are_ordered(&ranges) && !seqs.contains(&0)).then_some(ranges).ok_or(OUT_OF_ORDER)
}

impl Draft<'_> {
    pub(super) fn queue(&self, name: &ConsumerName) -> Result<QueueInfo<'_>, StreamRefusal> {
        Ok(self.catalog().queue(name.as_str()).ok_or(QueueRefusal::NotFound)?)
    }

    /// Returns whether the settings of a queue hold for the stream with an id.
    pub(super) fn is_in_reach(&self, queue: QueueInfo<'_>, id: u64) -> bool {
        self.catalog().name_of(id).is_some_and(|stream| queue.reach().has(stream.as_str()))
    }

    pub(super) fn make_steps(&mut self, id: u64, name: &ConsumerName, steps: Steps) {
        let Steps { cursor, mut updates, counted } = steps;
        updates.sort_unstable_by_key(|(seqs, _)| seqs.start);
        updates.dedup_by(|(next, next_job), (seqs, job)| {
            let joins = seqs.end == next.start && job == next_job;
            seqs.end = if joins { next.end } else { seqs.end };
            joins
        });
        self.change(
            id,
            Change::Queue(name.clone(), QueueChange::Jobs { cursor, updates, counted }),
        );
    }

    /// Adds a step of a queue in the stream with an id, and its results.
    pub(crate) fn step_queue(
        &mut self,
        id: u64,
        name: &ConsumerName,
        action: &QueueAction,
    ) -> Result<(), StreamRefusal> {
        self.version().require(Feature::Queues)?;
        match action {
            QueueAction::Acquire(request) => {
                let acquired = self.acquire(id, name, request)?;
                self.results.extend(acquired.to_results());
                return Ok(());
            }
            QueueAction::Create(settings, cursors) => self.create_queue(name, settings, cursors),
            QueueAction::Configure(changes) => {
                self.queue(name)?;
                self.configure_group(name, changes)
            }
            QueueAction::Begin(cursors) => self.begin_queue(name, cursors),
            QueueAction::Reset(cursors) => {
                self.reset_queue(name, cursors).map(|()| self.retire_dead_letters(name))
            }
            QueueAction::Acknowledge(holder, verdicts) => {
                self.acknowledge(id, name, *holder, verdicts)
            }
            QueueAction::ReleaseAll(holder) => self.release_all(name, *holder),
            QueueAction::GiveUp(seqs) => self.give_up(id, name, seqs),
            QueueAction::Revive(seqs) => self.revive(id, name, seqs),
            QueueAction::Retried(seqs, count) => self.note_retried(id, name, seqs, *count),
        }?;
        self.results.push(id);
        Ok(())
    }

    fn create_queue(
        &mut self,
        name: &ConsumerName,
        settings: &SettingChanges,
        cursors: &[(u64, u64)],
    ) -> Result<(), StreamRefusal> {
        if let Ok(queue) = self.queue(name) {
            let wanted = QueueSettings::of(&changed_settings(&BTreeMap::new(), settings)?);
            return Ok((queue.settings() == wanted).then_some(()).ok_or(QueueRefusal::Exists)?);
        }
        self.check_kind(name, GroupKind::Share)?;
        let mut old = self.group(name);
        let topic = settings.iter().find(|(name, _)| name == QueueSettings::TOPIC);
        if let Some((_, Some(topic))) = topic {
            // Settings that a neighbour has stored under this name must not apply to the new queue.
            if !SettingsReach::of(&old.settings).has(topic) {
                old.settings.clear();
            }
            old.settings.remove(SettingsReach::SETTING);
        }
        let settings = changed_settings(&old.settings, settings)?;
        self.set_group(name, Group { kind: GroupKind::Share, settings, ..old })?;
        self.retire_dead_letters(name);
        self.begin_queue(name, cursors)
    }

    /// Keeps retries from the dead letters so far. Their jobs may be done: by an earlier queue with this name, after a
    /// reset, or by a retry while the queue last had this topic for them.
    pub(crate) fn retire_dead_letters(&mut self, name: &ConsumerName) {
        let Ok(queue) = self.queue(name) else { return };
        let count = queue.row.totals.dead.saturating_sub(queue.row.totals.retried);
        let letters = queue.settings().dead_letters.and_then(|it| self.catalog().find(it.as_str()));
        let end = letters.map(|(id, stream)| (id, stream.extent.next_seq));
        if let Some((id, next_seq)) = end.or((count > 0).then_some((DEFAULT_ID, 0))) {
            self.change(id, Change::Queue(name.clone(), QueueChange::Retried { next_seq, count }));
        }
    }

    fn begin_queue(
        &mut self,
        name: &ConsumerName,
        cursors: &[(u64, u64)],
    ) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let new = cursors.iter().filter(|(id, _)| !queue.has_cursor(*id));
        self.reset_queue(name, &Vec::from_iter(new.map(|(id, seq)| (*id, Some(*seq)))))
    }

    /// A stream may have been deleted since its id was looked up, and is then left out.
    fn reset_queue(
        &mut self,
        name: &ConsumerName,
        cursors: &[(u64, Option<u64>)],
    ) -> Result<(), StreamRefusal> {
        self.queue(name)?;
        for (id, cursor) in cursors {
            let (queue, catalog) = (self.queue(name)?, self.catalog());
            let Some(stream) = catalog.get(*id).filter(|it| !it.name.is_internal()) else {
                continue;
            };
            let seqs = catalog.seqs_of(stream);
            if cursor.is_some() && !self.is_in_reach(queue, *id) {
                return Err(QueueRefusal::Outdated.into());
            }
            if cursor.is_some()
                && !queue.has_cursor(*id)
                && !catalog.consumers.usage.has_room(queue.owner(), ITEM_BYTES)
            {
                return Err(StreamRefusal::TooManyPositions);
            }
            let cursor = cursor.map(|seq| seq.clamp(seqs.start, seqs.end));
            self.change(*id, Change::Queue(name.clone(), QueueChange::Reset(cursor)));
        }
        Ok(())
    }

    /// A held job stays pending even if its record is trimmed. So only its true holder can append its results.
    fn acknowledge(
        &mut self,
        id: u64,
        name: &ConsumerName,
        holder: Holder,
        verdicts: &[(Range<u64>, Verdict)],
    ) -> Result<(), StreamRefusal> {
        let (queue, log_ms) = (self.queue(name)?, self.log_ms);
        let (settings, partition) = (queue.settings(), queue.partition(id));
        let mut named = Vec::from_iter(verdicts.iter().map(|(seqs, _)| seqs));
        named.sort_unstable_by_key(|seqs| seqs.start);
        are_ordered(named).then_some(()).ok_or(OUT_OF_ORDER)?;
        let mut steps = Steps::of(partition);
        for (seqs, verdict) in verdicts {
            if let Some(done) = gaps(seqs.clone(), partition.runs(), |run| &run.seqs).next() {
                return Err(QueueRefusal::NotHeld(done.start).into());
            }
            for run in partition.runs_in(seqs.clone()) {
                if run.state.holder() != Some(holder) {
                    return Err(QueueRefusal::NotHeld(run.seqs.start).into());
                }
                match *verdict {
                    Verdict::Accept => {
                        steps.counted.accepted += run.count();
                        steps.updates.push((run.seqs, None));
                    }
                    Verdict::Release(delay) => {
                        steps.fail(&run, &settings, log_ms, delay.unwrap_or(settings.retry_delay));
                    }
                    Verdict::Reject => steps.set(&run, JobState::Rejected(log_ms)),
                    Verdict::Renew(lease) => {
                        let lease = lease.unwrap_or(settings.lease).min(LEASE_MAX);
                        steps.set(&run, JobState::Held(holder, log_ms + millis(lease)));
                    }
                }
            }
        }
        if !steps.updates.is_empty() {
            self.make_steps(id, name, steps);
        }
        Ok(())
    }

    fn release_all(&mut self, name: &ConsumerName, holder: Holder) -> Result<(), StreamRefusal> {
        let held = self.queue(name)?.partitions().filter_map(|(id, partition)| {
            let own = partition.runs().iter().filter(|run| run.state.holder() == Some(holder));
            let release = Verdict::Release(Some(Duration::ZERO));
            let verdicts = Vec::from_iter(own.map(|run| (run.seqs.clone(), release)));
            (!verdicts.is_empty()).then_some((id, verdicts))
        });
        let held = Vec::from_iter(held);
        held.into_iter()
            .try_for_each(|(id, verdicts)| self.acknowledge(id, name, holder, &verdicts))
    }

    fn give_up(&mut self, id: u64, name: &ConsumerName, seqs: &[u64]) -> Result<(), StreamRefusal> {
        let partition = self.queue(name)?.partition(id);
        let mut steps = Steps::of(partition);
        for seqs in ranges_of(seqs)? {
            let run = partition.runs_in(seqs.clone()).next();
            run.and_then(|run| run.state.dead_since()).ok_or(QueueRefusal::Outdated)?;
            steps.updates.push((seqs, None));
            steps.counted.dead += 1;
        }
        steps.updates.first().ok_or(QueueRefusal::Outdated)?;
        self.make_steps(id, name, steps);
        Ok(())
    }

    /// After a reset, a job may be pending or new already, and is then left as it is.
    fn revive(&mut self, id: u64, name: &ConsumerName, seqs: &[u64]) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let (partition, most) = (queue.partition(id), queue.settings().pending_max);
        let is_done = |seqs: &Range<u64>| {
            seqs.end <= partition.cursor && partition.runs_in(seqs.clone()).next().is_none()
        };
        let mut steps = Steps::of(partition);
        let done = ranges_of(seqs)?.into_iter().filter(is_done);
        steps.updates.extend(done.map(|seqs| (seqs, Some((0, JobState::Waiting(0))))));
        let room = u64::from(most).saturating_sub(partition.pending).min(queue.room());
        if steps.updates.len() as u64 > room {
            return Err(QueueRefusal::Full.into());
        } else if !steps.updates.is_empty() {
            self.make_steps(id, name, steps);
        }
        Ok(())
    }

    fn note_retried(
        &mut self,
        id: u64,
        name: &ConsumerName,
        seqs: &Range<u64>,
        count: u64,
    ) -> Result<(), StreamRefusal> {
        let is_new = self.queue(name)?.retried_before(id) <= seqs.start
            && seqs.end <= self.catalog().extent(id).next_seq
            && count <= seqs.end.saturating_sub(seqs.start);
        is_new.then_some(()).ok_or(QueueRefusal::Outdated)?;
        let change = QueueChange::Retried { next_seq: seqs.end, count };
        self.change(id, Change::Queue(name.clone(), change));
        Ok(())
    }

    /// Ends the leases that have run out or belong to an earlier term, and the waiting jobs that are trimmed.
    pub(super) fn sweep_queues(&mut self, ends_leases: bool) {
        let (catalog, log_ms) = (self.catalog().clone(), self.log_ms);
        for queue in catalog.queues_from(Bound::Unbounded).filter(|it| it.row.pending > 0) {
            let settings = queue.settings();
            for (id, partition) in queue.partitions().filter(|(_, it)| it.pending > 0) {
                let first_seq = catalog.ends(id).expect("a cursor has its stream").first_seq();
                let mut steps = Steps::of(partition);
                for run in partition.runs() {
                    match run.state {
                        // The worker has not failed, so this makes no dead letter.
                        JobState::Held(holder, _) if holder.is_stale_in(self.term) => {
                            steps.set(run, JobState::Waiting(0));
                        }
                        JobState::Held(holder, deadline_ms)
                            if deadline_ms <= log_ms && (ends_leases || !holder.is_lease()) =>
                        {
                            steps.fail(run, &settings, log_ms, Duration::ZERO);
                        }
                        JobState::Waiting(_) => steps.drop_trimmed(&run.seqs, first_seq),
                        JobState::Held(..) | JobState::Rejected(_) | JobState::Exhausted(_) => {}
                    }
                }
                if self.change_bytes() > SWEEP_BYTES_MAX {
                    return;
                } else if !steps.updates.is_empty() {
                    self.make_steps(id, queue.name, steps);
                }
            }
        }
    }
}
