//! Writing and syncing what is staged.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tercet_raft::{Input, Profile, RoleKind, Time};
use tercet_wal::{Disk, PendingSync, WalError};

use super::{Incoming, Log, Phase, Replica};
use crate::error::{Fatal, fatal};
use crate::health::SlowDisk;
use crate::io::Effect;

impl<D: Disk> Replica<D> {
    /// Returns whether a flush is needed. The previous one must end before [`Self::begin_flush`] is
    /// called.
    pub fn needs_flush(&self) -> bool {
        let waits = |log: &Log<D>| log.staged.is_some() || log.repairs.has_copies();
        self.log().is_some_and(waits)
    }

    /// Returns the number of entries that the next flush writes.
    pub fn staged_count(&self) -> usize {
        self.log().map_or(0, |log| log.wal.staged_count())
    }

    /// Returns the size of the entries that the next flush writes, in bytes.
    pub fn staged_bytes(&self) -> usize {
        self.log().map_or(0, |log| log.wal.staged_bytes())
    }

    /// Writes and syncs everything that is staged, and applies the entries that are committed. It
    /// does the work of [`Self::begin_flush`] and [`Self::end_flush`] on the calling thread.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    pub fn flush(&mut self, now: Time) -> Result<(), Fatal> {
        while let Some(unsynced) = self.begin_flush(now)? {
            self.end_flush(now, unsynced.sync())?;
        }
        Ok(())
    }

    /// Writes everything that is staged. Sync the returned value on any thread, and pass the result
    /// to [`Self::end_flush`]. Until then the replica takes inputs as usual. `None` means that
    /// there is nothing to sync.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    ///
    /// # Panics
    /// Panics if the previous flush has not ended.
    pub fn begin_flush(&mut self, now: Time) -> Result<Option<PendingSync<D::File>>, Fatal> {
        // Repairs have their own sync.
        self.write_repairs(now)?;
        let Phase::Running(log) = &mut self.phase else {
            return Ok(None);
        };
        match log.wal.write(&mut self.disk) {
            Ok(unsynced) => {
                log.unsynced = log.staged.take();
                Ok(unsynced)
            }
            Err(WalError::Full) => {
                // Nothing was written. Everything stays staged until the disk has space.
                log.note_full(true, &mut self.effects);
                Ok(None)
            }
            Err(error) => Err(fatal(error)),
        }
    }

    /// Ends a flush. `synced` is the result of syncing the value from [`Self::begin_flush`].
    /// Informs the core that the write is durable, and applies the entries that are committed.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    pub fn end_flush(&mut self, now: Time, synced: io::Result<()>) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            return Ok(());
        };
        log.wal.note_synced(synced).map_err(fatal)?;
        let write = log.unsynced.take().expect("a flush that ends was begun");
        self.step(now, Input::Durable { write }, Incoming::default())
    }

    /// Records the duration of a flush, from its write to the end of its sync. The flush ended at
    /// `now`.
    ///
    /// If the disk has become slow, a leader of the modern profile transfers leadership, at most
    /// once a minute. Slow means ten times the usual duration, for two seconds.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn note_sync(&mut self, now: Time, took: Duration) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            return Ok(());
        };
        match log.health.note(now, took) {
            None => return Ok(()),
            Some(None) => {
                self.effects.push_back(Effect::info("the disk is as fast as usual again"));
                return Ok(());
            }
            Some(Some(SlowDisk { usual, latest })) => {
                self.effects.push_back(Effect::warning(format!(
                    "the disk has become slow: a sync takes {latest:.1?}, usually {usual:.1?}"
                )));
            }
        }
        let hands_over = self.config.slow_disk_hand_over
            && self.config.profile == Profile::Modern
            && log.raft.role() == RoleKind::Leader
            && log.health.should_hand_over(now);
        if hands_over {
            self.step(now, Input::TransferLeadership { to: None }, Incoming::default())?;
        }
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Records whether the disk is full, and reports a change.
    pub(super) fn note_full(&mut self, full: bool, effects: &mut VecDeque<Effect>) {
        if full != self.disk_full {
            self.disk_full = full;
            effects.push_back(Effect::warning(if full {
                "the disk is full: new records are refused until there is space again"
            } else {
                "there is space on the disk again: new records are accepted"
            }));
        }
        if !full {
            self.values.retry();
        }
    }
}
