//! Writing and syncing the log. The core's writes are first *staged*: they wait in memory. A
//! *flush* takes all that is staged to the disk, with one sync:
//!
//! ```text
//!  begin_flush ─► the driver writes and syncs, on any thread ─► end_flush ─► the core: "durable"
//! ```
//! The replica takes inputs meanwhile, and stages their writes for the next flush. A flush writes a
//! *frame* of entries, or else stores a trim or prepares files.

use std::time::Duration;

use tercet_raft::{Input, Profile, Time};
use tercet_wal::{CompletedWrite, Disk, PlannedWrite, WriteResult};

use super::{Log, Replica};
use crate::error::{Fatal, fatal};
use crate::health::{SLOW_FOR, SlowDisk};
use crate::io::Effect;

impl<D: Disk> Log<D> {
    fn needs_flush(&self) -> bool {
        let can_write = self.wal.is_staged() && !self.space.blocks_writes();
        can_write || self.wal.is_trimming() || self.repairs.has_copies()
    }
}

impl<D: Disk> Replica<D> {
    /// Returns whether a flush is needed. The previous one must end before [`Self::begin_flush`] is
    /// called.
    pub fn needs_flush(&self) -> bool {
        self.log().is_some_and(Log::needs_flush)
    }

    /// Returns the number of entries that the next flush writes.
    pub fn staged_count(&self) -> usize {
        self.log().map_or(0, |log| log.wal.staged_count())
    }

    /// Returns the size of the entries that the next flush writes, in bytes.
    pub fn staged_bytes(&self) -> usize {
        self.log().map_or(0, |log| log.wal.staged_bytes())
    }

    /// Returns whether requests should wait, because entries arrive faster than segments are made.
    /// None of them counts as durable until one write has taken all that is staged.
    pub fn is_draining(&self) -> bool {
        self.log().is_some_and(|log| log.wal.partial_writes() > 1 && !log.space.is_unwritable())
    }

    /// Writes and syncs everything that is staged, and applies the entries that are committed. It
    /// does the work of [`Self::begin_flush`] and [`Self::end_flush`] on the calling thread.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    pub fn flush(&mut self, now: Time) -> Result<(), Fatal> {
        while let Some(pending) = self.begin_flush(now)? {
            let completed = pending.write(&mut self.disk).sync();
            self.end_flush(now, completed)?;
        }
        Ok(())
    }

    /// Plans the next write of the log. Write and sync it on any thread, and pass the result to
    /// [`Self::end_flush`]. Until then the replica takes inputs as usual. `None` means that there
    /// is nothing to write.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    ///
    /// # Panics
    /// Panics if the previous flush has not ended.
    pub fn begin_flush(&mut self, now: Time) -> Result<Option<PlannedWrite<D::File>>, Fatal> {
        let Some((log, mut host)) = self.running(now) else { return Ok(None) };
        // Repairs have their own sync.
        log.write_repairs(&mut host)?;
        if !log.needs_flush() {
            return Ok(None);
        }
        let pending = log.wal.begin_write().map_err(fatal)?;
        // Remember the last write of the core that this frame makes durable. If `unsynced` is set,
        // the frame is a second attempt, and holds the same writes as the first.
        if pending.as_ref().is_some_and(PlannedWrite::is_frame) && log.unsynced.is_none() {
            log.unsynced = log.staged.take();
        }
        Ok(pending)
    }

    /// Ends a flush. If it made entries durable, informs the core, and applies those that are
    /// committed.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop. The writes that failed were not acknowledged.
    pub fn end_flush(
        &mut self,
        now: Time,
        completed: CompletedWrite<D::File>,
    ) -> Result<(), Fatal> {
        let Some((log, mut host)) = self.running(now) else { return Ok(()) };
        match log.wal.end_write(completed).map_err(fatal)? {
            WriteResult::Frame => {
                let has_space = true;
                log.note_write(has_space, host.effects);
                // `values.log` may have been emptied to make room for a trim.
                log.resume_values();
                let write = log.unsynced.take().expect("a flush that ends was begun");
                log.step(&mut host, Input::Durable { write })
            }
            WriteResult::Trim => log.end_trim(&mut host),
            WriteResult::NoSpace => {
                let has_space = false;
                log.note_write(has_space, host.effects);
                if log.awaits_trim() {
                    log.values.make_room_for_trim();
                }
                Ok(())
            }
            WriteResult::NoSpaceToTrim => {
                log.values.make_room_for_trim();
                Ok(())
            }
            WriteResult::Files => {
                // A burst of new segments could use up the reserve between two regular checks.
                log.check_free_space(host.disk, host.effects);
                Ok(())
            }
        }
    }

    /// Records the duration of a flush, from its write to the end of its sync. The flush ended at
    /// `now`.
    ///
    /// If the disk has become slow and the followers do clearly better, a leader of the modern
    /// profile transfers leadership, at most once a minute. Slow means ten times the usual
    /// duration, for two seconds.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn note_sync(&mut self, now: Time, took: Duration) -> Result<(), Fatal> {
        let Some((log, mut host)) = self.running(now) else { return Ok(()) };
        match log.health.note(now, took) {
            None => {}
            Some(None) => {
                host.effects.push_back(Effect::info("the disk is as fast as usual again"));
            }
            Some(Some(SlowDisk { usual, latest })) => {
                host.effects.push_back(Effect::warning(format!(
                    "the disk has become slow: a sync takes {latest:.1?}, usually {usual:.1?}"
                )));
            }
        }
        let hands_over = host.config.slow_disk_hand_over
            && host.config.profile == Profile::Modern
            && log.raft.outrun_for() >= SLOW_FOR
            && log.health.should_hand_over(now);
        if hands_over {
            log.step(&mut host, Input::TransferLeadership { to: None })?;
        }
        Ok(())
    }
}
