//! Connects the coordinator of groups to the log. The server and the simulator run this same code:
//!
//! ```text
//!  join, ask, describe, list ──►┌──────── Host ────────┐── submit, inspect ──►┌──────┐
//!  change_offsets, transact ───►│ Coordinator, retries │◄─ leadership, time ──│ Node │
//!                               └──────────────────────┘                      └──────┘
//! ```
//! The coordinator does no I/O. `step` gives it an input, and `act` carries out each output: it
//! answers a client, *loads* a group from the log, *stores* one there, or *writes* offsets.
//!
//! A mutex guards the coordinator. Stores and writes are submitted under it, so they reach the log
//! in its order.

mod culprits;
mod groups;
mod node;
mod offsets;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use tercet_replica::{Command, Order, Request, SubmitError, Submitted};
use tercet_streams::{Catalog, ClientName, GroupChange, GroupInfo, TransactionRequest};
use tercet_text::shortened;

pub use self::groups::{in_log, out_of_reach, refusal_code};
pub use self::node::{
    BARRIER_TIMEOUT, HostEvent, HostNode, RequestSender, SubmittedRequest, Unavailable,
};
pub use self::offsets::{InTransaction, OffsetChange, OffsetPurpose};
use crate::coordinator::{
    Coordinator, CoordinatorOutput, GroupAnswer, GroupCall, Loaded, OutputTicket, Permit,
    StoredGroup, TICK,
};
use crate::{Code, Failure};

/// The most groups that are read at once. A new leader may have thousands.
pub const LOADS_MAX: usize = 64;
/// The number of failures after which a store is logged. Its backoff has then outlasted a transfer.
/// It is logged again after each 64 further ones.
const LOGGED_FAILURES: u32 = 6;

/// The coordinator of one node, with all that it asks of the log.
#[derive(Debug)]
pub struct Host<N> {
    node: N,
    state: Mutex<HostState>,
}

#[derive(Debug)]
struct HostState {
    coordinator: Coordinator<CallWaiter>,
    /// The number of calls so far. The simulator's checks know a call by its number.
    calls: u64,
    /// The groups that wait to be read.
    loads: VecDeque<Load>,
    /// The number of groups that are being read.
    loading: usize,
}

#[derive(Debug)]
struct Load {
    ticket: OutputTicket,
    group: String,
    term: Option<u64>,
}

#[derive(Debug)]
struct CallWaiter {
    number: u64,
    reply: oneshot::Sender<CallOutcome>,
    /// The change of offsets that is submitted if the coordinator permits it.
    write: Option<Box<offsets::OffsetWrite>>,
}

/// The end of a call: an answer, or the requests of its write.
enum CallOutcome {
    Answered(GroupAnswer),
    Written(Permit, Vec<SubmittedRequest>),
}

fn client_name(name: &str) -> ClientName {
    ClientName::new(name).unwrap_or(ClientName::ANONYMOUS)
}

impl<N: HostNode> Host<N> {
    /// Starts the host of a node. See [`Coordinator::new`] for the delay.
    pub fn start(node: N, initial_delay: Duration) -> Arc<Self> {
        let coordinator = Coordinator::new(initial_delay);
        let state = HostState { coordinator, calls: 0, loads: VecDeque::new(), loading: 0 };
        let host = Arc::new(Self { node, state: Mutex::new(state) });
        host.node.spawn(Arc::clone(&host).keep_time());
        host
    }

    /// Carries out a request about a transactional id of `owner`, which is the client unless an
    /// operator fences another. The coordinator has no state outside of the log.
    ///
    /// # Errors
    /// Returns a failure, whose [`Failure::coordinator_code`] the client gets.
    pub async fn transact(
        &self,
        client: &dyn RequestSender,
        owner: ClientName,
        request: TransactionRequest,
    ) -> Result<Submitted, Failure> {
        if !self.settles_as_leader().await {
            let message = "this node does not lead".to_owned();
            return Err(Failure::Refused { why: SubmitError::NotLeader, message });
        }
        let id = Arc::clone(&request.id);
        let request = Request { client: owner, ..Request::new(Command::Transaction(request)) };
        let outcome = self.node.submit(request, self.deadline()).await;
        if let Err(failure) = &outcome {
            log_transaction(client, &id, failure);
        }
        outcome
    }

    fn lock(&self) -> MutexGuard<'_, HostState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deadline(&self) -> Duration {
        self.node.now() + self.node.timeout()
    }

    fn term(&self) -> Option<u64> {
        self.node.leadership().map(|lead| lead.term)
    }

    async fn keep_time(self: Arc<Self>) {
        loop {
            self.node.sleep(TICK).await;
            self.step(|state, now| {
                state.coordinator.tick(now, |waiter| waiter.reply.is_canceled());
            });
        }
    }

    /// Gives the coordinator an input, and does what follows from it.
    fn step<T>(self: &Arc<Self>, input: impl FnOnce(&mut HostState, Duration) -> T) -> T {
        let state = &mut *self.lock();
        let now = self.node.now();
        state.coordinator.lead(now, self.node.leadership());
        let result = input(state, now);
        while let Some(output) = state.coordinator.poll() {
            self.act(state, output);
        }
        while state.loading < LOADS_MAX
            && let Some(load) = state.loads.pop_front()
        {
            state.loading += 1;
            self.node.spawn(Arc::clone(self).load(load));
        }
        result
    }

    async fn call(
        self: &Arc<Self>,
        call: GroupCall,
        write: Option<Box<offsets::OffsetWrite>>,
    ) -> CallOutcome {
        let (reply, outcome) = oneshot::channel();
        self.step(|state, now| {
            state.calls += 1;
            self.node.observe(|| HostEvent::Called(state.calls, Box::new(call.clone())));
            state.coordinator.call(now, call, CallWaiter { number: state.calls, reply, write });
        });
        outcome.await.unwrap_or(CallOutcome::Answered(GroupAnswer::Refused(Code::NotCoordinator)))
    }

    /// Returns whether this node leads. It says no only when another leader is confirmed, or none
    /// is found: a client that is sent away too early is sent back here, and librdkafka repeats a
    /// commit only once.
    async fn settles_as_leader(&self) -> bool {
        if self.term().is_none() {
            // A linearizable read waits for the end of an election.
            let is_linearizable = true;
            let _ = self.node.inspect(is_linearizable, |_| ()).await;
        }
        self.term().is_some()
    }

    /// Carries out one output. A client may have gone away, so a reply may find no receiver.
    fn act(self: &Arc<Self>, state: &mut HostState, output: CoordinatorOutput<CallWaiter>) {
        match output {
            CoordinatorOutput::Respond(waiter, answer) => {
                self.node.observe(|| HostEvent::Answered(waiter.number, answer.clone()));
                drop(waiter.reply.send(CallOutcome::Answered(answer)));
            }
            CoordinatorOutput::Write(CallWaiter { number, reply, write }, permit) => {
                self.node.observe(|| HostEvent::Permitted(number));
                let write = write.expect("such a call comes with its change");
                let requests = write.submit(&self.node, &permit);
                drop(reply.send(CallOutcome::Written(permit, requests)));
            }
            CoordinatorOutput::Store { ticket, term, group, owner, stored, failures } => {
                self.node.observe(|| HostEvent::Stores(group.clone(), stored.clone()));
                let attempt = self.submit_group(term, &group, &owner, stored);
                self.node.spawn(Arc::clone(self).await_store(ticket, group, attempt, failures));
            }
            CoordinatorOutput::Load { ticket, group } => {
                state.loads.push_back(Load { ticket, group, term: self.term() });
            }
            CoordinatorOutput::Discover(ticket) => {
                self.node.spawn(Arc::clone(self).discover(ticket));
            }
            CoordinatorOutput::MembersLost { group, why } => {
                self.node.warn(&format_args!(
                    "the members of the Kafka group {:?} must join again: {why}",
                    shortened(&group)
                ));
                self.node.observe(|| HostEvent::MembersLost(group, why));
            }
        }
    }

    fn submit_group(
        &self,
        term: u64,
        group: &str,
        owner: &str,
        stored: StoredGroup,
    ) -> SubmittedRequest {
        let StoredGroup { generation, kind, protocol_type, members } = stored;
        let group = group.parse().expect("its name was checked");
        let command =
            Command::Group(GroupChange::Store { group, generation, kind, protocol_type, members });
        // The log takes nothing from a revoked name, but the other members must go on.
        let owner = ClientName::new(owner).filter(|name| !self.node.is_revoked(name));
        let client = owner.unwrap_or(ClientName::ANONYMOUS);
        let order = Order { term: Some(term), place: None };
        self.node.submit(Request { client, order, ..Request::new(command) }, self.deadline())
    }

    async fn await_store(
        self: Arc<Self>,
        ticket: OutputTicket,
        group: String,
        attempt: SubmittedRequest,
        failures: u32,
    ) {
        let result = attempt.await;
        if let Err(why) = &result
            && why.code() == Code::GroupIdNotFound
        {
            return self.step(|state, _| state.coordinator.refused(ticket, &group, &why.refusal()));
        }
        if let Err(why) = &result
            && failures % 64 == LOGGED_FAILURES
        {
            self.node.warn(&format_args!(
                "the Kafka group {:?} cannot be stored, so its members wait: {why}",
                shortened(&group)
            ));
        }
        self.step(|state, now| state.coordinator.stored(now, ticket, &group, result.is_ok()));
    }

    async fn discover(self: Arc<Self>, ticket: OutputTicket) {
        let with_members = |catalog: &Catalog| {
            let has_members = |group: GroupInfo| group.members.is_some();
            let groups =
                catalog.consumers().filter(|consumer| consumer.group().is_some_and(has_members));
            groups.map(|consumer| consumer.name.to_string()).collect()
        };
        let is_linearizable = true;
        let names = self.node.inspect(is_linearizable, with_members).await.ok();
        self.step(|state, now| state.coordinator.discovered(now, ticket, names));
    }

    async fn load(self: Arc<Self>, Load { ticket, group, term }: Load) {
        let loaded = self.read_group(group.clone()).await.unwrap_or(Loaded::Failed);
        self.step(|state, now| {
            state.loading -= 1;
            if self.term() == term {
                self.node.observe(|| HostEvent::Loaded(group.clone(), loaded.clone()));
            }
            state.coordinator.loaded(now, ticket, &group, loaded);
        });
    }

    /// Nothing can change between the two reads, because only the coordinator that waits for them
    /// stores members.
    async fn read_group(&self, name: String) -> Result<Loaded, Unavailable> {
        let is_linearizable = true;
        let found = self
            .node
            .inspect(is_linearizable, move |catalog| catalog.consumer(&name)?.group())
            .await?;
        let Some(GroupInfo { generation, kind, protocol_type, members, .. }) = found else {
            return Ok(Loaded::Missing);
        };
        let stored = StoredGroup { generation, kind, protocol_type, members: None };
        let Some(stream) = members else { return Ok(Loaded::Found(stored)) };
        Ok(match self.node.read_members(stream).await? {
            Some(members) => Loaded::Found(StoredGroup { members: Some(members), ..stored }),
            None => Loaded::Unreadable(stored),
        })
    }
}

fn log_transaction(client: &dyn RequestSender, id: &str, failure: &Failure) {
    if failure.is_lasting() {
        client.log(&format_args!("the transactional id {:?}: {failure}", shortened(id)));
    }
}
