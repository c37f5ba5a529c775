//! One run: a phase with faults, then the checks of a healed cluster.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Profile, RoleKind, Time, Violation, quorum};
use tercet_replica::prepare::prepare;
use tercet_replica::{IdentityState, LoggedContent, MessageKind, Replica};
use tercet_wal::{CrashSurvival, Disk as _, StoredHardState};

use super::check::check;
use super::faults::{Faults, leader};
use super::load::Load;
use super::options::Options;
use super::sometimes::Met;
use super::streams::{Clients, count_merges};
use super::watch::Watch;
use crate::network::{Link, MessageFaults, Said};
use crate::world::{Answer, What, World, WorldEvent};

/// The number of election timeouts within which a healed cluster must have a leader.
const LEADER_TIMEOUTS: u32 = 10;
/// The number of election timeouts within which a healed cluster must commit.
pub(super) const COMMIT_TIMEOUTS: u32 = 12;
/// The time within which a healed cluster must converge.
const AGREE: Duration = Duration::from_secs(60);
/// The further time for each entry in the paper's variant. Its leader looks for the end of a short
/// log one entry at a time, and each needs a round trip.
const STEP_BACK: Duration = Duration::from_millis(100);
/// How long the partition with a bridge lasts, and how often the leader may change during it.
const BRIDGE: (Duration, u64) = (Duration::from_secs(600), 2);
/// The logs of all nodes are compared once in this many actions of clients and faults.
const COMPARED: u64 = 50;
/// How long clients send requests to a cluster that must not serve them.
const BEYOND: Duration = Duration::from_secs(10);

/// The result of a check.
pub type Found = Result<(), Violation>;

/// An invariant that a run broke.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The invariant, and the facts that contradict it.
    pub violation: Violation,
    /// When the violation was found, counted from the start of the run.
    pub at: Duration,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.violation.fmt(f)
    }
}

/// A report about a run that is in progress.
#[derive(Clone, Debug)]
pub enum Told<'a> {
    /// A change to the cluster, such as the beginning or the end of a fault.
    Step {
        /// The world's time of the change.
        at: Time,
        /// A description of the change.
        text: String,
    },
    /// An event on a node.
    WorldEvent(&'a WorldEvent),
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: u8,
    /// How often each fault and rare state occurred.
    pub met: Met,
    /// The length of the run, in simulated time.
    pub simulated: Duration,
    /// A hash of all events in order. The same seed gives the same hash.
    pub hash: u64,
    /// A hash of the bytes of all logs at the end. A change that keeps the behaviour keeps it.
    pub log_digest: u64,
    /// The invariant that was broken, if any.
    pub failure: Option<Failure>,
    /// The state of each node at a failure, one line per node. Empty if the run did not fail.
    pub states: Vec<String>,
    /// The world's time at the start of the run.
    pub begun: Time,
}

/// Runs a seed.
pub fn run(options: &Options) -> Outcome {
    run_told(options, &mut |_| {})
}

/// Runs a seed, and reports each event to `tell`.
pub fn run_told(options: &Options, tell: &mut dyn FnMut(Told<'_>)) -> Outcome {
    let mut life = SimulationRun::new(options, tell);
    let found = catch_unwind(AssertUnwindSafe(|| life.live()))
        .unwrap_or_else(|panic| Err(Violation::of_panic(&*panic)));
    life.count_mishaps();
    let simulated = life.world.now().since(life.begun);
    let failure = found.err().map(|violation| Failure { violation, at: simulated });
    let states = if failure.is_some() { states(&life.world) } else { Vec::new() };
    Outcome {
        seed: options.seed,
        nodes: options.world.nodes,
        met: life.watch.met,
        simulated,
        hash: life.hash.finish(),
        log_digest: log_digest(&mut life.world),
        failure,
        states,
        begun: life.begun,
    }
}

fn log_digest(world: &mut World) -> u64 {
    let mut hasher = DefaultHasher::new();
    for id in world.node_ids() {
        let disk = world.disk(id);
        for name in disk.list("wal").expect("a disk in memory can be listed") {
            disk.contents(&format!("wal/{name}")).hash(&mut hasher);
        }
    }
    hasher.finish()
}

pub(super) fn states(world: &World) -> Vec<String> {
    let state = |id: NodeId| match world.status(id) {
        Some(raft) => format!(
            "{id} {} @{} last={} durable={} commit={} voters={:?}",
            raft.role,
            raft.hard_state.term,
            raft.last,
            raft.durable,
            raft.commit,
            raft.table.voters()
        ),
        None if world.is_up(id) => format!("{id} knows no cluster"),
        None => format!("{id} down"),
    };
    world.node_ids().into_iter().map(state).collect()
}

/// FNV-1a, which gives the same hash with every version of the compiler.
#[derive(Debug)]
struct Fnv(u64);

impl Hasher for Fnv {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn write_u64(&mut self, n: u64) {
        self.0 = (self.0 ^ n).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
    }
}

/// A run in progress.
pub(super) struct SimulationRun<'a> {
    pub(super) options: &'a Options,
    tell: &'a mut dyn FnMut(Told<'_>),
    pub(super) world: World,
    pub(super) load: Load,
    /// The clients of named streams. The others then only send probes.
    pub(super) streams: Option<Clients>,
    faults: Faults,
    pub(super) watch: Watch,
    pub(super) begun: Time,
    hash: Fnv,
    said: Vec<Said>,
    actions: u64,
}

impl<'a> SimulationRun<'a> {
    pub(super) fn new(options: &'a Options, tell: &'a mut dyn FnMut(Told<'_>)) -> Self {
        let mut world = World::new(options.world.clone());
        world.overhear();
        world.record_messages();
        let begun =
            world.now().after(options.streams.and_then(|own| own.outage).unwrap_or_default());
        Self {
            load: Load::new(options, begun),
            streams: options.streams.map(|own| Clients::new(options, own, begun)),
            faults: Faults::new(options, begun),
            watch: Watch::new(options.lookups, options.changes_members),
            begun,
            hash: Fnv(0xcbf2_9ce4_8422_2325),
            said: Vec::new(),
            actions: 0,
            options,
            tell,
            world,
        }
    }

    /// Adds the counts that the network and the disks keep themselves.
    fn count_mishaps(&mut self) {
        let MessageFaults { damaged, damaged_entries, cut_off, replayed_late } =
            self.world.mishaps();
        let ids = self.world.node_ids();
        let astray = ids.into_iter().map(|id| self.world.disk(id).gone_astray()).sum();
        for (what, times) in [
            ("a damaged byte on the wire refused", damaged),
            ("a damaged entry on the wire refused", damaged_entries),
            ("a message lost with its connection", cut_off),
            ("a message again, a minute late or more", replayed_late),
            ("a write gone astray", astray),
        ] {
            if times > 0 {
                *self.watch.met.entry(what).or_default() += times;
            }
        }
    }

    /// Runs all phases, and returns the first violation.
    pub(super) fn live(&mut self) -> Found {
        self.begin()?;
        if self.world.now() < self.begun {
            self.long_outage()?;
        }
        self.disturb()?;
        self.heal("heal");
        self.watch.count("healed");
        self.recover()?;
        self.watch.look_for_silence()?;
        if let Some(own) = self.options.streams {
            return self.finish_with_streams(own);
        }
        if self.options.bridge {
            self.bridge()?;
        }
        if let Some(trial) = self.options.trial {
            self.try_it(trial)?;
        }
        // Everything that was acknowledged must survive a power cut of all nodes, too.
        self.step("power cut of all nodes");
        for id in self.world.node_ids() {
            self.world.crash(id, CrashSurvival::None);
        }
        self.watch.count("a power cut of all at the end");
        self.heal("start all nodes");
        self.agree()?;
        self.read_everywhere()?;
        self.watch.look_at_all(&self.world)?;
        check(&mut self.world, &self.load)?;
        if let Some(count) = self.options.beyond {
            self.beyond(count)?;
        }
        Ok(())
    }

    pub(super) fn step(&mut self, text: &str) {
        (self.tell)(Told::Step { at: self.world.now(), text: text.to_owned() });
    }

    /// Starts the nodes. If they must form a cluster first, waits until they have a leader, without
    /// faults.
    fn begin(&mut self) -> Found {
        if !self.options.forms {
            let wal = self.world.config().wal();
            for mut identity in self.world.identities() {
                if let Some(own) = self.options.streams {
                    identity.version = own.first_version;
                }
                let disk = self.world.disk(identity.node);
                let made = prepare(disk, &identity, StoredHardState::default(), &[], wal.clone());
                made.map_err(|error| Violation::new(Invariant::NodeState, error.to_string()))?;
            }
        }
        for id in self.world.node_ids() {
            let started = self.world.start(id);
            started.map_err(|error| Violation::new(Invariant::NodeState, error))?;
        }
        self.faults.begin_weather(&mut self.world);
        let end = self.world.now().after(Duration::from_secs(10));
        while self.options.forms && self.world.now() < end && leader(&self.world).is_none() {
            let next = self.world.now().after(Duration::from_millis(50));
            self.pass(next)?;
        }
        Ok(())
    }

    /// Runs the safety phase, with clients and faults.
    fn disturb(&mut self) -> Found {
        let options = self.options;
        let mut edges: Vec<(Duration, bool)> = Vec::new();
        for (from, to) in &options.bursts {
            edges.extend([(*from, true), (*to, false)]);
        }
        edges.sort_unstable();
        let end = self.begun.after(options.length);
        for (at, busy) in edges {
            let at = self.begun.after(at).min(end);
            self.pass(at)?;
            self.load.set_busy(busy, self.world.now());
        }
        self.pass(end)
    }

    /// Ends all faults, and lets the clients be busy.
    pub(super) fn heal(&mut self, text: &str) {
        self.step(text);
        self.faults.heal(&mut self.world, &mut self.watch);
        self.load.set_busy(true, self.world.now());
    }

    /// Advances the time to `end`. Clients and faults act when they are due, and every event is
    /// checked.
    pub(super) fn pass(&mut self, end: Time) -> Found {
        while self.world.now() < end {
            let streams = self.streams.as_ref().and_then(Clients::next_at);
            let acts = [self.load.next_at(), streams, self.faults.next_at()];
            let next = acts.into_iter().flatten().min().map_or(end, |next| next.min(end));
            loop {
                let went = self.world.step(next);
                if self.world.has_news() {
                    self.look()?;
                }
                if !went {
                    break;
                }
            }
            self.load.act(&mut self.world);
            if let Some(clients) = &mut self.streams {
                clients.act(&mut self.world, &mut self.watch)?;
            }
            // The events are checked before a fault can crash the node that they are about.
            self.look()?;
            let tell = &mut *self.tell;
            self.faults.act(&mut self.world, &mut self.watch, &mut |at, text| {
                tell(Told::Step { at, text });
            });
            self.look()?;
            self.actions += 1;
            self.clean_during_faults();
            if self.actions.is_multiple_of(COMPARED) {
                self.watch.look_at_all(&self.world)?;
                if self.streams.is_some() {
                    count_merges(&mut self.world, &mut self.watch);
                }
            }
        }
        Ok(())
    }

    /// Checks all events, messages and answers since the last call.
    fn look(&mut self) -> Found {
        let all = self.world.take_happened();
        for happened in all {
            let WorldEvent { at, node, term, what } = &happened;
            self.hash.write_u64(at.0);
            self.hash.write_u64(u64::from(node.slot()) << 56 | term);
            match what {
                What::Core(event) => event.hash(&mut self.hash),
                What::Notice(notice) => notice.hash(&mut self.hash),
                What::Stopped(why) => why.hash(&mut self.hash),
            }
            (self.tell)(Told::WorldEvent(&happened));
            if matches!(what, What::Stopped(_)) {
                self.faults.note_stopped(&self.world, *node);
            }
            self.watch.look(&self.world, &happened)?;
        }
        let mut said = std::mem::take(&mut self.said);
        self.world.take_said(&mut said);
        for said in said.drain(..) {
            self.watch.hear(&mut self.world, &said)?;
            if said.kind == MessageKind::Head
                && self.world.replica(said.from).is_some_and(Replica::uses_streams)
            {
                self.watch.count("a head with a catalog sent");
                self.faults.note_head(&self.world, said.to);
            }
        }
        self.said = said;
        self.watch.look_up_committed(&mut self.world)?;
        if let Some(clients) = &mut self.streams {
            clients.look(&mut self.world, &self.load, &mut self.watch)?;
        }
        self.load.listen(&mut self.world, &mut self.watch)
    }

    // --- after the faults ---

    pub(super) fn timeouts(&self, count: u32) -> Duration {
        self.options.world.election_timeout_max * count
    }

    /// Returns the time that timeouts which have grown may add to an election.
    fn backoff(&self) -> Duration {
        let left = |id| {
            let raft = self.world.replica(id)?.raft()?;
            let running = raft.status().election_at.map(|at| at.since(self.world.local(id)));
            Some(raft.election_timeouts().1.max(running.unwrap_or_default()))
        };
        let longest = self.world.node_ids().into_iter().filter_map(left).max().unwrap_or_default();
        longest.saturating_sub(self.timeouts(1)) * 3
    }

    /// Runs the liveness phase: a leader, a commit and equal logs, each within its time.
    ///
    /// A majority of the nodes has its state, so the cluster must become available.
    fn recover(&mut self) -> Found {
        let healed = self.world.now();
        let probe = self.load.come(healed);
        let is_led = |life: &Self| leader(&life.world).is_some();
        let mut backoff = self.backoff();
        let end = healed.after(self.timeouts(LEADER_TIMEOUTS) + backoff);
        self.wait(AGREE * 10, "no leader", |life| is_led(life) || life.world.now() >= end)?;
        if !is_led(self) {
            // A vote whose write had stalled became durable only after the faults ended. Its node waits for
            // as long as such a disk would need.
            let mut more = self.backoff();
            if self.faults.renew_files(&mut self.world, &mut self.watch) {
                self.step("restart with new files");
                more += self.timeouts(LEADER_TIMEOUTS);
            }
            backoff += more;
            self.wait(more, "no leader", is_led)?;
        }
        if self.streams.is_some() {
            // These logs grow fast, and a leader of the paper's Raft may have to step back through one.
            backoff += self.patience().saturating_sub(AGREE);
        }
        let left = (self.timeouts(COMMIT_TIMEOUTS) + backoff)
            .saturating_sub(self.world.now().since(healed));
        self.commit(probe, left, "a leader, and no commit")?;
        if self.options.changes_members {
            self.enlist_all()?;
        }
        self.agree()
    }

    /// Stops all clients from starting new requests.
    fn close(&mut self) {
        self.load.close();
        self.streams.iter_mut().for_each(|clients| clients.close(self.world.now()));
    }

    /// Makes every machine a voter, so that the checks at the end apply to all of them.
    fn enlist_all(&mut self) -> Found {
        self.step("add all machines");
        self.close();
        let end = self.world.now().after(self.patience());
        while !self.faults.enlist_all(&mut self.world, &mut self.watch) {
            self.look()?;
            if self.world.now() >= end {
                return self.wait(Duration::ZERO, "not all machines become voters", |_| false);
            }
            // A leader of the paper's Raft changes no member before it has committed a request.
            self.load.come(self.world.now());
            self.pass(self.world.now().after(Duration::from_millis(400)))?;
        }
        Ok(())
    }

    /// Returns the time within which an empty node must get the whole log.
    fn patience(&self) -> Duration {
        let ids = self.world.node_ids().into_iter();
        let rafts = ids.filter_map(|id| self.world.replica(id)?.raft());
        let entries = rafts.map(|raft| raft.last().index.0).max().unwrap_or(0);
        match self.options.world.profile {
            Profile::Modern => AGREE,
            Profile::Paper => AGREE + STEP_BACK * u32::try_from(entries).unwrap_or(u32::MAX),
        }
    }

    /// Waits until the request `since` or a later one is committed.
    ///
    /// New requests come again and again, because a leader of the paper's Raft commits the entries
    /// of earlier terms only together with a new one.
    pub(super) fn commit(&mut self, since: usize, most: Duration, what: &str) -> Found {
        let end = self.world.now().after(most);
        while self.load.requests[since..].iter().all(|request| request.ended.is_none()) {
            let left = end.since(self.world.now());
            if left.is_zero() {
                return self.wait(left, what, |_| false);
            }
            self.pass(self.world.now().after(self.options.world.election_timeout_min.min(left)))?;
            self.load.come(self.world.now());
        }
        Ok(())
    }

    /// Waits until every client has its answer, and the logs of all nodes are equal.
    ///
    /// A new request comes now and then, because a leader of the paper's Raft commits the entries
    /// of earlier terms only together with a new one.
    pub(super) fn agree(&mut self) -> Found {
        self.close();
        self.load.come(self.world.now());
        let mut comes_at = self.world.now();
        let end = comes_at.after(self.patience());
        let is_done =
            |life: &Self| life.load.is_done() && life.streams.iter().all(Clients::is_done);
        while !(is_done(self) && has_converged(&self.world)) {
            let now = self.world.now();
            if now >= end {
                let text = format!("they do not come to agree: {}", states(&self.world).join("; "));
                return Err(Violation::new(Invariant::Liveness, text));
            }
            if now >= comes_at {
                comes_at = now.after(Duration::from_millis(400));
                self.load.come(now);
            }
            self.pass(now.after(Duration::from_millis(20)))?;
        }
        Ok(())
    }

    /// Checks that a linearizable read at every node returns the whole log.
    fn read_everywhere(&mut self) -> Found {
        for id in self.world.node_ids() {
            let op = self.world.read(id, false);
            self.wait(self.timeouts(COMMIT_TIMEOUTS), "a read is not answered", |life| {
                life.world.answer(op).is_some()
            })?;
            let Some(Answer::Read(values)) = self.world.answer(op).cloned() else {
                let text =
                    format!("{id} does not confirm a read: {}", states(&self.world).join("; "));
                return Err(Violation::new(Invariant::Liveness, text));
            };
            self.world.forget(op);
            let records = self.world.log(id).into_iter().flat_map(|entry| match entry.content {
                LoggedContent::Records { values, .. } => values,
                LoggedContent::Noop
                | LoggedContent::Session
                | LoggedContent::Readmit(_)
                | LoggedContent::Member(_)
                | LoggedContent::Revoke
                | LoggedContent::Streams(_)
                | LoggedContent::Trim { .. }
                | LoggedContent::Damaged => Vec::new(),
            });
            let next_seq = self.world.replica(id).map(Replica::next_seq);
            if !records.eq(values.iter().cloned()) || next_seq != Some(values.len() as u64 + 1) {
                let text = format!("{id} reads {} records, and its log has others", values.len());
                return Err(Violation::new(Invariant::SameContent, text));
            }
        }
        Ok(())
    }

    /// Lets time pass until `holds` is true. It is a violation if this takes longer than `most`.
    pub(super) fn wait(
        &mut self,
        most: Duration,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Found {
        let end = self.world.now().after(most);
        while !holds(self) {
            if self.world.now() >= end {
                let text = format!("{what} in time: {}", states(&self.world).join("; "));
                return Err(Violation::new(Invariant::Liveness, text));
            }
            self.pass(self.world.now().after(Duration::from_millis(10)).min(end))?;
        }
        Ok(())
    }

    /// Checks that the leader rarely changes while two halves are connected only through one node.
    ///
    /// One half cannot hear the leader. The leader is not the connecting node, which everybody
    /// hears.
    fn bridge(&mut self) -> Found {
        let mut ids = self.world.node_ids();
        let middle = ids.len() / 2;
        if leader(&self.world) == Some(ids[middle]) {
            ids.rotate_left(1);
        }
        let cut = Link { cut: true, ..Link::default() };
        let mut links = Vec::new();
        for (a, from) in ids.iter().enumerate() {
            for (b, to) in ids.iter().enumerate() {
                if a.min(b) < middle && a.max(b) > middle {
                    links.push((*from, *to));
                }
            }
        }
        self.step("a bridge, for ten minutes");
        for (from, to) in &links {
            self.world.set_link(*from, *to, cut);
        }
        let led = |life: &Self| life.watch.met.get("a leader").copied().unwrap_or(0);
        let before = led(self);
        let (long, most) = BRIDGE;
        let end = self.world.now().after(long);
        while self.world.now() < end {
            self.pass(self.world.now().after(Duration::from_secs(5)).min(end))?;
            let changes = led(self) - before;
            if changes > most {
                let text = format!("{changes} leaders under a steady bridge");
                return Err(Violation::new(Invariant::Liveness, text));
            }
        }
        let probe = self.load.come(self.world.now());
        self.commit(probe, self.timeouts(COMMIT_TIMEOUTS), "no commit under a bridge")?;
        self.watch.count("a steady bridge");
        for (from, to) in links {
            self.world.set_link(from, to, Link::default());
        }
        Ok(())
    }

    /// Checks that a cluster serves no request after a majority has lost its state.
    fn beyond(&mut self, count: u8) -> Found {
        let text = self.faults.wipe_many(count, &mut self.world, &mut self.watch);
        self.step(&text);
        self.watch.count("more states lost than can be borne");
        let nodes = self.options.world.nodes;
        let whole = nodes - count;
        assert!(usize::from(whole) < quorum(nodes.into()), "more than can be borne");
        let end = self.world.now().after(BEYOND);
        let mut ops = Vec::new();
        while self.world.now() < end {
            for id in self.world.node_ids() {
                let value = bytes::Bytes::from_static(b"never");
                ops.push(self.world.submit(id, 0xdead, vec![value]));
                ops.push(self.world.read_from(id, 1, 1, false));
            }
            // The earlier clients take no part, because their answers have been checked.
            let next = self.world.now().after(Duration::from_millis(500));
            while self.world.step(next) {
                for happened in self.world.take_happened() {
                    self.watch.look(&self.world, &happened)?;
                }
                let mut said = Vec::new();
                self.world.take_said(&mut said);
                for said in said {
                    self.watch.hear(&mut self.world, &said)?;
                }
            }
            for op in &ops {
                if let Some(answer @ (Answer::Submitted(_) | Answer::Read(_))) =
                    self.world.answer(*op)
                {
                    let text = format!("{whole} nodes have their memory, and one says {answer:?}");
                    return Err(Violation::new(Invariant::Availability, text));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether all nodes are running voters that have applied the same log to its end.
fn has_converged(world: &World) -> bool {
    let end = |id: NodeId| {
        let replica = world.replica(id)?;
        let raft = replica.raft()?;
        let is_settled = replica.identity().state == IdentityState::Voter
            && raft.role() != RoleKind::Quarantined
            && raft.commit() == raft.last().index
            && raft.applied() == raft.commit();
        is_settled.then(|| raft.last())
    };
    let mut ends = world.node_ids().into_iter().map(end);
    let first = ends.next().flatten();
    let agree = first.is_some() && ends.all(|end| end == first);
    agree
        && leader(world).is_some()
        && world.node_ids().into_iter().all(|id| {
            world.replica(id).map(|replica| replica.status()).is_some_and(|status| {
                status.raft.is_some_and(|raft| {
                    status.values_index == raft.applied.0 && raft.faulty.is_empty()
                })
            })
        })
}
