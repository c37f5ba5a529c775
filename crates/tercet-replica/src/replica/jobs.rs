//! Background jobs: work on files for which no client and no peer waits. The replica plans one job
//! at a time, and the driver runs it on any thread. So a slow disk delays the job, and nothing else.

use tercet_raft::{Index, LogPos, Time};
use tercet_wal::{Disk, DiskFile, LoadedScrub, PendingScrub, WalError};

use super::values::{ValuesFailure, ValuesJob};
use super::{Phase, Replica};
use crate::dedup::Checkpoint;
use crate::error::{Fatal, fatal};

/// A job from [`Replica::begin_job`]. Run it on any thread, and pass the result to
/// [`Replica::end_job`].
#[derive(Debug)]
#[must_use = "no other job begins until this one has ended"]
pub struct PendingJob<F>(Job<F>);

#[derive(Debug)]
enum Job<F> {
    Values(Box<ValuesJob<F>>),
    Checkpoint(Vec<u8>),
    Scrub(PendingScrub<F>),
}

/// The result of a [`PendingJob`].
#[derive(Debug)]
#[must_use = "the replica waits for it"]
pub struct CompletedJob<F>(Done<F>);

#[derive(Debug)]
enum Done<F> {
    Values(Box<ValuesJob<F>>),
    Checkpoint,
    Scrub(LoadedScrub),
}

impl<F: DiskFile> PendingJob<F> {
    /// Does the job in the replica's directory.
    pub fn run<D: Disk<File = F>>(self, disk: &mut D) -> CompletedJob<F> {
        CompletedJob(match self.0 {
            Job::Values(mut job) => {
                job.run(disk);
                Done::Values(job)
            }
            Job::Checkpoint(encoded) => {
                // An error does no harm: without the checkpoint, the next start reads more of the log.
                let _ = Checkpoint::store(disk, &encoded);
                Done::Checkpoint
            }
            Job::Scrub(part) => Done::Scrub(part.load()),
        })
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the next job, unless one is running. A driver passes `false` for `writes_values` for a
    /// few milliseconds after [`Self::needs_values`] became true, so that more lines go into one write.
    pub fn begin_job(&mut self, now: Time, writes_values: bool) -> Option<PendingJob<D::File>> {
        let Phase::Running(log) = &mut self.phase else { return None };
        if log.has_job {
            return None;
        }
        let index = Index(log.applied);
        let job = if log.requests.needs_checkpoint(index.0, self.config.wal.segment_bytes)
            && !log.space.is_full()
            && let Some(term) = log.raft.term_at(index)
        {
            Job::Checkpoint(log.requests.checkpoint(LogPos { term, index }))
        } else if let Some(part) =
            log.repairs.begin_scrub(&log.wal, self.config.scrub_bytes_per_second, now)
        {
            Job::Scrub(part)
        } else if writes_values && log.values.is_behind(&log.wal, log.applied) {
            Job::Values(Box::new(log.values.begin_job(&log.wal, log.first_seq, log.applied)))
        } else {
            return None;
        };
        log.has_job = true;
        Some(PendingJob(job))
    }

    /// Takes the result of the job that [`Self::begin_job`] returned.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn end_job(&mut self, now: Time, completed: CompletedJob<D::File>) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { unreachable!("it has begun a job") };
        log.has_job = false;
        match completed.0 {
            Done::Checkpoint => Ok(()),
            Done::Scrub(part) => self.end_scrub(now, part),
            Done::Values(job) => {
                match log.values.end_job(*job, &mut self.disk, &mut self.effects) {
                    Ok(()) | Err(ValuesFailure::File(_)) => Ok(()),
                    Err(ValuesFailure::Log(WalError::Faulty { index, .. })) => {
                        self.begin_repair(now, index)
                    }
                    Err(ValuesFailure::Log(error)) => Err(fatal(error)),
                    Err(ValuesFailure::Unsupported(what)) => Err(Fatal::Unsupported(what)),
                    Err(ValuesFailure::Records(error)) => Err(Fatal::StateLost(error.to_string())),
                }
            }
        }
    }

    /// Runs all jobs that are due on the calling thread.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn run_jobs(&mut self, now: Time) -> Result<(), Fatal> {
        while let Some(job) = self.begin_job(now, true) {
            let completed = job.run(&mut self.disk);
            self.end_job(now, completed)?;
        }
        Ok(())
    }
}
