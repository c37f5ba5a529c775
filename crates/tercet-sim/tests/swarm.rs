//! A small part of the swarm: `cargo xtask test` runs more seeds. Further tests check that the
//! swarm finds broken rules and lying disks.

use std::collections::BTreeSet;
use std::time::Duration;

use tercet_raft::{Event, Invariant, NodeId, Profile, RoleKind, Rules};
use tercet_sim::What;
use tercet_sim::swarm::{self, Fault, Limits, Options, Outcome, Told};

use crate::support::share;

fn live(seed: u64, limits: &Limits) -> Outcome {
    swarm::run(&Options::draw(seed, limits))
}

#[test]
fn every_invariant_holds() {
    for seed in share(1..151) {
        let outcome = live(seed, &Limits::default());
        assert_eq!(outcome.failure, None, "tercet sim --seeds {seed}");
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_same_seed_gives_the_same_life() {
    let mut hashes = BTreeSet::new();
    for seed in 5_000..5_010 {
        let once = live(seed, &Limits::default());
        let again = live(seed, &Limits::default());
        assert_eq!((once.hash, once.met), (again.hash, again.met), "seed {seed}");
        hashes.insert(once.hash);
    }
    assert_eq!(hashes.len(), 10, "another seed is another life");
}

/// Without faults nothing is ever lost, refused or repeated, with any seed.
#[test]
fn without_faults_nothing_goes_wrong() {
    let limits = Limits { faults: Some(BTreeSet::new()), ..Limits::default() };
    for seed in share(0..30) {
        let outcome = live(seed, &limits);
        assert_eq!(outcome.failure, None, "tercet sim --faults none --seeds {seed}");
        for never in ["entries cut", "a node stopped by itself", "a start cut short"] {
            assert_eq!(outcome.met.get(never), None, "seed {seed}: {never}");
        }
        assert!(outcome.met["acknowledged"] > 10, "seed {seed} is busy");
    }
}

/// Returns the first run that breaks an invariant.
fn find(name: &str, most: u64, limits: &Limits) -> Outcome {
    let found = (1..=most).map(|seed| live(seed, limits)).find(|o| o.failure.is_some());
    let found = found.unwrap_or_else(|| panic!("{name}: not found in {most} seeds"));
    let failure = found.failure.as_ref().unwrap();
    eprintln!("{name}: after {} seeds: {failure}", found.seed);
    found
}

fn broken(name: &str, most: u64, break_rule: fn(&mut Rules)) -> Invariant {
    let mut limits = Limits::default();
    break_rule(&mut limits.rules);
    find(name, most, &limits).failure.unwrap().violation.invariant
}

#[test]
fn what_a_broken_rule_breaks_is_named() {
    use Invariant::{Durability, ElectionSafety, LeaderCompleteness, StateMachineSafety};
    let unsafe_or_asserted = |invariant| {
        matches!(
            invariant,
            LeaderCompleteness
                | StateMachineSafety
                | ElectionSafety
                | Durability
                | Invariant::Monotonicity
                | Invariant::NodeState
                | Invariant::LogMatching
        )
    };
    assert_eq!(broken("speak before durable", 20, |r| r.speak_before_durable = true), Durability);
    let found = broken("ignore the log in votes", 100, |r| r.ignore_log_in_votes = true);
    assert!(unsafe_or_asserted(found), "{found}");
    let found = broken("truncate always", 1_000, |r| r.truncate_always = true);
    assert!(unsafe_or_asserted(found), "{found}");
    let found = broken("trust wiped nodes", 200, |r| r.trust_wiped = true);
    assert!(unsafe_or_asserted(found), "{found}");
}

#[test]
fn disks_that_lie_and_old_copies_are_found() {
    for (fault, most) in [(Fault::LyingSync, 200), (Fault::OldCopy, 200)] {
        let faults = [fault, Fault::Crash, Fault::Isolate, Fault::CrashLeader];
        let limits = Limits { faults: Some(faults.into()), ..Limits::default() };
        find(fault.name(), most, &limits);
    }
}

/// Runs a cluster whose only fault is a partition at the end, in which one node connects both
/// halves. Also returns the nodes that became leader during the partition.
fn under_a_bridge(seed: u64, profile: Profile, rules: Rules) -> (Outcome, BTreeSet<NodeId>) {
    let limits = Limits {
        profile: Some(profile),
        faults: Some(BTreeSet::new()),
        length: Some(Duration::from_secs(5)),
        rules,
        ..Limits::default()
    };
    let mut options = Options::draw(seed, &limits);
    options.bridge = true;
    let (mut stands, mut leaders) = (false, BTreeSet::new());
    let outcome = swarm::run_told(&options, &mut |told| match told {
        Told::Step { text, .. } => stands |= text.contains("a bridge"),
        Told::WorldEvent(happened) => {
            let leads =
                matches!(happened.what, What::Core(Event::Role { role: RoleKind::Leader, .. }));
            if stands && leads {
                leaders.insert(happened.node);
            }
        }
    });
    (outcome, leaders)
}

/// A node that hears no leader campaigns in ever higher terms, and each campaign unseats the leader
/// that the others hear. This happened to Cloudflare's etcd in 2020.
///
/// Pre-vote prevents the campaign as long as another node hears a leader, and check-quorum makes
/// sure that this leader can still commit. The paper's Raft has neither.
#[test]
#[ignore = "run by cargo xtask test"]
fn leaders_that_change_for_ever_under_a_bridge_are_found() {
    let is_found = |outcome: &Outcome| {
        let failure = outcome.failure.as_ref();
        failure.is_some_and(|failure| {
            failure.violation.invariant == Invariant::Liveness
                && failure.violation.facts.contains("leaders under a steady bridge")
        })
    };
    let broken = Rules { no_pre_vote: true, no_check_quorum: true, ..Rules::default() };
    let mut found = 0;
    for seed in 1..=10 {
        let (sound, _) = under_a_bridge(seed, Profile::Modern, Rules::default());
        assert_eq!(sound.failure, None, "seed {seed}");
        assert_eq!(sound.met.get("a steady bridge"), Some(&1), "seed {seed}");
        let (paper, leaders) = under_a_bridge(seed, Profile::Paper, Rules::default());
        assert!(is_found(&paper), "seed {seed}: {:?}", paper.failure);
        assert!(leaders.len() > 1, "seed {seed}: they take the lead from each other");
        // The leadership often moves to the connecting node, which hears everybody. It then stays
        // there.
        let (broken, _) = under_a_bridge(seed, Profile::Modern, broken);
        assert!(broken.failure.is_none() || is_found(&broken), "seed {seed}: {:?}", broken.failure);
        found += u32::from(broken.failure.is_some());
    }
    assert!(found > 0, "without pre-vote and check-quorum");
}

/// The reduced run has fewer faults, and fails in the same way.
#[test]
fn a_failure_is_made_smaller() {
    let mut limits = Limits::default();
    limits.rules.speak_before_durable = true;
    let found = find("speak before durable", 20, &limits);
    let reduced = swarm::reduce(&found, &limits, 100).unwrap();
    let (left, before) = reduced.faults;
    assert!(left < before, "{left} of {before} faults");
    let again = live(found.seed, &reduced.limits);
    assert_eq!(again.failure, Some(reduced.failure));
}

/// After a log was replaced by an older copy, records, votes and leaders may be lost, and a node
/// cannot always notice. But a node whose `values.log` proves it must report it.
#[test]
#[ignore = "run by cargo xtask test"]
fn who_can_prove_that_its_log_is_old_says_so() {
    let faults = [Fault::OldLog, Fault::Transfer, Fault::Crash, Fault::CrashLeader];
    let limits = Limits { faults: Some(faults.into()), ..Limits::default() };
    let mut told = 0;
    for seed in 1..=25 {
        let outcome = live(seed, &limits);
        told += outcome.met.get("records that only values.log has").unwrap_or(&0);
        let text = outcome.failure.map_or(String::new(), |failure| failure.violation.facts);
        assert!(!text.contains("does not say so"), "seed {seed}: {text}");
    }
    assert!(told > 5, "{told} told");
}
