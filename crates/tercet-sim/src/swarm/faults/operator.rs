//! The operators of a run: they add, remove, replace and move members while other faults happen.
//!
//! Each slot has one machine at a time. A machine that is no member runs, too, and waits. When a
//! machine learns that it is removed, an empty one takes its place. An operator never asks for a
//! change after which a majority would be without its state.

use std::time::Duration;

use tercet_raft::{EntryKind, NodeId, SlotState};
use tercet_replica::{IdentityState, Member, MemberRequest, Replica, RequestId};
use tercet_wal::CrashSurvival;

use super::{Fault, Faults, StartedFault, State, leader, up_to};
use crate::swarm::watch::{Watch, identity};
use crate::world::{Answer, World};

/// The most times that an operator repeats a request that was refused.
const RETRIES: u64 = 12;
/// The longest pause before such a repetition.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time between two comparisons of the members' addresses with those of their machines.
pub(super) const TEND_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the address that the next machine of a slot gets: `n3.2` follows `n3.1`.
fn next_home(world: &World, id: NodeId) -> String {
    let number = world.home(id).split_once('.').and_then(|(_, number)| number.parse().ok());
    format!("{id}.{}", number.unwrap_or(0_u32) + 1)
}

/// Gives a machine a configuration file that names all slots, with their present addresses.
pub(super) fn update_file(world: &mut World, id: NodeId) {
    let named = world.node_ids().into_iter().map(|id| (id, world.home(id).to_owned()));
    world.set_file(id, named.collect());
}

/// Puts an empty machine in the place of one that is down.
fn exchange(world: &mut World, watch: &mut Watch, id: NodeId) {
    let (home, had) = (next_home(world, id), identity(world, id));
    watch.quarantine(id, had.as_ref());
    world.new_machine(id);
    world.set_home(id, &home);
    update_file(world, id);
}

/// Exchanges a machine that is down, if it has learned that it is removed.
pub(super) fn exchange_if_removed(world: &mut World, watch: &mut Watch, id: NodeId) {
    if identity(world, id).is_some_and(|identity| identity.state == IdentityState::Removed) {
        exchange(world, watch, id);
    }
}

/// Returns the members according to the leader.
fn members(world: &World) -> Option<Vec<Member>> {
    leader(world).and_then(|id| world.replica(id)).map(Replica::members)
}

/// Sends a request to the leader. Returns `None` if it was refused, or was not sent.
fn ask(world: &mut World, watch: &mut Watch, request: &MemberRequest) -> Option<()> {
    let (at, node) = (leader(world)?, request.node());
    let mut after = world.replica(at)?.raft()?.table().clone();
    let was = after.slots.get(&node).map_or(SlotState::Gone, |slot| slot.state);
    let (state, fresh) = match request {
        MemberRequest::Add { .. } => (was.max(SlotState::Joining), false),
        MemberRequest::Replace { .. } => (was, true),
        MemberRequest::Move { .. } => (was, false),
        MemberRequest::Remove { .. } => (SlotState::Gone, false),
    };
    after.apply(EntryKind::Member { node, state, fresh });
    ((state, fresh) == (was, false) || watch.bears(world, &after)).then_some(())?;
    // With an old file, n1 could form another cluster with the other founders once all are empty.
    update_file(world, world.node_ids()[0]);
    // The operator repeats the request itself, after it has checked again what the cluster can bear.
    let op = world.submit(at, RequestId::Member(request.clone()), Vec::new());
    watch.note_members(world, at);
    let is_refused = matches!(world.answer(op), Some(Answer::Refused { .. }));
    world.forget(op);
    if is_refused {
        watch.count("a change of the members refused");
    }
    (!is_refused).then_some(())
}

/// Returns whether a machine's disk is out, and the machine knows a member that can report this.
fn will_be_told(world: &World, id: NodeId) -> Option<bool> {
    let table = world.replica(leader(world)?)?.raft()?.table();
    let replica = world.replica(id)?;
    let knows = |member: &NodeId| table.slots.contains_key(member) && world.finds(id, *member);
    let is_out = table.out.contains(&replica.identity().incarnation);
    Some(is_out && replica.raft()?.table().slots.keys().any(knows))
}

/// Gives each member the address of its machine, if an earlier request for that was lost.
pub(super) fn tend(world: &mut World, watch: &mut Watch) {
    for Member { node, address, .. } in members(world).unwrap_or_default() {
        if address != world.home(node) && will_be_told(world, node) != Some(true) {
            let address = world.home(node).into();
            ask(world, watch, &MemberRequest::Move { node, address });
        }
    }
}

/// Returns whether a running node and one of its voters both look for the other at a wrong address.
fn has_lost_touch(world: &World, id: NodeId) -> bool {
    let Some(raft) = world.replica(id).and_then(Replica::raft) else { return false };
    let is_lost = |voter: NodeId| {
        voter != id && world.is_up(voter) && !world.finds(id, voter) && !world.finds(voter, id)
    };
    raft.table().voters().iter().any(is_lost)
}

impl Faults {
    /// Restarts the nodes that have lost touch with a voter, each with a new file, as the manual advises. Two
    /// machines that have both moved cannot find each other otherwise. Returns whether there was such a node.
    pub(crate) fn renew_files(&mut self, world: &mut World, watch: &mut Watch) -> bool {
        let mut lost = world.node_ids();
        lost.retain(|id| has_lost_touch(world, *id));
        for &id in &lost {
            self.crash(id, CrashSurvival::All, world, watch);
            update_file(world, id);
            self.start(id, world, watch);
        }
        !lost.is_empty()
    }

    /// Sends a request, and schedules its repetition if it was refused.
    pub(super) fn request(
        &mut self,
        request: MemberRequest,
        retries: u64,
        world: &mut World,
        watch: &mut Watch,
    ) {
        if ask(world, watch, &request).is_none() && retries > 0 {
            let later = up_to(&mut self.random, RETRY_PAUSE);
            self.stand(world.now(), later, State::Request(request, retries - 1));
        }
    }

    /// Takes the next step to make every machine a voter, and returns whether all of them are. A
    /// removed machine must first learn of its removal, and end.
    pub(crate) fn enlist_all(&mut self, world: &mut World, watch: &mut Watch) -> bool {
        tend(world, watch);
        let Some(members) = members(world) else { return false };
        let mut is_done = true;
        for node in world.node_ids() {
            let member = members.iter().find(|member| member.node == node);
            let disk = world.replica(node).map(|replica| replica.identity().incarnation);
            is_done &= member.is_some_and(|member| {
                member.state == SlotState::Voter
                    && member.disk == disk
                    && disk.is_some()
                    && member.address == world.home(node)
            });
            let needs_vote = member.is_none_or(|member| member.state == SlotState::Learner);
            if needs_vote && world.is_up(node) && will_be_told(world, node) != Some(true) {
                let address = world.home(node).into();
                ask(world, watch, &MemberRequest::Add { node, address, is_learner: false });
            }
        }
        is_done
    }
}

impl StartedFault<'_> {
    /// Begins one of [`Fault::MEMBERS`].
    pub(super) fn change_members(&mut self, fault: Fault) -> Option<String> {
        let table = self.watch.members()?.clone();
        let request = if fault == Fault::Add {
            let node = (0..8).map(|_| self.any()).find(|id| !table.voters().contains(*id))?;
            let is_learner = self.random.chance(20);
            MemberRequest::Add { node, address: self.world.home(node).into(), is_learner }
        } else {
            let node = (0..8).map(|_| self.any()).find(|id| table.slots.contains_key(id))?;
            if fault == Fault::Remove {
                // Fewer than three voters tolerate no loss, so that many faults cannot happen.
                (table.voters().len() > 3 || self.random.chance(20)).then_some(())?;
                MemberRequest::Remove { node }
            } else if fault == Fault::Move {
                self.move_machine(node)
            } else {
                self.replace_machine(node)?
            }
        };
        let text = format!("{request:?}");
        self.faults.request(request, RETRIES, self.world, self.watch);
        Some(text)
    }

    /// Restarts a machine at another address.
    fn move_machine(&mut self, node: NodeId) -> MemberRequest {
        let home = next_home(self.world, node);
        self.crash(node);
        self.world.set_home(node, &home);
        // The files of the others stay as they are.
        update_file(self.world, node);
        MemberRequest::Move { node, address: home.into() }
    }

    /// Lets a machine die for good, or leaves it running until it learns that it was replaced.
    fn replace_machine(&mut self, node: NodeId) -> Option<MemberRequest> {
        self.watch.may_lose(self.world, node).then_some(())?;
        let address = next_home(self.world, node).into();
        let even_if_alive = self.random.chance(50);
        if !even_if_alive {
            self.faults.crash(node, CrashSurvival::None, self.world, self.watch);
            exchange(self.world, self.watch, node);
            self.stand(State::Down(node));
        }
        Some(MemberRequest::Replace { node, address, even_if_alive })
    }
}
