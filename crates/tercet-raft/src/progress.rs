//! The leader's view of the replication to one peer.
//!
//! ```text
//!   Probe ── accepted ────► Replicate      Probe: one message at a time, to find the last
//!     ▲                         │                 position at which the logs agree
//!     └─ rejected, link lost ───┘          Replicate: a stream of entries, limited by the bytes
//!                                                 and messages in flight
//! ```
//! Only `matched` counts for commits: it is the last index that is known to be durable at the peer.
//! It stays 0 for a quarantined peer. The progress of such a peer is in `learned`, which only
//! controls which entries are sent next.
//!
//! A *quarantined* node has lost its state, and has no vote until a leader readmits it. A *disk*
//! (`Incarnation`) is the data directory of a member.

use std::collections::VecDeque;

use crate::io::{PeerStatus, ProgressKind};
use crate::types::{Incarnation, Index, NodeId, Time};

/// The replication to one peer. The head of this module explains the two states.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// The disk that this progress is about. `None` while the slot is vacant.
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) quarantined: bool,
    pub(crate) kind: ProgressKind,
    pub(crate) matched: Index,
    /// The last index that a quarantined peer reported as durable.
    pub(crate) learned: Index,
    /// The index of the next entry to send. It is greater than `matched` and `learned`.
    pub(crate) next: Index,
    /// Whether the one message of a probe is in flight. The next heartbeat allows another one.
    pub(crate) waiting: bool,
    /// The last index and the size in bytes of what a probe at `next` has carried. Its repetitions
    /// carry nothing, because the first one may only be slow.
    pub(crate) probed: Option<(Index, u64)>,
    /// Whether the driver still has to handle an
    /// [`Output::SendEntries`](crate::Output::SendEntries) for this peer.
    pub(crate) sending: bool,
    /// The last index and the size in bytes of each message in flight.
    pub(crate) inflight: VecDeque<(Index, u64)>,
    pub(crate) inflight_bytes: u64,
    /// The time of the peer's last reply in this term.
    pub(crate) active_at: Option<Time>,
    /// The highest heartbeat round that the peer has replied to.
    pub(crate) round: u64,
    /// The value of `stored()` at the last reply to a heartbeat. If it has not changed at the next
    /// one, and messages are in flight, some of them may be lost.
    pub(crate) stored_at_heartbeat: Index,
    /// How often the peer has lacked entries that were sent to it, since it last stored one.
    pub(crate) misses: u8,
}

impl Progress {
    pub(crate) fn new(incarnation: Option<Incarnation>, next: Index) -> Self {
        Self {
            incarnation,
            quarantined: false,
            kind: ProgressKind::Probe,
            matched: Index::ZERO,
            learned: Index::ZERO,
            next,
            waiting: false,
            probed: None,
            sending: false,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            active_at: None,
            round: 0,
            stored_at_heartbeat: Index::ZERO,
            misses: 0,
        }
    }

    /// Returns the last index that the peer is known to have durably, whether it counts for commits
    /// or not.
    pub(crate) const fn stored(&self) -> Index {
        if self.quarantined { self.learned } else { self.matched }
    }

    pub(crate) fn become_probe(&mut self, next: Index) {
        self.kind = ProgressKind::Probe;
        self.next = next.max(self.stored().next());
        self.waiting = false;
        self.probed = None;
        self.inflight.clear();
        self.inflight_bytes = 0;
    }

    pub(crate) fn become_replicate(&mut self) {
        self.kind = ProgressKind::Replicate;
        self.next = self.stored().next();
        self.waiting = false;
        // If these entries were lost after all, a heartbeat reveals the gap.
        if let Some((last, bytes)) = self.probed.take().filter(|(last, _)| *last >= self.next) {
            self.note_sent(last, bytes);
        }
    }

    /// Resets the progress, because another disk answers for the peer, or none does. The
    /// acknowledgements of the earlier one do not count.
    pub(crate) fn become_empty(
        &mut self,
        incarnation: Option<Incarnation>,
        quarantined: bool,
        next: Index,
    ) {
        self.incarnation = incarnation;
        self.quarantined = quarantined;
        self.matched = Index::ZERO;
        self.learned = Index::ZERO;
        self.stored_at_heartbeat = Index::ZERO;
        self.active_at = None;
        self.round = 0;
        self.misses = 0;
        self.sending = false;
        self.become_probe(next);
    }

    /// Records that a message with the entries up to `last` was sent.
    pub(crate) fn note_sent(&mut self, last: Index, bytes: u64) {
        self.inflight.push_back((last, bytes));
        self.inflight_bytes += bytes;
        self.next = last.next();
    }

    /// Records that the peer has everything up to `last` durably. Returns whether this is news.
    pub(crate) fn note_stored(&mut self, last: Index) -> bool {
        while let Some((at, bytes)) = self.inflight.front().copied()
            && at <= last
        {
            self.inflight.pop_front();
            self.inflight_bytes -= bytes;
        }
        self.next = self.next.max(last.next());
        let stored = if self.quarantined { &mut self.learned } else { &mut self.matched };
        let is_news = last > *stored;
        *stored = last.max(*stored);
        if is_news {
            self.misses = 0;
        }
        is_news
    }

    pub(crate) fn status(&self, node: NodeId, active: bool) -> PeerStatus {
        PeerStatus {
            node,
            matched: self.matched,
            next: self.next,
            kind: self.kind,
            inflight_bytes: self.inflight_bytes,
            quarantined: self.quarantined,
            active,
        }
    }
}
