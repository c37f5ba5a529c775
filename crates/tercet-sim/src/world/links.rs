//! The way of a message from one node to another, and the faults on it.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Message, NodeId, NodeSet};
use tercet_replica::PeerMessage;
use tercet_replica::gate::{GateChange, ReleasedMessage};
use tercet_wal::{Entry, EntryHeader};

use super::{Due, LINK_NOTICE, World};
use crate::flight::{Flight, FlightFate, FlightId, LossReason};
use crate::network::{Fate, Link, MessageFaults, Said};

/// The age from which a replayed message counts as late.
const LATE: Duration = Duration::from_secs(60);

impl World {
    /// Sends a message through a node's gate. `passed` is an empty buffer.
    pub(super) fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        mut message: PeerMessage,
        passed: &mut Vec<ReleasedMessage>,
    ) {
        if self.undecodable.contains(from)
            && let PeerMessage::Raft { envelope, entries, .. } = &mut message
            && let (Message::Append { .. }, [entry, ..]) = (&envelope.message, &mut entries[..])
        {
            *entry =
                Entry::new(&EntryHeader { time_ms: u64::MAX, ..entry.header }, &[entry.body()]);
        }
        self.network.overhear(&message);
        let flight = self.flights.send(self.now, from, to, &message);
        let gate = &mut self.node_mut(from).gate;
        let is_cut = gate.cut.contains(&to);
        if let Some(number) = gate.send(to, message, passed) {
            self.flights.hold(flight, number);
        } else if passed.is_empty() {
            let why = if is_cut { LossReason::Cut } else { LossReason::Dropped };
            self.flights.lose(flight, self.now, why);
        }
        self.transmit(from, flight, passed);
    }

    /// Lets these nodes send entries that have a right checksum and cannot be decoded, as a bug would.
    pub const fn set_undecodable(&mut self, nodes: NodeSet) {
        self.undecodable = nodes;
    }

    /// Changes the rules of a node's gate, and sends the messages that the gate releases.
    pub fn change_gate(&mut self, from: NodeId, change: GateChange) {
        let mut passed = Vec::new();
        self.node_mut(from).gate.apply(change, &mut passed);
        self.transmit(from, None, &mut passed);
        let gate = &self.nodes[usize::from(from.slot()) - 1].gate;
        let kept = gate.held().map(|held| held.number).collect();
        self.flights.lose_held(self.now, from, &kept, |to| {
            if gate.cut.contains(&to) { LossReason::Cut } else { LossReason::Dropped }
        });
    }

    /// Sends the messages that passed a node's gate. `flight` is the record of those that the gate
    /// had not held.
    fn transmit(
        &mut self,
        from: NodeId,
        flight: Option<FlightId>,
        passed: &mut Vec<ReleasedMessage>,
    ) {
        for ReleasedMessage { to, later, held, message } in passed.drain(..) {
            let flight = match held {
                Some(number) => self.flights.release(self.now, from, number),
                None => flight,
            };
            if !self.node(from).connected.contains(to) || !self.is_up(to) {
                let why = if self.is_up(to) { LossReason::Reset } else { LossReason::Down };
                self.flights.end(flight, FlightFate::Lost(self.now, why));
                continue;
            }
            if let PeerMessage::Raft { envelope, entries, .. } = &message
                && matches!(envelope.message, Message::Fetch { .. } | Message::FetchReply { .. })
            {
                self.fetched.0 += 1;
                self.fetched.1 += entries.iter().map(|entry| entry.frame.len() as u64).sum::<u64>();
            }
            let jitter = u64::try_from(self.config.jitter.as_micros()).unwrap_or(0);
            let jitter = Duration::from_micros(self.random.below(jitter + 1));
            let earliest = self.now.after(self.config.latency + jitter + later);
            let (from_run, to_run) = (self.node(from).life, self.node(to).life);
            self.network.record(self.now, from, from_run, to, to_run, &message);
            let connection = self.network.connection(from, to);
            let Fate { at, again, is_damaged } = self.network.fate(from, to, &message, earliest);
            if at.is_none() || is_damaged {
                self.flights.end(flight, FlightFate::Lost(self.now, LossReason::Dropped));
            }
            if let Some(at) = at
                && is_damaged
            {
                let in_entry = self.is_damage_in_an_entry(&message);
                self.at(at, to, Due::Damaged { from, to_run, connection, in_entry });
                continue;
            }
            if let Some(at) = again {
                let message = message.clone();
                let flight = self.flights.end(flight, FlightFate::Arrives(at));
                self.at(at, to, Due::Arrive { from, to_run, connection, flight, message });
            }
            if let Some(at) = at {
                let flight = self.flights.end(flight, FlightFate::Arrives(at));
                self.at(at, to, Due::Arrive { from, to_run, connection, flight, message });
            }
        }
    }

    /// Decides at random whether the damaged byte of a message is in an entry or in the frame
    /// around it.
    ///
    /// If it is in an entry, this asserts that the check of the receiver finds the damage. The
    /// checksum of the frame is part of the server, whose tests flip every bit of it.
    fn is_damage_in_an_entry(&mut self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft { entries, .. } = message else { return false };
        let Some(entry) = entries.first().filter(|_| self.random.chance(70)) else { return false };
        let mut bytes = entry.frame.to_vec();
        let at = self.random.below(bytes.len() as u64);
        bytes[usize::try_from(at).expect("it is in memory")] ^= 1 << self.random.below(8);
        let found = Entry::split_first(&mut Bytes::from(bytes));
        assert!(found.is_err(), "byte {at} of {entry:?} is damaged, and it is taken for whole");
        true
    }

    /// Returns how many messages were lost, damaged or replayed so far.
    pub const fn mishaps(&self) -> MessageFaults {
        self.mishaps
    }

    /// Returns how many messages for the repair of corrupt entries were sent so far, and how many
    /// bytes of entries were in them.
    pub const fn fetched(&self) -> (u64, u64) {
        self.fetched
    }

    /// Sets the faults of the messages from one node to another, from this call on.
    pub fn set_link(&mut self, from: NodeId, to: NodeId, link: Link) {
        if self.network.is_cut(from, to) && !link.cut {
            self.after(LINK_NOTICE, from, Due::Dial { peer: to });
        }
        self.network.set_link(from, to, link);
    }

    /// Returns the size of all entries that one node has sent to another, in bytes.
    pub fn entry_bytes_sent(&self, from: NodeId, to: NodeId) -> u64 {
        self.network.entry_bytes(from, to)
    }

    /// Returns whether a message between two nodes would arrive more than 200 ms from now, because
    /// it must not overtake earlier ones.
    pub fn is_clogged(&self, from: NodeId, to: NodeId) -> bool {
        self.network.last_arrival(from, to) > self.now.after(Duration::from_millis(200))
    }

    /// Breaks the connections between two nodes. Messages in flight on them are lost, and the nodes
    /// are connected again after `later`.
    ///
    /// A frame with a damaged byte ([`Link::damage_percent`]) has the same effect: its checksum is
    /// wrong, and the receiver closes the connection.
    pub fn reset_link(&mut self, one: NodeId, other: NodeId, later: Duration) {
        self.network.reset(one, other);
        for (id, peer) in [(one, other), (other, one)] {
            self.after(Duration::ZERO, id, Due::LinkBroken { peer });
            self.after(later.max(LINK_NOTICE), id, Due::LinkUp { peer });
        }
    }

    /// Starts to record some of the messages, so that [`Self::replay`] can deliver them again.
    pub fn record_messages(&mut self) {
        self.network.record_messages();
    }

    /// Delivers a recorded message again, however old it is, and returns whether there was one.
    ///
    /// The message is one between processes that are still running, or one from or to an
    /// incarnation that is gone. No network can deliver any other old message: a connection ends
    /// with its process, and the handshake of the next one names the sender.
    pub fn replay(&mut self) -> bool {
        let nodes = &self.nodes;
        let state = |id: NodeId| {
            let node = &nodes[usize::from(id.slot()) - 1];
            let incarnation = node.replica.as_ref().map(|replica| replica.identity().incarnation);
            (node.life, incarnation)
        };
        let Some((sent, from, to, message)) = self.network.recall(state) else { return false };
        self.mishaps.replayed_late += u64::from(self.now.since(sent) >= LATE);
        self.after(Duration::ZERO, to, Due::Replay { from, message });
        true
    }

    /// Starts to record a summary of each message that a node sends, for [`Self::take_said`].
    pub fn overhear(&mut self) {
        self.network.listen();
    }

    /// Moves the summaries of all messages that were sent since the last call to `into`, in order.
    /// Lost messages are among them.
    pub fn take_said(&mut self, into: &mut Vec<Said>) {
        self.network.take_said(into);
    }

    /// Starts to record every message, for [`Self::flights`].
    pub fn record_flights(&mut self) {
        self.flights.start();
    }

    /// Returns all recorded messages with their present fates, in the order in which they were
    /// sent. A copy of a message comes after the messages that were sent before the copy.
    pub fn flights(&self) -> &[Flight] {
        self.flights.all()
    }
}
