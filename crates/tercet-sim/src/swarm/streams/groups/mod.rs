//! Consumer groups among all faults. The coordinator and its host are those of the server, and each node has its own.
//!
//! ```text
//!  members.rs ── calls, late or lost ──► process.rs: Host ────── stores, commits, loads ──► replica
//!       ▲                                   │         │                                        │
//!       └───── answers, or none ────────────┤     causes.rs: has each                          ▼
//!                                           │     store a reason?                           oracle
//!                                           └──► history.rs: does the log back each answer? ◄──┘
//! ```
//! After the faults all groups must become stable. Then the leader changes, and they must not notice.

mod causes;
mod history;
mod members;
mod owners;
mod process;
mod reader;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_kafka::coordinator::{GroupCall, GroupPhase, Snapshot, TICK};
use tercet_raft::{Invariant, NodeId, Profile, Random, Time, Violation};
use tercet_wal::CrashSurvival;

use self::history::History;
use self::members::{Member, SESSION_TIMEOUTS};
use self::owners::owners;
use self::process::{Context, Process, Reply};
use super::PATIENCE;
use super::oracle::{Oracle, ensure};
use crate::swarm::faults::leader;
use crate::swarm::run::{COMMIT_TIMEOUTS, Found, SimulationRun};
use crate::swarm::watch::Watch;
use crate::world::World;

/// The percentage of the runs with streams that have groups.
const RUNS_PERCENT: u64 = 50;
/// The names of the groups.
pub(super) const GROUPS: [&str; 3] = ["billing", "audit log", MIXED];
/// The group whose members speak either protocol.
const MIXED: &str = "mixed";
/// How long the groups must stay as they are to count as stable. A store may still be in flight.
const STABLE_FOR: Duration = Duration::from_millis(500);
/// The longest delay of a call.
const DELAY_MAX_MS: u64 = 1_500;

/// One call of one member. Its connection is closed when the member makes the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Caller {
    member: usize,
    serial: u64,
}

/// A call that is in flight to a process.
#[derive(Debug)]
struct Envelope {
    due: Time,
    to: (NodeId, u64),
    from: Caller,
    call: GroupCall,
}

/// The groups of a run, with their coordinators.
#[derive(Debug)]
pub(super) struct Groups {
    random: Random,
    members: Vec<Member>,
    processes: BTreeMap<NodeId, Process>,
    envelopes: Vec<Envelope>,
    history: History,
    initial_delay: Duration,
    /// The percentage of the calls that are late, and that of the answers that are lost.
    mishap_percent: u64,
    /// The last number that a request to the log or a member's id has got.
    serial: u64,
    /// All that is due waits for the next action of any client, and for this time at most.
    next_at: Time,
}

impl Groups {
    /// Returns the groups of a run, if it has any.
    pub(super) fn new(seed: u64, begins_at: Time) -> Option<Self> {
        let mut random = Random::new(seed ^ 0x6772_6f75);
        random.chance(RUNS_PERCENT).then_some(())?;
        let mut members = Vec::new();
        for (group, most) in GROUPS.into_iter().zip([4, 2, 4]) {
            for _ in 0..=random.below(most) {
                members.push(Member::new(group, members.len(), &mut random, begins_at));
            }
        }
        Some(Self {
            members,
            processes: BTreeMap::new(),
            envelopes: Vec::new(),
            history: History::default(),
            initial_delay: Duration::from_millis(random.below(3) * 100),
            mishap_percent: random.below(3) * random.below(5),
            serial: 0,
            next_at: begins_at,
            random,
        })
    }

    pub(super) const fn next_at(&self) -> Time {
        self.next_at
    }

    /// Ends the faults of the members and of their network. The dead ones stay dead.
    pub(super) fn close(&mut self, now: Time) {
        self.mishap_percent = 0;
        self.envelopes.iter_mut().for_each(|envelope| envelope.due = now);
        self.members.iter_mut().for_each(|member| member.close(now));
    }

    /// Lets the coordinators and the members act.
    pub(super) fn act(
        &mut self,
        world: &mut World,
        oracle: &mut Oracle,
        watch: &mut Watch,
    ) -> Found {
        let now = world.now();
        if self.next_at <= now {
            self.next_at = now.after(TICK);
        }
        let mut replies = Vec::new();
        for id in world.node_ids() {
            let life = world.life(id);
            if self.processes.get(&id).is_some_and(|process| !process.broker.is_alive(world)) {
                self.processes
                    .remove(&id)
                    .into_iter()
                    .for_each(|process| process.broker.end(world));
            }
            if !world.is_up(id) || world.is_paused(id) {
                continue;
            }
            let process = self
                .processes
                .entry(id)
                .or_insert_with(|| Process::start(world, id, self.initial_delay));
            let arrived = self.envelopes.extract_if(.., |it| it.to.0 == id && it.due <= now);
            let calls = arrived.filter(|it| it.to.1 == life).map(|it| (it.from, it.call)).collect();
            let (history, serial, replies) = (&mut self.history, &mut self.serial, &mut replies);
            let context = &mut Context { oracle, watch, history, serial, replies };
            process
                .act(world, context, calls, |it| self.members[it.member].has_closed(it.serial))?;
        }
        self.history.follow(oracle, watch)?;
        for (Caller { member, serial }, reply) in replies {
            if !self.random.chance(self.mishap_percent) {
                self.members[member].take_reply(serial, reply, now, &mut self.random);
            }
        }
        for (at, member) in self.members.iter_mut().enumerate() {
            let Some((to, serial, call)) = member.act(world, &mut self.random) else { continue };
            let delay_ms = if self.random.chance(self.mishap_percent) { DELAY_MAX_MS } else { 20 };
            let due = now.after(Duration::from_millis(self.random.below(delay_ms)));
            self.envelopes.push(Envelope { due, to, from: Caller { member: at, serial }, call });
        }
        Ok(())
    }

    /// Returns the generation of each group, if all living members are in it, and the log has no others.
    fn stable_generations(&self, stream_count: usize) -> Option<Vec<i32>> {
        let generation_of = |group: &&str| {
            let living = self.members.iter().filter(|it| it.group == *group && !it.is_down());
            let claims = living.clone().map(Member::confirmed).collect::<Option<BTreeSet<_>>>()?;
            let (generation, snapshot) = self.history.latest(group);
            let ids = snapshot.iter().flat_map(|it| &it.members).map(|(id, ..)| id.as_str());
            let is_stable = snapshot.is_none_or(|it| it.phase == GroupPhase::Stable);
            let mut epoch = generation;
            if let Some(Snapshot { assignment: Some(assignment), members, .. }) = snapshot {
                let stored = owners(snapshot);
                let reads_all = members
                    .iter()
                    .any(|(_, profile, _)| profile.options.pattern.as_deref() == Some(reader::ALL));
                let is_whole =
                    !reads_all || stored.values().map(BTreeSet::len).sum::<usize>() == stream_count;
                epoch = (is_whole && stored == living.map(Member::owned).collect())
                    .then_some(assignment.epoch)?;
            }
            let is_same = ids.map(|id| (id, epoch)).collect::<BTreeSet<_>>() == claims;
            (is_stable && is_same).then_some(if claims.is_empty() { 0 } else { generation })
        };
        GROUPS.iter().map(generation_of).collect()
    }
}

impl SimulationRun<'_> {
    fn groups(&mut self) -> &mut Groups {
        self.clients().groups.as_mut().expect("the run has groups")
    }

    /// Checks that the groups become stable, and that a change of the leader causes no rebalance. Then all
    /// members vanish, and their records stay in the log for the later checks.
    pub(super) fn finish_groups(&mut self) -> Found {
        if self.clients().groups.is_none() {
            return Ok(());
        }
        // Each disk has written since the faults ended, so none is going to fail at an upgrade.
        self.world.node_ids().into_iter().for_each(|id| self.watch.expect_no_stop(id));
        // A delayed heartbeat may have brought an old pattern back, as in Kafka. Its member would correct that only
        // at the next leader.
        self.pass_for(Duration::from_millis(DELAY_MAX_MS))?;
        self.groups().members.iter_mut().for_each(|member| member.reader.repeats_all = true);
        self.pass_for(SESSION_TIMEOUTS.1)?;
        let mut before = self.await_stable_groups()?;
        // No client asks the next leader for this group, so it must find the dead members by itself.
        if self.groups().random.chance(30) && std::mem::take(&mut before[1]) > 0 {
            self.step("all members of a group die");
            let members = self.groups().members.iter_mut();
            members.filter(|it| it.group == GROUPS[1]).for_each(Member::die);
            self.watch.count("an abandoned group emptied");
        }
        self.change_leader()?;
        self.pass_for(SESSION_TIMEOUTS.1)?;
        let after = self.await_stable_groups()?;
        ensure(before == after, Invariant::Liveness, || {
            format!("a change of the leader has changed the generations {before:?} to {after:?}")
        })?;
        if after.iter().any(|generation| *generation > 0) {
            self.watch.count("a group outlived its leader");
        }
        let groups = self.clients().groups.take().expect("the run has groups");
        groups.processes.into_values().for_each(|process| process.broker.end(&mut self.world));
        self.agree()
    }

    fn pass_for(&mut self, time: Duration) -> Found {
        let end = self.world.now().after(time);
        while self.world.now() < end {
            self.pass_with_groups()?;
        }
        Ok(())
    }

    fn pass_with_groups(&mut self) -> Found {
        let clients = self.streams.as_mut().expect("the run has streams");
        clients.upgrade(&mut self.world, &mut self.watch);
        if self.options.world.profile == Profile::Paper {
            // Its leader confirms no read before it has committed a request.
            self.load.come(self.world.now());
        }
        self.pass(self.world.now().after(STABLE_FOR))
    }

    fn await_stable_groups(&mut self) -> Result<Vec<i32>, Violation> {
        let end = self.world.now().after(PATIENCE);
        loop {
            let stream_count = self.clients().oracle.latest().streams.len();
            let before = self.groups().stable_generations(stream_count);
            self.pass_with_groups()?;
            let after = self.groups().stable_generations(stream_count);
            if let Some(generations) = after.filter(|it| before.as_ref() == Some(it)) {
                return Ok(generations);
            }
            if self.world.now() >= end {
                let Groups { members, history, .. } = self.groups();
                let stored = GROUPS.map(|group| history.latest(group));
                let text = format!("the groups do not become stable: {members:?}, {stored:?}");
                return Err(self.stuck(&text));
            }
        }
    }

    /// Begins a new term with a transfer or with a crash, and waits for its leader.
    fn change_leader(&mut self) -> Found {
        let term = |life: &Self| Some(life.world.status(leader(&life.world)?)?.hard_state.term);
        self.agree()?;
        let (old, old_term) = (self.led()?, term(self));
        if self.groups().random.chance(50) && self.options.world.profile == Profile::Modern {
            self.step(&format!("{old} transfers its leadership under the groups"));
            self.world.transfer(old, None);
            self.pass(self.world.now().after(self.timeouts(1)))?;
        }
        if term(self) == old_term {
            self.step(&format!("{old} crashes under the groups"));
            self.world.crash(old, CrashSurvival::None);
            self.world.start(old).map_err(|error| Violation::new(Invariant::NodeState, error))?;
        }
        let most = self.timeouts(COMMIT_TIMEOUTS) + PATIENCE;
        self.wait(most, "no new leader", |life| term(life) > old_term)
    }
}
