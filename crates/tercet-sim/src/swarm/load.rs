//! The clients of a run. They submit unique values, by key or in a session, and repeat a request
//! under the same id until it is answered. They also read at any node, and follow the log.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{Invariant, NodeId, Random, Time, Violation};
use tercet_replica::{Numbered, RequestId, SubmitError, Submitted, session_id};

use super::options::Options;
use super::run::Found;
use super::watch::Watch;
use crate::history::{History, Outcome, ReadOp, SubmitOp};
use crate::world::{Answer, OpId, World};

/// A request, with the answer to each attempt that was acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// The id of the request in the log; `None` until its client has opened a session.
    pub(crate) name: Option<RequestId>,
    pub(crate) values: Vec<Bytes>,
    /// The ticks at which the request was first sent, and first acknowledged. No two ticks are the
    /// same.
    pub(crate) begun: u64,
    pub(crate) ended: Option<u64>,
    pub(crate) answers: Vec<Submitted>,
    /// Whether an attempt without a clear answer may have appended the request.
    pub(crate) maybe: bool,
    /// Whether the client gave up, after all attempts were refused as not appended.
    pub(crate) given_up: bool,
}

/// The reason why a client started an operation.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    Submit {
        client: usize,
        request: usize,
    },
    /// Opens a session. The client needs it for this request.
    Open {
        client: usize,
        request: usize,
        nonce: u64,
    },
    Read {
        client: usize,
        at: NodeId,
        from_seq: u64,
        limit: usize,
        begun: u64,
        linearizable: bool,
    },
}

/// The state of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Doing {
    Nothing,
    Waiting {
        op: OpId,
    },
    /// The client is going to repeat its request.
    Retrying {
        request: usize,
    },
}

#[derive(Clone, Copy, Debug)]
struct Client {
    /// The state of the client.
    doing: Doing,
    /// The request that the client is working on.
    request: Option<usize>,
    /// When the client acts next: it starts a request, repeats one, or stops waiting for an answer.
    next_at: Time,
    /// How long the client waits for an answer.
    patience: Duration,
    /// The node that the client takes for the leader.
    favourite: NodeId,
    /// For a client that only follows the log: the next sequence number.
    tail: Option<u64>,
    /// Whether the client leaves after its first request.
    once: bool,
    session: Session,
}

/// The way in which a client names its requests.
#[derive(Clone, Copy, Debug)]
enum Session {
    /// Each request has a key of its own.
    Keys,
    NotOpen,
    /// The requests of the session are numbered. `next` is the number of the next one.
    Open {
        id: u128,
        next: u64,
    },
}

/// All clients, with their requests and the answers.
#[derive(Debug)]
pub(crate) struct Load {
    random: Random,
    clients: Vec<Client>,
    nodes: Vec<NodeId>,
    /// The operations in flight.
    ops: BTreeMap<OpId, Purpose>,
    pub(crate) requests: Vec<Request>,
    pub(crate) reads: Vec<ReadOp>,
    /// The clock of the history. Each event that the history records has a tick of its own.
    tick: u64,
    /// The bound of the random pause between two requests of a client, in milliseconds.
    rest_ms: u64,
    /// Whether the clients are busy. Otherwise they pause 80 times as long.
    busy: bool,
    /// Whether clients begin no new requests, except those of [`Self::come`].
    closing: bool,
    /// The key of the last request.
    ids: u128,
    /// The highest sequence number that was acknowledged.
    seen: u64,
}

/// How long a client waits for an answer of a healed cluster.
const PROBE_PATIENCE: Duration = Duration::from_millis(100);

impl Load {
    pub(crate) fn new(options: &Options, now: Time) -> Self {
        let mut random = Random::new(options.seed ^ 0x6c6f_6164);
        let nodes = options.world.node_ids();
        let mut clients = Vec::new();
        for number in (0..options.clients).filter(|_| options.streams.is_none()) {
            clients.push(Client {
                doing: Doing::Nothing,
                request: None,
                next_at: now,
                patience: Duration::from_millis(50 + random.below(1_000)),
                favourite: nodes[0],
                tail: (number == 2).then_some(1),
                once: false,
                session: if number % 2 == 0 { Session::NotOpen } else { Session::Keys },
            });
        }
        Self {
            clients,
            nodes,
            ops: BTreeMap::new(),
            requests: Vec::new(),
            reads: Vec::new(),
            tick: 0,
            rest_ms: 20 + random.below(400),
            busy: true,
            closing: false,
            ids: u128::from(options.seed) << 64,
            seen: 0,
            random,
        }
    }

    /// Sets whether the clients are busy.
    pub(crate) fn set_busy(&mut self, busy: bool, now: Time) {
        if busy && !self.busy {
            for client in self.clients.iter_mut().filter(|c| c.doing == Doing::Nothing) {
                client.next_at = client.next_at.min(now.after(Duration::from_millis(5)));
            }
        }
        self.busy = busy;
    }

    /// Stops the clients from starting new requests. Only [`Self::come`] adds further ones.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    /// Adds a client that has one request, and returns the number of the request.
    pub(crate) fn come(&mut self, now: Time) -> usize {
        let (request, favourite) = (self.new_request(), self.any_node());
        self.clients.push(Client {
            doing: Doing::Retrying { request },
            request: Some(request),
            next_at: now,
            patience: PROBE_PATIENCE,
            favourite,
            tail: None,
            once: true,
            session: Session::Keys,
        });
        request
    }

    /// Submits a request to a node without waiting for the answer.
    pub(crate) fn leave(&mut self, node: NodeId, world: &mut World) {
        let number = self.new_request();
        let request = &mut self.requests[number];
        request.maybe = true;
        let name = request.name.clone().expect("it has a key");
        let op = world.submit(node, name, request.values.clone());
        self.ops.insert(op, Purpose::Submit { client: 0, request: number });
    }

    /// Adds a client that has one request with a large value.
    pub(crate) fn come_with_much(&mut self, now: Time) {
        let request = self.come(now);
        let mut value = format!("r{request}.0");
        value.push_str(&"x".repeat(40_000));
        self.requests[request].values = vec![Bytes::from(value)];
    }

    /// Returns whether every request has been answered or given up.
    pub(crate) fn is_done(&self) -> bool {
        self.clients.iter().all(|client| client.doing == Doing::Nothing || client.request.is_none())
    }

    /// Returns when the next client acts.
    pub(crate) fn next_at(&self) -> Option<Time> {
        let idle =
            |client: &&Client| client.doing == Doing::Nothing && (self.closing || client.once);
        self.clients.iter().filter(|client| !idle(client)).map(|client| client.next_at).min()
    }

    fn now_tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    fn any_node(&mut self) -> NodeId {
        let at = self.random.below(self.nodes.len() as u64);
        self.nodes[usize::try_from(at).expect("few nodes")]
    }

    fn new_request(&mut self) -> usize {
        let number = self.requests.len() as u64;
        let count = if self.random.chance(70) { 1 } else { 1 + self.random.below(4) };
        let large = self.random.below(400) == 0;
        let value = |at| {
            let mut value = format!("r{number}.{at}");
            if large {
                value.push_str(&"x".repeat(20_000));
            }
            Bytes::from(value)
        };
        let values = (0..count).map(value).collect();
        self.ids += 1;
        let begun = self.now_tick();
        self.requests.push(Request {
            name: Some(self.ids.into()),
            values,
            begun,
            ended: None,
            answers: Vec::new(),
            maybe: false,
            given_up: false,
        });
        self.requests.len() - 1
    }

    // --- answers ---

    /// Takes the answers of the world. Call this after every event, so that the ticks have the
    /// order of the answers.
    pub(crate) fn listen(&mut self, world: &mut World, watch: &mut Watch) -> Found {
        for op in world.take_answered() {
            let Some(purpose) = self.ops.remove(&op) else { continue };
            let Some(answer) = world.answer(op).cloned() else { continue };
            world.forget(op);
            match purpose {
                Purpose::Submit { client, request } => {
                    self.on_submitted(op, client, request, answer, world, watch)?;
                }
                Purpose::Open { client, request, nonce } => {
                    if let Answer::Submitted(done) = answer {
                        let id = session_id(nonce, done.index);
                        self.clients[client].session = Session::Open { id, next: 1 };
                        watch.count("a session was opened");
                    }
                    if self.is_waiting_for(client, op) {
                        self.retry(client, request, None, world.now());
                    }
                }
                Purpose::Read { client, at, from_seq, limit, begun, linearizable } => {
                    let ended = self.now_tick();
                    let Answer::Read(values) = answer else {
                        watch.count("a read not confirmed");
                        self.rest_after(op, client, world.now());
                        continue;
                    };
                    let records = (from_seq..).zip(values.into_iter().map(|v| v.to_vec()));
                    let records: Vec<_> = records.collect();
                    self.on_read(client, at, linearizable, world, watch, records.len() as u64);
                    let limit = limit as u64;
                    let read = ReadOp { linearizable, from_seq, limit, begun, ended, records };
                    self.reads.push(read);
                    self.rest_after(op, client, world.now());
                }
            }
        }
        Ok(())
    }

    fn on_read(
        &mut self,
        client: usize,
        at: NodeId,
        linearizable: bool,
        world: &World,
        watch: &mut Watch,
        count: u64,
    ) {
        if linearizable {
            watch.count("a linearizable read");
            let leads = |raft: &tercet_raft::Raft| raft.leader() == Some(at);
            if world.replica(at).and_then(|r| r.raft()).is_some_and(|raft| !leads(raft)) {
                watch.count("a linearizable read on a follower");
            }
        }
        if let Some(next) = &mut self.clients[client].tail
            && count > 0
        {
            *next += count;
            watch.count("a tail went on");
        }
    }

    fn is_waiting_for(&self, client: usize, op: OpId) -> bool {
        self.clients[client].doing == Doing::Waiting { op }
    }

    fn on_submitted(
        &mut self,
        op: OpId,
        client: usize,
        number: usize,
        answer: Answer,
        world: &mut World,
        watch: &mut Watch,
    ) -> Found {
        let tick = self.now_tick();
        let now = world.now();
        let is_waiting = self.is_waiting_for(client, op);
        let is_patient = self.closing || self.clients[client].once;
        let request = &mut self.requests[number];
        match answer {
            Answer::Submitted(done) => {
                watch.count("acknowledged");
                if done.duplicate {
                    watch.count("a retry answered as such");
                    if request.maybe {
                        watch.count("a retry of what nobody knew");
                    }
                }
                if request.values[0].len() > 10_000 {
                    watch.count("a large value");
                }
                self.seen = self.seen.max(done.last_seq);
                request.ended.get_or_insert(tick);
                watch.look_up_acknowledged(world, &done)?;
                self.requests[number].answers.push(done);
                if is_waiting {
                    self.rest(client, now);
                }
            }
            Answer::Refused {
                why: SubmitError::KeyReused | SubmitError::Conflict { .. }, ..
            } => {
                let text = format!("{:?} was refused: {answer:?}", request.name);
                return Err(Violation::new(Invariant::ExactlyOnce, text));
            }
            Answer::Refused { why, leader } => {
                if why == SubmitError::DiskFull {
                    watch.count("refused for want of room");
                }
                let may_give_up = !request.maybe && !is_patient;
                if !is_waiting {
                } else if may_give_up && self.random.chance(5) {
                    self.requests[number].given_up = true;
                    watch.count("given up, never appended");
                    self.rest(client, now);
                } else {
                    self.retry(client, number, leader, now);
                }
            }
            Answer::Unknown => {
                request.maybe = true;
                if is_waiting {
                    self.retry(client, number, None, now);
                }
            }
            Answer::Read(_) => {
                let text = "a submit was answered as a read".to_owned();
                return Err(Violation::new(Invariant::Linearizability, text));
            }
        }
        Ok(())
    }

    fn rest_after(&mut self, op: OpId, client: usize, now: Time) {
        if self.is_waiting_for(client, op) {
            self.rest(client, now);
        }
    }

    fn rest(&mut self, at: usize, now: Time) {
        let quiet = if self.busy { 1 } else { 80 };
        let ms = self.random.below(self.rest_ms * quiet);
        let client = &mut self.clients[at];
        client.doing = Doing::Nothing;
        client.request = None;
        client.next_at = now.after(Duration::from_millis(ms));
    }

    fn retry(&mut self, at: usize, request: usize, leader: Option<NodeId>, now: Time) {
        // A client that was referred to the leader repeats its request soon. Any other one waits
        // longer in quiet times.
        let quiet = if self.busy || self.closing || leader.is_some() { 1 } else { 20 };
        let ms = 1 + self.random.below(40 * quiet);
        let favourite = leader.unwrap_or_else(|| self.any_node());
        let client = &mut self.clients[at];
        client.favourite = favourite;
        client.doing = Doing::Retrying { request };
        client.next_at = now.after(Duration::from_millis(ms));
    }

    // --- requests ---

    /// Lets all clients act that are due.
    pub(crate) fn act(&mut self, world: &mut World) {
        let now = world.now();
        for at in 0..self.clients.len() {
            let client = self.clients[at];
            if client.next_at > now {
                continue;
            }
            match client.doing {
                Doing::Waiting { .. } => match client.request {
                    Some(request) => {
                        self.requests[request].maybe = true;
                        self.retry(at, request, None, now);
                    }
                    None => self.rest(at, now),
                },
                Doing::Nothing if self.closing || client.once => {}
                Doing::Nothing if client.tail.is_some() || self.random.chance(30) => {
                    self.read(at, world);
                }
                Doing::Nothing => {
                    let request = self.new_request();
                    if !matches!(client.session, Session::Keys) {
                        self.requests[request].name = None;
                    }
                    let strays = self.random.chance(20);
                    let to = if strays { self.any_node() } else { client.favourite };
                    self.send(at, request, to, world);
                }
                Doing::Retrying { request } => self.send(at, request, client.favourite, world),
            }
        }
    }

    fn wait(&mut self, at: usize, op: OpId, request: Option<usize>, now: Time) {
        let client = &mut self.clients[at];
        client.doing = Doing::Waiting { op };
        client.request = request;
        client.next_at = now.after(client.patience);
    }

    fn read(&mut self, client: usize, world: &mut World) {
        let at = self.any_node();
        let tail = self.clients[client].tail;
        let linearizable = tail.is_none() && self.random.chance(80);
        let back = self.random.below(8);
        let from_seq = tail.unwrap_or_else(|| self.seen.saturating_sub(back).max(1));
        let limit = if self.random.chance(5) { 1_000 } else { 20 };
        let begun = self.now_tick();
        let op = world.read_from(at, from_seq, limit, !linearizable);
        self.ops.insert(op, Purpose::Read { client, at, from_seq, limit, begun, linearizable });
        self.wait(client, op, None, world.now());
    }

    fn send(&mut self, client: usize, number: usize, to: NodeId, world: &mut World) {
        let (op, purpose) = if let Some(name) = self.name(client, number) {
            let op = world.submit(to, name, self.requests[number].values.clone());
            (op, Purpose::Submit { client, request: number })
        } else {
            let nonce = self.tick;
            let op = world.submit(to, RequestId::OpenSession { nonce }, Vec::new());
            (op, Purpose::Open { client, request: number, nonce })
        };
        self.ops.insert(op, purpose);
        self.wait(client, op, Some(number), world.now());
    }

    /// Returns the id of a request, or `None` until its client has opened a session.
    fn name(&mut self, client: usize, number: usize) -> Option<RequestId> {
        let request = &mut self.requests[number];
        if request.name.is_none()
            && let Session::Open { id, next } = &mut self.clients[client].session
        {
            // A client has one request at a time, so all earlier ones are answered or given up.
            let numbered = Numbered { session: *id, number: *next, answered_below: *next };
            request.name = Some(RequestId::Numbered(numbered));
            *next += 1;
        }
        request.name.clone()
    }

    /// Returns all requests and answers for the checker of histories.
    pub(crate) fn history(&self) -> History {
        let submit = |request: &Request| {
            let outcome = match request.answers.first() {
                Some(done) => Outcome::Acknowledged { first_seq: done.first_seq },
                None if request.given_up && !request.maybe => Outcome::NotAppended,
                None => Outcome::Unknown,
            };
            SubmitOp {
                values: request.values.iter().map(|value| value.to_vec()).collect(),
                begun: request.begun,
                ended: request.ended.unwrap_or(u64::MAX),
                outcome,
            }
        };
        let submits = self.requests.iter().map(submit).collect();
        History { submits, reads: self.reads.clone() }
    }
}
