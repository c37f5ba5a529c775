//! Conditions that stay. The other phases of a run demand progress only after their faults have
//! ended. Here the cluster must work while the condition lasts.
//!
//! Times are in milliseconds for the default timers, and grow with slower ones.

use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Random, RoleKind, Violation, quorum};
use tercet_replica::{MemberRequest, RequestId, SubmitError};
use tercet_streams::ClientName;
use tercet_wal::CrashSurvival;

use super::faults::leader;
use super::run::{Found, SimulationRun, states};
use super::watch::identity;
use crate::network::Link;
use crate::world::{Answer, OpId, World};

/// A condition under which a healthy cluster must keep working.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// Every sync on every node takes longer than an election timeout.
    SlowDisks,
    /// Every round trip takes longer than an election timeout.
    LongLinks,
    /// A follower catches up over a link of 10 Mbit/s. It gets each entry about once.
    ThinLink,
    /// All disks fill up. Everything but new records works, and a trim makes room.
    FullDisks,
    /// Only one disk is full, that of the leader. The others take the records.
    FullLeader,
    /// Machines have moved, and the log has their old addresses. No command corrects them.
    MovedAddresses,
    /// A node loses its disk, and its file names no other node. It must not begin a second log.
    StaleFile,
}

impl Condition {
    /// All conditions.
    pub const ALL: &[Self] = &[
        Self::SlowDisks,
        Self::LongLinks,
        Self::ThinLink,
        Self::FullDisks,
        Self::FullLeader,
        Self::MovedAddresses,
        Self::StaleFile,
    ];

    /// Returns the name under which a run counts the condition.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::SlowDisks => "progress while all disks are slow",
            Self::LongLinks => "progress while all links are long",
            Self::ThinLink => "a node caught up over a thin link",
            Self::FullDisks => "a trim while all disks are full",
            Self::FullLeader => "progress while the leader's disk is full",
            Self::MovedAddresses => "progress while the log has old addresses",
            Self::StaleFile => "an empty node with a stale file rejoined",
        }
    }
}

/// The time within which a slow cluster must have a stable leader.
const STABLE_MS: u64 = 20_000;
/// The time within which a trim or a new leader must make a full cluster writable.
const WRITABLE_MS: u64 = 5_000;
/// The size of the value of `Load::come_with_much`, in bytes.
const MUCH: u64 = 40_000;

fn stuck(world: &World, what: &str) -> Violation {
    Violation::new(Invariant::Liveness, format!("{what}: {}", states(world).join("; ")))
}

impl SimulationRun<'_> {
    /// Brings a condition about, checks that the cluster works, and ends the condition.
    pub(super) fn endure(&mut self, condition: Condition, random: &mut Random) -> Found {
        self.step(condition.name());
        match condition {
            Condition::SlowDisks => self.slow_disks(random),
            Condition::LongLinks => self.long_links(random),
            Condition::ThinLink => self.thin_link(),
            Condition::FullDisks => self.full_disks(random),
            Condition::FullLeader => self.full_leader(),
            Condition::MovedAddresses => self.moved_addresses(random),
            Condition::StaleFile => self.stale_file(random),
        }?;
        self.watch.count(condition.name());
        Ok(())
    }

    fn scaled(&self, ms: u64) -> Duration {
        self.timeouts(u32::try_from(ms).expect("less than a day")) / 300
    }

    fn wait_ms(&mut self, ms: u64) -> Found {
        self.pass(self.world.now().after(self.scaled(ms)))
    }

    fn commits_within(&mut self, ms: u64, what: &str) -> Found {
        let probe = self.load.come(self.world.now());
        self.commit(probe, self.scaled(ms), what)
    }

    fn start(&mut self, id: NodeId) -> Found {
        self.world.start(id).map_err(|error| Violation::new(Invariant::NodeState, error))
    }

    fn set_links(&mut self, link: Link) {
        let ids = self.world.node_ids();
        for (from, to) in ids.iter().flat_map(|from| ids.iter().map(move |to| (*from, *to))) {
            self.world.set_link(from, to, link);
        }
    }

    /// Repeats a request until the answer is one that `is_wanted`, for at most `ms`.
    fn ask(
        &mut self,
        (ms, what): (u64, &str),
        mut request: impl FnMut(&mut World, NodeId) -> OpId,
        is_wanted: impl Fn(&Answer) -> bool,
    ) -> Found {
        let end = self.world.now().after(self.scaled(ms));
        let mut pending = None;
        while self.world.now() < end {
            pending =
                pending.or_else(|| leader(&self.world).map(|at| request(&mut self.world, at)));
            self.wait_ms(20)?;
            if let Some(op) = pending
                && let Some(answer) = self.world.answer(op).cloned()
            {
                self.world.forget(op);
                pending = None;
                if is_wanted(&answer) {
                    return Ok(());
                }
            }
        }
        Err(stuck(&self.world, what))
    }

    fn reads_at(&mut self, id: NodeId, ms: u64) -> Found {
        let read = |world: &mut World, _| world.read_from(id, 1, 1, false);
        let what = format!("{id} confirms no read");
        self.ask((ms, &what), read, |answer| matches!(answer, Answer::Read(_)))
    }

    /// Checks that a slow cluster finds a leader, keeps it, commits, and reads on every node. In
    /// some runs it must first replace a leader that died.
    fn works_slowly(&mut self, random: &mut Random) -> Found {
        if random.chance(60) {
            let dies = self.led()?;
            self.world.crash(dies, CrashSurvival::All);
            if random.chance(50) {
                self.start(dies)?;
            }
        }
        for _ in 0..STABLE_MS / 1_000 {
            self.load.come(self.world.now());
            self.wait_ms(1_000)?;
        }
        let reign = |life: &Self| {
            let leader = life.led()?;
            Ok((leader, life.world.status(leader).map(|status| status.hard_state.term)))
        };
        let before = reign(self)?;
        // This is long enough for all timeouts to shrink.
        for _ in 0..12 {
            self.commits_within(4_000, "a slow cluster does not commit")?;
            self.wait_ms(4_000)?;
        }
        for id in self.world.node_ids() {
            if self.world.is_up(id) {
                self.reads_at(id, 10_000)?;
            }
        }
        if reign(self)? != before {
            return Err(stuck(&self.world, "a slow cluster does not keep its leader"));
        }
        self.heal("all is as fast as usual");
        Ok(())
    }

    fn slow_disks(&mut self, random: &mut Random) -> Found {
        let sync = self.scaled(160 + random.below(841));
        for id in self.world.node_ids() {
            self.world.set_sync(id, sync);
        }
        self.works_slowly(random)
    }

    fn long_links(&mut self, random: &mut Random) -> Found {
        self.set_links(Link { latency: self.scaled(160 + random.below(141)), ..Link::default() });
        self.works_slowly(random)
    }

    fn thin_link(&mut self) -> Found {
        const VALUES: u64 = 75;
        let leads = self.led()?;
        let behind = self.world.node_ids().into_iter().find(|id| *id != leads).expect("several");
        let disk =
            |life: &Self| life.world.replica(behind).map(|replica| replica.identity().incarnation);
        let had = disk(self);
        self.world.crash(behind, CrashSurvival::All);
        for _ in 0..VALUES {
            self.load.come_with_much(self.world.now());
        }
        self.wait(self.timeouts(50), "the values are not committed", |life| life.load.is_done())?;
        self.world.set_link(leads, behind, Link { bytes_per_second: 1_250_000, ..Link::default() });
        let before = self.world.entry_bytes_sent(leads, behind);
        self.start(behind)?;
        self.agree()?;
        let (sent, lacked) = (self.world.entry_bytes_sent(leads, behind) - before, VALUES * MUCH);
        // The start may find damage of an earlier fault. The node then lacks the whole log.
        if sent * 10 > lacked * 13 && disk(self) == had {
            let text = format!("{behind} lacked {lacked} bytes, and was sent {sent}");
            return Err(stuck(&self.world, &text));
        }
        self.set_links(Link::default());
        Ok(())
    }

    /// Submits large values until one is refused for want of space.
    fn fill(&mut self) -> Found {
        let refusals = |life: &Self| life.watch.met.get("refused for want of room").copied();
        let before = refusals(self);
        for _ in 0..200 {
            self.load.come_with_much(self.world.now());
            self.wait_ms(40)?;
            if refusals(self) != before {
                return Ok(());
            }
        }
        Err(stuck(&self.world, "full disks refuse nothing"))
    }

    fn full_disks(&mut self, random: &mut Random) -> Found {
        // These records are the ones whose trim makes room.
        for _ in 0..25 {
            self.load.come_with_much(self.world.now());
        }
        self.agree()?;
        let reserve = self.world.config().wal().reserve_bytes;
        for id in self.world.node_ids() {
            self.world.disk(id).limit_free_bytes(reserve + random.below(8 * MUCH));
        }
        self.fill()?;
        if random.chance(50) {
            let restarts = self.led()?;
            self.world.crash(restarts, CrashSurvival::All);
            self.start(restarts)?;
        }
        let is_done = |answer: &Answer| matches!(answer, Answer::Submitted(_));
        let name = ClientName::new("greedy").expect("it is a name");
        let revoke =
            |world: &mut World, at| world.submit(at, RequestId::Revoke(name.clone()), Vec::new());
        self.ask((WRITABLE_MS, "full disks block a revocation"), revoke, is_done)?;
        let trim = |world: &mut World, at| {
            let before = world.replica(at).map_or(1, tercet_replica::Replica::next_seq);
            world.trim(at, before)
        };
        self.ask((WRITABLE_MS, "full disks block a trim"), trim, is_done)?;
        self.commits_within(WRITABLE_MS, "a trim makes no room")?;
        let has_trimmed = |life: &Self| {
            let first_seq = |id| life.world.replica(id).map(tercet_replica::Replica::first_seq);
            let ids = life.world.node_ids();
            ids.iter().all(|id| first_seq(*id) == first_seq(ids[0]))
        };
        self.wait(self.scaled(WRITABLE_MS), "a trim does not reach a full disk", has_trimmed)?;
        self.heal("the disks are larger");
        Ok(())
    }

    /// Gives a node a file with the present addresses of these machines.
    fn write_file(&mut self, id: NodeId, names: &[NodeId]) {
        let named = names.iter().map(|name| (*name, self.world.home(*name).to_owned()));
        self.world.set_file(id, named.collect());
    }

    fn moved_addresses(&mut self, random: &mut Random) -> Found {
        let ids = self.world.node_ids();
        // After one change, the log has the addresses of all members.
        let node = self.led()?;
        let request = MemberRequest::Move { node, address: "nowhere".into() };
        let ask = |world: &mut World, at| world.change_member(at, request.clone());
        self.ask((WRITABLE_MS, "no member moves"), ask, |answer| {
            matches!(answer, Answer::Submitted(_))
        })?;
        let all_move = random.chance(50);
        for id in &ids {
            self.world.crash(*id, CrashSurvival::All);
            if all_move || random.chance(50) {
                self.world.set_home(*id, &format!("{id} elsewhere"));
            }
        }
        // Only a bare majority starts.
        let first = usize::try_from(random.below(ids.len() as u64)).expect("few nodes");
        for (at, id) in ids.iter().cycle().skip(first).take(ids.len()).enumerate() {
            self.write_file(*id, &ids);
            if at < quorum(ids.len()) {
                self.start(*id)?;
            }
        }
        let is_whole = |id: &NodeId| {
            self.world
                .status(*id)
                .is_none_or(|raft| raft.role != RoleKind::Quarantined && raft.faulty.is_empty())
        };
        // The start may find damage of an earlier fault. The majority then lacks a whole disk.
        if ids.iter().all(is_whole) {
            self.commits_within(WRITABLE_MS, "a majority with right files does not commit")?;
        }
        self.heal("the others start");
        self.wait_ms(100)?;
        // Machines that have lost their state come first: a bare majority refuses to move one of its own.
        let is_lost = |id: &NodeId| {
            self.world.status(*id).is_some_and(|raft| raft.role == RoleKind::Quarantined)
        };
        let (lost, whole): (Vec<_>, Vec<_>) = ids.into_iter().partition(is_lost);
        for node in lost.iter().chain(&whole).copied() {
            let address = self.world.home(node).into();
            let request = match lost.contains(&node) {
                true => MemberRequest::Replace { node, address, even_if_alive: false },
                false => MemberRequest::Move { node, address },
            };
            let ask = |world: &mut World, at| world.change_member(at, request.clone());
            let is_done = |answer: &Answer| matches!(answer, Answer::Submitted(_));
            self.ask((STABLE_MS, "an address cannot be corrected"), ask, is_done)?;
        }
        Ok(())
    }

    fn stale_file(&mut self, random: &mut Random) -> Found {
        let ids = self.world.node_ids();
        let lost = ids[usize::try_from(random.below(ids.len() as u64)).expect("few nodes")];
        let (home, had) = (self.world.home(lost).to_owned(), identity(&mut self.world, lost));
        self.world.crash(lost, CrashSurvival::All);
        self.watch.quarantine(lost, had.as_ref());
        self.world.new_machine(lost);
        self.world.set_home(lost, &home);
        self.write_file(lost, &[lost]);
        self.start(lost)?;
        self.agree()?;
        self.write_file(lost, &ids);
        Ok(())
    }

    fn full_leader(&mut self) -> Found {
        let full = self.led()?;
        let reserve = self.world.config().wal().reserve_bytes;
        self.world.disk(full).limit_free_bytes(reserve / 2);
        self.wait_ms(100)?;
        self.commits_within(WRITABLE_MS, "one full disk stops all writes")?;
        // Without a majority that has room, the leader must refuse records, and not keep them waiting.
        let others: Vec<NodeId> = self
            .world
            .node_ids()
            .into_iter()
            .filter(|id| Some(*id) != leader(&self.world))
            .collect();
        for id in others {
            self.world.disk(id).limit_free_bytes(reserve / 2);
        }
        self.wait_ms(300)?;
        let ask = |world: &mut World, at| world.submit(at, 0xf011, vec!["never".into()]);
        let is_refused =
            |answer: &Answer| matches!(answer, Answer::Refused { why: SubmitError::DiskFull, .. });
        self.ask((WRITABLE_MS, "a full majority is not reported"), ask, is_refused)?;
        self.heal("the disks are larger");
        Ok(())
    }
}
