//! The wipe matrix: every set of nodes loses its disk's content, at every moment of a commit.
//!
//! The cluster must stay safe. It must either restore itself completely, or be unavailable and show
//! why.
//!
//! | dimension | values |
//! | --- | --- |
//! | nodes | 3, 5, 7 |
//! | who | every set of nodes except the empty one |
//! | what | the log, the identity, the whole directory |
//! | the leader | is in the set, or is not; both if the set permits it |
//! | when | before a record is submitted, while it is replicated, after it is acknowledged |
//! | crash | the processes die as well, or keep running |
//!
//! [`cases`] returns the cases, and [`run`] runs one of them on production replicas in a [`World`].
//! Every event is checked by [`Watch`].

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{NodeId, RoleKind};
use tercet_replica::IdentityState;
use tercet_replica::prepare::prepare;
use tercet_wal::{CrashSurvival, Disk as _, StoredHardState};

use super::{Outcome, Suite, Verdict};
use crate::swarm::{Watch, identity};
use crate::world::{Answer, World, WorldConfig};

/// The part of a directory that is lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lost {
    /// The log.
    Log,
    /// The identity: who the node is, and whether it may vote.
    Meta,
    /// The whole directory.
    All,
}

/// The moment of the loss.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum When {
    /// Before the record is submitted.
    Before,
    /// After the leader has sent the record, while nobody knows whether it is committed.
    During,
    /// After the client has its answer.
    After,
}

/// A case of the matrix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Case {
    /// The number of nodes in the cluster.
    pub nodes: u8,
    /// The nodes that lose something: bit 0 is n1.
    pub who: u8,
    /// The part of their directories that is lost.
    pub lost: Lost,
    /// Whether the leader is one of these nodes.
    pub leader: bool,
    /// The moment of the loss.
    pub when: When,
    /// Whether the processes of these nodes die as well. Otherwise they keep running, and must
    /// notice.
    pub crash: bool,
}

impl Case {
    /// Returns the number of nodes that lose something.
    pub const fn count(&self) -> u32 {
        self.who.count_ones()
    }

    /// Returns whether a majority keeps its state.
    pub const fn is_spared(&self) -> bool {
        self.count() <= (self.nodes as u32 - 1) / 2
    }

    /// Returns the seed of the case, which is different for each case.
    pub fn seed(&self) -> u64 {
        let lost = self.lost as u64;
        let when = self.when as u64;
        let flags = u64::from(self.leader) << 1 | u64::from(self.crash);
        u64::from(self.nodes) << 16 | u64::from(self.who) << 8 | lost << 6 | when << 4 | flags
    }

    fn is_lost(&self, id: NodeId) -> bool {
        self.who & 1 << (id.slot() - 1) != 0
    }
}

/// The outcome of a case.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Ending {
    /// All nodes are voters again and have everything that was acknowledged.
    Whole,
    /// No request is served, and the nodes that lost their state are quarantined.
    Unavailable,
}

/// Returns all cases for clusters of this size.
pub fn cases(nodes: u8) -> Vec<Case> {
    let mut all = Vec::new();
    for who in 1..1_u8 << nodes {
        let everybody = who.count_ones() == u32::from(nodes);
        for lost in [Lost::Log, Lost::Meta, Lost::All] {
            for leader in [true, false] {
                for when in [When::Before, When::During, When::After] {
                    for crash in [true, false] {
                        // These cases do not exist. If all nodes lose something, none of them is
                        // left to lead. If all lose everything, nobody can know that there was a
                        // cluster. A running process does not read its identity again.
                        if everybody && (!leader || lost == Lost::All)
                            || lost == Lost::Meta && !crash
                        {
                            continue;
                        }
                        all.push(Case { nodes, who, lost, leader, when, crash });
                    }
                }
            }
        }
    }
    all
}

/// The world of a case.
struct Staged {
    world: World,
    watch: Watch,
    case: Case,
    /// The values that were acknowledged.
    acknowledged: Vec<Bytes>,
}

/// The time within which a healthy cluster acts, in milliseconds.
const STEADY_MS: u64 = 5_000;
/// The time within which a cluster must have restored itself, in milliseconds.
const HEALED_MS: u64 = 30_000;
/// How long a cluster that cannot serve is observed, in milliseconds.
const WATCHED_MS: u64 = 3_000;

/// Runs a case.
///
/// # Errors
/// Returns a description of what was not as required.
pub fn run(case: Case) -> Result<Ending, String> {
    let mut staged = Staged::new(case)?;
    staged.submit_and_lose()?;
    if case.is_spared() { staged.ends_whole() } else { staged.ends_unavailable() }
}

impl Staged {
    fn new(case: Case) -> Result<Self, String> {
        let mut world = World::new(WorldConfig::new(case.nodes, case.seed()));
        let options = world.config().wal();
        for identity in world.identities() {
            let disk = world.disk(identity.node);
            prepare(disk, &identity, StoredHardState::default(), &[], options.clone())
                .map_err(|error| error.to_string())?;
        }
        for id in world.node_ids() {
            world.start(id)?;
        }
        let mut staged = Self { world, watch: Watch::default(), case, acknowledged: Vec::new() };
        staged.until(STEADY_MS, "a leader", |staged| staged.leader().is_some())?;
        staged.lead_by_the_right_one()?;
        for number in 1..=3_u8 {
            staged.submit(u128::from(number), true)?;
        }
        staged.until(STEADY_MS, "all have the first records", Self::all_agree)?;
        Ok(staged)
    }

    /// Runs the next event within `ms` milliseconds, and checks it. Returns whether there was an
    /// event.
    fn step(&mut self, ms: u64) -> Result<bool, String> {
        let end = self.world.now().after(Duration::from_millis(ms));
        let went = self.world.step(end);
        self.look()?;
        Ok(went)
    }

    fn look(&mut self) -> Result<(), String> {
        for happened in self.world.take_happened() {
            self.watch.look(&self.world, &happened).map_err(|violation| violation.to_string())?;
        }
        Ok(())
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        let end = self.world.now().after(Duration::from_millis(ms));
        while self.world.now() < end {
            self.step(1)?;
        }
        Ok(())
    }

    fn until(&mut self, ms: u64, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = self.world.now().after(Duration::from_millis(ms));
        while !holds(self) {
            if self.world.now() >= end {
                return Err(format!("not within {ms} ms: {what}"));
            }
            self.step(1)?;
        }
        Ok(())
    }

    fn leader(&self) -> Option<NodeId> {
        let raft = |id: &NodeId| self.world.replica(*id).and_then(|replica| replica.raft());
        let leads = |id: &NodeId| raft(id).is_some_and(|raft| raft.role() == RoleKind::Leader);
        let leaders = self.world.node_ids().into_iter().filter(leads);
        leaders.max_by_key(|id| raft(id).map(|raft| raft.term()))
    }

    /// Transfers the leadership to a node that fits the case: one that will lose something, or one
    /// that will not.
    fn lead_by_the_right_one(&mut self) -> Result<(), String> {
        let (case, nodes) = (self.case, self.world.node_ids());
        let fits = |id: NodeId| case.is_lost(id) == case.leader;
        let target = nodes.into_iter().find(|id| fits(*id)).ok_or("nobody fits as the leader")?;
        for _ in 0..20 {
            if self.leader().is_some_and(fits) {
                return Ok(());
            }
            if let Some(leader) = self.leader() {
                self.world.transfer(leader, Some(target));
            }
            self.pass(400)?;
        }
        Err(format!("{target} does not come to lead"))
    }

    /// Submits a value at the leader. With `waits`, repeats this until the value is acknowledged.
    fn submit(&mut self, id: u128, waits: bool) -> Result<(), String> {
        let value = Bytes::from(format!("v{id}"));
        for _ in 0..50 {
            let Some(leader) = self.leader() else {
                self.pass(100)?;
                continue;
            };
            let op = self.world.submit(leader, id, vec![value.clone()]);
            if !waits {
                return Ok(());
            }
            let end = self.world.now().after(Duration::from_secs(2));
            while self.world.answer(op).is_none() && self.world.now() < end {
                self.step(1)?;
            }
            if let Some(Answer::Submitted(_)) = self.world.answer(op) {
                self.acknowledged.push(value);
                return Ok(());
            }
            self.pass(50)?;
        }
        Err(format!("request {id} is not answered"))
    }

    /// Submits the record of the case, and removes the files at the right moment.
    fn submit_and_lose(&mut self) -> Result<(), String> {
        match self.case.when {
            When::Before => {}
            When::During => {
                self.submit(10, false)?;
                // The entry is in flight, and perhaps on some disks. No answer has come back.
                let sent = self.world.config().latency + self.world.config().sync;
                let end = self.world.now().after(sent);
                while self.world.next_due().is_some_and(|at| at < end) {
                    self.step(1)?;
                }
            }
            When::After => self.submit(10, true)?,
        }
        // An acknowledgement that arrived in the meantime counts.
        let lost: Vec<NodeId> =
            self.world.node_ids().into_iter().filter(|id| self.case.is_lost(*id)).collect();
        if self.case.crash {
            for id in &lost {
                self.world.crash(*id, CrashSurvival::None);
            }
        }
        for id in &lost {
            self.lose(*id).map_err(|error| error.to_string())?;
        }
        if self.case.crash {
            for id in &lost {
                self.world.start(*id)?;
            }
        }
        self.look()
    }

    fn lose(&mut self, id: NodeId) -> std::io::Result<()> {
        let had = identity(&mut self.world, id);
        self.watch.quarantine(id, had.as_ref());
        let lost = self.case.lost;
        let disk = self.world.disk(id);
        let mut gone = Vec::new();
        if lost != Lost::Meta {
            gone.extend(disk.list("wal")?.into_iter().map(|name| format!("wal/{name}")));
        }
        match lost {
            Lost::Log => {}
            Lost::Meta => gone.push("identity".to_owned()),
            Lost::All => gone.extend(disk.list("")?),
        }
        for name in gone {
            disk.remove(&name)?;
        }
        disk.sync_dir("")
    }

    /// Returns whether all nodes are voters that have applied the same log to its end.
    fn all_agree(&self) -> bool {
        let end = |id: NodeId| {
            let status = self.world.replica(id)?.status();
            let raft = status.raft?;
            let is_settled = status.identity.state == IdentityState::Voter
                && raft.role != RoleKind::Quarantined
                && raft.applied == raft.last.index;
            is_settled.then_some(raft.last)
        };
        let ends: Vec<_> = self.world.node_ids().into_iter().map(end).collect();
        self.leader().is_some() && ends[0].is_some() && ends.iter().all(|end| *end == ends[0])
    }

    /// Checks that the cluster restores itself, and that each node has everything that was
    /// acknowledged.
    fn ends_whole(mut self) -> Result<Ending, String> {
        // A running process soon notices that its files are gone.
        self.pass(300)?;
        self.until(HEALED_MS, "full redundancy", Self::all_agree)?;
        self.submit(20, true)?;
        self.until(HEALED_MS, "all have the last record", Self::all_agree)?;
        for id in self.world.node_ids() {
            let op = self.world.read(id, true);
            let Some(Answer::Read(found)) = self.world.answer(op) else {
                return Err(format!("{id} cannot be read"));
            };
            let kept: Vec<&Bytes> =
                found.iter().filter(|value| self.acknowledged.contains(value)).collect();
            if !kept.into_iter().eq(self.acknowledged.iter()) {
                return Err(format!(
                    "{id} has {found:?}; {:?} was acknowledged",
                    self.acknowledged
                ));
            }
        }
        Ok(Ending::Whole)
    }

    /// Checks that no request succeeds, and that the nodes without their state do not vote.
    fn ends_unavailable(mut self) -> Result<Ending, String> {
        // Nodes that have not noticed their loss yet may still commit what was in flight. Later
        // requests must fail.
        self.pass(1_000)?;
        let mut asked = Vec::new();
        for round in 0..WATCHED_MS / 300 {
            for id in self.world.node_ids() {
                let number = u128::from(100 + round * 10) + u128::from(id.slot());
                asked.push(self.world.submit(id, number, vec![Bytes::from_static(b"never")]));
                asked.push(self.world.read(id, false));
            }
            self.pass(300)?;
        }
        for op in asked {
            if let Some(answer @ (Answer::Submitted(_) | Answer::Read(_))) = self.world.answer(op) {
                return Err(format!("without a majority that remembers: {answer:?}"));
            }
        }
        // The reason is visible: each node that lost its state is not a voter.
        for id in self.world.node_ids().into_iter().filter(|id| self.case.is_lost(*id)) {
            let replica = self.world.replica(id).ok_or_else(|| format!("{id} is down"))?;
            if replica.identity().state == IdentityState::Voter {
                return Err(format!("{id} votes, though nobody could readmit it"));
            }
        }
        Ok(Ending::Unavailable)
    }
}

/// Returns a suite for each size of a cluster.
pub fn suites() -> Vec<Suite> {
    [("wiped-3", 3), ("wiped-5", 5), ("wiped-7", 7)]
        .into_iter()
        .map(|(name, nodes)| {
            let cases = cases(nodes);
            Suite {
                name,
                what: format!("{nodes} nodes: any set of them loses its log, its identity or all"),
                cases: cases.len() as u64,
                reported: "",
                play: Box::new(move |case| {
                    let at = usize::try_from(case).expect("a case of the suite");
                    match run(cases[at]) {
                        Ok(Ending::Whole) => Verdict::good(Outcome::Correct),
                        Ok(Ending::Unavailable) => Verdict::good(Outcome::Unavailable),
                        Err(why) => Verdict::miss(Outcome::Unsafe, why),
                    }
                }),
            }
        })
        .collect()
}
