//! Sending entries to peers. Recent entries are in memory. The driver reads older ones from the
//! disk, on any thread, while their message waits here.
//!
//! The core asks for an `Append` with a range of entries. This file fills in their bytes, and tells
//! the core how many were sent (`Input::Sent`). That may be fewer, or none: the peer may not be
//! connected, an entry may be corrupt, or the leader *spares* the peer all entries with records,
//! because its disk is full.

use std::collections::{BTreeMap, VecDeque};

use tercet_raft::{Envelope, Index, Input, Message, NodeId, RoleKind, Time};
use tercet_wal::{Disk, DiskFile, Entry, EntryRange, StoredEntries, WalError};

use super::space::may_have_records;
use super::{Incoming, Log, NodeParts, Replica, ReplicaPhase};
use crate::content::meta_of;
use crate::error::{Fatal, fatal};
use crate::io::{Effect, PeerMessage};

/// Entries for a peer that must be read from this node's disk. Read them on any thread, and pass
/// the result to [`Replica::end_read`].
#[derive(Debug)]
pub struct PendingRead<F> {
    to: NodeId,
    number: u64,
    range: EntryRange<F>,
}

impl<F: DiskFile> PendingRead<F> {
    /// Reads the entries and verifies their checksums.
    pub fn read(self) -> CompletedRead {
        CompletedRead { to: self.to, number: self.number, entries: self.range.read() }
    }
}

/// The result of a [`PendingRead`].
#[derive(Debug)]
pub struct CompletedRead {
    to: NodeId,
    number: u64,
    entries: Result<Vec<Entry>, WalError>,
}

/// The reads from the disk that messages to peers wait for.
#[derive(Debug)]
pub(super) struct PeerReads<F> {
    /// The reads that the driver has not taken yet.
    queued: VecDeque<PendingRead<F>>,
    /// The message for each peer that waits for a read, with the number of that read.
    waiting: BTreeMap<NodeId, (u64, Envelope)>,
    next_number: u64,
}

impl<F> PeerReads<F> {
    pub(super) const fn new() -> Self {
        Self { queued: VecDeque::new(), waiting: BTreeMap::new(), next_number: 0 }
    }

    fn begin(&mut self, envelope: Envelope, range: EntryRange<F>) {
        let to = envelope.to;
        let number = self.next_number;
        self.next_number += 1;
        self.queued.push_back(PendingRead { to, number, range });
        self.waiting.insert(to, (number, envelope));
    }

    /// Drops the message for a peer whose connection was lost.
    pub(super) fn cancel(&mut self, peer: NodeId) {
        self.waiting.remove(&peer);
    }

    /// Returns the message that waits for this read, unless it was cancelled. The core may have
    /// requested other entries for the peer since.
    fn end(&mut self, read: &CompletedRead) -> Option<Envelope> {
        self.waiting.get(&read.to).filter(|(number, _)| *number == read.number)?;
        self.waiting.remove(&read.to).map(|(_, envelope)| envelope)
    }
}

impl<D: Disk> Replica<D> {
    /// Returns entries that must be read from the disk before they can be sent to a peer. Read them
    /// on any thread, and pass the result to [`Self::end_read`]. Each peer has at most one read in
    /// progress, apart from reads that began before its connection was lost.
    pub fn poll_unread(&mut self) -> Option<PendingRead<D::File>> {
        match &mut self.phase {
            ReplicaPhase::Forming(_) => None,
            ReplicaPhase::Running(log) => log.peer_reads.queued.pop_front(),
        }
    }

    /// Sends the entries of a [`PendingRead`] to the peer, if they are still needed.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn end_read(&mut self, now: Time, was_read: CompletedRead) -> Result<(), Fatal> {
        let Some((log, mut host)) = self.running(now) else { return Ok(()) };
        log.send_read(now, was_read, host.effects)?;
        log.carry_out(&mut host, Incoming::default())
    }
}

impl<D: Disk> Log<D> {
    /// Returns a message of the core as it goes to a peer.
    pub(super) const fn raft_message(
        &self,
        envelope: Envelope,
        entries: Vec<Entry>,
    ) -> PeerMessage {
        PeerMessage::Raft {
            cluster_id: self.cluster_id,
            is_full: self.space.is_full(),
            versions: self.versions,
            envelope,
            entries,
        }
    }

    /// Sends the entries that the core requested, or as many as fit into `bytes_max`, and informs
    /// the core. Entries that are not in memory are sent after a read from the disk
    /// ([`Self::send_read`]).
    pub(super) fn send(
        &mut self,
        host: &mut NodeParts<'_, D>,
        envelope: Envelope,
        last: Index,
        bytes_max: u64,
    ) -> Result<(), Fatal> {
        let now = host.now;
        let to = envelope.to;
        let Message::Append { prev, .. } = &envelope.message else {
            unreachable!("entries travel in an Append");
        };
        let first = prev.index.next();
        let has_records = || self.wal.header(first.0).is_ok_and(|header| may_have_records(&header));
        if !host.connected.contains(to) || self.spares(to) && has_records() {
            // No entry is sent. The core retries at the next heartbeat.
            self.raft.step(now, Input::Sent { to, last: prev.index, bytes: 0 });
            // Now and then a full peer gets an empty `Append`, which tells it how much it lacks.
            if host.connected.contains(to) && self.lags.should_tell(to) {
                host.effects.push_back(Effect::Send {
                    to,
                    message: self.raft_message(envelope, Vec::new()),
                });
            }
            return Ok(());
        }
        let found = match self.wal.find(first.0, last.0, bytes_max) {
            Ok(StoredEntries::OnDisk(range)) => {
                self.peer_reads.begin(envelope, range);
                return Ok(());
            }
            Ok(StoredEntries::InMemory(entries)) => Ok(entries),
            Err(error) => Err(error),
        };
        self.send_found(now, envelope, found, host.effects)
    }

    /// Sends entries after their read from the disk, if they are still needed.
    fn send_read(
        &mut self,
        now: Time,
        was_read: CompletedRead,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let Some(envelope) = self.peer_reads.end(&was_read) else { return Ok(()) };
        // The read began in an earlier leadership, and its entries may have been truncated since.
        if self.raft.role() != RoleKind::Leader || self.raft.term() != envelope.term {
            return Ok(());
        }
        self.send_found(now, envelope, was_read.entries, effects)
    }

    /// Sends the entries that were found, and informs the core. Sends nothing if the first one is
    /// corrupt.
    fn send_found(
        &mut self,
        now: Time,
        mut envelope: Envelope,
        found: Result<Vec<Entry>, WalError>,
        effects: &mut VecDeque<Effect>,
    ) -> Result<(), Fatal> {
        let to = envelope.to;
        let Message::Append { prev, entries: metas, .. } = &mut envelope.message else {
            unreachable!("entries travel in an Append");
        };
        let mut entries = match found {
            Err(WalError::Faulty { index, .. }) => {
                self.note_corrupt(now, index)?;
                Vec::new()
            }
            found => found.map_err(fatal)?,
        };
        if self.spares(to) {
            entries.truncate(
                entries.iter().take_while(|entry| !may_have_records(&entry.header)).count(),
            );
        }
        let last = Index(prev.index.0 + entries.len() as u64);
        let mut bytes = 0;
        for entry in &entries {
            metas.push(meta_of(entry));
            bytes += entry.frame.len() as u64;
        }
        if !entries.is_empty() {
            let message = self.raft_message(envelope, entries);
            effects.push_back(Effect::Send { to, message });
        }
        self.raft.step(now, Input::Sent { to, last, bytes });
        Ok(())
    }
}
