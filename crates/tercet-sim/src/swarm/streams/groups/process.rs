//! Gives the members' calls to the broker of one process, and shows all that it does to the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use tercet_kafka::coordinator::{Ask, GAP_MAX, GroupAnswer, GroupCall, Leadership, Loaded};
use tercet_kafka::groups::CommittedOffset;
use tercet_kafka::host::{Host, HostEvent, OffsetChange, OffsetPurpose};
use tercet_raft::{Invariant, NodeId};
use tercet_streams::{Action, ClientName, GroupKind, Name, Operation, offset_of_seq};

use super::Caller;
use super::causes::Causes;
use super::history::{History, Response};
use crate::broker::{Anonymous, Broker, SimNode, Step, leadership};
use crate::swarm::run::Found;
use crate::swarm::streams::oracle::{Oracle, Seen, ensure};
use crate::swarm::watch::Watch;
use crate::world::{Answer as Outcome, World};

/// The end of a call.
#[derive(Debug)]
pub(super) enum Reply {
    Answer(GroupAnswer),
    /// The commit with this note is acknowledged.
    Committed(String),
    /// The group is deleted, or the log has refused a change for good.
    Written,
}

/// All that a process reports to.
pub(super) struct Context<'a> {
    pub(super) oracle: &'a mut Oracle,
    pub(super) watch: &'a mut Watch,
    pub(super) history: &'a mut History,
    pub(super) serial: &'a mut u64,
    pub(super) replies: &'a mut Vec<(Caller, Reply)>,
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) broker: Broker,
    open: Vec<Open>,
    checks: Checks,
}

/// A call without a reply.
#[derive(Debug)]
struct Open {
    caller: Caller,
    /// Whether it ends with its connection. As in the server, the others are still carried out.
    waits_for_others: bool,
    reply: oneshot::Receiver<Reply>,
}

#[derive(Debug)]
struct Checks {
    id: NodeId,
    lead: Option<Leadership>,
    causes: Causes,
    /// The calls that the coordinator holds, with the times of their arrival.
    calls: BTreeMap<u64, (GroupCall, Duration)>,
    /// The call for which the next requests are submitted, unless they store a group.
    permitted: Option<GroupCall>,
    /// That call for each request in flight, and the index that was committed before it.
    requests: BTreeMap<ClientName, (Option<GroupCall>, u64)>,
    /// The notes of the commits that the log has taken.
    notes: BTreeSet<String>,
    /// The node's clock, and the part of it in which the process was not paused.
    now: Duration,
    awake: Duration,
}

/// Carries out a call as the server does. A commit stores `offset` in `default`.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other calls change no offsets")]
async fn serve(host: Arc<Host<SimNode>>, call: GroupCall, offset: CommittedOffset) -> Reply {
    let note = matches!(call.ask, Ask::Commit(..)).then(|| offset.note.clone());
    let (purpose, offsets) = match call.ask {
        Ask::Commit(of, _) => {
            (OffsetPurpose::Commit(of), [(Name::default_stream(), offset)].into())
        }
        Ask::Delete => (OffsetPurpose::DeleteGroup, BTreeMap::new()),
        Ask::Join(joiner) => {
            let mut id = joiner.new_id.clone();
            let new_id = || {
                id.push('+');
                id.clone()
            };
            return Reply::Answer(host.join(&Anonymous, joiner, new_id).await);
        }
        Ask::ConsumerHeartbeat(from) => {
            return Reply::Answer(
                host.consumer_heartbeat(&Anonymous, GroupKind::Consumer, from).await,
            );
        }
        ask => return Reply::Answer(host.ask(&Anonymous, &call.group, ask).await),
    };
    let change = OffsetChange::new(call.group.parse().expect("it is a name"), purpose, offsets);
    let failed = host.change_offsets(&Anonymous, change).await;
    match failed.map_or_else(Some, |failed| failed.into_values().next()) {
        None => note.map_or(Reply::Written, Reply::Committed),
        Some(code) => Reply::Answer(GroupAnswer::Refused(code)),
    }
}

impl Process {
    pub(super) fn start(world: &World, id: NodeId, initial_delay: Duration) -> Self {
        let (lead, causes, calls, permitted, requests, notes, now, awake) = Default::default();
        let checks = Checks { id, lead, causes, calls, permitted, requests, notes, now, awake };
        Self { broker: Broker::start(world, id, initial_delay), open: Vec::new(), checks }
    }

    pub(super) fn act(
        &mut self,
        world: &mut World,
        context: &mut Context<'_>,
        calls: Vec<(Caller, GroupCall)>,
        has_closed: impl Fn(Caller) -> bool,
    ) -> Found {
        self.checks.follow(world);
        for (caller, call) in calls {
            let offset = CommittedOffset {
                offset: Some(offset_of_seq(context.oracle.latest().default_stream().next)),
                leader_epoch: None,
                note: format!("m{}-{}", caller.member, caller.serial),
            };
            let waits_for_others = matches!(call.ask, Ask::Join(_) | Ask::Sync(_));
            let reply = self.broker.request(|host| serve(host, call, offset));
            self.open.push(Open { caller, waits_for_others, reply });
        }
        self.broker.act(world, &mut |world, step| self.checks.step(step, world, context))?;
        for mut open in std::mem::take(&mut self.open) {
            match open.reply.try_recv() {
                Ok(Some(reply)) => {
                    let is_true = !matches!(&reply, Reply::Committed(note) if !self.checks.notes.contains(note));
                    ensure(is_true, Invariant::Durability, || format!("no entry backs {reply:?}"))?;
                    context.replies.push((open.caller, reply));
                }
                _ if open.waits_for_others && has_closed(open.caller) => {}
                _ => self.open.push(open),
            }
        }
        Ok(())
    }
}

impl Checks {
    fn follow(&mut self, world: &World) {
        let now = Duration::from_micros(world.local(self.id).0);
        self.awake += now.saturating_sub(std::mem::replace(&mut self.now, now)).min(GAP_MAX);
        let lead = world.replica(self.id).and_then(leadership);
        let old = std::mem::replace(&mut self.lead, lead);
        if old.map(|old| old.term) != lead.map(|lead| lead.term) {
            self.causes = Causes::default();
        }
    }

    fn step(&mut self, step: Step<'_>, world: &World, context: &mut Context<'_>) -> Found {
        match step {
            Step::Event(event) => self.event(event, world, context)?,
            Step::Submits(request) => {
                // Each attempt has a client name of its own, by which the oracle recognises it in the log.
                *context.serial += 1;
                request.client = format!("host{}", context.serial).parse().expect("it is a name");
                context.oracle.expect(request.clone());
                let before = context.oracle.committed(world);
                self.requests.insert(request.client.clone(), (self.permitted.clone(), before));
            }
            Step::Ended(op, request, outcome) => {
                let (call, before) =
                    self.requests.remove(&request.client).expect("it was submitted");
                if let Some(outcome) = outcome {
                    context.oracle.check_attempt((op, request, before), outcome, world)?;
                }
                match (call, outcome) {
                    (Some(call), Some(Outcome::Submitted(done))) => {
                        if let [Operation { action: Action::Commit { note, .. }, .. }] =
                            request.operations()
                        {
                            self.notes.insert(note.clone());
                        }
                        let term = request.order.term.expect("a permit is for one term");
                        context.history.expect(done.index, Response { call, answer: None, term });
                    }
                    (None, Some(Outcome::Submitted(_))) => {}
                    (Some(_), _) => context.watch.count("an attempt to change offsets failed"),
                    (None, _) => context.watch.count("a store of a group failed"),
                }
            }
        }
        Ok(())
    }

    fn event(&mut self, event: HostEvent, world: &World, context: &mut Context<'_>) -> Found {
        let Context { oracle, watch, history, .. } = context;
        match event {
            HostEvent::Called(number, call) => {
                self.causes.note_call(&call, self.awake);
                self.calls.insert(number, (*call, self.awake));
            }
            HostEvent::Answered(number, answer) => {
                let (call, arrived) = self.calls.remove(&number).expect("a call ends once");
                self.causes.note_answer(&call, Some(&answer), arrived);
                if let Some(Leadership { term, .. }) = self.lead {
                    history.expect(
                        oracle.committed(world),
                        Response { call, answer: Some(answer), term },
                    );
                }
            }
            HostEvent::Permitted(number) => {
                let (call, arrived) = self.calls.remove(&number).expect("a call ends once");
                self.causes.note_answer(&call, None, arrived);
                self.permitted = Some(call);
            }
            HostEvent::Stores(group, stored) => {
                self.permitted = None;
                self.causes.check_store(&group, &stored, self.awake, watch)?;
            }
            HostEvent::Loaded(group, loaded) => {
                self.causes.note_load(&group, &loaded, self.awake, watch);
                if let (Loaded::Found(stored), Some(replica)) = (loaded, world.replica(self.id)) {
                    let name = group.parse().expect("it is a name");
                    oracle.check(Seen::Members(
                        self.id,
                        replica.catalog_index(),
                        name,
                        stored.members,
                    ))?;
                }
            }
            HostEvent::MembersLost(group, why) => {
                self.causes.check_loss(&group, why, self.awake)?;
            }
        }
        Ok(())
    }
}
