//! A record of all messages of a run, with the fate of each.

use std::collections::BTreeSet;

use tercet_raft::{Message, NodeId, Time};
use tercet_replica::PeerMessage;

/// A message from one node to another, and its fate.
#[derive(Clone, Debug)]
pub struct Flight {
    /// When the sender sent it.
    pub sent: Time,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: PeerMessage,
    /// The number under which the sender's gate held it, if the gate held it.
    pub held: Option<u64>,
    /// When the gate let it pass, if the gate had held it.
    pub released: Option<Time>,
    /// The fate; `None` while the gate holds the message.
    pub fate: Option<FlightFate>,
}

impl Flight {
    /// Returns whether the message is an Append of this term, which only its leader sends.
    pub const fn is_append_of(&self, term: u64) -> bool {
        let PeerMessage::Raft { envelope, .. } = &self.message else { return false };
        envelope.term.0 == term && matches!(envelope.message, Message::Append { .. })
    }
}

/// The fate of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlightFate {
    /// The receiver gets it at this time, which may be in the future.
    Arrives(Time),
    /// It was lost at this time.
    Lost(Time, LossReason),
}

/// Why a message was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LossReason {
    /// The link is cut.
    Cut,
    /// A fault of the network, or the lab, dropped this message.
    Dropped,
    /// The sender or the receiver was not running.
    Down,
    /// The connection was closed.
    Reset,
}

/// The position of a message in the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FlightId(usize);

/// The record. It is empty unless [`Self::start`] was called.
#[derive(Debug, Default)]
pub(crate) struct Flights(Option<Vec<Flight>>);

impl Flights {
    pub(crate) fn start(&mut self) {
        self.0.get_or_insert_default();
    }

    pub(crate) fn all(&self) -> &[Flight] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Records a message that a node sends.
    pub(crate) fn send(
        &mut self,
        sent: Time,
        from: NodeId,
        to: NodeId,
        message: &PeerMessage,
    ) -> Option<FlightId> {
        let flights = self.0.as_mut()?;
        let message = message.clone();
        let (held, released, fate) = (None, None, None);
        flights.push(Flight { sent, from, to, message, held, released, fate });
        Some(FlightId(flights.len() - 1))
    }

    /// Records that the gate holds a message, under this number.
    pub(crate) fn hold(&mut self, id: Option<FlightId>, number: u64) {
        if let Some(flight) = self.get(id) {
            flight.held = Some(number);
        }
    }

    /// Records that a gate lets a message pass that it held.
    pub(crate) fn release(&mut self, now: Time, from: NodeId, number: u64) -> Option<FlightId> {
        let flights = self.0.as_mut()?;
        let is_meant = |flight: &Flight| flight.from == from && flight.held == Some(number);
        let place = flights.iter().rposition(is_meant)?;
        flights[place].released = Some(now);
        Some(FlightId(place))
    }

    /// Records the fate of a message. If it has one already, this is the fate of a copy.
    pub(crate) fn end(&mut self, id: Option<FlightId>, fate: FlightFate) -> Option<FlightId> {
        let flight = self.get(id)?;
        if flight.fate.is_none() {
            flight.fate = Some(fate);
            return id;
        }
        let copy = Flight { fate: Some(fate), ..flight.clone() };
        let flights = self.0.as_mut()?;
        flights.push(copy);
        Some(FlightId(flights.len() - 1))
    }

    /// Records that a message was lost in flight.
    pub(crate) fn lose(&mut self, id: Option<FlightId>, now: Time, why: LossReason) {
        if let Some(flight) = self.get(id) {
            flight.fate = Some(FlightFate::Lost(now, why));
        }
    }

    /// Records that the gate of a node lost the messages that it held, except those with the
    /// numbers in `kept`.
    pub(crate) fn lose_held(
        &mut self,
        now: Time,
        from: NodeId,
        kept: &BTreeSet<u64>,
        why: impl Fn(NodeId) -> LossReason,
    ) {
        for flight in self.0.iter_mut().flatten() {
            let is_gone = flight.held.is_some_and(|number| !kept.contains(&number));
            if flight.from == from && flight.fate.is_none() && is_gone {
                flight.fate = Some(FlightFate::Lost(now, why(flight.to)));
            }
        }
    }

    fn get(&mut self, id: Option<FlightId>) -> Option<&mut Flight> {
        self.0.as_mut()?.get_mut(id?.0)
    }
}
