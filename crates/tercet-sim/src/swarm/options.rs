//! The decisions of a seed: the size and speed of the cluster, its clients, and its faults.
//!
//! All of them are drawn before the run, and each part from random numbers of its own. So a part
//! can be left out ([`Limits`]) without a change to the others, and a failed run can be reduced.

use std::collections::BTreeSet;
use std::time::Duration;

use tercet_raft::{Profile, Random, Rules, quorum};

use super::faults::Fault;
use super::lasting::Condition;
use super::streams::{self, StreamOptions};
use super::trials::Trial;
use crate::network::Link;
use crate::world::WorldConfig;

/// The decisions that a caller makes instead of the seed.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: Option<u8>,
    /// The variant of Raft.
    pub profile: Option<Profile>,
    /// The faults that may occur.
    pub faults: Option<BTreeSet<Fault>>,
    /// The numbers of the planned faults to keep, after `faults` is applied. All others are left
    /// out.
    pub only: Option<BTreeSet<usize>>,
    /// The length of the phase with clients and faults, in simulated time.
    pub length: Option<Duration>,
    /// The time after which no fault begins. Everything else stays the same.
    pub until: Option<Duration>,
    /// Whether operators change the members.
    pub changes_members: Option<bool>,
    /// The most clients.
    pub clients: Option<usize>,
    /// The rules of Raft that are broken on purpose, to test that the checks notice.
    pub rules: Rules,
    /// Whether the clients use named streams. Such runs are shorter and busier.
    pub streams: bool,
}

impl Limits {
    /// Returns whether a node may lose data without becoming quarantined.
    fn loses_data(&self) -> bool {
        let mut faults = self.faults.iter().flatten();
        self.rules.trust_wiped || faults.any(|fault| Fault::BREAKING.contains(fault))
    }

    /// Returns whether a planned fault is within the limits.
    fn wants(&self, planned: &Planned) -> bool {
        self.faults.as_ref().is_none_or(|set| set.contains(&planned.fault))
            && self.only.as_ref().is_none_or(|only| only.contains(&planned.number))
            && self.until.is_none_or(|until| planned.at <= until)
    }
}

/// A fault with its time.
#[derive(Clone, Copy, Debug)]
pub struct Planned {
    /// The position of the fault in the plan, before any limits.
    pub number: usize,
    /// When the fault begins, counted from the start of the run.
    pub at: Duration,
    /// The kind of the fault.
    pub fault: Fault,
    /// How long the fault lasts. Faults of a moment ignore it.
    pub lasts: Duration,
    /// The seed of the fault's details, such as the node that it hits.
    pub seed: u64,
}

/// All decisions about one run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed that everything was drawn from.
    pub seed: u64,
    /// The configuration of the cluster.
    pub world: WorldConfig,
    /// Whether the nodes start with empty disks and form the cluster by themselves.
    pub forms: bool,
    /// Whether operators change the members. At the end they make every node a voter.
    pub changes_members: bool,
    /// The number of clients.
    pub clients: usize,
    /// The length of the phase with clients and faults, in simulated time.
    pub length: Duration,
    /// The times with much activity, each as (start, end). The times between them are quiet.
    pub bursts: Vec<(Duration, Duration)>,
    /// The planned faults, ordered by time.
    pub plan: Vec<Planned>,
    /// Whether the run ends with a partition of ten minutes in which one node connects both halves.
    pub bridge: bool,
    /// How many nodes lose their state at once at the end of the run: a majority or more.
    pub beyond: Option<u8>,
    /// The faults that all links have as long as clients and faults are active.
    pub weather: Link,
    /// The trial that follows once the cluster has healed.
    pub trial: Option<Trial>,
    /// One in this many commits of a leader is looked up on the disks; 0 looks up none.
    /// Acknowledged records are looked up in any case.
    pub lookups: u64,
    /// The further decisions, if the clients use named streams.
    pub streams: Option<StreamOptions>,
}

fn between(random: &mut Random, least: Duration, most: Duration) -> Duration {
    let span = u64::try_from((most - least).as_micros()).unwrap_or(0);
    least + Duration::from_micros(random.below(span + 1))
}

const MS: Duration = Duration::from_millis(1);

impl Options {
    /// Draws the decisions of a seed, within the limits.
    pub fn draw(seed: u64, limits: &Limits) -> Self {
        let mut random = Random::new(seed ^ 0x0073_7761_726d);
        let nodes = match random.below(10) {
            0..=5 => 3,
            6..=8 => 5,
            _ => 7,
        };
        let mut operator = Random::new(seed ^ 0x6f70_6572);
        let changes_members = operator.chance(30) && !limits.loses_data();
        let changes_members = limits.changes_members.unwrap_or(changes_members);
        let nodes = if changes_members && operator.chance(70) { nodes.max(5) } else { nodes };
        let nodes = limits.nodes.unwrap_or(nodes);
        let mut world = WorldConfig::new(nodes, seed);
        let mut weights = Vec::new();
        if changes_members {
            // At least three nodes are founders, if there are so many.
            let spares = operator.below(u64::from(nodes.max(3)) - 1).min((nodes.max(3) - 3).into());
            world.spares = u8::try_from(spares).expect("few nodes");
            let weigh = |fault: &Fault| (*fault, (1 + operator.below(6)) * fault.weight());
            weights.extend(Fault::MEMBERS.iter().map(weigh));
        }
        let profile = if random.chance(75) { Profile::Modern } else { Profile::Paper };
        world.profile = limits.profile.unwrap_or(profile);
        world.rules = limits.rules;
        world.latency = Duration::from_micros(50 + random.below(2_000));
        world.jitter = Duration::from_micros(random.below(6_000));
        world.sync = Duration::from_micros(50 + random.below(6_000));
        // Every third cluster has a wide-area network or slow disks, and therefore slower timers.
        let slower =
            if random.chance(33) { 2 + u32::try_from(random.below(6)).expect("small") } else { 1 };
        world.heartbeat_interval *= slower;
        world.election_timeout_min *= slower;
        world.election_timeout_max *= slower;
        world.latency *= slower;
        world.jitter *= slower;
        let mut lasting = Random::new(seed ^ 0x6c61_7374);
        world.job = Duration::from_micros(lasting.below(2) * lasting.below(30_000));
        let condition =
            usize::try_from(lasting.below(4 * Condition::ALL.len() as u64)).expect("small");
        let may_last = nodes > 2 && world.profile == Profile::Modern && limits.faults.is_none();
        let condition = Condition::ALL.get(condition).filter(|_| may_last);
        let forms = nodes > 1 && random.chance(15);
        let clients = 2 + usize::try_from(random.below(4)).expect("small");
        let length = between(&mut random, 240_000 * MS, 480_000 * MS);
        let bridge = nodes > 2 && random.chance(4) && world.profile == Profile::Modern;
        let quorum = u8::try_from(quorum(usize::from(nodes))).expect("few nodes");
        let lost = quorum + u8::try_from(random.below(3)).expect("small");
        let beyond = (nodes > 2 && random.chance(4)).then(|| lost.min(nodes - 1));
        // A run whose members change has more nodes. It is shorter, so that it costs about the same.
        let length = limits.length.unwrap_or(if changes_members { length / 2 } else { length });
        let (bursts, plan) = Self::plan(Random::new(seed ^ 0x706c_616e), weights, length, limits);
        let mut options = Self {
            seed,
            world,
            forms,
            changes_members,
            clients: limits.clients.map_or(clients, |most| clients.min(most.max(1))),
            length,
            bursts,
            plan,
            bridge: bridge && limits.faults.as_ref().is_none_or(|set| set.contains(&Fault::Bridge)),
            beyond: beyond
                .filter(|_| limits.faults.as_ref().is_none_or(|set| set.contains(&Fault::Wipe))),
            weather: Link::default(),
            trial: condition.copied().map(Trial::Lasting),
            lookups: 0,
            streams: None,
        };
        if limits.streams {
            streams::add_to(&mut options, limits);
        }
        options
    }

    /// Replaces the plan by those of the given faults that are within the limits.
    pub(crate) fn keep(&mut self, mut plan: Vec<Planned>, limits: &Limits) {
        plan.retain(|planned| limits.wants(planned));
        self.plan = plan;
    }

    /// Draws bursts of faults with quiet times between them. `weights` has the kinds that the run
    /// has in any case.
    fn plan(
        mut random: Random,
        mut weights: Vec<(Fault, u64)>,
        length: Duration,
        limits: &Limits,
    ) -> (Vec<(Duration, Duration)>, Vec<Planned>) {
        // Each run has only some kinds of faults. Some states are reached only if other faults do
        // not interfere.
        for fault in Fault::USUAL {
            let weight = if random.chance(45) { 1 + random.below(6) } else { 0 };
            weights.push((*fault, weight * fault.weight()));
        }
        // Faults that break an assumption of the design occur only if the caller asks for them.
        for fault in Fault::BREAKING {
            if limits.faults.as_ref().is_some_and(|set| set.contains(fault)) {
                weights.push((*fault, 20));
            }
        }
        let total: u64 = weights.iter().map(|(_, weight)| weight).sum();
        let pace = 20 + random.below(400);
        let (mut bursts, mut plan) = (Vec::new(), Vec::new());
        let mut at = between(&mut random, 1_000 * MS, 5_000 * MS);
        let mut number = 0;
        while at < length && total > 0 {
            let begun = at;
            let end = at + between(&mut random, 500 * MS, 6_000 * MS);
            while at < end.min(length) {
                let mut draw = random.below(total);
                let drawn = weights.iter().find(|(_, weight)| match draw.checked_sub(*weight) {
                    Some(left) => {
                        draw = left;
                        false
                    }
                    None => true,
                });
                let fault = drawn.expect("the draw is below the sum").0;
                let most = if random.chance(85) { 2_500 * MS } else { 60_000 * MS };
                let lasts = between(&mut random, 5 * MS, most);
                plan.push(Planned { number, at, fault, lasts, seed: random.next() });
                number += 1;
                at += MS * u32::try_from(1 + random.below(pace)).expect("small");
            }
            bursts.push((begun.saturating_sub(1_000 * MS), at + 1_500 * MS));
            at += between(&mut random, 4_000 * MS, 60_000 * MS);
        }
        plan.retain(|planned| limits.wants(planned));
        (bursts, plan)
    }
}
