//! The clients of a script. They send requests, follow redirects, and wait for answers. Each answer
//! is compared with what the script expects, and passed to the checker.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{DynRunner, LIMIT, Progress, StepError, Stepped};
use crate::ast::{ClientState, NodeRef, Outcome};
use crate::backend::{ClientAnswer, Ticket};
use tercet_raft::NodeId;

/// A submit of a client, with one value.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) value: String,
    /// The ids under which it was sent. There is only one, unless the mutant `no-request-ids` is
    /// on.
    pub(super) ids: Vec<u128>,
    pub(super) ticket: Option<Ticket>,
    /// Whether the script waits for the answer.
    pub(super) awaited: bool,
    pub(super) state: ClientState,
}

/// A read of a client.
#[derive(Clone, Debug)]
pub(super) struct ReadRequest {
    ticket: Option<Ticket>,
    /// The node that was asked.
    at: NodeId,
    /// Whether the script waits for the answer.
    pub(super) awaited: bool,
    pub(super) state: ClientState,
    pub(super) values: Vec<String>,
    /// The values that were acknowledged before the read began. It must return them.
    owed: BTreeSet<String>,
    /// Whether it is a stale read, which may miss acknowledged values.
    stale: bool,
}

/// Returns the answer to a submit in words.
pub(super) fn words(answer: &ClientAnswer) -> String {
    match answer {
        ClientAnswer::Ok { .. } => "ok".to_owned(),
        ClientAnswer::Redirect(Some(leader)) => format!("refused: {leader} leads"),
        ClientAnswer::Redirect(None) => "refused: no leader is known".to_owned(),
        ClientAnswer::Refused(why) => format!("refused: {why}"),
        ClientAnswer::Unknown(why) => format!("unknown: {why}"),
        ClientAnswer::Values(_) => unreachable!("a submit reads nothing"),
    }
}

pub(super) const fn word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Ok => "ok",
        Outcome::Refused => "refused",
        Outcome::Unknown => "unknown",
        Outcome::Redirect(_) => "redirect",
    }
}

impl ReadRequest {
    /// Returns the report of its answer.
    fn progress(&self) -> Progress {
        let text = match self.state {
            ClientState::Ok => tercet_text::visible(&self.values.join(" ")).into_owned(),
            ClientState::Waiting | ClientState::Refused | ClientState::Unknown => {
                format!("{} could not confirm the read", self.at)
            }
        };
        Progress::Read { state: self.state, values: self.values.clone(), text }
    }
}

impl DynRunner<'_, '_> {
    /// Takes the answers that have arrived, and passes them to the checker.
    pub(super) fn hear_clients(&mut self) -> Stepped {
        for request in &mut self.requests {
            let Some(ticket) = request.ticket else { continue };
            let Some(answer) = self.backend.answer(ticket)? else { continue };
            request.ticket = None;
            request.state = match answer {
                ClientAnswer::Ok { index, .. } => {
                    let id = *request.ids.last().expect("it was sent");
                    self.checker.acknowledge(id, &request.value, index);
                    ClientState::Ok
                }
                ClientAnswer::Redirect(_) | ClientAnswer::Refused(_) => ClientState::Refused,
                ClientAnswer::Unknown(_) | ClientAnswer::Values(_) => ClientState::Unknown,
            };
            if !request.awaited {
                let (value, state) = (request.value.clone(), request.state);
                (self.tell)(Progress::Answered { value, state, text: words(&answer) });
            }
        }
        for read in &mut self.reads {
            let Some(ticket) = read.ticket else { continue };
            let Some(answer) = self.backend.answer(ticket)? else { continue };
            read.ticket = None;
            if let ClientAnswer::Values(values) = answer {
                if !read.stale {
                    self.checker.check_read(&values, &read.owed);
                }
                read.values = values;
                read.state = ClientState::Ok;
            } else {
                read.state = ClientState::Unknown;
            }
            if !read.awaited {
                (self.tell)(read.progress());
            }
        }
        Ok(())
    }

    fn fresh_id(&mut self) -> u128 {
        self.next_id += 1;
        self.next_id
    }

    /// Returns the node that a client asks: the one that the script names, or else the leader. It
    /// waits until a node leads.
    pub(super) fn target(&mut self, via: Option<&NodeRef>) -> Stepped<NodeId> {
        if let Some(via) = via {
            return self.node(via);
        }
        self.wait_for(LIMIT, |runner| Ok(runner.scene(|scene| scene.node(&NodeRef::Leader))))
    }

    /// Notes a request that is not sent yet, and returns its position.
    pub(super) fn new_request(&mut self, value: &str, name: Option<&str>, awaited: bool) -> usize {
        let (ids, position) = (vec![self.fresh_id()], self.requests.len());
        let (value, state) = (value.to_owned(), ClientState::Waiting);
        self.requests.push(Request { value, ids, ticket: None, awaited, state });
        if let Some(name) = name {
            self.named.entry(name.to_owned()).or_default().push(position);
        }
        position
    }

    /// Sends a request to a node.
    pub(super) fn ask(&mut self, position: usize, at: NodeId) -> Stepped<Ticket> {
        let request = &mut self.requests[position];
        let id = *request.ids.last().expect("it has one");
        let ticket = self.backend.submit(at, id, &request.value)?;
        request.ticket = Some(ticket);
        Ok(ticket)
    }

    pub(super) fn submit(
        &mut self,
        values: &[String],
        via: Option<&NodeRef>,
        name: Option<&str>,
        nowait: bool,
        expect: &[Outcome],
    ) -> Stepped {
        for value in values {
            let position = self.new_request(value, name, !nowait);
            self.send(position, via, nowait, expect)?;
        }
        Ok(())
    }

    pub(super) fn retry(
        &mut self,
        name: &str,
        via: Option<&NodeRef>,
        nowait: bool,
        expect: &[Outcome],
    ) -> Stepped {
        let positions = self.named.get(name).cloned();
        let positions = positions.ok_or_else(|| format!("{name} was never sent"))?;
        for position in positions {
            if self.no_request_ids {
                let id = self.fresh_id();
                let first = self.requests[position].ids[0];
                self.checker.repeat(first, id);
                self.requests[position].ids.push(id);
            }
            self.requests[position].awaited = !nowait;
            self.requests[position].state = ClientState::Waiting;
            self.send(position, via, nowait, expect)?;
        }
        Ok(())
    }

    /// Sends a request, follows redirects, and compares the answers with what the script expects.
    fn send(
        &mut self,
        position: usize,
        via: Option<&NodeRef>,
        nowait: bool,
        expect: &[Outcome],
    ) -> Stepped {
        let mut at = match self.target(via) {
            Err(StepError::Found(found)) => {
                // No node was asked, so the value is in no log.
                self.requests[position].state = ClientState::Refused;
                let value = self.requests[position].value.clone();
                let text = format!("refused: {found}");
                (self.tell)(Progress::Answered { value, state: ClientState::Refused, text });
                return Err(StepError::Found(found));
            }
            target => target?,
        };
        let mut expected = expect.iter();
        let mut next = expected.next();
        let end = self.backend.elapsed() + LIMIT;
        loop {
            let value = self.requests[position].value.clone();
            let ticket = self.ask(position, at)?;
            if nowait {
                return self.observe();
            }
            let answer = self.await_answer(ticket, end)?;
            self.observe()?;
            let told = match &answer {
                Some(ClientAnswer::Redirect(Some(leader))) => {
                    if let Some(Outcome::Redirect(wanted)) = next {
                        let wanted = self.node(wanted)?;
                        if wanted != *leader {
                            return Err(format!("{at} names {leader} as the leader").into());
                        }
                        next = expected.next();
                    }
                    at = *leader;
                    self.requests[position].state = ClientState::Waiting;
                    continue;
                }
                Some(ClientAnswer::Redirect(None)) if self.backend.elapsed() < end => {
                    // The node knows no leader yet. The client tries again, unless the script
                    // expects a refusal.
                    if !matches!(next, Some(Outcome::Refused)) {
                        self.pass(self.backend.heartbeat())?;
                        at = self.target(via)?;
                        self.requests[position].state = ClientState::Waiting;
                        continue;
                    }
                    "refused".to_owned()
                }
                Some(answer) => words(answer),
                None => {
                    // The client gives up. It cannot know whether the value will be committed.
                    self.requests[position].ticket = None;
                    self.requests[position].state = ClientState::Unknown;
                    format!("unknown: no answer within {LIMIT:?}")
                }
            };
            let state = self.requests[position].state;
            let text = told.clone();
            (self.tell)(Progress::Answered { value: value.clone(), state, text });
            let Some(wanted) = next else { return Ok(()) };
            self.checked += 1;
            return if told.starts_with(word(wanted)) {
                Ok(())
            } else {
                Err(format!("{value}: {told}").into())
            };
        }
    }

    /// Waits for the answer to a request. Returns `None` if it does not come before `end`.
    pub(super) fn await_answer(
        &mut self,
        ticket: Ticket,
        end: Duration,
    ) -> Stepped<Option<ClientAnswer>> {
        loop {
            if let Some(answer) = self.backend.answer(ticket)? {
                return Ok(Some(answer));
            }
            let left = end.saturating_sub(self.backend.elapsed());
            if left.is_zero() {
                return Ok(None);
            }
            self.wait_a_little(left.min(self.backend.heartbeat()))?;
        }
    }

    /// Has the log trimmed by the leader.
    pub(super) fn trim(&mut self, keep: u64, nowait: bool, expect: &[Outcome]) -> Stepped {
        let at = self.target(None)?;
        let ticket = self.backend.trim(at, keep)?;
        if nowait {
            return self.observe();
        }
        let answer = self.await_answer(ticket, self.backend.elapsed() + LIMIT)?;
        self.observe()?;
        let told = answer.as_ref().map_or_else(|| "unknown: no answer".to_owned(), words);
        (self.tell)(Progress::Told(format!("trim: {told}")));
        let Some(wanted) = expect.last() else { return Ok(()) };
        self.checked += 1;
        if told.starts_with(word(wanted)) { Ok(()) } else { Err(told.into()) }
    }

    pub(super) fn read(
        &mut self,
        via: Option<&NodeRef>,
        name: Option<&str>,
        stale: bool,
        nowait: bool,
        expect: &[Outcome],
    ) -> Stepped {
        let at = self.target(via)?;
        let owed = self.checker.acknowledged_values();
        let ticket = self.backend.read(at, stale || self.stale_reads)?;
        let position = self.reads.len();
        self.reads.push(ReadRequest {
            ticket: Some(ticket),
            at,
            awaited: !nowait,
            state: ClientState::Waiting,
            values: Vec::new(),
            owed,
            stale,
        });
        if let Some(name) = name {
            self.named_reads.insert(name.to_owned(), position);
        }
        if nowait {
            return self.observe();
        }
        let end = self.backend.elapsed() + self.backend.heartbeat() * 40;
        let answer = self.await_answer(ticket, end)?;
        self.observe()?;
        if answer.is_none() {
            self.reads[position].ticket = None;
            self.reads[position].state = ClientState::Unknown;
        }
        (self.tell)(self.reads[position].progress());
        let told = if matches!(answer, Some(ClientAnswer::Values(_))) { "ok" } else { "unknown" };
        match expect.last() {
            None => Ok(()),
            Some(wanted) => {
                self.checked += 1;
                let holds = matches!(
                    (wanted, told),
                    (Outcome::Ok, "ok") | (Outcome::Unknown | Outcome::Refused, "unknown")
                );
                if holds { Ok(()) } else { Err(format!("the read was {told}").into()) }
            }
        }
    }
}
