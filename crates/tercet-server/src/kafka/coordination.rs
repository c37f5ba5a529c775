//! Drives the coordinator of consumer groups: gives it the node's leadership and clock, and does what it asks
//! of the log. The coordinator makes all decisions.
//!
//! Its stores and writes are handed to the driver under its lock, so they reach the log in its order.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_kafka::Code;
use tercet_kafka::coordinator::{
    Answer, Call, Coordinator, Leadership, Loaded, Output, Permit, Stored, TICK, Ticket,
};
use tercet_replica::{
    Catalog, ClientName, Command, ConsumerName, GroupChange, GroupInfo, Order, Request,
    VERSION_GROUPS,
};
use tercet_text::shortened;
use tokio::sync::{Semaphore, oneshot};

use super::{BARRIER_TIMEOUT, Port};
use crate::service::NodeHandle;
use crate::service::submit::{InFlight, hand_over};

/// The most groups that are read at once. A new leader may have thousands.
pub(super) const LOADS_MAX: usize = 64;
/// The number of failures after which a store is logged. Its backoff has then outlasted a transfer.
const LOGGED_FAILURES: u32 = 6;

/// Hands a client's change to the driver.
pub(super) type Write = Box<dyn FnOnce(&Permit) -> Vec<InFlight> + Send>;

/// The end of a call: an answer, or the requests that its [`Write`] has made.
pub(super) enum Outcome {
    Answered(Answer),
    Written(Permit, Vec<InFlight>),
}

pub(super) struct Waiter {
    reply: oneshot::Sender<Outcome>,
    write: Option<Write>,
}

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiter").finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct Groups {
    coordinator: Mutex<Coordinator<Waiter>>,
    started: Instant,
    loads: Semaphore,
}

impl Groups {
    pub(super) fn new(initial_delay: Duration) -> Self {
        let coordinator = Mutex::new(Coordinator::new(initial_delay));
        Self { coordinator, started: Instant::now(), loads: Semaphore::new(LOADS_MAX) }
    }
}

pub(super) async fn keep_time(port: Arc<Port>) {
    loop {
        tokio::time::sleep(TICK).await;
        port.coordinate(|groups, now| groups.tick(now, |waiter| waiter.reply.is_closed()));
    }
}

fn leadership(node: &NodeHandle) -> Option<Leadership> {
    let progress = *node.progress.borrow();
    let condition = node.condition.borrow();
    (progress.leader == Some(node.id())).then(|| Leadership {
        term: progress.term,
        cluster_generation: condition.generation,
        stores_groups: condition.version >= VERSION_GROUPS,
    })
}

impl Port {
    /// Gives the coordinator an input, and does what follows from it.
    pub(super) fn coordinate<T>(
        self: &Arc<Self>,
        input: impl FnOnce(&mut Coordinator<Waiter>, Duration) -> T,
    ) -> T {
        let coordinator =
            &mut *self.groups.coordinator.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.groups.started.elapsed();
        coordinator.lead(now, leadership(&self.context.node));
        let result = input(coordinator, now);
        while let Some(output) = coordinator.poll() {
            self.act(output);
        }
        result
    }

    pub(super) async fn call(self: &Arc<Self>, call: Call, write: Option<Write>) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        self.coordinate(|groups, now| groups.call(now, call, Waiter { reply, write }));
        outcome.await.unwrap_or(Outcome::Answered(Answer::Refused(Code::NotCoordinator)))
    }

    /// Returns whether this node leads. It says no only when another leader is confirmed, or none is found: a
    /// client that is sent away too early is sent back here, and librdkafka repeats a commit only once.
    pub(super) async fn settles_as_leader(&self) -> bool {
        let node = &self.context.node;
        if leadership(node).is_none() {
            let _ = node.read_barrier(Instant::now() + BARRIER_TIMEOUT).await;
        }
        leadership(node).is_some()
    }

    /// A client may have gone away, so nobody need take its outcome.
    fn act(self: &Arc<Self>, output: Output<Waiter>) {
        match output {
            Output::Respond(waiter, answer) => drop(waiter.reply.send(Outcome::Answered(answer))),
            Output::Write(Waiter { reply, write }, permit) => {
                let requests = write.expect("such a call comes with its change")(&permit);
                drop(reply.send(Outcome::Written(permit, requests)));
            }
            Output::Store { ticket, term, group, owner, stored, failures } => {
                let attempt = self.hand_over_group(term, &group, &owner, stored);
                tokio::spawn(Arc::clone(self).await_store(ticket, group, attempt, failures));
            }
            Output::Load { ticket, group } => {
                tokio::spawn(Arc::clone(self).load(ticket, group));
            }
            Output::Discover(ticket) => drop(tokio::spawn(Arc::clone(self).discover(ticket))),
            Output::MembersLost { group, why } => {
                tracing::warn!(
                    "the members of the Kafka group {:?} must join again: {why}",
                    shortened(&group)
                );
            }
        }
    }

    fn hand_over_group(&self, term: u64, group: &str, owner: &str, stored: Stored) -> InFlight {
        let Stored { generation, protocol_type, members } = stored;
        let group: ConsumerName = group.parse().expect("its name was checked");
        let command =
            Command::Group(GroupChange::Store { group, generation, protocol_type, members });
        let order = Order { term: Some(term), place: None };
        let node = self.context.node.clone();
        // The log takes nothing from a revoked name, but the other members must go on.
        let owner = ClientName::new(owner).filter(|name| node.guard.check_name(name).is_ok());
        let node = node.for_client(&owner.unwrap_or(ClientName::ANONYMOUS));
        hand_over(&node, Request { order, ..Request::new(command) }, None)
    }

    async fn await_store(
        self: Arc<Self>,
        ticket: Ticket,
        group: String,
        attempt: InFlight,
        failures: u32,
    ) {
        let result = attempt.answer(self.context.deadline(None)).await;
        if let Err(error) = &result
            && failures % 64 == LOGGED_FAILURES
        {
            let (group, why) = (shortened(&group), &error.message);
            tracing::warn!(
                "the Kafka group {group:?} cannot be stored, so its members wait: {why}"
            );
        }
        self.coordinate(|groups, now| groups.stored(now, ticket, &group, result.is_ok()));
    }

    async fn discover(self: Arc<Self>, ticket: Ticket) {
        let with_members = |catalog: &Catalog| {
            let groups =
                catalog.consumers().filter(|it| it.group().is_some_and(|it| it.members.is_some()));
            groups.map(|consumer| consumer.name.to_string()).collect()
        };
        let names =
            self.context.node.inspect(true, Instant::now() + BARRIER_TIMEOUT, with_members).await;
        self.coordinate(|groups, now| groups.discovered(now, ticket, names.ok()));
    }

    async fn load(self: Arc<Self>, ticket: Ticket, group: String) {
        let turn = self.groups.loads.acquire().await;
        let loaded = read_group(&self.context.node, group.clone()).await.unwrap_or(Loaded::Failed);
        drop(turn);
        self.coordinate(|groups, now| groups.loaded(now, ticket, &group, loaded));
    }
}

/// Nothing can change between the two reads, because only the coordinator that waits for them stores members.
async fn read_group(node: &NodeHandle, name: String) -> Result<Loaded, ApiError> {
    let find = move |catalog: &Catalog| catalog.consumer(&name)?.group();
    let found = node.inspect(true, Instant::now() + BARRIER_TIMEOUT, find).await?;
    let Some(GroupInfo { generation, protocol_type, members }) = found else {
        return Ok(Loaded::Missing);
    };
    let stored = Stored { generation, protocol_type, members: None };
    let Some(name) = members else { return Ok(Loaded::Found(stored)) };
    Ok(match node.read_members(name).await? {
        Some(members) => Loaded::Found(Stored { members: Some(members), ..stored }),
        None => Loaded::Unreadable(stored),
    })
}
