//! The faults: how each one begins, and how it ends.
//!
//! A fault that lasts is an episode. The state of links, clocks and disks at any time follows from
//! all episodes that are active. At most a minority of the nodes is without its state at any time.
//! Faults that break an assumption of the design ([`Fault::BREAKING`]) occur only if the caller
//! asks for them.

mod index;
mod kinds;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{Incarnation, LogPos, NodeId, Random, RoleKind, Time};
use tercet_replica::prepare::{Forget, forget};
use tercet_replica::{
    LabInput, LoggedContent, LoggedEntry, MemberRequest, RequestId, recover, survey,
};
use tercet_streams::ClientName;
use tercet_wal::{CrashSurvival, Disk, DiskFile, MemDisk};

pub use self::kinds::Fault;
use super::options::{Options, Planned};
use super::watch::{Watch, identity};
use crate::network::Link;
use crate::world::World;

/// The part of a node's directory that a fault removes or replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Part {
    Directory,
    Log,
    Identity,
}

/// The effect of an episode, with what is needed to end it.
#[derive(Clone, Debug)]
enum State {
    /// Each of these links has these faults.
    Links(Vec<(NodeId, NodeId, Link)>),
    /// The node is down.
    Down(NodeId),
    /// The node restarts again and again, this many more times.
    Storm(NodeId, u64),
    /// The process is paused.
    Paused(NodeId),
    /// A sync or a read takes at least this long.
    SlowSync(NodeId, Duration),
    /// No node can decode the entries that this one sends.
    Undecodable(NodeId),
    /// The disk is full.
    Full(NodeId),
    /// The disk fails every write and sync.
    DeadDisk(NodeId),
    /// The monotonic clock runs at a wrong rate, or is stopped.
    ClockRate(NodeId),
    /// At the end, the directory or only the log is replaced by this older copy.
    Rollback(NodeId, Part, MemDisk),
    /// At the end, an operator repeats this request. After that, it has this many more attempts.
    Request(MemberRequest, u64),
    /// At the end, an operator corrects the addresses of the members.
    Tend,
    /// At the end, this node crashes if it has stored a head and is incomplete. Otherwise it is looked at
    /// this many more times.
    Filling(NodeId, u64),
}

/// A fault that is active.
#[derive(Clone, Debug)]
struct Episode {
    until: Time,
    state: State,
}

/// All faults of a run: the planned ones, and the active ones.
#[derive(Debug)]
pub(crate) struct Faults {
    /// The world's time at the start of the run.
    begun: Time,
    plan: Vec<Planned>,
    /// The position in `plan` of the next fault.
    next: usize,
    episodes: Vec<Episode>,
    /// The source of randomness for all that is not planned, such as when a stopped node restarts.
    random: Random,
    /// The time that a disk takes for a sync without any fault.
    usual_sync: Duration,
    /// How many nodes were wiped while `Rules::trust_wiped` was on.
    wipes: u64,
    /// The last of these nodes.
    forgetful: Option<NodeId>,
    /// The faults that every link has without any episode.
    weather: Link,
    /// Whether all faults have ended. Links and disks then belong to the trials.
    is_healed: bool,
}

fn up_to(random: &mut Random, most: Duration) -> Duration {
    Duration::from_micros(random.below(u64::try_from(most.as_micros()).unwrap_or(0) + 1))
}

/// Returns the faults of a link that has the faults of both.
fn merged(one: Link, other: Link) -> Link {
    Link {
        cut: one.cut || other.cut,
        loss_percent: one.loss_percent.max(other.loss_percent),
        damage_percent: one.damage_percent.max(other.damage_percent),
        duplicate_percent: one.duplicate_percent.max(other.duplicate_percent),
        latency: one.latency.max(other.latency),
        bytes_per_second: one.bytes_per_second.max(other.bytes_per_second),
        delay: one.delay.max(other.delay),
        tail: one.tail.max(other.tail),
        reorder: one.reorder || other.reorder,
        clogged_until: one.clogged_until.max(other.clogged_until),
    }
}

/// A link that loses every message.
pub(super) const CUT: Link = Link {
    cut: true,
    loss_percent: 0,
    damage_percent: 0,
    duplicate_percent: 0,
    latency: Duration::ZERO,
    bytes_per_second: 0,
    delay: Duration::ZERO,
    tail: Duration::ZERO,
    reorder: false,
    clogged_until: Time(0),
};

/// Returns the leader of the highest term, paused nodes excepted.
pub(crate) fn leader(world: &World) -> Option<NodeId> {
    let raft = |id: &NodeId| world.replica(*id).and_then(|replica| replica.raft());
    let leads = |id: &NodeId| {
        !world.is_paused(*id) && raft(id).is_some_and(|raft| raft.role() == RoleKind::Leader)
    };
    world.node_ids().into_iter().filter(leads).max_by_key(|id| raft(id).map(|raft| raft.term()))
}

/// Deletes a part of a node's directory, even while the node is running. The deletion is durable.
fn take_away(disk: &mut MemDisk, part: Part) {
    // A pending failure of the disk could interrupt the deletion.
    disk.crash_after(None);
    let mut gone = Vec::new();
    let list = |disk: &mut MemDisk, folder: &str| disk.list(folder).unwrap_or_default();
    if part != Part::Identity {
        gone.extend(list(disk, "wal").into_iter().map(|name| format!("wal/{name}")));
    }
    if part == Part::Directory {
        gone.extend(list(disk, "lost").into_iter().map(|name| format!("lost/{name}")));
        gone.extend(list(disk, "streams").into_iter().map(|name| format!("streams/{name}")));
        gone.extend(list(disk, ""));
    } else if part == Part::Identity {
        gone.push("identity".to_owned());
    }
    for name in gone {
        // A file may be missing: a new node has no identity yet.
        let _ = disk.remove(&name);
    }
    let synced = disk.sync_dir("");
    assert!(synced.is_ok(), "a disk that works does this");
}

impl Faults {
    pub(crate) fn new(options: &Options, begun: Time) -> Self {
        let tends = options.changes_members.then_some(Episode { until: begun, state: State::Tend });
        Self {
            begun,
            plan: options.plan.clone(),
            next: 0,
            episodes: tends.into_iter().collect(),
            random: Random::new(options.seed ^ 0x6661_756c),
            usual_sync: options.world.sync,
            wipes: 0,
            forgetful: None,
            weather: options.weather,
            is_healed: false,
        }
    }

    /// Gives all links the faults that they have throughout the run.
    pub(crate) fn begin_weather(&self, world: &mut World) {
        if self.weather != Link::default() {
            self.apply(world);
        }
    }

    /// Returns when the next fault begins or ends.
    pub(crate) fn next_at(&self) -> Option<Time> {
        let begins = self.plan.get(self.next).map(|planned| self.begun.after(planned.at));
        self.episodes.iter().map(|episode| episode.until).chain(begins).min()
    }

    /// Ends one episode that is over, or else begins all faults that are due.
    ///
    /// Only one episode ends per call, so that the caller can check the effects before the next
    /// change. `tell` gets the time and a description of each change.
    pub(crate) fn act(
        &mut self,
        world: &mut World,
        watch: &mut Watch,
        tell: &mut dyn FnMut(Time, String),
    ) {
        let now = world.now();
        if let Some(over) = self.episodes.iter().position(|episode| episode.until <= now) {
            let episode = self.episodes.remove(over);
            if !self.is_healed {
                self.apply(world);
            }

            self.end(episode.state, world, watch, tell);
            return;
        }
        while let Some(planned) = self.plan.get(self.next).copied() {
            if self.begun.after(planned.at) > now {
                break;
            }
            self.next += 1;
            self.begin(planned, world, watch, tell);
        }
    }

    /// Schedules the restart of a node that stopped by itself.
    pub(crate) fn note_stopped(&mut self, world: &World, id: NodeId) {
        let pause = up_to(&mut self.random, Duration::from_secs(3));
        // A write can fail before the faults end, and stop its node only while an election is timed.
        let later = Duration::from_millis(20) + if self.is_healed { Duration::ZERO } else { pause };
        self.stand(world.now(), later, State::Down(id));
    }

    /// Ends all faults: every node is running and connected, and has a working disk and a correct
    /// clock.
    pub(crate) fn heal(&mut self, world: &mut World, watch: &mut Watch) {
        self.next = self.plan.len();
        self.is_healed = true;

        self.weather = Link::default();
        let over = std::mem::take(&mut self.episodes);
        self.apply(world);
        for episode in over {
            if let State::Rollback(id, part, copy) = episode.state {
                self.roll_back(id, part, copy, world, watch);
            }
        }
        for id in world.node_ids() {
            let disk = world.disk(id);
            disk.crash_after(None);
            disk.fail_sync(u64::MAX);
            world.set_clock_rate(id, 1000);
            world.resume(id);
            // A write in flight may have failed already.
            if world.is_up(id) && !world.is_syncing(id) {
                watch.expect_no_stop(id);
            }
            self.start(id, world, watch);
        }
    }

    /// Adds an episode.
    fn stand(&mut self, now: Time, lasts: Duration, state: State) {
        self.episodes.push(Episode { until: now.after(lasts), state });
    }

    /// Sets links, disks and clocks to the combined effect of all active episodes.
    fn apply(&self, world: &mut World) {
        let ids = world.node_ids();
        let undecodable = self.episodes.iter().filter_map(|episode| {
            if let State::Undecodable(id) = episode.state { Some(id) } else { None }
        });
        world.set_undecodable(undecodable.collect());
        let mut links: BTreeMap<(NodeId, NodeId), Link> = BTreeMap::new();
        for episode in &self.episodes {
            let State::Links(faulty) = &episode.state else { continue };
            for (from, to, link) in faulty {
                let known = links.entry((*from, *to)).or_default();
                *known = merged(*known, *link);
            }
        }
        for from in &ids {
            for to in ids.iter().filter(|to| *to != from) {
                let known = links.get(&(*from, *to));
                let link = known.map_or(self.weather, |link| merged(self.weather, *link));
                world.set_link(*from, *to, link);
                if link == Link::default() && world.is_clogged(*from, *to) {
                    // A node that waited this long would have opened a new connection.
                    world.reset_link(*from, *to, Duration::from_millis(5));
                }
            }
            let (mut sync, mut is_full) = (self.usual_sync, false);
            for episode in &self.episodes {
                if let State::SlowSync(id, slow) = &episode.state
                    && id == from
                {
                    sync = sync.max(*slow);
                }
                is_full |= matches!(&episode.state, State::Full(id) if id == from);
            }
            world.set_sync(*from, sync);
            world.disk(*from).set_free_bytes(if is_full { 0 } else { 1 << 40 });
        }
    }

    /// Undoes the effects of an episode that [`Self::apply`] does not undo.
    fn end(
        &mut self,
        state: State,
        world: &mut World,
        watch: &mut Watch,
        tell: &mut dyn FnMut(Time, String),
    ) {
        let now = world.now();
        match state {
            State::Links(_) | State::SlowSync(..) | State::Full(_) | State::Undecodable(_) => {}
            State::Down(id) => {
                if !world.is_up(id) {
                    tell(now, format!("start {id}"));
                    self.start(id, world, watch);
                }
            }
            State::Storm(id, left) => {
                if world.is_up(id) && left > 0 {
                    let survive = survive(&mut self.random, watch);
                    self.crash(id, survive, world, watch);
                } else {
                    self.start(id, world, watch);
                }
                if left > 0 {
                    let later = up_to(&mut self.random, Duration::from_millis(400));
                    self.stand(now, later, State::Storm(id, left - 1));
                } else if !world.is_up(id) {
                    self.stand(now, Duration::from_millis(100), State::Down(id));
                }
            }
            State::Paused(id) => {
                let leads = |id| {
                    let raft = world.replica(id).and_then(|replica| replica.raft());
                    raft.is_some_and(|raft| raft.role() == RoleKind::Leader)
                };
                if world.is_paused(id) && leads(id) && leader(world).is_some() {
                    watch.count("a paused leader came back to find another");
                }
                world.resume(id);
            }
            State::Request(request, retries) => self.request(request, retries, world, watch),
            State::Tend => {
                operator::tend(world, watch);
                self.stand(now, operator::TEND_INTERVAL, State::Tend);
            }
            State::Filling(id, left) => self.interrupt((id, left), world, watch, tell),
            State::DeadDisk(id) => world.disk(id).crash_after(None),
            State::ClockRate(id) => world.set_clock_rate(id, 1000),
            State::Rollback(id, part, copy) => {
                tell(now, format!("{id} crashes, and its {part:?} is as it was"));
                self.roll_back(id, part, copy, world, watch);
                self.start(id, world, watch);
            }
        }
    }

    /// Crashes a node, and replaces its directory or its log by an older copy.
    fn roll_back(
        &mut self,
        id: NodeId,
        part: Part,
        copy: MemDisk,
        world: &mut World,
        watch: &mut Watch,
    ) {
        if part == Part::Log {
            self.crash(id, CrashSurvival::All, world, watch);
            world.disk(id).crash_after(None);
            world.disk(id).fail_sync(u64::MAX);
            world.disk(id).put_back("wal", &copy);
            watch.note_old_log(world, id);
        } else {
            self.crash(id, CrashSurvival::None, world, watch);
            *world.disk(id) = copy;
            watch.forget_values(id);
        }
        world.disk(id).set_free_bytes(1 << 40);
    }

    /// Starts a node that is down. If a disk fault interrupts the start, another attempt is
    /// scheduled.
    fn start(&mut self, id: NodeId, world: &mut World, watch: &mut Watch) {
        if world.is_up(id) {
            return;
        }
        operator::exchange_if_removed(world, watch, id);
        if world.start(id).is_ok() {
            watch.note_start(world, id);
            return;
        }
        watch.count("a start cut short");
        world.crash(id, CrashSurvival::Random(self.random.next()));
        watch.expect_no_stop(id);
        let later = Duration::from_millis(50) + up_to(&mut self.random, Duration::from_secs(2));
        self.stand(world.now(), later, State::Down(id));
    }

    /// Crashes a node that is running, and records it for the checks.
    fn crash(&mut self, id: NodeId, survive: CrashSurvival, world: &mut World, watch: &mut Watch) {
        if !world.is_up(id) {
            return;
        }
        watch.note_crash(id);
        let survive = watch.may_survive(world, id, survive);
        if survive != CrashSurvival::All {
            watch.forget_values(id);
        }
        let raft = world.replica(id).and_then(|replica| replica.raft());
        if raft.is_some_and(|raft| raft.durable() < raft.last().index) {
            watch.count("a crash with an unsynced tail");
            if leader(world) == Some(id) {
                watch.count("a leader crashed with an unsynced tail");
            }
        }
        world.crash(id, survive);
        // A crash also cancels the disk faults that were still pending.
        watch.expect_no_stop(id);
    }

    /// Begins a planned fault.
    fn begin(
        &mut self,
        planned: Planned,
        world: &mut World,
        watch: &mut Watch,
        tell: &mut dyn FnMut(Time, String),
    ) {
        let Planned { number, fault, lasts, seed, .. } = planned;
        let mut strike =
            StartedFault { faults: self, random: Random::new(seed), lasts, world, watch };
        let Some(what) = strike.strike(fault) else { return };
        watch.count(fault.name());
        tell(world.now(), format!("#{number} {}: {what}", fault.name()));
        self.apply(world);
    }

    /// Removes the state of `count` random nodes at once, which is more than a cluster tolerates.
    pub(crate) fn wipe_many(&mut self, count: u8, world: &mut World, watch: &mut Watch) -> String {
        let mut ids = world.node_ids();
        let mut wiped = Vec::new();
        for _ in 0..count {
            let at = self.random.below(ids.len() as u64);
            let id = ids.remove(usize::try_from(at).expect("few nodes"));
            let part = any_part(&mut self.random);
            self.crash(id, CrashSurvival::None, world, watch);
            let had = identity(world, id);
            watch.quarantine(id, had.as_ref());
            take_away(world.disk(id), part);
            wiped.push(id);
        }
        for id in &wiped {
            self.start(*id, world, watch);
        }
        format!("{wiped:?} lose their state at once")
    }
}

fn any_part(random: &mut Random) -> Part {
    match random.below(3) {
        0 => Part::Directory,
        1 => Part::Log,
        _ => Part::Identity,
    }
}

/// Chooses what survives of the unsynced data in a crash.
fn survive(random: &mut Random, watch: &mut Watch) -> CrashSurvival {
    match random.below(5) {
        0 => CrashSurvival::All,
        1 | 2 => CrashSurvival::None,
        _ => {
            watch.count("a crash with part of what was not synced kept");
            CrashSurvival::Random(random.next())
        }
    }
}

/// A fault that is beginning, with all that it can act on.
struct StartedFault<'a> {
    faults: &'a mut Faults,
    random: Random,
    lasts: Duration,
    world: &'a mut World,
    watch: &'a mut Watch,
}

impl StartedFault<'_> {
    fn any(&mut self) -> NodeId {
        let nodes = self.world.node_ids();
        nodes[usize::try_from(self.random.below(nodes.len() as u64)).expect("few nodes")]
    }

    fn two(&mut self) -> (NodeId, NodeId) {
        let one = self.any();
        loop {
            let other = self.any();
            if other != one || self.world.config().nodes == 1 {
                return (one, other);
            }
        }
    }

    /// Returns the leader with a probability of 60 %, otherwise any node.
    fn any_or_leader(&mut self) -> NodeId {
        let is_leader = self.random.chance(60);
        leader(self.world).filter(|_| is_leader).unwrap_or_else(|| self.any())
    }

    /// Adds an episode that lasts as long as the fault.
    fn stand(&mut self, state: State) {
        self.faults.stand(self.world.now(), self.lasts, state);
    }

    fn links(&mut self, links: Vec<(NodeId, NodeId, Link)>) {
        self.stand(State::Links(links));
    }

    /// Applies the faults of `link` to one link, to all links from a node, to all links to it, or
    /// to all links of the cluster. Returns which.
    fn some_links(&mut self, link: Link) -> String {
        let (one, other) = self.two();
        let which = self.random.below(4);
        let nodes = self.world.node_ids();
        let pairs = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (*a, *b)));
        let chosen = pairs.filter(|(a, b)| match which {
            0 => (*a, *b) == (one, other),
            1 => *a == one,
            2 => *b == one,
            _ => true,
        });
        let links = chosen.map(|(a, b)| (a, b, link)).collect();
        let which = match which {
            0 => format!("{one} to {other}"),
            1 => format!("from {one}"),
            2 => format!("to {one}"),
            _ => "everywhere".to_owned(),
        };
        self.links(links);
        which
    }

    /// Cuts the links between all pairs of nodes for which `hears` is false.
    fn partition(&mut self, hears: impl Fn(usize, usize) -> bool) {
        let nodes = self.world.node_ids();
        let mut links = Vec::new();
        for (a, from) in nodes.iter().enumerate() {
            for (b, to) in nodes.iter().enumerate() {
                if a != b && !hears(a, b) {
                    links.push((*from, *to, CUT));
                }
            }
        }
        self.links(links);
    }

    /// Returns a random order of the nodes, as a position for each.
    fn places(&mut self) -> Vec<usize> {
        let count = usize::from(self.world.config().nodes);
        let mut places: Vec<usize> = (0..count).collect();
        for at in (1..count).rev() {
            let other = usize::try_from(self.random.below(at as u64 + 1)).expect("few nodes");
            places.swap(at, other);
        }
        places
    }

    /// Crashes a node, which restarts at the end of the fault.
    fn crash(&mut self, id: NodeId) {
        let survive = survive(&mut self.random, self.watch);
        self.faults.crash(id, survive, self.world, self.watch);
        self.stand(State::Down(id));
    }

    /// Chooses what survives of a write that a disk fault interrupts.
    fn survive_in_write(&mut self, id: NodeId) -> CrashSurvival {
        let survive = match self.random.below(3) {
            0 => CrashSurvival::All,
            1 => CrashSurvival::None,
            _ => CrashSurvival::Random(self.random.next()),
        };
        let survive = self.watch.may_survive(self.world, id, survive);
        self.watch.expect_stop(id);
        survive
    }

    /// Begins a fault and returns a description of what it hits, or `None` if it cannot hit
    /// anything.
    fn strike(&mut self, fault: Fault) -> Option<String> {
        Some(match fault {
            Fault::Loss => {
                let loss_percent = 1 + self.random.below(30);
                let which = self.some_links(Link { loss_percent, ..Link::default() });
                format!("{loss_percent} % {which}")
            }
            Fault::Duplicate => {
                let duplicate_percent = 1 + self.random.below(50);
                let which = self.some_links(Link { duplicate_percent, ..Link::default() });
                format!("{duplicate_percent} % {which}")
            }
            Fault::Replay => {
                let times = 1 + self.random.below(20);
                let done = (0..times).filter(|_| self.world.replay()).count();
                if done == 0 {
                    return None;
                }
                format!("{done} messages")
            }
            Fault::Delay => {
                let delay = up_to(&mut self.random, Duration::from_millis(100));
                let tail = up_to(&mut self.random, Duration::from_secs(5));
                let which = self.some_links(Link { delay, tail, ..Link::default() });
                format!("{delay:?}, up to {tail:?}, {which}")
            }
            Fault::Reorder => {
                let delay = up_to(&mut self.random, Duration::from_millis(40));
                let which = self.some_links(Link { delay, reorder: true, ..Link::default() });
                format!("by up to {delay:?} {which}")
            }
            Fault::Clog => {
                let clogged_until = self.world.now().after(self.lasts);
                self.some_links(Link { clogged_until, ..Link::default() })
            }
            Fault::Cut => {
                let (one, other) = self.two();
                self.links(vec![(one, other, CUT), (other, one, CUT)]);
                format!("{one} and {other}")
            }
            Fault::OneWay => {
                let (one, other) = self.two();
                self.links(vec![(one, other, CUT)]);
                format!("{other} does not hear {one}")
            }
            Fault::Isolate => {
                let id = self.any_or_leader();
                let at = usize::from(id.slot()) - 1;
                self.partition(|a, b| a != at && b != at);
                format!("{id}")
            }
            Fault::Split => {
                let places = self.places();
                let most = places.len().checked_sub(1).filter(|most| *most > 0)?;
                let part = 1 + usize::try_from(self.random.below(most as u64)).expect("few");
                self.partition(|a, b| (places[a] < part) == (places[b] < part));
                format!("{part} of {}", places.len())
            }
            Fault::Ring => {
                let places = self.places();
                let count = places.len();
                // In a ring of three, each node is a neighbour of both others.
                (count > 3).then_some(())?;
                self.partition(|a, b| {
                    let apart = places[a].abs_diff(places[b]);
                    apart == 1 || apart == count - 1
                });
                format!("{places:?}")
            }
            Fault::Bridge => {
                let places = self.places();
                let middle = places.len() / 2;
                let hears = |a: usize, b: usize| {
                    let (a, b) = (places[a], places[b]);
                    a == middle || b == middle || (a < middle) == (b < middle)
                };
                self.partition(hears);
                format!("{places:?}")
            }
            Fault::SlowLink => {
                let (one, other) = self.two();
                let delay = up_to(&mut self.random, Duration::from_millis(300));
                let link = Link { delay, ..Link::default() };
                self.links(vec![(one, other, link), (other, one, link)]);
                format!("{one} and {other}, {delay:?}")
            }
            Fault::Reset => {
                let (one, other) = self.two();
                let later = up_to(&mut self.random, Duration::from_millis(300));
                self.world.reset_link(one, other, later);
                format!("{one} and {other}")
            }
            Fault::Damage => {
                let damage_percent = 1 + self.random.below(10);
                let which = self.some_links(Link { damage_percent, ..Link::default() });
                format!("{damage_percent} % {which}")
            }
            Fault::Crash => {
                let id = self.any();
                self.crash(id);
                format!("{id}")
            }
            Fault::CrashLeader => {
                let id = leader(self.world)?;
                self.crash(id);
                format!("{id}")
            }
            Fault::CrashInWrite => {
                let id = self.any();
                let (steps, survive) = (self.random.below(8), self.survive_in_write(id));
                self.world.crash_in_write(id, steps, survive);
                format!("{id}, after {steps} more steps")
            }
            Fault::CrashAll => {
                for id in self.world.node_ids() {
                    self.lasts = self.lasts.min(Duration::from_secs(3));
                    self.crash(id);
                }
                "all".to_owned()
            }
            Fault::Storm => {
                let id = self.any_or_leader();
                let times = 4 + self.random.below(16);
                self.faults.stand(self.world.now(), Duration::ZERO, State::Storm(id, times));
                format!("{id}, {times} times")
            }
            Fault::Pause => {
                let id = self.any_or_leader();
                self.world.is_up(id).then_some(())?;
                self.world.pause(id);
                self.stand(State::Paused(id));
                format!("{id} for {:?}", self.lasts)
            }
            Fault::Transfer => {
                let id = leader(self.world)?;
                let other = self.any();
                let to = (other != id).then_some(other);
                self.world.transfer(id, to);
                let target = self.world.status(id).and_then(|raft| raft.transferring_to);
                self.watch.note_transfer(id, target);
                if self.random.chance(30) {
                    let dies = if self.random.chance(50) { id } else { target.unwrap_or(other) };
                    self.crash(dies);
                }
                match target {
                    Some(target) => format!("{id} to {target}"),
                    None => format!("{id} to {other}, who cannot take it over"),
                }
            }
            Fault::Trim => {
                let id = leader(self.world)?;
                let is_damaged = |entry: &LoggedEntry| entry.content == LoggedContent::Damaged;
                let applied = self.world.replica(id)?.next_seq() - 1;
                // The world keeps copies of what is trimmed, so it must be able to read it.
                (applied > 0 && !self.world.log(id).iter().any(is_damaged)).then_some(())?;
                let before = applied - self.random.below(applied.min(30));
                self.world.trim(id, before);
                // A revocation is a change, too. No client has this name, and a follower refuses it.
                let name = ClientName::new(&format!("c{before}")).expect("it is a name");
                let ids = self.world.node_ids();
                let at = ids[usize::try_from(before % ids.len() as u64).expect("few nodes")];
                self.world.submit(at, RequestId::Revoke(name), Vec::new());
                format!("{id}, before record {before}")
            }
            Fault::Campaign => {
                let id = self.any();
                (self.world.is_up(id) && !self.world.is_paused(id)).then_some(())?;
                self.world.interfere(id, LabInput::Campaign);
                format!("{id}")
            }
            Fault::SyncError => {
                let id = self.any();
                let (n, survive) = (1 + self.random.below(4), self.survive_in_write(id));
                self.world.fail_sync(id, n, survive);
                format!("{id}, the {n}. from now")
            }
            Fault::Full => {
                let id = self.any_or_leader();
                self.stand(State::Full(id));
                format!("{id}")
            }
            Fault::ReadOnly => {
                let id = self.any();
                self.watch.expect_stop(id);
                self.world.crash_in_write(id, 0, CrashSurvival::None);
                self.stand(State::DeadDisk(id));
                format!("{id}")
            }
            Fault::Stall => {
                let id = self.any_or_leader();
                let long =
                    Duration::from_millis(300) + up_to(&mut self.random, Duration::from_secs(60));
                self.stand(State::SlowSync(id, long));
                format!("{id}, {long:?}")
            }
            Fault::SlowDisk => {
                let id = self.any_or_leader();
                let slow = up_to(&mut self.random, Duration::from_millis(200));
                self.stand(State::SlowSync(id, slow));
                format!("{id}, {slow:?}")
            }
            Fault::Wipe => self.wipe()?,
            Fault::Shorten
            | Fault::Lengthen
            | Fault::Unlink
            | Fault::Rename
            | Fault::BitFlip
            | Fault::Zeroed
            | Fault::ReadError => self.damage(fault)?,
            Fault::LostWrite | Fault::Misdirected => self.lose_write(fault)?,
            Fault::UnlinkIndex | Fault::CorruptIndex => self.damage_index(fault)?,
            Fault::Undecodable => {
                let id = leader(self.world)?;
                self.lasts *= 2;
                self.stand(State::Undecodable(id));
                format!("{id}")
            }
            Fault::EditValues => self.edit_values()?,
            Fault::Jump => {
                let (id, two_days_ms) = (self.any(), 172_800_000);
                let by_ms = i64::try_from(self.random.below(2 * two_days_ms)).expect("some days");
                let by_ms = by_ms - 172_800_000;
                self.world.jump_clock(id, by_ms);
                format!("{id}, {by_ms} ms")
            }
            Fault::Freeze => {
                let id = self.any_or_leader();
                self.world.set_clock_rate(id, 0);
                self.stand(State::ClockRate(id));
                format!("{id}")
            }
            Fault::Rate => {
                let id = self.any();
                let permille = 500 + self.random.below(1_500);
                self.world.set_clock_rate(id, permille);
                self.stand(State::ClockRate(id));
                format!("{id}, {permille} ‰")
            }
            Fault::Add | Fault::Remove | Fault::Replace | Fault::Move => {
                self.change_members(fault)?
            }
            Fault::Recover => self.recover()?,
            Fault::LyingSync | Fault::OldCopy | Fault::OldLog => {
                let id = self.any();
                let is_lie = fault == Fault::LyingSync;
                let kept = if is_lie { CrashSurvival::None } else { CrashSurvival::All };
                let part = if fault == Fault::OldLog { Part::Log } else { Part::Directory };
                let copy = self.world.disk(id).after_crash(kept);
                self.stand(State::Rollback(id, part, copy));
                format!("{id}")
            }
        })
    }

    /// Removes the state of a node, or a part of it, if the cluster tolerates this.
    fn wipe(&mut self) -> Option<String> {
        let id = self.any();
        if self.world.config().rules.trust_wiped {
            return self.forget(id);
        }
        self.watch.may_lose(self.world, id).then_some(())?;
        let part = any_part(&mut self.random);
        // A running node reads its identity only when it starts.
        if part == Part::Identity || self.random.chance(50) {
            self.crash(id);
        }
        let had = identity(self.world, id);
        self.watch.quarantine(id, had.as_ref());
        take_away(self.world.disk(id), part);
        self.watch.count(match part {
            Part::Directory => "all of a directory wiped",
            Part::Log => "a log alone wiped",
            Part::Identity => "an identity alone wiped",
        });
        Some(format!("{part:?} of {id}"))
    }

    /// Recovers the directory of a node that is down, as if an operator believed that the other
    /// nodes are lost.
    ///
    /// The others have committed more than the directory holds. The node waits before it begins a
    /// new generation of the cluster, and must give up when it hears from the others.
    fn recover(&mut self) -> Option<String> {
        let world = &mut *self.world;
        let raft = world.status(leader(world)?)?;
        let committed = world.replica(raft.node)?.raft()?.term_at(raft.commit)?;
        let mut down = world.node_ids().into_iter().filter(|id| !world.is_up(*id));
        let id = down.find(|id| !self.watch.is_failing(*id))?;
        (!world.config().rules.trust_wiped && self.watch.may_lose(world, id)).then_some(())?;
        let options = world.config().wal();
        let disk = world.disk(id);
        disk.crash_after(None);
        disk.fail_sync(u64::MAX);
        disk.set_free_bytes(1 << 40);
        let found = survey(disk, options.clone()).ok()?;
        (found.last < LogPos { term: committed, index: raft.commit }).then_some(())?;
        self.watch.quarantine(id, Some(&found.identity));
        if !found.losses.is_empty() {
            self.watch.count("a survivor that lacks old records");
        }
        let incarnation = Incarnation(u128::from(self.random.next()) << 64 | 0x5a1e);
        operator::update_file(world, id);
        let recovered = recover(world.disk(id), options, incarnation);
        assert!(recovered.is_ok(), "a disk that works does this: {recovered:?}");
        Some(format!("{id}, which has entries up to {}", found.last))
    }

    /// Wipes a node while `Rules::trust_wiped` is on, so that the node comes back as an empty
    /// voter.
    ///
    /// Only one node at a time is without committed entries: the next one is wiped when the last
    /// one has them all again.
    fn forget(&mut self, id: NodeId) -> Option<String> {
        let world = &mut *self.world;
        let commit = |id: NodeId| world.status(id).map_or(0, |raft| raft.commit.0);
        let highest = world.node_ids().into_iter().map(commit).max();
        let is_whole = |id: NodeId| Some(commit(id)) == highest && commit(id) > 0;
        if self.faults.forgetful.is_some_and(|before| !is_whole(before)) {
            return None;
        }
        self.faults.forgetful = Some(id);
        self.faults.wipes += 1;
        let incarnation = Incarnation(u128::from(self.faults.wipes) << 64 | u128::from(id.slot()));
        self.faults.crash(id, CrashSurvival::None, world, self.watch);
        let disk = world.disk(id);
        disk.crash_after(None);
        disk.fail_sync(u64::MAX);
        disk.set_free_bytes(1 << 40);
        let options = world.config().wal();
        let forgot = forget(world.disk(id), Forget::All, incarnation, options);
        assert!(forgot.is_ok(), "a disk that works forgets: {forgot:?}");
        self.faults.start(id, world, self.watch);
        Some(format!("{id}, and it is trusted"))
    }

    /// Damages a file of a node's log.
    fn damage(&mut self, fault: Fault) -> Option<String> {
        let id = self.any();
        let trusted = self.world.config().rules.trust_wiped;
        (!trusted && self.watch.may_lose(self.world, id)).then_some(())?;
        if self.random.chance(50) {
            self.crash(id);
        }
        let had = identity(self.world, id);
        let disk = self.world.disk(id);
        disk.crash_after(None);
        let names = disk.list("wal").unwrap_or_default();
        let at = usize::try_from(self.random.below(names.len() as u64)).expect("few files");
        let name = format!("wal/{}", names.get(at)?);
        let file = disk.open(&name).ok().flatten()?;
        let length = file.len().ok()?;
        if matches!(fault, Fault::Shorten | Fault::Lengthen) && self.watch.is_failing(id) {
            return None;
        }
        let done = if fault == Fault::Unlink {
            disk.remove(&name).and_then(|()| disk.sync_dir("wal"))
        } else if fault == Fault::Rename {
            disk.rename(&name, &format!("{name}.old")).and_then(|()| disk.sync_dir("wal"))
        } else if fault == Fault::Lengthen {
            file.set_len(length + 1 + self.random.below(8_192)).and_then(|()| file.sync())
        } else if fault == Fault::Shorten {
            file.set_len(self.random.below(length)).and_then(|()| file.sync())
        } else {
            self.spoil(fault, id, &name)?;
            Ok(())
        };
        assert!(done.is_ok(), "a disk that works does this: {done:?}");
        self.watch.suspect(id, had.as_ref());
        Some(format!("{name} of {id}"))
    }

    /// Makes a disk confirm a write to the log that it does not do, or does in the wrong place.
    ///
    /// The page that is lost has a second copy ([`MemDisk::lose_write`]). Until the node has read
    /// its log again, it counts as a node that may have lost its state.
    fn lose_write(&mut self, fault: Fault) -> Option<String> {
        let id = self.any_or_leader();
        let trusted = self.world.config().rules.trust_wiped;
        (!trusted && self.world.is_up(id) && self.watch.may_lose(self.world, id)).then_some(())?;
        let had = identity(self.world, id);
        let seed = self.random.next();
        self.world.disk(id).lose_write("wal", seed, fault == Fault::Misdirected);
        self.watch.suspect(id, had.as_ref());
        Some(format!("{id}"))
    }

    /// Corrupts bytes of a file, or makes them unreadable. The place is one whose byte is not zero;
    /// returns `None` if 30 attempts found none.
    #[allow(clippy::wildcard_enum_match_arm, reason = "the caller has looked at the kind")]
    fn spoil(&mut self, fault: Fault, id: NodeId, name: &str) -> Option<()> {
        let disk = self.world.disk(id);
        let bytes = disk.contents(name).filter(|bytes| !bytes.is_empty())?;
        let random = &mut self.random;
        let mut any = || usize::try_from(random.below(bytes.len() as u64)).expect("it fits");
        let at = (0..30).map(|_| any()).find(|at| bytes[*at] != 0)?;
        match fault {
            Fault::BitFlip => disk.damage(name, at, &[1 << random.below(8)]),
            Fault::Zeroed => {
                let start = at - at % 512;
                let end = (start + 512).min(bytes.len());
                disk.damage(name, start, &bytes[start..end]);
            }
            _ => disk.fail_reads(name, at as u64..at as u64 + 1),
        }
        Some(())
    }

    /// Removes, truncates or appends to a node's `values.log`.
    fn edit_values(&mut self) -> Option<String> {
        let id = self.any();
        let disk = self.world.disk(id);
        let file = disk.open("values.log").ok().flatten()?;
        let length = file.len().unwrap_or(0);
        self.watch.note_edit(id);
        // This fails if the disk is dead, which does no harm.
        let _ = match self.random.below(3) {
            0 => disk.remove("values.log"),
            1 => file.set_len(length / 2),
            _ => file.write_at(b"write nobody\n", length),
        };
        Some(format!("{id}"))
    }
}
