//! The clients of `background submit`. They follow the rules of `submit`, but act whenever the
//! cluster is observed, so the script can go on meanwhile.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::NodeId;

use super::clients::words;
use super::{DynRunner, LIMIT, Progress, Stepped};
use crate::ast::{ClientState, NodeRef};
use crate::backend::{ClientAnswer, Ticket};

/// A client that has values left to submit.
pub(super) struct Client {
    values: VecDeque<String>,
    via: Option<NodeId>,
    name: Option<String>,
    nowait: bool,
    attempt: Option<Attempt>,
}

/// The request that a client works on.
#[derive(Clone, Copy)]
struct Attempt {
    position: usize,
    ticket: Option<Ticket>,
    /// The earliest time at which it is sent.
    again: Duration,
    /// When the client gives up.
    end: Duration,
}

impl Client {
    /// Returns the position of the request whose answer this client reports.
    pub(super) fn request(&self) -> Option<usize> {
        self.attempt.map(|attempt| attempt.position)
    }
}

impl DynRunner<'_, '_> {
    pub(super) fn submit_in_background(
        &mut self,
        values: &[String],
        via: Option<&NodeRef>,
        name: Option<&str>,
        nowait: bool,
    ) -> Stepped {
        let via = via.map(|node| self.node(node)).transpose()?;
        let (values, name) = (values.iter().cloned().collect(), name.map(str::to_owned));
        self.background.push(Client { values, via, name, nowait, attempt: None });
        self.observe()
    }

    /// Returns how much time may pass before the clients must look again.
    pub(super) fn until_background_is_due(&self) -> Duration {
        let now = self.backend.elapsed();
        let attempts = self.background.iter().filter_map(|client| client.attempt);
        let due = attempts.flat_map(|it| [it.again, it.end, now + self.backend.heartbeat()]);
        due.filter(|at| *at > now).min().map_or(Duration::MAX, |at| at.saturating_sub(now))
    }

    /// Lets each client take its next step, and returns whether one did.
    pub(super) fn serve_background(&mut self) -> Stepped<bool> {
        let mut clients = std::mem::take(&mut self.background);
        let acted =
            clients.iter_mut().try_fold(false, |acted, client| Ok(self.serve(client)? || acted));
        clients.retain(|client| client.attempt.is_some() || !client.values.is_empty());
        self.background = clients;
        acted
    }

    fn serve(&mut self, client: &mut Client) -> Stepped<bool> {
        let now = self.backend.elapsed();
        let Some(attempt) = &mut client.attempt else {
            let Some(value) = client.values.pop_front() else { return Ok(false) };
            let position = self.new_request(&value, client.name.as_deref(), !client.nowait);
            client.attempt = Some(Attempt { position, ticket: None, again: now, end: now + LIMIT });
            return Ok(true);
        };
        let (position, is_late) = (attempt.position, now >= attempt.end);
        let text = if let Some(ticket) = attempt.ticket {
            match self.backend.answer(ticket)? {
                // On real nodes, an answer can arrive after the last observation.
                Some(_) if self.requests[position].ticket.is_some() => return Ok(true),
                Some(ClientAnswer::Redirect(leader)) if !is_late => {
                    self.requests[position].state = ClientState::Waiting;
                    attempt.again = now + self.backend.heartbeat();
                    attempt.ticket = leader.map(|at| self.ask(position, at)).transpose()?;
                    return Ok(true);
                }
                Some(answer) => words(&answer),
                None if is_late => {
                    self.requests[position].ticket = None;
                    self.requests[position].state = ClientState::Unknown;
                    format!("unknown: no answer within {LIMIT:?}")
                }
                None => return Ok(false),
            }
        } else {
            match client.via.map_or_else(|| self.scene(|scene| scene.node(&NodeRef::Leader)), Ok) {
                Ok(at) if now >= attempt.again => {
                    attempt.ticket = Some(self.ask(position, at)?);
                    if client.nowait {
                        client.attempt = None;
                    }
                    return Ok(true);
                }
                Err(found) if is_late => {
                    self.requests[position].state = ClientState::Refused;
                    format!("refused: {found}")
                }
                Ok(_) | Err(_) => return Ok(false),
            }
        };
        let request = &self.requests[position];
        (self.tell)(Progress::Answered {
            value: request.value.clone(),
            state: request.state,
            text,
        });
        client.attempt = None;
        Ok(true)
    }
}
