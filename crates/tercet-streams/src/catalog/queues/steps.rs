//! The steps of jobs in one partition, while a leader collects them for an entry. No job waits
//! without its record: one whose record is trimmed ends here, and counts as lost.
//!
//! A *step* gives some jobs a new state, or ends them. It takes them as a *run*: a range of
//! unfinished jobs in the same state. The caller begins with [`Steps::of`], adds steps, and passes
//! them to `make_steps`, which makes one change of the entry from them.

use std::time::Duration;

use super::partition::Update;
use super::{QueueChange, QueueInfo};
use crate::format::{Change, millis};
use crate::leader::draft::Draft;
use crate::{ConsumerName, JobRun, JobState, LEASE_MAX, QueueSettings, QueueTotals};

pub(super) struct Steps {
    /// The first record that was never delivered, after these steps.
    pub(super) cursor: u64,
    /// The new states, in any order.
    pub(super) updates: Vec<Update>,
    /// What the steps add to the totals of the queue.
    pub(super) counted: QueueTotals,
    /// The cursor before these steps.
    old_cursor: u64,
    /// The first record of the stream that is kept.
    first_seq: u64,
}

impl Steps {
    /// Begins the steps of a queue in the stream with an id.
    pub(super) fn of(queue: QueueInfo<'_>, id: u64) -> Self {
        let cursor = queue.partition(id).cursor;
        let first_seq = queue.catalog.ends(id).expect("the stream was looked up").first_seq();
        let counted = QueueTotals::default();
        Self { cursor, updates: Vec::new(), counted, old_cursor: cursor, first_seq }
    }

    /// Returns the jobs of a run that no trim has reached. There may be none.
    pub(super) fn untrimmed(&self, run: &JobRun) -> JobRun {
        // Such a job is read from its dead letter, and does not need its own record.
        if run.letter.is_some() {
            return run.clone();
        }
        run.part(run.seqs.start.max(self.first_seq).min(run.seqs.end)..run.seqs.end)
    }

    /// Ends the jobs of a run whose records are trimmed, and returns the others.
    pub(super) fn drop_trimmed(&mut self, run: &JobRun) -> JobRun {
        let kept = self.untrimmed(run);
        if run.seqs.start < kept.seqs.start {
            self.lose(&run.part(run.seqs.start..kept.seqs.start));
        }
        kept
    }

    pub(super) fn lose(&mut self, run: &JobRun) {
        self.counted.lost += run.count();
        self.updates.push(Update::Done(run.seqs.clone()));
    }

    /// Moves the cursor past the trimmed records. A queue that had no cursor has not lost them
    /// here: either they were never its jobs, or their trim has counted them.
    pub(super) fn pass_trimmed(&mut self, queue: QueueInfo<'_>, id: u64) {
        let trimmed = self.first_seq.saturating_sub(self.cursor);
        self.cursor += trimmed;
        if queue.has_cursor(id) {
            self.counted.lost += trimmed;
        }
    }

    pub(super) fn set(&mut self, run: &JobRun, state: JobState) {
        self.updates.push(Update::Pending(JobRun { state, ..run.clone() }));
    }

    /// Lets jobs wait until a log time.
    pub(super) fn wait(&mut self, run: &JobRun, due_ms: u64) {
        let kept = self.drop_trimmed(run);
        if kept.count() > 0 {
            self.set(&kept, JobState::Waiting(due_ms));
        }
    }

    /// Ends an attempt that has failed at a log time.
    pub(super) fn fail(
        &mut self,
        run: &JobRun,
        settings: &QueueSettings,
        log_ms: u64,
        delay: Duration,
    ) {
        if run.deliveries >= settings.deliveries_max {
            self.set(run, JobState::Exhausted(log_ms));
        } else if delay.is_zero() {
            // It is due at any time, also for a node whose log time is a little behind.
            self.wait(run, 0);
        } else {
            self.wait(run, log_ms + millis(delay.min(LEASE_MAX)));
        }
    }

    fn is_empty(&self) -> bool {
        self.updates.is_empty()
            && self.cursor == self.old_cursor
            && self.counted == QueueTotals::default()
    }
}

impl Draft<'_> {
    /// Adds the steps of a queue in the stream with an id, if there are any.
    pub(super) fn make_steps(&mut self, id: u64, name: &ConsumerName, steps: Steps) {
        if steps.is_empty() {
            return;
        }
        let Steps { cursor, mut updates, counted, .. } = steps;
        updates.sort_unstable_by_key(|update| update.seqs().start);
        updates.dedup_by(|next, update| update.join(next));
        let change = QueueChange::Jobs { cursor, updates, counted };
        self.change(id, Change::Queue(name.clone(), change));
    }
}
