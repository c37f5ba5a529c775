//! The rules that make a leader get on: it sends, repairs and commits, and then rests.
//!
//! A leader may ignore a reply that a newer Append has overtaken, and the network may lose the next.
//! So these rules count *round trips*: an Append that was sent after the previous round trip ended,
//! and its reply. A leader is blamed only after several of them.

use std::collections::VecDeque;

use super::{Knowledge, Notes, Referee, names, note_unless};
use crate::protocol::{Body, Exchange, Input, Message};

/// The number of heartbeats for which a leader may put something off.
const HEARTBEATS: u32 = 3;
/// The number of round trips after which a leader must have believed a follower.
const ROUND_TRIPS: usize = 5;

/// A follower, as the messages between it and its leader show it.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// The highest index that the follower has acknowledged.
    pub(crate) acknowledged: usize,
    /// `prev` of the last Append, if there was one.
    pub(crate) prev: Option<usize>,
    /// The heartbeats since the last Append.
    silent_heartbeats: u32,
    /// The exchange in which the last round trip ended.
    round_trip_ended: u64,
    /// The indexes that the last round trips have acknowledged; 0 for a refusal.
    recent: VecDeque<usize>,
    /// The round trips in which the follower was behind, and acknowledged nothing new.
    fruitless: usize,
}

impl Knowledge {
    /// Counts the heartbeats, replies and Appends of a leader.
    pub(super) fn note_traffic(&mut self, exchange: &Exchange) {
        let after = exchange.after();
        if !after.leads() {
            return;
        }
        if let Input::Message(message, origin) = &exchange.input
            && let Body::AppendReply { last, .. } = message.body
            && message.term == after.term
        {
            let (peer, last) = (self.peers.entry(message.from).or_default(), last.unwrap_or(0));
            if origin.cause >= peer.round_trip_ended {
                peer.round_trip_ended = exchange.number;
                peer.recent.push_front(last);
                peer.recent.truncate(ROUND_TRIPS);
                peer.fruitless += 1;
            }
            if last > peer.acknowledged || peer.acknowledged >= after.log.len() {
                peer.fruitless = 0;
            }
            peer.acknowledged = peer.acknowledged.max(last);
        }
        if matches!(exchange.input, Input::Heartbeat) {
            self.heartbeats_without_commit += 1;
        }
        if after.commit > exchange.before.commit {
            self.heartbeats_without_commit = 0;
        }
        for sent in exchange.sent() {
            if let Body::Append(append) = &sent.body {
                let peer = self.peers.entry(sent.to).or_default();
                (peer.prev, peer.silent_heartbeats) = (Some(append.prev), 0);
            }
        }
    }
}

impl Referee {
    pub(super) fn check_progress(&mut self, exchange: &Exchange, notes: &mut Notes) {
        let (after, majority) = (exchange.after(), self.majority());
        if !after.leads() {
            return;
        }
        let peers: Vec<_> = self.peers_of(exchange.node).collect();
        let known = self.known.entry(exchange.node).or_default();
        let last = after.log.len();
        for (node, peer) in &known.peers {
            // One round trip for each entry on the way back, and one for each on the way forward.
            let is_stuck = peer.fruitless > 10 + 3 * last;
            note_unless!(
                notes,
                !is_stuck,
                RepairLogs as Progress,
                "has exchanged {} Appends and replies with {node}, which still has acknowledged only {} of its {last} entries",
                peer.fruitless,
                peer.acknowledged
            );
        }
        if !matches!(exchange.input, Input::Heartbeat) {
            return;
        }
        for node in peers {
            let peer = known.peers.entry(node).or_default();
            let is_sent = exchange.sent().any(|sent| sent.to == node);
            peer.silent_heartbeats += u32::from(!is_sent);
            note_unless!(
                notes,
                peer.silent_heartbeats < HEARTBEATS,
                SendHeartbeats as Progress,
                "leads term {}, and has sent {node} nothing for {HEARTBEATS} heartbeats",
                after.term
            );
        }
        let own = (after.commit + 1..=last).find(|index| after.term_at(*index) == Some(after.term));
        if let Some(index) = own.filter(|_| known.heartbeats_without_commit >= HEARTBEATS) {
            let holds = |peer: &Peer| {
                peer.recent.len() == ROUND_TRIPS && peer.recent.iter().all(|last| *last >= index)
            };
            let holders = known.peers.iter().filter(|(_, peer)| holds(peer)).map(|(node, _)| *node);
            let mut holders: Vec<_> = holders.chain([exchange.node]).collect();
            holders.sort();
            note_unless!(
                notes,
                holders.len() < majority,
                AdvanceCommit as Progress,
                "has long known that {} hold its entry {} at index {index}, and its commit index is still {}",
                names(holders),
                after.log[index - 1],
                after.commit
            );
        }
    }

    /// Checks that messages do not cause each other for ever. The longest chain of a correct node
    /// walks back and forth through the log.
    pub(super) fn check_chain(&mut self, exchange: &Exchange, notes: &mut Notes) {
        let Input::Message(message, origin) = &exchange.input else { return };
        let is_long = origin.depth > 50 + 8 * exchange.after().log.len();
        let is_endless = is_long && exchange.after().leads() && !exchange.answer.send.is_empty();
        self.has_endless_chains |= is_endless;
        note_unless!(
            notes,
            !is_endless,
            ComeToRest as Progress,
            "answers each reply of {} with another Append, without an end",
            message.from
        );
    }

    /// Returns whether the network loses what a node has sent. After an endless chain, only
    /// heartbeats and submits begin a round trip, so that the script can go on.
    pub(crate) fn cuts_chain(&self, exchange: &Exchange) -> bool {
        let is_reply = |message: &Message| matches!(message.body, Body::AppendReply { .. });
        self.has_endless_chains && exchange.input.message().is_some_and(is_reply)
    }
}
