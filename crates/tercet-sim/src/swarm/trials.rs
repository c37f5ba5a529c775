//! Trials: single disturbances of a healthy cluster, and the time within which it must recover.

use std::time::Duration;

use tercet_raft::{Invariant, NodeId, Profile, Random, Violation};
use tercet_replica::LabInput;
use tercet_replica::gate::{GateChange, MessageKind};
use tercet_wal::CrashSurvival;

use super::faults::{CUT, leader};
use super::lasting::Condition;
use super::run::{COMMIT_TIMEOUTS, Found, SimulationRun, states};
use crate::network::Link;

/// A single disturbance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trial {
    /// All nodes hear the leader, but it hears none of them. Another leader must be elected, and
    /// commit.
    DeafLeader,
    /// A node returns after a partition. It must not unseat the leader that all others follow.
    NodeReturns,
    /// The leader's disk stalls. Another leader must be elected, and commit.
    StalledLeader,
    /// A leader gets an answer from an earlier term of its own, after the sender has replaced the
    /// entries that the answer confirms.
    LateAnswer,
    /// New segments of the log are begun, and then the power fails on all nodes at once. The
    /// segments must survive.
    PowerCut,
    /// A condition begins and stays. The cluster must work all the same.
    Lasting(Condition),
}

impl Trial {
    /// Returns all trials.
    pub fn all() -> impl Iterator<Item = Self> {
        let short = [
            Self::DeafLeader,
            Self::NodeReturns,
            Self::StalledLeader,
            Self::LateAnswer,
            Self::PowerCut,
        ];
        short.into_iter().chain(Condition::ALL.iter().copied().map(Self::Lasting))
    }

    /// Returns the variant of Raft that this trial needs, or `None` if any will do. The variant of
    /// the paper has neither pre-vote nor check-quorum.
    pub const fn profile(self) -> Option<Profile> {
        match self {
            Self::DeafLeader | Self::NodeReturns | Self::StalledLeader | Self::Lasting(_) => {
                Some(Profile::Modern)
            }
            Self::LateAnswer | Self::PowerCut => None,
        }
    }

    /// Returns the number of nodes that this trial needs, or `None` if any will do.
    pub const fn nodes(self) -> Option<u8> {
        match self {
            // With three nodes, the first leader and the follower would be a majority, and would
            // commit the entries.
            Self::LateAnswer => Some(5),
            Self::DeafLeader
            | Self::NodeReturns
            | Self::StalledLeader
            | Self::PowerCut
            | Self::Lasting(_) => None,
        }
    }
}

impl SimulationRun<'_> {
    /// Runs a trial on a healed cluster.
    pub(super) fn try_it(&mut self, trial: Trial) -> Found {
        let mut random = Random::new(self.options.seed ^ 0x7472_6961);
        match trial {
            Trial::DeafLeader => {
                let deaf = self.led()?;
                self.step(&format!("{deaf} leads, and hears nobody"));
                for id in self.world.node_ids() {
                    self.world.set_link(id, deaf, CUT);
                }
                self.commits("nothing is committed without the deaf leader")?;
                self.step("it hears again");
                for id in self.world.node_ids() {
                    self.world.set_link(id, deaf, Link::default());
                }
                Ok(())
            }
            Trial::NodeReturns => self.node_returns(&mut random),
            Trial::StalledLeader => {
                let stalled = self.led()?;
                let usual = self.options.world.sync;
                self.step(&format!("{stalled} leads, and its disk stalls"));
                self.world.set_sync(stalled, Duration::from_secs(60));
                // This request's entry is in flight to the disk while the disk stalls.
                self.load.come(self.world.now());
                self.commits("nothing is committed without the leader whose disk stalls")?;
                self.step("its disk works again");
                self.world.set_sync(stalled, usual);
                Ok(())
            }
            Trial::Lasting(condition) => self.endure(condition, &mut random),
            Trial::LateAnswer => self.late_answer(&mut random),
            Trial::PowerCut => {
                // The values are together larger than the smallest segment.
                for _ in 0..6 + random.below(8) {
                    self.load.come_with_much(self.world.now());
                }
                self.agree()?;
                self.step("power cut of all nodes");
                for id in self.world.node_ids() {
                    self.world.crash(id, CrashSurvival::None);
                }
                self.heal("start all nodes");
                Ok(())
            }
        }?;
        self.agree()
    }

    /// Delivers an answer to a leader after the entries that it confirms were replaced.
    ///
    /// 1. The first leader and one follower are cut off from the others. The gate holds back the
    ///    follower's answers to the entries that it gets then.
    /// 2. The others elect a second leader, which truncates these entries on the follower.
    /// 3. The first leader leads again, and only now gets the answers from its earlier term. It
    ///    must not count them as a confirmation of its present entries.
    fn late_answer(&mut self, random: &mut Random) -> Found {
        let first = self.led()?;
        let mut others = self.world.node_ids();
        others.retain(|id| *id != first);
        let mut take = || {
            let at = usize::try_from(random.below(others.len() as u64)).expect("few nodes");
            others.remove(at)
        };
        let (late, next) = (take(), take());
        let set_links = |life: &mut Self, link, these: &[NodeId], those: &[NodeId]| {
            for (one, other) in these.iter().flat_map(|a| those.iter().map(move |b| (*a, *b))) {
                life.world.set_link(one, other, link);
                life.world.set_link(other, one, link);
            }
        };
        let majority: Vec<NodeId> = others.iter().copied().chain([next]).collect();
        self.step(&format!("{first} leads, cut off with {late}, whose answers are late"));
        set_links(self, CUT, &[first, late], &majority);
        self.world.change_gate(late, GateChange::Hold(first, Some(MessageKind::AppendReply)));
        // These clients do not retry elsewhere, so that the next leader's log stays shorter.
        for _ in 0..6 + random.below(6) {
            self.load.leave(first, &mut self.world);
        }
        self.pass(self.world.now().after(self.timeouts(1)))?;
        self.world.interfere(next, LabInput::Campaign);
        self.pass(self.world.now().after(self.timeouts(3)))?;
        let second = self.led()?;
        self.step(&format!("the cut ends; {second} leads"));
        set_links(self, Link::default(), &[first, late], &majority);
        self.pass(self.world.now().after(self.timeouts(3)))?;
        self.step(&format!("{first} leads again, and only {next} hears it"));
        let second = self.led()?;
        self.world.transfer(second, Some(first));
        self.pass(self.world.now().after(self.timeouts(1)))?;
        others.push(late);
        for other in &others {
            self.world.set_link(first, *other, CUT);
        }
        for _ in 0..1 + random.below(4) {
            self.load.leave(first, &mut self.world);
        }
        self.pass(self.world.now().after(self.options.world.election_timeout_min / 4))?;
        self.step(&format!("what {late} said comes"));
        self.world.change_gate(late, GateChange::Heal);
        self.world.change_gate(late, GateChange::Release(None));
        self.pass(self.world.now().after(self.timeouts(2)))?;
        for other in &others {
            self.world.set_link(first, *other, Link::default());
        }
        Ok(())
    }

    /// Returns the leader, or a violation if no node leads.
    pub(super) fn led(&self) -> Result<NodeId, Violation> {
        let nobody = || {
            let text = format!("nobody leads: {}", states(&self.world).join("; "));
            Violation::new(Invariant::Liveness, text)
        };
        leader(&self.world).ok_or_else(nobody)
    }

    /// Checks that a new request is committed in time.
    fn commits(&mut self, what: &str) -> Found {
        let probe = self.load.come(self.world.now());
        self.commit(probe, self.timeouts(COMMIT_TIMEOUTS), what)
    }

    /// Isolates a follower for a while, and checks that its return changes neither the leader nor
    /// the term.
    fn node_returns(&mut self, random: &mut Random) -> Found {
        let leads = self.led()?;
        let term = |life: &Self| life.world.status(leads).map(|status| status.hard_state.term);
        let (before, ids) = (term(self), self.world.node_ids());
        let others: Vec<NodeId> = ids.iter().copied().filter(|id| *id != leads).collect();
        let away = random.below(others.len() as u64);
        let away = others[usize::try_from(away).expect("few nodes")];
        self.step(&format!("{away} is cut off for a while"));
        let both_ways = |life: &mut Self, link| {
            for id in &ids {
                life.world.set_link(*id, away, link);
                life.world.set_link(away, *id, link);
            }
        };
        both_ways(self, CUT);
        let most = self.timeouts(COMMIT_TIMEOUTS).as_millis();
        let ms = random.below(u64::try_from(most).expect("seconds"));
        self.pass(self.world.now().after(self.timeouts(2) + Duration::from_millis(ms)))?;
        self.step("it is back");
        both_ways(self, Link::default());
        self.pass(self.world.now().after(self.timeouts(7)))?;
        if leader(&self.world) != Some(leads) || term(self) != before {
            let text = format!("{away} came back, and {leads} leads {before:?} no more");
            return Err(Violation::new(Invariant::Liveness, text));
        }
        Ok(())
    }
}
