//! Corrupt entries: finding them, and replacing them with intact copies.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::{Envelope, FetchOutcome, Index, Input, LogPos, Message, Time};
use tercet_wal::{Disk, EntryHeader, StoredEntries, WalError};

use super::{FILES_INTERVAL, Incoming, Log, Phase, Replica};
use crate::content::{KIND_RECORDS, kind_of, meta_of};
use crate::dedup::LoggedRequest;
use crate::error::{Fatal, fatal};
use crate::io::{Effect, PeerMessage};

/// The minimum time between the end of one scrub of the whole log and the start of the next.
const SCRUB_PASS_MIN: Duration = Duration::from_secs(60);
/// The maximum time for a scrub of the whole log. The scrubber reads a very long log faster.
const SCRUB_PASS_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The position of the scrubber: the next index to read, and the time from which it may continue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scrub {
    next: u64,
    again_at: Time,
}

impl Scrub {
    pub(super) const fn new(now: Time) -> Self {
        Self { next: 1, again_at: now }
    }
}

/// Returns how many bytes per second to scrub in a log of `log_bytes`. `per_second` is the minimum.
fn scrub_rate(per_second: u64, log_bytes: u64) -> u64 {
    per_second.max(log_bytes / SCRUB_PASS_MAX.as_secs())
}

impl<D: Disk> Replica<D> {
    /// Reports the entry that a read found corrupt, and scrubs the next part of the log.
    pub(super) fn look_for_damage(&mut self, now: Time) -> Result<(), Fatal> {
        let per_second = self.config.scrub_bytes_per_second;
        let Phase::Running(log) = &mut self.phase else {
            return Ok(());
        };
        let mut damaged: Vec<u64> = log.suspect.take().into_iter().collect();
        if per_second > 0 && log.scrub.again_at <= now {
            let slices = Duration::from_secs(1).as_millis() / FILES_INTERVAL.as_millis();
            let per_second = scrub_rate(per_second, log.wal.bytes());
            let budget = (per_second / u64::try_from(slices).unwrap_or(1)).max(1);
            let (next, found) = log.wal.scrub(log.scrub.next, budget).map_err(fatal)?;
            log.scrub.next = next;
            if next == 1 {
                log.scrub.again_at = now.after(SCRUB_PASS_MIN);
            }
            damaged.extend(found);
        }
        for index in damaged {
            self.found_damage(now, index)?;
        }
        Ok(())
    }

    /// Records that an entry is corrupt, and starts its repair.
    fn found_damage(&mut self, now: Time, index: u64) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            return Ok(());
        };
        if index < log.wal.first_index() {
            return Ok(());
        }
        log.wal.note_faulty(index).map_err(fatal)?;
        if !log.raft.is_faulty(Index(index)) {
            let text = format!("entry {index} is damaged on this disk: a whole copy is looked for");
            self.effects.push_back(Effect::warning(text));
        }
        // The node has copies of its latest entries in memory, so it can repair them without a
        // peer.
        if let Ok(StoredEntries::InMemory(copy)) = log.wal.find(index, index, 0) {
            log.repairs.extend(copy);
        }
        self.step(now, Input::Faulty { index: Index(index) }, Incoming::default())
    }

    /// Writes the intact copies of corrupt entries to their places in the log, and informs the
    /// core.
    pub(super) fn write_repairs(&mut self, now: Time) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else {
            return Ok(());
        };
        if log.repairs.is_empty() {
            return Ok(());
        }
        let arrived = std::mem::take(&mut log.repairs);
        let repaired = log.wal.repair(&arrived).map_err(fatal)?;
        for entry in arrived.iter().filter(|entry| repaired.contains(&entry.header.index)) {
            let EntryHeader { index, time_ms, .. } = entry.header;
            let Phase::Running(log) = &mut self.phase else {
                return Ok(());
            };
            log.log_clock.note(time_ms, now);
            log.homes.note(entry);
            log.revocations.note(entry);
            if log.unknown_requests.remove(&index)
                && let Some(request) = LoggedRequest::of(entry)
            {
                log.requests.insert(request);
            }
            let input = Input::Repaired { index: Index(index), kind: kind_of(entry) };
            self.step(now, input, Incoming::default())?;
        }
        let text = format!("{} of the log were repaired", entries(repaired.len()));
        if !repaired.is_empty() {
            self.effects.push_back(Effect::info(text));
        }
        Ok(())
    }
}

impl<D: Disk> Log<D> {
    /// Records in the log and in the core that an entry is corrupt.
    pub(super) fn note_damage(&mut self, now: Time, index: u64) -> Result<(), Fatal> {
        self.wal.note_faulty(index).map_err(fatal)?;
        self.raft.step(now, Input::Faulty { index: Index(index) });
        Ok(())
    }

    /// Returns the header of an entry. If the entry is corrupt, the header comes from its
    /// descriptor.
    pub(super) fn header_of(&mut self, index: u64) -> Result<EntryHeader, Fatal> {
        match self.wal.header(index) {
            Err(WalError::Faulty { .. }) => {
                self.wal.note_faulty(index).map_err(fatal)?;
                self.suspect.set(Some(index));
                self.wal.header(index).map_err(fatal)
            }
            header => header.map_err(fatal),
        }
    }

    /// Handles a corrupt entry while the start reads the log. `remember` is whether its request
    /// must be known.
    pub(super) fn note_damaged_entry(&mut self, header: &EntryHeader, remember: bool) {
        self.next_seq = header.first_seq + u64::from(header.record_count);
        if header.kind == KIND_RECORDS && remember {
            self.unknown_requests.insert(header.index);
        }
    }

    /// Sends an entry to a peer whose own copy is corrupt.
    pub(super) fn send_fetched(
        &mut self,
        now: Time,
        mut envelope: Envelope,
        pos: LogPos,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let entries = match self.wal.read(pos.index.0, pos.index.0, u64::MAX) {
            Err(WalError::Faulty { index, .. }) => {
                self.note_damage(now, index)?;
                return Ok(());
            }
            read => read.map_err(fatal)?,
        };
        let meta = meta_of(&entries[0]);
        envelope.message = Message::FetchReply { pos, outcome: FetchOutcome::Whole(meta) };
        let to = envelope.to;
        let cluster_id = self.cluster_id;
        let message = PeerMessage::Raft { cluster_id, envelope, entries };
        effects.push_back(Effect::Send { to, message });
        Ok(())
    }
}

/// Returns "one entry", or for example "7 entries".
pub(super) fn entries(count: usize) -> String {
    if count == 1 { "one entry".to_owned() } else { format!("{count} entries") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_is_read_faster() {
        const MIB: u64 = 1 << 20;
        assert_eq!(scrub_rate(MIB, 0), MIB);
        assert_eq!(scrub_rate(MIB, 500_000 * MIB), MIB);
        assert_eq!(scrub_rate(MIB, 6_048_000 * MIB), 10 * MIB, "ten times as much in a week");
    }
}
