//! The work for the disk: the writes of the log, and background jobs such as `values.log`. The
//! driver hands each to a worker thread, so that heartbeats and their answers never wait.

use std::time::{Duration, Instant};

use tercet_replica::Fatal;

use super::Driver;
use super::syncer::SyncedWrite;

/// How long lines for `values.log` wait before they are written. Lines that follow within this time
/// go into the same write.
const VALUES_DELAY: Duration = Duration::from_millis(5);

impl Driver<'_> {
    /// Takes the results of the write and of the job that have ended.
    pub(super) fn collect_disk_work(&mut self) -> Result<(), Fatal> {
        if let Some(synced) = self.syncer.take() {
            self.end_flush(synced)?;
        }
        if let Some(completed) = self.jobs.take() {
            let began = self.job_began.take().expect("a job that ends was begun");
            self.replica.end_job(self.now(), completed)?;
            self.log_pass();
            if self.replica.compares_values() {
                // After a start, gigabytes may have to be compared. Pause for as long as this part
                // took, so that the disk has time for other work.
                self.values_due = Some(Instant::now() + began.elapsed());
            }
        }
        Ok(())
    }

    /// Begins the next write of the log, unless one is running.
    pub(super) fn flush(&mut self) -> Result<(), Fatal> {
        if self.syncer.is_busy() || !self.replica.needs_flush() {
            return Ok(());
        }
        let begun = Instant::now();
        match self.replica.begin_flush(self.now())? {
            Some(pending) => {
                self.desk.metrics.begin_flush(begun);
                self.syncer.begin(pending, begun, self.desk.lab.sync_delay());
            }
            // The replica has repaired corrupt entries instead, which may have effects.
            None => self.act(),
        }
        Ok(())
    }

    /// Reports the end of a write to the replica. If it succeeded, what was written is durable.
    fn end_flush(&mut self, SyncedWrite { completed, took }: SyncedWrite) -> Result<(), Fatal> {
        let now = self.now();
        self.replica.end_flush(now, completed)?;
        let Some(took) = took else {
            self.desk.metrics.end_flush();
            return Ok(());
        };
        self.desk.metrics.observe_flush(took);
        self.desk.reporter.synced(took);
        self.replica.note_sync(now, took)
    }

    /// Begins the next background job, unless one is running. Schedules the write of new lines.
    pub(super) fn begin_job(&mut self) {
        if self.job_began.is_some() {
            return;
        }
        let now = Instant::now();
        // New lines wait from the first turn that sees them. The time is cleared when a job begins
        // at or after it.
        let due = self.values_due.unwrap_or(now + VALUES_DELAY);
        self.values_due = self.replica.needs_values().then_some(due);
        let are_values_due = due <= now;
        if let Some(job) = self.replica.begin_job(self.now(), are_values_due) {
            self.jobs.begin(job);
            self.job_began = Some(now);
            self.values_due.take_if(|due| *due <= now);
        }
    }

    /// Waits for the disk before the node stops: `values.log` must have the records that were
    /// acknowledged, and checkpoints let the next start pass an entry that has become corrupt.
    pub(super) fn finish_disk_work(&mut self) -> Result<(), Fatal> {
        if let Some(synced) = self.syncer.wait() {
            self.end_flush(synced)?;
        }
        self.replica.flush(self.now())?;
        // To make `values.log` anew may take minutes. So no job begins after a second, and the next
        // start does the rest.
        let end = Instant::now() + Duration::from_secs(1);
        loop {
            let has_work =
                self.replica.checkpoint_for_stop(self.now()) || self.replica.needs_values();
            self.act();
            if has_work && Instant::now() < end {
                self.values_due = Some(Instant::now());
                self.begin_job();
            }
            if self.job_began.take().is_none() {
                return Ok(());
            }
            let completed = self.jobs.wait();
            self.replica.end_job(self.now(), completed)?;
        }
    }
}
