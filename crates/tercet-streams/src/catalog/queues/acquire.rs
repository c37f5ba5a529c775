//! A leader's decision on an *acquisition*: a request for jobs. The sender has read a *window* of
//! records, and says which of its numbers are *present*: they have a record. The leader picks among
//! them, by the state of the queue at the end of its log:
//!
//! ```text
//!  seq       3  4  5 │ 6  7  8  9       window 3..10, limit 3
//!  queue     w  h  w │ new              w waiting and due   h held
//!  present   ✓  ✓    │    ✓  ✓  ✓       3, 7 and 8 are acquired, 5 is done, and the cursor goes to 9
//! ```
//!
//! Jobs that wait go before new ones, which begin at the *cursor*. A *run* is a range of unfinished
//! jobs in the same state. The *holder* that gets the jobs is either a *lease*, which stands for
//! this one request, or a member of a Kafka group.

use std::ops::Range;
use std::time::Duration;

use super::partition::{Update, are_ordered, gaps, overlaps};
use super::steps::Steps;
use super::{HeldSuspects, QueueChange, QueueInfo};
use crate::catalog::Feature;
use crate::format::{Change, millis};
use crate::leader::draft::Draft;
use crate::{
    Acquired, Acquisition, ConsumerName, Holder, JobRun, JobState, LEASE_MAX, PENDING_MAX,
    QueueRefusal, QueueSettings, StreamRefusal,
};

/// The choice of jobs for one acquisition.
struct Choice<'a> {
    request: &'a Acquisition,
    /// The changes of the cursor and the jobs, for the entry.
    steps: Steps,
    /// The state that the jobs get.
    held: JobState,
    /// How many more it may take.
    left: u64,
    /// The jobs that it has taken, each range with its delivery count.
    jobs: Vec<(Range<u64>, u16)>,
}

impl<'a> Choice<'a> {
    /// Returns the parts of a run that have records. A trim may have come after the read.
    fn present(&self, run: &JobRun) -> impl Iterator<Item = JobRun> + use<'a> {
        let kept = self.steps.untrimmed(run);
        let parts = overlaps(kept.seqs.clone(), &self.request.present, |seqs| seqs);
        parts.map(move |(seqs, _)| kept.part(seqs))
    }

    /// Takes jobs from the beginning of a run while it may, and returns the number after the last.
    fn take(&mut self, run: &JobRun, deliveries: u16) -> u64 {
        let taken = run.seqs.start..run.seqs.end.min(run.seqs.start + self.left);
        self.left -= taken.end - taken.start;
        if !taken.is_empty() {
            let held = JobRun { deliveries, state: self.held, ..run.part(taken.clone()) };
            self.steps.updates.push(Update::Pending(held));
            self.jobs.push((taken.clone(), deliveries));
        }
        taken.end
    }

    /// Ends the jobs of a run whose records are gone.
    fn drop_missing(&mut self, run: &JobRun) {
        if run.letter.is_none() {
            let kept = self.steps.drop_trimmed(run);
            let missing = gaps(kept.seqs, &self.request.present, |seqs| seqs);
            self.steps.updates.extend(missing.map(Update::Done));
        }
    }

    /// Gives a lease the jobs that it holds, because the answer to its first request was lost.
    fn take_own(&mut self, queue: QueueInfo<'_>, id: u64) {
        self.left = PENDING_MAX.into();
        let runs = queue.partition(id).runs_in(self.request.window.clone());
        for run in runs.filter(|run| run.state.holder() == Some(self.request.holder)) {
            self.drop_missing(&run);
            for part in self.present(&run) {
                self.take(&part, run.deliveries);
            }
        }
    }

    /// Takes the jobs that wait and are due. One in its last attempts is taken only alone.
    fn take_due(&mut self, queue: QueueInfo<'_>, id: u64, settings: &QueueSettings, log_ms: u64) {
        let suspects = HeldSuspects::of(queue);
        for run in queue.partition(id).runs_in(self.request.window.clone()) {
            if !run.is_due(log_ms) || !suspects.admit(&run, settings) {
                continue;
            }
            self.drop_missing(&run);
            for part in self.present(&run) {
                if settings.delivers_alone(run.deliveries) {
                    // It takes this one job if it has none so far, and no further one in any case.
                    self.left = u64::from(self.jobs.is_empty());
                }
                let end = self.take(&part, run.deliveries.saturating_add(1));
                if run.deliveries > 0 {
                    self.steps.counted.redelivered += end - part.seqs.start;
                }
            }
        }
    }

    /// Takes at most `room` new jobs. The cursor also passes the holes after them.
    fn take_new(&mut self, room: u64) {
        let window = &self.request.window;
        let cursor = self.steps.cursor;
        // The records between the cursor and the window were not read, and must not be skipped.
        if cursor < window.start {
            return;
        }
        self.steps.cursor = cursor.max(window.end);
        self.left = self.left.min(room);
        for part in self.present(&JobRun::waiting(cursor..window.end)) {
            let end = self.take(&part, 1);
            if end < part.seqs.end {
                self.steps.cursor = end;
                return;
            }
        }
    }
}

/// Returns the jobs that a holder has in all partitions, if it is a lease.
fn runs_of_lease(queue: QueueInfo<'_>, holder: Holder) -> impl Iterator<Item = &JobRun> {
    let runs = queue.partitions().flat_map(|(_, partition)| partition.runs());
    runs.filter(move |run| holder.is_lease() && run.state.holder() == Some(holder))
}

const fn is_inside(seqs: &Range<u64>, window: &Range<u64>) -> bool {
    window.start <= seqs.start && seqs.end <= window.end
}

impl Draft<'_> {
    /// Picks jobs in the stream with an id, and adds the steps that give them to their holder.
    pub(super) fn acquire(
        &mut self,
        id: u64,
        name: &ConsumerName,
        request: &Acquisition,
    ) -> Result<Acquired, StreamRefusal> {
        let queue = self.queue(name)?;
        self.check_window(queue, id, request)?;
        let settings = queue.settings();
        let lease = request.lease.unwrap_or(settings.lease);
        let lease = lease.clamp(Duration::from_millis(1), LEASE_MAX);
        let mut choice = Choice {
            request,
            steps: Steps::of(queue, id),
            held: JobState::Held(request.holder, self.log_ms + millis(lease)),
            left: request.limit.min(PENDING_MAX).into(),
            jobs: Vec::new(),
        };

        let mut takes_new_jobs = false;
        let own = || runs_of_lease(queue, request.holder);
        if own().next().is_some() {
            // The request is a repetition. With the limit 0, its window was read for the jobs of
            // the lease. Another window may have only some of them, and the others would then wait
            // for the lease to end.
            if request.limit == 0 || own().all(|run| is_inside(&run.seqs, &request.window)) {
                choice.take_own(queue, id);
            }
        } else if request.limit > 0 {
            choice.take_due(queue, id, &settings, self.log_ms);
            let due = choice.jobs.len();
            choice.steps.pass_trimmed(queue, id);
            choice.take_new(self.room_for_new_jobs(queue, id, &settings));
            takes_new_jobs = choice.jobs.len() > due;
        }

        let Choice { steps, jobs, .. } = choice;
        // Nothing would change, so the sender has asked by an older state of the queue.
        if steps.updates.is_empty() && steps.cursor == queue.partition(id).cursor() {
            return Err(QueueRefusal::Outdated.into());
        }
        let acquired = Acquired { cursor: steps.cursor, lease, jobs };
        if takes_new_jobs && self.would_take_over(queue) {
            let owner = QueueChange::Owner(self.receipt.client.clone());
            self.change(id, Change::Queue(name.clone(), owner));
        }
        self.make_steps(id, name, steps);
        Ok(acquired)
    }

    /// Checks that the window of a request is in order, and that the queue may take jobs from it.
    fn check_window(
        &self,
        queue: QueueInfo<'_>,
        id: u64,
        request: &Acquisition,
    ) -> Result<(), StreamRefusal> {
        let Acquisition { window, present, .. } = request;
        let ends = self.catalog().ends(id).expect("the stream was looked up");
        let is_in_order = !window.is_empty()
            && are_ordered(&**present)
            && present.iter().all(|seqs| is_inside(seqs, window));
        if !is_in_order {
            return Err(StreamRefusal::Invalid("the records of an acquisition are out of order"));
        }
        let may_read = queue.has_cursor(id) || (queue.room() > 0 && self.is_in_reach(queue, id));
        if window.end > ends.next_seq() || !may_read {
            return Err(QueueRefusal::Outdated.into());
        }
        Ok(())
    }

    /// Returns whether the request's client becomes the new owner of a queue if it takes new jobs.
    /// The pending jobs count in the owner's share of the catalog.
    fn would_take_over(&self, queue: QueueInfo<'_>) -> bool {
        self.receipt.client != *queue.owner() && self.version().has(Feature::QueueOwners)
    }

    /// Returns how many new jobs the request's client may take in the stream with an id.
    fn room_for_new_jobs(&self, queue: QueueInfo<'_>, id: u64, settings: &QueueSettings) -> u64 {
        let pending = queue.partition(id).pending();
        let room = u64::from(settings.pending_max).saturating_sub(pending).min(queue.room());
        if !self.would_take_over(queue) {
            return room;
        }
        // A client whose share is full gets one job, and with it the queue. Dispatchers see only
        // the room of its owner, and would ask in vain.
        room.min(queue.room_for(&self.receipt.client).max(1))
    }
}
