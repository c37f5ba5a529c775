//! Log replication (§5.3): a leader appends entries, brings each peer's log in line with its own,
//! and commits what a majority holds durably.
//!
//! For each peer the leader is in one of two states. It *probes* with one message at a time, and
//! goes back after each rejection, until it finds where the logs agree. Then it *replicates*: it
//! sends a stream of entries without waiting for replies. The core has no bytes, so it asks the
//! driver with `SendEntries`, and hears in `lead_sent` how far that got.
//!
//! A peer that lacks trimmed entries gets the *head*: what must be known of them. A *quarantined*
//! node has lost its state, and has no vote until a leader readmits it. `is_modern` is false in the
//! profile that runs Raft as in Figure 2 of the paper.

use crate::event::{DropReason, Event};
use crate::io::{Output, ProgressKind, ProposalRefusal};
use crate::message::{AppendOutcome, ConflictHint, Message};
use crate::raft::{Raft, Role};
use crate::types::{EntryKind, EntryMeta, Index, LogPos, NodeId};

impl Raft {
    /// Returns the last index that each peer is known to have on its disk, also while it is
    /// quarantined. The list is empty if this node does not lead.
    pub fn stored_on_peers(&self) -> Vec<(NodeId, Index)> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        leader.peers.iter().map(|(peer, progress)| (*peer, progress.stored())).collect()
    }

    // --- proposals ---

    /// Appends the proposals that the limits allow, and refuses all from the first that they do
    /// not.
    pub(crate) fn lead_propose(&mut self, sizes: &[u64]) {
        let term = self.hard_state.term;
        let limit = self.config.uncommitted_bytes_max;
        let mut index = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return };
        // The caller has decided on each proposal as if the earlier ones were in the log.
        let mut too_much = false;
        for bytes in sizes.iter().copied() {
            // A proposal of size 0 is accepted whenever the one before it is.
            too_much |= bytes > 0
                && leader.uncommitted_bytes > 0
                && leader.uncommitted_bytes + bytes > limit;
            if leader.transfer.is_some() {
                self.outputs.push_back(Output::Refused { reason: ProposalRefusal::Transferring });
            } else if too_much {
                self.outputs.push_back(Output::Refused { reason: ProposalRefusal::Overloaded });
            } else {
                index = index.next();
                leader.uncommitted.push_back((index, bytes));
                leader.uncommitted_bytes += bytes;
                self.outputs.push_back(Output::Accepted { pos: LogPos { term, index } });
            }
        }
        let count =
            usize::try_from(index.0 - self.log.last().index.0).expect("at most all proposals");
        if count > 0 {
            self.append(None, vec![EntryMeta { term, kind: EntryKind::Payload }; count]);
            self.send_to_all();
        }
    }

    pub(crate) fn append_own(&mut self, kind: EntryKind) -> LogPos {
        self.append(None, vec![EntryMeta { term: self.hard_state.term, kind }]);
        self.send_to_all();
        self.log.last()
    }

    // --- sending ---

    pub(super) fn send_to_all(&mut self) {
        for peer in self.peers().iter() {
            self.send_entries(peer);
        }
    }

    /// Sends entries to a peer if its state allows it: one message if the leader is probing, or the
    /// next part of the stream.
    pub(super) fn send_entries(&mut self, to: NodeId) {
        let last = self.log.last().index;
        let is_modern = self.is_modern();
        let (message_max, inflight_max, messages_max) = (
            self.config.message_bytes_max,
            self.config.inflight_bytes_max,
            self.config.inflight_messages_max,
        );
        let (commit, base) = (self.commit, self.log.base());
        let is_corrupt =
            self.progress(to).map(|peer| peer.next).is_some_and(|at| self.is_faulty(at));
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let Some(peer) = leader.peers.get_mut(&to) else {
            return;
        };
        if peer.sending {
            return;
        }
        // A probe is sent without entries if the next one is corrupt, or if an earlier probe has
        // carried them: that one may only be slow.
        let has_entries = peer.next <= last && !is_corrupt && peer.probed.is_none();
        let bytes_max = match peer.kind {
            ProgressKind::Probe if peer.waiting => return,
            ProgressKind::Probe => {
                peer.waiting = true;
                if is_modern { message_max } else { inflight_max }
            }
            ProgressKind::Replicate => {
                let is_full =
                    peer.inflight_bytes >= inflight_max || peer.inflight.len() >= messages_max;
                if !has_entries || is_full {
                    return;
                }
                message_max.min(inflight_max - peer.inflight_bytes)
            }
        };
        let next = peer.next;
        if next.prev() < base.index {
            // The peer lacks entries that this log no longer has.
            peer.become_probe(if is_modern { base.index.next() } else { next });
            peer.waiting = true;
            // A head may be large. Empty probes follow it, and only their rejection repeats it.
            peer.probed = is_modern.then_some((base.index, 0));
            self.offer_head(to);
            return;
        }
        peer.sending = has_entries;
        let index = next.prev();
        let prev =
            LogPos { term: self.log.term_at(index).expect("next is at most one behind"), index };
        let message = Message::Append { prev, entries: Vec::new(), commit, round };
        if has_entries {
            let envelope = self.envelope(to, self.hard_state.term, message);
            self.outputs.push_back(Output::SendEntries { envelope, last, bytes_max });
        } else {
            self.send(to, message);
        }
    }

    /// Tells a peer where this leader's log begins, if it was trimmed.
    pub(crate) fn offer_head(&mut self, to: NodeId) {
        let base = self.log.base();
        if base.index > Index::ZERO && self.progress(to).is_some() {
            let table = self.table_at(base.index);
            self.send(to, Message::Head { to: base, table });
        }
    }

    /// Records which entries the driver has sent to a peer, and continues the stream.
    pub(crate) fn lead_sent(&mut self, to: NodeId, last: Index, bytes: u64) {
        let (log_last, is_modern) = (self.log.last().index, self.is_modern());
        let Some(peer) = self.progress(to) else { return };
        if !std::mem::take(&mut peer.sending) {
            return;
        }
        let sent = last >= peer.next && last <= log_last;
        if peer.kind == ProgressKind::Replicate && sent {
            peer.note_sent(last, bytes);
            self.send_entries(to);
        } else if sent && is_modern {
            peer.probed = Some((last, bytes));
        }
    }

    /// Returns to probing a peer, because messages in flight to it may be lost.
    pub(crate) fn lead_link_lost(&mut self, peer: NodeId) {
        let Some(progress) = self.progress(peer) else { return };
        let next = if progress.kind == ProgressKind::Probe {
            progress.next
        } else {
            progress.stored().next()
        };
        progress.become_probe(next);
        progress.sending = false;
        // The next heartbeat round sends the next probe.
        progress.waiting = true;
    }

    // --- replies ---

    /// Processes a reply to a heartbeat. If messages are in flight and the peer has stored nothing
    /// since its last reply, it checks whether some of them are lost.
    pub(super) fn note_heard(&mut self, from: NodeId) {
        let Some(peer) = self.progress(from) else { return };
        let stored = peer.stored();
        let stalled = stored == peer.stored_at_heartbeat && !peer.inflight.is_empty();
        peer.stored_at_heartbeat = stored;
        let prev = peer.next.prev();
        if stalled {
            self.probe_gap(from, prev);
        }
    }

    /// Sends an empty message with the position of the last entry that was sent. If the peer lacks
    /// entries before it, its rejection reveals the gap.
    fn probe_gap(&mut self, to: NodeId, index: Index) {
        let commit = self.commit;
        // Without a term, the entry was trimmed. The next heartbeat round sends the head then.
        let Some(term) = self.log.term_at(index) else { return };
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let prev = LogPos { term, index };
        self.send(to, Message::Append { prev, entries: Vec::new(), commit, round });
    }

    pub(super) fn on_outcome(&mut self, from: NodeId, outcome: AppendOutcome) {
        match outcome {
            AppendOutcome::Accepted { last } => self.on_accepted(from, last),
            AppendOutcome::Rejected { prev, hint } => self.on_rejected(from, prev, hint),
        }
    }

    /// Records that a peer has the log durably up to `last`.
    fn on_accepted(&mut self, from: NodeId, last: Index) {
        if last > self.log.last().index {
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        let is_modern = self.is_modern();
        let Some(peer) = self.progress(from) else { return };
        let before = peer.stored();
        // A probe begins at the next index: the peer had the entries before it already.
        let had = match peer.kind {
            ProgressKind::Probe => before.max(peer.next.prev()),
            ProgressKind::Replicate => before,
        };
        let is_news = peer.note_stored(last);
        if peer.kind == ProgressKind::Probe {
            // A reply to an earlier message does not confirm the position that is being probed.
            if last >= peer.next.prev() {
                if is_modern {
                    peer.become_replicate();
                } else {
                    peer.waiting = false;
                }
            }
        }
        let quarantined = peer.quarantined;
        let next = peer.next;
        if is_news && !quarantined {
            let sent = last.0.saturating_sub(had.0);
            self.event(Event::MatchIndex { peer: from, from: before, to: last, sent });
            self.maybe_commit();
            self.maybe_hand_over();
        }
        // If the next entry is corrupt, the next heartbeat round is soon enough.
        if next <= self.log.last().index && !self.is_faulty(next) {
            self.send_entries(from);
        }
        // A quarantined node can only become a voter when it knows that its Readmit entry is
        // committed.
        if quarantined && is_news {
            self.event(Event::LearnerIndex { peer: from, from: before, to: last });
            let commit = last.min(self.commit);
            let Some(leader) = self.leading() else { return };
            let round = leader.round;
            self.send(from, Message::Heartbeat { commit, round });
        }
    }

    /// Moves the next index of a peer back, because the peer's log does not contain `prev` (§5.3).
    /// The paper goes back by one entry. A hint skips to the end of the peer's log, or past the
    /// whole term in which the logs differ.
    fn on_rejected(&mut self, from: NodeId, prev: LogPos, hint: ConflictHint) {
        if prev.index >= self.log.base().index && !self.log.contains(prev) {
            // This leader cannot have sent `prev`: its log has only grown since it began to lead.
            self.event(Event::Dropped { from, why: DropReason::Malformed });
            return;
        }
        let next = match (self.is_modern(), hint) {
            (false, _) => prev.index,
            (true, ConflictHint::TooShort { last }) => last.next(),
            (true, ConflictHint::Term { term, first }) => {
                self.log.last_of(term).map_or(first, Index::next)
            }
        };
        let commit = self.commit;
        let Some(leader) = self.leading() else { return };
        let round = leader.round;
        let Some(peer) = leader.peers.get_mut(&from) else { return };
        let acknowledged = peer.matched;
        let is_short = matches!(hint, ConflictHint::TooShort { last } if last < acknowledged);
        if prev.index <= acknowledged || is_short {
            // Either the reply is outdated, or the peer has lost entries that it acknowledged and
            // does not know it. This heartbeat names an acknowledged index, by which the peer
            // notices the loss.
            let commit = acknowledged.min(commit);
            self.send(from, Message::Heartbeat { commit, round });
        }
        let Some(peer) = self.progress(from) else { return };
        let is_stale = match peer.kind {
            ProgressKind::Probe => prev.index != peer.next.prev(),
            ProgressKind::Replicate => prev.index <= peer.stored(),
        };
        if is_stale || prev.index == Index::ZERO {
            return;
        }
        if peer.kind == ProgressKind::Replicate {
            peer.misses = peer.misses.saturating_add(1);
        }
        let before = peer.next;
        // The next index moves back by at least one, but not below the peer's acknowledged entries.
        peer.become_probe(next.min(prev.index).max(Index(1)));
        peer.sending = false;
        let after = peer.next;
        self.event(Event::NextIndex { peer: from, from: before, to: after });
        self.send_entries(from);
    }

    // --- commit ---

    /// Counts and sends an entry whose copy on this node was repaired.
    pub(crate) fn lead_repaired(&mut self) {
        self.lead_durable();
        self.send_to_all();
    }

    /// Updates commits and read barriers when more of this node's log is durable.
    pub(crate) fn lead_durable(&mut self) {
        self.maybe_commit();
        self.confirm_barriers();
    }

    /// Commits the entries that a majority holds durably, if the last of them is of this term
    /// (§5.3, §5.4.2).
    fn maybe_commit(&mut self) {
        let own = if self.votes() { self.counted(self.durable) } else { Index::ZERO };
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let counted = |node| match leader.peers.get(&node) {
            Some(peer) if peer.quarantined => Index::ZERO,
            Some(peer) => peer.matched,
            None => own,
        };
        let to = self.table().reached_by_majority(counted);
        // Copies of an entry of an earlier term prove nothing: a later leader may still replace it
        // (Figure 8). It is committed together with the first entry of this term.
        let is_of_this_term = self.log.term_at(to) == Some(self.hard_state.term);
        let may_commit = is_of_this_term || self.config.rules.commit_old_terms;
        if to <= self.commit || !may_commit {
            return;
        }
        self.advance_commit(to);
        self.note_committed_writes();
        // The next heartbeat reports the new commit index to the followers. It is sent soon, but a
        // round for each commit would be too many.
        let soon = self.now.after(self.heartbeat_interval() / 16);
        let Some(leader) = self.leading() else { return };
        leader.heartbeat_at = leader.heartbeat_at.min(soon);
        while let Some((index, bytes)) = leader.uncommitted.front().copied()
            && index <= to
        {
            leader.uncommitted.pop_front();
            leader.uncommitted_bytes -= bytes;
        }
        let waits = leader.barriers.iter().any(|barrier| barrier.round.is_none());
        if waits {
            self.begin_round();
        }
    }
}
