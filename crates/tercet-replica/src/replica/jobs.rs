//! Background jobs: work on files for which no client and no peer waits. The replica plans one job
//! at a time, and the driver runs it on any thread. So a slow disk delays the job, and nothing
//! else.
//!
//! The order is: the entry of a trim, a checkpoint of the table of requests, and the scrubber,
//! which looks for corrupt entries. After these, `values.log` and the streams take turns.

use tercet_raft::{Index, LogPos, Time};
use tercet_streams::{FoundRecords, PendingRecords, Reading};
use tercet_wal::{Disk, DiskFile, LoadedScrub, PendingScrub, WalError};

use super::maintenance::elapsed;
use super::trim::TrimJob;
use super::values::{ValuesFailure, ValuesJob};
use super::{Log, Replica, ReplicaPhase};
use crate::dedup::Checkpoint;
use crate::error::{Fatal, fatal};

/// A job from [`Replica::begin_job`]. Run it on any thread, and pass the result to
/// [`Replica::end_job`].
#[derive(Debug)]
#[must_use = "no other job begins until this one has ended"]
pub struct PendingJob<F>(BackgroundJob<F>);

#[derive(Debug)]
enum BackgroundJob<F> {
    Values(Box<ValuesJob<F>>),
    /// A store of the encoded table of requests.
    Checkpoint(Vec<u8>),
    /// A read of copies of records for `values.log`.
    Copies(PendingRecords<F>),
    Streams(Box<tercet_streams::StreamsJob<F>>),
    Trim(Box<TrimJob>),
    Scrub(PendingScrub<F>),
}

/// The result of a [`PendingJob`].
#[derive(Debug)]
#[must_use = "the replica waits for it"]
pub struct CompletedJob<F>(JobOutcome<F>);

#[derive(Debug)]
enum JobOutcome<F> {
    Values(Box<ValuesJob<F>>),
    Checkpoint,
    Copies(Box<Reading>),
    Streams(Box<tercet_streams::StreamsJob<F>>),
    Trim(Box<TrimJob>),
    Scrub(LoadedScrub),
}

impl<F: DiskFile> PendingJob<F> {
    /// Does the job in the replica's directory.
    pub fn run<D: Disk<File = F>>(self, disk: &mut D) -> CompletedJob<F> {
        CompletedJob(match self.0 {
            BackgroundJob::Values(mut job) => {
                job.run(disk);
                JobOutcome::Values(job)
            }
            BackgroundJob::Checkpoint(encoded) => {
                // An error does no harm: without the checkpoint, the next start reads more of the
                // log.
                let _ = Checkpoint::store(disk, &encoded);
                JobOutcome::Checkpoint
            }
            BackgroundJob::Copies(pending) => JobOutcome::Copies(Box::new(pending.read())),
            BackgroundJob::Streams(mut job) => {
                job.run(disk);
                JobOutcome::Streams(job)
            }
            BackgroundJob::Trim(mut job) => {
                job.run();
                JobOutcome::Trim(job)
            }
            BackgroundJob::Scrub(part) => JobOutcome::Scrub(part.load()),
        })
    }
}

impl<D: Disk> Log<D> {
    /// Returns the next job for `values.log`, if it is behind. If the entries of its next records
    /// are trimmed, their relocated copies are read first, which may take several jobs.
    fn begin_values_job(&mut self) -> Option<BackgroundJob<D::File>> {
        if !self.values.is_behind(&self.wal, self.applied) {
            return None;
        }
        let mut copies = Vec::new();
        let begun = self.copies.take();
        if let Some(missing) = self.values.missing().filter(|_| self.streams.has_catalog()) {
            let begun = begun.filter(|reading| reading.is_for_values(&missing));
            match self.find_records(
                begun.map_or_else(|| Reading::for_values(&missing), |reading| *reading),
            ) {
                Ok(FoundRecords::OnDisk(pending)) => return Some(BackgroundJob::Copies(pending)),
                Ok(FoundRecords::All(page)) if !page.records.is_empty() => copies = page.records,
                Ok(FoundRecords::All(_)) | Err(_) => {
                    self.values.stall();
                    return None;
                }
            }
        }
        Some(BackgroundJob::Values(Box::new(self.values.begin_job(
            &self.wal,
            copies,
            self.applied,
        ))))
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the next job, unless one is running. A driver passes `false` for `writes_values` for
    /// a few milliseconds after [`Self::needs_values`] became true, so that more lines go into one
    /// write.
    pub fn begin_job(&mut self, now: Time, writes_values: bool) -> Option<PendingJob<D::File>> {
        let ReplicaPhase::Running(log) = &mut self.phase else { return None };
        if log.has_job {
            return None;
        }
        let index = Index(log.applied);
        let job = if let Some(job) = log.planned_trim.take_job() {
            BackgroundJob::Trim(job)
        } else if log.derived.requests.needs_checkpoint(index.0, self.config.wal.segment_bytes)
            && !log.space.is_full()
            && let Some(term) = log.raft.term_at(index)
        {
            BackgroundJob::Checkpoint(log.derived.requests.checkpoint(LogPos { term, index }))
        } else if let Some(part) =
            log.repairs.begin_scrub(&log.wal, self.config.scrub_bytes_per_second, now)
        {
            BackgroundJob::Scrub(part)
        } else {
            let values = |log: &mut Log<D>| writes_values.then(|| log.begin_values_job()).flatten();
            let streams = |log: &mut Log<D>| {
                let job = log.streams.begin_job(&log.wal, elapsed(now), log.lead());
                job.map(Box::new).map(BackgroundJob::Streams)
            };
            if log.was_streams_job {
                values(log).or_else(|| streams(log))?
            } else {
                streams(log).or_else(|| values(log))?
            }
        };
        log.was_streams_job = matches!(job, BackgroundJob::Streams(_));
        log.has_job = true;
        Some(PendingJob(job))
    }

    /// Takes the result of the job that [`Self::begin_job`] returned.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn end_job(&mut self, now: Time, completed: CompletedJob<D::File>) -> Result<(), Fatal> {
        let (log, mut host) = self.running(now).expect("it has begun a job");
        log.has_job = false;
        match completed.0 {
            JobOutcome::Checkpoint => Ok(()),
            JobOutcome::Copies(reading) => {
                log.copies = Some(reading);
                Ok(())
            }
            JobOutcome::Streams(job) => log.end_streams_job(&mut host, *job),
            JobOutcome::Trim(job) => log.propose_trim(&mut host, *job),
            JobOutcome::Scrub(part) => log.end_scrub(&mut host, part),
            JobOutcome::Values(job) => match log.values.end_job(*job, host.disk, host.effects) {
                Ok(()) | Err(ValuesFailure::File(_)) => Ok(()),
                Err(ValuesFailure::Log(WalError::Faulty { index, .. })) => {
                    log.begin_repair(&mut host, index)
                }
                Err(ValuesFailure::Log(error)) => Err(fatal(error)),
                Err(ValuesFailure::Unsupported(what)) => Err(Fatal::Unsupported(what)),
                Err(ValuesFailure::Records(error)) => Err(Fatal::StateLost(error.to_string())),
            },
        }
    }

    /// Runs all jobs that are due on the calling thread.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn run_jobs(&mut self, now: Time) -> Result<(), Fatal> {
        let writes_values = true;
        while let Some(job) = self.begin_job(now, writes_values) {
            let completed = job.run(&mut self.disk);
            self.end_job(now, completed)?;
        }
        Ok(())
    }
}
