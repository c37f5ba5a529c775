//! Full disks. A disk is full when only its reserve is left, and then new records are refused.
//! Other requests go on from the reserve, as far as the streams' account of the disk allows. Those
//! that make room always do.
//!
//! Every message says whether its sender's disk is full, and the leader decides:
//!
//! | full | the leader |
//! | --- | --- |
//! | a minority, without the leader | sends these nodes no records, and tells them where to trim |
//! | a minority, with the leader | transfers leadership |
//! | more | refuses records. The full nodes take those that it has, because a trim comes after them. |

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tercet_raft::{Index, Input, NodeId, NodeSet, RoleKind, Term, Time};
use tercet_streams::format::has_new_records;
use tercet_streams::{Followers, NewRecord, Operation};
use tercet_wal::{Disk, DiskRoom, Entry, EntryHeader, FreeSpace, KIND_APPEND, KIND_RELOCATE};

use super::lag::stored_on;
use super::{Log, NodeParts, Replica, ReplicaPhase};
use crate::Request;
use crate::content::KIND_TRIM;
use crate::error::Fatal;
use crate::io::Effect;

/// The time between two attempts to transfer leadership.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether an entry may hold records, which a node with a full disk is spared.
pub(super) const fn may_have_records(header: &EntryHeader) -> bool {
    header.record_count > 0 || matches!(header.kind, KIND_APPEND | KIND_RELOCATE)
}

/// Which disks are full.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// Whether only the reserve of this node's disk is left.
    is_low: bool,
    /// Whether the last write found no space at all, and whether it has been repeated since.
    refused: Option<WriteRetry>,
    /// The full peers, each with the base of the last head that it was offered.
    peers: BTreeMap<NodeId, Index>,
    /// The free space of each peer, if its last message has stated that.
    free: BTreeMap<NodeId, Option<FreeSpace>>,
    /// Whether the profile is the modern one. A leader of the paper does not hand over.
    is_modern: bool,
    /// The earliest time for the next attempt to transfer leadership.
    transfer_at: Time,
}

/// When a write that found no space is repeated. Each check of the free space allows one attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteRetry {
    Later,
    Now,
}

impl Space {
    pub(super) fn new(is_modern: bool) -> Self {
        Self { is_modern, ..Self::default() }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.is_low || self.refused.is_some()
    }

    /// Returns whether the last write found no space at all, not even in the reserve.
    pub(super) const fn is_unwritable(&self) -> bool {
        self.refused.is_some()
    }

    /// Returns whether a write would only fail again.
    pub(super) fn blocks_writes(&self) -> bool {
        self.refused == Some(WriteRetry::Later)
    }

    pub(super) fn full_peers(&self) -> NodeSet {
        self.peers.keys().copied().collect()
    }

    /// Records what a peer says of its disk.
    pub(super) fn note_peer(&mut self, peer: NodeId, is_full: bool) {
        if is_full {
            self.peers.entry(peer).or_default();
        } else if !self.peers.is_empty() {
            self.peers.remove(&peer);
        }
    }
}

impl<D: Disk> Log<D> {
    /// Checks the free space. A write that found none may be repeated.
    pub(super) fn check_free_space(&mut self, disk: &D, effects: &mut VecDeque<Effect>) {
        let request_bytes = self.derived.requests.table().bytes();
        let is_low = self.wal.room(disk) == DiskRoom::Full
            || self.wal.spare_bytes() < self.streams.reserve_bytes(&self.wal, request_bytes);
        let refused = self.space.refused.map(|_| WriteRetry::Now);
        self.set_space(is_low, refused, effects);
        if !self.space.is_full() {
            self.values.retry();
        }
    }

    /// Records whether a write of the log found space.
    pub(super) fn note_write(&mut self, has_space: bool, effects: &mut VecDeque<Effect>) {
        self.set_space(self.space.is_low, (!has_space).then_some(WriteRetry::Later), effects);
    }

    fn set_space(
        &mut self,
        is_low: bool,
        refused: Option<WriteRetry>,
        effects: &mut VecDeque<Effect>,
    ) {
        let was_full = self.space.is_full();
        self.space.is_low = is_low;
        self.space.refused = refused;
        if was_full != self.space.is_full() {
            effects.push_back(Effect::warning(if was_full {
                "there is space on the disk again: new records are accepted"
            } else {
                "the disk is full: new records are refused until there is space again"
            }));
        }
    }

    /// Returns whether this follower can store these entries. Staged entries must be written before
    /// its next vote.
    pub(super) fn has_space_for(&self, entries: &[Entry]) -> bool {
        if !self.space.is_full() || entries.is_empty() {
            return true;
        }
        let bytes = entries.iter().map(|entry| entry.frame.len()).sum();
        let has_records = entries
            .iter()
            .any(|entry| entry.header.kind == KIND_RELOCATE || has_new_records(entry));
        self.wal.has_space_for(entries.len(), bytes, has_records)
    }

    /// Records that there is no space for these entries. The entry of a trim names all requests, so
    /// it can need a new segment.
    pub(super) fn note_ignored(&mut self, entries: &[Entry]) {
        let is_new_trim = |entry: &Entry| {
            let index = Index(entry.header.index);
            let term = Term(entry.header.term);
            entry.header.kind == KIND_TRIM
                && index.0 > self.applied
                && self.raft.term_at(index) != Some(term)
        };
        if entries.iter().any(is_new_trim) {
            self.values.make_room_for_trim();
        }
    }

    /// Returns the voters that answer this leader and have space.
    fn voters_with_space(&self) -> NodeSet {
        let has_space = |node: &NodeId| match *node == self.raft.node() {
            true => !self.space.is_full(),
            false => !self.space.peers.contains_key(node),
        };
        self.raft.responsive_voters().iter().filter(has_space).collect()
    }

    /// Returns the fullest follower of the majority that has the most space. A commit needs it, so
    /// it limits what the leader may append.
    fn followers(&self) -> Followers {
        // If no majority answers, the others will have to store what is appended meanwhile.
        let table = self.raft.table();
        let responsive = self.raft.responsive_voters();
        let voters = if table.is_majority(responsive) { responsive } else { table.voters() };
        let peers = self.lead().map(|_| self.raft.status().peers).unwrap_or_default();
        let ranked = peers.iter().filter(|peer| voters.contains(peer.node)).map(|peer| {
            let has_space = !self.space.peers.contains_key(&peer.node);
            let backlog = self.wal.bytes_after(stored_on(peer));
            let (bytes, follower) = match self.space.free.get(&peer.node).copied().flatten() {
                Some(free) => {
                    (free.total().saturating_sub(backlog), Followers::Fullest { free, backlog })
                }
                None if has_space => (0, Followers::Unlimited),
                None => (0, Followers::Full),
            };
            ((has_space, bytes), peer.node, follower)
        });
        let mut ranked: Vec<_> = ranked.collect();
        // The followers with the most space come last, and join the majority first.
        ranked.sort_by_key(|(rank, ..)| *rank);
        let mut majority = NodeSet::from_iter([self.raft.node()]);
        let mut fullest = Followers::Unlimited;
        while !table.is_majority(majority)
            && let Some((_, node, follower)) = ranked.pop()
        {
            majority.insert(node);
            fullest = follower;
        }
        fullest
    }

    /// Tells the streams how much space the followers have.
    pub(super) fn note_followers(&mut self) {
        let request_bytes = self.derived.requests.table().bytes();
        self.streams.note_followers(&self.wal, request_bytes, self.followers());
    }

    fn has_majority_with_space(&self) -> bool {
        self.raft.table().is_majority(self.voters_with_space())
    }

    /// Returns whether this node leads, and takes no records because of full disks.
    pub(super) fn refuses_records(&self) -> bool {
        let needs_full_peer = || {
            let full = self.space.full_peers().and(self.raft.responsive_voters());
            !full.is_empty() && !self.has_majority_with_space()
        };
        self.raft.role() == RoleKind::Leader
            && (self.space.is_full() || !self.space.peers.is_empty() && needs_full_peer())
    }

    /// Returns whether a leader that refuses records takes this request.
    pub(super) fn may_use_reserve(&mut self, request: &Request) -> bool {
        if !self.streams.has_catalog() || self.space.is_unwritable() {
            return false;
        }
        let request_bytes = self.derived.requests.table().bytes();
        if request.write().is_some_and(|write| write.gives_up_for().is_some()) {
            let letters = request.operations().iter().flat_map(Operation::records);
            let letter_bytes = letters.map(NewRecord::bytes).sum();
            return self.streams.takes_dead_letters(&self.wal, request_bytes, letter_bytes);
        }
        if request.operations().iter().any(Operation::appends) {
            return false;
        }
        if self.streams.takes_small_entries(&self.wal, request_bytes) {
            return true;
        }
        request.write().is_some_and(|write| write.may_free_space())
    }

    /// Returns whether a peer gets no records, because its disk is full and no commit depends on
    /// it. The paper's leader spares nobody: its entries are its heartbeats, and without their
    /// answers it would never hear that there is space again.
    pub(super) fn spares(&self, peer: NodeId) -> bool {
        self.space.is_modern
            && self.space.peers.contains_key(&peer)
            && (!self.raft.table().voters().contains(peer) || self.has_majority_with_space())
    }

    /// Returns the peer that should lead, if this leader's disk is full and a majority has space.
    pub(super) fn successor_with_space(&self) -> Option<NodeId> {
        if !self.space.is_modern || !self.space.is_full() || !self.has_majority_with_space() {
            return None;
        }
        let voters = self.voters_with_space();
        let peers = self.raft.stored_on_peers().into_iter();
        let fit = peers.filter(|(peer, stored)| voters.contains(*peer) && *stored > Index::ZERO);
        fit.max_by_key(|(_, stored)| *stored).map(|(peer, _)| peer)
    }

    /// Does what a leader does about full disks from time to time.
    pub(super) fn lead_full_disks(&mut self, host: &mut NodeParts<'_, D>) -> Result<(), Fatal> {
        if self.raft.role() != RoleKind::Leader {
            self.space.peers.values_mut().for_each(|offered| *offered = Index::ZERO);
            return Ok(());
        }
        let base = self.raft.base().index;
        let mut inputs = Vec::new();
        for (peer, offered) in &mut self.space.peers {
            // A full peer may have no space for the entries up to a trim. So it is told of each
            // trim directly, once.
            if std::mem::replace(offered, base) != base {
                inputs.push(Input::OfferHead { to: *peer });
            }
        }
        if let Some(to) = self.successor_with_space().filter(|_| self.space.transfer_at <= host.now)
        {
            self.space.transfer_at = host.now.after(TRANSFER_INTERVAL);
            host.effects
                .push_back(Effect::info(format!("{to} is to lead, because its disk has space")));
            inputs.push(Input::TransferLeadership { to: Some(to) });
        }
        inputs.into_iter().try_for_each(|input| self.step(host, input))
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the peers whose disks are full, as far as this node has heard.
    pub fn full_peers(&self) -> NodeSet {
        self.log().map_or(NodeSet::EMPTY, |log| log.space.full_peers())
    }

    /// Returns the free space of the disk in bytes, if it is known.
    pub fn free_bytes(&self) -> Option<u64> {
        self.log()?.wal.free_bytes()
    }

    /// Returns the free space of the log. Send it with each message.
    pub fn free_space(&self) -> Option<FreeSpace> {
        self.free_bytes().and(self.log()).map(|log| log.wal.free_space())
    }

    /// Records a peer's [`Self::free_space`]. A leader then appends only what a majority can store.
    pub fn note_peer_space(&mut self, peer: NodeId, free: Option<FreeSpace>) {
        if let ReplicaPhase::Running(log) = &mut self.phase {
            log.space.free.insert(peer, free);
        }
    }

    /// Returns whether this node leads, and needs a follower that may have no space for the rest of
    /// the log.
    pub fn needs_exhausted_follower(&self) -> bool {
        // The question is about the followers, so this node's own disk is left out.
        let is_own_full = false;
        self.log().is_some_and(|log| {
            log.refuses_records() && !log.streams.has_space_for_copies(&log.wal, is_own_full, 0)
        })
    }

    /// Returns the number of the log's segments.
    pub fn segment_count(&self) -> usize {
        self.log().map_or(0, |log| log.wal.segment_count())
    }

    /// Returns the size of the deleted files whose space is being freed, in bytes.
    pub fn discarded_bytes(&self) -> u64 {
        self.disk.discarded_bytes()
    }

    /// Returns the length of the log's segment files together, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.log().map_or(0, |log| log.wal.bytes())
    }
}
