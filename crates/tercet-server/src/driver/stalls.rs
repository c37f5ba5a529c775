//! Notices that a node waits in vain although it has a leader: for the copy of a corrupt entry, for
//! a commit, or for the entries that a read needs. Heartbeats pass in all these cases.
//!
//! A wait is a *stall* if it stays at one index of the log for `STALL`. Each diagnosis of the node
//! takes a sample with `note_stalls`. The other methods report what the samples have shown.

use std::ops::Range;
use std::time::{Duration, Instant};

use tercet_client::explain::no_intact_copy;
use tercet_client::{ApiError, Outcome, Reason};
use tercet_raft::{Index, Profile, RoleKind};
use tercet_streams::Name;

use super::Driver;

/// A wait for a commit or for entries is a stall after this time.
const STALL: Duration = Duration::from_secs(5);
/// The most time that one sample adds to a wait, so that a pause of this process is no stall.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(1);
/// The most streams whose lost records a status names.
const LOST_STREAMS_MAX: usize = 10;

/// A wait that does not advance.
#[derive(Debug, Default)]
struct Stall {
    /// The index that is waited at; `None` if nothing waits.
    index: Option<u64>,
    /// For how long it has been that index.
    waited: Duration,
}

impl Stall {
    /// Adds `elapsed` if the wait is still at the same index, and begins anew otherwise.
    fn note(&mut self, index: Option<u64>, elapsed: Duration) {
        if index.is_some() && index == self.index {
            self.waited += elapsed;
        } else {
            *self = Self { index, waited: Duration::ZERO };
        }
    }

    /// Returns how long the wait has lasted, if it is still at this index and is a stall.
    fn stalled_at(&self, index: u64) -> Option<Duration> {
        (self.index == Some(index) && self.waited >= STALL).then_some(self.waited)
    }
}

#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// A corrupt entry of which no member has an intact copy.
    pub(super) unrepairable: Option<Index>,
    /// The wait for the commit index to move.
    commit: Stall,
    /// The wait of linearizable reads for an entry that this node has not applied yet.
    reads: Stall,
    /// When the last sample was taken.
    noted_at: Option<Instant>,
}

impl Driver<'_> {
    /// Samples the three waits: for an intact copy, for a commit, and for the entries of reads.
    pub(super) fn note_stalls(&mut self, now: Instant) {
        let Some(raft) = self.replica.raft() else {
            self.stalls = Stalls::default();
            return;
        };
        // The core forgets at each election which peers lack a copy. So an entry that was found
        // unrepairable stays so here, for as long as it is corrupt.
        let known = self.stalls.unrepairable.filter(|index| raft.is_faulty(*index));
        // Once the entry is applied, only the leader knows whether anybody needs its records.
        let is_needed = |index: &Index| {
            index.0 > self.replica.catalog_index()
                || self.leads() && !self.replica.trims_corrupt(index.0)
        };
        self.stalls.unrepairable = known.or_else(|| raft.unrepairable()).filter(is_needed);
        // Full and slow disks have their own diagnoses.
        let has_space = !self.replica.alarms().disk_full;
        let awaits_commit = match raft.role() {
            // Its disk has entries that are not committed. It can commit them only with an entry of
            // its own term (§5.4.2).
            RoleKind::Leader => raft.commit() < raft.durable() && raft.last().term == raft.term(),
            RoleKind::Quarantined => false,
            RoleKind::Follower | RoleKind::PreCandidate | RoleKind::Candidate => {
                // A modern leader begins its term with an empty entry, so a commit in this term is
                // due. In the paper's Raft, none is due until a client appends a record.
                let expects_commit_in_term = self.local.profile == Profile::Modern;
                expects_commit_in_term && !raft.committed_own_term()
            }
        };
        // The time without a leader does not count.
        let elapsed = match self.stalls.noted_at.replace(now) {
            Some(before) if raft.live_leader().is_some() => {
                now.duration_since(before).min(SAMPLE_TIME_MAX)
            }
            Some(_) | None => Duration::ZERO,
        };
        self.stalls.commit.note((awaits_commit && has_space).then_some(raft.commit().0), elapsed);
        let awaited = if has_space { self.replica.awaited_by_reads() } else { None };
        self.stalls.reads.note(awaited, elapsed);
    }

    /// Returns for how many milliseconds commits have been stalled, or 0.
    pub(super) fn commit_stalled_ms(&self) -> u64 {
        let waited =
            self.replica.raft().and_then(|raft| self.stalls.commit.stalled_at(raft.commit().0));
        waited.map_or(0, |waited| u64::try_from(waited.as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn are_reads_stalled(&self) -> bool {
        self.replica
            .awaited_by_reads()
            .is_some_and(|index| self.stalls.reads.stalled_at(index).is_some())
    }

    /// Names the live records in an entry without an intact copy, with the commands that delete
    /// them.
    pub(super) fn lost_records(&self) -> Vec<String> {
        if self.stalls.unrepairable.is_none() {
            return Vec::new();
        }
        let lost = self.replica.lost_records();
        let describe = |(stream, Range { start, end }): (Name, Range<u64>)| {
            let last = end - 1;
            let records = if start == last {
                format!("record {last}")
            } else {
                format!("records {start} to {last}")
            };
            format!(
                "no intact entry holds {records} of {stream}. To delete all up to record {last}: \
                 tercet trim --stream {stream} --before {end}"
            )
        };
        lost.into_iter().take(LOST_STREAMS_MAX).map(describe).collect()
    }

    /// Returns the error for a request that needs an entry of which no intact copy is left.
    pub(super) fn unrepairable_error(&self) -> Option<ApiError> {
        let mut error =
            ApiError::new(Reason::Overloaded, no_intact_copy(self.stalls.unrepairable?.0));
        error.retry_after_ms = Some(1000);
        Some(error.with_outcome(Outcome::NotAppended))
    }

    /// Returns that error if the entry keeps this node from applying its log. A read would wait for
    /// ever, or find an empty log.
    pub(super) fn blocked_by_damage(&self) -> Option<ApiError> {
        let is_blocked = self.stalls.unrepairable?.0 > self.replica.catalog_index();
        if is_blocked { self.unrepairable_error() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_wait_at_one_index_is_a_stall() {
        let mut wait = Stall::default();
        let steps = [
            (Some(1), None),
            (Some(2), None),
            (Some(2), None),
            (Some(2), Some(6)),
            (None, None),
            (Some(2), None),
        ];
        for (index, stalled) in steps {
            wait.note(index, Duration::from_secs(3));
            assert_eq!(wait.stalled_at(2), stalled.map(Duration::from_secs));
            assert_eq!(wait.stalled_at(3), None);
        }
    }
}
