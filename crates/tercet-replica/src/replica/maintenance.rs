//! Lets the streams work in the background: retention, compaction, cleaning and checkpoints.
//!
//! The streams know nothing of Raft. So twenty times a second, a leader describes its situation to
//! them as plain numbers, and hands what they propose to the core:
//!
//! ```text
//!  NodeView { the slowest member has entry 700, no disk is full, … }  ─►  Proposal::Trim { last: 500 }
//! ```

use std::time::Duration;

use tercet_raft::{Input, LogPos, Profile, RoleKind, Time};
use tercet_streams::{Lead, MachineFailure, NodeView, Proposal, StreamsJob};
use tercet_wal::{Disk, KIND_RELOCATE, WalError};

use super::trim::PlannedTrim;
use super::{Log, NodeParts, Replica};
use crate::dedup::KEPT_MS;
use crate::error::Fatal;
use crate::io::Effect;

/// How long a leader may read its log before it lets another node try.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// A quiet log gets the leader's time this many times within its shortest limit of age.
const STAMPS_PER_AGE: u32 = 64;
/// The shortest and the longest time between two such entries.
const STAMP_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_mins(10));

/// When a leader does something next.
#[derive(Default, Debug)]
pub(super) struct Timers {
    /// The next check whether the log needs the time.
    stamp_at: Time,
    /// When a leader that cannot decide on requests lets another node try.
    transfer_at: Option<Time>,
}

/// Returns a time as the streams count it.
pub(super) const fn elapsed(now: Time) -> Duration {
    Duration::from_micros(now.0)
}

impl<D: Disk> Replica<D> {
    /// Requests the checkpoints for a clean stop. Returns whether a job still has to store one.
    pub fn checkpoint_for_stop(&mut self, now: Time) -> bool {
        let Some((log, host)) = self.running(now) else { return false };
        // No answer is held back any longer to slow its writer.
        log.waiters.release(now, |_| false, host.effects);
        let requests = &mut log.derived.requests;
        let is_stopping = true;
        if log.streams.checkpoint_early(&log.wal, elapsed(now), log.space.is_full(), is_stopping) {
            requests.request_checkpoint();
        }
        let has_requests = requests.needs_checkpoint(log.applied, host.config.wal.segment_bytes);
        log.streams.has_catalog() && (log.streams.has_unstored() || has_requests)
    }
}

impl<D: Disk> Log<D> {
    /// Returns the term and the stamps of the next entry, if this node leads.
    pub(super) fn lead(&self) -> Option<Lead> {
        (self.raft.role() == RoleKind::Leader).then(|| Lead {
            term: self.raft.term().0,
            next_seq: self.encoder.next_seq,
            log_ms: self.encoder.log_time_ms,
            time_of_day_ms: self.encoder.time_of_day_ms,
            cluster_version: self.versions.cluster,
            generation: self.generation,
        })
    }

    /// Does what is due for the streams from time to time. It gives the answers that were held back
    /// to slow their writers, and lets the streams catch up with the log. When they are ready, it
    /// proposes what they plan.
    pub(super) fn maintain(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        self.waiters.release(host.now, |hold| self.streams.is_held(hold), host.effects);
        self.stamp_quiet_log(host)?;
        self.note_followers();
        let ticked =
            self.streams.tick(&self.wal, elapsed(host.now), self.lead(), self.space.is_full());
        let warning =
            |name| Effect::warning(format!("{name} is corrupt: it is made again from the log"));
        host.effects.extend(ticked.corrupt_file.map(warning));
        if ticked.has_checkpoint {
            self.derived.requests.request_checkpoint();
        }
        if let Err(MachineFailure::Wal(WalError::Faulty { index, .. })) = ticked.is_ready {
            self.repairs.suspect(index);
        } else if let Err(failure) = ticked.is_ready {
            return Err(failure.into());
        }
        let is_ready = matches!(ticked.is_ready, Ok(true));
        let catalog = self.streams.catalog();
        if !catalog.is_plain() && self.raft.faulty_count() > 0 {
            // A catalog has seen only committed entries.
            let pos = LogPos::new(catalog.term(), catalog.index());
            self.step(host, Input::KnownCommitted { pos })?;
        }
        if !is_ready {
            return self.step_aside(host);
        }
        self.timers.transfer_at = None;
        let view = self.view(host);
        // A sweep removes what is idle or unfinished. It comes before all other plans.
        let proposals = match self.lead().and_then(|lead| self.streams.sweep(&lead, &view)) {
            Some(sweep) => vec![sweep],
            None => self.streams.plan(&self.wal, view),
        };
        self.propose_all(host, proposals)
    }

    /// Describes the situation of this node to the streams.
    fn view(&self, host: &NodeParts<'_, D>) -> NodeView {
        let peers = self.raft.stored_on_peers().into_iter();
        // The slowest peer is sought among those that get records: a full disk may be spared them.
        let awaited =
            peers.filter(|(peer, _)| host.connected.contains(*peer) && !self.spares(*peer));
        NodeView {
            now: elapsed(host.now),
            log_ms: self.log_clock.read(host.now),
            retention: host.config.retention,
            group_retention: host.config.group_retention,
            slowest: awaited.map(|(_, stored)| stored.0).min().unwrap_or(u64::MAX),
            request_bytes: self.derived.requests.table().bytes(),
            request_ms: KEPT_MS,
            knows_head: self.knows_head(),
            is_trimming: self.awaits_trim() || !matches!(self.planned_trim, PlannedTrim::None),
            is_full: self.space.is_full(),
            has_full_peers: !self.space.full_peers().is_empty(),
            refuses_records: self.refuses_records(),
            has_lost_entry: self.raft.finds_no_copy(),
            has_unrepairable_entry: self.raft.unrepairable().is_some(),
            keys_max: host.config.compaction_keys_max,
        }
    }

    /// Takes the result of a job of the streams.
    pub(super) fn end_streams_job(
        &mut self,
        host: &mut NodeParts<'_, D>,
        job: StreamsJob<D::File>,
    ) -> Result<(), Fatal> {
        // The retention of tombstones counts from the time that the next entry will get.
        let lead = self.lead().map(|lead| Lead { log_ms: self.log_clock.read(host.now), ..lead });
        let passes = self.streams.passes();
        let ended = self.streams.end_job(&self.wal, elapsed(host.now), lead, job);
        if self.waiters.has_held() && self.streams.passes() > passes {
            // Writers wait for the next pass, so it does not wait for the next tick.
            self.check_files_at = host.now;
        }
        self.waiters.release(host.now, |hold| self.streams.is_held(hold), host.effects);
        match ended {
            Err(MachineFailure::Wal(WalError::Faulty { index, .. })) => {
                self.begin_repair(host, index)
            }
            proposals => self.propose_all(host, proposals?),
        }
    }

    /// Hands proposals to the core, up to the first one that is not appended.
    fn propose_all(
        &mut self,
        host: &mut NodeParts<'_, D>,
        proposals: Vec<Proposal>,
    ) -> Result<(), Fatal> {
        // Entries with copies of records wait here for the entry that they must be appended with.
        let mut group = Vec::new();
        for proposal in proposals {
            let entry = match proposal {
                Proposal::Entry(entry) if entry.is_continued() => {
                    group.push(entry);
                    continue;
                }
                Proposal::Entry(entry) => entry,
                Proposal::Trim { last, .. } if last < self.wal.first_index() => break,
                Proposal::Trim { last, corrupt } => return self.plan_trim(host, last, corrupt),
            };
            let body_bytes = group.iter().fold(entry.bytes(), |sum, earlier| sum + earlier.bytes())
                - tercet_wal::ENTRY_HEADER_BYTES;
            if entry.kind == KIND_RELOCATE
                && !self.streams.has_space_for_copies(&self.wal, self.space.is_full(), body_bytes)
            {
                self.streams.take_back(&self.wal, &entry);
                break;
            }
            group.push(entry);
            if !self.propose_together(host, std::mem::take(&mut group))? {
                break;
            }
        }
        Ok(())
    }

    /// Transfers leadership if this leader cannot decide on requests for long. Without its
    /// checkpoint it may have to read its whole log, while a follower is ready.
    fn step_aside(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        let can_hand_over = host.config.profile == Profile::Modern && self.raft.member_count() > 1;
        let due = self.timers.transfer_at.take().unwrap_or(host.now.after(READY_TIMEOUT));
        if self.lead().is_none() || !can_hand_over {
            return Ok(());
        }
        if host.now < due {
            self.timers.transfer_at = Some(due);
            return Ok(());
        }
        host.effects
            .push_back(Effect::info("another node is to lead, while this one reads its streams"));
        self.step(host, Input::TransferLeadership { to: None })
    }

    /// Appends a no-op now and then while records wait for a limit of age. Only entries carry the
    /// log time, so each restart would make the records of a quiet log younger.
    fn stamp_quiet_log(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        let unlogged = self.log_clock.unlogged(host.now);
        let (shortest, longest) = STAMP_INTERVAL;
        let is_idle = self.lead().is_some() && self.applied == self.wal.last_index();
        if !is_idle || unlogged < shortest || host.now < self.timers.stamp_at {
            return Ok(());
        }
        self.timers.stamp_at = host.now.after(shortest);
        let age = self.streams.shortest_age(host.config.retention.age, host.config.group_retention);
        let is_due = age.is_some_and(|age| unlogged >= (age / STAMPS_PER_AGE).min(longest));
        // The last bytes of a full disk are for votes and trims, so the no-op may not use them.
        let counts_as_records = true;
        if is_due && self.wal.has_space_for(1, 0, counts_as_records) {
            self.step(host, Input::AppendNoop)?;
        }
        Ok(())
    }
}
