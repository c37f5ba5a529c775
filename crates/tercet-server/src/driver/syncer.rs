//! Writes and syncs the log on a worker thread, one write at a time.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_wal::{CompletedWrite, FileDisk, PlannedWrite, RealFile};
use tokio::sync::Notify;

use super::worker::Worker;

/// The result of a write and its sync.
#[derive(Debug)]
pub(crate) struct SyncedWrite {
    pub(crate) completed: CompletedWrite<RealFile>,
    /// The time that both took. `None` if the write only made or deleted files.
    pub(crate) took: Option<Duration>,
}

/// A write on its way to the worker thread.
#[derive(Debug)]
struct SyncOrder {
    pending: PlannedWrite<RealFile>,
    begun: Instant,
    /// The time that the lab adds to the sync.
    delay: Duration,
}

/// The worker thread and the write that it is running.
#[derive(Debug)]
pub(crate) struct Syncer {
    thread: Worker<SyncOrder, SyncedWrite>,
    /// When the running write was begun.
    begun: Option<Instant>,
    /// The time that the last write of entries took, with its sync.
    latest: Duration,
}

impl Syncer {
    /// Starts the worker thread.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(mut disk: FileDisk) -> io::Result<Self> {
        let sync = move |SyncOrder { pending, begun, delay }| {
            let is_frame = pending.is_frame();
            let unsynced = pending.write(&mut disk);
            std::thread::sleep(delay);
            let completed = unsynced.sync();
            SyncedWrite { completed, took: is_frame.then(|| begun.elapsed()) }
        };
        Ok(Self {
            thread: Worker::start("tercet-sync", sync)?,
            begun: None,
            latest: Duration::ZERO,
        })
    }

    pub(crate) const fn is_busy(&self) -> bool {
        self.begun.is_some()
    }

    pub(crate) const fn begun(&self) -> Option<Instant> {
        self.begun
    }

    /// Returns when the running write ends if it takes as long as the last one.
    pub(crate) fn expected_end(&self) -> Option<Instant> {
        Some(self.begun? + self.latest)
    }

    /// Begins a write. No other one may be running. The lab adds `delay` to its sync.
    pub(crate) fn begin(
        &mut self,
        pending: PlannedWrite<RealFile>,
        begun: Instant,
        delay: Duration,
    ) {
        assert!(!self.is_busy(), "one write runs at a time");
        self.thread.begin(SyncOrder { pending, begun, delay });
        self.begun = Some(begun);
    }

    /// Returns a notification that fires when a write has ended. It may also fire for one that was
    /// already taken.
    pub(crate) fn ended(&self) -> Arc<Notify> {
        self.thread.ended()
    }

    /// Returns the running write if it has ended.
    pub(crate) fn take(&mut self) -> Option<SyncedWrite> {
        let synced = self.thread.take()?;
        self.begun = None;
        if let Some(took) = synced.took {
            self.latest = took;
        }
        Some(synced)
    }

    /// Blocks until the running write has ended, if there is one.
    pub(crate) fn wait(&mut self) -> Option<SyncedWrite> {
        self.begun.take()?;
        Some(self.thread.wait())
    }
}
