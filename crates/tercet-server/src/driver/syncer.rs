//! Writes and syncs the log on a worker thread, one write at a time.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_wal::{CompletedWrite, FileDisk, PendingWrite, RealFile};
use tokio::sync::Notify;

use super::worker::Worker;

/// The result of a write and its sync.
#[derive(Debug)]
pub(crate) struct Synced {
    pub(crate) completed: CompletedWrite<RealFile>,
    /// The time that both took. `None` if the write only made or deleted files.
    pub(crate) took: Option<Duration>,
}

/// The worker thread and the write that it is running.
#[derive(Debug)]
pub(crate) struct Syncer {
    thread: Worker<(PendingWrite<RealFile>, Instant, Duration), Synced>,
    is_busy: bool,
}

impl Syncer {
    /// Starts the worker thread.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(mut disk: FileDisk) -> io::Result<Self> {
        let sync = move |(pending, begun, delay): (PendingWrite<RealFile>, Instant, Duration)| {
            let is_frame = pending.is_frame();
            let unsynced = pending.write(&mut disk);
            std::thread::sleep(delay);
            let completed = unsynced.sync();
            Synced { completed, took: is_frame.then(|| begun.elapsed()) }
        };
        Ok(Self { thread: Worker::start("tercet-sync", sync)?, is_busy: false })
    }

    pub(crate) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Begins a write. No other one may be running. The lab adds `delay` to its sync.
    pub(crate) fn begin(
        &mut self,
        pending: PendingWrite<RealFile>,
        begun: Instant,
        delay: Duration,
    ) {
        self.thread.begin((pending, begun, delay));
        self.is_busy = true;
    }

    /// Returns a notification that fires when a write has ended. It may also fire for one that was
    /// already taken.
    pub(crate) fn ended(&self) -> Arc<Notify> {
        self.thread.ended()
    }

    /// Returns the running write if it has ended.
    pub(crate) fn take(&mut self) -> Option<Synced> {
        self.thread.take().inspect(|_| self.is_busy = false)
    }

    /// Blocks until the running write has ended, if there is one.
    pub(crate) fn wait(&mut self) -> Option<Synced> {
        std::mem::take(&mut self.is_busy).then(|| self.thread.wait())
    }
}
