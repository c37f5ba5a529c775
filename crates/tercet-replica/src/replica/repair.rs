//! Corrupt entries: finding them, and replacing them with intact copies.
//!
//! ```text
//!  a read fails (a *suspect*), or the scrubber finds an entry
//!    ─► begin_repair: the log and the core note it as faulty, and the core asks the peers
//!    ─► a copy arrives, from a peer or from this node's memory
//!    ─► write_repairs: the next flush writes it in its place
//! ```
//! The *scrubber* reads the whole log again and again, a small part at a time, so that it finds a
//! corrupt entry before a client needs it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::{Envelope, FetchOutcome, Index, Input, LogPos, Message, Time};
use tercet_wal::{
    Disk, Entry, EntryHeader, LoadedScrub, PendingScrub, StoredEntries, Wal, WalError,
};

use super::{FILES_INTERVAL, Log, NodeParts};
use crate::content::{KIND_RECORDS, kind_of, meta_of};
use crate::error::{Fatal, fatal};
use crate::io::Effect;

/// The minimum time between the end of one scrub of the whole log and the start of the next.
const SCRUB_PASS_MIN: Duration = Duration::from_secs(60);
/// The maximum time for a scrub of the whole log. The scrubber reads a very long log faster.
const SCRUB_PASS_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The search for corrupt entries, and the copies that will replace them.
#[derive(Debug)]
pub(super) struct RepairSearch {
    /// Intact copies of corrupt entries. The next flush writes them.
    copies: Vec<Entry>,
    /// An entry that a read found corrupt. A read does not change the replica otherwise.
    suspect: Cell<Option<u64>>,
    /// The next index that the scrubber reads.
    scrub_next: u64,
    /// The time from which the scrubber may continue.
    scrub_at: Time,
}

impl RepairSearch {
    pub(super) fn new(now: Time) -> Self {
        Self {
            copies: Vec::new(),
            suspect: Cell::new(None),
            scrub_next: 1,
            scrub_at: now.after(FILES_INTERVAL),
        }
    }

    /// Records that a read found an entry corrupt. [`Replica::tick`] reports it to the core.
    pub(super) fn suspect(&self, index: u64) {
        self.suspect.set(Some(index));
    }

    /// Records that the log is truncated from this index on. Another entry may get the suspect's
    /// index.
    pub(super) fn truncate(&mut self, from: u64) {
        self.suspect.get_mut().take_if(|index| *index >= from);
    }

    pub(super) fn add_copies(&mut self, copies: impl IntoIterator<Item = Entry>) {
        self.copies.extend(copies);
    }

    pub(super) const fn has_copies(&self) -> bool {
        !self.copies.is_empty()
    }

    pub(super) fn drop_copies(&mut self) {
        self.copies.clear();
    }

    /// Returns the next part of the log to scrub, if that is due at `per_second` bytes or more.
    pub(super) fn begin_scrub<D: Disk>(
        &mut self,
        wal: &Wal<D>,
        per_second: u64,
        now: Time,
    ) -> Option<PendingScrub<D::File>> {
        if per_second == 0 || now < self.scrub_at {
            return None;
        }
        // A part can begin at each check of the files, so it gets that share of a second's bytes.
        let slices = Duration::from_secs(1).as_millis() / FILES_INTERVAL.as_millis();
        let budget = scrub_rate(per_second, wal.bytes()) / u64::try_from(slices).unwrap_or(1);
        let part = wal.begin_scrub(self.scrub_next, budget.max(1));
        if part.is_none() {
            self.scrub_next = 1;
            self.scrub_at = now.after(SCRUB_PASS_MIN);
        }
        part
    }
}

/// Returns how many bytes per second to scrub in a log of `log_bytes`. `per_second` is the minimum.
fn scrub_rate(per_second: u64, log_bytes: u64) -> u64 {
    per_second.max(log_bytes / SCRUB_PASS_MAX.as_secs())
}

impl<D: Disk> Log<D> {
    /// Starts the repair of the entry that a read found corrupt.
    pub(super) fn repair_suspect(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        let suspect = self.repairs.suspect.take();
        suspect.map_or(Ok(()), |index| self.begin_repair(host, index))
    }

    /// Verifies a part of the log that the scrubber has loaded, and schedules the next one.
    pub(super) fn end_scrub(
        &mut self,
        host: &mut NodeParts<'_, D>,
        part: LoadedScrub,
    ) -> Result<(), Fatal> {
        let now = host.now;
        let (next, corrupt) = self.wal.end_scrub(part).map_err(fatal)?;
        let per_second = scrub_rate(host.config.scrub_bytes_per_second, self.wal.bytes());
        // The pause is counted from when the part was due, because a job begins only at a tick.
        let due = Some(self.repairs.scrub_at)
            .filter(|due| now.since(*due) <= FILES_INTERVAL)
            .unwrap_or(now);
        let pause = Duration::from_micros(part.bytes * 1_000_000 / per_second);
        self.repairs.scrub_next = next;
        // At the end of the log, the scrubber begins again with index 1, after a rest.
        self.repairs.scrub_at =
            if next == 1 { now.after(SCRUB_PASS_MIN) } else { due.after(pause) };
        corrupt.into_iter().try_for_each(|index| self.begin_repair(host, index))
    }

    /// Records that an entry is corrupt, and starts its repair.
    pub(super) fn begin_repair(
        &mut self,
        host: &mut NodeParts<'_, D>,
        index: u64,
    ) -> Result<(), Fatal> {
        // The report may come from a read that began before a repair.
        if index < self.wal.first_index() || self.wal.is_intact_on_disk(index) {
            return Ok(());
        }
        self.wal.note_faulty(index).map_err(fatal)?;
        if !self.raft.is_faulty(Index(index)) {
            let text = format!("entry {index} is damaged on this disk: a whole copy is looked for");
            host.effects.push_back(Effect::warning(text));
        }
        // The node has copies of its latest entries in memory, so it can repair them without a
        // peer.
        if let Ok(StoredEntries::InMemory(copy)) = self.wal.find(index, index, 0) {
            self.repairs.add_copies(copy);
        }
        self.step(host, Input::Faulty { index: Index(index) })
    }

    /// Writes the intact copies of corrupt entries to their places in the log, and informs the
    /// core.
    pub(super) fn write_repairs(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        if !self.repairs.has_copies() {
            return Ok(());
        }
        let arrived = std::mem::take(&mut self.repairs.copies);
        let repaired = self.wal.repair(&arrived).map_err(fatal)?;
        for entry in arrived.iter().filter(|entry| repaired.contains(&entry.header.index)) {
            self.log_clock.note_repaired(&entry.header, host.now);
            self.derived.repair(entry);
            let input = Input::Repaired { index: Index(entry.header.index), kind: kind_of(entry) };
            self.step(host, input)?;
        }
        let text = format!("repaired {} of the log", entries(repaired.len()));
        if !repaired.is_empty() {
            host.effects.push_back(Effect::info(text));
        }
        Ok(())
    }

    /// Records in the log and in the core that an entry is corrupt.
    pub(super) fn note_corrupt(&mut self, now: Time, index: u64) -> Result<(), Fatal> {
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
                self.repairs.suspect(index);
                self.wal.header(index).map_err(fatal)
            }
            header => header.map_err(fatal),
        }
    }

    /// Handles a corrupt entry while the start reads the log. `remember` is whether its request
    /// must be known.
    pub(super) fn note_corrupt_at_start(&mut self, header: &EntryHeader, remember: bool) {
        self.encoder.next_seq = header.first_seq + u64::from(header.record_count);
        if matches!(header.kind, KIND_RECORDS | tercet_wal::KIND_APPEND) && remember {
            self.derived.requests.note_corrupt(header.index);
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
                self.note_corrupt(now, index)?;
                return Ok(());
            }
            read => read.map_err(fatal)?,
        };
        let meta = meta_of(&entries[0]);
        envelope.message = Message::FetchReply { pos, outcome: FetchOutcome::Whole(meta) };
        let to = envelope.to;
        let message = self.raft_message(envelope, entries);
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
    fn a_suspect_is_forgotten_when_its_entry_is_truncated() {
        let mut repairs = RepairSearch::new(Time::default());
        repairs.suspect(5);
        for (from, left) in [(6, Some(5)), (5, None)] {
            repairs.truncate(from);
            assert_eq!(repairs.suspect.get(), left);
        }
    }

    #[test]
    fn a_long_log_is_read_faster() {
        const MIB: u64 = 1 << 20;
        assert_eq!(scrub_rate(MIB, 0), MIB);
        assert_eq!(scrub_rate(MIB, 500_000 * MIB), MIB);
        assert_eq!(scrub_rate(MIB, 6_048_000 * MIB), 10 * MIB, "ten times as much in a week");
    }
}
