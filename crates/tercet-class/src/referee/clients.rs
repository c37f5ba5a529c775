//! The clients' requests: which entry each became, and the rules for its answer (§5.3, §8).

use std::rc::Rc;

use tercet_raft::NodeId;

use super::{Checked, Notes, Referee, fail_or_note, note_unless, require, unsafe_if};
use crate::finding::{breach, quoted};
use crate::protocol::{Exchange, Input, Reply};
use crate::rule::Rule;

/// The number of heartbeats for which a leader may put off a client.
const HEARTBEATS: u32 = 3;

/// A submit that a node has got.
#[derive(Debug)]
pub(crate) struct Request {
    node: NodeId,
    /// The term in which the node got it.
    term: u64,
    /// Whether the node led then.
    found_leader: bool,
    value: Rc<str>,
    /// The term and the index of its entry, once it has one.
    pub(crate) entry: Option<(u64, usize)>,
    is_answered: bool,
    /// The heartbeats at which the leader could have appended or answered it.
    heartbeats: u32,
}

impl Referee {
    pub(crate) fn request(&self, id: u64) -> Option<&Request> {
        self.requests.get(&id)
    }

    /// Returns the submit that an entry was made for.
    pub(crate) fn request_at(&self, term: u64, index: usize) -> Option<u64> {
        self.requests
            .iter()
            .find(|(_, request)| request.entry == Some((term, index)))
            .map(|(id, _)| *id)
    }

    pub(super) fn note_submit(&mut self, exchange: &Exchange) {
        let Input::Submit { id, value } = &exchange.input else { return };
        let (node, term, value) = (exchange.node, exchange.before.term, Rc::clone(value));
        let found_leader = exchange.before.leads();
        let (entry, is_answered, heartbeats) = Default::default();
        let request = Request { node, term, found_leader, value, entry, is_answered, heartbeats };
        self.requests.insert(*id, request);
    }

    /// Returns the values that a node may still append.
    pub(super) fn unappended(&self, node: NodeId) -> Vec<Rc<str>> {
        let waiting = self.requests.values().filter(|request| request.waits_at(node));
        waiting.map(|request| Rc::clone(&request.value)).collect()
    }

    /// Gives each new entry of a leader to a request with its value. It takes the oldest request
    /// that the node has not ignored, so that a true answer to a later one does not count as false.
    pub(super) fn note_appended(&mut self, exchange: &Exchange) {
        let new = exchange.after().log.iter().zip(1..).skip(exchange.before.log.len());
        let submit = if let Input::Submit { id, .. } = exchange.input { Some(id) } else { None };
        let is_single = new.clone().count() == 1;
        let preferred = submit.filter(|_| self.appends_at_once && is_single);
        for (entry, index) in new {
            let waiting = self.requests.iter_mut().filter(|(_, request)| {
                request.waits_at(exchange.node) && entry.value.as_ref() == Some(&request.value)
            });
            let best = waiting.min_by_key(|(id, request)| {
                let is_ignored = !request.found_leader || request.heartbeats >= HEARTBEATS;
                (preferred != Some(**id), request.term != entry.term, is_ignored)
            });
            if let Some((id, request)) = best {
                (request.entry, request.heartbeats) = (Some((entry.term, index)), 0);
                self.appends_at_once |= submit == Some(*id);
            }
        }
    }

    pub(super) fn check_replies(&mut self, exchange: &Exchange, notes: &mut Notes) -> Checked {
        let (node, after) = (exchange.node, exchange.after());
        for (id, reply) in &exchange.answer.replies {
            let Some(request) = self.requests.get_mut(id).filter(|request| request.node == node)
            else {
                let fact = format!("answered the submit {id}, which it never got");
                let weight = unsafe_if(matches!(reply, Reply::Committed(_)));
                fail_or_note(notes, breach(Rule::AnswerClients, fact), weight)?;
                continue;
            };
            request.is_answered = true;
            let value = quoted(&request.value);
            let Reply::Committed(index) = *reply else {
                // A hint may be old, or a guess from the vote.
                let has_reason = self.have_led.contains(&node) || after.voted == Some(node);
                note_unless!(
                    notes,
                    *reply != Reply::Redirect(Some(node)) || has_reason,
                    AnswerClients as Progress,
                    "has never led, and redirected the submit of {value} to itself"
                );
                note_unless!(
                    notes,
                    !after.leads() || request.term < after.term,
                    AnswerClients as Progress,
                    "leads term {}, and redirected the submit of {value}",
                    after.term
                );
                continue;
            };
            let told = format!("told the client of {value} index {index}");
            require!(
                index <= after.commit,
                AnswerCommitted,
                "{told}, but its commit index is {}",
                after.commit
            );
            let is_there =
                after.term_at(index).is_some_and(|term| request.entry == Some((term, index)));
            let there = index
                .checked_sub(1)
                .map_or_else(|| "nothing".to_owned(), |place| after.log[place].to_string());
            require!(
                is_there,
                AnswerCommitted,
                "{told}, where {there} stands, and not the entry of this submit"
            );
        }
        if let Input::Submit { id, value } = &exchange.input {
            note_unless!(
                notes,
                after.leads() || self.requests[id].is_answered,
                AnswerClients as Progress,
                "is {}, and did not redirect the submit of {}",
                after.role,
                quoted(value)
            );
        }
        if matches!(exchange.input, Input::Heartbeat) && after.leads() {
            self.check_waiting(exchange, notes);
        }
        Ok(())
    }

    /// Checks that a leader does not keep its clients waiting.
    fn check_waiting(&mut self, exchange: &Exchange, notes: &mut Notes) {
        let after = exchange.after();
        let own =
            |request: &&mut Request| request.node == exchange.node && request.term == after.term;
        for request in self.requests.values_mut().filter(own).filter(|request| !request.is_answered)
        {
            let index = request.entry.map(|(_, index)| index);
            request.heartbeats += u32::from(index.is_none_or(|index| index <= after.commit));
            if request.heartbeats < HEARTBEATS {
                continue;
            }
            let value = quoted(&request.value);
            note_unless!(
                notes,
                index.is_some() || !request.found_leader,
                AppendSubmitted as Progress,
                "got the submit of {value} {HEARTBEATS} heartbeats ago, and has not appended it"
            );
            note_unless!(
                notes,
                index.is_none(),
                AnswerClients as Progress,
                "committed {value} {HEARTBEATS} heartbeats ago, and has not answered its client"
            );
        }
    }
}

impl Request {
    fn waits_at(&self, node: NodeId) -> bool {
        self.node == node && self.entry.is_none() && !self.is_answered
    }
}
