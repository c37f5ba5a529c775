//! Elections: pre-vote (thesis §9.6), then votes (§5.2).
//!
//! ```text
//!  follower ── timeout ──► pre-candidate ── a majority would ──► candidate ── a majority ──► leader
//!                          keeps its term   vote for it          next term    has voted
//! ```
//! A node that cannot win a pre-vote raises no term, so it disturbs no working leader.
//!
//! The *table* lists the members, each with its *disk*: the data directory that may vote for it.
//! The *floor* is the end of the log from which an operator has recovered the cluster. `is_modern`
//! is false in the profile that runs Raft as in Figure 2 of the paper.

use crate::event::Event;
use crate::message::{DenyReason, Message};
use crate::raft::{Raft, Role};
use crate::types::{NodeId, NodeSet, Term, WriteId};

impl Raft {
    /// Starts an election, with a pre-vote first if it is enabled. Leaders and quarantined nodes do
    /// nothing.
    pub(crate) fn campaign(&mut self) {
        if !self.may_lead() {
            self.reset_election_timer();
            return;
        }
        match self.role {
            Role::Leader(_) | Role::Quarantined(_) => {}
            // A node whose disk is stalled cannot even make its own vote durable.
            Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. }
                if self.is_modern() && self.is_disk_stalled() =>
            {
                self.reset_election_timer();
            }
            Role::Follower | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                if self.asks_first() {
                    self.become_pre_candidate();
                } else {
                    self.become_candidate(false);
                }
            }
        }
    }

    /// Returns whether an election begins with a pre-vote.
    pub(crate) fn asks_first(&self) -> bool {
        self.is_modern() && !self.config.rules.no_pre_vote
    }

    /// Returns whether this node may campaign.
    ///
    /// - Its log must reach the floor. Nobody votes for a candidate whose log does not.
    /// - It must know the members. So it does not campaign while an entry that changes them is
    ///   corrupt.
    /// - Its disk must vote. If an entry takes the disk out, and this node does not know that the
    ///   entry is committed, it campaigns without a vote of its own: it may be the only one that
    ///   has the entry.
    pub(crate) fn may_lead(&self) -> bool {
        let (me, disk) = (self.config.node, self.config.incarnation);
        let votes = || self.votes() || self.members.at(self.commit).has_voter(me, disk);
        self.log.last() >= self.config.floor && self.members.is_known() && votes()
    }

    /// Returns whether this node's own table counts this node's disk.
    pub(crate) fn votes(&self) -> bool {
        let me = self.config.node;
        self.is_counted(me, self.config.incarnation) && self.table().voters().contains(me)
    }

    /// Asks all peers whether they would vote for this node in the next term.
    fn become_pre_candidate(&mut self) {
        self.forget_leader();
        let own = self.votes().then_some(self.config.node);
        self.set_role(Role::PreCandidate { granted: own.into_iter().collect() });
        self.reset_election_timer();
        let term = self.hard_state.term.next();
        let last = self.log.last();
        self.event(Event::PreVoteAsked { term, last });
        for peer in self.peers().iter() {
            self.ask_for_pre_vote(peer);
        }
        self.maybe_campaign();
    }

    pub(crate) fn ask_for_pre_vote(&mut self, peer: NodeId) {
        let last = self.log.last();
        // The request names the next term, and waits for no write but that of the term and the
        // vote.
        self.send_after(WriteId(0), peer, self.hard_state.term.next(), Message::PreVote { last });
    }

    fn forget_leader(&mut self) {
        if self.leader.take().is_some() {
            self.fail_forwarded();
        }
    }

    pub(crate) fn on_pre_vote_reply(
        &mut self,
        from: NodeId,
        term: Term,
        denied: Option<DenyReason>,
    ) {
        let Role::PreCandidate { granted } = &mut self.role else {
            return;
        };
        match denied {
            None if term == self.hard_state.term.next() => {
                granted.insert(from);
                self.maybe_campaign();
            }
            // This replies to an earlier pre-vote.
            None => {}
            Some(reason) => {
                let term = self.hard_state.term.next();
                self.event(Event::VoteRefused { from, term, reason });
            }
        }
    }

    /// Starts the election proper, once a majority has granted the pre-vote.
    fn maybe_campaign(&mut self) {
        if let Role::PreCandidate { granted } = &self.role
            && self.table().is_majority(*granted)
        {
            self.become_candidate(false);
        }
    }

    /// Starts an election in the next term. `transfer` means that the leader asked for it.
    pub(crate) fn become_candidate(&mut self, transfer: bool) {
        self.forget_leader();
        let term = self.hard_state.term.next();
        self.set_hard_state(term, Some(self.config.node));
        self.voted_for = Some(self.config.incarnation);
        self.heard_at = None;
        self.set_role(Role::Candidate { granted: NodeSet::EMPTY });
        self.reset_election_timer();
        let last = self.log.last();
        self.event(Event::VoteAsked { term, last });
        for peer in self.peers().iter() {
            self.send(peer, Message::Vote { last, transfer });
        }
    }

    /// Counts a candidate's vote for itself, once it is durable.
    pub(crate) fn count_own_vote(&mut self) {
        let own = self.votes().then_some(self.config.node);
        if self.is_hard_state_durable()
            && let Role::Candidate { granted } = &mut self.role
        {
            own.map(|own| granted.insert(own));
            self.maybe_win();
        }
    }

    pub(crate) fn on_vote_reply(&mut self, from: NodeId, denied: Option<DenyReason>) {
        let term = self.hard_state.term;
        let Role::Candidate { granted } = &mut self.role else {
            return;
        };
        match denied {
            None => {
                granted.insert(from);
                self.event(Event::VoteReceived { from, term });
                self.maybe_win();
            }
            Some(reason) => self.event(Event::VoteRefused { from, term, reason }),
        }
    }

    /// Becomes the leader, once a majority has voted for this node.
    fn maybe_win(&mut self) {
        if let Role::Candidate { granted } = &self.role
            && self.table().is_majority(*granted)
        {
            self.become_leader();
        }
    }
}
