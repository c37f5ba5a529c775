//! A leader with a slow disk. Heartbeats do not wait for the disk, so nobody else notices it.
//!
//! The followers commit without the leader's own copy. If they do that much sooner, one of them
//! should lead. If they do not, all disks are slow, and an election would only cost time.
//!
//! A write is *outrun* if the followers have committed it in at most a quarter of the time that it
//! takes here. If it is also *stalled*, the leader transfers its leadership. If it is *stuck*, the
//! leader steps down whatever the followers do.

use std::time::Duration;

use crate::event::Event;
use crate::raft::{PendingWrite, Raft, Role};
use crate::types::Time;

/// The followers do clearly better if they are this many times as fast.
const BETTER: u32 = 4;
/// A write is stalled after this many of the longest configured election timeouts.
const STALLED_TIMEOUTS: u32 = 5;
/// A write is stuck after this many of them, whatever the followers do.
const STUCK_TIMEOUTS: u32 = 40;

impl PendingWrite {
    /// Returns whether the followers had committed the write long before `now`.
    fn is_outrun(&self, now: Time) -> bool {
        self.committed_at.is_some_and(|at| at.since(self.since) * BETTER <= now.since(self.since))
    }
}

impl Raft {
    /// Returns for how long the followers have been clearly faster than this leader's disk, with
    /// every write. It is zero if they are not, or if this node does not lead.
    pub fn outrun_for(&self) -> Duration {
        let Role::Leader(leader) = &self.role else { return Duration::ZERO };
        leader.outrun_since.map_or(Duration::ZERO, |since| self.now.since(since))
    }

    /// Records which writes in flight are committed without this leader's copy.
    pub(super) fn note_committed_writes(&mut self) {
        if self.commit <= self.durable {
            return;
        }
        let committed = self.writes.partition_point(|write| write.last <= self.commit);
        let writes = self.writes.range_mut(..committed).rev();
        for write in writes.take_while(|write| write.committed_at.is_none()) {
            write.committed_at = Some(self.now);
        }
    }

    /// Compares a write that has become durable with what the followers took for it.
    pub(crate) fn compare_write(&mut self, write: &PendingWrite) {
        let is_outrun = write.is_outrun(self.now);
        if let Some(leader) = self.leading() {
            leader.outrun_since = is_outrun.then(|| leader.outrun_since.unwrap_or(write.since));
        }
    }

    /// Transfers leadership if the disk is stalled and those of the followers are not. Steps down
    /// if it is stuck. Returns whether this node still leads.
    pub(super) fn check_disk(&mut self) -> bool {
        let (now, term, timeout) = (self.now, self.term(), self.config.election_timeout_max);
        let Some(oldest) = self.writes.front().copied().filter(|_| self.is_modern()) else {
            return true;
        };
        let (waited, stalled) = (now.since(oldest.since), timeout * STALLED_TIMEOUTS);
        if waited < stalled {
            return true;
        }
        // A disk whose last write was very slow, too, gets four times as long as that one took.
        if waited >= (timeout * STUCK_TIMEOUTS).max(self.delays.write * BETTER) {
            self.event(Event::DiskStalled { term });
            self.become_follower(term, None);
            return false;
        }
        // On storage that all nodes share, the followers stall in one of the next writes. So they
        // keep up only if they were quick with each write that they have committed, and the first
        // one that is still `open` has waited less than a timeout.
        let open = self.writes.partition_point(|write| write.committed_at.is_some());
        let is_quick = |write: &PendingWrite| {
            write.committed_at.is_none_or(|at| at.since(write.since) * BETTER <= waited)
        };
        let keep_up = self.writes.get(open).is_none_or(|next| now.since(next.since) < timeout)
            && self.writes.iter().all(is_quick);
        let Some(leader) = self.leading() else { return false };
        let may_try = leader.transfer.is_none() && leader.hand_over_at <= now;
        if oldest.is_outrun(now) && keep_up && may_try {
            // If the transfer fails, clients are served for a while before the next one.
            leader.hand_over_at = now.after(stalled);
            self.event(Event::DiskStalled { term });
            self.lead_transfer(None);
        }
        true
    }
}
