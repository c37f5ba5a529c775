//! Drives the coordinator of one process as the server does: it tells it the leadership and the time, and does
//! what it asks of the log. The coordinator makes all decisions.

use std::time::Duration;

use tercet_kafka::Code;
use tercet_kafka::coordinator::{
    Answer, Ask, Call, Coordinator, GAP_MAX, InLog, Leadership, Loaded, Output, Permit, Stored,
    TICK, Ticket,
};
use tercet_raft::{NodeId, RoleKind, Time};
use tercet_replica::{
    Action, Catalog, ClientName, Command, GroupChange, GroupInfo, Name, Operation, Order, Replica,
    Request, VERSION_GROUPS,
};
use tercet_wal::MemDisk;

use super::Caller;
use super::causes::Causes;
use super::history::{History, Response};
use crate::swarm::run::Found;
use crate::swarm::streams::extended::read_members;
use crate::swarm::streams::oracle::{Oracle, Seen};
use crate::swarm::watch::Watch;
use crate::world::{Answer as Outcome, OpId, World};

/// How long the host waits for a read barrier, and for a request.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// The end of a call.
#[derive(Debug)]
pub(super) enum Reply {
    Answer(Answer),
    /// The log has taken or refused the change.
    Written,
}

/// All that a host acts on.
pub(super) struct Context<'a> {
    pub(super) world: &'a mut World,
    pub(super) oracle: &'a mut Oracle,
    pub(super) watch: &'a mut Watch,
    pub(super) history: &'a mut History,
    pub(super) serial: &'a mut u64,
    pub(super) replies: &'a mut Vec<(Caller, Reply)>,
}

#[derive(Debug)]
pub(super) struct Host {
    id: NodeId,
    /// How often the node had been started.
    pub(super) life: u64,
    coordinator: Coordinator<Waiter>,
    lead: Option<Leadership>,
    causes: Causes,
    tasks: Vec<Task>,
    /// The node's clock, and the part of it in which the process was not paused.
    now: Duration,
    awake: Duration,
    tick_at: Duration,
}

#[derive(Debug)]
struct Waiter {
    caller: Caller,
    call: Call,
    arrived: Duration,
}

/// Something that waits for the log.
#[derive(Debug)]
struct Task {
    op: OpId,
    term: u64,
    timeout_at: Time,
    purpose: Purpose,
    /// Unless it is a read: the request, and the index that was committed before it.
    request: Option<(Request, u64)>,
    /// If it is a read whose barrier is confirmed: the index that the catalog must reach.
    floor: Option<u64>,
}

#[derive(Debug)]
enum Purpose {
    Store(Ticket, String),
    Write(Box<Waiter>),
    Load(Ticket, String),
    Discover(Ticket),
}

fn leadership(replica: &Replica<MemDisk>) -> Option<Leadership> {
    let raft = replica.raft().filter(|raft| raft.role() == RoleKind::Leader)?;
    Some(Leadership {
        term: raft.term().0,
        cluster_generation: replica.identity().generation.number,
        stores_groups: replica.versions().cluster >= VERSION_GROUPS,
    })
}

impl Host {
    pub(super) fn new(id: NodeId, life: u64, initial_delay: Duration) -> Self {
        let (coordinator, lead) = (Coordinator::new(initial_delay), None);
        let (causes, tasks, now, awake, tick_at) = Default::default();
        Self { id, life, coordinator, lead, causes, tasks, now, awake, tick_at }
    }

    /// Drops what the process has waited for.
    pub(super) fn end(self, world: &mut World) {
        self.tasks.into_iter().for_each(|task| world.forget(task.op));
    }

    /// Gives the coordinator all inputs that are due.
    pub(super) fn act(
        &mut self,
        context: &mut Context<'_>,
        calls: Vec<(Caller, Call)>,
        has_closed: impl Fn(Caller) -> bool,
    ) -> Found {
        let now = Duration::from_micros(context.world.local(self.id).0);
        self.awake += now.saturating_sub(std::mem::replace(&mut self.now, now)).min(GAP_MAX);
        let lead = context.world.replica(self.id).and_then(leadership);
        let old = std::mem::replace(&mut self.lead, lead);
        if old.map(|it| it.term) != lead.map(|it| it.term) {
            self.causes = Causes::default();
        }
        self.coordinator.lead(now, lead);
        let upgrades = old.zip(lead).is_some_and(|(old, new)| old.term == new.term && old != new);
        let tasks = self.tasks.len();
        self.drain(context)?;
        if upgrades && self.tasks[tasks..].iter().any(|it| it.request.is_some()) {
            context.watch.count("a running group stored at an upgrade");
        }
        for (caller, mut call) in calls {
            let knows = |catalog: &Catalog| catalog.consumer(&call.group).is_some();
            let is_known = context.world.replica(self.id).map(|replica| replica.inspect(knows));
            call.in_log =
                if let Some(Ok(true)) = is_known { InLog::Visible } else { InLog::Missing };
            self.causes.note_call(&call, self.awake);
            let waiter = Waiter { caller, call: call.clone(), arrived: self.awake };
            self.coordinator.call(now, call, waiter);
            self.drain(context)?;
        }
        for task in std::mem::take(&mut self.tasks) {
            self.go_on(task, context)?;
            self.drain(context)?;
        }
        if self.tick_at <= now {
            self.tick_at = now + TICK;
            self.coordinator.tick(now, |waiter| has_closed(waiter.caller));
        }
        self.drain(context)
    }

    /// Does what the coordinator asks for.
    fn drain(&mut self, context: &mut Context<'_>) -> Found {
        while let Some(output) = self.coordinator.poll() {
            match output {
                Output::Respond(Waiter { caller, call, arrived }, answer) => {
                    self.causes.note_answer(&call, Some(&answer), arrived);
                    if let Some(lead) = self.lead.filter(|lead| lead.stores_groups) {
                        let committed = context.oracle.committed(context.world);
                        let response =
                            Response { call, answer: Some(answer.clone()), term: lead.term };
                        context.history.expect(committed, response);
                    }
                    context.replies.push((caller, Reply::Answer(answer)));
                }
                Output::Write(waiter, permit) => {
                    self.causes.note_answer(&waiter.call, None, waiter.arrived);
                    let command = change_of(&waiter, &permit, context.oracle);
                    self.submit(command, permit.term, Purpose::Write(Box::new(waiter)), context);
                }
                Output::Store { ticket, term, group, stored, .. } => {
                    self.causes.check_store(&group, &stored, self.awake, context.watch)?;
                    let Stored { generation, protocol_type, members } = stored;
                    let name = group.parse().expect("it is a name");
                    let store =
                        GroupChange::Store { group: name, generation, protocol_type, members };
                    self.submit(
                        Command::Group(store),
                        term,
                        Purpose::Store(ticket, group),
                        context,
                    );
                }
                Output::Load { ticket, group } => self.read(Purpose::Load(ticket, group), context),
                Output::Discover(ticket) => self.read(Purpose::Discover(ticket), context),
                Output::MembersLost { group, why } => {
                    self.causes.check_loss(&group, why, self.awake)?;
                }
            }
        }
        Ok(())
    }

    /// Each attempt has a client name of its own, by which the oracle recognises it in the log.
    fn submit(&mut self, command: Command, term: u64, purpose: Purpose, context: &mut Context<'_>) {
        *context.serial += 1;
        let client = ClientName::new(&format!("host{}", context.serial)).expect("it is a name");
        let order = Order { term: Some(term), place: None };
        let request = Request { client, order, ..Request::new(command) };
        context.oracle.expect(request.clone());
        let before = context.oracle.committed(context.world);
        let op = context.world.submit_all(self.id, vec![request.clone()])[0];
        let (timeout_at, request) = (context.world.now().after(TIMEOUT), Some((request, before)));
        self.tasks.push(Task { op, term, timeout_at, purpose, request, floor: None });
    }

    fn read(&mut self, purpose: Purpose, context: &mut Context<'_>) {
        let op = context.world.read_from(self.id, u64::MAX, 1, false);
        let term = self.lead.expect("only a leader reads groups").term;
        let timeout_at = context.world.now().after(TIMEOUT);
        self.tasks.push(Task { op, term, timeout_at, purpose, request: None, floor: None });
    }

    /// Ends a task, or puts it back.
    fn go_on(&mut self, mut task: Task, context: &mut Context<'_>) -> Found {
        let Context { world, oracle, watch, history, replies, .. } = context;
        let outcome = world.answer(task.op).cloned();
        let replica = world.replica(self.id).filter(|_| world.life(self.id) == self.life);
        if let Some(Outcome::Read(_)) = outcome {
            task.floor = task.floor.or(replica.map(Replica::applied_index));
        }
        let readable = replica.filter(|it| task.floor.is_some_and(|at| it.catalog_index() >= at));
        let waits = outcome.is_none() || task.floor.is_some() && readable.is_none();
        if waits && world.now() < task.timeout_at {
            self.tasks.push(task);
            return Ok(());
        }
        if let Some(((request, before), outcome)) = task.request.as_ref().zip(outcome.as_ref()) {
            oracle.check_attempt((task.op, request, *before), outcome, world)?;
        }
        let index =
            if let Some(Outcome::Submitted(done)) = &outcome { Some(done.index) } else { None };
        match task.purpose {
            Purpose::Store(ticket, group) => {
                if index.is_none() {
                    watch.count("a store of a group failed");
                }
                self.coordinator.stored(self.now, ticket, &group, index.is_some());
            }
            Purpose::Write(waiter) => {
                let Waiter { caller, call, .. } = *waiter;
                let is_decided = matches!(
                    outcome,
                    Some(Outcome::Submitted(_) | Outcome::Refused { leader: None, .. })
                );
                let moved = Reply::Answer(Answer::Refused(Code::NotCoordinator));
                replies.push((caller, if is_decided { Reply::Written } else { moved }));
                if let Some(index) = index {
                    history.expect(index, Response { call, answer: None, term: task.term });
                }
            }
            Purpose::Load(ticket, group) => {
                let loaded = readable.map_or(Loaded::Failed, |replica| load(replica, &group));
                if let Some((Loaded::Found(stored), replica)) = Some(&loaded).zip(readable) {
                    let (name, index) =
                        (group.parse().expect("it is a name"), replica.catalog_index());
                    oracle.check(Seen::Members(self.id, index, name, stored.members.clone()))?;
                }
                if self.lead.is_some_and(|lead| lead.term == task.term) {
                    self.causes.note_load(&group, &loaded, self.awake, watch);
                }
                self.coordinator.loaded(self.now, ticket, &group, loaded);
            }
            Purpose::Discover(ticket) => {
                let names = readable.and_then(|replica| replica.inspect(groups_with_members).ok());
                self.coordinator.discovered(self.now, ticket, names);
            }
        }
        world.forget(task.op);
        Ok(())
    }
}

/// Returns the change that a call has asked for.
fn change_of(waiter: &Waiter, permit: &Permit, oracle: &Oracle) -> Command {
    let group = waiter.call.group.parse().expect("it is a name");
    if let Ask::Delete = waiter.call.ask {
        return Command::Group(GroupChange::Delete(group, Vec::new()));
    }
    let next_seq = Some(oracle.latest().default_stream().next);
    let note = format!("m{}-{}", waiter.caller.member, waiter.caller.serial);
    let commit =
        Action::Commit { group, generation: permit.generation, next_seq, note, leader_epoch: None };
    Command::Operations([Operation::new(Name::default_stream(), commit)].into())
}

fn groups_with_members(catalog: &Catalog) -> Vec<String> {
    let groups = catalog.consumers().filter(|it| it.group().is_some_and(|it| it.members.is_some()));
    groups.map(|consumer| consumer.name.to_string()).collect()
}

fn load(replica: &Replica<MemDisk>, group: &str) -> Loaded {
    let Ok(found) = replica.inspect(|catalog| catalog.consumer(group)?.group()) else {
        return Loaded::Failed;
    };
    let Some(GroupInfo { generation, protocol_type, members }) = found else {
        return Loaded::Missing;
    };
    let stored = Stored { generation, protocol_type, members: None };
    match members.map(|stream| read_members(replica, stream)) {
        None => Loaded::Found(stored),
        Some(Ok(members @ Some(_))) => Loaded::Found(Stored { members, ..stored }),
        Some(Ok(None) | Err(_)) => Loaded::Unreadable(stored),
    }
}
